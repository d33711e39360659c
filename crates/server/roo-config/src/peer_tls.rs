//! Settings for TLS between the servers of an ensemble.

use roo_credentials::peer_tls::{CheckedNames, Encryption};
use roo_tls::{ClientAuth, TlsSettings};

use super::read::flag;
use super::table::settings;

/// The prefix of the keys for TLS between servers. The admin server uses them too.
pub(crate) const PREFIX: &str = "ssl.quorum.";

settings! {
    /// The settings of TLS between servers.
    #[derive(Clone, Debug)]
    pub struct PeerTlsConfig {
        /// The keys that [`roo_tls::SslKeys`] parses.
        ssl: TlsSettings = TlsSettings::default(),
    }
    keys {
        /// Uses TLS to connect to other servers, and requires it of them unless `portUnification`
        /// says otherwise. Needs `ssl.quorum.keyStore.location`.
        "sslQuorum".protecting() => is_used: bool = false, flag;
        /// Accepts servers with and without TLS, while they migrate to TLS. Needs the
        /// same files as `sslQuorum`.
        "portUnification".protecting() => port_unification: bool = false, flag;
        /// Reloads the files below without a restart.
        "sslQuorumReloadCertFiles" => reloads: bool = true, flag;
        /// File with this server's private key and its certificates. The first certificate must
        /// name the host in this server's line and be valid for servers, and for clients unless
        /// there is a second one in `ssl.quorum.client.keyStore.location`.
        "ssl.quorum.keyStore.location".store(), "none";
        /// File with the certificates of the CAs that issue the servers' certificates.
        "ssl.quorum.trustStore.location".store(), "the system's CAs";
        /// Replaces `ssl.quorum.keyStore.location` when this server connects to others. Its
        /// certificate must name the same host.
        "ssl.quorum.client.keyStore.location".store(), "ssl.quorum.keyStore.location";
        /// Replaces `ssl.quorum.trustStore.location` when other servers connect to this one.
        "ssl.quorum.server.trustStore.location".store(), "ssl.quorum.trustStore.location";
        /// The version of TLS between servers: `TLSv1.3` or `TLSv1.2`.
        "ssl.quorum.protocol", "both, but TLSv1.3 with `peer.apache=false`";
        /// All versions that servers may use, separated by commas.
        "ssl.quorum.enabledProtocols", "ssl.quorum.protocol";
        /// Cipher suites by their Java names, separated by commas.
        "ssl.quorum.ciphersuites", "all safe ones";
        /// Whether servers that connect need a certificate: `need`, `want` (a server may have none)
        /// or `none`.
        "ssl.quorum.clientAuth".protecting(), "need";
        /// Accepts only servers whose certificate names the host in their `server.N` line. `false`
        /// accepts every certificate of the trusted CAs, as Apache ZooKeeper does by
        /// default.
        "ssl.quorum.hostnameVerification".protecting() => checks_names: bool = true, flag;
        /// The same, only for servers that connect to this one.
        "ssl.quorum.clientHostnameVerification".protecting() => checks_client_names: bool = true,
            flag;
        /// Refuses certificates that their CA has revoked. Needs `ssl.quorum.crl.files`.
        "ssl.quorum.crl".protecting(), "false";
        /// Lists of revoked certificates, one for each CA, in PEM or DER, separated by
        /// commas.
        "ssl.quorum.crl.files", "none";
        /// Same as `ssl.quorum.crl`.
        "ssl.quorum.ocsp".protecting(), "false";
    }
}

impl PeerTlsConfig {
    /// Which connections use TLS; `None` if none do.
    #[must_use]
    pub const fn encryption(&self) -> Option<Encryption> {
        match (self.is_used, self.port_unification) {
            (false, false) => None,
            (false, true) => Some(Encryption::Accepted),
            (true, true) => Some(Encryption::Preferred),
            (true, false) => Some(Encryption::Required),
        }
    }

    /// Which peers' certificates are checked against their host names.
    #[must_use]
    pub const fn checked_names(&self) -> CheckedNames {
        match (self.checks_names, self.checks_client_names) {
            (false, _) => CheckedNames::None,
            (true, false) => CheckedNames::Dialled,
            (true, true) => CheckedNames::All,
        }
    }

    /// Whether other servers need a certificate to connect.
    #[must_use]
    pub fn requires_peer_certificate(&self) -> bool {
        self.encryption() == Some(Encryption::Required) && self.ssl.client_auth == ClientAuth::Need
    }

    /// The settings for both ends of a connection. The names in certificates are checked by
    /// `roo-peer`, which knows the members.
    #[must_use]
    pub fn tls_settings(&self) -> TlsSettings {
        TlsSettings {
            checks_server_names: false,
            ..self.ssl.clone()
        }
    }
}
