//! The parts of a round: reading, the turns of connections while the state is locked, and sending.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use roo_base::limits;
use roo_proto::ids::Time;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::histogram::Runs;

use super::{Sockets, account, slot_of, tls};
use crate::client::connection::{Connection, Phase};
use crate::client::scheduler::Scheduler;
use crate::client::serving::{Round, RoundTally};
use crate::client::transport::Transport;
use crate::client::work_budget;
use crate::shared::io_handle::IoHandle;

/// Bytes of a round's input that are set aside for each of its connections.
const READ_RESERVE_BYTES: usize = 1024;

/// Work that an I/O thread does before it releases the state's lock, in units of about 10 ns.
const LOCKED_WORK: usize = 200_000;

impl Sockets {
    /// Reads from the readable sockets of the round into one buffer.
    pub(super) fn read_sockets(&mut self, now: Time) {
        let mut at = 0;
        let slots = self.scheduler.round();
        for (index, slot) in slots.iter().enumerate() {
            let conn = self.connections.get_mut(*slot);
            let Some(conn) = conn.filter(|conn| conn.wants_read()) else {
                continue;
            };
            let reserved = (slots.len() - 1 - index) * READ_RESERVE_BYTES;
            let end = (at + limits::READ_STEP_BYTES).min(self.arena.len().saturating_sub(reserved));
            let Some(space) = self.arena.get_mut(at..end).filter(|it| !it.is_empty()) else {
                continue;
            };
            let dialect = conn.dialect.as_ref();
            if dialect.is_some_and(|dialect| dialect.has_block()) {
                conn.translate(&[]);
                continue;
            }
            let n = match conn.transport {
                Transport::Plain => conn.read(space),
                Transport::Undetermined | Transport::Tls(_) => {
                    tls::read(&self.shared, conn, space, now)
                }
            };
            if conn.dialect.is_some() {
                conn.translate(space.get(..n).unwrap_or_default());
                Counters::add(&self.shared.stats.counters.bytes_received_count, n);
            } else if n > 0 {
                self.chunks.push((*slot, at, at + n));
                Counters::add(&self.shared.stats.counters.bytes_received_count, n);
                at += n;
            }
        }
    }

    /// The part of a round for which the state is locked.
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
    /// for too long. Between two calls, committed transactions can be applied. `next` counts the
    /// chunks, and then the connections, that are done. Returns whether any are left.
    fn serve_some(&mut self, io: &IoHandle, now: Time, next: &mut (usize, usize)) -> bool {
        let shared = Arc::clone(&self.shared);
        let state = shared.state.read();
        let mut own = io.shared.lock();
        self.take_read_index(io);
        self.take_outbox(&shared, &mut own, now);
        self.scheduler.admit(limits::ROUND_CONNECTIONS);
        self.update_tenants(&state, &mut own);
        let mut round = Round {
            shared: &shared,
            config: &self.config,
            state: &state,
            io: &mut own,
            io_index: self.index,
            now,
            now_us: self.began_us,
            events: &mut self.events,
            spare: &mut self.spare,
            cache: &mut self.cache,
            chunk_pool: &mut self.chunk_pool,
            words: &self.words,
            calls: &self.calls,
            line: &mut self.line,
            tenants: (!self.tenants.is_empty()).then_some(&self.tenants),
            delays: &mut self.delays,
            read_indexes: &mut self.read_indexes,
            stall_times: Runs::of(&shared.stats.request_throttle_queue_time),
            tally: RoundTally::default(),
            work: 0,
            full_turn: None,
            is_tight: shared.memory.is_tight(),
        };
        let (connections, scheduler) = (&mut self.connections, &mut self.scheduler);
        while let Some((slot, from, to)) = self.chunks.get(next.0).copied()
            && round.work < LOCKED_WORK
        {
            next.0 += 1;
            if let (Some(conn), Some(bytes)) = (connections.get_mut(slot), self.arena.get(from..to))
            {
                first_turn(&mut round, scheduler, slot, conn, bytes);
            }
        }
        while let Some(slot) = scheduler.round().get(next.1).copied()
            && round.work < LOCKED_WORK
        {
            next.1 += 1;
            if let Some(conn) = connections.get_mut(slot).filter(|it| !it.input.is_empty()) {
                first_turn(&mut round, scheduler, slot, conn, &[]);
            }
        }
        let more = next.0 < self.chunks.len() || next.1 < scheduler.round().len();
        while !more && let Some((slot, work)) = scheduler.next_full_turn() {
            if let Some(conn) = connections.get_mut(slot) {
                deferred_turn(&mut round, scheduler, slot, conn, work);
            }
        }
        let tally = std::mem::take(&mut round.tally);
        drop(round);
        self.count_watches(&mut own);
        drop(own);
        drop(state);
        account(&shared, &tally, self.began_us);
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
    pub(super) fn finish(&mut self) {
        self.write_audit_lines();
        for slot in self.scheduler.end_round() {
            let Some(conn) = self.connections.get_mut(slot) else {
                continue;
            };
            let unsent = conn.unsent();
            let mut may_send = std::mem::take(&mut conn.budget.had_full_turn)
                || unsent <= limits::LIGHT_OUTPUT_BYTES;
            if !may_send && self.scheduler.spare_work().is_some() {
                self.scheduler
                    .charge(slot, work_budget::work_of_write(unsent), true);
                may_send = true;
            }
            conn.budget.is_sending = !may_send || conn.flush(&mut self.spare);
            let memory = conn.memory();
            let counted = std::mem::replace(&mut conn.budget.counted, memory);
            self.buffer_bytes = self.buffer_bytes - counted + memory;
            let is_open = conn.phase != Phase::Dead;
            if is_open && conn.unsent() > self.config.connection_write_queue_max_bytes {
                Counters::inc(&self.shared.stats.counters.connection_write_queue_max);
                tracing::warn!(peer = %conn.peer, session = %conn.session, "closed a client: its unread replies and events exceed connectionWriteQueueMaxBytes");
                conn.phase = Phase::Dead;
            }
            let waits_for_reader = conn.unsent() > self.config.connection_write_queue_bytes;
            let waits_for_others = conn.stalled.is_some()
                || conn.awaits_lease.is_some()
                || conn.delayed_until.is_some()
                || conn.read_index.waits();
            let is_deferred = conn.budget.is_over || conn.budget.is_sending;
            let mut continues = conn.wants_read();
            if is_deferred {
                self.scheduler.defer(slot);
            } else if conn.paused
                && conn.in_flight.is_empty()
                && !waits_for_reader
                && !waits_for_others
            {
                // The replies it waited for are sent, so the remaining packets can be served.
                conn.paused = false;
                continues = true;
            }
            // After the end of the input, requests already received are still served, and
            // four-letter words answered.
            if conn.at_end && !conn.paused && !is_deferred && conn.phase != Phase::AwaitAnswer {
                conn.phase = Phase::Dead;
            }
            if conn.phase == Phase::Dead {
                self.drop_connection(slot);
            } else if continues {
                self.enqueue(slot);
            }
        }
        self.shared.inbox.push_all(&mut self.events);
        self.spare_memory();
    }
}

/// The turn of a connection that was woken. It's a light one, unless there is work to spare.
fn first_turn(
    round: &mut Round<'_>,
    scheduler: &mut Scheduler,
    slot: usize,
    conn: &mut Connection,
    received: &[u8],
) {
    if conn.budget.is_over {
        conn.input.extend_from_slice(received);
        // Pings behind a deferred request keep the session alive.
        if conn.readable && conn.phase == Phase::Serving {
            round.io.touch(slot_of(slot), round.now);
        }
        return;
    }
    round.full_turn = scheduler.spare_work();
    // Output that was waiting before isn't paid for.
    conn.budget.had_full_turn |=
        round.full_turn.is_some() && conn.unsent() <= limits::LIGHT_OUTPUT_BYTES;
    let before = round.work;
    serve_input(round, slot, conn, received);
    scheduler.charge(slot, round.work - before, round.full_turn.is_some());
    if conn.budget.is_over {
        scheduler.defer(slot);
    }
}

/// The turn of a connection that was deferred, which may cause this much work.
fn deferred_turn(
    round: &mut Round<'_>,
    scheduler: &mut Scheduler,
    slot: usize,
    conn: &mut Connection,
    work: usize,
) {
    let before = round.work;
    round.work += work_budget::work_of_write(conn.unsent());
    conn.budget.had_full_turn = true;
    let serves = conn.budget.may_serve(conn.unsent());
    if serves {
        conn.budget.is_over = false;
        round.full_turn = Some(work);
        serve_input(round, slot, conn, &[]);
    }
    scheduler.charge(slot, round.work - before, true);
    if serves && conn.budget.keeps_place() {
        scheduler.put_back(slot);
    }
}

/// Serves the input that a connection has kept, and what it has just received.
fn serve_input(round: &mut Round<'_>, slot: usize, conn: &mut Connection, received: &[u8]) {
    let is_closing = |conn: &Connection| matches!(conn.phase, Phase::Dead | Phase::Flushing);
    if !conn.input.is_empty() {
        let mut input = std::mem::take(&mut conn.input);
        input.extend_from_slice(received);
        let served = round.serve(slot_of(slot), conn, &input);
        if !is_closing(conn) && served < input.len() {
            input.drain(..served);
            conn.input = input;
        }
    } else if !received.is_empty() {
        let served = round.serve(slot_of(slot), conn, received);
        if !is_closing(conn) {
            let rest = received.get(served..).unwrap_or_default();
            conn.input.extend_from_slice(rest);
        }
    }
    let since = conn.budget.deferred_at.unwrap_or(round.now);
    conn.budget.deferred_at = conn.budget.is_over.then_some(since);
}
