//! Decides how many zeros to write ahead of the log's records (ADR 0047). The amount follows the recent
//! traffic, so an idle server writes none.
//!
//! Overwriting zeros changes no metadata, so a sync needn't wait for the file system's journal. The
//! zeros are written in chunks called *steps*.

use std::time::{Duration, Instant};

use roo_base::random::random;
use roo_persistence::worker::SyncGroup;
use roo_store::error::StoreError;
use roo_store::log::record::RECORD_OVERHEAD;
use roo_store::store::Store;

/// The bandwidth of a typical volume. Zeros only pay off if writing a batch's worth of them takes
/// less time than the journal write that they save.
const BYTES_PER_MICROSECOND: u128 = 96;

/// The measured latency is clamped to this range. As a result, zeros are always used for batches of
/// up to 8 KB, and never for those over 192 KB.
const MIN_LATENCY: Duration = Duration::from_micros(84);
const MAX_LATENCY: Duration = Duration::from_millis(2);

/// No zeros are written until the log has grown by this much since the start.
const WARM_UP_BYTES: u64 = 256 << 10;

/// The count of recent bytes is halved at this interval, so it covers one to two such intervals.
const HALF_LIFE: Duration = Duration::from_secs(2);

/// The limits for one step. The next sync waits for the whole step, so steps should be rare.
const MIN_STEP_BYTES: u64 = 256 << 10;
const MAX_STEP_BYTES: u64 = 8 << 20;

/// On a slow disk, a step ends with the first write that exceeds this time.
const MAX_STEP_TIME: Duration = Duration::from_millis(60);
const WRITE_BYTES: u64 = 2 << 20;

/// Measures the log's traffic, and writes a step of zeros whenever the previous one is used up.
pub(super) struct Prefiller {
    /// The fastest recent sync. It rises slowly, so that an outlier is forgotten.
    latency: Duration,
    /// The moving average of the size of a batch.
    batch_bytes: u64,
    total_bytes: u64,
    recent_bytes: u64,
    halved_at: Instant,
}

impl Prefiller {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            latency: MAX_LATENCY,
            batch_bytes: 0,
            total_bytes: 0,
            recent_bytes: 0,
            halved_at: now,
        }
    }

    /// Call this after each sync, which `began` at the given time. `spare_bytes` returns how much disk
    /// space the zeros may take.
    pub(super) fn on_sync(
        &mut self,
        store: &mut Store,
        batch: SyncGroup,
        began: Instant,
        spare_bytes: impl FnOnce() -> u64,
    ) -> Result<(), StoreError> {
        let (now, bytes) = (
            Instant::now(),
            batch.bytes + batch.records * RECORD_OVERHEAD,
        );
        let step = self.step_bytes(bytes as u64, now - began, now);
        let Some(step) = step.filter(|_| store.log().needs_prefill(bytes)) else {
            return Ok(());
        };
        // With steps of random sizes, servers rarely take theirs together, so a quorum keeps syncing.
        let mut left = (step - random() % (step / 2)).min(spare_bytes());
        while left >= MIN_STEP_BYTES / 2 && now.elapsed() < MAX_STEP_TIME {
            store.prefill_log(left.min(WRITE_BYTES))?;
            left = left.saturating_sub(WRITE_BYTES);
        }
        Ok(())
    }

    /// Counts a sync, and returns the size of a step; `None` if zeros wouldn't pay off.
    fn step_bytes(&mut self, bytes: u64, took: Duration, now: Instant) -> Option<u64> {
        self.latency = took
            .min(self.latency + self.latency / 256)
            .clamp(MIN_LATENCY, MAX_LATENCY);
        self.batch_bytes = (7 * self.batch_bytes + bytes) / 8;
        if u128::from(self.batch_bytes) > self.latency.as_micros() * BYTES_PER_MICROSECOND {
            return None;
        }
        let half_lives = (now - self.halved_at).as_secs() / HALF_LIFE.as_secs();
        if half_lives > 0 {
            self.recent_bytes >>= half_lives.min(63);
            self.halved_at = now;
        }
        self.recent_bytes += bytes;
        self.total_bytes += bytes;
        (self.total_bytes >= WARM_UP_BYTES)
            .then(|| self.recent_bytes.clamp(MIN_STEP_BYTES, MAX_STEP_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The step after ten seconds of syncs, each of which has `bytes` and takes `micros`.
    fn step(syncs_per_second: u32, bytes: u64, micros: u64) -> Option<u64> {
        let (start, took) = (Instant::now(), Duration::from_micros(micros));
        let mut prefiller = Prefiller::new(start);
        (0..10 * syncs_per_second).fold(None, |_, number| {
            let now = start + Duration::from_secs(number.into()) / syncs_per_second;
            prefiller.step_bytes(bytes, took, now)
        })
    }

    #[test]
    fn only_a_steady_flow_of_small_batches_causes_zeros() {
        assert_eq!(step(10, 1000, 2000), None);
        assert_eq!(step(100, 1 << 20, 2000), None);
        assert_eq!(step(100, 60_000, 200), None);
    }

    #[test]
    fn a_step_lasts_a_few_seconds_within_its_limits() {
        assert_eq!(step(30, 1000, 2000), Some(MIN_STEP_BYTES));
        assert_eq!(step(400, 2500, 2000), Some(3_875_000));
        assert_eq!(step(200, 60_000, 2000), Some(MAX_STEP_BYTES));
    }
}
