//! The thread that fills the next log with zeros ([`roo_store::log::filler`]). The log's own traffic
//! paces it, so an idle server writes none.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use roo_node::worker::SyncGroup;
use roo_store::log::filler::LogFiller;
use roo_store::log::record::RECORD_OVERHEAD;

use crate::shared::storage_context::StorageContext;
use crate::storage::disk_space::can_spare;

/// The size of one write. A sync of the log may have to wait for it.
const PIECE_BYTES: usize = 64 << 10;

/// The zeros for a batch save the latency of the journal's writes, so they only pay off if a
/// typical volume transfers them within that latency. This is its bandwidth.
const BYTES_PER_MICROSECOND: u128 = 96;

/// The range of latencies that matter: batches of 8 KB always cause zeros, and over 192 KB never.
const MIN_LATENCY: Duration = Duration::from_micros(84);
const MAX_LATENCY: Duration = Duration::from_millis(2);

/// While the log has no filled space, its syncs are slow anyway, and larger writes end that sooner.
const URGENT_PIECE_BYTES: usize = 256 << 10;

/// No zeros are written before this many syncs or records.
const MIN_SYNCS: u64 = 1_000;
const MIN_RECORDS: usize = 5_000;

/// A start after a crash reads all zeros that are left.
const MAX_FILE_BYTES: u64 = 512 << 20;

/// The average size of a record is taken over this many of the latest ones, at most.
const RECENT_RECORDS: usize = 1 << 14;

const MAX_QUEUED_PIECES: usize = 16;
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A request to write one piece.
pub(crate) struct Piece {
    bytes: usize,
    /// The average size of recent records in the log.
    record_bytes: u64,
}

/// Requests pieces as the log grows. The thread ends when this is dropped.
pub(super) struct Pacer {
    pieces: SyncSender<Piece>,
    syncs: u64,
    /// The fastest recent sync. It rises slowly, so that an outlier is forgotten.
    latency: Duration,
    /// The zeros per byte of the log that complete a file within the shortest interval between snapshots.
    percent: usize,
    /// The zeros that are due, in bytes.
    due: usize,
    recent_bytes: usize,
    recent_records: usize,
}

impl Pacer {
    pub(super) fn new(is_snap_count_configured: bool) -> (Self, Receiver<Piece>) {
        let (pieces, receiver) = sync_channel(MAX_QUEUED_PIECES);
        (
            Self {
                pieces,
                syncs: 0,
                latency: MAX_LATENCY,
                percent: if is_snap_count_configured { 250 } else { 150 },
                due: 0,
                recent_bytes: 0,
                recent_records: 0,
            },
            receiver,
        )
    }

    /// While the log `has_filled_space`, the next one only has to be ready by the next snapshot.
    pub(super) fn on_sync(&mut self, batch: SyncGroup, took: Duration, has_filled_space: bool) {
        let bytes = batch.bytes + batch.records * RECORD_OVERHEAD;
        self.syncs += 1;
        self.latency = took
            .min(self.latency + self.latency / 256)
            .clamp(MIN_LATENCY, MAX_LATENCY);
        if bytes as u128 > self.latency.as_micros() * BYTES_PER_MICROSECOND {
            self.due = 0;
            return;
        }
        let divisor = if self.recent_records > RECENT_RECORDS {
            2
        } else {
            1
        };
        self.recent_bytes = self.recent_bytes / divisor + bytes;
        self.recent_records = self.recent_records / divisor + batch.records;
        if self.syncs < MIN_SYNCS && self.recent_records < MIN_RECORDS {
            return;
        }
        let (due, bytes) = if has_filled_space {
            (bytes * self.percent / 100, PIECE_BYTES)
        } else {
            (bytes * 16, URGENT_PIECE_BYTES)
        };
        self.due += due;
        let record_bytes = (self.recent_bytes / self.recent_records.max(1)) as u64;
        for _ in 0..self.due / bytes {
            // If the queue is full, the disk is busy enough.
            let _ = self.pieces.try_send(Piece {
                bytes,
                record_bytes,
            });
        }
        self.due %= bytes;
    }
}

pub(crate) fn run(shared: &StorageContext, mut filler: LogFiller, pieces: &Receiver<Piece>) {
    let mut has_file = false;
    loop {
        let piece = match pieces.recv_timeout(SPACE_CHECK_INTERVAL) {
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) if !has_file => continue,
            piece => piece.ok(),
        };
        let snapshot_bytes = shared.state.read_any_time().snapshot_bytes();
        let size = piece
            .as_ref()
            .map(|it| file_bytes(shared, it.record_bytes, snapshot_bytes));
        let needed = size.filter(|_| !has_file).unwrap_or(0);
        let result = if can_spare(&*shared.disk, &shared.dir.logs, needed, snapshot_bytes) {
            piece
                .zip(size)
                .map_or(Ok(()), |(piece, size)| filler.fill(piece.bytes, size))
        } else {
            Err(io::ErrorKind::StorageFull.into())
        };
        has_file = result.is_ok();
        let Err(error) = result else { continue };
        filler.discard();
        match error.kind() {
            io::ErrorKind::StorageFull => {}
            io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput => break,
            _ => {
                break tracing::warn!(%error, "cannot prepare the next log, so writes may be slower until a restart");
            }
        }
    }
    if has_file {
        filler.discard();
    }
}

/// A size that lasts for the longest interval between two snapshots.
fn file_bytes(shared: &StorageContext, record_bytes: u64, snapshot_bytes: u64) -> u64 {
    let config = shared.config.lock();
    let by_count = config.snap_count.saturating_mul(record_bytes * 17 / 16);
    let by_size = if config.is_snap_count_configured {
        0
    } else {
        snapshot_bytes * 21 / 16
    };
    let limits = [
        config.snap_size_limit,
        config.txn_log_size_limit,
        MAX_FILE_BYTES,
    ];
    limits
        .into_iter()
        .filter(|it| *it > 0)
        .fold(by_count.saturating_add(by_size), u64::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_steady_flow_of_small_batches_causes_zeros() {
        let pieces = |syncs, bytes, micros, has_filled_space| {
            let (mut pacer, pieces) = Pacer::new(false);
            let batch = SyncGroup {
                records: 1,
                bytes,
                ..SyncGroup::default()
            };
            let after_sync = |_| {
                pacer.on_sync(batch, Duration::from_micros(micros), has_filled_space);
                pieces.try_iter().count()
            };
            (0..syncs).map(after_sync).sum::<usize>()
        };
        assert_eq!(pieces(999, 1000, 2000, false), 0);
        assert_eq!(pieces(2000, 1 << 20, 2000, false), 0);
        assert_eq!(
            [200, 2000].map(|it| pieces(2000, 60_000, it, false) > 0),
            [false, true]
        );
        assert_eq!(
            [false, true].map(|it| pieces(2000, 1000, 200, it)),
            [61, 23]
        );
    }
}
