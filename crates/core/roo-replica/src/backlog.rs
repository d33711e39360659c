//! Back-pressure on the leader when a learner's disk can't keep up.
//!
//! Each record received from the leader comes with a permit: a share of the link's receive budget,
//! which is returned when the permit is dropped. While too many bytes wait to be written, or the
//! log is being replaced, the learner holds on to the permits. The budget then runs out, and the
//! leader has to wait.
//!
//! A server's own transactions need no permits: they are bounded by the number of requests that
//! clients and learners may have in flight.

use alloc::vec::Vec;

use roo_zab::message::Message;

use crate::event::Event;

/// Holds the flow-control permits (`P`) of received records while the storage queue is full.
#[derive(Debug)]
pub struct Backlog<P> {
    max_bytes: usize,
    held: Vec<P>,
}

impl<P> Backlog<P> {
    /// Keeps permits while more than `max_bytes` wait to be written.
    #[must_use]
    pub const fn new(max_bytes: usize) -> Self {
        let held = Vec::new();
        Self { max_bytes, held }
    }

    /// Holds the permit of a received record if the queue is full, and drops it otherwise. Returns
    /// true if back-pressure starts with this record.
    pub fn hold_if_full(&mut self, permit: P, queue: StorageQueue) -> bool {
        if !self.is_full(queue) {
            return false;
        }
        self.held.push(permit);
        self.held.len() == 1
    }

    /// Releases the permits if the disk has caught up.
    pub fn release(&mut self, queue: StorageQueue) {
        if !self.is_full(queue) {
            self.held.clear();
        }
    }

    const fn is_full(&self, queue: StorageQueue) -> bool {
        queue.is_replacing || queue.bytes > self.max_bytes
    }
}

/// The state of the queue of records that wait to be written to the log.
#[derive(Clone, Copy, Debug)]
pub struct StorageQueue {
    /// The size of the records that aren't durable yet.
    pub bytes: usize,
    /// Whether the log is being truncated or replaced, so that no record can be written.
    pub is_replacing: bool,
}

/// Whether an event contains a record for the log.
#[must_use]
pub fn contains_record(event: &Event) -> bool {
    matches!(
        event,
        Event::Zab(roo_zab::Event::Received {
            message: Message::Proposal(_) | Message::Inform(_) | Message::InformAndActivate { .. },
            ..
        })
    )
}

#[cfg(test)]
mod tests {
    use alloc::rc::Rc;

    use super::*;

    #[test]
    fn permits_are_released_when_the_disk_has_caught_up() {
        let permit = Rc::new(());
        let mut backlog = Backlog::new(100);
        let kept = || Rc::strong_count(&permit) - 1;
        let queue = |bytes, is_replacing| StorageQueue {
            bytes,
            is_replacing,
        };
        assert!(!backlog.hold_if_full(Rc::clone(&permit), queue(100, false)));
        assert_eq!(kept(), 0);
        assert!(backlog.hold_if_full(Rc::clone(&permit), queue(101, false)));
        assert!(!backlog.hold_if_full(Rc::clone(&permit), queue(102, false)));
        backlog.release(queue(101, false));
        backlog.release(queue(0, true));
        assert_eq!(kept(), 2);
        backlog.release(queue(100, false));
        assert_eq!(kept(), 0);
    }
}
