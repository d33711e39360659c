//! A queue whose consumer takes all items at once.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// A queue between threads, without a size limit of its own. Its producers are bounded instead:
/// clients by the limits on requests in flight, and the leader by the flow control of its
/// connection.
#[derive(Debug)]
pub struct BatchQueue<T> {
    items: Mutex<Vec<T>>,
    arrived: Condvar,
}

impl<T> Default for BatchQueue<T> {
    fn default() -> Self {
        Self {
            items: Mutex::new(Vec::new()),
            arrived: Condvar::new(),
        }
    }
}

impl<T> BatchQueue<T> {
    /// Adds an item.
    pub fn push(&self, item: T) {
        self.items.lock().push(item);
        self.arrived.notify_one();
    }

    /// Adds a batch, and leaves the vector empty.
    pub fn push_all(&self, batch: &mut Vec<T>) {
        if !batch.is_empty() {
            self.items.lock().append(batch);
            self.arrived.notify_one();
        }
    }

    /// Waits up to `timeout` for an item, then swaps all items into `batch`, which should be empty.
    pub fn take(&self, timeout: Duration, batch: &mut Vec<T>) {
        let mut items = self.items.lock();
        if items.is_empty() {
            self.arrived.wait_for(&mut items, timeout);
        }
        std::mem::swap(&mut *items, batch);
    }

    /// Frees the unused capacity.
    pub fn shrink_to_fit(&self) {
        self.items.lock().shrink_to_fit();
    }
}
