//! One server's disk and its storage thread. The thread appends all waiting records in one write
//! and syncs once; epoch files and truncations take their turn in between. Snapshots have a lane of
//! their own, so they can overtake the log. roo-store writes the files; records and snapshots
//! contain the simulator's entries.

use std::collections::VecDeque;
use std::hash::Hasher;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;
use roo_proto::jute;
use roo_proto::txn::{self, Txn, TxnHeader};
use roo_replica::durable_log::{DurableLog, Generation, Publication};
use roo_replica::peer_message::proposal_of;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::ensemble_file::{self, RememberedEnsembles};
use roo_store::epoch_file::{self, EpochFile, Epochs};
use roo_store::error::StoreError;
use roo_store::file_name::Compression;
use roo_store::history::HistoryReader;
use roo_store::log::record::encode_record;
use roo_store::log::writer::{LogOptions, LogWriter};
use roo_store::recovery::Replayed;
use roo_store::replaced_files::ReplacedFiles;
use roo_store::sim_disk::SimDisk;
use roo_store::snapshot_file::{SnapshotReader, SnapshotWriter, Trailer};
use roo_store::{history_replacement, recovery, retention};
use roo_zab::effect::{FileEffect, HistoryJob};
use roo_zab::event::{EpochKind, History};
use roo_zab::message::LinkId;
use roo_zab::{Event, Proposal};

use crate::fact::{Entry, FactHasher};

const ROOT: &str = "/d";

/// The number of lanes: one for the log, one for epochs if they are apart, and one for snapshots.
pub const LANES: usize = 3;
/// The lane of snapshots.
pub const SNAPSHOT_LANE: usize = 2;

/// The longest record that can be read.
const MAX_PAYLOAD: usize = 1 << 16;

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
pub fn state_of(body: &[u8]) -> &[u8] {
    let entries = usize::try_from(number(body.get(8..16).unwrap_or_default()));
    body.get(24 + entries.unwrap_or(0) * 16..)
        .unwrap_or_default()
}

/// The entries of a snapshot's body.
pub fn entries_of(body: &[u8]) -> Vec<Entry> {
    let count = usize::try_from(number(body.get(8..16).unwrap_or_default()));
    let chunks = body.get(16..).unwrap_or_default().chunks_exact(16);
    chunks
        .take(count.unwrap_or(0))
        .map(|chunk| Entry {
            zxid: Zxid(number(&chunk[..8]).cast_signed()),
            id: number(&chunk[8..]),
        })
        .collect()
}

/// What a server recovers from its disk when it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredHistory {
    /// The whole history.
    pub entries: Vec<Entry>,
    /// The last zxid, which may be the beginning of an epoch without any entry.
    pub last: Zxid,
    /// The epoch files.
    pub epochs: Epochs,
    /// The state in the snapshot, and its zxid.
    pub state: Vec<u8>,
    pub base: Zxid,
    /// The records after the snapshot.
    pub records: Vec<Vec<u8>>,
    /// The ensemble in force, and a proposed one.
    pub ensemble: Arc<Ensemble>,
    pub next_ensemble: Option<Arc<Ensemble>>,
    /// Whether `ensemble` comes from a file, not from the server's configuration.
    pub has_served: bool,
}

/// A job for the storage thread; the jobs of a lane run in order.
#[derive(Clone, Debug)]
pub enum Job {
    /// Append a record.
    Append(Proposal),
    /// Truncate the log, or write an epoch or an ensemble.
    File(FileEffect),
    /// Replace all data with a leader's snapshot.
    Install(LinkId, Zxid, Vec<u8>),
    /// Read old records.
    History(HistoryJob),
    /// Write a snapshot of the applied state, and perhaps purge old files.
    Snapshot(Generation, Zxid, Vec<u8>),
}

/// The result of a job.
#[derive(Clone, Debug)]
pub enum Done {
    /// An event for the Zab core.
    Event(Event),
    /// The history was truncated or replaced; the state must be reloaded from it.
    Reloaded(Event, RecoveredHistory),
    /// The ensemble of this version is in force, and that is durable.
    Activated(i64),
    /// A snapshot with these entries has its final name.
    Published(Vec<Entry>),
}

pub struct Storage {
    /// The disk; it outlives the process.
    pub disk: SimDisk,
    shared: Arc<dyn Disk>,
    dir: Option<DataDir>,
    log: Option<LogWriter>,
    options: LogOptions,
    /// The waiting jobs.
    pub lanes: [VecDeque<Job>; LANES],
    /// Decides when snapshots are published.
    pub durable_log: DurableLog,
    /// Whether snapshots don't wait for the log.
    pub publishes_early: bool,
    /// The bug of ZOOKEEPER-2418: learners get whatever the log has.
    pub trusts_log: bool,
    /// The state of a new server.
    initial: Vec<u8>,
    /// The ensemble that the server's configuration lists.
    pub listed: Arc<Ensemble>,
    /// Whether the ensemble may change.
    is_changing: bool,
    /// The jobs that each lane is working on.
    pub busy: [Vec<Job>; LANES],
}

impl std::fmt::Debug for Storage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Storage").finish_non_exhaustive()
    }
}

impl Storage {
    /// Uses an empty disk.
    pub fn new(
        disk: SimDisk,
        segment_bytes: u64,
        initial: Vec<u8>,
        listed: Arc<Ensemble>,
        is_changing: bool,
    ) -> Self {
        Self {
            shared: Arc::new(disk.clone()),
            disk,
            dir: None,
            log: None,
            options: LogOptions {
                preallocate: 512,
                size_limit: segment_bytes,
                force_sync: true,
                direct: true,
            },
            lanes: Default::default(),
            durable_log: DurableLog::new(Zxid::ZERO, 0),
            publishes_early: false,
            trusts_log: false,
            initial,
            listed,
            is_changing,
            busy: Default::default(),
        }
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&mut self) {
        self.disk = SimDisk::new().with_keys(self.disk.keys().cloned());
        self.shared = Arc::new(self.disk.clone());
    }

    /// Discards everything that ends with the process.
    pub fn stop(&mut self) {
        self.dir = None;
        self.log = None;
        self.lanes = Default::default();
        self.busy = Default::default();
    }

    /// Starts a process on this disk.
    pub fn start(&mut self) -> Result<RecoveredHistory, StoreError> {
        let root = Path::new(ROOT);
        let dir = DataDir::open(&self.disk, root, root, true)?;
        let found = recovery::snapshots(&self.disk, &dir.snapshots)?;
        let is_new = found.candidates.is_empty()
            && recovery::first_record(&self.disk, &dir.logs, MAX_PAYLOAD)?.is_none();
        self.log = Some(LogWriter::new(
            Arc::clone(&self.shared),
            dir.logs.clone(),
            self.options,
        ));
        self.dir = Some(dir);
        if is_new {
            found.refuse_lost_end(Zxid::ZERO)?;
            let body = snapshot_body(Zxid::ZERO, &[], &self.initial);
            self.write_snapshot(Zxid::ZERO, &body)?;
        }
        let (found, snapshot, replayed) = self.load()?;
        let logs = &self.opened()?.logs;
        recovery::settle(&self.disk, logs, Some(&snapshot), &replayed)?;
        self.durable_log = DurableLog::new(found.last, found.epochs.current);
        Ok(found)
    }

    /// Loads the history from the disk.
    fn load(&self) -> Result<(RecoveredHistory, PathBuf, Replayed), StoreError> {
        let dir = self.opened()?;
        let mut rejected: Vec<(Zxid, StoreError)> = Vec::new();
        let snapshots = recovery::snapshots(&self.disk, &dir.snapshots)?;
        for file in &snapshots.candidates {
            let body = match self.read_body(file) {
                Ok(body) => body,
                Err(error) if error.is_corrupt() => {
                    rejected.push((file.zxid, error));
                    continue;
                }
                Err(error) => return Err(error),
            };
            let mut entries = entries_of(&body);
            let mut records = Vec::new();
            let mut apply = |_: Zxid, payload: &[u8]| {
                entries.push(entry_of(payload));
                records.push(payload.to_vec());
                Ok(())
            };
            let logs = &dir.logs;
            let replayed =
                recovery::replay(&self.shared, logs, file.zxid, MAX_PAYLOAD, &mut apply)?;
            let lost = |(zxid, _): &(Zxid, StoreError)| *zxid > replayed.last;
            if let Some((_, error)) = rejected.into_iter().find(lost) {
                return Err(error);
            }
            let last = replayed.last;
            snapshots.refuse_lost_end(last)?;
            let epochs = epoch_file::load(&self.disk, &dir.snapshots, last)?;
            let known = if self.is_changing {
                ensemble_file::load(&self.disk, Path::new(ROOT))?
            } else {
                RememberedEnsembles::default()
            };
            let in_force = known.in_force.map(Arc::new);
            let found = RecoveredHistory {
                entries,
                last,
                epochs,
                state: state_of(&body).to_vec(),
                base: file.zxid,
                records,
                has_served: in_force.is_some(),
                ensemble: in_force.unwrap_or_else(|| Arc::clone(&self.listed)),
                next_ensemble: known.proposed.map(Arc::new),
            };
            return Ok((found, file.path.clone(), replayed));
        }
        Err(rejected.into_iter().next().map_or_else(
            || StoreError::Layout {
                path: dir.snapshots.clone(),
                what: "there is no snapshot".into(),
                advice: String::new(),
            },
            |(_, error)| error,
        ))
    }

    fn read_body(&self, file: &roo_store::file_name::SnapshotFile) -> Result<Vec<u8>, StoreError> {
        let mut reader = SnapshotReader::open(&self.disk, file)?;
        let mut body = vec![0; 16];
        reader.read_exact(&mut body)?;
        let count = usize::try_from(u64::from_be_bytes([
            body[8], body[9], body[10], body[11], body[12], body[13], body[14], body[15],
        ]));
        let count = count.unwrap_or(usize::MAX);
        if count > 1 << 20 {
            return Err(reader.corrupt("unreasonable number of entries"));
        }
        let mut rest = vec![0; count * 16 + 8];
        reader.read_exact(&mut rest)?;
        let length = usize::try_from(number(rest.get(count * 16..).unwrap_or_default()));
        let length = length.unwrap_or(usize::MAX);
        if length > 1 << 24 {
            return Err(reader.corrupt("unreasonable length of the state"));
        }
        let mut state = vec![0; length];
        reader.read_exact(&mut state)?;
        rest.extend_from_slice(&state);
        reader.finish()?;
        body.extend_from_slice(&rest);
        Ok(body)
    }

    fn opened(&self) -> Result<&DataDir, StoreError> {
        self.dir.as_ref().ok_or_else(stopped)
    }

    fn write_snapshot(&self, zxid: Zxid, body: &[u8]) -> Result<PathBuf, StoreError> {
        let dir = &self.opened()?.snapshots;
        let mut writer =
            SnapshotWriter::create(Arc::clone(&self.shared), dir, zxid, Compression::Plain)?;
        writer.write(body)?;
        let written = writer.finish(Trailer {
            digest: None,
            last_zxid: Some(zxid),
        });
        written.map(|file| file.path)
    }

    fn publication(&self, generation: Generation, zxid: Zxid) -> Publication {
        match self.durable_log.publication(generation, zxid) {
            Publication::Wait if self.publishes_early => Publication::Publish,
            publication => publication,
        }
    }

    /// Takes the next job of a lane if it's idle; consecutive appends are written together.
    pub fn begin(&mut self, lane: usize) -> Result<bool, StoreError> {
        let waits_for_log = matches!(
            self.lanes[lane].front(),
            Some(Job::Snapshot(generation, zxid, _))
                if self.publication(*generation, *zxid) == Publication::Wait
        );
        if waits_for_log || !self.busy[lane].is_empty() {
            return Ok(false);
        }
        let Some(first) = self.lanes[lane].pop_front() else {
            return Ok(false);
        };
        let is_append = matches!(first, Job::Append(_));
        self.busy[lane].push(first);
        while is_append && matches!(self.lanes[lane].front(), Some(Job::Append(_))) {
            self.busy[lane].extend(self.lanes[lane].pop_front());
        }
        let mut bytes = Vec::new();
        let mut start = None;
        for job in &self.busy[lane] {
            if let Job::Append(proposal) = job {
                start.get_or_insert(proposal.zxid);
                encode_record(&mut bytes, &proposal.txn);
            }
        }
        if let Some(start) = start {
            self.writer()?.append(start, &bytes)?;
        }
        Ok(true)
    }

    fn writer(&mut self) -> Result<&mut LogWriter, StoreError> {
        self.log.as_mut().ok_or_else(stopped)
    }

    /// Completes the jobs of a lane.
    pub fn finish(&mut self, lane: usize) -> Result<Vec<Done>, StoreError> {
        let jobs = std::mem::take(&mut self.busy[lane]);
        let last = jobs.iter().rev().find_map(|job| match job {
            Job::Append(proposal) => Some(proposal.zxid),
            _ => None,
        });
        if let Some(upto) = last {
            self.writer()?.sync()?;
            self.durable_log.on_records(upto);
            return Ok(vec![Done::Event(Event::LogDurable { upto })]);
        }
        match jobs.into_iter().next() {
            None | Some(Job::Append(_)) => Ok(Vec::new()),
            Some(Job::File(effect)) => self.change_files(effect),
            Some(Job::Install(link, zxid, body)) => self.install(link, zxid, &body),
            Some(Job::History(job)) => self.history(job),
            Some(Job::Snapshot(generation, zxid, body)) => {
                if self.publication(generation, zxid) != Publication::Publish {
                    return Ok(Vec::new());
                }
                self.write_snapshot(zxid, &body)?;
                self.writer()?.roll();
                let spared = retention::Spared::default();
                retention::purge(&self.disk, self.opened()?, retention::MIN_RETAINED, spared)?;
                Ok(vec![Done::Published(entries_of(&body))])
            }
        }
    }

    fn change_ensembles(
        &self,
        change: impl FnOnce(&mut RememberedEnsembles),
    ) -> Result<(), StoreError> {
        ensemble_file::change(&self.disk, Path::new(ROOT), change)
    }

    fn change_files(&mut self, effect: FileEffect) -> Result<Vec<Done>, StoreError> {
        match effect {
            FileEffect::PersistEpoch { which, epoch } => {
                let file = match which {
                    EpochKind::Accepted => EpochFile::Accepted,
                    EpochKind::Current => EpochFile::Current,
                };
                epoch_file::store(&self.disk, &self.opened()?.snapshots, file, epoch)?;
                if which == EpochKind::Current {
                    self.durable_log.on_current_epoch(epoch);
                }
                Ok(vec![Done::Event(Event::EpochDurable { which, epoch })])
            }
            FileEffect::Truncate { after } => {
                let (Some(dir), Some(log)) = (&self.dir, &mut self.log) else {
                    return Err(stopped());
                };
                if !history_replacement::can_truncate(&self.shared, dir, after, MAX_PAYLOAD)? {
                    return Ok(vec![Done::Event(Event::TruncationFailed)]);
                }
                let mut nowhere = ReplacedFiles::nowhere();
                history_replacement::truncate(
                    &self.shared,
                    dir,
                    log,
                    after,
                    MAX_PAYLOAD,
                    &mut nowhere,
                )?;
                let (found, ..) = self.load()?;
                self.durable_log.on_replaced(found.last);
                let event = Event::Truncated { last: found.last };
                Ok(vec![Done::Reloaded(event, found)])
            }
            FileEffect::PersistNextEnsemble { ensemble } => {
                let ensemble = Ensemble::clone(&ensemble);
                self.change_ensembles(|known| known.proposed = Some(ensemble))?;
                Ok(Vec::new())
            }
            FileEffect::ForgetNextEnsemble => {
                self.change_ensembles(|known| known.proposed = None)?;
                Ok(Vec::new())
            }
            FileEffect::Activate { ensemble } => {
                self.change_ensembles(|known| known.activate(&ensemble))?;
                Ok(vec![Done::Activated(ensemble.version)])
            }
        }
    }

    fn install(&mut self, link: LinkId, zxid: Zxid, body: &[u8]) -> Result<Vec<Done>, StoreError> {
        let (Some(dir), Some(log)) = (&self.dir, &mut self.log) else {
            return Err(stopped());
        };
        let mut nowhere = ReplacedFiles::nowhere();
        history_replacement::before_snapshot(
            &self.shared,
            dir,
            log,
            zxid,
            MAX_PAYLOAD,
            &mut nowhere,
        )?;
        let path = self.write_snapshot(zxid, body)?;
        let (Some(dir), Some(log)) = (&self.dir, &mut self.log) else {
            return Err(stopped());
        };
        history_replacement::after_snapshot(&self.shared, dir, log, &path, &mut nowhere)?;
        let (found, ..) = self.load()?;
        self.durable_log.on_replaced(zxid);
        let event = Event::SnapshotInstalled { link, zxid };
        Ok(vec![Done::Reloaded(event, found)])
    }

    fn history(&mut self, job: HistoryJob) -> Result<Vec<Done>, StoreError> {
        let HistoryJob { link, from, upto } = job;
        let (disk, dir) = (&self.shared, self.opened()?);
        let part = |history| Done::Event(Event::HistoryRead { link, history });
        let reader = if self.trusts_log {
            HistoryReader::open(disk, &dir.logs, from, upto, MAX_PAYLOAD)
        } else {
            HistoryReader::open_complete(disk, dir, from, upto, MAX_PAYLOAD, u64::MAX)
        };
        let reader = match reader {
            Ok(reader) => reader,
            // Only old records are damaged: otherwise this server wouldn't have started.
            Err(error) if error.is_corrupt() => None,
            Err(error) => return Err(error),
        };
        let Some(mut reader) = reader else {
            return Ok(vec![part(History::Unavailable)]);
        };
        let mut done = Vec::new();
        loop {
            let (found, end) = reader.next_records(200)?;
            let records = found
                .into_iter()
                .map(|(zxid, payload)| proposal_of(zxid, Bytes::from(payload)));
            let records = records.collect();
            done.push(part(History::Records { records, end }));
            if end {
                return Ok(done);
            }
        }
    }
}

fn stopped() -> StoreError {
    StoreError::Io {
        path: PathBuf::from(ROOT),
        op: "use",
        source: Arc::new(io::Error::other("the process is gone")),
    }
}
