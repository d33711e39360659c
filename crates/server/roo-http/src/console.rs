//! What the web console shows, and what it does. `http::console` serves it.
//!
//! Any server shows the whole ensemble. `peer_query` is what servers ask each other for that, and
//! `peer_client` asks them. `recorder` takes `samples`. `overview` (with `diagnoses`), `charts`,
//! `events` and `clients` have facts about the ensemble; like the commands of the admin server,
//! everybody who reaches the port may see them. `tree`, `history`, `hot`, `writes` and `locks` show
//! nodes, which their ACLs protect: they only see what the caller may read (`visibility`). So does
//! `backups` where it compares nodes with those of the `point_in_time`; `restorable` finds out which
//! moments exist. `changes` has what the console does, and `trash` keeps what it deletes. `load`
//! samples this server's requests for `hot`. `undelete` restores what any client has deleted.
//! `search` finds nodes, `order` sorts their names, and `systems` knows those of Kafka and others.

pub(crate) mod backups;
pub(crate) mod changes;
pub(crate) mod charts;
pub(crate) mod clients;
mod diagnoses;
pub(crate) mod events;
pub(crate) mod history;
pub(crate) mod hot;
pub(crate) mod load;
pub(crate) mod locks;
pub(crate) mod masks;
mod order;
pub(crate) mod overview;
pub(crate) mod peer_client;
pub(crate) mod peer_query;
pub(crate) mod point_in_time;
pub(crate) mod recorder;
mod restorable;
pub(crate) mod samples;
pub(crate) mod search;
mod systems;
pub(crate) mod trash;
pub(crate) mod tree;
mod undelete;
mod visibility;
pub(crate) mod writes;

use std::sync::Arc;

use parking_lot::Mutex;
use roo_config::ServerConfig;
use roo_gateway::Gateway;
use roo_server::access::Refusal;
use roo_server::admin::Admin;
use roo_server::shared::Shared;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use serde::Serialize;

use self::backups::SnapshotChecks;
use self::clients::Rates;
use self::load::LoadRecorder;
use self::locks::AcquisitionCache;
use self::peer_client::PeerResponseCache;
use self::recorder::Recorder;
use self::restorable::RestorableCache;

/// The state of the web console. A server has one even without an admin port, because the consoles
/// of the other servers query it.
pub(crate) struct Console {
    admin: Arc<Admin>,
    pub(crate) shared: Arc<Shared>,
    config: Arc<ServerConfig>,
    disk: Arc<dyn Disk>,
    dir: Arc<DataDir>,
    /// Has the sessions in which the console changes nodes.
    gateway: Arc<Gateway>,
    /// The last day.
    recorder: Recorder,
    rates: Rates,
    load: LoadRecorder,
    acquisitions: AcquisitionCache,
    peer_responses: PeerResponseCache,
    checks: SnapshotChecks,
    restorable: RestorableCache,
    /// Held while a copy of deleted nodes is written.
    trash_lock: Mutex<()>,
    /// Held while nodes of the past are in memory.
    restore_source_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Console {
    /// Creates the console of a server, and begins to record.
    pub(crate) fn attach(admin: &Arc<Admin>, gateway: Arc<Gateway>) -> Arc<Self> {
        let console = Arc::new(Self {
            admin: Arc::clone(admin),
            shared: Arc::clone(&admin.shared),
            config: Arc::clone(&admin.config),
            disk: Arc::clone(&admin.disk),
            dir: Arc::clone(&admin.dir),
            gateway,
            recorder: Recorder::default(),
            rates: Rates::default(),
            load: LoadRecorder::default(),
            acquisitions: AcquisitionCache::default(),
            peer_responses: PeerResponseCache::default(),
            checks: SnapshotChecks::default(),
            restorable: RestorableCache::default(),
            trash_lock: Mutex::default(),
            restore_source_lock: Arc::default(),
        });
        console.record();
        // A server gets only one.
        let _ = admin.shared.console.set(Arc::<Self>::downgrade(&console));
        console
    }
}

/// Why the console can't show or do something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConsoleError {
    #[error("There is no such node. It may have been deleted.")]
    NoNode,
    #[error("Permission denied: log in as a user who can read this node.")]
    NoPermission,
    #[error("The server can't read its data directory: see its log.")]
    NoFiles,
    #[error("There is no such snapshot. It may have been purged.")]
    NoSnapshot,
    #[error("This snapshot is corrupt: see the server's log.")]
    Damaged,
    #[error("There is no such session. It may have ended already.")]
    NoSession,
    #[error("This was restored already, or it's older than seven days.")]
    NotInTrash,
    #[error("Permission denied: log in as a user who can change this node.")]
    MayNotChange,
    #[error("Permission denied: {0}. The console never acts as the superuser, but roo can.")]
    Command(Refusal),
    #[error("This node already exists.")]
    Exists,
    #[error("Another client has changed this. Review it and try again.")]
    Changed,
    #[error("With this ACL, you could no longer read this node or change its ACL.")]
    LockOut,
    /// It isn't possible or wise.
    #[error("{0}")]
    Invalid(String),
    /// The server can't do it now.
    #[error("{0}")]
    Failed(String),
}

/// A value in JSON, which all types of the console can be turned into.
#[must_use]
pub(crate) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
