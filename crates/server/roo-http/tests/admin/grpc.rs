//! The gRPC service, which shares the port with everything else.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use crate::client::await_log;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::{Body, Frame};
use hyper::client::conn::http2::{Builder, SendRequest, handshake};
use hyper::header::HeaderMap;
use hyper_util::rt::{TokioExecutor, TokioIo};
use roo_base::limits;
use roo_testkit::wait::{SHORT_TIMEOUT, WAIT_TIMEOUT};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::{Server, large_data};

async fn connect(server: &Server) -> SendRequest<Full<Bytes>> {
    let socket = TcpStream::connect(server.address).await.unwrap();
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(socket))
        .await
        .unwrap();
    tokio::spawn(connection);
    sender
}

/// A client that takes no data, but answers pings.
async fn connect_stalled(server: &Server) -> SendRequest<Full<Bytes>> {
    let socket = TcpStream::connect(server.address).await.unwrap();
    let mut builder = Builder::new(TokioExecutor::new());
    builder.initial_stream_window_size(0);
    let (sender, connection) = builder.handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    sender
}

/// Sends a message and returns the first one of the answer, with the trailers.
async fn call(
    sender: &mut SendRequest<Full<Bytes>>,
    method: &str,
    message: &[u8],
) -> (Vec<u8>, HeaderMap) {
    call_with(sender, method, &[message], ("te", "trailers")).await
}

async fn call_with(
    sender: &mut SendRequest<Full<Bytes>>,
    method: &str,
    messages: &[&[u8]],
    header: (&str, &str),
) -> (Vec<u8>, HeaderMap) {
    let mut body = Vec::new();
    for message in messages {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        body.extend([&[0], &length[..], message].concat());
    }
    let request = Request::post(format!("http://localhost/{method}"))
        .header("content-type", "application/grpc")
        .header(header.0, header.1)
        .body(Full::from(body))
        .unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    // Clients of gRPC don't look at anything else in an answer with another status.
    assert_eq!(head.status, 200);
    let response = body.collect().await.unwrap();
    // An answer without a message has everything in its head.
    let trailers = response.trailers().cloned().unwrap_or(head.headers);
    let message = response.to_bytes().get(5..).unwrap_or_default().to_vec();
    (message, trailers)
}

#[tokio::test]
async fn calls_and_health_checks_are_answered() {
    let server = Server::start(|_| {});
    let mut sender = connect(&server).await;
    let (health, status) = call(&mut sender, "grpc.health.v1.Health/Check", &[]).await;
    assert_eq!(
        (health.as_slice(), &status["grpc-status"]),
        (&[8, 1][..], &"0".parse().unwrap())
    );
    let service = "rookeeper.v1.ZooKeeper";
    // Tools ask for the names of all services.
    let reflection = "grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let (names, _) = call(&mut sender, reflection, b"\x3a\x01*").await;
    let names = String::from_utf8_lossy(&names);
    for name in [service, "grpc.health.v1.Health"] {
        assert!(names.contains(name), "{names:?}");
    }
    // The service would keep a buffer for a large request.
    let long_host = [&b"\x3a\x01*\x0a\x90\x4e"[..], &[b'a'; 10_000]].concat();
    assert_eq!(call(&mut sender, reflection, &long_host).await.0, b"");
    let (ids, status) = call(&mut sender, &format!("{service}/WhoAmI"), &[]).await;
    assert!(String::from_utf8_lossy(&ids).contains("127.0.0.1"));
    assert_eq!(status["grpc-status"], "0");
    // The first field is the path.
    let (_, status) = call(&mut sender, &format!("{service}/Get"), b"\x0a\x02/a").await;
    assert_eq!(
        (&status["grpc-status"], &status["zookeeper-error"]),
        (&"5".parse().unwrap(), &"NO_NODE".parse().unwrap())
    );
    // The client opens a session and leaves.
    let session = format!("{service}/Session");
    let (opened, _) = call(&mut sender, &session, b"\x08\x01\x12\x00").await;
    assert!(opened.starts_with(b"\x08\x01\x1a"), "{opened:?}");
    // Other pages are there, too.
    let request = Request::get("http://localhost/livez").body(Full::default());
    let alive = sender.send_request(request.unwrap()).await.unwrap();
    assert_eq!(alive.status(), 200);
    assert_eq!(server.get("/livez").status, 200);
}

#[tokio::test]
async fn a_watch_streams_its_events() {
    let server = Server::start(|_| {});
    let request = Request::post("http://localhost/rookeeper.v1.ZooKeeper/Watch");
    let request = request.body(Full::from(&b"\0\0\0\0\x04\x0a\x02/a"[..]));
    let mut sender = connect(&server).await;
    let mut events = sender.send_request(request.unwrap()).await.unwrap();
    let mut next = async || events.frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!(next().await[5..], *b"\x12\x02/a");
    server.send("PUT", "/v1/nodes/a", "", b"");
    assert!(next().await[5..].starts_with(b"\x08\x01\x12\x02/a"));
}

#[tokio::test]
async fn a_feed_streams_a_listing_and_changes() {
    let server = Server::start(|_| {});
    let method = "rookeeper.v1.ZooKeeper/Feed";
    let request = Request::post(format!("http://localhost/{method}"));
    let request = request.body(Full::from(&b"\0\0\0\0\x04\x0a\x02/a"[..]));
    let mut sender = connect(&server).await;
    let mut events = sender.send_request(request.unwrap()).await.unwrap();
    let mut next = async || events.frame().await.unwrap().unwrap().into_data().unwrap();
    // The listing is empty, and ends with its position.
    assert_eq!(next().await[5..], *b"\x0a\x00");
    assert_eq!(next().await[5], 0x1a);
    server.send("PUT", "/v1/nodes/a", "", b"value");
    while !next().await.windows(5).any(|part| part == b"value") {}
    let unknown = b"\x0a\x02/a\x12\x0c0x7700000000";
    let (_, status) = call(&mut sender, method, unknown).await;
    assert_eq!(status["grpc-status"], "11");
    assert_eq!(status["zookeeper-error"], "HISTORY_GONE");
}

#[tokio::test]
async fn a_watch_does_not_keep_the_memory_of_its_request() {
    let server = Server::start(|config| config.jute_max_buffer = 63 << 20);
    let mut sender = connect(&server).await;
    // With 100 MiB in a field that the server doesn't know.
    let watch = b"\x08\x02\x72\x04\x0a\x02/a\xa2\x06\x80\x80\x80\x32";
    let watch = [&watch[..], &vec![0; 100 << 20]].concat();
    // One more than there is memory for.
    let messages = [b"\x08\x01\x12\x00", &watch[..], &watch, &watch];
    let method = "rookeeper.v1.ZooKeeper/Session";
    let (_, status) = call_with(&mut sender, method, &messages, ("te", "trailers")).await;
    assert_eq!(status["grpc-status"], "0");
}

#[tokio::test]
async fn a_refused_call_says_why() {
    let reason = |status: &HeaderMap| {
        ["grpc-status", "zookeeper-error"].map(|name| status[name].to_str().unwrap().to_owned())
    };
    for method in ["WhoAmI", "Session"].map(|name| format!("rookeeper.v1.ZooKeeper/{name}")) {
        let server = Server::start(|_| {});
        let mut sender = connect(&server).await;
        let wrong = ("authorization", "Basic ?");
        let (_, status) = call_with(&mut sender, &method, &[&[]], wrong).await;
        assert_eq!(reason(&status), ["16", "AUTH_FAILED"]);
        assert!(
            status["grpc-message"]
                .to_str()
                .unwrap()
                .contains("password")
        );
        let proxy = ("x-forwarded-for", "10.0.0.1");
        let (_, status) = call_with(&mut sender, &method, &[&[]], proxy).await;
        assert_eq!(reason(&status), ["7", "NO_AUTH"]);

        let server = Server::start(|config| config.admin.api = Some(false));
        let mut sender = connect(&server).await;
        let (_, status) = call(&mut sender, &method, &[]).await;
        assert_eq!(reason(&status), ["12", "UNIMPLEMENTED"]);
    }
}

#[tokio::test]
async fn an_answer_that_is_not_read_ends_the_connection() {
    let server = Server::start(|config| config.admin.idle_timeout = SHORT_TIMEOUT);
    let mut sender = connect_stalled(&server).await;
    let request = Request::get("http://localhost/metrics").body(Full::default());
    let response = sender.send_request(request.unwrap()).await.unwrap();
    let read = timeout(WAIT_TIMEOUT, response.into_body().collect()).await;
    assert!(read.expect("the server waits for ever").is_err());
}

#[tokio::test]
async fn answers_that_are_not_read_do_not_delay_others() {
    let server = Server::start(|config| {
        config.admin.idle_timeout = WAIT_TIMEOUT * 10;
        config.jute_max_buffer = 63 << 20;
    });
    let mut writer = server.client();
    writer.create("/large", &large_data()).unwrap();
    let mut stalled = connect_stalled(&server).await;
    // One more than there is memory for. The last one ends with the connection.
    let mut responses = Vec::new();
    for _ in 0..5 {
        let request = Request::get("http://localhost/v1/nodes/large").body(Full::default());
        responses.push(stalled.send_request(request.unwrap()).await);
    }
    assert!(responses.iter().any(Result::is_err));
    assert_eq!(server.get("/commands/monitor").status, 200);
}

/// A field with a message in it.
fn field(number: u8, message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap();
    // Always in three bytes.
    let groups = [length | 128, length >> 7 | 128, length >> 14];
    let length = groups.map(|group| group.to_le_bytes()[0]);
    [&[number << 3 | 2], &length[..], message].concat()
}

#[tokio::test]
async fn requests_with_impossibly_long_lists_are_not_decoded() {
    let server = Server::start(|_| {});
    let mut sender = connect(&server).await;
    let many = |number: u8| [number << 3 | 2, 0].repeat(100_000);
    let in_change = field(1, &field(1, &many(5)));
    for (method, message) in [
        ("Multi", many(1)),
        ("Multi", in_change.clone()),
        ("Create", many(5)),
        ("SetAcl", many(2)),
        ("Session", field(12, &in_change)),
    ] {
        let path = format!("rookeeper.v1.ZooKeeper/{method}");
        let (_, status) = call(&mut sender, &path, &message).await;
        let why = status["grpc-message"].to_str().unwrap();
        assert!(why.contains("lists"), "{method}: {why}");
        assert_eq!(status["grpc-status"], "8");
    }
    // A long multi that the server can take.
    let checks = field(1, &field(4, b"\x0a\x01/")).repeat(10_000);
    let (_, status) = call(&mut sender, "rookeeper.v1.ZooKeeper/Multi", &checks).await;
    assert_eq!(status["grpc-status"], "0");
    let nested = format!("{{\"changes\":[{}{{}}]}}", "{},".repeat(100_000));
    let refused = server.send("POST", "/v1/multi", "", nested.as_bytes());
    assert_eq!(refused.status, 413);
}

#[tokio::test]
async fn a_heavy_reader_has_only_a_few_answers_ahead_of_another_caller() {
    let server = Server::start(|config| config.admin.idle_timeout = WAIT_TIMEOUT * 10);
    let mut writer = server.client();
    writer.create("/large", &vec![b'a'; 1_000_000]).unwrap();
    let get = |path: &str| {
        let request = Request::get(format!("http://localhost{path}"));
        let request = request.header("accept", "application/octet-stream");
        request.body(Full::default()).unwrap()
    };
    let call = || {
        let request = Request::post("http://localhost/rookeeper.v1.ZooKeeper/Get");
        let message = Full::from(&b"\0\0\0\0\x08\x0a\x06/large"[..]);
        request.body(message).unwrap()
    };
    for uses_grpc in [false, true] {
        let mut heavy = connect_stalled(&server).await;
        let mut responses = JoinSet::new();
        for _ in 0..90 {
            let request = if uses_grpc {
                call()
            } else {
                get("/v1/nodes/large")
            };
            responses.spawn(heavy.send_request(request));
        }
        // The server has all of them when it answers this.
        let _probe = heavy.send_request(get("/livez")).await.unwrap();
        let other = connect(&server)
            .await
            .send_request(get("/v1/nodes/large"))
            .await;
        assert_eq!(other.unwrap().status(), 200);
        let _probe = heavy.send_request(get("/livez")).await.unwrap();
        let ahead: Vec<_> = std::iter::from_fn(|| responses.try_join_next()).collect();
        assert!(ahead.len() <= 8, "{} answers", ahead.len());
    }
}

#[tokio::test]
async fn the_limits_of_the_api_have_settings_that_the_log_names() {
    let server = Server::start(|config| config.admin.api_max_watches = 1);
    let watch = b"\x08\x02\x72\x04\x0a\x02/a";
    let messages = [&b"\x08\x01\x12\x00"[..], watch, watch];
    let (method, te) = ("rookeeper.v1.ZooKeeper/Session", ("te", "trailers"));
    let (replies, _) = call_with(&mut connect(&server).await, method, &messages, te).await;
    assert!(String::from_utf8_lossy(&replies).contains("can have 1 watches"));
    await_log("admin.api.maxWatchesPerSession");

    let server = Server::start(|config| config.memory.api_streams = 1000);
    let (replies, _) = call_with(&mut connect(&server).await, method, &messages, te).await;
    assert!(String::from_utf8_lossy(&replies).contains("take too much memory"));
    await_log("raise memoryLimitBytes");

    let server = Server::start(|config| config.admin.api_max_streams = 2);
    let mut sender = connect(&server).await;
    let watch = || Request::get("http://localhost/v1/watch/a").body(Full::default());
    let first = sender.send_request(watch().unwrap()).await.unwrap();
    let second = sender.send_request(watch().unwrap()).await.unwrap();
    assert_eq!([first.status(), second.status()], [200, 503]);
    await_log("admin.api.maxStreams");
}

#[tokio::test]
async fn an_error_does_not_repeat_a_long_request() {
    let server = Server::start(|_| {});
    // A path of 10,000 bytes.
    let get = [&b"\x0a\x90\x4e/"[..], &[b'a'; 9_999]].concat();
    let (_, status) = call(
        &mut connect(&server).await,
        "rookeeper.v1.ZooKeeper/Get",
        &get,
    )
    .await;
    assert_eq!(status["zookeeper-error"], "NO_NODE");
    assert!(status["grpc-message"].len() < 2_000);
}

/// A body that never arrives.
struct Unfinished;

impl Body for Unfinished {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Pending
    }
}

#[tokio::test]
async fn the_heads_of_waiting_requests_take_limited_memory() {
    let server = Server::start(|_| {});
    let socket = TokioIo::new(TcpStream::connect(server.address).await.unwrap());
    let (mut sender, connection) = handshake(TokioExecutor::new(), socket).await.unwrap();
    tokio::spawn(connection);
    // Decoded, these parameters would take about a megabyte.
    let query = "a&".repeat(10_000);
    let url = format!("http://localhost/rookeeper.v1.ZooKeeper/Get?{query}");
    let mut responses = JoinSet::new();
    for _ in 0..60 {
        let request = Request::post(&url).header("content-type", "application/grpc");
        responses.spawn(sender.send_request(request.body(Unfinished).unwrap()));
    }
    let first = timeout(WAIT_TIMEOUT, responses.join_next()).await.unwrap();
    assert_eq!(first.unwrap().unwrap().unwrap().status(), 429);
    server.await_limit("http2_requests");
    assert_eq!(server.get("/livez").status, 200);
}

#[tokio::test]
async fn an_address_can_leave_only_so_many_responses_unread() {
    let server = Server::start(|config| {
        config.admin.api_max_streams = 2;
        config.admin.idle_timeout = WAIT_TIMEOUT * 10;
    });
    let mut unread = Vec::new();
    let mut sender = connect_stalled(&server).await;
    while unread.len() <= limits::API_REQUESTS + 1 {
        if unread.len() % 1000 == 999 {
            sender = connect_stalled(&server).await;
        }
        let request = Request::get("http://localhost/nothing").body(Full::default());
        unread.push(sender.send_request(request.unwrap()).await.unwrap());
    }
    let statuses: Vec<u16> = unread.iter().map(|it| it.status().as_u16()).collect();
    assert_eq!(statuses[limits::API_REQUESTS..], [404, 429]);
}

#[tokio::test]
async fn an_address_has_half_of_the_memory_for_connections() {
    let server = Server::start(|config| config.memory.http2_connections = 1 << 20);
    let alive = || Request::get("http://localhost/livez").body(Full::default());
    let mut open = Vec::new();
    for _ in 0..512 / 96 {
        let mut sender = connect(&server).await;
        sender.send_request(alive().unwrap()).await.unwrap();
        open.push(sender);
    }
    let mut refused = connect(&server).await;
    assert!(refused.send_request(alive().unwrap()).await.is_err());
    await_log("closed an HTTP/2 connection");
    server.await_limit("http2_memory");
    assert_eq!(server.get("/livez").status, 200);
}

/// A frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[tokio::test]
async fn frames_that_nobody_reads_take_limited_memory() {
    let server = Server::start(|config| {
        config.memory.http2_connections = 4 << 20;
        config.admin.idle_timeout = WAIT_TIMEOUT * 10;
    });
    let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let mut head = b"\x83\x86\x01\x09localhost\x04".to_vec();
    head.push(u8::try_from(path.len()).unwrap());
    head.extend(path.as_bytes());
    head.extend(b"\x0f\x10\x10application/grpc");
    let list_services = b"\0\0\0\0\x03\x3a\x01*";
    // With a window of 0, the server can't respond, so it stops reading requests.
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]));
    bytes.extend(frame(1, 4, 1, &head));
    bytes.extend(frame(0, 0, 1, &list_services.repeat(2000)));
    // Each small frame keeps the buffer that it shares with a large one of an unknown type.
    for _ in 0..180 {
        bytes.extend(frame(0, 0, 1, &list_services.repeat(33)));
        bytes.extend(frame(0x77, 0, 0, &[0; 16_000]));
    }
    let mut socket = TcpStream::connect(server.address).await.unwrap();
    // The server may close the connection before it has read everything.
    let _ = socket.write_all(&bytes).await;
    let closed = timeout(WAIT_TIMEOUT, socket.read_to_end(&mut Vec::new())).await;
    assert!(closed.is_ok(), "the connection is still open");
    await_log("closed an HTTP/2 connection");
}
