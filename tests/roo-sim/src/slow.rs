//! Everything is slow, and nothing is broken: servers with the default timeouts must hold no election
//! and drop no client. When their leader then dies, they must elect the next one within a few syncs.

use crate::options::Options;
use crate::run::{Verdict, answers, judge, serves};
use crate::world::World;

const SECOND_US: u64 = 1_000_000;
/// The syncs of a failover: up to three to finish the old epoch's writes, two for the records that a
/// follower lacks if they begin a log, and the election's own four.
const FAILOVER_SYNCS: u64 = 9;
/// The one-way trips between servers that a failover may take.
const FAILOVER_TRIPS: u64 = 20;

/// Runs a seed.
pub fn run(seed: u64, is_verbose: bool) -> Verdict {
    judge(seed, || {
        let mut world = World::new(options(seed));
        world.is_verbose = is_verbose;
        world.calm();
        world.run_until(10 * SECOND_US);
        if let Err(what) = stay_up(&mut world).and_then(|()| fail_over(&mut world)) {
            world.break_rule("liveness", what);
        }
        world
    })
}

fn options(seed: u64) -> Options {
    Options {
        has_real_timing: true,
        tick_ms: 2_000,
        init_limit: 10,
        sync_limit: 5,
        finalize_wait_ms: 50,
        commit_log_count: 500,
        force_snapshot_sync: false,
        backlog_bytes: usize::MAX,
        segment_bytes: 0,
        clients: 4,
        ..Options::draw(seed).plain()
    }
}

fn stay_up(world: &mut World) -> Result<(), String> {
    let (options, rng) = (&mut world.options, &mut world.rng);
    options.sync_max_us = rng.pick(&[300_000, SECOND_US, 2 * SECOND_US]);
    options.sync_min_us = rng.pick(&[0, options.sync_max_us]);
    options.delay_max_us = rng.pick(&[1_000, 30_000, 150_000]);
    let (epochs, connections) = (world.counts.epochs, world.next_conn);
    let done: Vec<u64> = world.clients.iter().map(|client| client.done).collect();
    world.run_until(world.now + 60 * SECOND_US);
    if world.counts.epochs != epochs || !serves(world) {
        return Err("slow disks and links have caused an election".to_owned());
    }
    if world.next_conn != connections || !answers(world, &done) {
        return Err("slow disks and links have disconnected or starved a client".to_owned());
    }
    Ok(())
}

fn fail_over(world: &mut World) -> Result<(), String> {
    let leader = world.leader().ok_or("there is no leader")?;
    world.servers[leader].back_at = u64::MAX;
    world.crash(leader);
    let options = &world.options;
    let limit_us =
        SECOND_US + FAILOVER_SYNCS * options.sync_max_us + FAILOVER_TRIPS * options.delay_max_us;
    world.run_until(world.now + limit_us);
    match world.leader() {
        Some(_) => Ok(()),
        None => Err(format!(
            "no leader {} ms after the last one died",
            limit_us / 1000
        )),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn slow_ensembles_stay_up_and_fail_over() {
        for seed in 1..=6 {
            assert_eq!(super::run(seed, false).violation, None, "seed {seed}");
        }
    }
}
