//! If the server's connections use too much memory, each I/O thread closes the largest of its own.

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
    /// Reports the memory of this thread's connections after a large change. If all connections of
    /// the server use too much, closes the largest one here.
    pub(super) fn spare_memory(&mut self) {
        let bytes = self.buffer_bytes + self.watch_bytes + self.cache.excess_bytes();
        let memory = &self.shared.memory;
        if bytes.abs_diff(self.shown_bytes) > MEMORY_STEP_BYTES {
            memory.count(self.shown_bytes, bytes);
            self.shown_bytes = bytes;
        }
        if bytes > MEMORY_HOG_BYTES && memory.is_tight() {
            self.close_worst();
        }
    }

    fn close_worst(&mut self) {
        let shared = Arc::clone(&self.shared);
        let own = self.own().shared.lock();
        let taken = self.connections.iter().map(|(slot, conn)| {
            let watches = own.watches.bytes_of(WatcherId(slot_of(slot)));
            let shared = conn.shared_output.unsent();
            (conn.budget.counted + shared + watches, slot)
        });
        let worst = taken.max();
        drop(own);
        let Some((bytes, slot)) = worst.filter(|(bytes, _)| *bytes > MEMORY_HOG_BYTES) else {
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
