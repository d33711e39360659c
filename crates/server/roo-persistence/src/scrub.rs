//! The steps of a scrub, which checks the files of a running server ([`roo_store::repair::scrub`]) and repairs
//! damaged ones.
//!
//! The state in memory is still right when a file is damaged, so a repair needs no other server: it
//! rolls the log, writes a snapshot, and moves the file aside.
//!
//! Each step takes the result of the one before it, which fixes their order. Steps that read whole
//! files don't take the [`Store`], so that the server can keep writing meanwhile.
//!
//! 1. [`Scrubber::begin`]
//! 2. [`Pass::check`]
//! 3. [`Scrubber::begin_repair`], which ends the pass if the files are intact
//! 4. the caller waits for [`Repair::can_take_snapshot`], and takes a snapshot
//! 5. [`Repair::verify`]
//! 6. [`VerifiedRepair::finish`]

use std::sync::Arc;

use roo_base::java_text::file_timestamp;
use roo_proto::ids::{WallTime, Zxid};
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::SnapshotFile;
use roo_store::repair::scrub::{self, Baseline, Findings, OldFiles, ReadSnapshot};
use roo_store::replaced_files::{Reason, ReplacedFiles};
use roo_store::store::Store;
use thiserror::Error;

use crate::cleanup::{PurgePolicy, kept_upto};

/// Why a pass has ended early. The server keeps running, and tries again later.
#[derive(Debug, Error)]
pub enum ScrubAbort {
    /// The result of the pass would be meaningless.
    #[error("the server is stopping or recovering, or a leader has changed its history")]
    Interrupted,
    /// Damage was found, but the server couldn't take a snapshot, for the given reason.
    #[error("the repair needs a snapshot, but {0}")]
    NoSnapshot(&'static str),
    /// A file couldn't be read or written.
    #[error("{}", .0.problem())]
    Store(#[from] StoreError),
}

/// Begins passes and repairs, and reports the damage that they find.
#[derive(Debug, Default)]
pub struct Scrubber {
    /// The damage that was reported but isn't repaired yet, so that retries don't report it again.
    unrepaired: Option<String>,
    /// The old files for the next pass.
    pub old_files: OldFiles,
}

/// A pass that has repaired the metadata files, and has yet to read the logs and snapshots.
#[derive(Debug)]
pub struct Pass {
    baseline: Baseline,
    old_files: OldFiles,
}

/// A pass that has read the logs and snapshots.
#[derive(Debug)]
pub struct CheckedPass {
    baseline: Baseline,
    findings: Result<Findings, StoreError>,
    next_old_files: OldFiles,
}

/// A repair that has rolled the log, and needs a snapshot.
#[derive(Debug)]
pub struct Repair {
    baseline: Baseline,
    damage: Vec<StoreError>,
    rolled_at: Zxid,
}

/// A repair that has read its snapshot back.
#[derive(Debug)]
pub struct VerifiedRepair {
    repair: Repair,
    snapshot: Result<SnapshotFile, StoreError>,
}

impl Scrubber {
    /// Begins a pass: checks the metadata files, such as `roo.meta` and `roo.state`, and writes damaged
    /// ones again.
    ///
    /// # Errors
    /// If the server is recovering, or a file can't be repaired.
    pub fn begin(&mut self, store: &mut Store, now: WallTime) -> Result<Pass, ScrubAbort> {
        let baseline = store.baseline().ok_or(ScrubAbort::Interrupted)?;
        let mut problems = Vec::new();
        let repaired = store.repair_small_files(&mut problems);
        if !problems.is_empty() {
            self.report(store, &problems, now);
            if repaired.is_ok() {
                self.unrepaired = None;
                tracing::info!("the damage is repaired: the files were written again");
            }
        }
        repaired?;
        let old_files = self.old_files.clone();
        Ok(Pass {
            baseline,
            old_files,
        })
    }

    /// Reports the damage that `pass` has found, and rolls the log, so that no damaged file is
    /// still being written. Returns `None` if there is no damage.
    ///
    /// # Errors
    /// If the history has changed since the pass began, or the disk fails.
    pub fn begin_repair(
        &mut self,
        pass: CheckedPass,
        store: &mut Store,
        now: WallTime,
    ) -> Result<Option<Repair>, ScrubAbort> {
        ensure_current(store, &pass.baseline)?;
        let Findings { damage, skipped } = pass.findings?;
        if let Some(error) = skipped.first() {
            let (files, error) = (skipped.len(), error.problem());
            tracing::info!(files, %error, "scrubbing has skipped old files that no restart needs");
        }
        if damage.is_empty() {
            // Only move on now, so that a repair that fails is tried again.
            self.old_files = pass.next_old_files;
            self.unrepaired = None;
            return Ok(None);
        }
        let problems: Vec<String> = damage.iter().map(StoreError::problem).collect();
        self.report(store, &problems, now);
        store.roll()?;
        Ok(Some(Repair {
            baseline: pass.baseline,
            damage,
            rolled_at: store.last(),
        }))
    }

    /// Logs and records damage, unless an earlier pass has reported the same damage.
    fn report(&mut self, store: &mut Store, problems: &[String], now: WallTime) {
        let finding = problems.join("; ");
        if self.unrepaired.as_ref() == Some(&finding) {
            return;
        }
        tracing::error!(
            "{finding}. The data in memory is intact, and the server repairs its files from that"
        );
        if let Err(error) = store.add_finding(&finding, now) {
            tracing::warn!(%error, "cannot record the damage");
        }
        self.unrepaired = Some(finding);
    }
}

impl Pass {
    /// Reads the logs and snapshots. The next step returns any error, because a change of the history
    /// may have caused it.
    #[must_use]
    pub fn check(
        mut self,
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        read: &ReadSnapshot<'_>,
    ) -> CheckedPass {
        CheckedPass {
            findings: scrub::check(disk, dir, &self.baseline, &mut self.old_files, read),
            next_old_files: self.old_files,
            baseline: self.baseline,
        }
    }
}

impl Repair {
    /// The last zxid in the damaged files. The snapshot must contain it.
    #[must_use]
    pub const fn last_zxid(&self) -> Zxid {
        self.rolled_at
    }

    /// Whether a snapshot of the state, which ends at `applied`, can replace the damaged files. A
    /// standalone server counts as its own leader. Without a leader, the state may contain records
    /// that aren't committed.
    #[must_use]
    pub fn can_take_snapshot(&self, has_leader: bool, applied: Zxid) -> bool {
        has_leader && applied >= self.rolled_at
    }

    /// Reads the new snapshot back, because this disk has just damaged a file.
    #[must_use]
    pub fn verify(
        self,
        disk: &dyn Disk,
        snapshot: SnapshotFile,
        read: &ReadSnapshot<'_>,
    ) -> VerifiedRepair {
        VerifiedRepair {
            repair: self,
            snapshot: read(disk, &snapshot).map(|()| snapshot),
        }
    }
}

impl VerifiedRepair {
    /// Moves the damaged files aside, and returns where they are.
    ///
    /// # Errors
    /// If the history has changed since the pass began, the new snapshot is damaged, too, or the
    /// disk fails.
    pub fn finish(
        self,
        scrubber: &mut Scrubber,
        store: &mut Store,
        disk: &dyn Disk,
        dir: &DataDir,
        purge: Option<PurgePolicy>,
        now: WallTime,
    ) -> Result<ReplacedFiles, ScrubAbort> {
        ensure_current(store, &self.repair.baseline)?;
        let snapshot = self.snapshot?;
        let mut replaced = ReplacedFiles::new(disk, dir, Reason::Damaged, &file_timestamp(now))?
            .keeping(kept_upto(&store.meta().get(), purge));
        let (damage, rolled_at) = (&self.repair.damage, self.repair.rolled_at);
        store.move_damaged(damage, rolled_at, &snapshot, &mut replaced)?;
        scrubber.unrepaired = None;
        Ok(replaced)
    }
}

/// Fails if the history has been truncated or replaced since `baseline`.
fn ensure_current(store: &Store, baseline: &Baseline) -> Result<(), ScrubAbort> {
    let is_current = store.is_current(baseline);
    is_current.then_some(()).ok_or(ScrubAbort::Interrupted)
}
