//! Carries out the effects of a server, and checks what it delivers.

use std::format;
use std::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};

use super::text::role_text;
use super::{Job, Op, Packet, World, zxids};
use crate::effect::{CloseReason, HistoryJob, LinkEffect};
use crate::event::History;
use crate::message::LinkId;
use crate::{Effect, Event, Message, Proposal, Role};

impl World {
    pub(super) fn execute(&mut self, id: ServerId, effects: Vec<Effect>) {
        for effect in effects {
            let sequence = self.next_sequence();
            self.execute_one(id, sequence, effect);
        }
    }

    fn execute_one(&mut self, id: ServerId, sequence: u64, effect: Effect) {
        match effect {
            Effect::Link(LinkEffect::Notify { to, notification }) => {
                assert_ne!(to, id, "a notification to oneself");
                self.notices.insert((id, to), (sequence, notification));
            }
            Effect::Link(LinkEffect::AwaitSpace { link }) => self.send(id, link, Packet::Space),
            Effect::Link(LinkEffect::Redial { peer }) => {
                self.redials.insert((id, peer), sequence);
            }
            Effect::Link(LinkEffect::Open { link, to }) => {
                assert_eq!(link.0 % 2, 0, "a dialled link's id is even");
                self.dials.push_back((sequence, id, link, to));
            }
            Effect::Link(LinkEffect::Close { link, why }) => {
                let is_fault = matches!(why, CloseReason::UnexpectedPacket | CloseReason::Gap);
                assert!(
                    !is_fault,
                    "{} breaks with a server like itself: {why:?}",
                    id.0
                );
                self.close(id, link, &format!("{why:?}"));
            }
            Effect::Send { link, message } => {
                if let Message::AckEpoch { last_zxid, .. } = message {
                    let last = self.node(id).disk.last();
                    assert!(last_zxid <= last, "{} promises what it may lose", id.0);
                }
                self.send(id, link, Packet::Message(message));
            }
            Effect::Deliver { proposal } => self.deliver(id, proposal),
            Effect::RoleChanged { role } => self.change_role(id, role),
            Effect::SendSnapshot { link } => {
                let node = self.nodes.get_mut(&id).unwrap();
                let zxid = node.state_zxid;
                let snap = Packet::Message(Message::Snap { zxid });
                let slices = Packet::Slices(zxid, node.state.clone());
                let job = Job {
                    event: Event::SnapshotSent { link, zxid },
                    packets: Some((link, [snap, slices])),
                };
                node.jobs.push_back((sequence, job));
            }
            Effect::ReadHistory(HistoryJob {
                link, from, upto, ..
            }) => self.read(id, sequence, link, from, upto),
            Effect::InstallSnapshot { link, zxid } => {
                let node = self.nodes.get_mut(&id).unwrap();
                assert!(node.installing.is_none(), "two snapshots at once");
                node.installing = Some((link, zxid));
            }
            Effect::LeadershipConfirmed { count } => {
                self.nodes.get_mut(&id).unwrap().confirmed += count;
            }
            Effect::Append { batch } => batch
                .proposals()
                .for_each(|it| self.store(id, sequence, Op::Append(it))),
            Effect::File(effect) => self.store(id, sequence, Op::File(effect)),
            // Simulated links don't need addresses. A test that claims a link also verifies it.
            Effect::Link(LinkEffect::Connect { .. } | LinkEffect::Verify { .. }) => {}
        }
    }

    fn store(&mut self, id: ServerId, sequence: u64, op: Op) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.ops.push_back((sequence, op));
    }

    fn read(&mut self, id: ServerId, sequence: u64, link: LinkId, from: Zxid, upto: Zxid) {
        let chunk = self.chunk;
        let node = self.nodes.get_mut(&id).unwrap();
        let log = &node.disk.history[node.disk.log_from..];
        let Some(anchor) = log.iter().rposition(|record| record.zxid <= from) else {
            let history = History::Unavailable;
            node.jobs
                .push_back((sequence, Job::read(link, upto, history)));
            return;
        };
        let records: Vec<_> = log[anchor..]
            .iter()
            .filter(|record| record.zxid <= upto)
            .cloned()
            .collect();
        let parts = records.chunks(chunk).count();
        for (at, part) in records.chunks(chunk).enumerate() {
            let history = History::Records {
                records: part.to_vec(),
                end: at + 1 == parts,
            };
            node.jobs
                .push_back((sequence, Job::read(link, upto, history)));
        }
    }

    pub(super) fn send(&mut self, id: ServerId, link: LinkId, packet: Packet) {
        let sequence = self.next_sequence();
        let mut pipes = self.pipes.iter_mut();
        if let Some(pipe) = pipes.find(|pipe| pipe.from == id && pipe.twin == link) {
            pipe.packets.push_back((sequence, packet));
        }
    }

    fn close(&mut self, id: ServerId, link: LinkId, why: &str) {
        self.log.push(format!("{} closes a link: {why}", id.0));
        self.send(id, link, Packet::Close);
        self.dials
            .retain(|(_, from, dialled, _)| !(*from == id && *dialled == link));
        self.pipes
            .retain(|pipe| !(pipe.to == id && pipe.link == link));
        self.fail_installation(id, link);
    }

    pub(super) fn fail_installation(&mut self, id: ServerId, link: LinkId) {
        let sequence = self.next_sequence();
        let node = self.nodes.get_mut(&id).unwrap();
        if node.installing.is_some_and(|(from, _)| from == link) {
            node.installing = None;
            node.ops.push_back((sequence, Op::Failed(link)));
        }
    }

    fn deliver(&mut self, id: ServerId, proposal: Proposal) {
        let zxid = proposal.zxid;
        assert!(
            self.proposed.contains(&zxid),
            "integrity: {zxid} was never proposed"
        );
        let node = self.nodes.get_mut(&id).unwrap();
        assert!(zxid > node.state_zxid, "{} delivers {zxid} again", id.0);
        node.state.push(proposal);
        node.state_zxid = zxid;
        self.agree(id);
    }

    /// Checks a server's state against the agreed history.
    fn agree(&mut self, id: ServerId) {
        let state = &self.nodes.get(&id).unwrap().state;
        let common = state.len().min(self.agreed.len());
        assert_eq!(
            zxids(&state[..common]),
            zxids(&self.agreed[..common]),
            "agreement: {} holds another history",
            id.0
        );
        assert_eq!(state[..common], self.agreed[..common], "agreement");
        self.agreed.extend_from_slice(&state[common..]);
    }

    fn change_role(&mut self, id: ServerId, role: Role) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.role = role;
        self.log.push(format!("{} is {}", id.0, role_text(role)));
        let epoch = match role {
            Role::Looking => return,
            Role::Leading { epoch } | Role::Learning { epoch, .. } => epoch,
        };
        assert!(
            epoch <= node.disk.accepted,
            "{} serves epoch {epoch} and can write snapshots of it, but has durably accepted only {}",
            id.0,
            node.disk.accepted
        );
        node.state_zxid = node.state_zxid.max(Zxid::new(epoch, 0));
        if matches!(role, Role::Leading { .. }) {
            let first = self.leaders.insert(epoch, id);
            assert_eq!(first, None, "primary uniqueness: two led epoch {epoch}");
        }
        // A leader may find out late that it is established, so it doesn't need transactions from
        // later epochs.
        let before = |record: &&Proposal| record.zxid.epoch() < epoch;
        let needed = self.agreed.iter().filter(before).count();
        let held = self.node(id).state.len();
        assert!(
            held >= needed,
            "primary integrity: {} serves epoch {epoch} without {:?}",
            id.0,
            zxids(&self.agreed[held..needed])
        );
        self.agree(id);
    }
}
