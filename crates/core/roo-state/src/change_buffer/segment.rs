//! A segment: the changes of consecutive, whole transactions.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use roo_proto::feed::{ChangeKind, Fingerprint};
use roo_proto::ids::Zxid;

use super::encoding::Content;
use super::fingerprints::{Fingerprints, agree};
use super::subtrees::Subtrees;
use crate::acl_table::{AclId, AclTable};

/// One change. Its ACL ids refer to its segment's table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) zxid: Zxid,
    pub(crate) kind: ChangeKind,
    pub(crate) acl: AclId,
    /// The parent's ACL for a creation or deletion; the node's previous ACL for an ACL change.
    pub(crate) other_acl: AclId,
    /// Whether the entry is in the [`super::acl_history::AclHistory`].
    pub(super) ends_acl: bool,
    /// Where its path and its content end. They begin where those of the previous entry end.
    pub(super) path_end: u32,
    pub(super) content_end: u32,
}

impl Entry {
    /// The ACL that a deletion or an ACL change ends.
    pub(super) fn ended_acl(&self) -> AclId {
        if self.kind == ChangeKind::Deleted {
            self.acl
        } else {
            self.other_acl
        }
    }
}

/// What watch events need of a segment: everything but the nodes' stats and data.
#[derive(Debug, Default)]
pub struct Events {
    pub(super) entries: Vec<Entry>,
    pub(super) paths: String,
    pub(crate) acls: AclTable,
    /// Those from [`Summary::after`] on. Empty until the segment is sealed.
    pub(crate) fingerprints: Fingerprints,
}

impl Events {
    /// The memory in bytes, without the ACLs.
    pub(super) fn own_memory(&self) -> usize {
        size_of_val(&*self.entries) + self.paths.len() + self.fingerprints.memory()
    }

    /// In bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.own_memory()
            .saturating_add(usize::try_from(self.acls.memory()).unwrap_or(usize::MAX))
    }

    pub(super) fn span(&self, index: usize, end: impl Fn(&Entry) -> u32) -> Range<usize> {
        let end_of = |index| self.entries.get(index).map_or(0, &end) as usize;
        end_of(index.wrapping_sub(1))..end_of(index)
    }

    pub(super) fn path(&self, index: usize) -> &str {
        self.paths
            .get(self.span(index, |it| it.path_end))
            .unwrap_or_default()
    }
}

/// The part of a segment that always stays in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The segment has the transactions after the first zxid, up to the second.
    pub(crate) after: (Zxid, Fingerprint),
    pub(crate) last: (Zxid, Fingerprint),
    /// The numbers of its entries.
    pub(crate) numbers: Range<u64>,
    pub(crate) subtrees: Subtrees,
    /// The size of the values that the segment's file may leave to the log.
    pub logged_bytes: u64,
}

impl Summary {
    /// The zxid before the segment's first transaction, and that of its last one.
    #[must_use]
    pub const fn bounds(&self) -> (Zxid, Zxid) {
        (self.after.0, self.last.0)
    }

    /// Whether this segment continues the history of `previous`.
    pub(super) fn follows(&self, previous: &Self) -> bool {
        self.after.0 == previous.last.0
            && agree(self.after.1, previous.last.1)
            && self.numbers.start == previous.numbers.end
    }
}

/// Where the server has saved a segment. Later files have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    pub file: u64,
    pub offset: u64,
}

/// A sealed segment, which never changes. Its parts are `None` unless they are in memory.
#[derive(Clone, Debug)]
pub struct Segment {
    pub summary: Summary,
    pub events: Option<Arc<Events>>,
    /// The encoded stats and data of the nodes.
    pub contents: Option<Bytes>,
    pub location: Option<Location>,
}

impl Segment {
    /// Runs `read` on this segment; `None` if the parts are still being loaded.
    pub(crate) fn read<T>(
        &self,
        parts: Parts,
        load: &mut SegmentLoader<'_>,
        read: impl FnOnce(View<'_>) -> T,
    ) -> Option<T> {
        let is_missing =
            self.events.is_none() || (parts == Parts::EventsAndContents && self.contents.is_none());
        let segment = if is_missing && self.location.is_some() {
            &load(self, parts)?
        } else {
            self
        };
        Some(read(View {
            first: self.summary.numbers.start,
            events: segment.events.as_ref()?,
            contents: segment.contents.as_deref().unwrap_or_default(),
        }))
    }
}

/// What a reader needs of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Parts {
    Events,
    EventsAndContents,
}

/// Returns a saved segment with these parts in memory, or begins to load them and returns `None`.
pub type SegmentLoader<'a> = dyn FnMut(&Segment, Parts) -> Option<Segment> + 'a;

/// A segment that is being read.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    /// The number of the first entry.
    pub(super) first: u64,
    pub(crate) events: &'a Events,
    pub(super) contents: &'a [u8],
}

impl<'a> View<'a> {
    /// The number of the first entry after a transaction.
    pub(crate) fn number_after(self, zxid: Zxid) -> u64 {
        self.first + self.events.entries.partition_point(|it| it.zxid <= zxid) as u64
    }

    fn index(self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first)?).ok()
    }

    /// An entry and its path.
    pub(crate) fn entry(self, number: u64) -> Option<(&'a Entry, &'a str)> {
        let index = self.index(number)?;
        Some((self.events.entries.get(index)?, self.events.path(index)))
    }

    /// The stats and data of an entry; `None` if they were too large, or have been dropped.
    pub(crate) fn content(self, number: u64) -> Option<Content<'a>> {
        let index = self.index(number)?;
        Content::decode(
            self.contents
                .get(self.events.span(index, |it| it.content_end))?,
            self.events.entries.get(index)?,
        )
    }
}
