//! Decides whether to accept a caller (a server that has connected to this one), whatever protocol
//! it speaks.

use std::collections::BTreeSet;
use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roo_proto::ensemble::{Ensemble, resolvable_host};
use roo_proto::ids::ServerId;
use roo_zab::instances::ProcessId;
use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::unidentified::PeerPermit;
use crate::events::RefusalReason;
use crate::limits::{DNS_CACHE_TTL, DNS_NEGATIVE_TTL, KEY_CHECK_INTERVAL};
use crate::parameters::Joiners;
use crate::refusal::Refusal;
use crate::tls::{self, TlsPeer};

/// Where a connection comes from, and what the other side has proved so far.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) from: SocketAddr,
    /// What TLS knows about the other side; `None` without TLS.
    pub(crate) tls: Option<Arc<TlsPeer>>,
    /// Whether it has logged in, with a password or with Kerberos.
    pub(crate) is_logged_in: bool,
    /// Whether it has proved the shared secret.
    pub(crate) has_secret: bool,
}

impl Caller {
    /// Whether it has presented the shared secret, a login or a certificate.
    pub(crate) fn has_credentials(&self) -> bool {
        let has_certificate = self.tls.as_ref().is_some_and(|tls| tls.names.is_some());
        self.has_secret || self.is_logged_in || has_certificate
    }

    /// `None` if it needs no address to vouch for it.
    pub(crate) fn claimant(&self, process: Option<ProcessId>) -> Option<Claimant> {
        let from = self.from;
        (!self.has_credentials()).then_some(Claimant { from, process })
    }
}

/// A caller without credentials.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claimant {
    pub(crate) from: SocketAddr,
    /// `None` in Apache's protocol.
    pub(crate) process: Option<ProcessId>,
}

/// Whether a connection `from` an address comes from one of these hosts.
pub(crate) fn is_among<'a>(from: IpAddr, hosts: impl IntoIterator<Item = &'a IpAddr>) -> bool {
    let from = from.to_canonical();
    // A server that connects to another one on its host may do so from any loopback address.
    let is_same = |host: &IpAddr| *host == from || (host.is_loopback() && from.is_loopback());
    hosts.into_iter().any(is_same)
}

/// Checks whether a caller may act as server `id`. `explain` builds the message for a refusal,
/// which depends on the protocol; only messages about certificates are built here.
pub(crate) fn check(
    shared: &Shared,
    ensemble: &Ensemble,
    (id, caller): (ServerId, &Caller),
    explain: impl Fn(RefusalReason) -> Refusal,
) -> Result<(), Refusal> {
    let parameters = &shared.parameters;
    let is_member = ensemble.members.contains_key(&id);
    if id == parameters.id {
        return Err(explain(RefusalReason::SameId));
    }
    if !is_member && parameters.joiners == Joiners::Refused {
        return Err(explain(RefusalReason::NotAMember));
    }
    if let Some(tls) = shared.pinned_tls() {
        tls.check_key(id, caller.tls.as_deref(), &caller.from.ip())?;
    }
    let is_authenticated = caller.has_secret || caller.is_logged_in;
    if let (Some(tls), Some(peer)) = (&shared.tls, &caller.tls)
        && !tls.rules.admits(peer, id, ensemble, is_authenticated)
    {
        return Err(tls::inbound_name_mismatch(id, caller.from, ensemble, peer));
    }
    let logins = parameters.logins.as_ref();
    if !caller.is_logged_in && logins.is_some_and(|logins| logins.are_required) {
        return Err(explain(RefusalReason::NoLogin));
    }
    let policy = shared.secret_policy.as_ref();
    if !caller.has_secret && policy.is_some_and(|it| it.requires_proof(id, is_member)) {
        return Err(explain(RefusalReason::NoSecret));
    }
    Ok(())
}

/// Waits until an open connection with `peer` would no longer be accepted.
pub(crate) async fn wait_until_refused(
    shared: &Shared,
    peer: ServerId,
    has_secret: bool,
    tls: Option<&TlsPeer>,
) {
    let key_is_refused = async {
        let Some(rules) = shared.pinned_tls() else {
            return pending().await;
        };
        while rules.check_key(peer, tls, &"").is_ok() {
            sleep(KEY_CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        () = key_is_refused => {}
        () = wait_until_secret_required(shared, (!has_secret).then_some(peer)) => {}
    }
}

/// Waits until the shared secret becomes mandatory for a peer that connected without it. Its stream
/// must then be closed, because it may be an impostor's. Never returns if `peer_without_secret` is
/// `None`.
pub(crate) async fn wait_until_secret_required(
    shared: &Shared,
    peer_without_secret: Option<ServerId>,
) {
    let (Some(policy), Some(peer)) = (&shared.secret_policy, peer_without_secret) else {
        return pending().await;
    };
    loop {
        let changed = policy.changed.notified();
        if policy.requires_proof(peer, shared.is_member(peer)) {
            return tracing::info!(
                "closing a connection with server {}: it has not authenticated with the shared \
                 secret, which is now required",
                peer.0
            );
        }
        changed.await;
    }
}

/// Counts a connection towards the limit of its peer. `None` if the peer has too many.
pub(crate) fn count_connection(shared: &Shared, peer: ServerId) -> Option<PeerPermit> {
    let ensemble = shared.ensemble();
    let is_member = |id| ensemble.members.contains_key(&id);
    let permit = shared.peer_connections.enter(peer, is_member);
    if permit.is_none() {
        tracing::debug!("server {} has too many connections", peer.0);
    }
    permit
}

/// Whether a member's host has this address.
pub(crate) async fn comes_from_member(
    shared: &Shared,
    ensemble: &Ensemble,
    from: SocketAddr,
) -> bool {
    let lookup_timeout = shared.parameters.connect_timeout;
    let addresses = &shared.member_addresses;
    addresses
        .contains(ensemble, from.ip(), lookup_timeout)
        .await
}

/// The resolved addresses of all members.
#[derive(Default)]
pub(crate) struct MemberAddresses {
    resolved: Mutex<ResolvedHosts>,
    /// Held while the names are resolved, so that a flood of callers causes only one lookup.
    resolving: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct ResolvedHosts {
    /// The members' host names at the time of the lookup.
    hosts: BTreeSet<String>,
    addresses: BTreeSet<IpAddr>,
    resolved_at: Option<Instant>,
}

impl ResolvedHosts {
    /// Whether the lookup was for the same `hosts`, and is more recent than `max_age`.
    fn is_fresh(&self, max_age: Duration, hosts: &BTreeSet<String>) -> bool {
        self.hosts == *hosts && self.resolved_at.is_some_and(|at| at.elapsed() < max_age)
    }
}

impl MemberAddresses {
    /// Whether a member's host has this address. Addresses can change, so they are resolved again
    /// for a caller that isn't known.
    async fn contains(&self, ensemble: &Ensemble, from: IpAddr, lookup_timeout: Duration) -> bool {
        let members = ensemble.members.values();
        let hosts = members.flat_map(|member| member.addresses.iter().map(|at| at.host.clone()));
        let hosts: BTreeSet<String> = hosts.collect();
        {
            let resolved = self.resolved.lock();
            if resolved.is_fresh(DNS_CACHE_TTL, &hosts) && is_among(from, &resolved.addresses) {
                return true;
            }
        }
        let _resolving = self.resolving.lock().await;
        if !self.resolved.lock().is_fresh(DNS_NEGATIVE_TTL, &hosts) {
            let addresses = resolve(&hosts, lookup_timeout).await;
            *self.resolved.lock() = ResolvedHosts {
                hosts: hosts.clone(),
                addresses,
                resolved_at: Some(Instant::now()),
            };
        }
        is_among(from, &self.resolved.lock().addresses)
    }
}

/// Resolves all names at once. Leaves out those that can't be resolved in time.
async fn resolve(hosts: &BTreeSet<String>, lookup_timeout: Duration) -> BTreeSet<IpAddr> {
    let mut lookups = JoinSet::new();
    for host in hosts.clone() {
        lookups.spawn(timeout(lookup_timeout, async move {
            let found = lookup_host((resolvable_host(&host), 0)).await;
            let found = found.into_iter().flatten();
            found
                .map(|address| address.ip().to_canonical())
                .collect::<Vec<_>>()
        }));
    }
    let mut addresses = BTreeSet::new();
    while let Some(lookup) = lookups.join_next().await {
        if let Ok(Ok(found)) = lookup {
            addresses.extend(found);
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_hosts_of_members_have_their_addresses() {
        let ensemble = |text| Ensemble::parse(text).unwrap();
        let lookup_timeout = Duration::from_secs(30);
        let contains = async |addresses: &MemberAddresses, ensemble: &Ensemble, from: &str| {
            let from = from.parse().unwrap();
            addresses.contains(ensemble, from, lookup_timeout).await
        };
        let addresses = MemberAddresses::default();
        let remote = ensemble("server.1=192.0.2.1:1:2\nserver.2=[2001:db8::2]:1:2");
        for member in ["192.0.2.1", "::ffff:192.0.2.1", "2001:db8::2"] {
            assert!(contains(&addresses, &remote, member).await, "{member}");
        }
        for stranger in ["192.0.2.3", "2001:db8::3", "127.0.0.1", "::1"] {
            assert!(!contains(&addresses, &remote, stranger).await, "{stranger}");
        }
        let local = ensemble("server.1=192.0.2.1:1:2\nserver.2=127.0.1.1:1:2");
        assert!(contains(&addresses, &local, "127.0.0.1").await);
        assert!(!contains(&addresses, &local, "2001:db8::2").await);
    }
}
