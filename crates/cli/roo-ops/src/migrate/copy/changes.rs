//! Collects the paths of nodes that change in the source service during `roo migrate copy`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roo_client::subtree::Monitor;
use roo_client::{Client, Error, ErrorKind};
use roo_command::errors::operation_failure;
use roo_command::failure::{Exit, Failure};
use roo_command::terminal;
use roo_proto::path::{ZOOKEEPER, is_under};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// How long changes are collected, so that a node that changes often is copied once.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(20);
/// How often a source without persistent watches is compared.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of changed paths to buffer. Beyond it, the whole tree is compared instead.
const PATHS_MAX: usize = 100_000;

/// The changes of the source.
pub(super) enum ChangeFeed {
    Watched {
        buffer: Arc<ChangeBuffer>,
        _listener: JoinSet<()>,
    },
    /// The source has no persistent watches (before ZooKeeper 3.6), so it's compared periodically.
    Polled,
}

#[derive(Default)]
pub(super) struct ChangeBuffer {
    changes: Mutex<PendingChanges>,
    notify: Notify,
}

#[derive(Default)]
struct PendingChanges {
    paths: BTreeSet<String>,
    /// Whether changes were missed or dropped, so that `paths` doesn't list all changed nodes.
    is_incomplete: bool,
    /// The error that has ended the watch.
    watch_error: Option<Error>,
}

impl ChangeFeed {
    /// Starts watching all nodes of the source. Without a chroot, the session also sees
    /// `/zookeeper`, whose changes are ignored.
    pub(super) async fn start(source: &Client, has_no_chroot: bool) -> Result<Self, Failure> {
        let monitor = match Monitor::start(source, "/").await {
            Ok(monitor) => monitor,
            Err(error) if *error.kind() == ErrorKind::Unimplemented => {
                let seconds = POLL_INTERVAL.as_secs();
                terminal::print_stderr(format_args!(
                    "roo: the source can't report changes, so everything is compared every {seconds} s"
                ));
                return Ok(Self::Polled);
            }
            Err(error) => return Err(operation_failure(&error, "/")),
        };
        let buffer = Arc::new(ChangeBuffer::default());
        let _listener = JoinSet::from_iter([listen(monitor, Arc::clone(&buffer), has_no_chroot)]);
        Ok(Self::Watched { buffer, _listener })
    }

    /// Waits for changes, and returns the changed paths; `None` if the whole tree must be compared.
    pub(super) async fn next(&self) -> Result<Option<BTreeSet<String>>, Failure> {
        let Self::Watched { buffer, .. } = self else {
            sleep(POLL_INTERVAL).await;
            return Ok(None);
        };
        buffer.notify.notified().await;
        sleep(DEBOUNCE_DELAY).await;
        let changes = std::mem::take(&mut *buffer.changes.lock());
        if let Some(error) = changes.watch_error {
            return Err(Failure::new(Exit::Lost, format!("the source: {error}")));
        }
        Ok((!changes.is_incomplete).then_some(changes.paths))
    }
}

/// Moves changed paths from `monitor` to `buffer`. Runs as its own task, so that the monitor
/// doesn't fall behind while nodes are being copied.
async fn listen(mut monitor: Monitor, buffer: Arc<ChangeBuffer>, has_no_chroot: bool) {
    loop {
        let paths = monitor.next_paths().await;
        let mut changes = buffer.changes.lock();
        buffer.notify.notify_one();
        match paths {
            Ok(Some(mut paths)) if changes.paths.len() < PATHS_MAX => {
                paths.retain(|path| !(has_no_chroot && is_under(path, ZOOKEEPER)));
                changes.paths.extend(paths);
            }
            Ok(_) => changes.is_incomplete = true,
            Err(error) => return changes.watch_error = Some(error),
        }
    }
}
