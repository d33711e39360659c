use super::*;
use crate::disk::simulated::SimDisk;
use crate::disk::small_file;
use crate::repair::history_replacement::keep_only;
use crate::testing::data_dir;
use crate::testing::faults::crash_at_every_step;

fn put_aside(disk: &SimDisk, reason: Reason, date: &str, bytes: usize) -> ReplacedFiles {
    let mut replaced_files = ReplacedFiles::new(disk, &data_dir(disk, "/d"), reason, date).unwrap();
    let write = |path: &Path| small_file::replace(disk, path, &vec![1; bytes]);
    let kept = replaced_files.logs.write_file(disk, "log.1", write);
    kept.unwrap();
    replaced_files
}

fn dirs_aside(disk: &SimDisk) -> Vec<String> {
    let entries = disk.list(Path::new("/d")).unwrap();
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
    let disk = SimDisk::new();
    for day in 1..=5 {
        let replaced_files = put_aside(&disk, Reason::Replaced, &date(day), 100);
        replaced_files.remove_older(&disk, |_| ()).unwrap();
    }
    // Two directories made in the same second get different names, and each kind has its own limit.
    for _ in 0..2 {
        let replaced_files = put_aside(&disk, Reason::Cut, &date(5), 100);
        replaced_files.remove_older(&disk, |_| ()).unwrap();
    }
    let expected = [
        "version-2.replaced-2026-12-03T100000Z",
        "version-2.replaced-2026-12-04T100000Z",
        "version-2.replaced-2026-12-05T100000Z",
        "version-2.cut-2026-12-05T100000Z",
        "version-2.cut-2026-12-05T100000Z-2",
    ];
    assert_eq!(dirs_aside(&disk), expected);
}

#[test]
fn large_directories_go_sooner_but_the_newest_stays() {
    let (disk, root) = (crate::disk::OsDisk, tempfile::tempdir().unwrap());
    let dir = DataDir::open(&disk, root.path(), root.path(), true).unwrap();
    let mut removed = Vec::new();
    for day in 1..=2 {
        let mut kept = ReplacedFiles::new(&disk, &dir, Reason::Replaced, &date(day)).unwrap();
        // A sparse file, which takes no space.
        let write = |path: &Path| {
            let file = std::fs::File::create(path).unwrap();
            file.set_len(MAX_OLDER_BYTES + 1).at("write", path)
        };
        kept.logs.write_file(&disk, "log.1", write).unwrap();
        kept.remove_older(&disk, |path| removed.push(path.to_owned()))
            .unwrap();
    }
    let name = format!("version-2.replaced-{}", date(1));
    assert_eq!(removed, [root.path().join(name)]);
}

#[test]
fn directories_of_operators_stay_and_one_that_cannot_go_keeps_no_other() {
    let disk = SimDisk::new();
    let names = [
        "version-2.replaced-2026-12-01T100000Z-by-me",
        "version-2.replaced-2026-12-01",
        "version-2.replaced-by-me",
    ];
    for name in names {
        disk.create_dir_all(&Path::new("/d").join(name)).unwrap();
    }
    put_aside(&disk, Reason::Replaced, &date(1), 100);
    let odd = format!("version-2.replaced-{}", date(2));
    let notes = Path::new("/d").join(&odd).join("notes");
    disk.create_dir_all(&notes).unwrap();
    for day in 3..=4 {
        put_aside(&disk, Reason::Replaced, &date(day), 100);
    }
    let replaced_files = put_aside(&disk, Reason::Replaced, &date(5), 100);
    let error = replaced_files
        .remove_older(&disk, |_| ())
        .unwrap_err()
        .to_string();
    assert!(error.contains(&odd), "{error}");
    let mut expected = names.map(str::to_owned).to_vec();
    expected.push(odd);
    expected.extend((3..=5).map(|day| format!("version-2.replaced-{}", date(day))));
    assert_eq!(dirs_aside(&disk), expected);
}

#[test]
fn directories_are_deleted_by_date() {
    let disk = SimDisk::new();
    for day in 1..=3 {
        put_aside(&disk, Reason::Replaced, &date(day), 100);
        put_aside(&disk, Reason::Cut, &date(day), 100);
    }
    let no_clock = "1970-01-01T000009Z";
    put_aside(&disk, Reason::Replaced, no_clock, 100);
    let removed = remove_before(&disk, &data_dir(&disk, "/d"), &date(3));
    assert_eq!(removed.len(), 4);
    let left = [
        ("replaced", date(3)),
        ("cut", date(3)),
        ("replaced", no_clock.into()),
    ];
    let expected = left.map(|(word, date)| format!("version-2.{word}-{date}"));
    assert_eq!(dirs_aside(&disk), expected);
}

#[test]
fn no_crash_leaves_a_file_that_must_be_kept_in_a_directory_that_may_be_removed() {
    let disk = SimDisk::new();
    let dir = data_dir(&disk, "/l");
    let kept = [dir.snapshots.join("snapshot.1"), dir.logs.join("log.2")];
    for path in kept.iter().chain([&dir.logs.join("log.7")]) {
        small_file::replace(&disk, path, b"data").unwrap();
    }
    crash_at_every_step(
        &disk,
        |disk, _: &mut ()| {
            let replaced = ReplacedFiles::new(disk.as_ref(), &dir, Reason::Replaced, &date(1))?;
            let mut replaced = replaced.keeping(Some(Zxid(2)));
            keep_only(disk.as_ref(), &dir, Path::new("new"), &mut replaced)
        },
        |disk, (), _| {
            let has = |name| disk.files().into_iter().any(|(it, _)| it.ends_with(name));
            let before = ["snapshot.1", "log.2"].map(has);
            let _ = remove_before(disk, &dir, &date(9));
            assert_eq!(["snapshot.1", "log.2"].map(has), before);
        },
    );
}
