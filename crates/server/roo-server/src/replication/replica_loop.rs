//! The event loop of the replica thread. It passes events to the replica, executes the resulting
//! effects, and applies committed transactions while it holds the state's lock. It doesn't block:
//! slow work goes to the queues of other threads. The only exception is a standalone server with a
//! fast disk, which syncs a few records here ([`Storage`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, SyncSender, TrySendError};
use std::time::{Duration, Instant};

use roo_base::buffer_pool::ShrinkTimer;
use roo_base::limits;
use roo_peer::Permit;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{Time, Zxid};
use roo_proto::jute::Reader;
use roo_proto::op_code;
use roo_proto::txn::TxnHeader;
use roo_replica::backlog::{Backlog, StorageQueue, brings_record};
use roo_replica::effect::{ClientEffect, Deliveries, Effect};
use roo_replica::event::Event;
use roo_replica::event::ReadIndexRequest;
use roo_replica::peer_message::{PeerMessage, ToLearner};
use roo_replica::{Replica, Role};
use roo_state::state::State;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::histogram::Runs;
use roo_telemetry::stats::{Tally, in_ms};
use roo_telemetry::traces::Step;
use roo_zab::Zab;
use roo_zab::effect::{CloseReason, FileEffect, HistoryJob, LinkEffect};
use roo_zab::event::EpochKind;
use roo_zab::message::{LinkId, Message, PeerState};

use crate::replication::dispatcher::Dispatcher;
use crate::replication::group_commit::{AdaptiveGroupCommit, Messages, can_hold, take_others};
use crate::replication::member::Peers;
use crate::shared::Shared;
use crate::shared::inbox::Input;
use crate::storage::snapshot_thread::{SnapshotInput, reject_learner};
use crate::storage::storage_thread::{Storage, StorageInput};

pub struct ReplicaLoop {
    pub shared: Arc<Shared>,
    pub replica: Replica,
    /// Writes and syncs the log.
    pub storage: Arc<Storage>,
    /// The queue of the snapshot thread.
    pub snapshots: SyncSender<SnapshotInput>,
    /// The other servers; `None` without an ensemble.
    pub peers: Option<Peers>,
    /// The queue of the thread that reads the log for learners.
    pub history: Option<Sender<HistoryJob>>,
    /// Whether this server writes a log and snapshots.
    pub keeps_log: bool,
    pub timers: RoleTimers,
    /// Holds back the leader while it sends records faster than the disk writes them.
    pub backlog: Backlog<Permit>,
    pub group_commit: AdaptiveGroupCommit,
}

/// Measures elections and the time without a leader.
#[derive(Debug, Default)]
pub struct RoleTimers {
    /// The state of Zab, and since when.
    doing: Option<(PeerState, Time)>,
    /// Since when there has been no leader.
    leaderless: Option<Time>,
    /// When the server last logged that a learner's accepted epoch is later than its leader's.
    epoch_conflict: Option<Time>,
    /// When the server last logged that a client has seen newer data than this server has.
    lost_data: Option<Time>,
    /// When the server last logged that digests differ.
    mismatch: Option<Time>,
    /// The last reason why this leader could not propose the listed ensemble.
    refused_lists: Option<ErrorCode>,
}

/// Effects that one round of the loop passes on.
#[derive(Default)]
struct Handover {
    /// A link's messages go out together, which saves it from waking up for each of them.
    messages: Messages,
    records: Vec<StorageInput>,
    /// Only these need the locks of the I/O threads.
    client_effects: Vec<ClientEffect>,
    /// Snapshots, which must include everything committed before.
    after_commit: Vec<SnapshotInput>,
}

impl Handover {
    fn shrink_buffers(&mut self) {
        self.records.shrink_to_fit();
        self.client_effects.shrink_to_fit();
    }

    /// The zxid of the last record.
    fn last_zxid(&self) -> Option<Zxid> {
        self.records.iter().rev().find_map(|input| match input {
            StorageInput::Append { zxid, .. } => Some(*zxid),
            _ => None,
        })
    }
}

impl ReplicaLoop {
    /// Runs until the server stops.
    pub fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let mut batch = Vec::new();
        let mut effects = Vec::new();
        let mut handover = Handover::default();
        let mut shrink_timer = ShrinkTimer::default();
        self.timers.leaderless = Some(shared.clock.now());
        self.replica.start(shared.clock.now(), &mut effects);
        loop {
            self.execute(&mut effects, &mut handover);
            // Only now, when the connections that the old lease no longer covered are closed.
            shared.state.set_lease(self.replica.lease());
            self.measure_election();
            let rests = self.replica.can_commit() && self.commit(&mut effects, &mut handover);
            self.report_mismatch();
            for input in handover.after_commit.drain(..) {
                self.snapshot(input);
            }
            // Last, so that clients don't wait for this sync to get replies to committed writes.
            let mut timeout = self.pass_on(&mut handover, true);
            if rests {
                timeout = Duration::ZERO;
            }
            let now = shared.clock.now();
            if shrink_timer.is_due(now) {
                shared.inbox.shrink_to_fit();
                batch.shrink_to_fit();
                effects.shrink_to_fit();
                handover.shrink_buffers();
                self.replica.shrink_buffers();
            }
            let wait = self.replica.next_deadline().map_or(timeout, |at| {
                Duration::from_millis(at.millis_since(now)).min(timeout)
            });
            shared.inbox.take(wait, &mut batch);
            if shared.has_secret_passwords.load(Ordering::Relaxed) {
                self.replica.use_secret_passwords();
            }
            let (queued, began) = (batch.len(), Instant::now());
            if self.handle(&mut batch, &mut effects) {
                self.storage.write_soon(&mut handover.records);
                return;
            }
            self.backlog.release(self.storage_queue());
            if queued > 0 {
                let stats = &shared.stats;
                stats.prep_queue_size.add(queued as u64);
                stats.prep_process_time.add(in_ms(began.elapsed()));
            }
        }
    }

    /// Applies committed transactions and replies to them. Returns whether it stopped early, to let
    /// other threads use the state.
    fn commit(&mut self, effects: &mut Vec<Effect>, handover: &mut Handover) -> bool {
        let shared = Arc::clone(&self.shared);
        let mut state = shared.state.write();
        let mut dispatcher = Dispatcher::new(&shared);
        let (now, before) = (shared.clock.now(), self.replica.role());
        self.replica
            .commit(now, &mut state, &mut dispatcher, effects);
        shared.state.set_lease(self.replica.lease());
        let rests = dispatcher.must_rest();
        let (held, max_delay) = (handover.last_zxid(), self.storage.max_delay());
        self.group_commit
            .on_commit(state.last_zxid(), held, max_delay, Instant::now());
        dispatcher.finish();
        drop(state);
        self.measure_role(before, now);
        self.execute(effects, handover);
        rests
    }

    /// Passes messages to the links and records to the log, unless new proposals wait for more writes
    /// to share their sync. Returns how long to wait for the next input.
    fn pass_on(&mut self, handover: &mut Handover, may_block: bool) -> Duration {
        let last = handover.last_zxid();
        if let Some(last) = last
            && self.replica.role().decides()
            && let Some(delay) =
                (self.group_commit).delay(last, self.storage.max_delay(), Instant::now())
            && handover.records.iter().all(StorageInput::can_share_sync)
            && handover.messages.iter().all(|(_, queue)| can_hold(queue))
        {
            self.send(&mut take_others(&mut handover.messages));
            return delay;
        }
        self.send(&mut handover.messages);
        if handover.records.is_empty() || !self.writes_now(&handover.records) {
            self.storage.write_soon(&mut handover.records);
        } else if may_block {
            self.storage.write_now(&mut handover.records);
        } else {
            return Duration::ZERO;
        }
        if let Some(last) = last {
            self.group_commit.on_release(last);
        }
        // Even an idle thread must wake up to shrink its buffers.
        limits::SPARE_BUFFER_LIFETIME
    }

    /// Java: `ServerMetrics.LOOKING_COUNT` and `ELECTION_TIME`.
    fn measure_election(&mut self) {
        let Some(zab) = self.replica.zab() else {
            return;
        };
        let state = zab.state();
        if self.timers.doing.is_some_and(|(before, _)| before == state) {
            return;
        }
        let (now, stats) = (self.shared.clock.now(), &self.shared.stats);
        if state == PeerState::Looking {
            Counters::inc(&stats.counters.looking_count);
        } else if let Some((PeerState::Looking, since)) = self.timers.doing {
            stats.election_time.add(now.millis_since(since));
        }
        self.timers.doing = Some((state, now));
    }

    /// Measures how long it took to find a leader and to catch up with it. Java:
    /// `ServerMetrics.UNAVAILABLE_TIME`, `FOLLOWER_SYNC_TIME` and others.
    fn measure_role(&mut self, before: Role, now: Time) {
        let role = self.replica.role();
        if std::mem::discriminant(&role) == std::mem::discriminant(&before) {
            return;
        }
        let (Role::Leading { .. } | Role::Learning { .. }) = role else {
            self.timers.leaderless.get_or_insert(now);
            return;
        };
        let stats = &self.shared.stats;
        if let Some(since) = self.timers.leaderless.take() {
            let missed = now.millis_since(since);
            stats.unavailable_time.add(missed);
            if role.decides() {
                stats.leader_unavailable_time.add(missed);
            }
        }
        // Compat: C-71 the time to connect to the leader counts.
        let elected = self.timers.doing.map_or(now, |(_, since)| since);
        let took = now.millis_since(elected);
        match role {
            Role::Learning { observer: true, .. } => stats.observer_sync_time.add(took),
            Role::Learning { .. } => stats.follower_sync_time.add(took),
            Role::Standalone | Role::Looking | Role::ReadOnly | Role::Leading { .. } => {}
        }
    }

    /// Passes the inputs to the replica. Returns true if the server must stop.
    fn handle(&mut self, batch: &mut Vec<Input>, effects: &mut Vec<Effect>) -> bool {
        let shared = Arc::clone(&self.shared);
        let (now, wall) = (shared.clock.now(), shared.clock.wall());
        let state = shared.state.read();
        let mut queue_times = Runs::of(&shared.stats.prep_queue_time);
        for input in batch.drain(..) {
            match input {
                Input::Event(event) => {
                    let (mut began, stats) = (None, &shared.stats);
                    let mut traced = None;
                    if let Event::Requested(request) = &event {
                        traced = shared
                            .traces
                            .as_ref()
                            .map(|it| (it, request.session, request.xid));
                        queue_times.add(now.millis_since(request.arrived));
                        began = (request.op == op_code::CLOSE_SESSION).then(Instant::now);
                    }
                    if let Some((traces, session, xid)) = traced {
                        traces.end(Step::Queue, session, xid);
                    }
                    self.replica.handle(now, wall, &state, event, effects);
                    if let Some((traces, session, xid)) = traced {
                        traces.end(Step::Prepare, session, xid);
                    }
                    if let Some(began) = began {
                        stats.close_session_prep_time.add(in_ms(began.elapsed()));
                    }
                }
                Input::Peer { event, permit } => {
                    if is_ping(&event) {
                        self.touch(&state, effects);
                    }
                    let brings_record = brings_record(&event);
                    self.replica.handle(now, wall, &state, event, effects);
                    if brings_record && let Some(permit) = permit {
                        self.hold_back(permit);
                    }
                }
                Input::Query(query) => query(&self.replica),
                Input::Stop => return true,
            }
        }
        if self.replica.next_deadline().is_some_and(|at| now >= at) {
            self.touch(&state, effects);
            self.replica
                .handle(now, wall, &state, Event::DeadlineReached, effects);
            drop(state);
            self.log_refused_lists();
        }
        false
    }

    /// The replica retries at every deadline, so only a new reason is logged.
    fn log_refused_lists(&mut self) {
        let refused = self.replica.refused_lists();
        if std::mem::replace(&mut self.timers.refused_lists, refused) == refused {
            return;
        }
        if let Some(code) = refused {
            tracing::warn!(
                reason = code.name(),
                "cannot apply the new server.N lines: the ensemble stays as it was, and this \
                 server will retry; check the lines in the zoo.cfg of each server"
            );
        }
    }

    /// Publishes whether digests differ, and repeats a warning while they do.
    fn report_mismatch(&mut self) {
        let (shared, has_mismatch) = (&self.shared, self.replica.has_digest_mismatch());
        if shared.has_digest_mismatch.load(Ordering::Relaxed) != has_mismatch {
            shared
                .has_digest_mismatch
                .store(has_mismatch, Ordering::Relaxed);
        }
        let lately = |said| shared.clock.now().millis_since(said) < limits::WARN_INTERVAL_MS;
        if has_mismatch && !self.timers.mismatch.is_some_and(lately) {
            self.timers.mismatch = Some(shared.clock.now());
            tracing::warn!(
                "digests differ: this server's data, or another's, is wrong. If a majority of the \
                 servers agrees, the others repair themselves; if this warning repeats, see \
                 `roo status`"
            );
        }
    }

    /// Keeps the permit of a received record until the disk has caught up.
    fn hold_back(&mut self, permit: Permit) {
        if self.backlog.keep(permit, self.storage_queue()) {
            Counters::inc(&self.shared.stats.counters.storage_queue);
        }
    }

    fn storage_queue(&self) -> StorageQueue {
        StorageQueue {
            bytes: self.storage.unwritten_bytes.load(Ordering::SeqCst),
            is_replacing: self.replica.is_replacing(),
        }
    }

    /// Reports to the replica which sessions have been active.
    fn touch(&mut self, state: &State, effects: &mut Vec<Effect>) {
        let shared = Arc::clone(&self.shared);
        let (now, wall) = (shared.clock.now(), shared.clock.wall());
        for io in &shared.clients.io {
            io.shared.lock().take_touches(|session, at| {
                let event = Event::Touched { session, at };
                self.replica.handle(now, wall, state, event, effects);
            });
        }
    }

    fn execute(&mut self, effects: &mut Vec<Effect>, handover: &mut Handover) {
        for step in self.replica.take_steps() {
            tracing::trace!(target: "roo_zab::trace", "step {step}");
        }
        if effects.is_empty() {
            return;
        }
        let (began, queued) = (Instant::now(), self.shared.clock.now());
        let mut proposals = Tally::default();
        for effect in effects.drain(..) {
            match effect {
                Effect::Append { zxid, record } => {
                    proposals.add(record.len() as u64);
                    if let Some(traces) = &self.shared.traces {
                        traces.is_transaction(zxid, &record);
                    }
                    handover.records.push(StorageInput::Append {
                        zxid,
                        record,
                        queued,
                    });
                }
                Effect::RollLog => {
                    handover.records.push(StorageInput::Roll);
                    handover.after_commit.push(SnapshotInput::Due);
                }
                Effect::TakeSnapshot if !self.keeps_log => self.skip_snapshot(),
                Effect::TakeSnapshot => handover.after_commit.push(SnapshotInput::Take),
                Effect::Client(effect) => handover.client_effects.push(effect),
                Effect::ReadIndexConfirmed(request) => self.confirm_reads(request),
                Effect::Send { link, message } => self.queue(link, message, handover),
                Effect::Link(effect) => {
                    self.send(&mut handover.messages);
                    self.change_links(effect);
                }
                Effect::File(effect) => {
                    self.announce(&effect);
                    handover.records.push(StorageInput::File(effect));
                }
                Effect::InstallSnapshot { link, zxid } => {
                    let inbox = self.peers.as_ref().map(|peers| &peers.inbox);
                    let slices = inbox.and_then(|inbox| inbox.slices.take(link));
                    let install = StorageInput::Install { link, zxid, slices };
                    handover.records.push(install);
                }
                Effect::SendSnapshot { link } => {
                    handover.after_commit.push(SnapshotInput::Send { link });
                }
                Effect::ReadHistory(job) => {
                    if let Some(history) = &self.history {
                        // The thread only ends after this one.
                        let _ = history.send(job);
                    }
                }
            }
        }
        self.count_proposals(&proposals, &handover.records);
        self.pass_on(handover, false);
        self.tell_clients(&mut handover.client_effects);
        let took = in_ms(began.elapsed());
        self.shared.stats.proposal_process_time.add(took);
    }

    /// Whether to write records on this thread instead of the storage thread. Not in an ensemble:
    /// while the disk stalls, this thread must still exchange heartbeats and report active
    /// sessions.
    fn writes_now(&self, records: &[StorageInput]) -> bool {
        self.peers.is_none() && self.storage.is_light(records)
    }

    /// Lets an I/O thread serve its waiting reads. It locks the state first, so it sees everything
    /// applied so far.
    fn confirm_reads(&self, request: ReadIndexRequest) {
        if let Some(io) = self.shared.clients.io.get(request.thread) {
            io.read_index.store(request.number, Ordering::SeqCst);
            io.notify();
        }
    }

    /// The server at the other end of a link, in words.
    fn end_of(&self, link: LinkId) -> String {
        self.shared.ensemble.peers.lock().end_of(link)
    }

    fn log_closed_link(&mut self, link: LinkId, why: CloseReason) {
        let now = self.shared.clock.now();
        if why == CloseReason::TooManyRequests {
            Counters::inc(&self.shared.stats.counters.learner_request);
            tracing::warn!(
                "{} sent more requests at once than the protocol allows, so its connection was \
                 closed: upgrade it to the version of its leader",
                self.end_of(link)
            );
            return;
        }
        if why == CloseReason::LostCommits {
            self.shared.ensemble.history.on_lost_commits();
            tracing::error!(
                "{} lacks writes that this server knows were acknowledged: they were lost while \
                 this server was away. It takes the leader's data, and keeps its own files aside",
                self.end_of(link)
            );
            return;
        }
        let lately = |said: Time| now.millis_since(said) < limits::WARN_INTERVAL_MS;
        let Some(advice) = why.epoch_advice() else {
            return tracing::info!("closed the link to {}: {why}", self.end_of(link));
        };
        if !self.timers.epoch_conflict.is_some_and(lately) {
            self.timers.epoch_conflict = Some(now);
            tracing::warn!("closed the link to {}: {why}; {advice}", self.end_of(link));
        }
    }

    /// Counts records that are about to be written to the log.
    fn count_proposals(&self, sizes: &Tally, records: &[StorageInput]) {
        if sizes.count == 0 {
            return;
        }
        let bytes = usize::try_from(sizes.total).unwrap_or(usize::MAX);
        self.storage
            .unwritten_bytes
            .fetch_add(bytes, Ordering::SeqCst);
        let stats = &self.shared.stats;
        let add = |counter: &AtomicU64| counter.fetch_add(sizes.count, Ordering::Relaxed);
        let role = self.replica.role();
        if role.decides() {
            add(&stats.counters.outstanding_changes_queued);
        }
        match role {
            Role::Leading { .. } => {
                add(&stats.counters.proposal_count);
                stats.proposal_size.merge(sizes);
                stats
                    .last_proposal_size
                    .store(sizes.last, Ordering::Relaxed);
            }
            Role::Learning {
                observer: false, ..
            } => {
                add(&stats.counters.learner_proposal_received_count);
                self.measure_proposals(records, sizes.count);
            }
            Role::Standalone | Role::Looking | Role::ReadOnly | Role::Learning { .. } => {}
        }
    }

    /// Measures how long the last `count` records took to get here from the leader.
    fn measure_proposals(&self, records: &[StorageInput], count: u64) {
        let now = self.shared.clock.wall().0;
        let mut times = Runs::of(&self.shared.stats.proposal_latency);
        let headers = records.iter().rev().filter_map(|input| match input {
            StorageInput::Append { record, .. } => TxnHeader::decode(&mut Reader::new(record)).ok(),
            _ => None,
        });
        for (header, _) in headers.zip(0..count) {
            // The leader's clock may be ahead.
            if let Ok(took) = u64::try_from(now.saturating_sub(header.time)) {
                times.add(took);
            }
        }
    }

    fn count_message(&self, message: &PeerMessage) {
        let counters = &self.shared.stats.counters;
        match message {
            PeerMessage::Zab(Message::Diff { .. }) => Counters::inc(&counters.diff_count),
            PeerMessage::ToLearner(ToLearner::Revalidated { .. }) => {
                Counters::inc(&counters.revalidate_count);
            }
            _ => {}
        }
    }

    fn queue(&self, link: LinkId, message: PeerMessage, handover: &mut Handover) {
        self.count_message(&message);
        let queues = &mut handover.messages;
        match queues.iter_mut().find(|(to, _)| *to == link) {
            Some((_, queue)) => queue.push(message),
            None => queues.push((link, vec![message])),
        }
    }

    fn send(&self, messages: &mut Messages) {
        for (link, messages) in messages.drain(..).filter(|it| !it.1.is_empty()) {
            if let Some(peers) = &self.peers {
                peers.links.send_all(link, messages);
            }
        }
    }

    fn change_links(&mut self, effect: LinkEffect) {
        if let LinkEffect::Close { link, why } = effect {
            self.log_closed_link(link, why);
        }
        let Some(peers) = &self.peers else {
            return;
        };
        let links = &peers.links;
        match effect {
            LinkEffect::Notify { to, notification } => links.notify(to, notification),
            LinkEffect::Redial { peer } => {
                let now = self.shared.clock.now();
                self.shared.ensemble.peers.lock().reached(peer, false, now);
                links.redial(peer);
            }
            LinkEffect::Open { link, to } => {
                self.shared.ensemble.history.dials(to);
                self.shared.ensemble.peers.lock().linked(link, to);
                links.open(link, to);
            }
            LinkEffect::Close { link, why } => {
                self.shared.ensemble.peers.lock().unlinked(link);
                links.close(link, why);
                peers.inbox.slices.end(link);
            }
            LinkEffect::Connect { ensemble } => {
                let current = Arc::clone(&self.shared.ensemble.current.lock());
                peers.connect_unconfirmed(&ensemble, &current);
            }
        }
    }

    /// Informs other parts of the server about a change of the files.
    fn announce(&self, effect: &FileEffect) {
        match effect {
            FileEffect::PersistEpoch {
                which: EpochKind::Current,
                ..
            } => {
                let state = self.replica.zab().map(Zab::state);
                if let Some(PeerState::Following | PeerState::Observing) = state {
                    self.shared.ensemble.history.follows();
                }
            }
            FileEffect::Activate { ensemble } => {
                if let Some(peers) = &self.peers {
                    peers.connect(ensemble);
                }
                let me = self.shared.config.lock().ensemble.as_ref().map(|it| it.me);
                self.shared.ensemble.activate(ensemble, me);
            }
            _ => {}
        }
    }

    fn skip_snapshot(&self) {
        let event = Event::SnapshotEnded { is_written: false };
        self.shared.inbox.push(Input::Event(event));
    }

    fn snapshot(&self, input: SnapshotInput) {
        let refused = match self.snapshots.try_send(input) {
            Ok(()) => return,
            Err(TrySendError::Full(input) | TrySendError::Disconnected(input)) => input,
        };
        match refused {
            SnapshotInput::Take => self.skip_snapshot(),
            SnapshotInput::Send { link } => {
                tracing::warn!(
                    "{} has to wait for a snapshot: too many are being sent; it will retry",
                    self.end_of(link)
                );
                if let Some(peers) = &self.peers {
                    reject_learner(&self.shared, &peers.links, link);
                }
            }
            // With a full queue, the snapshot thread doesn't pause anyway. The others don't come from
            // here.
            SnapshotInput::Due | SnapshotInput::TakeFor(_) | SnapshotInput::Stop => {}
        }
    }

    fn tell_clients(&mut self, client_effects: &mut Vec<ClientEffect>) {
        if client_effects.is_empty() {
            return;
        }
        if client_effects.iter().any(is_for_newer_client) {
            self.warn_of_lost_data();
        }
        let state = self.shared.state.read();
        let mut dispatcher = Dispatcher::new(&self.shared);
        for effect in client_effects.drain(..) {
            match effect {
                ClientEffect::Connected { conn, response } => dispatcher.handshake(conn, &response),
                ClientEffect::Close { conn, why } => dispatcher.cut(conn, why),
            }
        }
        dispatcher.finish();
        drop(state);
    }

    /// Clients that have seen newer data look for another server until they are restarted. Only a
    /// follower can be behind for a moment.
    fn warn_of_lost_data(&mut self) {
        let now = self.shared.clock.now();
        let lately = |said: Time| now.millis_since(said) < limits::WARN_INTERVAL_MS;
        if self.replica.role().decides() && !self.timers.lost_data.is_some_and(lately) {
            self.timers.lost_data = Some(now);
            tracing::warn!(
                "refused a client that has seen newer data than this server has; if the data was \
                 deleted or replaced by an older copy, restart the clients"
            );
        }
    }
}

fn is_for_newer_client(effect: &ClientEffect) -> bool {
    use roo_replica::effect::CloseReason::ClientAhead;
    matches!(
        effect,
        ClientEffect::Close {
            why: ClientAhead,
            ..
        }
    )
}

/// Whether this is a ping from the leader. The reply lists the active sessions.
fn is_ping(event: &Event) -> bool {
    matches!(
        event,
        Event::Zab(roo_zab::Event::Received {
            message: Message::Ping { .. },
            ..
        })
    )
}
