//! The two small files that store epochs: `acceptedEpoch` (promised to a prospective leader) and
//! `currentEpoch` (the server has adopted its leader's history). Decimal text, as Apache writes it.
//! Java: `QuorumPeer.loadDataBase`, `AtomicFileOutputStream`.
//!
//! This module only guarantees that a write is atomic; its callers decide when to write.

use std::path::Path;

use roo_proto::ids::Zxid;

use crate::disk::{Disk, DiskTask, small_file};
use crate::error::StoreError;

/// The size limit of an epoch file, in bytes.
const MAX_TEXT: usize = 64;

/// Selects one of the two epoch files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochFile {
    /// `acceptedEpoch`
    Accepted,
    /// `currentEpoch`
    Current,
}

impl EpochFile {
    /// The name of the file.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Accepted => "acceptedEpoch",
            Self::Current => "currentEpoch",
        }
    }
}

/// The content of both files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Epochs {
    /// The highest epoch that this server has accepted from a prospective leader.
    pub accepted: u32,
    /// The epoch whose leader's history this server has adopted; never above `accepted`.
    pub current: u32,
}

impl Epochs {
    /// Raises `current` to the epoch of `last`, the last zxid of the history.
    ///
    /// Compat: C-50 in differences.md: if the history reaches into an accepted epoch that isn't in
    /// `currentEpoch` yet, a learner stopped between the two writes. It has everything its leader
    /// started the epoch with, so it adopts the epoch. The exception is a `currentEpoch` of 0: that
    /// learner had no history of its own, and may have received only a part of its leader's.
    pub(crate) fn advanced_to(self, last: Zxid) -> Self {
        let current = if self.current == 0 {
            0
        } else {
            self.current.max(last.epoch())
        };
        Self { current, ..self }
    }
}

/// Reads the epochs in a directory without `roo.state`, whose history ends with `last`. A missing
/// epoch is taken from the history: the directory is new or was a standalone server's.
///
/// # Errors
/// If a file can't be read, doesn't contain an epoch, or contradicts the other one or the history.
pub(crate) fn infer(disk: &dyn Disk, dir: &Path, last: Zxid) -> Result<Epochs, StoreError> {
    let accepted_file = read(disk, dir, EpochFile::Accepted)?;
    let current_file = read(disk, dir, EpochFile::Current)?;
    let accepted = accepted_file.unwrap_or(last.epoch());
    let current = current_file.unwrap_or(last.epoch());
    if accepted < last.epoch() {
        return Err(StoreError::layout(
            &dir.join(EpochFile::Accepted.name()),
            format!("it says {accepted}, but the history ends with {last}, of a later epoch"),
            ADVICE,
        ));
    }
    if accepted < current {
        return Err(StoreError::layout(
            &dir.join(EpochFile::Accepted.name()),
            format!("it says {accepted}, but currentEpoch says {current}, which cannot be later"),
            ADVICE,
        ));
    }
    Ok(Epochs { accepted, current }.advanced_to(last))
}

/// Durably rewrites each epoch file that is missing, damaged or differs from `epochs`.
///
/// # Errors
/// If a disk operation fails.
pub(crate) fn store_both(disk: &dyn Disk, dir: &Path, epochs: Epochs) -> Result<(), StoreError> {
    for (file, epoch) in [
        (EpochFile::Accepted, epochs.accepted),
        (EpochFile::Current, epochs.current),
    ] {
        if read(disk, dir, file).ok().flatten() != Some(epoch) {
            store(disk, dir, file, epoch)?;
        }
    }
    Ok(())
}

/// Runs the task `first`, and then [`store_both`]. If neither file exists, that adds no sync to those of
/// `first`, and a power failure can undo it.
pub(crate) fn store_both_after(
    disk: &dyn Disk,
    dir: &Path,
    epochs: Epochs,
    first: DiskTask<'_>,
) -> Result<(), StoreError> {
    let is_missing = |file| matches!(read(disk, dir, file), Ok(None));
    if !is_missing(EpochFile::Accepted) || !is_missing(EpochFile::Current) {
        return first().and_then(|()| store_both(disk, dir, epochs));
    }
    let mut accepted = || store_after(disk, dir, EpochFile::Accepted, epochs.accepted, first);
    store_after(disk, dir, EpochFile::Current, epochs.current, &mut accepted)
}

const ADVICE: &str = "the files in this directory don't belong together: restore all of them \
                      from one backup, or move the directory away and let the server copy \
                      everything from the ensemble";

/// Reads the epoch in a file; `None` without the file.
///
/// # Errors
/// If the file can't be read or holds anything but a number from 0 to 2147483647.
pub(crate) fn read(
    disk: &dyn Disk,
    dir: &Path,
    file: EpochFile,
) -> Result<Option<u32>, StoreError> {
    let path = dir.join(file.name());
    let Some(bytes) = small_file::read(disk, &path, MAX_TEXT)? else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&bytes);
    let epoch = text.trim().parse::<i32>().ok();
    match epoch.and_then(|epoch| u32::try_from(epoch).ok()) {
        Some(epoch) if bytes.len() < MAX_TEXT => Ok(Some(epoch)),
        _ => Err(StoreError::layout(
            &path,
            format!(
                "it says {:?}, expected an epoch as a number from 0 to {}",
                text.chars().take(20).collect::<String>(),
                i32::MAX
            ),
            ADVICE,
        )),
    }
}

/// Durably replaces the epoch in a file.
///
/// # Errors
/// If a disk operation fails; the file then has the old or the new value.
pub(crate) fn store(
    disk: &dyn Disk,
    dir: &Path,
    file: EpochFile,
    epoch: u32,
) -> Result<(), StoreError> {
    small_file::replace(disk, &dir.join(file.name()), epoch.to_string().as_bytes())
}

/// Runs the task `first`, and replaces the epoch in a file only if that task succeeds. The new
/// content is synced under a temporary name while `first` runs, so the two syncs overlap. Like
/// Apache's server, this doesn't sync the directory, so a power failure can undo it.
pub(crate) fn store_after(
    disk: &dyn Disk,
    dir: &Path,
    file: EpochFile,
    epoch: u32,
    first: DiskTask<'_>,
) -> Result<(), StoreError> {
    let (path, text) = (dir.join(file.name()), epoch.to_string());
    disk.join(first, &mut || {
        small_file::stage(disk, &path, text.as_bytes())
    })?;
    small_file::publish(disk, &path)
}

#[cfg(test)]
mod tests {
    fn load(disk: &dyn Disk, dir: &Path, last: Zxid) -> Result<Epochs, StoreError> {
        let epochs = infer(disk, dir, last)?;
        store_both(disk, dir, epochs).map(|()| epochs)
    }

    use std::io;
    use std::path::PathBuf;

    use super::*;
    use crate::disk::read_small;
    use crate::disk::simulated::{Crash, SimDisk};

    fn disk() -> (SimDisk, PathBuf) {
        let (disk, dir) = (SimDisk::new(), PathBuf::from("/d/version-2"));
        disk.create_dir_all(&dir).unwrap();
        (disk, dir)
    }

    fn put(disk: &SimDisk, dir: &Path, file: EpochFile, text: &str) {
        small_file::replace(disk, &dir.join(file.name()), text.as_bytes()).unwrap();
    }

    #[test]
    fn missing_epoch_files_are_derived_from_the_history() {
        let (disk, dir) = disk();
        let last = Zxid::new(7, 3);
        let expected = Epochs {
            accepted: 7,
            current: 7,
        };
        assert_eq!(load(&disk, &dir, last).unwrap(), expected);
        for file in [EpochFile::Accepted, EpochFile::Current] {
            assert_eq!(read(&disk, &dir, file).unwrap(), Some(7));
        }
    }

    #[test]
    fn the_text_equals_apaches() {
        let (disk, dir) = disk();
        store(&disk, &dir, EpochFile::Current, 12).unwrap();
        let bytes = read_small(&disk, &dir.join("currentEpoch"), 64).unwrap();
        assert_eq!(bytes.unwrap(), b"12");
        put(&disk, &dir, EpochFile::Current, "13\n");
        assert_eq!(read(&disk, &dir, EpochFile::Current).unwrap(), Some(13));
    }

    #[test]
    fn invalid_content_is_refused_with_the_name_of_the_file() {
        let long = "1".repeat(100);
        for text in [
            "",
            "x",
            "-1",
            "2147483648",
            "1 2",
            "0x1",
            "\0\0\0\0",
            long.as_str(),
        ] {
            let (disk, dir) = disk();
            put(&disk, &dir, EpochFile::Accepted, text);
            let error = load(&disk, &dir, Zxid::ZERO).unwrap_err().to_string();
            assert!(
                error.contains("/d/version-2/acceptedEpoch: it says"),
                "{error}"
            );
        }
    }

    #[test]
    fn inconsistent_files_are_refused() {
        for (accepted, current, last) in [
            ("3", "4", Zxid::ZERO),
            ("3", "3", Zxid::new(4, 1)),
            ("3", "2", Zxid::new(4, 1)),
        ] {
            let (disk, dir) = disk();
            put(&disk, &dir, EpochFile::Accepted, accepted);
            put(&disk, &dir, EpochFile::Current, current);
            let error = load(&disk, &dir, last).unwrap_err().to_string();
            assert!(error.contains("acceptedEpoch: it says 3, but"), "{error}");
        }
    }

    #[test]
    fn a_history_ahead_of_the_current_epoch_but_not_of_the_accepted_one_raises_it() {
        let (disk, dir) = disk();
        put(&disk, &dir, EpochFile::Accepted, "5");
        put(&disk, &dir, EpochFile::Current, "2");
        let epochs = load(&disk, &dir, Zxid::new(4, 9)).unwrap();
        assert_eq!((epochs.accepted, epochs.current), (5, 4));
        assert_eq!(read(&disk, &dir, EpochFile::Current).unwrap(), Some(4));
    }

    #[test]
    fn a_history_that_a_new_learner_got_without_the_epoch_raises_nothing() {
        let (disk, dir) = disk();
        load(&disk, &dir, Zxid::ZERO).unwrap();
        store(&disk, &dir, EpochFile::Accepted, 5).unwrap();
        for _ in 0..2 {
            let epochs = load(&disk, &dir, Zxid::new(4, 9)).unwrap();
            assert_eq!((epochs.accepted, epochs.current), (5, 0));
        }
    }

    #[test]
    fn a_crash_at_any_step_leaves_the_old_epoch_or_the_new_one() {
        let (whole, dir) = disk();
        store(&whole, &dir, EpochFile::Accepted, 9).unwrap();
        let before = whole.steps();
        store(&whole, &dir, EpochFile::Accepted, 10).unwrap();
        let steps = whole.steps() - before;
        assert!(steps >= 4, "{steps}");
        for step in 0..=steps {
            for crash in [Crash::Lost, Crash::Kept, Crash::Torn(1)] {
                let (disk, dir) = disk();
                store(&disk, &dir, EpochFile::Accepted, 9).unwrap();
                disk.fail_from(disk.steps() + step, io::ErrorKind::StorageFull);
                let done = store(&disk, &dir, EpochFile::Accepted, 10).is_ok();
                let disk = disk.after_crash(crash);
                let found = read(&disk, &dir, EpochFile::Accepted).unwrap();
                let expected: &[u32] = if done { &[10] } else { &[9, 10] };
                assert!(expected.contains(&found.unwrap()), "{step} {crash:?}");
            }
        }
    }
}
