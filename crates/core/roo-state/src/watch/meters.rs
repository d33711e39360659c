//! Counts watches for quotas. A *meter* is a counter for the watches that share a limit: either
//! those in one subtree, or all watches of a group of watchers (connections).
//!
//! Any client can watch any path. So that unauthorised clients can't use up a subtree's limit, its
//! meter only counts watchers that were admitted with [`Meters::admit`].

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use hashbrown::HashMap;
use roo_proto::path;

use super::WatcherId;

/// A set of watch counters, each identified by its index.
#[derive(Debug, Default)]
pub struct Meters {
    counts: Vec<usize>,
    /// The meter of each subtree, by its path. A watch only counts for the innermost subtree.
    subtrees: BTreeMap<Arc<str>, usize>,
    /// For each watcher, the meters that count all of its watches.
    watchers: HashMap<WatcherId, Arc<[usize]>>,
    /// For each watcher, its number of watches in each metered subtree.
    usages: HashMap<WatcherId, Vec<SubtreeUsage>>,
    /// Whether a count has changed since [`Self::take_changed`].
    is_changed: bool,
}

/// The watches of one watcher in one subtree.
#[derive(Debug)]
struct SubtreeUsage {
    meter: usize,
    watches: isize,
    /// The meter that counts them, once the watcher is admitted.
    counted_by: Option<usize>,
}

impl Meters {
    /// Creates `count` meters. `subtrees` maps the path of each metered subtree to its meter's
    /// index.
    #[must_use]
    pub fn new(count: usize, subtrees: BTreeMap<Arc<str>, usize>) -> Self {
        Self {
            counts: [0].repeat(count),
            subtrees,
            watchers: HashMap::new(),
            usages: HashMap::new(),
            is_changed: true,
        }
    }

    /// The number of watches of each meter.
    #[must_use]
    pub fn counts(&self) -> &[usize] {
        &self.counts
    }

    /// The meters that count watches of a watcher.
    pub fn meters_of(&self, watcher: WatcherId) -> impl Iterator<Item = usize> {
        let usages = self.usages.get(&watcher).into_iter().flatten();
        let subtrees = usages
            .filter(|it| it.watches > 0)
            .filter_map(|it| it.counted_by);
        subtrees.chain(
            self.watchers
                .get(&watcher)
                .into_iter()
                .flat_map(|it| it.iter().copied()),
        )
    }

    /// Whether a count has changed since the last call.
    pub const fn take_changed(&mut self) -> bool {
        core::mem::replace(&mut self.is_changed, false)
    }

    fn change(&mut self, meter: usize, delta: isize) {
        if let Some(count) = self.counts.get_mut(meter) {
            *count = count.saturating_add_signed(delta);
            self.is_changed = true;
        }
    }

    /// Counts a watch that was added (`delta` is 1) or removed (-1).
    pub(super) fn count(&mut self, watcher: WatcherId, path: &str, delta: isize) {
        if let Some(meter) = self.meter_for_path(path)
            && let Some(usage) = self.usage(watcher, meter)
        {
            usage.watches += delta;
            if let Some(meter) = usage.counted_by {
                self.change(meter, delta);
            }
        }
        if let Some(meters) = self.watchers.get(&watcher).cloned() {
            meters.iter().for_each(|meter| self.change(*meter, delta));
        }
    }

    fn usage(&mut self, watcher: WatcherId, meter: usize) -> Option<&mut SubtreeUsage> {
        let usages = self.usages.entry(watcher).or_default();
        if usages.iter().all(|usage| usage.meter != meter) {
            usages.push(SubtreeUsage {
                meter,
                watches: 0,
                counted_by: None,
            });
        }
        usages.iter_mut().find(|usage| usage.meter == meter)
    }

    /// Makes `meter` count a watcher's existing and future watches in a subtree. `subtree` is the
    /// index of the subtree's own meter; watches that it already counts stay with it.
    pub fn admit(&mut self, watcher: WatcherId, subtree: usize, meter: usize) {
        let is_open = |usage: &&mut SubtreeUsage| {
            usage
                .counted_by
                .is_none_or(|it| it != subtree && it != meter)
        };
        if let Some(usage) = self.usage(watcher, subtree).filter(is_open) {
            let (watches, before) = (usage.watches, usage.counted_by.replace(meter));
            self.change(meter, watches);
            if let Some(before) = before {
                self.change(before, -watches);
            }
        }
    }

    pub(super) fn meter_for_path(&self, path: &str) -> Option<usize> {
        let mut at = path;
        while !self.subtrees.is_empty() && at != "/" {
            if let Some(meter) = self.subtrees.get(at) {
                return Some(*meter);
            }
            at = path::split(at)?.0;
        }
        None
    }

    /// Sets the meters of a watcher, which has `watches` at the moment.
    pub(super) fn assign(&mut self, watcher: WatcherId, meters: Arc<[usize]>, watches: usize) {
        let watches = isize::try_from(watches).unwrap_or(isize::MAX);
        self.unassign(watcher, watches);
        meters.iter().for_each(|meter| self.change(*meter, watches));
        if !meters.is_empty() {
            self.watchers.insert(watcher, meters);
        }
    }

    /// Forgets a watcher that has no watches any more.
    pub(super) fn remove_watcher(&mut self, watcher: WatcherId) {
        self.unassign(watcher, 0);
        self.usages.remove(&watcher);
    }

    fn unassign(&mut self, watcher: WatcherId, watches: isize) {
        if let Some(old) = self.watchers.remove(&watcher) {
            old.iter().for_each(|meter| self.change(*meter, -watches));
        }
    }
}
