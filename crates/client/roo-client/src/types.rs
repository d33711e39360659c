//! The parameters and results of operations.

use std::time::Duration;

use bytes::Bytes;
use roo_proto::acl::Acl;
use roo_proto::ids::Zxid;
use roo_proto::op_code;
use roo_proto::stat::Stat;

/// The kind of node to create. Java: `CreateMode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NodeKind {
    /// Exists until it is deleted.
    Persistent,
    /// Like `Persistent`, but the server appends a ten-digit counter to the name, which grows with
    /// each such child.
    PersistentSequential,
    /// Deleted by the servers when the session ends. It can't have children.
    Ephemeral,
    /// Like `Ephemeral`, with a counter appended.
    EphemeralSequential,
    /// Deleted by the servers some time after its last child is gone.
    Container,
    /// Deleted by the servers when it has no children and its data hasn't been set for this long.
    /// The duration must be from 1 ms to 2^40 - 1 ms. The servers need `extendedTypesEnabled`.
    PersistentTtl(Duration),
    /// Like `PersistentTtl`, with a counter appended.
    PersistentSequentialTtl(Duration),
}

impl NodeKind {
    /// The kind of a node with this `ephemeral_owner`. In the servers' files, that field also marks
    /// containers and nodes with a time to live; clients see 0 for these. Java: `EphemeralType`.
    #[must_use]
    #[doc(hidden)]
    pub const fn of_owner(owner: i64) -> Self {
        // For a node with a time to live, the owner's highest 8 bits are set and the next 16 are
        // clear. A session id can't look like this, since its highest byte is the server's id,
        // which is at most 254.
        let bits = owner as u64;
        match owner {
            0 => Self::Persistent,
            i64::MIN => Self::Container,
            _ if bits >> 40 == 0xFF_0000 => {
                Self::PersistentTtl(Duration::from_millis(bits & ((1 << 40) - 1)))
            }
            _ => Self::Ephemeral,
        }
    }

    /// The opcode and the flags of the create request.
    pub(crate) const fn wire(self) -> (i32, i32) {
        match self {
            Self::Persistent => (op_code::CREATE2, 0),
            Self::Ephemeral => (op_code::CREATE2, 1),
            Self::PersistentSequential => (op_code::CREATE2, 2),
            Self::EphemeralSequential => (op_code::CREATE2, 3),
            Self::Container => (op_code::CREATE_CONTAINER, 4),
            Self::PersistentTtl(_) => (op_code::CREATE_TTL, 5),
            Self::PersistentSequentialTtl(_) => (op_code::CREATE_TTL, 6),
        }
    }

    /// The time to live in ms, or -1 for none; `None` if it is out of range.
    pub(crate) fn ttl_ms(self) -> Option<i64> {
        match self {
            Self::PersistentTtl(ttl) | Self::PersistentSequentialTtl(ttl) => {
                let ms = i64::try_from(ttl.as_millis()).ok()?;
                (1..1 << 40).contains(&ms).then_some(ms)
            }
            _ => Some(-1),
        }
    }

    /// Whether the server appends a counter to the path.
    #[must_use]
    pub const fn is_sequential(self) -> bool {
        matches!(
            self,
            Self::PersistentSequential
                | Self::EphemeralSequential
                | Self::PersistentSequentialTtl(_)
        )
    }
}

/// How to create a node. A `NodeKind` converts into it, with an ACL that permits everything to
/// everybody.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CreateOptions {
    /// The kind of node.
    pub kind: NodeKind,
    /// The access control list; see [`crate::acls`]. Servers reject an empty one.
    pub acl: Vec<Acl>,
    /// Whether to create the node without data (null), which Java's clients distinguish from empty
    /// data. If set, the data argument must be empty. Default false.
    pub no_data: bool,
}

impl CreateOptions {
    /// Creates a node of this kind with this ACL.
    #[must_use]
    pub const fn new(kind: NodeKind, acl: Vec<Acl>) -> Self {
        Self {
            kind,
            acl,
            no_data: false,
        }
    }
}

impl From<NodeKind> for CreateOptions {
    fn from(kind: NodeKind) -> Self {
        Self {
            kind,
            acl: vec![Acl::open()],
            no_data: false,
        }
    }
}

/// The version that a node must have for a change to succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Version {
    /// Any version.
    Any,
    /// Only this version: `Stat::version` for setting data and deleting, `Stat::aversion` for
    /// setting the ACL. On the wire, -1 means any version.
    Exactly(i32),
}

impl Version {
    pub(crate) const fn wire(self) -> i32 {
        match self {
            Self::Any => -1,
            Self::Exactly(version) => version,
        }
    }
}

impl From<i32> for Version {
    fn from(version: i32) -> Self {
        Self::Exactly(version)
    }
}

/// A newly created node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Created {
    /// The path, including the counter of a sequential node.
    pub path: String,
    /// The metadata; `czxid` orders the creation among all changes. All zero if the node was
    /// created in a multi by a server before 3.7, which doesn't return it.
    pub stat: Stat,
    /// The transaction that created it.
    pub zxid: Zxid,
}

/// The content of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The data; empty for a node without data.
    pub data: Bytes,
    /// The metadata.
    pub stat: Stat,
    /// Whether the node has no data (null), which Java's clients distinguish from empty data.
    pub no_data: bool,
}

impl Node {
    /// The data, or `None` if the node has none. Empty data is `Some`.
    #[must_use]
    pub fn value(&self) -> Option<&[u8]> {
        (!self.no_data).then_some(self.data.as_ref())
    }
}

/// The children of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Children {
    /// The children's names (not paths), unordered.
    pub names: Vec<String>,
    /// The metadata of the parent.
    pub stat: Stat,
}

/// Some of a node's children, from [`Client::children_page`](crate::Client::children_page).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChildrenPage {
    /// The children's names (not paths), oldest first.
    pub names: Vec<String>,
    /// The metadata of the parent.
    pub stat: Stat,
    /// The cursor for the next page, which is valid on every server of the ensemble. The cursor of
    /// the last page returns the children that are created later. It has 12 bytes, or is empty if
    /// there are no children.
    pub position: Bytes,
    /// Whether there are more children at the moment.
    pub has_more: bool,
}

/// Limits on a subtree. `None` means no limit, whereas `Some(0)` is a limit of zero. Soft limits
/// are only for monitoring, and RooKeeper enforces the others. Apache ZooKeeper needs
/// `zookeeper.enforceQuota` for that, and ignores the limits on ephemeral nodes, rates and watches.
///
/// A limit that zkCli or a version before 0.7 has set needs `enforceQuota` on RooKeeper, too. That
/// doesn't change if you read its quota, and write it back or to another path.
///
/// Start with `Quota::default()`, and set the fields that matter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quota {
    /// Soft limit on the number of nodes, including the subtree's root.
    pub nodes: Option<i64>,
    /// Soft limit on the bytes of data.
    pub bytes: Option<i64>,
    /// Hard limit on the number of nodes: a create that exceeds it is rejected.
    pub hard_nodes: Option<i64>,
    /// Hard limit on the bytes of data: a create or set that exceeds it is rejected.
    pub hard_bytes: Option<i64>,
    /// Limit on the number of ephemeral nodes.
    pub ephemerals: Option<i64>,
    /// Limit on the requests per second that each server accepts from its clients; excess requests
    /// wait.
    pub requests_per_second: Option<i64>,
    /// Limit on the bytes per second of requests and of replies to reads, on each server.
    pub bytes_per_second: Option<i64>,
    /// Limit on the number of watches that the clients of each server can have.
    pub watches: Option<i64>,
    /// The values of `roo_proto::quota::ENFORCEABLE` that were read without a mark. They need
    /// `enforceQuota` for as long as they are unchanged.
    pub(crate) inherited: [Option<i64>; 6],
}

/// The quota and the current usage of a subtree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaStatus {
    /// The limits.
    pub limits: Quota,
    /// The current number of nodes, as counted by the server.
    pub nodes: i64,
    /// The current bytes of data, as counted by the server.
    pub bytes: i64,
}

/// A change to the ensemble, in the syntax of dynamic configuration files (see ZooKeeper's
/// administrator's guide).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reconfig {
    /// Add and remove servers.
    Incremental {
        /// Servers to add or change: lines such as `server.4=host:2888:3888:participant;2181`,
        /// joined by commas; may be empty.
        joining: String,
        /// Ids of the servers to remove, joined by commas; may be empty.
        leaving: String,
    },
    /// Replace the whole ensemble: lines such as `server.1=host:2888:3888;2181`, joined by commas.
    Members(String),
}
