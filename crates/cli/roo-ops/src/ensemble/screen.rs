//! The output of `roo ensemble up`: the servers' log lines, each prefixed with the server's number,
//! and the ensemble's status in a line below them. If the output isn't a terminal, the status is
//! written only when it changes, and there are no colours. With `--json`, each line is an object.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use roo_command::line_tag;
use roo_command::terminal::{escape, print_json, print_raw};
use serde_json::json;

#[derive(Debug)]
pub(super) struct Screen {
    is_terminal: bool,
    is_json: bool,
    status: String,
    began: Instant,
    /// The servers that haven't had a leader yet.
    starting: BTreeSet<u16>,
    has_shown_console: bool,
}

/// The servers' routine log lines are hidden during the start, but for no longer than this.
const QUIET_START: Duration = Duration::from_secs(5);

/// ANSI codes of colours that are readable on dark and on light backgrounds.
const COLOURS: [u8; 6] = [36, 33, 35, 32, 34, 31];

impl Screen {
    pub(super) fn new(is_json: bool, servers: impl Iterator<Item = u16>) -> Self {
        Self {
            is_terminal: std::io::stdout().is_terminal() && !is_json,
            is_json,
            status: String::new(),
            began: Instant::now(),
            starting: servers.collect(),
            has_shown_console: false,
        }
    }

    pub(super) fn print_server_log(&mut self, id: u16, line: &str) {
        let (tag, line) = line_tag::split(line);
        if self.is_json {
            let _ = print_json(&json!({ "server": id, "log": line }));
            return;
        }
        if tag == Some(line_tag::CONSOLE)
            && let Some((_, url)) = line.rsplit_once(' ')
            && id == 1
            && !std::mem::replace(&mut self.has_shown_console, true)
        {
            return self.print_line("console ", url);
        }
        if tag.is_some_and(|tag| self.is_routine(id, tag)) {
            return;
        }
        let colour = COLOURS[usize::from(id.saturating_sub(1)) % COLOURS.len()];
        self.print_line(&self.label(&id.to_string(), colour), &escape(line));
    }

    /// Whether a line with this tag belongs to a server's banner, or to an uneventful start.
    fn is_routine(&mut self, id: u16, tag: &str) -> bool {
        let is_starting = self.is_starting();
        let is_elected = tag.split('.').next() == Some("elected");
        if is_elected || tag == "leader_found.after_start" {
            self.starting.remove(&id);
        }
        matches!(tag, line_tag::BANNER | line_tag::CONSOLE) || (is_starting && !is_elected)
    }

    fn is_starting(&self) -> bool {
        !self.starting.is_empty() && self.began.elapsed() < QUIET_START
    }

    /// Prints a message from `roo ensemble up` itself, as opposed to a server's log line.
    pub(super) fn print_message(&mut self, line: &str) {
        if self.is_json {
            let _ = print_json(&json!({ "message": line }));
            return;
        }
        self.print_line(&self.label("-", 1), line);
    }

    fn label(&self, name: &str, colour: u8) -> String {
        if self.is_terminal {
            format!("\x1b[{colour}m[{name}]\x1b[0m")
        } else {
            format!("[{name}]")
        }
    }

    fn print_line(&mut self, label: &str, line: &str) {
        let status = &self.status;
        // Ignore errors: the servers must keep running even if the terminal was closed.
        let _ = print_raw(&if self.is_terminal {
            format!("\r\x1b[2K{label} {line}\r\n\x1b[7m{status}\x1b[0m")
        } else {
            format!("{label} {line}\n")
        });
    }

    /// Updates the status line.
    pub(super) fn update_status(&mut self, status: String) {
        if status == self.status
            || (!self.is_terminal && !self.is_json && self.starting.len() > 1 && self.is_starting())
        {
            return;
        }
        self.status = status;
        if self.is_terminal {
            let _ = print_raw(&format!("\r\x1b[2K\x1b[7m{}\x1b[0m", self.status));
        } else {
            let status = self.status.clone();
            self.print_message(&status);
        }
    }

    /// Removes the status line.
    pub(super) fn clear_status(&mut self) {
        self.status.clear();
        if self.is_terminal {
            let _ = print_raw("\r\x1b[2K");
        }
    }
}
