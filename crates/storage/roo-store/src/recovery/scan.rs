//! Reads a starting server's *history* (a snapshot and the log records after it) as far as it can
//! be verified. Changes nothing on disk.
//!
//! Two facts in the file `roo.state` reveal missing records: the *durable mark*, the zxid up to
//! which the log was synced, and each epoch's *predecessor*, the last zxid before it. A *live copy*
//! is a directory that may have been copied while a server was writing to it.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use roo_proto::ids::Zxid;

use super::{Loader, ReplayReport, Settings, first_record, snapshots, undecodable};
use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::error::{REPAIR, StoreError};
use crate::file_name::{SnapshotFile, list_logs};
use crate::history::HistoryRecord;
use crate::injected_bugs::{self, Bug};
use crate::log::reader::{LogReader, LogWarning, Record, last_zxid};
use crate::metadata::predecessors::{Continuity, Predecessors};

/// What `roo.state` says about the logs.
pub(super) struct ExpectedLogs {
    /// The zxid up to which the log was synced; `None` if that is unknown.
    pub(super) durable_mark: Option<Zxid>,
    /// The zxid up to which the log is known to be committed. Later records stay unapplied, because
    /// a leader may still truncate them; `None` applies all.
    pub(super) commit_mark: Option<Zxid>,
    /// The last zxid before each epoch.
    pub(super) predecessors: Predecessors,
    /// Whether the server is and was a member of an ensemble.
    pub(super) is_member: bool,
    /// See [`super::is_live_copy`].
    pub(super) is_live_copy: bool,
    /// An epoch that begins at or before this zxid must have an entry in `predecessors`; otherwise
    /// the history is reported as unverified.
    pub(super) predecessors_required_upto: Zxid,
}

/// Evidence that the end of the history has been lost.
pub(super) struct Loss {
    pub(super) error: StoreError,
    /// The history is known to have reached this zxid.
    pub(super) reached: Zxid,
    /// The log in which the valid records are followed by damaged or unfinished ones, if any.
    pub(super) log: Option<PathBuf>,
    /// Whether the replay stopped at a record that a leader had removed from the history, which
    /// means that the log is a copy from before that truncation.
    pub(super) is_truncated: bool,
}

/// What the files contain.
#[derive(Default)]
pub(super) struct Scan {
    pub(super) snapshot: Option<SnapshotFile>,
    /// The damaged snapshots that were tried before `snapshot`, each with its error.
    pub(super) rejected: Vec<(SnapshotFile, StoreError)>,
    pub(super) unfinished: Vec<SnapshotFile>,
    pub(super) replayed: ReplayReport,
    /// The log that contains the last verified record.
    pub(super) last_log: Option<PathBuf>,
    pub(super) applied: Zxid,
    pub(super) unapplied: VecDeque<HistoryRecord>,
    pub(super) predecessors: Predecessors,
    pub(super) loss: Option<Loss>,
    /// The first epoch boundary at which a gap can't be ruled out.
    pub(super) unverified: Option<StoreError>,
    /// Each epoch before which a gap can't be ruled out, with the zxid that precedes it in the files.
    pub(super) unverified_predecessors: Vec<(u32, Zxid)>,
    /// Whether leaders may have truncated this history.
    is_truncatable: bool,
    /// See [`Loss::is_truncated`].
    is_truncated: bool,
    predecessors_required_upto: Zxid,
}

/// Loads the newest usable snapshot into `loader`, and replays the logs until they end or are
/// damaged. Damage is reported in the result.
///
/// # Errors
/// If something other than damage prevents reading, such as a missing key or permission.
pub(super) fn scan(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    settings: &Settings,
    expected: ExpectedLogs,
    loader: &mut dyn Loader,
) -> Result<Scan, StoreError> {
    let listing = snapshots(disk.as_ref(), &dir.snapshots)?;
    let mut scan = Scan {
        predecessors: expected.predecessors.clone(),
        is_truncatable: expected.is_member,
        predecessors_required_upto: expected.predecessors_required_upto,
        ..Scan::default()
    };
    let consistent_at = scan.load_snapshot(disk.as_ref(), &listing.candidates, loader)?;
    scan.unfinished.clone_from(&listing.unfinished);
    // Apache's snapshots may contain parts of later transactions. Stopping before `consistent_at`
    // would leave an inconsistent tree.
    let apply_upto = expected.commit_mark.map(|mark| mark.max(consistent_at));
    let failure = if scan.snapshot.is_some() || scan.begins_empty(disk.as_ref(), dir, settings)? {
        let reader = LogReader::after(
            Arc::clone(disk),
            &dir.logs,
            scan.applied,
            settings.max_payload,
        )?;
        let ignores_mark = injected_bugs::has(Bug::RefusedReordering);
        // In a live copy, the newest log may have an unfinished write at any position.
        let synced = expected
            .is_live_copy
            .then_some(Zxid::ZERO)
            .or(expected.durable_mark);
        let mut reader = reader.synced_up_to(synced.filter(|_| !ignores_mark));
        let failure = scan.replay(
            &mut reader,
            apply_upto,
            settings.max_unapplied_bytes,
            loader,
        )?;
        scan.replayed.files = reader.opened().to_vec();
        scan.replayed.warnings = reader.warnings().to_vec();
        failure
    } else {
        Some(scan.missing_snapshot(dir))
    };
    let last = scan.replayed.last;
    let log = failure.as_ref().map(|error| error.path().to_owned());
    let mark = expected
        .durable_mark
        .filter(|_| !injected_bugs::has(Bug::NoDurableMark));
    // A log that was cut at a record boundary looks intact; only the durable mark reveals the loss.
    let mut reached = mark.unwrap_or_default();
    if failure.is_some() {
        let newest = list_logs(disk.as_ref(), &dir.logs)?.pop().map(|log| {
            // If the durable mark is lost or older than the newest log, any record in that log may
            // have been acknowledged. Ignoring them would understate what this server has lost.
            let last = (mark < Some(log.zxid)).then(|| last_zxid(disk.as_ref(), &log));
            last.flatten().unwrap_or(log.zxid)
        });
        reached = reached.max(last.next()).max(newest.unwrap_or_default());
    }
    // A damaged snapshot is harmless if an older one and the log cover it. If no snapshot is
    // usable, the logs alone aren't enough: the history may not have begun with an empty state.
    let is_needed =
        |(file, _): &&(SnapshotFile, StoreError)| file.zxid > last || scan.snapshot.is_none();
    let unusable = scan
        .rejected
        .iter()
        .find(is_needed)
        .map(|(file, error)| (file.zxid, error.clone()));
    let unusable = unusable.or_else(|| listing.find_proof_of_loss(last));
    reached = reached.max(unusable.as_ref().map_or(last, |(zxid, _)| *zxid));
    let is_truncated = scan.is_truncated && unusable.is_none();
    let error = unusable.map(|(_, error)| error).or(failure);
    let error = error.or_else(|| (reached > last).then(|| scan.short_log_error(dir, reached)));
    let log = log.or_else(|| scan.torn_log());
    scan.loss = error.map(|error| Loss {
        error,
        reached,
        log,
        is_truncated,
    });
    Ok(scan)
}

fn gap_error(record: &Record<'_>, what: String) -> StoreError {
    StoreError::gap(record.file, record.offset, what)
}

impl Scan {
    /// Loads the newest usable snapshot. Returns the zxid at which its state is consistent.
    fn load_snapshot(
        &mut self,
        disk: &dyn Disk,
        candidates: &[SnapshotFile],
        loader: &mut dyn Loader,
    ) -> Result<Zxid, StoreError> {
        for file in candidates {
            let loaded = match self.truncated_record_error(file.zxid, &file.path, 0) {
                Some(error) => Err(error),
                None => loader.load_snapshot(disk, file),
            };
            match loaded {
                Ok(consistent_at) => {
                    (self.applied, self.replayed.last) = (file.zxid, file.zxid);
                    self.snapshot = Some(file.clone());
                    return Ok(consistent_at);
                }
                Err(error) if error.is_damage() => self.rejected.push((file.clone(), error)),
                Err(error) => return Err(error),
            }
        }
        Ok(Zxid::ZERO)
    }

    /// Returns an error if `zxid` is a change that a leader has truncated from the history. Loading
    /// it from an old copy of its file would make this server diverge from the others.
    fn truncated_record_error(&self, zxid: Zxid, file: &Path, offset: u64) -> Option<StoreError> {
        (self.is_truncatable && self.predecessors.excludes(zxid)).then(|| {
            let what =
                format!("record {zxid} was removed from the history: the file is an old copy");
            StoreError::corrupt(file, offset, what, REPAIR)
        })
    }

    /// Whether the logs, if any, begin with the first transaction.
    // Compat: C-231 in differences.md: Apache's servers before 3.5 wrote no snapshot at the first
    // start.
    fn begins_empty(
        &self,
        disk: &dyn Disk,
        dir: &DataDir,
        settings: &Settings,
    ) -> Result<bool, StoreError> {
        match first_record(disk, &dir.logs, settings.max_payload) {
            Ok(first) => Ok(first.is_none_or(|first| first == Zxid(1))
                || (settings.trust_empty && self.rejected.is_empty())),
            // Let the replay run into the damage, so that it isn't misreported as a missing
            // snapshot.
            Err(error) if error.is_damage() => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Replays records up to the end of the log or the first damage, and returns that damage.
    /// Records after `apply_upto` are queued in `unapplied`; when the queue exceeds
    /// `max_unapplied_bytes`, its oldest records are applied anyway.
    fn replay(
        &mut self,
        reader: &mut LogReader,
        apply_upto: Option<Zxid>,
        max_unapplied_bytes: usize,
        loader: &mut dyn Loader,
    ) -> Result<Option<StoreError>, StoreError> {
        let mut unapplied_bytes = 0;
        loop {
            let record = match reader.next_record() {
                Ok(Some(record)) => record,
                Ok(None) => return Ok(None),
                Err(error) if error.is_damage() => return Ok(Some(error)),
                Err(error) => return Err(error),
            };
            let truncated = self.truncated_record_error(record.zxid, record.file, record.offset);
            self.is_truncated = truncated.is_some();
            if let Some(error) = truncated.or_else(|| self.gap_before(&record)) {
                return Ok(Some(error));
            }
            // Apache's server logs a request that it couldn't decode under the previous zxid. Apply
            // such a record at once, so that `unapplied` never has two records with one zxid.
            let is_repeated = record.zxid == self.replayed.last;
            self.replayed.last = record.zxid;
            self.replayed.records += 1;
            self.replayed.bytes += record.payload.len() as u64;
            if self.last_log.as_deref().map(Path::as_os_str) != Some(record.file.as_os_str()) {
                self.last_log = Some(record.file.to_owned());
            }
            let is_committed = apply_upto.is_none_or(|upto| record.zxid <= upto);
            let must_apply = is_committed || is_repeated || record.zxid.counter() == 0;
            unapplied_bytes += if must_apply { 0 } else { record.payload.len() };
            while (must_apply || unapplied_bytes > max_unapplied_bytes)
                && let Some((zxid, payload)) = self.unapplied.pop_front()
            {
                unapplied_bytes -= payload.len();
                loader
                    .apply(zxid, &payload)
                    .map_err(|what| undecodable(&record, &format!("record {zxid}: {what}")))?;
                self.applied = zxid;
            }
            if must_apply {
                loader
                    .apply(record.zxid, record.payload)
                    .map_err(|what| undecodable(&record, &what.to_string()))?;
                self.applied = record.zxid;
            } else {
                self.unapplied
                    .push_back((record.zxid, record.payload.to_vec()));
            }
        }
    }

    /// Returns an error if records are missing before `record`. Records the predecessor of an epoch
    /// that isn't in the table yet.
    fn gap_before(&mut self, record: &Record<'_>) -> Option<StoreError> {
        let (before, zxid) = (self.replayed.last, record.zxid);
        let missing = match self.predecessors.check(before, zxid) {
            Continuity::Complete => return None,
            Continuity::Gap(predecessor) => predecessor,
            // The table should have this epoch but doesn't, so the end of the previous epoch could
            // be missing unnoticed.
            Continuity::Unknown
                if zxid <= self.predecessors_required_upto
                    && before.epoch() < zxid.epoch()
                    && zxid != Zxid::new(1, 1) =>
            {
                let what = format!("roo.state no longer shows whether {zxid} follows {before}");
                self.unverified
                    .get_or_insert(StoreError::layout(record.file, what, REPAIR));
                self.unverified_predecessors.push((zxid.epoch(), before));
                return None;
            }
            continuity @ (Continuity::Unknown | Continuity::Forgotten) => {
                // Another program, such as Apache's server, may have continued from a snapshot that
                // was ahead of its log. If that snapshot is damaged, replaying across it would skip
                // changes.
                let mut skipped = self.rejected.iter().map(|(file, _)| file.zxid);
                let skipped = skipped.find(|it| before < *it && *it < zxid && it.counter() > 0);
                if skipped.is_none() && continuity == Continuity::Unknown {
                    self.predecessors.insert(zxid.epoch(), before);
                }
                skipped?
            }
        };
        let what = format!(
            "record {zxid} follows {before}, but the history goes on to {missing}: changes are missing"
        );
        Some(gap_error(record, what))
    }

    fn missing_snapshot(&self, dir: &DataDir) -> StoreError {
        let cut = self.unfinished.iter().find(|file| !file.temporary);
        let what = cut.map_or_else(
            || "there is no snapshot, but there are log records".into(),
            |file| {
                format!(
                    "there is no complete snapshot, but there are log records; {} is truncated",
                    file.path.display()
                )
            },
        );
        let advice = format!(
            "put the missing snapshot back; if there never was one, start once with \
             snapshot.trust.empty=true; otherwise: {REPAIR}"
        );
        StoreError::layout(&dir.snapshots, what, advice)
    }

    fn short_log_error(&self, dir: &DataDir, reached: Zxid) -> StoreError {
        let last = self.replayed.last;
        StoreError::layout(
            self.replayed.files.last().unwrap_or(&dir.logs),
            format!(
                "the log ends with {last}, but it was synced up to {reached}: changes are missing"
            ),
            format!(
                "is the disk mounted? If a log was moved, renamed or compressed, put it back; otherwise: {REPAIR}"
            ),
        )
    }

    /// The newest log, if it ends in an unfinished record.
    fn torn_log(&self) -> Option<PathBuf> {
        match self.replayed.warnings.last()? {
            LogWarning::Torn(tail) if Some(&tail.file) == self.replayed.files.last() => {
                Some(tail.file.clone())
            }
            LogWarning::Torn(_) | LogWarning::EmptyLastFile(_) => None,
        }
    }
}
