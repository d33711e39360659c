//! Reloads TLS certificates when their files change, and warns before they expire.
//!
//! The files are read again at regular intervals, because notifications of the file system miss
//! changes on some volumes of containers.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};

use roo_base::log_limiter::LogLimiter;
use roo_base::thread::spawn;
use roo_config::ServerConfig;
use roo_config::peer_certificates::PeerCertificates;
use roo_credentials::host_dir::HostDir;
use roo_proto::ids::{Time, WallTime};
use roo_telemetry::counters::Counters;
use roo_tls::{Expiry, ServerTls, TlsError};

use crate::security::acceptor::time_left;
use crate::shared::Shared;

/// How often the server looks for new certificates.
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(5);

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The server warns when a certificate expires in fewer days than this.
const DAYS_OF_WARNINGS: u64 = 30;

/// The certificates for one purpose, made from files that can change.
trait Certificates: Send + Sync {
    /// Reads the files again, and returns whether they have changed. The key store `rejected`
    /// stays out of use.
    fn reload(&self, rejected: Option<&Path>) -> Result<bool, TlsError>;
    fn rejected_key_store(&self) -> Option<&Path> {
        None
    }
    fn expires_at(&self) -> Option<Expiry>;
}

impl Certificates for ServerTls {
    fn reload(&self, rejected: Option<&Path>) -> Result<bool, TlsError> {
        let own = self.settings().key_store.as_ref();
        if own.is_some_and(|it| Some(&*it.path) == rejected) {
            self.reload_trust()
        } else {
            self.reload()
        }
    }

    fn expires_at(&self) -> Option<Expiry> {
        self.expires_at()
    }
}

impl Certificates for PeerCertificates {
    fn rejected_key_store(&self) -> Option<&Path> {
        self.rejected_key_store()
    }

    fn reload(&self, _: Option<&Path>) -> Result<bool, TlsError> {
        self.reload()
    }

    fn expires_at(&self) -> Option<Expiry> {
        self.expires_at()
    }
}

/// Starts the thread, if the server uses certificates that can change. It ends when the result is
/// dropped; a message makes it look for changes at once.
///
/// # Errors
/// When the system refuses to create a thread.
pub fn start(
    shared: &Arc<Shared>,
    config: &ServerConfig,
    threads: &mut Vec<JoinHandle<()>>,
) -> io::Result<Option<Sender<()>>> {
    let clients = shared.clients.tls.as_ref();
    let clients = clients.map(|tls| Arc::clone(&tls.certificates));
    let clients = clients.map(|it| WatchedCertificates::new(it, "clients", "ssl."));
    let member = config.ensemble.as_ref().filter(|member| member.tls.reloads);
    let peers = member.and_then(|member| member.certificates.clone());
    let peers = peers.map(|it| WatchedCertificates::new(it, "other servers", "ssl.quorum."));
    let admin = config.admin.certificates.clone();
    let admin = admin.map(|it| WatchedCertificates::new(it, "the admin server", "ssl.quorum."));
    let metrics = config.metrics.certificates.clone();
    let metrics =
        metrics.map(|it| WatchedCertificates::new(it, "Prometheus", "metricsProvider.ssl."));
    let joins = config
        .pki
        .certificates
        .clone()
        .map(|it| WatchedCertificates::new(it, "joining hosts", "ssl."));
    // The peers' certificate comes first, because only it is compared with this server's name.
    let mut watched: Vec<_> = [peers, clients, admin, metrics, joins]
        .into_iter()
        .flatten()
        .collect();
    if watched.is_empty() {
        return Ok(None);
    }
    renew(shared, &mut watched, &LogLimiter::default());
    let (wake, woken) = mpsc::channel();
    let shared = Arc::clone(shared);
    threads.push(spawn("certificates", move || {
        run(&shared, watched, &woken)
    })?);
    Ok(Some(wake))
}

fn run(shared: &Shared, mut watched: Vec<WatchedCertificates>, wake: &Receiver<()>) {
    let renewal_errors = LogLimiter::default();
    loop {
        renew(shared, &mut watched, &renewal_errors);
        for entry in &mut watched {
            entry.check_expiry(shared.clock.now(), shared.clock.wall());
        }
        let is_requested = match wake.recv_timeout(CERTIFICATE_INTERVAL) {
            Ok(()) => true,
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let mut rejected = None;
        for entry in &mut watched {
            if is_requested {
                entry.last_error = None;
            }
            if !entry.reload(shared, rejected) && entry.last_error.is_none() && is_requested {
                tracing::info!("the certificates for {} haven't changed", entry.audience);
            }
            rejected = rejected.or(entry.certificates.rejected_key_store());
        }
    }
}

/// Renews and reloads the certificates in `pki.dir`, if that is due.
fn renew(shared: &Shared, watched: &mut [WatchedCertificates], errors: &LogLimiter) {
    let pki = shared.config.lock().pki.clone();
    let now = UNIX_EPOCH + Duration::from_millis(shared.clock.wall().0.try_into().unwrap_or(0));
    match pki.dir.map(|dir| HostDir(dir).renew(now, pki.lifetime)) {
        Some(Ok(true)) => {
            for entry in watched {
                entry.reload(shared, None);
            }
        }
        Some(Err(error)) if errors.is_due(shared.clock.now()) => tracing::error!(
            "cannot renew the certificates: {error}; every member has a copy of the CA's files"
        ),
        _ => {}
    }
}

struct WatchedCertificates {
    certificates: Arc<dyn Certificates>,
    /// Who is presented with these certificates, such as "clients". Used in log messages.
    audience: &'static str,
    /// The prefix of the settings for these certificates, such as `ssl.`.
    prefix: &'static str,
    /// Why the last reload failed.
    last_error: Option<TlsError>,
    expiry_warning: LogLimiter,
}

impl WatchedCertificates {
    fn new(
        certificates: Arc<impl Certificates + 'static>,
        audience: &'static str,
        prefix: &'static str,
    ) -> Self {
        Self {
            certificates,
            audience,
            prefix,
            last_error: None,
            expiry_warning: LogLimiter::once_per(DAY),
        }
    }

    /// Reads the files. Returns whether they have changed and are in use now.
    fn reload(&mut self, shared: &Shared, rejected: Option<&Path>) -> bool {
        let (audience, prefix) = (self.audience, self.prefix);
        match self.certificates.reload(rejected) {
            Ok(has_changed) => {
                self.last_error = None;
                if has_changed {
                    self.expiry_warning.reset();
                    tracing::info!("new TLS connections with {audience} use the new certificates");
                }
                has_changed
            }
            Err(error) => {
                if self.last_error.as_ref() != Some(&error) {
                    Counters::inc(&shared.stats.counters.certificate_reload_errors);
                    tracing::error!(
                        "cannot use the new certificates, so the old ones stay in use: \
                         {prefix}{}: {error}",
                        error.key
                    );
                    self.last_error = Some(error);
                }
                false
            }
        }
    }

    /// Warns once a day if a certificate expires soon.
    fn check_expiry(&mut self, now: Time, wall: WallTime) {
        let Some(expiry) = self.certificates.expires_at() else {
            return;
        };
        let left = time_left(expiry, wall);
        let days = left.as_secs() / DAY.as_secs();
        if days >= DAYS_OF_WARNINGS || !self.expiry_warning.is_due(now) {
            return;
        }
        let (audience, prefix, key) = (self.audience, self.prefix, expiry.key);
        if left.is_zero() {
            tracing::error!(
                "the certificate for {audience} has expired, and they refuse it: replace the file \
                 in {prefix}{key}; a restart isn't needed"
            );
        } else {
            tracing::warn!(
                days,
                "the certificate for {audience} expires soon: replace the file in \
                 {prefix}{key}; a restart isn't needed"
            );
        }
    }
}
