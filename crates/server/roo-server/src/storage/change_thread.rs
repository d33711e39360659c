//! The thread that saves the segments of the change buffer, loads them for readers, and removes old
//! files. Nothing waits for it except those readers, and its failures only shorten the history.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use roo_base::log_limiter::LogLimiter;
use roo_config::ServerConfig;
use roo_proto::ids::{Time, Zxid};
use roo_state::change_buffer::{Events, Location, Parts, Segment, Summary};
use roo_store::change_files::ChangeFiles;
use roo_telemetry::counters::Counters;

use crate::shared::storage_context::StorageContext;
use crate::storage::change_contents;
use crate::storage::disk_space::can_spare;

/// A file covers this fraction of the limits for size and age.
const FILES: u64 = 32;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a snapshot waits for the changes before it, and how often it looks.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);
const SAVE_POLL: Duration = Duration::from_millis(2);

/// Waits until the sealed changes up to `zxid` are saved. A start from a snapshot at `zxid` couldn't
/// recompute them, and would lose the whole history.
pub(super) fn await_saved(shared: &StorageContext, zxid: Zxid) {
    let began = Instant::now();
    while shared
        .state
        .read_any_time()
        .change_buffer()
        .has_unsaved(zxid)
        && began.elapsed() < SAVE_TIMEOUT
        && !shared.stopping.load(Ordering::SeqCst)
    {
        std::thread::park_timeout(SAVE_POLL);
    }
}

pub(crate) struct ChangeThread {
    shared: Arc<StorageContext>,
    files: ChangeFiles,
    max_bytes: u64,
    max_age_ms: u64,
    /// When the last file was ended.
    rolled_at: Time,
    /// The size of the values that the newest file leaves to the log.
    logged_bytes: u64,
    warning: LogLimiter,
}

impl ChangeThread {
    pub(crate) fn new(shared: Arc<StorageContext>, config: &ServerConfig) -> Self {
        Self {
            files: ChangeFiles::new(&shared.disk, shared.dir.root()),
            max_bytes: config.change_history_disk_bytes,
            max_age_ms: config.change_history_age_ms,
            rolled_at: shared.clock.now(),
            logged_bytes: 0,
            warning: LogLimiter::once_per(Duration::from_hours(1)),
            shared,
        }
    }

    /// Runs until the server stops, and all sealed segments are saved.
    pub(crate) fn run(mut self) {
        loop {
            let is_stopping = self.shared.stopping.load(Ordering::SeqCst);
            match self.files.ensure_listed() {
                Ok(()) => self.remove_old_files(),
                Err(error) => self.warn(&error.to_string()),
            }
            let unsaved = self
                .shared
                .state
                .read_any_time()
                .change_buffer()
                .next_to_save()
                .cloned();
            let request = self.shared.segments.next_request();
            match (&unsaved, &request) {
                (None, _) if is_stopping => return,
                (None, None) => self.shared.segments.wait(CHECK_INTERVAL),
                _ => {}
            }
            if let Some(segment) = unsaved {
                let location = self.save(&segment);
                self.shared
                    .state
                    .write_any_time()
                    .change_buffer_mut()
                    .on_saved(&segment.summary, location);
            }
            if let Some((segment, parts)) = request {
                self.load(segment, parts);
            }
        }
    }

    fn has_space(&self, dir: &Path) -> bool {
        let snapshot_bytes = self.shared.state.read_any_time().snapshot_bytes();
        can_spare(&*self.shared.disk, dir, 0, snapshot_bytes)
    }

    fn save(&mut self, segment: &Segment) -> Option<Location> {
        let (summary, events) = (&segment.summary, segment.events.as_ref()?);
        if !self.has_space(&self.shared.dir.snapshots) {
            self.warn("the disk has too little space");
            return None;
        }
        if segment.contents.is_none() {
            self.warn("the disk can't keep up with the write rate");
        }
        let (now, newest) = (
            self.shared.clock.now(),
            self.files.files().values().next_back(),
        );
        if newest.is_some_and(|it| it.bytes + self.logged_bytes >= self.max_bytes / FILES)
            || now.millis_since(self.rolled_at) >= self.max_age_ms / FILES
        {
            self.files.roll();
            (self.rolled_at, self.logged_bytes) = (now, 0);
        }
        self.logged_bytes += summary.logged_bytes;
        let in_log = self
            .shared
            .log_index
            .lock()
            .offset_before(summary.bounds().0);
        // On a disk that lacks space, purges keep no logs for the history.
        let in_log =
            in_log.filter(|_| summary.logged_bytes > 0 && self.has_space(&self.shared.dir.logs));
        let (head, tail) = change_contents::encode(
            events,
            segment.contents.as_deref().unwrap_or_default(),
            in_log,
        );
        let (summary, events) = (summary.encode(events), events.encode(summary));
        let saved = self
            .files
            .append(&summary, &events, &[&head, tail], self.shared.clock.wall());
        let (file, offset) = saved
            .inspect_err(|error| self.warn(&format!("cannot write it: {error}")))
            .ok()?;
        Counters::add(
            &self.shared.stats.counters.change_history_written_bytes,
            summary.len() + events.len() + head.len() + tail.len(),
        );
        Some(Location { file, offset })
    }

    fn load(&mut self, mut segment: Segment, parts: Parts) {
        let Some(Location { file, offset }) = segment.location else {
            return;
        };
        // After an error, the reader asks again.
        let Ok(blocks) = self.files.read(file, offset) else {
            return;
        };
        let loaded = blocks.and_then(|mut blocks| {
            let events = Events::decode(&blocks.next()?, &segment.summary)?;
            Some((
                events,
                match parts {
                    Parts::Events => None,
                    Parts::EventsAndContents => Some(blocks.next()?),
                },
            ))
        });
        if let Some((events, block)) = loaded {
            if let Some(block) = block {
                let Poll::Ready(contents) = self.contents(&segment.summary, &events, &block) else {
                    return;
                };
                segment.contents = contents.map(Into::into);
            }
            segment.events = Some(Arc::new(events));
            return self.shared.segments.insert(segment, parts);
        }
        if self.files.files().contains_key(&file) {
            self.warn(&format!("{file}.data is missing or damaged"));
        }
        self.remove(file);
    }

    /// The contents in a block; `None` if the log has lost their values.
    fn contents(&self, summary: &Summary, events: &Events, block: &[u8]) -> Poll<Option<Vec<u8>>> {
        let is_behind = self.shared.log_index.lock().is_behind(summary.bounds().1);
        let mut failure = None;
        let slot = &mut failure;
        let contents = change_contents::decode(events, block, move |start| {
            let mut reader = change_contents::TxnReader::new(&self.shared, start, summary.bounds());
            std::iter::from_fn(move || {
                reader
                    .next_txn()
                    .map_err(|error| *slot = Some(error))
                    .ok()?
            })
        });
        match (&contents, failure) {
            (Some(_), _) => {}
            _ if is_behind => return Poll::Pending,
            (_, Some(error)) if error.is_lack_of_resources() => return Poll::Pending,
            (_, Some(error)) => self.warn(&format!("cannot read its values from the log: {error}")),
            (_, None) => self.warn("a log with its values was removed"),
        }
        Poll::Ready(contents)
    }

    fn remove_old_files(&mut self) {
        while let Some((&file, oldest)) = self.files.files().first_key_value() {
            let state = self.shared.state.read_any_time();
            let (needed, logged_bytes) = (
                state.change_buffer().oldest_file(),
                state.change_buffer().logged_bytes(),
            );
            drop(state);
            let bytes = self.files.bytes() + logged_bytes;
            let is_recent =
                self.shared.clock.wall().0.abs_diff(oldest.modified.0) <= self.max_age_ms;
            if needed.is_some_and(|it| it <= file)
                && bytes <= self.max_bytes
                && is_recent
                && self.has_space(&self.shared.dir.snapshots)
            {
                return;
            }
            self.remove(file);
        }
    }

    fn remove(&mut self, file: u64) {
        self.shared
            .state
            .write_any_time()
            .change_buffer_mut()
            .forget_files(file);
        if let Err(error) = self.files.remove(file) {
            tracing::warn!(%error, "cannot remove an old file of the change history");
        }
    }

    fn warn(&self, why: &str) {
        if self.warning.is_due(self.shared.clock.now()) {
            tracing::warn!(
                "the change history in dataDir/changes is shorter than configured: {why}. No znodes are affected"
            );
        }
    }
}
