//! The temporary servers for tests: their settings, ports, directory and faults.

use std::fs::Permissions;
use std::io::{self, PipeWriter};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use roo_command::failure::{Exit, Failure};
use roo_proto::ids::Zxid;
use roo_status::probe::ProbedStatus;
use roo_status::status::Role;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::ensemble::options::{ServerOptions, port_of};
use crate::ensemble::supervisor::{Supervisor, server_command, share_secret};
use crate::servers::FourLetterClient;

/// The settings that differ from a server's defaults.
const SETTINGS: [&str; 11] = [
    "forceSync=no",
    "preAllocSize=1024",
    "ioThreads=2",
    "tickTime=100",
    // These limits are multiples of the tick by default. A busy machine must not cause elections.
    "maxSessionTimeout=600000",
    "initLimit=300",
    "syncLimit=100",
    "peer.heartbeatTimeoutMs=10000",
    "maxClientCnxns=0",
    "extendedTypesEnabled=true",
    "znode.container.checkIntervalMs=100",
];

/// The time between two queries of a server that isn't ready.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A shell script that waits until its stdin is closed, and then removes the directory `$1`.
const CLEANER_SCRIPT: &str = r#"while read -r line; do :; done; rm -rf -- "$1""#;

/// All servers, whether they run or not.
pub(super) struct Servers {
    list: Vec<Server>,
    supervisor: Supervisor,
    dir: TempDir,
    /// The arguments that all servers have in common.
    arguments: Vec<String>,
    /// The shell that runs `CLEANER_SCRIPT`, to remove the directory even if this process is
    /// killed.
    cleaner: Option<Child>,
    /// The write end of the cleaner's stdin. The servers inherit it as their stdout, so the pipe
    /// only closes once every process that could write to the directory has exited.
    cleaner_input: PipeWriter,
    four_letter: FourLetterClient,
}

struct Server {
    id: u16,
    client: Port,
    peer: Port,
    admin: Option<Port>,
    /// The fault of the server's latest process.
    fault: Option<Fault>,
}

/// What keeps a running server from taking part.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Frozen,
    Partitioned,
}

/// A port for a server.
struct Port {
    number: u16,
    /// Keeps the system from giving the port to another program, also while the server is down.
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Reserves a free port if `number` is 0.
    fn new(number: u16) -> Result<Self> {
        let reserve = || -> io::Result<Self> {
            // This socket never listens, so the server can bind the port as well. On macOS, that
            // also requires a different address.
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
            Ok(Self {
                number: socket.local_addr()?.port(),
                _reservation: Some(socket),
            })
        };
        match number {
            0 => reserve().context("cannot get a free port"),
            _ => Ok(Self {
                number,
                _reservation: None,
            }),
        }
    }

    fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.number).into()
    }
}

impl Servers {
    /// Creates the directory and reserves the ports.
    pub(super) fn prepare(count: u16, options: &ServerOptions) -> Result<Self> {
        let server = |id| {
            let port = |first| Port::new(port_of(id, first)?);
            Ok(Server {
                id,
                client: port(0)?,
                peer: port(options.peer_port.unwrap_or(0))?,
                admin: options.admin_port.map(port).transpose()?,
                fault: None,
            })
        };
        let list: Vec<Server> = (1..=count).map(server).collect::<Result<_>>()?;
        let dir = tempfile::Builder::new()
            .prefix("roo-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .context("cannot create a temporary directory; set TMPDIR to a writable one")?;
        // The path must be UTF-8, because it appears in the servers' settings and in JSON output.
        ensure!(
            dir.path().to_str().is_some(),
            "the path {} isn't valid UTF-8; set TMPDIR to another directory",
            dir.path().display()
        );
        let (output, cleaner_input) = io::pipe()?;
        // A failure to spawn the cleaner is tolerated: it's only needed after a SIGKILL.
        let cleaner = Command::new("/bin/sh")
            .args(["-c", CLEANER_SCRIPT, "roo-cleaner"])
            .arg(dir.path())
            .env("PATH", cleaner_path())
            .stdin(output)
            .stdout(Stdio::null())
            .process_group(0)
            .spawn();
        let mut arguments = Vec::from(SETTINGS.map(|setting| format!("-D{setting}")));
        arguments.push("-DlogLevel=warn".into());
        arguments.push(format!(
            "-Dadmin.enableServer={}",
            options.admin_port.is_some()
        ));
        arguments.extend(options.arguments());
        let mut servers = Self {
            list,
            supervisor: Supervisor::default(),
            dir,
            arguments,
            cleaner: cleaner.ok(),
            cleaner_input,
            four_letter: FourLetterClient::plain(),
        };
        if count > 1 {
            servers.form_ensemble()?;
        }
        Ok(servers)
    }

    /// Configures the servers as each other's peers, with a shared secret. `--peers` omits the
    /// client addresses, because Curator would adopt them and bypass the proxy.
    fn form_ensemble(&mut self) -> Result<()> {
        let peer = |server: &Server| format!("{}={}", server.id, server.peer.address());
        let peers: Vec<String> = self.list.iter().map(peer).collect();
        self.arguments.push(format!("--peers={}", peers.join(",")));
        share_secret(&Vec::from_iter(self.ids().map(|id| self.data_dir(id))))
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn data_dir(&self, id: u16) -> PathBuf {
        self.dir().join(id.to_string())
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u16> + use<> {
        Vec::from_iter(self.list.iter().map(|server| server.id)).into_iter()
    }

    /// Validates the server id in a command. The id may be omitted if there is only one server.
    pub(super) fn resolve_id(&self, id: Option<u16>) -> Result<u16> {
        match (id, self.list.len()) {
            (Some(id), _) => self.index(id).map(|_| id),
            (None, 1) => Ok(1),
            (None, count) => bail!("the command needs a server, from 1 to {count}"),
        }
    }

    fn index(&self, id: u16) -> Result<usize> {
        let found = self.list.iter().position(|server| server.id == id);
        let count = self.list.len();
        found.with_context(|| format!("there is no server {id}; the ids go from 1 to {count}"))
    }

    /// The address at which the server itself listens for clients.
    pub(super) fn address(&self, id: u16) -> Result<SocketAddr> {
        Ok(self.list[self.index(id)?].client.address())
    }

    pub(super) fn admin_url(&self, id: u16) -> Option<String> {
        let port = self.list[self.index(id).ok()?].admin.as_ref()?;
        Some(format!("http://{}", port.address()))
    }

    /// Starts a server, unless it's running.
    pub(super) fn start(&mut self, id: u16) -> Result<()> {
        let index = self.index(id)?;
        let server = &self.list[index];
        if self.supervisor.contains(id) {
            return Ok(());
        }
        let admin = server.admin.as_ref();
        let mut command = server_command(&self.data_dir(id), server.client.number, "*")?;
        command
            .arg("--supervised")
            .args((self.list.len() > 1).then(|| format!("--id={id}")))
            .args(admin.map(|port| format!("--admin-port={}", port.number)))
            .args(&self.arguments)
            // A test's server must not inherit systemd's socket or the user's log format.
            .env_remove("NOTIFY_SOCKET")
            .env_remove("ROO_LOG_FORMAT")
            // The server exits when its stdin is closed, which also happens if this process is killed.
            .stdin(Stdio::piped())
            .stdout(self.cleaner_input.try_clone()?);
        self.supervisor.start(id, &mut command)?;
        self.list[index].fault = None;
        Ok(())
    }

    /// Forgets a server's process if it has exited unexpectedly. A process that has just been
    /// killed may still exist, so this waits until it either exits or answers a probe.
    pub(super) async fn reap(&mut self, id: u16) -> Result<()> {
        while self.is_alive(id)? && self.probe(id).await.is_none() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Whether a server's process exists. Reaps it if it has exited.
    fn is_alive(&mut self, id: u16) -> Result<bool> {
        self.index(id)?;
        self.supervisor.reap(id)?;
        Ok(self.supervisor.contains(id))
    }

    /// Sends a signal to a server, if it's running, and waits until it has ended.
    pub(super) async fn stop(&mut self, id: u16, signal: Signal) -> Result<()> {
        if signal != Signal::KILL {
            self.set_fault(id, None).await?;
        }
        self.supervisor.signal(id, signal)?;
        while self.is_alive(id)? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Replaces a server's fault, if it's running. A partition has begun when the server has noticed it.
    pub(super) async fn set_fault(&mut self, id: u16, fault: Option<Fault>) -> Result<()> {
        let index = self.index(id)?;
        if !self.supervisor.contains(id) || self.list[index].fault == fault {
            return Ok(());
        }
        self.list[index].fault = fault;
        let is_partitioned = fault == Some(Fault::Partitioned);
        let signal = if fault == Some(Fault::Frozen) {
            Signal::STOP
        } else {
            Signal::CONT
        };
        self.supervisor.signal(id, signal)?;
        let line = if is_partitioned { super::PARTITION } else { "" };
        self.supervisor.send_line(id, line)?;
        while is_partitioned && self.probe(id).await.is_some_and(|it| it.is_serving()) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Whether the server with this client address is frozen or partitioned.
    pub(super) fn has_fault_at(&self, address: SocketAddr) -> bool {
        self.list.iter().any(|it| {
            it.client.address() == address && it.fault.is_some() && self.supervisor.contains(it.id)
        })
    }

    /// The servers that are running without a fault.
    fn working(&mut self) -> Result<Vec<u16>> {
        let mut ids = self.running()?;
        ids.retain(|id| self.address(*id).is_ok_and(|it| !self.has_fault_at(it)));
        Ok(ids)
    }

    /// The servers that are running.
    ///
    /// # Errors
    /// If a server has exited unexpectedly, with its exit code. Each exit is reported only once.
    pub(super) fn running(&mut self) -> Result<Vec<u16>> {
        for id in self.supervisor.ids() {
            if let Some(status) = self.supervisor.reap(id)? {
                let code = status.code().and_then(|code| u8::try_from(code).ok());
                let exit = code.filter(|code| *code != 0);
                let text = format!("server {id} has exited ({status}); its log is on stderr");
                bail!(Failure::new(exit.map_or(Exit::Failed, Exit::Code), text));
            }
        }
        Ok(self.supervisor.ids())
    }

    async fn probe(&self, id: u16) -> Option<ProbedStatus> {
        let address = self.address(id).ok()?.to_string();
        self.four_letter.probe(&address).await.ok()
    }

    /// Waits until all running servers are serving, and returns their leader. If they are too few
    /// for a quorum, waits until all of them answer and none is serving, and returns `None`.
    pub(super) async fn await_stable(&mut self) -> Result<Option<u16>> {
        loop {
            let running = self.working()?;
            let mut statuses = Vec::new();
            for id in &running {
                statuses.extend(self.probe(*id).await.map(|status| (*id, status)));
            }
            if statuses.len() == running.len() {
                if running.len() * 2 > self.list.len() {
                    if let Some(leader) = common_leader(&statuses) {
                        return Ok(Some(leader));
                    }
                } else if !statuses.iter().any(|(_, status)| status.is_serving()) {
                    return Ok(None);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until all running servers have applied a transaction.
    pub(super) async fn await_applied(&mut self, zxid: Zxid) -> Result<()> {
        let has_applied = |probed: ProbedStatus| probed.status.zxid >= Some(zxid);
        for id in self.working()? {
            while !self.probe(id).await.is_some_and(has_applied) {
                self.running()?;
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Kills the servers and removes the directory.
    pub(super) async fn remove(mut self) -> Result<()> {
        for id in self.ids() {
            self.stop(id, Signal::KILL).await?;
        }
        let removed = self.dir.close();
        if let Some(mut cleaner) = self.cleaner {
            cleaner.kill().await?;
        }
        removed.context("cannot remove the temporary directory")
    }
}

/// Where the cleaner looks for `rm`. A test may have changed `PATH`.
fn cleaner_path() -> std::ffi::OsString {
    let mut path = std::ffi::OsString::from("/bin:/usr/bin:");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    path
}

/// The leader's id, if it's in `statuses`, and all servers there are serving and agree on it.
fn common_leader(statuses: &[(u16, ProbedStatus)]) -> Option<u16> {
    let is_leader =
        |status: &ProbedStatus| matches!(status.status.role, Role::Leader | Role::Standalone);
    let (leader, _) = statuses.iter().find(|(_, status)| is_leader(status))?;
    let agrees = |(_, status): &(u16, ProbedStatus)| {
        let reported = status.ensemble_status().and_then(|member| member.leader);
        status.is_serving() && reported.is_none_or(|reported| reported == i64::from(*leader))
    };
    statuses.iter().all(agrees).then_some(*leader)
}
