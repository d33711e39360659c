//! The health of a data directory: whether the server is recovering its data from the ensemble, and
//! the damage that it has found recently. It's stored in `roo.state`, so it survives restarts.

use roo_proto::ids::WallTime;
use roo_proto::recovery::Recovering;

const HOUR_MS: i64 = 3_600_000;
/// This many findings within a day mean that the disk, or the machine's memory, is failing.
const FAILING_FINDINGS: usize = 3;
/// After this many findings within an hour, the server stops instead of repairing itself again.
pub const MAX_FINDINGS: usize = 10;
/// The longest text of a finding, in characters.
const MAX_TEXT: usize = 600;

/// Damage that a server has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// When it was found, in ms since 1970.
    pub time: WallTime,
    /// A one-line description of the damage.
    pub what: String,
}

/// The recovery status and the recent damage of a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Why the server can't trust its data, if so. Cleared once it has adopted a leader's history.
    pub recovering: Option<Recovering>,
    /// The last [`MAX_FINDINGS`], oldest first.
    pub findings: Vec<Finding>,
    /// When an operator last used `roo recover` to force a start with the remaining data.
    pub forced_at: Option<WallTime>,
}

impl Health {
    pub(crate) fn add(&mut self, time: WallTime, what: &str) {
        let printable = |c: char| if c.is_control() { ' ' } else { c };
        let what = what.chars().take(MAX_TEXT).map(printable).collect();
        self.findings.push(Finding { time, what });
        if self.findings.len() > MAX_FINDINGS {
            self.findings.remove(0);
        }
    }

    /// The number of findings in the last 24 hours.
    #[must_use]
    pub fn recent_findings(&self, now: WallTime) -> usize {
        self.findings_within(24 * HOUR_MS, now)
    }

    /// Whether damage keeps coming back, so that the disk should be replaced.
    #[must_use]
    pub fn is_failing(&self, now: WallTime) -> bool {
        self.recent_findings(now) >= FAILING_FINDINGS
    }

    /// Whether the server needs another repair after [`MAX_FINDINGS`] findings within an hour.
    pub(crate) fn is_beyond_repair(&self, now: WallTime) -> bool {
        self.recovering.is_some_and(|it| it.cause.is_fault())
            && self.findings_within(HOUR_MS, now) >= MAX_FINDINGS
    }

    /// Counts the findings within `ms` of `now`. Those in the future count too, because the clock
    /// may have been set back.
    fn findings_within(&self, ms: i64, now: WallTime) -> usize {
        let is_recent = |finding: &&Finding| finding.time.0.abs_diff(now.0) < ms.unsigned_abs();
        self.findings.iter().filter(is_recent).count()
    }
}
