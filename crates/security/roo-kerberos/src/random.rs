//! Random numbers from a seed, so that the callers decide where randomness comes from.

use std::fmt;

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};

/// Makes unpredictable bytes from an unpredictable seed.
pub struct Random(ChaCha20Rng);

impl Random {
    /// Creates a generator. The seed must come from the operating system and be used only once.
    #[must_use]
    pub fn new(seed: [u8; 32]) -> Self {
        Self(ChaCha20Rng::from_seed(seed))
    }

    pub(crate) fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill_bytes(bytes);
    }

    /// A random 30-bit nonce or sequence number. Some implementations fail to decode larger ones.
    pub(crate) fn number(&mut self) -> u32 {
        self.0.next_u32() >> 2
    }
}

impl fmt::Debug for Random {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Random")
    }
}
