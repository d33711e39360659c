//! The clients of a measurement, each in a thread of its own.
//!
//! *Applications* have the timeouts and delays of Java's client, and show what users notice.
//! *Probes* stay with one server and reconnect at once, so they show when the servers accept writes.
//! A *visitor* opens one session after the other.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use roo_testkit::random::Random;
use roo_testkit::servers::pause;
use roo_testkit::session::{Session, SessionExpired};
use roo_testkit::wire::{self, Decoder, Reply, Stat, op};

use super::cluster::IsolatedCluster;
use crate::counter::Counter;

/// The shortest session timeout that servers grant with `tickTime=2000`.
pub(super) const SHORTEST_TIMEOUT_MS: u16 = 4_000;

/// How long an application tries to make its last write.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(25);

/// How often an idle client checks whether the measurement is over.
const IDLE_STEP: Duration = Duration::from_millis(500);

/// The bytes that [`Role::LargeWriter`] writes each second.
const LARGE_VALUE: usize = 200_000;

/// Java's client sleeps for a random part of this before it reconnects, and for all of it when it
/// has tried every server.
const RECONNECT_DELAY_MS: u64 = 1_000;

/// The time between two writes of a probe, which limits the precision of the pause.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// The time between two requests of [`Role::Reader`].
const READ_INTERVAL: Duration = Duration::from_millis(100);

/// The time between two sessions of a visitor.
const VISIT_INTERVAL: Duration = Duration::from_millis(40);

/// Long enough for each client to send its next write, and for all servers to log it.
const SETTLING_TIME: Duration = Duration::from_millis(300);

/// How a client behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// An application that writes at this interval.
    Writer(Duration),
    /// An application that writes enough to notice a slow link.
    LargeWriter,
    /// An application that only pings.
    Idle,
    /// An application that only reads, and knows only one server. Its reads count as
    /// acknowledgements, so it needs a [`Load`] of its own.
    Reader,
    Probe,
}

/// What an application notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Disconnection,
    /// A write was rejected, or its outcome is unknown.
    Error,
}

/// What the clients have seen.
#[derive(Clone, Debug, Default)]
pub(super) struct Observations {
    /// The times of acknowledged writes, in order.
    pub(super) acknowledgements: Vec<Instant>,
    /// How long the requests of probes and visitors have taken since the measurement began.
    pub(super) latencies: Vec<Duration>,
    /// The failures, and the servers at which they happened.
    pub(super) failures: Vec<(u8, Failure)>,
    /// The number of applications whose session has expired.
    pub(super) expired: usize,
    /// The acknowledged writes that were lost, and the writes that took effect twice.
    pub(super) lost_writes: usize,
    /// The latest epoch in which a write was acknowledged.
    pub(super) epoch: i64,
    /// Whether an application couldn't make its last write.
    pub(super) is_unavailable: bool,
}

impl Observations {
    /// How often a failure happened at these servers.
    pub(super) fn count(&self, failure: Failure, servers: &[u8]) -> usize {
        let fits = |(server, other): &&(u8, Failure)| *other == failure && servers.contains(server);
        self.failures.iter().filter(fits).count()
    }

    /// The longest time without an acknowledged write, and when it ended.
    pub(super) fn longest_pause(&self, from: Instant, to: Instant) -> (Duration, Instant) {
        let times = self.acknowledgements.iter().copied();
        let times = times.filter(|time| (from..to).contains(time)).chain([to]);
        let (mut last, mut longest) = (from, (Duration::ZERO, from));
        for time in times {
            longest = longest.max((time - last, time));
            last = time;
        }
        longest
    }
}

#[derive(Default)]
struct Shared {
    is_over: AtomicBool,
    observations: Mutex<Observations>,
}

impl Shared {
    fn observations(&self) -> MutexGuard<'_, Observations> {
        let locked = self.observations.lock();
        locked.unwrap_or_else(PoisonError::into_inner)
    }

    /// Records how long a request takes.
    fn timed<T>(&self, request: impl FnOnce() -> T) -> T {
        let sent = Instant::now();
        let reply = request();
        let latency = sent.elapsed();
        self.observations().latencies.push(latency);
        reply
    }
}

/// The running clients.
pub(super) struct Load {
    timeout_ms: u16,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<()>>>,
}

impl Load {
    /// Prepares for clients with this session timeout.
    pub(super) fn new(timeout_ms: u16) -> Self {
        Self {
            timeout_ms,
            shared: Arc::default(),
            threads: Vec::new(),
        }
    }

    /// Connects a client to a server, and starts it.
    pub(super) fn add(&mut self, cluster: &IsolatedCluster, server: u8, role: Role) -> Result<()> {
        // The clients make the same choices with both kinds of server.
        let mut random = Random::new(self.threads.len() as u64 + 1);
        let mut ids = match role {
            Role::Probe | Role::Reader => Vec::new(),
            Role::Writer(_) | Role::LargeWriter | Role::Idle => cluster.others(server),
        };
        random.shuffle(&mut ids);
        ids.insert(0, server);
        let mut client = Client {
            role,
            node: format!("/counter-{}", self.threads.len()),
            servers: ids
                .iter()
                .map(|id| (*id, cluster.member(*id).address()))
                .collect(),
            current: 0,
            timeout_ms: self.timeout_ms,
            session: new_session(
                cluster.member(server).address(),
                self.timeout_ms,
                random.branch(),
            ),
            has_expired: false,
            counter: Counter::default(),
            random,
            shared: Arc::clone(&self.shared),
        };
        client.session.ensure_node(&client.node)?;
        self.threads.push(thread::spawn(move || client.run()));
        Ok(())
    }

    /// Starts a client that opens a session, pings, writes, and reads what it has written, again
    /// and again. Each of these must succeed.
    pub(super) fn add_visitor(&mut self, server: SocketAddr) -> Result<()> {
        const NODE: &str = "/visitor";
        let mut first = Session::open(server)?;
        first.create(NODE, &[0; 8])?;
        first.close()?;
        let shared = Arc::clone(&self.shared);
        self.threads.push(thread::spawn(move || {
            for visit in (1_u64..).take_while(|_| !shared.is_over.load(Ordering::SeqCst)) {
                let value = visit.to_be_bytes();
                let mut session = shared.timed(|| Session::open(server))?;
                shared.timed(|| session.call(op::PING, &[]))?;
                shared.timed(|| session.set(NODE, &value))?;
                let read = shared.timed(|| session.get(NODE))?;
                ensure!(read == value, "a client doesn't read what it has written");
                session.close()?;
                pause(VISIT_INTERVAL);
            }
            Ok(())
        }));
        Ok(())
    }

    /// What the clients have seen so far.
    pub(super) fn observations(&self) -> MutexGuard<'_, Observations> {
        self.shared.observations()
    }

    /// Lets the writes in progress finish, and allows no others until the result is dropped.
    pub(super) fn suspend(&self) -> impl Drop {
        // Clients need this lock after each write.
        let guard = self.observations();
        pause(SETTLING_TIME);
        guard
    }

    /// Stops the clients. Each application writes once more, which checks its session and its
    /// counter.
    pub(super) fn finish(&mut self) -> Result<Observations> {
        self.shared.is_over.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            let ended = thread.join();
            ended.map_err(|_| anyhow!("a client has panicked"))??;
        }
        Ok(self.observations().clone())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
    }
}

fn new_session(server: SocketAddr, timeout_ms: u16, random: Random) -> Session {
    let mut session = Session::reconnecting(vec![server], timeout_ms.into(), random);
    session.silence_timeout = Duration::from_millis(timeout_ms.into()) * 2 / 3;
    session
}

struct Client {
    role: Role,
    node: String,
    /// The ids and addresses of the servers, in the order in which the client tries them.
    servers: Vec<(u8, SocketAddr)>,
    /// The index of the server that it was last connected to.
    current: usize,
    timeout_ms: u16,
    session: Session,
    has_expired: bool,
    counter: Counter,
    random: Random,
    shared: Arc<Shared>,
}

impl Client {
    fn run(mut self) -> Result<()> {
        let interval = match self.role {
            Role::Writer(interval) => interval,
            Role::Idle => self.timeout() / 3,
            Role::LargeWriter => Duration::from_secs(1),
            Role::Reader => READ_INTERVAL,
            Role::Probe => PROBE_INTERVAL,
        };
        // Clients don't act in step.
        let offset = interval * u32::try_from(self.random.below(100))? / 100;
        self.idle(offset);
        while !self.is_over() {
            if !self.session.is_connected() {
                self.reconnect()?;
                continue;
            }
            if self.role == Role::Idle {
                self.ping()?;
            } else {
                self.request()?;
            }
            self.idle(interval);
        }
        if self.role != Role::Probe {
            self.request_last()?;
        }
        self.shared.observations().lost_writes += usize::try_from(self.counter.wrong)?;
        Ok(())
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }

    /// Waits for this time, or until the connection or the measurement ends.
    fn idle(&mut self, mut time: Duration) {
        while self.session.is_connected() && !time.is_zero() && !self.is_over() {
            self.session.idle(time.min(IDLE_STEP));
            self.record_if_disconnected();
            time = time.saturating_sub(IDLE_STEP);
        }
    }

    fn is_over(&self) -> bool {
        self.shared.is_over.load(Ordering::SeqCst)
    }

    fn request_last(&mut self) -> Result<()> {
        let began = Instant::now();
        while !(self.session.is_connected() && self.request()?) {
            if began.elapsed() > LAST_WRITE_TIMEOUT {
                self.shared.observations().is_unavailable = true;
                break;
            }
            self.reconnect()?;
        }
        Ok(())
    }

    /// Tries each server once, until one accepts the session.
    fn reconnect(&mut self) -> Result<()> {
        let count = self.servers.len();
        for step in 1..=count {
            let (delay, limit) = if self.role == Role::Probe {
                (PROBE_INTERVAL, self.timeout() / 3)
            } else {
                let after_all = if step == count { RECONNECT_DELAY_MS } else { 0 };
                let delay = after_all + self.random.between(0, RECONNECT_DELAY_MS);
                let limit = self.timeout() / u32::try_from(count)?;
                (Duration::from_millis(delay), limit)
            };
            pause(delay);
            let next = (self.current + step) % count;
            match self.session.try_connect(self.servers[next].1, limit, limit) {
                Ok(()) => {
                    self.current = next;
                    break;
                }
                Err(error) if error.is::<SessionExpired>() => self.replace_session(),
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Counts the end of the session, and goes on with a new one.
    fn replace_session(&mut self) {
        if self.role != Role::Probe && !self.has_expired {
            self.shared.observations().expired += 1;
        }
        self.has_expired = true;
        self.session = new_session(
            self.servers[self.current].1,
            self.timeout_ms,
            self.random.branch(),
        );
    }

    fn ping(&mut self) -> Result<()> {
        let response = self.session.try_call(op::PING, &[]);
        self.check_expiry(response)?;
        self.record_if_disconnected();
        Ok(())
    }

    /// Reads or writes, and returns whether that has succeeded.
    fn request(&mut self) -> Result<bool> {
        if self.role == Role::Reader {
            self.read()
        } else {
            self.write()
        }
    }

    fn read(&mut self) -> Result<bool> {
        let response = self.session.try_call(op::GET_DATA, &wire::read(&self.node));
        let has_read = self.check_expiry(response)?.is_some_and(|it| it.error == 0);
        self.record_if_disconnected();
        let mut observations = self.shared.observations();
        observations
            .acknowledgements
            .extend(has_read.then(Instant::now));
        Ok(has_read)
    }

    /// Increments the counter, and returns whether that was acknowledged.
    fn write(&mut self) -> Result<bool> {
        let size = if self.role == Role::LargeWriter {
            LARGE_VALUE
        } else {
            0
        };
        let sent = Instant::now();
        let response = self
            .session
            .try_call(op::SET_DATA, &wire::set(&self.node, &vec![1; size]));
        match self.check_expiry(response)? {
            Some(reply) if reply.error == 0 => {
                let stat = Stat::read(&mut Decoder(&reply.body))?;
                self.counter.record_reply(stat.version);
                let mut observations = self.shared.observations();
                observations.acknowledgements.push(Instant::now());
                observations
                    .latencies
                    .extend((self.role == Role::Probe).then(|| sent.elapsed()));
                observations.epoch = observations.epoch.max(reply.zxid >> 32);
                Ok(true)
            }
            _ => {
                self.counter.record_unknown();
                self.record(Failure::Error);
                self.record_if_disconnected();
                Ok(false)
            }
        }
    }

    fn check_expiry(&mut self, response: Result<Option<Reply>>) -> Result<Option<Reply>> {
        match response {
            Err(error) if error.is::<SessionExpired>() => {
                self.replace_session();
                Ok(None)
            }
            other => other,
        }
    }

    fn record_if_disconnected(&self) {
        if !self.session.is_connected() {
            self.record(Failure::Disconnection);
        }
    }

    fn record(&self, failure: Failure) {
        if self.role != Role::Probe {
            let server = self.servers[self.current].0;
            self.shared.observations().failures.push((server, failure));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_may_lie_between_two_writes_or_last_until_the_end() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let observations = Observations {
            acknowledgements: vec![at(0), at(10), at(11), at(14), at(15)],
            ..Observations::default()
        };
        let pause = |to| observations.longest_pause(at(9), at(to));
        assert_eq!(pause(16), (Duration::from_secs(3), at(14)));
        assert_eq!(pause(20), (Duration::from_secs(5), at(20)));
    }
}
