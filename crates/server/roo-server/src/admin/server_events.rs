//! Records what happens to this server in the event log, which `roo events` and the web console
//! show: starts and stops, pauses of the whole process, a slow disk and, while it leads, the
//! members that it has lost contact with.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use roo_base::fatal::RESTARTING;
use roo_config::ServerConfig;
use roo_proto::ids::{ServerId, Time};
use roo_replica::Role;
use roo_status::events::{Kind, Level};
use roo_telemetry::event_log::{EventLog, event};
use roo_telemetry::stats::histogram::{difference, percentile};
use roo_telemetry::stats::in_ms;
use roo_units::message::Message;
use roo_units::{duration, message};

use super::Admin;
use crate::shared::Shared;

/// The file of the events, in `dataDir`.
const FILE: &str = "events.jsonl";

fn stopped() -> Message {
    message!("stopped", "stopped")
}

/// Loads the earlier events, and records the start. After a clean stop, the banner says enough.
pub(super) fn record_start(shared: &Shared, config: &ServerConfig) {
    let events = &shared.events;
    // Node names must not be readable beside encrypted logs.
    let keeps_paths =
        config.encryption.key_file.is_none() && config.encryption.key_command.is_none();
    events.open(
        Arc::clone(&shared.disk),
        config.data_dir.join(FILE),
        keeps_paths,
    );
    let version = env!("CARGO_PKG_VERSION");
    // In a file from before 0.6.0, the stop has only its text.
    let clean_stops = [stopped(), "stopped".into()];
    if events
        .find(|it| it.kind == Kind::Process || it.message.is(RESTARTING))
        .last()
        .is_none_or(|it| clean_stops.contains(&it.message) || it.message.is(RESTARTING))
    {
        let started = message!("started", "started RooKeeper {version}", version);
        events.add(event(Kind::Process, Level::Info, started));
    } else {
        let started = message!(
            "started.unclean",
            "started RooKeeper {version} after an unclean stop, such as a kill, a fatal error or a \
             power failure",
            version
        );
        events.record(event(Kind::Process, Level::Info, started));
    }
    events.save();
}

pub(super) fn record_stop(shared: &Shared) {
    shared
        .events
        .add(event(Kind::Process, Level::Info, stopped()));
    shared.events.save();
}

/// Records when the whole process has stood still, until `stop` is closed. This needs a thread that waits
/// for nothing else.
pub(super) fn detect_pauses(events: &EventLog, stop: &Receiver<()>) {
    const INTERVAL: Duration = Duration::from_millis(250);
    const MIN_PAUSE: Duration = Duration::from_millis(750);
    let mut last = Instant::now();
    while stop.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let pause = std::mem::replace(&mut last, Instant::now())
            .elapsed()
            .saturating_sub(INTERVAL / 2);
        if pause >= MIN_PAUSE {
            events.warn(message!(
                "paused",
                "this process was paused for {time}: it was suspended, swapped out or got no CPU \
                 time",
                time = duration(in_ms(pause))
            ));
        }
    }
}

/// Finds the periods in which most syncs are slow.
#[derive(Debug, Default)]
pub(super) struct SlowDisk {
    /// The histogram of the syncs at the last check.
    counts: Vec<u64>,
    period: Option<SlowPeriod>,
}

#[derive(Clone, Copy, Debug)]
struct SlowPeriod {
    began: Time,
    last_slow: Time,
    latest_ms: u64,
    longest_ms: u64,
    is_reported: bool,
}

impl SlowDisk {
    const SLOW_MS: u64 = 100;
    /// A disk that is slow for less than this time isn't reported.
    const MIN_PERIOD_MS: u64 = 5_000;
    /// A reported period ends after this time with fast syncs, and any period after this time without syncs.
    const RECOVERY_MS: u64 = 2_000;
    const IDLE_MS: u64 = 10_000;

    /// How long a sync takes, if the disk is slow.
    pub(super) fn slow_sync_ms(&self) -> Option<u64> {
        self.period
            .filter(|it| it.is_reported)
            .map(|it| it.latest_ms)
    }

    pub(super) fn check(&mut self, shared: &Shared) {
        let before = std::mem::replace(&mut self.counts, shared.stats.sync_flush_time.counts());
        let median = percentile(&difference(&self.counts, &before), 500);
        self.observe(
            median.max(shared.sync_timer.stalled_for().map(in_ms)),
            shared.clock.now(),
            &shared.events,
        );
    }

    /// `sync_ms` is the typical sync since the last call, if there was one.
    fn observe(&mut self, sync_ms: Option<u64>, now: Time, events: &EventLog) {
        if let Some(ms) = sync_ms.filter(|ms| *ms >= Self::SLOW_MS) {
            let period = self.period.get_or_insert(SlowPeriod {
                began: Time(now.0.saturating_sub(ms)),
                last_slow: now,
                latest_ms: ms,
                longest_ms: ms,
                is_reported: false,
            });
            (period.last_slow, period.latest_ms) = (now, ms);
            period.longest_ms = period.longest_ms.max(ms);
            let length_ms = now.millis_since(period.began);
            if length_ms >= Self::MIN_PERIOD_MS && !std::mem::replace(&mut period.is_reported, true)
            {
                events.warn(message!(
                    "slow_disk",
                    "the disk has been slow for {time}: syncs take {ms} ms",
                    time = duration(length_ms),
                    ms
                ));
            }
            return;
        }
        let is_over = |it: &mut SlowPeriod| match sync_ms {
            Some(_) => !it.is_reported || now.millis_since(it.last_slow) >= Self::RECOVERY_MS,
            None => now.millis_since(it.last_slow) >= Self::IDLE_MS,
        };
        if let Some(period) = self.period.take_if(is_over).filter(|it| it.is_reported) {
            events.info(message!(
                "slow_disk_ended",
                "the disk was slow for {time}: syncs took up to {ms} ms",
                time = duration(period.last_slow.millis_since(period.began)),
                ms = period.longest_ms
            ));
        }
    }
}

/// The members that this server misses while it leads, and since when.
#[derive(Debug, Default)]
pub(super) struct LostServers(BTreeMap<ServerId, Time>);

impl LostServers {
    /// The time that servers get to connect to a new leader.
    const GRACE_MS: u64 = 1_000;

    pub(super) fn check(&mut self, admin: &Admin) {
        let (shared, now) = (&admin.shared, admin.shared.clock.now());
        let (role, since) = *shared.ensemble.role.lock();
        if !matches!(role, Role::Leading { .. }) {
            return self.0.clear();
        }
        let Some(zab) = admin.metrics.zab().filter(|it| {
            it.phase == roo_zab::status::Phase::Broadcasting
                && now.millis_since(since) >= Self::GRACE_MS
        }) else {
            return;
        };
        let ensemble = Arc::clone(&shared.ensemble.active.lock());
        self.0.retain(|id, _| ensemble.members.contains_key(id));
        for id in ensemble
            .members
            .keys()
            .filter(|id| Some(**id) != zab.leader)
        {
            let cause = match zab.links.iter().find(|it| it.peer == *id) {
                None => message!("silence.not_connected", "it isn't connected"),
                Some(link) if link.silent => message!("silence.no_answer", "it stopped answering"),
                Some(link) => {
                    if link.synced
                        && let Some(lost) = self.0.remove(id)
                    {
                        shared.events.info(message!(
                            "server_back",
                            "server {server} is back after {time}",
                            server = id.0,
                            time = duration(now.millis_since(lost))
                        ));
                    }
                    continue;
                }
            };
            self.0.entry(*id).or_insert_with(|| {
                shared.events.warn(message!(
                    "server_lost",
                    "lost server {server}: {cause}",
                    server = id.0,
                    cause
                ));
                now
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_slowness_is_reported() {
        let (mut disk, events) = (SlowDisk::default(), EventLog::default());
        let syncs = [900, 1, 900, 1, 300, 300, 300, 400, 300, 300, 1, 300, 1, 1];
        for (second, ms) in (1..).zip(syncs) {
            disk.observe(Some(ms), Time(second * 1000), &events);
            assert_eq!(
                disk.slow_sync_ms().is_some(),
                (10..14).contains(&second),
                "{second}"
            );
        }
        assert_eq!(
            Vec::from_iter(events.find(|_| true).into_iter().map(|it| it.message.text)),
            [
                "the disk has been slow for 5.3s: syncs take 300 ms",
                "the disk was slow for 7.3s: syncs took up to 400 ms"
            ]
        );
    }
}
