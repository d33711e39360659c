//! Restores a subtree from a backup into a running ensemble. The changes are made in transactions
//! of limited size. A transaction fails if another client has changed its nodes since the
//! comparison; then the subtree is compared again, and the restore continues with a new plan.

use clap::Args;
use roo_client::internals::RestoreSupport;
use roo_client::subtree::{self, Atomicity, Change, Source};
use roo_client::{Client, Error, ErrorKind};
use roo_command::connect::ConnectArguments;
use roo_command::errors::{exit_after, node_failure, operation_failure};
use roo_command::failure::{Exit, Failure};
use roo_command::output::Output;
use roo_command::quotas;
use roo_command::terminal;
use roo_proto::path::{QUOTA, ZOOKEEPER, is_under};
use serde_json::{Value, json};

use super::plan::{Plan, Rules, compare, parents};
use crate::backup::nodes::{BackupTree, read_live};

/// Maximum number of operations in a transaction, so that other clients don't wait for long.
const OPS_MAX: usize = 2000;

/// The maximum number of attempts, if other clients keep changing the subtree.
const ROUNDS_MAX: usize = 10;

/// Maximum number of changes to list while they are made; a dry run lists all.
const LISTED_MAX: usize = 20;

/// What to do with the differences.
#[derive(Args, Clone, Debug)]
pub(super) struct SubtreeArguments {
    /// Show what would be done, without changing anything
    #[arg(long, short = 'n', requires = "path", conflicts_with = "apply")]
    pub(super) dry_run: bool,
    /// Restore the subtree; with =PLAN, only if the changes are those that --dry-run showed
    #[arg(long, value_name = "PLAN", num_args = 0..=1, require_equals = true,
        default_missing_value = "", requires = "path")]
    pub(super) apply: Option<String>,
    /// Also overwrite nodes that were changed after the backup
    #[arg(long, requires = "path")]
    overwrite: bool,
    /// Delete nodes that are not in the backup
    #[arg(long, requires = "path")]
    delete: bool,
}

/// Compares the subtree at `top` with the backup, prints the plan, and with `--apply` executes it.
pub(super) fn restore(
    backup: &BackupTree,
    top: &str,
    arguments: &SubtreeArguments,
    connect: &ConnectArguments,
    out: &mut Output,
) -> Result<(), Failure> {
    if top != "/" && is_under(top, ZOOKEEPER) {
        return Err(Failure::usage(format!("{top} is reserved for the server")));
    }
    if backup.entry(top).is_none() {
        return Err(Failure::failed(format!(
            "{top} does not exist in the backup at this point in time; --at and --before select \
             an earlier one, and roo log show says when it was deleted"
        )));
    }
    connect.run(async |client| plan_and_apply(client, backup, top, arguments, out).await)
}

async fn plan_and_apply(
    client: &Client,
    backup: &BackupTree,
    top: &str,
    arguments: &SubtreeArguments,
    out: &mut Output,
) -> Result<(), Failure> {
    if !client.chroot().is_empty() {
        return Err(Failure::usage(
            "connect without a chroot: the paths are those of the backup",
        ));
    }
    let rules = Rules {
        overwrite: arguments.overwrite,
        delete: arguments.delete,
    };
    let plan = read_and_compare(client, backup, top, rules).await?;
    let mut object = Value::Null;
    if out.is_json() {
        object = plan_json(top, &plan);
    } else {
        print_plan(&plan, arguments.dry_run)?;
    }
    terminal::print_warnings(&RestoreSupport::probe(client).await?.warnings(&plan.changes));
    match &arguments.apply {
        None if out.is_json() => terminal::print_json(&object),
        None => print_dry_run(&plan),
        Some(id) if !id.is_empty() && *id != plan.id() => Err(Failure::failed(format!(
            "nothing was changed: the ensemble has changed since --dry-run, and the plan is now {}",
            plan.id()
        ))),
        Some(_) => {
            let applied = apply(client, backup, top, rules, plan).await?;
            object["applied"] = applied.into();
            out.result(
                format_args!("restored {top}: {}", changes_made_text(applied)),
                &object,
            )
        }
    }
}

fn plan_json(top: &str, plan: &Plan) -> Value {
    let nodes = plan.changes.iter().map(|(path, change)| {
        let action = match change {
            Change::Create { .. } | Change::Restore(_) => "create",
            Change::Set { .. } | Change::RaiseVersion { .. } => "set",
            Change::SetAcl { .. } => "set_acl",
            Change::Delete { .. } => "delete",
            Change::Check { .. } => "check",
            Change::RaiseSequence { .. } => "raise_sequence",
        };
        (action, path)
    });
    let quotas = plan.quotas.iter().map(|(path, _)| ("set_quota", path));
    let changes = nodes.chain(quotas);
    let changes = changes.map(|(action, path)| json!({ "action": action, "path": path }));
    json!({
        "path": top, "plan": plan.id(), "changes": changes.collect::<Value>(),
        "notes": plan.notes, "skipped_ephemerals": plan.skipped_ephemerals, "applied": 0,
    })
}

fn print_plan(plan: &Plan, is_dry_run: bool) -> Result<(), Failure> {
    let lines_max = if is_dry_run {
        plan.lines.len()
    } else {
        LISTED_MAX
    };
    for line in plan.lines.iter().take(lines_max) {
        terminal::print(terminal::escape(line))?;
    }
    if plan.lines.len() > lines_max {
        terminal::print(format_args!("and {} more", plan.lines.len() - lines_max))?;
    }
    for line in &plan.notes {
        terminal::print(terminal::escape(line))?;
    }
    if plan.skipped_ephemerals > 0 {
        terminal::print(format_args!(
            "skip    {}, owned by sessions at the time of the backup",
            roo_units::count(plan.skipped_ephemerals, "ephemeral node")
        ))?;
    }
    Ok(())
}

fn print_dry_run(plan: &Plan) -> Result<(), Failure> {
    if plan.changes.is_empty() && plan.quotas.is_empty() {
        return terminal::print("nothing to restore");
    }
    let changes = match plan.lines.len() {
        1 => "this change".to_owned(),
        count => format!("these {count} changes"),
    };
    terminal::print(format_args!(
        "nothing was changed yet; to make {changes}, use --apply={} instead of --dry-run",
        plan.id()
    ))
}

fn changes_made_text(changes: usize) -> String {
    match changes {
        1 => "1 change was made".to_owned(),
        _ => format!("{changes} changes were made"),
    }
}

/// Reads the live subtree with its ancestors and quotas, and plans the changes that restore it.
async fn read_and_compare(
    client: &Client,
    backup: &BackupTree,
    top: &str,
    rules: Rules,
) -> Result<Plan, Failure> {
    let mut live = read_live(client, top).await?;
    for parent in parents(top) {
        let node = subtree::read_entry(client, parent).await;
        live.extend(
            node.map_err(node_failure)?
                .map(|node| (parent.to_owned(), node)),
        );
    }
    if top != "/" {
        live.append(&mut read_live(client, &format!("{QUOTA}{top}")).await?);
    }
    Ok(compare(backup, &live, top, rules))
}

/// Makes the changes and counts them. If others change something meanwhile, compares again.
async fn apply(
    client: &Client,
    backup: &BackupTree,
    top: &str,
    rules: Rules,
    mut plan: Plan,
) -> Result<usize, Failure> {
    let mut applied = 0;
    for _ in 0..ROUNDS_MAX {
        let Err((path, error)) = execute(client, &plan, &mut applied).await else {
            return Ok(applied);
        };
        // After a lost connection, it's unknown what was done.
        if !error.is_conflict() && *error.kind() != ErrorKind::ConnectionLoss {
            let failure = operation_failure(&error, &path);
            let text = format!(
                "{}, then it failed: {failure}; run the command again to continue",
                changes_made_text(applied)
            );
            return Err(Failure::new(exit_after(applied, &failure), text));
        }
        terminal::print_stderr(format_args!(
            "roo: {path} was changed by someone else, or the connection was lost: comparing again"
        ));
        client.connected().await?;
        plan = read_and_compare(client, backup, top, rules).await?;
    }
    Err(Failure::new(
        Exit::PartiallyDone,
        format!(
            "{}, but others kept changing {top} during {ROUNDS_MAX} attempts; run the command \
             again to continue",
            changes_made_text(applied)
        ),
    ))
}

/// Makes the changes in order, and adds their number to `applied`. On failure, returns the path of
/// the failed change and the error.
async fn execute(client: &Client, plan: &Plan, applied: &mut usize) -> Result<(), (String, Error)> {
    let count = |count| *applied += count;
    let written = subtree::write(client, &plan.changes, Atomicity::split(OPS_MAX), count).await;
    written.map_err(|partial| (partial.path, partial.error))?;
    for (path, limits) in &plan.quotas {
        let put = quotas::put(client, path, limits).await;
        put.map_err(|error| (path.clone(), error))?;
        *applied += 1;
    }
    Ok(())
}
