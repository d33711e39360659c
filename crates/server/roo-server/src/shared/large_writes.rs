//! Limits the large writes that are in progress, and shares that limit fairly among connections.
//!
//! A write's *weight* estimates its cost in bytes (see `client::write_weight`). The *window* is the
//! total weight that may be in progress.
//!
//! All writes pass through the same queues, so these decide how long everybody else waits, and how much
//! memory the other servers need. A write that doesn't fit stays in its connection's input. Waiting
//! writes are ordered by weighted fair queueing, so a light one overtakes heavy ones, and none starves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

/// The weight that may be in progress while commits are fast: work for some tens of milliseconds.
const BASE_WINDOW: usize = 1 << 20;

/// The window grows by [`BASE_WINDOW`] for each multiple of this duration that a commit takes.
/// Otherwise slow disks and links would lower the throughput.
const WINDOW_GROWTH_TIME: Duration = Duration::from_millis(100);

/// Like `WINDOW_GROWTH_TIME`, for the commit of a light write that had no other write ahead of it.
/// Such a commit only waits for the disks and links, so a larger window doesn't prolong it.
const IDLE_GROWTH_TIME: Duration = Duration::from_millis(8);

/// A virtual finishing time, and a number that makes it unique.
type Key = (u64, u64);

/// Tells a waiting connection that its turn has come.
type Wake = Box<dyn FnOnce() + Send>;

/// The large writes of all connections.
pub(crate) struct LargeWrites {
    max_window: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    /// The weight of the admitted writes.
    used: usize,
    window: usize,
    /// See [`IDLE_GROWTH_TIME`].
    idle_time: Duration,
    /// The finishing time of the write that was admitted last.
    virtual_time: u64,
    tickets: u64,
    /// The number of tickets that are [blocked](Ticket::mark_blocked).
    blocked: usize,
    waiting: BTreeMap<Key, (usize, Wake)>,
}

impl Queue {
    /// The last write may exceed the window, so that any write fits.
    const fn has_room(&self) -> bool {
        self.used < self.window
    }
}

/// A write's place in the queue, and then its share of the window. Dropping it gives up either.
#[derive(Debug)]
pub(crate) struct Ticket {
    writes: Arc<LargeWrites>,
    key: Key,
    weight: usize,
    submitted_at: Option<Instant>,
    measures_idle_time: bool,
    is_blocked: bool,
}

impl LargeWrites {
    pub(crate) fn new(max_window: usize) -> Arc<Self> {
        let this = Self::with_fixed_window(max_window);
        this.queue.lock().window = BASE_WINDOW.min(max_window);
        this
    }

    /// For tickets that are never [attached](Ticket::attach).
    pub(crate) fn with_fixed_window(window: usize) -> Arc<Self> {
        Arc::new(Self {
            max_window: window,
            queue: Mutex::new(Queue {
                window,
                ..Queue::default()
            }),
        })
    }

    /// Queues a write. If it isn't admitted at once, `wake` is called when it is.
    pub(crate) fn enter(
        self: &Arc<Self>,
        weight: usize,
        wake: impl FnOnce() + Send + 'static,
    ) -> Ticket {
        let mut queue = self.queue.lock();
        queue.tickets += 1;
        let measures_idle_time = queue.used == 0 && weight <= BASE_WINDOW / 8;
        let key = (queue.virtual_time + weight as u64, queue.tickets);
        if queue.has_room() {
            queue.used += weight;
        } else {
            queue.waiting.insert(key, (weight, Box::new(wake)));
        }
        Ticket {
            writes: Arc::clone(self),
            key,
            weight,
            submitted_at: None,
            measures_idle_time,
            is_blocked: false,
        }
    }
}

impl std::fmt::Debug for LargeWrites {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LargeWrites").finish_non_exhaustive()
    }
}

impl Ticket {
    pub(crate) fn is_admitted(&self) -> bool {
        !self.writes.queue.lock().waiting.contains_key(&self.key)
    }

    /// Records that the holder now waits for the server, and no longer for its client.
    pub(crate) fn mark_blocked(&mut self) {
        if !std::mem::replace(&mut self.is_blocked, true) {
            self.writes.queue.lock().blocked += 1;
        }
    }

    /// Whether any holder waits for the server, so that the queue will move whatever clients do.
    pub(crate) fn is_behind_blocked(&self) -> bool {
        self.writes.queue.lock().blocked > 0
    }

    /// Copies the write's body. The ticket lasts as long as the copy, even if its connection closes.
    pub(crate) fn attach(mut self, body: &[u8]) -> Bytes {
        struct Body {
            bytes: Box<[u8]>,
            _ticket: Ticket,
        }
        impl AsRef<[u8]> for Body {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        self.submitted_at = Some(Instant::now());
        Bytes::from_owner(Body {
            bytes: body.into(),
            _ticket: self,
        })
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut queue = self.writes.queue.lock();
        queue.blocked -= usize::from(self.is_blocked);
        if queue.waiting.remove(&self.key).is_some() {
            return;
        }
        queue.used -= self.weight;
        if let Some(at) = self.submitted_at {
            let time = at.elapsed();
            if self.measures_idle_time || time < queue.idle_time {
                queue.idle_time = time;
            }
            let steps = time.as_millis() / WINDOW_GROWTH_TIME.as_millis()
                + queue.idle_time.as_millis() / IDLE_GROWTH_TIME.as_millis();
            let window = usize::try_from((1 + steps) * BASE_WINDOW as u128);
            queue.window = window.unwrap_or(usize::MAX).min(self.writes.max_window);
        }
        while queue.has_room()
            && let Some(((finish, _), (weight, wake))) = queue.waiting.pop_first()
        {
            queue.virtual_time = queue.virtual_time.max(finish);
            queue.used += weight;
            wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn light_writes_overtake_a_heavy_one_until_they_have_had_as_much() {
        let (writes, (sender, woken)) = (LargeWrites::new(10), mpsc::channel());
        let enter = |weight| {
            let sender = sender.clone();
            writes.enter(weight, move || sender.send(weight).unwrap())
        };
        let mut running = enter(10);
        let heavy = enter(35);
        drop(enter(1));
        for _ in 0..4 {
            assert!(running.is_admitted() && !heavy.is_admitted());
            running = enter(10);
        }
        assert_eq!(Vec::from_iter(woken.try_iter()), [10, 10, 10, 35]);

        let body = heavy.attach(b"data");
        assert!(!running.is_admitted());
        drop(body);
        assert!(running.is_admitted());
    }
}
