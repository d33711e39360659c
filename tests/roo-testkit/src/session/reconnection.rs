//! How a session moves between servers. It also checks that they keep the session's id and timeout,
//! and that the zxids in their replies never go back.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::Session;
use crate::random::Random;
use crate::wait::Wait;
use crate::wire::{self, Client, ConnectRequest, Decoder, Encoder, Frame, Reply, code, op};

/// The default of [`Session::silence_timeout`].
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for opening a TCP connection, unless the caller chooses one.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The session gives up when no server has accepted it for this time.
const SERVICE_WAIT: Wait = Wait::at_most(Duration::from_secs(120)).every_ms(3);

const XID_EVENT: i32 = -1;
/// With this xid, RooKeeper replays all events after the client's zxid.
const XID_SET_WATCHES: i32 = -808;
/// For a request that is sent before the watches are restored.
const XID_EARLY: i32 = i32::MAX;

/// A watch event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The number of Java's `EventType`.
    pub kind: i32,
    /// The node that has changed.
    pub path: String,
}

/// The error of a session that has expired, with the time since its last successful request.
#[derive(Debug)]
pub struct SessionExpired(pub Duration);

impl fmt::Display for SessionExpired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the session expired {:?} after its last reply", self.0)
    }
}

impl std::error::Error for SessionExpired {}

/// The servers that a session may use.
#[derive(Debug)]
pub(super) struct Reconnection {
    servers: Vec<SocketAddr>,
    random: Random,
}

impl Reconnection {
    /// Avoids the server that has just failed, since one that hangs takes a while each time.
    fn choose(&mut self, failed: Option<SocketAddr>) -> SocketAddr {
        loop {
            let server = self.random.pick(&self.servers);
            if failed != Some(server) || self.servers.len() == 1 {
                return server;
            }
        }
    }
}

impl Session {
    /// Creates a session that connects to one of `servers` whenever a request needs it.
    pub fn reconnecting(servers: Vec<SocketAddr>, timeout_ms: i32, random: Random) -> Self {
        let handshake = ConnectRequest {
            timeout: timeout_ms,
            ..ConnectRequest::default()
        };
        Self::unconnected(handshake, Some(Reconnection { servers, random }))
    }

    /// Closes the connection without closing the session.
    pub fn disconnect(&mut self) {
        self.client = None;
    }

    /// Whether the session has a connection, as far as it knows.
    pub const fn is_connected(&self) -> bool {
        self.client.is_some()
    }

    /// Waits for this time, or until the server closes the connection. The session must have no
    /// watches.
    pub fn idle(&mut self, time: Duration) {
        let deadline = Instant::now() + time;
        let is_closed = |client: &mut Client| receive(client, deadline).is_none() && client.closed;
        self.client.take_if(is_closed);
    }

    /// Tries to connect to one server, with timeouts for TCP's handshake and for the session's.
    pub fn try_connect(
        &mut self,
        server: SocketAddr,
        connect_timeout: Duration,
        handshake_timeout: Duration,
    ) -> Result<()> {
        let stream = TcpStream::connect_timeout(&server, connect_timeout)?;
        let mut client = Client::over(stream, SILENCE_TIMEOUT)?;
        client.stream.set_read_timeout(Some(handshake_timeout))?;
        let sent = Instant::now();
        client.send_connect(&self.handshake)?;
        client.await_session()?;
        ensure!(!client.closed, "{server} has closed the connection");
        ensure!(client.timeout != 0, self.expiry());
        let (wanted, given) = (self.handshake.timeout, client.timeout);
        ensure!(given == wanted, "got {given} ms instead of {wanted}");
        let (old, new) = (self.id(), client.session);
        ensure!(old == 0 || old == new, "session {old:x} became {new:x}");
        if !(self.data_watches.is_empty() && self.recursive_watches.is_empty()) {
            // Like go-zookeeper, some connections send another request first.
            match self.connections % 3 {
                0 => client.send(XID_EARLY, op::EXISTS, &wire::read("/"))?,
                1 => client.send(XID_EARLY, op::SYNC, &Encoder::new().text("/").0)?,
                _ => {}
            }
            client.send(XID_SET_WATCHES, op::SET_WATCHES2, &self.set_watches())?;
        }
        self.last_contact = sent;
        self.adopt(client);
        Ok(())
    }

    fn expiry(&self) -> SessionExpired {
        SessionExpired(self.last_contact.elapsed())
    }

    fn set_watches(&self) -> Vec<u8> {
        let list = |out: Encoder, paths: &BTreeSet<String>| {
            let out = out.int(i32::try_from(paths.len()).unwrap_or(i32::MAX));
            paths.iter().fold(out, |out, path| out.text(path))
        };
        let out = Encoder::new().long(self.handshake.last_zxid);
        let out = list(out, &self.data_watches).int(0).int(0).int(0);
        list(out, &self.recursive_watches).0
    }

    fn connect_to_any_server(&mut self) -> Result<()> {
        let mut failed = None;
        SERVICE_WAIT.poll("a server accepts the session", || {
            let reconnection = self.reconnection.as_mut().context("no servers")?;
            let server = *failed.insert(reconnection.choose(failed));
            match self.try_connect(server, CONNECT_TIMEOUT, self.silence_timeout) {
                Err(error) if error.is::<SessionExpired>() => Err(error),
                connected => Ok(connected),
            }
        })
    }

    pub(super) fn call_any_server(
        &mut self,
        xid: i32,
        op: i32,
        body: &[u8],
    ) -> Result<Option<Reply>> {
        if !self.is_connected() {
            self.connect_to_any_server()?;
        }
        let sent = Instant::now();
        self.send(xid, op, body)?;
        let reply = match self.await_reply(xid, sent + self.silence_timeout)? {
            Some(reply) if !matches!(reply.error, code::SESSION_EXPIRED | code::SESSION_MOVED) => {
                reply
            }
            reply => {
                self.disconnect();
                let has_expired = reply.is_some_and(|reply| reply.error == code::SESSION_EXPIRED);
                ensure!(!has_expired, self.expiry());
                return Ok(None);
            }
        };
        self.last_contact = sent;
        if xid > 0 && reply.zxid > 0 {
            self.handshake.last_zxid = reply.zxid;
        }
        Ok(Some(reply))
    }

    /// Returns `None` when the connection is lost or the server doesn't answer.
    fn await_reply(&mut self, xid: i32, deadline: Instant) -> Result<Option<Reply>> {
        while let Some(frame) = receive(self.client()?, deadline) {
            let reply = Reply::read(&frame)?;
            // Replies to logins have no zxid.
            if reply.xid != XID_EVENT && reply.zxid > 0 {
                let (id, old, new) = (self.id(), self.connection_zxid, reply.zxid);
                ensure!(
                    new >= old,
                    "session {id:x} saw zxid {old:x}, then {new:x} in the reply to {}",
                    reply.xid
                );
                self.connection_zxid = new;
            }
            match reply.xid {
                XID_EARLY => {}
                XID_EVENT => {
                    let mut r = Decoder(&reply.body);
                    let (kind, _state, path) = (r.int()?, r.int()?, r.text()?);
                    self.data_watches.remove(&path);
                    self.events.push(Event { kind, path });
                }
                XID_SET_WATCHES => ensure!(reply.error == 0, "setWatches: {}", reply.error),
                other if other == xid => return Ok(Some(reply)),
                other => bail!("a reply to {other} instead of {xid}"),
            }
        }
        Ok(None)
    }
}

/// The next packet, unless the connection ends or the deadline passes first.
fn receive(client: &mut Client, deadline: Instant) -> Option<Frame> {
    let left = deadline.checked_duration_since(Instant::now());
    let left = left.filter(|_| !client.closed)?;
    client.stream.set_read_timeout(Some(left)).ok()?;
    client.receive().ok()?
}
