//! Servers behind a proxy that puts all their streams on one connection, as service meshes do.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::*;
use crate::limits::UNIDENTIFIED_BYTES;
use crate::tls::BoxError;

type Upstream = Arc<tokio::sync::Mutex<Option<SendRequest<Incoming>>>>;

struct Proxy {
    port: u16,
    /// Makes the proxy send GOAWAY to its current callers; `true` ends their connections instead.
    go_away: watch::Sender<bool>,
    upstream: Upstream,
    runtime: Runtime,
}

impl Proxy {
    fn start(listener: TcpListener, server: &Server) -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        listener.set_nonblocking(true).unwrap();
        let (port, target) = (listener.local_addr().unwrap().port(), server.port());
        let (go_away, upstream) = (watch::Sender::new(false), Upstream::default());
        let (orders, shared) = (go_away.clone(), Arc::clone(&upstream));
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((stream, _)) = listener.accept().await {
                let (upstream, mut orders) = (Arc::clone(&shared), orders.subscribe());
                let service = service_fn(move |it| forward(Arc::clone(&upstream), target, it));
                let builder = Builder::new(TokioExecutor::new());
                let mut served = Box::pin(builder.serve_connection(TokioIo::new(stream), service));
                tokio::spawn(async move {
                    loop {
                        tokio::select! {
                            _ = &mut served => return,
                            _ = orders.changed() => match *orders.borrow() {
                                true => return,
                                false => served.as_mut().graceful_shutdown(),
                            },
                        }
                    }
                });
            }
        });
        Self {
            port,
            go_away,
            upstream,
            runtime,
        }
    }

    /// Ends the current connections. The server closes its own once that has no streams, so new
    /// streams must not use it.
    fn end_connections(&self) {
        self.upstream.blocking_lock().take();
        self.go_away.send_replace(true);
    }
}

async fn forward(
    upstream: Upstream,
    port: u16,
    request: hyper::Request<Incoming>,
) -> Result<hyper::Response<Incoming>, BoxError> {
    let mut upstream = upstream.lock().await;
    let mut sender = match upstream.clone().filter(|it| !it.is_closed()) {
        Some(sender) => sender,
        None => {
            let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await?;
            let (sender, connection) =
                handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
            tokio::spawn(connection);
            upstream.insert(sender).clone()
        }
    };
    drop(upstream);
    Ok(sender.send_request(request).await?)
}

/// Server 1, and server 2, which reaches it through the proxy.
fn behind_proxy(one: Parameters) -> (Server, Server, Proxy) {
    let (one, two) = (start(one), start(parameters(2)));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // A server refuses callers that it doesn't know yet, so the proxy starts last.
    two.set_peers(&[(1, listener.local_addr().unwrap().port())]);
    one.set_peers(&[(2, two.port())]);
    let proxy = Proxy::start(listener, &one);
    reachable(&two, 1);
    (one, two, proxy)
}

/// Opens a link from server 2 to server 1, and returns its id at server 1.
fn open(one: &Server, two: &Server, id: u64) -> LinkId {
    two.links.open(LinkId(id), one.id);
    take!(two, PeerEvent::LinkOpened { link } if link.0 == id);
    take!(one, PeerEvent::LinkAccepted { link, .. } => link)
}

fn assert_works(one: &Server, two: &Server, id: u64) {
    two.send_sync(id);
    take!(one, PeerEvent::Received { .. });
    two.links.notify(one.id, looking(id));
    take!(one, PeerEvent::Notified { notification, .. } if notification.round == id);
}

#[test]
fn a_stream_that_ends_does_not_disturb_the_others_on_its_connection() {
    let (one, two, _proxy) = behind_proxy(parameters(1));
    // More links than a peer may have streams at a time.
    for id in (2..40).step_by(2) {
        let accepted = open(&one, &two, id);
        assert_works(&one, &two, id);
        two.links
            .close(LinkId(id), roo_zab::effect::CloseReason::RoleChanged);
        closed(&one, accepted);
    }
    assert_eq!(count!(two, PeerEvent::Unreachable { .. }), 0);
}

#[test]
fn a_link_outlasts_goaway_and_can_be_opened_again_after_the_proxy_has_ended_it() {
    let (one, two, proxy) = behind_proxy(parameters(1));
    let accepted = open(&one, &two, 2);
    proxy.go_away.send_replace(false);
    assert_works(&one, &two, 2);
    proxy.end_connections();
    closed(&two, LinkId(2));
    closed(&one, accepted);
    take!(two, PeerEvent::Unreachable { .. });
    reachable(&two, 1);
    open(&one, &two, 4);
    assert_works(&one, &two, 4);
    assert_eq!(count!(two, PeerEvent::Refused { .. }), 0);
}

#[test]
fn a_stranger_on_the_connection_of_a_member_can_send_no_more_than_a_handshake() {
    let (one, two, proxy) = behind_proxy(parameters(1));
    open(&one, &two, 2);
    let refusal = proxy.runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", proxy.port)).await?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        let request = hyper::Request::post("http://peer/roo.peer.Peer/Link").body(())?;
        let (response, mut body) = sender.ready().await?.send_request(request, false)?;
        // The header of a message of 1 MB, and its beginning.
        let message = [&[0, 0, 16, 0, 0][..], &[0; 2 * UNIDENTIFIED_BYTES]].concat();
        body.send_data(Bytes::from(message), false)?;
        Ok::<_, BoxError>(tonic::Status::from_header_map(response.await?.headers()))
    });
    check(refusal.unwrap().unwrap().message(), &["too long"]);
    assert_works(&one, &two, 2);
}
