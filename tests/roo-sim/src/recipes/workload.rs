//! The users' programs: each runs several recipes at once, again and again, and each recipe once
//! more after the faults have ended.

mod barriers;
mod following;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use roo_client::recipes::{
    Candidate, Counter, Encoding, Ids, LeadershipOutcome, Lock, Queue, RwLock, Semaphore,
};
use roo_client::{Bytes, Client, ErrorKind, Multi, NodeKind, Result, Version, Zxid};

use super::ledger::{Claim, ClaimKind, Ledger, PERMITS};
use super::naive::{self, Mistake};
use crate::users::Task;
use crate::users::runtime::UserRuntime;

pub use following::ARRIVE;

/// What all users share outside the simulated network.
#[derive(Debug, Default)]
pub struct Shared {
    pub(super) ledger: Mutex<Ledger>,
    /// A deliberate mistake, to test that the checkers notice it.
    pub naive: Option<Mistake>,
    /// Which recipes are used, one bit each.
    pub mix: u64,
    /// Whether nothing happens that a session's lease doesn't cover.
    pub leases_hold: bool,
}

impl Shared {
    /// Locks the [`Ledger`].
    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One process of a user.
#[derive(Clone)]
pub(super) struct UserProcess {
    pub(super) user: usize,
    pub(super) life: u64,
    pub(super) client: Client,
    pub(super) runtime: Arc<UserRuntime>,
    pub(super) shared: Arc<Shared>,
}

/// The program of a user.
pub fn program(
    shared: &Arc<Shared>,
    user: usize,
    life: u64,
    client: &Client,
    runtime: &Arc<UserRuntime>,
) -> Vec<Task> {
    let life = UserProcess {
        user,
        life,
        client: client.clone(),
        runtime: Arc::clone(runtime),
        shared: Arc::clone(shared),
    };
    vec![Box::pin(async move {
        if live(&life).await.is_ok() {
            life.runtime.satisfy();
        }
        let _doing = ActivityGuard::begin(&life, "close");
        // The end of the session cleans up whatever is left.
        let _ = life.client.close().await;
    })]
}

/// Runs all recipes at once, until they are done or the session is lost.
async fn live(life: &UserProcess) -> Result<()> {
    life.client.connected().await?;
    prepare(life).await?;
    let tasks: [std::pin::Pin<Box<dyn Future<Output = Result<()>> + '_>>; 14] = [
        Box::pin(repeat(life, 0, "lock", lock)),
        Box::pin(repeat(life, 1, "read_or_write", read_or_write)),
        Box::pin(repeat(life, 2, "count", count)),
        Box::pin(repeat(life, 3, "count_by_name", count_by_name)),
        Box::pin(repeat(life, 4, "put", put)),
        Box::pin(consume(life)),
        Box::pin(repeat(life, 6, "lead", lead)),
        Box::pin(repeat(life, 7, "lease", lease)),
        Box::pin(following::change_and_follow(life)),
        Box::pin(repeat(life, 8, "draw", draw)),
        Box::pin(repeat(life, 9, "gate", barriers::gate)),
        Box::pin(repeat(life, 10, "meet", barriers::meet)),
        Box::pin(repeat(life, 11, "join", barriers::join)),
        Box::pin(repeat(life, 11, "be_the_one", barriers::be_the_one)),
    ];
    futures_util::future::try_join_all(tasks).await?;
    drain(life).await?;
    let _doing = ActivityGuard::begin(life, "await_former_lives");
    barriers::await_former_lives(life).await
}

async fn prepare(life: &UserProcess) -> Result<()> {
    for path in ["/ledger", "/term", "/q"] {
        ensure(life, path, b"").await?;
    }
    following::prepare(life).await
}

/// Creates a node unless it exists.
pub(super) async fn ensure(life: &UserProcess, path: &str, data: &[u8]) -> Result<()> {
    loop {
        match life.client.create(path, data, NodeKind::Persistent).await {
            Ok(_) => return Ok(()),
            Err(error) if *error.kind() == ErrorKind::NodeExists => return Ok(()),
            Err(error) if *error.kind() == ErrorKind::ConnectionLoss => {}
            Err(error) => return Err(error),
        }
    }
}

/// Only a lost session ends a process; recipes and the network may fail otherwise.
fn settle(outcome: Result<()>) -> Result<()> {
    match outcome {
        Err(error) if error.session_lost() => Err(error),
        _ => Ok(()),
    }
}

async fn repeat(
    life: &UserProcess,
    bit: u64,
    name: &'static str,
    what: impl AsyncFn(&UserProcess) -> Result<()>,
) -> Result<()> {
    if life.shared.mix >> bit & 1 == 0 {
        return Ok(());
    }
    loop {
        let is_last = life.runtime.is_ending();
        let doing = ActivityGuard::begin(life, name);
        settle(what(life).await)?;
        drop(doing);
        if is_last {
            return Ok(());
        }
        life.runtime.nap(60_000).await;
    }
}

/// Notes what a user is doing, for the report of a run that gets stuck.
struct ActivityGuard<'a>(&'a UserProcess, &'static str);

impl<'a> ActivityGuard<'a> {
    fn begin(life: &'a UserProcess, what: &'static str) -> Self {
        life.shared.ledger().doing.insert((life.user, what));
        Self(life, what)
    }
}

impl Drop for ActivityGuard<'_> {
    fn drop(&mut self) {
        self.0.shared.ledger().doing.remove(&(self.0.user, self.1));
    }
}

/// Sometimes gives up waiting, as long as there are faults.
async fn with_random_timeout<T>(
    life: &UserProcess,
    wait: impl Future<Output = Result<T>>,
) -> Result<Option<T>> {
    if life.runtime.is_ending() || !life.runtime.chance(250) {
        return wait.await.map(Some);
    }
    let nap = life.runtime.nap(200_000);
    match futures_util::future::select(std::pin::pin!(wait), nap).await {
        futures_util::future::Either::Left((held, _)) => held.map(Some),
        futures_util::future::Either::Right(_) => Ok(None),
    }
}

/// Gives up a claim when it's dropped, as everything is when a process ends.
struct ClaimGuard<'a>(&'a UserProcess, Claim);

fn claim(life: &UserProcess, what: ClaimKind, node: String, token: Zxid) -> ClaimGuard<'_> {
    let claim = Claim { what, node, token };
    life.shared.ledger().claim(claim.clone());
    ClaimGuard(life, claim)
}

impl Drop for ClaimGuard<'_> {
    fn drop(&mut self) {
        self.0.shared.ledger().give_up(&self.1);
    }
}

/// Reads what the previous holder wrote, and writes `token count` with the next count.
async fn write_fenced(
    life: &UserProcess,
    path: &str,
    token: Zxid,
    fence: impl FnOnce(Multi) -> Multi,
) -> Result<()> {
    let node = life.client.get(path).await?;
    life.runtime.nap(5_000).await;
    let text = String::from_utf8_lossy(&node.data);
    let count: i64 = text
        .split_once(' ')
        .map_or(0, |(_, count)| count.parse().unwrap_or(0));
    let data = format!("{} {}", token.0, count + 1);
    let write = Multi::new().set(path, data, Version::Any);
    life.client.multi(fence(write)).await.map(|_| ())
}

async fn lock(life: &UserProcess) -> Result<()> {
    if life.shared.naive == Some(Mistake::LockTwice) {
        return naive::lock(life).await;
    }
    let lock = Lock::new(&life.client, "/lock");
    let Some(guard) = with_random_timeout(life, lock.acquire()).await? else {
        return Ok(());
    };
    let claimed = claim(life, ClaimKind::Lock, guard.path(), guard.fencing_token());
    let token = guard.fencing_token();
    let wrote = write_fenced(life, "/ledger", token, |multi| guard.fence(multi)).await;
    settle(wrote)?;
    // A user that was paused may have lost the lock without knowing it.
    life.runtime.nap(20_000).await;
    let checks_token = life.shared.naive != Some(Mistake::Unfenced);
    life.shared.ledger().write_outside(token, checks_token);
    // Work that runs while the lock is surely held needs no fencing, even if it takes long.
    let steps = if life.runtime.chance(100) { 30 } else { 1 };
    let work = async {
        for _ in (0..steps).take_while(|_| !life.runtime.is_ending()) {
            life.runtime.nap(40_000).await;
            let checks_token = !life.shared.leases_hold;
            life.shared.ledger().write_outside(token, checks_token);
        }
    };
    if guard.while_held(work).await.is_err() {
        life.shared.ledger().count("holders stopped");
    }
    drop(claimed);
    if life.runtime.chance(200) && !life.runtime.is_ending() {
        drop(guard);
        return Ok(());
    }
    guard.release().await
}

async fn read_or_write(life: &UserProcess) -> Result<()> {
    let lock = RwLock::new(&life.client, "/rw");
    let (what, guard) = if life.runtime.chance(400) {
        (
            ClaimKind::Writer,
            with_random_timeout(life, lock.write()).await?,
        )
    } else {
        (
            ClaimKind::Reader,
            with_random_timeout(life, lock.read()).await?,
        )
    };
    let Some(guard) = guard else { return Ok(()) };
    let claimed = claim(life, what, guard.path(), guard.fencing_token());
    life.runtime.nap(10_000).await;
    drop(claimed);
    guard.release().await
}

async fn count(life: &UserProcess) -> Result<()> {
    let counter = Counter::new(&life.client, "/count");
    for _ in 0..3 {
        life.shared.ledger().unsure_additions += 1;
        let sum = match life.shared.naive {
            Some(Mistake::CountAgain) => naive::add(life).await,
            _ => counter.add(1).await,
        };
        match sum {
            Ok(sum) => {
                let mut ledger = life.shared.ledger();
                ledger.unsure_additions -= 1;
                ledger.added(sum);
            }
            Err(error) => {
                if !error.outcome_unknown() {
                    life.shared.ledger().unsure_additions -= 1;
                }
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Makes a change under a number that survives the process: a change that an earlier process began
/// is made again under its old number.
async fn count_by_name(life: &UserProcess) -> Result<()> {
    let writer = format!("user-{}", life.user);
    let counter = Counter::with_writer(&life.client, "/named", Encoding::Long, &writer);
    let change = *life
        .shared
        .ledger()
        .named_pending
        .entry(life.user)
        .or_insert(1);
    counter.add_once(&change.to_string(), 1).await?;
    let mut ledger = life.shared.ledger();
    ledger.named_pending.insert(life.user, change + 1);
    ledger.named_done += 1;
    ledger.count("named changes");
    Ok(())
}

async fn put(life: &UserProcess) -> Result<()> {
    let queue = Queue::new(&life.client, "/q");
    let number = life.runtime.below(u64::MAX);
    let item = format!("{}-{}-{number}", life.user, life.life);
    // Recorded beforehand, because a user that dies during the attempt can't report it.
    life.shared.ledger().was_put(item.clone(), false);
    let put = match life.shared.naive {
        Some(Mistake::PutAgain) => naive::put(life, &item).await,
        _ => queue.put(&item).await,
    };
    if put.is_ok() {
        life.shared.ledger().was_put(item, true);
    }
    put
}

fn text(data: &[Bytes]) -> String {
    let first = data
        .first()
        .map(|data| String::from_utf8_lossy(data).into_owned());
    first.unwrap_or_default()
}

async fn consume(life: &UserProcess) -> Result<()> {
    if life.shared.mix >> 5 & 1 == 0 {
        return Ok(());
    }
    let queue = Queue::new(&life.client, "/q");
    while !life.runtime.is_ending() {
        life.runtime.nap(40_000).await;
        let _doing = ActivityGuard::begin(life, "consume");
        if life.runtime.chance(500) {
            settle(take(life, &queue).await)?;
        } else {
            settle(pop(life, &queue).await)?;
        }
    }
    Ok(())
}

async fn take(life: &UserProcess, queue: &Queue) -> Result<()> {
    let Some(item) = queue.try_take().await? else {
        return Ok(());
    };
    let name = text(item.all());
    life.shared.ledger().was_taken(&name);
    life.runtime.nap(20_000).await;
    if life.runtime.chance(200) {
        drop(item);
        return Ok(());
    }
    life.shared.ledger().was_removed(name.clone(), false);
    item.done().await?;
    life.shared.ledger().was_removed(name, true);
    Ok(())
}

async fn pop(life: &UserProcess, queue: &Queue) -> Result<()> {
    if queue.is_empty().await? {
        return Ok(());
    }
    if life.shared.naive == Some(Mistake::PopAgain) {
        return naive::pop(life).await;
    }
    // If the session is lost or the user gives up, the item may be gone.
    life.shared.ledger().unsure_pops += 1;
    let popping = std::pin::pin!(queue.pop());
    match futures_util::future::select(popping, life.runtime.nap(100_000)).await {
        futures_util::future::Either::Left((data, _)) => {
            let name = text(&data?);
            let mut ledger = life.shared.ledger();
            ledger.unsure_pops -= 1;
            ledger.was_taken(&name);
            ledger.was_removed(name, true);
            Ok(())
        }
        futures_util::future::Either::Right(_) => {
            life.shared.ledger().count("pops given up");
            Ok(())
        }
    }
}

/// Empties the queue once nobody puts items any more.
async fn drain(life: &UserProcess) -> Result<()> {
    let _doing = ActivityGuard::begin(life, "drain");
    let queue = Queue::new(&life.client, "/q");
    while !queue.is_empty().await? {
        match queue.try_take().await? {
            None => life.runtime.nap(20_000).await,
            Some(item) => {
                let name = text(item.all());
                life.shared.ledger().was_taken(&name);
                life.shared.ledger().was_removed(name.clone(), false);
                item.done().await?;
                life.shared.ledger().was_removed(name, true);
            }
        }
    }
    Ok(())
}

async fn lead(life: &UserProcess) -> Result<()> {
    let candidate = Candidate::new(&life.client, "/lead", &life.user.to_string());
    if life.runtime.chance(300) {
        candidate.ask_to_hand_over().await?;
    }
    let leadership = candidate.run_as_leader(async |leadership| {
        let claimed = claim(
            life,
            ClaimKind::Leader,
            leadership.path(),
            leadership.fencing_token(),
        );
        let term = leadership.fencing_token();
        let wrote = write_fenced(life, "/term", term, |multi| leadership.fence(multi)).await;
        drop(claimed);
        wrote
    });
    match Box::pin(with_random_timeout(life, leadership)).await? {
        Some(LeadershipOutcome::Finished(wrote)) => wrote,
        _ => Ok(()),
    }
}

async fn lease(life: &UserProcess) -> Result<()> {
    let permits = match life.shared.naive {
        Some(Mistake::MorePermits) => PERMITS + 1,
        _ => PERMITS,
    };
    let permits = u32::try_from(permits).unwrap_or(1);
    let semaphore = Semaphore::new(&life.client, "/sem", permits);
    let Some(lease) = with_random_timeout(life, semaphore.acquire()).await? else {
        return Ok(());
    };
    let claimed = claim(life, ClaimKind::Lease, lease.path(), lease.fencing_token());
    life.runtime.nap(20_000).await;
    drop(claimed);
    lease.release().await
}

async fn draw(life: &UserProcess) -> Result<()> {
    if life.shared.naive == Some(Mistake::DrawSingly) {
        let id = naive::draw(life).await?;
        life.shared.ledger().drew(id);
        return Ok(());
    }
    let ids = Ids::new(&life.client, "/ids", 3);
    for _ in 0..4 {
        let id = ids.next().await?;
        life.shared.ledger().drew(id);
    }
    Ok(())
}
