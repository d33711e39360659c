//! Loads the state from a data directory: the newest usable snapshot, and the log after it. Java:
//! `FileTxnSnapLog.restore`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use roo_base::random::random;
use roo_history::replay::Replay;
use roo_history::snapshot::{LoadSettings, LoadedSnapshot, read_snapshot};
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;
use roo_proto::jute::DecodeError;
use roo_proto::recovery::{Cause, Recovering};
use roo_proto::txn;
use roo_state::state::State;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::{REPAIR, StoreError};
use roo_store::file_name::SnapshotFile;
use roo_store::recovery::{self, Loader, OpenReport};
use roo_store::state_file::StoredState;
use roo_store::store::Store;
use roo_telemetry::counters::ServerStats;
use roo_telemetry::stats::in_ms;

use crate::storage::history_replacement::{log_lost_writes, log_replaced_files};

/// The loaded state, with a report on the files that it was loaded from.
#[derive(Debug)]
pub struct LoadedState {
    pub state: State,
    pub opened: OpenReport,
    /// The number of log records whose digest didn't match the state.
    pub mismatches: u64,
    /// Time to load the snapshot and to replay the log, in ms.
    pub took_ms: (u64, u64),
}

impl LoadedState {
    /// Adds the loading times to the statistics.
    pub fn record_stats(&self, stats: &ServerStats) {
        let (snapshot_ms, log_ms) = self.took_ms;
        stats.dbinittime.add(snapshot_ms.saturating_add(log_ms));
        stats.startup_snap_load_time.add(snapshot_ms);
        if self.opened.snapshot.is_some() {
            stats.startup_txns_loaded.add(self.opened.replayed.records);
            stats.startup_txns_load_time.add(log_ms);
        }
        let mismatches = &stats.counters.digest_mismatches_count;
        mismatches.store(self.mismatches, Ordering::Relaxed);
    }
}

/// Reads a snapshot, and warns if its digest is wrong.
pub(crate) fn read_checked(
    disk: &dyn Disk,
    file: &SnapshotFile,
    settings: &LoadSettings,
) -> Result<LoadedSnapshot, StoreError> {
    let read = read_snapshot(disk, file, settings)?;
    if read.digest_matches() == Some(false) {
        let path = file.path.display();
        tracing::warn!(%path, "the snapshot's digest doesn't match its data");
    }
    Ok(read)
}

/// Loads the state from a directory, and opens it for writing. An empty directory gives the state
/// of a new server.
///
/// # Errors
/// See [`recovery::open`]. The server must not start then.
pub fn load(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    settings: &LoadSettings,
    store: &recovery::Settings,
) -> Result<(Store, LoadedState), StoreError> {
    let began = Instant::now();
    let stored = StoredState::read(disk.as_ref(), &dir.snapshots);
    let mut loader = TreeLoader {
        settings,
        replay: Replay::new(LoadedSnapshot::empty(settings), &dir.snapshots),
        inherited_upto: stored.ok().flatten().map(|stored| stored.inherited),
        mismatches: 0,
        snapshot_ms: 0,
    };
    loader
        .replay
        .state
        .start_change_buffer(Zxid::ZERO, random());
    let (store, opened) = recovery::open(disk, dir, store, &mut loader)?;
    log_findings(&opened, disk.as_ref());
    log_lost_writes(disk.as_ref(), dir);
    let log_ms = in_ms(began.elapsed()).saturating_sub(loader.snapshot_ms);
    let loaded = LoadedState {
        state: loader.replay.state,
        opened,
        mismatches: loader.mismatches,
        took_ms: (loader.snapshot_ms, log_ms),
    };
    Ok((store, loaded))
}

/// Logs what was wrong with the files, and what was done about it.
fn log_findings(opened: &OpenReport, disk: &dyn Disk) {
    for path in &opened.unfinished {
        tracing::warn!(path = %path.display(), "unfinished snapshot ignored");
    }
    for warning in &opened.replayed.warnings {
        tracing::warn!("{warning}");
    }
    for problem in &opened.repaired {
        tracing::warn!("{problem}; nothing is lost, because other files make up for it");
    }
    for (cause, problem) in &opened.recovery_reasons {
        if cause.is_fault() {
            tracing::error!("{problem}");
        } else {
            tracing::warn!("{problem}");
        }
    }
    if let Some(kept) = &opened.moved_aside {
        log_replaced_files(
            kept,
            disk,
            "the damaged files, and those after them, were moved to",
        );
    }
    let last = opened.replayed.last;
    match opened.recovering {
        Some(Recovering {
            cause,
            highest_known_position: had,
        }) if cause != Cause::Empty => tracing::warn!(
cause = cause.name(), %last, %had,
"this server is recovering: it gets what it lacks from the leader, and doesn't count \
             towards a quorum until then"),
        None if opened.is_forced || !opened.recovery_reasons.is_empty() => {
            tracing::warn!(%last, "starting with the remaining data, as requested by `roo recover`")
        }
        Some(_) | None => {}
    }
}

/// Builds the state from a snapshot and records, and compares it with their digests.
struct TreeLoader<'a> {
    settings: &'a LoadSettings,
    replay: Replay,
    /// Snapshots up to this zxid may come from Apache ZooKeeper, whose operators sometimes rename
    /// them. Only later snapshots must have content that matches the zxid in their name.
    inherited_upto: Option<Zxid>,
    mismatches: u64,
    snapshot_ms: u64,
}

impl Loader for TreeLoader<'_> {
    fn load_snapshot(&mut self, disk: &dyn Disk, file: &SnapshotFile) -> Result<Zxid, StoreError> {
        let began = Instant::now();
        let read = read_checked(disk, file, self.settings)?;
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

/// Writes the active ensemble to /zookeeper/config, where clients read it, because a snapshot may
/// not contain it. Java: `ZKDatabase.initConfigInZKDatabase`.
pub fn set_config_node(state: &mut State, ensemble: &Ensemble) {
    // No client watches the node yet.
    let _ = state.set_config(ensemble);
}
