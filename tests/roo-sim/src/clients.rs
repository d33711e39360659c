//! Simulated clients: sessions that connect, move between servers, expire, write, read and watch
//! like real clients. Every reply and watch event is checked against what the client may see.

mod requests;
mod server_status;
mod subscriber;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::jute::{self, Reader};
use roo_proto::op_code;
use roo_proto::path;
use roo_replica::event::ConnId;

use crate::fact::Entry;
use crate::oracle::SentRequest;
use crate::world::{SimEvent, World};

const XID_SET_WATCHES: i32 = -8;
const XID_EVENT: i32 = -1;
const XID_PING: i32 = -2;

#[derive(Clone, Debug, Default)]
pub struct Client {
    conn: Option<ConnId>,
    is_connected: bool,
    session: SessionId,
    password: Vec<u8>,
    last_zxid: Zxid,
    /// The highest zxid in the handshake and the replies of its connection, including those to pings.
    connection_zxid: Zxid,
    /// The zxid from which it restores its watches, until a server has confirmed that. Replies that
    /// come first must not raise it, or another disconnection would lose events.
    restoring_from: Option<Zxid>,
    next_xid: i32,
    asked: VecDeque<PendingRequest>,
    /// Data watches, and the zxid at which each was set.
    watches: BTreeMap<String, Zxid>,
    /// The zxid that reads after the last `sync` must reflect.
    synced: Zxid,
    heard: u64,
    sent: u64,
    /// It does nothing before this time, like a process that is paused.
    sleeps_until: u64,
    /// Whether it accepts a read-only server.
    may_only_read: bool,
    /// Whether its server is read-only, that is, has no leader.
    is_read_only: bool,
    /// Whether its session comes from a server that has a leader.
    has_written: bool,
    /// The version of the newest ensemble that it was shown.
    ensemble: i64,
    subscriber: subscriber::Subscriber,
    /// Whether it sends nothing but pings.
    pub only_pings: bool,
    /// Writes that were answered.
    pub done: u64,
    /// Sessions that expired.
    pub expired: u64,
}

/// The header of a reply.
#[derive(Clone, Copy, Debug)]
struct ReplyHeader {
    xid: i32,
    zxid: Zxid,
    code: ErrorCode,
}

#[derive(Clone, Debug)]
struct PendingRequest {
    asked: SentRequest,
    watches: bool,
    sent_at: u64,
    /// With `readMode=leader`: a write that the leader of its epoch had committed before the request.
    /// A server in that epoch must show it.
    committed: Zxid,
}

/// The two directions of a connection.
#[derive(Clone, Debug)]
pub struct ClientConn {
    client: usize,
    server: usize,
    life: u64,
    /// The session in the client's connect request.
    presented: SessionId,
    up: VecDeque<Vec<u8>>,
    down: VecDeque<Option<ServerOutput>>,
    last: [u64; 2],
}

/// The bytes that a server sends. If it has no leader, also what it had applied by then.
pub(crate) type ServerOutput = (Vec<u8>, Option<Arc<Vec<Entry>>>);

impl World {
    pub(crate) fn timeout_ms(&self) -> u64 {
        self.options.tick_ms * 15
    }

    /// A client connects, sends a request or gives up on a silent server.
    pub(crate) fn on_client_turn(&mut self, at: usize) {
        let us = 1_000_000_000 / self.options.proposals.max(1) * 2;
        // Often enough for pings.
        let most = us.clamp(200, self.timeout_ms() * 1000 / 6);
        let us = self.rng.between(100, most);
        self.after(us, SimEvent::ClientTurn { client: at });
        self.subscribe(at);
        if self.sleeps(at) {
            return;
        }
        let silent = self.now.saturating_sub(self.clients[at].heard);
        let timeout = self.timeout_ms() * 1000;
        let client = &self.clients[at];
        let Some(conn) = client.conn else {
            self.connect(at);
            return;
        };
        if silent > timeout * 2 / 3 {
            self.hang_up_client(conn);
        } else if client.is_connected {
            let is_idle = self.now.saturating_sub(client.sent) > timeout / 3;
            // A client of a read-only server looks for another one. After the storm it doesn't linger,
            // or it could spend all its time on servers that were removed.
            let is_leaving = client.is_read_only && (self.rng.chance(100) || !self.is_stormy);
            let only_pings = client.only_pings
                || (self.is_stormy && self.options.has_idle_clients && at % 2 == 1);
            if is_leaving || (self.is_stormy && self.rng.chance(5)) {
                self.hang_up_client(conn);
            } else if !self.is_quiet && !only_pings && client.asked.len() < 3 {
                self.ask(at);
            } else if is_idle {
                self.send_up(conn, request(XID_PING, op_code::PING, &[]));
            }
        }
    }

    /// Whether a client skips its turn. It wakes up at about the time when its session expires.
    fn sleeps(&mut self, at: usize) -> bool {
        let timeout = self.timeout_ms() * 1000;
        let client = &mut self.clients[at];
        if self.is_stormy && client.sleeps_until > self.now {
            client.heard = self.now;
            return true;
        }
        if client.is_connected && self.rng.chance(self.options.client_sleeps) {
            client.sleeps_until = self.now + self.rng.between(timeout, timeout * 3 / 2);
        }
        false
    }

    /// The server to which a client is connected.
    pub(crate) fn server_of(&self, client: usize) -> Option<usize> {
        Some(self.conns.get(&self.clients[client].conn?)?.server)
    }

    fn connect(&mut self, at: usize) {
        let server = self.rng.index(self.servers.len());
        if !self.servers[server].is_up() {
            return;
        }
        let conn = ConnId(self.next_conn);
        self.next_conn += 1;
        let reads_alone = self.options.read_only_after_ms.is_some();
        let may_only_read = reads_alone && self.rng.chance(800);
        // A read-only server's session is of no use elsewhere; some clients present it all the
        // same. And a read-only server only accepts clients without a session elsewhere, so some
        // drop theirs.
        let drops_session = reads_alone && self.rng.chance(200);
        let client = &self.clients[at];
        let presents =
            (client.has_written && !drops_session) || (reads_alone && self.rng.chance(200));
        let presented = if presents {
            client.session
        } else {
            SessionId(0)
        };
        let known = ClientConn {
            client: at,
            server,
            life: self.servers[server].life,
            presented,
            up: VecDeque::new(),
            down: VecDeque::new(),
            last: [self.now, self.now],
        };
        self.conns.insert(conn, known);
        if let Some(full_server) = self.servers[server].full_server() {
            full_server.open(conn);
        }
        let timeout = i32::try_from(self.timeout_ms()).unwrap_or(i32::MAX);
        let client = &mut self.clients[at];
        client.conn = Some(conn);
        client.is_connected = false;
        client.is_read_only = false;
        client.may_only_read = may_only_read;
        client.session = presented;
        client.heard = self.now;
        client.sent = self.now;
        client.asked.clear();
        client.connection_zxid = client.last_zxid;
        client.synced = Zxid::ZERO;
        let mut out = Vec::new();
        jute::put_i32(&mut out, 0);
        jute::put_i64(&mut out, client.last_zxid.0);
        jute::put_i32(&mut out, timeout);
        jute::put_i64(&mut out, client.session.0);
        jute::put_buffer(&mut out, Some(&client.password));
        jute::put_bool(&mut out, may_only_read);
        self.send_up(conn, out);
    }

    fn send_up(&mut self, conn: ConnId, packet: Vec<u8>) {
        let ready = self.now + self.delay();
        let Some(known) = self.conns.get_mut(&conn) else {
            return;
        };
        known.last[0] = known.last[0].max(ready);
        known.up.push_back(packet);
        let at = known.last[0];
        let client = known.client;
        self.clients[client].sent = self.now;
        self.after(at - self.now, SimEvent::ClientUp { conn });
    }

    pub(crate) fn send_down(&mut self, conn: ConnId, sent: Option<ServerOutput>) {
        if self.send_to_user(conn, sent.as_ref().map(|(bytes, _)| bytes)) {
            return;
        }
        let ready = self.now + self.delay();
        let Some(known) = self.conns.get_mut(&conn) else {
            return;
        };
        known.last[1] = known.last[1].max(ready);
        known.down.push_back(sent);
        let at = known.last[1];
        self.after(at - self.now, SimEvent::ClientDown { conn });
    }

    /// Closes the client's end; the server learns of it later.
    fn hang_up_client(&mut self, conn: ConnId) {
        let Some(known) = self.conns.remove(&conn) else {
            return;
        };
        let client = &mut self.clients[known.client];
        if client.conn == Some(conn) {
            client.conn = None;
            client.is_connected = false;
        }
        let us = self.delay();
        let gone = SimEvent::ClientGone {
            server: known.server,
            life: known.life,
            conn,
        };
        self.after(us, gone);
    }

    /// Closes all connections of a server that has stopped.
    pub(crate) fn lose_clients(&mut self, server: usize) {
        let mine: Vec<ConnId> = self
            .conns
            .iter()
            .filter(|(_, known)| known.server == server)
            .map(|(conn, _)| *conn)
            .collect();
        for conn in mine.into_iter().chain(self.conns_of_users(server)) {
            self.send_down(conn, None);
        }
    }

    pub(crate) fn on_client_up(&mut self, conn: ConnId) {
        let Some(known) = self.conns.get_mut(&conn) else {
            return;
        };
        let (server, life) = (known.server, known.life);
        if self.servers[server].paused {
            self.after(5_000, SimEvent::ClientUp { conn });
            return;
        }
        let Some(packet) = known.up.pop_front() else {
            return;
        };
        if self.servers[server].life == life {
            self.give_packet(server, conn, &packet);
        }
    }

    pub(crate) fn on_client_down(&mut self, conn: ConnId) {
        let Some(known) = self.conns.get_mut(&conn) else {
            return;
        };
        let at = known.client;
        let Some(sent) = known.down.pop_front() else {
            return;
        };
        let Some((bytes, history)) = sent else {
            self.hang_up_client(conn);
            return;
        };
        self.clients[at].heard = self.now;
        for frame in frames(&bytes) {
            let heard = self.receive(at, frame, history.as_ref().map(|all| all.as_slice()));
            if let Err(what) = heard {
                self.break_rule("clients", format!("client {at}: {what}"));
                return;
            }
            if self.clients[at].conn != Some(conn) {
                return;
            }
        }
    }

    fn receive(
        &mut self,
        at: usize,
        frame: &[u8],
        history: Option<&[Entry]>,
    ) -> Result<(), String> {
        let mut r = Reader::new(frame);
        let bad = |_| "a frame that ends early".to_owned();
        if !self.clients[at].is_connected {
            let _version = r.i32().map_err(bad)?;
            let _timeout = r.i32().map_err(bad)?;
            let session = SessionId(r.i64().map_err(bad)?);
            let password = r.buffer().map_err(bad)?.unwrap_or_default().to_vec();
            let is_read_only = r.bool().map_err(bad)?;
            self.clients[at].is_read_only = is_read_only;
            if is_read_only && !self.clients[at].may_only_read {
                return Err("a server without a leader, which it did not ask for".to_owned());
            }
            self.connected(at, session, password);
            return Ok(());
        }
        let xid = r.i32().map_err(bad)?;
        let zxid = Zxid(r.i64().map_err(bad)?);
        let code = ErrorCode(r.i32().map_err(bad)?);
        if xid != XID_EVENT {
            let before = std::mem::replace(&mut self.clients[at].connection_zxid, zxid);
            if zxid < before {
                return Err(format!(
                    "the reply to {xid} goes back from {before} to {zxid}"
                ));
            }
        }
        match xid {
            XID_EVENT => {
                let _kind = r.i32().map_err(bad)?;
                let _state = r.i32().map_err(bad)?;
                let path = r.required_string().map_err(bad)?;
                match self.clients[at].watches.remove(path.as_ref()) {
                    Some(_) => Ok(()),
                    None => Err(format!("an event at {path}, where it has no watch")),
                }
            }
            XID_SET_WATCHES if code == ErrorCode::OK => {
                self.clients[at].restoring_from = None;
                self.advance_client(at, zxid)
            }
            XID_PING | XID_SET_WATCHES => Ok(()),
            _ => {
                let answer = ReplyHeader { xid, zxid, code };
                self.answered(at, answer, &mut r, history)
            }
        }
    }

    fn connected(&mut self, at: usize, session: SessionId, password: Vec<u8>) {
        let client = &mut self.clients[at];
        if session == SessionId(0) {
            if let Some(known) = client.conn.and_then(|conn| self.conns.get(&conn)) {
                self.oracle.sessions.denial_arrived(known.presented);
            }
            client.session = session;
            client.password = Vec::new();
            client.watches.clear();
            client.has_written = false;
            client.expired += 1;
            if let Some(conn) = client.conn {
                self.hang_up_client(conn);
            }
            return;
        }
        client.session = session;
        client.password = password;
        client.is_connected = true;
        client.has_written = !client.is_read_only;
        self.restore_watches(at);
    }

    fn restore_watches(&mut self, at: usize) {
        let client = &mut self.clients[at];
        let relative_zxid = client.restoring_from.take().unwrap_or(client.last_zxid);
        let Some(conn) = client.conn.filter(|_| !client.watches.is_empty()) else {
            return;
        };
        client.restoring_from = Some(relative_zxid);
        let mut body = Vec::new();
        jute::put_i64(&mut body, relative_zxid.0);
        jute::put_count(&mut body, client.watches.len());
        for path in client.watches.keys() {
            jute::put_string(&mut body, path);
        }
        for _ in 0..4 {
            jute::put_count(&mut body, 0);
        }
        // Like go-zookeeper, some clients send another request first: one that the I/O thread
        // answers, or one for the replica.
        let mut first = Vec::new();
        jute::put_string(&mut first, "/p0");
        match conn.0 % 4 {
            0 => {
                jute::put_bool(&mut first, false);
                self.send_request(at, op_code::GET_DATA, "/p0".into(), false, &first);
            }
            1 => self.send_request(at, op_code::SYNC, "/p0".into(), false, &first),
            _ => {}
        }
        self.send_up(conn, request(XID_SET_WATCHES, op_code::SET_WATCHES2, &body));
    }

    /// Adopts the zxid of a reply. The events up to it must have arrived for all watches that are set.
    fn advance_client(&mut self, at: usize, zxid: Zxid) -> Result<(), String> {
        let client = &mut self.clients[at];
        client.last_zxid = zxid;
        if client.restoring_from.is_some() {
            return Ok(());
        }
        for (path, set) in &client.watches {
            if let Some(change) = self.oracle.first_change(path, *set)
                && change <= zxid
            {
                return Err(format!(
                    "an answer at {zxid} before the event of {path}, changed at {change}, \
                     watched since {set}"
                ));
            }
        }
        Ok(())
    }

    fn answered(
        &mut self,
        at: usize,
        answer: ReplyHeader,
        r: &mut Reader<'_>,
        history: Option<&[Entry]>,
    ) -> Result<(), String> {
        let ReplyHeader { xid, zxid, code } = answer;
        let client = &mut self.clients[at];
        let Some(PendingRequest {
            asked,
            watches,
            sent_at,
            committed,
        }) = client.asked.pop_front()
        else {
            return Err(format!("an answer {xid} to nothing"));
        };
        if asked.xid != xid {
            return Err(format!("an answer {xid} where {} is next", asked.xid));
        }
        self.counts.read_only_answers += u64::from(client.is_read_only);
        self.advance_client(at, zxid)?;
        if op_code::is_write(asked.op) {
            if code == ErrorCode::OK {
                self.oracle.written_at.insert(asked.session, sent_at);
            }
            return self.write_answered(at, &asked, zxid, code);
        }
        if asked.op == op_code::GET_DATA {
            let data = match code {
                ErrorCode::OK => {
                    let data = r.buffer().map_err(|_| "no data".to_owned())?;
                    Some(data.unwrap_or_default())
                }
                _ => None,
            };
            if asked.path == path::CONFIG {
                return self.shown_ensemble(at, data.unwrap_or_default());
            }
            match history {
                Some(history) => self.oracle.read_alone(&asked, zxid, data, history)?,
                None if zxid < committed && zxid.epoch() == committed.epoch() => {
                    return Err(format!(
                        "{asked:?} is answered at {zxid}, behind its leader"
                    ));
                }
                None => self.oracle.read(&asked, zxid, data)?,
            }
            if watches && code == ErrorCode::OK {
                let set = self.clients[at].watches.entry(asked.path).or_insert(zxid);
                *set = (*set).max(zxid);
            }
        }
        Ok(())
    }
}

/// Splits a server's bytes into packets, without their length prefixes.
pub(crate) fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (frame, rest) = rest.split_at_checked(length)?;
        bytes = rest;
        Some(frame)
    })
}

fn request(xid: i32, op: i32, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    jute::put_i32(&mut out, xid);
    jute::put_i32(&mut out, op);
    out.extend_from_slice(body);
    out
}

#[cfg(test)]
mod tests {
    use roo_proto::reply::{self, EventType};

    use super::*;
    use crate::fact::Entry;
    use crate::options::Options;
    use crate::oracle::tests::write;

    const SET: Entry = Entry::new(1, 5, 1);

    /// A client with an unanswered request for /a, which changed at 0x100000005.
    fn world(watched_since: Option<Zxid>) -> World {
        let mut options = Options::draw(1);
        options.clients = 1;
        let mut world = World::new(options);
        let effect = write(0, 0, op_code::SET_DATA, "/a", b"x");
        world.oracle.applied(SET, effect).unwrap();
        world.oracle.committed(&[SET]).unwrap();
        let client = &mut world.clients[0];
        client.is_connected = true;
        client.connection_zxid = Zxid::new(1, 3);
        if let Some(since) = watched_since {
            client.watches.insert("/a".to_owned(), since);
        }
        let asked = SentRequest {
            session: SessionId(1),
            xid: 7,
            op: op_code::EXISTS,
            path: "/a".to_owned(),
            floor: Zxid::ZERO,
            must_see: Zxid::ZERO,
        };
        let watches = false;
        client.asked.push_back(PendingRequest {
            asked,
            watches,
            sent_at: 0,
            committed: Zxid::ZERO,
        });
        world
    }

    fn receive(world: &mut World, write: impl FnOnce(&mut Vec<u8>)) -> Result<(), String> {
        let mut frame = Vec::new();
        write(&mut frame);
        world.receive(0, &frame[4..], None)
    }

    fn answer(world: &mut World, xid: i32, zxid: Zxid) -> Result<(), String> {
        receive(world, |out| {
            reply::header_only(out, xid, zxid, ErrorCode::OK);
        })
    }

    fn event(world: &mut World) -> Result<(), String> {
        receive(world, |out| {
            reply::watch_event(out, SET.zxid, EventType::NodeDataChanged, "/a");
        })
    }

    #[test]
    fn fires_on_replies_out_of_order_or_from_the_past() {
        assert!(answer(&mut world(None), 7, Zxid::new(1, 3)).is_ok());
        assert!(answer(&mut world(None), 8, Zxid::new(1, 3)).is_err());
        for xid in [7, XID_PING, XID_SET_WATCHES] {
            assert!(answer(&mut world(None), xid, Zxid::new(1, 2)).is_err());
        }
    }

    #[test]
    fn fires_when_a_restored_watch_misses_its_event() {
        let since = Some(Zxid::new(1, 4));
        let mut world = world(since);
        world.clients[0].restoring_from = since;
        answer(&mut world, 7, SET.zxid).unwrap();
        assert!(answer(&mut world, XID_SET_WATCHES, SET.zxid).is_err());
    }

    #[test]
    fn fires_when_a_reply_shows_a_change_before_its_event() {
        let since = Some(Zxid::new(1, 4));
        assert!(answer(&mut world(since), 7, Zxid::new(1, 4)).is_ok());
        assert!(answer(&mut world(since), 7, SET.zxid).is_err());
        let mut told = world(since);
        event(&mut told).unwrap();
        assert!(answer(&mut told, 7, SET.zxid).is_ok());
    }

    #[test]
    fn fires_on_events_without_a_watch_and_on_duplicates() {
        assert!(event(&mut world(None)).is_err());
        let mut told = world(Some(Zxid::new(1, 4)));
        event(&mut told).unwrap();
        assert!(event(&mut told).is_err());
    }
}
