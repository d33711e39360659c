//! Divides `memoryLimitBytes` among the tree and all queues and buffers (ADR 0061).
//!
//! Each I/O thread counts the memory of its own connections and reports it only after a large
//! change, so counting costs nothing per request.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::log_limiter::LogLimiter;

const MIB: usize = 1 << 20;

/// Buffers get half of a limit up to this size, and a quarter of the rest.
const SMALL_SERVER_BYTES: u64 = 512 << 20;

/// Buffers are never smaller than with this limit, because the largest request must fit.
const SMALLEST_SERVER_BYTES: usize = 128 * MIB;

/// The size of everything that clients can fill, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The whole process.
    pub limit: u64,
    /// The nodes and their ACLs, and the history of changes.
    pub tree: u64,
    /// The buffers, requests in flight and watches of all connections.
    pub connections: usize,
    /// One connection's watches. It's less than `connections`, so that a single client gets an error
    /// instead of being closed.
    pub watches: usize,
    /// The sessions that clients have left behind at this server.
    pub abandoned_sessions: usize,
    /// One reply with a list of children, or with the results of a multiRead.
    pub reply: usize,
    /// The paths in the response to an admin command such as `dump`.
    pub listing: usize,
    /// The replies that a client may leave unread before its requests wait.
    pub unread_replies: usize,
    /// The replies and events that a client may leave unread before it's closed.
    pub unread_output: usize,
    /// The replies and events on their way to one I/O thread, which takes them in each round.
    pub outbox: usize,
    /// The large writes of this server's clients that are in progress.
    pub large_writes: usize,
    /// The committed records that are kept for learners that reconnect.
    pub commit_log: usize,
    /// The records that wait for a leader's disk. This and the next queue share their records with the
    /// commit log.
    pub unsynced: usize,
    /// The messages that wait to be sent to one other server.
    pub send_queue: usize,
    /// The records that wait for a learner's disk, or for a leader after the start.
    pub storage_queue: usize,
    /// The messages from one other server that wait for the replica.
    pub receive_queue: usize,
    /// Each of the HTTP API's four budgets for requests and responses.
    pub api_messages: usize,
    /// Each of its budgets for watch events and for the responses to admin commands.
    pub api_queues: usize,
    /// What its watches and sessions keep between requests.
    pub api_streams: usize,
    /// The lines that wait for the audit log.
    pub audit_queue: usize,
}

impl MemoryBudget {
    /// Divides `limit` bytes; 0 means four fifths of the container's or the machine's memory.
    /// `request_bytes` is the size of the largest request.
    #[must_use]
    pub fn new(limit: u64, request_bytes: usize) -> Self {
        let limit = if limit > 0 {
            limit
        } else {
            roo_os::memory::available().map_or(u64::MAX, |bytes| bytes / 5 * 4)
        };
        // The shares below add up to half of this.
        let base = limit - limit.saturating_sub(SMALL_SERVER_BYTES) / 2;
        let scale = usize::try_from(base)
            .unwrap_or(usize::MAX)
            .max(SMALLEST_SERVER_BYTES);
        let share = |divisor: usize, max_mib: usize| (scale / divisor).min(max_mib * MIB);
        let requests = |count: usize| request_bytes.max(MIB).saturating_mul(count);
        Self {
            limit,
            tree: limit - base / 2,
            connections: (scale / 16 * 3).max(requests(4)),
            watches: scale / 8,
            abandoned_sessions: share(64, 64),
            reply: (scale / 16).max(requests(1)),
            listing: share(64, 64),
            unread_replies: share(256, 16),
            unread_output: share(4, 256).max(requests(4)),
            outbox: share(16, 128),
            large_writes: share(64, 256),
            commit_log: share(32, 64),
            unsynced: share(8, 2048),
            send_queue: share(8, 256).max(requests(8)),
            storage_queue: share(32, 64),
            receive_queue: share(128, 8),
            api_messages: share(64, 256).max(requests(5).min(256 * MIB)),
            api_queues: share(128, 64),
            api_streams: share(32, 1024),
            audit_queue: share(64, 16),
        }
    }
}

/// Tracks how much of the budget the connections use.
#[derive(Debug)]
pub struct Memory {
    pub budget: MemoryBudget,
    /// Bytes used by the buffers, requests in flight and watches of all connections.
    connection_bytes: AtomicUsize,
    /// Rate-limits the warning that a write was refused for lack of memory.
    pub write_warning: LogLimiter,
    /// Rate-limits the warning that a connection was closed for lack of memory.
    pub close_warning: LogLimiter,
}

impl Memory {
    #[must_use]
    pub fn new(budget: MemoryBudget) -> Self {
        Self {
            budget,
            connection_bytes: AtomicUsize::new(0),
            write_warning: LogLimiter::default(),
            close_warning: LogLimiter::default(),
        }
    }

    /// The bytes that remain of the budget after subtracting `tree_bytes` and the connections'
    /// memory.
    #[must_use]
    pub fn remaining_bytes(&self, tree_bytes: u64) -> u64 {
        let connection_bytes = self.connection_bytes.load(Ordering::Relaxed) as u64;
        self.budget
            .limit
            .saturating_sub(tree_bytes.saturating_add(connection_bytes))
    }

    /// Records that a thread's connections use `after` bytes instead of `before`.
    #[inline]
    pub fn update_connection_bytes(&self, before: usize, after: usize) {
        self.connection_bytes
            .fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Whether connections use so much that clients must slow down.
    #[must_use]
    #[inline]
    pub fn is_low(&self) -> bool {
        self.connection_bytes.load(Ordering::Relaxed) > self.budget.connections / 4 * 3
    }

    /// By how many bytes connections exceed their share.
    #[must_use]
    #[inline]
    pub fn excess_bytes(&self) -> usize {
        self.connection_bytes
            .load(Ordering::Relaxed)
            .saturating_sub(self.budget.connections)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_add_up_to_the_limit() {
        for mib in [320, 512, 3000, 100_000] {
            let it = MemoryBudget::new(mib << 20, MIB);
            let api = 4 * it.api_messages + 2 * it.api_queues + it.api_streams;
            let buffers = it.connections + it.unsynced + it.receive_queue + api;
            assert!(it.tree + buffers as u64 <= it.limit, "{it:?}");
            assert!(it.tree >= it.limit / 2, "{it:?}");
        }
    }

    #[test]
    fn clients_slow_down_before_any_is_closed() {
        let memory = Memory::new(MemoryBudget::new(256 << 20, MIB));
        memory.update_connection_bytes(0, 49 * MIB);
        assert_eq!((memory.is_low(), memory.excess_bytes()), (true, MIB));
        memory.update_connection_bytes(49 * MIB, 37 * MIB);
        assert_eq!((memory.is_low(), memory.excess_bytes()), (true, 0));
        memory.update_connection_bytes(37 * MIB, 36 * MIB);
        assert!(!memory.is_low());
    }
}
