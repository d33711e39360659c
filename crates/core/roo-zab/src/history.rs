//! Keeps the latest records of a server's *history*, its sequence of transactions, in memory (the
//! *window*). When a follower or observer connects, the leader decides here how to bring it up to
//! date: with records from the window or from the log, by truncating its log, or with a snapshot.

use alloc::collections::VecDeque;

use roo_proto::ids::Zxid;

use crate::message::PeerKind;
use crate::proposal::Proposal;

/// Whether `next` can directly follow `last` in a history: it's the next zxid of the same epoch, or
/// the first of a later one. Otherwise, a proposal is missing (ZOOKEEPER-4925).
pub(crate) fn follows(last: Zxid, next: Zxid) -> bool {
    if next.epoch() == last.epoch() {
        last.counter() < u32::MAX && next == last.next()
    } else {
        next > last && next.counter() == 1
    }
}

/// All records after `base`, in order and without gaps.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    base: Zxid,
    records: VecDeque<Proposal>,
    /// The total size of the transactions in `records`.
    bytes: usize,
    /// The first record that was ever added. It and all later ones were written to this server's
    /// log, whereas earlier ones may have arrived in a snapshot.
    first: Option<Zxid>,
}

impl Window {
    /// An empty window for a history that ends at `base`.
    pub(crate) const fn new(base: Zxid) -> Self {
        Self {
            base,
            records: VecDeque::new(),
            bytes: 0,
            first: None,
        }
    }

    /// The zxid before the first record in the window.
    pub(crate) const fn base(&self) -> Zxid {
        self.base
    }

    /// The size of the records.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The zxid at which to start reading the log on disk to get the records after `zxid`. It
    /// avoids asking for `zxid` itself where possible, because that record may exist only in a
    /// snapshot.
    pub(crate) fn log_read_start(&self, zxid: Zxid) -> Zxid {
        if zxid.epoch() == self.base.epoch() {
            return zxid.next();
        }
        self.first.map_or(zxid, |first| first.max(zxid))
    }

    /// The last zxid in the history.
    pub(crate) fn last(&self) -> Zxid {
        self.records.back().map_or(self.base, |record| record.zxid)
    }

    /// The records after `zxid`.
    pub(crate) fn after(&self, zxid: Zxid) -> impl Iterator<Item = &Proposal> {
        let start = self.records.partition_point(|record| record.zxid <= zxid);
        self.records.range(start..)
    }

    /// Whether the history may have a record after `after` and up to `upto`, in memory or not.
    pub(crate) fn has_records_between(&self, after: Zxid, upto: Zxid) -> bool {
        after < self.base || self.after(after).next().is_some_and(|it| it.zxid <= upto)
    }

    /// The last zxid that isn't after `zxid`, if the window still has it.
    pub(crate) fn at_or_before(&self, zxid: Zxid) -> Option<Zxid> {
        let end = self.records.partition_point(|record| record.zxid <= zxid);
        match end.checked_sub(1) {
            Some(at) => self.records.get(at).map(|record| record.zxid),
            None => (self.base <= zxid).then_some(self.base),
        }
    }

    pub(crate) fn push(&mut self, record: Proposal) {
        self.bytes = self.bytes.saturating_add(record.txn.len());
        self.first.get_or_insert(record.zxid);
        self.records.push_back(record);
    }

    /// Frees the capacity beyond twice the number of records.
    pub(crate) fn shrink(&mut self) {
        self.records.shrink_to(2 * self.records.len());
    }

    /// Drops all records after `last`, the new end of the log.
    pub(crate) fn truncate(&mut self, last: Zxid) {
        self.first = self.first.filter(|first| *first <= last);
        while self.records.back().is_some_and(|record| record.zxid > last) {
            let dropped = self.records.pop_back().map_or(0, |record| record.txn.len());
            self.bytes = self.bytes.saturating_sub(dropped);
        }
    }

    /// Removes the records in `holes`, except the newest record. Only the injected bug
    /// `Bug::Zk4925` passes any.
    pub(crate) fn remove_records(&mut self, holes: &[Zxid]) {
        let last = self.last();
        self.records
            .retain(|record| record.zxid == last || !holes.contains(&record.zxid));
    }

    /// Drops the oldest records until the limits are met, but none after `keep`.
    pub(crate) fn trim(&mut self, count: usize, bytes: usize, keep: Zxid) {
        while self.records.len() > count || self.bytes > bytes {
            if self.records.front().is_none_or(|oldest| oldest.zxid > keep) {
                return;
            }
            if let Some(oldest) = self.records.pop_front() {
                self.bytes = self.bytes.saturating_sub(oldest.txn.len());
                self.base = oldest.zxid;
            }
        }
    }
}

/// How a learner is brought up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// The learner's history is a prefix: send the records after `after`.
    Diff { after: Zxid },
    /// The learner has uncommitted records: truncate its log to `to`, then send the rest.
    Trunc { to: Zxid },
    /// The learner needs records that are no longer in memory: read them from the log.
    ReadLog,
    /// Send a snapshot.
    Snapshot,
}

/// What a leader knows about a learner's history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LearnerHistory {
    pub(crate) last: Zxid,
    pub(crate) kind: PeerKind,
    /// Whether the learner had already accepted the leader's epoch, on an earlier link.
    pub(crate) has_reconnected: bool,
}

/// Decides how to bring a learner up to date. `end` is the last committed zxid (or the end of the
/// initial history, while that is being adopted), and `delivered` is the zxid that a snapshot would
/// have. Java: `LearnerHandler.syncFollower`.
pub(crate) fn plan(
    window: &Window,
    end: Zxid,
    delivered: Zxid,
    learner: LearnerHistory,
    force_snapshot: bool,
) -> Plan {
    let last = learner.last;
    // A snapshot older than the learner's history could remove committed records from it.
    if force_snapshot && delivered >= last {
        return Plan::Snapshot;
    }
    // A learner asks for a snapshot by reconnecting with an empty history. It accepts nothing else,
    // even if the leader's history is empty too.
    let wants_snapshot = learner.has_reconnected && last == Zxid::ZERO;
    if last == end && !wants_snapshot {
        return Plan::Diff { after: last };
    }
    if last == Zxid::ZERO || (end == Zxid::ZERO && learner.kind == PeerKind::Apache) {
        return Plan::Snapshot;
    }
    match window.at_or_before(last) {
        // The learner is about to get the records after `end` again, so it needn't truncate them.
        Some(common) if common == last && learner.kind == PeerKind::RooKeeper => Plan::Diff {
            after: last.min(end),
        },
        Some(common) => from_common_point(learner, common.min(end), end),
        None => Plan::ReadLog,
    }
}

/// Chooses between DIFF, TRUNC and a snapshot. `common` is the leader's last zxid that isn't after
/// the learner's last one, and `end` is the end of the leader's committed history.
pub(crate) fn from_common_point(learner: LearnerHistory, common: Zxid, end: Zxid) -> Plan {
    // No record has counter 0. Such a zxid stands for the whole history before its epoch, which
    // every later leader has.
    if common == learner.last || learner.last.counter() == 0 {
        Plan::Diff {
            after: learner.last,
        }
    } else if learner.kind == PeerKind::RooKeeper || common == end {
        Plan::Trunc { to: common }
    } else {
        // Apache's leaders don't truncate across epochs either: the learner's snapshots may contain
        // what it would have to remove.
        Plan::Snapshot
    }
}

#[cfg(test)]
mod tests;
