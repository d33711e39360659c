//! `e2e reads`: tests with real processes whether a read on one server returns a write that
//! another server has acknowledged, in each `readMode`.
//!
//! With `quorum` and `leader` it always must. With `local` it may not, except after a `sync` or on
//! the server that acknowledged the write. One follower has slow links, so that it's usually
//! behind.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use roo_testkit::cluster::Cluster;
use roo_testkit::proxy::Proxy;
use roo_testkit::session::Session;

use crate::scenario::{Links, Scenario, step};

/// Arguments of `e2e reads`.
#[derive(Args, Debug)]
pub(crate) struct ReadsArgs {
    /// Number of writes in each mode; each is read on every server
    #[arg(long, default_value_t = 300)]
    rounds: u32,
    /// Delay of each chunk on the links of the slow follower, in ms
    #[arg(long, default_value_t = 5)]
    delay: u64,
}

/// The node that the test writes.
const PATH: &str = "/read";

/// How a read is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadKind {
    Plain,
    AfterSync,
}

/// The read modes, and whether plain reads must return the last write.
const MODES: [(&str, bool); 3] = [
    ("readMode=quorum", true),
    ("readMode=leader", true),
    ("readMode=local", false),
];

/// Runs the test.
pub(crate) fn run(arguments: &ReadsArgs) -> Result<()> {
    let scenario = Scenario::new().links(Links::Proxies).stopped();
    MODES.iter().try_for_each(|&(mode, must_see)| {
        scenario.run("reads", |it| {
            step(mode, || {
                let stale = in_mode(&mut it.cluster, mode, must_see, arguments)?;
                Ok(format!(
                    ", {} writes, {stale} stale reads",
                    arguments.rounds
                ))
            })
        })
    })
}

/// Tests one read mode. Returns the number of stale reads.
fn in_mode(
    cluster: &mut Cluster,
    mode: &str,
    must_see: bool,
    arguments: &ReadsArgs,
) -> Result<u32> {
    let delay = Duration::from_millis(arguments.delay);
    cluster.around(0).for_each(|proxy| proxy.slow(delay));
    cluster.launch(&[mode])?;
    cluster.await_ready()?;
    let addresses = cluster.addresses();
    let mut sessions = addresses
        .iter()
        .map(|address| Session::open(*address))
        .collect::<Result<Vec<_>>>()?;
    sessions[0].create(PATH, b"")?;
    for session in &mut sessions {
        session.sync()?;
    }
    let mut stale = 0;
    for round in 0..arguments.rounds {
        let value = round.to_string();
        let writer = usize::try_from(round)? % sessions.len();
        sessions[writer].set(PATH, value.as_bytes())?;
        for read in [ReadKind::Plain, ReadKind::AfterSync] {
            for (reader, session) in sessions.iter_mut().enumerate() {
                if read == ReadKind::AfterSync {
                    session.sync()?;
                }
                let seen = session.get(PATH)? == value.as_bytes();
                let must_see = must_see || read == ReadKind::AfterSync || reader == writer;
                ensure!(
                    seen || !must_see,
                    "round {round}: what server {} has acknowledged is not there at server {}, \
                     asked for {read:?}",
                    writer + 1,
                    reader + 1
                );
                stale += u32::from(!seen);
            }
        }
    }
    if !must_see {
        stale += left_behind(&mut sessions, cluster)?;
    }
    Ok(stale)
}

/// Interrupts the links of server 1, so that its reads must be stale, and returns their number.
/// This proves that the test can detect stale reads.
fn left_behind(sessions: &mut [Session], cluster: &Cluster) -> Result<u32> {
    cluster.around(0).for_each(Proxy::stall);
    sessions[1].set(PATH, b"unseen")?;
    let seen = sessions[0].get(PATH)?;
    cluster.around(0).for_each(Proxy::open);
    ensure!(
        seen != b"unseen",
        "server 1 shows what it cannot have heard of"
    );
    sessions[0].sync()?;
    let seen = sessions[0].get(PATH)?;
    ensure!(
        seen == b"unseen",
        "server 1 does not show it behind a sync: {seen:?}"
    );
    Ok(1)
}
