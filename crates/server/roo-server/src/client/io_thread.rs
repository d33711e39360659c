//! The event loop of an I/O thread. A connection stays on the same thread until it closes.
//!
//! In each round, the thread waits for its sockets or its outbox, reads from the sockets, locks the
//! state and its own data once to take the outbox and serve the packets, writes to the sockets, and
//! passes events to the replica. Only requests that must be ordered go to another thread. The
//! [`Scheduler`] keeps each round short.
//!
//! The *replica* is the state machine that orders writes, on its own thread. It puts replies and
//! watch events into this thread's *outbox*. A *read index* is the zxid that a linearizable read
//! must see, which the leader confirms.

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
use parking_lot::MutexGuard;
use roo_base::buffer_pool::{BufferPool, ShrinkTimer};
use roo_base::limits;
use roo_base::log_limiter::LogLimiter;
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

use crate::client::admin_call::{Call, WordRequest};
use crate::client::connection::Connection;
use crate::client::context::RoundTally;
use crate::client::delays::Delays;
use crate::client::io_thread::auditing::PendingAudits;
use crate::client::io_thread::draining::Drain;
use crate::client::io_thread::replies::{ReplyCounter, count_sent};
use crate::client::limit_warnings::report_close;
use crate::client::listener::Listeners;
use crate::client::reply_cache::ReplyCache;
use crate::client::scheduler::Scheduler;
use crate::client::shared_output::SharedBody;
use crate::shared::Shared;
use crate::shared::inbox::Input;
use crate::shared::io_handle::{ConnectionKey, IoHandle, IoShared, NO_SESSION, Outbox, OutboxItem};
use crate::shared::recent_disconnects::DisconnectedClient;
use crate::shared::tenants::Tenants;

/// How many connections are sent the same watch event at once. Further receivers are deferred, so
/// that the round stays short.
const MAX_IMMEDIATE_RECEIVERS: usize = 16;

/// The waker's token.
pub(crate) const WAKE: Token = Token(usize::MAX);
const CLIENT_PORT: Token = Token(usize::MAX - 1);
const SECURE_PORT: Token = Token(usize::MAX - 2);

/// Longest sleep of an idle thread, which then checks its connections' deadlines.
const MAX_POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay before accepting connections again after a failure.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// An I/O thread: waits for its sockets and serves them in rounds.
pub(crate) struct IoThread {
    index: usize,
    shared: Arc<Shared>,
    poll: Poll,
    sockets: Sockets,
}

/// The listeners and connections of an I/O thread, with its buffers and queues.
struct Sockets {
    index: usize,
    shared: Arc<Shared>,
    config: Arc<ServerConfig>,
    registry: Registry,
    listeners: Listeners,
    /// Selects the I/O thread for the next accepted connection, round-robin.
    next_io: usize,
    connections: Slab<Connection>,
    generation: u32,
    /// When to call `accept` again without waiting for an event. Readiness is edge-triggered, so
    /// waiting connections aren't reported twice.
    accept_at: Option<Time>,
    refusals: LogLimiter,
    /// Connections without a session, as (handshake deadline, slot, generation), oldest first.
    sessionless: VecDeque<(Time, usize, u32)>,
    /// Connections past their handshake deadline, as (slot, generation). They are closed only after
    /// all their input is read: the handshake may have arrived while this thread or the whole
    /// process was suspended.
    overdue: Vec<(usize, u32)>,
    /// When this round began, in the unit of `Clock::now_us`.
    began_us: u64,
    scheduler: Scheduler,
    /// The buffer for all input that is read in this round.
    arena: Box<[u8]>,
    /// Each connection's part of `arena`, as (slot, start, end).
    chunks: Vec<(usize, usize, usize)>,
    events: Vec<Input>,
    buffer_pool: BufferPool,
    outbox_timer: ShrinkTimer,
    cache: ReplyCache,
    chunk_pool: ChunkPool,
    /// The queue of the thread that answers four-letter words.
    words: SyncSender<WordRequest>,
    admin_calls: SyncSender<Call>,
    /// Connections that wait for the request throttle, as (slot, generation), in order of arrival.
    wait_queue: VecDeque<(usize, u32)>,
    /// When to check all connections in `wait_queue` for stale requests.
    next_stale_check: Time,
    tenants: Arc<Tenants>,
    delays: Delays,
    read_indexes: ReadIndexRequests,
    /// How many rounds the next request for a read index has been delayed.
    read_index_delay: u32,
    auditing: PendingAudits,
    /// Set once the server is stopping.
    drain: Option<Drain>,
    /// Bytes used by the connections' buffers and requests in flight.
    buffer_bytes: usize,
    watch_bytes: usize,
    /// The memory usage that this thread last added to the server's total.
    reported_bytes: usize,
}

/// How to wait for the next round.
struct PollPlan {
    /// There is work to do, so don't wait.
    busy: bool,
    /// How long to wait for events.
    timeout: Duration,
    /// A request for a read index is due.
    is_read_index_due: bool,
}

impl IoThread {
    /// Creates the thread with this index. The first one accepts connections for all.
    ///
    /// # Errors
    /// When the listener cannot be registered.
    pub(crate) fn new(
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
            refusals: LogLimiter::for_refusals(),
            sessionless: VecDeque::new(),
            overdue: Vec::new(),
            began_us: 0,
            scheduler: Scheduler::default(),
            arena: vec![0; limits::READ_ROUND_BYTES].into_boxed_slice(),
            chunks: Vec::new(),
            events: Vec::new(),
            buffer_pool: BufferPool::default(),
            outbox_timer: ShrinkTimer::default(),
            cache: ReplyCache::default(),
            chunk_pool: ChunkPool::new(),
            words,
            admin_calls: calls,
            wait_queue: VecDeque::new(),
            next_stale_check: Time(0),
            tenants: Arc::default(),
            delays: Delays::default(),
            read_indexes: ReadIndexRequests::new(index),
            read_index_delay: 0,
            auditing: PendingAudits::default(),
            drain: None,
            buffer_bytes: 0,
            watch_bytes: 0,
            reported_bytes: 0,
        };
        // The active ensemble may give this server client ports that its configuration lacks.
        sockets.apply_pending_changes();
        Ok(Self {
            index,
            shared,
            poll,
            sockets,
        })
    }

    /// Runs until the server stops.
    pub(crate) fn run(mut self) {
        let mut polled = Events::with_capacity(1024);
        while !self.shared.clients.stopping.load(Ordering::Relaxed) {
            self.wait(&mut polled);
            self.sockets.run_round(&polled);
            let is_overloaded = self.sockets.scheduler.is_overloaded();
            // Under overload, the I/O threads occupy every core and never sleep. Yield, or a write
            // would wait for a time slice at each thread that it passes through.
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
    fn run_round(&mut self, polled: &Events) {
        self.began_us = self.shared.clock.now_us();
        let now = self.shared.clock.at(self.began_us);
        for event in polled {
            match event.token() {
                WAKE => {}
                CLIENT_PORT | SECURE_PORT => self.accept_at = Some(now),
                Token(slot) => {
                    if let Some(conn) = self.connections.get_mut(slot) {
                        conn.socket.on_event(event);
                    }
                    self.enqueue(slot);
                }
            }
        }
        self.apply_pending_changes();
        if self.accept_at.is_some_and(|at| at <= now) {
            self.accept_at = None;
            self.accept(Port::Client, now);
            self.accept(Port::Secure, now);
        }
        self.handle_arrivals(now);
        self.find_overdue(now);
        self.advance_wait_queue(now);
        self.resume_delayed(now);
        self.scheduler.begin_round(now);
        if now.0
            < self
                .shared
                .clients
                .full_turns_paused_until
                .load(Ordering::Relaxed)
        {
            self.scheduler.pause_full_turns();
        }
        self.read_sockets(now);
        self.serve(now);
        self.expire_sessionless();
        self.advance_drain(now);
        self.finish_round();
        self.buffer_pool.expire(now);
    }

    fn poll_plan(&self, io: &IoHandle) -> PollPlan {
        let can_admit = !self.wait_queue.is_empty() && self.available_permits() > 0;
        let is_notified =
            io.has_output.load(Ordering::SeqCst) || io.has_arrivals.load(Ordering::SeqCst);
        let busy = can_admit || !self.scheduler.is_idle() || is_notified;
        let timeout = if busy {
            Duration::ZERO
        } else if self.scheduler.has_deferred() {
            // Expensive work is paused after a long read.
            Duration::from_millis(2)
        } else if self.drain.is_some() {
            draining::INTERVAL
        } else if let Some(at) = self.accept_at {
            Duration::from_millis(at.millis_since(self.shared.clock.now()))
        } else if self.wait_queue.is_empty() {
            MAX_POLL_TIMEOUT
        } else {
            self.throttle_stall_time().min(MAX_POLL_TIMEOUT)
        };
        let timeout = self.next_delay().map_or(timeout, |next| next.min(timeout));
        PollPlan {
            busy,
            timeout,
            is_read_index_due: self.read_indexes.is_due(),
        }
    }

    #[allow(clippy::indexing_slicing)]
    fn io_handle(&self) -> &IoHandle {
        &self.shared.clients.io[self.index]
    }

    fn enqueue(&mut self, slot: usize) {
        match self.connections.get(slot) {
            Some(conn) if conn.socket.transport().is_handshaking() && conn.wants_read() => {
                self.scheduler.wake_for_handshake(slot);
            }
            Some(_) => self.scheduler.wake(slot),
            None => {}
        }
    }

    fn throttle_stall_time(&self) -> Duration {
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
    fn advance_wait_queue(&mut self, now: Time) {
        if self.wait_queue.is_empty() {
            return;
        }
        let mut permits = self.available_permits();
        if now >= self.next_stale_check {
            self.next_stale_check = now.after(self.throttle_stall_time());
            permits = self.wait_queue.len();
        }
        for _ in 0..permits {
            let Some((slot, generation)) = self.wait_queue.pop_front() else {
                return;
            };
            if let Some(conn) = self.connections.get_mut(slot)
                && conn.generation == generation
            {
                conn.waits.leave_wait_queue();
                self.enqueue(slot);
            }
        }
    }

    /// Moves the replies and watch events in the outbox to their connections' output buffers.
    fn take_outbox(&mut self, shared: &Shared, io_shared: &mut IoShared, now: Time) {
        let slow_ms = self.config.slow_request_threshold_ms;
        let mut replies = ReplyCounter::new(shared, (now, self.began_us), slow_ms);
        let mut event_sizes = Tally::default();
        let mut outbox = std::mem::take(&mut io_shared.outbox);
        let (mut offset, mut receivers, mut shared_events) = (0, Receivers::default(), None);
        for (slot, generation, item) in outbox.items.drain(..) {
            let (len, key) = (item.size(), slot as usize);
            let bytes = outbox.bytes.get(offset..offset + len).unwrap_or_default();
            offset += len;
            if len > 0 && matches!(item, OutboxItem::SharedEvents { .. }) {
                shared_events = Some(self.cache.share(bytes.to_vec()));
            }
            let conn = self.connections.get_mut(key);
            let Some(conn) = conn.filter(|conn| conn.generation == generation) else {
                if matches!(item, OutboxItem::Reply { .. }) {
                    Counters::inc(&self.shared.stats.counters.stale_replies);
                    self.auditing.record_late_reply((slot, generation), bytes);
                }
                continue;
            };
            if item.is_copied() && !conn.is_closing() {
                self.buffer_bytes += conn.append(bytes, &mut self.buffer_pool);
            }
            match item {
                OutboxItem::SlowCommit { commit_ms, .. } => {
                    replies.add_slow_details(bytes, commit_ms)
                }
                OutboxItem::SharedEvents { count, .. } => {
                    send_shared_events(shared, conn, shared_events.as_ref(), count);
                    self.scheduler.defer(key);
                    continue;
                }
                OutboxItem::FourLetterWord { .. } => {
                    conn.stats.sent.fetch_add(1, Ordering::Relaxed);
                    Counters::inc(&self.shared.stats.counters.packets_sent);
                }
                OutboxItem::Events { .. } => {
                    conn.stats.sent.fetch_add(1, Ordering::Relaxed);
                    event_sizes.add(len.saturating_sub(frame::LENGTH_SIZE) as u64);
                    if receivers.add(bytes) > MAX_IMMEDIATE_RECEIVERS {
                        self.scheduler.defer(key);
                        continue;
                    }
                }
                OutboxItem::Reply { .. } => {
                    let audited = replies.add(conn, bytes);
                    self.auditing.record_reply(audited, bytes);
                }
                OutboxItem::Connected {
                    session,
                    timeout_ms,
                    ..
                } => {
                    replies.add(conn, &[]);
                    shared.clients.abandoned_sessions.lock().resume(session);
                    complete_handshake(io_shared, conn, slot, session, timeout_ms, now);
                }
                OutboxItem::Close { why, flush } => {
                    note_close(shared, &mut self.auditing, conn, why, now);
                    conn.close(flush);
                }
            }
            self.enqueue(key);
        }
        replies.publish();
        if event_sizes.count > 0 {
            let bytes = &shared.stats.counters.watch_bytes;
            count_sent(&shared.stats, event_sizes.count, &event_sizes, bytes);
        }
        self.reuse_outbox(outbox, io_shared, now);
    }

    fn reuse_outbox(&mut self, mut outbox: Outbox, io_shared: &mut IoShared, now: Time) {
        outbox.bytes.clear();
        if outbox.bytes.capacity() <= limits::READ_ROUND_BYTES && !self.outbox_timer.is_due(now) {
            io_shared.outbox = outbox;
        }
    }

    /// Call this once a connection has no more watches.
    fn report_end_of_watches(&mut self, slot: usize) {
        let (state, Some(conn)) = (
            self.shared.state.read_any_time(),
            self.connections.get(slot),
        ) else {
            return;
        };
        // Report nothing while a transaction is partly applied: the connection may already have got
        // events beyond `last_zxid`.
        if !state.is_mid_transaction() {
            let key = ConnectionKey {
                io: self.index,
                slot: slot_of(slot),
                generation: conn.generation,
            };
            let (conn, session, zxid) = (key.conn(), conn.session.id(), state.last_zxid());
            self.events.push(Input::Event(Event::WatchesEnded {
                conn,
                session,
                zxid,
            }));
        }
    }

    /// Drops a dead connection, unless its watches take more than this round to remove.
    fn drop_in_steps(&mut self, slot: usize) {
        const WATCHES_PER_STEP: usize = 10_000;
        let mut io_shared = self.io_handle().shared.lock();
        let had_watches = io_shared.watches.count_of(WatcherId(slot_of(slot))) > 0;
        let has_more = io_shared
            .watches
            .remove_some(WatcherId(slot_of(slot)), WATCHES_PER_STEP);
        let watch_bytes = io_shared.watches.bytes();
        MutexGuard::unlock_fair(io_shared);
        self.watch_bytes = watch_bytes;
        if has_more {
            self.enqueue(slot);
        } else {
            if had_watches {
                self.report_end_of_watches(slot);
            }
            self.drop_connection(slot);
        }
    }

    fn drop_connection(&mut self, slot: usize) {
        let Some(mut conn) = self.connections.try_remove(slot) else {
            return;
        };
        if let Err(error) = conn.socket.deregister(&self.registry) {
            tracing::debug!(%error, "cannot stop watching a client's socket");
        }
        let shared = &self.shared;
        if conn.socket.is_at_eof() {
            Counters::inc(&shared.stats.counters.connection_drop_count);
        }
        if conn.waits.is_held_by_global_limit() {
            shared
                .clients
                .held_connections
                .fetch_sub(1, Ordering::Relaxed);
        }
        self.buffer_bytes -= conn.budget.accounted_bytes;
        self.scheduler.forget(slot);
        self.delays.awaiting_lease.remove(&slot);
        let key = ConnectionKey {
            io: self.index,
            slot: slot_of(slot),
            generation: conn.generation,
        };
        // A client that sees the end may connect again at once, and this connection mustn't count then.
        shared.clients.connections.lock().remove(&key.conn().0);
        self.release_address(conn.peer.ip());
        conn.shut_down(&mut self.arena);
        let large_bytes = conn.in_flight.iter().map(|pending| pending.large_bytes);
        let large_bytes = large_bytes.sum();
        shared
            .clients
            .remove_outstanding(conn.in_flight.len(), large_bytes);
        self.auditing.on_disconnect(
            (slot_of(slot), conn.generation),
            shared.clock.now(),
            &mut conn.in_flight,
        );
        record_disconnect(shared, &conn, key);
        {
            let state = shared.state.read_any_time();
            let mut io_shared = shared.clients.io[self.index].shared.lock();
            io_shared.watches.remove_watcher(WatcherId(slot_of(slot)));
            self.tenants
                .publish_watch_counts(self.index, &mut io_shared.watches);
            let mut last_activity = None;
            if let Some(client) = io_shared.clients.get_mut(slot) {
                last_activity = Some((client.session, client.last_active));
                client.generation = 0;
                client.session = NO_SESSION;
                client.set_ids(Arc::from([]));
            }
            io_shared
                .touched_disconnected
                .extend(last_activity.filter(|(session, _)| *session != NO_SESSION));
            drop(io_shared);
            drop(state);
        }
        self.events.push(Input::Event(Event::Disconnected {
            conn: key.conn(),
            session: conn.session.id(),
        }));
        self.linger(conn);
    }
}

/// Counts consecutive outbox items with the same watch event. Sending one is cheap, but an event
/// may have thousands of receivers.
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

/// Adds `count` events to a connection's output, if possible without a copy.
fn send_shared_events(
    shared: &Shared,
    conn: &mut Connection,
    events: Option<&Arc<SharedBody>>,
    count: usize,
) {
    let Some(events) = events.filter(|_| !conn.is_closing()) else {
        return;
    };
    conn.append_shared(events);
    conn.stats.sent.fetch_add(count as u64, Ordering::Relaxed);
    let counters = &shared.stats.counters;
    Counters::add(&counters.packets_sent, count);
    Counters::add(
        &counters.watch_bytes,
        events.bytes().len() - count * frame::LENGTH_SIZE,
    );
}

/// Records in the log and the audit log that the replica is closing a connection.
fn note_close(
    shared: &Shared,
    auditing: &mut PendingAudits,
    conn: &mut Connection,
    why: CloseReason,
    now: Time,
) {
    tracing::debug!(peer = %conn.peer, session = %conn.session, ?why, "close");
    report_close(shared, conn, why, now);
    if conn.session.id() == NO_SESSION {
        // The replica has refused the handshake.
        conn.session.on_closed();
    }
    if matches!(why, CloseReason::NotServing | CloseReason::LeaseLapsed) {
        // The replica has abandoned the requests in flight, so their outcome is unknown.
        auditing.abandon(conn.in_flight.iter_mut());
    }
}

/// Adds the counts of a round to the server's statistics.
fn publish_round_stats(shared: &Shared, tally: &RoundTally, began_us: u64) {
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
        let immediate_reads = reads - tally.waited;
        if immediate_reads > 0 {
            stats.latency.add_many(took, immediate_reads);
            stats.read_latency.add_many(took, immediate_reads);
        }
        count_sent(stats, reads, &tally.replies, &stats.counters.response_bytes);
    }
}

#[allow(clippy::cast_possible_truncation)] // Memory limits the number of connections.
const fn slot_of(slot: usize) -> u32 {
    slot as u32
}

fn complete_handshake(
    io_shared: &mut IoShared,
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
    conn.begin_session(session, timeout_ms);
    if let Some(client) = io_shared.clients.get_mut(slot as usize) {
        client.session = session;
    }
    io_shared.touch(slot, now);
}

/// Remembers a client whose connection has ended, and the session that it leaves behind.
fn record_disconnect(shared: &Shared, conn: &Connection, key: ConnectionKey) {
    let io = shared.clients.io.get(key.io);
    let last_contact = io.and_then(|io| Some(io.shared.lock().client(key)?.last_active));
    shared.clients.recent_disconnects.add(DisconnectedClient {
        last_contact,
        session: conn.session.id(),
        address: conn.peer,
        ids: Arc::clone(conn.identity.ids()),
    });
    if let Some((key, timeout)) = conn.session.left_behind(key.conn()) {
        let expiry = shared.clock.now().after(timeout);
        shared
            .clients
            .abandoned_sessions
            .lock()
            .add(key, conn.peer.ip(), expiry);
    }
}
