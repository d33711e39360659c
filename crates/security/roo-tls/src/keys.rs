//! Parses Apache ZooKeeper's `ssl.*` configuration keys. They have the same meaning after every
//! prefix: `ssl.`, `ssl.quorum.`, `metricsProvider.ssl.`, and `zookeeper.ssl.` for clients.
//!
//! The caller parses the keys for host name verification, whose meaning depends on the kind of
//! connection.

use std::path::PathBuf;

use crate::settings::{ClientAuth, PasswordSource, StoreKind, StoreSettings, TlsSettings};

/// Collects keys, which may come in any order, into [`TlsSettings`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SslKeys {
    pub key_store: StoreKeys,
    pub client_key_store: StoreKeys,
    pub trust_store: StoreKeys,
    server_trust_store: StoreKeys,
    /// All settings other than the key stores and trust stores.
    pub other: TlsSettings,
}

/// The values that a key accepts.
type Words = &'static [&'static str];

impl SslKeys {
    /// Sets a key, given without its prefix, and returns whether it is known. An empty value means
    /// the default, except for `crl` and `ocsp`.
    ///
    /// # Errors
    /// If the value is invalid. The error lists the accepted values.
    pub fn set(&mut self, key: &str, value: &str) -> Result<bool, Words> {
        let list = value.split(',').map(str::trim).filter(|it| !it.is_empty());
        let flag = || {
            value
                .to_ascii_lowercase()
                .parse()
                .or(Err(["true", "false"].as_slice()))
        };
        let other = &mut self.other;
        match key.rsplit_once('.').unwrap_or((key, "")) {
            ("keyStore", part) => return self.key_store.set(part, value),
            ("client.keyStore", part) => return self.client_key_store.set(part, value),
            ("trustStore", part) => return self.trust_store.set(part, value),
            ("server.trustStore", part) => return self.server_trust_store.set(part, value),
            ("protocol", "") => other.protocol = unless_empty(value),
            ("enabledProtocols", "") => other.enabled_protocols = list.map(Into::into).collect(),
            ("ciphersuites", "") => other.cipher_suites = list.map(Into::into).collect(),
            ("clientAuth", "") => other.client_auth = client_auth(value)?,
            ("crl", "") => other.crl = flag()?,
            ("crl", "files") => other.crl_files = list.map(Into::into).collect(),
            ("ocsp", "") => other.ocsp = flag()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Converts the collected configuration keys into settings.
    pub fn into_settings(self) -> TlsSettings {
        TlsSettings {
            key_store: self.key_store.into_settings(),
            client_key_store: self.client_key_store.into_settings(),
            trust_store: self.trust_store.into_settings(),
            server_trust_store: self.server_trust_store.into_settings(),
            ..self.other
        }
    }
}

/// The configuration keys of one key store or trust store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreKeys {
    pub path: Option<PathBuf>,
    kind: Option<StoreKind>,
    pub password: PasswordSource,
    password_file: Option<PathBuf>,
}

impl StoreKeys {
    /// A store at `path`, without a password.
    pub fn at(path: &str) -> Self {
        Self {
            path: Some(path.into()),
            ..Self::default()
        }
    }

    fn set(&mut self, key: &str, value: &str) -> Result<bool, Words> {
        match key {
            "location" => self.path = unless_empty(value),
            "type" => self.kind = store_kind(value)?,
            "password" if value.is_empty() => self.password = PasswordSource::None,
            "password" => self.password = PasswordSource::Text(value.into()),
            "passwordPath" => self.password_file = unless_empty(value),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn into_settings(self) -> Option<StoreSettings> {
        // As in Java, the password file wins.
        let file = self.password_file.map(PasswordSource::File);
        Some(StoreSettings {
            path: self.path?,
            kind: self.kind,
            password: file.unwrap_or(self.password),
            content: None,
        })
    }
}

fn unless_empty<'a, T: From<&'a str>>(value: &'a str) -> Option<T> {
    (!value.is_empty()).then(|| value.into())
}

fn client_auth(value: &str) -> Result<ClientAuth, Words> {
    match value.to_ascii_lowercase().as_str() {
        "need" | "" => Ok(ClientAuth::Need),
        "want" => Ok(ClientAuth::Want),
        "none" => Ok(ClientAuth::None),
        _ => Err(&["need", "want", "none"]),
    }
}

fn store_kind(value: &str) -> Result<Option<StoreKind>, Words> {
    match value.to_ascii_uppercase().as_str() {
        "" => Ok(None),
        "JKS" => Ok(Some(StoreKind::Jks)),
        "PKCS12" => Ok(Some(StoreKind::Pkcs12)),
        "PEM" => Ok(Some(StoreKind::Pem)),
        "BCFKS" => Ok(Some(StoreKind::Bcfks)),
        _ => Err(&["PEM", "PKCS12", "JKS"]),
    }
}
