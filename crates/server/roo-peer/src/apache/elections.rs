//! Elections with Apache ZooKeeper servers. Java: `QuorumCnxManager`.
//!
//! Two servers share one connection, which the one with the larger id has opened. If the other one
//! connects first, it only says who it is; then both close the connection, and the larger id dials
//! back:
//!
//! ```text
//!  server 1                                  server 2
//!     | -- Initial ------------------------------> |   smaller id: both close the connection
//!     | <------------------------------ Initial -- |   larger id: this one stays
//!     | <- Notification, Notification, ... ------> |   in both directions
//! ```
//!
//! RooKeeper servers use gRPC among themselves, but they can't try it with an Apache ZooKeeper
//! server, which would log an error. So a server first connects to the election port (see
//! [`detect_kind`]). RooKeeper servers mark their `InitialMessage` and answer such a mark with
//! their own. If nothing listens on that port, the member isn't a running Apache ZooKeeper server.
//!
//! If servers log in, the one that has connected does so right after its `InitialMessage`, even if
//! the connection is then closed.

mod connection;

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use roo_proto::ensemble::{Member, MemberRole, resolvable_host};
use roo_proto::ids::ServerId;
use roo_proto::quorum::election::{ANONYMOUS, InitialMessage, InitialVersion};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, copy, sink, split};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::StreamExt as _;
use tokio_util::sync::CancellationToken;

use self::connection::Connection;
use super::login;
use super::peers::{admit, may_be_apache};
use crate::limits::{
    BACK_OFF_MAX, BACK_OFF_MIN, CONNECTION_ATTEMPT_DELAY, DIAL_BACK_TIMEOUT, OPTIONAL_BYTES_WAIT,
    UNIDENTIFIED_BYTES,
};
use crate::login::{OwnLogin, Protocol, host_of};
use crate::refusal::{Refusal, RefusedPeer};
use crate::stream::{PeerStream, read_until};
use crate::tls::BoxError;
use crate::transport::accept::{Inbound, accept_tls};
use crate::transport::admission::{self, Caller};
use crate::transport::dial::{self, begin_login};
use crate::transport::elections::notifications;
use crate::transport::kinds::DetectedKind;
use crate::transport::listen::election_port;
use crate::transport::unidentified::PeerPermit;
use crate::transport::{LocalServer, Shared};

/// Finds out whether a member runs RooKeeper or Apache ZooKeeper. In the latter case, an election
/// connection to the member is open when this returns.
///
/// # Errors
///
/// If the member can't be reached, with the reason.
pub(crate) async fn detect_kind(
    shared: &Arc<Shared>,
    member: ServerId,
) -> Result<DetectedKind, String> {
    if !may_be_apache(shared, member) {
        return Ok(DetectedKind::RooKeeper);
    }
    tokio::select! {
        biased;
        // The member may connect first.
        kind = shared.kinds.wait(member) => Ok(kind),
        kind = connect_and_probe(shared, member) => kind,
    }
}

/// Waits until a member's election connection has ended and can't be replaced at once. A single
/// closed connection doesn't mean that the member is unreachable: it also happens when both servers
/// connect at the same moment.
pub(crate) async fn stay_connected(
    shared: &Arc<Shared>,
    member: ServerId,
    mut connection: CancellationToken,
) {
    let mut pause = BACK_OFF_MIN;
    let mut is_reported = false;
    loop {
        let began = Instant::now();
        connection.cancelled().await;
        if began.elapsed() > BACK_OFF_MAX {
            pause = BACK_OFF_MIN;
        } else if pause == BACK_OFF_MAX && !is_reported {
            tracing::warn!(
                name: "peers.election_refused",
                "server {} closes every election connection, and its log says why",
                member.0
            );
            is_reported = true;
        }
        sleep(pause).await;
        pause = (2 * pause).min(BACK_OFF_MAX);
        let limit = shared.parameters.connect_timeout + shared.parameters.handshake_timeout;
        match timeout(limit, detect_kind(shared, member)).await {
            Ok(Ok(DetectedKind::Apache(newer))) => connection = newer,
            Ok(Ok(DetectedKind::RooKeeper) | Err(_)) | Err(_) => return,
        }
    }
}

/// What the other side did after this server had introduced itself.
enum ProbeResult {
    /// It's a RooKeeper server.
    RooKeeper,
    /// It has closed the connection.
    Closed,
    /// It hasn't identified itself as a RooKeeper server, or it has accepted this server's login.
    /// Contains the received bytes that haven't been processed.
    Other(BytesMut),
    /// The login failed for this reason.
    Refused(String),
}

/// Connects to a member's election port to find out which protocol it speaks.
async fn connect_and_probe(shared: &Arc<Shared>, id: ServerId) -> Result<DetectedKind, String> {
    let member = shared.member(id);
    let member = member.ok_or_else(|| format!("server {} is not in the ensemble", id.0))?;
    let record_rookeeper = || {
        shared.kinds.record(id, DetectedKind::RooKeeper);
        Ok(DetectedKind::RooKeeper)
    };
    let login = begin_login(shared, (id, host_of(&member)), Protocol::Apache).await?;
    let began = Instant::now();
    let Some((mut stream, endpoint)) = connect(shared, id, &member).await else {
        if shared.kinds.was_apache(id) {
            return Err("nothing listens on its election port".into());
        }
        return record_rookeeper();
    };
    let keeps_connection = shared.parameters.id > id;
    let sent = send_initial(shared, &mut stream, login.as_ref()).await;
    let result = match (sent, login) {
        (Err(_), _) => ProbeResult::Closed,
        (Ok(()), Some(login)) => {
            probe_with_login(shared, (id, &endpoint), &mut stream, login).await
        }
        (Ok(()), None) if keeps_connection => {
            probe_with_votes(shared, id, &mut stream, began.elapsed()).await
        }
        (Ok(()), None) => probe(shared, &mut stream).await,
    };
    match result {
        ProbeResult::RooKeeper => {
            shared.kinds.confirm_rookeeper(id);
            return Ok(DetectedKind::RooKeeper);
        }
        ProbeResult::Refused(why) => return Err(why),
        ProbeResult::Other(received) if keeps_connection => {
            return Ok(Connection::start(shared, id, (stream, received), None));
        }
        ProbeResult::Other(_) => return Err(format!("{endpoint}: it does not answer")),
        ProbeResult::Closed => drop(stream),
    }
    if shared.kinds.has_too_many_unanswered(id) {
        return record_rookeeper();
    }
    if !keeps_connection {
        // `detect_kind` notices when the member dials back, which takes as many round trips as this
        // attempt did. Another attempt before that would make the member begin again.
        sleep(DIAL_BACK_TIMEOUT + 2 * began.elapsed()).await;
    }
    if shared.kinds.count_unanswered(id) {
        return record_rookeeper();
    }
    let why = if keeps_connection {
        "it has closed the connection; if it requires logins, set \
         quorum.auth.learnerRequireSasl=true on this server"
            .to_owned()
    } else {
        no_dial_back_message(&own_initial_message(&shared.local.lock()))
    };
    Err(format!("{endpoint}: {why}"))
}

/// The error message for an Apache ZooKeeper server that has the larger id and should therefore
/// have dialled back. `own` provides this server's election addresses.
fn no_dial_back_message(own: &InitialMessage) -> String {
    let own = own.usable_addresses();
    let own: Vec<String> = own.map(|(host, port)| format!("{host}:{port}")).collect();
    let own = match own.is_empty() {
        true => "this server's election port".to_owned(),
        false => own.join(" or "),
    };
    format!(
        "it is an Apache ZooKeeper server and has not connected to this one yet; check that it \
         reaches {own}"
    )
}

/// Connects to the first election port of a member that accepts a connection, and returns the
/// stream and its `host:port`. Returns `None` if there is none, or if the peer port answers first:
/// only Apache's servers need the election port, so a firewall may drop its packets.
async fn connect(
    shared: &Arc<Shared>,
    id: ServerId,
    member: &Member,
) -> Option<(PeerStream, String)> {
    let (mut candidates, mut delay) = (Vec::new(), Duration::ZERO);
    let limit = shared.parameters.connect_timeout;
    for address in &member.addresses {
        let Some(port) = election_port(address) else {
            continue;
        };
        let found = timeout(limit, lookup_host((resolvable_host(&address.host), port))).await;
        for found in found.into_iter().flatten().flatten() {
            candidates.push((found, format!("{}:{port}", address.host)));
            delay += CONNECTION_ATTEMPT_DELAY;
        }
    }
    let addresses = candidates.iter().map(|it| it.0.ip());
    shared.unidentified.add_addresses(id, addresses);
    let peer_port = async {
        sleep(delay).await;
        dial::connect(shared, id, &member.addresses).await
    };
    let (stream, endpoint) = tokio::select! {
        biased;
        connected = timeout(limit, connect_to_first(candidates)) => connected.ok()??,
        Ok(_) = peer_port => return None,
    };
    connection::set_socket_options(&stream, &shared.parameters).ok()?;
    let limit = shared.parameters.handshake_timeout;
    let encrypted = timeout(limit, shared.encrypt(stream, (id, member), &endpoint)).await;
    // If TLS fails, the gRPC attempt that follows fails too, and reports the reason.
    let (stream, _) = encrypted.ok()?.ok()?;
    Some((stream, endpoint))
}

/// Connects to the first of these named addresses that accepts. Each has a head start over the next,
/// because Apache ZooKeeper logs a warning for a connection that is opened but not used.
async fn connect_to_first(addresses: Vec<(SocketAddr, String)>) -> Option<(TcpStream, String)> {
    let (mut addresses, mut attempts) = (addresses.into_iter(), JoinSet::new());
    loop {
        if let Some((address, name)) = addresses.next() {
            attempts.spawn(async move { Some((TcpStream::connect(address).await.ok()?, name)) });
        }
        if let Ok(attempt) = timeout(CONNECTION_ATTEMPT_DELAY, attempts.join_next()).await
            && let Ok(Some(connected)) = attempt?
        {
            return Some(connected);
        }
    }
}

/// Waits for the answer of a member with a smaller id. An Apache ZooKeeper server may only answer a
/// vote, so this sends the votes meanwhile; a RooKeeper server discards them.
async fn probe_with_votes(
    shared: &Shared,
    id: ServerId,
    stream: &mut PeerStream,
    connect_time: Duration,
) -> ProbeResult {
    let Some(member) = shared.elections.members.lock().get(&id).cloned() else {
        return ProbeResult::Closed;
    };
    let votes = notifications(member.newest.subscribe());
    let (mut reader, mut writer) = split(stream);
    // Links to this member wait for the result, so keep it short if no answer is expected.
    let limit = if shared.kinds.expect_silence(id) {
        OPTIONAL_BYTES_WAIT + 2 * connect_time
    } else {
        shared.parameters.handshake_timeout
    };
    let reply = read_first_reply(&mut reader, limit);
    let (mut votes, mut reply) = (pin!(votes), pin!(reply));
    loop {
        tokio::select! {
            biased;
            result = &mut reply => return result,
            Some(vote) = votes.next() => {
                // If the connection is broken, reading fails, too.
                let _ = connection::write_notification(&mut writer, &vote).await;
            }
        }
    }
}

/// Waits for the answer of a member with a larger id.
async fn probe(shared: &Shared, stream: &mut PeerStream) -> ProbeResult {
    let (mut reader, mut writer) = split(stream);
    let mut reply = pin!(read_first_reply(
        &mut reader,
        shared.parameters.handshake_timeout
    ));
    if let Ok(result) = timeout(OPTIONAL_BYTES_WAIT, &mut reply).await {
        return result;
    }
    // An Apache ZooKeeper server with SASL enabled waits for a login. Closing our sending side
    // tells it that none will come.
    let _ = writer.shutdown().await;
    reply.await
}

/// Waits for the answer of a member, and logs in if it's an Apache ZooKeeper server.
async fn probe_with_login(
    shared: &Shared,
    remote: (ServerId, &str),
    stream: &mut PeerStream,
    login: OwnLogin,
) -> ProbeResult {
    let mut received = match read_first_reply(stream, shared.parameters.handshake_timeout).await {
        ProbeResult::Other(received) => received,
        other => return other,
    };
    match login::finish(shared, remote, login, stream, &mut received).await {
        Ok(()) if shared.parameters.id > remote.0 => ProbeResult::Other(received),
        Ok(()) => read_first_reply(stream, shared.parameters.handshake_timeout).await,
        Err(why) => ProbeResult::Refused(why),
    }
}

/// Reads until it's clear whether the other side is a RooKeeper server, or `limit` has passed.
async fn read_first_reply(stream: &mut (impl AsyncRead + Unpin), limit: Duration) -> ProbeResult {
    let mut received = BytesMut::with_capacity(256);
    let recognized = read_until(stream, &mut received, connection::is_rookeeper_reply);
    match timeout(limit, recognized).await {
        Ok(Ok(true)) => ProbeResult::RooKeeper,
        Ok(Ok(false)) | Err(_) => ProbeResult::Other(received),
        Ok(Err(_)) => ProbeResult::Closed,
    }
}

/// Builds the `InitialMessage` with this server's id and election addresses.
fn own_initial_message(local: &LocalServer) -> InitialMessage {
    let addresses = local.own_member.iter().flat_map(|member| &member.addresses);
    let addresses = addresses.filter_map(|at| Some((at.host.clone(), election_port(at)?)));
    let mut addresses: Vec<(String, u16)> = addresses.collect();
    if addresses.is_empty() {
        // Java's servers ignore a wildcard address, and use their own configuration then.
        addresses.push(("0.0.0.0".into(), 0));
    }
    InitialMessage {
        from: local.id,
        // Old Apache ZooKeeper releases only know V1, so V2 is used only for several addresses.
        // Every release that accepts a configuration with several addresses also knows V2.
        version: match addresses[..] {
            [_] => InitialVersion::V1,
            _ => InitialVersion::V2,
        },
        addresses,
        is_rookeeper: true,
    }
}

/// Serves a connection on the election port.
pub(crate) async fn serve(shared: Arc<Shared>, stream: TcpStream, inbound: Inbound) {
    let from = inbound.from;
    if let Err(error) = connection::set_socket_options(&stream, &shared.parameters) {
        tracing::debug!("an election connection from {from} failed: {error}");
        return;
    }
    let identified = async {
        let (mut stream, mut caller) = accept_tls(&shared, stream, from).await.ok()?;
        let mut received = BytesMut::with_capacity(256);
        let initial = identify(&shared, &mut stream, from, &mut received).await?;
        let caller_name = format!("server {} at {from}", initial.from.0);
        let remote = (&RefusedPeer::Caller(initial.from), caller_name.as_str());
        caller.is_logged_in = login::accept(&shared, remote, &mut stream, &mut received).await?;
        check_caller(&shared, &initial, &caller).await?;
        Some((initial, stream, received))
    };
    let Some(Some((initial, stream, received))) =
        inbound.run_step(&shared, Box::pin(identified)).await
    else {
        return;
    };
    drop(inbound);
    let peer = initial.from;
    let Some(permit) = admission::count_connection(&shared, peer) else {
        return;
    };
    if peer > shared.parameters.id {
        Connection::start(&shared, peer, (stream, received), Some(permit));
        shared.elections.dial_now(peer);
        return;
    }
    drop(stream);
    if shared.is_member(peer) {
        // The other side has lost its end of a connection that may still seem to be open here.
        shared.kinds.disconnect(peer);
        shared.elections.dial_now(peer);
    } else if let Some((host, port)) = initial.usable_addresses().next() {
        // Dial the caller's IP address, not the host it names: a non-member could name any host.
        let address = SocketAddr::new(from.ip(), *port);
        if let Err(error) = dial_back(&shared, (peer, host), address, permit).await {
            match error.downcast_ref::<Refusal>() {
                Some(refused) => {
                    let remote = RefusedPeer::Server(peer);
                    shared.refusal_log.report(&remote, refused.clone());
                }
                None => tracing::debug!("cannot connect to joining server {}: {error}", peer.0),
            }
        }
    }
}

/// Connects to a server that isn't a member yet, so that it can find out who leads. `host` is the
/// host name from that server's `InitialMessage`.
async fn dial_back(
    shared: &Arc<Shared>,
    (joiner, host): (ServerId, &str),
    address: SocketAddr,
    permit: PeerPermit,
) -> Result<(), BoxError> {
    let endpoint = address.to_string();
    let login = begin_login(shared, (joiner, host), Protocol::Apache).await?;
    let connected = async {
        let stream = TcpStream::connect(address).await?;
        connection::set_socket_options(&stream, &shared.parameters)?;
        // The joiner's certificate must name the host of some member, as on incoming connections.
        let members = shared.ensemble().members;
        let any_member = Member {
            addresses: members.into_values().flat_map(|it| it.addresses).collect(),
            role: MemberRole::Observer,
            client: None,
            secure_client: None,
        };
        let encrypted = shared
            .encrypt(stream, (joiner, &any_member), &endpoint)
            .await;
        let (mut stream, _) = encrypted?;
        let mut received = BytesMut::new();
        send_initial(shared, &mut stream, login.as_ref()).await?;
        if let Some(login) = login {
            let remote = (joiner, endpoint.as_str());
            login::finish(shared, remote, login, &mut stream, &mut received).await?;
        }
        Ok::<_, BoxError>((stream, received))
    };
    let connected = timeout(shared.parameters.handshake_timeout, connected).await??;
    Connection::start(shared, joiner, connected, Some(permit));
    Ok(())
}

/// Sends this server's `InitialMessage`, followed by the first packet of `login`, if any. Apache
/// ZooKeeper needs the whole message in one write.
async fn send_initial(
    shared: &Shared,
    stream: &mut PeerStream,
    login: Option<&OwnLogin>,
) -> io::Result<()> {
    let own = own_initial_message(&shared.local.lock());
    let mut bytes = Vec::new();
    own.encode(&mut bytes);
    bytes.extend(login.map(login::first_packet).unwrap_or_default());
    stream.write_all(&bytes).await?;
    stream.flush().await
}

/// Reads the caller's `InitialMessage`. Returns `None` if that fails, or if the caller is a
/// RooKeeper server, which only gets this server's `InitialMessage` in reply.
async fn identify(
    shared: &Shared,
    stream: &mut PeerStream,
    from: SocketAddr,
    received: &mut BytesMut,
) -> Option<InitialMessage> {
    let initial = read_until(stream, received, |bytes| {
        InitialMessage::take(bytes).transpose()
    });
    // Port scans and broken connections are normal.
    let initial = initial.await.ok()?.map_err(|error| {
        let text = format!(
            "{from} does not speak Apache ZooKeeper's election protocol ({error}): a client \
             or another program may be using the wrong port"
        );
        shared.refusal_log.report_wrong_protocol(from, text);
    });
    let initial = initial.ok()?;
    if !initial.is_rookeeper {
        return Some(initial);
    }
    // If this fails, the other server will try again.
    let _ = send_initial(shared, stream, None).await;
    let _ = stream.shutdown().await;
    // Drain the caller's login packet: closing with unread data could discard our reply.
    let _ = copy(&mut stream.take(UNIDENTIFIED_BYTES as u64), &mut sink()).await;
    None
}

/// Checks whether a server may take part in elections. `None` if it's refused.
async fn check_caller(shared: &Shared, initial: &InitialMessage, caller: &Caller) -> Option<()> {
    let (id, from) = (initial.from, caller.from);
    let is_id_only = initial.version == InitialVersion::IdOnly;
    // Many other protocols begin with bytes that look like an id.
    if id == ANONYMOUS || (is_id_only && !shared.is_member(id)) {
        let text =
            format!("{from} connected to the election port, but isn't a server of this ensemble");
        shared.refusal_log.report_wrong_protocol(from, text);
        return None;
    }
    admit(shared, id, caller).await.then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_address_is_not_named() {
        let advice = |hosts: &[&str]| {
            no_dial_back_message(&InitialMessage {
                from: ServerId(1),
                version: InitialVersion::V1,
                addresses: hosts.iter().map(|host| ((*host).into(), 3888)).collect(),
                is_rookeeper: true,
            })
        };
        assert!(advice(&["0.0.0.0"]).ends_with("that it reaches this server's election port"));
        assert!(advice(&["zk1", "zk2"]).ends_with("that it reaches zk1:3888 or zk2:3888"));
    }
}
