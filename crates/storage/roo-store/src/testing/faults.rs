//! Injects file damage and crashes into a simulated disk, for tests.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use roo_proto::ids::Zxid;
use rustix::io::Errno;

use super::hooked_disk::hooked;
use super::server::path;
use crate::disk::layer::Operation;
use crate::disk::simulated::{Crash, SimDisk};
use crate::disk::{Disk, SECTOR, small_file};
use crate::error::StoreError;
use crate::file_name::list_logs;
use crate::log::reader::FileReader;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    FlippedBit,
    ZeroedSector,
    CutShort,
    Emptied,
    Removed,
    /// The content that the file had earlier.
    OldCopy,
    Unreadable,
}

impl Fault {
    pub(crate) const ALL: [Self; 7] = [
        Self::FlippedBit,
        Self::ZeroedSector,
        Self::CutShort,
        Self::Emptied,
        Self::Removed,
        Self::OldCopy,
        Self::Unreadable,
    ];

    /// Damages a file of `disk`, and returns the disk to use. `None` if `old` has no other version
    /// of the file.
    pub(crate) fn apply(self, disk: &SimDisk, old: &SimDisk, file: &Path) -> Option<Arc<dyn Disk>> {
        let mut bytes = content(disk, file)?;
        let middle = used_len(&bytes) / 2;
        match self {
            Self::FlippedBit => bytes[middle] ^= 1,
            Self::ZeroedSector => bytes.chunks_mut(SECTOR).nth(middle / SECTOR)?.fill(0),
            Self::CutShort => bytes.truncate(middle),
            Self::Emptied => bytes.clear(),
            Self::OldCopy => bytes = content(old, file).filter(|old| *old != bytes)?,
            Self::Removed => {
                small_file::remove(disk, file).unwrap();
                return Some(Arc::new(disk.clone()));
            }
            Self::Unreadable => return Some(unreadable(disk, file.to_owned())),
        }
        overwrite(disk, file, &bytes);
        Some(Arc::new(disk.clone()))
    }
}

/// A disk that can't read a file until that is moved, removed or replaced.
fn unreadable(disk: &SimDisk, file: PathBuf) -> Arc<dyn Disk> {
    let is_gone = AtomicBool::new(false);
    hooked(disk, move |operation| {
        match operation {
            Operation::Read(path) if path == file && !is_gone.load(Ordering::SeqCst) => {
                return Err(Errno::IO.into());
            }
            Operation::Remove(path) | Operation::Rename(path, _) | Operation::Rename(_, path)
                if path == file =>
            {
                is_gone.store(true, Ordering::SeqCst);
            }
            _ => {}
        }
        Ok(())
    })
}

pub(crate) fn content(disk: &SimDisk, file: &Path) -> Option<Vec<u8>> {
    small_file::read(disk, file, 1 << 16).unwrap()
}

/// The length without padding.
pub(crate) fn used_len(bytes: &[u8]) -> usize {
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last + 1)
}

/// Durably changes a file in place.
pub(crate) fn overwrite(disk: &SimDisk, file: &Path, bytes: &[u8]) {
    assert!(content(disk, file).is_some(), "no {}", file.display());
    disk.rewrite(file, |content| bytes.clone_into(content));
}

/// Changes the file with this name in `version-2`.
pub(crate) fn edit(disk: &SimDisk, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = content(disk, &path(name)).unwrap();
    change(&mut bytes);
    overwrite(disk, &path(name), &bytes);
}

/// Runs `work` on copies of a disk that stops after 0, 1, 2, ... changes, until it succeeds. Passes
/// what a crash leaves then to `check`, with what `work` has noted and whether it has succeeded.
/// Returns the number of steps.
pub(crate) fn crash_at_every_step<T: Default>(
    disk: &SimDisk,
    work: impl Fn(&Arc<dyn Disk>, &mut T) -> Result<(), StoreError>,
    check: impl Fn(&SimDisk, &T, bool),
) -> u64 {
    for step in 0.. {
        let disk = disk.after_kill();
        let steps = AtomicU64::new(0);
        let failing = hooked(&disk, move |operation| match operation {
            Operation::Read(_) => Ok(()),
            _ if steps.fetch_add(1, Ordering::SeqCst) < step => Ok(()),
            _ => Err(io::Error::other("the power has failed")),
        });
        let mut noted = T::default();
        let outcome = work(&failing, &mut noted);
        let some_sectors = disk.after_kill();
        let mut random = fastrand::Rng::with_seed(step);
        some_sectors.crash(&mut |below| random.usize(..below));
        let [lost, kept] = [Crash::Lost, Crash::Kept].map(|crash| disk.after_crash(crash));
        for (name, disk) in [("lost", lost), ("kept", kept), ("mixed", some_sectors)] {
            // Shown if the test fails.
            eprintln!("step {step}, unsynced changes {name}: {outcome:?}");
            check(&disk, &noted, outcome.is_ok());
        }
        match outcome {
            Ok(()) => return step,
            Err(error) => assert!(
                error.to_string().contains("the power has failed"),
                "{error}"
            ),
        }
    }
    unreachable!("every run has an end");
}

/// Checks that the logs end with the end of `history`, and have all its records since their first one.
/// An Apache leader would pass a gap on to its learners.
pub(crate) fn assert_logs_have_no_gap(disk: &SimDisk, history: &[Zxid]) {
    let mut logged = Vec::new();
    for log in list_logs(disk, &path("")).unwrap() {
        let mut reader = FileReader::open(disk, &log.path, usize::MAX).unwrap();
        while let Some(record) = reader.next_record().unwrap() {
            logged.push(record.zxid);
        }
    }
    assert!(history.ends_with(&logged), "{logged:?}");
}
