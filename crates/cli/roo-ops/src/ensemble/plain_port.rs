//! Finds out for `roo status` which clients still use the *plain port* (the client port without
//! TLS) of servers that also offer TLS. Operators need to know that before they close the port.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use futures_util::future::join_all;
use roo_command::connect::ConnectArguments;
use roo_status::health::{EnsembleHealth, ServerReport};
use roo_status::responses::{Client, Clients};
use roo_units::count;
use serde::Serialize;
use tokio::time::timeout;

use crate::administration::all_pages;
use crate::administration::link::ServerLink;
use crate::servers::{NamedServer, REPLY_TIMEOUT};

const MAX_ADDRESSES: usize = 20;
const MAX_USERS_PER_ADDRESS: usize = 5;

/// The connections without TLS in the whole ensemble.
#[derive(Serialize)]
pub(super) struct PlainPort {
    connections: usize,
    /// The busiest addresses, on the servers that let the caller list their clients.
    clients: Vec<Source>,
}

#[derive(Serialize)]
struct Source {
    address: IpAddr,
    connections: usize,
    users: BTreeSet<String>,
}

impl PlainPort {
    /// Only counts the connections, which needs no session. `None` if no server has both ports.
    pub(super) fn count(health: &EnsembleHealth) -> Option<Self> {
        let counts = health.servers.iter().filter_map(connections);
        Some(Self {
            connections: counts.reduce(usize::saturating_add)?,
            clients: Vec::new(),
        })
    }

    /// Counts the connections, and lists their sources if the servers allow that.
    pub(super) async fn list(health: &EnsembleHealth, connect: &ConnectArguments) -> Option<Self> {
        let used = health
            .servers
            .iter()
            .filter(|it| health.is_serving() && connections(it) > Some(0));
        let lists = join_all(used.map(|it| timeout(REPLY_TIMEOUT, clients(it, connect)))).await;
        let mut sources = BTreeMap::new();
        for client in lists.into_iter().filter_map(|it| it.ok()?).flatten() {
            let address = client.address.ip();
            let source = sources.entry(address).or_insert(Source {
                address,
                connections: 0,
                users: BTreeSet::new(),
            });
            source.connections += 1;
            let room = MAX_USERS_PER_ADDRESS - source.users.len();
            source.users.extend(client.users.into_iter().take(room));
        }
        let mut clients = Vec::from_iter(sources.into_values());
        clients.sort_by_key(|it| Reverse(it.connections));
        clients.truncate(MAX_ADDRESSES);
        Some(Self {
            clients,
            ..Self::count(health)?
        })
    }
}

fn connections(report: &ServerReport) -> Option<usize> {
    report.probed()?.status.plain_connections?.try_into().ok()
}

/// The clients on a server's plain port, except for this command.
async fn clients(report: &ServerReport, connect: &ConnectArguments) -> Option<Vec<Client>> {
    let link = ServerLink::open(connect, NamedServer::from_report(report)?)
        .await
        .ok()?;
    let own = Some(link.client.session_id().to_string());
    let all = all_pages(&link, "client_list", |it: Clients| (it.clients, it.next)).await;
    link.close().await;
    let mut all = all.ok()?;
    all.retain(|it| it.uses_plain_port && it.session != own);
    Some(all)
}

/// Prints nothing if the port is unused.
impl fmt::Display for PlainPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.connections == 0 {
            return Ok(());
        }
        let mut rest = self.connections;
        writeln!(f, "The plain port still has {}.", count(rest, "connection"))?;
        for it in &self.clients {
            write!(f, "  {} from {}", it.connections, it.address)?;
            for user in &it.users {
                // Escape and truncate the name, because clients can choose any `digest` name.
                write!(f, ", {:.100}", user.escape_debug().to_string())?;
            }
            writeln!(f)?;
            rest = rest.saturating_sub(it.connections);
        }
        if rest > 0 && !self.clients.is_empty() {
            writeln!(f, "  and {rest} more")?;
        }
        Ok(())
    }
}
