//! What editors, shells and deployments do to mirrored directories.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use roo_testkit::random::Random;
use roo_testkit::wait::{await_true, await_value, concurrently};

use super::{files, host, save};
use crate::support::{Background, Fixture, Output, args};

fn follow(fixture: &Fixture, line: &str, more: &[&str]) -> Background {
    let mirror = fixture.run(
        &[
            &["mirror"],
            &args(line)[..],
            &["--follow", "--delete"],
            more,
        ]
        .concat(),
    );
    mirror.await_out("in sync");
    mirror
}

fn shell(dir: &Path, script: &str) {
    Output::of(Command::new("sh").args(["-ec", script]).current_dir(dir)).assert_code(0);
}

fn await_text(file: &Path, expected: &str) {
    let read = || fs::read_to_string(file).unwrap_or_default();
    await_value(&format!("{file:?} has {expected:?}"), read, |it| {
        it == expected
    });
}

/// Ways to give the file `$F` in the directory `conf` the contents `$V`. `render` pauses before and
/// in the middle of its output, for longer than the mirror waits for a quiet directory.
const EDITS: [(&str, &str); 12] = [
    ("a slow program", "render > conf/$F"),
    (
        "a slow program and a new file",
        "rm conf/$F; render > conf/$F",
    ),
    (
        "a temporary file",
        "render > conf/.new; mv conf/.new conf/$F",
    ),
    ("cp", "echo $V > new; cp new conf/$F"),
    ("sed -i", "sed -i \"s/.*/$V/\" conf/$F"),
    ("vim", "mv conf/$F conf/$F~; echo $V > conf/$F; rm conf/$F~"),
    ("git", "rm -f conf/$F conf/.roo-mirror.*; echo $V > conf/$F"),
    (
        "rsync",
        "echo $V > conf/.r; touch -r conf/$F conf/.r; mv conf/.r conf/$F",
    ),
    (
        "rsync --inplace",
        "cp -p conf/$F new; echo $V > conf/$F; touch -mr new conf/$F",
    ),
    ("mv", "copy; mv conf old-$N; mv release-$N conf"),
    (
        "ln -sfn",
        "copy; [ -L conf ] || mv conf old-$N; ln -sfn release-$N conf",
    ),
    (
        "Kubernetes",
        "copy; mkdir volume-$N; mv release-$N volume-$N/..1; ln -s ..1 volume-$N/..data
         for f in a sub; do ln -s ..data/$f volume-$N/$f; done; mv conf old-$N; mv volume-$N conf
         cp -r conf/..1 conf/..2; echo $V again > conf/..2/$F; echo $V > conf/..2/$F
         ln -s ..2 conf/..tmp; mv -T conf/..tmp conf/..data; rm -r conf/..1
         wait_for_mirror; mv conf old-volume-$N; cp -rL old-volume-$N/..data conf",
    ),
];

const FUNCTIONS: &str = r#"
    render() { sleep 0.4; printf %s "${V%.}"; sleep 0.4; echo .; }
    copy() { mkdir release-$N; cp -rL conf/a conf/sub release-$N; echo $V > release-$N/$F; }
    wait_for_mirror() { until [ "$(cat pulled/$F)" = $V ]; do sleep 0.05; done; }
"#;

#[test]
fn other_hosts_only_get_finished_files_and_always_get_the_last_ones() {
    let server = Fixture::new("");
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |it| it.parse().unwrap());
    concurrently(0..3_u64, |number| {
        let mut random = Random::new(seed * 3 + number);
        let (name, dir) = (
            format!("host-{number}"),
            host(&server, &format!("host-{number}")),
        );
        let mut expected = BTreeMap::new();
        for file in ["a", "sub/b"] {
            save(&dir.join("conf"), file, "first.\n");
            expected.insert(file.to_owned(), "first.\n".to_owned());
        }
        // Deletions aren't mirrored, because a busy machine can pause any script after its `rm`.
        let push = server.run(&args(&format!("mirror push {name}/conf /{name} --follow")));
        push.await_out("in sync");
        let record = format!("cd {name}/pulled; grep -H '' a sub/b >> ../seen; echo >> ../seen");
        let _pull = follow(
            &server,
            &format!("pull /{name} {name}/pulled"),
            &["--exec", &record],
        );
        let mut edits = EDITS;
        random.shuffle(&mut edits);
        for (step, (tool, script)) in edits.into_iter().enumerate() {
            let (file, text) = (random.pick(&["a", "sub/b"]), format!("version-{step}."));
            shell(
                &dir,
                &format!("{FUNCTIONS} N={step} F={file} V={text}\n{script}"),
            );
            expected.insert(file.to_owned(), text + "\n");
            if random.one_in(2) || step + 1 == EDITS.len() {
                let what = format!("the edit by {tool} has arrived");
                await_value(&what, || files(&dir.join("pulled")), |it| *it == expected);
            }
        }
        let seen = fs::read_to_string(dir.join("seen")).unwrap();
        for reload in seen
            .split_inclusive("\n\n")
            .filter(|it| it.ends_with("\n\n"))
        {
            let finished = reload.lines().filter(|line| line.ends_with('.'));
            assert_eq!(finished.count(), 2, "the application has read {reload:?}");
        }
    });
}

#[test]
fn a_file_that_stays_open_is_left_out_and_holds_the_others_back_only_for_a_while() {
    let fixture = Fixture::new("");
    let here = host(&fixture, "here");
    save(&here, "a", "1");
    let mut open = fs::File::create(here.join("log")).unwrap();
    open.write_all(b"half").unwrap();
    let output = fixture.roo(&args("mirror push here /app"));
    output.refused(1, "log was not copied: a program is still writing it");
    assert_eq!(fixture.ok(&["ls", "/app"]).out, "[a]\n");
    let push = fixture.run(&args("mirror push here /app"));
    open.write_all(b" and whole").unwrap();
    drop(open);
    push.ended().assert_code(0);
    assert_eq!(fixture.ok(&["get", "/app/log"]).out, "half and whole\n");
}

#[test]
fn foreign_files_and_local_edits_keep_no_other_file_from_being_pulled() {
    let fixture = Fixture::new("");
    let cases = [
        ("cp a a.bak; mkdir old", ""),
        ("cp sub/b sub/b.bak", ""),
        ("head -c 2000000 /dev/zero > core; cp core sub/core", ""),
        ("sed -i s/1/mine/ a", "a"),
        ("sed -i s/1/mine/ sub/b", "sub/b"),
        ("printf mine > a", "a"),
    ];
    concurrently(
        cases.into_iter().enumerate(),
        |(number, (script, edited))| {
            let (name, dir) = (
                format!("dir-{number}"),
                fixture.path().join(format!("dir-{number}")),
            );
            let node = |file: &str| format!("/{name}/{file}");
            for file in ["a", "sub/b", "other"] {
                fixture.ok(&["create", "--parents", &node(file), "1"]);
            }
            let line = format!("pull /{name} {name}");
            let pull = follow(&fixture, &line, &[]);
            shell(&dir, script);
            for file in ["a", "sub/b", "other"] {
                fixture.ok(&["set", &node(file), "2"]);
            }
            await_text(&dir.join("other"), "2");
            drop(pull);
            let read = |file| fs::read_to_string(dir.join(file)).unwrap();
            for file in ["a", "sub/b"] {
                assert_eq!(
                    read(file),
                    if file == edited { "mine" } else { "2" },
                    "{script}"
                );
            }
            fixture.ok(&args(&format!("mirror {line} --force")));
            assert_eq!(["a", "sub/b"].map(read), ["2", "2"], "{script}");
            assert!(dir.join("a").is_symlink(), "{script}");
            assert_eq!(dir.join("a.bak").exists(), number == 0);
        },
    );
}

#[test]
fn an_empty_directory_in_the_place_of_the_source_deletes_nothing() {
    let fixture = Fixture::new("");
    for (name, script) in [
        ("moved", "mv moved old; mkdir moved"),
        ("linked", "mkdir empty; mv linked older; ln -s empty linked"),
    ] {
        let dir = host(&fixture, name);
        save(&dir, "a", "1");
        let push = follow(&fixture, &format!("push {name} /{name}"), &[]);
        shell(fixture.path(), script);
        push.await_log("has been replaced by an empty directory");
        assert_eq!(fixture.ok(&["ls", &format!("/{name}")]).out, "[a]\n");
        shell(
            &dir,
            "head -c 2000000 /dev/zero > .core; mv .core core; ln -s loop loop",
        );
        save(&dir, "a", "2");
        push.await_out("change  a");
    }
}

#[test]
fn a_new_set_keeps_permissions_and_replaces_a_deleted_one() {
    let fixture = Fixture::new("");
    for node in ["/app/key", "/app/other"] {
        fixture.ok(&["create", "--parents", node, "1"]);
    }
    let there = host(&fixture, "there");
    let _pull = follow(&fixture, "pull /app there", &[]);
    shell(&there, "chmod 600 key");
    fixture.ok(&["set", "/app/other", "2"]);
    await_text(&there.join("other"), "2");
    let mode = fs::metadata(there.join("key"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    for script in ["rm ..data", "mv $(readlink ..data) ../set"] {
        shell(&there, &format!("flock .roo-mirror.lock {script}"));
        await_text(&there.join("key"), "1");
    }
}

#[test]
fn a_pull_recovers_from_errors_without_another_change() {
    let fixture = Fixture::new("");
    fixture.ok(&["create", "--parents", "/app/a", "1"]);
    let there = host(&fixture, "there");
    let pull = follow(
        &fixture,
        "pull /app there",
        &["--exec", "cat there/a; echo; exit 1"],
    );
    pull.await_err("roo: the files are up to date, but the --exec command failed");
    // As on a full disk, the next set can't be written, and no notification says when it can.
    let limit = |bytes| {
        shell(
            &there,
            &format!("prlimit --pid {} --fsize={bytes}:", pull.id()),
        )
    };
    limit("0");
    fixture.ok(&["set", "/app/a", "2"]);
    pull.await_err("roo: cannot write");
    limit("unlimited");
    pull.await_out("2");
    await_true("the directory is deleted", || {
        fs::remove_dir_all(&there).is_ok()
    });
    await_text(&there.join("a"), "2");
}
