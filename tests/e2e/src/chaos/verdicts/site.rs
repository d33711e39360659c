//! What is tested: voters and an observer on hosts of their own, the storage of their backup, and a
//! client. The ensemble leaves no port open, so that `roo doctor` has nothing to warn about.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use roo_client::{Client, Login, NodeKind, Options, Version};
use roo_testkit::cluster::Role;
use roo_testkit::disk::failing_library;
use roo_testkit::process::{Process, kill_at_exit};
use roo_testkit::servers::{Kind, hosts, output_of, roo_binary};
use serde_json::Value;

use crate::chaos::production;
use crate::chaos::soak::Access;
use crate::counter::Counter;
use crate::network::Network;
use crate::scenario::roles::RECOVERY_WAIT;
use crate::scenario::{Ensemble, Links, Scenario};

/// The only node that the client writes.
pub(super) const NODE: &str = "/truth";

/// The rate of a slow link.
const SLOW_KBIT_PER_SECOND: u32 = 400;

/// The operator and the client of a plain ensemble log in with this name and password.
const USER: &str = "operator";
const PASSWORD: &str = "only-for-tests";

/// How long one attempt to write may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of all servers, besides those for logins and the backup.
const SETTINGS: [&str; 4] = [
    "preAllocSize=1024",
    "admin.enableServer=true",
    "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
    "metricsProvider.httpHost=127.0.0.1",
];

pub(super) struct Site {
    pub(super) ensemble: Ensemble,
    pub(super) dir: PathBuf,
    pub(super) started: Instant,
    pub(super) writes: Vec<Write>,
    pub(super) counter: Counter,
    access: Access,
    pub(super) is_secure: bool,
}

/// An acknowledged write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    /// When the reply came, in ms since 1970.
    pub(super) at_ms: u64,
    /// The version of [`NODE`] afterwards.
    pub(super) version: i32,
}

/// The result of a command.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) code: i32,
    pub(super) stdout: String,
    /// Standard output and standard error.
    pub(super) text: String,
}

impl Site {
    /// Starts an ensemble of `roo init`.
    pub(super) fn secure(dir: &Path, voters: u8, seed: u64) -> Result<Self> {
        let mut ensemble = production::prepare(dir, voters + 1, seed)?;
        let settings = prepare_hosts(&mut ensemble, dir)?;
        let arguments = Vec::from_iter(settings.iter().map(|it| format!("-D{it}")));
        let access = production::create(&mut ensemble, dir, |_| arguments.clone())?;
        production::change_role(&mut ensemble, voters.into(), Role::Observer)?;
        let site = Self::new(ensemble, dir, access, true)?;
        // `roo doctor` warns until there is a copy.
        site.run_ok(0, "roo cert save saved-ca")?;
        Ok(site)
    }

    /// Starts an ensemble with a zoo.cfg, passwords and a shared secret, but without TLS.
    pub(super) fn plain(dir: &Path, voters: u8, seed: u64) -> Result<Self> {
        let mut members = vec![(Kind::Roo, Role::Participant); voters.into()];
        members.push((Kind::Roo, Role::Observer));
        let scenario = Scenario::new().roles(&members).links(Links::Hosts(None));
        let mut ensemble = scenario.seed(seed).stopped().prepare(dir)?;
        let (jaas, secret) = (dir.join("jaas.conf"), dir.join("secret"));
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
        let users = format!("Server {{\n  {module} required\n  user_{USER}=\"{PASSWORD}\";\n}};\n");
        let key = output_of(Command::new(roo_binary()).args(["ensemble", "secret"]))?;
        for (path, text) in [(&jaas, users), (&secret, key)] {
            fs::write(path, text)?;
            fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        }
        let logins = format!(
            "java.security.auth.login.config={}\npeer.secretFile={}\nsuperUser={USER}\n\
             enforce.auth.enabled=true\nenforce.auth.schemes=sasl\n\
             authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
             initLimit=10\nsyncLimit=5",
            jaas.display(),
            secret.display()
        );
        let settings = prepare_hosts(&mut ensemble, dir)?;
        let lines = settings.iter().map(String::as_str).chain(logins.lines());
        for member in &mut ensemble.cluster.members {
            let (roo, config) = (roo_binary().into(), member.config_file().into());
            member.command_line =
                vec![production::OWN_SESSION.into(), roo, "server".into(), config];
        }
        ensemble.cluster.launch(&Vec::from_iter(lines))?;
        let access = Access {
            hosts: hosts(&ensemble.cluster.addresses()),
            options: Options::default().with_login(Login::scram_sha_256(USER, PASSWORD)),
        };
        Self::new(ensemble, dir, access, false)
    }

    fn new(mut ensemble: Ensemble, dir: &Path, access: Access, is_secure: bool) -> Result<Self> {
        ensemble.await_complete()?;
        fs::create_dir(dir.join("bin"))?;
        symlink(fs::canonicalize(roo_binary())?, dir.join("bin/roo"))?;
        let site = Self {
            ensemble,
            dir: dir.to_owned(),
            started: Instant::now(),
            writes: Vec::new(),
            counter: Counter::default(),
            access,
            is_secure,
        };
        RECOVERY_WAIT.until_ok("the node exists", || {
            site.with_client(0, async |client| {
                if client.exists(NODE).await?.is_none() {
                    client.create(NODE, b"", NodeKind::Persistent).await?;
                }
                Ok(())
            })
        })?;
        Ok(site)
    }

    pub(super) fn network(&self) -> Result<&Network> {
        self.ensemble.network()
    }

    pub(super) fn client_address(&self, server: usize) -> Result<&str> {
        self.access
            .hosts
            .split(',')
            .nth(server)
            .context("no such server")
    }

    pub(super) fn config_file(&self, server: usize) -> PathBuf {
        let member = &self.ensemble.cluster[server];
        match self.is_secure {
            true => member.data_dir().with_file_name("zoo.cfg"),
            false => member.config_file(),
        }
    }

    /// The directory in `backup.url`.
    pub(super) fn storage(&self) -> PathBuf {
        self.dir.join("storage")
    }

    /// The file that a server creates when it first meets a fault of the storage.
    pub(super) fn fault_met(&self) -> PathBuf {
        self.dir.join("met")
    }

    /// Turns on a fault of [`failing_library`] at one server.
    pub(super) fn fail(&self, server: usize, fault: &str) -> Result<()> {
        Ok(fs::write(faults_dir(&self.dir, server).join(fault), "")?)
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) -> Result<()> {
        for server in 0..self.ensemble.cluster.size() {
            for fault in fs::read_dir(faults_dir(&self.dir, server))? {
                fs::remove_file(fault?.path())?;
            }
        }
        if self.unmounted_storage().exists() {
            fs::rename(self.unmounted_storage(), self.storage())?;
        }
        self.ensemble.heal()
    }

    /// Where the storage is while it's gone.
    pub(super) fn unmounted_storage(&self) -> PathBuf {
        self.dir.join("unmounted")
    }

    /// Tries once to write this many bytes, in a new session with one server.
    pub(super) fn write(&mut self, server: usize, bytes: usize) -> Result<()> {
        let value =
            Vec::from_iter((0..bytes).map(|_| self.ensemble.random.below(256).to_le_bytes()[0]));
        let version = self.with_client(server, async |client| {
            Ok(client.set(NODE, &value, Version::Any).await?.version)
        });
        match version {
            Ok(version) => {
                self.counter.record_reply(version);
                let at_ms = UNIX_EPOCH.elapsed()?.as_millis().try_into()?;
                self.writes.push(Write { at_ms, version });
            }
            Err(_) => self.counter.record_unknown(),
        }
        version.map(drop)
    }

    fn with_client<T>(
        &self,
        server: usize,
        work: impl AsyncFnOnce(&Client) -> Result<T>,
    ) -> Result<T> {
        let host = self.client_address(server)?;
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let session = async {
            let client = Client::connect(host, self.access.options.clone()).await?;
            let outcome = work(&client).await?;
            client.close().await?;
            Ok(outcome)
        };
        let limited = async { tokio::time::timeout(WRITE_TIMEOUT, Box::pin(session)).await? };
        runtime.enable_all().build()?.block_on(limited)
    }

    /// A line in the operator's shell on a server's host.
    pub(super) fn command(&self, server: usize, line: &str) -> Result<Command> {
        let id = self.ensemble.cluster[server].id;
        let mut shell = Command::new(production::OWN_SESSION);
        let mut command = self
            .network()?
            .command_on(id.try_into()?, shell.args(["sh", "-c", line]));
        let path = format!("{}/bin:{}", self.dir.display(), std::env::var("PATH")?);
        command.env_clear().env("PATH", path).env("HOME", &self.dir);
        if self.is_secure {
            command.env("ROO_DIR", self.dir.join(format!("hosts/{id}")));
        } else {
            command.envs([("ROO_USER", USER), ("ROO_PASSWORD", PASSWORD)]);
            command.env("ROO_SERVERS", &self.access.hosts);
        }
        command.current_dir(&self.dir);
        Ok(command)
    }

    /// Runs a [`Self::command`], which may fail.
    pub(super) fn run(&self, server: usize, line: &str) -> Result<Output> {
        let output = kill_at_exit(&mut self.command(server, line)?).output()?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let text = stdout.clone() + &String::from_utf8_lossy(&output.stderr);
        match output.status.code() {
            Some(code) => Ok(Output { code, stdout, text }),
            None => bail!("{line}: {}\n{text}", output.status),
        }
    }

    /// Runs a [`Self::command`] that must succeed, and returns its standard output.
    pub(super) fn run_ok(&self, server: usize, line: &str) -> Result<String> {
        let Output { code, stdout, text } = self.run(server, line)?;
        ensure!(
            code == 0,
            "{line} on host {} exits with {code}: {text}",
            server + 1
        );
        Ok(stdout)
    }

    fn fetch(&self, server: usize, url: &str) -> Result<String> {
        self.run_ok(
            server,
            &format!("curl -sS --fail-with-body --max-time 60 '{url}'"),
        )
    }

    /// What Prometheus gets from a server.
    pub(super) fn metrics(&self, server: usize) -> Result<String> {
        self.fetch(server, "http://127.0.0.1:7000/metrics")
    }

    /// The data of a console's page, for a visitor on its host. A secure ensemble has none.
    pub(super) fn public_page(&self, server: usize, page: &str) -> Result<Value> {
        let url = format!("http://127.0.0.1:8080/console/api/{page}");
        Ok(serde_json::from_str(&self.fetch(server, &url)?)?)
    }

    /// The data of a console's page, for the operator. `roo console` needs a server with a leader.
    pub(super) fn operator_page(&self, server: usize, page: &str) -> Result<Value> {
        let log = self.dir.join(format!("console-{}.log", server + 1));
        fs::write(&log, "")?;
        let line = format!("exec roo console --server {}", self.client_address(server)?);
        let mut console = Process::spawn_logged(&mut self.command(server, &line)?, &log)?;
        let url = RECOVERY_WAIT.until_some("roo console prints its URL", || {
            let has_ended = console.try_wait()?.is_some();
            let text = fs::read_to_string(&log)?;
            ensure!(!has_ended, "{line}: {text}");
            let url = text.lines().find_map(|it| it.strip_prefix("Open "));
            Ok(url.map(str::to_owned))
        })?;
        Ok(serde_json::from_str(
            &self.fetch(server, &format!("{url}api/{page}"))?,
        )?)
    }

    /// The servers that are running and not frozen.
    pub(super) fn awake(&self) -> Vec<usize> {
        let cluster = &self.ensemble.cluster;
        let is_awake = |server: &usize| cluster[*server].running().is_ok_and(|it| !it.is_frozen());
        (0..cluster.size()).filter(is_awake).collect()
    }

    /// The servers that vote. The observer comes after them.
    pub(super) fn voters(&self) -> Range<usize> {
        0..self.ensemble.cluster.size() - 1
    }
}

fn faults_dir(dir: &Path, server: usize) -> PathBuf {
    dir.join(format!("faults/{}", server + 1))
}

/// Prepares the faults of links, disks and the storage. Returns the settings of all servers.
fn prepare_hosts(ensemble: &mut Ensemble, dir: &Path) -> Result<Vec<String>> {
    let network = ensemble.network.as_ref().context("no network")?;
    network.set_throttled_rate(SLOW_KBIT_PER_SECOND)?;
    let (library, storage) = (failing_library(dir)?, dir.join("storage"));
    for (server, member) in ensemble.cluster.members.iter_mut().enumerate() {
        fs::create_dir_all(faults_dir(dir, server))?;
        member.environment.extend([
            ("LD_PRELOAD", library.clone().into()),
            ("FAULT", "any".into()),
            ("FAULT_FROM", faults_dir(dir, server).into()),
            ("FAULT_PATH", storage.join("").into()),
            ("FAULT_MET", dir.join("met").into()),
        ]);
    }
    let backup = format!("backup.url={}", storage.display());
    Ok(SETTINGS
        .map(str::to_owned)
        .into_iter()
        .chain([backup])
        .collect())
}
