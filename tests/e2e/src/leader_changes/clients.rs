//! The programs that increment counters, and the checks of what they report.
//!
//! A program gets the addresses of the servers, and runs until its input ends. For the server with
//! index N, it opens a session and writes to `/LIBRARY-N`. Each line of its output is N and one of:
//!
//! - `connected`, which Curator's program says once it holds its latch
//! - `version VERSION`, after a write
//! - `error WHY`, after a write that may or may not have taken effect
//! - any other complaint, such as `disconnected`

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use roo_testkit::process::Process;
use roo_testkit::session::Session;
use roo_testkit::wait::WAIT_TIMEOUT;

use crate::clients::programs;
use crate::counter::Counter;

pub(super) const LIBRARIES: [&str; 5] = ["java", "curator", "kazoo", "c", "go"];

/// How many writes each client must add after a change. The first replies may be older than it.
const WRITES: u64 = 5;

/// The running programs. Dropping them kills the processes.
pub(super) struct Clients {
    programs: Vec<Process>,
    clients: Vec<Client>,
    /// The lines of each library's program, and `None` when it has ended.
    lines: Receiver<(String, Option<String>)>,
}

impl Clients {
    /// Builds and starts the programs of these libraries.
    pub(super) fn start(libraries: &[String], servers: &[SocketAddr], dir: &Path) -> Result<Self> {
        // Compilers would compete with clients that already write.
        let commands = libraries
            .iter()
            .map(|library| programs::increments(library));
        let commands: Vec<_> = commands.collect::<Result<_>>()?;
        let (sender, lines) = channel();
        let mut all = Self {
            programs: Vec::new(),
            clients: Vec::new(),
            lines,
        };
        for (library, mut command) in libraries.iter().cloned().zip(commands) {
            for (server, address) in servers.iter().enumerate() {
                let mut session = Session::open_soon(*address)?;
                session.create(&format!("/{library}-{server}"), b"")?;
                session.close()?;
                all.clients.push(Client::new(&library, server));
            }
            command
                .args(servers.iter().map(SocketAddr::to_string))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(File::create(dir.join(format!("{library}.log")))?);
            let mut program = Process::spawn(&mut command)?;
            let output = BufReader::new(program.stdout.take().context("no standard output")?);
            all.programs.push(program);
            let sender = sender.clone();
            thread::spawn(move || {
                let lines = output.lines().map_while(Result::ok).map(Some);
                let mut lines = lines.chain([None]);
                lines.try_for_each(|line| sender.send((library.clone(), line)))
            });
        }
        Ok(all)
    }

    /// Lets the clients of a server complain until they have reconnected and written again.
    pub(super) fn excuse(&mut self, server: usize) -> Result<()> {
        self.read_waiting_lines()?;
        for client in &mut self.clients {
            if client.server == server {
                client.phase = Phase::Connecting;
            }
        }
        Ok(())
    }

    /// Waits until all clients are connected and have written again.
    pub(super) fn await_writes(&mut self) -> Result<()> {
        self.await_clients(|_| true)
    }

    /// Like [`Clients::await_writes`], but without the clients of one server.
    pub(super) fn await_writes_except_at(&mut self, server: usize) -> Result<()> {
        self.await_clients(|client| client.server != server)
    }

    fn await_clients(&mut self, is_awaited: impl Fn(&Client) -> bool) -> Result<()> {
        self.read_waiting_lines()?;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let goal = |client: &Client| client.counter.acknowledged + WRITES;
        let goals: Vec<u64> = self.clients.iter().map(goal).collect();
        let is_behind = |(client, goal): &(&Client, &u64)| {
            let is_done = client.phase == Phase::Writing && client.counter.acknowledged >= **goal;
            is_awaited(client) && !is_done
        };
        while let Some((client, _)) = self.clients.iter().zip(&goals).find(is_behind) {
            let left = deadline.checked_duration_since(Instant::now());
            let line = left.and_then(|left| self.lines.recv_timeout(left).ok());
            let (library, line) = line
                .with_context(|| format!("{} doesn't write for {WAIT_TIMEOUT:?}", client.name()))?;
            self.dispatch(&library, line)?;
        }
        Ok(())
    }

    fn read_waiting_lines(&mut self) -> Result<()> {
        while let Ok((library, line)) = self.lines.try_recv() {
            self.dispatch(&library, line)?;
        }
        Ok(())
    }

    fn dispatch(&mut self, library: &str, line: Option<String>) -> Result<()> {
        let line = line.with_context(|| format!("the program for {library} has ended"))?;
        let (index, report) = line.split_once(' ').unwrap_or_default();
        let is_sender =
            |client: &&mut Client| client.library == library && index.parse() == Ok(client.server);
        let client = self.clients.iter_mut().find(is_sender);
        let client = client.with_context(|| format!("{library} prints {line:?}"))?;
        client.record(report).with_context(|| client.name())
    }

    /// Prints how much each library has written.
    pub(super) fn print_totals(&self) {
        for clients in self.clients.chunk_by(|a, b| a.library == b.library) {
            let writes: u64 = clients.iter().map(|it| it.counter.acknowledged).sum();
            let errors: u64 = clients.iter().map(|it| it.excused_errors).sum();
            let library = &clients[0].library;
            println!("{library}: {writes} writes, and {errors} errors at killed servers");
        }
    }
}

/// A client may complain in every phase but the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Connecting,
    /// The error of a write on the old connection may still be reported.
    Connected,
    Writing,
}

struct Client {
    library: String,
    /// The index of its server.
    server: usize,
    phase: Phase,
    counter: Counter,
    excused_errors: u64,
}

impl Client {
    fn new(library: &str, server: usize) -> Self {
        Self {
            library: library.to_owned(),
            server,
            phase: Phase::Connecting,
            counter: Counter::default(),
            excused_errors: 0,
        }
    }

    fn name(&self) -> String {
        format!("{} at server {}", self.library, self.server + 1)
    }

    fn record(&mut self, report: &str) -> Result<()> {
        let (kind, detail) = report.split_once(' ').unwrap_or((report, ""));
        match (kind, self.phase) {
            ("version", _) => {
                self.counter.record_reply(detail.parse()?);
                if let Some(mismatch) = &self.counter.mismatch {
                    bail!("its counter {mismatch}");
                }
                if self.phase == Phase::Connected {
                    self.phase = Phase::Writing;
                }
            }
            (_, Phase::Writing) => bail!("reports {report:?} although its server is running"),
            ("connected", _) => self.phase = Phase::Connected,
            ("error", _) => {
                self.counter.record_unknown();
                self.excused_errors += 1;
            }
            _ => ensure!(kind != "expired", "its session has expired"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(reports: &[&str]) -> bool {
        let mut client = Client::new("java", 0);
        reports.iter().all(|report| client.record(report).is_ok())
    }

    #[test]
    fn a_client_may_only_complain_until_it_has_connected_and_written() {
        let start = ["disconnected", "connected", "error loss", "version 2"];
        assert!(passes(&start));
        for complaint in ["disconnected", "error loss", "lost its latch", "version 4"] {
            assert!(!passes(&[&start[..], &[complaint]].concat()), "{complaint}");
        }
        assert!(!passes(&["expired"]));
    }
}
