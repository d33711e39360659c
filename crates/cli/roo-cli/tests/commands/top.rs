//! Tests for `roo top`.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, Stdio};

use roo_testkit::servers::free_address;
use rustix::termios::{LocalModes, tcgetattr};

use crate::support::process::{roo, signal, standalone, terminal};
use crate::support::{Background, Fixture, Output, args};
use roo_testkit::process::Process;
use roo_testkit::text::assert_contains;
use serde_json::Value;

fn top(hosts: &str, words: &[&str]) -> Output {
    let mut command = roo();
    command.args(["-s", hosts, "top"]).args(words);
    Output::of(command.env_remove("ROO_SERVERS"))
}

#[test]
fn reachable_and_unreachable_servers_are_shown() {
    let (_dir, server) = standalone("4lw.commands.whitelist=srvr,mntr\n");

    let hosts = format!("{},{}", server.address, free_address().unwrap());
    let once = top(&hosts, &["--once"]);
    let shown = once.out;
    assert_eq!(once.code, Some(0), "{shown}");
    assert_contains(&shown, "1 of 2 servers reachable");
    assert_contains(&shown, "standalone");
    assert_contains(&shown, "down");
    assert!(
        shown.contains("is unreachable") && !shown.contains('\x1b'),
        "{shown}"
    );

    let once = top(&hosts, &["--once", "--json", "--only-given"]);
    let object: Value = serde_json::from_str(&once.out).unwrap();
    assert_eq!(object["servers"][0]["role"], "standalone");
    assert_eq!(object["servers"][0]["lag"], 0);
    assert!(object["servers"][0]["sessions"].is_u64(), "{object}");
    assert_eq!(object["servers"][1]["role"], "down");
}

#[test]
fn the_second_refresh_shows_rates() {
    let (_dir, server) = standalone("");
    let line = format!("-s {} top --json --interval=100ms", server.address);
    let mut command = roo();
    command.args(args(&line));
    let top = Background::start(command);
    let look = || -> Value { serde_json::from_str(&top.line()).unwrap() };
    assert!(look()["servers"][0]["received_per_second"].is_null());
    let second = look();
    assert!(
        second["servers"][0]["received_per_second"].is_f64(),
        "{second}"
    );
}

#[test]
fn nohup_keeps_it_running_without_a_terminal() {
    let fixture = Fixture::new("");
    let top = fixture.command(&["top", "--json", "--interval=100ms"]);
    let mut command = Command::new("sh");
    command.args(["-c", "trap '' HUP; exec \"$0\" \"$@\""]);
    let running = Background::start({
        command.arg(top.get_program()).args(top.get_args());
        command
    });
    running.line();
    running.signal("HUP");
    for _ in 0..10 {
        running.line();
    }
}

#[test]
fn errors_of_the_display_are_one_line() {
    let hosts = free_address().unwrap().to_string();
    let cases: [(&str, &[&str], i32, &str); 4] = [
        (&hosts, &["--once", "--only-given"], 3, "no server answered"),
        ("a:b", &["--once"], 2, "invalid connect string"),
        ("", &["--once"], 2, "invalid connect string"),
        (&hosts, &["--interval=1ms"], 2, "at least 100ms"),
    ];
    for (hosts, words, code, line) in cases {
        let output = top(hosts, words);
        assert_eq!(output.code, Some(code), "{output:?}");
        output.assert_err(line);
    }
}

/// A terminal with a running program.
struct Terminal {
    ours: File,
    theirs: File,
    child: Process,
    shown: String,
}

impl Terminal {
    fn start(mut command: Command) -> Self {
        let (ours, theirs) = terminal();
        command.stdin(theirs.try_clone().unwrap());
        command.stdout(theirs.try_clone().unwrap());
        Self {
            child: Process::spawn(command.stderr(Stdio::null())).unwrap(),
            ours,
            theirs,
            shown: String::new(),
        }
    }

    /// Waits until `what` appears in the new output.
    fn shows(&mut self, what: &str) {
        let mut bytes = [0; 4096];
        loop {
            if let Some(at) = self.shown.find(what) {
                self.shown.drain(..at + what.len());
                return;
            }
            let count = self.ours.read(&mut bytes).unwrap();
            let text = String::from_utf8_lossy(&bytes[..count]);
            self.shown.push_str(&text);
        }
    }

    fn types(&mut self, keys: &str) {
        self.ours.write_all(keys.as_bytes()).unwrap();
    }

    /// Whether the terminal is in line mode with echo, as shells expect.
    fn is_as_before(&self) -> bool {
        let modes = tcgetattr(&self.theirs).unwrap().local_modes;
        modes.contains(LocalModes::ICANON | LocalModes::ECHO)
    }
}

#[test]
fn keys_sort_pause_and_quit_and_the_terminal_is_restored() {
    let fixture = Fixture::new("");
    let mut terminal = Terminal::start(fixture.command(&["top", "--interval=100ms"]));
    terminal.shows("1 of 1 server reachable");
    assert!(!terminal.is_as_before());
    terminal.types("x?");
    terminal.shows("q quit, s sort");
    terminal.types("s");
    terminal.shows("(by lag)");
    // Only the characters that change are drawn.
    terminal.types(" ");
    terminal.shows(", paused, p continues)");
    terminal.types("p");
    terminal.shows(")");
    terminal.types("q");
    terminal.shows("\x1b[?1049l");
    assert_eq!(terminal.child.wait().unwrap().code(), Some(0));
    assert!(terminal.is_as_before());
}

#[test]
fn the_terminal_is_restored_after_ctrl_c_or_a_signal() {
    let fixture = Fixture::new("");
    for code in [0, 143] {
        let mut terminal = Terminal::start(fixture.command(&["top", "--interval=100ms"]));
        terminal.shows("1 of 1 server reachable");
        match code {
            0 => terminal.types("\x03"),
            _ => signal(terminal.child.id(), "TERM"),
        }
        terminal.shows("\x1b[?1049l");
        assert_eq!(terminal.child.wait().unwrap().code(), Some(code));
        assert!(terminal.is_as_before());
    }
}
