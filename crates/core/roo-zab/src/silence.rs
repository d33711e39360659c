//! Measures for how long a leader or learner has heard nothing from the server at the other end of
//! its connection, to decide when that server counts as failed. See "Failure detection" in
//! docs/internals/protocol.md.

use crate::config::Config;

/// How much data the network may hold in front of a heartbeat. Data beyond that says nothing about
/// the peer, because its buffers keep draining after it has stopped.
const MAX_BYTES_AHEAD: usize = 256 << 10;

/// A peer's silence. It's counted in this server's own heartbeats, not by the clock. So a server
/// that is slow itself, and may not have read what has arrived, doesn't mistake its peers for failed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Silence {
    since_heartbeat: u64,
    since_data: u64,
    /// What the data connection has brought since the peer's last heartbeat.
    data_bytes: usize,
}

impl Silence {
    pub(crate) const fn on_own_heartbeat(&mut self) {
        self.since_heartbeat += 1;
        self.since_data += 1;
    }

    pub(crate) fn on_peer_heartbeat(&mut self) {
        *self = Self::default();
    }

    pub(crate) const fn on_data(&mut self, bytes: usize) {
        self.since_data = 0;
        self.data_bytes = self.data_bytes.saturating_add(bytes);
    }

    /// Whether the peer's data arrives, but no heartbeat has since this server's last one.
    pub(crate) const fn has_only_data(self) -> bool {
        self.since_heartbeat > 0 && self.data_bytes > 0
    }

    pub(crate) const fn ms(self, config: &Config) -> u64 {
        config.heartbeats_ms(if self.data_bytes <= MAX_BYTES_AHEAD {
            self.since_data
        } else {
            self.since_heartbeat
        })
    }
}
