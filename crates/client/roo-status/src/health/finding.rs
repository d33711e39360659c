//! A finding of a health check: a problem, its consequence, and advice on fixing it. Findings sort
//! by [`Severity`], errors first.

use serde::Serialize;

use super::Rule;

/// How serious a problem is. The variants are ordered so that the most serious sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something doesn't work, or soon won't. The ensemble counts as degraded.
    Error,
    Warning,
    /// Something couldn't be checked, or could be better.
    Note,
}

impl Severity {
    pub(super) const fn error_if(is_error: bool) -> Self {
        if is_error { Self::Error } else { Self::Warning }
    }
}

/// A problem that a health check has found. Its texts are for display; code should match on `rule`
/// and `server`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The rule that found the problem; `None` for a command's own checks, as in `roo migrate`.
    #[serde(skip)]
    pub rule: Option<Rule>,
    /// The [name](super::ServerReport::name) of the server, if the problem belongs to one.
    #[serde(skip)]
    pub server: Option<String>,
    pub severity: Severity,
    /// What is wrong, and where. `roo status` and the console show only this.
    pub problem: String,
    /// Why it matters.
    #[serde(rename = "why")]
    pub consequence: String,
    /// What to do.
    pub advice: String,
}

pub(super) fn finding(
    severity: Severity,
    problem: impl Into<String>,
    consequence: &str,
    advice: impl Into<String>,
) -> Finding {
    Finding {
        rule: None,
        server: None,
        severity,
        problem: problem.into(),
        consequence: consequence.into(),
        advice: advice.into(),
    }
}

/// A finding with [`Severity::Error`].
pub fn error(problem: impl Into<String>, consequence: &str, advice: impl Into<String>) -> Finding {
    finding(Severity::Error, problem, consequence, advice)
}

/// A finding with [`Severity::Warning`].
pub fn warning(
    problem: impl Into<String>,
    consequence: &str,
    advice: impl Into<String>,
) -> Finding {
    finding(Severity::Warning, problem, consequence, advice)
}

/// A finding with [`Severity::Note`].
pub fn note(problem: impl Into<String>, consequence: &str, advice: impl Into<String>) -> Finding {
    finding(Severity::Note, problem, consequence, advice)
}
