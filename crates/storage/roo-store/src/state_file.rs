//! `version-2/roo.state`: records how far the log was synced and committed, the epochs, and more,
//! so that a start can detect that other files are missing, truncated or outdated. Apache's server
//! ignores it.
//!
//! The file is text in three parts, each with a checksum in its first line:
//!
//! | offset | content | written |
//! |---|---|---|
//! | 0 | the durable mark | in place, after each sync of the log |
//! | 512 | the commit mark, other voters' acknowledged zxids, and a new epoch | in place, with each ping |
//! | 1024 | everything else | by replacing the file |
//!
//! The first two parts are one sector each and aren't synced. A power failure leaves an older
//! version of them, which is safe, because the marks are lower bounds. Only a new epoch is synced
//! there (ADR 0051).

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use roo_proto::ids::{ServerId, WallTime, Zxid};
use roo_proto::recovery::{Cause, Position, Recovering, WitnessedZxids};

use crate::disk::{Disk, DiskFile, OpenMode, SECTOR};
use crate::ensemble_file::Versions;
use crate::epoch_file::Epochs;
use crate::error::{IoContext, REPAIR, StoreError};
use crate::file_name::TEMPORARY_PREFIX;
use crate::health::Health;
use crate::predecessors::Predecessors;
use crate::small_file::{self, CHECKSUM_LEN, put_hex, with_checksum, without_checksum};

/// The name of the file.
pub const NAME: &str = "roo.state";
/// The size limit of the file, in bytes.
const MAX_CONTENT: usize = 64 << 10;
const DURABLE: &[u8] = b"durable=";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredState {
    /// The zxid up to which the log is known to be synced. It's raised only after a sync, and
    /// durably lowered before records are removed. So a history that ends before it has lost
    /// records that may have been acknowledged. With `forceSync=no`, it's never raised.
    pub durable_mark: Zxid,
    /// The zxid up to which the history is known to be committed. It's never raised beyond the
    /// synced records, but may exceed `durable_mark`: with `forceSync=no`, or if a power failure
    /// keeps only one of their two sectors.
    pub commit_mark: Zxid,
    /// The zxids that this server has seen other voters acknowledge. A voter that comes back with
    /// less has lost data. Entries that don't fit into the sector aren't stored.
    pub witnessed: WitnessedZxids,
    /// The file's own [`Disk::file_id`], which a copy doesn't have. It's renewed whenever the file
    /// is replaced.
    pub file_id: String,
    /// The server that wrote the file, and its epochs; `None` for a standalone server. An epoch is
    /// raised here before it's raised in `acceptedEpoch` or `currentEpoch`, so a higher epoch in
    /// those files wasn't written by this server.
    pub member: Option<(ServerId, Epochs)>,
    /// The versions of the ensembles in `roo.ensemble`. On disk, they are never ahead of that file,
    /// so a `roo.ensemble` with lower versions is an old copy.
    pub ensembles: Versions,
    /// The last zxid before each epoch. An entry is saved before the epoch's first record is
    /// written.
    pub predecessors: Predecessors,
    /// The recovery status and recent damage. A recovery is saved here before any part of the
    /// history is moved aside for it.
    pub health: Health,
    /// Whether an operator has ended a recovery with `roo recover`, and no epoch has been adopted
    /// since.
    pub is_forced: bool,
    /// The zxid up to which the tree digests in the log may be wrong: another program, such as
    /// Apache's server, wrote them, or an operator accepted them with `roo recover`.
    pub inherited: Zxid,
    /// An epoch change that is already applied to the other fields, but is stored in the file's
    /// second part instead of its third. Only members have one, and replacing the file clears it.
    amendment: Option<EpochChange>,
}

/// A new epoch of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EpochChange {
    Accepted(u32),
    /// The current epoch, and the last zxid of the history.
    Adopted(u32, Zxid),
}

impl StoredState {
    /// Reads the file in a `version-2`; `None` without it.
    ///
    /// # Errors
    /// If it's damaged or can't be read. While a server writes marks, they can seem damaged.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, StoreError> {
        Self::read_parts(disk, dir, 3)
    }

    /// Whether this state was read from a copy of the file, or was written by a server other than
    /// `member`.
    ///
    /// # Errors
    /// If the file in `dir` can't be examined.
    pub fn is_copy(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        member: Option<ServerId>,
    ) -> Result<bool, StoreError> {
        let path = dir.join(NAME);
        let ids = self.member.map(|(id, _)| id).zip(member);
        Ok(self.file_id != disk.file_id(&path).at("examine", &path)?
            || ids.is_some_and(|(before, now)| before != now))
    }

    /// Reads only the predecessors, which is also reliable while a server runs.
    ///
    /// # Errors
    /// If the file is damaged or can't be read.
    pub fn read_predecessors(disk: &dyn Disk, dir: &Path) -> Result<Predecessors, StoreError> {
        let state = Self::read_parts(disk, dir, 1)?;
        Ok(state.unwrap_or_default().predecessors)
    }

    /// Changes an epoch in memory.
    pub(crate) fn amend(&mut self, change: EpochChange) {
        let Some((_, epochs)) = &mut self.member else {
            return;
        };
        match change {
            EpochChange::Accepted(epoch) => epochs.accepted = epoch,
            EpochChange::Adopted(epoch, last) => {
                epochs.current = epoch;
                // Record the predecessor now, so that the epoch's first write needn't replace the
                // file.
                if last.epoch() < epoch {
                    self.predecessors.forget_after(last);
                    self.predecessors.insert(epoch, last);
                }
            }
        }
        self.amendment = Some(change);
    }

    fn read_parts(disk: &dyn Disk, dir: &Path, count: usize) -> Result<Option<Self>, StoreError> {
        let path = dir.join(NAME);
        let bytes = small_file::read(disk, &path, MAX_CONTENT)?;
        bytes
            .map(|bytes| Self::decode(&bytes, &path, count))
            .transpose()
    }

    /// Decodes the last `count` parts, from the end, because the second part amends the third.
    fn decode(bytes: &[u8], path: &Path, count: usize) -> Result<Self, StoreError> {
        let mut state = Self::default();
        let parts = [2 * SECTOR..bytes.len(), SECTOR..2 * SECTOR, 0..SECTOR];
        for part in parts.into_iter().take(count) {
            let (offset, is_sector) = (part.start as u64, part.start < 2 * SECTOR);
            let text = bytes.get(part).and_then(|part| {
                // Sectors are padded with spaces, and end with a line break.
                let padded = part.strip_suffix(b" \n").filter(|_| is_sector);
                let padded = padded.map(<[u8]>::trim_ascii_end);
                let part = padded.map_or(Some(part), |text| part.get(..=text.len()));
                without_checksum(part?)
            });
            if text.is_none_or(|text| text.lines().any(|line| state.parse(line).is_none())) {
                let what = "the checksum doesn't match the content";
                return Err(StoreError::corrupt(path, offset, what, REPAIR));
            }
        }
        Ok(state)
    }

    /// Applies one `key=value` line; `None` if it's invalid. Unknown keys are ignored, because a
    /// later version may have written them.
    fn parse(&mut self, line: &str) -> Option<()> {
        let (key, value) = line.split_once('=')?;
        let zxid = |text: &str| Some(Zxid(u64::from_str_radix(text, 16).ok()?.cast_signed()));
        let mut fields = value.split(' ');
        let mut field = || fields.next();
        match key {
            "durable" => self.durable_mark = zxid(value)?,
            "committed" => self.commit_mark = zxid(value)?,
            "witnessed" => {
                let voter = ServerId(field()?.parse().ok()?);
                self.witnessed.insert(voter, zxid(field()?)?);
            }
            "accepted" => self.amend(EpochChange::Accepted(value.parse().ok()?)),
            "adopted" => self.amend(EpochChange::Adopted(
                field()?.parse().ok()?,
                zxid(field()?)?,
            )),
            "place" => value.clone_into(&mut self.file_id),
            "member" => {
                let id = ServerId(field()?.parse().ok()?);
                let (accepted, current) = (field()?.parse().ok()?, field()?.parse().ok()?);
                self.member = Some((id, Epochs { accepted, current }));
            }
            "ensemble" => self.ensembles.active = Some(zxid(value)?.0),
            "proposed" => self.ensembles.proposed = Some(zxid(value)?.0),
            "predecessor" => {
                let epoch = field()?.parse().ok()?;
                self.predecessors.insert(epoch, zxid(field()?)?);
            }
            "recovering" => {
                let cause = Cause::from_name(field()?).unwrap_or(Cause::Divergence);
                let (epoch, zxid) = (field()?.parse().ok()?, zxid(field()?)?);
                let highest_known = Position { epoch, zxid };
                self.health.recovering = Some(Recovering {
                    cause,
                    highest_known_position: highest_known,
                });
            }
            "finding" => {
                let (time, what) = value.split_once(' ')?;
                self.health.add(WallTime(time.parse().ok()?), what);
            }
            "forced" => self.is_forced = true,
            "forced_at" => self.health.forced_at = Some(WallTime(value.parse().ok()?)),
            "inherited" => self.inherited = zxid(value)?,
            _ => {}
        }
        Some(())
    }

    fn content(&self) -> Vec<u8> {
        [self.sectors(), self.last_part()].concat()
    }

    /// Encodes the first two parts of the file, one sector each.
    fn sectors(&self) -> Vec<u8> {
        [pad_to_sector(&self.durable_part()), self.progress_part()].concat()
    }

    /// Encodes the durable mark, without padding. It doesn't allocate, because it runs after every
    /// sync.
    fn durable_part(&self) -> [u8; CHECKSUM_LEN + DURABLE.len() + 17] {
        let mut part = [b'\n'; CHECKSUM_LEN + DURABLE.len() + 17];
        let (checksum, text) = part.split_at_mut(CHECKSUM_LEN);
        text[..DURABLE.len()].copy_from_slice(DURABLE);
        let mark = self.durable_mark.0.cast_unsigned();
        put_hex(&mut text[DURABLE.len()..][..16], mark);
        checksum.copy_from_slice(&small_file::checksum_line(text));
        part
    }

    /// Encodes the second part: the commit mark, any epoch change, and as many witnessed zxids as
    /// fit.
    fn progress_part(&self) -> Vec<u8> {
        let mut text = format!("committed={:x}\n", self.commit_mark.0);
        text.extend(self.amendment.map(|change| match change {
            EpochChange::Accepted(epoch) => format!("accepted={epoch}\n"),
            EpochChange::Adopted(epoch, last) => format!("adopted={epoch} {:x}\n", last.0),
        }));
        for (voter, zxid) in &self.witnessed {
            let line = format!("witnessed={} {:x}\n", voter.0, zxid.0);
            if CHECKSUM_LEN + text.len() + line.len() + 2 <= SECTOR {
                text.push_str(&line);
            }
        }
        pad_to_sector(&with_checksum(&text))
    }

    fn last_part(&self) -> Vec<u8> {
        let mut text = format!("place={}\ninherited={:x}\n", self.file_id, self.inherited.0);
        // Writing to a string can't fail.
        let mut line = |line: std::fmt::Arguments<'_>| _ = writeln!(text, "{line}");
        if let Some((id, Epochs { accepted, current })) = self.member {
            line(format_args!("member={} {accepted} {current}", id.0));
        }
        if let Some(version) = self.ensembles.active {
            line(format_args!("ensemble={version:x}"));
        }
        if let Some(version) = self.ensembles.proposed {
            line(format_args!("proposed={version:x}"));
        }
        if let Some(Recovering {
            cause,
            highest_known_position: highest_known,
        }) = self.health.recovering
        {
            let (cause, epoch, zxid) = (cause.name(), highest_known.epoch, highest_known.zxid.0);
            line(format_args!("recovering={cause} {epoch} {zxid:x}"));
        }
        if self.is_forced {
            line(format_args!("forced=true"));
        }
        if let Some(time) = self.health.forced_at {
            line(format_args!("forced_at={}", time.0));
        }
        for finding in &self.health.findings {
            line(format_args!("finding={} {}", finding.time.0, finding.what));
        }
        for (epoch, zxid) in self.predecessors.iter() {
            line(format_args!("predecessor={epoch} {:x}", zxid.0));
        }
        with_checksum(&text)
    }
}

fn pad_to_sector(content: &[u8]) -> Vec<u8> {
    let mut sector = content.to_vec();
    sector.resize(SECTOR - 1, b' ');
    sector.push(b'\n');
    sector
}

/// The open `roo.state`, which can be updated in place or replaced.
pub(crate) struct StateFile {
    path: PathBuf,
    /// `None` until the file has been written, which may fail on a full disk.
    file: Option<Box<dyn DiskFile>>,
    /// Whether the last attempt to replace the file has succeeded.
    is_saved: bool,
    /// Whether a power failure could bring back the previous file.
    has_unsynced_name: bool,
}

impl StateFile {
    pub(crate) fn new(dir: &Path) -> Self {
        let path = dir.join(NAME);
        Self {
            path,
            file: None,
            is_saved: false,
            has_unsynced_name: false,
        }
    }

    pub(crate) const fn exists(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) const fn is_saved(&self) -> bool {
        self.is_saved
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the file is the one that was saved, and has exactly this content.
    pub(crate) fn matches(&self, disk: &dyn Disk, state: &StoredState) -> Result<bool, StoreError> {
        let found = small_file::read(disk, &self.path, MAX_CONTENT)?;
        Ok(found == Some(state.content())
            && disk.file_id(&self.path).at("examine", &self.path)? == state.file_id)
    }

    /// Continues with the existing file, if there is no space for a new one.
    pub(crate) fn reopen(&mut self, disk: &dyn Disk) {
        self.file = disk.open(&self.path, OpenMode::Modify).ok();
    }

    /// Durably replaces the file. After a failure, it has its old or its new content.
    pub(crate) fn save(
        &mut self,
        disk: &dyn Disk,
        state: &mut StoredState,
    ) -> Result<(), StoreError> {
        self.is_saved = false;
        let staged = StagedFile::write(disk, &self.path, state)?;
        *state = self.publish(disk, staged)?;
        sync_name(disk, &self.path)?;
        (self.is_saved, self.has_unsynced_name) = (true, false);
        Ok(())
    }

    /// Durably stores `state`, like [`Self::save`], but waits for only one sync if the change fits
    /// into the first two parts. The old file is then updated in place while the new one is
    /// written, so the rename needn't be durable. The file is still replaced, because the new file
    /// id makes it detectable if somebody overwrites it with an older copy.
    pub(crate) fn update(
        &mut self,
        disk: &dyn Disk,
        state: &mut StoredState,
    ) -> Result<(), StoreError> {
        if !self.can_amend(disk, state) {
            return self.save(disk, state);
        }
        self.write(0, &state.sectors())?;
        let (path, mut staged) = (self.path.clone(), None);
        let mut stage = || StagedFile::write(disk, &path, state).map(|file| staged = Some(file));
        disk.join(&mut || self.sync(disk), &mut stage)?;
        *state = self.publish(disk, staged.expect("both tasks have succeeded"))?;
        Ok(())
    }

    /// Whether the open file is still the one at `path`, and overwriting its first two parts would
    /// make it contain `state`.
    fn can_amend(&self, disk: &dyn Disk, state: &StoredState) -> bool {
        let Ok(Some(found)) = small_file::read(disk, &self.path, MAX_CONTENT) else {
            return false;
        };
        let mut amended = state.sectors();
        amended.extend(found.iter().skip(2 * SECTOR));
        let amended = StoredState::decode(&amended, &self.path, 3);
        self.is_saved
            && amended.is_ok_and(|it| it.content() == state.content())
            && disk.file_id(&self.path).is_ok_and(|id| id == state.file_id)
    }

    /// Renames the staged file to `roo.state`, keeps it open, and returns its content.
    fn publish(&mut self, disk: &dyn Disk, staged: StagedFile) -> Result<StoredState, StoreError> {
        disk.rename(&staged.path, &self.path)
            .at("rename", &staged.path)?;
        (self.file, self.has_unsynced_name) = (Some(staged.file), true);
        Ok(staged.state)
    }

    pub(crate) fn write_durable_mark(&mut self, state: &StoredState) -> Result<(), StoreError> {
        self.write(0, &state.durable_part())
    }

    pub(crate) fn write_progress(&mut self, state: &StoredState) -> Result<(), StoreError> {
        self.write(SECTOR, &state.progress_part())
    }

    /// Makes the marks durable.
    pub(crate) fn sync(&mut self, disk: &dyn Disk) -> Result<(), StoreError> {
        let Some(file) = &mut self.file else {
            return Ok(());
        };
        let mut sync_marks = || file.sync_data().at("sync", &self.path);
        if std::mem::take(&mut self.has_unsynced_name) {
            disk.join(&mut sync_marks, &mut || sync_name(disk, &self.path))
        } else {
            sync_marks()
        }
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) -> Result<(), StoreError> {
        match &mut self.file {
            Some(file) => file.write_at(offset as u64, bytes).at("write", &self.path),
            None => Ok(()),
        }
    }
}

fn sync_name(disk: &dyn Disk, path: &Path) -> Result<(), StoreError> {
    let dir = path.parent().unwrap_or(path);
    disk.sync_dir(dir).at("sync", dir)
}

/// The next `roo.state`, synced under a temporary name.
struct StagedFile {
    path: PathBuf,
    file: Box<dyn DiskFile>,
    state: StoredState,
}

impl StagedFile {
    fn write(disk: &dyn Disk, target: &Path, state: &StoredState) -> Result<Self, StoreError> {
        let path = target.with_file_name(format!("{TEMPORARY_PREFIX}state"));
        let mut file = disk.open(&path, OpenMode::Create).at("write", &path)?;
        let state = StoredState {
            file_id: disk.file_id(&path).at("examine", &path)?,
            amendment: None,
            ..state.clone()
        };
        file.write_at(0, &state.content()).at("write", &path)?;
        file.sync_data().at("sync", &path)?;
        Ok(Self { path, file, state })
    }
}
