//! Settings for TLS on the client ports.

use std::net::SocketAddr;
use std::sync::Arc;

use roo_tls::{ServerTls, TlsSettings};

use super::read::{flag, limit, text_or_none};
use super::table::settings;

/// The prefix of the keys for TLS with clients.
pub(crate) const PREFIX: &str = "ssl.";

settings! {
    /// The settings of TLS for clients. `ssl.quorum.*` has those between servers.
    #[derive(Clone, Debug)]
    pub struct ClientTlsConfig {
        /// The address for clients that use TLS.
        secure_address: Option<SocketAddr> = None,
        /// The keys that [`roo_tls::SslKeys`] parses.
        ssl: TlsSettings = TlsSettings::default(),
        /// The loaded TLS certificates; `None` if no client port can use TLS.
        certificates: Option<Arc<ServerTls>> = None,
    }
    keys {
        /// TCP port for clients that use TLS. Needs `ssl.keyStore.location`. It can also be in
        /// the `server.N` line.
        "secureClientPort".protecting(), "none";
        /// Address on which to listen for clients that use TLS. Needs `secureClientPort`.
        "secureClientPortAddress", "all addresses";
        /// Accepts clients with and without TLS on `clientPort`, while they migrate to TLS.
        "client.portUnification".protecting() => port_unification: bool = false, flag;
        /// File with the server's private key and its certificates. New contents take effect at
        /// once.
        "ssl.keyStore.location".store(), "none";
        /// File with the certificates of the CAs that issue the clients' certificates. Without it,
        /// no client's certificate is accepted.
        "ssl.trustStore.location".store(), "none";
        /// Replaces `ssl.trustStore.location` as the CAs of the clients' certificates.
        "ssl.server.trustStore.location".store(), "ssl.trustStore.location";
        /// File with the private key and certificate that `roo server --status` connects with.
        "ssl.client.keyStore.location".store(), "ssl.keyStore.location";
        /// The TLS version that clients must use: `TLSv1.3` or `TLSv1.2`.
        "ssl.protocol", "both";
        /// All versions that clients may use, separated by commas.
        "ssl.enabledProtocols", "ssl.protocol";
        /// Cipher suites by their Java names, separated by commas.
        "ssl.ciphersuites", "all safe ones";
        /// Whether clients need a certificate: `need`, `want` (a client may have none) or `none`.
        "ssl.clientAuth".protecting(), "need";
        /// Accepts only clients whose certificate names the IP address they connect from.
        "ssl.clientHostnameVerification".protecting() => checks_client_names: bool = false, flag;
        /// `false` switches `ssl.clientHostnameVerification` off as well.
        "ssl.hostnameVerification" => checks_names: bool = true, flag;
        /// Refuses certificates that their CA has revoked. Needs `ssl.crl.files`.
        "ssl.crl".protecting(), "false";
        /// Files with certificate revocation lists (CRLs), separated by commas: one list for each
        /// CA. New contents take effect at once.
        "ssl.crl.files", "none";
        /// Same as `ssl.crl`.
        "ssl.ocsp".protecting(), "false";
        /// Authentication provider for client certificates. Only `x509` is supported.
        "ssl.authProvider", "x509";
        /// Subject of the administrator's certificate, such as `CN=admin,O=Example`. A client with
        /// it may do everything.
        "X509AuthenticationProvider.superUser" => super_user: Option<String> = None,
            text_or_none, "none";
        /// TLS handshakes in progress before the server closes new connections.
        "netty.server.outstandingHandshake.limit" => max_handshakes: usize = 0, limit, "-1: no limit";
    }
}

impl ClientTlsConfig {
    /// Whether any client port uses TLS.
    #[must_use]
    pub const fn is_used(&self) -> bool {
        self.secure_address.is_some() || self.port_unification
    }

    /// The certificate, protocol and verification settings, which all client ports share.
    #[must_use]
    pub fn tls_settings(&self) -> TlsSettings {
        let mut settings = self.ssl.clone();
        settings.checks_client_names = self.checks_client_names && self.checks_names;
        // Allow TLS 1.2, as Apache 3.10 does: Kafka and most releases of the Java client offer
        // nothing newer.
        settings.allow_tls_1_2_by_default();
        settings
    }
}
