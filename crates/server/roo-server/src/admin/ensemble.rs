//! The server's part in its ensemble: the mode shown to clients, and what admin commands show about
//! the ensemble.

use roo_persistence::membership;
use roo_proto::ensemble::{ClientAddress, Member, PeerAddress, host_and_port};
use roo_replica::Role;
use roo_zab::status::Phase;
use serde::Serialize;

use super::Admin;
use super::response::{CommandResult, Failure, Pairs, json, object};

/// The mode of a server without a leader.
pub(super) const LOOKING: &str = "looking";

/// The mode in which a server serves clients. Java: `ServerStats.Provider.getState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The server has no ensemble.
    Standalone,
    /// The server orders and proposes writes.
    Leader,
    /// The server follows a leader, and votes.
    Follower,
    /// The server follows a leader, but doesn't vote.
    Observer,
    /// The server has no leader, and serves clients that accept stale data.
    ReadOnly,
}

impl Mode {
    /// The mode for a role; `None` if the server doesn't serve clients.
    #[must_use]
    pub(super) const fn of(role: Role) -> Option<Self> {
        match role {
            Role::Standalone => Some(Self::Standalone),
            Role::Looking => None,
            Role::ReadOnly => Some(Self::ReadOnly),
            Role::Leading { .. } => Some(Self::Leader),
            Role::Learning { observer: true, .. } => Some(Self::Observer),
            Role::Learning {
                observer: false, ..
            } => Some(Self::Follower),
        }
    }

    /// The name that `srvr` shows.
    #[must_use]
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Standalone => "standalone",
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Observer => "observer",
            Self::ReadOnly => "read-only",
        }
    }
}

/// Java's name for a phase between election and serving. Java: `QuorumPeer.ZabState`.
#[must_use]
pub(super) const fn zab_state(phase: Phase) -> &'static str {
    match phase {
        Phase::AwaitDurable | Phase::AwaitVotes => "election",
        Phase::AwaitEpochQuorum
        | Phase::AwaitAcceptedEpoch
        | Phase::AwaitAckEpochQuorum
        | Phase::Dialling
        | Phase::AwaitLeaderInfo
        | Phase::AwaitPromise => "discovery",
        Phase::AwaitCurrentEpoch
        | Phase::AwaitSyncQuorum
        | Phase::AwaitSync
        | Phase::AwaitTruncated
        | Phase::AwaitSnapshot
        | Phase::Syncing
        | Phase::AwaitHistory
        | Phase::AwaitUpToDate => "synchronisation",
        Phase::Broadcasting | Phase::Retiring | Phase::Following => "broadcast",
    }
}

impl Admin {
    /// The part of the configuration that only a member has. Java: `QuorumPeer.getConf`.
    pub(super) fn membership_text(&self) -> Option<String> {
        let member = self.config.ensemble.as_ref()?;
        let ensemble = self.shared.ensemble.active.lock().clone();
        // The server listens on the addresses in its own configuration.
        let servers = membership::with_configured_servers(member.configured.as_ref(), &ensemble);
        let own_entry = servers.members.get(&member.me);
        let addresses = own_entry.map(|own_entry| own_entry.addresses.as_slice());
        let addresses = addresses.unwrap_or_default();
        let ports = |port: fn(&PeerAddress) -> u16| {
            let ports: Vec<String> = addresses.iter().map(|it| port(it).to_string()).collect();
            ports.join("|")
        };
        let membership =
            (!self.is_read_only()).then(|| format!("membership: \n{}", ensemble.to_text()));
        Some(format!(
            "initLimit={}\nsyncLimit={}\nelectionAlg=3\nelectionPort={}\nquorumPort={}\n\
             peerType={}\n{}",
            member.init_limit,
            member.sync_limit,
            ports(election_port),
            ports(|address| address.peer_port),
            u8::from(!ensemble.is_voter(member.me)),
            membership.unwrap_or_default(),
        ))
    }

    /// Whether the server is serving clients as a leader, follower or observer.
    fn has_leader(&self) -> bool {
        let mode = self.mode();
        matches!(mode, Some(Mode::Leader | Mode::Follower | Mode::Observer))
    }

    pub(super) fn leader(&self) -> CommandResult<'_> {
        let status = self.metrics.zab().filter(|_| self.has_leader());
        let leader = status.and_then(|status| status.leader);
        let leader = leader.ok_or_else(|| Failure::Failed("server is not initialized".into()))?;
        let ensemble = self.shared.ensemble.active.lock().clone();
        let address = ensemble.members.get(&leader);
        let address = address.and_then(|member| member.addresses.first());
        json(object! {
            is_leader: self.mode() == Some(Mode::Leader),
            leader_id: leader.0,
            leader_ip: address.map_or_else(String::new, |address| address.host.clone()),
        })
    }

    // Compat: C-205 in differences.md: the traffic on links to other servers isn't counted for each
    // observer.
    pub(super) fn observers(&self) -> impl Serialize {
        let status = self
            .metrics
            .zab()
            .filter(|_| self.mode() == Some(Mode::Leader));
        let links = status.map(|status| status.links).unwrap_or_default();
        let ensemble = self.shared.ensemble.active.lock().clone();
        let peers = self.shared.ensemble.peers.lock();
        let connected_since = |id| {
            let mut peers = peers.iter();
            let (_, info) = peers.find(|(peer, _)| *peer == Some(id))?;
            Some(self.shared.clock.wall_at(info.reachable?.1).0)
        };
        let synced = links.iter().filter(|link| link.observer && link.synced);
        let observers = synced.map(|link| {
            let member = ensemble.members.get(&link.peer);
            let address = member.and_then(|member| member.addresses.first());
            let address = address.map(|address| host_and_port(&address.host, address.peer_port));
            object! {
                remote_socket_address: format!("/{}", address.unwrap_or_default()),
                sid: link.peer.0,
                established: connected_since(link.peer).unwrap_or_default(),
                queued_packets: 0,
                queued_packets_size: 0,
                packets_received: 0,
                packets_sent: 0,
                requests: 0,
                last_zxid: link.acked.0,
            }
        });
        let observers: Vec<_> = observers.collect();
        object! { synced_observers: observers.len(), observers: observers }
    }

    pub(super) fn voting_view(&self) -> impl Serialize {
        let has_leader = self.has_leader();
        let ensemble = self.shared.ensemble.active.lock().clone();
        let voters = ensemble.voters().filter(|_| has_leader).filter_map(|id| {
            let member = ensemble.members.get(&id)?;
            let voter = object! {
                server_addresses: peer_addresses(member, |address| address.peer_port),
                election_addresses: peer_addresses(member, election_port),
                client_address: client_address(member),
                learner_type: "participant",
            };
            Some((id.0, voter))
        });
        object! { current_config: Pairs(voters.collect()) }
    }

    /// Java: `Commands.ZabStateCommand`.
    pub(super) fn zab(&self) -> CommandResult<'_> {
        let status = self.metrics.zab().filter(|_| self.has_leader());
        let (Some(status), Some(config)) = (status, &self.config.ensemble) else {
            return json(object! { voting: false, zabstate: "" });
        };
        let ensemble = self.shared.ensemble.active.lock().clone();
        let zxid = self.shared.state.read().last_zxid();
        let member = ensemble.members.get(&config.me).map(|member| {
            object! {
                myid: config.me.0,
                is_leader: self.mode() == Some(Mode::Leader),
                quorum_address: addresses(member, |address| address.peer_port),
                election_address: addresses(member, election_port),
                client_address: client_address(member),
            }
        });
        json(object! {
            #[serde(flatten)]
            member: member,
            voting: ensemble.is_voter(config.me),
            last_zxid: zxid.to_string(),
            zab_epoch: zxid.0 >> 32,
            zab_counter: zxid.0 & 0xFFFF_FFFF,
            zabstate: zab_state(status.phase),
        })
    }
}

/// Without an election port, elections use the peer port.
fn election_port(address: &PeerAddress) -> u16 {
    address.election_port.unwrap_or(address.peer_port)
}

fn peer_addresses(member: &Member, port: fn(&PeerAddress) -> u16) -> Vec<String> {
    let addresses = member.addresses.iter();
    let text = |address: &PeerAddress| host_and_port(&address.host, port(address));
    addresses.map(text).collect()
}

fn client_address(member: &Member) -> String {
    let text = |client: &ClientAddress| host_and_port(&client.host, client.port);
    member.client.as_ref().map(text).unwrap_or_default()
}

/// A member's quorum or election addresses, as selected by `port`, with one field for each getter
/// of Java's `MultipleAddresses`. The server doesn't probe its own addresses, so all are shown as
/// reachable.
fn addresses(member: &Member, port: fn(&PeerAddress) -> u16) -> impl Serialize + use<> {
    let all = peer_addresses(member, port);
    let ports: Vec<u16> = member.addresses.iter().map(port).collect();
    let first = all.first().cloned();
    object! {
        empty: all.is_empty(),
        all_addresses: all.clone(),
        wildcard_addresses: ports.iter().map(|port| format!("0.0.0.0:{port}")).collect::<Vec<_>>(),
        all_ports: ports,
        all_host_strings: member.addresses.iter().map(|it| it.host.clone()).collect::<Vec<_>>(),
        reachable_address: first.clone(),
        all_reachable_addresses: all.clone(),
        all_reachable_addresses_or_all: all,
        reachable_or_one: first.clone(),
        one: first,
    }
}

#[cfg(test)]
mod tests {
    use roo_proto::ids::ServerId;
    use roo_zab::message::LinkId;

    use super::*;

    #[test]
    fn a_server_has_the_mode_of_its_role_and_none_while_it_looks() {
        let learning = |observer| Role::Learning {
            leader: ServerId(1),
            link: LinkId(2),
            epoch: 1,
            observer,
        };
        for (role, mode) in [
            (Role::Standalone, Some("standalone")),
            (Role::Looking, None),
            (Role::ReadOnly, Some("read-only")),
            (Role::Leading { epoch: 1 }, Some("leader")),
            (learning(false), Some("follower")),
            (learning(true), Some("observer")),
        ] {
            assert_eq!(Mode::of(role).map(Mode::name), mode);
        }
    }
}
