//! A server, a link or a disk really fails.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use roo_testkit::random::Random;
use roo_testkit::servers::pause;
use roo_testkit::wait::wait_until;

use super::Goal::{Elections, NoErrors, NoExpiry, PauseMs, SurvivorsUnaffected};
use super::Scenario;
use super::checks::check_log;
use super::clients::write_values;
use super::operator::{ALL, check_refusal, run_roo, serves_within, stop, wipe_all};
use crate::network::CLIENTS;
use crate::outages::load::SHORTEST_TIMEOUT_MS;
use crate::outages::trial::{MAX_PAUSE, Trial};
use crate::outages::verdict::Impact;

/// A failure that must be over within a second. It lasts for longer than `syncLimit`.
const FAILOVER: Scenario = Scenario {
    goals: &[PauseMs(1000), SurvivorsUnaffected, NoExpiry],
    session_ms: SHORTEST_TIMEOUT_MS,
    length: Duration::from_secs(13),
    ..Scenario::DEFAULT
};

/// A change of leader that leaves nothing to time out but sessions.
const IMMEDIATE: Scenario = Scenario {
    length: Duration::from_secs(6),
    is_precise: true,
    ..FAILOVER
};

const SLOW_FAILOVER: Scenario = Scenario {
    goals: &[Elections(1), NoExpiry],
    session_ms: 18_000,
    ..Scenario::DEFAULT
};

const CLEAN_STOPS: i64 = 15;

/// The server that is behind a firewall or needs a snapshot. With the highest id, it wins elections
/// among equals.
const LAST: u8 = 3;

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "transfer",
        description: "`roo leader transfer`",
        script: |trial| {
            let leader = trial.begin()?;
            let to = trial.cluster.others(leader)[0].to_string();
            run_roo(trial, leader, "leader transfer", &[&to]).map(drop)
        },
        goals: &[PauseMs(50), Elections(1), SurvivorsUnaffected, NoExpiry],
        is_in_apache: false,
        ..IMMEDIATE
    },
    Scenario {
        name: "sigterm",
        description: "the leader stops cleanly",
        script: stop_leader,
        goals: &[
            PauseMs(1000),
            Elections(1),
            SurvivorsUnaffected,
            NoErrors,
            NoExpiry,
        ],
        ..IMMEDIATE
    },
    Scenario {
        name: "kill",
        description: "the leader is killed",
        script: |trial| {
            let (leader, _) = trial.begin_leader_failure()?;
            trial.cluster.member_mut(leader).kill()
        },
        ..IMMEDIATE
    },
    Scenario {
        name: "kill-sync-300ms",
        description: "the leader is killed, and syncs take 0.3 s",
        script: |trial| kill_with_slow_syncs(trial, 300),
        ..SLOW_FAILOVER
    },
    Scenario {
        name: "kill-sync-1s",
        description: "the same with 1 s",
        script: |trial| kill_with_slow_syncs(trial, 1000),
        ..SLOW_FAILOVER
    },
    Scenario {
        name: "kill-sync-2s",
        description: "the same with 2 s",
        script: |trial| kill_with_slow_syncs(trial, 2000),
        ..SLOW_FAILOVER
    },
    Scenario {
        name: "dropped",
        description: "all of the leader's packets are dropped",
        script: |trial| {
            let (leader, mut others) = trial.begin_leader_failure()?;
            others.push(CLIENTS);
            trial.cluster.network.drop_between(&[leader], &others)
        },
        ..FAILOVER
    },
    Scenario {
        name: "sigstop",
        description: "the leader freezes",
        script: |trial| {
            let (leader, _) = trial.begin_leader_failure()?;
            trial.cluster.member(leader).freeze()
        },
        ..FAILOVER
    },
    Scenario {
        name: "cut-off",
        description: "the leader is cut off from the other servers",
        script: |trial| {
            let (leader, followers) = trial.begin_leader_failure()?;
            trial.cluster.network.drop_between(&[leader], &followers)
        },
        ..FAILOVER
    },
    Scenario {
        name: "cannot-send",
        description: "the leader can't send to the other servers",
        script: |trial| {
            let (leader, followers) = trial.begin_leader_failure()?;
            trial.cluster.network.drop_packets(&[leader], &followers)
        },
        ..FAILOVER
    },
    Scenario {
        name: "cannot-receive",
        description: "the leader can't receive from the other servers",
        script: |trial| {
            let (leader, followers) = trial.begin_leader_failure()?;
            trial.cluster.network.drop_packets(&followers, &[leader])
        },
        ..FAILOVER
    },
    Scenario {
        name: "follower-cut-off",
        description: "a follower is cut off from the leader",
        script: |trial| {
            let leader = trial.begin()?;
            trial.victims = vec![trial.cluster.others(leader)[0]];
            trial
                .cluster
                .network
                .drop_between(&[leader], &trial.victims)
        },
        goals: &[PauseMs(1000), Elections(0), SurvivorsUnaffected, NoExpiry],
        ..FAILOVER
    },
    Scenario {
        name: "firewall",
        description: "the leader is killed while a follower accepts no connections from servers",
        script: firewall,
        goals: &[PauseMs(3000), NoExpiry],
        ..FAILOVER
    },
    Scenario {
        name: "star",
        description: "five servers only meet at one follower",
        script: |trial| {
            let leader = trial.begin()?;
            let others = trial.cluster.others(trial.cluster.others(leader)[0]);
            trial.cluster.network.drop_packets(&others, &others)
        },
        goals: &[PauseMs(3000), NoExpiry],
        servers: 5,
        ..FAILOVER
    },
    Scenario {
        name: "frozen-target",
        description: "a transfer to a server that has just frozen",
        script: frozen_target,
        // Sessions may expire: a frozen follower may have answered a ping that it never reports.
        goals: &[PauseMs(1000), Elections(0), SurvivorsUnaffected],
        is_in_apache: false,
        ..FAILOVER
    },
    Scenario {
        name: "slow-snapshot",
        description: "the quorum needs a snapshot that takes longer than `initLimit`",
        script: slow_snapshot,
        goals: &[NoExpiry],
        ..FAILOVER
    },
    Scenario {
        name: "two-snapshots",
        description: "the quorum needs a snapshot while a slow server receives another",
        script: two_snapshots,
        goals: &[PauseMs(1000), Elections(0), NoExpiry],
        servers: 5,
        ..FAILOVER
    },
    Scenario {
        name: "catch-up-sync-1s",
        description: "the quorum needs a server that must start and catch up, and syncs take 1 s",
        script: catch_up_with_slow_syncs,
        goals: &[NoExpiry],
        session_ms: 30_000,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "snapshot-sync-1s",
        description: "the same, and that server needs a snapshot",
        script: catch_up_with_slow_syncs,
        settings: &["snapshotSizeFactor=-1"],
        // The starting server syncs the files that it has loaded, and its directory after the snapshot.
        may_be_slower: true,
        goals: &[NoExpiry, PauseMs(11_000)],
        session_ms: 30_000,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "first-start-sync-1s",
        description: "all servers start on empty directories, and syncs take 1 s",
        script: first_start_with_slow_syncs,
        // The first session also waits for two syncs of the key of its password, which Apache lacks.
        may_be_slower: true,
        goals: &[PauseMs(14_000)],
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "clean-stops",
        description: "15 times, the leader stops cleanly and starts again",
        script: clean_stops,
        goals: &[PauseMs(1000), Elections(CLEAN_STOPS), NoExpiry],
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "disk-hangs",
        description: "the leader's disk hangs",
        script: |trial| {
            let leader = trial.begin()?;
            trial.cluster.stall_syncs(&[leader])
        },
        length: Duration::from_secs(20),
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "disk-backlog",
        description: "the leader's disk hangs while 400 MB are written",
        script: |trial| disk_hangs(trial, 1_000),
        settings: &["memoryLimitBytes=4000000000"],
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "backlog-full",
        description: "the same with little memory",
        script: |trial| disk_hangs(trial, 200),
        settings: super::clients::SMALL_MEMORY,
        is_in_apache: false,
        goals: &[Elections(1), SurvivorsUnaffected, NoExpiry],
        ..FAILOVER
    },
];

fn stop_leader(trial: &mut Trial) -> Result<()> {
    let (leader, _) = trial.begin_leader_failure()?;
    stop(trial, &[leader])?;
    trial.end()?;
    if trial.is_ours() {
        check_log(trial, leader, &["handed over leadership"]);
        // The next leader has nobody to hand over to.
        let next = trial.cluster.await_leader()?;
        stop(trial, &[next])?;
        check_log(trial, next, &["is stepping down: it is shutting down"]);
        check_log(trial, next, &["in sync aren't a quorum"]);
    }
    Ok(())
}

fn kill_with_slow_syncs(trial: &mut Trial, ms: u64) -> Result<()> {
    let (leader, followers) = trial.begin_leader_failure()?;
    // Otherwise, it would be a matter of chance whether the election waits for a sync of the log.
    let suspension = trial.load.suspend();
    trial.cluster.slow_syncs(&followers, ms..=ms)?;
    trial.cluster.member_mut(leader).kill()?;
    drop(suspension);
    let killed = Instant::now();
    if trial.cluster.leader_within(&followers, MAX_PAUSE).is_some() {
        trial.note(format!(
            "a leader after {:.1} s",
            killed.elapsed().as_secs_f64()
        ));
    }
    Ok(())
}

fn clean_stops(trial: &mut Trial) -> Result<()> {
    let mut leader = trial.begin()?;
    for _ in 0..CLEAN_STOPS {
        trial.cluster.member_mut(leader).stop()?;
        trial.cluster.await_leader()?;
        trial.cluster.start(leader)?;
        pause(Duration::from_secs(1));
        leader = trial.cluster.await_leader()?;
    }
    Ok(())
}

fn firewall(trial: &mut Trial) -> Result<()> {
    // The restart ends the connections that the other servers have already opened.
    let cluster = &mut trial.cluster;
    cluster.member_mut(LAST).kill()?;
    cluster.await_leader()?;
    cluster
        .network
        .drop_new_connections(&cluster.others(LAST), LAST)?;
    cluster.start(LAST)?;
    let (leader, _) = trial.begin_leader_failure()?;
    // Only if all servers have the same history does the one behind the firewall get the votes.
    let _suspension = trial.load.suspend();
    trial.cluster.member_mut(leader).kill()
}

fn frozen_target(trial: &mut Trial) -> Result<()> {
    let leader = trial.begin()?;
    let follower = trial.cluster.others(leader)[0];
    trial.victims = vec![follower];
    trial.cluster.member(follower).freeze()?;
    // It "doesn't respond" or "didn't respond", depending on when the leader notices.
    let refusal = format!("cannot transfer leadership: server {follower} d");
    check_refusal(
        trial,
        leader,
        &format!("leader transfer {follower}"),
        &refusal,
    )
}

/// Kills [`LAST`], and creates more nodes than a leader keeps writes in memory. Their data can't be
/// compressed.
fn leave_last_behind(trial: &mut Trial, node_bytes: usize) -> Result<()> {
    trial.session(LAST)?.close()?;
    trial.cluster.member_mut(LAST).kill()?;
    let leader = trial.cluster.await_leader()?;
    let mut session = trial.session(leader)?;
    let mut random = Random::new(1);
    for node in 0..650 {
        let data = (0..node_bytes).map(|_| random.below(256).to_le_bytes()[0]);
        session.create(&format!("/data-{node}"), &data.collect::<Vec<u8>>())?;
    }
    session.close()?;
    Ok(())
}

fn catch_up_with_slow_syncs(trial: &mut Trial) -> Result<()> {
    leave_last_behind(trial, 4000)?;
    let leader = trial.begin()?;
    trial.victims = vec![leader, LAST];
    let survivors = trial.cluster.others(leader);
    trial.cluster.slow_syncs(&survivors, 1000..=1000)?;
    trial.cluster.member_mut(leader).kill()?;
    trial.cluster.start(LAST)
}

/// The pause is the time from the start to the first write, which opens a session.
fn first_start_with_slow_syncs(trial: &mut Trial) -> Result<()> {
    wipe_all(trial)?;
    trial.cluster.slow_syncs(ALL, 1000..=1000)?;
    let began = Instant::now();
    ALL.iter().try_for_each(|id| trial.cluster.start(*id))?;
    let mut seen = Impact::default();
    let leader = trial.cluster.leader_within(ALL, MAX_PAUSE);
    let session = leader.map(|id| trial.session(id)).transpose()?;
    seen.pause_ms = began.elapsed().as_millis().try_into()?;
    match session {
        Some(mut session) => seen.elections = session.set("/", b"")? >> 32,
        None => trial.outcome.is_unavailable = true,
    }
    trial.outcome.clients = Some(seen);
    Ok(())
}

fn slow_snapshot(trial: &mut Trial) -> Result<()> {
    leave_last_behind(trial, 40_000)?;
    let leader = trial.begin()?;
    trial.victims = trial.cluster.others(leader);
    trial.cluster.network.throttle(&[leader], &[LAST])?;
    trial.cluster.member_mut(trial.victims[0]).kill()?;
    trial.cluster.start(LAST)
}

fn two_snapshots(trial: &mut Trial) -> Result<()> {
    let (slow, fast) = (LAST, 4);
    trial.session(fast)?.close()?;
    trial.cluster.member_mut(fast).kill()?;
    trial.cluster.await_leader()?;
    leave_last_behind(trial, 40_000)?;
    let leader = trial.begin()?;
    let follower = trial.cluster.others(leader)[0];
    trial.victims = vec![follower, slow, fast];
    trial.cluster.network.throttle(&[leader], &[slow])?;
    trial.cluster.start(slow)?;
    wait_until("the slow snapshot has begun", || {
        Ok(trial.cluster.network.throttled_packets(slow)? > 200)
    })?;
    trial.cluster.start(fast)?;
    let has_joined = serves_within(trial, fast, Duration::from_secs(10));
    trial.require(has_joined, "the second server doesn't join within 10 s");
    trial.cluster.member_mut(follower).kill()
}

fn disk_hangs(trial: &mut Trial, max_growth_mb: u64) -> Result<()> {
    let (leader, followers) = trial.begin_leader_failure()?;
    let before = trial.peak_memory(leader)?;
    trial.cluster.stall_syncs(&[leader])?;
    if trial.is_ours() {
        let is_reported = is_reported_within(trial, followers[0], Duration::from_secs(2))?;
        trial.require(is_reported, "`roo status` doesn't report it within 2 s");
    }
    write_values(
        trial,
        followers[0],
        400,
        1_000_000,
        Duration::from_millis(30),
    )?;
    let growth = trial.peak_memory(leader)?.saturating_sub(before);
    trial.require(growth <= max_growth_mb, "the writes pile up");
    trial.note(format!("the leader grows by {growth} MB"));
    Ok(())
}

/// Whether `roo status` soon says that the ensemble can't tolerate another failure.
fn is_reported_within(trial: &Trial, server: u8, limit: Duration) -> Result<bool> {
    let began = Instant::now();
    while began.elapsed() < limit {
        let (_, output) = trial.status(&[server], &["--json"])?;
        let status: serde_json::Value = serde_json::from_str(&output)
            .context("cannot parse the output of `roo status --json`")?;
        if status["may_fail"] == 0 {
            return Ok(began.elapsed() <= limit);
        }
        pause(Duration::from_millis(100));
    }
    Ok(false)
}
