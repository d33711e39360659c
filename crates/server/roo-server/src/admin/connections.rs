//! Admin commands about client connections, such as `cons` and `stat`. All their output is derived
//! from [`ConnectionInfo`].

use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;
use roo_base::java_text::address_text;
use roo_proto::acl::Id;
use roo_proto::ids::{SessionId, Time};
use roo_proto::op_code;
use roo_replica::event::ConnId;
use roo_state::access::user_name;
use roo_state::watch::WatcherId;
use roo_status::responses::Latencies;
use roo_telemetry::stats::ConnectionStats;
use serde::Serialize;

use super::Admin;
use super::response::{CommandResult, Failure, json, object};
use crate::shared::Shared;
use crate::shared::io_handle::{ConnectionKey, NO_SESSION};

/// A connection at one moment. Times are in ms.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    pub id: u64,
    pub address: SocketAddr,
    /// 0 before the handshake.
    pub session: SessionId,
    pub timeout_ms: i32,
    pub established: Time,
    /// The number of packets received, including pings.
    pub received: u64,
    pub(super) sent: u64,
    pub(super) outstanding: u32,
    pub latency: Latencies,
    pub(super) last_response: u64,
    /// The average latency, rounded down to whole milliseconds.
    avg_latency_floor: u64,
    last_latency: u64,
    last_op: i32,
    last_cxid: i32,
    last_zxid: i64,
    is_reading: bool,
    is_secure: bool,
    is_local: bool,
}

/// What a connection's I/O thread knows about it.
pub struct ConnectionDetails {
    pub ids: Arc<[Id]>,
    pub last_active: Time,
    pub watches: usize,
}

impl ConnectionInfo {
    /// The connections of this server's clients.
    pub fn all(shared: &Shared) -> impl Iterator<Item = Self> + use<> {
        // I/O threads wait for this lock, so only copy the handles while holding it.
        let handles = shared.clients.connections.lock().clone();
        handles.into_iter().map(|(id, stats)| Self::new(id, &stats))
    }

    fn new(id: u64, stats: &ConnectionStats) -> Self {
        Self {
            id,
            address: stats.peer,
            session: SessionId(stats.session.load(Ordering::Relaxed)),
            timeout_ms: stats.timeout_ms.load(Ordering::Relaxed),
            established: stats.established,
            received: stats.received.load(Ordering::Relaxed),
            sent: stats.sent.load(Ordering::Relaxed),
            outstanding: u32::try_from(stats.outstanding.load(Ordering::Relaxed)).unwrap_or(0),
            latency: Latencies {
                min: stats.latency.min(),
                avg: stats.latency.mean(),
                max: stats.latency.max(),
            },
            last_response: stats.last_response.load(Ordering::Relaxed),
            avg_latency_floor: stats.latency.total() / stats.latency.count().max(1),
            last_latency: stats.last_latency.load(Ordering::Relaxed),
            last_op: stats.last_op.load(Ordering::Relaxed),
            last_cxid: stats.last_cxid.load(Ordering::Relaxed),
            last_zxid: stats.last_zxid.load(Ordering::Relaxed),
            is_reading: stats.reading.load(Ordering::Relaxed),
            is_secure: stats.is_secure.load(Ordering::Relaxed),
            is_local: stats.is_local,
        }
    }

    /// Whether the handshake is complete.
    #[must_use]
    pub fn has_session(&self) -> bool {
        self.session != NO_SESSION
    }

    pub(super) fn uses_plain_port(&self) -> bool {
        self.has_session() && !self.is_secure && !self.is_local
    }

    /// Reads further details from the connection's I/O thread; `None` if the connection has closed.
    #[must_use]
    pub fn details(&self, shared: &Shared) -> Option<ConnectionDetails> {
        let key = ConnectionKey::of(ConnId(self.id));
        // Locked for one connection at a time, so that the thread can serve others in between.
        let locked = shared.clients.io.get(key.io)?.shared.lock();
        let client = locked.client(key)?;
        let details = ConnectionDetails {
            ids: Arc::clone(&client.ids),
            last_active: client.last_active,
            watches: locked.watches.count_of(WatcherId(key.slot)),
        };
        MutexGuard::unlock_fair(locked);
        Some(details)
    }

    /// The client's address, formatted like Java's `InetSocketAddress.toString`.
    pub(super) fn java_address(&self) -> String {
        let (address, port) = (address_text(self.address.ip()), self.address.port());
        if self.address.ip().to_canonical().is_ipv4() {
            format!("/{address}:{port}")
        } else {
            format!("/[{address}]:{port}")
        }
    }

    /// The connection's entry in the response to the command `stats`.
    fn brief(&self) -> impl Serialize + use<> {
        object! {
            // Java: Jackson's `InetSocketAddressSerializer`.
            remote_socket_address: self.java_address().replacen('/', "", 1),
            interest_ops: u8::from(self.is_reading),
            outstanding_requests: self.outstanding,
            packets_received: self.received,
            packets_sent: self.sent,
        }
    }

    /// The connection's entry in the response to the command `connections`.
    fn full(&self, sessionless_timeout: i32) -> impl Serialize + use<> {
        let has_session = self.has_session();
        object! {
            #[serde(flatten)]
            brief: self.brief(),
            session_id: self.session.0,
            last_operation: has_session.then_some(op_name(self.last_op)),
            established: self.established.0,
            session_timeout: if has_session { self.timeout_ms } else { sessionless_timeout },
            last_cxid: if has_session { self.last_cxid } else { 0 },
            last_zxid: if has_session { self.last_zxid } else { 0 },
            last_response_time: self.last_response,
            last_latency: self.last_latency,
            min_latency: self.latency.min,
            avg_latency: self.avg_latency_floor,
            max_latency: self.latency.max,
        }
    }

    /// The connection's line in `stat`, or with `is_full` its longer line in `cons`. Java:
    /// `NIOServerCnxn.dumpConnectionInfo`.
    fn line(&self, is_full: bool) -> String {
        let (address, interest) = (self.java_address(), u8::from(self.is_reading));
        let mut out = format!(
            " {address}[{interest}](queued={},recved={},sent={}",
            self.outstanding, self.received, self.sent,
        );
        if is_full && self.has_session() {
            let (session, op, at) = (self.session, op_name(self.last_op), self.established.0);
            let _ = write!(
                out,
                ",sid={session},lop={op},est={at},to={}",
                self.timeout_ms
            );
            if self.last_cxid >= 0 {
                let _ = write!(out, ",lcxid=0x{:x}", self.last_cxid);
            }
            let Latencies { min, max, .. } = self.latency;
            let _ = write!(
                out,
                ",lzxid=0x{:x},lresp={},llat={},minlat={min},avglat={},maxlat={max}",
                self.last_zxid, self.last_response, self.last_latency, self.avg_latency_floor,
            );
        }
        out + ")\n"
    }
}

/// A client's identities without its address, as `SCHEME:NAME`.
pub fn users(ids: &[Id]) -> Vec<String> {
    let users = ids.iter().filter(|id| id.scheme != "ip");
    users
        .map(|id| format!("{}:{}", id.scheme, user_name(id)))
        .collect()
}

/// A client's address and first user, for the log.
#[must_use]
pub fn client_name(address: SocketAddr, ids: &[Id]) -> String {
    match users(ids).first() {
        Some(user) => format!("{address} ({user:.60})"),
        None => address.to_string(),
    }
}

impl Admin {
    /// Applies `view` to each connection, and splits the results into plaintext and TLS
    /// connections.
    fn list_connections<T>(&self, view: impl Fn(&ConnectionInfo) -> T) -> ConnectionLists<T> {
        let (mut connections, mut secure_connections) = (Vec::new(), Vec::new());
        for connection in ConnectionInfo::all(&self.shared) {
            if connection.is_secure {
                secure_connections.push(view(&connection));
            } else {
                connections.push(view(&connection));
            }
        }
        ConnectionLists {
            connections,
            secure_connections,
        }
    }

    fn connection_lines(&self, is_full: bool) -> String {
        let lists = self.list_connections(|it| it.line(is_full));
        lists.connections.concat() + &lists.secure_connections.concat() + "\n"
    }

    pub(super) fn connections(&self) -> impl Serialize {
        let timeout = self.shared.config.lock().sessionless_cnxn_timeout_ms;
        let timeout = i32::try_from(timeout).unwrap_or(i32::MAX);
        self.list_connections(move |it| it.full(timeout))
    }

    pub(super) fn connections_text(&self) -> String {
        self.connection_lines(true)
    }

    pub(super) fn stats(&self) -> impl Serialize {
        object! {
            #[serde(flatten)]
            server: self.server_stats(),
            #[serde(flatten)]
            connections: self.list_connections(ConnectionInfo::brief),
        }
    }

    pub(super) fn stats_text(&self) -> String {
        self.server_text(&format!("Clients:\n{}", self.connection_lines(false)))
    }

    pub(super) fn reset_connections(&self) {
        let handles = self.shared.clients.connections.lock().clone();
        handles.values().for_each(|stats| stats.reset());
    }

    /// Closes some of the connections, so that their clients spread over the other servers.
    pub(super) fn shed(&self, body: &serde_json::Value) -> CommandResult<'_> {
        let failed = |why: &str| Failure::Failed(why.into());
        let percentage = body.get("percentage");
        let percentage = percentage.ok_or_else(|| failed("Missing required field: percentage"))?;
        let percentage = percentage.as_u64().and_then(|it| u32::try_from(it).ok());
        let percentage = percentage.filter(|it| *it <= 100);
        let percentage =
            percentage.ok_or_else(|| failed("Percentage must be between 0 and 100"))?;
        json(object! {
            connections_shed: self.shared.clients.shed(percentage),
            percentage_requested: percentage,
        })
    }
}

#[derive(Serialize)]
struct ConnectionLists<T> {
    connections: Vec<T>,
    secure_connections: Vec<T>,
}

/// The short names of operations. Java: `Request.op2String` cut to four letters.
const fn op_name(op: i32) -> &'static str {
    match op {
        op_code::PING => "PING",
        op_code::CREATE_SESSION => "SESS",
        op_code::MULTI | op_code::KEEPER_MULTI => "MULT",
        op_code::MULTI_READ | op_code::KEEPER_MULTI_READ => "MLTR",
        op_code::CREATE
        | op_code::CREATE2
        | op_code::CREATE_CONTAINER
        | op_code::CREATE_TTL
        | op_code::CREATE_IF_NOT_EXISTS => "CREA",
        op_code::DELETE
        | op_code::DELETE_CONTAINER
        | op_code::REMOVE_RECURSIVE
        | op_code::TRY_REMOVE => "DELE",
        op_code::SET_DATA => "SETD",
        op_code::RECONFIG => "RECO",
        op_code::SET_ACL => "SETA",
        op_code::CLOSE_SESSION => "CLOS",
        op_code::SYNC => "SYNC",
        op_code::CHECK | op_code::CHECK_NOT_EXISTS | op_code::CHECK_STAT => "CHEC",
        op_code::EXISTS => "EXIS",
        op_code::GET_DATA => "GETD",
        op_code::SET_WATCHES => "SETW",
        op_code::SET_WATCHES2 => "STW2",
        op_code::ADD_WATCH => "ADDW",
        op_code::GET_ACL => "GETA",
        op_code::GET_CHILDREN
        | op_code::GET_CHILDREN2
        | op_code::FILTERED_LIST
        | op_code::FILTERED_LIST_WITH_DATA
        | op_code::LIST_RECURSIVE => "GETC",
        op_code::GET_ALL_CHILDREN_NUMBER => "GETACN",
        op_code::CHECK_WATCHES => "CHKW",
        op_code::REMOVE_WATCHES => "REMW",
        op_code::WHO_AM_I => "HOMI",
        op_code::GET_EPHEMERALS => "GETE",
        _ => "NA",
    }
}
