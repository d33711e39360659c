//! Keeps the files that a leader's history replaces. They are moved to a directory next to
//! `version-2`, which takes no time and lets an operator restore them. If `version-2` is a mount
//! point, or its parent isn't writable, the directory is created inside it. Only the newest few of
//! these directories are kept, but those with lost writes or a file `keep` are never removed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use roo_proto::ids::Zxid;
use roo_proto::knob::Knob;

use crate::data_dir::{DataDir, VERSION_DIR};
use crate::disk::{Disk, OpenMode, SyncTarget, sync_all};
use crate::error::{IoContext, StoreError};
use crate::file_name::{TEMPORARY_PREFIX, zxid_in_name};

/// Why files are replaced; part of the directory's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The leader has another history: all files move to `version-2.replaced-DATE`.
    Replaced,
    /// The leader lacks the end of this history: that part moves to `version-2.cut-DATE`. It is
    /// usually small and was never acknowledged.
    Cut,
    /// The files are damaged, or come after damage: they move to `version-2.damaged-DATE`.
    Damaged,
    /// The leader lacks committed writes: all files move to `version-2.lost-DATE`. That may be the
    /// last copy, so only an operator removes it.
    Lost,
    /// An operator has emptied the server: all files move to `version-2.retired-DATE`, and stay.
    Retired,
}

impl Reason {
    const ALL: [Self; 5] = [
        Self::Replaced,
        Self::Cut,
        Self::Damaged,
        Self::Lost,
        Self::Retired,
    ];

    const fn label(self) -> &'static str {
        match self {
            Self::Replaced => "replaced",
            Self::Cut => "cut",
            Self::Damaged => "damaged",
            Self::Lost => "lost",
            Self::Retired => "retired",
        }
    }

    /// How many directories with this reason to keep; `None` if the server never removes one.
    fn limit(self) -> Option<usize> {
        match self {
            Self::Replaced => Some(3),
            Self::Damaged => Some(MAX_DAMAGED_DIRS.get()),
            Self::Cut => Some(8),
            Self::Lost | Self::Retired => None,
        }
    }
}

/// How many directories with damaged files are kept.
pub(crate) const MAX_DAMAGED_DIRS: Knob = Knob::new("damaged directories", 3, 2);

/// Maximum total size of the older directories, in bytes; the newest one is kept whatever its size.
const MAX_OLDER_BYTES: u64 = 4 << 30;

/// Begins the name of an empty file beside lost logs. The rest of the name is the last zxid that
/// the ensemble's history shares with them.
const BRANCH_POINT_PREFIX: &str = "lost-after.";

/// An empty file in a directory that the server never removes.
const KEEP_FILE: &str = "keep";

/// The format of the date in a name; 0 stands for any digit.
const DATE_PATTERN: &str = "0000-00-00T000000Z";

/// The name of a file that is moved to test whether files can leave `version-2`.
fn probe_file_name() -> String {
    format!("{TEMPORARY_PREFIX}aside")
}

/// The two possible parents of a directory with replaced files: preferably the parent of `dir` (a
/// `version-2`), otherwise `dir` itself.
fn parents(dir: &Path) -> [&Path; 2] {
    [dir.parent().unwrap_or(dir), dir]
}

/// The date in the name of a directory that a server created. Operators can rename a directory to
/// keep it.
fn date_of(name: &str, reason: Reason) -> Option<&str> {
    let rest = name.strip_prefix(VERSION_DIR)?.strip_prefix('.')?;
    let rest = rest.strip_prefix(reason.label())?.strip_prefix('-')?;
    let (date, number) = rest.split_at_checked(DATE_PATTERN.len())?;
    let matches_pattern =
        |(byte, pattern): (u8, u8)| byte == pattern || pattern == b'0' && byte.is_ascii_digit();
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let is_ours = date.bytes().zip(DATE_PATTERN.bytes()).all(matches_pattern)
        && (number.is_empty() || number.strip_prefix('-').is_some_and(is_number));
    is_ours.then_some(date)
}

/// The directories that servers created for files of `dir`, oldest first.
fn list_directories(disk: &dyn Disk, dir: &Path, reason: Reason) -> Vec<PathBuf> {
    let mut kept = Vec::new();
    for parent in parents(dir) {
        // Skip a parent that can't be listed.
        for entry in disk.list(parent).unwrap_or_default() {
            if entry.is_dir && date_of(&entry.name, reason).is_some() {
                kept.push(parent.join(entry.name));
            }
        }
    }
    kept.sort_by(|a, b| a.file_name().cmp(&b.file_name()));
    kept
}

/// Like [`list_directories`], without those that must be kept.
fn removable_directories(disk: &dyn Disk, dir: &Path, reason: Reason) -> Vec<PathBuf> {
    let mut dirs = list_directories(disk, dir, reason);
    dirs.retain(|it| is_removable(disk, it));
    dirs
}

fn is_removable(disk: &dyn Disk, dir: &Path) -> bool {
    disk.open(&dir.join(KEEP_FILE), OpenMode::Read)
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// All directories that servers created for files of `dir`.
pub(crate) fn directories(disk: &dyn Disk, dir: &Path) -> Vec<PathBuf> {
    let dir = disk.canonical(dir).unwrap_or_else(|_| dir.to_path_buf());
    Reason::ALL
        .map(|kind| list_directories(disk, &dir, kind))
        .concat()
}

/// The directories with damaged files of `dir` from `date` or later.
pub(crate) fn damaged_since(disk: &dyn Disk, dir: &Path, date: &str) -> Vec<PathBuf> {
    let mut dirs = directories(disk, dir);
    dirs.retain(|dir| {
        let name = dir.file_name().and_then(|name| name.to_str());
        name.and_then(|name| date_of(name, Reason::Damaged)) >= Some(date)
    });
    dirs
}

/// The names of the directories with damaged or replaced files from `date` or later.
#[must_use]
pub fn names_since(disk: &dyn Disk, dir: &DataDir, date: &str) -> Vec<String> {
    names(disk, dir, &[Reason::Damaged, Reason::Replaced], date)
}

/// The names of the directories with acknowledged writes that the ensemble has lost.
#[must_use]
pub fn lost_names(disk: &dyn Disk, dir: &DataDir) -> Vec<String> {
    names(disk, dir, &[Reason::Lost], "")
}

/// The directories with lost writes from `dir` (a `version-2`), oldest first.
#[must_use]
pub fn lost_directories(disk: &dyn Disk, dir: &Path) -> Vec<PathBuf> {
    let dir = disk.canonical(dir).unwrap_or_else(|_| dir.to_path_buf());
    list_directories(disk, &dir, Reason::Lost)
}

/// The zxid after which the records in a directory with lost logs were given up, if it's recorded.
#[must_use]
pub fn branch_point(disk: &dyn Disk, lost: &Path) -> Option<Zxid> {
    disk.list(lost).ok()?.iter().find_map(|entry| {
        let digits = entry.name.strip_prefix(BRANCH_POINT_PREFIX)?;
        i64::from_str_radix(digits, 16).ok().map(Zxid)
    })
}

fn names(disk: &dyn Disk, dir: &DataDir, reasons: &[Reason], since: &str) -> Vec<String> {
    let mut names = BTreeSet::new();
    for dir in BTreeSet::from([&dir.snapshots, &dir.logs]) {
        let dir = disk.canonical(dir).unwrap_or_else(|_| dir.clone());
        for &reason in reasons {
            let paths = list_directories(disk, &dir, reason);
            let found = paths.iter().filter_map(|path| path.file_name()?.to_str());
            let wanted = found.filter(|name| date_of(name, reason) >= Some(since));
            names.extend(wanted.map(str::to_owned));
        }
    }
    names.into_iter().collect()
}

/// Whether `dir` is a history that a server has moved aside, and has no logs. If `dataLogDir` is
/// set, the logs are in a directory of the same name there.
#[must_use]
pub fn lacks_its_logs(disk: &dyn Disk, dir: &Path) -> bool {
    let name = dir.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| Reason::ALL.iter().any(|&it| date_of(name, it).is_some()))
        && branch_point(disk, dir).is_none()
        && crate::file_name::list_logs(disk, dir).is_ok_and(|logs| logs.is_empty())
}

/// Whether a file is in a directory that a server has created for damaged files.
pub(crate) fn is_known_as_damaged(file: &Path) -> bool {
    let name = file.parent().and_then(|dir| dir.file_name()?.to_str());
    name.is_some_and(|name| date_of(name, Reason::Damaged).is_some())
}

fn remove_with_files(disk: &dyn Disk, dir: &Path) -> Result<(), StoreError> {
    for file in disk.list(dir).at("list", dir)? {
        let file = dir.join(&file.name);
        disk.remove(&file).at("remove", &file)?;
    }
    disk.remove_dir(dir).at("remove", dir)
}

/// Removes the directories with a date before `date`, to free space. Returns those that were
/// removed.
#[must_use]
pub fn remove_before(disk: &dyn Disk, dir: &DataDir, date: &str) -> Vec<PathBuf> {
    let mut removed = Vec::new();
    for dir in [&dir.snapshots, &dir.logs] {
        let dir = disk.canonical(dir).unwrap_or_else(|_| dir.clone());
        for reason in Reason::ALL.into_iter().filter(|it| it.limit().is_some()) {
            let is_old = |path: &PathBuf| {
                let name = path.file_name().and_then(|name| name.to_str());
                let created = name.and_then(|name| date_of(name, reason));
                // A date before 2024 means that the clock wasn't set, so the directory's age is
                // unknown.
                created.is_some_and(|created| ("2024"..date).contains(&created))
            };
            let old = removable_directories(disk, &dir, reason)
                .into_iter()
                .filter(is_old);
            // Ignore failures: removing the others may free enough space.
            removed.extend(old.filter(|path| remove_with_files(disk, path).is_ok()));
        }
    }
    removed
}

/// The destination for the replaced files of one `version-2` directory.
#[derive(Debug)]
pub struct ReplacedDir {
    /// `None` if the files are deleted instead.
    target: Option<Target>,
}

#[derive(Debug)]
struct Target {
    /// The `version-2` directory.
    dir: PathBuf,
    /// The name of the destination directory.
    name: String,
    /// The path of the destination directory, once it has been created.
    created: Option<PathBuf>,
    /// The server must never remove a log or snapshot up to this zxid.
    kept_upto: Option<Zxid>,
    /// Whether the destination directory has the [`KEEP_FILE`].
    is_kept: bool,
}

impl ReplacedDir {
    /// A destination that deletes the files instead of keeping them.
    #[must_use]
    pub const fn deleting() -> Self {
        Self { target: None }
    }

    /// The directory, if it was created.
    #[must_use]
    fn created_dir(&self) -> Option<&Path> {
        self.target.as_ref()?.created.as_deref()
    }

    fn ensure_created(&mut self, disk: &dyn Disk) -> Result<Option<&Path>, StoreError> {
        let Some(target) = &mut self.target else {
            return Ok(None);
        };
        if target.created.is_none() {
            let [sibling, child] = parents(&target.dir).map(|parent| parent.join(&target.name));
            let created = if create_and_probe(disk, &target.dir, &sibling).is_ok() {
                sibling
            } else {
                create_and_probe(disk, &target.dir, &child).at("create", &child)?;
                child
            };
            target.created = Some(created);
        }
        Ok(target.created.as_deref())
    }

    /// Returns the path that the file `name` gets here; `None` if files are deleted. If the file must be
    /// kept, the directory is marked first, so that no crash leaves it in one that the server may remove.
    fn prepare_for(&mut self, disk: &dyn Disk, name: &Path) -> Result<Option<PathBuf>, StoreError> {
        let path = self.ensure_created(disk)?.map(|dir| dir.join(name));
        let kept_upto = self.target.as_ref().and_then(|it| it.kept_upto);
        if zxid_in_name(name).is_some_and(|zxid| Some(zxid) <= kept_upto) {
            self.keep(disk)?;
        }
        Ok(path)
    }

    /// Durably adds the [`KEEP_FILE`] to the directory, if that was created.
    fn keep(&mut self, disk: &dyn Disk) -> Result<(), StoreError> {
        if let Some(target) = self.target.as_mut().filter(|it| !it.is_kept)
            && let Some(dir) = &target.created
        {
            let path = dir.join(KEEP_FILE);
            disk.open(&path, OpenMode::Create).at("create", &path)?;
            disk.sync_dir(dir).at("sync", dir)?;
            target.is_kept = true;
        }
        Ok(())
    }

    /// Durably moves the file at `path` from `dir` to this destination.
    pub(crate) fn move_in(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        path: &Path,
    ) -> Result<(), StoreError> {
        self.move_all_in(disk, dir, [path])
    }

    /// Durably moves files from `dir` to this destination. After a crash, any of them may have moved.
    pub(crate) fn move_all_in(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        paths: impl IntoIterator<Item = impl AsRef<Path>>,
    ) -> Result<(), StoreError> {
        for path in paths {
            self.move_in_unsynced(disk, path.as_ref())?;
        }
        sync_all(disk, self.changed_dirs().chain([SyncTarget::Dir(dir)]))
    }

    /// The directories to sync so that the files that were moved here are durable.
    pub(crate) fn changed_dirs(&self) -> impl Iterator<Item = SyncTarget<'_>> {
        let made = self.created_dir().into_iter();
        made.flat_map(|dir| dir.ancestors().take(2))
            .map(SyncTarget::Dir)
    }

    /// Moves a file here. The file may be gone already: purged, or removed by its writer.
    pub(crate) fn move_in_unsynced(
        &mut self,
        disk: &dyn Disk,
        path: &Path,
    ) -> Result<(), StoreError> {
        let name = path.file_name().unwrap_or_default();
        let taken = match self.prepare_for(disk, name.as_ref())? {
            Some(target) => disk.rename(path, &target),
            None => disk.remove(path),
        };
        match taken {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            taken => taken.at("move away", path),
        }
    }

    /// Creates the file `name` in this destination, by calling `write` with its path.
    pub(crate) fn write_file(
        &mut self,
        disk: &dyn Disk,
        name: &str,
        write: impl FnOnce(&Path) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let Some(target) = self.prepare_for(disk, name.as_ref())? else {
            return Ok(());
        };
        write(&target)?;
        sync_all(disk, self.changed_dirs())
    }
}

/// The histories that a leader's snapshot has [replaced](Reason::Replaced), oldest first, without
/// those that must be kept.
#[must_use]
pub fn replaced_histories(disk: &dyn Disk, dir: &DataDir) -> Vec<DataDir> {
    let [snapshots, logs] = [&dir.snapshots, &dir.logs].map(|dir| {
        let dir = disk.canonical(dir).unwrap_or_else(|_| dir.clone());
        list_directories(disk, &dir, Reason::Replaced)
    });
    let history = |snapshots: PathBuf| {
        let logs = logs
            .iter()
            .find(|it| it.file_name() == snapshots.file_name());
        DataDir {
            logs: logs.unwrap_or(&snapshots).clone(),
            snapshots,
            locks: Vec::new(),
        }
    };
    let may_shrink =
        |it: &DataDir| is_removable(disk, &it.snapshots) && is_removable(disk, &it.logs);
    snapshots
        .into_iter()
        .map(history)
        .filter(may_shrink)
        .collect()
}

/// Creates `target` and checks that files of `dir` can be moved there.
fn create_and_probe(disk: &dyn Disk, dir: &Path, target: &Path) -> io::Result<()> {
    disk.create_dir_all(target)?;
    let [from, to] = [dir, target].map(|dir| dir.join(probe_file_name()));
    let moved = disk
        .open(&from, OpenMode::Create)
        .and_then(|_| disk.rename(&from, &to));
    // If this fails, the leftover file is harmless.
    let _ = disk.remove(if moved.is_ok() { &to } else { &from });
    if moved.is_err() {
        let _ = disk.remove_dir(target);
    }
    moved
}

/// The destinations for the replaced snapshots and logs of a data directory.
#[derive(Debug)]
pub struct ReplacedFiles {
    /// The destination for snapshots.
    pub(crate) snapshots: ReplacedDir,
    /// The destination for logs.
    pub(crate) logs: ReplacedDir,
    reason: Reason,
}

impl ReplacedFiles {
    /// Destinations that delete the files. Use this if the leader has everything in them.
    #[must_use]
    pub const fn deleting() -> Self {
        Self {
            snapshots: ReplacedDir::deleting(),
            logs: ReplacedDir::deleting(),
            reason: Reason::Replaced,
        }
    }

    /// Prepares the directories, which are created with the first file. `date` becomes part of
    /// their names.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn new(
        disk: &dyn Disk,
        dir: &DataDir,
        reason: Reason,
        date: &str,
    ) -> Result<Self, StoreError> {
        let canonical = |dir: &Path| disk.canonical(dir).at("resolve", dir);
        let dirs = [canonical(&dir.snapshots)?, canonical(&dir.logs)?];
        let entries = dirs.iter().flat_map(|dir| parents(dir));
        let entries = entries.flat_map(|parent| disk.list(parent).unwrap_or_default());
        let taken: BTreeSet<String> = entries.map(|entry| entry.name).collect();
        let first = format!("{VERSION_DIR}.{}-{date}", reason.label());
        let mut name = first.clone();
        let mut number = 1;
        while taken.contains(&name) {
            number += 1;
            name = format!("{first}-{number}");
        }
        let [snapshots, logs] = dirs.map(|dir| ReplacedDir {
            target: Some(Target {
                dir,
                name: name.clone(),
                created: None,
                kept_upto: None,
                is_kept: false,
            }),
        });
        Ok(Self {
            snapshots,
            logs,
            reason,
        })
    }

    /// Makes a directory stay for good if it gets a log or snapshot up to `upto`.
    #[must_use]
    pub fn keeping(mut self, upto: Option<Zxid>) -> Self {
        for target in self
            .snapshots
            .target
            .iter_mut()
            .chain(&mut self.logs.target)
        {
            target.kept_upto = upto;
        }
        self
    }

    /// Durably records the [`branch_point`].
    pub(crate) fn record_branch_point(
        &mut self,
        disk: &dyn Disk,
        after: Zxid,
    ) -> Result<(), StoreError> {
        let name = format!("{BRANCH_POINT_PREFIX}{:x}", after.0);
        let create = |path: &Path| {
            disk.open(path, OpenMode::Create)
                .map(drop)
                .at("create", path)
        };
        self.logs.write_file(disk, &name, create)
    }

    /// The directories that were created.
    #[must_use]
    pub fn created_dirs(&self) -> Vec<&Path> {
        let mut made: Vec<&Path> = [&self.snapshots, &self.logs]
            .into_iter()
            .filter_map(ReplacedDir::created_dir)
            .collect();
        made.dedup();
        made
    }

    /// Keeps both directories for good if one is kept, because logs are of little use without their
    /// snapshots.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn keep_together(&mut self, disk: &dyn Disk) -> Result<(), StoreError> {
        let mut targets = self.snapshots.target.iter().chain(&self.logs.target);
        if targets.any(|it| it.is_kept) {
            self.snapshots.keep(disk)?;
            self.logs.keep(disk)?;
        }
        Ok(())
    }

    /// Removes the oldest directories of this kind if there are too many or they take too much
    /// space, and calls `on_removed` for each.
    ///
    /// # Errors
    /// If a directory can't be removed. The others are removed anyway.
    pub fn remove_older(
        &self,
        disk: &dyn Disk,
        mut on_removed: impl FnMut(&Path),
    ) -> Result<(), StoreError> {
        let Some(limit) = self.reason.limit() else {
            return Ok(());
        };
        let mut outcome = Ok(());
        for replaced_files in [&self.snapshots, &self.logs] {
            let (Some(target), Some(created)) =
                (&replaced_files.target, replaced_files.created_dir())
            else {
                continue;
            };
            let older = removable_directories(disk, &target.dir, self.reason)
                .into_iter()
                .rev();
            let mut bytes = 0;
            for (index, path) in older.filter(|path| path != created).enumerate() {
                let files = disk.list(&path).unwrap_or_default();
                bytes += files.iter().map(|file| file.len).sum::<u64>();
                if index + 1 >= limit || bytes > MAX_OLDER_BYTES {
                    let removed = remove_with_files(disk, &path).map(|()| on_removed(&path));
                    outcome = outcome.and(removed);
                }
            }
        }
        outcome
    }
}

#[cfg(test)]
mod tests;
