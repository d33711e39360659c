//! Finds the files that aren't finished yet, so that `roo mirror push` doesn't publish the empty
//! file that `render > app.conf` leaves until `render` writes.
//!
//! No single source knows all writers. The list of open files only has the processes that this user
//! may inspect, and notifications only begin when the directory is watched.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use notify::event::{AccessKind, AccessMode, CreateKind, ModifyKind};
use notify::{Event, EventKind};

use super::local::{DirContents, FileVersion};

/// How long an unfinished file holds back the others, which may belong to the same change.
const HOLD_BACK_MAX: Duration = Duration::from_secs(10);

/// How long a notification counts. The one for closing the file may have been lost.
const NOTIFICATION_LIFETIME: Duration = Duration::from_mins(1);

/// What a writer has last done to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// It has created the file. That may also be a new link to a finished one.
    Created,
    Writing,
    /// It has closed the file, and nobody has opened it since.
    Closed,
}

/// What the notifications say about the writers of each file. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Notifications(Arc<Mutex<HashMap<PathBuf, (Activity, Instant)>>>);

impl Notifications {
    fn files(&self) -> MutexGuard<'_, HashMap<PathBuf, (Activity, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a notification of a system that also reports when a file is closed.
    pub(super) fn record(&self, event: &Event) {
        let mut files = self.files();
        for path in &event.paths {
            let was_closed = files.get(path).is_some_and(|it| it.0 == Activity::Closed);
            let activity = match event.kind {
                EventKind::Create(CreateKind::File) => Some(Activity::Created),
                // Setting the time of a closed file, as rsync does, looks like a write.
                EventKind::Modify(ModifyKind::Data(_)) if !was_closed => Some(Activity::Writing),
                EventKind::Access(AccessKind::Close(AccessMode::Write)) => Some(Activity::Closed),
                EventKind::Access(AccessKind::Open(_)) if was_closed => None,
                EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(_)) => None,
                _ => continue,
            };
            match activity {
                Some(activity) => files.insert(path.clone(), (activity, Instant::now())),
                None => files.remove(path),
            };
        }
    }

    pub(super) fn forget_old(&self) {
        (self.files()).retain(|_, (_, at)| at.elapsed() < NOTIFICATION_LIFETIME);
    }

    fn is_being_written(&self, file: &FileVersion) -> bool {
        match self.files().get(&file.real_path) {
            Some((Activity::Writing, _)) => true,
            Some((Activity::Created, _)) => file.size == 0,
            Some((Activity::Closed, _)) | None => false,
        }
    }
}

/// The unfinished files of a directory. Their paths are relative to it.
#[derive(Debug, Default)]
pub(super) struct Writers {
    pub(super) notifications: Notifications,
    /// Since when each file has been unfinished.
    unfinished: BTreeMap<String, Instant>,
}

impl Writers {
    /// Those of `paths` that a process has open for writing.
    pub(super) fn open<'a>(
        &self,
        scanned: &DirContents,
        paths: impl Iterator<Item = &'a String>,
    ) -> BTreeSet<String> {
        let files = paths.filter_map(|path| Some((path, scanned.versions.get(path)?)));
        let files = Vec::from_iter(files);
        let real = BTreeSet::<&Path>::from_iter(files.iter().map(|it| it.1.real_path.as_path()));
        let open = roo_os::process::open_for_writing(|path| real.contains(path));
        let is_open = |file: &FileVersion| {
            open.contains(&file.real_path) || self.notifications.is_being_written(file)
        };
        let files = files.into_iter().filter(|(_, file)| is_open(file));
        files.map(|(path, _)| path.clone()).collect()
    }

    /// Records which files are unfinished now.
    pub(super) fn update(&mut self, unfinished: &BTreeSet<String>) {
        self.unfinished.retain(|path, _| unfinished.contains(path));
        for path in unfinished {
            (self.unfinished.entry(path.clone())).or_insert_with(Instant::now);
        }
    }

    /// Whether the finished files must wait for the unfinished ones.
    pub(super) fn holds_back_others(&self) -> bool {
        !self.unfinished.is_empty() && !self.has_waited_enough()
    }

    /// Whether a file has been unfinished for so long that nothing waits for it any more.
    pub(super) fn has_waited_enough(&self) -> bool {
        (self.unfinished.values()).any(|since| since.elapsed() >= HOLD_BACK_MAX)
    }
}

#[cfg(test)]
mod tests {
    use notify::event::{DataChange, RemoveKind};

    use super::*;

    #[test]
    fn notifications_show_a_writer_until_it_closes_its_file() {
        let kind = |letter| match letter {
            'n' => EventKind::Create(CreateKind::File),
            'o' => EventKind::Access(AccessKind::Open(AccessMode::Any)),
            'w' => EventKind::Modify(ModifyKind::Data(DataChange::Any)),
            'c' => EventKind::Access(AccessKind::Close(AccessMode::Write)),
            _ => EventKind::Remove(RemoveKind::File),
        };
        for (what, events, size, expected) in [
            ("a new file before its first byte", "no", 0, true),
            ("a new link to a finished file", "no", 1, false),
            ("a reader beside a writer", "owo", 1, true),
            ("a finished file", "nowc", 1, false),
            ("a time that is set afterwards", "owcw", 1, false),
            ("the next writer", "owcow", 0, true),
            ("a deleted file", "owd", 1, false),
        ] {
            let (notifications, real_path) = (Notifications::default(), PathBuf::from("/d/a"));
            for letter in events.chars() {
                notifications.record(&Event::new(kind(letter)).add_path(real_path.clone()));
            }
            let file = FileVersion {
                real_path,
                size,
                ..FileVersion::default()
            };
            assert_eq!(notifications.is_being_written(&file), expected, "{what}");
        }
    }
}
