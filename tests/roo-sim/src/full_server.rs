//! A full server in the simulator: the real replica, state and watches, with simulated client
//! connections instead of sockets. The work of roo-server's I/O threads and replica loop is done
//! here in one thread.

mod read_index;
pub mod snapshots;
pub mod subscribers;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use roo_proto::acl::Id;
use roo_proto::connect::{ConnectRequest, ConnectResponse};
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, Time, WallTime, Zxid};
use roo_proto::path;
use roo_proto::reply::decode::ReplyHeader;
use roo_proto::reply::{self, EventType};
use roo_proto::request::Request;
use roo_proto::txn::TxnHeader;
use roo_replica::effect::{ClientEffect, CloseReason, Deliveries, Effect, OrderedRead};
use roo_replica::event::{ConnId, Connect, Event};
use roo_replica::lease::Lease;
use roo_replica::peer_message::{PeerMessage, ToLearner};
use roo_replica::read_index::{ReadIndexRequests, ReadIndexState};
use roo_replica::reaper::ReaperRules;
use roo_replica::session_keys::SessionKeys;
use roo_replica::{Config, Replica, Role};
use roo_state::acl_table::AclId;
use roo_state::prepare::PrepareRules;
use roo_state::read::{self, Reader};
use roo_state::state::{Change, State};
use roo_state::watch::{WatchTable, WatcherId};

use roo_zab::message::LinkId;

use crate::clients::frames;
use crate::injected_bugs::BugLocation;
use crate::options::Options;
use crate::oracle::{NodeChange, TxnEffect};
use subscribers::Subscribers;

/// Longest string or buffer in a request.
const MAX_FIELD: usize = 1 << 16;

/// An action that a server requests; the world executes them in order.
#[derive(Debug)]
pub enum Action {
    Zab(roo_zab::Effect),
    Peer(LinkId, PeerMessage),
    Applied(Zxid, TxnEffect),
    Role(Role),
    ToClient(ConnId, Vec<u8>),
    /// The I/O thread's read-index request with this number was answered.
    ReadIndexConfirmed(u64),
    CloseClient(ConnId),
    /// A session's request is accepted under this lease.
    Served(SessionId, Lease),
    /// Something has happened that is counted.
    Reached(&'static str),
    /// A handshake was answered without a transaction.
    Greeted(ConnId, Greeting),
    Snapshot,
    Violation(String),
}

/// A server's reply to a handshake.
#[derive(Clone, Copy, Debug)]
pub struct Greeting {
    /// The session; 0 if it has ended.
    pub session: SessionId,
    /// Whether this server has no leader.
    pub is_read_only: bool,
}

/// The server's side of a client's connection.
#[derive(Debug)]
struct Conn {
    session: SessionId,
    is_connected: bool,
    /// Whether the client has asked to close its session.
    is_closing: bool,
    in_flight: usize,
    /// The highest zxid in its handshake and its replies.
    last_zxid: Zxid,
    /// Packets that wait to be served.
    input: VecDeque<Vec<u8>>,
    /// How far reads in it may be served, in packets.
    read_index: ReadIndexState,
    /// Since when `input` has been waiting for a lease.
    awaits_lease: Option<Time>,
    timeout_ms: i32,
    /// When its last packet arrived; `None` if the client has been silent for too long before.
    steady_at: Option<Time>,
}

impl Conn {
    /// Executes a read, and returns the output.
    fn read(
        &mut self,
        state: &State,
        watches: &mut WatchTable,
        reader: Reader<'_>,
        xid: i32,
        request: &Request<'_>,
        wall: WallTime,
    ) -> Vec<u8> {
        let mut out = Vec::new();
        if let Request::SetWatches(again) = request {
            let zxid = self.last_zxid;
            read::serve_set_watches(state, watches, reader, (xid, again), zxid, wall, &mut out);
        } else {
            read::serve(state, watches, reader, xid, request, &mut out);
        }
        self.record_reply(&out);
        out
    }

    /// Records the reply with which `output` ends.
    fn record_reply(&mut self, output: &[u8]) {
        if let Some((header, _)) = frames(output).last().and_then(ReplyHeader::split) {
            self.last_zxid = self.last_zxid.max(header.zxid);
        }
    }

    /// Whether a packet has arrived in every half of the session's timeout.
    fn is_steady(&self, now: Time) -> bool {
        let half_ms = u64::try_from(self.timeout_ms / 2).unwrap_or(0);
        self.steady_at
            .is_some_and(|at| now.millis_since(at) <= half_ms)
    }
}

/// Far fewer than in the real server, so that commits often pause.
const APPLIED_BETWEEN_PAUSES: usize = 3;

#[derive(Debug)]
pub struct FullServer {
    pub replica: Replica,
    /// The applied state.
    pub state: State,
    watches: WatchTable,
    pub subscribers: Subscribers,
    conns: BTreeMap<ConnId, Conn>,
    ids: Arc<[Id]>,
    needs_read_index: bool,
    read_indexes: ReadIndexRequests,
    bug: Option<BugLocation>,
    /// Whether all trees must have the same digests.
    checks_digests: bool,
    /// Whether it has sent a learner a tree that clients had changed.
    pub has_sent_snapshot: bool,
    /// When to go on after a commit has paused.
    resume_at: Option<Time>,
    effects: Vec<Effect>,
}

impl FullServer {
    /// The settings of the replica of server `me`, in the run `life` of its process.
    pub fn config(options: &Options, me: i64, life: u64) -> Config {
        Config {
            tick_ms: options.tick_ms,
            min_session_timeout_ms: 1,
            max_session_timeout_ms: i32::MAX,
            prepare: PrepareRules {
                reconfig_enabled: options.reconfigurations > 0,
                ..PrepareRules::default()
            },
            reaper: match options.has_expiring_nodes {
                true => ReaperRules {
                    check_interval_ms: options.tick_ms,
                    max_never_used_ms: 100,
                    ..ReaperRules::default()
                },
                false => ReaperRules::default(),
            },
            snap_count: options.snap_count,
            scales_snap_count: false,
            snap_size_limit_bytes: 0,
            throttled_op_wait_ms: 0,
            max_field_bytes: MAX_FIELD,
            session_keys: session_keys(options.seed, me, life),
            seed: options.seed ^ life,
            read_mode: options.read_mode,
            min_voters: 1,
            leader_serves: true,
            local_sessions: options.local_sessions,
            read_only_after_ms: options.read_only_after_ms,
            // Small, so that learners have to hold back requests.
            learner_request_bytes: 6144,
        }
    }

    /// A server that starts with this state.
    pub fn new(options: &Options, replica: Replica, state: State) -> Self {
        let mut ids = vec![Id {
            scheme: "ip".to_owned(),
            id: "127.0.0.1".to_owned(),
        }];
        if options.reconfigurations > 0 {
            // Only `super` may change /zookeeper/config.
            ids.push(Id {
                scheme: "super".to_owned(),
                id: String::new(),
            });
        }
        Self {
            replica,
            state,
            watches: WatchTable::new(),
            subscribers: Subscribers::default(),
            conns: BTreeMap::new(),
            ids: ids.into(),
            needs_read_index: false,
            read_indexes: ReadIndexRequests::new(0),
            bug: options.bug,
            checks_digests: options.wrong_trees == 0,
            has_sent_snapshot: false,
            resume_at: None,
            effects: Vec::new(),
        }
    }

    /// Starts to look for a leader.
    pub fn start(&mut self, now: Time, acts: &mut Vec<Action>) {
        let mut effects = std::mem::take(&mut self.effects);
        self.replica.start(now, &mut effects);
        self.effects = effects;
        // Only reads need the wall clock, and no client is connected yet.
        self.settle(now, WallTime::default(), acts);
    }

    /// When the server needs [`Event::DeadlineReached`].
    pub fn next_deadline(&self) -> Option<Time> {
        let of_replica = self.replica.next_deadline();
        of_replica.into_iter().chain(self.resume_at).min()
    }

    /// Passes an event to the replica.
    pub fn handle(&mut self, now: Time, wall: WallTime, event: Event, acts: &mut Vec<Action>) {
        self.handle_batch(now, wall, vec![event], acts);
    }

    /// Passes events to the replica before anything is executed or applied.
    pub fn handle_batch(
        &mut self,
        now: Time,
        wall: WallTime,
        mut events: Vec<Event>,
        acts: &mut Vec<Action>,
    ) {
        let lease = self.replica.lease();
        if self.bug == Some(BugLocation::Syncs) {
            events.sort_by_key(|event| !answers_sync(event));
        }
        if self.bug == Some(BugLocation::SessionEnds) {
            events.retain(|event| !is_session_end(event));
        }
        if self.bug == Some(BugLocation::Verdicts) {
            events.retain(|event| !is_verdict(event));
        }
        let mut effects = std::mem::take(&mut self.effects);
        for event in events {
            self.replica
                .handle_in_batch(now, wall, &self.state, event, &mut effects);
        }
        self.replica.end_batch(&self.state, &mut effects);
        self.effects = effects;
        self.settle(now, wall, acts);
        if self.replica.lease() != lease {
            let waiting = self
                .conns
                .iter()
                .filter(|(_, it)| it.awaits_lease.is_some());
            let waiting: Vec<ConnId> = waiting.map(|(conn, _)| *conn).collect();
            for conn in waiting {
                self.serve_input(now, wall, conn, acts);
            }
        }
    }

    /// Executes the replica's effects and applies committed transactions until nothing is left, or
    /// the commit pauses.
    fn settle(&mut self, now: Time, wall: WallTime, acts: &mut Vec<Action>) {
        self.resume_at = None;
        loop {
            let effects = std::mem::take(&mut self.effects);
            for effect in effects {
                self.execute(effect, acts);
            }
            if !self.replica.can_commit() || self.resume_at.is_some() {
                return;
            }
            let begin = acts.len();
            let mut sink = Sink {
                watches: &mut self.watches,
                subscribers: &mut self.subscribers,
                conns: &mut self.conns,
                needs_read_index: &mut self.needs_read_index,
                acts,
                changes: Vec::new(),
                digest: None,
                checks_digests: self.checks_digests,
                wall,
                begin,
                applied: 0,
            };
            self.replica
                .commit(now, &mut self.state, &mut sink, &mut self.effects);
            if sink.should_yield() && self.replica.can_commit() {
                acts.push(Action::Reached("paused commit"));
                self.resume_at = Some(Time(now.0 + 1));
            }
            // A read may stay at the front until the state includes what it must see.
            if self.effects.is_empty() {
                return;
            }
        }
    }

    fn execute(&mut self, effect: Effect, acts: &mut Vec<Action>) {
        match effect {
            Effect::Append(batch) => {
                acts.extend((batch.count() > 1).then_some(Action::Reached("batch of proposals")));
                acts.push(Action::Zab(roo_zab::Effect::Append { batch }));
            }
            Effect::RollLog => {}
            Effect::TakeSnapshot => acts.push(Action::Snapshot),
            Effect::Client(ClientEffect::Connected { conn, response }) => {
                let greeting = Greeting {
                    session: response.session,
                    is_read_only: self.is_read_only(),
                };
                acts.push(Action::Greeted(conn, greeting));
                connected(&mut self.conns, conn, &response, acts);
            }
            Effect::Client(ClientEffect::ReplayAfter { .. }) => {}
            Effect::Client(ClientEffect::Close { conn, why }) => {
                if why == CloseReason::LeaseLapsed {
                    acts.push(Action::Reached("lease lapsed"));
                    if self.bug == Some(BugLocation::Leases) {
                        return;
                    }
                }
                self.conns.remove(&conn);
                acts.push(Action::CloseClient(conn));
            }
            Effect::ReadIndexConfirmed(request) => {
                acts.push(Action::ReadIndexConfirmed(request.number))
            }
            Effect::Send { link, message } => acts.push(Action::Peer(link, message)),
            Effect::Link(effect) => acts.push(Action::Zab(roo_zab::Effect::Link(effect))),
            Effect::File(effect) => acts.push(Action::Zab(roo_zab::Effect::File(effect))),
            Effect::InstallSnapshot { link, zxid } => {
                acts.push(Action::Zab(roo_zab::Effect::InstallSnapshot { link, zxid }));
            }
            Effect::SendSnapshot { link } => {
                self.has_sent_snapshot |= !self.state.is_untouched();
                acts.push(Action::Zab(roo_zab::Effect::SendSnapshot { link }));
            }
            Effect::ReadHistory(job) => acts.push(Action::Zab(roo_zab::Effect::ReadHistory(job))),
        }
    }

    /// Whether this server has no leader and serves reads.
    pub fn is_read_only(&self) -> bool {
        self.replica.role() == Role::ReadOnly
    }

    /// The sessions of the clients that keep pinging this server.
    pub fn steady_sessions(&self, now: Time) -> impl Iterator<Item = SessionId> {
        let conns = self.conns.values();
        let steady = conns.filter(move |conn| conn.is_connected && conn.is_steady(now));
        steady.map(|conn| conn.session)
    }

    /// Whether a client's connection is open at this end.
    pub fn has_connection(&self, conn: ConnId) -> bool {
        self.conns.contains_key(&conn)
    }

    /// The state as bytes.
    pub fn snapshot(&mut self) -> Vec<u8> {
        snapshots::snapshot_of(&mut self.state)
    }

    /// A client connects.
    pub fn open(&mut self, conn: ConnId) {
        let new = Conn {
            session: SessionId(0),
            is_connected: false,
            is_closing: false,
            in_flight: 0,
            last_zxid: Zxid::ZERO,
            input: VecDeque::new(),
            read_index: ReadIndexState::Idle,
            awaits_lease: None,
            timeout_ms: 0,
            steady_at: None,
        };
        self.conns.insert(conn, new);
    }

    /// A client disconnects.
    pub fn disconnect(&mut self, now: Time, wall: WallTime, conn: ConnId, acts: &mut Vec<Action>) {
        self.watches.remove_watcher(watcher(conn));
        let session = self.conns.remove(&conn).map_or(SessionId(0), |c| c.session);
        self.handle(now, wall, Event::Disconnected { conn, session }, acts);
    }

    /// Handles a client's packet.
    pub fn packet(
        &mut self,
        now: Time,
        wall: WallTime,
        conn: ConnId,
        packet: &[u8],
        acts: &mut Vec<Action>,
    ) {
        let Some(known) = self.conns.get_mut(&conn) else {
            return;
        };
        if !known.is_connected {
            let Ok(connect) = ConnectRequest::decode(packet) else {
                return;
            };
            (known.timeout_ms, known.steady_at) = (connect.timeout_ms, Some(now));
            known.last_zxid = connect.last_zxid_seen;
            let connect = Connect {
                last_zxid_seen: connect.last_zxid_seen,
                timeout_ms: connect.timeout_ms,
                session: connect.session,
                password: connect.password.map(Box::from),
                read_only: connect.read_only,
            };
            self.handle(now, wall, Event::Connecting { conn, connect }, acts);
            return;
        }
        known.steady_at = known.is_steady(now).then_some(now);
        let session = known.session;
        known.input.push_back(packet.to_vec());
        self.serve_input(now, wall, conn, acts);
        self.handle(now, wall, Event::Touched { session, at: now }, acts);
    }
}

const fn answers_sync(event: &Event) -> bool {
    matches!(
        event,
        Event::FromLeader {
            message: ToLearner::SyncDone,
            ..
        }
    )
}

const fn is_session_end(event: &Event) -> bool {
    matches!(
        event,
        Event::FromLeader {
            message: ToLearner::SessionEnded { .. },
            ..
        }
    )
}

const fn is_verdict(event: &Event) -> bool {
    matches!(
        event,
        Event::FromLeader {
            message: ToLearner::DigestVerdict { .. },
            ..
        }
    )
}

/// In half of the seeds, session passwords are derived from a secret.
fn session_keys(seed: u64, me: i64, life: u64) -> SessionKeys {
    let mut bytes = [0; 32];
    for (part, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip([seed, life]) {
        *part = number.to_be_bytes();
    }
    SessionKeys::new(me, bytes).with_secret(b"of the ensemble", seed.is_multiple_of(2))
}

fn watcher(conn: ConnId) -> WatcherId {
    WatcherId(u32::try_from(conn.0).unwrap_or(u32::MAX))
}

fn connected(
    conns: &mut BTreeMap<ConnId, Conn>,
    conn: ConnId,
    response: &ConnectResponse,
    acts: &mut Vec<Action>,
) {
    let Some(known) = conns.get_mut(&conn) else {
        return;
    };
    known.session = response.session;
    known.is_connected = true;
    let mut out = Vec::new();
    response.encode_frame(&mut out);
    acts.push(Action::ToClient(conn, out));
    if response.session == SessionId(0) {
        conns.remove(&conn);
        acts.push(Action::CloseClient(conn));
    }
}

/// Receives the replica's results.
struct Sink<'a> {
    watches: &'a mut WatchTable,
    subscribers: &'a mut Subscribers,
    conns: &'a mut BTreeMap<ConnId, Conn>,
    needs_read_index: &'a mut bool,
    acts: &'a mut Vec<Action>,
    changes: Vec<NodeChange>,
    digest: Option<u64>,
    checks_digests: bool,
    wall: WallTime,
    /// Where in `acts` the actions of the current transaction begin.
    begin: usize,
    applied: usize,
}

impl Deliveries for Sink<'_> {
    fn should_yield(&self) -> bool {
        self.applied >= APPLIED_BETWEEN_PAUSES
    }

    fn changed(&mut self, state: &State, zxid: Zxid, change: &Change) {
        if is_of_clients(change) {
            self.changes.push(changed(state, change));
            self.digest = self.checks_digests.then(|| state.digest());
        }
        for session in state.sessions_with_ephemerals() {
            if !state.sessions().contains_key(&session) {
                let what = format!("after {zxid} session {session} has ephemerals and is no more");
                self.acts.push(Action::Violation(what));
            }
        }
        let acts = &mut *self.acts;
        let conns = &*self.conns;
        self.subscribers
            .fire(zxid, change, |conn| conns.contains_key(&conn));
        self.watches.fire(
            zxid,
            change,
            &mut |watchers, event: EventType, path: &str, _: AclId| {
                // The order of the watchers can depend on a hash, which the seed doesn't decide.
                let all = conns.keys().copied();
                for conn in all.filter(|it| watchers.contains(&watcher(*it))) {
                    let mut out = Vec::new();
                    reply::watch_event(&mut out, zxid, event, path);
                    acts.push(Action::ToClient(conn, out));
                }
            },
        );
    }

    fn reply(&mut self, conn: ConnId, write: &mut dyn FnMut(&mut Vec<u8>)) {
        if let Some(known) = self.conns.get_mut(&conn) {
            known.in_flight = known.in_flight.saturating_sub(1);
            let mut out = Vec::new();
            write(&mut out);
            known.record_reply(&out);
            self.acts.push(Action::ToClient(conn, out));
        }
    }

    fn read(&mut self, state: &State, ordered: &OrderedRead<'_>) {
        let conn = ordered.conn;
        let Some(known) = self.conns.get_mut(&conn) else {
            return;
        };
        known.in_flight = known.in_flight.saturating_sub(1);
        let reader = Reader {
            session: ordered.session,
            ids: ordered.ids,
            watcher: watcher(conn),
        };
        let out = known.read(
            state,
            self.watches,
            reader,
            ordered.xid,
            &ordered.request,
            self.wall,
        );
        self.acts.push(Action::ToClient(conn, out));
    }

    fn connected(&mut self, conn: ConnId, response: &ConnectResponse) {
        connected(self.conns, conn, response, self.acts);
    }

    fn close(&mut self, conn: ConnId, _: CloseReason) {
        if self.conns.remove(&conn).is_some() {
            self.watches.remove_watcher(watcher(conn));
            self.acts.push(Action::CloseClient(conn));
        }
    }

    fn applied(
        &mut self,
        _: Option<ConnId>,
        op: i32,
        header: &TxnHeader,
        code: ErrorCode,
        _: &[Change],
    ) {
        let mut effect = TxnEffect::new(header, op, code);
        effect.changes = std::mem::take(&mut self.changes);
        effect.digest = self.digest.take();
        // The replica sends replies and watch events first. The transaction goes before them, so
        // that a crash in between can't hide that it was applied.
        let applied = Action::Applied(header.zxid, effect);
        self.acts.insert(self.begin, applied);
        self.begin = self.acts.len();
        self.applied += 1;
    }

    fn close_all(&mut self) {
        let with_session = |conn: &Conn| conn.is_connected;
        let gone: Vec<ConnId> = self
            .conns
            .iter()
            .filter(|(_, conn)| with_session(conn))
            .map(|(id, _)| *id)
            .collect();
        for conn in gone {
            self.conns.remove(&conn);
            self.watches.remove_watcher(watcher(conn));
            self.acts.push(Action::CloseClient(conn));
        }
        self.begin = self.acts.len();
    }

    fn role_changed(&mut self, role: Role, needs_read_index: bool) {
        *self.needs_read_index = needs_read_index;
        for conn in self
            .conns
            .values()
            .filter(|conn| conn.is_connected && role.is_serving())
        {
            self.acts.push(Action::Reached(match conn.in_flight {
                0 => "connection kept",
                _ => "requests kept",
            }));
        }
        self.acts.push(Action::Role(role));
        self.begin = self.acts.len();
    }

    fn undecodable(&mut self, zxid: Zxid, what: &'static str) {
        self.acts.push(Action::Violation(format!("{zxid}: {what}")));
    }

    fn digest_mismatch(&mut self, zxid: Zxid, expected: u64, actual: u64) {
        if self.checks_digests {
            let what = format!("the digest at {zxid} is {actual:x}, {expected:x} was prepared");
            self.acts.push(Action::Violation(what));
        }
    }
}

/// Whether a change comes from a transaction. The ensemble's node also changes without one, when a
/// server learns of a new ensemble by other means.
fn is_of_clients(change: &Change) -> bool {
    change_path(change) != path::CONFIG
}

fn change_path(change: &Change) -> &str {
    let (Change::Created { path, .. }
    | Change::Deleted { path, .. }
    | Change::DataChanged { path, .. }) = change;
    path
}

/// The path of a change and the data that it left there.
fn changed(state: &State, change: &Change) -> NodeChange {
    let path = change_path(change);
    let found = state.tree.find(path);
    let data = found.map(|id| state.tree.data(id).unwrap_or_default().to_vec());
    NodeChange {
        path: path.to_owned(),
        data,
    }
}
