//! An operator starts new servers, or goes on without lost ones.

use std::fs;

use anyhow::{Context, Result};
use roo_testkit::cluster::Role;
use roo_testkit::servers::pause;

use super::Goal::{Elections, NoExpiry, PauseMs, SurvivorsUnaffected};
use super::Scenario;
use super::operator::{
    ALL, NODES, ONE_VOTER, PREFIX, SETTLING_TIME, SPARE, await_service, check_alert,
    check_catches_up, check_nodes, count_in_files, create_nodes, data_dir, kill_all, list_all,
    recover_if_waiting, restart_and_check, run_roo, start, stop, wipe_all, write_and_kill,
    write_nodes,
};
use crate::outages::trial::Trial;

/// Without `reconfigEnabled`, Apache ZooKeeper has no command for this.
const REPLACEMENT: Scenario = Scenario {
    goals: &[PauseMs(1000), Elections(0), SurvivorsUnaffected, NoExpiry],
    spares: 1,
    is_in_apache: false,
    ..Scenario::DEFAULT
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "first-start",
        description: "a new ensemble starts with two of its three servers",
        script: first_start,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "initialize-beside",
        description: "two new servers start with `initialize` beside the only old one",
        script: initialize_beside,
        ..ONE_VOTER
    },
    Scenario {
        name: "initialize-apart",
        description: "the same while the old one is down; it returns after they have served",
        script: initialize_apart,
        ..ONE_VOTER
    },
    Scenario {
        name: "initialize-cut-off",
        description: "the same while the old one is cut off, and keeps serving",
        script: initialize_cut_off,
        is_in_apache: false,
        ..ONE_VOTER
    },
    Scenario {
        name: "majority-cut-off",
        description: "`roo recover` removes a majority that is only cut off",
        script: majority_cut_off,
        is_in_apache: false,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "majority-lost",
        description: "three of five servers are gone for good, and one of the others is behind",
        script: majority_lost,
        servers: 5,
        is_in_apache: false,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "replace-host",
        description: "`roo member replace` for a dead host, with a new id and address",
        script: |trial| replace_host(trial, SPARE),
        ..REPLACEMENT
    },
    Scenario {
        name: "replace-host-same-id",
        description: "the same with the old id",
        script: |trial| replace_host(trial, 3),
        ..REPLACEMENT
    },
];

/// The two can't tell that the third has no data either, so RooKeeper must wait (ADR 0024).
fn first_start(trial: &mut Trial) -> Result<()> {
    wipe_all(trial)?;
    start(trial, &[1, 2])?;
    if recover_if_waiting(trial, &[1, 2])? {
        trial.note("**this refusal is [deliberate](deploy.md#three-hosts)**");
    } else {
        trial.require(!trial.is_ours(), "two empty servers elect a leader");
    }
    if let Some(leader) = await_service(trial, &[1, 2]) {
        create_nodes(trial, leader, PREFIX)?;
        start(trial, &[3])?;
        check_catches_up(trial, 3)?;
        // The third server must have a vote.
        stop(trial, &[leader])?;
        check_nodes(trial, ALL)?;
    }
    Ok(())
}

fn initialize_two(trial: &mut Trial) -> Result<()> {
    list_all(trial)?;
    for id in [2, 3] {
        fs::write(data_dir(trial, id).join("initialize"), "")?;
    }
    start(trial, &[2, 3])
}

fn initialize_beside(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    initialize_two(trial)?;
    ALL.iter().try_for_each(|id| check_catches_up(trial, *id))
}

/// The two histories can't be merged, so a write only counts as lost if no file has it any more.
fn initialize_apart(trial: &mut Trial) -> Result<()> {
    write_and_kill(trial)?;
    initialize_two(trial)?;
    create_nodes(trial, 2, "new-")?;
    start(trial, &[1])?;
    check_alert(trial, 1);
    check_alert(trial, 2);
    pause(SETTLING_TIME);
    for (id, prefix) in [(1, PREFIX), (2, "new-")] {
        trial.outcome.lost_writes += NODES.saturating_sub(count_in_files(trial, id, prefix)?);
    }
    Ok(())
}

fn initialize_cut_off(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    trial.cluster.network.drop_between(&[1], &[2, 3])?;
    initialize_two(trial)?;
    check_both_sides_alert(trial)
}

fn majority_cut_off(trial: &mut Trial) -> Result<()> {
    write_and_kill(trial)?;
    trial.cluster.network.drop_between(&[1], &[2, 3])?;
    start(trial, ALL)?;
    recover_if_waiting(trial, &[1])?;
    check_both_sides_alert(trial)
}

/// Ends a partition in which server 1 and the other two have a leader each, and follows the advice.
fn check_both_sides_alert(trial: &mut Trial) -> Result<()> {
    create_nodes(trial, 2, "new-")?;
    trial.cluster.network.heal()?;
    check_alert(trial, 1);
    check_alert(trial, 2);
    trial.note("both leaders raise an alert");
    stop(trial, &[2, 3])?;
    for id in [2, 3] {
        let config = trial.cluster.member(id).config_file();
        run_roo(
            trial,
            id,
            "recover",
            &[&config.to_string_lossy(), "--rejoin"],
        )?;
    }
    start(trial, &[2, 3])?;
    trial.outcome.lost_writes += NODES.saturating_sub(count_in_files(trial, 2, "new-")?);
    ALL.iter().try_for_each(|id| check_catches_up(trial, *id))
}

/// The command runs on the server that is behind. No zoo.cfg is changed.
fn majority_lost(trial: &mut Trial) -> Result<()> {
    stop(trial, &[2])?;
    trial.cluster.await_leader()?;
    write_and_kill(trial)?;
    start(trial, &[1, 2])?;
    recover_if_waiting(trial, &[2, 1])?;
    if await_service(trial, &[1, 2]).is_some() {
        check_catches_up(trial, 2)?;
        kill_all(trial)?;
        restart_and_check(trial, &[1, 2])?;
    }
    Ok(())
}

/// Replaces server 3 by the spare host, which gets this id.
fn replace_host(trial: &mut Trial, id: u8) -> Result<()> {
    create_nodes(trial, 1, PREFIX)?;
    trial.cluster.member_mut(3).kill()?;
    trial.cluster.await_leader()?;
    let leader = trial.begin()?;
    let new = trial.cluster.member_mut(SPARE);
    let line = new.full_line(Role::Participant);
    let (_, addresses) = line.split_once('=').context("the line has no value")?;
    new.list[2] = format!("server.{id}={addresses}");
    new.configure(&[])?;
    fs::write(new.data_dir().join("myid"), id.to_string())?;
    start(trial, &[SPARE])?;
    run_roo(
        trial,
        leader,
        "member replace",
        &["3", &format!("{id}={addresses}")],
    )?;
    check_catches_up(trial, SPARE)?;
    if trial.outcome.problems.is_empty() {
        // From here on, writes need the new server's vote.
        let follower = trial.cluster.others(leader)[0];
        trial.victims = vec![follower];
        trial.cluster.member_mut(follower).kill()?;
    }
    Ok(())
}
