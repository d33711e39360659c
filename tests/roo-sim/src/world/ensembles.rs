//! Reconfigurations: the changes that an operator requests, and what the checkers learn about the
//! ensembles in effect at each server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roo_proto::ensemble::{ClientAddress, Ensemble, Member, MemberRole, PeerAddress, Voting};
use roo_proto::ids::ServerId;
use roo_proto::jute;
use roo_replica::peer_message::proposal_of;
use roo_zab::effect::Role;
use roo_zab::{Proposal, Zab};

use crate::fact::{Entry, Fact};
use crate::invariants::is_quorum;
use crate::options::{Groups, Options};
use crate::rng::Rng;
use crate::storage;

use super::World;

/// How many random changes an operator tries to find a possible one.
const ATTEMPTS: usize = 4;

/// The initial ensemble.
pub(super) fn first(options: &Options) -> Ensemble {
    let count = options.voters + options.observers;
    let members = (0..count).map(|at| {
        let role = if at < options.voters {
            MemberRole::Voter
        } else {
            MemberRole::Observer
        };
        let id = ServerId(i64::try_from(at).unwrap_or(0) + 1);
        (id, member(id, role))
    });
    Ensemble {
        version: 0,
        members: members.collect(),
        voting: voting(options),
        ..Ensemble::default()
    }
}

/// How the initial ensemble counts votes.
fn voting(options: &Options) -> Voting {
    let ids = || (1..).map(ServerId).take(options.voters);
    let weights = match options.groups {
        Groups::Off => return Voting::Majority,
        Groups::Even => BTreeMap::new(),
        Groups::Sole => ids().skip(1).map(|id| (id, 0)).collect(),
        Groups::Weighted => ids()
            .take(1)
            .map(|id| (id, 2))
            .chain(ids().last().map(|id| (id, 0)))
            .collect(),
    };
    let mut groups = BTreeMap::<i64, BTreeSet<ServerId>>::new();
    for id in ids() {
        groups.entry(id.0 % 3).or_default().insert(id);
    }
    Voting::Hierarchical { groups, weights }
}

/// The ensemble in a server's own configuration. That of a spare server may also list the server
/// itself.
pub(super) fn known_by(id: ServerId, first: &Arc<Ensemble>, options: &Options) -> Arc<Ensemble> {
    let mut own = Ensemble::clone(first);
    match options.spare_role {
        Some(role) if !first.members.contains_key(&id) => {
            own.members.insert(id, member(id, role));
            Arc::new(own)
        }
        _ => Arc::clone(first),
    }
}

pub(crate) fn member(id: ServerId, role: MemberRole) -> Member {
    let host = format!("h{}", id.0);
    let address = PeerAddress {
        host: host.clone(),
        peer_port: 2888,
        election_port: Some(3888),
    };
    let client = ClientAddress { host, port: 2181 };
    Member {
        addresses: vec![address],
        role,
        client: Some(client),
        secure_client: None,
    }
}

/// A random change of the ensemble, or `None` if it changes nothing or leaves no voter.
fn wish(rng: &mut Rng, known: &Ensemble, all: &[ServerId], leader: ServerId) -> Option<Ensemble> {
    let mut next = known.clone();
    let members: Vec<ServerId> = known.members.keys().copied().collect();
    let outside: Vec<ServerId> = all
        .iter()
        .copied()
        .filter(|id| !known.members.contains_key(id))
        .collect();
    match rng.below(10) {
        0 | 1 if !outside.is_empty() => {
            let role = rng.pick(&[MemberRole::Observer, MemberRole::Voter]);
            let id = rng.pick(&outside);
            next.members.insert(id, member(id, role));
        }
        2 => {
            for id in outside {
                next.members.insert(id, member(id, MemberRole::Voter));
            }
        }
        3 => {
            next.members.remove(&rng.pick(&members));
        }
        4 => {
            next.members.remove(&leader);
        }
        5 => {
            let any = rng.pick(&members);
            move_away(&mut next, rng.pick(&[leader, any]));
        }
        6 => shrink(rng, &mut next),
        7 => next.members = any_members(rng, all),
        _ => {
            let id = if rng.chance(200) {
                leader
            } else {
                rng.pick(&members)
            };
            if let Some(member) = next.members.get_mut(&id) {
                member.role = match member.role {
                    MemberRole::Voter => MemberRole::Observer,
                    MemberRole::Observer => MemberRole::Voter,
                };
            }
        }
    }
    (next.voters().count() > 0 && next != *known).then_some(next)
}

/// Gives some plans voting by groups.
fn grouped(rng: &mut Rng, mut planned: Ensemble) -> Ensemble {
    planned.voting = Voting::Majority;
    if rng.chance(200) {
        let mut groups = BTreeMap::<i64, BTreeSet<ServerId>>::new();
        for id in planned.voters() {
            groups.entry(id.0 % 3).or_default().insert(id);
        }
        // The text of an ensemble has explicit weights, too.
        let weights = planned.voters().map(|id| (id, 1)).collect();
        planned.voting = Voting::Hierarchical { groups, weights };
    }
    planned
}

/// Changes a server's address.
fn move_away(next: &mut Ensemble, id: ServerId) {
    if let Some(member) = next.members.get_mut(&id) {
        for address in &mut member.addresses {
            address.peer_port += 1;
        }
    }
}

/// Removes random members until three are left, or one.
fn shrink(rng: &mut Rng, next: &mut Ensemble) {
    let left = rng.pick(&[3, 3, 1]);
    while next.members.len() > left {
        let members: Vec<ServerId> = next.members.keys().copied().collect();
        next.members.remove(&rng.pick(&members));
    }
}

fn any_members(rng: &mut Rng, all: &[ServerId]) -> BTreeMap<ServerId, Member> {
    let mut members = BTreeMap::new();
    for id in all {
        let role = match rng.below(6) {
            0 => continue,
            1 => MemberRole::Observer,
            _ => MemberRole::Voter,
        };
        members.insert(*id, member(*id, role));
    }
    members
}

impl World {
    /// Requests a random reconfiguration, if there is a leader that can carry it out.
    pub(crate) fn reconfigure(&mut self) {
        let Some(leader) = self.leader() else {
            return;
        };
        let Some(next) = self.wish(leader) else {
            return;
        };
        if self.clients.is_empty() {
            self.propose_change(leader, next);
        } else {
            let known = self.servers[leader].zab();
            let known = known.map(|zab| zab.last_seen_ensemble().clone());
            self.ask_to_reconfigure(&known.unwrap_or_default(), &next);
        }
    }

    pub(crate) fn propose_change(&mut self, leader: usize, mut next: Ensemble) {
        self.propose_with(leader, |content, _| {
            next.version = content.zxid.0;
            let record = storage::reconfig_record(content, &next);
            (record, Some(Arc::new(next)))
        });
    }

    /// An operator writes another server list into a server's configuration and restarts it:
    /// usually the list that the other servers have or will have, rarely an old one.
    pub(crate) fn relist(&mut self) {
        if self.plan.is_none() || self.rng.chance(150) {
            let known = self.plan.clone().unwrap_or_else(|| first(&self.options));
            let all: Vec<ServerId> = self.servers.iter().map(|server| server.id).collect();
            let any = self.rng.pick(&all);
            let planned = wish(&mut self.rng, &known, &all, any);
            let planned = planned.unwrap_or_else(|| first(&self.options));
            self.plan = Some(grouped(&mut self.rng, planned));
        }
        let server = self.rng.index(self.servers.len());
        if self.servers[server].health.needs_list {
            return;
        }
        let list = match &self.plan {
            Some(plan) if self.rng.chance(900) => plan.clone(),
            _ => first(&self.options),
        };
        let is_allowed = if self.invariants.configuration.has_begun() {
            self.requires_a_history(&list)
        } else {
            self.may_begin_with(&list)
        };
        if is_allowed {
            self.list(server, &Arc::new(list));
        }
    }

    /// Whether every election with this list needs a voter that has a history. Otherwise, empty
    /// servers can't know that there is an ensemble already, and start another one. They wait for
    /// all voters, or only for a quorum if they are marked as new.
    fn requires_a_history(&self, list: &Ensemble) -> bool {
        let is_empty = |id| {
            let at = self.position(id);
            at.is_none_or(|at| self.servers[at].durable.is_empty())
        };
        if self.options.are_marked_new {
            !is_quorum(list, is_empty)
        } else {
            !list.voters().all(is_empty)
        }
    }

    /// Whether the first leader may still be elected with this list in use. Servers whose first
    /// lists have no voter in common would form two ensembles. So could servers marked as new,
    /// which don't have to hear from everyone before their first election. Once a leader has been
    /// accepted, it no longer needs everyone either.
    fn may_begin_with(&self, list: &Ensemble) -> bool {
        let mut lists = self
            .servers
            .iter()
            .map(|server| &server.storage.host.configured);
        let has_common_voter = |other: &Ensemble| other.voters().any(|id| list.is_voter(id));
        !self.options.are_marked_new
            && !self.invariants.configuration.has_promises()
            && lists.all(|other| has_common_voter(other))
    }

    fn list(&mut self, server: usize, list: &Arc<Ensemble>) {
        self.servers[server].storage.host.configured = Arc::clone(list);
        self.crash(server);
    }

    /// Completes the operator's change: every server gets the same list. A server that has lost its
    /// disk gets it after it has recovered the data. Until then it needs the list in force, or it
    /// may not know its leader.
    pub(crate) fn settle_lists(&mut self) {
        let active = Arc::clone(self.invariants.durability.active());
        let has_begun = self.invariants.configuration.has_begun();
        if has_begun
            && self
                .plan
                .as_ref()
                .is_some_and(|plan| !self.requires_a_history(plan))
        {
            self.plan = Some(Ensemble {
                version: 0,
                ..Ensemble::clone(&active)
            });
        }
        let Some(plan) = self.plan.clone().map(Arc::new) else {
            return;
        };
        for server in 0..self.servers.len() {
            let process = &self.servers[server];
            let listed = &process.storage.host.configured;
            let is_settled = if process.health.lacks_ensemble() {
                listed.has_same_quorums(&active)
            } else {
                *listed == plan
            };
            if !is_settled {
                self.list(server, &plan);
                self.start(server);
            }
        }
    }

    /// A server that has lost its `roo.meta` starts with the active ensemble in its `zoo.cfg`, unless it
    /// still has a dynamic configuration.
    pub(super) fn configure_active_ensemble(&mut self, server: usize) {
        let process = &self.servers[server];
        if process.health.needs_list && process.storage.host.configured.version == 0 {
            let mut list = Ensemble::clone(self.invariants.durability.active());
            list.version = 0;
            let host = &mut self.servers[server].storage.host;
            (host.configured, host.configured_next) = (Arc::new(list), None);
        }
    }

    /// Whether the ensemble in force is the one that the operator wants.
    pub fn is_as_listed(&self) -> bool {
        let plan = self.plan.as_ref();
        plan.is_none_or(|plan| self.active().is_some_and(|e| e.has_same_quorums(plan)))
    }

    /// Proposes the ensemble that enough configurations list.
    pub(super) fn obey_lists(&mut self, leader: usize) {
        let zab = self.servers[leader].zab();
        if let Some(next) = zab.and_then(Zab::desired_ensemble) {
            self.propose_change(leader, next);
        }
    }

    /// A random change that the leader would accept; clients also request others.
    fn wish(&mut self, leader: usize) -> Option<Ensemble> {
        let all: Vec<ServerId> = self.servers.iter().map(|server| server.id).collect();
        let id = self.servers[leader].id;
        let is_strict = self.clients.is_empty() || self.rng.chance(800);
        let zab = self.servers[leader].zab()?;
        let known = zab.last_seen_ensemble();
        let is_changing = known.version != zab.ensemble().version;
        if is_strict && is_changing {
            return None;
        }
        for _ in 0..ATTEMPTS {
            let next = wish(&mut self.rng, known, &all, id);
            if let Some(next) = next.filter(|next| !is_strict || zab.is_quorum_synced(next)) {
                return Some(next);
            }
        }
        None
    }

    /// Tells the checkers about a proposal that changes the ensemble.
    pub(super) fn note_change(&mut self, server: usize, entry: Entry, proposal: &Proposal) {
        let Proposal { ensemble, .. } = proposal_of(proposal.zxid, proposal.txn.clone());
        let (Some(after), Some(zab)) = (ensemble, self.servers[server].zab()) else {
            return;
        };
        let before = Arc::new(zab.ensemble().clone());
        self.counts.reconfigurations += 1;
        let is_whole = |id| {
            let at = self.position(id);
            at.is_some_and(|at| !self.servers[at].health.is_damaged)
        };
        if !is_quorum(&after, is_whole) {
            self.counts.reach("change to a damaged majority");
            self.is_beyond_model = true;
        }
        self.observe(&Fact::Reconfigures {
            entry,
            before,
            after,
        });
    }

    /// Tells the checkers which ensembles count at a server, if that has changed.
    pub(super) fn note_ensembles(&mut self, server: usize) {
        if !self.options.is_changing() {
            return;
        }
        let process = &self.servers[server];
        let Some(zab) = process.zab() else {
            return;
        };
        let epoch = match zab.role() {
            Role::Leading { epoch } => Some(epoch),
            Role::Looking | Role::Learning { .. } => None,
        };
        let active = zab.recorded_ensemble();
        let (version, seen) = (active.version, zab.last_seen_ensemble().version);
        let now = Some((process.life, version, seen, epoch));
        if process.told == now {
            return;
        }
        let active = Arc::new(active.clone());
        let ensembles = counting(zab, &active);
        let is_new = process
            .told
            .is_none_or(|told| (told.0, told.1) != (process.life, version));
        let (id, life) = (process.id, process.life);
        self.servers[server].told = now;
        if is_new {
            self.observe(&Fact::InForce {
                server: id,
                life,
                ensemble: active,
            });
        }
        self.observe(&Fact::Leads {
            server: id,
            epoch: epoch.unwrap_or(0),
            ensembles: if epoch.is_some() {
                ensembles
            } else {
                Vec::new()
            },
        });
    }

    /// Tells the checkers that a stopped server no longer leads.
    pub(super) fn note_end(&mut self, server: usize) {
        if self.options.is_changing() {
            let server = self.servers[server].id;
            self.observe(&Fact::Leads {
                server,
                epoch: 0,
                ensembles: Vec::new(),
            });
        }
    }

    /// The ensemble in force at the leader.
    pub fn active(&self) -> Option<&Ensemble> {
        Some(self.servers[self.leader()?].zab()?.ensemble())
    }
}

/// The body of a client's reconfig request: the whole list of members, or only the differences.
pub(crate) fn request(rng: &mut Rng, known: &Ensemble, next: &Ensemble) -> Vec<u8> {
    let text = next.to_text();
    let lines = text.lines().filter(|line| line.starts_with("server."));
    let mut body = Vec::new();
    if rng.chance(300) {
        let members: Vec<&str> = lines.collect();
        jute::put_string(&mut body, "");
        jute::put_string(&mut body, "");
        jute::put_string(&mut body, &members.join(","));
    } else {
        let old = known.to_text();
        let joining: Vec<&str> = lines
            .filter(|line| !old.lines().any(|known| known == *line))
            .collect();
        let leaving: Vec<String> = known
            .members
            .keys()
            .filter(|id| !next.members.contains_key(id))
            .map(|id| id.0.to_string())
            .collect();
        jute::put_string(&mut body, &joining.join(","));
        jute::put_string(&mut body, &leaving.join(","));
        jute::put_i32(&mut body, -1);
    }
    let version = rng.pick(&[-1, known.version, known.version, known.version - 1]);
    jute::put_i64(&mut body, version);
    body
}

fn counting(zab: &Zab, active: &Arc<Ensemble>) -> Vec<Arc<Ensemble>> {
    let mut ensembles = vec![Arc::clone(active)];
    if zab.last_seen_ensemble().version != active.version {
        ensembles.push(Arc::new(zab.last_seen_ensemble().clone()));
    }
    ensembles
}
