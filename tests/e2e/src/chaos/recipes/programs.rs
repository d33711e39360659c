//! What a user does with each recipe.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use roo_client::recipes::{Counter, Encoding, Lock, LockGuard, Queue};
use roo_client::{ErrorKind, Multi, OpResult, Version};

use super::ledger::FencedNode;
use super::{COUNT, LEDGER, LOCK, NAMED, POP_QUEUE, QUEUE, Records, UserProcess};

/// Runs all recipes concurrently until the run is over, then each of them once more.
pub(super) async fn run(life: &UserProcess<'_>) -> Result<()> {
    tokio::try_join!(
        repeat(life, "lock", lock),
        repeat(life, "count", count),
        repeat(life, "count by name", count_by_name),
        repeat(life, "put", put),
        consume(life),
    )?;
    drain(life).await
}

async fn repeat<'a>(
    life: &'a UserProcess<'a>,
    name: &'static str,
    what: impl AsyncFn(&'a UserProcess<'a>) -> Result<()>,
) -> Result<()> {
    loop {
        let is_last = life.is_ending();
        let activity = life.activity(name);
        what(life).await.context(name)?;
        drop(activity);
        if is_last {
            return Ok(());
        }
        life.sleep(60).await;
    }
}

/// Holds the lock for a while, writes, and records whether the lock is still held.
async fn lock(life: &UserProcess<'_>) -> Result<()> {
    let lock = Lock::new(&life.client, LOCK);
    // Some users give up after a random time.
    let guard = if life.is_ending() || life.user.below(4) > 0 {
        lock.acquire().await?
    } else {
        match tokio::time::timeout(life.user.time(0, 300), lock.acquire()).await {
            Ok(guard) => guard?,
            Err(_) => return Ok(()),
        }
    };
    let hold = life.records().lock.acquired(guard.fencing_token().0)?;
    life.sleep(10).await;
    write(life, &guard).await?;
    let moment = life.records().lock.moment();
    if guard.is_held().await? {
        life.records().lock.held(hold, moment)?;
    }
    // Some leave the release to the guard.
    if life.user.below(5) > 0 || life.is_ending() {
        guard.release().await?;
    }
    Ok(())
}

/// Writes to a fenced node and to an external resource that checks tokens.
async fn write(life: &UserProcess<'_>, guard: &LockGuard) -> Result<()> {
    let token = guard.fencing_token().0;
    for _ in 0..1 + life.user.below(3) {
        if !write_node(life, guard).await? {
            return Ok(());
        }
        life.sleep(5).await;
        life.maybe_freeze();
        // After a pause, the user may have lost the lock without noticing.
        let is_accepted = life.records().lock.write_outside(token);
        if !is_accepted {
            ensure!(
                !guard.is_held().await?,
                "token {token:x} is refused although it is the holder's"
            );
            return Ok(());
        }
    }
    Ok(())
}

/// Returns false if the write was refused or its outcome is unknown.
async fn write_node(life: &UserProcess<'_>, guard: &LockGuard) -> Result<bool> {
    let read = life.client.get(LEDGER).await?;
    let text = std::str::from_utf8(&read.data)?;
    life.records().ledger.observe(read.stat.version, text)?;
    let data = FencedNode::next(guard.fencing_token().0, text)?;
    life.sleep(3).await;
    let set = guard.fence(Multi::new().set(LEDGER, &data, Version::Any));
    match life.client.multi(set).await {
        Ok(results) => {
            let stat = results.iter().find_map(|result| match result {
                OpResult::Set(stat) => Some(stat),
                _ => None,
            });
            let stat = stat.context("a set without a stat")?;
            life.records().ledger.observe(stat.version, &data)?;
            Ok(true)
        }
        Err(error) if *error.kind() == ErrorKind::ConnectionLoss => Ok(false),
        Err(error) if *error.kind() == ErrorKind::NoNode => {
            ensure!(
                !guard.is_held().await?,
                "the fence of a holder is refused: {error}"
            );
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

async fn count(life: &UserProcess<'_>) -> Result<()> {
    let counter = Counter::with_encoding(&life.client, COUNT, Encoding::Decimal);
    for _ in 0..3 {
        life.records().count.begin();
        match counter.add(1).await {
            Ok(sum) => life.records().count.done(sum)?,
            Err(error) => {
                if !error.outcome_unknown() {
                    life.records().count.failed();
                }
                return unless_unknown(error);
            }
        }
    }
    Ok(())
}

/// Makes a change with a persistent id. A change that was started in an earlier life is repeated.
async fn count_by_name(life: &UserProcess<'_>) -> Result<()> {
    let counter = Counter::with_writer(&life.client, NAMED, Encoding::Decimal, life.user.name);
    let change = life.user.change.get();
    counter.add_once(&change.to_string(), 1).await?;
    life.user.change.set(change + 1);
    life.records().named += 1;
    Ok(())
}

/// Ignores an unknown outcome unless the session is lost.
fn unless_unknown(error: roo_client::Error) -> Result<()> {
    if error.outcome_unknown() && !error.session_lost() {
        return Ok(());
    }
    Err(error.into())
}

/// Selects a part of the shared record.
type Selector<T> = fn(&mut Records) -> &mut T;

/// A queue and the record of its items.
#[derive(Clone, Copy)]
struct Items {
    path: &'static str,
    records: Selector<super::ledger::Items>,
}

/// Users put no items into a queue of this length. Otherwise it would grow as long as the test runs.
const MOST_WAITING: i32 = 50;

/// The queue without pops, which must not lose any items.
const TAKEN: Items = Items {
    path: QUEUE,
    records: |records| &mut records.items,
};

const POPPED: Items = Items {
    path: POP_QUEUE,
    records: |records| &mut records.pop_items,
};

impl Items {
    fn any(life: &UserProcess<'_>) -> Self {
        [TAKEN, POPPED][life.user.below(2)]
    }
}

async fn put(life: &UserProcess<'_>) -> Result<()> {
    let Items { path, records } = Items::any(life);
    let queue = life.client.exists(path).await?.context("no queue")?;
    if queue.num_children >= MOST_WAITING {
        return Ok(());
    }
    let number = life.user.items.get() + 1;
    life.user.items.set(number);
    let item = format!("{}-{number}", life.user.name);
    records(&mut life.records()).about_to_put(&item);
    match Queue::new(&life.client, path).put(&item).await {
        Ok(()) => {
            records(&mut life.records()).was_put(&item);
            Ok(())
        }
        Err(error) => unless_unknown(error),
    }
}

async fn consume(life: &UserProcess<'_>) -> Result<()> {
    while !life.is_ending() {
        life.sleep(60).await;
        let _activity = life.activity("consume");
        if life.user.below(3) == 0 {
            pop(life).await?;
        } else {
            take(life, Items::any(life)).await?;
        }
    }
    Ok(())
}

/// Takes an item, if one is available, and then removes it or returns it to the queue.
async fn take(life: &UserProcess<'_>, Items { path, records }: Items) -> Result<()> {
    let queue = Queue::new(&life.client, path);
    let moment = records(&mut life.records()).moment();
    let Some(item) = queue.try_take().await? else {
        return Ok(());
    };
    let name = String::from_utf8_lossy(&item.data()).into_owned();
    records(&mut life.records()).was_taken(&name, moment)?;
    life.sleep(20).await;
    if life.user.below(5) == 0 && !life.is_ending() {
        drop(item);
        return Ok(());
    }
    records(&mut life.records()).about_to_remove(&name);
    match item.done().await {
        Ok(()) => records(&mut life.records()).was_removed(&name),
        Err(error) => unless_unknown(error),
    }
}

async fn pop(life: &UserProcess<'_>) -> Result<()> {
    let Items { path, records } = POPPED;
    let queue = Queue::new(&life.client, path);
    let moment = records(&mut life.records()).moment();
    records(&mut life.records()).about_to_pop();
    let limit = Duration::from_millis(200);
    // After the timeout, the pop may still have removed an item.
    let Ok(popped) = tokio::time::timeout(limit, queue.pop()).await else {
        return Ok(());
    };
    match popped {
        Ok(data) => {
            let item = data.first().context("an item without data")?;
            let name = String::from_utf8_lossy(item).into_owned();
            records(&mut life.records()).was_popped(&name, moment)
        }
        Err(error) => unless_unknown(error),
    }
}

/// Empties the queues after this user has put its last item.
async fn drain(life: &UserProcess<'_>) -> Result<()> {
    let _activity = life.activity("drain");
    for items in [TAKEN, POPPED] {
        let queue = Queue::new(&life.client, items.path);
        loop {
            take(life, items).await?;
            life.records().drained += 1;
            // This server may not have applied the items of an earlier life yet.
            let is_fresh = life.client.sync(items.path).await.is_ok();
            if is_fresh && queue.is_empty().await? {
                break;
            }
        }
    }
    Ok(())
}
