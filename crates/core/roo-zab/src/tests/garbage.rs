//! Peers that send arbitrary messages at any time: links may close, but nothing panics.

use std::sync::Arc;
use std::vec;
use std::vec::Vec;

use bytes::Bytes;
use fastrand::Rng;
use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::recovery::WitnessedZxids;

use super::harness::{config, ensemble, follower_info, recovered, started};
use crate::effect::{FileEffect, HistoryJob, LinkEffect};
use crate::epoch::EpochKind;
use crate::event::History;
use crate::message::{LinkId, NO_VOTE, PeerKind, PeerState, RecoveryStatus, TransferReason, Vote};
use crate::status::Phase;
use crate::{Effect, Event, Message, Notification, Proposal, Zab};

struct Victim {
    zab: Zab,
    rng: Rng,
    now: Time,
    /// Events that the shell must still send, in order.
    owed: Vec<Event>,
    links: Vec<LinkId>,
    accepted: u64,
    /// The epoch files: accepted and current.
    epochs: (u32, u32),
}

impl Victim {
    fn new(seed: u64) -> Self {
        let mut config = config(ServerId(2));
        config.reconfig_enabled = true;
        let mut recovered = recovered(ensemble(0, &[1, 2, 3], &[4]));
        // Records that a leader can make it truncate.
        recovered.applied = Zxid::new(1, 1);
        let record = |counter| Proposal {
            zxid: Zxid::new(1, counter),
            txn: Bytes::new(),
            ensemble: None,
        };
        recovered.unapplied = vec![record(2), record(3)];
        let (zab, effects) = started(config, recovered);
        let mut this = Self {
            zab,
            rng: Rng::with_seed(seed),
            now: Time(0),
            owed: Vec::new(),
            links: Vec::new(),
            accepted: 1,
            epochs: (1, 1),
        };
        this.execute(effects);
        this
    }

    fn handle(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.zab.handle(self.now, event, &mut effects);
        self.execute(effects);
    }

    fn execute(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            let delivered = self.zab.status().delivered;
            let owed = match effect {
                Effect::Link(LinkEffect::Open { link, .. }) => {
                    self.links.push(link);
                    Event::LinkOpened { link }
                }
                Effect::Append { batch } => Event::LogDurable { upto: batch.last() },
                Effect::File(FileEffect::Truncate { after }) => Event::Truncated { last: after },
                Effect::File(FileEffect::PersistEpoch { which, epoch }) => {
                    match which {
                        EpochKind::Accepted => self.epochs.0 = epoch,
                        EpochKind::Current => self.epochs.1 = epoch,
                    }
                    Event::EpochDurable { which, epoch }
                }
                Effect::ReadHistory(HistoryJob { link, upto, .. }) => Event::HistoryRead {
                    link,
                    upto,
                    history: History::Unavailable,
                },
                Effect::SendSnapshot { link } => Event::SnapshotSent {
                    link,
                    zxid: delivered,
                },
                Effect::InstallSnapshot { link, zxid } if self.rng.bool() => {
                    Event::SnapshotInstalled {
                        link,
                        zxid,
                        proposed: None,
                    }
                }
                Effect::InstallSnapshot { link, .. } => Event::SnapshotFailed { link },
                Effect::Link(_)
                | Effect::Send { .. }
                | Effect::Deliver { .. }
                | Effect::RoleChanged { .. }
                | Effect::LeadershipConfirmed { .. }
                | Effect::File(_) => continue,
            };
            self.owed.push(owed);
        }
        let (accepted, current) = self.epochs;
        let last = self.zab.status().last_proposed;
        assert!(
            i32::try_from(accepted).is_ok() && accepted >= current && accepted >= last.epoch(),
            "the next start would refuse accepted {accepted}, current {current} and {last}"
        );
    }

    fn epoch(&mut self) -> u32 {
        let current = self.zab.status().epoch;
        [0, 1, current, current + 1, u32::MAX][self.rng.usize(..5)]
    }

    fn zxid(&mut self) -> Zxid {
        let last = self.zab.status().last_proposed;
        let epoch = self.epoch();
        let near = Zxid(last.0.saturating_add(1));
        [
            last,
            near,
            near,
            Zxid::new(epoch, 0),
            Zxid::new(epoch, 1),
            Zxid(-1),
        ][self.rng.usize(..6)]
    }

    fn server(&mut self) -> ServerId {
        [
            ServerId(1),
            ServerId(2),
            ServerId(3),
            ServerId(4),
            ServerId(9),
            NO_VOTE,
        ][self.rng.usize(..6)]
    }

    fn ensemble(&mut self) -> Arc<roo_proto::ensemble::Ensemble> {
        let version = self.zxid().0;
        match self.rng.usize(..3) {
            0 => ensemble(0, &[1, 2, 3], &[4]),
            1 => ensemble(version, &[1, 2, 3, 4], &[]),
            _ => ensemble(version, &[1, 3], &[2]),
        }
    }

    fn proposal(&mut self) -> Proposal {
        let reconfigures = self.rng.usize(..5) == 0;
        Proposal {
            zxid: self.zxid(),
            txn: Bytes::from_static(b"x"),
            ensemble: reconfigures.then(|| self.ensemble()),
        }
    }

    fn peer_kind(&mut self) -> PeerKind {
        if self.rng.bool() {
            PeerKind::RooKeeper
        } else {
            PeerKind::Apache
        }
    }

    fn message(&mut self) -> Message {
        let (epoch, zxid, leader) = (self.epoch(), self.zxid(), self.server());
        match self.rng.usize(..16) {
            0 => Message::FollowerInfo {
                is_resuming: self.rng.bool(),
                accepted_epoch: epoch,
                config_version: [0, zxid.0][self.rng.usize(..2)],
                observer: self.rng.bool(),
                recovery_status: RecoveryStatus::Intact,
                priority: 1,
                configured: Some(ensemble(0, &[1, 2], &[])),
                kind: self.peer_kind(),
            },
            1 | 2 => Message::LeaderInfo {
                epoch,
                active: None,
                proposed: None,
                kind: self.peer_kind(),
            },
            3 => Message::AckEpoch {
                current_epoch: self.rng.bool().then_some(epoch),
                last_zxid: zxid,
            },
            4 if self.rng.usize(..4) == 0 => Message::Fetch { after: zxid },
            4 => Message::Diff { upto: zxid },
            5 => Message::Trunc { to: zxid },
            6 => Message::Snap { zxid },
            7 => Message::Proposal(self.proposal().into()),
            8 | 9 => Message::Ack { zxid },
            10 => Message::Commit { zxid },
            11 => Message::CommitAndActivate {
                zxid,
                leader,
                reason: TransferReason::Reconfiguration,
            },
            12 => Message::InformAndActivate {
                proposal: self.proposal(),
                leader,
            },
            13 => Message::NewLeader {
                epoch,
                ensemble: self.ensemble(),
            },
            14 => Message::UpToDate,
            _ => match self.rng.usize(..4) {
                3 => Message::Durable { zxid },
                0 => Message::Ping {
                    round: 1,
                    zxid,
                    witnessed: WitnessedZxids::new(),
                    timeout_ms: None,
                    lacks_quorum: false,
                },
                1 => Message::Inform(self.proposal()),
                _ => Message::Pong { round: u64::MAX },
            },
        }
    }

    /// A message that an honest peer might send now.
    fn fitting(&mut self) -> Message {
        let status = self.zab.status();
        let (epoch, last) = (status.epoch, status.last_proposed);
        let next = Proposal {
            zxid: Zxid::new(
                epoch,
                if last.epoch() == epoch {
                    last.counter() + 1
                } else {
                    1
                },
            ),
            txn: Bytes::from_static(b"x"),
            ensemble: None,
        };
        match status.phase {
            Phase::AwaitLeaderInfo => Message::LeaderInfo {
                epoch: epoch + 1,
                active: None,
                proposed: None,
                kind: PeerKind::Apache,
            },
            Phase::AwaitSync => match self.rng.usize(..3) {
                0 => Message::Diff { upto: last },
                1 => Message::Trunc {
                    to: Zxid(last.0 - 1),
                },
                _ => Message::Snap { zxid: last },
            },
            Phase::Syncing if self.rng.bool() => Message::NewLeader {
                epoch,
                ensemble: self.ensemble(),
            },
            Phase::AwaitUpToDate if self.rng.bool() => Message::UpToDate,
            Phase::AwaitEpochQuorum | Phase::AwaitAcceptedEpoch => follower_info(1),
            Phase::AwaitAckEpochQuorum => Message::AckEpoch {
                current_epoch: Some(1),
                last_zxid: Zxid::new(1, 1),
            },
            Phase::AwaitSyncQuorum | Phase::Broadcasting => {
                let zxid = [Zxid::new(epoch, 0), last][self.rng.usize(..2)];
                Message::Ack { zxid }
            }
            Phase::AwaitDurable
            | Phase::AwaitVotes
            | Phase::AwaitCurrentEpoch
            | Phase::Retiring
            | Phase::Dialling
            | Phase::AwaitPromise
            | Phase::AwaitTruncated
            | Phase::AwaitSnapshot
            | Phase::Syncing
            | Phase::AwaitHistory
            | Phase::AwaitUpToDate
            | Phase::Following => match self.rng.usize(..2) {
                0 => Message::Commit { zxid: last },
                _ => Message::Proposal(next.into()),
            },
        }
    }

    fn notification(&mut self) -> Notification {
        let states = [
            PeerState::Looking,
            PeerState::Looking,
            PeerState::Following,
            PeerState::Leading,
            PeerState::Observing,
        ];
        let round = self.zab.status().round;
        Notification {
            vote: Vote {
                peer_epoch: self.epoch(),
                zxid: self.zxid(),
                leader: self.server(),
            },
            round: [round, round, round.saturating_add(1), u64::MAX][self.rng.usize(..4)],
            state: states[self.rng.usize(..5)],
            ensemble: self.ensemble(),
            highest_known_position: None,
            witnessed: Zxid::ZERO,
            report: None,
        }
    }

    fn step(&mut self) {
        self.now.0 += 1;
        match self.rng.usize(..8) {
            0 | 1 if !self.owed.is_empty() => {
                let event = self.owed.remove(0);
                self.handle(event);
            }
            0 if self.rng.usize(..4) == 0 => {
                self.accepted += 2;
                let link = LinkId(self.accepted);
                self.links.push(link);
                let peer = self.server();
                self.handle(Event::LinkAccepted { link, peer });
            }
            1 if self.rng.usize(..4) == 0 => {
                if let Some(at) = self.zab.next_deadline() {
                    self.now = self.now.max(at);
                    self.handle(Event::DeadlineReached);
                }
            }
            2 if self.rng.bool() => {
                let (from, notification) = (self.server(), self.notification());
                self.handle(Event::Notified { from, notification });
            }
            4 if self.rng.usize(..4) == 0 => {
                let link = LinkId(1 + self.accepted);
                self.handle(Event::LinkClosed { link });
            }
            5 if self.zab.next_zxid().is_some() => {
                let zxid = self.zab.next_zxid().unwrap();
                let proposal = Proposal {
                    zxid,
                    txn: Bytes::from_static(b"own"),
                    ensemble: None,
                };
                self.handle(Event::Propose {
                    batch: proposal.into(),
                });
            }
            _ => {
                let known = self.links.len().min(3);
                let recent = self.links.iter().rev().take(3).copied();
                let Some(link) = recent
                    .collect::<Vec<_>>()
                    .get(self.rng.usize(..known.max(1)))
                    .copied()
                else {
                    return;
                };
                let message = if self.rng.usize(..8) == 0 {
                    self.message()
                } else {
                    self.fitting()
                };
                self.handle(Event::Received { link, message });
            }
        }
    }
}

#[test]
fn no_peer_can_make_a_server_panic() {
    let mut phases = vec![];
    for seed in 0..600 {
        let mut victim = Victim::new(seed);
        for _ in 0..400 {
            victim.step();
            let phase = victim.zab.status().phase;
            if !phases.contains(&phase) {
                phases.push(phase);
            }
        }
    }
    assert!(phases.len() >= 16, "it must come about: {phases:?}");
}
