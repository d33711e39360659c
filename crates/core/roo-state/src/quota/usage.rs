//! Tracks the quota usage of changes that are prepared but not yet applied, so that hard limits
//! include them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;

use roo_proto::ids::Zxid;

/// A change in a quota's usage. Deletions make the numbers negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) nodes: i64,
    pub(crate) bytes: i64,
    pub(crate) ephemerals: i64,
    /// See [`crate::cost`]. Deletions only count once they are applied.
    pub(crate) cost: i64,
}

impl Usage {
    pub(crate) const fn negated(self) -> Self {
        Self {
            nodes: -self.nodes,
            bytes: -self.bytes,
            ephemerals: -self.ephemerals,
            cost: -self.cost,
        }
    }

    const fn plus(self, delta: Self) -> Self {
        Self {
            nodes: self.nodes.saturating_add(delta.nodes),
            bytes: self.bytes.saturating_add(delta.bytes),
            ephemerals: self.ephemerals.saturating_add(delta.ephemerals),
            cost: self.cost.saturating_add(delta.cost),
        }
    }
}

type Sums = BTreeMap<Arc<str>, Usage>;

fn add(sums: &mut Sums, quota: &Arc<str>, delta: Usage) {
    if let Some(sum) = sums.get_mut(quota) {
        *sum = sum.plus(delta);
    } else {
        sums.insert(Arc::clone(quota), delta);
    }
}

/// The total usage of all pending changes, by the path of the quota.
///
/// When a session ends, its ephemeral nodes without pending changes aren't subtracted here. They
/// count towards their quota until the transaction is applied.
#[derive(Debug, Default)]
pub(crate) struct PendingUsage {
    sums: Sums,
    /// What each transaction adds, to subtract it once it's applied.
    order: VecDeque<(Zxid, Arc<str>, Usage)>,
    /// The usage of the request that is being prepared. It's dropped if the request fails.
    staged: Sums,
}

impl PendingUsage {
    pub(crate) fn for_quota(&self, quota: &str) -> Usage {
        let lookup = |sums: &Sums| sums.get(quota).copied().unwrap_or_default();
        lookup(&self.sums).plus(lookup(&self.staged))
    }

    pub(crate) fn stage(&mut self, quota: &Arc<str>, delta: Usage) {
        add(&mut self.staged, quota, delta);
    }

    pub(crate) fn drop_stage(&mut self) {
        // Clearing a map takes time even if it is empty.
        if !self.staged.is_empty() {
            self.staged.clear();
        }
    }

    pub(crate) fn commit_stage(&mut self, zxid: Zxid) {
        while let Some((quota, delta)) = self.staged.pop_first() {
            add(&mut self.sums, &quota, delta);
            self.order.push_back((zxid, quota, delta));
        }
    }

    /// Subtracts the changes up to `zxid`. They have been applied, so the quotas' stored counts
    /// include them.
    pub(crate) fn on_applied(&mut self, zxid: Zxid) {
        while let Some((_, quota, delta)) = self.order.pop_front_if(|(at, ..)| *at <= zxid) {
            add(&mut self.sums, &quota, delta.negated());
            if self.sums.get(&quota) == Some(&Usage::default()) {
                self.sums.remove(&quota);
            }
        }
    }
}
