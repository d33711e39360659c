//! Parses the settings of the admin server: resolves its address, and loads its certificates.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use roo_tls::{ClientAuth, ServerTls, TlsError, TlsSettings};

use super::{ConfigResult, Settings};
use crate::admin::AdminConfig;
use crate::peer_tls::PREFIX;

const ADDRESS: &str = "admin.serverAddress";

impl Settings {
    /// Reads the settings of the admin server.
    pub(super) fn admin(&mut self) -> ConfigResult<AdminConfig> {
        let mut admin = AdminConfig::read(&self.values)?;
        if admin.api == Some(false) && admin.api_secure_port.is_some() {
            let text = "admin.api.securePort stays closed, because admin.api.enabled=false turns the API off on all ports; remove one of these settings";
            self.warnings.push(text.into());
        }
        if !admin.is_enabled {
            return Ok(admin);
        }
        if admin.is_strict && admin.api == Some(true) {
            let text = "admin.api.enabled=true has no effect, because security.strict=true turns the API off on the admin port; use admin.api.securePort";
            self.warnings.push(text.into());
        }
        // Compat: C-217 in differences.md: Apache's server would start, and admit callers without a
        // certificate.
        if admin.need_client_auth && !admin.force_https {
            let problem = "client certificates require HTTPS: set admin.forceHttps=true \
                           as well";
            return Err(self.custom_error("admin.needClientAuth", problem));
        }
        // Compat: C-212 in differences.md: Apache's server listens on all addresses.
        let mut address = match self.text(ADDRESS) {
            None | Some("") => SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            Some(host) => self.resolve(ADDRESS, host)?,
        };
        if admin.uses_tls() {
            let settings = self.ssl_keys(PREFIX)?.into_settings();
            match self.admin_certificates(&admin, settings) {
                Ok(certificates) => admin.certificates = Some(certificates),
                // Disable the admin server, as Apache's server does. Falling back to HTTP would
                // expose it to eavesdroppers.
                Err(TlsError { key, problem }) => {
                    self.warnings.push(format!(
                        "the admin server is off, because it has no certificate for HTTPS: \
                         {PREFIX}{key}: {problem}"
                    ));
                    return Ok(admin);
                }
            }
        }
        address.set_port(admin.port);
        admin.address = Some(address);
        admin.is_port_chosen = self.text("admin.serverPort").is_some();
        Ok(admin)
    }

    fn admin_certificates(
        &mut self,
        admin: &AdminConfig,
        mut settings: TlsSettings,
    ) -> Result<Arc<ServerTls>, TlsError> {
        settings.allow_tls_1_2_by_default();
        settings.client_auth = if admin.need_client_auth {
            ClientAuth::Need
        } else {
            ClientAuth::None
        };
        // As in Apache's server, `ssl.quorum.server.trustStore` only applies to connections from
        // peers.
        settings.server_trust_store = None;
        if admin.need_client_auth && settings.trust_store.is_none() {
            return Err(TlsError {
                key: "trustStore.location",
                problem: "admin.needClientAuth=true needs the CA of the operators' certificates"
                    .into(),
            });
        }
        self.server_tls(PREFIX, settings)
    }
}
