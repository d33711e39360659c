//! Random numbers that needn't be secret.

use std::hash::{BuildHasher, RandomState};

/// A random number, not for cryptography. Relies on each `RandomState` having different keys.
pub fn random() -> u64 {
    RandomState::new().hash_one(0)
}
