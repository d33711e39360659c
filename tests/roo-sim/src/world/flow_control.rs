//! Learners that fall behind: the room in their links' queues, and the log reads that wait for it.

use roo_replica::peer_message::{PeerMessage, ToLeader};
use roo_zab::message::LinkId;
use roo_zab::{Event, Message, RecoveryStatus};

use crate::network::{SCALE, StreamId, SyncStage};
use crate::storage::LOG_PART_BYTES;

use super::{SimEvent, World};

/// What counts as a short queue on a link without a limit, including the packets in flight.
const SHORT_QUEUE_BYTES: usize = 4 << 20;
/// How often a log read checks whether its link has room.
const POLL_US: u64 = 2_000;

impl World {
    /// The stream on which a server sends data.
    fn outgoing(&self, server: usize, link: LinkId) -> Option<StreamId> {
        let (number, side) = self.network.find(server, link)?;
        Some(StreamId::both(number, 1 - side)[0])
    }

    /// Whether a stream's queue is short, so that its sender may add more records.
    fn grant_space(&mut self, id: StreamId) -> bool {
        let limit = match self.bandwidth(id.link) {
            Some(_) => self.options.short_queue_bytes,
            None => SHORT_QUEUE_BYTES,
        };
        let stream = self.network.stream(id).filter(|it| it.bytes <= limit);
        stream.map(|it| it.bytes_at_grant = it.bytes).is_some()
    }

    pub(super) fn await_space(&mut self, server: usize, link: LinkId) {
        if let Some(id) = self.outgoing(server, link)
            && let Some(stream) = self.network.stream(id)
        {
            stream.awaits_space = true;
            self.report_space(id);
        }
    }

    /// Tells a stream's sender about room that it's waiting for.
    pub(super) fn report_space(&mut self, id: StreamId) {
        if self.network.stream(id).is_some_and(|it| it.awaits_space)
            && self.grant_space(id)
            && let Some((_, sender)) = self.network.ends(id.reverse())
            && let Some(stream) = self.network.stream(id)
        {
            stream.awaits_space = false;
            self.own(sender.server, Event::LinkHasSpace { link: sender.id });
        }
    }

    /// Reads the next part of the log, once the server has handled the last one and the link has room.
    pub(super) fn read_log(&mut self, server: usize, life: u64, link: LinkId) {
        if self.servers[server].life != life {
            return;
        }
        let Some(id) = self.outgoing(server, link) else {
            self.servers[server].storage.reads.remove(&link);
            return;
        };
        let (process, next) = (
            &self.servers[server],
            SimEvent::ReadLog { server, life, link },
        );
        let is_part = |it: &_| matches!(it, roo_replica::event::Event::Zab(Event::HistoryRead { link: other, .. }) if *other == link);
        let is_busy = process.paused || process.batch.iter().any(is_part);
        if is_busy || process.stalled_until > self.now || !self.grant_space(id) {
            return self.after(POLL_US, next);
        }
        let storage = &mut self.servers[server].storage;
        let Some((upto, history)) = storage.read_part(link) else {
            return;
        };
        if storage.reads.contains_key(&link) {
            self.after(50, next);
        }
        let learner = self.network.links[&id.link].learner;
        if learner.stage == SyncStage::Synced {
            self.counts.reach(match learner.is_observer {
                true => "observer fed from the log",
                false => "voter fed from the log",
            });
        }
        self.give(
            server,
            Event::HistoryRead {
                link,
                upto,
                history,
            },
        );
    }

    /// Checks that a leader has queued a bounded number of bytes since its link last had room: a
    /// share of its commit log and a part of its log, each of which can end with a large message.
    pub(super) fn check_queue(&mut self, id: StreamId) {
        let share = (self.options.commit_log_bytes / 8 + LOG_PART_BYTES).saturating_mul(SCALE);
        let Some(stream) = self.network.stream(id).filter(|_| id.side == 0) else {
            return;
        };
        let limit = share.saturating_add(stream.bytes_at_grant + 3 * stream.largest_bytes);
        if stream.bytes > limit && stream.paced_bytes() > limit {
            let what = format!(
                "{id:?} holds {} bytes of records; the limit is {limit}",
                stream.paced_bytes()
            );
            self.break_rule("flow control", what);
        }
    }

    /// Counts the messages that arrive while the leader hasn't sent their learner all commits.
    pub(super) fn count_catch_up(&mut self, number: usize, message: &PeerMessage) {
        use PeerMessage::Zab;
        let Some(link) = self.network.links.get_mut(&number) else {
            return;
        };
        let learner = &mut link.learner;
        learner.observe(message);
        let branch = match message {
            Zab(Message::NewLeader { .. }) if learner.is_resuming => "resumed while behind",
            Zab(Message::NewLeader { .. })
                if learner.recovery_status != Some(RecoveryStatus::Intact) =>
            {
                "recovered while behind"
            }
            Zab(Message::NewLeader { .. }) => "NEWLEADER while behind",
            Zab(Message::CommitAndActivate { .. } | Message::InformAndActivate { .. }) => {
                "reconfiguration while behind"
            }
            Zab(Message::Durable { .. }) => return self.counts.reach("DURABLE"),
            PeerMessage::ToLeader(ToLeader::Sync) => "sync while behind",
            PeerMessage::ToLeader(ToLeader::ReadIndex { .. }) => "quorum read while behind",
            PeerMessage::ToLeader(ToLeader::Revalidate { .. }) => "session moved while behind",
            _ => return,
        };
        let leader = &self.servers[link.target];
        if let (Some(zab), Some(end)) = (leader.zab(), link.ends[1])
            && zab.is_commit_unsent(end.id, leader.state_zxid)
        {
            self.counts.reach(branch);
        }
    }

    /// Whether a server is receiving a RooKeeper leader's history, and hasn't got UPTODATE yet.
    pub(super) fn is_synchronising(&self, server: usize) -> bool {
        let mut links = self.network.links.values();
        links.any(|it| {
            it.server(0) == server && !it.deaf[0] && it.learner.stage == SyncStage::Receiving
        })
    }
}
