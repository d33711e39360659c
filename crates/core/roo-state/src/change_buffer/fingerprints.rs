//! The *fingerprints* of the latest transactions. A client of the change feed asks for the changes
//! after a zxid, but zxids repeat after a backup is restored. So the client also sends that zxid's
//! fingerprint, which shows whether it means the same transaction as this server.
//!
//! A fingerprint has two halves: the transaction's time, and a hash of the tree's stats after it.
//! The time alone would do, but a snapshot doesn't record it for its last transaction. Both follow
//! from the replicated data, so all servers agree on them, even after a restart.

use alloc::collections::VecDeque;

use roo_proto::feed::Fingerprint;
use roo_proto::ids::Zxid;

/// Stands for the time of a snapshot's last transaction.
pub(crate) const UNKNOWN_TIME: i64 = 0;

/// A bounded list of fingerprints, numbered consecutively.
#[derive(Debug, Default)]
pub(crate) struct Fingerprints {
    limit: usize,
    values: VecDeque<Fingerprint>,
    /// The number of the oldest value.
    first: u64,
    /// The zxid and the number at which each run of consecutive zxids begins.
    runs: VecDeque<(Zxid, u64)>,
    /// The zxid of the newest value.
    last: Option<Zxid>,
}

impl Fingerprints {
    pub(super) fn new(bytes: usize) -> Self {
        let limit = bytes / size_of::<Fingerprint>();
        Self {
            limit,
            values: VecDeque::with_capacity(limit),
            ..Self::default()
        }
    }

    /// Records the fingerprint of a transaction that has just been applied.
    #[inline]
    pub(crate) fn record(&mut self, zxid: Zxid, time: i64, stat_hash: u64) {
        if self.limit == 0 || Some(zxid) <= self.last {
            return;
        }
        if self.values.len() == self.limit {
            self.values.pop_front();
            self.first += 1;
        }
        if self.last.is_none_or(|last| last.0 + 1 != zxid.0) {
            while self.runs.get(1).is_some_and(|run| run.1 <= self.first) {
                self.runs.pop_front();
            }
            self.runs.push_back((zxid, self.end()));
        }
        let value = (time.cast_unsigned() << 32) | (stat_hash >> 32);
        self.values.push_back(Fingerprint(value));
        self.last = Some(zxid);
    }

    /// The number of the next value.
    fn end(&self) -> u64 {
        self.first + self.values.len() as u64
    }

    /// The fingerprint of a zxid; `None` if it's too old, or if this history has skipped it.
    pub(crate) fn get(&self, zxid: Zxid) -> Option<Fingerprint> {
        let next_run = self.runs.partition_point(|run| run.0 <= zxid);
        let (start, first) = self.runs.get(next_run.checked_sub(1)?)?;
        let end = self.runs.get(next_run).map_or(self.end(), |run| run.1);
        let number = match first.checked_add(zxid.0.abs_diff(start.0))? {
            number if number < end => number,
            // The start of an epoch isn't a transaction, and stands for the last one before it.
            _ if zxid.counter() == 0 => end.checked_sub(1)?,
            _ => return None,
        };
        let at = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.values.get(at).copied()
    }
}

pub(crate) fn agree(ours: Fingerprint, theirs: Fingerprint) -> bool {
    let lacks_time = |it: Fingerprint| it.0 >> 32 == UNKNOWN_TIME.cast_unsigned();
    ours == theirs || ((lacks_time(ours) || lacks_time(theirs)) && ours.0 << 32 == theirs.0 << 32)
}
