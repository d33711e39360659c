//! The leader's end of a link to an Apache ZooKeeper follower or observer: decodes the learner's
//! packets into our messages, and encodes our messages as Apache's packets.
//!
//! It's used while this server leads an ensemble that also has Apache servers, as in a migration.
//! An Apache learner without data is treated as *recovering*: it may have lost writes that it had
//! acknowledged.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use roo_proto::ids::Zxid;
use roo_proto::op_code;
use roo_proto::quorum::content::{self, LearnerInfo, LearnerRequest, Revalidate, RevalidateReply};
use roo_proto::quorum::packet::{Packet, PacketDecoder, PacketKind};
use roo_proto::quorum::snapshot_stream::SIGNATURE;
use roo_replica::peer_message::{ForwardedRequest, PeerMessage, SnapshotPart, ToLeader, ToLearner};
use roo_zab::RecoveryStatus;
use roo_zab::{Message, PeerKind};

use crate::order::ReplyOrder;
use crate::{TranslationError, Translator, copy_data, encode_packet};

/// How many pings a learner may leave unanswered. Linearizable reads cause thousands a second.
const MAX_PINGS: usize = 1 << 20;

/// Translates for this server while it leads an Apache learner.
#[derive(Clone, Debug)]
pub struct LeaderTranslator {
    packets: PacketDecoder,
    /// Whether the learner has acknowledged NEWLEADER.
    has_acked_new_leader: bool,
    /// The last proposal that the learner acknowledged before NEWLEADER. That ACK is held back.
    early_ack: Option<Zxid>,
    /// Whether UPTODATE has been sent. Learners don't answer earlier pings.
    is_up_to_date: bool,
    /// The rounds of the unanswered pings, oldest first. Apache's answers have no round, so they're
    /// matched by their order.
    unanswered_pings: VecDeque<u64>,
    order: ReplyOrder,
}

impl LeaderTranslator {
    /// Creates a translator that accepts packets of up to `max_packet_bytes`.
    #[must_use]
    pub fn new(max_packet_bytes: usize) -> Self {
        Self {
            packets: PacketDecoder::new(max_packet_bytes),
            has_acked_new_leader: false,
            early_ack: None,
            is_up_to_date: false,
            unanswered_pings: VecDeque::new(),
            order: ReplyOrder::default(),
        }
    }

    /// Translates an ACK, making sure that the one for NEWLEADER comes first. Older releases of
    /// Apache ZooKeeper acknowledge proposals on another thread, which can overtake it
    /// (ZOOKEEPER-4685).
    fn translate_ack(&mut self, zxid: Zxid, messages: &mut Vec<PeerMessage>) {
        if !self.has_acked_new_leader && zxid.counter() != 0 {
            self.early_ack = Some(zxid);
            return;
        }
        self.has_acked_new_leader = true;
        let all = [Some(zxid), self.early_ack.take()].into_iter().flatten();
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
                self.translate_ack(zxid, messages);
                return Ok(());
            }
            PacketKind::Ping => {
                let sessions = content::decode_touched(bytes)?;
                messages.push(PeerMessage::ToLeader(ToLeader::Touched { sessions }));
                let round = self.unanswered_pings.pop_front();
                let Some(round) = round else {
                    return Ok(());
                };
                PeerMessage::Zab(Message::Pong { round })
            }
            PacketKind::Request => {
                let request = decode_request(packet)?;
                if let ToLeader::Request(write) = &request {
                    self.order.on_write_request((write.session, write.cxid));
                } else {
                    self.order.on_sync_request();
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
            // Apache's leaders ignore unknown packets, too.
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
            Message::Proposal(batch) => {
                for proposal in batch.proposals() {
                    self.order.on_proposal(&proposal);
                    encode_packet(PacketKind::Proposal, proposal.zxid, Some(proposal.txn), out);
                }
                return Ok(());
            }
            Message::Commit { zxid } => (PacketKind::Commit, zxid, None),
            // An operator transfers the leadership. Apache's servers need an election for that,
            // which begins when their link closes.
            Message::CommitAndActivate { zxid, .. } if zxid == Zxid::ZERO => {
                return Err(TranslationError::Untranslatable);
            }
            Message::CommitAndActivate { zxid, leader, .. } => {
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
                if self.unanswered_pings.len() >= MAX_PINGS {
                    return Err(TranslationError::UnansweredPings);
                }
                if self.is_up_to_date {
                    self.unanswered_pings.push_back(round);
                }
                (PacketKind::Ping, zxid, None)
            }
            Message::FollowerInfo { .. }
            | Message::AckEpoch { .. }
            | Message::Lineage { .. }
            | Message::Fetch { .. }
            | Message::Durable { .. }
            | Message::Ack { .. }
            | Message::Pong { .. } => return Err(TranslationError::Untranslatable),
        };
        encode_packet(kind, zxid, data, out);
        Ok(())
    }
}

fn decode_request(packet: &Packet) -> Result<ToLeader, TranslationError> {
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
        is_global: false,
        cxid,
        op,
        body: copy_data(Some(&body))?,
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
                self.order.queue_commit(message);
                return self.send_commits(out);
            }
            PeerMessage::Zab(message) => return self.send_zab(message, out),
            PeerMessage::Snapshot(SnapshotPart::Slice(bytes)) => out.extend_from_slice(&bytes),
            PeerMessage::Snapshot(SnapshotPart::End { .. }) => out.extend_from_slice(SIGNATURE),
            PeerMessage::ToLearner(ToLearner::SyncDone) => {
                encode_packet(PacketKind::Sync, Zxid::ZERO, None, out);
                self.order.on_sync_answered();
                return self.send_commits(out);
            }
            PeerMessage::ToLearner(ToLearner::Revalidated { session, valid, .. }) => {
                let data = RevalidateReply { session, valid }.encode();
                encode_packet(PacketKind::Revalidate, Zxid(-1), Some(data), out);
            }
            PeerMessage::ToLearner(
                ToLearner::ReadIndexed { .. }
                | ToLearner::Renewed { .. }
                | ToLearner::SessionEnded { .. }
                | ToLearner::DigestRequest { .. }
                | ToLearner::DigestVerdict { .. },
            )
            | PeerMessage::ToLeader(_) => {
                return Err(TranslationError::Untranslatable);
            }
        }
        Ok(())
    }
}

/// Translates FOLLOWERINFO or OBSERVERINFO. Apache's servers don't report a loss of data, but one
/// that has never accepted an epoch is empty, and so counts as recovering.
fn follower_info(packet: &Packet, info: Option<LearnerInfo>) -> Message {
    let accepted_epoch = packet.zxid.epoch();
    Message::FollowerInfo {
        accepted_epoch,
        config_version: info.map_or(0, |info| info.config_version),
        observer: packet.kind == PacketKind::ObserverInfo,
        recovery_status: if accepted_epoch == 0 {
            RecoveryStatus::Recovering
        } else {
            RecoveryStatus::Intact
        },
        kind: PeerKind::Apache,
        priority: roo_proto::settings::DEFAULT_PRIORITY,
        configured: None,
        is_resuming: false,
    }
}
