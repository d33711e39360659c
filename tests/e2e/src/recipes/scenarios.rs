//! This process's part in each scenario, and the checks afterwards.

use std::collections::BTreeMap;
use std::fs;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use roo_client::Client;
use roo_client::recipes::Encoding::{Decimal, Int};
use roo_client::recipes::QueueLayout::{Curator, CuratorSimple, Kazoo, KazooLocking};
use roo_client::recipes::{
    Barrier, Candidate, ContenderOptions, Counter, DoubleBarrier, Encoding, Group, Latch, Layout,
    LeadershipOutcome, Lock, Queue, QueueLayout, RwLock, Semaphore,
};

use super::{Scenario, SharedState};

/// This process's running part.
pub(crate) type ScenarioFuture = Pin<Box<dyn Future<Output = Result<()>>>>;

const NAME: &str = "rust";
const JAVA: &[&str] = &["java"];
const PYTHON: &[&str] = &["python"];
const BOTH: &[&str] = &["java", "python"];

macro_rules! scenario {
    ($name:literal, $with:expr, $number:expr, $ours:ident($($more:expr),*), $check:expr) => {
        Scenario {
            name: $name,
            with: $with,
            number: $number,
            ours: |client, state| Box::pin($ours(client, state $(, $more)*)),
            check: $check,
        }
    };
}

pub(super) const ALL: &[Scenario] = &[
    scenario!("lock", BOTH, None, lock(Layout::Curator), turns_grew),
    scenario!("klock", PYTHON, None, lock(Layout::Kazoo), turns_grew),
    scenario!("rw", BOTH, None, rw_lock(Layout::Curator), nothing),
    scenario!("krw", PYTHON, None, rw_lock(Layout::Kazoo), nothing),
    scenario!("latch", BOTH, None, latch(), turns_grew),
    scenario!("select", JAVA, None, select(), turns),
    scenario!("sem", JAVA, None, semaphore(Layout::Curator), nothing),
    scenario!("ksem", PYTHON, None, semaphore(Layout::Kazoo), nothing),
    scenario!("count", JAVA, None, count(None, 2), nothing),
    scenario!("icount", BOTH, None, count(Some(Int), 3), nothing),
    scenario!("kcount", PYTHON, None, count(Some(Decimal), 2), nothing),
    scenario!("barrier", BOTH, None, barrier(), nothing),
    scenario!("double", BOTH, Some(3), double(), nothing),
    scenario!("squeue", JAVA, None, queue(CuratorSimple, true), items),
    scenario!("queue", JAVA, None, queue(Curator, false), items),
    scenario!("kqueue", PYTHON, None, queue(Kazoo, true), items),
    scenario!("klqueue", PYTHON, None, queue(KazooLocking, false), items),
    scenario!("group", JAVA, Some(2), group(), nothing),
];

fn nothing(_: &SharedState, _: usize) -> Result<()> {
    Ok(())
}

/// Checks that each participant has taken all its turns.
fn turns(state: &SharedState, participants: usize) -> Result<()> {
    let mut counts = BTreeMap::new();
    for line in state.read_log(state.name) {
        let name = line.split(' ').next().unwrap_or_default().to_owned();
        *counts.entry(name).or_insert(0) += 1;
    }
    let is_right = counts.len() == participants && counts.values().all(|n| *n == state.number);
    ensure!(is_right, "turns taken: {counts:?}");
    Ok(())
}

/// Also checks that the fencing tokens increased with each holder.
fn turns_grew(state: &SharedState, participants: usize) -> Result<()> {
    turns(state, participants)?;
    let mut last = 0;
    for line in state.read_log(state.name) {
        let token: i64 = line.split(' ').nth(1).context("a token")?.parse()?;
        ensure!(token > last, "{line} behind {last}");
        last = token;
    }
    Ok(())
}

/// Checks that each item was taken exactly once.
fn items(state: &SharedState, participants: usize) -> Result<()> {
    let mut found = state.read_log(state.name);
    found.sort_unstable();
    let count = found.len();
    found.dedup();
    let expected = state.number * participants;
    ensure!(
        found.len() == expected && count == expected,
        "{count} items came out, {} different ones of {expected}",
        found.len()
    );
    Ok(())
}

fn named(layout: Layout) -> ContenderOptions {
    ContenderOptions::default()
        .with_layout(layout)
        .with_identifier(NAME)
}

/// Polls a condition; needed only because other processes communicate through files.
async fn until(holds: impl Fn() -> Result<bool>) -> Result<()> {
    while !holds()? {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

fn hold(state: &SharedState, token: i64) -> Result<()> {
    let what = state.name;
    state.alone(what, || state.append_log(what, &format!("{NAME} {token}")))
}

async fn lock(client: Client, state: SharedState, layout: Layout) -> Result<()> {
    let lock = Lock::with_options(&client, &format!("/{}", state.name), named(layout));
    for _ in 0..state.number {
        let guard = lock.acquire().await?;
        hold(&state, guard.fencing_token().0)?;
        guard.release().await?;
    }
    Ok(())
}

async fn rw_lock(client: Client, state: SharedState, layout: Layout) -> Result<()> {
    let what = state.name;
    let lock = RwLock::with_options(&client, &format!("/{what}"), named(layout));
    for _ in 0..state.number {
        let guard = lock.write().await?;
        state.alone(what, || {
            let readers = state.count(&format!("{what}-reader-"))?;
            ensure!(readers == 0, "{readers} readers beside a writer");
            Ok(())
        })?;
        guard.release().await?;
        let guard = lock.read().await?;
        let path = state.shared(&format!("{what}-reader-{NAME}"));
        fs::write(&path, "")?;
        let inside = state.shared(&format!("{what}-inside"));
        ensure!(!inside.exists(), "a writer beside a reader");
        fs::remove_file(path)?;
        guard.release().await?;
    }
    Ok(())
}

async fn latch(client: Client, state: SharedState) -> Result<()> {
    let latch = Latch::new(&client, "/latch", NAME);
    for _ in 0..state.number {
        let leadership = latch.lead().await?;
        let leader = latch.leader().await?.context("a leader")?;
        ensure!(leader.identifier == NAME, "another leads");
        hold(&state, leadership.fencing_token().0)?;
        leadership.release().await?;
    }
    Ok(())
}

async fn select(client: Client, state: SharedState) -> Result<()> {
    let candidate = Candidate::new(&client, "/select", NAME);
    for _ in 0..state.number {
        let leadership = candidate.run_as_leader(async |_| hold(&state, 0)).await?;
        let LeadershipOutcome::Finished(outcome) = leadership else {
            anyhow::bail!("the leadership was lost");
        };
        outcome?;
    }
    Ok(())
}

async fn semaphore(client: Client, state: SharedState, layout: Layout) -> Result<()> {
    let what = state.name;
    let semaphore = Semaphore::with_options(&client, &format!("/{what}"), 2, named(layout));
    for _ in 0..state.number {
        let lease = semaphore.acquire().await?;
        let path = state.shared(&format!("{what}-slot-{NAME}"));
        fs::File::create_new(&path)?;
        let slots = state.count(&format!("{what}-slot-"))?;
        ensure!(slots <= 2, "{slots} leases");
        fs::remove_file(path)?;
        lease.release().await?;
    }
    Ok(())
}

/// Adds this process's share and waits until the others have added theirs.
async fn count(
    client: Client,
    state: SharedState,
    encoding: Option<Encoding>,
    participants: i64,
) -> Result<()> {
    let path = format!("/{}", state.name);
    let counter = match encoding {
        Some(encoding) => Counter::with_encoding(&client, &path, encoding),
        None => Counter::new(&client, &path),
    };
    let number = i64::try_from(state.number)?;
    for _ in 0..state.number {
        counter.add(1).await?;
    }
    let mut value = counter.get_latest().await?;
    while value != participants * number {
        ensure!(value < participants * number, "{value} is too much");
        tokio::time::sleep(Duration::from_millis(10)).await;
        value = counter.get_latest().await?;
    }
    Ok(())
}

async fn barrier(client: Client, state: SharedState) -> Result<()> {
    let gate = Barrier::new(&client, "/gate");
    gate.close().await?;
    fs::write(state.shared("gate-closed"), "")?;
    until(|| Ok(state.count("gate-waits-")? == BOTH.len())).await?;
    // The others write their files just before they wait, so also check that they have set their
    // watches.
    until(|| Ok(state.watchers("/gate")? == BOTH.len())).await?;
    fs::write(state.shared("gate-open"), "")?;
    gate.open().await?;
    Ok(())
}

async fn double(client: Client, state: SharedState) -> Result<()> {
    let barrier = DoubleBarrier::new(&client, "/together", state.number);
    fs::write(state.shared("double-came-rust"), "")?;
    let entered = barrier.enter().await?;
    let came = state.count("double-came-")?;
    ensure!(came == state.number, "in when {came} had come");
    fs::write(state.shared("double-in-rust"), "")?;
    until(|| Ok(state.count("double-in-")? == state.number)).await?;
    fs::write(state.shared("double-goes-rust"), "")?;
    entered.leave().await?;
    let goes = state.count("double-goes-")?;
    ensure!(goes == state.number, "out when {goes} had gone");
    Ok(())
}

/// Puts this process's items and takes any items until all are taken.
async fn queue(client: Client, state: SharedState, layout: QueueLayout, pops: bool) -> Result<()> {
    let what = state.name;
    let queue = Queue::with_layout(&client, &format!("/{what}"), layout);
    for item in 0..state.number {
        queue.put(format!("{NAME}-{item}")).await?;
    }
    // A pop that is dropped halfway may have removed an item.
    let mut pop = Box::pin(queue.pop());
    while state.read_log(what).len() < 2 * state.number {
        let wait = Duration::from_millis(100);
        let data = if pops {
            let popped = tokio::time::timeout(wait, &mut pop).await.ok();
            if popped.is_some() {
                pop = Box::pin(queue.pop());
            }
            popped.transpose()?
        } else {
            match queue.try_take().await? {
                None => None,
                Some(item) => {
                    let data = item.all().to_vec();
                    item.done().await?;
                    Some(data)
                }
            }
        };
        for item in data.into_iter().flatten() {
            state.append_log(what, std::str::from_utf8(&item)?)?;
        }
    }
    Ok(())
}

async fn group(client: Client, state: SharedState) -> Result<()> {
    let group = Group::new(&client, "/group");
    let membership = group.join(NAME, NAME).await?;
    let mut members = group.members().await?;
    while members.len() < state.number {
        members = group.changed(&members).await?;
    }
    ensure!(members[0].id == "java" && members[0].data == "java");
    // All members have seen each other, so they may leave.
    fs::write(state.shared("group-seen"), "")?;
    while members.len() == state.number {
        members = group.changed(&members).await?;
    }
    membership.leave().await?;
    ensure!(client.exists("/group/rust").await?.is_none());
    Ok(())
}
