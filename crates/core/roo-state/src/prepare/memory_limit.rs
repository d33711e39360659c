//! Refuses writes whose [cost](crate::cost) doesn't fit into the memory limit. Writes that add nothing
//! still work, so that a full tree can be emptied.

use alloc::sync::Arc;

use roo_proto::acl::Acl;
use roo_proto::error_code::ErrorCode;

use super::{CheckResult, Preparer};
use crate::cost;
use crate::quota::usage::Usage;

/// An overwritten value of up to this size is no burden for a running snapshot.
const SMALL_DATA_BYTES: usize = 4096;

impl Preparer<'_> {
    /// Accounts for a write at `path` that adds `bytes` to the tree's cost. Pending writes count too.
    ///
    /// The last quarter of the memory is closed to tenants that cost more than their quotas stand for.
    // Compat: C-134 Apache ZooKeeper grows until it runs out of memory.
    pub(super) fn reserve(&mut self, path: &str, bytes: u64) -> CheckResult<()> {
        if bytes == 0 {
            return Ok(());
        }
        let (tree, max) = (&self.state.tree, self.rules.max_tree_bytes);
        let used = self.used_bytes() + bytes;
        if used > max {
            return Err(ErrorCode::SYSTEM_ERROR);
        }
        if let Some(quota) = self.state.enforced_quota(path) {
            // Compat: C-351 Apache ZooKeeper's quotas ignore names and ACLs.
            if used > max / 4 * 3
                && let Some(granted) = self.state.granted_cost(quota)
            {
                let applied = tree.find(quota).map_or(0, |top| tree.cost_below(top));
                let pending = self.overlay.usage.for_quota(quota).cost.unsigned_abs();
                // A quota may only limit the nodes or only their data, so it gets some more.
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

    /// What replacing a node's data adds. A snapshot that has fallen far behind keeps the old data.
    pub(super) fn data_growth(&self, old_bytes: usize, new_bytes: usize) -> u64 {
        let is_kept = new_bytes > SMALL_DATA_BYTES
            && self.state.tree.snapshot_backlog()
                > cost::spare_allowance(self.rules.max_tree_bytes);
        new_bytes.saturating_sub(if is_kept { 0 } else { old_bytes }) as u64
    }
}

/// What giving a node this ACL adds. Its old one may stay, because a pending write can share it.
pub(super) fn acl_growth(new: &Arc<[Acl]>) -> u64 {
    // `resolve_acl` returns a shared list if the tree has it already, or if it's the open one.
    if Arc::strong_count(new) > 1 {
        0
    } else {
        cost::of_acl(new)
    }
}
