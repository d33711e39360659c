use roo_proto::txn;
use roo_store::disk::OpenMode;
use roo_store::disk::simulated::SimDisk;
use roo_store::file_name::{Compression, log_name};
use roo_store::log::WholeLog;

use super::*;
use crate::snapshot::{LoadedSnapshot, write_snapshot};

/// A directory with an empty snapshot and these logs, as the zxid and time of each change.
fn history(logs: &[&[(i64, i64)]]) -> History {
    let (disk, dir): (Arc<dyn Disk>, _) = (Arc::new(SimDisk::new()), Path::new("/d"));
    disk.create_dir_all(dir).unwrap();
    let settings = LoadSettings::for_tools();
    let mut state = LoadedSnapshot::empty(&settings).state;
    write_snapshot(&disk, dir, &mut state, Compression::Plain).unwrap();
    for log in logs {
        let mut content = WholeLog::begin(disk.as_ref(), Zxid(log[0].0)).unwrap();
        for (zxid, time) in *log {
            let header = TxnHeader {
                client_id: 1,
                cxid: 0,
                zxid: Zxid(*zxid),
                time: *time,
            };
            let mut payload = Vec::new();
            let txn = Txn::CreateSession { timeout_ms: 1000 };
            txn::encode_record(&mut payload, &header, &txn, None);
            content.push(&payload).unwrap();
        }
        let path = dir.join(log_name(Zxid(log[0].0)));
        let mut file = disk.open(&path, OpenMode::Create).unwrap();
        file.write_at(0, content.content()).unwrap();
    }
    History::open(&disk, dir, dir, settings)
}

fn last(history: &History, moment: Moment) -> Result<i64, HistoryError> {
    Ok(history.state_at(moment)?.state.last_zxid().0)
}

#[test]
fn a_few_wrong_times_do_not_hide_other_changes() {
    let late = 3_600_000;
    let history = history(&[
        &[(1, 100), (2, late), (3, 300), (4, 350)],
        &[(5, late), (6, 500), (7, 600)],
        &[(8, 0), (9, late), (10, 900), (11, 1000)],
    ]);
    for (time, expected) in [(100, 1), (350, 4), (5000, 11)] {
        let found = last(&history, Moment::Time(WallTime(time))).unwrap();
        assert_eq!(found, expected, "{time}");
    }
    let error = last(&history, Moment::Time(WallTime(-1)))
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("begin at 1970-01-01T00:00:00.100Z"),
        "{error}"
    );
}

#[test]
fn the_moment_before_the_first_change_of_an_epoch_can_be_read() {
    let first = 0x2_0000_0001;
    let history = history(&[&[(1, 100), (2, 200)], &[(first, 300)]]);
    let before = |zxid| last(&history, Moment::Zxid(Zxid(zxid)).previous());
    assert_eq!(before(first).unwrap(), 2);
    assert_eq!(before(first + 1).unwrap(), first);
    let error = before(first + 2).unwrap_err().to_string();
    assert!(error.contains("the backup ends at"), "{error}");
}

#[test]
fn a_damaged_snapshot_is_skipped() {
    let history = history(&[&[(1, 100), (2, 200)]]);
    let mut state = history.state_at(Moment::Zxid(Zxid(1))).unwrap().state;
    let (disk, dir) = (&history.disk, &history.snapshots);
    let newest = write_snapshot(disk, dir, &mut state, Compression::Plain).unwrap();
    let mut file = disk.open(&newest.path, OpenMode::Modify).unwrap();
    file.write_at(24, b"x").unwrap();
    let replay = history.state_at(Moment::Latest).unwrap();
    assert_eq!(replay.records, 2);
    assert_eq!(replay.skipped.unwrap().path(), newest.path);
}

#[test]
fn the_oldest_of_many_snapshots_can_be_restored_and_a_purged_range_is_no_damage() {
    let old = Vec::from_iter((1..=150).map(|zxid| (zxid, zxid)));
    let history = history(&[&old, &[(201, 201), (202, 202)]]);
    let mut state = LoadedSnapshot::empty(&history.settings).state;
    for zxid in (10..=140).chain([200]) {
        state.set_last_zxid(Zxid(zxid));
        write_snapshot(
            &history.disk,
            &history.snapshots,
            &mut state,
            Compression::Plain,
        )
        .unwrap();
    }
    for zxid in [5, 149, 201] {
        assert_eq!(last(&history, Moment::Zxid(Zxid(zxid))).unwrap(), zxid);
    }
    assert_eq!(history.start().unwrap().unwrap().zxid, Zxid(200));
    for moment in [Moment::Zxid(Zxid(170)), Moment::Time(WallTime(170))] {
        let error = last(&history, moment).unwrap_err().to_string();
        assert!(
            error.starts_with("the logs from 0x96 to 0xc8 are no longer in /d"),
            "{error}"
        );
    }
}
