//! Orders the children of a node by name for short lists, and by creation for paginated listing.
//!
//! A child's position never changes and is the same on every server, so a client can resume a
//! listing from it even if the child is gone or another server answers.
//!
//! A few children are sorted on demand. Only nodes with many children keep an index, the [`Order`].
//! It consists of sorted buckets whose contents are unsorted, and takes little more than 4 bytes
//! per child.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::blobs::Blobs;
use super::node::Node;
use super::{NodeId, Tree};
use crate::slab::Slab;

/// A node gets an [`Order`] at this number of children, and loses it below half of that.
const ORDER_THRESHOLD: u32 = 1_024;

/// Longer lists of children aren't sorted, because that would slow them down.
pub(crate) const MAX_SORTED_CHILDREN: usize = 32;

/// The largest number of children in a bucket.
const MAX_BUCKET_LEN: usize = 256;

/// A bucket that shrinks below this size is merged with the one before it.
const MIN_BUCKET_LEN: usize = MAX_BUCKET_LEN / 4;

/// A position among the children of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    /// The transaction that created the child.
    pub(crate) czxid: i64,
    /// Distinguishes children of the same transaction.
    pub(crate) name_hash: u32,
}

/// A position, and the child's slot, which makes it unique.
type OrderKey = (Position, u32);

const MIN_KEY: OrderKey = (
    Position {
        czxid: i64::MIN,
        name_hash: 0,
    },
    0,
);

fn key_of(nodes: &Slab<Node>, blobs: &Blobs, slot: u32) -> OrderKey {
    let node = nodes.at(slot);
    let position = Position {
        czxid: node.czxid,
        name_hash: crc32fast::hash(blobs.head(node.blob, node.name_len())),
    };
    (position, slot)
}

/// The slots of one node's children, in buckets. Each bucket is stored under the lowest key that it
/// may contain.
#[derive(Debug)]
pub(super) struct Order(BTreeMap<OrderKey, Vec<u32>>);

impl Order {
    fn build(slots: impl Iterator<Item = u32>, key_of: impl Fn(u32) -> OrderKey) -> Self {
        let mut keys: Vec<_> = slots.map(key_of).collect();
        keys.sort_unstable();
        let mut order = Self(BTreeMap::from([(MIN_KEY, Vec::new())]));
        for bucket in keys.chunks(MAX_BUCKET_LEN) {
            if let Some(first) = bucket.first() {
                order.0.insert(*first, slots_of(bucket));
            }
        }
        order
    }

    fn insert(&mut self, key: OrderKey, key_of: impl Fn(u32) -> OrderKey) {
        let Some((_, bucket)) = self.0.range_mut(..=key).next_back() else {
            return;
        };
        if bucket.len() < MAX_BUCKET_LEN {
            bucket.push(key.1);
            return;
        }
        let mut keys: Vec<_> = bucket.iter().map(|slot| key_of(*slot)).collect();
        keys.push(key);
        keys.sort_unstable();
        // New nodes come last, so usually the full bucket stays as it is.
        let is_last = keys.last() == Some(&key);
        self.split(&keys, MAX_BUCKET_LEN / if is_last { 1 } else { 2 });
    }

    fn remove(&mut self, key: OrderKey, key_of: impl Fn(u32) -> OrderKey) {
        let Some((&start, bucket)) = self.0.range_mut(..=key).next_back() else {
            return;
        };
        if let Some(at) = bucket.iter().position(|slot| *slot == key.1) {
            bucket.swap_remove(at);
        }
        if bucket.len() < MIN_BUCKET_LEN && start != MIN_KEY {
            self.merge(start, key_of);
        } else if bucket.len() * 2 < bucket.capacity() {
            bucket.shrink_to_fit();
        }
    }

    /// Moves the children of the bucket at `start` to the one before it, and halves that if it overflows.
    fn merge(&mut self, start: OrderKey, key_of: impl Fn(u32) -> OrderKey) {
        let slots = self.0.remove(&start).unwrap_or_default();
        let Some((_, bucket)) = self.0.range_mut(..start).next_back() else {
            return;
        };
        *bucket = [&bucket[..], &slots].concat();
        if bucket.len() > MAX_BUCKET_LEN {
            let mut keys: Vec<_> = bucket.iter().map(|slot| key_of(*slot)).collect();
            keys.sort_unstable();
            self.split(&keys, keys.len() / 2);
        }
    }

    /// Replaces the bucket that contains the sorted `keys` with two, of which the first gets `len`.
    fn split(&mut self, keys: &[OrderKey], len: usize) {
        if let (lower, upper @ [first, ..]) = keys.split_at(len)
            && let Some((_, bucket)) = self.0.range_mut(..*first).next_back()
        {
            *bucket = slots_of(lower);
            self.0.insert(*first, slots_of(upper));
        }
    }

    /// The buckets that may contain children after a key.
    fn buckets_after(&self, key: OrderKey) -> impl Iterator<Item = &Vec<u32>> {
        let start = self.0.range(..=key).next_back();
        let start = start.map_or(MIN_KEY, |(start, _)| *start);
        self.0.range(start..).map(|(_, bucket)| bucket)
    }
}

fn slots_of(keys: &[OrderKey]) -> Vec<u32> {
    keys.iter().map(|(_, slot)| *slot).collect()
}

impl Tree {
    /// The children as replies list them: ascending by name if there are at most
    /// 32, and otherwise in no particular order.
    // Compat: C-360 in differences.md: no order is promised, but tests rely on Java's hash table,
    // which has names such as 0, 1 and 2 in ascending order.
    pub fn listed_children(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        let mut rest = self.child_ids(id);
        let (mut sorted, count) = ([id; MAX_SORTED_CHILDREN], self.num_children(id) as usize);
        let short = sorted.get_mut(..count).unwrap_or_default();
        short.fill_with(|| rest.next().unwrap_or(id));
        short.sort_unstable_by_key(|child| self.name_of(self.at(*child)));
        let count = short.len();
        sorted.into_iter().take(count).chain(rest)
    }

    /// The children after a position, in the order of their creation. Two children created by the
    /// same transaction can have the same position, though that's unlikely.
    pub(crate) fn children_after(
        &self,
        parent: NodeId,
        after: Option<Position>,
    ) -> impl Iterator<Item = (Position, NodeId)> {
        let after = after.map_or(MIN_KEY, |position| (position, u32::MAX));
        let order = self.child_orders.get(&parent.0);
        let unindexed = order.is_none().then(|| {
            let children = self.child_ids(parent);
            children.map(|child| child.0).collect::<Vec<_>>()
        });
        let ordered = order.into_iter().flat_map(move |o| o.buckets_after(after));
        let buckets = unindexed.into_iter().chain(ordered.cloned());
        buckets.flat_map(move |bucket| {
            let keys = bucket.into_iter().map(|slot| self.order_key(slot));
            let mut keys: Vec<_> = keys.filter(|key| *key > after).collect();
            keys.sort_unstable();
            let children = keys.into_iter();
            children.map(|(position, slot)| (position, NodeId(slot)))
        })
    }

    fn order_key(&self, slot: u32) -> OrderKey {
        key_of(&self.nodes, &self.blobs, slot)
    }

    /// Adds a newly inserted child to its parent's [`Order`], building that if the parent now needs
    /// one.
    pub(super) fn add_to_order(&mut self, parent: NodeId, child: NodeId) {
        let count = self.num_children(parent);
        if count < ORDER_THRESHOLD / 2 {
            return;
        }
        let (nodes, blobs) = (&self.nodes, &self.blobs);
        let key_of = |slot| key_of(nodes, blobs, slot);
        if let Some(order) = self.child_orders.get_mut(&parent.0) {
            order.insert(key_of(child.0), key_of);
        } else {
            self.order_if_large(parent);
        }
    }

    /// Builds the [`Order`] of a node if it has enough children.
    pub(super) fn order_if_large(&mut self, parent: NodeId) {
        if self.num_children(parent) >= ORDER_THRESHOLD {
            let children = self.child_ids(parent).map(|child| child.0);
            let order = Order::build(children, |slot| self.order_key(slot));
            self.child_orders.insert(parent.0, order);
        }
    }

    /// Removes a child from its parent's [`Order`]. Call this before freeing the child, because its
    /// key depends on its name.
    pub(super) fn remove_from_order(&mut self, parent: NodeId, child: NodeId) {
        let Some(order) = self.child_orders.get_mut(&parent.0) else {
            return;
        };
        let key_of = |slot| key_of(&self.nodes, &self.blobs, slot);
        order.remove(key_of(child.0), key_of);
        if self.num_children(parent) <= ORDER_THRESHOLD / 2 {
            self.child_orders.remove(&parent.0);
        }
    }
}

#[cfg(test)]
mod tests;
