//! Servers of each kind join leaders of each kind: with old data, with none, and with a transaction
//! that the others don't have.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use roo_testkit::disk::files_by_zxid;
use roo_testkit::wire::{self, Client, ConnectRequest, op};
use roo_testkit::writers::{OUTAGE_WAIT, SessionMode, Writers};

use super::fixture::{Fixture, SETTLE_WAIT};
use super::{identities, operations};

/// Writes that a server misses: some, and more than a leader keeps in memory.
const MISSED: &[(&str, i32)] = &[("a few writes", 5), ("many writes", 700)];

const REGISTER: &str = "/register";

pub(super) fn scenario(fixture: &mut Fixture) -> Result<()> {
    let servers = fixture.cluster.addresses();
    let idle = Writers::run(&servers, &[SessionMode::Idle], |_| join_all(fixture))?;
    idle.verify(&servers, Some(OUTAGE_WAIT)).map(drop)
}

fn join_all(fixture: &mut Fixture) -> Result<()> {
    operations::write_everything(fixture, 0, "/data")?;
    identities::check(fixture, 0, "/data/protected")?;
    let mut session = fixture.open(0)?;
    session.create(REGISTER, b"")?;
    session.close()?;
    // First, since nobody else may write meanwhile: a leader of a newer epoch sends a snapshot.
    for server in fixture.candidates() {
        let what = format!(
            "{} has led and has one write too many",
            fixture.name(server)
        );
        fixture.step(&what, |fixture| drop_write(fixture, server))?;
    }
    fixture.under_load(|fixture, _| {
        for leader in fixture.candidates() {
            fixture.lead(leader)?;
            for learner in fixture.learners(leader) {
                join(fixture, leader, learner)?;
            }
        }
        Ok(())
    })
}

/// Lets a server leave and join again.
fn join(fixture: &mut Fixture, leader: usize, learner: usize) -> Result<()> {
    let names = format!("{} joins {}", fixture.name(learner), fixture.name(leader));
    for (what, missed) in MISSED {
        fixture.step(&format!("{names} after {what}"), |fixture| {
            fixture.cluster[learner].kill()?;
            write(fixture, leader, *missed)?;
            rejoin(fixture, learner)
        })?;
    }
    fixture.step(&format!("{names} without data"), |fixture| {
        fixture.cluster[learner].kill()?;
        fixture.cluster[learner].wipe()?;
        rejoin(fixture, learner)
    })
}

/// Starts a server and waits until it follows. Returns how it has caught up.
fn rejoin(fixture: &mut Fixture, learner: usize) -> Result<String> {
    let leader = fixture.settle()?;
    let count = |fixture: &Fixture, what: &str| {
        let figure = fixture.cluster[leader].metric(what);
        figure.and_then(|count| count.parse::<u64>().ok())
    };
    let counts = |fixture: &Fixture| {
        let [diffs, snapshots] =
            ["zk_diff_count", "zk_snap_count"].map(|what| count(fixture, what));
        (diffs, snapshots)
    };
    let (diffs, snapshots) = counts(fixture);
    fixture.cluster[learner].restart()?;
    let same = fixture.settle()? == leader;
    let now = counts(fixture);
    Ok(match now {
        _ if !same => ", another server leads".to_owned(),
        (_, now) if now > snapshots => ", by a snapshot".to_owned(),
        (now, _) if now > diffs => ", by the log".to_owned(),
        _ => String::new(),
    })
}

/// Sends many writes at once.
fn write(fixture: &Fixture, server: usize, count: i32) -> Result<()> {
    fixture.open(server)?.close()?;
    let mut client = Client::connect(
        fixture.cluster[server].address(),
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
fn drop_write(fixture: &mut Fixture, old: usize) -> Result<String> {
    fixture.lead(old)?;
    let name = format!("only-on-{old}");
    let path = format!("/{name}");
    let mut session = fixture.open(old)?;
    let others: Vec<usize> = fixture.servers().filter(|server| *server != old).collect();
    for server in &others {
        fixture.cluster[*server].freeze()?;
    }
    session.send(1, op::CREATE, &wire::create(&path, b"", 0))?;
    await_logged(fixture.cluster[old].data_dir(), &name)?;
    // A frozen server has not read the proposal, and never will.
    fixture.cluster.kill_all()?;
    for server in others {
        fixture.cluster[server].restart()?;
    }
    fixture.settle()?;
    let how = rejoin(fixture, old)?;
    session.resume(fixture.cluster[old].address())?;
    session.close()?;
    fixture.await_node(&path, false)?;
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
