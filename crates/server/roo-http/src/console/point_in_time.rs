//! Loads an earlier state of the tree for the console to compare with or restore from. The state is
//! either a snapshot file, or is replayed up to a point in time from this server's snapshots and
//! logs or from the continuous backup.

use std::path::Path;
use std::sync::Arc;

use roo_backup::error::BackupError;
use roo_backup::location::Location;
use roo_backup::moment::Moment;
use roo_backup::plan::PlanError;
use roo_backup::store::Store;
use roo_history::error::HistoryError;
use roo_history::history::History;
use roo_history::replay::Replay;
use roo_history::snapshot::examine_snapshot;
use roo_server::storage::load_settings;
use roo_state::snapshot::SavedNode;
use roo_state::state::State;
use roo_store::data_dir::VERSION_DIR;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::SnapshotFile;
use tokio::sync::OwnedMutexGuard;

use super::{Console, ConsoleError};

/// The subdirectory of `dataDir` for temporary downloads from the backup.
const DOWNLOAD_DIRECTORY: &str = "console-past";

/// An earlier state of the tree.
pub(crate) enum RestoreSource {
    Snapshot(SnapshotFile),
    /// A state that was replayed into memory. The guard ensures that only one exists at a time.
    #[allow(dead_code)] // The guard is never read: it unlocks when dropped.
    Moment(Box<State>, OwnedMutexGuard<()>),
}

impl RestoreSource {
    /// Calls `visit` for each node, parents first, until it returns false. Returns whether all
    /// nodes were visited.
    pub(super) fn visit_nodes(
        &self,
        disk: &dyn Disk,
        visit: &mut dyn FnMut(&SavedNode<'_>) -> bool,
    ) -> Result<bool, StoreError> {
        let state = match self {
            Self::Snapshot(file) => return examine_snapshot(disk, file, visit),
            Self::Moment(state, _) => state,
        };
        let tree = &state.tree;
        let mut ids = std::iter::once(state.root()).chain(tree.descendant_ids(state.root()));
        Ok(ids.all(|id| {
            visit(&SavedNode {
                path: &tree.path_of(id),
                data: tree.data(id),
                acl: Some(&tree.acls.list(tree.acl_id(id)).into()),
                owner: tree.persisted(id).ephemeral_owner,
            })
        }))
    }
}

fn report_backup_error(error: &BackupError) -> ConsoleError {
    tracing::warn!(%error, "the console can't read the backup");
    ConsoleError::Failed(format!("The backup can't be read: {error}."))
}

impl Console {
    /// Opens an earlier state. `name` is a snapshot's file name or a point in time, such as the
    /// zxid `0x1000000ab`.
    ///
    /// # Errors
    /// If that state isn't available, or the server has too little memory to load it.
    pub(crate) async fn open_restore_source(
        &self,
        name: &str,
    ) -> Result<RestoreSource, ConsoleError> {
        if name.starts_with("snapshot.") {
            return self.find_snapshot(name).map(RestoreSource::Snapshot);
        }
        let moment: Moment = name.parse().map_err(ConsoleError::Invalid)?;
        let (replay, guard) = self.replay_to(moment).await?;
        Ok(RestoreSource::Moment(Box::new(replay.state), guard))
    }

    /// This server's snapshots and logs.
    pub(super) fn local_history(&self) -> History {
        let (snapshots, logs) = (&self.dir.snapshots, &self.dir.logs);
        History::open(&self.disk, snapshots, logs, load_settings(&self.config))
    }

    /// Rebuilds the state at `moment`. The caller must hold the returned guard while the state is
    /// in memory.
    pub(super) async fn replay_to(
        &self,
        moment: Moment,
    ) -> Result<(Replay, OwnedMutexGuard<()>), ConsoleError> {
        let guard = Arc::clone(&self.restore_source_lock).lock_owned().await;
        let tree_bytes = self.shared.state.read().tree.memory();
        if self.shared.memory.remaining_bytes(tree_bytes) < tree_bytes {
            let text = "The server has too little memory for this. Use roo restore.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        let history = self.local_history();
        // This server may have applied a change that isn't in its log yet, so the log may end earlier.
        let local = history
            .zxid_at(moment)
            .and_then(|end| history.state_from(end, end));
        let replay = match (local, &self.config.backup.location) {
            (Ok(replay), _) => replay,
            (_, Some(location)) => self.download(location, moment).await?,
            (Err(HistoryError::Store(error)), None) => {
                tracing::warn!(%error, "the console can't read the logs");
                return Err(ConsoleError::DataDirUnreadable);
            }
            (Err(_), None) => {
                let text = "The server's snapshots and logs don't go back that far. To restore \
                            any point in time, set backup.url.";
                return Err(ConsoleError::Invalid(text.into()));
            }
        };
        Ok((replay, guard))
    }

    /// Rebuilds the state at `moment` from the continuous backup.
    async fn download(&self, location: &Location, moment: Moment) -> Result<Replay, ConsoleError> {
        let credentials = self.config.backup.credentials();
        let store = credentials.and_then(|credentials| Store::open(location, &credentials));
        let store = store.map_err(|it| report_backup_error(&it))?;
        let catalogue = store
            .catalogue()
            .await
            .map_err(|it| report_backup_error(&it))?;
        let plan = catalogue.plan(moment).map_err(|error| match error {
            PlanError::Ambiguous { .. } => {
                let text = "The backup has data of several ensembles. Choose one with roo restore.";
                ConsoleError::Invalid(text.into())
            }
            error => ConsoleError::Invalid(error.to_string()),
        })?;
        let dir = self.config.data_dir.join(DOWNLOAD_DIRECTORY);
        let files = dir.join(VERSION_DIR);
        // Remove any files left over from a download during which the server was killed.
        remove(self.disk.as_ref(), &files);
        let settings = load_settings(&self.config);
        let history = History::download(&store, &plan, &self.disk, &dir, settings).await;
        let replay = history.map(|history| history.state_at(Moment::Latest));
        remove(self.disk.as_ref(), &files);
        let replay = replay.map_err(|error| report_backup_error(&error))?;
        replay.map_err(|_| ConsoleError::CorruptSnapshot)
    }
}

/// Removes a directory and the files in it, ignoring errors.
fn remove(disk: &dyn Disk, dir: &Path) {
    for file in disk.list(dir).unwrap_or_default() {
        let _ = disk.remove(&dir.join(file.name));
    }
    let _ = disk.remove_dir(dir);
}
