//! A watchdog process that stops the user's program if `roo lock` or a similar command is killed.
//! The watchdog's stdin is a pipe from `roo`, so end of input tells it that `roo` has exited.

use std::io::{Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::program::Target;
use crate::connect;
use crate::failure::{Failure, Result};

/// The name of the hidden command that runs the watchdog.
pub(super) const NAME: &str = "stop-when-orphaned";

/// Tells the watchdog that the program has ended.
const DISMISSED: &str = "dismissed";

/// The running watchdog process.
#[derive(Debug)]
pub(super) struct Watchdog {
    child: Child,
    stdin: Option<ChildStdin>,
}

impl Watchdog {
    pub(super) fn start() -> Result<Self> {
        let start_error = |error| Failure::failed(format!("cannot start the watchdog: {error}"));
        let executable = roo_os::process::own_program().map_err(start_error)?;
        let mut command = Command::new(executable);
        command
            .arg(NAME)
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        // Signals to `roo`'s process group must not reach the watchdog.
        let mut child = command.process_group(0).spawn().map_err(start_error)?;
        let stdin = child.stdin.take();
        Ok(Self { child, stdin })
    }

    /// Tells the watchdog which processes to stop, and how.
    pub(super) fn watch(&mut self, target: Target, signal: Signal, grace: Duration) {
        let (kind, pid) = match target {
            Target::Group(pid) => ("group", pid),
            Target::Single(pid) => ("single", pid),
        };
        let (pid, signal) = (pid.as_raw_nonzero(), signal.as_raw());
        let grace_ms = grace.as_millis();
        if let Some(stdin) = &mut self.stdin {
            // This fails only if the watchdog was killed.
            let _ = writeln!(stdin, "{kind} {pid} {signal} {grace_ms}");
        }
    }

    /// Ends the watchdog, because the program has ended.
    pub(super) fn dismiss(&mut self) {
        if let Some(mut stdin) = self.stdin.take() {
            let _ = writeln!(stdin, "{DISMISSED}");
            drop(stdin);
            let _ = self.child.wait();
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // Without `DISMISSED`, the watchdog stops the remaining processes.
        drop(self.stdin.take());
    }
}

/// Runs the watchdog.
pub(super) fn run() -> Result<()> {
    let mut text = String::new();
    // Use whatever was received before an error.
    let _ = std::io::stdin().read_to_string(&mut text);
    let mut lines = text.lines();
    let instruction = lines.next().and_then(parse);
    let is_dismissed = lines.next() == Some(DISMISSED);
    let Some((target, signal, grace)) = instruction.filter(|_| !is_dismissed) else {
        return Ok(());
    };
    connect::block_on(async move {
        target.stop(signal, grace).await;
        Ok(())
    })
}

fn parse(line: &str) -> Option<(Target, Signal, Duration)> {
    let mut words = line.split(' ');
    let kind = words.next()?;
    let pid = Pid::from_raw(words.next()?.parse().ok()?)?;
    let signal = Signal::from_named_raw(words.next()?.parse().ok()?)?;
    let grace = Duration::from_millis(words.next()?.parse().ok()?);
    let target = match kind {
        "group" => Target::Group(pid),
        "single" => Target::Single(pid),
        _ => return None,
    };
    Some((target, signal, grace))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_parsed() {
        let pid = Pid::from_raw(17).unwrap();
        let order = (Target::Group(pid), Signal::TERM, Duration::from_secs(5));
        assert_eq!(parse("group 17 15 5000"), Some(order));
        for wrong in ["", "group", "group 0 15 1", "all 17 15 1", "group 17 x 1"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
