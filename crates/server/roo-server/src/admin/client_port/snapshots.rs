//! Lets operators download a snapshot over the client port. `snapshot_begin` requests a snapshot,
//! and `snapshot_read` returns it part by part once it's written. The file stays open, so a purge
//! can't break the download. An encrypted file is decrypted, because the client may read all nodes.

use std::io::Read;
use std::sync::mpsc::SyncSender;
use std::time::Instant;

use crc32fast::Hasher;
use roo_base::limits;
use roo_proto::ids::Zxid;
use roo_status::responses::{SnapshotBegun, SnapshotInfo, SnapshotPart};
use roo_store::file_name::{Compression, SnapshotFile};
use roo_store::snapshot_file::{self, SnapshotContent};
use roo_telemetry::counters::Counters;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self, Receiver};

use super::{Context, Reply, is_connected};
use crate::admin::Admin;
use crate::client::admin_call::Call;
use crate::shared::Shared;
use crate::shared::io_handle::ConnectionKey;
use crate::storage::snapshot_thread::SnapshotInput;

/// The maximum number of concurrent snapshot downloads.
const MAX_TRANSFERS: usize = 4;

/// The maximum size of a snapshot part in one reply.
const MAX_PART_BYTES: u64 = 512 * 1024;

/// Snapshots that operators are reading.
pub(super) struct Transfers {
    snapshots: SyncSender<SnapshotInput>,
    next_id: u64,
    open: Vec<Transfer>,
}

struct Transfer {
    id: u64,
    /// The connection that began the transfer. No other connection may read from it.
    owner: ConnectionKey,
    last_used: Instant,
    /// Receives the file when the snapshot thread has written it.
    written: Receiver<SnapshotFile>,
    /// `None` while the snapshot is being written.
    reader: Option<SnapshotReader>,
}

struct SnapshotReader {
    info: SnapshotInfo,
    content: SnapshotContent,
    /// Where the next part begins.
    offset: u64,
    crc32: Hasher,
}

impl Transfers {
    pub(super) const fn new(snapshots: SyncSender<SnapshotInput>) -> Self {
        Self {
            snapshots,
            next_id: 1,
            open: Vec::new(),
        }
    }

    /// Closes files that nobody has read for some time, and those of clients that have left.
    pub(super) fn expire(&mut self, shared: &Shared, now: Instant) {
        let is_used = |transfer: &Transfer| {
            let idle = now.saturating_duration_since(transfer.last_used);
            idle < limits::ADMIN_TRANSFER_IDLE && is_connected(shared, transfer.owner)
        };
        self.open.retain(is_used);
    }
}

pub(in crate::admin) fn begin(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let Context {
        admin, transfers, ..
    } = context;
    if transfers.open.len() >= MAX_TRANSFERS {
        Counters::inc(&admin.shared.stats.counters.admin_transfers);
        return Err("other snapshots are being read from this server: try again later".into());
    }
    let (done, written) = oneshot::channel();
    let requested = transfers.snapshots.try_send(SnapshotInput::TakeFor(done));
    requested.map_err(|_| "too many snapshots are in progress: try again later")?;
    let id = transfers.next_id;
    transfers.next_id += 1;
    transfers.open.push(Transfer {
        id,
        owner: call.key,
        last_used: Instant::now(),
        written,
        reader: None,
    });
    Reply::json(&SnapshotBegun { id })
}

pub(in crate::admin) fn read(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let Context {
        admin, transfers, ..
    } = context;
    let number = |name| {
        let parse_error = |_| format!("{name}: not a number");
        call.required(name)?.parse::<u64>().map_err(parse_error)
    };
    let (id, offset) = (number("id")?, number("offset")?);
    let mut open = transfers.open.iter_mut().enumerate();
    let found = open.find(|(_, transfer)| transfer.id == id && transfer.owner == call.key);
    let (index, transfer) = found.ok_or("the server has closed this snapshot: start over")?;
    let result = transfer.read(admin, call, offset);
    // Close the transfer after an error or after the last part, which carries the checksum.
    if !matches!(&result, Ok((part, _)) if part.crc32.is_none()) {
        transfers.open.remove(index);
    }
    let (part, data) = result?;
    Reply::new(&part, data)
}

impl Transfer {
    fn read(
        &mut self,
        admin: &Admin,
        call: &Call,
        offset: u64,
    ) -> Result<(SnapshotPart, Vec<u8>), String> {
        self.last_used = Instant::now();
        if let Some(reader) = &mut self.reader {
            return reader.read_part(offset);
        }
        let file = match self.written.try_recv() {
            Ok(file) => file,
            Err(TryRecvError::Empty) => {
                let (snapshot, crc32) = (None, None);
                return Ok((SnapshotPart { snapshot, crc32 }, Vec::new()));
            }
            Err(TryRecvError::Closed) => {
                return Err("cannot write a snapshot: see the server's log".into());
            }
        };
        // Check access again: the snapshot may contain protected nodes that were created since the
        // last check.
        super::check_access(admin, call, &call.command)?;
        let reader = self.reader.insert(SnapshotReader::open(admin, &file)?);
        reader.read_part(offset)
    }
}

impl SnapshotReader {
    fn open(admin: &Admin, file: &SnapshotFile) -> Result<Self, String> {
        let content = snapshot_file::content(admin.disk.as_ref(), file);
        let content = content.map_err(|error| {
            tracing::error!(%error, "cannot read a snapshot for an operator");
            "cannot read the snapshot: see the server's log"
        })?;
        let Zxid(zxid) = file.zxid;
        let name = file.path.file_name().unwrap_or_default();
        let compression = match file.compression {
            Compression::Plain => None,
            Compression::Gzip => Some("gz"),
            Compression::Snappy => Some("snappy"),
        };
        Ok(Self {
            info: SnapshotInfo {
                zxid: format!("{zxid:#x}"),
                name: name.to_string_lossy().into_owned(),
                compression: compression.map(str::to_owned),
                bytes: content.len,
            },
            content,
            offset: 0,
            crc32: Hasher::new(),
        })
    }

    fn read_part(&mut self, offset: u64) -> Result<(SnapshotPart, Vec<u8>), String> {
        if offset != self.offset {
            return Err("the parts of a snapshot must be read in order: start over".into());
        }
        let mut data = Vec::new();
        let mut part = Read::by_ref(&mut self.content.reader).take(MAX_PART_BYTES);
        let read = part.read_to_end(&mut data);
        if let Err(error) = read {
            tracing::error!(%error, "cannot read a snapshot for an operator");
            return Err("cannot read the snapshot: see the server's log".into());
        }
        self.offset += data.len() as u64;
        self.crc32.update(&data);
        let is_last = (data.len() as u64) < MAX_PART_BYTES;
        let part = SnapshotPart {
            snapshot: Some(self.info.clone()),
            crc32: is_last.then(|| self.crc32.clone().finalize()),
        };
        Ok((part, data))
    }
}
