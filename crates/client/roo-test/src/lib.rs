#![doc = include_str!("../README.md")]
#![warn(missing_docs)]

mod process;

use std::io::{self, Result};
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use serde_json::{Value, json};

use process::Process;

/// The environment variable with the path of `roo`.
const PROGRAM_VARIABLE: &str = "ROOKEEPER_BIN";

/// Starts test servers with custom settings.
///
/// ```no_run
/// let builder = roo_test::Builder::new().setting("maxSessionTimeout", 4000);
/// let cluster = builder.start_cluster(5)?;
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Builder {
    program: Option<PathBuf>,
    arguments: Vec<String>,
}

impl Builder {
    /// A builder with the defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs this program, instead of `$ROOKEEPER_BIN` or `roo` from `PATH`.
    pub fn program(mut self, path: impl Into<PathBuf>) -> Self {
        self.program = Some(path.into());
        self
    }

    /// Sets a key of `zoo.cfg` on all servers.
    pub fn setting(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        self.arguments.push(format!("-D{key}={value}"));
        self
    }

    /// Uses consecutive client ports from `port` on, instead of arbitrary free ports.
    pub fn port(mut self, port: u16) -> Self {
        self.arguments.push(format!("--client-port={port}"));
        self
    }

    /// Starts a single server, and waits until it serves.
    ///
    /// # Errors
    /// If `roo` isn't found, or the server can't start. The error contains the end of its log.
    pub fn start_server(&self) -> Result<TestServer> {
        self.start(&["server"]).map(TestServer)
    }

    /// Starts an ensemble of `size` servers, and waits until all of them serve.
    ///
    /// # Errors
    /// Like [`Builder::start_server`].
    pub fn start_cluster(&self, size: u16) -> Result<TestCluster> {
        self.start(&["ensemble", "up", &size.to_string()])
            .map(TestCluster)
    }

    fn start(&self, subcommand: &[&str]) -> Result<Servers> {
        let variable = std::env::var_os(PROGRAM_VARIABLE).filter(|path| !path.is_empty());
        let program = self.program.clone().or(variable.map(PathBuf::from));
        let program = program.unwrap_or_else(|| "roo".into());
        let mut command = Command::new(&program);
        command
            .args(subcommand)
            .arg("--temporary")
            .args(&self.arguments);
        let mut process = Process::spawn(command).map_err(|error| {
            let program = program.display();
            let advice = format!("put roo in PATH, or set {PROGRAM_VARIABLE} to its path");
            io::Error::new(
                error.kind(),
                format!("cannot run {program}: {error}; {advice}"),
            )
        })?;
        let ready = process.read()?;
        let connect_string = json_field(&ready, "connect", Value::as_str)?.to_owned();
        let addresses = connect_string.split(',').map(str::parse);
        let addresses: std::result::Result<_, _> = addresses.collect();
        Ok(Servers {
            addresses: addresses.map_err(io::Error::other)?,
            connect_string,
            dir: json_field(&ready, "dir", Value::as_str)?.into(),
            process: Mutex::new(process),
        })
    }
}

/// What [`TestServer`] and [`TestCluster`] have in common: the servers' addresses, and methods that
/// inject faults.
///
/// A method that injects a fault blocks until the fault has taken effect. It fails if the given
/// session doesn't exist, if it needs a leader and there is none, or after 60 seconds.
#[derive(Debug)]
pub struct Servers {
    connect_string: String,
    addresses: Vec<SocketAddr>,
    dir: PathBuf,
    process: Mutex<Process>,
}

impl Servers {
    /// The addresses of all servers, for a client.
    #[must_use]
    pub fn connect_string(&self) -> &str {
        &self.connect_string
    }

    /// The address of each server, in the order of their ids, which begin with 1.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The temporary directory. Each server's data is in a subdirectory named after the server's
    /// id.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Ends a session and deletes its ephemeral nodes. Its client finds out when it reconnects.
    pub fn expire_session(&self, session: i64) -> Result<()> {
        self.run(&json!({"command": "expire_session", "session": session}))
    }

    /// Like [`Servers::expire_session`], for all sessions.
    pub fn expire_sessions(&self) -> Result<()> {
        self.run(&json!({"command": "expire_session"}))
    }

    /// Closes the connection of a session. The session lives on, and its client may reconnect.
    pub fn drop_connection(&self, session: i64) -> Result<()> {
        self.run(&json!({"command": "drop_connection", "session": session}))
    }

    /// Like [`Servers::drop_connection`], for all sessions.
    pub fn drop_connections(&self) -> Result<()> {
        self.run(&json!({"command": "drop_connection"}))
    }

    /// Lets the next write take effect, but closes its connection instead of replying.
    ///
    /// With `session`, only a write of that session counts. With `path`, only a successful write
    /// whose path starts with this text counts; it must include the client's chroot.
    pub fn lose_reply(&self, session: Option<i64>, path: Option<&str>) -> Result<()> {
        self.run(&json!({"command": "lose_reply", "session": session, "path": path}))
    }

    /// How many replies were lost so far.
    pub fn lost_replies(&self) -> Result<u64> {
        let status = self.call(&json!({"command": "status"}))?;
        json_field(&status, "lost_replies", Value::as_u64)
    }

    fn control(&self, command: &str, server: u16) -> Result<()> {
        self.run(&json!({"command": command, "server": server}))
    }

    fn run(&self, command: &Value) -> Result<()> {
        self.call(command).map(drop)
    }

    fn call(&self, command: &Value) -> Result<Value> {
        let mut process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        let response = process.call(command)?;
        if response["ok"] == true {
            return Ok(response);
        }
        Err(io::Error::other(json_field(
            &response,
            "error",
            Value::as_str,
        )?))
    }
}

/// A single server. Dropping it ends the server and removes its data.
#[derive(Debug)]
pub struct TestServer(Servers);

impl TestServer {
    /// Starts a server on a free port, and waits until it serves. [`Builder`] has options.
    ///
    /// # Errors
    /// Like [`Builder::start_server`].
    pub fn start() -> Result<Self> {
        Builder::new().start_server()
    }

    /// Kills the server, as a crash would. Its data remains.
    pub fn kill(&self) -> Result<()> {
        self.control("kill", 1)
    }

    /// Freezes the server, as in a long pause. Its connections stay open.
    pub fn freeze(&self) -> Result<()> {
        self.control("freeze", 1)
    }

    /// Resumes the server after a freeze.
    pub fn resume(&self) -> Result<()> {
        self.control("resume", 1)
    }

    /// Shuts the server down. Its data remains.
    pub fn stop(&self) -> Result<()> {
        self.control("stop", 1)
    }

    /// Shuts the server down if it's running, and starts it with the same port and data.
    pub fn restart(&self) -> Result<()> {
        self.control("restart", 1)
    }
}

impl Deref for TestServer {
    type Target = Servers;

    fn deref(&self) -> &Servers {
        &self.0
    }
}

/// An ensemble, whose servers have ids from 1. Dropping it ends them and removes their data.
///
/// A method that stops or starts a server waits until the running servers serve clients again,
/// provided that they are a majority.
#[derive(Debug)]
pub struct TestCluster(Servers);

impl TestCluster {
    /// Starts `size` servers on free ports, and waits until they serve. [`Builder`] has options.
    ///
    /// # Errors
    /// Like [`Builder::start_server`].
    pub fn start(size: u16) -> Result<Self> {
        Builder::new().start_cluster(size)
    }

    /// The leader's id, or `None` if too few servers are running.
    pub fn leader(&self) -> Result<Option<u16>> {
        Ok(as_id(&self.call(&json!({"command": "status"}))?["leader"]))
    }

    /// Kills the leader, and returns its id.
    pub fn kill_leader(&self) -> Result<u16> {
        let response = self.call(&json!({"command": "kill_leader"}))?;
        json_field(&response, "server", as_id)
    }

    /// Kills a server, as a crash would. Its data remains.
    pub fn kill(&self, server: u16) -> Result<()> {
        self.control("kill", server)
    }

    /// Freezes a server, as in a long pause. Its connections stay open.
    pub fn freeze(&self, server: u16) -> Result<()> {
        self.control("freeze", server)
    }

    /// Cuts a server off from the others. Its clients can still reach it.
    pub fn partition(&self, server: u16) -> Result<()> {
        self.control("partition", server)
    }

    /// Resumes a server after a freeze or a partition.
    pub fn resume(&self, server: u16) -> Result<()> {
        self.control("resume", server)
    }

    /// Shuts a server down. Its data remains.
    pub fn stop(&self, server: u16) -> Result<()> {
        self.control("stop", server)
    }

    /// Shuts a server down if it's running, and starts it with the same port and data.
    pub fn restart(&self, server: u16) -> Result<()> {
        self.control("restart", server)
    }
}

impl Deref for TestCluster {
    type Target = Servers;

    fn deref(&self) -> &Servers {
        &self.0
    }
}

fn as_id(value: &Value) -> Option<u16> {
    value.as_u64()?.try_into().ok()
}

/// Extracts the field `name` from a line of JSON that `roo` has printed, and converts it with
/// `read`.
fn json_field<'v, T>(line: &'v Value, name: &str, read: fn(&'v Value) -> Option<T>) -> Result<T> {
    let missing = || io::Error::other(format!("expected {name} in this line from roo: {line}"));
    read(&line[name]).ok_or_else(missing)
}
