//! Records this server's recent history for the web console: a sample of its metrics every ten
//! seconds, and the elections for its charts. The server calls it about once a second.

use std::time::Duration;

use parking_lot::Mutex;

use roo_proto::ids::Time;
use roo_replica::Role;
use roo_telemetry::stats::histogram::{difference, percentile};

use super::Console;

use super::samples::{Election, Period, STEP_MS, Sample, Samples};

/// How long sampling waits for the lock on the tree. It's short, because the same thread runs
/// the other housekeeping tasks.
pub(super) const STATE_TIMEOUT: Duration = Duration::from_millis(100);

/// The cumulative bucket counts of the latency histograms at the time `at`.
#[derive(Debug, Default)]
struct Totals {
    at: Time,
    reads: Vec<u64>,
    writes: Vec<u64>,
    syncs: Vec<u64>,
}

#[derive(Debug, Default)]
struct Records {
    samples: Samples,
    /// The epoch of the last leader.
    epoch: Option<u32>,
    /// Elections since the last sample.
    elections: Vec<Election>,
    last_totals: Totals,
}

impl Records {
    /// Records an election if the epoch is new. Followers do so too, because the leader's records
    /// are lost when it restarts.
    fn record_election(&mut self, election: Election, is_leader: bool) {
        // A server that has just started may have joined a leader that was elected long ago.
        let before = self.epoch.replace(election.epoch);
        if before.map_or(is_leader, |before| before != election.epoch) {
            self.elections.push(election);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Recorder(Mutex<Records>);

impl Recorder {
    /// The samples of a period, oldest first.
    #[must_use]
    pub(crate) fn samples(&self, period: Period) -> Vec<Sample> {
        self.0.lock().samples.for_period(period)
    }
}

impl Console {
    /// Records what has changed since the last call. Must be called about once a second.
    pub(crate) fn record(&self) {
        let now = self.shared.clock.now();
        let mut records = self.recorder.0.lock();
        self.record_role(&mut records);

        let step = self.shared.clock.wall().0 / STEP_MS;
        if records.samples.last_step() == Some(step) {
            return;
        }
        self.take_sample(&mut records, step, now);
    }

    fn take_sample(&self, records: &mut Records, step: i64, now: Time) {
        let stats = &self.shared.stats;
        let totals = Totals {
            at: now,
            reads: stats.read_latency.counts(),
            writes: stats.update_latency.counts(),
            syncs: stats.sync_flush_time.counts(),
        };
        let last = std::mem::replace(&mut records.last_totals, totals);
        let reads = difference(&records.last_totals.reads, &last.reads);
        let writes = difference(&records.last_totals.writes, &last.writes);
        // The first sample covers the time since the start.
        let since = if last.at == Time(0) {
            self.admin.started
        } else {
            last.at
        };
        let ms = now.millis_since(since).max(1);
        let all: Vec<u64> = (0..reads.len().max(writes.len()))
            .map(|bucket| reads.get(bucket).unwrap_or(&0) + writes.get(bucket).unwrap_or(&0))
            .collect();
        // Percentiles are given in thousandths: 990 is p99.
        let syncs = percentile(&difference(&records.last_totals.syncs, &last.syncs), 990);
        // A stalled sync isn't in the histogram until it completes, so include its age.
        let stalled = self.shared.sync_timer.stalled_for();
        let stalled = stalled.and_then(|age| u64::try_from(age.as_millis()).ok());
        let state = self.shared.state.read_within(STATE_TIMEOUT);
        let sizes = state.map(|state| (state.sessions().len(), state.tree.node_count() + 1));
        let sample = Sample {
            step,
            reads: per_second(reads.iter().sum(), ms),
            writes: per_second(writes.iter().sum(), ms),
            p99_ms: percentile(&all, 990),
            connections: self.admin.connection_count(),
            sync_ms: syncs.max(stalled),
            sessions: sizes.map(|(sessions, _)| sessions),
            nodes: sizes.map(|(_, nodes)| nodes),
            watches: self.admin.metrics.watches(),
            memory_bytes: roo_os::process::own_status().map(|it| it.resident_bytes),
            elections: std::mem::take(&mut records.elections),
        };
        records.samples.push(sample);
    }

    fn record_role(&self, records: &mut Records) {
        let (role, since) = *self.shared.ensemble.role.lock();
        let at = self.shared.clock.wall_at(since).0;
        let me = self.config.ensemble.as_ref().map(|member| member.me);
        if let (Role::Leading { epoch }, Some(leader)) | (Role::Learning { epoch, leader, .. }, _) =
            (role, me)
        {
            let (is_leader, leader) = (Some(leader) == me, leader.0);
            records.record_election(Election { at, epoch, leader }, is_leader);
        }
    }
}

/// The rate of `count` events in `ms` milliseconds, per second, rounded to one decimal place.
#[allow(clippy::cast_precision_loss)] // Nobody needs more than 52 bits of a rate.
pub(super) fn per_second(count: u64, ms: u64) -> f64 {
    (count as f64 * 10_000.0 / ms.max(1) as f64).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_an_old_leader_is_no_election() {
        let elected = |roles: &[(u32, bool)]| {
            let mut records = Records::default();
            for &(epoch, is_leader) in roles {
                let (at, leader) = (0, 1);
                records.record_election(Election { at, epoch, leader }, is_leader);
            }
            Vec::from_iter(records.elections.iter().map(|it| it.epoch))
        };
        assert_eq!(elected(&[(4, false), (4, false), (5, false)]), [5]);
        assert_eq!(elected(&[(1, true), (2, false)]), [1, 2]);
    }

    #[test]
    fn rates_have_one_decimal_place() {
        assert_eq!(per_second(1, 10_000), 0.1);
        assert_eq!(per_second(12_345, 10_000), 1234.5);
        assert_eq!(per_second(1, 0), 1000.0);
        assert_eq!(difference(&[3, 2, 1], &[1, 2]), [2, 0, 1]);
    }
}
