//! Reports the [cost](crate::cost) of the tree and of its subtrees in constant time. A cost is an
//! upper estimate of memory in bytes, against which the memory limit and quotas are checked.

use super::{NodeId, SnapshotCursor, Tree};
use crate::cost;

impl Tree {
    /// The total size of all paths and data. Java: `approximateDataSize`.
    #[must_use]
    pub const fn data_size(&self) -> u64 {
        self.bytes
    }

    /// The cost of all nodes and ACLs in bytes.
    #[must_use]
    pub fn memory(&self) -> u64 {
        let ephemerals = self.ephemeral_count as u64;
        let parents = ephemerals.min(self.extras.parents() as u64);
        cost::of_nodes(self.live as u64, ephemerals, self.bytes + self.name_bytes)
            + parents * cost::ENDING_PARENT_BYTES
            + self.acls.memory()
    }

    /// The total size of all nodes' lists of children, as encoded in replies. The tree's cost
    /// includes it, so that there is memory to send any list.
    #[must_use]
    pub const fn list_bytes(&self) -> u64 {
        self.name_bytes + 4 * self.live as u64
    }

    /// The number of nodes that go away by themselves: ephemeral nodes, containers and TTL nodes.
    pub(crate) fn transient_count(&self) -> usize {
        self.ephemeral_count + self.expirable.len()
    }

    /// The bytes that count towards `limit`. Old records that a running snapshot has yet to write count
    /// beyond an allowance, so that deleting nodes makes room even then.
    #[must_use]
    pub fn used_memory(&self, limit: u64) -> u64 {
        let backlog = self.snapshot_backlog();
        self.memory() + backlog.saturating_sub(cost::spare_allowance(limit))
    }

    /// The bytes of old records that wait for running snapshots.
    pub(crate) fn snapshot_backlog(&self) -> u64 {
        self.snapshots
            .values()
            .map(SnapshotCursor::backlog_bytes)
            .sum()
    }

    /// The cost of the nodes below a node in bytes, as if none of them shared its ACL.
    #[must_use]
    pub fn cost_below(&self, id: NodeId) -> u64 {
        self.parent_info(id).map_or(0, |it| {
            let bytes = it.bytes_below + it.overhead_below;
            cost::of_nodes(it.descendants.into(), it.ephemerals_below.into(), bytes)
        })
    }
}
