//! Names that have several addresses. Elsewhere, the simulated network finds a server by its id. Here,
//! each process runs the rules of [`roo_zab::instances`], as the real transport does.

use std::collections::BTreeMap;

use roo_proto::ensemble::Member;
use roo_proto::ids::ServerId;
use roo_zab::Event;
use roo_zab::instances::{Answer, Claim, Claimants, OwnClaim, ProcessId, Standing, vouches};
use roo_zab::message::LinkId;

use super::{SimEvent, World};
use crate::injected_bugs::BugLocation;

/// The transport of one process.
#[derive(Debug)]
pub struct Transport {
    /// Whether the name in its id's `server.N` line leads to it. Otherwise it's a stray.
    pub is_at_name: bool,
    /// Whether it finds other processes at its own name. A container often doesn't.
    pub resolves_own_name: bool,
    /// Only processes on the same network find each other.
    pub network: usize,
    /// The run of the process that the other fields belong to.
    life: Option<u64>,
    instance: u64,
    pub own: OwnClaim,
    claimants: BTreeMap<ServerId, Claimants>,
    /// The processes to which it has dialled a stream for elections, with their instances.
    holders: BTreeMap<ServerId, (usize, u64)>,
    /// The last caller with each id. It gets the notifications if there is no holder.
    callers: BTreeMap<ServerId, usize>,
}

impl Default for Transport {
    fn default() -> Self {
        Self {
            is_at_name: true,
            resolves_own_name: true,
            network: 0,
            life: None,
            instance: 0,
            own: OwnClaim::new(ServerId(0), false),
            claimants: BTreeMap::new(),
            holders: BTreeMap::new(),
            callers: BTreeMap::new(),
        }
    }
}

const fn process_id(instance: u64) -> ProcessId {
    ProcessId {
        instance,
        key_hash: None,
    }
}

impl World {
    /// Handles [`roo_zab::effect::LinkEffect::Verify`].
    pub(super) fn verify(&mut self, server: usize, link: LinkId, lines: &[Member]) {
        let Some((number, _)) = self.network.find(server, link) else {
            return;
        };
        let caller = self.network.links[&number].server(0);
        let (id, life) = (self.servers[caller].id, self.servers[server].life);
        let mut hosts = lines.iter().flat_map(|it| &it.addresses);
        assert!(hosts.any(|it| it.host == format!("h{}", id.0)), "{lines:?}");
        let is_vouched = match self.transports.get(caller) {
            Some(it) => {
                let is_source = it.is_at_name && !self.options.has_nat;
                vouches(
                    Some(process_id(it.instance)),
                    &self.answers(server, id),
                    is_source,
                )
            }
            None => !self.options.has_nat || self.can_ask(server, caller),
        };
        let us = self.delay() * self.rng.pick(&[0, 0, 2]);
        let event = Event::LinkVerified { link, is_vouched };
        self.after(
            us,
            SimEvent::Loopback {
                server,
                life,
                event,
            },
        );
    }

    /// The process that gets a server's notifications for `id`.
    pub(super) fn recipient(&self, server: usize, id: ServerId) -> Option<usize> {
        let Some(it) = self.transports.get(server) else {
            return self.position(id);
        };
        let holder = it.holders.get(&id).map(|(at, _)| at);
        holder.or_else(|| it.callers.get(&id)).copied()
    }

    /// The process to which a server opens a link for `id`.
    pub(super) fn link_target(&mut self, server: usize, id: ServerId) -> Option<usize> {
        match self.transports.is_empty() {
            true => self.position(id),
            false => self.open_stream(server, id),
        }
    }

    /// Whether the transport of `to` passes on what `from` sends.
    pub(super) fn is_heard(&self, from: usize, to: usize) -> bool {
        self.transports.is_empty()
            || (self.has_joined(from)
                && self.has_joined(to)
                && self.claim(from, to) == Claim::Uncontested)
    }

    /// Does the periodic work of all transports.
    pub fn run_transports(&mut self) {
        for server in 0..self.transports.len() {
            let process = &self.servers[server];
            let Some(zab) = process.zab().filter(|_| !process.paused) else {
                continue;
            };
            let (id, is_intact) = (process.id, zab.recovering().is_none());
            let members = Vec::from_iter(zab.ensemble().members.keys().copied());
            let it = &mut self.transports[server];
            if it.life.replace(process.life) != Some(process.life) {
                (it.instance, it.own) = (self.rng.next_u64(), OwnClaim::new(id, is_intact));
                (it.claimants, it.holders, it.callers) = Default::default();
            }
            it.own.set_state(process.epoch().is_some(), is_intact);
            self.ask_names(server, &members);
            for peer in members.into_iter().filter(|it| *it != id) {
                self.keep_dialling(server, peer);
            }
        }
    }

    fn ask_names(&mut self, server: usize, members: &[ServerId]) {
        if self.has_joined(server) {
            return;
        }
        let answers =
            BTreeMap::from_iter(members.iter().map(|id| (*id, self.answers(server, *id))));
        let (process, own) = (&self.servers[server], self.cluster_id_of(server));
        let (now, it) = (process.clock.time(self.now), &mut self.transports[server]);
        let is_ignored = self.options.bug == Some(BugLocation::Twins);
        if it.own.standing() == Standing::Starting {
            let at_own_name = answers.get(&process.id).filter(|_| !is_ignored);
            it.own
                .on_own_name(now, it.instance, at_own_name.map_or(&[], |it| it), own);
        } else if let Some(zab) = process.zab() {
            let silence_ms = self.options.init_limit * self.options.tick_ms;
            it.own.on_all_names(
                now,
                it.instance,
                &answers,
                own,
                (zab.ensemble(), silence_ms),
            );
            if it.own.standing() == Standing::Starting {
                it.instance = self.rng.next_u64();
                self.counts.reach("twin replaces its original");
            }
        }
    }

    fn keep_dialling(&mut self, server: usize, peer: ServerId) {
        let it = &self.transports[server];
        if let Some(&(holder, instance)) = it.holders.get(&peer) {
            let is_same = self.transports[holder].instance == instance;
            if !is_same || !self.is_heard(server, holder) || !self.can_ask(server, holder) {
                self.drop_holder(server, peer);
            } else if it.own.standing() == Standing::Looking {
                self.probe(server, peer);
            }
        } else if let Some(holder) = self.open_stream(server, peer) {
            self.handshake(server, holder, None, self.cluster_id_of(holder));
            self.give(
                server,
                Event::Reachable {
                    peer,
                    connect_ms: 1,
                },
            );
        }
    }

    pub(super) fn drop_holder(&mut self, server: usize, peer: ServerId) {
        if self.transports[server].holders.remove(&peer).is_some() {
            self.give(server, Event::Unreachable { peer });
        }
    }

    /// Dials `id`, and returns the process that has accepted the stream.
    fn open_stream(&mut self, server: usize, id: ServerId) -> Option<usize> {
        let found = self.found(server, id);
        if !self.has_joined(server) || found.is_empty() {
            return None;
        }
        let is_careless = self.options.bug == Some(BugLocation::Twins);
        let chosen = (found.len() > 1 && !is_careless).then(|| self.probe(server, id));
        let target = chosen.flatten().unwrap_or_else(|| self.rng.pick(&found));
        let answer = self.answer(server, target);
        let claimants = self.transports[server].claimants.entry(id).or_default();
        if !claimants.may_use(&answer, None) || !self.accept(server, target) {
            return None;
        }
        let it = &mut self.transports[server];
        it.claimants
            .entry(id)
            .or_default()
            .on_dialled(answer.process);
        it.holders.insert(id, (target, answer.process.instance));
        self.end_other_links(server, target);
        Some(target)
    }

    /// Whether `server` accepts a stream from `caller`.
    fn accept(&mut self, caller: usize, server: usize) -> bool {
        let ids = self.cluster_id_of(caller).zip(self.cluster_id_of(server));
        if ids.is_some_and(|(a, b)| a.conflicts_with(b)) {
            return false;
        }
        let (id, claim) = (self.servers[caller].id, self.claim(caller, server));
        if claim == Claim::Uncontested {
            self.transports[server].callers.insert(id, caller);
            return true;
        }
        if self.options.bug == Some(BugLocation::Twins) {
            self.open_stream_carelessly(server, id);
        } else if self.probe(server, id).is_some() {
            let (answers, process) = (
                self.answers(server, id),
                process_id(self.transports[caller].instance),
            );
            let claimants = self.transports[server].claimants.entry(id).or_default();
            claimants.on_probe(process, &answers);
        }
        if claim == Claim::Twin
            && !self
                .answer(caller, server)
                .is_foreign(self.cluster_id_of(caller))
        {
            let now = self.servers[caller].clock.time(self.now);
            self.transports[caller].own.on_refused_as_twin(now);
            self.counts.reach("twin told to wait");
        }
        false
    }

    /// With [`BugLocation::Twins`], a probe makes whichever process answers the holder.
    fn open_stream_carelessly(&mut self, server: usize, id: ServerId) {
        let found = self.found(server, id);
        if let Some(&target) = found.get(self.rng.index(found.len())) {
            let holder = (target, self.transports[target].instance);
            self.transports[server].holders.insert(id, holder);
            self.end_other_links(server, target);
        }
    }

    /// Asks all addresses of `id`, and ends the streams of all processes but the chosen one.
    fn probe(&mut self, server: usize, id: ServerId) -> Option<usize> {
        let (answers, own) = (self.answers(server, id), self.cluster_id_of(server));
        let claimants = self.transports[server].claimants.entry(id).or_default();
        let process = claimants.choose(&answers, None, own)?;
        let chosen = self.found(server, id)[answers.iter().position(|it| it.process == process)?];
        if self.transports[server]
            .holders
            .get(&id)
            .is_some_and(|it| it.0 != chosen)
        {
            self.drop_holder(server, id);
        }
        self.end_other_links(server, chosen);
        Some(chosen)
    }

    /// Ends a server's links with other processes that have the id of `chosen`.
    fn end_other_links(&mut self, server: usize, chosen: usize) {
        for (number, side, link) in self.network.links_of(server) {
            let other = self.network.links[&number].server(1 - side);
            if other != chosen && self.servers[other].id == self.servers[chosen].id {
                self.hang_up(server, link);
                self.own(server, Event::LinkClosed { link });
            }
        }
    }

    fn claim(&self, caller: usize, server: usize) -> Claim {
        let (id, it) = (self.servers[caller].id, &self.transports[server]);
        let holder = it
            .holders
            .get(&id)
            .map(|(_, instance)| process_id(*instance));
        let caller = process_id(self.transports[caller].instance);
        let claimants = it.claimants.get(&id);
        claimants.map_or(Claim::Uncontested, |it| it.check(caller, holder))
    }

    fn is_listening(&self, server: usize) -> bool {
        self.transports[server].life == Some(self.servers[server].life)
    }

    fn has_joined(&self, server: usize) -> bool {
        self.is_listening(server) && self.transports[server].own.standing() >= Standing::Looking
    }

    fn can_ask(&self, from: usize, to: usize) -> bool {
        let is_blocked = self.network.is_blocked(from, to) || self.network.is_blocked(to, from);
        self.servers[to].is_up() && !self.servers[to].paused && !is_blocked
    }

    /// The processes that answer a server at the name of `id`.
    fn found(&self, server: usize, id: ServerId) -> Vec<usize> {
        let own = &self.transports[server];
        let is_found = |at: &usize| {
            let it = &self.transports[*at];
            let is_visible = id != self.servers[server].id || own.resolves_own_name;
            (self.servers[*at].id == id && it.is_at_name && it.network == own.network)
                && (is_visible && self.is_listening(*at) && self.can_ask(server, *at))
        };
        (0..self.transports.len()).filter(is_found).collect()
    }

    fn answers(&self, server: usize, id: ServerId) -> Vec<Answer> {
        let found = self.found(server, id).into_iter();
        found.map(|at| self.answer(server, at)).collect()
    }

    fn answer(&self, caller: usize, server: usize) -> Answer {
        let it = &self.transports[server];
        let holder = it.holders.get(&self.servers[caller].id);
        Answer {
            process: process_id(it.instance),
            standing: it.own.standing(),
            is_intact: it.own.is_intact(),
            cluster_id: self.cluster_id_of(server),
            is_mismatched: false,
            knows_other: holder.is_some_and(|(at, _)| *at != caller),
        }
    }
}
