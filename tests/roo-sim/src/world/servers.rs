//! The servers of a world: how they receive events and execute effects.

use std::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, SessionId, Time, WallTime, Zxid};
use roo_proto::lineage::Branch;
use roo_proto::{op_code, txn};
use roo_replica::LocalSessions;
use roo_replica::event::{ConnId, Event as ReplicaEvent};
use roo_replica::peer_message::PeerMessage;
use roo_state::state::State;
use roo_zab::effect::{CloseReason, FileEffect, LinkEffect, Role};
use roo_zab::injected_bugs::Bug;
use roo_zab::message::LinkId;
use roo_zab::{Effect, Event, Message, Proposal};

use crate::fact::{Entry, Fact};
use crate::full_server::{Action, FullServer, snapshots};
use crate::injected_bugs::BugLocation;
use crate::invariants::conduct;
use crate::process::{OutgoingSnapshot, Subject};
use crate::storage::{self, Job, LoadedHistory, READ_LANE, SNAPSHOT_LANE, Work};

use super::{SimEvent, World};

impl World {
    /// Delivers an event to a server, or queues it while the server is paused.
    pub fn give(&mut self, server: usize, event: Event) {
        let process = &mut self.servers[server];
        if process.paused {
            process.inbox.push_back(event);
            return;
        }
        if self.is_verbose {
            let id = self.servers[server].id.0;
            self.say(|_| format!("  {id} <- {event:?}"));
        }
        let now = self.servers[server].clock.time(self.now);
        let mut acts = Vec::new();
        match &mut self.servers[server].subject {
            None => return,
            Some(Subject::Zab(zab)) => {
                let mut effects = Vec::new();
                zab.handle(now, event, &mut effects);
                acts.extend(effects.into_iter().map(Action::Zab));
            }
            Some(Subject::FullServer(_)) => return self.give_replica(server, replica_event(event)),
        }
        self.execute_all(server, acts);
    }

    /// A server's wall clock.
    pub(crate) fn wall_of(&self, server: usize) -> WallTime {
        let world_ms = (1_700_000_000_000 + self.now / 1000).cast_signed();
        WallTime(world_ms + self.servers[server].wall_ahead_ms)
    }

    /// Runs `work` on a full server, then executes the actions that it requests.
    pub(super) fn with_full_server(
        &mut self,
        server: usize,
        work: impl FnOnce(&mut FullServer, Time, WallTime, &mut Vec<Action>),
    ) {
        let now = self.servers[server].clock.time(self.now);
        let wall = self.wall_of(server);
        let mut acts = Vec::new();
        if let Some(full_server) = self.servers[server].full_server() {
            work(full_server, now, wall, &mut acts);
            self.execute_all(server, acts);
        }
    }

    /// Delivers an event to a full server, or collects it. A deadline ends a batch, as in the real
    /// server.
    pub(crate) fn give_replica(&mut self, server: usize, event: ReplicaEvent) {
        let process = &mut self.servers[server];
        let ends_batch =
            self.options.batch_us == 0 || matches!(event, ReplicaEvent::DeadlineReached);
        process.batch.push(event);
        let life = process.life;
        if ends_batch {
            self.on_batch(server, life);
        } else if process.batch.len() == 1 {
            let us = 1 + self.rng.below(self.options.batch_us);
            self.after(us, SimEvent::Batch { server, life });
        }
    }

    pub(super) fn on_batch(&mut self, server: usize, life: u64) {
        if self.servers[server].life != life {
            return;
        }
        if self.servers[server].paused {
            return self.after(5_000, SimEvent::Batch { server, life });
        }
        let events = std::mem::take(&mut self.servers[server].batch);
        self.with_full_server(server, |full_server, now, wall, acts| {
            full_server.handle_batch(now, wall, events, acts);
        });
    }

    /// Delivers a client's packet.
    pub(crate) fn give_packet(&mut self, server: usize, conn: ConnId, packet: &[u8]) {
        self.with_full_server(server, |full_server, now, wall, acts| {
            full_server.packet(now, wall, conn, packet, acts);
        });
    }

    /// An I/O thread learns that its read-index request was answered.
    pub(super) fn on_shown(&mut self, server: usize, life: u64, nth: u64) {
        if self.servers[server].life != life {
            return;
        }
        if self.servers[server].paused {
            self.after(5_000, SimEvent::ReadIndexConfirmed { server, life, nth });
            return;
        }
        self.counts.answers_of_leaders += 1;
        self.with_full_server(server, |full_server, now, wall, acts| {
            full_server.serve_shown(now, wall, nth, acts);
        });
    }

    pub(super) fn forget_client(&mut self, server: usize, conn: ConnId) {
        self.with_full_server(server, |full_server, now, wall, acts| {
            full_server.disconnect(now, wall, conn, acts);
        });
    }

    /// Executes a server's actions in order; the server may crash between any two of them.
    pub fn execute_all(&mut self, server: usize, acts: Vec<Action>) {
        self.steps.extend(self.servers[server].take_steps());
        self.note_leader(server, &acts);
        self.note_ensembles(server);
        for act in acts {
            if let Some(left) = &mut self.servers[server].crash_in {
                if *left == 0 {
                    self.crash(server);
                    break;
                }
                *left -= 1;
            }
            if self.is_verbose {
                let id = self.servers[server].id.0;
                self.say(|_| format!("  {id} -> {act:?}"));
            }
            self.act(server, act);
            if !self.servers[server].is_up() || self.violation.is_some() {
                break;
            }
        }
        if self.servers[server].is_up() {
            self.note_wrong_tree(server);
            self.check_recovering(server);
            self.release_permits(server);
            self.start_disk(server);
            self.arm(server);
        }
    }

    pub(super) fn act(&mut self, server: usize, act: Action) {
        match act {
            Action::Zab(effect) => self.execute(server, effect),
            Action::Peer(link, message) => self.queue_message(server, link, message),
            Action::Applied(zxid, effect) => {
                self.note_session_end(server, &effect);
                let log = &self.servers[server].log;
                let at = log.partition_point(|entry| entry.zxid < zxid);
                match log.get(at).copied().filter(|entry| entry.zxid == zxid) {
                    Some(entry) => {
                        if let Err(what) = self.oracle.applied(entry, effect) {
                            self.break_rule("agreement of states", what);
                        }
                        self.applied(server, entry);
                    }
                    None => self.break_rule("log", format!("{zxid} is applied and not logged")),
                }
            }
            Action::Role(role) => {
                self.change_role(server, zab_role(role));
                self.check_local_sessions();
            }
            Action::ToClient(conn, bytes) => {
                let process = &mut self.servers[server];
                // A server without a leader may show changes that aren't committed.
                let is_alone = process.full_server().is_some_and(|w| w.is_read_only());
                let history = is_alone.then(|| Arc::new(process.applied.clone()));
                self.send_down(conn, Some((bytes, history)));
            }
            Action::ReadIndexConfirmed(nth) => {
                // The I/O thread learns of it a little later.
                let life = self.servers[server].life;
                let us = self.rng.below(300);
                self.after(us, SimEvent::ReadIndexConfirmed { server, life, nth });
            }
            Action::Served(session, lease) => self.check_served(server, session, lease),
            Action::Reached(branch) => self.counts.reach(branch),
            Action::CloseClient(conn) => self.send_down(conn, None),
            Action::Greeted(conn, greeting) => self.on_greeted(server, conn, greeting),
            Action::Snapshot => {
                // The state may include changes whose actions haven't been executed yet. After this
                // batch, all of them have been.
                let life = self.servers[server].life;
                let us = self.begin_fuzzily(server);
                self.after(us, SimEvent::SnapshotEnded { server, life });
            }
            Action::Violation(what) => self.break_rule("state", what),
        }
    }

    /// Schedules the server's next deadline.
    pub(super) fn arm(&mut self, server: usize) {
        let process = &mut self.servers[server];
        let Some(deadline) = process.next_deadline() else {
            process.deadline = None;
            return;
        };
        let at = process.clock.when(deadline, self.now);
        if process.deadline != Some(at) {
            process.deadline = Some(at);
            let life = process.life;
            let us = at - self.now;
            self.after(us, SimEvent::Deadline { server, life });
        }
    }

    /// Reschedules the deadline after a change of the server's clock.
    pub fn rearm(&mut self, server: usize) {
        if self.servers[server].is_up() {
            self.servers[server].deadline = None;
            self.arm(server);
        }
    }

    pub(super) fn execute(&mut self, server: usize, effect: Effect) {
        self.track_cluster_id(server, &effect);
        if matches!(effect, Effect::Link(_)) {
            self.flush_messages(server);
        }
        match effect {
            Effect::Link(LinkEffect::Notify { to, notification }) => {
                if let Some(to) = self.recipient(server, to) {
                    self.network.channel(server, to).pending = Some(notification);
                    self.flush_election(server, to);
                }
            }
            Effect::Link(LinkEffect::Redial { peer }) => {
                self.counts.reach("suspected server");
                if !self.transports.is_empty() {
                    self.drop_holder(server, peer);
                } else if let Some(peer) = self.position(peer) {
                    self.redial(server, peer);
                }
            }
            Effect::Link(LinkEffect::AwaitSpace { link }) => self.await_space(server, link),
            Effect::Link(LinkEffect::Open { link, to }) => self.dial(server, link, to),
            Effect::Link(LinkEffect::Verify { link, lines }) => self.verify(server, link, &lines),
            Effect::Link(LinkEffect::Close { link, why }) => self.close(server, link, why),
            Effect::Send { link, message } => {
                self.queue_message(server, link, PeerMessage::Zab(message))
            }
            Effect::Append { batch } => self.append(server, batch),
            Effect::File(effect) => self.queue_file_effect(server, effect),
            Effect::ReadHistory(job) => {
                self.counts.histories_read += 1;
                self.servers[server].storage.queues[READ_LANE].push_back(Work::Read(job));
            }
            Effect::SendSnapshot { link } => {
                let process = &mut self.servers[server];
                let zxid = process.state_zxid;
                let sending = OutgoingSnapshot {
                    zxid,
                    length: 0,
                    parts: None,
                };
                process.sending.insert(link, sending);
                let life = process.life;
                let us = self.delay();
                self.after(us, SimEvent::Slice { server, life, link });
            }
            Effect::InstallSnapshot { link, .. } => {
                match self.servers[server].receiving.get_mut(&link) {
                    Some(receiving) => receiving.is_wanted = true,
                    // The link broke before this effect was executed.
                    None => self.own(server, Event::SnapshotFailed { link }),
                }
                self.install(server, link);
            }
            Effect::Deliver { proposal } => self.deliver(server, &proposal),
            Effect::RoleChanged { role } => self.change_role(server, role),
            // The simulated network finds servers by their ids.
            Effect::Link(LinkEffect::Connect { .. }) | Effect::LeadershipConfirmed { .. } => {}
        }
    }

    fn close(&mut self, server: usize, link: LinkId, why: CloseReason) {
        if why == CloseReason::LostCommits {
            self.on_lost_writes(server);
        } else if let CloseReason::Unproven(_) = why {
            self.counts.reach("unproven caller");
        } else if let Err(what) = conduct::check(why)
            && !self.has_two_histories
        {
            let id = self.servers[server].id.0;
            self.break_rule("conduct", format!("at server {id} {what}"));
        }
        self.hang_up(server, link);
    }

    /// Ends the run if a server reports lost writes, although it has no history of its own.
    pub(super) fn on_lost_writes(&mut self, server: usize) {
        if self.has_two_histories || self.servers[server].health.has_run_standalone {
            return;
        }
        // Apache's packets don't pass on the first epoch's token. If none of a server's records is
        // committed, its leader may then seem to come from another first start.
        let committed = self.invariants.commit_consistency.committed();
        let first = self.servers[server].log.first();
        let lacks_first_start =
            self.options.apache_links > 0 && first.is_some() && first != committed.first();
        let is_misled = self.is_misled_by_replacement_id(server);
        if self.has_trusted_empty_voter || is_misled || lacks_first_start {
            self.counts.reach("alert without proof");
            self.is_beyond_model = true;
        } else {
            self.break_rule(
                "false alert",
                format!("server {} reports lost writes", server + 1),
            );
        }
    }

    fn queue_file_effect(&mut self, server: usize, effect: FileEffect) {
        let process = &mut self.servers[server];
        match effect {
            FileEffect::Truncate { after } => {
                self.counts.truncations += 1;
                process.old_log.get_or_insert_with(|| process.log.clone());
                process.log.retain(|entry| entry.zxid <= after);
            }
            FileEffect::StageLineage(ref lineage) => {
                let branch = lineage.last_branch().and_then(|it| it.branch);
                self.has_trusted_empty_voter |= (self.options.are_marked_new
                    || self.options.apache_links > 0)
                    && branch == Some(Branch::EmptyVoter);
            }
            FileEffect::ExpectSnapshot { ancestry, .. } if ancestry.diverged_after().is_some() => {
                self.on_lost_writes(server);
            }
            // Apache's server writes epochs on another thread. In one queue with the log, they
            // would hide this bug.
            FileEffect::PersistEpoch { .. }
                if self.options.bug == Some(BugLocation::Zab(Bug::Zk4712)) =>
            {
                return process.storage.queues[SNAPSHOT_LANE]
                    .push_back(Work::Execute(Job::File(effect)));
            }
            _ => {}
        }
        self.servers[server].outbox.jobs.push(Job::File(effect));
    }

    pub(crate) fn position(&self, id: ServerId) -> Option<usize> {
        let at = usize::try_from(id.0).ok()?.checked_sub(1)?;
        (at < self.servers.len()).then_some(at)
    }

    fn append(&mut self, server: usize, batch: roo_zab::Batch) {
        batch
            .proposals()
            .for_each(|it| self.note_record(server, it));
        let process = &mut self.servers[server];
        process.storage.unwritten_bytes += batch.bytes();
        let queued = process.clock.time(self.now);
        process.outbox.jobs.push(Job::Append { batch, queued });
    }

    fn note_record(&mut self, server: usize, proposal: Proposal) {
        let entry = storage::entry_of(&proposal.txn);
        let process = &mut self.servers[server];
        let is_leading = matches!(process.role, Role::Leading { .. });
        if is_leading && self.options.is_changing() {
            self.note_change(server, entry, &proposal);
        }
        if is_leading && self.options.local_sessions == LocalSessions::Upgrading {
            self.note_session(&proposal);
        }
        let process = &mut self.servers[server];
        if is_leading && !self.clients.is_empty() {
            let epoch = entry.zxid.epoch();
            self.counts.proposals += 1;
            let server = process.id;
            self.observe(&Fact::Broadcast {
                server,
                epoch,
                entry,
            });
        }
        let process = &mut self.servers[server];
        process.log.push(entry);
        let (id, epoch) = (process.id, process.epoch());
        if let Some(epoch) = epoch {
            self.observe(&Fact::Logged {
                server: id,
                epoch,
                entry,
            });
        }
    }

    /// Tells the oracle about a new session: its leader knows it as soon as it proposes it.
    fn note_session(&mut self, proposal: &Proposal) {
        if let Ok((header, txn, _)) = txn::decode_record(&proposal.txn)
            && txn.op() == op_code::CREATE_SESSION
        {
            self.oracle.sessions.proposed(SessionId(header.client_id));
        }
    }

    pub(super) fn deliver(&mut self, server: usize, proposal: &Proposal) {
        self.applied(server, storage::entry_of(&proposal.txn));
    }

    pub(super) fn applied(&mut self, server: usize, entry: Entry) {
        let process = &mut self.servers[server];
        process.applied.push(entry);
        process.state_zxid = process.state_zxid.max(entry.zxid);
        if let Some(epoch) = process.epoch() {
            let server = process.id;
            self.counts.committed += 1;
            self.observe(&Fact::Delivered {
                server,
                epoch,
                entry,
            });
            self.tell_oracle();
            return;
        }
        // A server replies to the requests that it has kept as it applies them, before its new role
        // begins. If the leader's commit has paused, it may be the first to apply them.
        if process.applied.len() > self.invariants.commit_consistency.committed().len() {
            let (server, history) = (process.id, process.applied.clone());
            self.observe(&Fact::AppliedEarly { server, history });
            self.tell_oracle();
        }
        if self.is_synchronising(server) {
            self.counts.reach("delivery during synchronisation");
        }
    }

    /// Tells the oracle what is committed by now.
    pub(super) fn tell_oracle(&mut self) {
        if self.clients.is_empty() || self.violation.is_some() {
            return;
        }
        let committed = self.invariants.commit_consistency.committed();
        if let Err(what) = self.oracle.committed(committed) {
            self.break_rule("sessions", what);
        }
        self.check_expiries();
    }

    pub(super) fn establish(&mut self, server: usize, epoch: u32, history: Vec<Entry>) {
        self.counts.epochs += 1;
        let server = self.servers[server].id;
        self.observe(&Fact::Established {
            server,
            epoch,
            history,
        });
    }

    /// Reports a full server as the leader as soon as its Zab core leads. The replica's own role
    /// changes only after it has applied everything. By then its learners already serve, and it may
    /// have stepped down.
    pub(super) fn note_leader(&mut self, server: usize, acts: &[Action]) {
        let process = &self.servers[server];
        let (Some(Subject::FullServer(_)), Some(zab)) = (&process.subject, process.zab()) else {
            return;
        };
        let told =
            |act: &Action| matches!(act, Action::Peer(_, PeerMessage::Zab(Message::UpToDate)));
        let now = match zab.role() {
            Role::Leading { epoch } => Some(epoch),
            Role::Looking if acts.iter().any(told) => Some(zab.status().epoch),
            Role::Looking | Role::Learning { .. } => None,
        };
        // In one batch, a leader may establish its epoch and step down.
        let begun = acts.iter().filter_map(|act| match act {
            Action::Role(roo_replica::Role::Leading { epoch }) => Some(*epoch),
            _ => None,
        });
        let epochs = begun.chain(now);
        let epochs: Vec<u32> = epochs
            .filter(|epoch| !self.led.contains(&(server, *epoch)))
            .collect();
        if epochs.is_empty() {
            return;
        }
        let end = zab.status().delivered;
        for epoch in epochs {
            // A set, not the highest epoch: a paused leader may establish its epoch after a later one.
            if self.led.insert((server, epoch)) {
                let log = self.servers[server].log.iter();
                let history = log.filter(|entry| entry.zxid <= end).copied().collect();
                self.establish(server, epoch, history);
            }
        }
    }

    /// Rebuilds a full server's state from what its disk holds.
    /// Unless it `is_verified`, the history may have a gap.
    pub(super) fn rebuild(
        &mut self,
        found: &LoadedHistory,
        ensemble: &Ensemble,
        is_verified: bool,
    ) -> Option<State> {
        if self.clients.is_empty() {
            return None;
        }
        let (mut state, effects) = match snapshots::rebuild(
            found,
            is_verified,
            is_verified && self.options.wrong_trees == 0,
        ) {
            Ok(built) => built,
            Err(what) => {
                self.break_rule("state", what);
                return None;
            }
        };
        let first = found.entries.len() - effects.len();
        for (entry, (_, effect)) in found.entries.iter().skip(first).zip(effects) {
            if is_verified && let Err(what) = self.oracle.applied(*entry, effect) {
                self.break_rule("agreement of states", what);
            }
        }
        // No watches exist yet.
        let _ = state.set_config(ensemble);
        Some(state)
    }

    pub(super) fn change_role(&mut self, server: usize, role: Role) {
        let process = &mut self.servers[server];
        process.role = role;
        let id = process.id;
        let Some(epoch) = process.epoch() else {
            self.observe(&Fact::Stopped { server: id });
            return;
        };
        if process.health.on_serving() {
            self.counts.reach("repaired");
        }
        process.state_zxid = process.state_zxid.max(Zxid::new(epoch, 0));
        let (history, log) = (process.applied.clone(), process.log.clone());
        if matches!(role, Role::Leading { .. }) && self.clients.is_empty() {
            self.establish(server, epoch, history.clone());
        }
        if !matches!(role, Role::Learning { observer: true, .. }) {
            self.observe(&Fact::LogIs {
                server: id,
                epoch,
                log,
            });
        }
        self.observe(&Fact::Serving {
            server: id,
            epoch,
            history,
        });
        self.tell_oracle();
    }

    /// Whether this server can ever be a voter.
    pub(super) const fn may_vote(&self, server: usize) -> bool {
        server < self.options.voters || self.options.is_changing()
    }
}

fn replica_event(event: Event) -> ReplicaEvent {
    match event {
        Event::LogDurable { upto } => ReplicaEvent::LogDurable { upto },
        Event::DeadlineReached => ReplicaEvent::DeadlineReached,
        event => ReplicaEvent::Zab(event),
    }
}

fn zab_role(role: roo_replica::Role) -> Role {
    match role {
        roo_replica::Role::Standalone => Role::Leading { epoch: 0 },
        roo_replica::Role::Looking | roo_replica::Role::ReadOnly => Role::Looking,
        roo_replica::Role::Leading { epoch } => Role::Leading { epoch },
        roo_replica::Role::Learning {
            leader,
            link,
            epoch,
            observer,
        } => Role::Learning {
            leader,
            link,
            epoch,
            observer,
        },
    }
}
