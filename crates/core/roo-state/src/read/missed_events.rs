//! When a client reconnects, the server replays the events that its persistent watches have missed,
//! from a buffer of the latest changes (the *change buffer*). This module merges those events into
//! one per node, which describes the node's present state, and one per list of children.

use alloc::boxed::Box;
use alloc::vec::Vec;

use hashbrown::HashMap;
use roo_proto::ids::Zxid;
use roo_proto::reply::EventType;

/// Events are merged until they take this much memory.
const MAX_BYTES: usize = 4 << 20;

/// The memory of an event without its path.
const EVENT_BYTES: usize = 96;

/// For each path: the number of an entry in the change buffer, its zxid, and its event.
type ByPath = HashMap<Box<str>, (u64, Zxid, EventType)>;

#[derive(Debug, Default)]
pub(super) struct MissedEvents {
    nodes: ByPath,
    children: ByPath,
    bytes: usize,
}

impl MissedEvents {
    /// Adds the event of the entry `number`, which replaces an earlier one. A creation stands for later
    /// changes of the data, too, so that it stays ahead of the creations of the node's children.
    pub(super) fn add(&mut self, number: u64, zxid: Zxid, event: EventType, path: &str) {
        let events = if event == EventType::NodeChildrenChanged {
            &mut self.children
        } else {
            &mut self.nodes
        };
        match events.get_mut(path) {
            Some((_, _, EventType::NodeCreated)) if event == EventType::NodeDataChanged => {}
            Some(earlier) => *earlier = (number, zxid, event),
            None => {
                self.bytes += EVENT_BYTES + path.len();
                events.insert(path.into(), (number, zxid, event));
            }
        }
    }

    /// In bytes.
    pub(super) const fn memory(&self) -> usize {
        self.bytes
    }

    pub(super) const fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES
    }

    /// Takes the events, in the order in which they happened.
    pub(super) fn take(&mut self) -> impl Iterator<Item = (Zxid, EventType, Box<str>)> + use<> {
        let Self {
            nodes, children, ..
        } = core::mem::take(self);
        let mut events = Vec::from_iter(nodes.into_iter().chain(children));
        events.sort_by_key(|(_, (number, ..))| *number);
        events
            .into_iter()
            .map(|(path, (_, zxid, event))| (zxid, event, path))
    }
}
