//! Helpers that the tests of several modules share.

pub(crate) mod faults;
pub(crate) mod hooked_disk;
pub(crate) mod server;

use std::path::Path;
use std::sync::Arc;

use roo_proto::ids::Zxid;

use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::disk::simulated::SimDisk;
use crate::error::StoreError;
use crate::file_name::{Compression, SnapshotFile};
use crate::log::reader::{LogReader, Record};
use crate::log::record::{TXN_HEADER_LEN, encode_record};
use crate::log::writer::{LogOptions, LogWriter};
use crate::snapshot_file::{SnapshotReader, SnapshotWriter, Trailer};

/// A disk with these empty directories.
pub(crate) fn disk_with(dirs: &[&str]) -> SimDisk {
    let disk = SimDisk::new();
    for dir in dirs {
        disk.create_dir_all(Path::new(dir)).unwrap();
    }
    disk
}

/// The data directory /d, with its logs in `logs`.
pub(crate) fn data_dir(disk: &SimDisk, logs: &str) -> DataDir {
    DataDir::open(disk, Path::new("/d"), Path::new(logs), true).unwrap()
}

/// A payload with this zxid in its transaction header.
pub(crate) fn payload(zxid: i64, body: &[u8]) -> Vec<u8> {
    let mut payload = vec![0; TXN_HEADER_LEN];
    payload[12..20].copy_from_slice(&zxid.to_be_bytes());
    payload.extend_from_slice(body);
    payload
}

/// A framed record whose payload has the given zxid and body.
pub(crate) fn record(zxid: i64, body: &[u8]) -> Vec<u8> {
    let mut record = Vec::new();
    encode_record(&mut record, &payload(zxid, body));
    record
}

/// A writer whose files grow by `preallocate` bytes.
pub(crate) fn log_writer(disk: &SimDisk, dir: &Path, preallocate: u64) -> LogWriter {
    let options = LogOptions {
        preallocate,
        ..LogOptions::default()
    };
    LogWriter::new(Arc::new(disk.clone()), dir.to_owned(), options)
}

/// Reads the records after `base`, and shows each one to `check`. Returns their zxids, and the
/// reader at its end.
pub(crate) fn read_logs(
    disk: &SimDisk,
    dir: &Path,
    base: i64,
    check: impl Fn(Record<'_>),
) -> Result<(Vec<i64>, LogReader), StoreError> {
    let mut reader = LogReader::after(Arc::new(disk.clone()), dir, Zxid(base), 1 << 16)?;
    let mut zxids = Vec::new();
    while let Some(record) = reader.next_record()? {
        check(record);
        zxids.push(record.zxid.0);
    }
    Ok((zxids, reader))
}

/// Writes the body of a snapshot in pieces, without finishing it.
pub(crate) fn begin_snapshot(
    disk: &SimDisk,
    dir: &Path,
    zxid: i64,
    body: &[u8],
    compression: Compression,
) -> Result<SnapshotWriter, StoreError> {
    let mut writer = SnapshotWriter::create(Arc::new(disk.clone()), dir, Zxid(zxid), compression)?;
    body.chunks(1000)
        .try_for_each(|piece| writer.write(piece))?;
    Ok(writer)
}

/// Reads a snapshot whose body has this length.
pub(crate) fn read_snapshot(
    disk: &SimDisk,
    file: &SnapshotFile,
    len: usize,
) -> Result<(Vec<u8>, Trailer), StoreError> {
    let mut reader = SnapshotReader::open(disk, file)?;
    let mut body = vec![0; len];
    reader.read_exact(&mut body)?;
    Ok((body, reader.finish()?))
}
