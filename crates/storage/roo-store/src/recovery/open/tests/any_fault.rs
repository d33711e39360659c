//! Tries every fault in every file, and a crash at every step and in every sector.

use super::*;

/// Calls `check` with each fault of each file, plain and encrypted.
fn for_each_fault(member: Option<ServerId>, check: impl Fn(&SimDisk, &Arc<dyn Disk>)) {
    let mut cells = 0;
    for original in disks() {
        let (_, old) = Server::with_history(&original, member);
        for (file, _) in original.files() {
            for fault in Fault::ALL {
                let disk = original.after_kill();
                if let Some(damaged) = fault.apply(&disk, &old, &file) {
                    // Shown if the test fails.
                    eprintln!("{}: {fault:?}", file.display());
                    check(&disk, &damaged);
                    cells += 1;
                }
            }
        }
    }
    assert!(cells > 90, "{cells}");
}

#[test]
fn a_member_with_any_fault_in_any_file_has_everything_or_is_recovering() {
    for_each_fault(MEMBER, |disk, damaged| {
        let server = Server::start(damaged, MEMBER).unwrap();
        assert!(whole_history().starts_with(&server.history));
        let epochs = server.opened.epochs;
        match server.opened.recovering {
            None => {
                assert_eq!(server.history, whole_history());
                assert_eq!((epochs.accepted, epochs.current), (2, 2));
                assert_eq!(
                    meta_file::read_ensembles(disk, Path::new(ROOT))
                        .active
                        .unwrap()
                        .version,
                    2
                );
            }
            Some(Recovering {
                highest_known_position: had,
                ..
            }) => assert!(had >= Position::of(LAST), "{had}"),
        }
        assert!(server.store.last() == LAST || epochs.current <= server.store.last().epoch());
        assert_recovers(disk, server);
    });
}

#[test]
fn a_standalone_server_with_any_fault_in_any_file_has_everything_or_changes_nothing() {
    for_each_fault(STANDALONE, |disk, damaged| {
        let before = disk.files();
        match Server::start(damaged, STANDALONE) {
            Ok(server) => assert_eq!(server.history, whole_history()),
            Err(_) => assert_eq!(disk.files(), before),
        }
    });
}

#[test]
fn a_crash_at_any_step_of_a_salvage_leaves_the_member_recovering() {
    let cases = [
        ("log.100000006", Fault::CutShort),
        ("log.200000001", Fault::FlippedBit),
        ("log.200000001", Fault::Removed),
        ("log.200000006", Fault::ZeroedSector),
    ];
    for (name, fault) in cases {
        let disk = disk_of(MEMBER);
        fault.apply(&disk, &disk, &path(name)).unwrap();
        let work = |disk: &_, (): &mut ()| Server::start(disk, MEMBER).map(|_| ());
        crash_at_every_step(&disk, work, |disk, (), _| {
            let server = Server::on(disk, MEMBER);
            let (cause, had) = (Cause::Damage, Position::of(LAST));
            assert_eq!(
                server.opened.recovering,
                Some(Recovering {
                    cause,
                    highest_known_position: had
                })
            );
            assert!(whole_history().starts_with(&server.history));
            assert!(server.opened.epochs.current <= server.store.last().epoch());
        });
    }
}

#[test]
fn a_crash_at_any_step_of_a_forced_start_loses_no_more_than_the_damage() {
    let disk = disk_of(STANDALONE);
    edit(&disk, "log.200000001", |bytes| bytes[50 + 3 * RECORD] ^= 1);
    let work = |disk: &_, (): &mut ()| Server::force(disk, STANDALONE).map(|_| ());
    crash_at_every_step(&disk, work, |disk, (), _| {
        force(disk, STANDALONE);
        assert_eq!(Server::on(disk, STANDALONE).store.last(), Zxid::new(2, 3));
    });
}

/// Checks every subset of the sectors that an unsynced write has changed in a log.
fn assert_any_sectors_may_be_lost(disk: &SimDisk, server: &mut Server, name: &str) {
    let synced = server.history.clone();
    let mut before = content(disk, &path(name)).unwrap_or_default();
    for _ in 0..3 {
        server.append(server.store.last().next(), SECTOR - 42);
    }
    server.store.write().unwrap();
    let after = content(disk, &path(name)).unwrap();
    before.resize(after.len(), 0);
    let sector = |index: usize| index * SECTOR..after.len().min((index + 1) * SECTOR);
    let is_changed = |index: &usize| before[sector(*index)] != after[sector(*index)];
    let changed: Vec<usize> = (0..after.len().div_ceil(SECTOR))
        .filter(is_changed)
        .collect();
    assert!(changed.len() >= 3, "{changed:?}");
    for kept in 0..1_u32 << changed.len() {
        let mut bytes = before.clone();
        for (bit, index) in changed.iter().enumerate() {
            if kept >> bit & 1 == 1 {
                bytes[sector(*index)].copy_from_slice(&after[sector(*index)]);
            }
        }
        let crashed = disk.after_crash(Crash::Kept);
        overwrite(&crashed, &path(name), &bytes);
        let mut found = Server::on(&crashed, MEMBER);
        assert_eq!(
            found.opened.recovery_reasons,
            [],
            "{} bytes, {kept:b}",
            used_len(&before)
        );
        assert!(found.history.starts_with(&synced) && server.history.starts_with(&found.history));
        // What was left behind the cut must not confuse the next start.
        found.write(&[found.store.last().next()]).unwrap();
        let again = Server::on(&crashed, MEMBER);
        assert_eq!((again.cause(), again.history), (None, found.history));
    }
}

#[test]
fn a_power_failure_may_keep_any_sectors_of_the_last_write() {
    for original in disks() {
        let mut server = Server::on(&original, MEMBER);
        server.adopt(1).unwrap();
        let probe = original.after_kill();
        let mut server = Server::on(&probe, MEMBER);
        server.append(Zxid::new(1, 1), 0);
        server.store.sync().unwrap();
        let least = used_len(&content(&probe, &path("log.100000001")).unwrap());
        // The sector ends in each field of a record's header, and after it.
        for room in [0, 1, 4, 5, 8, 10, 11, 12, 13, 200] {
            let disk = original.after_kill();
            let mut server = Server::on(&disk, MEMBER);
            server.append(Zxid::new(1, 1), SECTOR - room - least);
            server.store.sync().unwrap();
            assert_any_sectors_may_be_lost(&disk, &mut server, "log.100000001");
        }
        server.store.roll().unwrap();
        assert_any_sectors_may_be_lost(&probe, &mut server, "log.100000002");
    }
}
