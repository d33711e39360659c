//! Translates the environment variables of Bitnami's ZooKeeper image into server settings.
//!
//! The variables for TLS and authentication, and `ZOO_CFG_*`, apply at every start and aren't
//! written to `zoo.cfg`: a file from an earlier start must not override them, or contain passwords.

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::Path;

use roo_config::ConfigError;
use roo_config::parse::Settings;

use super::{Container, OTHER_VARIABLES};

pub(super) const CONF_DIR: &str = "opt/bitnami/zookeeper/conf";
pub(super) const VOLUME: &str = "bitnami/zookeeper";

/// Variables, and the keys in `zoo.cfg` that they set.
const KEYS: [(&str, &str); 9] = [
    ("ZOO_MAX_CNXNS", "maxCnxns"),
    ("ZOO_MAX_SESSION_TIMEOUT", "maxSessionTimeout"),
    ("ZOO_PRE_ALLOC_SIZE", "preAllocSize"),
    ("ZOO_SNAPCOUNT", "snapCount"),
    ("ZOO_AUTOPURGE_INTERVAL", "autopurge.purgeInterval"),
    ("ZOO_AUTOPURGE_RETAIN_COUNT", "autopurge.snapRetainCount"),
    ("ZOO_ADMIN_SERVER_PORT_NUMBER", "admin.serverPort"),
    (
        "ZOO_PROMETHEUS_METRICS_PORT_NUMBER",
        "metricsProvider.httpPort",
    ),
    ("ZOO_PEER_TYPE", "peerType"),
];
/// Boolean variables (`yes` or `no`), and the keys in `zoo.cfg` that they set.
const SWITCHES: [(&str, &str); 3] = [
    ("ZOO_ENABLE_ADMIN_SERVER", "admin.enableServer"),
    ("ZOO_RECONFIG_ENABLED", "reconfigEnabled"),
    ("ZOO_LISTEN_ALLIPS_ENABLED", "quorumListenOnAllIPs"),
];
/// Key store and trust store settings: the variable's suffix after `ZOO_TLS_CLIENT_` or
/// `ZOO_TLS_QUORUM_`, and the key's suffix after `ssl.` or `ssl.quorum.`.
const STORES: [(&str, &str); 6] = [
    ("KEYSTORE_FILE", "keyStore.location"),
    ("KEYSTORE_PASSWORD", "keyStore.password"),
    ("KEYSTORE_TYPE", "keyStore.type"),
    ("TRUSTSTORE_FILE", "trustStore.location"),
    ("TRUSTSTORE_PASSWORD", "trustStore.password"),
    ("TRUSTSTORE_TYPE", "trustStore.type"),
];
/// Bitnami's variables that don't map directly to one key. The last five only matter to Java or to
/// the image's scripts.
const SPECIAL_VARIABLES: [&str; 23] = [
    "ALLOW_ANONYMOUS_LOGIN",
    "ZOO_SERVER_ID",
    "ZOO_PORT_NUMBER",
    "ZOO_LOG_LEVEL",
    "ZOO_ENABLE_PROMETHEUS_METRICS",
    "ZOO_TLS_CLIENT_ENABLE",
    "ZOO_TLS_CLIENT_AUTH",
    "ZOO_TLS_PORT_NUMBER",
    "ZOO_TLS_QUORUM_ENABLE",
    "ZOO_TLS_QUORUM_CLIENT_AUTH",
    "ZOO_ENABLE_AUTH",
    "ZOO_SERVER_USERS",
    "ZOO_SERVER_PASSWORDS",
    "ZOO_ENABLE_QUORUM_AUTH",
    "ZOO_QUORUM_LEARNER_USER",
    "ZOO_QUORUM_LEARNER_PASSWORD",
    "ZOO_QUORUM_SERVER_USERS",
    "ZOO_QUORUM_SERVER_PASSWORDS",
    "ZOO_CLIENT_USER",
    "ZOO_CLIENT_PASSWORD",
    "ZOO_FIPS_MODE",
    "ZOO_HEAP_SIZE",
    "ZOO_HC_TIMEOUT",
];

const SASL: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";

/// Whether only Bitnami's image has this variable.
pub(super) fn is_variable(name: &str) -> bool {
    let prefixes = ["ZOO_TLS_CLIENT_", "ZOO_TLS_QUORUM_"];
    let store = prefixes.iter().find_map(|it| name.strip_prefix(it));
    SPECIAL_VARIABLES.contains(&name)
        || KEYS.iter().chain(&SWITCHES).any(|row| row.0 == name)
        || STORES.iter().any(|row| Some(row.0) == store)
        || key_of(name).is_some()
}

/// The key that `ZOO_CFG_a_b` sets: `a.b`.
fn key_of(variable: &str) -> Option<String> {
    let key = variable.strip_prefix("ZOO_CFG_")?;
    (key != "EXTRA").then(|| key.replace('_', "."))
}

fn split_list(text: &str) -> Vec<&str> {
    let items = text.split([';', ',', ' ']);
    items.filter(|item| !item.is_empty()).collect()
}

fn environment_error(problem: String) -> ConfigError {
    ConfigError::at("environment", problem)
}

impl Container {
    /// Replaces each variable `NAME_FILE` by `NAME`, with the content of the file.
    pub(super) fn read_secret_files(&mut self) -> Result<(), ConfigError> {
        for (variable, path) in self.variables.clone() {
            let name = variable.strip_suffix("_FILE").unwrap_or_default();
            let is_official =
                OTHER_VARIABLES.contains(&name) || super::KEYS.iter().any(|row| row.0 == name);
            let is_known = is_official || name == "JVMFLAGS" || is_variable(name);
            if !is_known || key_of(name).is_some() || path.is_empty() {
                continue;
            }
            let text = fs::read_to_string(&path).map_err(|error| {
                environment_error(format!("{variable}: cannot read {path}: {error}"))
            })?;
            self.variables.remove(&variable);
            let value = text.trim_end_matches('\n').to_owned();
            self.variables.insert(name.to_owned(), value);
        }
        Ok(())
    }

    /// Whether the variables were written for Bitnami's image.
    pub(super) fn uses_bitnami_variables(&self) -> bool {
        self.variables.keys().any(|name| is_variable(name)) || self.has_bitnami_server_syntax()
    }

    fn has_bitnami_server_syntax(&self) -> bool {
        let servers = self.value("ZOO_SERVERS");
        servers.is_some_and(|servers| !servers.starts_with("server."))
    }

    /// Parses a boolean variable. Unlike in Bitnami's image, an unrecognised value is an error, not
    /// `no`.
    fn bool_value(&self, name: &str) -> Result<Option<bool>, ConfigError> {
        let value = self.value(name);
        match value.as_deref().map(str::to_ascii_lowercase).as_deref() {
            None => Ok(None),
            Some("yes" | "true" | "1") => Ok(Some(true)),
            Some("no" | "false" | "0") => Ok(Some(false)),
            Some(_) => Err(ConfigError::expected(
                "environment",
                name,
                value,
                "yes or no",
            )),
        }
    }

    fn is_on(&self, name: &str) -> Result<bool, ConfigError> {
        Ok(self.bool_value(name)? == Some(true))
    }

    /// The value of the variable `name`, which must be set because the variable `switch` is on.
    fn required(&self, name: &str, switch: &str) -> Result<String, ConfigError> {
        let value = self.value(name);
        value.ok_or_else(|| environment_error(format!("{switch} also needs {name}")))
    }

    /// Whether a variable `ZOO_CFG_*` sets this key.
    pub(super) fn overrides(&self, key: &str) -> bool {
        let mut keys = self.variables.keys().filter_map(|name| key_of(name));
        keys.any(|other| other == key)
    }

    /// The keys for `zoo.cfg`, and their values.
    pub(super) fn bitnami_keys(&self) -> Result<Vec<(&'static str, String)>, ConfigError> {
        let given = KEYS.iter();
        let given = given.filter_map(|(name, key)| Some((*key, self.value(name)?)));
        let mut keys: Vec<_> = given.collect();
        for (name, key) in SWITCHES {
            keys.extend(self.bool_value(name)?.map(|is_on| (key, is_on.to_string())));
        }
        if self.is_on("ZOO_ENABLE_PROMETHEUS_METRICS")? {
            keys.push(("metricsProvider.className", PROMETHEUS.to_owned()));
        }
        if let Some(level) = self.value("ZOO_LOG_LEVEL") {
            let level = match level.to_ascii_lowercase().as_str() {
                "all" => "trace".to_owned(),
                "fatal" | "off" => "error".to_owned(),
                other => other.to_owned(),
            };
            keys.push(("logLevel", level));
        }
        Ok(keys)
    }

    /// The `server.N` lines, separated by spaces, from `ZOO_SERVERS` in either image's syntax.
    pub(super) fn servers(&self) -> Result<String, ConfigError> {
        let port = self.value("ZOO_PORT_NUMBER").unwrap_or("2181".into());
        let id = self.value("ZOO_SERVER_ID").unwrap_or("1".into());
        let standalone = format!("server.{id}=localhost:2888:3888;{port}");
        let Some(servers) = self.value("ZOO_SERVERS") else {
            return Ok(standalone);
        };
        let invalid = |entry: &str| {
            let expected = "entries such as server.1=zk1:2888:3888;2181, separated by spaces, or \
                            such as zk1:2888:3888::1";
            ConfigError::expected("environment", "ZOO_SERVERS", Some(entry.into()), expected)
        };
        if !self.has_bitnami_server_syntax() {
            let mut entries = servers.split_whitespace();
            let other = entries.find(|entry| !entry.starts_with("server."));
            return other.map_or(Ok(servers.clone()), |entry| Err(invalid(entry)));
        }
        let mut lines = Vec::new();
        for (entry, position) in split_list(&servers).into_iter().zip(1_u32..) {
            let numbered = entry.rsplit_once("::");
            let numbered = numbered.and_then(|(address, id)| Some((address, id.parse().ok()?)));
            let (address, id) = numbered.unwrap_or((entry, position));
            if address.split(':').count() < 3 || address.contains('=') {
                return Err(invalid(entry));
            }
            lines.push(format!("server.{id}={address};{port}"));
        }
        Ok(if lines.len() > 1 {
            lines.join(" ")
        } else {
            standalone
        })
    }

    /// Applies the variables for TLS and authentication, and `ZOO_CFG_*`. If a JAAS file is needed,
    /// it's written to `dir`.
    pub(super) fn apply_bitnami(
        &self,
        dir: &Path,
        settings: &mut Settings,
    ) -> Result<(), ConfigError> {
        if self.is_on("ZOO_TLS_CLIENT_ENABLE")? {
            let port = self.value("ZOO_TLS_PORT_NUMBER").unwrap_or("3181".into());
            settings.option("ZOO_TLS_PORT_NUMBER", "secureClientPort", &port);
            self.apply_tls("ZOO_TLS_CLIENT", "ZOO_TLS_CLIENT_AUTH", "ssl", settings)?;
        }
        if self.is_on("ZOO_TLS_QUORUM_ENABLE")? {
            settings.option("ZOO_TLS_QUORUM_ENABLE", "sslQuorum", "true");
            let client_auth = "ZOO_TLS_QUORUM_CLIENT_AUTH";
            self.apply_tls("ZOO_TLS_QUORUM", client_auth, "ssl.quorum", settings)?;
        }
        let jaas = self.client_logins(settings)? + &self.server_logins(settings)?;
        if !jaas.is_empty() {
            let path = dir.join("roo-jaas.conf");
            if !self.is_probe {
                write_private(&path, &jaas).map_err(|error| super::write_error(&path, &error))?;
            }
            let (key, path) = ("java.security.auth.login.config", path.to_string_lossy());
            settings.option("environment", key, &path);
        }
        for (name, value) in &self.variables {
            if let Some(key) = key_of(name) {
                settings.option(name, &key, value);
            }
        }
        Ok(())
    }

    fn apply_tls(
        &self,
        prefix: &str,
        client_auth: &str,
        key_prefix: &str,
        settings: &mut Settings,
    ) -> Result<(), ConfigError> {
        for (suffix, key) in STORES {
            let name = format!("{prefix}_{suffix}");
            if suffix.ends_with("_FILE") {
                self.required(&name, &format!("{prefix}_ENABLE"))?;
            }
            if let Some(value) = self.value(&name) {
                settings.option(&name, &format!("{key_prefix}.{key}"), &value);
            }
        }
        let value = self.value(client_auth).unwrap_or("need".into());
        settings.option(client_auth, &format!("{key_prefix}.clientAuth"), &value);
        Ok(())
    }

    /// Enables SASL for clients if `ZOO_ENABLE_AUTH` is on, and returns the JAAS section for it.
    fn client_logins(&self, settings: &mut Settings) -> Result<String, ConfigError> {
        const SWITCH: &str = "ZOO_ENABLE_AUTH";
        if !self.is_on(SWITCH)? {
            if self.bool_value("ALLOW_ANONYMOUS_LOGIN")? == Some(false) {
                let problem = format!("ALLOW_ANONYMOUS_LOGIN=no also needs {SWITCH}=yes");
                return Err(environment_error(problem));
            }
            return Ok(String::new());
        }
        settings.option(SWITCH, "authProvider.sasl", SASL);
        // Compat: C-291 in differences.md: Bitnami's image restricts the ACL of `/` at its first
        // start. We have no script for that, so every client must log in instead.
        settings.option(SWITCH, "sessionRequireClientSASLAuth", "true");
        section("Server", &self.users("ZOO_SERVER", SWITCH)?)
    }

    /// Enables SASL between servers if `ZOO_ENABLE_QUORUM_AUTH` is on, and returns the JAAS
    /// sections.
    fn server_logins(&self, settings: &mut Settings) -> Result<String, ConfigError> {
        const SWITCH: &str = "ZOO_ENABLE_QUORUM_AUTH";
        if !self.is_on(SWITCH)? {
            return Ok(String::new());
        }
        for key in ["enableSasl", "learnerRequireSasl", "serverRequireSasl"] {
            settings.option(SWITCH, &format!("quorum.auth.{key}"), "true");
        }
        let user = self.required("ZOO_QUORUM_LEARNER_USER", SWITCH)?;
        let password = self.required("ZOO_QUORUM_LEARNER_PASSWORD", SWITCH)?;
        let credentials = [("username".into(), user), ("password".into(), password)];
        let users = self.users("ZOO_QUORUM_SERVER", SWITCH)?;
        Ok(section("QuorumLearner", &credentials)? + &section("QuorumServer", &users)?)
    }

    /// The JAAS options `user_NAME=PASSWORD` from the variables `PREFIX_USERS` and
    /// `PREFIX_PASSWORDS`.
    fn users(&self, prefix: &str, switch: &str) -> Result<Vec<(String, String)>, ConfigError> {
        let users = self.required(&format!("{prefix}_USERS"), switch)?;
        let passwords = self.required(&format!("{prefix}_PASSWORDS"), switch)?;
        let (users, passwords) = (split_list(&users), split_list(&passwords));
        if users.len() != passwords.len() {
            return Err(environment_error(format!(
                "{prefix}_USERS and {prefix}_PASSWORDS must have the same number of entries"
            )));
        }
        let pairs = users.into_iter().zip(passwords);
        let options = pairs.map(|(user, password)| (format!("user_{user}"), password.to_owned()));
        Ok(options.collect())
    }
}

/// A section of a JAAS file.
fn section(name: &str, options: &[(String, String)]) -> Result<String, ConfigError> {
    let mut text = format!("{name} {{\n  {DIGEST} required");
    for (option, value) in options {
        // Bitnami's image writes these characters unescaped, so there they act as JAAS syntax.
        // Reject them rather than end up with a different password.
        let is_special = |text: &str| text.contains(['"', '\\', '\n', '\r']) || text.contains("${");
        if is_special(option) || is_special(value) {
            return Err(environment_error(format!(
                "{option}: names and passwords must not contain \", \\, ${{ or line breaks"
            )));
        }
        let _ = write!(text, "\n  \"{option}\"=\"{value}\"");
    }
    Ok(text + ";\n};\n")
}

/// Atomically replaces a file with one that only its owner can read, unless the content is
/// unchanged.
fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    if fs::read(path).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.write_all(text.as_bytes())?;
    file.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests;
