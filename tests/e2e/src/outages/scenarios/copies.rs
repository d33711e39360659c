//! An operator starts copies of production's directories on other hosts.

use std::fs;

use anyhow::{Result, ensure};
use roo_testkit::cluster::Role;
use roo_testkit::servers::{empty_dir, pause};
use roo_testkit::session::{Change, Session};

use super::Scenario;
use super::checks::{check_log, check_status};
use super::operator::{
    ALL, ELECTION_TIMEOUT, NODES, PREFIX, RECONFIG, REFUSAL_TIME, SETTLING_TIME, SPARE,
    check_catches_up, check_nodes, copy, copy_data, count_nodes, create_nodes, data_dir, kill,
    list, serves_within, set_id, start, stop, write_and_kill, write_nodes,
};
use crate::outages::trial::Trial;

/// Starting three more servers on the same machine delays the others.
const COPIES: Scenario = Scenario {
    spares: 3,
    ..Scenario::HARMLESS
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "copies",
        description: "copies of production's directories start as a test ensemble, with new ids",
        script: |trial| start_copies(trial, &[4, 5, 6]),
        ..COPIES
    },
    Scenario {
        name: "copies-same-ids",
        description: "the same with three of five servers, which keep their ids",
        script: |trial| start_copies(trial, &[1, 2, 3]),
        servers: 5,
        ..COPIES
    },
    Scenario {
        name: "copies-volume",
        description: "the same with volume snapshots of three servers",
        script: start_volume_clones,
        ..COPIES
    },
    Scenario {
        name: "copy-standalone",
        description: "a copy of one directory starts as a standalone server",
        script: |trial| start_copies(trial, &[1]),
        ..COPIES
    },
    Scenario {
        name: "copies-any-size",
        description: "copies start as one, two and four voters, and two of three volume snapshots",
        script: copies_of_any_size,
        spares: 4,
        ..Scenario::OURS
    },
    Scenario {
        name: "copies-reconfig",
        description: "copies and volume snapshots start with a reconfiguration in their files",
        script: copies_with_a_reconfiguration,
        spares: 3,
        settings: &[RECONFIG, "skipACL=yes", "snapshotSizeFactor=1000"],
        ..Scenario::OURS
    },
    Scenario {
        name: "duplicate",
        description: "a copy of a follower starts on another host, with production's own list",
        script: duplicate,
        ..COPIES
    },
];

/// Copies the directories of these servers to the first spare hosts, and returns those.
fn copy_to_spares(trial: &Trial, sources: &[u8]) -> Result<Vec<u8>> {
    let copy_to = |(host, source): (u8, &u8)| {
        empty_dir(&data_dir(trial, host))?;
        copy_data(trial, *source, &data_dir(trial, host)).map(|()| host)
    };
    (trial.scenario.servers + 1..)
        .zip(sources)
        .map(copy_to)
        .collect()
}

/// Like [`copy_to_spares`], for stopped servers. Volume snapshots have the original inodes, so it's
/// production that continues on copies.
fn clone_volumes(trial: &Trial, sources: &[u8]) -> Result<Vec<u8>> {
    let clone_to = |(host, source): (u8, &u8)| {
        let (original, clone) = (data_dir(trial, *source), data_dir(trial, host));
        fs::remove_dir_all(&clone)?;
        fs::rename(&original, &clone)?;
        copy(&clone, &original).map(|()| host)
    };
    (trial.scenario.servers + 1..)
        .zip(sources)
        .map(clone_to)
        .collect()
}

/// Starts copies of the first servers with these ids.
fn start_copies(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    write_nodes(trial)?;
    let hosts = copy_to_spares(trial, &ALL[..ids.len()])?;
    start_test_ensemble(trial, &hosts, ids)
}

fn start_volume_clones(trial: &mut Trial) -> Result<()> {
    write_and_kill(trial)?;
    let hosts = clone_volumes(trial, ALL)?;
    trial.cluster.start_all()?;
    start_test_ensemble(trial, &hosts, ALL)
}

/// Gives spare hosts these ids, and a zoo.cfg that only names each other.
fn separate(trial: &mut Trial, hosts: &[u8], ids: impl IntoIterator<Item = u8>) -> Result<()> {
    for (host, id) in hosts.iter().zip(ids) {
        set_id(trial, *host, id)?;
    }
    list(trial, hosts, hosts)?;
    // The router counts the packets that it throttles.
    trial.cluster.network.throttle(hosts, &trial.cluster.ids())
}

fn check_no_packets(trial: &mut Trial) -> Result<()> {
    let count = |id| trial.cluster.network.throttled_packets(id);
    let packets = trial
        .cluster
        .ids()
        .into_iter()
        .map(count)
        .sum::<Result<u64>>()?;
    trial.require(packets == 0, format!("{packets} packets go to production"));
    Ok(())
}

/// Starts a test ensemble while production has clients.
fn start_test_ensemble(trial: &mut Trial, hosts: &[u8], ids: &[u8]) -> Result<()> {
    separate(trial, hosts, ids.iter().copied())?;
    let leader = trial.begin()?;
    start(trial, hosts)?;
    match trial
        .cluster
        .leader_within(hosts, trial.timeout(ELECTION_TIMEOUT))
    {
        Some(host) => {
            create_nodes(trial, host, "test-")?;
            let count = count_nodes(trial, host, PREFIX)?;
            trial.note(format!("the copies serve {count} of {NODES} nodes"));
            trial.require(count == NODES, "the copies lack nodes");
            pause(SETTLING_TIME);
        }
        None => trial.require(false, "the copies don't serve"),
    }
    if trial.is_ours() {
        check_and_kill_copies(trial, hosts)?;
        start(trial, hosts)?;
        check_and_kill_copies(trial, hosts)?;
    }
    kill(trial, hosts)?;
    check_no_packets(trial)?;
    let strays = count_nodes(trial, leader, "test-")?;
    trial.require(
        strays == 0,
        format!("{strays} test writes land in production"),
    );
    check_nodes(trial, &trial.cluster.ids())
}

/// Requires that each copy serves all nodes, and doesn't send clients to production.
fn check_and_kill_copies(trial: &mut Trial, hosts: &[u8]) -> Result<()> {
    for host in hosts {
        check_catches_up(trial, *host)?;
        let config = String::from_utf8(trial.session(*host)?.get("/zookeeper/config")?)?;
        let is_named = |id| config.contains(&format!("{}:", trial.address(id).ip()));
        let names_production = trial.cluster.ids().into_iter().any(is_named);
        trial.require(!names_production, "a copy lists production's servers");
    }
    kill(trial, hosts)
}

/// Starts copies with the ids from 1 on, and then once more.
fn check_separate(trial: &mut Trial, hosts: &[u8]) -> Result<()> {
    for _ in 0..2 {
        separate(trial, hosts, 1..)?;
        start(trial, hosts)?;
        check_and_kill_copies(trial, hosts)?;
    }
    check_no_packets(trial)
}

fn copies_of_any_size(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    stop(trial, ALL)?;
    let settings = &mut trial.cluster.member_mut(SPARE).settings;
    settings.push("standaloneEnabled=false".into());
    for sources in [&[1][..], &[1, 2], &[3, 3, 1, 2]] {
        let hosts = copy_to_spares(trial, sources)?;
        check_separate(trial, &hosts)?;
    }
    let hosts = clone_volumes(trial, &[1, 2])?;
    check_separate(trial, &hosts)
}

fn copies_with_a_reconfiguration(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    stop(trial, ALL)?;
    let hosts = clone_volumes(trial, &[1, 2])?;
    check_separate(trial, &hosts)?;

    // The copy of server 3 gets the reconfiguration from its leader's log.
    trial.cluster.start_all()?;
    stop(trial, &[3])?;
    trial.cluster.await_leader()?;
    let observer = trial.cluster.member(3).full_line(Role::Observer);
    let mut session = trial.session(1)?;
    let error = session.reconfig(&Change::joining(&observer))?.error;
    ensure!(error == 0, "the reconfiguration fails with {error}");
    let config = session.get("/zookeeper/config")?;
    stop(trial, ALL)?;
    for is_enabled in [true, false] {
        let hosts = copy_to_spares(trial, ALL)?;
        for host in &hosts {
            let settings = &mut trial.cluster.member_mut(*host).settings;
            settings.retain(|it| is_enabled || it != RECONFIG);
        }
        // Servers write this file if zoo.cfg is read-only.
        fs::write(data_dir(trial, SPARE).join("roo.dynamic"), &config)?;
        check_separate(trial, &hosts)?;
    }
    Ok(())
}

/// RooKeeper also gets copies of the other two servers.
fn duplicate(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    let leader = trial.cluster.await_leader()?;
    let followers = trial.cluster.others(leader);
    let mut originals = vec![followers[1]];
    if trial.is_ours() {
        originals.extend([followers[0], leader]);
    }
    let hosts = copy_to_spares(trial, &originals)?;
    for host in &hosts {
        // Otherwise, it would fail to listen on the original's address.
        trial
            .cluster
            .member(*host)
            .configure(&["quorumListenOnAllIPs=true"])?;
    }
    trial.begin()?;
    start(trial, &hosts)?;
    let serves = serves_within(trial, SPARE, REFUSAL_TIME);
    trial.require(!serves, "the copy serves clients");
    if trial.is_ours() {
        for (host, original) in hosts.iter().zip(originals) {
            for other in trial.cluster.others(original) {
                let texts = [&format!("server {other} at "), "if this is a copy"];
                check_log(trial, *host, &texts);
            }
            let has_session = Session::open(trial.address(*host)).is_ok();
            trial.require(!has_session, "a copy opens a session");
        }
        check_status(trial, &[SPARE], "if this is a copy");
    }
    kill(trial, &hosts)?;
    check_nodes(trial, ALL)
}
