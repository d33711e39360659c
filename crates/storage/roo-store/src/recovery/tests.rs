use std::io;

use super::*;
use crate::data_dir::DataDir;
use crate::disk::simulated::{Crash, SimDisk};
use crate::encryption::tests::disks;
use crate::file_name::Compression;
use crate::log::reader::FileEnd;
use crate::purge::Exemptions;
use crate::snapshot_file::Trailer;
use crate::testing::{
    begin_snapshot, data_dir, log_writer, payload, read_logs, read_snapshot, record,
};

const MAX: usize = 1 << 20;

fn body(zxid: i64) -> Vec<u8> {
    vec![0xAB; usize::try_from(zxid % 37).unwrap()]
}

/// Runs a miniature server, which appends batches, syncs, rolls, and takes snapshots. Returns the
/// last acknowledged zxid, and the error that stopped it.
fn run(disk: &SimDisk) -> (i64, Option<StoreError>) {
    let mut acknowledged = 0;
    let mut work = || -> Result<(), StoreError> {
        let root = PathBuf::from("/d");
        let dir = DataDir::open(disk, &root, &root, true)?;
        write_snapshot(disk, &dir, 0)?;
        let mut log = log_writer(disk, &dir.logs, 512);
        let mut zxid = 0;
        for batch in 1..12 {
            let mut bytes = Vec::new();
            let first = zxid + 1;
            for _ in 0..batch % 4 + 1 {
                zxid += 1;
                bytes.extend(record(zxid, &body(zxid)));
            }
            log.append(Zxid(first), &bytes)?;
            log.sync()?;
            acknowledged = zxid;
            if batch % 3 == 0 {
                log.roll();
                write_snapshot(disk, &dir, zxid)?;
            }
            if batch == 10 {
                crate::purge::purge(disk, &dir, 3, Exemptions::default())?;
            }
        }
        Ok(())
    };
    let failed = work().err();
    (acknowledged, failed)
}

/// Writes a snapshot that contains only its zxid.
fn write_snapshot(disk: &SimDisk, dir: &DataDir, zxid: i64) -> Result<SnapshotFile, StoreError> {
    let body = zxid.to_be_bytes();
    begin_snapshot(disk, &dir.snapshots, zxid, &body, Compression::Plain)?.finish(Trailer {
        digest: None,
        last_zxid: Some(Zxid(zxid)),
    })
}

/// Reads the records after `base`, and checks that they are all there, unchanged.
fn replay(disk: &SimDisk, dir: &Path, base: i64) -> Result<ReplayReport, StoreError> {
    let (zxids, reader) = read_logs(disk, dir, base, |record| {
        assert_eq!(record.payload, payload(record.zxid.0, &body(record.zxid.0)));
    })?;
    assert_eq!(zxids, Vec::from_iter(base + 1..=reader.last_zxid().0));
    Ok(ReplayReport {
        bytes: 0,
        records: reader.records(),
        last: reader.last_zxid(),
        files: reader.opened().to_vec(),
        warnings: reader.warnings().to_vec(),
    })
}

/// Recovers the history, makes it durable, and returns the last zxid.
fn recovered(disk: &SimDisk) -> Result<i64, StoreError> {
    let root = PathBuf::from("/d");
    let dir = DataDir::open(disk, &root, &root, true)?;
    let mut base = 0;
    let candidates = snapshots(disk, &dir.snapshots)?.candidates;
    let snapshot = candidates.first();
    if let Some(file) = snapshot {
        base = file.zxid.0;
        assert_eq!(read_snapshot(disk, file, 8)?.0, base.to_be_bytes());
    }
    let replayed = replay(disk, &dir.logs, base)?;
    let snapshot = snapshot.map(|file| file.path.as_path());
    make_durable(disk, &dir.logs, snapshot, &replayed)?;
    Ok(replayed.last.0)
}

/// All the ways in which a crash may treat unsynced data.
const CRASHES: [Crash; 5] = [
    Crash::Lost,
    Crash::Kept,
    Crash::Torn(0),
    Crash::Torn(20),
    Crash::Torn(51),
];

/// Runs the miniature server with a failure at each step, and returns the disks.
fn failed_runs() -> impl Iterator<Item = (u64, i64, SimDisk)> {
    disks().into_iter().enumerate().flat_map(|(kind, whole)| {
        let (_, failed) = run(&whole);
        assert!(failed.is_none(), "{failed:?}");
        (0..whole.steps()).map(move |step| {
            let disk = disks()[kind].clone();
            disk.fail_from(step, io::ErrorKind::StorageFull);
            let (acknowledged, failed) = run(&disk);
            assert!(failed.is_some(), "step {step} did not fail");
            (step, acknowledged, disk)
        })
    })
}

#[test]
fn recovered_records_survive_a_power_failure() {
    let mut unsynced = 0;
    for (step, acknowledged, disk) in failed_runs() {
        let killed = disk.after_kill();
        let found = recovered(&killed).unwrap();
        unsynced += u32::from(found > acknowledged);
        for crash in CRASHES {
            let again = recovered(&killed.after_crash(crash)).unwrap();
            assert_eq!(again, found, "step {step}, {crash:?}");
        }
    }
    assert!(unsynced > 3, "{unsynced} kills left unsynced records");
}

#[test]
fn after_recovery_only_zeros_follow_the_last_record() {
    let mut cut = 0;
    for (step, _, disk) in failed_runs() {
        for crash in CRASHES {
            let disk = disk.after_crash(crash);
            let torn = |disk: &SimDisk| {
                let logs = list_logs(disk, Path::new("/d/version-2"));
                let ending = |path: &Path| {
                    let mut reader = FileReader::open(disk, path, MAX).unwrap();
                    while reader.next_record().unwrap().is_some() {}
                    reader.ending().cloned()
                };
                let clean = Some(FileEnd::Clean);
                let logs = logs.unwrap_or_default();
                logs.iter().filter(|log| ending(&log.path) != clean).count()
            };
            let before = torn(&disk);
            recovered(&disk).unwrap();
            assert_eq!(torn(&disk), 0, "step {step}, {crash:?}");
            cut += before;
        }
    }
    assert!(cut > 10, "{cut} torn logs");
}

#[test]
fn a_crash_at_any_step_even_of_the_recovery_loses_nothing_that_was_acknowledged() {
    let mut crashes = 0;
    for (step, acknowledged, disk) in failed_runs() {
        for crash in CRASHES {
            crashes += 1;
            let found = recovered(&disk.after_crash(crash));
            let found = found.unwrap_or_else(|e| panic!("step {step}, {crash:?}: {e}"));
            assert!(
                found >= acknowledged,
                "step {step}, {crash:?}: {found} < {acknowledged}"
            );
            // Only the operations of `make_durable` count as steps that can fail.
            for settling in 0.. {
                let second = disk.after_crash(crash);
                second.fail_from(settling, io::ErrorKind::Other);
                if recovered(&second).is_ok() {
                    break;
                }
                let kept = recovered(&second.after_crash(Crash::Kept)).unwrap();
                let lost = recovered(&second.after_crash(Crash::Lost)).unwrap();
                assert_eq!((kept, lost), (found, found), "step {step}, {crash:?}");
                assert!(settling < 20);
            }
        }
    }
    assert!(crashes > 600, "{crashes}");
}

#[test]
fn replaying_changes_nothing_on_disk() {
    let disk = SimDisk::new();
    run(&disk);
    let steps = disk.steps();
    let dir = Path::new("/d/version-2");
    let base = snapshots(&disk, dir).unwrap().candidates[0].zxid;
    replay(&disk, dir, base.0).unwrap();
    assert_eq!(disk.steps(), steps);
}

#[test]
fn after_a_failure_the_log_is_never_written_again() {
    let disk = SimDisk::new();
    let dir = data_dir(&disk, "/d");
    let mut log = log_writer(&disk, &dir.logs, 512);
    let bytes = record(1, b"");
    log.append(Zxid(1), &bytes).unwrap();
    disk.fail_from(disk.steps(), io::ErrorKind::Other);
    let first = log.sync().unwrap_err().to_string();
    disk.fail_from(u64::MAX, io::ErrorKind::Other);
    let steps = disk.steps();
    assert_eq!(log.append(Zxid(2), &bytes).unwrap_err().to_string(), first);
    assert_eq!(log.sync().unwrap_err().to_string(), first);
    assert_eq!(disk.steps(), steps);
}
