//! RooKeeper's extension of the client protocol for tools that copy or restore nodes (ADR 0066).
//! With ZooKeeper's requests, a tool can't set a node's version or its counter for sequential
//! children, nor tell that a node is a container or has a time to live. These operations can:
//!
//! - [`KeeperOp::RaiseVersion`](crate::keeper::KeeperOp::RaiseVersion) and
//!   [`KeeperOp::RaiseSequence`](crate::keeper::KeeperOp::RaiseSequence), as parts of an
//!   [`op_code::KEEPER_MULTI`](crate::op_code::KEEPER_MULTI).
//! - [`op_code::GET_OWNER`](crate::op_code::GET_OWNER), which reveals containers and times to live.

/// A virtual node that exists while the leader supports this extension. A connection must read it first.
pub const ANNOUNCEMENT: &str = "/keeper/rookeeper/restore";

/// Only the creation of a child can raise a sequence counter. A child with this name is created for that,
/// and deleted in the same transaction.
pub const COUNTER_CHILD: &str = "roo-restore-counter";
