//! Creates a server's *replica* at startup, from its configuration and the loaded files. The
//! replica is the state machine that orders writes and tracks sessions; it does no I/O itself.

use roo_base::random::random;
use roo_config::ServerConfig;
use roo_config::auth::{SASL, X509};
use roo_persistence::start::Node;
use roo_proto::ids::Time;
use roo_proto::settings::ReadMode;
use roo_replica::reaper::ReaperRules;
use roo_replica::session_keys::SessionKeys;
use roo_replica::{Config as ReplicaConfig, LocalSessions, Replica};
use roo_state::access::Providers;
use roo_state::prepare::PrepareRules;
use roo_state::state::State;

use crate::replication::member;

/// The limit on the size of one learner's unanswered requests at the leader. A correct learner uses
/// at most half of it; the leader closes the link of one that exceeds it.
const LEARNER_REQUEST_BYTES: usize = 64 * 1024 * 1024;

/// Creates the replica from the files that `node` has loaded.
pub(super) fn replica(
    config: &ServerConfig,
    session_keys: SessionKeys,
    node: &mut Node,
    state: &State,
    now: Time,
) -> Replica {
    let mut replica_config = replica_config(config, session_keys);
    let zab = config.ensemble.as_ref().and_then(|member| {
        let mut zab = node.zab(member::zab_config(config, member), now)?;
        member::configure_replica(config, member, &mut replica_config);
        if tracing::enabled!(target: "roo_zab::trace", tracing::Level::TRACE) {
            zab.enable_trace();
        }
        Some(zab)
    });
    node.replica(replica_config, zab, state, now)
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
            max_tree_bytes: config.max_tree_bytes(),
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
