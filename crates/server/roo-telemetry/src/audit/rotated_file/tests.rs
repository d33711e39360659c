use std::os::unix::fs::{PermissionsExt, symlink};

use tempfile::TempDir;

use super::*;

const SMALL: Rotation = Rotation {
    max_bytes: 10,
    old_files: 2,
};

fn put(file: &mut RotatedFile, lines: &str) {
    let mut bytes = lines.as_bytes().to_vec();
    file.write(&mut bytes).unwrap();
    assert_eq!(bytes, b"", "everything is written");
}

fn content(dir: &TempDir, name: &str) -> String {
    fs::read_to_string(dir.path().join(name)).unwrap_or_default()
}

#[test]
fn a_full_file_is_followed_by_a_new_one_even_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    let mut file = RotatedFile::open(&path, SMALL).unwrap();
    put(&mut file, "1\n2222\n");
    put(&mut file, "33\n44\n");
    drop(file);
    let mut file = RotatedFile::open(&path, SMALL).unwrap();
    put(&mut file, "555555\n6\n7\n");
    file.sync().unwrap();
    assert_eq!(content(&dir, "a.log"), "6\n7\n");
    assert_eq!(content(&dir, "a.log.1"), "44\n555555\n");
    assert_eq!(content(&dir, "a.log.2"), "1\n2222\n33\n");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
    let mode = fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn a_line_is_never_split_and_no_old_file_is_kept_without_a_number() {
    let dir = tempfile::tempdir().unwrap();
    let rotation = Rotation {
        old_files: 0,
        ..SMALL
    };
    let mut file = RotatedFile::open(&dir.path().join("a.log"), rotation).unwrap();
    put(&mut file, "1\nthis line is too long for any file\n");
    assert_eq!(
        content(&dir, "a.log"),
        "this line is too long for any file\n"
    );
    put(&mut file, "2\n");
    assert_eq!(content(&dir, "a.log"), "2\n");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn a_line_that_a_crash_has_cut_off_gets_an_end() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    fs::write(&path, "whole\nhal").unwrap();
    let unlimited = Rotation {
        max_bytes: 0,
        old_files: 0,
    };
    put(&mut RotatedFile::open(&path, unlimited).unwrap(), "next\n");
    assert_eq!(content(&dir, "a.log"), "whole\nhal\nnext\n");
}

#[test]
fn other_programs_may_move_or_truncate_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    let mut file = RotatedFile::open(&path, SMALL).unwrap();
    put(&mut file, "1\n");
    fs::rename(&path, dir.path().join("moved")).unwrap();
    put(&mut file, "2\n");
    assert_eq!(content(&dir, "moved"), "1\n");
    assert_eq!(content(&dir, "a.log"), "2\n");
    File::create(&path).unwrap();
    put(&mut file, "3\n");
    assert_eq!(content(&dir, "a.log"), "3\n", "without a hole");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
fn what_a_full_disk_refuses_is_kept_for_the_next_attempt() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    symlink("/dev/full", &path).unwrap();
    let mut file = RotatedFile::open(&path, SMALL).unwrap();
    let mut lines = b"1\n2\n".to_vec();
    let refused = file.write(&mut lines).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
    assert_eq!(lines, b"1\n2\n");
    fs::remove_file(&path).unwrap();
    file.write(&mut lines).unwrap();
    assert_eq!(content(&dir, "a.log"), "1\n2\n");
}

#[test]
fn a_pipe_without_a_reader_is_refused_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pipe");
    roo_testkit::disk::make_pipe(&path).unwrap();
    assert!(RotatedFile::open(&path, SMALL).is_err());
    assert!(RotatedFile::open(&dir.path().join("no/a.log"), SMALL).is_err());
}
