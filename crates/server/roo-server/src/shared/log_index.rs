//! Where the latest records are in the log, so that the change history can refer to them.

use std::collections::VecDeque;

use roo_proto::ids::Zxid;
use roo_store::log::LogOffset;

/// The minimum distance between two entries in one file.
const SPACING_BYTES: u64 = 32 << 10;
const MAX_ENTRIES: usize = 1024;

/// A sparse index. It must be reset when the log is truncated or replaced.
#[derive(Debug, Default)]
pub(crate) struct LogIndex {
    /// Records and where they end, oldest first.
    entries: VecDeque<(Zxid, LogOffset)>,
    last: Option<Zxid>,
}

impl LogIndex {
    /// Notes that the log has been written up to `last`, which ends at `end`.
    pub(crate) fn push(&mut self, last: Zxid, end: Option<LogOffset>) {
        self.last = Some(last);
        if let Some(end) = end
            && self.entries.back().is_none_or(|(_, it)| {
                it.file != end.file || end.offset >= it.offset + SPACING_BYTES
            })
        {
            if self.entries.len() == MAX_ENTRIES {
                self.entries.pop_front();
            }
            self.entries.push_back((last, end));
        }
    }

    /// Where to start reading for the records after `zxid`, which may not be written yet.
    pub(crate) fn offset_before(&self, zxid: Zxid) -> Option<LogOffset> {
        Some(self.entries.iter().rev().find(|it| it.0 <= zxid)?.1)
    }

    /// Whether the log is yet to reach `zxid`. A server with a slow disk applies records earlier.
    pub(crate) fn is_behind(&self, zxid: Zxid) -> bool {
        self.last.is_some_and(|it| it < zxid)
    }
}
