//! The Linux implementation of the functions that the parent module documents, based on proc(5).

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Resource, Signal, getrlimit, setpriority_process, setrlimit};

use super::{Descendant, State, Status};
use crate::{size_in, stat_fields};

pub(super) const DESCRIPTORS: &str = "/proc/self/fd";

/// Ticks per second in /proc, on every architecture that Rust supports. Asking rustix for it would
/// crash the process under valgrind.
const USER_HZ: u32 = 100;

/// The highest nice value.
const LOWEST_PRIORITY: i32 = 19;

pub(super) fn status(pid: u32) -> Option<Status> {
    status_in(&format!("/proc/{pid}"))
}

pub(super) fn own_status() -> Option<Status> {
    status_in("/proc/self")
}

fn status_in(dir: &str) -> Option<Status> {
    let read = |name: &str| fs::read_to_string(format!("{dir}/{name}")).ok();
    parse(&read("stat")?, &read("status")?)
}

/// Parses the files `stat` and `status` of a process. The indices are those of `utime` (11),
/// `stime` (12), `num_threads` (17), `starttime` (19) and `vsize` (20), counted from the field
/// `state`.
fn parse(stat: &str, status: &str) -> Option<Status> {
    let fields = stat_fields(stat)?;
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    let ticks = number(11)? + number(12)?;
    Some(Status {
        state: match *fields.first()? {
            "Z" | "X" => State::Zombie,
            "T" => State::Stopped,
            _ => State::Running,
        },
        started: number(19)?,
        cpu_time: Duration::from_secs(ticks) / USER_HZ,
        threads: number(17)?,
        virtual_bytes: number(20)?,
        resident_bytes: size_in(status, "VmRSS:").unwrap_or(0),
        peak_resident_bytes: size_in(status, "VmHWM:").unwrap_or(0),
    })
}

pub(super) fn all() -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.collect()
}

/// The /proc of another PID namespace has other numbers, which would name the wrong processes.
fn has_own_proc() -> bool {
    let own = fs::read_link("/proc/self").unwrap_or_default();
    own.as_os_str() == std::process::id().to_string().as_str()
}

pub(super) fn all_with_parents() -> Vec<(u32, Descendant)> {
    if !has_own_proc() {
        return Vec::new();
    }
    all().into_iter().filter_map(with_parent).collect()
}

fn with_parent(pid: u32) -> Option<(u32, Descendant)> {
    // The program's name needn't be UTF-8.
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let fields = stat_fields(&stat)?;
    let (parent, group) = (fields.get(1)?.parse().ok()?, fields.get(2)?.parse().ok()?);
    Some((parent, Descendant { pid, group }))
}

pub(super) fn own_group() -> Option<u32> {
    // `getpgrp` returns 0 for a group outside of our PID namespace, which rustix doesn't expect.
    with_parent(std::process::id()).map(|(_, own)| own.group)
}

pub(super) fn leads_session() -> bool {
    // `getsid` has the same problem as `getpgrp`.
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    stat_fields(&stat).is_none_or(|fields| fields.get(3).copied() == stat.split(' ').next())
}

pub(super) fn adopt_orphans() -> bool {
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).is_ok() && has_own_proc()
}

pub(super) fn kill_with_parent(command: &mut Command) {
    let parent = rustix::process::getpid();
    let request_signal = move || {
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
        // No signal comes if the parent has ended before the request.
        match rustix::process::getppid() == Some(parent) {
            true => Ok(()),
            false => Ok(rustix::process::kill_process(
                rustix::process::getpid(),
                Signal::KILL,
            )?),
        }
    };
    // SAFETY: between fork and exec, the closure only makes system calls. It doesn't allocate or lock.
    #[allow(unsafe_code)]
    unsafe {
        command.pre_exec(request_signal);
    }
}

pub(super) fn arguments(pid: u32) -> Vec<OsString> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let arguments = line.split_inclusive(|byte| *byte == 0);
    let arguments = arguments.map(|it| it.strip_suffix(&[0]).unwrap_or(it));
    arguments.map(|it| OsStr::from_bytes(it).into()).collect()
}

pub(super) fn working_directory(pid: u32) -> Option<PathBuf> {
    Some(format!("/proc/{pid}/cwd").into())
}

pub(super) fn own_program() -> io::Result<PathBuf> {
    let link = Path::new("/proc/self/exe");
    if link.exists() {
        return Ok(link.into());
    }
    std::env::current_exe()
}

pub(super) fn open_for_writing(is_wanted: &dyn Fn(&Path) -> bool) -> Vec<PathBuf> {
    let descriptors = |pid| {
        fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten()
    };
    let links = all().into_iter().flat_map(descriptors).flatten();
    let written = links.filter_map(|link| {
        // Reading the link doesn't touch its target, which may be on a file system that hangs.
        let target = fs::read_link(link.path()).ok().filter(|it| is_wanted(it))?;
        // The link's own permissions show how the file was opened.
        (!link.metadata().ok()?.permissions().readonly()).then_some(target)
    });
    written.collect()
}

pub(super) fn raise_descriptor_limit() -> io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    Ok(setrlimit(Resource::Nofile, limit)?)
}

pub(super) fn lower_thread_priority() -> io::Result<()> {
    // Unlike POSIX, Linux has a nice value for each thread.
    Ok(setpriority_process(None, LOWEST_PRIORITY)?)
}

pub(super) fn ignored_signals(signals: &[Signal]) -> Vec<Signal> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    ignored_in(&status, signals)
}

fn ignored_in(status: &str, signals: &[Signal]) -> Vec<Signal> {
    let line = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let bits = line.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok());
    let is_ignored = |signal: &Signal| bits.unwrap_or(0) >> (signal.as_raw() - 1) & 1 != 0;
    signals.iter().copied().filter(is_ignored).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_spaces_and_parentheses_are_skipped() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4 1 0 0 0 150 50 0 0 20 0 9 0 100 4096 3 184467";
        let expected = Status {
            state: State::Running,
            started: 100,
            cpu_time: Duration::from_secs(2),
            threads: 9,
            virtual_bytes: 4096,
            resident_bytes: 10_240,
            peak_resident_bytes: 20_480,
        };
        let sizes = "VmHWM:\t   20 kB\nVmRSS:\t  10 kB\n";
        assert_eq!(parse(stat, sizes), Some(expected));
        assert_eq!(parse("", ""), None);
    }

    #[test]
    fn ignored_signals_are_read_from_the_status() {
        let signals = [Signal::HUP, Signal::INT];
        let status = "Name:\troo\nSigIgn:\t0000000000000001\n";
        assert_eq!(ignored_in(status, &signals), [Signal::HUP]);
        assert_eq!(ignored_in("", &signals), []);
    }
}
