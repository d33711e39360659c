//! The admin commands behind `roo cert`, `roo token`, and the option `--adopt` of `roo init` and
//! `roo join`. They report whom this server trusts, and let it be *adopted*: restarted with the
//! certificates and TLS settings that those commands have prepared.

use std::fs;

use rustix::process::{Signal, getpid, kill_process};

use super::{Context, Reply};
use crate::client::administration::Call;
use crate::shared::credentials::enforce;

/// Returns a [`roo_credentials::trust_store::Report`] or, with the argument `settings`, what a joining
/// host would inherit.
pub(in crate::admin) fn report(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let trust = context.admin.config.pki.trust.as_ref();
    let trust = trust.ok_or(
        "this isn't an ensemble of `roo init`; `roo init --adopt zoo.cfg` turns it into one",
    )?;
    if call.arguments.get("settings").is_some() {
        return Reply::json(
            &context
                .admin
                .current_config()
                .pki
                .shared_settings
                .clone()
                .with_crls(),
        );
    }
    enforce(&context.admin.shared, trust);
    Reply::json(&trust.report())
}

/// Checks that this server's configuration is the argument `file`. With the argument `restart`,
/// reloads that file; `roo server` then restarts if the file has gained `pki.dir`.
pub(in crate::admin) fn adopt(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let (config, file) = (&context.admin.config, call.required("file")?);
    let own = config
        .ensemble
        .as_ref()
        .and_then(|it| fs::canonicalize(&it.files.as_ref()?.static_file).ok());
    if own.is_none_or(|own| own.as_os_str() != file) {
        return Err(format!(
            "this host's server wasn't started with {}; name the file that it uses",
            file.escape_debug()
        ));
    }
    if call.arguments.get("restart").is_some() && config.pki.dir.is_none() {
        kill_process(getpid(), Signal::HUP).map_err(|error| error.to_string())?;
    }
    Reply::json(&())
}
