//! Random numbers from a seed, so that the callers decide where randomness comes from.

use std::fmt;

use sha2::{Digest as _, Sha256};

/// Makes unpredictable bytes from an unpredictable seed.
pub struct Random {
    seed: [u8; 32],
    count: u64,
}

impl Random {
    /// Creates a generator. The seed must come from the operating system and be used only once.
    #[must_use]
    pub const fn new(seed: [u8; 32]) -> Self {
        Self { seed, count: 0 }
    }

    /// The next 32 bytes.
    pub fn block(&mut self) -> [u8; 32] {
        self.count += 1;
        let hash = Sha256::new().chain_update(self.seed);
        hash.chain_update(self.count.to_be_bytes())
            .finalize()
            .into()
    }

    /// A confounder: the 16 random bytes that Kerberos puts before a message when encrypting it.
    pub fn confounder(&mut self) -> [u8; 16] {
        let block = self.block();
        std::array::from_fn(|at| block.get(at).copied().unwrap_or_default())
    }

    /// A random 30-bit nonce or sequence number. Some implementations fail to decode larger ones.
    pub fn number(&mut self) -> u32 {
        let [a, b, c, d, ..] = self.block();
        u32::from_be_bytes([a, b, c, d]) >> 2
    }
}

impl fmt::Debug for Random {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Random")
    }
}
