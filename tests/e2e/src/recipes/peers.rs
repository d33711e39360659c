//! The programs in Java and Python, which are controlled through stdin and stdout.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, channel};

use anyhow::{Context, Result, bail};
use roo_testkit::process::Process;

use super::SCENARIO_TIMEOUT;
use crate::clients::programs;

/// A running program. Dropping it kills the process.
pub(super) struct Peer {
    name: &'static str,
    _process: Process,
    input: ChildStdin,
    lines: Receiver<String>,
}

impl Peer {
    /// Builds the program if necessary and starts it. `lacks` names features that the servers lack.
    pub(super) fn start(
        name: &'static str,
        hosts: &str,
        directory: &Path,
        work: &Path,
        lacks: &[&str],
    ) -> Result<Self> {
        let log = File::create(work.join(format!("{name}.log")))?;
        let mut command = programs::recipes(name)?;
        command
            .arg(hosts)
            .arg(directory)
            .env("LACKS", lacks.join(","))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log);
        let mut child = Process::spawn(&mut command)?;
        let input = child.stdin.take().context("an input")?;
        let output = BufReader::new(child.stdout.take().context("an output")?);
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            let mut lines = output.lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        });
        Ok(Self {
            name,
            _process: child,
            input,
            lines,
        })
    }

    /// Starts a scenario.
    pub(super) fn start_scenario(&mut self, scenario: &str, number: usize) -> Result<()> {
        writeln!(self.input, "{scenario} {number}")?;
        Ok(())
    }

    /// Waits for the program's result.
    pub(super) fn await_result(&mut self, scenario: &str) -> Result<()> {
        loop {
            let Ok(line) = self.lines.recv_timeout(SCENARIO_TIMEOUT) else {
                bail!(
                    "{}: no answer within {SCENARIO_TIMEOUT:?}, see its log",
                    self.name
                );
            };
            if line == format!("ok {scenario}") {
                return Ok(());
            }
            if let Some(why) = line.strip_prefix("FAIL ") {
                bail!("{}: {why}", self.name);
            }
        }
    }
}
