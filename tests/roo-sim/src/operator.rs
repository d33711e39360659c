//! An operator backs up, clones, restores, moves and empties directories, in a random order. Whenever the
//! ensemble waits, the operator follows the advice of `roo status`.
//!
//! The advice must work, and ordinary tasks must need no `roo recover`. Every acknowledged write must be
//! served or reported as lost, unless the operator has erased all its copies. Two histories never mix.

mod salvage;

use std::collections::{BTreeMap, BTreeSet};

use roo_persistence::diagnosis::election_wait_reason;
use roo_store::disk::simulated::SimDisk;

use crate::fact::Entry;
use crate::forced_recovery::{recover, start};
use crate::lost_majority::{lost_entries, write};
use crate::options::Options;
use crate::run::{Verdict, judge, liveness_timeout_ms, serves};
use crate::world::World;

/// The number of tasks in a run.
const TASKS: usize = 4;

/// Draws the options of a seed.
pub fn options(seed: u64) -> Options {
    let options = crate::forced_recovery::options(seed);
    Options {
        // Only commit marks may reveal that a quorum was reverted, and a power failure can undo them.
        kills: 1_000,
        proposals: options.proposals.min(20_000),
        ..options
    }
}

/// What the operator puts in the place of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Copy,
    /// A copy of only the logs and snapshots.
    BareCopy,
    /// A snapshot of the volume, which the server takes for the original.
    Volume,
    Empty,
    /// An empty directory with the file `initialize`.
    New,
}

const BACKUPS: [Source; 3] = [Source::Copy, Source::BareCopy, Source::Volume];

#[derive(Clone, Copy, Debug)]
enum Task {
    /// Replace one directory while the others run.
    RestoreOne,
    RestoreAll,
    /// Restore a majority while the others are down. They return after further writes.
    RestoreMajority,
    /// Move a directory while a minority is down, which may stay down for a while.
    Move,
    /// Restart after each server's disk has damaged another record.
    DamageAll,
}

struct Operator {
    world: World,
    /// A backup of each server, and the writes that were acknowledged before it.
    backup: (Vec<SimDisk>, Vec<Entry>),
    /// The history that was served last.
    served: Vec<Entry>,
    /// The acknowledged writes that the ensemble has given up, and of which a copy must exist.
    given_up: BTreeSet<Entry>,
    /// The write before each write that was ever served.
    predecessors: BTreeMap<Entry, Option<Entry>>,
}

/// Runs a seed.
pub fn run(options: Options, is_verbose: bool) -> Verdict {
    judge(options.seed, || {
        let mut world = World::new(options);
        (world.is_verbose, world.has_two_histories) = (is_verbose, true);
        world.calm();
        let served = write(&mut world, |world| {
            let mut ids = world.servers.iter().map(|it| &it.storage.host.cluster_id);
            serves(world) && ids.all(|id| id.as_ref().is_some_and(|it| it.is_settled()))
        });
        let mut operator = Operator {
            world,
            backup: Default::default(),
            served,
            given_up: BTreeSet::new(),
            predecessors: BTreeMap::new(),
        };
        for number in 0..TASKS {
            if number == 0 || operator.world.rng.chance(400) {
                operator.back_up();
            }
            if !operator.world.has_ended() {
                operator.do_task();
            }
        }
        operator.world
    })
}

impl Operator {
    fn back_up(&mut self) {
        let disks = self.world.servers.iter().map(|it| &it.storage.host.disk);
        self.backup = (
            disks.map(SimDisk::after_kill).collect(),
            self.served.clone(),
        );
        self.world.start_clone(0);
        self.write_and_check();
    }

    fn do_task(&mut self) {
        let (count, rng) = (self.world.servers.len(), &mut self.world.rng);
        let mut all = Vec::from_iter(0..count);
        all.rotate_left(rng.index(count));
        let (majority, minority) = all.split_at(count / 2 + 1);
        let task = rng.pick(&[
            Task::RestoreOne,
            Task::RestoreAll,
            Task::RestoreMajority,
            Task::Move,
            Task::DamageAll,
        ]);
        let mut source = rng.pick(&BACKUPS);
        self.world
            .say(|_| format!("the operator begins {task:?} in the order {all:?}"));
        let mut absent: &[usize] = &[];
        let mut abandoned = Vec::new();
        match task {
            Task::RestoreOne => {
                source = self
                    .world
                    .rng
                    .pick(&[source, source, Source::Empty, Source::New]);
                self.stop(&all[..1]);
                self.write_and_check();
                self.restore(&all[..1], source);
            }
            Task::RestoreAll | Task::RestoreMajority => {
                self.stop(&all);
                abandoned = std::mem::replace(&mut self.served, self.backup.1.clone());
                if matches!(task, Task::RestoreMajority) {
                    absent = minority;
                }
                let servers = &self.world.servers;
                abandoned.retain(|it| absent.iter().any(|at| servers[*at].durable.contains(it)));
                self.restore(&all[..count - absent.len()], source);
            }
            Task::Move => {
                self.stop(minority);
                self.write_and_check();
                self.stop(&majority[..1]);
                let disk = self.world.servers[majority[0]]
                    .storage
                    .host
                    .disk
                    .after_kill();
                self.install(majority[0], disk, Source::Copy);
                absent = self.world.rng.pick(&[minority, &[]]);
            }
            Task::DamageAll => {
                self.stop(&all);
                salvage::damage_all(&mut self.world);
            }
        }
        self.follow_advice(absent);
        self.write_and_check();
        all.iter()
            .for_each(|server| start(&mut self.world, *server));
        self.given_up.extend(abandoned);
        self.write_and_check();
        if source == Source::BareCopy {
            // The ensemble may have a new cluster id now, and would refuse the older backups.
            self.back_up();
        }
    }

    fn stop(&mut self, servers: &[usize]) {
        for &server in servers {
            self.world.servers[server].back_at = u64::MAX;
            self.world.crash(server);
        }
    }

    /// Replaces directories. That also erases the lost writes that were kept in them.
    fn restore(&mut self, servers: &[usize], source: Source) {
        for &server in servers {
            self.install(server, self.backup.0[server].after_kill(), source);
        }
        self.given_up = &self.given_up & &self.reported();
    }

    /// Starts a server with what `source` leaves of `disk`.
    fn install(&mut self, server: usize, disk: SimDisk, source: Source) {
        let world = &mut self.world;
        world.say(|_| format!("the operator gives server {} {source:?}", server + 1));
        if source != Source::Volume {
            disk.move_to(&format!("copy{}", world.now));
        }
        for (path, _) in disk.files() {
            let is_kept = match source {
                Source::Copy | Source::Volume => true,
                Source::BareCopy => path
                    .file_stem()
                    .is_some_and(|it| it == "log" || it == "snapshot"),
                Source::Empty | Source::New => false,
            };
            if !is_kept {
                disk.replace(&path, None);
            }
        }
        let process = &mut world.servers[server];
        process.storage.host.disk = disk;
        if source == Source::New {
            process.storage.mark_as_new();
        }
        (process.health.is_damaged, process.health.is_rolled_back) = (true, true);
        start(world, server);
    }

    /// Does what a running server advises, unless the ensemble serves by itself. The `absent` servers
    /// can't be started.
    fn follow_advice(&mut self, absent: &[usize]) {
        let world = &mut self.world;
        let deadline = world.now + liveness_timeout_ms(&world.options) * 1000;
        let election_us = 3_000 * world.options.init_limit * world.options.tick_ms;
        while world.now < deadline && !world.has_ended() {
            world.run_until(world.now + election_us);
            if world.leader().is_some() {
                return;
            }
            let present = (0..world.servers.len()).filter(|at| world.servers[*at].is_up());
            let server = world.rng.pick(&Vec::from_iter(present));
            if salvage::run(world) {
                continue;
            }
            let Some(missing) = advised_starts(world, server) else {
                continue;
            };
            if !missing.is_empty() && missing.iter().all(|it| !absent.contains(it)) {
                world.counts.reach("advised start");
                return missing.into_iter().for_each(|it| start(world, it));
            }
            if absent.is_empty() {
                let what = "an ordinary task needs `roo recover`";
                return world.break_rule("advice", what.to_owned());
            }
            if recover(world, server).is_some() {
                return world.counts.reach("advised recovery");
            }
        }
        world.break_rule("advice", "no server says why there is no leader".to_owned());
    }

    /// The writes for which some server raises an alert.
    fn reported(&self) -> BTreeSet<Entry> {
        let disks = self.world.servers.iter().map(|it| &it.storage.host.disk);
        disks.flat_map(lost_entries).collect()
    }

    /// Writes until all running servers serve in one epoch, and checks what they have.
    fn write_and_check(&mut self) {
        let latest = write(&mut self.world, |world| {
            let running = world.servers.iter().filter(|it| it.is_up());
            BTreeSet::from_iter(running.map(|it| it.epoch())).len() == 1
        });
        if !latest.starts_with(&self.served) {
            let what = format!(
                "the writes up to {:?} aren't all served",
                self.served.last()
            );
            self.world.break_rule("served history", what);
        }
        let mut kept = self.reported();
        kept.extend(&latest);
        if let Some(entry) = self.given_up.difference(&kept).next() {
            let what =
                format!("{entry:?} was acknowledged, and is neither served nor kept as lost");
            self.world.break_rule("last copy", what);
        }
        self.served = latest;
        let mut is_mixed = false;
        for server in &self.world.servers {
            let mut previous = None;
            for entry in &server.applied {
                is_mixed |= *self.predecessors.entry(*entry).or_insert(previous) != previous;
                previous = Some(*entry);
            }
        }
        if is_mixed {
            self.world.break_rule(
                "one history",
                "a write is served in two histories".to_owned(),
            );
        }
    }
}

/// The servers that `server` tells the operator to start; `None` if it gives no advice.
fn advised_starts(world: &World, server: usize) -> Option<Vec<usize>> {
    let (process, zab) = (&world.servers[server], world.servers[server].zab()?);
    let down = world
        .servers
        .iter()
        .filter(|it| !it.is_up())
        .map(|it| it.id);
    let waiting = election_wait_reason(process.id, zab.ensemble(), &zab.status(), down)?;
    world.say(|_| format!("server {} tells the operator: {waiting}", server + 1));
    let is_named = |at: &usize| waiting.missing.contains(&world.servers[*at].id.0);
    Some((0..world.servers.len()).filter(is_named).collect())
}
