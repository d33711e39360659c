//! Decides when to write zeros ahead of the log's records, and how many (ADR 0047). The amount follows
//! the recent traffic, so an idle server writes none.
//!
//! Overwriting zeros changes no metadata, so a sync needn't wait for the file system's journal. But the
//! log waits while the zeros are written, and commits wait if too many voters do that at once. So
//! time is divided into *slots*, which the voters take in turn. They all read the time from the
//! records, where the leader has put it, so their own clocks may differ.

use std::time::{Duration, Instant};

use roo_persistence::worker::SyncGroup;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, WallTime};
use roo_store::error::StoreError;
use roo_store::log::record::RECORD_OVERHEAD;
use roo_store::store::Store;

use crate::shared::storage_context::StorageContext;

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
const HALF_LIFE: Duration = Duration::from_secs(1);

/// The limits for the zeros ahead of the records.
const MIN_AHEAD_BYTES: u64 = 256 << 10;
const MAX_AHEAD_BYTES: u64 = 4 << 20;

/// Shorter slots shorten the wait where no server is spare, but each use costs a write to the journal.
const SLOT_MS: i64 = 40;

/// A server gets at most every third slot, even if it's alone.
const MIN_TURNS: usize = 3;

/// On a slow disk, no further write begins after this time, so that the last one ends within the slot.
const MAX_WRITE_TIME: Duration = Duration::from_millis(SLOT_MS.unsigned_abs() / 4);
const WRITE_BYTES: u64 = 2 << 20;

/// Measures the log's traffic, and replaces the used zeros at the beginning of this server's slots.
pub(super) struct Prefiller {
    /// The fastest recent sync. It rises slowly, so that an outlier is forgotten.
    latency: Duration,
    /// The moving average of the size of a batch.
    batch_bytes: u64,
    total_bytes: u64,
    recent_bytes: u64,
    halved_at: Instant,
    /// The slot of the last batch.
    slot: i64,
}

impl Prefiller {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            latency: MAX_LATENCY,
            batch_bytes: 0,
            total_bytes: 0,
            recent_bytes: 0,
            halved_at: now,
            slot: 0,
        }
    }

    /// Call this after each sync, which `began` at the given time.
    pub(super) fn on_sync(
        &mut self,
        store: &mut Store,
        batch: SyncGroup,
        began: Instant,
        shared: &StorageContext,
    ) -> Result<(), StoreError> {
        let now = Instant::now();
        let bytes = batch.bytes + batch.records * RECORD_OVERHEAD;
        let target = self.target_bytes(bytes as u64, now - began, now);
        let (Some(slot), Some(target)) = (self.enter_slot(batch.time), target) else {
            return Ok(());
        };
        let ahead = store.log().zeros_ahead();
        let missing = ahead.map_or(0, |it| target.saturating_sub(it));
        if missing < target / 8 {
            return Ok(());
        }
        let me = shared.config.lock().ensemble.as_ref().map(|it| it.me);
        if !is_own_slot(slot, me, &shared.ensemble.active.lock()) {
            return Ok(());
        }
        let space = shared.disk.space(&shared.dir.logs).ok().flatten();
        let spare = space.map_or(u64::MAX, |it| it.free / 16);
        let mut left = missing.min(spare.saturating_sub(target - missing));
        while left >= MIN_AHEAD_BYTES / 8 && now.elapsed() < MAX_WRITE_TIME {
            store.prefill_log(left.min(WRITE_BYTES))?;
            left = left.saturating_sub(WRITE_BYTES);
        }
        Ok(())
    }

    /// The slot that contains `time`, unless the previous batch was in it, too.
    fn enter_slot(&mut self, time: WallTime) -> Option<i64> {
        let slot = time.0.div_euclid(SLOT_MS);
        (std::mem::replace(&mut self.slot, slot) != slot).then_some(slot)
    }

    /// Counts a sync, and returns how many zeros should lie ahead; `None` if they wouldn't pay off.
    fn target_bytes(&mut self, bytes: u64, took: Duration, now: Instant) -> Option<u64> {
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
            .then(|| self.recent_bytes.clamp(MIN_AHEAD_BYTES, MAX_AHEAD_BYTES))
    }
}

/// Whether server `me` may write zeros in `slot`. A server that doesn't vote uses the first voter's slots.
fn is_own_slot(slot: i64, me: Option<ServerId>, ensemble: &Ensemble) -> bool {
    let turn = ensemble.voters().position(|id| Some(id) == me).unwrap_or(0);
    let turns = ensemble.voters().count().max(MIN_TURNS);
    slot.cast_unsigned() % turns as u64 == turn as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The target after ten seconds of syncs, each of which has `bytes` and takes `micros`.
    fn target(syncs_per_second: u32, bytes: u64, micros: u64) -> Option<u64> {
        let (start, took) = (Instant::now(), Duration::from_micros(micros));
        let mut prefiller = Prefiller::new(start);
        (0..10 * syncs_per_second).fold(None, |_, number| {
            let now = start + Duration::from_secs(number.into()) / syncs_per_second;
            prefiller.target_bytes(bytes, took, now)
        })
    }

    #[test]
    fn only_a_steady_flow_of_small_batches_causes_zeros() {
        assert_eq!(target(10, 1000, 2000), None);
        assert_eq!(target(100, 1 << 20, 2000), None);
        assert_eq!(target(100, 60_000, 200), None);
    }

    #[test]
    fn the_zeros_last_about_two_seconds_within_their_limits() {
        assert_eq!(target(30, 1000, 2000), Some(MIN_AHEAD_BYTES));
        assert_eq!(target(400, 2500, 2000).map(|it| it / 100_000), Some(19));
        assert_eq!(target(200, 60_000, 2000), Some(MAX_AHEAD_BYTES));
    }

    #[test]
    fn no_two_voters_share_a_slot_and_each_has_its_turn() {
        for ids in [
            &[7][..],
            &[1, 2],
            &[1, 4, 7],
            &[1, 2, 3, 4],
            &[2, 3, 5, 8, 13],
        ] {
            let lines = Vec::from_iter(ids.iter().map(|id| format!("server.{id}=host{id}:1:2")));
            let ensemble = Ensemble::parse(&lines.join("\n")).unwrap();
            let slots = 1000..1000 + i64::try_from(ids.len().max(MIN_TURNS)).unwrap();
            let mut taken = Vec::new();
            for id in ids {
                let is_own = |slot: &i64| is_own_slot(*slot, Some(ServerId(*id)), &ensemble);
                let own = Vec::from_iter(slots.clone().filter(is_own));
                assert!(own.len() == 1 && !taken.contains(&own), "{ids:?}: {own:?}");
                taken.push(own);
            }
        }
    }

    #[test]
    fn only_the_first_batch_of_a_slot_may_cause_zeros() {
        let mut prefiller = Prefiller::new(Instant::now());
        let slots = [400, 439, 440, 41].map(|ms| prefiller.enter_slot(WallTime(ms)));
        assert_eq!(slots, [Some(10), None, Some(11), Some(1)]);
    }
}
