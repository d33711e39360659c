//! The content of simulated records and snapshots. Besides a tree, a snapshot lists all entries that
//! it includes, so that the checkers can compare whole histories.

use std::hash::Hasher;

use bytes::Bytes;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;
use roo_proto::jute;
use roo_proto::txn::{self, Txn, TxnHeader};
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::SnapshotFile;
use roo_store::recovery::Loader;
use roo_store::snapshot_file::SnapshotReader;

use crate::fact::{Entry, FactHasher};
use crate::full_server::snapshots::matches_digest;

pub fn record(entry: Entry, filler: usize) -> Bytes {
    let mut payload = vec![0; 32 + filler];
    payload[12..20].copy_from_slice(&entry.zxid.0.to_be_bytes());
    payload[20..28].copy_from_slice(&entry.id.to_be_bytes());
    Bytes::from(payload)
}

/// A record that changes the ensemble, encoded like that of a full server.
pub fn reconfig_record(entry: Entry, ensemble: &Ensemble) -> Bytes {
    let header = TxnHeader {
        client_id: 0,
        cxid: 0,
        zxid: entry.zxid,
        time: entry.id.cast_signed(),
    };
    let change = Txn::Reconfig {
        path: "/zookeeper/config".to_owned(),
        data: Some(ensemble.to_text().into()),
        version: -1,
    };
    let mut out = Vec::new();
    txn::encode_record(&mut out, &header, &change, None);
    Bytes::from(out)
}

/// The entry in a record. Its id is a hash of the bytes, so that damaged records have one too.
pub fn entry_of(payload: &[u8]) -> Entry {
    let mut hasher = FactHasher::default();
    hasher.write(payload);
    let zxid = payload.get(12..20).unwrap_or_default();
    Entry {
        zxid: Zxid(number(zxid).cast_signed()),
        id: hasher.finish(),
    }
}

/// The body of a snapshot: its zxid, the number of entries, the entries, and the length and the
/// bytes of a state.
pub fn snapshot_body(zxid: Zxid, entries: &[Entry], state: &[u8]) -> Vec<u8> {
    let mut body = Vec::with_capacity(24 + entries.len() * 16 + state.len());
    body.extend_from_slice(&zxid.0.to_be_bytes());
    body.extend_from_slice(&(entries.len() as u64).to_be_bytes());
    for entry in entries {
        body.extend_from_slice(&entry.zxid.0.to_be_bytes());
        body.extend_from_slice(&entry.id.to_be_bytes());
    }
    body.extend_from_slice(&(state.len() as u64).to_be_bytes());
    body.extend_from_slice(state);
    body
}

/// What precedes a snapshot's body in a tree: no sessions, no ACLs, and the path of a node.
const TREE_BEGIN: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\x01b";
/// What follows it: the rest of the node, and the path that ends a tree.
const TREE_END: &[u8] = &{
    let mut end = [0; 8 + 60 + 5];
    end[8 + 60 + 3] = 1;
    end[8 + 60 + 4] = b'/';
    end
};

/// A snapshot's body as it travels to a learner: in a node of a tree. In Apache's protocol, only a
/// tree has an end that the learner finds.
pub fn to_tree(body: &[u8]) -> Vec<u8> {
    let mut tree = TREE_BEGIN.to_vec();
    jute::put_buffer(&mut tree, Some(body));
    tree.extend_from_slice(TREE_END);
    tree
}

/// The body in such a tree.
pub fn from_tree(tree: &[u8]) -> &[u8] {
    let end = tree.len().saturating_sub(TREE_END.len());
    tree.get(TREE_BEGIN.len() + 4..end).unwrap_or_default()
}

fn number(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_be_bytes)
}

/// The bytes of the state in a snapshot's body.
fn state_of(body: &[u8]) -> &[u8] {
    let entries = usize::try_from(number(body.get(8..16).unwrap_or_default()));
    body.get(24 + entries.unwrap_or(0) * 16..)
        .unwrap_or_default()
}

/// The entries of a snapshot's body.
pub fn entries_of(body: &[u8]) -> Vec<Entry> {
    let count = usize::try_from(number(body.get(8..16).unwrap_or_default()));
    let (chunks, _) = body.get(16..).unwrap_or_default().as_chunks::<16>();
    chunks
        .iter()
        .take(count.unwrap_or(0))
        .map(|chunk| Entry {
            zxid: Zxid(number(&chunk[..8]).cast_signed()),
            id: number(&chunk[8..]),
        })
        .collect()
}

/// What roo-store has loaded: a snapshot, and the records that it has applied.
#[derive(Clone, Debug, Default)]
pub struct LoadedHistory {
    /// All transactions in the snapshot and the records.
    pub entries: Vec<Entry>,
    /// The state in the snapshot, and its zxid.
    pub state: Vec<u8>,
    pub base: Zxid,
    /// The records after the snapshot.
    pub records: Vec<Vec<u8>>,
    /// Whether the start compares digests. That is slow, and only needed if trees can be wrong.
    pub compares_digest: bool,
}

impl Loader for LoadedHistory {
    fn load_snapshot(&mut self, disk: &dyn Disk, file: &SnapshotFile) -> Result<Zxid, StoreError> {
        let body = read_body(disk, file)?;
        self.entries = entries_of(&body);
        self.state = state_of(&body).to_vec();
        self.base = file.zxid;
        Ok(file.zxid)
    }

    fn apply(&mut self, _: Zxid, payload: &[u8]) -> Result<(), jute::DecodeError> {
        self.entries.push(entry_of(payload));
        self.records.push(payload.to_vec());
        Ok(())
    }

    fn finish(&mut self) -> bool {
        !self.compares_digest || matches_digest(self)
    }
}

fn read_body(disk: &dyn Disk, file: &SnapshotFile) -> Result<Vec<u8>, StoreError> {
    let mut reader = SnapshotReader::open(disk, file)?;
    let mut body = vec![0; 16];
    reader.read_exact(&mut body)?;
    // Each part ends with the number of items in the next one.
    for (item_len, next_len) in [(16, 8), (1, 0)] {
        let begin = body.len();
        let count = usize::try_from(number(&body[begin - 8..])).unwrap_or(usize::MAX);
        if count > 1 << 20 {
            return Err(reader.corrupt("unreasonable length"));
        }
        body.resize(begin + count * item_len + next_len, 0);
        reader.read_exact(&mut body[begin..])?;
    }
    reader.finish()?;
    Ok(body)
}
