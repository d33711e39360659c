//! Loads the state from a data directory: the newest usable snapshot, and the log after it. Java:
//! `FileTxnSnapLog.restore`.

use std::sync::atomic::Ordering;
use std::time::Instant;

use roo_base::random::random;
use roo_history::replay::Replay;
use roo_history::snapshot::{LoadSettings, LoadedSnapshot, read_snapshot};
use roo_proto::ids::Zxid;
use roo_proto::jute::DecodeError;
use roo_proto::txn;
use roo_state::state::State;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::{REPAIR, StoreError};
use roo_store::file_name::SnapshotFile;
use roo_store::metadata::state_file::StoredState;
use roo_store::recovery::{Loader, OpenReport};
use roo_telemetry::counters::ServerStats;
use roo_telemetry::stats::in_ms;

/// Reads a snapshot, and warns if its digest is wrong.
pub(crate) fn read_checked(
    disk: &dyn Disk,
    file: &SnapshotFile,
    settings: &LoadSettings,
) -> Result<LoadedSnapshot, StoreError> {
    let read = read_snapshot(disk, file, settings)?;
    if read.digest_matches() == Some(false) {
        let path = file.path.display();
        tracing::warn!(file = %path, "the snapshot's digest doesn't match its data");
    }
    Ok(read)
}

/// Builds the state from a snapshot and records, and compares it with their digests.
pub struct TreeLoader {
    settings: LoadSettings,
    replay: Replay,
    /// Snapshots up to this zxid may come from Apache ZooKeeper, whose operators sometimes rename
    /// them. Only later snapshots must have content that matches the zxid in their name.
    inherited_upto: Option<Zxid>,
    mismatches: u64,
    began: Instant,
    snapshot_ms: u64,
}

impl TreeLoader {
    /// A loader for the files in `dir`. It begins with the state of a new server.
    #[must_use]
    pub fn new(disk: &dyn Disk, dir: &DataDir, settings: LoadSettings) -> Self {
        let stored = StoredState::read(disk, &dir.snapshots);
        let mut replay = Replay::new(LoadedSnapshot::empty(&settings), &dir.snapshots);
        replay.state.start_change_buffer(Zxid::ZERO, random());
        Self {
            settings,
            replay,
            inherited_upto: stored.ok().flatten().map(|stored| stored.inherited),
            mismatches: 0,
            began: Instant::now(),
            snapshot_ms: 0,
        }
    }

    #[must_use]
    pub fn into_state(self) -> LoadedState {
        LoadedState {
            state: self.replay.state,
            mismatches: self.mismatches,
            snapshot_ms: self.snapshot_ms,
            log_ms: in_ms(self.began.elapsed()).saturating_sub(self.snapshot_ms),
        }
    }
}

impl Loader for TreeLoader {
    fn has_nodes(&self) -> bool {
        self.replay.state.tree.node_count() > roo_persistence::cluster_id::SYSTEM_NODES
    }

    fn load_snapshot(&mut self, disk: &dyn Disk, file: &SnapshotFile) -> Result<Zxid, StoreError> {
        let began = Instant::now();
        let read = read_checked(disk, file, &self.settings)?;
        let is_own = self.inherited_upto.is_some_and(|upto| file.zxid > upto);
        if let Some(last) = read
            .trailer
            .last_zxid
            .filter(|last| is_own && *last < file.zxid)
        {
            return Err(StoreError::Corrupt {
                file: file.path.clone(),
                offset: file.len,
                what: format!("it's an older snapshot, which ends with {last}"),
                advice: REPAIR.into(),
            });
        }
        self.replay = Replay::new(read, &file.path);
        let exact_after = self.replay.comparable_after;
        self.replay.state.start_change_buffer(exact_after, random());
        self.snapshot_ms = in_ms(began.elapsed());
        Ok(self.replay.comparable_after)
    }

    fn apply(&mut self, zxid: Zxid, payload: &[u8]) -> Result<(), DecodeError> {
        let transaction = txn::decode_record(payload)?;
        self.replay.apply(transaction);
        if self.replay.unmatched_digest().is_some() {
            self.mismatches += 1;
            if self.mismatches == 1 {
                tracing::warn!(%zxid, "the log's digest doesn't match the data");
            }
        }
        Ok(())
    }

    /// Repairs the loaded state, and returns whether it matches the last digest. Earlier mismatches
    /// are ignored: real damage would persist, and Apache ZooKeeper occasionally logs a wrong
    /// digest.
    fn finish(&mut self) -> bool {
        let matched = self.replay.unmatched_digest().is_none();
        let orphans = self.replay.state.repair_after_load();
        if !orphans.is_empty() {
            tracing::warn!(
                sessions = orphans.len(),
                "removed the ephemeral nodes of unknown sessions"
            );
        }
        // Compare again after the repair: an earlier start may have removed the same orphaned nodes
        // before it logged the last digest.
        matched || self.replay.unmatched_digest().is_none()
    }
}

/// The state that a [`TreeLoader`] has built.
#[derive(Debug)]
pub struct LoadedState {
    pub state: State,
    /// The number of log records whose digest didn't match the state.
    pub mismatches: u64,
    /// The time that loading the snapshot took.
    snapshot_ms: u64,
    /// The time that replaying the log took.
    log_ms: u64,
}

impl LoadedState {
    /// Adds the loading times to the statistics.
    pub fn record_stats(&self, opened: &OpenReport, stats: &ServerStats) {
        stats
            .dbinittime
            .add(self.snapshot_ms.saturating_add(self.log_ms));
        stats.startup_snap_load_time.add(self.snapshot_ms);
        if opened.snapshot.is_some() {
            stats.startup_txns_loaded.add(opened.replayed.records);
            stats.startup_txns_load_time.add(self.log_ms);
        }
        let mismatches = &stats.counters.digest_mismatches_count;
        mismatches.store(self.mismatches, Ordering::Relaxed);
    }
}
