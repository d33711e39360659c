//! The connection to each other server: whether the server can be reached, and the latest reason
//! why one of the two refused the other. The protocol doesn't depend on this: it's shown to
//! operators, and tells a server that stops whether waiting for a successor is worthwhile.

use std::collections::BTreeMap;

use roo_peer::{ClientPortNumbers, RefusalReason};
use roo_proto::ids::{ServerId, Time};
use roo_zab::message::LinkId;

/// Servers, including unknown ones, for which the reason of a refusal is kept.
const REFUSED_PEERS: usize = 512;

/// How long a refusal is kept if it isn't repeated, in ms.
const REFUSAL_LASTS_MS: u64 = 10_000;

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
    /// Whether the stream for notifications is open, and since when; `None` before the first
    /// attempt has ended.
    pub reachable: Option<(bool, Time)>,
    /// The latest refusal since the server was last reached.
    pub refusal: Option<Refusal>,
    /// From the latest handshake. They are kept while the server is down.
    pub client_ports: Option<ClientPortNumbers>,
}

#[derive(Debug, Default)]
pub struct PeerTable {
    /// `None` stands for servers that didn't identify themselves.
    known: BTreeMap<Option<ServerId>, PeerInfo>,
    /// The servers at the other ends of the open links.
    links: BTreeMap<LinkId, ServerId>,
}

impl PeerTable {
    /// Records that the stream to a server has opened or broken. An open stream ends an earlier
    /// refusal.
    pub fn reached(&mut self, peer: ServerId, reachable: bool, now: Time) {
        let info = self.known.entry(Some(peer)).or_default();
        info.reachable = Some((reachable, now));
        if reachable {
            info.refusal = None;
        }
    }

    pub fn set_client_ports(&mut self, peer: ServerId, ports: ClientPortNumbers) {
        self.known.entry(Some(peer)).or_default().client_ports = Some(ports);
    }

    /// Records that this server has refused another one, or was refused by it. Returns false if
    /// there are too many refusals to keep this one.
    pub fn refused(&mut self, peer: Option<ServerId>, refusal: Refusal) -> bool {
        self.forget_old(refusal.at);
        if self.known.len() >= REFUSED_PEERS && !self.known.contains_key(&peer) {
            return false;
        }
        self.known.entry(peer).or_default().refusal = Some(refusal);
        true
    }

    /// Removes refusals that weren't repeated. They are over, because a refused server tries again
    /// every second.
    pub fn forget_old(&mut self, now: Time) {
        self.known.retain(|_, info| {
            let is_old = |refusal: &mut Refusal| now.millis_since(refusal.at) > REFUSAL_LASTS_MS;
            info.refusal.take_if(is_old);
            info.reachable.is_some() || info.refusal.is_some() || info.client_ports.is_some()
        });
    }

    pub fn linked(&mut self, link: LinkId, peer: ServerId) {
        self.links.insert(link, peer);
    }

    pub fn unlinked(&mut self, link: LinkId) {
        self.links.remove(&link);
    }

    /// The server at the other end of a link, in words.
    pub fn end_of(&self, link: LinkId) -> String {
        match self.links.get(&link) {
            Some(peer) => format!("server {}", peer.0),
            None => "another server".to_owned(),
        }
    }

    /// All known servers, in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (Option<ServerId>, &PeerInfo)> {
        self.known.iter().map(|(peer, info)| (*peer, info))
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
        table.reached(peer, false, Time(1));
        assert!(table.refused(Some(peer), refusal("older")));
        assert!(table.refused(Some(peer), refusal("newer")));
        let text = |table: &PeerTable| {
            let (_, info) = table.iter().next()?;
            info.refusal.as_ref().map(|refusal| refusal.text.clone())
        };
        assert_eq!(text(&table).as_deref(), Some("newer"));
        table.reached(peer, true, Time(2));
        assert_eq!(text(&table), None);
    }

    #[test]
    fn links_are_named_by_the_server_at_their_end() {
        let mut table = PeerTable::default();
        table.linked(LinkId(2), ServerId(3));
        assert_eq!(table.end_of(LinkId(2)), "server 3");
        table.unlinked(LinkId(2));
        assert_eq!(table.end_of(LinkId(2)), "another server");
    }

    #[test]
    fn refusals_expire_without_further_attempts() {
        let mut table = PeerTable::default();
        // The stream to server 1 stays open, but another server has claimed its id.
        table.reached(ServerId(1), true, Time(1));
        assert!(table.refused(
            Some(ServerId(1)),
            refusal("two servers claim to be server 1")
        ));
        assert!(table.refused(None, refusal("a port scan")));
        let refusals =
            |table: &PeerTable| table.iter().filter(|(_, it)| it.refusal.is_some()).count();
        table.forget_old(Time(1 + REFUSAL_LASTS_MS));
        assert_eq!(refusals(&table), 2);
        table.forget_old(Time(2 + REFUSAL_LASTS_MS));
        assert_eq!(refusals(&table), 0);
        assert_eq!(table.iter().count(), 1);
    }

    #[test]
    fn refusals_of_many_unknown_peers_use_limited_memory() {
        let mut table = PeerTable::default();
        for id in 0..REFUSED_PEERS {
            assert!(table.refused(Some(ServerId(id as i64)), refusal("")));
        }
        assert!(!table.refused(Some(ServerId(-1)), refusal("")));
        assert!(table.refused(Some(ServerId(0)), refusal("known ones change")));
    }
}
