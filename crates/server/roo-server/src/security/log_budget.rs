//! Rate-limits log lines about refused clients, which could flood the log by retrying at once.

use roo_base::limits;
use roo_proto::ids::Time;

/// The maximum number of refusals logged per [`limits::WARN_INTERVAL_MS`]. Further ones are only
/// counted.
const REFUSALS_LOGGED: u32 = 20;

#[derive(Debug, Default)]
pub(crate) struct LogBudget {
    window_start: Time,
    lines: u32,
    skipped: u64,
}

impl LogBudget {
    /// Uses up one line of the budget. Returns `None` if the line must be suppressed, otherwise the
    /// number of lines suppressed since the last logged one.
    pub(crate) fn spend(&mut self, now: Time) -> Option<u64> {
        if now.millis_since(self.window_start) >= limits::WARN_INTERVAL_MS {
            self.window_start = now;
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
