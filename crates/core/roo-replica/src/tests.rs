//! Tests of a single server of an ensemble. The test plays the other servers.

mod catching_up;
mod digests;
mod elections;
mod end_session;
mod leader;
mod learner;
mod leases;
mod local_sessions;
mod process_pause;
mod read_index;
mod staleness;
mod taking_over;

use alloc::sync::Arc;
use alloc::vec::Vec;
use std::collections::BTreeMap;
use std::vec;

use bytes::Bytes;
use roo_proto::acl::{self, Acl};
use roo_proto::connect::{ConnectResponse, session_password};
use roo_proto::ensemble::{Ensemble, Member, MemberRole, PeerAddress, Voting};
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{ServerId, SessionId, Time, WallTime, Zxid};
use roo_proto::jute;
use roo_proto::lineage::Lineage;
use roo_proto::op_code;
use roo_proto::recovery::WitnessedZxids;
use roo_proto::settings::ReadMode;
use roo_proto::txn::{self, Txn, TxnDigest, TxnHeader};
use roo_state::prepare::PrepareRules;
use roo_state::rules::Rules;
use roo_state::state::{Change, State};
use roo_zab::RecoveryStatus;
use roo_zab::config::{Config as ZabConfig, ConfiguredEnsemble, RecoveredState};
use roo_zab::effect::{FileEffect, LinkEffect};
use roo_zab::message::{LinkId, PeerKind, PeerState, Vote};
use roo_zab::{Message, Notification, Proposal, Zab};

use crate::effect::{ClientEffect, CloseReason, Deliveries, Effect, OrderedRead};
use crate::event::ReadIndexRequest;
use crate::event::{ConnId, Connect, Event, OrderedRequest};
use crate::peer_message::{ForwardedRequest, PeerMessage, ToLeader, ToLearner};
use crate::reaper::ReaperRules;
use crate::session_keys::SessionKeys;
use crate::{Config, LocalSessions, Replica, Role};

const CONN: ConnId = ConnId(1);
const SESSION: SessionId = SessionId(0x0200_0000_0000_0007);
const LEADER: ServerId = ServerId(3);

fn ensemble() -> Arc<Ensemble> {
    let member = |id: u16| Member {
        addresses: vec![PeerAddress {
            host: "h".into(),
            peer_port: 2000 + id,
            election_port: None,
        }],
        role: MemberRole::Voter,
        client: None,
        secure_client: None,
    };
    Arc::new(Ensemble {
        version: 0,
        members: (1..=3)
            .map(|id| (ServerId(i64::from(id)), member(id)))
            .collect::<BTreeMap<_, _>>(),
        voting: Voting::Majority,
        ..Ensemble::default()
    })
}

fn config() -> Config {
    Config {
        tick_ms: 1000,
        min_session_timeout_ms: 2000,
        max_session_timeout_ms: 20_000,
        prepare: PrepareRules::default(),
        reaper: ReaperRules::default(),
        snap_count: 1000,
        scales_snap_count: false,
        snap_size_limit_bytes: 0,
        throttled_op_wait_ms: 0,
        max_field_bytes: 1 << 20,
        session_keys: SessionKeys::new(1, [7; 32]),
        seed: 1,
        read_mode: ReadMode::Local,
        min_voters: 2,
        leader_serves: true,
        local_sessions: LocalSessions::Off,
        read_only_after_ms: None,
        learner_request_bytes: 1 << 20,
    }
}

fn quorum_reads() -> Config {
    Config {
        read_mode: ReadMode::Quorum,
        ..config()
    }
}

fn zab(me: ServerId, listed: Option<Arc<Ensemble>>) -> Zab {
    let config = ZabConfig {
        me,
        tick_ms: 1000,
        init_limit: 10,
        sync_limit: 5,
        heartbeat_ms: 500,
        heartbeat_timeout_ms: 5000,
        priority: 1,
        finalize_wait_ms: 200,
        sole_voter_wait_ms: 0,
        min_notification_ms: 200,
        max_notification_ms: 60_000,
        connect_retry_ms: 100,
        commit_log_count: 500,
        max_unsynced_bytes: 64 << 20,
        max_backlog_bytes: 8 << 20,
        commit_log_bytes: 1 << 20,
        force_snapshot_sync: false,
        reconfig_enabled: false,
        last_counter: u32::MAX,
        is_unlisted_observer: false,
    };
    let recovered = RecoveredState {
        accepted_epoch: 0,
        current_epoch: 0,
        applied: Zxid::ZERO,
        unapplied: Vec::new(),
        commit_mark: Zxid::ZERO,
        lineage: Lineage::default(),
        epoch_token: 0,
        ensemble: ensemble(),
        next_ensemble: None,
        recovering: None,
        is_forced: false,
        witnessed: WitnessedZxids::new(),
        pending_list: None,
        configured: listed.map(|ensemble| ConfiguredEnsemble {
            ensemble,
            has_served: true,
        }),
    };
    Zab::new(config, recovered, Time(0))
}

/// Everything that the clients have received.
#[derive(Default)]
struct Clients {
    /// The xid and zxid of each reply.
    replies: Vec<(i32, Zxid)>,
    connected: Vec<SessionId>,
    closed: Vec<(ConnId, CloseReason)>,
    /// How often all connections were closed.
    releases: usize,
    roles: Vec<Role>,
    reads: Vec<i32>,
    /// The last transaction that each read has seen.
    seen: Vec<Zxid>,
    /// The zxids of transactions with another digest than this server's.
    mismatches: Vec<Zxid>,
    /// After how many transactions a commit should pause, and how many the current one has applied.
    pause_after: Option<usize>,
    applied: usize,
}

impl Deliveries for Clients {
    fn changed(&mut self, _: &State, _: Zxid, _: &Change) {}

    fn ephemeral_deleted(&mut self, _: &State, _: &TxnHeader, _: &Change) {
        self.applied += 1;
    }

    fn reply(&mut self, _: ConnId, write: &mut dyn FnMut(&mut Vec<u8>)) {
        let mut out = Vec::new();
        write(&mut out);
        let mut r = jute::Reader::new(&out[4..]);
        self.replies
            .push((r.i32().unwrap(), Zxid(r.i64().unwrap())));
    }

    fn read(&mut self, state: &State, read: &OrderedRead<'_>) {
        self.reads.push(read.xid);
        self.seen.push(state.last_zxid());
    }

    fn connected(&mut self, _: ConnId, response: &ConnectResponse) {
        self.connected.push(response.session);
    }

    fn close(&mut self, conn: ConnId, why: CloseReason) {
        self.closed.push((conn, why));
    }

    fn applied(&mut self, _: Option<ConnId>, _: i32, _: &TxnHeader, _: ErrorCode, _: &[Change]) {
        self.applied += 1;
    }

    fn should_yield(&self) -> bool {
        self.pause_after.is_some_and(|count| self.applied >= count)
    }

    fn role_changed(&mut self, role: Role, _: bool) {
        self.roles.push(role);
    }

    fn close_all(&mut self) {
        self.releases += 1;
    }

    fn undecodable(&mut self, zxid: Zxid, what: &'static str) {
        panic!("{zxid}: {what}");
    }

    fn digest_mismatch(&mut self, zxid: Zxid, _: u64, _: u64) {
        self.mismatches.push(zxid);
    }
}

/// The server with an instantly durable disk, and everything it has sent.
struct Server {
    replica: Replica,
    state: State,
    clients: Clients,
    link: LinkId,
    now: Time,
    sent: Vec<PeerMessage>,
    /// The threads and numbers of confirmed read-index requests.
    shown: Vec<(usize, u64)>,
    /// The links that snapshots were sent to, and the zxids of these snapshots.
    snapshots: Vec<(LinkId, Zxid)>,
    cut: Vec<(LinkId, roo_zab::effect::CloseReason)>,
}

impl Server {
    /// A server that follows server 3 in epoch 1.
    fn following(config: Config) -> Self {
        let mut this = Self::started(config, ServerId(1), None);
        this.finds_its_leader();
        this.receive(Message::Diff { upto: Zxid::ZERO });
        this.receive(Message::NewLeader {
            epoch: 1,
            ensemble: ensemble(),
        });
        this.receive(Message::UpToDate);
        assert!(matches!(this.replica.role(), Role::Learning { .. }));
        this.sent.clear();
        this
    }

    /// Elects server 3, which leads epoch 1 and grants no leases.
    fn finds_its_leader(&mut self) {
        self.finds_leader_of(1, PeerKind::Apache);
    }

    fn finds_leader_of(&mut self, epoch: u32, kind: PeerKind) {
        for (from, state) in [
            (LEADER, PeerState::Leading),
            (ServerId(2), PeerState::Following),
        ] {
            let notification = Notification {
                vote: Vote {
                    peer_epoch: epoch,
                    zxid: Zxid::ZERO,
                    leader: LEADER,
                },
                round: 1,
                state,
                ensemble: ensemble(),
                highest_known_position: None,
                witnessed: Zxid::ZERO,
                report: None,
            };
            self.zab(roo_zab::Event::Notified { from, notification });
        }
        self.zab(roo_zab::Event::LinkOpened { link: self.link });
        self.receive(Message::LeaderInfo {
            epoch,
            active: None,
            proposed: None,
            kind,
        });
    }

    fn started(config: Config, me: ServerId, listed: Option<Arc<Ensemble>>) -> Self {
        let rules = Rules {
            skip_acl: true,
            ..Rules::default()
        };
        let mut this = Self {
            replica: Replica::member(config, zab(me, listed), Time(0)),
            state: State::new(rules, 1),
            clients: Clients::default(),
            link: LinkId(0),
            now: Time(10),
            sent: Vec::new(),
            shown: Vec::new(),
            snapshots: Vec::new(),
            cut: Vec::new(),
        };
        let mut effects = Vec::new();
        this.replica.start(Time(0), &mut effects);
        this.execute(effects);
        this
    }

    /// A server that leads epoch 1, followed by server 2.
    fn leading(config: Config) -> Self {
        Self::leading_with(config, None)
    }

    /// Like [`Self::leading`], but both servers have this list in their configurations.
    fn leading_with(config: Config, listed: Option<Arc<Ensemble>>) -> Self {
        let mut this = Self::started(config, LEADER, listed.clone());
        let peer = ServerId(1);
        this.zab(roo_zab::Event::Unreachable { peer });
        let notification = Notification {
            vote: Vote {
                peer_epoch: 0,
                zxid: Zxid::ZERO,
                leader: LEADER,
            },
            round: 1,
            state: PeerState::Looking,
            ensemble: ensemble(),
            highest_known_position: None,
            witnessed: Zxid::ZERO,
            report: None,
        };
        let (from, link) = (ServerId(2), LinkId(1));
        this.zab(roo_zab::Event::Notified { from, notification });
        this.link = link;
        this.zab(roo_zab::Event::LinkAccepted { link, peer: from });
        this.receive(Message::FollowerInfo {
            accepted_epoch: 0,
            config_version: 0,
            observer: false,
            recovery_status: RecoveryStatus::Intact,
            kind: PeerKind::RooKeeper,
            priority: 1,
            is_resuming: false,
            configured: listed,
        });
        this.receive(Message::AckEpoch {
            current_epoch: Some(0),
            last_zxid: Zxid::ZERO,
        });
        let zxid = Zxid::new(1, 0);
        this.receive(Message::Ack { zxid });
        assert_eq!(this.replica.role(), Role::Leading { epoch: 1 });
        this
    }

    fn handle(&mut self, event: Event) {
        self.handle_together([event]);
    }

    /// Handles a batch of events before anything is applied.
    fn handle_together<const N: usize>(&mut self, events: [Event; N]) {
        let mut effects = Vec::new();
        let (now, wall) = (self.now, WallTime(1_000));
        for event in events {
            self.replica
                .handle(now, wall, &self.state, event, &mut effects);
        }
        self.execute(effects);
    }

    fn zab(&mut self, event: roo_zab::Event) {
        self.handle(Event::Zab(event));
    }

    fn receive(&mut self, message: Message) {
        let link = self.link;
        self.zab(roo_zab::Event::Received { link, message });
    }

    fn ping(&mut self, round: u64) {
        self.receive(Message::Ping {
            round,
            zxid: Zxid::new(1, 0),
            witnessed: WitnessedZxids::new(),
            timeout_ms: None,
            lacks_quorum: false,
        });
    }

    /// Runs the server for a while. It receives only what `hear` sends.
    fn run(&mut self, ms: u64, mut hear: impl FnMut(&mut Self)) {
        let end = self.now.0 + ms;
        while let Some(at) = self.replica.next_deadline().filter(|at| at.0 <= end) {
            self.now = self.now.max(at);
            hear(self);
            self.handle(Event::DeadlineReached);
        }
        self.now = Time(end);
    }

    fn hear_learner(&mut self, message: ToLeader) {
        let link = self.link;
        self.handle(Event::FromLearner { link, message });
    }

    fn hear_leader(&mut self, message: ToLearner) {
        let link = self.link;
        self.handle(Event::FromLeader { link, message });
    }

    /// Executes effects like the shell: a snapshot contains everything committed in the same batch.
    fn execute(&mut self, effects: Vec<Effect>) {
        let mut snapshots = Vec::new();
        self.carry_out(effects, &mut snapshots);
        let mut effects = Vec::new();
        if self.replica.can_commit() {
            self.clients.applied = 0;
            self.replica
                .commit(self.now, &mut self.state, &mut self.clients, &mut effects);
        }
        self.carry_out(effects, &mut snapshots);
        let zxid = self.state.last_zxid();
        for link in snapshots {
            self.snapshots.push((link, zxid));
            self.zab(roo_zab::Event::SnapshotSent { link, zxid });
        }
    }

    fn carry_out(&mut self, effects: Vec<Effect>, snapshots: &mut Vec<LinkId>) {
        for effect in effects {
            match effect {
                Effect::Append(batch) => self.handle(Event::LogDurable { upto: batch.last() }),
                Effect::Send { message, .. } => self.sent.push(message),
                Effect::Client(ClientEffect::Connected { conn, response }) => {
                    self.clients.connected(conn, &response);
                }
                Effect::Client(ClientEffect::ReplayAfter { .. }) => {}
                Effect::Client(ClientEffect::Close { conn, why }) => self.clients.close(conn, why),
                Effect::Link(LinkEffect::Open { link, to }) => {
                    assert_eq!(to, LEADER);
                    self.link = link;
                }
                Effect::File(FileEffect::PersistEpoch { which, epoch }) => {
                    self.zab(roo_zab::Event::EpochDurable { which, epoch });
                }
                Effect::InstallSnapshot { .. } => {
                    assert!(
                        !self.replica.role().is_serving(),
                        "clients see half a state"
                    );
                }
                Effect::SendSnapshot { link } => snapshots.push(link),
                Effect::Link(LinkEffect::Close { link, why }) => self.cut.push((link, why)),
                Effect::ReadIndexConfirmed(request) => {
                    self.shown.push((request.thread, request.number))
                }
                Effect::RollLog
                | Effect::TakeSnapshot
                | Effect::Link(_)
                | Effect::File(_)
                | Effect::ReadHistory(_) => {}
            }
        }
    }

    /// Receives a transaction of the session from the leader, and its commit.
    fn commit(&mut self, counter: u32, cxid: i32, txn: &Txn) {
        self.commit_with(counter, cxid, txn, None);
    }

    fn commit_with(&mut self, counter: u32, cxid: i32, txn: &Txn, digest: Option<TxnDigest>) {
        let zxid = self.hear_proposal(counter, cxid, txn, digest);
        self.receive(Message::Commit { zxid });
    }

    /// Receives a transaction of the session from the leader. Returns its zxid.
    fn hear_proposal(
        &mut self,
        counter: u32,
        cxid: i32,
        txn: &Txn,
        digest: Option<TxnDigest>,
    ) -> Zxid {
        self.receive(Message::Proposal(
            proposal(counter, cxid, txn, digest).into(),
        ));
        Zxid::new(1, counter)
    }

    /// Resumes the session on this server. The leader confirms that it's alive.
    fn resume(&mut self, after: Zxid) {
        self.handle(connecting(CONN, SESSION));
        self.hear_leader(revalidated(after));
        assert_eq!(self.clients.connected, [SESSION]);
    }

    /// Receives the acknowledgement of a transaction.
    fn ack(&mut self, counter: u32) {
        let zxid = Zxid::new(1, counter);
        self.receive(Message::Ack { zxid });
    }

    fn request(&mut self, xid: i32, op: i32, body: Vec<u8>) {
        self.request_in(SESSION, xid, op, body);
    }

    fn request_in(&mut self, session: SessionId, xid: i32, op: i32, body: Vec<u8>) {
        self.handle(Event::Requested(OrderedRequest {
            conn: CONN,
            session,
            xid,
            op,
            body: body.into(),
            ids: [].into(),
            arrived: Time(10),
        }));
    }

    fn request_delete(&mut self, xid: i32) {
        self.request(xid, op_code::DELETE, delete());
    }
}

/// A transaction of the session in epoch 1.
fn proposal(counter: u32, cxid: i32, txn: &Txn, digest: Option<TxnDigest>) -> Proposal {
    let zxid = Zxid::new(1, counter);
    let header = TxnHeader {
        client_id: SESSION.0,
        cxid,
        zxid,
        time: 1_000,
    };
    let mut record = Vec::new();
    txn::encode_record(&mut record, &header, txn, digest);
    Proposal {
        zxid,
        txn: Bytes::from(record),
        ensemble: None,
    }
}

/// A client that resumes a session, or wants a new one if that is 0.
fn connecting(conn: ConnId, session: SessionId) -> Event {
    let connect = Connect {
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 8000,
        session,
        password: Some(session_password(session).into()),
        read_only: None,
    };
    Event::Connecting { conn, connect }
}

/// The leader's answer that the session is alive.
const fn revalidated(after: Zxid) -> ToLearner {
    ToLearner::Revalidated {
        session: SESSION,
        valid: true,
        after,
        notified_upto: None,
    }
}

/// The body of a `sync`.
fn root() -> Vec<u8> {
    let mut path = Vec::new();
    jute::put_string(&mut path, "/");
    path
}

fn exists() -> Vec<u8> {
    let mut body = root();
    body.push(0);
    body
}

fn create(path: &str, flags: i32) -> Vec<u8> {
    let mut body = Vec::new();
    jute::put_string(&mut body, path);
    jute::put_buffer(&mut body, Some(b"x"));
    acl::encode_list(&mut body, &[Acl::open()]);
    jute::put_i32(&mut body, flags);
    body
}

fn delete() -> Vec<u8> {
    let mut body = Vec::new();
    jute::put_string(&mut body, "/a");
    jute::put_i32(&mut body, -1);
    body
}

fn refusal() -> Txn {
    Txn::Error(ErrorCode::NO_NODE)
}

#[test]
fn a_write_is_sent_to_the_leader_and_answered_by_its_transaction() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.request_delete(5);
    let Some(PeerMessage::ToLeader(ToLeader::Request(request))) = learner.sent.last() else {
        panic!("not sent: {:?}", learner.sent);
    };
    let sent = (request.session, request.cxid, request.op);
    assert_eq!(sent, (SESSION, 5, op_code::DELETE));
    learner.commit(1, 4, &refusal());
    assert_eq!(learner.clients.replies, []);
    learner.commit(2, 5, &refusal());
    assert_eq!(learner.clients.replies, [(5, Zxid::new(1, 2))]);
}

#[test]
fn transactions_of_a_sessions_earlier_server_answer_no_request_here() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::new(1, 1));
    // The client counts its requests from 1 again on each connection.
    learner.request_delete(1);
    learner.commit(1, 1, &refusal());
    assert_eq!(learner.clients.replies, []);
    learner.commit(2, 1, &refusal());
    assert_eq!(learner.clients.replies, [(1, Zxid::new(1, 2))]);
}

#[test]
fn reads_after_a_write_keep_their_position() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.request_delete(1);
    learner.request(2, op_code::EXISTS, exists());
    assert_eq!(learner.clients.reads, []);
    learner.commit(1, 1, &refusal());
    assert_eq!(learner.clients.reads, [2]);
}

#[test]
fn a_sync_and_the_reads_after_it_wait_for_the_leaders_answer() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.request(1, op_code::SYNC, root());
    assert_eq!(
        learner.sent.last(),
        Some(&PeerMessage::ToLeader(ToLeader::Sync))
    );
    learner.request(2, op_code::EXISTS, exists());
    assert_eq!(learner.clients.reads, []);
    learner.hear_leader(ToLearner::SyncDone);
    assert_eq!(learner.clients.reads, [1, 2]);
}

#[test]
fn a_quorum_read_waits_for_the_read_index_and_for_the_state() {
    let mut learner = Server::following(quorum_reads());
    learner.resume(Zxid::ZERO);
    learner.request(1, op_code::EXISTS, exists());
    let asked = |learner: &Server| {
        learner
            .sent
            .iter()
            .filter(|m| matches!(m, PeerMessage::ToLeader(ToLeader::ReadIndex { .. })))
            .count()
    };
    assert_eq!(asked(&learner), 1);
    // Reads that arrive while a request is open need the next one.
    learner.request(2, op_code::EXISTS, exists());
    learner.request(3, op_code::EXISTS, exists());
    assert_eq!(asked(&learner), 1);
    let index = Zxid::new(1, 1);
    learner.hear_leader(ToLearner::ReadIndexed { id: 1, zxid: index });
    assert_eq!((asked(&learner), &learner.clients.reads[..]), (2, &[][..]));
    learner.commit(1, 9, &refusal());
    assert_eq!(learner.clients.reads, [1]);
    learner.hear_leader(ToLearner::ReadIndexed { id: 2, zxid: index });
    assert_eq!(learner.clients.reads, [1, 2, 3]);
    assert_eq!(asked(&learner), 2);
}

#[test]
fn a_learner_that_loses_an_apache_leader_closes_all_connections_and_drops_their_requests() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.request_delete(1);
    let link = learner.link;
    learner.zab(roo_zab::Event::LinkClosed { link });
    assert_eq!(learner.clients.roles.last(), Some(&Role::Looking));
    assert_eq!(learner.replica.outstanding(), 0);
    learner.request_delete(2);
    assert_eq!(
        learner.clients.closed.last(),
        Some(&(CONN, CloseReason::UnknownSession))
    );
}

#[test]
fn a_local_session_becomes_global_before_it_owns_a_node() {
    let mut learner = Server::following(Config {
        local_sessions: LocalSessions::Upgrading,
        ..config()
    });
    learner.handle(connecting(CONN, SessionId(0)));
    let session = learner.clients.connected[0];
    assert_eq!(learner.sent, []);
    learner.request_in(session, 1, op_code::DELETE, delete());
    learner.request_in(session, 2, op_code::CREATE, create("/e", 1));
    let forwarded: Vec<(i32, bool)> = learner
        .sent
        .iter()
        .map(|message| {
            let PeerMessage::ToLeader(ToLeader::Request(request)) = message else {
                panic!("{message:?}");
            };
            (request.op, request.is_global)
        })
        .collect();
    let expected = [
        (op_code::DELETE, false),
        (op_code::CREATE_SESSION, true),
        (op_code::CREATE, true),
    ];
    assert_eq!(forwarded, expected);
}
