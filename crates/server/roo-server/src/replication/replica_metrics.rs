//! The metrics, traces and log messages of the replica thread. They only observe: no decision of
//! the replica loop depends on them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use roo_base::clock::Clock;
use roo_base::log_limiter::LogLimiter;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::Time;
use roo_proto::op_code;
use roo_replica::effect::ClientEffect;
use roo_replica::event::Event;
use roo_replica::peer_message::{PeerMessage, ToLearner};
use roo_replica::{Replica, Role};
use roo_store::log::record::payload_time;
use roo_telemetry::counters::{Counters, ServerStats};
use roo_telemetry::stats::histogram::ValueBatcher;
use roo_telemetry::stats::{Tally, in_ms};
use roo_telemetry::traces::{Step, Traces};
use roo_zab::Batch;
use roo_zab::effect::CloseReason;
use roo_zab::message::{LinkId, Message, PeerState};

use super::ensemble_events::RoleEvents;
use crate::shared::{EnsembleView, Shared};

pub(crate) struct ReplicaMetrics {
    stats: Arc<ServerStats>,
    traces: Option<Arc<Traces>>,
    ensemble: Arc<EnsembleView>,
    clock: Clock,
    pub(super) role_events: RoleEvents,
    /// The state of Zab, and since when.
    zab_state: Option<(PeerState, Time)>,
    /// Since when there has been no leader.
    leaderless_since: Option<Time>,
    /// Limits the warning that a learner's accepted epoch is later than its leader's.
    epoch_conflict_warning: LogLimiter,
    /// Limits the warning that a client has seen newer data than this server has.
    lost_data_warning: LogLimiter,
    /// Limits the warning that digests differ.
    mismatch_warning: LogLimiter,
    /// The last reason why this leader could not propose the configured ensemble.
    last_reconfig_error: Option<ErrorCode>,
}

impl ReplicaMetrics {
    pub(crate) fn new(shared: &Shared) -> Self {
        Self {
            stats: Arc::clone(&shared.stats),
            traces: shared.traces.clone(),
            ensemble: Arc::clone(&shared.ensemble),
            clock: shared.clock,
            role_events: RoleEvents::new(shared.clock.now()),
            zab_state: None,
            leaderless_since: Some(shared.clock.now()),
            epoch_conflict_warning: LogLimiter::default(),
            lost_data_warning: LogLimiter::default(),
            mismatch_warning: LogLimiter::default(),
            last_reconfig_error: None,
        }
    }

    /// Passes `event` to `handle`. If it's a client's request, measures how long it was queued and
    /// how long it took to prepare.
    #[inline]
    pub(super) fn measure_event(
        &self,
        queue_times: &mut ValueBatcher<'_>,
        now: Time,
        event: Event,
        handle: impl FnOnce(Event),
    ) {
        let (mut began, mut traced) = (None, None);
        if let Event::Requested(request) = &event {
            let traces = self.traces.as_ref();
            traced = traces.map(|traces| (traces, request.session, request.xid));
            queue_times.add(now.millis_since(request.arrived));
            began = (request.op == op_code::CLOSE_SESSION).then(Instant::now);
        }
        if let Some((traces, session, xid)) = traced {
            traces.end(Step::Queue, session, xid);
        }
        handle(event);
        if let Some((traces, session, xid)) = traced {
            traces.end(Step::Prepare, session, xid);
        }
        if let Some(began) = began {
            self.stats
                .close_session_prep_time
                .add(in_ms(began.elapsed()));
        }
    }

    /// Records the size of a batch of inputs, and how long it took to handle them.
    #[inline]
    pub(super) fn measure_batch(&self, inputs: usize, began: Instant) {
        if inputs > 0 {
            self.stats.prep_queue_size.add(inputs as u64);
            self.stats.prep_process_time.add(in_ms(began.elapsed()));
        }
    }

    /// Records how long it took to execute a batch of effects.
    #[inline]
    pub(super) fn measure_effects(&self, began: Instant) {
        self.stats.proposal_process_time.add(in_ms(began.elapsed()));
    }

    /// Adds the records of a batch to `sizes`. A follower also measures how long they took to get here.
    pub(super) fn measure_records(&self, role: Role, batch: &Batch, sizes: &mut Tally) {
        for (zxid, record) in batch.records() {
            sizes.add(record.len() as u64);
            if let Some(traces) = &self.traces {
                traces.on_transaction(zxid, record);
            }
        }
        // All records of a batch have the same time. The leader's clock may be ahead.
        if matches!(
            role,
            Role::Learning {
                observer: false,
                ..
            }
        ) && let Some(proposed) = batch.records().next().and_then(|it| payload_time(it.1))
            && let Ok(took) = u64::try_from(self.clock.wall().0.saturating_sub(proposed.0))
        {
            self.stats
                .proposal_latency
                .add_many(took, batch.count() as u64);
        }
    }

    /// Logs the protocol steps that Zab has recorded since the last call.
    #[inline]
    pub(super) fn log_steps(replica: &mut Replica) {
        for step in replica.take_steps() {
            tracing::trace!(target: "roo_zab::trace", "step {step}");
        }
    }

    pub(super) fn count_write_lock(&self, held: Duration) {
        Counters::add(
            &self.stats.counters.write_lock_microseconds,
            usize::try_from(held.as_micros()).unwrap_or(0),
        );
    }

    /// Counts a record from the leader that arrived while the storage queue was full.
    pub(super) fn count_backpressure(&self) {
        Counters::inc(&self.stats.counters.storage_queue);
    }

    /// Counts elections and measures their duration. Java: `ServerMetrics.LOOKING_COUNT` and
    /// `ELECTION_TIME`.
    #[inline]
    pub(super) fn measure_election(&mut self, replica: &Replica) {
        let Some(zab) = replica.zab() else {
            return;
        };
        let state = zab.state();
        if self.zab_state.is_some_and(|(before, _)| before == state) {
            return;
        }
        let (now, stats) = (self.clock.now(), &self.stats);
        if state == PeerState::Looking {
            Counters::inc(&stats.counters.looking_count);
        } else if let Some((PeerState::Looking, since)) = self.zab_state {
            stats.election_time.add(now.millis_since(since));
        }
        self.zab_state = Some((state, now));
    }

    /// Measures how long it took to find a leader and to catch up with it. Java:
    /// `ServerMetrics.UNAVAILABLE_TIME`, `FOLLOWER_SYNC_TIME` and others.
    #[inline]
    pub(super) fn measure_role(&mut self, before: Role, role: Role, now: Time) {
        if std::mem::discriminant(&role) == std::mem::discriminant(&before) {
            return;
        }
        let (Role::Leading { .. } | Role::Learning { .. }) = role else {
            self.leaderless_since.get_or_insert(now);
            return;
        };
        let stats = &self.stats;
        if let Some(since) = self.leaderless_since.take() {
            let unavailable_ms = now.millis_since(since);
            stats.unavailable_time.add(unavailable_ms);
            if role.is_proposer() {
                stats.leader_unavailable_time.add(unavailable_ms);
            }
        }
        // Compat: C-71 in differences.md: unlike in Apache, the sync time includes connecting to
        // the leader.
        let elected = self.zab_state.map_or(now, |(_, since)| since);
        let took = now.millis_since(elected);
        match role {
            Role::Learning { observer: true, .. } => stats.observer_sync_time.add(took),
            Role::Learning { .. } => stats.follower_sync_time.add(took),
            Role::Standalone | Role::Looking | Role::ReadOnly | Role::Leading { .. } => {}
        }
    }

    /// Warns if the leader can't propose the configured ensemble. The replica retries at every
    /// deadline, so only a new reason is logged.
    pub(super) fn log_reconfig_error(&mut self, replica: &Replica) {
        let refused = replica.ensemble_change_error();
        if std::mem::replace(&mut self.last_reconfig_error, refused) == refused {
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

    /// Repeats a warning while this server's digest differs from another's.
    pub(super) fn warn_of_digest_mismatch(&self) {
        if self.mismatch_warning.is_due(self.clock.now()) {
            tracing::warn!(
                "digests differ: this server's data, or another's, is wrong. If a majority of the \
                 servers agrees, the others repair themselves; if this warning repeats, see \
                 `roo status`"
            );
        }
    }

    /// The name of the server at the other end of a link, for log messages.
    fn peer_name(&self, link: LinkId) -> String {
        self.ensemble.peers.lock().peer_name(link)
    }

    pub(super) fn log_closed_link(&self, link: LinkId, why: CloseReason) {
        self.role_events.on_link_closed(why);
        // The change of the role has a line of its own.
        if matches!(
            why,
            CloseReason::RoleChanged | CloseReason::Reconfigured | CloseReason::SteppingDown(_)
        ) {
            return;
        }
        // The links log that, with the caller's address.
        if let CloseReason::Unproven(_) = why {
            return Counters::inc(&self.stats.counters.unproven_peers);
        }
        if why == CloseReason::TooManyRequests {
            Counters::inc(&self.stats.counters.learner_request);
            tracing::warn!(
                name: "peers.too_many_requests",
                "{} sent more requests at once than the protocol allows, so its connection was \
                 closed: upgrade it to the version of its leader",
                self.peer_name(link)
            );
            return;
        }
        if why == CloseReason::LostCommits {
            tracing::error!(
                name: "peers.lost_writes",
                "{} lacks writes that this server has, and that may have been acknowledged: they \
                 were lost while this server was offline. This server copies the leader's data, \
                 and moves its own files aside",
                self.peer_name(link)
            );
            return;
        }
        let Some(advice) = why.epoch_advice() else {
            return tracing::info!("closed the connection to {}: {why}", self.peer_name(link));
        };
        if self.epoch_conflict_warning.is_due(self.clock.now()) {
            tracing::warn!(
                name: "peers.epoch_conflict",
                "closed the connection to {}: {why}; {advice}",
                self.peer_name(link)
            );
        }
    }

    /// Counts records that are about to be written to the log.
    #[inline]
    pub(super) fn count_proposals(&self, role: Role, sizes: &Tally) {
        let stats = &self.stats;
        let add = |counter: &AtomicU64| counter.fetch_add(sizes.count, Ordering::Relaxed);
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
            }
            Role::Standalone | Role::Looking | Role::ReadOnly | Role::Learning { .. } => {}
        }
    }

    #[inline]
    pub(super) fn count_message(&self, message: &PeerMessage) {
        let counters = &self.stats.counters;
        match message {
            PeerMessage::Zab(Message::Diff { .. }) => Counters::inc(&counters.diff_count),
            PeerMessage::ToLearner(ToLearner::Revalidated { .. }) => {
                Counters::inc(&counters.revalidate_count);
            }
            _ => {}
        }
    }

    /// Warns if a client has seen a higher zxid than this server has. A follower can lag briefly,
    /// but on a leader or standalone server it means that data was lost, and the client can't
    /// connect until it's restarted.
    pub(super) fn warn_of_lost_data(&self, replica: &Replica, effects: &[ClientEffect]) {
        if effects.iter().any(is_client_ahead)
            && replica.role().is_proposer()
            && self.lost_data_warning.is_due(self.clock.now())
        {
            tracing::warn!(
                name: "client_ahead",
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
