//! The files in `dataDir/changes`, which keep older segments of the change buffer (ADR 0064).
//!
//! ```text
//! N.data  := header | (block of events, block of contents)*
//! N.index := header | block of (offset in N.data u64 | summary)*
//! block   := length u32 | adler32 u32 | bytes, which are sealed if the file is encrypted
//! ```
//!
//! Nothing is synced, and nothing else depends on these files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use roo_proto::ids::{WallTime, Zxid};

use crate::disk::{Disk, DiskFile, OpenMode, read_full_at};
use crate::encryption::{self, Content, FileCipher, Nonces};
use crate::error::{IoContext, StoreError};
use crate::keys::Keys;

/// The header of a file that isn't encrypted.
const MAGIC: [u8; 8] = *b"ROOCHNG1";

const DIR: &str = "changes";
const DATA: &str = "data";
const INDEX: &str = "index";
const BLOCK_HEADER_LEN: usize = 8;

/// A file is flushed whenever it has grown by this much. Each write to the disk may delay a sync of the
/// log: smaller ones would do so more often, and the page cache's own for much longer.
const FLUSH_BYTES: u64 = 256 << 10;

/// A data file together with its index.
#[derive(Clone, Copy, Debug)]
pub struct FileInfo {
    pub bytes: u64,
    pub modified: WallTime,
}

struct Writer {
    file: Box<dyn DiskFile>,
    end: u64,
    cipher: Option<FileCipher>,
}

impl Writer {
    fn create(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        let key = disk.keys().and_then(Keys::for_new_files);
        let (cipher, header) = key
            .map(|key| FileCipher::create(key, Content::Changes, Zxid::ZERO))
            .transpose()?
            .unzip();
        let header = header.as_ref().map_or(&MAGIC[..], |it| it);
        let mut file = disk.open(path, OpenMode::Create)?;
        file.write_at(0, header)?;
        Ok(Self {
            file,
            end: header.len() as u64,
            cipher,
        })
    }

    /// Each block is given in pieces.
    fn append(&mut self, blocks: &[&[&[u8]]]) -> io::Result<()> {
        let mut out = Vec::with_capacity(
            blocks
                .iter()
                .copied()
                .flatten()
                .map(|it| BLOCK_HEADER_LEN + it.len() + encryption::OVERHEAD)
                .sum(),
        );
        for block in blocks {
            let start = out.len();
            out.extend([0; BLOCK_HEADER_LEN]);
            match &self.cipher {
                Some(cipher) => cipher.seal(
                    &mut Nonces::random()?,
                    self.end + start as u64,
                    &block.concat(),
                    &mut out,
                )?,
                None => block.iter().for_each(|it| out.extend_from_slice(it)),
            }
            let (header, body) = out[start..].split_at_mut(BLOCK_HEADER_LEN);
            let length = u32::try_from(body.len()).map_err(io::Error::other)?;
            header.copy_from_slice(
                [length, simd_adler32::adler32(&&*body)]
                    .map(u32::to_be_bytes)
                    .as_flattened(),
            );
        }
        let begin = self.end;
        self.file.write_at(begin, &out)?;
        self.end += out.len() as u64;
        if self.end / FLUSH_BYTES > begin / FLUSH_BYTES {
            // This begins to write the new pages, without waiting for them or for the journal.
            self.file.drop_cache();
        }
        Ok(())
    }
}

/// Reads consecutive blocks. It ends at the first one that is damaged.
pub struct Blocks {
    file: Box<dyn DiskFile>,
    len: u64,
    cipher: Option<FileCipher>,
    offset: u64,
}

impl Blocks {
    /// Returns `None` unless the file is readable, and encrypted if and only if new ones are.
    /// Fails only if the process lacks resources, which says nothing about the file.
    fn open(disk: &dyn Disk, path: &Path) -> Result<Option<Self>, StoreError> {
        match disk.open(path, OpenMode::Read).at("open", path) {
            Err(error) if error.is_lack_of_resources() => Err(error),
            file => Ok(file
                .ok()
                .and_then(|file| Self::after_header(disk, path, file))),
        }
    }

    fn after_header(disk: &dyn Disk, path: &Path, file: Box<dyn DiskFile>) -> Option<Self> {
        let mut header = [0; encryption::HEADER_LEN];
        read_full_at(&*file, 0, &mut header).ok()?;
        let (cipher, offset) = match disk.keys().and_then(Keys::for_new_files) {
            Some(_) => (
                Some(FileCipher::open(disk.keys(), Content::Changes, path, &header).ok()?),
                header.len(),
            ),
            None => header.starts_with(&MAGIC).then_some((None, MAGIC.len()))?,
        };
        Some(Self {
            len: file.size().ok()?,
            file,
            cipher,
            offset: offset as u64,
        })
    }
}

impl Iterator for Blocks {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let (position, mut header) = (self.offset, [[0; 4]; 2]);
        let room = self
            .len
            .checked_sub(position)?
            .checked_sub(BLOCK_HEADER_LEN as u64)?;
        read_full_at(&*self.file, position, header.as_flattened_mut()).ok()?;
        let [length, checksum] = header.map(u32::from_be_bytes);
        let mut body = (u64::from(length) <= room).then(|| vec![0; length as usize])?;
        read_full_at(&*self.file, position + BLOCK_HEADER_LEN as u64, &mut body).ok()?;
        if simd_adler32::adler32(&&*body) != checksum {
            return None;
        }
        self.offset += (BLOCK_HEADER_LEN + body.len()) as u64;
        match &self.cipher {
            Some(cipher) => cipher
                .open_in_place(position, &mut body)
                .map(<[u8]>::to_vec),
            None => Some(body),
        }
    }
}

pub struct ChangeFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    is_listed: bool,
    files: BTreeMap<u64, FileInfo>,
    /// The highest number that a file has had.
    newest: u64,
    /// The data file and the index with that number, while they are open.
    open: Option<(Writer, Writer)>,
}

/// The number, path and length of each of our files in `dir`.
fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<(u64, PathBuf, u64)>, StoreError> {
    let entries = unless_missing(disk.list(dir)).at("list", dir)?;
    let files = entries.into_iter().filter_map(|entry| {
        let (number, _) = entry
            .name
            .split_once('.')
            .filter(|it| [DATA, INDEX].contains(&it.1))?;
        Some((
            number.parse::<u32>().ok()?.into(),
            dir.join(&entry.name),
            entry.len,
        ))
    });
    Ok(files.collect())
}

fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

/// Removes the history below the data directory `root`.
///
/// # Errors
/// If a file remains.
pub fn remove_all(disk: &dyn Disk, root: &Path) -> Result<(), StoreError> {
    list(disk, &root.join(DIR))?
        .iter()
        .try_for_each(|(_, path, _)| unless_missing(disk.remove(path)).at("remove", path))
}

impl ChangeFiles {
    /// The files below the data directory `root`, which aren't listed yet.
    #[must_use]
    pub fn new(disk: &Arc<dyn Disk>, root: &Path) -> Self {
        Self {
            disk: Arc::clone(disk),
            dir: root.join(DIR),
            is_listed: false,
            files: BTreeMap::new(),
            newest: 0,
            open: None,
        }
    }

    /// Lists the files below the data directory `root`. Changes nothing.
    ///
    /// # Errors
    /// If their directory can't be read.
    pub fn find(disk: &Arc<dyn Disk>, root: &Path) -> Result<Self, StoreError> {
        let mut files = Self::new(disk, root);
        files.ensure_listed()?;
        Ok(files)
    }

    /// Lists the files, unless that has succeeded before.
    ///
    /// # Errors
    /// If their directory can't be read.
    pub fn ensure_listed(&mut self) -> Result<(), StoreError> {
        if self.is_listed {
            return Ok(());
        }
        for (number, path, len) in list(&*self.disk, &self.dir)? {
            let modified = self.disk.modified(&path).unwrap_or(WallTime(0));
            self.files
                .entry(number)
                .or_insert(FileInfo { bytes: 0, modified })
                .bytes += len;
            self.newest = self.newest.max(number);
        }
        self.is_listed = true;
        Ok(())
    }

    fn path(&self, number: u64, extension: &str) -> PathBuf {
        self.dir.join(format!("{number}.{extension}"))
    }

    /// The files by their numbers.
    #[must_use]
    pub const fn files(&self) -> &BTreeMap<u64, FileInfo> {
        &self.files
    }

    /// The size of all files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.values().map(|it| it.bytes).sum()
    }

    /// Calls `f` with the file number, offset and summary of each segment, oldest first.
    pub fn read_indexes(&self, mut f: impl FnMut(u64, u64, &[u8])) {
        for number in self.files.keys() {
            for block in Blocks::open(&*self.disk, &self.path(*number, INDEX))
                .unwrap_or_default()
                .into_iter()
                .flatten()
            {
                if let Some((offset, summary)) = block.split_first_chunk() {
                    f(*number, u64::from_be_bytes(*offset), summary);
                }
            }
        }
    }

    /// The blocks of a segment: its events, and then its contents. `None` if the file is lost or damaged.
    ///
    /// # Errors
    /// If the process lacks descriptors or memory at the moment.
    pub fn read(&self, number: u64, offset: u64) -> Result<Option<Blocks>, StoreError> {
        Ok(Blocks::open(&*self.disk, &self.path(number, DATA))?.map(|it| Blocks { offset, ..it }))
    }

    /// Saves a segment, whose contents are given in pieces, and returns its file number and offset.
    ///
    /// # Errors
    /// If the disk fails. The next segment then begins a new file.
    pub fn append(
        &mut self,
        summary: &[u8],
        events: &[u8],
        contents: &[&[u8]],
        now: WallTime,
    ) -> io::Result<(u64, u64)> {
        self.ensure_listed().map_err(io::Error::other)?;
        let (mut data, mut index) = match self.open.take() {
            Some(open) => open,
            None => {
                self.disk.create_dir_all(&self.dir)?;
                self.newest += 1;
                self.files.insert(
                    self.newest,
                    FileInfo {
                        bytes: 0,
                        modified: now,
                    },
                );
                let create =
                    |extension| Writer::create(&*self.disk, &self.path(self.newest, extension));
                (create(DATA)?, create(INDEX)?)
            }
        };
        let offset = data.end;
        data.append(&[&[events], contents])?;
        index.append(&[&[&offset.to_be_bytes(), summary]])?;
        self.files.insert(
            self.newest,
            FileInfo {
                bytes: data.end + index.end,
                modified: now,
            },
        );
        self.open = Some((data, index));
        Ok((self.newest, offset))
    }

    /// Ends the current file; the next segment begins a new one.
    pub fn roll(&mut self) {
        self.open = None;
    }

    /// Removes a file and its index.
    ///
    /// # Errors
    /// If the disk fails. The next start tries again.
    pub fn remove(&mut self, number: u64) -> Result<(), StoreError> {
        self.open.take_if(|_| number == self.newest);
        self.files.remove(&number);
        [INDEX, DATA]
            .map(|it| self.path(number, it))
            .iter()
            .try_for_each(|it| unless_missing(self.disk.remove(it)).at("remove", it))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::encryption::tests::disks;
    use crate::testing::hooked_disk::hooked;

    #[test]
    fn files_that_cannot_be_listed_are_not_overwritten() {
        let (sim, root) = (crate::sim_disk::SimDisk::new(), Path::new("/d"));
        let failing_once = || {
            let fails = AtomicBool::new(true);
            hooked(&sim, move |_| {
                if fails.swap(false, Ordering::Relaxed) {
                    return Err(rustix::io::Errno::MFILE.into());
                }
                Ok(())
            })
        };
        assert!(ChangeFiles::find(&failing_once(), root).is_err());
        for number in 1..=2 {
            let mut files = ChangeFiles::new(&failing_once(), root);
            let mut append = || files.append(b"", b"", &[], WallTime(0));
            append().unwrap_err();
            assert_eq!(append().unwrap().0, number);
        }
    }

    #[test]
    fn a_lack_of_descriptors_is_not_damage() {
        struct Exhausted(crate::sim_disk::SimDisk);
        impl crate::disk::layer::DiskLayer for Exhausted {
            fn inner(&self) -> &dyn Disk {
                &self.0
            }
            fn open_file(&self, _: &Path, _: OpenMode) -> io::Result<Box<dyn DiskFile>> {
                Err(rustix::io::Errno::MFILE.into())
            }
        }
        let disk: Arc<dyn Disk> = Arc::new(Exhausted(Default::default()));
        assert!(ChangeFiles::new(&disk, Path::new("/d")).read(1, 0).is_err());
    }

    #[test]
    fn segments_are_read_back_unchanged_or_not_at_all() {
        for sim in disks() {
            let (disk, root): (Arc<dyn Disk>, _) = (Arc::new(sim.clone()), Path::new("/d"));
            let parts: [&[u8]; 3] = [b"secret summary", b"secret events", b"secret contents"];
            ChangeFiles::new(&disk, root)
                .append(parts[0], parts[1], &[parts[2]], WallTime(0))
                .unwrap();
            let read = || {
                let (files, mut found) = (ChangeFiles::find(&disk, root).unwrap(), Vec::new());
                files.read_indexes(|number, offset, summary| {
                    found.push(summary.to_vec());
                    found.extend(files.read(number, offset).unwrap().into_iter().flatten());
                });
                found
            };
            assert_eq!(read(), parts);
            for (path, content) in sim.files() {
                assert_eq!(
                    content.windows(6).any(|it| it == b"secret"),
                    disk.keys().is_none()
                );
                for offset in 0..256 {
                    sim.flip(&path, offset, 0x81);
                    let found = read();
                    assert_eq!(found, parts[..found.len()]);
                    sim.flip(&path, offset, 0x81);
                }
            }
            remove_all(&*disk, root).unwrap();
            assert_eq!(sim.files(), []);
        }
    }
}
