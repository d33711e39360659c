//! Selects the settings that this server passes on to a host that joins its ensemble with
//! `roo join`: all except the list of members and those that only apply to this host.

use std::path::Path;

use roo_credentials::join::SharedSettings;

use super::Settings;
use crate::ConfigError;
use crate::dynamic::is_member_key;

/// The keys that a joining host doesn't take over, besides those that list the members.
const HOST_KEYS: [&str; 13] = [
    "id",
    "peers",
    "peerType",
    "leaderPriority",
    "dataDir",
    "dataLogDir",
    "dynamicConfigFile",
    "secureClientPort",
    "secureClientPortAddress",
    "quorumListenOnAllIPs",
    "peer.secretFile",
    "pki.dir",
    "pki.joinPort",
];

impl Settings {
    /// Reads a file and this process's environment, as `roo server FILE` does.
    ///
    /// # Errors
    /// When the file or a variable is unusable.
    pub fn of_server(file: &Path) -> Result<Self, ConfigError> {
        let mut settings = Self::default();
        settings.java_variables(std::env::vars_os());
        settings.read_file(file)?;
        settings.environment(std::env::vars_os())?;
        Ok(settings)
    }

    /// The settings for a joining host, passwords included.
    #[must_use]
    pub fn shared(&self) -> SharedSettings {
        let values = self
            .values
            .set
            .iter()
            .filter(|(key, _)| !HOST_KEYS.contains(&key.as_str()) && !is_member_key(key));
        SharedSettings {
            dir: self.values.text("pki.dir").unwrap_or_default().into(),
            values: values
                .map(|(key, it)| (key.clone(), it.value.clone()))
                .collect(),
            crls: [].into(),
        }
    }
}
