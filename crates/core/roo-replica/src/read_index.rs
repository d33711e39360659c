//! The read index is the zxid that a linearizable read must see. An I/O thread requests it from the
//! leader for the reads that wait on its connections, and then serves these reads itself.
//!
//! A thread has only one open request at a time. The request covers the reads that were in the
//! connections' input buffers when it was made. A later read may follow a write that the leader's
//! answer doesn't include, so it waits for the next request. The module `rounds` combines the
//! requests of all threads.
//!
//! Source: Ongaro, "Consensus: Bridging Theory and Practice", section 6.4.

use alloc::vec::{Drain, Vec};

use crate::event::{ConnId, ReadIndexRequest};

/// Whether the next reads on a connection can be served. Offsets refer to the connection's input
/// buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadIndexState {
    /// No read has asked for a read index.
    #[default]
    Idle,
    /// The reads wait for the next request.
    Waiting,
    /// The open request covers the first `upto` bytes.
    Requested { upto: usize },
    /// Reads that end within the first `upto` bytes can be served.
    Confirmed { upto: usize },
}

impl ReadIndexState {
    /// Whether reads are waiting for the leader's answer.
    #[must_use]
    pub const fn is_waiting(self) -> bool {
        matches!(self, Self::Waiting | Self::Requested { .. })
    }

    /// Whether a read that ends at `end` can be served.
    #[must_use]
    pub const fn covers(self, end: usize) -> bool {
        matches!(self, Self::Confirmed { upto } if end <= upto)
    }

    pub const fn request(&mut self, upto: usize) {
        *self = Self::Requested { upto };
    }

    pub const fn confirm(&mut self) {
        if let Self::Requested { upto } = *self {
            *self = Self::Confirmed { upto };
        }
    }

    /// Notes that the first `served` bytes have been processed and removed.
    pub const fn consume(&mut self, served: usize) {
        if let Self::Confirmed { upto } = *self {
            *self = if upto > served {
                Self::Confirmed {
                    upto: upto - served,
                }
            } else {
                Self::Idle
            };
        }
    }
}

/// The read-index requests of one I/O thread.
#[derive(Debug)]
pub struct ReadIndexRequests {
    thread: usize,
    /// The number of the last request.
    number: u64,
    /// Whether the last request is still unanswered.
    is_open: bool,
    /// Connections for the next request.
    waiting: Vec<ConnId>,
    /// Connections of the open request.
    requested: Vec<ConnId>,
}

impl ReadIndexRequests {
    #[must_use]
    pub const fn new(thread: usize) -> Self {
        Self {
            thread,
            number: 0,
            is_open: false,
            waiting: Vec::new(),
            requested: Vec::new(),
        }
    }

    /// Adds a connection to the next request.
    pub fn add_waiter(&mut self, conn: ConnId) {
        self.waiting.push(conn);
    }

    /// Whether to make the next request.
    #[must_use]
    pub const fn is_due(&self) -> bool {
        !self.is_open && !self.waiting.is_empty()
    }

    /// Makes the next request if it's due, and calls `request` for each of its connections.
    pub fn next_request(&mut self, mut request: impl FnMut(ConnId)) -> Option<ReadIndexRequest> {
        if !self.is_due() {
            return None;
        }
        self.is_open = true;
        self.number += 1;
        self.requested.append(&mut self.waiting);
        self.requested.iter().for_each(|conn| request(*conn));
        Some(ReadIndexRequest {
            thread: self.thread,
            number: self.number,
        })
    }

    /// Completes the request with this number, and returns its connections. Returns none if it
    /// isn't the open request.
    pub fn confirmed(&mut self, number: u64) -> Drain<'_, ConnId> {
        if !self.is_open || number != self.number {
            return self.requested.drain(..0);
        }
        self.is_open = false;
        self.requested.drain(..)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    const A: ConnId = ConnId(1);
    const B: ConnId = ConnId(2);

    fn next_request(requests: &mut ReadIndexRequests) -> Option<(u64, Vec<ConnId>)> {
        let mut conns = Vec::new();
        let request = requests.next_request(|conn| conns.push(conn))?;
        Some((request.number, conns))
    }

    #[test]
    fn reads_that_arrive_while_a_request_is_open_wait_for_the_next() {
        let mut requests = ReadIndexRequests::new(3);
        assert_eq!(next_request(&mut requests), None);
        requests.add_waiter(A);
        assert_eq!(next_request(&mut requests), Some((1, vec![A])));
        requests.add_waiter(B);
        assert_eq!(next_request(&mut requests), None);
        assert_eq!(requests.confirmed(1).collect::<Vec<_>>(), [A]);
        assert_eq!(next_request(&mut requests), Some((2, vec![B])));
    }

    #[test]
    fn a_read_index_covers_only_requests_that_had_arrived_completely() {
        let mut state = ReadIndexState::default();
        assert!(!state.is_waiting() && !state.covers(0));
        state = ReadIndexState::Waiting;
        state.confirm();
        assert!(state.is_waiting(), "there was no request");
        state.request(25);
        assert!(state.is_waiting() && !state.covers(10));
        state.confirm();
        assert!(state.covers(25) && !state.covers(26));
        state.consume(20);
        assert!(state.covers(5) && !state.covers(6));
        state.consume(5);
        assert_eq!(state, ReadIndexState::Idle);
    }
}
