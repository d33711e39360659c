use std::ops::RangeInclusive;

use roo_proto::lineage::{self, EpochStart};
use roo_proto::recovery::Cause;

use super::*;
use crate::disk::simulated::{Crash, SimDisk};
use crate::disk::{SECTOR, small_file};
use crate::history::HistoryReader;
use crate::metadata::{meta_file, state_file};
use crate::testing::faults::{content, edit};
use crate::testing::server::{MAX_PAYLOAD, MEMBER, ROOT, Server, path};

/// Enough epochs for the table to fill up twice.
const LAST_EPOCH: u32 = 800;

/// Logs a record in each epoch, as a learner does that catches up.
fn catch_up(server: &mut Server, epochs: RangeInclusive<u32>) {
    let last = *epochs.end();
    for epoch in epochs {
        server.append(Zxid::new(epoch, 1), 0);
    }
    server.store.sync().unwrap();
    server.adopt(last).unwrap();
}

fn history(last_epoch: u32) -> Vec<Zxid> {
    Vec::from_iter((1..=last_epoch).map(|epoch| Zxid::new(epoch, 1)))
}

fn assert_intact(disk: &SimDisk, last_epoch: u32) -> Server {
    let server = Server::on(disk, MEMBER);
    assert_eq!(server.opened.recovery_reasons, []);
    assert_eq!(server.cause(), None);
    assert_eq!(server.history, history(last_epoch));
    server
}

fn state_lines(disk: &SimDisk) -> Vec<String> {
    let bytes = content(disk, &path(state_file::NAME)).unwrap();
    let text = small_file::without_checksum(&bytes[2 * SECTOR..]).unwrap();
    text.lines().map(str::to_owned).collect()
}

fn entries(disk: &SimDisk) -> usize {
    let lines = state_lines(disk).into_iter();
    lines.filter(|it| it.starts_with("predecessor=")).count()
}

#[test]
fn a_member_is_intact_after_any_number_of_elections_without_a_snapshot() {
    let disk = SimDisk::new();
    let mut server = Server::on(&disk, MEMBER);
    let mut reached = 0;
    for last in [250, 260, 500, 520, LAST_EPOCH] {
        catch_up(&mut server, reached + 1..=last - 8);
        for epoch in last - 7..=last {
            server.adopt(epoch).unwrap();
            server.write(&[Zxid::new(epoch, 1)]).unwrap();
            assert!(entries(&disk) <= 520);
        }
        assert_intact(&disk.after_crash(Crash::Lost), last);
        reached = last;
    }
}

#[test]
fn epochs_without_writes_displace_nothing() {
    let disk = SimDisk::new();
    let mut server = Server::on(&disk, MEMBER);
    catch_up(&mut server, 1..=3);
    for epoch in 4..=LAST_EPOCH {
        server.adopt(epoch).unwrap();
    }
    assert_eq!(entries(&disk), 4);
    assert_intact(&disk, 3);
}

#[test]
fn a_lost_end_of_a_log_is_noticed_however_many_epochs_follow() {
    let disk = SimDisk::new();
    let mut server = Server::on(&disk, MEMBER);
    for epochs in [1..=2, 3..=4, 5..=LAST_EPOCH] {
        server.store.roll().unwrap();
        catch_up(&mut server, epochs);
    }
    small_file::remove(&disk, &path("log.300000001")).unwrap();
    let server = Server::on(&disk, MEMBER);
    assert_eq!(server.cause(), Some(Cause::Damage));
    assert_eq!(server.history, history(2));
}

#[test]
fn the_table_is_bounded_even_if_each_epoch_begins_a_log() {
    let disk = SimDisk::new();
    let mut server = Server::on(&disk, MEMBER);
    for epoch in 1..=LAST_EPOCH {
        server.store.roll().unwrap();
        server.append(Zxid::new(epoch, 1), 0);
        // Saving the table for each epoch would take too long.
        server.store.has_new_predecessor = epoch % 100 == 0;
        server.store.sync().unwrap();
    }
    server.adopt(LAST_EPOCH).unwrap();
    assert!(entries(&disk) <= 768);
    assert_intact(&disk, LAST_EPOCH);
}

#[test]
fn a_learner_gets_a_snapshot_instead_of_forgotten_epochs() {
    let disk = SimDisk::new();
    let mut server = Server::on(&disk, MEMBER);
    catch_up(&mut server, 1..=LAST_EPOCH);
    for (from, is_sent) in [(10, false), (LAST_EPOCH - 250, true)] {
        let (from, upto) = (Zxid::new(from, 1), server.store.last());
        let reader = HistoryReader::open_complete(
            &server.disk,
            &server.dir,
            from,
            upto,
            MAX_PAYLOAD,
            |_| true,
        );
        assert_eq!(reader.unwrap().is_some(), is_sent);
    }
}

#[test]
fn a_directory_of_apache_may_have_any_number_of_epochs() {
    let disk = SimDisk::new();
    catch_up(&mut Server::on(&disk, MEMBER), 1..=LAST_EPOCH);
    small_file::remove(&disk, &path(state_file::NAME)).unwrap();
    small_file::remove(&disk, &std::path::Path::new(ROOT).join(meta_file::NAME)).unwrap();
    for _ in 0..2 {
        assert_intact(&disk, LAST_EPOCH);
    }
}

#[test]
fn a_history_that_is_cut_back_into_forgotten_epochs_stays_accepted() {
    let disk = SimDisk::new();
    let mut server = Server::on(&disk, MEMBER);
    catch_up(&mut server, 1..=10);
    server.store.roll().unwrap();
    catch_up(&mut server, 11..=LAST_EPOCH);
    small_file::remove(&disk, &path("log.b00000001")).unwrap();
    let mut server = Server::on(&disk, MEMBER);
    assert_eq!(server.cause(), Some(Cause::Damage));
    server.adopt(LAST_EPOCH + 1).unwrap();
    assert_intact(&disk, 10);
}

#[test]
fn a_full_lineage_survives_a_restart() {
    let disk = SimDisk::new();
    let mut server = Server::on(&disk, MEMBER);
    for epoch in 1..=70 {
        let mut lineage = server.store.lineage().clone();
        lineage.push(EpochStart {
            epoch,
            token: epoch.into(),
            predecessor: server.store.last(),
            branch: None,
        });
        server.store.stage_lineage(lineage);
        server.adopt(epoch).unwrap();
        server.write(&[Zxid::new(epoch, 1)]).unwrap();
    }
    let restarted = assert_intact(&disk, 70);
    assert_eq!(restarted.store.lineage(), server.store.lineage());
    assert_eq!(server.store.lineage().epochs().len(), lineage::MAX_EPOCHS);
}

/// A member of version 0.5.0 after 260 epochs, with these further lines in `roo.state`.
fn disk_of_0_5_0(more: &str) -> SimDisk {
    let disk = SimDisk::new();
    catch_up(&mut Server::on(&disk, MEMBER), 1..=260);
    let mut lines = state_lines(&disk);
    lines.retain(|it| !it.starts_with("predecessor=") && !it.starts_with("forgotten="));
    lines.extend((5..=260_u32).map(|it| format!("predecessor={it} {:x}00000001", it - 1)));
    let text = format!("{}\n{more}", lines.join("\n"));
    edit(&disk, state_file::NAME, |bytes| {
        bytes.truncate(2 * SECTOR);
        bytes.extend(small_file::with_checksum(&text));
    });
    disk
}

#[test]
fn epochs_that_0_5_0_has_forgotten_are_no_damage() {
    let disk = disk_of_0_5_0("");
    for _ in 0..2 {
        assert_intact(&disk, 260);
    }
}

#[test]
fn a_member_that_0_5_0_took_for_unverified_keeps_recovering_but_needs_no_snapshot() {
    let disk = disk_of_0_5_0("recovering=unverified 260 10400000001\n");
    let lacks_an_epoch = disk.after_kill();
    for _ in 0..2 {
        let server = Server::on(&disk, MEMBER);
        assert_eq!(server.opened.recovery_reasons, []);
        assert_eq!(server.cause().map(Cause::needs_snapshot), Some(false));
        assert_eq!(server.history, history(260));
    }
    let mut lines = state_lines(&lacks_an_epoch);
    lines.retain(|it| !it.starts_with("predecessor=100 "));
    edit(&lacks_an_epoch, state_file::NAME, |bytes| {
        bytes.truncate(2 * SECTOR);
        bytes.extend(small_file::with_checksum(&lines.join("\n")));
    });
    let cause = Server::on(&lacks_an_epoch, MEMBER).cause();
    assert_eq!(cause, Some(Cause::Unverified));
}
