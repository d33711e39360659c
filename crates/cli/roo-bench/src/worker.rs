//! A worker thread of the load generator. In a closed loop, it keeps a fixed number of requests in
//! flight on each connection. In an open loop, it sends at a fixed rate whatever the server does,
//! and measures latency from the time when a request was due; otherwise a stalled server would look
//! better, because fewer requests were sent meanwhile (coordinated omission).

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use roo_os::timer::Timer;

use super::clock::{self, NS_PER_S, now_ns};
use super::connection::{
    Connection, Message, PendingRequest, REPLY_TIMEOUT, event_queue, is_disconnect, wait,
};
use super::sessions::Targets;
use super::tally::{Sample, Tally, TallyOptions};
use super::wire::{NO_NODE, ReplyHead};
use super::workload::{Action, RequestGenerator};

/// When a worker sends requests and which ones it counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    pub(super) start_ns: u64,
    /// The start of the measurement. Replies before this time belong to the warm-up.
    pub(super) measure_from_ns: u64,
    /// No request is sent after this time, and later replies aren't counted.
    pub(super) end_ns: u64,
    /// Maximum number of requests.
    pub(super) requests_max: u64,
    /// Requests in progress per connection.
    pub(super) depth: usize,
    /// Open loop: the interval between two requests of this worker.
    pub(super) interval_ns: Option<u64>,
    /// Whether the intervals are random, and `interval_ns` is their average.
    pub(super) is_poisson: bool,
    pub(super) tally_options: TallyOptions,
}

impl Schedule {
    /// Open loop: the time until the next request is due.
    pub(super) fn next_interval_ns(&self) -> u64 {
        let interval = self.interval_ns.unwrap_or(NS_PER_S).max(1);
        if !self.is_poisson {
            return interval;
        }
        // Each `RandomState` has different keys, so hashing a constant yields a random number.
        let random = u32::try_from(RandomState::new().hash_one(0) >> 32).unwrap_or(0);
        let uniform = (f64::from(random) + 1.0) / (f64::from(u32::MAX) + 1.0);
        clock::ns(-uniform.ln() * clock::seconds(interval)).max(1)
    }
}

/// A connection and its stream of requests.
#[derive(Debug)]
pub(super) struct LoadClient<'p> {
    pub(super) connection: Connection<Action>,
    pub(super) source: RequestGenerator<'p>,
    /// Open loop: the due times of requests that wait until the connection is free.
    backlog: VecDeque<u64>,
    /// Selects the server and the local address; incremented with each new connection.
    target: usize,
}

impl<'p> LoadClient<'p> {
    pub(super) fn new(
        connection: Connection<Action>,
        source: RequestGenerator<'p>,
        target: usize,
    ) -> Self {
        Self {
            connection,
            source,
            backlog: VecDeque::new(),
            target,
        }
    }
}

const READ_BUFFER_LEN: usize = 256 * 1024;
/// Interval at which idle connections are checked.
const TICK_NS: u64 = NS_PER_S / 2;
const TICK: Duration = Duration::from_nanos(TICK_NS);

/// Runs `clients` according to `schedule`. Lost connections are counted and reopened, with the next
/// server if there are several.
pub(super) fn drive(
    clients: &mut [LoadClient<'_>],
    schedule: Schedule,
    targets: &Targets,
    session_timeout_ms: i32,
) -> Result<Tally> {
    let (poll, mut events) = event_queue()?;
    let mut worker = Worker {
        targets,
        session_timeout_ms,
        poll,
        timer: None,
        next_due_ns: schedule.start_ns,
        next_client: 0,
        requests_left: schedule.requests_max,
        last_tick_ns: schedule.start_ns,
        last_reply_ns: schedule.start_ns,
        tally: Tally::new(schedule.tally_options, schedule.measure_from_ns)?,
        schedule,
    };
    worker.register(clients)?;
    worker.run(clients, &mut events)?;
    for client in clients.iter_mut() {
        client.connection.deregister(worker.poll.registry())?;
    }
    worker.tally.overdue = clients
        .iter()
        .map(|client| client.backlog.len() as u64)
        .sum();
    Ok(worker.tally)
}

struct Worker<'t> {
    targets: &'t Targets,
    session_timeout_ms: i32,
    poll: Poll,
    /// Fires when the next request is due in an open loop; `None` in a closed loop.
    timer: Option<Timer>,
    schedule: Schedule,
    next_due_ns: u64,
    next_client: usize,
    requests_left: u64,
    last_tick_ns: u64,
    last_reply_ns: u64,
    tally: Tally,
}

impl Worker<'_> {
    fn register(&mut self, clients: &mut [LoadClient<'_>]) -> Result<()> {
        for (i, client) in clients.iter_mut().enumerate() {
            client.connection.register(self.poll.registry(), Token(i))?;
        }
        if self.schedule.interval_ns.is_some() {
            let timer = Timer::new().context("create a timer")?;
            if let Some(descriptor) = timer.descriptor() {
                let source = &mut SourceFd(&descriptor.as_raw_fd());
                self.poll
                    .registry()
                    .register(source, Token(clients.len()), Interest::READABLE)
                    .context("register the timer")?;
            }
            self.timer = Some(timer);
        }
        Ok(())
    }

    fn run(&mut self, clients: &mut [LoadClient<'_>], events: &mut Events) -> Result<()> {
        let mut buffer = vec![0; READ_BUFFER_LEN];
        self.start(clients)?;
        loop {
            let now = now_ns();
            let sending = now < self.schedule.end_ns
                && self.requests_left > 0
                && clients.iter().any(|client| !client.source.is_done());
            if !sending
                && clients
                    .iter()
                    .all(|client| client.connection.in_flight() == 0)
            {
                return Ok(());
            }
            let until_end = Duration::from_nanos(self.schedule.end_ns.saturating_sub(now));
            let mut timeout = if sending { until_end.min(TICK) } else { TICK };
            if self
                .timer
                .as_ref()
                .is_some_and(|it| it.descriptor().is_none())
            {
                timeout = timeout.min(Duration::from_nanos(self.next_due_ns.saturating_sub(now)));
            }
            wait(&mut self.poll, events, Some(timeout))?;
            for event in &*events {
                let token = event.token();
                if let Some(client) = clients.get_mut(token.0) {
                    let result = self.on_ready(client, &mut buffer);
                    self.handle_disconnect(client, token, result)?;
                }
            }
            if self.timer.is_some() && now_ns() >= self.next_due_ns {
                self.send_due(clients)?;
            }
            self.tick(clients)?;
        }
    }

    fn start(&mut self, clients: &mut [LoadClient<'_>]) -> Result<()> {
        if self.timer.is_some() {
            return self.send_due(clients);
        }
        for (i, client) in clients.iter_mut().enumerate() {
            let result = self.fill_pipeline(client);
            self.handle_disconnect(client, Token(i), result)?;
        }
        Ok(())
    }

    /// Sends requests until the maximum number is in progress.
    fn fill_pipeline(&mut self, client: &mut LoadClient<'_>) -> Result<()> {
        let now = now_ns();
        for _ in 0..self.schedule.depth {
            self.send(client, now, now);
        }
        client.connection.flush(now)
    }

    /// If `result` is a disconnect, counts it and reconnects. If the connection was never
    /// established, reconnecting is left to the next tick. Returns any other error, which ends the
    /// run.
    fn handle_disconnect(
        &mut self,
        client: &mut LoadClient<'_>,
        token: Token,
        result: Result<()>,
    ) -> Result<()> {
        let Err(error) = result else { return Ok(()) };
        if !is_disconnect(&error) {
            return Err(error);
        }
        let was_ready = client.connection.is_ready();
        let unanswered = client.connection.mark_lost();
        client.source.keys.abandon_inserts();
        let now = now_ns();
        if now >= self.schedule.measure_from_ns && now < self.schedule.end_ns {
            self.tally.disconnects += u64::from(was_ready);
            self.tally.unanswered += unanswered;
        }
        if was_ready {
            self.reconnect(client, token, now);
        }
        Ok(())
    }

    fn reconnect(&mut self, client: &mut LoadClient<'_>, token: Token, now: u64) {
        if now >= self.schedule.end_ns {
            return;
        }
        client.target += 1;
        // If this fails immediately, the next tick tries again.
        if let Ok(mut connection) = self.targets.open(client.target, self.session_timeout_ms)
            && connection.register(self.poll.registry(), token).is_ok()
        {
            client.connection = connection;
        }
    }

    /// Reads once, handles the replies and sends the next requests, then writes once.
    fn on_ready(&mut self, client: &mut LoadClient<'_>, buffer: &mut [u8]) -> Result<()> {
        let mut reply_count = 0;
        let mut first_reply = None;
        let mut just_connected = false;
        client.connection.receive(buffer, |message| {
            just_connected |= matches!(message, Message::Connected { .. });
            if let Message::Reply { request, head } = message {
                let now = *first_reply.get_or_insert_with(now_ns);
                reply_count += u32::from(request.tag != Action::AsyncDelete);
                if request.tag == Action::Insert {
                    client.source.keys.finish_insert();
                }
                self.record_reply(request, head, now);
            }
            Ok(())
        })?;
        if just_connected && self.timer.is_none() {
            return self.fill_pipeline(client);
        }
        let now = first_reply.unwrap_or_else(now_ns);
        if reply_count > 0 {
            self.last_reply_ns = now;
        }
        if self.timer.is_none() {
            for _ in 0..reply_count {
                self.send(client, now, now);
            }
        } else {
            self.send_backlog(client, now);
        }
        client.connection.flush(now)
    }

    fn record_reply(&mut self, request: PendingRequest<Action>, head: ReplyHead, now: u64) {
        // An open loop uses the due time, so that late replies aren't excluded from the
        // measurement.
        let moment = if self.timer.is_some() {
            request.due_ns
        } else {
            now
        };
        if moment < self.schedule.measure_from_ns || moment >= self.schedule.end_ns {
            return;
        }
        let tally = &mut self.tally;
        let multi_failed = request.tag == Action::Multi && head.first_body_int == Some(-1);
        match if multi_failed { -1 } else { head.err } {
            0 => {}
            NO_NODE if request.tag == Action::GetLatest => tally.stale_reads += 1,
            code => *tally.errors.entry(code).or_default() += 1,
        }
        if request.tag == Action::AsyncDelete {
            return;
        }
        let latency_ns = now.saturating_sub(request.due_ns);
        let latencies = if request.tag.is_read() {
            &mut tally.reads
        } else {
            &mut tally.writes
        };
        latencies.saturating_record(latency_ns);
        tally.bytes_received += head.bytes as u64;
        if let Some(timeline) = &mut tally.timeline {
            timeline.record(moment, latency_ns);
        }
        if let Some(samples) = &mut tally.samples {
            samples.push(Sample {
                received_ns: now,
                latency_ns,
            });
        }
    }

    fn send(&mut self, client: &mut LoadClient<'_>, now: u64, due_ns: u64) {
        if self.requests_left == 0 || now >= self.schedule.end_ns || client.source.is_done() {
            return;
        }
        self.requests_left -= 1;
        let source = &mut client.source;
        for _ in 0..=u32::from(source.has_async_delete()) {
            client
                .connection
                .queue(due_ns, |out, xid| source.push_next(out, xid));
        }
    }

    /// Open loop: sends or queues all due requests, alternating between the connections, and sets
    /// the timer.
    fn send_due(&mut self, clients: &mut [LoadClient<'_>]) -> Result<()> {
        let now = now_ns();
        while self.next_due_ns <= now {
            let index = self.next_client;
            self.next_client = (index + 1) % clients.len();
            let client = &mut clients[index];
            client.backlog.push_back(self.next_due_ns);
            self.next_due_ns += self.schedule.next_interval_ns();
            self.send_backlog(client, now);
            let result = client.connection.flush(now);
            self.handle_disconnect(client, Token(index), result)?;
        }
        let Some(timer) = &self.timer else {
            return Ok(());
        };
        let due = Duration::from_nanos(self.next_due_ns);
        timer.set(due).context("set the timer")
    }

    fn send_backlog(&mut self, client: &mut LoadClient<'_>, now: u64) {
        while client.connection.is_ready()
            && client.connection.in_flight() < self.schedule.depth
            && let Some(due_ns) = client.backlog.pop_front()
        {
            self.send(client, now, due_ns);
        }
    }

    fn tick(&mut self, clients: &mut [LoadClient<'_>]) -> Result<()> {
        let now = now_ns();
        if now.saturating_sub(self.last_tick_ns) < TICK_NS {
            return Ok(());
        }
        self.last_tick_ns = now;
        let is_waiting = |client: &LoadClient<'_>| {
            client.connection.in_flight() > 0 || !client.connection.is_ready()
        };
        let waiting = clients.iter().any(is_waiting);
        let silence = Duration::from_nanos(now.saturating_sub(self.last_reply_ns));
        if waiting && silence > REPLY_TIMEOUT {
            bail!("no reply for {REPLY_TIMEOUT:?}");
        }
        for (i, client) in clients.iter_mut().enumerate() {
            if client.connection.is_lost() {
                self.reconnect(client, Token(i), now);
            }
            client.connection.keep_alive(now);
            let result = client.connection.flush(now);
            self.handle_disconnect(client, Token(i), result)?;
        }
        Ok(())
    }
}
