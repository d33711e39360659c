//! Histograms of request durations, one per operation. Prometheus can compute percentiles from them
//! over any period and any set of servers.

use std::sync::atomic::{AtomicU64, Ordering};

use roo_proto::op_code;

/// The operations with a histogram of their own.
pub const OPERATIONS: [&str; 24] = [
    "create",
    "delete",
    "exists",
    "getData",
    "setData",
    "getACL",
    "setACL",
    "getChildren",
    "sync",
    "multi",
    "multiRead",
    "createSession",
    "closeSession",
    "ping",
    "getAllChildrenNumber",
    "getEphemerals",
    "check",
    "reconfig",
    "setWatches",
    "addWatch",
    "checkWatches",
    "removeWatches",
    "whoAmI",
    "other",
];

/// The index of "other", the histogram for all remaining operations.
const OTHER: usize = OPERATIONS.len() - 1;

/// Bounds of the buckets in microseconds.
pub const BOUNDS_US: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];

/// The index of an operation in [`OPERATIONS`].
#[must_use]
#[inline]
pub const fn index_of(op: i32) -> usize {
    if op >= op_code::FIRST_EXTENSION {
        return index_of_extension(op);
    }
    match op {
        op_code::CREATE | op_code::CREATE2 | op_code::CREATE_CONTAINER | op_code::CREATE_TTL => 0,
        op_code::DELETE => 1,
        op_code::EXISTS => 2,
        op_code::GET_DATA => 3,
        op_code::SET_DATA => 4,
        op_code::GET_ACL => 5,
        op_code::SET_ACL => 6,
        op_code::GET_CHILDREN | op_code::GET_CHILDREN2 => 7,
        op_code::SYNC => 8,
        op_code::MULTI => 9,
        op_code::MULTI_READ => 10,
        op_code::CREATE_SESSION => 11,
        op_code::CLOSE_SESSION => 12,
        op_code::PING => 13,
        op_code::GET_ALL_CHILDREN_NUMBER => 14,
        op_code::GET_EPHEMERALS => 15,
        op_code::CHECK => 16,
        op_code::RECONFIG => 17,
        op_code::SET_WATCHES | op_code::SET_WATCHES2 => 18,
        op_code::ADD_WATCH => 19,
        op_code::CHECK_WATCHES => 20,
        op_code::REMOVE_WATCHES => 21,
        op_code::WHO_AM_I => 22,
        _ => OTHER,
    }
}

const fn index_of_extension(op: i32) -> usize {
    match op {
        op_code::CREATE_IF_NOT_EXISTS => 0,
        op_code::REMOVE_RECURSIVE | op_code::TRY_REMOVE => 1,
        op_code::FILTERED_LIST
        | op_code::FILTERED_LIST_WITH_DATA
        | op_code::LIST_RECURSIVE
        | op_code::CHILDREN_PAGE => 7,
        op_code::KEEPER_MULTI => 9,
        op_code::KEEPER_MULTI_READ => 10,
        _ => OTHER,
    }
}

#[derive(Debug, Default)]
struct Histogram {
    /// One count per entry of [`BOUNDS_US`], and a last one for durations above all bounds.
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    total_us: AtomicU64,
}

/// The values of a histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Durations {
    /// How many requests took no longer than each of [`BOUNDS_US`].
    pub cumulative_counts: [u64; BOUNDS_US.len()],
    pub count: u64,
    pub total_us: u64,
}

#[derive(Debug, Default)]
pub struct RequestDurations([Histogram; OPERATIONS.len()]);

impl RequestDurations {
    /// Records `count` requests of `us` microseconds each. `operation` is an index into
    /// [`OPERATIONS`].
    #[inline]
    pub fn add(&self, operation: usize, us: u64, count: u64) {
        self.add_to_bucket(operation, bucket_of(us), us.saturating_mul(count), count);
    }

    fn add_to_bucket(&self, operation: usize, bucket: usize, total_us: u64, count: u64) {
        if let Some(histogram) = self.0.get(operation)
            && let Some(requests) = histogram.buckets.get(bucket)
        {
            requests.fetch_add(count, Ordering::Relaxed);
            histogram.total_us.fetch_add(total_us, Ordering::Relaxed);
        }
    }

    /// How many requests of the operation with this index have been answered.
    #[must_use]
    pub fn count(&self, operation: usize) -> u64 {
        let buckets = self.0.get(operation).into_iter().flat_map(|it| &it.buckets);
        buckets.map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// How many requests have been answered, of all operations except "other".
    #[must_use]
    pub fn total(&self) -> u64 {
        (0..OTHER).map(|operation| self.count(operation)).sum()
    }

    /// The histogram of each operation.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, Durations)> + '_ {
        OPERATIONS.into_iter().zip(self.0.iter().map(|histogram| {
            let mut all = Durations {
                total_us: histogram.total_us.load(Ordering::Relaxed),
                ..Durations::default()
            };
            let mut counts = histogram.buckets.iter();
            for (within, count) in all.cumulative_counts.iter_mut().zip(counts.by_ref()) {
                all.count += count.load(Ordering::Relaxed);
                *within = all.count;
            }
            let longer = counts.map(|count| count.load(Ordering::Relaxed));
            all.count += longer.sum::<u64>();
            all
        }))
    }
}

fn bucket_of(us: u64) -> usize {
    BOUNDS_US.partition_point(|bound| *bound < us)
}

/// Batches consecutive requests with the same operation and bucket, such as the writes of one
/// commit, into one update of the shared histograms.
#[derive(Debug)]
pub struct DurationBatcher<'a> {
    target: &'a RequestDurations,
    operation: usize,
    bucket: usize,
    total_us: u64,
    count: u64,
}

impl<'a> DurationBatcher<'a> {
    /// Creates an empty batcher for `target`. The last batch is flushed on drop.
    #[must_use]
    pub const fn new(target: &'a RequestDurations) -> Self {
        Self {
            target,
            operation: 0,
            bucket: 0,
            total_us: 0,
            count: 0,
        }
    }

    /// Adds a request.
    #[inline]
    pub fn add(&mut self, op: i32, us: u64) {
        let (operation, bucket) = (index_of(op), bucket_of(us));
        if (operation, bucket) != (self.operation, self.bucket) {
            self.flush();
            (self.operation, self.bucket) = (operation, bucket);
        }
        self.total_us += us;
        self.count += 1;
    }

    fn flush(&mut self) {
        let count = std::mem::take(&mut self.count);
        if count > 0 {
            let total_us = std::mem::take(&mut self.total_us);
            self.target
                .add_to_bucket(self.operation, self.bucket, total_us, count);
        }
    }
}

impl Drop for DurationBatcher<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(all: &RequestDurations, operation: &str) -> Durations {
        let mut found = all.all().filter(|(name, _)| *name == operation);
        found.next().unwrap().1
    }

    #[test]
    fn buckets_include_their_bounds_and_all_smaller_durations() {
        let all = RequestDurations::default();
        for us in [0, 100, 101, 10_000_000, 10_000_001] {
            all.add(index_of(op_code::GET_DATA), us, 2);
        }
        let Durations {
            cumulative_counts: within,
            count,
            total_us,
        } = of(&all, "getData");
        assert_eq!((within[0], within[1], within[15]), (4, 6, 8));
        assert_eq!((count, total_us), (10, 40_000_404));
        assert_eq!(of(&all, "create"), Durations::default());
    }

    #[test]
    fn adding_a_run_equals_adding_its_requests() {
        let (one_by_one, in_runs) = (RequestDurations::default(), RequestDurations::default());
        let mut runs = DurationBatcher::new(&in_runs);
        for (op, us) in [(1, 90), (1, 95), (15, 3), (5, 3), (5, 20_000), (1, 90)] {
            one_by_one.add(index_of(op), us, 1);
            runs.add(op, us);
        }
        drop(runs);
        assert!(one_by_one.all().eq(in_runs.all()));
        assert_eq!(of(&in_runs, "create").count, 4);
    }
}
