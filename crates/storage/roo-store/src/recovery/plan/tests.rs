use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use roo_proto::ids::Zxid;

use super::*;
use crate::disk::simulated::{Crash, SimDisk};
use crate::disk::small_file;
use crate::log::writer::LogOptions;
use crate::metadata::log_location::{PAIR_FILE, read_pair_id, require_apaches_logs};
use crate::metadata::meta_file::{CLOCK_SET_MS, MAX_MOVES, assign_cluster_id, has_served};
use crate::recovery::open::save_metadata;
use crate::store::Store;
use crate::testing::faults::Fault;
use crate::testing::{data_dir, disk_with, payload, record};

const DAY_MS: i64 = 86_400_000;

fn inputs(now_ms: i64) -> PlanInputs {
    PlanInputs {
        member: None,
        random: [1000 + now_ms.unsigned_abs(), 2000 + now_ms.unsigned_abs()],
        now: WallTime(CLOCK_SET_MS + now_ms),
        is_forced: false,
    }
}

/// A start that doesn't read the history, because these tests' logs and snapshots are empty files.
fn start(disk: &SimDisk, data: &str, logs: &str, now_ms: i64) -> Result<Store, StoreError> {
    let dir = DataDir::open(disk, Path::new(data), Path::new(logs), true)?;
    carry_out(disk, &dir, StartPlan::read(disk, &dir, inputs(now_ms))?)
}

fn carry_out(disk: &SimDisk, dir: &DataDir, plan: StartPlan) -> Result<Store, StoreError> {
    let (shared, state) = (Arc::new(disk.clone()) as _, StoredState::default());
    let mut store = Store::new(
        &shared,
        dir,
        LogOptions::default(),
        0,
        state,
        plan.meta,
        Zxid::ZERO,
    );
    save_metadata(&mut store, disk, dir, &plan.logs)?;
    Ok(store)
}

fn open(disk: &SimDisk, data: &str, logs: &str, now_ms: i64) -> Result<Meta, StoreError> {
    Ok(start(disk, data, logs, now_ms)?.meta().get())
}

fn plan(disk: &SimDisk, logs: &str) -> StartPlan {
    StartPlan::read(disk, &data_dir(disk, logs), inputs(3)).unwrap()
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
        let mut store = start(&disk, "/d", logs, 1).unwrap();
        let first = store.meta().get();
        assert_eq!(
            (
                first.cluster.id.id,
                first.since_ms,
                first.newest_inherited_file
            ),
            (1001, CLOCK_SET_MS + 1, None)
        );
        put(&disk, "/d/version-2/snapshot.5");
        store.append(Zxid(6), &payload(6, b""));
        store.sync().unwrap();
        drop(store);
        let mut second = open(&disk, "/d", logs, 7).unwrap();
        second.cluster.generation -= 1;
        assert_eq!(second, first);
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
    for ours in ["/d/roo.lock", "/d/roo.meta"] {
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
    remove(&disk, "/l/version-2/roo.pair");
    let error = refusal(&disk, "/d", "/l");
    assert!(error.starts_with("/l: the logs that belong to the snapshots in /d are missing"));
    assert!(error.contains("is the disk mounted?"), "{error}");
    // The error says how to confirm that this is intended.
    assert!(error.contains("run `roo recover zoo.cfg`"), "{error}");
    let forced = PlanInputs {
        is_forced: true,
        ..inputs(3)
    };
    let plan = StartPlan::read(&disk, &data_dir(&disk, "/l"), forced).unwrap();
    assert_eq!(plan.recovery_reasons[0].1.to_string(), error);
}

fn member_plan(disk: &SimDisk, logs: &str) -> Result<StartPlan, StoreError> {
    let member = PlanInputs {
        member: Some(ServerId(1)),
        ..inputs(3)
    };
    StartPlan::read(disk, &data_dir(disk, logs), member)
}

#[test]
fn lost_logs_are_noticed_again_until_the_new_directory_is_recorded() {
    for step in 0.. {
        let disk = split();
        for name in ["log.1", PAIR_FILE] {
            small_file::remove(&disk, &Path::new("/l/version-2").join(name)).unwrap();
        }
        let (plan, dir) = (member_plan(&disk, "/l").unwrap(), data_dir(&disk, "/l"));
        disk.fail_from(disk.steps() + step, io::ErrorKind::Other);
        let done = carry_out(&disk, &dir, plan).is_ok();
        let disk = disk.after_crash(Crash::Kept);
        let has_pair = read_pair_id(&disk, &dir.logs).unwrap().is_some();
        let is_noticed = member_plan(&disk, "/l").unwrap().lost_logs.is_some();
        assert_eq!(is_noticed, !has_pair, "{step}");
        if done {
            break;
        }
    }
}

#[test]
fn a_member_may_give_up_only_logs_that_are_its_own_and_out_of_sight() {
    let disk = moved(true);
    let read = |logs| member_plan(&disk, logs);
    assert!(read("/m").unwrap().lost_logs.is_none());
    let error = read("/n").unwrap_err().to_string();
    assert!(error.contains("it had them in /m"), "{error}");
    remove(&disk, "/m/version-2/log.1");
    remove(&disk, "/m/version-2/roo.pair");
    // The same path, a former directory, a new one, and `dataDir`.
    for logs in ["/m", "/l", "/n", "/d"] {
        let mut plan = read(logs).unwrap();
        assert!(plan.lost_logs.is_some(), "{logs}");
        plan.give_up_logs();
        assert_eq!(plan.recovery_reasons[0].0, Cause::Damage);
    }
    open(&disk, "/e", "/other", 1 << 32).unwrap();
    put(&disk, "/other/version-2/log.1");
    let error = read("/other").unwrap_err().to_string();
    assert!(error.contains("snapshots of another server"), "{error}");
}

#[test]
fn snapshots_that_are_missing_end_the_start() {
    let disk = split();
    remove(&disk, "/d/version-2/snapshot.0");
    remove(&disk, "/d/roo.meta");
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
        let path = Path::new("/l/version-2/roo.pair");
        let copy = small_file::read(&disk, path, 100).unwrap().unwrap();
        small_file::replace(&disk, Path::new("/m/version-2/roo.pair"), &copy).unwrap();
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
        Path::new("/m/version-2/roo.pair"),
        Path::new("/l/version-2/roo.pair"),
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
        for name in ["log.1", PAIR_FILE] {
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
    assert_eq!(copy.cluster.id.id, restarted.cluster.id.id);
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
fn invalid_content_is_reported_with_the_name_of_the_file_and_replaced() {
    for text in ["", "history=x\n", "pair=\n", "\0\0\0"] {
        for path in ["/d/roo.meta", "/l/version-2/roo.pair"] {
            for content in [text.into(), small_file::with_checksum(text)] {
                let disk = split();
                small_file::replace(&disk, Path::new(path), &content).unwrap();
                let found = plan(&disk, "/l").repaired;
                assert!(
                    found[0].starts_with(&format!("{path} is damaged")),
                    "{found:?}"
                );
                assert_eq!(open(&disk, "/d", "/l", 4).unwrap().cluster.id.id, 1001);
                assert!(plan(&disk, "/l").repaired.is_empty());
            }
        }
    }
}

#[test]
fn a_later_format_is_refused_instead_of_being_repaired() {
    let (disk, content) = (split(), small_file::with_checksum("format=2\n"));
    small_file::replace(&disk, Path::new("/d/roo.meta"), &content).unwrap();
    assert!(refusal(&disk, "/d", "/l").contains("it has format 2"));
}

#[test]
fn a_running_server_writes_damaged_files_again() {
    for fault in [Fault::FlippedBit, Fault::Removed] {
        for file in ["/d/roo.meta", "/l/version-2/roo.pair"].map(Path::new) {
            let disk = SimDisk::new();
            let mut store = start(&disk, "/d", "/l", 1).unwrap();
            let before = disk.files();
            fault.apply(&disk, &disk, file).unwrap();
            let mut found = Vec::new();
            for _ in 0..2 {
                store.repair_small_files(&mut found).unwrap();
                assert_eq!((found.len(), &disk.files()), (1, &before));
            }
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
fn a_copy_is_noticed_with_or_without_the_metadata_files() {
    for logs in ["/d", "/l"] {
        let disk = with_newest_log(logs);
        put(&disk, "/d/version-2/snapshot.100000000");
        assert!(!plan(&disk, logs).origin.is_copy());
        disk.move_to("backup");
        assert!(plan(&disk, logs).origin.is_copy());
        for file in ["/d/version-2/roo.state", "/d/roo.meta"] {
            remove(&disk, file);
            assert!(plan(&disk, logs).origin.is_copy());
        }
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
        let path = Path::new("/l/version-2/roo.pair");
        let pair = small_file::read(&disk, path, 100).unwrap().unwrap();
        small_file::replace(&disk, &copy.join(PAIR_FILE), &pair).unwrap();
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
        assign_cluster_id(&disk, Path::new("/d"), Zxid(5), 77, inputs(1).now).unwrap();
        for now_ms in [2, 3] {
            let identity = open(&disk, "/d", logs, now_ms).unwrap();
            assert_eq!(
                (identity.cluster.id.id, identity.cluster.id.is_settled),
                (77, true)
            );
        }
    }
}

#[test]
fn a_renewed_file_still_says_that_there_was_a_state_file() {
    let disk = split();
    disk.flip(Path::new("/d/roo.meta"), 40, 1);
    put(&disk, "/d/version-2/currentEpoch");
    remove(&disk, "/d/version-2/roo.state");
    // The start may be interrupted when it has written only `roo.meta`.
    let plan = plan(&disk, "/l");
    assert!(plan.meta.has_state && plan.has_lost_membership);
}

#[test]
fn only_a_members_own_directory_has_served() {
    let served = |epoch: &str, change: fn(&mut Meta)| {
        let disk = SimDisk::new();
        let store = start(&disk, "/d", "/d", 1).unwrap();
        store.meta().change(|it| it.cluster.id.is_settled = true);
        store.meta().change(change);
        store.meta().save().unwrap();
        let path = Path::new("/d/version-2/acceptedEpoch");
        small_file::replace(&disk, path, epoch.as_bytes()).unwrap();
        has_served(&disk, Path::new("/d"))
    };
    let restored: fn(&mut Meta) = |it| it.newest_inherited_file = Some(Zxid::new(5, 0));
    assert!(served("5", |_| {}));
    assert!(served("6", restored));
    let new: fn(&mut Meta) =
        |it| (it.cluster.id.is_settled, it.cluster.id.is_original) = (false, true);
    assert!(served("1", new) && !served("0", new));
    assert!(!served("5", restored));
    assert!(!served("0", |_| {}), "standalone");
    assert!(!served("x", |_| {}), "damaged");
    assert!(
        !served("5", |it| it.cluster.id.is_settled = false),
        "refused"
    );
    assert!(!served("5", |it| it.file_id.push('0')), "copied");
}

#[test]
fn a_copy_of_a_standalone_server_does_not_continue_the_originals_backup() {
    for was_member in [false, true] {
        let disk = with_newest_log("/d");
        let store = start(&disk, "/d", "/d", 2).unwrap();
        store.meta().change(|it| {
            it.cluster.backup = Some("/backup".into());
            it.cluster.was_member = was_member;
        });
        store.meta().save().unwrap();
        let original = store.meta().get().cluster.id;
        drop(store);
        assert_eq!(plan(&disk, "/d").meta.cluster.id, original);
        disk.move_to("clone");
        let copy = open(&disk, "/d", "/d", 4).unwrap().cluster;
        assert_eq!(copy.id == original, was_member);
        assert_eq!(copy.id.original_backup, None);
        let mut last = copy.id;
        for generation in 5..10 {
            disk.move_to(&format!("clone {generation}"));
            let next = open(&disk, "/d", "/d", generation).unwrap().cluster.id;
            assert_eq!(std::mem::replace(&mut last, next) == next, was_member);
        }
    }
}
