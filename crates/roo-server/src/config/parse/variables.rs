//! Settings from environment variables, and from the Java flags of an Apache installation: `-D`
//! flags that its scripts pass to Java take effect here, too.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::Path;

use super::{Parsed, Settings};
use crate::config::keys::{self, PREFIXES, is_unknown_protection};
use crate::config::table::{Status, published};
use crate::config::{ConfigError, properties};

/// Variables of the `roo` command, which may also be set in a server's environment.
const CLIENTS_VARIABLES: [&str; 14] = [
    "ROO_SERVERS",
    "ROO_NAME_SERVER",
    "ROO_DEFAULT_COMMAND",
    "ROO_CLIENT_CONFIGURATION",
    "ROO_TLS",
    "ROO_CA",
    "ROO_CERT",
    "ROO_KEY",
    "ROO_USER",
    "ROO_PASSWORD",
    "ROO_PASSWORD_FILE",
    "ROO_SCRAM",
    "ROO_KERBEROS",
    "ROO_AUTH",
];

/// Variables with Java flags for Apache's server; the later one wins. Java reads the first two, and
/// `zkServer.sh` the others.
const JAVA_FLAGS: [&str; 4] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "SERVER_JVMFLAGS",
    "JVMFLAGS",
];
/// Files beside `zoo.cfg` in which Apache's scripts look for these variables, in their order. In
/// Debian's package, the flags are in `environment`.
const JAVA_FLAG_FILES: [&str; 3] = ["environment", "zookeeper-env.sh", "java.env"];

impl Settings {
    /// Reads the `-D` flags for ZooKeeper in variables such as `SERVER_JVMFLAGS`. They are read
    /// first, because the file overrides them, as in Apache's server.
    pub fn java_variables(&mut self, variables: impl Iterator<Item = (OsString, OsString)>) {
        let mut found: Vec<_> = variables
            .filter_map(|(name, value)| {
                let rank = JAVA_FLAGS.iter().position(|known| name == *known)?;
                Some((rank, value.to_string_lossy().into_owned()))
            })
            .collect();
        found.sort_unstable();
        for (rank, flags) in found {
            self.java_flags(JAVA_FLAGS[rank], &flags);
        }
    }

    /// Reads the same flags from the shell scripts beside a `zoo.cfg`.
    pub(super) fn java_files(&mut self, config: &Path) {
        for name in JAVA_FLAG_FILES {
            let path = config.with_file_name(name);
            match self.java_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    let path = path.display();
                    self.warnings
                        .push(format!("{path}: cannot read the Java flags: {error}"));
                }
                Ok(()) | Err(_) => {}
            }
        }
    }

    /// Reads the same flags from a shell script or a systemd unit. Scripts aren't run, so a value
    /// with a `$` is unknown.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn java_file(&mut self, path: &Path) -> io::Result<()> {
        let bytes = (self.outside.read)(path)?;
        let text = properties::text(&bytes);
        let mut is_for_clients = false;
        for (at, line) in text.lines().enumerate() {
            if line.trim_start().starts_with('#') {
                continue;
            }
            let (before, flags) = line.split_at(line.find("-D").unwrap_or(line.len()));
            if let Some((variable, _)) = before.rsplit_once('=') {
                is_for_clients = variable.contains("CLIENT");
            }
            if !is_for_clients {
                self.java_flags(&format!("{}:{}", path.display(), at + 1), flags);
            }
        }
        Ok(())
    }

    /// Reads the arguments of a running Java process. Those without effect cause no warning, because
    /// Apache's scripts always add some.
    pub fn java_arguments(&mut self, arguments: &[String]) {
        let flags = arguments.iter().filter_map(|it| it.strip_prefix("-D"));
        for (name, value) in flags.filter_map(|flag| flag.split_once('=')) {
            self.java_properties.insert(name.into(), value.into());
            if effective_key(name).is_some() {
                self.set(name, value.into(), format!("-D{name}"));
            }
        }
    }

    /// The names of the Java flags that take effect here, but whose keys aren't set in `other`.
    #[must_use]
    pub fn java_flags_missing_in(&self, other: &Self) -> Vec<&str> {
        let names = self.java_properties.keys().map(String::as_str);
        let is_missing =
            |name: &&str| effective_key(name).is_some_and(|it| other.text(it).is_none());
        names.filter(is_missing).collect()
    }

    fn java_flags(&mut self, place: &str, flags: &str) {
        let words = flags.split(|c: char| c.is_whitespace() || "\"'".contains(c));
        for (name, value) in words.filter_map(|word| word.strip_prefix("-D")?.split_once('=')) {
            self.java_properties.insert(name.into(), value.into());
            let Some(key) = key_of_flag(name) else {
                continue;
            };
            // The value of a key that protects the server must stop the start if it's unknown.
            let protects = keys::find(key).is_some_and(|key| key.protects)
                || keys::status(key).map_or_else(
                    || is_unknown_protection(key),
                    |(status, _)| status.stops_for(value),
                );
            if value.contains(['$', '`']) && !protects {
                let value = published(name, value);
                self.warnings.push(format!(
                    "{place}: -D{name}={value} has no effect, because shell variables aren't expanded: set the key in zoo.cfg"
                ));
                continue;
            }
            self.set(name, value.into(), place.into());
        }
    }

    /// Reads the environment variables named `ROO_` and a key.
    ///
    /// # Errors
    /// When a value isn't text.
    pub fn environment(
        &mut self,
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> Parsed<()> {
        let known: BTreeMap<String, &str> = keys::all()
            .map(|key| (keys::variable(key.name), key.name))
            .collect();
        for (variable, value) in variables {
            let variable = variable.to_string_lossy().into_owned();
            if CLIENTS_VARIABLES.contains(&variable.as_str())
                || is_of_kubernetes(&variable, &value.to_string_lossy())
            {
                continue;
            }
            if let Some(name) = known.get(&variable) {
                let value = value.into_string().map_err(|value| {
                    ConfigError::expected(
                        variable.clone(),
                        *name,
                        Some(value.to_string_lossy().into_owned()),
                        "text in UTF-8",
                    )
                })?;
                self.set(name, value.trim().into(), variable);
            } else if let Some(name) = security_key(&variable) {
                self.set(&name, value.to_string_lossy().trim().into(), variable);
            } else if variable.starts_with("ROO_") {
                let names = known.keys().map(String::as_str);
                let near = keys::nearest(&variable, names);
                self.warnings
                    .push(format!("{variable}: unknown variable{near}"));
            }
        }
        Ok(())
    }
}

/// The key that a Java flag sets. Java's own properties, `-Dcom.sun...`, mean nothing here.
fn key_of_flag(name: &str) -> Option<&str> {
    let is_key = |name: &&str| name.contains('.') && keys::find(name).is_some();
    name.strip_prefix("zookeeper.")
        .or_else(|| Some(name).filter(is_key))
}

/// The same, if the key takes effect or stops the start.
fn effective_key(name: &str) -> Option<&str> {
    let key = key_of_flag(name)?;
    let Some((status, _)) = keys::status(key) else {
        return is_unknown_protection(key).then_some(key);
    };
    matches!(status, Status::Effective | Status::Stops(_)).then_some(key)
}

/// Whether Kubernetes has set a variable: it describes a service `roo-client` to every container of
/// its namespace by `ROO_CLIENT_PORT=tcp://10.0.0.1:2181`, `ROO_CLIENT_SERVICE_HOST` and others.
fn is_of_kubernetes(variable: &str, value: &str) -> bool {
    const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];
    let is_address = PROTOCOLS.iter().any(|protocol| {
        let rest = value.strip_prefix(protocol);
        rest.is_some_and(|rest| rest.starts_with("://"))
    });
    let is_port = |text: &str| {
        let (port, rest) = text.split_once('_').unwrap_or((text, ""));
        let protocol = rest.split('_').next().unwrap_or_default();
        port.bytes().all(|byte| byte.is_ascii_digit())
            && PROTOCOLS.contains(&protocol.to_ascii_lowercase().as_str())
    };
    (is_address && variable.contains("_PORT"))
        || variable.ends_with("_SERVICE_HOST")
        || variable.contains("_SERVICE_PORT")
        || variable
            .match_indices("_PORT_")
            .any(|(at, found)| is_port(&variable[at + found.len()..]))
}

/// The key of a variable that asks for protection but isn't a known name: one with a prefix that
/// stops the start (`ROO_AUTH_PROVIDER_1`), or a misspelled one.
fn security_key(variable: &str) -> Option<String> {
    let mut prefixes = PREFIXES.iter();
    let numbered = prefixes.find_map(|(prefix, status, _)| {
        let rest = variable.strip_prefix(&keys::variable(prefix))?;
        matches!(status, Status::Stops(_)).then(|| format!("{prefix}{rest}"))
    });
    // Other programs use names such as SSL_KEYSTORE_LOCATION, too.
    let is_misspelled = variable.starts_with("ROO_") && is_unknown_protection(variable);
    numbered.or_else(|| is_misspelled.then(|| variable.to_owned()))
}

#[cfg(test)]
mod tests;
