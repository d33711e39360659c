//! The read-only four-letter words of ClickHouse Keeper. Words that change something aren't
//! supported, because anybody who can reach the port could send them; `roo` has equivalent
//! commands.

use std::fmt::Write;

use roo_proto::ids::Zxid;
use roo_store::file_name::{list_logs, list_snapshots};
use roo_zab::Zab;

use super::Admin;
use crate::client::keeper::offered_flags;

/// The names of the feature flags, from flag 0 on.
const FLAGS: [&str; 16] = [
    "filtered_list",
    "multi_read",
    "check_not_exists",
    "create_if_not_exists",
    "remove_recursive",
    "multi_watches",
    "check_stat",
    "persistent_watches",
    "create_with_stats",
    "try_remove",
    "list_with_stat_and_data",
    "get_children_recursive",
    "create_ttl",
    "create_container",
    "max_request_size",
    "list_with_options",
];

impl Admin {
    /// The response to `ftfl`: each of ClickHouse Keeper's feature flags, and whether it's enabled.
    pub(super) fn feature_flags(&self) -> String {
        let config = self.shared.config.lock().clone();
        let flags = offered_flags(&self.shared, &config, &self.shared.state.read());
        let mut out = String::new();
        for (flag, name) in FLAGS.iter().enumerate() {
            let _ = writeln!(out, "{name}\t{}", (flags >> (15 - flag)) & 1);
        }
        out
    }

    /// The response to `lgif`: the positions of the log and the snapshots. ClickHouse Keeper uses
    /// Raft's terms, so zxids are shown as indexes, and epochs as terms.
    pub(super) fn log_info(&self) -> String {
        let disk = self.disk.as_ref();
        let logs = list_logs(disk, &self.dir.logs).unwrap_or_default();
        let snapshots = list_snapshots(disk, &self.dir.snapshots).unwrap_or_default();
        let first = logs.iter().map(|log| log.zxid).min();
        let newest = snapshots.iter().filter(|file| !file.temporary);
        let newest = newest.map(|file| file.zxid).max();
        let committed = self.shared.state.read().last_zxid();
        let zab = self
            .query(|replica| replica.zab().map(Zab::status))
            .flatten();
        let last = zab.as_ref().map_or(committed, |zab| zab.last_proposed);
        let leader_committed = zab.map_or(committed, |zab| zab.committed.max(committed));
        let index = |zxid: Option<Zxid>| zxid.map_or(0, |zxid| zxid.0);
        let values = [
            ("first_log_idx", index(first)),
            ("first_log_term", index(first) >> 32),
            ("last_log_idx", last.0),
            ("last_log_term", last.0 >> 32),
            ("last_committed_log_idx", committed.0),
            ("leader_committed_log_idx", leader_committed.0),
            ("target_committed_log_idx", leader_committed.0),
            ("last_snapshot_idx", index(newest)),
            ("latest_logs_cache_entries", 0),
            ("latest_logs_cache_size", 0),
            ("commit_logs_cache_entries", 0),
            ("commit_logs_cache_size", 0),
        ];
        let lines = values
            .iter()
            .map(|(name, value)| format!("{name}\t{value}\n"));
        lines.collect()
    }
}
