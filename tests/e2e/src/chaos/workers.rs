//! The load: each worker is a thread with a session that does one kind of work. It checks
//! immediately what it can check by itself; the ledger checks the rest.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use roo_testkit::random::Random;
use roo_testkit::servers::pause;
use roo_testkit::session::{Session, SessionExpired};
use roo_testkit::wire::code::NO_NODE;
use roo_testkit::wire::{self, Decoder, Reply, Stat, op};

use super::ledger::{Ledger, NodeState, fenced};
use super::recipes::{self, RecipeLedger};
use super::soak::Access;
use super::{ephemerals, watchers};
use crate::scenario::trees::Tree;

/// The number of nodes that several sessions set.
pub(super) const REGISTERS: usize = 6;
/// Parent of the registers.
pub(super) const REGISTER_ROOT: &str = "/chaos/registers";
/// Parent of nodes that are created and deleted once.
const NODE_ROOT: &str = "/chaos/nodes";
/// Parent of sequential nodes.
const SEQUENCE_ROOT: &str = "/chaos/sequence";
/// Parent of the lock's queue of nodes.
const LOCK_ROOT: &str = "/chaos/lock";
/// A node that only the lock holder writes.
const FENCE: &str = "/chaos/fence";
/// Parent of the ephemeral nodes whose sessions end during the run.
pub(super) const EPHEMERAL_ROOT: &str = "/chaos/ephemerals";

/// Timeout of the sessions that must not expire.
pub(super) const TIMEOUT_MS: i32 = 12_000;

/// Timeout of a session that is idle while its worker waits for another one.
const IDLE_TIMEOUT_MS: i32 = 40_000;

/// The number of writes after which a pair of sessions moves, and how long a move may take.
const WRITES_PER_MOVE: usize = 20;
const MOVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of nodes that a worker keeps before it deletes the oldest.
const MAX_NODES: usize = 50;

/// The `CreateMode` flag.
const SEQUENTIAL: i32 = 2;

/// State shared by all workers.
pub(super) struct Context {
    pub(super) clients: Vec<std::net::SocketAddr>,
    /// Whether some servers are Apache's.
    pub(super) is_mixed: bool,
    /// Whether another client may push the workers' changes out of the history at any time.
    pub(super) has_hostile_tenant: bool,
    pub(super) ledger: Ledger,
    pub(super) recipes: RecipeLedger,
    pub(super) over: AtomicBool,
    /// How the users of the recipes connect.
    pub(super) access: Access,
    /// The longest pause between two steps of a worker, in ms.
    pub(super) pause_ms: u64,
}

impl Context {
    /// Checks a final tree against the replies that the workers got.
    pub(super) fn verify(&self, tree: &Tree) -> Result<()> {
        self.ledger.verify(tree)?;
        self.recipes.verify(tree)?;
        let is_ephemeral = |path: &&String| {
            path.strip_prefix(EPHEMERAL_ROOT)
                .is_some_and(|it| !it.is_empty())
        };
        let left = tree.keys().find(is_ephemeral);
        ensure!(left.is_none(), "{left:?} has outlived its session");
        Ok(())
    }

    /// A short random pause between two steps of a worker.
    pub(super) fn random_pause(&self, random: &mut Random) {
        pause(Duration::from_millis(random.between(1, self.pause_ms)));
    }

    pub(super) fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    pub(super) fn session(&self, random: &mut Random) -> Session {
        self.session_with(TIMEOUT_MS, random)
    }

    pub(super) fn session_with(&self, timeout_ms: i32, random: &mut Random) -> Session {
        let mut session = Session::reconnecting(self.clients.clone(), timeout_ms, random.branch());
        session.barrier = self.is_mixed.then_some("/chaos");
        session
    }
}

type Work = fn(&Context, &str, Random) -> Result<()>;

/// The kinds of workers and the number of each.
const WORKERS: &[(&str, usize, Work)] = &[
    ("writer", 4, write_registers),
    ("cross-reader", 2, write_and_read_elsewhere),
    ("creator", 2, create_and_delete),
    ("counter", 2, count),
    ("locker", 3, lock_and_unlock),
    ("ephemerals", 2, ephemerals::open_and_end_sessions),
    ("persistent-watcher", 1, watchers::watch_all),
    ("one-shot-watcher", 2, watchers::watch_once),
    ("feed-reader", 1, watchers::follow_feed),
    ("user", 3, recipes::run_user),
];

/// Creates the nodes that the workers need.
pub(super) fn create_nodes(context: &Context, random: &mut Random) -> Result<()> {
    let mut session = context.session(random);
    for path in [
        "/chaos",
        REGISTER_ROOT,
        NODE_ROOT,
        SEQUENCE_ROOT,
        LOCK_ROOT,
        FENCE,
        EPHEMERAL_ROOT,
    ] {
        session.ensure_node(path)?;
    }
    for index in 0..REGISTERS {
        session.ensure_node(&register(index))?;
    }
    for path in recipes::DIRECTORIES {
        session.ensure_node(path)?;
    }
    session.close()?;
    Ok(())
}

/// Starts all workers. A worker that finds a violation records it and ends.
pub(super) fn start(context: &Arc<Context>, random: &mut Random) -> Vec<JoinHandle<()>> {
    let mut threads = Vec::new();
    for (kind, count, work) in WORKERS {
        for index in 0..*count {
            let (context, random) = (Arc::clone(context), random.branch());
            let name = format!("{kind}-{index}");
            threads.push(thread::spawn(move || {
                if let Err(error) = work(&context, &name, random) {
                    let what = if error.is::<SessionExpired>() {
                        "a live session is lost"
                    } else {
                        "violation"
                    };
                    context
                        .ledger
                        .record_violation(format!("{what}: {name}: {error:#}"));
                }
            }));
        }
    }
    threads
}

pub(super) fn register(index: usize) -> String {
    format!("{REGISTER_ROOT}/{index}")
}

/// Sends a getData request, and returns the node's data and stat.
pub(super) fn data_of(session: &mut Session, read: &[u8]) -> Result<(String, Stat)> {
    let reply = session.call_ok("getData", op::GET_DATA, read)?;
    let mut r = Decoder(&reply.body);
    let data = String::from_utf8_lossy(r.buffer()?.unwrap_or_default()).into_owned();
    Ok((data, Stat::read(&mut r)?))
}

/// Sends a create request once.
fn create(session: &mut Session, path: &str, value: &str, flags: i32) -> Result<Option<Reply>> {
    session.try_call(op::CREATE2, &wire::create(path, value.as_bytes(), flags))
}

/// Sets a register and records the outcome.
fn set(context: &Context, session: &mut Session, path: &str, value: &str) -> Result<()> {
    let floor = context.ledger.about_to_set(path, value);
    match session.try_call(op::SET_DATA, &wire::set(path, value.as_bytes()))? {
        Some(reply) => {
            ensure!(reply.error == 0, "setData is answered with {}", reply.error);
            let stat = Stat::read(&mut Decoder(&reply.body))?;
            ensure!(
                stat.mzxid == reply.zxid,
                "{path}: the reply to the write of {:x} has zxid {:x}",
                stat.mzxid,
                reply.zxid
            );
            context
                .ledger
                .was_set(path, value, stat.version, stat.mzxid, floor)
        }
        None => {
            context.ledger.may_be_set(path);
            Ok(())
        }
    }
}

/// Writes unique values to shared registers, and reads them with and without a sync.
fn write_registers(context: &Context, name: &str, mut random: Random) -> Result<()> {
    let mut session = context.session(&mut random);
    let mut seen = [0; REGISTERS];
    let mut count = 0_u64;
    while !context.is_over() {
        let index = random.below(REGISTERS);
        let path = register(index);
        match random.below(10) {
            0..7 => {
                count += 1;
                set(context, &mut session, &path, &format!("{name}-{count}"))?;
            }
            choice => {
                let read = |session: &mut Session| data_of(session, &wire::read(&path));
                let mut floor = seen[index];
                let (data, stat) = if choice < 9 {
                    floor = floor.max(context.ledger.floor(&path));
                    session.synced(read)?
                } else {
                    read(&mut session)?
                };
                context
                    .ledger
                    .was_read(&path, &data, stat.version, stat.mzxid, floor)?;
                seen[index] = stat.version;
            }
        }
        context.random_pause(&mut random);
    }
    session.close()?;
    Ok(())
}

/// Writes at one server, and immediately syncs and reads at another. A follower may acknowledge a
/// write before any other server knows that it's committed.
fn write_and_read_elsewhere(context: &Context, name: &str, mut random: Random) -> Result<()> {
    let mut sessions = [(); 2].map(|()| context.session_with(IDLE_TIMEOUT_MS, &mut random));
    let mut servers = context.clients.clone();
    for count in (0_usize..).take_while(|_| !context.is_over()) {
        if count.is_multiple_of(WRITES_PER_MOVE) {
            random.shuffle(&mut servers);
            for (session, server) in sessions.iter_mut().zip(&servers) {
                session.disconnect();
                // After other errors, the next request connects to any server.
                match session.try_connect(*server, MOVE_TIMEOUT, MOVE_TIMEOUT) {
                    Err(error) if error.is::<SessionExpired>() => return Err(error),
                    _ => {}
                }
            }
        }
        let [writer, reader] = &mut sessions;
        let path = register(random.below(REGISTERS));
        set(context, writer, &path, &format!("{name}-{count}"))?;
        let floor = context.ledger.floor(&path);
        let (data, stat) = reader.synced(|it| data_of(it, &wire::read(&path)))?;
        context
            .ledger
            .was_read(&path, &data, stat.version, stat.mzxid, floor)?;
        context.random_pause(&mut random);
    }
    sessions.into_iter().try_for_each(Session::close)
}

/// Creates nodes with unique names and deletes them later.
fn create_and_delete(context: &Context, name: &str, mut random: Random) -> Result<()> {
    let mut session = context.session(&mut random);
    let mut nodes = VecDeque::new();
    let mut count = 0_u64;
    while !context.is_over() {
        count += 1;
        let path = format!("{NODE_ROOT}/{name}-{count}");
        context.ledger.set_state(&path, NodeState::Unknown);
        let response = create(&mut session, &path, name, 0)?;
        if settle(context, &mut session, &path, &response, NodeState::Present)?
            == NodeState::Present
        {
            nodes.push_back(path);
        }
        delete_oldest(context, &mut session, &mut nodes)?;
        context.random_pause(&mut random);
    }
    session.close()?;
    Ok(())
}

/// Deletes the oldest node when there are more than [`MAX_NODES`].
fn delete_oldest(
    context: &Context,
    session: &mut Session,
    nodes: &mut VecDeque<String>,
) -> Result<()> {
    if nodes.len() > MAX_NODES
        && let Some(path) = nodes.pop_front()
    {
        context.ledger.set_state(&path, NodeState::Unknown);
        let response = session.try_call(op::DELETE, &wire::delete(&path))?;
        settle(context, session, &path, &response, NodeState::Absent)?;
    }
    Ok(())
}

/// Determines whether a create or delete took effect. If there was no reply, a read after a sync
/// tells, because a request from an old connection cannot be applied once the session has a new
/// one.
fn settle(
    context: &Context,
    session: &mut Session,
    path: &str,
    response: &Option<Reply>,
    wanted: NodeState,
) -> Result<NodeState> {
    let state = match response {
        Some(reply) => {
            ensure!(
                reply.error == 0,
                "{path}: {wanted:?}: error {}",
                reply.error
            );
            context.ledger.count_write();
            wanted
        }
        None => {
            context.ledger.count_unknown();
            match session.synced(|session| session.stat(path))? {
                Some(_) => NodeState::Present,
                None => NodeState::Absent,
            }
        }
    };
    context.ledger.set_state(path, state);
    Ok(state)
}

/// A sequential node that definitely exists, with its name and czxid.
struct SequentialNode {
    name: String,
    czxid: i64,
}

fn counter_of(name: &str) -> Result<i64> {
    let digits = name.len().checked_sub(10).and_then(|at| name.get(at..));
    digits
        .and_then(|digits| digits.parse().ok())
        .with_context(|| format!("{name} does not end with a counter"))
}

/// Sends a single request for a sequential node. If there is no reply, the parent's children show
/// whether the node exists.
fn number(
    context: &Context,
    session: &mut Session,
    parent: &str,
    tag: &str,
    flags: i32,
) -> Result<Option<SequentialNode>> {
    let floor = context.ledger.counter(parent);
    let response = create(
        session,
        &format!("{parent}/{tag}-"),
        tag,
        flags | SEQUENTIAL,
    )?;
    let (name, czxid) = match response {
        Some(reply) => {
            ensure!(reply.error == 0, "{tag}: create: error {}", reply.error);
            let mut r = Decoder(&reply.body);
            let path = r.text()?;
            let stat = Stat::read(&mut r)?;
            let name = path.rsplit('/').next().unwrap_or_default().to_owned();
            context
                .ledger
                .was_counted(parent, counter_of(&name)?, floor)?;
            (name, stat.czxid)
        }
        None => {
            context.ledger.count_unknown();
            session.sync()?;
            let mut mine = session.children(parent)?;
            mine.retain(|name| name.starts_with(&format!("{tag}-")));
            ensure!(mine.len() < 2, "one create has made {mine:?}");
            let Some(name) = mine.pop() else {
                return Ok(None);
            };
            let stat = session.stat(&format!("{parent}/{name}"))?;
            let stat = stat.with_context(|| format!("{parent}/{name} is gone"))?;
            (name, stat.czxid)
        }
    };
    Ok(Some(SequentialNode { name, czxid }))
}

/// Creates sequential nodes: their numbers must be unique and increasing.
fn count(context: &Context, name: &str, mut random: Random) -> Result<()> {
    let mut session = context.session(&mut random);
    let mut nodes = VecDeque::new();
    let mut count = 0_u64;
    while !context.is_over() {
        count += 1;
        let tag = format!("{name}-{count}");
        if let Some(made) = number(context, &mut session, SEQUENCE_ROOT, &tag, 0)? {
            let path = format!("{SEQUENCE_ROOT}/{}", made.name);
            context.ledger.set_state(&path, NodeState::Present);
            nodes.push_back(path);
        }
        delete_oldest(context, &mut session, &mut nodes)?;
        context.random_pause(&mut random);
    }
    session.close()?;
    Ok(())
}

/// Runs ZooKeeper's lock recipe.
fn lock_and_unlock(context: &Context, name: &str, mut random: Random) -> Result<()> {
    let mut session = context.session(&mut random);
    let mut count = 0_u64;
    while !context.is_over() {
        count += 1;
        let tag = format!("{name}-{count}");
        let Some(mine) = number(context, &mut session, LOCK_ROOT, &tag, wire::EPHEMERAL)? else {
            continue;
        };
        let path = format!("{LOCK_ROOT}/{}", mine.name);
        let counter = counter_of(&mine.name)?;
        let held = await_lock(context, &mut session, &mine.name, counter, &mut random)?;
        if held {
            context.ledger.lock(session.id(), mine.czxid)?;
            for turn in 0..1 + random.below(3) {
                let value = fenced(mine.czxid, &format!("{tag}-{turn}"));
                set(context, &mut session, FENCE, &value)?;
            }
            context.ledger.unlock();
        }
        let delete = wire::delete(&path);
        write_with_retries(context, &mut session, op::DELETE, &delete, NO_NODE).context(path)?;
        context.random_pause(&mut random);
    }
    session.close()?;
    Ok(())
}

/// Waits until this session has the lock; returns false if the run ended first.
fn await_lock(
    context: &Context,
    session: &mut Session,
    mine: &str,
    counter: i64,
    random: &mut Random,
) -> Result<bool> {
    while !context.is_over() {
        let names = session.children(LOCK_ROOT)?;
        ensure!(
            names.iter().any(|name| name == mine),
            "{mine} is gone, though its session lives"
        );
        let mut first = true;
        for name in &names {
            first &= counter_of(name)? >= counter;
        }
        if first {
            return Ok(true);
        }
        context.random_pause(random);
    }
    Ok(false)
}

/// Repeats a write until there is a reply. If an attempt without a reply has succeeded, the next one
/// gets the error `repeated`.
pub(super) fn write_with_retries(
    context: &Context,
    session: &mut Session,
    op: i32,
    body: &[u8],
    repeated: i32,
) -> Result<()> {
    let mut is_first = true;
    loop {
        if let Some(Reply { error, .. }) = session.try_call(op, body)? {
            let has_succeeded = error == 0 || (error == repeated && !is_first);
            ensure!(has_succeeded, "operation {op}: error {error}");
            context.ledger.count_write();
            return Ok(());
        }
        context.ledger.count_unknown();
        is_first = false;
    }
}
