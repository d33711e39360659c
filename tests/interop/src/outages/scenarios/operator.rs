//! What an operator does and checks in the scenarios about directories, restores and members.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use roo_testkit::cluster::{Member, Role};
use roo_testkit::process::run_logged;
use roo_testkit::servers::{output_of, pause, roo_binary};
use roo_testkit::wait::{Wait, wait_until};
use roo_testkit::wire::{self, op};

use super::Scenario;
use crate::outages::trial::{MAX_PAUSE, Trial, pipeline};

pub(super) const ALL: &[u8] = &[1, 2, 3];

/// The first host outside of an ensemble of three.
pub(super) const SPARE: u8 = 4;

/// The nodes that must survive, and how their names begin.
pub(super) const NODES: usize = 320;
pub(super) const PREFIX: &str = "valuable-";

/// How long servers have to elect a leader once they listen.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Long enough for servers to record their progress, and to tell each other about it.
pub(super) const SETTLING_TIME: Duration = Duration::from_millis(2500);

/// A server that hasn't served for this long after its start is taken to refuse.
pub(super) const REFUSAL_TIME: Duration = Duration::from_secs(6);

/// An ensemble of one voter that can grow to three.
pub(super) const ONE_VOTER: Scenario = Scenario {
    servers: 1,
    spares: 2,
    settings: &["standaloneEnabled=false"],
    ..Scenario::DEFAULT
};

pub(super) fn data_dir(trial: &Trial, id: u8) -> PathBuf {
    trial.cluster.member(id).data_dir().to_owned()
}

/// Copies a file or a directory, without the zeros that logs have in advance.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    output_of(
        Command::new("cp")
            .args(["-aT", "--sparse=always"])
            .args([from, to]),
    )
    .map(drop)
}

pub(super) fn create_nodes(trial: &Trial, server: u8, prefix: &str) -> Result<()> {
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

pub(super) fn count_nodes(trial: &Trial, server: u8, prefix: &str) -> Result<usize> {
    let names = trial.session(server)?.synced(|it| it.children("/"))?;
    Ok(names.iter().filter(|name| name.starts_with(prefix)).count())
}

pub(super) fn write_nodes(trial: &Trial) -> Result<()> {
    create_nodes(trial, 1, PREFIX)?;
    pause(SETTLING_TIME);
    Ok(())
}

pub(super) fn write_and_kill(trial: &mut Trial) -> Result<()> {
    write_nodes(trial)?;
    kill_all(trial)
}

/// Freezes the servers first, so that the last ones begin no election.
pub(super) fn kill_all(trial: &mut Trial) -> Result<()> {
    trial
        .cluster
        .servers
        .running()
        .try_for_each(Member::freeze)?;
    trial.cluster.servers.kill_all()
}

pub(super) fn wipe_all(trial: &mut Trial) -> Result<()> {
    trial.cluster.servers.kill_all()?;
    ALL.iter()
        .try_for_each(|id| trial.cluster.member(*id).wipe())
}

/// Waits until the servers listen or exit, so that a JVM's slow start doesn't look like a refusal.
pub(super) fn start(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    ids.iter().try_for_each(|id| trial.cluster.start(*id))?;
    ids.iter().try_for_each(|id| {
        let member = trial.cluster.member_mut(*id);
        let is_up = || Ok(member.check().is_err() || TcpStream::connect(member.address()).is_ok());
        wait_until("the server listens or exits", is_up)
    })
}

/// Returns the leader, or records that there is none.
pub(super) fn await_service(trial: &mut Trial, ids: &[u8]) -> Option<u8> {
    let leader = trial
        .cluster
        .leader_within(ids, trial.timeout(ELECTION_TIMEOUT));
    trial.outcome.is_unavailable |= leader.is_none();
    leader
}

pub(super) fn check_nodes(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    if let Some(leader) = await_service(trial, ids) {
        trial.outcome.lost_writes += NODES - count_nodes(trial, leader, PREFIX)?;
    }
    Ok(())
}

pub(super) fn restart_and_check(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    start(trial, ids)?;
    check_nodes(trial, ids)
}

pub(super) fn stop(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    ids.iter()
        .try_for_each(|id| trial.cluster.member_mut(*id).stop())
}

/// Lists three voters in the zoo.cfg of each.
pub(super) fn list_all(trial: &mut Trial) -> Result<()> {
    let list = Vec::from_iter(
        ALL.iter()
            .map(|id| trial.cluster.member(*id).line(Role::Participant)),
    );
    ALL.iter().try_for_each(|id| {
        let member = trial.cluster.member_mut(*id);
        member.list.clone_from(&list);
        member.configure(&[])
    })
}

pub(super) fn serves_within(trial: &mut Trial, id: u8, limit: Duration) -> bool {
    let member = trial.cluster.member_mut(id);
    let serves = || member.check().map(|()| member.mode().is_some());
    Wait::at_most(limit)
        .every_ms(100)
        .until("the server serves", serves)
        .is_ok()
}

/// Requires that this very server comes to serve all nodes.
pub(super) fn check_catches_up(trial: &mut Trial, id: u8) -> Result<()> {
    if serves_within(trial, id, trial.timeout(ELECTION_TIMEOUT)) {
        let count = count_nodes(trial, id, PREFIX)?;
        trial.require(
            count == NODES,
            format!("server {id} serves {count} of {NODES} nodes"),
        );
    } else {
        trial.require(false, format!("server {id} doesn't serve"));
    }
    Ok(())
}

/// The number of nodes whose names are in any of a server's files.
pub(super) fn count_in_files(trial: &Trial, id: u8, prefix: &str) -> Result<usize> {
    let mut grep = Command::new("grep");
    grep.args(["-rahoE", &format!("{prefix}[0-9]{{3}}")])
        .env("LC_ALL", "C");
    let found = String::from_utf8(grep.arg(data_dir(trial, id)).output()?.stdout)?;
    Ok(BTreeSet::from_iter(found.lines()).len())
}

/// Runs `roo` on a server's host, requires that it succeeds, and returns its output.
pub(super) fn run_roo(
    trial: &mut Trial,
    id: u8,
    command: &str,
    arguments: &[&str],
) -> Result<String> {
    let mut roo = Command::new(roo_binary());
    roo.args(command.split(' ')).args(arguments);
    let mut roo = trial.cluster.network.command_on(id, &roo);
    roo.env(
        "ROO_SERVERS",
        format!("127.0.0.1:{}", trial.address(id).port()),
    );
    let log = data_dir(trial, id).with_extension("command");
    let (status, output) = run_logged(&mut roo, &log, trial.timeout(MAX_PAUSE))?;
    trial.require(
        status.is_some_and(|it| it.success()),
        format!("`roo {command}` fails"),
    );
    Ok(output)
}

/// If RooKeeper's servers elect no leader, runs `roo recover` once, on the first of them. Returns
/// whether it did.
pub(super) fn recover_if_waiting(trial: &mut Trial, ids: &[u8]) -> Result<bool> {
    if !trial.is_ours() || trial.cluster.leader_within(ids, REFUSAL_TIME).is_some() {
        return Ok(false);
    }
    let (_, status) = trial.status(ids, &[])?;
    trial.require(
        status.contains("roo recover"),
        "`roo status` doesn't suggest `roo recover`",
    );
    let config = trial.cluster.member(ids[0]).config_file();
    run_roo(
        trial,
        ids[0],
        "recover",
        &[&config.to_string_lossy(), "--accept-data-loss"],
    )?;
    trial.note("it waits for one `roo recover`");
    Ok(true)
}

/// Requires that `roo status`, given only this server, soon reports writes that aren't served.
pub(super) fn check_alert(trial: &mut Trial, id: u8) {
    let alerts = [
        "the ensemble has lost",
        "its history is unrelated",
        "is the leader, but so is",
    ];
    let is_alert = |text: &str| alerts.iter().any(|it| text.contains(it));
    if trial.is_ours() {
        let alerts = || {
            trial
                .status(&[id], &[])
                .map(|(is_healthy, it)| !is_healthy && is_alert(&it))
        };
        let waited = Wait::at_most(MAX_PAUSE)
            .every_ms(500)
            .until("there is an alert", alerts);
        trial.require(waited.is_ok(), format!("server {id} raises no alert"));
    }
}
