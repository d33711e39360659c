//! Estimates how much memory data takes. These numbers are used for the server's memory limit, and
//! for the quotas of *tenants* (applications with limits of their own).
//!
//! A cost is an upper estimate in bytes. It includes what a node needs later: when it's changed, listed,
//! written to a snapshot, or deleted.

use roo_proto::acl::Acl;

/// A node, its entries in the indexes, and the fields that it gets when it's changed or has children.
const NODE_BYTES: u64 = 128;

/// An ephemeral node's entry in its session's set, and the header of the event for its deletion.
const EPHEMERAL_BYTES: u64 = 48;

/// What the leader keeps for each parent of a session's nodes while that session ends.
pub(crate) const ENDING_PARENT_BYTES: u64 = 400;

/// A session's entry in the state, and its copy in a snapshot.
pub(crate) const SESSION_BYTES: u64 = 64;

/// An interned ACL without its entries.
const ACL_BYTES: u64 = 160;

/// An entry of an ACL without its strings, including its share of an index.
const ACL_ENTRY_BYTES: usize = 144;

/// The cost of `count` nodes, of which `ephemerals` are ephemeral, without their ACLs. `bytes` is the
/// size of their data and their full paths: the tree only stores names, but snapshots and events repeat
/// the whole path.
pub(crate) const fn of_nodes(count: u64, ephemerals: u64, bytes: u64) -> u64 {
    count * NODE_BYTES + ephemerals * EPHEMERAL_BYTES + bytes
}

/// The cost of an ACL.
pub(crate) fn of_acl(list: &[Acl]) -> u64 {
    let strings = list.iter().map(|acl| acl.id.scheme.len() + acl.id.id.len());
    of_acl_entries(list.len(), strings.sum())
}

/// The cost of an ACL with `count` entries. Its strings count twice, because a snapshot encodes all ACLs
/// at once.
pub(crate) const fn of_acl_entries(count: usize, string_bytes: usize) -> u64 {
    ACL_BYTES + (count * ACL_ENTRY_BYTES + 2 * string_bytes) as u64
}

/// How much memory a snapshot may hold for deleted and overwritten nodes without counting towards the
/// tree's `limit`. It's small because it must fit, with the program itself, between `memoryLimitBytes` and
/// the memory limit of the server's container.
pub(crate) const fn spare_allowance(limit: u64) -> u64 {
    limit / 64
}

/// By how many bytes small writes may exceed the tree's `limit`, so that applications' locks and
/// leader elections still work when the tree is full.
pub(crate) const fn coordination_reserve(limit: u64) -> u64 {
    limit / 64
}

/// The size of a tree, as the four-letter word `mntr` reports it.
#[derive(Clone, Copy, Debug, Default)]
pub struct TreeSize {
    pub nodes: u64,
    pub ephemerals: u64,
    /// The total size of all paths and data.
    pub bytes: u64,
}

impl TreeSize {
    /// The tree's cost, if its nodes share a few ACLs, and names have up to 64 bytes on average.
    #[must_use]
    pub fn cost(self) -> u64 {
        let names = self.bytes.min(64 * self.nodes);
        let parents = self
            .ephemerals
            .min(self.nodes.saturating_sub(self.ephemerals));
        of_nodes(self.nodes, self.ephemerals, self.bytes + names) + parents * ENDING_PARENT_BYTES
    }

    /// The approximate size of a snapshot without compression, in bytes.
    #[must_use]
    pub const fn snapshot_bytes(self) -> u64 {
        /// Two lengths, the ACL's number, and the stat. Java: `DataNode.serialize`.
        const RECORD_BYTES: u64 = 4 + 4 + 8 + 60;
        self.bytes + self.nodes * RECORD_BYTES
    }
}
