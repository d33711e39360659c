//! The disks of a world, and the snapshots that are read from and written to them.

use roo_persistence::worker::FatalError;
use roo_proto::ids::Zxid;
use roo_proto::recovery::Cause;
use roo_replica::peer_message::{PeerMessage, SnapshotPart};
use roo_zab::epoch::EpochKind;
use roo_zab::message::LinkId;
use roo_zab::{Event, Message};

use super::{SimEvent, World};
use crate::fact::{Entry, Fact};
use crate::full_server::FullServer;
use crate::full_server::snapshots::SlicedSnapshot;
use crate::injected_bugs::BugLocation;
use crate::storage::{self, JobResult, LoadedHistory, SNAPSHOT_LANE, Work};

impl World {
    pub(super) fn start_disk(&mut self, server: usize) {
        self.flush_outbox(server);
        loop {
            match self.servers[server].storage.begin() {
                Ok(None) => return,
                Ok(Some(lane)) => {
                    let us = self.sync_time();
                    let life = self.servers[server].life;
                    self.after(us, SimEvent::Disk { server, life, lane });
                }
                Err(error) => return self.exit(server, &error),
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

    /// Ends a process after a fatal error. Only a faulty disk may cause one.
    pub(super) fn exit(&mut self, server: usize, error: &FatalError) {
        self.say(|_| format!("server {} exits: {error}", server + 1));
        let process = &self.servers[server];
        let is_damaged = process.health.is_damaged && matches!(error, FatalError::Log(_));
        if !process.storage.host.disk.has_failed() && !is_damaged {
            self.break_rule("store", format!("server {} exits: {error}", process.id.0));
        }
        self.crash(server);
        if !self.is_stormy {
            self.restart_later(server);
        }
    }

    pub(super) fn on_disk(&mut self, server: usize, lane: usize) {
        let process = &self.servers[server];
        if process.stalled_until > self.now {
            let life = process.life;
            return self.after(20_000, SimEvent::Disk { server, life, lane });
        }
        if let Some(Work::Execute(_)) = process.storage.busy[lane] {
            self.may_interrupt(server);
        }
        let process = &mut self.servers[server];
        process.storage.host.is_state_untouched = process.applied.is_empty();
        process.storage.host.unsent_after =
            process.zab().and_then(roo_zab::Zab::slowest_learner_zxid);
        let syncs_before = self.servers[server].storage.host.disk.sequential_syncs();
        // The disk finishes even if the process is paused; the process learns of it later.
        let done = match self.servers[server].storage.finish(lane) {
            Ok(done) => done,
            Err(error) => return self.exit(server, &error),
        };
        let syncs = self.servers[server].storage.host.disk.sequential_syncs() - syncs_before;
        let mut extra_us = 0;
        if self.options.has_real_timing && lane != SNAPSHOT_LANE {
            extra_us = (1..syncs).map(|_| self.sync_time()).sum();
            self.servers[server].stalled_until = self.now + extra_us;
        }
        for done in done {
            match done {
                JobResult::Event(event) => {
                    self.note_disk(server, &event);
                    if extra_us == 0 {
                        self.give(server, event);
                    } else {
                        let life = self.servers[server].life;
                        self.after(
                            extra_us,
                            SimEvent::Loopback {
                                server,
                                life,
                                event,
                            },
                        );
                    }
                }
                JobResult::LogOpened(link) => {
                    self.read_log(server, self.servers[server].life, link)
                }
                JobResult::Activated(version) => self.servers[server].safe_version = version,
                JobResult::Published(entries) => self.check_published(server, &entries),
                JobResult::Installed(link, loaded) => self.installed(server, link, loaded),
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

    fn note_disk(&mut self, server: usize, event: &Event) {
        if matches!(
            event,
            Event::LogDurable { .. }
                | Event::EpochDurable {
                    which: EpochKind::Current,
                    ..
                }
        ) {
            self.servers[server].superseded_log = None;
        }
        match *event {
            Event::LogDurable { upto } => self.log_is_durable(server, upto),
            Event::EpochDurable {
                which: EpochKind::Accepted,
                epoch,
            } => {
                self.servers[server].promised = epoch;
                let server = self.servers[server].id;
                self.observe(&Fact::Promised { server, epoch });
            }
            Event::Truncated { .. } => self.replaced_log(server),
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

    /// Replaces the state with the snapshot that was installed.
    fn installed(&mut self, server: usize, link: LinkId, loaded: LoadedHistory) {
        self.counts.snapshots_installed += 1;
        let zab = self.servers[server].zab();
        let ensemble = zab.map(|zab| zab.ensemble().clone()).unwrap_or_default();
        let state = self.rebuild(&loaded, &ensemble, true);
        let process = &mut self.servers[server];
        if let (Some(full_server), Some(state)) = (process.full_server(), state) {
            full_server.state = state;
        }
        process.slicing = None;
        let zxid = loaded.base;
        (process.applied, process.state_zxid) = (loaded.entries, zxid);
        self.replaced_log(server);
        self.give(
            server,
            Event::SnapshotInstalled {
                link,
                zxid,
                proposed: None,
            },
        );
    }

    /// A truncation or an installation is durable.
    fn replaced_log(&mut self, server: usize) {
        let process = &mut self.servers[server];
        process.superseded_log = process.old_log.take();
        process.durable.clone_from(&process.log);
        let fact = Fact::DurableIs {
            server: process.id,
            history: process.log.clone(),
        };
        if self.may_vote(server) {
            self.observe(&fact);
        }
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

    /// A server writes a snapshot of what it has applied, unless its history is being replaced or
    /// needs to be.
    pub fn snapshot(&mut self, server: usize) {
        let process = &mut self.servers[server];
        let is_doubtful = process.health.recovering.is_some_and(Cause::needs_snapshot);
        if !process.storage.keeps_log() || process.old_log.is_some() || is_doubtful {
            return;
        }
        let now = (process.state_zxid, process.applied.len());
        let fuzzy = process.fuzzy.take();
        let (zxid, count) = fuzzy.unwrap_or(now);
        let slices = self.options.slices_snapshots && fuzzy.is_none() && process.slicing.is_none();
        match process.full_server() {
            Some(it) if slices => {
                process.slicing = Some((SlicedSnapshot::begin(&mut it.state), zxid, count));
                let life = process.life;
                self.write_slice(server, life);
            }
            full_server => {
                let state = full_server.map(FullServer::snapshot).unwrap_or_default();
                self.queue_snapshot(server, zxid, count, &state);
            }
        }
    }

    pub(super) fn write_slice(&mut self, server: usize, life: u64) {
        let process = &mut self.servers[server];
        let slicing = process.slicing.take_if(|_| process.life == life);
        let (Some((mut snapshot, zxid, count)), Some(it)) = (slicing, process.full_server()) else {
            return;
        };
        if snapshot.advance(&mut it.state) {
            return self.queue_snapshot(server, zxid, count, &snapshot.bytes);
        }
        process.slicing = Some((snapshot, zxid, count));
        let us = self.rng.below(20_000);
        self.after(us, SimEvent::OwnSlice { server, life });
    }

    /// Passes a state to the disk that includes the first `count` applied transactions.
    fn queue_snapshot(&mut self, server: usize, zxid: Zxid, count: usize, state: &[u8]) {
        let process = &mut self.servers[server];
        if process.old_log.is_some() {
            return;
        }
        let applied = process.applied.get(..count).unwrap_or_default();
        let body = storage::snapshot_body(zxid, applied, state);
        let job = Work::Snapshot(process.storage.host.durable_log.generation(), zxid, body);
        process.storage.queues[SNAPSHOT_LANE].push_back(job);
        self.start_disk(server);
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
