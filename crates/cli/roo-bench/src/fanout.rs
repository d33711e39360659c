//! `watch-fanout`: all connections watch the same node, which changes once per round. A round's
//! latency is the time from the request to the last watcher's event.

use anyhow::{Result, ensure};
use hdrhistogram::Histogram;

use super::clock::now_ns;
use super::connection::{Message, REPLY_TIMEOUT};
use super::sessions::SessionPool;
use super::tally::{Tally, TallyOptions, latency_histogram};
use super::wire::{Template, Watch, op};
use super::workload::{Layout, value};

/// The state of a run.
pub(super) struct Fanout {
    /// The watchers' connections, followed by one connection that changes the node. The latency of
    /// each round is recorded in `pool.tally.writes`.
    pub(super) pool: SessionPool<()>,
    watch: Template,
    change: Template,
    /// For each connection, whether it still waits for the event of the current round.
    awaits_event: Vec<bool>,
    changed_ns: u64,
    last_event_ns: u64,
    /// The latency of each event; the tally only has that of each round's last event.
    pub(super) event_latencies: Histogram<u64>,
}

impl Fanout {
    pub(super) fn new(pool: SessionPool<()>, layout: &Layout) -> Result<Self> {
        let count = pool.connections.len();
        ensure!(count > 1, "watch-fanout needs a connection to watch");
        let key = format!("{}/k/00000000", layout.root);
        let mut fanout = Self {
            pool,
            watch: Template::read(op::EXISTS, &key, Watch::Yes),
            change: Template::set(&key, &value(layout.value_size)),
            awaits_event: vec![false; count],
            changed_ns: 0,
            last_event_ns: 0,
            event_latencies: latency_histogram()?,
        };
        fanout.watch_all()?;
        Ok(fanout)
    }

    fn watcher_count(&self) -> usize {
        self.pool.connections.len() - 1
    }

    /// Resets the results after the warm-up.
    pub(super) fn reset(&mut self, options: TallyOptions) -> Result<()> {
        self.pool.tally = Tally::new(options, now_ns())?;
        self.event_latencies.reset();
        Ok(())
    }

    /// Whether there is still a connection to make changes and one to receive events.
    fn is_alive(&self) -> bool {
        let is_open = |index: usize| !self.pool.connections[index].is_lost();
        is_open(self.watcher_count()) && (0..self.watcher_count()).any(is_open)
    }

    /// Makes changes until `end_ns`, but at most `rounds_max`.
    pub(super) fn run(&mut self, end_ns: u64, rounds_max: u64) -> Result<()> {
        let writer = self.watcher_count();
        let mut rounds = 0;
        while now_ns() < end_ns && rounds < rounds_max && self.is_alive() {
            rounds += 1;
            self.awaits_event[..writer].fill(true);
            self.changed_ns = now_ns();
            self.pool.send(writer, &self.change, ())?;
            self.wait()?;
            if !self.is_alive() {
                return Ok(());
            }
            let latency = self.last_event_ns.saturating_sub(self.changed_ns);
            self.pool.tally.writes.saturating_record(latency);
            if let Some(timeline) = &mut self.pool.tally.timeline {
                timeline.record(self.last_event_ns, latency);
            }
            self.watch_all()?;
        }
        Ok(())
    }

    /// Sets all watches again. This doesn't happen as each event arrives, because then the latency
    /// of the other events would include the load generator's work.
    fn watch_all(&mut self) -> Result<()> {
        for watcher in 0..self.watcher_count() {
            self.pool.send(watcher, &self.watch, ())?;
        }
        self.wait()
    }

    /// Receives until every open connection has got its event and all its replies.
    fn wait(&mut self) -> Result<()> {
        for index in 0..=self.watcher_count() {
            while let connection = &self.pool.connections[index]
                && !connection.is_lost()
                && (self.awaits_event[index] || connection.in_flight() > 0)
            {
                self.receive()?;
            }
        }
        Ok(())
    }

    fn receive(&mut self) -> Result<()> {
        let had_activity = self.pool.poll_once(REPLY_TIMEOUT, |index, message| {
            if let Message::Reply { head, .. } = message {
                ensure!(head.err == 0, "the server returned error {}", head.err);
                return Ok(());
            }
            let is_expected = std::mem::take(&mut self.awaits_event[index]);
            ensure!(is_expected, "more watch events than changes");
            self.last_event_ns = now_ns();
            let latency = self.last_event_ns.saturating_sub(self.changed_ns);
            self.event_latencies.saturating_record(latency);
            Ok(())
        })?;
        ensure!(
            had_activity,
            "no watch event or reply for {REPLY_TIMEOUT:?}"
        );
        Ok(())
    }
}
