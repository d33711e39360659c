//! The interface of a replica. It passes each event to the server's role.

mod commit;
mod elections;
mod ending;
mod handshake;
pub mod read_path;
mod roles;
mod write_path;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{Time, WallTime, Zxid};
use roo_state::state::{Change, State};
use roo_zab::message::LinkId;
use roo_zab::{Message, Zab};

use self::roles::{Machine, Ready};
use crate::config::Config;
use crate::decider::Decider;
use crate::effect::{Effect, Role};
use crate::event::Event;
use crate::peer_message::ToLearner;
use crate::server::{InFlight, Server};
use crate::sessions::Sessions;

/// One server; see the crate.
#[derive(Debug)]
pub struct Replica {
    pub(crate) server: Server,
    pub(crate) machine: Machine,
    /// Work for [`Replica::commit`], in Zab's order.
    pub(crate) ready: VecDeque<Ready>,
    /// The length of `ready` when the last [`Replica::commit`] paused; `None` if it finished.
    left_at_pause: Option<usize>,
    /// Learners that need a snapshot, and the zxid that it must include.
    pub(crate) snapshots: VecDeque<(LinkId, Zxid)>,
    pub(crate) changes: Vec<Change>,
    /// The epoch in which this server has last served.
    epoch: u32,
}

impl Replica {
    /// Creates a server without an ensemble that continues from `state`. Each session gets its full
    /// timeout from now.
    #[must_use]
    pub fn standalone(config: Config, state: &State, now: Time) -> Self {
        let decider = Decider::new(now, state, config.reaper);
        let mut this = Self::new(config, Machine::Standalone(decider), None, now);
        this.server.track_all(now, state);
        this
    }

    /// Creates a server without an ensemble that can't write. It serves reads to all clients, and
    /// its sessions don't expire.
    // Compat: C-115
    #[must_use]
    pub fn read_only(config: Config, state: &State, now: Time) -> Self {
        let mut this = Self::new(config, Machine::ReadOnly, None, now);
        for (session, timeout_ms) in state.sessions() {
            this.server.sessions.attend(*session, *timeout_ms, None);
        }
        this
    }

    /// Creates a server of an ensemble that can't write. It doesn't take part in the ensemble, and
    /// refuses clients.
    #[must_use]
    pub fn suspended(config: Config, now: Time) -> Self {
        Self::new(config, Machine::Looking { since: now }, None, now)
    }

    /// Creates a server of an ensemble. It starts looking for a leader in [`Replica::start`].
    #[must_use]
    pub fn member(config: Config, zab: Zab, now: Time) -> Self {
        let machine = Machine::Looking { since: now };
        Self::new(config, machine, Some(Box::new(zab)), now)
    }

    fn new(config: Config, machine: Machine, zab: Option<Box<Zab>>, now: Time) -> Self {
        Self {
            server: Server::new(config, zab, now),
            machine,
            ready: VecDeque::new(),
            left_at_pause: None,
            snapshots: VecDeque::new(),
            changes: Vec::new(),
            epoch: 0,
        }
    }

    /// Counts the records that the start has found after the newest snapshot towards the next one.
    /// Otherwise a server that is restarted regularly might never take one.
    pub const fn count_replayed(&mut self, records: u64, bytes: u64) {
        self.server.snapshotting.set_replayed(records, bytes);
    }

    /// Starts looking for a leader. Does nothing without an ensemble.
    pub fn start(&mut self, now: Time, effects: &mut Vec<Effect>) {
        core::mem::swap(&mut self.server.effects, effects);
        if let Some(zab) = &mut self.server.zab {
            zab.start(now, &mut self.server.zab_effects);
        }
        self.execute_zab();
        core::mem::swap(&mut self.server.effects, effects);
    }

    /// The server's role for its clients. It changes in [`Replica::commit`].
    #[must_use]
    pub const fn role(&self) -> Role {
        match &self.machine {
            Machine::Standalone(_) => Role::Standalone,
            Machine::Looking { .. } => Role::Looking,
            Machine::ReadOnly => Role::ReadOnly,
            Machine::Leading(leader) => Role::Leading {
                epoch: leader.epoch,
            },
            Machine::Learning(learner) => Role::Learning {
                leader: learner.leader,
                link: learner.link,
                epoch: learner.epoch,
                observer: learner.observer,
            },
        }
    }

    /// Frees the memory that large batches have left in the queues. Nothing else changes.
    pub fn shrink_buffers(&mut self) {
        let server = &mut self.server;
        // A long queue that is left without room would be copied again for its next item.
        self.ready.shrink_to(2 * self.ready.len());
        server.in_flight.shrink_to(2 * server.in_flight.len());
        self.changes.shrink_to_fit();
        server.zab_effects.shrink_to_fit();
        if let Some(zab) = &mut server.zab {
            zab.shrink_buffers();
        }
    }

    /// See [`Zab::take_steps`].
    pub fn take_steps(&mut self) -> Vec<roo_zab::trace::Step> {
        let zab = self.server.zab.as_deref_mut();
        zab.map(Zab::take_steps).unwrap_or_default()
    }

    /// The Zab state machine; `None` without an ensemble.
    #[must_use]
    pub fn zab(&self) -> Option<&Zab> {
        self.server.zab.as_deref()
    }

    /// Whether this learner is truncating its log or installing a snapshot. Until that's done,
    /// packets from the leader stay in memory.
    #[must_use]
    pub fn is_replacing(&self) -> bool {
        self.zab().is_some_and(Zab::is_replacing)
    }

    /// Notes that the tree didn't match the digest in this server's files. Under a leader that
    /// compares digests, it refuses clients until its tree is confirmed or replaced.
    pub fn suspect_tree(&mut self) {
        self.server.digests.suspect(Zxid::ZERO);
    }

    /// Whether this server serves although digests differ: its own and the leader's, or on a leader
    /// also a learner's. That lasts only if no quorum can decide.
    #[must_use]
    pub const fn has_digest_mismatch(&self) -> bool {
        self.role().serves() && self.server.digests.has_mismatch()
    }

    /// Why this leader can't propose the ensemble that enough servers list in their configurations.
    /// It tries again at each deadline.
    #[must_use]
    pub const fn refused_lists(&self) -> Option<ErrorCode> {
        if let Machine::Leading(leader) = &self.machine {
            leader.refused_lists
        } else {
            None
        }
    }

    /// The live sessions. A leader or a server without an ensemble tracks all sessions, a learner
    /// only those of its own clients.
    #[must_use]
    pub const fn sessions(&self) -> &Sessions {
        &self.server.sessions
    }

    /// The number of pending requests and handshakes.
    #[must_use]
    pub fn outstanding(&self) -> usize {
        self.server.in_flight.len()
    }

    /// The number of pending `sync` requests from clients and learners. Java:
    /// `Leader.getNumPendingSyncs`.
    #[must_use]
    pub fn pending_syncs(&self) -> usize {
        let is_sync =
            |waits: &&InFlight| matches!(waits, InFlight::Sync(_) | InFlight::SyncOf { .. });
        self.server.in_flight.iter().filter(is_sync).count()
    }

    /// When to send [`Event::DeadlineReached`]; `None` if there is no deadline.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let zab = self.zab().and_then(Zab::next_deadline);
        let decider = self.machine.decider();
        let reaper = decider.map(|decider| decider.reaper.next_deadline());
        // On a learner, only local sessions have deadlines.
        let sessions = self.server.sessions.next_deadline();
        let read_only = self.read_only_at();
        let hears = self.server.zab.is_some() || !self.server.sessions.is_empty();
        let beat = hears.then(|| Time(self.server.now.0.saturating_add(self.beat_ms())));
        let lease = Some(self.server.check_lease_at).filter(|at| *at < Time(u64::MAX));
        let all = [zab, reaper, sessions, read_only, beat, lease];
        all.into_iter().flatten().min()
    }

    /// Whether [`Replica::commit`] may have something to do.
    #[must_use]
    pub fn can_commit(&self) -> bool {
        self.head_is_ready() || !self.ready.is_empty() || !self.snapshots.is_empty()
    }

    /// Handles an event. This doesn't change the state.
    pub fn handle(
        &mut self,
        now: Time,
        wall: WallTime,
        state: &State,
        event: Event,
        effects: &mut Vec<Effect>,
    ) {
        core::mem::swap(&mut self.server.effects, effects);
        let passed_ms = now.millis_since(core::mem::replace(&mut self.server.now, now));
        self.server.wall = wall;
        self.server.digests.is_enabled = state.rules.digest;
        if passed_ms > 2 * self.beat_ms() {
            self.on_standstill(passed_ms);
        }
        self.dispatch(event, state);
        self.execute_zab();
        self.compare_digests(state);
        self.server.rounds.show(state, &mut self.server.effects);
        core::mem::swap(&mut self.server.effects, effects);
    }

    pub(crate) fn compare_digests(&mut self, state: &State) {
        if self.server.digests.has_work() {
            self.server.compare_digests(state);
            self.execute_zab();
        }
    }

    fn dispatch(&mut self, event: Event, state: &State) {
        let server = &mut self.server;
        match event {
            Event::Connecting { conn, connect } => self.on_connecting(conn, &connect, state),
            Event::Requested(ordered) => self.on_requested(ordered, state),
            Event::ReadIndexRequested(request) => self.on_read_index_requested(request),
            Event::Refused { conn, xid, code } => server.in_flight.push_back(InFlight::Refused {
                conn,
                xid,
                code,
                close: false,
            }),
            Event::SessionEnded { session, conn, xid } => {
                self.on_session_ended(session, conn, xid, state);
            }
            Event::Disconnected { conn, session } => self.on_disconnected(conn, session),
            Event::Touched { session, at } => {
                server.sessions.touch(at, session);
                if let Machine::Learning(learner) = &mut self.machine
                    && let Some(tracked) = server.sessions.find(session).filter(|t| !t.local)
                {
                    learner.touched.insert(session, tracked.timeout_ms);
                }
            }
            Event::DeadlineReached => self.on_deadline(state),
            Event::LogDurable { upto } => {
                if let Machine::Standalone(decider) = &mut self.machine {
                    decider.on_log_durable(upto);
                }
                server.zab_event(roo_zab::Event::LogDurable { upto });
            }
            Event::SnapshotEnded { is_written } => {
                if server.snapshotting.ended(is_written) && self.role().serves() {
                    self.server.take_snapshot();
                }
            }
            Event::Zab(event) => {
                if matches!(event, roo_zab::Event::SnapshotInstalled { .. }) {
                    server.digests.on_installed();
                    server.snapshotting.on_installed();
                }
                let is_pong = matches!(
                    event,
                    roo_zab::Event::Received {
                        message: Message::Pong { .. },
                        ..
                    }
                );
                server.zab_event(event);
                if is_pong && let Machine::Leading(leader) = &mut self.machine {
                    leader.grant_leases(server);
                }
            }
            Event::FromLearner { link, message } => {
                // If this server doesn't lead, Zab tells the learner so.
                if let Machine::Leading(leader) = &mut self.machine {
                    leader.on_message(link, message, state, server);
                }
            }
            Event::FromLeader { link, message } => self.on_leader_message(link, message),
        }
    }

    fn on_leader_message(&mut self, link: LinkId, message: ToLearner) {
        let server = &mut self.server;
        match (message, &mut self.machine) {
            (ToLearner::DigestRequest { zxid }, _) => server.on_digest_request(link, zxid),
            (ToLearner::DigestVerdict { zxid, verdict }, _) => {
                server.on_verdict(link, zxid, verdict);
            }
            // What the leader has committed before must be applied first.
            (ToLearner::SyncDone, Machine::Learning(_)) => {
                self.ready.push_back(Ready::SyncDone { link });
            }
            (_, Machine::Learning(learner)) => learner.on_message(link, message, server),
            (_, _) => {}
        }
    }

    fn on_deadline(&mut self, state: &State) {
        self.server.check_lease();
        self.expire_sessions(state);
        let server = &mut self.server;
        if let Some(decider) = self.machine.decider_mut() {
            decider.collect_nodes(state, server);
        }
        if let Machine::Leading(leader) = &mut self.machine {
            leader.change_ensemble(state, server);
            server.digests.on_deadline(server.now);
        }
        self.serve_reads_at_last();
        let zab_deadline = self.zab().and_then(Zab::next_deadline);
        if zab_deadline.is_some_and(|at| at <= self.server.now) {
            if let Machine::Leading(leader) = &mut self.machine {
                leader.renew_own_lease(&mut self.server);
            }
            self.server.zab_event(roo_zab::Event::DeadlineReached);
        }
    }

    /// The longest normal time between two events in ms. If it's longer, the process was suspended.
    const fn beat_ms(&self) -> u64 {
        self.server.config.tick_ms.div_ceil(4)
    }

    /// Handles a suspension of the process, for example because its VM was migrated or short of
    /// memory. Packets that arrived in the meantime are still unread, so clients and other servers
    /// only seem to be silent.
    // Compat: C-142
    fn on_standstill(&mut self, passed_ms: u64) {
        self.server.resumed_at = self.server.now;
        // Part of the pause still counts. Otherwise, sessions would never expire if pauses are
        // frequent.
        let missed_ms = passed_ms - self.beat_ms();
        let sessions = &mut self.server.sessions;
        sessions.excuse_silence(missed_ms);
        if let Machine::Learning(learner) = &mut self.machine {
            // The leader decides when the sessions of this server's clients expire.
            learner.touched.extend(sessions.speak_for_connected());
        }
        self.server.zab_event(roo_zab::Event::StoodStill);
        self.execute_zab();
    }
}
