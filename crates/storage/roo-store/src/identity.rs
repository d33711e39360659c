//! The file `roo.identity`: which cluster a data directory belongs to, and which directories belong
//! together. It is stored in `dataDir`, next to `myid`. If the logs are in another directory, there
//! is a second one next to them, in `version-2`, which may be a mount point. Apache's server
//! ignores the file.
//!
//! Without the file, an unmounted log disk looks like an empty log, and a copy of a directory looks
//! like the original. [`check`] distinguishes them; ADR 0025 has the reasons.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use roo_proto::ids::Zxid;

use crate::data_dir::{DataDir, LOCK_FILE, VERSION_DIR};
use crate::disk::{Disk, OpenMode};
use crate::epoch_file::{self, EpochFile};
use crate::error::{IoContext, REPAIR, StoreError};
use crate::file_name::{LogFile, list_logs, list_snapshots};
use crate::log::reader::last_zxid;
use crate::small_file;

/// The name of the file.
pub const FILE: &str = "roo.identity";
/// Maximum length of the file: a path and a few numbers.
const MAX_CONTENT: usize = 8192;
/// If the directory seems to have moved at this many starts in a row, it wasn't copied each time:
/// its file system doesn't provide a stable identity.
const MAX_MOVES: u32 = 3;
/// 2024-01-01, in ms since 1970. An earlier time means that the clock hasn't been set since boot.
const CLOCK_SET_MS: i64 = 1_704_067_200_000;

/// The content of `roo.identity`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster id: a random number that identifies the cluster whose data this directory holds.
    pub cluster_id: u64,
    /// Whether the cluster id is final, which means that all later leaders will use it. Until then,
    /// a server adopts its leader's cluster id.
    pub is_settled: bool,
    /// Whether the cluster id was chosen while the history was empty, and isn't final yet.
    pub is_original: bool,
    /// Whether the last server in this directory ran standalone, and the cluster id isn't final
    /// yet.
    pub was_standalone: bool,
    /// When a server first started in this directory, in ms since 1970. Copying the directory
    /// resets it.
    pub since_ms: i64,
    /// The highest zxid in the name of a log or snapshot that already existed at `since_ms`.
    pub newest_inherited_file: Option<Zxid>,
    /// Whether the directory has had a `roo.state`.
    pub has_state: bool,
    /// A random number that is stored both in `dataDir` and next to the logs, to show that the two
    /// belong together. It changes when the logs move, so that the old log directory no longer
    /// matches.
    pair_id: u64,
    logs: LogLocation,
    /// The [`Disk::file_id`] of the snapshot directory at the last start. A copy has a different
    /// one.
    file_id: String,
    /// At how many consecutive starts `file_id` has changed; at most [`MAX_MOVES`].
    moves: u32,
}

/// Where the logs are.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LogLocation {
    /// In `dataDir`.
    InDataDir,
    /// In a separate directory, whose `roo.identity` may not have been written yet.
    Pending,
    /// In the given directory, whose `roo.identity` has the same pair id.
    At(PathBuf),
}

/// What `roo.identity` showed before this start updated it. Recovery uses it to tell a lost
/// `roo.state` from one that never existed.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// Whether `roo.identity` is missing from `dataDir`.
    pub is_missing: bool,
    /// The error, if `roo.identity` in `dataDir` or next to the logs is damaged.
    pub damage: Option<StoreError>,
    /// The directory isn't the one that the last server used.
    pub is_copy: bool,
    /// Whether the directory has had a `roo.state`.
    pub had_state: bool,
}

/// Reads the [`Evidence`]. Call this before [`check`], which rewrites the identity files.
///
/// # Errors
/// If a disk operation fails, or a file is damaged and `tolerates_damage` isn't set.
pub fn evidence(
    disk: &dyn Disk,
    dir: &DataDir,
    tolerates_damage: bool,
) -> Result<Evidence, StoreError> {
    let mut evidence = Evidence::default();
    let mut record_damage = |error: StoreError| {
        if !tolerates_damage || !error.is_damage() {
            return Err(error);
        }

        evidence.damage = Some(error);
        Ok(())
    };
    if Roots::of(disk, dir)?.logs.is_some()
        && let Err(error) = read_pair(disk, &dir.logs)
    {
        record_damage(error)?;
    }
    match read(disk, dir.root()) {
        Ok(Some(identity)) => {
            let file_id = disk.file_id(&dir.snapshots).at("examine", &dir.snapshots)?;
            evidence.is_copy = file_id != identity.file_id;
            evidence.had_state = identity.has_state;
        }
        Ok(None) => evidence.is_missing = true,
        Err(error) => record_damage(error)?,
    }
    Ok(evidence)
}

/// Whether a RooKeeper server has served in an ensemble from this directory, rather than from one
/// that it was copied from. Returns false if the files can't be read. Call this before [`check`],
/// which rewrites `roo.identity`.
#[must_use]
pub fn has_served(disk: &dyn Disk, data_dir: &Path) -> bool {
    let files = data_dir.join(VERSION_DIR);
    let epoch = epoch_file::read(disk, &files, EpochFile::Accepted);
    let (Ok(Some(identity)), Ok(Some(epoch @ 1..))) = (read(disk, data_dir), epoch) else {
        return false;
    };
    // A directory restored from a backup has a final cluster id from the beginning, and takes its
    // epoch from the snapshot. It would otherwise be mistaken for one that has served.
    let is_only_restored = identity.newest_inherited_file == Some(Zxid::new(epoch, 0));
    let is_own = disk
        .file_id(&files)
        .is_ok_and(|file_id| file_id == identity.file_id);
    identity.is_settled && is_own && !is_only_restored
}

/// The randomness and the time that a start needs, passed in so that this module is deterministic.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// Random numbers for a new cluster id and a new pair id.
    pub random: [u64; 2],
    /// The current time, in ms since 1970.
    pub now_ms: i64,
}

/// The parent directories of `version-2`.
struct Roots<'a> {
    data: &'a Path,
    /// `dataLogDir`, if it differs from `dataDir`.
    logs: Option<&'a Path>,
    /// The canonical path of the log directory.
    canonical: PathBuf,
}

impl<'a> Roots<'a> {
    fn of(disk: &dyn Disk, dir: &'a DataDir) -> Result<Self, StoreError> {
        let data = dir.snapshots.parent().unwrap_or(&dir.snapshots);
        let logs = dir.logs.parent().unwrap_or(&dir.logs);
        let path = |dir: &Path| disk.canonical(dir).at("resolve", dir);
        // Compare `version-2` itself, not its parent: it may be a symbolic link.
        let canonical = path(&dir.logs)?;
        let is_split = canonical != path(&dir.snapshots)?;
        Ok(Self {
            data,
            logs: is_split.then_some(logs),
            canonical,
        })
    }
}

/// What the directories hold.
struct Files {
    has_snapshots: bool,
    has_logs: bool,
    newest: Option<Zxid>,
    /// The log directory of the last start, if it holds newer logs than the current one.
    newer_log_dir: Option<PathBuf>,
}

impl Files {
    fn of(
        disk: &dyn Disk,
        dir: &DataDir,
        roots: &Roots<'_>,
        stored: Option<&Identity>,
    ) -> Result<Self, StoreError> {
        let mut snapshots = list_snapshots(disk, &dir.snapshots)?;
        snapshots.retain(|file| !file.temporary);
        let logs = list_logs(disk, &dir.logs)?;
        let zxids = snapshots.iter().map(|file| file.zxid);
        let newest = zxids.chain(logs.iter().map(|file| file.zxid)).max();
        let previous_dir = match stored.map(|identity| &identity.logs) {
            Some(LogLocation::At(path)) if *path != roots.canonical => Some(path),
            Some(LogLocation::InDataDir) if roots.logs.is_some() => Some(&dir.snapshots),
            _ => None,
        };
        let left_behind = previous_dir.filter(|path| {
            // Ignore a directory that is gone or unreadable.
            let previous_logs = list_logs(disk, path).unwrap_or_default();
            is_newer(disk, previous_logs.last(), logs.last())
        });
        Ok(Self {
            has_snapshots: !snapshots.is_empty(),
            has_logs: !logs.is_empty(),
            newest,
            newer_log_dir: left_behind.cloned(),
        })
    }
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
// Compat: C-110 Apache's server starts from its last snapshot if the logs are missing.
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
    let is_ours = !is_missing(data_dir.join(LOCK_FILE)) || !is_missing(data_dir.join(FILE));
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
            format!(
                "set dataLogDir as in its zoo.cfg, and check that the disk is mounted. If the logs \
                 are gone for good: {REPAIR}. If nothing was ever written to the ensemble, move \
                 version-2 away on all servers"
            ),
        ));
    }
    Ok(())
}

/// Checks that `dataDir` and `dataLogDir` belong together and that neither is missing, and returns
/// the identity. Creates one for directories without it: new ones, and those of Apache ZooKeeper.
///
/// # Errors
/// If files are missing or mixed up, because starting could lose changes, or if a disk operation
/// fails.
pub fn check(disk: &dyn Disk, dir: &DataDir, start: Start) -> Result<Identity, StoreError> {
    let roots = Roots::of(disk, dir)?;
    // If damage isn't tolerated, `evidence` has already failed. Otherwise it has recorded the
    // damage, and the file is replaced here.
    let (stored, is_damaged) = match read(disk, roots.data) {
        Err(error) if error.is_damage() => (None, true),
        stored => (stored?, false),
    };
    let files = Files::of(disk, dir, &roots, stored.as_ref())?;
    let pair = match roots.logs {
        Some(_) => match read_pair(disk, &dir.logs) {
            Err(error) if error.is_damage() => None,
            pair => pair?,
        },
        None => None,
    };
    // A damaged file can't show which directories belong together. Refusing to start would keep a
    // member from repairing itself.
    if !is_damaged {
        refuse_missing(&roots, &files, stored.as_ref(), pair)?;
    }
    let mut identity = stored.clone().unwrap_or_else(|| Identity {
        cluster_id: start.random[0],
        is_settled: false,
        is_original: false,
        was_standalone: false,
        since_ms: start.now_ms,
        newest_inherited_file: files.newest,
        // A damaged file may have said that `roo.state` existed. Assume so: if this start is
        // interrupted, the next one would otherwise trust a directory that has lost `roo.state`.
        has_state: is_damaged,
        pair_id: start.random[1],
        logs: LogLocation::InDataDir,
        file_id: String::new(),
        moves: 0,
    });
    let file_id = disk.file_id(&dir.snapshots).at("examine", &dir.snapshots)?;
    identity.record_location(file_id, stored.is_none(), files.newest, start.now_ms);
    // The directory may have been emptied, or its files replaced with a leader's history. Without
    // lowering this zxid, files that the server writes later would count as inherited.
    identity.newest_inherited_file = identity.newest_inherited_file.min(files.newest);
    if roots.logs.is_none() {
        identity.logs = LogLocation::InDataDir;
        if stored.as_ref() != Some(&identity) {
            tolerate_full_disk(write(disk, roots.data, &identity))?;
        }
        return Ok(identity);
    }
    if !identity.has_logs_at(&roots.canonical, pair) {
        identity.pair_id = start.random[1];
        // Write `Pending` first. After a crash between the two writes, the next start would
        // otherwise find different pair ids, and reject the logs as another server's.
        identity.logs = LogLocation::Pending;
        if !tolerate_full_disk(write(disk, roots.data, &identity))? {
            return Ok(identity);
        }
        if !tolerate_full_disk(write_pair(disk, &dir.logs, identity.pair_id))? {
            return Ok(identity);
        }
    }
    identity.logs = LogLocation::At(roots.canonical);
    if stored.as_ref() != Some(&identity) {
        tolerate_full_disk(write(disk, roots.data, &identity))?;
    }
    Ok(identity)
}

/// Gives a restored `dataDir` a new cluster id, so that servers with the old id reject it instead
/// of replacing its data. Its `version-2` must contain the snapshot, and no logs.
///
/// # Errors
/// If a disk operation fails.
pub fn assign_cluster_id(
    disk: &dyn Disk,
    data_dir: &Path,
    snapshot: Zxid,
    cluster_id: u64,
    start: Start,
) -> Result<(), StoreError> {
    let files = data_dir.join(VERSION_DIR);
    let identity = Identity {
        cluster_id,
        is_settled: true,
        is_original: false,
        was_standalone: false,
        since_ms: start.now_ms,
        newest_inherited_file: Some(snapshot),
        has_state: false,
        pair_id: start.random[0],
        // The server may be configured with a separate log directory. With `InDataDir`, its first
        // start would fail because that directory has no logs.
        logs: LogLocation::Pending,
        file_id: disk.file_id(&files).at("examine", &files)?,
        moves: 0,
    };
    write(disk, data_dir, &identity)
}

/// Tolerates a full disk: the server can still serve reads, and the next start writes the file.
/// Returns whether the file was written.
fn tolerate_full_disk(written: Result<(), StoreError>) -> Result<bool, StoreError> {
    match written {
        Err(error) if error.is_full() => Ok(false),
        written => written.map(|()| true),
    }
}

impl Identity {
    /// Records the directory's current `file_id`. If it has changed, the directory is a copy: its
    /// age is reset, and all files up to `newest` count as inherited.
    fn record_location(
        &mut self,
        file_id: String,
        is_new: bool,
        newest: Option<Zxid>,
        now_ms: i64,
    ) {
        if is_new {
            self.file_id = file_id;
        } else if file_id == self.file_id {
            self.moves = 0;
        } else {
            self.file_id = file_id;
            if self.moves < MAX_MOVES {
                self.moves += 1;
                self.since_ms = now_ms;
                self.newest_inherited_file = newest;
            }
        }
        // Correct a time that was recorded while the clock was ahead or not yet set, which would
        // make the directory's age wrong.
        if now_ms >= CLOCK_SET_MS && !(CLOCK_SET_MS..=now_ms).contains(&self.since_ms) {
            self.since_ms = now_ms;
        }
    }

    /// How long servers have been using this directory, in ms, as far as the clock can be trusted.
    #[must_use]
    pub fn age_ms(&self, now_ms: i64) -> i64 {
        if self.since_ms < CLOCK_SET_MS {
            return 0;
        }
        now_ms.saturating_sub(self.since_ms).max(0)
    }

    /// Whether `logs` is the log directory that this server used last, by its path and its pair id.
    fn has_logs_at(&self, logs: &Path, pair: Option<u64>) -> bool {
        let path_matches = match &self.logs {
            LogLocation::At(stored) => stored == logs,
            LogLocation::Pending => true,
            LogLocation::InDataDir => false,
        };
        path_matches && pair == Some(self.pair_id)
    }

    fn text(&self) -> String {
        let mut text = HEADING.to_owned();
        let logs = match &self.logs {
            LogLocation::InDataDir => "here".into(),
            LogLocation::Pending => "pending".into(),
            LogLocation::At(path) => path.to_string_lossy(),
        };
        // Writing to a string can't fail.
        let _ = write!(
            text,
            "history={:016x}\nsettled={}\nalone={}\npair={:016x}\nlogs={logs}\nplace={}\nmoves={}\nsince={}\n",
            self.cluster_id,
            self.is_settled,
            self.was_standalone,
            self.pair_id,
            self.file_id,
            self.moves,
            self.since_ms,
        );
        if self.is_original {
            text.push_str("original=true\n");
        }
        if self.has_state {
            text.push_str("state=true\n");
        }
        if let Some(zxid) = self.newest_inherited_file {
            let _ = writeln!(text, "found={:x}", zxid.0);
        }
        text
    }

    fn parse(text: &str) -> Option<Self> {
        let value = |key: &str| {
            let mut lines = text.lines().filter_map(|line| line.split_once('='));
            lines.find(|(name, _)| *name == key).map(|(_, value)| value)
        };
        let number = |key| u64::from_str_radix(value(key)?, 16).ok();
        let found = match value("found") {
            Some(text) => Some(Zxid(i64::from_str_radix(text, 16).ok()?)),
            None => None,
        };
        Some(Self {
            cluster_id: number("history")?,
            is_settled: value("settled")?.parse().ok()?,
            was_standalone: value("alone")?.parse().ok()?,
            is_original: value("original").is_some(),
            since_ms: value("since")?.parse().ok()?,
            newest_inherited_file: found,
            has_state: value("state").is_some(),
            pair_id: number("pair")?,
            logs: match value("logs")? {
                "here" => LogLocation::InDataDir,
                "pending" => LogLocation::Pending,
                path => LogLocation::At(path.into()),
            },
            file_id: value("place")?.to_owned(),
            moves: value("moves")?.parse().ok()?,
        })
    }
}

/// A comment for people who open the file.
const HEADING: &str = "# Written by RooKeeper: which history is in this directory. Keep it with \
                       the directory, and out of others.\n";

/// Reads the identity in `dataDir`; `None` without the file.
///
/// # Errors
/// If the file can't be read or parsed.
pub fn read(disk: &dyn Disk, data_dir: &Path) -> Result<Option<Identity>, StoreError> {
    let path = data_dir.join(FILE);
    let Some(bytes) = small_file::read(disk, &path, MAX_CONTENT)? else {
        return Ok(None);
    };
    let identity = small_file::without_checksum(&bytes).and_then(Identity::parse);
    identity.map(Some).ok_or_else(|| unreadable(&path))
}

fn read_pair(disk: &dyn Disk, logs: &Path) -> Result<Option<u64>, StoreError> {
    let path = logs.join(FILE);
    let Some(bytes) = small_file::read(disk, &path, MAX_CONTENT)? else {
        return Ok(None);
    };
    let text = small_file::without_checksum(&bytes).unwrap_or_default();
    let pair = text.lines().find_map(|line| line.strip_prefix("pair="));
    let pair = pair.and_then(|digits| u64::from_str_radix(digits, 16).ok());
    pair.map(Some).ok_or_else(|| unreadable(&path))
}

fn unreadable(path: &Path) -> StoreError {
    let what = "it's incomplete, or the checksum doesn't match";
    let advice =
        "restore it from a backup, or delete it if dataDir and dataLogDir are the right ones";
    StoreError::corrupt(path, 0, what, advice)
}

/// Writes the identity into `dataDir`.
///
/// # Errors
/// If a disk operation fails.
pub fn write(disk: &dyn Disk, data_dir: &Path, identity: &Identity) -> Result<(), StoreError> {
    small_file::replace(
        disk,
        &data_dir.join(FILE),
        &small_file::with_checksum(&identity.text()),
    )
}

/// Rewrites the identity files of a running server if they are damaged or missing, and describes
/// each problem in `findings`.
///
/// # Errors
/// If a file is inaccessible or can't be written.
pub fn repair(
    disk: &dyn Disk,
    dir: &DataDir,
    identity: &Identity,
    findings: &mut Vec<String>,
) -> Result<(), StoreError> {
    // Compare only the cluster id and whether it's final. The other fields on disk may be outdated
    // without any damage, because their update is skipped on a full disk.
    let key_fields = |it: &Identity| (it.cluster_id, it.is_settled);
    let matches =
        read(disk, dir.root()).map(|it| it.as_ref().map(key_fields) == Some(key_fields(identity)));
    if small_file::needs_repair(&dir.root().join(FILE), matches, findings)? {
        write(disk, dir.root(), identity)?;
    }
    if matches!(identity.logs, LogLocation::At(_)) {
        let matches = read_pair(disk, &dir.logs).map(|pair| pair == Some(identity.pair_id));
        if small_file::needs_repair(&dir.logs.join(FILE), matches, findings)? {
            write_pair(disk, &dir.logs, identity.pair_id)?;
        }
    }
    Ok(())
}

fn write_pair(disk: &dyn Disk, logs: &Path, pair: u64) -> Result<(), StoreError> {
    let text = format!("{HEADING}pair={pair:016x}\n");
    small_file::replace(disk, &logs.join(FILE), &small_file::with_checksum(&text))
}

/// Refuses to start if files are missing: the directory of an unmounted disk looks empty, and
/// starting without its files would lose changes.
// Compat: C-110 Apache's server treats an empty log directory as a log without records.
fn refuse_missing(
    roots: &Roots<'_>,
    files: &Files,
    stored: Option<&Identity>,
    pair: Option<u64>,
) -> Result<(), StoreError> {
    let data = roots.data.join(FILE);
    // `dataLogDir` has changed, but the newest logs weren't moved: their changes would be lost.
    if let Some(old) = &files.newer_log_dir
        && files.has_snapshots
    {
        return Err(logs_left_behind(
            roots.logs.unwrap_or(roots.data),
            old,
            &data,
        ));
    }
    // If `dataLogDir` was removed from the configuration, the server would start from its last
    // snapshot alone.
    let Some(logs) = roots.logs else {
        return match stored.map(|identity| &identity.logs) {
            Some(LogLocation::At(old)) if files.has_snapshots && !files.has_logs => {
                Err(logs_left_behind(roots.data, old, &data))
            }
            _ => Ok(()),
        };
    };
    // Logs with a pair id, but an empty `dataDir`: the snapshot disk may not be mounted.
    let Some(stored) = stored else {
        let is_missing = pair.is_some() && files.has_logs && !files.has_snapshots;
        return if is_missing {
            Err(snapshots_missing(roots.data, logs))
        } else {
            Ok(())
        };
    };
    if stored.has_logs_at(&roots.canonical, pair) {
        return Ok(());
    }
    if pair.is_some() && files.has_logs {
        // A matching pair id at another path means that the log directory was moved as a whole.
        let has_moved = pair == Some(stored.pair_id) && matches!(stored.logs, LogLocation::At(_));
        // With `Pending`, the last start may have stopped between writing the two files. In any
        // other case, the server would replay outdated logs, or those of another server.
        return if has_moved || stored.logs == LogLocation::Pending {
            Ok(())
        } else {
            Err(mismatched_logs_error(logs, &data))
        };
    }
    match &stored.logs {
        // A new or emptied directory has no snapshot from which it could serve outdated data.
        _ if !files.has_snapshots => Ok(()),
        // Snapshots without logs would silently lose the latest changes. If there are logs,
        // `roo.state` shows whether they are complete.
        LogLocation::At(old) if *old == roots.canonical && !files.has_logs => {
            Err(StoreError::layout(
                logs,
                format!(
                    "the logs that belong to the snapshots in {} are missing (there is no {FILE})",
                    roots.data.display()
                ),
                format!("is the disk mounted? {}", lost_logs_advice(&data)),
            ))
        }
        LogLocation::At(old) if !files.has_logs => Err(logs_left_behind(logs, old, &data)),
        LogLocation::InDataDir if !files.has_logs => Err(logs_left_behind(logs, roots.data, &data)),
        LogLocation::At(_) | LogLocation::InDataDir | LogLocation::Pending => Ok(()),
    }
}

fn snapshots_missing(data: &Path, logs: &Path) -> StoreError {
    StoreError::layout(
        data,
        format!(
            "the snapshots that belong to the logs in {} are missing (there is no {FILE})",
            logs.display()
        ),
        "is the disk mounted? If it was emptied so that the ensemble fills it again, empty \
         version-2 in dataLogDir too",
    )
}

fn mismatched_logs_error(logs: &Path, identity: &Path) -> StoreError {
    StoreError::layout(
        logs,
        "these logs are an old copy, or belong to the snapshots of another server",
        format!(
            "correct dataDir and dataLogDir, or restore both from one backup; if these are the \
             newest logs of this server, delete {}",
            identity.display()
        ),
    )
}

fn logs_left_behind(logs: &Path, old: &Path, identity: &Path) -> StoreError {
    StoreError::layout(
        logs,
        format!(
            "the newest logs of this server are missing; it had them in {}",
            old.display()
        ),
        format!(
            "move the log.* files from there, or correct dataLogDir. {}",
            lost_logs_advice(identity)
        ),
    )
}

/// Advice for an operator who removed the logs on purpose.
fn lost_logs_advice(identity: &Path) -> String {
    format!(
        "If the logs are gone for good, delete {}: a member of an ensemble then copies what it \
         lacks from the others, and a standalone server needs `roo recover`",
        identity.display()
    )
}

#[cfg(test)]
mod tests;
