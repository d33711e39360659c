//! A simulation of servers, their disks and the network. Everything that can happen next is a
//! [`Choice`].

mod disk;
mod effects;
mod links;
mod text;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::format;
use std::string::{String, ToString};
use std::sync::Arc;
use std::vec;
use std::vec::Vec;

use bytes::Bytes;
use disk::{Disk, Op};
use roo_proto::ensemble::{Ensemble, Member, MemberRole, PeerAddress, Voting};
use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::lineage::Lineage;
use roo_proto::recovery::{Recovering, WitnessedZxids};
use text::notice_text;

use crate::event::History;
use crate::message::{LinkId, PeerKind, PeerState, RecoveryStatus, TransferReason, Vote};
use crate::{
    Config, ConfiguredEnsemble, Effect, Event, Message, Notification, Proposal, RecoveredState,
    Role, Zab,
};
pub(super) use text::short;

#[derive(Clone, Debug)]
enum Packet {
    Message(Message),
    Slices(Zxid, Vec<Proposal>),
    Close,
    /// When this is reached, the sender's queue has room again.
    Space,
}

impl Packet {
    const fn is_heartbeat(&self) -> bool {
        matches!(
            self,
            Self::Message(Message::Ping { .. } | Message::Pong { .. })
        )
    }

    const fn is_ack(&self) -> bool {
        matches!(self, Self::Message(Message::Ack { .. }))
    }
}

struct Pipe {
    from: ServerId,
    to: ServerId,
    /// The receiver's id for the link, then the sender's.
    link: LinkId,
    twin: LinkId,
    packets: VecDeque<(u64, Packet)>,
}

pub(super) struct Node {
    pub(super) zab: Option<Zab>,
    pub(super) disk: Disk,
    /// Whether the operator has declared the server as new.
    pub(super) is_new: bool,
    /// Whether the next start follows a forced recovery.
    pub(super) is_forced: bool,
    /// The server list in the server's configuration, if the ensemble is changed there.
    pub(super) listed: Option<Arc<Ensemble>>,
    ops: VecDeque<(u64, Op)>,
    /// The applied transactions.
    pub(super) state: Vec<Proposal>,
    pub(super) state_zxid: Zxid,
    pub(super) role: Role,
    next_accepted: u64,
    /// The link of the snapshot being received, and the snapshot's zxid.
    installing: Option<(LinkId, Zxid)>,
    pub(super) confirmed: usize,
    /// Log reads and snapshot transfers for learners.
    jobs: VecDeque<(u64, Job)>,
}

/// A log read or snapshot transfer, with the event and packets that it results in.
struct Job {
    event: Event,
    packets: Option<(LinkId, [Packet; 2])>,
}

impl Job {
    const fn read(link: LinkId, upto: Zxid, history: History) -> Self {
        Self {
            event: Event::HistoryRead {
                link,
                upto,
                history,
            },
            packets: None,
        }
    }
}

/// The whole simulation, and its invariants.
pub(super) struct World {
    pub(super) now: Time,
    pub(super) nodes: BTreeMap<ServerId, Node>,
    pub(super) config: Config,
    /// Whether the ensemble is changed in the servers' configurations.
    pub(super) lists: bool,
    pipes: Vec<Pipe>,
    dials: VecDeque<(u64, ServerId, LinkId, ServerId)>,
    notices: BTreeMap<(ServerId, ServerId), (u64, Notification)>,
    /// Pairs of servers of which the first keeps dialling the second one's election port.
    redials: BTreeMap<(ServerId, ServerId), u64>,
    /// Pairs of servers that can't communicate, as sender and receiver.
    pub(super) cut: BTreeSet<(ServerId, ServerId)>,
    /// Servers whose acknowledgements are delayed.
    pub(super) held_acks: BTreeSet<ServerId>,
    /// Servers that only receive heartbeats.
    pub(super) held_data: BTreeSet<ServerId>,
    /// Servers whose disks are stalled.
    pub(super) held_disks: BTreeSet<ServerId>,
    /// Servers that can't read their logs or send snapshots for now.
    pub(super) held_jobs: BTreeSet<ServerId>,
    sequence: u64,
    /// All transactions ever delivered, in order.
    pub(super) agreed: Vec<Proposal>,
    proposed: BTreeSet<Zxid>,
    leaders: BTreeMap<u32, ServerId>,
    /// The event log, for transcripts.
    pub(super) log: Vec<String>,
    /// How many records a log read returns at once.
    pub(super) chunk: usize,
    /// What leaders take their learners for.
    pub(super) learner_kind: PeerKind,
}

/// Something that can happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Storage(ServerId),
    Job(ServerId),
    Pipe(usize),
    Dial(usize),
    Notice(ServerId, ServerId),
    Redial(ServerId, ServerId),
}

pub(crate) fn config(me: ServerId) -> Config {
    Config {
        me,
        tick_ms: 100,
        init_limit: 10,
        sync_limit: 5,
        heartbeat_ms: 50,
        heartbeat_timeout_ms: 500,
        priority: 1,
        finalize_wait_ms: 200,
        sole_voter_wait_ms: 0,
        min_notification_ms: 200,
        max_notification_ms: 2_000,
        connect_retry_ms: 20,
        commit_log_count: 500,
        max_unsynced_bytes: 64 << 20,
        max_backlog_bytes: 8 << 20,
        commit_log_bytes: 1 << 20,
        force_snapshot_sync: false,
        reconfig_enabled: false,
        last_counter: u32::MAX,
        is_unlisted_observer: false,
    }
}

pub(crate) fn ensemble(version: i64, voters: &[i64], observers: &[i64]) -> Arc<Ensemble> {
    let member = |role, id: &i64| {
        let host = format!("host{id}");
        let member = Member {
            addresses: vec![PeerAddress {
                host,
                peer_port: 2888,
                election_port: Some(3888),
            }],
            role,
            client: None,
            secure_client: None,
        };
        (ServerId(*id), member)
    };
    let voters = voters.iter().map(|id| member(MemberRole::Voter, id));
    let observers = observers.iter().map(|id| member(MemberRole::Observer, id));
    Arc::new(Ensemble {
        version,
        members: voters.chain(observers).collect(),
        voting: Voting::Majority,
        ..Ensemble::default()
    })
}

/// The state of a server that has served in epoch 1.
pub(crate) fn recovered(ensemble: Arc<Ensemble>) -> RecoveredState {
    RecoveredState {
        pending_list: None,
        accepted_epoch: 1,
        current_epoch: 1,
        applied: Zxid::new(1, 3),
        unapplied: Vec::new(),
        commit_mark: Zxid::ZERO,
        lineage: Lineage::default(),
        epoch_token: 0,
        ensemble,
        next_ensemble: None,
        recovering: None,
        is_forced: false,
        witnessed: WitnessedZxids::new(),
        configured: None,
    }
}

/// Starts a single server, which looks for the others.
pub(super) fn started(config: Config, recovered: RecoveredState) -> (Zab, Vec<Effect>) {
    let (mut zab, mut effects) = (Zab::new(config, recovered, Time(0)), Vec::new());
    zab.start(Time(0), &mut effects);
    (zab, effects)
}

/// A notification from one of three servers, with a vote for a history that ends in epoch 1.
pub(super) fn notified(
    from: i64,
    state: PeerState,
    round: u64,
    leader: i64,
    counter: u32,
) -> Event {
    let notification = Notification {
        vote: Vote {
            peer_epoch: 1,
            zxid: Zxid::new(1, counter),
            leader: ServerId(leader),
        },
        round,
        state,
        ensemble: ensemble(0, &[1, 2, 3], &[]),
        highest_known_position: None,
        witnessed: Zxid::ZERO,
        report: None,
    };
    let from = ServerId(from);
    Event::Notified { from, notification }
}

/// The first packet of a follower.
pub(super) const fn follower_info(accepted_epoch: u32) -> Message {
    Message::FollowerInfo {
        accepted_epoch,
        config_version: 0,
        observer: false,
        recovery_status: RecoveryStatus::Intact,
        kind: PeerKind::RooKeeper,
        priority: 1,
        is_resuming: false,
        configured: None,
    }
}

impl World {
    /// Servers that have known each other for a while.
    pub(super) fn started(config: Config, voters: &[i64], observers: &[i64]) -> Self {
        let mut world = Self::new(config);
        let ensemble = ensemble(0, voters, observers);
        for id in voters.iter().chain(observers) {
            world.add(ServerId(*id), &ensemble);
            world.start(ServerId(*id));
        }
        world.advance(500);
        world
    }

    /// Voters that have committed one write `ms` ago. Also returns their ids, the leader's first.
    pub(super) fn after_first_write<const N: usize>(
        config: Config,
        ms: u64,
    ) -> (Self, [ServerId; N]) {
        let voters: [i64; N] = core::array::from_fn(|at| i64::try_from(at).unwrap() + 1);
        let mut world = Self::started(config, &voters, &[]);
        let leader = world.leader().unwrap();
        world.propose(leader, "first");
        world.advance(ms);
        let mut ids = voters.map(ServerId);
        ids.sort_by_key(|id| *id != leader);
        (world, ids)
    }

    pub(super) fn new(config: Config) -> Self {
        Self {
            now: Time(1_000),
            nodes: BTreeMap::new(),
            config,
            lists: false,
            pipes: Vec::new(),
            dials: VecDeque::new(),
            notices: BTreeMap::new(),
            redials: BTreeMap::new(),
            cut: BTreeSet::new(),
            held_acks: BTreeSet::new(),
            held_data: BTreeSet::new(),
            held_disks: BTreeSet::new(),
            held_jobs: BTreeSet::new(),
            sequence: 0,
            agreed: Vec::new(),
            proposed: BTreeSet::new(),
            leaders: BTreeMap::new(),
            log: Vec::new(),
            chunk: 2,
            learner_kind: PeerKind::RooKeeper,
        }
    }

    /// Adds a server with an empty disk, without starting it.
    pub(super) fn add(&mut self, id: ServerId, ensemble: &Arc<Ensemble>) {
        let disk = Disk {
            accepted: 0,
            current: 0,
            history: Vec::new(),
            log_from: 0,
            snapshot: Zxid::ZERO,
            ensemble: Arc::clone(ensemble),
            next: None,
            has_served: false,
            lineage: Lineage::default(),
            commit_mark: Zxid::ZERO,
            witnessed: WitnessedZxids::new(),
            recovering: None,
        };
        let node = Node {
            zab: None,
            disk,
            is_new: true,
            is_forced: false,
            listed: self.lists.then(|| Arc::clone(ensemble)),
            ops: VecDeque::new(),
            state: Vec::new(),
            state_zxid: Zxid::ZERO,
            role: Role::Looking,
            next_accepted: 1,
            installing: None,
            confirmed: 0,
            jobs: VecDeque::new(),
        };
        self.nodes.insert(id, node);
    }

    pub(super) fn start(&mut self, id: ServerId) {
        let mut own = self.config.clone();
        own.me = id;
        let (now, node) = (self.now, self.nodes.get_mut(&id).unwrap());
        assert!(node.zab.is_none(), "it runs");
        let has_served = node.disk.has_served;
        let listed = node.listed.clone();
        if let Some(listed) = listed.as_ref().filter(|_| !has_served) {
            node.disk.ensemble = Arc::clone(listed);
        }
        let mark = node.disk.commit_mark.max(node.disk.snapshot);
        let is_applied = |record: &Proposal| record.zxid <= mark;
        let (state, unapplied): (Vec<_>, _) =
            node.disk.history.iter().cloned().partition(is_applied);
        let applied = state
            .last()
            .map(|record| record.zxid)
            .unwrap_or_default()
            .max(node.disk.snapshot);
        let is_empty = node.disk.current == 0 && !node.is_new;
        let recovered = RecoveredState {
            accepted_epoch: node.disk.accepted,
            current_epoch: node.disk.current,
            applied,
            unapplied,
            commit_mark: node.disk.commit_mark.min(applied),
            lineage: node.disk.lineage.clone(),
            epoch_token: now.0,
            ensemble: Arc::clone(&node.disk.ensemble),
            next_ensemble: node.disk.next.clone(),
            recovering: node
                .disk
                .recovering
                .or(is_empty.then_some(Recovering::EMPTY)),
            is_forced: core::mem::take(&mut node.is_forced),
            witnessed: node.disk.witnessed.clone(),
            pending_list: None,
            configured: listed.map(|ensemble| ConfiguredEnsemble {
                ensemble,
                has_served,
            }),
        };
        (node.state, node.state_zxid) = (state, applied);
        node.role = Role::Looking;
        node.installing = None;
        node.zab = Some(Zab::new(own, recovered, now));
        let mut effects = Vec::new();
        node.zab.as_mut().unwrap().start(now, &mut effects);
        self.execute(id, effects);
        for peer in self.running() {
            if peer != id && self.connected(id, peer) {
                self.handle(
                    peer,
                    Event::Reachable {
                        peer: id,
                        connect_ms: 0,
                    },
                );
                self.handle(
                    id,
                    Event::Reachable {
                        peer,
                        connect_ms: 0,
                    },
                );
            }
        }
    }

    /// Crashes a server. The first `kept` writes that were in progress still reach the disk.
    pub(super) fn crash(&mut self, id: ServerId, kept: usize) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.zab = None;
        for (_, op) in node.ops.drain(..).take(kept) {
            node.disk.execute(op);
        }
        node.ops.clear();
        node.jobs.clear();
        node.installing = None;
        node.role = Role::Looking;
        self.dials.retain(|(_, from, _, _)| *from != id);
        self.notices
            .retain(|(from, to), _| *from != id && *to != id);
        self.pipes.retain(|pipe| pipe.to != id);
        let sequence = self.next_sequence();
        for pipe in self.pipes.iter_mut().filter(|pipe| pipe.from == id) {
            pipe.packets.push_back((sequence, Packet::Close));
            // The restarted server uses new link ids.
            pipe.twin = LinkId(u64::MAX);
        }
    }

    /// Tells the other servers that a crashed one is unreachable.
    pub(super) fn tell_unreachable(&mut self, id: ServerId) {
        for peer in self.running() {
            if peer != id {
                self.handle(peer, Event::Unreachable { peer: id });
                self.redials.insert((peer, id), self.sequence);
            }
        }
    }

    pub(super) fn running(&self) -> Vec<ServerId> {
        self.nodes
            .iter()
            .filter(|(_, node)| node.zab.is_some())
            .map(|(id, _)| *id)
            .collect()
    }

    pub(super) fn zab(&self, id: ServerId) -> &Zab {
        self.nodes.get(&id).unwrap().zab.as_ref().unwrap()
    }

    pub(super) fn node(&self, id: ServerId) -> &Node {
        self.nodes.get(&id).unwrap()
    }

    /// The server that can propose, if any. If there are two, the one with the later epoch.
    pub(super) fn leader(&self) -> Option<ServerId> {
        self.running()
            .into_iter()
            .filter(|id| self.zab(*id).next_zxid().is_some())
            .max_by_key(|id| self.zab(*id).status().epoch)
    }

    /// The leader's epoch.
    pub(super) fn epoch(&self) -> u32 {
        self.zab(self.leader().unwrap()).status().epoch
    }

    pub(super) fn propose(&mut self, id: ServerId, text: &str) -> Option<Zxid> {
        let zxid = self.zab(id).next_zxid()?;
        self.propose_at(id, zxid, text, None);
        Some(zxid)
    }

    pub(super) fn propose_at(
        &mut self,
        id: ServerId,
        zxid: Zxid,
        text: &str,
        ensemble: Option<Arc<Ensemble>>,
    ) {
        let txn = Bytes::from(text.to_string());
        self.proposed.insert(zxid);
        let proposal = Proposal {
            zxid,
            txn,
            ensemble,
        };
        self.handle(
            id,
            Event::Propose {
                batch: proposal.into(),
            },
        );
    }

    pub(super) fn connected(&self, a: ServerId, b: ServerId) -> bool {
        !self.cut.contains(&(a, b))
    }

    /// Requests a leadership transfer, as an operator would.
    pub(super) fn transfer(&mut self, leader: ServerId, to: ServerId) {
        let reason = TransferReason::Requested;
        self.handle(leader, Event::TransferLeadership { to, reason });
    }

    pub(super) fn handle(&mut self, id: ServerId, event: Event) {
        let now = self.now;
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(zab) = &mut node.zab else {
            return;
        };
        let mut effects = Vec::new();
        zab.handle(now, event, &mut effects);
        self.execute(id, effects);
    }

    /// Proposes the ensemble that enough servers list, if any.
    pub(super) fn obey(&mut self, id: ServerId) {
        let zab = self.nodes[&id].zab.as_ref();
        let Some(mut next) = zab.and_then(Zab::desired_ensemble) else {
            return;
        };
        if let Some(zxid) = self.zab(id).next_zxid() {
            next.version = zxid.0;
            self.propose_at(id, zxid, "lists", Some(Arc::new(next)));
        }
    }

    const fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Everything that can happen next, oldest first.
    pub(super) fn choices(&self) -> Vec<Choice> {
        let mut all = Vec::new();
        for (id, node) in &self.nodes {
            if let Some((sequence, _)) = node.ops.front()
                && !self.held_disks.contains(id)
            {
                all.push((*sequence, Choice::Storage(*id)));
            }
            if let Some((sequence, _)) = node.jobs.front()
                && !self.held_jobs.contains(id)
            {
                all.push((*sequence, Choice::Job(*id)));
            }
        }
        for (at, pipe) in self.pipes.iter().enumerate() {
            if let Some((sequence, packet)) = self.next_packet(pipe).map(|at| &pipe.packets[at])
                && self.connected(pipe.from, pipe.to)
                && !(packet.is_ack() && self.held_acks.contains(&pipe.from))
            {
                all.push((*sequence, Choice::Pipe(at)));
            }
        }
        for (at, (sequence, ..)) in self.dials.iter().enumerate() {
            all.push((*sequence, Choice::Dial(at)));
        }
        for ((from, to), (sequence, _)) in &self.notices {
            if self.connected(*from, *to) {
                all.push((*sequence, Choice::Notice(*from, *to)));
            }
        }
        for (&(from, to), sequence) in &self.redials {
            let is_up = self.nodes.get(&to).is_some_and(|node| node.zab.is_some());
            if is_up && self.connected(from, to) && self.connected(to, from) {
                all.push((*sequence, Choice::Redial(from, to)));
            }
        }
        all.sort_by_key(|(sequence, _)| *sequence);
        all.into_iter().map(|(_, choice)| choice).collect()
    }

    pub(super) fn choose(&mut self, choice: Choice) {
        match choice {
            Choice::Storage(id) => {
                let node = self.nodes.get_mut(&id).unwrap();
                while let Some((_, op)) = node.ops.pop_front_if(|(_, op)| op.is_instant()) {
                    node.disk.execute(op);
                }
                if let Some((_, op)) = node.ops.pop_front() {
                    let event = node.disk.execute(op);
                    if matches!(event, Some(Event::SnapshotInstalled { .. })) {
                        node.state.clone_from(&node.disk.history);
                        node.state_zxid = node.disk.last();
                    }
                    if let Some(event) = event {
                        self.handle(id, event);
                    }
                }
            }
            Choice::Job(id) => {
                let node = self.nodes.get_mut(&id).unwrap();
                if let Some((_, job)) = node.jobs.pop_front() {
                    if let Some((link, packets)) = job.packets {
                        for packet in packets {
                            self.send(id, link, packet);
                        }
                    }
                    self.handle(id, job.event);
                }
            }
            Choice::Pipe(at) => self.receive(at),
            Choice::Dial(at) => self.connect(at),
            Choice::Redial(id, peer) => {
                self.redials.remove(&(id, peer));
                self.handle(
                    id,
                    Event::Reachable {
                        peer,
                        connect_ms: 0,
                    },
                );
            }
            Choice::Notice(from, to) => {
                if let Some((_, notification)) = self.notices.remove(&(from, to)) {
                    self.log.push(notice_text(from, to, &notification));
                    self.handle(to, Event::Notified { from, notification });
                }
            }
        }
    }

    /// Jumps to a zxid that would take too long to reach.
    pub(super) fn pretend(&mut self, id: ServerId, last: Zxid) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.disk.snapshot = last;
        node.state_zxid = last;
        node.zab.as_mut().unwrap().skip_to_zxid(last);
    }

    /// Purges a server's log, so that its history is only in snapshots.
    pub(super) fn purge(&mut self, id: ServerId) {
        let disk = &mut self.nodes.get_mut(&id).unwrap().disk;
        disk.log_from = disk.history.len();
    }

    /// Breaks all links between two servers and drops the packets in transit.
    pub(super) fn break_links(&mut self, a: ServerId, b: ServerId) {
        let sequence = self.next_sequence();
        for pipe in &mut self.pipes {
            if (pipe.from, pipe.to) == (a, b) || (pipe.from, pipe.to) == (b, a) {
                pipe.packets.clear();
                pipe.packets.push_back((sequence, Packet::Close));
            }
        }
    }

    /// Runs everything that can happen at this time, oldest first.
    pub(super) fn settle(&mut self) {
        for _ in 0..100_000 {
            let Some(choice) = self.choices().first().copied() else {
                return;
            };
            self.choose(choice);
        }
        panic!("the servers keep exchanging messages");
    }

    /// Lets time pass, and runs everything that happens in the meantime.
    pub(super) fn advance(&mut self, ms: u64) {
        let end = Time(self.now.0 + ms);
        self.settle();
        while let Some((at, id)) = self.next_deadline().filter(|(at, _)| *at <= end) {
            self.now = self.now.max(at);
            self.handle(id, Event::DeadlineReached);
            self.obey(id);
            self.settle();
        }
        self.now = end;
    }

    pub(super) fn next_deadline(&self) -> Option<(Time, ServerId)> {
        self.running()
            .into_iter()
            .filter_map(|id| self.zab(id).next_deadline().map(|at| (at, id)))
            .min()
    }
}

pub(super) fn zxids(history: &[Proposal]) -> Vec<Zxid> {
    history.iter().map(|record| record.zxid).collect()
}
