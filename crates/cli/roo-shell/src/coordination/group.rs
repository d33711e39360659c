//! `roo group`: registers this process in a group while a program runs, or lists a group's
//! members.

use std::convert::Infallible;
use std::time::Duration;

use clap::Args;
use roo_client::recipes::{Group, Membership};
use roo_client::{Client, SessionState};
use roo_command::connect::{ConnectArguments, Sessions};
use roo_command::failure::{Failure, Result, exit_with};
use roo_command::output::Output;
use roo_command::terminal;
use serde_json::json;

use super::job::{self, Job, ProgramArguments};
use crate::signals::Signals;

/// How long to wait before registering again, if the servers have refused it.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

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
    match &arguments.name {
        Some(name) => run_as_member(&connect, name, &arguments).await,
        None => super::in_session(&connect, async |client, _| list(client, &arguments).await).await,
    }
}

async fn run_as_member(
    connect: &ConnectArguments,
    name: &str,
    arguments: &GroupArguments,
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
    let mut signals = Signals::listen()?;
    let mut sessions = Sessions::new(connect);
    let mut member = Member {
        label: &label,
        name,
        arguments,
        client: super::open_session(&mut sessions, &mut signals).await?,
        sessions,
    };
    let result = member.run(&mut signals).await;
    // This ends the membership.
    super::close(&member.client).await;
    result
}

/// This process as a member of the group.
struct Member<'a> {
    label: &'a str,
    name: &'a str,
    arguments: &'a GroupArguments,
    sessions: Sessions<'a>,
    /// The latest session.
    client: Client,
}

impl Member<'_> {
    /// Joins the group, and runs the job. A membership excludes nobody, so the job keeps running
    /// if it's lost.
    async fn run(&mut self, signals: &mut Signals) -> Result<()> {
        let (label, arguments) = (self.label, self.arguments);
        let joined = self.join(arguments.wait);
        let membership = super::wait_interruptibly(label, None, signals, joined).await?;
        let stay = async { match self.stay(membership).await {} };
        let job = Job::new(label, &arguments.program);
        exit_with(job.run(None, stay, signals).await?)
    }

    /// Joins the group, in a new session if necessary.
    async fn join(&mut self, mut waits_for_name: bool) -> Result<Membership> {
        let (name, data) = (self.name, &self.arguments.data);
        loop {
            if self.client.state().is_final() {
                self.client = self.sessions.open().await?;
                // The lost session may still have the name.
                waits_for_name = true;
            }
            let group = Group::new(&self.client, &self.arguments.path);
            let joined = match waits_for_name {
                true => group.join_when_free(name, data).await,
                false => group.join(name, data).await,
            };
            match joined {
                Err(_) if self.client.state() == SessionState::Expired => {}
                joined => return Ok(joined?),
            }
        }
    }

    /// Joins the group again whenever the membership is lost.
    async fn stay(&mut self, mut membership: Membership) -> Infallible {
        let label = self.label;
        loop {
            let why = job::describe(&membership.lost().await);
            drop(membership);
            terminal::print_stderr(format_args!(
                "roo: {label}: {why}; the program keeps running, and will be registered again"
            ));
            let mut last_error = String::new();
            membership = loop {
                match self.join(true).await {
                    Ok(membership) => break membership,
                    Err(failure) if failure.text == last_error => {}
                    Err(failure) => {
                        terminal::print_stderr(format_args!("roo: {label}: {failure}; retrying"));
                        last_error = failure.text;
                    }
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            };
            terminal::print_stderr(format_args!("roo: {label}: registered again"));
        }
    }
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
