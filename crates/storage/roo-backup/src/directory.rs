//! Writes to a backup in a directory. `object_store` reads and deletes the files, but it would let
//! all users read new ones, and create the directory again while its disk isn't mounted.

use std::fs::DirBuilder;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use roo_store::disk::{Disk, OpenMode, OsDisk};
use roo_store::error::{IoContext, StoreError};
use roo_store::log::append_file::AppendFile;

use crate::error::BackupError;

/// The file that marks a directory as a backup. If it's missing, the backup's disk may not be
/// mounted.
pub const MARKER_FILE: &str = "rookeeper-backup";
const MARKER_TEXT: &str = "Servers save their changes here only while this file exists: without it, \
                         the disk with the backup may not be mounted.\n";

/// How much is written at a time, in bytes.
const MAX_WRITE_BYTES: usize = 256 << 10;

/// A directory with a backup.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    root: PathBuf,
}

impl Directory {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.into() }
    }

    /// Creates the directory and its marker file, if they don't exist.
    pub(crate) fn create_with_marker(&self) -> Result<(), BackupError> {
        OsDisk.create_dir_all(&self.root).at("create", &self.root)?;
        match self.require_marker() {
            Err(BackupError::Disappeared { .. }) => {
                self.put(MARKER_FILE, [Ok(MARKER_TEXT.into())].into_iter())
            }
            outcome => outcome,
        }
    }

    /// Returns an error if the marker file is missing.
    pub(crate) fn require_marker(&self) -> Result<(), BackupError> {
        let mark = self.root.join(MARKER_FILE);
        match OsDisk.open(&mark, OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(BackupError::Disappeared {
                    url: self.root.display().to_string(),
                    mark: mark.display().to_string(),
                })
            }
            opened => Ok(opened.map(|_| ()).at("open", &mark)?),
        }
    }

    /// Atomically writes the file `name` from the chunks in `content`. Creates missing
    /// subdirectories, but never the backup's root directory.
    pub(crate) fn put(
        &self,
        name: &str,
        content: impl Iterator<Item = Result<Vec<u8>, BackupError>>,
    ) -> Result<(), BackupError> {
        let path = self.root.join(name);
        let dir = path.parent().unwrap_or(&self.root);
        self.create_subdirs(dir)?;
        // `object_store` omits names that end in `#` and a number from its listings.
        let random = RandomState::new().hash_one(name);
        let temporary = PathBuf::from(format!("{}#{random}", path.display()));
        let written = write(&temporary, content).and_then(|()| {
            OsDisk.rename(&temporary, &path).at("rename", &temporary)?;
            Ok(OsDisk.sync_dir(dir).at("sync", dir)?)
        });
        if written.is_err() {
            // If this fails, the leftover file only takes space.
            let _ = OsDisk.remove(&temporary);
        }
        written
    }

    /// Creates `dir` and its missing ancestors below the backup's root.
    fn create_subdirs(&self, dir: &Path) -> Result<(), StoreError> {
        let subdirs = dir.ancestors().take_while(|parent| *parent != self.root);
        let mut subdirs: Vec<&Path> = subdirs.collect();
        subdirs.reverse();
        for dir in subdirs {
            match DirBuilder::new().mode(0o700).create(dir) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => {
                    created.at("create", dir)?;
                    let parent = dir.parent().unwrap_or(dir);
                    OsDisk.sync_dir(parent).at("sync", parent)?;
                }
            }
        }
        Ok(())
    }
}

/// Writes and syncs a file, bypassing the page cache where possible. Otherwise each sync of the
/// server's log on the same disk would have to wait until this file's pages are written.
fn write(
    path: &Path,
    mut content: impl Iterator<Item = Result<Vec<u8>, BackupError>>,
) -> Result<(), BackupError> {
    let first = content.next().transpose()?.unwrap_or_default();
    let mode = OpenMode::CreateDirect;
    let mut file =
        AppendFile::create(&OsDisk, path, mode, MAX_WRITE_BYTES, &first).at("create", path)?;
    for piece in content {
        file.append(&piece?).at("write", path)?;
    }
    file.set_len(file.end()).at("write", path)?;
    Ok(file.sync_data().at("sync", path)?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn only_the_owner_can_read_a_backup() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("new/backup");
        let backup = Directory::new(&root);
        backup.create_with_marker().unwrap();
        let pieces = [Ok(b"one ".to_vec()), Ok(b"two".to_vec())];
        backup.put("7/logs/log", pieces.into_iter()).unwrap();
        assert_eq!(fs::read(root.join("7/logs/log")).unwrap(), b"one two");
        for path in ["", "7", "7/logs"] {
            assert_eq!(mode(&root.join(path)), 0o700, "{path}");
        }
        for path in [MARKER_FILE, "7/logs/log"] {
            assert_eq!(mode(&root.join(path)), 0o600, "{path}");
        }
    }

    #[test]
    fn an_unfinished_file_does_not_appear() {
        let dir = tempfile::tempdir().unwrap();
        let backup = Directory::new(dir.path());
        let failed = Err(BackupError::NotEmpty("x".into()));
        let pieces = [Ok(b"one ".to_vec()), failed];
        backup.put("log", pieces.into_iter()).unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_backup_that_disappears_is_not_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("backup");
        let backup = Directory::new(&root);
        backup.create_with_marker().unwrap();
        backup.require_marker().unwrap();
        fs::rename(&root, dir.path().join("gone")).unwrap();
        let error = backup.require_marker().unwrap_err().to_string();
        assert!(error.contains("mount its disk"), "{error}");
        backup.put("7/logs/log", std::iter::empty()).unwrap_err();
        assert!(!root.exists());
        // The disk isn't mounted, but its directory exists.
        fs::create_dir(&root).unwrap();
        backup.require_marker().unwrap_err();
    }
}
