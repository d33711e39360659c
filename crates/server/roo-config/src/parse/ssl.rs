//! Parses the TLS keys below a prefix such as `ssl.` or `ssl.quorum.`, and loads their
//! certificates.

use std::sync::Arc;

use roo_tls::{ClientAuth, PasswordSource, ServerTls, SslKeys, TlsError, TlsSettings, Warning};

use super::{ConfigResult, Settings};
use crate::read::Expected;
use crate::table::Status;
use crate::{ConfigError, client_tls, keys};

const TRUST_STORE: &str = "javax.net.ssl.trustStore";
const TRUST_STORE_PASSWORD: &str = "javax.net.ssl.trustStorePassword";
const CHECK_REVOCATION: &str = "com.sun.net.ssl.checkRevocation";
/// The properties of Java itself that take effect here.
pub(super) const PROPERTIES: [&str; 3] = [TRUST_STORE, TRUST_STORE_PASSWORD, CHECK_REVOCATION];

impl Settings {
    /// Parses all supported TLS keys that begin with `prefix`.
    pub(super) fn ssl_keys(&self, prefix: &str) -> ConfigResult<SslKeys> {
        let mut ssl = SslKeys::default();
        for key in keys::all().filter(|key| key.status == Status::Effective) {
            if let (Some(name), Some(value)) = (key.name.strip_prefix(prefix), self.text(key.name))
            {
                let result = ssl.set(name, value);
                result.map_err(|words| self.error(key.name, Expected::OneOf(words.into())))?;
            }
        }
        Ok(ssl)
    }

    /// Parses the TLS keys that begin with `prefix`, and falls back to Java's [`PROPERTIES`], as
    /// Apache's server does. Ignoring those would trust the system's CAs instead of the operator's,
    /// or admit revoked certificates.
    pub(super) fn ssl_with_java_defaults(&self, prefix: &str) -> ConfigResult<TlsSettings> {
        let mut ssl = self.ssl_keys(prefix)?;
        // The client port makes no outgoing connections, so without client authentication it
        // verifies no certificates, and needs no trust store.
        if prefix == client_tls::PREFIX && ssl.other.client_auth == ClientAuth::None {
            return Ok(ssl.into_settings());
        }
        let property = |name| self.java_properties.get(name).filter(|it| !it.is_empty());
        if let (None, Some(path)) = (&ssl.trust_store.path, property(TRUST_STORE)) {
            ssl.trust_store.path = Some(path.into());
            let password = property(TRUST_STORE_PASSWORD).cloned();
            ssl.trust_store.password = password.map_or(PasswordSource::None, PasswordSource::Text);
        }
        if self.text(&format!("{prefix}crl")).is_none() {
            ssl.other.crl =
                property(CHECK_REVOCATION).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        }
        Ok(ssl.into_settings())
    }

    /// Reads the certificates of a port.
    pub(super) fn server_tls(
        &mut self,
        prefix: &str,
        settings: TlsSettings,
    ) -> Result<Arc<ServerTls>, TlsError> {
        let (tls, warnings) = ServerTls::load(settings)?;
        self.warn_of_tls(prefix, &warnings);
        Ok(Arc::new(tls))
    }

    pub(super) fn warn_of_tls(&mut self, prefix: &str, warnings: &[Warning]) {
        let text = |warning: &Warning| format!("{prefix}{}: {warning}", warning.key);
        self.warnings.extend(warnings.iter().map(text));
    }

    pub(super) fn tls_error(&self, prefix: &str, error: TlsError) -> ConfigError {
        self.custom_error(&format!("{prefix}{}", error.key), error.problem)
    }
}
