//! Collects the events of watches and of the session, and formats them.

use std::cell::Cell;
use std::collections::VecDeque;

use roo_client::{
    Client, EventKind, OneshotWatch, SessionState, WatchEnd, WatchEvent, WatchStream,
};
use tokio::sync::mpsc;

/// Maximum number of events that wait to be printed. More events wait in the client.
const QUEUE_CAPACITY: usize = 1000;
/// How many printed events to remember, to detect duplicates from a second watch.
const DEDUP_WINDOW: usize = 64;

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
    /// Each event travels with the id of the watch that reported it, or 0 for a session event.
    sender: mpsc::Sender<(Event, u64)>,
    receiver: mpsc::Receiver<(Event, u64)>,
    printed: VecDeque<(Event, u64)>,
    /// The id that the next watch gets.
    next_watch_id: Cell<u64>,
}

impl Events {
    /// Creates an empty queue.
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        Self {
            sender,
            receiver,
            printed: VecDeque::new(),
            next_watch_id: Cell::new(1),
        }
    }

    fn new_watch_id(&self) -> u64 {
        self.next_watch_id.replace(self.next_watch_id.get() + 1)
    }

    /// Forwards the event of a one-shot watch.
    pub(super) fn forward_one_shot(&self, watch: OneshotWatch, source: Source, path: &str) {
        let (sender, path, watch_id) = (self.sender.clone(), path.to_owned(), self.new_watch_id());
        tokio::spawn(async move {
            let event = match watch.await {
                Ok(event) => Event::Changed(event),
                Err(WatchEnd::Removed) => Event::Removed(source, path),
                // Changes of the session's state are reported once, not for each watch.
                Err(_) => return,
            };
            // If this fails, the shell has ended.
            let _ = sender.send((event, watch_id)).await;
        });
    }

    /// Forwards all events of a persistent watch.
    pub(super) fn forward_persistent(&self, mut watch: WatchStream, path: &str) {
        let (sender, path, watch_id) = (self.sender.clone(), path.to_owned(), self.new_watch_id());
        tokio::spawn(async move {
            while let Some(event) = watch.next().await {
                if event.kind == EventKind::Gap {
                    continue;
                }
                if sender
                    .send((Event::Changed(event), watch_id))
                    .await
                    .is_err()
                {
                    return;
                }
            }
            if watch.end() == Some(WatchEnd::Removed) {
                let removed = Event::Removed(Source::Persistent, path);
                // If this fails, the shell has ended.
                let _ = sender.send((removed, watch_id)).await;
            }
        });
    }

    /// Forwards the changes of a session's state.
    pub(super) fn forward_session(&self, client: &Client) {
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
            if let Some((event, watch_id)) = self.receiver.recv().await
                && let Some(text) = self.format_unless_duplicate(event, watch_id)
            {
                return text;
            }
        }
    }

    /// The text of a pending event, if there is one.
    pub(super) fn try_next(&mut self) -> Option<String> {
        while let Ok((event, watch_id)) = self.receiver.try_recv() {
            if let Some(text) = self.format_unless_duplicate(event, watch_id) {
                return Some(text);
            }
        }
        None
    }

    /// Returns an event's text unless another watch has already reported the same change, with the
    /// same zxid. If the same watch reports it twice, the change has happened twice.
    fn format_unless_duplicate(&mut self, event: Event, watch_id: u64) -> Option<String> {
        let mut printed = self.printed.iter();
        let is_duplicate = match &event {
            Event::Changed(change) if change.zxid.is_none() => false,
            Event::Changed(_) => {
                printed.any(|(other, reporter)| *other == event && *reporter != watch_id)
            }
            Event::Removed(..) => printed.next_back().is_some_and(|(last, _)| *last == event),
            Event::Session(_) => false,
        };
        if is_duplicate {
            return None;
        }
        let text = text(&event);
        self.printed.push_back((event, watch_id));
        if self.printed.len() > DEDUP_WINDOW {
            self.printed.pop_front();
        }
        text
    }
}

/// Formats an event like Java's `WatchedEvent`, with the lines that zkCli adds.
pub(super) fn text(event: &Event) -> Option<String> {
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
        assert!(
            events
                .format_unless_duplicate(changed(Some(8)), 1)
                .is_some()
        );
        assert!(
            events
                .format_unless_duplicate(changed(Some(8)), 2)
                .is_none()
        );
        assert!(
            events
                .format_unless_duplicate(changed(Some(9)), 2)
                .is_some()
        );
        // A transaction may make the same change twice.
        assert!(
            events
                .format_unless_duplicate(changed(Some(9)), 2)
                .is_some()
        );
        // Old servers don't send the zxid.
        assert!(events.format_unless_duplicate(changed(None), 1).is_some());
        assert!(events.format_unless_duplicate(changed(None), 1).is_some());
    }
}
