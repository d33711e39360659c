//! What `roo.meta` and `roo.state` have in common: their syntax, and how they are replaced.
//!
//! Both consist of `key=value` lines after a checksum. Elections wait for both, so replacing one takes
//! only one sync (ADR 0055): the new content is written to `NAME.next`, and that file and its
//! directory are synced at the same time. The rename that follows needn't be durable, because readers
//! prefer a complete `NAME.next`.

use std::path::{Path, PathBuf};

use crate::disk::small_file::{self, without_checksum};
use crate::disk::{Disk, DiskFile, OpenMode, SyncTarget, sync_all};
use crate::error::{IoContext, REPAIR, StoreError};
use crate::injected_bugs::{self, Bug};

/// The value of the key `format`. It rises only if older servers would misread a file: they ignore
/// keys that they don't know.
pub(crate) const FORMAT: u32 = 1;
/// The size limit of a file, in bytes.
const MAX_CONTENT: usize = 4 << 20;

/// Reads a whole file; `None` if it doesn't exist.
pub type ReadFile<'a> = &'a dyn Fn(&Path) -> Result<Option<Vec<u8>>, StoreError>;

/// A [`ReadFile`] for a disk.
pub(crate) fn reader(disk: &dyn Disk) -> impl Fn(&Path) -> Result<Option<Vec<u8>>, StoreError> {
    |path| small_file::read(disk, path, MAX_CONTENT)
}

/// The lines of a text with a valid checksum.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'a>(&'a str);

impl<'a> Fields<'a> {
    /// Verifies `bytes`, which begin at `offset` in the file `path`, and passes them to `parse`, which
    /// returns `None` if a value is invalid.
    pub(crate) fn decode<T>(
        bytes: &'a [u8],
        path: &Path,
        offset: usize,
        parse: impl FnOnce(Self) -> Option<T>,
    ) -> Result<T, StoreError> {
        let damage = |what| StoreError::corrupt(path, offset as u64, what, REPAIR);
        let text = without_checksum(bytes);
        let fields = Self(text.ok_or_else(|| damage("the checksum doesn't match the content"))?);
        match fields.get("format") {
            Some(format) if format.parse() != Ok(FORMAT) => Err(StoreError::layout(
                path,
                format!(
                    "it has format {format}, and this version of RooKeeper reads format {FORMAT}"
                ),
                "start the version that last used this directory",
            )),
            _ => parse(fields).ok_or_else(|| damage("a value is missing or invalid")),
        }
    }

    /// All keys and values, in the order of the file.
    pub(crate) fn iter(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.lines().filter_map(|line| line.split_once('='))
    }

    /// The values of a key that may be repeated.
    pub(crate) fn all(self, key: &str) -> impl Iterator<Item = &'a str> {
        self.iter()
            .filter_map(move |(name, value)| (name == key).then_some(value))
    }

    pub(crate) fn get(self, key: &str) -> Option<&'a str> {
        self.all(key).next()
    }

    /// A hexadecimal number.
    pub(crate) fn number(self, key: &str) -> Option<u64> {
        u64::from_str_radix(self.get(key)?, 16).ok()
    }

    pub(crate) fn is_set(self, key: &str) -> bool {
        self.get(key) == Some("true")
    }
}

/// Whether `path` has the next content of a metadata file.
#[must_use]
pub fn is_staged(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "next")
}

pub(crate) fn staged_path(path: &Path) -> PathBuf {
    path.with_added_extension("next")
}

/// Reads the latest content of the file at `path`, and returns it with the path at which it was found.
pub(crate) fn read<T>(
    read_file: ReadFile<'_>,
    path: &Path,
    decode: impl Fn(&[u8], &Path) -> Result<T, StoreError>,
) -> Result<Option<(T, PathBuf)>, StoreError> {
    let read = |path: PathBuf| match read_file(&path)? {
        Some(bytes) => Ok(Some((decode(&bytes, &path)?, path))),
        None => Ok::<_, StoreError>(None),
    };
    match read(staged_path(path)) {
        Ok(Some(found)) if !injected_bugs::has(Bug::IgnoredStagedFile) => Ok(Some(found)),
        // An incomplete file is from an interrupted `replace`, on which nothing depends.
        Err(error) if !error.is_corrupt() => Err(error),
        _ => read(path.to_owned()),
    }
}

/// Gives a file that [`read`] has found its final name, so that [`replace`] doesn't overwrite it.
pub(crate) fn finish_replacing(disk: &dyn Disk, found_at: &Path) -> Result<(), StoreError> {
    if !is_staged(found_at) {
        return Ok(());
    }
    // The writer may have been killed before its sync.
    sync_all(disk, [SyncTarget::File(found_at)])?;
    disk.rename(found_at, &found_at.with_extension(""))
        .at("rename", found_at)
}

/// Durably replaces the file at `path`, and returns it open. `content` gets the new file's
/// [`Disk::file_id`]. After a failure, [`read`] finds the old or the new content.
pub(crate) fn replace(
    disk: &dyn Disk,
    path: &Path,
    content: impl FnOnce(String) -> Vec<u8>,
) -> Result<Box<dyn DiskFile>, StoreError> {
    let (staged, dir) = (staged_path(path), path.parent().unwrap_or(path));
    let write = || {
        let mut file = disk.open(&staged, OpenMode::Create).at("write", &staged)?;
        let content = content(disk.file_id(&staged).at("examine", &staged)?);
        file.write_at(0, &content).at("write", &staged)?;
        disk.join(&mut || file.sync_data().at("sync", &staged), &mut || {
            disk.sync_dir(dir).at("sync", dir)
        })?;
        disk.rename(&staged, path).at("rename", &staged)?;
        Ok(file)
    };
    // Remove `NAME.next` after a failure. The server may go on updating the old file, which readers
    // would otherwise ignore.
    write().inspect_err(|_| _ = disk.remove(&staged))
}
