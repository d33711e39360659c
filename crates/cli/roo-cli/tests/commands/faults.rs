//! Runs commands that write files and makes them fail at each of their steps: with a full disk, or
//! by killing the process. Nobody may ever see incomplete results, the error must be one line, and
//! the next run must repair everything.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use roo_testkit::disk::preload_library;
use roo_testkit::servers::root;

use crate::support::{Fixture, Output, args, command, copy, paths_below};

/// The ways to fail.
const ENDS: [&str; 2] = ["full", "kill"];

/// No command has this many steps.
const STEPS_MAX: usize = 400;

/// A server, and the library that counts a command's steps.
struct Faults {
    fixture: Fixture,
    library: PathBuf,
}

impl Faults {
    fn new() -> Self {
        let fixture = Fixture::new("");
        let source = root().join("crates/cli/roo-cli/tests/commands/faults/steps.c");
        let library = preload_library(fixture.path(), &source).unwrap();
        Self { fixture, library }
    }

    /// Runs a command that fails after this many steps.
    fn run(&self, words: &[&str], end: &str, steps: usize) -> std::process::Output {
        let mut command = self.fixture.command(words);
        command.env("LD_PRELOAD", &self.library);
        command
            .env("STEPS_END", end)
            .env("STEPS", steps.to_string());
        command.output().unwrap()
    }

    /// Runs a command repeatedly, each time failing one step later, until it succeeds. Calls
    /// `before` and `after` around each run, and returns the number of failed runs.
    fn every_step(&self, words: &[&str], end: &str, before: impl Fn(), after: impl Fn()) -> usize {
        for steps in 0..STEPS_MAX {
            before();
            let output = self.run(words, end, steps);
            let result = Output::from(&output);
            after();
            match result.code {
                Some(0) => return steps,
                Some(_) => result.refused(1, "No space left on device"),
                None => assert_eq!(output.status.signal(), Some(9), "{result:?}"),
            }
        }
        panic!("{words:?} has no end");
    }

    /// Sets the nodes of /app to this value in one transaction.
    fn populate(&self, value: &str) {
        let dir = self.fixture.path().join("planted");
        for below in ["a", "d/b"] {
            let path = dir.join(below);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, value).unwrap();
        }
        self.fixture.ok(&["mirror", "push", "planted", "/app"]);
    }

    fn path(&self, name: &str) -> PathBuf {
        self.fixture.path().join(name)
    }
}

/// All paths below a directory, with the files' contents and the links' targets.
fn listing(dir: &Path) -> BTreeMap<String, String> {
    let describe = |path: PathBuf| {
        let content = match fs::read_link(&path) {
            Ok(target) => target.display().to_string(),
            Err(_) if path.is_dir() => return None,
            Err(_) => fs::read_to_string(&path).unwrap(),
        };
        let name = path.strip_prefix(dir).unwrap();
        Some((name.display().to_string(), content))
    };
    paths_below(dir).into_iter().filter_map(describe).collect()
}

fn read(path: &Path) -> Option<String> {
    fs::read_to_string(path).ok()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn interrupted_pulls_leave_complete_sets() {
    let faults = Faults::new();
    faults.populate("old");
    faults.fixture.ok(&["mirror", "pull", "/app", "base"]);
    faults.populate("new");
    let there = faults.path("there");
    let words = ["mirror", "pull", "/app", "there"];
    copy(&faults.path("base"), &there);
    faults.fixture.ok(&words);
    let expected = listing(&there);
    for end in ENDS {
        let runs = faults.every_step(
            &words,
            end,
            || copy(&faults.path("base"), &there),
            || {
                let set = fs::canonicalize(there.join("..data")).unwrap();
                let (a, b) = (read(&set.join("a")), read(&set.join("d/b")));
                assert!(a.is_some() && a == b, "{a:?} {b:?}");
                // Programs that read through the links must see the same.
                assert_eq!(a, read(&there.join("a")));
                faults.fixture.ok(&words);
                assert_eq!(listing(&there), expected);
            },
        );
        assert!(runs > 20, "{end}: {runs}");
    }
}

#[test]
#[cfg_attr(
    not(all(target_os = "linux", feature = "full")),
    ignore = "slow, and needs LD_PRELOAD"
)]
fn interrupted_first_pulls_leave_a_complete_set_or_none() {
    let faults = Faults::new();
    faults.populate("new");
    let there = faults.path("there");
    let words = ["mirror", "pull", "/app", "there"];
    faults.fixture.ok(&words);
    let expected = listing(&there);
    for end in ENDS {
        let clean = || fs::remove_dir_all(&there).unwrap();
        faults.every_step(&words, end, clean, || {
            if let Ok(set) = fs::canonicalize(there.join("..data")) {
                assert_eq!(read(&set.join("a")).as_deref(), Some("new"));
                assert_eq!(read(&set.join("d/b")).as_deref(), Some("new"));
            }
            faults.fixture.ok(&words);
            assert_eq!(listing(&there), expected);
        });
    }
}

#[test]
#[cfg_attr(
    not(all(target_os = "linux", feature = "full")),
    ignore = "slow, and needs LD_PRELOAD"
)]
fn interrupted_pulls_leave_complete_plain_files() {
    let faults = Faults::new();
    faults.populate("old");
    let words = ["mirror", "pull", "/app", "there", "--plain"];
    faults.fixture.ok(&words);
    let (there, base) = (faults.path("there"), faults.path("base"));
    copy(&there, &base);
    faults.populate("new");
    faults.fixture.ok(&words);
    let expected = listing(&there);
    for end in ENDS {
        faults.every_step(
            &words,
            end,
            || copy(&base, &there),
            || {
                for below in ["a", "d/b"] {
                    let data = read(&there.join(below)).unwrap();
                    assert!(data == "old" || data == "new", "{data:?}");
                }
                faults.fixture.ok(&words);
                assert_eq!(listing(&there), expected);
            },
        );
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn a_pull_of_many_files_does_not_sync_each_one() {
    const FILES: usize = 100;
    let faults = Faults::new();
    let mut session = faults.fixture.session();
    session.create("/app", b"").unwrap();
    for number in 0..FILES {
        session.create(&format!("/app/{number}"), b"x").unwrap();
    }
    let batch = roo_os::disk::SyncBatch::begin(faults.fixture.path(), FILES).unwrap();
    let each = if batch.is_whole() { 0 } else { FILES + 2 };
    // The state takes four, and the links one.
    for (line, syncs) in [("sets", 5), ("plain --plain", 4)] {
        let line = format!("mirror pull /app {line}");
        Output::from(&faults.run(&args(&line), "syncs", syncs + each)).assert_code(0);
    }
    for dir in ["sets", "plain"] {
        assert_eq!(read(&faults.path(dir).join("99")).unwrap(), "x");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn the_next_push_completes_an_interrupted_one() {
    let faults = Faults::new();
    faults.populate("old");
    let (here, base) = (faults.path("here"), faults.path("base"));
    faults
        .fixture
        .ok(&["mirror", "pull", "/app", "here", "--plain"]);
    copy(&here, &base);
    let words = ["mirror", "push", "here", "/app"];
    let values = || {
        let mut client = faults.fixture.session();
        ["/app/a", "/app/d/b"].map(|path| client.get(path).unwrap())
    };
    for end in ENDS {
        let before = || {
            faults.populate("old");
            copy(&base, &here);
            fs::write(here.join("a"), "new").unwrap();
            fs::write(here.join("d/b"), "new").unwrap();
        };
        faults.every_step(&words, end, before, || {
            let [a, b] = values();
            assert_eq!(a, b);
            faults.fixture.ok(&words);
            assert_eq!(values(), [b"new", b"new"]);
            // Keep the source directory of `populate` in sync with the changed nodes.
            fs::remove_dir_all(faults.path("planted")).unwrap();
            let words = ["mirror", "pull", "/app", "planted", "--plain"];
            faults.fixture.ok(&words);
        });
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn exports_are_complete_or_absent() {
    let faults = Faults::new();
    faults.populate("data");
    let out = faults.path("out");
    for target in ["out/app.json", "out/app/"] {
        let words = ["export", "/app", target, "--overwrite"];
        let nodes = |text: String| {
            text.split_once("\"nodes\"")
                .map(|(_, nodes)| nodes.to_owned())
        };
        let (file, folder) = (out.join("app.json"), out.join("app"));
        for end in ENDS {
            let before = || {
                let _ = fs::remove_dir_all(&out);
                fs::create_dir(&out).unwrap();
            };
            faults.every_step(&words, end, before, || {
                if target.ends_with('/') {
                    let count = folder.exists().then(|| listing(&folder).len());
                    assert!(matches!(count, None | Some(4)), "{count:?}");
                    let _ = fs::remove_dir_all(&folder);
                } else if let Some(text) = read(&file) {
                    assert!(nodes(text).unwrap().ends_with("\n]}\n"));
                }
                faults.fixture.ok(&words);
                let names = fs::read_dir(&out).unwrap().count();
                assert_eq!(names, 1, "{:?}", listing(&out));
            });
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn killed_imports_resume() {
    let faults = Faults::new();
    let acl = "\"acl\":[\"world:anyone:cdrwa\"]";
    let data = "x".repeat(400_000);
    let mut nodes = vec![format!("{{\"path\":\"\",\"kind\":\"persistent\",{acl}}}")];
    nodes.extend((0..5).map(|number| {
        format!("{{\"path\":\"n{number}\",\"kind\":\"persistent\",\"text\":\"{data}\",{acl}}}")
    }));
    let text = format!("{{\"roo_export\": 1, \"nodes\": [{}]}}", nodes.join(","));
    fs::write(faults.path("big.json"), text).unwrap();
    let words = ["import", "big.json", "/big"];
    for steps in 0..STEPS_MAX {
        let output = faults.run(&words, "cut", steps);
        faults.fixture.ok(&words);
        let count = faults.fixture.ok(&["getAllChildrenNumber", "/big"]).out;
        assert_eq!(count, "5\n");
        faults.fixture.ok(&["deleteall", "/big"]);
        if output.status.success() {
            assert!(steps > 3, "{steps}");
            return;
        }
        assert_eq!(output.status.signal(), Some(9), "{output:?}");
    }
    panic!("it has no end");
}

#[test]
fn a_limit_on_the_size_of_files_is_a_failure_in_one_line() {
    let fixture = Fixture::new("");
    fixture.ok(&["create", "/big", &"x".repeat(100_000)]);
    for words in [
        &["export", "/big", "big.json"] as &[&str],
        &args("mirror pull / there --plain --ignore zookeeper"),
    ] {
        let mut limited = Command::new("sh");
        limited.args(["-c", "ulimit -f 8; exec \"$0\" \"$@\""]);
        let roo = command(&fixture.hosts, fixture.path(), words);
        limited.arg(roo.get_program()).args(roo.get_args());
        limited.current_dir(fixture.path()).stdin(Stdio::null());
        Output::of(&mut limited).refused(1, "File too large");
    }
    assert!(!fixture.path().join("big.json").exists());
    assert!(!fixture.path().join("there/big").exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
fn an_output_that_is_full_is_a_failure_in_one_line() {
    let fixture = Fixture::new("");
    fixture.ok(&["create", "/app", ""]);
    fixture.ok(&["create", "/app/a", "1"]);
    for words in [
        &["export", "/app", "-"] as &[&str],
        &["mirror", "pull", "/app", "there"],
        &["status"],
        &["ls", "/"],
    ] {
        let full = fs::File::options().write(true).open("/dev/full").unwrap();
        let mut command = fixture.command(words);
        let output = command.stdout(full).stderr(Stdio::piped()).spawn();
        let output = output.unwrap().wait_with_output().unwrap();
        Output::from(&output).refused(1, "No space left on device");
    }
    // The pull itself had succeeded and was recorded.
    let output = fixture.ok(&["mirror", "pull", "/app", "there"]);
    assert_eq!(output.out, "in sync  1 file\n");
}

#[test]
fn damaged_files_are_reported_in_one_line() {
    let fixture = Fixture::new("");
    let garbage: [&[u8]; 8] = [
        b"",
        b"{",
        b"\x00\xff\xfe\x80",
        b"[1, 2]",
        b"{\"roo_export\": 1, \"nodes\": [{\"a\\u001b[2J\\nb\": 1}]}",
        b"{\"roo_export\": 1, \"nodes\": [{\"kind\": \"x\\ny\", \"acl\": []}]}",
        b"{\"roo_export\": 99999999999999999999, \"nodes\": []}",
        &[b'['; 100_000],
    ];
    fs::create_dir(fixture.path().join("here")).unwrap();
    fs::write(fixture.path().join("here/a"), "1").unwrap();
    let is_printable = |output: &Output| !output.err.trim_end().contains(char::is_control);
    for text in garbage {
        fs::write(fixture.path().join("bad.json"), text).unwrap();
        let output = fixture.roo(&["import", "bad.json", "/bad"]);
        output.refused(1, "bad.json");
        assert!(is_printable(&output), "{output:?}");
        fs::write(fixture.path().join("here/.roo-mirror.json"), text).unwrap();
        let output = fixture.roo(&["mirror", "push", "here", "/app"]);
        output.refused(1, ".roo-mirror.json is damaged");
        assert!(is_printable(&output), "{output:?}");
    }
    assert_eq!(fixture.ok(&["ls", "/"]).out, "[zookeeper]\n");
}
