//! One semaphore per key, such as a client address. Acquiring it before a global semaphore keeps a
//! single client from filling the global semaphore's queue.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// A map of semaphores that are created on demand, and dropped when they are no longer referenced.
#[derive(Debug)]
pub(crate) struct KeyedSemaphore<K> {
    permits_per_key: usize,
    semaphores: Mutex<HashMap<K, Weak<Semaphore>>>,
}

impl<K: Eq + Hash> KeyedSemaphore<K> {
    /// Creates an empty map whose semaphores will have `permits` permits each.
    pub(crate) fn new(permits: usize) -> Self {
        let semaphores = Mutex::default();
        Self {
            permits_per_key: permits,
            semaphores,
        }
    }

    /// Returns the semaphore for `key`, creating it if necessary.
    pub(crate) fn get(&self, key: K) -> Arc<Semaphore> {
        let mut semaphores = self.semaphores.lock();
        if let Some(semaphore) = semaphores.get(&key).and_then(Weak::upgrade) {
            return semaphore;
        }
        // Remove dead entries before the map would have to grow.
        if semaphores.len() == semaphores.capacity() {
            semaphores.retain(|_, semaphore| semaphore.strong_count() > 0);
        }
        let semaphore = Arc::new(Semaphore::new(self.permits_per_key));
        semaphores.insert(key, Arc::downgrade(&semaphore));
        semaphore
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shares_in_use_are_kept() {
        let shares = KeyedSemaphore::new(2);
        let _permit = shares.get(0).try_acquire_owned().unwrap();
        for key in 1..1000 {
            assert_eq!(shares.get(key).available_permits(), 2);
        }
        assert_eq!(shares.get(0).available_permits(), 1);
        assert!(shares.semaphores.lock().len() < 10);
    }
}
