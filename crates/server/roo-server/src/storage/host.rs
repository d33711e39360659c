//! The real server's implementation of `Host`; the simulator has another. Through it, `roo-persistence`'s
//! storage worker, which changes the data files, reaches the tree in memory, the configuration
//! files, and the leader's snapshot, which arrives from the network in parts called *slices*.

use std::sync::Arc;
use std::sync::mpsc::Receiver;

use crc32fast::Hasher;
use roo_base::fatal::{fatal, fatal_data_error};
use roo_base::random::random;
use roo_history::snapshot::trailer;
use roo_peer::Permit;
use roo_persistence::membership::with_configured_servers;
use roo_persistence::worker::{BoxedError, EnsembleChange, FatalError, Host, ReceiveError};
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{WallTime, Zxid};
use roo_replica::durable_log::DurableLog;
use roo_replica::peer_message::SnapshotPart;
use roo_state::state::State;
use roo_store::error::StoreError;
use roo_store::file_name::SnapshotFile;
use roo_store::snapshot_file::Trailer;
use roo_telemetry::disk_monitor::SyncTimer;

use crate::client::listener::ClientListener;
use crate::shared::storage_context::StorageContext;
use crate::storage::purge::Purge;
use crate::storage::{load_settings, loading};

/// The parts of a leader's snapshot as they arrive; `None` if the link is closed already.
pub(crate) type SnapshotSlices = Option<Receiver<SlicePart>>;

/// A part of a snapshot, with its share of the link's receive budget.
#[derive(Debug)]
pub(crate) struct SlicePart {
    pub part: SnapshotPart,
    /// Released when the part is written.
    pub permit: Permit,
}

pub(crate) struct ServerHost {
    pub shared: Arc<StorageContext>,
    /// The ports for clients, which can change with the ensemble.
    pub listener: ClientListener,
}

impl ServerHost {
    /// Listens for clients at the addresses in this server's `server.N` line.
    pub(crate) fn update_client_ports(&self, active: &Ensemble) {
        let config = Arc::clone(&self.shared.config.lock());
        if let Some(member) = &config.ensemble {
            let servers = with_configured_servers(member.configured.as_ref(), active);
            self.listener.update_ports(&servers, member.me);
        }
    }
}

impl Host for ServerHost {
    type SnapshotSource = SnapshotSlices;

    fn now(&self) -> WallTime {
        self.shared.clock.wall()
    }

    fn update_durable_log(&mut self, change: impl FnOnce(&mut DurableLog)) {
        self.shared.publisher.update(change);
    }

    fn without_snapshots<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let publisher = Arc::clone(&self.shared.publisher);
        let _guard = publisher.begin_replacement();
        work(self)
    }

    fn purge(&mut self) {
        let purge = Purge::of(&self.shared.config.lock());
        if let Some(purge) = purge {
            purge.run(&self.shared);
        }
    }

    fn write_dynamic_config(&mut self, change: EnsembleChange<'_>) -> Result<(), BoxedError> {
        let config = Arc::clone(&self.shared.config.lock());
        // A server that was started without a `zoo.cfg` has no configuration files.
        if let Some(member) = &config.ensemble
            && let Some(files) = &member.files
        {
            match change {
                EnsembleChange::Propose(ensemble) => files.persist_next(ensemble)?,
                EnsembleChange::Withdraw => files.forget_next()?,
                EnsembleChange::Activate(ensemble) => files.activate(ensemble, member.me)?,
            }
        }
        Ok(())
    }

    fn receive_snapshot(
        &mut self,
        slices: SnapshotSlices,
        zxid: Zxid,
        write: impl FnMut(&[u8]) -> Result<(), StoreError>,
    ) -> Result<Trailer, ReceiveError> {
        let slices = slices.ok_or_else(|| ReceiveError::Peer("the connection is closed".into()))?;
        let digest = receive(&slices, write, &self.shared.sync_timer)?;
        let includes_zxid = self.shared.config.lock().serialize_last_processed_zxid;
        Ok(trailer(zxid, digest, includes_zxid))
    }

    fn is_state_untouched(&self) -> bool {
        self.shared.state.read().is_untouched()
    }

    fn drop_state(&mut self) {
        let shared = &self.shared;
        let settings = load_settings(&shared.config.lock());
        let empty = State::new(settings.rules, settings.hash_seed);
        shared.sync_timer.exclude(|| {
            shared.state.replace(empty);
            // Return the old tree's memory to the system. This thread builds the next tree, and may
            // use another malloc arena, so it couldn't reuse that memory.
            roo_os::memory::release_free_pages();
        });
    }

    fn load_state(&mut self, file: &SnapshotFile) -> Result<(), StoreError> {
        let shared = &self.shared;
        let settings = load_settings(&shared.config.lock());
        shared.sync_timer.exclude(|| {
            let read = loading::read_checked(shared.disk.as_ref(), file, &settings)?;
            let (exact_after, mut installed) = (read.comparable_after(), read.state);
            installed.repair_after_load();
            installed.start_change_buffer(exact_after, random());
            shared.state.replace(installed);
            Ok(())
        })
    }
}

/// Returns the value, or ends the process with the exit code that fits the error.
pub(crate) fn or_abort<T>(result: Result<T, FatalError>) -> T {
    result.unwrap_or_else(|error| match error {
        FatalError::WrongData(message) => fatal_data_error(&message),
        error => fatal(&error.to_string()),
    })
}

/// Passes all slices to `write`, and returns the tree's digest.
fn receive(
    slices: &Receiver<SlicePart>,
    mut write: impl FnMut(&[u8]) -> Result<(), StoreError>,
    timer: &SyncTimer,
) -> Result<Option<u64>, ReceiveError> {
    let mut checksum = Hasher::new();
    let mut received = 0;
    loop {
        let Ok(SlicePart { part, permit }) = timer.exclude(|| slices.recv()) else {
            return Err(ReceiveError::Peer(format!(
                "the connection was lost after {received} bytes"
            )));
        };
        match part {
            SnapshotPart::Slice(bytes) => {
                checksum.update(&bytes);
                received += bytes.len() as u64;
                write(&bytes)?;
            }
            SnapshotPart::End {
                length,
                crc32,
                digest,
            } => {
                if length != received || crc32 != checksum.clone().finalize() {
                    return Err(ReceiveError::Peer(format!(
                        "the transfer is incomplete or corrupt: received {received} of {length} \
                         bytes"
                    )));
                }
                return Ok(digest);
            }
        }
        drop(permit);
    }
}
