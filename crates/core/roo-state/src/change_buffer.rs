//! The change buffer: a bounded record of the tree's latest changes, for clients that have missed
//! them: [`crate::read::Registration`] replays them as watch events, and
//! [`crate::read::serve_feed`] returns them with their data.
//!
//! The buffer isn't replicated: each server records what it applies, and keeps it in memory. Events and
//! the nodes' content have separate limits, so that large values don't evict the events that watches need.
//!
//! Changes are stored and evicted in *segments* of consecutive transactions; a full segment is
//! *sealed*, and takes no more. A transaction's *fingerprint* tells it apart from another one with
//! the same zxid, which can exist after a backup is restored.

mod acl_history;
mod content;
pub(crate) mod fingerprints;
mod segment;
mod subtrees;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use roo_proto::acl::PERM_READ;
use roo_proto::feed::ChangeKind;
use roo_proto::ids::{WallTime, Zxid};
use roo_proto::knob::Knob;

use self::acl_history::AclHistory;
use self::content::Content;
use self::fingerprints::Fingerprints;
pub(crate) use self::segment::{Entry, Segment};
pub(crate) use self::subtrees::Subtrees;
use self::subtrees::{ALL_BUCKETS, buckets};
use crate::acl_table::AclId;
use crate::rules::Rules;
use crate::tree::{NodeId, Tree};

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
    /// Whether this deletes a node that has had children, or another ACL. Its last ACL then also
    /// decides who may see the earlier changes of the node and its children.
    pub(crate) guards_others: bool,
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
            guards_others: false,
        }
    }

    pub(crate) const fn with_parent(mut self, parent: NodeId) -> Self {
        self.parent = Some(parent);
        self
    }
}

/// A segment is sealed at the end of the transaction with which it reaches this size.
const MAX_SEGMENT_BYTES: usize = 256 << 10;

/// Bounds the memory that segments take besides their changes.
const MAX_SEGMENTS: Knob = Knob::new("change segments", 1 << 16, 2);

/// The zxids of a subtree's latest change, and of its latest one that may have been evicted.
#[derive(Clone, Copy, Debug, Default)]
struct SubtreeZxids {
    changed: Zxid,
    evicted: Zxid,
}

/// The latest changes, numbered consecutively. The buffer is disabled, and takes no memory, until
/// [`crate::state::State::start_change_buffer`] is called.
#[derive(Debug, Default)]
pub struct ChangeBuffer {
    /// The memory limit in bytes for the events, and that for the contents. The fingerprints and the
    /// ACL history may each take half as much. 0 means that the buffer is disabled.
    section_bytes: usize,
    /// See [`Rules::change_buffer_age_ms`].
    max_age_ms: u64,
    /// A random id, so that an entry number from another server's buffer, or from before a restart,
    /// isn't mistaken for one of this buffer's.
    pub(crate) id: u64,
    /// The segments that are full, oldest first.
    sealed: VecDeque<Segment>,
    /// How many of the oldest ones have lost their contents.
    without_contents: usize,
    /// The segment that is being recorded.
    open: Segment,
    /// Whether the current transaction is too large to be recorded.
    has_overflowed: bool,
    /// The memory of the sealed segments' events and contents.
    event_bytes: usize,
    content_bytes: usize,
    pub(crate) fingerprints: Fingerprints,
    pub(crate) acl_history: AclHistory,
    /// Only transactions after this zxid are recorded.
    base: Zxid,
    /// The latest zxid whose changes may have been evicted.
    evicted: Zxid,
    /// Indexed by bucket.
    subtrees: Vec<SubtreeZxids>,
}

impl ChangeBuffer {
    /// Creates a buffer for the transactions after `base`.
    pub(crate) fn new(rules: &Rules, base: Zxid, id: u64) -> Self {
        let section_bytes = rules.change_buffer_bytes / 2;
        if section_bytes < 2 * size_of::<Entry>() {
            return Self::default();
        }
        Self {
            section_bytes,
            max_age_ms: rules.change_buffer_age_ms,
            id,
            fingerprints: Fingerprints::new(section_bytes / 2),
            base,
            subtrees: alloc::vec![SubtreeZxids::default(); ALL_BUCKETS],
            ..Self::default()
        }
    }

    /// Whether changes are recorded.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.section_bytes > 0
    }

    /// Whether the buffer has every change at or below `path` with a zxid above `after`. Some of
    /// them may have expired.
    pub(crate) fn is_complete(&self, path: &str, after: Zxid) -> bool {
        let below = buckets(path.as_bytes()).filter_map(|at| self.subtrees.get(at));
        let evicted = below.fold(self.evicted, |evicted, it| evicted.min(it.evicted));
        self.is_enabled() && after >= self.base.max(evicted)
    }

    /// Whether a change is too old to be served. Readers check each change that they are about to
    /// serve, so the limit holds on an idle server, too, and doesn't affect a reader that has missed nothing.
    pub(crate) fn is_expired(&self, entry: &Entry, now: WallTime) -> bool {
        u64::try_from(now.0.saturating_sub(entry.time.0)).is_ok_and(|age| age > self.max_age_ms)
    }

    /// The segments with changes after `zxid`. The last one is the open segment, even if it has none.
    pub(crate) fn segments_after(&self, zxid: Zxid) -> impl Iterator<Item = &Segment> {
        let skipped = self.sealed.partition_point(|it| it.last <= zxid);
        self.sealed.range(skipped..).chain([&self.open])
    }

    /// Like [`Self::segments_after`], for the entries from `number` on.
    pub(crate) fn segments_from(&self, number: u64) -> impl Iterator<Item = &Segment> {
        let skipped = self.sealed.partition_point(|it| it.end() <= number);
        self.sealed.range(skipped..).chain([&self.open])
    }

    /// The number of the oldest entry.
    pub(crate) fn first(&self) -> u64 {
        self.sealed.front().unwrap_or(&self.open).first
    }

    /// The number of the next entry.
    pub(crate) const fn end(&self) -> u64 {
        self.open.end()
    }

    #[inline]
    pub(crate) fn record(&mut self, tree: &Tree, change: AppliedChange<'_>) {
        if self.is_enabled() && change.zxid > self.base {
            self.push(tree, change);
        }
    }

    fn push(&mut self, tree: &Tree, change: AppliedChange<'_>) {
        let (number, open) = (self.end(), &mut self.open);
        let AppliedChange {
            zxid, kind, path, ..
        } = change;
        for bucket in buckets(path.as_bytes()) {
            open.subtrees.insert(bucket);
            self.subtrees[bucket].changed = zxid;
        }
        open.last = zxid;
        if self.has_overflowed || open.event_bytes() + path.len() > self.section_bytes {
            self.has_overflowed = true;
            return;
        }
        let content = Content {
            parent: change.parent.map(|it| tree.stat(it)),
            node: change.node.map(|it| (tree.stat(it), tree.data(it))),
        };
        if open.contents.len() + content.data_len() <= self.section_bytes {
            content.encode(&mut open.contents, zxid);
        }
        open.paths.push_str(path);
        let acls = &mut open.acls;
        let mut acl_of = |node: Option<NodeId>| {
            let acl = node.map(|it| tree.acl_id(it)).or(change.old_acl);
            acls.acquire_copy(&tree.acls, acl.unwrap_or(AclId::OPEN))
        };
        let (acl, other_acl) = (acl_of(change.node), acl_of(change.parent));
        // A deleted node's ACL needn't be remembered if everybody could read the node.
        let ends_acl = kind == ChangeKind::AclChanged
            || (change.guards_others && acls.world_perms(acl) & PERM_READ == 0);
        let offset = |len| u32::try_from(len).unwrap_or(u32::MAX);
        let entry = Entry {
            zxid,
            // `end_transaction` sets it.
            time: WallTime::default(),
            kind,
            acl,
            other_acl,
            path_end: offset(open.paths.len()),
            content_end: offset(open.contents.len()),
        };
        if ends_acl {
            self.acl_history
                .record(number, kind, path, acls, entry.ended_acl());
        }
        open.entries.push(entry);
    }

    /// Records the time and the fingerprint of a transaction whose changes have all been recorded.
    #[inline]
    pub(crate) fn end_transaction(&mut self, zxid: Zxid, time: i64, stat_hash: u64) {
        self.fingerprints.record(zxid, time, stat_hash);
        let open = &mut self.open;
        if zxid <= self.base || open.last != zxid {
            // No change was recorded.
            return;
        }
        let entries = open.entries.iter_mut().rev();
        for entry in entries.take_while(|it| it.zxid == zxid) {
            entry.time = WallTime(time);
        }
        // ACLs have a higher limit, or each change of a node with a long one would fill a segment.
        let is_full = open.entry_bytes() + open.contents.len()
            >= MAX_SEGMENT_BYTES.min(self.section_bytes / 8)
            || open.event_bytes() > self.section_bytes / 2;
        if is_full || self.has_too_many_acls() || self.has_overflowed {
            self.seal();
        }
    }

    /// Ends the open segment, between two transactions.
    fn seal(&mut self) {
        let mut full = self.take_open();
        // The next segment is probably like this one, and growing its buffers would copy them.
        let expected = |len: usize, item_bytes: usize| {
            (len + len / 16).min(2 * MAX_SEGMENT_BYTES / item_bytes)
        };
        let next = &mut self.open;
        next.entries
            .reserve(expected(full.entries.len(), size_of::<Entry>()));
        next.paths.reserve(expected(full.paths.len(), 1));
        next.contents.reserve(expected(full.contents.len(), 1));
        full.entries.shrink_to_fit();
        full.paths.shrink_to_fit();
        full.contents.shrink_to_fit();
        self.event_bytes += full.event_bytes();
        self.content_bytes += full.contents.len();
        self.sealed.push_back(full);
        if core::mem::take(&mut self.has_overflowed) {
            self.evict(self.sealed.len());
        }
        self.trim();
    }

    /// Replaces the open segment with an empty one.
    fn take_open(&mut self) -> Segment {
        let next = Segment {
            first: self.end(),
            ..Segment::default()
        };
        core::mem::replace(&mut self.open, next)
    }

    /// Frees the oldest segments' memory until the limits are met.
    fn trim(&mut self) {
        while !self.sealed.is_empty()
            && (self.event_bytes > self.section_bytes
                || self.sealed.len() > MAX_SEGMENTS.get()
                || self.has_too_many_acls())
        {
            self.evict(1);
        }
        while self.content_bytes > self.section_bytes
            && let Some(oldest) = self.sealed.get_mut(self.without_contents)
        {
            self.content_bytes -= core::mem::take(&mut oldest.contents).len();
            self.without_contents += 1;
        }
    }

    fn has_too_many_acls(&self) -> bool {
        self.acl_history.memory() > self.section_bytes as u64 / 2
    }

    /// Removes the oldest `count` segments from the history.
    fn evict(&mut self, count: usize) {
        for segment in self.sealed.drain(..count) {
            self.evicted = segment.last;
            self.event_bytes -= segment.event_bytes();
            self.content_bytes -= segment.contents.len();
            for bucket in segment.subtrees.iter() {
                let subtree = &mut self.subtrees[bucket];
                subtree.evicted = subtree.changed.min(self.evicted);
            }
        }
        self.without_contents = self.without_contents.saturating_sub(count);
        self.acl_history.evict_before(self.first());
    }

    /// Empties the buffer, and marks everything up to `upto` as missing. Used when a change can't
    /// be recorded.
    pub(crate) fn invalidate_upto(&mut self, upto: Zxid) {
        self.base = self.base.max(self.take_open().last).max(upto);
        self.has_overflowed = false;
        self.evict(self.sealed.len());
    }
}

#[cfg(test)]
mod tests;
