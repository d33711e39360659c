//! Truncates or replaces this server's history when the leader demands it (TRUNC, SNAP). The
//! storage thread does this in order with its other work.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use crc32fast::Hasher;
use roo_base::fatal::wrong_data;
use roo_base::java_text::stamp;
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
use roo_store::history_replacement::take_snapshots;
use roo_store::replaced_files::{Reason, ReplacedFiles, lost_names};
use roo_store::snapshot_file::SnapshotWriter;
use roo_store::store::Store;
use roo_telemetry::disk_monitor::SyncTimer;
use roo_zab::message::LinkId;

use crate::shared::Shared;
use crate::shared::history_identity::Relation;
use crate::shared::inbox::Input;
use crate::storage::load_settings;
use crate::storage::loading;
use crate::storage::snapshot_thread::{Purge, remove_replaced};

/// Truncates or replaces the history.
pub struct HistoryReplacement {
    pub shared: Arc<Shared>,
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
    /// How to load the remaining data.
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

    /// Where to keep the files that the leader's history replaces. They aren't kept if the leader
    /// has everything in them, because this server was only behind, or if they contain nothing.
    fn replaced_files(
        &self,
        store: &Store,
        upto: Zxid,
        reason: Reason,
    ) -> Result<ReplacedFiles, StoreError> {
        let (disk, dir) = (self.shared.disk.as_ref(), &self.shared.dir);
        let is_untouched = self.shared.state.read().is_untouched();
        let had = store.last();
        let is_trusted = store
            .health()
            .recovering
            .is_none_or(|it| it.cause == Cause::Empty);
        let history = &self.shared.ensemble.history;
        let relation = history.relation();
        let drops = had > upto || reason != Reason::Cut;
        // A standalone server's data, which has no epoch, was never this ensemble's to lose.
        let is_outvoted = reason == Reason::Lost && had.epoch() > 0;
        if relation == Relation::Other && had > Zxid::ZERO && drops && !is_outvoted {
            wrong_data(&history.explain("the leader has another history"));
        }
        let is_empty = || -> Result<bool, StoreError> {
            Ok(is_untouched && list_logs(disk, &dir.logs)?.is_empty())
        };
        let is_behind = is_trusted && leader_has_all(relation, had, upto);
        if (reason == Reason::Replaced && is_behind) || (reason != Reason::Cut && is_empty()?) {
            return Ok(ReplacedFiles::nowhere());
        }
        // Autopurge doesn't look at the files once they have been moved.
        let purge = Purge::of(&self.shared.config.lock());
        if let Some(purge) = purge.filter(|_| reason == Reason::Replaced) {
            purge.run(&self.shared);
        }
        let date = stamp(self.shared.clock.wall());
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
        shared.ensemble.history.gave_up_behind(Some(after));
        log_replaced_files(
            &replaced,
            shared.disk.as_ref(),
            "changes that the leader doesn't have were cut off. Usually they were never \
             acknowledged; `roo log dump` shows them in",
        );
        self.zab(roo_zab::Event::Truncated { last: after });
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
                self.zab(roo_zab::Event::SnapshotInstalled { link, zxid });
                Ok(())
            }
            Err(InstallError::Peer(why)) => {
                tracing::warn!(%zxid, "cannot take the leader's snapshot, trying again: {why}");
                self.zab(roo_zab::Event::SnapshotFailed { link });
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
        let (shared, history) = (&self.shared, &self.shared.ensemble.history);
        let (disk, dir) = (&shared.disk, &shared.dir);
        let config = Arc::clone(&shared.config.lock());
        let compression = config.snapshot_compression;
        let mut file =
            SnapshotWriter::create_received(Arc::clone(disk), &dir.snapshots, zxid, compression)?;
        let digest = receive(&slices, &mut file, &shared.sync_timer)?;
        drop(slices);
        let replacement = shared.publisher.begin_replacement();
        if store.last() == Zxid::ZERO {
            // After a crash, the leader's data must not pass for a history of this server's own.
            history.follows();
            history.save()?;
        }
        let is_lost = history.leader_lacks_commits();
        let reason = if is_lost {
            Reason::Lost
        } else {
            Reason::Replaced
        };
        let mut replaced = self.replaced_files(store, zxid, reason)?;
        if is_lost {
            // The leader's snapshot would overwrite one with the same name.
            let is_namesake = |file: &SnapshotFile| file.zxid == zxid && !file.temporary;
            take_snapshots(disk.as_ref(), dir, is_namesake, &mut replaced)?;
        }
        // Drop the state before its files, so that the snapshot thread can tell why its file is
        // missing.
        shared.sync_timer.exclude(|| self.drop_state());
        let trailer = trailer(zxid, digest, config.serialize_last_processed_zxid);
        let file = store.install(zxid, &mut replaced, || file.finish(trailer))?;
        history.gave_up_behind(None);
        log_replaced_files(
            &replaced,
            disk.as_ref(),
            "the leader's data has replaced this server's, which can happen after a change of \
             leader. If anything is missing, `roo restore` brings it back from the old files in",
        );
        if is_lost {
            log_lost_writes(disk.as_ref(), dir);
            // Unrelated histories can have the same epoch, and then this server doesn't adopt it again.
            history.follows();
            history.save()?;
        }
        shared.sync_timer.exclude(|| {
            let read = loading::read_checked(disk.as_ref(), &file, &self.load_settings())?;
            let (exact_after, mut installed) = (read.comparable_after(), read.state);
            installed.repair_after_load();
            installed.begin_history(exact_after, random());
            shared.state.replace(installed);
            Ok::<(), StoreError>(())
        })?;
        replacement.finish(zxid);
        tracing::info!(%zxid, path = %file.path.display(), "the leader's snapshot is installed");
        Ok(())
    }

    fn zab(&self, event: roo_zab::Event) {
        self.shared.inbox.push(Input::Event(Event::Zab(event)));
    }
}

/// Logs the directories with lost writes that no operator has released yet.
pub(crate) fn log_lost_writes(disk: &dyn Disk, dir: &DataDir) {
    for name in lost_names(disk, dir) {
        tracing::error!(
            "the ensemble has lost acknowledged writes, which this server keeps in {name}: recover \
             them with `roo restore`, and then move that directory away"
        );
    }
}

/// Logs where replaced files are kept, and removes the oldest such directories if there are too many.
pub(crate) fn log_replaced_files(replaced_files: &ReplacedFiles, disk: &dyn Disk, what: &str) {
    let made = replaced_files.made();
    if made.is_empty() {
        return;
    }
    let dirs: Vec<String> = made.iter().map(|dir| dir.display().to_string()).collect();
    tracing::warn!("{what} {}", dirs.join(" and "));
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

/// Whether a leader whose snapshot ends at `upto` certainly has all transactions up to `had`.
/// Within an epoch it does. A leader of a later epoch should, but may have lost its files before it
/// was elected.
fn leader_has_all(relation: Relation, had: Zxid, upto: Zxid) -> bool {
    let is_same_epoch = had.epoch() == upto.epoch() && had <= upto;
    had == Zxid::ZERO || (relation == Relation::Same && is_same_epoch)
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
