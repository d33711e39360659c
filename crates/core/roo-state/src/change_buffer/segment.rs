//! A *segment* holds the changes of consecutive, whole transactions. Segments make up the *change
//! buffer*, in which a server keeps its latest changes for clients that have missed them.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use roo_proto::feed::ChangeKind;
use roo_proto::ids::{WallTime, Zxid};

use super::content::Content;
use super::subtrees::Subtrees;
use crate::acl_table::{AclId, AclTable};

/// One change. Its ACL ids refer to its segment's table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) zxid: Zxid,
    /// The time of its transaction.
    pub(super) time: WallTime,
    pub(crate) kind: ChangeKind,
    pub(crate) acl: AclId,
    /// The parent's ACL for a creation or deletion; the node's previous ACL for an ACL change.
    pub(crate) other_acl: AclId,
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

/// The unit in which the change buffer frees memory, and in which readers skip other subtrees.
#[derive(Debug, Default)]
pub(crate) struct Segment {
    /// The number of its first entry.
    pub(super) first: u64,
    /// The zxid of its latest change.
    pub(crate) last: Zxid,
    pub(crate) subtrees: Subtrees,
    pub(super) entries: Vec<Entry>,
    pub(super) paths: String,
    pub(crate) acls: AclTable,
    /// The encoded stats and data of the nodes; empty once they have been dropped.
    pub(super) contents: Vec<u8>,
}

impl Segment {
    /// The memory of the entries and their paths in bytes.
    pub(super) fn entry_bytes(&self) -> usize {
        size_of_val(&*self.entries) + self.paths.len()
    }

    /// The memory in bytes of what watch events need: everything but the contents.
    pub(super) fn event_bytes(&self) -> usize {
        self.entry_bytes()
            .saturating_add(usize::try_from(self.acls.memory()).unwrap_or(usize::MAX))
    }

    /// The number after that of its last entry.
    pub(crate) const fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// The number of the first entry after a transaction.
    pub(crate) fn number_after(&self, zxid: Zxid) -> u64 {
        self.first + self.entries.partition_point(|it| it.zxid <= zxid) as u64
    }

    /// An entry and its path.
    pub(crate) fn entry(&self, number: u64) -> Option<(&Entry, &str)> {
        let index = self.index(number)?;
        let path = self.paths.get(self.span(index, |it| it.path_end));
        Some((self.entries.get(index)?, path.unwrap_or_default()))
    }

    /// The stats and data of an entry; `None` if they were too large, or have been dropped.
    pub(crate) fn content(&self, number: u64) -> Option<Content<'_>> {
        let index = self.index(number)?;
        Content::decode(
            self.contents.get(self.span(index, |it| it.content_end))?,
            self.entries.get(index)?,
        )
    }

    fn index(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first)?).ok()
    }

    fn span(&self, index: usize, end: impl Fn(&Entry) -> u32) -> Range<usize> {
        let end_of = |index| self.entries.get(index).map_or(0, &end) as usize;
        end_of(index.wrapping_sub(1))..end_of(index)
    }
}
