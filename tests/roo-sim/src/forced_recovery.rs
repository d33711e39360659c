//! Servers fail one after the other. Some stay away, others come back without their logs, and an
//! operator runs `roo recover` on one of those that run.
//!
//! One run must be enough, and must keep the history that it has promised, even if the server with that
//! history restarts. When the missing servers return, they must not undo it.

use std::collections::BTreeSet;

use roo_store::file_name::list_logs;
use roo_zab::Event;
use roo_zab::forced_recovery::{Order, Survey};

use crate::lost_majority::write;
use crate::options::Options;
use crate::run::{Verdict, judge};
use crate::storage::version_dir;
use crate::world::World;

/// Draws the options of a seed.
pub fn options(seed: u64) -> Options {
    Options {
        voters: if seed.is_multiple_of(3) { 5 } else { 3 },
        ..crate::lost_majority::options(seed)
    }
}

/// Runs a seed.
pub fn run(options: Options, is_verbose: bool) -> Verdict {
    judge(options.seed, || {
        let mut world = World::new(options);
        world.is_verbose = is_verbose;
        world.calm();
        write(&mut world, crate::run::serves);
        // A survivor that has neither data nor a settled cluster id begins an unrelated ensemble.
        wait(&mut world);
        let (present, absent) = strike(&mut world);
        let coordinator = present[world.rng.index(present.len())];
        if let Some(order) = recover(&mut world, coordinator) {
            check(&mut world, &order, present, &absent);
        }
        world
    })
}

/// Stops all servers, and starts some of them again. Returns those, and the others.
fn strike(world: &mut World) -> (Vec<usize>, Vec<usize>) {
    world.has_two_histories = true;
    let count = world.servers.len();
    for server in 0..count {
        world.servers[server].back_at = u64::MAX;
        world.crash(server);
        world.run_until(world.now + 500_000);
    }
    let survivor = world.rng.index(count);
    let (present, absent): (Vec<_>, _) =
        (0..count).partition(|it| *it == survivor || world.rng.chance(600));
    for &server in &present {
        let process = &mut world.servers[server];
        if world.rng.chance(600) {
            let disk = &process.storage.host.disk;
            for log in list_logs(disk, &version_dir()).unwrap_or_default() {
                disk.replace(&log.path, None);
            }
            (process.health.is_damaged, process.health.was_damaged) = (true, true);
        }
        start(world, server);
    }
    wait(world);
    (present, absent)
}

/// Starts a server that was meant to stay down.
pub(crate) fn start(world: &mut World, server: usize) {
    world.servers[server].back_at = 0;
    world.start(server);
}

/// Waits for longer than an election takes.
fn wait(world: &mut World) {
    world.run_until(world.now + 3_000 * world.options.init_limit * world.options.tick_ms);
}

/// Does what `roo recover --accept-data-loss` does on `coordinator`; `None` if it refuses.
pub(crate) fn recover(world: &mut World, coordinator: usize) -> Option<Order> {
    let servers = world.servers.iter();
    let survey = Survey {
        coordinator: world.servers[coordinator].id,
        servers: servers
            .filter_map(|it| Some((it.id, it.zab()?.summary(true))))
            .collect(),
        apache: BTreeSet::new(),
        silent: BTreeSet::new(),
    };
    let order = survey.plan().ok()?;
    world.say(|_| format!("the operator forces a recovery: {order:?}"));
    let others = survey.servers.into_keys().filter(|id| *id != order.best);
    for id in [order.best].into_iter().chain(others) {
        let delay_us = world.rng.below(5_000);
        world.run_until(world.now + delay_us);
        world.give(
            world.position(id)?,
            Event::ForceRecovery(Box::new(order.clone())),
        );
    }
    Some(order)
}

fn check(world: &mut World, order: &Order, mut running: Vec<usize>, absent: &[usize]) {
    let Some(best) = world.position(order.best) else {
        return;
    };
    let mut promised = world.servers[best].durable.clone();
    promised.retain(|entry| entry.zxid <= order.position.zxid);
    let mut ensemble = order.ensemble.clone();
    if world.rng.chance(300) {
        world.crash(best);
        wait(world);
        start(world, best);
        wait(world);
        // The order may not have reached that server's disk.
        ensemble = recover(world, best).and_then(|it| it.ensemble).or(ensemble);
    }
    let all_serve = |world: &World, servers: &[usize]| {
        servers
            .iter()
            .all(|it| world.servers[*it].epoch().is_some())
    };
    let recovered = write(world, |world| all_serve(world, &running));
    if !recovered.starts_with(&promised) {
        let what = format!("the history up to {} wasn't kept", order.position);
        world.break_rule("best history", what);
    }
    for &server in absent {
        start(world, server);
        running.push(server);
        // A server that was given up gets no data without a secret, but it must store the new list.
        let has_returned = |world: &World, at: usize| {
            let (process, active) = (&world.servers[at], world.active());
            let stored = process.zab().map(|it| it.recorded_ensemble().version);
            let is_given_up = active.is_some_and(|it| !it.members.contains_key(&process.id));
            process.epoch().is_some() || (is_given_up && stored == active.map(|it| it.version))
        };
        write(world, |world| {
            running.iter().all(|it| has_returned(world, *it))
        });
    }
    wait(world);
    let latest = write(world, |_| true);
    let has_other_voters = ensemble
        .zip(world.active())
        .is_some_and(|(forced, active)| !forced.has_same_quorums(active));
    if has_other_voters || !latest.starts_with(&recovered) {
        let what = "the servers that returned have undone the recovery";
        world.break_rule("lasting recovery", what.to_owned());
    }
}
