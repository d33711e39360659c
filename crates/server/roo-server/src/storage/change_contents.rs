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
use roo_store::file_name::list_logs;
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
pub(super) fn decode(
    events: &Events,
    block: &[u8],
    read_log: impl FnOnce(LogOffset) -> Option<Vec<(Zxid, Txn)>>,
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
        .restore_logged_values(r.remaining(), read_log(start)?.into_iter())
        .filter(|it| crc32fast::hash(it) == checksum)
}

/// The transactions after `after` and up to `last` that the log has from `start` on.
pub(super) fn read_log(
    shared: &StorageContext,
    start: LogOffset,
    (after, last): (Zxid, Zxid),
) -> Result<Vec<(Zxid, Txn)>, StoreError> {
    let (logs, mut txns) = (list_logs(&*shared.disk, &shared.dir.logs)?, Vec::new());
    for log in logs
        .iter()
        .filter(|it| (start.file..=last).contains(&it.zxid))
    {
        let mut reader = FileReader::open(&*shared.disk, &log.path, MAX_PAYLOAD)?;
        if log.zxid == start.file {
            reader.skip_to(start.offset);
        }
        while let Some(record) = reader.next_record()? {
            if record.zxid > after
                && let Ok((_, txn, _)) = decode_record(record.payload)
            {
                txns.push((record.zxid, txn));
            }
            if record.zxid >= last {
                break;
            }
        }
    }
    Ok(txns)
}
