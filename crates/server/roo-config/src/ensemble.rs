//! Settings that only servers of an ensemble need.

use std::path::PathBuf;
use std::sync::Arc;

use roo_proto::ensemble::{Endpoints, Ensemble, Member, MemberRole};
use roo_proto::ids::ServerId;
use roo_proto::settings::{BindAttempts, DEFAULT_PRIORITY, ReadMode};

use super::dynamic::ConfigFiles;
use super::peer_login::PeerLoginConfig;
use super::peer_tls::PeerTlsConfig;
use super::read::{Read, file, flag, limit, one_of, raised_to, text_or_none, within, yes_or_no};
use super::table::settings;
use crate::peer_certificates::PeerCertificates;

/// The maximum of settings that Apache's server stores in a Java `int`.
const MAX_INT: u64 = i32::MAX as u64;
const READ_MODES: [(&str, ReadMode); 3] = [
    ("local", ReadMode::Local),
    ("leader", ReadMode::Leader),
    ("quorum", ReadMode::Quorum),
];

settings! {
    /// The settings of a server in an ensemble. Times are in ms unless the name says otherwise.
    #[derive(Clone, Debug)]
    pub struct EnsembleConfig {
        me: ServerId = ServerId(0),
        /// Whether this server observes an ensemble that doesn't list it. It never votes, and doesn't
        /// listen for other servers.
        is_unlisted_observer: bool = false,
        /// The active ensemble at startup: the configured one, or the one in which this server last
        /// served.
        ensemble: Ensemble = Ensemble::default(),
        /// The configured ensemble, set once the stored membership is loaded; `None` with
        /// `reconfigEnabled`.
        configured: Option<Ensemble> = None,
        /// The configured ensemble if it may be newer than the stored one, set once that is loaded.
        pending_list: Option<Ensemble> = None,
        /// The addresses of the configured ensemble, regardless of what the data directory has
        /// stored.
        endpoints: Endpoints = Endpoints::new(),
        /// An ensemble that was proposed before the last stop, and may not be active yet. It's
        /// newer than `ensemble`.
        next_ensemble: Option<Ensemble> = None,
        /// The files that record the ensemble; `None` without a configuration file.
        files: Option<ConfigFiles> = None,
        /// TLS with the other servers.
        tls: PeerTlsConfig = PeerTlsConfig::default(),
        /// The loaded certificates for TLS between servers; `None` without TLS.
        certificates: Option<Arc<PeerCertificates>> = None,
        /// How the servers log in to each other.
        login: PeerLoginConfig = PeerLoginConfig::default(),
    }
    keys {
        /// Address of server N:
        /// `host:peerPort[:electionPort][:participant\|observer][;[[host:]clientPort][;[host:]secureClientPort]]`.
        /// Separate several addresses by `\|`; write IPv6 addresses in brackets. The election port
        /// is for members that run Apache ZooKeeper.
        "server.N", "none";
        /// Servers of group G, separated by colons. With groups, a quorum is a majority of the
        /// groups, in each of which a majority by weight agrees.
        "group.G", "none";
        /// Weight of server N in its group.
        "weight.N", "1";
        /// All servers as `1=host:2888,2=host:2888`, instead of `server.N` lines. Same as
        /// `--peers`.
        "peers", "none";
        /// Id of this server. If `myid` exists, both must agree. Same as `--id`.
        "id", "the file myid in dataDir";
        /// Name of the ensemble. Servers refuse connections from servers with another name.
        "ensemble.name" => name: Option<String> = None, text_or_none, "none";
        /// Ticks that a server has to connect to the leader and catch up.
        "initLimit" => init_limit: u64 = 10, within(1..=MAX_INT), "required in a file; 10";
        /// Ticks without a message after which leader and follower close their connection. No server
        /// keeps its clients for longer without a leader.
        "syncLimit" => sync_limit: u64 = 5, within(1..=MAX_INT), "required in a file; 5";
        /// Time in ms between heartbeats from server to server. At most a twelfth of
        /// `minSessionTimeout` is used.
        "peer.heartbeatIntervalMs" => heartbeat_interval_ms: u64 = 0,
            within(1..=MAX_INT), "a fifth of the timeout";
        /// Time in ms without a heartbeat after which a server suspects its leader; an election
        /// begins when a quorum does. Twice the round-trip time is added. Apache's servers get `syncLimit`.
        "peer.heartbeatTimeoutMs" => heartbeat_timeout_ms: u64 = 0,
            within(1..=MAX_INT), "500, or tickTime x syncLimit if that is less";
        /// `participant` or `observer`. The `server.N` line takes precedence. An observer needs no
        /// line of its own, so it can follow an ensemble that doesn't know it.
        "peerType" => peer_type: Option<MemberRole> = None, peer_type, "participant";
        /// Runs a single server without an ensemble. `false` makes it an ensemble of one, which can
        /// grow.
        "standaloneEnabled" => standalone_enabled: bool = true, flag;
        /// File with the `server`, `group` and `weight` lines, which reconfigurations rewrite. Its
        /// name ends in its version. If the server can't write beside `zoo.cfg`, it uses
        /// `roo.dynamic` in dataDir.
        "dynamicConfigFile", "none";
        /// Election algorithm. Only 3 is supported.
        "electionAlg", "3";
        /// Listens for other servers on all addresses instead of only the one in this server's
        /// line.
        "quorumListenOnAllIPs" => quorum_listen_on_all_ips: bool = false, flag;
        /// Time in ms to connect to another server.
        "cnxTimeout" => cnxn_timeout_ms: u64 = 5000, within(0..);
        /// Time in ms that another server has to identify itself after connecting.
        "quorumCnxnTimeoutMs" => handshake_timeout_ms: u64 = 0,
            handshake_timeout, "-1: tickTime x syncLimit";
        /// Attempts to listen for other servers, one each second; 0: no limit.
        "electionPortBindRetry" => election_port_bind_retry: BindAttempts = BindAttempts::Auto,
            bind_attempts, "until this server's name has an address of this host; 10 while the port is taken";
        /// Works with members that run Apache ZooKeeper. They don't know the shared secret, so turn
        /// this off once you no longer need them.
        "peer.apache" => apache: bool = true, flag;
        /// Port on which followers serve observers. For members that run Apache ZooKeeper: observers
        /// use Apache's followers, and followers relay Apache's observers to the leader.
        "observerMasterPort" => observer_master_port: Option<u16> = None, port_or_none, "none";
        /// File with the shared secret with which servers authenticate each other; `roo ensemble
        /// secret` makes one. `none` turns the secret off.
        "peer.secretFile".protecting() => secret_file: Option<PathBuf> = None,
            file, "roo.secret in dataDir, if it exists";
        /// Time in ms after which a vote is sent again during an election. Doubles each time.
        "fastleader.minNotificationInterval" => min_notification_interval_ms: u64 = 200,
            raised_to(1, within(0..));
        /// Maximum of that interval in ms.
        "fastleader.maxNotificationInterval" => max_notification_interval_ms: u64 = 60000,
            raised_to(1, within(0..));
        /// Time in ms between attempts to reach a new leader.
        "leaderConnectDelayDuringRetryMs" => leader_connect_delay_during_retry_ms: u64 = 10,
            within(0..);
        /// A leader hands over to a follower with a higher number. With 0, it does so as soon as
        /// possible.
        "leaderPriority" => leader_priority: u32 = DEFAULT_PRIORITY, within(0..), "1";
        /// `no` makes the leader reject clients.
        "leaderServes" => leader_serves: bool = true, yes_or_no, "yes";
        /// Makes an observer write logs and snapshots.
        "syncEnabled" => sync_enabled: bool = true, flag;
        /// Alias of `syncEnabled`, which takes precedence.
        "observer.syncEnabled", "true";
        /// Always sends followers a whole snapshot. For tests.
        "forceSnapshotSync" => force_snapshot_sync: bool = false, flag;
        /// Makes each epoch shorter by this many transactions, so that the next one begins earlier. For
        /// tests.
        "testing.initialZxid" => initial_counter: u32 = 0, within(0..=u32::MAX - 16);
        /// A follower catches up from the log if that is smaller than this share of a snapshot.
        /// Negative values always send a snapshot.
        "snapshotSizeFactor" => snapshot_size_factor: f64 = 0.33, size_factor;
        /// Transactions kept in memory for followers that reconnect. Less than 500 counts as 500.
        "commitLogCount" => commit_log_count: usize = 500, raised_to(500, limit);
        /// Creates sessions that only their server knows, which saves a write for each.
        "localSessionsEnabled" => local_sessions: bool = false, flag;
        /// Turns a local session into an ordinary one when it creates an ephemeral node.
        "localSessionsUpgradingEnabled" => local_sessions_upgrading: bool = false, flag;
        /// Lets a server without a quorum serve reads to clients that accept it. Also allows the
        /// word `isro`.
        "readonlymode.enabled" => read_only_mode: bool = false, flag;
        /// How reads are answered. `local`: from the server's own state, which may lag, as in
        /// Apache's; `leader`: after asking the leader for its latest commit; `quorum`: the
        /// leader also checks with a quorum that it still leads.
        "readMode" => read_mode: ReadMode = ReadMode::Local, one_of(READ_MODES), "local";
    }
}

fn peer_type(text: &str, _: Option<MemberRole>) -> Read<Option<MemberRole>> {
    let roles = [
        ("participant", MemberRole::Voter),
        ("observer", MemberRole::Observer),
    ];
    one_of(roles)(&text.to_ascii_lowercase(), MemberRole::Voter).map(Some)
}

/// Parses a timeout in ms; -1 selects the default.
fn handshake_timeout(text: &str, default: u64) -> Read<u64> {
    let ms = within(-1..=i32::MAX)(text, 0)?;
    Ok(u64::try_from(ms).unwrap_or(default))
}

/// Parses a port. As in Apache's server, 0 and negative numbers mean none.
fn port_or_none(text: &str, _: Option<u16>) -> Read<Option<u16>> {
    let port = within(i64::from(i32::MIN)..=u16::MAX.into())(text, 0_i64)?;
    Ok(u16::try_from(port).ok().filter(|port| *port > 0))
}

fn bind_attempts(text: &str, _: BindAttempts) -> Read<BindAttempts> {
    Ok(match within(0..=u32::MAX)(text, 0)? {
        0 => BindAttempts::Unlimited,
        most => BindAttempts::Exactly(most),
    })
}

fn size_factor(text: &str, default: f64) -> Read<f64> {
    let factor: Option<f64> = text.parse().ok().filter(|factor: &f64| factor.is_finite());
    let factor = factor.ok_or("a share of the snapshot size from 0 to 1, or -1")?;
    Ok(if factor > 1.0 { default } else { factor })
}

impl EnsembleConfig {
    /// This server's entry (`server.N` line) in the ensemble; `None` if it hasn't joined yet.
    #[must_use]
    pub fn my_member(&self) -> Option<&Member> {
        self.ensemble.members.get(&self.me)
    }

    /// Minimum number of voters after a reconfiguration. It's two if a single voter would be a
    /// standalone server.
    #[must_use]
    pub fn fewest_voters(&self) -> usize {
        if self.standalone_enabled { 2 } else { 1 }
    }
}
