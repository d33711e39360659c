//! Collects the events of watches and of the session, and formats them.

use std::cell::Cell;
use std::collections::VecDeque;

use roo_client::{Client, EventKind, OneWatch, SessionState, WatchEnd, WatchEvent, WatchStream};
use tokio::sync::mpsc;

/// Maximum number of events that wait to be printed. More events wait in the client.
const WAITING_MAX: usize = 1000;
/// How many printed events to remember, to detect duplicates from a second watch.
const REMEMBERED: usize = 64;

/// The kind of a watch, for zkCli's message about its removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Source {
    /// Watches on data and existence.
    Data,
    Children,
    /// Watches set by `addWatch`.
    Persistent,
}

/// An event to print.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// A node changed.
    Changed(WatchEvent),
    /// A watch was removed.
    Removed(Source, String),
    /// The session's state has changed.
    Session(SessionState),
}

/// The events of a shell, across all of its sessions.
pub(super) struct Events {
    sender: mpsc::Sender<(Event, u64)>,
    receiver: mpsc::Receiver<(Event, u64)>,
    printed: VecDeque<(Event, u64)>,
    /// The number for the next watch.
    next: Cell<u64>,
}

impl Events {
    /// Creates an empty queue.
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        Self {
            sender,
            receiver,
            printed: VecDeque::new(),
            next: Cell::new(1),
        }
    }

    fn number(&self) -> u64 {
        self.next.replace(self.next.get() + 1)
    }

    /// Forwards the event of a one-shot watch.
    pub(super) fn once(&self, watch: OneWatch, source: Source, path: &str) {
        let (sender, path, number) = (self.sender.clone(), path.to_owned(), self.number());
        tokio::spawn(async move {
            let event = match watch.await {
                Ok(event) => Event::Changed(event),
                Err(WatchEnd::Removed) => Event::Removed(source, path),
                // Changes of the session's state are reported once, not for each watch.
                Err(_) => return,
            };
            // If this fails, the shell has ended.
            let _ = sender.send((event, number)).await;
        });
    }

    /// Forwards all events of a persistent watch.
    pub(super) fn all(&self, mut watch: WatchStream, path: &str) {
        let (sender, path, number) = (self.sender.clone(), path.to_owned(), self.number());
        tokio::spawn(async move {
            while let Some(event) = watch.next().await {
                if event.kind == EventKind::Gap {
                    continue;
                }
                if sender.send((Event::Changed(event), number)).await.is_err() {
                    return;
                }
            }
            if watch.end() == Some(WatchEnd::Removed) {
                let removed = Event::Removed(Source::Persistent, path);
                // If this fails, the shell has ended.
                let _ = sender.send((removed, number)).await;
            }
        });
    }

    /// Forwards the changes of a session's state.
    pub(super) fn session(&self, client: &Client) {
        let sender = self.sender.clone();
        let mut states = client.session_events();
        tokio::spawn(async move {
            while let Some(state) = states.next().await {
                if sender.send((Event::Session(state), 0)).await.is_err() {
                    return;
                }
            }
        });
    }

    /// Waits for the next event and returns its text. Cancel-safe.
    pub(super) async fn next(&mut self) -> String {
        loop {
            // `self` also owns a sender, so the channel is never closed.
            if let Some((event, number)) = self.receiver.recv().await
                && let Some(text) = self.first_time(event, number)
            {
                return text;
            }
        }
    }

    /// The text of a pending event, if there is one.
    pub(super) fn ready(&mut self) -> Option<String> {
        while let Ok((event, number)) = self.receiver.try_recv() {
            if let Some(text) = self.first_time(event, number) {
                return Some(text);
            }
        }
        None
    }

    /// Returns an event's text unless another watch has already reported the same change, with the
    /// same zxid. If the same watch reports it twice, the change has happened twice.
    fn first_time(&mut self, event: Event, number: u64) -> Option<String> {
        let mut printed = self.printed.iter();
        let is_known = match &event {
            Event::Changed(change) if change.zxid.is_none() => false,
            Event::Changed(_) => printed.any(|(other, by)| *other == event && *by != number),
            Event::Removed(..) => printed.next_back().is_some_and(|(last, _)| *last == event),
            Event::Session(_) => false,
        };
        if is_known {
            return None;
        }
        let text = text(&event);
        self.printed.push_back((event, number));
        if self.printed.len() > REMEMBERED {
            self.printed.pop_front();
        }
        text
    }
}

/// Formats an event like Java's `WatchedEvent`, with the lines that zkCli adds.
fn text(event: &Event) -> Option<String> {
    let (state, kind, path, zxid) = match event {
        Event::Changed(change) => (
            "SyncConnected",
            kind_name(change.kind)?,
            change.path.as_str(),
            change.zxid.map_or(-1, |zxid| zxid.0),
        ),
        Event::Removed(source, path) => {
            let kind = match source {
                Source::Data => "DataWatchRemoved",
                Source::Children => "ChildWatchRemoved",
                Source::Persistent => "PersistentWatchRemoved",
            };
            ("SyncConnected", kind, path.as_str(), -1)
        }
        Event::Session(state) => (state_name(*state)?, "None", "null", -1),
    };
    Some(format!(
        "\nWATCHER::\n\nWatchedEvent state:{state} type:{kind} path:{path} zxid: {zxid}"
    ))
}

/// Java's name for a kind of event.
pub(super) const fn kind_name(kind: EventKind) -> Option<&'static str> {
    Some(match kind {
        EventKind::Created => "NodeCreated",
        EventKind::Deleted => "NodeDeleted",
        EventKind::DataChanged => "NodeDataChanged",
        EventKind::ChildrenChanged => "NodeChildrenChanged",
        EventKind::AclChanged => "NodeAclChanged",
        _ => return None,
    })
}

/// Java's name for a session's state, if it reports this state.
const fn state_name(state: SessionState) -> Option<&'static str> {
    Some(match state {
        SessionState::Connected => "SyncConnected",
        SessionState::ConnectedReadOnly => "ConnectedReadOnly",
        SessionState::Disconnected => "Disconnected",
        SessionState::AuthFailed => "AuthFailed",
        SessionState::Expired => "Expired",
        SessionState::Closed => "Closed",
        SessionState::Connecting => return None,
    })
}

#[cfg(test)]
mod tests {
    use roo_client::Zxid;

    use super::*;

    fn changed(zxid: Option<i64>) -> Event {
        Event::Changed(WatchEvent {
            kind: EventKind::DataChanged,
            path: "/z".to_owned(),
            zxid: zxid.map(Zxid),
        })
    }

    #[test]
    fn events_are_printed_like_zkclis() {
        assert_eq!(
            text(&changed(Some(8))).unwrap(),
            "\nWATCHER::\n\nWatchedEvent state:SyncConnected type:NodeDataChanged path:/z zxid: 8"
        );
        assert_eq!(
            text(&Event::Session(SessionState::Closed)).unwrap(),
            "\nWATCHER::\n\nWatchedEvent state:Closed type:None path:null zxid: -1"
        );
    }

    #[test]
    fn a_change_seen_by_several_watches_is_printed_once() {
        let mut events = Events::new();
        assert!(events.first_time(changed(Some(8)), 1).is_some());
        assert!(events.first_time(changed(Some(8)), 2).is_none());
        assert!(events.first_time(changed(Some(9)), 2).is_some());
        // A transaction may make the same change twice.
        assert!(events.first_time(changed(Some(9)), 2).is_some());
        // Old servers don't send the zxid.
        assert!(events.first_time(changed(None), 1).is_some());
        assert!(events.first_time(changed(None), 1).is_some());
    }
}
