//! A finding of a health check: a problem, its consequence, and advice on fixing it. Findings sort
//! by [`Severity`], errors first.

use roo_units::message::Message;
use serde::ser::SerializeStruct as _;
use serde::{Serialize, Serializer};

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

/// A problem that a health check has found. Its texts are for display; code should match on
/// `rule`, `server` and the ids of the messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The rule that found the problem; `None` for a command's own checks, as in `roo migrate`.
    pub rule: Option<Rule>,
    /// The [name](super::ServerReport::name) of the server, if the problem belongs to one.
    pub server: Option<String>,
    pub severity: Severity,
    /// What is wrong, and where. `roo status` and the console show only this.
    pub problem: Message,
    /// Why it matters.
    pub consequence: Message,
    /// What to do.
    pub advice: Message,
}

/// The JSON has the three texts, and the id and the fields of the problem.
impl Serialize for Finding {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_struct("Finding", 6)?;
        object.serialize_field("severity", &self.severity)?;
        object.serialize_field("problem", &self.problem.text)?;
        object.serialize_field("why", &self.consequence.text)?;
        object.serialize_field("advice", &self.advice.text)?;
        object.serialize_field("id", &self.problem.id)?;
        object.serialize_field("fields", &self.problem.fields)?;
        object.end()
    }
}

pub(super) fn finding(
    severity: Severity,
    problem: impl Into<Message>,
    consequence: impl Into<Message>,
    advice: impl Into<Message>,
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
pub fn error(
    problem: impl Into<Message>,
    consequence: impl Into<Message>,
    advice: impl Into<Message>,
) -> Finding {
    finding(Severity::Error, problem, consequence, advice)
}

/// A finding with [`Severity::Warning`].
pub fn warning(
    problem: impl Into<Message>,
    consequence: impl Into<Message>,
    advice: impl Into<Message>,
) -> Finding {
    finding(Severity::Warning, problem, consequence, advice)
}

/// A finding with [`Severity::Note`].
pub fn note(
    problem: impl Into<Message>,
    consequence: impl Into<Message>,
    advice: impl Into<Message>,
) -> Finding {
    finding(Severity::Note, problem, consequence, advice)
}
