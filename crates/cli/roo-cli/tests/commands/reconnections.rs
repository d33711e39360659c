//! Which events a persistent watch gets after a reconnection, if its client is like Java's: only replies
//! raise its zxid.

use roo_testkit::cluster::Member;
use roo_testkit::session::Session;
use roo_testkit::wait::{LONG_TIMEOUT_MS, await_true};
use roo_testkit::wire::{Client, ConnectRequest, Encoder, op};

use crate::support::process::cluster;

/// Connects, restores a recursive watch, and returns the number of replayed events.
fn watch(server: &Member, request: &ConnectRequest, zxid: i64) -> (Client, usize) {
    let mut client = Client::connect(server.address(), request).unwrap();
    let lists = Encoder::new().long(zxid).int(0).int(0).int(0).int(0);
    client
        .send(-8, op::SET_WATCHES2, &lists.int(1).text("/w").0)
        .unwrap();
    let events = client.receive_until(-8).unwrap().len() - 1;
    (client, events)
}

#[test]
fn a_client_gets_no_event_twice_on_any_server() {
    let dir = tempfile::tempdir().unwrap();
    let servers = cluster(
        dir.path(),
        3,
        &["maxSessionTimeout=600000", "4lw.commands.whitelist=*"],
    );
    let create = |at: usize, path: &str| {
        let mut writer = Session::open_soon(servers[at].address()).unwrap();
        writer.create(path, b"").unwrap()
    };
    let (zxid, timeout) = (create(0, "/w"), LONG_TIMEOUT_MS);
    let (mut client, _) = watch(
        &servers[0],
        &ConnectRequest {
            timeout,
            ..ConnectRequest::default()
        },
        zxid,
    );
    let request = ConnectRequest {
        timeout,
        ..client.resumption()
    };
    let moves = [(0, 0), (0, 1), (1, 1), (1, 2), (2, 2), (2, 0)];
    for (from, to) in moves {
        create(from, &format!("/w/seen-{from}-{to}"));
        client.receive().unwrap().unwrap();
        let session = format!("{:#x}", client.session);
        drop(client);
        await_true("the server has noticed the disconnection", || {
            !roo_testkit::servers::four_letter_word(servers[from].address(), "cons")
                .unwrap()
                .contains(&session)
        });
        create(from, &format!("/w/missed-{from}-{to}"));
        let replayed;
        (client, replayed) = watch(&servers[to], &request, zxid);
        assert_eq!(replayed, 1, "from {from} to {to}");
    }
    // While the old connection is open, no server knows what the client has received.
    let mut open = vec![client];
    for (from, to) in moves {
        create(from, &format!("/w/unknown-{from}-{to}"));
        let (client, replayed) = watch(&servers[to], &request, zxid);
        assert_eq!(replayed, 0, "from {from} to {to}");
        open.push(client);
    }
}
