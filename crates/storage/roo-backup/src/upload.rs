//! Saves a server's committed changes, round by round.
//!
//! Any number of servers may do this at the same time. Usually one works, because the others see
//! that the backup goes on: each waits for its turn, which comes later the later it is in the list of
//! servers. Nothing depends on it: segments may overlap, and every object is correct by itself (ADR
//! 0029).
//!
//! A round can fail or end at any point. The next one looks at what is there.

mod log;

use std::path::PathBuf;
use std::sync::Arc;

use roo_proto::ids::{ServerId, Time, WallTime, Zxid};
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::{SnapshotFile, list_snapshots};
use roo_store::snapshot_file::looks_whole;
use thiserror::Error;
use tokio::task::{JoinHandle, spawn_blocking};

use self::log::{Changes, LogSource};
use crate::error::BackupError;
use crate::object::{Segment, Snapshot, show_time};
use crate::retention::Retention;
use crate::store::{SourceFile, Store};

/// How long a server waits for each one before it in the list, in ms. The server whose turn it is
/// looks as often whether another one works, too.
pub const TAKEOVER_MS: u64 = 15_000;
/// How often a server with nothing to save looks whether the backup is still there, in ms.
const IDLE_LOOK_MS: u64 = 600_000;
/// A segment has about this many bytes at most, unless a single transaction is larger.
const SEGMENT_BYTES: usize = 8 << 20;

/// The server's situation at the beginning of a round.
#[derive(Clone, Copy, Debug)]
pub struct RoundContext {
    /// The monotonic time.
    pub now: Time,
    pub wall: WallTime,
    /// The number of the server's history.
    pub history: u64,
    /// All transactions up to this one are committed and durable on this server.
    pub committed: Zxid,
    /// Whether the server has every committed transaction: it leads, or is alone.
    pub decides: bool,
    /// The number of servers whose turn comes first.
    pub rank: u64,
    /// The number of servers in the ensemble.
    pub members: u64,
}

impl RoundContext {
    /// How long a server that lacks old logs waits for another one to save them, in ms: until the
    /// last one has had its turn.
    const fn gap_ms(&self) -> u64 {
        self.members.saturating_add(2).saturating_mul(TAKEOVER_MS)
    }
}

/// The number of turns before that of the server `me`, which follows `leader` or leads itself.
/// Learners take turns in the order of their ids. The leader is last, because it has the most to do.
pub fn rank(
    members: impl Iterator<Item = ServerId>,
    me: ServerId,
    leader: Option<ServerId>,
) -> u64 {
    let is_earlier = |id: &ServerId| leader.is_none_or(|leader| *id < me && *id != leader);
    members.filter(is_earlier).count() as u64
}

/// The result of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Everything up to this zxid is saved, as far as this server knows.
    pub saved: Zxid,
    /// The time of the newest saved snapshot.
    pub snapshot: Option<WallTime>,
    /// The length of the segment that was uploaded, in bytes; 0 if none was. Another one may follow
    /// at once.
    pub uploaded: u64,
}

#[derive(Debug, Error)]
pub enum UploadError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The backup is from another future of this history.
    #[error(
        "{url} has changes that this server doesn't have, up to {last} from {time}. Somebody has \
         probably put back an old copy of its data, so nothing more is saved: set backup.url to \
         another place"
    )]
    Divergence {
        /// The backup.
        url: String,
        /// The last of these changes.
        last: Zxid,
        /// When that was made.
        time: String,
    },
}

impl From<StoreError> for UploadError {
    fn from(error: StoreError) -> Self {
        Self::Backup(error.into())
    }
}

/// What this server knows about the backup of its history.
#[derive(Debug)]
struct UploadState {
    history: u64,
    snapshots: Vec<Snapshot>,
    /// Where the newest chain ends; `None` without a snapshot.
    end: Option<Zxid>,
    /// There are no transactions between the end and this zxid.
    saved: Zxid,
    /// The last segment in the listing from which the end was taken. Nothing is uploaded before
    /// this server's log has been compared with it.
    unchecked: Option<Segment>,
    /// The log doesn't have all transactions after this end, as this server found at that time. If no
    /// other server has them, a snapshot must continue the backup.
    gap: Option<(Zxid, Time)>,
    /// This server has uploaded the end, so it goes on.
    is_own: bool,
    /// From when on the server has been waiting for its turn.
    waits_since: Time,
    looked: Time,
    /// Since when this server has lacked saved changes although it decides.
    lacks_since: Option<Time>,
    /// A snapshot with all changes up to this zxid is due.
    due: Option<Zxid>,
    /// When this server last saved a snapshot.
    refreshed: Option<Time>,
}

/// The backup has changes that this server's history doesn't have.
#[derive(Clone, Copy, Debug)]
struct Divergence {
    history: u64,
    /// The last of these changes, and its time.
    last: Zxid,
    time: WallTime,
}

type SnapshotUpload = JoinHandle<Result<Snapshot, BackupError>>;

/// Saves the changes in one data directory.
pub struct Uploader {
    store: Store,
    disk: Arc<dyn Disk>,
    snapshots: PathBuf,
    log: LogSource,
    retention: Retention,
    known: Option<UploadState>,
    /// Once this is known, nothing more is uploaded: the server's own zxids soon pass those in the
    /// backup, and then the difference is hard to see.
    divergence: Option<Divergence>,
    /// Large snapshots are uploaded beside the segments, which don't wait for them.
    upload: Option<SnapshotUpload>,
}

impl Uploader {
    /// `max_record` is the longest record in bytes.
    #[must_use]
    pub fn new(
        store: Store,
        disk: Arc<dyn Disk>,
        dir: &DataDir,
        retention: Retention,
        max_record: usize,
    ) -> Self {
        Self {
            store,
            log: LogSource::new(Arc::clone(&disk), dir, max_record),
            disk,
            snapshots: dir.snapshots.clone(),
            retention,
            known: None,
            divergence: None,
            upload: None,
        }
    }

    /// Saves the next segment, if one is missing and it's this server's turn.
    ///
    /// # Errors
    /// If the storage or the disk fails; call this again later. If the backup is from another
    /// future, every later call fails, too.
    pub async fn round(&mut self, at: &RoundContext) -> Result<Progress, UploadError> {
        if let Some(other) = self.divergence.filter(|it| it.history == at.history) {
            return Err(self.show(other));
        }
        self.store.require_directory().await?;
        let known = self.known.take().filter(|it| it.history == at.history);
        let mut known = match known {
            Some(known) => known,
            None => self.begin(at).await?,
        };
        let worked = self.work(&mut known, at).await;
        let (saved, snapshot) = (known.saved, known.snapshots.last().map(|it| it.time));
        if self.divergence.is_none() {
            self.known = Some(known);
        }
        worked.map(|uploaded| Progress {
            saved,
            snapshot,
            uploaded,
        })
    }

    /// The server should write a snapshot with all changes up to this zxid, even if the last round
    /// failed.
    #[must_use]
    pub fn wants_snapshot(&self) -> Option<Zxid> {
        let known = self.known.as_ref().filter(|_| self.upload.is_none());
        known.and_then(|known| known.due)
    }

    /// Finds out what is saved already.
    async fn begin(&mut self, at: &RoundContext) -> Result<UploadState, UploadError> {
        self.upload = None;
        self.divergence = None;
        let found = self.store.end_of(at.history).await?;
        let end = found.end();
        Ok(UploadState {
            history: at.history,
            snapshots: found.snapshots,
            end,
            saved: end.unwrap_or_default(),
            unchecked: last_segment(found.segments),
            gap: None,
            is_own: false,
            waits_since: at.now,
            looked: at.now,
            lacks_since: None,
            due: None,
            refreshed: None,
        })
    }

    /// Stops the backup.
    fn refuse(&mut self, history: u64, last: Zxid, time: WallTime) -> UploadError {
        if let Some(upload) = self.upload.take() {
            upload.abort();
        }
        let other = Divergence {
            history,
            last,
            time,
        };
        self.divergence = Some(other);
        self.show(other)
    }

    fn show(&self, other: Divergence) -> UploadError {
        UploadError::Divergence {
            url: self.store.url().to_owned(),
            last: other.last,
            time: show_time(other.time),
        }
    }

    /// Returns the length of the uploaded segment.
    async fn work(
        &mut self,
        known: &mut UploadState,
        at: &RoundContext,
    ) -> Result<u64, UploadError> {
        self.require_saved_changes(known, at)?;
        self.finish_snapshot(known, at).await?;
        if known.end.is_some() && known.saved >= at.committed {
            known.waits_since = at.now;
            if at.now.millis_since(known.looked) >= IDLE_LOOK_MS {
                self.look(known, at).await?;
            }
            if known.due.is_none() {
                return Ok(0);
            }
        }
        if !self.is_on(known, at).await? || !self.has_end(known, at)? {
            return Ok(0);
        }
        self.begin_snapshot(known, at)?;
        while let Some(end) = known.end
            && known.saved < at.committed
            && known.gap.is_none_or(|(gap, _)| gap != end)
        {
            match self.log.read(end, at.committed, SEGMENT_BYTES)? {
                Some(changes) => return self.save(known, end, changes, at).await,
                None => {
                    known.gap = Some((end, at.now));
                    self.begin_snapshot(known, at)?;
                }
            }
        }
        Ok(0)
    }

    /// A server that decides has all committed changes. A new leader may need a moment for that.
    fn require_saved_changes(
        &mut self,
        known: &mut UploadState,
        at: &RoundContext,
    ) -> Result<(), UploadError> {
        if !at.decides || known.saved <= at.committed {
            known.lacks_since = None;
            return Ok(());
        }
        let since = *known.lacks_since.get_or_insert(at.now);
        if at.now.millis_since(since) < TAKEOVER_MS {
            return Ok(());
        }
        let segment = known.unchecked.as_ref().map(|segment| segment.latest);
        let time = segment.or(known.snapshots.last().map(|snapshot| snapshot.time));
        Err(self.refuse(known.history, known.saved, time.unwrap_or_default()))
    }

    /// Whether this server's log has the end of the backup, so that it may continue it.
    fn has_end(&mut self, known: &mut UploadState, at: &RoundContext) -> Result<bool, UploadError> {
        let Some(last) = &known.unchecked else {
            return Ok(true);
        };
        if last.last > at.committed {
            return Ok(false);
        }
        if self.log.contradicts(last, 4 * SEGMENT_BYTES)? {
            return Err(self.refuse(known.history, last.last, last.latest));
        }
        known.unchecked = None;
        Ok(true)
    }

    /// Whether it's this server's turn.
    async fn is_on(&self, known: &mut UploadState, at: &RoundContext) -> Result<bool, UploadError> {
        let delay_ms = at.rank.saturating_mul(TAKEOVER_MS);
        if !known.is_own && at.now.0 < known.waits_since.0.saturating_add(delay_ms) {
            return Ok(false);
        }
        if known.is_own && at.now.millis_since(known.looked) < TAKEOVER_MS {
            return Ok(true);
        }
        let others_work = self.look(known, at).await?;
        Ok(!others_work)
    }

    /// Looks how far the backup leads now. Returns whether another server has continued it.
    async fn look(&self, known: &mut UploadState, at: &RoundContext) -> Result<bool, UploadError> {
        known.looked = at.now;
        let found = self.store.end_of(known.history).await?;
        let (before, end) = (known.end, found.end());
        known.snapshots = found.snapshots;
        if end == before {
            return Ok(false);
        }
        known.end = end;
        known.unchecked = last_segment(found.segments);
        if end < before {
            // Objects have disappeared, so their changes must be saved again.
            known.saved = end.unwrap_or_default();
            return Ok(false);
        }
        known.saved = end.unwrap_or_default().max(known.saved);
        known.is_own = false;
        known.waits_since = Time(at.now.0.saturating_add(TAKEOVER_MS));
        known.due = None;
        Ok(true)
    }

    /// Uploads a segment, and returns its length.
    async fn save(
        &mut self,
        known: &mut UploadState,
        after: Zxid,
        changes: Changes,
        at: &RoundContext,
    ) -> Result<u64, UploadError> {
        let Some(log) = changes.log else {
            // A new epoch began without a transaction.
            known.saved = at.committed;
            return Ok(0);
        };
        let (last, content) = (changes.last, log.into_content());
        let segment = Segment::of(&content, after, last, (changes.earliest, changes.latest));
        let put = self.store.put_segment(known.history, &segment, content);
        put.await?;
        known.end = Some(last);
        known.saved = last;
        known.is_own = true;
        Ok(segment.len)
    }

    /// Begins to upload a snapshot if one is due and the server has written it.
    fn begin_snapshot(
        &mut self,
        known: &mut UploadState,
        at: &RoundContext,
    ) -> Result<(), UploadError> {
        if self.upload.is_some() {
            return Ok(());
        }
        let Some(due) = self.due(known, at) else {
            return Ok(());
        };
        known.due = Some(due);
        let Some(file) = self.newest_snapshot(at.committed)? else {
            return Ok(());
        };
        if file.zxid < due {
            return Ok(());
        }
        let time = self.time_of(file.zxid, at)?;
        let (store, history) = (self.store.clone(), known.history);
        let source = SourceFile::open(self.disk.as_ref(), &file.path)?;
        self.upload = Some(tokio::spawn(async move {
            // On a thread of its own, so that the server can stop meanwhile.
            let read = spawn_blocking(move || {
                (source.describe(file.zxid, time, file.compression), source)
            });
            let (snapshot, source) = read.await?;
            let snapshot = snapshot?;
            store.put_snapshot(history, &snapshot, source).await?;
            Ok(snapshot)
        }));
        Ok(())
    }

    /// From when on the data was as in the snapshot of this zxid.
    fn time_of(&mut self, zxid: Zxid, at: &RoundContext) -> Result<WallTime, StoreError> {
        if let Some(time) = self.log.time_of(zxid)? {
            return Ok(time);
        }
        // A restored or new ensemble begins with a snapshot whose changes aren't in its log. The
        // data was like that at least right before the next change.
        let next = self.log.read(zxid, at.committed, 1)?;
        let next = next.map(|changes| changes.earliest);
        Ok(next.map_or(at.wall, |time| time.min(at.wall)))
    }

    /// The least zxid of the snapshot that is due, if one is.
    fn due(&self, known: &UploadState, at: &RoundContext) -> Option<Zxid> {
        let Some((end, newest)) = known.end.zip(known.snapshots.last()) else {
            return Some(Zxid::ZERO);
        };
        let is_alone = at.decides && at.rank == 0;
        if let Some((gap, since)) = known.gap
            && gap == end
            && (is_alone || at.now.millis_since(since) >= at.gap_ms())
        {
            return Some(end.next());
        }
        if known.due.is_some() {
            return known.due;
        }
        // A time in the future is wrong.
        let age = at.wall.0.abs_diff(newest.time.0);
        let interval = self.retention.snapshot_interval_ms().unsigned_abs();
        // The leader's clock has set that time, and this server's may differ from it for long.
        let is_early = |saved| at.now.millis_since(saved) < interval;
        let is_old = age >= interval && !known.refreshed.is_some_and(is_early);
        (is_old && newest.zxid < at.committed).then_some(at.committed)
    }

    /// The newest complete snapshot in the data directory.
    fn newest_snapshot(&self, committed: Zxid) -> Result<Option<SnapshotFile>, StoreError> {
        for file in list_snapshots(self.disk.as_ref(), &self.snapshots)? {
            if file.zxid <= committed && !file.temporary && looks_whole(self.disk.as_ref(), &file)?
            {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    /// If a snapshot has been uploaded, deletes what is no longer needed.
    async fn finish_snapshot(
        &mut self,
        known: &mut UploadState,
        at: &RoundContext,
    ) -> Result<(), UploadError> {
        let Some(upload) = self.upload.take_if(|upload| upload.is_finished()) else {
            return Ok(());
        };
        // It can only fail with a panic, or if the runtime ends.
        let Ok(snapshot) = upload.await else {
            return Ok(());
        };
        let snapshot = snapshot?;
        known.due = None;
        known.refreshed = Some(at.now);
        if known.end.is_none_or(|end| end < snapshot.zxid) {
            known.end = Some(snapshot.zxid);
            known.saved = known.saved.max(snapshot.zxid);
        }
        known.snapshots.push(snapshot);
        known.snapshots.sort_by_key(|it| (it.zxid, it.digest));
        let expired = self.retention.expired(&known.snapshots);
        let delete = self
            .store
            .delete(known.history, &expired.snapshots, expired.logs_upto);
        delete.await?;
        known.snapshots.retain(|it| !expired.snapshots.contains(it));
        Ok(())
    }
}

/// The segment that leads furthest.
fn last_segment(segments: Vec<Segment>) -> Option<Segment> {
    segments.into_iter().max_by_key(|segment| segment.last)
}

#[cfg(test)]
mod tests;
