//! `roo mirror --follow`: synchronises again whenever the directory or the subtree changes.
//!
//! The system's notifications about the directory are only hints. There are none if the directory
//! is replaced or on another machine, or when a full disk has space again. So both sides are also
//! compared periodically.

use std::sync::Arc;
use std::time::Duration;

use notify::event::{AccessKind, AccessMode};
use notify::{Config, Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher, WatcherKind};
use roo_command::connect::Sessions;
use roo_command::failure::{Exit, Result};
use roo_command::terminal;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::report::Report;
use super::state::PREFIX;
use super::step::{Memory, Outcome, RETRY_INTERVAL, SyncStep};
use super::writers::Notifications;
use super::{Task, local};

/// The limits of the interval between comparisons without a hint. Within them, it's so long that
/// comparing takes a fiftieth of the time.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_mins(1);

/// If the directory never stops changing, it's read anyway after this many debounce periods.
const DEBOUNCE_PERIODS_MAX: u32 = 20;

/// Synchronises until a signal ends the process.
///
/// # Errors
/// Only at the start, if the user has probably made a mistake, or if the output is closed.
pub(super) async fn run(task: &Task, report: &mut Report) -> Result<()> {
    let (mut sessions, mut memory) = (Sessions::new(&task.connect), Memory::default());
    let mut follower = Follower {
        directory: DirWatcher::new(task, memory.writers.notifications.clone()),
        report,
        has_begun: false,
        last_message: String::new(),
    };
    let mut client = sessions.open().await?;
    SyncStep::new(task, &client, &mut memory).check_directory()?;
    loop {
        let step = SyncStep::new(task, &client, &mut memory);
        let Err(failure) = follower.follow_in_session(step).await;
        let may_pass = failure.exit == Exit::Lost || follower.has_begun;
        if !may_pass || failure.exit == Exit::BrokenPipe {
            return Err(failure);
        }
        follower.report_once(format!("{failure}; continuing"));
        if client.state().is_final() {
            client = sessions.open().await?;
        } else {
            sleep(RETRY_INTERVAL).await;
        }
    }
}

struct Follower<'a> {
    directory: DirWatcher<'a>,
    report: &'a mut Report,
    /// Whether the subtree could be read once.
    has_begun: bool,
    last_message: String,
}

impl Follower<'_> {
    /// Synchronises after every change, until the subtree can't be followed any more.
    async fn follow_in_session(
        &mut self,
        mut step: SyncStep<'_>,
    ) -> Result<std::convert::Infallible> {
        let mut subtree = step.watch().await?;
        step.read(&mut subtree).await?;
        self.has_begun = true;
        let mut last_duration = Duration::ZERO;
        loop {
            self.directory.follow_replacement();
            let began = Instant::now();
            let outcome = step.run(&mut subtree, self.report).await;
            // The faster of two steps, because one with changes also waits for files and programs.
            let duration =
                std::mem::replace(&mut last_duration, began.elapsed()).min(last_duration);
            let mut interval = (duration * 50).clamp(INTERVAL_MIN, INTERVAL_MAX);
            match outcome {
                Ok(Outcome::Equal) => {
                    self.last_message.clear();
                }
                Ok(Outcome::Postponed(_)) => interval = RETRY_INTERVAL,
                Ok(Outcome::Differs(text)) => self.report_once(text),
                Ok(Outcome::NoSource) => {
                    let path = &self.directory.task.path;
                    self.report_once(format!("{path} does not exist yet; waiting for it"));
                }
                Err(failure) if matches!(failure.exit, Exit::Failed | Exit::PartiallyDone) => {
                    self.report_once(failure.text);
                }
                Err(failure) => return Err(failure),
            }
            tokio::select! {
                changed = subtree.changed() => changed?,
                () = self.directory.changed() => {}
                () = sleep(interval) => {}
            }
            subtree.take_changes().await;
        }
    }

    fn report_once(&mut self, text: String) {
        if self.last_message != text {
            terminal::print_stderr(format_args!("roo: {text}"));
            self.last_message = text;
        }
    }
}

/// Watches the directory for changes.
struct DirWatcher<'a> {
    task: &'a Task,
    notify: Arc<Notify>,
    notifications: Notifications,
    /// The identity of the directory that is watched.
    identity: Option<(u64, u64)>,
    watcher: Option<RecommendedWatcher>,
}

impl<'a> DirWatcher<'a> {
    fn new(task: &'a Task, notifications: Notifications) -> Self {
        Self {
            task,
            notify: Arc::default(),
            notifications,
            identity: None,
            watcher: None,
        }
    }

    /// Watches the directory that is at the user's path now.
    fn follow_replacement(&mut self) {
        self.notifications.forget_old();
        let identity = local::identity(&self.task.dir);
        if std::mem::replace(&mut self.identity, identity) == identity {
            return;
        }
        self.watcher = None;
        match identity.map(|_| self.watch()).transpose() {
            Ok(watcher) => self.watcher = watcher,
            Err(error) => terminal::print_stderr(format_args!(
                "roo: cannot watch {}: {error}; changes will be found a few seconds later",
                self.task.dir.display()
            )),
        }
    }

    fn watch(&self) -> notify::Result<RecommendedWatcher> {
        let (notify, notifications) = (Arc::clone(&self.notify), self.notifications.clone());
        let on_event = move |event: notify::Result<Event>| {
            // Only inotify reports that a file was closed.
            if let (Ok(event), WatcherKind::Inotify) = (&event, RecommendedWatcher::kind()) {
                notifications.record(event);
            }
            // An error may mean that a change was missed.
            if !event.is_ok_and(|event| !is_change(&event)) {
                notify.notify_one();
            }
        };
        // Without links, each file has one path: the real one, under which its writers are looked up.
        let config = Config::default().with_follow_symlinks(false);
        let mut watcher = RecommendedWatcher::new(on_event, config)?;
        watcher.watch(&self.task.dir.canonicalize()?, RecursiveMode::Recursive)?;
        Ok(watcher)
    }

    /// Waits for a change and then until no more changes follow.
    async fn changed(&self) {
        self.notify.notified().await;
        let settle = self.task.common.settle;
        let deadline = Instant::now() + settle * DEBOUNCE_PERIODS_MAX;
        while Instant::now() < deadline && timeout(settle, self.notify.notified()).await.is_ok() {}
    }
}

/// Whether an event may be a change of the mirrored files. Reads don't count, nor do the mirror's
/// own state, lock and temporary files.
fn is_change(event: &Event) -> bool {
    if let EventKind::Access(access) = event.kind
        && access != AccessKind::Close(AccessMode::Write)
    {
        return false;
    }
    let is_bookkeeping = |path: &std::path::PathBuf| {
        let name = path.file_name().unwrap_or_default();
        name.to_string_lossy().starts_with(PREFIX)
    };
    event.need_rescan() || !event.paths.iter().all(is_bookkeeping) || event.paths.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_our_own_writes_cause_no_change_event() {
        let event = |kind, path: &str| Event::new(kind).add_path(path.into());
        let written = EventKind::Access(AccessKind::Close(AccessMode::Write));
        let read = EventKind::Access(AccessKind::Open(AccessMode::Any));
        assert!(is_change(&event(written, "/d/a")));
        assert!(!is_change(&event(read, "/d/a")));
        assert!(!is_change(&event(written, "/d/.roo-mirror.json")));
        let moved = event(EventKind::Any, "/d/.roo-mirror.0f").add_path("/d/a".into());
        assert!(is_change(&moved));
    }
}
