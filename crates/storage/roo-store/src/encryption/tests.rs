use std::path::PathBuf;

use proptest::prelude::*;

use super::*;
use crate::disk::simulated::SimDisk;
use crate::file_name::{Compression, list_logs, list_snapshots, log_name};
use crate::keys::generate;
use crate::log::reader::{LogWarning, Record};
use crate::log::record::{RECORD_OVERHEAD, encode_record};
use crate::snapshot_file::{Trailer, looks_complete};
use crate::testing::faults::overwrite;
use crate::testing::{self, begin_snapshot, disk_with, log_writer, payload, record};

const DIR: &str = "/d";
const SECRET: &[u8] = b"the data of a node";
const MAX: usize = 1 << 20;

/// Keys made of these bytes.
pub(crate) fn keys(bytes: &[u8]) -> Keys {
    let lines: Vec<String> = bytes
        .iter()
        .map(|byte| format!("{byte:02x}").repeat(KEY_LEN))
        .collect();
    Keys::parse(&lines.join("\n")).unwrap()
}

/// An empty disk for plain files, and one for encrypted files.
pub(crate) fn disks() -> [SimDisk; 2] {
    [SimDisk::new(), SimDisk::new().with_keys(Some(keys(&[1])))]
}

fn encrypted_disk() -> SimDisk {
    disk_with(&[DIR]).with_keys(Some(keys(&[1])))
}

/// Writes a log with these records; returns its path.
fn write_log(disk: &SimDisk, zxids: std::ops::Range<i64>) -> PathBuf {
    let first = Zxid(zxids.start);
    let mut log = log_writer(disk, Path::new(DIR), 0);
    for zxid in zxids {
        log.append(Zxid(zxid), &record(zxid, SECRET)).unwrap();
    }
    log.sync().unwrap();
    Path::new(DIR).join(log_name(first))
}

/// Reads all logs, checks the payloads, and returns the zxids and whether a record was torn.
fn read_logs(disk: &SimDisk) -> Result<(Vec<i64>, bool), StoreError> {
    let check = |record: Record<'_>| assert_eq!(record.payload, payload(record.zxid.0, SECRET));
    let (zxids, reader) = testing::read_logs(disk, Path::new(DIR), 0, check)?;
    let is_torn = |warning: &LogWarning| matches!(warning, LogWarning::Torn(_));
    Ok((zxids, reader.warnings().iter().any(is_torn)))
}

fn content(disk: &SimDisk, path: &Path) -> Vec<u8> {
    let mut files = disk.files().into_iter();
    files.find(|(found, _)| found == path).unwrap().1
}

/// The bytes of each record in a log.
fn records(log: &[u8]) -> Vec<Vec<u8>> {
    let size = payload(0, SECRET).len() + OVERHEAD + RECORD_OVERHEAD;
    let records = log[HEADER_LEN..].chunks_exact(size);
    assert!(records.remainder().is_empty());
    records.map(<[u8]>::to_vec).collect()
}

fn with_records(log: &[u8], records: &[&Vec<u8>]) -> Vec<u8> {
    let mut changed = log[..HEADER_LEN].to_vec();
    changed.extend(records.iter().flat_map(|record| record.iter()));
    changed
}

#[test]
fn nobody_finds_the_data_in_the_files() {
    let disk = encrypted_disk();
    write_log(&disk, 1..4);
    write_snapshot(&disk, 3, SECRET, Compression::Plain);
    let files = disk.files();
    assert_eq!(files.len(), 2);
    for (path, content) in files {
        let shown = content.windows(SECRET.len()).any(|part| part == SECRET);
        assert!(!shown, "{}", path.display());
    }
    assert_eq!(read_logs(&disk).unwrap(), (vec![1, 2, 3], false));
}

#[test]
fn the_same_log_written_again_has_nothing_in_common() {
    let disk = encrypted_disk();
    let path = write_log(&disk, 1..3);
    let before = content(&disk, &path);
    write_log(&disk, 1..3);
    let after = content(&disk, &path);
    assert_ne!(
        before[SALT_OFFSET..HEADER_LEN],
        after[SALT_OFFSET..HEADER_LEN]
    );
    let body = |log: &[u8], at: usize| records(log)[at][RECORD_OVERHEAD..][..40].to_vec();
    let bodies = [
        body(&before, 0),
        body(&before, 1),
        body(&after, 0),
        body(&after, 1),
    ];
    for (at, one) in bodies.iter().enumerate() {
        assert!(bodies[..at].iter().all(|other| other != one));
    }
}

#[test]
fn every_flipped_byte_of_a_log_is_noticed() {
    let disk = encrypted_disk();
    let path = write_log(&disk, 1..4);
    let whole = content(&disk, &path);
    let last = whole.len() - records(&whole)[2].len();
    for at in 0..whole.len() {
        disk.flip(&path, at, 0x11);
        match read_logs(&disk) {
            Err(StoreError::Corrupt { .. } | StoreError::NoKey { .. }) => {}
            // A length that reaches beyond the file looks like a write that wasn't finished.
            Ok((zxids, is_torn)) => {
                assert!(
                    at >= last && is_torn && zxids == [1, 2],
                    "byte {at}: {zxids:?}"
                );
            }
            Err(error) => panic!("byte {at}: {error}"),
        }
        disk.flip(&path, at, 0x11);
    }
    assert_eq!(read_logs(&disk).unwrap().0, [1, 2, 3]);
}

#[test]
fn a_flipped_bit_in_the_id_of_the_key_is_damage_and_not_a_missing_key() {
    let disk = encrypted_disk();
    let path = write_log(&disk, 1..3);
    disk.flip(&path, MAGIC.len(), 1);
    assert!(read_logs(&disk).unwrap_err().is_corrupt());
}

#[test]
fn a_record_that_was_moved_is_noticed() {
    let disk = encrypted_disk();
    let path = write_log(&disk, 1..4);
    let whole = content(&disk, &path);
    let [one, two, three] = records(&whole).try_into().unwrap();
    // The same records, encrypted again for the same offsets of another file.
    write_log(&disk, 1..4);
    let foreign = records(&content(&disk, &path)).remove(1);
    let changed: [&[&Vec<u8>]; 6] = [
        &[&one, &three, &two],
        &[&one, &three],
        &[&two, &three],
        &[&one, &one, &two],
        &[&one, &two, &three, &three],
        &[&one, &foreign, &three],
    ];
    for (which, records) in changed.into_iter().enumerate() {
        overwrite(&disk, &path, &with_records(&whole, records));
        let error = read_logs(&disk).unwrap_err();
        assert!(error.is_corrupt(), "{which}: {error}");
        assert!(
            error.to_string().contains("not authentic"),
            "{which}: {error}"
        );
    }
    overwrite(&disk, &path, &with_records(&whole, &[&one, &two, &three]));
    assert_eq!(read_logs(&disk).unwrap().0, [1, 2, 3]);
}

#[test]
fn a_log_cut_anywhere_keeps_the_records_before() {
    let disk = encrypted_disk();
    let path = write_log(&disk, 1..4);
    let whole = content(&disk, &path);
    let size = records(&whole)[0].len();
    for (len, padding) in (0..whole.len()).flat_map(|len| [(len, 0), (len, 700)]) {
        let mut cut = whole[..len].to_vec();
        if len >= HEADER_LEN || len == 0 {
            cut.resize(len + padding, 0);
        }
        overwrite(&disk, &path, &cut);
        let (zxids, _) = read_logs(&disk).unwrap();
        assert_eq!(zxids.len(), len.saturating_sub(HEADER_LEN) / size, "{len}");
    }
}

#[test]
fn a_renamed_file_is_refused_unless_its_name_says_nothing() {
    let disk = encrypted_disk();
    let path = write_log(&disk, 1..2);
    let other = Path::new(DIR).join("log.2");
    disk.rename(&path, &other).unwrap();
    let error = read_logs(&disk).unwrap_err().to_string();
    assert!(error.contains("written for 0x1 and was renamed"), "{error}");
    let copy = Path::new(DIR).join("copy");
    disk.rename(&other, &copy).unwrap();
    let mut reader = crate::log::reader::FileReader::open(&disk, &copy, MAX).unwrap();
    assert_eq!(reader.next_record().unwrap().unwrap().zxid, Zxid(1));
}

#[test]
fn plain_files_and_those_of_several_keys_are_one_history() {
    let disk = encrypted_disk();
    let with = |bytes: &[u8]| disk.with_keys(Some(keys(bytes)));
    write_log(&disk.with_keys(None), 1..3);
    let old = write_log(&with(&[1]), 3..5);
    let new = write_log(&with(&[2, 1]), 5..7);
    let off = disk.with_keys(Some(keys(&[2, 1]).only_for_reading()));
    let plain = write_log(&off, 7..9);
    assert_eq!(read_logs(&off).unwrap().0, [1, 2, 3, 4, 5, 6, 7, 8]);
    let key = |path: &Path| key_of(&disk, path).unwrap();
    assert_eq!(key(&old), keys(&[1]).newest());
    assert_eq!(key(&new), keys(&[2]).newest());
    assert_eq!(key(&plain), None);

    let strict = disk.with_keys(Some(keys(&[2, 1]).refusing_plain_files()));
    let error = read_logs(&strict).unwrap_err();
    assert!(!error.is_corrupt());
    let expected = "/d/log.1: this file isn't encrypted, so somebody may have forged it";
    assert!(error.to_string().starts_with(expected), "{error}");

    let error = read_logs(&with(&[2])).unwrap_err();
    assert!(!error.is_corrupt());
    let (missing, given) = (keys(&[1]).newest().unwrap(), keys(&[2]).newest().unwrap());
    let expected = format!(
        "/d/log.3 is encrypted with the key {missing}, but the only keys given are {given}; add"
    );
    assert!(error.to_string().starts_with(&expected), "{error}");
    let error = read_logs(&disk.with_keys(None)).unwrap_err().to_string();
    assert!(error.contains("no key is given"), "{error}");
}

#[test]
fn a_key_beyond_the_limit_is_refused_instead_of_being_ignored() {
    let lines: Vec<String> = (0..=100).map(|it| format!("{it:064x}")).collect();
    let parse = |count: usize| Keys::parse(&lines[..count].join("\n")).map(|it| it.ids().count());
    assert_eq!(parse(100), Ok(100));
    assert_eq!(parse(101), Err(crate::keys::ParseKeysError::TooMany));
}

#[test]
fn only_whole_keys_are_accepted_and_errors_do_not_show_them() {
    let key = generate().unwrap();
    let text = format!("# the newest\n\n  {key}  \r\n{}\n", "Ab".repeat(KEY_LEN));
    let parsed = Keys::parse(&text).unwrap();
    assert_eq!(parsed.ids().count(), 2);
    assert_eq!(parsed.newest(), Keys::parse(&key).unwrap().newest());
    assert_eq!(format!("{parsed:?}").len(), 2 * 16 + 4);
    for wrong in [
        "",
        "# nothing\n",
        "secret",
        &key[1..],
        &format!("{key}0"),
        &"\u{e9}".repeat(32),
    ] {
        let error = Keys::parse(wrong).unwrap_err().to_string();
        assert!(error.contains("64 hexadecimal digits"), "{error}");
        assert!(wrong.len() < 6 || !error.contains(wrong), "{error}");
    }
    let error = Keys::parse(&format!("{key}\nsecret"))
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("line 2: "), "{error}");
}

fn write_snapshot(disk: &SimDisk, zxid: i64, body: &[u8], compression: Compression) -> PathBuf {
    let writer = begin_snapshot(disk, Path::new(DIR), zxid, body, compression).unwrap();
    writer.finish(Trailer::default()).unwrap().path
}

fn read_snapshot(disk: &SimDisk, len: usize) -> Result<Vec<u8>, StoreError> {
    let file = list_snapshots(disk, Path::new(DIR))?.remove(0);
    Ok(testing::read_snapshot(disk, &file, len)?.0)
}

/// Sizes around those of one and two parts; 29 bytes belong to the format.
const SIZES: [usize; 8] = [0, 1, 65_506, 65_507, 65_508, 131_042, 131_043, 131_044];

#[test]
fn snapshots_of_every_size_and_compression_come_back() {
    let noise = |len: usize| -> Vec<u8> {
        let mut state = 1_u32;
        let mut next = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            state.to_be_bytes()[0]
        };
        (0..len).map(|_| next()).collect()
    };
    for len in SIZES {
        for compression in [Compression::Plain, Compression::Gzip, Compression::Snappy] {
            let disk = encrypted_disk();
            write_snapshot(&disk, 5, &noise(len), compression);
            let file = list_snapshots(&disk, Path::new(DIR)).unwrap().remove(0);
            assert!(
                looks_complete(&disk, &file).unwrap(),
                "{len} {compression:?}"
            );
            assert_eq!(read_snapshot(&disk, len).unwrap(), noise(len));
        }
    }
}

#[test]
fn every_change_to_a_snapshot_is_noticed() {
    let disk = encrypted_disk();
    let body = vec![7; 3 * 65_536 + 100];
    let path = write_snapshot(&disk, 5, &body, Compression::Plain);
    let whole = content(&disk, &path);
    let part = (64 << 10) + OVERHEAD;
    let refused = |changed: &[u8], which: &str| {
        overwrite(&disk, &path, changed);
        let error = read_snapshot(&disk, body.len()).unwrap_err();
        let is_expected = matches!(error, StoreError::Corrupt { .. } | StoreError::NoKey { .. });
        assert!(is_expected, "{which}: {error}");
    };
    for at in (0..HEADER_LEN + 40).chain((HEADER_LEN..whole.len()).step_by(9973)) {
        let mut changed = whole.clone();
        changed[at] ^= 0x10;
        refused(&changed, &format!("byte {at}"));
    }
    let ends = [
        0,
        7,
        HEADER_LEN - 1,
        HEADER_LEN,
        HEADER_LEN + 1,
        HEADER_LEN + OVERHEAD,
    ];
    let parts = (1..=3).flat_map(|parts| {
        let end = HEADER_LEN + parts * part;
        [end - 1, end, end + 1]
    });
    for len in ends.into_iter().chain(parts).chain([whole.len() - 1]) {
        refused(&whole[..len], &format!("cut at {len}"));
        let file = list_snapshots(&disk, Path::new(DIR)).unwrap().remove(0);
        assert!(!looks_complete(&disk, &file).unwrap(), "cut at {len}");
    }
    refused(&[&whole[..], &[0]].concat(), "longer");
    let (header, parts) = whole.split_at(HEADER_LEN);
    let (one, rest) = parts.split_at(part);
    let (two, rest) = rest.split_at(part);
    refused(&[header, two, one, rest].concat(), "swapped parts");
    refused(&[header, two, rest].concat(), "without the first part");
    overwrite(&disk, &path, &whole);
    assert_eq!(read_snapshot(&disk, body.len()).unwrap(), body);
}

#[test]
fn a_log_is_no_snapshot() {
    let disk = encrypted_disk();
    let log = write_log(&disk, 5..6);
    disk.rename(&log, &Path::new(DIR).join("snapshot.5"))
        .unwrap();
    let error = read_snapshot(&disk, 1).unwrap_err().to_string();
    assert!(error.contains("the header"), "{error}");
}

proptest! {
    #[test]
    fn any_bytes_behind_a_header_end_in_an_error_or_nothing(
        bytes in prop::collection::vec(any::<u8>(), 0..400), len in any::<i32>(), is_framed: bool,
    ) {
        let disk = encrypted_disk();
        let log = write_log(&disk, 1..2);
        let mut changed = content(&disk, &log)[..HEADER_LEN].to_vec();
        if is_framed {
            encode_record(&mut changed, &bytes);
        } else {
            changed.extend([0; 8]);
            changed.extend(len.to_be_bytes());
            changed.extend(&bytes);
        }
        overwrite(&disk, &log, &changed);
        if let Ok((zxids, _)) = read_logs(&disk) {
            prop_assert_eq!(zxids, Vec::<i64>::new());
        }
        let snapshot = write_snapshot(&disk, 1, b"", Compression::Plain);
        let mut changed = content(&disk, &snapshot)[..HEADER_LEN].to_vec();
        changed.extend(&bytes);
        overwrite(&disk, &snapshot, &changed);
        prop_assert!(read_snapshot(&disk, 0).is_err());
    }
}

#[test]
fn without_keys_files_are_apaches() {
    let plain = disk_with(&[DIR]);
    for disk in [
        plain.clone(),
        plain.with_keys(Some(keys(&[1]).only_for_reading())),
    ] {
        let log = write_log(&disk, 1..2);
        let mut expected = crate::log::file_header().to_vec();
        expected.extend(record(1, SECRET));
        assert_eq!(content(&disk, &log), expected);
        let snapshot = write_snapshot(&disk, 1, b"", Compression::Plain);
        assert!(content(&disk, &snapshot).starts_with(b"ZKSN"));
        assert_eq!(list_logs(&disk, Path::new(DIR)).unwrap().len(), 1);
    }
}
