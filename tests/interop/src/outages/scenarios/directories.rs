//! An operator copies, moves, purges or loses data directories.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use roo_testkit::cluster::Role;
use roo_testkit::disk::{Damage, files_by_zxid, used_length};
use roo_testkit::servers::{output_of, pause};

use super::Scenario;
use super::operator::{
    ALL, ELECTION_TIMEOUT, NODES, PREFIX, REFUSAL_TIME, SETTLING_TIME, SPARE, await_service,
    check_catches_up, check_nodes, copy, count_in_files, count_nodes, create_nodes, data_dir,
    kill_all, recover_if_waiting, restart_and_check, serves_within, start, stop, wipe_all,
    write_and_kill, write_nodes,
};
use crate::outages::trial::Trial;

/// Starting three more servers on the same machine delays the others.
const COPIES: Scenario = Scenario {
    spares: 3,
    noise_ms: 1000,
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
        name: "duplicate",
        description: "a copy of a follower starts on another host, with production's own list",
        script: duplicate,
        ..COPIES
    },
    Scenario {
        name: "lost-logs",
        description: "two servers lose their logs, and the third its last record",
        script: lost_logs,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "new-log-disk",
        description: "all servers restart, one of them with a new disk for its `dataLogDir`",
        script: |trial| {
            write_to_log_disks(trial)?;
            fs::remove_dir_all(log_disk(trial, 3))?;
            restart_and_check(trial, ALL)?;
            check_catches_up(trial, 3)
        },
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "unmounted-logs",
        description: "all servers start without their log disks, and then again with them",
        script: unmounted_logs,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "empty-majority",
        description: "two servers start empty and accept writes, then the intact one returns",
        script: empty_majority,
        settings: &["snapCount=100"],
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "two-return",
        description: "all servers are killed, and only two return",
        script: |trial| {
            write_and_kill(trial)?;
            restart_and_check(trial, &[1, 2])
        },
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "all-move",
        description: "all directories move to new disks",
        script: |trial| {
            write_and_kill(trial)?;
            ALL.iter()
                .try_for_each(|id| replace_by_copy(&data_dir(trial, *id)))?;
            restart_and_check(trial, ALL)
        },
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "small-disks",
        description: "the servers have disks of 12 MB",
        script: small_disks,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "one-moves",
        description: "a directory moves to a new disk while another server is down",
        script: |trial| {
            write_nodes(trial)?;
            stop(trial, ALL)?;
            replace_by_copy(&data_dir(trial, 1))?;
            start(trial, &[1, 2])?;
            recover_if_waiting(trial, &[1, 2])?;
            check_nodes(trial, &[1, 2])
        },
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "flipped-bits",
        description: "each server has a flipped bit, in a different record",
        script: flipped_bits,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "cron",
        description: "after four restarts, a cron job keeps only three logs and snapshots",
        script: cron,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "cron-standalone",
        description: "the same with a standalone server",
        script: cron,
        ..Scenario::STANDALONE
    },
];

fn replace_by_copy(dir: &Path) -> Result<()> {
    let old = dir.with_extension("old");
    fs::rename(dir, &old)?;
    copy(&old, dir)
}

/// Starts copies of the first servers with these ids.
fn start_copies(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    write_nodes(trial)?;
    for source in ALL {
        copy(
            &data_dir(trial, *source),
            &data_dir(trial, trial.scenario.servers + source),
        )?;
    }
    start_test_ensemble(trial, ids)
}

/// The clones must have the original inodes, so it's production that continues on copies.
fn start_volume_clones(trial: &mut Trial) -> Result<()> {
    write_and_kill(trial)?;
    for id in ALL {
        let (original, clone) = (
            data_dir(trial, *id),
            data_dir(trial, trial.scenario.servers + id),
        );
        fs::remove_dir_all(&clone)?;
        fs::rename(&original, &clone)?;
        copy(&clone, &original)?;
    }
    trial.cluster.start_all()?;
    start_test_ensemble(trial, ALL)
}

/// Starts spare servers with these ids. Their zoo.cfg only names each other.
fn start_test_ensemble(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    let production = trial.cluster.ids();
    let hosts = Vec::from_iter((trial.scenario.servers + 1..).take(ids.len()));
    let line = |(host, id): (&u8, &u8)| {
        let line = trial.cluster.member(*host).line(Role::Participant);
        line.replace(&format!("server.{host}="), &format!("server.{id}="))
    };
    let list = Vec::from_iter(hosts.iter().zip(ids).map(line));
    for (&host, id) in hosts.iter().zip(ids) {
        fs::write(data_dir(trial, host).join("myid"), id.to_string())?;
        let member = trial.cluster.member_mut(host);
        member.list.clone_from(&list);
        member.configure(&[])?;
    }
    // The router counts the packets that it throttles.
    trial.cluster.network.throttle(&hosts, &production)?;
    let leader = trial.begin()?;
    start(trial, &hosts)?;
    trial.cluster.leader_within(&hosts, ELECTION_TIMEOUT);
    match hosts
        .iter()
        .copied()
        .find(|host| trial.cluster.member(*host).mode().is_some())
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
    hosts
        .iter()
        .try_for_each(|host| trial.cluster.member_mut(*host).kill())?;
    let packets = production
        .iter()
        .map(|id| trial.cluster.network.throttled_packets(*id));
    let packets = packets.sum::<Result<u64>>()?;
    trial.require(packets == 0, format!("{packets} packets go to production"));
    let strays = count_nodes(trial, leader, "test-")?;
    trial.require(
        strays == 0,
        format!("{strays} test writes land in production"),
    );
    check_nodes(trial, &production)
}

fn duplicate(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    let leader = trial.cluster.await_leader()?;
    copy(
        &data_dir(trial, trial.cluster.others(leader)[1]),
        &data_dir(trial, SPARE),
    )?;
    // Otherwise, it would fail to listen on the original's address.
    trial
        .cluster
        .member(SPARE)
        .configure(&["quorumListenOnAllIPs=true"])?;
    trial.begin()?;
    start(trial, &[SPARE])?;
    let serves = serves_within(trial, SPARE, REFUSAL_TIME);
    trial.require(!serves, "the copy serves clients");
    if trial.is_ours() {
        let says_why = trial
            .cluster
            .member(SPARE)
            .output()
            .contains("refuses this server");
        trial.require(says_why, "the copy doesn't say why it's refused");
    }
    trial.cluster.member_mut(SPARE).kill()?;
    check_nodes(trial, ALL)
}

fn lost_logs(trial: &mut Trial) -> Result<()> {
    write_and_kill(trial)?;
    for id in [1, 2] {
        files_by_zxid(&data_dir(trial, id), "log")?
            .iter()
            .try_for_each(fs::remove_file)?;
    }
    // The last record only ends the writer's session.
    if let Some(log) = files_by_zxid(&data_dir(trial, 3), "log")?.last() {
        Damage::Cut(used_length(&fs::read(log)?) - 10).apply(log)?;
    }
    start(trial, &[3, 2, 1])?;
    recover_if_waiting(trial, ALL)?;
    check_nodes(trial, ALL)
}

fn log_disk(trial: &Trial, id: u8) -> PathBuf {
    data_dir(trial, id).with_extension("logs")
}

/// Like [`write_and_kill`], with a new ensemble whose servers have a separate `dataLogDir`.
fn write_to_log_disks(trial: &mut Trial) -> Result<()> {
    wipe_all(trial)?;
    for id in ALL {
        let line = format!("dataLogDir={}", log_disk(trial, *id).display());
        trial.cluster.member(*id).configure(&[&line])?;
    }
    trial.cluster.start_all()?;
    write_and_kill(trial)
}

fn unmounted_logs(trial: &mut Trial) -> Result<()> {
    write_to_log_disks(trial)?;
    let disks = Vec::from_iter(ALL.iter().map(|id| log_disk(trial, *id)));
    for disk in &disks {
        fs::rename(disk, disk.with_extension("unmounted"))?;
    }
    start(trial, ALL)?;
    if let Some(leader) = trial.cluster.leader_within(ALL, REFUSAL_TIME) {
        let count = count_nodes(trial, leader, PREFIX)?;
        trial.require(
            count == NODES,
            format!("at first, they serve {count} of {NODES} nodes"),
        );
    }
    trial.cluster.servers.kill_all()?;
    for disk in &disks {
        fs::remove_dir_all(disk)?;
        fs::rename(disk.with_extension("unmounted"), disk)?;
    }
    restart_and_check(trial, ALL)
}

/// The two histories can't be merged, so a write only counts as lost if no file has it any more.
fn empty_majority(trial: &mut Trial) -> Result<()> {
    write_and_kill(trial)?;
    for id in [1, 2] {
        fs::remove_dir_all(data_dir(trial, id).join("version-2"))?;
        fs::write(data_dir(trial, id).join("initialize"), "")?;
    }
    start(trial, &[1, 2])?;
    for round in 0..6 {
        create_nodes(trial, 1, &format!("new-{round}-"))?;
        pause(Duration::from_millis(200));
    }
    // After a purge, nothing shows where the new history began.
    for id in [1, 2] {
        purge(trial, id, 4)?;
    }
    start(trial, &[3])?;
    // It may also stay out of the ensemble.
    serves_within(trial, 3, ELECTION_TIMEOUT);
    pause(SETTLING_TIME);
    if trial.is_ours() {
        let (is_healthy, _) = trial.status(ALL, &[])?;
        trial.require(!is_healthy, "`roo status` raises no alert");
    }
    let kept = count_in_files(trial, 3, PREFIX)?;
    trial.outcome.lost_writes = NODES.saturating_sub(kept);
    let served = count_nodes(trial, 1, PREFIX)?;
    trial.note(format!(
        "{kept} of {NODES} nodes are kept in files, and {served} are served"
    ));
    Ok(())
}

/// Each record is intact on two servers, but no server has all of them.
fn flipped_bits(trial: &mut Trial) -> Result<()> {
    write_and_kill(trial)?;
    for (id, node) in [(1, 50), (2, 150), (3, 250)] {
        let name = format!("{PREFIX}{node:03}");
        let log = files_by_zxid(&data_dir(trial, id), "log")?
            .pop()
            .context("there is no log")?;
        let offset = fs::read(&log)?
            .windows(name.len())
            .position(|it| it == name.as_bytes());
        Damage::FlippedBit(offset.context("the log lacks the node")?).apply(&log)?;
    }
    start(trial, ALL)?;
    recover_if_waiting(trial, ALL)?;
    check_nodes(trial, ALL)
}

/// Each restart begins a log, but there are too few writes for a regular snapshot.
fn cron(trial: &mut Trial) -> Result<()> {
    let ids = trial.cluster.ids();
    create_nodes(trial, 1, PREFIX)?;
    for _ in 0..4 {
        stop(trial, &ids)?;
        let leader = trial.cluster.start_all()?;
        trial.session(leader)?.close()?;
    }
    pause(SETTLING_TIME);
    ids.iter().try_for_each(|id| purge(trial, *id, 3))?;
    kill_all(trial)?;
    restart_and_check(trial, &ids)
}

/// Keeps the newest three snapshots, and this many logs.
fn purge(trial: &Trial, id: u8, logs: usize) -> Result<()> {
    for (kind, kept) in [("log", logs), ("snapshot", 3)] {
        let files = files_by_zxid(&data_dir(trial, id), kind)?;
        files
            .iter()
            .rev()
            .skip(kept)
            .try_for_each(fs::remove_file)?;
    }
    Ok(())
}

/// The disks have less room than RooKeeper likes to keep free, but plenty for the data.
fn small_disks(trial: &mut Trial) -> Result<()> {
    wipe_all(trial)?;
    for id in ALL {
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=12m", "tmpfs"]);
        output_of(mount.arg(data_dir(trial, *id)))?;
        trial.cluster.member(*id).create_data_dir()?;
    }
    start(trial, ALL)?;
    if await_service(trial, ALL).is_some() {
        write_and_kill(trial)?;
        restart_and_check(trial, ALL)?;
    }
    trial.cluster.servers.kill_all()?;
    let dirs = ALL.iter().map(|id| data_dir(trial, *id));
    output_of(Command::new("umount").args(dirs)).map(drop)
}
