//! Rejects configurations that ask for a security feature which this server lacks, or that have a
//! misspelled security key. Ignoring such a key could leave the server open to everybody.

use std::collections::BTreeSet;

use super::{ConfigResult, Settings};
use crate::table::Status;
use crate::{ConfigError, EXIT_INVALID_CONFIG, keys};

/// The key that lists security keys to ignore.
const IGNORE: &str = "insecure.ignoreSecurityKeys";

/// A setting that would leave the server unprotected if it were ignored.
struct SecurityRequirement {
    key: String,
    value: String,
    origin: String,
    reason: String,
    /// Whether the key is unknown, but looks like a security key.
    is_unknown: bool,
}

impl Settings {
    /// Refuses to start if a key demands protection that this server lacks, and warns about keys
    /// that the operator has told it to ignore.
    // Compat: C-150 in differences.md: - Apache's server supports these features, such as providers
    // written in Java.
    pub(super) fn check_security_keys(&mut self) -> ConfigResult<()> {
        let ignore_list = self.text(IGNORE).unwrap_or_default().split(',');
        let mut ignore_list: BTreeSet<String> = ignore_list
            .map(|key| key.trim().trim_start_matches("zookeeper.").to_owned())
            .filter(|key| !key.is_empty())
            .collect();
        let (ignored, refused): (Vec<_>, Vec<_>) = self
            .unmet_requirements()
            .into_iter()
            .partition(|requirement| ignore_list.remove(&requirement.key));
        if let Some((first, others)) = refused.split_first() {
            return Err(unmet_requirements_error(first, others, &ignored));
        }
        for SecurityRequirement {
            key,
            origin,
            reason,
            ..
        } in ignored
        {
            self.warnings.push(format!(
                "{origin}: INSECURE: {key} is ignored because {IGNORE} lists it: {reason}"
            ));
        }
        for key in ignore_list {
            self.warnings.push(format!(
                "{IGNORE} lists {key}, which isn't needed: remove it from the list"
            ));
        }
        Ok(())
    }

    fn unmet_requirements(&self) -> Vec<SecurityRequirement> {
        let found = self.values.set.iter().filter_map(|(key, setting)| {
            Some(SecurityRequirement {
                key: key.clone(),
                value: setting.value.clone(),
                origin: setting.origin.clone(),
                reason: reason(key, &setting.value)?,
                is_unknown: keys::status(key).is_none(),
            })
        });
        found.collect()
    }
}

/// Why ignoring this key would leave the server unprotected; `None` if it wouldn't.
fn reason(key: &str, value: &str) -> Option<String> {
    if let Some((status @ Status::PreventsStart(_), what)) = keys::status(key) {
        let unsupported = || format!("RooKeeper doesn't support {what} yet");
        return status.prevents_start_with(value).then(unsupported);
    }
    if keys::find(key).is_some() {
        return None;
    }
    let Some(intended) = keys::misspelled_protection(key) else {
        // Compat: C-254 in differences.md: Apache's server ignores unknown keys. Here even the
        // value `false` is rejected, because it may turn off something insecure.
        let family = keys::security::family(key).filter(|_| !value.trim().is_empty())?;
        let hint = keys::suggest_similar(key, keys::all().map(|key| key.name));
        let hint = if hint.is_empty() {
            ".".to_owned()
        } else {
            hint
        };
        return Some(format!(
            "this key is unknown, and {family}* concerns security{hint}"
        ));
    };
    let status = match intended.status {
        status @ Status::PreventsStart(_) => status,
        _ => Status::PreventsStart(keys::security::FALSE),
    };
    let unknown = || format!("this key is unknown; did you mean {}?", intended.name);
    status.prevents_start_with(value).then(unknown)
}

fn unmet_requirements_error(
    first: &SecurityRequirement,
    others: &[SecurityRequirement],
    ignored: &[SecurityRequirement],
) -> ConfigError {
    let mut problem = first.reason.clone();
    let remedy = if first.is_unknown {
        problem.push_str(" Ignoring it could leave the server unprotected. ");
        "Correct"
    } else {
        problem.push_str(", and without that protection the server would be open to everybody. ");
        "Remove"
    };
    if others.is_empty() {
        problem.push_str(&format!("{remedy} the key"));
    } else {
        let others = others
            .iter()
            .map(|other| format!("{} ({})", other.key, other.origin));
        let others: Vec<_> = others.collect();
        problem.push_str(&format!("{remedy} it and {}", others.join(", ")));
    }
    let all = ignored.iter().chain([first]).chain(others);
    let all: Vec<_> = all.map(|requirement| requirement.key.as_str()).collect();
    problem.push_str(&format!(
        ", or accept the risk with {IGNORE}={}",
        all.join(",")
    ));
    ConfigError {
        origin: first.origin.clone(),
        key: first.key.clone(),
        // The value of an unknown key can be a password.
        value: Some(first.value.clone()).filter(|value| !first.is_unknown || value == "true"),
        problem,
        valid_values: None,
        exit_code: EXIT_INVALID_CONFIG,
    }
}

#[cfg(test)]
mod tests;
