//! Refuses writes whose [cost](crate::cost) doesn't fit into the memory limit. Writes that add nothing
//! still work, so that a full tree can be emptied, and a reserve keeps locks and elections going.

use alloc::sync::Arc;

use roo_proto::acl::Acl;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::SessionId;

use super::{CheckResult, Preparer};
use crate::cost;
use crate::quota::usage::Usage;
use crate::tree::NodeKind;

/// A write of up to this many bytes is only charged for the node's growth, even if a running
/// snapshot keeps the old data in memory.
const SMALL_DATA_BYTES: usize = 4096;

/// The most that one transaction may add to a full tree.
const MAX_COORDINATION_BYTES: u64 = 4096;

/// A value that grows by at most this many bytes may use the reserve. It's probably a counter that
/// an application needs for its leader election.
const COUNTER_GROWTH_BYTES: u64 = 8;

impl Preparer<'_> {
    /// Accounts for a new node. Locks consist of ephemeral nodes, often below containers.
    pub(super) fn reserve_node(
        &mut self,
        path: &str,
        data_bytes: usize,
        acl: &Arc<[Acl]>,
        kind: NodeKind,
    ) -> CheckResult<()> {
        let is_ephemeral = matches!(kind, NodeKind::Ephemeral(_));
        let name = path.rsplit('/').next().unwrap_or_default();
        let bytes = (path.len() + name.len() + data_bytes) as u64;
        let bytes = cost::of_nodes(1, is_ephemeral.into(), bytes) + acl_growth(acl);
        let reserve = cost::coordination_reserve(self.rules.max_tree_bytes);
        let limit = match kind {
            NodeKind::Ephemeral(_) => self.limit_for_lock(bytes, reserve),
            // A container that never gets a child stays, so containers only get half of the
            // reserve.
            NodeKind::Container => self.limit_for_lock(bytes, reserve / 2),
            NodeKind::Persistent | NodeKind::Ttl(_) => self.rules.max_tree_bytes,
        };
        self.reserve(path, bytes, limit)
    }

    /// Accounts for new data in a node.
    pub(super) fn reserve_data(
        &mut self,
        path: &str,
        old_bytes: usize,
        new_bytes: usize,
    ) -> CheckResult<()> {
        let (bytes, mut max) = (
            self.data_growth(old_bytes, new_bytes),
            self.rules.max_tree_bytes,
        );
        if bytes <= COUNTER_GROWTH_BYTES {
            max = max.saturating_add(cost::coordination_reserve(max) / 2);
        }
        self.reserve(path, bytes, max)
    }

    /// Accounts for a node's new ACL.
    pub(super) fn reserve_acl(&mut self, path: &str, acl: &Arc<[Acl]>) -> CheckResult<()> {
        self.reserve(path, acl_growth(acl), self.rules.max_tree_bytes)
    }

    /// The cost that the tree may reach with a node of `bytes` that could belong to a lock.
    fn limit_for_lock(&self, bytes: u64, reserve: u64) -> u64 {
        let (tree, max) = (&self.state.tree, self.rules.max_tree_bytes);
        let largest = |count: usize| count as u64 * MAX_COORDINATION_BYTES;
        // A session that leaks nodes must leave some of the reserve to the others.
        let owned = tree.count_ephemerals_of(SessionId(self.header.client_id));
        if self.overlay.staged_growth + bytes > MAX_COORDINATION_BYTES
            || largest(owned) >= reserve / 2
        {
            return max;
        }
        // A tree can be far beyond its limit, for example after a migration. Locks still work
        // there, as long as its ephemeral, container and TTL nodes fit into the reserve.
        if largest(tree.transient_count()) + self.overlay.growth < reserve {
            return u64::MAX;
        }
        max.saturating_add(reserve)
    }

    /// Accounts for a write at `path` that adds `bytes` to the tree's cost, which must stay within
    /// `limit`. Pending writes count too.
    ///
    /// Once three quarters of the memory are used, a subtree with a quota can't grow much beyond
    /// `State::granted_cost`. Otherwise its long names or ACLs could fill the server.
    // Compat: C-134 in differences.md: Apache ZooKeeper grows until it runs out of memory.
    fn reserve(&mut self, path: &str, bytes: u64, limit: u64) -> CheckResult<()> {
        if bytes == 0 || roo_proto::path::is_private(path) {
            return Ok(());
        }
        let (tree, max) = (&self.state.tree, self.rules.max_tree_bytes);
        let used = self.used_bytes() + bytes;
        if used > limit {
            return Err(ErrorCode::SYSTEM_ERROR);
        }
        if let Some(quota) = self.state.enforced_quota(path) {
            // Compat: C-351 in differences.md: Apache ZooKeeper's quotas ignore names and ACLs.
            if used > max / 4 * 3
                && let Some(granted) = self.state.granted_cost(quota)
            {
                let applied = tree.find(quota).map_or(0, |top| tree.cost_below(top));
                let pending = self.overlay.usage.for_quota(quota).cost.unsigned_abs();
                // Allow some slack, because a quota that limits only the nodes or only the data
                // grants nothing for the other.
                if applied + pending + bytes > granted.saturating_add(max / 64) {
                    return Err(ErrorCode::QUOTA_EXCEEDED);
                }
            }
            let cost = bytes.cast_signed();
            self.overlay.usage.stage(
                quota,
                Usage {
                    cost,
                    ..Usage::default()
                },
            );
        }
        self.overlay.staged_growth += bytes;
        Ok(())
    }

    /// The cost of the tree and the pending writes.
    fn used_bytes(&self) -> u64 {
        self.state.tree.used_memory(self.rules.max_tree_bytes)
            + self.overlay.growth
            + self.overlay.staged_growth
    }

    /// The cost of replacing a node's data. If a running snapshot is far behind, it keeps the old
    /// data in memory, so a large value counts in full.
    fn data_growth(&self, old_bytes: usize, new_bytes: usize) -> u64 {
        let is_kept = new_bytes > SMALL_DATA_BYTES
            && self.state.tree.snapshot_backlog()
                > cost::spare_allowance(self.rules.max_tree_bytes);
        new_bytes.saturating_sub(if is_kept { 0 } else { old_bytes }) as u64
    }
}

/// The cost of giving a node this ACL. The old ACL isn't subtracted, because a pending write may
/// still share it.
fn acl_growth(new: &Arc<[Acl]>) -> u64 {
    // `resolve_acl` returns a shared list if the tree has it already, or if it's the open one.
    if Arc::strong_count(new) > 1 {
        0
    } else {
        cost::of_acl(new)
    }
}
