//! Persistence: loads the state, and runs the threads that write, check and back up the log and
//! snapshots.
//!
//! - [`loading`][]: loads the state
//! - [`storage_thread`][]: writes the log, and [`overlap`] decides whether its syncs overlap
//! - `snapshot_thread`: writes snapshots, also for [`snapshot_requests`]
//! - [`history_replacement`][]: truncates or replaces the history when the leader requires it
//! - [`ensemble_files`][]: the files that record the ensemble
//! - [`clones`][]: keeps a copy of a data directory away from the original's ensemble
//! - `scrub_thread`: checks and repairs files
//! - `backup`: uploads changes to a directory or object storage
//! - [`disk_space`][]: warns of full disks

pub(crate) mod backup;
pub mod clones;
pub mod disk_space;
pub mod ensemble_files;
pub mod history_replacement;
pub mod loading;
pub mod overlap;
pub(crate) mod scrub_thread;
pub mod snapshot_requests;
pub(crate) mod snapshot_thread;
pub mod storage_thread;

use roo_base::memory::Memory;
use roo_base::random::random;
use roo_config::ServerConfig;
use roo_config::auth::SASL;
use roo_history::snapshot::LoadSettings;
use roo_proto::acl::Id;
use roo_state::rules::{ReadLimits, Rules};

/// The capacity of the change buffer, which holds recent changes. It's deducted from the memory
/// available to the tree.
#[must_use]
pub fn change_buffer_bytes(config: &ServerConfig) -> usize {
    let max_bytes = Memory::new(config.memory_limit_bytes).max_tree_bytes() / 15;
    let max_bytes = usize::try_from(max_bytes).unwrap_or(usize::MAX);
    config.change_history_bytes.min(max_bytes)
}

/// The settings for loading the state from files, derived from `config`.
#[must_use]
pub fn load_settings(config: &ServerConfig) -> LoadSettings {
    LoadSettings {
        rules: Rules {
            extended_types: config.extended_types_enabled,
            emulate_353_ttl: config.emulate_353_ttl_nodes,
            enforce_quota: config.enforce_quota,
            digest: config.digest_enabled,
            skip_acl: config.skip_acl,
            any_sasl_user: config
                .auth
                .any_sasl_user
                .as_ref()
                .map(|id| Id::new(SASL, id)),
            reads: ReadLimits {
                max_ops: config.multi_read_max_ops,
                max_response_bytes: config.multi_read_max_bytes,
                max_examined: config.keeper_max_examined,
            },
            change_buffer_bytes: change_buffer_bytes(config),
        },
        hash_seed: random(),
        max_record: config.max_record_bytes(),
    }
}
