//! The HTTP server for operators: the commands of Apache's AdminServer, and probes for supervisors.
//! Java: `JettyAdminServer`.
//!
//! It has a thread of its own, so it can't delay clients or four-letter words. Commands run on a few
//! more threads, which exist only while they're needed, so that a slow command doesn't delay a
//! probe.
//!
//! In reading order:
//! - `port`: opens the ports
//! - `listener`: accepts connections, with or without TLS; `caller`: who is at their other end
//! - `slow_reader`: ends connections whose clients don't read their responses
//! - `state`, `response`: what the handlers share, and how they build responses
//! - `router`: all routes
//! - `cross_origin`: refuses requests from other web sites
//! - `authorization`: authenticates the sender of a request
//! - `probes`, `prometheus`: for supervisors and monitoring
//! - `commands`: admin commands; `data_commands`, `snapshot` and `restore` need a login, and
//!   `rate_limit` slows them down
//! - `api`: the API for clients
//! - `console`: the web console
//! - `join`: the port for `roo join`

mod api;
mod authorization;
mod caller;
mod commands;
mod console;
mod cross_origin;
mod data_commands;
mod join;
mod listener;
mod port;
mod probes;
mod prometheus;
mod rate_limit;
mod response;
mod restore;
mod router;
mod slow_reader;
mod snapshot;
mod state;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use roo_base::limits;
use roo_base::memory::MemoryBudget;
use roo_base::thread::spawn;
use roo_config::ServerConfig;
use roo_config::admin::{AdminConfig, ConsoleMode};
use roo_server::admin::TunnelServer;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};

use self::listener::{Listener, Tunnel};
pub use self::port::PortError;
pub(crate) use self::state::Backend;
use self::state::{AppState, RouteSet};

/// The size of the blocking thread pool: one thread per concurrent admin command, one for a
/// restore, and three for rendering metrics and reading snapshots.
const ADMIN_THREADS: usize = limits::ADMIN_COMMANDS + 1 + 3;

/// Where the connections come from.
enum Source {
    Port(std::net::TcpListener),
    Tunnels(mpsc::UnboundedReceiver<Tunnel>),
}

/// The running HTTP server. It ends when this is dropped.
pub(crate) struct HttpServer {
    /// The address that the server listens on.
    pub address: SocketAddr,
    state: Arc<AppState>,
    /// Closing this channel ends the thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl HttpServer {
    /// Opens the port and answers probes. `None` if the configuration turns the admin server off, or
    /// if its default port is taken.
    ///
    /// # Errors
    /// When a port that the operator has chosen can't be used, or the system refuses to create a
    /// thread.
    pub(crate) fn start(config: &ServerConfig) -> Result<Option<Self>, PortError> {
        let listener = port::open(&config.admin)?;
        let run = |listener| {
            Self::run(
                Source::Port(listener),
                &config.admin,
                config.memory,
                RouteSet::All,
            )
        };
        listener.map(run).transpose()
    }

    /// Opens the configured ports that have a single purpose: for Prometheus, for `roo join`, and for
    /// the API.
    ///
    /// # Errors
    /// When a port can't be used, or the system refuses to create a thread.
    pub(crate) fn start_others(config: &ServerConfig) -> Result<Vec<Self>, PortError> {
        let metrics = port::open_metrics(&config.metrics)?.into_iter();
        let ports = metrics.map(|it| (it, RouteSet::Metrics));
        let ports = ports.chain(port::open_join(config)?.map(|it| (it, RouteSet::Join)));
        let ports = ports.chain(port::open_api(config)?.map(|it| (it, RouteSet::Api)));
        let run = |((listener, settings), pages)| {
            Self::run(Source::Port(listener), &settings, config.memory, pages)
        };
        ports.map(run).collect()
    }

    /// Whether this is a port for Prometheus.
    pub(crate) fn is_for_metrics(&self) -> bool {
        self.state.pages == RouteSet::Metrics
    }

    /// Serves the tunnels of `roo console`, on a thread that the first one starts.
    pub(crate) fn for_tunnels(backend: Backend) -> Arc<TunnelServer> {
        let started = OnceLock::new();
        Arc::new(move |stream, principal| {
            let (tunnels, _server) = started.get_or_init(|| {
                // Limit: the admin thread limits the open tunnels.
                let (tunnels, receiver) = mpsc::unbounded_channel();
                let config = &backend.admin.config;
                let server = Self::run(
                    Source::Tunnels(receiver),
                    &config.admin,
                    config.memory,
                    RouteSet::Console,
                );
                (
                    tunnels,
                    server.inspect(|it| it.attach_backend(backend.clone())),
                )
            });
            tunnels
                .send((stream, principal))
                .map_err(|_| io::Error::other("its thread isn't running"))
        })
    }

    fn run(
        source: Source,
        config: &AdminConfig,
        memory: MemoryBudget,
        pages: RouteSet,
    ) -> Result<Self, PortError> {
        let address = match &source {
            Source::Port(listener) => listener.local_addr()?,
            Source::Tunnels(_) => ([127, 0, 0, 1], 0).into(),
        };
        let state = Arc::new(AppState::new(config.clone(), memory, pages, address));
        let acceptor = Arc::new(Listener::new(config, Arc::clone(&state)));
        let (stop, stopped) = oneshot::channel();
        let name = match pages {
            RouteSet::All => "http",
            RouteSet::Metrics => "metrics",
            RouteSet::Console => "console",
            RouteSet::Join => "join",
            RouteSet::Api => "api",
        };
        let thread = spawn(name, move || {
            if let Err(error) = serve(source, &acceptor, stopped) {
                tracing::error!(%error, "the HTTP thread failed");
            }
        })?;
        Ok(Self {
            address,
            state,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// The URL of the list of admin commands, for a browser on this machine.
    #[must_use]
    pub(crate) fn url(&self) -> String {
        self.url_of(&self.state.config.command_url)
    }

    /// The URL of the web console, for a browser on this machine; `None` if the console is off.
    #[must_use]
    pub(crate) fn console_url(&self) -> Option<String> {
        let is_on = self.state.config.console != ConsoleMode::Off && !self.state.config.is_strict;
        is_on.then(|| self.url_of("/console/"))
    }

    fn url_of(&self, path: &str) -> String {
        let (address, config) = (self.address, &self.state.config);
        let scheme = if config.force_https { "https" } else { "http" };
        if address.ip().is_unspecified() {
            return format!("{scheme}://localhost:{}{path}", address.port());
        }
        format!("{scheme}://{address}{path}")
    }

    /// Starts to serve commands in addition to probes. Call this once the server has loaded its
    /// data.
    pub(crate) fn attach_backend(&self, backend: Backend) {
        self.state.attach_backend(backend);
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the admin server thread panicked");
        }
    }
}

fn serve(
    source: Source,
    acceptor: &Arc<Listener>,
    stopped: oneshot::Receiver<()>,
) -> io::Result<()> {
    let runtime = Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .max_blocking_threads(ADMIN_THREADS)
        .thread_name("roo-http-work")
        .thread_keep_alive(limits::THREAD_KEEP_ALIVE)
        .build()?;
    let run = async {
        match source {
            Source::Port(listener) => acceptor.run(&TcpListener::from_std(listener)?).await,
            Source::Tunnels(tunnels) => acceptor.run_tunnels(tunnels).await,
        }
        Ok(())
    };
    let done = runtime.block_on(async {
        tokio::select! {
            done = run => done,
            _ = stopped => Ok(()),
        }
    });
    runtime.shutdown_timeout(limits::ADMIN_STOP_TIMEOUT);
    done
}
