//! `roo mirror --follow`: synchronises again whenever the directory or the subtree changes.

use std::sync::Arc;
use std::time::Duration;

use notify::event::{AccessKind, AccessMode};
use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use roo_client::{Client, SessionState};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::Task;
use super::report::Report;
use super::state::PREFIX;
use super::step::{Outcome, SyncStep};
use crate::failure::{Exit, Failure, Result};
use crate::terminal;

/// If the directory never stops changing, it's read anyway after this many debounce periods.
const DEBOUNCE_PERIODS_MAX: u32 = 20;

/// Synchronises until an error or a signal.
pub(super) async fn run(task: &Task, client: &mut Client, report: &mut Report) -> Result<()> {
    let directory = DirWatcher::watch(task)?;
    let mut is_first_sync = true;
    loop {
        let ended = follow_in_session(task, client, report, &directory, &mut is_first_sync).await;
        let Err(failure) = ended else { continue };
        if failure.exit != Exit::Lost {
            return Err(failure);
        }
        terminal::print_stderr(format_args!("roo: {failure}; continuing"));
        let state = client.state();
        if matches!(
            state,
            SessionState::Expired | SessionState::Closed | SessionState::AuthFailed
        ) {
            *client = reconnect(task).await?;
        }
    }
}

/// Opens a new session as soon as a server is available.
async fn reconnect(task: &Task) -> Result<Client> {
    let mut is_reported = false;
    loop {
        match task.connect.connect().await {
            // `connect` has already waited for its timeout, so retry immediately.
            Err(failure) if failure.exit == Exit::NoConnection => {
                if !std::mem::replace(&mut is_reported, true) {
                    terminal::print_stderr(format_args!("roo: {failure}; retrying"));
                }
            }
            result => return result,
        }
    }
}

/// Synchronises after every change, until the connection is lost or a fatal error occurs.
async fn follow_in_session(
    task: &Task,
    client: &Client,
    report: &mut Report,
    directory: &DirWatcher,
    is_first_sync: &mut bool,
) -> Result<()> {
    client.connected().await?;
    let mut step = SyncStep::new(task, client);
    let mut subtree = step.watch().await?;
    let mut last_message = String::new();
    loop {
        match step.run(&mut subtree, report).await {
            Ok(Outcome::Equal) => last_message.clear(),
            Ok(Outcome::Differs(text)) => report_once(&mut last_message, text),
            Ok(Outcome::NoSource) => {
                report_once(
                    &mut last_message,
                    format!("{} does not exist yet; waiting for it", task.path),
                );
            }
            // At the start, an error is probably a mistake by the user. Later it may be temporary.
            Err(failure) if failure.exit == Exit::Failed && !*is_first_sync => {
                report_once(&mut last_message, failure.text);
            }
            Err(failure) if failure.exit == Exit::PartiallyDone => {
                report_once(&mut last_message, failure.text)
            }
            Err(failure) => return Err(failure),
        }
        *is_first_sync = false;
        tokio::select! {
            changed = subtree.changed() => changed?,
            () = directory.changed() => {}
        }
        subtree.take_changes().await;
    }
}

fn report_once(last_message: &mut String, text: String) {
    if *last_message != text {
        terminal::print_stderr(format_args!("roo: {text}"));
        *last_message = text;
    }
}

/// Watches the directory for changes.
struct DirWatcher {
    notify: Arc<Notify>,
    /// How long the directory must stay unchanged before it's read (`--settle`).
    debounce: Duration,
    _watcher: RecommendedWatcher,
}

impl DirWatcher {
    fn watch(task: &Task) -> Result<Self> {
        let notify = Arc::new(Notify::new());
        let notifier = Arc::clone(&notify);
        let watch_error = |error: notify::Error| {
            let dir = task.dir.display();
            Failure::failed(format!("cannot watch {dir}: {error}"))
        };
        let mut watcher = notify::recommended_watcher(move |event: notify::Result<Event>| {
            // An error may mean that a change was missed.
            if event.is_ok_and(|event| !is_change(&event)) {
                return;
            }
            notifier.notify_one();
        })
        .map_err(watch_error)?;
        let watched = watcher.watch(&task.dir, RecursiveMode::Recursive);
        watched.map_err(watch_error)?;
        Ok(Self {
            notify,
            debounce: task.common.settle,
            _watcher: watcher,
        })
    }

    /// Waits for a change and then until no more changes follow.
    async fn changed(&self) {
        self.notify.notified().await;
        let deadline = Instant::now() + self.debounce * DEBOUNCE_PERIODS_MAX;
        while Instant::now() < deadline
            && timeout(self.debounce, self.notify.notified()).await.is_ok()
        {}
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
