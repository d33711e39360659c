//! A long run with everything turned on. Memory, open files, disk use and latency must level off.

mod usage;
mod web;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use roo_client::{ClientTls, Login, Options};
use roo_testkit::cluster::Cluster;
use roo_testkit::random::Random;
use roo_testkit::servers::{Kind, Server, fetch, free_ports, hosts, output_of, roo_binary};
use roo_testkit::wire;
use roo_testkit::wire::op;

use super::workers::Context;
use crate::certificates::Certificates;
use crate::scenario::Ensemble;
use crate::scenario::roles::RECOVERY_WAIT;
use crate::scenario::trees;
use usage::{Sample, Usage};
use web::Collector;

/// Users of the recipes log in with this name and password.
const USER: &str = "soak";
const PASSWORD: &str = "only-for-tests";
/// Old files go quickly, and the history of changes is short, so that both soon reach their final
/// size. The tenants' limits are counted, but never reached.
const LINES: &str = "audit.enable=true
audit.maxFileBytes=1000000
audit.maxOldFiles=2
audit.denied=true
autopurge.purgeInterval=15s
backup.retention=1h:hourly
encryption.required=true
secretSessionPasswords=true
changeHistoryBytes=1048576
enforceQuota=true
clientLimit.soak=requestsPerSecond=100000,watches=100000 for sasl:soak
admin.enableServer=true
admin.api.enabled=true
sslQuorum=true
authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
metricsProvider.httpHost=127.0.0.1
";
/// The file with the key for encryption at rest.
const KEYS: &str = "keys";
const QUOTA: &str =
    "/chaos --nodes 1000000 --size 1G --requests-per-second 100000 --watches 100000";
/// Sets that measure the latency at one moment.
const PROBES: usize = 200;

/// How the users of the recipes connect.
pub(super) struct Access {
    pub(super) hosts: String,
    pub(super) options: Options,
}

/// The settings of a long run, and what it has measured.
pub(super) struct Soak {
    dir: PathBuf,
    metrics: Vec<SocketAddr>,
    admin: Vec<SocketAddr>,
    /// `None` if the program was built without traces.
    collector: Option<Collector>,
    began: Instant,
    samples: Vec<Sample>,
}

impl Soak {
    /// Adds everything to the configurations of an ensemble that hasn't started.
    pub(super) fn prepare(dir: &Path, cluster: &mut Cluster) -> Result<(Self, Access)> {
        let certificates = Certificates::create(dir)?;
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
        let text = format!("Server {{\n  {module} required\n  user_{USER}=\"{PASSWORD}\";\n}};\n");
        let jaas = dir.join("jaas.conf");
        fs::write(&jaas, text)?;
        let (keys, secret) = (dir.join(KEYS), dir.join("secret"));
        for (path, maker) in [
            (&keys, ["encryption", "key"]),
            (&secret, ["ensemble", "secret"]),
        ] {
            let output = Command::new(roo_binary()).args(maker).output()?;
            ensure!(output.status.success(), "roo {maker:?}: {output:?}");
            fs::write(path, output.stdout)?;
            fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        }
        let has_traces = roo(
            dir,
            &["server", "--check", "-Dtraces.endpoint=http://localhost"],
        )
        .is_ok();
        let collector = has_traces.then(Collector::start).transpose()?;
        let ports = free_ports(3 * cluster.size())?;
        let local = |port: &u16| SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
        let (secure, ports) = ports.split_at(cluster.size());
        let (metrics, admin) = ports.split_at(cluster.size());
        for index in 0..cluster.size() {
            let (secure, metrics, admin) = (secure[index], metrics[index], admin[index]);
            let mut lines = format!(
                "{LINES}secureClientPort={secure}\nmetricsProvider.httpPort={metrics}\n\
                 admin.serverPort={admin}\nbackup.url={}\njava.security.auth.login.config={}\n\
                 encryption.keyFile={}\npeer.secretFile={}\n",
                dir.join("backup").display(),
                jaas.display(),
                keys.display(),
                secret.display()
            );
            if let Some(collector) = &collector {
                lines += &format!("traces.endpoint=http://{}\n", collector.address);
            }
            lines += &(certificates.lines("ssl") + &certificates.lines("ssl.quorum"));
            cluster[index]
                .settings
                .extend(lines.lines().map(str::to_owned));
        }
        let access = Access {
            hosts: hosts(&secure.iter().map(local).collect::<Vec<_>>()),
            options: Options::default()
                .with_tls(client_tls(certificates.ca, certificates.client)?)
                .with_login(Login::scram_sha_256(USER, PASSWORD)),
        };
        let soak = Self {
            dir: dir.to_owned(),
            metrics: metrics.iter().map(local).collect(),
            admin: admin.iter().map(local).collect(),
            collector,
            began: Instant::now(),
            samples: Vec::new(),
        };
        Ok((soak, access))
    }

    /// Makes the nodes of the workers a tenant, and starts the load over HTTP.
    pub(super) fn start(&self, context: &Arc<Context>, random: &mut Random) -> Result<()> {
        let hosts = hosts(&context.clients);
        let mut words = vec!["-s", &hosts, "quota", "set"];
        words.extend(QUOTA.split(' '));
        RECOVERY_WAIT.until_ok("the quota is set", || roo(&self.dir, &words))?;
        let (admin, context, random) = (self.admin.clone(), Arc::clone(context), random.branch());
        thread::spawn(move || web::visit(&admin, &context, random));
        Ok(())
    }

    /// Measures what the servers of a complete ensemble use.
    pub(super) fn measure(&mut self, ensemble: &mut Ensemble, context: &Context) -> Result<()> {
        ensemble.await_complete()?;
        let Ensemble {
            cluster, random, ..
        } = ensemble;
        for address in &self.metrics {
            let metrics = fetch(*address, "/metrics")?;
            ensure!(metrics.contains("znode_count"), "no metrics: {metrics}");
        }
        let servers = cluster.running().map(Usage::of).collect::<Result<_>>()?;
        for address in &self.admin {
            let wait = RECOVERY_WAIT.every_ms(500);
            wait.until_ok("the admin port serves", || web::check(*address))?;
        }
        let mut times = latencies(context, random)?;
        times.sort_unstable();
        let set_us = times[times.len() / 2];
        let sample = Sample { servers, set_us };
        let at = self.began.elapsed().as_secs_f64();
        println!("{at:>7.1} s  {}", sample.line());
        self.samples.push(sample);
        Ok(())
    }

    /// Checks that the servers have sent traces, and that nothing keeps growing.
    pub(super) fn verify(&self) -> Result<()> {
        match self.collector.as_ref().map(Collector::exports) {
            Some(0) => bail!("no server has sent traces"),
            Some(exports) => println!("{exports} exports of traces"),
            None => println!("no traces: the program was built without the feature otlp"),
        }
        usage::verify(&self.samples)
    }

    /// Restores the backup, and checks that it has everything that was acknowledged.
    pub(super) fn restore(&self, context: &Context, last: &str) -> Result<()> {
        let backup = self.dir.join("backup");
        let show = || roo(&self.dir, &["backup", "show", text(&backup)?, last]);
        RECOVERY_WAIT
            .every_ms(200)
            .until_ok("the backup is complete", show)?;
        let restored = self.dir.join("restored");
        let ids = ["--ids", "1"];
        let hold = [
            "restore",
            text(&backup)?,
            "--new-ensemble",
            text(&restored)?,
        ];
        roo(&self.dir, &[&hold[..], &ids].concat())?;
        let keys = format!("encryption.keyFile={}", self.dir.join(KEYS).display());
        let server = Server::start(Kind::Roo, &restored.join("1"), &[&keys])?;
        let tree = trees::walk(server.address)?;
        context.verify(&tree).context("the restored backup")?;
        println!("the restored backup has all {} nodes", tree.len());
        server.stop()
    }
}

/// A client's TLS with these PEM files.
pub(super) fn client_tls(ca: PathBuf, identity: PathBuf) -> Result<ClientTls> {
    Ok(ClientTls::builder()
        .with_trust_store(ca, None)
        .with_key_store(identity, None)
        .build()?)
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a path in UTF-8")
}

/// Runs a command with the key in `dir`.
fn roo(dir: &Path, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(roo_binary());
    command.env("ROO_ENCRYPTION_KEY_FILE", dir.join(KEYS));
    output_of(command.args(arguments))
}

/// The times of sets in microseconds, one after the other.
fn latencies(context: &Context, random: &mut Random) -> Result<Vec<u64>> {
    let mut session = context.session(random);
    let mut times = Vec::new();
    while times.len() < PROBES {
        let began = Instant::now();
        if let Some(reply) = session.try_call(op::SET_DATA, &wire::set("/chaos", b"measured"))? {
            ensure!(reply.error == 0, "set is answered with {}", reply.error);
            times.push(u64::try_from(began.elapsed().as_micros())?);
        }
    }
    session.close()?;
    Ok(times)
}
