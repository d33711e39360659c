//! Starts and stops a server together with its ports for HTTP.

use std::net::SocketAddr;
use std::sync::Arc;

use roo_config::ServerConfig;
use roo_gateway::Gateway;
use roo_server::server::{self, BoundServer, RunningServer};
use roo_telemetry::recent_problems::RecentProblems;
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
    /// The exit code that Apache gives to the same failure.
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
    /// The ports for Prometheus.
    metrics: Vec<HttpServer>,
}

impl ServerWithHttp {
    /// Starts a server, like [`BoundServer::start`]. Probes are answered while it loads its data.
    ///
    /// # Errors
    /// When a file or port is unavailable, or the data is damaged.
    pub fn start(config: ServerConfig, problems: Arc<RecentProblems>) -> Result<Self, StartError> {
        // Bind first, to report a port in use before a long load.
        let bound = BoundServer::new(config)?;
        let http = HttpServer::start(bound.config())?;
        let metrics = HttpServer::start_metrics(bound.config())?;
        // Callers treat a response on the client port as a sign that the HTTP ports are ready.
        let (server, backend) = bound.start(problems, |server| {
            let admin = server.admin();
            let gateway = gateway::new(&admin.shared, &admin.config);
            let backend = Backend {
                admin: Arc::clone(admin),
                console: Console::attach(admin, Arc::clone(&gateway)),
                gateway,
                snapshots: server.snapshots().clone(),
            };
            for port in http.iter().chain(&metrics) {
                port.open(backend.clone());
            }
            backend
        })?;
        Ok(Self {
            server,
            backend,
            http,
            metrics,
        })
    }

    /// The sessions of clients that use HTTP.
    #[must_use]
    pub const fn gateway(&self) -> &Arc<Gateway> {
        &self.backend.gateway
    }

    /// The address of the admin server, if it's on.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(|http| http.address)
    }

    /// The address for Prometheus, if it has a port of its own. Of two, it's the one without TLS.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics.first().map(|port| port.address)
    }

    /// Where a browser on this machine finds the list of admin commands.
    #[must_use]
    pub fn admin_url(&self) -> Option<String> {
        self.http.as_ref().map(HttpServer::url)
    }

    /// Where it finds the web console.
    #[must_use]
    pub fn console_url(&self) -> Option<String> {
        self.http.as_ref()?.console_url()
    }

    /// Stops the server. The ports for HTTP stay open until its clients have their last replies.
    pub fn stop(self) {
        self.server.stop_with(|| drop((self.http, self.metrics)));
    }
}
