//! Decides whether RooKeeper has done as well as Apache ZooKeeper, and has reached its own goals.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::scenarios::{Goal, Scenario};

/// Pauses and dropped connections may exceed Apache's by one part in this many, which is noise.
const NOISE_DIVISOR: u8 = 5;
/// Pauses may exceed that by this much.
pub(super) const NOISE_MS: u64 = 250;

/// What happened in a scenario with one kind of server.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Outcome {
    /// Whether the ensemble still accepted no writes when the scenario gave up.
    pub(super) is_unavailable: bool,
    /// The acknowledged writes that were lost, and the writes that took effect twice.
    pub(super) lost_writes: usize,
    /// `None` if no applications ran.
    pub(super) clients: Option<Impact>,
    /// The scenario's own checks that failed.
    pub(super) problems: Vec<String>,
    pub(super) notes: Vec<String>,
    /// `None` unless the scenario is about disk space or memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) usage: Option<Usage>,
}

/// What one server has needed or held. RooKeeper's run gets Apache ZooKeeper's figures.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(super) struct Usage {
    /// The most bytes that `dataDir` and a separate `dataLogDir` have taken, as `du` counts them.
    pub(super) disk_bytes: [u64; 2],
    /// The number of nodes that have fitted into the memory.
    pub(super) nodes: usize,
}

/// What running applications noticed.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(super) struct Impact {
    /// The longest time in which no server acknowledged a write.
    pub(super) pause_ms: u64,
    pub(super) dropped: usize,
    pub(super) expired: usize,
    /// By how much the epoch grew.
    pub(super) elections: i64,
    /// The writes that failed, or had an unknown outcome.
    pub(super) errors: usize,
    /// The errors and dropped connections at servers that neither failed nor were cut off.
    pub(super) at_survivors: usize,
}

/// The result of a scenario, with the reasons if it's bad.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    /// An outcome is missing.
    Incomplete,
    /// Only the pause is longer than Apache's, by more than noise.
    Slower,
    Failed(String),
}

impl Verdict {
    pub(super) fn of(
        scenario: &Scenario,
        ours: Option<&Outcome>,
        apache: Option<&Outcome>,
    ) -> Self {
        let Some(ours) = ours else {
            return Self::Incomplete;
        };
        let mut reasons = missed_goals(scenario, ours);
        // Keeping the data, or coming back at all, is worth a disruption.
        let comparable =
            apache.filter(|it| it.lost_writes <= ours.lost_writes && !it.is_unavailable);
        let impacts = comparable.map(|it| [ours, it].map(|it| it.clients.unwrap_or_default()));
        reasons.extend(impacts.into_iter().flat_map(regressions).map(str::to_owned));
        match reasons.is_empty() {
            false => Self::Failed(reasons.join("; ")),
            true if apache.is_none() && scenario.is_in_apache => Self::Incomplete,
            true if impacts.is_some_and(is_slower) => Self::Slower,
            true => Self::Passed,
        }
    }

    /// Whether the run of a scenario with this result fails.
    pub(super) const fn fails(&self, scenario: &Scenario) -> bool {
        match self {
            Self::Passed | Self::Incomplete => false,
            Self::Slower => !scenario.may_be_slower,
            Self::Failed(_) => true,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passed => write!(out, "passed"),
            Self::Incomplete => write!(out, "not compared"),
            Self::Slower => write!(out, "**slower**"),
            Self::Failed(reasons) => write!(out, "**failed**: {reasons}"),
        }
    }
}

/// Lost writes and an ensemble that stays down always count, whatever Apache ZooKeeper does.
fn missed_goals(scenario: &Scenario, ours: &Outcome) -> Vec<String> {
    let mut missed = ours.problems.clone();
    missed.extend((ours.lost_writes > 0).then(|| "writes are lost".to_owned()));
    missed.extend(
        ours.is_unavailable
            .then(|| "writes don't resume".to_owned()),
    );
    let seen = ours.clients.unwrap_or_default();
    missed.extend(scenario.goals.iter().filter_map(|goal| match *goal {
        // A slow client may send a write just as its server closes the connection.
        Goal::PauseMs(_) | Goal::NoErrors if scenario.is_sample => None,
        Goal::PauseMs(ms) => (seen.pause_ms > ms).then(|| format!("a pause of over {ms} ms")),
        Goal::Elections(count) => {
            (seen.elections != count).then(|| format!("elections should be {count}"))
        }
        Goal::NoExpiry => (seen.expired > 0).then(|| "sessions expire".into()),
        Goal::NoErrors => (seen.errors > 0).then(|| "writes fail".into()),
        Goal::SurvivorsUnaffected => {
            (seen.at_survivors > 0).then(|| "clients of working servers are affected".into())
        }
    }));
    missed
}

fn is_slower([ours, apache]: [Impact; 2]) -> bool {
    ours.pause_ms > apache.pause_ms + apache.pause_ms / u64::from(NOISE_DIVISOR) + NOISE_MS
}

/// The ways other than the pause in which applications fare worse with RooKeeper.
fn regressions([ours, apache]: [Impact; 2]) -> impl Iterator<Item = &'static str> {
    let most_dropped = apache.dropped + apache.dropped / usize::from(NOISE_DIVISOR);
    let worse = [
        (ours.dropped > most_dropped).then_some("more dropped connections"),
        (ours.expired > apache.expired).then_some("more lost sessions"),
    ];
    worse.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Scenario = Scenario::DEFAULT;

    fn outcome(pause_ms: u64, dropped: usize, expired: usize) -> Outcome {
        let seen = Impact {
            pause_ms,
            dropped,
            expired,
            ..Impact::default()
        };
        Outcome {
            clients: Some(seen),
            ..Outcome::default()
        }
    }

    fn compare(ours: &Outcome, apache: &Outcome) -> Verdict {
        Verdict::of(&PLAIN, Some(ours), Some(apache))
    }

    fn failed(reason: &str) -> Verdict {
        Verdict::Failed(reason.into())
    }

    #[test]
    fn each_measure_fails_just_beyond_its_noise() {
        let judge = |ours| compare(&ours, &outcome(1000, 10, 5));
        assert_eq!(judge(outcome(1450, 12, 5)), Verdict::Passed);
        assert_eq!(judge(outcome(1451, 0, 0)), Verdict::Slower);
        assert_eq!(judge(outcome(0, 13, 0)), failed("more dropped connections"));
        assert_eq!(judge(outcome(0, 0, 6)), failed("more lost sessions"));
    }

    #[test]
    fn one_dropped_connection_is_not_noise_if_apache_drops_none() {
        let verdict = compare(&outcome(0, 1, 0), &outcome(0, 0, 0));
        assert_eq!(verdict, failed("more dropped connections"));
    }

    #[test]
    fn losing_data_or_staying_down_is_worse_than_any_disruption() {
        let (mut lossy, mut down) = (outcome(0, 0, 0), outcome(0, 0, 0));
        (lossy.lost_writes, down.is_unavailable) = (1, true);
        for (bad, reason) in [(lossy, "writes are lost"), (down, "writes don't resume")] {
            assert_eq!(compare(&outcome(9000, 12, 1), &bad), Verdict::Passed);
            assert_eq!(compare(&bad, &bad), failed(reason));
        }
    }

    #[test]
    fn the_sample_judges_sessions_but_not_pauses() {
        let scenario = Scenario {
            goals: &[Goal::PauseMs(1000), Goal::NoExpiry],
            ..PLAIN.for_sample()
        };
        let judge = |ours| Verdict::of(&scenario, Some(&ours), None);
        assert_eq!(judge(outcome(9000, 0, 0)), Verdict::Passed);
        assert_eq!(judge(outcome(0, 0, 1)), failed("sessions expire"));
    }

    #[test]
    fn goals_count_even_if_apache_is_worse_or_missing() {
        let strict = Scenario {
            goals: &[Goal::PauseMs(1000)],
            ..PLAIN
        };
        let (ours, apache) = (outcome(1001, 0, 0), outcome(10_000, 0, 0));
        let reason = "a pause of over 1000 ms";
        assert_eq!(
            Verdict::of(&strict, Some(&ours), Some(&apache)),
            failed(reason)
        );
        assert_eq!(Verdict::of(&strict, Some(&ours), None), failed(reason));
        assert_eq!(Verdict::of(&PLAIN, Some(&ours), None), Verdict::Incomplete);
    }

    #[test]
    fn a_known_reason_changes_no_verdict_and_only_excuses_a_longer_pause() {
        let known = Scenario {
            may_be_slower: true,
            ..PLAIN
        };
        let judge = |ours| Verdict::of(&known, Some(&ours), Some(&outcome(1000, 0, 0)));
        let slower = judge(outcome(1451, 0, 0));
        assert_eq!(slower, Verdict::Slower);
        assert!(slower.fails(&PLAIN) && !slower.fails(&known));
        assert!(judge(outcome(1451, 0, 1)).fails(&known));
    }
}
