//! The child process `roo --temporary`, which runs the test servers. It reads commands from stdin
//! and writes responses to stdout, each as one line of JSON.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Result, Write};
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::thread::{self, JoinHandle};

use serde_json::{Value, json};

/// How many lines of the log an error contains.
const LOG_LINES: usize = 20;

#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    output: Option<BufReader<ChildStdout>>,
    /// The thread that forwards the servers' log. It returns the last lines when all servers have
    /// exited.
    log: Option<JoinHandle<String>>,
}

impl Process {
    pub(crate) fn spawn(mut command: Command) -> Result<Self> {
        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        // Use a separate process group, so that Ctrl-C doesn't reach `roo`: the test program may
        // handle the signal and still need its servers. If the test program exits, `roo` exits too.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut child = command.spawn()?;
        let log = child.stderr.take();
        let mut process = Self {
            output: child.stdout.take().map(BufReader::new),
            child,
            log: None,
        };
        let thread = thread::Builder::new().name("roo-test-log".into());
        process.log = Some(thread.spawn(|| log.map(forward_log).unwrap_or_default())?);
        Ok(process)
    }

    /// Sends a command and returns the response.
    pub(crate) fn call(&mut self, command: &Value) -> Result<Value> {
        if let Some(input) = &mut self.child.stdin {
            // If the process has ended, `read` says why.
            let _ = input.write_all(format!("{command}\n").as_bytes());
        }
        self.read()
    }

    /// Reads the next line.
    pub(crate) fn read(&mut self) -> Result<Value> {
        let mut line = String::new();
        if let Some(output) = &mut self.output {
            output.read_line(&mut line)?;
        }
        if line.is_empty() {
            let status = self.child.wait()?;
            let log = self.log.take().and_then(|log| log.join().ok());
            let log = log.unwrap_or_default();
            return Err(io::Error::other(format!(
                "roo has exited ({status})\n{log}"
            )));
        }
        serde_json::from_str(&line).map_err(|_| {
            // The child probably isn't `roo`, and wouldn't understand the shutdown command, so kill
            // it.
            let _ = self.child.kill();
            io::Error::other(format!("expected JSON from roo, but got: {line}"))
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Errors mean that the process has ended already.
        let _ = self.call(&json!({"command": "shutdown"}));
        let _ = self.child.wait();
    }
}

/// Prints the log with `eprintln!`, which the test harness captures, and returns its last lines.
fn forward_log(log: ChildStderr) -> String {
    let mut last_lines = VecDeque::new();
    for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line).into_owned();
        eprintln!("{line}");
        if last_lines.len() == LOG_LINES {
            last_lines.pop_front();
        }
        last_lines.push_back(line);
    }
    Vec::from(last_lines).join("\n")
}
