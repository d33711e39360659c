//! Binds the listening sockets of the admin server and of the Prometheus exporter.

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::Arc;

use roo_config::ServerConfig;
use roo_config::admin::AdminConfig;
use roo_config::metrics::{MetricsProvider, MetricsSettings};
use roo_proto::ensemble::resolvable_host;
use thiserror::Error;

/// The admin server can't start.
#[derive(Debug, Error)]
pub enum PortError {
    /// The operator has chosen a port that can't be used.
    #[error(
        "cannot listen on {address} for the admin server: {source}; choose another \
         admin.serverPort or admin.serverAddress, or set admin.enableServer=false"
    )]
    Unusable {
        address: SocketAddr,
        source: io::Error,
    },
    /// The port for Prometheus can't be used.
    #[error(
        "cannot listen on {address} for Prometheus: {source}; choose another \
         {key} or metricsProvider.httpHost"
    )]
    Metrics {
        address: String,
        key: &'static str,
        source: io::Error,
    },
    /// The port for `roo join` can't be used.
    #[error("cannot listen on {0} for `roo join`: {1}; choose another pki.joinPort")]
    Join(SocketAddr, io::Error),
    /// The port for the API can't be used.
    #[error("cannot listen on {0} for the API: {1}; choose another admin.api.securePort")]
    Api(SocketAddr, io::Error),
    /// Any other OS error, such as a failure to start a thread.
    #[error("cannot start the admin server: {0}")]
    System(#[from] io::Error),
}

fn listen(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Binds the ports for Prometheus, and returns each listener with its HTTP and TLS settings.
///
/// # Errors
/// When a port can't be used.
pub(super) fn open_metrics(
    settings: &MetricsSettings,
) -> Result<Vec<(TcpListener, AdminConfig)>, PortError> {
    let mut opened = Vec::new();
    if settings.provider != MetricsProvider::Prometheus {
        return Ok(opened);
    }
    let host = settings.host.as_str();
    let open = |key, port| {
        listen((resolvable_host(host), port)).map_err(|source| PortError::Metrics {
            address: format!("{host}:{port}"),
            key,
            source,
        })
    };
    let is_shared = settings.port == settings.secure_port;
    if let Some(port) = settings.port.filter(|_| !is_shared) {
        opened.push((
            open("metricsProvider.httpPort", port)?,
            AdminConfig::default(),
        ));
    }
    if let Some(port) = settings.secure_port {
        let config = AdminConfig {
            certificates: settings.certificates.clone(),
            port_unification: is_shared,
            force_https: !is_shared,
            ..AdminConfig::default()
        };
        opened.push((open("metricsProvider.httpsPort", port)?, config));
    }
    Ok(opened)
}

/// Binds the port for `roo join`, and returns it with its HTTP and TLS settings.
pub(super) fn open_join(
    config: &ServerConfig,
) -> Result<Option<(TcpListener, AdminConfig)>, PortError> {
    let (Some(secure), Some(tls)) = (config.client_tls.secure_address, &config.pki.certificates)
    else {
        return Ok(None);
    };
    let address = SocketAddr::new(secure.ip(), config.pki.join_port);
    let listener = listen(address).map_err(|error| PortError::Join(address, error))?;
    Ok(Some((
        listener,
        AdminConfig {
            certificates: Some(Arc::clone(tls)),
            force_https: true,
            ..AdminConfig::default()
        },
    )))
}

/// Binds the port that only has the API, and returns it with its HTTP and TLS settings.
pub(super) fn open_api(
    config: &ServerConfig,
) -> Result<Option<(TcpListener, AdminConfig)>, PortError> {
    let tls = &config.client_tls;
    let (Some(port), Some(secure), Some(certificates)) = (
        config.admin.api_secure_port,
        tls.secure_address,
        &tls.certificates,
    ) else {
        return Ok(None);
    };
    if config.admin.api == Some(false) {
        return Ok(None);
    }
    let address = SocketAddr::new(secure.ip(), port);
    let listener = listen(address).map_err(|error| PortError::Api(address, error))?;
    let settings = AdminConfig {
        certificates: Some(Arc::clone(certificates)),
        force_https: true,
        ..config.admin.clone()
    };
    Ok(Some((listener, settings)))
}

/// Binds the admin port; `None` if the admin server is off.
///
/// # Errors
/// If an explicitly configured port can't be bound. If the default port can't be bound, this only
/// warns and returns `None`, because another server on this machine may be using it.
pub(super) fn open(config: &AdminConfig) -> Result<Option<TcpListener>, PortError> {
    let Some(address) = config.address else {
        return Ok(None);
    };
    match listen(address) {
        Ok(listener) => Ok(Some(listener)),
        Err(source) if config.is_port_chosen => Err(PortError::Unusable { address, source }),
        Err(error) => {
            tracing::warn!(
                "the admin server is off: cannot listen on {address}: {error}; choose another port \
                 with admin.serverPort, or set admin.enableServer=false"
            );
            Ok(None)
        }
    }
}
