//! A non-blocking semaphore that shares its permits fairly between client addresses: an address can
//! hold at most about half of the permits that the others have left.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use roo_base::caller::network;

/// A pool of permits, each of which stands for one stream or one byte.
pub(crate) struct FairSemaphore(Mutex<Counts>);

struct Counts {
    free: usize,
    /// The permits held by each client network, as grouped by `network`.
    taken: HashMap<IpAddr, usize>,
}

/// `count` permits of a [`FairSemaphore`], which are released on drop.
pub(crate) struct Permit {
    network: IpAddr,
    count: usize,
    semaphore: Arc<FairSemaphore>,
}

impl FairSemaphore {
    pub(crate) fn new(free: usize) -> Arc<Self> {
        let taken = HashMap::new();
        Arc::new(Self(Mutex::new(Counts { free, taken })))
    }

    /// Takes `count` permits, unless the address would then hold more than are currently free.
    pub(crate) fn try_acquire(self: &Arc<Self>, address: IpAddr, count: usize) -> Option<Permit> {
        let network = network(address);
        let mut counts = self.0.lock();
        let taken = counts.taken.get(&network).copied().unwrap_or(0);
        if taken + count > counts.free {
            return None;
        }
        counts.free -= count;
        counts.taken.insert(network, taken + count);
        let semaphore = Arc::clone(self);
        Some(Permit {
            network,
            count,
            semaphore,
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.semaphore.0.lock();
        counts.free += self.count;
        let taken = counts.taken.remove(&self.network).unwrap_or(0);
        let left = taken.saturating_sub(self.count);
        if left > 0 {
            counts.taken.insert(self.network, left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_callers_leave_permits_to_others() {
        let permits = FairSemaphore::new(8);
        let all = |address: &str| -> Vec<Permit> {
            let address = address.parse().unwrap();
            std::iter::from_fn(|| permits.try_acquire(address, 1)).collect()
        };
        let first = all("2001:db8::1");
        assert_eq!(first.len(), 4);
        assert_eq!(all("2001:db8::2").len(), 0);
        let others = [all("10.0.0.1"), all("10.0.0.2")];
        assert_eq!(others.each_ref().map(Vec::len), [2, 1]);
        drop((first, others));
        assert_eq!(all("10.0.0.3").len(), 4);
        assert!(permits.0.lock().taken.is_empty());
    }
}
