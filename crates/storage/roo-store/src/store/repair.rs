//! Repairs damaged files from what the running server has in memory. The damage is found by a
//! *scrub* ([`crate::repair::scrub`]), the server's background check of its own files.
//!
//! All appended records must have been synced when these methods are called. Their errors leave the
//! store usable: ending the process would lose the only good copy.

use std::sync::Arc;

use roo_proto::ids::Zxid;
use roo_proto::recovery::Position;

use super::Store;
use crate::disk::{Disk, small_file};
use crate::error::StoreError;
use crate::file_name::{LogFile, SnapshotFile, list_logs};
use crate::metadata::epoch_file::{self, EpochFile};
use crate::metadata::log_location::{self, LogLocation, PAIR_FILE};
use crate::repair::history_replacement::{move_oldest, move_snapshots};
use crate::repair::salvage::KnownHistory;
use crate::repair::scrub::{Baseline, UncachedDisk};
use crate::replaced_files::ReplacedFiles;

impl Store {
    /// Captures what the files must contain, for a scrub to compare them with. Returns `None` while
    /// the server is recovering, because its state in memory can't be trusted either.
    #[must_use]
    pub fn baseline(&self) -> Option<Baseline> {
        self.health().recovering.is_none().then(|| Baseline {
            revision: self.revision,
            last: self.last,
            predecessors: self.state.predecessors.clone(),
            is_member: self.state.member.is_some(),
            unverified_snapshots: self.unverified_snapshots.clone(),
            max_payload: self.max_payload,
        })
    }

    /// What this member knows about its history, for rebuilding a damaged log from the records of
    /// all servers; `None` for a standalone server.
    #[must_use]
    pub fn known_history(&self) -> Option<KnownHistory> {
        let ((me, epochs), recovering) = (self.state.member?, self.health().recovering);
        let position = Position {
            epoch: epochs.current,
            zxid: self.last,
        };
        let lineage = self.state.lineage.epochs().iter();
        Some(KnownHistory {
            me,
            logs: self.dir.logs.clone(),
            max_payload: self.max_payload,
            revision: self.revision,
            position,
            highest_known: recovering
                .map_or(position, |it| it.highest_known_position.max(position)),
            cause: recovering.map(|it| it.cause),
            predecessors: self.state.predecessors.clone(),
            tokens: lineage.map(|it| (it.epoch, it.token)).collect(),
            damaged_since: recovering.and(self.state.damaged_since.clone()),
        })
    }

    /// Whether the history has only grown since a baseline, and is still trusted.
    #[must_use]
    pub const fn is_current(&self, baseline: &Baseline) -> bool {
        self.revision == baseline.revision && self.health().recovering.is_none()
    }

    /// Rewrites `roo.state`, `roo.meta`, `roo.pair` and the epochs if they aren't what this server has
    /// written, and describes each problem in `findings`.
    ///
    /// # Errors
    /// If a file is inaccessible or can't be rewritten.
    pub fn repair_small_files(&mut self, findings: &mut Vec<String>) -> Result<(), StoreError> {
        // The last save failed, as on a full disk, so outdated files don't indicate damage. Retry
        // it.
        if !self.file.is_saved() {
            return self.save();
        }
        let disk: &dyn Disk = &UncachedDisk::new(Arc::clone(&self.disk), |_| Ok(()));
        let matches = self.file.matches(disk, &self.state);
        if small_file::needs_repair(self.file.path(), matches, findings)? {
            self.save()?;
        }
        self.meta.repair(disk, findings)?;
        let (meta, logs) = (self.meta.get(), &self.dir.logs);
        if let LogLocation::At(_) = meta.logs {
            let matches = log_location::read_pair_id(disk, logs).map(|it| it == Some(meta.pair_id));
            if small_file::needs_repair(&logs.join(PAIR_FILE), matches, findings)? {
                log_location::write_pair_id(disk, logs, meta.pair_id)?;
            }
        }
        let Some((_, epochs)) = self.state.member else {
            return Ok(());
        };
        let dir = &self.dir.snapshots;
        for (file, epoch) in [
            (EpochFile::Accepted, epochs.accepted),
            (EpochFile::Current, epochs.current),
        ] {
            let matches = match epoch_file::read(disk, dir, file) {
                Err(StoreError::Layout { .. }) => Ok(false),
                read => read.map(|stored| stored == Some(epoch)),
            };
            if small_file::needs_repair(&dir.join(file.name()), matches, findings)? {
                epoch_file::store(disk, dir, file, epoch)?;
            }
        }
        Ok(())
    }

    /// Moves the files that the errors in `damage` name to `replaced`. All logs and snapshots before a
    /// damaged log go with it (invariant *No gaps*).
    ///
    /// The log must have been rolled at `rolled_at`, after the damage was found, and `snapshot` must
    /// contain every record before that roll.
    ///
    /// # Errors
    /// If a file can't be moved.
    pub fn move_damaged(
        &self,
        damage: &[StoreError],
        rolled_at: Zxid,
        snapshot: &SnapshotFile,
        replaced: &mut ReplacedFiles,
    ) -> Result<(), StoreError> {
        let (disk, dir) = (self.disk.as_ref(), &self.dir);
        let is_damaged = |path: &_| damage.iter().any(|error| error.path() == path);
        // The new snapshot may have replaced a damaged one with the same name.
        let is_unusable =
            |file: &SnapshotFile| is_damaged(&file.path) && file.path != snapshot.path;
        move_snapshots(disk, dir, is_unusable, replaced)?;
        // If records are missing, the error names the directory, and any log may be incomplete.
        let logs = list_logs(disk, &dir.logs)?;
        let is_incomplete = |log: &LogFile| {
            is_damaged(&log.path) || (is_damaged(&dir.logs) && log.zxid <= rolled_at)
        };
        let Some(newest) = logs.iter().rposition(is_incomplete) else {
            return Ok(());
        };
        let (moved, kept) = logs.split_at(newest + 1);
        let needs_moved_logs = |file: &SnapshotFile| {
            file.zxid < snapshot.zxid && kept.first().is_none_or(|log| file.zxid.next() < log.zxid)
        };
        move_oldest(disk, dir, needs_moved_logs, moved, replaced)
    }
}
