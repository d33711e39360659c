use std::io::ErrorKind;
use std::path::Path;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::WallTime;

use super::*;
use crate::disk::SECTOR;
use crate::disk::layer::Operation;
use crate::disk::simulated::{Crash, SimDisk};
use crate::encryption::tests::disks;
use crate::metadata::health::MAX_FINDINGS;
use crate::metadata::predecessors::Predecessors;
use crate::metadata::{meta_file, state_file};
use crate::recovery::MAX_CANDIDATES;
use crate::testing::faults::{
    Fault, assert_logs_have_no_gap, content, crash_at_every_step, edit, overwrite, used_len,
};
use crate::testing::hooked_disk::hooked;
use crate::testing::server::{
    MEMBER, NOW, ROOT, STANDALONE, Server, ZxidLoader, path, settings, whole_history, zxids,
};
use crate::testing::{log_writer, record};

mod any_fault;
mod inherited;

const LAST: Zxid = Zxid::new(2, 10);
/// The length of a plain record.
const RECORD: usize = 345;

fn disk_of(member: Option<ServerId>) -> SimDisk {
    let disk = SimDisk::new();
    Server::with_history(&disk, member);
    disk
}

fn shared(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn remove(disk: &SimDisk, name: &str) {
    small_file::remove(disk, &path(name)).unwrap();
}

fn force(disk: &SimDisk, member: Option<ServerId>) {
    Server::force(&shared(disk), member).unwrap();
}

/// Gives a recovering member the records that it lacks, and checks that it's intact afterwards.
fn assert_recovers(disk: &SimDisk, mut server: Server) {
    let epoch = server.opened.epochs.accepted + 1;
    let accepted = server.store.persist_epoch(EpochFile::Accepted, epoch);
    accepted.unwrap();
    if server.cause().is_some_and(Cause::needs_snapshot) {
        server.install(&whole_history()).unwrap();
    }
    server
        .write(&whole_history()[server.history.len()..])
        .unwrap();
    server.adopt(epoch).unwrap();
    let server = Server::on(&disk.after_crash(Crash::Lost), MEMBER);
    assert_eq!((server.cause(), server.history), (None, whole_history()));
}

/// Applies `damage`, which must leave the history intact up to `left`. Checks that a member
/// recovers, and that a standalone server refuses to start.
fn assert_loses(left: Zxid, damage: impl Fn(&SimDisk)) {
    let disk = disk_of(MEMBER);
    damage(&disk);
    let server = Server::on(&disk, MEMBER);
    assert_eq!(server.store.last(), left);
    assert!(whole_history().starts_with(&server.history));
    let (cause, had) = (Cause::Damage, Position::of(LAST));
    assert_eq!(
        server.opened.recovering,
        Some(Recovering {
            cause,
            highest_known_position: had
        })
    );
    assert_eq!(server.opened.epochs.current, left.epoch());
    assert_eq!(server.store.health().findings.len(), 1);
    // A restart in the meantime finds nothing new, and forgets nothing.
    let again = Server::on(&disk.after_crash(Crash::Lost), MEMBER);
    assert_eq!(again.store.health(), server.store.health());
    assert_eq!(
        (&again.history, again.opened.epochs),
        (&server.history, server.opened.epochs)
    );
    assert_recovers(&disk, server);
    assert_logs_have_no_gap(&disk, &whole_history());

    let disk = disk_of(STANDALONE);
    damage(&disk);
    let before = disk.files();
    let error = Server::start(&shared(&disk), STANDALONE).err().unwrap();
    assert!(
        error.to_string().contains("`roo recover zoo.cfg`"),
        "{error}"
    );
    assert_eq!(disk.files(), before);
    force(&disk, STANDALONE);
    assert_eq!(Server::on(&disk, STANDALONE).store.last(), left);
    assert_eq!(Server::on(&disk, STANDALONE).opened.recovery_reasons, []);
}

#[test]
fn a_missing_log_is_noticed_wherever_it_was() {
    // The first of these logs ends an epoch, so the zxids alone don't reveal that it's missing.
    assert_loses(Zxid::new(1, 8), |disk| remove(disk, "log.100000006"));
    assert_loses(Zxid::new(1, 10), |disk| remove(disk, "log.200000001"));
    assert_loses(Zxid::new(2, 5), |disk| remove(disk, "log.200000006"));
}

#[test]
fn no_log_stays_before_a_gap_that_a_snapshot_covers() {
    let disk = SimDisk::new();
    let (server, _) = Server::with_history(&disk, MEMBER);
    server.snapshot(Zxid::new(2, 7)).unwrap();
    drop(server);
    remove(&disk, "log.200000006");
    assert_recovers(&disk, Server::on(&disk, MEMBER));
    assert_logs_have_no_gap(&disk, &whole_history());
}

#[test]
fn zeros_at_the_end_of_a_log_are_noticed() {
    for (name, left) in [
        ("log.100000006", Zxid::new(1, 9)),
        ("log.200000006", Zxid::new(2, 9)),
    ] {
        for zeros in [1, 100, RECORD] {
            assert_loses(left, |disk| {
                edit(disk, name, |bytes| {
                    let end = used_len(bytes);
                    bytes[end - zeros..].fill(0);
                });
            });
        }
    }
}

#[test]
fn a_newest_log_that_is_cut_or_emptied_is_noticed() {
    let cut = |len| move |disk: &_| edit(disk, "log.200000006", |bytes| bytes.truncate(len));
    assert_loses(Zxid::new(2, 7), cut(16 + 2 * RECORD));
    assert_loses(Zxid::new(2, 7), cut(100 + 2 * RECORD));
    assert_loses(Zxid::new(2, 5), cut(16));
    assert_loses(Zxid::new(2, 5), cut(0));
}

#[test]
fn a_flipped_bit_in_the_last_record_is_not_taken_for_a_torn_write() {
    // Damage the record's checksum, each byte of its length, its payload and its end mark.
    for at in [7, 8, 9, 10, 11, 50, RECORD - 1] {
        assert_loses(Zxid::new(2, 9), |disk| {
            edit(disk, "log.200000006", |bytes| {
                bytes[16 + 4 * RECORD + at] ^= 2
            });
        });
    }
}

#[test]
fn a_damaged_snapshot_only_loses_data_if_the_logs_dont_make_up_for_it() {
    let flip = |disk: &_| edit(disk, "snapshot.100000008", |bytes| bytes[30] ^= 1);
    assert_loses(Zxid::ZERO, |disk| {
        flip(disk);
        remove(disk, "snapshot.0");
        remove(disk, "log.100000001");
    });
    for member in [MEMBER, STANDALONE] {
        let disk = disk_of(member);
        flip(&disk);
        let server = Server::on(&disk, member);
        assert_eq!((server.cause(), &server.history), (None, &whole_history()));
        assert_eq!(server.store.health().findings.len(), 1);
        let kept = Path::new(ROOT).join("version-2.damaged-DATE/snapshot.100000008");
        assert!(content(&disk, &kept).is_some());
    }
}

#[test]
fn without_roo_state_a_history_of_several_epochs_is_kept_but_needs_a_snapshot() {
    let disk = disk_of(MEMBER);
    remove(&disk, state_file::NAME);
    for _ in 0..2 {
        let server = Server::on(&disk, MEMBER);
        assert_eq!(
            (server.cause(), server.history),
            (Some(Cause::Unverified), whole_history())
        );
    }
    force(&disk, MEMBER);
    let server = Server::on(&disk, MEMBER);
    assert_eq!((server.cause(), server.history), (None, whole_history()));
}

#[test]
fn a_fallback_to_an_older_snapshot_needs_the_predecessors_of_the_epochs_in_between() {
    let disk = disk_of(MEMBER);
    let mut server = Server::on(&disk, MEMBER);
    // What is left after the loss of `roo.state`, if the newest snapshot was of the last epoch.
    server.store.state.predecessors = Predecessors::default();
    server.store.save().unwrap();
    remove(&disk, "log.100000006");
    assert_eq!(Server::on(&disk, MEMBER).cause(), Some(Cause::Unverified));
}

#[test]
fn a_damaged_log_that_an_earlier_one_overlaps_is_moved_aside() {
    let disk = disk_of(MEMBER);
    let mut first = content(&disk, &path("log.200000001")).unwrap();
    let second = content(&disk, &path("log.200000006")).unwrap();
    first.truncate(used_len(&first));
    first.extend_from_slice(&second[16..16 + 2 * RECORD]);
    overwrite(&disk, &path("log.200000001"), &first);
    edit(&disk, "log.200000006", |bytes| bytes[0] ^= 1);
    let server = Server::on(&disk, MEMBER);
    assert_eq!(
        (server.cause(), server.store.last()),
        (Some(Cause::Damage), Zxid::new(2, 7))
    );
    assert_recovers(&disk, server);
}

#[test]
fn a_finding_may_end_with_a_space() {
    let disk = SimDisk::new();
    let mut server = Server::on(&disk, MEMBER);
    server.store.add_finding("cut after a ", NOW).unwrap();
    assert_eq!(Server::on(&disk, MEMBER).opened.recovery_reasons, []);
}

#[test]
fn logs_that_are_put_back_restore_the_position() {
    let disk = disk_of(MEMBER);
    let mut logs = disk.files();
    logs.retain(|(path, _)| path.to_string_lossy().contains("/log."));
    for (path, _) in &logs {
        small_file::remove(&disk, path).unwrap();
    }
    let had = Server::on(&disk, MEMBER)
        .opened
        .recovering
        .unwrap()
        .highest_known_position;
    for (path, content) in &logs {
        small_file::replace(&disk, path, content).unwrap();
    }
    let server = Server::on(&disk, MEMBER);
    assert_eq!(
        (server.opened.epochs.current, server.store.last()),
        (had.epoch, had.zxid)
    );
    assert_eq!(server.opened.recovery_reasons, []);
}

#[test]
fn an_implausible_epoch_in_apaches_file_is_replaced() {
    let disk = disk_of(MEMBER);
    let epochs = Server::on(&disk, MEMBER).opened.epochs;
    small_file::replace(&disk, &path("acceptedEpoch"), b"2147483647").unwrap();
    let server = Server::on(&disk, MEMBER);
    assert_eq!((server.cause(), server.opened.epochs), (None, epochs));
}

#[test]
fn no_content_of_an_epoch_file_hides_a_lost_log() {
    for name in ["acceptedEpoch", "currentEpoch"] {
        for content in ["", "x", "0", "2", "3", "524290", "524291", "2147483647"] {
            let disk = disk_of(MEMBER);
            remove(&disk, "log.200000006");
            small_file::replace(&disk, &path(name), content.as_bytes()).unwrap();
            for _ in 0..2 {
                let recovering = Server::on(&disk, MEMBER).opened.recovering;
                assert_eq!(
                    recovering.map(|it| (it.cause, it.highest_known_position.zxid)),
                    Some((Cause::Damage, LAST)),
                    "with {content:?} in {name}"
                );
            }
        }
    }
}

#[test]
fn a_log_that_another_program_has_truncated_is_no_damage() {
    let disk = disk_of(MEMBER);
    let newest = list_logs(&disk, &path("")).unwrap().pop().unwrap();
    small_file::remove(&disk, &newest.path).unwrap();
    for name in ["acceptedEpoch", "currentEpoch"] {
        small_file::replace(&disk, &path(name), b"9").unwrap();
    }
    let server = Server::on(&disk, MEMBER);
    assert_eq!(server.cause(), Some(Cause::Outdated));
    assert_eq!(server.store.health().findings, []);
}

#[test]
fn an_old_copy_of_a_log_brings_no_truncated_record_back() {
    let disk = disk_of(MEMBER);
    let old = content(&disk, &path("log.200000006")).unwrap();
    let mut server = Server::on(&disk, MEMBER);
    server.truncate(Zxid::new(2, 8)).unwrap();
    server.adopt(3).unwrap();
    server.write(&zxids(3, 1..=2)).unwrap();
    overwrite(&disk, &path("log.200000006"), &old);
    // The same files result if the log was copied before the truncation, and the rest after it.
    let copy = disk.after_kill();
    copy.move_to("backup");
    for (disk, cause) in [
        (&disk, Cause::Damage),
        (&copy, Cause::Copy),
        (&copy, Cause::Copy),
    ] {
        let server = Server::on(disk, MEMBER);
        assert_eq!(server.cause(), Some(cause));
        assert_eq!(server.store.last(), Zxid::new(2, 8));
    }
}

#[test]
fn a_copy_is_recovering_unless_it_is_standalone() {
    for (member, expected) in [(MEMBER, Some(Cause::Copy)), (STANDALONE, None)] {
        let disk = disk_of(member);
        disk.move_to("another place");
        for _ in 0..2 {
            let server = Server::on(&disk, member);
            assert_eq!(
                (server.cause(), &server.history),
                (expected, &whole_history())
            );
            assert_eq!(server.store.health().findings, []);
        }
    }
    let other = Server::on(&disk_of(MEMBER), Some(ServerId(2)));
    assert_eq!(other.cause(), Some(Cause::Copy));
}

#[test]
fn only_a_copy_of_a_running_server_may_end_before_its_marks() {
    for member in [MEMBER, STANDALONE] {
        for was_running in [true, false] {
            let disk = disk_of(member);
            if was_running {
                Server::on(&disk, member);
            }
            disk.move_to("backup");
            edit(&disk, "log.200000006", |bytes| {
                bytes[100 + 2 * RECORD..].fill(0)
            });
            let opened = Server::start(&shared(&disk), member).map(|it| it.opened);
            let awaited = opened.ok().map(|it| {
                assert_eq!((it.original_last, it.witnessed.len()), (Some(LAST), 0));
                it.recovering
                    .map_or(it.replayed.last, |it| it.highest_known_position.zxid)
            });
            let expected = if was_running {
                Some(Zxid::new(2, 7))
            } else {
                member.and(Some(LAST))
            };
            assert_eq!(awaited, expected);
        }
    }
}

#[test]
fn logs_and_snapshots_alone_are_a_copy() {
    for (member, expected) in [(MEMBER, Some(Cause::Copy)), (STANDALONE, None)] {
        let disk = disk_of(member);
        for name in [state_file::NAME, "acceptedEpoch", "currentEpoch"] {
            remove(&disk, name);
        }
        let work = |disk: &_, (): &mut ()| Server::start(disk, member).map(drop);
        crash_at_every_step(&disk, work, |disk, (), _| {
            let server = Server::on(disk, member);
            assert_eq!(
                (server.cause(), server.history),
                (expected, whole_history())
            );
        });
    }
}

#[test]
fn either_metadata_file_restores_the_cluster_id_and_the_membership() {
    let original = SimDisk::new();
    let (mut server, old) = Server::with_history(&original, MEMBER);
    server.store.meta().change(|it| it.cluster.id.id = 77);
    server.activate(3).unwrap();
    for file in [
        Path::new(ROOT).join(meta_file::NAME),
        path(state_file::NAME),
    ] {
        for fault in Fault::ALL {
            let damaged = fault.apply(&original.after_kill(), &old, &file).unwrap();
            let server = Server::start(&damaged, MEMBER).unwrap();
            let cluster = server.store.meta().get().cluster;
            assert_eq!(
                (cluster.id.id, cluster.ensembles.active.unwrap().version),
                (77, 3)
            );
            assert_eq!(server.cause().is_none(), file.ends_with(meta_file::NAME));
        }
    }
}

#[test]
fn a_full_disk_does_not_end_the_start_and_the_next_one_writes_the_files() {
    let disk = disk_of(STANDALONE);
    make_apaches(&disk);
    let full = hooked(&disk, |operation| match operation {
        Operation::Sync(path) if meta_file::is_staged(path) => Err(ErrorKind::StorageFull.into()),
        _ => Ok(()),
    });
    for (disk, has_room) in [(full, false), (shared(&disk), true)] {
        assert_eq!(
            Server::start(&disk, STANDALONE).unwrap().history,
            whole_history()
        );
        let found = meta_file::Meta::read(disk.as_ref(), Path::new(ROOT)).unwrap();
        assert_eq!(found.is_some(), has_room);
    }
}

#[test]
fn only_committed_records_are_applied_unless_the_others_dont_fit() {
    let disk = disk_of(MEMBER);
    for (max_unapplied_bytes, applied) in [(1 << 20, 7), (2 * RECORD, 8), (0, 10)] {
        let settings = Settings {
            max_unapplied_bytes,
            ..settings(MEMBER)
        };
        let server = Server::start_with(&shared(&disk), settings, ZxidLoader::default()).unwrap();
        assert_eq!(server.history, whole_history());
        assert_eq!(server.opened.applied, Zxid::new(2, applied));
        assert_eq!(server.opened.commit_mark, Zxid::new(2, 7));
        assert_eq!(server.opened.witnessed[&ServerId(2)], Zxid::new(2, 3));
    }
    assert_eq!(
        Server::on(&disk_of(STANDALONE), STANDALONE).opened.applied,
        LAST
    );
}

#[test]
fn an_empty_member_is_recovering_unless_it_is_marked_as_new() {
    let disk = SimDisk::new();
    for _ in 0..2 {
        assert_eq!(Server::on(&disk, MEMBER).cause(), Some(Cause::Empty));
    }
    // A member with only a part of its first leader's history still counts as empty.
    let partial = disk.after_kill();
    let mut server = Server::on(&partial, MEMBER);
    server.store.persist_epoch(EpochFile::Accepted, 2).unwrap();
    server.write(&zxids(1, 1..=2)).unwrap();
    assert_eq!(Server::on(&partial, MEMBER).cause(), Some(Cause::Empty));
    small_file::replace(&disk, &Path::new(ROOT).join("initialize"), b"").unwrap();
    for _ in 0..2 {
        assert_eq!(Server::on(&disk, MEMBER).cause(), None);
    }
    // `initialize` is valid for only one start, because the server may have made promises since.
    for (file, _) in disk.files() {
        if file.starts_with(path("")) {
            small_file::remove(&disk, &file).unwrap();
        }
    }
    assert_eq!(Server::on(&disk, MEMBER).cause(), Some(Cause::Empty));
}

#[test]
fn a_wrong_digest_is_a_doubt_unless_another_program_wrote_it_for_a_standalone_server() {
    let start = |disk: &SimDisk, member| {
        let applied = ZxidLoader {
            has_wrong_digest: true,
            ..ZxidLoader::default()
        };
        Server::start_with(&shared(disk), settings(member), applied).map(|it| it.cause())
    };
    assert_eq!(
        start(&disk_of(MEMBER), MEMBER).unwrap(),
        Some(Cause::Mismatch)
    );
    let disk = disk_of(STANDALONE);
    start(&disk, STANDALONE).unwrap_err();
    make_apaches(&disk);
    for _ in 0..2 {
        assert_eq!(start(&disk, STANDALONE).unwrap(), None);
    }
}

fn make_apaches(disk: &SimDisk) {
    remove(disk, state_file::NAME);
    small_file::remove(disk, &Path::new(ROOT).join(meta_file::NAME)).unwrap();
}

#[test]
fn a_directory_of_apache_is_trusted_and_protected_from_then_on() {
    let disk = disk_of(MEMBER);
    make_apaches(&disk);
    let server = Server::on(&disk, MEMBER);
    assert_eq!((server.cause(), &server.history), (None, &whole_history()));
    assert_eq!(
        (server.opened.applied, server.opened.epochs.current),
        (LAST, 2)
    );
    remove(&disk, "log.100000006");
    assert_eq!(Server::on(&disk, MEMBER).cause(), Some(Cause::Damage));
}

#[test]
fn a_member_keeps_what_another_program_has_added_but_only_trusts_it_after_a_clean_stop() {
    for (was_closed, cause) in [(false, Some(Cause::Outdated)), (true, None)] {
        let disk = disk_of(MEMBER);
        let mut last_run = Server::on(&disk, MEMBER);
        if was_closed {
            last_run.store.close().unwrap();
        }
        let epochs = Epochs {
            accepted: 3,
            current: 3,
        };
        epoch_file::store_both(&disk, &path(""), epochs).unwrap();
        let (mut log, zxid) = (log_writer(&disk, &path(""), 512), Zxid::new(3, 1));
        log.append(zxid, &record(zxid.0, b"")).unwrap();
        log.sync().unwrap();
        let server = Server::on(&disk, MEMBER);
        assert_eq!(server.cause(), cause);
        assert_eq!((server.store.last(), server.opened.epochs), (zxid, epochs));
        assert_eq!(server.store.health().findings, []);
    }
}

#[test]
fn a_forced_start_ends_a_recovery_and_is_valid_once() {
    let disk = disk_of(MEMBER);
    remove(&disk, "log.200000006");
    assert_eq!(Server::on(&disk, MEMBER).cause(), Some(Cause::Damage));
    // Its data is incomplete for a standalone server, too.
    assert!(Server::start(&shared(&disk), STANDALONE).is_err());
    force(&disk, MEMBER);
    for _ in 0..2 {
        let server = Server::on(&disk, MEMBER);
        assert_eq!((server.cause(), server.opened.is_forced), (None, true));
        assert!(server.opened.witnessed.is_empty());
    }
    Server::on(&disk, MEMBER).adopt(3).unwrap();
    assert!(!Server::on(&disk, MEMBER).opened.is_forced);
    remove(&disk, "log.200000001");
    assert_eq!(Server::on(&disk, MEMBER).cause(), Some(Cause::Damage));
}

#[test]
fn a_forced_recovery_survives_a_restart_but_not_new_damage() {
    let disk = disk_of(MEMBER);
    remove(&disk, "log.200000006");
    Server::on(&disk, MEMBER)
        .store
        .force_recovery(WallTime(1))
        .unwrap();
    assert!(Server::on(&disk, MEMBER).opened.is_forced);
    remove(&disk, "log.200000001");
    assert!(!Server::on(&disk, MEMBER).opened.is_forced);
}

#[test]
fn a_member_that_keeps_finding_damage_gives_up_for_an_hour() {
    let disk = disk_of(MEMBER);
    for _ in 1..MAX_FINDINGS {
        remove(&disk, "log.200000006");
        let mut server = Server::on(&disk, MEMBER);
        server.write(&zxids(2, 6..=10)).unwrap();
        server.adopt(2).unwrap();
    }
    remove(&disk, "log.200000006");
    let error = Server::start(&shared(&disk), MEMBER).err().unwrap();
    assert!(error.to_string().contains("the disk is failing"), "{error}");
    let now = WallTime(NOW.0 + 3_600_000);
    let later = Settings {
        now,
        ..settings(MEMBER)
    };
    let server = Server::start_with(&shared(&disk), later, ZxidLoader::default()).unwrap();
    assert!(server.store.health().is_failing(now));
}

#[test]
fn a_member_with_a_part_of_its_first_leaders_history_does_not_serve_alone() {
    for records in [0, 3] {
        let disk = SimDisk::new();
        let mut server = Server::on(&disk, MEMBER);
        server.store.persist_epoch(EpochFile::Accepted, 2).unwrap();
        server.write(&whole_history()[..records]).unwrap();
        let inputs = crate::recovery::PlanInputs {
            member: MEMBER,
            random: [1, 2],
            now: NOW,
            is_forced: false,
        };
        let plan = StartPlan::read(&disk, &server.dir, inputs).unwrap();
        assert_eq!(plan.has_lost_membership, records > 0);
        let standalone = Server::start(&shared(&disk.after_kill()), STANDALONE);
        assert_eq!(standalone.is_err(), records > 0);
    }
}

#[test]
fn an_unverified_history_stays_accepted_after_a_running_server_was_forced() {
    let disk = disk_of(MEMBER);
    remove(&disk, state_file::NAME);
    let mut server = Server::on(&disk, MEMBER);
    assert_eq!(server.cause(), Some(Cause::Unverified));
    server.store.force_recovery(NOW).unwrap();
    let server = Server::on(&disk.after_kill(), MEMBER);
    assert_eq!((server.cause(), server.history), (None, whole_history()));
}

#[test]
fn a_server_that_never_purges_starts_from_its_newest_snapshot() {
    let disk = SimDisk::new();
    let mut server = Server::on(&disk, MEMBER);
    server.adopt(1).unwrap();
    let history = zxids(1, 1..=u32::try_from(MAX_CANDIDATES).unwrap() + 10);
    for zxid in &history {
        server.store.roll().unwrap();
        server.write(&[*zxid]).unwrap();
        server.snapshot(*zxid).unwrap();
    }
    let server = Server::on(&disk, MEMBER);
    assert_eq!(server.opened.snapshot.as_ref(), history.last());
    assert_eq!((server.cause(), server.history), (None, history));
}

#[test]
fn damage_once_a_month_never_stops_a_member() {
    let disk = disk_of(MEMBER);
    for month in 0..MAX_FINDINGS + 5 {
        remove(&disk, "log.200000006");
        let now = WallTime(NOW.0 + i64::try_from(month).unwrap() * 30 * 24 * 3_600_000);
        let settings = Settings {
            now,
            ..settings(MEMBER)
        };
        let started = Server::start_with(&shared(&disk), settings, ZxidLoader::default());
        let mut server = started.unwrap();
        let findings = &server.store.health().findings;
        assert_eq!(findings.len(), MAX_FINDINGS.min(month + 1));
        assert_eq!(findings.last().unwrap().time, now);
        server.write(&zxids(2, 6..=10)).unwrap();
        server.adopt(2).unwrap();
    }
    assert_eq!(Server::on(&disk, MEMBER).cause(), None);
}

#[test]
fn the_latest_outdated_server_lists_survive_a_restart() {
    let list = |id| Ensemble::parse(&format!("server.{id}=a:1:2\nversion=7")).unwrap();
    let mut active = list(0);
    for id in 1..=1100 {
        active.outdated.insert_list(&list(id));
        // Each change marks the lists in the servers' configurations again.
        active.outdated.insert_list(&list(1));
    }
    let disk = disk_of(MEMBER);
    let store = &mut Server::on(&disk, MEMBER).store;
    let change = store.change_ensembles(|known| {
        known.activate(&active);
        known.earlier_lists = active.outdated.clone();
    });
    change.unwrap();
    let server = Server::on(&disk.after_crash(Crash::Lost), MEMBER);
    let known = server.store.meta().get().cluster.ensembles;
    for outdated in [known.active.unwrap().outdated, known.earlier_lists] {
        let found = [1, 2, 1100].map(|id| outdated.contains_list(&list(id)));
        assert_eq!(found, [true, false, true]);
    }
    assert_eq!(server.cause(), None);
}

#[test]
fn more_witnessed_voters_than_fit_into_a_sector_do_no_harm() {
    let disk = disk_of(MEMBER);
    let witnessed = (2..=40).map(|id| (ServerId(id), LAST)).collect();
    let store = &mut Server::on(&disk, MEMBER).store;
    store.record_progress(LAST, witnessed).unwrap();
    store.close().unwrap();
    let server = Server::on(&disk, MEMBER);
    assert_eq!((server.cause(), server.opened.commit_mark), (None, LAST));
    assert!((15..39).contains(&server.opened.witnessed.len()));
}
