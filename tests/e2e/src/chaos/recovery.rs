//! Measures how a follower of a large ensemble recovers, with its old data and with an empty
//! directory, and how much this slows down writes at the leader.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use roo_testkit::cluster::Cluster;
use roo_testkit::random::Random;
use roo_testkit::servers::{pause, roo_binary, status_of};
use roo_testkit::session::Session;
use roo_testkit::wait::wait_until;
use roo_testkit::wire;
use roo_testkit::wire::op;

use super::workers::TIMEOUT_MS;
use crate::scenario::roles::{self, Roles};

/// ZooKeeper's sample configuration, but with enough time for a large snapshot.
const LINES: &[&str] = &["initLimit=60", "syncLimit=5", "preAllocSize=65536"];

/// Writes made while the follower is down.
const MISSED: u64 = 10_000;

/// Sessions that write to the leader, each with one request at a time.
const WRITERS: usize = 4;

/// How long writes are measured without a recovery, and the minimum with one.
const WINDOW: Duration = Duration::from_secs(10);

const NODE: &str = "/recovery";

/// Runs the measurements and prints the results.
pub(super) fn measure(dir: &Path, nodes: u64, seed: u64) -> Result<()> {
    let random = &mut Random::new(seed);
    let cluster = &mut Cluster::builder(dir).settings(LINES).prepare()?;
    cluster.launch(&[])?;
    let Roles { leader, followers } = roles::await_complete(cluster)?;
    let (address, follower) = (cluster[leader].address(), followers[0]);
    fill(address, nodes)?;
    Session::reconnecting(vec![address], TIMEOUT_MS, random.branch()).ensure_node(NODE)?;
    println!("{nodes} znodes of 100 bytes; {}", memory(cluster)?);
    let (summary, usual_p99) = under_load(address, random, |_| {
        pause(WINDOW);
        Ok(())
    })?;
    println!("normal: {summary}");

    cluster[follower].kill()?;
    under_load(address, random, |count| {
        wait_until("the follower has missed enough", || {
            Ok(count.load(Ordering::SeqCst) >= MISSED)
        })
    })?;
    recover(cluster, follower, random, usual_p99, "restarted")?;

    cluster[follower].kill()?;
    cluster[follower].wipe()?;
    recover(cluster, follower, random, usual_p99, "emptied")
}

fn fill(address: SocketAddr, nodes: u64) -> Result<()> {
    let status = Command::new(roo_binary())
        .args(["bench", "fill", "--servers", &address.to_string()])
        .args(["-n", &nodes.to_string(), "--value-size", "100"])
        .args(["--connections", "8", "--depth", "64"])
        .status()?;
    ensure!(status.success(), "roo bench fill: {status}");
    Ok(())
}

/// Starts a server and measures writes until a while after it serves.
fn recover(
    cluster: &mut Cluster,
    server: usize,
    random: &mut Random,
    usual_p99: Duration,
    what: &str,
) -> Result<()> {
    let leader = roles::await_leader(cluster)?;
    let mut back = Duration::ZERO;
    let (summary, p99) = under_load(cluster[leader].address(), random, |_| {
        let began = Instant::now();
        cluster[server].restart()?;
        roles::await_complete(cluster)?;
        back = began.elapsed();
        pause(WINDOW.saturating_sub(back));
        Ok(())
    })?;
    let log = cluster[server].output_since_restart();
    let has_snapshot = log.contains("the leader's snapshot is installed");
    println!(
        "{what}: back by {} after {back:.1?}; meanwhile {summary}: p99 {:.1} times the normal one; {}",
        if has_snapshot { "SNAP" } else { "DIFF" },
        p99.div_duration_f64(usual_p99),
        memory(cluster)?
    );
    Ok(())
}

/// The servers' resident memory in MiB.
fn memory(cluster: &Cluster) -> Result<String> {
    let mut text = "RSS (peak) MB:".to_owned();
    for server in 0..cluster.size() {
        let pid = cluster[server].running()?.pid();
        let status = status_of(pid)?;
        let [now, peak] = [status.resident_bytes, status.peak_resident_bytes];
        text.push_str(&format!(" {} ({})", now >> 20, peak >> 20));
    }
    Ok(text)
}

/// Runs `act`, which gets the number of writes so far, while sessions write to one server. Returns
/// a summary of their latencies, and the 99th percentile.
fn under_load(
    address: SocketAddr,
    random: &mut Random,
    act: impl FnOnce(&AtomicU64) -> Result<()>,
) -> Result<(String, Duration)> {
    let (is_over, count, began) = (&AtomicBool::new(false), &AtomicU64::new(0), Instant::now());
    let write = |mut session: Session| {
        let mut times = Vec::new();
        while !is_over.load(Ordering::SeqCst) {
            let began = Instant::now();
            let reply = session.try_call(op::SET_DATA, &wire::set(NODE, b"x"))?;
            let error = reply.map(|reply| reply.error);
            ensure!(error == Some(0), "a write gets the error {error:?}");
            times.push(began.elapsed());
            count.fetch_add(1, Ordering::SeqCst);
        }
        session.close().map(|()| times)
    };
    let mut times = Vec::new();
    thread::scope(|scope| {
        let threads = [(); WRITERS].map(|()| {
            let session = Session::reconnecting(vec![address], TIMEOUT_MS, random.branch());
            scope.spawn(move || write(session))
        });
        let acted = act(count);
        is_over.store(true, Ordering::SeqCst);
        for thread in threads {
            times.extend(thread.join().map_err(|_| anyhow!("a writer panicked"))??);
        }
        acted
    })?;
    times.sort();
    let max = times.last().context("nothing was written")?;
    let [median, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
    let rate = times.len() as f64 / began.elapsed().as_secs_f64();
    let summary = format!("{rate:.0} writes/s, median {median:.2?}, p99 {p99:.2?}, max {max:.1?}");
    Ok((summary, p99))
}
