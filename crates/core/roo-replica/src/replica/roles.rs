//! Switches the server between its roles, such as leader and learner (follower or observer), and
//! executes the *effects* of Zab: the actions that the election and replication protocol requests.
//!
//! A *lease* is the time for which a server may keep serving its clients without hearing from a
//! leader. A *recovering* server may have lost data, and waits to get it from a leader.

use alloc::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{SessionId, Time, Zxid};
use roo_proto::recovery::Cause;
use roo_state::state::State;
use roo_zab::effect::{self, FileEffect};
use roo_zab::message::LinkId;
use roo_zab::{Message, Proposal, Zab};

use super::Replica;
use crate::effect::{Deliveries, Effect, Role};
use crate::leader::Leader;
use crate::learner::Learner;
use crate::lease::Lease;
use crate::peer_message::PeerMessage;
use crate::proposer::Proposer;
use crate::server::{Origin, Server};

/// A queued piece of work for [`Replica::commit`], which has write access to the state.
#[derive(Debug)]
pub(crate) enum Ready {
    /// Apply a committed transaction that was proposed by another server, or by this one in an
    /// earlier role.
    Proposal(Proposal),
    /// Change the role. All earlier entries of the queue belong to the old role.
    Role {
        role: effect::Role,
        has_leases: bool,
    },
    /// Write the new ensemble to /zookeeper/config.
    Ensemble(Arc<Ensemble>),
    /// Answer a `sync`: the leader has confirmed it on this link.
    SyncDone { link: LinkId },
    /// Serve reads without a leader, because there hasn't been one for too long.
    ReadOnly,
    /// Close all connections, and replace the state.
    Replace(Effect),
}

/// The server's role, with the state that only this role needs. Zab may already have changed its
/// role: see [`Ready::Role`].
#[derive(Debug)]
pub(crate) enum RoleState {
    Standalone(Proposer),
    Looking { since: Time },
    ReadOnly,
    Leading(Leader),
    Learning(Learner),
}

impl RoleState {
    pub(crate) const fn proposer(&self) -> Option<&Proposer> {
        match self {
            Self::Standalone(proposer) | Self::Leading(Leader { proposer, .. }) => Some(proposer),
            Self::Looking { .. } | Self::ReadOnly | Self::Learning(_) => None,
        }
    }

    pub(crate) const fn proposer_mut(&mut self) -> Option<&mut Proposer> {
        match self {
            Self::Standalone(proposer) | Self::Leading(Leader { proposer, .. }) => Some(proposer),
            Self::Looking { .. } | Self::ReadOnly | Self::Learning(_) => None,
        }
    }

    /// Creates a global session. Returns false if this server can neither propose it nor ask a
    /// leader.
    pub(crate) fn create_session(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        origin: Origin,
        state: &State,
        server: &mut Server,
    ) -> bool {
        if let Self::Learning(learner) = self {
            learner.forward_new_session(session, timeout_ms, origin, server);
            return true;
        }
        let Some(proposer) = self.proposer_mut() else {
            return false;
        };
        let Some(header) = proposer.next_header(session, 0, server) else {
            return false;
        };
        let prepared = proposer.prepare_session(timeout_ms, state);
        proposer.propose(header, prepared, origin, server);
        true
    }
}

impl Replica {
    /// Executes Zab's pending effects in order, and any further ones that this produces.
    pub(crate) fn execute_zab(&mut self) {
        while !self.server.zab_effects.is_empty() {
            let mut zab_effects = core::mem::take(&mut self.server.zab_effects);
            for effect in zab_effects.drain(..) {
                self.on_zab_effect(effect);
            }
            zab_effects.append(&mut self.server.zab_effects);
            self.server.zab_effects = zab_effects;
        }
    }

    /// Like [`Self::execute_zab`], and then sends the answers that have waited for those effects.
    pub(crate) fn execute_zab_and_answer(&mut self) {
        loop {
            self.execute_zab();
            if let RoleState::Leading(leader) = &mut self.role_state {
                leader.send_answers(&mut self.server);
            }
            if self.server.zab_effects.is_empty() {
                return;
            }
        }
    }

    fn on_zab_effect(&mut self, effect: roo_zab::Effect) {
        match effect {
            roo_zab::Effect::Append { batch } => {
                let is_due = self.server.append(batch);
                // Without a leader, the state may contain changes that will never be committed.
                if is_due && self.role().is_serving() {
                    self.server.take_snapshot();
                }
            }
            roo_zab::Effect::Deliver { proposal } => {
                if let RoleState::Leading(leader) = &mut self.role_state
                    && self.ready.is_empty()
                {
                    // The leader already has the decoded transaction in `in_flight`, so it only
                    // advances its commit point. If `ready` has entries, such as a role change, the
                    // proposal must not overtake them.
                    leader.proposer.committed = proposal.zxid;
                } else {
                    self.ready.push_back(Ready::Proposal(proposal));
                }
            }
            roo_zab::Effect::RoleChanged { role } => {
                self.server.on_zab_role(role);
                let has_leases = self.zab().is_some_and(Zab::has_leases);
                self.ready.push_back(Ready::Role { role, has_leases });
            }
            roo_zab::Effect::LeadershipConfirmed { count } => {
                for _ in 0..count {
                    if let RoleState::Leading(leader) = &mut self.role_state {
                        leader.on_confirmed();
                    }
                }
            }
            roo_zab::Effect::Send { link, message } => self.send_packet(link, message),
            roo_zab::Effect::Link(effect) => self.server.effects.push(Effect::Link(effect)),

            roo_zab::Effect::InstallSnapshot { link, zxid } => {
                let install = Effect::InstallSnapshot { link, zxid };
                self.ready.push_back(Ready::Replace(install));
            }
            roo_zab::Effect::File(effect) => {
                // A leader updates /zookeeper/config when it applies the reconfig transaction.
                if let FileEffect::Activate { ensemble } = &effect
                    && !matches!(self.role_state, RoleState::Leading(_))
                {
                    let update = Ready::Ensemble(Arc::clone(ensemble));
                    self.ready.push_back(update);
                }
                self.server.effects.push(Effect::File(effect));
            }
            roo_zab::Effect::SendSnapshot { link } => {
                if let Some(zab) = &self.server.zab {
                    let delivered = zab.status().delivered;
                    self.snapshots.push_back((link, delivered));
                }
            }
            roo_zab::Effect::ReadHistory(job) => self.server.effects.push(Effect::ReadHistory(job)),
        }
    }

    /// Sends one of Zab's packets, after the replica's messages that must precede it.
    fn send_packet(&mut self, link: LinkId, message: Message) {
        if matches!(message, Message::Pong { .. })
            && let RoleState::Learning(learner) = &mut self.role_state
            && learner.link == link
        {
            learner.report_activity(&mut self.server);
        } else if matches!(message, Message::UpToDate) {
            // Send a digest request first, so that the learner knows that this leader compares
            // digests before it accepts clients.
            self.server.begin_check();
        }
        self.server.send(link, PeerMessage::Zab(message));
    }

    /// Sends the snapshots whose transactions have all been applied. Pending reads can delay that.
    pub(crate) fn send_snapshots(&mut self, state: &State) {
        while let Some((link, _)) = self
            .snapshots
            .pop_front_if(|(_, delivered)| *delivered <= state.last_zxid())
        {
            self.server.on_snapshot_sent(link, state);
            self.server.effects.push(Effect::SendSnapshot { link });
        }
    }

    /// Switches to a new role. Clients stay connected only if both the old and the new leader grant
    /// leases. Without a lease, a session could expire while its client is still being served.
    pub(crate) fn change_role(
        &mut self,
        now: Time,
        role: effect::Role,
        has_leases: bool,
        state: &mut State,
        deliveries: &mut dyn Deliveries,
    ) {
        let had_leases = match &self.role_state {
            RoleState::Looking { .. } | RoleState::Leading(_) => true,
            RoleState::Learning(_) => self.server.lease != Lease::UNLIMITED,
            RoleState::Standalone(_) | RoleState::ReadOnly => false,
        };
        self.apply_remaining_committed(state, deliveries);
        self.suspend_requests(deliveries);
        let server = &mut self.server;
        server.digests.on_role(role);
        let may_keep_clients = match role {
            effect::Role::Looking => server.zab.as_deref().and_then(Zab::recovering).is_none(),
            effect::Role::Leading { .. } => server.config.leader_serves,
            effect::Role::Learning { .. } => has_leases,
        };
        if !had_leases || !may_keep_clients {
            self.disconnect_clients(deliveries);
        }
        self.role_state = self.enter_role(now, role, state);
        deliveries.role_changed(self.role(), self.needs_read_index());
        let server = &mut self.server;
        match &mut self.role_state {
            RoleState::Learning(_) if !has_leases => {}
            RoleState::Learning(learner) => {
                server.begin_lease();
                learner.begin_leases(server);
            }
            RoleState::Leading(leader) => {
                server.begin_lease();
                leader.renew_own_lease(server);
                server.zab_event(roo_zab::Event::PingNow);
            }
            RoleState::Standalone(_) | RoleState::Looking { .. } | RoleState::ReadOnly => {
                server.lease.since = server.lease.since.min(now);
            }
        }
        self.execute_zab();
        if let effect::Role::Leading { epoch } | effect::Role::Learning { epoch, .. } = role {
            let is_same_epoch = core::mem::replace(&mut self.epoch, epoch) == epoch;
            self.resume_requests(is_same_epoch, state);
            self.execute_zab_and_answer();
        }
    }

    fn enter_role(&mut self, now: Time, role: effect::Role, state: &mut State) -> RoleState {
        let server = &mut self.server;
        match role {
            effect::Role::Looking => RoleState::Looking { since: now },
            effect::Role::Leading { epoch } => {
                advance_to_epoch(epoch, state, server);
                server.track_all(now, state);
                let mut proposer = Proposer::new(now, state, server.config.reaper);
                proposer.overlay.progress = server.progress.clone();
                RoleState::Leading(Leader::new(epoch, proposer))
            }
            effect::Role::Learning {
                leader,
                link,
                epoch,
                observer,
            } => {
                advance_to_epoch(epoch, state, server);
                RoleState::Learning(Learner::new(leader, link, epoch, observer))
            }
        }
    }

    /// Disconnects all clients before a snapshot replaces the state. They can't stay, because a
    /// snapshot doesn't tell which watches to trigger, or which pending writes were committed.
    pub(crate) fn prepare_replacement(&mut self, now: Time, deliveries: &mut dyn Deliveries) {
        self.disconnect_clients(deliveries);
        if matches!(self.role_state, RoleState::ReadOnly) {
            self.role_state = RoleState::Looking { since: now };
            deliveries.role_changed(Role::Looking, self.needs_read_index());
        }
    }

    /// When this server starts serving reads without a leader.
    pub(crate) fn read_only_at(&self) -> Option<Time> {
        let after = self.server.config.read_only_after_ms?;
        let RoleState::Looking { since } = self.role_state else {
            return None;
        };
        let zab = self.zab()?;
        // The data of a server that is recovering may be incomplete or wrong.
        let is_data_suspect = zab.recovering().is_some_and(|it| it.cause != Cause::Empty)
            || self.server.digests.refuses_clients();
        (!zab.is_replacing() && !is_data_suspect).then(|| Time(since.0.saturating_add(after)))
    }

    /// Starts serving reads if there hasn't been a leader for too long.
    pub(crate) fn queue_read_only_if_due(&mut self) {
        let now = self.server.now;
        if self.read_only_at().is_some_and(|at| at <= now) && self.ready.is_empty() {
            self.ready.push_back(Ready::ReadOnly);
        }
    }

    pub(crate) fn become_read_only(&mut self, deliveries: &mut dyn Deliveries) {
        if self.read_only_at().is_some() {
            self.disconnect_clients(deliveries);
            self.role_state = RoleState::ReadOnly;

            deliveries.role_changed(Role::ReadOnly, false);
        }
    }
}

/// Raises the state's zxid to the start of `epoch` (counter 0). Otherwise this server would reject
/// clients that have seen that zxid on another server.
fn advance_to_epoch(epoch: u32, state: &mut State, server: &mut Server) {
    let first = Zxid::new(epoch, 0);
    if state.last_zxid() < first {
        state.set_last_zxid(first);
        server.report_digest(state);
    }
}
