//! The change buffer's side of saving segments, and of finding them again after a restart.

use alloc::vec::Vec;

use roo_proto::ids::Zxid;
use roo_proto::jute::Reader;

use super::encoding::decode_acl_ends;
use super::fingerprints::agree;
use super::{ChangeBuffer, Location, Segment, Summary};
use crate::acl_table::AclTable;

impl ChangeBuffer {
    /// The oldest segment that the server hasn't tried to save.
    #[must_use]
    pub fn next_to_save(&self) -> Option<&Segment> {
        self.sealed
            .back()
            .filter(|it| self.backlog_bytes > 0 && it.summary.last.0 > self.offered)?;
        self.sealed_after(self.offered).next()
    }

    /// Whether a sealed segment up to `zxid` waits to be saved.
    #[must_use]
    pub fn has_unsaved(&self, zxid: Zxid) -> bool {
        self.next_to_save()
            .is_some_and(|it| it.summary.last.0 <= zxid)
    }

    /// Records where a segment was saved, if anywhere. It may have been evicted meanwhile.
    pub fn on_saved(&mut self, summary: &Summary, location: Option<Location>) {
        if let Ok(index) = self
            .sealed
            .binary_search_by_key(&summary.last.0, |it| it.summary.last.0)
            && self.sealed[index].summary == *summary
        {
            (self.sealed[index].location, self.offered) = (location, summary.last.0);
            self.trim();
        }
    }

    /// The number of the oldest file that is still needed.
    #[must_use]
    pub fn oldest_file(&self) -> Option<u64> {
        self.sealed.iter().find_map(|it| Some(it.location?.file))
    }

    /// The size of all values that the files may leave to the log.
    #[must_use]
    pub const fn logged_bytes(&self) -> u64 {
        self.logged_bytes
    }

    /// The zxid after which the files need the log, if they do.
    #[must_use]
    pub fn needs_log_after(&self) -> Option<Zxid> {
        let oldest = self.sealed.iter().find(|it| it.summary.logged_bytes > 0)?;
        (self.backlog_bytes > 0).then_some(oldest.summary.after.0)
    }

    /// Shortens the history, because the files up to this number are gone or damaged.
    pub fn forget_files(&mut self, upto: u64) {
        for segment in &mut self.sealed {
            segment.location.take_if(|it| it.file <= upto);
        }
        let newest_lost = self
            .sealed
            .iter()
            .rposition(|it| it.events.is_none() && it.location.is_none());
        self.evict(newest_lost.map_or(0, |it| it + 1));
    }
}

/// The segments that a starting server finds in its files. They count only up to one that ends in a state
/// which the server reaches again, so those of a restored or truncated history are ignored.
#[derive(Debug, Default)]
pub struct SavedSegments {
    /// Consecutive segments, each with its encoded ACLs.
    chain: Vec<(Summary, Location, Vec<u8>)>,
    /// How many of them the state has passed, and how many are known to lead to it.
    passed: usize,
    verified: usize,
}

impl SavedSegments {
    /// Adds a result of [`Summary::encode`], in the order in which they were saved.
    pub fn push(&mut self, location: Location, encoded: &[u8]) {
        let mut r = Reader::new(encoded);
        let Some(summary) = Summary::decode(&mut r) else {
            return;
        };
        // After a crash, a server records its last transactions again.
        self.chain.truncate(
            self.chain
                .partition_point(|it| it.0.last.0 <= summary.after.0),
        );
        if self.chain.last().is_some_and(|it| !summary.follows(&it.0)) {
            self.chain.clear();
        }
        self.chain.push((summary, location, r.remaining().to_vec()));
    }

    /// Compares the segments with the buffer of a state that has just reached `zxid`.
    #[inline]
    pub fn compare(&mut self, zxid: Zxid, buffer: &mut ChangeBuffer) {
        while let Some((summary, ..)) = self.chain.get(self.passed)
            && summary.last.0 <= zxid
        {
            self.passed += 1;
            if summary.last.0 == zxid
                && buffer.base <= zxid
                && buffer
                    .fingerprints
                    .get(zxid)
                    .is_some_and(|it| agree(it, summary.last.1))
            {
                self.verified = self.passed;
                buffer.invalidate_upto(zxid);
                buffer.open.first = summary.numbers.end;
            }
        }
    }

    /// Puts the verified segments in front of those that the state has recorded since.
    pub fn restore(mut self, buffer: &mut ChangeBuffer) {
        self.chain.truncate(self.verified);
        if self
            .chain
            .last()
            .is_none_or(|it| it.0.last.0 != buffer.base.max(buffer.evicted))
        {
            return;
        }
        buffer.offered = buffer.base;
        let mut known = AclTable::default();
        for (summary, location, acls) in self.chain.into_iter().rev() {
            if decode_acl_ends(&mut Reader::new(&acls), &mut known, &mut buffer.acl_history)
                .is_none()
            {
                break;
            }
            (buffer.base, buffer.evicted) = (summary.after.0, summary.after.0);
            for bucket in summary.subtrees.iter() {
                let changed = &mut buffer.subtrees[bucket].changed;
                *changed = summary.last.0.max(*changed);
            }
            buffer.logged_bytes += summary.logged_bytes;
            buffer.sealed.push_front(Segment {
                summary,
                events: None,
                contents: None,
                location: Some(location),
            });
        }
        buffer
            .subtrees
            .iter_mut()
            .for_each(|it| it.evicted = buffer.base);
        buffer.trim();
    }
}
