use roo_store::disk::OsDisk;
use roo_store::encryption::EncryptedDisk;
use roo_store::file_name::Compression;
use roo_store::keys::{Keys, generate};
use roo_store::log::WholeLog;
use roo_store::log::reader::LogReader;
use roo_store::snapshot_file::{SnapshotWriter, Trailer};

use super::*;
use crate::location::{Credentials, Location};
use crate::store::SourceFile;

const HISTORY: u64 = 0xabc;

/// A payload that is only a transaction header.
pub(crate) fn payload(zxid: i64, time: i64) -> Vec<u8> {
    let mut payload = vec![0; 12];
    payload.extend_from_slice(&zxid.to_be_bytes());
    payload.extend_from_slice(&time.to_be_bytes());
    payload.extend_from_slice(&(-1_i32).to_be_bytes());
    payload
}

struct Backup {
    dir: tempfile::TempDir,
    disk: Arc<dyn Disk>,
    store: Store,
}

impl Backup {
    fn new(disk: Arc<dyn Disk>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let location = Location::Directory(dir.path().join("backup"));
        let store = Store::create(&location, &Credentials::default()).unwrap();
        Self { dir, disk, store }
    }

    /// Saves transactions, whose times are in ms.
    async fn save(&self, after: i64, times: &[i64]) {
        let mut log = WholeLog::begin(self.disk.as_ref(), Zxid(after + 1)).unwrap();
        let mut last = after;
        for time in times {
            last += 1;
            log.push(&payload(last, *time)).unwrap();
        }
        let content = log.into_content();
        let times = times.iter().copied().map(WallTime);
        let times = (times.clone().min().unwrap(), times.max().unwrap());
        let segment = Segment::of(&content, Zxid(after), Zxid(last), times);
        let put = self.store.put_segment(HISTORY, &segment, content);
        put.await.unwrap();
    }

    async fn save_snapshot(&self, zxid: i64, time: i64) {
        let dir = self.dir.path();
        let (zxid, compression) = (Zxid(zxid), Compression::Gzip);
        let file = SnapshotWriter::create(Arc::clone(&self.disk), dir, zxid, compression);
        let path = file.unwrap().finish(Trailer::default()).unwrap().path;
        let file = SourceFile::open(self.disk.as_ref(), &path).unwrap();
        let snapshot = file.describe(zxid, WallTime(time), compression).unwrap();
        let put = self.store.put_snapshot(HISTORY, &snapshot, file);
        put.await.unwrap();
    }

    /// Restores a moment, and returns the zxids in the log.
    async fn restore(&self, moment: Moment) -> (LogEnd, Vec<i64>) {
        let data = tempfile::tempdir().unwrap();
        let catalogue = self.store.catalogue().await.unwrap();
        let plan = catalogue.plan(moment).unwrap();
        let written = plan.write(&self.store, &self.disk, data.path()).await;
        let dir = data.path().join(VERSION_DIR);
        let snapshots = list_snapshots(self.disk.as_ref(), &dir).unwrap();
        let [snapshot] = snapshots.as_slice() else {
            panic!("{snapshots:?}");
        };
        let disk = Arc::clone(&self.disk);
        let log = LogReader::after(disk, &dir, snapshot.zxid, MAX_PAYLOAD);
        let mut log = log.unwrap();
        let mut zxids = Vec::new();
        while let Some(record) = log.next_record().unwrap() {
            zxids.push(record.zxid.0);
        }
        assert_eq!(log.warnings(), []);
        let again = plan.write(&self.store, &self.disk, data.path()).await;
        assert!(matches!(again, Err(BackupError::NotEmpty(_))));
        (written.unwrap(), zxids)
    }

    async fn check(&self) {
        self.save_snapshot(3, 1000).await;
        self.save(3, &[1100, 1200, 1300]).await;
        // Another server has saved a part of it, too.
        self.save(4, &[1200, 1300, 1400, 1400, 1500]).await;
        let restore = async |moment| self.restore(moment).await;
        let (written, zxids) = restore(Moment::Latest).await;
        assert_eq!((written.zxid, written.records), (Zxid(9), 6));
        assert_eq!(zxids, [4, 5, 6, 7, 8, 9]);
        let (written, zxids) = restore(Moment::Time(WallTime(1400))).await;
        assert_eq!((written.zxid, written.time), (Zxid(8), WallTime(1400)));
        assert_eq!(zxids, [4, 5, 6, 7, 8]);
        assert_eq!(restore(Moment::Time(WallTime(1050))).await.1, [0; 0]);
        assert_eq!(restore(Moment::Zxid(Zxid(5))).await.1, [4, 5]);
        assert_eq!(restore(Moment::Zxid(Zxid(3))).await.1, [0; 0]);
    }
}

#[tokio::test]
async fn every_moment_can_be_restored() {
    Backup::new(Arc::new(OsDisk)).check().await;
}

#[tokio::test]
async fn encrypted_backups_stay_encrypted() {
    let keys = Keys::parse(&generate().unwrap()).unwrap();
    let backup = Backup::new(Arc::new(EncryptedDisk::new(Arc::new(OsDisk), keys)));
    backup.check().await;
    let catalogue = backup.store.catalogue().await.unwrap();
    let plan = catalogue.plan(Moment::Latest).unwrap();
    let data = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let error = plan.write(&backup.store, &disk, data.path()).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("is encrypted with the key"), "{error}");
}

#[tokio::test]
async fn damage_is_found() {
    let backup = Backup::new(Arc::new(OsDisk));
    backup.save_snapshot(3, 1000).await;
    backup.save(3, &[1100]).await;
    let logs = backup
        .dir
        .path()
        .join(format!("backup/{HISTORY:016x}/logs"));
    let log = std::fs::read_dir(logs).unwrap().next().unwrap().unwrap();
    let mut content = std::fs::read(log.path()).unwrap();
    content[40] ^= 1;
    std::fs::write(log.path(), content).unwrap();
    let data = tempfile::tempdir().unwrap();
    let catalogue = backup.store.catalogue().await.unwrap();
    let plan = catalogue.plan(Moment::Latest).unwrap();
    let error = plan.write(&backup.store, &backup.disk, data.path()).await;
    assert!(
        matches!(error, Err(BackupError::Damaged { .. })),
        "{error:?}"
    );
    // The directory doesn't look like a finished one.
    let dir = data.path().join(VERSION_DIR);
    assert_eq!(list_snapshots(&OsDisk, &dir).unwrap(), []);
}

#[tokio::test]
async fn old_objects_are_deleted() {
    let backup = Backup::new(Arc::new(OsDisk));
    for zxid in [0, 10, 20] {
        backup.save_snapshot(zxid, zxid * 100).await;
    }
    backup.save(0, &[1; 8]).await;
    backup.save(8, &[2; 8]).await;
    let end = backup.store.list_tail(HISTORY).await.unwrap();
    assert_eq!((end.snapshots.len(), end.segments.len()), (3, 0));
    let after = backup.store.segments_after(HISTORY, Zxid(8)).await.unwrap();
    assert_eq!(after.len(), 1);
    let old = &end.snapshots[..1];
    let deleted = backup.store.delete(HISTORY, old, Zxid(10)).await.unwrap();
    assert_eq!(deleted, 2);
    // Another server may do the same.
    backup.store.delete(HISTORY, old, Zxid(10)).await.unwrap();
    let left = backup.store.catalogue().await.unwrap();
    assert_eq!(left.histories[0].snapshots.len(), 2);
    assert_eq!(left.histories[0].segments.len(), 1);
}
