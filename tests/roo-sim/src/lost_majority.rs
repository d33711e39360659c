//! While one of three servers is down, an operator empties the other two and makes them serve, or
//! reverts their disks. They begin a second history, with the same epochs and zxids. When the third
//! returns, it has the only copy of the first one.
//!
//! The protocol can't reconcile the two. But all servers must end up serving one of them unmixed, and
//! the other's acknowledged writes must be reported and kept, even if servers crash meanwhile.

use std::collections::BTreeSet;

use roo_proto::recovery::Cause;
use roo_store::disk::simulated::SimDisk;
use roo_store::file_name::{list_logs, list_snapshots};
use roo_store::log::reader::FileReader;
use roo_store::recovery::Loader;
use roo_store::replaced_files::lost_directories;

use crate::damage::DiskHealth;
use crate::fact::Entry;
use crate::forced_recovery::{recover, start};
use crate::invariants::fork;
use crate::options::Options;
use crate::process::Process;
use crate::run::{Verdict, judge, serves, storm_and_calm};
use crate::storage::{LoadedHistory, MAX_PAYLOAD, entry_of, version_dir};
use crate::world::World;

/// Draws the options of a seed.
pub fn options(seed: u64) -> Options {
    Options {
        voters: 3,
        observers: 0,
        clients: 0,
        // Only the lineage tells two histories apart, so that isn't promised beyond its length.
        exempt_knobs: &["lineage epochs"],
        ..Options::draw(seed).plain_with_knobs()
    }
}

/// Runs a seed.
pub fn run(options: Options, is_verbose: bool) -> Verdict {
    judge(options.seed, || {
        let mut world = World::new(options);
        world.is_verbose = is_verbose;
        let (survivor, old, new) = write_two_histories(&mut world);
        start(&mut world, survivor);
        let has_faults = world.rng.chance(700);
        if has_faults {
            world.is_stormy = true;
            world.schedule_faults();
        }
        world.options.duration_ms = world.now / 1000 + 2_000;
        storm_and_calm(&mut world);
        check(&mut world, &old, &new);
        // In an election that a fault causes, the history with the later position wins.
        if !has_faults && !world.servers[survivor].applied.starts_with(&new) {
            world.break_rule(
                "served history",
                "the returning server has replaced it".to_owned(),
            );
        }
        world
    })
}

/// Returns the survivor, which is down, its history, and the one that the others serve.
fn write_two_histories(world: &mut World) -> (usize, Vec<Entry>, Vec<Entry>) {
    world.calm();
    let survivor = world.rng.index(3);
    let is_settled = |world: &World| {
        let cluster_id = world.servers[survivor].storage.host.cluster_id.as_ref();
        serves(world) && cluster_id.is_some_and(|it| it.is_settled())
    };
    let mut old = write(world, is_settled);
    let copies = world.rng.chance(500).then(|| copy_disks(world));
    for _ in 0..world.rng.between(1, 3) {
        if world.rng.chance(600) {
            (0..3).for_each(|server| world.crash(server));
            world.calm();
        }
        old = write(world, serves);
    }
    old.retain(|entry| world.servers[survivor].durable.contains(entry));
    reset_all_but(world, survivor, copies.as_deref());
    let new = write(world, |_| true);
    (survivor, old, new)
}

/// Runs until a leader has committed some more writes, `is_done` holds, and the servers have recorded
/// their commit marks. Returns that leader's history.
pub(crate) fn write(world: &mut World, is_done: impl Fn(&World) -> bool) -> Vec<Entry> {
    let (count, deadline) = (1 + world.rng.index(30), world.now + 600_000_000);
    let mut before = None;
    while !world.has_ended() && world.now < deadline {
        world.run_until(world.now + 20_000);
        let Some(applied) = world.leader().map(|leader| &world.servers[leader].applied) else {
            continue;
        };
        if applied.len() >= *before.get_or_insert(applied.len()) + count && is_done(world) {
            let applied = applied.clone();
            world.run_until(world.now + 2_000 * world.options.tick_ms);
            return applied;
        }
    }
    world.break_rule("liveness", "nothing is written without faults".to_owned());
    Vec::new()
}

/// Runs `roo recover` if a server waits for the history that the survivor has given up. Returns whether
/// it did.
///
/// That server has learned from a late vote that it once had the first history, and can't know that the
/// sender has abandoned it since.
pub(crate) fn recover_from_late_witness(world: &mut World) -> bool {
    let find = |cause| {
        let mut servers = world.servers.iter();
        servers.position(|it| world.has_two_histories && it.health.recovering == Some(cause))
    };
    let (Some(waiting), Some(_)) = (find(Cause::Rollback), find(Cause::Abandoned)) else {
        return false;
    };
    world.counts.reach("late witness");
    recover(world, waiting).is_some()
}

/// Takes a snapshot of every disk. Only commit marks may reveal that a quorum was reverted, and a power
/// failure can undo them, so there is none from here on.
fn copy_disks(world: &mut World) -> Vec<SimDisk> {
    world.options.kills = 1_000;
    world
        .servers
        .iter()
        .map(|it| it.storage.host.disk.after_kill())
        .collect()
}

/// Stops all servers, and starts all but one from `copies`, or else without data. The operator then
/// removes either their whole directories, or only `version-2`.
fn reset_all_but(world: &mut World, survivor: usize, copies: Option<&[SimDisk]>) {
    world.has_two_histories = true;
    world.servers[survivor].back_at = u64::MAX;
    let is_forced = copies.is_none() && world.options.seed.is_multiple_of(3);
    let keeps_small_files = world.rng.chance(500);
    for server in 0..world.servers.len() {
        world.crash(server);
    }
    for server in (0..world.servers.len()).filter(|it| *it != survivor) {
        let process = &mut world.servers[server];
        if let Some(copies) = copies {
            process.storage.host.disk = copies[server].after_kill();
            (process.health.is_damaged, process.health.is_rolled_back) = (true, true);
            world.start(server);
            continue;
        }
        let disk = &process.storage.host.disk;
        for (path, _) in disk.files() {
            if !keeps_small_files || path.starts_with(version_dir()) {
                disk.replace(&path, None);
            }
        }
        if !is_forced {
            process.storage.mark_as_new();
        }
        process.health = DiskHealth::new(!is_forced);
        (process.log, process.durable, process.promised) = (Vec::new(), Vec::new(), 0);
        world.start(server);
    }
    if is_forced {
        recover(world, (survivor + 1) % 3);
    }
}

fn check(world: &mut World, old: &[Entry], new: &[Entry]) {
    let served = BTreeSet::from_iter(world.servers[0].applied.iter().copied());
    let disks = world.servers.iter().map(|it| &it.storage.host.disk);
    let reported: BTreeSet<Entry> = disks.flat_map(lost_entries).collect();
    let is_missing = |entry: &&Entry| !served.contains(entry) && !reported.contains(entry);
    if let Some(entry) = old.iter().chain(new).find(is_missing) {
        let what = format!("{entry:?} was acknowledged, and is neither served nor kept as lost");
        world.break_rule("last copy", what);
    }
    if let Some(at) = fork(old, new)
        && [old, new]
            .iter()
            .all(|history| history[at..].iter().any(|it| served.contains(it)))
    {
        world.break_rule(
            "one history",
            "writes of both histories are served".to_owned(),
        );
    }
    let differ = |pair: &[Process]| fork(&pair[0].applied, &pair[1].applied).is_some();
    if world.servers.windows(2).any(differ) {
        world.break_rule(
            "one history",
            "the servers serve different histories".to_owned(),
        );
    }
}

/// The transactions in the directories that raise the alert about lost writes.
pub(crate) fn lost_entries(disk: &SimDisk) -> Vec<Entry> {
    let mut entries = Vec::new();
    for dir in &lost_directories(disk, &version_dir()) {
        for snapshot in list_snapshots(disk, dir).unwrap_or_default() {
            let mut loaded = LoadedHistory::default();
            if loaded.load_snapshot(disk, &snapshot).is_ok() {
                entries.append(&mut loaded.entries);
            }
        }
        for log in list_logs(disk, dir).unwrap_or_default() {
            let mut reader = FileReader::open(disk, &log.path, MAX_PAYLOAD);
            while let Ok(Ok(Some(record))) = reader.as_mut().map(FileReader::next_record) {
                entries.push(entry_of(record.payload));
            }
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use roo_zab::Event;

    use super::*;

    /// Runs for up to a second, until `find` returns something.
    fn await_some<T>(world: &mut World, find: impl Fn(&mut World) -> Option<T>) -> Option<T> {
        // The fastest network delivers a message in 50 microseconds, and a longer step would miss it.
        (0..40_000).find_map(|_| {
            world.run_until(world.now + 25);
            find(world)
        })
    }

    #[test]
    fn after_a_late_witness_a_forced_recovery_keeps_the_served_history() {
        let mut waits = 0;
        for seed in 1..=20 {
            let mut world = World::new(options(seed));
            let (survivor, old, new) = write_two_histories(&mut world);
            let (from, receiver) = (world.servers[survivor].id, (survivor + 1) % 3);
            start(&mut world, survivor);
            let first_vote = |it: &mut World| {
                it.network
                    .channel(survivor, receiver)
                    .queue
                    .front()
                    .cloned()
            };
            let (_, notification) = await_some(&mut world, first_vote).unwrap();
            let abandoned = |it: &mut World| {
                (it.servers[survivor].health.recovering == Some(Cause::Abandoned)).then_some(())
            };
            if await_some(&mut world, abandoned).is_none() {
                continue;
            }
            world.crash(receiver);
            start(&mut world, receiver);
            world.give(receiver, Event::Notified { from, notification });
            world.options.duration_ms = world.now / 1000;
            storm_and_calm(&mut world);
            check(&mut world, &old, &new);
            assert_eq!(world.violation, None, "seed {seed}");
            assert!(world.servers[survivor].applied.starts_with(&new));
            waits += world.counts.reached.get("late witness").unwrap_or(&0);
        }
        assert!(waits > 0);
    }
}
