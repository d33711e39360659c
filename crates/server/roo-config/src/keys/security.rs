//! The security keys of Apache ZooKeeper that have no effect in this server.
//!
//! If a key asks for a security feature that this server lacks, the server refuses to start. Keys
//! that only tune details of TLS or SASL are ignored, silently or with a warning.

use super::{accepted, inert, prevents_start};
use crate::table::Key;

/// Values that switch a protection off.
pub(crate) const FALSE: &[&str] = &["false", "no", "off", "0"];
/// For keys that prevent the start whatever their value is.
const NO_HARMLESS_VALUES: &[&str] = &[];

/// The supported authentication providers. The last part of each name begins with its scheme.
pub(crate) const PROVIDERS: &[&str] = &[
    "org.apache.zookeeper.server.auth.digestauthenticationprovider",
    "org.apache.zookeeper.server.auth.ipauthenticationprovider",
    "org.apache.zookeeper.server.auth.saslauthenticationprovider",
    "org.apache.zookeeper.server.auth.ensembleauthenticationprovider",
    "org.apache.zookeeper.server.auth.x509authenticationprovider",
];

/// The prefixes ("families") of keys that concern security. An unknown key with such a prefix
/// prevents the start, so each one that Apache's server knows must be declared by its full name.
pub(crate) const FAMILIES: &[&str] = &[
    "4lw.",
    "admin.",
    "audit.",
    "client.",
    "encryption.",
    "enforce.",
    "fips",
    "kerberos.",
    "metricsProvider.https",
    "metricsProvider.ssl",
    "peer.secret",
    "quorum.auth.",
    "sasl",
    "secure",
    "security.",
    "ssl",
    "tls",
    "DigestAuthenticationProvider.",
    "EnsembleAuthenticationProvider.",
    "IPAuthenticationProvider.",
    "SASLAuthenticationProvider.",
    "X509AuthenticationProvider.",
];

/// The entry of [`FAMILIES`] with which a key or an environment variable begins, if any.
pub(crate) fn family(name: &str) -> Option<&'static str> {
    let has_prefix = |prefix: &str| {
        name.get(..prefix.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(prefix))
    };
    // `ROO_CLIENT_` is exempt: `ROO_CLIENT_PORT` and variables of the `roo` command begin with it
    // too.
    let is_variable = |family: &str| family != "client." && has_prefix(&super::variable(family));
    let mut families = FAMILIES.iter().copied();
    families.find(|family| has_prefix(family) || is_variable(family))
}

const FOR_CLIENTS: &str = "only clients use it";
const OLD_GUIDES: &str = "it has no effect in Apache's server either, although guides for Kerberos \
                          mention it; the key ends with saslLoginContext";

pub const KEYS: &[Key] = &[
    prevents_start(
        "ssl.context.supplier.class",
        NO_HARMLESS_VALUES,
        "TLS that a Java class sets up",
    ),
    prevents_start(
        "ssl.quorum.context.supplier.class",
        NO_HARMLESS_VALUES,
        "TLS that a Java class sets up",
    ),
    accepted("client.certReload", "certificates are always reloaded"),
    accepted("ssl.sslProvider", "there is only one implementation of TLS"),
    accepted("ssl.handshakeDetectionTimeoutMillis", "for servers only"),
    accepted(
        "ssl.quorum.handshakeDetectionTimeoutMillis",
        "quorumCnxnTimeoutMs limits the whole handshake",
    ),
    inert(
        "ssl.allowReverseDnsLookup",
        "only the IP address of a client counts",
    ),
    inert(
        "ssl.quorum.allowReverseDnsLookup",
        "only the hosts in the server.N lines count",
    ),
    inert("fips-mode", "names are checked in either mode"),
    inert("client.secure", FOR_CLIENTS),
    inert("sasl.client", FOR_CLIENTS),
    inert("sasl.client.allowReverseDnsLookup", FOR_CLIENTS),
    inert("sasl.client.canonicalize.hostname", FOR_CLIENTS),
    inert("sasl.client.username", FOR_CLIENTS),
    inert("sasl.clientconfig", FOR_CLIENTS),
    inert("audit.logger", "it's a setting of Log4j; see audit.file"),
    inert("quorum.auth.learner.loginContext", OLD_GUIDES),
    inert("quorum.auth.server.loginContext", OLD_GUIDES),
    inert(
        "kerberos.minReLoginTimeMs",
        "it tunes the login thread of Java",
    ),
];
