//! The client's record of its watches, and of the receivers that wait for their events. A server
//! forgets watches when their connection closes, so the session sets them again after a reconnect.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use roo_proto::ids::Zxid;
use roo_proto::path;
use roo_proto::request::SetWatches;

use super::WatcherId;
use crate::event::EventKind;

/// The operation that sets a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Each variant is named after its operation.
pub enum WatchedBy {
    Exists,
    GetData,
    GetChildren,
    Persistent,
    PersistentRecursive,
}

/// The watches to remove from a path, numbered as in the protocol. Java: `WatcherType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Each variant is named after its watches.
pub enum Unwatching {
    Children = 1,
    Data = 2,
    Any = 3,
    Persistent = 4,
    PersistentRecursive = 5,
}

/// A kind of watch. Each kind has its own table here, and its own list in a setWatches request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Table {
    Data,
    Exist,
    Child,
    Persistent,
    Recursive,
}

const TABLES: [Table; 5] = [
    Table::Data,
    Table::Exist,
    Table::Child,
    Table::Persistent,
    Table::Recursive,
];

impl Table {
    const fn is_one_shot(self) -> bool {
        matches!(self, Self::Data | Self::Exist | Self::Child)
    }

    /// The kind to use for removing the server's watch.
    pub(super) const fn removal_kind(self) -> Unwatching {
        match self {
            Self::Data | Self::Exist => Unwatching::Data,
            Self::Child => Unwatching::Children,
            Self::Persistent => Unwatching::Persistent,
            Self::Recursive => Unwatching::PersistentRecursive,
        }
    }
}

impl Unwatching {
    pub(super) const fn covers(self, table: Table) -> bool {
        matches!(
            (self, table),
            (Self::Any, _)
                | (Self::Children, Table::Child)
                | (Self::Data, Table::Data | Table::Exist)
                | (Self::Persistent, Table::Persistent)
                | (Self::PersistentRecursive, Table::Recursive)
        )
    }
}

/// Bytes of paths per setWatches packet. Java: `SET_WATCHES_MAX_LENGTH`.
const BATCH_BYTES: usize = 128 * 1024;

/// All watches of a session.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// For each kind of watch, in the order of [`TABLES`]: the watchers by path.
    tables: [BTreeMap<String, Vec<WatcherId>>; TABLES.len()],
    by_id: BTreeMap<WatcherId, (Table, String)>,
    /// The persistent watchers that are being restored after a reconnect, and haven't got their
    /// [`EventKind::Gap`] yet. Until then, they only get events with a zxid. Events without one are
    /// meant for one-shot watches: the server generates them for nodes that changed during the
    /// disconnection.
    pending_gap: BTreeSet<WatcherId>,
}

/// The content of one setWatches packet.
pub(super) struct Batch<'a> {
    pub(super) watches: SetWatches<'a>,
    /// The persistent watchers in this packet, which get an [`EventKind::Gap`] after its reply.
    pub(super) gap_watchers: Vec<WatcherId>,
}

impl Watches {
    fn table(&self, table: Table) -> &BTreeMap<String, Vec<WatcherId>> {
        &self.tables[table as usize]
    }

    fn table_mut(&mut self, table: Table) -> &mut BTreeMap<String, Vec<WatcherId>> {
        &mut self.tables[table as usize]
    }

    pub(super) fn add(&mut self, watcher: WatcherId, table: Table, path: String) {
        let watchers = self.table_mut(table).entry(path.clone()).or_default();
        watchers.push(watcher);
        self.by_id.insert(watcher, (table, path));
    }

    /// Removes a watcher, and returns whether the server's watch is still needed.
    pub(super) fn remove(&mut self, watcher: WatcherId) -> Removed {
        let Some((table, path)) = self.by_id.remove(&watcher) else {
            return Removed::Unknown;
        };
        if let Some(watchers) = self.table_mut(table).get_mut(&path) {
            watchers.retain(|other| *other != watcher);
            if watchers.is_empty() {
                self.table_mut(table).remove(&path);
            }
        }
        let watch_kind = table.removal_kind();
        let is_still_needed = TABLES
            .iter()
            .any(|other| watch_kind.covers(*other) && self.table(*other).contains_key(&path));
        if is_still_needed {
            Removed::OthersLeft
        } else {
            Removed::Last(watch_kind, path)
        }
    }

    /// Whether there is any watch on this path.
    pub(super) fn has_watch_on(&self, path: &str) -> bool {
        self.tables.iter().any(|table| table.contains_key(path))
    }

    /// Removes all watches of a kind from a path, and returns their watchers.
    pub(super) fn remove_all(&mut self, watch_kind: Unwatching, path: &str) -> Vec<WatcherId> {
        let mut removed = Vec::new();
        for table in TABLES {
            if watch_kind.covers(table) {
                removed.extend(self.table_mut(table).remove(path).unwrap_or_default());
            }
        }
        for watcher in &removed {
            self.by_id.remove(watcher);
        }
        removed
    }

    /// Removes all watches, and returns their watchers.
    pub(super) fn drain(&mut self) -> Vec<WatcherId> {
        self.tables = Default::default();
        let all = std::mem::take(&mut self.by_id);
        all.into_keys().collect()
    }

    /// Returns the receivers of an event, each with whether its watch has ended. Java:
    /// `ZKWatchManager.materialize`.
    pub(super) fn fire(
        &mut self,
        kind: EventKind,
        path: &str,
        zxid: Option<Zxid>,
    ) -> Vec<(WatcherId, bool)> {
        let tables: &[Table] = match kind {
            EventKind::Created | EventKind::DataChanged => {
                &[Table::Data, Table::Exist, Table::Persistent]
            }
            EventKind::ChildrenChanged => &[Table::Child, Table::Persistent],
            EventKind::Deleted => &[Table::Data, Table::Exist, Table::Child, Table::Persistent],
            EventKind::AclChanged | EventKind::Gap => &[],
        };
        let mut notified: Vec<(WatcherId, bool)> = Vec::new();
        for table in tables {
            if table.is_one_shot() {
                let fired = self.table_mut(*table).remove(path).unwrap_or_default();
                for watcher in &fired {
                    self.by_id.remove(watcher);
                }
                notified.extend(fired.into_iter().map(|watcher| (watcher, true)));
            } else if let Some(watchers) = self.table(*table).get(path) {
                notified.extend(watchers.iter().map(|watcher| (*watcher, false)));
            }
        }
        if kind != EventKind::ChildrenChanged && !self.table(Table::Recursive).is_empty() {
            self.fire_recursive(path, &mut notified);
        }
        notified.retain(|(watcher, _)| zxid.is_some() || !self.pending_gap.contains(watcher));
        notified
    }

    fn fire_recursive(&self, path: &str, notified: &mut Vec<(WatcherId, bool)>) {
        let recursive = self.table(Table::Recursive);
        let mut ancestor = path;
        loop {
            if let Some(watchers) = recursive.get(ancestor) {
                notified.extend(watchers.iter().map(|watcher| (*watcher, false)));
            }
            match path::split(ancestor) {
                Some((parent, _)) if ancestor != "/" => ancestor = parent,
                _ => return,
            }
        }
    }

    /// After a reconnect, marks all persistent watchers as awaiting their [`EventKind::Gap`].
    pub(super) fn begin_gap(&mut self) {
        let streams = [Table::Persistent, Table::Recursive];
        let watchers = streams.iter().flat_map(|table| self.table(*table).values());
        self.pending_gap = watchers.flatten().copied().collect();
    }

    pub(super) fn end_gap(&mut self, watcher: WatcherId) {
        self.pending_gap.remove(&watcher);
    }

    /// All watches, split into packets of limited size.
    pub(super) fn batches(&self, relative_zxid: i64) -> Vec<Batch<'_>> {
        let empty_batch = || Batch {
            watches: SetWatches {
                relative_zxid,
                data: Vec::new(),
                exist: Vec::new(),
                child: Vec::new(),
                persistent: Vec::new(),
                persistent_recursive: Vec::new(),
                has_null: false,
            },
            gap_watchers: Vec::new(),
        };
        let mut batches = Vec::new();
        let mut batch = empty_batch();
        let mut bytes = 0;
        for table in TABLES {
            for (path, watchers) in self.table(table) {
                if bytes > 0 && bytes + path.len() + 4 > BATCH_BYTES {
                    batches.push(std::mem::replace(&mut batch, empty_batch()));
                    bytes = 0;
                }
                bytes += path.len() + 4;
                let list = match table {
                    Table::Data => &mut batch.watches.data,
                    Table::Exist => &mut batch.watches.exist,
                    Table::Child => &mut batch.watches.child,
                    Table::Persistent => &mut batch.watches.persistent,
                    Table::Recursive => &mut batch.watches.persistent_recursive,
                };
                list.push(Cow::Borrowed(path.as_str()));
                if !table.is_one_shot() {
                    batch.gap_watchers.extend(watchers);
                }
            }
        }
        if bytes > 0 {
            batches.push(batch);
        }
        batches
    }

    /// The path of a watcher.
    pub(super) fn path(&self, watcher: WatcherId) -> Option<&str> {
        self.by_id.get(&watcher).map(|(_, path)| path.as_str())
    }
}

/// The result of removing a watcher.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Removed {
    /// The watcher wasn't registered.
    Unknown,
    /// Other watchers still need the server's watch.
    OthersLeft,
    /// The server's watch of this kind on this path is no longer needed.
    Last(Unwatching, String),
}
