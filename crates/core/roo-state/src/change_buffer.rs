//! The change buffer: a bounded record of the tree's latest changes, for clients that have missed
//! them: [`crate::read::Registration`] replays them as watch events, and
//! [`crate::read::serve_feed`] returns them with their data.
//!
//! The buffer isn't replicated: each server records what it applies. It consists of segments, which
//! the server may save to files, and load again for readers (ADR 0064). Events and the nodes' content
//! have separate limits, so that large values don't evict the events that watches need.

mod acl_history;
mod encoding;
pub(crate) mod fingerprints;
mod logged_values;
mod saving;
mod segment;
mod subtrees;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::acl::PERM_READ;
use roo_proto::feed::{ChangeKind, Fingerprint};
use roo_proto::ids::Zxid;

use self::acl_history::AclHistory;
use self::encoding::Content;
use self::fingerprints::Fingerprints;
use self::logged_values::is_logged;
pub use self::saving::SavedSegments;
pub(crate) use self::segment::{Entry, View};
pub use self::segment::{Events, Location, Parts, Segment, SegmentLoader, Summary};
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
    /// Whether this deletes a node whose last ACL decides who may see changes that don't have that ACL
    /// themselves: the node has had children, or another ACL.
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

/// Likewise for the size of its records in the log, all of which are read to load its values.
const MAX_SEGMENT_LOG_BYTES: usize = 4 << 20;

/// Bounds the memory of the summaries.
const MAX_SEGMENTS: usize = 1 << 16;

/// The segment that is being recorded.
#[derive(Debug, Default)]
struct OpenSegment {
    /// It has the transactions after this one.
    after: Zxid,
    /// The number of its first entry.
    first: u64,
    events: Events,
    contents: Vec<u8>,
    subtrees: Subtrees,
    transactions: usize,
    /// An upper bound for the size of its transactions in the log.
    record_bytes: usize,
    /// See [`Summary::logged_bytes`].
    logged_bytes: u64,
    /// Whether the current transaction is too large to be recorded.
    has_overflowed: bool,
}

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
    /// See [`Rules::change_backlog_bytes`].
    backlog_bytes: usize,
    /// A random id, so that an entry number from another server's buffer, or from before a restart,
    /// isn't mistaken for one of this buffer's.
    pub(crate) id: u64,
    /// Oldest first.
    ///
    /// Invariants: each follows the one before it, and has its events or a location. Those with
    /// events in memory come last, and among them those with contents.
    sealed: VecDeque<Segment>,
    open: OpenSegment,
    /// The memory of the sealed segments' events and contents.
    event_bytes: usize,
    content_bytes: usize,
    /// The sum of the sealed segments' [`Summary::logged_bytes`].
    logged_bytes: u64,
    /// The server has tried to save the segments up to this zxid.
    offered: Zxid,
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
            backlog_bytes: rules.change_backlog_bytes,
            id,
            open: OpenSegment {
                after: base,
                ..OpenSegment::default()
            },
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

    /// Whether the buffer has every change at or below `path` with a zxid above `after`.
    #[must_use]
    pub fn is_complete(&self, path: &str, after: Zxid) -> bool {
        let below = buckets(path.as_bytes()).filter_map(|at| self.subtrees.get(at));
        let evicted = below.fold(self.evicted, |evicted, it| evicted.min(it.evicted));
        self.is_enabled() && after >= self.base.max(evicted)
    }

    /// The sealed segments with transactions after `zxid`. The open one follows them.
    pub(crate) fn sealed_after(&self, zxid: Zxid) -> impl Iterator<Item = &Segment> {
        self.sealed
            .range(self.sealed.partition_point(|it| it.summary.last.0 <= zxid)..)
    }

    /// The sealed segments with entries from `number` on.
    pub(crate) fn sealed_from(&self, number: u64) -> impl Iterator<Item = &Segment> {
        self.sealed.range(
            self.sealed
                .partition_point(|it| it.summary.numbers.end <= number)..,
        )
    }

    pub(crate) fn open_view(&self) -> View<'_> {
        View {
            first: self.open.first,
            events: &self.open.events,
            contents: &self.open.contents,
        }
    }

    /// The number of the oldest entry.
    pub(crate) fn first(&self) -> u64 {
        self.sealed
            .front()
            .map_or(self.open.first, |it| it.summary.numbers.start)
    }

    /// The number of the next entry.
    pub(crate) const fn end(&self) -> u64 {
        self.open.first + self.open.events.entries.len() as u64
    }

    #[inline]
    pub(crate) fn record(&mut self, tree: &Tree, change: AppliedChange<'_>) {
        if self.is_enabled() && change.zxid > self.open.after {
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
        if open.has_overflowed || open.events.memory() + path.len() > self.section_bytes {
            open.has_overflowed = true;
            return;
        }
        let content = Content {
            parent: change.parent.map(|it| tree.stat(it)),
            node: change.node.map(|it| (tree.stat(it), tree.data(it))),
        };
        let data_bytes = content.data_len();
        if open.contents.len() + data_bytes <= self.section_bytes {
            content.encode(&mut open.contents, zxid);
            if is_logged(kind, path, data_bytes) {
                open.logged_bytes += data_bytes as u64;
            }
        }
        let Events {
            entries,
            paths,
            acls,
            ..
        } = &mut open.events;
        paths.push_str(path);
        let mut acl_of = |node: Option<NodeId>| {
            let acl = node.map(|it| tree.acl_id(it)).or(change.old_acl);
            acls.acquire_copy(&tree.acls, acl.unwrap_or(AclId::OPEN))
        };
        let (acl, other_acl) = (acl_of(change.node), acl_of(change.parent));
        // The deletion of a node that everybody could read hides nothing.
        let ends_acl = kind == ChangeKind::AclChanged
            || (change.guards_others && acls.world_perms(acl) & PERM_READ == 0);
        let offset = |len| u32::try_from(len).unwrap_or(u32::MAX);
        let entry = Entry {
            zxid,
            kind,
            acl,
            other_acl,
            ends_acl,
            path_end: offset(paths.len()),
            content_end: offset(open.contents.len()),
        };
        if ends_acl {
            self.acl_history
                .record(number, kind, path, acls, entry.ended_acl());
        }
        entries.push(entry);
    }

    /// Records the fingerprint of a transaction whose changes have all been recorded. It takes up to
    /// `record_bytes` in the log.
    #[inline]
    pub(crate) fn end_transaction(
        &mut self,
        zxid: Zxid,
        time: i64,
        stat_hash: u64,
        record_bytes: usize,
    ) {
        self.fingerprints.record(zxid, time, stat_hash);
        self.open.transactions += 1;
        self.open.record_bytes = self.open.record_bytes.saturating_add(record_bytes);
        let open = &self.open;
        let bytes = open.events.own_memory()
            + open.contents.len()
            + open.transactions * size_of::<Fingerprint>();
        // ACLs have a higher limit, or each change of a node with a long one would fill a segment.
        if bytes >= MAX_SEGMENT_BYTES.min(self.section_bytes / 8)
            || open.events.memory() > self.section_bytes / 2
            || open.record_bytes >= MAX_SEGMENT_LOG_BYTES
            || self.has_too_many_acls()
            || open.has_overflowed
        {
            self.seal(zxid);
        }
    }

    /// Ends the open segment. `last` is the state's zxid, between two transactions.
    pub(crate) fn seal(&mut self, last: Zxid) {
        if !self.is_enabled() || last <= self.open.after {
            return;
        }
        let next = OpenSegment {
            after: last,
            first: self.end(),
            ..OpenSegment::default()
        };
        let mut open = core::mem::replace(&mut self.open, next);
        let position = |zxid| (zxid, self.fingerprints.get(zxid).unwrap_or_default());
        let summary = Summary {
            after: position(open.after),
            last: position(last),
            numbers: open.first..self.open.first,
            subtrees: open.subtrees,
            logged_bytes: open.logged_bytes,
        };
        open.events.fingerprints = self.fingerprints.since(open.after);
        // The next segment is probably like this one, and growing its buffers would copy them.
        let expected = |len: usize, item_bytes: usize| {
            (len + len / 16).min(2 * MAX_SEGMENT_BYTES / item_bytes)
        };
        self.open
            .events
            .entries
            .reserve(expected(open.events.entries.len(), size_of::<Entry>()));
        self.open
            .events
            .paths
            .reserve(expected(open.events.paths.len(), 1));
        self.open.contents.reserve(expected(open.contents.len(), 1));
        open.contents.shrink_to_fit();
        open.events.entries.shrink_to_fit();
        open.events.paths.shrink_to_fit();
        self.event_bytes += open.events.memory();
        self.content_bytes += open.contents.len();
        self.logged_bytes += open.logged_bytes;
        self.sealed.push_back(Segment {
            summary,
            events: Some(Arc::new(open.events)),
            contents: Some(open.contents.into()),
            location: None,
        });
        if open.has_overflowed {
            self.evict(self.sealed.len());
        }
        self.trim();
    }

    /// Frees the oldest segments' memory until the limits are met.
    fn trim(&mut self) {
        while let Some(index) =
            self.oldest_in_excess(self.content_bytes, |it| it.contents.is_some())
        {
            self.content_bytes -= self.sealed[index].contents.take().map_or(0, |it| it.len());
        }
        while let Some(index) = self.oldest_in_excess(self.event_bytes, |it| it.events.is_some()) {
            if self.sealed[index].location.is_some() {
                self.unload(index);
            } else {
                self.evict(index + 1);
            }
        }
        while !self.sealed.is_empty()
            && (self.sealed.len() > MAX_SEGMENTS || self.has_too_many_acls())
        {
            self.evict(1);
        }
    }

    fn has_too_many_acls(&self) -> bool {
        self.acl_history.memory() > self.section_bytes as u64 / 2
    }

    /// The oldest segment that `has_part`, if these parts take too many `bytes`.
    fn oldest_in_excess(&self, bytes: usize, has_part: fn(&Segment) -> bool) -> Option<usize> {
        let index = self.sealed.partition_point(|it| !has_part(it));
        let awaits_saving = self.sealed.get(index)?.summary.last.0 > self.offered;
        let backlog_bytes = if awaits_saving {
            self.backlog_bytes / 2
        } else {
            0
        };
        (bytes > self.section_bytes + backlog_bytes).then_some(index)
    }

    fn unload(&mut self, index: usize) {
        let segment = &mut self.sealed[index];
        self.event_bytes -= segment.events.take().map_or(0, |it| it.memory());
        self.content_bytes -= segment.contents.take().map_or(0, |it| it.len());
    }

    /// Removes the oldest `count` segments from the history.
    fn evict(&mut self, count: usize) {
        (0..count).for_each(|index| self.unload(index));
        for Segment { summary, .. } in self.sealed.drain(..count) {
            self.evicted = summary.last.0;
            self.logged_bytes -= summary.logged_bytes;
            for bucket in summary.subtrees.iter() {
                let subtree = &mut self.subtrees[bucket];
                subtree.evicted = subtree.changed.min(self.evicted);
            }
        }
        self.acl_history.evict_before(self.first());
    }

    /// Empties the buffer, and marks everything up to `upto` as missing. Used when a change can't
    /// be recorded.
    pub(crate) fn invalidate_upto(&mut self, upto: Zxid) {
        self.base = self.open.after.max(upto);
        self.open = OpenSegment {
            after: self.base,
            first: self.end(),
            ..OpenSegment::default()
        };
        self.evict(self.sealed.len());
    }
}

#[cfg(test)]
mod tests;
