use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use roo_proto::ids::ServerId;

use super::*;
use crate::disk::simulated::{Crash, SimDisk};
use crate::disk::{OpenMode, small_file};
use crate::encryption::tests::disks;
use crate::error::IoContext;
use crate::file_name::Compression;
use crate::log::record::RECORD_HEADER_LEN;
use crate::purge::{Exemptions, purge};
use crate::replaced_files::Reason;
use crate::snapshot_file::Trailer;
use crate::testing::faults::{
    Fault, assert_logs_have_no_gap, content, crash_at_every_step, edit, overwrite, used_len,
};
use crate::testing::hooked_disk::hooked;
use crate::testing::server::{
    self, MEMBER, ROOT, STANDALONE, Server, begin_snapshot, path, whole_history, zxids,
};

fn read_snapshot(disk: &dyn Disk, file: &SnapshotFile) -> Result<(), StoreError> {
    server::read_snapshot(disk, file).map(|_| ())
}

fn damage(disk: &Arc<dyn Disk>, dir: &DataDir, baseline: &Baseline) -> Vec<StoreError> {
    let findings = check(
        disk,
        dir,
        baseline,
        &mut OldFiles::default(),
        &read_snapshot,
    );
    findings.unwrap().damage
}

fn damage_of(server: &Server) -> Vec<StoreError> {
    let baseline = server.store.baseline().unwrap();
    damage(&server.disk, &server.dir, &baseline)
}

/// One pass, with the steps of the server's thread. Returns what it has found.
fn scrub(server: &mut Server) -> Result<Vec<String>, StoreError> {
    let mut found = Vec::new();
    server.store.repair_small_files(&mut found)?;
    let damage = damage_of(server);
    if !damage.is_empty() {
        server.store.roll()?;
        let last = server.store.last();
        let snapshot = server.snapshot(last)?;
        let mut replaced = server.replaced_files(Reason::Damaged)?;
        server
            .store
            .move_damaged(&damage, last, &snapshot, &mut replaced)?;
    }
    found.extend(damage.iter().map(StoreError::problem));
    Ok(found)
}

fn running(member: Option<ServerId>) -> (SimDisk, Server) {
    let disk = SimDisk::new();
    let (server, _) = Server::with_history(&disk, member);
    (disk, server)
}

const NOTHING: [&str; 0] = [];

#[test]
fn any_fault_in_any_file_is_repaired_from_memory() {
    let mut cells = 0;
    for (kind, member) in [(0, MEMBER), (1, MEMBER), (0, STANDALONE)] {
        let original = disks()[kind].clone();
        let (_, old) = Server::with_history(&original, member);
        for (file, _) in original.files() {
            for fault in Fault::ALL.into_iter().filter(|it| *it != Fault::Unreadable) {
                let disk = original.after_kill();
                let mut server = Server::on(&disk, member);
                if fault.apply(&disk, &old, &file).is_none() {
                    continue;
                }
                let cell = format!("{}: {fault:?}", file.display());
                let found = scrub(&mut server).unwrap();
                // Without these, other files still have everything.
                let is_covered = file == path("snapshot.0") || file == path("log.100000001");
                let is_needless =
                    is_covered || (file == path("snapshot.100000008") && fault == Fault::Removed);
                assert!(
                    !found.is_empty() || (is_needless && fault != Fault::FlippedBit),
                    "{cell}"
                );
                server.write(&[Zxid::new(2, 11)]).unwrap();
                assert_eq!(scrub(&mut server).unwrap(), NOTHING, "{cell}");
                let again = Server::on(&disk.after_crash(Crash::Lost), member);
                assert_eq!(
                    (again.opened.recovery_reasons, again.opened.repaired),
                    (vec![], vec![]),
                    "{cell}"
                );
                assert_eq!(again.history, server.history, "{cell}");
                if !found.is_empty() {
                    assert_logs_have_no_gap(&disk, &server.history);
                }
                cells += 1;
            }
        }
    }
    assert!(cells > 130, "{cells}");
}

#[test]
fn an_unreadable_file_is_damaged() {
    let (disk, server) = running(MEMBER);
    let baseline = server.store.baseline().unwrap();
    for file in ["log.100000001", "log.200000006", "snapshot.0"].map(path) {
        let failing = Fault::Unreadable.apply(&disk, &disk, &file).unwrap();
        let damage = damage(&failing, &server.dir, &baseline);
        assert_eq!(
            damage.iter().map(StoreError::path).collect::<Vec<_>>(),
            [file]
        );
    }
}

#[test]
fn the_open_log_is_moved_aside_and_a_crash_in_the_repair_is_no_worse_than_the_damage() {
    let (disk, _) = running(MEMBER);
    let work = |disk: &Arc<dyn Disk>, (): &mut ()| {
        let mut server = Server::start(disk, MEMBER)?;
        server.write(&zxids(2, 11..=12))?;
        let log = path("log.20000000b");
        let mut file = disk.open(&log, OpenMode::Modify).unwrap();
        let damaged = file.write_at(100, b"x").and_then(|()| file.sync_data());
        damaged.at("damage", &log)?;
        assert_eq!(scrub(&mut server)?.len(), 1);
        server.write(&[Zxid::new(2, 13)])
    };
    let all = [whole_history(), zxids(2, 11..=13)].concat();
    crash_at_every_step(&disk, work, |disk, (), is_done| {
        let server = Server::on(disk, MEMBER);
        assert!(all.starts_with(&server.history) && server.history.starts_with(&whole_history()));
        if is_done {
            assert_eq!((server.cause(), &server.history), (None, &all));
            let kept = Path::new(ROOT).join("version-2.damaged-DATE/log.20000000b");
            assert!(content(disk, &kept).is_some());
        }
    });
}

#[test]
fn an_old_copy_of_a_truncated_log_is_damaged() {
    let (disk, mut server) = running(MEMBER);
    let file = path("log.200000006");
    let old = content(&disk, &file).unwrap();
    server.truncate(Zxid::new(2, 8)).unwrap();
    server.adopt(3).unwrap();
    server.write(&zxids(3, 1..=2)).unwrap();
    assert_eq!(scrub(&mut server).unwrap(), NOTHING);
    overwrite(&disk, &file, &old);
    assert_eq!(damage_of(&server)[0].path(), file);
}

#[test]
fn no_snapshot_stays_before_a_gap_that_a_start_wouldnt_notice() {
    let (disk, mut server) = running(MEMBER);
    server.snapshot(Zxid::new(2, 2)).unwrap();
    // Apache's server wrote the beginning of epoch 2.
    server.store.state.predecessors = Predecessors::default();
    server.store.save().unwrap();
    edit(&disk, "log.100000006", |bytes| bytes[100] ^= 1);
    scrub(&mut server).unwrap();
    let left = list_snapshots(&disk, &path("")).unwrap();
    let left: Vec<Zxid> = left.iter().map(|file| file.zxid).collect();
    assert_eq!(left, [Zxid::new(2, 10), Zxid::new(2, 2)]);
}

#[test]
fn a_log_whose_last_record_looks_torn_is_moved_aside() {
    let (disk, mut server) = running(MEMBER);
    edit(&disk, "log.200000006", |bytes| {
        let end = used_len(bytes);
        bytes[end - 100..].fill(0);
    });
    assert_eq!(scrub(&mut server).unwrap().len(), 1);
    assert_eq!(content(&disk, &path("log.200000006")), None);
}

#[test]
fn a_repair_keeps_the_later_logs_and_can_be_repeated_after_a_crash() {
    let (disk, server) = running(MEMBER);
    server.snapshot(Zxid::new(2, 5)).unwrap();
    edit(&disk, "log.200000001", |bytes| bytes[100] ^= 1);
    // A start reads the log that contains its snapshot's zxid.
    server.snapshot(Zxid::new(2, 7)).unwrap();
    let work =
        |disk: &Arc<dyn Disk>, (): &mut ()| scrub(&mut Server::start(disk, MEMBER)?).map(drop);
    crash_at_every_step(&disk, work, |disk, (), _| {
        let mut server = Server::on(disk, MEMBER);
        assert_eq!((server.cause(), &server.history), (None, &whole_history()));
        scrub(&mut server).unwrap();
        assert_logs_have_no_gap(disk, &whole_history());
        assert!(content(disk, &path("log.200000006")).is_some());
        let snapshots = list_snapshots(disk, &path("")).unwrap();
        assert_eq!(snapshots.last().unwrap().zxid, Zxid::new(2, 5));
    });
}

#[test]
fn what_apaches_server_leaves_behind_is_no_damage() {
    let (disk, server) = running(MEMBER);
    server.snapshot(Zxid::new(2, 4)).unwrap();
    let methods = [Compression::Plain, Compression::Gzip, Compression::Snappy];
    for (len, compression) in (10..).zip(methods) {
        let file = begin_snapshot(&server.disk, &whole_history()[..len], compression);
        let file = file.unwrap().finish(Trailer::default()).unwrap();
        Fault::CutShort.apply(&disk, &disk, &file.path).unwrap();
    }
    for name in ["snapshot.200000005.tmp", "snapshot.200000006"] {
        small_file::replace(&disk, &path(name), b"ZK").unwrap();
    }
    // A torn end, and a gap that a leader's snapshot has covered.
    edit(&disk, "log.100000001", |bytes| {
        let end = used_len(bytes);
        bytes.truncate(end - RECORD_HEADER_LEN);
    });
    small_file::remove(&disk, &path("log.100000006")).unwrap();
    let mut server = Server::on(&disk, MEMBER);
    assert_eq!(scrub(&mut server).unwrap(), NOTHING);
    // This server's own snapshots are never unfinished.
    let own = server.snapshot(Zxid::new(2, 8)).unwrap().path;
    Fault::CutShort.apply(&disk, &disk, &own).unwrap();
    assert_eq!(damage_of(&server)[0].path(), own);
}

/// Runs `change` before each operation of a check in turn. Returns how often the result was valid.
fn interrupt_at_every_step(change: fn(&mut Server)) -> usize {
    let (original, _) = running(MEMBER);
    let mut valid = 0;
    for step in 0.. {
        let disk = original.after_kill();
        let mut server = Server::on(&disk, MEMBER);
        server.write(&[Zxid::new(2, 11)]).unwrap();
        let (baseline, dir) = (server.store.baseline().unwrap(), server.dir.without_locks());
        let shared = Arc::new((Mutex::new(server), AtomicUsize::new(0)));
        let seen = Arc::clone(&shared);
        let interrupted = hooked(&disk, move |_| {
            if seen.1.fetch_add(1, Ordering::SeqCst) == step {
                change(&mut seen.0.lock().unwrap());
            }
            Ok(())
        });
        let damage = damage(&interrupted, &dir, &baseline);
        if shared.1.load(Ordering::SeqCst) <= step {
            break;
        }
        let mut server = shared.0.lock().unwrap();
        if server.store.is_current(&baseline) {
            assert!(damage.is_empty(), "step {step}: {damage:?}");
            valid += 1;
        }
        assert_eq!(scrub(&mut server).unwrap(), NOTHING, "step {step}");
    }
    valid
}

#[test]
fn writes_snapshots_and_purges_during_a_check_are_no_damage() {
    let valid = interrupt_at_every_step(|server| {
        for zxid in zxids(2, 12..=16) {
            server.write(&[zxid]).unwrap();
            server.store.roll().unwrap();
            server.snapshot(zxid).unwrap();
        }
        let purged = purge(server.disk.as_ref(), &server.dir, 3, Exemptions::default());
        assert!(purged.unwrap().files.contains(&path("log.20000000b")));
    });
    assert!(valid > 15, "{valid}");
}

#[test]
fn a_write_in_progress_is_not_read() {
    let (disk, server) = running(MEMBER);
    edit(&disk, "log.200000006", |bytes| {
        let end = used_len(bytes);
        bytes[end..].fill(0xAB);
    });
    small_file::replace(&disk, &path("log.20000000b"), b"").unwrap();
    assert!(damage_of(&server).is_empty());
}

#[test]
fn a_truncation_or_a_leaders_snapshot_invalidates_a_check() {
    let truncate = |server: &mut Server| server.truncate(Zxid::new(2, 2)).unwrap();
    assert_eq!(interrupt_at_every_step(truncate), 0);
    let install = |server: &mut Server| server.install(&zxids(2, 1..=20)).unwrap();
    assert_eq!(interrupt_at_every_step(install), 0);
}

#[test]
fn a_recovering_server_isnt_checked() {
    assert!(
        Server::on(&SimDisk::new(), MEMBER)
            .store
            .baseline()
            .is_none()
    );
}

/// A server that has written 100 logs and snapshots after its usual history.
fn unpurged() -> (SimDisk, Server) {
    let (disk, mut server) = running(MEMBER);
    for counter in 11..111 {
        let zxid = Zxid::new(2, counter);
        server.store.roll().unwrap();
        server.write(&[zxid]).unwrap();
        server.snapshot(zxid).unwrap();
    }
    (disk, server)
}

#[test]
fn routine_passes_take_turns_with_the_old_files_and_a_requested_one_reads_all() {
    let (disk, server) = unpurged();
    let (baseline, all) = (server.store.baseline().unwrap(), server.disk.clone());
    let count = list_snapshots(&disk, &server.dir.snapshots).unwrap().len();
    let pass = |old: &mut OldFiles| {
        let read = Mutex::new(BTreeSet::new());
        let note = |_: &dyn Disk, file: &SnapshotFile| {
            read.lock().unwrap().insert(file.zxid);
            Ok(())
        };
        let findings = check(&all, &server.dir, &baseline, old, &note).unwrap();
        assert!(findings.damage.is_empty(), "{findings:?}");
        read.into_inner().unwrap()
    };
    let (mut old, mut seen) = (OldFiles::default(), BTreeSet::new());
    for _ in 0..2 * count / OLD_FILES_PER_PASS + 1 {
        let read = pass(&mut old);
        assert!(read.len() <= MIN_RETAINED + OLD_FILES_PER_PASS);
        assert!(read.contains(&Zxid::new(2, 110)));
        seen.extend(read);
    }
    assert_eq!((seen.len(), pass(&mut OldFiles::All).len()), (count, count));
}

#[test]
fn a_file_that_cannot_be_read_hides_no_damage_in_another() {
    let (disk, server) = unpurged();
    let baseline = server.store.baseline().unwrap();
    let without = |counter| {
        let read = |disk: &dyn Disk, file: &SnapshotFile| match file.zxid.counter() == counter {
            true => Err(StoreError::layout(&file.path, "it's too large", "")),
            false => read_snapshot(disk, file),
        };
        check(
            &server.disk,
            &server.dir,
            &baseline,
            &mut OldFiles::All,
            &read,
        )
    };
    let (old, needed) = (50, 109);
    assert_eq!(without(old).unwrap().skipped.len(), 1);
    without(needed).unwrap_err();
    let damaged = path("snapshot.20000006e");
    Fault::FlippedBit.apply(&disk, &disk, &damaged).unwrap();
    for counter in [old, needed] {
        let damage = without(counter).unwrap().damage;
        assert_eq!(
            Vec::from_iter(damage.iter().map(StoreError::path)),
            [&damaged]
        );
    }
}

#[test]
fn an_old_record_above_todays_limit_hides_no_new_damage() {
    let (disk, mut server) = running(MEMBER);
    for (counter, bytes) in (11..).zip([100_000, 300, 300, 300, 300]) {
        let zxid = Zxid::new(2, counter);
        server.store.roll().unwrap();
        server.append(zxid, bytes);
        server.store.sync().unwrap();
        server.snapshot(zxid).unwrap();
    }
    let damaged = path("snapshot.20000000f");
    Fault::FlippedBit.apply(&disk, &disk, &damaged).unwrap();
    let mut baseline = server.store.baseline().unwrap();
    baseline.max_payload = 10_000;
    let old = &mut OldFiles::default();
    let findings = check(&server.disk, &server.dir, &baseline, old, &read_snapshot).unwrap();
    let found = [findings.skipped, findings.damage];
    let paths = found
        .each_ref()
        .map(|it| Vec::from_iter(it.iter().map(StoreError::path)));
    assert_eq!(paths, [[&path("log.20000000b")], [&damaged]]);
}
