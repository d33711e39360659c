//! A client session that sends one request at a time and waits for the reply.
//!
//! A session from [`Session::open`] stays with its server: a closed connection is an error. One
//! from [`Session::reconnecting`] survives faults: it moves to another server, restores its watches
//! there, and repeats its request, unless that was sent with [`Session::try_call`].

mod reconnection;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::wait::Wait;
use crate::wire::{self, Client, ConnectRequest, Decoder, Encoder, Reply, Stat, code, op};
use reconnection::{Reconnection, SILENCE_TIMEOUT};

pub use reconnection::{Event, SessionExpired};

const XID_PING: i32 = -2;
const XID_AUTH: i32 = -4;

/// A synchronous session; see the module. The public fields only matter with reconnection.
#[derive(Debug)]
pub struct Session {
    client: Option<Client>,
    /// The connect request for the next connection.
    handshake: ConnectRequest,
    xid: i32,
    /// The highest zxid in the handshake and the replies of the current connection.
    connection_zxid: i64,
    reconnection: Option<Reconnection>,
    /// When the last request was sent that got a reply.
    pub last_contact: Instant,
    /// The number of successful connections.
    pub connections: u64,
    /// Events that have arrived and weren't processed yet.
    pub events: Vec<Event>,
    /// One-shot data watches that haven't fired.
    pub data_watches: BTreeSet<String>,
    /// Persistent recursive watches.
    pub recursive_watches: BTreeSet<String>,
    /// An existing node that each sync tries to create, which only a quorum can refuse. An Apache
    /// leader that was frozen answers a sync before it notices that another one has taken over.
    pub barrier: Option<&'static str>,
    /// The session leaves a server that hasn't answered a request for this time.
    pub silence_timeout: Duration,
}

impl Session {
    fn unconnected(handshake: ConnectRequest, reconnection: Option<Reconnection>) -> Self {
        Self {
            client: None,
            handshake,
            xid: 0,
            connection_zxid: 0,
            reconnection,
            last_contact: Instant::now(),
            connections: 0,
            events: Vec::new(),
            data_watches: BTreeSet::new(),
            recursive_watches: BTreeSet::new(),
            barrier: None,
            silence_timeout: SILENCE_TIMEOUT,
        }
    }

    /// Opens a session.
    pub fn open(address: SocketAddr) -> Result<Self> {
        let mut session = Self::unconnected(ConnectRequest::default(), None);
        session.resume(address)?;
        Ok(session)
    }

    /// Opens a session as soon as the server serves.
    pub fn open_soon(address: SocketAddr) -> Result<Self> {
        Wait::DEFAULT.until_ok(&format!("{address} serves"), || Self::open(address))
    }

    /// Reconnects the session to this server.
    pub fn resume(&mut self, address: SocketAddr) -> Result<()> {
        let client = Client::connect(address, &self.handshake)?;
        ensure!(client.session != 0, "{address} gives no session");
        self.adopt(client);
        Ok(())
    }

    fn adopt(&mut self, client: Client) {
        self.handshake.session = client.session;
        self.handshake.password.clone_from(&client.password);
        self.connections += 1;
        self.connection_zxid = self.handshake.last_zxid;
        self.client = Some(client);
    }

    fn client(&mut self) -> Result<&mut Client> {
        self.client.as_mut().context("the session isn't connected")
    }

    /// The session id; 0 before the first connection.
    pub const fn id(&self) -> i64 {
        self.handshake.session
    }

    /// The highest zxid in the replies to a reconnecting session.
    pub const fn last_zxid(&self) -> i64 {
        self.handshake.last_zxid
    }

    /// Closes the session, so that it doesn't have to expire.
    pub fn close(mut self) -> Result<()> {
        if let Some(reply) = self.try_call(op::CLOSE_SESSION, &[])? {
            ensure!(reply.error == 0, "close the session: {}", reply.error);
        }
        Ok(())
    }

    /// Sends a request once. Returns `None` if a reconnecting session has lost its connection
    /// first: the request may or may not have been applied.
    pub fn try_call(&mut self, op: i32, body: &[u8]) -> Result<Option<Reply>> {
        let xid = match op {
            op::AUTH => XID_AUTH,
            op::PING => XID_PING,
            _ => {
                self.xid += 1;
                self.xid
            }
        };
        match self.reconnection {
            Some(_) => self.call_any_server(xid, op, body),
            None => self.client()?.call(xid, op, body).map(Some),
        }
    }

    /// Sends a request until there is a reply.
    pub fn call(&mut self, op: i32, body: &[u8]) -> Result<Reply> {
        loop {
            if let Some(reply) = self.try_call(op, body)? {
                return Ok(reply);
            }
        }
    }

    /// Sends a request that must succeed; `what` names it in the error.
    pub fn call_ok(&mut self, what: &str, op: i32, body: &[u8]) -> Result<Reply> {
        let reply = self.call(op, body)?;
        ensure!(reply.error == 0, "{what}: {}", reply.error);
        Ok(reply)
    }

    /// Sends a request and checks the error code of the reply.
    pub fn expect(&mut self, what: &str, op: i32, body: &[u8], error: i32) -> Result<()> {
        let found = self.call(op, body)?.error;
        ensure!(found == error, "{what}: {found} instead of {error}");
        Ok(())
    }

    /// Sends a request without waiting; [`Session::receive`] returns the reply.
    pub fn send(&mut self, xid: i32, op: i32, body: &[u8]) -> Result<()> {
        self.client()?.send(xid, op, body)
    }

    /// Waits for the reply to a request sent with [`Session::send`].
    pub fn receive(&mut self, xid: i32) -> Result<Reply> {
        self.client()?.reply_to(xid)
    }

    /// Creates a node with an open ACL and returns the zxid.
    pub fn create(&mut self, path: &str, data: &[u8]) -> Result<i64> {
        let (what, body) = (format!("create {path}"), wire::create(path, data, 0));
        Ok(self.call_ok(&what, op::CREATE, &body)?.zxid)
    }

    /// Like [`Session::create`], but returns the reply even if the server refuses.
    pub fn try_create(&mut self, path: &str, data: &[u8]) -> Result<Reply> {
        self.call(op::CREATE, &wire::create(path, data, 0))
    }

    /// Creates an empty node unless it exists.
    pub fn ensure_node(&mut self, path: &str) -> Result<()> {
        let error = self.try_create(path, b"")?.error;
        ensure!(
            matches!(error, 0 | code::NODE_EXISTS),
            "create {path}: {error}"
        );
        Ok(())
    }

    /// Sets a node's data and returns the zxid.
    pub fn set(&mut self, path: &str, data: &[u8]) -> Result<i64> {
        let (what, body) = (format!("set {path}"), wire::set(path, data));
        Ok(self.call_ok(&what, op::SET_DATA, &body)?.zxid)
    }

    /// A node's stat, or `None` if it doesn't exist.
    pub fn stat(&mut self, path: &str) -> Result<Option<Stat>> {
        let reply = self.call(op::EXISTS, &wire::read(path))?;
        match reply.error {
            0 => Stat::read(&mut Decoder(&reply.body)).map(Some),
            code::NO_NODE => Ok(None),
            error => bail!("exists {path}: {error}"),
        }
    }

    /// Whether a node exists.
    pub fn exists(&mut self, path: &str) -> Result<bool> {
        Ok(self.stat(path)?.is_some())
    }

    /// A node's data.
    pub fn get(&mut self, path: &str) -> Result<Vec<u8>> {
        let reply = self.call_ok(&format!("get {path}"), op::GET_DATA, &wire::read(path))?;
        Ok(Decoder(&reply.body).buffer()?.unwrap_or_default().to_vec())
    }

    /// The names of a node's children, unsorted.
    pub fn children(&mut self, path: &str) -> Result<Vec<String>> {
        let what = format!("children of {path}");
        let reply = self.call_ok(&what, op::GET_CHILDREN, &wire::read(path))?;
        let mut r = Decoder(&reply.body);
        (0..r.int()?).map(|_| r.text()).collect()
    }

    /// Waits until the server has applied everything that the leader had committed.
    pub fn sync(&mut self) -> Result<()> {
        self.call_ok("sync", op::SYNC, &Encoder::new().text("/").0)?;
        self.barrier.map_or(Ok(()), |path| self.ensure_node(path))
    }

    /// Runs a sync and `read` on the same connection, so that the result includes everything that
    /// was acknowledged before the call.
    pub fn synced<T>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<T> {
        loop {
            self.sync()?;
            let connection = self.connections;
            let value = read(self)?;
            if self.connections == connection {
                return Ok(value);
            }
        }
    }

    /// Authenticates the session's connection.
    pub fn auth(&mut self, scheme: &str, credentials: &str) -> Result<()> {
        let body = wire::auth(scheme, credentials);
        self.call_ok(&format!("auth {scheme}"), op::AUTH, &body)?;
        Ok(())
    }

    /// Sends a reconfiguration.
    pub fn reconfig(&mut self, change: &Change<'_>) -> Result<Reply> {
        self.call(op::RECONFIG, &change.body())
    }
}

/// The arguments of a reconfiguration; `None` is null on the wire.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// Servers to add or change.
    pub joining: Option<&'a str>,
    /// Numbers of the servers to remove.
    pub leaving: Option<&'a str>,
    /// The complete new server list, instead of `joining` and `leaving`.
    pub members: Option<&'a str>,
    /// The expected version of the configuration; `None` accepts any.
    pub version: Option<i64>,
}

impl<'a> Change<'a> {
    /// A reconfiguration that changes nothing.
    pub const NOTHING: Self = Self {
        joining: None,
        leaving: None,
        members: None,
        version: None,
    };

    /// Adds or changes servers.
    pub const fn joining(servers: &'a str) -> Self {
        Self {
            joining: Some(servers),
            ..Self::NOTHING
        }
    }

    /// Removes servers.
    pub const fn leaving(ids: &'a str) -> Self {
        Self {
            leaving: Some(ids),
            ..Self::NOTHING
        }
    }

    /// Replaces the server list.
    pub const fn members(servers: &'a str) -> Self {
        Self {
            members: Some(servers),
            ..Self::NOTHING
        }
    }

    /// The body of the request.
    pub fn body(&self) -> Vec<u8> {
        Encoder::new()
            .buffer(self.joining.map(str::as_bytes))
            .buffer(self.leaving.map(str::as_bytes))
            .buffer(self.members.map(str::as_bytes))
            .long(self.version.unwrap_or(-1))
            .0
    }
}
