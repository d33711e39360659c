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
use super::checks::{check_output, require_soon};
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

/// The setting that allows `mntr`.
pub(super) const ALL_WORDS: &str = "4lw.commands.whitelist=*";

pub(super) const RECONFIG: &str = "reconfigEnabled=true";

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

/// Copies a server's directory. A running server is frozen meanwhile, so that no file disappears.
pub(super) fn copy_data(trial: &Trial, id: u8, to: &Path) -> Result<()> {
    let member = trial.cluster.member(id);
    if !member.is_running() {
        return copy(member.data_dir(), to);
    }
    member.freeze()?;
    copy(member.data_dir(), to)?;
    member.thaw()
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

pub(super) fn kill(trial: &mut Trial, ids: &[u8]) -> Result<()> {
    ids.iter()
        .try_for_each(|id| trial.cluster.member_mut(*id).kill())
}

/// Gives the server on a spare host another id.
pub(super) fn set_id(trial: &mut Trial, host: u8, id: u8) -> Result<()> {
    let member = trial.cluster.member_mut(host);
    member.id = id.into();
    member.create_data_dir()
}

/// Lists these hosts, and no others, in the zoo.cfg of each of `servers`.
pub(super) fn list(trial: &mut Trial, servers: &[u8], hosts: &[u8]) -> Result<()> {
    let line = |host: &u8| trial.cluster.member(*host).line(Role::Participant);
    let list = Vec::from_iter(hosts.iter().map(line));
    servers.iter().try_for_each(|id| {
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
    check_serves(trial, id, PREFIX)
}

/// Like [`check_catches_up`], for the nodes with this prefix.
pub(super) fn check_serves(trial: &mut Trial, id: u8, prefix: &str) -> Result<()> {
    if serves_within(trial, id, trial.timeout(ELECTION_TIMEOUT)) {
        let count = count_nodes(trial, id, prefix)?;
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

/// The command that runs `roo` on a server's host, where it needs no login.
pub(super) fn roo_on(trial: &Trial, id: u8, command: &str, arguments: &[&str]) -> Command {
    let mut roo = Command::new(roo_binary());
    roo.args(command.split(' ')).args(arguments);
    let mut roo = trial.cluster.network.command_on(id, &roo);
    roo.env(
        "ROO_SERVERS",
        format!("127.0.0.1:{}", trial.address(id).port()),
    );
    roo
}

/// Runs `roo` on a server's host, and returns its exit code and its output.
pub(super) fn try_roo(
    trial: &Trial,
    id: u8,
    command: &str,
    arguments: &[&str],
) -> Result<(Option<i32>, String)> {
    let mut roo = roo_on(trial, id, command, arguments);
    let log = data_dir(trial, id).with_extension("command");
    let (status, output) = run_logged(&mut roo, &log, trial.timeout(MAX_PAUSE))?;
    Ok((status.and_then(|it| it.code()), output))
}

/// Like [`try_roo`], but requires that the command succeeds.
pub(super) fn run_roo(
    trial: &mut Trial,
    id: u8,
    command: &str,
    arguments: &[&str],
) -> Result<String> {
    let (code, output) = try_roo(trial, id, command, arguments)?;
    trial.require(
        code == Some(0),
        format!("`roo {command}` fails: {output:?}"),
    );
    Ok(output)
}

/// Requires that `roo` refuses a command with exit code 1 and a single line that contains `text`.
pub(super) fn check_refusal(trial: &mut Trial, id: u8, command: &str, text: &str) -> Result<()> {
    let (code, output) = try_roo(trial, id, command, &[])?;
    let is_refused = code == Some(1) && output.lines().count() == 1 && output.contains(text);
    trial.require(is_refused, format!("`roo {command}` says {output:?}"));
    Ok(())
}

/// If RooKeeper's servers elect no leader, runs `roo recover` once, on the first of them. Returns
/// its output if it did.
pub(super) fn recover_if_waiting(trial: &mut Trial, ids: &[u8]) -> Result<Option<String>> {
    if !trial.is_ours() || trial.cluster.leader_within(ids, REFUSAL_TIME).is_some() {
        return Ok(None);
    }
    // On a busy machine, the election may only be late.
    let has_leader = |trial: &Trial| ids.iter().any(|id| trial.cluster.leads(*id));
    require_soon(
        trial,
        "`roo status` doesn't suggest `roo recover`",
        |trial| Ok(has_leader(trial) || trial.status(ids, &[])?.1.contains("`roo recover zoo.cfg`")),
    );
    if has_leader(trial) {
        return Ok(None);
    }
    let config = trial.cluster.member(ids[0]).config_file();
    let arguments = [&config.to_string_lossy(), "--accept-data-loss"];
    let output = run_roo(trial, ids[0], "recover", &arguments)?;
    check_output(trial, &output, &["The ensemble is serving."]);
    trial.note("it waits for one `roo recover`");
    Ok(Some(output))
}

/// Like [`recover_if_waiting`], but RooKeeper must wait, and the command must say all of `texts`.
pub(super) fn recover(trial: &mut Trial, ids: &[u8], texts: &[&str]) -> Result<()> {
    match recover_if_waiting(trial, ids)? {
        Some(output) => check_output(trial, &output, texts),
        None => trial.require(!trial.is_ours(), "the servers don't wait for `roo recover`"),
    }
    Ok(())
}
