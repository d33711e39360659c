//! The three hosts of the ensemble, as directories and processes on this machine.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use roo_client::{ClientTls, Options};
use roo_testkit::process::Process;
use roo_testkit::servers::{fetch, free_ports, log_end, output_of, roo_binary};
use roo_testkit::wait::{WAIT_TIMEOUT, Wait};
use rustix::process::{Pid, Signal, kill_process};

pub(super) const WAIT: Wait = Wait::DEFAULT.every_ms(5);

/// What runs on the monotonic clock has to be as fast as the weeks.
const SETTINGS: &str = "snapCount=40 preAllocSize=256 autopurge.purgeInterval=1s backup.intervalMs=100 \
                        scrub.intervalMs=60000 admin.enableServer=true admin.serverAddress=127.0.0.1";

pub(super) struct Host {
    id: u32,
    pub(super) dir: PathBuf,
    program: PathBuf,
    /// For clients, servers, joins and probes.
    ports: Vec<u16>,
    process: Option<Process>,
}

pub(super) struct Hosts {
    /// The working directory of all commands.
    pub(super) dir: PathBuf,
    pub(super) all: Vec<Host>,
    restarts: u32,
    transfers: u32,
}

impl Host {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(line.split(' ')).env("ROO_DIR", &self.dir);
        command.current_dir(self.dir.with_file_name(""));
        command
    }

    fn log(&self) -> PathBuf {
        self.dir.with_extension("log")
    }

    fn address(&self, port: usize) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ports[port]).into()
    }

    fn start(&mut self, line: &str) -> Result<()> {
        self.process = Some(Process::spawn_logged(&mut self.command(line), &self.log())?);
        Ok(())
    }

    fn stop(&mut self, signal: Signal) -> Result<()> {
        let mut process = self.process.take().context("it isn't running")?;
        kill_process(Pid::from_child(&process), signal)?;
        let status = process.await_end(WAIT_TIMEOUT)?;
        let is_clean = signal == Signal::KILL || status.is_some_and(|it| it.success());
        ensure!(is_clean, "server {} has ended with {status:?}", self.id);
        Ok(())
    }

    pub(super) fn pid(&self) -> Result<u32> {
        Ok(self.process.as_ref().context("it isn't running")?.id())
    }

    /// Succeeds if the server serves.
    pub(super) fn probe(&self) -> Result<()> {
        fetch(self.address(3), "/readyz").map(drop)
    }

    fn await_line(&self, part: &str) -> Result<()> {
        WAIT.until_ok(part, || {
            let log = fs::read_to_string(self.log())?;
            ensure!(log.contains(part), "{}", log_end(&log));
            Ok(())
        })
    }
}

impl Hosts {
    pub(super) fn create(dir: &Path, program: PathBuf) -> Result<Self> {
        let mut hosts = Self {
            dir: dir.into(),
            all: Vec::new(),
            restarts: 0,
            transfers: 0,
        };
        let settings = SETTINGS.split(' ').map(|it| format!("-D{it}"));
        let (settings, backup) = (Vec::from_iter(settings).join(" "), dir.join("backup"));
        let init = format!("init {settings} -Dbackup.url={}", backup.display());
        let first = hosts.start_host(1, program.clone(), &init)?;
        first.await_line("roo join")?;
        hosts.all.push(first);
        for id in 2..=3 {
            let host = hosts.start_host(id, program.clone(), &hosts.join_command()?)?;
            host.await_line("Joined as server")?;
            hosts.all.push(host);
        }
        hosts.await_ready().map(|()| hosts)
    }

    fn start_host(&self, id: u32, program: PathBuf, line: &str) -> Result<Host> {
        let mut host = Host {
            id,
            dir: self.dir.join(format!("host{id}")),
            program,
            ports: free_ports(4)?,
            process: None,
        };
        let [client, peer, join, admin] = [0, 1, 2, 3].map(|at| host.ports[at]);
        host.start(&format!(
            "{line} --host=127.0.0.1 --client-port={client} --peer-port={peer} --join-port={join} \
             -Dadmin.serverPort={admin}"
        ))?;
        Ok(host)
    }

    fn join_command(&self) -> Result<String> {
        let printed = self.roo("token create --uses 1")?;
        let (_, line) = printed.split_once("  roo ").context("no token")?;
        Ok(line.trim().into())
    }

    /// Runs a command on the first host, and returns its output. It must succeed.
    pub(super) fn roo(&self, line: &str) -> Result<String> {
        output_of(&mut self.all[0].command(line))
    }

    /// The client port of a host.
    pub(super) fn address(&self, index: usize) -> SocketAddr {
        self.all[index].address(0)
    }

    /// How a client connects as the first host's operator.
    pub(super) fn client_options(&self) -> Result<Options> {
        let dir = &self.all[0].dir;
        let tls = ClientTls::builder()
            .with_trust_store(dir.join("ca.pem"), None)
            .with_key_store(dir.join("operator.pem"), None);
        Ok(Options::default().with_tls(tls.build()?))
    }

    pub(super) fn counts(&self) -> String {
        format!(
            "{} restarts and {} transfers of the leadership",
            self.restarts, self.transfers
        )
    }

    pub(super) fn await_ready(&self) -> Result<()> {
        let probe =
            |host: &Host| WAIT.until_ok(&format!("server {} serves", host.id), || host.probe());
        self.all.iter().try_for_each(probe)
    }

    /// Restarts the servers one by one with this build.
    pub(super) fn upgrade(&mut self) -> Result<()> {
        (0..self.all.len()).try_for_each(|index| {
            self.all[index].program = roo_binary();
            self.restart(index, false)
        })
    }

    pub(super) fn restart(&mut self, index: usize, is_crash: bool) -> Result<()> {
        self.restarts += 1;
        self.all[index].stop(if is_crash { Signal::KILL } else { Signal::TERM })?;
        self.all[index].start("server")?;
        self.await_ready()
    }

    pub(super) fn stop_all(&mut self) -> Result<()> {
        self.all.iter_mut().try_for_each(|it| it.stop(Signal::TERM))
    }

    /// Starts the stopped servers, and returns the time until all serve.
    pub(super) fn start_all(&mut self) -> Result<Duration> {
        self.restarts += 3;
        let began = Instant::now();
        self.all.iter_mut().try_for_each(|it| it.start("server"))?;
        self.await_ready().map(|()| began.elapsed())
    }

    /// The newest snapshot in the backup.
    pub(super) fn latest_backup(&self) -> Result<Option<PathBuf>> {
        let ensembles = fs::read_dir(self.dir.join("backup"))?.flatten();
        let files = ensembles
            .flat_map(|it| fs::read_dir(it.path().join("snapshots")))
            .flatten();
        // An upload has a `#` in its name until it's complete, and a restart would abandon it.
        let complete = files
            .flatten()
            .filter(|it| !it.file_name().as_encoded_bytes().contains(&b'#'));
        Ok(complete.map(|it| it.path()).max())
    }

    pub(super) fn transfer_leadership(&mut self) -> Result<()> {
        self.transfers += 1;
        self.roo("leader transfer")?;
        self.await_ready()
    }

    /// Destroys a host, and lets a new one join in its place.
    pub(super) fn replace(&mut self, index: usize) -> Result<()> {
        let id = self.all.iter().map(|it| it.id).max().unwrap_or(0) + 1;
        let mut old = self.all.remove(index);
        old.stop(Signal::KILL)?;
        fs::remove_dir_all(&old.dir)?;
        let line = format!("{} --replace {}", self.join_command()?, old.id);
        let new = self.start_host(id, roo_binary(), &line)?;
        new.await_line(&format!("Joined as server {id}"))?;
        self.all.push(new);
        self.await_ready()
    }
}
