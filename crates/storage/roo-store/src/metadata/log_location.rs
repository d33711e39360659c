//! Checks that the snapshots and the logs belong together, and that neither directory is missing. A log
//! disk that isn't mounted would otherwise look like an empty log (ADR 0025).
//!
//! `roo.meta` says where the logs were. A separate log directory has the file `roo.pair`, with a random
//! number that `roo.meta` has, too. It's inside `version-2`, which may be a mount point.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use roo_proto::ids::Zxid;

use super::epoch_file::EpochFile;
use super::meta_file::{self, Meta};
use super::state_file;
use super::syntax::{self, FORMAT, Fields, staged_path};
use crate::data_dir::{DataDir, LOCK_FILE, VERSION_DIR};
use crate::disk::{Disk, OpenMode, small_file};
use crate::error::{IoContext, StoreError};
use crate::file_name::{LogFile, list_logs, list_snapshots};
use crate::log::reader::last_zxid;

/// The name of the file in a separate log directory.
pub const PAIR_FILE: &str = "roo.pair";
const IF_GONE: &str = "If the files are gone for good, run `roo recover zoo.cfg`; for a member of an ensemble, \
                       add --rejoin";
/// The bits of a pair id that stay when the logs move, so that a server knows its former directories.
const OWNER_BITS: u64 = u64::MAX << 32;

/// The pair id for the log directory that succeeds the one with the id `previous`.
pub(crate) const fn next_pair_id(previous: u64, random: u64) -> u64 {
    previous & OWNER_BITS | random & !OWNER_BITS
}

/// Where the logs are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LogLocation {
    InDataDir,
    /// Not recorded yet, because [`PAIR_FILE`] must be written first.
    Pending,
    /// In the given directory, whose [`PAIR_FILE`] has the pair id.
    At(PathBuf),
}

impl LogLocation {
    pub(crate) fn parse(text: &str) -> Self {
        match text {
            "here" => Self::InDataDir,
            "pending" => Self::Pending,
            path => Self::At(path.into()),
        }
    }
}

impl fmt::Display for LogLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InDataDir => f.write_str("here"),
            Self::Pending => f.write_str("pending"),
            Self::At(path) => path.display().fmt(f),
        }
    }
}

/// What the two directories hold.
pub(crate) struct Layout {
    /// `dataDir`.
    data_root: PathBuf,
    /// `dataLogDir`, which may be `dataDir`.
    log_root: PathBuf,
    /// Where the configuration puts the logs; never `Pending`.
    pub(crate) location: LogLocation,
    /// The number in [`PAIR_FILE`], or its damage.
    pub(crate) pair_id: Result<Option<u64>, StoreError>,
    has_snapshots: bool,
    /// The highest zxid in the name of a log.
    pub(crate) newest_log: Option<Zxid>,
    /// The highest zxid in the name of a log or snapshot.
    pub(crate) newest: Option<Zxid>,
    /// The log directory of the last start, if it holds newer logs than the current one.
    newer_log_dir: Option<PathBuf>,
}

impl Layout {
    pub(crate) fn read(
        disk: &dyn Disk,
        dir: &DataDir,
        meta: Option<&Meta>,
    ) -> Result<Self, StoreError> {
        // Compare `version-2` itself, not its parent: it may be a symbolic link.
        let resolve = |dir: &Path| disk.canonical(dir).at("resolve", dir);
        let (location, pair_id) = match resolve(&dir.logs)? {
            logs if logs == resolve(&dir.snapshots)? => (LogLocation::InDataDir, Ok(None)),
            logs => (
                LogLocation::At(logs),
                StoreError::keep_damage(read_pair_id(disk, &dir.logs))?,
            ),
        };
        let mut snapshots = list_snapshots(disk, &dir.snapshots)?;
        snapshots.retain(|file| !file.temporary);
        let logs = list_logs(disk, &dir.logs)?;
        let zxids = snapshots.iter().map(|file| file.zxid);
        let previous_dir = match meta.map(|it| &it.logs).filter(|it| **it != location) {
            Some(LogLocation::At(path)) => Some(path),
            Some(LogLocation::InDataDir) => Some(&dir.snapshots),
            Some(LogLocation::Pending) | None => None,
        };
        let left_behind = previous_dir.filter(|path| {
            // Ignore a directory that is gone or unreadable.
            let previous_logs = list_logs(disk, path).unwrap_or_default();
            is_newer(disk, previous_logs.last(), logs.last())
        });
        Ok(Self {
            data_root: dir.root().to_owned(),
            log_root: dir.logs.parent().unwrap_or(&dir.logs).to_owned(),
            location,
            pair_id,
            has_snapshots: !snapshots.is_empty(),
            newest_log: logs.last().map(|file| file.zxid),
            newest: zxids.chain(logs.iter().map(|file| file.zxid)).max(),
            newer_log_dir: left_behind.cloned(),
        })
    }

    /// Whether this is the log directory that `meta` names.
    pub(crate) fn matches(&self, meta: &Meta) -> bool {
        let is_paired = matches!(self.pair_id, Ok(Some(id)) if id == meta.pair_id);
        meta.logs == self.location && (is_paired || self.location == LogLocation::InDataDir)
    }

    /// Whether this is the best log directory that the server can still use: it's empty or one that
    /// the server has used before, and the directory of the last start has no newer logs.
    pub(crate) fn is_best_available(&self, meta: &Meta) -> bool {
        let is_former =
            matches!(self.pair_id, Ok(Some(id)) if (id ^ meta.pair_id) & OWNER_BITS == 0);
        self.newer_log_dir.is_none() && (self.newest_log.is_none() || is_former)
    }

    /// Fails if a directory looks unmounted, outdated or like another server's, so that a start would lose
    /// changes.
    // Compat: C-110 in differences.md: Apache's server treats an empty log directory as a log
    // without records.
    pub(crate) fn check(&self, meta: Option<&Meta>, is_live_copy: bool) -> Result<(), StoreError> {
        let pair_id = self
            .pair_id
            .clone()
            .ok()
            .flatten()
            .filter(|_| self.newest_log.is_some());
        let Some(meta) = meta else {
            return match pair_id {
                Some(_) if !self.has_snapshots => Err(unmounted(
                    ("snapshots", &self.data_root),
                    ("logs", &self.log_root),
                )),
                _ => Ok(()),
            };
        };
        let previous_dir = match &meta.logs {
            _ if self.matches(meta) => return Ok(()),
            LogLocation::Pending => return Ok(()),
            LogLocation::InDataDir => &self.data_root,
            LogLocation::At(path) => path,
        };
        // Ignore newer logs if this is a copy of a running server: they may be the original's, on
        // the same machine.
        let lacks_logs =
            self.newest_log.is_none() || (self.newer_log_dir.is_some() && !is_live_copy);
        // Without a snapshot, the directory is new or emptied, and can't serve outdated data. If there are
        // logs, `roo.state` shows whether they are complete.
        if self.has_snapshots && lacks_logs {
            if meta.logs == self.location {
                return Err(unmounted(
                    ("logs", &self.log_root),
                    ("snapshots", &self.data_root),
                ));
            }
            let old = self
                .newer_log_dir
                .as_ref()
                .unwrap_or(previous_dir)
                .display();
            return Err(StoreError::layout(
                &self.log_root,
                format!("the newest logs of this server are missing; it had them in {old}"),
                format!("move the log.* files from there, or correct dataLogDir. {IF_GONE}"),
            ));
        }
        // The same pair id at another path means that the log directory was moved as a whole.
        if pair_id.is_some_and(|id| id != meta.pair_id || meta.logs == LogLocation::InDataDir) {
            return Err(StoreError::layout(
                &self.log_root,
                "these logs are an old copy, or belong to the snapshots of another server",
                "correct dataDir and dataLogDir, or restore both from one backup; if these are the \
                 newest logs of this server, run `roo recover zoo.cfg`",
            ));
        }
        Ok(())
    }
}

fn unmounted((missing, dir): (&str, &Path), (present, other_dir): (&str, &Path)) -> StoreError {
    let other_dir = other_dir.display();
    StoreError::layout(
        dir,
        format!("the {missing} that belong to the {present} in {other_dir} are missing"),
        format!("is the disk mounted? {IF_GONE}"),
    )
}

/// Whether the log `previous` is newer than `current`. A copy made while a server was running has
/// the same file names, so compare the last records too.
fn is_newer(disk: &dyn Disk, previous: Option<&LogFile>, current: Option<&LogFile>) -> bool {
    match (previous, current) {
        (Some(previous), Some(current)) if previous.zxid == current.zxid => {
            last_zxid(disk, previous) > last_zxid(disk, current)
        }
        _ => previous.map(|file| file.zxid) > current.map(|file| file.zxid),
    }
}

/// Refuses the data of a member of an Apache ensemble without its logs: a new `zoo.cfg` may lack its
/// `dataLogDir`. If that happens on a majority of the servers, they elect a leader without the
/// latest changes.
///
/// Call this before [`DataDir::open`], whose lock file marks the directory as one of ours. Our own
/// servers may legitimately have no log.
///
/// # Errors
/// If the logs are missing.
// Compat: C-110 in differences.md: Apache's server starts from its last snapshot if the logs are
// missing.
pub fn require_apaches_logs(
    disk: &dyn Disk,
    data_dir: &Path,
    data_log_dir: &Path,
) -> Result<(), StoreError> {
    let is_missing = |path: PathBuf| {
        let opened = disk.open(&path, OpenMode::Read);
        opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    };
    let files = data_dir.join(VERSION_DIR);
    let metadata = [data_dir.join(meta_file::NAME), files.join(state_file::NAME)];
    let own_files = metadata.into_iter().flat_map(|it| [staged_path(&it), it]);
    let is_ours = !own_files.chain([data_dir.join(LOCK_FILE)]).all(is_missing);
    if is_ours || is_missing(files.join(EpochFile::Current.name())) {
        return Ok(());
    }
    // `DataDir::open` reports unreadable directories, and logs in the wrong one.
    let has_snapshots = list_snapshots(disk, &files).is_ok_and(|files| !files.is_empty());
    let has_no_logs = |dir: &Path| match list_logs(disk, dir) {
        Ok(logs) => logs.is_empty(),
        Err(error) => error.is_missing(),
    };
    if has_snapshots && has_no_logs(&files) && has_no_logs(&data_log_dir.join(VERSION_DIR)) {
        return Err(StoreError::layout(
            data_log_dir,
            "Apache's server left snapshots, but its logs with the latest changes aren't here",
            "set dataLogDir as in its zoo.cfg, and check that the disk is mounted. If the logs \
                 are gone for good, or nothing was ever written to the ensemble, run `roo recover \
                 zoo.cfg --rejoin`",
        ));
    }
    Ok(())
}

pub(crate) fn read_pair_id(disk: &dyn Disk, logs: &Path) -> Result<Option<u64>, StoreError> {
    let path = logs.join(PAIR_FILE);
    let bytes = syntax::reader(disk)(&path)?;
    let decode = |bytes: Vec<u8>| Fields::decode(&bytes, &path, 0, |it| it.number("pair"));
    bytes.map(decode).transpose()
}

/// Durably writes [`PAIR_FILE`], unless it already has this content.
pub(crate) fn write_pair_id(disk: &dyn Disk, logs: &Path, id: u64) -> Result<(), StoreError> {
    let path = logs.join(PAIR_FILE);
    let content = small_file::with_checksum(&format!("format={FORMAT}\npair={id:016x}\n"));
    if syntax::reader(disk)(&path).is_ok_and(|it| it.as_ref() == Some(&content)) {
        return Ok(());
    }
    small_file::replace(disk, &path, &content)
}
