//! Starts, signals and stops the user's program (CMD in `roo lock PATH -- CMD` and similar
//! commands), along with its child processes.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use clap::Args;
use roo_units::parse_duration;
use rustix::process::{
    Pid, Signal, kill_process, kill_process_group, test_kill_process, test_kill_process_group,
};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep_until};

use super::watchdog::Watchdog;
use crate::failure::{Exit, Failure, Result};
use crate::signals::{self, SignalName};

/// How often to check whether a signalled process group has exited. Polling is necessary because
/// the system only reports the exit of our direct children.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

// What to run and how to stop it. (No doc comment: clap would show it as the description of each
// command.)
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Program")]
pub(super) struct ProgramArguments {
    /// Signal that stops CMD: TERM, INT, HUP, QUIT, USR1, USR2, ALRM or KILL
    #[arg(long, value_name = "SIGNAL", default_value = "TERM", value_parser = signals::parse)]
    pub(super) signal: SignalName,
    /// How long CMD may take to end after the signal before it is killed; at most half of the
    /// session timeout if the session is about to expire
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    pub(super) grace: Duration,
    /// Exit code for failures of roo itself, instead of 1, 3, 4 and 124
    #[arg(long, value_name = "CODE")]
    pub(super) failure_code: Option<u8>,
    /// Program to run, with its arguments
    #[arg(last = true, value_name = "CMD")]
    pub(super) command: Vec<OsString>,
}

/// The processes that get the signals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The program and all processes that it has started.
    Group(Pid),
    /// Only the program, because it's in the same process group as `roo`.
    Single(Pid),
}

impl Target {
    /// Sends a signal, ignoring processes that have ended.
    pub(super) fn send(self, signal: Signal) {
        let _ = match self {
            Self::Group(pid) => kill_process_group(pid, signal),
            Self::Single(pid) => kill_process(pid, signal),
        };
    }

    fn is_alive(self) -> bool {
        let tested = match self {
            Self::Group(pid) => test_kill_process_group(pid),
            Self::Single(pid) => test_kill_process(pid),
        };
        tested != Err(rustix::io::Errno::SRCH)
    }

    /// Sends the signal, then KILL if the target hasn't ended after `grace`.
    pub(super) async fn stop(self, signal: Signal, grace: Duration) {
        let deadline = Instant::now() + grace;
        self.send(signal);
        // A suspended process handles the signal only after CONT.
        self.send(Signal::CONT);
        while self.is_alive() {
            if Instant::now() >= deadline {
                self.send(Signal::KILL);
                return;
            }
            sleep_until(deadline.min(Instant::now() + EXIT_POLL_INTERVAL)).await;
        }
    }
}

/// A running program. Dropping it kills the process.
#[derive(Debug)]
pub(super) struct Program {
    child: Child,
    target: Target,
    watchdog: Watchdog,
}

impl Program {
    /// Starts the program with these environment variables.
    ///
    /// # Errors
    /// With [`Exit::NoCommand`] if it doesn't exist, with [`Exit::CannotRun`] if it cannot be run.
    pub(super) fn start(
        arguments: &ProgramArguments,
        environment: &[(OsString, OsString)],
    ) -> Result<Self> {
        let Some((name, rest)) = arguments.command.split_first() else {
            return Err(Failure::usage("no program given; write it after --"));
        };
        let mut watchdog = Watchdog::start()?;
        let mut command = Command::new(name);
        command.args(rest).kill_on_drop(true);
        command.envs(environment.iter().map(|(name, value)| (name, value)));
        // In a process group of its own, the program couldn't read from the terminal or receive its
        // ctrl-C.
        let shares_our_group = io::stdin().is_terminal();
        if !shares_our_group {
            command.process_group(0);
        }
        let child = command
            .spawn()
            .map_err(|error| spawn_failure(name, &error))?;
        let pid = child
            .id()
            .and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let Some(pid) = pid else {
            return Err(Failure::failed("the program has no process id"));
        };
        let target = if shares_our_group {
            Target::Single(pid)
        } else {
            Target::Group(pid)
        };
        watchdog.watch(target, arguments.signal.0, arguments.grace);
        Ok(Self {
            child,
            target,
            watchdog,
        })
    }

    /// Waits until the program ends. Cancel-safe.
    pub(super) async fn wait(&mut self) -> ExitStatus {
        let status = match self.child.wait().await {
            Ok(status) => status,
            // This fails only if the process has already been waited for, so it has ended.
            Err(_) => ExitStatus::from_raw(0),
        };
        self.watchdog.dismiss();
        status
    }

    /// Forwards a signal that `roo` has received, unless the terminal has also sent it to the
    /// program.
    pub(super) fn forward_signal(&self, signal: SignalName) {
        let got_it_from_terminal =
            matches!(self.target, Target::Single(_)) && signal.is_from_a_terminal();
        if !got_it_from_terminal {
            self.target.send(signal.0);
        }
    }

    /// Stops the program and its child processes, and waits until it has ended.
    pub(super) async fn stop(&mut self, signal: SignalName, grace: Duration) -> ExitStatus {
        let target = self.target;
        let (status, ()) = tokio::join!(self.wait(), target.stop(signal.0, grace));
        status
    }
}

fn spawn_failure(name: &OsStr, error: &io::Error) -> Failure {
    let name = name.to_string_lossy();
    let exit = match error.kind() {
        ErrorKind::NotFound => Exit::NoCommand,
        _ => Exit::CannotRun,
    };
    Failure::new(exit, format!("cannot run {name:?}: {error}"))
}

/// The exit code for the program's exit status.
pub(super) fn exit_code(status: ExitStatus) -> u8 {
    let number = status
        .code()
        .or_else(|| status.signal().map(|signal| 128 + signal));
    number.and_then(|it| u8::try_from(it).ok()).unwrap_or(1)
}
