//! Counts the results of a run: latencies of reads and writes, errors, bytes, and optionally each
//! reply.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;

use super::timeline::Timeline;

/// Latencies from 1 us to 100 s are recorded with a precision of 1 %.
const LATENCY_NS_MIN: u64 = 1_000;
const LATENCY_NS_MAX: u64 = 100_000_000_000;

/// An empty histogram for latencies in nanoseconds.
pub(super) fn latency_histogram() -> Result<Histogram<u64>> {
    Histogram::new_with_bounds(LATENCY_NS_MIN, LATENCY_NS_MAX, 2).context("make a histogram")
}

/// One reply, for the sample file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) received_ns: u64,
    pub(super) latency_ns: u64,
}

/// The results of one worker during the measurement.
#[derive(Debug)]
pub(super) struct Tally {
    pub(super) reads: Histogram<u64>,
    pub(super) writes: Histogram<u64>,
    /// The number of replies with each error code.
    pub(super) errors: BTreeMap<i32, u64>,
    /// Connections that were closed unexpectedly.
    pub(super) disconnects: u64,
    /// Requests that got no reply because their connection was closed.
    pub(super) unanswered: u64,
    /// Reads of a newly created key that the connected server didn't have yet.
    pub(super) stale_reads: u64,
    pub(super) bytes_received: u64,
    /// With `--rate`: requests that were due, but never sent because their connection was busy
    /// until the end of the run.
    pub(super) overdue: u64,
    pub(super) samples: Option<Vec<Sample>>,
    pub(super) timeline: Option<Timeline>,
}

/// What to record besides the histograms.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TallyOptions {
    /// Whether to record the time and latency of every reply.
    pub(super) samples: bool,
    /// Whether to record latency over time.
    pub(super) timeline: bool,
}

impl Tally {
    /// Creates an empty tally. `from_ns` is the start of its timeline, if it has one.
    pub(super) fn new(tally_options: TallyOptions, from_ns: u64) -> Result<Self> {
        let empty = latency_histogram()?;
        Ok(Self {
            reads: empty.clone(),
            writes: empty.clone(),
            errors: BTreeMap::new(),
            disconnects: 0,
            unanswered: 0,
            stale_reads: 0,
            bytes_received: 0,
            overdue: 0,
            samples: tally_options.samples.then(Vec::new),
            timeline: tally_options
                .timeline
                .then(|| Timeline::new(from_ns, empty)),
        })
    }

    /// Adds the results of another worker.
    pub(super) fn add(&mut self, other: Self) -> Result<()> {
        self.reads.add(&other.reads).context("add histograms")?;
        self.writes.add(&other.writes).context("add histograms")?;
        for (code, count) in other.errors {
            *self.errors.entry(code).or_default() += count;
        }
        self.disconnects += other.disconnects;
        self.unanswered += other.unanswered;
        self.stale_reads += other.stale_reads;
        self.bytes_received += other.bytes_received;
        self.overdue += other.overdue;
        if let (Some(samples), Some(others)) = (&mut self.samples, other.samples) {
            samples.extend(others);
        }
        if let (Some(timeline), Some(others)) = (&mut self.timeline, other.timeline) {
            timeline.add(others)?;
        }
        Ok(())
    }
}
