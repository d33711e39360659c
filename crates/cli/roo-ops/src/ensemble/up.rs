//! `roo ensemble up`: starts the servers, shows their logs, and stops them when it ends.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use roo_command::connect;
use roo_command::failure::exit_with;
use roo_command::output::Output;
use roo_command::terminal;
use rustix::process::Signal;
use signal_hook::consts::{SIGCHLD, SIGINT, SIGTERM, SIGUSR1};
use signal_hook::iterator::Signals;

use super::options::{DEFAULT_SERVERS, ServerOptions, port_of};
use super::screen::Screen;
use super::supervisor::{Supervisor, server_command, share_secret};
use super::{START_STOP_TIMEOUT, survey, view};
use crate::cert;
use roo_command::connect::local_ensemble::{self, Ensemble, EnsembleDir, Server};

/// All four-letter words except for those that list paths whatever their ACLs.
const WORDS: &str = "apiv,conf,cons,crst,dirs,envi,ftfl,gtmk,hash,isro,lgif,mntr,peer,ruok,srst,\
                     srvr,stat,stmk,wchs";

/// The first client port to try: ZooKeeper's default.
const CLIENT_PORT: u16 = 2181;
const PEER_PORT: u16 = 2888;
const ADMIN_PORT: u16 = 8080;

/// Maximum number of log lines that wait to be printed.
const EVENT_QUEUE_CAPACITY: usize = 1024;

/// A message from a background thread to the main loop.
enum Event {
    /// A server's id, and a line of its output.
    Line(u16, String),
    /// The new text of the status line.
    Status(String),
    Signal(i32),
}

/// Runs the servers until a signal says to stop.
pub(super) fn run(
    folder: &EnsembleDir,
    server_count: Option<u16>,
    wants_tls: bool,
    options: &ServerOptions,
    out: &mut Output,
) -> Result<()> {
    options.check(server_count)?;
    let mut state = prepare(folder, server_count, options)?;
    let pki = folder.certificate_dir();
    let [ca, ..] = cert::DEVELOPMENT_FILES;
    // Once an ensemble has certificates, it keeps using them.
    let has_tls = pki.join(ca).exists();
    if wants_tls && !has_tls {
        cert::create_for_development(&pki)?;
    }
    let dirs = state.servers.iter().map(|it| folder.data_dir(it.id));
    share_secret(&Vec::from_iter(dirs))?;
    let (events, inbox) = mpsc::sync_channel(EVENT_QUEUE_CAPACITY);
    watch_signals(events.clone())?;
    state.runner = local_ensemble::process(std::process::id());
    folder.save(&state)?;
    let screen = Screen::new(out.is_json(), state.servers.iter().map(|it| it.id));
    let mut runner = Runner {
        folder,
        options,
        state,
        supervisor: Supervisor::default(),
        events,
        screen,
        pki: (wants_tls || has_tls).then_some(pki),
    };
    runner.print_banner(out);
    let result = runner
        .start_all()
        .and_then(|()| runner.run_event_loop(&inbox));
    let stopped = runner.stop_all(&inbox);
    result.and(stopped)
}

/// Loads the directory's ensemble or creates a new one. None of its servers may be running.
fn prepare(
    folder: &EnsembleDir,
    server_count: Option<u16>,
    options: &ServerOptions,
) -> Result<Ensemble> {
    let Some(state) = folder.load_if_present()? else {
        let servers = server_count.unwrap_or(DEFAULT_SERVERS);
        if servers.is_multiple_of(2) {
            terminal::print_stderr(format_args!(
                "roo: {servers} servers tolerate no more failures than {} do",
                servers - 1
            ));
        }
        return assign_ports(servers, options);
    };
    if let Some(runner) = state
        .runner
        .filter(|runner| local_ensemble::is_runner(*runner))
    {
        bail!(
            "this ensemble is already running (process {}); see roo status, or stop it with roo ensemble stop",
            runner.pid
        );
    }
    let orphans: Vec<String> = state
        .servers
        .iter()
        .filter(|server| folder.is_running(server))
        .map(|server| server.id.to_string())
        .collect();
    ensure!(
        orphans.is_empty(),
        "servers {} are still running, but the roo ensemble up that started them is not; stop them with roo ensemble stop",
        orphans.join(", ")
    );
    let existing = state.servers.len();
    ensure!(
        server_count.is_none_or(|servers| usize::from(servers) == existing),
        "the ensemble in {} has {existing} servers; remove the directory to start over, or choose another with --dir",
        folder.display()
    );
    if let Some(first) = state.servers.first() {
        for (option, given, port) in [
            ("--client-port", options.client_port, first.client_port),
            ("--peer-port", options.peer_port, first.peer_port),
        ] {
            ensure!(
                given.is_none_or(|given| given == port),
                "the ensemble in {} was created with {option} {port}; remove the directory to start over, or choose another with --dir",
                folder.display()
            );
        }
    }
    for port in state
        .servers
        .iter()
        .flat_map(|server| [server.client_port, server.peer_port])
    {
        ensure!(
            is_free(port),
            "port {port} of this ensemble is in use by another program; stop that program, or remove {} to start over with other ports",
            folder.display()
        );
    }
    Ok(state)
}

/// Returns the setting for the admin port of server `id`, counting up from `first`. If the user has
/// chosen no port and the default one is in use, the setting disables the admin server.
fn admin_setting(id: u16, first: Option<u16>) -> Result<String> {
    let port = port_of(id, first.unwrap_or(ADMIN_PORT))?;
    Ok(if first.is_some() || is_free(port) {
        format!("zookeeper.admin.serverPort={port}")
    } else {
        "zookeeper.admin.enableServer=false".into()
    })
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

/// Describes a new ensemble, with the given ports or the first free ones from the defaults upwards.
fn assign_ports(servers: u16, options: &ServerOptions) -> Result<Ensemble> {
    let mut defaults = (CLIENT_PORT..).take(servers.into());
    if options.client_port.is_none()
        && let Some(port) = defaults.find(|port| !is_free(*port))
    {
        terminal::print_stderr(format_args!(
            "roo: port {port} is in use by another program; the ensemble uses other ports"
        ));
    }
    let mut taken = BTreeSet::new();
    let mut choose = |id, option, given: Option<u16>, default: u16| {
        let mut take = |port: &u16| is_free(*port) && taken.insert(*port);
        let Some(first) = given else {
            let found = (default..=u16::MAX).find(take);
            return found.with_context(|| format!("no free ports at or above {default}"));
        };
        ensure!(first != 0, "{option} 0 needs --temporary");
        let port = port_of(id, first)?;
        ensure!(
            take(&port),
            "port {port} is in use; choose another {option}"
        );
        Ok(port)
    };
    let new_server = |id| {
        Ok(Server {
            id,
            client_port: choose(id, "--client-port", options.client_port, CLIENT_PORT)?,
            peer_port: choose(id, "--peer-port", options.peer_port, PEER_PORT)?,
            process: None,
        })
    };
    let servers: Result<Vec<Server>> = (1..=servers).map(new_server).collect();
    Ok(Ensemble {
        runner: None,
        servers: servers?,
    })
}

fn watch_signals(events: SyncSender<Event>) -> Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGUSR1, SIGCHLD])?;
    thread::Builder::new()
        .name("signals".into())
        .spawn(move || {
            for signal in signals.forever() {
                if events.send(Event::Signal(signal)).is_err() {
                    return;
                }
            }
        })?;
    Ok(())
}

/// Shows what the servers do, and keeps the state file up to date.
struct Runner<'a> {
    folder: &'a EnsembleDir,
    options: &'a ServerOptions,
    state: Ensemble,
    supervisor: Supervisor,
    events: SyncSender<Event>,
    screen: Screen,
    /// The directory of the certificates, if the ensemble has some.
    pki: Option<PathBuf>,
}

impl Runner<'_> {
    fn print_banner(&mut self, out: &mut Output) {
        let ports = self.state.servers.iter();
        let hosts: Vec<String> = ports
            .map(|server| format!("127.0.0.1:{}", server.client_port))
            .collect();
        let hosts = hosts.join(",");
        if out.is_json() {
            let dir = self.folder.display().to_string();
            // The servers must go on even if the output is closed.
            let _ = terminal::print_json(&serde_json::json!({ "connect": hosts, "dir": dir }));
            return;
        }
        let mut servers = self.state.servers.iter();
        let export = if servers.any(|server| server.client_port == CLIENT_PORT) {
            String::new()
        } else {
            // Without this variable, roo's commands would use the server on the default port.
            format!("roo      export ROO_SERVERS={hosts}\n")
        };
        let tls = self.pki.as_ref().map(|pki| {
            let [ca, _, client] = cert::DEVELOPMENT_FILES.map(|name| pki.join(name));
            format!(
                "tls      export ROO_CA={} ROO_CERT={}\n",
                ca.display(),
                client.display()
            )
        });
        let tls = tls.unwrap_or_default();
        let text = format!(
            "servers  {}\n\
             data     {}\n\
             connect  zkCli.sh -server {hosts}\n\
             {export}{tls}\
             check    roo status\n\
             control  roo ensemble kill ID | start ID | stop\n\
             stop     ctrl-C\n",
            self.state.servers.len(),
            self.folder.display(),
        );
        // The servers must go on even if the output is closed.
        let _ = terminal::print_text(&text);
    }

    fn start_all(&mut self) -> Result<()> {
        let ids: Vec<u16> = self.state.servers.iter().map(|server| server.id).collect();
        for id in ids {
            // Discard start requests left over from an earlier `roo ensemble up`.
            self.folder.take_request(id);
            self.start(id)?;
        }
        Ok(())
    }

    fn start(&mut self, id: u16) -> Result<()> {
        let peers: Vec<String> = self
            .state
            .servers
            .iter()
            .map(|server| {
                let (id, peer, client) = (server.id, server.peer_port, server.client_port);
                // The list includes the client addresses, so clients can find all servers through a
                // single one.
                format!("{id}=127.0.0.1:{peer};127.0.0.1:{client}")
            })
            .collect();
        let port = self.state.server(id)?.client_port;
        let mut command = server_command(&self.folder.data_dir(id), port, WORDS)?;
        command
            .args(["--id", &id.to_string(), "--peers", &peers.join(",")])
            .args(["-D", &admin_setting(id, self.options.admin_port)?])
            .arg("--tag-lines")
            .args(self.tls_settings())
            .args(self.options.arguments())
            // Without the allocator's variable, the server would re-execute itself to set it, and
            // `is_running` couldn't read its arguments in the meantime.
            .envs(roo_os::allocator::tunables_variable())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let child = self.supervisor.start(id, &mut command)?;
        let process = local_ensemble::process(child.id());
        let (output, errors) = (child.stdout.take(), child.stderr.take());
        self.forward_output(id, output)?;
        self.forward_output(id, errors)?;
        for server in &mut self.state.servers {
            if server.id == id {
                server.process = process;
            }
        }
        self.folder.save(&self.state)
    }

    /// Starts a thread that prints a server's output line by line, even if it isn't valid UTF-8.
    fn forward_output(&self, id: u16, output: Option<impl Read + Send + 'static>) -> Result<()> {
        let (output, events) = (
            output.context("the output of a server")?,
            self.events.clone(),
        );
        thread::Builder::new().spawn(move || {
            let mut output = BufReader::new(output);
            let mut line = Vec::new();
            while output.read_until(b'\n', &mut line).is_ok_and(|n| n > 0) {
                let text = String::from_utf8_lossy(&line).trim_end().to_owned();
                if events.send(Event::Line(id, text)).is_err() {
                    return;
                }
                line.clear();
            }
        })?;
        Ok(())
    }

    /// The server's arguments for TLS.
    fn tls_settings(&self) -> Vec<String> {
        let Some(pki) = &self.pki else {
            return Vec::new();
        };
        let [ca, server, _] = cert::DEVELOPMENT_FILES.map(|name| pki.join(name));
        let settings = [
            "client.portUnification=true".to_owned(),
            format!("ssl.keyStore.location={}", server.display()),
            format!("ssl.trustStore.location={}", ca.display()),
            "sslQuorum=true".to_owned(),
            format!("ssl.quorum.keyStore.location={}", server.display()),
            format!("ssl.quorum.trustStore.location={}", ca.display()),
        ];
        let settings = settings.into_iter();
        settings
            .flat_map(|setting| ["-D".to_owned(), format!("zookeeper.{setting}")])
            .collect()
    }

    /// Handles events until a signal says to stop, or until the last server has ended after a
    /// failure.
    fn run_event_loop(&mut self, inbox: &Receiver<Event>) -> Result<()> {
        let _status = self.watch_status()?;
        let mut failed = 0;
        loop {
            match inbox.recv()? {
                Event::Line(id, line) => self.screen.print_server_log(id, &line),
                Event::Status(status) => self.screen.update_status(status),
                // A request to start a server may come before or after the end of its last process.
                Event::Signal(SIGUSR1 | SIGCHLD) => {
                    failed += self.reap()?;
                    self.start_requested();
                    if self.supervisor.ids().is_empty() && failed > 0 {
                        self.drain(inbox);
                        self.screen.clear_status();
                        self.screen.print_message("no server is running any more");
                        return Ok(exit_with(1)?);
                    }
                }
                Event::Signal(_) => return Ok(()),
            }
        }
    }

    /// Starts a thread that queries the servers every second until the sender is dropped.
    fn watch_status(&self) -> Result<Sender<()>> {
        let (stop, stopped) = mpsc::channel();
        let (folder, events) = (self.folder.clone(), self.events.clone());
        thread::Builder::new().spawn(move || {
            while stopped.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                if let Ok(state) = folder.load() {
                    let query = async { Ok(survey::query_local_ensemble(&folder, &state).await) };
                    let Ok(status) = connect::block_on(query) else {
                        return;
                    };
                    let status = view::summary(&status);
                    if events.send(Event::Status(status)).is_err() {
                        return;
                    }
                }
            }
        })?;
        Ok(stop)
    }

    /// Starts the servers for which `roo ensemble start` has left a request.
    fn start_requested(&mut self) {
        // If a server's process is exiting but hasn't been reaped, keep its start request for
        // later.
        let is_ending = |server: &&Server| {
            self.supervisor.contains(server.id) && !self.folder.is_running(server)
        };
        let others = self.state.servers.iter().filter(|it| !is_ending(it));
        let ids: Vec<u16> = others.map(|server| server.id).collect();
        for id in ids {
            if self.folder.take_request(id) && !self.supervisor.contains(id) {
                self.screen.print_message(&format!("starting server {id}"));
                if let Err(error) = self.start(id) {
                    self.screen.print_message(&format!("{error:#}"));
                }
            }
        }
    }

    /// Removes servers that have ended. Returns how many of them ended unexpectedly.
    fn reap(&mut self) -> Result<usize> {
        let mut ended: Vec<(u16, ExitStatus)> = Vec::new();
        for id in self.supervisor.ids() {
            ended.extend(self.supervisor.reap(id)?.map(|status| (id, status)));
        }
        for (id, status) in &ended {
            let how = status.signal().map_or_else(
                || format!("exited ({status})"),
                |signal| format!("was killed by signal {signal}"),
            );
            let hint = format!("server {id} {how}; restart it with roo ensemble start {id}");
            self.screen.print_message(&hint);
        }
        let has_exit_code = |(_, status): &&(u16, ExitStatus)| status.signal().is_none();
        Ok(ended.iter().filter(has_exit_code).count())
    }

    /// Prints the remaining log lines of servers that have ended.
    fn drain(&mut self, inbox: &Receiver<Event>) {
        while let Ok(event) = inbox.recv_timeout(Duration::from_millis(100)) {
            if let Event::Line(id, line) = event {
                self.screen.print_server_log(id, &line);
            }
        }
    }

    /// Stops all servers while printing their logs. Kills them after a second ctrl-C or a timeout.
    fn stop_all(&mut self, inbox: &Receiver<Event>) -> Result<()> {
        self.screen.clear_status();
        self.signal_all(Signal::TERM)?;
        let began = Instant::now();
        while !self.supervisor.ids().is_empty() {
            match inbox.recv_timeout(Duration::from_millis(100)) {
                Ok(Event::Line(id, line)) => self.screen.print_server_log(id, &line),
                Ok(Event::Signal(SIGINT | SIGTERM)) => self.signal_all(Signal::KILL)?,
                Ok(Event::Signal(_) | Event::Status(_)) | Err(_) => {}
            }
            if began.elapsed() > START_STOP_TIMEOUT {
                self.signal_all(Signal::KILL)?;
            }
            for id in self.supervisor.ids() {
                // After an error, the next round tries again.
                let _ = self.supervisor.reap(id);
            }
        }
        self.drain(inbox);
        for server in &mut self.state.servers {
            server.process = None;
        }
        self.state.runner = None;
        self.folder.save(&self.state)?;
        self.screen.print_message("stopped");
        Ok(())
    }

    fn signal_all(&self, signal: Signal) -> Result<()> {
        for id in self.supervisor.ids() {
            self.supervisor.signal(id, signal)?;
        }
        Ok(())
    }
}
