//! The conditions between a test's servers, drawn from a seed: delay, jitter, loss and sudden changes.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use roo_testkit::random::Random;

use super::Network;
use super::delay::{self, Delay};

/// How often the delay varies.
const STEP: Duration = Duration::from_millis(100);

/// The longest round trip that a seed draws.
const MAX_ROUND_TRIP_MS: u64 = 600;

/// The options of a test that can run on such a network.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct NetworkArgs {
    /// Draw the delay, jitter and loss of the packets between servers from this seed
    #[arg(long, value_name = "SEED")]
    network: Option<u64>,
    /// Give the packets between servers this round-trip time
    #[arg(long, value_name = "MS", conflicts_with = "network")]
    round_trip_ms: Option<u64>,
}

impl NetworkArgs {
    /// `None` if the test should leave the packets alone.
    pub(crate) fn profile(self) -> Option<Profile> {
        let steady = |round_trip_ms| Profile {
            round_trip_ms,
            ..Profile::default()
        };
        let drawn = self.network.map(Profile::draw);
        drawn.or(self.round_trip_ms.map(steady))
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Profile {
    seed: u64,
    round_trip_ms: u64,
    /// The most that is added to the delay in each direction.
    jitter_ms: u64,
    lost_per_thousand: usize,
    /// The mean number of steps after which the round trip changes at once; 0 if it never does.
    steps_per_change: usize,
}

impl Profile {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut random = Random::new(seed);
        Self {
            seed,
            round_trip_ms: random.pick(&[0, 2, 30, 120, 300, MAX_ROUND_TRIP_MS]),
            jitter_ms: random.pick(&[0, 5, 40]),
            lost_per_thousand: random.pick(&[0, 0, 1, 10]),
            steps_per_change: random.pick(&[0, 100, 300]),
        }
    }

    /// Applies the profile until the result is dropped.
    pub(crate) fn apply(mut self, network: &Network) -> Result<Delay> {
        println!("network: {self:?}");
        let (servers, ms) = (network.servers(), self.round_trip_ms / 2);
        let delay = delay::start_for(network, &servers, ms, self.lost_per_thousand)?;
        let mut random = Random::new(self.seed);
        delay.vary(STEP, move || {
            if self.steps_per_change > 0 && random.below(self.steps_per_change) == 0 {
                self.round_trip_ms = random.between(0, MAX_ROUND_TRIP_MS);
            }
            self.round_trip_ms / 2 + random.between(0, self.jitter_ms)
        });
        Ok(delay)
    }
}
