//! `e2e quorums`: tests with real processes which servers vote, lead and serve, and how many
//! are needed: observers, weighted groups, and leaders that serve no clients.
//!
//! `--server apache` runs the same tests against Apache ZooKeeper, to validate them.

use anyhow::{Context, Result, ensure};
use clap::Args;
use roo_testkit::cluster::{Cluster, Member, Role};
use roo_testkit::servers::Kind;
use roo_testkit::session::Session;
use roo_testkit::wait::{Wait, wait_until};
use roo_testkit::writers::SessionMode;

use crate::reconfig::ServerChoice;
use crate::scenario::{Ensemble, Scenario, step};

/// Arguments of `e2e quorums`.
#[derive(Args, Debug)]
pub(crate) struct QuorumsArgs {
    /// Servers to test
    #[arg(long, value_enum, default_value_t = ServerChoice::Roo)]
    server: ServerChoice,
}

/// Runs the test.
pub(crate) fn run(arguments: &QuorumsArgs) -> Result<()> {
    let kind = arguments.server.kind();
    let base = |count| {
        Scenario::new()
            .servers(kind, count)
            .settings(&["tickTime=500"])
    };
    let check = |what, scenario: Scenario, script: fn(&mut Ensemble) -> Result<()>| {
        step(what, || scenario.run("quorums", script))
    };
    let mut servers = vec![(kind, Role::Participant); 3];
    servers.push((kind, Role::Observer));
    let what = "observers serve and do not count";
    check(what, base(4).roles(&servers), observers)?;
    let what = "groups and weights decide what a quorum is";
    check(what, base(5).settings(GROUPS), lose_groups)?;
    let what = "a leader with leaderServes=no leaves clients to the others";
    check(what, base(3).stopped(), leader_serves_nobody)?;
    // Apache ZooKeeper can get two leaders while five servers become three.
    if kind != Kind::Roo {
        return Ok(());
    }
    let what = "an ensemble grows and shrinks by its configurations, and no write is lost";
    check(
        what,
        base(5).settings(&["syncLimit=8"]).stopped(),
        by_configurations,
    )
}

fn observers(ensemble: &mut Ensemble) -> Result<()> {
    let observer = 3;
    ensemble.cluster[observer].await_mode("observer")?;
    ensemble.check_service(&[0, 1, 2, 3])?;
    // The observer must rejoin the same leader.
    ensemble.cluster[observer].kill()?;
    ensemble.check_service(&[0, 1, 2])?;
    ensemble.cluster[observer].restart()?;
    ensemble.cluster[observer].await_mode("observer")?;
    // One of three voters isn't a quorum; the observer doesn't count.
    let leader = ensemble.cluster.await_leader()?;
    let follower = (0..3).find(|one| *one != leader).context("a follower")?;
    ensemble.cluster[leader].kill()?;
    ensemble.cluster[follower].kill()?;
    await_no_service(&ensemble.cluster)?;
    ensemble.cluster[follower].restart()?;
    ensemble.cluster[observer].await_mode("observer")?;
    Ok(())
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

/// Kills and restarts servers of an ensemble with [`GROUPS`]. In the end, server 4 is down.
pub(crate) fn lose_groups(ensemble: &mut Ensemble) -> Result<()> {
    ensemble.check_service(&[0, 1, 2, 3, 4])?;
    let weightless = ensemble.cluster[2].mode();
    ensure!(
        weightless.as_deref() == Some("follower"),
        "a server without weight is {weightless:?}"
    );
    // A quorum: groups 1 and 3.
    ensemble.cluster[2].kill()?;
    ensemble.cluster[3].kill()?;
    ensemble.check_service(&[0, 1, 4])?;
    // No quorum: group 3 and half of group 1.
    ensemble.cluster[0].kill()?;
    await_no_service(&ensemble.cluster)?;
    // A quorum: groups 2 and 3, and half of group 1.
    ensemble.cluster[3].restart()?;
    ensemble.check_service(&[1, 3, 4])?;
    ensemble.cluster[1].kill()?;
    // Two of the five servers are enough.
    ensemble.check_service(&[3, 4])?;
    // These three of the five servers aren't a quorum, since they're all in one group.
    for server in [0, 1, 2] {
        ensemble.cluster[server].restart()?;
    }
    ensemble.check_service(&[0, 1, 2, 3, 4])?;
    for server in [3, 4] {
        ensemble.cluster[server].kill()?;
    }
    await_no_service(&ensemble.cluster)?;
    ensemble.cluster[4].restart()?;
    ensemble.check_service(&[0, 1, 2, 4])
}

fn leader_serves_nobody(ensemble: &mut Ensemble) -> Result<()> {
    ensemble.cluster.launch(&["leaderServes=no"])?;
    let mut first = None;
    for _ in 0..2 {
        let followers = await_idle_leader(&ensemble.cluster, first)?;
        let leader = (0..3)
            .find(|one| !followers.contains(one) && Some(*one) != first)
            .context("a leader")?;
        ensemble.excused = vec![leader];
        ensure!(
            Session::open(ensemble.cluster[leader].address()).is_err(),
            "the leader gives a session"
        );
        ensemble.check_service(&followers)?;
        ensure!(
            Session::open(ensemble.cluster[leader].address()).is_err(),
            "the leader gives a session after a while"
        );
        if first.is_none() {
            // The next leader has served clients until now, and must stop.
            ensemble.cluster[leader].kill()?;
            first = Some(leader);
        }
    }
    Ok(())
}

/// Grows an ensemble from three servers to five and back while a client writes, by restarting the
/// servers one by one with the new list.
fn by_configurations(ensemble: &mut Ensemble) -> Result<()> {
    let five = ensemble.cluster[0].list.clone();
    for member in &mut ensemble.cluster.members[..3] {
        member.list.truncate(3);
        member.launch(&[])?;
    }
    ensemble.cluster.await_ready()?;
    ensemble.excused = vec![3, 4];
    ensemble.under_load(&[SessionMode::ShortLived], |it, _| {
        grow_and_shrink(&mut it.cluster, &five)
    })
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
    cluster.members[3..].iter_mut().try_for_each(Member::stop)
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

/// Waits until no server serves any more.
fn await_no_service(cluster: &Cluster) -> Result<()> {
    for member in cluster.running() {
        let what = format!("server {} stops serving without a quorum", member.id);
        wait_until(&what, || Ok(member.mode().is_none()))?;
        let session = Session::open(member.address());
        ensure!(session.is_err(), "server {} gives a session", member.id);
    }
    Ok(())
}
