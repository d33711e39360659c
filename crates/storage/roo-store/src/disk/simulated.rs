//! An in-memory file system that loses unsynced data in a crash, tears writes, and fails or damages
//! files on demand. For tests and the simulator.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::io::Errno;

use crate::disk::{DirEntry, Disk, DiskFile, DiskLock, DiskTask, OpenMode, SECTOR, Space};
use crate::error::StoreError;
use crate::keys::Keys;

/// What a crash does to unsynced writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// All of them are lost.
    Lost,
    /// All of them survive.
    Kept,
    /// Of the last write, only this many bytes survive, counted from the first byte that it
    /// changes; the earlier writes survive completely.
    Torn(usize),
}

#[derive(Clone, Debug, Default)]
struct Inode {
    /// The content that programs see.
    content: Vec<u8>,
    /// The content after a crash that loses all unsynced writes.
    durable: Vec<u8>,
    /// The changes since the last sync.
    pending: Vec<Change>,
    /// The offset of a sector that can't be read.
    bad_sector: Option<usize>,
    /// Each open file holds a clone.
    handle: Arc<()>,
}

#[derive(Clone, Debug)]
enum Change {
    Write(u64, Vec<u8>),
    Len(u64),
}

impl Inode {
    fn apply(content: &mut Vec<u8>, change: &Change, limit: usize) {
        match change {
            Change::Write(offset, bytes) => {
                let offset = usize::try_from(*offset).unwrap_or(usize::MAX);
                let bytes = bytes.get(..limit.min(bytes.len())).unwrap_or_default();
                if content.len() < offset + bytes.len() {
                    content.resize(offset + bytes.len(), 0);
                }
                if let Some(target) = content.get_mut(offset..offset + bytes.len()) {
                    target.copy_from_slice(bytes);
                }
            }
            Change::Len(len) => content.resize(usize::try_from(*len).unwrap_or(0), 0),
        }
    }

    fn change(&mut self, change: Change) {
        Self::apply(&mut self.content, &change, usize::MAX);
        self.pending.push(change);
    }

    /// How many leading bytes of the last write match the previous content.
    fn unchanged_prefix_len(&self) -> usize {
        let Some((Change::Write(offset, bytes), earlier)) = self.pending.split_last() else {
            return 0;
        };
        let mut content = self.durable.clone();
        for change in earlier {
            Self::apply(&mut content, change, usize::MAX);
        }
        let offset = usize::try_from(*offset).unwrap_or(usize::MAX);
        let before = content.get(offset..).unwrap_or_default();
        before.iter().zip(bytes).take_while(|(a, b)| a == b).count()
    }

    /// Simulates a crash: the first `whole` changes survive, and `torn` bytes of the next one.
    fn crash(&mut self, whole: usize, torn: usize) {
        for (at, change) in std::mem::take(&mut self.pending).iter().enumerate() {
            match change {
                _ if at < whole => Self::apply(&mut self.durable, change, usize::MAX),
                Change::Write(..) if at == whole => Self::apply(&mut self.durable, change, torn),
                Change::Write(..) | Change::Len(_) => {}
            }
        }
        self.content.clone_from(&self.durable);
    }

    /// Simulates a power failure: each sector, and the length, has any value that it has had since
    /// the last sync.
    fn lose_sectors(&mut self, survives: &mut dyn FnMut() -> bool) {
        let (mut cached, mut len) = (self.durable.clone(), self.durable.len());
        for change in std::mem::take(&mut self.pending) {
            Self::apply(&mut cached, &change, usize::MAX);
            if survives() {
                len = cached.len();
            }
            let Change::Write(offset, bytes) = change else {
                continue;
            };
            let offset = usize::try_from(offset).unwrap_or(0);
            self.durable.resize(self.durable.len().max(cached.len()), 0);
            let sectors = self.durable.chunks_mut(SECTOR).zip(cached.chunks(SECTOR));
            let written = sectors.take((offset + bytes.len()).div_ceil(SECTOR));
            for (old, new) in written.skip(offset / SECTOR).filter(|_| survives()) {
                old[..new.len()].copy_from_slice(new);
            }
        }
        self.durable.resize(len, 0);
        self.content.clone_from(&self.durable);
    }

    fn sync(&mut self) {
        for change in self.pending.drain(..) {
            Self::apply(&mut self.durable, &change, usize::MAX);
        }
    }
}

/// A change to a file name since its directory was synced.
#[derive(Clone, Debug)]
struct NameChange {
    /// The name that disappears.
    removed: Option<PathBuf>,
    /// The name that appears, and the index of its inode.
    added: Option<(PathBuf, usize)>,
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<PathBuf, usize>) {
        if let Some(path) = &self.removed {
            names.remove(path);
        }
        if let Some((path, inode)) = &self.added {
            names.insert(path.clone(), *inode);
        }
    }

    fn is_in(&self, dir: &Path) -> bool {
        let path = self
            .removed
            .as_ref()
            .or(self.added.as_ref().map(|new| &new.0));
        path.is_some_and(|path| path.parent() == Some(dir))
    }
}

#[derive(Clone, Debug, Default)]
struct DiskState {
    inodes: Vec<Inode>,
    /// The names that programs see.
    names: BTreeMap<PathBuf, usize>,
    /// The names after a crash that loses all unsynced changes.
    durable_names: BTreeMap<PathBuf, usize>,
    /// The changes that lead from `durable_names` to `names`, in order.
    name_changes: Vec<NameChange>,
    /// Removed inodes whose memory hasn't been freed yet.
    removed: Vec<usize>,
    dirs: Vec<PathBuf>,
    /// The number of writes, syncs, renames and removals so far.
    steps: u64,
    /// See [`SimDisk::sequential_syncs`].
    sequential_syncs: u64,
    /// The step from which all operations fail, and the error that they return.
    fail_at: Option<(u64, io::ErrorKind)>,
    /// Direct I/O fails, because the device's blocks are larger than ours.
    has_large_blocks: bool,
    /// See [`Disk::file_id`].
    location: String,
    space: Option<Space>,
}

/// A simulated disk; see the module's documentation. Clones share the same disk.
#[derive(Clone, Debug, Default)]
pub struct SimDisk {
    state: Arc<Mutex<DiskState>>,
    keys: Option<Keys>,
}

impl SimDisk {
    /// An empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty disk whose blocks are too large for our direct I/O.
    #[cfg(test)]
    pub(crate) fn with_large_blocks() -> Self {
        let disk = Self::default();
        disk.state().has_large_blocks = true;
        disk
    }

    /// Another handle to this disk that uses the given encryption keys.
    #[must_use]
    pub fn with_keys(&self, keys: Option<Keys>) -> Self {
        let state = Arc::clone(&self.state);
        Self { state, keys }
    }

    fn with_state(&self, state: DiskState) -> Self {
        Self {
            state: Arc::new(Mutex::new(state)),
            keys: self.keys.clone(),
        }
    }

    /// Changes the directories' location, as copying them would.
    pub fn move_to(&self, location: &str) {
        location.clone_into(&mut self.state().location);
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of writes, syncs, renames and removals so far.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.state().steps
    }

    /// The number of syncs so far, where those that run at the same time count as one.
    #[must_use]
    pub fn sequential_syncs(&self) -> u64 {
        self.state().sequential_syncs
    }

    /// Makes all steps from this one on fail.
    pub fn fail_from(&self, step: u64, kind: io::ErrorKind) {
        self.state().fail_at = Some((step, kind));
    }

    /// Sets the space that the disk reports. Writes succeed regardless of it.
    pub fn set_space(&self, space: Space) {
        self.state().space = Some(space);
    }

    /// The disk as another process finds it if this one is killed now: unsynced data can be read,
    /// but a power failure may still lose it. Clears injected failures.
    #[must_use]
    pub fn after_kill(&self) -> Self {
        let state = self.state();
        let fresh = DiskState {
            inodes: state.inodes.clone(),
            names: state.names.clone(),
            durable_names: state.durable_names.clone(),
            name_changes: state.name_changes.clone(),
            dirs: state.dirs.clone(),
            location: state.location.clone(),
            ..DiskState::default()
        };
        self.with_state(fresh)
    }

    /// The disk as it is after a crash now.
    #[must_use]
    pub fn after_crash(&self, crash: Crash) -> Self {
        let mut state = self.state().clone();
        state.crash(&mut |inode: &Inode| match (crash, inode.pending.len()) {
            (Crash::Lost, _) => (0, 0),
            (Crash::Kept, changes) => (changes, 0),
            (Crash::Torn(bytes), changes) => (
                changes.saturating_sub(1),
                inode.unchanged_prefix_len() + bytes,
            ),
        });
        if crash == Crash::Lost {
            state.keep_names(0);
        } else {
            state.keep_names(usize::MAX);
        }
        self.with_state(state)
    }

    /// Simulates a power failure in place. Each file keeps a random subset of its unsynced sectors,
    /// and a random prefix of the unsynced name changes survives. `random_below` returns a number
    /// below its argument; if it always returns 0, everything unsynced is lost. Clears injected
    /// failures.
    pub fn crash(&self, random_below: &mut dyn FnMut(usize) -> usize) {
        let mut state = self.state();
        for inode in &mut state.inodes {
            if !inode.pending.is_empty() {
                let survival_tenths = [0, 5, 8, 10][random_below(4)];
                inode.lose_sectors(&mut || random_below(10) < survival_tenths);
            }
        }
        let kept = random_below(state.name_changes.len() + 1);
        state.keep_names(kept);
        (state.steps, state.fail_at) = (0, None);
    }

    /// Whether a step has failed because of [`Self::fail_from`].
    #[must_use]
    pub fn has_failed(&self) -> bool {
        let state = self.state();
        state.fail_at.is_some_and(|(at, _)| state.steps > at)
    }

    /// Makes a file's content durable, as the operating system does after a while, and then changes
    /// it in place.
    pub fn rewrite(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        if let Some(inode) = self.state().inode(path) {
            inode.sync();
            change(&mut inode.durable);
            inode.content.clone_from(&inode.durable);
        }
    }

    /// Makes the names in a directory durable, as the operating system does after a while.
    pub fn write_back_names(&self, dir: &Path) {
        self.state().sync_names(dir);
    }

    /// Durably removes a file, or puts another one in its place. A process that has the old one open
    /// doesn't notice.
    pub fn replace(&self, path: &Path, content: Option<&[u8]>) {
        let mut state = self.state();
        let new = content.map(|content| {
            state.inodes.push(Inode {
                content: content.to_vec(),
                durable: content.to_vec(),
                ..Inode::default()
            });
            (path.to_path_buf(), state.inodes.len() - 1)
        });
        state.rename(Some(path.to_path_buf()), new);
        state.keep_names(usize::MAX);
    }

    /// Makes reading the sector that contains `offset` fail with `EIO`.
    pub fn make_unreadable(&self, path: &Path, offset: usize) {
        if let Some(inode) = self.state().inode(path) {
            inode.bad_sector = Some(offset - offset % SECTOR);
        }
    }

    /// All files and their content, as programs see them.
    #[must_use]
    pub fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let state = self.state();
        let content = |inode: usize| state.inodes.get(inode).map(|i| i.content.clone());
        let files = state.names.iter();
        files
            .map(|(path, inode)| (path.clone(), content(*inode).unwrap_or_default()))
            .collect()
    }

    /// Flips bits in one byte of a file, like a worn disk.
    pub fn flip(&self, path: &Path, offset: usize, mask: u8) {
        if let Some(inode) = self.state().inode(path) {
            for content in [&mut inode.content, &mut inode.durable] {
                if let Some(byte) = content.get_mut(offset) {
                    *byte ^= mask;
                }
            }
        }
    }
}

impl DiskState {
    /// `survivors` returns how many changes of a file survive, and how many bytes of the next one.
    fn crash(&mut self, survivors: &mut dyn FnMut(&Inode) -> (usize, usize)) {
        for inode in &mut self.inodes {
            if !inode.pending.is_empty() {
                let (whole, torn) = survivors(inode);
                inode.crash(whole, torn);
            }
        }
        self.steps = 0;
        self.fail_at = None;
    }

    fn inode(&mut self, path: &Path) -> Option<&mut Inode> {
        self.inodes.get_mut(*self.names.get(path)?)
    }

    fn sync_names(&mut self, dir: &Path) {
        for change in self.name_changes.extract_if(.., |change| change.is_in(dir)) {
            change.apply(&mut self.durable_names);
        }
        self.free_removed();
    }

    /// Frees the removed files that are closed and that no crash can bring back. A long simulation
    /// purges gigabytes of snapshots.
    fn free_removed(&mut self) {
        self.removed.retain(|index| {
            let added = self.name_changes.iter().filter_map(|it| it.added.as_ref());
            let mut named = self.durable_names.values().chain(added.map(|it| &it.1));
            let inode = &mut self.inodes[*index];
            let is_needed = Arc::strong_count(&inode.handle) > 1 || named.any(|it| it == index);
            if !is_needed {
                (inode.content, inode.durable) = (Vec::new(), Vec::new());
            }
            is_needed
        });
    }

    /// Makes the first `count` unsynced name changes durable, and undoes the others.
    fn keep_names(&mut self, count: usize) {
        for change in std::mem::take(&mut self.name_changes).iter().take(count) {
            change.apply(&mut self.durable_names);
        }
        self.names = self.durable_names.clone();
    }

    fn rename(&mut self, gone: Option<PathBuf>, new: Option<(PathBuf, usize)>) {
        let change = NameChange {
            removed: gone,
            added: new,
        };
        change.apply(&mut self.names);
        self.name_changes.push(change);
    }

    fn step(&mut self) -> io::Result<()> {
        self.steps += 1;
        match self.fail_at {
            Some((at, kind)) if self.steps > at => Err(kind.into()),
            _ => Ok(()),
        }
    }
}

impl Disk for SimDisk {
    fn space(&self, _dir: &Path) -> io::Result<Option<Space>> {
        Ok(self.state().space)
    }

    fn keys(&self) -> Option<&Keys> {
        self.keys.as_ref()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let state = self.state();
        if !state.dirs.iter().any(|existing| existing == dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let len = |inode: &usize| state.inodes.get(*inode).map_or(0, |it| it.content.len());
        let files = state
            .names
            .iter()
            .map(|(path, inode)| (path, len(inode) as u64, false));
        let all = files.chain(state.dirs.iter().map(|path| (path, 0, true)));
        let here = all.filter(|(path, ..)| path.parent() == Some(dir));
        let entries = here.filter_map(|(path, len, is_dir)| {
            let name = path.file_name()?.to_str()?.to_owned();
            Some(DirEntry { name, len, is_dir })
        });
        Ok(entries.collect())
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.state();
        let existing = state.names.get(path).copied();
        let inode = match (existing, mode) {
            (Some(inode), OpenMode::Read | OpenMode::Modify) => inode,
            (None, OpenMode::Read | OpenMode::Modify) => return Err(io::ErrorKind::NotFound.into()),
            (_, OpenMode::Create | OpenMode::CreateDirect) => {
                state.step()?;
                state.inodes.push(Inode::default());
                let inode = state.inodes.len() - 1;
                state.rename(None, Some((path.to_path_buf(), inode)));
                inode
            }
        };
        Ok(Box::new(SimFile {
            disk: self.clone(),
            inode,
            _handle: Arc::clone(&state.inodes[inode].handle),
            block: (mode == OpenMode::CreateDirect).then_some(BLOCK),
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        let inode = *state.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        state.rename(Some(from.to_path_buf()), Some((to.to_path_buf(), inode)));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        let inode = *state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        state.removed.push(inode);
        state.rename(Some(path.to_path_buf()), None);
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        state.sequential_syncs += 1;
        state.sync_names(dir);
        Ok(())
    }

    fn join(&self, first: DiskTask<'_>, second: DiskTask<'_>) -> Result<(), StoreError> {
        // Either task can finish first on a real disk.
        let mut tasks: [DiskTask<'_>; 2] = [first, second];
        tasks.rotate_left(usize::from(self.steps().is_multiple_of(2)));
        let before = self.sequential_syncs();
        let mut longest = before;
        for task in tasks {
            task()?;
            longest = longest.max(std::mem::replace(
                &mut self.state().sequential_syncs,
                before,
            ));
        }
        self.state().sequential_syncs = longest;
        Ok(())
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        for dir in dir.ancestors() {
            if !state.dirs.iter().any(|existing| existing == dir) {
                state.dirs.push(dir.to_path_buf());
            }
        }
        Ok(())
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        if state.names.keys().any(|path| path.parent() == Some(dir)) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        state.dirs.retain(|existing| existing != dir);
        Ok(())
    }

    fn file_id(&self, path: &Path) -> io::Result<String> {
        let state = self.state();
        let location = &state.location;
        let inode = state.names.get(path);
        let id = inode.map_or_else(|| path.display().to_string(), ToString::to_string);
        Ok(format!("{location}:{id}"))
    }

    fn canonical(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_path_buf())
    }

    fn lock(&self, _path: &Path) -> io::Result<Option<DiskLock>> {
        Ok(Some(Box::new(())))
    }
}

/// The block size for direct I/O. It's smaller than a real one, so that small tests span several
/// blocks.
const BLOCK: usize = 512;

struct SimFile {
    disk: SimDisk,
    inode: usize,
    _handle: Arc<()>,
    block: Option<usize>,
}

impl SimFile {
    fn change(&self, change: Change) -> io::Result<()> {
        let mut state = self.disk.state();
        let failed = state.step();
        if let Some(inode) = state.inodes.get_mut(self.inode) {
            match (failed, change) {
                (Ok(()), change) => inode.change(change),
                // A failed write may have written some of its sectors.
                (Err(error), Change::Write(offset, mut bytes)) => {
                    let middle = offset + bytes.len() as u64 / 2;
                    let written = (middle - middle % SECTOR as u64).saturating_sub(offset);
                    bytes.truncate(usize::try_from(written).unwrap_or(0));
                    if !bytes.is_empty() {
                        inode.change(Change::Write(offset, bytes));
                    }
                    return Err(error);
                }
                (Err(error), Change::Len(_)) => return Err(error),
            }
        }
        Ok(())
    }
}

impl DiskFile for SimFile {
    fn size(&self) -> io::Result<u64> {
        let state = self.disk.state();
        Ok(state
            .inodes
            .get(self.inode)
            .map_or(0, |inode| inode.content.len() as u64))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let state = self.disk.state();
        let (content, bad_sector) = match state.inodes.get(self.inode) {
            Some(inode) => (inode.content.as_slice(), inode.bad_sector),
            None => (&[][..], None),
        };
        let from = usize::try_from(offset)
            .unwrap_or(usize::MAX)
            .min(content.len());
        let rest = content.get(from..).unwrap_or_default();
        let n = rest.len().min(buffer.len());
        if n > 0 && bad_sector.is_some_and(|at| at < from + n && from < at + SECTOR) {
            return Err(Errno::IO.into());
        }
        if let (Some(target), Some(bytes)) = (buffer.get_mut(..n), rest.get(..n)) {
            target.copy_from_slice(bytes);
        }
        Ok(n)
    }

    fn block(&self) -> Option<usize> {
        self.block
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if let Some(block) = self.block {
            let is_aligned = |at: usize| at.is_multiple_of(block);
            let begin = usize::try_from(offset).unwrap_or(1);
            if self.disk.state().has_large_blocks
                || !is_aligned(begin)
                || !is_aligned(bytes.len())
                || !is_aligned(bytes.as_ptr().addr())
            {
                return Err(io::ErrorKind::InvalidInput.into());
            }
        }
        self.change(Change::Write(offset, bytes.to_vec()))
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.change(Change::Len(len))
    }

    fn sync_data(&mut self) -> io::Result<()> {
        let mut state = self.disk.state();
        state.step()?;
        state.sequential_syncs += 1;
        if let Some(inode) = state.inodes.get_mut(self.inode) {
            inode.sync();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_file_is_freed_once_nothing_can_read_it() {
        let (dir, path) = (Path::new("/a"), Path::new("/a/b"));
        for is_open in [false, true] {
            let disk = SimDisk::new();
            let bytes_after_sync = |dir: &Path| {
                disk.sync_dir(dir).unwrap();
                disk.state().inodes[0].durable.len()
            };
            disk.replace(path, Some(b"data"));
            let file = is_open.then(|| disk.open(path, OpenMode::Read).unwrap());
            disk.remove(path).unwrap();
            assert_eq!(bytes_after_sync(Path::new("/other")), 4);
            assert_eq!(bytes_after_sync(dir) == 4, is_open);
            drop(file);
            assert_eq!(bytes_after_sync(dir), 0);
        }
    }
}
