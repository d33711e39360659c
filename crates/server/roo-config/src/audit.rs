//! Settings of the audit log, which records the changes that clients make.

use std::path::PathBuf;

use super::read::{file, flag, limit, one_of};
use super::table::settings;
use super::{LOG_FORMATS, LogFormat};

/// What to do while audit lines can't be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// Serve clients, and count the lines that are lost.
    Continue,
    /// Refuse writes from clients.
    Refuse,
}

settings! {
    /// The settings of the audit log.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AuditSettings {
        /// Bytes of queued lines, beyond which lines are dropped or writes are refused.
        queue_bytes: usize = 16 << 20,
    }
    keys {
        /// Writes an audit log: a line for each change by a client and for each refused one.
        "audit.enable".protecting() => is_enabled: bool = false, flag;
        /// Java class that writes the audit log. Only Apache's own class is supported.
        "audit.impl.class", "Slf4jAuditLogger";
        /// Audit log file, or a device such as `/dev/stdout`.
        "audit.file" => file: Option<PathBuf> = None,
            file, "audit.log in dataDir";
        /// `text`: Apache's format, or `json`.
        "audit.format" => format: LogFormat = LogFormat::Text, one_of(LOG_FORMATS), "text";
        /// Size in bytes at which a new file is started. 0 leaves that to another program.
        "audit.maxFileBytes" => max_file_bytes: u64 = 10485760, limit;
        /// Old files to keep: `audit.log.1` is the newest.
        "audit.maxOldFiles" => max_old_files: u32 = 10, limit;
        /// Adds lines for refused reads and failed authentications. Apache's server doesn't write
        /// these.
        "audit.denied".protecting() => denied: bool = false, flag;
        /// What happens while lines can't be written: `continue` serves clients and counts lost
        /// lines, `refuse` refuses writes from clients.
        "audit.onFailure".protecting() => on_failure: OnFailure = OnFailure::Continue,
            one_of([("continue", OnFailure::Continue), ("refuse", OnFailure::Refuse)]), "continue";
    }
}

/// Whether `class` is Apache's built-in audit logger, whose format RooKeeper implements. It was
/// called `Log4jAuditLogger` until 3.7.
pub(super) fn is_known_class(class: &str) -> bool {
    let name = class.trim().strip_prefix("org.apache.zookeeper.audit.");
    matches!(name, Some("Slf4jAuditLogger" | "Log4jAuditLogger"))
}
