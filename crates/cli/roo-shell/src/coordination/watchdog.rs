//! The *watchdog*, a process between `roo` and the program of a job. It starts the program, adopts
//! its orphans, and ends when the last of them has.
//!
//! `roo` tells it by when the job must be gone, and moves that deadline with each change of the
//! session's lease. So the job is stopped in time even if `roo` is suspended or killed. If the
//! watchdog is killed too, the kernel kills the program.
//!
//! The watchdog's standard input is a socket to `roo`. Its first byte comes with the descriptor for
//! the program's standard input; then both sides send JSON objects, one per line.

use std::ffi::OsString;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut, IsTerminal as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream as BlockingStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use roo_command::connect;
use roo_command::failure::{Failure, Result};
use roo_os::timer::now;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Pid, Signal};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::signal::unix::{SignalKind, signal};

use super::processes::{ProcessGroup, Processes, WATCHDOG};
use crate::signals::{SignalName, Signals};

/// How often to look at processes whose end causes no SIGCHLD, and to repeat KILL for those that
/// were forked meanwhile.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long after the program's end, or after KILL, the processes that remain are reported.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// The first message to the watchdog.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Start {
    /// The program and its arguments.
    pub command: Vec<OsString>,
    /// The signal that asks the job to stop.
    pub signal: SignalName,
    /// The time between that signal and KILL.
    pub grace: Duration,
    /// By when the job must be gone, on the machine's monotonic clock. A job without a deadline
    /// excludes nobody, so it ends with its program.
    pub deadline: Option<Duration>,
}

/// A later message to the watchdog.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// A new [`Start::deadline`].
    Deadline(Duration),
    /// Pass on this signal, which `roo` has received.
    Forward {
        signal: SignalName,
        is_from_terminal: bool,
    },
    /// Stop the job.
    Stop,
}

/// A message from the watchdog.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The program runs, with this process id.
    Started(u32),
    /// The program couldn't be started.
    CannotRun { is_missing: bool, error: String },
    /// The program wasn't started, because the deadline leaves no time for the grace period.
    TooLate,
    /// The program has ended, but these processes of the job still run.
    Remaining(Vec<u32>),
    /// These processes have survived KILL: they belong to another user, or hang in the kernel.
    Survivors(Vec<u32>),
    /// All processes have ended.
    Ended {
        /// The program's wait status.
        status: i32,
        /// Whether the watchdog has stopped the job.
        was_stopped: bool,
    },
}

/// One end of the socket between `roo` and the watchdog.
#[derive(Debug)]
pub(super) struct Channel {
    lines: Lines<BufReader<OwnedReadHalf>>,
    writer: OwnedWriteHalf,
}

impl Channel {
    fn new(socket: BlockingStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let (reader, writer) = UnixStream::from_std(socket)?.into_split();
        let lines = BufReader::new(reader).lines();
        Ok(Self { lines, writer })
    }

    /// Sends a message. If the other side is gone, [`Self::receive`] says so.
    pub(super) async fn send(&mut self, message: &impl Serialize) {
        let mut line = serde_json::to_vec(message).unwrap_or_default();
        line.push(b'\n');
        let _ = self.writer.write_all(&line).await;
    }

    /// The next message; `None` if the other side is gone. Cancel-safe.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.lines.next_line().await.ok()??).ok()
    }
}

/// Starts a watchdog, whose program will get these environment variables and our standard input.
pub(super) fn spawn(
    environment: Option<(OsString, OsString)>,
) -> io::Result<(tokio::process::Child, Channel)> {
    let (ours, theirs) = BlockingStream::pair()?;
    let stdin = io::stdin();
    let descriptors = [stdin.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    ancillary.push(SendAncillaryMessage::ScmRights(&descriptors));
    let byte = [IoSlice::new(&[0])];
    sendmsg(&ours, &byte, &mut ancillary, SendFlags::empty())?;

    let mut command = tokio::process::Command::new(roo_os::process::own_program()?);
    command.arg0("roo").arg(WATCHDOG).envs(environment);
    // A signal to our process group must not end or suspend the watchdog. With a terminal, it only
    // leaves the group after it has started the program in it.
    if !stdin.is_terminal() {
        command.process_group(0);
    }
    let child = command.stdin(OwnedFd::from(theirs)).spawn()?;
    Ok((child, Channel::new(ours)?))
}

/// Takes over the socket to `roo`, and receives the program's standard input from it.
fn connect_to_roo() -> io::Result<(Channel, OwnedFd)> {
    let socket = BlockingStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let mut data = [IoSliceMut::new(&mut byte)];
    recvmsg(&socket, &mut data, &mut ancillary, RecvFlags::empty())?;
    let received = ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    // Unlike the received descriptor, its copy isn't inherited by the program.
    let stdin = received.ok_or(ErrorKind::UnexpectedEof)?.try_clone()?;
    Ok((Channel::new(socket)?, stdin))
}

/// Runs the watchdog.
pub(super) fn run() -> Result<()> {
    connect::block_on(async {
        // These signals are for `roo` to forward, so they must not end this process.
        let _signals = Signals::listen()?;
        let failure = || Failure::context("the watchdog cannot start");
        let children = signal(SignalKind::child()).map_err(failure())?;
        let (mut channel, stdin) = connect_to_roo().map_err(failure())?;
        let Some(start) = channel.receive::<Start>().await else {
            return Ok(());
        };
        let report = match start_program(&start, stdin) {
            Ok(processes) => watch(Watchdog::new(start, processes), &mut channel, children).await,
            Err(report) => report,
        };
        channel.send(&report).await;
        Ok(())
    })
}

fn start_program(start: &Start, stdin: OwnedFd) -> Result<Processes, Report> {
    if start.deadline.is_some_and(|at| at <= now() + start.grace) {
        return Err(Report::TooLate);
    }
    let adopts_orphans = roo_os::process::adopt_orphans();
    let mut words = start.command.iter();
    let mut command = Command::new(words.next().cloned().unwrap_or_default());
    // In a process group of its own, the program couldn't read from the terminal or receive its
    // ctrl-C.
    let group = if stdin.is_terminal() {
        ProcessGroup::Shared(roo_os::process::own_group())
    } else {
        command.process_group(0);
        ProcessGroup::Own
    };
    roo_os::process::kill_with_parent(&mut command);
    let spawned = command.args(words).stdin(stdin).spawn();
    // This only fails for the leader of a session, which already has a group of its own.
    let _ = rustix::process::setpgid(None, None);
    match spawned {
        Ok(child) => Ok(Processes::new(
            Pid::from_child(&child),
            group,
            adopts_orphans,
        )),
        Err(error) => Err(Report::CannotRun {
            is_missing: error.kind() == ErrorKind::NotFound,
            error: error.to_string(),
        }),
    }
}

/// Follows the orders and the deadline until the last process has ended.
async fn watch(
    mut watchdog: Watchdog,
    channel: &mut Channel,
    mut children: tokio::signal::unix::Signal,
) -> Report {
    let mut is_roo_alive = true;
    channel
        .send(&Report::Started(watchdog.processes.program()))
        .await;
    while watchdog.is_running() {
        if let Some(report) = watchdog.on_time(now()) {
            channel.send(&report).await;
        }
        tokio::select! {
            biased;
            order = channel.receive(), if is_roo_alive => {
                is_roo_alive = order.is_some();
                watchdog.on_order(order.unwrap_or(Order::Stop), now());
            }
            _ = children.recv() => {}
            () = tokio::time::sleep(watchdog.pause(now())) => {}
        }
    }
    Report::Ended {
        status: watchdog.processes.status().unwrap_or_default(),
        was_stopped: !matches!(watchdog.phase, Phase::Running | Phase::Remaining { .. }),
    }
}

/// The state of a job. Times are those of the machine's monotonic clock.
#[derive(Debug)]
struct Watchdog {
    start: Start,
    processes: Processes,
    phase: Phase,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Running,
    /// The program has ended by itself. The other processes will be reported at this time.
    Remaining {
        report_at: Option<Duration>,
    },
    /// The job has been asked to stop.
    Stopping {
        grace_ends: Duration,
    },
    /// The job has been killed. Its survivors will be reported at this time.
    Killed {
        report_at: Option<Duration>,
    },
}

impl Watchdog {
    const fn new(start: Start, processes: Processes) -> Self {
        Self {
            start,
            processes,
            phase: Phase::Running,
        }
    }

    /// Collects the processes that have ended. Returns whether the job goes on.
    fn is_running(&mut self) -> bool {
        let has_processes = self.processes.reap();
        let ends_with_program =
            self.start.deadline.is_none() && matches!(self.phase, Phase::Running);
        has_processes && !(ends_with_program && self.processes.status().is_some())
    }

    fn on_order(&mut self, order: Order, now: Duration) {
        match order {
            Order::Deadline(deadline) => self.start.deadline = Some(deadline),
            Order::Forward {
                signal,
                is_from_terminal,
            } => {
                self.processes.forward(signal.0, is_from_terminal);
                // The job may be suspended because it has tried to read from the terminal.
                if signal.asks_to_end() {
                    self.processes.send(Signal::CONT);
                }
            }
            Order::Stop => self.stop(now),
        }
    }

    fn stop(&mut self, now: Duration) {
        if let Phase::Running | Phase::Remaining { .. } = self.phase {
            self.processes.send(self.start.signal.0);
            // A suspended process only handles the signal after CONT.
            self.processes.send(Signal::CONT);
            let grace_ends = now.saturating_add(self.start.grace);
            self.phase = Phase::Stopping { grace_ends };
        }
    }

    /// When the job must get its next signal.
    fn next_signal_at(&self) -> Duration {
        let deadline = self.start.deadline.unwrap_or(Duration::MAX);
        match self.phase {
            Phase::Running | Phase::Remaining { .. } => deadline.saturating_sub(self.start.grace),
            Phase::Stopping { grace_ends } => grace_ends.min(deadline),
            Phase::Killed { .. } => Duration::MAX,
        }
    }

    /// How long to sleep unless something happens.
    fn pause(&self, now: Duration) -> Duration {
        let limit = match self.phase {
            Phase::Running => Duration::from_hours(1),
            Phase::Killed { report_at: None } => REPORT_DELAY,
            _ => POLL_INTERVAL,
        };
        self.next_signal_at().saturating_sub(now).min(limit)
    }

    /// Sends the signals that are due, and returns the report that is.
    fn on_time(&mut self, now: Duration) -> Option<Report> {
        let report_at = Some(now + REPORT_DELAY);
        match self.phase {
            Phase::Stopping { .. } if self.next_signal_at() <= now => {
                self.phase = Phase::Killed { report_at };
            }
            _ if self.next_signal_at() <= now => self.stop(now),
            Phase::Running if self.processes.status().is_some() => {
                self.phase = Phase::Remaining { report_at };
            }
            _ => {}
        }
        let pids = || Vec::from_iter(roo_os::process::descendants(&[]).iter().map(|it| it.pid));
        match &mut self.phase {
            Phase::Running | Phase::Stopping { .. } => None,
            Phase::Remaining { report_at } => {
                (report_at.take_if(|at| *at <= now)).map(|_| Report::Remaining(pids()))
            }
            Phase::Killed { report_at } => {
                self.processes.send(Signal::KILL);
                (report_at.take_if(|at| *at <= now)).map(|_| Report::Survivors(pids()))
            }
        }
    }
}
