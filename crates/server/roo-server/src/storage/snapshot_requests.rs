//! Lets other crates request a snapshot, without further control over the snapshot thread.

use std::sync::mpsc::{SyncSender, TrySendError};

use roo_store::file_name::SnapshotFile;
use tokio::sync::oneshot;

use super::snapshot_thread::SnapshotInput;

#[derive(Clone)]
pub struct SnapshotRequester(pub(crate) SyncSender<SnapshotInput>);

/// Why a snapshot can't be requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    QueueFull,
    Stopping,
}

impl SnapshotRequester {
    /// Requests a snapshot. The returned channel delivers the file, or closes if writing fails.
    ///
    /// # Errors
    /// If too many snapshots are waiting, or the server is stopping.
    pub fn request(&self) -> Result<oneshot::Receiver<SnapshotFile>, RequestError> {
        let (done, written) = oneshot::channel();
        match self.0.try_send(SnapshotInput::TakeFor(done)) {
            Ok(()) => Ok(written),
            Err(TrySendError::Full(_)) => Err(RequestError::QueueFull),
            Err(TrySendError::Disconnected(_)) => Err(RequestError::Stopping),
        }
    }
}
