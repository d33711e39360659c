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
use roo_base::rare_warning::RareWarning;
use roo_config::admin::AdminConfig;
use roo_gateway::{AdaptiveTimeout, KeyedSemaphore};
use roo_proto::acl::Id;
use roo_server::access::server_user::is_server_user;
use roo_tls::ServerTls;
use rustix::process::{Resource, getrlimit};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::connection_budget::{ConnectionBudget, DeferredExecutor};
use super::request_budget::{Pool, RequestBudget};
use super::response_budget::{BudgetedBody, ResponseBudget};
use super::router::{self, router};
use super::slow_reader::SlowReader;
use super::state::AppState;

/// Connections of the admin server. Further ones wait, and slow and idle ones are closed.
const ADMIN_CONNECTIONS: usize = 128;

/// Bytes of a request to the admin server up to its body.
const ADMIN_HEADER_BYTES: usize = 32 * 1024;

/// How long the admin server waits after it couldn't accept a connection.
const ADMIN_RETRY: Duration = Duration::from_millis(200);

/// The first byte of a TLS handshake. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Whether a quarter of all descriptors is left for the clients' own ports, logs and snapshots. The
/// system assigns the lowest free number.
fn leaves_descriptors(stream: &impl AsRawFd, limit: Option<u64>) -> bool {
    let number = u64::try_from(stream.as_raw_fd()).unwrap_or(0);
    limit.is_none_or(|limit| number < limit / 4 * 3)
}

/// The name of HTTP/2 in TLS handshakes.
const HTTP2: &[u8] = b"h2";

/// How a client begins that speaks HTTP/2 without TLS. No request with HTTP/1 begins like this.
const HTTP2_BEGINS: [u8; 3] = *b"PRI";

/// The same limit as for HTTP/1, in the type that hyper wants.
#[allow(clippy::cast_possible_truncation)]
const HEADER_BYTES: u32 = ADMIN_HEADER_BYTES as u32;

/// How long a measurement of the memory of the process is used.
const MEMORY_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Who sends requests on a connection.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) address: SocketAddr,
    pub(super) uses_tls: bool,
    /// Whether it's a program of the user who runs the server.
    pub(super) is_server_user: bool,
    /// The certificate that the caller has proved to own, and its authorities; empty without one.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// The identities that they prove, once a request has needed them.
    pub(super) certified: OnceLock<Vec<Id>>,
    /// The permit that the connection takes from others.
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Caller {
    /// Leaves the connection's permit to others, because a response may take days. Another limit must
    /// apply to it.
    pub(super) fn release_permit(&self) {
        drop(self.permit.lock().take());
    }
}

/// Waits for a free permit. Meanwhile, slow and idle clients must go.
async fn permit(
    permits: &Arc<Semaphore>,
    timeout: &AdaptiveTimeout,
) -> Option<OwnedSemaphorePermit> {
    if permits.available_permits() == 0 {
        timeout.shorten();
    }
    timeout.acquire(permits, 1).await
}

/// Lets connections in.
pub(super) struct Listener {
    state: Arc<AppState>,
    router: Router,
    /// `None` without HTTPS.
    tls: Option<Arc<ServerTls>>,
    accepts_plain: bool,
    timeout: AdaptiveTimeout,
    permits: Arc<Semaphore>,
    /// Bytes for connections with HTTP/2, which carry calls that last long.
    http2_memory: Pool,
    /// When the memory of the process was last measured, and whether it was short.
    memory_sample: Mutex<(Instant, bool)>,
    /// Requests with HTTP/2 that may wait for their responses.
    requests: Arc<Semaphore>,
    /// The part of them that one address may have.
    shares: KeyedSemaphore<IpAddr>,
    request_budget: RequestBudget,
    /// About too many connections.
    warning: RareWarning,
    clock: Clock,
}

impl Listener {
    pub(super) fn new(config: &AdminConfig, state: Arc<AppState>) -> Self {
        Self {
            timeout: state.timeout.clone(),
            router: router(&state),
            state,
            tls: config.certificates.clone(),
            accepts_plain: !config.force_https,
            permits: Arc::new(Semaphore::new(ADMIN_CONNECTIONS)),
            http2_memory: Pool::new(config.api_http2_max_bytes),
            memory_sample: Mutex::new((Instant::now(), false)),
            requests: Arc::new(Semaphore::new(limits::API_REQUESTS)),
            request_budget: RequestBudget::new(config.api_max_streams),
            warning: RareWarning::default(),
            clock: Clock::new(),
            shares: KeyedSemaphore::new(limits::API_REQUESTS / 2),
        }
    }

    /// Serves connections forever.
    pub(super) async fn run(self: &Arc<Self>, listener: &TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            let permit = permit(&self.permits, &self.timeout).await;
            match listener.accept().await {
                Ok((stream, address)) => {
                    if !leaves_descriptors(&stream, getrlimit(Resource::Nofile).current) {
                        tracing::warn!(
                            "refused a connection for the admin server: too many files are open"
                        );
                        continue;
                    }
                    let acceptor = Arc::clone(self);
                    connections.spawn(async move {
                        if let Err(error) = acceptor.serve(stream, address, permit).await {
                            tracing::debug!(%address, %error, "a connection for the admin server broke");
                        }
                    });
                }
                // Probably the process has too many open files. Others may close theirs.
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection for the admin server");
                    tokio::time::sleep(ADMIN_RETRY).await;
                }
            }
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
            is_server_user: is_server_user(&self.state.config, &stream, address),
            chain: Vec::new(),
            certified: OnceLock::new(),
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

    /// Finds out which version of HTTP a client without TLS speaks.
    async fn serve_plaintext(&self, stream: TcpStream, caller: Caller) -> io::Result<()> {
        let mut first = [0; HTTP2_BEGINS.len()];
        let count = self.timeout.limit(stream.peek(&mut first)).await??;
        if count == first.len() && first == HTTP2_BEGINS {
            return self.serve_http2(stream, caller).await;
        }
        self.serve_http1(stream, caller).await
    }

    fn http2(&self, executor: DeferredExecutor) -> http2::Builder<DeferredExecutor> {
        let mut builder = http2::Builder::new(executor);
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(Some(self.timeout.max()))
            .max_concurrent_streams(limits::API_CALLS)
            .initial_connection_window_size(limits::API_WINDOW_BYTES)
            // See `header_frames`.
            .header_table_size(0)
            .max_header_list_size(HEADER_BYTES);
        builder
    }

    /// Whether the process has used nine tenths of its memory.
    fn is_memory_short(&self) -> bool {
        let mut sample = self.memory_sample.lock();
        if sample.0.elapsed() > MEMORY_SAMPLE_INTERVAL
            && let Some(backend) = self.state.backend()
        {
            let resident = roo_os::process::own_status().map_or(0, |own| own.resident_bytes);
            *sample = (
                Instant::now(),
                resident > backend.admin.shared.memory.limit() / 10 * 9,
            );
        }
        sample.1
    }

    /// Reserves the memory of a connection with HTTP/2. If there is none, slow clients must go, too.
    fn reserve(&self, memory: &ConnectionBudget, client: SocketAddr) -> io::Result<()> {
        if memory.try_reserve(&self.http2_memory, client.ip(), self.is_memory_short()) {
            return Ok(());
        }
        self.state.count(|it| &it.http2_memory);
        self.timeout.shorten();
        if self.warning.is_due(self.clock.now()) {
            tracing::warn!(%client, "closed a connection with HTTP/2: admin.api.http2MaxBytes is reached; raise it if there are many gRPC clients, or memoryLimitBytes if memory is short");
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
        let share = self.shares.get(network(caller.address.ip()));
        let caller = Arc::new(caller);
        let service = service_fn(|request: Request<Incoming>| {
            let reserved = self.request_budget.reserve(address.ip(), &request);
            if reserved.is_none() {
                self.state.count(|it| &it.http2_requests);
            }
            let (mut head, body) = request.into_parts();
            // The original would keep the whole buffer that it arrived in.
            head.uri = head.uri.to_string().parse().unwrap_or_default();
            let (guard, body) = memory.open(body);
            let request = Request::from_parts(head, Body::new(body));
            let response = router::serve(self.router.clone(), Arc::clone(&caller), request);
            let (share, requests) = (Arc::clone(&share), Arc::clone(&self.requests));
            let (budget, timeout) = (Arc::clone(&budget), self.timeout.clone());
            async move {
                let mut response = if let Some([_head, stream]) = reserved {
                    let _share = permit(&share, &timeout).await;
                    let _permit = permit(&requests, &timeout).await;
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
            () = budget.is_overdue() => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Answers the requests on a connection.
    async fn serve_http1<S>(&self, stream: S, caller: Caller) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let caller = &Arc::new(caller);
        let service = service_fn(move |request: Request<Incoming>| async move {
            let request = request.map(Body::new);
            let response = router::serve(self.router.clone(), Arc::clone(caller), request);
            let mut response = response.await;
            if self.permits.available_permits() == 0 {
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
            .max_buf_size(ADMIN_HEADER_BYTES)
            // Otherwise a response would be copied, and the copy not counted.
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
