//! Paces the continuous backup, according to the write load and to how far the backup lags.
//!
//! Saving changes takes disk bandwidth from the log: at full load, reading them again and writing
//! them to the same disk would cost half of the throughput. So while clients write a lot, the backup
//! nearly stops, and catches up later. The further it is behind, the faster it works, so that it
//! doesn't lose logs that it still needs.

use std::time::Duration;

use roo_proto::ids::Time;

/// The minimum time per segment of 8 MiB, unless the backup is far behind.
const BACKUP_MIN_INTERVAL_MS: u64 = 100;

/// The minimum time per segment while the server logs more than [`BACKUP_BUSY_RATE`].
const BACKUP_BUSY_INTERVAL_MS: u64 = 2000;

/// The server is busy while it logs more bytes per second than this.
const BACKUP_BUSY_RATE: u64 = 16 << 20;

/// The minimum period over which the write rate is measured.
const BACKUP_MEASURE_MS: u64 = 1000;

/// When the oldest unsaved change is this old, the backup runs without pauses.
const BACKUP_LAG_MS: u64 = 60_000;

/// Tracks how much of the log isn't backed up yet, and how fast the log grows.
#[derive(Debug)]
pub(super) struct Backlog {
    /// The bytes logged since the server's start that are backed up.
    saved: u64,
    /// The bytes logged since the server's start that aren't backed up yet.
    unsaved: u64,
    /// When the rate was measured last, and how much had been logged by then.
    last_measurement: (Time, u64),
    /// How much the server logs, in bytes per second.
    rate: u64,
}

impl Backlog {
    /// Starts measuring at `now`, when the server has logged `logged` bytes since its start.
    pub(super) const fn new(now: Time, logged: u64) -> Self {
        Self {
            saved: 0,
            unsaved: 0,
            last_measurement: (now, logged),
            rate: 0,
        }
    }

    /// Records an upload of `uploaded` bytes. `logged` is the total that the server has logged
    /// since its start, and `is_complete` says whether the backup has caught up.
    pub(super) fn add(&mut self, now: Time, logged: u64, uploaded: u64, is_complete: bool) {
        self.saved = match is_complete {
            true => logged,
            false => logged.min(self.saved.saturating_add(uploaded)),
        };
        self.unsaved = logged - self.saved;
        let (then, before) = self.last_measurement;
        let ms = now.millis_since(then);
        if ms >= BACKUP_MEASURE_MS {
            self.rate = logged.saturating_sub(before).saturating_mul(1000) / ms;
            self.last_measurement = (now, logged);
        }
    }

    /// How long to wait after a segment that took `took` ms. The oldest unsaved change is `lag` ms
    /// old, and the server keeps up to `max_bytes` of unsaved logs.
    pub(super) fn pause(&self, took: u64, lag: u64, max_bytes: u64) -> Duration {
        let is_busy = self.rate > BACKUP_BUSY_RATE;
        let base_interval_ms = match is_busy {
            true => BACKUP_BUSY_INTERVAL_MS,
            false => BACKUP_MIN_INTERVAL_MS,
        };
        // How much of the acceptable lag and space is used, in thousandths. Beyond half, the
        // interval shrinks linearly to zero.
        let used = |value: u64, limit: u64| value.saturating_mul(1000).checked_div(limit);
        let used_time = used(lag, BACKUP_LAG_MS).unwrap_or(1000);
        let used_space = used(self.unsaved, max_bytes / 4 * 3).unwrap_or(1000);
        let headroom = 1000_u64.saturating_sub(used_time.max(used_space));
        let interval_ms = base_interval_ms * headroom.min(500) / 500;
        Duration::from_millis(interval_ms.saturating_sub(took))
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
