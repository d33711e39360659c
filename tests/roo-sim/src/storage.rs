//! One server's disk, and the threads that use it. `roo-persistence` starts the server and executes its jobs;
//! this module only lets the slow steps take time.
//!
//! Each thread is a *lane*, which does one piece of work at a time. So snapshots can overtake the log.

mod formats;
mod host;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use roo_base::java_text::file_timestamp;
use roo_persistence::cleanup::PurgePolicy;
use roo_persistence::config::{MemberConfig, PersistenceConfig};
use roo_persistence::start::{
    Environment, LoadedNode, Node, OnDamage, Startup, TreeSummary, open_dir,
};
use roo_persistence::worker::{self, Completion, FatalError, Host, Step, StorageWorker, SyncGroup};
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, WallTime, Zxid};
use roo_proto::knob::Knob;
use roo_replica::durable_log::{DurableLog, Generation, Publication};
use roo_replica::peer_message::proposal_of;
use roo_store::data_dir::VERSION_DIR;
use roo_store::disk::Disk;
use roo_store::disk::simulated::SimDisk;
use roo_store::error::StoreError;
use roo_store::file_name::{Compression, list_snapshots};
use roo_store::history::{CheckedReader, HistoryReader};
use roo_store::log::writer::LogOptions;
use roo_store::repair::rejoin::retire;
use roo_store::snapshot_file::{SnapshotWriter, Trailer};
use roo_store::store::Store;
use roo_zab::Event;
use roo_zab::effect::{HistoryJob, HistoryPurpose};
use roo_zab::event::History;
use roo_zab::message::LinkId;

pub use self::formats::{
    LoadedHistory, entries_of, entry_of, from_tree, reconfig_record, record, snapshot_body, to_tree,
};
pub use self::host::SimHost;
use crate::fact::Entry;
use crate::full_server::snapshots;
use crate::injected_bugs::BugLocation;
use crate::options::Options;
use crate::rng::Rng;

/// `dataDir`.
pub const ROOT: &str = "/d";
/// `dataLogDir`, in seeds that have one.
const LOG_ROOT: &str = "/l";

/// The lane of the storage thread.
pub const WORKER_LANE: usize = 0;
/// The lane that writes snapshots.
pub const SNAPSHOT_LANE: usize = 1;
/// The lane that reads the log for learners.
pub const READ_LANE: usize = 2;
const LANES: usize = READ_LANE + 1;

/// The longest record that can be read.
pub const MAX_PAYLOAD: usize = 1 << 16;

/// How much of the log is read for a learner at a time.
pub const LOG_PART_BYTES: usize = 200;

pub const PURGE: PurgePolicy = PurgePolicy {
    retain: roo_store::purge::MIN_RETAINED,
    is_configured: true,
};

/// A job for the storage worker.
pub type Job = worker::Job<Vec<u8>>;

/// The directory with the snapshots, and with the logs unless they have their own.
pub fn version_dir() -> PathBuf {
    Path::new(ROOT).join(VERSION_DIR)
}

const fn trailer(zxid: Zxid) -> Trailer {
    Trailer {
        digest: None,
        last_zxid: Some(zxid),
    }
}

/// What a server finds on its disk when it starts.
pub struct StartupState {
    pub loaded: LoadedHistory,
    pub node: Node,
}

impl StartupState {
    /// The whole history, applied or not.
    pub fn history(&self) -> Vec<Entry> {
        let unapplied = self.node.opened.unapplied.iter();
        let applied = self.loaded.entries.iter().copied();
        applied
            .chain(unapplied.map(|(_, payload)| entry_of(payload)))
            .collect()
    }

    /// The ensemble that the start has chosen; empty for a standalone server.
    pub fn ensemble(&self) -> Ensemble {
        let member = self.node.config.member.as_ref();
        member.map(|it| it.ensemble.clone()).unwrap_or_default()
    }
}

/// Something that keeps a lane busy.
pub enum Work {
    /// Sync records on the storage thread.
    Sync(SyncGroup),
    Execute(Job),
    /// Open the log for a learner.
    Read(HistoryJob),
    /// Write a snapshot with this zxid and body, and purge old files.
    Snapshot(Generation, Zxid, Vec<u8>),
}

/// A log that is being read for a learner.
pub enum LogRead {
    Checked(CheckedReader),
    /// With the bug of ZOOKEEPER-2418.
    Unchecked(HistoryReader),
}

/// The result of a job.
#[derive(Clone, Debug)]
pub enum JobResult {
    /// An event for the Zab core.
    Event(Event),
    /// [`Storage::read_part`] can be called for this link.
    LogOpened(LinkId),
    /// A leader's snapshot has replaced the history, and must replace the state.
    Installed(LinkId, LoadedHistory),
    /// The ensemble of this version is in force, and that is durable.
    Activated(i64),
    /// A snapshot with these entries has its final name.
    Published(Vec<Entry>),
}

pub struct Storage {
    pub host: SimHost,
    /// `None` while the process is down.
    worker: Option<StorageWorker>,
    /// Whether zeros are written ahead of the records, as in some seeds.
    prefills: bool,
    /// The jobs that wait for the worker.
    pub jobs: VecDeque<Job>,
    /// The work that waits for [`SNAPSHOT_LANE`] and [`READ_LANE`].
    pub queues: [VecDeque<Work>; READ_LANE + 1],
    /// What each lane is doing.
    pub busy: [Option<Work>; LANES],
    /// The log reads that have more parts: where each ends, and its reader if the log could be opened.
    pub reads: BTreeMap<LinkId, (Zxid, Option<LogRead>)>,
    /// Whether the last start found that the log directory had lost its files.
    pub has_lost_logs: bool,
    /// The zxid of the last snapshot that has got its final name.
    pub published: Option<Zxid>,
    /// Whether snapshots don't wait for the log.
    publishes_early: bool,
    /// The bug of ZOOKEEPER-2418: learners get whatever the log has.
    trusts_log: bool,
    /// The state of a new server.
    initial: Vec<u8>,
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
    pub fn new(disk: SimDisk, options: &Options, configured: Arc<Ensemble>) -> Self {
        let initial = (options.clients > 0).then(snapshots::initial_state);
        let storage = Self {
            host: SimHost {
                disk,
                log_root: if options.has_log_dir { LOG_ROOT } else { ROOT },
                is_quorum_serving: false,
                configured,
                configured_next: None,
                now: WallTime(1_800_000_000_000),
                cluster_id: None,
                durable_log: DurableLog::new(Zxid::ZERO, 0),
                is_state_untouched: true,
                installed: None,
                unsent_after: None,
            },
            worker: None,
            prefills: false,
            has_lost_logs: false,
            published: None,
            jobs: VecDeque::new(),
            queues: Default::default(),
            busy: Default::default(),
            reads: BTreeMap::new(),
            publishes_early: options.early_snapshots
                || options.bug == Some(BugLocation::Publication),
            trusts_log: options.bug == Some(BugLocation::Histories),
            initial: initial.unwrap_or_default(),
            unwritten_bytes: 0,
        };
        if options.are_marked_new {
            storage.mark_as_new();
        }
        storage
    }

    /// Creates the file with which an operator confirms that the directory is meant to be empty.
    pub fn mark_as_new(&self) {
        self.host
            .disk
            .replace(&Path::new(ROOT).join("initialize"), Some(&[]));
    }

    /// Moves the data aside if the server `keeps_disk` and that works, or else replaces the disk with an
    /// empty one. Loses the dynamic configuration. The process must be down.
    pub fn wipe(&mut self, keeps_disk: bool) {
        let (dir, date) = (self.host.data_dir(), file_timestamp(self.host.now));
        if !keeps_disk || retire(&self.host.disk, &dir, &date).is_err() {
            self.host.disk = SimDisk::new().with_keys(self.host.disk.keys().cloned());
        }
        Arc::make_mut(&mut self.host.configured).version = 0;
    }

    /// Notes a clean stop in the files, unless the worker is busy. Returns whether that has succeeded.
    pub fn close(&mut self) -> bool {
        let worker = self
            .worker
            .as_mut()
            .filter(|_| self.busy[WORKER_LANE].is_none());
        worker.is_some_and(|it| it.execute(Job::Stop, &mut self.host).is_ok())
    }

    /// Discards everything that ends with the process.
    pub fn stop(&mut self) {
        (self.worker, self.host.cluster_id) = (None, None);
        (self.jobs, self.queues, self.busy, self.reads) = Default::default();
        self.unwritten_bytes = 0;
    }

    /// What a running member's store knows about its history.
    pub fn known_history(&mut self) -> Option<roo_store::repair::salvage::KnownHistory> {
        self.worker.as_mut()?.store().known_history()
    }

    /// The store of a running server, if all its records are durable.
    pub fn idle_store(&mut self) -> Option<&mut Store> {
        let is_idle = self.busy[WORKER_LANE].is_none();
        self.worker
            .as_mut()
            .filter(|_| is_idle)
            .map(|it| it.store())
    }

    /// Whether a server runs, and writes logs and snapshots.
    pub fn keeps_log(&self) -> bool {
        self.worker.as_ref().is_some_and(StorageWorker::keeps_log)
    }

    pub fn has_snapshot(&self) -> bool {
        let files = list_snapshots(&self.host.disk, &version_dir()).unwrap_or_default();
        files.iter().any(|it| !it.temporary)
    }

    /// A copy of this machine as it would be if the process were killed now.
    pub fn after_kill(&self, options: &Options) -> Self {
        let configured = Arc::clone(&self.host.configured);
        let mut copy = Self::new(SimDisk::new(), options, configured);
        (copy.host.disk, copy.host.now) = (self.host.disk.after_kill(), self.host.now);
        copy.host
            .configured_next
            .clone_from(&self.host.configured_next);
        copy
    }

    /// Does what `roo recover --accept-data-loss` does with the files of a stopped server.
    pub fn force(
        &mut self,
        me: ServerId,
        options: &Options,
        rng: &mut Rng,
    ) -> Result<(), StoreError> {
        self.load(me, options, rng, OnDamage::Accept).map(drop)
    }

    fn load(
        &mut self,
        me: ServerId,
        options: &Options,
        rng: &mut Rng,
        on_damage: OnDamage,
    ) -> Result<(LoadedNode, LoadedHistory), StoreError> {
        // A server stops for good if it finds damage too often within an hour.
        self.host.now.0 += 3_600_000;
        let environment = Environment {
            now: self.host.now,
            directory_ids: [rng.next_u64(), rng.next_u64()],
            empty_cluster_id: rng.next_u64(),
            epoch_token: rng.next_u64(),
        };
        let mut loaded = LoadedHistory {
            state: self.initial.clone(),
            compares_digest: options.wrong_trees > 0,
            ..LoadedHistory::default()
        };
        let config = self.config(me, options);
        let dir = open_dir(&config, &self.host.disk)?;
        let mut startup = Startup::new(
            self.shared_disk(),
            &dir,
            config,
            environment,
            on_damage,
            &|_| false,
        )?;
        self.has_lost_logs = startup.lost_logs().is_some();
        if self.has_lost_logs && self.host.is_quorum_serving {
            startup.give_up_logs();
        }
        Ok((startup.load(&mut loaded)?, loaded))
    }

    /// Starts a process on this disk.
    pub fn start(
        &mut self,
        me: ServerId,
        options: &Options,
        rng: &mut Rng,
    ) -> Result<StartupState, StoreError> {
        let (node, loaded) = self.load(me, options, rng, OnDamage::Recover)?;
        let (node, worker) = node.finish(TreeSummary {
            nodes: loaded.entries.len(),
            is_untouched: loaded.entries.is_empty(),
        })?;
        node.create_database(|| {
            self.write_snapshot(Zxid::ZERO, &snapshot_body(Zxid::ZERO, &[], &self.initial))
        })?;
        self.prefills = options.seed.is_multiple_of(3);
        self.worker = Some(worker);
        self.host.cluster_id = Some(Arc::clone(&node.cluster_id));
        self.host.durable_log = node.durable_log();
        Ok(StartupState { loaded, node })
    }

    fn config(&self, me: ServerId, options: &Options) -> PersistenceConfig {
        let member = MemberConfig {
            me,
            ensemble: Ensemble::clone(&self.host.configured),
            next_ensemble: self.host.configured_next.clone(),
            configured: None,
            pending_list: None,
            has_served: false,
            endpoints: self.host.configured.endpoints(),
            reconfig_enabled: options.reconfigurations > 0,
            is_unlisted_observer: options.is_unlisted(me),
            sync_enabled: options.observers_keep_logs,
            read_only_mode: options.read_only_after_ms.is_some(),
        };
        PersistenceConfig {
            data_dir: ROOT.into(),
            data_log_dir: self.host.log_root.into(),
            creates_directories: true,
            creates_database: true,
            trusts_logs_alone: false,
            log: LogOptions {
                preallocate: 512,
                size_limit: options.segment_bytes,
                force_sync: true,
                direct: true,
            },
            purge: Some(PurgePolicy {
                retain: 3,
                is_configured: true,
            }),
            max_record_bytes: MAX_PAYLOAD,
            max_unapplied_bytes: options.max_unapplied_bytes,
            max_batch_records: Knob::new("records per sync", 1000, 8).get(),
            min_free_bytes: 512,
            snapshot_compression: Compression::Plain,
            member: (!options.is_standalone).then_some(member),
        }
    }

    fn shared_disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.host.disk.clone())
    }

    pub fn write_snapshot(&self, zxid: Zxid, body: &[u8]) -> Result<(), StoreError> {
        let (disk, dir) = (self.shared_disk(), self.host.data_dir().snapshots);
        let mut writer = SnapshotWriter::create(disk, &dir, zxid, Compression::Plain)?;
        writer.write(body)?;
        writer.finish(trailer(zxid)).map(drop)
    }

    fn publication(&self, generation: Generation, zxid: Zxid) -> Publication {
        match self.host.durable_log.publication(generation, zxid) {
            Publication::Wait if self.publishes_early => Publication::Publish,
            publication => publication,
        }
    }

    /// Gives an idle lane its next work, and returns that lane; `None` if nothing can begin now.
    pub fn begin(&mut self) -> Result<Option<usize>, FatalError> {
        let next = self.next_of_worker()?.or_else(|| self.next_queued());
        Ok(next.map(|(lane, work)| {
            self.busy[lane] = Some(work);
            lane
        }))
    }

    fn next_of_worker(&mut self) -> Result<Option<(usize, Work)>, FatalError> {
        let (Some(worker), None) = (&mut self.worker, &self.busy[WORKER_LANE]) else {
            return Ok(None);
        };
        Ok(match worker.run(&mut self.jobs, &mut self.host)? {
            Step::Idle => None,
            Step::Sync(batch) => Some((WORKER_LANE, Work::Sync(batch))),
            Step::Execute(job) => Some((WORKER_LANE, Work::Execute(job))),
        })
    }

    fn next_queued(&mut self) -> Option<(usize, Work)> {
        let is_ready = |work: &Work| match work {
            Work::Snapshot(generation, zxid, _) => {
                self.publication(*generation, *zxid) != Publication::Wait
            }
            _ => true,
        };
        let can_begin = |lane: &usize| {
            self.busy[*lane].is_none() && self.queues[*lane].front().is_some_and(is_ready)
        };
        let lane = [SNAPSHOT_LANE, READ_LANE].into_iter().find(can_begin)?;
        Some((lane, self.queues[lane].pop_front()?))
    }

    /// Completes the work of a lane.
    pub fn finish(&mut self, lane: usize) -> Result<Vec<JobResult>, FatalError> {
        let (Some(worker), Some(work), host) =
            (&mut self.worker, self.busy[lane].take(), &mut self.host)
        else {
            return Ok(Vec::new());
        };
        let durable = |upto| JobResult::Event(Event::LogDurable { upto });
        let mut done = Vec::new();
        match work {
            Work::Sync(batch) => {
                worker.sync(host)?;
                if self.prefills && worker.store().log().zeros_ahead() == Some(0) {
                    worker.store().prefill_log(8192)?;
                }
                self.unwritten_bytes -= batch.bytes;
                done.push(durable(batch.last));
            }
            Work::Execute(job) => done.extend(match worker.execute(job, host)? {
                Some(Completion::Event(Event::SnapshotInstalled { link, .. })) => host
                    .installed
                    .take()
                    .map(|loaded| JobResult::Installed(link, loaded)),
                Some(Completion::Event(event)) => Some(JobResult::Event(event)),
                Some(Completion::Activated(ensemble)) => {
                    Some(JobResult::Activated(ensemble.version))
                }
                Some(Completion::Stopped) | None => None,
            }),
            Work::Read(job) => {
                let read = self.open_log(job);
                self.reads.insert(job.link, (job.upto, read));
                done.push(JobResult::LogOpened(job.link));
            }
            Work::Snapshot(generation, zxid, body) => {
                if self.publication(generation, zxid) == Publication::Publish {
                    self.write_snapshot(zxid, &body)?;
                    self.published = Some(zxid);
                    self.jobs.push_back(Job::Roll);
                    self.host.purge();
                    done.push(JobResult::Published(entries_of(&body)));
                }
            }
        }
        Ok(done)
    }

    /// Opens the log for a learner. At the beginning of a synchronisation, all of it is checked first.
    fn open_log(&self, job: HistoryJob) -> Option<LogRead> {
        let HistoryJob { from, upto, .. } = job;
        let (disk, dir) = (&self.shared_disk(), &self.host.data_dir());
        if self.trusts_log {
            let reader = HistoryReader::open(disk, &dir.logs, from, upto, MAX_PAYLOAD);
            return reader.ok()?.map(LogRead::Unchecked);
        }
        if job.purpose == HistoryPurpose::Begin {
            HistoryReader::open_complete(disk, dir, from, upto, MAX_PAYLOAD, |_| true).ok()??;
        }
        let reader = HistoryReader::open_checked(disk, dir, from, upto, MAX_PAYLOAD);
        reader.ok()?.map(LogRead::Checked)
    }

    /// Reads the next records for a learner, unless its job has ended. Also returns where that job ends.
    pub fn read_part(&mut self, link: LinkId) -> Option<(Zxid, History)> {
        let (upto, read) = self.reads.get_mut(&link)?;
        let upto = *upto;
        let part = read.as_mut().and_then(|read| match read {
            LogRead::Checked(it) => it.next_records(LOG_PART_BYTES).ok()?,
            LogRead::Unchecked(it) => it.next_records(LOG_PART_BYTES).ok(),
        });
        if part.as_ref().is_none_or(|(_, end)| *end) {
            self.reads.remove(&link);
        }
        let Some((found, end)) = part else {
            return Some((upto, History::Unavailable));
        };
        let records = found
            .into_iter()
            .map(|(zxid, payload)| proposal_of(zxid, Bytes::from(payload)))
            .collect();
        Some((upto, History::Records { records, end }))
    }
}
