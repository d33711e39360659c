//! Estimates in how many days the disk with the transaction logs will be full, from the last day's
//! samples of its free space. The server's status and the web console show the result.

use std::collections::VecDeque;

use parking_lot::Mutex;
use roo_proto::ids::Time;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;

/// The interval between two samples of the free disk space.
pub(crate) const SAMPLE_INTERVAL_MS: u64 = 600_000;
/// The number of samples that are kept: one day's worth.
pub(crate) const MAX_SAMPLES: usize = 144;

/// Samples of the free space on the log disk, as (time, free bytes), oldest first.
#[derive(Debug, Default)]
pub(super) struct DiskForecast(Mutex<VecDeque<(Time, u64)>>);

impl DiskForecast {
    /// Samples the free space, if the next sample is due.
    pub(super) fn record(&self, disk: &dyn Disk, dir: &DataDir, now: Time) {
        let last = self.0.lock().back().map(|(at, _)| *at);
        if last.is_none_or(|last| now.millis_since(last) >= SAMPLE_INTERVAL_MS)
            && let Ok(Some(space)) = disk.space(&dir.logs)
        {
            let mut samples = self.0.lock();
            if samples.len() >= MAX_SAMPLES {
                samples.pop_front();
            }
            samples.push_back((now, space.free));
        }
    }

    /// The days until the log disk is full at the last day's rate; `None` if it isn't filling up,
    /// or there are too few samples.
    pub(super) fn days_until_full(&self) -> Option<u64> {
        estimate_days_until_full(&self.0.lock())
    }
}

/// Estimates the days until a disk is full from samples of (time, free bytes). Compares the
/// averages of the older and the newer half, because purges make single samples jump.
pub(crate) fn estimate_days_until_full(samples: &VecDeque<(Time, u64)>) -> Option<u64> {
    // An estimate needs at least two hours of samples.
    const MIN_SAMPLES: usize = 12;
    const DAY_MS: u64 = 24 * 3_600_000;
    if samples.len() < MIN_SAMPLES {
        return None;
    }
    let half = samples.len() / 2;
    let average = |from: usize| {
        let part = samples.iter().skip(from).take(half);
        part.map(|(_, free)| *free).sum::<u64>() / half as u64
    };
    let (before, after) = (average(0), average(samples.len() - half));
    let used = before.checked_sub(after).filter(|used| *used > 0)?;
    let elapsed_ms = samples.get(half)?.0.millis_since(samples.front()?.0).max(1);
    let per_day = u128::from(used) * u128::from(DAY_MS) / u128::from(elapsed_ms);
    let days = u128::from(after) / per_day.max(1);
    // An estimate of more than a year is too unreliable to report.
    u64::try_from(days).ok().filter(|days| *days <= 365)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_lasts_as_long_as_its_trend_says() {
        let step = |index: u64| Time(index * SAMPLE_INTERVAL_MS);
        // 144 steps are a day, in which the disk loses 14.4 GB.
        let filling = |steps: u64| (0..steps).map(|i| (step(i), 100_000 - i * 100)).collect();
        assert_eq!(estimate_days_until_full(&filling(11)), None);
        assert_eq!(estimate_days_until_full(&filling(144)), Some(6));
        let steady = (0..144).map(|i| (step(i), 100_000 + i % 2)).collect();
        assert_eq!(estimate_days_until_full(&steady), None);
        let slow = (0..144).map(|i| (step(i), 100_000_000 - i)).collect();
        assert_eq!(estimate_days_until_full(&slow), None);
    }

    #[test]
    fn only_the_last_day_counts() {
        let (disk, root) = (roo_store::disk::simulated::SimDisk::new(), "/d".as_ref());
        let (dir, forecast) = (DataDir::unlocked(root, root), DiskForecast::default());
        // The disk fills up for a day, and then stays as it is.
        let day = MAX_SAMPLES as u64;
        for index in 0..2 * day {
            disk.set_space(roo_store::disk::Space {
                free: (1000 - index.min(day)) << 20,
                total: 1000 << 20,
                device: 1,
            });
            forecast.record(&disk, &dir, Time(index * SAMPLE_INTERVAL_MS));
            assert!(index != day || forecast.days_until_full().is_some());
        }
        assert_eq!(forecast.days_until_full(), None);
    }
}
