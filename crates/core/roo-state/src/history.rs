//! The latest changes of the tree, for clients that have missed them: [`crate::read::Registration`]
//! replays them as watch events, and [`crate::read::serve_feed`] returns them with their data.
//!
//! The history isn't replicated: each server records what it applies. Events and the nodes' content
//! have separate limits, so that large values don't evict the events that watches need.

mod ring;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use roo_proto::acl::Acl;
use roo_proto::feed::ChangeKind;
use roo_proto::ids::Zxid;
use roo_proto::jute::{self, Reader};
use roo_proto::stat::Stat;

use crate::acl_table::{AclId, AclTable};
use crate::tree::{NodeId, Tree};
use ring::{Ring, Span};

/// One change. Its ACLs belong to the history's own table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) zxid: Zxid,
    pub(crate) kind: ChangeKind,
    pub(crate) acl: AclId,
    /// The parent's ACL for a creation or deletion, and the previous one for a change of the ACL.
    pub(crate) other_acl: AclId,
    path: Span,
    content: Option<Span>,
}

/// A node and its parent right after a change.
#[derive(Debug)]
pub(crate) struct Content<'a> {
    pub(crate) parent: Option<Stat>,
    pub(crate) node: Option<(Stat, Option<&'a [u8]>)>,
}

/// A change that has just been applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Applied<'a> {
    pub(crate) zxid: Zxid,
    pub(crate) kind: ChangeKind,
    pub(crate) path: &'a str,
    /// `None` if it was deleted.
    pub(crate) node: Option<NodeId>,
    /// Only for a creation or deletion.
    pub(crate) parent: Option<NodeId>,
    /// Only for a deletion or a change of the ACL.
    pub(crate) old_acl: Option<AclId>,
}

impl<'a> Applied<'a> {
    pub(crate) const fn of(
        zxid: Zxid,
        kind: ChangeKind,
        path: &'a str,
        node: Option<NodeId>,
    ) -> Self {
        Self {
            zxid,
            kind,
            path,
            node,
            parent: None,
            old_acl: None,
        }
    }

    pub(crate) const fn below(mut self, parent: NodeId) -> Self {
        self.parent = Some(parent);
        self
    }
}

/// Subtrees up to this depth have their own record of evicted changes.
const DEPTHS: usize = 3;
/// The number of such records for each depth. Subtrees with the same hash share one.
const BUCKETS: usize = 256;

/// The approximate memory for an item of [`History::new_acls`] in bytes.
const NEW_ACL_BYTES: u64 = 64;

/// The latest changes. It's off, and takes no memory, until [`crate::state::State::begin_history`].
#[derive(Debug, Default)]
pub struct History {
    /// The limit for each of entries, paths and ACLs in bytes. Content may take twice as much.
    share: usize,
    /// Distinguishes the numbers of these entries from those of any other history.
    pub(crate) id: u64,
    entries: VecDeque<Entry>,
    /// The number of the oldest entry.
    first: u64,
    paths: Ring,
    contents: Ring,
    pub(crate) acls: AclTable,
    /// The nodes whose ACL was set, by czxid and a hash of the path, with the entry that did so last.
    new_acls: BTreeMap<(i64, u32), u64>,
    /// The keys of `new_acls`, in the order of their entries.
    acl_changes: VecDeque<(i64, u32)>,
    /// Nothing is known about transactions up to this one.
    base: Zxid,
    /// The last transaction of which a change was evicted.
    evicted: Zxid,
    /// The same for subtrees, so that readers of a quiet one aren't affected by busy ones.
    evicted_below: Vec<Zxid>,
    scratch: Vec<u8>,
}

/// The places in [`History::evicted_below`] of the subtrees that contain a path.
fn buckets(path: &[u8]) -> impl Iterator<Item = usize> {
    let names = path.split(|byte| *byte == b'/').skip(1);
    let names = names.take_while(|name| !name.is_empty()).take(DEPTHS);
    names.enumerate().scan(0u32, |hash, (depth, name)| {
        let mix = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x9E37_79B1);
        *hash = name.iter().fold(*hash, mix);
        Some(depth * BUCKETS + (*hash >> 24) as usize)
    })
}

impl History {
    /// A history of the transactions after `base` that takes up to about `bytes` of memory.
    pub(crate) fn new(bytes: usize, base: Zxid, id: u64) -> Self {
        let share = bytes / 4;
        if share < size_of::<Entry>() {
            return Self::default();
        }
        Self {
            share,
            id,
            // Pages that are never written take no memory.
            entries: VecDeque::with_capacity(share / size_of::<Entry>()),
            paths: Ring::new(share),
            contents: Ring::new(2 * share),
            base,
            evicted_below: alloc::vec![Zxid::ZERO; DEPTHS * BUCKETS],
            ..Self::default()
        }
    }

    /// Whether changes are recorded.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.share > 0
    }

    /// Whether it has every change at and below `path` after a transaction.
    #[must_use]
    pub fn is_complete(&self, path: &str, after: Zxid) -> bool {
        let below = buckets(path.as_bytes()).filter_map(|at| self.evicted_below.get(at));
        let evicted = below.fold(self.evicted, |evicted, zxid| evicted.min(*zxid));
        self.is_on() && after >= self.base.max(evicted)
    }

    /// The number of the first entry after a transaction.
    pub(crate) fn number_after(&self, zxid: Zxid) -> u64 {
        self.first + self.entries.partition_point(|entry| entry.zxid <= zxid) as u64
    }

    /// The number of the oldest entry.
    pub(crate) const fn first(&self) -> u64 {
        self.first
    }

    pub(crate) fn entry(&self, number: u64) -> Option<&Entry> {
        let at = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.entries.get(at)
    }

    pub(crate) fn path(&self, entry: &Entry) -> &str {
        let bytes = self.paths.get(entry.path).unwrap_or_default();
        str::from_utf8(bytes).unwrap_or_default()
    }

    /// `None` if later changes have overwritten it.
    pub(crate) fn content(&self, entry: &Entry) -> Option<Content<'_>> {
        let mut r = Reader::new(self.contents.get(entry.content?)?);
        let (mut parent, mut node) = (None, None);
        if matches!(entry.kind, ChangeKind::Created | ChangeKind::Deleted) {
            parent = Some(Stat::decode(&mut r).ok()?);
        }
        if entry.kind != ChangeKind::Deleted {
            node = Some((Stat::decode(&mut r).ok()?, r.buffer().ok()?));
        }
        Some(Content { parent, node })
    }

    pub(crate) fn acl(&self, id: AclId) -> &[Acl] {
        self.acls.list(id)
    }

    /// The last ACL that was set for a node, even if the node is gone, if the history has that change.
    pub(crate) fn latest_acl(&self, path: &str, czxid: i64) -> Option<AclId> {
        if self.new_acls.is_empty() {
            return None;
        }
        let number = self.new_acls.get(&node_key(path, czxid))?;
        self.entry(*number).map(|entry| entry.acl)
    }

    #[inline]
    pub(crate) fn record(&mut self, tree: &Tree, change: Applied<'_>) {
        if self.is_on() && change.zxid > self.base {
            self.push(tree, change);
        }
    }

    fn push(&mut self, tree: &Tree, change: Applied<'_>) {
        let Some(path) = self.paths.place_for(change.path.len()) else {
            return self.forget(change.zxid);
        };
        // Evicting an entry reads its path, so do that before the path is overwritten.
        while self.entries.front().is_some_and(|oldest| {
            self.entries.len() >= self.max_entries()
                || self.paths.overwrites(path, oldest.path)
                || self.acl_bytes() > self.share as u64
        }) {
            self.evict();
        }
        self.paths.put(path, &[change.path.as_bytes()]);
        let acl = change.node.map(|node| tree.acl_id(node));
        let other_acl = change.parent.map(|parent| tree.acl_id(parent));
        let mut copy = |acl: Option<AclId>| {
            let acl = acl.unwrap_or(AclId::OPEN);
            self.acls.acquire_copy(&tree.acls, acl)
        };
        let entry = Entry {
            zxid: change.zxid,
            kind: change.kind,
            acl: copy(acl.or(change.old_acl)),
            other_acl: copy(other_acl.or(change.old_acl)),
            path,
            content: self.put_content(tree, change),
        };
        if let (ChangeKind::AclChanged, Some(node)) = (change.kind, change.node) {
            let key = node_key(change.path, tree.persisted(node).czxid);
            let number = self.first + self.entries.len() as u64;
            self.new_acls.insert(key, number);
            self.acl_changes.push_back(key);
        }
        self.entries.push_back(entry);
    }

    fn put_content(&mut self, tree: &Tree, change: Applied<'_>) -> Option<Span> {
        let head = &mut self.scratch;
        head.clear();
        for node in [change.parent, change.node].into_iter().flatten() {
            tree.stat(node).encode(head);
        }
        let data = change.node.and_then(|node| tree.data(node));
        match data {
            Some(data) => jute::put_count(head, data.len()),
            None => jute::put_buffer(head, None),
        }
        let data = data.unwrap_or_default();
        let place = self.contents.place_for(head.len() + data.len())?;
        self.contents.put(place, &[head, data]);
        Some(place)
    }

    const fn max_entries(&self) -> usize {
        self.share / size_of::<Entry>()
    }

    fn acl_bytes(&self) -> u64 {
        self.acls.memory() + self.acl_changes.len() as u64 * NEW_ACL_BYTES
    }

    fn evict(&mut self) {
        let Some(entry) = self.entries.pop_front() else {
            return;
        };
        self.evicted = entry.zxid;
        for at in buckets(self.paths.get(entry.path).unwrap_or_default()) {
            if let Some(evicted) = self.evicted_below.get_mut(at) {
                *evicted = entry.zxid;
            }
        }
        if entry.kind == ChangeKind::AclChanged
            && let Some(key) = self.acl_changes.pop_front()
            && self.new_acls.get(&key) == Some(&self.first)
        {
            self.new_acls.remove(&key);
        }
        self.acls.release(entry.acl);
        self.acls.release(entry.other_acl);
        self.acls.sweep();
        self.first += 1;
    }

    /// Drops everything up to a transaction, because the history can't describe one of its changes.
    pub(crate) fn forget(&mut self, upto: Zxid) {
        while !self.entries.is_empty() {
            self.evict();
        }
        self.base = self.base.max(upto);
    }
}

fn node_key(path: &str, czxid: i64) -> (i64, u32) {
    (czxid, crc32fast::hash(path.as_bytes()))
}

#[cfg(test)]
mod tests;
