//! How bytes may arrive: in pieces, together, too many, or damaged.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::thread;

use roo_server::client::stream::Stream;
use roo_server::client::transport::Tls;
use roo_server::security::acceptor::Handshake;
use roo_server::testing::Pki;
use roo_testkit::wait::await_true;
use roo_testkit::wire::{self, op};
use roo_tls::ServerTls;

use super::client::{Client, connect_request, setup, tls_config};

#[test]
fn a_handshake_can_arrive_byte_by_byte() {
    let (pki, server) = setup(|_| {});
    let mut client = Client::open(server.secure, pki.client(Some("alice")));
    client.encrypt(&connect_request());
    while client.tls.is_handshaking() {
        for byte in client.encrypted() {
            client.socket.write_all(&[byte]).unwrap();
        }
        client.tls.read_tls(&mut client.socket).unwrap();
        client.tls.process_new_packets().unwrap();
    }
    for byte in client.encrypted() {
        client.socket.write_all(&[byte]).unwrap();
    }
    assert!(client.receive().is_some());
    assert_eq!(client.who_am_i(), ["ip:127.0.0.1", "x509:CN=alice"]);
}

#[test]
fn requests_can_arrive_with_the_end_of_the_handshake() {
    let (pki, server) = setup(|_| {});
    let mut client = Client::open(server.secure, pki.client(Some("alice")));
    // The client's TLS sends all this as soon as it may: together with the last message of the
    // handshake.
    client.encrypt(&connect_request());
    client.encrypt(&wire::packet(1, op::CREATE, &wire::create("/a", b"", 0)));
    client.encrypt(&wire::packet(2, op::EXISTS, &wire::read("/a")));
    client.send(&[]);
    assert!(client.receive().is_some());
    let replies = [client.reply(), client.reply()];
    assert_eq!(
        replies.map(|reply| (reply.xid, reply.error)),
        [(1, 0), (2, 0)]
    );
}

#[test]
fn a_burst_is_served_without_further_data_from_the_client() {
    const REQUESTS: i32 = 20_000;
    let (pki, server) = setup(|config| config.max_in_flight_per_connection = 3);
    let mut client = Client::connect(server.secure, pki.client(Some("alice")));
    let mut burst = Vec::new();
    for xid in 0..REQUESTS {
        // Writes make the requests behind them wait.
        if xid % 1000 == 0 {
            let create = wire::create(&format!("/{xid}"), &[7; 5000], 0);
            burst.extend(wire::packet(xid, op::CREATE, &create));
        } else {
            burst.extend(wire::packet(xid, op::EXISTS, &wire::read("/0")));
        }
    }
    client.send(&burst);
    for xid in 0..REQUESTS {
        let reply = client.reply();
        assert_eq!((reply.xid, reply.error), (xid, 0));
    }
}

/// kazoo and other clients read one packet, then wait for the socket. They would miss another packet in
/// the same record.
#[test]
fn no_record_contains_parts_of_two_packets() {
    const REQUESTS: i32 = 200;
    let (pki, server) = setup(|_| {});
    let mut client = Client::connect(server.secure, pki.client(Some("alice")));
    let large = wire::create("/large", &[7; 40_000], 0);
    assert_eq!(client.call(op::CREATE, &large).error, 0);
    let mut burst = Vec::new();
    for xid in 0..REQUESTS {
        let (op, path) = match xid % 10 {
            0 => (op::GET_DATA, "/large"),
            _ => (op::EXISTS, "/"),
        };
        burst.extend(wire::packet(xid, op, &wire::read(path)));
    }
    client.send(&burst);
    let mut packet = Vec::new();
    let mut replies = 0;
    while replies < REQUESTS {
        client.read_record();
        let size = packet.len();
        // At the end of what has arrived, this fails with `WouldBlock`.
        let _ = client.tls.reader().read_to_end(&mut packet);
        if packet.len() == size {
            continue;
        }
        let length = u32::from_be_bytes(*packet.first_chunk().unwrap());
        let whole = usize::try_from(length).unwrap() + 4;
        assert!(packet.len() <= whole, "reply {replies} isn't alone");
        if packet.len() == whole {
            packet.clear();
            replies += 1;
        }
    }
}

#[test]
fn a_slow_reader_receives_all_replies() {
    const READS: i32 = 60;
    let (pki, server) = setup(|config| config.memory.unread_replies = 1 << 20);
    let mut client = Client::connect(server.secure, pki.client(Some("alice")));
    let data: Vec<u8> = (0..1_000_000_u32).map(|n| n.to_le_bytes()[0]).collect();
    assert_eq!(
        client
            .call(op::CREATE, &wire::create("/big", &data, 0))
            .error,
        0
    );
    let mut burst = Vec::new();
    for xid in 0..READS {
        burst.extend(wire::packet(xid, op::GET_DATA, &wire::read("/big")));
    }
    client.send(&burst);
    // The server must stop reading, and go on when the client does.
    await_true("the queue is full", || {
        server.metric("roo_connection_write_queue") > 0
    });
    for xid in 0..READS {
        let reply = client.reply();
        assert_eq!((reply.xid, reply.error), (xid, 0));
        assert!(reply.body[4..].starts_with(&data));
    }
}

#[test]
fn a_client_that_stops_sending_still_receives_its_replies() {
    let (pki, server) = setup(|_| {});
    let mut client = Client::connect(server.secure, pki.client(Some("alice")));
    client.encrypt(&wire::packet(1, op::EXISTS, &wire::read("/")));
    client.close_notify();
    assert_eq!(client.reply().xid, 1);
    assert_eq!(client.receive(), None);
}

#[test]
fn damaged_and_incomplete_records_are_not_served() {
    let (pki, server) = setup(|_| {});
    for is_damaged in [true, false] {
        let mut client = Client::connect(server.secure, pki.client(Some("alice")));
        client.encrypt(&wire::packet(1, op::CREATE, &wire::create("/a", b"", 0)));
        let mut record = client.encrypted();
        if is_damaged {
            *record.last_mut().unwrap() ^= 1;
        } else {
            record.pop();
        }
        client.socket.write_all(&record).unwrap();
        client.socket.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(client.receive(), None);
    }
    let mut client = Client::connect(server.secure, pki.client(Some("alice")));
    assert_eq!(client.call(op::EXISTS, &wire::read("/a")).error, -101);
}

#[test]
fn keys_can_be_renewed_but_a_flood_of_renewals_ends_the_connection() {
    let (pki, server) = setup(|_| {});
    let mut client = Client::connect(server.secure, pki.client(Some("alice")));
    for _ in 0..50 {
        client.tls.refresh_traffic_keys().unwrap();
        assert_eq!(client.call(op::EXISTS, &wire::read("/")).error, 0);
    }
    for _ in 0..100 {
        client.tls.refresh_traffic_keys().unwrap();
    }
    let flood = client.encrypted();
    client.socket.write_all(&flood).unwrap();
    let mut rest = Vec::new();
    let _ = client.socket.read_to_end(&mut rest);
    let mut other = Client::connect(server.secure, pki.client(Some("bob")));
    assert_eq!(other.call(op::EXISTS, &wire::read("/")).error, 0);
}

#[test]
fn a_client_that_renews_its_keys_all_the_time_gets_short_turns() {
    const REQUESTS: usize = 4_000;
    let pki = Pki::create();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let mut client = Client::open(listener.local_addr().unwrap(), pki.client(Some("mallory")));
    let flood = thread::spawn(move || {
        client.send(b"");
        while client.tls.is_handshaking() {
            assert!(client.step());
        }
        for _ in 0..REQUESTS {
            client.tls.refresh_traffic_keys().unwrap();
            client.encrypt(b".");
        }
        let flood = client.encrypted();
        client.socket.write_all(&flood).unwrap();
        client
    });
    let (socket, _) = listener.accept().unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut socket = Stream::Socket(mio::net::TcpStream::from_std(socket));
    let (server, _) = ServerTls::load(tls_config(&pki).tls_settings()).unwrap();
    let mut tls = Tls::new(server.config(), Handshake::begin(&Arc::default())).unwrap();
    let mut buffer = vec![0; 64 * 1024];
    let (mut total, mut longest) = (0, 0);
    while total < REQUESTS {
        let received = tls.receive(&mut socket, false, &mut buffer).unwrap();
        assert!(!received.at_eof);
        tls.send(&mut socket, std::iter::empty(), 1).unwrap();
        total += received.bytes;
        longest = longest.max(received.bytes);
        thread::yield_now();
    }
    // 64 KiB from the socket contain 1,300 of them.
    assert!(longest < 500, "{longest} in one turn");
    drop(flood.join().unwrap());
}
