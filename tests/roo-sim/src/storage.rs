//! One server's disk and its storage thread. The thread appends all waiting records in one write
//! and syncs once; other changes take their turn in between. In some seeds, syncs overlap and end in
//! any order. Snapshots have a lane of their own, so
//! they can overtake the log. roo-store decides everything about the files; records and snapshots
//! contain the simulator's entries.

use std::collections::VecDeque;
use std::hash::Hasher;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, WallTime, Zxid};
use roo_proto::jute;
use roo_proto::jute::DecodeError;
use roo_proto::txn::{self, Txn, TxnHeader};
use roo_replica::durable_log::{DurableLog, Generation, Publication};
use roo_replica::peer_message::proposal_of;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::ensemble_file::{self, RememberedEnsembles};
use roo_store::epoch_file::EpochFile;
use roo_store::error::StoreError;
use roo_store::file_name::{Compression, SnapshotFile};
use roo_store::history::HistoryReader;
use roo_store::identity::Evidence;
use roo_store::log::pending_sync::PendingSync;
use roo_store::log::writer::LogOptions;
use roo_store::recovery::{self, Loader, OpenReport, Settings};
use roo_store::replaced_files::{Reason, ReplacedFiles};
use roo_store::retention;
use roo_store::sim_disk::{SimDisk, WriteCounts};
use roo_store::snapshot_file::{SnapshotReader, SnapshotWriter, Trailer};
use roo_store::store::Store;
use roo_zab::effect::{FileEffect, HistoryJob};
use roo_zab::event::{EpochKind, History};
use roo_zab::message::LinkId;
use roo_zab::{Event, Proposal};

use crate::fact::{Entry, FactHasher};
use crate::full_server;
use crate::injected_bugs::BugLocation;
use crate::options::Options;

/// `dataDir`.
pub const ROOT: &str = "/d";

/// The number of lanes: one for the log, one for snapshots, and the others for overlapping syncs.
pub const LANES: usize = 5;
/// The lane of snapshots.
pub const SNAPSHOT_LANE: usize = 1;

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
}

impl Loader for LoadedHistory {
    fn load_snapshot(&mut self, disk: &dyn Disk, file: &SnapshotFile) -> Result<Zxid, StoreError> {
        let body = read_body(disk, file)?;
        self.entries = entries_of(&body);
        self.state = state_of(&body).to_vec();
        self.base = file.zxid;
        Ok(file.zxid)
    }

    fn apply(&mut self, _: Zxid, payload: &[u8]) -> Result<(), DecodeError> {
        self.entries.push(entry_of(payload));
        self.records.push(payload.to_vec());
        Ok(())
    }

    fn finish(&mut self) -> bool {
        true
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

fn finish_snapshot(writer: SnapshotWriter, zxid: Zxid) -> Result<SnapshotFile, StoreError> {
    writer.finish(Trailer {
        digest: None,
        last_zxid: Some(zxid),
    })
}

/// What a server finds on its disk when it starts.
#[derive(Debug)]
pub struct StartupState {
    pub loaded: LoadedHistory,
    pub opened: OpenReport,
    /// The ensemble in force, and a proposed one.
    pub ensembles: RememberedEnsembles,
}

impl StartupState {
    /// The whole history, applied or not.
    pub fn history(&self) -> Vec<Entry> {
        let unapplied = self.opened.unapplied.iter();
        let applied = self.loaded.entries.iter().copied();
        applied
            .chain(unapplied.map(|(_, payload)| entry_of(payload)))
            .collect()
    }
}

/// A job for the storage thread; the jobs of a lane run in order.
#[derive(Clone, Debug)]
pub enum Job {
    /// Append a record.
    Append(Proposal),
    /// Truncate the log, or change a small file.
    File(FileEffect),
    /// Replace all data with a leader's snapshot.
    Install(LinkId, Zxid, Vec<u8>),
    /// Read old records.
    History(HistoryJob),
    /// Write a snapshot of the applied state, and perhaps purge old files.
    Snapshot(Generation, Zxid, Vec<u8>),
}

impl Job {
    /// Whether the job shares a sync with its neighbours.
    const fn is_batched(&self) -> bool {
        matches!(
            self,
            Self::Append(_) | Self::File(FileEffect::RecordProgress { .. })
        )
    }
}

/// The result of a job.
#[derive(Clone, Debug)]
pub enum JobResult {
    /// An event for the Zab core.
    Event(Event),
    /// A leader's snapshot has replaced the history, and must replace the state.
    Installed(LinkId, LoadedHistory),
    /// The ensemble of this version is in force, and that is durable.
    Activated(i64),
    /// A snapshot with these entries has its final name.
    Published(Vec<Entry>),
}

/// The files of a running process.
#[derive(Debug)]
struct Files {
    dir: DataDir,
    store: Store,
}

pub struct Storage {
    /// The disk; it outlives the process.
    pub disk: SimDisk,
    shared: Arc<dyn Disk>,
    files: Option<Files>,
    settings: Settings,
    /// The waiting jobs.
    pub lanes: [VecDeque<Job>; LANES],
    /// Decides when snapshots are published.
    pub durable_log: DurableLog,
    /// Whether snapshots don't wait for the log.
    publishes_early: bool,
    /// The bug of ZOOKEEPER-2418: learners get whatever the log has.
    trusts_log: bool,
    /// The state of a new server.
    initial: Vec<u8>,
    /// The ensemble that the server's configuration lists.
    pub listed: Arc<Ensemble>,
    /// The jobs that each lane is working on.
    pub busy: [Vec<Job>; LANES],
    overlaps_syncs: bool,
    /// The overlapping sync of each lane, what it covers, and whether the lane has reported that it's busy.
    syncs: [Option<(PendingSync, WriteCounts, bool)>; LANES],
    /// Whether the records of the first lane are written, and wait for the overlapping syncs to end.
    awaits_syncs: bool,
    /// Whether the log is rolled when the overlapping syncs have ended.
    must_roll: bool,
    /// The size of the records that aren't durable yet.
    pub unwritten_bytes: usize,
}

impl std::fmt::Debug for Storage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Storage").finish_non_exhaustive()
    }
}

impl Storage {
    /// Uses an empty disk.
    pub fn new(disk: SimDisk, me: ServerId, options: &Options, listed: Arc<Ensemble>) -> Self {
        if options.are_marked_new {
            disk.replace(&Path::new(ROOT).join("initialize"), Some(&[]));
        }
        let settings = Settings {
            member: Some(me),
            log: LogOptions {
                preallocate: 512,
                size_limit: options.segment_bytes,
                force_sync: true,
                direct: true,
            },
            max_payload: MAX_PAYLOAD,
            max_unapplied_bytes: options.max_unapplied_bytes,
            trust_empty: false,
            evidence: Evidence::default(),
            now: WallTime(0),
            date: "2026-01-01T000000Z".to_owned(),
        };
        let initial = (options.clients > 0).then(full_server::initial_state);
        Self {
            shared: Arc::new(disk.clone()),
            disk,
            files: None,
            settings,
            lanes: Default::default(),
            durable_log: DurableLog::new(Zxid::ZERO, 0),
            publishes_early: options.early_snapshots
                || options.bug == Some(BugLocation::Publication),
            trusts_log: options.bug == Some(BugLocation::Histories),
            initial: initial.unwrap_or_default(),
            listed,
            busy: Default::default(),
            // The seeds that find the bugs that were put back stay the same.
            overlaps_syncs: options.seed.is_multiple_of(3) && options.bug.is_none(),
            syncs: Default::default(),
            awaits_syncs: false,
            must_roll: false,
            unwritten_bytes: 0,
        }
    }

    /// Replaces the disk; the process must be down.
    pub fn replace_disk(&mut self, disk: SimDisk) {
        self.shared = Arc::new(disk.clone());
        self.disk = disk;
    }

    /// What `roo.identity` would say about the disk.
    pub const fn evidence(&mut self) -> &mut Evidence {
        &mut self.settings.evidence
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&mut self) {
        self.replace_disk(SimDisk::new().with_keys(self.disk.keys().cloned()));
        self.settings.evidence = Evidence::default();
    }

    /// Discards everything that ends with the process.
    pub fn stop(&mut self) {
        self.files = None;
        self.lanes = Default::default();
        self.busy = Default::default();
        (self.syncs, self.awaits_syncs, self.must_roll) = Default::default();
        self.unwritten_bytes = 0;
    }

    /// Starts a process on this disk.
    pub fn start(&mut self) -> Result<StartupState, StoreError> {
        // A server stops for good if it finds damage too often within an hour.
        self.settings.now.0 += 3_600_000;
        let root = Path::new(ROOT);
        let dir = DataDir::open(&self.disk, root, root, true)?;
        let mut loaded = LoadedHistory {
            state: self.initial.clone(),
            ..LoadedHistory::default()
        };
        let (store, opened) = recovery::open(&self.shared, &dir, &self.settings, &mut loaded)?;
        if store.has_state_file() {
            let evidence = &mut self.settings.evidence;
            (evidence.had_state, evidence.is_copy) = (true, false);
        }
        self.files = Some(Files { dir, store });
        if opened.snapshot.is_none() {
            self.write_snapshot(Zxid::ZERO, &snapshot_body(Zxid::ZERO, &[], &self.initial))?;
        }
        if let Some(kept) = &opened.moved_aside {
            kept.remove_older(&self.disk, |_| {})?;
        }
        self.durable_log = DurableLog::new(opened.replayed.last, opened.epochs.current);
        Ok(StartupState {
            loaded,
            opened,
            ensembles: ensemble_file::load(&self.disk, root)?,
        })
    }

    fn dir(&self) -> &DataDir {
        &self.files.as_ref().expect("the process runs").dir
    }

    fn store(&mut self) -> &mut Store {
        &mut self.files.as_mut().expect("the process runs").store
    }

    fn write_snapshot(&self, zxid: Zxid, body: &[u8]) -> Result<(), StoreError> {
        let (disk, dir) = (Arc::clone(&self.shared), &self.dir().snapshots);
        let mut writer = SnapshotWriter::create(disk, dir, zxid, Compression::Plain)?;
        writer.write(body)?;
        finish_snapshot(writer, zxid).map(|_| ())
    }

    fn publication(&self, generation: Generation, zxid: Zxid) -> Publication {
        match self.durable_log.publication(generation, zxid) {
            Publication::Wait if self.publishes_early => Publication::Publish,
            publication => publication,
        }
    }

    /// Queues a record.
    pub fn append(&mut self, proposal: Proposal) {
        self.unwritten_bytes += proposal.txn.len();
        self.lanes[0].push_back(Job::Append(proposal));
    }

    /// Takes the next job of a lane if it's idle; consecutive appends are written together.
    pub fn begin(&mut self, lane: usize) -> Result<bool, StoreError> {
        if let Some((_, _, is_reported)) = &mut self.syncs[lane] {
            return Ok(!std::mem::replace(is_reported, true));
        }
        let is_syncing = lane == 0 && self.syncs.iter().any(Option::is_some);
        if lane == 0 && !is_syncing && std::mem::take(&mut self.must_roll) {
            self.store().roll()?;
        }
        if lane == 0 && !is_syncing && std::mem::take(&mut self.awaits_syncs) {
            return Ok(true);
        }
        let waits_for_log = matches!(
            self.lanes[lane].front(),
            Some(Job::Snapshot(generation, zxid, _))
                if self.publication(*generation, *zxid) == Publication::Wait
        );
        if waits_for_log || !self.busy[lane].is_empty() {
            return Ok(false);
        }
        let free = (SNAPSHOT_LANE + 1..LANES).find(|lane| self.syncs[*lane].is_none());
        if is_syncing && (free.is_none() || self.must_roll) {
            return Ok(false);
        }
        let mut has_records = false;
        while let Some(job) = self.lanes[lane].pop_front_if(|job| job.is_batched()) {
            match job {
                // Without a sync, this takes no time.
                Job::File(effect) if !has_records => _ = self.change_files(effect)?,
                job => {
                    if let Job::Append(proposal) = &job {
                        self.store().append(proposal.zxid, &proposal.txn);
                        has_records = true;
                    }
                    self.busy[lane].push(job);
                }
            }
        }
        if has_records {
            self.store().write()?;
            if let Some(free) = free.filter(|_| self.overlaps_syncs)
                && let Some(sync) = self.store().begin_sync()?
            {
                self.syncs[free] = Some((sync, self.disk.write_counts(), false));
                self.busy.swap(lane, free);
            } else if is_syncing {
                self.awaits_syncs = true;
                return Ok(false);
            }
        } else if !is_syncing {
            self.busy[lane].extend(self.lanes[lane].pop_front());
        }
        Ok(!self.busy[lane].is_empty())
    }

    /// Completes the jobs of a lane.
    pub fn finish(&mut self, lane: usize) -> Result<Vec<JobResult>, StoreError> {
        let jobs = std::mem::take(&mut self.busy[lane]);
        let mut done = Vec::new();
        let durable = if let Some((sync, began, _)) = self.syncs[lane].take() {
            let finished = self.disk.sync_as_of(began, || sync.run());
            self.store().end_sync(finished)?
        } else if matches!(jobs.first(), Some(Job::Append(_))) {
            self.store().sync()?;
            Some(self.store().last())
        } else {
            None
        };
        if let Some(upto) = durable {
            self.durable_log.on_records(upto);
            done.push(JobResult::Event(Event::LogDurable { upto }));
        }
        for job in jobs {
            match job {
                Job::Append(proposal) => self.unwritten_bytes -= proposal.txn.len(),
                Job::File(effect) => done.extend(self.change_files(effect)?),
                Job::Install(link, zxid, body) => done.push(self.install(link, zxid, &body)?),
                Job::History(job) => self.history(job, &mut done),
                Job::Snapshot(generation, zxid, body) => {
                    if self.publication(generation, zxid) == Publication::Publish {
                        self.publish(zxid, &body)?;
                        done.push(JobResult::Published(entries_of(&body)));
                    }
                }
            }
        }
        Ok(done)
    }

    fn publish(&mut self, zxid: Zxid, body: &[u8]) -> Result<(), StoreError> {
        self.write_snapshot(zxid, body)?;
        self.must_roll = self.syncs.iter().any(Option::is_some);
        if !self.must_roll {
            self.store().roll()?;
        }
        let spared = retention::Exemptions::default();
        // The server only logs a failed purge.
        _ = retention::purge(&self.disk, self.dir(), retention::MIN_RETAINED, spared);
        Ok(())
    }

    fn change_files(&mut self, effect: FileEffect) -> Result<Option<JobResult>, StoreError> {
        let now = self.settings.now;
        let store = self.store();
        match effect {
            FileEffect::PersistEpoch { which, epoch } => {
                let file = match which {
                    EpochKind::Accepted => EpochFile::Accepted,
                    EpochKind::Current => EpochFile::Current,
                };
                store.persist_epoch(file, epoch)?;
                if which == EpochKind::Current {
                    self.durable_log.on_current_epoch(epoch);
                }
                return Ok(Some(JobResult::Event(Event::EpochDurable { which, epoch })));
            }
            FileEffect::BeginRecovery(recovering) => {
                store.begin_recovery(recovering, recovering.cause.name(), now)?;
            }
            FileEffect::RecordProgress {
                commit_mark,
                witnessed,
            } => store.record_progress(commit_mark, witnessed)?,
            FileEffect::Truncate { after } => {
                let date = &self.settings.date;
                let mut replaced = ReplacedFiles::new(&self.disk, self.dir(), Reason::Cut, date)?;
                self.durable_log.on_truncated(after);
                self.store().truncate(after, &mut replaced)?;
                replaced.remove_older(&self.disk, |_| {})?;
                return Ok(Some(JobResult::Event(Event::Truncated { last: after })));
            }
            FileEffect::PersistNextEnsemble { ensemble } => {
                store
                    .change_ensembles(|known| known.proposed = Some(Ensemble::clone(&ensemble)))?;
            }
            FileEffect::ForgetNextEnsemble => {
                store.change_ensembles(|known| known.proposed = None)?;
            }
            FileEffect::Activate { ensemble } => {
                store.change_ensembles(|known| known.activate(&ensemble))?;
                return Ok(Some(JobResult::Activated(ensemble.version)));
            }
        }
        Ok(None)
    }

    fn install(&mut self, link: LinkId, zxid: Zxid, body: &[u8]) -> Result<JobResult, StoreError> {
        let (disk, dir) = (Arc::clone(&self.shared), &self.dir().snapshots);
        let mut writer = SnapshotWriter::create_received(disk, dir, zxid, Compression::Plain)?;
        writer.write(body)?;
        let mut replaced = ReplacedFiles::deleting();
        let publish = || finish_snapshot(writer, zxid);
        let file = self.store().install(zxid, &mut replaced, publish)?;
        let mut loaded = LoadedHistory::default();
        loaded.load_snapshot(&self.disk, &file)?;
        self.durable_log.on_replaced(zxid);
        Ok(JobResult::Installed(link, loaded))
    }

    /// Reads records for a learner. If that fails, the learner gets a snapshot.
    fn history(&self, job: HistoryJob, done: &mut Vec<JobResult>) {
        let HistoryJob {
            link, from, upto, ..
        } = job;
        let (disk, dir) = (&self.shared, self.dir());
        let mut part = |history| done.push(JobResult::Event(Event::HistoryRead { link, history }));
        let mut reader = if self.trusts_log {
            HistoryReader::open(disk, &dir.logs, from, upto, MAX_PAYLOAD)
        } else {
            HistoryReader::open_complete(disk, dir, from, upto, MAX_PAYLOAD, |_| true)
        };
        while let Ok(Some(reader)) = &mut reader
            && let Ok((found, end)) = reader.next_records(200)
        {
            let records = found
                .into_iter()
                .map(|(zxid, payload)| proposal_of(zxid, Bytes::from(payload)));
            let records = records.collect();
            part(History::Records { records, end });
            if end {
                return;
            }
        }
        part(History::Unavailable);
    }
}
