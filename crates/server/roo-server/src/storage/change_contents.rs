//! The block of a saved segment that has the nodes' stats and data.
//!
//! ```text
//! block := false | contents
//!        | true | log i64 | offset i64 | crc32 of the contents | contents without logged values
//! ```

use roo_proto::ids::Zxid;
use roo_proto::jute::{self, Reader};
use roo_proto::txn::{Txn, decode_record};
use roo_state::change_buffer::Events;
use roo_store::error::StoreError;
use roo_store::file_name::{LogFile, list_logs};
use roo_store::log::reader::FileReader;
use roo_store::log::{LogOffset, MAX_PAYLOAD};

use crate::shared::storage_context::StorageContext;

/// Encodes a block, which refers to the log from `start` on, if that is given. It has two pieces, so
/// that `contents` needn't be copied.
pub(super) fn encode<'a>(
    events: &Events,
    contents: &'a [u8],
    start: Option<LogOffset>,
) -> (Vec<u8>, &'a [u8]) {
    let reference = start.and_then(|it| Some((it, events.omit_logged_values(contents)?)));
    let mut block = Vec::new();
    jute::put_bool(&mut block, reference.is_some());
    if let Some((start, rest)) = reference {
        jute::put_i64(&mut block, start.file.0);
        jute::put_i64(&mut block, start.offset.cast_signed());
        jute::put_i32(&mut block, crc32fast::hash(contents).cast_signed());
        block.extend(rest);
        return (block, &[]);
    }
    (block, contents)
}

/// The contents in a block; `None` unless `read_log` returns the same values that were left out.
pub(super) fn decode<I: Iterator<Item = (Zxid, Txn)>>(
    events: &Events,
    block: &[u8],
    read_log: impl FnOnce(LogOffset) -> I,
) -> Option<Vec<u8>> {
    let mut r = Reader::new(block);
    if !r.bool().ok()? {
        return Some(r.remaining().to_vec());
    }
    let start = LogOffset {
        file: Zxid(r.i64().ok()?),
        offset: r.i64().ok()?.cast_unsigned(),
    };
    let checksum = r.i32().ok()?.cast_unsigned();
    events
        .restore_logged_values(r.remaining(), read_log(start))
        .filter(|it| crc32fast::hash(it) == checksum)
}

/// Reads a segment's transactions one at a time. Together they can be far larger than the segment,
/// which keeps almost nothing of a multi that only checks versions.
pub(super) struct TxnReader<'a> {
    shared: &'a StorageContext,
    start: LogOffset,
    /// The zxid before the first transaction, and that of the last one.
    bounds: (Zxid, Zxid),
    /// The files after the current one; `None` until they are listed.
    logs: Option<std::vec::IntoIter<LogFile>>,
    current: Option<FileReader>,
}

impl<'a> TxnReader<'a> {
    pub(super) const fn new(
        shared: &'a StorageContext,
        start: LogOffset,
        bounds: (Zxid, Zxid),
    ) -> Self {
        Self {
            shared,
            start,
            bounds,
            logs: None,
            current: None,
        }
    }

    pub(super) fn next_txn(&mut self) -> Result<Option<(Zxid, Txn)>, StoreError> {
        let (disk, (after, last)) = (&*self.shared.disk, self.bounds);
        if self.logs.is_none() {
            self.logs = Some(list_logs(disk, &self.shared.dir.logs)?.into_iter());
        }
        loop {
            while let Some(reader) = &mut self.current
                && let Some(record) = reader.next_record()?
            {
                if record.zxid > last {
                    return Ok(None);
                }
                if record.zxid > after
                    && let Ok((_, txn, _)) = decode_record(record.payload)
                {
                    return Ok(Some((record.zxid, txn)));
                }
            }
            let Some(log) = self
                .logs
                .iter_mut()
                .flatten()
                .find(|it| it.zxid >= self.start.file)
            else {
                return Ok(None);
            };
            let reader = self
                .current
                .insert(FileReader::open(disk, &log.path, MAX_PAYLOAD)?);
            if log.zxid == self.start.file {
                reader.skip_to(self.start.offset);
            }
        }
    }
}
