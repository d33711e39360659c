//! Watches that a client sets again after it has reconnected.

use roo_proto::acl::PERM_ALL;
use roo_testkit::servers::four_letter_word;
use roo_testkit::text::assert_contains;
use roo_testkit::wire::{self, Encoder, op};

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
