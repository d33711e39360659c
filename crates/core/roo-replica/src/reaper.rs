//! Decides when to delete unused containers and expired TTL nodes. Java: `ContainerManager`.

use core::time::Duration;

use roo_proto::ids::Time;
use roo_state::tree::NodeId;

/// The settings for deleting containers and TTL nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReaperRules {
    /// Interval between checks in ms, at least 1.
    pub check_interval_ms: u64,
    /// Limit for deletions per minute.
    pub max_per_minute: u32,
    /// Age in ms at which a container that never had a child is deleted; 0 means never.
    pub max_never_used_ms: i64,
}

impl Default for ReaperRules {
    fn default() -> Self {
        Self {
            check_interval_ms: 60_000,
            max_per_minute: 10_000,
            max_never_used_ms: 0,
        }
    }
}

/// Schedules the periodic scans for nodes to delete, and limits the rate of deletions.
#[derive(Debug)]
pub(crate) struct Reaper {
    rules: ReaperRules,
    next_check: Time,
    /// The last node that the current check has looked at, and how many nodes it can still delete.
    unfinished: Option<(NodeId, usize)>,
}

/// Pause between the steps of a check, so that other work isn't delayed.
const PAUSE: Duration = Duration::from_millis(5);

impl Reaper {
    /// Schedules the first check one interval from now.
    pub(crate) fn new(rules: ReaperRules, now: Time) -> Self {
        let mut this = Self {
            rules,
            next_check: now,
            unfinished: None,
        };
        this.schedule(now);
        this
    }

    fn schedule(&mut self, now: Time) {
        self.next_check = now.after(Duration::from_millis(self.rules.check_interval_ms.max(1)));
    }

    /// When the next check is due.
    pub(crate) const fn next_deadline(&self) -> Time {
        self.next_check
    }

    /// How many nodes can be deleted now, and the node after which to continue. The number is 0
    /// unless a check is due.
    pub(crate) fn take_budget(&mut self, now: Time) -> (usize, Option<NodeId>) {
        if now < self.next_check {
            return (0, None);
        }
        self.schedule(now);
        if let Some((after, left)) = self.unfinished.take() {
            return (left, Some(after));
        }
        let per_check =
            u64::from(self.rules.max_per_minute) * self.rules.check_interval_ms / 60_000;
        (
            usize::try_from(per_check.max(1)).unwrap_or(usize::MAX),
            None,
        )
    }

    /// Schedules the next step of a check that has reached the node `after` and can still delete
    /// `left` nodes.
    pub(crate) fn continue_soon(&mut self, now: Time, after: NodeId, left: usize) {
        if left > 0 {
            self.unfinished = Some((after, left));
            self.next_check = now.after(PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_are_spread_over_the_checks() {
        let rules = ReaperRules {
            check_interval_ms: 300,
            max_per_minute: 1_000,
            ..Default::default()
        };
        let mut reaper = Reaper::new(rules, Time(0));
        assert_eq!(reaper.take_budget(Time(299)), (0, None));
        assert_eq!(reaper.take_budget(Time(300)), (5, None));
        assert_eq!(reaper.next_deadline(), Time(600));
    }

    #[test]
    fn a_check_that_is_not_finished_continues_soon() {
        let mut reaper = Reaper::new(ReaperRules::default(), Time(0));
        assert_eq!(reaper.take_budget(Time(60_000)), (10_000, None));
        let after = roo_state::tree::ROOT;
        reaper.continue_soon(Time(60_000), after, 7);
        assert_eq!(reaper.next_deadline(), Time(60_005));
        assert_eq!(reaper.take_budget(Time(60_005)), (7, Some(after)));
        assert_eq!(reaper.take_budget(Time(120_005)), (10_000, None));
    }
}
