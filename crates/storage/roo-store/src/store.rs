//! The files of a running server, and the order in which they change.
//!
//! The server and the simulator do everything to their history through a [`Store`].
//! [`crate::recovery::open`] creates one. At every moment, a crash leaves files that the next start
//! either trusts rightly or knows that it can't trust.
//!
//! After an error, nothing is known about the files, and the process must end.

mod repair;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use roo_proto::ids::{WallTime, Zxid};
use roo_proto::recovery::{Cause, Position, Recovering, WitnessedZxids, is_doubtful_snapshot};

use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::ensemble_file::{self, RememberedEnsembles};
use crate::epoch_file::{self, EpochFile};
use crate::error::StoreError;
use crate::file_name::SnapshotFile;
use crate::health::{Health, MAX_FINDINGS};
use crate::history_replacement;
use crate::log::pending_sync::{FinishedSync, PendingSync};
use crate::log::record::encode_record;
use crate::log::writer::{LogOptions, LogWriter};
use crate::replaced_files::ReplacedFiles;
use crate::state_file::{EpochChange, StateFile, StoredState};

/// See the module's documentation.
pub struct Store {
    disk: Arc<dyn Disk>,
    dir: DataDir,
    log: LogWriter,
    force_sync: bool,
    max_payload: usize,
    pub(crate) file: StateFile,
    pub(crate) state: StoredState,
    /// The last zxid that was appended.
    last: Zxid,
    /// The records that aren't written yet, and the zxid of the first one.
    unwritten: (Option<Zxid>, Vec<u8>),
    /// Whether the predecessors have changed. They are saved before the records that rely on them.
    has_new_predecessor: bool,
    /// What `roo.ensemble` contains.
    pub(crate) ensembles: RememberedEnsembles,
    /// The snapshots that the start has found but not loaded. Apache's server leaves unfinished
    /// ones.
    pub(crate) unverified_snapshots: Vec<PathBuf>,
    /// How often the history has been truncated or replaced.
    revision: u64,
    /// A commit mark that is written when the syncs in progress have reached it.
    deferred_commit_mark: Option<Zxid>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store")
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

impl Store {
    /// A store whose history ends with `last`. Writes nothing.
    pub(crate) fn new(
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        options: LogOptions,
        max_payload: usize,
        state: StoredState,
        last: Zxid,
    ) -> Self {
        Self {
            disk: Arc::clone(disk),
            dir: dir.without_locks(),
            log: LogWriter::new(Arc::clone(disk), dir.logs.clone(), options),
            force_sync: options.force_sync,
            max_payload,
            file: StateFile::new(&dir.snapshots),
            state,
            last,
            unwritten: (None, Vec::new()),
            has_new_predecessor: false,
            ensembles: RememberedEnsembles::default(),
            unverified_snapshots: Vec::new(),
            revision: 0,
            deferred_commit_mark: None,
        }
    }

    /// Whether this server is recovering, and what damage it has found lately.
    #[must_use]
    pub const fn health(&self) -> &Health {
        &self.state.health
    }

    /// The last zxid that was appended.
    #[must_use]
    pub const fn last(&self) -> Zxid {
        self.last
    }

    /// Whether this is a member of an ensemble that has no records, and hasn't adopted an epoch.
    #[must_use]
    pub fn is_empty_member(&self) -> bool {
        self.last == Zxid::ZERO && self.state.member.is_some_and(|(_, it)| it.current == 0)
    }

    /// Whether `roo.state` exists. A first start on a full disk can't write it.
    #[must_use]
    pub const fn has_state_file(&self) -> bool {
        self.file.exists()
    }

    /// Adds a record to the log. It's durable after [`Self::sync`].
    pub fn append(&mut self, zxid: Zxid, payload: &[u8]) {
        let predecessors = &mut self.state.predecessors;
        if self.unwritten.0.is_none() {
            // An epoch that this server has adopted may never have been established.
            self.has_new_predecessor |= predecessors.forget_after(zxid);
        }
        if zxid.counter() == 1 {
            self.has_new_predecessor |= predecessors.insert(zxid.epoch(), self.last);
        }
        self.last = zxid;
        self.unwritten.0.get_or_insert(zxid);
        encode_record(&mut self.unwritten.1, payload);
    }

    /// Writes the appended records, without a sync.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn write(&mut self) -> Result<(), StoreError> {
        if self.has_new_predecessor && self.file.exists() {
            self.save()?;
        }
        let (first, bytes) = &mut self.unwritten;
        if let Some(first) = first.take() {
            self.log.append(first, bytes)?;
            bytes.clear();
        }
        Ok(())
    }

    /// Frees the memory that a large batch of records has left.
    pub fn shrink_buffers(&mut self) {
        for buffer in [&mut self.unwritten.1, self.log.encryption_buffer()] {
            // Once glibc has freed a block of many megabytes, it keeps twice as much free memory in
            // every arena. Shrinking the block first avoids that (ADR 0050), so the compiler
            // must not merge the two steps.
            buffer.shrink_to(1);
            std::hint::black_box(buffer).shrink_to_fit();
        }
    }

    /// See [`LogWriter::syncs_zeros`].
    #[must_use]
    pub fn syncs_zeros(&self) -> bool {
        self.log.syncs_zeros()
    }

    /// Makes the appended records durable, and raises the durable mark. They may be acknowledged
    /// afterwards.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn sync(&mut self) -> Result<(), StoreError> {
        self.write()?;
        self.log.sync()?;
        let is_new_log = self.log.take_new_log().is_some();
        self.raise_durable_mark();

        self.write_marks()?;
        // Otherwise a power failure could hide the loss of a whole file.
        if is_new_log {
            self.file.sync(self.disk.as_ref())
        } else {
            Ok(())
        }
    }

    /// Writes the appended records, and returns a sync for them that another thread can run. Until all
    /// such syncs have ended, the caller may only add records, begin more syncs and record progress.
    /// With `None`, it must wait for that, and call [`Self::sync`].
    ///
    /// # Errors
    /// If the disk fails.
    pub fn begin_sync(&mut self) -> Result<Option<PendingSync>, StoreError> {
        self.write()?;
        Ok(self.log.begin_sync(self.last))
    }

    /// Ends a sync; they may end in any order. Returns the new durable mark if it has risen. The
    /// records up to there may be acknowledged.
    ///
    /// # Errors
    /// If the sync has failed, or the disk fails.
    pub fn end_sync(&mut self, finished: FinishedSync) -> Result<Option<Zxid>, StoreError> {
        let durable = self.log.end_sync(finished)?;
        if let Some(durable) = durable {
            self.state.durable_mark = durable;
            self.write_marks()?;
        }
        Ok(durable)
    }

    /// Writes the durable mark, and lets a deferred commit mark follow it.
    fn write_marks(&mut self) -> Result<(), StoreError> {
        self.file.write_durable_mark(&self.state)?;
        match self.deferred_commit_mark {
            Some(mark) => self.write_commit_mark(mark, self.state.durable_mark),
            None => Ok(()),
        }
    }

    fn write_commit_mark(&mut self, mark: Zxid, durable: Zxid) -> Result<(), StoreError> {
        self.state.commit_mark = mark.min(durable);
        self.deferred_commit_mark = (mark > durable).then_some(mark);
        self.file.write_progress(&self.state)
    }

    /// Without syncs, a power failure may lose any record.
    const fn raise_durable_mark(&mut self) {
        if self.force_sync {
            self.state.durable_mark = self.last;
        }
    }

    /// Ends the current log; the next record begins a new one.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn roll(&mut self) -> Result<(), StoreError> {
        self.write()?;
        self.log.roll();
        Ok(())
    }

    /// Makes the marks durable, before the server stops.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn close(&mut self) -> Result<(), StoreError> {
        self.file.sync(self.disk.as_ref())
    }

    /// Writes down how far the ensemble has come, without a sync. The appended records must be
    /// durable, or their sync must have begun; the commit mark then rises as the syncs end.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn record_progress(
        &mut self,
        commit_mark: Zxid,
        witnessed: WitnessedZxids,
    ) -> Result<(), StoreError> {
        let durable = if self.log.is_syncing() {
            self.state.durable_mark
        } else {
            self.last
        };
        // Servers that don't sync are expected to lose records.
        if self.force_sync {
            self.state.witnessed = witnessed;
        }
        self.write_commit_mark(commit_mark.min(self.last), durable)
    }

    /// Durably raises an epoch. The current one also ends a recovery. A standalone server only
    /// raises the epochs that it has from its time in an ensemble.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn persist_epoch(&mut self, which: EpochFile, epoch: u32) -> Result<(), StoreError> {
        let (disk, dir) = (self.disk.as_ref(), &self.dir.snapshots);
        if self.state.member.is_none() {
            if epoch_file::read(disk, dir, which)?.is_some_and(|older| older < epoch) {
                epoch_file::store(disk, dir, which, epoch)?;
            }
            return Ok(());
        }
        match which {
            EpochFile::Accepted => self.state.amend(EpochChange::Accepted(epoch)),
            EpochFile::Current => {
                self.state.amend(EpochChange::Adopted(epoch, self.last));
                self.state.health.recovering = None;
                self.state.is_forced = false;
            }
        }
        // Apache's file comes second: a start takes it for another program's work if it's ahead.
        let mut update = || self.file.update(disk, &mut self.state);
        epoch_file::store_after(disk, dir, which, epoch, &mut update)
    }

    /// Durably changes `roo.ensemble`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn change_ensembles(
        &mut self,
        change: impl FnOnce(&mut RememberedEnsembles),
    ) -> Result<(), StoreError> {
        change(&mut self.ensembles);
        // A start distrusts a file that is behind `roo.state`.
        let is_lowered = self.ensembles.versions() < self.state.ensembles;
        self.state.ensembles = self.ensembles.versions();
        if is_lowered {
            self.save()?;
        }
        ensemble_file::store(self.disk.as_ref(), self.dir.root(), &self.ensembles)?;
        if is_lowered { Ok(()) } else { self.save() }
    }

    /// Durably stops vouching for the history. `finding` says why, for operators.
    ///
    /// # Errors
    /// If the disk fails, or has needed too many repairs.
    pub fn begin_recovery(
        &mut self,
        recovering: Recovering,
        finding: &str,
        now: WallTime,
    ) -> Result<(), StoreError> {
        let health = &mut self.state.health;
        // An operator may empty a directory. A witness then only adds how far the server had come.
        if let Some(empty) = &mut health.recovering
            && (empty.cause, recovering.cause) == (Cause::Empty, Cause::Rollback)
        {
            empty.had = empty.had.max(recovering.had);
            return self.save();
        }
        health.recovering = Some(recovering.after(health.recovering));
        self.add_finding(finding, now)?;
        refuse_endless_repairs(self.health(), self.dir.root(), now)
    }

    /// Durably notes damage that was found.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn add_finding(&mut self, finding: &str, now: WallTime) -> Result<(), StoreError> {
        self.state.health.add(now, finding);
        self.save()
    }

    /// Durably removes the records after `after`, which must be synced, and passes them to
    /// `replaced`. No complete snapshot may contain them.
    ///
    /// # Errors
    /// If the disk fails, or the log is damaged.
    pub fn truncate(
        &mut self,
        after: Zxid,
        replaced: &mut ReplacedFiles,
    ) -> Result<(), StoreError> {
        self.revision += 1;
        self.last = self.last.min(after);
        self.state.durable_mark = self.state.durable_mark.min(after);
        // The predecessors stay true, and the records need them until they are gone.
        self.file.update(self.disk.as_ref(), &mut self.state)?;
        self.log
            .truncate(after, self.max_payload, &mut replaced.logs)?;
        // These are unfinished. The first zxid of an epoch stands for the history before it.
        let is_later = |file: &SnapshotFile| file.zxid > after && file.zxid.counter() > 0;
        history_replacement::take_snapshots(self.disk.as_ref(), &self.dir, is_later, replaced)
    }

    /// Replaces the history with a leader's snapshot at `zxid`, and passes the old files to
    /// `replaced`. `publish` must give the snapshot its final name, durably.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn install(
        &mut self,
        zxid: Zxid,
        replaced: &mut ReplacedFiles,
        publish: impl FnOnce() -> Result<SnapshotFile, StoreError>,
    ) -> Result<SnapshotFile, StoreError> {
        self.revision += 1;
        self.log.forget()?;
        let recovering = self.state.health.recovering;
        let is_doubtful = is_doubtful_snapshot(zxid, self.last, self.state.ensembles.proposed);
        // A start would prefer later records to the snapshot, and a wrong tree must not come back.
        if is_doubtful || recovering.is_some_and(|it| it.cause.needs_snapshot()) {
            self.give_up_history(replaced)?;
        }
        // A start would take the snapshot for an old copy if an abandoned epoch began before it.
        if self.state.predecessors.forget_after(zxid) {
            self.save()?;
        }
        let file = publish()?;
        self.last = zxid;
        self.raise_durable_mark();
        let disk = self.disk.as_ref();
        disk.join(
            &mut || history_replacement::keep_only(disk, &self.dir, &file.path, replaced),
            &mut || self.file.update(disk, &mut self.state),
        )?;
        Ok(file)
    }

    fn give_up_history(&mut self, replaced: &mut ReplacedFiles) -> Result<(), StoreError> {
        let disk = Arc::clone(&self.disk);
        let mut had = Position::of(self.last);
        if let Some((_, epochs)) = &mut self.state.member {
            had.epoch = had.epoch.max(std::mem::take(&mut epochs.current));
            epoch_file::store(disk.as_ref(), &self.dir.snapshots, EpochFile::Current, 0)?;
        }
        let (cause, health) = (Cause::OldSnapshot, &mut self.state.health);
        health.recovering = Some(Recovering { cause, had }.after(health.recovering));
        (self.state.durable_mark, self.state.commit_mark) = (Zxid::ZERO, Zxid::ZERO);
        self.save()?;
        history_replacement::take_logs(disk.as_ref(), &self.dir, |_| true, replaced)?;
        history_replacement::take_snapshots(disk.as_ref(), &self.dir, |_| true, replaced)
    }

    pub(crate) fn save(&mut self) -> Result<(), StoreError> {
        self.has_new_predecessor = false;
        self.file.save(self.disk.as_ref(), &mut self.state)
    }
}

/// Ends the loop of damage and repair on a machine that keeps damaging its data.
pub(crate) fn refuse_endless_repairs(
    health: &Health,
    dir: &Path,
    now: WallTime,
) -> Result<(), StoreError> {
    match health.findings.last() {
        Some(last) if health.is_beyond_repair(now) => Err(StoreError::layout(
            dir,
            format!(
                "the disk is failing: this server has found damage {MAX_FINDINGS} times within an hour (last: {})",
                last.what
            ),
            "replace the disk, or check the machine's memory; on an empty directory, the server \
             copies everything from the others",
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
