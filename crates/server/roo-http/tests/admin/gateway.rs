//! Connections inside the process, and the sessions that the gateway has on them.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use roo_client::{CreateOptions, ErrorKind, Id, NodeKind, acls};
use roo_gateway::{Caller, Gateway};
use roo_server::shared::local::{LocalStream, Origin};
use roo_testkit::servers::four_letter_word;
use roo_testkit::text::assert_contains;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::client::Server;

fn caller(address: &str, ids: &[(&str, &str)]) -> Caller {
    let ids = ids.iter().map(|(scheme, id)| Id::new(scheme, id));
    Caller {
        address: address.parse().unwrap(),
        ids: ids.collect(),
        is_secure: false,
    }
}

fn gateway(server: &Server) -> Arc<Gateway> {
    Arc::clone(server.running.gateway())
}

fn connect(server: &Server) -> LocalStream {
    let origin = Origin {
        address: SocketAddr::from(([10, 0, 0, 1], 7)),
        ids: Vec::new(),
        is_secure: false,
    };
    server
        .running
        .server
        .admin()
        .shared
        .clients
        .connect_local(origin)
}

/// Sends bytes, and waits for the next ones from the server; 0 if it has closed the connection.
async fn send(stream: LocalStream, bytes: &[u8]) -> usize {
    let mut stream = pin!(stream);
    let written = poll_fn(|cx| stream.as_mut().poll_write(cx, bytes)).await;
    assert_eq!(written.unwrap_or(bytes.len()), bytes.len());
    let mut space = [0; 64];
    let mut read = ReadBuf::new(&mut space);
    poll_fn(|cx| stream.as_mut().poll_read(cx, &mut read))
        .await
        .unwrap();
    read.filled().len()
}

#[tokio::test]
async fn callers_with_the_same_identities_share_a_session() {
    let server = Server::start(|_| {});
    let gateway = gateway(&server);
    let session = async |caller: &Caller| gateway.client(caller).await.unwrap().session_id();
    let ann = session(&caller("10.0.0.1:1", &[("sasl", "ann")])).await;
    assert_eq!(
        session(&caller("10.0.0.1:2", &[("sasl", "ann")])).await,
        ann
    );
    assert_ne!(
        session(&caller("10.0.0.2:1", &[("sasl", "ann")])).await,
        ann
    );
    assert_ne!(session(&caller("10.0.0.1:1", &[])).await, ann);
    let ann = gateway
        .client(&caller("10.0.0.1:3", &[("sasl", "ann")]))
        .await;
    let ids = ann.unwrap().who_am_i().await.unwrap();
    assert!(ids.contains(&Id::new("ip", "10.0.0.1")) && ids.contains(&Id::new("sasl", "ann")));
}

#[tokio::test]
async fn a_caller_has_only_its_own_rights() {
    let server = Server::start(|_| {});
    let gateway = gateway(&server);
    let near = gateway.client(&caller("127.0.0.1:1", &[])).await.unwrap();
    let only_near = vec![acls::ip("127.0.0.1")];
    let options = CreateOptions::new(NodeKind::Persistent, only_near);
    near.create("/near", "secret", options).await.unwrap();
    let far = gateway.client(&caller("10.0.0.1:1", &[])).await.unwrap();
    let refused = far.get("/near").await.unwrap_err();
    assert_eq!(*refused.kind(), ErrorKind::NoAuth);
    // A proxy on this machine could have sent it.
    let refused = near.admin("client_list", &[]).await.unwrap_err();
    assert_eq!(*refused.kind(), ErrorKind::NoAuth);
    let operator = caller("10.0.0.1:1", &[("super", "")]);
    let operator = gateway.client(&operator).await.unwrap();
    operator.admin("client_list", &[]).await.unwrap();
}

#[tokio::test]
async fn packets_larger_than_the_buffers_pass_in_pieces() {
    let server = Server::start(|_| {});
    let client = gateway(&server).client(&caller("10.0.0.1:1", &[])).await;
    let client = client.unwrap();
    let value: Vec<u8> = (0..1_000_000_u32)
        .map(|n| n.to_le_bytes()[n as usize % 3])
        .collect();
    client
        .create("/large", &value, NodeKind::Persistent)
        .await
        .unwrap();
    let reads = (0..8).map(|_| client.get("/large"));
    for read in reads {
        assert_eq!(read.await.unwrap().data, value);
    }
}

#[tokio::test]
async fn a_session_that_was_left_can_be_resumed() {
    let server = Server::start(|_| {});
    let (gateway, caller) = (gateway(&server), caller("10.0.0.1:1", &[]));
    let timeout = Duration::from_secs(30);
    let first = gateway.session(&caller, timeout, None).await.unwrap();
    first
        .create("/alive", "", NodeKind::Ephemeral)
        .await
        .unwrap();
    first.leave();
    let mut changes = first.session_events();
    while changes.next().await.is_some() {}
    let credentials = Some(first.credentials());
    let second = gateway
        .session(&caller, timeout, credentials)
        .await
        .unwrap();
    assert_eq!(second.ephemerals("/").await.unwrap(), ["/alive"]);
    second.close().await.unwrap();
    let metrics = four_letter_word(server.clients, "mntr").unwrap();
    assert_contains(&metrics, "zk_ephemerals_count\t0\n");
}

#[tokio::test]
async fn the_limits_of_sockets_apply_and_four_letter_words_do_not() {
    let server = Server::start(|config| config.max_client_cnxns = 2);
    assert_eq!(send(connect(&server), b"ruok").await, 0);
    let kept = [connect(&server), connect(&server)];
    let refused = send(connect(&server), b"").await;
    assert_eq!(refused, 0);
    drop(kept);
}

#[tokio::test]
async fn clients_notice_at_once_that_the_server_stops() {
    let server = Server::start(|_| {});
    let client = gateway(&server).client(&caller("10.0.0.1:1", &[])).await;
    let client = client.unwrap();
    let mut changes = client.session_events();
    let stopped = tokio::task::spawn_blocking(move || drop(server));
    assert!(!changes.next().await.unwrap().is_connected());
    stopped.await.unwrap();
}
