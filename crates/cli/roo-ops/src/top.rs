//! `roo top`: shows the servers of an ensemble side by side, updated every second. `show` formats
//! the table, and `screen` shows it on a terminal.

mod rates;
mod screen;
mod show;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt, stream};
use roo_shell::connect::{self, ConnectArguments};
use roo_shell::failure::{Exit, Failure};
use roo_shell::signals::{SignalName, Signals};
use roo_shell::terminal;
use roo_status::health::ServerReport;
use roo_status::probe::ProbedStatus;
use roo_units::parse_duration;
use rustix::process::Signal;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::servers::{self, FourLetterClient, NamedServer};
use rates::Rates;

/// Arguments of `roo top`.
#[derive(Args, Debug)]
#[command(after_long_help = "Columns:
  ZXID      last transaction that the server has applied
  LAG       transactions behind the most up-to-date server
  SESSIONS  sessions of the ensemble
  CONNS     connections to this server
  QUEUED    requests waiting
  IN/S      packets received per second
  OUT/S     packets sent per second
  AVG, MAX  latency of requests in ms, since the start or the last reset
  R99, W99  99th percentile of the latency of reads and writes in ms
Below the table: the top-level nodes with the most writes.

Keys: q quit, s change the sort order (server, lag, packets, latency), p or space pause, h help.

If 4lw.commands.whitelist is set, it should include peer (RooKeeper) or mntr and conf (Apache); \
otherwise, less is known. A server that does not answer is shown as down, with the reason.

Exit codes: 0 a server answered, 2 invalid arguments, 3 no server answered.

Examples:
  roo top                              on a terminal, until q
  roo -s zk1:2181 top                  the whole ensemble of zk1
  roo -s zk1:2181,zk2:2181 top --once  print the table once
  roo top --json --interval 10s >> ensemble.jsonl")]
pub struct TopArguments {
    /// Print the table once and exit
    #[arg(long)]
    once: bool,
    /// How often to update
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_interval)]
    interval: Duration,
    /// Show only the given servers, not the rest of their ensemble
    #[arg(long)]
    only_given: bool,
    /// Print one JSON object per update
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArguments,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    if time < Duration::from_millis(100) {
        return Err("the interval must be at least 100ms".to_owned());
    }
    Ok(time)
}

/// The status of one server at one time.
#[derive(Clone, Debug)]
struct Row {
    report: ServerReport,
    /// `None` until the server has answered twice in a row.
    rates: Option<Rates>,
}

/// Runs the command. `global_options` contains the options before the command's name.
pub fn run(arguments: TopArguments, global_options: &ConnectArguments) -> Result<(), Failure> {
    let connect = arguments.connect.clone().merge(global_options);
    connect::block_on(watch(arguments, connect))
}

async fn watch(arguments: TopArguments, connect: ConnectArguments) -> Result<(), Failure> {
    let four_letter = FourLetterClient::new(&connect)?;
    let given = servers::from_options(&connect)?;
    let (targets, note) = match arguments.only_given {
        true if given.is_empty() => {
            let text = "--only-given requires HOST:PORT addresses, not dns-srv://";
            return Err(Failure::usage(text));
        }
        true => (given, None),
        false => servers::discover(&connect, &four_letter, given).await?,
    };
    let targets = servers::name_by_id(targets, &four_letter).await;
    let is_interactive = io::stdout().is_terminal() && !arguments.once && !arguments.json;
    let mut signals = Signals::listen()?;
    let mut ticks = interval(arguments.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (targets, four_letter, note) = (&targets, &four_letter, note.as_deref());
    let updates = pin!(stream::unfold(
        (ticks, BTreeMap::new()),
        |(mut ticks, mut previous)| async move {
            ticks.tick().await;
            Some((
                probe_all(targets, four_letter, &mut previous).await,
                (ticks, previous),
            ))
        }
    ));
    let show = async {
        if !is_interactive {
            return print(updates, note, &arguments).await;
        }
        let result = screen::run(updates, note).await;
        result.map_err(|error| terminal::output_failure(&error))
    };
    tokio::select! {
        result = show => result,
        // Signals are handled so that the terminal can be restored.
        signal = signals.next() => match signal {
            // Ctrl-C is the normal way to stop, so it isn't an error.
            SignalName(Signal::INT) => Ok(()),
            other => Err(Failure::new(Exit::Signal(other.code()), "")),
        },
    }
}

/// Prints each update as a table or as JSON, when there is no interactive display.
async fn print(
    mut updates: impl Stream<Item = Vec<Row>> + Unpin,
    note: Option<&str>,
    arguments: &TopArguments,
) -> Result<(), Failure> {
    while let Some(rows) = updates.next().await {
        if arguments.json {
            terminal::print_json(&show::to_json(&rows))?;
        } else {
            terminal::print_text(&show::table(&rows, note))?;
        }
        if arguments.once {
            if rows.iter().all(|row| row.report.result.is_err()) {
                let text = "no server answered; are they running, and is this their client port?";
                return Err(Failure::new(Exit::NoConnection, text));
            }
            break;
        }
    }
    Ok(())
}

/// The display settings, which keys can change.
#[derive(Clone, Copy, Debug, Default)]
struct View {
    sort: Sort,
    is_paused: bool,
    has_help: bool,
}

/// The order of the servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sort {
    /// In the order of the server list.
    #[default]
    Server,
    /// Servers that are furthest behind first.
    Lag,
    /// Busiest servers first.
    Packets,
    /// Slowest servers first.
    Latency,
}

impl Sort {
    const fn next(self) -> Self {
        match self {
            Self::Server => Self::Lag,
            Self::Lag => Self::Packets,
            Self::Packets => Self::Latency,
            Self::Latency => Self::Server,
        }
    }
}

/// Queries all servers concurrently. `previous` holds each server's last status and its time, by
/// address; it's used to compute rates, and then updated.
async fn probe_all(
    targets: &[NamedServer],
    four_letter: &FourLetterClient,
    previous: &mut BTreeMap<String, (Instant, ProbedStatus)>,
) -> Vec<Row> {
    let results = targets.iter().map(|server| async move {
        let result = four_letter.probe(&server.address).await;
        (server, Instant::now(), result)
    });
    let results = join_all(results).await;
    let rows = results.into_iter().map(|(server, now, result)| {
        let before = previous.remove(&server.address);
        let rates = match (&result, &before) {
            (Ok(probed), Some((sampled_at, before))) => Rates::between(
                &before.status,
                &probed.status,
                now.duration_since(*sampled_at),
            ),
            _ => None,
        };
        if let Ok(probed) = &result {
            previous.insert(server.address.clone(), (now, probed.clone()));
        }
        let report = ServerReport::new(server.name.clone(), Some(server.address.clone()), result);
        Row { report, rates }
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refresh_interval_has_a_minimum() {
        assert_eq!(parse_interval("2s"), Ok(Duration::from_secs(2)));
        assert!(parse_interval("1ms").is_err() && parse_interval("x").is_err());
    }
}
