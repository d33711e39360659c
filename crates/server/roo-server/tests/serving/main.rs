//! Tests a whole server through its sockets: the effects of its configuration, and its metrics.
#![allow(clippy::unwrap_used)]

mod admin;
mod administration;
mod audit;
mod backup;
mod client;
mod ensemble;
mod few_clients;
mod keeper;
mod limits;
mod logins;
mod metrics;
mod missing_logs;
mod new_servers;
mod remembered_ensemble;
mod restored_watches;
mod session_passwords;
mod storms;
mod stricter_reads;
mod tenants;
mod tls;
#[cfg(feature = "otlp")]
mod traces;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use roo_config::GroupCommit;
use roo_config::throttling::{ConnectionThrottle, RequestThrottle};
use roo_testkit::servers::four_letter_word;

use client::{Client, metric, serve, start, wait_for};
use roo_testkit::text::assert_contains;

/// The log is only synced, and writes only answered, once two writes are waiting.
const PAIRS: GroupCommit = GroupCommit {
    flush_delay: Duration::from_secs(3600),
    poll_time: Duration::from_secs(3600),
    max_batch: 2,
};

/// Two clients whose sessions are created by the same sync.
fn two_clients(address: SocketAddr) -> (Client, Client) {
    let (mut a, mut b) = (Client::connect(address), Client::connect(address));
    a.send_connect();
    b.send_connect();
    assert!(a.receive().is_some() && b.receive().is_some());
    (a, b)
}

#[test]
fn a_write_waits_for_its_batch() {
    let (_server, address) = serve(|config| config.group_commit = PAIRS);
    let (mut a, mut b) = two_clients(address);
    a.send_create(1, "/a");
    wait_for(address, "outstanding_requests", |n| n >= 1);
    assert!(a.is_silent(), "the batch is not full");
    b.send_create(1, "/b");
    assert_eq!((a.reply(), b.reply()), ((1, 0), (1, 0)));
}

#[test]
fn a_waiting_write_is_dropped_when_its_client_disconnects() {
    let (_server, address) = serve(|config| {
        config.group_commit = PAIRS;
        config.request_throttle = RequestThrottle {
            max_requests: 1,
            stall_time_ms: 1,
            ..RequestThrottle::default()
        };
    });
    let (mut a, mut b) = two_clients(address);
    a.send_create(1, "/a");
    wait_for(address, "outstanding_requests", |n| n >= 1);
    b.send_create(1, "/b");
    wait_for(address, "request_throttle_wait_count", |n| n >= 1);
    assert!(b.is_silent(), "it waits");
    b.hang_up();
    assert_eq!(b.receive(), None);
    wait_for(address, "stale_requests_dropped", |n| n == 1);
    assert!(a.is_silent(), "the batch is not full");
    // Another session's record fills the batch.
    let mut c = Client::connect(address);
    c.send_connect();
    assert_eq!(a.reply(), (1, 0));
    assert!(c.receive().is_some());
    c.send_exists(1, "/b", false);
    assert_eq!(c.reply(), (1, -101), "what was dropped is not there");
}

#[test]
fn a_write_that_waits_for_other_clients_is_served_in_turn() {
    let (_server, address) = serve(|config| {
        config.group_commit = PAIRS;
        config.request_throttle = RequestThrottle {
            max_requests: 1,
            stall_time_ms: 3_600_000,
            drop_stale: false,
            ..RequestThrottle::default()
        };
    });
    let (mut a, mut b) = two_clients(address);
    a.send_create(1, "/a");
    wait_for(address, "outstanding_requests", |n| n >= 1);
    b.send_create(1, "/b");
    wait_for(address, "request_throttle_wait_count", |n| n >= 1);
    // Each handshake fills a batch.
    Client::connect(address).send_connect();
    assert_eq!(a.reply(), (1, 0));
    wait_for(address, "outstanding_requests", |n| n >= 1);
    Client::connect(address).send_connect();
    assert_eq!(b.reply(), (1, 0));
}

#[test]
fn handshakes_without_a_token_are_refused_by_all_threads_together() {
    let (_server, address) = serve(|config| {
        config.io_threads = 2;
        config.connection_throttle = ConnectionThrottle {
            tokens: 2,
            fill_time_ms: 3_600_000,
            fill_count: 1,
            ..ConnectionThrottle::default()
        };
    });
    let answered = (0..4).filter(|_| {
        let mut client = Client::connect(address);
        client.send_connect();
        client.receive().is_some()
    });
    assert_eq!(answered.count(), 2);
    await_shown(
        address,
        &[
            ("connection_rejected", 2),
            ("cnt_connection_token_deficit", 4),
            ("sum_connection_token_deficit", 5),
            ("max_connection_token_deficit", 2),
        ],
    );
}

#[test]
fn an_empty_directory_needs_confirmation_where_data_is_expected() {
    let dir = tempfile::tempdir().unwrap();
    let expects_data = |config: &mut roo_config::ServerConfig| {
        config.db_autocreate = false;
    };
    let refused = start(dir.path(), expects_data).err().unwrap();
    assert_eq!(refused.exit_code(), 3);
    let text = refused.to_string();
    assert_contains(&text, "db.autocreate=false");
    let initialize = dir.path().join("initialize");
    fs::write(&initialize, "").unwrap();
    let (server, _) = start(dir.path(), expects_data).unwrap();
    server.stop();
    assert!(!initialize.exists(), "it counts for one start");
    let (server, _) = start(dir.path(), expects_data).unwrap();
    server.stop();
}

/// Waits for these lines of `mntr`.
/// A thread may count a request after the client has its reply.
fn await_shown(address: SocketAddr, lines: &[(&str, u64)]) {
    for (name, value) in lines {
        wait_for(address, name, |shown| shown == *value);
    }
}

#[test]
fn srst_does_not_count_itself() {
    let (_server, address) = serve(|_| {});
    for _ in 0..50 {
        assert_eq!(
            four_letter_word(address, "srst").unwrap(),
            "Server stats reset.\n"
        );
        let shown = four_letter_word(address, "srvr").unwrap();
        assert_contains(&shown, "\nReceived: 1\nSent: 1\n");
    }
}

#[test]
fn mntr_counts_every_stage_of_requests() {
    let dir = tempfile::tempdir().unwrap();
    let (server, address) = start(dir.path(), |_| {}).unwrap();
    let (mut a, mut b) = two_clients(address);
    for client in [&mut a, &mut b] {
        client.send_exists(1, "/app", true);
        assert_eq!(client.reply(), (1, -101));
    }
    a.send_create(2, "/app");
    b.receive().expect("the watch event");
    a.receive().expect("the watch event");
    assert_eq!(a.reply(), (2, 0));
    await_shown(
        address,
        &[
            ("cnt_readlatency", 2),
            // Two sessions and a node.
            ("cnt_updatelatency", 3),
            ("cnt_prep_processor_queue_time_ms", 1),
            ("cnt_request_throttle_queue_time_ms", 1),
            ("cnt_propagation_latency", 3),
            ("cnt_sync_processor_queue_time_ms", 3),
            ("cnt_sync_processor_queue_and_flush_time_ms", 3),
            ("sum_sync_processor_batch_size", 3),
            ("outstanding_changes_queued", 3),
            ("outstanding_changes_removed", 3),
            ("cnt_node_created_watch_count", 1),
            ("sum_node_created_watch_count", 2),
            ("cnt_node_deleted_watch_count", 0),
            // The path and its data.
            ("cnt_app_write_per_namespace", 1),
            ("sum_app_write_per_namespace", 8),
            ("cnt_dbinittime", 1),
            ("cnt_snapshottime", 1),
            ("cnt_startup_txns_loaded", 0),
            ("min_client_response_size", 16),
        ],
    );
    for name in ["fsynctime", "prep_process_time", "sync_process_time"] {
        assert!(metric(address, &format!("cnt_{name}")) >= 1, "{name}");
    }
    server.stop();
    let (server, address) = start(dir.path(), |_| {}).unwrap();
    await_shown(
        address,
        &[
            ("sum_startup_txns_loaded", 3),
            ("cnt_startup_snap_load_time", 1),
        ],
    );
    server.stop();
}

#[test]
fn sessions_that_expire_are_counted() {
    let (_server, address) = serve(|config| {
        config.tick_time_ms = 10;
        config.max_session_timeout_ms = 20;
        config.min_session_timeout_ms = 20;
    });
    let mut client = Client::session(address);
    assert_eq!(client.receive(), None, "it says nothing until it is closed");
    wait_for(address, "stale_sessions_expired", |n| n >= 1);
}

#[test]
fn connections_beyond_the_limit_are_refused() {
    let (_server, address) = serve(|_| {});
    let mut client = Client::session(address);
    let name = |n: u8| [vec![b'a' + n; 30_000], b":secret".to_vec()].concat();
    for (n, code) in [(0, 0), (1, 0), (2, -115)] {
        client.send_auth(&name(n));
        assert_eq!(client.reply(), (-4, code));
    }
    assert_eq!(client.receive(), None);
}

#[test]
fn percentiles_are_in_order_and_never_above_the_largest() {
    let (_server, address) = serve(|config| config.group_commit = PAIRS);
    let (mut a, mut b) = two_clients(address);
    for round in 0..20 {
        a.send_create(round, &format!("/a{round}"));
        b.send_create(round, &format!("/b{round}"));
        assert_eq!((a.reply(), b.reply()), ((round, 0), (round, 0)));
    }
    let shown = ["min", "p50", "p95", "p99", "p999", "max"]
        .map(|of| metric(address, &format!("{of}_updatelatency")));
    assert!(shown.is_sorted(), "{shown:?}");
}

#[test]
fn start_errors_give_the_reason_and_advice() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let refused = |data_dir: &Path, port: u16| {
        let error = start(data_dir, |config| {
            config.client_address.as_mut().unwrap().set_port(port);
        });
        let error = error.err().unwrap();
        (error.to_string(), error.exit_code())
    };
    let (server, address) = start(&path("used"), |_| {}).unwrap();
    fs::write(path("file"), "").unwrap();
    fs::create_dir_all(path("odd/myid")).unwrap();
    fs::create_dir(path("nameless")).unwrap();
    fs::write(path("nameless/myid"), "me").unwrap();
    let replace = "run `roo recover zoo.cfg`";
    // A second start writes a snapshot, which may contain all writes and make the log unnecessary.
    for (name, starts) in [("damaged", 1), ("cut", 2)] {
        for _ in 0..starts {
            let (server, address) = start(&path(name), |_| {}).unwrap();
            Client::session(address);
            server.stop();
        }
    }
    fs::write(path("damaged/version-2/log.1"), "no log").unwrap();
    fs::remove_file(path("cut/version-2/log.1")).unwrap();
    for entry in fs::read_dir(path("cut/version-2")).unwrap() {
        let file = entry.unwrap().path();
        if file.to_str().unwrap().contains("snapshot.") {
            let content = fs::read(&file).unwrap();
            fs::write(&file, &content[..content.len() / 2]).unwrap();
        }
    }
    let cases = [
        (
            path("other"),
            address.port(),
            "choose another clientPort",
            1,
        ),
        (path("used"), 0, "stop that server first", 3),
        (path("file"), 0, "make it writable", 3),
        (path("odd"), 0, "expected a file", 3),
        (path("nameless"), 0, "first line is \"me\"", 3),
        (path("damaged"), 0, replace, 3),
        (path("cut"), 0, "is truncated", 3),
    ];
    for (data_dir, port, advice, code) in cases {
        let (text, exit_code) = refused(&data_dir, port);
        assert!(text.contains(advice), "{advice} in {text}");
        assert_eq!(exit_code, code, "{text}");
        assert_eq!(text.lines().count(), 1, "{text}");
    }
    server.stop();
}

#[test]
fn clients_are_shown_by_the_addresses_that_apache_shows() {
    let everywhere = |config: &mut roo_config::ServerConfig| {
        config.client_address = Some((std::net::Ipv6Addr::UNSPECIFIED, 0).into());
    };
    let (_server, address) = serve(everywhere);
    for (host, shown) in [("127.0.0.1", "/127.0.0.1:"), ("::1", "/[0:0:0:0:0:0:0:1]:")] {
        let host: std::net::IpAddr = host.parse().unwrap();
        let address = (host, address.port()).into();
        for (name, before) in [("cons", " "), ("stat", " "), ("dump", "\tip: ")] {
            let response = format!("\n{}", four_letter_word(address, name).unwrap());
            let line = format!("\n{before}{shown}");
            assert!(response.contains(&line), "{response}");
        }
    }
}
