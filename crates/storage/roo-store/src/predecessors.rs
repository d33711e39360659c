//! The table of each epoch's *predecessor*: the last zxid before the epoch's first record. It's
//! stored in the file `roo.state`, and a starting server uses it to detect gaps in its log.
//!
//! Within an epoch, the counters show whether a record is missing. But the first record of an epoch
//! could follow any other, so a log that has lost the end of an epoch looks complete without this
//! table. Kafka keeps a similar one (KIP-101).

use std::collections::BTreeMap;

use roo_proto::ids::Zxid;

use crate::injected_bugs::{self, Bug};

/// How many epochs are remembered. Older parts of the log aren't sent to other servers.
const MAX_EPOCHS: usize = 256;

/// Maps each epoch to its predecessor: the last zxid of the history before the epoch's first
/// record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Predecessors(BTreeMap<u32, Zxid>);

/// Whether records are missing between two adjacent records of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    Complete,
    /// Records are missing: the history continued up to this zxid before the next epoch began.
    Gap(Zxid),
    /// The table doesn't have this epoch: another program has written that part of the log.
    Unknown,
}

impl Predecessors {
    /// Checks for a gap between the adjacent records `before` and `next`. Only gaps between epochs
    /// are detected; [`crate::log::reader::LogReader`] detects those within an epoch.
    #[must_use]
    pub fn check(&self, before: Zxid, next: Zxid) -> Continuity {
        let is_same_epoch = before.epoch() == next.epoch() && before.counter() > 0;
        if is_same_epoch || injected_bugs::has(Bug::UnchainedEpochs) {
            return Continuity::Complete;
        }
        match self.0.get(&next.epoch()) {
            // `before` may also exceed the predecessor, if it's the zxid of a snapshot taken at the
            // start of an epoch (counter 0).
            Some(predecessor) if before < *predecessor => Continuity::Gap(*predecessor),
            Some(_) => Continuity::Complete,
            None => Continuity::Unknown,
        }
    }

    /// Whether the record `zxid` isn't part of the history, because a later epoch began from an
    /// earlier zxid. Such a record was truncated, and has reappeared with an old copy of its file.
    pub(crate) fn excludes(&self, zxid: Zxid) -> bool {
        let mut later = self.0.range(zxid.epoch().saturating_add(1)..);
        // A zxid with the counter 0 isn't a record: it marks the state at the start of its epoch.
        zxid.counter() > 0
            && later.any(|(_, predecessor)| *predecessor < zxid)
            && !injected_bugs::has(Bug::RevivedChanges)
    }

    /// The zxid after `zxid`, in a history that has reached at least `last_epoch`. `None` if `zxid`
    /// isn't part of it, or an epoch in between is unknown.
    pub(crate) fn successor(&self, zxid: Zxid, last_epoch: u32) -> Option<Zxid> {
        let mut epoch = last_epoch.max(self.0.keys().next_back().copied().unwrap_or(0));
        while epoch > zxid.epoch() {
            let predecessor = *self.0.get(&epoch)?;
            // A zxid with the counter 0 isn't a record: it marks the start of its epoch.
            if predecessor == zxid || (predecessor < zxid && zxid.counter() == 0) {
                return Some(Zxid::new(epoch, 1));
            }
            if predecessor < zxid || predecessor.counter() == 0 || predecessor.epoch() >= epoch {
                return None;
            }
            epoch = predecessor.epoch();
        }
        (epoch == zxid.epoch()).then(|| zxid.next())
    }

    /// Whether the predecessor of an epoch is known.
    pub(crate) fn has(&self, epoch: u32) -> bool {
        self.0.contains_key(&epoch)
    }

    /// Sets the predecessor of `epoch`. Returns whether that changed its entry.
    pub(crate) fn insert(&mut self, epoch: u32, predecessor: Zxid) -> bool {
        let is_new = self.0.insert(epoch, predecessor) != Some(predecessor);
        if self.0.len() > MAX_EPOCHS {
            self.0.pop_first();
        }
        is_new
    }

    /// Forgets the epochs that begin after `last`. Returns whether there were any.
    pub(crate) fn forget_after(&mut self, last: Zxid) -> bool {
        let is_later = |(epoch, _): (&u32, _)| *epoch > last.epoch();
        let has_later = self.0.last_key_value().is_some_and(is_later);
        if has_later {
            self.0.retain(|epoch, _| *epoch <= last.epoch());
        }
        has_later
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, Zxid)> {
        self.0.iter().map(|(epoch, zxid)| (*epoch, *zxid))
    }
}
