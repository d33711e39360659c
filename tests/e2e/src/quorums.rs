//! `e2e quorums`: tests with real processes which servers vote, lead and serve, and how many
//! are needed: observers, weighted groups, and leaders that serve no clients.
//!
//! `--server apache` runs the same tests against Apache ZooKeeper, to validate them.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, ensure};
use clap::Args;
use roo_testkit::cluster::{Cluster, Role};
use roo_testkit::servers::Kind;
use roo_testkit::session::Session;
use roo_testkit::wait::{Wait, wait_until};
use roo_testkit::wire::code;
use roo_testkit::writers::{SessionMode, Writers};

use crate::reconfig::ServerChoice;
use crate::scenario::{in_work_dir, step};

/// Arguments of `e2e quorums`.
#[derive(Args, Debug)]
pub(crate) struct QuorumsArgs {
    /// Servers to test
    #[arg(long, value_enum, default_value_t = ServerChoice::Roo)]
    server: ServerChoice,
}

type Case = (&'static str, fn(Kind, &Path) -> Result<Cluster>);

const CASES: &[Case] = &[
    ("observers serve and do not count", observers),
    ("groups and weights decide what a quorum is", groups),
    (
        "a leader with leaderServes=no leaves clients to the others",
        leader_serves_nobody,
    ),
];

/// A guarantee of RooKeeper only: Apache ZooKeeper can get two leaders while five servers become
/// three.
const OURS: &[Case] = &[(
    "an ensemble grows and shrinks by its configurations, and no write is lost",
    by_configurations,
)];

const TICK: &str = "tickTime=500";

/// Counts the calls of [`serve`], so that each uses different paths.
static ROUND: AtomicU32 = AtomicU32::new(0);

/// Runs the test.
pub(crate) fn run(arguments: &QuorumsArgs) -> Result<()> {
    let ours = match arguments.server.kind() {
        Kind::Roo | Kind::OtherRoo(_) => OURS,
        _ => &[],
    };
    let kind = arguments.server.kind();
    in_work_dir("quorums", |dir| {
        let mut cases = CASES.iter().chain(ours);
        cases.try_for_each(|(name, case)| step(name, || case(kind, dir)?.check_logs()))
    })
}

fn observers(kind: Kind, dir: &Path) -> Result<Cluster> {
    let mut servers = vec![(kind, Role::Participant); 3];
    servers.push((kind, Role::Observer));
    let builder = Cluster::builder(dir).members(&servers);
    let mut cluster = builder.settings(&[TICK]).start()?;
    let observer = 3;
    cluster[observer].await_mode("observer")?;
    serve(&mut cluster, &[0, 1, 2, 3])?;
    // The observer must rejoin the same leader.
    cluster[observer].kill()?;
    serve(&mut cluster, &[0, 1, 2])?;
    cluster[observer].restart()?;
    cluster[observer].await_mode("observer")?;
    // One of three voters isn't a quorum; the observer doesn't count.
    let leader = cluster.await_leader()?;
    let follower = (0..3).find(|one| *one != leader).context("a follower")?;
    cluster[leader].kill()?;
    cluster[follower].kill()?;
    await_no_service(&mut cluster)?;
    cluster[follower].restart()?;
    cluster[observer].await_mode("observer")?;
    let up: Vec<usize> = (0..4).filter(|one| *one != leader).collect();
    serve(&mut cluster, &up)?;
    Ok(cluster)
}

/// Group 1 needs servers 1 and 2, since server 3 has weight 0; groups 2 and 3 have one server each.
pub(crate) const GROUPS: &[&str] = &[
    "group.1=1:2:3",
    "group.2=4",
    "group.3=5",
    "weight.1=1",
    "weight.2=1",
    "weight.3=0",
    "weight.4=1",
    "weight.5=1",
];

fn groups(kind: Kind, dir: &Path) -> Result<Cluster> {
    let builder = Cluster::builder(dir).servers(kind, 5);
    let mut cluster = builder.settings(&[TICK]).settings(GROUPS).start()?;
    lose_groups(&mut cluster)?;
    Ok(cluster)
}

/// Kills and restarts servers of an ensemble with [`GROUPS`]. In the end, server 4 is down.
pub(crate) fn lose_groups(cluster: &mut Cluster) -> Result<()> {
    serve(cluster, &[0, 1, 2, 3, 4])?;
    let weightless = cluster[2].mode();
    ensure!(
        weightless.as_deref() == Some("follower"),
        "a server without weight is {weightless:?}"
    );
    // A quorum: groups 1 and 3.
    cluster[2].kill()?;
    cluster[3].kill()?;
    serve(cluster, &[0, 1, 4])?;
    // No quorum: group 3 and half of group 1.
    cluster[0].kill()?;
    await_no_service(cluster)?;
    // A quorum: groups 2 and 3, and half of group 1.
    cluster[3].restart()?;
    serve(cluster, &[1, 3, 4])?;
    cluster[1].kill()?;
    // Two of the five servers are enough.
    serve(cluster, &[3, 4])?;
    // These three of the five servers aren't a quorum, since they're all in one group.
    for server in [0, 1, 2] {
        cluster[server].restart()?;
    }
    serve(cluster, &[0, 1, 2, 3, 4])?;
    for server in [3, 4] {
        cluster[server].kill()?;
    }
    await_no_service(cluster)?;
    cluster[4].restart()?;
    serve(cluster, &[0, 1, 2, 4])
}

fn leader_serves_nobody(kind: Kind, dir: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::builder(dir).servers(kind, 3).prepare()?;
    cluster.launch(&[TICK, "leaderServes=no"])?;
    let mut first = None;
    for _ in 0..2 {
        let followers = await_idle_leader(&cluster, first)?;
        let leader = (0..3)
            .find(|one| !followers.contains(one) && Some(*one) != first)
            .context("a leader")?;
        ensure!(
            Session::open(cluster[leader].address()).is_err(),
            "the leader gives a session"
        );
        serve(&mut cluster, &followers)?;
        ensure!(
            Session::open(cluster[leader].address()).is_err(),
            "the leader gives a session after a while"
        );
        if first.is_none() {
            // The next leader has served clients until now, and must stop.
            cluster[leader].kill()?;
            first = Some(leader);
        }
    }
    Ok(cluster)
}

/// Grows an ensemble from three servers to five and back while a client writes, by restarting the
/// servers one by one with the new list.
fn by_configurations(kind: Kind, dir: &Path) -> Result<Cluster> {
    let builder = Cluster::builder(dir).servers(kind, 5);
    let mut cluster = builder.settings(&[TICK, "syncLimit=8"]).prepare()?;
    let five = cluster[0].list.clone();
    for member in &mut cluster.members[..3] {
        member.list.truncate(3);
        member.launch(&[])?;
    }
    cluster.await_ready()?;
    let three = &cluster.addresses()[..3];
    let change = |_: &Writers| grow_and_shrink(&mut cluster, &five);
    Writers::run(three, &[SessionMode::ShortLived], change)?.verify(three, None)?;
    Ok(cluster)
}

fn grow_and_shrink(cluster: &mut Cluster, five: &[String]) -> Result<()> {
    for member in &mut cluster.members[3..] {
        member.launch(&[])?;
    }
    for list in [five, &five[..3]] {
        for at in 0..3 {
            cluster[at].stop()?;
            cluster[at].list = list.to_vec();
            cluster[at].launch(&[])?;
            // New servers serve as soon as one member lists them, and removed ones stop serving.
            for member in &mut cluster.members[..list.len()] {
                member.server()?.await_word("srvr", "Mode: ")?;
            }
        }
        let voters = format!(r#""voters" : {},"#, list.len());
        for member in &mut cluster.members[..list.len()] {
            member.server()?.await_word("peer", &voters)?;
        }
    }
    for member in &mut cluster.members[3..] {
        member.stop()?;
    }
    serve(cluster, &[0, 1, 2])
}

/// Waits until all running servers except the leader follow and serve. Returns these followers.
fn await_idle_leader(cluster: &Cluster, down: Option<usize>) -> Result<Vec<usize>> {
    let expected = cluster.size() - 1 - usize::from(down.is_some());
    Wait::DEFAULT.until_ok("all but the leader follow", || {
        let follows = |one: &usize| cluster[*one].mode().as_deref() == Some("follower");
        let followers: Vec<usize> = (0..cluster.size()).filter(follows).collect();
        ensure!(followers.len() == expected, "only {followers:?} follow");
        for follower in &followers {
            Session::open(cluster[*follower].address())?;
        }
        Ok(followers)
    })
}

/// Checks that each of these servers accepts writes and has the writes of all others.
fn serve(cluster: &mut Cluster, servers: &[usize]) -> Result<()> {
    let round = ROUND.fetch_add(1, Ordering::SeqCst);
    let node = |server: &usize| format!("/round-{round}-{server}");
    for server in servers.iter().rev() {
        let (what, node) = (
            format!("server {} accepts writes", server + 1),
            node(server),
        );
        let create = || Session::open(cluster[*server].address())?.try_create(&node, b"");
        let error = Wait::DEFAULT.until_ok(&what, create)?.error;
        // An earlier attempt may have succeeded without a reply.
        ensure!(matches!(error, 0 | code::NODE_EXISTS), "{node}: {error}");
    }
    for server in servers {
        // On a busy machine, a server may stop serving for a while.
        let children = Wait::DEFAULT.until_ok(&format!("server {} serves", server + 1), || {
            Session::open(cluster[*server].address())?.synced(|session| session.children("/"))
        })?;
        for node in servers.iter().map(node) {
            let exists = children.iter().any(|name| *name == node[1..]);
            ensure!(exists, "server {} lacks {node}", server + 1);
        }
    }
    Ok(())
}

/// Waits until no server serves any more.
fn await_no_service(cluster: &mut Cluster) -> Result<()> {
    for member in cluster.running() {
        let what = format!("server {} stops serving without a quorum", member.id);
        wait_until(&what, || Ok(member.mode().is_none()))?;
        let session = Session::open(member.address());
        ensure!(session.is_err(), "server {} gives a session", member.id);
    }
    Ok(())
}
