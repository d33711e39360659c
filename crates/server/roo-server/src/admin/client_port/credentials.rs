//! The admin commands behind `roo cert`, `roo token`, and the option `--adopt` of `roo init` and
//! `roo join`. They report whom this server trusts, and let it be *adopted*: restarted with the
//! certificates and TLS settings that those commands have prepared.

use std::fs;

use roo_credentials::join::Tokens;
use roo_credentials::registry::nodes::{CLIENTS, read_client};
use roo_credentials::trust_store::PAGE_SIZE;
use rustix::process::{Signal, getpid, kill_process};

use super::{Context, Reply};
use crate::client::admin_call::Call;
use crate::shared::credentials::enforce;

/// Returns a [`roo_credentials::trust_store::Report`] or, with the argument `settings`, what a joining
/// host would inherit or, with `tokens`, the valid [`Tokens`].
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
    let shared = &context.admin.shared;
    enforce(shared, trust);
    if call.arguments.get("tokens").is_some() {
        let (mut tokens, _) = Tokens::read(&shared.state.read());
        tokens.prune(&trust.registry(), shared.clock.wall().0);
        return Reply::json(&tokens);
    }
    let (mut report, state) = (trust.report(), shared.state.read());
    let (tree, mut ids) = (&state.tree, Vec::from_iter(call.arguments.get("client")));
    if let (Some(after), Some(parent)) = (call.arguments.get("after"), tree.find(CLIENTS)) {
        ids = tree.children(parent).filter(|it| *it > after).collect();
        if ids.len() > PAGE_SIZE {
            report.next = Some((*ids.select_nth_unstable(PAGE_SIZE - 1).1).to_owned());
            ids.truncate(PAGE_SIZE);
        }
    }
    let record = |id: &str| Some((id.to_owned(), read_client(tree, id)?));
    report.add_clients(ids.into_iter().filter_map(record).collect());
    drop(state);
    Reply::json(&report)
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
