//! Limits that legitimate clients can reach: each has a setting, which its line in the log names.

use roo_proto::op_code;
use roo_testkit::servers::four_letter_word;
use roo_testkit::wire::{self, code, op};

use crate::client::{await_log, call, multi, serve, session, wait_for, watch};

#[test]
fn the_size_of_a_multi_read_is_limited() {
    let (_server, address) = serve(|config| {
        config.multi_read_max_ops = 3;
        config.multi_read_max_bytes = 20;
    });
    let mut client = session(address);
    client.create("/a", &[0; 10]).unwrap();
    let mut read = |path, count| {
        let reads = multi(op::GET_DATA, &wire::read(path), count);
        client.call(1, op_code::MULTI_READ, &reads).unwrap().error
    };
    assert_eq!([read("/", 3), read("/a", 2)], [code::OK; 2]);
    assert_eq!([read("/", 4), read("/a", 3)], [code::BAD_ARGUMENTS; 2]);
    wait_for(address, "roo_large_reads", |n| n == 2);
    await_log("multiRead.maxOps");
}

#[test]
fn the_watches_of_a_connection_are_limited() {
    let (_server, address) = serve(|config| config.memory.watches = 200);
    let mut client = session(address);

    assert_eq!(watch(&mut client, "/a"), code::NO_NODE);
    assert_eq!(watch(&mut client, "/b"), code::SYSTEM_ERROR);
    assert_eq!(watch(&mut client, "/a"), code::NO_NODE, "it has this one");
    wait_for(address, "roo_watches", |n| n == 1);
    await_log("their share of memoryLimitBytes");
}

#[test]
fn the_events_that_wait_for_a_thread_are_limited() {
    let (_server, address) = serve(|config| config.memory.outbox = 1000);
    let (mut watcher, path) = (session(address), format!("/{}", "a".repeat(3000)));
    let mut writer = session(address);
    writer.create(&path, b"").unwrap();
    watch(&mut watcher, &path);
    watcher
        .call(1, op::GET_CHILDREN, &wire::read_and_watch("/"))
        .unwrap();
    writer.call(1, op::DELETE, &wire::delete(&path)).unwrap();
    while watcher.receive().unwrap().is_some() {}
    await_log("wait for its thread");
}

#[test]
fn unread_replies_are_limited() {
    let (_server, address) = serve(|config| config.memory.unread_output = 1000);
    let mut client = session(address);
    client.create("/a", &vec![0; 1_000_000]).unwrap();
    let reads = multi(op::GET_DATA, &wire::read("/a"), 40);
    client.send(1, op_code::MULTI_READ, &reads).unwrap();
    wait_for(address, "roo_connection_write_queue_max", |n| n == 1);
    await_log("its unread replies");
}

#[test]
fn the_number_of_subtrees_with_rates_is_limited() {
    let (_server, address) = serve(|config| {
        config.enforce_quota = true;
        config.max_tenant_subtrees = 1;
    });
    let mut client = session(address);
    for quota in ["/zookeeper/quota/a", "/zookeeper/quota/b"] {
        client.create(quota, b"").unwrap();
        let limits = format!("{quota}/zookeeper_limits");
        client.create(&limits, b"watches=1").unwrap();
    }
    wait_for(address, "roo_tenant_subtrees", |n| n == 1);
    await_log("maxTenantSubtrees");
}

#[test]
fn a_long_handshake_is_refused_before_it_arrives() {
    let (_server, address) = serve(|_| {});
    let mut stranger = wire::Client::open(address).unwrap();
    stranger.send_raw(&1_000_000_i32.to_be_bytes());
    wait_for(address, "roo_jute_max_buffer", |n| n == 1);
    assert!(stranger.receive().unwrap().is_none());
}

#[test]
fn the_children_of_a_full_tree_can_be_listed_by_one_client_at_a_time() {
    let (_server, address) = serve(|config| {
        let memory = &mut config.memory;
        (memory.tree, memory.connections) = (24 << 20, 6 << 20);
        (memory.reply, memory.unread_output) = (1 << 20, 1 << 20);
        config.change_history_bytes = 0;
    });
    let mut client = session(address);
    let create = wire::create(&format!("/{}", "n".repeat(100_000)), b"", 2);
    while call(&mut client, op::CREATE, &create) == code::OK {}
    let mut slow = session(address);
    let list = |client: &mut wire::Client| call(client, op::GET_CHILDREN, &wire::read("/"));
    slow.send(1, op::GET_CHILDREN, &wire::read("/")).unwrap();
    // This request waits behind the unread list.
    slow.send(2, op::EXISTS, &wire::read("/")).unwrap();
    wait_for(address, "roo_connection_write_queue", |n| n > 0);
    assert_eq!(list(&mut client), code::MARSHALLING_ERROR);
    await_log("refused to list the children of a node:");
    assert!(slow.reply_to(1).unwrap().body.len() > 11 << 20);
    slow.reply_to(2).unwrap();
    assert_eq!(list(&mut client), code::OK);
}

#[test]
fn large_writes_wait_for_each_other_and_keep_their_order() {
    let (_server, address) =
        serve(|config| (config.memory.large_writes, config.io_threads) = (1, 2));
    let set = |xid| wire::packet(xid, op::SET_DATA, &wire::set("/", &[0; 5000]));
    let mut clients = Vec::from_iter((0..4).map(|_| session(address)));
    for client in &mut clients {
        client.send_raw(&Vec::from_iter((1..=10).flat_map(set)));
    }
    drop(clients.pop());
    for client in &mut clients {
        assert!((1..=10).all(|xid| client.reply_to(xid).unwrap().error == code::OK));
    }
    wait_for(address, "roo_large_writes", |n| n > 0);
}

/// A copy of the events for each watcher would take 60 MB.
#[test]
fn the_end_of_a_large_session_is_atomic_and_its_events_are_shared() {
    const NODES: usize = 10_000;
    let (_server, address) =
        serve(|config| (config.memory.connections, config.memory.tree) = (8 << 20, 24 << 20));
    let (mut owner, create) = (
        session(address),
        wire::create(&format!("/{}", "n".repeat(80)), b"", 3),
    );
    for _ in 0..10 {
        assert_eq!(
            call(
                &mut owner,
                op::MULTI,
                &multi(op::CREATE, &create, NODES / 10)
            ),
            code::OK
        );
    }
    let mut watchers = Vec::from_iter((0..50).map(|_| session(address)));
    for watcher in &mut watchers {
        assert_eq!(
            call(
                watcher,
                op::ADD_WATCH,
                &wire::Encoder::new().text("/").int(1).0
            ),
            code::OK
        );
    }
    owner.send(1, op::CLOSE_SESSION, &[]).unwrap();
    for watcher in &mut watchers {
        // The first event arrives while most nodes still exist.
        watcher.receive().unwrap().unwrap();
        watcher.send(1, op::EXISTS, &wire::read("/")).unwrap();
        assert_eq!(
            watcher.receive_until(1).unwrap().len(),
            NODES,
            "the other events, and the reply"
        );
    }
}

#[test]
fn a_burst_of_large_requests_waits_in_the_sockets() {
    let (_server, address) =
        serve(|config| config.memory = roo_base::memory::MemoryBudget::new(128 << 20, 1 << 20));
    let set = &wire::set("/", &vec![0; 1_000_000]);
    let clients = Vec::from_iter((0..40).map(|_| session(address)));
    std::thread::scope(|scope| {
        for mut client in clients {
            scope.spawn(move || assert_eq!(call(&mut client, op::SET_DATA, set), code::OK));
        }
    });
}

#[test]
fn sessions_that_are_left_open_are_limited() {
    let (_server, address) =
        serve(|config| (config.memory.abandoned_sessions, config.io_threads) = (1024, 1));
    for _ in 0..20 {
        assert_eq!(
            call(&mut session(address), op::CLOSE_SESSION, &[]),
            code::OK
        );
    }
    let first = session(address);
    let mut request = wire::ConnectRequest::default();
    assert!((0..50).any(|_| session(address).session == 0));
    await_log("too many sessions open");
    (request.session, request.password) = (first.session, first.password);
    assert_eq!(
        wire::Client::connect(address, &request).unwrap().session,
        request.session
    );
}

#[test]
fn a_connection_no_longer_counts_once_its_client_has_seen_it_end() {
    let (_server, address) = serve(|config| (config.max_client_cnxns, config.io_threads) = (1, 2));
    for _ in 0..500 {
        let connections = four_letter_word(address, "cons").unwrap();
        assert_eq!(connections.trim().lines().count(), 1, "{connections}");
    }
}
