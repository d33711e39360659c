//! The phases of one round of an I/O thread's event loop: read from the sockets, serve the requests
//! while the state is locked, and send the output.
//!
//! Each connection is served in a *turn*. A *light turn* only allows cheap requests. Expensive work
//! needs a *full turn*, which is charged to the round's work budget; if that is used up, the
//! connection is *deferred* to a later round.
//!
//! The *outbox* holds the replies and watch events that other threads have left for this thread's
//! connections.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use roo_base::limits;
use roo_base::memory::ListPermit;
use roo_proto::ids::Time;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::histogram::ValueBatcher;

use super::{Sockets, publish_round_stats, slot_of, tls};
use crate::client::connection::{Connection, Phase};
use crate::client::context::{RoundTally, ServeContext};
use crate::client::dialect::Dialect;
use crate::client::scheduler::Scheduler;
use crate::client::transport::Transport;
use crate::client::work_budget;
use crate::shared::io_handle::{ConnectionKey, IoHandle};

/// The bytes of the shared read buffer that are reserved for each connection in the round.
const READ_RESERVE_BYTES: usize = 1024;

/// Work that an I/O thread does before it releases the state's lock, in units of about 10 ns.
const LOCKED_WORK: usize = 200_000;

impl Sockets {
    /// Reads from the readable sockets of the round into one buffer.
    pub(super) fn read_sockets(&mut self, now: Time) {
        let mut offset = 0;
        let slots = self.scheduler.round();
        for (index, slot) in slots.iter().enumerate() {
            let conn = self.connections.get_mut(*slot);
            let Some(conn) = conn.filter(|conn| conn.wants_read()) else {
                continue;
            };
            let reserved = (slots.len() - 1 - index) * READ_RESERVE_BYTES;
            let end =
                (offset + limits::READ_STEP_BYTES).min(self.arena.len().saturating_sub(reserved));
            let Some(buffer) = self.arena.get_mut(offset..end).filter(|it| !it.is_empty()) else {
                continue;
            };
            if conn.dialect().is_some_and(Dialect::has_block) {
                conn.translate(&[]);
                continue;
            }
            let n = match conn.socket.transport() {
                Transport::Plain => conn.read(buffer),
                Transport::Undetermined | Transport::Tls(_) => {
                    let key = ConnectionKey {
                        io: self.index,
                        slot: slot_of(*slot),
                        generation: conn.generation,
                    };
                    tls::read(&self.shared, key.conn(), conn, buffer, now)
                }
            };
            if conn.dialect().is_some() {
                conn.translate(buffer.get(..n).unwrap_or_default());
                Counters::add(&self.shared.stats.counters.bytes_received_count, n);
            } else if n > 0 {
                self.chunks.push((*slot, offset, offset + n));
                Counters::add(&self.shared.stats.counters.bytes_received_count, n);
                offset += n;
            }
        }
    }

    /// Takes the outbox and serves the round's requests, with the state locked.
    pub(super) fn serve(&mut self, now: Time) {
        let io = Arc::clone(&self.shared.clients.io[self.index]);
        let has_work = io.has_output.swap(false, Ordering::SeqCst)
            || !self.chunks.is_empty()
            || self.scheduler.has_deferred()
            || self.has_inputs();
        if has_work {
            let mut next = (0, 0);
            while self.serve_some(&io, now, &mut next) {}
            self.chunks.clear();
        }
    }

    /// Locks the state and serves connections until each has had its turn or the lock has been held
    /// for too long. Between two calls, committed transactions can be applied. `next` is where to
    /// resume: (index in `chunks`, index in the round's connections). Returns whether work remains.
    fn serve_some(&mut self, io: &IoHandle, now: Time, next: &mut (usize, usize)) -> bool {
        let shared = Arc::clone(&self.shared);
        let state = shared.state.read_any_time();
        let mut io_shared = io.shared.lock();
        self.wake_confirmed_reads(io);
        self.take_outbox(&shared, &mut io_shared, now);
        self.scheduler.admit(limits::ROUND_CONNECTIONS);
        self.update_tenants(&state, &mut io_shared);
        let mut context = ServeContext {
            shared: &shared,
            config: &self.config,
            state: &state,
            router: shared.router(),
            io: &mut io_shared,
            io_index: self.index,
            now,
            now_us: self.began_us,
            events: &mut self.events,
            buffer_pool: &mut self.buffer_pool,
            cache: &mut self.cache,
            chunk_pool: &mut self.chunk_pool,
            words: &self.words,
            admin_calls: &self.admin_calls,
            wait_queue: &mut self.wait_queue,
            tenants: (!self.tenants.is_empty()).then_some(&self.tenants),
            delays: &mut self.delays,
            read_indexes: &mut self.read_indexes,
            stall_times: ValueBatcher::new(&shared.stats.request_throttle_queue_time),
            tally: RoundTally::default(),
            work: 0,
            full_turn: None,
            is_memory_low: shared.memory.is_low(),
        };
        let (connections, scheduler) = (&mut self.connections, &mut self.scheduler);
        while let Some((slot, from, to)) = self.chunks.get(next.0).copied()
            && context.work < LOCKED_WORK
        {
            next.0 += 1;
            if let (Some(conn), Some(bytes)) = (connections.get_mut(slot), self.arena.get(from..to))
            {
                first_turn(&mut context, scheduler, slot, conn, bytes);
            }
        }
        while let Some(slot) = scheduler.round().get(next.1).copied()
            && context.work < LOCKED_WORK
        {
            next.1 += 1;
            if let Some(conn) = connections.get_mut(slot).filter(|it| !it.input.is_empty()) {
                first_turn(&mut context, scheduler, slot, conn, &[]);
            }
        }
        let more = next.0 < self.chunks.len() || next.1 < scheduler.round().len();
        while !more && let Some((slot, work)) = scheduler.next_full_turn() {
            if let Some(conn) = connections.get_mut(slot) {
                deferred_turn(&mut context, scheduler, slot, conn, work);
            }
        }
        let tally = std::mem::take(&mut context.tally);
        drop(context);
        self.count_watches(&mut io_shared);
        drop(io_shared);
        drop(state);
        publish_round_stats(&shared, &tally, self.began_us);
        more
    }

    /// Whether a connection in this round has input that hasn't been served.
    pub(super) fn has_inputs(&self) -> bool {
        self.scheduler.round().iter().any(|slot| {
            let conn = self.connections.get(*slot);
            conn.is_some_and(|conn| !conn.input.is_empty())
        })
    }

    /// Sends pending output, closes dead connections, and passes the round's events to the replica.
    pub(super) fn finish_round(&mut self) {
        self.write_audit_lines();
        for slot in self.scheduler.end_round() {
            let Some(conn) = self.connections.get_mut(slot) else {
                continue;
            };
            let unsent = conn.output.unsent();
            let mut may_send = std::mem::take(&mut conn.budget.had_full_turn)
                || unsent <= limits::LIGHT_OUTPUT_BYTES;
            if !may_send && self.scheduler.unused_budget().is_some() {
                self.scheduler
                    .charge(slot, work_budget::work_of_write(unsent), true);
                may_send = true;
            }
            conn.budget.is_sending = !may_send || conn.flush(&mut self.buffer_pool);
            let memory = conn.memory();
            let counted = std::mem::replace(&mut conn.budget.accounted_bytes, memory);
            self.buffer_bytes = self.buffer_bytes - counted + memory;
            let is_open = conn.phase() != Phase::Dead;
            let list_bytes = conn
                .budget
                .list_permit
                .as_ref()
                .map_or(0, ListPermit::bytes);
            if is_open && conn.output.unsent() > self.config.memory.unread_output + list_bytes {
                Counters::inc(&self.shared.stats.counters.connection_write_queue_max);
                tracing::warn!(peer = %conn.peer, session = %conn.session, "closed a client: its unread replies and events exceed their share of memoryLimitBytes");
                conn.kill();
            }
            let has_slow_reader = conn.has_slow_reader(self.config.memory.unread_replies);
            if !has_slow_reader && conn.budget.listing.is_none() {
                conn.budget.list_permit = None;
            }
            let is_deferred = conn.budget.is_exhausted || conn.budget.is_sending;
            let mut should_requeue = conn.wants_read();
            if is_deferred {
                self.scheduler.defer(slot);
            } else if conn.waits.is_paused_without_wake_up()
                && conn.in_flight.is_empty()
                && !has_slow_reader
            {
                // The replies it waited for are sent, so the remaining packets can be served.
                conn.waits.resume();
                should_requeue = true;
            }
            // After the end of the input, requests already received are still served, and
            // four-letter words answered.
            if conn.socket.is_at_eof()
                && !conn.waits.is_paused()
                && !is_deferred
                && conn.phase() != Phase::AwaitAnswer
            {
                conn.kill();
            }
            if conn.phase() == Phase::Dead {
                self.drop_in_steps(slot);
            } else if should_requeue {
                self.enqueue(slot);
            }
        }
        self.shared.inbox.push_all(&mut self.events);
        self.enforce_memory_limit();
    }
}

/// Serves a connection that has just become ready. It gets a full turn if the round has unused work
/// budget, otherwise a light turn.
fn first_turn(
    context: &mut ServeContext<'_>,
    scheduler: &mut Scheduler,
    slot: usize,
    conn: &mut Connection,
    received: &[u8],
) {
    if conn.budget.is_exhausted {
        conn.input.push(received);
        // Pings that are queued after a deferred request must still keep the session alive.
        if conn.socket.is_readable() && conn.phase() == Phase::Serving {
            context.io.touch(slot_of(slot), context.now);
        }
        return;
    }
    context.full_turn = scheduler.unused_budget();
    // This turn isn't charged for a large backlog of output, so it doesn't entitle the connection
    // to send one.
    conn.budget.had_full_turn |=
        context.full_turn.is_some() && conn.output.unsent() <= limits::LIGHT_OUTPUT_BYTES;
    let before = context.work;
    serve_input(context, slot, conn, received);
    scheduler.charge(slot, context.work - before, context.full_turn.is_some());
    if conn.budget.is_exhausted {
        scheduler.defer(slot);
    }
}

/// Gives a deferred connection a full turn, with a budget of `work`.
fn deferred_turn(
    context: &mut ServeContext<'_>,
    scheduler: &mut Scheduler,
    slot: usize,
    conn: &mut Connection,
    work: usize,
) {
    let before = context.work;
    context.work += work_budget::work_of_write(conn.output.unsent());
    conn.budget.had_full_turn = true;
    let may_serve = conn.budget.may_serve(conn.output.unsent());
    if may_serve {
        conn.budget.is_exhausted = false;
        context.full_turn = Some(work);
        serve_input(context, slot, conn, &[]);
    }
    scheduler.charge(slot, context.work - before, true);
    if may_serve && conn.budget.keeps_queue_position() {
        scheduler.put_back(slot);
    }
}

/// Serves a connection's buffered input, followed by the newly `received` bytes.
fn serve_input(
    context: &mut ServeContext<'_>,
    slot: usize,
    conn: &mut Connection,
    received: &[u8],
) {
    if !conn.input.is_empty() {
        let input = conn.input.take_with(received);
        let served = context.serve(slot_of(slot), conn, &input);
        if !conn.is_closing() {
            conn.input.put_back(input, served);
        }
    } else if !received.is_empty() {
        let served = context.serve(slot_of(slot), conn, received);
        if !conn.is_closing() {
            let rest = received.get(served..).unwrap_or_default();
            conn.input.push(rest);
        }
    }
    if conn.waits.awaits_transaction() {
        context.answer_held_pings(slot_of(slot), conn);
    }
    let since = conn.budget.deferred_at.unwrap_or(context.now);
    conn.budget.deferred_at = conn.budget.is_exhausted.then_some(since);
}
