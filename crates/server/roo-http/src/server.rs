//! Starts and stops a server together with its HTTP ports.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use roo_config::ServerConfig;
use roo_gateway::Gateway;
use roo_server::admin::TunnelServer;
use roo_server::server::{self, BoundServer, RunningServer};
use roo_telemetry::event_log::EventLog;
use thiserror::Error;

use crate::console::Console;
use crate::gateway;
use crate::http::{Backend, HttpServer, PortError};

/// Why a server cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    #[error("{0}")]
    Server(#[from] server::StartError),
    /// A port for HTTP is unavailable.
    #[error("{0}")]
    Port(#[from] PortError),
}

impl StartError {
    /// The exit code that Apache ZooKeeper uses for the same failure.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Server(error) => error.exit_code(),
            Self::Port(_) => 4,
        }
    }
}

/// A running server with its admin port, its ports for Prometheus and its web console.
pub struct ServerWithHttp {
    pub server: RunningServer,
    backend: Backend,
    /// `None` if the admin server is off.
    http: Option<HttpServer>,
    /// The ports for Prometheus, `roo join` and the API.
    others: Vec<HttpServer>,
    tunnels: Arc<TunnelServer>,
    credentials: Option<tokio::sync::oneshot::Sender<()>>,
}

impl ServerWithHttp {
    /// Starts a server, like [`BoundServer::start`]. Probes are answered while it loads its data.
    ///
    /// # Errors
    /// When a file or port is unavailable, or the data is damaged.
    pub fn start(
        config: ServerConfig,
        events: Arc<EventLog>,
        is_stopping: &AtomicBool,
    ) -> Result<Self, StartError> {
        // Bind first, to report a port in use before a long load.
        let bound = BoundServer::new(config)?;
        let http = HttpServer::start(bound.config())?;
        let others = HttpServer::start_others(bound.config())?;
        // Attach the backend in this callback, before clients are served: callers treat a response
        // on the client port as a sign that the HTTP ports are ready.
        let (server, (backend, tunnels)) = bound.start(events, is_stopping, |server| {
            let admin = server.admin();
            let gateway = gateway::new(&admin.shared, &admin.config);
            let backend = Backend {
                admin: Arc::clone(admin),
                console: Console::attach(admin, Arc::clone(&gateway)),
                gateway,
                snapshots: server.snapshots(),
            };
            for port in http.iter().chain(&others) {
                port.attach_backend(backend.clone());
            }
            let tunnels = HttpServer::for_tunnels(backend.clone());
            admin.tunnel_server.get_or_init(|| Arc::downgrade(&tunnels));
            (backend, tunnels)
        })?;
        Ok(Self {
            credentials: crate::credentials::start(
                Arc::clone(&backend.admin),
                Arc::clone(&backend.gateway),
            )
            .map_err(PortError::from)?,
            server,
            backend,
            http,
            others,
            tunnels,
        })
    }

    /// The gateway, which manages the sessions of REST and WebSocket clients.
    #[must_use]
    pub const fn gateway(&self) -> &Arc<Gateway> {
        &self.backend.gateway
    }

    /// The address of the admin server, if it's on.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(|http| http.address)
    }

    /// The address of the dedicated Prometheus port, if any. If there is both an HTTP and an HTTPS
    /// port, this is the HTTP one.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        let port = self.others.iter().find(|port| port.is_for_metrics());
        port.map(|port| port.address)
    }

    /// The URL of the list of admin commands, for a browser on this machine.
    #[must_use]
    pub fn admin_url(&self) -> Option<String> {
        self.http.as_ref().map(HttpServer::url)
    }

    /// The URL of the web console, for a browser on this machine.
    #[must_use]
    pub fn console_url(&self) -> Option<String> {
        self.http.as_ref()?.console_url()
    }

    /// Stops the server. The HTTP ports stay open until clients have received their last replies.
    pub fn stop(self) {
        drop(self.credentials);
        self.server
            .stop_with(|| drop((self.http, self.others, self.tunnels)));
    }
}
