//! Inspects processes, and controls the current process: restart, limits, signals and priority.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;

#[cfg(target_os = "linux")]
use self::linux as system;
#[cfg(target_os = "macos")]
use self::macos as system;

/// Whether a process runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It runs, or waits for something.
    #[default]
    Running,
    /// A signal has suspended it.
    Stopped,
    /// It has ended, but its parent hasn't waited for it yet.
    Zombie,
}

/// A process at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether it runs.
    pub state: State,
    /// The start time, in a platform-specific unit. It distinguishes processes that reuse a pid.
    pub started: u64,
    /// The CPU time of all its threads.
    pub cpu_time: Duration,
    /// The number of its threads; 0 on macOS.
    pub threads: u64,
    /// The size of its address space.
    pub virtual_bytes: u64,
    /// Its resident memory.
    pub resident_bytes: u64,
    /// The most resident memory that it has had; on macOS, the same as `resident_bytes`.
    pub peak_resident_bytes: u64,
}

/// The status of a process; `None` if it doesn't exist or is hidden from this user.
#[must_use]
pub fn status(pid: u32) -> Option<Status> {
    system::status(pid)
}

/// The status of this process.
#[must_use]
pub fn own_status() -> Option<Status> {
    system::own_status()
}

/// The ids of all processes.
#[must_use]
pub fn all() -> Vec<u32> {
    system::all()
}

/// A process that this one has started, directly or through others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descendant {
    /// Its process id.
    pub pid: u32,
    /// The id of its process group.
    pub group: u32,
}

/// The descendants of this process, including zombies, except for the processes in `excluded` and
/// their descendants. Processes that start meanwhile may be missing.
#[must_use]
pub fn descendants(excluded: &[u32]) -> Vec<Descendant> {
    let mut children = HashMap::<u32, Vec<Descendant>>::new();
    for (parent, child) in system::all_with_parents() {
        if !excluded.contains(&child.pid) {
            children.entry(parent).or_default().push(child);
        }
    }
    let mut found = children.remove(&std::process::id()).unwrap_or_default();
    let mut next = 0;
    while let Some(parent) = found.get(next) {
        found.extend(children.remove(&parent.pid).unwrap_or_default());
        next += 1;
    }
    found
}

/// The id of this process's group, as [`descendants`] reports groups.
#[must_use]
pub fn own_group() -> Option<u32> {
    system::own_group()
}

/// Whether this process leads its session, and so is the only one to get HUP from a terminal that
/// hangs up.
#[must_use]
pub fn leads_session() -> bool {
    system::leads_session()
}

/// Makes this process the new parent of each descendant whose parent ends (a *subreaper*), so that
/// daemons remain its descendants. Returns whether [`descendants`] then finds them all, which it
/// never does on macOS or without /proc.
pub fn adopt_orphans() -> bool {
    system::adopt_orphans()
}

/// Makes the kernel kill the program of `command` when the thread that spawns it ends, even by
/// SIGKILL. That doesn't reach the program's children, nor a program that changes its user or group.
/// macOS can't do this.
pub fn kill_with_parent(command: &mut std::process::Command) {
    system::kill_with_parent(command);
}

/// The command line of a process; empty if it's unknown.
#[must_use]
pub fn arguments(pid: u32) -> Vec<OsString> {
    system::arguments(pid)
}

/// A path to the working directory of a process. Only the process's owner can access it.
#[must_use]
pub fn working_directory(pid: u32) -> Option<PathBuf> {
    system::working_directory(pid)
}

/// The path of this program's executable. On Linux, it refers to the running version even after the
/// file has been replaced.
///
/// # Errors
/// If the path can't be determined.
pub fn own_program() -> io::Result<PathBuf> {
    system::own_program()
}

/// The variable in which [`restart`] passes on the process's name.
pub(crate) const RESTARTED_AS: &str = "ROOKEEPER_RESTARTED_AS";

/// Starts [this program](own_program) again in this process, with the same arguments and with
/// additional environment variables. Only returns if that fails; SIGPIPE may then have its default
/// action.
#[must_use]
pub fn restart(variables: &[(&str, String)]) -> io::Error {
    let mut arguments = std::env::args_os();
    let name = std::fs::read("/proc/self/comm").unwrap_or_default();
    match own_program() {
        Ok(program) => std::process::Command::new(program)
            .arg0(arguments.next().unwrap_or_default())
            .args(arguments)
            .env(RESTARTED_AS, OsStr::from_bytes(name.trim_ascii_end()))
            .envs(variables.iter().cloned())
            .exec(),
        Err(error) => error,
    }
}

/// Gives the process back the name that it had before a [`restart`]: Linux calls it "exe", and init
/// scripts wouldn't find it. Call this on the main thread.
pub fn restore_name() {
    if let Some(name) = std::env::var_os(RESTARTED_AS) {
        // Without /proc, the process is named after its file anyway.
        let _ = std::fs::write("/proc/thread-self/comm", name.as_bytes());
    }
}

/// The number of this process's file descriptors; 0 if it's unknown.
#[must_use]
pub fn open_files() -> usize {
    std::fs::read_dir(system::DESCRIPTORS).map_or(0, Iterator::count)
}

/// Those files that a process has open for writing, and whose canonical paths `is_wanted` accepts.
/// This only sees the processes that this user may inspect, and none on macOS.
#[must_use]
pub fn open_for_writing(is_wanted: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    system::open_for_writing(&is_wanted)
}

/// Lets this process open as many files as the system permits. Each connection needs a descriptor,
/// and the default is usually 1024 on Linux and 256 on macOS.
///
/// # Errors
/// If the system refuses.
pub fn raise_descriptor_limit() -> io::Result<()> {
    system::raise_descriptor_limit()
}

/// Gives the lowest priority to the calling thread, and to the threads that it starts.
///
/// # Errors
/// Always on macOS, where the same call would slow down the whole process.
pub fn lower_thread_priority() -> io::Result<()> {
    system::lower_thread_priority()
}

/// The subset of `signals` that this process ignores, such as SIGHUP under `nohup`. `signals` must
/// not contain SIGKILL or SIGSTOP.
#[must_use]
pub fn ignored_signals(signals: &[Signal]) -> Vec<Signal> {
    system::ignored_signals(signals)
}

/// Finds ignored signals without unsafe code or /proc. A child shell inherits the ignored signals
/// and, by POSIX, can't trap them. The script sets a trap for each signal and sends it to itself; a
/// signal whose trap prints nothing is ignored.
#[cfg(any(target_os = "macos", test))]
fn ignored_by(shell: &mut std::process::Command, signals: &[Signal]) -> Vec<Signal> {
    const SCRIPT: &str = r#"for s; do trap "echo $s" "$s"; kill "-$s" $$; done; :"#;

    let number = |signal: &Signal| signal.as_raw().to_string();
    shell.args(["-c", SCRIPT, "sh"]);
    let output = shell.args(signals.iter().map(number)).output();
    let Some(output) = output.ok().filter(|output| output.status.success()) else {
        return Vec::new();
    };
    let trapped = String::from_utf8_lossy(&output.stdout);
    let is_ignored = |signal: &Signal| !trapped.lines().any(|line| line == number(signal));
    signals.iter().copied().filter(is_ignored).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use roo_testkit::wait::await_true;
    use rustix::process::{Pid, kill_process};

    use super::*;

    #[test]
    fn this_process_has_memory_and_files() {
        let own = own_status().unwrap();
        assert!(own.virtual_bytes > own.resident_bytes && own.resident_bytes > 1 << 20);
        assert_eq!(status(std::process::id()).unwrap().started, own.started);
        assert!(open_files() > 2);
    }

    #[test]
    fn another_process_is_described_until_it_ends() {
        let dir = tempfile::tempdir().unwrap();
        let line = ["-c", "echo; read line", "two words"];
        let mut shell = Command::new("/bin/sh");
        shell.args(line).current_dir(&dir).stdin(Stdio::piped());
        let mut child = shell.stdout(Stdio::piped()).spawn().unwrap();
        let output = child.stdout.as_mut().unwrap();
        output.read_exact(&mut [0]).unwrap();
        let pid = child.id();
        assert!(all().contains(&pid));
        assert_eq!(arguments(pid)[1..], line);
        let real = |path: &Path| path.canonicalize().unwrap();
        assert_eq!(real(&working_directory(pid).unwrap()), real(dir.path()));
        let state = || status(pid).map(|status| status.state);
        assert_eq!(state(), Some(State::Running));
        kill_process(Pid::from_child(&child), Signal::STOP).unwrap();
        await_true("it has stopped", || state() == Some(State::Stopped));
        child.kill().unwrap();
        await_true("it has ended", || {
            matches!(state(), None | Some(State::Zombie))
        });
        child.wait().unwrap();
    }

    #[test]
    fn a_shell_finds_the_signals_that_it_inherits_as_ignored() {
        let signals = [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::TERM];
        let before = ignored_signals(&signals);
        let is_expected = |signal: &Signal| *signal == Signal::USR1 || before.contains(signal);
        let expected: Vec<Signal> = signals.into_iter().filter(is_expected).collect();
        // On macOS, /bin/sh is Bash.
        for name in ["/bin/sh", "bash"] {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", r#"trap "" USR1; exec "$0" "$@""#, name]);
            assert_eq!(ignored_by(&mut shell, &signals), expected, "{name}");
        }
    }
}
