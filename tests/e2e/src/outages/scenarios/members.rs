//! An operator starts new servers, or goes on without lost ones.

use std::fs;

use anyhow::{Context, Result};
use roo_testkit::cluster::Role;
use roo_testkit::process::Process;
use roo_testkit::servers::pause;

use super::Goal::{Elections, NoExpiry, PauseMs, SurvivorsUnaffected};
use super::Scenario;
use super::checks::{
    check_alert, check_log, check_members, check_output, check_status, require_soon,
};
use super::operator::{
    ALL, NODES, ONE_VOTER, PREFIX, RECONFIG, SETTLING_TIME, SPARE, await_service, check_catches_up,
    check_nodes, check_serves, count_in_files, create_nodes, data_dir, kill, kill_all, list,
    recover, recover_if_waiting, restart_and_check, roo_on, run_roo, set_id, start, stop, try_roo,
    wipe_all, write_and_kill, write_nodes,
};
use crate::outages::trial::{MAX_PAUSE, Trial};

/// What a server logs while nobody lists it.
const WAITS: &str = "this server waits, and gets no data";

/// Without `reconfigEnabled`, Apache ZooKeeper has no command for this.
const REPLACEMENT: Scenario = Scenario {
    goals: &[PauseMs(1000), Elections(0), SurvivorsUnaffected, NoExpiry],
    spares: 2,
    ..Scenario::OURS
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
        ..Scenario::OURS
    },
    Scenario {
        name: "majority-lost",
        description: "three of five servers are gone for good, and one of the others is behind",
        script: majority_lost,
        servers: 5,
        ..Scenario::OURS
    },
    Scenario {
        name: "majority-lost-reconfig",
        description: "the same with `reconfigEnabled`",
        script: majority_lost,
        servers: 5,
        settings: &[RECONFIG],
        ..Scenario::OURS
    },
    Scenario {
        name: "last-of-three",
        description: "two of three servers are gone for good",
        script: majority_lost,
        ..Scenario::OURS
    },
    Scenario {
        name: "last-of-three-reconfig",
        description: "the same with `reconfigEnabled`",
        script: majority_lost,
        settings: &[RECONFIG],
        ..Scenario::OURS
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
    recover(trial, &[1, 2], &["none for a new ensemble"])?;
    if trial.is_ours() {
        trial.note("**this refusal is [deliberate](deploy.md#three-hosts)**");
    }
    if let Some(leader) = await_service(trial, &[1, 2]) {
        create_nodes(trial, leader, PREFIX)?;
        start(trial, &[3])?;
        check_catches_up(trial, 3)?;
        // The third server must have a vote.
        check_status(trial, ALL, "3 of 3 voters are in sync");
        stop(trial, &[leader])?;
        check_nodes(trial, ALL)?;
    }
    Ok(())
}

fn initialize_two(trial: &mut Trial) -> Result<()> {
    list(trial, ALL, ALL)?;
    for id in [2, 3] {
        fs::write(data_dir(trial, id).join("initialize"), "")?;
    }
    start(trial, &[2, 3])
}

fn initialize_beside(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    initialize_two(trial)?;
    if trial.is_ours() {
        // The two must not lead while the old server restarts with their lines.
        check_log(trial, 2, &[WAITS]);
        check_log(trial, 3, &[WAITS]);
        stop(trial, &[1])?;
        start(trial, &[1])?;
    }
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
    for id in [2, 3] {
        let line = trial.cluster.member(id).line(Role::Participant);
        run_roo(trial, 1, "member add", &[&line])?;
    }
    trial.outcome.lost_writes += NODES.saturating_sub(count_in_files(trial, 2, "new-")?);
    ALL.iter().try_for_each(|id| check_catches_up(trial, *id))
}

/// The command runs on the last survivor, which is behind if there is another. No zoo.cfg is
/// changed. In the end, the lost servers return after all.
fn majority_lost(trial: &mut Trial) -> Result<()> {
    let ids = trial.cluster.ids();
    let (survivors, lost) = ids.split_at(ids.len() / 2);
    stop(trial, &survivors[1..])?;
    trial.cluster.await_leader()?;
    write_and_kill(trial)?;
    start(trial, survivors)?;
    let last_first = Vec::from_iter(survivors.iter().rev().copied());
    recover(trial, &last_first, &["Voters:", "Danger:"])?;
    if await_service(trial, survivors).is_none() {
        return Ok(());
    }
    check_catches_up(trial, last_first[0])?;
    create_nodes(trial, 1, "new-")?;
    kill_all(trial)?;
    restart_and_check(trial, survivors)?;
    let epoch = |trial: &Trial| anyhow::Ok(trial.session(1)?.set("/", b"")? >> 32);
    let before = epoch(trial)?;
    for id in lost {
        start(trial, &[*id])?;
        if trial.is_ours() && !trial.scenario.settings.contains(&RECONFIG) {
            check_log(trial, *id, &[WAITS]);
            let has_data = count_in_files(trial, *id, "new-")? > 0;
            trial.require(!has_data, "a server that was given up gets data");
        } else {
            check_catches_up(trial, *id)?;
            check_serves(trial, *id, "new-")?;
        }
    }
    trial.require(
        epoch(trial)? == before,
        "a returning server causes an election",
    );
    check_members(trial, &[1], survivors);
    Ok(())
}

/// The hosts after the replacement.
const REPLACED: &[u8] = &[1, 2, SPARE];

/// Replaces server 3 by the spare host, which gets this id, and starts after the command.
fn replace_host(trial: &mut Trial, id: u8) -> Result<()> {
    create_nodes(trial, 1, PREFIX)?;
    kill(trial, &[3])?;
    trial.cluster.await_leader()?;
    let leader = trial.begin()?;
    set_id(trial, SPARE, id)?;
    list(trial, &[SPARE], REPLACED)?;
    let line = trial.cluster.member(SPARE).line(Role::Participant);
    let arguments = [
        "3",
        line.strip_prefix("server.")
            .context("the line has no key")?,
    ];
    let log = data_dir(trial, SPARE).with_extension("command");
    let mut replace = roo_on(trial, leader, "member replace", &arguments);
    let mut replace = Process::spawn_logged(&mut replace, &log)?;
    require_soon(trial, "the command doesn't say that it waits", |_| {
        Ok(fs::read_to_string(&log)?.contains("waiting for the new server"))
    });
    start(trial, &[SPARE])?;
    let status = replace.await_end(trial.timeout(MAX_PAUSE))?;
    trial.require(
        status.is_some_and(|it| it.success()),
        "`roo member replace` fails",
    );
    check_catches_up(trial, SPARE)?;
    check_members(trial, REPLACED, REPLACED);
    // A script may repeat the command.
    run_roo(trial, leader, "member replace", &arguments)?;
    let outdated = "servers 1 and 2 started with a server list that is now out of date";
    check_status(trial, &[1], outdated);
    let is_shown = trial.status(&[1], &[])?.1.contains("server 3");
    trial.require(id == 3 || !is_shown, "`roo status` shows the old server");
    let (_, advice) = try_roo(trial, 1, "doctor", &[])?;
    check_output(trial, &advice, &[&line]);
    if !trial.outcome.problems.is_empty() {
        return Ok(());
    }
    // From here on, writes need the new server's vote.
    let follower = trial.cluster.others(leader)[0];
    trial.victims = vec![follower];
    kill(trial, &[follower])?;
    trial.end()?;
    start(trial, &[follower])?;
    check_catches_up(trial, follower)?;
    restart_with_old_lists(trial, id)
}

/// The old lists of servers 1 and 2 must never undo the replacement, but an edit must still work.
fn restart_with_old_lists(trial: &mut Trial, new_id: u8) -> Result<()> {
    for id in [1, 2] {
        stop(trial, &[id])?;
        trial.cluster.member(id).wipe()?;
        start(trial, &[id])?;
        check_catches_up(trial, id)?;
    }
    kill_all(trial)?;
    // These two are no quorum of the old list.
    start(trial, &[1, SPARE])?;
    check_members(trial, &[1, SPARE], REPLACED);
    start(trial, &[2])?;
    check_members(trial, REPLACED, REPLACED);
    if new_id == 3 {
        stop(trial, &[SPARE])?;
        start(trial, &[3])?;
        check_log(trial, 3, &["this server was replaced"]);
    }
    trial.cluster.servers.kill_all()?;
    let grown = [1, 2, SPARE, SPARE + 1];
    list(trial, &grown, &grown)?;
    start(trial, &grown)?;
    check_members(trial, &grown, &grown);
    Ok(())
}
