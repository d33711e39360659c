//! Load through the client's recipes, alongside the other workers. Each user is a thread with its
//! own runtime, client and session, and uses a lock, counters and queues concurrently. Sometimes the
//! thread blocks for longer than its session timeout, like a suspended process, or dies and starts
//! again with a new session. After the last fault, each user runs every recipe once more without
//! interruptions.
//!
//! These recipes exercise the client's real driver; the simulator checks all the others. `programs`
//! is the load, and `ledger` has the checks.

mod ledger;
mod programs;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use roo_client::recipes::Group;
use roo_client::{Backoff, Client};
use roo_testkit::random::Random;
use roo_testkit::servers::pause;

use super::SHORT_PAUSE_MS;
use super::workers::Context;
use crate::scenario::roles::RECOVERY_TIMEOUT;
use crate::scenario::trees::Tree;
use ledger::{Additions, FencedNode, Items, LockHistory};

/// Parent of the recipes' nodes.
const ROOT: &str = "/chaos/recipes";
const LOCK: &str = "/chaos/recipes/lock";
const LEDGER: &str = "/chaos/recipes/ledger";
const COUNT: &str = "/chaos/recipes/count";
const NAMED: &str = "/chaos/recipes/named";
/// Items of this queue are taken and then removed.
const QUEUE: &str = "/chaos/recipes/queue";
/// Items of this queue may also be popped, so some may be lost.
const POP_QUEUE: &str = "/chaos/recipes/pop-queue";
/// Has a member for each session of a user, to show when a session has expired.
const GROUP: &str = "/chaos/recipes/group";

/// Directories that are created in advance. The recipes would create containers, which the servers
/// delete at different times, so the final comparison of the servers would fail.
pub(super) const DIRECTORIES: &[&str] = &[
    ROOT,
    LOCK,
    LEDGER,
    "/chaos/recipes/count-receipts",
    "/chaos/recipes/named-receipts",
    QUEUE,
    "/chaos/recipes/queue-locks",
    "/chaos/recipes/queue-receipts",
    POP_QUEUE,
    "/chaos/recipes/pop-queue-locks",
    "/chaos/recipes/pop-queue-receipts",
    GROUP,
];

/// Directories that must be empty at the end.
const EMPTY_AT_LAST: &[&str] = &[
    LOCK,
    QUEUE,
    "/chaos/recipes/queue-locks",
    POP_QUEUE,
    "/chaos/recipes/pop-queue-locks",
    GROUP,
];

/// Session timeout of a user: shorter than most faults and many of the pauses.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// How long users may take for a step towards their end after the last fault.
const END_TIMEOUT: Duration = RECOVERY_TIMEOUT;

/// Everything that the users have recorded.
#[derive(Debug, Default)]
struct Records {
    lock: LockHistory,
    ledger: FencedNode,
    count: Additions,
    named: i64,
    items: Items,
    pop_items: Items,
    lives: u64,
    /// How many items the users have removed after the last fault.
    drained: u64,
    /// What each user is currently doing.
    activity: BTreeSet<(String, &'static str)>,
}

/// The record that all users share.
#[derive(Debug, Default)]
pub(super) struct RecipeLedger(Mutex<Records>);

impl RecipeLedger {
    fn open(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks the final tree of one server.
    pub(super) fn verify(&self, tree: &Tree) -> Result<()> {
        let mut records = self.open();
        let number = |path: &str| -> Result<i64> {
            match tree.get(path) {
                Some(found) => found.data.parse().context(path.to_owned()),
                None => Ok(0),
            }
        };
        records.count.verify(number(COUNT)?).context(COUNT)?;
        let named = number(NAMED)?;
        ensure!(
            named == records.named,
            "{NAMED}: {named} after {} changes that were finished",
            records.named
        );
        let found = tree.get(LEDGER).context("the fenced node is gone")?;
        records
            .ledger
            .observe(found.version, &found.data)
            .context(LEDGER)?;
        records.items.verify().context(QUEUE)?;
        records.pop_items.verify().context(POP_QUEUE)?;
        for directory in EMPTY_AT_LAST {
            let left = tree.keys().find(|path| {
                path.strip_prefix(directory)
                    .is_some_and(|rest| rest.starts_with('/'))
            });
            ensure!(left.is_none(), "{left:?} is left behind");
        }
        Ok(())
    }

    /// How much was checked.
    pub(super) fn summary(&self) -> String {
        let records = self.open();
        format!(
            "users in {} sessions: {} locks, {} late writes refused, {} additions, {} named ones, \
             {} items queued",
            records.lives,
            records.lock.count(),
            records.lock.refused,
            records.count.count(),
            records.named,
            records.items.count() + records.pop_items.count()
        )
    }
}

/// The simulated death of a user's process.
#[derive(Debug)]
struct Crash;

impl std::fmt::Display for Crash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("died")
    }
}

impl std::error::Error for Crash {}

/// Whether this error ends a life without being a violation.
fn is_end_of_life(error: &anyhow::Error) -> bool {
    error.is::<Crash>()
        || error
            .downcast_ref()
            .is_some_and(roo_client::Error::session_lost)
}

/// A user's state that survives its death, as if it were on disk.
struct User<'a> {
    context: &'a Context,
    name: &'a str,
    random: RefCell<Random>,
    /// The number of the current named change.
    change: Cell<u64>,
    /// The number of items that the user has tried to put.
    items: Cell<u64>,
}

/// One process of a user.
struct UserProcess<'a> {
    user: &'a User<'a>,
    number: u64,
    client: Client,
}

/// Starts one life after the other until one finishes normally.
pub(super) fn run_user(context: &Context, name: &str, random: Random) -> Result<()> {
    let user = User {
        context,
        name,
        random: RefCell::new(random),
        change: Cell::new(1),
        items: Cell::new(0),
    };
    for number in 1.. {
        context.recipes.open().lives += 1;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        // Dropping the runtime closes the connection, but not the session.
        match runtime.block_on(live(&user, number)) {
            Err(error) if is_end_of_life(&error) => {}
            outcome => return outcome,
        }
    }
    Ok(())
}

async fn live(user: &User<'_>, number: u64) -> Result<()> {
    tokio::select! {
        outcome = work(user, number) => outcome,
        outcome = inject_crashes(user) => outcome,
        outcome = watch_the_end(user) => outcome,
    }
}

async fn work(user: &User<'_>, number: u64) -> Result<()> {
    let access = &user.context.access;
    let options = access
        .options
        .clone()
        .with_session_timeout(SESSION_TIMEOUT)
        .with_connect_timeout(SESSION_TIMEOUT / 4)
        .with_first_connection_timeout(END_TIMEOUT)
        .with_backoff(Backoff {
            first: Duration::from_millis(5),
            max: Duration::from_millis(200),
        });
    let client = Client::connect(&access.hosts, options).await?;
    let life = UserProcess {
        user,
        number,
        client,
    };
    let group = Group::new(&life.client, GROUP);
    let membership = group.join(&life.name(), "").await?;
    Box::pin(programs::run(&life)).await?;
    await_former_lives(&life, &group).await?;
    membership.leave().await?;
    // Without a reply, the session and its nodes may still exist.
    let closed = life.client.close().await;
    closed.map_err(|_| Crash.into())
}

/// Waits until the sessions of this user's earlier lives have expired and their nodes are gone.
async fn await_former_lives(life: &UserProcess<'_>, group: &Group) -> Result<()> {
    let _activity = life.activity("wait for the end of former lives");
    let mut members = group.members().await?;
    while members.iter().any(|member| life.is_former(&member.id)) {
        members = group.changed(&members).await?;
    }
    Ok(())
}

/// Occasionally blocks the whole thread, or simulates the death of the process.
async fn inject_crashes(user: &User<'_>) -> Result<()> {
    loop {
        tokio::time::sleep(user.time(1_000, 10_000)).await;
        if user.context.is_over() {
            std::future::pending::<()>().await;
        }
        match user.below(3) {
            0 => bail!(Crash),
            _ => pause(user.time(10, 2_500)),
        }
    }
}

/// Fails if the users no longer make progress after the last fault. How long they take depends on the
/// length of the queues.
async fn watch_the_end(user: &User<'_>) -> Result<()> {
    while !user.context.is_over() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let mut before = None;
    loop {
        let drained = user.context.recipes.open().drained;
        if before == Some(drained) {
            let activity = user.context.recipes.open().activity.clone();
            bail!("no progress in {END_TIMEOUT:?} after the last fault: {activity:?}");
        }
        before = Some(drained);
        tokio::time::sleep(END_TIMEOUT).await;
    }
}

impl User<'_> {
    fn below(&self, n: usize) -> usize {
        self.random.borrow_mut().below(n)
    }

    fn time(&self, low_ms: u64, high_ms: u64) -> Duration {
        Duration::from_millis(self.random.borrow_mut().between(low_ms, high_ms))
    }
}

impl UserProcess<'_> {
    /// The name of this life.
    fn name(&self) -> String {
        format!("{}.{}", self.user.name, self.number)
    }

    /// Whether `name` belongs to an earlier life of the same user.
    fn is_former(&self, name: &str) -> bool {
        let life = name
            .strip_prefix(self.user.name)
            .and_then(|rest| rest.strip_prefix('.'));
        life.is_some() && name != self.name()
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.user.context.recipes.open()
    }

    fn is_ending(&self) -> bool {
        self.user.context.is_over()
    }

    async fn sleep(&self, most_ms: u64) {
        let most_ms = most_ms * self.user.context.pause_ms / SHORT_PAUSE_MS;
        tokio::time::sleep(self.user.time(0, most_ms)).await;
    }

    /// Occasionally blocks the whole thread for longer than the session timeout.
    fn maybe_freeze(&self) {
        if !self.is_ending() && self.user.below(100) == 0 {
            pause(self.user.time(3_000, 5_000));
        }
    }

    /// Records what this user is doing until the guard is dropped.
    fn activity(&self, what: &'static str) -> Activity<'_> {
        self.records()
            .activity
            .insert((self.user.name.to_owned(), what));
        Activity(self, what)
    }
}

struct Activity<'a>(&'a UserProcess<'a>, &'static str);

impl Drop for Activity<'_> {
    fn drop(&mut self) {
        let Self(life, what) = self;
        let key = (life.user.name.to_owned(), *what);
        life.records().activity.remove(&key);
    }
}
