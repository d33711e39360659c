//! An operator puts back older data, on one server or on all.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use roo_testkit::cluster::Role;
use roo_testkit::process::Process;
use roo_testkit::servers::{empty_dir, hosts, output_of, pause, roo_binary};
use roo_testkit::wait::wait_until;

use self::Backup::{Bare, BareInPlace, Files, Live, Volume};
use super::Scenario;
use super::checks::{check_alert, check_is_zero, check_log, check_members, require_soon};
use super::operator::{
    ALL, ALL_WORDS, ELECTION_TIMEOUT, NODES, ONE_VOTER, PREFIX, RECONFIG, REFUSAL_TIME,
    SETTLING_TIME, await_service, check_catches_up, check_nodes, check_refusal, check_serves, copy,
    count_in_files, count_nodes, create_nodes, data_dir, kill_all, list, recover_if_waiting,
    restart_and_check, run_roo, serves_within, start, stop, write_and_kill, write_nodes,
};
use crate::outages::trial::Trial;

/// A mirror that is ahead of all servers only reads again when its session has timed out.
const MIRROR: Scenario = Scenario {
    settings: &["maxSessionTimeout=10000"],
    ..Scenario::OURS
};

const RESTORE_ONE: Scenario = Scenario {
    settings: &[ALL_WORDS],
    ..Scenario::DEFAULT
};

const BEFORE_ADD: Scenario = Scenario {
    spares: 2,
    settings: &[RECONFIG, "standaloneEnabled=false"],
    ..Scenario::OURS
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "live-backups",
        description: "all servers are restored from files that were copied between writes",
        script: |trial| restore_all(trial, Live),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "live-backup-standalone",
        description: "the same with a standalone server",
        script: |trial| restore_all(trial, Live),
        ..Scenario::STANDALONE
    },
    Scenario {
        name: "bare-backups",
        description: "all servers are restored from `log.*` and `snapshot.*` alone",
        script: |trial| restore_all(trial, Bare),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "bare-in-place",
        description: "the same, but the files beside `version-2` stay",
        script: |trial| restore_all(trial, BareInPlace),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "bare-standalone",
        description: "the same with a standalone server",
        script: |trial| restore_all(trial, BareInPlace),
        ..Scenario::STANDALONE
    },
    Scenario {
        name: "volumes",
        description: "all servers are restored from volume snapshots, of which one is older",
        script: |trial| restore_all(trial, Volume),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "volume-standalone",
        description: "the same with a standalone server",
        script: |trial| restore_all(trial, Volume),
        ..Scenario::STANDALONE
    },
    Scenario {
        name: "restore-one",
        description: "one server is restored from an old copy, and is cut off at first",
        script: |trial| restore_one(trial, Files),
        ..RESTORE_ONE
    },
    Scenario {
        name: "restore-one-volume",
        description: "the same with a volume snapshot",
        script: |trial| restore_one(trial, Volume),
        ..RESTORE_ONE
    },
    Scenario {
        name: "before-growth",
        description: "the same with a copy from the time when it was the only voter",
        script: |trial| restore_one(trial, Files),
        ..ONE_VOTER
    },
    Scenario {
        name: "before-growth-volume",
        description: "the same with a volume snapshot from that time",
        script: |trial| restore_one(trial, Volume),
        ..ONE_VOTER
    },
    Scenario {
        name: "before-add",
        description: "two of five servers start alone on volume snapshots from before `roo member add`",
        script: |trial| restore_from_before_add(trial, Volume),
        settings: &[],
        ..BEFORE_ADD
    },
    Scenario {
        name: "before-add-reconfig",
        description: "the same with `reconfigEnabled`",
        script: |trial| restore_from_before_add(trial, Volume),
        ..BEFORE_ADD
    },
    Scenario {
        name: "before-add-single",
        description: "the same with a copy of the former only voter",
        script: |trial| restore_from_before_add(trial, Files),
        servers: 1,
        ..BEFORE_ADD
    },
    Scenario {
        name: "old-list",
        description: "the former only voter is restored with its old `zoo.cfg`, and can be reached",
        script: |trial| restore_with_old_list(trial, Files),
        ..ONE_VOTER
    },
    Scenario {
        name: "old-list-volume",
        description: "the same with a volume snapshot",
        script: |trial| restore_with_old_list(trial, Volume),
        ..ONE_VOTER
    },
    Scenario {
        name: "late-return",
        description: "two servers go on from old copies, then the third returns with later writes",
        script: |trial| late_return(trial, Files),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "late-return-volume",
        description: "the same with volume snapshots",
        script: |trial| late_return(trial, Volume),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mirror",
        description: "all servers are restored to undo a change that `roo mirror` has copied",
        script: |trial| undo_under_mirror(trial, Files),
        ..MIRROR
    },
    Scenario {
        name: "mirror-volume",
        description: "the same with volume snapshots",
        script: |trial| undo_under_mirror(trial, Volume),
        ..MIRROR
    },
    Scenario {
        name: "mirror-standalone",
        description: "the same with a volume snapshot of a standalone server",
        script: |trial| undo_under_mirror(trial, Volume),
        servers: 1,
        ..MIRROR
    },
    Scenario {
        name: "mirror-standalone-files",
        description: "the same with a copy of its files",
        script: |trial| undo_under_mirror(trial, Files),
        servers: 1,
        ..MIRROR
    },
];

/// Why a server from before a growth waits.
const OTHER_VOTERS: &str = "zoo.cfg lists other voters";

/// How the directory of a running server is saved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Backup {
    /// A copy of all files at one moment.
    Files,
    /// A copy in the order of the names, as rsync makes it, so the later files are newer.
    Live,
    /// Only the logs and snapshots, which are restored to a new data directory.
    Bare,
    /// Only the logs and snapshots, which replace `version-2` in the old data directory.
    BareInPlace,
    /// A snapshot at block level: the files come back with their inodes and birth times.
    Volume,
}

impl Backup {
    fn take(self, trial: &Trial, ids: &[u8]) -> Result<()> {
        for id in ids {
            let member = trial.cluster.member(*id);
            let dir = member.data_dir();
            empty_dir(&dir.with_extension("backup"))?;
            member.freeze()?;
            copy(dir, &dir.with_extension("backup"))?;
            if self == Volume {
                link(dir, &dir.with_extension("inodes"))?;
            }
            member.thaw()?;
            if self == Live {
                copy_between_writes(trial, dir)?;
            }
        }
        Ok(())
    }

    fn restore(self, trial: &Trial, ids: &[u8]) -> Result<()> {
        for mut dir in ids.iter().map(|id| data_dir(trial, *id)) {
            let mut backup = dir.with_extension("backup");
            if self == BareInPlace {
                dir.push("version-2");
                backup.push("version-2");
            }
            if self == Volume {
                let inodes = dir.with_extension("inodes");
                delete_files_except(&dir, &[])?;
                link(&inodes, &dir)?;
                // `cp` only overwrites a file in place if it has no other links.
                fs::remove_dir_all(inodes)?;
            } else {
                fs::remove_dir_all(&dir)?;
            }
            copy(&backup, &dir)?;
            if matches!(self, Bare | BareInPlace) {
                delete_files_except(&dir, &["myid", "log.*", "snapshot.*"])?;
            }
        }
        Ok(())
    }
}

/// Copies the files in `version-2` to the backup again, with a write after each.
fn copy_between_writes(trial: &Trial, dir: &Path) -> Result<()> {
    let (from, to) = (
        dir.join("version-2"),
        dir.with_extension("backup").join("version-2"),
    );
    let mut session = trial.session(1)?;
    let names = fs::read_dir(&from)?.map(|entry| Ok(entry?.file_name()));
    for name in names.collect::<Result<BTreeSet<_>>>()? {
        let file = from.join(&name);
        // A temporary file may be gone by now.
        copy(&file, &to.join(name))
            .or_else(|error| if file.exists() { Err(error) } else { Ok(()) })?;
        session.set("/", b"")?;
        pause(Duration::from_millis(200));
    }
    session.close()
}

/// Creates hard links to all files in a directory.
fn link(from: &Path, to: &Path) -> Result<()> {
    output_of(Command::new("cp").arg("-alT").args([from, to])).map(drop)
}

fn delete_files_except(dir: &Path, patterns: &[&str]) -> Result<()> {
    let mut find = Command::new("find");
    find.arg(dir)
        .args(patterns.iter().flat_map(|it| ["!", "-name", it]));
    output_of(find.args(["!", "-type", "d", "-delete"])).map(drop)
}

fn restore_all(trial: &mut Trial, backup: Backup) -> Result<()> {
    let ids = trial.cluster.ids();
    // The last server, which would win a tie, has a backup without the nodes.
    let (majority, last) = ids.split_at(ids.len() / 2 + 1);
    backup.take(trial, last)?;
    write_nodes(trial)?;
    backup.take(trial, majority)?;
    kill_all(trial)?;
    backup.restore(trial, &ids)?;
    restart_and_check(trial, &ids)
}

/// Backs up server 1, grows the ensemble to three if necessary, writes, and restores the backup.
fn go_back(trial: &mut Trial, backup: Backup) -> Result<()> {
    create_nodes(trial, 1, "old-")?;
    backup.take(trial, &[1])?;
    if trial.scenario.servers == 1 {
        stop(trial, &[1])?;
        list(trial, ALL, ALL)?;
        for ids in [&[1, 2][..], &[3]] {
            start(trial, ids)?;
            trial.cluster.await_leader()?;
        }
        if trial.is_ours() {
            check_members(trial, ALL, ALL);
            check_serves(trial, 3, "old-")?;
        }
    }
    write_nodes(trial)?;
    stop(trial, &[1])?;
    trial.cluster.await_leader()?;
    backup.restore(trial, &[1])
}

fn restore_with_old_list(trial: &mut Trial, backup: Backup) -> Result<()> {
    let old_list = trial.cluster.member(1).list.clone();
    go_back(trial, backup)?;
    let member = trial.cluster.member_mut(1);
    member.list = old_list;
    member.configure(&[])?;
    // The others dial it less often by then.
    pause(SETTLING_TIME);
    start(trial, &[1])?;
    check_catches_up(trial, 1)?;
    check_nodes(trial, &[2, 3])
}

fn restore_one(trial: &mut Trial, backup: Backup) -> Result<()> {
    go_back(trial, backup)?;
    trial.cluster.network.drop_between(&[1], &[2, 3])?;
    start(trial, &[1])?;
    let leads = serves_within(trial, 1, REFUSAL_TIME);
    trial.require(!leads, "there are two leaders");
    let has_grown = trial.scenario.servers == 1;
    if has_grown {
        check_log(trial, 1, &[OTHER_VOTERS]);
    }
    trial.cluster.network.heal()?;
    check_catches_up(trial, 1)?;
    // A volume snapshot looks like a disk that has lost writes, which does count as damage.
    if !has_grown && backup == Files {
        check_is_zero(trial, 1, "roo_damage_findings");
    }
    check_nodes(trial, &[2, 3])
}

/// The restored servers are a quorum of the old ensemble, but not of the one in their zoo.cfg.
fn restore_from_before_add(trial: &mut Trial, backup: Backup) -> Result<()> {
    let size = trial.scenario.servers;
    let all = Vec::from_iter(1..=size + trial.scenario.spares);
    let (restored, others) = all.split_at(usize::from(size / 2 + 1));
    create_nodes(trial, 1, "old-")?;
    check_members(trial, restored, &trial.cluster.ids());
    backup.take(trial, restored)?;
    for &id in &all[size.into()..] {
        // Without a login, only the leader's host may change the members.
        let leader = trial.cluster.await_leader()?;
        list(trial, &[id], &all)?;
        start(trial, &[id])?;
        if trial.scenario.settings.contains(&RECONFIG) {
            check_serves(trial, id, "old-")?;
        }
        let line = trial.cluster.member(id).line(Role::Participant);
        run_roo(trial, leader, "member add", &[&line])?;
    }
    create_nodes(trial, 1, PREFIX)?;
    check_members(trial, &all, &all);
    kill_all(trial)?;
    backup.restore(trial, restored)?;
    list(trial, &all, &all)?;
    start(trial, restored)?;
    check_log(trial, 1, &[OTHER_VOTERS]);
    let leads = restored.iter().any(|id| trial.cluster.leads(*id));
    trial.require(!leads, "a restored server leads");
    start(trial, others)?;
    all.iter().try_for_each(|id| check_catches_up(trial, *id))
}

/// Both sides write in the second epoch unless it's skipped, so that their zxids are the same. A
/// write only counts as lost if no file has it any more.
fn late_return(trial: &mut Trial, backup: Backup) -> Result<()> {
    create_nodes(trial, 1, "old-")?;
    pause(SETTLING_TIME);
    backup.take(trial, &[1, 2])?;
    kill_all(trial)?;
    trial.cluster.start_all()?;
    write_and_kill(trial)?;
    backup.restore(trial, &[1, 2])?;
    start(trial, &[1, 2])?;
    recover_if_waiting(trial, &[1, 2])?;
    let Some(leader) = await_service(trial, &[1, 2]) else {
        return Ok(());
    };
    create_nodes(trial, leader, "new-")?;
    create_nodes(trial, leader, "newer-")?;
    start(trial, &[3])?;
    check_alert(trial, 3);
    let agrees =
        serves_within(trial, 3, ELECTION_TIMEOUT) && count_nodes(trial, 3, "new-")? == NODES;
    trial.require(agrees, "server 3 doesn't serve the others' data");
    trial.outcome.lost_writes = NODES.saturating_sub(count_in_files(trial, 3, PREFIX)?);
    if trial.is_ours() {
        let dir = data_dir(trial, 3);
        let printed = run_roo(
            trial,
            3,
            "log lost",
            &["--data-dir", &dir.to_string_lossy()],
        )?;
        let has_all = (0..NODES).all(|node| printed.contains(&format!("{PREFIX}{node:03}")));
        trial.require(has_all, "the lost writes aren't printed");
    }
    Ok(())
}

/// The first restore leaves the servers behind the mirror's position. After the second, their zxids
/// pass it again.
fn undo_under_mirror(trial: &mut Trial, backup: Backup) -> Result<()> {
    let ids = trial.cluster.ids();
    let dir = data_dir(trial, 1).with_file_name("mirror");
    let has = |value: &str| Ok(fs::read_to_string(dir.join("mode")).is_ok_and(|it| it == value));
    let mut session = trial.session(1)?;
    session.ensure_node("/app")?;
    session.create("/app/mode", b"good")?;
    let mut pull = Command::new(roo_binary());
    pull.env("ROO_SERVERS", hosts(&trial.cluster.servers.addresses()));
    pull.args(["mirror", "pull", "--follow", "/app"]).arg(&dir);
    let _mirror = Process::spawn_logged(&mut pull, &dir.with_extension("log"))?;
    wait_until("the mirror has the first value", || has("good"))?;
    for (undone_writes, later_writes) in [(100, 0), (0, 100)] {
        backup.take(trial, &ids)?;
        write_elsewhere(trial, undone_writes)?;
        trial.session(1)?.set("/app/mode", b"bad")?;
        wait_until("the mirror has the change", || has("bad"))?;
        let listing = run_roo(trial, 1, "watch --list --count 0 /app", &[])?;
        let position = listing.split_whitespace().last().context("no position")?;
        kill_all(trial)?;
        backup.restore(trial, &ids)?;
        start(trial, &ids)?;
        if await_service(trial, &ids).is_none() {
            break;
        }
        write_elsewhere(trial, later_writes)?;
        require_soon(trial, "the mirror keeps the undone change", |_| has("good"));
        let watch = format!("watch --since {position} --count 1 --value /app");
        check_refusal(trial, 1, &watch, "is no longer available")?;
    }
    Ok(())
}

/// Raises the zxid without a change that the mirror gets.
fn write_elsewhere(trial: &Trial, count: usize) -> Result<()> {
    let mut session = trial.session(1)?;
    (0..count).try_for_each(|_| session.set("/", b"").map(drop))
}
