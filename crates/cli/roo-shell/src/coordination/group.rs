//! `roo group`: registers this process in a group while a program runs, or lists a group's
//! members.

use clap::Args;
use roo_client::Client;
use roo_client::recipes::{Group, Membership};
use roo_proto::path::join;
use serde_json::json;

use super::program::{self, ProgramArguments};
use super::supervisor::{self, Supervisor};
use crate::connect::ConnectArguments;
use crate::failure::{Failure, Result, exit_with};
use crate::output::Output;
use crate::signals::Signals;
use crate::terminal;

#[derive(Args, Debug)]
pub struct GroupArguments {
    /// Node of the group
    path: String,
    /// Name of the member, without slashes
    #[arg(requires = "command")]
    name: Option<String>,
    /// Data that other clients see for this member
    #[arg(
        long,
        value_name = "DATA",
        default_value = "",
        requires = "name",
        hide_default_value = true
    )]
    data: String,
    /// If the name is taken, wait until it is free: after a crash, the old session holds it until it expires
    #[arg(long, requires = "name")]
    wait: bool,
    /// Print one JSON object per line
    #[arg(long, conflicts_with = "name")]
    json: bool,
    #[command(flatten)]
    pub(super) program: ProgramArguments,
    #[command(flatten)]
    connect: ConnectArguments,
}

pub(super) async fn run(
    arguments: GroupArguments,
    global_options: &ConnectArguments,
) -> Result<()> {
    if arguments.name.is_none() && !arguments.program.command.is_empty() {
        let text = "group: no name given; write it after the path";
        return Err(Failure::usage(text));
    }
    let connect = arguments.connect.clone().merge(global_options);
    let work = async |client: &Client, signals: &mut Signals| match &arguments.name {
        Some(name) => run_as_member(client, name, &arguments, signals).await,
        None => list(client, &arguments).await,
    };
    super::in_session(&connect, work).await
}

async fn run_as_member(
    client: &Client,
    name: &str,
    arguments: &GroupArguments,
    signals: &mut Signals,
) -> Result<()> {
    let path = &arguments.path;
    let label = format!("group {} {}", path.escape_debug(), name.escape_debug());
    if name.is_empty() || name.contains('/') {
        let text = format!("{label}: the name must not be empty or contain a slash");
        return Err(Failure::failed(text));
    }
    if !path.starts_with('/') {
        let text = format!("{label}: the path must start with a slash");
        return Err(Failure::failed(text));
    }
    let group = Group::new(client, path);
    let joined = async {
        if arguments.wait {
            group.join_when_free(name, &arguments.data).await
        } else {
            group.join(name, &arguments.data).await
        }
    };
    let membership: Membership = super::wait_interruptibly(&label, None, signals, joined).await?;
    let node = &join(path, name);
    let supervisor = Supervisor { client, node };
    let (name, lost) = (("member", node.as_str()), membership.lost());
    let status = supervisor.run_irrevocable(name, &arguments.program, &[], signals, lost);
    let status = status.await?;
    supervisor::release(&label, client, membership.leave()).await;
    exit_with(program::exit_code(status))
}

async fn list(client: &Client, arguments: &GroupArguments) -> Result<()> {
    let mut out = Output::new(arguments.json);
    for member in Group::new(client, &arguments.path).members().await? {
        let data = String::from_utf8_lossy(&member.data);
        let object = json!({
            "id": member.id,
            "data": data,
            "joined": member.joined.0,
            "session": format!("{:#x}", member.session.0),
        });
        let (id, data) = (terminal::escape(&member.id), data.escape_debug());
        out.result(format_args!("{id}\t{data}"), &object)?;
    }
    Ok(())
}
