//! Further processes appear beside an ensemble of three, whose members then restart one at a time.
//!
//! *Twins* answer at the members' names, as when a Compose file starts twice on one network. *Strays* run
//! elsewhere, with a member's id or their own. Each is empty or a copy; twins may also be an ensemble of
//! their own. None may get the data or cost a write, but a single twin must replace a member that is gone.

use std::ops::Range;
use std::sync::Arc;

use roo_proto::ensemble::MemberRole;
use roo_zab::instances::Standing;

use crate::fact::Entry;
use crate::options::Options;
use crate::process::{Clock, Process};
use crate::run::{Verdict, judge, liveness_timeout_ms};
use crate::world::World;
use crate::world::names::Transport;

const MEMBERS: Range<usize> = 0..3;
const OTHERS: Range<usize> = 3..6;

/// What appears beside the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Others {
    Twins,
    OneTwin,
    /// Twins that have formed their own ensemble on another network.
    Ensemble,
    Strays,
    /// Strays with ids of their own.
    Unlisted,
}

/// Draws the options of a seed.
pub fn options(seed: u64) -> Options {
    Options {
        voters: MEMBERS.len(),
        observers: 0,
        spares: OTHERS.len(),
        spare_role: Some(MemberRole::Voter),
        are_marked_new: false,
        clients: 0,
        proposals: 20_000,
        has_secret: false,
        has_nat: seed.is_multiple_of(3),
        ..Options::draw(seed).plain()
    }
}

struct Run {
    world: World,
    others: Others,
    /// The longest history that a member has applied while it served.
    acknowledged: Vec<Entry>,
}

/// Runs a seed.
pub fn run(options: Options, is_verbose: bool) -> Verdict {
    judge(options.seed, || {
        let mut world = World::new(options);
        world.is_verbose = is_verbose;
        // The usual checkers tell servers apart by their ids.
        world.has_two_histories = true;
        let kinds = [
            Others::Twins,
            Others::Twins,
            Others::OneTwin,
            Others::Ensemble,
            Others::Strays,
            Others::Unlisted,
        ];
        let others = world.rng.pick(&kinds);
        let mut run = Run {
            world,
            others,
            acknowledged: Vec::new(),
        };
        run.begin();
        run.start_others();
        run.await_service("a new write", &Vec::from_iter(MEMBERS));
        let first_new = run.acknowledged.len();
        run.restart_members();
        run.check_others(first_new);
        if others == Others::OneTwin {
            run.replace_member();
        }
        run.world
    })
}

impl Run {
    fn begin(&mut self) {
        let (world, others) = (&mut self.world, self.others);
        let is_stray = matches!(others, Others::Strays | Others::Unlisted);
        world.options.has_secret = !is_stray && world.rng.chance(500);
        let resolves_own_name = world.rng.chance(500);
        let transports = (0..OTHERS.end).map(|at| {
            let mut transport = Transport::default();
            transport.is_at_name = MEMBERS.contains(&at) || !is_stray;
            transport.resolves_own_name = resolves_own_name && !is_stray;
            transport.network = usize::from(OTHERS.contains(&at) && others == Others::Ensemble);
            transport
        });
        world.transports = transports.collect();
        for (member, other) in MEMBERS.zip(OTHERS) {
            let member = &world.servers[member];
            if others != Others::Unlisted {
                let list = Arc::clone(&member.storage.host.configured);
                world.servers[other] = Process::new(member.id, &world.options, Clock::new(0), list);
            }
            // The calm would start a process that waits for `u64::MAX`.
            world.servers[other].back_at = u64::MAX / 2;
        }
        world.calm();
        self.await_service("the first start", &Vec::from_iter(MEMBERS));
    }

    fn start_others(&mut self) {
        let count = if self.others == Others::OneTwin {
            1
        } else {
            OTHERS.len()
        };
        let may_copy = !matches!(self.others, Others::Ensemble | Others::Unlisted);
        let are_copies = may_copy && self.world.rng.chance(500);
        for (member, other) in MEMBERS.zip(OTHERS).take(count) {
            if are_copies {
                let disk = self.world.servers[member].storage.host.disk.after_kill();
                // A copy at block level looks like the original.
                if self.world.rng.chance(500) {
                    disk.move_to("copy");
                }
                let process = &mut self.world.servers[other];
                process.storage.host.disk = disk;
                (process.health.is_damaged, process.health.is_rolled_back) = (true, true);
            }
            self.world.servers[other].back_at = 0;
            self.world.start(other);
        }
        if self.others == Others::Ensemble {
            self.run_until("the other ensemble", |world| {
                (0..OTHERS.end).all(|at| world.cluster_id_of(at).is_some_and(|it| it.is_settled))
            });
            self.world
                .transports
                .iter_mut()
                .for_each(|it| it.network = 0);
        }
        self.pass(self.world.options.tick_ms);
    }

    /// Restarts or pauses one member at a time. A single twin would replace one that stays away.
    fn restart_members(&mut self) {
        let init_ms = self.world.options.init_limit * self.world.options.tick_ms;
        let longest_ms = if self.others == Others::OneTwin {
            init_ms / 2
        } else {
            3 * init_ms
        };
        for _ in 0..6 {
            let (member, away_ms) = (
                self.world.rng.index(MEMBERS.len()),
                self.world.rng.below(longest_ms),
            );
            if self.world.rng.chance(250) {
                self.world.servers[member].paused = true;
                self.pass(away_ms);
                self.world.resume(member);
            } else {
                self.world.crash(member);
                self.pass(away_ms);
                self.world.start(member);
            }
            self.await_service("the members' return", &Vec::from_iter(MEMBERS));
        }
    }

    /// The twin replaces its original. If that was only paused, one of the two then steps back, and can
    /// return later.
    fn replace_member(&mut self) {
        let (twin, is_paused) = (OTHERS.start, self.world.rng.chance(500));
        match is_paused {
            true => self.world.servers[0].paused = true,
            false => self.world.crash(0),
        }
        self.await_service("the replacement", &[1, 2, twin]);
        if !is_paused {
            return;
        }
        // Until the twin has its vote, the original may win its place back.
        let has_vote = self.world.rng.chance(500);
        if has_vote {
            self.run_until("the twin's vote", |it| it.transports[twin].own.is_intact());
            self.pass(self.world.options.tick_ms);
        }
        self.world.resume(0);
        let waits =
            |world: &World, at: usize| world.transports[at].own.standing() == Standing::Waiting;
        self.run_until("the retreat", |it| {
            waits(it, 0) || (!has_vote && waits(it, twin))
        });
        let (loser, winner) = if waits(&self.world, 0) {
            (0, twin)
        } else {
            (twin, 0)
        };
        self.world.crash(winner);
        self.await_service("the second replacement", &[1, 2, loser]);
    }

    /// Checks that no other process has a write from position `first` on.
    fn check_others(&mut self, first: usize) {
        let world = &mut self.world;
        let written = self.acknowledged.get(first..).unwrap_or_default();
        for other in OTHERS
            .filter(|at| world.servers[*at].is_up())
            .collect::<Vec<_>>()
        {
            let standing = world.transports[other].own.standing();
            let is_twin = matches!(self.others, Others::Twins | Others::OneTwin);
            let last = world.servers[other].log.last();
            if last.is_some_and(|it| written.contains(it)) {
                world.break_rule(
                    "admission",
                    format!("process {other} has received the data"),
                );
            } else if is_twin && standing != Standing::Waiting {
                world.break_rule("twins", format!("process {other} is {standing:?}"));
            }
        }
    }

    /// Runs until these processes serve, and all have applied a new write.
    fn await_service(&mut self, what: &str, servers: &[usize]) {
        let known = self.acknowledged.len();
        self.run_until(what, |world| {
            let mut all = servers.iter().map(|at| &world.servers[*at]);
            all.all(|it| it.epoch().is_some() && it.applied.len() > known)
        });
    }

    fn pass(&mut self, ms: u64) {
        let end = self.world.now + ms * 1000;
        while !self.world.has_ended() && self.world.now < end {
            self.step();
        }
    }

    fn run_until(&mut self, what: &str, is_done: impl Fn(&World) -> bool) {
        let deadline = self.world.now + 2_000 * liveness_timeout_ms(&self.world.options);
        while !self.world.has_ended() && !is_done(&self.world) {
            if self.world.now > deadline {
                self.world
                    .break_rule("liveness", format!("{what} doesn't finish"));
            }
            self.step();
        }
    }

    /// Lets a little time pass, and checks that all serving members have applied the same writes.
    fn step(&mut self) {
        let world = &mut self.world;
        world.run_transports();
        world.run_until(world.now + world.options.tick_ms * 200);
        let count = if self.others == Others::Ensemble {
            MEMBERS.end
        } else {
            OTHERS.end
        };
        for at in (0..count)
            .filter(|at| world.servers[*at].epoch().is_some())
            .collect::<Vec<_>>()
        {
            let applied = &world.servers[at].applied;
            if applied.starts_with(&self.acknowledged) {
                self.acknowledged.clone_from(applied);
            } else if !self.acknowledged.starts_with(applied) {
                world.break_rule(
                    "durability",
                    format!("process {at} lacks acknowledged writes"),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::injected_bugs::BugLocation;
    use crate::world::Counts;

    #[test]
    fn twins_and_strays_get_nothing() {
        let mut counts = Counts::default();
        for seed in 1..=40 {
            let verdict = run(options(seed), false);
            assert_eq!(verdict.violation, None, "seed {seed}");
            counts.add(&verdict.counts);
        }
        for branch in [
            "twin told to wait",
            "twin replaces its original",
            "unproven caller",
        ] {
            assert!(counts.reached.contains_key(branch), "{branch}: {counts:?}");
        }
    }

    #[test]
    fn dialling_whichever_process_answers_loses_a_write() {
        let loses_a_write = |seed| {
            let mut options = options(seed);
            options.bug = Some(BugLocation::Twins);
            let violation = run(options, false).violation;
            violation.is_some_and(|it| it.invariant == "durability")
        };
        assert!((1..=100).any(loses_a_write));
    }
}
