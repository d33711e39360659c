//! Limits the number of lines about refused clients, which may try again at once.

use roo_base::limits;
use roo_proto::ids::Time;

/// Lines about refused connections in the log before the others are only counted, for as long as
/// [`limits::WARN_INTERVAL_MS`].
const REFUSALS_LOGGED: u32 = 20;

#[derive(Debug, Default)]
pub(crate) struct LogBudget {
    since: Time,
    lines: u32,
    skipped: u64,
}

impl LogBudget {
    /// Whether to log a line, and how many were skipped before.
    pub(crate) fn spend(&mut self, now: Time) -> Option<u64> {
        if now.millis_since(self.since) >= limits::WARN_INTERVAL_MS {
            self.since = now;
            self.lines = 0;
        }
        if self.lines == REFUSALS_LOGGED {
            self.skipped += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_takes_few_lines() {
        let mut budget = LogBudget::default();
        let logged = (0..1000).filter(|_| budget.spend(Time(5)).is_some());
        assert_eq!(logged.count(), REFUSALS_LOGGED as usize);
        let later = Time(5 + 2 * limits::WARN_INTERVAL_MS);
        let skipped = 1000 - u64::from(REFUSALS_LOGGED);
        assert_eq!(budget.spend(later), Some(skipped));
        assert_eq!(budget.spend(later), Some(0));
    }
}
