//! Nothing is broken, but it looks so to heartbeats, leases or the watch on the leader's disk.

use std::time::Duration;

use anyhow::{Context, Result};
use roo_testkit::random::Random;
use roo_testkit::servers::pause;
use roo_testkit::wire::{self, op};

use super::Goal::{NoExpiry, PauseMs, SurvivorsUnaffected};
use super::Scenario;
use super::clients::write_values;
use crate::outages::load::Role;
use crate::outages::trial::Trial;

const ALL: &[u8] = &[1, 2, 3];

/// Nobody can tell this from a leader that has failed, so there may be an election.
const SILENT_LEADER: Scenario = Scenario {
    goals: &[SurvivorsUnaffected, NoExpiry],
    ..Scenario::DEFAULT
};

/// The number of phases in a random schedule.
const PHASES: usize = 10;

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "slow-syncs",
        description: "for two minutes, every sync on every server takes 0 to 2 s",
        script: |trial| {
            trial.begin()?;
            trial.cluster.slow_syncs(ALL, 0..=2000)
        },
        session_ms: 18_000,
        length: Duration::from_secs(120),
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "slow-leader-disk",
        description: "only the leader's syncs take 1.5 s",
        script: |trial| {
            let leader = trial.begin()?;
            trial.cluster.slow_syncs(&[leader], 1500..=1500)
        },
        length: Duration::from_secs(10),
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "disks-stall",
        description: "all disks hang for 4 s",
        script: |trial| {
            trial.begin()?;
            trial.cluster.stall_syncs(ALL)?;
            pause(Duration::from_secs(4));
            trial.cluster.heal()
        },
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "all-pause",
        description: "all servers pause for 4 s",
        script: |trial| {
            trial.begin()?;
            trial.cluster.pause(ALL, Duration::from_secs(4))
        },
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "follower-pauses",
        description: "a follower pauses for 4 s",
        script: |trial| {
            let leader = trial.begin()?;
            trial
                .cluster
                .pause(&trial.cluster.others(leader)[..1], Duration::from_secs(4))
        },
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "followers-pause",
        description: "both followers pause for 4 s",
        script: |trial| {
            let leader = trial.begin()?;
            trial
                .cluster
                .pause(&trial.cluster.others(leader), Duration::from_secs(4))
        },
        ..SILENT_LEADER
    },
    Scenario {
        name: "leader-pauses",
        description: "the leader pauses for 4 s",
        script: |trial| {
            let leader = trial.begin()?;
            trial.cluster.pause(&[leader], Duration::from_secs(4))
        },
        ..SILENT_LEADER
    },
    Scenario {
        name: "costly-election",
        description: "the leader pauses for 1 s, and syncs take 0.5 s",
        script: |trial| {
            let leader = trial.begin()?;
            trial.cluster.slow_syncs(ALL, 500..=500)?;
            pause(Duration::from_secs(4));
            trial.cluster.pause(&[leader], Duration::from_secs(1))
        },
        // The pause may begin at any point of a sync.
        may_be_slower: true,
        ..SILENT_LEADER
    },
    Scenario {
        name: "cpu-quota",
        description: "each server runs for only 20 ms in every 100 ms",
        script: |trial| {
            trial.begin()?;
            trial
                .cluster
                .limit_cpu(&[(1, 20), (2, 20), (3, 20)], Duration::from_secs(8))
        },
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "slow-links",
        description: "five writes of 1 MB over links of 8 Mbit/s",
        script: |trial| {
            let leader = trial.begin()?;
            trial.cluster.network.throttle(ALL, ALL)?;
            write_values(trial, leader, 5, 1_000_000, Duration::from_secs(1))
        },
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "very-slow-links",
        description: "writes of 20 KB at the leader and a follower, over links of 128 kbit/s",
        script: |trial| {
            trial.cluster.network.set_throttled_rate(128)?;
            let leader = trial.begin()?;
            trial.cluster.network.throttle(ALL, ALL)?;
            for server in [leader, trial.cluster.others(leader)[0]] {
                write_values(trial, server, 2, 20_000, Duration::from_secs(1))?;
            }
            Ok(())
        },
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "sudden-write",
        description: "a follower's client writes 100 KB over idle links of 128 kbit/s",
        script: write_suddenly,
        settings: &["4lw.commands.whitelist=*"],
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "growing-backlog",
        description: "a write of 16 KB is followed by more than links of 128 kbit/s can carry",
        script: |trial| {
            let leader = trial.begin()?;
            build_backlog(trial, leader, &[&[16_000][..], &[900; 39]].concat())
        },
        // Ten heartbeats a second take a noticeable part of such a link.
        may_be_slower: true,
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "long-backlog",
        description: "a follower's writes gradually grow to over twice what links of 128 kbit/s carry",
        script: |trial| {
            let leader = trial.begin()?;
            // After a sudden burst, it's a matter of chance whether either server drops clients.
            let sizes = Vec::from_iter((0..128).map(|step| 500 + 12 * step));
            build_backlog(trial, trial.cluster.others(leader)[0], &sizes)
        },
        session_ms: 40_000,
        // TCP's stalls decide the longest gap: Apache's own varies from 2 to 7 s.
        may_be_slower: true,
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "latency-jumps",
        description: "the round trip between servers suddenly takes 600 ms",
        script: |trial| {
            trial.delay_packets(0)?;
            trial.begin()?;
            trial.delay_packets(300)
        },
        length: Duration::from_secs(8),
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "latency-jumps-far",
        description: "the same with 1.2 s",
        script: |trial| {
            trial.delay_packets(0)?;
            trial.begin()?;
            trial.delay_packets(600)
        },
        length: Duration::from_secs(12),
        // Each client writes at most once per round trip.
        may_be_slower: true,
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "latency-grows",
        description: "the round trip between servers grows to more than half of `syncLimit`",
        script: |trial| {
            trial.delay_packets(0)?;
            trial.begin()?;
            for ms in (100..=1100).step_by(100) {
                trial.delay_packets(ms)?;
                pause(Duration::from_secs(1));
            }
            pause(Duration::from_secs(8));
            trial.delay_packets(0)
        },
        settings: &["syncLimit=2"],
        session_ms: 30_000,
        // Each client writes at most once per round trip of 2.2 s, so the longest gap depends on
        // how their writes happen to interleave.
        may_be_slower: true,
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "links-flap",
        description: "all links between servers are down for 2 s",
        script: |trial| {
            trial.begin()?;
            trial.cluster.network.drop_packets(ALL, ALL)?;
            pause(Duration::from_secs(2));
            trial.cluster.heal()
        },
        ..SILENT_LEADER
    },
    Scenario {
        name: "slow-restart",
        description: "all servers are killed and start again, and syncs take 1 s",
        script: |trial| {
            trial.begin()?;
            let cluster = &mut trial.cluster;
            ALL.iter()
                .try_for_each(|id| cluster.member_mut(*id).kill())?;
            cluster.slow_syncs(ALL, 1000..=1000)?;
            cluster.start_all().map(drop)
        },
        // Each server syncs the files that it has loaded before it votes, and its directory for a new log.
        may_be_slower: true,
        goals: &[PauseMs(11_000)],
        session_ms: 30_000,
        ..Scenario::DEFAULT
    },
    random(1),
];

/// The scenario with the random schedule of this seed.
pub(in crate::outages) const fn random(seed: u64) -> Scenario {
    Scenario {
        name: "random",
        description: "a random schedule of slow disks, slow links, pauses and CPU quotas",
        script: run_schedule,
        goals: &[NoExpiry],
        session_ms: 18_000,
        // The schedule fixes the range of each sync, but not its length.
        may_be_slower: true,
        seed: Some(seed),
        ..Scenario::DEFAULT
    }
}

/// A part of a random schedule. The arrays begin with the first leader, whose id varies.
#[derive(Debug, PartialEq, Eq)]
struct Phase {
    length: Duration,
    longest_sync_ms: [u64; 3],
    /// 0 is a pause.
    cpu_percent: [u8; 3],
    delay_ms: u64,
    is_throttled: bool,
}

fn schedule(seed: u64) -> Vec<Phase> {
    /// Servers often share the cause, such as a host or a storage system.
    fn for_each_server<T: Copy>(random: &mut Random, values: &[T]) -> [T; 3] {
        let each = [(); 3].map(|()| random.pick(values));
        if random.one_in(3) { [each[0]; 3] } else { each }
    }
    let mut random = Random::new(seed);
    let phase = |number: usize| {
        // Pauses in a row would add up to a real failure.
        let least = if number.is_multiple_of(2) { 100 } else { 0 };
        Phase {
            length: Duration::from_millis(random.between(500, 4000)),
            longest_sync_ms: for_each_server(&mut random, &[0, 0, 50, 300, 1500]),
            cpu_percent: for_each_server(&mut random, &[least, 20, 50, 100]),
            delay_ms: random.pick(&[0, 0, 20, 150]),
            is_throttled: random.one_in(3),
        }
    };
    (0..PHASES).map(phase).collect()
}

fn run_schedule(trial: &mut Trial) -> Result<()> {
    let phases = schedule(trial.scenario.seed.context("the scenario has no seed")?);
    trial.delay_packets(0)?;
    let leader = trial.begin()?;
    trial.load.add(&trial.cluster, leader, Role::LargeWriter)?;
    let ids = [vec![leader], trial.cluster.others(leader)].concat();
    let file = trial
        .cluster
        .member(leader)
        .data_dir()
        .with_file_name("schedule.txt");
    let lines: Vec<String> = phases.iter().map(|phase| format!("{phase:?}")).collect();
    std::fs::write(file, format!("servers {ids:?}\n{}\n", lines.join("\n")))?;
    for phase in phases {
        trial.delay_packets(phase.delay_ms)?;
        let cluster = &trial.cluster;
        if phase.is_throttled {
            cluster.network.throttle(ALL, ALL)?;
        }
        for (id, longest) in ids.iter().zip(phase.longest_sync_ms) {
            cluster.slow_syncs(&[*id], 0..=longest)?;
        }
        let percentages = Vec::from_iter(ids.iter().copied().zip(phase.cpu_percent));
        cluster.limit_cpu(&percentages, phase.length)?;
        cluster.network.heal()?;
    }
    trial.delay_packets(0)?;
    trial.cluster.heal()
}

/// Slows the links down to 128 kbit/s, and sends writes of these sizes without waiting for replies.
fn build_backlog(trial: &mut Trial, server: u8, sizes: &[usize]) -> Result<()> {
    trial.cluster.network.set_throttled_rate(128)?;
    let mut session = trial.session(server)?;
    session.ensure_node("/large")?;
    trial.cluster.network.throttle(ALL, ALL)?;
    let mut writes = (1..).zip(sizes);
    for (xid, size) in writes.clone() {
        session.send(xid, op::SET_DATA, &wire::set("/large", &vec![1; *size]))?;
        pause(Duration::from_millis(50));
    }
    let has_all = writes.all(|(xid, _)| session.receive(xid).is_ok_and(|reply| reply.error == 0));
    trial.require(has_all, "some of the writes fail");
    Ok(())
}

/// No other clients run, so neither TCP nor the servers know yet how slow the links are.
fn write_suddenly(trial: &mut Trial) -> Result<()> {
    let searches = |trial: &Trial| {
        Vec::from_iter(
            ALL.iter()
                .map(|id| trial.cluster.counter(*id, "looking_count").ok()),
        )
    };
    let leader = trial.cluster.await_leader()?;
    trial.cluster.network.set_throttled_rate(128)?;
    trial.cluster.network.throttle(ALL, ALL)?;
    let (follower, before) = (trial.cluster.others(leader)[0], searches(trial));
    write_values(trial, follower, 1, 100_000, Duration::from_secs(1))?;
    trial.require(searches(trial) == before, "a server loses its leader");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_depends_only_on_its_seed() {
        assert_eq!(schedule(7), schedule(7));
        assert_ne!(schedule(7), schedule(8));
    }

    #[test]
    fn the_schedule_in_the_book_has_every_kind_of_slowness() {
        let has = |test: fn(&Phase) -> bool| schedule(1).iter().any(test);
        assert!(has(|it| it.cpu_percent.contains(&0)) && has(|it| it.cpu_percent.contains(&20)));
        assert!(has(|it| it.is_throttled) && has(|it| it.delay_ms > 0));
        assert!(has(|it| it.longest_sync_ms.contains(&1500)));
    }
}
