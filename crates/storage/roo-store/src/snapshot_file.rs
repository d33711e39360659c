//! Snapshot files: a header, the state, and checksums ("seals"). Java: `FileSnap`, `SnapStream`.
//!
//! This module treats the state as opaque bytes.

mod sealed;
mod snappy;
mod upload;

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use roo_proto::ids::Zxid;
use roo_proto::knob::Knob;
use simd_adler32::Adler32;

use crate::disk::{Disk, DiskFile, OpenMode, ReadAhead, read_full_at};
use crate::encryption::{self, Content, FileCipher};
use crate::error::{IoContext, REPAIR, StoreError};
use crate::file_name::{Compression, SnapshotFile, TEMPORARY_PREFIX, snapshot_name};
use crate::keys::Keys;
use crate::snapshot_file::sealed::{
    DecryptingReader, EncryptingWriter, decrypted_len, has_last_part,
};
use crate::snapshot_file::snappy::{SnappyReader, SnappyWriter};

/// The header of every snapshot: `ZKSN`, version 2, database id -1.
const HEADER: [u8; 16] = *b"ZKSN\0\0\0\x02\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF";
/// The string "/" that follows each checksum and ends each uncompressed file.
const SEAL_END: [u8; 5] = *b"\0\0\0\x01/";
const SNAPPY_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const GZIP_MAGIC: [u8; 2] = [0x1F, 0x8B];
/// Maximum length of the data after the first seal, including a digest in the oldest format.
const MAX_TRAILER: usize = 1024;
const BUFFER: Knob = Knob::new("snapshot steps", 1 << 17, 256);
/// How many bytes of a snapshot to read at once. They should stay in the processor's cache.
const READ_BYTES: usize = 1 << 18;
/// How many bytes to write between two syncs of a snapshot. With a single sync at the end of a
/// large snapshot, the log's syncs, and so the clients, would have to wait until all of it is
/// written.
const SYNC_STEP: Knob = Knob::new("snapshot steps", 1 << 20, 1024);
/// How many bytes of a leader's snapshot to write between two syncs. It's more, because nothing is
/// logged meanwhile, and an election may wait for the snapshot.
const RECEIVED_SYNC_STEP: Knob = Knob::new("snapshot steps", 64 << 20, 1024);

/// The digest of the tree at a zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotDigest {
    pub zxid: Zxid,
    /// Version of the algorithm.
    pub version: i32,
    pub digest: u64,
}

/// The optional sections after the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trailer {
    /// Missing in files of older writers.
    pub digest: Option<SnapshotDigest>,
    /// The zxid of the last transaction in the snapshot.
    pub last_zxid: Option<Zxid>,
}

/// An open file as a stream.
struct FileStream {
    file: Box<dyn DiskFile>,
    read_ahead: ReadAhead,
    offset: u64,
    /// Everything before this offset is durable.
    synced: u64,
    sync_step: u64,
}

impl FileStream {
    fn new(file: Box<dyn DiskFile>) -> Self {
        Self {
            file,
            read_ahead: ReadAhead::default(),
            offset: 0,
            synced: 0,
            sync_step: SYNC_STEP.get() as u64,
        }
    }
}

impl Read for FileStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_ahead.before_read(self.file.as_ref(), self.offset);
        let n = self.file.read_at(self.offset, buffer)?;
        self.offset += n as u64;
        Ok(n)
    }
}

impl Write for FileStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_at(self.offset, bytes)?;
        self.offset += bytes.len() as u64;
        if self.offset - self.synced >= self.sync_step {
            self.file.sync_data()?;
            self.synced = self.offset;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Where the compressed data goes.
enum Output {
    Plain(FileStream),
    Encrypted(EncryptingWriter<FileStream>),
}

impl Output {
    /// Begins a file, with a header if new files are encrypted.
    fn begin(disk: &dyn Disk, mut file: FileStream, zxid: Zxid) -> io::Result<Self> {
        let Some(key) = disk.keys().and_then(Keys::for_new_files) else {
            return Ok(Self::Plain(file));
        };
        let (cipher, header) = FileCipher::create(key, Content::Snapshot, zxid)?;
        file.write_all(&header)?;
        Ok(Self::Encrypted(EncryptingWriter::new(file, cipher)))
    }

    fn finish(self) -> io::Result<FileStream> {
        match self {
            Self::Plain(file) => Ok(file),
            Self::Encrypted(parts) => parts.finish(),
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(file) => file.write(bytes),
            Self::Encrypted(parts) => parts.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

enum Compressor {
    Plain(BufWriter<Output>),
    Gzip(Box<GzEncoder<BufWriter<Output>>>),
    Snappy(Box<SnappyWriter<BufWriter<Output>>>),
}

impl Compressor {
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(out) => out.write_all(bytes),
            Self::Gzip(out) => out.write_all(bytes),
            Self::Snappy(out) => out.write_all(bytes),
        }
    }

    fn finish(self) -> io::Result<FileStream> {
        let buffered = match self {
            Self::Plain(out) => out,
            Self::Gzip(out) => out.finish()?,
            Self::Snappy(out) => out.finish()?,
        };
        let output = buffered.into_inner();
        output.map_err(io::IntoInnerError::into_error)?.finish()
    }
}

/// Writes a snapshot under a temporary name, so that it appears complete or not at all.
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    path: PathBuf,
    zxid: Zxid,
    compression: Compression,
    /// `None` once the snapshot has its final name.
    out: Option<Compressor>,
    checksum: Adler32,
}

/// Removes an unfinished snapshot: if the disk is full, the log needs the space.
impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if self.out.take().is_some() {
            // If this fails, the next start removes the file.
            let _ = self.disk.remove(&self.path);
        }
    }
}

impl SnapshotWriter {
    /// Starts a snapshot of the state at `zxid`.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        zxid: Zxid,
        compression: Compression,
    ) -> Result<Self, StoreError> {
        Self::create_as("", SYNC_STEP.get() as u64, disk, dir, zxid, compression)
    }

    /// Like [`Self::create`], for a leader's snapshot. It has another temporary name, because the
    /// server may still be writing a snapshot of its own with the same zxid.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn create_received(
        disk: Arc<dyn Disk>,
        dir: &Path,
        zxid: Zxid,
        compression: Compression,
    ) -> Result<Self, StoreError> {
        Self::create_as(
            "received-",
            RECEIVED_SYNC_STEP.get() as u64,
            disk,
            dir,
            zxid,
            compression,
        )
    }

    fn create_as(
        prefix: &str,
        sync_step: u64,
        disk: Arc<dyn Disk>,
        dir: &Path,
        zxid: Zxid,
        compression: Compression,
    ) -> Result<Self, StoreError> {
        let name = snapshot_name(zxid, compression);
        let path = dir.join(format!("{TEMPORARY_PREFIX}{prefix}{name}"));
        let file = disk.open(&path, OpenMode::Create).at("create", &path)?;
        let stream = FileStream {
            sync_step,
            ..FileStream::new(file)
        };
        let file = Output::begin(disk.as_ref(), stream, zxid).at("write", &path)?;
        let file = BufWriter::with_capacity(BUFFER.get(), file);
        let out = match compression {
            Compression::Plain => Compressor::Plain(file),
            Compression::Gzip => {
                Compressor::Gzip(Box::new(GzEncoder::new(file, flate2::Compression::fast())))
            }
            Compression::Snappy => {
                Compressor::Snappy(Box::new(SnappyWriter::new(file).at("write", &path)?))
            }
        };
        let dir = dir.to_path_buf();
        let checksum = Adler32::new();
        let out = Some(out);
        let mut writer = Self {
            disk,
            dir,
            path,
            zxid,
            compression,
            out,
            checksum,
        };
        writer.write(&HEADER)?;
        Ok(writer)
    }

    /// Appends `bytes` to the state.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.checksum.write(bytes);
        let Some(out) = &mut self.out else {
            return Ok(());
        };
        out.write_all(bytes).at("write", &self.path)
    }

    fn write_seal(&mut self) -> Result<(), StoreError> {
        let checksum = u64::from(self.checksum.finish()).to_be_bytes();
        self.write(&checksum)?;
        self.write(&SEAL_END)
    }

    /// Completes the snapshot and renames it to its final name.
    ///
    /// # Errors
    /// If a disk operation fails; the file is removed then.
    pub fn finish(mut self, trailer: Trailer) -> Result<SnapshotFile, StoreError> {
        self.write_seal()?;
        if let Some(digest) = trailer.digest {
            self.write(&digest.zxid.0.to_be_bytes())?;
            self.write(&digest.version.to_be_bytes())?;
            self.write(&digest.digest.to_be_bytes())?;
            self.write_seal()?;
        }
        if let Some(zxid) = trailer.last_zxid {
            self.write(&zxid.0.to_be_bytes())?;
            self.write_seal()?;
        }
        let path = self.dir.join(snapshot_name(self.zxid, self.compression));
        let published = self
            .out
            .take()
            .map_or(Ok(0), |out| self.publish(out, &path));
        let len = published.inspect_err(|_| {
            let _ = self.disk.remove(&self.path);
        })?;
        self.disk.sync_dir(&self.dir).at("sync", &self.dir)?;
        Ok(SnapshotFile {
            zxid: self.zxid,
            path,
            len,
            compression: self.compression,
            temporary: false,
        })
    }

    /// Flushes and syncs the file, and renames it to `target`. Returns its length.
    fn publish(&self, out: Compressor, target: &Path) -> Result<u64, StoreError> {
        let mut stream = out.finish().at("write", &self.path)?;
        stream.file.sync_data().at("sync", &self.path)?;
        let renamed = self.disk.rename(&self.path, target);
        renamed.at("rename", &self.path)?;
        Ok(stream.offset)
    }
}

/// Whether a file looks complete, without reading all of it: the check that Apache makes before
/// loading a snapshot.
///
/// # Errors
/// If the file can't be read.
pub fn looks_complete(disk: &dyn Disk, snapshot: &SnapshotFile) -> Result<bool, StoreError> {
    let path = &snapshot.path;
    let file = disk.open(path, OpenMode::Read).at("open", path)?;
    let read = |offset: u64, buffer: &mut [u8]| {
        read_full_at(file.as_ref(), offset, buffer).at("read", path)
    };
    let looks_complete = match snapshot.compression {
        Compression::Plain => {
            let mut end = [0; SEAL_END.len()];
            snapshot.len >= 10
                && read(snapshot.len - end.len() as u64, &mut end)? == end.len()
                && end == SEAL_END
        }
        Compression::Gzip => {
            let mut magic = [0; GZIP_MAGIC.len()];
            read(0, &mut magic)? == magic.len() && magic == GZIP_MAGIC
        }
        Compression::Snappy => {
            let mut magic = [0; SNAPPY_MAGIC.len()];
            read(0, &mut magic)? == magic.len() && magic == SNAPPY_MAGIC
        }
    };
    if looks_complete {
        return Ok(true);
    }
    match cipher_of(disk, file.as_ref(), path) {
        Ok(Some(cipher)) => has_last_part(file.as_ref(), &cipher).at("read", path),
        Ok(None) => Ok(false),
        // Reading the file will report the missing key or the damage.
        Err(StoreError::NoKey { .. } | StoreError::Corrupt { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

/// The cipher of an encrypted snapshot; `None` if the file doesn't begin like one.
fn cipher_of(
    disk: &dyn Disk,
    file: &dyn DiskFile,
    path: &Path,
) -> Result<Option<FileCipher>, StoreError> {
    let mut header = [0; encryption::HEADER_LEN];
    let count = read_full_at(file, 0, &mut header).at("read", path)?;
    if count < header.len() || !encryption::is_encrypted(&header) {
        return Ok(None);
    }
    FileCipher::open(disk.keys(), Content::Snapshot, path, &header).map(Some)
}

/// A snapshot as it would be in a file without encryption. It may be compressed.
pub struct SnapshotContent {
    pub reader: Box<dyn Read + Send>,
    /// Its length in bytes.
    pub len: u64,
}

/// The content of a snapshot file, decrypted if necessary. Nothing else is checked.
///
/// # Errors
/// If the file can't be read or decrypted.
pub fn content(disk: &dyn Disk, snapshot: &SnapshotFile) -> Result<SnapshotContent, StoreError> {
    let path = &snapshot.path;
    let file = disk.open(path, OpenMode::Read).at("open", path)?;
    let cipher = cipher_of(disk, file.as_ref(), path)?;
    if cipher.is_none() {
        encryption::check_unencrypted_allowed(disk, path)?;
    }
    let len = file.size().at("read the size of", path)?;
    let mut stream = FileStream::new(file);
    Ok(match cipher {
        None => SnapshotContent {
            reader: Box::new(stream),
            len,
        },
        Some(cipher) => {
            stream.offset = encryption::HEADER_LEN as u64;
            SnapshotContent {
                reader: Box::new(DecryptingReader::new(stream, cipher, len)),
                len: decrypted_len(len),
            }
        }
    })
}

fn decompress(input: Box<dyn Read + Send>, compression: Compression) -> Box<dyn Read + Send> {
    let buffered = |input| BufReader::with_capacity(BUFFER.get(), input);
    match compression {
        Compression::Plain => input,
        Compression::Gzip => Box::new(GzDecoder::new(buffered(input))),
        Compression::Snappy => Box::new(SnappyReader::new(buffered(input))),
    }
}

/// Whether a snapshot's content is truncated, as if its writer had been stopped. Unlike
/// [`looks_complete`], this reads all of it, so it also works for compressed ones.
pub(crate) fn ends_early(disk: &dyn Disk, snapshot: &SnapshotFile) -> bool {
    let Ok(content) = content(disk, snapshot) else {
        return false;
    };
    let mut input = decompress(content.reader, snapshot.compression);
    let mut end = Vec::new();
    loop {
        match input
            .by_ref()
            .take(BUFFER.get() as u64)
            .read_to_end(&mut end)
        {
            Ok(0) => return end != SEAL_END,
            Ok(_) => end = end.split_off(end.len().saturating_sub(SEAL_END.len())),
            Err(error) => return error.kind() == io::ErrorKind::UnexpectedEof,
        }
    }
}

/// Durably copies a snapshot to another file, which is encrypted if new files are.
pub(crate) fn copy(
    disk: &dyn Disk,
    snapshot: &SnapshotFile,
    target: &Path,
) -> Result<(), StoreError> {
    let path = &snapshot.path;
    let mut content = content(disk, snapshot)?.reader;
    let file = disk.open(target, OpenMode::Create).at("create", target)?;
    let copied = Output::begin(disk, FileStream::new(file), snapshot.zxid).and_then(|output| {
        let mut output = BufWriter::with_capacity(BUFFER.get(), output);
        io::copy(&mut content, &mut output)?;
        let output = output.into_inner();
        let mut stream = output.map_err(io::IntoInnerError::into_error)?.finish()?;
        stream.file.sync_data()
    });
    copied.at("copy", path)
}

/// Reads a snapshot: first the state, with [`SnapshotReader::peek`] and [`SnapshotReader::consume`]
/// or [`SnapshotReader::read_exact`], then the remaining sections, with [`SnapshotReader::finish`],
/// which verifies the checksums.
pub struct SnapshotReader {
    path: PathBuf,
    input: Box<dyn Read + Send>,
    /// The read buffer; `unread` is the range in it that hasn't been consumed yet.
    buffer: Vec<u8>,
    unread: Range<usize>,
    checksum: Adler32,
    offset: u64,
    /// The most bytes that [`SnapshotReader::peek`] may be asked for.
    max_record: usize,
}

impl SnapshotReader {
    /// Opens a file and checks its header.
    ///
    /// # Errors
    /// If the file can't be read or isn't a snapshot.
    pub fn open(disk: &dyn Disk, snapshot: &SnapshotFile) -> Result<Self, StoreError> {
        let path = snapshot.path.clone();
        let reader = content(disk, snapshot)?.reader;
        Self::begin(decompress(reader, snapshot.compression), path)
    }

    fn begin(input: Box<dyn Read + Send>, path: PathBuf) -> Result<Self, StoreError> {
        let mut reader = Self {
            path,
            input,
            buffer: vec![0; READ_BYTES],
            unread: 0..0,
            checksum: Adler32::new(),
            offset: 0,
            max_record: usize::MAX,
        };
        let mut header = [0; HEADER.len()];
        reader.read_exact(&mut header)?;
        if header.get(..4) != HEADER.get(..4) {
            return Err(reader.corrupt("it doesn't begin with ZKSN, so it isn't a snapshot"));
        }
        Ok(reader)
    }

    /// An error that reports damage at the current offset.
    #[must_use]
    pub fn corrupt(&self, what: impl Into<String>) -> StoreError {
        let advice = format!(
            "nothing was changed; without it, the server starts from an older snapshot, if there is \
             one and the logs reach back to it; otherwise, {REPAIR}"
        );
        StoreError::corrupt(&self.path, self.offset, what, &advice)
    }

    /// Returns all bytes that have been read but not consumed. Reads more if there are fewer than
    /// `min_len`.
    ///
    /// # Errors
    /// If the file ends early or can't be read or decompressed, or a record of an upload is too long.
    pub fn peek(&mut self, min_len: usize) -> Result<&[u8], StoreError> {
        let max_len = self.max_record;
        if min_len > max_len {
            return Err(self.corrupt(format!(
                "a record has at least {min_len} bytes, but the limit is {max_len}: if a node is really \
                 that large, raise jute.maxbuffer"
            )));
        }
        while self.unread.len() < min_len {
            if !self.read_more()? {
                return Err(self.corrupt("it is truncated"));
            }
        }
        Ok(self.buffer.get(self.unread.clone()).unwrap_or_default())
    }

    /// Reads some bytes. Returns false at the end. The buffer grows only with the bytes that arrive.
    fn read_more(&mut self) -> Result<bool, StoreError> {
        self.buffer.copy_within(self.unread.clone(), 0);
        self.unread = 0..self.unread.len();
        if self.unread.end == self.buffer.len() {
            self.buffer.resize(self.unread.end + READ_BYTES, 0);
        }
        let room = self.buffer.get_mut(self.unread.end..).unwrap_or_default();
        match self.input.read(room) {
            Ok(count) => {
                self.unread.end += count;
                Ok(count > 0)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(true),
            Err(error) => Err(self.corrupt(format!("cannot read further: {error}"))),
        }
    }

    /// Consumes the first `count` bytes that [`SnapshotReader::peek`] has returned.
    pub fn consume(&mut self, count: usize) {
        let end = self.unread.end.min(self.unread.start + count);
        let consumed = self.buffer.get(self.unread.start..end);
        self.checksum.write(consumed.unwrap_or_default());
        self.unread.start = end;
        self.offset += count as u64;
    }

    /// Fills the buffer with the next bytes of the state.
    ///
    /// # Errors
    /// Like [`SnapshotReader::peek`].
    pub fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), StoreError> {
        let bytes = self.peek(buffer.len())?;
        if let Some(bytes) = bytes.get(..buffer.len()) {
            buffer.copy_from_slice(bytes);
        }
        self.consume(buffer.len());
        Ok(())
    }

    fn read_i64(&mut self) -> Result<i64, StoreError> {
        let mut bytes = [0; 8];
        self.read_exact(&mut bytes)?;
        Ok(i64::from_be_bytes(bytes))
    }

    fn verify_seal(&mut self) -> Result<(), StoreError> {
        let expected = i64::from(self.checksum.finish());
        let found = self.read_i64()?;
        let mut end = [0; SEAL_END.len()];
        self.read_exact(&mut end)?;
        if found != expected || end != SEAL_END {
            return Err(self.corrupt("its checksum doesn't match its content"));
        }
        Ok(())
    }

    /// Reads and verifies the sections after the state.
    ///
    /// # Errors
    /// If a checksum doesn't match or there is unexpected data.
    pub fn finish(mut self) -> Result<Trailer, StoreError> {
        self.verify_seal()?;
        while self.unread.len() <= MAX_TRAILER && self.read_more()? {}
        let rest = self.unread.len();
        let mut trailer = Trailer::default();
        if rest > MAX_TRAILER {
            return Err(self.corrupt("there is data after its end"));
        }
        // With their seals, the section with the last zxid has 21 bytes, and the digest section,
        // which comes first, has 33. Both are optional.
        let has_digest = rest > 21;
        let has_zxid = rest == 21 || rest >= 54;
        if has_digest {
            trailer.digest = self.digest_section()?;
            self.verify_seal()?;
        }
        if has_zxid {
            trailer.last_zxid = Some(Zxid(self.read_i64()?));
            self.verify_seal()?;
        }
        if !self.unread.is_empty() {
            return Err(self.corrupt("there is data after its end"));
        }
        Ok(trailer)
    }

    fn digest_section(&mut self) -> Result<Option<SnapshotDigest>, StoreError> {
        let zxid = Zxid(self.read_i64()?);
        let mut version = [0; 4];
        self.read_exact(&mut version)?;
        let version = i32::from_be_bytes(version);
        if version >= 2 {
            let digest = self.read_i64()?.cast_unsigned();
            return Ok(Some(SnapshotDigest {
                zxid,
                version,
                digest,
            }));
        }
        // The first 3.6 versions wrote a hex string, computed with another algorithm.
        let mut length = [0; 4];
        self.read_exact(&mut length)?;
        let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > MAX_TRAILER {
            return Err(self.corrupt("its digest has an impossible length"));
        }
        self.read_exact(&mut vec![0; length])?;
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
