//! The events that a server records for operators, such as elections, ended sessions and warnings.
//! The events of all servers are merged into a *timeline*: one list, sorted by time.

use std::collections::BTreeSet;
use std::fmt;

use roo_proto::path::is_under;
use roo_units::message::Message;
use serde::{Deserialize, Serialize};

/// Something that has happened to a server or a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// In ms since 1970.
    pub at: i64,
    /// The server that recorded the event. It's only set in a [`Timeline`] of an ensemble.
    pub server: Option<i64>,
    pub level: Level,
    pub kind: Kind,
    /// One line. Neither its text nor its fields may contain the `paths`.
    #[serde(flatten)]
    pub message: Message,
    /// In hexadecimal, with `0x`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// When this server last heard from the session's client, in ms since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_contact_at: Option<i64>,
    /// Some or all of the nodes concerned.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Whether the event is routine or part of a burst of similar events, so that only a search for
    /// its path or session finds it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_detail: bool,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.paths.is_empty() { "" } else { ": " };
        write!(f, "{}{colon}{}", self.message.text, self.paths.join(", "))
    }
}

/// The level of the event's line in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Warning,
    Error,
    #[default]
    #[serde(other)]
    Info,
}

impl Level {
    /// The name in the log.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Info => "INFO",
            Self::Warning => "WARN",
            Self::Error => "ERROR",
        }
    }
}

/// What an event is about. Each kind has its own limits, so that a burst of one kind doesn't hide
/// the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The server has started or stopped.
    Process,
    /// Elections, members, pauses, disks, and what operators did.
    Ensemble,
    SessionExpired,
    /// A client has closed a session with ephemeral nodes.
    SessionClosed,
    Deletion,
    Flood,
    /// Any other warning or error in the log.
    #[default]
    #[serde(other)]
    Log,
}

/// Which events to list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// The range of times, in ms since 1970.
    pub since: Option<i64>,
    pub until: Option<i64>,
    /// A path or a session. The events of the servers are listed too, because they may be the cause.
    pub subject: Option<String>,
}

impl Filter {
    #[must_use]
    pub fn matches(&self, event: &Event) -> bool {
        let is_relevant = match &self.subject {
            None => !event.is_detail,
            Some(subject) => {
                matches!(event.kind, Kind::Process | Kind::Ensemble)
                    && !event.is_detail
                    && (event.session.is_none() || subject.starts_with('/'))
                    || event.session.as_ref() == Some(subject)
                    || subject.starts_with('/')
                        && event
                            .paths
                            .iter()
                            .any(|it| is_under(it, subject) || is_under(subject, it))
            }
        };
        is_relevant
            && self.since.is_none_or(|at| event.at >= at)
            && self.until.is_none_or(|at| event.at <= at)
    }
}

/// Events, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timeline {
    pub events: Vec<Event>,
    /// Set if events up to this time were left out, because there are too many for one response.
    pub truncated_at: Option<i64>,
    /// The members whose events are missing or out of date.
    pub missing: Vec<i64>,
}

impl Timeline {
    /// The limit for the events as JSON.
    const MAX_BYTES: usize = 400_000;

    /// Sorts the events, and keeps the latest ones. If several servers report the same transaction of a
    /// session, keeps the report of the one that last heard from its client.
    #[must_use]
    pub fn normalised(mut self) -> Self {
        self.events.sort_by_key(|it| (it.at, it.last_contact_at));
        self.events.reverse();
        let (mut seen, mut bytes) = (BTreeSet::new(), 0);
        self.events
            .retain(|it| it.session.is_none() || seen.insert((it.at, it.kind, it.session.clone())));
        // A server that catches up can't tell an expiry from a close.
        self.events.retain(|it| {
            it.kind != Kind::SessionClosed
                || !seen.contains(&(it.at, Kind::SessionExpired, it.session.clone()))
        });
        let first_left_out = self.events.iter().find(|it| {
            bytes += serde_json::to_vec(it).map_or(0, |json| json.len());
            bytes > Self::MAX_BYTES
        });
        self.truncated_at = self.truncated_at.max(first_left_out.map(|it| it.at));
        self.events.retain(|it| Some(it.at) > self.truncated_at);
        self.events.reverse();
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_fields_are_optional_members_beside_the_text() {
        let old = r#"{"at":1,"server":2,"level":"info","kind":"process","text":"stopped"}"#;
        let event: Event = serde_json::from_str(old).unwrap();
        assert_eq!(event.message, "stopped".into());
        assert_eq!(serde_json::to_string(&event).unwrap(), old);

        let servers = roo_units::message::servers(&[1, 2]);
        let message = roo_units::message!("test", "{servers}: {ms} ms", servers, ms = 5);
        let event = Event { message, ..event };
        let json = serde_json::to_value(&event).unwrap();
        assert_eq!(json["text"], "servers 1 and 2: 5 ms");
        assert_eq!(json["id"], "test");
        assert_eq!(json["fields"]["ms"], "5");
        assert_eq!(json["fields"]["servers"]["fields"]["names"][1], "2");
        assert_eq!(serde_json::from_value::<Event>(json).unwrap(), event);
    }

    #[test]
    fn an_expired_session_is_not_also_listed_as_closed() {
        let report = |kind| Event {
            kind,
            session: Some("0x1".into()),
            ..Event::default()
        };
        let timeline = Timeline {
            events: [Kind::SessionExpired, Kind::SessionClosed]
                .map(report)
                .into(),
            ..Timeline::default()
        };
        assert_eq!(timeline.normalised().events, [report(Kind::SessionExpired)]);
    }

    #[test]
    fn an_expiry_is_listed_once_by_the_server_that_knew_its_client_last() {
        let report = |last_contact_at| Event {
            session: Some("0x1".into()),
            last_contact_at,
            ..Event::default()
        };
        let events = [Some(1), Some(2), None].map(report).into();
        assert_eq!(
            Timeline {
                events,
                ..Timeline::default()
            }
            .normalised()
            .events,
            [report(Some(2))]
        );
    }
}
