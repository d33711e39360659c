//! The event loop of an I/O thread. A connection stays on the same thread until it closes.
//!
//! In each round, the thread waits for its sockets or its outbox, reads from the sockets, locks the
//! state and its own data once to take the outbox and serve the packets, writes to the sockets, and
//! passes events to the replica. Only requests that must be ordered go to another thread. The
//! [`Scheduler`] keeps each round short.

mod accepting;
mod auditing;
mod delays;
mod draining;
mod memory_limit;
mod ports;
mod read_index;
mod replies;
mod tls;
mod turns;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use mio::{Events, Interest, Poll, Registry, Token};
use roo_base::buffer_pool::{BufferPool, ShrinkTimer};
use roo_base::limits;
use roo_config::ServerConfig;
use roo_config::port::Port;
use roo_proto::chunk_pool::ChunkPool;
use roo_proto::frame;
use roo_proto::ids::{SessionId, Time};
use roo_replica::effect::CloseReason;
use roo_replica::event::Event;
use roo_replica::read_index::ReadIndexRequests;
use roo_state::watch::WatcherId;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::Tally;
use slab::Slab;

use crate::client::administration::{Call, WordRequest};
use crate::client::admission::Delays;
use crate::client::connection::{Connection, Phase};
use crate::client::io_thread::auditing::PendingAudits;
use crate::client::io_thread::draining::Drain;
use crate::client::io_thread::replies::{ReplyCounter, count_sent};
use crate::client::limit_warnings::report_close;
use crate::client::listener::Listeners;
use crate::client::reply_cache::ReplyCache;
use crate::client::scheduler::Scheduler;
use crate::client::serving::RoundTally;
use crate::client::transport::Transport;
use crate::security::log_budget::LogBudget;
use crate::shared::Shared;
use crate::shared::inbox::Input;
use crate::shared::io_handle::{ConnectionKey, IoHandle, IoShared, NO_SESSION, OutboxItem};
use crate::shared::recent_disconnects::DisconnectedClient;
use crate::shared::tenants::Tenants;

/// Connections of a thread that get the same watch event in a light turn.
const LIGHT_RECEIVERS: usize = 16;

/// The waker's token.
pub const WAKE: Token = Token(usize::MAX);
const CLIENT_PORT: Token = Token(usize::MAX - 1);
const SECURE_PORT: Token = Token(usize::MAX - 2);

/// Longest sleep of an idle thread, which then checks its connections' deadlines.
const IDLE: Duration = Duration::from_secs(1);

/// Delay before accepting connections again after a failure.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// An I/O thread: waits for its sockets and serves them in rounds.
pub struct IoThread {
    index: usize,
    shared: Arc<Shared>,
    poll: Poll,
    sockets: Sockets,
}

/// The sockets of a thread; see the module.
struct Sockets {
    index: usize,
    shared: Arc<Shared>,
    config: Arc<ServerConfig>,
    registry: Registry,
    listeners: Listeners,
    next_io: usize,
    connections: Slab<Connection>,
    generation: u32,
    /// When to accept connections again without an event: the system reports each new connection
    /// only once.
    accept_at: Option<Time>,
    refusals: LogBudget,
    /// Connections without a session and their handshake deadlines, oldest first.
    sessionless: VecDeque<(Time, usize, u32)>,
    /// Connections past their deadline. They are closed only after all their input is read: the
    /// handshake may have arrived while this thread or the whole process was suspended.
    overdue: Vec<(usize, u32)>,
    /// When this round began, in the unit of `Clock::now_us`.
    began_us: u64,
    scheduler: Scheduler,
    /// The input of this round, and which part belongs to which connection.
    arena: Box<[u8]>,
    chunks: Vec<(usize, usize, usize)>,
    events: Vec<Input>,
    spare: BufferPool,
    outbox_timer: ShrinkTimer,
    cache: ReplyCache,
    chunk_pool: ChunkPool,
    words: SyncSender<WordRequest>,
    calls: SyncSender<Call>,
    /// Connections whose next request waits for other clients' requests, in order of arrival, and
    /// when to check all of them again.
    line: VecDeque<(usize, u32)>,
    next_look: Time,
    tenants: Arc<Tenants>,
    delays: Delays,
    read_indexes: ReadIndexRequests,
    /// How many rounds the next request for a read index has been delayed.
    read_index_delay: u32,
    auditing: PendingAudits,
    /// Set once the server is stopping.
    drain: Option<Drain>,
    /// Bytes used by the connections' buffers and requests in flight, and by their watches.
    buffer_bytes: usize,
    watch_bytes: usize,
    /// The sum of both that was last added to the server's total.
    shown_bytes: usize,
}

/// How to wait for the next round.
struct PollPlan {
    /// There is work to do, so don't wait.
    busy: bool,
    /// How long to wait for events.
    timeout: Duration,
    /// A request for a read index is due.
    asks: bool,
}

impl IoThread {
    /// Creates the thread with this index. The first one accepts connections for all.
    ///
    /// # Errors
    /// When the listener cannot be registered.
    pub fn new(
        index: usize,
        shared: Arc<Shared>,
        config: Arc<ServerConfig>,
        poll: Poll,
        mut listeners: Listeners,
        (words, calls): (SyncSender<WordRequest>, SyncSender<Call>),
    ) -> io::Result<Self> {
        let registry = poll.registry().try_clone()?;
        for (listener, token) in [
            (&mut listeners.client, CLIENT_PORT),
            (&mut listeners.secure, SECURE_PORT),
        ] {
            if let Some(listener) = listener {
                registry.register(listener, token, Interest::READABLE)?;
            }
        }
        let mut sockets = Sockets {
            index,
            shared: Arc::clone(&shared),
            config,
            registry,
            listeners,
            next_io: 0,
            connections: Slab::new(),
            generation: 0,
            accept_at: None,
            refusals: LogBudget::default(),
            sessionless: VecDeque::new(),
            overdue: Vec::new(),
            began_us: 0,
            scheduler: Scheduler::default(),
            arena: vec![0; limits::READ_ROUND_BYTES].into_boxed_slice(),
            chunks: Vec::new(),
            events: Vec::new(),
            spare: BufferPool::default(),
            outbox_timer: ShrinkTimer::default(),
            cache: ReplyCache::default(),
            chunk_pool: ChunkPool::new(),
            words,
            calls,
            line: VecDeque::new(),
            next_look: Time(0),
            tenants: Arc::default(),
            delays: Delays::default(),
            read_indexes: ReadIndexRequests::new(index),
            read_index_delay: 0,
            auditing: PendingAudits::default(),
            drain: None,
            buffer_bytes: 0,
            watch_bytes: 0,
            shown_bytes: 0,
        };
        // The ensemble in force may have ports that the configuration lacks.
        sockets.take_replacements();
        Ok(Self {
            index,
            shared,
            poll,
            sockets,
        })
    }

    /// Runs until the server stops.
    pub fn run(mut self) {
        let mut polled = Events::with_capacity(1024);
        while !self.shared.clients.stopping.load(Ordering::Relaxed) {
            self.wait(&mut polled);
            self.sockets.round(&polled);
            let is_overloaded = self.sockets.scheduler.is_overloaded();
            // In a storm, the I/O threads occupy every core, and never sleep. The threads that
            // writes pass through would wait for a time slice at each step.
            if is_overloaded && self.shared.clients.outstanding.load(Ordering::Relaxed) > 0 {
                std::thread::yield_now();
            }
        }
        self.sockets.end_audit();
    }

    fn wait(&mut self, polled: &mut Events) {
        let io = Arc::clone(&self.shared.clients.io[self.index]);
        io.parked.store(true, Ordering::SeqCst);
        let poll_plan = self.sockets.poll_plan(&io);
        self.poll(polled, &poll_plan);
        io.parked.store(false, Ordering::SeqCst);
    }
}

impl Sockets {
    fn round(&mut self, polled: &Events) {
        self.began_us = self.shared.clock.now_us();
        let now = self.shared.clock.at(self.began_us);
        for event in polled {
            match event.token() {
                WAKE => {}
                CLIENT_PORT | SECURE_PORT => self.accept_at = Some(now),
                Token(slot) => {
                    if let Some(conn) = self.connections.get_mut(slot) {
                        conn.readable |= event.is_readable() || event.is_read_closed();
                        conn.hung_up |= event.is_read_closed();
                    }
                    self.enqueue(slot);
                }
            }
        }
        self.take_replacements();
        if self.accept_at.is_some_and(|at| at <= now) {
            self.accept_at = None;
            self.accept(Port::Client, now);
            self.accept(Port::Secure, now);
        }
        self.adopt(now);
        self.find_overdue(now);
        self.advance_line(now);
        self.end_delays(now);
        self.scheduler.begin_round(now);
        self.read_sockets(now);
        self.serve(now);
        self.expire_sessionless();
        self.advance_drain(now);
        self.finish();
        self.spare.expire(now);
    }

    fn poll_plan(&self, io: &IoHandle) -> PollPlan {
        let can_admit = !self.line.is_empty() && self.available_permits() > 0;
        let is_told =
            io.has_output.load(Ordering::SeqCst) || io.has_arrivals.load(Ordering::SeqCst);
        let busy = can_admit || !self.scheduler.is_idle() || is_told;
        let timeout = if busy {
            Duration::ZERO
        } else if self.drain.is_some() {
            draining::INTERVAL
        } else if let Some(at) = self.accept_at {
            Duration::from_millis(at.millis_since(self.shared.clock.now()))
        } else if self.line.is_empty() {
            IDLE
        } else {
            self.stall().min(IDLE)
        };
        let timeout = self.next_delay().map_or(timeout, |next| next.min(timeout));
        PollPlan {
            busy,
            timeout,
            asks: self.read_indexes.is_due(),
        }
    }

    #[allow(clippy::indexing_slicing)]
    fn own(&self) -> &IoHandle {
        &self.shared.clients.io[self.index]
    }

    fn enqueue(&mut self, slot: usize) {
        match self.connections.get(slot) {
            Some(conn) if conn.transport.is_handshaking() && conn.wants_read() => {
                self.scheduler.wake_for_handshake(slot);
            }
            Some(_) => self.scheduler.wake(slot),
            None => {}
        }
    }

    fn stall(&self) -> Duration {
        Duration::from_millis(self.config.request_throttle.stall_time_ms.max(1))
    }

    /// How many more requests the request throttle admits.
    fn available_permits(&self) -> usize {
        let outstanding = self.shared.clients.outstanding.load(Ordering::Relaxed);
        let limit = self.config.request_throttle.max_requests;
        limit.saturating_sub(outstanding)
    }

    /// Resumes as many waiting connections as the request throttle admits. At regular intervals it
    /// checks all of them, because requests may have become stale.
    fn advance_line(&mut self, now: Time) {
        if self.line.is_empty() {
            return;
        }
        let mut permits = self.available_permits();
        if now >= self.next_look {
            self.next_look = now.after(self.stall());
            permits = self.line.len();
        }
        for _ in 0..permits {
            let Some((slot, generation)) = self.line.pop_front() else {
                return;
            };
            if let Some(conn) = self.connections.get_mut(slot)
                && conn.generation == generation
            {
                conn.in_line = false;
                self.enqueue(slot);
            }
        }
    }

    fn take_outbox(&mut self, shared: &Shared, own: &mut IoShared, now: Time) {
        let slow_ms = self.config.slow_request_threshold_ms;
        let mut answers = ReplyCounter::new(shared, (now, self.began_us), slow_ms);
        let mut event_sizes = Tally::default();
        let mut outbox = std::mem::take(&mut own.outbox);
        let mut at = 0;
        let mut receivers = Receivers::default();
        for (slot, generation, item) in outbox.items.drain(..) {
            let len = item.size();
            let bytes = outbox.bytes.get(at..at + len).unwrap_or_default();
            at += len;
            let key = slot as usize;
            let conn = self.connections.get_mut(key);
            let Some(conn) = conn.filter(|conn| conn.generation == generation) else {
                if matches!(item, OutboxItem::Reply { .. }) {
                    Counters::inc(&self.shared.stats.counters.stale_replies);
                    self.auditing.record_late_reply((slot, generation), bytes);
                }
                continue;
            };
            if let OutboxItem::SlowCommit { commit_ms, .. } = item {
                answers.explain(bytes, commit_ms);
                continue;
            }
            if conn.phase != Phase::Dead && conn.phase != Phase::Flushing {
                conn.output(&mut self.spare).extend_from_slice(bytes);
            }
            match item {
                OutboxItem::SlowCommit { .. } => {}
                OutboxItem::FourLetterWord { .. } => {
                    conn.stats.sent.fetch_add(1, Ordering::Relaxed);
                    Counters::inc(&self.shared.stats.counters.packets_sent);
                }
                OutboxItem::Events { .. } => {
                    conn.stats.sent.fetch_add(1, Ordering::Relaxed);
                    event_sizes.add(len.saturating_sub(frame::LENGTH_SIZE) as u64);
                    if receivers.add(bytes) > LIGHT_RECEIVERS {
                        self.scheduler.defer(key);
                        continue;
                    }
                }
                OutboxItem::Reply { .. } => {
                    let audited = answers.add(conn, bytes);
                    self.auditing.record_reply(audited, bytes);
                }
                OutboxItem::Connected {
                    session,
                    timeout_ms,
                    ..
                } => {
                    answers.add(conn, &[]);
                    connected(own, conn, slot, session, timeout_ms, now);
                }
                OutboxItem::Close { why, flush } => {
                    note_close(shared, &mut self.auditing, conn, why, now);
                    conn.close(flush);
                }
            }
            self.enqueue(key);
        }
        answers.show();
        if event_sizes.count > 0 {
            let bytes = &shared.stats.counters.watch_bytes;
            count_sent(&shared.stats, event_sizes.count, &event_sizes, bytes);
        }
        outbox.bytes.clear();
        if outbox.bytes.capacity() <= limits::READ_ROUND_BYTES && !self.outbox_timer.is_due(now) {
            own.outbox = outbox;
        }
    }

    fn drop_connection(&mut self, slot: usize) {
        let Some(mut conn) = self.connections.try_remove(slot) else {
            return;
        };
        if let Err(error) = conn.stream.unwatch(&self.registry) {
            tracing::debug!(%error, "cannot stop watching a client's socket");
        }
        let shared = &self.shared;
        if conn.at_end {
            Counters::inc(&shared.stats.counters.connection_drop_count);
        }
        if conn.held {
            shared.clients.held.fetch_sub(1, Ordering::Relaxed);
        }
        self.buffer_bytes -= conn.budget.counted;
        self.scheduler.forget(slot);
        self.delays.awaiting_lease.remove(&slot);
        drain_and_close(&mut conn, &mut self.arena);
        let large_bytes = conn.in_flight.iter().map(|pending| pending.large_bytes);
        let large_bytes = large_bytes.sum();
        shared.clients.release(conn.in_flight.len(), large_bytes);
        self.auditing.leave(
            (slot_of(slot), conn.generation),
            shared.clock.now(),
            &mut conn.in_flight,
        );
        let key = ConnectionKey {
            io: self.index,
            slot: slot_of(slot),
            generation: conn.generation,
        };
        shared.clients.connections.lock().remove(&key.conn().0);
        shared.clients.recent_disconnects.add(DisconnectedClient {
            session: conn.session,
            address: conn.peer,
            ids: Arc::clone(&conn.ids),
        });
        {
            let state = shared.state.read();
            let mut own = shared.clients.io[self.index].shared.lock();
            own.watches.remove_watcher(WatcherId(slot_of(slot)));
            self.tenants.show_watches(self.index, &mut own.watches);
            let mut heard = None;
            if let Some(peer) = own.clients.get_mut(slot) {
                heard = Some((peer.session, peer.last_heard));
                peer.generation = 0;
                peer.session = NO_SESSION;
                peer.ids = Arc::from([]);
            }
            own.touched_gone
                .extend(heard.filter(|(session, _)| *session != NO_SESSION));
            drop(own);
            drop(state);
        }
        self.events.push(Input::Event(Event::Disconnected {
            conn: key.conn(),
            session: conn.session,
        }));
        self.forget_address(conn.peer.ip());
        self.linger(conn);
    }
}

/// Counts the consecutive receivers of the same watch event. Each write is cheap, but there may be
/// thousands.
#[derive(Default)]
struct Receivers<'a> {
    event: &'a [u8],
    count: usize,
}

impl<'a> Receivers<'a> {
    fn add(&mut self, event: &'a [u8]) -> usize {
        if event != self.event {
            *self = Self { event, count: 0 };
        }
        self.count += 1;
        self.count
    }
}

/// Tells the log and the audit log that the replica closes a connection.
fn note_close(
    shared: &Shared,
    auditing: &mut PendingAudits,
    conn: &mut Connection,
    why: CloseReason,
    now: Time,
) {
    tracing::debug!(peer = %conn.peer, session = %conn.session, ?why, "close");
    report_close(shared, conn, why, now);
    if matches!(why, CloseReason::NotServing | CloseReason::LeaseLapsed) {
        // The replica has given up all requests.
        auditing.lose(conn.in_flight.iter_mut());
    }
}

/// Adds the counts of a round to the server's statistics.
fn account(shared: &Shared, tally: &RoundTally, began_us: u64) {
    let stats = &shared.stats;
    let received = &stats.counters.packets_received;
    received.fetch_add(tally.received, Ordering::Relaxed);
    if tally.writes > 0 {
        let writes = &stats.counters.prep_processor_request_queued;
        writes.fetch_add(tally.writes, Ordering::Relaxed);
    }
    let reads = tally.replies.count;
    if reads > 0 {
        let clock = &shared.clock;
        let now_us = clock.now_us();
        let took = clock.at(now_us).millis_since(clock.at(began_us));
        for (operation, reads) in tally.reads.iter().enumerate() {
            if *reads > 0 {
                let took_us = now_us.saturating_sub(began_us);
                stats.request_durations.add(operation, took_us, *reads);
            }
        }
        let at_once = reads - tally.waited;
        if at_once > 0 {
            stats.latency.add_many(took, at_once);
            stats.read_latency.add_many(took, at_once);
        }
        count_sent(stats, reads, &tally.replies, &stats.counters.response_bytes);
    }
}

/// Discards unread input before closing. Otherwise the kernel would reset the connection, and the
/// client could lose the last replies.
fn drain_and_close(conn: &mut Connection, scratch: &mut [u8]) {
    if let Transport::Tls(tls) = &mut conn.transport {
        tls.close(&mut conn.stream);
    }
    if conn.stream.finish().is_err() {
        return;
    }
    let mut budget = limits::READ_ROUND_BYTES;
    conn.readable = true;
    while conn.readable && budget > 0 {
        let n = conn.read(scratch);
        budget = budget.saturating_sub(n.max(1));
    }
}

#[allow(clippy::cast_possible_truncation)] // Memory limits the number of connections.
const fn slot_of(slot: usize) -> u32 {
    slot as u32
}

/// Counts a connection that is closed because its server hasn't heard from a leader.
pub(super) fn report_lapsed_lease(shared: &Shared, now: Time) {
    Counters::inc(&shared.stats.counters.lease_lapsed);
    if shared.clients.lease_warning.is_due(now) {
        tracing::warn!(
            "closing clients, so that they can reach another server before their sessions expire: \
             this server has had no contact with a quorum for too long"
        );
    }
}

fn connected(
    own: &mut IoShared,
    conn: &mut Connection,
    slot: u32,
    session: SessionId,
    timeout_ms: i32,
    now: Time,
) {
    if session == NO_SESSION {
        conn.end();
        return;
    }
    if conn.phase == Phase::AwaitAnswer {
        conn.phase = Phase::Serving;
    }
    conn.session = session;
    conn.stats.session.store(session.0, Ordering::Relaxed);
    conn.stats.timeout_ms.store(timeout_ms, Ordering::Relaxed);
    if let Some(peer) = own.clients.get_mut(slot as usize) {
        peer.session = session;
    }
    own.touch(slot, now);
}
