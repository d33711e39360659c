//! A miniature server. Its state is the list of the zxids that it has applied, so any hole shows.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, WallTime, Zxid};
use roo_proto::jute::DecodeError;
use roo_proto::recovery::{Cause, WitnessedZxids};

use super::payload;
use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::disk::simulated::SimDisk;
use crate::error::StoreError;
use crate::file_name::{Compression, SnapshotFile};
use crate::log::writer::LogOptions;
use crate::metadata::epoch_file::EpochFile;
use crate::recovery::{self, Loader, OpenReport, PlanInputs, Settings, StartPlan};
use crate::replaced_files::{Reason, ReplacedFiles};
use crate::snapshot_file::{SnapshotReader, SnapshotWriter, Trailer};
use crate::store::Store;

pub(crate) const ROOT: &str = "/d";
pub(crate) const MAX_PAYLOAD: usize = 1 << 20;
pub(crate) const NOW: WallTime = WallTime(1_800_000_000_000);
pub(crate) const MEMBER: Option<ServerId> = Some(ServerId(1));
pub(crate) const STANDALONE: Option<ServerId> = None;

/// The path of a file in `version-2`.
pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(ROOT).join("version-2").join(name)
}

pub(crate) fn zxids(epoch: u32, counters: RangeInclusive<u32>) -> Vec<Zxid> {
    counters.map(|counter| Zxid::new(epoch, counter)).collect()
}

/// The history of [`Server::with_history`].
pub(crate) fn whole_history() -> Vec<Zxid> {
    [zxids(1, 1..=10), zxids(2, 1..=10)].concat()
}

pub(crate) fn settings(member: Option<ServerId>) -> Settings {
    Settings {
        member,
        log: LogOptions {
            preallocate: 512,
            ..LogOptions::default()
        },
        max_payload: MAX_PAYLOAD,
        max_unapplied_bytes: 1 << 20,
        trust_empty: false,
        now: NOW,
        date: "DATE".into(),
    }
}

#[derive(Default)]
pub(crate) struct ZxidLoader {
    pub(crate) zxids: Vec<Zxid>,
    pub(crate) has_wrong_digest: bool,
    pub(crate) has_no_nodes: bool,
}

impl Loader for ZxidLoader {
    fn load_snapshot(&mut self, disk: &dyn Disk, file: &SnapshotFile) -> Result<Zxid, StoreError> {
        self.zxids = read_snapshot(disk, file)?;
        Ok(file.zxid)
    }

    fn apply(&mut self, zxid: Zxid, _: &[u8]) -> Result<(), DecodeError> {
        self.zxids.push(zxid);
        Ok(())
    }

    fn finish(&mut self) -> bool {
        !self.has_wrong_digest
    }

    fn has_nodes(&self) -> bool {
        !self.has_no_nodes
    }
}

pub(crate) fn read_snapshot(disk: &dyn Disk, file: &SnapshotFile) -> Result<Vec<Zxid>, StoreError> {
    let mut reader = SnapshotReader::open(disk, file)?;
    let mut zxids = Vec::new();
    loop {
        let mut bytes = [0; 8];
        reader.read_exact(&mut bytes)?;
        match i64::from_be_bytes(bytes) {
            -1 => return reader.finish().map(|_| zxids),
            zxid => zxids.push(Zxid(zxid)),
        }
    }
}

/// Writes a snapshot of the whole of `history`, without giving it its name.
pub(crate) fn begin_snapshot(
    disk: &Arc<dyn Disk>,
    history: &[Zxid],
    compression: Compression,
) -> Result<SnapshotWriter, StoreError> {
    let zxid = history.last().copied().unwrap_or_default();
    let mut file = SnapshotWriter::create(Arc::clone(disk), &path(""), zxid, compression)?;
    for zxid in history.iter().chain(&[Zxid(-1)]) {
        file.write(&zxid.0.to_be_bytes())?;
    }
    Ok(file)
}

pub(crate) struct Server {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: DataDir,
    pub(crate) store: Store,
    pub(crate) opened: OpenReport,
    /// The zxids of all logged records, applied or not.
    pub(crate) history: Vec<Zxid>,
}

impl Server {
    /// Starts a server, and panics if that fails.
    pub(crate) fn on(disk: &SimDisk, member: Option<ServerId>) -> Self {
        Self::start(&(Arc::new(disk.clone()) as _), member).unwrap()
    }

    pub(crate) fn start(
        disk: &Arc<dyn Disk>,
        member: Option<ServerId>,
    ) -> Result<Self, StoreError> {
        Self::start_with(disk, settings(member), ZxidLoader::default())
    }

    /// The steps of the real server's start.
    pub(crate) fn start_with(
        disk: &Arc<dyn Disk>,
        settings: Settings,
        applied: ZxidLoader,
    ) -> Result<Self, StoreError> {
        Self::open(disk, settings, applied, false, [ROOT; 2])
    }

    /// The start that `roo recover` performs.
    pub(crate) fn force(
        disk: &Arc<dyn Disk>,
        member: Option<ServerId>,
    ) -> Result<Self, StoreError> {
        Self::open(
            disk,
            settings(member),
            ZxidLoader::default(),
            true,
            [ROOT; 2],
        )
    }

    /// `roots` are `dataDir` and `dataLogDir`.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        settings: Settings,
        mut applied: ZxidLoader,
        is_forced: bool,
        roots: [&str; 2],
    ) -> Result<Self, StoreError> {
        let [root, logs] = roots.map(Path::new);
        let dir = DataDir::open(disk.as_ref(), root, logs, true)?;
        let inputs = PlanInputs {
            member: settings.member,
            random: [1, 2],
            now: settings.now,
            is_forced,
        };
        let plan = StartPlan::read(disk.as_ref(), &dir, inputs)?;
        let (store, opened) = recovery::open(disk, &dir, &settings, plan, &mut applied)?;
        let mut history = applied.zxids;
        history.extend(opened.unapplied.iter().map(|(zxid, _)| *zxid));
        let disk = Arc::clone(disk);
        let server = Self {
            disk,
            dir,
            store,
            opened,
            history,
        };
        if server.opened.snapshot.is_none() {
            server.snapshot(server.opened.applied)?;
        }
        Ok(server)
    }

    /// Writes [`whole_history`] into four logs of five records, with snapshots at 0 and 1.8. It's
    /// committed up to 2.7. Also returns a copy of the disk at 1.7.
    pub(crate) fn with_history(disk: &SimDisk, member: Option<ServerId>) -> (Self, SimDisk) {
        let mut server = Self::on(disk, member);
        let mut old = SimDisk::new();
        for zxid in whole_history() {
            if zxid.counter() == 1 {
                server.adopt(zxid.epoch()).unwrap();
                if member.is_some() {
                    server.activate(zxid.epoch()).unwrap();
                }
            }
            if zxid.counter() % 5 == 1 {
                server.store.roll().unwrap();
            }
            server.write(&[zxid]).unwrap();
            if zxid == Zxid::new(1, 7) {
                old = disk.after_kill();
            }
        }
        server.snapshot(Zxid::new(1, 8)).unwrap();
        let witnessed = WitnessedZxids::from([(ServerId(2), Zxid::new(2, 3))]);
        let store = &mut server.store;
        store.record_progress(Zxid::new(2, 7), witnessed).unwrap();
        store.close().unwrap();
        (server, old)
    }

    pub(crate) fn cause(&self) -> Option<Cause> {
        self.store.health().recovering.map(|it| it.cause)
    }

    pub(crate) fn append(&mut self, zxid: Zxid, body_len: usize) {
        self.store
            .append(zxid, &payload(zxid.0, &vec![0xAB; body_len]));
        self.history.push(zxid);
    }

    /// Appends and syncs.
    pub(crate) fn write(&mut self, zxids: &[Zxid]) -> Result<(), StoreError> {
        for zxid in zxids {
            self.append(*zxid, 300);
        }
        self.store.sync()
    }

    pub(crate) fn adopt(&mut self, epoch: u32) -> Result<(), StoreError> {
        self.store.persist_epoch(EpochFile::Accepted, epoch)?;
        self.store.persist_epoch(EpochFile::Current, epoch)
    }

    pub(crate) fn activate(&mut self, version: u32) -> Result<(), StoreError> {
        let ensemble = Ensemble::parse(&format!("server.1=a:1:2\nversion={version}")).unwrap();
        self.store
            .change_ensembles(|known| known.activate(&ensemble))
    }

    pub(crate) fn snapshot(&self, upto: Zxid) -> Result<SnapshotFile, StoreError> {
        let history = &self.history[..self.history.partition_point(|zxid| *zxid <= upto)];
        begin_snapshot(&self.disk, history, Compression::Plain)?.finish(Trailer::default())
    }

    pub(crate) fn replaced_files(&self, reason: Reason) -> Result<ReplacedFiles, StoreError> {
        ReplacedFiles::new(self.disk.as_ref(), &self.dir, reason, "DATE")
    }

    pub(crate) fn truncate(&mut self, after: Zxid) -> Result<(), StoreError> {
        let mut replaced = self.replaced_files(Reason::Cut)?;
        self.history.retain(|zxid| *zxid <= after);
        self.store.truncate(after, &mut replaced)
    }

    /// Installs a leader's snapshot.
    pub(crate) fn install(&mut self, history: &[Zxid]) -> Result<(), StoreError> {
        let file = begin_snapshot(&self.disk, history, Compression::Plain)?;
        let mut replaced = self.replaced_files(Reason::Replaced)?;
        self.history = history.to_vec();
        let (zxid, publish) = (history[history.len() - 1], || {
            file.finish(Trailer::default())
        });
        self.store.install(zxid, &mut replaced, publish).map(|_| ())
    }
}
