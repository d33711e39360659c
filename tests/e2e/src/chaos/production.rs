//! An ensemble made by `roo init` on hosts in network namespaces, with an operator and a hostile tenant.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result};
use roo_client::Options;
use roo_testkit::cluster::{Member, Role};
use roo_testkit::disk::with_preloading;
use roo_testkit::servers::{Kind, hosts, output_of, pause, roo_binary};

use super::soak::{Access, client_tls};
use super::workers::Context;
use crate::cost::program::Program;
use crate::scenario::faults::Fault;
use crate::scenario::roles::RECOVERY_WAIT;
use crate::scenario::{Ensemble, Links, Scenario};

/// Each host has its own address, so all use the default ports.
const SECURE_PORT: u16 = 2281;

/// Starts a program in a session of its own. Linux shares the CPU among sessions first, as it does
/// among services, so others can't starve it, not even its threads with a low priority.
pub(super) const OWN_SESSION: &str = "setsid";

/// The token of `roo init` is enough for an ensemble of this size.
const FIRST_TOKEN_HOSTS: u8 = 3;

/// Timeouts keep their defaults. Certificates, snapshots and scrubbing are renewed or repeated often.
const SETTINGS: [&str; 10] = [
    "maxSessionTimeout=60000",
    "maxClientCnxns=0",
    "4lw.commands.whitelist=*",
    "snapCount=2000",
    "scrub.intervalMs=20000",
    "scrub.bytesPerSecond=100000000",
    "pki.lifetimeMs=600000",
    "enforceQuota=true",
    "admin.serverAddress=0.0.0.0",
    "admin.api.enabled=true",
];

const TENANT: &str = "/hostile";
const QUOTA: &str = "--nodes 20000 --size 20M --bytes-per-second 5M";

/// What the operator does between the faults. Each command must succeed.
pub(super) const ACTIONS: &[Fault] = &[
    ("operator: transfer the leadership", |it| {
        operate(it, &["leader transfer"])
    }),
    ("operator: save and check a backup", |it| {
        operate(it, &["backup save --overwrite saved", "backup check saved"])
    }),
    ("operator: renew credentials", |it| {
        operate(it, &["token create", "cert renew client-app.pem"])
    }),
    (
        "operator: turn a server into an observer, and back",
        demote_and_promote,
    ),
    ("operator: let a server rejoin", rejoin),
];

/// Creates the ensemble, and the hostile tenant's subtree.
pub(super) fn start(dir: &Path, servers: u8, seed: u64) -> Result<(Ensemble, Access)> {
    let mut ensemble = prepare(dir, servers, seed)?;
    ensemble.prepare_stalls()?;
    let access = create(&mut ensemble, dir, |member| {
        let plain = format!("--plain-port={}", member.address().port());
        Vec::from_iter(SETTINGS.iter().map(|it| format!("-D{it}")).chain([plain]))
    })?;
    let quota = format!("quota set {TENANT} {QUOTA}");
    operate(&mut ensemble, &[&format!("create {TENANT}"), &quota])?;
    Ok((ensemble, access))
}

/// Prepares empty hosts for [`create`].
pub(super) fn prepare(dir: &Path, servers: u8, seed: u64) -> Result<Ensemble> {
    let scenario = Scenario::new().servers(Kind::Roo, servers.into());
    let scenario = scenario.links(Links::Hosts(None)).seed(seed);
    let mut ensemble = scenario.stopped().prepare(dir)?;
    let members = ensemble.cluster.members.iter_mut();
    members.for_each(Member::use_host_layout);
    Ok(ensemble)
}

/// Runs `roo init` and `roo join` with further `arguments`. Later starts repeat these commands.
pub(super) fn create(
    ensemble: &mut Ensemble,
    dir: &Path,
    arguments: impl Fn(&Member) -> Vec<String>,
) -> Result<Access> {
    let mut token = dir.join("token");
    for id in ensemble.network()?.servers() {
        if id > FIRST_TOKEN_HOSTS {
            token = dir.join(format!("token-{id}"));
            let line = format!("token create --token-file ../token-{id}");
            Host::of(&ensemble.cluster[0]).roo(&line)?;
        }
        let member = &mut ensemble.cluster[usize::from(id) - 1];
        let mut command = Command::new(OWN_SESSION);
        command.arg(with_preloading(roo_binary())?);
        command.arg(if id == 1 { "init" } else { "join" });
        command
            .arg("--dir")
            .arg(dir.join(format!("hosts/{id}")))
            .arg("--token-file")
            .arg(&token);
        command.arg(format!("--host={}", member.address().ip()));
        command.args(arguments(member));
        member.command_line = [command.get_program()]
            .into_iter()
            .chain(command.get_args())
            .map(Into::into)
            .collect();
        member.restart()?;
        RECOVERY_WAIT.until("the host is a member", || {
            member.check()?;
            Ok(token.exists() && (id == 1 || member.output().contains("Joined as")))
        })?;
    }
    operate(ensemble, &["cert client app"])?;
    let mut secure = ensemble.cluster.addresses();
    secure.iter_mut().for_each(|it| it.set_port(SECURE_PORT));
    let tls = client_tls(dir.join("hosts/1/ca.pem"), dir.join("hosts/client-app.pem"))?;
    let (hosts, options) = (hosts(&secure), Options::default().with_tls(tls));
    Ok(Access { hosts, options })
}

/// A member's machine.
struct Host {
    /// The directory of `roo init`.
    dir: PathBuf,
    /// The file of its network namespace.
    namespace: PathBuf,
}

impl Host {
    fn of(member: &Member) -> Self {
        Self {
            dir: member.data_dir().with_file_name(""),
            namespace: member.namespace.clone().unwrap_or_default(),
        }
    }

    /// Runs a command there, as the operator.
    fn roo(&self, line: &str) -> Result<String> {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace.display()));
        command.arg(roo_binary());
        if ["member", "leader", "backup save"]
            .iter()
            .any(|it| line.starts_with(it))
        {
            // All hosts and the hostile tenant share this machine's cores.
            command.arg("--connect-timeout=30s");
        }
        command.args(line.split(' '));
        output_of(
            command
                .current_dir(self.dir.join(".."))
                .env("ROO_DIR", &self.dir),
        )
    }
}

/// Runs commands on any host of a complete ensemble.
fn operate(ensemble: &mut Ensemble, lines: &[&str]) -> Result<()> {
    ensemble.await_complete()?;
    let host = Host::of(&ensemble.cluster[ensemble.random.below(ensemble.cluster.size())]);
    lines.iter().try_for_each(|line| host.roo(line).map(drop))
}

/// Removing the server would revoke its host for good.
fn demote_and_promote(ensemble: &mut Ensemble) -> Result<()> {
    let followers = ensemble.await_complete()?.followers;
    let server = ensemble.random.pick(&followers);
    change_role(ensemble, server, Role::Observer)?;
    ensemble.wait(0, 2_000);
    change_role(ensemble, server, Role::Participant)
}

/// Reconfigures a complete ensemble, from its leader's host.
pub(super) fn change_role(ensemble: &mut Ensemble, server: usize, role: Role) -> Result<()> {
    let leader = ensemble.await_complete()?.leader;
    let host = Host::of(&ensemble.cluster[leader]);
    let member = &mut ensemble.cluster[server];
    let (id, config) = (member.id, host.roo("config")?);
    let line = config
        .lines()
        .find(|it| it.starts_with(&format!("server.{id}=")))
        .context("the server isn't a member")?;
    let line = line.replace(member.role.name(), role.name());
    member.role = role;
    host.roo(&format!("member replace {id} {line}")).map(drop)
}

fn rejoin(ensemble: &mut Ensemble) -> Result<()> {
    ensemble.await_complete()?;
    let server = ensemble.random.below(ensemble.cluster.size());
    let member = &mut ensemble.cluster[server];
    member.stop()?;
    Host::of(member).roo(&format!(
        "recover {}/zoo.cfg --rejoin --accept-data-loss",
        member.id
    ))?;
    member.restart()?;
    ensemble.await_complete().map(drop)
}

/// Runs random programs of the cost fuzzer in the tenant's subtree, until the run is over.
pub(super) fn start_hostile_tenant(
    ensemble: &mut Ensemble,
    context: Arc<Context>,
) -> JoinHandle<()> {
    let (host, mut random) = (Host::of(&ensemble.cluster[0]), ensemble.random.branch());
    thread::spawn(move || {
        let mut count = 0;
        while !context.is_over() {
            let program = Program {
                has_quota: false,
                ..Program::random(&mut random)
            };
            let (server, top) = (random.pick(&context.clients), format!("{TENANT}/t"));
            // The server may be down.
            count += u64::from(crate::cost::attack(&program, server, &top).is_ok());
            let removed =
                RECOVERY_WAIT
                    .every_ms(1_000)
                    .until_ok("the tenant's nodes are deleted", || {
                        if host.roo(&format!("ls {TENANT}"))?.contains('t') {
                            host.roo(&format!("deleteall {top}"))?;
                        }
                        Ok(())
                    });
            if let Err(error) = removed {
                context
                    .ledger
                    .record_violation(format!("{:.1000}", format!("{error:#}")));
            }
            pause(Duration::from_millis(random.between(0, 60_000)));
        }
        println!("{count} programs of the hostile tenant");
    })
}
