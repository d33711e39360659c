//! The protocol-independent part of the connections between servers, used by both the gRPC protocol
//! and Apache ZooKeeper's: shared state, listening, dialling, admission and queues.
//!
//! In reading order: [`listen`], [`accept`] and [`dial`] open connections, and [`unidentified`]
//! limits their number; [`admission`] decides which callers are served, [`instances`] chooses
//! between those with the same id, and [`kinds`] remembers their protocols; [`elections`] holds the
//! newest election votes; [`registry`] holds the leader-learner links, each with a send [`queue`]
//! whose size is estimated by [`message_size`].

pub(crate) mod accept;
pub(crate) mod admission;
pub(crate) mod dial;
pub(crate) mod elections;
pub(crate) mod instances;
pub(crate) mod kinds;
pub(crate) mod listen;
pub(crate) mod message_size;
pub(crate) mod queue;
pub(crate) mod registry;
pub(crate) mod unidentified;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use parking_lot::Mutex;
use roo_proto::ensemble::{Ensemble, Member};
use roo_proto::ids::ServerId;
use roo_zab::instances::OwnClaim;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::admission::MemberAddresses;
use self::elections::Elections;
use self::instances::{Instance, Instances};
use self::kinds::PeerKinds;
use self::listen::Listeners;
use self::registry::Registry;
use self::unidentified::{PeerConnections, UnidentifiedConnections};
use crate::events::{ClientPortNumbers, ClusterId, PeerEvents};
use crate::limits::LEADER_REDIAL_DELAY;
use crate::parameters::Parameters;
use crate::refusal::RefusalLog;
use crate::secret::SecretPolicy;
use crate::stream::{PeerStream, Socket};
use crate::tls::{BoxError, PeerTls, SecuredStream};

/// State shared by all tasks.
pub(crate) struct Shared {
    pub(crate) parameters: Parameters,
    tls: Option<Tls>,
    pub(crate) local: Mutex<LocalServer>,
    /// The ensemble without what is known only from election messages, which anyone can send.
    pub(crate) confirmed: Mutex<Ensemble>,
    /// `None` without a shared secret.
    pub(crate) secret_policy: Option<SecretPolicy>,
    pub(crate) registry: Registry,
    pub(crate) refusal_log: RefusalLog,
    pub(crate) events: Arc<dyn PeerEvents>,
    pub(crate) elections: Elections,
    /// Which protocol the members speak.
    pub(crate) kinds: PeerKinds,
    pub(crate) instances: Instances,
    pub(crate) member_addresses: MemberAddresses,
    /// Counts this observer's searches for a follower to replicate from, to rotate among the
    /// followers.
    pub(crate) observer_master_searches: AtomicUsize,
    /// Leaders whose epoch was too old, or that refuse this server, and when they may be dialled
    /// again.
    redial_not_before: Mutex<BTreeMap<ServerId, Instant>>,
    pub(crate) listeners: tokio::sync::Mutex<Listeners>,
    pub(crate) election_listeners: tokio::sync::Mutex<Listeners>,
    /// Notified when this server's own addresses may have changed.
    pub(crate) addresses_changed: Notify,
    pub(crate) unidentified: Arc<UnidentifiedConnections>,
    peer_connections: Arc<PeerConnections>,
    /// Whether the peer port is bound. Also true for a non-member, which has no address to bind.
    pub(crate) is_listening: AtomicBool,
    /// Cancelled on shutdown.
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

struct Tls {
    rules: PeerTls,
    /// The runtime for the TLS handshakes of incoming connections.
    handshakes: Handle,
}

impl Shared {
    /// Creates the state. `tls` includes the runtime for the handshakes of incoming connections.
    pub(crate) fn new(
        parameters: Parameters,
        instance: Instance,
        ensemble: &Ensemble,
        tls: Option<(PeerTls, Handle)>,
        events: Arc<dyn PeerEvents>,
    ) -> Self {
        Self {
            local: Mutex::new(LocalServer {
                id: parameters.id,
                instance,
                identity: parameters.identity,
                cluster_id: parameters.cluster_id,
                client_ports: parameters.client_ports,
                ensemble: ensemble.clone(),
                own_member: ensemble.members.get(&parameters.id).cloned(),
            }),
            confirmed: Mutex::new(ensemble.clone()),
            tls: tls.map(|(rules, handshakes)| Tls { rules, handshakes }),
            secret_policy: parameters.shared_secret.as_ref().map(SecretPolicy::new),
            registry: Registry::new(Arc::clone(&events), &parameters),
            refusal_log: RefusalLog::new(Arc::clone(&events)),
            events,
            elections: Elections::default(),
            kinds: PeerKinds::default(),
            instances: Instances::new(OwnClaim::new(parameters.id, parameters.is_intact)),
            member_addresses: MemberAddresses::default(),
            observer_master_searches: AtomicUsize::new(0),
            redial_not_before: Mutex::default(),
            listeners: tokio::sync::Mutex::default(),
            election_listeners: tokio::sync::Mutex::default(),
            addresses_changed: Notify::new(),
            unidentified: Arc::default(),
            peer_connections: Arc::default(),
            is_listening: AtomicBool::new(false),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            parameters,
        }
    }

    /// A copy of the active ensemble.
    pub(crate) fn ensemble(&self) -> Ensemble {
        self.local.lock().ensemble.clone()
    }

    pub(crate) fn member(&self, id: ServerId) -> Option<Member> {
        self.local.lock().ensemble.members.get(&id).cloned()
    }

    pub(crate) fn is_member(&self, id: ServerId) -> bool {
        self.local.lock().ensemble.members.contains_key(&id)
    }

    /// The rules for TLS, if servers are known by their recorded keys.
    pub(crate) fn pinned_tls(&self) -> Option<&PeerTls> {
        self.tls
            .as_ref()
            .map(|it| &it.rules)
            .filter(|it| it.trust.is_some())
    }

    /// Delays the next attempt to open a link to `leader`.
    pub(crate) fn delay_redial(&self, leader: ServerId) {
        let until = Instant::now() + LEADER_REDIAL_DELAY;
        self.redial_not_before.lock().insert(leader, until);
    }

    /// Encrypts a connection to a member, unless this server dials without TLS.
    pub(crate) async fn encrypt(
        &self,
        stream: TcpStream,
        peer: (ServerId, &Member),
        endpoint: &str,
    ) -> Result<SecuredStream, BoxError> {
        match &self.tls {
            Some(tls) => tls.rules.connect(stream, peer, endpoint).await,
            None => Ok((PeerStream::Left(Socket::new(stream)), None)),
        }
    }
}

/// This server's identity, and the ensemble it knows.
#[derive(Clone, Debug)]
pub(crate) struct LocalServer {
    pub(crate) id: ServerId,
    pub(crate) instance: Instance,
    /// A hash of the name of this server's ensemble, if a name is configured.
    pub(crate) identity: Option<u64>,
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) client_ports: ClientPortNumbers,
    pub(crate) ensemble: Ensemble,
    /// This server's entry in the last ensemble that contained it. Other servers reach it at these
    /// addresses even after it has been removed.
    pub(crate) own_member: Option<Member>,
}

impl LocalServer {
    pub(crate) fn set_ensemble(&mut self, ensemble: &Ensemble) {
        self.ensemble = ensemble.clone();
        let own = ensemble.members.get(&self.id);
        self.own_member = own.or(self.own_member.as_ref()).cloned();
    }

    /// All members except this server.
    pub(crate) fn others(&self) -> impl Iterator<Item = ServerId> + '_ {
        let members = self.ensemble.members.keys().copied();
        members.filter(|id| *id != self.id)
    }
}
