//! An operator empties two of three servers and declares them new, while the third is down. They begin
//! a second history. When the third returns, it has the only copy of the first one.
//!
//! The protocol can't reconcile the two. But all servers must end up serving the same history, and no
//! acknowledged write of either may disappear from all disks, even if servers crash meanwhile.

use std::collections::BTreeSet;
use std::path::Path;

use roo_store::file_name::{list_logs, list_snapshots};
use roo_store::log::reader::FileReader;
use roo_store::recovery::Loader;
use roo_store::sim_disk::SimDisk;

use crate::damage::DiskHealth;
use crate::fact::Entry;
use crate::invariants::fork;
use crate::options::Options;
use crate::process::Process;
use crate::run::{Verdict, judge, serves, storm_and_calm};
use crate::storage::{LoadedHistory, MAX_PAYLOAD, data_dir, entry_of};
use crate::world::World;

/// Draws the options of a seed.
pub fn options(seed: u64) -> Options {
    Options {
        voters: 3,
        observers: 0,
        clients: 0,
        ..Options::draw(seed).plain()
    }
}

/// Runs a seed.
pub fn run(options: Options, is_verbose: bool) -> Verdict {
    judge(options.seed, || {
        let mut world = World::new(options);
        world.is_verbose = is_verbose;
        world.calm();
        let survivor = world.rng.index(3);
        let is_settled = |world: &World| {
            let cluster_id = world.servers[survivor].storage.host.cluster_id.as_ref();
            serves(world) && cluster_id.is_some_and(|it| it.is_settled())
        };
        let mut acknowledged = write(&mut world, is_settled);
        acknowledged.retain(|entry| world.servers[survivor].durable.contains(entry));
        empty_all_but(&mut world, survivor);
        acknowledged.extend(write(&mut world, |_| true));
        world.servers[survivor].back_at = 0;
        world.start(survivor);
        world.is_stormy = true;
        world.schedule_faults();
        world.options.duration_ms = world.now / 1000 + 2_000;
        storm_and_calm(&mut world);
        check(&mut world, &acknowledged);
        world
    })
}

/// Runs until a leader has committed some writes and `is_done` holds. Returns that leader's history.
fn write(world: &mut World, is_done: impl Fn(&World) -> bool) -> Vec<Entry> {
    let (count, deadline) = (1 + world.rng.index(60), world.now + 600_000_000);
    while !world.has_ended() && world.now < deadline {
        world.run_until(world.now + 20_000);
        let applied = world.leader().map(|leader| &world.servers[leader].applied);
        if let Some(applied) = applied.filter(|it| it.len() >= count && is_done(world)) {
            return applied.clone();
        }
    }
    world.break_rule("liveness", "nothing is written without faults".to_owned());
    Vec::new()
}

/// Stops all servers, and starts all but one without data. The operator removes either their whole
/// directories, or only `version-2`.
fn empty_all_but(world: &mut World, survivor: usize) {
    world.has_two_histories = true;
    world.servers[survivor].back_at = u64::MAX;
    let keeps_small_files = world.rng.chance(500);
    for server in 0..world.servers.len() {
        world.crash(server);
    }
    for server in (0..world.servers.len()).filter(|it| *it != survivor) {
        let process = &mut world.servers[server];
        let disk = &process.storage.host.disk;
        for (path, _) in disk.files() {
            if !keeps_small_files || path.starts_with(data_dir().logs) {
                disk.replace(&path, None);
            }
        }
        process.storage.mark_as_new();
        process.health = DiskHealth::new(true);
        (process.log, process.durable, process.promised) = (Vec::new(), Vec::new(), 0);
        world.start(server);
    }
}

fn check(world: &mut World, acknowledged: &[Entry]) {
    let disks = world.servers.iter().map(|it| &it.storage.host.disk);
    let stored: BTreeSet<Entry> = disks.flat_map(entries_on).collect();
    if let Some(entry) = acknowledged.iter().find(|it| !stored.contains(it)) {
        world.break_rule(
            "last copy",
            format!("{entry:?} was acknowledged, and is in no file"),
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

/// The transactions in all logs and snapshots of a disk, including those that were moved aside.
fn entries_on(disk: &SimDisk) -> Vec<Entry> {
    let (files, mut entries) = (disk.files(), Vec::new());
    let dirs: BTreeSet<&Path> = files.iter().filter_map(|(path, _)| path.parent()).collect();
    for dir in dirs {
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
