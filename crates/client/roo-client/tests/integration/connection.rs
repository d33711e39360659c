use std::time::Duration;

use roo_client::{Client, ErrorKind, NodeKind, Options, SessionState, Version, WatchEnd};
use roo_testkit::servers::free_address;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::{LONG_TIMEOUT, SHORT_TIMEOUT};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use crate::support::{Server, connect, put, setup, soon};

fn short_timeout() -> Options {
    Options::default().with_first_connection_timeout(SHORT_TIMEOUT)
}

#[test]
fn credentials_are_not_shown() {
    let options = Options::default().with_auth("digest", b"ann:secret".to_vec());
    let shown = format!("{options:?}");
    let bytes = format!("{:?}", b"ann:secret");
    assert!(shown.contains("digest") && !shown.contains("secret") && !shown.contains(&bytes));
}

#[tokio::test]
async fn errors_name_servers_with_another_protocol() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let web = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
    });
    let error = soon(Client::connect(&address.to_string(), Options::default())).await;
    let error = error.unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::NotZooKeeper(_)));
    let text = error.to_string();
    assert!(
        text.contains("HTTP/1.1") && text.contains(&address.to_string()),
        "{text}"
    );
    assert!(!text.contains('\n'));
    web.abort();
}

#[tokio::test]
async fn errors_name_unresponsive_hosts() {
    let closed = free_address().unwrap();
    let hosts = format!("{closed},no-such-host.invalid:2181");
    let error = soon(Client::connect(&hosts, short_timeout()))
        .await
        .unwrap_err();
    let text = error.to_string();
    assert!(matches!(error.kind(), ErrorKind::Unreachable(_)), "{text}");
    assert!(text.contains(&closed.to_string()), "{text}");
    assert_contains(&text, "no-such-host.invalid");
    assert!(error.is_retryable());
    let error = Client::connect("a:b", short_timeout()).await.unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::BadConnectString(_)));
}

#[tokio::test]
async fn one_reachable_host_is_enough() {
    let server = Server::start();
    let [one, other] = [(); 2].map(|()| free_address().unwrap());
    let hosts = format!("{one},{},{other}", server.address);
    for _ in 0..5 {
        let client = connect(&hosts, Options::default()).await;
        assert_eq!(client.server(), Some(server.address));
        assert_eq!(client.state(), SessionState::Connected);
    }
}

#[tokio::test]
async fn connect_reports_refused_credentials() {
    let server = Server::start();
    let options = Options::default().with_auth("nonsense", Vec::new());
    let client = soon(Client::connect(&server.address.to_string(), options)).await;
    // The handshake may complete before the error arrives.
    let error = match client {
        Err(error) => error,
        Ok(client) => soon(client.get("/")).await.unwrap_err(),
    };
    assert_eq!(*error.kind(), ErrorKind::AuthFailed);
}

#[tokio::test]
async fn reads_wait_for_the_next_connection_and_writes_fail() {
    let server = Server::start();
    let (client, proxy) = server.proxied(Options::default()).await;
    let id = client.session_id();
    let mut states = client.session_events();
    proxy.stall();
    let write = tokio::spawn({
        let client = client.clone();
        async move { client.create("/w", "", NodeKind::Persistent).await }
    });
    let read = tokio::spawn({
        let client = client.clone();
        async move { client.exists("/").await }
    });
    // This read is queued behind the other two calls.
    let close_by = client.exists("/");
    tokio::pin!(close_by);
    assert!(futures_util::poll!(&mut close_by).is_pending());
    // The client sends the calls.
    tokio::task::yield_now().await;
    proxy.block();
    assert_eq!(soon(states.next()).await, Some(SessionState::Disconnected));
    let error = soon(write).await.unwrap().unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::ConnectionLoss);
    assert!(error.is_retryable() && error.outcome_unknown() && !error.session_lost());
    assert!(
        error
            .to_string()
            .contains("may or may not have taken effect"),
        "{error}"
    );
    proxy.open();
    assert!(soon(read).await.unwrap().unwrap().is_some());
    assert!(soon(close_by).await.unwrap().is_some());
    assert_eq!(client.session_id(), id);
    assert_eq!(client.exists("/w").await.unwrap(), None);
}

#[tokio::test]
async fn a_lost_session_ends_everything() {
    let server = Server::start();
    let options = Options::default().with_session_timeout(SHORT_TIMEOUT);
    let (client, proxy) = server.proxied(options).await;
    let other = server.client().await;
    client.create("/e", "", NodeKind::Ephemeral).await.unwrap();
    let (_, gone) = other.exists_and_watch("/e").await.unwrap();
    let (_, watch) = client.exists_and_watch("/x").await.unwrap();
    let mut states = client.session_events();
    proxy.block();
    let waiting = client.get("/e");
    let waiting = soon(waiting).await.unwrap_err();
    assert!(waiting.session_lost());
    assert_eq!(*waiting.kind(), ErrorKind::SessionExpired);
    assert_eq!(soon(states.next()).await, Some(SessionState::Disconnected));
    assert_eq!(soon(states.next()).await, Some(SessionState::Expired));
    assert_eq!(soon(states.next()).await, None);
    assert_eq!(soon(watch).await, Err(WatchEnd::SessionExpired));
    assert!(soon(gone).await.is_ok());
    assert!(
        client
            .create("/y", "", NodeKind::Ephemeral)
            .await
            .unwrap_err()
            .session_lost()
    );
    assert!(client.close().await.is_ok());
    assert_eq!(client.state(), SessionState::Expired);
}

#[tokio::test]
async fn sessions_can_be_resumed_by_another_client() {
    let server = Server::start();
    let (first, proxy) = server.proxied(Options::default()).await;
    first.create("/e", "", NodeKind::Ephemeral).await.unwrap();
    // Otherwise the first client would take its session back.
    proxy.block();
    let credentials = first.credentials();
    assert!(!format!("{credentials:?}").contains("password"));
    let options = Options::default().with_credentials(credentials);
    let second = server.client_with(options.clone()).await;
    assert_eq!(second.session_id(), first.session_id());
    assert_eq!(soon(second.ephemerals("/")).await.unwrap(), ["/e"]);
    soon(second.close()).await.unwrap();
    let hosts = server.address.to_string();
    let error = soon(Client::connect(&hosts, options)).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::SessionExpired);
}

#[tokio::test]
async fn the_last_client_dropped_closes_the_session() {
    let server = Server::start();
    let options = Options::default().with_session_timeout(LONG_TIMEOUT);
    let client = server.client_with(options).await;
    let other = server.client().await;
    client.create("/e", "", NodeKind::Ephemeral).await.unwrap();
    let (_, gone) = other.exists_and_watch("/e").await.unwrap();
    let clone = client.clone();
    drop(client);
    assert!(clone.exists("/e").await.unwrap().is_some());
    drop(clone);
    assert!(soon(gone).await.is_ok());
}

#[tokio::test]
async fn calls_on_a_closed_client_fail() {
    let (_server, client) = setup().await;
    client.close().await.unwrap();
    client.close().await.unwrap();
    let error = client.get("/").await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::Closed);
    assert!(error.session_lost() && !error.outcome_unknown());
    assert_eq!(client.state(), SessionState::Closed);
    assert_eq!(client.session_events().next().await, None);
}

#[tokio::test]
async fn the_limit_on_calls_in_flight_holds() {
    let server = Server::start();
    let options = Options::default().with_max_in_flight(2);
    let (client, proxy) = server.proxied(options).await;
    proxy.stall();
    let mut first = Box::pin(client.create("/1", "", NodeKind::Persistent));
    let mut second = Box::pin(client.create("/2", "", NodeKind::Persistent));
    let mut third = Box::pin(client.create("/3", "", NodeKind::Persistent));
    assert!(futures_util::poll!(&mut first).is_pending());
    assert!(futures_util::poll!(&mut second).is_pending());
    assert!(futures_util::poll!(&mut third).is_pending());
    // The client sends the first two.
    tokio::task::yield_now().await;
    let mut states = client.session_events();
    proxy.block();
    assert_eq!(soon(states.next()).await, Some(SessionState::Disconnected));
    proxy.open();
    let lost = |error: roo_client::Error| *error.kind() == ErrorKind::ConnectionLoss;
    assert!(lost(soon(first).await.unwrap_err()) && lost(soon(second).await.unwrap_err()));
    assert_eq!(soon(third).await.unwrap().path, "/3");
}

#[tokio::test]
async fn calls_respect_the_request_timeout() {
    let server = Server::start();
    let options = Options::default().with_request_timeout(Duration::from_millis(200));
    let (client, proxy) = server.proxied(options).await;
    put(&server.client().await, "/a", "").await;
    proxy.stall();
    let error = soon(client.set("/a", "1", Version::Any)).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::TimedOut);
    assert!(error.outcome_unknown() && error.is_retryable());
}

#[tokio::test]
async fn background_deletes_survive_lost_connections() {
    let server = Server::start();
    let (client, proxy) = server.proxied(Options::default()).await;
    let other = server.client().await;
    for path in ["/d", "/p", "/p/x-token-1", "/p/y-token-2", "/p/z"] {
        put(&other, path, "").await;
    }
    let mut states = client.session_events();
    proxy.block();
    assert_eq!(soon(states.next()).await, Some(SessionState::Disconnected));
    client.delete_detached("/d");
    client.delete_children_detached("/p", "token");
    let (_, gone) = other.exists_and_watch("/p/y-token-2").await.unwrap();
    proxy.open();
    assert!(soon(gone).await.is_ok());
    // Closing the client waits for the deletes.
    soon(client.close()).await.unwrap();
    assert_eq!(other.exists("/d").await.unwrap(), None);
    assert_eq!(other.children("/p").await.unwrap().names, ["z"]);
}
