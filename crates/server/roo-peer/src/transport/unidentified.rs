//! Limits connections whose peer hasn't identified itself yet, because anyone can open them. A new
//! connection is always accepted; if there are too many, the oldest one from the address with the
//! most connections is closed. A server identifies itself within milliseconds, so only a flood that
//! exceeds the limit in that time can keep it out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::Mutex;
use roo_proto::ids::ServerId;
use tokio_util::sync::CancellationToken;

use crate::limits::{MAX_CONNECTIONS_PER_PEER, MAX_JOINERS, MAX_UNIDENTIFIED, RESERVED_PER_MEMBER};

/// How many addresses to remember for each member.
const MAX_ADDRESSES_PER_MEMBER: usize = 32;

/// The unidentified connections of the peer ports, or of the join port.
#[derive(Default)]
pub struct UnidentifiedConnections(Mutex<Connections>);

#[derive(Default)]
struct Connections {
    next: u64,
    /// The source network and the eviction token of each connection, by sequence number.
    open: BTreeMap<u64, (IpAddr, CancellationToken)>,
    /// The addresses at which the members were last dialled.
    members: BTreeMap<ServerId, BTreeSet<IpAddr>>,
}

/// A connection whose peer isn't known yet.
pub struct UnidentifiedPermit {
    unidentified: Arc<UnidentifiedConnections>,
    number: u64,
    /// Cancelled if the connection must make room for a new one.
    pub evicted: CancellationToken,
}

impl UnidentifiedConnections {
    /// Adds a connection, and closes another one if there are too many.
    pub fn enter(self: &Arc<Self>, from: IpAddr) -> UnidentifiedPermit {
        let evicted = CancellationToken::new();
        let mut connections = self.0.lock();
        let number = connections.next;
        connections.next += 1;
        connections
            .open
            .insert(number, (network_of(from), evicted.clone()));
        if connections.open.len() > MAX_UNIDENTIFIED
            && let Some(victim) = connections.victim()
            && let Some((_, victim)) = connections.open.remove(&victim)
        {
            victim.cancel();
        }
        drop(connections);
        UnidentifiedPermit {
            unidentified: Arc::clone(self),
            number,
            evicted,
        }
    }

    /// Records a member's addresses, for which some connections are reserved.
    pub(crate) fn add_addresses(&self, member: ServerId, addresses: impl Iterator<Item = IpAddr>) {
        let mut connections = self.0.lock();
        let networks = connections.members.entry(member).or_default();
        // Limit: a member's address can keep changing, as in Kubernetes, so discard the old ones.
        if networks.len() >= MAX_ADDRESSES_PER_MEMBER {
            networks.clear();
        }
        networks.extend(addresses.map(network_of).take(MAX_ADDRESSES_PER_MEMBER));
    }

    /// Forgets the addresses of servers that are no longer members.
    pub(crate) fn retain_members(&self, is_member: impl Fn(ServerId) -> bool) {
        self.0.lock().members.retain(|id, _| is_member(*id));
    }
}

impl Connections {
    /// The connection to evict: the oldest one from the address that has the most connections, not
    /// counting those reserved for members.
    fn victim(&self) -> Option<u64> {
        let mut count_and_oldest: BTreeMap<IpAddr, (usize, u64)> = BTreeMap::new();
        for (number, (address, _)) in &self.open {
            count_and_oldest.entry(*address).or_insert((0, *number)).0 += 1;
        }
        let is_member = |address: &IpAddr| {
            self.members
                .values()
                .any(|networks| networks.contains(address))
        };
        let unreserved = count_and_oldest
            .into_iter()
            .map(|(address, (count, oldest))| {
                let reserved = if is_member(&address) {
                    RESERVED_PER_MEMBER
                } else {
                    0
                };
                (count.saturating_sub(reserved), oldest)
            });
        // If several addresses have the most, pick the oldest connection.
        let busiest = unreserved.max_by(|a, b| a.0.cmp(&b.0).then(b.1.cmp(&a.1)));
        busiest.map(|(_, oldest)| oldest)
    }
}

/// The number of connections with each identified peer.
#[derive(Default)]
pub(crate) struct PeerConnections(Mutex<BTreeMap<ServerId, usize>>);

/// Counts one connection towards the limit of an identified peer, until it's dropped.
pub(crate) struct PeerPermit {
    callers: Arc<PeerConnections>,
    peer: ServerId,
}

impl PeerConnections {
    /// Adds a connection of an identified peer. Returns `None` if the peer has too many
    /// connections, or there are too many peers from outside the ensemble.
    pub(crate) fn enter(
        self: &Arc<Self>,
        peer: ServerId,
        is_member: impl Fn(ServerId) -> bool,
    ) -> Option<PeerPermit> {
        let mut counts = self.0.lock();
        let non_members = counts.keys().filter(|id| !is_member(**id)).count();
        if !counts.contains_key(&peer) && !is_member(peer) && non_members >= MAX_JOINERS {
            return None;
        }
        let count = counts.entry(peer).or_insert(0);
        if *count >= MAX_CONNECTIONS_PER_PEER {
            return None;
        }
        *count += 1;
        drop(counts);
        Some(PeerPermit {
            callers: Arc::clone(self),
            peer,
        })
    }
}

impl Drop for PeerPermit {
    fn drop(&mut self) {
        let mut counts = self.callers.0.lock();
        if let Some(count) = counts.get_mut(&self.peer) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.peer);
            }
        }
    }
}

impl Drop for UnidentifiedPermit {
    fn drop(&mut self) {
        self.unidentified.0.lock().open.remove(&self.number);
    }
}

/// The key by which connections are counted: an IPv4 address itself, or the /64 prefix of an IPv6
/// address, because one party usually controls the whole prefix.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) if !v6.is_loopback() => {
            let [a, b, c, d, ..] = v6.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn many_connections_from_one_address_only_displace_each_other() {
        let unidentified = Arc::new(UnidentifiedConnections::default());
        let first = unidentified.enter(address(1));
        let crowd: Vec<_> = (0..2 * MAX_UNIDENTIFIED)
            .map(|_| unidentified.enter(address(2)))
            .collect();
        let last = unidentified.enter(address(3));
        assert!(!first.evicted.is_cancelled() && !last.evicted.is_cancelled());
        let left = crowd.iter().filter(|it| !it.evicted.is_cancelled());
        assert_eq!(left.count(), MAX_UNIDENTIFIED - 2);
        assert!(crowd[0].evicted.is_cancelled(), "the oldest goes first");
    }

    #[test]
    fn connections_from_many_addresses_leave_room_for_members() {
        let unidentified = Arc::new(UnidentifiedConnections::default());
        unidentified.add_addresses(ServerId(1), [address(1)].into_iter());
        let member: Vec<_> = (0..RESERVED_PER_MEMBER)
            .map(|_| unidentified.enter(address(1)))
            .collect();
        let crowd = (0..1024u32).map(|n| IpAddr::from((1 << 24 | n).to_be_bytes()));
        let crowd: Vec<_> = crowd.map(|from| unidentified.enter(from)).collect();
        assert!(member.iter().all(|it| !it.evicted.is_cancelled()));
        assert!(crowd[0].evicted.is_cancelled());
        unidentified.retain_members(|_| false);
        let _more = unidentified.enter(address(9));
        assert!(member[0].evicted.is_cancelled(), "it is no longer a member");
    }

    #[test]
    fn closed_connections_free_their_slot() {
        let unidentified = Arc::new(UnidentifiedConnections::default());
        for _ in 0..2 * MAX_UNIDENTIFIED {
            drop(unidentified.enter(address(1)));
        }
        assert!(unidentified.0.lock().open.is_empty());
    }

    #[test]
    fn one_peer_and_all_joiners_together_have_a_limited_number_of_connections() {
        let callers = Arc::new(PeerConnections::default());
        let enter = |id| callers.enter(ServerId(id), |id| id.0 < 0);
        let mut counts: Vec<_> = (0..MAX_JOINERS as i64).filter_map(enter).collect();
        assert_eq!(counts.len(), MAX_JOINERS);
        assert!(enter(1000).is_none());
        let member: Vec<_> = (0..MAX_CONNECTIONS_PER_PEER)
            .filter_map(|_| enter(-1))
            .collect();
        assert_eq!(member.len(), MAX_CONNECTIONS_PER_PEER);
        assert!(enter(-1).is_none() && enter(-2).is_some());
        counts.pop();
        assert!(enter(1000).is_some());
    }

    #[test]
    fn ipv6_counts_by_network_and_mapped_ipv4_as_ipv4() {
        let of = |text: &str| network_of(text.parse().unwrap());
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:2"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:10.0.0.1"), address(1));
    }
}
