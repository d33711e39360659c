//! Accepts connections for the HTTP server, with or without TLS, and closes idle ones.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse as _;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use roo_base::caller::network;
use roo_base::clock::Clock;
use roo_base::limits;
use roo_base::log_limiter::LogLimiter;
use roo_config::admin::AdminConfig;
use roo_gateway::{AdaptiveTimeout, KeyedSemaphore};
use roo_proto::acl::Id;
use roo_server::access::Principal;
use roo_tls::ServerTls;
use rustix::process::{Resource, getrlimit};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::connection_budget::{ConnectionBudget, DeferredExecutor};
use super::request_budget::{Pool, RequestBudget};
use super::response_budget::{BudgetedBody, ResponseBudget};
use super::router::{self, router};
use super::slow_reader::SlowReader;
use super::state::AppState;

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

/// The ALPN protocol id of HTTP/2.
const HTTP2: &[u8] = b"h2";

/// The first bytes of the HTTP/2 connection preface. No HTTP/1 request begins with them.
const HTTP2_PREFACE_START: [u8; 3] = *b"PRI";

/// `MAX_HEADER_BYTES` as the `u32` that hyper's HTTP/2 builder takes.
#[allow(clippy::cast_possible_truncation)]
const MAX_HTTP2_HEADER_BYTES: u32 = MAX_HEADER_BYTES as u32;

/// How long a measurement of the memory of the process is used.
const MEMORY_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// A connection from `roo console`, and who has opened it.
pub(super) type Tunnel = (std::os::unix::net::UnixStream, Principal);

/// The client at the other end of an HTTP connection.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) address: SocketAddr,
    pub(super) uses_tls: bool,
    /// In a tunnel: who has opened it on the client port.
    pub(super) principal: Option<Principal>,
    /// The client's TLS certificate chain; empty if it presented none.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// The identities derived from `chain`, computed on first use.
    pub(super) certificate_ids: OnceLock<Vec<Id>>,
    /// The connection's slot in the limit of `MAX_CONNECTIONS`.
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Caller {
    /// Stops counting this connection towards `MAX_CONNECTIONS`. This is for long-lived
    /// connections, which must be covered by another limit.
    pub(super) fn release_permit(&self) {
        drop(self.permit.lock().take());
    }
}

/// Waits for a permit. If none is free, shortens the timeout to evict slow and idle clients.
async fn acquire_permit(
    permits: &Arc<Semaphore>,
    timeout: &AdaptiveTimeout,
) -> Option<OwnedSemaphorePermit> {
    if permits.available_permits() == 0 {
        timeout.shorten();
    }
    timeout.acquire(permits, 1).await
}

/// Accepts and serves the connections of one port.
pub(super) struct Listener {
    state: Arc<AppState>,
    router: Router,
    /// `None` without HTTPS.
    tls: Option<Arc<ServerTls>>,
    accepts_plain: bool,
    timeout: AdaptiveTimeout,
    connection_permits: Arc<Semaphore>,
    /// The memory budget in bytes for HTTP/2 connections, which don't count towards
    /// `MAX_CONNECTIONS`.
    http2_memory: Pool,
    /// When the memory of the process was last measured, and whether it was short.
    memory_sample: Mutex<(Instant, bool)>,
    /// Limits the number of HTTP/2 requests that are handled at the same time.
    requests: Arc<Semaphore>,
    /// Limits each client address to half of the permits in `requests`.
    requests_per_address: KeyedSemaphore<IpAddr>,
    request_budget: RequestBudget,
    /// Rate-limits the warning that `http2_memory` is exhausted.
    warning: LogLimiter,
    clock: Clock,
}

impl Listener {
    pub(super) fn new(config: &AdminConfig, state: Arc<AppState>) -> Self {
        let memory = state.memory;
        Self {
            timeout: state.timeout.clone(),
            router: router(&state),
            state,
            tls: config.certificates.clone(),
            accepts_plain: !config.force_https,
            connection_permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            http2_memory: Pool::new(memory.http2_connections),
            memory_sample: Mutex::new((Instant::now(), false)),
            requests: Arc::new(Semaphore::new(limits::API_REQUESTS)),
            request_budget: RequestBudget::new(config.api_max_streams, memory.api_queues),
            warning: LogLimiter::default(),
            clock: Clock::new(),
            requests_per_address: KeyedSemaphore::new(limits::API_REQUESTS / 2),
        }
    }

    /// Serves connections forever.
    pub(super) async fn run(self: &Arc<Self>, listener: &TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            let permit = acquire_permit(&self.connection_permits, &self.timeout).await;
            match listener.accept().await {
                Ok((stream, address)) => {
                    if !has_spare_descriptors(&stream, getrlimit(Resource::Nofile).current) {
                        tracing::warn!(
                            "refused a connection for the admin server: too many files are open"
                        );
                        continue;
                    }
                    let acceptor = Arc::clone(self);
                    connections.spawn(async move {
                        if let Err(error) = acceptor.serve(stream, address, permit).await {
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
                permit: Mutex::default(),
            };
            let listener = Arc::clone(self);
            tokio::spawn(async move {
                listener
                    .serve_http1(tokio::net::UnixStream::from_std(stream)?, caller)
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
            permit: Mutex::new(permit),
        };
        let Some(tls) = &self.tls else {
            return self.serve_plaintext(stream, caller).await;
        };
        if self.accepts_plain {
            let mut first = [0];
            let count = self.timeout.limit(stream.peek(&mut first)).await??;
            if count == 1 && first != [TLS_HANDSHAKE] {
                self.state.count_insecure();
                return self.serve_plaintext(stream, caller).await;
            }
        }
        let mut config = ServerConfig::clone(&tls.config());
        config.alpn_protocols = [HTTP2, b"http/1.1"].map(Vec::from).into();
        let handshake = TlsAcceptor::from(Arc::new(config)).accept(stream);
        let stream = self.timeout.limit(handshake).await??;
        let chain = stream.get_ref().1.peer_certificates();
        let caller = Caller {
            uses_tls: true,
            chain: chain.unwrap_or_default().to_vec(),
            ..caller
        };
        if stream.get_ref().1.alpn_protocol() == Some(HTTP2) {
            return self.serve_http2(stream, caller).await;
        }
        self.serve_http1(stream, caller).await
    }

    /// Serves a connection without TLS, detecting the HTTP version from its first bytes.
    async fn serve_plaintext(&self, stream: TcpStream, caller: Caller) -> io::Result<()> {
        let mut first = [0; HTTP2_PREFACE_START.len()];
        let count = self.timeout.limit(stream.peek(&mut first)).await??;
        if count == first.len() && first == HTTP2_PREFACE_START {
            return self.serve_http2(stream, caller).await;
        }
        self.serve_http1(stream, caller).await
    }

    fn http2(&self, executor: DeferredExecutor) -> http2::Builder<DeferredExecutor> {
        let mut builder = http2::Builder::new(executor);
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(Some(self.timeout.max()))
            .max_concurrent_streams(limits::HTTP2_MAX_STREAMS)
            .initial_connection_window_size(limits::API_WINDOW_BYTES)
            // Disable HPACK's dynamic table, which pins buffers: see the `header_frames` module.
            .header_table_size(0)
            .max_header_list_size(MAX_HTTP2_HEADER_BYTES);
        builder
    }

    /// Whether the process uses more than 90 % of its memory limit.
    fn is_memory_short(&self) -> bool {
        let mut sample = self.memory_sample.lock();
        if sample.0.elapsed() > MEMORY_SAMPLE_INTERVAL
            && let Some(backend) = self.state.backend()
        {
            let resident = roo_os::process::own_status().map_or(0, |own| own.resident_bytes);
            *sample = (
                Instant::now(),
                resident > backend.admin.shared.memory.budget.limit / 10 * 9,
            );
        }
        sample.1
    }

    /// Reserves the memory of an HTTP/2 connection. On failure, also shortens the timeout to evict
    /// slow clients.
    fn reserve(&self, memory: &ConnectionBudget, client: SocketAddr) -> io::Result<()> {
        if memory.try_reserve(&self.http2_memory, client.ip(), self.is_memory_short()) {
            return Ok(());
        }
        self.state.count(|it| &it.http2_memory);
        self.timeout.shorten();
        if self.warning.is_due(self.clock.now()) {
            tracing::warn!(%client, "closed an HTTP/2 connection: HTTP/2 buffers exceed their \
                                     share of memoryLimitBytes; raise it if there are many gRPC \
                                     clients");
        }
        Err(io::ErrorKind::QuotaExceeded.into())
    }

    /// Answers the requests on a connection with HTTP/2.
    async fn serve_http2<S>(&self, stream: S, caller: Caller) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let address = caller.address;
        let memory = Arc::new(ConnectionBudget::default());
        self.reserve(&memory, address)?;
        caller.release_permit();
        let budget = ResponseBudget::new(&self.state.http2_memory, &self.timeout);
        let share = self.requests_per_address.get(network(caller.address.ip()));
        let caller = Arc::new(caller);
        let service = service_fn(|request: Request<Incoming>| {
            let reserved = self.request_budget.reserve(address.ip(), &request);
            if reserved.is_none() {
                self.state.count(|it| &it.http2_requests);
            }
            let (mut head, body) = request.into_parts();
            // Copy the URI, because the original keeps its whole receive buffer alive.
            head.uri = head.uri.to_string().parse().unwrap_or_default();
            let (guard, body) = memory.open_stream(body);
            let request = Request::from_parts(head, Body::new(body));
            let response = router::serve(self.router.clone(), Arc::clone(&caller), request);
            let (share, requests) = (Arc::clone(&share), Arc::clone(&self.requests));
            let (budget, timeout) = (Arc::clone(&budget), self.timeout.clone());
            async move {
                let mut response = if let Some([_head, stream]) = reserved {
                    let _share = acquire_permit(&share, &timeout).await;
                    let _permit = acquire_permit(&requests, &timeout).await;
                    let mut response = response.await;
                    response.extensions_mut().insert(Arc::new(stream));
                    response
                } else {
                    timeout.shorten();
                    // A body would keep the stream open until the client reads it.
                    StatusCode::TOO_MANY_REQUESTS.into_response()
                };
                response.extensions_mut().insert(Arc::new(guard));
                let guards = std::mem::take(response.extensions_mut());
                Ok::<_, Infallible>(response.map(|body| BudgetedBody::new(body, guards, &budget)))
            }
        });
        let stream = SlowReader::new(stream, self.timeout.clone(), Some(Arc::clone(&memory)));
        let executor = DeferredExecutor::default();
        let builder = self.http2(executor.clone());
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        let served = poll_fn(|context| {
            let polled = connection.as_mut().poll(context).map_err(io::Error::other);
            if polled.is_pending() {
                self.reserve(&memory, address)?;
                executor.spawn_all();
            }
            polled
        });
        tokio::select! {
            served = served => served,
            () = budget.wait_until_overdue() => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Serves the requests on an HTTP/1 connection.
    async fn serve_http1<S>(&self, stream: S, caller: Caller) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let caller = &Arc::new(caller);
        let service = service_fn(move |request: Request<Incoming>| async move {
            let request = request.map(Body::new);
            let response = router::serve(self.router.clone(), Arc::clone(caller), request);
            let mut response = response.await;
            if self.connection_permits.available_permits() == 0 {
                let headers = response.headers_mut();
                headers.insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        });
        let stream = TokioIo::new(SlowReader::new(stream, self.timeout.clone(), None));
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
