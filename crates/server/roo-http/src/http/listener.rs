//! Accepts connections for the HTTP server, with or without TLS, and closes idle ones. The
//! server speaks only HTTP/1, so that a connection holds memory for only one request at a time.
//!
//! It also serves *tunnels*: a browser's connections to the web console that `roo console` relays
//! over the client port.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use roo_config::admin::AdminConfig;
use roo_gateway::AdaptiveTimeout;
use roo_peer::UnidentifiedConnections;
use roo_server::access::Principal;
use roo_tls::ServerTls;
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::caller::Caller;
use super::router::{self, router};
use super::slow_reader::SlowReader;
use super::state::{AppState, RouteSet};

/// The maximum number of connections. At the limit, new ones wait, and slow or idle ones are
/// closed.
const MAX_CONNECTIONS: usize = 128;

/// The maximum size of a request line and its headers.
const MAX_HEADER_BYTES: usize = 32 * 1024;

/// How long the admin server waits after it couldn't accept a connection.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The first byte of a TLS handshake. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Whether a quarter of the file descriptor limit is still free for client connections, logs and
/// snapshots. The OS assigns the lowest free descriptor, so a new socket's number shows the usage.
fn has_spare_descriptors(stream: &impl AsRawFd, limit: Option<u64>) -> bool {
    let number = u64::try_from(stream.as_raw_fd()).unwrap_or(0);
    limit.is_none_or(|limit| number < limit / 4 * 3)
}

/// A connection from `roo console`, and who has opened it.
pub(super) type Tunnel = (std::os::unix::net::UnixStream, Principal);

/// Accepts and serves the connections of one port.
pub(super) struct Listener {
    state: Arc<AppState>,
    router: Router,
    /// `None` without HTTPS.
    tls: Option<Arc<ServerTls>>,
    accepts_plain: bool,
    timeout: AdaptiveTimeout,
    connection_permits: Arc<Semaphore>,
    /// Replaces `connection_permits` on the join port, where strangers must not make a host wait.
    unidentified: Option<Arc<UnidentifiedConnections>>,
}

impl Listener {
    pub(super) fn new(config: &AdminConfig, state: Arc<AppState>) -> Self {
        Self {
            timeout: state.timeout.clone(),
            router: router(&state),
            unidentified: (state.pages == RouteSet::Join).then(Arc::default),
            state,
            tls: config.certificates.clone(),
            accepts_plain: !config.force_https,
            connection_permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
        }
    }

    /// Serves connections forever.
    pub(super) async fn run(self: &Arc<Self>, listener: &TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            if self.connection_permits.available_permits() == 0 {
                // Evict slow and idle clients.
                self.timeout.shorten();
            }
            let permit = if self.unidentified.is_some() {
                // Let evicted connections close, and the others make progress.
                tokio::task::yield_now().await;
                None
            } else {
                self.timeout.acquire(&self.connection_permits, 1).await
            };
            match listener.accept().await {
                Ok((stream, address)) => {
                    if !has_spare_descriptors(&stream, getrlimit(Resource::Nofile).current) {
                        tracing::warn!(
                            "refused a connection for the admin server: too many files are open"
                        );
                        continue;
                    }
                    let acceptor = Arc::clone(self);
                    let slot = self.unidentified.as_ref().map(|it| it.enter(address.ip()));
                    connections.spawn(async move {
                        let serving = acceptor.serve(stream, address, permit);
                        let result = match &slot {
                            Some(slot) => slot.evicted.run_until_cancelled(Box::pin(serving)).await,
                            None => Some(serving.await),
                        };
                        let Some(result) = result else {
                            return acceptor.state.count(|it| &it.join_connections);
                        };
                        if let Err(error) = result {
                            tracing::debug!(%address, %error, "a connection to the admin server failed");
                        }
                    });
                }
                // The process is probably out of file descriptors. Wait for some to be closed.
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection for the admin server");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Serves the tunnels of `roo console`, whose number the sender limits.
    pub(super) async fn run_tunnels(self: &Arc<Self>, mut tunnels: UnboundedReceiver<Tunnel>) {
        while let Some((stream, principal)) = tunnels.recv().await {
            let caller = Caller {
                address: principal.address,
                uses_tls: false,
                principal: Some(principal),
                chain: Vec::new(),
                certificate_ids: OnceLock::new(),
                login: Arc::default(),
                permit: Mutex::default(),
            };
            let listener = Arc::clone(self);
            tokio::spawn(async move {
                listener
                    .serve_requests(tokio::net::UnixStream::from_std(stream)?, caller)
                    .await
            });
        }
    }

    async fn serve(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        permit: Option<OwnedSemaphorePermit>,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let caller = Caller {
            address,
            uses_tls: false,
            principal: None,
            chain: Vec::new(),
            certificate_ids: OnceLock::new(),
            login: Arc::default(),
            permit: Mutex::new(permit),
        };
        let Some(tls) = &self.tls else {
            return self.serve_requests(stream, caller).await;
        };
        if self.accepts_plain {
            let mut first = [0];
            let count = self.timeout.limit(stream.peek(&mut first)).await??;
            if count == 1 && first != [TLS_HANDSHAKE] {
                self.state.count_insecure();
                return self.serve_requests(stream, caller).await;
            }
        }
        let handshake = TlsAcceptor::from(tls.config()).accept(stream);
        let stream = self.timeout.limit(handshake).await??;
        let chain = stream.get_ref().1.peer_certificates();
        let caller = Caller {
            uses_tls: true,
            chain: chain.unwrap_or_default().to_vec(),
            ..caller
        };
        self.serve_requests(stream, caller).await
    }

    /// Serves the requests on a connection.
    async fn serve_requests<S>(&self, stream: S, caller: Caller) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let caller = &Arc::new(caller);
        let service = service_fn(move |request: Request<Incoming>| async move {
            caller.login.passwords.lock().clear();
            let mut request = request.map(Body::new);
            // Handlers only get the backend from here. If they looked again, a request could pass
            // the checks while the server is loading, and then find the data.
            if let Some(backend) = self.state.backend.get() {
                // An error ends the connection, with the requests that wait behind this one.
                super::authorization::check_certificate(&backend.admin, caller, self.state.pages)?;
                request.extensions_mut().insert(backend.clone());
            }
            let response = router::serve(self.router.clone(), Arc::clone(caller), request);
            let mut response = response.await;
            if self.connection_permits.available_permits() == 0 {
                let headers = response.headers_mut();
                headers.insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, io::Error>(response)
        });
        let stream = TokioIo::new(SlowReader::new(
            stream,
            self.timeout.clone(),
            Arc::clone(&caller.login),
        ));
        http1::Builder::new()
            .timer(self.timeout.clone())
            // This also ends connections on which no request arrives.
            .header_read_timeout(self.timeout.max())
            .max_buf_size(MAX_HEADER_BYTES)
            // Without vectored writes, hyper would copy responses outside of the memory budget.
            .writev(true)
            .serve_connection(stream, service)
            .with_upgrades()
            .await
            .inspect_err(|error| {
                if error.is_parse_too_large() {
                    self.state.count(|it| &it.http_header_size);
                }
            })
            .map_err(io::Error::other)
    }
}
