//! Runs a *job* for `roo lock` and the similar commands: the user's program (CMD), and all
//! processes that it starts. A [watchdog](super::watchdog) is their parent, and stops them.

use std::ffi::OsString;
use std::future::pending;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use clap::Args;
use roo_client::recipes::Lost;
use roo_client::{Client, SessionLease};
use roo_command::failure::{Exit, Failure, Result};
use roo_command::terminal;
use roo_os::process::Descendant;
use roo_units::parse_duration;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, waitpid};

use super::processes::{pid, send_outside};
use super::watchdog::{self, Channel, Order, POLL_INTERVAL, Report, Start};
use crate::signals::{self, SignalName, Signals};

/// The grace period if the user gives none, and the session's timeout is long enough.
const DEFAULT_GRACE: Duration = Duration::from_secs(5);

// What to run and how to stop it. (No doc comment: clap would show it as the description of each
// command.)
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Program")]
pub(super) struct ProgramArguments {
    /// Signal that stops CMD: TERM, INT, HUP, QUIT, USR1, USR2, ALRM or KILL
    #[arg(long, value_name = "SIGNAL", default_value = "TERM", value_parser = signals::parse)]
    signal: SignalName,
    /// How long CMD may take to end after the signal before it is killed; at most a third of the
    /// session timeout [default: 5s, or a sixth of the session timeout if that is less]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    grace: Option<Duration>,
    /// Exit code for failures of roo itself, instead of 1, 3, 4 and 124
    #[arg(long, value_name = "CODE")]
    pub(super) failure_code: Option<u8>,
    /// Program to run, with its arguments
    #[arg(last = true, value_name = "CMD")]
    pub(super) command: Vec<OsString>,
}

/// A job that hasn't started yet.
#[derive(Debug)]
pub(super) struct Job<'a> {
    /// The command and its path, for messages.
    label: &'a str,
    arguments: &'a ProgramArguments,
    grace: Duration,
    /// An additional environment variable.
    pub(super) variable: Option<(OsString, OsString)>,
}

/// Why a job must stop.
#[derive(Debug)]
pub(super) enum Stop {
    /// The lock or leadership is lost.
    Lost(Lost),
    /// Another client or the user has asked for it.
    Requested,
}

impl<'a> Job<'a> {
    /// A job that doesn't depend on a session, and ends with its program.
    pub(super) fn new(label: &'a str, arguments: &'a ProgramArguments) -> Self {
        Self {
            label,
            arguments,
            grace: arguments.grace.unwrap_or(DEFAULT_GRACE),
            variable: None,
        }
    }

    /// A job that must be gone before the session of `client` can expire.
    ///
    /// # Errors
    /// If the grace period leaves no time to reach another server. More than half of the session's
    /// timeout is left when a server stops answering, and a move takes up to a fifth.
    pub(super) fn in_session(
        label: &'a str,
        arguments: &'a ProgramArguments,
        client: &Client,
    ) -> Result<Self> {
        let timeout = client.session_timeout();
        let grace = arguments.grace.unwrap_or(DEFAULT_GRACE.min(timeout / 6));
        let needed = grace.saturating_mul(3);
        if needed > timeout {
            return Err(Failure::usage(format!(
                "{label}: --grace {grace:?} needs a session timeout of {needed:?}, but the servers \
                 have granted {timeout:?}; use a shorter grace period, or raise --session-timeout, \
                 and if necessary maxSessionTimeout on the servers"
            )));
        }
        Ok(Self {
            grace,
            ..Self::new(label, arguments)
        })
    }

    /// Runs the job until its last process has ended. It's stopped when `stop` completes, and in
    /// time to be gone when `lease` ends. Returns the program's exit code, or 128 plus the signal that
    /// ended it.
    ///
    /// # Errors
    /// If the program can't be started; with [`Exit::Lost`] if it was stopped because of a loss.
    pub(super) async fn run(
        self,
        lease: Option<&SessionLease>,
        stop: impl Future<Output = Stop>,
        signals: &mut Signals,
    ) -> Result<u8> {
        let mut deadline = lease.map(SessionLease::deadline);
        // If the watchdog is killed, its children become ours. Those that we have inherited from a
        // shell, such as the `tee` in `> >(tee log)`, aren't part of the job.
        let adopts_orphans = roo_os::process::adopt_orphans();
        let strangers = roo_os::process::descendants(&[]);
        let (mut watchdog, mut channel) = self.start(deadline).await?;
        let (mut stop, mut reason, mut program) = (pin!(stop), None, None);
        let mut is_lingering = false;
        let report = loop {
            let order = tokio::select! {
                biased;
                signal = signals.next() => match is_lingering && signal.is_from_the_keyboard() {
                    // A shell makes its background processes ignore Ctrl-C.
                    true => {
                        reason.get_or_insert(Stop::Requested);
                        Order::Stop
                    }
                    false => forward(signal),
                },
                report = channel.receive() => match report {
                    Some(Report::Started(id)) => {
                        program = pid(id);
                        continue;
                    }
                    Some(Report::Remaining(pids)) => {
                        is_lingering = true;
                        self.report_remaining(&pids);
                        continue;
                    }
                    Some(Report::Survivors(pids)) => {
                        self.report_survivors(&pids);
                        continue;
                    }
                    report => break report,
                },
                next = next_deadline(lease, deadline) => {
                    deadline = Some(next);
                    Order::Deadline(on_machine_clock(next))
                }
                why = &mut stop, if reason.is_none() => {
                    reason = Some(why);
                    Order::Stop
                }
            };
            channel.send(&order).await;
            if let Some(watchdog) = watchdog.id().and_then(pid) {
                // Somebody may have suspended it.
                let _ = kill_process(watchdog, Signal::CONT);
            }
        };
        let _ = watchdog.wait().await;
        if report.is_none() {
            kill_job(program.filter(|_| !adopts_orphans), &strangers).await;
        }
        self.outcome(report, reason)
    }

    async fn start(&self, deadline: Option<Instant>) -> Result<(tokio::process::Child, Channel)> {
        let spawned = watchdog::spawn(self.variable.clone());
        let (watchdog, mut channel) =
            spawned.map_err(Failure::context("cannot start the watchdog"))?;
        let start = Start {
            command: self.arguments.command.clone(),
            signal: self.arguments.signal,
            grace: self.grace,
            deadline: deadline.map(on_machine_clock),
        };
        channel.send(&start).await;
        Ok((watchdog, channel))
    }

    /// The exit code for the watchdog's last report, if the job was ordered to stop for `reason`.
    fn outcome(&self, report: Option<Report>, reason: Option<Stop>) -> Result<u8> {
        let label = self.label;
        let lost = |lost: &Lost, consequence: &str| {
            let text = format!("{label}: {}; {consequence}", describe(lost));
            Err(Failure::new(Exit::Lost, text))
        };
        match report {
            Some(Report::Ended {
                status,
                was_stopped,
            }) => match reason.unwrap_or(Stop::Lost(Lost::InDoubt)) {
                Stop::Lost(why) if was_stopped => lost(&why, "the program was stopped"),
                _ => Ok(exit_code(ExitStatus::from_raw(status))),
            },
            Some(Report::TooLate) => lost(&Lost::InDoubt, "the program was not run"),
            Some(Report::CannotRun { is_missing, error }) => {
                let exit = match is_missing {
                    true => Exit::NoCommand,
                    false => Exit::CannotRun,
                };
                let name = self.arguments.command.first().cloned().unwrap_or_default();
                let name = name.to_string_lossy();
                Err(Failure::new(exit, format!("cannot run {name:?}: {error}")))
            }
            _ => Err(Failure::failed(format!(
                "{label}: the watchdog process has died, so the job's remaining processes were killed"
            ))),
        }
    }

    fn report_remaining(&self, pids: &[u32]) {
        terminal::print_stderr(format_args!(
            "roo: {}: the program has ended; waiting for the processes that it started: {pids:?}",
            self.label
        ));
    }

    fn report_survivors(&self, pids: &[u32]) {
        terminal::print_stderr(format_args!(
            "roo: {}: the job must stop, but these processes cannot be killed, and still run: \
             {pids:?}; they belong to another user or hang in the kernel; waiting for them",
            self.label
        ));
    }
}

/// The order to pass on a signal that `roo` has received.
fn forward(signal: SignalName) -> Order {
    // After a hangup, standard input is no longer a terminal.
    let is_hangup = signal.0 == Signal::HUP && !io::stdin().is_terminal();
    let is_from_terminal =
        signal.is_from_the_keyboard() || is_hangup && !roo_os::process::leads_session();
    Order::Forward {
        signal,
        is_from_terminal,
    }
}

/// Waits until the lease ends at another time than `deadline`; forever if it never will.
async fn next_deadline(lease: Option<&SessionLease>, deadline: Option<Instant>) -> Instant {
    if let Some((lease, deadline)) = lease.zip(deadline)
        && let Ok(next) = lease.changed(deadline).await
    {
        return next;
    }
    pending().await
}

/// Converts a deadline for another process. A pause between the two clocks only makes it earlier.
fn on_machine_clock(deadline: Instant) -> Duration {
    roo_os::timer::now() + deadline.saturating_duration_since(Instant::now())
}

/// Kills the descendants of this process, except for `strangers` and theirs, and waits for them.
/// Where descendants can't be listed, only the group of `program` is known.
async fn kill_job(program: Option<Pid>, strangers: &[Descendant]) {
    if let Some(program) = program {
        // At a terminal, the program has no group of its own.
        let _ = kill_process_group(program, Signal::KILL)
            .or_else(|_| kill_process(program, Signal::KILL));
    }
    let strangers = Vec::from_iter(strangers.iter().map(|it| it.pid));
    loop {
        let left = roo_os::process::descendants(&strangers);
        if left.is_empty() {
            return;
        }
        send_outside(&left, None, Signal::KILL);
        tokio::time::sleep(POLL_INTERVAL).await;
        for pid in left.iter().filter_map(|it| pid(it.pid)) {
            // This fails for a process whose parent is still alive.
            let _ = waitpid(Some(pid), WaitOptions::NOHANG);
        }
    }
}

pub(super) fn describe(lost: &Lost) -> String {
    match lost {
        Lost::Session => "the session was lost".to_owned(),
        Lost::InDoubt => "no quorum has confirmed the session in time".to_owned(),
        Lost::Deleted => "another client deleted its ephemeral node".to_owned(),
        Lost::Closed => "the client was closed".to_owned(),
        Lost::Unknown(error) => format!("cannot check whether it is still held: {error}"),
        other => format!("it was lost: {other:?}"),
    }
}

/// The exit code for the program's exit status.
fn exit_code(status: ExitStatus) -> u8 {
    let number = status
        .code()
        .or_else(|| status.signal().map(|signal| 128 + signal));
    number.and_then(|it| u8::try_from(it).ok()).unwrap_or(1)
}
