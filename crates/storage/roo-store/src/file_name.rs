//! The names of logs and snapshots: `log.<zxid>`, `snapshot.<zxid>[.gz|.snappy]`, with the zxid in
//! hex.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use roo_proto::ids::Zxid;

use crate::disk::Disk;
use crate::error::{IoContext, StoreError};

/// The prefix of our unfinished files. Apache ignores such names, because its own begin with `log.`
/// or `snapshot.`; a name like `snapshot.<zxid>.tmp` would be a snapshot to it.
pub const TEMPORARY_PREFIX: &str = "roo-tmp-";

/// How a snapshot is compressed (`snapshot.compression.method`), according to its file extension.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Compression {
    /// Not compressed.
    #[default]
    Plain,
    /// One gzip member (`.gz`).
    Gzip,
    /// The framing of snappy-java's `SnappyOutputStream` (`.snappy`).
    Snappy,
}

impl Compression {
    /// The file name extension for this compression, including the dot.
    #[must_use]
    pub const fn extension(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Gzip => ".gz",
            Self::Snappy => ".snappy",
        }
    }
}

/// A log file found in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFile {
    /// The zxid of its first record, according to its name.
    pub zxid: Zxid,
    pub path: PathBuf,
    /// Length in bytes, padding included.
    pub len: u64,
}

/// A snapshot file found in a directory, possibly incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    /// The snapshot includes all changes up to this zxid, according to its name.
    pub zxid: Zxid,
    pub path: PathBuf,
    /// Length in bytes on disk.
    pub len: u64,
    /// The compression, according to the file name's extension.
    pub compression: Compression,
    /// Its name ends in `.tmp`: Apache was writing it for a sync with a learner that didn't
    /// complete.
    pub temporary: bool,
}

/// The name of a log whose first record has the zxid `first`: `log.<zxid>`.
#[must_use]
pub fn log_name(first: Zxid) -> String {
    format!("log.{:x}", first.0)
}

/// `snapshot.<zxid>`, followed by the extension for its compression.
#[must_use]
pub fn snapshot_name(zxid: Zxid, compression: Compression) -> String {
    format!("snapshot.{:x}{}", zxid.0, compression.extension())
}

fn parse_zxid(text: &str) -> Option<Zxid> {
    let digits = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let zxid = digits.then(|| i64::from_str_radix(text, 16).ok())??;
    Some(Zxid(zxid))
}

// Compat: C-07 in differences.md: Apache also reads `log.<zxid>.<anything>` as a log, so it would
// also replay a copy next to the original, such as the `log.<zxid>.fixed` that its own repair tool
// creates. We ignore such names.
fn parse_log_name(name: &str) -> Option<Zxid> {
    parse_zxid(name.strip_prefix("log.")?)
}

/// Returns the zxid, the compression, and whether the name ends in `.tmp`.
pub(crate) fn parse_snapshot_name(name: &str) -> Option<(Zxid, Compression, bool)> {
    let rest = name.strip_prefix("snapshot.")?;
    let (digits, extension) = rest.split_once('.').unwrap_or((rest, ""));
    let (compression, temporary) = match extension {
        "" if !rest.ends_with('.') => (Compression::Plain, false),
        "gz" => (Compression::Gzip, false),
        "snappy" => (Compression::Snappy, false),
        "tmp" => (Compression::Plain, true),
        _ => return None,
    };
    Some((parse_zxid(digits)?, compression, temporary))
}

/// The zxid in the name of a log or a snapshot.
pub(crate) fn zxid_in_name(path: &Path) -> Option<Zxid> {
    let name = path.file_name()?.to_str()?;
    parse_log_name(name).or_else(|| Some(parse_snapshot_name(name)?.0))
}

/// The log files of `dir`, oldest first.
///
/// # Errors
/// If the directory cannot be listed.
pub fn list_logs(disk: &dyn Disk, dir: &Path) -> Result<Vec<LogFile>, StoreError> {
    let mut files = list(disk, dir, |name, path, len| {
        parse_log_name(name).map(|zxid| LogFile { zxid, path, len })
    })?;
    // Sort `log.a` and `log.A` by path, so that their order doesn't depend on the disk.
    files.sort_by(|a, b| a.zxid.cmp(&b.zxid).then_with(|| a.path.cmp(&b.path)));
    Ok(files)
}

/// The snapshot files of `dir`, newest first. Of those with the same zxid, uncompressed ones come
/// first and `.tmp` files last.
///
/// # Errors
/// If the directory cannot be listed.
pub fn list_snapshots(disk: &dyn Disk, dir: &Path) -> Result<Vec<SnapshotFile>, StoreError> {
    let mut files = list(disk, dir, |name, path, len| {
        let (zxid, compression, temporary) = parse_snapshot_name(name)?;
        Some(SnapshotFile {
            zxid,
            path,
            len,
            compression,
            temporary,
        })
    })?;
    let order = |file: &SnapshotFile| (Reverse(file.zxid), file.temporary, file.compression);
    files.sort_by(|a, b| (order(a), &a.path).cmp(&(order(b), &b.path)));
    Ok(files)
}

/// Calls `parse` with the name, path and length of each file in `dir`, and collects the results.
fn list<T>(
    disk: &dyn Disk,
    dir: &Path,
    parse: fn(&str, PathBuf, u64) -> Option<T>,
) -> Result<Vec<T>, StoreError> {
    let entries = disk.list(dir).at("list", dir)?.into_iter();
    let files = entries.filter(|entry| !entry.is_dir);
    Ok(files
        .filter_map(|file| parse(&file.name, dir.join(&file.name), file.len))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_lower_case_hex_without_padding() {
        assert_eq!(log_name(Zxid(0x1_0000_00ab)), "log.1000000ab");
        assert_eq!(snapshot_name(Zxid(0), Compression::Plain), "snapshot.0");
        assert_eq!(
            snapshot_name(Zxid(0x3b), Compression::Gzip),
            "snapshot.3b.gz"
        );
        assert_eq!(
            snapshot_name(Zxid(0x3b), Compression::Snappy),
            "snapshot.3b.snappy"
        );
    }

    #[test]
    fn only_well_formed_names_are_taken() {
        assert_eq!(parse_log_name("log.2e"), Some(Zxid(0x2e)));
        for name in [
            "log.",
            "log.x",
            "log.1.fixed",
            "log.-1",
            "log.+1",
            "logs.1",
            "log",
        ] {
            assert_eq!(parse_log_name(name), None, "{name}");
        }
        assert_eq!(parse_log_name("log.ffffffffffffffff"), None);
        let tmp = parse_snapshot_name("snapshot.40.tmp");
        assert_eq!(tmp, Some((Zxid(0x40), Compression::Plain, true)));
        for name in [
            "snapshot.",
            "snapshot.40.",
            "snapshot.40.bad",
            "snapshot.gz",
            "roo-tmp-1",
        ] {
            assert_eq!(parse_snapshot_name(name), None, "{name}");
        }
    }
}
