//! Registers a client's watches after it has reconnected, and replays the events that its persistent
//! watches have missed.
//!
//! A persistent watch is only added to the table when its replay has reached the end of the history, so
//! no newer event can overtake a replayed one. The reply comes last.

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::hash::BuildHasher as _;

use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use roo_proto::acl::PERM_READ;
use roo_proto::error_code::ErrorCode;
use roo_proto::feed::ChangeKind;
use roo_proto::ids::Zxid;
use roo_proto::path;
use roo_proto::reply::{self, EventType};
use roo_proto::request::SetWatches;

use super::feed::{HISTORY_STEP, work_of_change};
use super::{Reader, set_watches};
use crate::acl_table::AclId;
use crate::history::Entry;
use crate::state::State;
use crate::watch::{Modes, WatchTable};

/// The progress of one setWatches request, which may take several steps.
#[derive(Debug)]
pub struct Registration {
    /// The number of paths for each step.
    step: usize,
    /// How many persistent watches have got their events.
    replayed: usize,
    /// The next entry of the history for the following ones, once their replay has begun.
    next_entry: Option<u64>,
    /// How many entries were left after the last step.
    backlog: u64,
    is_catching_up: bool,
    /// How many watches of all kinds have been checked after that.
    registered: usize,
    triggered: Triggered,
    /// Whether the history may lack events.
    pub has_gap: bool,
    /// The work of replaying in the last step, in units of about 10 ns.
    pub work: usize,
}

impl Registration {
    /// Begins a request. Each step handles `step` paths.
    #[must_use]
    pub fn new(step: usize) -> Self {
        Self {
            step,
            replayed: 0,
            next_entry: None,
            backlog: 0,
            is_catching_up: false,
            registered: 0,
            triggered: Triggered::default(),
            has_gap: false,
            work: 0,
        }
    }

    /// Whether the next step should follow soon. A replay has to overtake the writes, so it might never
    /// end if it waited for all other clients after each step. This is false after the first step of a
    /// request and after a step that hasn't gained on the writes, so a client can't keep it true.
    #[must_use]
    pub const fn is_catching_up(&self) -> bool {
        self.is_catching_up
    }

    /// The memory that it has allocated, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.triggered.modes.allocation_size()
    }

    /// The zxid for the reply. `seen` is the highest zxid in the connection's handshake and replies.
    ///
    /// The reply must not raise the client's zxid: clients split long lists into several requests,
    /// nothing shows which is the last, and the events of the others would be lost if the connection
    /// broke before them. Nor must it lower that zxid: go-zookeeper sends other requests first and
    /// adopts the zxid of each reply, so a server that is behind would then accept it.
    #[must_use]
    pub fn reply_zxid(state: &State, again: &SetWatches<'_>, seen: Zxid) -> Zxid {
        if state.history.is_on() && again.relative_zxid > 0 {
            state.last_zxid().min(seen.max(Zxid(again.relative_zxid)))
        } else {
            state.last_zxid()
        }
    }

    /// Does the next part of the work, and appends missed events. Returns whether there is more.
    ///
    /// # Errors
    /// THROTTLED_OP if the connection has too many watches, MARSHALLING_ERROR if a path is null.
    pub fn advance(
        &mut self,
        state: &State,
        watches: &mut WatchTable,
        reader: Reader<'_>,
        again: &SetWatches<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, ErrorCode> {
        self.work = 0;
        let persistent = again.persistent.len() + again.persistent_recursive.len();
        // Compat: C-330
        if self.replayed < persistent && state.history.is_on() && again.relative_zxid > 0 {
            let modes = |modes| move |path| (Cow::as_ref(path), modes);
            let plain = again.persistent.iter().map(modes(Modes::PERSISTENT));
            let recursive = again.persistent_recursive.iter();
            let all = plain.chain(recursive.map(modes(Modes::RECURSIVE)));
            let part: Vec<(&str, Modes)> = all.skip(self.replayed).take(self.step).collect();
            if !self.replay(state, reader, again, &part, out) {
                return Ok(true);
            }
            for (path, modes) in &part {
                if !watches.add(reader.watcher, path, *modes) {
                    return Err(ErrorCode::THROTTLED_OP);
                }
            }
            self.replayed += part.len();
            if self.replayed < persistent {
                return Ok(true);
            }
        }
        let part = self.registered..self.registered.saturating_add(self.step);
        self.registered = part.end;
        set_watches(state, watches, reader, again, part, &self.triggered, out)
    }

    /// Appends the events of some persistent watches. Returns whether it has reached the history's end.
    fn replay(
        &mut self,
        state: &State,
        reader: Reader<'_>,
        again: &SetWatches<'_>,
        part: &[(&str, Modes)],
        out: &mut Vec<u8>,
    ) -> bool {
        let (history, seen) = (&state.history, Zxid(again.relative_zxid));
        let is_continued = self.next_entry.is_some();
        let was_catching_up = core::mem::take(&mut self.is_catching_up);
        let mut number = self.next_entry.take().unwrap_or_else(|| {
            self.has_gap |= part.iter().any(|it| !history.is_complete(it.0, seen));
            history.number_after(seen)
        });
        self.has_gap |= number < history.first();
        number = number.max(history.first());
        if history.entry(number).is_some() {
            self.work += self.triggered.index(again, self.step);
            if one_shots(again).nth(self.triggered.indexed).is_some() {
                self.next_entry = Some(number);
                return false;
            }
        }
        let watched = Watched::of(part);
        while let Some(entry) = history.entry(number) {
            if self.work > HISTORY_STEP {
                let backlog = history
                    .number_after(state.last_zxid())
                    .saturating_sub(number);
                self.is_catching_up = is_continued && (!was_catching_up || backlog < self.backlog);
                self.backlog = backlog;
                self.next_entry = Some(number);
                return false;
            }
            let path = history.path(entry);
            self.work += 4 * work_of_change(path);
            for (event, path, acl) in watched.events(entry, path).into_iter().flatten() {
                self.work += 4 * reader.ids.len();
                if !state.permitted(acl, PERM_READ, reader.ids) {
                    continue;
                }
                reply::watch_event(out, entry.zxid, event, path);
                self.triggered.record(again, path, event);
            }
            number += 1;
        }
        true
    }
}

/// The one-shot watches that replayed events have triggered in the client.
#[derive(Debug, Default)]
pub(super) struct Triggered {
    /// For each path, its position in [`one_shots`], and the triggered modes.
    modes: HashTable<(u32, Modes)>,
    hasher: DefaultHashBuilder,
    /// How many of the request's paths are in the table.
    indexed: usize,
}

impl Triggered {
    /// Adds the next `count` paths to the table, and returns the work.
    fn index(&mut self, again: &SetWatches<'_>, count: usize) -> usize {
        if self.indexed == 0 {
            self.modes = HashTable::with_capacity(one_shots(again).count());
        }
        let mut work = 0;
        for path in one_shots(again).skip(self.indexed).take(count) {
            let position = u32::try_from(self.indexed).unwrap_or(u32::MAX);
            let entry = self.modes.entry(
                self.hasher.hash_one(&**path),
                |it| path_at(again, it.0) == &**path,
                |it| self.hasher.hash_one(path_at(again, it.0)),
            );
            entry.or_insert((position, Modes::NONE));
            self.indexed += 1;
            work += 4 * work_of_change(path);
        }
        work
    }

    fn record(&mut self, again: &SetWatches<'_>, path: &str, event: EventType) {
        let hash = self.hasher.hash_one(path);
        if let Some((_, modes)) = self.modes.find_mut(hash, |it| path_at(again, it.0) == path) {
            *modes = modes.or(one_shots_of(event));
        }
    }

    pub(super) fn contains(&self, again: &SetWatches<'_>, path: &str, modes: Modes) -> bool {
        let hash = self.hasher.hash_one(path);
        let found = self.modes.find(hash, |it| path_at(again, it.0) == path);
        found.is_some_and(|it| it.1.meets(modes))
    }
}

/// The paths of the one-shot watches. Skipping some takes constant time.
fn one_shots<'a, 'p>(again: &'a SetWatches<'p>) -> impl Iterator<Item = &'a Cow<'p, str>> {
    again.data.iter().chain(&again.exist).chain(&again.child)
}

fn path_at<'a>(again: &'a SetWatches<'_>, position: u32) -> &'a str {
    let path = one_shots(again).nth(position as usize);
    path.map_or("", Cow::as_ref)
}

/// The one-shot watches that a client drops when it gets an event.
const fn one_shots_of(event: EventType) -> Modes {
    match event {
        EventType::NodeCreated | EventType::NodeDataChanged => Modes::DATA,
        EventType::NodeDeleted => Modes::DATA.or(Modes::CHILD),
        EventType::NodeChildrenChanged => Modes::CHILD,
    }
}

/// An event, its path, and the ACL that must let the client read.
type Event<'p> = (EventType, &'p str, AclId);

/// The persistent watches whose events are being replayed.
struct Watched<'a> {
    modes: HashMap<&'a str, Modes>,
    /// The lengths of the paths of recursive watches, in order.
    lengths: Vec<usize>,
}

impl<'a> Watched<'a> {
    fn of(part: &[(&'a str, Modes)]) -> Self {
        let (mut modes, mut lengths) = (HashMap::new(), Vec::new());
        for (path, mode) in part {
            let known = modes.entry(*path).or_insert(Modes::NONE);
            *known = known.or(*mode);
            if *mode == Modes::RECURSIVE {
                lengths.push(path.len());
            }
        }
        lengths.sort_unstable();
        lengths.dedup();
        Self { modes, lengths }
    }

    fn has(&self, path: &str, wanted: Modes) -> bool {
        self.modes.get(path).is_some_and(|it| it.meets(wanted))
    }

    /// The events that [`WatchTable::fire`] would deliver for a change.
    fn events<'p>(&self, entry: &Entry, path: &'p str) -> [Option<Event<'p>>; 2] {
        let event = match entry.kind {
            ChangeKind::Created => EventType::NodeCreated,
            ChangeKind::Deleted => EventType::NodeDeleted,
            ChangeKind::DataChanged => EventType::NodeDataChanged,
            ChangeKind::AclChanged => return [None, None],
        };
        let lengths = self.lengths.iter().take_while(|len| **len <= path.len());
        let mut tops = lengths.filter_map(|len| path.get(..*len));
        let is_watched = self.has(path, Modes::PERSISTENT)
            || tops.any(|top| {
                !top.is_empty() && path::is_under(path, top) && self.has(top, Modes::RECURSIVE)
            });
        let parent = path::split(path).map(|(parent, _)| parent);
        let parent = parent.filter(|parent| {
            event != EventType::NodeDataChanged && self.has(parent, Modes::PERSISTENT)
        });
        [
            is_watched.then_some((event, path, entry.acl)),
            parent.map(|parent| (EventType::NodeChildrenChanged, parent, entry.other_acl)),
        ]
    }
}

/// Memory of a decoded path besides its text, in bytes.
const PATH_BYTES: usize = 56;

/// A setWatches that takes several turns.
#[derive(Debug)]
pub struct PendingWatches {
    /// How far it has come.
    pub progress: Registration,
    /// Decoding it again in each turn would take quadratic time.
    pub request: SetWatches<'static>,
    /// The memory of `request` in bytes.
    pub bytes: usize,
}

impl PendingWatches {
    /// Copies the request, so that it outlives its packet.
    #[must_use]
    pub fn new(progress: Registration, request: &SetWatches<'_>) -> Self {
        Self {
            progress,
            request: request.to_static(),
            bytes: request.paths().map(|path| PATH_BYTES + path.len()).sum(),
        }
    }
}
