//! The handshake that begins every gRPC stream between two RooKeeper servers. Each side sends a
//! `Hello` that identifies it, and checks the other's. This module has the checks that both sides
//! make, and the log messages that explain a refusal.

use std::net::SocketAddr;

use bytes::Bytes;
use roo_proto::ensemble::host_and_port;
use roo_proto::ids::ServerId;
use roo_zab::effect::Applicant;
use roo_zab::instances::{Answer, ProcessId, Standing};
use roo_zab::message::LinkId;

use crate::events::{ClientPortNumbers, ClusterId, RefusalReason};
use crate::login;
use crate::secret::Nonce;
use crate::stream::Purpose;
use crate::transport::LocalServer;
use crate::transport::instances::{Key, key_hash};

/// The protocol's major version. Servers with another one are refused.
pub(crate) const MAJOR: u32 = 4;
/// The protocol's minor version, increased when new kinds of packets are added.
pub(crate) const MINOR: u32 = 0;

/// The first frame in each direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) major: u32,
    pub(crate) minor: u32,
    /// A hash of the name of the sender's ensemble, if a name is configured.
    pub(crate) identity: Option<u64>,
    pub(crate) from: ServerId,
    pub(crate) instance: u64,
    pub(crate) to: ServerId,
    pub(crate) purpose: Purpose,
    /// The dialler's id for the link that the stream belongs to, or 0.
    pub(crate) link: LinkId,
    pub(crate) config_version: i64,
    /// Name and version, for the other server's log.
    pub(crate) software: String,
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) client_ports: ClientPortNumbers,
    /// Set by the dialling server if it has the ensemble's shared secret.
    pub(crate) nonce: Option<Nonce>,
    /// MACs that prove the shared secret. Set by the accepting server after the dialler has proved
    /// it.
    pub(crate) proof: Vec<Vec<u8>>,
    /// A SASL token: the first one if the dialling server sends it, the last one if the acceptor
    /// does.
    pub(crate) login: Option<Bytes>,
    /// The members that the sender knows to have the shared secret.
    pub(crate) members_with_secret: Vec<ServerId>,
    /// Set by the dialling server; see [`ProcessId::key_hash`].
    pub(crate) key: Option<Key>,
    /// Whether the dialling server only wants the answer's Hello.
    pub(crate) is_probe: bool,
    /// Set by the accepting server.
    pub(crate) presence: Option<Presence>,
}

/// What an accepting server says about its process; see [`Answer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Presence {
    pub(crate) key_hash: u128,
    pub(crate) standing: Standing,
    pub(crate) is_intact: bool,
    pub(crate) knows_other: bool,
    /// Whether it takes the caller for a twin.
    pub(crate) is_twin: bool,
}

impl Hello {
    /// The process that has sent this Hello as a caller.
    pub(crate) fn caller(&self) -> ProcessId {
        ProcessId {
            instance: self.instance,
            key_hash: self.key.map(key_hash),
        }
    }

    /// This Hello as an accepting server's answer.
    pub(crate) fn answer(&self, is_mismatched: bool) -> Answer {
        // Version 0.6.0 only reveals whether it has ever served.
        let has_served = self.cluster_id.is_some_and(|it| it.is_settled);
        let standing = if has_served {
            Standing::Serving
        } else {
            Standing::Looking
        };
        Answer {
            process: ProcessId {
                instance: self.instance,
                key_hash: self.presence.map(|it| it.key_hash),
            },
            standing: self.presence.map_or(standing, |it| it.standing),
            is_intact: self.presence.map_or(has_served, |it| it.is_intact),
            cluster_id: self.cluster_id,
            is_mismatched,
            knows_other: self.presence.is_some_and(|it| it.knows_other),
        }
    }
}

impl LocalServer {
    pub(crate) fn hello(&self, to: ServerId, purpose: Purpose) -> Hello {
        Hello {
            major: MAJOR,
            minor: MINOR,
            identity: self.identity,
            from: self.id,
            instance: self.instance.number,
            to,
            purpose,
            link: LinkId(0),
            config_version: self.ensemble.version,
            software: concat!("RooKeeper ", env!("CARGO_PKG_VERSION")).to_owned(),
            cluster_id: self.cluster_id,
            client_ports: self.client_ports,
            nonce: None,
            proof: Vec::new(),
            login: None,
            members_with_secret: Vec::new(),
            key: None,
            is_probe: false,
            presence: None,
        }
    }

    /// Checks the Hello of the other side, whichever of the two has dialled.
    pub(crate) fn check(&self, theirs: &Hello) -> Result<(), RefusalReason> {
        if theirs.major < MAJOR {
            return Err(RefusalReason::TooOld);
        }
        if theirs.major > MAJOR {
            return Err(RefusalReason::TooNew);
        }
        if let (Some(ours), Some(theirs)) = (self.identity, theirs.identity)
            && ours != theirs
        {
            return Err(RefusalReason::OtherEnsemble);
        }
        if let (Some(ours), Some(theirs)) = (self.cluster_id, theirs.cluster_id)
            && ours.conflicts_with(theirs)
        {
            return Err(RefusalReason::OtherEnsemble);
        }
        if theirs.from == self.id {
            return Err(RefusalReason::SameId);
        }
        Ok(())
    }
}

/// Describes a refusal and its remedy in one line, for the server that was dialled from `remote`.
pub(crate) fn inbound_refusal_text(
    reason: RefusalReason,
    local: &LocalServer,
    theirs: &Hello,
    remote: &str,
) -> String {
    let caller = format!("server {} at {remote}", theirs.from.0);
    match reason {
        RefusalReason::WrongId => format!(
            "{caller} expects server {} here, but this is server {}: check its server.{} line and \
             the myid files of both servers",
            theirs.to.0, local.id.0, theirs.to.0
        ),
        RefusalReason::NotAMember => format!(
            "{caller} is not in the ensemble of this server: add a server.{} line, or set \
             reconfigEnabled=true and add it with reconfig",
            theirs.from.0
        ),
        RefusalReason::IdInUse => format!(
            "two servers claim to be server {0}: the one at {remote} is refused, because another \
             one has answered at the address in the server.{0} line; stop it if it's a copy, or \
             give each server its own myid",
            theirs.from.0
        ),
        RefusalReason::NoSecret => format!(
            "{caller} is refused: it does not have the ensemble's shared secret; copy roo.secret \
             from this server's dataDir to its dataDir and restart it"
        ),
        RefusalReason::NoLogin => format!(
            "{caller} is refused: it does not log in; set quorum.auth.learnerRequireSasl=true there"
        ),
        _ => common_refusal_text(reason, local, theirs, &caller),
    }
}

/// Describes a refusal and its remedy in one line, for the server that dialled `to` at `endpoint`.
pub(crate) fn outbound_refusal_text(
    reason: RefusalReason,
    local: &LocalServer,
    to: ServerId,
    theirs: &Hello,
    endpoint: &str,
) -> String {
    match reason {
        RefusalReason::WrongId => format!(
            "the server at {endpoint} is server {}, not {}: check the server.{} line here and the \
             myid file there",
            theirs.from.0, to.0, to.0
        ),
        RefusalReason::NotAMember => format!(
            "server {} at {endpoint} does not know this server: add a server.{} line there, or set \
             reconfigEnabled=true there and add this server with reconfig",
            to.0, local.id.0
        ),
        RefusalReason::NoSecret => format!(
            "server {} at {endpoint} refuses this server, which does not have the ensemble's shared \
             secret: copy roo.secret from its dataDir to this server's dataDir and restart",
            to.0
        ),
        RefusalReason::NoLogin => format!(
            "server {} at {endpoint} refuses this server, which does not log in: set \
             quorum.auth.learnerRequireSasl=true on this server",
            to.0
        ),
        RefusalReason::IdInUse => format!(
            "server {0} at {endpoint} refuses this server, because another server {1} has \
             answered at the address in its server.{1} line: if this is a copy, stop it or list \
             only the copies in its zoo.cfg; if it replaces that server, the address must point \
             to this host",
            to.0, local.id.0
        ),
        RefusalReason::WrongLogin => login::rejected(to, endpoint).text,
        RefusalReason::WrongCertificate => format!(
            "server {0} at {endpoint} refuses this server, whose certificate does not name a \
             host of the server.{1} line there: issue one that does or, if this host is new, run \
             `roo member add` or `roo member replace`",
            to.0, local.id.0
        ),
        _ => {
            let callee = format!("server {} at {endpoint}", to.0);
            common_refusal_text(reason, local, theirs, &callee)
        }
    }
}

/// The reason with which a leader closes the link of an unproven learner.
pub(crate) const UNPROVEN: &str = "Unproven";

/// Describes, for a leader, a caller that it keeps waiting.
pub(crate) fn unproven_caller_text(
    (id, from): (ServerId, SocketAddr),
    applicant: Applicant,
    is_member: bool,
) -> String {
    let (peer_port, election_port) = applicant.ports.unwrap_or((2888, Some(3888)));
    // A copy of a member has that member's line, which says nothing about where the copy runs.
    let host = applicant.host.filter(|_| !is_member);
    let host = host.unwrap_or_else(|| from.ip().to_canonical());
    let mut line = host_and_port(&host.to_string(), peer_port);
    line.extend(election_port.map(|port| format!(":{port}")));
    line.extend(applicant.is_observer.then_some(":observer"));
    let [plain, secure] = applicant
        .client_ports
        .map(|it| it.map_or_default(|it| it.to_string()));
    line += format!(";{plain};{secure}").trim_end_matches(';');
    let (why, command) = match is_member {
        true => (
            "it doesn't answer at the address in that server's line. If that is a name, check what it \
             resolves to here. If the server has moved",
            format!("replace {}", id.0),
        ),
        false => (
            "no member lists it at that address. If it belongs to this ensemble",
            "add".to_owned(),
        ),
    };
    format!(
        "server {0} at {1} waits, and gets no data, because {why}, \
         run `roo member {command} '{0}={line}'`, or give all servers a shared secret; otherwise stop it",
        id.0,
        from.ip().to_canonical()
    )
}

/// Describes, for a learner, why its leader keeps it waiting.
pub(crate) fn unproven_text(me: ServerId, leader: ServerId) -> String {
    format!(
        "this server waits, and gets no data, because its leader, server {}, finds no server.{} line \
         whose address leads here. The leader's log and `roo status` have the `roo member` command that \
         admits it; a shared secret on all servers does that, too. If this server was removed, stop it",
        leader.0, me.0
    )
}

/// Advice for a new server that has the secret before the rest of its ensemble.
const JOIN_WITHOUT_SECRET_ADVICE: &str = "To join servers that don't have the secret yet, start this \
    server with peer.secretFile=none, and remove that setting once it has served";

/// Describes the problem and its remedy when the dialled server doesn't prove the shared secret.
pub(crate) fn missing_secret_text(to: ServerId, endpoint: &str) -> String {
    format!(
        "the server at {endpoint} is not trusted: it did not authenticate with the ensemble's \
         shared secret, which is required for server {}; copy roo.secret from this server's \
         dataDir to its dataDir and restart it. {JOIN_WITHOUT_SECRET_ADVICE}",
        to.0
    )
}

/// Describes the refusals that read the same on both sides. `peer_name` names the other server.
fn common_refusal_text(
    reason: RefusalReason,
    local: &LocalServer,
    theirs: &Hello,
    peer_name: &str,
) -> String {
    let hex = |identity: Option<u64>| {
        identity.map_or_else(|| "unknown".to_owned(), |id_bits| format!("{id_bits:016x}"))
    };
    match reason {
        RefusalReason::SameId => format!(
            "{peer_name} claims to be server {}, like this server: give each server its own myid",
            local.id.0
        ),
        RefusalReason::OtherEnsemble if local.identity == theirs.identity => format!(
            "{peer_name} has the data of another ensemble (history {}, here {}): a server.N line has a \
             wrong address, or one of the two started on a copy or on data of its own. To let a \
             server copy everything from its ensemble, stop it and run `roo recover zoo.cfg --rejoin`",
            hex(theirs.cluster_id.map(|cluster| cluster.id)),
            hex(local.cluster_id.map(|cluster| cluster.id))
        ),
        RefusalReason::OtherEnsemble => format!(
            "{peer_name} belongs to another ensemble ({}, here {}): check the server lines, or run \
             `roo recover zoo.cfg --rejoin` on the one that moves",
            hex(theirs.identity),
            hex(local.identity)
        ),
        RefusalReason::TooOld => format!(
            "{peer_name} ({1:?}) uses version {0} of the peer protocol, this server uses \
             {MAJOR}: upgrade it",
            theirs.major, theirs.software
        ),
        RefusalReason::TooNew => format!(
            "{peer_name} ({1:?}) uses version {0} of the peer protocol, this server uses \
             {MAJOR}: upgrade this server",
            theirs.major, theirs.software
        ),
        RefusalReason::WrongSecret => format!(
            "{peer_name} has a different shared secret from this server: copy the same roo.secret to \
             the dataDir of every server"
        ),
        _ => format!("{peer_name} does not speak RooKeeper's peer protocol"),
    }
}
