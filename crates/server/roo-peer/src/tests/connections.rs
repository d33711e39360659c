//! Tests of unidentified and broken connections, and of ports.

use roo_testkit::proxy::Proxy;

use super::*;

/// For tests in which no handshake is meant to succeed.
fn with_short_timeout(id: i64) -> Parameters {
    Parameters {
        handshake_timeout: Duration::from_millis(500),
        ..parameters(id)
    }
}

#[test]
fn garbage_on_the_port_is_refused_and_closes_the_connection() {
    let server = start(parameters(1));
    for garbage in [&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], &[0xff; 100]] {
        let mut stream = server.connect();
        stream.write_all(garbage).unwrap();
        let mut answer = Vec::new();
        // The connection may also end with a reset.
        let _ = stream.read_to_end(&mut answer);
        assert!(answer.len() < 1000);
    }
    // Each attempt is reported, so that the server can tell when they stop.
    for _ in 0..2 {
        let (peer, reason, text) = next_refusal(&server);
        assert_eq!((peer, reason), (None, RefusalReason::NotAPeer));
        assert!(text.starts_with("127.0.0.1:"), "{text}");
    }
    server.links.shutdown();
}

#[test]
fn port_checks_are_not_logged() {
    let server = start(parameters(1));
    drop(server.connect());
    // Then send garbage: its refusal must be the first and only event.
    let mut stream = server.connect();
    stream.write_all(&[7; 100]).unwrap();
    let _ = stream.read_to_end(&mut Vec::new());
    let text = next_refusal(&server).2;
    check(&text, &["does not speak RooKeeper's peer protocol"]);
    server.links.shutdown();
    assert_eq!(count!(server, _), 0);
}

#[test]
fn silent_connections_are_closed() {
    let server = start(with_short_timeout(1));
    let mut stream = server.connect();
    stream.read_to_end(&mut Vec::new()).unwrap();
    let (_, reason, text) = next_refusal(&server);
    assert_eq!(reason, RefusalReason::NotAPeer);
    check(&text, &["sent nothing"]);
}

/// Puts a web server at server 1's address. Returns how server 2 refuses it, and the port.
fn refusal_of_a_web_server(
    goodbye: fn(TcpStream),
) -> ((Option<ServerId>, RefusalReason, String), u16) {
    let web = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = web.local_addr().unwrap().port();
    thread::spawn(move || {
        while let Ok((mut stream, _)) = web.accept() {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
            goodbye(stream);
        }
    });
    (next_refusal(&dial(port)), port)
}

#[test]
fn a_member_address_with_another_service_is_reported() {
    let hangs_up: fn(TcpStream) = drop;
    let listens_on: fn(TcpStream) = |mut stream| {
        let _ = stream.read_to_end(&mut Vec::new());
    };
    for goodbye in [hangs_up, listens_on] {
        let ((peer, reason, text), port) = refusal_of_a_web_server(goodbye);
        assert_eq!((peer, reason), (Some(ServerId(1)), RefusalReason::NotAPeer));
        check(&text, &[&port.to_string(), "server.1"]);
    }
}

#[test]
fn a_member_that_accepts_and_does_not_answer_is_unreachable() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = start(with_short_timeout(2));
    server.set_peers(&[(1, silent.local_addr().unwrap().port())]);
    let peer = next!(server, PeerEvent::Unreachable { peer } => peer);
    assert_eq!(peer, ServerId(1));
}

#[test]
fn a_wrong_id_at_an_address_is_reported_on_both_sides() {
    let three = start(parameters(3));
    three.set_peers(&[]);
    let two = dial(three.port());
    let (peer, reason, text) = next_refusal(&two);
    assert_eq!((peer, reason), (Some(ServerId(1)), RefusalReason::WrongId));
    check(&text, &["is server 3, not 1"]);
    let (peer, reason, text) = next_refusal(&three);
    assert_eq!((peer, reason), (Some(ServerId(2)), RefusalReason::WrongId));
    check(&text, &["expects server 1 here, but this is server 3"]);
}

#[test]
fn duplicate_ids_are_reported_on_both_sides() {
    let first = start(parameters(1));
    let second = start(parameters(1));
    second.set_peers(&[(2, first.port())]);
    let (peer, reason, text) = next_refusal(&first);
    assert_eq!((peer, reason), (Some(ServerId(1)), RefusalReason::SameId));
    check(&text, &["myid"]);
    assert_eq!(next_refusal(&second).1, RefusalReason::SameId);
}

/// Starts two servers, of which the second reaches the first through a proxy.
fn pair_with_proxy(parameters: impl Fn(i64) -> Parameters) -> (Server, Server, Proxy) {
    let (one, two) = (start(parameters(1)), start(parameters(2)));
    let between = Proxy::start(([127, 0, 0, 1], one.port()).into()).unwrap();
    one.links.set_ensemble(&members(&[&one, &two]));
    two.set_peers(&[(1, between.address.port())]);
    (one, two, between)
}

#[test]
fn a_peer_that_falls_silent_is_noticed_by_probes() {
    let wary = |id| Parameters {
        keep_alive_interval: Duration::from_millis(100),
        keep_alive_timeout: SHORT_TIMEOUT,
        ..parameters(id)
    };
    let (one, two, between) = pair_with_proxy(wary);
    two.links.open(LinkId(2), ServerId(1));
    let link = next!(one, PeerEvent::LinkAccepted { link, .. } => link);
    take!(two, PeerEvent::LinkOpened { .. });
    between.stall();
    closed(&one, link);
    closed(&two, LinkId(2));
}

#[test]
fn a_link_stays_open_while_its_probes_wait_behind_data() {
    let (one, two, between) = pair_with_proxy(|id| Parameters {
        keep_alive_interval: Duration::from_millis(20),
        keep_alive_timeout: Duration::from_secs(2),
        ..parameters(id)
    });
    two.links.open(LinkId(2), ServerId(1));
    let link = next!(one, PeerEvent::LinkAccepted { link, .. } => link);
    between.slow(Duration::from_millis(250));
    one.links.send(link, slice(15 << 20));
    let reports = || {
        assert_eq!(count!(two, PeerEvent::LinkClosed { .. }), 0);
        assert_eq!(count!(one, PeerEvent::LinkClosed { .. }), 0);
        *two.inbox.receiving.lock()
    };
    await_value("reports", reports, |count| *count > 30);
    between.cut();
}

#[test]
fn both_ends_report_the_bytes_of_a_message_that_is_incomplete() {
    let (one, two, between) = pair_with_proxy(parameters);
    two.links.open(LinkId(2), ServerId(1));
    let link = next!(one, PeerEvent::LinkAccepted { link, .. } => link);
    between.slow(Duration::from_millis(100));
    one.links.send(link, slice(15 << 20));
    two.links.send(LinkId(2), slice(15 << 20));
    for server in [&one, &two] {
        await_value(
            "reports",
            || *server.inbox.receiving.lock(),
            |count| *count > 3,
        );
        assert_eq!(count!(server, PeerEvent::Received { .. }), 0);
    }
    between.cut();
}

#[test]
fn broken_connections_are_noticed_while_reading_is_paused() {
    let narrow = |id| Parameters {
        receive_bytes: 1 << 10,
        ..parameters(id)
    };
    let (one, two, between) = pair_with_proxy(narrow);
    two.links.open(LinkId(2), ServerId(1));
    for _ in 0..10 {
        two.links.send(LinkId(2), slice(4 << 10));
    }
    // Keep the permit, so that nothing more is read from the link.
    let (link, kept) = next!(one, PeerEvent::Received { link, permit, .. } => (link, permit));
    between.cut();
    closed(&one, link);
    closed(&two, LinkId(2));
    drop(kept);
}

/// Waits until a server listens on the right addresses.
fn listens(server: &Server, are_right: impl Fn(&[SocketAddr]) -> bool) {
    await_value(
        "the addresses",
        || server.links.local_addresses(),
        |found| are_right(found),
    );
}

#[test]
fn a_server_that_moves_is_reached_at_its_new_address() {
    let [one, two] = pair(parameters(1), parameters(2));
    reachable(&two, 1);
    let free = free_port().unwrap();
    let new = ensemble(&[(1, free), (2, two.port())]);
    one.links.set_ensemble(&new);
    two.links.set_ensemble(&new);
    let new = SocketAddr::from(([127, 0, 0, 1], free));
    listens(&one, |addresses| addresses == [new]);
    two.links.open(LinkId(2), ServerId(1));
    let opened =
        next!(two, it @ (PeerEvent::LinkOpened { .. } | PeerEvent::LinkClosed { .. }) => it);
    assert!(matches!(opened, PeerEvent::LinkOpened { .. }));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
fn a_server_stays_reachable_if_the_ensemble_names_its_address_differently() {
    let one = start(parameters(1));
    let mut renamed = ensemble(&[(1, one.port())]);
    let own = renamed.members.get_mut(&ServerId(1)).unwrap();
    own.addresses = ["localhost", "127.0.0.2"]
        .map(|host| PeerAddress {
            host: host.into(),
            ..loopback(one.port(), None)
        })
        .into();
    one.links.set_ensemble(&renamed);
    let new = SocketAddr::from(([127, 0, 0, 2], one.port()));
    listens(&one, |addresses| addresses.contains(&new));
    one.connect();
}

#[test]
fn a_port_in_use_is_reported_with_advice() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let parameters = Parameters {
        bind_attempts: BindAttempts::Exactly(1),
        ..parameters(1)
    };
    let started = try_start(parameters, &ensemble(&[(1, port)]));
    let text = started.err().expect("the port is taken").to_string();
    check(&text, &[&format!("127.0.0.1:{port}")]);
    check(&text, &["stop the program that uses the port"]);
}

#[test]
fn a_server_that_is_to_be_added_need_not_be_in_its_own_ensemble() {
    let one = start(with_joiners(parameters(1)));
    let nine = join(&one, parameters(9), None);
    assert_eq!(nine.links.local_addresses(), []);
    reachable(&nine, 1);
    nine.links.open(LinkId(2), ServerId(1));
    next!(one, PeerEvent::LinkAccepted { peer, .. } if peer.0 == 9);
    nine.links
        .set_ensemble(&ensemble(&[(1, one.port()), (9, 0)]));
    listens(&nine, |addresses| !addresses.is_empty());
}

#[test]
fn new_members_that_do_not_know_it_yet_are_answered_on_their_own_stream() {
    let one = start(with_joiners(parameters(1)));
    // Nothing listens on this port: the server was added to the ensemble while it was down.
    let absent = free_port().unwrap();
    one.set_peers(&[(9, absent)]);
    let nine = join(&one, parameters(9), None);
    nine.links.notify(ServerId(1), looking(1));
    next!(one, PeerEvent::Notified { .. });
    let answer = Notification {
        state: PeerState::Leading,
        ..looking(1)
    };
    one.links.notify(ServerId(9), answer.clone());
    let told = next!(nine, PeerEvent::Notified { notification, .. } => notification);
    assert_eq!(told, answer);
}

#[test]
fn a_server_missing_from_a_fixed_ensemble_does_not_start() {
    let started = try_start(parameters(9), &ensemble(&[(1, 0)]));
    let text = started.err().expect("there is no server.9").to_string();
    check(&text, &["server.9"]);
}

#[test]
fn servers_can_listen_on_all_interfaces() {
    let server = start(Parameters {
        listen: Listen::AllInterfaces,
        ..parameters(1)
    });
    let addresses = server.links.local_addresses();
    assert!(addresses.iter().all(|it| it.ip().is_unspecified()));
}

#[test]
fn a_keep_alive_is_a_sign_of_life_and_no_message() {
    let (one, two, _between) = pair_with_proxy(parameters);
    two.links.open(LinkId(2), ServerId(1));
    next!(one, PeerEvent::LinkAccepted { link, .. } => link);
    for (from, to) in [(&one, &two), (&two, &one)] {
        from.links.keep_alive();
        take!(to, PeerEvent::KeepAlive { .. });
        assert_eq!(
            count!(
                to,
                PeerEvent::Received { .. } | PeerEvent::LinkClosed { .. }
            ),
            0
        );
    }
}

#[test]
fn heartbeats_pass_a_full_data_connection_which_reports_when_it_has_room() {
    let [one, two] = pair(parameters(1), parameters(2));
    let link = LinkId(2);
    two.links.open(link, ServerId(1));
    take!(two, PeerEvent::LinkOpened { .. });
    // The receiver keeps its permits, so most of this stays in the queue.
    two.links.send_all(link, vec![slice(1 << 20); 40]);
    two.links.await_space(link);
    let pong = PeerMessage::Zab(roo_zab::Message::Pong { round: 1 });
    two.links.send(link, pong.clone());
    take!(one, PeerEvent::Received { message, .. } if message == pong);
    let spaces = || two.inbox.links_with_space.lock().clone();
    assert_eq!(spaces(), []);
    for _ in 0..40 {
        take!(one, PeerEvent::Received { permit, .. } => drop(permit));
    }
    assert_eq!(spaces(), [link]);
}
