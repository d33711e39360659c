//! Rebuilds a damaged log from the records that are intact on any server (ADR 0059).
//!
//! This is only needed if no server has a complete history, so that there can be no leader. Each
//! server then repeats [`Salvage::round`]:
//!
//! 1. It reads its logs, including those that its start has moved aside, and offers their intact
//!    records to the others. To get past a damaged record, it needs another server's copy.
//! 2. It collects the records that its own history has lost in a temporary log.
//! 3. When no server makes progress any more, the one with the best history gives that log its
//!    name, and restarts.
//!
//! That start verifies the log like one that an operator has put back. Nothing else is changed, so
//! a crash at any moment is harmless, and the election's rules apply as usual.
//!
//! A *lineage* lists a history's epochs with a random token for each, which shows whether equal
//! zxids name the same records. A *position* is a server's current epoch and last zxid. The
//! *durable mark* in `roo.state` is the zxid up to which the log is known to be synced.

mod damaged_log;
mod source;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use roo_proto::ids::{ServerId, Zxid};
use roo_proto::recovery::{Cause, Position};

use self::damaged_log::DamagedLog;
pub use self::source::Source;
use self::source::{Progress, Status, query_records, query_status};
use crate::disk::{Disk, OpenMode};
use crate::error::{IoContext, StoreError};
use crate::file_name::{TEMPORARY_PREFIX, list_logs, log_name};
use crate::history::HistoryRecord;
use crate::log::WholeLog;
use crate::log::append_file::AppendFile;
use crate::metadata::predecessors::Predecessors;
use crate::replaced_files::{MAX_DAMAGED_DIRS, damaged_since};

/// What a salvage needs from the server around it.
pub trait Host {
    /// The other members that can be queried.
    fn peers(&self) -> Vec<ServerId>;

    /// Returns a peer's [`Source::answer`]; `None` if there is none.
    fn query(&self, peer: ServerId, query: Vec<u8>) -> Option<Vec<u8>>;

    fn may_lead(&self, server: ServerId) -> bool;

    /// Whether the digest in this record matches if it's applied to the tree of a new server.
    fn follows_empty_tree(&self, record: &HistoryRecord) -> bool;

    /// Whether the round should end early, because the server is stopping or has a leader.
    fn is_cancelled(&self) -> bool;
}

/// What a member knows about its history. A salvage is only valid while this stays the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownHistory {
    pub(crate) me: ServerId,
    pub(crate) logs: PathBuf,
    pub(crate) max_payload: usize,
    pub(crate) revision: u64,
    /// The end of the verified history.
    pub(crate) position: Position,
    pub(crate) highest_known: Position,
    pub(crate) cause: Option<Cause>,
    pub(crate) predecessors: Predecessors,
    /// The tokens of the epochs in the lineage.
    pub(crate) tokens: BTreeMap<u32, u64>,
    pub(crate) damaged_since: Option<String>,
}

impl KnownHistory {
    /// The zxid that follows `zxid` in this history, if the history goes on and that is known.
    fn successor(&self, zxid: Zxid) -> Option<Zxid> {
        self.predecessors.successor(zxid, self.highest_known.epoch)
    }

    fn has_lost_records(&self) -> bool {
        self.cause == Some(Cause::Damage) && self.highest_known.zxid > self.position.zxid
    }

    /// The position that a start has if the log ends with `last`.
    fn position_at(&self, last: Zxid) -> Position {
        if last == self.highest_known.zxid {
            self.highest_known
        } else {
            Position::of(last)
        }
    }
}

/// One server's part in a salvage.
pub struct Salvage {
    disk: Arc<dyn Disk>,
    history: KnownHistory,
    source: Arc<Source>,
    status: Status,
    /// `None` until some server needs records.
    logs: Option<Vec<DamagedLog>>,
    may_rebuild: bool,
    rebuilt: Option<RebuiltLog>,
}

/// The records after the verified history, in a temporary file.
struct RebuiltLog {
    file: AppendFile,
    encoder: WholeLog,
    first: Zxid,
    last: Zxid,
}

impl Salvage {
    /// Begins a salvage, which offers its records through `source` until it's dropped.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, history: KnownHistory, source: Arc<Source>) -> Self {
        let mut status = Status {
            tokens: history.tokens.clone(),
            ..Status::default()
        };
        if !history.cause.is_some_and(Cause::needs_snapshot) {
            status.position = history.position;
        }
        if history.has_lost_records() {
            status.wanted = history.highest_known;
        }
        source.set_status(&status);
        Self {
            disk,
            may_rebuild: history.has_lost_records(),
            history,
            source,
            status,
            logs: None,
            rebuilt: None,
        }
    }

    /// Whether the history is still the one with which the salvage began.
    #[must_use]
    pub fn is_current(&self, history: Option<&KnownHistory>) -> bool {
        history == Some(&self.history)
    }

    /// Gets as far as the records that are on offer allow. Returns whether the caller should call
    /// [`Self::install`].
    ///
    /// # Errors
    /// If the disk fails. Later rounds still help the other servers.
    pub fn round(&mut self, host: &dyn Host) -> Result<bool, StoreError> {
        let with_status = |peer| Some((peer, query_status(host, peer)?));
        let mut servers: BTreeMap<_, _> =
            host.peers().into_iter().filter_map(with_status).collect();
        let peers = servers.clone();
        let me = self.history.me;
        servers.insert(me, self.status.clone());
        let candidates = || servers.iter().filter(|(id, _)| host.may_lead(**id));
        let best = candidates().map(|(_, it)| it.position).max();
        if peers.is_empty() || candidates().all(|(_, it)| Some(it.wanted) <= best) {
            return Ok(false);
        }
        let progress: Progress = servers.iter().map(|(id, it)| (*id, it.progress)).collect();
        if self.status.exhausted_at != progress {
            let result = self.advance(host, peers);
            match result {
                Ok(true) => self.status.exhausted_at = progress,
                Ok(false) => {}
                Err(_) => self.abandon_rebuilt_log(),
            }
            self.source.set_status(&self.status);
            return result.map(|_| false);
        }
        // After a power failure, the durable marks may understate what was acknowledged. So the
        // first log that reaches them isn't good enough: wait for the longest.
        let is_finished = servers.values().all(|it| it.is_exhausted(me, &progress));
        let winner = candidates().map(|(id, it)| (it.rebuilt, *id)).max();
        Ok(is_finished && winner.is_some_and(|(rebuilt, id)| id == me && Some(rebuilt) > best))
    }

    /// Adds the rebuilt log to the directory, and returns its last zxid; `None` if the history has
    /// changed. Otherwise, even after an error, the server must restart without using its store.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn install(mut self, history: Option<&KnownHistory>) -> Result<Option<Zxid>, StoreError> {
        let (is_current, temporary) = (self.is_current(history), self.temporary_path());
        let Some(log) = self.rebuilt.take_if(|_| is_current) else {
            return Ok(None);
        };
        let dir = &self.history.logs;
        let path = dir.join(log_name(log.first));
        self.disk
            .rename(&temporary, &path)
            .at("rename", &temporary)?;
        self.disk.sync_dir(dir).at("sync", dir)?;
        Ok(Some(log.last))
    }

    /// Reads and rebuilds as much as possible. Returns whether all queries were answered.
    fn advance(
        &mut self,
        host: &dyn Host,
        peers: BTreeMap<ServerId, Status>,
    ) -> Result<bool, StoreError> {
        if self.logs.is_none() {
            // If opening the logs fails, the empty list keeps later rounds from trying again.
            self.logs = Some(Vec::new());
            self.logs = Some(self.open_logs()?);
        }
        let mut finder = Finder {
            disk: Arc::clone(&self.disk),
            source: Arc::clone(&self.source),
            max_payload: self.history.max_payload,
            tokens: self.history.tokens.clone(),
            host,
            peers,
            has_all_answers: true,
        };
        for log in self.logs.iter_mut().flatten() {
            while !host.is_cancelled() {
                let disk = self.disk.as_ref();
                if let Some(run) = log.read_run(disk, &self.history) {
                    self.source.offer(run);
                } else if !log.skip_damage(disk, &self.history, |zxid| finder.find(zxid)) {
                    break;
                }
                self.status.progress += 1;
            }
        }
        if self.may_rebuild && host.may_lead(self.history.me) {
            self.rebuild(&mut finder)?;
        }
        Ok(finder.has_all_answers && !host.is_cancelled())
    }

    fn open_logs(&mut self) -> Result<Vec<DamagedLog>, StoreError> {
        let (disk, history) = (self.disk.as_ref(), &self.history);
        if history.cause == Some(Cause::Divergence) {
            return Ok(Vec::new());
        }
        let since = history.damaged_since.as_deref();
        let dirs = since.map(|date| damaged_since(disk, &history.logs, date));
        let dirs = dirs.unwrap_or_default();
        // A start only keeps `MAX_DAMAGED_DIRS` directories of damaged files. Stop rebuilding at
        // that limit, or one more damaged log would displace the original files.
        self.may_rebuild &= dirs.len() < MAX_DAMAGED_DIRS.get();
        let mut logs = Vec::new();
        for dir in [&history.logs].into_iter().chain(&dirs) {
            let mut files = list_logs(disk, dir)?.into_iter().peekable();
            while let Some(file) = files.next() {
                let next_log = files.peek().map(|next| next.zxid);
                logs.extend(DamagedLog::open(disk, file, next_log, history.max_payload));
            }
        }
        Ok(logs)
    }

    fn rebuild(&mut self, finder: &mut Finder<'_>) -> Result<(), StoreError> {
        let (history, path) = (&self.history, self.temporary_path());
        let end = history.highest_known.zxid.max(self.source.last());
        let successor = |zxid| history.successor(zxid).filter(|next| *next <= end);
        let mut last = self
            .rebuilt
            .as_ref()
            .map_or(history.position.zxid, |log| log.last);
        while let Some(next) = successor(last)
            && !finder.host.is_cancelled()
        {
            let records = finder.find(next);
            // A start replaces a lost first snapshot with an empty tree. Check by the first
            // record's digest that the history really began with one.
            let fits = |first| last > Zxid::ZERO || finder.host.follows_empty_tree(first);
            if !records.first().is_some_and(fits) {
                break;
            }
            let log = match &mut self.rebuilt {
                Some(log) => log,
                none => {
                    let disk = self.disk.as_ref();
                    let file = AppendFile::create(disk, &path, OpenMode::Create, 0, &[]);
                    none.insert(RebuiltLog {
                        file: file.at("create", &path)?,
                        encoder: WholeLog::begin(disk, next).at("encrypt", &path)?,
                        first: next,
                        last,
                    })
                }
            };
            for (zxid, payload) in records {
                // The peer's log may go on with records that a later leader has truncated.
                if successor(last) != Some(zxid) {
                    break;
                }
                log.encoder.push(&payload).at("encrypt", &path)?;
                last = zxid;
            }
            let bytes = log.encoder.take().at("encrypt", &path)?;
            log.file.append(&bytes).at("write", &path)?;
            log.last = last;
        }
        if let Some(log) = &mut self.rebuilt {
            log.file.sync_data().at("sync", &path)?;
            self.status.rebuilt = history.position_at(last);
        }
        Ok(())
    }

    fn temporary_path(&self) -> PathBuf {
        self.history.logs.join(format!("{TEMPORARY_PREFIX}salvage"))
    }

    fn abandon_rebuilt_log(&mut self) {
        self.may_rebuild = false;
        self.status.rebuilt = Position::default();
        if self.rebuilt.take().is_some() {
            // If this fails, the next start removes the file.
            let _ = self.disk.remove(&self.temporary_path());
        }
    }
}

impl Drop for Salvage {
    fn drop(&mut self) {
        self.abandon_rebuilt_log();
        self.source.clear();
    }
}

/// Looks for intact records, on this server and then on its peers.
struct Finder<'a> {
    disk: Arc<dyn Disk>,
    source: Arc<Source>,
    max_payload: usize,
    tokens: BTreeMap<u32, u64>,
    host: &'a dyn Host,
    peers: BTreeMap<ServerId, Status>,
    has_all_answers: bool,
}

impl Finder<'_> {
    /// Returns the record `zxid` and some that follow it; none if no server offers it.
    fn find(&mut self, zxid: Zxid) -> Vec<HistoryRecord> {
        let mut records = self.source.read(self.disk.as_ref(), zxid);
        let token = self.tokens.get(&zxid.epoch());
        let mut peers = self
            .peers
            .iter()
            .filter(|(_, it)| it.may_offer(zxid.epoch(), token));
        while records.is_empty()
            && let Some((peer, _)) = peers.next()
        {
            match self.fetch(*peer, zxid) {
                Some(fetched) => records = fetched,
                None => self.has_all_answers = false,
            }
        }
        records
    }

    /// Returns a peer's records from `zxid` on, unless they belong to another history; `None` if
    /// the peer doesn't answer.
    fn fetch(&self, peer: ServerId, zxid: Zxid) -> Option<Vec<HistoryRecord>> {
        let query = |zxid| query_records(self.host, peer, zxid, self.max_payload);
        let mut records = query(zxid)?;
        if records.is_empty() {
            return Some(records);
        }
        // Not every epoch has a token. Zxids repeat after a restore, but records don't: they
        // contain the time, a session and the digest of the tree.
        for neighbour in self.source.neighbours(zxid) {
            let own = self.source.read(self.disk.as_ref(), neighbour);
            if own
                .iter()
                .zip(query(neighbour)?)
                .any(|(own, other)| *own != other)
            {
                return Some(Vec::new());
            }
            records.retain(|record| neighbour <= zxid || record.0 < neighbour);
        }
        Some(records)
    }
}

#[cfg(test)]
mod tests;
