//! Opens directories written by a genuine server, and compares their whole content with what the
//! genuine server reads from them.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use roo_history::snapshot::LoadSettings;
use roo_proto::connect::session_password;
use roo_proto::ids::SessionId;
use roo_proto::ids::WallTime;
use roo_server::storage::loading::{LoadedState, TreeLoader};
use roo_state::state::State;
use roo_store::data_dir::DataDir;
use roo_store::disk::{Disk, OsDisk};
use roo_store::error::StoreError;
use roo_store::log::writer::LogOptions;
use roo_store::recovery;
use serde_json::{Value, json};

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/golden")
}

/// A copy of a golden directory, which the test may change.
fn copy(name: &str) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    let target = copy.path().join("version-2");
    fs::create_dir(&target).unwrap();
    for entry in fs::read_dir(golden().join(name).join("version-2")).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), target.join(entry.file_name())).unwrap();
    }
    copy
}

fn open(dir: &Path) -> Result<Loaded, StoreError> {
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let data_dir = DataDir::open(disk.as_ref(), dir, dir, false)?;
    let settings = LoadSettings {
        max_record: 2 << 20,
        ..LoadSettings::for_tools()
    };
    let store = recovery::Settings {
        member: None,
        log: LogOptions::default(),
        max_payload: settings.max_record,
        max_unapplied_bytes: 0,
        trust_empty: false,
        now: WallTime(0),
        date: String::new(),
    };
    let mut loader = TreeLoader::new(disk.as_ref(), &data_dir, settings);
    let inputs = recovery::PlanInputs {
        member: None,
        random: [1, 2],
        now: store.now,
        is_forced: false,
    };
    let plan = recovery::StartPlan::read(disk.as_ref(), &data_dir, inputs)?;
    let (_, opened) = recovery::open(&disk, &data_dir, &store, plan, &mut loader)?;
    let LoadedState {
        state, mismatches, ..
    } = loader.into_state();
    Ok(Loaded {
        state,
        mismatches,
        opened,
    })
}

#[derive(Debug)]
struct Loaded {
    state: State,
    mismatches: u64,
    opened: recovery::OpenReport,
}

/// A node in the format of `expected.json`.
fn node(state: &State, path: &str) -> Value {
    let tree = &state.tree;
    let id = tree
        .find(path)
        .unwrap_or_else(|| panic!("{path} is missing"));
    let acl: Vec<Value> = tree
        .acls
        .list(tree.acl_id(id))
        .iter()
        .map(|acl| json!([acl.perms, acl.id.scheme, acl.id.id]))
        .collect();
    let s = tree.stat(id);
    json!({
        "data": tree.data(id).map(hex::encode),
        "acl": acl,
        "stat": {
            "czxid": s.czxid, "mzxid": s.mzxid, "ctime": s.ctime, "mtime": s.mtime,
            "version": s.version, "cversion": s.cversion, "aversion": s.aversion,
            "ephemeralOwner": s.ephemeral_owner, "dataLength": s.data_length,
            "numChildren": s.num_children, "pzxid": s.pzxid,
        },
    })
}

fn compare(name: &str, loaded: &Loaded, expected: &Value) {
    let state = &loaded.state;
    assert_eq!(
        state.last_zxid().to_string(),
        expected["zxid"],
        "{name}: zxid"
    );
    assert_eq!(
        state.digest().to_string(),
        expected["digest"],
        "{name}: digest"
    );
    assert_eq!(loaded.mismatches, 0, "{name}: digests in the log");
    let tree = expected["tree"].as_object().unwrap();
    for (path, expected) in tree {
        let found = node(state, path);
        // `expected.json` masks what its author had no permission to read.
        let masked = expected["acl"].is_null() || expected.to_string().contains(":x\"");
        if masked {
            assert_eq!(found["stat"], expected["stat"], "{name}: {path}");
        } else {
            assert_eq!(&found, expected, "{name}: {path}");
        }
    }
    assert_eq!(state.tree.node_count(), tree.len(), "{name}: nodes");
    let sessions = expected["sessions"].as_object().unwrap();
    assert_eq!(state.sessions().len(), sessions.len(), "{name}: sessions");
    for (id, expected) in sessions {
        let session = SessionId(i64::from_str_radix(id.trim_start_matches("0x"), 16).unwrap());
        assert_eq!(
            state.sessions()[&session],
            expected["timeout"],
            "{name}: {id}"
        );
        assert_eq!(
            hex::encode(session_password(session)),
            expected["password"],
            "{name}: {id}"
        );
        let mut ephemerals: Vec<String> = state.ephemerals(session).collect();
        ephemerals.sort();
        assert_eq!(json!(ephemerals), expected["ephemerals"], "{name}: {id}");
    }
}

#[test]
fn every_golden_directory_opens_as_with_apache_or_is_refused() {
    let mut seen = 0;
    for entry in fs::read_dir(golden()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        // Compat: C-231 in differences.md: its logs are complete, so they have the same content.
        let like = if name == "no-snapshot" {
            "plain"
        } else {
            &name
        };
        let expected = fs::read_to_string(golden().join(like).join("expected.json")).unwrap();
        let expected: Value = serde_json::from_str(&expected).unwrap();
        let copy = copy(&name);
        let loaded = open(copy.path());
        // A log truncated within its header never contained a record, so it doesn't prevent the
        // start.
        let opens = expected["opens"] == true || name == "short-last-log";
        match loaded {
            Ok(loaded) => {
                assert!(opens, "{name} should have been refused");
                if expected["opens"] == true {
                    compare(&name, &loaded, &expected);
                }
            }
            Err(error) => {
                assert!(!opens, "{name}: {error}");
                let line = error.to_string();
                assert!(
                    !line.contains('\n') && line.contains("version-2"),
                    "{name}: {line}"
                );
            }
        }
        seen += 1;
    }
    assert_eq!(seen, 19);
}

#[test]
fn a_torn_tail_is_reported_with_its_size() {
    let copy = copy("torn-tail");
    let loaded = open(copy.path()).unwrap();
    let warnings: Vec<String> = loaded
        .opened
        .replayed
        .warnings
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(
        warnings[0].contains("truncated an unfinished record of"),
        "{warnings:?}"
    );
}

#[test]
fn a_torn_tail_is_cut_once_and_only_where_the_server_starts() {
    for name in ["torn-tail", "torn-in-padding"] {
        let copy = copy(name);
        let first = open(copy.path()).unwrap();
        assert_eq!(first.opened.replayed.warnings.len(), 1, "{name}");
        let second = open(copy.path()).unwrap();
        assert_eq!(second.opened.replayed.warnings, [], "{name}");
        assert_eq!(
            second.opened.replayed.last, first.opened.replayed.last,
            "{name}"
        );
        assert_eq!(second.state.digest(), first.state.digest(), "{name}");
    }
    let copy = copy("torn-tail");
    let version = copy.path().join("version-2");
    // The log ends before this unfinished snapshot, so the server refuses to start.
    fs::write(version.join("snapshot.7000"), "ZKSN").unwrap();
    let before = fs::read(version.join("log.1")).unwrap();
    open(copy.path()).unwrap_err();
    assert_eq!(fs::read(version.join("log.1")).unwrap(), before);
}

#[test]
fn a_log_that_ends_before_a_damaged_snapshot_is_refused() {
    let copy = copy("corrupt-newest-snapshot");
    for entry in fs::read_dir(copy.path().join("version-2")).unwrap() {
        let path = entry.unwrap().path();
        if path.file_name().unwrap() == "log.54" || path.file_name().unwrap() == "log.2e" {
            fs::remove_file(path).unwrap();
        }
    }
    let error = open(copy.path()).unwrap_err().to_string();
    assert!(error.contains("snapshot.52"), "{error}");
}

#[test]
fn a_log_that_ends_before_a_snapshot_cut_short_is_refused() {
    let copy = copy("unfinished-snapshots");
    let version = copy.path().join("version-2");
    fs::rename(version.join("snapshot.50"), version.join("snapshot.70")).unwrap();
    let error = open(copy.path()).unwrap_err().to_string();
    assert!(
        error.contains("snapshot.70") && error.contains("is truncated"),
        "{error}"
    );
}

#[test]
fn a_damaged_snapshot_without_a_log_is_refused() {
    for name in ["snapshot.70", "snapshot.500000000"] {
        let copy = copy("plain");
        let version = copy.path().join("version-2");
        let mut files: Vec<_> = fs::read_dir(&version)
            .unwrap()
            .map(|it| it.unwrap().path())
            .collect();
        files.sort();
        let newest = files
            .iter()
            .rfind(|it| it.to_str().unwrap().contains("snapshot."))
            .unwrap();
        let mut content = fs::read(newest).unwrap();
        let end = content.len() - 4;
        content[end] ^= 1;
        for file in files {
            fs::remove_file(file).unwrap();
        }
        // A server that has just received its leader's data has nothing else.
        fs::write(version.join(name), content).unwrap();
        let error = open(copy.path()).unwrap_err().to_string();
        assert!(
            error.contains(name) && error.contains("is truncated"),
            "{error}"
        );
    }
}
