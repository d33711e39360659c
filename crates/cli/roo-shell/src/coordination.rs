//! Locks, elections, counters, barriers and groups for scripts. The commands are thin wrappers
//! around the recipes of `roo-client`, and can run a program while they hold a lock, lead, or are a
//! member of a group.
//!
//! Reading order: `job` runs the program under a `watchdog` process, which finds and signals its
//! `processes`; `contender` is shared by `lock` and `elect`; then there is one file per command.

mod barrier;
mod contender;
mod counter;
mod elect;
mod group;
mod job;
mod lock;
mod processes;
mod wait_for;
mod watchdog;

use std::time::Duration;

use clap::Subcommand;
use roo_client::Client;
use roo_command::connect::{self, ConnectArguments, Sessions};
use roo_command::failure::{Exit, Failure, Result};
use roo_command::terminal;

use crate::signals::Signals;

/// How long to wait for the server when closing the session, and at least when releasing a lock.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The last part of the help of every command that runs a program.
macro_rules! help {
    ($examples:literal) => {
        concat!(
            "Examples:\n",
            $examples,
            "

Exit codes: that of CMD, or 128+N if signal N ended it. If roo itself fails, it prints one line that \
begins with \"roo:\" and exits with
  1    a server rejected the request: no permission, invalid path
  2    invalid arguments
  3    no server could be reached
  4    the session was lost or about to expire, and CMD was stopped
  124  --timeout expired; CMD was not run
  126  CMD cannot be executed
  127  CMD was not found
  128+N  signal N arrived before CMD was run
Use --failure-code to replace 1, 3, 4 and 124 with a code that CMD does not use.

The job is CMD and every process that it starts, including daemons; roo ends when the last of \
them has. INT, TERM, HUP, QUIT, USR1 and USR2 are forwarded to all of them. To stop the job, roo \
sends them --signal, and KILL after --grace. It does that early enough for the job to be gone \
before the session can expire, even if roo itself is killed or suspended. The job of `roo group` \
ends with CMD, and is not stopped when its session is lost."
        )
    };
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Coordination {
    /// Run a program while holding a lock.
    ///
    /// Waits for the lock at PATH, runs CMD, and releases the lock when CMD ends. Waiting clients
    /// get the lock in the order in which they asked. PATH is created if it does not exist. The
    /// lock is compatible with Curator's InterProcessMutex, so Java programs can use it too.
    ///
    /// If the whole host is paused for longer than the session timeout, CMD outlives the
    /// lock. If that could do harm, use --fencing-env: it gives CMD a number that is higher for
    /// each new holder, so that the system CMD writes to can reject lower ones.
    #[command(after_help = help!("  roo lock /locks/backup -- /usr/local/bin/backup --full
  roo lock /locks/backup --timeout 0 -- backup || echo 'already running'
  roo lock /locks/ledger --fencing-env TOKEN -- sh -c 'write --token $TOKEN'
  roo lock /locks/deploy --signal INT --grace 10s -- deploy
  roo lock /locks/deploy --list"))]
    Lock(contender::ContenderArguments),
    /// Run a program while this process is the elected leader.
    ///
    /// Takes part in the election at PATH, runs CMD as soon as it leads, and resigns when CMD ends.
    /// With --again it then takes part again, until it gets a signal. A leader that is asked to
    /// hand over (--hand-over, or Curator's Revoker) stops CMD and then resigns. Compatible with
    /// Curator's LeaderLatch.
    #[command(after_help = help!("  roo elect /leaders/scheduler -- scheduler
  roo elect /leaders/scheduler --id \"$HOSTNAME\" --again -- scheduler
  roo elect /leaders/scheduler --fencing-env TOKEN -- sh -c 'run --term $TOKEN'
  roo elect /leaders/scheduler --list       list all candidates, leader first
  roo elect /leaders/scheduler --hand-over  ask the leader to resign"))]
    Elect(elect::ElectArguments),
    /// Read or change a shared counter.
    ///
    /// Prints the value at PATH, after the change if there is one: +N adds, -N subtracts, =N sets.
    /// A counter that does not exist is 0. If the command succeeds, the change was made exactly
    /// once, even if connections were lost. If it fails with exit code 4, the message says whether
    /// the change may have been made.
    #[command(after_help = "Examples:
  roo counter /counters/builds            prints the value
  build=$(roo counter /counters/builds +1)
  roo counter /counters/free -1
  roo counter /counters/free =100
  roo counter /counters/orders +1 --writer host-1 --change order-4711
                                          counts once, however often it is run

Exit codes: 0 done, 1 rejected or out of range, 2 invalid arguments, 3 no server could be reached, \
4 connection or session lost.")]
    Counter(counter::CounterArguments),
    /// Start and finish together with other processes.
    ///
    /// Waits at the barrier at PATH until --size processes have arrived, runs CMD if there is one,
    /// and waits again until all of them have finished or lost their sessions. Compatible with
    /// Curator's DistributedDoubleBarrier.
    #[command(after_help = help!("  roo barrier /barriers/start --size 3
  roo barrier /barriers/load --size 3 --timeout 5m -- load-test --for 60s"))]
    Barrier(barrier::BarrierArguments),
    /// Join or list a group of processes.
    ///
    /// Creates an ephemeral node NAME below PATH, runs CMD, and deletes the node when CMD ends.
    /// If the session is lost, CMD keeps running, and is registered again when the servers are back.
    /// Without NAME and CMD, lists the members. Compatible with Curator's GroupMember.
    #[command(after_help = help!("  roo group /services/search \"$HOSTNAME\" --data 10.0.0.1:8080 -- search-server
  roo group /services/search                list the members with their data
  roo group /services/search --json | jq -r .id"))]
    Group(group::GroupArguments),
    /// Wait until a node exists, has a value, or is deleted.
    ///
    /// Returns immediately if that is already the case. A state that lasts only for a moment can be
    /// missed. Waits for the servers if they are down.
    #[command(after_help = "Examples:
  roo wait-for /app/ready && start-app
  roo wait-for /app/state --value green --timeout 5m || exit 1
  roo wait-for /locks/maintenance --gone

Exit codes: 0 the condition holds, 1 rejected by the server, 2 invalid arguments, 3 no server could be \
reached, 124 --timeout expired, 128+N ended by signal N.")]
    WaitFor(wait_for::WaitForArguments),
    #[command(name = processes::WATCHDOG, hide = true)]
    Watchdog,
}

/// Runs one of the commands.
pub fn run(command: Coordination, global_options: &ConnectArguments) -> Result<()> {
    match command {
        Coordination::Lock(args) => {
            with_failure_code(args.program.failure_code, lock::run(args, global_options))
        }
        Coordination::Elect(args) => with_failure_code(
            args.contender.program.failure_code,
            elect::run(args, global_options),
        ),
        Coordination::Barrier(args) => with_failure_code(
            args.program.failure_code,
            barrier::run(args, global_options),
        ),
        Coordination::Group(args) => {
            with_failure_code(args.program.failure_code, group::run(args, global_options))
        }
        Coordination::Counter(args) => connect::block_on(counter::run(args, global_options)),
        Coordination::WaitFor(args) => connect::block_on(wait_for::run(args, global_options)),
        Coordination::Watchdog => watchdog::run(),
    }
}

/// Runs a command whose own failures get the exit code of `--failure-code`.
fn with_failure_code(code: Option<u8>, command: impl Future<Output = Result<()>>) -> Result<()> {
    connect::block_on(command).map_err(|mut failure| {
        if let Exit::Failed | Exit::NoConnection | Exit::Lost | Exit::TimedOut = failure.exit {
            failure.exit = code.map_or(failure.exit, Exit::Code);
        }
        failure
    })
}

/// Waits for `work` until the timeout or a signal. `label` names the operation in the error
/// message.
async fn wait_interruptibly<T, E: Into<Failure>>(
    label: &str,
    timeout: Option<Duration>,
    signals: &mut Signals,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T> {
    let timer = async {
        match timeout {
            Some(timeout) => tokio::time::sleep(timeout).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        signal = signals.next() => Err(Failure::new(Exit::Signal(signal.code()), "")),
        result = work => result.map_err(Into::into),
        () = timer => Err(timed_out(label, timeout.unwrap_or_default())),
    }
}

fn timed_out(label: &str, timeout: Duration) -> Failure {
    Failure::new(
        Exit::TimedOut,
        format!("{label}: timed out after {timeout:?}"),
    )
}

/// Opens the next session of a command that waits for the servers, unless a signal comes first.
async fn open_session(sessions: &mut Sessions<'_>, signals: &mut Signals) -> Result<Client> {
    wait_interruptibly("connect", None, signals, sessions.open()).await
}

/// Opens a session, runs `work` in it, and closes it.
async fn in_session<T>(
    arguments: &ConnectArguments,
    work: impl AsyncFnOnce(&Client, &mut Signals) -> Result<T>,
) -> Result<T> {
    let mut signals = Signals::listen()?;
    let client = wait_interruptibly("connect", None, &mut signals, arguments.connect()).await?;
    let result = work(&client, &mut signals).await;
    close(&client).await;
    result
}

/// Releases a lock or membership, with a short timeout. If that fails, prints that it's only released
/// when the session expires.
async fn release(label: &str, client: &Client, work: impl Future<Output = roo_client::Result<()>>) {
    // If the server hangs, the client needs some of this time to move to another one.
    let timeout = CLOSE_TIMEOUT.max(client.session_timeout() / 4);
    match tokio::time::timeout(timeout, work).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) if error.session_lost() => {}
        _ => terminal::print_stderr(format_args!(
            "roo: {label}: no server answers; it will be released when the session expires, in about \
             {:?}",
            client.session_timeout()
        )),
    }
}

/// Closes the session, which releases everything that it holds.
async fn close(client: &Client) {
    if !client.state().is_connected() {
        return;
    }
    // If the session cannot be closed, it will expire.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, client.close()).await;
}
