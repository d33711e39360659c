//! `roo undo`: brings back what a recursive delete has removed. A server finds the nodes in its logs, with
//! the same code as for the console's Restore.

use clap::Args;
use roo_shell::connect::{self, ConnectArguments};
use roo_shell::failure::{Failure, exit_if_problems};
use roo_shell::output::Output;
use roo_shell::terminal::{self, escape, utc};
use roo_status::responses::Undo;
use roo_units::count;

use crate::administration::link::ServerLink;

/// Arguments of `roo undo`.
#[derive(Args, Debug)]
#[command(
    after_help = "It shows who deleted what, and asks. Nodes get their data and ACLs back, but new versions and \
times; those that exist again stay as they are. Run it on a server's machine as the user who runs the \
server, or log in as a superuser. It exits with 6 if you don't confirm.

Examples:
  roo undo /app
  roo undo /app --yes"
)]
pub struct UndoArguments {
    /// A deleted node, or the top of a partly deleted subtree. Deleted ancestors come back with their subtrees
    path: String,
    /// Restore without asking
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connect: ConnectArguments,
}

/// Runs the command. `global_options` contains the options before the command's name.
pub fn run(
    arguments: UndoArguments,
    global_options: &ConnectArguments,
    out: &mut Output,
) -> Result<(), Failure> {
    if !roo_proto::path::is_valid(&arguments.path) {
        return Err(Failure::usage(format!(
            "{}: expected a path such as /app",
            arguments.path
        )));
    }
    let connect = arguments.connect.merge(global_options);
    let ask = |arguments: &[(&str, &str)]| {
        connect::block_on(ServerLink::ask_any::<Undo>(&connect, "undo", arguments))
    };
    let plan = ask(&[("path", &arguments.path)])?;
    if !out.is_json() {
        terminal::print_text(&describe(&plan))?;
    }
    if plan.nodes == 0 {
        return out.result("There is nothing to restore.", &plan);
    }
    if !arguments.yes && (out.is_json() || !terminal::confirm()?) {
        out.result("Nothing was changed. To restore them, add --yes.", &plan)?;
        return exit_if_problems(true);
    }
    let done = ask(&[("path", &plan.path), ("zxid", &plan.zxid)])?;
    out.result(format!("Restored {}.", count(done.nodes, "node")), &done)
}

fn describe(plan: &Undo) -> String {
    let address = plan
        .address
        .as_ref()
        .map(|it| format!(" of {it}"))
        .unwrap_or_default();
    let user = plan
        .user
        .as_ref()
        .map(|it| format!(" ({})", escape(it)))
        .unwrap_or_default();
    let mut lines = vec![format!(
        "Session {}{address}{user} deleted nodes in {} at {}.",
        plan.session,
        plan.path,
        utc(plan.deleted_at)
    )];
    lines.extend(
        (plan.nodes > 0).then(|| format!("{} will be restored:", count(plan.nodes, "node"))),
    );
    lines.extend(plan.first_paths.iter().map(|it| format!("  {it}")));
    let unlisted = plan.nodes.saturating_sub(plan.first_paths.len());
    lines.extend((unlisted > 0).then(|| format!("  and {unlisted} more")));
    let others = [
        (
            plan.existing,
            "Not overwritten (recreated since the deletion)",
        ),
        (
            plan.skipped,
            "Not restored (ephemeral, or no read permission)",
        ),
        (plan.earlier, "Deleted separately in the preceding hour"),
    ];
    lines.extend(
        others
            .iter()
            .filter(|it| it.0 > 0)
            .map(|(nodes, what)| format!("{what}: {}.", count(*nodes, "node"))),
    );
    lines.join("\n") + "\n"
}
