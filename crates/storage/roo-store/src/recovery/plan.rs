//! The first step of a start: reads the metadata files, and decides what they prove. Nothing is written
//! until [`super::open()`] has also verified the history.

use std::path::PathBuf;

use roo_proto::ids::{ServerId, WallTime};
use roo_proto::recovery::Cause;

use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::epoch_file::{self, EpochFile};
use crate::error::{IoContext, REPAIR, StoreError};
use crate::health::MAX_FINDINGS;
use crate::log_location::{Layout, LogLocation, next_pair_id};
use crate::meta::{self, ClusterRecord, Meta};
use crate::metadata_file;
use crate::state_file::{self, StoredState};

/// The inputs of a plan that don't come from the disk.
#[derive(Clone, Copy, Debug)]
pub struct PlanInputs {
    /// This server's id; `None` for a standalone server.
    pub member: Option<ServerId>,
    /// Random numbers for a new cluster id and a new pair id.
    pub random: [u64; 2],
    pub now: WallTime,
    /// Whether an operator has accepted that changes may be lost.
    pub is_forced: bool,
}

/// A file's content and path, `None` if it's missing, or its damage.
type Found<T> = Result<Option<(T, PathBuf)>, StoreError>;

fn intact<T>(found: &Found<T>) -> Option<&(T, PathBuf)> {
    found.as_ref().ok()?.as_ref()
}

/// Everything that a plan needs from the disk.
struct Files {
    meta: Found<Meta>,
    state: Found<StoredState>,
    /// The [`Disk::file_id`] that `roo.state` has now, if it's intact.
    state_id: Option<String>,
    /// The [`Disk::file_id`] that `version-2` has now.
    dir_id: String,
    layout: Layout,
    has_epoch_files: bool,
    /// See [`DataDir::was_used`].
    was_used: bool,
}

impl Files {
    fn read(disk: &dyn Disk, dir: &DataDir) -> Result<Self, StoreError> {
        let read_file = metadata_file::reader(disk);
        let meta = StoreError::keep_damage(Meta::find(&read_file, dir.root()))?;
        let state = StoreError::keep_damage(StoredState::find(&read_file, &dir.snapshots))?;
        let file_id = |path: &PathBuf| disk.file_id(path).at("examine", path);
        let exists = |file| !matches!(epoch_file::read(disk, &dir.snapshots, file), Ok(None));
        Ok(Self {
            state_id: intact(&state).map(|(_, path)| file_id(path)).transpose()?,
            dir_id: file_id(&dir.snapshots)?,
            layout: Layout::read(disk, dir, intact(&meta).map(|(meta, _)| meta))?,
            has_epoch_files: exists(EpochFile::Accepted) || exists(EpochFile::Current),
            was_used: dir.was_used(disk),
            meta,
            state,
        })
    }

    fn meta(&self) -> Option<&Meta> {
        intact(&self.meta).map(|(meta, _)| meta)
    }

    fn state(&self) -> Option<&StoredState> {
        intact(&self.state).map(|(state, _)| state)
    }

    /// Whether `roo.state` should exist. A damaged `roo.meta` may have said so.
    fn had_state(&self) -> bool {
        self.meta().map_or(self.meta.is_err(), |it| it.has_state)
    }

    fn has_moved(&self) -> bool {
        self.meta().is_some_and(|it| it.file_id != self.dir_id)
    }

    /// Whether the history was copied here, and so may be old.
    fn is_copy(&self, member: Option<ServerId>) -> bool {
        match (&self.state, self.layout.newest) {
            (Ok(Some((state, _))), _) => {
                let ids = state.member.map(|(id, _)| id).zip(member);
                self.state_id.as_ref() != Some(&state.file_id)
                    || ids.is_some_and(|(before, now)| before != now)
            }
            // A backup may consist of logs and snapshots alone. The only server that leaves nothing else is
            // Apache's when it's standalone, and that has no epochs.
            (Ok(None), Some(newest)) => {
                let had_more = self.had_state() || (self.meta().is_none() && newest.epoch() > 0);
                self.has_moved() || (had_more && !self.has_epoch_files)
            }
            (Ok(None), None) | (Err(_), _) => false,
        }
    }

    /// The newer of the two copies. A copied `roo.state` may be another server's, whose generations
    /// can't be compared with those in `roo.meta`.
    fn cluster(&self, is_copy: bool) -> Option<&ClusterRecord> {
        let in_meta = self.meta().map(|it| &it.cluster);
        let in_state = self.state().and_then(|it| it.cluster.as_ref());
        let is_newer = |state: &&ClusterRecord| {
            in_meta.is_none_or(|meta| !is_copy && state.generation > meta.generation)
        };
        in_state.filter(is_newer).or(in_meta)
    }
}

/// What a start has concluded from the metadata files.
#[derive(Debug)]
pub struct StartPlan {
    /// The next content of `roo.meta`. The caller may change its cluster record.
    pub meta: Meta,
    /// Whether the history is a copy, or comes from another server.
    pub is_copy: bool,
    /// Whether a RooKeeper server has used the directory, according to `roo.meta`.
    pub had_state: bool,
    /// Whether the server may belong to an ensemble that neither file records.
    pub has_lost_membership: bool,
    /// See [`PlanInputs::is_forced`].
    pub is_forced: bool,
    /// The caller sets this to remove the dynamic configuration in `dataDir`.
    pub forgets_dynamic_config: bool,
    /// Why a member's log directory isn't the one that it last used. This ends the start, unless the caller
    /// calls [`Self::give_up_logs`].
    pub lost_logs: Option<StoreError>,
    /// Whether [`Self::give_up_logs`] has cleared [`Self::lost_logs`].
    pub(super) gives_up_logs: bool,
    /// A random number, for a former member that continues its last epoch as a standalone server.
    pub(super) epoch_token: u64,
    /// The content of `roo.state`, if it's intact.
    pub(super) state: Option<StoredState>,
    /// Whether a copy of `roo.state` is in the original directory, where the logs may be newer.
    pub(super) is_state_replaced: bool,
    /// Where the logs are now.
    pub(super) logs: LogLocation,
    /// The metadata files that were read.
    pub(super) paths: Vec<PathBuf>,
    /// The reasons not to trust the files.
    pub(super) recovery_reasons: Vec<(Cause, StoreError)>,
    /// Descriptions of damage that lost no data, because other files had the same information.
    pub(super) repaired: Vec<String>,
}

impl StartPlan {
    /// Reads the metadata files of a directory. Changes nothing.
    ///
    /// # Errors
    /// If a file is inaccessible, or `dataDir` and `dataLogDir` don't belong together.
    pub fn read(disk: &dyn Disk, dir: &DataDir, inputs: PlanInputs) -> Result<Self, StoreError> {
        Self::decide(&Files::read(disk, dir)?, dir, inputs)
    }

    fn decide(files: &Files, dir: &DataDir, inputs: PlanInputs) -> Result<Self, StoreError> {
        let is_copy = files.is_copy(inputs.member);
        let meta = next_meta(files, is_copy, inputs);
        let has_lost_both = files.cluster(is_copy).is_none()
            && (files.meta.is_err()
                || files.state.is_err()
                || (files.was_used && files.has_epoch_files));
        // Apache's leaders name the ensemble only after they have sent the data.
        let has_lost_earlier = meta.cluster.ensembles.active.is_none()
            && files.state().is_some_and(|it| {
                it.has_incomplete_history(files.layout.newest.unwrap_or_default())
            });
        let paths = [
            intact(&files.meta).map(|it| &it.1),
            intact(&files.state).map(|it| &it.1),
        ];
        let mut plan = Self {
            meta,
            is_copy,
            had_state: files.had_state(),
            has_lost_membership: has_lost_both || has_lost_earlier,
            is_forced: inputs.is_forced,
            forgets_dynamic_config: false,
            lost_logs: None,
            gives_up_logs: false,
            epoch_token: inputs.random[0],
            state: files.state().cloned(),
            is_state_replaced: is_copy
                && files.state().is_some()
                && files.had_state()
                && !files.has_moved(),
            logs: files.layout.location.clone(),
            paths: paths.into_iter().flatten().cloned().collect(),
            recovery_reasons: Vec::new(),
            repaired: Vec::new(),
        };
        plan.note_damage(files, dir);
        // A damaged file can't show which directories belong together. Refusing to start would keep a
        // member from repairing itself.
        if files.meta.is_ok()
            && let Err(error) = files
                .layout
                .check(files.meta(), plan.is_live_copy() && files.has_moved())
        {
            if let Some(before) = files.meta()
                && files.layout.is_best_available(before)
                && inputs.member.is_some()
                && !inputs.is_forced
            {
                // The loss must remain visible until `roo.state` says that the server is recovering.
                plan.meta.logs.clone_from(&before.logs);
                plan.lost_logs = Some(error);
            } else {
                plan.refuse_unless_forced(error)?;
            }
        }
        Ok(plan)
    }

    /// Lets a member recover from [`Self::lost_logs`] like from any damage.
    ///
    /// Call this only if a quorum without this server is intact. That quorum has every committed write, and
    /// nothing else can prove that: the marks in `roo.state` may lag behind the lost logs by any amount.
    pub fn give_up_logs(&mut self) {
        if let Some(error) = self.lost_logs.take() {
            self.recovery_reasons.push((Cause::Damage, error));
            self.gives_up_logs = true;
        }
    }

    fn note_damage(&mut self, files: &Files, dir: &DataDir) {
        let missing = |path: PathBuf, what| StoreError::layout(&path, what, REPAIR);
        let state_damage = match &files.state {
            Err(error) => Some(error.clone()),
            // An operator may have emptied the directory on purpose, which isn't damage.
            Ok(None) if self.had_state && !self.is_copy && files.layout.newest.is_some() => {
                Some(missing(
                    dir.snapshots.join(state_file::NAME),
                    "the file is missing, so the logs can't be verified",
                ))
            }
            Ok(_) => None,
        };
        self.recovery_reasons
            .extend(state_damage.map(|error| (Cause::Damage, error)));
        let meta_damage = match &files.meta {
            Err(error) => Some(error.clone()),
            // The first start writes both files at the same time, and may have been interrupted.
            Ok(None) if !self.is_copy && files.was_used && files.state().is_some() => {
                Some(missing(dir.root().join(meta::NAME), "the file is missing"))
            }
            Ok(_) => None,
        };
        for error in meta_damage
            .into_iter()
            .chain(files.layout.pair_id.clone().err())
        {
            if files.cluster(self.is_copy).is_some() {
                self.repaired.push(error.problem());
            } else {
                self.recovery_reasons.push((Cause::Damage, error));
            }
        }
    }

    /// Ends the start with `error`. A forced start goes on, and lists it among its recovery reasons.
    ///
    /// # Errors
    /// Unless the start is forced.
    pub fn refuse_unless_forced(&mut self, error: StoreError) -> Result<(), StoreError> {
        if !self.is_forced {
            return Err(error);
        }
        self.recovery_reasons.push((Cause::Outdated, error));
        Ok(())
    }

    /// Makes a forced start only override refusals, including that of a failing disk: a member that
    /// can't prove its files is still recovering afterwards.
    pub fn keep_recovering(&mut self) {
        if std::mem::take(&mut self.is_forced)
            && let Some(state) = &mut self.state
        {
            let findings = &mut state.health.findings;
            findings.drain(..findings.len().saturating_sub(MAX_FINDINGS / 2));
        }
    }

    /// Whether the files may have been copied one by one while a server was writing them.
    pub(super) fn is_live_copy(&self) -> bool {
        self.is_copy && !self.state.as_ref().is_some_and(|it| it.is_closed)
    }

    /// Whether the directory is a copy with which no server has joined an ensemble yet.
    #[must_use]
    pub fn is_unused_copy(&self) -> bool {
        let recovering = self.state.as_ref().and_then(|it| it.health.recovering);
        self.is_copy || recovering.is_some_and(|it| it.cause == Cause::Copy)
    }
}

fn next_meta(files: &Files, is_copy: bool, inputs: PlanInputs) -> Meta {
    let (layout, dir_id) = (&files.layout, || files.dir_id.clone());
    let new = || Meta::new(inputs.random, inputs.now, dir_id(), layout.newest);
    let mut meta = files.meta().cloned().unwrap_or_else(new);
    meta.record_location(dir_id(), layout.newest, inputs.now.0);
    if let Some(cluster) = files.cluster(is_copy) {
        meta.cluster.clone_from(cluster);
    }
    meta.cluster.generation = meta.cluster.generation.saturating_add(1);
    meta.cluster.was_member |= inputs.member.is_some();
    // The original of a standalone server may still be running. A server only writes and deletes the
    // objects of its own cluster id, so a new one keeps the two apart in the backup.
    if is_copy && !meta.cluster.was_member && meta.cluster.backup.is_some() {
        meta.cluster.id.id = inputs.random[0];
    }
    // A crash may leave `roo.meta` without `roo.state`. Apache's data must not look damaged then, and any
    // other data must not look like Apache's.
    let is_apaches = matches!(files.state, Ok(None)) && !is_copy && layout.newest.is_some();
    meta.has_state = files.had_state() || !is_apaches;
    if layout.location == LogLocation::InDataDir {
        meta.logs = LogLocation::InDataDir;
    } else if !layout.matches(&meta) {
        // With a new id, the previous log directory no longer matches.
        meta.logs = LogLocation::Pending;
        meta.pair_id = next_pair_id(meta.pair_id, inputs.random[1]);
    }
    meta
}

#[cfg(test)]
mod tests;
