//! The disks of a world, and the snapshots that are read from and written to them.

use std::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;
use roo_replica::peer_message::{PeerMessage, SnapshotPart};
use roo_zab::event::EpochKind;
use roo_zab::message::LinkId;
use roo_zab::{Event, Message};

use crate::fact::{Entry, Fact};
use crate::faults::Fault;
use crate::full_server::FullServer;
use crate::invariants::is_quorum;
use crate::process::Process;
use crate::rebreak::BugLocation;
use crate::storage::{self, Done, Job, LANES, RecoveredHistory, SNAPSHOT_LANE};

use super::{SimEvent, World};

impl World {
    pub(super) fn start_disk(&mut self, server: usize) {
        for lane in 0..LANES {
            match self.servers[server].storage.begin(lane) {
                Ok(false) => {}
                Ok(true) => {
                    let us = self.sync_time();
                    let life = self.servers[server].life;
                    self.after(us, SimEvent::Disk { server, life, lane });
                }
                Err(_) => {
                    self.crash(server);
                    return;
                }
            }
        }
    }

    pub(super) fn sync_time(&mut self) -> u64 {
        let usual = self
            .rng
            .between(self.options.sync_min_us, self.options.sync_max_us);
        if self.is_stormy && self.rng.chance(self.options.sync_stall) {
            usual + self.rng.below(self.options.tick_ms * 5_000)
        } else {
            usual
        }
    }

    pub(super) fn on_disk(&mut self, server: usize, lane: usize) {
        // The disk finishes even if the process is paused; the process learns of it later.
        let done = match self.servers[server].storage.finish(lane) {
            Ok(done) => done,
            Err(error) => {
                self.say(|_| format!("the disk of server {} fails: {error}", server + 1));
                self.crash(server);
                // The repairs at the end of the storm leave the files of running servers alone.
                if !self.is_stormy && self.damages.contains_key(&server) {
                    self.after(0, SimEvent::Fault(Fault::Restore { server }));
                }
                return;
            }
        };
        for done in done {
            match done {
                Done::Event(Event::TruncationFailed)
                    if self.options.bug == Some(BugLocation::Truncations) =>
                {
                    self.crash(server);
                }
                Done::Event(event) => {
                    self.note_disk(server, &event);
                    self.give(server, event);
                }
                Done::Activated(version) => self.servers[server].safe_version = version,
                Done::Published(entries) => self.check_published(server, &entries),
                Done::Reloaded(event, found) => {
                    self.reloaded(server, event, &found);
                }
            }
            if !self.servers[server].is_up() {
                return;
            }
        }
        self.start_disk(server);
    }

    /// Checks that a snapshot only contains what is durable in its server's log.
    fn check_published(&mut self, server: usize, entries: &[Entry]) {
        let process = &self.servers[server];
        if !self.options.early_snapshots && !process.durable.starts_with(entries) {
            let what = format!(
                "server {} publishes a snapshot up to {:?}, but its log is durable up to {:?}",
                process.id.0,
                entries.last(),
                process.durable.last()
            );
            self.break_rule("store", what);
        }
    }

    /// Lets a server lose its disk, if the ensemble can tolerate that. Everything committed must be
    /// on the disks of a quorum, so that the last server that lost its disk has recovered. And the
    /// other servers with a history must be a quorum without this one, also after a reconfiguration
    /// that is under way. Replacing the disk takes so long that no election in which the server took
    /// part is still under way.
    pub(crate) fn wipe(&mut self) {
        let server = self.rng.index(self.servers.len());
        let Some(leader) = self.leader().and_then(|leader| self.servers[leader].zab()) else {
            return;
        };
        let in_force = Arc::clone(self.invariants.durability.in_force());
        let ensembles = [&*in_force, leader.last_seen_ensemble()];
        let committed = self.invariants.commit_consistency.committed();
        let disk = |id| Some(&self.servers[self.position(id)?]);
        let has_all = |id| disk(id).is_some_and(|it| it.durable.starts_with(committed));
        let remains = |id| {
            let stays = |it: &Process| !it.durable.is_empty() && !it.is_damaged;
            id != self.servers[server].id && disk(id).is_some_and(stays)
        };
        let tolerates = |it: &Ensemble| is_quorum(it, has_all) && is_quorum(it, remains);
        // Voters that haven't heard of the last change wait for the only voter before it.
        let needs_it = |other: &Process| {
            let only = [self.servers[server].id];
            let known = other.zab().filter(|_| in_force.is_voter(other.id));
            known.is_some_and(|zab| zab.recorded_ensemble().voters().eq(only))
        };
        if !ensembles.into_iter().all(tolerates) || self.servers.iter().any(needs_it) {
            return;
        }
        self.crash(server);
        self.damages.remove(&server);
        let ticks = self.options.init_limit + self.options.sync_limit;
        let us = ticks * self.options.tick_ms * 2_000;
        self.servers[server].wipe(self.now + us);
        let id = self.servers[server].id;
        self.observe(&Fact::DiskLost { server: id });
        self.counts.wipes += 1;
        self.after(us, SimEvent::Fault(Fault::Start { server }));
    }

    fn note_disk(&mut self, server: usize, event: &Event) {
        match *event {
            Event::LogDurable { upto } => self.log_is_durable(server, upto),
            Event::EpochDurable {
                which: EpochKind::Accepted,
                epoch,
            } => {
                let server = self.servers[server].id;
                self.observe(&Fact::Promised { server, epoch });
            }
            Event::TruncationFailed => {
                let process = &mut self.servers[server];
                process.log = process.old_log.take().expect("a truncation was asked for");
            }
            _ => {}
        }
    }

    pub(super) fn log_is_durable(&mut self, server: usize, upto: Zxid) {
        let process = &mut self.servers[server];
        // While a truncation is pending, the log in memory is ahead of the queued jobs.
        let log = process.old_log.as_ref().unwrap_or(&process.log);
        let known = process.durable.len();
        let new = log.get(known..).unwrap_or_default().iter();
        let new: Vec<Entry> = new.take_while(|e| e.zxid <= upto).copied().collect();
        process.durable.extend_from_slice(&new);
        let id = process.id;
        if self.may_vote(server) {
            for entry in new {
                self.observe(&Fact::Durable { server: id, entry });
            }
        }
    }

    /// Replaces the state and the log with what the disk holds after a truncation or an
    /// installation.
    pub(super) fn reloaded(&mut self, server: usize, event: Event, found: &RecoveredHistory) {
        let (entries, last) = (found.entries.clone(), found.last);
        if matches!(event, Event::SnapshotInstalled { .. }) {
            self.counts.snapshots_installed += 1;
        }
        let process = &mut self.servers[server];
        process.old_log = None;
        // A state that ends before the truncation point stays as it is.
        let is_kept = matches!(event, Event::Truncated { .. }) && process.state_zxid <= last;
        if !is_kept {
            process.applied.clone_from(&entries);
            process.state_zxid = last;
            let zab = self.servers[server].zab();
            let ensemble = zab.map(|zab| zab.ensemble().clone()).unwrap_or_default();
            let state = self.rebuild(found, &ensemble);
            if let (Some(full_server), Some(state)) = (self.servers[server].full_server(), state) {
                full_server.state = state;
            }
        }
        let process = &mut self.servers[server];
        let id = process.id;
        if entries != process.log {
            let what = format!(
                "server {} reloads {entries:?} instead of {:?}",
                process.id.0, process.log
            );
            self.break_rule("store", what);
        }
        self.servers[server].durable.clone_from(&entries);
        if self.may_vote(server) {
            self.observe(&Fact::DurableIs {
                server: id,
                history: entries,
            });
        }
        self.give(server, event);
    }

    pub(super) fn send_slice(&mut self, server: usize, link: LinkId) {
        let process = &mut self.servers[server];
        let Some(sending) = process.sending.get_mut(&link) else {
            return;
        };
        let zxid = sending.zxid;
        let message = match &mut sending.parts {
            None => {
                let zxid = process.state_zxid;
                let state = process
                    .full_server()
                    .map(FullServer::snapshot)
                    .unwrap_or_default();
                let body = storage::snapshot_body(zxid, &process.applied, &state);
                let body = storage::to_tree(&body);
                let Some(sending) = process.sending.get_mut(&link) else {
                    return;
                };
                sending.zxid = zxid;
                let size = body.len() / 3 + 1;
                sending.length = body.len() as u64;
                sending.parts = Some(body.chunks(size).map(<[u8]>::to_vec).collect());
                let zxid = sending.zxid;
                PeerMessage::Zab(Message::Snap { zxid })
            }
            Some(parts) => match parts.pop_front() {
                Some(bytes) => PeerMessage::Snapshot(SnapshotPart::Slice(bytes.into())),
                None => {
                    let length = sending.length;
                    process.sending.remove(&link);
                    let end = SnapshotPart::End {
                        length,
                        crc32: 0,
                        digest: None,
                    };
                    self.send(server, link, PeerMessage::Snapshot(end));
                    self.give(server, Event::SnapshotSent { link, zxid });
                    return;
                }
            },
        };
        self.send(server, link, message);
        self.next_slice(server, link);
    }

    /// A server writes a snapshot of what it has applied, unless its history is being replaced.
    pub fn snapshot(&mut self, server: usize) {
        let process = &mut self.servers[server];
        if process.epoch().is_some() && process.old_log.is_none() {
            let state = process
                .full_server()
                .map(FullServer::snapshot)
                .unwrap_or_default();
            let full_server = (process.state_zxid, process.applied.len());
            let (zxid, count) = process.fuzzy.take().unwrap_or(full_server);
            let applied = process.applied.get(..count).unwrap_or_default();
            let body = storage::snapshot_body(zxid, applied, &state);
            let job = Job::Snapshot(process.storage.durable_log.generation(), zxid, body);
            let lane = if self.options.snapshots_apart {
                SNAPSHOT_LANE
            } else {
                0
            };
            process.storage.lanes[lane].push_back(job);
            self.start_disk(server);
        }
    }

    /// With the bug of ZOOKEEPER-3144, a snapshot begins now but contains what is applied until
    /// later. Returns how much later, in us.
    pub(super) fn begin_fuzzily(&mut self, server: usize) -> u64 {
        if self.options.bug != Some(BugLocation::Snapshots) {
            return 0;
        }
        let process = &mut self.servers[server];
        process.fuzzy = Some((process.state_zxid, process.applied.len()));
        self.rng.below(self.options.tick_ms * 1000)
    }

    pub(super) fn next_slice(&mut self, server: usize, link: LinkId) {
        let life = self.servers[server].life;
        let us = self.delay();
        self.after(us, SimEvent::Slice { server, life, link });
    }
}
