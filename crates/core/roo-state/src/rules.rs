//! The settings that determine how requests read and change the tree. They include the size of the
//! *change buffer*, in which a server keeps its latest changes for clients that have missed them.

use roo_proto::acl::Id;

/// Settings that affect the state. Except for `reads` and those of the change buffer,
/// they must be the same on all servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Whether TTL nodes are supported.
    pub extended_types: bool,
    /// Whether TTL nodes in the format of ZooKeeper 3.5.3 are supported.
    pub emulate_353_ttl: bool,
    /// Whether hard quotas refuse writes.
    pub enforce_quota: bool,
    /// How many subtrees can have limits for requests and watches.
    pub max_limited_subtrees: usize,
    /// Whether to compute the tree's digest.
    pub digest: bool,
    /// Whether to skip ACL checks.
    pub skip_acl: bool,
    /// An id in ACLs that stands for every user of the scheme `sasl`.
    pub any_sasl_user: Option<Id>,
    /// The limits for a single read request.
    pub reads: ReadLimits,
    /// The memory for the buffer of recent changes in bytes; 0 disables the buffer.
    pub change_buffer_bytes: usize,
    /// The age in ms after which the buffer's changes aren't served.
    pub change_buffer_age_ms: u64,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            extended_types: false,
            emulate_353_ttl: false,
            enforce_quota: false,
            max_limited_subtrees: usize::MAX,
            digest: true,
            skip_acl: false,
            any_sasl_user: None,
            reads: ReadLimits::DEFAULT,
            change_buffer_bytes: 0,
            change_buffer_age_ms: u64::MAX,
        }
    }
}

/// Limits that keep a small request from producing a reply of several gigabytes, or from holding
/// the lock on the state for minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimits {
    /// The maximum number of operations in a multiRead. Doesn't apply to ClickHouse Keeper's
    /// variant.
    pub max_ops: usize,
    /// The maximum bytes of data and names in the reply to a multiRead, a getEphemerals, or one of
    /// ClickHouse Keeper's extended reads.
    pub max_response_bytes: usize,
    /// The maximum number of nodes that one of ClickHouse Keeper's extended reads may examine,
    /// whether or not it returns them.
    pub max_examined: usize,
}

impl ReadLimits {
    /// The default limits. `max_ops` and `max_response_bytes` are as in Apache ZooKeeper 3.10.
    pub const DEFAULT: Self = Self {
        max_ops: 1000,
        max_response_bytes: 64 * 1024 * 1024,
        max_examined: 2_000_000,
    };
}
