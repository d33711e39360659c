use std::ops::RangeInclusive;

use super::*;
use crate::sim_disk::{Crash, SimDisk};
use crate::testing::{data_dir, disk_with, record};

const DAY_MS: i64 = 86_400_000;

fn start(now_ms: i64) -> Start {
    Start {
        random: [1000 + now_ms.unsigned_abs(), 2000 + now_ms.unsigned_abs()],
        now_ms: CLOCK_SET_MS + now_ms,
    }
}

fn open(disk: &SimDisk, data: &str, logs: &str, now_ms: i64) -> Result<Identity, StoreError> {
    let dir = DataDir::open(disk, Path::new(data), Path::new(logs), true)?;
    evidence(disk, &dir, false)?;
    check(disk, &dir, start(now_ms))
}

fn put(disk: &SimDisk, path: &str) {
    small_file::replace(disk, Path::new(path), b"").unwrap();
}

fn remove(disk: &SimDisk, path: &str) {
    disk.remove(Path::new(path)).unwrap();
}

/// A server that has snapshots in /d and logs in /l.
fn split() -> SimDisk {
    let disk = SimDisk::new();
    open(&disk, "/d", "/l", 1).unwrap();
    put(&disk, "/d/version-2/snapshot.0");
    put(&disk, "/l/version-2/log.1");
    open(&disk, "/d", "/l", 2).unwrap();
    disk
}

fn refusal(disk: &SimDisk, data: &str, logs: &str) -> String {
    let before = disk.files();
    let error = open(disk, data, logs, 3).unwrap_err().to_string();
    assert_eq!(disk.files(), before, "a refused start changes nothing");
    error
}

#[test]
fn an_identity_stays_as_it_is() {
    for logs in ["/d", "/l"] {
        let disk = SimDisk::new();
        let first = open(&disk, "/d", logs, 1).unwrap();
        assert_eq!(
            (
                first.cluster_id,
                first.since_ms,
                first.newest_inherited_file
            ),
            (1001, CLOCK_SET_MS + 1, None)
        );
        put(&disk, "/d/version-2/snapshot.5");
        put(&disk, &format!("{logs}/version-2/log.6"));
        let steps = disk.steps();
        assert_eq!(open(&disk, "/d", logs, 7).unwrap(), first);
        assert_eq!(disk.steps(), steps, "nothing is written");
    }
}

#[test]
fn directories_of_apache_need_no_step() {
    for logs in ["/d", "/l"] {
        let disk = disk_with(&["/d/version-2", "/l/version-2"]);
        put(&disk, "/d/version-2/snapshot.100000005");
        put(&disk, &format!("{logs}/version-2/log.100000006"));
        let identity = open(&disk, "/d", logs, 1).unwrap();
        assert_eq!(identity.newest_inherited_file, Some(Zxid::new(1, 6)));
    }
}

#[test]
fn the_logs_of_a_member_of_apaches_ensemble_are_required() {
    let disk = disk_with(&["/d/version-2", "/l/version-2"]);
    let require = |logs: &str| require_apaches_logs(&disk, Path::new("/d"), Path::new(logs));
    // The first snapshot is empty, so everything is in the logs.
    put(&disk, "/d/version-2/snapshot.0");
    // A restored snapshot has no epoch.
    require("/d").unwrap();
    put(&disk, "/d/version-2/currentEpoch");
    put(&disk, "/l/version-2/log.100000001");
    // `dataLogDir` was forgotten, or isn't mounted.
    for logs in ["/d", "/m"] {
        let error = require(logs).unwrap_err().to_string();
        assert!(
            error.contains("set dataLogDir as in its zoo.cfg"),
            "{error}"
        );
    }
    require("/l").unwrap();
    for ours in ["/d/roo.lock", "/d/roo.identity"] {
        put(&disk, ours);
        require("/d").unwrap();
        remove(&disk, ours);
    }
    require("/d").unwrap_err();
}

#[test]
fn a_log_disk_that_is_not_mounted_ends_the_start() {
    let disk = split();
    remove(&disk, "/l/version-2/log.1");
    remove(&disk, "/l/version-2/roo.identity");
    let error = refusal(&disk, "/d", "/l");
    assert!(error.starts_with("/l: the logs that belong to the snapshots in /d are missing"));
    assert!(error.contains("is the disk mounted?"), "{error}");
    // The error says how to confirm that this is intended.
    assert!(error.contains("delete /d/roo.identity"), "{error}");
    remove(&disk, "/d/roo.identity");
    open(&disk, "/d", "/l", 3).unwrap();
}

#[test]
fn snapshots_that_are_missing_end_the_start() {
    let disk = split();
    remove(&disk, "/d/version-2/snapshot.0");
    remove(&disk, "/d/roo.identity");
    let error = refusal(&disk, "/d", "/l");
    assert!(error.starts_with("/d: the snapshots that belong to the logs in /l are missing"));
    // The operator emptied the directory so that the ensemble fills it again.
    remove(&disk, "/l/version-2/log.1");
    open(&disk, "/d", "/l", 3).unwrap();
}

#[test]
fn logs_of_another_server_end_the_start() {
    let disk = split();
    open(&disk, "/e", "/m", 9).unwrap();
    put(&disk, "/m/version-2/log.1");
    let error = refusal(&disk, "/d", "/m");
    assert!(
        error.starts_with("/m: these logs are an old copy, or belong"),
        "{error}"
    );
}

#[test]
fn logs_may_move_but_not_stay_behind() {
    // From dataDir to a separate directory, on to another one, and back.
    let mut before = "/d";
    let disk = SimDisk::new();
    open(&disk, "/d", "/d", 1).unwrap();
    put(&disk, "/d/version-2/snapshot.0");
    put(&disk, "/d/version-2/log.1");
    for after in ["/l", "/m", "/d"] {
        disk.create_dir_all(&Path::new(after).join("version-2"))
            .unwrap();
        remove(&disk, &format!("{before}/version-2/log.1"));
        let error = refusal(&disk, "/d", after);
        let expected =
            format!("{after}: the newest logs of this server are missing; it had them in {before}");
        assert!(error.starts_with(&expected), "{error}");
        put(&disk, &format!("{after}/version-2/log.1"));
        open(&disk, "/d", after, 2).unwrap();
        before = after;
    }
}

/// The logs of `split` were moved to /m, and a server has run with them there.
fn moved(with_identity: bool) -> SimDisk {
    let disk = split();
    disk.create_dir_all(Path::new("/m/version-2")).unwrap();
    put(&disk, "/m/version-2/log.1");
    if with_identity {
        let path = Path::new("/l/version-2/roo.identity");
        let copy = small_file::read(&disk, path, MAX_CONTENT).unwrap().unwrap();
        small_file::replace(&disk, Path::new("/m/version-2/roo.identity"), &copy).unwrap();
    }
    for _ in 0..2 {
        open(&disk, "/d", "/m", 5).unwrap();
    }
    disk
}

#[test]
fn forgotten_logs_are_refused() {
    for with_identity in [false, true] {
        let disk = moved(with_identity);
        let error = refusal(&disk, "/d", "/l");
        assert!(
            error.starts_with("/l: these logs are an old copy"),
            "{error}"
        );
        remove(&disk, "/l/version-2/log.1");
        let error = refusal(&disk, "/d", "/l");
        let expected = "/l: the newest logs of this server are missing; it had them in /m";
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn a_directory_without_logs_is_refused_wherever_it_was_copied_from() {
    let disk = moved(true);
    remove(&disk, "/m/version-2/log.1");
    disk.rename(
        Path::new("/m/version-2/roo.identity"),
        Path::new("/l/version-2/roo.identity"),
    )
    .unwrap();
    remove(&disk, "/l/version-2/log.1");
    let error = refusal(&disk, "/d", "/l");
    assert!(
        error.starts_with("/l: the newest logs of this server are missing"),
        "{error}"
    );
}

#[test]
fn older_logs_in_another_directory_are_refused() {
    for logs in ["/d", "/m"] {
        let disk = split();
        put(&disk, "/l/version-2/log.5");
        disk.create_dir_all(&Path::new(logs).join("version-2"))
            .unwrap();
        put(&disk, &format!("{logs}/version-2/log.1"));
        let error = refusal(&disk, "/d", logs);
        let expected =
            format!("{logs}: the newest logs of this server are missing; it had them in /l");
        assert!(error.starts_with(&expected), "{error}");
        put(&disk, &format!("{logs}/version-2/log.5"));
        open(&disk, "/d", logs, 4).unwrap();
    }
}

#[test]
fn a_crash_while_the_logs_move_does_not_end_the_next_start() {
    for step in 0.. {
        let disk = split();
        disk.create_dir_all(Path::new("/m/version-2")).unwrap();
        for name in ["log.1", FILE] {
            let [from, to] = ["/l", "/m"].map(|dir| Path::new(dir).join("version-2").join(name));
            disk.rename(&from, &to).unwrap();
        }
        for dir in ["/l/version-2", "/m/version-2"] {
            disk.sync_dir(Path::new(dir)).unwrap();
        }
        disk.fail_from(disk.steps() + step, io::ErrorKind::Other);
        let done = open(&disk, "/d", "/m", 3).is_ok();
        for crash in [Crash::Lost, Crash::Kept, Crash::Torn(0), Crash::Torn(9)] {
            open(&disk.after_crash(crash), "/d", "/m", 4).unwrap();
        }
        if done {
            break;
        }
    }
}

#[test]
fn a_copy_counts_as_new_and_a_restart_does_not() {
    let disk = SimDisk::new();
    disk.move_to("original");
    open(&disk, "/d", "/d", 1).unwrap();
    put(&disk, "/d/version-2/snapshot.9");
    let restarted = open(&disk, "/d", "/d", 5 * DAY_MS).unwrap();
    assert_eq!(
        (restarted.since_ms, restarted.newest_inherited_file),
        (CLOCK_SET_MS + 1, None)
    );
    disk.move_to("copy");
    let copy = open(&disk, "/d", "/d", 9 * DAY_MS).unwrap();
    assert_eq!(
        (copy.since_ms, copy.newest_inherited_file),
        (CLOCK_SET_MS + 9 * DAY_MS, Some(Zxid(9)))
    );
    assert_eq!(copy.cluster_id, restarted.cluster_id);
}

#[test]
fn deleted_files_are_forgotten() {
    let disk = disk_with(&["/d/version-2"]);
    put(&disk, "/d/version-2/snapshot.9");
    assert_eq!(
        open(&disk, "/d", "/d", 1).unwrap().newest_inherited_file,
        Some(Zxid(9))
    );
    remove(&disk, "/d/version-2/snapshot.9");
    put(&disk, "/d/version-2/snapshot.5");
    assert_eq!(
        open(&disk, "/d", "/d", 2).unwrap().newest_inherited_file,
        Some(Zxid(5))
    );
    remove(&disk, "/d/version-2/snapshot.5");
    assert_eq!(
        open(&disk, "/d", "/d", 3).unwrap().newest_inherited_file,
        None
    );
}

#[test]
fn a_place_that_changes_with_each_start_is_new_a_few_times_only() {
    let disk = SimDisk::new();
    for night in 0..20 {
        disk.move_to(&night.to_string());
        let identity = open(&disk, "/d", "/d", night * DAY_MS).unwrap();
        let expected = night.min(i64::from(MAX_MOVES)) * DAY_MS;
        assert_eq!(identity.since_ms - CLOCK_SET_MS, expected, "{night}");
    }
}

#[test]
fn an_unset_clock_ages_no_files() {
    let disk = SimDisk::new();
    let early = 5 - CLOCK_SET_MS;
    let first = open(&disk, "/d", "/d", early).unwrap();
    assert_eq!(first.age_ms(CLOCK_SET_MS + 9 * DAY_MS), 0);
    let ages = [9, 10].map(|day| {
        let identity = open(&disk, "/d", "/d", day * DAY_MS).unwrap();
        identity.age_ms(CLOCK_SET_MS + 10 * DAY_MS)
    });
    assert_eq!(ages, [DAY_MS, DAY_MS]);
    let restarted = open(&disk, "/d", "/d", early).unwrap();
    assert_eq!(restarted.age_ms(CLOCK_SET_MS + 10 * DAY_MS), DAY_MS);
}

#[test]
fn a_clock_that_was_ahead_does_not_keep_files_new_forever() {
    let disk = SimDisk::new();
    open(&disk, "/d", "/d", 900 * DAY_MS).unwrap();
    let identity = open(&disk, "/d", "/d", DAY_MS).unwrap();
    assert_eq!(identity.age_ms(CLOCK_SET_MS + 2 * DAY_MS), DAY_MS);
}

#[test]
fn a_crash_at_any_step_of_a_first_start_does_not_end_the_next() {
    for has_files in [false, true] {
        let fresh = || {
            let disk = disk_with(&["/d/version-2", "/l/version-2"]);
            if has_files {
                put(&disk, "/d/version-2/snapshot.5");
            }
            disk
        };
        let mut crashes = 0;
        for step in 0.. {
            let disk = fresh();
            disk.fail_from(disk.steps() + step, io::ErrorKind::Other);
            let done = open(&disk, "/d", "/l", 1).is_ok();
            for crash in [Crash::Lost, Crash::Kept, Crash::Torn(0), Crash::Torn(9)] {
                open(&disk.after_crash(crash), "/d", "/l", 2).unwrap();
                crashes += 1;
            }
            if done {
                break;
            }
        }
        assert!(crashes > 40, "{crashes}");
    }
}

#[test]
fn a_full_disk_does_not_end_the_start_and_the_next_one_writes_the_file() {
    for logs in ["/d", "/l"] {
        let disk = disk_with(&["/d/version-2", "/l/version-2"]);
        put(&disk, "/d/version-2/snapshot.5");
        for step in 0..12 {
            disk.fail_from(disk.steps() + step, io::ErrorKind::StorageFull);
            open(&disk, "/d", logs, 1).unwrap();
        }
        let disk = disk.after_kill();
        let identity = open(&disk, "/d", logs, 2).unwrap();
        assert_eq!(read(&disk, Path::new("/d")).unwrap(), Some(identity));
    }
}

#[test]
fn invalid_content_is_refused_with_the_name_of_the_file() {
    for text in ["", "history=x\n", "pair=\n", "\0\0\0"] {
        for path in ["/d/roo.identity", "/l/version-2/roo.identity"] {
            let disk = split();
            small_file::replace(&disk, Path::new(path), text.as_bytes()).unwrap();
            let error = refusal(&disk, "/d", "/l");
            assert!(error.starts_with(&format!("{path} is damaged")), "{error}");
        }
    }
}

/// Writes a log with these records below a data directory.
fn log(disk: &SimDisk, dir: &str, zxids: RangeInclusive<i64>) {
    let path = format!("{dir}/version-2/log.{}", zxids.start());
    let mut content = crate::log::file_header().to_vec();
    content.extend(zxids.flat_map(|zxid| record(zxid, b"")));
    small_file::replace(disk, Path::new(&path), &content).unwrap();
}

/// A server that has a snapshot in /d and its newest log, which begins at 5, in `logs`.
fn with_newest_log(logs: &str) -> SimDisk {
    let disk = SimDisk::new();
    open(&disk, "/d", logs, 1).unwrap();
    put(&disk, "/d/version-2/snapshot.0");
    log(&disk, logs, 1..=4);
    log(&disk, logs, 5..=9);
    disk
}

#[test]
fn the_evidence_shows_a_copy() {
    for logs in ["/d", "/l"] {
        let disk = with_newest_log(logs);
        let dir = data_dir(&disk, logs);
        let found = evidence(&disk, &dir, false).unwrap();
        assert!(!found.is_copy && !found.is_missing && !found.had_state);
        disk.move_to("backup");
        assert!(evidence(&disk, &dir, false).unwrap().is_copy);
        remove(&disk, "/d/roo.identity");
        assert!(evidence(&disk, &dir, false).unwrap().is_missing);
    }
}

#[test]
fn a_damaged_file_is_only_replaced_for_a_repair() {
    for path in ["/d/roo.identity", "/l/version-2/roo.identity"].map(Path::new) {
        let disk = split();
        let dir = data_dir(&disk, "/l");
        // In the comment, which only the checksum covers.
        disk.flip(path, small_file::CHECKSUM_LEN + 5, 1);
        let before = disk.files();
        assert_eq!(evidence(&disk, &dir, false).unwrap_err().path(), path);
        assert_eq!(disk.files(), before);
        let damage = evidence(&disk, &dir, true).unwrap().damage;
        assert_eq!(damage.unwrap().path(), path);
        check(&disk, &dir, start(3)).unwrap();
        open(&disk, "/d", "/l", 4).unwrap();
    }
}

#[test]
fn a_copy_of_the_logs_that_ends_earlier_is_refused() {
    for logs in ["/d", "/m"] {
        let disk = with_newest_log("/l");
        let copy = Path::new(logs).join("version-2");
        disk.create_dir_all(&copy).unwrap();
        log(&disk, logs, 1..=4);
        log(&disk, logs, 5..=7);
        let path = Path::new("/l/version-2/roo.identity");
        let pair = small_file::read(&disk, path, MAX_CONTENT).unwrap().unwrap();
        small_file::replace(&disk, &copy.join(FILE), &pair).unwrap();
        let error = refusal(&disk, "/d", logs);
        let expected =
            format!("{logs}: the newest logs of this server are missing; it had them in /l");
        assert!(error.starts_with(&expected), "{error}");
        log(&disk, logs, 5..=9);
        open(&disk, "/d", logs, 3).unwrap();
    }
}

#[test]
fn restored_data_starts_a_new_history_wherever_the_logs_are() {
    for logs in ["/d", "/l"] {
        let disk = disk_with(&["/d/version-2"]);
        put(&disk, "/d/version-2/snapshot.5");
        assign_cluster_id(&disk, Path::new("/d"), Zxid(5), 77, start(1)).unwrap();
        for now_ms in [2, 3] {
            let identity = open(&disk, "/d", logs, now_ms).unwrap();
            assert_eq!((identity.cluster_id, identity.is_settled), (77, true));
        }
    }
}

#[test]
fn a_renewed_file_still_says_that_there_was_a_state_file() {
    let disk = split();
    disk.flip(Path::new("/d/roo.identity"), 40, 1);
    let dir = data_dir(&disk, "/l");
    assert!(evidence(&disk, &dir, true).unwrap().damage.is_some());
    // The start may be interrupted before or after `check`.
    assert!(evidence(&disk, &dir, true).unwrap().damage.is_some());
    check(&disk, &dir, start(3)).unwrap();
    assert!(evidence(&disk, &dir, true).unwrap().had_state);
}

#[test]
fn only_a_members_own_directory_has_served() {
    let served = |epoch: &str, change: fn(&mut Identity)| {
        let disk = SimDisk::new();
        let mut identity = open(&disk, "/d", "/d", 1).unwrap();
        identity.is_settled = true;
        change(&mut identity);
        write(&disk, Path::new("/d"), &identity).unwrap();
        let path = Path::new("/d/version-2/acceptedEpoch");
        small_file::replace(&disk, path, epoch.as_bytes()).unwrap();
        has_served(&disk, Path::new("/d"))
    };
    let restored: fn(&mut Identity) = |it| it.newest_inherited_file = Some(Zxid::new(5, 0));
    assert!(served("5", |_| {}));
    assert!(served("6", restored));
    assert!(!served("5", restored));
    assert!(!served("0", |_| {}), "standalone");
    assert!(!served("x", |_| {}), "damaged");
    assert!(!served("5", |it| it.is_settled = false), "refused");
    assert!(!served("5", |it| it.file_id.push('0')), "copied");
}
