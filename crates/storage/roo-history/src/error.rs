//! Errors from reconstructing the state at a given time or zxid; each is one line for the operator.

use jiff::Timestamp;
use roo_proto::ids::Zxid;
use roo_store::error::StoreError;
use thiserror::Error;

/// Why the state at a time or zxid can't be reconstructed. `dir` names the data directory or the
/// backup; times are in ms since 1970.
#[derive(Debug, Error)]
pub enum HistoryError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("no snapshots (snapshot.ZXID) in {dir}")]
    NoSnapshots { dir: String },
    #[error("the oldest snapshot in {dir} is at {oldest}, after {wanted}")]
    BeforeSnapshots {
        dir: String,
        oldest: Zxid,
        wanted: Zxid,
    },
    #[error(
        "there are no logs in {dir}, so the times of its changes are unknown; name a zxid, or the \
         directory of the logs with --logs"
    )]
    NoLogs { dir: String },
    #[error("the logs in {dir} begin at {}, after {}", utc(*begin), utc(*wanted))]
    BeforeLogs {
        dir: String,
        begin: i64,
        wanted: i64,
    },
    #[error(
        "the logs from {last} to {next} are no longer in {dir}; choose a point in time before or \
         after them, or use a continuous backup"
    )]
    Purged { dir: String, last: Zxid, next: Zxid },
    #[error("the backup ends at {last}, before {wanted}")]
    AfterLogs { last: Zxid, wanted: Zxid },
    #[error(
        "{origin}: {count} digests do not match the data, so it is damaged; use another backup, \
         or an earlier point in time"
    )]
    DigestMismatch { origin: String, count: u64 },
}

fn utc(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(|_| ms.to_string(), |time| format!("{time:.3}"))
}
