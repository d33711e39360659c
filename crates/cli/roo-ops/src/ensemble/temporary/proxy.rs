//! A TCP proxy between clients and temporary servers, which injects faults. It reads the start of
//! each packet, to track sessions and to drop the replies that a test has asked it to drop.
//! Anything other than the plain client protocol, such as a four-letter word or TLS, is forwarded
//! unread.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use roo_proto::connect::{ConnectRequest, ConnectResponse, PASSWORD_SIZE};
use roo_proto::error_code::ErrorCode;
use roo_proto::frame::LENGTH_SIZE;
use roo_proto::ids::SessionId;
use roo_proto::jute::Reader;
use roo_proto::op_code;
use roo_proto::reply::decode::ReplyHeader;
use roo_proto::request::RequestHeader;
use roo_proto::stat::Stat;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader, copy_buf};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// How much of a packet is examined, in bytes. The rest is streamed.
pub(super) const HEAD_BYTES: u32 = 4096;

/// The pause after a failure to accept a connection, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The proxy for all servers.
#[derive(Clone, Default)]
pub(super) struct Proxy(Arc<Mutex<State>>);

/// A fault to inject: the proxy drops the reply to a matching write, and closes the connection.
pub(super) struct LostReply {
    pub(super) session: Option<SessionId>,
    /// A prefix of the write's path. If it's set, only a successful write triggers the fault.
    pub(super) path: Option<String>,
}

/// What it takes to resume a session.
#[derive(Clone, Copy)]
pub(super) struct Credentials {
    pub(super) password: [u8; PASSWORD_SIZE],
    /// The server to which the session was last connected.
    pub(super) server: SocketAddr,
}

#[derive(Default)]
struct State {
    /// The last id assigned to a connection or a fault.
    last_id: u64,
    connections: BTreeMap<u64, Connection>,
    /// The sessions that weren't closed. Some may have expired.
    sessions: BTreeMap<SessionId, Credentials>,
    /// Sessions that may not reconnect for now.
    blocked: BTreeSet<SessionId>,
    /// The faults that haven't been triggered yet, by id.
    pending_faults: BTreeMap<u64, LostReply>,
    lost_replies: u64,
}

struct Connection {
    task: JoinHandle<()>,
    phase: Phase,
    session: Option<SessionId>,
    /// Writes in progress that match faults, by xid.
    writes: BTreeMap<i32, Write>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The client hasn't sent its handshake yet.
    New,
    /// The server hasn't answered the handshake yet.
    Connecting,
    Connected,
    /// Another protocol, or a failed handshake: bytes are forwarded without parsing.
    Opaque,
}

struct Write {
    op: i32,
    /// The ids of the pending faults that match this write.
    faults: Vec<u64>,
}

#[derive(Clone, Copy)]
enum Direction {
    Requests,
    Replies { server: SocketAddr },
}

impl Proxy {
    /// Accepts connections for a server on a port, or on a free one if it's 0.
    pub(super) async fn listen(&self, port: u16, server: SocketAddr) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let (address, proxy) = (listener.local_addr()?, self.clone());
        tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((client, _)) => proxy.spawn_connection(client, server),
                    Err(_) => sleep(ACCEPT_PAUSE).await,
                }
            }
        });
        Ok(address)
    }

    fn spawn_connection(&self, client: TcpStream, server: SocketAddr) {
        let mut state = self.0.lock();
        state.last_id += 1;
        let (id, proxy) = (state.last_id, self.clone());
        let task = tokio::spawn(async move {
            // After an error, the client sees a closed connection.
            let _ = proxy.connect(id, client, server).await;
            proxy.0.lock().connections.remove(&id);
        });
        let connection = Connection {
            task,
            phase: Phase::New,
            session: None,
            writes: BTreeMap::new(),
        };
        state.connections.insert(id, connection);
    }

    async fn connect(&self, id: u64, mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
        let mut upstream = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        let (from_client, mut to_client) = client.split();
        let (from_server, mut to_server) = upstream.split();
        let requests = async {
            let _ = self
                .relay(id, Direction::Requests, from_client, &mut to_server)
                .await;
            // Only half-close: the client may still wait for a reply, as `nc` does.
            let _ = to_server.shutdown().await;
            pending().await
        };
        let direction = Direction::Replies { server };
        tokio::select! {
            never = requests => never,
            ended = self.relay(id, direction, from_server, &mut to_client) => ended,
        }
    }

    /// Forwards packets in one direction, until the sender closes or a packet has to be dropped.
    async fn relay(
        &self,
        id: u64,
        direction: Direction,
        from: ReadHalf<'_>,
        to: &mut WriteHalf<'_>,
    ) -> io::Result<()> {
        let mut from = BufReader::new(from);
        while let Some(first_byte) = from.fill_buf().await?.first().copied() {
            if self.0.lock().is_opaque(id, first_byte) {
                return copy_buf(&mut from, to).await.map(drop);
            }
            let (head, rest) = read_head(&mut from).await?;
            let packet = &head[LENGTH_SIZE..];
            let should_forward = match direction {
                Direction::Requests => self.0.lock().inspect_request(id, packet),
                Direction::Replies { server } => self.0.lock().inspect_reply(id, server, packet),
            };
            if !should_forward {
                break;
            }
            to.write_all(&head).await?;
            copy_buf(&mut (&mut from).take(rest.into()), to).await?;
        }
        Ok(())
    }

    /// Closes the connections of a session, or all. Returns how many there were.
    pub(super) async fn disconnect(&self, session: Option<SessionId>) -> usize {
        let chosen = |_: &u64, it: &mut Connection| session.is_none() || it.session == session;
        let closing = Vec::from_iter(self.0.lock().connections.extract_if(.., chosen));
        for (_, connection) in &closing {
            connection.task.abort();
        }
        let count = closing.len();
        for (_, connection) in closing {
            // The error says that the task was aborted. Its sockets are closed now.
            let _ = connection.task.await;
        }
        count
    }

    /// Keeps a session, or all known ones, from reconnecting until [`Proxy::unblock`].
    pub(super) fn block(&self, session: Option<SessionId>) -> Vec<(SessionId, Credentials)> {
        let mut state = self.0.lock();
        let all = state
            .sessions
            .iter()
            .map(|(id, credentials)| (*id, *credentials));
        let chosen = Vec::from_iter(all.filter(|(id, _)| session.is_none_or(|it| it == *id)));
        state.blocked = chosen.iter().map(|(id, _)| *id).collect();
        chosen
    }

    pub(super) fn unblock(&self) {
        self.0.lock().blocked.clear();
    }

    /// Forgets a session that has ended.
    pub(super) fn forget(&self, session: SessionId) {
        self.0.lock().sessions.remove(&session);
    }

    /// Registers a fault, which drops the reply to the next matching write.
    pub(super) fn add_fault(&self, fault: LostReply) -> Result<()> {
        let mut state = self.0.lock();
        if let Some(session) = fault.session {
            let is_known = state.sessions.contains_key(&session);
            ensure!(is_known, "session {session} doesn't exist, or has ended");
        }
        state.last_id += 1;
        let fault_id = state.last_id;
        state.pending_faults.insert(fault_id, fault);
        Ok(())
    }

    pub(super) fn lost_replies(&self) -> u64 {
        self.0.lock().lost_replies
    }
}

/// Reads a packet's length and up to [`HEAD_BYTES`] of it. Also returns how many bytes remain.
pub(super) async fn read_head(from: &mut (impl AsyncRead + Unpin)) -> io::Result<(Vec<u8>, u32)> {
    let length = from.read_u32().await?;
    let examined = length.min(HEAD_BYTES);
    let mut head = length.to_be_bytes().to_vec();
    head.resize(LENGTH_SIZE + examined as usize, 0);
    from.read_exact(&mut head[LENGTH_SIZE..]).await?;
    Ok((head, length - examined))
}

impl State {
    /// Whether a connection must be forwarded without parsing. `first_byte` is its next unread
    /// byte.
    fn is_opaque(&mut self, id: u64, first_byte: u8) -> bool {
        let Some(connection) = self.connections.get_mut(&id) else {
            return true;
        };
        // A handshake is short, so its length begins with a zero.
        if connection.phase == Phase::New && first_byte != 0 {
            connection.phase = Phase::Opaque;
        }
        connection.phase == Phase::Opaque
    }

    /// Examines a client's packet. Returns whether it's passed on.
    fn inspect_request(&mut self, id: u64, packet: &[u8]) -> bool {
        let Some(connection) = self.connections.get_mut(&id) else {
            return false;
        };
        if connection.phase == Phase::New {
            connection.phase = Phase::Connecting;
            let session = ConnectRequest::decode(packet).ok().map(|it| it.session);
            connection.session = session.filter(|session| session.0 != 0);
            return !session.is_some_and(|session| self.blocked.contains(&session));
        }
        let Some((RequestHeader { xid, op }, body)) = RequestHeader::split(packet) else {
            return true;
        };
        let session = connection.session;
        if op == op_code::CLOSE_SESSION {
            self.sessions.remove(&session.unwrap_or_default());
        } else if op_code::is_write(op) && !roo_proto::request::is_renewal(op, body) {
            let armed = self.pending_faults.iter();
            let matching = armed.filter(|(_, fault)| fault.matches(session, op, body));
            let faults: Vec<u64> = matching.map(|(id, _)| *id).collect();
            if !faults.is_empty() {
                connection.writes.insert(xid, Write { op, faults });
            }
        }
        true
    }

    /// Examines a server's packet. Returns whether it's passed on.
    fn inspect_reply(&mut self, id: u64, server: SocketAddr, packet: &[u8]) -> bool {
        let Some(connection) = self.connections.get_mut(&id) else {
            return false;
        };
        if connection.phase == Phase::Connecting {
            connection.phase = Phase::Opaque;
            if let Ok(response) = ConnectResponse::decode(packet)
                && response.timeout_ms > 0
            {
                (connection.phase, connection.session) = (Phase::Connected, Some(response.session));
                let password = response.password;
                let credentials = Credentials { password, server };
                self.sessions.insert(response.session, credentials);
            }
            return true;
        }
        let Some((header, body)) = ReplyHeader::split(packet) else {
            return true;
        };
        let Some(write) = connection.writes.remove(&header.xid) else {
            return true;
        };
        // A failed multi has no error in its header, but errors for all its operations.
        let has_failed = header.err != ErrorCode::OK
            || (write.op == op_code::MULTI && Reader::new(body).i32() == Ok(op_code::ERROR));
        let applies = |fault: &LostReply| fault.path.is_none() || !has_failed;
        let mut faults = write.faults.into_iter();
        let Some(fault) = faults.find(|it| self.pending_faults.get(it).is_some_and(applies)) else {
            return true;
        };
        self.pending_faults.remove(&fault);
        self.lost_replies += 1;
        false
    }
}

impl LostReply {
    fn matches(&self, session: Option<SessionId>, op: i32, body: &[u8]) -> bool {
        let has_prefix = |prefix: &String| {
            first_path(op, body).is_some_and(|path| path.starts_with(prefix.as_bytes()))
        };
        (self.session.is_none() || self.session == session)
            && self.path.as_ref().is_none_or(has_prefix)
    }
}

/// The path of a write or of a multi's first write, as far as `body` contains it.
fn first_path(op: i32, body: &[u8]) -> Option<&[u8]> {
    let mut reader = Reader::new(body);
    if op == op_code::MULTI {
        skip_checks(&mut reader)?;
    }
    let length = usize::try_from(reader.i32().ok()?).ok()?;
    let rest = reader.remaining();
    Some(rest.get(..length).unwrap_or(rest))
}

/// Advances to the path of a multi's first write, if it has one.
fn skip_checks(reader: &mut Reader<'_>) -> Option<()> {
    loop {
        let (op, is_end, _error) = (reader.i32().ok()?, reader.bool().ok()?, reader.i32().ok()?);
        if !matches!(
            op,
            op_code::CHECK | op_code::CHECK_NOT_EXISTS | op_code::CHECK_STAT
        ) {
            return (!is_end).then_some(());
        }
        let (_path, _version) = (reader.buffer().ok()?, reader.i32().ok()?);
        if op == op_code::CHECK_STAT {
            Stat::decode(reader).ok()?;
        }
    }
}
