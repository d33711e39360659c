//! Fills the queues of the threads that answer operators.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use roo_os::process::raise_descriptor_limit;
use roo_proto::op_code;
use roo_testkit::wait::{LONG_TIMEOUT, LONG_TIMEOUT_MS, await_true};
use roo_testkit::wire::{self, Client, ConnectRequest, Encoder, code, op};

use super::{ADMIN_QUEUE, FOUR_LETTER_QUEUE};
use crate::testing::TestServer;

/// How many more requests are sent than a queue holds. The blocked thread may take one out of the
/// queue, so one or two are refused.
const EXCESS: usize = 2;

/// Starts a server that accepts any number of clients, and doesn't time them out.
fn start() -> TestServer {
    TestServer::start(|config| {
        config.is_temporary = true;
        config.max_client_cnxns = 0;
        config.min_session_timeout_ms = LONG_TIMEOUT_MS;
        config.max_session_timeout_ms = LONG_TIMEOUT_MS;
        config.sessionless_cnxn_timeout_ms = LONG_TIMEOUT.as_secs() * 1000;
    })
}

fn session(server: &TestServer) -> Client {
    Client::connect(server.address, &ConnectRequest::default()).unwrap()
}

/// Sends `request` from each client, and blocks the answering thread until a refusal is counted.
///
/// That thread locks the configuration for each request. The I/O thread needs the lock in its first
/// round, so it must have served a client before.
fn overflow(server: &TestServer, clients: &mut [Client], request: &[u8], counter: &AtomicU64) {
    let _config = server.shared.config.lock();
    for client in clients {
        client.send_raw(request);
    }
    await_true("a request is refused", || {
        counter.load(Ordering::Relaxed) > 0
    });
}

#[test]
fn a_full_admin_queue_throttles_requests_and_keeps_their_connections() {
    let server = start();
    let counter = &server.shared.stats.counters.admin_queue;
    let mut clients: Vec<Client> = (0..ADMIN_QUEUE + EXCESS)
        .map(|_| session(&server))
        .collect();
    let ruok = Encoder::new().text("ruok").int(0).0;
    let request = wire::packet(1, op_code::ADMIN, &ruok);
    overflow(&server, &mut clients, &request, counter);

    let mut refused = Vec::new();
    for mut client in clients {
        match client.reply_to(1).unwrap().error {
            code::THROTTLED_OP => refused.push(client),
            error => assert_eq!(error, code::OK),
        }
    }
    assert!((1..=EXCESS).contains(&refused.len()), "{refused:?}");
    // The queue is empty again.
    for client in &mut refused {
        let reply = client.call(2, op_code::ADMIN, &ruok).unwrap();
        assert_eq!(reply.error, code::OK);
    }
    assert_eq!(counter.load(Ordering::Relaxed), refused.len() as u64);
}

#[test]
fn a_full_queue_of_four_letter_words_closes_connections_without_an_answer() {
    // Both ends of every connection are in this process.
    raise_descriptor_limit().unwrap();
    let server = start();
    let counter = &server.shared.stats.counters.four_letter_queue;
    let mut other = session(&server);
    let mut clients = Vec::new();
    for _ in 0..FOUR_LETTER_QUEUE + EXCESS {
        clients.push(Client::open(server.address).unwrap());
        // Keep in step with the I/O thread, since the system's listen backlog may be short.
        other.call(-2, op::PING, &[]).unwrap();
    }
    overflow(&server, &mut clients, b"ruok", counter);

    let mut refused: usize = 0;
    for client in clients {
        match io::read_to_string(client.stream).unwrap().as_str() {
            "" => refused += 1,
            answer => assert_eq!(answer, "imok"),
        }
    }
    assert!((1..=EXCESS).contains(&refused), "{refused} were refused");
    assert_eq!(counter.load(Ordering::Relaxed), refused as u64);
}
