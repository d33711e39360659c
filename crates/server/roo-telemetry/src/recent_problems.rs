//! A ring buffer of the latest warnings and errors in the server's log, for `roo doctor`. The
//! logger adds them, and is responsible for keeping control characters out of them.

use std::collections::VecDeque;

use parking_lot::Mutex;
use roo_base::limits;
use roo_status::responses::Problem;

#[derive(Debug, Default)]
pub struct RecentProblems(Mutex<VecDeque<Problem>>);

impl RecentProblems {
    /// Adds a line, and forgets the oldest one if there are too many.
    pub fn add(&self, problem: Problem) {
        let mut problems = self.0.lock();
        if problems.len() == limits::RECENT_PROBLEMS {
            problems.pop_front();
        }
        problems.push_back(problem);
    }

    /// All lines, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<Problem> {
        self.0.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_problems_are_kept() {
        let recent = RecentProblems::default();
        let problem = |at_ms| Problem {
            at_ms,
            level: "WARN".into(),
            text: String::new(),
        };
        for at_ms in 0..1_000 {
            recent.add(problem(at_ms));
        }
        let all = recent.all();
        assert_eq!(
            (all.len(), all.last()),
            (limits::RECENT_PROBLEMS, Some(&problem(999)))
        );
    }
}
