use std::fs;

use super::*;

/// The files of an Apache server.
pub(crate) fn golden(name: &str) -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.join("../../server/roo-server/testdata/golden")
        .join(name)
        .join("version-2")
}

/// A writable copy of a directory with test data.
fn copy(name: &str) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(golden(name)).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
    }
    copy
}

type Work<'w> = &'w dyn Fn(&mut Report<'_>) -> Result<bool>;

fn told(json: bool, work: Work<'_>) -> (bool, String) {
    let mut out = Vec::new();
    let mut report = Report::new(&mut out, json, KeyArguments::default().disk().unwrap());
    let sound = work(&mut report).unwrap();
    (sound, String::from_utf8(out).unwrap())
}

fn lines(work: Work<'_>) -> (bool, Vec<Value>) {
    let (sound, text) = told(true, work);
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    (sound, lines.collect())
}

fn check_log(path: &Path) -> (bool, Vec<Value>) {
    lines(&|report| log::check(path, None, report))
}

#[test]
fn replaying_a_directory_of_apache_checks_every_digest() {
    for name in ["plain", "all-txns", "gz", "snappy", "one-log"] {
        let (sound, lines) = check_log(&golden(name));
        let digests = &lines.last().unwrap()["digests"];
        assert!(sound, "{name}: {lines:?}");
        assert!(digests["compared"].as_u64() > Some(10), "{name}: {digests}");
        assert_eq!(digests["differing"], 0, "{name}");
        assert_eq!(digests["notCompared"], 0, "{name}: {digests}");
    }
}

#[test]
fn a_single_log_can_be_checked() {
    let compared = |path: &Path| {
        let (sound, lines) = check_log(path);
        assert!(sound, "{lines:?}");
        lines.last().unwrap()["digests"]["compared"].as_u64()
    };
    let all = compared(&golden("plain")).unwrap();
    let single =
        ["log.1", "log.2e", "log.54"].map(|log| compared(&golden("plain").join(log)).unwrap());
    assert!(single.iter().all(|count| *count > 3), "{single:?}");
    assert_eq!(single.iter().sum::<u64>(), all);
}

#[test]
fn wrong_digests_are_reported_with_their_position() {
    let copy = copy("plain");
    let path = copy.path().join("log.1");
    let mut bytes = fs::read(&path).unwrap();
    // The last byte of the first record's digest; the record's checksum comes after it.
    let length = usize::try_from(u32::from_be_bytes(bytes[24..28].try_into().unwrap())).unwrap();
    let payload = 28..28 + length;
    bytes[payload.end - 1] ^= 1;
    let mut framed = Vec::new();
    roo_store::log::record::encode_record(&mut framed, &bytes[payload.clone()]);
    bytes[16..=payload.end].copy_from_slice(&framed);
    fs::write(&path, bytes).unwrap();
    let (sound, text) = told(false, &|report| log::check(copy.path(), None, report));
    assert!(!sound);
    assert!(
        text.contains("DAMAGED") && text.contains("log.1 at byte 16: record 0x1 has the digest"),
        "{text}"
    );
    assert!(text.contains(", 1 differ,"), "{text}");
}

#[test]
fn uncheckable_digests_are_reported() {
    for (name, file) in [("no-snapshot", None), ("plain", Some("log.1.copy"))] {
        let copy = copy(name);
        let path = file.map_or_else(|| copy.path().into(), |file| copy.path().join(file));
        if file.is_some() {
            fs::copy(copy.path().join("log.1"), &path).unwrap();
        }
        let (sound, text) = told(false, &|report| log::check(&path, None, report));
        assert!(sound && text.contains("digests: NOT CHECKED"), "{text}");
    }
    // An explicitly given snapshot may be in any directory.
    let snapshot = golden("plain").join("snapshot.0");
    let (sound, lines) =
        lines(&|report| log::check(&golden("no-snapshot"), Some(&snapshot), report));
    assert!(sound);
    let compared = &lines.last().unwrap()["digests"]["compared"];
    assert!(compared.as_u64() > Some(10), "{lines:?}");
}

#[test]
fn damage_is_reported_and_changes_nothing() {
    for (name, word) in [("flipped-bit", "checksum"), ("zxid-hole", "missing")] {
        let (sound, text) = told(false, &|report| log::check(&golden(name), None, report));
        assert!(!sound && text.contains(word), "{name}: {text}");
    }
    let copy = copy("torn-tail");
    let before = fs::read(copy.path().join("log.1")).unwrap();
    let (sound, lines) = check_log(copy.path());
    assert!(sound, "a torn tail is no damage: {lines:?}");
    assert_eq!(lines[0]["end"], "torn");
    assert!(lines[0]["tornBytes"].as_u64() > Some(0));
    assert_eq!(fs::read(copy.path().join("log.1")).unwrap(), before);
}

#[test]
fn records_that_a_snapshot_covers_may_be_missing() {
    let copy = copy("plain");
    fs::remove_file(copy.path().join("log.2e")).unwrap();
    let (sound, text) = told(false, &|report| log::check(copy.path(), None, report));
    assert!(!sound && text.contains("changes are missing"), "{text}");
    fs::rename(
        copy.path().join("snapshot.52"),
        copy.path().join("snapshot.53"),
    )
    .unwrap();
    let (sound, text) = told(false, &|report| log::check(copy.path(), None, report));
    assert!(
        sound && text.contains("no records between 0x2d and 0x54"),
        "{text}"
    );
}

#[test]
fn json_dumps_contain_all_fields_of_the_records() {
    let (sound, lines) = lines(&|report| log::dump(&golden("all-txns"), report));
    assert!(sound);
    let of_type = |kind: &str| lines.iter().find(|line| line["txn"]["type"] == kind);
    for kind in [
        "createSession",
        "create",
        "setData",
        "delete",
        "multi",
        "error",
    ] {
        assert!(of_type(kind).is_some(), "no {kind}");
    }
    let create = of_type("create").unwrap();
    assert!(create["txn"]["path"].as_str().unwrap().starts_with('/'));
    assert!(create["txn"]["acl"][0]["scheme"].is_string());
    assert!(create["digest"]["tree"].is_u64() && create["offset"].is_u64());
    assert!(create["zxid"].as_str().unwrap().starts_with("0x"));
    let last = lines.last().unwrap();
    assert_eq!(last["records"], lines.len() - 1);
}

#[test]
fn a_data_directory_selects_the_files_in_it() {
    let files = golden("plain");
    let place = |path: &Path| FileArguments {
        path: path.into(),
        json: false,
        keys: KeyArguments::default(),
    };
    let data = files.parent().unwrap();
    assert_eq!(place(data).resolve_path("log."), files);
    assert_eq!(place(data).resolve_path("snapshot."), files);
    assert_eq!(place(&files).resolve_path("log."), files);
    assert_eq!(
        place(&files.join("log.1")).resolve_path("log."),
        files.join("log.1")
    );
}

#[test]
fn text_dumps_show_times_and_escape_control_characters() {
    let (_, text) = told(false, &|report| log::dump(&golden("plain"), report));
    let time = text.split_whitespace().nth(2).unwrap();
    assert!(time.starts_with("20") && time.ends_with('Z'), "{time}");
    let (_, text) = told(false, &|report| snapshot::dump(&golden("plain"), report));
    assert!(
        text.contains(" ctime 20") && !text.contains("StatPersisted"),
        "{text}"
    );
    let (_, text) = told(false, &|report| {
        report.line(|| "digest:\u{1b}[2J:cdrwa\n".to_owned(), || Value::Null)?;
        Ok(true)
    });
    assert_eq!(text, "digest:\\u{1b}[2J:cdrwa\\n\n");
}

#[test]
fn text_dumps_show_data_as_text() {
    let (sound, text) = told(false, &|report| log::dump(&golden("all-txns"), report));
    assert!(sound);
    let of_type = |kind: &str| text.lines().find(|line| line.contains(kind));
    for kind in [
        " createSession timeout ",
        " create /",
        " setData /",
        " multi [",
    ] {
        assert!(of_type(kind).is_some(), "no {kind:?} in {text}");
    }
    let create = of_type(" create /").unwrap();
    assert!(create.contains(" world:anyone:"), "{create}");
    assert!(!text.contains("data: Some(["), "{text}");
}

#[test]
fn snapshots_are_shown_and_checked() {
    let (sound, lines) = lines(&|report| snapshot::dump(&golden("plain"), report));
    assert!(sound);
    let summaries: Vec<&Value> = lines.iter().filter(|line| line["nodes"].is_u64()).collect();
    let matches: Vec<&Value> = summaries
        .iter()
        .map(|line| &line["digestMatches"])
        .collect();
    assert_eq!(summaries.len(), 3);
    assert!(matches.contains(&&Value::Bool(true)), "{matches:?}");
    let root = lines.iter().find(|line| line["path"] == "/").unwrap();
    assert_eq!(root["data"], "");
    assert_eq!(root["acl"][0]["id"], "anyone");
    assert!(lines.iter().any(|line| line["timeoutMs"].is_i64()));

    let damaged = golden("corrupt-newest-snapshot");
    let (sound, text) = told(false, &|report| snapshot::check(&damaged, report));
    assert!(!sound);
    assert!(
        text.contains("DAMAGED") && text.contains("snapshot.52"),
        "{text}"
    );
}

#[test]
fn the_state_equals_a_servers_and_nothing_is_written() {
    let plain = golden("plain");
    let expected = plain.parent().unwrap().join("expected.json");
    let expected: Value = serde_json::from_str(&fs::read_to_string(expected).unwrap()).unwrap();
    let files = || {
        let entries = fs::read_dir(&plain)
            .unwrap()
            .map(std::result::Result::unwrap);
        let times =
            entries.map(|entry| (entry.path(), entry.metadata().unwrap().modified().unwrap()));
        times.collect::<std::collections::BTreeMap<_, _>>()
    };
    let before = files();
    let (sound, lines) = lines(&|report| state::show(&plain, &plain, report));
    assert!(sound);
    assert_eq!(files(), before);
    let mut paths: Vec<&str> = lines
        .iter()
        .filter_map(|line| line["path"].as_str())
        .collect();
    paths.sort_unstable();
    let mut tree: Vec<&String> = expected["tree"].as_object().unwrap().keys().collect();
    tree.sort_unstable();
    assert_eq!(paths, tree);
    assert_eq!(lines.last().unwrap()["last"], expected["zxid"]);
}
