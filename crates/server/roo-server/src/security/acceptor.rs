//! Accepts TLS connections from clients: limits concurrent handshakes, derives identities from
//! certificates, and logs why clients are refused. Java:
//! `NettyServerCnxnFactory.CertificateVerifier`, `X509AuthenticationProvider`.

mod refusal;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use roo_base::limits;
use roo_base::log_limiter::LogLimiter;
use roo_config::client_tls::ClientTlsConfig;
use roo_proto::acl::Id;
use roo_proto::ids::Time;
use roo_tls::{ServerTls, TlsError};
use rustls::pki_types::CertificateDer;
use thiserror::Error;

use crate::security::auth;
use crate::security::client_certificates::ClientCertificates;

/// Why a client is refused although its certificate is trusted.
#[derive(Debug, Error)]
pub enum IdentifyError {
    #[error(transparent)]
    Unreadable(#[from] TlsError),
    #[error(
        "its certificate doesn't name its address, and ssl.clientHostnameVerification=true \
         requires that"
    )]
    AddressMismatch,
    #[error("the subject of its certificate is too long")]
    SubjectTooLong,
}

/// The state that is shared by all TLS client connections.
#[derive(Debug)]
pub struct TlsAcceptor {
    /// The server's keys and certificates. They can change while the server runs.
    pub certificates: Arc<ServerTls>,
    /// The certificate subject of the administrator.
    super_user: Option<String>,
    /// Whether a certificate must name the address of its client.
    checks_addresses: bool,
    /// The number of handshakes in progress.
    pub(crate) handshakes: Arc<AtomicUsize>,
    /// The limit for `handshakes`; 0 means no limit.
    max_handshakes: usize,
    refusals: LogLimiter,
    pub(crate) client_certificates: ClientCertificates,
}

impl TlsAcceptor {
    /// Creates the acceptor; `None` if no client port uses TLS.
    #[must_use]
    pub fn from_config(config: &ClientTlsConfig) -> Option<Self> {
        Some(Self {
            certificates: config.certificates.clone()?,
            super_user: config.super_user.clone(),
            checks_addresses: config.checks_client_names && config.checks_names,
            handshakes: Arc::default(),
            max_handshakes: config.max_handshakes,
            refusals: LogLimiter::for_refusals(),
            client_certificates: ClientCertificates::default(),
        })
    }

    /// Handshakes in progress.
    #[must_use]
    pub fn handshakes(&self) -> usize {
        self.handshakes.load(Ordering::Relaxed)
    }

    /// Whether another connection would exceed the limit on handshakes.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.max_handshakes > 0 && self.handshakes() >= self.max_handshakes
    }

    /// The identities of a client after its handshake: the `existing` ones, plus those from its
    /// certificate. The handshake must already have verified the chain.
    ///
    /// # Errors
    /// If the certificate's subject is unreadable or too long, or it doesn't name the client's
    /// address although that is required.
    pub fn identify(
        &self,
        address: IpAddr,
        existing: &[Id],
        certificates: &[CertificateDer<'_>],
    ) -> Result<Vec<Id>, IdentifyError> {
        let mut ids = existing.to_vec();
        let Some(leaf) = certificates.first() else {
            return Ok(ids);
        };
        if self.checks_addresses {
            let names = roo_tls::names(leaf)?;
            if !names.matches(&address.to_string()) {
                return Err(IdentifyError::AddressMismatch);
            }
        }
        let subject = roo_tls::subject(leaf)?;
        if self.super_user.as_ref() == Some(&subject) {
            auth::add_id(&mut ids, Id::new("super", ""));
        }
        auth::add_id(&mut ids, Id::new("x509", &subject));
        if auth::bytes_of(&ids) > limits::IDENTITIES_BYTES {
            return Err(IdentifyError::SubjectTooLong);
        }
        Ok(ids)
    }

    /// The identities from a certificate that was presented on the admin port. That port has its
    /// own trust store, so the certificate only counts if the client port would accept it, too.
    #[must_use]
    pub fn identify_on_admin_port(&self, address: IpAddr, chain: &[CertificateDer<'_>]) -> Vec<Id> {
        if !self.certificates.accepts_client(chain) {
            return Vec::new();
        }
        self.identify(address, &[], chain).unwrap_or_default()
    }

    /// Why a handshake has failed, for the operator.
    #[must_use]
    pub fn explain(&self, error: &rustls::Error) -> String {
        let trust_store = match self.certificates.settings().server_trust_store {
            Some(_) => "ssl.server.trustStore.location",
            None => "ssl.trustStore.location",
        };
        refusal::explain(error, trust_store)
    }

    /// Logs why a client was refused, unless there have been many of these lines recently.
    pub fn log_refusal(&self, peer: SocketAddr, why: &str, now: Time) {
        let Some(skipped) = self.refusals.admit(now) else {
            return;
        };
        if skipped > 0 {
            tracing::warn!("refused {skipped} more TLS connections that aren't in this log");
        }
        tracing::warn!(%peer, "refused a TLS connection: {why}");
    }
}

/// A guard that counts a handshake as in progress until it's dropped.
#[derive(Debug)]
pub struct Handshake(Arc<AtomicUsize>);

impl Handshake {
    /// Adds a handshake to those in progress.
    #[must_use]
    pub fn begin(in_progress: &Arc<AtomicUsize>) -> Self {
        in_progress.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(in_progress))
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
