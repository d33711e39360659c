//! `roo leader`: shows who leads, and hands leadership over.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use futures_util::future::select_all;
use roo_client::ErrorKind;
use roo_proto::ids::ServerId;
use roo_shell::connect::{self, ConnectArguments};
use roo_shell::failure::{Exit, Failure};
use roo_shell::output::Output;
use roo_status::health::{EnsembleHealth, ServerReport, epoch};
use roo_status::responses::Transfer;
use roo_status::status::Role;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::survey;
use crate::administration::link::ServerLink;
use crate::servers::{FourLetterClient, NamedServer};

/// How long the next leader may take to serve.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time between two questions whether it does.
const INTERVAL: Duration = Duration::from_millis(5);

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
    before: &ConnectArguments,
    json: bool,
) -> Result<(), Failure> {
    let Command::Transfer { id, connect } = arguments.command;
    let connect = connect.or(before);
    let (name, ms) = connect::block_on(transfer(id, &connect))?;
    let text = match ms {
        Some(ms) => format!("server {name} is now the leader, after {ms} ms"),
        None => format!("server {name} is already the leader"),
    };
    Output::new(json).result(text, &json!({ "leader": name, "duration_ms": ms }))
}

/// Returns the name of the leader, and how many milliseconds the transfer took if one was needed.
async fn transfer(
    to: Option<i64>,
    connect: &ConnectArguments,
) -> Result<(String, Option<u128>), Failure> {
    let status = survey::of_servers(connect).await?;
    let leader = leader_of(&status)?;
    let name = leader.name.clone();
    if to.is_some() && leader.probed().and_then(|probed| probed.status.id) == to {
        return Ok((name, None));
    }
    let address = leader.address.clone();
    let address =
        address.ok_or_else(|| Failure::failed(format!("server {name} has no address")))?;
    let place = NamedServer { name, address };
    let link = ServerLink::open(connect, place).await?;
    let outcome = transfer_by(&link, to, &status, connect).await;
    link.close().await;
    outcome
}

async fn transfer_by(
    link: &ServerLink,
    to: Option<i64>,
    status: &EnsembleHealth,
    connect: &ConnectArguments,
) -> Result<(String, Option<u128>), Failure> {
    let argument = to.map(|to| to.to_string());
    let arguments: Vec<(&str, &str)> = argument.iter().map(|to| ("to", to.as_str())).collect();
    let began = Instant::now();
    let next = match link.client.admin("leader_transfer", &arguments).await {
        Ok(answer) => Some(link.read::<Transfer>(&answer.json)?.to),
        // The old leader closes its connections if its successor runs Apache ZooKeeper.
        Err(error) if *error.kind() == ErrorKind::ConnectionLoss => to,
        Err(error) => return Err(link.explain("leader_transfer", &error).await),
    };
    let words = FourLetterClient::new(connect)?;
    let old_epoch = leader_of(status)?.probed().and_then(epoch);
    // All servers are asked at the same time, so that a frozen one doesn't delay the result.
    let waits = status.servers.iter().filter_map(|server| {
        let wait = await_successor(
            status,
            server,
            server.address.as_deref()?,
            &words,
            old_epoch,
        );
        Some(Box::pin(wait))
    });
    let (new, ..) = timeout(TIMEOUT, select_all(waits)).await.map_err(|_| {
        Failure::failed(
            "the leader has stepped down, but no successor is reachable: see `roo status`",
        )
    })?;
    let (name, ms) = (&new.name, began.elapsed().as_millis());
    let is_intended = match next {
        Some(next) => new.id().is_some_and(|id| id.0 == next),
        None => *name != link.place.name,
    };
    if !is_intended {
        return Err(Failure::failed(format!(
            "the transfer has failed, and server {name} was elected instead: see `roo status`"
        )));
    }
    Ok((name.clone(), Some(ms)))
}

/// Waits until a server leads in a later epoch, or follows a leader that can't be asked itself.
/// Returns that leader.
async fn await_successor<'a>(
    before: &'a EnsembleHealth,
    server: &'a ServerReport,
    address: &str,
    words: &FourLetterClient,
    old_epoch: Option<u64>,
) -> &'a ServerReport {
    let has_led = before.leader.as_ref() == Some(&server.name);
    loop {
        if let Ok(probed) = words.probe(address).await
            && probed.is_serving()
        {
            let is_later = epoch(&probed) > old_epoch;
            if probed.status.role == Role::Leader && (is_later || !has_led || old_epoch.is_none()) {
                return server;
            }
            let id = probed
                .member()
                .and_then(|member| member.leader)
                .map(ServerId);
            let mut silent = before.servers.iter().filter(|it| it.probed().is_none());
            if is_later && let Some(leader) = silent.find(|it| id.is_some() && it.id() == id) {
                return leader;
            }
        }
        sleep(INTERVAL).await;
    }
}

fn leader_of(status: &EnsembleHealth) -> Result<&ServerReport, Failure> {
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
