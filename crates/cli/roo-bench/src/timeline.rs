//! Latency over the time of a run, in time slices of equal length. The slices get longer as the run
//! goes on, so there are at most [`SLICES_MAX`], however long it takes.

use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;
use serde::Serialize;

use super::clock::seconds;

const SLICES_MAX: usize = 256;
/// The initial length of a slice.
const SLICE_NS: u64 = 10_000_000;

/// A latency histogram for each time slice since `from_ns`.
#[derive(Debug)]
pub(super) struct Timeline {
    from_ns: u64,
    slice_ns: u64,
    slices: Vec<Histogram<u64>>,
    empty: Histogram<u64>,
}

/// A slice in the output.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Slice {
    /// The middle of the slice, in seconds since the start of the measurement.
    pub(super) second: f64,
    pub(super) per_second: f64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    pub(super) max_us: f64,
}

impl Timeline {
    /// Creates a timeline that starts at `from_ns`. Each slice begins as a copy of the histogram
    /// `empty`.
    pub(super) fn new(from_ns: u64, empty: Histogram<u64>) -> Self {
        Self {
            from_ns,
            slice_ns: SLICE_NS,
            slices: Vec::new(),
            empty,
        }
    }

    /// Records a latency in the slice that contains `moment_ns`. That is when the reply arrived or,
    /// in a run at a fixed rate, when the request was due.
    pub(super) fn record(&mut self, moment_ns: u64, latency_ns: u64) {
        let elapsed_ns = moment_ns.saturating_sub(self.from_ns);
        while elapsed_ns / self.slice_ns >= SLICES_MAX as u64 {
            self.coarsen();
        }
        let index = usize::try_from(elapsed_ns / self.slice_ns).unwrap_or(SLICES_MAX);
        while self.slices.len() <= index {
            self.slices.push(self.empty.clone());
        }
        self.slices[index].saturating_record(latency_ns);
    }

    /// Adds the results of another worker in the same run.
    pub(super) fn add(&mut self, mut other: Self) -> Result<()> {
        while self.slice_ns < other.slice_ns {
            self.coarsen();
        }
        while other.slice_ns < self.slice_ns {
            other.coarsen();
        }
        while self.slices.len() < other.slices.len() {
            self.slices.push(self.empty.clone());
        }
        for (slice, other_slice) in self.slices.iter_mut().zip(&other.slices) {
            slice.add(other_slice).context("add histograms")?;
        }
        Ok(())
    }

    /// Merges each pair of slices.
    fn coarsen(&mut self) {
        self.slice_ns *= 2;
        let halves = std::mem::take(&mut self.slices);
        self.slices = halves
            .chunks(2)
            .map(|pair| {
                let mut sum = pair[0].clone();
                // All histograms have the same bounds, so adding them cannot fail.
                let _ = pair[1..].iter().try_for_each(|half| sum.add(half));
                sum
            })
            .collect();
    }

    /// The slices that contain any replies.
    #[expect(clippy::cast_precision_loss, reason = "for people to read")]
    pub(super) fn slices(&self) -> Vec<Slice> {
        let length = seconds(self.slice_ns);
        self.slices
            .iter()
            .enumerate()
            .filter(|(_, slice)| !slice.is_empty())
            .map(|(index, slice)| Slice {
                second: (index as f64 + 0.5) * length,
                per_second: slice.len() as f64 / length,
                p50_us: slice.value_at_quantile(0.5) as f64 / 1e3,
                p99_us: slice.value_at_quantile(0.99) as f64 / 1e3,
                max_us: slice.max() as f64 / 1e3,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::latency_histogram;

    #[test]
    fn slices_grow_with_the_run_and_keep_all_values() {
        let mut long = Timeline::new(1_000, latency_histogram().unwrap());
        for i in 0..5_000_u64 {
            long.record(1_000 + i * SLICE_NS, 2_000 + i);
        }
        let mut short = Timeline::new(1_000, latency_histogram().unwrap());
        short.record(1_000, 5_000_000);
        short.add(long).unwrap();
        let slices = short.slices();
        assert!(slices.len() <= SLICES_MAX, "{}", slices.len());
        let count: u64 = short.slices.iter().map(Histogram::len).sum();
        assert_eq!(count, 5_001);
        assert!(slices[0].max_us > 4_900.0, "{:?}", slices[0]);
    }
}
