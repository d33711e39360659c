//! The part of the shared data that the storage, snapshot, scrub and backup threads use. It gives
//! no access to client connections, logins, the audit log or the console.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;
use roo_base::clock::Clock;
use roo_config::ServerConfig;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::metadata::health::Health;
use roo_store::space::Volumes;
use roo_telemetry::counters::ServerStats;
use roo_telemetry::disk_monitor::SyncTimer;
use roo_telemetry::traces::Traces;

use crate::shared::applied_state::AppliedState;
use crate::shared::backup_state::BackupState;
use crate::shared::inbox::Inbox;
use crate::shared::scrub_state::ScrubState;
use crate::shared::snapshot_publisher::SnapshotPublisher;
use crate::shared::{EnsembleView, Shared};

/// Handles to the fields of [`Shared`] with the same names.
pub struct StorageContext {
    pub(crate) config: Arc<Mutex<Arc<ServerConfig>>>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: Arc<DataDir>,
    pub(crate) state: Arc<AppliedState>,
    pub(crate) publisher: Arc<SnapshotPublisher>,
    pub(crate) health: Arc<Mutex<Health>>,
    pub(crate) volumes: Arc<Mutex<Option<Volumes>>>,
    pub(crate) log_rate_limit: Arc<AtomicU64>,
    pub(crate) sync_timer: Arc<SyncTimer>,
    pub(crate) scrub: Arc<ScrubState>,
    pub(crate) ensemble: Arc<EnsembleView>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) clock: Clock,
    pub(crate) stats: Arc<ServerStats>,
    pub(crate) backup: Option<Arc<BackupState>>,
    pub(crate) traces: Option<Arc<Traces>>,
    /// Set when the server stops, after the last write to the log.
    pub(crate) stopping: Arc<AtomicBool>,
}

impl Shared {
    pub(crate) fn storage_context(&self) -> Arc<StorageContext> {
        Arc::new(StorageContext {
            config: Arc::clone(&self.config),
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            state: Arc::clone(&self.state),
            publisher: Arc::clone(&self.publisher),
            health: Arc::clone(&self.health),
            volumes: Arc::clone(&self.volumes),
            log_rate_limit: Arc::clone(&self.log_rate_limit),
            sync_timer: Arc::clone(&self.sync_timer),
            scrub: Arc::clone(&self.scrub),
            ensemble: Arc::clone(&self.ensemble),
            inbox: Arc::clone(&self.inbox),
            clock: self.clock,
            stats: Arc::clone(&self.stats),
            backup: self.backup.clone(),
            traces: self.traces.clone(),
            stopping: Arc::clone(&self.clients.stopping),
        })
    }
}
