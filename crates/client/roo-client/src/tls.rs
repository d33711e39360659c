//! The client's TLS settings, [`ClientTls`], and their builder.

use std::path::PathBuf;
use std::sync::Arc;

use roo_tls::{PasswordSource, StoreSettings, TlsSettings};

use crate::error::{Error, ErrorKind, Result};

/// Which servers a client trusts, and its own certificate; see [`crate::Options::with_tls`].
///
/// Files are read again before each connection, so renewing a certificate needs no restart. While
/// they are unusable, their previous contents stay in use. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct ClientTls(pub(crate) Arc<roo_tls::ClientTls>);

impl ClientTls {
    /// Starts with the system's CAs, host name verification, and no client certificate.
    pub fn builder() -> ClientTlsBuilder {
        ClientTlsBuilder(TlsSettings::default())
    }
}

#[doc(hidden)]
#[cfg(feature = "internals")]
impl From<roo_tls::ClientTls> for ClientTls {
    fn from(tls: roo_tls::ClientTls) -> Self {
        Self(Arc::new(tls))
    }
}

/// Builds a [`ClientTls`]. Setting the CAs or the client's certificate again replaces them.
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientTlsBuilder(TlsSettings);

impl ClientTlsBuilder {
    /// Trusts only the CAs in a PEM, PKCS#12 or JKS file.
    pub fn with_trust_store(mut self, path: impl Into<PathBuf>, password: Option<&str>) -> Self {
        self.0.trust_store = Some(store(path.into(), password));
        self
    }

    /// Trusts only the CAs in this PEM text.
    pub fn with_ca_pem(mut self, certificates: impl AsRef<[u8]>) -> Self {
        let pem = certificates.as_ref().to_vec();
        self.0.trust_store = Some(StoreSettings::in_memory("the CA's PEM text", pem));
        self
    }

    /// Reads the client's certificate chain and private key from one PEM, PKCS#12 or JKS file.
    pub fn with_key_store(self, path: impl Into<PathBuf>, password: Option<&str>) -> Self {
        self.with_identity(store(path.into(), password), None)
    }

    /// Reads the client's certificate chain and unencrypted private key from two PEM files.
    pub fn with_identity_files(self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.with_identity(StoreSettings::at(chain), Some(key.into()))
    }

    /// Takes the client's certificate chain and unencrypted private key as PEM text.
    pub fn with_identity_pem(self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        let pem = [chain.as_ref(), key.as_ref()].join(&b'\n');
        self.with_identity(StoreSettings::in_memory("the client's PEM text", pem), None)
    }

    fn with_identity(mut self, key_store: StoreSettings, key_file: Option<PathBuf>) -> Self {
        self.0.key_store = Some(key_store);
        self.0.key_file = key_file;
        self
    }

    /// Adds a CA's list of revoked certificates, in PEM or DER. By default, revocation isn't checked.
    pub fn with_crl_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.0.crl = true;
        self.0.crl_files.push(path.into());
        self
    }

    /// Whether a server's certificate must contain its name or address in the connect string.
    /// Default true. Without this check, anybody with a trusted certificate can pose as a server.
    pub fn with_hostname_verification(mut self, enabled: bool) -> Self {
        self.0.checks_server_names = enabled;
        self
    }

    /// Reads the certificates and keys, blocking the thread. Lesser problems, such as a certificate
    /// that is ignored, become [`tracing`] events at the level `WARN`.
    ///
    /// # Errors
    /// [`ErrorKind::BadArguments`] if a file, a password or PEM text can't be used.
    pub fn build(self) -> Result<ClientTls> {
        let (tls, warnings) = roo_tls::ClientTls::load(self.0)
            .map_err(|error| Error::new(ErrorKind::BadArguments(error.problem), "load TLS"))?;
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        Ok(ClientTls(Arc::new(tls)))
    }
}

fn store(path: PathBuf, password: Option<&str>) -> StoreSettings {
    StoreSettings {
        password: password.map_or(PasswordSource::None, |it| PasswordSource::Text(it.into())),
        ..StoreSettings::at(path)
    }
}
