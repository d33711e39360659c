//! Writes a full server's state to snapshots, and rebuilds it at a start.

use roo_proto::ids::Zxid;
use roo_proto::txn;
use roo_state::rules::Rules;
use roo_state::snapshot::{self, SnapshotId};
use roo_state::state::State;

use super::{changed, is_of_clients};
use crate::oracle::TxnEffect;
use crate::storage::LoadedHistory;

const HASH_SEED: u64 = 7;

/// A snapshot of a state that keeps changing.
#[derive(Debug)]
pub struct SlicedSnapshot {
    id: SnapshotId,
    pub bytes: Vec<u8>,
}

impl SlicedSnapshot {
    pub fn begin(state: &mut State) -> Self {
        let mut bytes = Vec::new();
        let id = state.begin_snapshot(&mut bytes).id;
        Self { id, bytes }
    }

    /// Writes a few more nodes. Returns whether the snapshot is complete.
    pub fn advance(&mut self, state: &mut State) -> bool {
        state.snapshot_slice(self.id, 3, usize::MAX, &mut self.bytes)
    }
}

/// The state of a new server, as in a snapshot.
pub fn initial_state() -> Vec<u8> {
    snapshot_of(&mut State::new(Rules::default(), HASH_SEED))
}

pub(super) fn snapshot_of(state: &mut State) -> Vec<u8> {
    let mut snapshot = SlicedSnapshot::begin(state);
    while !snapshot.advance(state) {}
    snapshot.bytes
}

/// Whether the rebuilt state has the digest that is in the last record with one.
pub fn matches_digest(found: &LoadedHistory) -> bool {
    let mut records = found.records.iter().rev();
    let expected = records.find_map(|it| txn::decode_record(it).ok()?.2);
    expected.is_none_or(|expected| {
        let rebuilt = rebuild(found, false, false);
        rebuilt.is_ok_and(|(state, _)| state.digest() == expected.tree_digest.cast_unsigned())
    })
}

/// Rebuilds the state from a snapshot and the records after it; also returns what each record did.
/// A history that isn't verified may have gaps, and is replaced before anything is served.
pub fn rebuild(
    found: &LoadedHistory,
    is_verified: bool,
    checks_digests: bool,
) -> Result<(State, Vec<(Zxid, TxnEffect)>), String> {
    let mut source = &found.state[..];
    let rules = Rules {
        // Small, so that changes are evicted.
        change_buffer_bytes: 32 * 1024,
        // Changes expire when a wall clock jumps.
        change_buffer_age_ms: 3_600_000,
        extended_types: true,
        ..Rules::default()
    };
    let mut state =
        snapshot::load(&mut source, rules, HASH_SEED).map_err(|error| error.to_string())?;
    state.set_last_zxid(found.base);
    state.start_change_buffer(found.base, found.base.0.cast_unsigned());
    let mut effects = Vec::new();
    let mut changes = Vec::new();
    for record in &found.records {
        let (header, txn, digest) = txn::decode_record(record).map_err(|e| e.to_string())?;
        changes.clear();
        let op = txn.op();
        let applied = state.apply(&header, txn, &mut changes);
        if let Some(digest) = digest.filter(|_| checks_digests)
            && digest.tree_digest.cast_unsigned() != state.digest()
        {
            return Err(format!(
                "the digest of record {} does not match",
                header.zxid
            ));
        }
        let mut effect = TxnEffect::new(&header, op, applied.first_error());
        changes.retain(is_of_clients);
        effect.changes = changes.iter().map(|c| changed(&state, c)).collect();
        effect.digest = (checks_digests && !changes.is_empty()).then(|| state.digest());
        effects.push((header.zxid, effect));
    }
    let orphans = state.repair_after_load();
    if is_verified && !orphans.is_empty() {
        return Err(format!("ephemerals of unknown sessions: {orphans:?}"));
    }
    Ok((state, effects))
}
