//! The port for clients that use TLS, and the files that it needs.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use roo_tls::{ServerTls, TlsError};

use super::{Parsed, Settings};
use crate::config::ServerConfig;
use crate::config::read::{limit, one_of};

/// Keys that somebody sets who expects TLS.
const EXPECTATIONS: [&str; 4] = [
    "ssl.clientAuth",
    "ssl.keyStore.location",
    "ssl.server.trustStore.location",
    "ssl.trustStore.location",
];

impl Settings {
    /// Whether a port for clients is to use TLS.
    pub(super) fn has_client_tls(&self) -> bool {
        let is_set = |key, off: &[&str]| self.text(key).is_some_and(|it| !off.contains(&it));
        is_set("secureClientPort", &["", "0", "-1"])
            || is_set("client.portUnification", &["", "false"])
    }

    /// Completes the settings of TLS for clients, and reads the certificates.
    pub(super) fn client_tls(&mut self, config: &mut ServerConfig) -> Parsed<()> {
        let providers = [("x509", ()), ("", ())];
        self.values.get("ssl.authProvider", (), one_of(providers))?;
        config.client_tls.secure_address = self.secure_address(config)?;
        if !config.client_tls.is_used() {
            let mut set = EXPECTATIONS.into_iter().filter(|key| {
                let value = self.text(key).unwrap_or_default();
                !value.is_empty() && value != "none"
            });
            if let Some(key) = set.next() {
                self.warnings.push(format!(
                    "{key} has no effect, and clients connect without TLS: set secureClientPort"
                ));
            }
            return Ok(());
        }
        let (tls, warnings) = ServerTls::load(config.client_tls.tls_settings())
            .map_err(|TlsError { key, problem }| self.refusal(&format!("ssl.{key}"), problem))?;
        for warning in warnings {
            self.warnings
                .push(format!("ssl.{}: {warning}", warning.key));
        }
        config.client_tls.certificates = Some(Arc::new(tls));
        Ok(())
    }

    fn secure_address(&self, config: &ServerConfig) -> Parsed<Option<SocketAddr>> {
        const PORT: &str = "secureClientPort";
        const ADDRESS: &str = "secureClientPortAddress";
        let port = match self.text(PORT) {
            None | Some("") => 0,
            Some(_) => self.values.get(PORT, 0_u16, limit)?,
        };
        if port == 0 {
            return match self.text(ADDRESS) {
                None => Ok(None),
                Some(_) => Err(self.refusal(ADDRESS, "set secureClientPort as well")),
            };
        }
        if config.client_address.is_some_and(|it| it.port() == port) {
            let problem = "clientPort is the same: choose another port, or set \
                           client.portUnification=true instead of this key";
            return Err(self.refusal(PORT, problem));
        }
        let address = match self.text(ADDRESS) {
            None => IpAddr::from([0_u16; 8]),
            Some(host) => self.resolve(ADDRESS, host)?,
        };
        Ok(Some(SocketAddr::new(address, port)))
    }
}
