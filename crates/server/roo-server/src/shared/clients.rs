//! All connections, and the limits that they share.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use parking_lot::Mutex;
use roo_base::rare_warning::RareWarning;
use roo_config::ServerConfig;
use roo_proto::ids::Time;
use roo_replica::effect::CloseReason;
use roo_telemetry::stats::ConnectionStats;

use crate::security::acceptor::TlsAcceptor;
use crate::security::login_throttle::LoginThrottle;
use crate::shared::io_handle::{IoHandle, IoShared, OutboxItem};
use crate::shared::recent_disconnects::RecentDisconnects;
use crate::shared::tenants::TenantRegistry;
use crate::shared::throttle::Throttle;

/// How long a server that stops waits for the requests in progress, and for their clients to read
/// the replies.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Clients {
    pub io: Vec<Arc<IoHandle>>,
    /// Distributes the connections from inside the process to the threads.
    pub next_local: AtomicUsize,
    pub connections: Mutex<HashMap<u64, Arc<ConnectionStats>>>,
    /// The last clients that have disconnected.
    pub recent_disconnects: RecentDisconnects,
    pub by_address: Mutex<HashMap<IpAddr, usize>>,
    pub warnings: LimitWarnings,
    /// Tokens for handshakes.
    pub throttle: Mutex<Throttle>,
    /// Attempts to log in, on all ports.
    pub login_throttle: LoginThrottle,
    /// Requests that the replica hasn't answered yet.
    pub outstanding: AtomicUsize,
    /// Bytes of large requests among them.
    pub large_bytes: AtomicUsize,
    /// Connections that wait because of the limit on outstanding requests.
    pub held: AtomicUsize,
    /// Limits for applications that share this server.
    pub tenants: TenantRegistry,
    /// `None` if no port for clients uses TLS.
    pub tls: Option<TlsAcceptor>,
    /// For connections that are closed because the server's lease has lapsed.
    pub lease_warning: RareWarning,
    /// The server has begun to stop, so it should get no new clients.
    pub is_leaving: AtomicBool,
    /// The I/O threads must end.
    pub stopping: AtomicBool,
}

impl Clients {
    #[must_use]
    pub fn new(io: Vec<Arc<IoHandle>>, config: &ServerConfig, now: Time) -> Self {
        let throttle = Throttle::new(config.connection_throttle, now);
        Self {
            io,
            next_local: AtomicUsize::new(0),
            lease_warning: RareWarning::default(),
            connections: Mutex::default(),
            recent_disconnects: RecentDisconnects::default(),
            by_address: Mutex::default(),
            warnings: LimitWarnings::default(),
            throttle: Mutex::new(throttle),
            login_throttle: LoginThrottle::new(config.auth.throttles_logins),
            outstanding: AtomicUsize::new(0),
            large_bytes: AtomicUsize::new(0),
            held: AtomicUsize::new(0),
            tenants: TenantRegistry::new(&config.client_limits),
            tls: TlsAcceptor::configured(&config.client_tls),
            is_leaving: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
        }
    }

    /// Counts a request that is passed to the replica.
    pub fn requested(&self, large_bytes: usize) {
        self.outstanding.fetch_add(1, Ordering::Relaxed);
        if large_bytes > 0 {
            self.large_bytes.fetch_add(large_bytes, Ordering::Relaxed);
        }
    }

    /// Subtracts requests that were answered or whose connection has closed.
    pub fn release(&self, requests: usize, large_bytes: usize) {
        self.outstanding.fetch_sub(requests, Ordering::Relaxed);
        if large_bytes > 0 {
            self.large_bytes.fetch_sub(large_bytes, Ordering::Relaxed);
        }
    }

    /// Closes this percentage of the connections, evenly over all threads, and returns how many.
    #[must_use]
    pub fn shed(&self, percentage: u32) -> usize {
        let mut count = 0;
        let mut share = 0;
        for io in &self.io {
            let mut own = io.shared.lock();
            let before = count;
            let IoShared {
                clients, outbox, ..
            } = &mut *own;
            for (slot, client) in (0..).zip(clients.iter()) {
                if client.generation == 0 {
                    continue;
                }
                share += percentage;
                if share >= 100 {
                    share -= 100;
                    count += 1;
                    let (why, flush) = (CloseReason::Operator, true);
                    let close = OutboxItem::Close { why, flush };
                    outbox.items.push((slot, client.generation, close));
                }
            }
            drop(own);
            if count > before {
                io.notify();
            }
        }
        count
    }

    /// Closes the ports, and each connection once its requests in progress are answered. Waits for
    /// at most `DRAIN_TIMEOUT`.
    pub fn drain(&self) {
        let (done, finished) = mpsc::channel();
        for io in &self.io {
            io.replacements.lock().drain = Some(done.clone());
            io.notify();
        }
        drop(done);
        let is_late = finished.recv_timeout(DRAIN_TIMEOUT) == Err(RecvTimeoutError::Timeout);
        let requests = self.outstanding.load(Ordering::Relaxed);
        if is_late && requests > 0 {
            tracing::warn!(
                requests,
                "stopping with unanswered requests, which may or may not have taken effect"
            );
        }
    }

    pub fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        for io in &self.io {
            io.notify();
        }
    }
}

/// When each warning may be logged again.
#[derive(Debug, Default)]
pub struct LimitWarnings {
    pub(crate) reads: RareWarning,
    pub(crate) watches: RareWarning,
    pub(crate) outbox: RareWarning,
    pub(crate) words: RareWarning,
    pub(crate) history: RareWarning,
}
