//! `roo elect`: takes part in a leader election, and runs a program while this process leads. It
//! can also list the candidates, or ask the leader to resign.

use std::time::Duration;

use clap::Args;
use roo_client::recipes::{Latch, LockGuard};
use roo_client::{Client, ErrorKind, Version};
use roo_command::connect::{ConnectArguments, Sessions};
use roo_command::failure::{Exit, Failure, Result, exit_with};
use roo_command::output::Output;
use roo_command::terminal;
use roo_units::parse_duration;

use super::contender::{self, ContenderArguments};
use super::job::{Job, Stop};
use crate::signals::Signals;

/// The data that Curator's `Revoker` writes to a leader's node to ask it to resign.
const REVOKE: &[u8] = b"__REVOKE__";

#[derive(Args, Debug)]
pub struct ElectArguments {
    #[command(flatten)]
    pub(super) contender: ContenderArguments,
    /// Rejoin the election after CMD has ended or the leadership was lost, and wait for the servers
    /// if they are down
    #[arg(long, conflicts_with_all = ["timeout", "list"])]
    again: bool,
    /// How long to wait before rejoining the election
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_duration)]
    pause: Duration,
    /// Ask the current leader to resign, instead of taking part
    #[arg(long, conflicts_with_all = ["command", "again", "list"])]
    hand_over: bool,
}

pub(super) async fn run(
    arguments: ElectArguments,
    global_options: &ConnectArguments,
) -> Result<()> {
    let is_query = arguments.contender.list || arguments.hand_over;
    if arguments.contender.program.command.is_empty() && !is_query {
        return Err(Failure::usage("elect: no program given; write it after --"));
    }
    let connect = arguments.contender.connect.clone().merge(global_options);
    if arguments.again {
        return lead_again_and_again(&connect, &arguments).await;
    }
    let work = async |client: &Client, signals: &mut Signals| match is_query {
        true => list_or_revoke(client, &arguments).await,
        false => exit_with(lead_once(client, &arguments.contender, signals).await?),
    };
    super::in_session(&connect, work).await
}

/// Takes part in the election until a signal or a permanent error, in as many sessions as it takes.
async fn lead_again_and_again(
    connect: &ConnectArguments,
    arguments: &ElectArguments,
) -> Result<()> {
    let mut signals = Signals::listen()?;
    let mut sessions = Sessions::new(connect);
    loop {
        let client = super::open_session(&mut sessions, &mut signals).await?;
        let result = lead_in_session(&client, arguments, &mut signals).await;
        super::close(&client).await;
        match result {
            Err(failure) if failure.exit == Exit::Lost && !signals.is_asked_to_end() => {
                terminal::print_stderr(format_args!("roo: {failure}; rejoining the election"));
            }
            result => return result,
        }
        pause(arguments, &mut signals).await?;
    }
}

/// Leads again and again, until `roo` gets a signal or the leadership is lost.
async fn lead_in_session(
    client: &Client,
    arguments: &ElectArguments,
    signals: &mut Signals,
) -> Result<()> {
    loop {
        let code = lead_once(client, &arguments.contender, signals).await?;
        if signals.is_asked_to_end() {
            return exit_with(code);
        }
        pause(arguments, signals).await?;
    }
}

async fn pause(arguments: &ElectArguments, signals: &mut Signals) -> Result<()> {
    let pause = async {
        tokio::time::sleep(arguments.pause).await;
        Ok::<_, Failure>(())
    };
    super::wait_interruptibly("elect", None, signals, pause).await
}

/// Waits for the leadership once, and runs the job while leading. Returns its exit code.
async fn lead_once(
    client: &Client,
    arguments: &ContenderArguments,
    signals: &mut Signals,
) -> Result<u8> {
    let label = format!("elect {}", arguments.path.escape_debug());
    let mut job = Job::in_session(&label, &arguments.program, client)?;
    let latch = Latch::new(client, &arguments.path, &arguments.id);
    let lead = async {
        match arguments.may_wait() {
            true => latch.lead().await.map(Some),
            false => latch.try_lead().await,
        }
    };
    let leadership = arguments
        .wait(&label, client, signals, Box::pin(lead))
        .await?;
    job.variable = arguments.fencing_variable(&leadership);
    let code = job.run(
        Some(leadership.session_lease()),
        must_resign(&leadership),
        signals,
    );
    let code = code.await?;
    super::release(&label, client, leadership.release()).await;
    Ok(code)
}

/// Waits until the leadership is lost, or another client asks for it.
async fn must_resign(leadership: &LockGuard) -> Stop {
    tokio::select! {
        lost = leadership.lost() => Stop::Lost(lost),
        Ok(()) = leadership.asked_to_release() => Stop::Requested,
    }
}

/// Lists the candidates, or asks the leader to resign.
async fn list_or_revoke(client: &Client, arguments: &ElectArguments) -> Result<()> {
    let path = &arguments.contender.path;
    let latch = Latch::new(client, path, &arguments.contender.id);
    if arguments.contender.list {
        return contender::list(client, path, &mut Output::new(arguments.contender.json)).await;
    }
    let Some(leader) = latch.leader().await? else {
        let text = format!("elect {}: there is no leader", path.escape_debug());
        return Err(Failure::failed(text));
    };
    match client.set(&leader.path, REVOKE, Version::Any).await {
        Ok(_) => Ok(()),
        // The leader has already resigned.
        Err(error) if *error.kind() == ErrorKind::NoNode => Ok(()),
        Err(error) => Err(error.into()),
    }
}
