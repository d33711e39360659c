//! Servers of each kind join leaders of each kind: with old data, with none, and with a transaction
//! that the others don't have.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use roo_testkit::disk::files_by_zxid;
use roo_testkit::wire::{self, Client, ConnectRequest, op};
use roo_testkit::writers::SessionMode;

use super::LOAD;
use super::{identities, operations};
use crate::scenario::{Ensemble, SETTLE_WAIT};

/// Writes that a server misses: some, and more than a leader keeps in memory.
const MISSED: &[(&str, i32)] = &[("a few writes", 5), ("many writes", 700)];

const REGISTER: &str = "/register";

pub(super) fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    ensemble.under_load(&[SessionMode::Idle], |ensemble, _| join_all(ensemble))
}

fn join_all(ensemble: &mut Ensemble) -> Result<()> {
    operations::write_everything(ensemble, 0, "/data")?;
    identities::check(ensemble, 0, "/data/protected")?;
    let mut session = ensemble.open(0)?;
    session.create(REGISTER, b"")?;
    session.close()?;
    // First, since nobody else may write meanwhile: a leader of a newer epoch sends a snapshot.
    for candidate in ensemble.candidates() {
        let server = ensemble.lead(candidate)?;
        let what = format!(
            "{} has led and has one write too many",
            ensemble.name(server)
        );
        ensemble.step(&what, |ensemble| drop_write(ensemble, server))?;
    }
    ensemble.under_load(LOAD, |ensemble, _| {
        for candidate in ensemble.candidates() {
            let leader = ensemble.lead(candidate)?;
            for learner in ensemble.learners(leader) {
                join(ensemble, leader, learner)?;
            }
        }
        Ok(())
    })
}

/// Lets a server leave and join again.
fn join(ensemble: &mut Ensemble, leader: usize, learner: usize) -> Result<()> {
    let names = format!("{} joins {}", ensemble.name(learner), ensemble.name(leader));
    for (what, missed) in MISSED {
        ensemble.step(&format!("{names} after {what}"), |ensemble| {
            ensemble.cluster[learner].kill()?;
            write(ensemble, leader, *missed)?;
            rejoin(ensemble, learner)
        })?;
    }
    ensemble.step(&format!("{names} without data"), |ensemble| {
        ensemble.cluster[learner].kill()?;
        ensemble.cluster[learner].wipe()?;
        rejoin(ensemble, learner)
    })
}

/// Starts a server and waits until it follows. Returns how it has caught up.
fn rejoin(ensemble: &mut Ensemble, learner: usize) -> Result<String> {
    let leader = ensemble.settle()?;
    let count = |ensemble: &Ensemble, what: &str| {
        let figure = ensemble.cluster[leader].metric(what);
        figure.and_then(|count| count.parse::<u64>().ok())
    };
    let counts = |ensemble: &Ensemble| {
        let [diffs, snapshots] =
            ["zk_diff_count", "zk_snap_count"].map(|what| count(ensemble, what));
        (diffs, snapshots)
    };
    let (diffs, snapshots) = counts(ensemble);
    ensemble.cluster[learner].restart()?;
    let same = ensemble.settle()? == leader;
    let now = counts(ensemble);
    Ok(match now {
        _ if !same => ", another server leads".to_owned(),
        (_, now) if now > snapshots => ", by a snapshot".to_owned(),
        (now, _) if now > diffs => ", by the log".to_owned(),
        _ => String::new(),
    })
}

/// Sends many writes at once.
fn write(ensemble: &Ensemble, server: usize, count: i32) -> Result<()> {
    ensemble.open(server)?.close()?;
    let mut client = Client::connect(
        ensemble.cluster[server].address(),
        &ConnectRequest::default(),
    )?;
    for xid in 1..=count {
        client.send(xid, op::SET_DATA, &wire::set(REGISTER, b"missed"))?;
    }
    let last = client.reply_to(count)?;
    ensure!(last.error == 0, "setData: {}", last.error);
    client.call(count + 1, op::CLOSE_SESSION, &[])?;
    Ok(())
}

/// The leader logs a transaction that no other server gets, and fails. When it comes back, it must
/// forget the transaction.
fn drop_write(ensemble: &mut Ensemble, old: usize) -> Result<String> {
    let name = format!("only-on-{old}");
    let path = format!("/{name}");
    let mut session = ensemble.open(old)?;
    let others: Vec<usize> = ensemble.servers().filter(|server| *server != old).collect();
    for server in &others {
        ensemble.cluster[*server].freeze()?;
    }
    session.send(1, op::CREATE, &wire::create(&path, b"", 0))?;
    await_logged(ensemble.cluster[old].data_dir(), &name)?;
    // A frozen server has not read the proposal, and never will.
    ensemble.cluster.kill_all()?;
    for server in others {
        ensemble.cluster[server].restart()?;
    }
    ensemble.settle()?;
    let how = rejoin(ensemble, old)?;
    session.resume(ensemble.cluster[old].address())?;
    session.close()?;
    ensemble.await_node(&path, false)?;
    Ok(how)
}

/// Waits until a server's log contains a text.
fn await_logged(data_dir: &Path, text: &str) -> Result<()> {
    let has_it = |log: &Vec<u8>| log.windows(text.len()).any(|part| part == text.as_bytes());
    SETTLE_WAIT.until("the write is logged", || {
        let logs = files_by_zxid(data_dir, "log")?.into_iter().map(fs::read);
        Ok(logs.collect::<Result<Vec<_>, _>>()?.iter().any(has_it))
    })
}
