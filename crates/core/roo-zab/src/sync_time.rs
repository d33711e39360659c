//! Estimates how long this server's disk syncs take, and from that, how long an election would
//! block writes. With slow disks, servers wait longer before they replace a leader (ADR 0051).

use roo_proto::ids::Zxid;

use crate::config::Config;
use crate::durable::Log;

/// How many consecutive syncs an election takes: three of its own, and one already in progress.
pub(crate) const ELECTION_SYNCS: u64 = 4;

/// An estimate of the duration of a sync. It's counted in whole heartbeats, so it's zero for a fast
/// disk, and a pause of the process doesn't raise it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncTime {
    /// The durable zxid at the last heartbeat.
    durable: Zxid,
    /// How many heartbeats have found the current sync in progress.
    pending_heartbeats: u64,
    /// The duration of the longest recent sync. It decays by half with each faster sync.
    estimated_heartbeats: u64,
}

impl SyncTime {
    pub(crate) fn on_heartbeat(&mut self, log: &Log) {
        if log.durable != self.durable {
            // Even the fastest sync can be in progress at one heartbeat.
            self.estimated_heartbeats = self
                .pending_heartbeats
                .saturating_sub(1)
                .max(self.estimated_heartbeats / 2);
            (self.durable, self.pending_heartbeats) = (log.durable, 0);
        }
        self.pending_heartbeats = if log.durable < log.last() {
            self.pending_heartbeats + 1
        } else {
            0
        };
    }

    /// Notes that writing an epoch has taken at least this many heartbeats.
    pub(crate) fn on_slow_epoch(&mut self, heartbeats: u64) {
        self.estimated_heartbeats = self.estimated_heartbeats.max(heartbeats);
    }

    /// How long an election would take if all disks were like this one, in ms.
    pub(crate) const fn election_ms(self, config: &Config) -> u64 {
        config.heartbeats_ms(self.estimated_heartbeats.saturating_mul(ELECTION_SYNCS))
    }
}
