//! Parses the settings of TLS for clients: determines the secure port, and loads its certificates.

use std::net::SocketAddr;

use roo_credentials::host_dir::SERVER;
use roo_proto::ensemble::Member;
use roo_tls::{ClientAuth, StoreSettings, TlsSettings};

use super::{ConfigResult, Settings};
use crate::ServerConfig;
use crate::client_tls::PREFIX;
use crate::port::Port;
use crate::read::{flag, limit, one_of};

/// Keys that suggest that the operator expects TLS. They cause a warning if no port uses it.
const KEYS_IMPLYING_TLS: [&str; 4] = [
    "ssl.clientAuth",
    "ssl.keyStore.location",
    "ssl.server.trustStore.location",
    "ssl.trustStore.location",
];

impl Settings {
    /// Whether any client port may use TLS, on this server or on another one in the configured
    /// ensemble.
    pub(super) fn has_client_tls(&self) -> bool {
        let is_set = |key, off: &[&str]| self.text(key).is_some_and(|it| !off.contains(&it));
        let mut lines = self
            .configured_ensemble()
            .unwrap_or_default()
            .members
            .into_values();
        is_set("secureClientPort", &["", "0", "-1"])
            || is_set("client.portUnification", &["", "false"])
            || lines.any(|line| line.secure_client.is_some())
            || self.may_open_secure_port()
    }

    /// Whether a reconfiguration could open the TLS port.
    fn may_open_secure_port(&self) -> bool {
        let key_store = self.text("ssl.keyStore.location");
        key_store.is_some_and(|path| !path.is_empty())
            && self
                .values
                .get("reconfigEnabled", false, flag)
                .unwrap_or(false)
    }

    /// Completes the settings of TLS for clients, and reads the certificates.
    pub(super) fn client_tls(
        &mut self,
        config: &mut ServerConfig,
        my_member: Option<&Member>,
    ) -> ConfigResult<()> {
        let providers = [("x509", ()), ("", ())];
        self.values.get("ssl.authProvider", (), one_of(providers))?;
        config.client_tls.secure_address = self.secure_address(config, my_member)?;
        if !config.client_tls.is_used() {
            let mut set = KEYS_IMPLYING_TLS.into_iter().filter(|key| {
                let value = self.text(key).unwrap_or_default();
                !value.is_empty() && value != "none"
            });
            let is_for_admin =
                |key| config.admin.need_client_auth && key == "ssl.trustStore.location";
            if let Some(key) = set.find(|key| !is_for_admin(*key)) {
                self.warnings.push(format!(
                    "{key} has no effect, and clients connect without TLS: set secureClientPort"
                ));
            }
            if self.may_open_secure_port()
                && let Err(error) = self.client_certificates(config)
            {
                self.warnings
                    .push(format!("reconfig can't open a TLS port: {error}"));
            }
            self.certificates_for_admin_logins(config);
            return Ok(());
        }
        self.client_certificates(config)
    }

    /// Loads the clients' trust store although no client port uses TLS, because it also decides which
    /// certificates are logins on the admin port.
    fn certificates_for_admin_logins(&mut self, config: &mut ServerConfig) {
        let mut settings = config.client_tls.tls_settings();
        if let Some(admin) = &config.admin.certificates
            && config.admin.need_client_auth
            && config.client_tls.certificates.is_none()
            && settings.trust_store.is_some()
        {
            settings.key_store = settings
                .key_store
                .or_else(|| admin.settings().key_store.clone());
            match self.server_tls(PREFIX, settings) {
                Ok(tls) => config.client_tls.certificates = Some(tls),
                Err(error) => self.warnings.push(format!(
                    "`Authorization: x509` won't work on the admin port: {PREFIX}{}: {error}",
                    error.key
                )),
            }
        }
    }

    fn client_certificates(&mut self, config: &mut ServerConfig) -> ConfigResult<()> {
        let settings = self.without_public_authorities(config)?;
        let tls = self.server_tls(PREFIX, settings);
        config.client_tls.certificates = Some(tls.map_err(|it| self.tls_error(PREFIX, it))?);
        if let Some(dir) = config
            .pki
            .dir
            .as_ref()
            .filter(|_| config.pki.join_port != 0)
        {
            let settings = TlsSettings {
                key_store: Some(StoreSettings::at(dir.join(SERVER))),
                client_auth: ClientAuth::None,
                ..TlsSettings::default()
            };
            let tls = self.server_tls(PREFIX, settings);
            config.pki.certificates = Some(tls.map_err(|it| self.tls_error(PREFIX, it))?);
        }
        Ok(())
    }

    /// The settings of the client ports. Without a trust store, no certificate is a login, because
    /// anybody can get one from the system's CAs. Clients that need none still connect.
    // Compat: C-392 in differences.md: Apache ZooKeeper accepts the certificates of all those CAs.
    fn without_public_authorities(&mut self, config: &ServerConfig) -> ConfigResult<TlsSettings> {
        const KEY: &str = "ssl.trustStore.location";
        const ADVICE: &str = "name the CA of the clients' certificates, or set ssl.clientAuth=none";
        let mut settings = config.client_tls.tls_settings();
        settings.trusts_system = false;
        let has_own_ca = settings.trust_store.is_some() || settings.server_trust_store.is_some();
        // A missing key store is the more useful error.
        if has_own_ca || settings.key_store.is_none() {
            return Ok(settings);
        }
        let effect = match settings.client_auth {
            ClientAuth::None => return Ok(settings),
            ClientAuth::Want => {
                settings.client_auth = ClientAuth::None;
                "clients' certificates are ignored"
            }
            ClientAuth::Need if config.client_address.is_some() => {
                "all clients that use TLS are refused"
            }
            ClientAuth::Need => {
                let problem = format!(
                    "no client could connect, because the system's CAs aren't trusted: {ADVICE}"
                );
                return Err(self.custom_error(KEY, problem));
            }
        };
        self.warnings.push(format!(
            "{KEY} isn't set, and the system's CAs aren't trusted, so {effect}: {ADVICE}"
        ));
        Ok(settings)
    }

    fn secure_address(
        &self,
        config: &ServerConfig,
        my_member: Option<&Member>,
    ) -> ConfigResult<Option<SocketAddr>> {
        const PORT: &str = Port::Secure.key();
        let number = match self.text(PORT) {
            None | Some("") => 0,
            Some(_) => self.values.get(PORT, 0_u16, limit)?,
        };
        let member_address = my_member.and_then(|my_member| my_member.secure_client.as_ref());
        let address = self.address(
            Port::Secure,
            (number != 0).then_some(number),
            member_address,
        )?;
        let number = address.map(|it| it.port()).filter(|number| *number != 0);
        if number.is_some() && config.client_address.map(|it| it.port()) == number {
            let problem = "clientPort is the same: choose another port, or set \
                           client.portUnification=true instead of this key";
            return Err(self.custom_error(PORT, problem));
        }
        Ok(address)
    }
}
