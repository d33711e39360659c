//! Who gets an ensemble's data, on hosts that are network namespaces with default settings.
//!
//! *Strays* run on hosts that nobody lists. *Twins* answer at the members' names, which have two addresses
//! each. Neither may get a node or cost a write, while members with unusual networks must take part.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use roo_peer::{Parameters, PeerEvent, PeerEvents, PeerLinks};
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use roo_testkit::cluster::{Cluster, Member, Role};
use roo_testkit::disk::copy_dir;
use roo_testkit::random::Random;
use roo_testkit::servers::{Kind, empty_dir, output_of, roo_binary};
use roo_testkit::session::Session;
use roo_testkit::wait::Wait;

use crate::network::{Network, isolate_process};
use crate::scenario::{in_work_dir, step};

/// Indexes of the ensemble's servers, and of the hosts outside of it.
const MEMBERS: [usize; 3] = [0, 1, 2];
const OTHERS: [usize; 3] = [3, 4, 5];
const OTHER: usize = OTHERS[0];

type Scenario = fn(&mut Hosts) -> Result<()>;

const SCENARIOS: [(&str, Scenario); 8] = [
    ("strays", strays),
    ("empty-twins", |hosts| twins(hosts, Twins::Empty)),
    ("copied-twins", |hosts| twins(hosts, Twins::Copies)),
    ("other-ensemble", |hosts| twins(hosts, Twins::Ensemble)),
    ("replacement", replacement),
    ("networks", networks),
    ("moved", moved),
    ("observer", observer),
];

/// Arguments of `e2e admission`.
#[derive(clap::Args, Debug)]
pub(crate) struct AdmissionArgs {
    /// Run only this scenario
    #[arg(long, value_parser = SCENARIOS.map(|it| it.0))]
    only: Option<String>,
    /// Decides the ids, the directories and the moments
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Runs the test.
pub(crate) fn run(arguments: &AdmissionArgs) -> Result<()> {
    isolate_process()?;
    let is_chosen = |name: &str| arguments.only.as_deref().is_none_or(|it| it == name);
    for (name, scenario) in SCENARIOS.into_iter().filter(|it| is_chosen(it.0)) {
        in_work_dir(&format!("admission-{name}"), |dir| {
            let mut hosts = Hosts::prepare(dir, arguments.seed)?;
            step(name, || scenario(&mut hosts)).with_context(|| hosts.cluster.log_ends())?;
            output_of(Command::new("umount").arg("/etc/hosts")).map(drop)
        })?;
    }
    Ok(())
}

struct Hosts {
    cluster: Cluster,
    network: Network,
    random: Random,
    /// The paths of the acknowledged writes.
    ledger: Vec<String>,
}

impl Hosts {
    /// Prepares six hosts, whose lists name the first three.
    fn prepare(dir: &Path, seed: u64) -> Result<Self> {
        let network = Network::create(6, dir)?;
        let builder = Cluster::builder(&dir.join("servers")).servers(Kind::Roo, 6);
        let mut cluster = network.prepare(builder.settings(&["tickTime=500", "initLimit=10"]))?;
        let names = dir.join("hosts");
        fs::write(&names, "")?;
        output_of(
            Command::new("mount")
                .arg("--bind")
                .arg(names)
                .arg("/etc/hosts"),
        )?;
        let list = MEMBERS.map(|at| named_line(&cluster[at], &format!("zk{}", at + 1)));
        for member in &mut cluster.members {
            member.list = list.to_vec();
            // Otherwise glibc only returns the first address of a name in /etc/hosts.
            member.environment.push(("RESOLV_MULTI", "on".into()));
            member.create_data_dir()?;
        }
        let hosts = Self {
            cluster,
            network,
            random: Random::new(seed),
            ledger: Vec::new(),
        };
        hosts.name(&MEMBERS).map(|()| hosts)
    }

    /// Gives these hosts the names zk1, zk2, zk3, zk1 and so on, in this order.
    fn name(&self, hosts: &[usize]) -> Result<()> {
        let line = |at: &usize| format!("{} zk{}\n", self.cluster[*at].peers().ip(), at % 3 + 1);
        Ok(fs::write(
            "/etc/hosts",
            hosts.iter().map(line).collect::<String>(),
        )?)
    }

    fn start_members(&mut self) -> Result<()> {
        MEMBERS
            .iter()
            .try_for_each(|at| self.cluster[*at].launch(&[]))?;
        self.write_at(&MEMBERS)
    }

    /// Writes a node through each of these servers, as soon as it serves.
    fn write_at(&mut self, servers: &[usize]) -> Result<()> {
        for at in servers {
            Wait::DEFAULT.until_ok(&format!("host {} takes a write", at + 1), || {
                self.write(*at)
            })?;
        }
        Ok(())
    }

    /// Writes a node through each of these servers that serves, as soon as one does. Returns those.
    fn write_wherever_possible(&mut self, servers: Range<usize>) -> Result<Vec<usize>> {
        Wait::DEFAULT.until_ok("a server takes a write", || {
            let takes_write =
                |at: &usize| self.cluster[*at].mode().is_some() && self.write(*at).is_ok();
            let serving = Vec::from_iter(servers.clone().filter(takes_write));
            ensure!(!serving.is_empty(), "none does");
            Ok(serving)
        })
    }

    fn write(&mut self, at: usize) -> Result<()> {
        let path = format!("/secret-{:016x}", self.random.between(0, u64::MAX));
        Session::open(self.cluster[at].address())?.create(&path, b"")?;
        self.ledger.push(path);
        Ok(())
    }

    /// Requires that these servers have all acknowledged writes.
    fn check_ledger(&self, servers: &[usize]) -> Result<()> {
        for at in servers {
            let read = || Session::open(self.cluster[*at].address())?.synced(|it| it.children("/"));
            let names = Wait::DEFAULT.until_ok("a read", read)?;
            let lost = self
                .ledger
                .iter()
                .filter(|path| !names.iter().any(|it| *it == path[1..]))
                .count();
            ensure!(
                lost == 0,
                "host {} lacks {lost} of {} writes",
                at + 1,
                self.ledger.len()
            );
        }
        Ok(())
    }

    /// Requires that a host doesn't serve, and that its files have none of the writes from number `from` on.
    fn check_has_nothing(&self, at: usize, from: usize) -> Result<()> {
        let mut grep = Command::new("grep");
        grep.args(["-rqF", "-e", &self.ledger[from..].join("\n")]);
        let has_nodes = grep.arg(self.cluster[at].data_dir()).status()?.code() != Some(1);
        ensure!(
            !has_nodes && self.cluster[at].mode().is_none(),
            "host {} has got data",
            at + 1
        );
        Ok(())
    }

    fn copy(&self, from: usize, to: usize) -> Result<()> {
        self.cluster[from].freeze()?;
        self.copy_stopped(from, to)?;
        self.cluster[from].thaw()
    }

    fn copy_stopped(&self, from: usize, to: usize) -> Result<()> {
        fs::remove_dir_all(self.cluster[to].data_dir())?;
        copy_dir(self.cluster[from].data_dir(), self.cluster[to].data_dir())?;
        Ok(())
    }

    fn await_log(&self, at: usize, texts: &[&str]) -> Result<()> {
        Wait::DEFAULT.until_ok(&format!("host {} logs one of {texts:?}", at + 1), || {
            let log = self.cluster[at].output_since_restart();
            texts
                .iter()
                .any(|it| log.contains(it))
                .then_some(())
                .context("it doesn't")
        })
    }

    /// Runs the command with which `roo status` offers to admit a waiting server.
    fn follow_advice(&self) -> Result<()> {
        let leader = self.cluster.await_leader()?;
        let roo = |words: &str| {
            let line = format!(
                "'{}' -s {} {words}",
                roo_binary().display(),
                self.cluster[leader].address()
            );
            self.network
                .command_on(host(leader), Command::new("sh").args(["-c", &line]))
        };
        let command = Wait::DEFAULT.until_ok("roo status names a command", || {
            let status = String::from_utf8(roo("status --json").output()?.stdout)?;
            let (_, rest) = status
                .split_once("run `roo member ")
                .context(status.clone())?;
            Ok(rest.split('`').next().unwrap_or_default().to_owned())
        })?;
        output_of(&mut roo(&format!("member {command}"))).map(drop)
    }
}

fn host(at: usize) -> u8 {
    [1, 2, 3, 4, 5, 6][at]
}

fn id(at: usize) -> u16 {
    host(at % MEMBERS.len()).into()
}

fn named_line(member: &Member, name: &str) -> String {
    member
        .line(Role::Participant)
        .replace(&member.peers().ip().to_string(), name)
}

fn strays(hosts: &mut Hosts) -> Result<()> {
    hosts.start_members()?;
    for _ in 0..6 {
        let (member, victim) = (hosts.random.below(3), hosts.random.below(3));
        let (is_copy, has_own_id) = (hosts.random.one_in(2), hosts.random.one_in(2));
        let stray_id = if has_own_id {
            hosts.random.pick(&[4, 77, 200])
        } else {
            id(member)
        };
        empty_dir(hosts.cluster[OTHER].data_dir())?;
        if is_copy {
            hosts.copy(member, OTHER)?;
        }
        let known = if is_copy { hosts.ledger.len() } else { 0 };
        let own_line = hosts.cluster[OTHER]
            .line(Role::Participant)
            .replace("server.4", &format!("server.{stray_id}"));
        let lines = if has_own_id {
            &own_line
        } else {
            "quorumListenOnAllIPs=true"
        };
        hosts.cluster[victim].kill()?;
        hosts.cluster[OTHER].launch_as(stray_id, &[lines])?;
        hosts.write_at(&[(victim + 1) % 3])?;
        hosts.await_log(
            OTHER,
            &["this server waits", "if this is a copy", "following server"],
        )?;
        check_callers_get_nothing(hosts, stray_id)?;
        hosts.cluster[victim].restart()?;
        hosts.write_at(&MEMBERS)?;
        hosts.check_has_nothing(OTHER, known)?;
        let has_keys = hosts.cluster[OTHER]
            .data_dir()
            .join("roo.session-keys")
            .exists();
        ensure!(
            is_copy || !has_keys,
            "the stray has the key of the session passwords"
        );
        hosts.cluster[OTHER].kill()?;
    }
    hosts.check_ledger(&MEMBERS)
}

struct NoEvents;

impl PeerEvents for NoEvents {
    fn deliver(&self, _: PeerEvent) {}
}

/// Asks the leader for its keys and its status, as server `stray_id`.
fn check_callers_get_nothing(hosts: &Hosts, stray_id: u16) -> Result<()> {
    let leader = &hosts.cluster[hosts.cluster.await_leader()?];
    if leader.id != stray_id {
        let mut parameters = Parameters::with_defaults(ServerId(stray_id.into()));
        parameters.joiners = roo_peer::Joiners::Admitted;
        let list = Ensemble::parse(&leader.line(Role::Participant))?;
        let links = PeerLinks::start(parameters, &list, None, Arc::new(NoEvents))?;
        for query in ["session keys", "\"status\""] {
            let answer = links
                .query(ServerId(leader.id.into()), query.into())
                .blocking_recv()?;
            ensure!(answer.is_empty(), "a stranger gets an answer to {query}");
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Twins {
    Empty,
    /// Their own lines have the address 0.0.0.0, so only the other servers can tell that they are twins.
    Copies,
    Ensemble,
}

fn twins(hosts: &mut Hosts, twins: Twins) -> Result<()> {
    if twins == Twins::Ensemble {
        hosts.name(&OTHERS)?;
        OTHERS
            .iter()
            .try_for_each(|at| hosts.cluster[*at].launch_as(id(*at), &[]))?;
        hosts.write_at(&OTHERS)?;
        OTHERS.iter().try_for_each(|at| hosts.cluster[*at].stop())?;
        hosts.ledger.clear();
        hosts.name(&MEMBERS)?;
    }
    hosts.start_members()?;
    hosts.name(&[OTHERS, MEMBERS].concat())?;
    for (member, twin) in MEMBERS.into_iter().zip(OTHERS) {
        if twins == Twins::Copies {
            hosts.copy(member, twin)?;
            hosts.cluster[twin].list[member] = named_line(&hosts.cluster[member], "0.0.0.0");
        }
        hosts.cluster[twin].launch_as(id(twin), &[])?;
    }
    let known = hosts.ledger.len();
    for twin in OTHERS {
        hosts.await_log(
            twin,
            &[
                "this server waits",
                "following server",
                "elected leader",
                "if this is a copy",
            ],
        )?;
    }
    for _ in 0..6 {
        let member = hosts.random.below(3);
        hosts.cluster[member].kill()?;
        let writers = if twins == Twins::Ensemble { 0..3 } else { 0..6 };
        hosts.write_wherever_possible(writers.clone())?;
        hosts.cluster[member].restart()?;
        let serving = hosts.write_wherever_possible(writers)?;
        hosts.check_ledger(&serving)?;
        hosts.check_ledger(&MEMBERS)?;
    }
    if twins == Twins::Ensemble {
        hosts.ledger.clear();
        hosts.write_at(&OTHERS)?;
        return hosts.check_ledger(&OTHERS);
    }
    for twin in OTHERS {
        hosts.await_log(twin, &["COMPOSE_PROJECT_NAME"])?;
        hosts.check_has_nothing(twin, known)?;
    }
    Ok(())
}

/// A member's successor starts while it still runs.
fn replacement(hosts: &mut Hosts) -> Result<()> {
    hosts.start_members()?;
    hosts.name(&[OTHER, 0, 1, 2])?;
    hosts.cluster[OTHER].launch_as(id(OTHER), &[])?;
    hosts.await_log(OTHER, &["this server waits"])?;
    hosts.write_at(&MEMBERS)?;
    hosts.check_has_nothing(OTHER, 0)?;
    hosts.cluster[0].kill()?;
    hosts.write_at(&[OTHER])?;
    hosts.check_ledger(&[OTHER, 1, 2])
}

/// Server 1 is behind a firewall, server 2 lists itself as 0.0.0.0, and server 3 connects from another
/// address than its listed one. Then server 2 returns at a new address under its name.
fn networks(hosts: &mut Hosts) -> Result<()> {
    let second = hosts.network.address(3).to_string().replace(".3.2", ".3.9");
    let script =
        format!("ip address add {second}/24 dev $(ip route show | awk '/via/ {{ print $5 }}')");
    output_of(
        &mut hosts
            .network
            .command_on(3, Command::new("sh").args(["-ec", &script])),
    )?;
    let line = named_line(&hosts.cluster[2], &second);
    for member in &mut hosts.cluster.members {
        member.list[2].clone_from(&line);
    }
    hosts.cluster[1].list[1] = named_line(&hosts.cluster[1], "0.0.0.0");
    hosts.start_members()?;
    hosts.cluster[1].stop()?;
    hosts.name(&[0, 4, 2])?;
    hosts.copy_stopped(1, 4)?;
    hosts.cluster[4].launch_as(2, &[])?;
    hosts.write_at(&[4, 0, 2])?;
    hosts.network.drop_new_connections(&[3, 5], 1)?;
    for at in [0, 2, 4, 0] {
        hosts.cluster[at].stop()?;
        hosts.cluster[at].restart()?;
        hosts.write_at(&[0, 2, 4])?;
    }
    hosts.check_ledger(&[0, 2, 4])
}

/// A member moves, and only its own zoo.cfg has the new address.
fn moved(hosts: &mut Hosts) -> Result<()> {
    hosts.start_members()?;
    hosts.cluster[2].stop()?;
    hosts.copy_stopped(2, OTHER)?;
    let known = hosts.ledger.len();
    hosts.write_at(&[0])?;
    hosts.cluster[OTHER].list[2] = hosts.cluster[OTHER]
        .line(Role::Participant)
        .replace("server.4", "server.3");
    hosts.cluster[OTHER].launch_as(3, &[])?;
    hosts.await_log(OTHER, &["this server waits"])?;
    hosts.check_has_nothing(OTHER, known)?;
    hosts.follow_advice()?;
    hosts.write_at(&[OTHER])?;
    hosts.check_ledger(&[OTHER])
}

/// An unlisted observer waits, is admitted, and is removed again.
fn observer(hosts: &mut Hosts) -> Result<()> {
    hosts.start_members()?;
    hosts.cluster[OTHER].launch(&["peerType=observer"])?;
    hosts.await_log(OTHER, &["this server waits"])?;
    hosts.check_has_nothing(OTHER, 0)?;
    hosts.follow_advice()?;
    hosts.check_ledger(&[OTHER])?;
    hosts.cluster[OTHER].stop()?;
    hosts.cluster[OTHER].restart()?;
    hosts.write_at(&[OTHER])?;
    let leader = hosts.cluster.await_leader()?;
    let mut remove = Command::new(roo_binary());
    remove.args([
        "member",
        "remove",
        "4",
        "-s",
        &hosts.cluster[leader].address().to_string(),
    ]);
    output_of(&mut hosts.network.command_on(host(leader), &remove))?;
    hosts.await_log(OTHER, &["this server waits"])?;
    let known = hosts.ledger.len();
    hosts.write_at(&MEMBERS)?;
    hosts.check_has_nothing(OTHER, known)
}
