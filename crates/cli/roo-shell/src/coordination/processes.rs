//! Finds and signals the processes of a job: the program, and everything that it has started.

use roo_os::process::{self, Descendant};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process, kill_process_group, test_kill_process_group, wait,
};

/// The name of the hidden command that runs a job's watchdog.
pub(super) const WATCHDOG: &str = "job-watchdog";

/// The process group in which a job's program runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum ProcessGroup {
    /// A new group, whose id is that of the program.
    Own,
    /// The group of `roo`, so that the program can use the terminal. Its id may be unknown.
    Shared(Option<u32>),
}

/// The processes of a job, as the parent of its program sees them.
#[derive(Debug)]
pub(super) struct Processes {
    program: Pid,
    group: ProcessGroup,
    /// Whether orphans become children of this process, and can be listed. Otherwise they can only be
    /// found by their process group.
    adopts_orphans: bool,
    /// The program's wait status, once it has ended.
    status: Option<i32>,
}

impl Processes {
    pub(super) const fn new(program: Pid, group: ProcessGroup, adopts_orphans: bool) -> Self {
        Self {
            program,
            group,
            adopts_orphans,
            status: None,
        }
    }

    pub(super) const fn program(&self) -> u32 {
        id(self.program)
    }

    /// The program's wait status; `None` until [`Self::reap`] has seen it end.
    pub(super) const fn status(&self) -> Option<i32> {
        self.status
    }

    /// Collects the children that have ended. Returns whether any process of the job is left.
    pub(super) fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.program => {
                    self.status.get_or_insert(status.as_raw());
                }
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => return true,
                Err(_) => break,
            }
        }
        self.has_group(&[]) && test_kill_process_group(self.program) != Err(Errno::SRCH)
    }

    /// Whether the job has a process group of its own, given these descendants. An unrelated
    /// process may reuse the id of a group that has ended, so the id alone isn't enough.
    fn has_group(&self, descendants: &[Descendant]) -> bool {
        matches!(self.group, ProcessGroup::Own)
            && (self.status.is_none()
                || !self.adopts_orphans
                || descendants.iter().any(|it| it.group == id(self.program)))
    }

    /// Sends a signal to every process, once.
    pub(super) fn send(&self, signal: Signal) {
        // The group comes first: a signal to it is fast, and reaches processes as they fork.
        let is_sent_first = self.has_group(&[]);
        if is_sent_first {
            let _ = kill_process_group(self.program, signal);
        }
        let descendants = recipients(signal);
        let has_group = self.has_group(&descendants);
        if has_group && !is_sent_first {
            let _ = kill_process_group(self.program, signal);
        }
        send_outside(&descendants, has_group.then(|| id(self.program)), signal);
        // Without /proc, only the program itself is known.
        if descendants.is_empty() && !has_group && self.status.is_none() {
            let _ = kill_process(self.program, signal);
        }
    }

    /// Passes on a signal that `roo` has received. If it came from the terminal, the processes in
    /// the group of `roo` have it already.
    pub(super) fn forward(&self, signal: Signal, is_from_terminal: bool) {
        match self.group {
            ProcessGroup::Shared(group) if is_from_terminal => {
                send_outside(&recipients(signal), group, signal);
            }
            _ => self.send(signal),
        }
    }
}

/// The descendants that get `signal` from this process. A nested `roo` passes signals on to its own
/// job, and a second signal would interrupt a script's cleanup.
fn recipients(signal: Signal) -> Vec<Descendant> {
    let all = process::descendants(&[]);
    if signal == Signal::KILL || signal == Signal::CONT {
        return all;
    }
    let is_watchdog = |pid: &u32| process::arguments(*pid) == ["roo", WATCHDOG];
    match Vec::from_iter(all.iter().map(|it| it.pid).filter(is_watchdog)).as_slice() {
        [] => all,
        nested => process::descendants(nested),
    }
}

/// Sends a signal to the processes that aren't in `group`.
pub(super) fn send_outside(processes: &[Descendant], group: Option<u32>, signal: Signal) {
    let outside = processes.iter().filter(|it| Some(it.group) != group);
    for pid in outside.filter_map(|it| pid(it.pid)) {
        // The process may have ended, or belong to another user. The caller sees what is left.
        let _ = kill_process(pid, signal);
    }
}

pub(super) fn pid(id: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(id).ok()?)
}

const fn id(pid: Pid) -> u32 {
    pid.as_raw_pid().cast_unsigned()
}
