//! `roo elect`: takes part in a leader election, and runs a program while this process leads. It
//! can also list the candidates, or ask the leader to resign.

use std::time::Duration;

use clap::Args;
use roo_client::recipes::{Latch, LockGuard};
use roo_client::{Client, ErrorKind, Version};
use roo_units::parse_duration;

use super::contender::{self, ContenderArguments};
use super::program;
use super::supervisor::{self, Outcome, Supervisor};
use crate::connect::ConnectArguments;
use crate::failure::{Exit, Failure, Result, exit_with};
use crate::output::Output;
use crate::signals::Signals;
use crate::terminal;

/// The data that Curator's `Revoker` writes to a leader's node to ask it to resign.
const REVOKE: &[u8] = b"__REVOKE__";

#[derive(Args, Debug)]
pub struct ElectArguments {
    #[command(flatten)]
    pub(super) contender: ContenderArguments,
    /// Rejoin the election after CMD has ended or the leadership was lost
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
    let mut signals = Signals::listen()?;
    let connect = arguments.contender.connect.clone().merge(global_options);
    let mut client = super::open_session(&connect, &mut signals).await?;
    if is_query {
        let result = list_or_revoke(&client, &arguments).await;
        super::close(&client).await;
        return result;
    }
    loop {
        match lead_once(&client, &arguments, &mut signals).await {
            // The program has ended and `roo` got no signal, so rejoin the election.
            Ok((_, false)) if arguments.again => {}
            Ok((code, _)) => {
                super::close(&client).await;
                return exit_with(code);
            }
            Err(failure) => {
                super::close(&client).await;
                if failure.exit != Exit::Lost || !arguments.again {
                    return Err(failure);
                }
                terminal::print_stderr(format_args!("roo: {failure}; rejoining the election"));
            }
        }
        let pause = async {
            tokio::time::sleep(arguments.pause).await;
            Ok::<_, Failure>(())
        };
        let paused = super::wait_interruptibly("elect", None, &mut signals, pause).await;
        if paused.is_err() {
            super::close(&client).await;
        }
        paused?;
        while client.state().is_final() {
            match super::open_session(&connect, &mut signals).await {
                Ok(next) => client = next,
                Err(failure) if failure.exit == Exit::NoConnection => {
                    terminal::print_stderr(format_args!("roo: {failure}; retrying"));
                }
                Err(failure) => return Err(failure),
            }
        }
    }
}

/// Waits for the leadership once and runs the program while leading. Returns its exit code, and
/// whether `roo` got a signal meanwhile.
async fn lead_once(
    client: &Client,
    arguments: &ElectArguments,
    signals: &mut Signals,
) -> Result<(u8, bool)> {
    let path = &arguments.contender.path;
    let latch = Latch::new(client, path, &arguments.contender.id);
    let label = format!("elect {}", path.escape_debug());

    let leadership =
        super::wait_interruptibly(&label, arguments.contender.timeout, signals, latch.lead())
            .await?;
    let node = &leadership.path();
    let environment = supervisor::fencing_environment(
        arguments.contender.fencing_env.as_ref(),
        leadership.fencing_token(),
    );
    let supervisor = Supervisor { client, node };
    let outcome = supervisor.run(
        &arguments.contender.program,
        &environment,
        signals,
        leadership.lost(),
        wait_for_revocation(&leadership),
    );
    let (status, signalled) = match outcome.await? {
        Outcome::Lost(why) => return Err(supervisor::lost_failure("elect", path, &why)),
        Outcome::Revoked(status) => (status, false),
        Outcome::Ended { status, signalled } => (status, signalled),
    };
    supervisor::release(&label, client, leadership.release()).await;
    Ok((program::exit_code(status), signalled))
}

/// Waits until another client asks for the leadership.
async fn wait_for_revocation(leadership: &LockGuard) {
    if leadership.asked_to_release().await.is_err() {
        // An error isn't a revocation. Wait forever, and let `leadership.lost()` report it.
        supervisor::never_revoked().await;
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
