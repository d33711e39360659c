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
use roo_replica::backlog::{Backlog, StorageQueue, contains_record};
use roo_replica::effect::{ClientEffect, Deliveries, Effect};
use roo_replica::event::Event;
use roo_replica::event::ReadIndexRequest;
use roo_replica::peer_message::{PeerMessage, ToLearner};
use roo_replica::{Replica, Role};
use roo_state::state::State;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::histogram::ValueBatcher;
use roo_telemetry::stats::{Tally, in_ms};
use roo_telemetry::traces::Step;
use roo_zab::Zab;
use roo_zab::effect::{CloseReason, FileEffect, HistoryJob, LinkEffect};
use roo_zab::event::EpochKind;
use roo_zab::message::{LinkId, Message, PeerState};

use crate::replication::dispatcher::Dispatcher;
use crate::replication::group_commit::{
    AdaptiveGroupCommit, Messages, can_hold, take_non_proposals,
};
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
    /// Applies backpressure to the leader while it sends records faster than the disk writes them.
    pub backlog: Backlog<Permit>,
    pub group_commit: AdaptiveGroupCommit,
}

/// Timestamps for the election metrics, and state that limits repeated warnings.
#[derive(Debug, Default)]
pub struct RoleTimers {
    /// The state of Zab, and since when.
    zab_state: Option<(PeerState, Time)>,
    /// Since when there has been no leader.
    leaderless_since: Option<Time>,
    /// When the server last logged that a learner's accepted epoch is later than its leader's.
    epoch_conflict_logged_at: Option<Time>,
    /// When the server last logged that a client has seen newer data than this server has.
    lost_data_logged_at: Option<Time>,
    /// When the server last logged that digests differ.
    mismatch_logged_at: Option<Time>,
    /// The last reason why this leader could not propose the configured ensemble.
    last_reconfig_error: Option<ErrorCode>,
}

/// Effects that are collected during an iteration of the loop, and then executed in batches.
#[derive(Default)]
struct PendingEffects {
    /// Outgoing messages, batched per link so that each link's task wakes up only once.
    messages: Messages,
    records: Vec<StorageInput>,
    /// Effects on client connections, batched because they need the locks of all I/O threads.
    client_effects: Vec<ClientEffect>,
    /// Work for the snapshot thread. It waits until committed transactions are applied, because the
    /// snapshots must include them.
    after_commit: Vec<SnapshotInput>,
}

impl PendingEffects {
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
        let mut pending = PendingEffects::default();
        let mut shrink_timer = ShrinkTimer::default();
        self.timers.leaderless_since = Some(shared.clock.now());
        self.replica.start(shared.clock.now(), &mut effects);
        loop {
            self.execute(&mut effects, &mut pending);
            // Publish the new lease only after closing the connections for which the old one had
            // lapsed.
            shared.state.set_lease(self.replica.lease());
            self.measure_election();
            let has_yielded = self.replica.can_commit() && self.commit(&mut effects, &mut pending);
            self.report_mismatch();
            for input in pending.after_commit.drain(..) {
                self.queue_snapshot(input);
            }
            // Flush last, because it may sync the log, and replies to committed writes shouldn't
            // wait for that.
            let mut timeout = self.flush(&mut pending, true);
            if has_yielded {
                timeout = Duration::ZERO;
            }
            let now = shared.clock.now();
            if shrink_timer.is_due(now) {
                shared.inbox.shrink_to_fit();
                batch.shrink_to_fit();
                effects.shrink_to_fit();
                pending.shrink_buffers();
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
                self.storage.enqueue(&mut pending.records);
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
    fn commit(&mut self, effects: &mut Vec<Effect>, pending: &mut PendingEffects) -> bool {
        let shared = Arc::clone(&self.shared);
        let mut state = shared.state.write();
        let mut dispatcher = Dispatcher::new(&shared);
        let (now, before) = (shared.clock.now(), self.replica.role());
        self.replica
            .commit(now, &mut state, &mut dispatcher, effects);
        shared.state.set_lease(self.replica.lease());
        let has_yielded = dispatcher.should_yield();
        let (held, max_delay) = (pending.last_zxid(), self.storage.max_delay());
        self.group_commit
            .on_commit(state.last_zxid(), held, max_delay, Instant::now());
        dispatcher.finish();
        drop(state);
        self.measure_role(before, now);
        self.execute(effects, pending);
        has_yielded
    }

    /// Passes messages to the links and records to the log, unless new proposals wait for more
    /// writes to share their sync. With `may_block`, a small batch may be synced on this thread.
    /// Returns how long to wait for the next input.
    fn flush(&mut self, pending: &mut PendingEffects, may_block: bool) -> Duration {
        let last = pending.last_zxid();
        if let Some(last) = last
            && self.replica.role().is_proposer()
            && let Some(delay) =
                (self.group_commit).delay(last, self.storage.max_delay(), Instant::now())
            && pending.records.iter().all(StorageInput::can_share_sync)
            && pending.messages.iter().all(|(_, queue)| can_hold(queue))
        {
            self.send(&mut take_non_proposals(&mut pending.messages));
            return delay;
        }
        self.send(&mut pending.messages);
        if pending.records.is_empty() || !self.should_write_inline(&pending.records) {
            self.storage.enqueue(&mut pending.records);
        } else if may_block {
            self.storage.write_now(&mut pending.records);
        } else {
            return Duration::ZERO;
        }
        if let Some(last) = last {
            self.group_commit.on_release(last);
        }
        // Even an idle thread must wake up to shrink its buffers.
        limits::SPARE_BUFFER_LIFETIME
    }

    /// Counts elections and measures their duration. Java: `ServerMetrics.LOOKING_COUNT` and
    /// `ELECTION_TIME`.
    fn measure_election(&mut self) {
        let Some(zab) = self.replica.zab() else {
            return;
        };
        let state = zab.state();
        if self
            .timers
            .zab_state
            .is_some_and(|(before, _)| before == state)
        {
            return;
        }
        let (now, stats) = (self.shared.clock.now(), &self.shared.stats);
        if state == PeerState::Looking {
            Counters::inc(&stats.counters.looking_count);
        } else if let Some((PeerState::Looking, since)) = self.timers.zab_state {
            stats.election_time.add(now.millis_since(since));
        }
        self.timers.zab_state = Some((state, now));
    }

    /// Measures how long it took to find a leader and to catch up with it. Java:
    /// `ServerMetrics.UNAVAILABLE_TIME`, `FOLLOWER_SYNC_TIME` and others.
    fn measure_role(&mut self, before: Role, now: Time) {
        let role = self.replica.role();
        if std::mem::discriminant(&role) == std::mem::discriminant(&before) {
            return;
        }
        let (Role::Leading { .. } | Role::Learning { .. }) = role else {
            self.timers.leaderless_since.get_or_insert(now);
            return;
        };
        let stats = &self.shared.stats;
        if let Some(since) = self.timers.leaderless_since.take() {
            let unavailable_ms = now.millis_since(since);
            stats.unavailable_time.add(unavailable_ms);
            if role.is_proposer() {
                stats.leader_unavailable_time.add(unavailable_ms);
            }
        }
        // Compat: C-71 unlike in Apache, the sync time includes connecting to the leader.
        let elected = self.timers.zab_state.map_or(now, |(_, since)| since);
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
        let mut queue_times = ValueBatcher::new(&shared.stats.prep_queue_time);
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
                        self.touch_sessions(&state, effects);
                    }
                    let brings_record = contains_record(&event);
                    self.replica.handle(now, wall, &state, event, effects);
                    if brings_record && let Some(permit) = permit {
                        self.hold_permit(permit);
                    }
                }
                Input::Query(query) => query(&self.replica),
                Input::Stop => return true,
            }
        }
        if self.replica.next_deadline().is_some_and(|at| now >= at) {
            self.touch_sessions(&state, effects);
            self.replica
                .handle(now, wall, &state, Event::DeadlineReached, effects);
            drop(state);
            self.log_reconfig_error();
        }
        false
    }

    /// Warns if the leader can't propose the configured ensemble. The replica retries at every
    /// deadline, so only a new reason is logged.
    fn log_reconfig_error(&mut self) {
        let refused = self.replica.ensemble_change_error();
        if std::mem::replace(&mut self.timers.last_reconfig_error, refused) == refused {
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
        let is_recent = |at| shared.clock.now().millis_since(at) < limits::WARN_INTERVAL_MS;
        if has_mismatch && !self.timers.mismatch_logged_at.is_some_and(is_recent) {
            self.timers.mismatch_logged_at = Some(shared.clock.now());
            tracing::warn!(
                "digests differ: this server's data, or another's, is wrong. If a majority of the \
                 servers agrees, the others repair themselves; if this warning repeats, see \
                 `roo status`"
            );
        }
    }

    /// Holds a received record's flow control permit until the disk has caught up.
    fn hold_permit(&mut self, permit: Permit) {
        if self.backlog.hold_if_full(permit, self.storage_queue()) {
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
    fn touch_sessions(&mut self, state: &State, effects: &mut Vec<Effect>) {
        let shared = Arc::clone(&self.shared);
        let (now, wall) = (shared.clock.now(), shared.clock.wall());
        for io in &shared.clients.io {
            io.shared.lock().take_touches(|session, at| {
                let event = Event::Touched { session, at };
                self.replica.handle(now, wall, state, event, effects);
            });
        }
    }

    fn execute(&mut self, effects: &mut Vec<Effect>, pending: &mut PendingEffects) {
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
                        traces.on_transaction(zxid, &record);
                    }
                    pending.records.push(StorageInput::Append {
                        zxid,
                        record,
                        queued,
                    });
                }
                Effect::RollLog => {
                    pending.records.push(StorageInput::Roll);
                    pending.after_commit.push(SnapshotInput::Due);
                }
                Effect::TakeSnapshot if !self.keeps_log => self.skip_snapshot(),
                Effect::TakeSnapshot => pending.after_commit.push(SnapshotInput::Take),
                Effect::Client(effect) => pending.client_effects.push(effect),
                Effect::ReadIndexConfirmed(request) => self.confirm_reads(request),
                Effect::Send { link, message } => self.queue(link, message, pending),
                Effect::Link(effect) => {
                    self.send(&mut pending.messages);
                    self.change_links(effect);
                }
                Effect::File(effect) => {
                    self.publish_file_effect(&effect);
                    pending.records.push(StorageInput::File(effect));
                }
                Effect::InstallSnapshot { link, zxid } => {
                    let inbox = self.peers.as_ref().map(|peers| &peers.inbox);
                    let slices = inbox.and_then(|inbox| inbox.slices.take(link));
                    let install = StorageInput::Install { link, zxid, slices };
                    pending.records.push(install);
                }
                Effect::SendSnapshot { link } => {
                    pending.after_commit.push(SnapshotInput::Send { link });
                }
                Effect::ReadHistory(job) => {
                    if let Some(history) = &self.history {
                        // Sending can't fail: the history thread outlives this one.
                        let _ = history.send(job);
                    }
                }
            }
        }
        self.count_proposals(&proposals, &pending.records);
        self.flush(pending, false);
        self.execute_client_effects(&mut pending.client_effects);
        let took = in_ms(began.elapsed());
        self.shared.stats.proposal_process_time.add(took);
    }

    /// Whether to write records on this thread instead of the storage thread. Not in an ensemble:
    /// while the disk stalls, this thread must still exchange heartbeats and report active
    /// sessions.
    fn should_write_inline(&self, records: &[StorageInput]) -> bool {
        self.peers.is_none() && self.storage.can_write_inline(records)
    }

    /// Tells an I/O thread that its read index is confirmed. That thread locks the state before it
    /// serves the reads, so it sees everything applied so far.
    fn confirm_reads(&self, request: ReadIndexRequest) {
        if let Some(io) = self.shared.clients.io.get(request.thread) {
            io.read_index.store(request.number, Ordering::SeqCst);
            io.notify();
        }
    }

    /// The name of the server at the other end of a link, for log messages.
    fn peer_name(&self, link: LinkId) -> String {
        self.shared.ensemble.peers.lock().peer_name(link)
    }

    fn log_closed_link(&mut self, link: LinkId, why: CloseReason) {
        let now = self.shared.clock.now();
        if why == CloseReason::TooManyRequests {
            Counters::inc(&self.shared.stats.counters.learner_request);
            tracing::warn!(
                "{} sent more requests at once than the protocol allows, so its connection was \
                 closed: upgrade it to the version of its leader",
                self.peer_name(link)
            );
            return;
        }
        if why == CloseReason::LostCommits {
            self.shared.ensemble.cluster_id.on_lost_commits();
            tracing::error!(
                "{} lacks writes that this server knows were acknowledged: they were lost while \
                 this server was away. It takes the leader's data, and keeps its own files aside",
                self.peer_name(link)
            );
            return;
        }
        let is_recent = |at: Time| now.millis_since(at) < limits::WARN_INTERVAL_MS;
        let Some(advice) = why.epoch_advice() else {
            return tracing::info!("closed the link to {}: {why}", self.peer_name(link));
        };
        if !self.timers.epoch_conflict_logged_at.is_some_and(is_recent) {
            self.timers.epoch_conflict_logged_at = Some(now);
            tracing::warn!(
                "closed the link to {}: {why}; {advice}",
                self.peer_name(link)
            );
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
        if role.is_proposer() {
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
        let mut times = ValueBatcher::new(&self.shared.stats.proposal_latency);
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

    fn queue(&self, link: LinkId, message: PeerMessage, pending: &mut PendingEffects) {
        self.count_message(&message);
        let queues = &mut pending.messages;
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
                self.shared
                    .ensemble
                    .peers
                    .lock()
                    .set_reachable(peer, false, now);
                links.redial(peer);
            }
            LinkEffect::Open { link, to } => {
                self.shared.ensemble.cluster_id.on_connecting_to_leader(to);
                self.shared.ensemble.peers.lock().add_link(link, to);
                links.open(link, to);
            }
            LinkEffect::Close { link, why } => {
                self.shared.ensemble.peers.lock().remove_link(link);
                links.close(link, why);
                peers.inbox.slices.end(link);
            }
            LinkEffect::Connect { ensemble } => {
                let current = Arc::clone(&self.shared.ensemble.active.lock());
                peers.connect_unconfirmed(&ensemble, &current);
            }
        }
    }

    /// Updates the cluster id, the links and the shared view of the ensemble for a file effect.
    fn publish_file_effect(&self, effect: &FileEffect) {
        match effect {
            FileEffect::PersistEpoch {
                which: EpochKind::Current,
                ..
            } => {
                let state = self.replica.zab().map(Zab::state);
                if let Some(PeerState::Following | PeerState::Observing) = state {
                    self.shared.ensemble.cluster_id.adopt_leader_id();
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

    fn queue_snapshot(&self, input: SnapshotInput) {
        let refused = match self.snapshots.try_send(input) {
            Ok(()) => return,
            Err(TrySendError::Full(input) | TrySendError::Disconnected(input)) => input,
        };
        match refused {
            SnapshotInput::Take => self.skip_snapshot(),
            SnapshotInput::Send { link } => {
                tracing::warn!(
                    "{} has to wait for a snapshot: too many are being sent; it will retry",
                    self.peer_name(link)
                );
                if let Some(peers) = &self.peers {
                    reject_learner(&self.shared.storage_context(), &peers.links, link);
                }
            }
            // `Due` only speeds up the snapshot thread, which already runs at full speed when its
            // queue is full. This loop never sends the other two.
            SnapshotInput::Due | SnapshotInput::TakeFor(_) | SnapshotInput::Stop => {}
        }
    }

    fn execute_client_effects(&mut self, client_effects: &mut Vec<ClientEffect>) {
        if client_effects.is_empty() {
            return;
        }
        if client_effects.iter().any(is_client_ahead) {
            self.warn_of_lost_data();
        }
        let state = self.shared.state.read();
        let mut dispatcher = Dispatcher::new(&self.shared);
        for effect in client_effects.drain(..) {
            match effect {
                ClientEffect::Connected { conn, response } => dispatcher.handshake(conn, &response),
                ClientEffect::Close { conn, why } => dispatcher.close_now(conn, why),
            }
        }
        dispatcher.finish();
        drop(state);
    }

    /// Warns that a client has seen a higher zxid than this server has. A follower can lag briefly,
    /// but on a leader or standalone server it means that data was lost, and the client can't
    /// connect until it's restarted.
    fn warn_of_lost_data(&mut self) {
        let now = self.shared.clock.now();
        let is_recent = |at: Time| now.millis_since(at) < limits::WARN_INTERVAL_MS;
        if self.replica.role().is_proposer()
            && !self.timers.lost_data_logged_at.is_some_and(is_recent)
        {
            self.timers.lost_data_logged_at = Some(now);
            tracing::warn!(
                "refused a client that has seen newer data than this server has; if the data was \
                 deleted or replaced by an older copy, restart the clients"
            );
        }
    }
}

fn is_client_ahead(effect: &ClientEffect) -> bool {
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
