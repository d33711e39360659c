//! The admin commands `client_list` and `client_kill`, which list and close client connections.

use std::net::SocketAddr;

use roo_replica::event::ConnId;
use roo_status::responses::{Client, Clients, Killed};

use super::{Context, Reply, page, sessions};
use crate::admin::connections::{self, ConnectionInfo};
use crate::client::admin_call::Call;
use crate::shared::Shared;

pub(in crate::admin) fn list(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let shared = &*context.admin.shared;
    let after = call.arguments.get("after").map(str::parse).transpose();
    let after = after.map_err(|_| "after: expected a connection from an earlier response")?;
    let (connections, next) = page(ConnectionInfo::all(shared).map(|it| (it.id, it)), after);
    let clients = connections.iter().map(|(_, it)| describe(shared, it));
    Reply::json(&Clients {
        clients: clients.collect(),
        next: next.map(|id| id.to_string()),
    })
}

fn describe(shared: &Shared, connection: &ConnectionInfo) -> Client {
    let (details, now) = (connection.details(shared), shared.clock.now());
    let (details, address) = (details.as_ref(), connection.address);
    Client {
        address: SocketAddr::new(address.ip().to_canonical(), address.port()),
        session: connection
            .has_session()
            .then(|| connection.session.to_string()),
        timeout_ms: connection.timeout_ms,
        users: details.map_or_else(Vec::new, |it| connections::users(&it.ids)),
        uses_plain_port: connection.uses_plain_port(),
        connected_ms: now.millis_since(connection.established),
        idle_ms: details.map_or(0, |it| now.millis_since(it.last_active)),
        received: connection.received,
        sent: connection.sent,
        outstanding: connection.outstanding,
        latency_ms: connection.latency,
        watches: details.map_or(0, |it| it.watches),
    }
}

/// Closes the connections from an address, or that of a session. The clients may connect again.
pub(in crate::admin) fn kill(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let shared = &*context.admin.shared;
    let mut targets: Vec<_> = ConnectionInfo::all(shared).collect();
    if let Some(session) = call.arguments.get("session") {
        let session = sessions::parse(session)?;
        targets.retain(|it| it.session == session);
    } else {
        let address = call.required("address")?;
        let filter = ClientFilter::parse(address)?;
        targets.retain(|it| filter.matches(it.address));
    }
    for connection in &targets {
        shared.clients.close(ConnId(connection.id));
    }
    let killed = targets.len();
    Reply::json(&Killed { killed })
}

/// The clients to disconnect: one connection, or all from a machine.
enum ClientFilter {
    Connection(SocketAddr),
    Machine(std::net::IpAddr),
}

impl ClientFilter {
    fn parse(text: &str) -> Result<Self, String> {
        let connection = text.parse().map(Self::Connection);
        let parse_error = |_| format!("{}: expected IP or IP:PORT", text.escape_debug());
        connection
            .or_else(|_| text.parse().map(Self::Machine))
            .map_err(parse_error)
    }

    fn matches(&self, peer: SocketAddr) -> bool {
        let ip = peer.ip().to_canonical();
        match self {
            Self::Connection(address) => *address == SocketAddr::new(ip, peer.port()),
            Self::Machine(address) => *address == ip,
        }
    }
}
