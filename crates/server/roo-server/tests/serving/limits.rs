//! Limits that legitimate clients can reach: each has a setting, which its line in the log names.

use roo_proto::op_code;
use roo_testkit::log::await_log;
use roo_testkit::wire::{self, code, op};

use crate::client::{multi, serve, session, wait_for, watch};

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
    let (_server, address) = serve(|config| config.memory_limit_bytes = 500);
    let mut client = session(address);

    assert_eq!(watch(&mut client, "/a"), code::NO_NODE);
    assert_eq!(watch(&mut client, "/b"), code::THROTTLED_OP);
    assert_eq!(watch(&mut client, "/a"), code::NO_NODE, "it has this one");
    wait_for(address, "roo_watches", |n| n == 1);
    await_log("a fifth of memoryLimitBytes");
}

#[test]
fn the_events_that_wait_for_a_thread_are_limited() {
    let (_server, address) = serve(|config| config.io_thread_queue_max_bytes = 1000);
    let (mut watcher, path) = (session(address), format!("/{}", "a".repeat(1000)));
    watch(&mut watcher, &path);
    session(address).create(&path, b"").unwrap();
    assert!(watcher.receive().unwrap().is_none());
    await_log("ioThreadQueueMaxBytes");
}

#[test]
fn unread_replies_are_limited() {
    let (_server, address) = serve(|config| config.connection_write_queue_max_bytes = 1000);
    let mut client = session(address);
    client.create("/a", &vec![0; 1_000_000]).unwrap();
    let reads = multi(op::GET_DATA, &wire::read("/a"), 40);
    client.send(1, op_code::MULTI_READ, &reads).unwrap();
    wait_for(address, "roo_connection_write_queue_max", |n| n == 1);
    await_log("connectionWriteQueueMaxBytes");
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
