//! Loads the state from a data directory: the newest snapshot that loses nothing, and the log after
//! it. Java: `FileTxnSnapLog.restore`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;
use roo_proto::txn::{self, DIGEST_VERSION};
use roo_state::snapshot::{self, LoadError, Nodes, SavedNode, Source, SourceError};
use roo_state::state::{Rules, State};
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::{REPLACE, StoreError};
use roo_store::file_name::SnapshotFile;
use roo_store::recovery::{self, Replayed};
use roo_store::snapshot_file::{SnapshotReader, Trailer};

use crate::limits;
use crate::metrics::registry::ServerStats;
use crate::stats::in_ms;

/// The settings for loading.
#[derive(Clone, Debug)]
pub struct LoadSettings {
    /// Rules of the state.
    pub rules: Rules,
    /// Seed of the tree's hashes. It must differ at every start, so that clients can't choose paths
    /// with colliding hashes.
    pub hash_seed: u64,
    /// Longest record of a log, bytes.
    pub max_record: usize,
    /// Whether to accept logs without a snapshot (`snapshot.trust.empty`).
    pub trust_empty: bool,
}

/// A state and where it came from.
#[derive(Debug)]
pub struct Loaded {
    pub state: State,
    /// The snapshot it was loaded from, if any.
    pub snapshot: Option<Zxid>,
    /// The log replayed after it.
    pub replayed: Replayed,
    /// Digests that did not match.
    pub mismatches: u64,
    /// Time to load the snapshot and to replay the log, in ms.
    pub took_ms: (u64, u64),
}

impl Loaded {
    /// Adds the loading times to the statistics.
    pub fn account(&self, stats: &ServerStats) {
        let (snapshot_ms, log_ms) = self.took_ms;
        stats.dbinittime.add(snapshot_ms.saturating_add(log_ms));
        stats.startup_snap_load_time.add(snapshot_ms);
        if self.snapshot.is_some() {
            stats.startup_txns_loaded.add(self.replayed.records);
            stats.startup_txns_load_time.add(log_ms);
        }
        let mismatches = &stats.counters.digest_mismatches_count;
        mismatches.store(self.mismatches, Ordering::Relaxed);
    }
}

struct Stream<'r> {
    reader: &'r mut SnapshotReader,
    failed: Option<StoreError>,
}

impl Source for Stream<'_> {
    fn peek(&mut self, least: usize) -> Result<&[u8], SourceError> {
        self.reader.peek(least).map_err(|error| {
            let text = SourceError(error.to_string());
            self.failed = Some(error);
            text
        })
    }

    fn consume(&mut self, count: usize) {
        self.reader.consume(count);
    }
}

/// Reads a snapshot with functions of the state, which don't know the reader's errors.
fn read_with<T>(
    reader: &mut SnapshotReader,
    read: impl FnOnce(&mut Stream<'_>) -> Result<T, LoadError>,
) -> Result<T, StoreError> {
    let mut stream = Stream {
        reader,
        failed: None,
    };
    let result = read(&mut stream);
    let failed = stream.failed.take();
    result.map_err(|error| failed.unwrap_or_else(|| reader.corrupt(error.to_string())))
}

/// The content of a snapshot file.
#[derive(Debug)]
pub struct ReadSnapshot {
    /// The state, with the zxid from the file's name.
    pub state: State,
    /// What follows the state in the file.
    pub trailer: Trailer,
}

impl ReadSnapshot {
    /// Whether the digest in the file matches the tree; `None` if there is no digest, or if it's
    /// for another zxid or algorithm. Apache's server applies transactions while it writes a
    /// snapshot.
    #[must_use]
    pub fn digest_matches(&self) -> Option<bool> {
        let digest = self.trailer.digest?;
        let exact = digest.zxid == self.state.last_zxid() && digest.zxid != Zxid::ZERO;
        (exact && self.state.rules.digest && digest.version == DIGEST_VERSION)
            .then(|| digest.digest == self.state.digest())
    }

    /// The zxid up to which digests of the log cannot be compared.
    #[must_use]
    pub fn comparable_after(&self) -> Zxid {
        let name = self.state.last_zxid();
        self.trailer
            .digest
            .map_or(name, |digest| name.max(digest.zxid))
    }
}

/// Passes the nodes of a snapshot file to `each` until that returns false. Returns whether it has
/// read, and so checked, the whole file.
///
/// # Errors
/// When the file is damaged.
pub fn examine_snapshot(
    disk: &dyn Disk,
    file: &SnapshotFile,
    each: &mut dyn FnMut(&SavedNode<'_>) -> bool,
) -> Result<bool, StoreError> {
    let mut reader = SnapshotReader::open(disk, file)?;
    let mut goes_on = true;
    let mut each = |node: &SavedNode<'_>| {
        goes_on = each(node);
        goes_on
    };
    read_with(&mut reader, |stream| snapshot::examine(stream, &mut each))?;
    if goes_on {
        reader.finish()?;
    }
    Ok(goes_on)
}

/// Reads a snapshot file to its end.
///
/// # Errors
/// When the file is damaged.
pub fn read_snapshot(
    disk: &dyn Disk,
    file: &SnapshotFile,
    settings: &LoadSettings,
) -> Result<ReadSnapshot, StoreError> {
    let mut read = read_state(SnapshotReader::open(disk, file)?, settings)?;
    read.state.set_last_zxid(file.zxid);
    Ok(read)
}

/// Reads a snapshot to its end. The state has no zxid yet.
///
/// # Errors
/// When it's damaged.
pub fn read_state(
    mut reader: SnapshotReader,
    settings: &LoadSettings,
) -> Result<ReadSnapshot, StoreError> {
    let state = read_with(&mut reader, |stream| load_state(stream, settings))?;
    let trailer = reader.finish()?;
    Ok(ReadSnapshot { state, trailer })
}

/// Loads a state on two threads: the other one decodes the nodes, and this one adds them to the tree.
fn load_state(source: &mut dyn Source, settings: &LoadSettings) -> Result<State, LoadError> {
    let (mut decoder, mut builder) =
        snapshot::begin_loading(source, settings.rules.clone(), settings.hash_seed)?;
    let (filled, batches) = mpsc::sync_channel::<Nodes>(limits::DECODED_BATCHES);
    let (used, spare) = mpsc::sync_channel::<Nodes>(limits::DECODED_BATCHES);
    thread::scope(|scope| {
        let decoding = scope.spawn(move || {
            loop {
                let mut nodes = spare.try_recv().unwrap_or_default();
                // Nobody receives the nodes if one before them is invalid.
                if !decoder.next(&mut nodes)? || filled.send(nodes).is_err() {
                    return Ok(());
                }
            }
        });
        for nodes in batches {
            builder.add(&nodes)?;
            // The other thread may not need it any more.
            let _ = used.try_send(nodes);
        }
        match decoding.join() {
            Ok(decoded) => decoded.map(|()| builder.finish()),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

/// The state in a snapshot file, and the zxid up to which its digests cannot be compared.
///
/// # Errors
/// When the file is damaged.
pub fn load_snapshot(
    disk: &dyn Disk,
    file: &SnapshotFile,
    settings: &LoadSettings,
) -> Result<(State, Zxid), StoreError> {
    let read = read_snapshot(disk, file, settings)?;
    if read.digest_matches() == Some(false) {
        let path = file.path.display();
        tracing::warn!(%path, "the snapshot's digest doesn't match its data");
    }
    let comparable_after = read.comparable_after();
    Ok((read.state, comparable_after))
}

/// Loads the state from a directory. An empty directory gives the state of a new server.
///
/// # Errors
/// When acknowledged writes may be missing. The server must not start then.
pub fn load(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    settings: &LoadSettings,
) -> Result<Loaded, StoreError> {
    let found = recovery::snapshots(disk.as_ref(), &dir.snapshots)?;
    for file in &found.unfinished {
        tracing::warn!(path = %file.path.display(), "unfinished snapshot ignored");
    }
    let mut rejected: Vec<(&SnapshotFile, StoreError)> = Vec::new();
    for file in &found.candidates {
        let began = Instant::now();
        match load_snapshot(disk.as_ref(), file, settings) {
            Ok((state, comparable_after)) => {
                let snapshot_ms = in_ms(began.elapsed());
                let loaded = replay(disk, &dir.logs, settings, state, comparable_after)?;
                let last = loaded.replayed.last;
                if let Some((newer, error)) = rejected.into_iter().find(|(r, _)| r.zxid > last) {
                    tracing::error!(
                        "{} cannot be used and the log ends before it, at {last}",
                        newer.path.display()
                    );
                    return Err(error);
                }
                found.refuse_lost_end(last)?;
                settle(disk.as_ref(), dir, Some(file), &loaded)?;
                return Ok(Loaded {
                    snapshot: Some(file.zxid),
                    took_ms: (snapshot_ms, loaded.took_ms.1),
                    ..loaded
                });
            }
            Err(error) if error.is_corrupt() => {
                tracing::warn!(%error, "snapshot rejected, trying an older one");
                rejected.push((file, error));
            }
            Err(error) => return Err(error),
        }
    }
    if let Some((_, error)) = rejected.into_iter().next() {
        return Err(error);
    }
    // Compat: C-231
    // Apache's servers before 3.5 wrote no snapshot at the first start, but a log that begins with
    // the first transaction needs none.
    let first = recovery::first_record(disk.as_ref(), &dir.logs, settings.max_record)?;
    if first.is_some_and(|first| first != Zxid(1)) && !settings.trust_empty {
        let cut = found.unfinished.iter().find(|file| !file.temporary);
        return Err(StoreError::Layout {
            path: dir.snapshots.clone(),
            what: match cut {
                Some(file) => format!(
                    "there is no complete snapshot, but there are log records; {} is cut short",
                    file.path.display()
                ),
                None => "there is no snapshot, but there are log records".into(),
            },
            advice: format!(
                "put the missing snapshot back; if you can't: {REPLACE}; if there never was one, \
                 start once with snapshot.trust.empty=true"
            ),
        });
    }
    let state = State::new(settings.rules.clone(), settings.hash_seed);
    let loaded = replay(disk, &dir.logs, settings, state, Zxid::ZERO)?;
    found.refuse_lost_end(loaded.replayed.last)?;
    settle(disk.as_ref(), dir, None, &loaded)?;
    Ok(loaded)
}

/// Makes the files safe to continue from, and logs what was wrong with them.
fn settle(
    disk: &dyn Disk,
    dir: &DataDir,
    snapshot: Option<&SnapshotFile>,
    loaded: &Loaded,
) -> Result<(), StoreError> {
    let snapshot = snapshot.map(|file| file.path.as_path());
    recovery::settle(disk, &dir.logs, snapshot, &loaded.replayed)?;
    for warning in &loaded.replayed.warnings {
        tracing::warn!("{warning}");
    }
    Ok(())
}

/// Replays the logs in `logs` onto a state. Nothing on disk is changed.
///
/// # Errors
/// When a log cannot be read or is damaged, or a record is missing.
pub fn replay(
    disk: &Arc<dyn Disk>,
    logs: &Path,
    settings: &LoadSettings,
    mut state: State,
    comparable_after: Zxid,
) -> Result<Loaded, StoreError> {
    let began = Instant::now();
    let mut changes = Vec::new();
    let mut mismatches = 0;
    let from = state.last_zxid();
    let mut apply = |zxid: Zxid, payload: &[u8]| {
        let (header, txn, digest) = txn::decode_record(payload).map_err(|e| e.to_string())?;
        changes.clear();
        state.apply(&header, txn, &mut changes);
        if let Some(digest) = digest
            && settings.rules.digest
            && digest.version == DIGEST_VERSION
            && zxid > comparable_after
            && digest.tree_digest.cast_unsigned() != state.digest()
        {
            mismatches += 1;
            if mismatches == 1 {
                tracing::warn!(%zxid, "the log's digest doesn't match the data");
            }
        }
        Ok(())
    };
    let replayed = recovery::replay(disk, logs, from, settings.max_record, &mut apply)?;
    let orphans = state.repair_after_load();
    if !orphans.is_empty() {
        tracing::warn!(
            sessions = orphans.len(),
            "removed the ephemeral nodes of unknown sessions"
        );
    }
    let ms = in_ms(began.elapsed());
    tracing::debug!(records = replayed.records, ms, last = %replayed.last, "log replayed");
    Ok(Loaded {
        state,
        snapshot: None,
        replayed,
        mismatches,
        took_ms: (0, ms),
    })
}

/// Writes the ensemble in force to /zookeeper/config, where clients read it, because a snapshot may
/// not contain it. Java: `ZKDatabase.initConfigInZKDatabase`.
pub fn show_ensemble(state: &mut State, ensemble: &Ensemble) {
    // No client watches the node yet.
    let _ = state.set_config(ensemble);
}
