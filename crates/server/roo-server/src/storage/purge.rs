//! Removes the snapshots and logs that neither a restart, the backup nor the change history needs.

use std::sync::atomic::Ordering;
use std::time::Duration;

use roo_config::ServerConfig;
use roo_node::cleanup::PurgePolicy;
use roo_store::change_files::ChangeFiles;
use roo_store::retention::{self, Exemptions, NeededLogs, PurgeReport};
use roo_telemetry::counters::Counters;

use crate::shared::storage_context::StorageContext;
use crate::storage::disk_space::{can_spare, is_nearly_full};

/// The old logs that are kept for the change history; `None` if it needs none, or their disk lacks space.
pub(super) fn logs_of_history(shared: &StorageContext) -> Option<NeededLogs> {
    let state = shared.state.read_any_time();
    let (after, snapshot_bytes) = (
        state.change_buffer().needs_log_after()?,
        state.snapshot_bytes(),
    );
    drop(state);
    let limit = shared.config.lock().change_history_disk_bytes;
    // A passing error must not cost the history its logs.
    let max_bytes = ChangeFiles::find(&shared.disk, shared.dir.root())
        .map_or(limit, |files| limit.saturating_sub(files.bytes()));
    can_spare(&*shared.disk, &shared.dir.logs, 0, snapshot_bytes)
        .then_some(NeededLogs { after, max_bytes })
}

/// Removes the logs that only the change history needs if `bytes` more might not fit into the log.
///
/// This must precede the write, because repeating a failed one isn't safe: its error may be the only
/// report that earlier pages were lost.
pub(super) fn make_room_for_write(shared: &StorageContext, bytes: u64) {
    if shared.keeps_history_logs.load(Ordering::Relaxed)
        && is_nearly_full(&*shared.disk, &shared.dir.logs, bytes)
    {
        let purge = Purge::of(&shared.config.lock());
        if let Some(purge) = purge {
            purge.run_keeping(shared, None);
        }
    }
}

/// How old files are removed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Purge {
    pub policy: PurgePolicy,
    /// Time between two purges.
    pub interval: Duration,
}

impl Purge {
    /// The configured purges; `None` if the server keeps all files.
    #[must_use]
    pub(crate) fn of(config: &ServerConfig) -> Option<Self> {
        (config.purge_interval_ms > 0).then(|| Self {
            policy: PurgePolicy {
                retain: config.snap_retain_count,
                is_configured: config.is_purge_configured,
            },
            interval: Duration::from_millis(config.purge_interval_ms),
        })
    }

    /// Removes the old snapshots and logs, and logs the outcome.
    pub(crate) fn run(&self, shared: &StorageContext) {
        self.run_keeping(shared, logs_of_history(shared));
    }

    fn run_keeping(&self, shared: &StorageContext, history: Option<NeededLogs>) {
        let (disk, dir, cluster_id) = (
            shared.disk.as_ref(),
            &shared.dir,
            &shared.ensemble.cluster_id,
        );
        let backup = shared.backup.as_ref();
        let exemptions = Exemptions {
            history,
            upto: cluster_id.purge_exempt_upto(self.policy.is_configured, shared.clock.wall()),
            unsaved: backup.map(|backup| backup.unsaved(disk, &dir.logs)),
        };
        let purged = retention::purge(disk, dir, self.policy.retain, exemptions);
        shared
            .keeps_history_logs
            .store(history.is_some(), Ordering::Relaxed);
        let PurgeReport { files, unsaved } = match purged {
            Ok(purged) => purged,
            Err(error) => {
                tracing::error!(%error, "cannot remove old snapshots and logs");
                return;
            }
        };
        if !files.is_empty() {
            tracing::info!(files = files.len(), "old snapshots and logs removed");
        }
        if unsaved > 0 {
            Counters::add(&shared.stats.counters.unsaved_logs, unsaved);
            tracing::warn!(
                logs = unsaved,
                "old logs were removed before they were saved, to keep space free on the disk: \
                 the period that they cover can't be restored. A new snapshot will continue the \
                 backup"
            );
        }
    }
}
