//! Decides when a snapshot may be published, that is, get its final name.
//!
//! A server applies what a quorum has logged, so its state can be ahead of its own log. If a
//! snapshot of that state were published and the server crashed, it would continue after the
//! snapshot, and its log would have a gap for good. So a snapshot waits until the log is durable up
//! to its zxid. That zxid is fixed when the snapshot begins, so a log that always lags only delays
//! it.
//!
//! The code that does the I/O updates a [`DurableLog`] where it writes the files, rather than
//! through the replica's events: otherwise the log could be replaced between the decision and the
//! renaming of the file.

use roo_proto::ids::Zxid;

/// How far the local log is durable.
#[derive(Clone, Copy, Debug)]
pub struct DurableLog {
    /// The zxid up to which the log is durable.
    last: Zxid,
    /// The durable value of the file `currentEpoch`. It never decreases.
    current_epoch: u32,
    generation: Generation,
}

/// Counts how often the server's log and state have been replaced. A snapshot that began in an
/// earlier generation may contain discarded transactions, whatever its zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation(u64);

/// What to do with a snapshot that has been written under a temporary name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Publication {
    /// Rename the snapshot to its final name.
    Publish,
    /// Ask again when more of the log is durable.
    Wait,
    /// Delete the snapshot: it may contain changes that are no longer in the history.
    Discard,
}

impl DurableLog {
    /// The log of a server that has recovered everything up to `last`.
    #[must_use]
    pub const fn new(last: Zxid, current_epoch: u32) -> Self {
        Self {
            last,
            current_epoch,
            generation: Generation(0),
        }
    }

    /// The records up to `upto` are durable.
    pub fn on_records(&mut self, upto: Zxid) {
        self.last = self.last.max(upto);
    }

    /// `currentEpoch` is durable, and so are all records that were appended before it was written.
    pub fn on_current_epoch(&mut self, epoch: u32) {
        self.current_epoch = self.current_epoch.max(epoch);
    }

    /// Notes that the log has been truncated to `last`. The removed records were never applied, so
    /// snapshots in progress stay valid.
    pub fn on_truncated(&mut self, last: Zxid) {
        self.last = self.last.min(last);
    }

    /// The history has been replaced, in the files and in the state, and ends at `last`.
    pub const fn on_replaced(&mut self, last: Zxid) {
        self.last = last;
        self.generation.0 += 1;
    }

    /// The generation for a snapshot. Get it before the snapshot reads the state.
    #[must_use]
    pub const fn generation(&self) -> Generation {
        self.generation
    }

    /// Decides what to do with a snapshot of the state at `zxid` that began in `generation`.
    #[must_use]
    pub fn publication(&self, generation: Generation, zxid: Zxid) -> Publication {
        // No record has a zxid with counter 0. Such a zxid means "everything before this epoch",
        // which is durable once `currentEpoch` has reached the epoch.
        let is_durable_epoch_start = zxid.counter() == 0 && zxid.epoch() <= self.current_epoch;
        if generation != self.generation {
            Publication::Discard
        } else if zxid <= self.last || is_durable_epoch_start {
            Publication::Publish
        } else {
            Publication::Wait
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Publication::{Discard, Publish, Wait};
    use super::*;

    #[test]
    fn a_snapshot_waits_for_its_own_records_and_no_later_ones() {
        let mut log = DurableLog::new(Zxid::new(1, 3), 1);
        let generation = log.generation();
        assert_eq!(log.publication(generation, Zxid::new(1, 3)), Publish);
        log.on_records(Zxid::new(1, 4));
        assert_eq!(log.publication(generation, Zxid::new(1, 5)), Wait);
        log.on_records(Zxid::new(1, 5));
        assert_eq!(log.publication(generation, Zxid::new(1, 5)), Publish);
    }

    #[test]
    fn a_snapshot_at_the_beginning_of_an_epoch_waits_for_the_epoch_and_not_for_a_record() {
        let mut log = DurableLog::new(Zxid::new(1, 3), 1);
        let generation = log.generation();
        assert_eq!(log.publication(generation, Zxid::new(2, 0)), Wait);
        log.on_current_epoch(2);
        assert_eq!(log.publication(generation, Zxid::new(2, 0)), Publish);
        assert_eq!(log.publication(generation, Zxid::new(2, 1)), Wait);
    }

    #[test]
    fn a_snapshot_of_a_replaced_history_is_discarded_even_when_the_log_passes_it() {
        let mut log = DurableLog::new(Zxid::new(1, 5), 1);
        let before = log.generation();
        log.on_replaced(Zxid::new(1, 3));
        assert_eq!(log.publication(log.generation(), Zxid::new(1, 4)), Wait);
        log.on_records(Zxid::new(2, 1));
        assert_eq!(log.publication(before, Zxid::new(1, 5)), Discard);
    }
}
