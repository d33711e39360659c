//! How fast the backup works.
//!
//! Saving changes takes disk bandwidth from the log: at full load, reading them again and writing
//! them to the same disk would cost half of the throughput. So while clients write a lot, the backup
//! nearly stops, and catches up later. The further it is behind, the faster it works, so that it
//! doesn't lose logs that it still needs.

use std::time::Duration;

use roo_proto::ids::Time;

/// How long the backup takes for a segment of 8 MiB at least, in ms, while it isn't far behind.
const BACKUP_MIN_INTERVAL_MS: u64 = 100;

/// The least time for a segment while the server logs more than [`BACKUP_BUSY_RATE`], in ms.
const BACKUP_BUSY_INTERVAL_MS: u64 = 2000;

/// The server is busy while it logs more bytes per second than this.
const BACKUP_BUSY_RATE: u64 = 16 << 20;

/// The rate is measured over this time at least, in ms.
const BACKUP_MEASURE_MS: u64 = 1000;

/// When the oldest unsaved change is this old, the backup works as fast as it can, in ms.
const BACKUP_LAG_MS: u64 = 60_000;

/// How much isn't saved yet, and how much clients write.
#[derive(Debug)]
pub(super) struct Backlog {
    /// The part of what the server has logged since its start that is saved, in bytes.
    saved: u64,
    /// The part that isn't.
    unsaved: u64,
    /// When the rate was measured last, and how much had been logged by then.
    measured: (Time, u64),
    /// How much the server logs, in bytes per second.
    rate: u64,
}

impl Backlog {
    /// Nothing that the server has logged so far is saved.
    pub(super) const fn new(now: Time, logged: u64) -> Self {
        Self {
            saved: 0,
            unsaved: 0,
            measured: (now, logged),
            rate: 0,
        }
    }

    /// Takes note of a round. The server has `logged` this many bytes since its start.
    pub(super) fn add(&mut self, now: Time, logged: u64, uploaded: u64, is_complete: bool) {
        self.saved = match is_complete {
            true => logged,
            false => logged.min(self.saved.saturating_add(uploaded)),
        };
        self.unsaved = logged - self.saved;
        let (then, before) = self.measured;
        let ms = now.millis_since(then);
        if ms >= BACKUP_MEASURE_MS {
            self.rate = logged.saturating_sub(before).saturating_mul(1000) / ms;
            self.measured = (now, logged);
        }
    }

    /// How long to wait after a segment that took `took` ms. The oldest unsaved change is `lag` ms
    /// old, and the server keeps up to `max_bytes` of unsaved logs.
    pub(super) fn pause(&self, took: u64, lag: u64, max_bytes: u64) -> Duration {
        let is_busy = self.rate > BACKUP_BUSY_RATE;
        let usual = match is_busy {
            true => BACKUP_BUSY_INTERVAL_MS,
            false => BACKUP_MIN_INTERVAL_MS,
        };
        // In thousandths of what is acceptable.
        let used = |now: u64, limit: u64| now.saturating_mul(1000).checked_div(limit);
        let used_time = used(lag, BACKUP_LAG_MS).unwrap_or(1000);
        let used_space = used(self.unsaved, max_bytes / 4 * 3).unwrap_or(1000);
        let left = 1000_u64.saturating_sub(used_time.max(used_space));
        let wanted = usual * left.min(500) / 500;
        Duration::from_millis(wanted.saturating_sub(took))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: u64 = 4 << 30;
    const BUSY: u64 = BACKUP_BUSY_INTERVAL_MS;

    /// The backlog of a server that has logged `bytes` in the last ten seconds and saved nothing.
    fn after(bytes: u64) -> Backlog {
        let mut backlog = Backlog::new(Time(0), 0);
        backlog.add(Time(10_000), bytes, 0, false);
        backlog
    }

    fn pause(backlog: &Backlog, took: u64, lag: u64) -> u64 {
        let pause = backlog.pause(took, lag, MAX);
        u64::try_from(pause.as_millis()).unwrap()
    }

    #[test]
    fn the_backup_waits_while_clients_write_a_lot() {
        let (idle, busy) = (after(10 << 20), after(1 << 30));
        assert_eq!(pause(&idle, 0, 5000), BACKUP_MIN_INTERVAL_MS);
        assert_eq!(pause(&busy, 0, 5000), BUSY);
        // A slow upload is pause enough.
        assert_eq!(pause(&busy, BUSY / 2, 5000), BUSY / 2);
        assert_eq!(pause(&busy, 2 * BUSY, 5000), 0);
    }

    #[test]
    fn a_backup_that_is_far_behind_hurries() {
        let busy = after(1 << 30);
        let lags = [4, 6, 8, 10, 20].map(|tenths| BACKUP_LAG_MS * tenths / 10);
        let pauses = lags.map(|lag| pause(&busy, 0, lag));
        assert_eq!(pauses, [BUSY, BUSY * 4 / 5, BUSY * 2 / 5, 0, 0]);
        // Logs must not be deleted before they're saved.
        assert_eq!(pause(&after(MAX / 4 * 3), 0, 0), 0);
        assert_eq!(busy.pause(0, 0, 0), Duration::ZERO);
    }

    #[test]
    fn the_backlog_is_what_was_logged_but_not_saved() {
        let mut backlog = Backlog::new(Time(0), 0);
        let mut unsaved = |logged, uploaded, is_complete| {
            backlog.add(Time(1), logged, uploaded, is_complete);
            backlog.unsaved
        };
        assert_eq!(unsaved(1000, 300, false), 700);
        assert_eq!(unsaved(1500, 400, false), 800);
        assert_eq!(unsaved(1600, 500, true), 0);
        // Segments also contain what was logged before the server's start.
        assert_eq!(unsaved(1700, 900, false), 0);
    }
}
