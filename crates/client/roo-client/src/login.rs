//! Credentials for a SASL login: a user name and password, or Kerberos tickets.

use std::fmt;
use std::path::PathBuf;

/// Bytes that `Debug` doesn't show.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("...")
    }
}

/// Credentials for a SASL login; see `Options::with_login`. Unlike with `Options::with_auth`, the password
/// isn't sent to the server, and the server proves its identity too.
///
/// Its constructors need the feature `sasl`.
#[derive(Clone, PartialEq, Eq)]
pub struct Login(pub(crate) Mechanism);

#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(not(feature = "sasl"), allow(dead_code))]
pub(crate) enum Mechanism {
    DigestMd5 { user: String, password: Secret },
    ScramSha256 { user: String, password: Secret },
    Kerberos(Kerberos),
}

/// A login with Kerberos.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "sasl"), allow(dead_code))]
pub(crate) struct Kerberos {
    pub(crate) credentials: Tickets,
    /// The principal of the servers; `_HOST` stands for the host.
    pub(crate) server: String,
}

/// Where the client's tickets come from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "sasl"), allow(dead_code))]
pub(crate) enum Tickets {
    /// From a credential cache; `None` is the default one.
    Cache(Option<PathBuf>),
    Keytab {
        file: PathBuf,
        principal: String,
    },
}

#[cfg(feature = "sasl")]
impl Login {
    /// Logs in with DIGEST-MD5, which Apache ZooKeeper and RooKeeper support. MD5 is weak, so use
    /// TLS as well outside of a trusted network.
    #[must_use]
    pub fn digest_md5(user: &str, password: &str) -> Self {
        Self(Mechanism::DigestMd5 {
            user: user.to_owned(),
            password: Secret(password.into()),
        })
    }

    /// Logs in with SCRAM-SHA-256, which only RooKeeper supports.
    #[must_use]
    pub fn scram_sha_256(user: &str, password: &str) -> Self {
        Self(Mechanism::ScramSha256 {
            user: user.to_owned(),
            password: Secret(password.into()),
        })
    }

    /// Logs in with Kerberos, with the tickets that `kinit` has put into `cache`; `None` is the
    /// default credential cache.
    #[must_use]
    pub fn kerberos(cache: Option<PathBuf>) -> Self {
        Self::with_tickets(Tickets::Cache(cache))
    }

    /// Logs in with Kerberos, with the key of `principal` in a keytab.
    #[must_use]
    pub fn kerberos_keytab(file: impl Into<PathBuf>, principal: &str) -> Self {
        Self::with_tickets(Tickets::Keytab {
            file: file.into(),
            principal: principal.to_owned(),
        })
    }

    fn with_tickets(credentials: Tickets) -> Self {
        Self(Mechanism::Kerberos(Kerberos {
            credentials,
            server: "zookeeper/_HOST".into(),
        }))
    }

    /// Sets the servers' Kerberos principal, by default `zookeeper/_HOST`. `_HOST` stands for the
    /// server's name in the connect string. Has no effect on other logins.
    #[must_use]
    pub fn with_server_principal(mut self, server: &str) -> Self {
        if let Mechanism::Kerberos(kerberos) = &mut self.0 {
            server.clone_into(&mut kerberos.server);
        }
        self
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mechanism, user) = match &self.0 {
            Mechanism::DigestMd5 { user, .. } => ("DIGEST-MD5", user),
            Mechanism::ScramSha256 { user, .. } => ("SCRAM-SHA-256", user),
            Mechanism::Kerberos(kerberos) => return kerberos.fmt(f),
        };
        f.debug_struct("Login")
            .field("mechanism", &mechanism)
            .field("user", user)
            .finish_non_exhaustive()
    }
}
