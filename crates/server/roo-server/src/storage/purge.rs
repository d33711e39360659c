//! Removes the snapshots and logs that neither a restart nor the backup needs.

use std::time::Duration;

use roo_config::ServerConfig;
use roo_node::cleanup::PurgePolicy;
use roo_store::retention::{self, Exemptions, PurgeReport};
use roo_telemetry::counters::Counters;

use crate::shared::storage_context::StorageContext;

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
        let (disk, dir, cluster_id) = (
            shared.disk.as_ref(),
            &shared.dir,
            &shared.ensemble.cluster_id,
        );
        let backup = shared.backup.as_ref();
        let exemptions = Exemptions {
            upto: cluster_id.purge_exempt_upto(self.policy.is_configured, shared.clock.wall()),
            unsaved: backup.map(|backup| backup.unsaved(disk, &dir.logs)),
        };
        let purged = retention::purge(disk, dir, self.policy.retain, exemptions);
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
