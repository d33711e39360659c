//! Sessions that are closed or expire, and their ephemeral nodes: a node must exist exactly as long
//! as its session.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use roo_testkit::random::Random;
use roo_testkit::session::{Session, SessionExpired};
use roo_testkit::wire::code::NODE_EXISTS;
use roo_testkit::wire::{self, op};

use super::workers::{Context, EPHEMERAL_ROOT, write_with_retries};

/// Timeout of the sessions that end.
const TIMEOUT_MS: i32 = 6_000;

/// A silent session must live at least this long. It's less than the session timeout, because the
/// last request may have reached only a server that was cut off, and that server needs time to
/// notice.
const MIN_LIFETIME: Duration = Duration::from_secs(3);

/// A silent session must have expired after this time. It's long, since each new leader restarts
/// all session timeouts, and there may be several leaders in a row.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(120);

/// Ephemeral nodes per session.
const NODES: usize = 3;

/// Opens one session after the other and checks each one's nodes from an observing session.
pub(super) fn open_and_end_sessions(
    context: &Context,
    name: &str,
    mut random: Random,
) -> Result<()> {
    let mut observer = context.session(&mut random);
    let mut count = 0_u64;
    while !context.is_over() {
        count += 1;
        let mut session = context.session_with(TIMEOUT_MS, &mut random);
        let paths: Vec<String> = (0..NODES)
            .map(|node| format!("{EPHEMERAL_ROOT}/{name}-{count}-{node}"))
            .collect();
        let ending = live(context, &mut session, &mut observer, &paths, &mut random)?;
        for path in &paths {
            await_end(context, &mut observer, path, ending, &mut random)?;
        }
    }
    observer.close()?;
    Ok(())
}

/// Runs a session until it ends.
fn live(
    context: &Context,
    session: &mut Session,
    observer: &mut Session,
    paths: &[String],
    random: &mut Random,
) -> Result<SessionEnd> {
    let mut life = || -> Result<SessionEnd> {
        for path in paths {
            let create = wire::create(path, b"", wire::EPHEMERAL);
            write_with_retries(context, session, op::CREATE2, &create, NODE_EXISTS)?;
        }
        let end = Instant::now() + Duration::from_millis(random.between(100, 3_000));
        while Instant::now() < end && !context.is_over() {
            let path = &paths[random.below(paths.len())];
            let owner = session.id();
            must_live(session, path, owner, None)?;
            must_live(observer, path, owner, Some(session.last_contact))?;
            session.call(op::PING, &[])?;
            context.random_pause(random);
        }
        if random.below(2) == 0 {
            return Ok(match session.try_call(op::CLOSE_SESSION, &[])? {
                Some(_) => SessionEnd::Closed,
                None => SessionEnd::Unknown,
            });
        }
        // After a write, the session has its whole timeout, unless the leader is Apache's.
        let write = wire::create(&paths[0], b"", wire::EPHEMERAL);
        let has_written =
            random.below(2) == 0 && session.call(op::CREATE2, &write)?.error == NODE_EXISTS;
        let timeout = Duration::from_millis(TIMEOUT_MS.unsigned_abs().into());
        let lifetime = if has_written && !context.is_mixed {
            timeout
        } else {
            MIN_LIFETIME
        };
        session.disconnect();
        Ok(SessionEnd::Silent(session.last_contact, lifetime))
    };
    match life() {
        // The session timeout is short: faults, and waiting for the observer, may have delayed the
        // pings.
        Err(error) => match error.downcast_ref() {
            Some(SessionExpired(silence)) if *silence > MIN_LIFETIME => Ok(SessionEnd::Unknown),
            _ => Err(error),
        },
        ending => ending,
    }
}

/// How a session has ended.
#[derive(Clone, Copy, Debug)]
enum SessionEnd {
    /// By a close request that was acknowledged.
    Closed,
    /// By a close request without a reply.
    Unknown,
    /// By sending nothing after this time. The session must then live for this long.
    Silent(Instant, Duration),
}

/// Checks that a node exists, unless its session may have expired since `last_contact`; `None` means now.
fn must_live(
    session: &mut Session,
    path: &str,
    owner: i64,
    last_contact: Option<Instant>,
) -> Result<()> {
    let stat = session.synced(|session| session.stat(path))?;
    ensure!(
        stat.is_some_and(|stat| stat.owner == owner)
            || last_contact.is_some_and(|last_contact| last_contact.elapsed() > MIN_LIFETIME),
        "{path} of the live session {owner:x} is {stat:?}"
    );
    Ok(())
}

/// Waits until an ephemeral node is deleted, and checks that this happens neither too early nor too
/// late.
fn await_end(
    context: &Context,
    observer: &mut Session,
    path: &str,
    ending: SessionEnd,
    random: &mut Random,
) -> Result<()> {
    let began = Instant::now();
    while observer.synced(|session| session.exists(path))? {
        ensure!(
            !matches!(ending, SessionEnd::Closed),
            "{path} is there after its session was closed"
        );
        ensure!(
            began.elapsed() < EXPIRY_TIMEOUT,
            "{path} is there {EXPIRY_TIMEOUT:?} after its session has ended: {ending:?}"
        );
        context.random_pause(random);
    }
    if let SessionEnd::Silent(since, lifetime) = ending {
        ensure!(
            since.elapsed() > lifetime,
            "{path} is gone {:?} after its session was heard, whose timeout is {TIMEOUT_MS} ms",
            since.elapsed()
        );
    }
    Ok(())
}
