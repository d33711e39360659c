//! The link to an Apache leader.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use crc32fast::Hasher;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, SessionId, Zxid};
use roo_proto::op_code;
use roo_proto::quorum::content::{self, LearnerInfo, LearnerRequest, Revalidate, RevalidateReply};
use roo_proto::quorum::packet::{Packet, PacketDecoder, PacketKind};
use roo_proto::quorum::snapshot_stream::SnapshotScanner;
use roo_proto::recovery::WitnessedZxids;
use roo_proto::txn;
use roo_replica::peer_message::{
    ForwardedRequest, PeerMessage, SnapshotPart, ToLeader, ToLearner, proposal_of,
};
use roo_zab::{Message, PeerKind, Proposal};

use crate::{TranslationError, Translator, own, put};

/// An Apache server that this one follows or observes.
///
/// Such a leader doesn't answer requests for the read index. So this server sends a write that every
/// leader refuses. The refusal is a transaction, which shows two things once it's committed: a quorum
/// followed the leader after the request, and everything committed before has a lower zxid.
#[derive(Clone, Debug)]
pub struct LearnerTranslator {
    me: ServerId,
    /// Used if the leader announces no ensemble, or one that can't be read.
    ensemble: Arc<Ensemble>,
    limit: usize,
    packets: PacketDecoder,
    snapshot: Option<Snapshot>,
    has_adopted: bool,
    /// The proposals that this server hasn't acknowledged, oldest first.
    unacknowledged: VecDeque<Zxid>,
    /// The zxid of the last proposal.
    proposed: Zxid,
    /// The number of the last ping.
    round: u64,
    /// The pings that this server may answer: numbers and zxids.
    pings: VecDeque<(u64, Zxid)>,
    touched: Vec<(SessionId, i32)>,
    reads: ReadIndexes,
}

/// A snapshot that is being received.
#[derive(Clone, Debug)]
struct Snapshot {
    scanner: SnapshotScanner,
    checksum: Hasher,
    length: u64,
}

/// Requests for the read index, as writes that the leader refuses.
#[derive(Clone, Debug)]
struct ReadIndexes {
    /// No client has this session, nor does another link. Otherwise the refusal of a request from an
    /// earlier link could be taken for the answer to a later one.
    session: SessionId,
    /// The number of the last request, and its id.
    asked: Option<(i32, u64)>,
    next: i32,
    /// The refusal that is proposed but not committed yet, and the request's id.
    refused: Option<(Zxid, u64)>,
}

impl LearnerTranslator {
    /// `random` is a new number for each link, `ensemble` is the one that this server knows, and
    /// `limit` is the longest packet's in bytes.
    #[must_use]
    pub fn new(me: ServerId, random: u64, ensemble: Arc<Ensemble>, limit: usize) -> Self {
        Self {
            me,
            ensemble,
            limit,
            packets: PacketDecoder::new(limit),
            snapshot: None,
            has_adopted: false,
            unacknowledged: VecDeque::new(),
            proposed: Zxid::ZERO,
            round: 0,
            pings: VecDeque::new(),
            touched: Vec::new(),
            reads: ReadIndexes {
                session: SessionId((me.0 & 0xff) << 56 | (random >> 8).cast_signed()),
                asked: None,
                next: 1,
                refused: None,
            },
        }
    }

    fn translate(
        &mut self,
        packet: &Packet,
        messages: &mut Vec<PeerMessage>,
    ) -> Result<(), TranslationError> {
        let zxid = packet.zxid;
        let data = packet.data.as_ref();
        let message = match packet.kind {
            PacketKind::LeaderInfo => Message::LeaderInfo {
                kind: PeerKind::Apache,
                epoch: zxid.epoch(),
                in_force: None,
            },
            PacketKind::Diff => Message::Diff { upto: zxid },
            PacketKind::Trunc => Message::Trunc { to: zxid },
            PacketKind::Snap => {
                self.snapshot = Some(Snapshot {
                    scanner: SnapshotScanner::new(self.limit),
                    checksum: Hasher::new(),
                    length: 0,
                });
                Message::Snap { zxid }
            }
            PacketKind::Proposal => {
                self.unacknowledged.push_back(zxid);
                Message::Proposal(self.proposal(zxid, own(data)?))
            }
            PacketKind::Inform => Message::Inform(self.proposal(zxid, own(data)?)),
            PacketKind::Commit => Message::Commit { zxid },
            PacketKind::CommitAndActivate => {
                let (leader, _) = content::decode_activation(data)?;
                Message::CommitAndActivate { zxid, leader }
            }
            PacketKind::InformAndActivate => {
                let (leader, record) = content::decode_activation(data)?;
                let proposal = self.proposal(zxid, own(Some(&record))?);
                Message::InformAndActivate { proposal, leader }
            }
            PacketKind::NewLeader => {
                self.has_adopted = true;
                let text = content::decode_config(data.map(AsRef::as_ref));
                let announced = text.and_then(|text| Ensemble::parse(&text).ok());
                Message::NewLeader {
                    epoch: zxid.epoch(),
                    ensemble: announced.map_or_else(|| Arc::clone(&self.ensemble), Arc::new),
                }
            }
            PacketKind::UpToDate => Message::UpToDate,
            PacketKind::Ping => self.ping(zxid),
            PacketKind::Sync => {
                messages.push(PeerMessage::ToLearner(ToLearner::SyncDone));
                return Ok(());
            }
            PacketKind::Revalidate => {
                let RevalidateReply { session, valid } =
                    RevalidateReply::decode(data.map(AsRef::as_ref))?;
                messages.push(PeerMessage::ToLearner(ToLearner::Revalidated {
                    session,
                    valid,
                    after: self.proposed,
                }));
                return Ok(());
            }
            // Java's learners ignore them, too.
            PacketKind::Unknown(_) => return Ok(()),
            PacketKind::Request
            | PacketKind::Ack
            | PacketKind::FollowerInfo
            | PacketKind::ObserverInfo
            | PacketKind::AckEpoch => return Err(TranslationError::Unexpected(packet.kind)),
        };
        messages.push(PeerMessage::Zab(message));
        self.note_commit(packet.kind, zxid, messages);
        Ok(())
    }

    fn proposal(&mut self, zxid: Zxid, record: Bytes) -> Proposal {
        self.proposed = self.proposed.max(zxid);
        self.reads.note(zxid, &record);
        proposal_of(zxid, record)
    }

    fn ping(&mut self, zxid: Zxid) -> Message {
        self.round += 1;
        // A learner that isn't synchronised yet doesn't answer, so only the last pings matter.
        if self.pings.len() >= MAX_PINGS {
            self.pings.pop_front();
        }
        self.pings.push_back((self.round, zxid));
        Message::Ping {
            witnessed: WitnessedZxids::new(),
            timeout_ms: None,
            round: self.round,
            zxid,
        }
    }

    /// Forgets proposals that are committed before the learner adopts the history: the leader
    /// expects no ACK for them. Answers a request for the read index if it's committed now.
    fn note_commit(&mut self, kind: PacketKind, zxid: Zxid, messages: &mut Vec<PeerMessage>) {
        let is_commit = matches!(
            kind,
            PacketKind::Commit
                | PacketKind::CommitAndActivate
                | PacketKind::Inform
                | PacketKind::InformAndActivate
        );
        if !is_commit {
            return;
        }
        while !self.has_adopted && self.unacknowledged.front().is_some_and(|at| *at <= zxid) {
            self.unacknowledged.pop_front();
        }
        if let Some((zxid, id)) = self.reads.refused.take_if(|(at, _)| *at <= zxid) {
            let answer = ToLearner::ReadIndexed { id, zxid };
            messages.push(PeerMessage::ToLearner(answer));
        }
    }

    /// Takes the part of a snapshot that has arrived.
    fn take_snapshot(
        snapshot: &mut Snapshot,
        received: &mut BytesMut,
        messages: &mut Vec<PeerMessage>,
    ) -> Result<bool, TranslationError> {
        let scanned = snapshot.scanner.scan(received)?;
        let all = received.split_to(scanned.next_packet.unwrap_or(received.len()));
        let body = all.freeze().slice(..scanned.body);
        if !body.is_empty() {
            snapshot.checksum.update(&body);
            snapshot.length += body.len() as u64;
            let slice = SnapshotPart::Slice(body);
            messages.push(PeerMessage::Snapshot(slice));
        }
        if scanned.next_packet.is_none() {
            return Ok(false);
        }
        messages.push(PeerMessage::Snapshot(SnapshotPart::End {
            length: snapshot.length,
            crc32: snapshot.checksum.clone().finalize(),
            digest: None,
        }));
        Ok(true)
    }

    fn send_zab(&mut self, message: Message, out: &mut Vec<u8>) -> Result<(), TranslationError> {
        match message {
            Message::FollowerInfo {
                accepted_epoch,
                config_version,
                observer,
                ..
            } => {
                let kind = if observer {
                    PacketKind::ObserverInfo
                } else {
                    PacketKind::FollowerInfo
                };
                let info = LearnerInfo {
                    server: self.me,
                    protocol_version: content::PROTOCOL_VERSION,
                    // A server that has never served in its ensemble has a negative version.
                    config_version: config_version.max(0),
                };
                put(kind, Zxid::new(accepted_epoch, 0), Some(info.encode()), out);
            }
            Message::AckEpoch {
                current_epoch,
                last_zxid,
            } => {
                let data = content::encode_current_epoch(current_epoch);
                put(PacketKind::AckEpoch, last_zxid, Some(data), out);
            }
            Message::Ack { zxid } if zxid.counter() == 0 => put(PacketKind::Ack, zxid, None, out),
            Message::Ack { zxid } => {
                while let Some(at) = self.unacknowledged.pop_front_if(|at| *at <= zxid) {
                    put(PacketKind::Ack, at, None, out);
                }
            }
            Message::Pong { round } => {
                let answered = |(it, _): &mut (u64, Zxid)| *it <= round;
                let mut zxid = self.proposed;
                while let Some((_, at)) = self.pings.pop_front_if(answered) {
                    zxid = at;
                }
                let touched = content::encode_touched(&core::mem::take(&mut self.touched));
                put(PacketKind::Ping, zxid, Some(touched), out);
            }
            Message::LeaderInfo { .. }
            | Message::Fetch { .. }
            | Message::Diff { .. }
            | Message::Trunc { .. }
            | Message::Snap { .. }
            | Message::Proposal(_)
            | Message::Commit { .. }
            | Message::CommitAndActivate { .. }
            | Message::Inform(_)
            | Message::InformAndActivate { .. }
            | Message::NewLeader { .. }
            | Message::UpToDate
            | Message::Ping { .. } => return Err(TranslationError::Unknown),
        }
        Ok(())
    }

    fn send_request(&mut self, request: ToLeader, out: &mut Vec<u8>) {
        match request {
            ToLeader::Request(request) => encode_request(request, out),
            // Only the order counts, so the leader needs no session.
            ToLeader::Sync => encode_request(internal(SessionId(0), 0, op_code::SYNC), out),
            ToLeader::Revalidate {
                session,
                timeout_ms,
            } => {
                let data = Revalidate {
                    session,
                    timeout_ms,
                };
                put(PacketKind::Revalidate, NONE, Some(data.encode()), out);
            }
            ToLeader::Touched { sessions } => self.touched.extend(sessions),
            // Only a leader that has asked for digests gets these.
            ToLeader::Renew { .. } | ToLeader::Digest { .. } | ToLeader::DigestMismatch => {}
            ToLeader::ReadIndex { id } => {
                let cxid = self.reads.ask(id);
                encode_request(internal(self.reads.session, cxid, op_code::DELETE), out);
            }
        }
    }
}

/// How many unanswered pings to remember.
const MAX_PINGS: usize = 64;

/// The zxid of packets that need none.
const NONE: Zxid = Zxid(-1);

/// A request of the server itself. Its path is `/`, which can't be deleted.
fn internal(session: SessionId, cxid: i32, op: i32) -> ForwardedRequest {
    ForwardedRequest {
        session,
        cxid,
        op,
        body: Bytes::from_static(b"\0\0\0\x01/\xff\xff\xff\xff"),
        ids: [].into(),
    }
}

fn encode_request(request: ForwardedRequest, out: &mut Vec<u8>) {
    let ForwardedRequest {
        session,
        cxid,
        op,
        body,
        ids,
    } = request;
    let data = LearnerRequest {
        session,
        cxid,
        op,
        body,
    };
    let mut packet = Packet::new(PacketKind::Request, NONE, Some(data.encode()));
    packet.authinfo = (!ids.is_empty()).then(|| ids.to_vec());
    packet.encode(out);
}

impl ReadIndexes {
    /// Returns the number for a new request, which replaces an older one.
    const fn ask(&mut self, id: u64) -> i32 {
        let cxid = self.next;
        self.next = self.next.wrapping_add(1);
        self.asked = Some((cxid, id));
        cxid
    }

    /// Recognises the refusal of the last request.
    fn note(&mut self, zxid: Zxid, record: &[u8]) {
        let Some((cxid, id)) = self.asked else {
            return;
        };
        let mut header = [0; 12];
        header[..8].copy_from_slice(&self.session.0.to_be_bytes());
        header[8..].copy_from_slice(&cxid.to_be_bytes());
        if record.len() >= txn::HEADER_SIZE && record.starts_with(&header) {
            self.asked = None;
            self.refused = Some((zxid, id));
        }
    }
}

impl Translator for LearnerTranslator {
    fn receive(&mut self, received: &mut BytesMut) -> Result<Vec<PeerMessage>, TranslationError> {
        let mut messages = Vec::new();
        loop {
            if let Some(snapshot) = &mut self.snapshot {
                if received.is_empty() || !Self::take_snapshot(snapshot, received, &mut messages)? {
                    return Ok(messages);
                }
                self.snapshot = None;
            }
            let Some(packet) = self.packets.take(received)? else {
                received.reserve(self.packets.needed().saturating_sub(received.len()));
                return Ok(messages);
            };
            self.translate(&packet, &mut messages)?;
        }
    }

    fn send(&mut self, message: PeerMessage, out: &mut Vec<u8>) -> Result<(), TranslationError> {
        match message {
            PeerMessage::Zab(message) => self.send_zab(message, out),
            PeerMessage::ToLeader(request) => {
                self.send_request(request, out);
                Ok(())
            }
            PeerMessage::Snapshot(_) | PeerMessage::ToLearner(_) => Err(TranslationError::Unknown),
        }
    }
}
