//! What slow and greedy clients of the admin server can't do.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use roo_testkit::text::assert_contains;
use roo_testkit::wait::{SHORT_TIMEOUT, WAIT_TIMEOUT, await_value, concurrently};

use crate::client::{LOGIN, Server, connect};

fn with_idle_timeout() -> Server {
    Server::start(|config| config.admin.idle_timeout = SHORT_TIMEOUT)
}

#[test]
fn an_idle_connection_and_a_slow_request_are_ended() {
    let server = with_idle_timeout();
    concurrently(["", "GET /livez HTTP/1.1\r\nHost: "], |begin| {
        let mut stream = connect(server.address);
        stream.write_all(begin.as_bytes()).unwrap();
        let mut rest = Vec::new();
        // The server may answer that it has waited too long.
        stream.read_to_end(&mut rest).unwrap();
        assert!(!rest.starts_with(b"HTTP/1.1 200"));
    });
}

#[test]
fn a_client_that_does_not_read_is_disconnected() {
    let server = with_idle_timeout();
    let mut writer = server.client();
    // More than the buffers of a connection hold.
    for node in 0..20 {
        let path = format!("/{node}");
        writer.create(&path, &[b'x'; 1_000_000]).unwrap();
    }
    let mut stream = connect(server.address);
    let request = format!("GET /commands/snapshot HTTP/1.1\r\nHost: localhost\r\n{LOGIN}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    // Only a closed connection refuses to take more.
    let write = || {
        // The server still answers others, and takes writes.
        assert_eq!(server.get("/livez").status, 200);
        writer.create("/more", b"").ok();
        stream.write(b"\r\n")
    };
    let refused = await_value("the connection ends", write, Result::is_err)
        .unwrap_err()
        .kind();
    assert!(matches!(
        refused,
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
    ));
}

#[test]
fn a_long_header_is_refused() {
    let server = Server::start(|_| {});
    let header = format!("X: {}\r\n", "x".repeat(100_000));
    let mut stream = connect(server.address);
    let request = format!("GET /livez HTTP/1.1\r\n{header}");
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(request.as_bytes());
    let mut response = [0; 12];
    let answered = stream.read_exact(&mut response);
    assert!(
        answered.is_err() || &response == b"HTTP/1.1 431",
        "{response:?}"
    );
    server.await_limit("http_header_size");
}

#[test]
fn long_arguments_of_a_command_are_refused() {
    let server = Server::start(|_| {});
    let response = server.send("POST", "/commands/shed", LOGIN, &vec![b' '; 64 * 1024 + 1]);
    assert_eq!(response.status, 400);
    server.await_limit("admin_request_size");
}

#[test]
fn crowds_of_slow_connections_do_not_keep_others_out() {
    let ask = b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n";
    let server = Server::start(|config| {
        // Longer than a client waits for an answer in this test.
        config.admin.idle_timeout = WAIT_TIMEOUT * 10;
    });
    for begin in [b"".as_slice(), &ask[..20], ask] {
        let connections = (0..200).map(|_| {
            let mut stream = connect(server.address);
            // The server may have closed it already.
            let _ = stream.write_all(begin);
            stream
        });
        let slow: Vec<_> = connections.collect();
        assert_eq!(server.get("/livez").status, 200);
        drop(slow);
    }
}

/// A server, and a snapshot of it that is larger than what a client must send at a time.
fn restorable(idle_timeout: Duration) -> (Server, Vec<u8>) {
    let server = Server::start(|config| {
        config.admin.idle_timeout = idle_timeout;
        config.admin.rate_limit = Duration::ZERO;
        config.admin.restore_enabled = Some(true);
    });
    let mut writer = server.client();
    writer.create("/large", &[b'x'; 1_000_000]).unwrap();
    let snapshot = server.request("GET", "/commands/snapshot", LOGIN).body;
    assert!(snapshot.len() > 1_000_000);
    (server, snapshot)
}

fn begin_restore(server: &Server, length: usize) -> TcpStream {
    let mut stream = connect(server.address);
    let head = format!(
        "POST /commands/restore HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\n\
         Content-Length: {length}\r\n{LOGIN}\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    let mut response = [0; 25];
    stream.read_exact(&mut response).unwrap();
    assert_eq!(&response, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream
}

#[test]
fn a_slow_upload_is_ended() {
    let (server, snapshot) = restorable(SHORT_TIMEOUT);
    let mut stream = begin_restore(&server, snapshot.len());
    let mut bytes = snapshot.iter();
    let write = || stream.write_all(&[*bytes.next().unwrap()]);
    await_value("the connection ends", write, Result::is_err).unwrap_err();
}

#[test]
fn an_upload_with_a_huge_record_is_refused_before_the_record_is_read() {
    let (server, snapshot) = restorable(WAIT_TIMEOUT);
    let huge = i32::MAX;
    // After the number of sessions: an ACL's scheme, a path, and a node's data.
    for numbers in [
        &[0, 1, 0, 1, 1, 31, huge][..],
        &[0, 0, huge, 0],
        &[0, 0, 0, huge],
    ] {
        let mut upload = snapshot[..16].to_vec();
        upload.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
        let response = server.send("POST", "/commands/restore", LOGIN, &upload);
        assert_contains(response.text(), "but the limit is 16777216");
    }
}

#[test]
fn uploads_do_not_keep_others_from_using_the_server() {
    let (server, snapshot) = restorable(WAIT_TIMEOUT);
    let _unfinished = begin_restore(&server, snapshot.len());
    let other = server.send("POST", "/commands/restore", LOGIN, b"x");
    assert_eq!(other.status, 409);
    assert!(other.text().contains("another restore is in progress"));
    for page in ["/metrics", "/commands/ruok"] {
        assert_eq!(server.get(page).status, 200);
    }
}
