//! `roo leader transfer`: hands leadership to another server, and waits until the new leader
//! serves.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use futures_util::future::select_all;
use roo_client::ErrorKind;
use roo_command::connect::{self, ConnectArguments};
use roo_command::failure::{Exit, Failure};
use roo_command::output::Output;
use roo_proto::ids::ServerId;
use roo_status::health::{EnsembleHealth, ServerReport, epoch};
use roo_status::responses::Transfer;
use roo_status::status::Role;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::survey;
use crate::administration::link::{ServerLink, send};
use crate::servers::{FourLetterClient, NamedServer};

/// How long to wait for the new leader to start serving.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often each server is polled while waiting for the new leader.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Arguments of `roo leader`.
#[derive(Args, Debug)]
pub struct LeaderArguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Make another server the leader, for example before you restart the current one.
    ///
    /// If the next leader doesn't respond, the command fails and the current one keeps leading.
    #[command(after_help = "Examples:
  roo leader transfer -s zk1:2181      to the follower that is most up to date
  roo leader transfer 3 -s zk1:2181    to server 3")]
    Transfer {
        /// ID of the next leader
        id: Option<i64>,
        #[command(flatten)]
        connect: Box<ConnectArguments>,
    },
}

/// Runs a subcommand.
///
/// # Errors
/// With a one-line message about what failed and what to do.
pub fn run(
    arguments: LeaderArguments,
    global_options: &ConnectArguments,
    out: &mut Output,
) -> Result<(), Failure> {
    let Command::Transfer { id, connect } = arguments.command;
    let connect = connect.merge(global_options);
    let (name, ms) = connect::block_on(transfer(id, &connect))?;
    let text = match ms {
        Some(ms) => format!("server {name} is now the leader, after {ms} ms"),
        None => format!("server {name} is already the leader"),
    };
    out.result(text, &json!({ "leader": name, "duration_ms": ms }))
}

/// Returns the name of the leader, and how many milliseconds the transfer took if one was needed.
async fn transfer(
    to: Option<i64>,
    connect: &ConnectArguments,
) -> Result<(String, Option<u128>), Failure> {
    let status = survey::query_ensemble(connect).await?;
    let leader = leader_of(&status)?;
    let name = leader.name.clone();
    if to.is_some() && leader.probed().and_then(|probed| probed.status.id) == to {
        return Ok((name, None));
    }
    let address = leader.address.clone();
    let address =
        address.ok_or_else(|| Failure::failed(format!("server {name} has no address")))?;
    let server = NamedServer { name, address };
    let link = ServerLink::open(connect, server).await?;
    let outcome = request_transfer(&link, to, &status, connect).await;
    link.close().await;
    outcome
}

/// Asks the leader at `link` to hand over to server `to`, or to one of its choice. Returns the new
/// leader's name, and the duration in milliseconds.
async fn request_transfer(
    link: &ServerLink,
    to: Option<i64>,
    status: &EnsembleHealth,
    connect: &ConnectArguments,
) -> Result<(String, Option<u128>), Failure> {
    let argument = to.map(|to| to.to_string());
    let arguments: Vec<(&str, &str)> = argument.iter().map(|to| ("to", to.as_str())).collect();
    let began = Instant::now();
    let successor_id = match send(&link.client, "leader_transfer", &arguments).await {
        Ok(answer) => Some(link.parse_answer::<Transfer>(&answer.json)?.to),
        // The old leader closes its connections if its successor runs Apache ZooKeeper.
        Err(error) if *error.kind() == ErrorKind::ConnectionLoss => to,
        Err(error) => return Err(link.explain_error("leader_transfer", &error).await),
    };
    let four_letter = FourLetterClient::new(connect)?;
    let old_epoch = leader_of(status)?.probed().and_then(epoch);
    // All servers are asked at the same time, so that a frozen one doesn't delay the result.
    let waits = status.servers.iter().filter_map(|server| {
        let wait = await_successor(
            status,
            server,
            server.address.as_deref()?,
            &four_letter,
            old_epoch,
        );
        Some(Box::pin(wait))
    });
    let (new_leader, ..) = timeout(TIMEOUT, select_all(waits)).await.map_err(|_| {
        Failure::failed(
            "the leader has stepped down, but no successor is reachable: see `roo status`",
        )
    })?;
    let (name, ms) = (&new_leader.name, began.elapsed().as_millis());
    let is_intended = match successor_id {
        Some(successor_id) => new_leader.id().is_some_and(|id| id.0 == successor_id),
        None => *name != link.server.name,
    };
    if !is_intended {
        return Err(Failure::failed(format!(
            "the transfer has failed, and server {name} was elected instead: see `roo status`"
        )));
    }
    Ok((name.clone(), Some(ms)))
}

/// Polls `server` until it has become the leader, or follows a new leader that we can't reach
/// directly. Returns the new leader's entry in `before`, the status from before the transfer.
async fn await_successor<'a>(
    before: &'a EnsembleHealth,
    server: &'a ServerReport,
    address: &str,
    four_letter: &FourLetterClient,
    old_epoch: Option<u64>,
) -> &'a ServerReport {
    let was_leader = before.leader.as_ref() == Some(&server.name);
    loop {
        if let Ok(probed) = four_letter.probe(address).await
            && probed.is_serving()
        {
            let is_new_epoch = epoch(&probed) > old_epoch;
            if probed.status.role == Role::Leader
                && (is_new_epoch || !was_leader || old_epoch.is_none())
            {
                return server;
            }
            let id = probed
                .ensemble_status()
                .and_then(|member| member.leader)
                .map(ServerId);
            let mut unreachable = before.servers.iter().filter(|it| it.probed().is_none());
            if is_new_epoch
                && let Some(leader) = unreachable.find(|it| id.is_some() && it.id() == id)
            {
                return leader;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn leader_of(status: &EnsembleHealth) -> Result<&ServerReport, Failure> {
    if status.is_standalone() {
        return Err(Failure::failed("this server is standalone"));
    }
    let leader = status.leader.as_ref();
    let leader = leader.and_then(|name| status.servers.iter().find(|it| it.name == *name));
    leader.ok_or_else(|| {
        let text = "no leader is reachable: see `roo status`";
        Failure::new(Exit::NoConnection, text)
    })
}
