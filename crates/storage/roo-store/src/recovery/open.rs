//! Decides whether a server can trust its files, and makes them safe to continue from.

use std::path::PathBuf;
use std::sync::Arc;

use roo_proto::ids::{ServerId, Zxid};
use roo_proto::recovery::{Cause, Position, Recovering};

use super::scan::{ExpectedLogs, Loss, Scan, scan};
use super::{Loader, OpenReport, Settings, settle};
use crate::data_dir::DataDir;
use crate::disk::{Disk, SyncTarget, sync_all};
use crate::ensemble_file;
use crate::epoch_file::{self, EpochFile, Epochs};
use crate::error::{IoContext, REPAIR, StoreError};
use crate::file_name::{LogFile, TEMPORARY_PREFIX, list_logs, list_snapshots, log_name};
use crate::history_replacement::{take_logs, take_snapshots};
use crate::log::reader::{FileReader, LogWarning};
use crate::log::truncate::{copy_file, copy_records};
use crate::rebreak::{self, Bug};
use crate::replaced_files::{Reason, ReplacedFiles};
use crate::state_file::{self, StoredState};
use crate::store::{Store, refuse_endless_repairs};

/// How far another program can plausibly have raised an epoch. Leaders refuse learners that are
/// much further ahead.
const MAX_FOREIGN_EPOCHS: u32 = 1 << 19;

/// Loads the history of a data directory into `loader`, and returns the store that continues it.
///
/// A member of an ensemble that can't prove that its files are whole keeps what it can verify,
/// moves the rest aside, and is recovering.
///
/// # Errors
/// If a standalone server's data is damaged; nothing is changed then. Also if the disk fails, a
/// file is inaccessible, or the server has needed too many repairs.
pub fn open(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    settings: &Settings,
    loader: &mut dyn Loader,
) -> Result<(Store, OpenReport), StoreError> {
    let mut start = Start::new(disk, dir, settings)?;
    let expected = start.expected();
    let mut scan = scan(disk, dir, settings, expected, loader)?;
    start.judge(&scan, loader.finish())?;
    start.finish(&mut scan)
}

/// A start in progress.
struct Start<'a> {
    disk: &'a Arc<dyn Disk>,
    dir: &'a DataDir,
    settings: &'a Settings,
    /// What `roo.state` said, and then what it will say.
    state: StoredState,
    /// Whether there was an intact `roo.state`.
    has_state: bool,
    is_copy: bool,
    /// Whether an operator has accepted that changes may be lost.
    is_forced: bool,
    /// The reasons not to trust the files.
    doubts: Vec<(Cause, StoreError)>,
    /// Damage that other files make up for.
    repaired: Vec<String>,
    has_damaged_ensembles: bool,
}

impl<'a> Start<'a> {
    fn new(
        disk: &'a Arc<dyn Disk>,
        dir: &'a DataDir,
        settings: &'a Settings,
    ) -> Result<Self, StoreError> {
        let mut this = Self {
            disk,
            dir,
            settings,
            state: StoredState::default(),
            has_state: false,
            is_copy: false,
            is_forced: dir.has_force_mark(disk.as_ref())?,
            doubts: Vec::new(),
            repaired: Vec::new(),
            has_damaged_ensembles: false,
        };
        let (disk, evidence) = (disk.as_ref(), &settings.evidence);
        let path = dir.snapshots.join(state_file::NAME);
        match StoredState::read(disk, &dir.snapshots) {
            Ok(Some(state)) => {
                this.is_copy = state.is_copy(disk, &dir.snapshots, settings.member)?;
                // A program that has adopted a later epoch here may have truncated the log.
                let adopted = epoch_file::read(disk, &dir.snapshots, EpochFile::Current)
                    .ok()
                    .flatten();
                let is_outdated = state
                    .member
                    .is_some_and(|(_, epochs)| adopted > Some(epochs.current));
                (this.state, this.has_state) = (state, true);
                if is_outdated && settings.member.is_some() {
                    this.state.durable_mark = Zxid::ZERO;
                }
            }
            // An operator may empty the directory.
            Ok(None)
                if list_snapshots(disk, &dir.snapshots)?.is_empty()
                    && list_logs(disk, &dir.logs)?.is_empty() => {}
            Ok(None) => {
                this.is_copy = evidence.is_copy;
                if evidence.had_state && !evidence.is_copy {
                    this.doubt(
                        Cause::Damage,
                        path,
                        "the file is missing, so the logs can't be verified",
                    );
                }
            }
            Err(error) if error.is_damage() => this.doubts.push((Cause::Damage, error)),
            Err(error) => return Err(error),
        }
        Ok(this)
    }

    fn doubt(&mut self, cause: Cause, path: PathBuf, what: &str) {
        let error = StoreError::Layout {
            path,
            what: what.into(),
            advice: REPAIR.into(),
        };
        self.doubts.push((cause, error));
    }

    fn expected(&self) -> ExpectedLogs {
        // A standalone server may start from a backup, which is copied while a server runs.
        let evidence = &self.settings.evidence;
        let has_moved = evidence.is_copy || evidence.is_missing;
        let is_restored = self.is_copy && has_moved && self.settings.member.is_none();
        let durable_mark = self.state.durable_mark;
        let is_known = self.has_state && !is_restored;
        let is_member = self.state.member.is_some() && self.settings.member.is_some();
        let defers = is_member && self.settings.max_unapplied_bytes > 0;
        ExpectedLogs {
            durable_mark: is_known.then_some(durable_mark),
            commit_mark: defers.then_some(self.state.commit_mark),
            predecessors: self.state.predecessors.clone(),
            is_member,
            chained_up_to: self.chained_up_to(),
        }
    }

    /// Up to which zxid every epoch must have a known predecessor. Only a part of the log that this
    /// server has never seen is taken as it is: another program wrote it.
    fn chained_up_to(&self) -> Zxid {
        if self.settings.member.is_none() || self.is_forced || rebreak::has(Bug::UnverifiedEpochs) {
            Zxid::ZERO
        } else if self.may_lack_predecessors() {
            Zxid(i64::MAX)
        } else if self.has_state {
            self.state.durable_mark.max(self.state.commit_mark)
        } else {
            Zxid::ZERO
        }
    }

    /// Whether damage may have taken entries from the table of predecessors: `roo.state` is lost or
    /// was replaced alone, or an earlier start was interrupted while it gave up files.
    fn may_lack_predecessors(&self) -> bool {
        let evidence = &self.settings.evidence;
        let recovering = self.state.health.recovering;
        !self.doubts.is_empty()
            || (self.is_copy && evidence.had_state && !evidence.is_copy)
            || recovering.is_some_and(|it| it.cause >= Cause::Damage)
    }

    /// Collects the doubts, and decides what `roo.state` will say.
    fn judge(&mut self, scan: &Scan, matches_digest: bool) -> Result<(), StoreError> {
        let last = scan.replayed.last;
        if let Some(loss) = &scan.loss {
            self.doubts.insert(0, (Cause::Damage, loss.error.clone()));
        } else {
            let rejected = scan.rejected.iter();
            self.repaired
                .extend(rejected.map(|(_, error)| error.problem()));
        }
        self.doubts.extend(
            scan.unverified
                .clone()
                .map(|error| (Cause::Unverified, error)),
        );
        if !self.has_state {
            self.state.inherited = last;
        }
        if !matches_digest && (self.settings.member.is_some() || last > self.state.inherited) {
            let what = "the data doesn't match the digest in the files";
            self.doubt(Cause::Mismatch, self.dir.snapshots.clone(), what);
        }
        match self.settings.member {
            Some(me) => self.judge_member(me, scan)?,
            None => self.judge_standalone()?,
        }
        let state = &mut self.state;
        let faults = self.doubts.iter().filter(|(cause, _)| cause.is_fault());
        let found = faults
            .map(|(_, error)| error.problem())
            .chain(self.repaired.clone());
        let found: Vec<String> = found.collect();
        if !found.is_empty() {
            state.health.add(self.settings.now, &found.join("; "));
        }
        if self.is_forced && (state.health.recovering.is_some() || !self.doubts.is_empty()) {
            state.health.forced_at = Some(self.settings.now);
        }
        if self.is_forced && state.health.recovering.take().is_some() {
            state.is_forced = true;
            state.witnessed.clear();
        }
        if self.is_forced {
            state.inherited = last;
        }
        state.predecessors = scan.predecessors.clone();

        state.commit_mark = state.commit_mark.min(scan.applied);
        state.durable_mark = state.durable_mark.min(last);
        Ok(())
    }

    fn judge_standalone(&mut self) -> Result<(), StoreError> {
        let recovering = self.state.health.recovering.take();
        if recovering.is_some_and(|it| it.cause.is_fault() || it.cause == Cause::OldSnapshot) {
            let what =
                "this server was recovering in its ensemble, and its data is incomplete or wrong";
            self.doubt(Cause::Damage, self.dir.snapshots.clone(), what);
        }
        self.state.member = None;
        self.state.ensembles = ensemble_file::Versions::default();
        self.state.witnessed.clear();
        match self.doubts.first() {
            Some((_, error)) if !self.is_forced => Err(error.clone()),
            _ => Ok(()),
        }
    }

    fn judge_member(&mut self, me: ServerId, scan: &Scan) -> Result<(), StoreError> {
        let last = scan.replayed.last;
        if self.is_copy && !rebreak::has(Bug::TrustedCopy) {
            let what = "this is a copy of a data directory, which may be old";
            self.doubt(Cause::Copy, self.dir.snapshots.clone(), what);
        }
        self.check_small_files()?;
        let was_member = self.state.member.is_some();
        let mut epochs = self.epochs(last)?;
        if !self.has_state && scan.snapshot.is_none() && last == Zxid::ZERO {
            // Only the epoch files are left.
            epochs.current = 0;
        }
        if let Some(Recovering { cause, had }) = self.state.health.recovering
            && cause.is_fault()
        {
            // An earlier start has lowered the epoch, and the missing files may be back.
            let regained = if last == had.zxid {
                had.epoch
            } else {
                last.epoch()
            };
            epochs.current = epochs.current.max(regained.min(epochs.accepted));
        }
        let reached = scan.loss.as_ref().map_or(last, |loss| loss.reached);
        let mut had = Position {
            epoch: epochs.current,
            zxid: reached,
        };
        if reached > last {
            had.epoch = had.epoch.max(reached.epoch());
            // What is left may lack a part of the initial history of the current epoch.
            epochs.current = epochs.current.min(last.epoch());
        }
        self.state.member = Some((me, epochs));
        // The data of a standalone server has no epoch. Otherwise, a history from a leader doesn't
        // count until it's complete. A member's `roo.state` remembers what its first start found.
        let has_own = last > Zxid::ZERO && epochs.accepted == 0;
        let is_empty = !was_member && epochs.current == 0 && !has_own;
        let causes = self
            .doubts
            .iter()
            .map(|(cause, _)| Recovering { cause: *cause, had });
        let health = &mut self.state.health;
        for recovering in causes.chain(is_empty.then_some(Recovering::EMPTY)) {
            health.recovering = Some(recovering.after(health.recovering));
        }
        if health.recovering.is_some_and(|it| it.cause == Cause::Empty)
            && self.dir.has_initialize(self.disk.as_ref())?
        {
            health.recovering = None;
        }
        Ok(())
    }

    /// Checks the files beside `myid`.
    fn check_small_files(&mut self) -> Result<(), StoreError> {
        let (root, evidence) = (self.dir.root(), &self.settings.evidence);
        self.doubts
            .extend(evidence.damage.clone().map(|error| (Cause::Damage, error)));
        if evidence.is_missing && self.has_state && !self.is_copy {
            self.doubt(
                Cause::Outdated,
                root.join(crate::identity::FILE),
                "the file is missing",
            );
        }
        let versions = match ensemble_file::load(self.disk.as_ref(), root) {
            Ok(known) => known.versions(),
            Err(error) if error.is_damage() => {
                self.doubts.push((Cause::Damage, error));
                self.has_damaged_ensembles = true;
                self.state.ensembles = ensemble_file::Versions::default();
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        if std::mem::replace(&mut self.state.ensembles, versions) > versions && !self.is_copy {
            self.doubt(
                Cause::Outdated,
                ensemble_file::path(root),
                "the file is missing or old",
            );
        }
        Ok(())
    }

    /// The epochs in `roo.state`, or if it has none, those in Apache's files.
    fn epochs(&mut self, last: Zxid) -> Result<Epochs, StoreError> {
        let (disk, dir) = (self.disk.as_ref(), &self.dir.snapshots);
        let Some((_, stored)) = self.state.member else {
            return match epoch_file::infer(disk, dir, last) {
                Err(error) if error.is_damage() || matches!(error, StoreError::Layout { .. }) => {
                    self.doubts.push((Cause::Damage, error));
                    Ok(Epochs {
                        accepted: last.epoch(),
                        current: last.epoch(),
                    })
                }
                inferred => inferred,
            };
        };
        let mut read = |file| match epoch_file::read(disk, dir, file) {
            Err(error) if error.is_damage() || matches!(error, StoreError::Layout { .. }) => {
                self.repaired.push(error.problem());
                Ok(0)
            }
            Ok(Some(epoch)) if epoch.saturating_sub(stored.accepted) > MAX_FOREIGN_EPOCHS => {
                let path = dir.join(file.name());
                self.repaired.push(format!(
                    "{}: the epoch {epoch} is implausible",
                    path.display()
                ));
                Ok(0)
            }
            read => read.map(Option::unwrap_or_default),
        };
        let accepted = read(EpochFile::Accepted)?
            .max(stored.accepted)
            .max(last.epoch());
        let current = read(EpochFile::Current)?;
        if accepted > stored.accepted || current > stored.current {
            let what = "the epochs are ahead of roo.state: another program has used the directory, \
                        or one of these files is wrong";
            self.doubt(Cause::Outdated, dir.clone(), what);
        }
        let current = stored
            .current
            .max(if current <= accepted { current } else { 0 });
        Ok(Epochs { accepted, current }.reaching(last))
    }

    /// Changes the files. `roo.state` says that the server is recovering before anything is given
    /// up, and raises the durable mark only when everything is synced.
    fn finish(self, scan: &mut Scan) -> Result<(Store, OpenReport), StoreError> {
        let (disk, dir, settings) = (self.disk.as_ref(), self.dir, self.settings);
        let (last, is_own) = (scan.replayed.last, self.has_state && !self.is_copy);
        refuse_endless_repairs(&self.state.health, dir.root(), settings.now)?;
        let mut store = Store::new(
            self.disk,
            dir,
            settings.log,
            settings.max_payload,
            self.state,
            last,
        );
        let is_damaged =
            scan.loss.is_some() || !scan.rejected.is_empty() || self.has_damaged_ensembles;
        let salvage = || {
            salvage(
                &mut store,
                disk,
                dir,
                settings,
                scan,
                self.has_damaged_ensembles,
            )
        };
        let kept = is_damaged.then(salvage).transpose()?;
        let snapshot = scan.snapshot.as_ref();
        let snapshot_path = snapshot.map(|file| file.path.as_path());
        let mut sync_history = || settle(disk, &dir.logs, snapshot_path, &scan.replayed);
        // A process that was killed may have replaced `roo.ensemble` only in the page cache.
        let has_ensembles = store.state.ensembles != ensemble_file::Versions::default();
        let syncs_root = has_ensembles && !rebreak::has(Bug::UnsyncedEnsemble);
        let root = syncs_root.then_some(SyncTarget::Dir(dir.root()));
        disk.join(&mut sync_history, &mut || sync_all(disk, root))?;
        if settings.log.force_sync {
            store.state.durable_mark = last;
        }
        let epochs = store.state.member.map(|(_, epochs)| epochs);
        let store_epochs = |epochs| epoch_file::store_both(disk, &dir.snapshots, epochs);
        let written = store
            .save()
            .and_then(|()| epochs.map_or(Ok(()), store_epochs));
        match written {
            // A standalone server can still serve reads, and a member waits for space.
            Err(error) if error.is_full() && is_own => store.file.reopen(disk),
            Err(error) if error.is_full() => {}
            written => written.and_then(|()| remove_marks(disk, dir, epochs.is_some()))?,
        }
        if epochs.is_some() {
            store.ensembles = ensemble_file::load(disk, dir.root())?;
        }
        let found = list_snapshots(disk, &dir.snapshots)?.into_iter();
        let unverified = found.filter(|file| Some(file) != snapshot);
        store.unverified_snapshots = unverified.map(|file| file.path).collect();
        let (state, doubts) = (&store.state, self.doubts.iter());
        let unfinished = scan.unfinished.iter().map(|file| file.path.clone());
        let opened = OpenReport {
            snapshot: snapshot.map(|file| file.zxid),
            unfinished: unfinished.collect(),
            replayed: std::mem::take(&mut scan.replayed),
            applied: scan.applied,
            unapplied: std::mem::take(&mut scan.unapplied).into(),
            epochs: epochs.unwrap_or_default(),
            commit_mark: state.commit_mark,
            witnessed: state.witnessed.clone(),
            recovering: state.health.recovering,
            is_forced: state.is_forced,
            doubts: doubts
                .map(|(cause, error)| (*cause, error.problem()))
                .collect(),
            repaired: self.repaired,
            kept,
        };
        Ok((store, opened))
    }
}

/// Removes the files with which an operator has decided something for one start. If `initialize`
/// stayed, a member that loses its files would look new, although it has made promises.
fn remove_marks(disk: &dyn Disk, dir: &DataDir, is_member: bool) -> Result<(), StoreError> {
    if is_member {
        dir.remove_initialize(disk)?;
    }
    dir.remove_force_mark(disk)
}

/// Writes down what was found, and then gives up the files that can't be used. The predecessors of
/// the lost epochs stay until the history goes on, so that logs that are put back can be verified.
fn salvage(
    store: &mut Store,
    disk: &dyn Disk,
    dir: &DataDir,
    settings: &Settings,
    scan: &mut Scan,
    has_damaged_ensembles: bool,
) -> Result<ReplacedFiles, StoreError> {
    // The next start would take a later epoch in Apache's file for another program's work.
    if let Some((_, epochs)) = store.state.member {
        let (file, dir) = (EpochFile::Current, &dir.snapshots);
        if epoch_file::read(disk, dir, file).is_ok_and(|it| it > Some(epochs.current)) {
            epoch_file::store(disk, dir, file, epochs.current)?;
        }
    }
    store.save()?;
    let mut replaced = ReplacedFiles::new(disk, dir, Reason::Damaged, &settings.date)?;
    if has_damaged_ensembles {
        crate::small_file::remove(disk, &ensemble_file::path(dir.root()))?;
    }
    move_aside(disk, dir, settings, scan, &mut replaced)?;
    Ok(replaced)
}

/// Moves damaged snapshots, and everything after the verified history, out of the directory.
fn move_aside(
    disk: &dyn Disk,
    dir: &DataDir,
    settings: &Settings,
    scan: &mut Scan,
    replaced: &mut ReplacedFiles,
) -> Result<(), StoreError> {
    let last = scan.replayed.last;
    let is_rejected = |path: &PathBuf| scan.rejected.iter().any(|(file, _)| file.path == *path);
    let is_lost = |zxid| scan.loss.is_some() && (zxid > last || scan.snapshot.is_none());
    take_snapshots(
        disk,
        dir,
        |file| is_rejected(&file.path) || is_lost(file.zxid),
        replaced,
    )?;
    let Some(Loss { log: damaged, .. }) = &scan.loss else {
        return Ok(());
    };
    let mut moved = Vec::new();
    let mut rewritten = None;
    // Logs can overlap, so the names don't show which ones follow the last verified record.
    let mut is_later = scan.last_log.is_none() && damaged.is_some();
    for log in list_logs(disk, &dir.logs)? {
        let is_last = Some(&log.path) == scan.last_log.as_ref();
        if is_later || log.zxid > last {
            moved.push(log.path);
        } else if Some(&log.path) == damaged.as_ref() {
            let copy = dir.logs.join(format!("{TEMPORARY_PREFIX}log"));
            let mut reader = FileReader::open(disk, &log.path, settings.max_payload)?;
            copy_records(disk, &mut reader, log.zxid..=last, &copy)?;
            rewritten = Some((copy, log));
        }
        is_later |= is_last;
    }
    take_logs(disk, dir, |log| moved.contains(&log.path), replaced)?;
    if let Some((copy, LogFile { zxid, path, .. })) = rewritten {
        // Moving the file loses its valid records in a crash, so that is for a full or failing disk.
        let keep = |target: &_| copy_file(disk, &path, target);
        if replaced.logs.keep(disk, &log_name(zxid), keep).is_err() {
            replaced.logs.take(disk, &dir.logs, &path)?;
        }
        disk.rename(&copy, &path).at("rename", &copy)?;
        moved.push(path);
    }
    scan.replayed.files.retain(|path| !moved.contains(path));
    scan.replayed.warnings.retain(|warning| match warning {
        LogWarning::Torn(tail) => !moved.contains(&tail.file),
        LogWarning::EmptyLastFile(path) => !moved.contains(path),
    });
    Ok(())
}

#[cfg(test)]
mod tests;
