//! An operator copies, moves, restores or loses data directories.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use roo_testkit::cluster::Role;
use roo_testkit::disk::{Damage, files_by_zxid, used_length};
use roo_testkit::servers::{output_of, pause, roo_binary};
use roo_testkit::wait::{Wait, wait_until};
use roo_testkit::wire::{self, op};

use super::Scenario;
use crate::outages::trial::{Trial, pipeline};

const ALL: &[u8] = &[1, 2, 3];

/// The nodes that must survive, and how their names begin.
const NODES: usize = 320;
const PREFIX: &str = "valuable-";

/// How long servers have to elect a leader once they listen.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Long enough for servers to record their progress, and to tell each other about it.
const SETTLING_TIME: Duration = Duration::from_millis(2500);

/// Starting three more servers on the same machine delays the others.
const COPIES: Scenario = Scenario {
    spares: 3,
    noise_ms: 1000,
    ..Scenario::HARMLESS
};

const OPEN: Scenario = Scenario {
    is_open: true,
    ..Scenario::DEFAULT
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "copies",
        description: "copies of production's directories start as a test ensemble, with new ids",
        script: |trial| start_copies(trial, [4, 5, 6]),
        ..COPIES
    },
    Scenario {
        name: "copies-same-ids",
        description: "the same with three of five servers, which keep their ids",
        script: |trial| start_copies(trial, [1, 2, 3]),
        servers: 5,
        ..COPIES
    },
    Scenario {
        name: "lost-logs",
        description: "two servers lose their logs, and the third its last record",
        script: lost_logs,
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
            ALL.iter()
                .try_for_each(|id| trial.cluster.member_mut(*id).stop())?;
            replace_by_copy(&data_dir(trial, 1))?;
            restart_and_check(trial, &[1, 2])
        },
        ..OPEN
    },
    Scenario {
        name: "live-backups",
        description: "all servers are restored from files that were copied between writes",
        script: live_backups,
        ..OPEN
    },
    Scenario {
        name: "first-start",
        description: "a new ensemble starts with two of its three servers",
        script: |trial| {
            wipe_all(trial)?;
            start(trial, &[1, 2])?;
            await_service(trial, &[1, 2]);
            Ok(())
        },
        ..OPEN
    },
];

fn data_dir(trial: &Trial, id: u8) -> PathBuf {
    trial.cluster.member(id).data_dir().to_owned()
}

/// Copies a file or a directory, without the zeros that logs have in advance.
fn copy(from: &Path, to: &Path) -> Result<()> {
    output_of(
        Command::new("cp")
            .args(["-aT", "--sparse=always"])
            .args([from, to]),
    )
    .map(drop)
}

fn replace_by_copy(dir: &Path) -> Result<()> {
    let old = dir.with_extension("old");
    fs::rename(dir, &old)?;
    copy(&old, dir)
}

fn create_nodes(trial: &Trial, server: u8, prefix: &str) -> Result<()> {
    let create = |number| wire::create(&format!("/{prefix}{number:03}"), b"", 0);
    let mut session = trial.session(server)?;
    let codes = pipeline(
        &mut session,
        op::CREATE,
        &Vec::from_iter((0..NODES).map(create)),
    )?;
    ensure!(codes.iter().all(|it| *it == 0), "a create has failed");
    session.close()
}

fn count_nodes(trial: &Trial, server: u8, prefix: &str) -> Result<usize> {
    let names = trial.session(server)?.synced(|it| it.children("/"))?;
    Ok(names.iter().filter(|name| name.starts_with(prefix)).count())
}

fn write_nodes(trial: &Trial) -> Result<()> {
    create_nodes(trial, 1, PREFIX)?;
    pause(SETTLING_TIME);
    Ok(())
}

fn write_and_kill(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    kill_all(trial)
}

/// Freezes the servers first, so that the last ones begin no election.
fn kill_all(trial: &mut Trial) -> Result<()> {
    ALL.iter()
        .try_for_each(|id| trial.cluster.member(*id).freeze())?;
    trial.cluster.servers.kill_all()
}

fn wipe_all(trial: &mut Trial) -> Result<()> {
    trial.cluster.servers.kill_all()?;
    ALL.iter()
        .try_for_each(|id| trial.cluster.member(*id).wipe())
}

/// Waits until the servers listen or exit, so that a JVM's slow start doesn't look like a refusal.
fn start(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    ids.iter().try_for_each(|id| trial.cluster.start(*id))?;
    ids.iter().try_for_each(|id| {
        let member = trial.cluster.member_mut(*id);
        let is_up = || Ok(member.check().is_err() || TcpStream::connect(member.address()).is_ok());
        wait_until("the server listens or exits", is_up)
    })
}

/// Returns the leader, or records that there is none.
fn await_service(trial: &mut Trial, ids: &[u8]) -> Option<u8> {
    let leader = trial.cluster.leader_within(ids, ELECTION_TIMEOUT);
    trial.outcome.is_unavailable = leader.is_none();
    leader
}

fn check_nodes(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    if let Some(leader) = await_service(trial, ids) {
        trial.outcome.lost_writes = NODES - count_nodes(trial, leader, PREFIX)?;
    }
    Ok(())
}

fn restart_and_check(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    start(trial, ids)?;
    check_nodes(trial, ids)
}

/// Starts copies of the first three servers with these ids. Their zoo.cfg only names each other.
fn start_copies(trial: &mut Trial, ids: [u8; 3]) -> Result<()> {
    write_nodes(trial)?;
    let production = trial.cluster.ids();
    let hosts = [1, 2, 3].map(|number| trial.scenario.servers + number);
    let line = |(host, id): (&u8, u8)| {
        let line = trial.cluster.member(*host).line(Role::Participant);
        line.replace(&format!("server.{host}="), &format!("server.{id}="))
    };
    let list = Vec::from_iter(hosts.iter().zip(ids).map(line));
    for ((host, id), source) in hosts.into_iter().zip(ids).zip(1..=3) {
        copy(&data_dir(trial, source), &data_dir(trial, host))?;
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
        .into_iter()
        .find(|host| trial.cluster.member(*host).mode().is_some())
    {
        Some(host) => {
            create_nodes(trial, host, "test-")?;
            let count = count_nodes(trial, host, PREFIX)?;
            trial.note(format!("the copies serve {count} of {NODES} nodes"));
            pause(SETTLING_TIME);
        }
        None => trial.note("the copies don't serve"),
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
    if trial.is_ours() {
        follow_advice(trial)?;
    }
    check_nodes(trial, ALL)
}

/// Runs `roo recover` wherever `roo status` suggests it, until there is a leader.
fn follow_advice(trial: &mut Trial) -> Result<()> {
    for _ in ALL {
        if trial
            .cluster
            .leader_within(ALL, Duration::from_secs(6))
            .is_some()
        {
            break;
        }
        let (_, status) = trial.status(ALL, &[])?;
        if let Some(id) = advised_server(&status) {
            let mut recover = Command::new(roo_binary());
            recover
                .arg("recover")
                .arg(trial.cluster.member(id).config_file());
            recover.arg("--accept-data-loss");
            output_of(&mut trial.cluster.network.command_on(id, &recover))?;
            trial.note(format!("`roo recover` on server {id}"));
        }
    }
    Ok(())
}

fn advised_server(status: &str) -> Option<u8> {
    let (_, advice) = status.split_once("roo recover")?;
    let (_, server) = advice.split_once("on server ")?;
    server.get(..1)?.parse().ok()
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
        for (kind, kept) in [("log", 4), ("snapshot", 3)] {
            let files = files_by_zxid(&data_dir(trial, id), kind)?;
            files
                .iter()
                .rev()
                .skip(kept)
                .try_for_each(fs::remove_file)?;
        }
    }
    start(trial, &[3])?;
    let intact = trial.cluster.member_mut(3);
    let has_reacted = || Ok(intact.check().is_err() || intact.mode().is_some());
    // It may also stay out of the ensemble.
    let _ = Wait::at_most(ELECTION_TIMEOUT).until("the server joins or exits", has_reacted);
    pause(SETTLING_TIME);
    if trial.is_ours() {
        let (is_healthy, _) = trial.status(ALL, &[])?;
        trial.require(!is_healthy, "`roo status` raises no alert");
    }
    let mut grep = Command::new("grep");
    grep.args(["-rahoE", &format!("{PREFIX}[0-9]{{3}}")])
        .env("LC_ALL", "C");
    let found = String::from_utf8(grep.arg(data_dir(trial, 3)).output()?.stdout)?;
    let kept = BTreeSet::from_iter(found.lines()).len();
    trial.outcome.lost_writes = NODES.saturating_sub(kept);
    let served = count_nodes(trial, 1, PREFIX)?;
    trial.note(format!(
        "{kept} of {NODES} nodes are kept in files, and {served} are served"
    ));
    Ok(())
}

/// Copies the files in the order of their names, as rsync does, so the later ones are newer.
fn live_backups(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    let mut session = trial.session(1)?;
    let dirs = [1, 2, 3].map(|id| data_dir(trial, id));
    for dir in &dirs {
        let backup = dir.with_extension("backup");
        copy(dir, &backup)?;
        let names = fs::read_dir(backup.join("version-2"))?.map(|entry| Ok(entry?.file_name()));
        for name in names.collect::<Result<BTreeSet<_>>>()? {
            let file = Path::new("version-2").join(name);
            copy(&dir.join(&file), &backup.join(&file))?;
            session.set("/", b"")?;
            pause(Duration::from_millis(200));
        }
    }
    kill_all(trial)?;
    for dir in &dirs {
        fs::remove_dir_all(dir)?;
        fs::rename(dir.with_extension("backup"), dir)?;
    }
    restart_and_check(trial, ALL)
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
