//! zkCli's commands, with the same options, output and error messages.
//!
//! Grouped by purpose: [`read`], [`mod@write`], [`quota`], [`admin`], [`watches`].

mod acl;
mod admin;
pub(crate) mod quota;
mod read;
mod watches;
mod write;

use roo_client::{Stat, Version};
use roo_command::errors::check_path;
use roo_command::failure::{Failure, Result};
use roo_command::output::Output;
use serde_json::Value;

use super::Shell;
use super::format;
use super::options::ParsedArguments;

/// Runs a command that needs a session.
pub(super) async fn run(shell: &mut Shell, args: ParsedArguments) -> Result<()> {
    match args.spec.name {
        "ls" => read::ls(shell, args).await,
        "get" => read::get(shell, args).await,
        "stat" => read::stat(shell, args).await,
        "getAcl" => read::get_acl(shell, args).await,
        "getAllChildrenNumber" => read::count(shell, args).await,
        "getEphemerals" => read::ephemerals(shell, args).await,
        "create" => write::create(shell, args).await,
        "set" => write::set(shell, args).await,
        "setAcl" => write::set_acl(shell, args).await,
        "delete" => write::delete(shell, args).await,
        "deleteall" => write::delete_all(shell, args).await,
        "setquota" => quota::set(shell, args).await,
        "listquota" => quota::list(shell, args).await,
        "delquota" => quota::delete(shell, args).await,
        "config" => admin::config(shell, args).await,
        "reconfig" => admin::reconfig(shell, args).await,
        "sync" => admin::sync(shell, args).await,
        "whoami" => admin::who_am_i(shell).await,
        "addauth" => admin::add_auth(shell, args).await,
        "version" => admin::version(shell, args),
        "addWatch" => watches::add(shell, args).await,
        "removewatches" => watches::remove(shell, args).await,
        _ => Ok(()),
    }
}

impl ParsedArguments {
    /// Returns the path argument, or an error if it's missing or invalid.
    fn valid_path(&self) -> Result<&str> {
        let path = self.path()?;
        check_path(path).map(|()| path)
    }
}

/// The expected version from the option `-v`.
fn version(args: &ParsedArguments) -> Result<Version> {
    let Some(text) = args.value("v") else {
        return Ok(Version::Any);
    };
    let number: i32 = text.parse().map_err(|_| {
        invalid_number("-v", text).with_zkcli_message("-v argument must be an int value")
    })?;
    Ok(match number {
        -1 => Version::Any,
        number => Version::Exactly(number),
    })
}

/// The error for an option whose value isn't a number.
fn invalid_number(option: &str, text: &str) -> Failure {
    Failure::usage(format!("{option}: {text:?} is not a whole number in range"))
}

/// Prints a result as JSON or as text, with the node's stat if asked.
fn print_with_stat(
    shell: &mut Shell,
    args: &ParsedArguments,
    stat: &Stat,
    json: impl FnOnce() -> Result<Value>,
    text: impl FnOnce(&mut Output) -> Result<()>,
) -> Result<()> {
    let out = &mut shell.out;
    if out.json {
        let mut object = json()?;
        if args.has("s") {
            object["stat"] = format::stat_json(stat);
        }
        return out.json(&object);
    }
    text(out)?;
    if args.has("s") {
        format::write_stat(out, stat)?;
    }
    Ok(())
}
