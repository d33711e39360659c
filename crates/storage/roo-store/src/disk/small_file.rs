//! Small files that are replaced atomically: after a crash, a file has its old or its new content.

use std::path::{Path, PathBuf};

use crate::disk::{Disk, OpenMode, read_small};
use crate::error::{IoContext, StoreError};

/// The suffix of a file's temporary name. Java: `AtomicFileOutputStream.TMP_EXTENSION`.
const TEMPORARY: &str = ".tmp";

/// The beginning of a line with the CRC-32 of everything after it.
const CHECKSUM: &[u8] = b"# checksum ";
/// The length of the checksum line: its prefix, eight hexadecimal digits and a line break.
pub(crate) const CHECKSUM_LEN: usize = CHECKSUM.len() + 9;

/// Fills `digits` with a number in hexadecimal.
pub(crate) fn put_hex(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b"0123456789abcdef"[(number & 0xF) as usize];
        number >>= 4;
    }
}

pub(crate) fn checksum_line(content: &[u8]) -> [u8; CHECKSUM_LEN] {
    let mut line = [b'\n'; CHECKSUM_LEN];
    line[..CHECKSUM.len()].copy_from_slice(CHECKSUM);
    put_hex(
        &mut line[CHECKSUM.len()..][..8],
        crc32fast::hash(content).into(),
    );
    line
}

/// Prepends a checksum line to `text`.
#[must_use]
pub fn with_checksum(text: &str) -> Vec<u8> {
    [&checksum_line(text.as_bytes()), text.as_bytes()].concat()
}

/// Verifies and strips the line that [`with_checksum`] has added; `None` if the content is damaged.
#[must_use]
pub fn without_checksum(bytes: &[u8]) -> Option<&str> {
    let (line, text) = bytes.split_at_checked(CHECKSUM_LEN)?;
    str::from_utf8(text)
        .ok()
        .filter(|_| line == checksum_line(text))
}

/// Reads a file, or its first `limit` bytes; `None` without the file.
///
/// # Errors
/// If the file cannot be read.
pub fn read(disk: &dyn Disk, path: &Path, limit: usize) -> Result<Option<Vec<u8>>, StoreError> {
    read_small(disk, path, limit).at("read", path)
}

/// Whether the file at `path` must be rewritten. `matches` is the result of comparing it with its
/// expected content. If it differs or is damaged, the reason is added to `findings`.
pub(crate) fn needs_repair(
    path: &Path,
    matches: Result<bool, StoreError>,
    findings: &mut Vec<String>,
) -> Result<bool, StoreError> {
    let path = path.display();
    findings.push(match matches {
        Ok(true) => return Ok(false),
        Ok(false) => format!("{path} is missing, or was modified or damaged"),
        Err(error) if error.is_damage() => error.problem(),
        Err(error) => return Err(error),
    });
    Ok(true)
}

/// Durably replaces the content of a file.
///
/// # Errors
/// If a disk operation fails; the file then has its old or its new content.
pub fn replace(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<(), StoreError> {
    stage(disk, path, content)?;
    publish(disk, path)?;
    let dir = path.parent().unwrap_or(path);
    disk.sync_dir(dir).at("sync", dir)
}

/// Replaces a file whose content needn't survive a crash.
///
/// # Errors
/// If a disk operation fails; the file then has its old content.
pub fn replace_without_sync(
    disk: &dyn Disk,
    path: &Path,
    content: &[u8],
) -> Result<(), StoreError> {
    let temporary = temporary_path(path);
    let file = disk.open(&temporary, OpenMode::Create);
    file.and_then(|mut file| file.write_at(0, content))
        .at("write", &temporary)?;
    publish(disk, path)
}

/// Writes and syncs a file's next content under a temporary name.
pub(crate) fn stage(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<(), StoreError> {
    let temporary = temporary_path(path);
    let written = disk
        .open(&temporary, OpenMode::Create)
        .and_then(|mut file| {
            file.write_at(0, content)?;
            file.sync_data()
        });
    if written.is_err() {
        // If this fails, the leftover file only takes space.
        let _ = disk.remove(&temporary);
    }
    written.at("write", &temporary)
}

/// Replaces a file with the content from [`stage`]. That is durable once the directory is synced.
pub(crate) fn publish(disk: &dyn Disk, path: &Path) -> Result<(), StoreError> {
    let temporary = temporary_path(path);
    disk.rename(&temporary, path).at("rename", &temporary)
}

fn temporary_path(path: &Path) -> PathBuf {
    PathBuf::from(format!("{}{TEMPORARY}", path.display()))
}

/// Durably removes a file, if it exists.
///
/// # Errors
/// If a disk operation fails.
pub fn remove(disk: &dyn Disk, path: &Path) -> Result<(), StoreError> {
    match disk.remove(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        removed => removed.at("remove", path)?,
    }
    let dir = path.parent().unwrap_or(path);
    disk.sync_dir(dir).at("sync", dir)
}
