//! Watches that a client sets again after it has reconnected.

use std::net::SocketAddr;

use roo_proto::acl::PERM_ALL;
use roo_testkit::servers::four_letter_word;
use roo_testkit::text::assert_contains;
use roo_testkit::wire::{self, ConnectRequest, Encoder, Reply, op};

use crate::client::{log_in, serve, session};

/// Sets a watch of each kind that can miss an event, and returns how many events arrive.
fn missed_events(client: &mut wire::Client, path: &str) -> usize {
    let mut body = Encoder::new().long(0);
    for _ in 0..3 {
        body = body.int(1).text(path);
    }
    let body = body.int(0).int(0);
    client.send(1, op::SET_WATCHES2, &body.0).unwrap();
    client.receive_until(1).unwrap().len() - 1
}

#[test]
fn missed_events_need_permission_to_read_the_node() {
    let (_server, address) = serve(|_| {});
    let mut owner = session(address);
    log_in(&mut owner, "owner:secret");
    let node = Encoder::new().text("/secret").buffer(None);
    let node = node.int(1).int(PERM_ALL).text("auth").text("").int(0);
    assert_eq!(owner.call(1, op::CREATE, &node.0).unwrap().error, 0);
    assert_eq!(missed_events(&mut owner, "/secret"), 3);
    let mut stranger = session(address);
    assert_eq!(missed_events(&mut stranger, "/secret"), 0);
    assert_eq!(missed_events(&mut stranger, "/missing"), 2);
}

#[test]
fn cons_tells_the_two_operations_apart() {
    let (_server, address) = serve(|_| {});
    let mut client = session(address);
    missed_events(&mut client, "/missing");
    let connections = four_letter_word(address, "cons").unwrap();
    assert_contains(&connections, "lop=STW2");
}

#[test]
fn a_long_list_takes_several_turns_and_doesnt_affect_the_next_one() {
    let (_server, address) = serve(|_| {});
    let mut client = session(address);
    let body = Encoder::new().long(0).int(10_000);
    let body = (0..10_000).fold(body, |body, n| body.text(&format!("/{n}")));
    let body = body.int(0).int(0).int(0).int(0);
    client.send(1, op::SET_WATCHES2, &body.0).unwrap();
    assert_eq!(client.receive_until(1).unwrap().len(), 10_001);
    assert_eq!(missed_events(&mut client, "/missing"), 2);
}

/// Creates a node, and returns the zxid of that change.
fn create(client: &mut wire::Client, path: &str) -> i64 {
    let reply = client.call(1, op::CREATE, &wire::create(path, b"", 0));
    reply.unwrap().zxid
}

fn connect_after(address: SocketAddr, last_zxid: i64) -> wire::Client {
    let handshake = ConnectRequest {
        last_zxid,
        ..ConnectRequest::default()
    };
    wire::Client::connect(address, &handshake).unwrap()
}

/// Restores a persistent watch. Returns the zxids of all packets up to the reply.
fn restore(client: &mut wire::Client, path: &str, relative_zxid: i64) -> Vec<i64> {
    let body = Encoder::new().long(relative_zxid).int(0).int(0).int(0);
    let body = body.int(1).text(path).int(0);
    client.send(9, op::SET_WATCHES2, &body.0).unwrap();
    let frames = client.receive_until(9).unwrap();
    frames
        .iter()
        .map(|it| Reply::read(it).unwrap().zxid)
        .collect()
}

#[test]
fn the_reply_keeps_the_zxid_of_a_request_that_was_sent_first() {
    let (_server, address) = serve(|_| {});
    let mut writer = session(address);
    let [seen, missed] = ["/seen", "/missed"].map(|path| create(&mut writer, path));
    for (op, body) in [
        (op::PING, Vec::new()),
        (op::EXISTS, wire::read("/none")),
        (op::GET_DATA, wire::read("/seen")),
        (op::GET_CHILDREN, wire::read("/")),
        (op::SET_DATA, wire::set("/seen", b"")),
    ] {
        let mut client = connect_after(address, seen);
        client.send(1, op, &body).unwrap();
        let zxids = restore(&mut client, "/missed", seen);
        assert!(zxids[0] > missed, "operation {op}");
        assert_eq!(zxids[1..], [missed, zxids[0]], "operation {op}");
    }
    // go-zookeeper may send a setWatches that it had queued for an earlier connection.
    let mut client = connect_after(address, missed);
    assert_eq!(restore(&mut client, "/none", seen), [missed]);
}

#[test]
fn events_survive_a_disconnection_between_two_parts_of_a_list() {
    let (_server, address) = serve(|_| {});
    let mut writer = session(address);
    let [seen, b, a] = ["/seen", "/b", "/a"].map(|path| create(&mut writer, path));
    let mut client = connect_after(address, seen);
    assert_eq!(restore(&mut client, "/a", seen), [a, seen]);
    let mut client = connect_after(address, seen);
    assert_eq!(restore(&mut client, "/a", seen), [a, seen]);
    assert_eq!(restore(&mut client, "/b", seen), [b, seen]);
}
