//! Estimates how long this server's syncs take, and so what an election would cost (ADR 0051).

use roo_proto::ids::Zxid;

use crate::config::Config;
use crate::durable::Log;

/// The syncs in a row for which an election stops writes: its own three, and one in progress.
pub(crate) const ELECTION_SYNCS: u64 = 4;

/// Times are in whole heartbeats, so that neither a fast disk nor a pause of the process counts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncTime {
    /// The durable zxid at the last heartbeat.
    durable: Zxid,
    /// How many heartbeats have found the current sync in progress.
    pending: u64,
    /// The longest recent sync. It halves with each faster one.
    estimate: u64,
}

impl SyncTime {
    pub(crate) fn on_heartbeat(&mut self, log: &Log) {
        if log.durable != self.durable {
            // Even the fastest sync can be in progress at one heartbeat.
            self.estimate = self.pending.saturating_sub(1).max(self.estimate / 2);
            (self.durable, self.pending) = (log.durable, 0);
        }
        self.pending = if log.durable < log.last() {
            self.pending + 1
        } else {
            0
        };
    }

    /// Notes that writing an epoch has taken at least this many heartbeats.
    pub(crate) fn on_slow_epoch(&mut self, heartbeats: u64) {
        self.estimate = self.estimate.max(heartbeats);
    }

    /// How long an election would take if all disks were like this one, in ms.
    pub(crate) const fn election_ms(self, config: &Config) -> u64 {
        config.heartbeats_ms(self.estimate.saturating_mul(ELECTION_SYNCS))
    }
}
