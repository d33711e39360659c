//! Watches on the registers that the writers set. No event may be lost, there must be no event
//! without a change, and each event must come before the reply that shows the change.

use std::collections::{HashMap, HashSet};

use anyhow::{Context as _, Result, ensure};
use roo_proto::feed::{self, FeedReply, FeedRequest, Status};
use roo_proto::ids::Zxid;
use roo_proto::op_code;
use roo_testkit::random::Random;
use roo_testkit::session::{Event, Session};
use roo_testkit::wire::{self, Encoder, op};

use super::workers::{Context, REGISTER_ROOT, REGISTERS, data_of, register};

/// `EventType.NodeDataChanged`.
const DATA_CHANGED: i32 = 3;
/// `AddWatchMode.PERSISTENT_RECURSIVE`.
const PERSISTENT_RECURSIVE: i32 = 1;

/// A server's history holds more transactions than this, even in a long run.
const MIN_HISTORY: i64 = 500;

fn version_of(session: &mut Session, read: &[u8]) -> Result<i32> {
    Ok(data_of(session, read)?.1.version)
}

/// Asks for the changes of the registers after a zxid. Returns `None` if the connection is lost.
fn ask_feed(session: &mut Session, after: Zxid) -> Result<Option<Vec<u8>>> {
    let request = FeedRequest {
        path: REGISTER_ROOT.into(),
        after,
        resume: &[],
        max_bytes: 4096,
        fingerprint: None,
    };
    let mut frame = Vec::new();
    request.encode_frame(&mut frame, 0);
    // The session adds the length, the xid and the operation.
    let Some(reply) = session.try_call(op_code::FEED, &frame[12..])? else {
        return Ok(None);
    };
    ensure!(reply.error == 0, "the feed: error {}", reply.error);
    Ok(Some(reply.body))
}

/// Whether the session's current server has all changes after a zxid. Restarts and snapshots end
/// its history, but also its connections, so it already had them when the session connected.
fn has_history(context: &Context, session: &mut Session, after: i64) -> Result<bool> {
    if context.is_mixed {
        return Ok(false);
    }
    let Some(body) = ask_feed(session, Zxid(after))? else {
        return Ok(false);
    };
    Ok(FeedReply::decode(&body)?.status != Status::Gone)
}

/// Tests the change feed: it has each version of a register exactly once, in order and as its writer
/// knows it, across reconnections, unless the server says that its history is gone.
pub(super) fn follow_feed(context: &Context, _name: &str, mut random: Random) -> Result<()> {
    if context.is_mixed {
        return Ok(());
    }
    let mut session = context.session(&mut random);
    let (mut position, mut versions) = (feed::NOW, HashMap::new());
    let mut connection = 0;
    while !context.is_over() {
        let Some(body) = ask_feed(&mut session, position)? else {
            continue;
        };
        let reply = FeedReply::decode(&body)?;
        let is_recent =
            session.last_zxid() - position.0 < MIN_HISTORY && !context.has_hostile_tenant;
        ensure!(
            !(reply.status == Status::Gone && is_recent && connection == session.connections),
            "the history after {:x} is gone, although the same connection has just got there",
            position.0
        );
        connection = session.connections;
        position = reply.position;
        for change in reply.changes.iter().filter(|it| it.zxid <= position) {
            let (path, node) = (&change.path, change.node.as_ref().context("no node")?);
            let (data, version) = (node.data.unwrap_or_default(), node.stat.version);
            let before = versions.insert(path.to_string(), version);
            ensure!(
                before.is_none_or(|before| version == before + 1),
                "{path}: the feed has version {version} after {before:?}"
            );
            let (ledger, data) = (&context.ledger, str::from_utf8(data)?);
            ledger.was_read(path, data, version, change.zxid.0, 0)?;
            ledger.count_feed_change();
        }
        if reply.status == Status::Gone {
            (position, versions) = (feed::NOW, HashMap::new());
        }
        context.random_pause(&mut random);
        if random.one_in(200) {
            session.disconnect();
        }
    }
    session.close()
}

/// Tests a persistent recursive watch: every change of a register causes exactly one event on a
/// connection, and each changed register at least one across a reconnection to a server whose history reaches back.
pub(super) fn watch_all(context: &Context, _name: &str, mut random: Random) -> Result<()> {
    let mut session = context.session(&mut random);
    let body = Encoder::new().text(REGISTER_ROOT).int(PERSISTENT_RECURSIVE);
    session.call_ok("addWatch", op::ADD_WATCH, &body.0)?;
    session.recursive_watches.insert(REGISTER_ROOT.into());
    // By path: the last version read, unless events may have been lost since.
    let mut known: HashMap<String, i32> = HashMap::new();
    let mut changes: HashMap<String, i32> = HashMap::new();
    // The paths whose events may have been merged or repeated since they were last read.
    let mut replayed = HashSet::new();
    let mut connection = session.connections;
    while !context.is_over() {
        let path = register(random.below(REGISTERS));
        let last_zxid = session.last_zxid();
        let version = version_of(&mut session, &wire::read(&path))?;
        let events = std::mem::take(&mut session.events);
        if session.connections != connection {
            connection = session.connections;
            if has_history(context, &mut session, last_zxid)? {
                replayed.extend(known.keys().cloned());
                context.ledger.count_replay();
            } else {
                known.clear();
            }
        }
        for Event { kind, path } in events {
            ensure!(kind == DATA_CHANGED, "an event of kind {kind} for {path}");
            *changes.entry(path).or_default() += 1;
        }
        let (happened, was_replayed) = (changes.remove(&path).unwrap_or(0), replayed.remove(&path));
        if let Some(before) = known.get(&path) {
            ensure!(
                happened == version - before || (was_replayed && happened > 0),
                "{path}: {happened} events between versions {before} and {version}"
            );
        }
        known.insert(path, version);
        context.random_pause(&mut random);
        if random.below(200) == 0 {
            session.disconnect();
        }
    }
    session.close()?;
    Ok(())
}

/// Tests one-shot watches, which survive reconnections until they fire.
pub(super) fn watch_once(context: &Context, _name: &str, mut random: Random) -> Result<()> {
    let mut session = context.session(&mut random);
    while !context.is_over() {
        let path = register(random.below(REGISTERS));
        let before = version_of(&mut session, &wire::read_and_watch(&path))?;
        ensure!(
            session.events.is_empty(),
            "{:?} without a watch",
            session.events
        );
        session.data_watches.insert(path.clone());
        let mut fired = 0;
        while fired == 0 {
            if random.below(4) == 0 {
                session.disconnect();
            }
            let version = version_of(&mut session, &wire::read(&path))?;
            fired = session.events.len();
            let as_wanted = |event: &Event| event.kind == DATA_CHANGED && event.path == path;
            ensure!(
                fired < 2 && session.events.iter().all(as_wanted),
                "one watch on {path} and the events {:?}",
                session.events
            );
            session.events.clear();
            ensure!(
                (fired == 1) == (version > before),
                "{path}: {fired} events between versions {before} and {version}"
            );
            if context.is_over() {
                break;
            }
            context.random_pause(&mut random);
        }
        session.data_watches.clear();
    }
    session.close()?;
    Ok(())
}
