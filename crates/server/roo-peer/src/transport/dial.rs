//! Connects to other servers. Host names are resolved for each attempt, because addresses change.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use roo_proto::ensemble::{PeerAddress, resolvable_host};
use roo_proto::ids::ServerId;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::Shared;
use super::registry::Link;
use crate::limits::CONNECTION_ATTEMPT_DELAY;
use crate::login::tickets::Context;
use crate::login::{self, OwnLogin, Protocol, is_member_host};

/// Why a connection could not be opened.
pub(crate) enum DialError {
    /// The peer can't be reached at the moment.
    Unreachable(String),
    /// One of the two servers refused the other. This has already been reported.
    Refused,
}

/// One of the IP addresses in a member's `server.N` line.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    /// The `host:port` that has resolved to it.
    pub(crate) endpoint: String,
}

impl Target {
    pub(crate) fn is_for(&self, address: &PeerAddress) -> bool {
        self.endpoint == endpoint(address)
    }
}

pub(crate) struct Connection {
    pub(crate) stream: TcpStream,
    pub(crate) target: Target,
}

/// The result of [`connect_all`].
#[derive(Default)]
pub(crate) struct Reached {
    pub(crate) connections: Vec<Connection>,
    /// All addresses that were tried.
    pub(crate) resolved: Vec<SocketAddr>,
    pub(crate) errors: Vec<String>,
}

enum Progress {
    Resolved(Vec<Target>),
    Connected(Connection),
}

fn endpoint(address: &PeerAddress) -> String {
    format!("{}:{}", address.host, address.peer_port)
}

async fn within<T>(
    limit: Duration,
    endpoint: &str,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, String> {
    match timeout(limit, work).await {
        Ok(done) => done.map_err(|error| format!("{endpoint}: {error}")),
        Err(_) => Err(format!("{endpoint}: no answer in {} ms", limit.as_millis())),
    }
}

async fn look_up(address: &PeerAddress) -> io::Result<Vec<SocketAddr>> {
    let found = lookup_host((resolvable_host(&address.host), address.peer_port)).await?;
    let mut distinct = BTreeSet::new();
    Ok(found.filter(|it| distinct.insert(*it)).collect())
}

async fn open(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(addresses).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The IP addresses of those of `addresses` that can be resolved.
pub(crate) async fn resolve(shared: &Shared, addresses: &[PeerAddress]) -> Vec<SocketAddr> {
    let mut all = Vec::new();
    for address in addresses {
        let found = timeout(shared.parameters.connect_timeout, look_up(address)).await;
        all.extend(found.into_iter().flatten().flatten());
    }
    all
}

/// Connects to an Apache ZooKeeper server, which logs an error for a connection that isn't used. Returns
/// the first connection that succeeds, with its `host:port` for log messages.
pub(crate) async fn connect(
    shared: &Arc<Shared>,
    to: ServerId,
    addresses: &[PeerAddress],
) -> Result<(TcpStream, String), String> {
    let mut attempts = JoinSet::new();
    for address in addresses {
        let (shared, address) = (Arc::clone(shared), address.clone());
        attempts.spawn(async move {
            let (name, limit) = (endpoint(&address), shared.parameters.connect_timeout);
            let connected = within(limit, &name, async {
                let found = look_up(&address).await?;
                shared
                    .unidentified
                    .add_addresses(to, found.iter().map(SocketAddr::ip));
                open(&found).await
            });
            Ok((connected.await?, name))
        });
    }
    let mut errors = Vec::new();
    while let Some(attempt) = attempts.join_next().await {
        match attempt.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(connected) => return Ok(connected),
            Err(error) => errors.push(error),
        }
    }
    Err(errors.join("; "))
}

pub(crate) async fn connect_to(shared: &Shared, target: Target) -> Result<Connection, String> {
    let limit = shared.parameters.connect_timeout;
    let stream = within(limit, &target.endpoint, open(&[target.address])).await?;
    Ok(Connection { stream, target })
}

/// Connects to all IP addresses of a member, because different processes may listen there. Once one has
/// accepted, the others only get a moment. The `known` address has a head start, and suffices.
pub(crate) async fn connect_all(
    shared: &Arc<Shared>,
    to: ServerId,
    addresses: &[PeerAddress],
    known: Option<SocketAddr>,
) -> Reached {
    let (mut attempts, limit) = (JoinSet::new(), shared.parameters.connect_timeout);
    for address in addresses {
        let address = address.clone();
        attempts.spawn(async move {
            let endpoint = endpoint(&address);
            let found = within(limit, &endpoint, look_up(&address))
                .await?
                .into_iter();
            let targets = found.map(|address| Target {
                address,
                endpoint: endpoint.clone(),
            });
            Ok(Progress::Resolved(targets.collect()))
        });
    }
    let (mut reached, mut deadline) = (Reached::default(), Instant::now() + 3 * limit);
    while let Ok(Some(attempt)) = timeout_at(deadline, attempts.join_next()).await {
        match attempt.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(Progress::Resolved(targets)) => {
                shared
                    .unidentified
                    .add_addresses(to, targets.iter().map(|it| it.address.ip()));
                let is_only = addresses.len() == 1 && targets.len() == 1;
                for target in targets {
                    reached.resolved.push(target.address);
                    let is_late = !is_only && known.is_some_and(|it| it != target.address);
                    let shared = Arc::clone(shared);
                    attempts.spawn(async move {
                        if is_late {
                            sleep(CONNECTION_ATTEMPT_DELAY).await;
                        }
                        connect_to(&shared, target).await.map(Progress::Connected)
                    });
                }
            }
            Ok(Progress::Connected(it)) if Some(it.target.address) == known => {
                reached.connections = vec![it];
                break;
            }
            Ok(Progress::Connected(connection)) => {
                reached.connections.push(connection);
                deadline = deadline.min(Instant::now() + CONNECTION_ATTEMPT_DELAY);
            }
            Err(error) => reached.errors.push(error),
        }
    }
    reached
}

/// Begins a SASL login to `peer`, given as its id and host; see [`login::begin`]. Returns `None` if
/// this server doesn't log in.
pub(crate) async fn begin_login(
    shared: &Arc<Shared>,
    peer: (ServerId, &str),
    protocol: Protocol,
) -> Result<Option<OwnLogin>, String> {
    let Some(logins) = &shared.parameters.logins else {
        return Ok(None);
    };
    let this = Arc::clone(shared);
    let context = Context {
        is_member_host: Arc::new(move |host| is_member_host(&this.local.lock().ensemble, host)),
        timeout: shared.parameters.connect_timeout,
        stop: shared.stop.clone(),
        tasks: shared.tasks.clone(),
    };
    login::begin(logins, peer, protocol, &context, &shared.refusal_log).await
}

/// Opens the connection of a new link to a leader with `open`, and sends the server a `LinkOpened`
/// or `LinkClosed` event.
pub(crate) async fn open_link<T>(
    shared: &Shared,
    link: &Link,
    open: impl Future<Output = Result<T, DialError>>,
) -> Option<T> {
    let open = Box::pin(open);
    let not_before = shared.redial_not_before.lock().remove(&link.peer);
    let open = async {
        if let Some(until) = not_before {
            sleep_until(until).await;
        }
        open.await
    };
    let opened = tokio::select! {
        biased;
        () = link.closing.cancelled() => None,
        () = shared.stop.cancelled() => None,
        opened = open => Some(opened),
    };
    match opened {
        Some(Ok(connection)) => {
            shared.refusal_log.on_leader_reached(link.peer);
            shared.registry.report_opened(link);
            return Some(connection);
        }
        Some(Err(DialError::Unreachable(why))) => {
            shared.refusal_log.log_unreachable_leader(link.peer, &why);
        }
        Some(Err(DialError::Refused)) | None => {}
    }
    shared.registry.on_connection_lost(link);
    None
}
