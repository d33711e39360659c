//! Traffic between the servers of a world: election messages, links, and the parts of snapshots.

use std::sync::Arc;

use roo_proto::ids::ServerId;
use roo_replica::backlog::contains_record;
use roo_replica::event::Event as ReplicaEvent;
use roo_replica::peer_message::{PeerMessage, SnapshotPart};
use roo_zab::message::LinkId;
use roo_zab::{Event, Message, RecoveryStatus};

use crate::apache_link::{self, ApacheLink};
use crate::injected_bugs::BugLocation;
use crate::network::{End, Packet, StreamId};
use crate::process::IncomingSnapshot;
use crate::storage::{self, Job};

use super::{SimEvent, World};

impl World {
    /// Lets a server notice that the path to another one is open or closed.
    pub fn way(&mut self, at: usize, peer: usize, open: bool) {
        let life = self.servers[at].life;
        let us = self.delay();
        let way = SimEvent::PathChanged {
            at,
            life,
            peer,
            open,
        };
        self.after(us, way);
        if open {
            self.flush_election(at, peer);
        }
    }

    pub(super) fn on_way(&mut self, at: usize, to: usize, open: bool) {
        if !self.transports.is_empty() {
            return;
        }
        let (peer, connect_ms) = (self.servers[to].id, self.options.delay_max_us / 500);
        if open {
            self.handshake(at, to, None, self.cluster_id_of(to));
            return self.give(at, Event::Reachable { peer, connect_ms });
        }
        self.give(at, Event::Unreachable { peer });
        // The transport keeps dialling, and the path may be open again by now.
        self.redial(at, to);
    }

    /// Reports that a peer is reachable if a new connection to it can be opened. If not, the end of the
    /// fault does that.
    pub(super) fn redial(&mut self, at: usize, peer: usize) {
        let is_blocked = self.network.is_blocked(at, peer) || self.network.is_blocked(peer, at);
        let answers = self.servers[peer].is_up() && !self.servers[peer].paused;
        if answers && !is_blocked && !self.options.is_behind_firewall(peer) {
            self.way(at, peer, true);
        }
    }

    /// Sends the newest election message, if the path is open.
    pub fn flush_election(&mut self, from: usize, to: usize) {
        let open = !self.network.is_blocked(from, to) && !self.network.is_blocked(to, from);
        if !open || !self.servers[to].is_up() {
            return;
        }
        let Some(notification) = self.network.channel(from, to).pending.take() else {
            return;
        };
        let ready = self.now + self.delay();
        let channel = self.network.channel(from, to);
        channel.last = channel.last.max(ready);
        let at = channel.last;
        channel.queue.push_back((at, notification));
        self.after(at - self.now, SimEvent::Election { from, to });
    }

    pub(super) fn on_election(&mut self, from: usize, to: usize) {
        let blocked = self.network.is_blocked(from, to);
        let from_id = self.servers[from].id;
        let is_up = self.servers[to].is_up() && self.is_heard(from, to);
        let channel = self.network.channel(from, to);
        let Some((_, notification)) = channel.queue.pop_front() else {
            return;
        };
        if blocked {
            channel.pending.get_or_insert(notification);
        } else if is_up {
            let notification = match self.options.apache_links {
                0 => Ok(notification),
                _ => apache_link::carry_vote(&notification),
            };
            match notification {
                Ok(notification) => {
                    let event = Event::Notified {
                        from: from_id,
                        notification,
                    };
                    self.give(to, event);
                }
                Err(error) => self.break_rule("translation", error),
            }
        }
    }

    pub(super) fn dial(&mut self, server: usize, link: LinkId, to: ServerId) {
        let Some(target) = self.link_target(server, to) else {
            self.own(server, Event::LinkClosed { link });
            return;
        };
        let life = self.servers[server].life;
        let end = End {
            server,
            life,
            id: link,
        };
        let apache = self.apache_link(server);
        let is_slow = self.rng.chance(self.options.slow_links);
        let bandwidth = is_slow.then(|| self.options.bandwidth() * self.rng.pick(&[1, 2, 4]));
        let number = self.network.dial(end, target, apache, bandwidth);
        let us = self.delay();
        self.after(us, SimEvent::Dialled { link: number });
    }

    pub(super) fn on_dialled(&mut self, number: usize) {
        let Some(link) = self.network.links.get(&number) else {
            return;
        };
        let target = link.target;
        let Some(dialler) = link.ends[0] else {
            return;
        };
        if link.deaf[0] {
            self.network.links.remove(&number);
            return;
        }
        let blocked = self.network.is_blocked(dialler.server, target)
            || self.network.is_blocked(target, dialler.server)
            || self.options.is_behind_firewall(target);
        if !self.servers[target].is_up() || blocked {
            let us = if blocked {
                self.options.tick_ms * 1000
            } else {
                self.delay()
            };
            let lost = SimEvent::LinkLost {
                link: number,
                side: 0,
            };
            self.after(us, lost);
            return;
        }
        let process = &mut self.servers[target];
        let id = LinkId(process.next_accepted);
        process.next_accepted += 2;
        let end = End {
            server: target,
            life: process.life,
            id,
        };
        self.network.accept(number, end);
        self.push(number, 0, Packet::Opened(self.cluster_id_of(target)));
        let peer = self.servers[dialler.server].id;
        let event = match self.options.has_secret {
            true => Event::LinkAccepted { link: id, peer },
            false => Event::LinkClaimed { link: id, peer },
        };
        self.give(target, event);
    }

    /// Draws whether a new link carries Apache's packets.
    fn apache_link(&mut self, learner: usize) -> Option<Box<ApacheLink>> {
        let per_mille = self.options.apache_links;
        if per_mille == 0 || !self.rng.chance(per_mille) {
            return None;
        }
        self.counts.apache_links += 1;
        let random = self.rng.next_u64();
        let learner = &self.servers[learner];
        let ensemble = Arc::new(learner.zab()?.ensemble().clone());
        Some(Box::new(ApacheLink::new(learner.id, random, ensemble)))
    }

    pub(super) fn send(&mut self, server: usize, id: LinkId, message: PeerMessage) {
        let Some((number, side)) = self.network.find(server, id) else {
            return;
        };
        let link = self.network.links.get_mut(&number);
        match link.and_then(|link| link.apache.as_mut()) {
            None => self.push(number, 1 - side, Packet::Data(message)),
            Some(apache) => {
                let message = match self.options.bug {
                    Some(BugLocation::Translation) => apache_link::hasty(message),
                    _ => message,
                };
                let mut bytes = Vec::new();
                let sent = apache.send(side, message, &mut bytes);
                self.push_bytes(number, 1 - side, &bytes);
                match sent {
                    Ok(true) => {}
                    Ok(false) => self.end_link(number, side),
                    Err(error) => self.break_rule("translation", error.to_string()),
                }
            }
        }
    }

    /// Sends bytes, sometimes in two parts.
    fn push_bytes(&mut self, number: usize, side: usize, bytes: &[u8]) {
        let middle = match self.rng.chance(100) {
            true => self.rng.index(bytes.len()),
            false => 0,
        };
        let (first, second) = bytes.split_at(middle);
        for part in [first, second] {
            if !part.is_empty() {
                self.push(number, side, Packet::Apache(part.to_vec()));
            }
        }
    }

    /// Ends a link, because the server at its end `side` can't send a message. The other end still
    /// receives everything before it.
    fn end_link(&mut self, number: usize, side: usize) {
        self.push(number, 1 - side, Packet::Closed);
        if let Some(stream) = self.network.stream(StreamId::both(number, 1 - side)[0]) {
            stream.is_lossy = true;
        }
        self.after(0, SimEvent::LinkLost { link: number, side });
    }

    /// Delivers the messages that are complete with these bytes.
    pub(super) fn receive_bytes(&mut self, number: usize, side: usize, bytes: &[u8]) {
        let Some(link) = self.network.links.get_mut(&number) else {
            return;
        };
        let (Some(end), Some(apache)) = (link.ends[side], &mut link.apache) else {
            return;
        };
        match apache.receive(side, bytes) {
            Ok(messages) => {
                for mut message in messages {
                    if let PeerMessage::Zab(Message::FollowerInfo {
                        recovery_status, ..
                    }) = &mut message
                        && self.options.leaders_trust_blanks
                    {
                        *recovery_status = RecoveryStatus::Intact;
                    }
                    // An earlier message may have ended the link, or the server.
                    if self.network.find(end.server, end.id).is_some() {
                        self.receive_message(end.server, end.id, message);
                    }
                }
            }
            Err(error) => {
                let id = self.servers[end.server].id.0;
                self.break_rule("translation", format!("server {id} receives {error}"));
            }
        }
    }

    pub(super) fn receive_message(&mut self, server: usize, link: LinkId, message: PeerMessage) {
        match message {
            PeerMessage::Zab(message) => {
                if let Message::Snap { zxid } = message {
                    let receiving = IncomingSnapshot {
                        zxid,
                        body: Vec::new(),
                        is_whole: false,
                        is_wanted: false,
                    };
                    self.servers[server].receiving.insert(link, receiving);
                }
                self.receive_zab(server, link, message);
            }
            PeerMessage::Snapshot(SnapshotPart::Slice(bytes)) => {
                if let Some(receiving) = self.servers[server].receiving.get_mut(&link) {
                    receiving.body.extend_from_slice(&bytes);
                }
            }
            PeerMessage::Snapshot(SnapshotPart::End { length, .. }) => {
                if let Some(receiving) = self.servers[server].receiving.get_mut(&link) {
                    receiving.is_whole = receiving.body.len() as u64 == length;
                    self.install(server, link);
                    self.start_disk(server);
                }
            }
            PeerMessage::ToLeader(message) => {
                self.give_replica(server, ReplicaEvent::FromLearner { link, message });
            }
            PeerMessage::ToLearner(message) => {
                self.give_replica(server, ReplicaEvent::FromLeader { link, message });
            }
        }
    }

    /// Delivers a message, and keeps its permit if it has a record for a disk that is behind.
    fn receive_zab(&mut self, server: usize, link: LinkId, message: Message) {
        if let Message::FollowerInfo {
            recovery_status, ..
        } = message
        {
            match recovery_status {
                RecoveryStatus::Intact => {}
                RecoveryStatus::MayHavePromised => self.counts.reach("admission by all voters"),
                RecoveryStatus::Recovering => self.counts.reach("admission by a quorum"),
            }
        }
        if matches!(message, Message::Fetch { .. }) {
            self.counts.reach("fetch");
        }
        let event = ReplicaEvent::Zab(Event::Received { link, message });
        let has_record = contains_record(&event);
        if let ReplicaEvent::Zab(event) = event {
            self.give(server, event);
        }
        let process = &mut self.servers[server];
        if has_record {
            if process.budget.0 != link {
                process.budget = (link, Arc::default());
            }
            let (permit, queue) = (Arc::clone(&process.budget.1), process.storage_queue());
            process.backlog.hold_if_full(permit, queue);
        }
    }

    /// Lets a server receive again if its disk has caught up.
    pub(super) fn release_permits(&mut self, server: usize) {
        let process = &mut self.servers[server];
        process.backlog.release(process.storage_queue());
        if process.is_throttled && Arc::strong_count(&process.budget.1) == 1 {
            process.is_throttled = false;
            self.counts.reach("back-pressure");
            self.resume_links();
        }
    }

    /// An end learns that its link is gone.
    pub(super) fn lose_link(&mut self, number: usize, side: usize) {
        let Some(link) = self.network.links.get(&number) else {
            return;
        };
        let Some(end) = link.ends[side] else {
            return;
        };
        if link.deaf[side] {
            return;
        }
        self.network.forget(end.server, end.id);
        if side == 0
            && self
                .network
                .links
                .get(&number)
                .is_some_and(|l| l.ends[1].is_none())
        {
            self.network.links.remove(&number);
        }
        if self.servers[end.server].life != end.life {
            return;
        }
        self.servers[end.server].sending.remove(&end.id);
        self.fail_snapshot(end.server, end.id);
        self.give(end.server, Event::LinkClosed { link: end.id });
    }

    /// Closes the links on which a snapshot from one of these servers has stopped arriving. Zab sets
    /// no time limit for that; the real transport does.
    pub fn time_out_snapshots(&mut self, senders: &[usize]) {
        for server in 0..self.servers.len() {
            for (number, _, id) in self.network.links_of(server) {
                let target = self.network.links.get(&number).map(|link| link.target);
                if self.servers[server].receiving.contains_key(&id)
                    && target.is_some_and(|it| senders.contains(&it))
                {
                    self.hang_up(server, id);
                    self.own(server, Event::LinkClosed { link: id });
                }
            }
        }
    }

    /// Discards an incomplete snapshot, and reports it as failed if it was wanted.
    pub(super) fn fail_snapshot(&mut self, server: usize, link: LinkId) {
        let receiving = self.servers[server].receiving.remove(&link);
        if receiving.is_some_and(|receiving| receiving.is_wanted) {
            self.own(server, Event::SnapshotFailed { link });
        }
    }

    /// Queues a snapshot for the disk if it's complete and wanted.
    pub(super) fn install(&mut self, server: usize, link: LinkId) {
        let process = &mut self.servers[server];
        let ready = |receiving: &mut IncomingSnapshot| receiving.is_whole && receiving.is_wanted;
        if !process.receiving.get_mut(&link).is_some_and(ready) {
            return;
        }
        if self.is_stormy && self.rng.chance(self.options.damaged_transfers) {
            self.counts.reach("damaged transfer");
            return self.fail_snapshot(server, link);
        }
        if let Some(IncomingSnapshot { zxid, body, .. }) = process.receiving.remove(&link) {
            process.old_log.get_or_insert_with(|| process.log.clone());
            let body = storage::from_tree(&body).to_vec();
            process.log = storage::entries_of(&body);
            process.outbox.jobs.push(Job::Install {
                link,
                zxid,
                source: body,
            });
        }
    }

    /// Schedules an event that a server sends to itself, after what it's doing now.
    pub(super) fn own(&mut self, server: usize, event: Event) {
        let life = self.servers[server].life;
        let own = SimEvent::Loopback {
            server,
            life,
            event,
        };
        self.after(0, own);
    }

    /// Closes a server's link; the peer learns of it after everything that was sent before.
    pub(super) fn hang_up(&mut self, server: usize, id: LinkId) {
        let Some((number, side)) = self.network.find(server, id) else {
            return;
        };
        self.servers[server].sending.remove(&id);
        self.push(number, 1 - side, Packet::Closed);
        self.network.forget(server, id);
        self.fail_snapshot(server, id);
    }
}
