//! A minority of the servers fails while users hold locks, with the timing of real servers. Every
//! user must keep its lock, without a moment of doubt.

use std::sync::Arc;

use roo_client::Client;
use roo_client::recipes::{Lock, Lost};

use super::workload::Shared;
use crate::options::Options;
use crate::users::runtime::UserRuntime;
use crate::users::{Task, UserFaults};
use crate::world::World;

const USERS: usize = 6;

pub(super) fn run_world(seed: u64, is_verbose: bool) -> World {
    let mut world = with_holders(seed, is_verbose);
    world.break_minority();
    world.run_until(world.now + 2 * world.user_timeout_ms() * 1000);
    world
}

/// An ensemble whose users have held their locks for a while.
fn with_holders(seed: u64, is_verbose: bool) -> World {
    let mut world = World::new(Options {
        tick_ms: [600, 2_000][usize::from(seed.is_multiple_of(20))],
        clients: 1,
        proposals: 10,
        skews: 0,
        ..crate::slow::options(seed)
    });
    world.is_verbose = is_verbose;
    world.calm();
    let shared = Arc::new(Shared::default());
    world.recipes = Some(Arc::clone(&shared));
    let known = Arc::clone(&shared);
    let program = move |user, _, client: &Client, runtime: &Arc<UserRuntime>| -> Vec<Task> {
        let (client, runtime, shared) = (client.clone(), Arc::clone(runtime), Arc::clone(&known));
        vec![Box::pin(async move {
            if let Err(lost) = hold(user, &client, &runtime, &shared).await {
                let what = format!("user {user} had to stop: {lost:?}");
                shared.ledger().fail("holders continue", what);
            }
        })]
    };
    world.add_users(USERS, UserFaults::default(), Arc::new(program));
    let timeout_us = world.user_timeout_ms() * 1000;
    let failure = timeout_us + world.rng.below(timeout_us);
    world.run_until(failure);
    let holders = shared.ledger().counts.get("holders").copied();
    if holders != u64::try_from(USERS).ok() {
        world.break_rule("liveness of users", format!("{holders:?} users hold"));
    }
    world
}

/// Holds the user's own lock until it's lost.
async fn hold(
    user: usize,
    client: &Client,
    runtime: &Arc<UserRuntime>,
    shared: &Shared,
) -> Result<(), Lost> {
    runtime.nap(1_000_000).await;
    let lock = Lock::new(client, &format!("/lock-{user}"));
    let guard = lock.acquire().await.map_err(Lost::Unknown)?;
    shared.ledger().count("holders");
    guard.while_held(std::future::pending()).await
}

#[cfg(test)]
mod tests {
    #[test]
    fn fires_when_fast_clocks_end_a_session_during_its_lease() {
        let mut world = super::with_holders(70, false);
        for server in 0..world.servers.len() {
            world.servers[server].clock.set_rate(world.now, 12_000);
            world.rearm(server);
        }
        world.run_until(world.now + world.user_timeout_ms() * 1000);
        let violation = world.violation.unwrap();
        assert_eq!(violation.invariant, "lease", "{violation:?}");
    }
}
