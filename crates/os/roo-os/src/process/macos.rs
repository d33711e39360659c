//! The macOS implementation of the functions that the parent module documents. It uses the crate
//! `sysinfo` to avoid unsafe code.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use sysinfo::{
    Pid, Process, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind,
};

use super::{Descendant, State, Status};

pub(super) const DESCRIPTORS: &str = "/dev/fd";

/// From sys/syslimits.h: a limit of open files that every version accepts.
const OPEN_MAX: u64 = 10_240;

fn read<T>(pid: u32, details: ProcessRefreshKind, get: fn(&Process) -> Option<T>) -> Option<T> {
    let pid = Pid::from_u32(pid);
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, details);
    get(system.process(pid)?)
}

pub(super) fn status(pid: u32) -> Option<Status> {
    let details = ProcessRefreshKind::nothing().with_cpu().with_memory();
    read(pid, details, |process| {
        // A start time of 0 means that macOS has revealed only the name of the process.
        (process.start_time() > 0).then(|| Status {
            state: match process.status() {
                ProcessStatus::Zombie => State::Zombie,
                ProcessStatus::Stop => State::Stopped,
                _ => State::Running,
            },
            started: process.start_time(),
            cpu_time: Duration::from_millis(process.accumulated_cpu_time()),
            threads: 0,
            virtual_bytes: process.virtual_memory(),
            resident_bytes: process.memory(),
            peak_resident_bytes: process.memory(),
        })
    })
}

pub(super) fn own_status() -> Option<Status> {
    status(std::process::id())
}

fn map_all<T>(get: fn(&Process) -> Option<T>) -> Vec<T> {
    let Ok(mut system) = System::new() else {
        return Vec::new();
    };
    system.refresh_processes_specifics(
        ProcessesToUpdate::All,
        false,
        ProcessRefreshKind::nothing(),
    );
    system.processes().values().filter_map(get).collect()
}

pub(super) fn all() -> Vec<u32> {
    map_all(|process| Some(process.pid().as_u32()))
}

pub(super) fn all_with_parents() -> Vec<(u32, Descendant)> {
    map_all(|process| {
        let (parent, pid) = (process.parent()?.as_u32(), process.pid().as_u32());
        let group = group_of(pid)?;
        Some((parent, Descendant { pid, group }))
    })
}

pub(super) fn leads_session() -> bool {
    rustix::process::getsid(None) == Ok(rustix::process::getpid())
}

pub(super) fn own_group() -> Option<u32> {
    group_of(std::process::id())
}

fn group_of(pid: u32) -> Option<u32> {
    let pid = rustix::process::Pid::from_raw(pid.try_into().ok()?)?;
    let group = rustix::process::getpgid(Some(pid)).ok()?;
    group.as_raw_pid().try_into().ok()
}

pub(super) fn adopt_orphans() -> bool {
    false
}

pub(super) fn kill_with_parent(_: &mut Command) {}

pub(super) fn arguments(pid: u32) -> Vec<OsString> {
    let details = ProcessRefreshKind::nothing().with_cmd(UpdateKind::Always);
    read(pid, details, |process| Some(process.cmd().to_vec())).unwrap_or_default()
}

pub(super) fn working_directory(pid: u32) -> Option<PathBuf> {
    let details = ProcessRefreshKind::nothing().with_cwd(UpdateKind::Always);
    read(pid, details, |process| process.cwd().map(PathBuf::from))
}

pub(super) fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

pub(super) fn open_for_writing(_: &dyn Fn(&Path) -> bool) -> Vec<PathBuf> {
    Vec::new()
}

/// Raises the soft limit of open files. The hard limit is usually unlimited, but
/// `kern.maxfilesperproc` applies as well. Older versions of macOS refuse a soft limit above that
/// value. Newer ones accept it without granting more descriptors, so the limit is finally set to
/// the effective value.
pub(super) fn raise_descriptor_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let set = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    set(limit.maximum).or_else(|_| set(limit.current.max(Some(OPEN_MAX))))?;
    let effective = System::open_files_limit().map_or(OPEN_MAX, |files| files as u64);
    Ok(set(Some(effective))?)
}

pub(super) fn lower_thread_priority() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(super) fn ignored_signals(signals: &[Signal]) -> Vec<Signal> {
    super::ignored_by(Command::new("/bin/sh").env_clear(), signals)
}
