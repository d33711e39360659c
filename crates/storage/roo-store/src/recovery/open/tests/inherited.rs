//! Which files a start takes for another program's, and so exempts from purges.

use super::*;

const LATER: WallTime = WallTime(NOW.0 + 1000);

/// Starts a server some time after the first start. Returns what it has inherited, and since when.
fn inherited(disk: &SimDisk, member: Option<ServerId>) -> (Option<Zxid>, WallTime) {
    let later = Settings {
        now: LATER,
        ..settings(member)
    };
    let server = Server::start_with(&shared(disk), later, ZxidLoader::default());
    let meta = server.unwrap().store.meta().get();
    (meta.newest_inherited_file, WallTime(meta.since_ms))
}

/// Continues the history as Apache ZooKeeper does: in a new log, and without touching `roo.state`.
fn write_as_apache(disk: &SimDisk, zxid: Zxid) {
    let mut log = log_writer(disk, &path(""), 0);
    log.append(zxid, &record(zxid.0, b"")).unwrap();
    log.sync().unwrap();
}

#[test]
fn logs_that_apache_has_added_are_inherited_even_if_the_start_is_interrupted() {
    for (member, zxid) in [(MEMBER, Zxid::new(3, 1)), (STANDALONE, LAST.next())] {
        let disk = disk_of(member);
        assert_eq!(inherited(&disk, member), (None, NOW));
        write_as_apache(&disk, zxid);
        assert_eq!(inherited(&disk.after_kill(), member), (Some(zxid), LATER));
        crash_at_every_step(
            &disk,
            |disk, _: &mut ()| Server::start(disk, member).map(drop),
            |disk, (), _| assert_eq!(inherited(disk, member).0, Some(zxid)),
        );
    }
}

#[test]
fn a_snapshot_that_an_apache_member_has_received_is_inherited() {
    let disk = SimDisk::new();
    let (mut server, _) = Server::with_history(&disk, MEMBER);
    let zxid = Zxid::new(3, 1);
    server.history.push(zxid);
    server.snapshot(zxid).unwrap();
    drop(server);
    assert_eq!(inherited(&disk, MEMBER), (Some(zxid), LATER));
}

#[test]
fn logs_after_the_durable_mark_of_an_older_version_are_inherited() {
    let disk = SimDisk::new();
    let (mut server, _) = Server::with_history(&disk, STANDALONE);
    server.store.state.own_logs_upto = None;
    server.store.save().unwrap();
    drop(server);
    assert_eq!(inherited(&disk.after_kill(), STANDALONE), (None, NOW));
    write_as_apache(&disk, LAST.next());
    assert_eq!(inherited(&disk, STANDALONE), (Some(LAST.next()), LATER));
}

#[test]
fn own_logs_are_not_inherited_although_they_were_never_synced() {
    let disk = disk_of(STANDALONE);
    let mut unsynced = settings(STANDALONE);
    unsynced.log.force_sync = false;
    let mut server = Server::start_with(&shared(&disk), unsynced, ZxidLoader::default()).unwrap();
    server.write(&[LAST.next()]).unwrap();
    let killed = disk.after_kill();
    for _ in 0..2 {
        assert_eq!(inherited(&killed, STANDALONE), (None, NOW));
    }
}
