//! Reads the intact records of a log that may be damaged.
//!
//! It never searches for the next record, and never trusts the length in a damaged one: a znode's
//! data can imitate records, checksums included. Instead, the length of an intact copy of the
//! damaged record says where the next one begins.

use std::sync::Arc;

use roo_proto::ids::Zxid;
use roo_proto::knob::Knob;

use super::KnownHistory;
use crate::disk::{Disk, DiskFile, OpenMode, read_full_at};
use crate::encryption::{self, Content, FileCipher};
use crate::file_name::LogFile;
use crate::history::HistoryRecord;
use crate::log::FILE_HEADER_LEN;
use crate::log::record::{Frame, RECORD_HEADER_LEN, RECORD_OVERHEAD, payload_zxid, unframe};

/// A run ends with the record that makes it this long.
const RUN_BYTES: Knob = Knob::new("salvage run", 256 << 10, 100);

/// A log, and how far it has been read.
pub(super) struct DamagedLog {
    format: Arc<LogFormat>,
    /// The first zxid of the next log.
    next_log: Option<Zxid>,
    /// Always the beginning of a record, or a place after the last one.
    offset: u64,
    /// The record before `offset`.
    last: Option<Zxid>,
    is_after_damage: bool,
}

/// A log, and how to decode its records.
struct LogFormat {
    file: LogFile,
    cipher: Option<FileCipher>,
    max_payload: usize,
}

/// Adjacent intact records with consecutive zxids.
#[derive(Clone)]
pub(super) struct Run {
    format: Arc<LogFormat>,
    offset: u64,
    pub(super) first: Zxid,
    pub(super) last: Zxid,
}

impl DamagedLog {
    /// `None` if the file is unusable. The key of an encrypted log depends on its header, whereas
    /// the header of a plain one may be damaged.
    pub(super) fn open(
        disk: &dyn Disk,
        file: LogFile,
        next_log: Option<Zxid>,
        max_payload: usize,
    ) -> Option<Self> {
        let mut header = [0; encryption::HEADER_LEN];
        let opened = disk.open(&file.path, OpenMode::Read).ok()?;
        let is_readable = read_full_at(opened.as_ref(), 0, &mut header).is_ok();
        let (cipher, offset) = if is_readable && encryption::is_encrypted(&header) {
            let cipher = FileCipher::open(disk.keys(), Content::Log, &file.path, &header);
            (Some(cipher.ok()?), encryption::HEADER_LEN)
        } else {
            encryption::check_unencrypted_allowed(disk, &file.path).ok()?;
            (None, FILE_HEADER_LEN)
        };
        Some(Self {
            format: Arc::new(LogFormat {
                file,
                cipher,
                max_payload,
            }),
            next_log,
            offset: offset as u64,
            last: None,
            is_after_damage: false,
        })
    }

    /// Reads the next run; `None` at damage, and at the end.
    pub(super) fn read_run(&mut self, disk: &dyn Disk, history: &KnownHistory) -> Option<Run> {
        let file = self.format.open(disk)?;
        let (offset, mut zxids) = (self.offset, None::<(Zxid, Zxid)>);
        while self.offset - offset < RUN_BYTES.get() as u64
            && let Some((zxid, payload)) = self.format.read(file.as_ref(), self.offset)
            && zxids.is_none_or(|(_, last)| last.next() == zxid)
            && (!self.is_after_damage || self.expected(history) == Some(zxid))
        {
            zxids.get_or_insert((zxid, zxid)).1 = zxid;
            self.pass(zxid, &payload);
            self.is_after_damage = false;
        }
        let (format, (first, last)) = (Arc::clone(&self.format), zxids?);
        Some(Run {
            format,
            offset,
            first,
            last,
        })
    }

    /// Skips the damaged records of which `find` returns copies. Returns whether there were any.
    pub(super) fn skip_damage(
        &mut self,
        disk: &dyn Disk,
        history: &KnownHistory,
        find: impl FnOnce(Zxid) -> Vec<HistoryRecord>,
    ) -> bool {
        let (Some(first), Some(file)) = (self.expected(history), self.format.open(disk)) else {
            return false;
        };
        let before = self.offset;
        for (zxid, payload) in find(first) {
            let found = self.format.read(file.as_ref(), self.offset);
            if found.is_some() || self.expected(history) != Some(zxid) {
                break;
            }
            self.pass(zxid, &payload);
            self.is_after_damage = true;
        }
        self.offset > before
    }

    /// The zxid of the record at the offset, if it's known and the file may have it.
    fn expected(&self, history: &KnownHistory) -> Option<Zxid> {
        let file = &self.format.file;
        let zxid = self
            .last
            .map_or(Some(file.zxid), |last| history.successor(last))?;
        (self.offset < file.len && self.next_log.is_none_or(|next| zxid < next)).then_some(zxid)
    }

    fn pass(&mut self, zxid: Zxid, payload: &[u8]) {
        self.offset += self.format.record_len(payload);
        self.last = Some(zxid);
    }
}

impl Run {
    /// Reads the records from `first` on, as far as they are still intact.
    pub(super) fn read(&self, disk: &dyn Disk, first: Zxid) -> Vec<HistoryRecord> {
        let (file, mut offset) = (self.format.open(disk), self.offset);
        let records = (self.first.0..=self.last.0).map_while(|zxid| {
            let record = self.format.read(file.as_deref()?, offset)?;
            offset += self.format.record_len(&record.1);
            (record.0 == Zxid(zxid)).then_some(record)
        });
        records.filter(|record| record.0 >= first).collect()
    }
}

impl LogFormat {
    fn open(&self, disk: &dyn Disk) -> Option<Box<dyn DiskFile>> {
        disk.open(&self.file.path, OpenMode::Read).ok()
    }

    fn cipher_overhead(&self) -> usize {
        self.cipher.as_ref().map_or(0, |_| encryption::OVERHEAD)
    }

    fn record_len(&self, payload: &[u8]) -> u64 {
        (payload.len() + self.cipher_overhead() + RECORD_OVERHEAD) as u64
    }

    /// The record at `offset`, if it's intact. Reads nothing else, because the next sector may be
    /// unreadable.
    fn read(&self, file: &dyn DiskFile, offset: u64) -> Option<HistoryRecord> {
        let max_payload = self.max_payload.saturating_add(self.cipher_overhead());
        let mut bytes = Vec::new();
        let payload_len = loop {
            match unframe(&bytes, max_payload) {
                Frame::Record { payload_len, .. } => break payload_len,
                Frame::Incomplete { needed } => bytes.resize(needed, 0),
                _ => return None,
            }
            if read_full_at(file, offset, &mut bytes).ok()? < bytes.len() {
                return None;
            }
        };
        let stored = &mut bytes[RECORD_HEADER_LEN..][..payload_len];
        let payload = match &self.cipher {
            Some(cipher) => cipher.open_in_place(offset, stored)?,
            None => stored,
        };
        Some((payload_zxid(payload)?, payload.to_vec()))
    }
}
