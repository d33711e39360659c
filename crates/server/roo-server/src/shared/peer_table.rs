//! Tracks for each peer whether it's reachable, and the latest reason why a connection to or from
//! it was refused. The protocol doesn't depend on this: it's shown to operators, tells a stopping
//! leader whether waiting for a successor is worthwhile, and tells `roo recover` who is running.

use std::collections::BTreeMap;

use roo_peer::{ClientPortNumbers, RefusalReason};
use roo_proto::ids::{ServerId, Time};
use roo_zab::message::LinkId;

/// Refusals of further servers aren't recorded once the table has this many entries.
const MAX_PEERS: usize = 512;

/// How long a refusal is kept if it isn't repeated, in ms.
const REFUSAL_TTL_MS: u64 = 10_000;

/// Why a server refused another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The kind of reason.
    pub reason: RefusalReason,
    /// One line for the operator: what is wrong and what to do.
    pub text: String,
    /// When this last happened.
    pub at: Time,
}

/// The state of the connection to another server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerInfo {
    /// Whether the stream for election messages is open, and since when; `None` until the first
    /// attempt to connect has ended.
    pub reachable: Option<(bool, Time)>,
    /// The latest refusal since the server was last reached.
    pub refusal: Option<Refusal>,
    /// The peer's client ports, from its latest handshake. They are kept while the peer is down.
    pub client_ports: Option<ClientPortNumbers>,
}

impl PeerInfo {
    /// Whether the peer is running, but one side refuses the other. It's false if the refusal shows
    /// that something else has taken over the peer's address.
    #[must_use]
    pub fn runs_but_refuses(&self) -> bool {
        use RefusalReason::{NotAPeer, OtherEnsemble, SameId, WrongId};
        let is_peer =
            |it: &Refusal| !matches!(it.reason, WrongId | SameId | OtherEnsemble | NotAPeer);
        self.refusal.as_ref().is_some_and(is_peer)
    }
}

#[derive(Debug, Default)]
pub struct PeerTable {
    /// `None` stands for servers that didn't identify themselves.
    peers: BTreeMap<Option<ServerId>, PeerInfo>,
    /// The servers at the other ends of the open links.
    links: BTreeMap<LinkId, ServerId>,
}

impl PeerTable {
    /// Records that the stream to a peer has opened or broken. Opening it clears an earlier
    /// refusal.
    pub fn set_reachable(&mut self, peer: ServerId, reachable: bool, now: Time) {
        let info = self.peers.entry(Some(peer)).or_default();
        info.reachable = Some((reachable, now));
        if reachable {
            info.refusal = None;
        }
    }

    pub fn set_client_ports(&mut self, peer: ServerId, ports: ClientPortNumbers) {
        self.peers.entry(Some(peer)).or_default().client_ports = Some(ports);
    }

    /// Records that this server has refused another one, or was refused by it. Returns false if
    /// there are too many refusals to keep this one.
    pub fn record_refusal(&mut self, peer: Option<ServerId>, refusal: Refusal) -> bool {
        self.expire_refusals(refusal.at);
        if self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&peer) {
            return false;
        }
        self.peers.entry(peer).or_default().refusal = Some(refusal);
        true
    }

    /// Removes refusals that weren't repeated recently. A refused server retries every second, so
    /// they no longer apply.
    pub fn expire_refusals(&mut self, now: Time) {
        self.peers.retain(|_, info| {
            let is_old = |refusal: &mut Refusal| now.millis_since(refusal.at) > REFUSAL_TTL_MS;
            info.refusal.take_if(is_old);
            info.reachable.is_some() || info.refusal.is_some() || info.client_ports.is_some()
        });
    }

    /// Forgets all refusals after a change of the members. Those that still apply are repeated.
    pub fn forget_refusals(&mut self) {
        self.peers.values_mut().for_each(|it| it.refusal = None);
    }

    /// Notes that the learner of a link no longer waits to be listed.
    pub fn end_wait(&mut self, link: LinkId) {
        if let Some(info) = self.peer(link).and_then(|id| self.peers.get_mut(&Some(id))) {
            info.refusal
                .take_if(|it| it.reason == RefusalReason::Unproven);
        }
    }

    /// Whether a peer refuses this server because its id belongs to another process.
    pub fn is_own_id_in_use(&mut self, now: Time) -> bool {
        self.expire_refusals(now);
        let mut refusals = self.peers.values().filter_map(|it| it.refusal.as_ref());
        refusals.any(|it| it.reason == RefusalReason::IdInUse)
    }

    /// Whether this server, `me`, waits because it isn't listed, or because it's a twin. Only a leader
    /// keeps others waiting, so call this while there is none.
    pub fn is_kept_waiting(&mut self, me: ServerId, now: Time) -> bool {
        self.expire_refusals(now);
        self.iter().any(
            |(id, info)| match info.refusal.as_ref().map(|it| it.reason) {
                Some(RefusalReason::IdInUse) => id == Some(me),
                reason => reason == Some(RefusalReason::Unproven),
            },
        )
    }

    pub fn add_link(&mut self, link: LinkId, peer: ServerId) {
        self.links.insert(link, peer);
    }

    pub fn remove_link(&mut self, link: LinkId) {
        self.links.remove(&link);
    }

    /// The server at the other end of a link; `None` once the link has ended.
    pub fn peer(&self, link: LinkId) -> Option<ServerId> {
        self.links.get(&link).copied()
    }

    /// The name of the server at the other end of a link, for log messages.
    pub fn peer_name(&self, link: LinkId) -> String {
        match self.peer(link) {
            Some(peer) => format!("server {}", peer.0),
            None => "another server".to_owned(),
        }
    }

    /// All known servers, in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (Option<ServerId>, &PeerInfo)> {
        self.peers.iter().map(|(peer, info)| (*peer, info))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &str) -> Refusal {
        Refusal {
            reason: RefusalReason::WrongId,
            text: text.into(),
            at: Time(1),
        }
    }

    #[test]
    fn the_newest_refusal_is_shown_until_the_server_is_reached() {
        let mut table = PeerTable::default();
        let peer = ServerId(2);
        table.set_reachable(peer, false, Time(1));
        assert!(table.record_refusal(Some(peer), refusal("older")));
        assert!(table.record_refusal(Some(peer), refusal("newer")));
        let text = |table: &PeerTable| {
            let (_, info) = table.iter().next()?;
            info.refusal.as_ref().map(|refusal| refusal.text.clone())
        };
        assert_eq!(text(&table).as_deref(), Some("newer"));
        table.set_reachable(peer, true, Time(2));
        assert_eq!(text(&table), None);
    }

    #[test]
    fn links_are_named_by_the_server_at_their_end() {
        let mut table = PeerTable::default();
        table.add_link(LinkId(2), ServerId(3));
        assert_eq!(table.peer_name(LinkId(2)), "server 3");
        table.remove_link(LinkId(2));
        assert_eq!(table.peer_name(LinkId(2)), "another server");
    }

    #[test]
    fn refusals_expire_without_further_attempts() {
        let mut table = PeerTable::default();
        // The stream to server 1 stays open, but another server has claimed its id.
        table.set_reachable(ServerId(1), true, Time(1));
        assert!(table.record_refusal(
            Some(ServerId(1)),
            refusal("two servers claim to be server 1")
        ));
        assert!(table.record_refusal(None, refusal("a port scan")));
        let refusals =
            |table: &PeerTable| table.iter().filter(|(_, it)| it.refusal.is_some()).count();
        table.expire_refusals(Time(1 + REFUSAL_TTL_MS));
        assert_eq!(refusals(&table), 2);
        table.expire_refusals(Time(2 + REFUSAL_TTL_MS));
        assert_eq!(refusals(&table), 0);
        assert_eq!(table.iter().count(), 1);
    }

    #[test]
    fn refusals_of_many_unknown_peers_use_limited_memory() {
        let mut table = PeerTable::default();
        for id in 0..MAX_PEERS {
            assert!(table.record_refusal(Some(ServerId(id as i64)), refusal("")));
        }
        assert!(!table.record_refusal(Some(ServerId(-1)), refusal("")));
        assert!(table.record_refusal(Some(ServerId(0)), refusal("known ones change")));
    }
}
