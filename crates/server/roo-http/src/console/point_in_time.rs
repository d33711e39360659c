//! The nodes as they were: in a snapshot, or at any moment to which this server's snapshots and logs
//! or the continuous backup reach back.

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

/// The directory in `dataDir` for what is downloaded from the backup.
const DIRECTORY: &str = "console-past";

/// Nodes of the past.
pub(crate) enum RestoreSource {
    Snapshot(SnapshotFile),
    /// It's in memory, so there is only one at a time.
    #[allow(dead_code)] // The guard is only held.
    Moment(Box<State>, OwnedMutexGuard<()>),
}

impl RestoreSource {
    /// Passes the nodes to `each`, parents first, until that returns false. Returns whether it has
    /// passed all of them.
    pub(super) fn examine(
        &self,
        disk: &dyn Disk,
        each: &mut dyn FnMut(&SavedNode<'_>) -> bool,
    ) -> Result<bool, StoreError> {
        let state = match self {
            Self::Snapshot(file) => return examine_snapshot(disk, file, each),
            Self::Moment(state, _) => state,
        };
        let tree = &state.tree;
        let mut all = std::iter::once(state.root()).chain(tree.descendant_ids(state.root()));
        Ok(all.all(|id| {
            each(&SavedNode {
                path: &tree.path_of(id),
                data: tree.data(id),
                acl: Some(&tree.acls.list(tree.acl_id(id)).into()),
                owner: tree.persisted(id).ephemeral_owner,
            })
        }))
    }
}

fn failed(error: &BackupError) -> ConsoleError {
    tracing::warn!(%error, "the console can't read the backup");
    ConsoleError::Failed(format!("The backup can't be read: {error}."))
}

impl Console {
    /// Nodes of the past, by the name of a snapshot or a moment, such as `0x1000000ab`.
    ///
    /// # Errors
    /// If they aren't saved, or the server has too little memory for them.
    pub(crate) async fn saved_nodes(&self, name: &str) -> Result<RestoreSource, ConsoleError> {
        if name.starts_with("snapshot.") {
            return self.snapshot(name).map(RestoreSource::Snapshot);
        }
        let moment: Moment = name.parse().map_err(ConsoleError::Invalid)?;
        let (replay, guard) = self.replay_to(moment).await?;
        Ok(RestoreSource::Moment(Box::new(replay.state), guard))
    }

    /// This server's snapshots and logs.
    pub(super) fn own_history(&self) -> History {
        let (snapshots, logs) = (&self.dir.snapshots, &self.dir.logs);
        History::open(&self.disk, snapshots, logs, load_settings(&self.config))
    }

    /// The data of a moment, and a guard to hold while it's in memory.
    pub(super) async fn replay_to(
        &self,
        moment: Moment,
    ) -> Result<(Replay, OwnedMutexGuard<()>), ConsoleError> {
        let guard = Arc::clone(&self.restore_source_lock).lock_owned().await;
        let tree = self.shared.state.read().tree.memory();
        if self.shared.memory.left(tree) < tree {
            let text = "The server has too little memory for this. Use roo restore.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        let history = self.own_history();
        // This server may have applied a change that isn't in its log yet, so the log may end earlier.
        let own = history
            .zxid_at(moment)
            .and_then(|end| history.state_from(end, end));
        let replay = match (own, &self.config.backup.location) {
            (Ok(replay), _) => replay,
            (_, Some(location)) => self.download(location, moment).await?,
            (Err(HistoryError::Store(error)), None) => {
                tracing::warn!(%error, "the console can't read the logs");
                return Err(ConsoleError::NoFiles);
            }
            (Err(_), None) => {
                let text = "The server's snapshots and logs don't go back that far. To restore \
                            any point in time, set backup.url.";
                return Err(ConsoleError::Invalid(text.into()));
            }
        };
        Ok((replay, guard))
    }

    /// The data of a moment from the continuous backup.
    async fn download(&self, location: &Location, moment: Moment) -> Result<Replay, ConsoleError> {
        let credentials = self.config.backup.credentials();
        let store = credentials.and_then(|credentials| Store::open(location, &credentials));
        let store = store.map_err(|it| failed(&it))?;
        let catalogue = store.catalogue().await.map_err(|it| failed(&it))?;
        let plan = catalogue.plan(moment).map_err(|error| match error {
            PlanError::Ambiguous { .. } => {
                let text = "The backup has data of several ensembles. Choose one with roo restore.";
                ConsoleError::Invalid(text.into())
            }
            error => ConsoleError::Invalid(error.to_string()),
        })?;
        let dir = self.config.data_dir.join(DIRECTORY);
        let files = dir.join(VERSION_DIR);
        // A server that was killed leaves files.
        remove(self.disk.as_ref(), &files);
        let settings = load_settings(&self.config);
        let history = History::download(&store, &plan, &self.disk, &dir, settings).await;
        let replay = history.map(|history| history.state_at(Moment::Latest));
        remove(self.disk.as_ref(), &files);
        let replay = replay.map_err(|error| failed(&error))?;
        replay.map_err(|_| ConsoleError::Damaged)
    }
}

/// Removes a directory of files, as far as possible.
fn remove(disk: &dyn Disk, dir: &Path) {
    for file in disk.list(dir).unwrap_or_default() {
        let _ = disk.remove(&dir.join(file.name));
    }
    let _ = disk.remove_dir(dir);
}
