//! A disk for dry runs: it reads the files of an underlying disk, but keeps all changes in memory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::disk::{DirEntry, Disk, DiskFile, DiskLock, OpenMode, Space, read_full_at};
use crate::keys::Keys;

type Content = Arc<Mutex<Vec<u8>>>;

/// A copy-on-write view of a disk, which never modifies the underlying files.
pub struct OverlayDisk {
    disk: Arc<dyn Disk>,
    changes: Mutex<BTreeMap<PathBuf, Change>>,
    /// The directories that were created in the overlay.
    dirs: Mutex<Vec<PathBuf>>,
}

/// What has happened to a file.
#[derive(Clone)]
enum Change {
    Written(Content),
    /// The file's original path on the underlying disk, and its length. The content isn't copied,
    /// because it may be large or unreadable.
    Renamed(PathBuf, u64),
    Removed,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OverlayDisk {
    /// A view of `disk` as it is now.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            changes: Mutex::default(),
            dirs: Mutex::default(),
        }
    }

    fn record_change(&self, path: &Path, change: Change) {
        locked(&self.changes).insert(path.to_owned(), change);
    }

    fn change_at(&self, path: &Path) -> Option<Change> {
        locked(&self.changes).get(path).cloned()
    }

    fn read(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        match self.change_at(path) {
            None => self.disk.open(path, OpenMode::Read),
            Some(Change::Renamed(original, _)) => self.disk.open(&original, OpenMode::Read),
            Some(Change::Written(content)) => Ok(Box::new(MemoryFile(content))),
            Some(Change::Removed) => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn was_created(&self, dir: &Path) -> bool {
        locked(&self.dirs)
            .iter()
            .any(|created| created.starts_with(dir))
    }
}

impl Disk for OverlayDisk {
    fn keys(&self) -> Option<&Keys> {
        self.disk.keys()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = match self.disk.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.was_created(dir) => {
                Vec::new()
            }
            listed => listed?,
        };
        for (path, change) in locked(&self.changes).iter() {
            let name = path.file_name().and_then(|name| name.to_str());
            let Some(name) = name.filter(|_| path.parent() == Some(dir)) else {
                continue;
            };
            entries.retain(|entry| entry.name != name);
            let len = match change {
                Change::Written(content) => locked(content).len() as u64,
                Change::Renamed(_, len) => *len,
                Change::Removed => continue,
            };
            let (name, is_dir) = (name.to_owned(), false);
            entries.push(DirEntry { name, len, is_dir });
        }
        Ok(entries)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut bytes = Vec::new();
        match (mode, self.change_at(path)) {
            (OpenMode::Read, _) | (OpenMode::Modify, Some(Change::Written(_))) => {
                return self.read(path);
            }
            (OpenMode::Modify, _) => {
                let file = self.read(path)?;
                bytes.resize(usize::try_from(file.size()?).map_err(io::Error::other)?, 0);
                let read = read_full_at(file.as_ref(), 0, &mut bytes)?;
                bytes.truncate(read);
            }
            (OpenMode::Create | OpenMode::CreateDirect, _) => {}
        }
        self.record_change(path, Change::Written(Content::new(Mutex::new(bytes))));
        self.read(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let len = self.read(from)?.size()?;
        let renamed = Change::Renamed(from.to_owned(), len);
        self.record_change(to, self.change_at(from).unwrap_or(renamed));
        self.remove(from)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.read(path)?;
        self.record_change(path, Change::Removed);
        Ok(())
    }

    fn sync_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        locked(&self.dirs).push(dir.to_owned());
        Ok(())
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        locked(&self.dirs).retain(|created| created != dir);
        Ok(())
    }

    fn file_id(&self, dir: &Path) -> io::Result<String> {
        match self.change_at(dir) {
            None if !self.was_created(dir) => self.disk.file_id(dir),
            Some(Change::Renamed(original, _)) => self.disk.file_id(&original),
            Some(Change::Removed) => Err(io::ErrorKind::NotFound.into()),
            None | Some(Change::Written(_)) => Ok(String::new()),
        }
    }

    fn space(&self, dir: &Path) -> io::Result<Option<Space>> {
        self.disk.space(dir)
    }

    fn canonical(&self, path: &Path) -> io::Result<PathBuf> {
        if self.was_created(path) {
            return Ok(path.to_owned());
        }
        self.disk.canonical(path)
    }

    /// Always succeeds, because others can't see the changes.
    fn lock(&self, _path: &Path) -> io::Result<Option<DiskLock>> {
        Ok(Some(Box::new(())))
    }
}

struct MemoryFile(Content);

impl DiskFile for MemoryFile {
    fn size(&self) -> io::Result<u64> {
        Ok(locked(&self.0).len() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let content = locked(&self.0);
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        let rest = content.get(from..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut content = locked(&self.0);
        let from = usize::try_from(offset).map_err(io::Error::other)?;
        let end = from + bytes.len();
        if content.len() < end {
            content.resize(end, 0);
        }
        content[from..end].copy_from_slice(bytes);
        Ok(())
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        locked(&self.0).resize(len, 0);
        Ok(())
    }

    fn sync_data(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::read_small;
    use crate::disk::simulated::SimDisk;

    #[test]
    fn changes_are_visible_but_the_other_disk_stays_as_it_was() {
        let real = SimDisk::new();
        let dir = Path::new("/d");
        real.create_dir_all(dir).unwrap();
        for (name, text) in [("a", b"aa"), ("b", b"bb"), ("c", b"cc")] {
            let mut file = real.open(&dir.join(name), OpenMode::Create).unwrap();
            file.write_at(0, text).unwrap();
        }
        let before = real.files();
        let overlay = OverlayDisk::new(Arc::new(real.clone()));
        let mut file = overlay.open(&dir.join("a"), OpenMode::Modify).unwrap();
        file.write_at(1, b"xyz").unwrap();
        overlay.rename(&dir.join("b"), &dir.join("e")).unwrap();
        overlay.remove(&dir.join("c")).unwrap();

        let read = |name| read_small(&overlay, &dir.join(name), 10).unwrap();
        assert_eq!(read("a").unwrap(), b"axyz");
        assert_eq!(read("e").unwrap(), b"bb");
        assert_eq!((read("b"), read("c")), (None, None));
        assert!(overlay.remove(&dir.join("c")).is_err());
        let names = overlay
            .list(dir)
            .unwrap()
            .into_iter()
            .map(|entry| entry.name);
        let mut names: Vec<_> = names.collect();
        names.sort_unstable();
        assert_eq!(names, ["a", "e"]);
        assert_eq!(real.files(), before);
    }
}
