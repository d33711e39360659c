//! The console's event log: the warnings, errors and role changes of all servers, merged by time.

use roo_base::limits;
use serde::{Deserialize, Serialize};

use super::Console;
use super::diagnoses::HIDDEN_KEY;
use super::peer_query::PeerQuery;

/// The maximum number of events in the merged list.
const MAX_EVENTS: usize = 500;

/// An event's text is truncated to this many bytes.
const MAX_TEXT_BYTES: usize = 1_000;

/// Something that has happened to a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// In ms since 1970.
    pub at: i64,
    /// The id of the server that recorded the event. It's only set when the lists are merged.
    #[serde(default)]
    pub server: Option<i64>,
    #[serde(default)]
    pub level: Level,
    pub text: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    Warning,
    Error,
    #[default]
    #[serde(other)]
    Info,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Events {
    /// Newest first.
    pub events: Vec<Event>,
}

/// Removes the key's name from a warning about an unknown configuration key, because the name may
/// be a password that ended up on a line of its own.
fn redact_unknown_key(mut text: String) -> String {
    const MARK: &str = "unknown key ";
    if let Some(at) = text.find(MARK) {
        text.replace_range(at + MARK.len().., HIDDEN_KEY);
    }
    text
}

impl Console {
    /// The latest events of this server, oldest first.
    #[must_use]
    pub(crate) fn events(&self) -> Vec<Event> {
        let problems = self.shared.problems.all().into_iter();
        let problems = problems.map(|problem| Event {
            at: problem.at_ms,
            server: None,
            level: match problem.level.as_str() {
                "ERROR" => Level::Error,
                _ => Level::Warning,
            },
            text: redact_unknown_key(problem.text),
        });
        let mut all: Vec<Event> = problems.chain(self.recorder.events()).collect();
        all.sort_by_key(|event| event.at);
        let surplus = all.len().saturating_sub(limits::RECENT_PROBLEMS);
        all.drain(..surplus);
        for event in &mut all {
            let end = event.text.floor_char_boundary(MAX_TEXT_BYTES);
            event.text.truncate(end);
        }
        all
    }

    /// The latest events of all servers.
    pub(crate) async fn all_events(&self) -> Events {
        let all = self
            .gather_from_ensemble(self.events(), &PeerQuery::Events)
            .await
            .into_iter();
        let mut events: Vec<Event> = all
            .flat_map(|(server, events)| events.into_iter().map(move |it| Event { server, ..it }))
            .collect();
        events.sort_by_key(|event| std::cmp::Reverse(event.at));
        events.truncate(MAX_EVENTS);
        Events { events }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_do_not_name_unknown_keys() {
        let shown = redact_unknown_key("zoo.cfg:2: unknown key hunter2".into());
        assert_eq!(shown, "zoo.cfg:2: unknown key ***");
    }
}
