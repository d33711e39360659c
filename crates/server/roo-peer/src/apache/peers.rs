//! Decides whether a member is an Apache ZooKeeper server, and whether to accept an incoming
//! connection that uses Apache ZooKeeper's protocol.

use roo_proto::ids::ServerId;
use tokio::time::timeout;

use crate::events::RefusalReason;
use crate::refusal::{Refusal, RefusedPeer};
use crate::secret::SecretPolicy;
use crate::transport::Shared;
use crate::transport::admission::{self, Caller, comes_from_member};
use crate::transport::kinds::DetectedKind;
use crate::transport::listen::election_port;

/// Whether a member could be an Apache ZooKeeper server.
pub(crate) fn may_be_apache(shared: &Shared, member: ServerId) -> bool {
    let has_port = || {
        let mut addresses = shared
            .member(member)
            .into_iter()
            .flat_map(|it| it.addresses);
        addresses.any(|address| election_port(&address).is_some())
    };
    let demands_proof = |policy: &SecretPolicy| policy.requires_proof(member, true);
    shared.parameters.allows_apache
        && !shared.secret_policy.as_ref().is_some_and(demands_proof)
        && has_port()
}

/// Whether a member is an Apache ZooKeeper server. If that isn't known, waits until this server has
/// connected to its election port.
pub(crate) async fn is_apache(shared: &Shared, member: ServerId) -> bool {
    if !may_be_apache(shared, member) {
        return false;
    }
    shared.elections.dial_now(member);
    if shared.kinds.was_apache(member) {
        return true;
    }
    let kind = timeout(
        shared.parameters.handshake_timeout,
        shared.kinds.wait(member),
    );
    matches!(kind.await, Ok(DetectedKind::Apache(_)))
}

/// Whether a caller may speak Apache's protocol as server `id`. A refusal goes to the refusal log.
pub(super) async fn admit(shared: &Shared, id: ServerId, caller: &Caller) -> bool {
    if !shared.instances.has_joined().await {
        return false;
    }
    let refused_peer = RefusedPeer::Caller(id);
    if let Err(refused) = check(shared, id, caller).await {
        shared.refusal_log.report(&refused_peer, refused);
        return false;
    }
    shared.refusal_log.forget(&refused_peer);
    true
}

/// Checks a caller that claims to be server `id`. Apache's protocol can't authenticate with the
/// shared secret, so the caller is refused if the secret is required. Without a certificate or a
/// login, the caller must at least come from the address of a member.
async fn check(shared: &Shared, id: ServerId, caller: &Caller) -> Result<(), Refusal> {
    let refused = |reason, why: &str| {
        let text = format!(
            "server {} at {}, an Apache ZooKeeper server, is refused: {why}",
            id.0, caller.from
        );
        Refusal { reason, text }
    };
    if !shared.parameters.allows_apache {
        let why = "this server only accepts RooKeeper servers (peer.apache=false)";
        return Err(refused(RefusalReason::NotAPeer, why));
    }
    let ensemble = shared.ensemble();
    let explain = |reason| refused(reason, &advice(reason, id));
    admission::check(shared, &ensemble, (id, caller), explain)?;
    if caller.has_credentials() || comes_from_member(shared, &ensemble, caller.from).await {
        return Ok(());
    }
    let why = "it connects from an address that no server.N line names; correct the lines, or use \
               TLS (sslQuorum=true) or logins (quorum.auth.enableSasl=true) between servers";
    Err(refused(RefusalReason::NotAMember, why))
}

/// What to do about an Apache ZooKeeper server that [`admission::check`] refuses.
fn advice(reason: RefusalReason, id: ServerId) -> String {
    match reason {
        RefusalReason::SameId => {
            "this server has the same id; give each server its own myid".into()
        }
        RefusalReason::NoSecret => {
            "it can't authenticate with the shared secret, which this server requires; to use \
             Apache ZooKeeper servers, restart all RooKeeper servers with peer.secretFile=none"
                .into()
        }
        RefusalReason::NoLogin => {
            "it does not log in; set quorum.auth.learnerRequireSasl=true there".into()
        }
        _ => format!("it isn't in the ensemble; add a server.{} line here", id.0),
    }
}
