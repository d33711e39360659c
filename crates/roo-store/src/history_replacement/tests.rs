use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use super::*;
use crate::disk::{DiskFile, DiskLock, OpenMode};
use crate::encryption::tests::disks;
use crate::file_name::{Compression, SnapshotFile};
use crate::log::reader::FileReader;
use crate::recovery::{replay, snapshots};
use crate::replaced_files::{Reason, remove_before};
use crate::sim_disk::{Crash, SimDisk};
use crate::small_file;
use crate::snapshot_file::{SnapshotReader, SnapshotWriter, Trailer};
use crate::testing::{self, log_writer};

const MAX: usize = 1 << 20;
const CRASHES: [Crash; 4] = [Crash::Lost, Crash::Kept, Crash::Torn(0), Crash::Torn(30)];

/// Marks who wrote a record or snapshot, to detect mixed histories.
const OLD: u8 = 0xAB;
const NEW: u8 = 0xCD;

fn body(zxid: i64, writer: u8) -> Vec<u8> {
    vec![writer; usize::try_from(zxid % 37).unwrap() + 1]
}

fn payload(zxid: i64, writer: u8) -> Vec<u8> {
    testing::payload(zxid, &body(zxid, writer))
}

fn records(zxids: std::ops::Range<i64>, writer: u8) -> Vec<u8> {
    let records = zxids.map(|zxid| testing::record(zxid, &body(zxid, writer)));
    records.flatten().collect()
}

struct Server {
    disk: SimDisk,
    shared: Arc<dyn Disk>,
    dir: DataDir,
    log: LogWriter,
}

impl Server {
    fn open(disk: SimDisk) -> Self {
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let root = PathBuf::from("/d");
        let dir = DataDir::open(&disk, &root, &root, true).unwrap();
        let log = log_writer(&disk, &dir.logs, 512);
        Self {
            disk,
            shared,
            dir,
            log,
        }
    }

    /// Records 1 to 20 in files of 5, and snapshots at 0, 8 and 16.
    fn with_history() -> Self {
        Self::with_history_on(SimDisk::new())
    }

    fn with_history_on(disk: SimDisk) -> Self {
        let mut server = Self::open(disk);
        server.snapshot(0, OLD).unwrap();
        for first in [1, 6, 11, 16] {
            server.append(first..first + 5, OLD).unwrap();
            server.log.roll();
        }
        server.snapshot(8, OLD).unwrap();
        server.snapshot(16, OLD).unwrap();
        server
    }

    fn append(&mut self, range: std::ops::Range<i64>, writer: u8) -> Result<(), StoreError> {
        let first = Zxid(range.start);
        self.log.append(first, &records(range, writer))?;
        self.log.sync()
    }

    fn writer(&self, zxid: i64, writer: u8) -> Result<SnapshotWriter, StoreError> {
        let (disk, dir) = (Arc::clone(&self.shared), &self.dir.snapshots);
        let mut file = SnapshotWriter::create(disk, dir, Zxid(zxid), Compression::Plain)?;
        file.write(&[writer])?;
        Ok(file)
    }

    fn snapshot(&self, zxid: i64, writer: u8) -> Result<SnapshotFile, StoreError> {
        self.writer(zxid, writer)?.finish(Trailer::default())
    }

    fn replaced_files(&self, reason: Reason) -> Result<ReplacedFiles, StoreError> {
        ReplacedFiles::new(&self.disk, &self.dir, reason, "DATE")
    }

    fn truncate(&mut self, after: i64) -> Result<(), StoreError> {
        let mut replaced_files = self.replaced_files(Reason::Cut)?;
        let (log, after) = (&mut self.log, Zxid(after));
        truncate(
            &self.shared,
            &self.dir,
            log,
            after,
            MAX,
            &mut replaced_files,
        )?;
        replaced_files.remove_older(&self.disk, |_| ())
    }

    fn install(&mut self, zxid: i64) -> Result<(), StoreError> {
        let writer = self.writer(zxid, NEW)?;
        let mut replaced_files = self.replaced_files(Reason::Replaced)?;
        let (log, zxid) = (&mut self.log, Zxid(zxid));
        before_snapshot(&self.shared, &self.dir, log, zxid, MAX, &mut replaced_files)?;
        let path = writer.finish(Trailer::default())?.path;
        after_snapshot(&self.shared, &self.dir, log, &path, &mut replaced_files)?;
        replaced_files.remove_older(&self.disk, |_| ())
    }
}

/// Recovers from the disk and returns who wrote the snapshot, and the last zxid. Checks that the
/// records have the same writer.
fn recovered(disk: &SimDisk) -> (u8, i64) {
    let server = Server::open(disk.clone());
    let found = snapshots(disk, &server.dir.snapshots).unwrap();
    let file = found.candidates.first().expect("a snapshot");
    let mut reader = SnapshotReader::open(disk, file).unwrap();
    let mut writer = [0];
    reader.read_exact(&mut writer).unwrap();
    reader.finish().unwrap();
    let mut check = |zxid: Zxid, found: &[u8]| {
        assert_eq!(found, payload(zxid.0, writer[0]), "{zxid}");
        Ok(())
    };
    let logs = &server.dir.logs;
    let replayed = replay(&server.shared, logs, file.zxid, MAX, &mut check).unwrap();
    (writer[0], replayed.last.0)
}

/// The zxids of all records of the old history, in any directory.
fn records_kept(disk: &SimDisk) -> BTreeSet<i64> {
    let mut kept = BTreeSet::new();
    for (path, _) in disk.files() {
        let name = path.file_name().unwrap().to_str().unwrap();
        if !name.starts_with("log.") {
            continue;
        }
        // Skip a log whose header wasn't written.
        let Ok(mut reader) = FileReader::open(disk, &path, MAX) else {
            continue;
        };
        while let Ok(Some(record)) = reader.next_record() {
            if record.payload == payload(record.zxid.0, OLD) {
                kept.insert(record.zxid.0);
            }
        }
    }
    kept
}

#[test]
fn truncation_removes_exactly_the_later_records() {
    for after in 0..=22 {
        let mut server = Server::with_history();
        server.truncate(after).unwrap();
        let expected = after.min(20);
        let disk = server.disk.after_crash(Crash::Lost);
        assert_eq!(recovered(&disk), (OLD, expected), "after {after}");
        server.append(expected + 1..expected + 4, OLD).unwrap();
        let disk = server.disk.after_crash(Crash::Lost);
        assert_eq!(recovered(&disk), (OLD, expected + 3), "after {after}");
    }
}

#[test]
fn records_that_were_not_synced_are_made_durable_where_they_stay() {
    let mut server = Server::with_history();
    server.log.append(Zxid(21), &records(21..25, OLD)).unwrap();
    server.truncate(22).unwrap();
    assert_eq!(recovered(&server.disk.after_crash(Crash::Lost)), (OLD, 22));
}

#[test]
fn a_crash_at_any_step_of_a_cut_leaves_a_beginning_of_the_history() {
    let mut crashes = 0;
    let cuts = [0, 3, 5, 7, 8, 12, 16, 18];
    for (after, kind) in cuts.into_iter().flat_map(|after| [(after, 0), (after, 1)]) {
        for step in 0.. {
            let mut server = Server::with_history_on(disks()[kind].clone());
            let from = server.disk.steps() + step;
            server.disk.fail_from(from, io::ErrorKind::Other);
            let done = server.truncate(after).is_ok();
            for crash in CRASHES {
                let disk = server.disk.after_crash(crash);
                let (writer, last) = recovered(&disk);
                assert_eq!(writer, OLD);
                assert_eq!(records_kept(&disk), (1..=20).collect());
                assert!(
                    (after..=20).contains(&last),
                    "{after} {step} {crash:?}: {last}"
                );
                assert!(!done || last == after, "{after} {step} {crash:?}: {last}");
                crashes += 1;
            }
            if done {
                break;
            }
        }
    }
    assert!(crashes > 400, "{crashes}");
}

#[test]
fn a_crash_at_any_step_of_an_installation_leaves_one_history_or_the_other() {
    let mut crashes = 0;
    let zxids = [3, 8, 12, 18, 20, 40];
    for (zxid, kind) in zxids.into_iter().flat_map(|zxid| [(zxid, 0), (zxid, 1)]) {
        for step in 0.. {
            let mut server = Server::with_history_on(disks()[kind].clone());
            let from = server.disk.steps() + step;
            server.disk.fail_from(from, io::ErrorKind::Other);
            let done = server.install(zxid).is_ok();
            for crash in CRASHES {
                let disk = server.disk.after_crash(crash);
                let found = recovered(&disk);
                assert_eq!(records_kept(&disk), (1..=20).collect());
                let old = found.0 == OLD && (zxid.min(20)..=20).contains(&found.1);
                let new = found == (NEW, zxid);
                assert!(new || (old && !done), "{zxid} {step} {crash:?}: {found:?}");
                crashes += 1;
            }
            if done {
                break;
            }
        }
    }
    assert!(crashes > 600, "{crashes}");
}

#[test]
fn the_log_continues_after_an_installed_snapshot() {
    let mut server = Server::with_history();
    server.install(18).unwrap();
    server.append(19..22, NEW).unwrap();
    assert_eq!(recovered(&server.disk.after_crash(Crash::Lost)), (NEW, 21));
}

#[test]
fn a_cut_before_the_oldest_snapshot_is_refused_and_changes_nothing() {
    let mut server = Server::open(SimDisk::new());
    server.snapshot(5, OLD).unwrap();
    server.append(6..10, OLD).unwrap();
    let steps = server.disk.steps();
    let error = server.truncate(4).unwrap_err().to_string();
    assert!(error.contains("no snapshot at or before 0x4"), "{error}");
    assert_eq!(server.disk.steps(), steps);
    assert_eq!(recovered(&server.disk), (OLD, 9));
}

#[test]
fn a_cut_in_a_gap_before_a_leaders_snapshot_is_refused() {
    let mut server = Server::open(SimDisk::new());
    server.snapshot(0, OLD).unwrap();
    server.append(1..4, OLD).unwrap();
    server.log.roll();
    server.snapshot(8, OLD).unwrap();
    server.append(9..12, OLD).unwrap();
    let can = |after| can_truncate(&server.shared, &server.dir, Zxid(after), MAX).unwrap();
    let possible: Vec<i64> = (0..12).filter(|after| can(*after)).collect();
    assert_eq!(possible, [0, 1, 2, 3, 8, 9, 10, 11]);
    assert!(server.truncate(6).is_err());
    assert_eq!(recovered(&server.disk), (OLD, 11));
}

/// A disk on which files can't be moved out of `version-2`.
struct Odd {
    disk: SimDisk,
    /// `None`: another process always removes the file first.
    refusal: Option<io::ErrorKind>,
}

impl Disk for Odd {
    fn list(&self, dir: &Path) -> io::Result<Vec<crate::disk::DirEntry>> {
        self.disk.list(dir)
    }
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(path, mode)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let is_probe = from.ends_with("roo-tmp-aside");
        if from.starts_with("/d/version-2") && !to.starts_with("/d/version-2") {
            match self.refusal {
                Some(refusal) => return Err(refusal.into()),
                None if is_probe => {}
                None => self.disk.remove(from)?,
            }
        }
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        if self.refusal.is_none() {
            self.disk.remove(path)?;
        }
        self.disk.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }
    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir_all(dir)
    }
    fn canonical(&self, path: &Path) -> io::Result<PathBuf> {
        self.disk.canonical(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Option<DiskLock>> {
        self.disk.lock(path)
    }
}

#[test]
fn files_that_are_purged_meanwhile_do_no_harm() {
    let mut server = Server::with_history();
    server.shared = Arc::new(Odd {
        disk: server.disk.clone(),
        refusal: None,
    });
    server.install(30).unwrap();
    assert_eq!(recovered(&server.disk), (NEW, 30));
}

#[test]
fn files_that_cannot_leave_version_2_are_kept_inside() {
    use io::ErrorKind::{CrossesDevices, PermissionDenied, ReadOnlyFilesystem, ResourceBusy};

    for refusal in [
        CrossesDevices,
        PermissionDenied,
        ReadOnlyFilesystem,
        ResourceBusy,
    ] {
        let mut server = Server::with_history();
        server.shared = Arc::new(Odd {
            disk: server.disk.clone(),
            refusal: Some(refusal),
        });
        server.install(30).unwrap();
        assert_eq!(recovered(&server.disk), (NEW, 30));
        assert_eq!(records_kept(&server.disk), (1..=20).collect());
        assert_eq!(dirs_aside(&server), Vec::<String>::new());
        let inside = server.disk.list(&server.dir.snapshots).unwrap();
        let mut dirs = inside.into_iter().filter(|entry| entry.is_dir);
        assert_eq!(dirs.next().unwrap().name, "version-2.replaced-DATE");
    }
}

fn put_aside(server: &Server, reason: Reason, date: &str, bytes: usize) -> ReplacedFiles {
    let mut replaced_files = ReplacedFiles::new(&server.disk, &server.dir, reason, date).unwrap();
    let write = |path: &Path| small_file::replace(&server.disk, path, &vec![1; bytes]);
    let kept = replaced_files.logs.keep(&server.disk, "log.1", write);
    kept.unwrap();
    replaced_files
}

fn dirs_aside(server: &Server) -> Vec<String> {
    let entries = server.disk.list(Path::new("/d")).unwrap();
    let names = entries.into_iter().map(|entry| entry.name);
    names
        .filter(|name| name.starts_with("version-2."))
        .collect()
}

fn date(day: u32) -> String {
    format!("2026-12-0{day}T100000Z")
}

#[test]
fn a_few_directories_stay_and_the_oldest_goes() {
    let server = Server::open(SimDisk::new());
    for day in 1..=5 {
        let replaced_files = put_aside(&server, Reason::Replaced, &date(day), 100);
        replaced_files.remove_older(&server.disk, |_| ()).unwrap();
    }
    // Two directories made in the same second get different names, and each kind has its own limit.
    for _ in 0..2 {
        let replaced_files = put_aside(&server, Reason::Cut, &date(5), 100);
        replaced_files.remove_older(&server.disk, |_| ()).unwrap();
    }
    let expected = [
        "version-2.replaced-2026-12-03T100000Z",
        "version-2.replaced-2026-12-04T100000Z",
        "version-2.replaced-2026-12-05T100000Z",
        "version-2.cut-2026-12-05T100000Z",
        "version-2.cut-2026-12-05T100000Z-2",
    ];
    assert_eq!(dirs_aside(&server), expected);
}

#[test]
fn directories_of_operators_stay_and_one_that_cannot_go_keeps_no_other() {
    let server = Server::open(SimDisk::new());
    let names = [
        "version-2.replaced-2026-12-01T100000Z-by-me",
        "version-2.replaced-2026-12-01",
        "version-2.replaced-by-me",
    ];
    for name in names {
        server
            .disk
            .create_dir_all(&Path::new("/d").join(name))
            .unwrap();
    }
    put_aside(&server, Reason::Replaced, &date(1), 100);
    let odd = format!("version-2.replaced-{}", date(2));
    let notes = Path::new("/d").join(&odd).join("notes");
    server.disk.create_dir_all(&notes).unwrap();
    for day in 3..=4 {
        put_aside(&server, Reason::Replaced, &date(day), 100);
    }
    let replaced_files = put_aside(&server, Reason::Replaced, &date(5), 100);
    let error = replaced_files
        .remove_older(&server.disk, |_| ())
        .unwrap_err()
        .to_string();
    assert!(error.contains(&odd), "{error}");
    let mut expected = names.map(str::to_owned).to_vec();
    expected.push(odd);
    expected.extend((3..=5).map(|day| format!("version-2.replaced-{}", date(day))));
    assert_eq!(dirs_aside(&server), expected);
}

#[test]
fn directories_are_deleted_by_date() {
    let server = Server::open(SimDisk::new());
    for day in 1..=3 {
        put_aside(&server, Reason::Replaced, &date(day), 100);
        put_aside(&server, Reason::Cut, &date(day), 100);
    }
    let no_clock = "1970-01-01T000009Z";
    put_aside(&server, Reason::Replaced, no_clock, 100);
    let removed = remove_before(&server.disk, &server.dir, &date(3));
    assert_eq!(removed.len(), 4);
    let left = [
        ("replaced", date(3)),
        ("cut", date(3)),
        ("replaced", no_clock.into()),
    ];
    let expected = left.map(|(word, date)| format!("version-2.{word}-{date}"));
    assert_eq!(dirs_aside(&server), expected);
}

#[test]
fn a_damaged_log_is_kept_as_a_whole() {
    for disk in disks() {
        let mut server = Server::with_history_on(disk);
        let path = server.dir.logs.join("log.6");
        let mut reader = FileReader::open(&server.disk, &path, MAX).unwrap();
        while reader.next_record().unwrap().unwrap().zxid < Zxid(8) {}
        // In the payload of record 9; record 10 is sound.
        let damaged = usize::try_from(reader.offset()).unwrap() + 20;
        server.disk.flip(&path, damaged, 1);
        let content = |disk: &SimDisk, place: &str| {
            let files = disk.files().into_iter();
            let mut found = files.filter(|(path, _)| path.ends_with(place));
            found.next().map(|(_, content)| content)
        };
        let before = content(&server.disk, "version-2/log.6").unwrap();
        server.truncate(7).unwrap();
        let kept = content(&server.disk, "version-2.cut-DATE/log.6");
        assert_eq!(kept, Some(before));
        assert_eq!(recovered(&server.disk.after_crash(Crash::Lost)), (OLD, 7));
    }
}

#[test]
fn no_directory_is_created_if_nothing_is_replaced() {
    let mut server = Server::with_history();
    server.truncate(20).unwrap();
    assert_eq!(dirs_aside(&server), Vec::<String>::new());
}
