//! The options and the `--list` output that `roo lock` and `roo elect` share. A *contender* is a
//! process that holds the lock or the leadership, or waits in the queue for it.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::Args;
use roo_client::internals::inspect::{Claim, Entry, LockState, Recipe, directories};
use roo_client::recipes::LockGuard;
use roo_client::{Client, ErrorKind};
use roo_command::connect::ConnectArguments;
use roo_command::failure::{Exit, Failure, Result};
use roo_command::output::Output;
use roo_command::terminal;
use roo_proto::path::join;
use roo_units::parse_duration;
use serde_json::json;

use super::job::ProgramArguments;
use crate::signals::Signals;

/// How long a contender at a terminal waits before it says whom it waits for.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(200);

// No doc comment: clap would show it as the description of each command.
#[derive(Args, Debug)]
pub struct ContenderArguments {
    /// Node of the lock or election
    pub(super) path: String,
    /// How long to wait; 0 means only if it is free right now
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Pass the fencing token (for elect, the leader's term) to CMD in this environment variable: a
    /// number that is higher for each new holder
    #[arg(long, value_name = "VAR", value_parser = parse_variable)]
    fencing_env: Option<OsString>,
    /// Name that --list shows for this process [default: host name and process ID]
    #[arg(long, value_name = "NAME", default_value_t = default_id(), hide_default_value = true)]
    pub(super) id: String,
    /// List the holder or leader and those waiting, in order, instead of running a program
    #[arg(long, conflicts_with = "command")]
    pub(super) list: bool,
    /// With --list, print one JSON object per line
    #[arg(long, requires = "list")]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) program: ProgramArguments,
    #[command(flatten)]
    pub(super) connect: ConnectArguments,
}

impl ContenderArguments {
    /// Whether to wait if another contender is ahead.
    pub(super) fn may_wait(&self) -> bool {
        self.timeout != Some(Duration::ZERO)
    }

    /// Waits for `acquire` until `--timeout` or a signal. It returns `None` if it may not wait.
    pub(super) async fn wait(
        &self,
        label: &str,
        client: &Client,
        signals: &mut Signals,
        acquire: impl Future<Output = roo_client::Result<Option<LockGuard>>>,
    ) -> Result<LockGuard> {
        let acquire = async {
            tokio::select! {
                biased;
                guard = acquire => guard,
                never = announce_holders(label, client, &self.path) => match never {},
            }
        };
        let timeout = self.timeout.filter(|_| self.may_wait());
        let guard = super::wait_interruptibly(label, timeout, signals, acquire).await?;
        let text = || format!("{label}: another client holds the lock");
        guard.ok_or_else(|| Failure::new(Exit::TimedOut, text()))
    }

    /// The environment variable with the *fencing token*, if the user has named one: a number that
    /// is higher for each new holder. It's decimal, so that shell scripts can compare it.
    pub(super) fn fencing_variable(&self, guard: &LockGuard) -> Option<(OsString, OsString)> {
        let token = guard.fencing_token().0.to_string();
        Some((self.fencing_env.clone()?, token.into()))
    }
}

/// Tells a user at a terminal who holds the lock at `path`, and then waits forever.
async fn announce_holders(label: &str, client: &Client, path: &str) -> std::convert::Infallible {
    if io::stderr().is_terminal() {
        tokio::time::sleep(ANNOUNCE_AFTER).await;
        // If this fails, so does the attempt to get the lock.
        let queue = LockState::of(read(client, path).await.unwrap_or_default());
        let others = queue.holders.iter();
        let others = others.filter(|entry| entry.session != client.session_id().0);
        let names: Vec<String> = others.map(name).collect();
        if !names.is_empty() {
            let names = roo_units::list(&names, "and");
            terminal::print_stderr(format_args!("roo: {label}: held by {names}; waiting"));
        }
    }
    std::future::pending().await
}

/// A contender's id for a terminal, or else its session.
fn name(entry: &Entry<(String, String)>) -> String {
    match entry.value.1.as_str() {
        "" => format!("{:#x}", entry.session),
        id => terminal::escape(id).to_string(),
    }
}

/// Parses the name of an environment variable.
fn parse_variable(text: &str) -> Result<OsString, String> {
    if text.is_empty() || text.contains(['=', '\0']) {
        return Err(format!("{text:?} is not a valid variable name"));
    }
    Ok(text.into())
}

/// The host name and the process id.
fn default_id() -> String {
    let host = rustix::system::uname();
    let host = host.nodename().to_string_lossy().into_owned();
    format!("{host}:{}", std::process::id())
}

/// Prints who holds the lock, election or semaphore at a path, and then who waits, in order.
pub(super) async fn list(client: &Client, path: &str, out: &mut Output) -> Result<()> {
    let queue = LockState::of(read(client, path).await?);
    let holders = queue.holders.iter().map(|entry| (entry, true));
    let all = holders.chain(queue.waiting.iter().map(|entry| (entry, false)));
    for (entry, holds) in all {
        let mode = queue.mode(entry);
        let state = match (mode, holds) {
            (Some(mode), true) => format!("holding {mode:<5}"),
            (Some(mode), false) => format!("waiting {mode:<5}"),
            (None, true) if queue.recipe == Recipe::Election => "leading".to_owned(),
            (None, true) => "holding".to_owned(),
            (None, false) => "waiting".to_owned(),
        };
        let (node, id) = &entry.value;
        let session = format!("{:#x}", entry.session);
        let object = json!({
            "id": id,
            "holds": holds,
            "recipe": queue.recipe.name(),
            "mode": mode,
            "path": node,
            "token": entry.czxid,
            "session": session,
        });
        out.result(format!("{state}  {}", name(entry)), &object)?;
    }
    Ok(())
}

/// Reads the contenders for the lock at `path`. Each entry's value is (node path, contender's id).
async fn read(client: &Client, path: &str) -> Result<Vec<Entry<(String, String)>>> {
    client.sync(path).await?;
    let mut listings = Vec::new();
    for directory in directories(path) {
        match client.children(&directory).await {
            Ok(children) => listings.push((directory, children.names)),
            Err(error) if *error.kind() == ErrorKind::NoNode => {}
            Err(error) => return Err(error.into()),
        }
    }
    let exists = |path: &str| listings.iter().any(|(directory, _)| directory == path);
    let mut entries = Vec::new();
    for (directory, names) in &listings {
        for node in names.iter().map(|name| join(directory, name)) {
            let claim = Claim::of_path(&node, exists);
            // Keep nodes that compete for the lock at `path`, or are its direct children.
            let Some((_, claim)) = claim.filter(|(lock, _)| *lock == path || directory == path)
            else {
                continue;
            };
            match client.get(&node).await {
                Ok(found) => entries.push(Entry {
                    claim,
                    session: found.stat.ephemeral_owner,
                    czxid: found.stat.czxid,
                    value: (node, String::from_utf8_lossy(&found.data).into_owned()),
                }),
                Err(error) if *error.kind() == ErrorKind::NoNode => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(entries)
}
