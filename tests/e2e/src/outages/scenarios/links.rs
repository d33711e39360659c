//! One server's link to the leader is slower than the writers, has a hiccup, or loses one of its
//! connections. Or that server's disk is slower than the writers.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use roo_testkit::servers::pause;
use roo_testkit::wait::{WAIT_TIMEOUT, Wait};
use roo_testkit::wire::{self, op};

use super::Goal::{Elections, NoExpiry, PauseMs};
use super::Scenario;
use crate::network::delay::{self, Delay};
use crate::outages::backlog::Readers;
use crate::outages::cluster::IsolatedCluster;
use crate::outages::trial::{MAX_PAUSE, Trial};

const WORDS: &str = "4lw.commands.whitelist=*";

/// A backlog of 40 MB fits into no queue of such a server.
const LITTLE_MEMORY: &str = "memoryLimitBytes=134217728";

/// With the usual `syncLimit`, the slow server would stop serving once its data is 30 s old.
const FAR_BEHIND: &[&str] = &[WORDS, LITTLE_MEMORY, "syncLimit=45"];

/// The goals for the slow server: how long a client may get no reply to its reads, and how soon the
/// server must notice that the leader hangs.
const MAX_READ_GAP: Duration = Duration::from_secs(1);
const MAX_DETECTION: Duration = Duration::from_secs(1);

/// `syncLimit`, and time to connect again.
const MAX_RECONNECTION: Duration = Duration::from_secs(15);

/// How long the readers run before and after a hiccup.
const SETTLING: Duration = Duration::from_secs(5);

/// How soon a follower with a slow disk must turn its clients away: its queues fill, and then its lag
/// grows to `syncLimit`.
const MAX_STALENESS: Duration = Duration::from_secs(25);

const VOTER: Scenario = Scenario {
    settings: &[WORDS],
    ..Scenario::HARMLESS
};

const OBSERVER: Scenario = Scenario {
    servers: 4,
    has_observer: true,
    ..VOTER
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "observer-lags",
        description: "an observer is behind 8 Mbit/s, and a client writes 30 MB at 2 MB/s",
        script: |trial| lag(trial, 30),
        ..OBSERVER
    },
    Scenario {
        name: "voter-lags",
        description: "the same with a follower",
        script: |trial| lag(trial, 30),
        ..VOTER
    },
    Scenario {
        name: "observer-lags-far",
        description: "the client writes 80 MB, syncLimit is 90 s, and RooKeeper's memory limit is 128 MiB",
        script: |trial| lag(trial, 80),
        settings: FAR_BEHIND,
        ..OBSERVER
    },
    Scenario {
        name: "voter-lags-far",
        description: "the same with a follower",
        script: |trial| lag(trial, 80),
        settings: FAR_BEHIND,
        ..VOTER
    },
    Scenario {
        name: "observer-lags-lossy",
        description: "the client writes 30 MB, and the link also has 50 ms of delay and 0.5 % of loss each way",
        script: lag_with_loss,
        ..OBSERVER
    },
    Scenario {
        name: "voter-lags-lossy",
        description: "the same with a follower",
        script: lag_with_loss,
        ..VOTER
    },
    Scenario {
        name: "observer-lags-sigstop",
        description: "the leader freezes while the observer is 6 MB behind",
        script: freeze_leader,
        goals: &[Elections(1), NoExpiry],
        session_ms: 30_000,
        ..OBSERVER
    },
    Scenario {
        name: "voter-lags-sigstop",
        description: "the same with a follower, which the next leader needs for its quorum",
        script: freeze_leader,
        goals: &[NoExpiry],
        session_ms: 30_000,
        ..VOTER
    },
    Scenario {
        name: "congested-sigstop",
        description: "the leader of five freezes while a follower's writes fill that follower's link",
        script: freeze_beside_congestion,
        goals: &[PauseMs(1000), Elections(1), NoExpiry],
        servers: 5,
        session_ms: 30_000,
        ..VOTER
    },
    Scenario {
        name: "observer-latency-jumps",
        description: "an observer's round trip goes from 50 ms to 1.5 s for 12 s",
        script: |trial| {
            hiccup(trial, 25, |_, _, delay| {
                delay.change(750);
                pause(Duration::from_secs(12));
                delay.change(25);
                Ok(())
            })
        },
        ..OBSERVER
    },
    Scenario {
        name: "observer-loses-packets",
        description: "an observer with a round trip of 600 ms gets no packets for 2 s",
        script: |trial| {
            hiccup(trial, 300, |cluster, observer, _| {
                let others = cluster.others(observer);
                cluster.network.drop_packets(&others, &[observer])?;
                pause(Duration::from_secs(2));
                cluster.network.heal()
            })
        },
        ..OBSERVER
    },
    Scenario {
        name: "follower-disk-lags",
        description: "clients write 8 MB/s, and a follower's syncs take 3 s",
        script: outpace_disk,
        goals: &[Elections(0), NoExpiry],
        settings: &[WORDS, LITTLE_MEMORY],
        is_in_apache: false,
        ..VOTER
    },
    Scenario {
        name: "data-dropped",
        description: "the TCP connection that carries a follower's proposals loses all packets",
        script: |trial| drop_connection(trial, 0),
        session_ms: 30_000,
        ..VOTER
    },
    Scenario {
        name: "heartbeats-dropped",
        description: "the same for its heartbeats; Apache ZooKeeper has one connection for both",
        script: |trial| drop_connection(trial, 1),
        session_ms: 30_000,
        ..VOTER
    },
];

/// The observer if there is one, or else a follower.
fn slow_server(trial: &mut Trial) -> Result<u8> {
    let (leader, last) = (trial.cluster.await_leader()?, trial.scenario.servers);
    Ok(if leader == last { last - 1 } else { last })
}

/// Starts the usual clients at all servers but the slow one. Returns that server and the leader.
fn begin(trial: &mut Trial) -> Result<(u8, u8)> {
    let slow = slow_server(trial)?;
    trial.cluster.network.set_throttled_rate(8_000)?;
    let leader = trial.begin_at(&trial.cluster.others(slow))?;
    trial.cluster.throttle_links_of(slow)?;
    Ok((slow, leader))
}

fn lag(trial: &mut Trial, megabytes: u32) -> Result<()> {
    let (slow, leader) = begin(trial)?;
    let cluster = &trial.cluster;
    let ports = cluster.link_ports(slow, leader)?;
    let searches = cluster.counter(slow, "looking_count").ok();
    let snapshots = cluster.counter(leader, "snap_count")?;
    let readers = Readers::start(cluster, slow)?;

    cluster.write_burst(leader, megabytes)?;
    let written = Instant::now();
    let has_caught_up = cluster.catches_up(slow, leader, WAIT_TIMEOUT)?;
    let lag = written.elapsed().as_secs_f64();

    let reads = readers.finish()?;
    let has_link = cluster.has_ports(slow, leader, &ports)?
        && cluster.counter(slow, "looking_count").ok() == searches;
    let used_log = cluster.counter(leader, "snap_count")? == snapshots;
    let is_prompt = reads.longest_gap <= trial.timeout(MAX_READ_GAP);
    // The link needs half a second for each megabyte after the writer has finished.
    let had_backlog = !has_link || trial.scenario.is_sample || lag >= f64::from(megabytes) * 0.4;
    trial.require(had_backlog, "the writer was too slow to build the backlog");
    trial.require(has_caught_up, "the server doesn't catch up");
    trial.require(has_link, "the link is closed");
    trial.require(used_log, "the server needs a snapshot");
    trial.require(is_prompt, "reads stop");
    let gap = reads.longest_gap.as_secs_f64();
    trial.note(format!("at most {gap:.1} s between reads"));
    trial.note(format!("the last write arrives after {lag:.0} s"));
    trial.dropped += reads.dropped;
    trial.load.observations().expired += reads.expired;
    Ok(())
}

fn lag_with_loss(trial: &mut Trial) -> Result<()> {
    let slow = slow_server(trial)?;
    let _delay = delay::start_for(&trial.cluster.network, &[slow], 50, 5)?;
    lag(trial, 30)?;
    trial.end()
}

fn freeze_leader(trial: &mut Trial) -> Result<()> {
    let (slow, leader) = begin(trial)?;
    trial.victims = vec![leader];
    let cluster = &trial.cluster;
    let before = cluster.counter(slow, "looking_count")?;
    // Apache ZooKeeper reports no counters while it has no leader.
    let has_noticed = || cluster.counter(slow, "looking_count").ok() != Some(before);
    cluster.write_burst(leader, 12)?;
    let is_early = has_noticed();
    cluster.member(leader).freeze()?;
    let frozen = Instant::now();
    let wait = Wait::at_most(trial.timeout(MAX_PAUSE)).every_ms(50);
    wait.until("the slow server looks for a leader", || Ok(has_noticed()))?;
    let took = frozen.elapsed();
    trial.require(!is_early, "the link is closed before the leader freezes");
    trial.require(
        took <= trial.timeout(MAX_DETECTION),
        "the slow server notices late",
    );
    trial.note(format!("noticed after {:.1} s", took.as_secs_f64()));
    Ok(())
}

fn freeze_beside_congestion(trial: &mut Trial) -> Result<()> {
    let slow = slow_server(trial)?;
    trial.cluster.network.set_throttled_rate(1_000)?;
    let leader = trial.begin_at(&trial.cluster.others(slow))?;
    trial.victims = vec![leader, slow];
    let mut session = trial.session(slow)?;
    session.ensure_node("/large")?;
    // The router has one queue for each receiver, which only this follower's packets enter.
    trial.cluster.network.throttle(&[slow], &[leader])?;
    session.send(1, op::SET_DATA, &wire::set("/large", &vec![1; 900_000]))?;
    pause(Duration::from_secs(2));
    trial.cluster.member(leader).freeze()
}

/// Delays an observer's packets by `delay_ms` each way, and causes a fault while its clients read.
fn hiccup(
    trial: &mut Trial,
    delay_ms: u64,
    fault: fn(&IsolatedCluster, u8, &Delay) -> Result<()>,
) -> Result<()> {
    let observer = slow_server(trial)?;
    let delay = delay::start_for(&trial.cluster.network, &[observer], delay_ms, 0)?;
    trial.begin_at(&trial.cluster.others(observer))?;
    let cluster = &trial.cluster;
    let readers = Readers::start(cluster, observer)?;
    let searches = cluster.counter(observer, "looking_count").ok();
    pause(SETTLING);
    fault(cluster, observer, &delay)?;
    pause(SETTLING);
    let has_link = cluster.counter(observer, "looking_count").ok() == searches;
    let reads = readers.finish()?;
    trial.require(has_link, "the link is closed");
    // A lease lasts for two thirds of a session's timeout, which the fault can exceed.
    trial.dropped += reads.dropped - reads.dropped_short;
    if reads.dropped_short > 0 {
        trial.note("the session of 6 s is disconnected");
    }
    let gap = reads.longest_gap.as_secs_f64();
    trial.note(format!("at most {gap:.1} s between reads"));
    trial.load.observations().expired += reads.expired;
    trial.end()
}

/// The follower must turn its clients away, and take clients again when it has caught up.
fn outpace_disk(trial: &mut Trial) -> Result<()> {
    let slow = slow_server(trial)?;
    let leader = trial.begin_at(&trial.cluster.others(slow))?;
    let cluster = &trial.cluster;
    let readers = Readers::start(cluster, slow)?;
    cluster.slow_syncs(&[slow], 3000..=3000)?;
    let began = Instant::now();
    let dropped_after = thread::scope(|scope| {
        let writers = [(); 4].map(|()| scope.spawn(|| cluster.write_burst(leader, 50)));
        let wait = Wait::at_most(trial.timeout(MAX_STALENESS)).every_ms(200);
        let dropped = wait.until("the clients are dropped", || Ok(readers.are_dropped()));
        let dropped_after = dropped.map(|()| began.elapsed()).ok();
        for writer in writers {
            writer
                .join()
                .map_err(|_| anyhow!("a writer has panicked"))??;
        }
        anyhow::Ok(dropped_after)
    })?;
    cluster.heal()?;
    let has_caught_up = cluster.catches_up(slow, leader, WAIT_TIMEOUT)?;
    trial.session(slow)?.close()?;
    // They know no other server, so their sessions may have expired.
    readers.finish()?;
    trial.require(has_caught_up, "the follower doesn't catch up");
    trial.require(dropped_after.is_some(), "its clients keep reading old data");
    let seconds = dropped_after.unwrap_or_default().as_secs();
    trial.note(format!("its clients are turned away after {seconds} s"));
    Ok(())
}

/// Drops the packets of one connection of a link. `rank` counts from the busiest one.
fn drop_connection(trial: &mut Trial, rank: usize) -> Result<()> {
    let leader = trial.begin()?;
    let follower = slow_server(trial)?;
    trial.victims = vec![follower];
    let (cluster, limit) = (&trial.cluster, trial.timeout(MAX_PAUSE));
    let ports = cluster.link_ports(follower, leader)?;
    let port = ports[rank.min(ports.len() - 1)];
    cluster.network.drop_connection(follower, port, leader)?;
    let began = Instant::now();
    let is_closed = || Ok(!cluster.has_ports(follower, leader, &[port])?);
    let closed = Wait::at_most(limit)
        .every_ms(200)
        .until("it's closed", is_closed);
    let is_back = cluster.catches_up(follower, leader, limit)?;
    let took = began.elapsed();
    let is_prompt = is_back && took <= trial.timeout(MAX_RECONNECTION);
    let has_both = !trial.is_ours() || ports.len() == 2;
    trial.require(has_both, "the link doesn't have two connections");
    trial.require(closed.is_ok(), "the dead connection stays open");
    trial.require(is_prompt, "the follower returns late");
    trial.note(format!("a new link after {:.1} s", took.as_secs_f64()));
    Ok(())
}
