//! If client connections use too much memory in total, each I/O thread closes its connection that
//! uses the most.

use std::sync::Arc;

use roo_state::watch::WatcherId;
use roo_telemetry::counters::Counters;

use super::{Sockets, slot_of};
use crate::client::connection::Phase;

/// Bytes by which the memory of a thread's connections must change before the thread reports it.
const MEMORY_STEP_BYTES: usize = 64 * 1024;

/// Only connections that use more bytes than this are closed when memory is short.
const MEMORY_HOG_BYTES: usize = 256 * 1024;

impl Sockets {
    /// Reports the memory usage of this thread's connections if it has changed significantly. If
    /// the server's total is too high, closes this thread's largest connection.
    pub(super) fn enforce_memory_limit(&mut self) {
        let bytes = self.buffer_bytes + self.watch_bytes + self.cache.excess_bytes();
        let memory = &self.shared.memory;
        if bytes.abs_diff(self.reported_bytes) > MEMORY_STEP_BYTES {
            memory.update_connection_bytes(self.reported_bytes, bytes);
            self.reported_bytes = bytes;
        }
        if bytes > MEMORY_HOG_BYTES && memory.is_low() {
            self.close_largest_connection();
        }
    }

    fn close_largest_connection(&mut self) {
        let shared = Arc::clone(&self.shared);
        let io_shared = self.io_handle().shared.lock();
        let usages = self.connections.iter().map(|(slot, conn)| {
            let watches = io_shared.watches.bytes_of(WatcherId(slot_of(slot)));
            let shared = conn.shared_output.unsent();
            (conn.budget.accounted_bytes + shared + watches, slot)
        });
        let largest = usages.max();
        drop(io_shared);
        let Some((bytes, slot)) = largest.filter(|(bytes, _)| *bytes > MEMORY_HOG_BYTES) else {
            return;
        };
        if let Some(conn) = self.connections.get_mut(slot)
            && conn.phase != Phase::Dead
        {
            conn.phase = Phase::Dead;
            Counters::inc(&shared.stats.counters.memory_connections_closed);
            if shared.memory.warning.is_due(shared.clock.now()) {
                tracing::warn!(
                    peer = %conn.peer,
                    bytes,
                    "connections use too much memory: closed the one that uses most; \
                     raise memoryLimitBytes if the machine has more"
                );
            }
        }
        self.enqueue(slot);
    }
}
