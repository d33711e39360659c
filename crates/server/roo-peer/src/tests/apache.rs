//! Tests with Apache ZooKeeper servers in the same ensemble, played by plain sockets.

use roo_proto::quorum::content::{LearnerInfo, PROTOCOL_VERSION};
use roo_proto::quorum::election::{self, InitialMessage, InitialVersion, ServerState};
use roo_proto::quorum::packet::{Packet, PacketKind};
use roo_testkit::wait::await_true;
use roo_zab::RecoveryStatus;

use super::outsiders::{SECRET, report_proof, with_secret};
use super::*;

/// A server's peer port and its election port.
pub(super) type Ports = (u16, u16);

pub(super) fn free_pair() -> Ports {
    (free_port().unwrap(), free_port().unwrap())
}

pub(super) fn ensemble_at(servers: &[(i64, Ports)]) -> Ensemble {
    let address = |(peer, election): Ports| loopback(peer, Some(election));
    ensemble_of(servers.iter().map(|(id, ports)| (*id, address(*ports))))
}

impl Server {
    pub(super) fn ports(&self) -> Ports {
        (self.port(), self.address.election_port.unwrap())
    }
}

/// Starts a RooKeeper server that listens on both ports.
pub(super) fn server_at(parameters: Parameters, (peer, election): Ports) -> Server {
    Server::at(parameters, loopback(peer, Some(election)), None)
}

fn server(id: i64) -> Server {
    server_at(parameters(id), free_pair())
}

/// An Apache ZooKeeper server.
pub(super) struct Apache {
    id: i64,
    elections: TcpListener,
    ports: Ports,
}

impl Apache {
    pub(super) fn new(id: i64) -> Self {
        Self::at(id, free_pair())
    }

    fn at(id: i64, ports: Ports) -> Self {
        // Nothing listens on the peer port: only leaders do.
        let elections = TcpListener::bind(("127.0.0.1", ports.1)).unwrap();
        Self {
            id,
            elections,
            ports,
        }
    }

    pub(super) fn ports(&self) -> Ports {
        self.ports
    }

    /// Connects to a server's election port, and says who this is.
    pub(super) fn dial(&self, to: &Server) -> Connection {
        let mut stream = TcpStream::connect(("127.0.0.1", to.ports().1)).unwrap();
        let initial = InitialMessage {
            from: ServerId(self.id),
            version: InitialVersion::V1,
            addresses: vec![("127.0.0.1".into(), self.ports.1)],
            is_rookeeper: false,
        };
        let mut bytes = Vec::new();
        initial.encode(&mut bytes);
        stream.write_all(&bytes).unwrap();
        Connection::new(stream)
    }

    /// Accepts a connection, and reads who has opened it.
    pub(super) fn accept(&self) -> (Connection, InitialMessage) {
        let mut connection = Connection::new(self.elections.accept().unwrap().0);
        let initial = connection.take(|bytes| InitialMessage::take(bytes).unwrap());
        (connection, initial)
    }
}

pub(super) struct Connection {
    pub(super) stream: TcpStream,
    pub(super) received: bytes::BytesMut,
}

impl Connection {
    pub(super) fn new(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let received = bytes::BytesMut::new();
        Self { stream, received }
    }

    /// Whether there was more to read.
    pub(super) fn read(&mut self) -> bool {
        let mut bytes = [0; 1024];
        match self.stream.read(&mut bytes) {
            Ok(count) => {
                self.received.extend_from_slice(&bytes[..count]);
                count > 0
            }
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}");
                false
            }
        }
    }

    /// Reads until `parse` finds something.
    pub(super) fn take<T>(&mut self, parse: impl Fn(&mut bytes::BytesMut) -> Option<T>) -> T {
        loop {
            if let Some(found) = parse(&mut self.received) {
                return found;
            }
            assert!(self.read(), "the connection is closed");
        }
    }

    pub(super) fn next(&mut self) -> election::Notification {
        let message = self.take(|bytes| election::take_notification(bytes).unwrap());
        election::Notification::decode(&message).unwrap()
    }

    /// Waits until the other side closes the connection without sending anything.
    pub(super) fn closed(mut self) {
        assert!(!self.read(), "{:?}", self.received);
    }

    pub(super) fn tell(&mut self, round: i64) {
        let notification = election::Notification {
            state: ServerState::Following,
            leader: ServerId(5),
            zxid: Zxid::new(2, 7),
            round,
            peer_epoch: 3,
            config: Some("server.5=127.0.0.1:1:2:participant\nversion=4".into()),
        };
        let mut bytes = Vec::new();
        notification.encode_frame(&mut bytes);
        self.stream.write_all(&bytes).unwrap();
    }
}

/// The first packet of a learner.
pub(super) fn observer_info(id: i64) -> Vec<u8> {
    let info = LearnerInfo {
        server: ServerId(id),
        protocol_version: PROTOCOL_VERSION,
        config_version: 0,
    };
    let mut bytes = Vec::new();
    Packet::new(PacketKind::ObserverInfo, Zxid(0), Some(info.encode())).encode(&mut bytes);
    bytes
}

fn notified(server: &Server) -> (ServerId, Notification) {
    next!(server, PeerEvent::Notified { from, notification, .. } => (from, notification))
}

/// Checks that notifications arrive in both directions.
pub(super) fn talk(server: &Server, apache: &Apache, connection: &mut Connection, round: u64) {
    connection.tell(round.cast_signed());
    let (from, notification) = notified(server);
    assert_eq!(from, ServerId(apache.id));
    let Notification {
        vote,
        state,
        ensemble,
        ..
    } = notification;
    assert_eq!(notification.round, round);
    assert_eq!((vote.leader, vote.zxid), (ServerId(5), Zxid::new(2, 7)));
    assert_eq!((vote.peer_epoch, state), (3, PeerState::Following));
    assert_eq!((ensemble.version, ensemble.members.len()), (4, 1));

    server.links.notify(from, looking(round));
    // The newest notification is sent again on each new connection.
    let received = loop {
        let received = connection.next();
        if received.round == round.cast_signed() {
            break received;
        }
    };
    assert_eq!(received.state, ServerState::Looking);
    assert_eq!((received.leader, received.peer_epoch), (ServerId(2), 1));
    let config = "server.2=127.0.0.1:1:2:participant\nversion=0";
    assert_eq!(received.config.as_deref(), Some(config));
}

/// Makes both servers members of an ensemble. Only the first one knows it.
pub(super) fn introduce(server: &Server, apache: &Apache) {
    let id = server.id.0;
    let both = ensemble_at(&[(id, server.ports()), (apache.id, apache.ports())]);
    server.links.set_ensemble(&both);
}

#[test]
fn rookeeper_servers_with_election_ports_use_grpc() {
    let start = |id| server_at(parameters(id), free_pair());
    let servers = introduced([1, 2, 3].map(start));
    for (server, others) in servers.iter().zip([[2, 3], [1, 3], [1, 2]]) {
        others.into_iter().for_each(|id| reachable(server, id));
    }
    let [one, two, _three] = &servers;
    two.links.notify(ServerId(1), looking(7));
    assert_eq!(notified(one), (ServerId(2), looking(7)));
    one.links.open(LinkId(2), ServerId(2));
    next!(one, PeerEvent::LinkOpened { .. });
}

#[test]
fn a_proxy_that_closes_election_connections_does_not_separate_rookeeper_servers() {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = proxy.local_addr().unwrap().port();
    thread::spawn(move || while proxy.accept().is_ok() {});
    let (one, two) = (server(1), server(2));
    let both = ensemble_at(&[(1, (one.ports().0, port)), (2, (two.ports().0, port))]);
    one.links.set_ensemble(&both);
    two.links.set_ensemble(&both);
    reachable(&one, 2);
    reachable(&two, 1);
}

#[test]
fn a_larger_id_keeps_the_connection_that_it_opens() {
    let (two, three) = (server(2), Apache::new(3));
    introduce(&two, &three);
    // Server 2 connects first, and is dialled back.
    let (connection, initial) = three.accept();
    assert_eq!(initial.from, ServerId(2));
    assert_eq!(initial.addresses, [("127.0.0.1".into(), two.ports().1)]);
    drop(connection);
    let mut connection = three.dial(&two);
    reachable(&two, 3);
    talk(&two, &three, &mut connection, 1);
    // A newer connection replaces it.
    let mut newer = three.dial(&two);
    connection.closed();
    talk(&two, &three, &mut newer, 2);
}

#[test]
fn a_smaller_id_is_dialled_back() {
    let (two, one) = (server(2), Apache::new(1));
    introduce(&two, &one);
    let (mut connection, initial) = one.accept();
    assert_eq!(initial.from, ServerId(2));
    // The votes are sent before anything shows what kind of server this is.
    two.links.notify(ServerId(1), looking(1));
    assert_eq!(connection.next().round, 1);
    assert_eq!(count!(two, PeerEvent::Reachable { .. }), 0);
    talk(&two, &one, &mut connection, 1);
    // Server 1 has lost its end and connects first.
    one.dial(&two).closed();
    while connection.read() {}
    let (mut connection, _) = one.accept();
    assert_eq!(connection.next().round, 1, "the newest one is sent again");
    talk(&two, &one, &mut connection, 2);
}

#[test]
fn a_removed_server_says_where_it_is() {
    let (one, two) = (server(1), Apache::new(2));
    introduce(&one, &two);
    drop(two.accept());
    // Server 2 also knows an ensemble without server 1, so it can't dial back by itself.
    one.links.set_ensemble(&ensemble_at(&[(2, two.ports())]));
    let (_, initial) = two.accept();
    assert_eq!(initial.addresses, [("127.0.0.1".into(), one.ports().1)]);
}

#[test]
fn a_joiner_with_a_smaller_id_is_dialled_back() {
    let two = server_at(with_joiners(parameters(2)), free_pair());
    let one = Apache::new(1);
    one.dial(&two).closed();
    let (mut connection, _) = one.accept();
    talk(&two, &one, &mut connection, 1);
}

#[test]
fn a_known_apache_server_need_not_speak_on_a_new_connection() {
    let (two, one) = (server(2), Apache::new(1));
    introduce(&two, &one);
    let (mut connection, _) = one.accept();
    connection.tell(1);
    take!(two, PeerEvent::Notified { .. });
    reachable(&two, 1);
    drop(connection);
    let _noticed = one.accept();
    // Only a redial is reported. Its connection stays in the listener's queue, without an answer.
    two.links.redial(ServerId(1));
    reachable(&two, 1);
}

#[test]
fn an_apache_server_is_still_known_when_it_has_joined() {
    let two = server_at(with_joiners(parameters(2)), free_pair());
    let one = Apache::new(1);
    one.dial(&two).closed();
    talk(&two, &one, &mut one.accept().0, 1);
    // Another change comes first, and then the election port is closed for a moment.
    two.links.set_ensemble(&ensemble_at(&[(2, two.ports())]));
    let ports = one.ports();
    drop(one);
    two.links
        .set_ensemble(&ensemble_at(&[(1, ports), (2, two.ports())]));
    next!(two, PeerEvent::Unreachable { .. });
    let _silent = Apache::at(1, ports);
    reachable(&two, 1);
}

#[test]
fn a_member_can_be_replaced_by_a_server_of_the_other_kind() {
    for id in [1, 3] {
        let two = server(2);
        let apache = Apache::new(id);
        let ports = apache.ports();
        introduce(&two, &apache);
        let (connection, _) = apache.accept();
        let mut connection = if id == 3 {
            drop(connection);
            apache.dial(&two)
        } else {
            connection
        };
        talk(&two, &apache, &mut connection, 1);
        drop((apache, connection));

        let other = server_at(parameters(id), ports);
        let both = ensemble_at(&[(2, two.ports()), (id, ports)]);
        other.links.set_ensemble(&both);
        reachable(&other, 2);
        reachable(&two, id);
        other.links.notify(ServerId(2), looking(3));
        assert_eq!(notified(&two), (ServerId(id), looking(3)));
        other.links.shutdown();

        let apache = Apache::at(id, ports);
        let mut connection = if id == 3 {
            apache.dial(&two)
        } else {
            apache.accept().0
        };
        talk(&two, &apache, &mut connection, 4);
    }
}

#[test]
fn apache_servers_must_be_trusted() {
    let secret = server_at(with_secret(2, SECRET, &[3]), free_pair());
    let three = Apache::new(3);
    introduce(&secret, &three);
    three.dial(&secret).closed();
    let (peer, reason, text) = next_refusal(&secret);
    assert_eq!((peer, reason), (Some(ServerId(3)), RefusalReason::NoSecret));
    check(&text, &["peer.secretFile=none"]);

    let two = server(2);
    three.dial(&two).closed();
    let (peer, reason, _) = next_refusal(&two);
    assert_eq!(
        (peer, reason),
        (Some(ServerId(3)), RefusalReason::NotAMember)
    );
    Apache::new(2).dial(&two).closed();
    assert_eq!(next_refusal(&two).1, RefusalReason::SameId);
}

#[test]
fn connections_of_apache_servers_end_when_the_secret_is_required() {
    let two = server_at(with_secret(2, SECRET, &[]), free_pair());
    let three = Apache::new(3);
    introduce(&two, &three);
    let mut election = three.dial(&two);
    talk(&two, &three, &mut election, 1);
    let mut learner = Connection::new(two.connect());
    learner.stream.write_all(&observer_info(3)).unwrap();
    let link = take!(two, PeerEvent::LinkAccepted { link, .. } => link);
    let (peer_port, election_port) = three.ports();
    let _informed = report_proof(&two, (3, loopback(peer_port, Some(election_port))));
    closed(&two, link);
    learner.closed();
    while election.read() {}
}

#[test]
fn garbage_and_silence_on_the_election_port_disturb_nobody() {
    let (two, three) = (server(2), Apache::new(3));
    introduce(&two, &three);
    let address = ("127.0.0.1", two.ports().1);
    let silent: Vec<_> = (0..100)
        .map(|_| TcpStream::connect(address).unwrap())
        .collect();
    for garbage in [&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], &[0xff; 100]] {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(garbage).unwrap();
        Connection::new(stream).closed();
        assert_eq!(next_refusal(&two).1, RefusalReason::NotAPeer);
    }
    let mut connection = three.dial(&two);
    talk(&two, &three, &mut connection, 1);
    // A message without a valid length ends the connection, a malformed one doesn't.
    connection.stream.write_all(&[0, 0, 0, 1, 9]).unwrap();
    talk(&two, &three, &mut connection, 2);
    connection.stream.write_all(&[0; 4]).unwrap();
    connection.closed();
    let mut connection = three.dial(&two);
    talk(&two, &three, &mut connection, 3);
    drop(silent);
}

#[test]
fn without_apache_servers_nothing_listens_on_the_election_port() {
    let parameters = Parameters {
        allows_apache: false,
        ..parameters(1)
    };
    let alone = ensemble_at(&[(1, (0, 0))]);
    let links = try_start(parameters, &alone).unwrap();
    assert_eq!(links.election_addresses(), []);
}

#[test]
fn an_election_port_in_use_does_not_stop_the_server() {
    let port = free_port().unwrap();
    let taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let alone = ensemble_at(&[(1, (0, port))]);
    let links = try_start(parameters(1), &alone).unwrap();
    assert_eq!(links.election_addresses(), []);
    drop(taken);
    await_true("it tries again", || !links.election_addresses().is_empty());
}

#[test]
fn links_with_apache_servers_use_their_protocol() {
    let (two, three) = (server(2), Apache::new(3));
    introduce(&two, &three);
    let _connection = three.dial(&two);
    reachable(&two, 3);
    let peers = TcpListener::bind(("127.0.0.1", three.ports().0)).unwrap();
    two.links.open(LinkId(2), ServerId(3));
    let message = roo_zab::Message::FollowerInfo {
        accepted_epoch: 1,
        config_version: 0,
        observer: false,
        recovery_status: RecoveryStatus::Intact,
        kind: PeerKind::Apache,
        priority: 1,
        is_resuming: false,
        configured: None,
    };
    two.links.send(LinkId(2), PeerMessage::Zab(message));
    let mut leader = peers.accept().unwrap().0;
    leader.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut kind = [0; 4];
    leader.read_exact(&mut kind).unwrap();
    assert_eq!(kind, [0, 0, 0, 11]);

    let mut learner = two.connect();
    learner.write_all(&observer_info(3)).unwrap();
    let peer = next!(two, PeerEvent::LinkAccepted { peer, .. } => peer);
    assert_eq!(peer, ServerId(3));
    next!(two, PeerEvent::Received { .. });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
fn the_addresses_of_a_server_are_tried_in_turn() {
    let (two, one) = (server(2), Apache::new(1));
    let mut both = ensemble_at(&[(2, two.ports()), (1, one.ports())]);
    for member in both.members.values_mut() {
        let mut other = member.addresses[0].clone();
        // Nothing listens there for server 1.
        other.host = "127.0.0.2".into();
        member.addresses.insert(0, other);
    }
    two.links.set_ensemble(&both);
    let (mut connection, initial) = one.accept();
    let hosts = ["127.0.0.2", "127.0.0.1"].map(|host| (host.to_owned(), two.ports().1));
    assert_eq!(
        (initial.version, initial.addresses),
        (InitialVersion::V2, hosts.into())
    );
    talk(&two, &one, &mut connection, 1);
    let peers = TcpListener::bind(("127.0.0.1", one.ports().0)).unwrap();
    two.links.open(LinkId(2), ServerId(1));
    peers.accept().unwrap();
    // It also listens on both addresses.
    TcpStream::connect(("127.0.0.2", two.ports().1)).unwrap();
}
