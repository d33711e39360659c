//! The change buffer: a bounded record of the tree's latest changes, for clients that have missed
//! them: [`crate::read::Registration`] replays them as watch events, and
//! [`crate::read::serve_feed`] returns them with their data.
//!
//! The buffer isn't replicated: each server records what it applies. Events and the nodes' content
//! have separate limits, so that large values don't evict the events that watches need.

mod acl_history;
pub(crate) mod fingerprints;
mod ring;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use roo_proto::acl::Acl;
use roo_proto::feed::ChangeKind;
use roo_proto::ids::Zxid;
use roo_proto::jute::{self, Reader};
use roo_proto::stat::Stat;

use crate::acl_table::{AclId, AclTable};
use crate::tree::{NodeId, Tree};
use acl_history::AclHistory;
use fingerprints::Fingerprints;
use ring::{Ring, Span};

/// One buffered change. Its ACL ids refer to the change buffer's own ACL table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) zxid: Zxid,
    pub(crate) kind: ChangeKind,
    pub(crate) acl: AclId,
    /// The parent's ACL for a creation or deletion; the node's previous ACL for an ACL change.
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
pub(crate) struct AppliedChange<'a> {
    pub(crate) zxid: Zxid,
    pub(crate) kind: ChangeKind,
    pub(crate) path: &'a str,
    /// The changed node; `None` if it was deleted.
    pub(crate) node: Option<NodeId>,
    /// The node's parent; only set for a creation or deletion.
    pub(crate) parent: Option<NodeId>,
    /// The node's previous ACL; only set for a deletion or an ACL change.
    pub(crate) old_acl: Option<AclId>,
}

impl<'a> AppliedChange<'a> {
    pub(crate) const fn new(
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

    pub(crate) const fn with_parent(mut self, parent: NodeId) -> Self {
        self.parent = Some(parent);
        self
    }
}

/// Evictions are tracked per subtree down to this depth; see `evicted_by_subtree`.
const DEPTHS: usize = 3;
/// The number of hash buckets per depth in `evicted_by_subtree`. Subtrees can share a bucket.
const BUCKETS: usize = 256;

/// The latest changes, numbered consecutively. The buffer is disabled, and takes no memory, until
/// [`crate::state::State::start_change_buffer`] is called.
#[derive(Debug, Default)]
pub struct ChangeBuffer {
    /// The memory limit in bytes for each of the entries, the paths, the ACLs and the fingerprints.
    /// Node contents may take twice as much. 0 means that the buffer is disabled.
    section_bytes: usize,
    /// A random id, so that an entry number from another server's buffer, or from before a restart,
    /// isn't mistaken for one of this buffer's.
    pub(crate) id: u64,
    entries: VecDeque<Entry>,
    /// The number of the oldest entry.
    first: u64,
    paths: Ring,
    contents: Ring,
    pub(crate) fingerprints: Fingerprints,
    pub(crate) acls: AclTable,
    pub(crate) acl_history: AclHistory,
    /// Only transactions after this zxid are recorded.
    base: Zxid,
    /// The zxid of the most recently evicted change.
    evicted: Zxid,
    /// The zxid of the most recently evicted change in each subtree's hash bucket, so that
    /// evictions in busy subtrees don't look like a gap to readers of a quiet one.
    evicted_by_subtree: Vec<Zxid>,
    scratch: Vec<u8>,
}

/// The indexes in `evicted_by_subtree` of the subtrees that contain a path.
fn buckets(path: &[u8]) -> impl Iterator<Item = usize> {
    let names = path.split(|byte| *byte == b'/').skip(1);
    let names = names.take_while(|name| !name.is_empty()).take(DEPTHS);
    names.enumerate().scan(0u64, |hash, (depth, name)| {
        let mix = |hash: u64, word: u64| {
            (hash.rotate_left(29) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15)
        };
        let (words, rest) = name.as_chunks();
        let last = rest
            .iter()
            .fold(0, |word, byte| (word << 8) | u64::from(*byte));
        *hash = mix(
            words
                .iter()
                .copied()
                .map(u64::from_le_bytes)
                .fold(*hash, mix),
            last,
        );
        Some(depth * BUCKETS + (*hash >> 56) as usize)
    })
}

impl ChangeBuffer {
    /// Creates a buffer for the transactions after `base` that uses up to about `bytes` of memory.
    pub(crate) fn new(bytes: usize, base: Zxid, id: u64) -> Self {
        let section_bytes = bytes / 4;
        if section_bytes < size_of::<Entry>() {
            return Self::default();
        }
        Self {
            section_bytes,
            id,
            // Reserving is cheap: the operating system only allocates memory pages once they're
            // written.
            entries: VecDeque::with_capacity(section_bytes / size_of::<Entry>()),
            paths: Ring::new(section_bytes),
            contents: Ring::new(2 * section_bytes),
            fingerprints: Fingerprints::new(section_bytes),
            base,
            evicted_by_subtree: alloc::vec![Zxid::ZERO; DEPTHS * BUCKETS],
            ..Self::default()
        }
    }

    /// Whether changes are recorded.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.section_bytes > 0
    }

    /// Whether the buffer has every change at or below `path` with a zxid above `after`.
    #[must_use]
    pub fn is_complete(&self, path: &str, after: Zxid) -> bool {
        let below = buckets(path.as_bytes()).filter_map(|at| self.evicted_by_subtree.get(at));
        let evicted = below.fold(self.evicted, |evicted, zxid| evicted.min(*zxid));
        self.is_enabled() && after >= self.base.max(evicted)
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

    /// The stats and data recorded for an entry; `None` if they were too large, or have been
    /// overwritten.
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

    #[inline]
    pub(crate) fn record(&mut self, tree: &Tree, change: AppliedChange<'_>) {
        if self.is_enabled() && change.zxid > self.base {
            self.push(tree, change);
        }
    }

    fn push(&mut self, tree: &Tree, change: AppliedChange<'_>) {
        let Some(path) = self.paths.next_span(change.path.len()) else {
            return self.invalidate_upto(change.zxid);
        };
        // Evicting an entry reads its path, so do that before the path is overwritten.
        while self.entries.front().is_some_and(|oldest| {
            self.entries.len() >= self.max_entries()
                || self.paths.overwrites(path, oldest.path)
                || self.acl_bytes() > self.section_bytes as u64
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
        let number = self.first + self.entries.len() as u64;
        self.acl_history
            .record(number, &entry, change.path, &self.acls);
        self.entries.push_back(entry);
    }

    fn put_content(&mut self, tree: &Tree, change: AppliedChange<'_>) -> Option<Span> {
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
        let span = self.contents.next_span(head.len() + data.len())?;
        self.contents.put(span, &[head, data]);
        Some(span)
    }

    const fn max_entries(&self) -> usize {
        self.section_bytes / size_of::<Entry>()
    }

    fn acl_bytes(&self) -> u64 {
        self.acls.memory() + self.acl_history.memory()
    }

    fn evict(&mut self) {
        let Some(entry) = self.entries.pop_front() else {
            return;
        };
        self.evicted = entry.zxid;
        for at in buckets(self.paths.get(entry.path).unwrap_or_default()) {
            if let Some(evicted) = self.evicted_by_subtree.get_mut(at) {
                *evicted = entry.zxid;
            }
        }
        self.acl_history.evict(self.first);
        self.acls.release(entry.acl);
        self.acls.release(entry.other_acl);
        self.acls.sweep();
        self.first += 1;
    }

    /// Empties the buffer, and marks everything up to `upto` as missing. Used when a change can't
    /// be recorded.
    pub(crate) fn invalidate_upto(&mut self, upto: Zxid) {
        while !self.entries.is_empty() {
            self.evict();
        }
        self.base = self.base.max(upto);
    }
}

#[cfg(test)]
mod tests;
