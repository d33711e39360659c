//! Runs the client's recipes on a whole ensemble with every kind of fault. Users lock, count,
//! queue, lead and watch while servers crash, and while users pause, die and lose connections with
//! requests and replies in flight. In the calm that follows, every user must finish, and the
//! results must be consistent. Every tenth seed checks instead that the failure of a minority
//! stops no holder.

use std::sync::Arc;

use crate::options::Options;
use crate::rng::Rng;
use crate::run::{Verdict, end_if_waiting_for_operator, judge};
use crate::users::UserFaults;
use crate::world::World;

pub mod barriers;
#[cfg(test)]
mod committed;
pub mod followers;
pub mod ledger;
pub mod naive;
mod one_failure;
pub mod workload;

use ledger::Ledger;
use naive::Mistake;
use workload::{ARRIVE, Shared};

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The verdict, as for other runs.
    pub verdict: Verdict,
    /// How often each thing was done.
    pub done: Vec<(&'static str, u64)>,
}

/// The options of a seed: an ensemble that serves clients. One of the simulator's own is enough.
pub fn options(seed: u64) -> Options {
    let mut options = Options::draw(seed);
    options.clients = 1;
    options.wrong_trees = 0;
    // No session expires while epochs are shorter than its timeout, and users never stop writing.
    options.last_counter = u32::MAX;
    // Users write so much that the packets which back-pressure holds back take long to simulate.
    options.backlog_bytes = usize::MAX;
    options.duration_ms = options.duration_ms.min(6_000);
    options
}

/// Settings that aren't drawn from the seed.
#[derive(Clone, Copy, Debug, Default)]
struct Plan {
    naive: Option<Mistake>,
    /// The number of users, and the recipes that they run, one bit each.
    users: Option<(usize, u64)>,
}

pub fn run(seed: u64, naive: Option<Mistake>, is_verbose: bool) -> Outcome {
    let plan = Plan {
        naive,
        ..Plan::default()
    };
    run_plan(seed, plan, is_verbose)
}

/// Whether a seed reveals a deliberate mistake by breaking the expected rule.
pub fn is_seen(seed: u64, naive: Mistake, rule: &str) -> bool {
    let violation = run(seed, Some(naive), false).verdict.violation;
    violation.is_some_and(|violation| violation.invariant == rule)
}

fn run_plan(seed: u64, plan: Plan, is_verbose: bool) -> Outcome {
    let mut done = Vec::new();
    let verdict = judge(seed, || {
        let world = match plan.naive.is_none() && seed.is_multiple_of(10) {
            true => one_failure::run_world(seed, is_verbose),
            false => run_world(seed, plan, is_verbose),
        };
        if let Some(shared) = &world.recipes {
            let counts = &shared.ledger().counts;
            done.extend(counts.iter().map(|(what, count)| (*what, *count)));
        }
        done.push(("cuts of users", world.users.cuts));
        done.push(("lives of users", world.users.lives));
        world
    });
    Outcome { verdict, done }
}

fn run_world(seed: u64, plan: Plan, is_verbose: bool) -> World {
    let mut rng = Rng::new(seed ^ 0x7E57_0F0A_0710_0500);
    let mut world = World::new(options(seed));
    world.is_verbose = is_verbose;
    let faults = UserFaults {
        cuts: rng.pick(&[0, 1_000, 5_000, 20_000]),
        pauses: rng.pick(&[0, 500, 2_000]),
        pause_max_ms: rng.pick(&[20, 300, 3_000]),
        deaths: rng.pick(&[0, 200, 1_000]),
    };
    let mix = match plan.naive {
        Some(_) => u64::MAX,
        None => rng.next_u64() | rng.next_u64(),
    };
    let (users, mix) = plan.users.unwrap_or((rng.pick(&[2, 3, 4, 6]), mix));
    let shared = Arc::new(Shared {
        naive: plan.naive,
        mix,
        leases_hold: world.leases_hold(),
        ..Shared::default()
    });
    let known = Arc::clone(&shared);
    let program = move |user, life, client: &_, runtime: &_| {
        workload::program(&known, user, life, client, runtime)
    };
    world.recipes = Some(Arc::clone(&shared));
    world.add_users(users, faults, Arc::new(program));
    storm_and_calm(&mut world, &shared);
    world
}

fn storm_and_calm(world: &mut World, shared: &Shared) {
    world.run_until(world.options.duration_ms * 1000);
    if world.has_ended() {
        return;
    }
    world.calm();
    world.end_users();
    // Sessions of dead users must expire, and every user must get its turn in each line.
    let bound_ms =
        crate::run::liveness_timeout_ms(&world.options) * 4 + world.user_timeout_ms() * 8;
    let end = world.now + bound_ms * 1000;
    while !world.has_ended() && !world.are_users_finished() {
        let next = world.now + 20_000;
        world.run_until(next);
        if world.now > end && world.violation.is_none() {
            let doing = shared.ledger().doing.clone();
            let users = world.describe_users();
            let nodes: Vec<String> = ["/lock/", "/rw/", "/lead/", "/sem/", "/q/", "/q-locks/"]
                .iter()
                .flat_map(|below| world.oracle.present_below(below))
                .map(str::to_owned)
                .collect();
            let what = format!(
                "not finished {bound_ms} ms after the storm: {doing:?}; {users}; {nodes:?}"
            );
            let is_behind = doing.iter().any(|(_, what)| ARRIVE.contains(what));
            let rule = match is_behind {
                true => "last change",
                false => "liveness of users",
            };
            end_if_waiting_for_operator(world, &[]);
            world.break_rule(rule, what);
        }
    }
    // The nodes of dead users disappear with their sessions; nobody had to wait for all of them.
    let end = world.now + world.user_timeout_ms() * 4 * 1000;
    while !world.has_ended() && world.now < end && Ledger::leftover(&world.oracle).is_some() {
        let next = world.now + 20_000;
        world.run_until(next);
    }
    if world.violation.is_none()
        && let Err((rule, what)) = shared.ledger().check_all(&world.oracle)
    {
        world.break_rule(rule, what);
    }
}

impl World {
    /// Checks what users claim to hold.
    pub(crate) fn check_users(&mut self) {
        if let Some(shared) = self.recipes.clone()
            && let Err((rule, what)) = shared.ledger().check(&self.oracle)
        {
            self.break_rule(rule, what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_one_run() {
        let (first, second) = (run(3, None, false), run(3, None, false));
        assert_eq!(first.verdict.violation, None);
        assert_eq!(first.verdict.trace, second.verdict.trace);
        assert_eq!(first.done, second.done);
        assert_ne!(first.verdict.trace, 0);
    }

    #[test]
    fn the_failure_of_a_minority_stops_no_holder() {
        for seed in [70, 110, 120] {
            assert_eq!(run(seed, None, false).verdict.violation, None);
        }
    }

    /// Some members of a double barrier arrive late, and their servers lag behind.
    #[test]
    fn a_participant_may_leave_before_a_stale_server_shows_another() {
        let plan = Plan {
            users: Some((6, 1 << 10)),
            ..Plan::default()
        };
        for seed in [217, 2633] {
            assert_eq!(run_plan(seed, plan, false).verdict.violation, None);
        }
    }
}
