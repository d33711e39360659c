//! Removes the directories that version 0.4.0 kept in `dataDir`. Nothing reads them, and they contain
//! the data of deleted nodes.

use std::io::ErrorKind;
use std::path::Path;

use crate::disk::Disk;
use crate::error::{IoContext, StoreError};
use crate::file_name::{TEMPORARY_PREFIX, parse_snapshot_name};

/// Whether a server has written the file with this name.
type NameCheck = fn(&str) -> bool;

const DIRECTORIES: [(&str, NameCheck); 2] =
    [("changes", is_change_file), ("console-undo", is_undo_file)];

/// Removes our files from these directories in `data_dir`, and then each directory if it's empty.
/// Symbolic links are neither followed nor removed. Returns the errors, after removing all it can.
#[must_use]
pub fn remove(disk: &dyn Disk, data_dir: &Path) -> Vec<StoreError> {
    let mut errors = Vec::new();
    // `dataDir` itself may be a link.
    let root = disk.canonical(data_dir);
    let root = root.as_deref().unwrap_or(data_dir);
    for (name, is_ours) in DIRECTORIES {
        let dir = root.join(name);
        if !is_free_of_links(disk, &dir) {
            continue;
        }
        let listed = disk.list(&dir);
        let is_absent = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory);
        if listed.as_ref().is_err_and(|error| is_absent(error.kind())) {
            continue;
        }
        let listed = listed.at("list", &dir).map_err(|error| errors.push(error));
        let entries = listed.unwrap_or_default();
        for entry in entries.iter().filter(|it| !it.is_dir && is_ours(&it.name)) {
            let path = dir.join(&entry.name);
            if is_free_of_links(disk, &path) {
                errors.extend(disk.remove(&path).at("remove", &path).err());
            }
        }
        match disk.remove_dir(&dir) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {}
            removed => errors.extend(removed.at("remove", &dir).err()),
        }
    }
    errors
}

/// Whether `path` exists, and no part of it is a symbolic link.
fn is_free_of_links(disk: &dyn Disk, path: &Path) -> bool {
    disk.canonical(path).is_ok_and(|it| it == path)
}

fn is_change_file(name: &str) -> bool {
    name.split_once('.').is_some_and(|(number, extension)| {
        number.parse::<u32>().is_ok() && matches!(extension, "data" | "index")
    })
}

fn is_undo_file(name: &str) -> bool {
    let name = name.strip_prefix(TEMPORARY_PREFIX).unwrap_or(name);
    parse_snapshot_name(name).is_some_and(|(.., ends_in_tmp)| !ends_in_tmp)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::disk::OsDisk;
    use crate::disk::layer::{DiskLayer, Operation};

    const OURS: [&str; 5] = [
        "changes/1.data",
        "changes/1.index",
        "console-undo/snapshot.1f",
        "console-undo/snapshot.20.gz",
        "console-undo/roo-tmp-snapshot.21",
    ];

    fn create(root: &Path, files: &[&str]) {
        for path in files.iter().map(|it| root.join(it)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "data").unwrap();
        }
    }

    fn existing<'a>(root: &Path, files: &[&'a str]) -> Vec<&'a str> {
        let files = files.iter().copied();
        files.filter(|it| root.join(it).exists()).collect()
    }

    #[test]
    fn both_directories_are_removed_even_if_the_data_directory_is_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let (root, link) = (dir.path().join("data"), dir.path().join("link"));
        create(&root, &OURS);
        symlink(&root, &link).unwrap();
        for _ in 0..2 {
            assert!(remove(&OsDisk, &link).is_empty());
            assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
        }
    }

    #[test]
    fn other_files_stay() {
        let dir = tempfile::tempdir().unwrap();
        let others = [
            "changes/1.data.bak",
            "changes/my.data",
            "changes/2.data/1.data",
            "changes/version-2/log.1",
            "console-undo/snapshot.1f.txt",
        ];
        create(dir.path(), &OURS);
        create(dir.path(), &others);
        assert!(remove(&OsDisk, dir.path()).is_empty());
        assert!(existing(dir.path(), &OURS).is_empty());
        assert_eq!(existing(dir.path(), &others), others);
    }

    #[test]
    fn links_and_their_targets_stay() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        create(root, &["version-2/snapshot.1", "changes/1.data"]);
        symlink("version-2", root.join("console-undo")).unwrap();
        symlink("../version-2/snapshot.1", root.join("changes/2.data")).unwrap();
        assert!(remove(&OsDisk, root).is_empty());
        let kept = ["console-undo/snapshot.1", "changes/2.data"];
        assert_eq!(existing(root, &kept), kept);
        assert!(!root.join("changes/1.data").exists());
    }

    /// Refuses to remove the first of [`OURS`].
    struct Stubborn;

    impl DiskLayer for Stubborn {
        fn inner(&self) -> &dyn Disk {
            &OsDisk
        }

        fn before(&self, operation: Operation<'_>) -> std::io::Result<()> {
            match operation {
                Operation::Remove(path) if path.ends_with(OURS[0]) => {
                    Err(ErrorKind::PermissionDenied.into())
                }
                _ => Ok(()),
            }
        }
    }

    #[test]
    fn a_failure_is_reported_and_the_rest_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path(), &OURS);
        let errors = remove(&Stubborn, dir.path());
        assert!(matches!(&errors[..], [error] if error.path().ends_with(OURS[0])));
        assert_eq!(existing(dir.path(), &OURS), OURS[..1]);
    }
}
