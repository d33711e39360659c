//! A lock-free rate limiter that several threads share. It allows a burst of one second's worth.

use std::sync::atomic::{AtomicU64, Ordering};

use roo_base::limits;
use roo_proto::ids::Time;

const NS_PER_MS: u64 = 1_000_000;
const NS_PER_SECOND: u64 = 1000 * NS_PER_MS;

/// Holds the time, in ns, by which all work charged so far would be done at the allowed rate. This
/// is the "theoretical arrival time" of the generic cell rate algorithm, ITU-T I.371.
#[derive(Debug, Default)]
pub(super) struct Rate(AtomicU64);

impl Rate {
    /// How long the next request must wait, in ms.
    #[must_use]
    pub(super) fn wait_ms(&self, now: Time) -> u64 {
        let ahead = self.0.load(Ordering::Relaxed).saturating_sub(in_ns(now));
        ahead.saturating_sub(NS_PER_SECOND) / NS_PER_MS
    }

    /// Charges `amount` against a limit of `per_second`.
    ///
    /// Amounts up to `max_small` never push the wait beyond [`limits::MAX_THROTTLE_DELAY_MS`]. Small
    /// requests are served even when the limit is exceeded, so the wait would otherwise grow
    /// without bound.
    pub(super) fn charge(&self, now: Time, amount: u64, per_second: u64, max_small: u64) {
        let now = in_ns(now);
        let cost = amount.saturating_mul(NS_PER_SECOND) / per_second.max(1);
        let latest = if amount <= max_small {
            now + NS_PER_SECOND + limits::MAX_THROTTLE_DELAY_MS * NS_PER_MS
        } else {
            u64::MAX
        };
        let charged = |until: u64| until.max(now).saturating_add(cost).min(latest).max(until);
        self.0.update(Ordering::Relaxed, Ordering::Relaxed, charged);
    }

    /// Forgets everything that was charged.
    pub(super) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

const fn in_ns(time: Time) -> u64 {
    time.0.saturating_mul(NS_PER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many requests pass within `ms` if `clients` always have one waiting.
    fn passed(rate: &Rate, per_second: u64, clients: usize, ms: u64) -> u64 {
        let mut waiting = vec![None::<u64>; clients];
        let mut passed = 0;
        for now in 1_000_000..1_000_000 + ms {
            for until in &mut waiting {
                // As a connection does: it pays first, and then waits.
                while until.is_none_or(|until| until <= now) {
                    passed += u64::from(until.is_some());
                    let wait = rate.wait_ms(Time(now));
                    rate.charge(Time(now), 1, per_second, 1);
                    *until = Some(now + wait);
                }
            }
        }
        passed
    }

    #[test]
    fn the_rate_holds_for_any_number_of_clients() {
        for (per_second, clients) in [(1, 1), (10, 1), (10, 50), (3000, 1), (50_000, 7)] {
            let seconds = 20;
            let passed = passed(&Rate::default(), per_second, clients, seconds * 1000);
            let allowed = per_second * seconds;
            // The burst, and requests of the same millisecond.
            let most = allowed + per_second + per_second / 1000 + clients as u64 + 1;
            assert!(
                (allowed..=most).contains(&passed),
                "{passed} of {allowed} for {clients} clients"
            );
        }
    }

    #[test]
    fn a_burst_is_free_and_only_small_debts_are_forgotten() {
        let (rate, now) = (Rate::default(), Time(5_000));
        rate.charge(now, 100, 100, 1);
        assert_eq!(rate.wait_ms(now), 0);
        rate.charge(now, 50, 100, 1);
        assert_eq!(rate.wait_ms(now), 500);
        assert_eq!(rate.wait_ms(Time(5_300)), 200);
        (0..100).for_each(|_| rate.charge(now, 1, 1, 1));
        assert_eq!(rate.wait_ms(now), limits::MAX_THROTTLE_DELAY_MS);
        assert_eq!(rate.wait_ms(Time(5_000 + limits::MAX_THROTTLE_DELAY_MS)), 0);
        rate.charge(now, 60, 1, 1);
        rate.charge(now, 1, 1, 1);
        assert_eq!(rate.wait_ms(now), limits::MAX_THROTTLE_DELAY_MS + 60_000);
    }
}
