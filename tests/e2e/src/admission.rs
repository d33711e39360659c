//! Who gets an ensemble's data, on hosts that are network namespaces with default settings.
//!
//! *Strays* run on hosts that nobody lists. *Twins* answer at the members' names, which have two addresses
//! each. Neither may get a node or cost a write, while members with unusual networks must take part.

use std::fs;
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use roo_peer::{Parameters, PeerEvent, PeerEvents, PeerLinks};
use roo_proto::ids::ServerId;
use roo_testkit::cluster::{Member, Role};
use roo_testkit::disk::copy_dir;
use roo_testkit::servers::{Kind, Server, empty_dir, output_of, roo_binary};
use roo_testkit::wait::Wait;

use crate::network::isolate_process;
use crate::scenario::{Ensemble, Links, Scenario, step};

/// Indexes of the ensemble's servers, and of the hosts outside of it.
const MEMBERS: [usize; 3] = [0, 1, 2];
const OTHERS: [usize; 3] = [3, 4, 5];
const OTHER: usize = OTHERS[0];

type Script = fn(&mut Ensemble) -> Result<()>;

const SCENARIOS: [(&str, Script); 8] = [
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
    let scenario = Scenario::new()
        .servers(Kind::Roo, 6)
        .links(Links::Hosts(None));
    let scenario = scenario.settings(&["tickTime=500", "initLimit=10"]);
    let scenario = scenario.seed(arguments.seed).stopped();
    for (name, script) in SCENARIOS.into_iter().filter(|it| is_chosen(it.0)) {
        step(name, || {
            scenario.run(&format!("admission-{name}"), |hosts| {
                prepare(hosts)?;
                script(hosts).with_context(|| hosts.cluster.log_ends())
            })
        })?;
        output_of(Command::new("umount").arg("/etc/hosts"))?;
    }
    Ok(())
}

/// Makes the lists of all six hosts name the first three.
fn prepare(hosts: &mut Ensemble) -> Result<()> {
    let names = hosts.dir.join("names");
    fs::write(&names, "")?;
    output_of(
        Command::new("mount")
            .arg("--bind")
            .arg(names)
            .arg("/etc/hosts"),
    )?;
    let list = MEMBERS.map(|at| named_line(&hosts.cluster[at], &format!("zk{}", at + 1)));
    for member in &mut hosts.cluster.members {
        member.list = list.to_vec();
        // Otherwise glibc only returns the first address of a name in /etc/hosts.
        member.environment.push(("RESOLV_MULTI", "on".into()));
        member.create_data_dir()?;
    }
    give_names(hosts, &MEMBERS)
}

/// Gives these hosts the names zk1, zk2, zk3, zk1 and so on, in this order.
fn give_names(hosts: &Ensemble, named: &[usize]) -> Result<()> {
    let line = |at: &usize| format!("{} zk{}\n", hosts.cluster[*at].peers().ip(), at % 3 + 1);
    Ok(fs::write(
        "/etc/hosts",
        String::from_iter(named.iter().map(line)),
    )?)
}

fn start_members(hosts: &mut Ensemble) -> Result<()> {
    MEMBERS
        .iter()
        .try_for_each(|at| hosts.cluster[*at].launch(&[]))?;
    hosts.write_at(&MEMBERS)
}

/// Writes a node through each of these servers that serves, as soon as one does. Returns those.
fn write_wherever_possible(hosts: &mut Ensemble, servers: Range<usize>) -> Result<Vec<usize>> {
    Wait::DEFAULT.until_ok("a server takes a write", || {
        let takes_write =
            |at: &usize| hosts.cluster[*at].mode().is_some() && hosts.try_write(*at).is_ok();
        let serving = Vec::from_iter(servers.clone().filter(takes_write));
        ensure!(!serving.is_empty(), "none does");
        Ok(serving)
    })
}

/// Requires that a host doesn't serve, and that its files have none of the writes from number `from` on.
fn check_has_nothing(hosts: &Ensemble, at: usize, from: usize) -> Result<()> {
    let mut grep = Command::new("grep");
    grep.args(["-rqF", "-e", &hosts.ledger.acknowledged[from..].join("\n")]);
    let has_nodes = grep.arg(hosts.cluster[at].data_dir()).status()?.code() != Some(1);
    let serves = hosts.cluster[at].mode().is_some();
    ensure!(!has_nodes && !serves, "host {} has got data", at + 1);
    Ok(())
}

/// Copies a server's directory. A running server is frozen meanwhile.
fn copy(hosts: &Ensemble, from: usize, to: usize) -> Result<()> {
    let (from, to) = (&hosts.cluster[from], hosts.cluster[to].data_dir());
    from.running().map_or(Ok(()), Server::freeze)?;
    fs::remove_dir_all(to)?;
    copy_dir(from.data_dir(), to)?;
    from.running().map_or(Ok(()), Server::thaw)
}

/// Waits until a host has logged one of `texts` since its last start.
fn await_any(hosts: &Ensemble, at: usize, texts: &[&str]) -> Result<()> {
    Wait::DEFAULT.until(&format!("host {} logs one of {texts:?}", at + 1), || {
        let log = hosts.cluster[at].output_since_restart();
        Ok(texts.iter().any(|it| log.contains(it)))
    })
}

/// A command that runs `roo` in a shell on the leader's host.
fn roo_at_leader(hosts: &Ensemble, words: &str) -> Result<Command> {
    let leader = hosts.cluster.await_leader()?;
    let address = hosts.cluster[leader].address();
    let line = format!("'{}' -s {address} {words}", roo_binary().display());
    let mut shell = Command::new("sh");
    Ok(hosts
        .network()?
        .command_on(host(leader), shell.args(["-c", &line])))
}

/// Runs the command with which `roo status` offers to admit a waiting server.
fn follow_advice(hosts: &Ensemble) -> Result<()> {
    let command = Wait::DEFAULT.until_ok("roo status names a command", || {
        let status = String::from_utf8(roo_at_leader(hosts, "status --json")?.output()?.stdout)?;
        let (_, rest) = status
            .split_once("run `roo member ")
            .context(status.clone())?;
        Ok(rest.split('`').next().unwrap_or_default().to_owned())
    })?;
    output_of(&mut roo_at_leader(hosts, &format!("member {command}"))?).map(drop)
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

fn strays(hosts: &mut Ensemble) -> Result<()> {
    start_members(hosts)?;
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
            copy(hosts, member, OTHER)?;
        }
        let known = if is_copy {
            hosts.ledger.acknowledged.len()
        } else {
            0
        };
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
        await_any(
            hosts,
            OTHER,
            &["this server waits", "if this is a copy", "following server"],
        )?;
        check_callers_get_nothing(hosts, stray_id)?;
        hosts.cluster[victim].restart()?;
        hosts.write_at(&MEMBERS)?;
        check_has_nothing(hosts, OTHER, known)?;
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
    Ok(())
}

struct NoEvents;

impl PeerEvents for NoEvents {
    fn deliver(&self, _: PeerEvent) {}
}

/// Asks the leader for its keys and its status, as server `stray_id`.
fn check_callers_get_nothing(hosts: &Ensemble, stray_id: u16) -> Result<()> {
    let leader = &hosts.cluster[hosts.cluster.await_leader()?];
    if leader.id != stray_id {
        let mut parameters = Parameters::with_defaults(ServerId(stray_id.into()));
        parameters.joiners = roo_peer::Joiners::Admitted;
        let list = roo_proto::ensemble::Ensemble::parse(&leader.line(Role::Participant))?;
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

fn twins(hosts: &mut Ensemble, twins: Twins) -> Result<()> {
    if twins == Twins::Ensemble {
        give_names(hosts, &OTHERS)?;
        OTHERS
            .iter()
            .try_for_each(|at| hosts.cluster[*at].launch_as(id(*at), &[]))?;
        hosts.write_at(&OTHERS)?;
        OTHERS.iter().try_for_each(|at| hosts.cluster[*at].stop())?;
        hosts.ledger.acknowledged.clear();
        give_names(hosts, &MEMBERS)?;
    }
    start_members(hosts)?;
    give_names(hosts, &[OTHERS, MEMBERS].concat())?;
    for (member, twin) in MEMBERS.into_iter().zip(OTHERS) {
        if twins == Twins::Copies {
            copy(hosts, member, twin)?;
            hosts.cluster[twin].list[member] = named_line(&hosts.cluster[member], "0.0.0.0");
        }
        hosts.cluster[twin].launch_as(id(twin), &[])?;
    }
    let known = hosts.ledger.acknowledged.len();
    for twin in OTHERS {
        await_any(
            hosts,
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
        write_wherever_possible(hosts, writers.clone())?;
        hosts.cluster[member].restart()?;
        let serving = write_wherever_possible(hosts, writers)?;
        hosts.check_writes(&serving)?;
        hosts.check_writes(&MEMBERS)?;
    }
    if twins == Twins::Ensemble {
        hosts.ledger.acknowledged.clear();
        hosts.excused = MEMBERS.into();
        return Ok(());
    }
    hosts.excused = OTHERS.into();
    for twin in OTHERS {
        await_any(hosts, twin, &["COMPOSE_PROJECT_NAME"])?;
        check_has_nothing(hosts, twin, known)?;
    }
    Ok(())
}

/// A member's successor starts while it still runs.
fn replacement(hosts: &mut Ensemble) -> Result<()> {
    start_members(hosts)?;
    give_names(hosts, &[OTHER, 0, 1, 2])?;
    hosts.cluster[OTHER].launch_as(id(OTHER), &[])?;
    await_any(hosts, OTHER, &["this server waits"])?;
    hosts.write_at(&MEMBERS)?;
    check_has_nothing(hosts, OTHER, 0)?;
    hosts.cluster[0].kill()
}

/// Server 1 is behind a firewall, server 2 lists itself as 0.0.0.0, and server 3 connects from another
/// address than its listed one. Then server 2 returns at a new address under its name.
fn networks(hosts: &mut Ensemble) -> Result<()> {
    let second = hosts
        .network()?
        .address(3)
        .to_string()
        .replace(".3.2", ".3.9");
    let script =
        format!("ip address add {second}/24 dev $(ip route show | awk '/via/ {{ print $5 }}')");
    output_of(
        &mut hosts
            .network()?
            .command_on(3, Command::new("sh").args(["-ec", &script])),
    )?;
    let line = named_line(&hosts.cluster[2], &second);
    for member in &mut hosts.cluster.members {
        member.list[2].clone_from(&line);
    }
    hosts.cluster[1].list[1] = named_line(&hosts.cluster[1], "0.0.0.0");
    start_members(hosts)?;
    hosts.cluster[1].stop()?;
    give_names(hosts, &[0, 4, 2])?;
    copy(hosts, 1, 4)?;
    hosts.cluster[4].launch_as(2, &[])?;
    hosts.write_at(&[4, 0, 2])?;
    hosts.network()?.drop_new_connections(&[3, 5], 1)?;
    for at in [0, 2, 4, 0] {
        hosts.cluster[at].stop()?;
        hosts.cluster[at].restart()?;
        hosts.write_at(&[0, 2, 4])?;
    }
    Ok(())
}

/// A member moves, and only its own zoo.cfg has the new address.
fn moved(hosts: &mut Ensemble) -> Result<()> {
    start_members(hosts)?;
    hosts.cluster[2].stop()?;
    copy(hosts, 2, OTHER)?;
    let known = hosts.ledger.acknowledged.len();
    hosts.write_at(&[0])?;
    hosts.cluster[OTHER].list[2] = hosts.cluster[OTHER]
        .line(Role::Participant)
        .replace("server.4", "server.3");
    hosts.cluster[OTHER].launch_as(3, &[])?;
    await_any(hosts, OTHER, &["this server waits"])?;
    check_has_nothing(hosts, OTHER, known)?;
    follow_advice(hosts)
}

/// An unlisted observer waits, is admitted, and is removed again.
fn observer(hosts: &mut Ensemble) -> Result<()> {
    start_members(hosts)?;
    hosts.cluster[OTHER].launch(&["peerType=observer"])?;
    await_any(hosts, OTHER, &["this server waits", "observing server"])?;
    check_has_nothing(hosts, OTHER, 0)?;
    follow_advice(hosts)?;
    hosts.check_writes(&[OTHER])?;
    hosts.cluster[OTHER].stop()?;
    hosts.cluster[OTHER].restart()?;
    hosts.write_at(&[OTHER])?;
    output_of(&mut roo_at_leader(hosts, "member remove 4")?)?;
    hosts.excused = vec![OTHER];
    await_any(hosts, OTHER, &["this server waits"])?;
    let known = hosts.ledger.acknowledged.len();
    hosts.write_at(&MEMBERS)?;
    check_has_nothing(hosts, OTHER, known)
}
