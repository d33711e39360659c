//! Creates the replica of a server from its configuration.

use roo_base::clock::Clock;
use roo_base::limits;
use roo_base::memory::Memory;
use roo_base::random::random;
use roo_config::ServerConfig;
use roo_config::auth::{SASL, X509};
use roo_replica::reaper::ReaperRules;
use roo_replica::session_keys::SessionKeys;
use roo_replica::{Config as ReplicaConfig, LocalSessions, ReadMode, Replica};
use roo_state::access::Providers;
use roo_state::prepare::PrepareRules;
use roo_state::state::State;
use roo_store::data_dir::DataDir;
use roo_store::recovery::OpenReport;

use crate::replication::member;

/// The limit on the size of one learner's unanswered requests at the leader. A correct learner uses
/// at most half of it; the leader closes the link of one that exceeds it.
const LEARNER_REQUEST_BYTES: usize = 64 * 1024 * 1024;

/// Creates the replica. If the disk is full, a standalone server serves reads only, and a member
/// doesn't join its ensemble: it couldn't acknowledge anything, and its clients can use other
/// servers.
pub(super) fn replica(
    config: &ServerConfig,
    session_keys: SessionKeys,
    dir: &DataDir,
    state: &State,
    opened: OpenReport,
    clock: Clock,
    has_disk_space: bool,
) -> Replica {
    let now = clock.now();
    let for_replica = replica_config(config, session_keys);
    match &config.ensemble {
        None if has_disk_space => Replica::standalone(for_replica, state, now),
        None => {
            tracing::warn!(
                "the disk of {} is full: this server serves reads only, until there is room",
                dir.logs.display()
            );
            Replica::read_only(for_replica, state, now)
        }
        Some(_) if !has_disk_space => {
            tracing::warn!(
                "the disk of {} is full: this server stays out of its ensemble until {} MiB are \
                 free",
                dir.logs.display(),
                limits::FREE_BYTES_TO_RESUME >> 20
            );
            Replica::suspended(for_replica, now)
        }
        Some(ensemble) => {
            // Count the replayed records towards the next snapshot. A standalone server doesn't
            // need this, because it takes a snapshot when it starts.
            let (records, bytes) = (opened.replayed.records, opened.replayed.bytes);
            let mut replica = member::replica(config, ensemble, for_replica, opened, now);
            replica.count_replayed(records, bytes);
            replica
        }
    }
}

fn replica_config(config: &ServerConfig, session_keys: SessionKeys) -> ReplicaConfig {
    ReplicaConfig {
        tick_ms: config.tick_time_ms,
        min_session_timeout_ms: config.min_session_timeout_ms,
        max_session_timeout_ms: config.max_session_timeout_ms,
        prepare: PrepareRules {
            providers: Providers {
                digest: config.auth.digest_enabled,
                sasl: config.auth.has_scheme(SASL),
                x509: config.client_tls.is_used() || config.auth.has_scheme(X509),
                ..Providers::default()
            },
            reconfig_enabled: config.reconfig_enabled,
            close_session_lists_paths: config.close_session_txn_enabled,
            max_listed_bytes: config.jute_max_buffer / 2,
            max_txn_bytes: config.max_record_bytes(),
            max_tree_bytes: Memory::new(config.memory_limit_bytes).max_tree_bytes()
                - crate::storage::change_buffer_bytes(config) as u64,
        },
        reaper: ReaperRules {
            check_interval_ms: config.container_check_interval_ms,
            max_per_minute: config.container_max_per_minute,
            max_never_used_ms: config.container_max_never_used_interval_ms,
        },
        snap_count: config.snap_count,
        scales_snap_count: !config.is_snap_count_configured,
        snap_size_limit_bytes: config.snap_size_limit,
        throttled_op_wait_ms: config.throttled_op_wait_time_ms,
        max_field_bytes: config.max_record_bytes(),
        session_keys,
        seed: random(),
        read_mode: ReadMode::Local,
        min_voters: 2,
        leader_serves: true,
        local_sessions: LocalSessions::Off,
        read_only_after_ms: None,
        learner_request_bytes: LEARNER_REQUEST_BYTES,
    }
}
