//! `roo wait-for`: blocks until a node exists, has a given value, or is deleted.

use std::time::{Duration, Instant};

use clap::Args;
use roo_client::{Client, Error, ErrorKind, OneshotWatch, SessionState, WatchEnd};
use roo_command::connect::{ConnectArguments, Sessions};
use roo_command::failure::{Exit, Failure, Result};
use roo_command::terminal;
use roo_units::parse_duration;
use serde_json::json;

use crate::signals::Signals;

/// How long the condition is checked at least, if connecting has used up a longer timeout.
const CHECK_TIME_MIN: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub struct WaitForArguments {
    /// Node to wait for
    path: String,
    /// Wait until the node has exactly this data
    #[arg(
        long,
        value_name = "VALUE",
        conflicts_with = "gone",
        allow_hyphen_values = true
    )]
    value: Option<String>,
    /// Wait until the node does not exist
    #[arg(long)]
    gone: bool,
    /// How long to wait; 0 means only check
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Print a JSON object with the node's version
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    connect: ConnectArguments,
}

/// The result of checking the condition.
enum Condition {
    /// The condition holds. If the node exists, this is its version.
    Met(Option<i32>),
    /// The condition doesn't hold; check again when this watch fires.
    Unmet(OneshotWatch),
    /// The node was created between two requests of the check, so check again at once.
    Retry,
}

pub(super) async fn run(
    arguments: WaitForArguments,
    global_options: &ConnectArguments,
) -> Result<()> {
    let connect = arguments.connect.clone().merge(global_options);
    let (mut signals, mut sessions) = (Signals::listen()?, Sessions::new(&connect));
    let label = format!("wait-for {}", arguments.path.escape_debug());
    let began = Instant::now();
    let opened = sessions.open_within(arguments.timeout);
    let mut client = super::wait_interruptibly(&label, None, &mut signals, opened).await?;
    let check_once = arguments.timeout == Some(Duration::ZERO);
    let timeout = arguments.timeout.filter(|_| !check_once).map(|timeout| {
        let left = timeout.saturating_sub(began.elapsed());
        left.max(timeout.min(CHECK_TIME_MIN))
    });
    let wait = async {
        loop {
            match wait_for_condition(&client, &arguments, check_once).await {
                Err(_) if client.state() == SessionState::Expired && !check_once => {
                    terminal::print_stderr(format_args!(
                        "roo: {label}: the session was lost; continuing"
                    ));
                }
                result => return result,
            }
            client = sessions.open().await?;
        }
    };
    let result = super::wait_interruptibly(&label, timeout, &mut signals, wait).await;
    super::close(&client).await;
    let version = result.map_err(|failure| match arguments.timeout {
        Some(timeout) if failure.exit == Exit::TimedOut && !check_once => {
            super::timed_out(&label, timeout)
        }
        _ => failure,
    })?;
    if arguments.json {
        terminal::print_json(&json!({ "path": arguments.path, "version": version }))?;
    }
    Ok(())
}

/// Waits until the condition holds, and returns the node's version if it exists. With `check_once`,
/// fails instead of waiting.
async fn wait_for_condition(
    client: &Client,
    arguments: &WaitForArguments,
    check_once: bool,
) -> Result<Option<i32>> {
    let path = &arguments.path;
    loop {
        match check(client, arguments).await? {
            Condition::Met(version) => return Ok(version),
            Condition::Retry => {}
            Condition::Unmet(_) if check_once => {
                let text = format!("wait-for {}: not yet", path.escape_debug());
                return Err(Failure::new(Exit::TimedOut, text));
            }
            Condition::Unmet(watch) => match watch.await {
                Ok(_) | Err(WatchEnd::Removed | WatchEnd::Lagged) => {}
                Err(end) => {
                    let text = format!("wait-for {}: {end}", path.escape_debug());
                    return Err(Failure::new(Exit::Lost, text));
                }
            },
        }
    }
}

async fn check(client: &Client, arguments: &WaitForArguments) -> Result<Condition, Error> {
    let path = &arguments.path;
    if let Some(value) = &arguments.value {
        match client.get_and_watch(path).await {
            Ok((node, _)) if node.data == value.as_bytes() => {
                return Ok(Condition::Met(Some(node.stat.version)));
            }
            Ok((_, watch)) => return Ok(Condition::Unmet(watch)),
            Err(error) if *error.kind() == ErrorKind::NoNode => {}
            Err(error) => return Err(error),
        }
    }
    let (present, watch) = client.exists_and_watch(path).await?;
    Ok(match present {
        None if arguments.gone => Condition::Met(None),
        None => Condition::Unmet(watch),
        Some(_) if arguments.value.is_some() => Condition::Retry,
        Some(_) if arguments.gone => Condition::Unmet(watch),
        Some(stat) => Condition::Met(Some(stat.version)),
    })
}
