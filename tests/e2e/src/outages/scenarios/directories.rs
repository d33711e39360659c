//! An operator moves, purges or loses data directories.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use roo_testkit::disk::{Damage, files_by_zxid, used_length};
use roo_testkit::servers::pause;

use super::Scenario;
use super::checks::{check_is_zero, check_log, check_members, require_soon};
use super::operator::{
    ALL, ALL_WORDS, ELECTION_TIMEOUT, NODES, PREFIX, REFUSAL_TIME, SETTLING_TIME, await_service,
    check_catches_up, check_nodes, check_serves, copy, count_in_files, count_nodes, create_nodes,
    data_dir, kill_all, recover, recover_if_waiting, restart_and_check, serves_within, start, stop,
    wipe_all, write_and_kill, write_nodes,
};
use crate::outages::trial::Trial;
use crate::small_disk::SmallDisk;

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "lost-logs",
        description: "two servers lose their logs, and the third its last record",
        script: lost_logs,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "new-log-disk",
        description: "all servers restart, one of them with a new disk for its `dataLogDir`",
        script: new_log_disk,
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
        script: |trial| move_without_third(trial, &[1]),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "two-move",
        description: "the same with both directories",
        script: |trial| move_without_third(trial, &[1, 2]),
        ..Scenario::OURS
    },
    Scenario {
        name: "flipped-bits",
        description: "each server has a flipped bit, in a different record",
        script: flipped_bits,
        settings: &[ALL_WORDS],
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

fn move_without_third(trial: &mut Trial, moved: &[u8]) -> Result<()> {
    write_nodes(trial)?;
    stop(trial, ALL)?;
    moved
        .iter()
        .try_for_each(|id| replace_by_copy(&data_dir(trial, *id)))?;
    start(trial, &[1, 2])?;
    recover(trial, &[2, 1], &["its directory is a copy"])?;
    check_nodes(trial, &[1, 2])?;
    if trial.is_ours() {
        check_catches_up(trial, 1)?;
        check_members(trial, &[1, 2], ALL);
    }
    Ok(())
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

pub(super) fn log_disk(trial: &Trial, id: u8) -> PathBuf {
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

/// With RooKeeper, the old disk returns in the end, when its logs are out of date.
fn new_log_disk(trial: &mut Trial) -> Result<()> {
    write_to_log_disks(trial)?;
    let disk = log_disk(trial, 3);
    let old_logs = files_by_zxid(&disk, "log")?.len();
    fs::rename(&disk, disk.with_extension("unmounted"))?;
    restart_and_check(trial, ALL)?;
    check_catches_up(trial, 3)?;
    if !trial.is_ours() {
        return Ok(());
    }
    check_log(trial, 3, &["If a disk should be mounted there"]);
    create_nodes(trial, 3, "new-")?;
    trial.cluster.member_mut(3).kill()?;
    fs::remove_dir_all(&disk)?;
    fs::rename(disk.with_extension("unmounted"), &disk)?;
    start(trial, &[3])?;
    check_catches_up(trial, 3)?;
    check_serves(trial, 3, "new-")?;
    let mut kept = 0;
    for entry in fs::read_dir(&disk)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().contains("replaced") {
            kept += fs::read_dir(entry.path())?.count();
        }
    }
    trial.require(kept == old_logs, "the old logs aren't kept");
    Ok(())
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

/// Each record is intact on some server, but no server has all of them. RooKeeper also loses a
/// block of each log, and a snapshot.
fn flipped_bits(trial: &mut Trial) -> Result<()> {
    write_and_kill(trial)?;
    let newest = |id, kind| {
        let mut files = files_by_zxid(&data_dir(trial, id), kind)?;
        files.pop().with_context(|| format!("there is no {kind}"))
    };
    for (id, flipped, zeroed) in [(1, 50, 210), (2, 150, 70), (3, 250, 140)] {
        let log = newest(id, "log")?;
        let content = fs::read(&log)?;
        let offset = |node: usize| {
            let name = format!("{PREFIX}{node:03}");
            let mut windows = content.windows(name.len());
            let found = windows.position(|it| it == name.as_bytes());
            found.context("the log lacks the node")
        };
        Damage::FlippedBit(offset(flipped)?).apply(&log)?;
        if trial.is_ours() {
            Damage::ZeroedBlock(offset(zeroed)?).apply(&log)?;
        }
    }
    if !trial.is_ours() {
        return restart_and_check(trial, ALL);
    }
    Damage::FlippedBit(40).apply(&newest(3, "snapshot")?)?;
    restart_and_check(trial, ALL)?;
    for id in ALL {
        check_catches_up(trial, *id)?;
        check_is_zero(trial, *id, "roo_lost_commits");
        check_is_zero(trial, *id, "roo_digest_mismatch");
    }
    Ok(())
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
    purge_and_restart(trial)?;
    if trial.is_ours() {
        // From now on, the job runs before each restart.
        let prefixes = ["a-", "b-", "c-"];
        for prefix in prefixes {
            create_nodes(trial, 1, prefix)?;
            purge_and_restart(trial)?;
        }
        prefixes
            .iter()
            .try_for_each(|it| check_serves(trial, 1, it))?;
    }
    Ok(())
}

fn purge_and_restart(trial: &mut Trial) -> Result<()> {
    let ids = trial.cluster.ids();
    for id in &ids {
        require_soon(trial, "no snapshot makes room for another log", |trial| {
            let zxids = |kind| -> Result<Vec<u64>> {
                let files = files_by_zxid(&data_dir(trial, *id), kind)?;
                let hex = files.iter().filter_map(|it| it.extension()?.to_str());
                hex.map(|it| Ok(u64::from_str_radix(it, 16)?)).collect()
            };
            Ok(zxids("snapshot")?.last() > zxids("log")?.iter().nth_back(2))
        });
        purge(trial, *id, 3)?;
    }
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
    let mut disks = Vec::new();
    for id in ALL {
        disks.push(SmallDisk::mount(&data_dir(trial, *id), 12 << 20)?);
        trial.cluster.member(*id).create_data_dir()?;
    }
    start(trial, ALL)?;
    if await_service(trial, ALL).is_some() {
        write_and_kill(trial)?;
        restart_and_check(trial, ALL)?;
    }
    trial.cluster.servers.kill_all()
}
