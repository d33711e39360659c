//! Limits for tenants: the subtrees of applications, and clients with certain identities.

use std::net::SocketAddr;
use std::time::Instant;

use roo_config::ServerConfig;
use roo_config::auth::DigestAlgorithm;
use roo_config::client_limits::ClientLimit;
use roo_proto::acl::Id;
use roo_proto::op_code;
use roo_proto::pages::PageRequest;
use roo_proto::quota::ServiceLimits;
use roo_proto::request::Request;
use roo_server::security::auth::digest_id;
use roo_testkit::wait::{LONG_TIMEOUT_MS, SHORT_TIMEOUT_MS};
use roo_testkit::wire::{self, Client, Encoder, code, op};

use crate::client::{
    await_log, call, log_in, metric, multi, next, serve, session_with, wait_for, watch,
};

fn enforcing(config: &mut ServerConfig) {
    config.enforce_quota = true;
    config.min_session_timeout_ms = SHORT_TIMEOUT_MS;
    config.max_session_timeout_ms = LONG_TIMEOUT_MS;
    config.tick_time_ms = 200;
    config.io_threads = 2;
}

fn session(address: SocketAddr) -> Client {
    session_with(address, LONG_TIMEOUT_MS)
}

/// Creates nodes at the top level, and limits what clients can do with the first one.
fn limit(address: SocketAddr, names: &[&str], limits: &str) {
    let mut client = session(address);
    for name in names {
        client.create(&format!("/{name}"), b"").unwrap();
    }
    let quota = format!("/zookeeper/quota/{}", names[0]);
    client.create(&quota, b"").unwrap();
    let limits_node = format!("{quota}/zookeeper_limits");
    client.create(&limits_node, limits.as_bytes()).unwrap();
    client.call(1, op::CLOSE_SESSION, &[]).unwrap();
}

/// Sends reads of a node without waiting for the replies.
fn pipeline(client: &mut Client, path: &str, count: i32) {
    let body = wire::read(path);
    let frames = (1..=count).flat_map(|xid| wire::packet(xid, op::GET_DATA, &body));
    client.send_raw(&frames.collect::<Vec<u8>>());
}

#[test]
fn a_greedy_client_gets_its_share_while_a_polite_one_gets_everything() {
    const REQUESTS: i32 = 3000;
    const RATE: u64 = 10;
    const GREEDY: usize = 4;
    let (_server, address) = serve(enforcing);
    let limits = format!("requestsPerSecond={RATE}");
    limit(address, &["greedy", "polite"], &limits);
    let began = Instant::now();
    let mut greedy: Vec<Client> = (0..GREEDY).map(|_| session(address)).collect();
    for client in &mut greedy {
        pipeline(client, "/greedy", REQUESTS);
    }
    wait_for(address, "roo_tenant_delayed_requests_/greedy", |n| n > 0);
    let mut polite = session(address);
    let read = wire::read("/polite");
    for _ in 0..REQUESTS {
        assert_eq!(call(&mut polite, op::GET_DATA, &read), code::OK);
    }
    let served = metric(address, "roo_tenant_requests_/greedy") as f64;
    let seconds = began.elapsed().as_secs_f64();
    // Each connection can always send a request per third of its session timeout. One more waits.
    let pings = GREEDY as f64 * (seconds * 3000.0 / f64::from(LONG_TIMEOUT_MS) + 2.0);
    let most = RATE as f64 * (seconds + 1.0) + pings;
    assert!(served <= most, "{served} of at most {most} in {seconds} s");
    assert!(served >= GREEDY as f64, "all of them continue");
}

#[test]
fn a_client_that_waits_longer_than_its_timeout_keeps_its_session() {
    let (_server, address) = serve(enforcing);
    limit(address, &["slow"], "requestsPerSecond=1");
    let mut client = session_with(address, SHORT_TIMEOUT_MS);
    // The first two are free, and the others wait for more than the timeout.
    pipeline(&mut client, "/slow", 10);
    for xid in 1..=10 {
        let reply = next(&mut client);
        assert_eq!((reply.xid, reply.error), (xid, code::OK));
    }
    assert!(
        metric(address, "roo_tenant_delay_ms_/slow") > u64::from(SHORT_TIMEOUT_MS.unsigned_abs())
    );
    // Writes wait in the same way, and pings don't.
    client
        .send(8, op::SET_DATA, &wire::set("/slow", b"1"))
        .unwrap();
    client.send(9, op::GET_DATA, &wire::read("/slow")).unwrap();
    assert_eq!([next(&mut client).xid, next(&mut client).xid], [8, 9]);
    for _ in 0..100 {
        assert_eq!(client.call(-2, op::PING, &[]).unwrap().error, code::OK);
    }
    assert!(metric(address, "stale_sessions_expired") < 1);
}

#[test]
fn renewals_of_a_lease_only_count_if_they_are_too_frequent() {
    let (_server, address) = serve(|config| {
        enforcing(config);
        config.client_limits = vec![ClientLimit {
            name: "everybody".into(),
            client: Id::new("world", "anyone"),
            limits: ServiceLimits {
                requests_per_second: Some(100),
                ..ServiceLimits::default()
            },
        }];
    });
    let mut client = session(address);
    // A check has the same fields as a deletion.
    let renewal = multi(op::CHECK, &wire::delete("/zookeeper"), 1);
    let frames = (1..=3).flat_map(|xid| wire::packet(xid, op::MULTI, &renewal));
    client.send_raw(&frames.collect::<Vec<u8>>());
    for _ in 0..3 {
        assert_eq!(next(&mut client).error, code::OK);
    }
    assert_eq!(metric(address, "roo_tenant_requests_everybody"), 2);
}

#[test]
fn the_connection_of_a_client_that_has_gone_does_not_wait_for_its_turn() {
    let (_server, address) = serve(enforcing);
    limit(address, &["slow"], "requestsPerSecond=1");
    let mut client = session(address);
    pipeline(&mut client, "/slow", 10_000);
    wait_for(address, "roo_tenant_delayed_requests_/slow", |n| n > 0);
    drop(client);
    // Only the connection that asks for the metric is left.
    wait_for(address, "num_alive_connections", |n| n <= 1);
    assert!(metric(address, "roo_tenant_requests_/slow") < 100);
}

#[test]
fn the_watches_of_a_subtree_are_limited_on_all_connections_together() {
    let (_server, address) = serve(enforcing);
    limit(address, &["app"], "watches=3");
    let (mut one, mut other) = (session(address), session(address));

    assert_eq!(watch(&mut one, "/app"), code::OK);
    assert_eq!(watch(&mut one, "/app/a"), code::NO_NODE);
    assert_eq!(watch(&mut other, "/app/a"), code::NO_NODE);
    assert_eq!(watch(&mut other, "/app/b"), code::SYSTEM_ERROR);
    assert_eq!(
        watch(&mut other, "/app/a"),
        code::NO_NODE,
        "it has this one"
    );
    assert_eq!(watch(&mut other, "/application"), code::NO_NODE);
    // A connection that has read this node can set several watches with one request.
    let announced = other.call(1, op::GET_DATA, &wire::read("/keeper/api_version"));
    assert_eq!(announced.unwrap().error, code::OK);
    let exists = |path: &'static str| Request::Exists {
        path: path.into(),
        watch: true,
    };
    let page = PageRequest {
        path: "/app".into(),
        watch: true,
        after: None,
        limit: 10,
    };
    for request in [
        Request::ChildrenPage(page),
        Request::KeeperMultiRead(vec![exists("/app/a"), exists("/app/b")]),
    ] {
        let mut body = Vec::new();
        request.encode_body(&mut body);
        assert_eq!(call(&mut other, request.op(), &body), code::SYSTEM_ERROR);
    }
    // Behind a write, the refusal comes in order.
    other
        .send(2, op::CREATE, &wire::create("/x", b"", 0))
        .unwrap();
    other
        .send(3, op::EXISTS, &wire::read_and_watch("/app/b"))
        .unwrap();
    let replies = [next(&mut other), next(&mut other)];
    assert_eq!(replies[1].zxid, replies[0].zxid);
    let replies = replies.map(|reply| (reply.xid, reply.error));
    assert_eq!(replies, [(2, code::OK), (3, code::SYSTEM_ERROR)]);
    // What a client registers again after a reconnection is accepted.
    let mut resumed = Client::connect(address, &session(address).resumption()).unwrap();
    let again = Encoder::new()
        .long(1 << 40)
        .int(0)
        .int(2)
        .text("/app/c")
        .text("/app/d");
    let again = again.int(0);
    assert_eq!(
        resumed.call(-8, op::SET_WATCHES, &again.0).unwrap().error,
        code::OK
    );
    wait_for(address, "roo_tenant_watches_/app", |n| n == 5);
    wait_for(address, "roo_tenant_watches_refused_/app", |n| n == 4);
    drop((other, resumed));
    wait_for(address, "roo_tenant_watches_/app", |n| n < 3);
    assert_eq!(watch(&mut one, "/app/b"), code::NO_NODE);
}

#[test]
fn limits_for_identities_come_and_go_with_the_configuration() {
    let super_digest = digest_id("super:test", DigestAlgorithm::Sha1);
    let (server, address) = serve(|config| {
        config.auth.super_digest = Some(super_digest);
    });
    let mut client = session(address);
    client.create("/a", b"").unwrap();

    assert_eq!(watch(&mut client, "/1"), code::NO_NODE);
    let limited = ClientLimit {
        name: "local".into(),
        client: Id::new("ip", "127.0.0.0/8"),
        limits: ServiceLimits {
            watches: Some(2),
            ..ServiceLimits::default()
        },
    };
    let with_limit = ServerConfig {
        client_limits: vec![limited],
        ..ServerConfig::default()
    };
    server.reload(&with_limit);
    assert_eq!(watch(&mut client, "/2"), code::NO_NODE);
    assert_eq!(watch(&mut client, "/3"), code::SYSTEM_ERROR);
    let mut other = session(address);
    assert_eq!(watch(&mut other, "/3"), code::SYSTEM_ERROR);
    log_in(&mut other, "super:test");
    assert_eq!(watch(&mut other, "/3"), code::NO_NODE);
    server.reload(&ServerConfig::default());
    assert_eq!(watch(&mut client, "/3"), code::NO_NODE);
}

/// Logs in as the only user who has any permission on `path`.
fn owner_of(address: SocketAddr, path: &str) -> Client {
    let mut owner = session(address);
    log_in(&mut owner, "ann:secret");
    let acl = wire::set_acl(path, &[(31, "auth", "")]);
    assert_eq!(call(&mut owner, op::SET_ACL, &acl), code::OK);
    owner
}

/// A setWatches request for a node that doesn't exist.
fn watch_again(path: &str) -> Vec<u8> {
    let again = Encoder::new().long(1 << 40).int(0).int(1).text(path);
    again.int(0).0
}

#[test]
fn the_requests_of_strangers_do_not_count_for_a_subtree() {
    let (_server, address) = serve(enforcing);
    limit(
        address,
        &["app"],
        "requestsPerSecond=100,bytesPerSecond=1000",
    );
    let (mut owner, mut stranger) = (owner_of(address, "/app"), session(address));
    let used = || ["requests", "bytes"].map(|it| metric(address, &format!("roo_tenant_{it}_/app")));
    let before = used();
    for path in ["/app", "/app/missing", "/ /app"] {
        let reads = multi(op::GET_DATA, &wire::read(path), 1000);
        assert_eq!(call(&mut stranger, op_code::MULTI_READ, &reads), code::OK);
        let writes = multi(op::SET_DATA, &wire::set(path, b"x"), 1000);
        call(&mut stranger, op::MULTI, &writes);
    }
    let too_many = multi(op::GET_DATA, &wire::read("/app"), 1001);
    let refused = call(&mut owner, op_code::MULTI_READ, &too_many);
    assert_eq!((refused, used()), (code::BAD_ARGUMENTS, before));
    assert_eq!(
        call(&mut owner, op::GET_DATA, &wire::read("/app")),
        code::OK
    );
    assert_eq!(used()[0], before[0] + 1);
    assert_eq!(metric(address, "roo_tenant_delayed_requests_/app"), 0);
}

#[test]
fn the_watches_of_strangers_do_not_count_for_a_subtree() {
    let (_server, address) = serve(enforcing);
    limit(address, &["app"], "watches=2");
    let (mut owner, mut stranger) = (owner_of(address, "/app"), session(address));

    for path in ["/app/a", "/app/b", "/app/c"] {
        assert_eq!(watch(&mut stranger, path), code::NO_NODE);
    }
    let persistent = Encoder::new().text("/app").int(0);
    assert_eq!(call(&mut stranger, op::ADD_WATCH, &persistent.0), code::OK);
    let again = watch_again("/app/d");
    assert_eq!(call(&mut stranger, op::SET_WATCHES, &again), code::OK);
    assert_eq!(watch(&mut owner, "/app/a"), code::NO_NODE);
    // New limits make the server count again.
    let limits = wire::set("/zookeeper/quota/app/zookeeper_limits", b"watches=3");
    assert_eq!(call(&mut owner, op::SET_DATA, &limits), code::OK);
    assert_eq!(watch(&mut owner, "/app/b"), code::NO_NODE);
    assert_eq!(watch(&mut owner, "/app/c"), code::NO_NODE);
    assert_eq!(watch(&mut owner, "/app/d"), code::SYSTEM_ERROR);
}

#[test]
fn watches_count_when_their_client_has_reconnected() {
    let (_server, address) = serve(enforcing);
    limit(address, &["app"], "watches=2");
    let mut client = session(address);
    let again = watch_again("/app/a");
    assert_eq!(call(&mut client, op::SET_WATCHES, &again), code::OK);
    wait_for(address, "roo_tenant_watches_/app", |n| n == 1);
}

#[test]
fn multis_do_not_get_around_a_rate() {
    let (_server, address) = serve(enforcing);
    limit(address, &["app"], "requestsPerSecond=10");
    let writes = |count| multi(op::SET_DATA, &wire::set("/app", b"x"), count);
    let mut client = session(address);
    for count in [6000, 101] {
        let refused = call(&mut client, op::MULTI, &writes(count));
        assert_eq!(refused, code::SYSTEM_ERROR);
    }
    assert_eq!(metric(address, "roo_tenant_requests_refused_/app"), 2);
    assert_eq!(call(&mut client, op::MULTI, &writes(100)), code::OK);
    assert_eq!(metric(address, "roo_tenant_requests_/app"), 102);
}

#[test]
fn a_large_request_is_refused_until_the_last_one_is_paid_for() {
    let (_server, address) = serve(enforcing);
    limit(address, &["app"], "bytesPerSecond=10");
    let mut client = session_with(address, SHORT_TIMEOUT_MS);
    // This takes the rate hours.
    let write = wire::set("/app", &vec![0; 500_000]);
    assert_eq!(call(&mut client, op::SET_DATA, &write), code::OK);
    assert_eq!(call(&mut client, op::SET_DATA, &write), code::SYSTEM_ERROR);
    let read = wire::read("/app");
    assert_eq!(call(&mut client, op::GET_DATA, &read), code::SYSTEM_ERROR);
    assert_eq!(call(&mut client, op::EXISTS, &read), code::OK);
    let limits = "/zookeeper/quota/app/zookeeper_limits";
    let raised = wire::set(limits, b"bytesPerSecond=1000000");
    assert_eq!(call(&mut client, op::SET_DATA, &raised), code::OK);
    assert_eq!(call(&mut client, op::GET_DATA, &read), code::OK);
}

#[test]
fn replies_to_reads_behind_a_write_are_charged() {
    let (_server, address) = serve(enforcing);
    limit(address, &["app", "other"], "bytesPerSecond=1000000");
    let mut client = session(address);
    client.create("/app/a", &[0; 10_000]).unwrap();
    let before = metric(address, "roo_tenant_bytes_/app");
    let write = wire::packet(1, op::SET_DATA, &wire::set("/other", b""));
    let read = wire::packet(2, op::GET_DATA, &wire::read("/app/a"));
    client.send_raw(&[write, read].concat());
    assert_eq!([next(&mut client).xid, next(&mut client).xid], [1, 2]);
    assert!(metric(address, "roo_tenant_bytes_/app") > before + 10_000);
}

#[test]
fn a_request_keeps_all_limits_that_apply_unless_it_is_the_superusers() {
    let super_digest = digest_id("super:test", DigestAlgorithm::Sha1);
    let (_server, address) = serve(|config| {
        enforcing(config);
        config.auth.super_digest = Some(super_digest);
        config.client_limits = vec![ClientLimit {
            name: "everybody".into(),
            client: Id::new("world", "anyone"),
            limits: ServiceLimits {
                requests_per_second: Some(100),
                ..ServiceLimits::default()
            },
        }];
    });
    limit(address, &["strict", "free"], "requestsPerSecond=10");
    let writes = |path, count| multi(op::SET_DATA, &wire::set(path, b""), count);
    let requests = [writes("/strict", 101), writes("/free", 1001)];
    let mut client = session(address);
    for request in &requests {
        assert_eq!(call(&mut client, op::MULTI, request), code::SYSTEM_ERROR);
    }
    await_log("refused a large request: a subtree is limited to requestsPerSecond=10");
    await_log("everybody is limited to requestsPerSecond=100");
    log_in(&mut client, "super:test");
    for request in &requests {
        assert_eq!(call(&mut client, op::MULTI, request), code::OK);
    }
}

#[test]
fn only_a_resumed_session_may_restore_more_watches_than_the_limit() {
    let (_server, address) = serve(enforcing);
    limit(address, &["app"], "watches=1");
    let restore = |client: &mut Client, path| call(client, op::SET_WATCHES, &watch_again(path));
    let (mut first, mut second) = (session(address), session(address));
    assert_eq!(restore(&mut first, "/app/a"), code::OK);
    assert_eq!(restore(&mut second, "/app/b"), code::SYSTEM_ERROR);
    wait_for(address, "roo_tenant_watches_/app", |n| n == 1);

    let mut resumed = Client::connect(address, &second.resumption()).unwrap();
    assert_eq!(restore(&mut resumed, "/app/b"), code::OK);
    assert_eq!(restore(&mut resumed, "/app/c"), code::SYSTEM_ERROR);
}

#[test]
fn readers_have_limits_of_their_own() {
    let (_server, address) = serve(enforcing);
    limit(address, &["app"], "watches=1");
    let (mut owner, mut reader) = (owner_of(address, "/app"), session(address));
    let acl = wire::set_acl("/app", &[(31, "auth", ""), (1, "world", "anyone")]);
    assert_eq!(call(&mut owner, op::SET_ACL, &acl), code::OK);
    for client in [&mut reader, &mut owner] {
        assert_eq!(watch(client, "/app/a"), code::NO_NODE);
        assert_eq!(watch(client, "/app/b"), code::SYSTEM_ERROR);
    }
    assert_eq!(metric(address, "roo_tenant_requests_readers:/app"), 2);
}
