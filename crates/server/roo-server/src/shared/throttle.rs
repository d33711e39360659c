//! A token bucket for handshakes, which protects the server when many clients reconnect at once.
//! Java: `BlueThrottle`.
//!
//! If `freeze_time_ms` is set, some handshakes are refused at random before they take tokens. The
//! probability is adjusted at most once per `freeze_time_ms`: it grows while the bucket is empty
//! and shrinks while it's nearly full. This is fairer, because otherwise a client that always
//! arrives just after the tokens run out would never get in.

use roo_base::random::random;
use roo_config::throttling::ConnectionThrottle;
use roo_proto::ids::Time;

#[derive(Debug)]
pub(crate) struct Throttle {
    settings: ConnectionThrottle,
    /// Tokens in a full bucket.
    capacity: u64,
    /// Tokens added at a time.
    fill_count: u64,
    tokens: u64,
    last_refill: Time,
    last_adjustment: Time,
    drop_chance: f64,
    rng: fastrand::Rng,
}

impl Throttle {
    /// A full bucket.
    #[must_use]
    pub(crate) fn new(settings: ConnectionThrottle, now: Time) -> Self {
        let unit = if settings.is_weighted {
            settings.new_session_weight
        } else {
            1
        };
        let capacity = settings.tokens.saturating_mul(unit);
        Self {
            settings,
            capacity,
            fill_count: settings.fill_count.saturating_mul(unit),
            tokens: capacity,
            last_refill: now,
            last_adjustment: now,
            drop_chance: 0.0,
            rng: fastrand::Rng::with_seed(random()),
        }
    }

    /// Number of tokens missing from a full bucket.
    #[must_use]
    pub(crate) const fn deficit(&self) -> u64 {
        self.capacity - self.tokens
    }

    /// The probability, from 0 to 1, that a handshake is refused at random.
    #[must_use]
    pub(crate) const fn drop_chance(&self) -> f64 {
        self.drop_chance
    }

    /// Takes the tokens for a handshake. Returns false if it must be refused.
    pub(crate) fn admit(&mut self, now: Time, is_reconnect: bool) -> bool {
        if self.capacity == 0 {
            return true;
        }
        self.refill(now);
        if let Some(freeze_time_ms) = self.settings.freeze_time_ms {
            self.adjust_drop_chance(now, freeze_time_ms);
            if self.rng.f64() < self.drop_chance {
                return false;
            }
        }
        let cost = match (self.settings.is_weighted, is_reconnect) {
            (false, _) => 1,
            (true, true) => self.settings.renewed_session_weight,
            (true, false) => self.settings.new_session_weight,
        };
        if self.tokens < cost {
            return false;
        }
        self.tokens -= cost;
        true
    }

    fn refill(&mut self, now: Time) {
        let elapsed = now.millis_since(self.last_refill);
        if elapsed > self.settings.fill_time_ms {
            let gained =
                elapsed.saturating_mul(self.fill_count) / self.settings.fill_time_ms.max(1);
            self.tokens = self.tokens.saturating_add(gained).min(self.capacity);
            self.last_refill = now;
        }
    }

    fn adjust_drop_chance(&mut self, now: Time, freeze_time_ms: u64) {
        if now.millis_since(self.last_adjustment) <= freeze_time_ms {
            return;
        }
        self.last_adjustment = now;
        let nearly_full = (as_f64(self.capacity) * self.settings.decrease_ratio).round();
        if self.tokens == 0 {
            self.drop_chance = (self.drop_chance + self.settings.drop_increase).min(1.0);
        } else if as_f64(self.deficit()) <= nearly_full {
            self.drop_chance = (self.drop_chance - self.settings.drop_decrease).max(0.0);
        }
    }
}

#[allow(clippy::cast_precision_loss)] // Exact to 53 bits, which is more than any of them has.
const fn as_f64(value: u64) -> f64 {
    value as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(tokens: u64, fill_time_ms: u64) -> ConnectionThrottle {
        ConnectionThrottle {
            tokens,
            fill_time_ms,
            fill_count: 1,
            ..ConnectionThrottle::default()
        }
    }

    #[test]
    fn tokens_run_out_and_come_back() {
        let mut throttle = Throttle::new(bucket(2, 10), Time(0));
        let admitted: Vec<bool> = [0, 0, 0, 10, 11, 12, 1_000, 1_000, 1_000]
            .map(|at| throttle.admit(Time(at), false))
            .into();
        assert_eq!(
            admitted,
            [true, true, false, false, true, false, true, true, false]
        );
        assert_eq!(throttle.deficit(), 2);
    }

    #[test]
    fn a_throttle_without_tokens_is_off() {
        let mut throttle = Throttle::new(ConnectionThrottle::default(), Time(0));
        assert!((0..1_000).all(|_| throttle.admit(Time(0), false)));
        assert_eq!(throttle.deficit(), 0);
    }

    #[test]
    fn a_renewed_session_is_cheaper_than_a_new_one() {
        let settings = ConnectionThrottle {
            is_weighted: true,
            ..bucket(2, 10)
        };
        let mut new = Throttle::new(settings, Time(0));
        assert_eq!((0..9).filter(|_| new.admit(Time(0), false)).count(), 2);
        let mut renewed = Throttle::new(settings, Time(0));
        assert_eq!((0..9).filter(|_| renewed.admit(Time(0), true)).count(), 3);
    }

    #[test]
    fn the_chance_grows_while_the_bucket_is_empty_and_shrinks_when_it_is_full() {
        let settings = ConnectionThrottle {
            freeze_time_ms: Some(10),
            drop_increase: 0.5,
            drop_decrease: 0.25,
            ..bucket(1, 1_000)
        };
        let mut throttle = Throttle::new(settings, Time(0));
        assert!(throttle.admit(Time(0), false), "nothing is dropped yet");
        let mut chances = Vec::new();
        for at in [10, 11, 21, 22, 33] {
            assert!(!throttle.admit(Time(at), false), "the bucket is empty");
            chances.push(throttle.drop_chance());
        }
        assert_eq!(chances, [0.0, 0.5, 0.5, 1.0, 1.0]);
        // The bucket is full again, so handshakes are only refused at random.
        throttle.admit(Time(5_000), false);
        assert!((throttle.drop_chance() - 0.75).abs() < f64::EPSILON);
    }
}
