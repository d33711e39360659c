//! The link to an Apache learner.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use roo_proto::ids::Zxid;
use roo_proto::op_code;
use roo_proto::quorum::content::{self, LearnerInfo, LearnerRequest, Revalidate, RevalidateReply};
use roo_proto::quorum::packet::{Packet, PacketDecoder, PacketKind};
use roo_proto::quorum::snapshot_stream::SIGNATURE;
use roo_replica::peer_message::{ForwardedRequest, PeerMessage, SnapshotPart, ToLeader, ToLearner};
use roo_zab::Standing;
use roo_zab::{Message, PeerKind};

use crate::order::ReplyOrder;
use crate::{TranslationError, Translator, own, put};

/// How many pings a learner may leave unanswered. Linearizable reads cause thousands a second.
const MAX_PINGS: usize = 1 << 20;

/// An Apache server that follows or observes this one.
#[derive(Clone, Debug)]
pub struct LeaderTranslator {
    packets: PacketDecoder,
    /// Whether the learner has acknowledged the epoch.
    has_epoch: bool,
    /// The last proposal that it has acknowledged before the epoch.
    early: Option<Zxid>,
    /// Whether UPTODATE has been sent. Learners don't answer earlier pings.
    is_up_to_date: bool,
    /// The pings that the learner hasn't answered.
    pings: VecDeque<u64>,
    order: ReplyOrder,
}

impl LeaderTranslator {
    /// `limit` is the longest packet's in bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            packets: PacketDecoder::new(limit),
            has_epoch: false,
            early: None,
            is_up_to_date: false,
            pings: VecDeque::new(),
            order: ReplyOrder::default(),
        }
    }

    /// Puts a learner's acknowledgements in order. In older releases of Apache ZooKeeper, one thread of a
    /// learner acknowledges proposals and another one the epoch (ZOOKEEPER-4685).
    fn acknowledge(&mut self, zxid: Zxid, messages: &mut Vec<PeerMessage>) {
        if !self.has_epoch && zxid.counter() != 0 {
            self.early = Some(zxid);
            return;
        }
        self.has_epoch = true;
        let all = [Some(zxid), self.early.take()].into_iter().flatten();
        messages.extend(all.map(|zxid| PeerMessage::Zab(Message::Ack { zxid })));
    }

    fn translate(
        &mut self,
        packet: &Packet,
        messages: &mut Vec<PeerMessage>,
    ) -> Result<(), TranslationError> {
        let zxid = packet.zxid;
        let data = packet.data.as_ref();
        let bytes = data.map(AsRef::as_ref);
        let message = match packet.kind {
            PacketKind::FollowerInfo | PacketKind::ObserverInfo => {
                PeerMessage::Zab(follower_info(packet, LearnerInfo::decode(bytes)?))
            }
            PacketKind::AckEpoch => PeerMessage::Zab(Message::AckEpoch {
                current_epoch: content::decode_current_epoch(bytes)?,
                last_zxid: zxid,
            }),
            PacketKind::Ack => {
                self.acknowledge(zxid, messages);
                return Ok(());
            }
            PacketKind::Ping => {
                let sessions = content::decode_touched(bytes)?;
                messages.push(PeerMessage::ToLeader(ToLeader::Touched { sessions }));
                let round = self.pings.pop_front();
                let Some(round) = round else {
                    return Ok(());
                };
                PeerMessage::Zab(Message::Pong { round })
            }
            PacketKind::Request => {
                let request = request(packet)?;
                if let ToLeader::Request(write) = &request {
                    self.order.write((write.session, write.cxid));
                } else {
                    self.order.sync();
                }
                PeerMessage::ToLeader(request)
            }
            PacketKind::Revalidate => {
                let Revalidate {
                    session,
                    timeout_ms,
                } = Revalidate::decode(bytes)?;
                PeerMessage::ToLeader(ToLeader::Revalidate {
                    session,
                    timeout_ms,
                })
            }
            // Java's leaders ignore them, too.
            PacketKind::Unknown(_) => return Ok(()),
            PacketKind::Proposal
            | PacketKind::Commit
            | PacketKind::Sync
            | PacketKind::Inform
            | PacketKind::CommitAndActivate
            | PacketKind::InformAndActivate
            | PacketKind::NewLeader
            | PacketKind::UpToDate
            | PacketKind::Diff
            | PacketKind::Trunc
            | PacketKind::Snap
            | PacketKind::LeaderInfo => return Err(TranslationError::Unexpected(packet.kind)),
        };
        messages.push(message);
        Ok(())
    }

    /// Sends the commits that don't have to wait for the answer to a sync.
    fn send_commits(&mut self, out: &mut Vec<u8>) -> Result<(), TranslationError> {
        while let Some(commit) = self.order.next_commit() {
            self.send_zab(commit, out)?;
        }
        Ok(())
    }

    fn send_zab(&mut self, message: Message, out: &mut Vec<u8>) -> Result<(), TranslationError> {
        let (kind, zxid, data) = match message {
            Message::LeaderInfo { epoch, .. } => {
                let version = content::encode_protocol_version(content::PROTOCOL_VERSION);
                (PacketKind::LeaderInfo, Zxid::new(epoch, 0), Some(version))
            }
            Message::Diff { upto } => (PacketKind::Diff, upto, None),
            Message::Trunc { to } => (PacketKind::Trunc, to, None),
            Message::Snap { zxid } => (PacketKind::Snap, zxid, None),
            Message::Proposal(proposal) => {
                (PacketKind::Proposal, proposal.zxid, Some(proposal.txn))
            }
            Message::Commit { zxid } => (PacketKind::Commit, zxid, None),
            // An operator transfers the leadership. Apache's servers need an election for that,
            // which begins when their link closes.
            Message::CommitAndActivate { zxid, .. } if zxid == Zxid::ZERO => {
                return Err(TranslationError::Unknown);
            }
            Message::CommitAndActivate { zxid, leader } => {
                let data = content::encode_activation(leader, &[]);
                (PacketKind::CommitAndActivate, zxid, Some(data))
            }
            Message::Inform(proposal) => (PacketKind::Inform, proposal.zxid, Some(proposal.txn)),
            Message::InformAndActivate { proposal, leader } => {
                let data = content::encode_activation(leader, &proposal.txn);
                (PacketKind::InformAndActivate, proposal.zxid, Some(data))
            }
            Message::NewLeader { epoch, ensemble } => {
                let text = Bytes::from(ensemble.to_text());
                (PacketKind::NewLeader, Zxid::new(epoch, 0), Some(text))
            }
            Message::UpToDate => {
                self.is_up_to_date = true;
                (PacketKind::UpToDate, Zxid(-1), None)
            }
            Message::Ping { round, zxid, .. } => {
                if self.pings.len() >= MAX_PINGS {
                    return Err(TranslationError::Unanswered);
                }
                if self.is_up_to_date {
                    self.pings.push_back(round);
                }
                (PacketKind::Ping, zxid, None)
            }
            Message::FollowerInfo { .. }
            | Message::AckEpoch { .. }
            | Message::Fetch { .. }
            | Message::Ack { .. }
            | Message::Pong { .. } => return Err(TranslationError::Unknown),
        };
        put(kind, zxid, data, out);
        Ok(())
    }
}

fn request(packet: &Packet) -> Result<ToLeader, TranslationError> {
    let LearnerRequest {
        session,
        cxid,
        op,
        body,
    } = LearnerRequest::decode(packet.data.as_ref())?;
    if op == op_code::SYNC {
        return Ok(ToLeader::Sync);
    }
    Ok(ToLeader::Request(ForwardedRequest {
        session,
        cxid,
        op,
        body: own(Some(&body))?,
        ids: packet.authinfo.as_deref().unwrap_or_default().into(),
    }))
}

impl Translator for LeaderTranslator {
    fn receive(&mut self, received: &mut BytesMut) -> Result<Vec<PeerMessage>, TranslationError> {
        let mut messages = Vec::new();
        while let Some(packet) = self.packets.take(received)? {
            self.translate(&packet, &mut messages)?;
        }
        received.reserve(self.packets.needed().saturating_sub(received.len()));
        Ok(messages)
    }

    fn send(&mut self, message: PeerMessage, out: &mut Vec<u8>) -> Result<(), TranslationError> {
        match message {
            PeerMessage::Zab(
                message @ (Message::Commit { .. }
                | Message::CommitAndActivate { .. }
                | Message::Inform(_)
                | Message::InformAndActivate { .. }),
            ) => {
                self.order.commit(message);
                return self.send_commits(out);
            }
            PeerMessage::Zab(message) => {
                if let Message::Proposal(proposal) = &message {
                    self.order.propose(proposal);
                }
                return self.send_zab(message, out);
            }
            PeerMessage::Snapshot(SnapshotPart::Slice(bytes)) => out.extend_from_slice(&bytes),
            PeerMessage::Snapshot(SnapshotPart::End { .. }) => out.extend_from_slice(SIGNATURE),
            PeerMessage::ToLearner(ToLearner::SyncDone) => {
                put(PacketKind::Sync, Zxid::ZERO, None, out);
                self.order.answer_sync();
                return self.send_commits(out);
            }
            PeerMessage::ToLearner(ToLearner::Revalidated { session, valid, .. }) => {
                let data = RevalidateReply { session, valid }.encode();
                put(PacketKind::Revalidate, Zxid(-1), Some(data), out);
            }
            PeerMessage::ToLearner(
                ToLearner::ReadIndexed { .. }
                | ToLearner::Renewed { .. }
                | ToLearner::DigestRequest { .. }
                | ToLearner::DigestVerdict { .. },
            )
            | PeerMessage::ToLeader(_) => {
                return Err(TranslationError::Unknown);
            }
        }
        Ok(())
    }
}

/// Apache's servers don't say if they are recovering, but one without an epoch is empty.
fn follower_info(packet: &Packet, info: Option<LearnerInfo>) -> Message {
    let accepted_epoch = packet.zxid.epoch();
    Message::FollowerInfo {
        accepted_epoch,
        config_version: info.map_or(0, |info| info.config_version),
        observer: packet.kind == PacketKind::ObserverInfo,
        standing: if accepted_epoch == 0 {
            Standing::Recovering
        } else {
            Standing::Intact
        },
        kind: PeerKind::Apache,
        priority: roo_zab::config::DEFAULT_PRIORITY,
        listed: None,
    }
}
