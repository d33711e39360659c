//! Opens the data directory, and loads the state, identity and secrets that a server starts with.

use std::sync::Arc;

use roo_base::clock::Clock;
use roo_base::java_text::file_timestamp;
use roo_config::ensemble::EnsembleConfig;
use roo_config::{ServerConfig, encryption_keys, peer_secret};
use roo_peer::secret::SecretConfig;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{WallTime, Zxid};
use roo_state::state::State;
use roo_store::data_dir::{DataDir, read_my_id};
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::identity::{self, Evidence, Identity};
use roo_store::log::writer::LogOptions;
use roo_store::overlay_disk::OverlayDisk;
use roo_store::recovery::{self, OpenReport};
use roo_store::store::Store;

use super::StartError;
use super::session_passwords::SessionPasswords;
use crate::shared::cluster_id::{self, ClusterIdTracker};
use crate::storage::loading::{self, LoadedState};
use crate::storage::{clones, ensemble_files, load_settings};

/// At the start, up to this many bytes at the end of the log are left unapplied, because they may
/// not be committed. Older records are applied.
const UNAPPLIED_BYTES: usize = 64 << 20;

pub(super) fn open_dir(config: &ServerConfig, disk: &dyn Disk) -> Result<DataDir, StoreError> {
    let (data_dir, logs) = (&config.data_dir, &config.data_log_dir);
    let member = config.ensemble.as_ref();
    // Only a voter refuses to start without the logs that Apache ZooKeeper wrote. An observer can't
    // become the leader, and a standalone server may start from a restored snapshot.
    if member.is_some_and(|member| member.ensemble.is_voter(member.me)) {
        identity::require_apaches_logs(disk, data_dir, logs)?;
    }
    DataDir::open(disk, data_dir, logs, config.datadir_autocreate)
}

/// What a server finds in its directories.
pub(super) struct StoredData {
    /// The shared secret with which the ensemble's servers authenticate each other, if any.
    pub(super) trust: Option<SecretConfig>,
    pub(super) passwords: SessionPasswords,
    pub(super) identity: Identity,
    pub(super) store: Store,
    pub(super) loaded: LoadedState,
}

impl StoredData {
    /// Reads the files, and updates `config` with the ensemble that they record. If `may_repair` is
    /// false, damaged files are an error even for an ensemble member.
    pub(super) fn read(
        config: &mut ServerConfig,
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        clock: Clock,
        may_repair: bool,
    ) -> Result<Self, StartError> {
        read_my_id(disk.as_ref(), &config.data_dir)?;
        let is_clone = clones::detach_from_original(config, disk.as_ref(), dir)?;
        ensemble_files::load_membership(config, disk.as_ref())?;
        let mut trust = peer_secret::load(disk, config)?;
        let member = config.ensemble.as_ref().filter(|_| may_repair);
        let evidence = identity::evidence(disk.as_ref(), dir, member.is_some())?;
        let had_data = evidence.had_state;
        let identity = cluster_id::check(disk.as_ref(), dir, clock, config)?;
        let settings = store_settings(config, member, evidence, clock.wall());
        let has_initialize_file = dir.has_initialize(disk.as_ref())?;
        let (store, mut loaded) = loading::load(disk, dir, &load_settings(config), &settings)?;
        if is_clone {
            // Forget the zxids seen on other servers. They belong to the ensemble that was cloned,
            // whose servers may be ahead of their copies.
            loaded.opened.witnessed.clear();
        }
        if let Some(member) = &config.ensemble {
            loading::set_config_node(&mut loaded.state, &member.ensemble);
        } else if clones::was_member(disk.as_ref(), dir) {
            // Clear `/zookeeper/config`, or clients such as Curator would move to the old
            // ensemble's servers.
            loading::set_config_node(&mut loaded.state, &Ensemble::default());
        }
        // An empty member that isn't recovering had the file `initialize` at an earlier start.
        let may_start_empty =
            has_initialize_file || (member.is_some() && loaded.opened.recovering.is_none());
        if is_fresh(&loaded.opened) && !config.db_autocreate && !may_start_empty {
            return Err(unexpectedly_empty(dir, config).into());
        }
        if is_fresh(&loaded.opened) && had_data && config.ensemble.is_none() {
            tracing::warn!(
                "{} is empty, although a server has used it: this one starts without data. With \
                 db.autocreate=false, it refuses to",
                dir.snapshots.display()
            );
        }
        let is_new = is_fresh(&loaded.opened);
        let passwords = SessionPasswords::load(config, disk.as_ref(), trust.as_mut(), is_new)?;
        Ok(Self {
            trust,
            passwords,
            identity,
            store,
            loaded,
        })
    }
}

/// Creates the tracker of the cluster id for the loaded data.
pub(super) fn cluster_id_tracker(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    identity: Identity,
    store: &Store,
    state: &State,
) -> Result<ClusterIdTracker, StoreError> {
    let (nodes, has_state) = (state.tree.node_count(), store.has_state_file());
    let tracker = ClusterIdTracker::new(Arc::clone(disk), config, identity, nodes, has_state)?;
    if store.is_empty_member() && state.is_untouched() {
        tracker.start_empty(store.health().recovering.is_some());
    }
    Ok(tracker)
}

/// The data that a server would start with.
#[derive(Clone, Copy, Debug)]
pub struct CheckedData {
    pub nodes: usize,
    pub sessions: usize,
    /// The zxid of the last transaction.
    pub last: Zxid,
}

/// Reads the files as a start does. Changes nothing, so it can be used while the server runs.
///
/// # Errors
/// When a file is inaccessible or damaged, or something is missing.
pub fn check_data(mut config: ServerConfig) -> Result<CheckedData, StartError> {
    let disk: Arc<dyn Disk> = Arc::new(OverlayDisk::new(encryption_keys::disk(&config)?));
    let dir = open_dir(&config, disk.as_ref())?;
    dir.check_writable()?;
    let StoredData { loaded, .. } =
        StoredData::read(&mut config, &disk, &dir, Clock::new(), false)?;
    Ok(CheckedData {
        nodes: loaded.state.tree.node_count(),
        sessions: loaded.state.sessions().len(),
        last: loaded.state.last_zxid(),
    })
}

fn store_settings(
    config: &ServerConfig,
    member: Option<&EnsembleConfig>,
    evidence: Evidence,
    now: WallTime,
) -> recovery::Settings {
    // A standalone server applies its whole log. So does a member that may serve reads without a
    // leader.
    let applies_all = member.is_none_or(|member| member.read_only_mode);
    recovery::Settings {
        member: member.map(|member| member.me),
        log: LogOptions {
            preallocate: config.pre_alloc_size,
            size_limit: config.txn_log_size_limit,
            force_sync: config.force_sync,
            direct: config.direct_io,
        },
        max_payload: config.max_record_bytes(),
        max_unapplied_bytes: if applies_all { 0 } else { UNAPPLIED_BYTES },
        trust_empty: config.snapshot_trust_empty,
        evidence,
        now,
        date: file_timestamp(now),
    }
}

const fn is_fresh(opened: &OpenReport) -> bool {
    opened.snapshot.is_none() && opened.replayed.records == 0 && opened.recovery_reasons.is_empty()
}

// Compat: C-19 Apache's server would start at zxid -1.
fn unexpectedly_empty(dir: &DataDir, config: &ServerConfig) -> StoreError {
    StoreError::Layout {
        path: dir.snapshots.clone(),
        what: "it has no database, and db.autocreate=false forbids creating one".into(),
        // With `initialize`, an empty server votes, and could elect one that lacks writes.
        advice: if config.ensemble.is_some() {
            "is the disk mounted? If the data is lost, start once with db.autocreate=true, and the \
             server copies everything from the others. Only if this ensemble has never held data, \
             create a file named initialize in dataDir instead"
        } else {
            "restore the missing database; to create a new one, create a file named initialize in \
             dataDir"
        }
        .into(),
    }
}
