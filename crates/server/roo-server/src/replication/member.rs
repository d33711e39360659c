//! Sets up what a member of an ensemble needs and a standalone server doesn't: the settings of the
//! consensus protocol Zab, and the connections (*links*) to the other servers.
//!
//! The *active* ensemble is the one whose quorums count. The *configured* ensemble is the list of
//! servers in zoo.cfg, which may differ from it.

use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use roo_config::ServerConfig;
use roo_config::ensemble::EnsembleConfig;
use roo_peer::login::Logins;
use roo_peer::secret::SecretConfig;
use roo_peer::{ClientPortNumbers, Joiners, Parameters, PeerEvents, PeerLinks, PeerTls};
use roo_persistence::membership::with_configured_servers;
use roo_proto::ensemble::{Ensemble, fingerprint};
use roo_proto::recovery::ClusterId;
use roo_proto::settings::Listen;
use roo_replica::{Config as ReplicaConfig, LocalSessions};
use roo_zab::config::Config as ZabConfig;

use crate::replication::peer_inbox::PeerInbox;
use crate::replication::peer_logins;
use crate::security::passwords::Passwords;
use crate::shared::Shared;
use crate::start_error::StartError;

/// How long a winning vote waits for a better one, in ms. Java waits 200.
const FINALIZE_WAIT_MS: u64 = 50;

/// How long a server that is a quorum alone waits before it leads, in ms, so that members it
/// doesn't know of can dial it. This is the longest pause between their attempts, plus time for the
/// handshake.
const SOLE_VOTER_WAIT_MS: u64 = roo_peer::BACK_OFF_MAX.as_secs() * 1000 + 250;

/// Minimum time without a leader before a server serves reads, in ms.
const READ_ONLY_AFTER_MS: u64 = 2000;

/// Adds the settings that only the replica of a member has.
pub fn configure_replica(
    config: &ServerConfig,
    member: &EnsembleConfig,
    replica: &mut ReplicaConfig,
) {
    replica.read_mode = member.read_mode;
    replica.min_voters = member.fewest_voters();
    replica.leader_serves = member.leader_serves;
    replica.local_sessions = match (member.local_sessions, member.local_sessions_upgrading) {
        (false, _) => LocalSessions::Off,
        (true, false) => LocalSessions::On,
        (true, true) => LocalSessions::Upgrading,
    };
    // Java: `ReadOnlyZooKeeperServer` uses the same delay.
    let timeout_ms = config.tick_time_ms.max(READ_ONLY_AFTER_MS);
    replica.read_only_after_ms = member.read_only_mode.then_some(timeout_ms);
}

/// The active ensemble when the server starts; empty for a standalone server.
pub fn initial_ensemble(config: &ServerConfig) -> Arc<Ensemble> {
    let member = config.ensemble.as_ref();
    Arc::new(member.map(|m| m.ensemble.clone()).unwrap_or_default())
}

/// The settings of the consensus core.
#[must_use]
pub fn zab_config(config: &ServerConfig, member: &EnsembleConfig) -> ZabConfig {
    let tick_ms = config.tick_time_ms.max(1);
    // Heartbeats renew the lease under which a server serves clients. A lease is valid for a third
    // of a session's timeout, and a renewal takes up to two heartbeats; a twelfth leaves a margin.
    let max_heartbeat_ms = u64::try_from(config.min_session_timeout_ms / 12).unwrap_or(0);
    ZabConfig {
        me: member.me,
        tick_ms,
        init_limit: member.init_limit,
        sync_limit: sync_limit(config, member),
        heartbeat_ms: member
            .heartbeat_interval_ms
            .min(max_heartbeat_ms)
            .min(tick_ms / 2)
            .max(1),
        heartbeat_timeout_ms: member.heartbeat_timeout_ms,
        priority: member.leader_priority,
        finalize_wait_ms: FINALIZE_WAIT_MS,
        sole_voter_wait_ms: SOLE_VOTER_WAIT_MS,
        min_notification_ms: member.min_notification_interval_ms,
        max_notification_ms: member.max_notification_interval_ms,
        connect_retry_ms: member.leader_connect_delay_during_retry_ms,
        commit_log_count: member.commit_log_count,
        commit_log_bytes: config.memory.commit_log,
        max_unsynced_bytes: config.memory.unsynced,
        max_backlog_bytes: config.memory.storage_queue,
        force_snapshot_sync: member.force_snapshot_sync,
        reconfig_enabled: config.reconfig_enabled,
        last_counter: u32::MAX - member.initial_counter,
        is_unlisted_observer: member.is_unlisted_observer,
    }
}

/// `syncLimit`, or more if the heartbeat timeout is longer.
fn sync_limit(config: &ServerConfig, member: &EnsembleConfig) -> u64 {
    let ticks = member
        .heartbeat_timeout_ms
        .div_ceil(config.tick_time_ms.max(1));
    member.sync_limit.max(ticks).max(2)
}

/// The links to the other servers of an ensemble.
pub struct Peers {
    pub links: Arc<PeerLinks>,
    /// Receives what other servers send.
    pub inbox: Arc<PeerInbox>,
    /// The configured ensemble; `None` with `reconfigEnabled`.
    pub configured: Option<Ensemble>,
    /// The configured ensemble, if it may be newer than the one with which the server started.
    pending_list: Option<Ensemble>,
    /// Dropping this stops the thread that reloads the keytab for other servers.
    _keytab: Option<Sender<()>>,
}

impl Peers {
    /// Connects this server to the members of an ensemble and to the servers listed in its
    /// configuration.
    pub fn connect(&self, ensemble: &Ensemble) {
        self.links
            .set_ensemble(&with_configured_servers(self.configured.as_ref(), ensemble));
    }

    /// Connects to the members of `ensemble`, which is only known from votes. Servers that are
    /// neither in the `active` ensemble nor in the configured one are treated as non-members.
    pub fn connect_unconfirmed(&self, ensemble: &Ensemble, active: &Ensemble) {
        let with_listed = |ensemble| {
            let servers = with_pending_servers(self.pending_list.as_ref(), ensemble);
            with_configured_servers(self.configured.as_ref(), &servers)
        };
        self.links
            .set_unconfirmed_ensemble(&with_listed(ensemble), &with_listed(active));
    }
}

/// Adds the servers of `pending_list` (a configured ensemble that may be newer than the stored one)
/// to `ensemble`, because an election needs their answers.
fn with_pending_servers(pending_list: Option<&Ensemble>, ensemble: &Ensemble) -> Ensemble {
    let mut all = ensemble.clone();
    for (id, member) in pending_list.iter().flat_map(|list| &list.members) {
        all.members.entry(*id).or_insert_with(|| member.clone());
    }
    all
}

/// Listens for other servers and starts connecting to them.
///
/// # Errors
/// When the peer port is unavailable and retrying wouldn't help, or the keytab is unusable.
pub fn connect(
    config: &ServerConfig,
    member: &EnsembleConfig,
    trust: Option<SecretConfig>,
    shared: &Arc<Shared>,
) -> Result<Peers, StartError> {
    let inbox = Arc::new(PeerInbox::new(Arc::clone(shared)));
    let sasl = shared.passwords.as_ref().map(Passwords::sasl);
    let (audit_log, sasl) = (shared.audit_log.as_ref(), sasl.as_deref());
    let (logins, keytab) = peer_logins::start(&member.login, &config.auth, audit_log, sasl)?;
    let events = Arc::<PeerInbox>::clone(&inbox);
    let tracker = &shared.ensemble.cluster_id;
    let own = (tracker.own(), shared.health.lock().recovering.is_none());
    let links = start_links(config, member, own, trust, logins, events)?;
    let links = Arc::new(links);
    shared.ensemble.links.get_or_init(|| Arc::downgrade(&links));
    let announcer = Arc::clone(&links);
    // The id can't have changed meanwhile, because the replica isn't running yet.
    tracker.subscribe(move |id| announcer.set_cluster_id(id));
    Ok(Peers {
        links,
        inbox,
        configured: member.configured.clone(),
        pending_list: pending_list(member).cloned(),
        _keytab: keytab,
    })
}

/// Opens the peer port, and dials every server that the files or the configuration name.
pub(super) fn start_links(
    config: &ServerConfig,
    member: &EnsembleConfig,
    (cluster_id, is_intact): (ClusterId, bool),
    trust: Option<SecretConfig>,
    logins: Option<Logins>,
    events: Arc<dyn PeerEvents>,
) -> Result<PeerLinks, StartError> {
    let mut parameters = parameters(config, member);
    parameters.cluster_id = Some(cluster_id);
    parameters.is_intact = is_intact;
    parameters.shared_secret = trust;
    parameters.logins = logins;
    let servers = with_configured_servers(member.configured.as_ref(), &member.ensemble);
    let servers = with_pending_servers(pending_list(member), &servers);
    let certificates = member.certificates.as_ref();
    let tls = certificates.map(|it| {
        PeerTls::new(
            it.encryption,
            member.tls.checked_names(),
            Arc::clone(&it.in_use),
        )
        .with_trust_store(config.pki.trust.clone())
    });
    Ok(PeerLinks::start(parameters, &servers, tls, events)?)
}

fn pending_list(member: &EnsembleConfig) -> Option<&Ensemble> {
    // Without `reconfigEnabled`, the pending list is the configured one.
    let list = member.pending_list.as_ref();
    list.filter(|_| member.configured.is_none())
}

fn parameters(config: &ServerConfig, member: &EnsembleConfig) -> Parameters {
    let mut parameters = Parameters::with_defaults(member.me);
    parameters.identity = member.name.as_deref().map(fingerprint);
    parameters.listen = if member.quorum_listen_on_all_ips {
        Listen::AllInterfaces
    } else {
        Listen::OwnAddresses
    };
    parameters.client_ports = ClientPortNumbers {
        plain: config.client_address.map(|it| it.port()),
        secure: config.client_tls.secure_address.map(|it| it.port()),
    };
    parameters.bind_attempts = member.election_port_bind_retry;
    parameters.connect_timeout = Duration::from_millis(member.cnxn_timeout_ms);
    parameters.handshake_timeout = Duration::from_millis(member.handshake_timeout_ms);
    let tick_ms = config.tick_time_ms;
    parameters.keep_alive_interval = Duration::from_millis(tick_ms.div_ceil(2));
    parameters.keep_alive_timeout =
        Duration::from_millis(tick_ms.saturating_mul(sync_limit(config, member)));
    parameters.max_message_bytes = parameters
        .max_message_bytes
        .max(config.jute_max_buffer.saturating_mul(2));
    let timeout_ms = member.init_limit.saturating_mul(config.tick_time_ms);
    parameters.bulk_timeout = Duration::from_millis(timeout_ms);
    parameters.replacement_delay = Duration::from_millis(timeout_ms);
    parameters.send_queue_bytes = config.memory.send_queue;
    parameters.receive_bytes = config.memory.receive_queue;
    parameters.allows_apache = member.apache;
    parameters.observer_master_port = member.observer_master_port;
    // A server that is new, or was removed, must at least learn who leads.
    parameters.joiners = Joiners::Admitted;
    parameters
}
