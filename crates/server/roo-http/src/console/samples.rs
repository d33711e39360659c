//! Stores samples of a server's metrics over the last hour and the last day, for the console's
//! charts.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// The length of a *step*, which is the time between two samples, in ms.
pub(super) const STEP_MS: i64 = 10_000;
/// The number of samples in a period.
pub(super) const SAMPLES_PER_PERIOD: usize = 360;
/// The maximum number of elections in a sample. A chart has no room for more.
const MAX_ELECTIONS: usize = 4;

/// How far samples reach back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Period {
    Hour,
    Day,
}

impl Period {
    /// The number of steps that one sample covers.
    pub(super) const fn steps_per_sample(self) -> i64 {
        match self {
            Self::Hour => 1,
            Self::Day => 24,
        }
    }
}

/// A server's metrics for one sampling interval. Missing fields get their defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sample {
    /// The sample's timestamp, in steps since 1970. For a merged sample, it's the interval's start.
    pub step: i64,
    /// Per second.
    pub reads: f64,
    /// Per second.
    pub writes: f64,
    /// The 99th percentile of the request latency; `None` if there were no requests.
    pub p99_ms: Option<u64>,
    /// The 99th percentile of the time to sync the log to disk.
    pub sync_ms: Option<u64>,
    pub connections: usize,
    pub sessions: Option<usize>,
    pub nodes: Option<usize>,
    pub watches: Option<usize>,
    /// Resident memory of the process.
    pub memory_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub elections: Vec<Election>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Election {
    /// In ms since 1970.
    pub at: i64,
    pub epoch: u32,
    pub leader: i64,
}

impl Sample {
    /// Merges `other` into this sample, which already aggregates `count` samples. Rates are
    /// averaged. All other metrics keep their maximum, so that peaks stay visible.
    fn combine(&mut self, count: u32, other: &Self) {
        let mean = |own: f64, other: f64| own + (other - own) / f64::from(count + 1);
        self.reads = mean(self.reads, other.reads);
        self.writes = mean(self.writes, other.writes);
        self.p99_ms = self.p99_ms.max(other.p99_ms);
        self.sync_ms = self.sync_ms.max(other.sync_ms);
        self.connections = self.connections.max(other.connections);
        self.sessions = self.sessions.max(other.sessions);
        self.nodes = self.nodes.max(other.nodes);
        self.watches = self.watches.max(other.watches);
        self.memory_bytes = self.memory_bytes.max(other.memory_bytes);
        self.elections.extend(&other.elections);
        self.elections.truncate(MAX_ELECTIONS);
    }
}

/// The samples of both periods, oldest first.
#[derive(Debug, Default)]
pub(super) struct Samples {
    hour: VecDeque<Sample>,
    day: VecDeque<Sample>,
    /// The number of samples that have been merged into the last entry of `day`.
    merged_count: u32,
}

impl Samples {
    pub(super) fn for_period(&self, period: Period) -> Vec<Sample> {
        match period {
            Period::Hour => self.hour.clone().into(),
            Period::Day => self.day.clone().into(),
        }
    }

    pub(super) fn last_step(&self) -> Option<i64> {
        self.hour.back().map(|sample| sample.step)
    }

    pub(super) fn push(&mut self, mut sample: Sample) {
        sample.elections.truncate(MAX_ELECTIONS);
        let step = sample.step - sample.step.rem_euclid(Period::Day.steps_per_sample());
        if let Some(last) = self.day.back_mut().filter(|last| last.step == step) {
            last.combine(self.merged_count, &sample);
            self.merged_count += 1;
        } else {
            let first = sample.clone();
            self.day.push_back(Sample { step, ..first });
            self.merged_count = 1;
        }
        self.hour.push_back(sample);
        for samples in [&mut self.hour, &mut self.day] {
            samples.drain(..samples.len().saturating_sub(SAMPLES_PER_PERIOD));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_keeps_average_rates_peaks_and_elections() {
        let election = Election {
            at: 1,
            epoch: 2,
            leader: 3,
        };
        let mut samples = Samples::default();
        for step in 0..24 * 361 {
            let is_peak = step == 30;
            samples.push(Sample {
                step,
                reads: if is_peak { 240.0 } else { 0.0 },
                p99_ms: Some(if is_peak { 900 } else { 1 }),
                elections: Vec::from_iter(is_peak.then_some(election)),
                ..Sample::default()
            });
        }
        let [hour, day] = [Period::Hour, Period::Day].map(|period| samples.for_period(period));
        assert_eq!(
            (hour.len(), day.len()),
            (SAMPLES_PER_PERIOD, SAMPLES_PER_PERIOD)
        );
        assert_eq!((day[0].step, day[0].p99_ms), (24, Some(900)));
        assert!((day[0].reads - 10.0).abs() < 1e-9, "{}", day[0].reads);
        assert_eq!(day[0].elections, [election]);
        assert_eq!(day[1].p99_ms, Some(1));
    }

    #[test]
    fn samples_of_older_servers_can_be_read() {
        let text = r#"{"step":7,"reads":1.5,"writes":0.0,"p99_ms":null,"connections":3}"#;
        let sample: Sample = serde_json::from_str(text).unwrap();
        assert_eq!((sample.connections, sample.nodes), (3, None));
    }
}
