//! The settings that affect a server's files. `roo-server` derives them from `zoo.cfg`, and the
//! simulator from a seed.

use std::path::PathBuf;

use roo_proto::ensemble::{Endpoints, Ensemble, MemberRole};
use roo_proto::ids::ServerId;
use roo_store::file_name::Compression;
use roo_store::log::writer::LogOptions;

use crate::cleanup::PurgePolicy;

/// How a server loads and writes its files.
#[derive(Clone, Debug)]
pub struct PersistenceConfig {
    /// `dataDir`, for snapshots and small files.
    pub data_dir: PathBuf,
    /// `dataLogDir`, for logs.
    pub data_log_dir: PathBuf,
    /// Whether missing directories are created (`datadir.autocreate`).
    pub creates_directories: bool,
    /// Whether the server may start without any data (`db.autocreate`).
    pub creates_database: bool,
    /// Whether logs are accepted without a snapshot (`snapshot.trust.empty`).
    pub trusts_logs_alone: bool,
    pub log: LogOptions,
    /// Which old files the server removes; `None` if it keeps all.
    pub purge: Option<PurgePolicy>,
    /// The size of the largest record that can be read.
    pub max_record_bytes: usize,
    /// A member's start leaves up to this many bytes at the end of the log unapplied, because they may
    /// not be committed. Older records are applied.
    pub max_unapplied_bytes: usize,
    /// The most records that share a sync. At least 1.
    pub max_batch_records: usize,
    /// The free disk space that the server needs at its start to accept writes.
    pub min_free_bytes: u64,
    /// How a snapshot from the leader is stored.
    pub snapshot_compression: Compression,
    /// `None` for a standalone server.
    pub member: Option<MemberConfig>,
}

/// The settings of a member of an ensemble. The caller fills them in from the configuration files.
/// [`crate::membership::load_membership`] then updates them from the data directory, which records
/// the ensemble that is really active.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    pub me: ServerId,
    /// The active ensemble. Before `load_membership`, the one in the configuration files.
    pub ensemble: Ensemble,
    /// An ensemble that was proposed before the last stop, and may not be active yet.
    pub next_ensemble: Option<Ensemble>,
    /// The ensemble in the configuration files, set by `load_membership`. It stays `None` with
    /// `reconfigEnabled`, where editing those files doesn't change the ensemble.
    pub configured: Option<Ensemble>,
    /// Set by `load_membership`; see [`roo_zab::RecoveredState::pending_list`].
    pub pending_list: Option<Ensemble>,
    /// Whether the server has served in `ensemble`. Set by `load_membership`, except with
    /// `reconfigEnabled`.
    pub has_served: bool,
    /// The addresses of all servers in the configuration files.
    pub endpoints: Endpoints,
    /// Whether clients may change the ensemble (`reconfigEnabled`).
    pub reconfig_enabled: bool,
    /// Whether this server observes an ensemble that doesn't list it.
    pub is_unlisted_observer: bool,
    /// Whether an observer writes a log (`syncEnabled`).
    pub sync_enabled: bool,
    /// Whether the server serves reads while it has no leader.
    pub read_only_mode: bool,
}

impl PersistenceConfig {
    /// Whether the server writes a log and snapshots. An observer with `syncEnabled=false` copies
    /// everything from its leader after each start, unless it may become a voter.
    #[must_use]
    pub fn keeps_log(&self) -> bool {
        let Some(member) = &self.member else {
            return true;
        };
        let observes = |ensemble: &Ensemble| {
            let me = ensemble.members.get(&member.me);
            me.is_some_and(|me| me.role == MemberRole::Observer)
        };
        let observes =
            observes(&member.ensemble) && member.configured.as_ref().is_none_or(observes);
        member.sync_enabled || !observes || member.reconfig_enabled
    }
}
