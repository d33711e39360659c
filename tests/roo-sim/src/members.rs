//! An operator changes the members with `roo member` while servers crash, and edits no zoo.cfg. The
//! old lists must not undo the changes.
//!
//! Then the operator corrects the lists, and restores a quorum of the first ensemble from before the
//! changes, as copies or as snapshots of their volumes. These servers must catch up, and never elect
//! a leader of their own. That includes a former only voter that still has its old list.

use std::sync::Arc;

use roo_proto::ensemble::{Ensemble, MemberRole};
use roo_proto::ids::ServerId;
use roo_store::disk::simulated::SimDisk;
use roo_zab::{Event, MemberChange, MemberStep};

use crate::options::Options;
use crate::run::{Verdict, judge, serves, storm_and_calm};
use crate::world::World;
use crate::world::ensembles::member;

/// Draws the options of a seed.
pub fn options(seed: u64) -> Options {
    Options {
        voters: if seed.is_multiple_of(2) { 1 } else { 3 },
        observers: 0,
        spares: 3,
        spare_role: Some(MemberRole::Voter),
        are_marked_new: false,
        clients: 0,
        ..Options::draw(seed).plain_with_knobs()
    }
}

/// Runs a seed.
pub fn run(options: Options, is_verbose: bool) -> Verdict {
    judge(options.seed, || {
        let voters = options.voters;
        let mut world = World::new(options);
        world.is_verbose = is_verbose;
        // Leaders now obey the lists. The faults are already scheduled, so nobody edits one.
        world.options.relistings = 1;
        run_until(&mut world, "the first start", |world| serves(world));
        let quorum = &world.servers[..=voters / 2];
        let backups = Vec::from_iter(quorum.iter().map(|it| it.storage.host.disk.after_kill()));

        let mut ids = Vec::from_iter(world.servers.iter().map(|it| it.id));
        let replaced = ids[voters];
        for (at, remove) in [(0, None), (1, None), (2, Some(replaced))] {
            let id = ids[voters + at];
            let add = Some((id, member(id, MemberRole::Voter)));
            command(&mut world, &MemberChange { remove, add });
        }
        ids.retain(|id| *id != replaced);
        storm_and_calm(&mut world);
        for server in 0..world.servers.len() {
            world.crash(server);
        }
        storm_and_calm(&mut world);
        check_voters(&mut world, &ids);

        restore(&mut world, backups, &ids);
        storm_and_calm(&mut world);
        check_voters(&mut world, &ids);
        world
    })
}

/// Runs until `is_done` holds, and ends the storm when its time is up.
fn run_until(world: &mut World, what: &str, mut is_done: impl FnMut(&mut World) -> bool) {
    let storm_end = world.options.duration_ms * 1000;
    let deadline = world.now.max(storm_end) + 300_000_000;
    while !world.has_ended() && !is_done(world) {
        if world.now > deadline {
            return world.break_rule("liveness", format!("{what} doesn't finish"));
        }
        if world.is_stormy && world.now >= storm_end {
            world.calm();
        }
        world.run_until(world.now + 20_000);
    }
}

/// Repeats a request until the leader says that it's done, even after a refusal.
fn command(world: &mut World, change: &MemberChange) {
    run_until(world, "a change of the members", |world| {
        let Some(leader) = world.leader() else {
            return false;
        };
        if let Some((id, line)) = change.add.clone() {
            let line = Box::new(line);
            world.give(leader, Event::MemberExpected { id, line });
        }
        let step = world.servers[leader]
            .zab()
            .map(|zab| zab.plan_member_change(change, 1));
        if let Some(MemberStep::Propose(next)) = step {
            world.propose_change(leader, next);
            return false;
        }
        step == Some(MemberStep::Done)
    });
}

/// Gives the first servers their old disks back, with a zoo.cfg that lists `voters`.
fn restore(world: &mut World, backups: Vec<SimDisk>, voters: &[ServerId]) {
    let list = Arc::new(Ensemble {
        members: voters
            .iter()
            .map(|id| (*id, member(*id, MemberRole::Voter)))
            .collect(),
        ..Ensemble::default()
    });
    // Nothing can protect a write that only the restored servers have, so the others go on first.
    for server in 0..backups.len() {
        world.crash(server);
        world.servers[server].back_at = u64::MAX;
    }
    for server in backups.len()..world.servers.len() {
        world.crash(server);
        world.servers[server].storage.host.configured = Arc::clone(&list);
        world.start(server);
    }
    run_until(world, "the election", |world| world.leader().is_some());
    let keeps_old_list = backups.len() == 1 && world.rng.chance(500);
    let restored = backups.len();
    for (server, disk) in backups.into_iter().enumerate() {
        let is_copy = world.rng.chance(500);
        if is_copy {
            disk.move_to("copy");
        }
        let process = &mut world.servers[server];
        process.storage.host.disk = disk;
        if !keeps_old_list {
            process.storage.host.configured = Arc::clone(&list);
        }
        (process.health.is_damaged, process.health.is_rolled_back) = (true, !is_copy);
    }
    if !keeps_old_list && world.rng.chance(500) {
        // With the others down, only the list tells the restored servers to wait.
        for server in restored..world.servers.len() {
            world.crash(server);
            world.servers[server].back_at = u64::MAX;
        }
        (0..restored).for_each(|server| crate::forced_recovery::start(world, server));
        world.run_until(world.now + 3_000 * world.options.init_limit * world.options.tick_ms);
    }
}

fn check_voters(world: &mut World, expected: &[ServerId]) {
    let voters = Vec::from_iter(world.invariants.durability.active().voters());
    if !world.has_ended() && voters != expected {
        world.break_rule(
            "members",
            format!("the voters are {voters:?}, not {expected:?}"),
        );
    }
}
