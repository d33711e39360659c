//! The state that all request handlers of an HTTP port share: settings, limits, and the server.

use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use axum::Extension;
use axum::body::Body;
use bytes::Bytes;
use roo_base::limits;
use roo_base::memory::MemoryBudget;
use roo_config::admin::AdminConfig;
use roo_gateway::http::with_guard;
use roo_gateway::{AdaptiveTimeout, Gateway};
use roo_server::admin::Admin;
use roo_server::storage::snapshot_requests::SnapshotRequester;
use roo_telemetry::counters::Counters;
use tokio::sync::Semaphore;

use super::rate_limit::RateLimits;
use crate::console::Console;

/// Requests for metrics that are served at the same time; further ones wait.
const METRICS_REQUESTS: usize = 2;

/// Which routes a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RouteSet {
    All,
    /// Only `/metrics`.
    Metrics,
    /// Only the console, for the tunnels of `roo console`.
    Console,
    /// Only what `roo join` needs.
    Join,
    /// Only the API, for the callers that `secureClientPort` would admit.
    Api,
}

/// The state that all request handlers of one port share.
pub(super) struct AppState {
    pub(super) pages: RouteSet,
    /// Where the port listens.
    pub(super) address: SocketAddr,
    pub(super) config: AdminConfig,
    memory: MemoryBudget,
    pub(super) timeout: AdaptiveTimeout,
    /// Empty until the server has loaded its data. Handlers use their request's [`Loaded`] instead.
    pub(super) backend: OnceLock<Backend>,
    /// Memory for responses that clients haven't read yet, in KiB.
    response_memory: Arc<Semaphore>,
    /// Limits the number of admin commands that run at the same time.
    pub(super) command_permits: Arc<Semaphore>,
    /// Limits concurrent metrics requests separately, so that slow commands don't delay them.
    pub(super) metrics_permits: Arc<Semaphore>,
    /// Only one restore at a time, because each occupies a thread while it receives data.
    pub(super) restore_permit: Arc<Semaphore>,
    pub(super) rate_limits: RateLimits,
}

/// The parts of the server that handlers use. They exist once the server has loaded its data.
#[derive(Clone)]
pub(crate) struct Backend {
    pub(crate) admin: Arc<Admin>,
    /// The sessions of clients that use HTTP.
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) console: Arc<Console>,
    pub(crate) snapshots: SnapshotRequester,
}

/// The backend, if the server had loaded its data when the request arrived.
pub(super) type Loaded = Option<Extension<Backend>>;

impl AppState {
    pub(super) fn new(
        config: AdminConfig,
        memory: MemoryBudget,
        pages: RouteSet,
        address: SocketAddr,
    ) -> Self {
        Self {
            pages,
            address,
            rate_limits: RateLimits::new(config.rate_limit),
            timeout: AdaptiveTimeout::new(config.idle_timeout),
            config,
            memory,
            backend: OnceLock::new(),
            command_permits: Arc::new(Semaphore::new(limits::ADMIN_COMMANDS)),
            metrics_permits: Arc::new(Semaphore::new(METRICS_REQUESTS)),
            restore_permit: Arc::new(Semaphore::new(1)),
            response_memory: Arc::new(Semaphore::new(memory.api_queues / 1024)),
        }
    }

    pub(super) fn attach_backend(&self, backend: Backend) {
        if self.pages == RouteSet::All {
            backend.gateway.share_timeout(&self.timeout);
        }
        // This can't fail, because the backend is attached only once.
        let _ = self.backend.set(backend);
    }

    /// Waits until memory is reserved for a response. The returned body releases it when dropped.
    pub(super) async fn reserve_response(&self, body: impl Into<Bytes>) -> Body {
        let body = body.into();
        let size = body.len().min(self.memory.api_queues) / 1024;
        let permit = self.timeout.acquire(&self.response_memory, size).await;
        with_guard(body, permit).into()
    }

    /// Increments a counter, unless the server is still starting.
    pub(super) fn count(&self, counter: fn(&Counters) -> &AtomicU64) {
        if let Some(backend) = self.backend.get() {
            Counters::inc(counter(&backend.admin.shared.stats.counters));
        }
    }

    /// Counts a plaintext connection to an admin port that also supports TLS.
    pub(super) fn count_insecure(&self) {
        if self.pages == RouteSet::All {
            self.count(|it| &it.insecure_admin_count);
        }
    }
}
