//! The files in the data directory.

use std::path::Path;
use std::sync::Arc;

use roo_history::history::{END, History};
use roo_history::replay::Replay;
use roo_history::snapshot::{LoadSettings, LoadedSnapshot, read_snapshot};
use roo_proto::txn::{self, Txn};
use roo_state::rules::Rules;
use roo_state::snapshot;
use roo_state::state::State;
use roo_store::disk::simulated::SimDisk;
use roo_store::disk::{Disk, OpenMode};
use roo_store::error::StoreError;
use roo_store::file_name::list_snapshots;
use roo_store::keys::Keys;
use roo_store::log::file_header;
use roo_store::log::reader::FileReader;
use roo_store::log::record::encode_record;

use crate::{take, take_chunk};

const DIR: &str = "/d";
const MAX_RECORD: usize = 1 << 21;

pub(crate) fn rules() -> Rules {
    settings().rules
}

fn settings() -> LoadSettings {
    LoadSettings {
        max_record: MAX_RECORD,
        ..LoadSettings::for_tools()
    }
}

/// The key of the encrypted seeds.
const KEY: &str = "0101010101010101010101010101010101010101010101010101010101010101";

/// A disk with one file, or `None` if the file can't be created, whatever the bytes are.
fn disk_with(name: &str, content: &[u8]) -> Option<SimDisk> {
    let disk = SimDisk::new().with_keys(Keys::parse(KEY).ok());
    disk.create_dir_all(Path::new(DIR)).ok()?;
    let path = Path::new(DIR).join(name);
    let mut file = disk.open(&path, OpenMode::Create).ok()?;
    file.write_at(0, content).ok()?;
    file.sync_data().ok()?;
    disk.sync_dir(Path::new(DIR)).ok()?;
    Some(disk)
}

/// A transaction, as in a record of the log. Once decoded, it must stay the same when it's encoded
/// and decoded again, except for characters above U+FFFF: Java writes them differently than it
/// reads them.
pub fn log_record(bytes: &[u8]) {
    let Ok((header, txn, digest)) = txn::decode_record(bytes) else {
        return;
    };
    if lists_two_empty_paths(&txn) {
        return;
    }
    let mut again = Vec::new();
    txn::encode_record(&mut again, &header, &txn, digest);
    let read = txn::decode_record(&again);
    let may_be_supplementary = bytes.iter().any(|byte| (0xF0..=0xF4).contains(byte));
    if !may_be_supplementary {
        assert_eq!(read, Ok((header, txn, digest)));
    } else if let Ok((header, txn, digest)) = read {
        let mut third = Vec::new();
        txn::encode_record(&mut third, &header, &txn, digest);
        assert_eq!(txn::decode_record(&third), Ok((header, txn, digest)));
    } else {
        panic!("what was written cannot be read: {read:?}");
    }
}

/// Two empty paths have the length of a digest and look like one; no server lists them.
fn lists_two_empty_paths(txn: &Txn) -> bool {
    if let Txn::Multi(parts) = txn {
        return parts.iter().any(lists_two_empty_paths);
    }
    matches!(txn, Txn::CloseSession { paths: Some(paths) } if *paths == ["", ""])
}

/// A whole log file, plain or encrypted, possibly damaged.
pub fn log_file(bytes: &[u8]) {
    let Some(disk) = disk_with("log.1", bytes) else {
        return;
    };
    let path = Path::new(DIR).join("log.1");
    let Ok(mut reader) = FileReader::open(&disk, &path, MAX_RECORD) else {
        return;
    };
    let mut end = 0;
    while let Ok(Some(record)) = reader.next_record() {
        assert!(record.offset >= end, "records overlap");
        end = record.offset + record.payload.len() as u64;
    }
    assert!(end <= bytes.len() as u64);
    replay(disk);
}

/// Records with valid checksums but any content: replaying them must never panic.
pub fn log_replay(bytes: &[u8]) {
    let mut rest = bytes;
    let mut log = file_header().to_vec();
    for zxid in 1_i64.. {
        if rest.is_empty() {
            break;
        }
        let head = take(&mut rest, 17);
        let mut payload = vec![0; txn::HEADER_SIZE];
        // Session, time and type come from the input; the zxids have no gaps.
        if let (Some(place), Some(client)) = (payload.get_mut(..8), head.get(..8)) {
            place.copy_from_slice(client);
        }
        payload[12..20].copy_from_slice(&zxid.to_be_bytes());
        if let (Some(place), Some(time)) = (payload.get_mut(20..28), head.get(8..16)) {
            place.copy_from_slice(time);
        }
        let op = head.get(16).map_or(0, |byte| i32::from(byte.cast_signed()));
        payload[28..32].copy_from_slice(&op.to_be_bytes());
        payload.extend_from_slice(take_chunk(&mut rest));
        encode_record(&mut log, &payload);
    }
    if let Some(disk) = disk_with("log.1", &log) {
        replay(disk);
    }
}

fn replay(disk: SimDisk) {
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let dir = Path::new(DIR);
    let history = History::open(&disk, dir, dir, settings());
    let mut replay = Replay::new(LoadedSnapshot::empty(&settings()), dir);
    let replayed = history.replay(&mut replay, END, |_| Ok::<(), StoreError>(()));
    let mut state = replay.state;
    state.repair_after_load();
    if replayed.is_ok() {
        write_and_load_again(state);
    }
}

/// A loaded state must be the same after it has been written and loaded again.
fn write_and_load_again(mut state: State) {
    let mut bytes = Vec::new();
    let id = state.begin_snapshot(&mut bytes).id;
    while !state.snapshot_slice(id, 16, usize::MAX, &mut bytes) {}
    let mut source = &bytes[..];
    let mut again = match snapshot::load(&mut source, state.rules.clone(), 2) {
        Ok(again) => again,
        Err(error) => panic!("what was written cannot be read: {error}"),
    };
    again.repair_after_load();
    assert!(source.is_empty());
    assert_eq!(again.digest(), state.digest());
    assert_eq!(again.tree.node_count(), state.tree.node_count());
    assert_eq!(again.sessions(), state.sessions());
}

/// A whole snapshot file, plain or encrypted; the first byte selects the compression.
pub fn snapshot_file(bytes: &[u8]) {
    let Some((kind, content)) = bytes.split_first() else {
        return;
    };
    let extension = ["", ".gz", ".snappy"][usize::from(*kind) % 3];
    let Some(disk) = disk_with(&format!("snapshot.1{extension}"), content) else {
        return;
    };
    for file in list_snapshots(&disk, Path::new(DIR)).unwrap_or_default() {
        // The server checks this first; the tool doesn't.
        let _ = roo_store::snapshot_file::looks_complete(&disk, &file);
        let _ = read_snapshot(&disk, &file, &settings());
    }
}

/// The state inside a snapshot, without the header, seals and compression.
pub fn snapshot_body(bytes: &[u8]) {
    if let Ok(mut state) = snapshot::load(&mut &*bytes, rules(), 1) {
        state.repair_after_load();
        write_and_load_again(state);
    }
}
