//! Eight incidents in a row. Five minutes later, and after a restart of all servers, `roo events` and the logs must
//! each tell what happened, and when.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use roo_testkit::wait::Wait;
use roo_testkit::wire::{self, Client, ConnectRequest, op};
use serde_json::Value;

use super::operator::{data_dir, run_roo, start, stop, wipe_all};
use crate::outages::trial::{MAX_PAUSE, Trial, pipeline};
use crate::small_disk::SmallDisk;

const ALL: &[u8] = &[1, 2, 3];

/// Causes an incident, given the logs so far, the leader and a follower, and ends it. Returns parts of the lines that must
/// describe it.
type Incident = fn(&mut Trial, &str, u8, u8) -> Result<Vec<String>>;

/// An event may be dated this much before its incident, because a flood is dated by its window.
const TOLERANCE_MS: u64 = 10_000;

/// The time between the last incident and the arrival of the operator.
const OPERATOR_DELAY: Duration = Duration::from_mins(5);

pub(super) fn run(trial: &mut Trial) -> Result<()> {
    wipe_all(trial)?;
    let _disk = SmallDisk::mount(&data_dir(trial, 1), 200 << 20)?;
    trial.cluster.member(1).create_data_dir()?;
    start(trial, ALL)?;
    let incidents: [Incident; 8] = [
        slow_disk,
        killed_leader,
        frozen_follower,
        partition,
        paused_holder,
        flood,
        recursive_delete,
        full_disk,
    ];
    let mut expected = Vec::new();
    for incident in incidents {
        let (leader, began) = (trial.cluster.await_leader()?, now_ms()?);
        let before = &logs(trial);
        for text in incident(trial, before, leader, trial.cluster.others(leader)[0])? {
            await_log(trial, before, &text, || Ok(()))?;
            expected.push((text, began - TOLERANCE_MS..=now_ms()? + TOLERANCE_MS));
        }
    }
    trial.cluster.await_leader()?;
    std::thread::park_timeout(OPERATOR_DELAY);
    stop(trial, ALL)?;
    start(trial, ALL)?;
    let leader = trial.cluster.await_leader()?;
    let timeline: Value = serde_json::from_str(&run_roo(trial, leader, "events --json", &[])?)?;
    for (text, period) in expected {
        let is_it = |event: &Value| {
            event["text"].as_str().is_some_and(|it| it.contains(&text))
                && event["at"].as_u64().is_some_and(|at| period.contains(&at))
        };
        trial.require(
            timeline["events"]
                .as_array()
                .context("no events")?
                .iter()
                .any(is_it),
            format!("no event `{text}`"),
        );
    }
    let of_lock = run_roo(trial, leader, "events /locks", &[])?;
    trial.require(
        of_lock.matches("node: /locks/reindex").count() == 1 && !of_lock.contains("subtree"),
        "the filter doesn't work",
    );
    println!("{}", run_roo(trial, leader, "events --since 1h", &[])?);
    trial.cluster.servers.kill_all()
}

fn now_ms() -> Result<u64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_millis().try_into()?)
}

fn logs(trial: &Trial) -> String {
    ALL.iter()
        .map(|id| trial.cluster.member(*id).output())
        .collect()
}

/// Repeats `work` until the logs contain `text` more often than they did `before`.
fn await_log(
    trial: &Trial,
    before: &str,
    text: &str,
    mut work: impl FnMut() -> Result<()>,
) -> Result<()> {
    Wait::at_most(MAX_PAUSE).until(text, || {
        work()?;
        Ok(logs(trial).matches(text).count() > before.matches(text).count())
    })
}

fn await_headline(
    trial: &Trial,
    id: u8,
    text: &str,
    mut work: impl FnMut() -> Result<()>,
) -> Result<()> {
    Wait::at_most(MAX_PAUSE).until(text, || {
        work()?;
        Ok(trial
            .status(&[id], &[])?
            .1
            .lines()
            .next()
            .is_some_and(|it| it.starts_with("Degraded") && it.contains(text)))
    })
}

fn slow_disk(trial: &mut Trial, before: &str, leader: u8, follower: u8) -> Result<Vec<String>> {
    let mut session = trial.session(leader)?;
    // Slow syncs are then less than 1 % of all.
    (0..2000).try_for_each(|_| session.set("/", b"").map(drop))?;
    trial.cluster.slow_syncs(&[follower], 300..=300)?;
    await_headline(trial, leader, "slow disk on", || {
        session.set("/", b"").map(drop)
    })?;
    trial.cluster.heal()?;
    await_log(trial, before, "the disk was slow", || {
        session.set("/", b"").map(drop)
    })?;
    session.close()?;
    Ok(vec![
        "the disk has been slow".into(),
        "the disk was slow".into(),
    ])
}

fn killed_leader(trial: &mut Trial, before: &str, leader: u8, _: u8) -> Result<Vec<String>> {
    trial.cluster.member_mut(leader).kill()?;
    await_log(trial, before, &format!("lost server {leader}"), || Ok(()))?;
    trial.cluster.start(leader)?;
    Ok(vec![
        format!("ms: the connection to server {leader} was closed"),
        "after an unclean stop".into(),
    ])
}

fn frozen_follower(
    trial: &mut Trial,
    before: &str,
    leader: u8,
    follower: u8,
) -> Result<Vec<String>> {
    let lost = format!("lost server {follower}: it stopped answering");
    trial.cluster.member(follower).freeze()?;
    await_log(trial, before, &lost, || Ok(()))?;
    await_headline(
        trial,
        leader,
        &format!("no response from server {follower}"),
        || Ok(()),
    )?;
    trial.cluster.heal()?;
    Ok(vec![
        lost,
        "this process was paused".into(),
        format!("server {follower} is back"),
    ])
}

fn partition(trial: &mut Trial, before: &str, leader: u8, _: u8) -> Result<Vec<String>> {
    trial
        .cluster
        .network
        .drop_between(&[leader], &trial.cluster.others(leader))?;
    let lines = vec![
        format!("ms: server {leader} stopped answering"),
        "lost its quorum".into(),
    ];
    lines
        .iter()
        .try_for_each(|it| await_log(trial, before, it, || Ok(())))?;
    trial.cluster.heal()?;
    Ok(lines)
}

fn paused_holder(trial: &mut Trial, before: &str, _: u8, follower: u8) -> Result<Vec<String>> {
    let mut holder = Client::connect(
        trial.address(follower),
        &ConnectRequest {
            timeout: 4000,
            ..ConnectRequest::default()
        },
    )?;
    holder.create("/locks", b"")?;
    holder.call(
        1,
        op::CREATE,
        &wire::create("/locks/reindex", b"", wire::EPHEMERAL),
    )?;
    let line = "after its last contact, with 1 ephemeral node";
    await_log(trial, before, line, || Ok(()))?;
    Ok(vec![line.into()])
}

fn flood(trial: &mut Trial, before: &str, _: u8, follower: u8) -> Result<Vec<String>> {
    let (mut session, reads) = (trial.session(follower)?, vec![wire::read("/config"); 1000]);
    session.create("/config", b"")?;
    let line = format!("led by session {:#x}", session.id());
    await_log(trial, before, &line, || {
        pipeline(&mut session, op::GET_DATA, &reads).map(drop)
    })?;
    session.close()?;
    Ok(vec![line, "ended after about".into()])
}

fn recursive_delete(trial: &mut Trial, _: &str, _: u8, follower: u8) -> Result<Vec<String>> {
    let mut session = trial.session(follower)?;
    session.create("/app", b"")?;
    pipeline(
        &mut session,
        op::CREATE,
        &vec![wire::create("/app/n", b"", 2); 120],
    )?;
    session.close()?;
    run_roo(trial, follower, "deleteall /app", &[])?;
    Ok(vec!["deleted 121 nodes".into()])
}

/// Server 1 ends at its first failed write, and is restarted as by a supervisor.
fn full_disk(trial: &mut Trial, before: &str, _: u8, _: u8) -> Result<Vec<String>> {
    let filler = data_dir(trial, 1).join("filler");
    anyhow::ensure!(
        fs::write(&filler, vec![0; 200 << 20]).is_err(),
        "the disk isn't full"
    );
    let mut session = trial.session(2)?;
    await_log(trial, before, "No space left", || {
        drop(session.set("/", &vec![0; 1_000_000]));
        Ok(())
    })?;
    drop(session.close());
    trial.cluster.member_mut(1).kill()?;
    trial.cluster.start(1)?;
    await_log(trial, before, "is full", || Ok(()))?;
    fs::remove_file(filler)?;
    Ok(vec!["is full".into(), "the server is restarting".into()])
}
