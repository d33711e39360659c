//! The tree stores a long name once, so the server must never hold all paths below it at once.
#![cfg(target_os = "linux")]

use roo_testkit::wire::{self, Client, ConnectRequest, op};

use crate::support::process::{Server, standalone};

fn peak_mb(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.id())).unwrap();
    let mut words = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:");
    words.nth(1).unwrap().parse::<u64>().unwrap() / 1024
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "slow")]
fn a_session_below_a_long_name_ends_and_is_replayed_in_little_memory() {
    // The second start also loads most of the nodes from a snapshot.
    let (dir, server) = standalone(
        "forceSync=no\nsnapCount=400\nmemoryLimitBytes=176000000\nchangeHistoryBytes=4194304\n",
    );
    let connect =
        |server: &Server| Client::connect(server.address, &ConnectRequest::default()).unwrap();
    let mut client = connect(&server);
    let top = format!("/{}", "n".repeat(100_000));
    client.create(&top, b"").unwrap();
    // The paths of the ephemeral nodes take 40 MB, and so do those of their parents.
    for number in 0..400 {
        client.create(&format!("{top}/{number}"), b"").unwrap();
        let create = wire::create(&format!("{top}/{number}/e"), b"", wire::EPHEMERAL);
        assert_eq!(client.call(1, op::CREATE, &create).unwrap().error, 0);
    }
    let mut watcher = connect(&server);
    let recursive = wire::Encoder::new().text("/").int(1);
    assert_eq!(
        watcher.call(1, op::ADD_WATCH, &recursive.0).unwrap().error,
        0
    );
    let before = peak_mb(&server);
    let check = |server: Server, limit: u64| {
        let reply = connect(&server).call(1, op::EXISTS, &wire::read(&format!("{top}/0/e")));
        assert_eq!(
            reply.unwrap().error,
            roo_proto::error_code::ErrorCode::NO_NODE.0
        );
        let peak = peak_mb(&server);
        assert!(peak < limit, "{peak} MB, expected less than {limit}");
    };
    assert_eq!(client.call(2, op::CLOSE_SESSION, &[]).unwrap().error, 0);
    // The events fill an outbox of 11 MB, which the I/O thread then copies, and the allocator keeps the
    // blocks that the outbox has outgrown. That's still less than the paths.
    check(server, before + 38);
    check(Server::of(dir.path()), before + 25);
}
