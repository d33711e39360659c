//! Collects the watch events of a large transaction for one I/O thread, so that watchers that get the
//! same events share one copy. Time and memory then grow with the events plus the watchers, and not with
//! their product.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::rc::Rc;

use roo_state::acl_table::AclId;
use roo_state::watch::WatcherId;

/// A batch is full at this size. Watchers whose events differ slightly only need their own copy of
/// the batch with the difference.
const BATCH_BYTES: usize = 32 * 1024;

/// An event's watchers are compared with this many earlier lists.
const RECENT_LISTS: usize = 32;

/// The cached lists of watchers are dropped at this size.
const CACHE_BYTES: usize = 1 << 20;

/// The watchers of some events, and for each ACL those of them that may see such an event.
struct Audience {
    watchers: Box<[WatcherId]>,
    receivers: HashMap<AclId, Rc<[WatcherId]>>,
}

/// Events that have the same receivers.
struct Delivery {
    receivers: Rc<[WatcherId]>,
    /// Where the events are in [`EventBatch::frames`].
    events: Vec<Range<usize>>,
}

/// Events of one transaction, in their order. The ids of ACLs are only valid during that
/// transaction.
#[derive(Default)]
pub(super) struct EventBatch {
    frames: Vec<u8>,
    deliveries: Vec<Delivery>,
    audiences: Vec<Audience>,
    /// The memory of `audiences`.
    cache_bytes: usize,
}

/// The latest of the last few items that `fits`, or else a new one.
fn find_or_add<T>(
    items: &mut Vec<T>,
    fits: impl Fn(&T) -> bool,
    new: impl FnOnce() -> T,
) -> Option<&mut T> {
    let age = items.iter().rev().take(RECENT_LISTS).position(fits);
    items.extend(age.is_none().then(new));
    items.iter_mut().nth_back(age.unwrap_or(0))
}

impl EventBatch {
    pub(super) const fn is_full(&self) -> bool {
        self.frames.len() >= BATCH_BYTES || self.cache_bytes >= CACHE_BYTES
    }

    /// Adds an encoded event, and returns the watchers that get it.
    pub(super) fn add(
        &mut self,
        frame: &[u8],
        watchers: &[WatcherId],
        acl: AclId,
        may_read: impl FnMut(&WatcherId) -> bool,
    ) -> Option<&[WatcherId]> {
        let audience = find_or_add(
            &mut self.audiences,
            |it| *it.watchers == *watchers,
            || Audience {
                watchers: watchers.into(),
                receivers: HashMap::new(),
            },
        )?;
        let receivers = audience.receivers.entry(acl).or_insert_with(|| {
            self.cache_bytes += 256 + 2 * size_of_val(watchers);
            watchers.iter().copied().filter(may_read).collect()
        });
        let fits =
            |it: &Delivery| Rc::ptr_eq(&it.receivers, receivers) || it.receivers == *receivers;
        let delivery = find_or_add(&mut self.deliveries, fits, || Delivery {
            receivers: Rc::clone(receivers),
            events: Vec::new(),
        })?;
        delivery
            .events
            .push(self.frames.len()..self.frames.len() + frame.len());
        self.frames.extend_from_slice(frame);
        Some(&delivery.receivers)
    }

    /// Empties the batch. Calls `send` once for each group of watchers with the same events, with those
    /// events and their number.
    pub(super) fn drain(&mut self, mut send: impl FnMut(&[WatcherId], &[u8], usize)) {
        let (frames, deliveries) = (
            std::mem::take(&mut self.frames),
            std::mem::take(&mut self.deliveries),
        );
        if self.cache_bytes >= CACHE_BYTES {
            *self = Self::default();
        }
        let mut memberships: BTreeMap<WatcherId, Vec<usize>> = BTreeMap::new();
        for (index, delivery) in deliveries.iter().enumerate() {
            for receiver in &*delivery.receivers {
                memberships.entry(*receiver).or_default().push(index);
            }
        }
        let mut groups: HashMap<Vec<usize>, Vec<WatcherId>> = HashMap::new();
        for (watcher, indexes) in memberships {
            groups.entry(indexes).or_default().push(watcher);
        }
        for (indexes, watchers) in groups {
            let own = indexes.iter().filter_map(|index| deliveries.get(*index));
            let mut events = Vec::from_iter(own.flat_map(|it| it.events.iter().cloned()));
            events.sort_unstable_by_key(|it| it.start);
            let events = Vec::from_iter(events.into_iter().filter_map(|it| frames.get(it)));
            send(&watchers, &events.concat(), events.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchers_with_the_same_events_share_them_in_their_order() {
        let mut batch = EventBatch::default();
        for (frame, watchers) in [("a", [1, 2, 3]), ("b", [3, 4, 9]), ("c", [1, 2, 3])] {
            batch.add(
                frame.as_bytes(),
                &watchers.map(WatcherId),
                AclId::OPEN,
                |it| it.0 != 9,
            );
        }
        let mut sent = Vec::new();
        batch.drain(|watchers, events, count| {
            let watchers = Vec::from_iter(watchers.iter().map(|it| it.0));
            sent.push(format!("{watchers:?} {} {count}", events.escape_ascii()));
        });
        sent.sort();
        assert_eq!(sent, ["[1, 2] ac 2", "[3] abc 3", "[4] b 1"]);
        batch.drain(|_, _, _| panic!("events are sent twice"));
    }
}
