//! `roo watch`: prints the changes of a node or a subtree as they happen.
//!
//! By default, it uses a watch. `--list` and `--since` use RooKeeper's *change feed*, which returns
//! every change exactly once from the server's buffer of recent changes. A *position* is a point in
//! the feed from which a later command can resume.

use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use roo_client::feed::{Feed, Position};
use roo_client::{Client, Error, ErrorKind, EventKind, Node, WatchEnd, WatchMode, Zxid, subtree};
use roo_command::errors::{check_path, operation_failure};
use roo_command::failure::{Exit, Failure, Result};
use serde_json::{Map, Value};
use tokio::time::timeout;

use crate::shell::Shell;
use crate::shell::events::kind_name;
use crate::shell::format;

/// How often an idle change feed prints its position. Scripts resume from it with
/// `--since`, which fails once it has left the server's change buffer.
const POSITION_INTERVAL: Duration = Duration::from_secs(15);

/// Arguments of `roo watch`.
#[derive(Args, Debug)]
pub struct WatchArguments {
    /// Node to watch; it does not have to exist yet
    pub(super) path: String,
    /// Watch only the node itself and its list of children, not everything below it
    #[arg(long)]
    node: bool,
    /// Also print the node's data after the change
    #[arg(long)]
    value: bool,
    /// Exit after this many changes
    #[arg(long, value_name = "NUMBER")]
    count: Option<u64>,
    /// First print all nodes as they are at one zxid, then every later change exactly once
    #[arg(long, conflicts_with_all = ["node", "since"])]
    list: bool,
    /// Print every change after this position exactly once, including past changes
    #[arg(long, value_name = "POSITION", value_parser = parse_position, conflicts_with = "node")]
    since: Option<Position>,
}

fn parse_position(text: &str) -> Result<Position, &'static str> {
    text.parse()
        .map_err(|_| "expected a position printed by roo, such as 0x100000002-5c1e07a49be2d310")
}

/// One line of output.
#[derive(Default)]
struct Line<'a> {
    event: &'a str,
    path: &'a str,
    zxid: Option<Zxid>,
    /// Where a feed continues after this line. It includes the zxid.
    position: Option<Position>,
    node: Option<&'a Node>,
    /// Whether further changes of the same transaction follow.
    has_more: bool,
}

/// Prints changes until the session ends.
pub(super) async fn run(shell: &mut Shell, arguments: &WatchArguments) -> Result<()> {
    let path = arguments.path.as_str();
    check_path(path)?;
    let client = shell.client()?;
    if arguments.list || arguments.since.is_some() {
        return run_feed(shell, &client, arguments).await;
    }
    let mode = if arguments.node {
        WatchMode::Persistent
    } else {
        WatchMode::PersistentRecursive
    };
    let watch = client.watch(path, mode).await;
    let mut watch = watch.map_err(|error| match error.kind() {
        ErrorKind::Unimplemented => Failure::failed(
            "the server is older than 3.6 and has no persistent watches; in the shell, use get -w or ls -w",
        ),
        _ => operation_failure(&error, path),
    })?;
    let mut remaining = arguments.count;
    while remaining != Some(0) {
        let Some(event) = watch.next().await else {
            let why = watch.end().unwrap_or(WatchEnd::Closed);
            return Err(Failure::new(Exit::Lost, format!("{why}: {path}")));
        };
        if event.kind != EventKind::Gap
            && let Some(remaining) = &mut remaining
        {
            *remaining -= 1;
        }
        let has_value = matches!(event.kind, EventKind::Created | EventKind::DataChanged);
        let node = if arguments.value && has_value {
            // The node may be deleted already, or unreadable for us; print the event anyway.
            client.get(&event.path).await.ok()
        } else {
            None
        };
        let line = Line {
            event: kind_name(event.kind).unwrap_or("Gap"),
            path: &event.path,
            zxid: event.zxid,
            position: None,
            node: node.as_ref(),
            has_more: false,
        };
        line.print(shell)?;
        shell.out.flush()?;
    }
    Ok(())
}

/// Prints the change feed. `--count` never ends the output in the middle of a transaction.
async fn run_feed(shell: &mut Shell, client: &Client, arguments: &WatchArguments) -> Result<()> {
    let path = arguments.path.as_str();
    let mut feed = match arguments.since {
        Some(position) => Feed::since(client, path, position),
        None => print_nodes(shell, client, arguments).await?,
    };
    let mut remaining = arguments.count;
    while remaining != Some(0) {
        let before = feed.position();
        let failed = |error| feed_failed(&error, Some(before));
        let Ok(next) = timeout(POSITION_INTERVAL, feed.next()).await else {
            if feed.position() != before {
                print_position(shell, path, &feed)?;
            }
            continue;
        };
        let transaction = next.map_err(failed)?;
        for (index, change) in transaction.changes.iter().enumerate() {
            let line = Line {
                event: kind_name(change.kind).unwrap_or_default(),
                path: &change.path,
                zxid: Some(transaction.position.zxid),
                position: Some(transaction.position),
                node: change.node.as_ref().filter(|_| arguments.value),
                has_more: index + 1 < transaction.changes.len(),
            };
            line.print(shell)?;
            remaining = remaining.map(|remaining| remaining.saturating_sub(1));
        }
        shell.out.flush()?;
    }
    Ok(())
}

/// Prints all nodes as of one zxid, and returns the feed of the changes after it.
async fn print_nodes(
    shell: &mut Shell,
    client: &Client,
    arguments: &WatchArguments,
) -> Result<Feed> {
    let listed = subtree::snapshot(client, &arguments.path).await;
    let (nodes, feed) = listed.map_err(|error| feed_failed(&error, None))?;
    for (path, node) in &nodes {
        let line = Line {
            event: "Node",
            path,
            node: arguments.value.then_some(node),
            ..Line::default()
        };
        line.print(shell)?;
    }
    print_position(shell, &arguments.path, &feed)?;
    Ok(feed)
}

fn print_position(shell: &mut Shell, path: &str, feed: &Feed) -> Result<()> {
    let line = Line {
        event: "Position",
        path,
        zxid: Some(feed.position().zxid),
        position: Some(feed.position()),
        ..Line::default()
    };
    line.print(shell)?;
    shell.out.flush()
}

fn feed_failed(error: &Error, position: Option<Position>) -> Failure {
    match (error.kind(), position) {
        (ErrorKind::Unimplemented, _) => Failure::failed(
            "the server has no change feed, which --list and --since require: it's Apache \
             ZooKeeper, or changeHistoryBytes is 0",
        ),
        (ErrorKind::HistoryGone, Some(position)) => Failure::failed(format!(
            "the position {position} is no longer available: it's older than the server's \
             history, or a restore has undone it; start again with --list"
        )),
        (_, Some(position)) if error.session_lost() => Failure::new(
            Exit::Lost,
            format!("{error}; continue with --since {position}"),
        ),
        _ => operation_failure(error, error.path().unwrap_or_default()),
    }
}

impl Line<'_> {
    fn print(&self, shell: &mut Shell) -> Result<()> {
        let Self { event, path, .. } = *self;
        let time = Timestamp::now().to_string();
        if shell.out.json {
            let mut object = Map::new();
            object.insert("time".to_owned(), time.into());
            object.insert("event".to_owned(), event.into());
            object.insert("path".to_owned(), path.into());
            if let Some(zxid) = self.zxid {
                object.insert("zxid".to_owned(), zxid.to_string().into());
            }
            if let Some(position) = self.position {
                object.insert("position".to_owned(), position.to_string().into());
            }
            if self.has_more {
                object.insert("more".to_owned(), true.into());
            }
            if let Some(node) = self.node {
                format::put_data(&mut object, node.value());
                object.insert("version".to_owned(), node.stat.version.into());
            }
            return shell.out.json(&Value::Object(object));
        }
        let at = match (self.position, self.zxid) {
            (Some(position), _) => format!(" {position}"),
            (None, Some(zxid)) => format!(" {zxid}"),
            (None, None) => String::new(),
        };
        let more = if self.has_more { " +" } else { "" };
        shell.out.line(format!("{time} {event} {path}{at}{more}"))?;
        match self.node {
            Some(node) => shell.out.data(&node.data),
            None => Ok(()),
        }
    }
}
