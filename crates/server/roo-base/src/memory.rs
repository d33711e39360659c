//! The memory budget of the whole process. The server refuses to grow before the system kills it:
//! nodes may use three quarters of the budget, and connections the rest.
//!
//! Each I/O thread counts the memory of its own connections and reports it only after a large
//! change, so counting costs nothing per request.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits;
use crate::log_limiter::LogLimiter;

#[derive(Debug)]
pub struct Memory {
    limit: u64,
    /// Bytes used by the buffers, requests in flight and watches of all connections.
    connection_bytes: AtomicUsize,
    /// Rate-limits the warning that something was refused for lack of memory.
    pub warning: LogLimiter,
}

impl Memory {
    /// A budget of `limit` bytes; 0 means four fifths of the container's or the machine's memory.
    #[must_use]
    pub fn new(limit: u64) -> Self {
        let limit = if limit > 0 {
            limit
        } else {
            roo_os::memory::available().map_or(u64::MAX, |bytes| bytes / 5 * 4)
        };
        Self {
            limit,
            connection_bytes: AtomicUsize::new(0),
            warning: LogLimiter::default(),
        }
    }

    /// Bytes that the process may use.
    #[must_use]
    pub const fn limit(&self) -> u64 {
        self.limit
    }

    /// Bytes that the tree may use.
    #[must_use]
    pub const fn max_tree_bytes(&self) -> u64 {
        self.limit / 4 * 3
    }

    /// Bytes that the watches of one connection may take. That's less than the share of all
    /// connections, so that a single client gets an error instead of being closed.
    #[must_use]
    pub fn max_watch_bytes(&self) -> usize {
        usize::try_from(self.limit / 5).unwrap_or(usize::MAX)
    }

    /// How many bytes of committed records may wait for a leader's disk: the quarter of the limit that
    /// the tree can't take, but between 64 MiB and 2 GiB.
    #[must_use]
    pub fn max_unsynced_bytes(&self) -> usize {
        usize::try_from((self.limit / 4).clamp(64 << 20, 2 << 30)).unwrap_or(usize::MAX)
    }

    /// The size in bytes of each memory budget of the HTTP API, such as the one for request bodies:
    /// 1/16 of the limit, or 8 times `request_bytes` (the maximum size of a request) if that is
    /// more, clamped to [`limits::API_MEMORY_BYTES`].
    #[must_use]
    pub fn api_budget_bytes(&self, request_bytes: usize) -> usize {
        let [min_bytes, max_bytes] = limits::API_MEMORY_BYTES;
        let share = usize::try_from(self.limit / 16).unwrap_or(max_bytes);
        share
            .max(request_bytes.saturating_mul(8))
            .clamp(min_bytes, max_bytes)
    }

    /// The bytes that remain of the budget after subtracting `tree_bytes` and the connections'
    /// memory.
    #[must_use]
    pub fn remaining_bytes(&self, tree_bytes: u64) -> u64 {
        let connection_bytes = self.connection_bytes.load(Ordering::Relaxed) as u64;
        self.limit
            .saturating_sub(tree_bytes.saturating_add(connection_bytes))
    }

    /// Records that a thread's connections use `after` bytes instead of `before`.
    #[inline]
    pub fn update_connection_bytes(&self, before: usize, after: usize) {
        self.connection_bytes
            .fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Whether connections use more than their share.
    #[must_use]
    #[inline]
    pub fn is_low(&self) -> bool {
        self.connection_bytes.load(Ordering::Relaxed) as u64 > self.limit / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_api_gets_less_memory_on_a_small_server() {
        let mib = |limit: u64, request: usize| {
            Memory::new(limit << 20).api_budget_bytes(request << 20) >> 20
        };
        assert_eq!([512, 2048, 65536].map(|it| mib(it, 1)), [64, 128, 256]);
        assert_eq!(mib(512, 16), 128);
    }

    #[test]
    fn connections_have_a_quarter_of_the_budget() {
        let memory = Memory::new(4000);
        assert_eq!(memory.max_tree_bytes(), 3000);
        memory.update_connection_bytes(0, 900);
        memory.update_connection_bytes(0, 101);
        assert!(memory.is_low());
        memory.update_connection_bytes(101, 100);
        assert!(!memory.is_low());
    }
}
