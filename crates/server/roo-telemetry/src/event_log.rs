//! A server's latest events and warnings, for `roo events`, `roo doctor` and the console.
//!
//! A *storm* is a burst of client events of one kind. A *detail* is an event that is routine or
//! part of a storm: it isn't logged, and only a search for its path or session finds it.
//!
//! They're kept in memory, and appended to a file of JSON lines by a thread that may block. The file isn't
//! synced, and its damage only loses events.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use roo_base::clock::wall_now;
use roo_status::events::{Event, Kind, Level};
use roo_store::disk::{Disk, small_file};
use roo_units::message;
use roo_units::message::Message;

use crate::line_file::LineFile;

/// The target of log lines that are in the event log already, and need no further rate limit.
/// Their only field is the event's `id`, which isn't printed.
pub const TARGET: &str = "roo_events";

/// The memory for the events of one kind. Details have as much again.
const QUEUE_BYTES: usize = 160 * 1024;

const MAX_FILE_BYTES: usize = 8 << 20;

/// Further events of a kind within [`STORM_MS`] aren't logged, but summarised.
const MAX_LINES_PER_STORM: u64 = 20;
const STORM_MS: u64 = 20_000;

pub struct EventLog {
    /// Earlier events are from earlier runs. In ms since 1970.
    pub created_at: i64,
    records: Mutex<Records>,
    file: Mutex<Option<EventFile>>,
}

#[derive(Default)]
struct Records {
    /// By kind, and by whether the events are details.
    queues: BTreeMap<(Kind, bool), Queue>,
    /// The number of events that were ever added.
    added: u64,
    /// For each kind, when its first recent event was recorded, and their number.
    storms: BTreeMap<Kind, (i64, u64)>,
}

#[derive(Default)]
struct Queue {
    /// Each event with its number.
    events: VecDeque<(u64, Event)>,
    bytes: usize,
}

struct EventFile {
    disk: Arc<dyn Disk>,
    lines: LineFile,
    keeps_paths: bool,
    /// Whether the last write has failed, which was logged.
    is_failing: bool,
    /// The number of the last event in the file.
    saved: u64,
}

fn memory_of(event: &Event) -> usize {
    size_of::<Event>()
        + event.message.heap_bytes()
        + event
            .paths
            .iter()
            .map(|it| size_of::<String>() + it.len())
            .sum::<usize>()
}

/// An event that is happening now.
#[must_use]
pub fn event(kind: Kind, level: Level, message: Message) -> Event {
    Event {
        at: wall_now().0,
        level,
        kind,
        message,
        ..Event::default()
    }
}

impl Default for EventLog {
    fn default() -> Self {
        Self {
            created_at: wall_now().0,
            records: Mutex::default(),
            file: Mutex::default(),
        }
    }
}

impl EventLog {
    /// Records a normal event of the ensemble.
    pub fn info(&self, message: Message) {
        self.record(event(Kind::Ensemble, Level::Info, message));
    }

    /// Records a failure in the ensemble.
    pub fn warn(&self, message: Message) {
        self.record(event(Kind::Ensemble, Level::Warning, message));
    }

    /// Keeps an event, and logs it unless it's a detail. In a storm of clients' events, the later
    /// ones become details.
    pub fn record(&self, mut event: Event) {
        if !event.is_detail && event.session.is_some() {
            let mut records = self.records.lock();
            let (_, count) = records
                .storms
                .entry(event.kind)
                .or_insert((wall_now().0, 0));
            *count += 1;
            event.is_detail = *count > MAX_LINES_PER_STORM;
        }
        let id = event.message.id.as_deref();
        match event.level {
            _ if event.is_detail => {}
            Level::Info => tracing::info!(target: TARGET, id, "{event}"),
            Level::Warning => tracing::warn!(target: TARGET, id, "{event}"),
            Level::Error => tracing::error!(target: TARGET, id, "{event}"),
        }
        self.add(event);
    }

    /// Counts events of a storm that were too many to describe.
    pub fn count_dropped(&self, kind: Kind, count: u64) {
        let mut records = self.records.lock();
        let (_, total) = records.storms.entry(kind).or_insert((wall_now().0, 0));
        *total = MAX_LINES_PER_STORM.max(*total) + count;
    }

    /// Records a summary of each storm that has lasted long enough. `now` is in ms since 1970.
    pub fn summarise_storms(&self, now: i64) {
        let ended = Vec::from_iter(
            self.records
                .lock()
                .storms
                .extract_if(.., |_, (began, _)| now.abs_diff(*began) >= STORM_MS),
        );
        for (kind, (_, count)) in ended
            .into_iter()
            .filter(|(_, (_, count))| *count > MAX_LINES_PER_STORM)
        {
            let what = match kind {
                Kind::SessionExpired => message!("storm.sessions", "sessions expired"),
                Kind::Deletion => message!("storm.subtrees", "subtrees were deleted"),
                _ => message!("storm.others", "similar events happened"),
            };
            let (more, seconds) = (count - MAX_LINES_PER_STORM, STORM_MS / 1000);
            let summary = message!(
                "storm",
                "{more} more {what} in the last {seconds}s, which other servers may count too; \
                 `roo events` finds the latest by path or session",
                more,
                what,
                seconds
            );
            self.record(event(kind, Level::Warning, summary));
        }
    }

    /// Keeps an event without logging it.
    pub fn add(&self, event: Event) {
        let records = &mut *self.records.lock();
        records.added += 1;
        let queue = records
            .queues
            .entry((event.kind, event.is_detail))
            .or_default();
        queue.bytes += memory_of(&event);
        queue.events.push_back((records.added, event));
        while queue.bytes > QUEUE_BYTES
            && let Some((_, oldest)) = queue.events.pop_front()
        {
            queue.bytes -= memory_of(&oldest);
        }
    }

    /// The events that are wanted, in the order in which they were added.
    pub fn find(&self, is_wanted: impl Fn(&Event) -> bool) -> Vec<Event> {
        self.find_after(0, is_wanted).0
    }

    /// Skips the events up to number `after`, and also returns the latest number.
    fn find_after(&self, after: u64, is_wanted: impl Fn(&Event) -> bool) -> (Vec<Event>, u64) {
        let records = self.records.lock();
        let new = records
            .queues
            .values()
            .flat_map(|queue| queue.events.iter().rev().take_while(|it| it.0 > after));
        let mut found = Vec::from_iter(new.filter(|it| is_wanted(&it.1)));
        found.sort_by_key(|it| it.0);
        (
            found.into_iter().map(|it| it.1.clone()).collect(),
            records.added,
        )
    }

    /// Loads the events of earlier runs from a file, which [`Self::save`] writes from now on. Without
    /// `keeps_paths`, it omits [`Event::paths`].
    pub fn open(&self, disk: Arc<dyn Disk>, path: PathBuf, keeps_paths: bool) {
        let text = small_file::read(&*disk, &path, MAX_FILE_BYTES)
            .inspect_err(|error| {
                tracing::warn!("the events of earlier runs are lost: cannot {error}")
            })
            .ok()
            .flatten()
            .unwrap_or_default();
        let saved = text
            .split(|byte| *byte == b'\n')
            .filter_map(|line| serde_json::from_slice(line).ok());
        let own = std::mem::take(&mut self.records.lock().queues)
            .into_values()
            .flat_map(|it| it.events);
        saved.chain(own.map(|it| it.1)).for_each(|it| self.add(it));
        *self.file.lock() = Some(EventFile {
            disk,
            lines: LineFile::new(path),
            keeps_paths,
            is_failing: false,
            saved: 0,
        });
    }

    /// Writes the new events to the file. After a failure, the next call writes all of them.
    pub fn save(&self) {
        let Some(file) = &mut *self.file.lock() else {
            return;
        };
        if file.lines.needs_all() {
            file.saved = 0;
        }
        let (events, latest) = self.find_after(file.saved, |_| true);
        file.saved = latest;
        if events.is_empty() {
            return;
        }
        let result = file.write(events);
        let was_failing = std::mem::replace(&mut file.is_failing, result.is_err());
        if let Err(error) = result
            && !was_failing
        {
            tracing::warn!(%error, "cannot write {}, so a restart would lose the latest events", file.lines.path().display());
        }
    }
}

impl EventFile {
    fn write(&mut self, events: Vec<Event>) -> io::Result<()> {
        let mut text = Vec::new();
        for mut event in events {
            event.paths.retain(|_| self.keeps_paths);
            serde_json::to_writer(&mut text, &event)?;
            text.push(b'\n');
        }
        self.lines.write(self.disk.as_ref(), &text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line_file::MAX_APPENDED_BYTES;

    #[test]
    fn a_storm_is_summarised_and_displaces_no_other_event() {
        let log = EventLog::default();
        log.info("elected".into());
        for number in 0..10_000 {
            log.record(Event {
                session: Some(number.to_string()),
                ..event(Kind::SessionExpired, Level::Info, Message::default())
            });
        }
        log.summarise_storms(i64::MAX);
        let shown = log.find(|it| !it.is_detail);
        assert_eq!((shown.len(), &*shown[0].message.text), (22, "elected"));
        assert!(
            shown[21]
                .message
                .text
                .starts_with("9980 more sessions expired")
        );
        let details = log.find(|it| it.is_detail);
        assert!(details.len() < 2000);
        assert_eq!(details.last().unwrap().session.as_deref(), Some("9999"));
    }

    #[test]
    fn fields_count_towards_the_memory() {
        let log = EventLog::default();
        for _ in 0..10 {
            log.info(message!(
                "test",
                "short",
                long = "x".repeat(QUEUE_BYTES / 4)
            ));
        }
        assert_eq!(log.find(|_| true).len(), 3);
    }

    #[test]
    fn the_latest_events_survive_a_restart_after_the_file_was_written_anew() {
        let disk: Arc<dyn Disk> = Arc::new(roo_store::disk::OsDisk);
        let dir = tempfile::tempdir().unwrap();
        let open = || {
            let log = EventLog::default();
            log.open(Arc::clone(&disk), dir.path().join("events"), true);
            log
        };
        let log = open();
        log.add(event(Kind::Process, Level::Info, "started".into()));
        for number in 0..3 * MAX_APPENDED_BYTES / 10_000 {
            log.add(event(
                Kind::Log,
                Level::Warning,
                format!("{number:10000}").into(),
            ));
            log.save();
        }
        let len = std::fs::metadata(dir.path().join("events")).unwrap().len();
        assert!(len < (MAX_APPENDED_BYTES + 2 * QUEUE_BYTES) as u64, "{len}");
        let texts = |log: &EventLog| {
            Vec::from_iter(log.find(|_| true).into_iter().map(|it| it.message.text))
        };
        assert_eq!(texts(&log)[0], "started");
        assert!(texts(&open()) == texts(&log));
    }
}
