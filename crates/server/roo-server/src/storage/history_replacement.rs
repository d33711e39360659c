//! Truncates or replaces this server's history when the leader demands it (TRUNC, SNAP). The
//! storage thread does this in order with its other work.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use crc32fast::Hasher;
use roo_base::fatal::fatal_data_error;
use roo_base::java_text::file_timestamp;
use roo_base::random::random;
use roo_history::snapshot::{LoadSettings, trailer};
use roo_peer::Permit;
use roo_proto::ids::Zxid;
use roo_proto::recovery::Cause;
use roo_replica::event::Event;
use roo_replica::peer_message::SnapshotPart;
use roo_state::state::State;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::{SnapshotFile, list_logs};
use roo_store::history_replacement::move_snapshots;
use roo_store::replaced_files::{Reason, ReplacedFiles, lost_names};
use roo_store::snapshot_file::SnapshotWriter;
use roo_store::store::Store;
use roo_telemetry::disk_monitor::SyncTimer;
use roo_zab::message::LinkId;

use crate::shared::cluster_id::Relation;
use crate::shared::inbox::Input;
use crate::shared::storage_context::StorageContext;
use crate::storage::load_settings;
use crate::storage::loading;
use crate::storage::snapshot_thread::{Purge, remove_replaced};

/// Truncates or replaces the history.
pub struct HistoryReplacement {
    pub shared: Arc<StorageContext>,
}

/// Why no snapshot was installed.
enum InstallError {
    /// The leader or the link to it failed. Nothing has changed.
    Peer(String),
    /// The disk failed.
    Store(StoreError),
}

impl From<StoreError> for InstallError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl HistoryReplacement {
    /// The settings for loading a state, from the current configuration.
    fn load_settings(&self) -> LoadSettings {
        load_settings(&self.shared.config.lock())
    }

    /// Frees the memory of the old state before the new one is loaded.
    fn drop_state(&self) {
        let LoadSettings {
            rules, hash_seed, ..
        } = self.load_settings();
        self.shared.state.replace(State::new(rules, hash_seed));
    }

    /// Decides where to keep the files that the leader's history, which ends at `upto`, replaces.
    /// They aren't kept if they are empty, or if this server merely lagged and the leader has
    /// everything in them. Stops the server if the leader's history belongs to another cluster.
    fn replaced_files(
        &self,
        store: &Store,
        upto: Zxid,
        reason: Reason,
    ) -> Result<ReplacedFiles, StoreError> {
        let (disk, dir) = (self.shared.disk.as_ref(), &self.shared.dir);
        let is_untouched = self.shared.state.read().is_untouched();
        let last_logged = store.last();
        let is_trusted = store
            .health()
            .recovering
            .is_none_or(|it| it.cause == Cause::Empty);
        let cluster_id = &self.shared.ensemble.cluster_id;
        let relation = cluster_id.relation();
        let drops_data = last_logged > upto || reason != Reason::Cut;
        // If the ensemble has lost this server's writes, the server follows it anyway. That doesn't
        // apply to data from a standalone server (epoch 0), which the ensemble never had.
        let is_lost_by_ensemble = reason == Reason::Lost && last_logged.epoch() > 0;
        if relation == Relation::Other
            && last_logged > Zxid::ZERO
            && drops_data
            && !is_lost_by_ensemble
        {
            fatal_data_error(&cluster_id.explain("the leader has another history"));
        }
        let is_empty = || -> Result<bool, StoreError> {
            Ok(is_untouched && list_logs(disk, &dir.logs)?.is_empty())
        };
        let is_only_lagging = is_trusted && leader_has_all(relation, last_logged, upto);
        if (reason == Reason::Replaced && is_only_lagging) || (reason != Reason::Cut && is_empty()?)
        {
            return Ok(ReplacedFiles::deleting());
        }
        // Purge now, because autopurge ignores the files once they have been moved.
        let purge = Purge::of(&self.shared.config.lock());
        if let Some(purge) = purge.filter(|_| reason == Reason::Replaced) {
            purge.run(&self.shared);
        }
        let date = file_timestamp(self.shared.clock.wall());
        ReplacedFiles::new(disk, dir, reason, &date)
    }

    /// Truncates the log after `after`.
    ///
    /// # Errors
    /// When the disk fails. The server must stop then.
    pub fn truncate(&self, store: &mut Store, after: Zxid) -> Result<(), StoreError> {
        let shared = &self.shared;
        tracing::info!(%after, had = %store.last(), "the leader doesn't have the end of this server's log");
        let mut replaced = self.replaced_files(store, after, Reason::Cut)?;
        shared.publisher.update(|log| log.on_truncated(after));
        store.truncate(after, &mut replaced)?;
        shared
            .ensemble
            .cluster_id
            .lower_purge_exemption(Some(after));
        log_replaced_files(
            &replaced,
            shared.disk.as_ref(),
            "changes that the leader doesn't have were cut off. Usually they were never \
             acknowledged; `roo log dump` shows them in",
        );
        self.send_to_zab(roo_zab::Event::Truncated { last: after });
        Ok(())
    }

    /// Replaces the log and the state with the snapshot that arrives in `slices`.
    ///
    /// # Errors
    /// When the disk fails or the written snapshot cannot be loaded. The server must stop then.
    pub fn install(
        &self,
        store: &mut Store,
        link: LinkId,
        zxid: Zxid,
        slices: Option<Receiver<SlicePart>>,
    ) -> Result<(), StoreError> {
        match self.try_install(store, zxid, slices) {
            Ok(()) => {
                self.send_to_zab(roo_zab::Event::SnapshotInstalled { link, zxid });
                Ok(())
            }
            Err(InstallError::Peer(why)) => {
                tracing::warn!(%zxid, "cannot take the leader's snapshot, trying again: {why}");
                self.send_to_zab(roo_zab::Event::SnapshotFailed { link });
                Ok(())
            }
            Err(InstallError::Store(error)) => {
                if error.is_full() {
                    // Make room for the next start.
                    let shared = &self.shared;
                    remove_replaced(shared.disk.as_ref(), &shared.dir, shared.clock.wall());
                }
                Err(error)
            }
        }
    }

    fn try_install(
        &self,
        store: &mut Store,
        zxid: Zxid,
        slices: Option<Receiver<SlicePart>>,
    ) -> Result<(), InstallError> {
        let slices = slices.ok_or_else(|| InstallError::Peer("the connection is closed".into()))?;
        let (shared, cluster_id) = (&self.shared, &self.shared.ensemble.cluster_id);
        let (disk, dir) = (&shared.disk, &shared.dir);
        let config = Arc::clone(&shared.config.lock());
        let compression = config.snapshot_compression;
        let mut file =
            SnapshotWriter::create_received(Arc::clone(disk), &dir.snapshots, zxid, compression)?;
        let digest = receive(&slices, &mut file, &shared.sync_timer)?;
        drop(slices);
        let replacement = shared.publisher.begin_replacement();
        if store.last() == Zxid::ZERO {
            // Store the leader's cluster id before its data. Otherwise, a crash could leave that
            // data under this server's own id.
            cluster_id.adopt_leader_id();
            cluster_id.save()?;
        }
        let has_lost_commits = cluster_id.leader_lacks_commits();
        let reason = if has_lost_commits {
            Reason::Lost
        } else {
            Reason::Replaced
        };
        let mut replaced = self.replaced_files(store, zxid, reason)?;
        if has_lost_commits {
            // The leader's snapshot would overwrite one with the same name.
            let has_same_name = |file: &SnapshotFile| file.zxid == zxid && !file.temporary;
            move_snapshots(disk.as_ref(), dir, has_same_name, &mut replaced)?;
        }
        // Drop the state before its files, so that the snapshot thread can tell why its file is
        // missing.
        shared.sync_timer.exclude(|| self.drop_state());
        let trailer = trailer(zxid, digest, config.serialize_last_processed_zxid);
        let file = store.install(zxid, &mut replaced, || file.finish(trailer))?;
        cluster_id.lower_purge_exemption(None);
        log_replaced_files(
            &replaced,
            disk.as_ref(),
            "the leader's data has replaced this server's, which can happen after a change of \
             leader. If anything is missing, `roo restore` brings it back from the old files in",
        );
        if has_lost_commits {
            log_lost_writes(disk.as_ref(), dir);
            // The cluster id is usually saved with a new epoch. But an unrelated history can have
            // the same epoch, so save it here.
            cluster_id.adopt_leader_id();
            cluster_id.save()?;
        }
        shared.sync_timer.exclude(|| {
            let read = loading::read_checked(disk.as_ref(), &file, &self.load_settings())?;
            let (exact_after, mut installed) = (read.comparable_after(), read.state);
            installed.repair_after_load();
            installed.start_change_buffer(exact_after, random());
            shared.state.replace(installed);
            Ok::<(), StoreError>(())
        })?;
        replacement.finish(zxid);
        tracing::info!(%zxid, path = %file.path.display(), "the leader's snapshot is installed");
        Ok(())
    }

    fn send_to_zab(&self, event: roo_zab::Event) {
        self.shared.inbox.push(Input::Event(Event::Zab(event)));
    }
}

/// Logs an error for each directory with lost writes that the operator hasn't moved away yet.
pub(crate) fn log_lost_writes(disk: &dyn Disk, dir: &DataDir) {
    for name in lost_names(disk, dir) {
        tracing::error!(
            "the ensemble has lost acknowledged writes, which this server keeps in {name}: recover \
             them with `roo restore`, and then move that directory away"
        );
    }
}

/// Logs where replaced files are kept, and removes the oldest such directories if there are too many.
pub(crate) fn log_replaced_files(replaced_files: &ReplacedFiles, disk: &dyn Disk, message: &str) {
    let made = replaced_files.created_dirs();
    if made.is_empty() {
        return;
    }
    let dirs: Vec<String> = made.iter().map(|dir| dir.display().to_string()).collect();
    tracing::warn!("{message} {}", dirs.join(" and "));
    let log = |path: &Path| {
        tracing::info!(
            "removed {}, because only the newest are kept",
            path.display()
        );
    };
    if let Err(error) = replaced_files.remove_older(disk, log) {
        tracing::warn!(%error, "cannot remove files that were put aside earlier");
    }
}

/// Whether a leader whose snapshot ends at `upto` certainly has all transactions up to
/// `last_logged`. That is only certain within one epoch: the leader of a later epoch may have lost
/// its files before it was elected.
fn leader_has_all(relation: Relation, last_logged: Zxid, upto: Zxid) -> bool {
    let is_same_epoch = last_logged.epoch() == upto.epoch() && last_logged <= upto;
    last_logged == Zxid::ZERO || (relation == Relation::Same && is_same_epoch)
}

/// Writes all slices to the file and returns the tree's digest.
fn receive(
    slices: &Receiver<SlicePart>,
    file: &mut SnapshotWriter,
    timer: &SyncTimer,
) -> Result<Option<u64>, InstallError> {
    let mut checksum = Hasher::new();
    let mut received = 0;
    loop {
        let Ok(SlicePart { part, permit }) = timer.exclude(|| slices.recv()) else {
            return Err(InstallError::Peer(format!(
                "the connection broke after {received} bytes"
            )));
        };
        match part {
            SnapshotPart::Slice(bytes) => {
                checksum.update(&bytes);
                received += bytes.len() as u64;
                file.write(&bytes)?;
            }
            SnapshotPart::End {
                length,
                crc32,
                digest,
            } => {
                if length != received || crc32 != checksum.clone().finalize() {
                    return Err(InstallError::Peer(format!(
                        "received {received} of {length} bytes, or damaged ones"
                    )));
                }
                return Ok(digest);
            }
        }
        drop(permit);
    }
}

/// A part of a snapshot, with its share of the link's receive budget.
#[derive(Debug)]
pub struct SlicePart {
    pub part: SnapshotPart,
    /// Released when the part is written.
    pub permit: Permit,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_known_to_the_leader_of_the_same_epoch_are_dropped_without_a_copy() {
        let dropped = [
            (Relation::Unknown, (0, 0), (1, 5)),
            (Relation::Same, (2, 3), (2, 5)),
        ];
        let kept = [
            // A leader that has lost its logs and then written something.
            (Relation::Same, (2, 100), (3, 1)),
            (Relation::Same, (2, 7), (2, 5)),
            (Relation::Unknown, (2, 3), (2, 5)),
        ];
        let is_dropped = |(relation, had, upto): (Relation, (u32, u32), (u32, u32))| {
            leader_has_all(relation, Zxid::new(had.0, had.1), Zxid::new(upto.0, upto.1))
        };
        assert!(dropped.into_iter().all(is_dropped));
        assert!(!kept.into_iter().any(is_dropped));
    }
}
