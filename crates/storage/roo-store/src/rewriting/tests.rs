use std::io;

use roo_proto::ids::Zxid;

use super::*;
use crate::disk::simulated::{Crash, SimDisk};
use crate::encryption::tests::keys;
use crate::file_name::Compression;
use crate::log::reader::Record;
use crate::replaced_files::{Reason, ReplacedFiles};
use crate::snapshot_file::Trailer;
use crate::testing::{
    begin_snapshot, data_dir, log_writer, payload, read_logs, read_snapshot, record,
};

const BODY: &[u8] = b"data of a node";

/// Ten records in two logs, a snapshot, and two records that a leader's history replaced.
fn history(disk: &SimDisk) {
    let dir = data_dir(disk, "/d");
    let mut log = log_writer(disk, &dir.logs, 512);
    for zxid in 1..=12 {
        log.append(Zxid(zxid), &record(zxid, BODY)).unwrap();
        log.sync().unwrap();
        if zxid == 5 {
            log.roll();
        }
    }
    let mut replaced = ReplacedFiles::new(disk, &dir, Reason::Cut, "2026-12-05T100000Z").unwrap();
    log.truncate(Zxid(10), 1 << 20, &mut replaced.logs).unwrap();
    let snapshot = begin_snapshot(disk, &dir.snapshots, 0, b"state", Compression::Gzip);
    snapshot.unwrap().finish(Trailer::default()).unwrap();
}

/// Checks that everything is there, and returns the keys of the files.
fn check(disk: &SimDisk) -> Vec<Option<KeyId>> {
    let dir = data_dir(disk, "/d");
    let check = |record: Record<'_>| assert_eq!(record.payload, payload(record.zxid.0, BODY));
    let (zxids, _) = read_logs(disk, &dir.logs, 0, check).unwrap();
    assert_eq!(zxids, (1..=10).collect::<Vec<_>>());
    let snapshot = list_snapshots(disk, &dir.snapshots).unwrap().remove(0);
    assert_eq!(read_snapshot(disk, &snapshot, 5).unwrap().0, b"state");
    let files = stored_files(disk, &[dir.snapshots, dir.logs]).unwrap();
    assert_eq!(files.len(), 4, "{files:?}");
    files.into_iter().map(|file| file.key).collect()
}

#[test]
fn all_files_get_the_newest_key_or_none() {
    let disk = SimDisk::new();
    history(&disk);
    assert_eq!(check(&disk), [None; 4]);
    let both = keys(&[2, 1]);
    let steps = [
        (keys(&[1]), keys(&[1]).newest()),
        (both.clone(), keys(&[2]).newest()),
        (both.only_for_reading(), None),
    ];
    for (keys, newest) in steps {
        let disk = disk.with_keys(Some(keys));
        assert_eq!(rewrite(&disk, &data_dir(&disk, "/d")).unwrap().len(), 4);
        assert_eq!(check(&disk), [newest; 4]);
        assert!(rewrite(&disk, &data_dir(&disk, "/d")).unwrap().is_empty());
    }
}

#[test]
fn a_crash_at_any_step_loses_nothing() {
    for step in 0.. {
        let plain = SimDisk::new();
        history(&plain);
        let disk = plain.with_keys(Some(keys(&[1])));
        disk.fail_from(plain.steps() + step, io::ErrorKind::StorageFull);
        let done = rewrite(&disk, &data_dir(&disk, "/d")).is_ok();
        for crash in [Crash::Lost, Crash::Kept, Crash::Torn(30)] {
            let disk = disk.after_crash(crash);
            check(&disk);
            rewrite(&disk, &data_dir(&disk, "/d")).unwrap();
            assert_eq!(check(&disk), [keys(&[1]).newest(); 4]);
        }
        if done {
            assert!(step > 10);
            break;
        }
    }
}

#[test]
fn a_missing_key_or_damage_changes_nothing() {
    let disk = SimDisk::new().with_keys(Some(keys(&[1])));
    history(&disk);
    let before = disk.files();
    let other = disk.with_keys(Some(keys(&[2])));
    let error = rewrite(&other, &data_dir(&other, "/d")).unwrap_err();
    assert!(matches!(error, StoreError::NoKey { .. }), "{error}");
    assert_eq!(disk.files(), before);
    disk.flip(Path::new("/d/version-2/log.1"), 200, 1);
    let damaged = disk.files();
    let newer = disk.with_keys(Some(keys(&[2, 1])));
    rewrite(&newer, &data_dir(&newer, "/d")).unwrap_err();
    assert_eq!(disk.files(), damaged);
}

#[test]
fn an_incomplete_snapshot_does_not_become_one_that_looks_whole() {
    let plain = SimDisk::new();
    history(&plain);
    let path = data_dir(&plain, "/d").snapshots.join("snapshot.b");
    plain.replace(&path, Some(b"ZKSN, and then the power failed"));
    let disk = plain.with_keys(Some(keys(&[1])));
    let rewritten = rewrite(&disk, &data_dir(&disk, "/d")).unwrap();
    assert!(!rewritten.contains(&path));
    let snapshots = list_snapshots(&disk, &data_dir(&disk, "/d").snapshots).unwrap();
    let incomplete = snapshots.iter().find(|file| file.path == path).unwrap();
    assert!(!snapshot_file::looks_complete(&disk, incomplete).unwrap());
}
