//! The table of each epoch's *predecessor*: the last zxid before the epoch's first record. It's
//! stored in the file `roo.state`, and a starting server uses it to detect gaps in its log.
//!
//! Within an epoch, the counters show whether a record is missing. But the first record of an epoch
//! could follow any other, so a log that has lost the end of an epoch looks complete without this
//! table. Kafka keeps a similar one (KIP-101).
//!
//! Any number of epochs can pass between two snapshots, so the table must forget some that a start
//! still replays. That hides no gap: what a disk can lose unnoticed is a whole log or the end of
//! one, so only the epochs that begin a log need their entries for good.

use std::collections::{BTreeMap, BTreeSet};

use roo_proto::ids::Zxid;
use roo_proto::knob::Knob;

use crate::injected_bugs::{self, Bug};

/// How many of the latest epochs are always remembered. Older parts of the log aren't sent to other
/// servers, and can't be salvaged.
const KEPT_EPOCHS: Knob = Knob::new("predecessors", 256, 2);
/// How many older epochs are remembered because they begin a log. A start replays only a few logs,
/// but a server that never purges has any number of them.
const MAX_OLD_EPOCHS: usize = 256;
/// Version 0.5.0 kept 256 entries, and didn't record that it had forgotten others. A truncation may
/// have removed a few.
const FULL_IN_0_5_0: usize = 250;

/// Maps each epoch to its predecessor: the last zxid of the history before the epoch's first
/// record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Predecessors {
    entries: BTreeMap<u32, Zxid>,
    /// The entries of the epochs up to this one may have been dropped to make room.
    pub(crate) forgotten_upto: u32,
}

/// Whether records are missing between two adjacent records of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Continuity {
    Complete,
    /// Records are missing: the history continued up to this zxid before the next epoch began.
    Gap(Zxid),
    /// The table doesn't have this epoch: another program has written that part of the log.
    Unknown,
    /// The table has dropped this epoch to make room, which is no sign of damage.
    Forgotten,
}

impl Predecessors {
    /// Checks for a gap between the adjacent records `before` and `next`. Only gaps between epochs
    /// are detected; [`crate::log::reader::LogReader`] detects those within an epoch.
    #[must_use]
    pub(crate) fn check(&self, before: Zxid, next: Zxid) -> Continuity {
        let is_same_epoch = before.epoch() == next.epoch() && before.counter() > 0;
        if is_same_epoch || injected_bugs::has(Bug::UnchainedEpochs) {
            return Continuity::Complete;
        }
        match self.entries.get(&next.epoch()) {
            // `before` may also exceed the predecessor, if it's the zxid of a snapshot taken at the
            // start of an epoch (counter 0).
            Some(predecessor) if before < *predecessor => Continuity::Gap(*predecessor),
            Some(_) => Continuity::Complete,
            None if (1..=self.forgotten_upto).contains(&next.epoch()) => Continuity::Forgotten,
            None => Continuity::Unknown,
        }
    }

    /// Whether the record `zxid` isn't part of the history, because a later epoch began from an
    /// earlier zxid. Such a record was truncated, and has reappeared with an old copy of its file.
    pub(crate) fn excludes(&self, zxid: Zxid) -> bool {
        let mut later = self.entries.range(zxid.epoch().saturating_add(1)..);
        // A zxid with the counter 0 isn't a record: it marks the state at the start of its epoch.
        zxid.counter() > 0
            && later.any(|(_, predecessor)| *predecessor < zxid)
            && !injected_bugs::has(Bug::RevivedChanges)
    }

    /// The zxid after `zxid`, in a history that has reached at least `last_epoch`. `None` if `zxid`
    /// isn't part of it, or an epoch in between is unknown.
    pub(crate) fn successor(&self, zxid: Zxid, last_epoch: u32) -> Option<Zxid> {
        let mut epoch = last_epoch.max(self.entries.keys().next_back().copied().unwrap_or(0));
        while epoch > zxid.epoch() {
            let predecessor = *self.entries.get(&epoch)?;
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

    /// Sets the predecessor of `epoch`. Returns whether that changed its entry.
    pub(crate) fn insert(&mut self, epoch: u32, predecessor: Zxid) -> bool {
        self.entries.insert(epoch, predecessor) != Some(predecessor)
    }

    /// Whether it's time for [`Self::forget_oldest`]. That needs a list of the logs, so it's rare.
    pub(crate) fn is_full(&self) -> bool {
        let mut recent = self.entries.range(self.forgotten_upto.saturating_add(1)..);
        recent.nth(2 * KEPT_EPOCHS.get()).is_some()
    }

    /// Forgets old epochs, except those that begin a log. `log_starts` has each log's first zxid.
    pub(crate) fn forget_oldest(&mut self, log_starts: impl Iterator<Item = Zxid>) {
        let Some(&upto) = self.entries.keys().nth_back(KEPT_EPOCHS.get()) else {
            return;
        };
        let needed = log_starts.filter(|it| it.counter() <= 1 && it.epoch() <= upto);
        let needed = BTreeSet::from_iter(needed.map(Zxid::epoch));
        let kept = BTreeSet::from_iter(needed.into_iter().rev().take(MAX_OLD_EPOCHS));
        self.entries
            .retain(|epoch, _| *epoch > upto || kept.contains(epoch));
        self.forgotten_upto = upto;
    }

    /// For a table that version 0.5.0 wrote: if it's full, marks the epochs before its first entry
    /// as forgotten, and returns true.
    pub(crate) fn infer_forgotten(&mut self) -> bool {
        let first = self.entries.keys().next();
        let first = first.filter(|_| self.entries.len() >= FULL_IN_0_5_0);
        self.forgotten_upto = first.map_or(0, |it| it.saturating_sub(1));
        self.forgotten_upto > 0
    }

    /// Forgets the epochs that begin after `last`. Returns whether there were any.
    pub(crate) fn forget_after(&mut self, last: Zxid) -> bool {
        let is_later = |(epoch, _): (&u32, _)| *epoch > last.epoch();
        let has_later = self.entries.last_key_value().is_some_and(is_later);
        if has_later {
            self.entries.retain(|epoch, _| *epoch <= last.epoch());
            self.forgotten_upto = self.forgotten_upto.min(last.epoch());
        }
        has_later
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, Zxid)> {
        self.entries.iter().map(|(epoch, zxid)| (*epoch, *zxid))
    }
}

#[cfg(test)]
mod tests;
