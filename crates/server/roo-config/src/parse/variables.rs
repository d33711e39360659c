//! Settings from the environment variables that begin with `ROO_`.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::java_flags::SOURCED_DIR_VAR;
use super::{ConfigResult, Settings};
use crate::ConfigError;
use crate::keys::{self, PREFIXES, is_unknown_protection};
use crate::table::Status;

/// Variables of the `roo` command, which may also be set in a server's environment.
const CLIENTS_VARIABLES: [&str; 16] = [
    "ROO_DIR",
    "ROO_JOIN_TOKEN",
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

impl Settings {
    /// Reads the environment variables that set keys, such as `ROO_CLIENT_PORT` for `clientPort`.
    ///
    /// # Errors
    /// When a value isn't text.
    pub fn environment(
        &mut self,
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> ConfigResult<()> {
        let keys_by_variable: BTreeMap<String, &str> = keys::all()
            .map(|key| (keys::variable(key.name), key.name))
            .collect();
        for (variable, value) in variables {
            let variable = variable.to_string_lossy().into_owned();
            if CLIENTS_VARIABLES.contains(&variable.as_str())
                || variable == SOURCED_DIR_VAR
                || is_kubernetes_variable(&variable, &value.to_string_lossy())
            {
                continue;
            }
            if let Some(name) = keys_by_variable.get(&variable) {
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
                let names = keys_by_variable.keys().map(String::as_str);
                let suggestion = keys::suggest_similar(&variable, names);
                self.warnings
                    .push(format!("{variable}: unknown variable{suggestion}"));
            }
        }
        Ok(())
    }
}

/// Whether Kubernetes has set a variable: it describes a service `roo-client` to every container of
/// its namespace by `ROO_CLIENT_PORT=tcp://10.0.0.1:2181`, `ROO_CLIENT_SERVICE_HOST` and others.
#[must_use]
pub fn is_kubernetes_variable(variable: &str, value: &str) -> bool {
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

/// For an unknown variable that looks like a security setting, the key under which to record it for
/// later checks. That covers numbered variables such as `ROO_AUTH_PROVIDER_1`, and misspelled ones.
fn security_key(variable: &str) -> Option<String> {
    let mut prefixes = PREFIXES.iter();
    let numbered = prefixes.find_map(|(prefix, status, _)| {
        let rest = variable.strip_prefix(&keys::variable(prefix))?;
        matches!(status, Status::PreventsStart(_)).then(|| format!("{prefix}{rest}"))
    });
    // Require our prefix, because other programs use names such as SSL_KEYSTORE_LOCATION too.
    let is_misspelled = variable.starts_with("ROO_") && is_unknown_protection(variable);
    numbered.or_else(|| is_misspelled.then(|| variable.to_owned()))
}

#[cfg(test)]
mod tests;
