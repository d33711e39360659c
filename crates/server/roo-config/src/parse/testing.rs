//! Helpers that the tests of configuration parsing share.

use std::ffi::OsString;

use super::{ConfigResult, Settings};
use crate::ServerConfig;

/// A configuration or its error, and the warnings.
pub(super) type Outcome = (ConfigResult<ServerConfig>, Vec<String>);

/// Adds a `zoo.cfg` with this text to the settings.
pub(super) fn parse(mut settings: Settings, text: &str) -> Outcome {
    settings.read_text("zoo.cfg", text.as_bytes()).unwrap();
    (settings.config(), settings.warnings)
}

/// The settings of these environment variables.
pub(super) fn from_variables(pairs: &[(&str, &str)]) -> Settings {
    let mut settings = Settings::default();
    settings.environment(variables(pairs)).unwrap();
    settings
}

pub(super) fn variables(pairs: &[(&str, &str)]) -> impl Iterator<Item = (OsString, OsString)> {
    pairs
        .iter()
        .map(|(name, value)| (name.into(), value.into()))
}
