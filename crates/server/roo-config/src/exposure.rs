//! Lists a configuration's *exposures*: the ways in which it leaves the server open to callers
//! without credentials. The warning at startup, `roo doctor` and the setting `security.strict` all
//! use this list.

use std::net::{IpAddr, SocketAddr};

use roo_credentials::host_dir::HostDir;
use roo_tls::ClientAuth;
use roo_units::message;
use roo_units::message::Message;

use crate::ServerConfig;
use crate::auth::{SASL, X509};

/// The four-letter words that are only probes and metrics.
const HARMLESS_WORDS: [&str; 5] = ["srvr", "peer", "ruok", "isro", "mntr"];

/// Whether a host name or address only works on this machine.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}

impl ServerConfig {
    /// How to fix the [`Self::exposures`] as a whole.
    #[must_use]
    pub fn exposure_remedy(&self) -> Message {
        let has_tls = self.client_tls.certificates.is_some()
            || self.ensemble.iter().any(|it| it.certificates.is_some());
        match &self.pki.dir {
            Some(dir) if self.client_address.is_some() => message!(
                "exposure.close_port",
                "once `roo status` shows no clients on the plain port, remove clientPort from \
                 {file} (and any clientPortAddress), and restart the server",
                file = HostDir(dir.clone()).config_path().display()
            ),
            None if !has_tls && self.ensemble.is_some() => {
                message!(
                    "exposure.adopt",
                    "change these settings, or, once all members run RooKeeper, secure the \
                     ensemble with `roo init --adopt zoo.cfg` on one host and `roo join TOKEN \
                     --adopt zoo.cfg` on the others"
                )
            }
            _ => message!(
                "exposure.advice",
                "change these settings, and restart the server"
            ),
        }
    }

    /// What is open, each with its remedy. `has_secret` says whether the servers have a shared secret.
    ///
    /// With `security.strict`, ports on loopback count too, because a proxy can expose them, and so do
    /// connections that are authenticated but not encrypted.
    #[must_use]
    pub fn exposures(&self, has_secret: bool) -> Vec<Message> {
        let (is_strict, auth, tls) = (self.admin.is_strict, &self.auth, &self.client_tls);
        let is_reachable = |address: Option<SocketAddr>| {
            address.is_some_and(|it| is_strict || !it.ip().is_loopback())
        };
        // Anybody has an `ip` identity, and can invent a `digest` one.
        let needs_login = auth.is_enforced
            && auth
                .enforced_schemes
                .iter()
                .all(|it| [SASL, X509].contains(&it.as_str()));
        let has_tls = is_reachable(tls.secure_address);
        let is_tls_anonymous = has_tls && tls.ssl.client_auth != ClientAuth::Need;
        let mut open = Vec::new();
        if is_reachable(self.client_address) && !needs_login && !is_strict {
            open.push(message!(
                "open.client_port",
                "clientPort needs no login (require one with enforce.auth.*, or set \
                 clientPortAddress=127.0.0.1)"
            ));
        }
        if is_strict && self.client_address.is_some() {
            open.push(message!(
                "open.plain_port",
                "clientPort has no TLS (use secureClientPort instead)"
            ));
        }
        if is_tls_anonymous && !needs_login {
            open.push(message!(
                "open.secure_port",
                "secureClientPort needs no login (set ssl.clientAuth=need)"
            ));
        }
        if self.has_open_peer_port(has_secret) {
            open.push(message!(
                "open.peer_port",
                "the peer port, which exposes all data, needs no certificate (set sslQuorum=true \
                 without portUnification)"
            ));
        }
        if !is_strict && is_reachable(self.admin.address) && !self.admin.need_client_auth {
            open.push(message!(
                "open.admin_port",
                "the admin port shows metrics and warnings to everybody (set admin.serverAddress=127.0.0.1)"
            ));
        }
        open.extend(self.open_features(is_tls_anonymous));
        open
    }

    /// Whether a client without a login or a certificate can use one of the client ports.
    #[must_use]
    pub fn admits_anonymous_clients(&self) -> bool {
        let tls = &self.client_tls;
        let is_tls_anonymous =
            tls.secure_address.is_some() && tls.ssl.client_auth != ClientAuth::Need;
        !self.auth.is_enforced && (self.client_address.is_some() || is_tls_anonymous)
    }

    /// The exposures that don't concern a whole port.
    fn open_features(&self, is_tls_anonymous: bool) -> Vec<Message> {
        let is_strict = self.admin.is_strict;
        let has_other_words = self
            .four_letter_words
            .iter()
            .any(|it| !HARMLESS_WORDS.contains(&it.as_str()));
        let mut open = Vec::new();
        if self.skip_acl {
            open.push(message!(
                "open.acls",
                "ACLs have no effect (remove skipACL)"
            ));
        }
        if is_strict && is_tls_anonymous && has_other_words {
            open.push(message!(
                "open.words",
                "four-letter words show sessions and paths (shorten 4lw.commands.whitelist)"
            ));
        }
        if is_strict && self.secret_session_passwords == Some(false) {
            open.push(message!(
                "open.passwords",
                "session passwords can be guessed (remove secretSessionPasswords)"
            ));
        }
        open
    }

    fn has_open_peer_port(&self, has_secret: bool) -> bool {
        self.ensemble.as_ref().is_some_and(|member| {
            let mut addresses = member.my_member().into_iter().flat_map(|it| &it.addresses);
            let is_exposed =
                member.quorum_listen_on_all_ips || !addresses.all(|it| is_loopback(&it.host));
            !member.tls.requires_peer_certificate()
                && (self.admin.is_strict
                    || (is_exposed && !has_secret && !member.login.is_required))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::parse::from_arguments;

    #[test]
    fn only_what_other_machines_can_use_without_credentials_is_open() {
        const PEERS: &str = "id=1 peers=1=a:1,2=b:1 clientPort=1 clientPortAddress=127.0.0.1";
        for (keys, has_secret, expected) in [
            ("tickTime=1", false, ""),
            ("clientPort=1", false, "clientPort"),
            (
                "clientPort=1 enforce.auth.enabled=true enforce.auth.schemes=digest",
                false,
                "clientPort",
            ),
            ("admin.serverAddress=0.0.0.0", false, "the admin port"),
            (PEERS, false, "the peer port"),
            (PEERS, true, ""),
        ] {
            let open = from_arguments(&Vec::from_iter(keys.split(' ')))
                .unwrap()
                .exposures(has_secret);
            assert_eq!(
                open.len(),
                usize::from(!expected.is_empty()),
                "{keys}: {open:?}"
            );
            assert!(
                open.iter().all(|it| it.text.starts_with(expected)),
                "{keys}: {open:?}"
            );
        }
    }

    #[test]
    fn the_remedy_is_to_adopt_the_ensemble_and_then_to_close_the_plain_port() {
        let mut config = from_arguments(&["id=1", "peers=1=a:1,2=b:1", "clientPort=1"]).unwrap();
        assert!(
            config
                .exposure_remedy()
                .text
                .contains("`roo init --adopt zoo.cfg`")
        );
        config.pki.dir = Some("/host".into());
        assert!(
            config
                .exposure_remedy()
                .text
                .contains("remove clientPort from /host/zoo.cfg")
        );
    }

    #[test]
    fn a_strict_server_does_not_start_with_a_plain_port_even_on_loopback() {
        let error = from_arguments(&["security.strict=true"])
            .unwrap_err()
            .to_string();
        assert!(error.contains("clientPort has no TLS"), "{error}");
    }
}
