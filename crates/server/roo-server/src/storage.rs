//! Persistence: loads the state, and runs the threads that write, check and back up the log and
//! snapshots.
//!
//! - [`loading`][]: loads the state
//! - `storage_thread`: writes the log, and with `prefill` the zeros ahead of its records
//! - `snapshot_thread`: writes snapshots, also for [`snapshot_requests`]
//! - `snapshot_sender`: sends snapshots to learners; both read them through `snapshot_slices`
//! - `host`: connects the storage worker of `roo-persistence` to the rest of the server
//! - `scrub_thread`: checks and repairs files
//! - `backup`: uploads changes to a directory or object storage
//! - `cleaner`: decides when to `purge`, and frees space on disks that fill up
//! - [`disk_space`][]: warns of full disks

pub(crate) mod backup;
pub(crate) mod cleaner;
pub(crate) mod dir_cache;
pub mod disk_space;
pub(crate) mod host;
pub mod loading;
mod prefill;
pub(crate) mod purge;

pub(crate) mod scrub_thread;
pub mod snapshot_requests;
pub(crate) mod snapshot_sender;
mod snapshot_slices;
pub(crate) mod snapshot_thread;
pub(crate) mod storage_thread;

use roo_base::random::random;
use roo_config::ServerConfig;
use roo_config::auth::SASL;
use roo_history::snapshot::LoadSettings;
use roo_persistence::config::{MemberConfig, PersistenceConfig};
use roo_proto::acl::Id;
use roo_state::rules::{ReadLimits, Rules};
use roo_store::log::writer::LogOptions;

/// Free bytes that a server needs on its disk to accept writes. With less, its first client could
/// make it stop.
const FREE_BYTES_TO_START: u64 = 1 << 20;

/// The settings that affect the server's files.
#[must_use]
pub fn persistence_config(config: &ServerConfig) -> PersistenceConfig {
    PersistenceConfig {
        data_dir: config.data_dir.clone(),
        data_log_dir: config.data_log_dir.clone(),
        creates_directories: config.datadir_autocreate,
        creates_database: config.db_autocreate,
        trusts_logs_alone: config.snapshot_trust_empty,
        log: LogOptions {
            preallocate: config.pre_alloc_size,
            size_limit: config.txn_log_size_limit,
            force_sync: config.force_sync,
            direct: config.direct_io,
        },
        purge: purge::Purge::of(config).map(|it| it.policy),
        max_record_bytes: config.max_record_bytes(),
        max_unapplied_bytes: config.memory.storage_queue,
        max_batch_records: match config.group_commit.max_batch {
            0 => usize::MAX,
            limit => limit,
        },
        min_free_bytes: FREE_BYTES_TO_START,
        snapshot_compression: config.snapshot_compression,
        member: config.ensemble.as_ref().map(|member| MemberConfig {
            me: member.me,
            ensemble: member.ensemble.clone(),
            next_ensemble: member.next_ensemble.clone(),
            configured: member.configured.clone(),
            pending_list: member.pending_list.clone(),
            has_served: false,
            endpoints: member.endpoints.clone(),
            reconfig_enabled: config.reconfig_enabled,
            is_unlisted_observer: member.is_unlisted_observer,
            sync_enabled: member.sync_enabled,
            read_only_mode: member.read_only_mode,
        }),
    }
}

/// Whether the server writes a log and snapshots; see [`PersistenceConfig::keeps_log`].
#[must_use]
pub fn keeps_log(config: &ServerConfig) -> bool {
    persistence_config(config).keeps_log()
}

/// The settings for loading the state from files, derived from `config`.
#[must_use]
pub fn load_settings(config: &ServerConfig) -> LoadSettings {
    LoadSettings {
        rules: Rules {
            extended_types: config.extended_types_enabled,
            emulate_353_ttl: config.emulate_353_ttl_nodes,
            enforce_quota: config.enforce_quota,
            max_limited_subtrees: config.max_tenant_subtrees,
            digest: config.digest_enabled,
            skip_acl: config.skip_acl,
            any_sasl_user: config
                .auth
                .any_sasl_user
                .as_ref()
                .map(|id| Id::new(SASL, id)),
            reads: ReadLimits {
                max_ops: config.multi_read_max_ops,
                max_response_bytes: config.multi_read_max_bytes.min(config.memory.reply),
                max_examined: config.keeper_max_examined,
            },
            change_buffer_bytes: config.change_buffer_bytes(),
            change_buffer_age_ms: config.change_history_age_ms,
        },
        hash_seed: random(),
        max_record: config.max_record_bytes(),
    }
}
