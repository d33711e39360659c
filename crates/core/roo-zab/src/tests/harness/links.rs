//! Opens links, and delivers their packets.

use std::collections::VecDeque;
use std::vec::Vec;

use roo_proto::ids::ServerId;

use super::text::message_text;
use super::{Op, Packet, Pipe, World};
use crate::message::LinkId;
use crate::{Event, Message};

impl World {
    pub(super) fn connect(&mut self, at: usize) {
        let Some((_, from, link, to)) = self.dials.remove(at) else {
            return;
        };
        let target = self.nodes.get(&to);
        let is_up = target.is_some_and(|node| node.zab.is_some());
        if !is_up || !self.connected(from, to) || !self.connected(to, from) {
            self.handle(from, Event::LinkClosed { link });
            return;
        }
        let target = self.nodes.get_mut(&to).unwrap();
        let accepted = LinkId(target.next_accepted);
        target.next_accepted += 2;
        for (from, to, link, twin) in [(from, to, accepted, link), (to, from, link, accepted)] {
            self.pipes.push(Pipe {
                from,
                to,
                link,
                twin,
                packets: VecDeque::new(),
            });
        }
        self.handle(
            to,
            Event::LinkAccepted {
                link: accepted,
                peer: from,
            },
        );
        self.handle(from, Event::LinkOpened { link });
    }

    pub(super) fn next_packet(&self, pipe: &Pipe) -> Option<usize> {
        let is_held = self.held_data.contains(&pipe.to);
        pipe.packets
            .iter()
            .position(|(_, it)| !is_held || it.is_heartbeat())
    }

    /// The number of packets on their way to a server.
    pub(in crate::tests) fn packets_to(&self, id: ServerId) -> usize {
        self.pipes
            .iter()
            .filter(|it| it.to == id)
            .map(|it| it.packets.len())
            .sum()
    }

    pub(super) fn receive(&mut self, at: usize) {
        let next = self.next_packet(&self.pipes[at]);
        let pipe = &mut self.pipes[at];
        let (from, to, link) = (pipe.from, pipe.to, pipe.link);
        let Some((_, packet)) = next.and_then(|at| pipe.packets.remove(at)) else {
            return;
        };
        match packet {
            Packet::Message(mut message) => {
                if let Message::FollowerInfo { kind, .. } = &mut message {
                    *kind = self.learner_kind;
                }
                // The transcripts are compared with those of Apache's servers.
                if !matches!(message, Message::Lineage { .. }) {
                    self.log.push(message_text(from, to, &message));
                }
                self.handle(to, Event::Received { link, message });
            }
            Packet::Slices(zxid, history) => {
                let sequence = self.next_sequence();
                let node = self.nodes.get_mut(&to).unwrap();
                if node.installing == Some((link, zxid)) {
                    node.installing = None;
                    let op = Op::Install(link, zxid, history);
                    node.ops.push_back((sequence, op));
                }
            }
            Packet::Space => {
                let link = pipe.twin;
                self.handle(from, Event::LinkHasSpace { link });
            }
            Packet::Close => {
                self.pipes.remove(at);
                let sequence = self.next_sequence();
                let is_back = |pipe: &&mut Pipe| pipe.from == to && pipe.twin == link;
                if let Some(back) = self.pipes.iter_mut().find(is_back) {
                    back.packets.push_back((sequence, Packet::Close));
                    back.twin = LinkId(u64::MAX);
                }
                self.fail_installation(to, link);
                self.handle(to, Event::LinkClosed { link });
            }
        }
    }

    /// Lets time pass in which bytes arrive on the paths in `cut`, but no whole packet.
    pub(in crate::tests) fn trickle(&mut self, ms: u64, bytes_per_ms: usize) {
        for _ in 0..ms / 50 {
            let slow = self
                .pipes
                .iter()
                .filter(|it| !self.connected(it.from, it.to));
            let ends: Vec<_> = slow.map(|it| (it.to, it.link)).collect();
            for (to, link) in ends {
                self.handle(
                    to,
                    Event::Receiving {
                        link,
                        bytes: 50 * bytes_per_ms,
                    },
                );
            }
            self.advance(50);
        }
    }

    /// Drops all packets from a server that haven't been received yet.
    pub(in crate::tests) fn lose_sent(&mut self, id: ServerId) {
        for pipe in self.pipes.iter_mut().filter(|pipe| pipe.from == id) {
            pipe.packets.clear();
        }
    }
}
