//! The settings for a server's connections to the other servers, taken from its configuration. A
//! *link* is the connection between a learner and its leader.

use std::time::Duration;

use roo_proto::ids::ServerId;
use roo_proto::settings::{BindAttempts, Listen};

use crate::events::{ClientPortNumbers, ClusterId};
use crate::login::Logins;
use crate::secret::SecretConfig;
use crate::stream::IdleTimer;

/// The parameters of a server's links. [`Parameters::with_defaults`] has the defaults.
#[derive(Clone, Debug)]
pub struct Parameters {
    /// This server's id.
    pub id: ServerId,
    /// A hash of the ensemble's configured name. Two servers refuse each other if both have one and
    /// they differ.
    pub identity: Option<u64>,
    /// The cluster id of this server's data, until [`crate::PeerLinks::set_cluster_id`] changes it.
    /// Two servers refuse each other if their cluster ids differ and both are final. A peer that gets
    /// a handshake without one can't make its own final while that connection lasts.
    pub cluster_id: Option<ClusterId>,
    /// Whether this server trusts its files, until [`crate::PeerLinks::set_state`] changes it.
    pub is_intact: bool,
    /// How long another process with this server's id must have been silent before this one replaces it.
    pub replacement_delay: Duration,
    /// This server's client ports, which it reports to the others.
    pub client_ports: ClientPortNumbers,
    /// Where to listen. Key `quorumListenOnAllIPs`.
    pub listen: Listen,
    /// How often to try to bind, with a second between attempts. Key `electionPortBindRetry`.
    pub bind_attempts: BindAttempts,
    /// Timeout for resolving a name and connecting. Key `cnxTimeout` (5 s).
    pub connect_timeout: Duration,
    /// Timeout for a handshake, and for the response to a query. Key `quorumCnxnTimeoutMs`.
    pub handshake_timeout: Duration,
    /// How often to probe an idle connection.
    pub keep_alive_interval: Duration,
    /// How long a connection may remain idle after a probe.
    pub keep_alive_timeout: Duration,
    /// Maximum size of a message. Must be the same on all servers; a larger message closes its
    /// link.
    pub max_message_bytes: usize,
    /// Maximum size of a link's send queue; the link is closed if it's exceeded. Between RooKeeper
    /// servers, flow control keeps the queue far shorter.
    pub send_queue_bytes: usize,
    /// [`crate::PeerLinks::send_bulk`] waits while more than this is queued.
    pub bulk_bytes: usize,
    /// Close a link if its peer reads nothing for this long while bulk data is waiting.
    pub bulk_timeout: Duration,
    /// How many received bytes per link may be waiting to be processed.
    pub receive_bytes: usize,
    /// Which servers besides the members may connect. Key `reconfigEnabled`.
    pub joiners: Joiners,
    /// The shared secret, if this server has one. Key `peer.secretFile`.
    pub shared_secret: Option<SecretConfig>,
    /// How servers log in to each other, if they do. Key `quorum.auth.enableSasl`.
    pub logins: Option<Logins>,
    /// Whether Apache ZooKeeper servers may be members. If so, this server also speaks their
    /// protocol, and listens on its election port.
    pub allows_apache: bool,
    /// The port on which followers serve observers. As a voter, this server listens on it; as an
    /// observer, it dials it on Apache ZooKeeper followers. Key `observerMasterPort`.
    pub observer_master_port: Option<u16>,
}

/// Whether servers outside the active ensemble may connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joiners {
    /// Non-members may connect, so that a reconfiguration can add them.
    Admitted,
    /// Non-members are refused.
    Refused,
}

impl Parameters {
    /// A new timer for a connection with keep-alive probes. Must be called in the runtime.
    pub(crate) fn idle_timer(&self) -> IdleTimer {
        IdleTimer::new(self.keep_alive_interval, self.keep_alive_timeout)
    }

    /// The default parameters for a server.
    #[must_use]
    pub fn with_defaults(id: ServerId) -> Self {
        Self {
            id,
            identity: None,
            cluster_id: None,
            is_intact: false,
            replacement_delay: Duration::from_secs(20),
            client_ports: ClientPortNumbers::default(),
            listen: Listen::OwnAddresses,
            bind_attempts: BindAttempts::Auto,
            connect_timeout: Duration::from_secs(5),
            handshake_timeout: Duration::from_secs(5),
            keep_alive_interval: Duration::from_secs(2),
            keep_alive_timeout: Duration::from_secs(4),
            max_message_bytes: 16 << 20,
            send_queue_bytes: 256 << 20,
            bulk_bytes: 4 << 20,
            bulk_timeout: Duration::from_secs(20),
            receive_bytes: 8 << 20,
            joiners: Joiners::Refused,
            shared_secret: None,
            logins: None,
            allows_apache: true,
            observer_master_port: None,
        }
    }
}
