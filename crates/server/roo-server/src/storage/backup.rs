//! Saves all changes continuously in a directory or object storage (`backup.url`).
//!
//! A thread with its own runtime reads what the others have written to the data directory, so a slow
//! or unreachable storage delays nobody, and no queue can grow. `roo_backup::upload` decides what to
//! upload, and `pace` how fast. If it fails, the server keeps its logs for longer, up to a limit.

mod backlog;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::thread::JoinHandle;
use std::time::Duration;

use roo_backup::error::BackupError;
use roo_backup::location::Location;
use roo_backup::store::Store;
use roo_backup::upload::{self, Progress, RoundContext, UploadError, Uploader};
use roo_base::limits;
use roo_base::thread::spawn;
use roo_config::ServerConfig;
use roo_proto::ids::{ServerId, Time, Zxid};
use roo_replica::Role;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::small_file;
use roo_telemetry::counters::Counters;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use self::backlog::Backlog;
use crate::shared::Shared;
use crate::shared::backup_state::Failure;
use crate::storage::ensemble_files;
use crate::storage::snapshot_thread::SnapshotInput;

/// After each failed round, the backup waits one more interval, up to this many.
const BACKUP_MAX_BACKOFF: u32 = 12;

/// The longest wait after a failed round of the backup, unless its interval is longer.
const BACKUP_RETRY: Duration = Duration::from_secs(60);

/// How long the backup waits for a snapshot before it requests another one, in ms.
const BACKUP_SNAPSHOT_MS: u64 = 600_000;

/// The file in `dataDir` that says where this server has saved changes last.
const USED: &str = "roo.backup";
/// The same file of the server from which this directory was cloned.
const ORIGINAL: &str = "roo.backup.original";
/// No path is longer.
const MAX_PATH: usize = 4096;

/// Keeps a clone from saving its changes in the backup of its original.
pub(super) fn disown(disk: &dyn Disk, data_dir: &Path) -> Result<(), StoreError> {
    match small_file::read(disk, &data_dir.join(USED), MAX_PATH)? {
        Some(used) => small_file::replace(disk, &data_dir.join(ORIGINAL), &used),
        None => Ok(()),
    }
}

/// The thread that uploads.
pub struct BackupThread {
    pub shared: Arc<Shared>,
    pub config: Arc<ServerConfig>,
    pub snapshots: SyncSender<SnapshotInput>,
}

/// Between two rounds.
#[derive(Default)]
struct UploadState {
    uploader: Option<Uploader>,
    /// What had been committed at a time, and isn't all saved yet.
    mark: Option<RoundContext>,
    backlog: Option<Backlog>,
    /// When the server was last asked for a snapshot.
    asked: Option<Time>,
    /// Rounds that have failed in a row.
    failures: u32,
    /// When a failure was last logged.
    logged: Option<Time>,
}

impl BackupThread {
    /// Starts the thread if there is a continuous backup. It ends when the result is dropped.
    ///
    /// # Errors
    /// When the system refuses to create a thread.
    pub fn start(
        self,
        has_room: bool,
        threads: &mut Vec<JoinHandle<()>>,
    ) -> io::Result<Option<oneshot::Sender<()>>> {
        let saves = has_room && ensemble_files::keeps_log(&self.config);
        let location = self.config.backup.location.clone();
        let Some(location) = location.filter(|_| saves) else {
            return Ok(None);
        };
        if let Some(state) = &self.shared.backup {
            // A backup that never works must get old, too.
            state.complete_until(self.shared.clock.now());
        }
        let (stop, stopped) = oneshot::channel();
        threads.push(spawn("backup", move || self.run(&location, stopped))?);
        Ok(Some(stop))
    }

    fn run(self, location: &Location, stop: oneshot::Receiver<()>) {
        // Clients come first. The runtime's other threads inherit this.
        if self.config.backup.has_low_priority
            && let Err(error) = roo_os::process::lower_thread_priority()
        {
            tracing::debug!(%error, "the backup has the same priority as clients");
        }
        let mut builder = Builder::new_current_thread();
        builder.thread_keep_alive(limits::THREAD_KEEP_ALIVE);
        let runtime = match builder.enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                tracing::error!(%error, "cannot save changes in {location}");
                return;
            }
        };
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = stop => {}
                () = self.work(location) => {}
            }
        });
        // A storage that hangs must not keep the server from stopping.
        runtime.shutdown_background();
    }

    async fn work(&self, location: &Location) {
        let mut course = UploadState::default();
        loop {
            let mut wait = self.config.backup.interval;
            if let Some(at) = self.situation() {
                match self.round(&at, location, &mut course).await {
                    Ok(has_more) => {
                        self.succeeded(location, &mut course);
                        if has_more {
                            wait = self.pause(&at, &course);
                        }
                    }
                    Err(error) => wait = self.failed(&error, &mut course),
                }
            }
            tokio::time::sleep(wait).await;
        }
    }

    fn succeeded(&self, location: &Location, course: &mut UploadState) {
        if course.failures > 0 {
            tracing::info!("changes are saved in {location} again");
        }
        course.failures = 0;
        course.logged = None;
        if let Some(state) = &self.shared.backup {
            *state.failure.lock() = None;
        }
    }

    fn failed(&self, error: &UploadError, course: &mut UploadState) -> Duration {
        Counters::inc(&self.shared.stats.counters.backup_errors);
        course.failures = course.failures.saturating_add(1);
        let now = self.shared.clock.now();
        if let Some(state) = &self.shared.backup {
            let mut failure = state.failure.lock();
            let since = failure.as_ref().map_or(now, |earlier| earlier.since);
            let why = error.to_string();
            *failure = Some(Failure { since, why });
        }
        let is_due = |logged| now.millis_since(logged) >= limits::WARN_INTERVAL_MS;
        if course.logged.is_none_or(is_due) {
            course.logged = Some(now);
            tracing::warn!("changes aren't saved at the moment: {error}");
        }
        let wait = self.config.backup.interval * course.failures.min(BACKUP_MAX_BACKOFF);
        wait.min(BACKUP_RETRY).max(self.config.backup.interval)
    }

    /// How long to wait before the next segment.
    fn pause(&self, at: &RoundContext, course: &UploadState) -> Duration {
        let took = self.shared.clock.now().millis_since(at.now);
        let since = course.mark.map_or(at.now, |mark| mark.now);
        let max = self.config.backup.max_unsaved_bytes;
        let backlog = course.backlog.as_ref();
        backlog.map_or(Duration::ZERO, |backlog| {
            backlog.pause(took, at.now.millis_since(since), max)
        })
    }

    /// Saves a segment. Returns whether another one can follow at once.
    async fn round(
        &self,
        at: &RoundContext,
        location: &Location,
        course: &mut UploadState,
    ) -> Result<bool, UploadError> {
        let uploader = match &mut course.uploader {
            Some(uploader) => uploader,
            none => none.insert(self.uploader(location).await?),
        };
        let progress = uploader.round(at).await;
        let wanted = uploader.wants_snapshot();
        self.ask_for_snapshot(at, wanted, course);
        let progress = progress?;
        self.account(at, &progress, course);
        Ok(progress.uploaded > 0 && progress.saved < at.committed)
    }

    async fn uploader(&self, location: &Location) -> Result<Uploader, UploadError> {
        let settings = &self.config.backup;
        let (place, own) = (location.clone(), settings.clone());
        if self.is_named_in(ORIGINAL, location)? {
            return Err(UploadError::from(StoreError::Layout {
                path: self.config.data_dir.join(ORIGINAL),
                what: format!("this data was copied from the ensemble whose backup is {location}"),
                advice: "set backup.url to another place, or delete this file if these servers \
                         have replaced that ensemble"
                    .into(),
            }));
        }
        let was_used = self.is_named_in(USED, location)?;
        // A directory on another machine can hang, and the server must be able to stop nevertheless.
        let opened =
            spawn_blocking(move || Store::open_for_server(&place, &own.credentials()?, was_used));
        let store = opened.await.map_err(BackupError::from)??;
        if !was_used {
            let path = self.config.data_dir.join(USED);
            let disk = self.shared.disk.as_ref();
            small_file::replace(disk, &path, location.to_string().as_bytes())?;
        }
        let (disk, dir) = (Arc::clone(&self.shared.disk), &self.shared.dir);
        let (retention, max_record) = (settings.retention.clone(), self.config.max_record_bytes());
        Ok(Uploader::new(store, disk, dir, retention, max_record))
    }

    /// Whether a file in `dataDir` names this location.
    fn is_named_in(&self, file: &str, location: &Location) -> Result<bool, StoreError> {
        let path = self.config.data_dir.join(file);
        let used = small_file::read(self.shared.disk.as_ref(), &path, MAX_PATH)?;
        Ok(used.is_some_and(|used| used == location.to_string().as_bytes()))
    }

    /// The server's situation; `None` while it doesn't know what is committed.
    fn situation(&self) -> Option<RoundContext> {
        let shared = &self.shared;
        let (now, wall) = (shared.clock.now(), shared.clock.wall());
        let before = *shared.ensemble.role.lock();
        let leader = match before.0 {
            Role::Standalone | Role::Leading { .. } => None,
            Role::Learning { leader, .. } => Some(leader),
            Role::Looking | Role::ReadOnly => return None,
        };
        let state = shared.backup.as_ref()?;
        let applied = shared.state.read().last_zxid();
        let durable = Zxid(state.durable.load(Ordering::Acquire));
        let history = shared.ensemble.history.number();
        // If the role has changed meanwhile, the state may be another one.
        (*shared.ensemble.role.lock() == before).then(|| RoundContext {
            now,
            wall,
            history,
            committed: applied.min(durable),
            decides: leader.is_none(),
            rank: self.rank(leader),
            members: shared.ensemble.current.lock().members.len() as u64,
        })
    }

    /// A guest's turn comes first: the members may be Apache's servers, which save nothing.
    fn rank(&self, leader: Option<ServerId>) -> u64 {
        let Some(member) = self.config.ensemble.as_ref().filter(|it| !it.is_guest) else {
            return 0;
        };
        let ensemble = self.shared.ensemble.current.lock();
        upload::rank(ensemble.members.keys().copied(), member.me, leader)
    }

    fn account(&self, at: &RoundContext, progress: &Progress, course: &mut UploadState) {
        let Some(state) = &self.shared.backup else {
            return;
        };
        state.saved.store(progress.saved.0, Ordering::Release);
        let logged = state.logged.load(Ordering::Relaxed);
        let is_complete = progress.saved >= at.committed;
        let backlog = course.backlog.get_or_insert(Backlog::new(at.now, logged));
        backlog.add(at.now, logged, progress.uploaded, is_complete);
        let mark = course.mark.get_or_insert(*at);
        if progress.snapshot.is_some() && progress.saved >= mark.committed {
            let complete = if progress.saved >= at.committed {
                at
            } else {
                mark
            };
            state.complete_until(complete.now);
            course.mark = Some(*at);
        }
    }

    fn ask_for_snapshot(&self, at: &RoundContext, wanted: Option<Zxid>, course: &mut UploadState) {
        let Some(wanted) = wanted else {
            course.asked = None;
            return;
        };
        let is_patient = |asked| at.now.millis_since(asked) < BACKUP_SNAPSHOT_MS;
        if !course.asked.is_some_and(is_patient) {
            course.asked = Some(at.now);
            tracing::debug!(%wanted, "writing a snapshot for the backup");
            // With a full queue, there will soon be one anyway.
            let _ = self.snapshots.try_send(SnapshotInput::Take);
        }
    }
}
