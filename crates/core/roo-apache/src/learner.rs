//! The learner's end of a link to an Apache ZooKeeper leader: decodes the leader's packets into our
//! messages, and encodes our messages as Apache's packets.
//!
//! It's used while this server follows or observes an Apache server, as in a migration.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use crc32fast::Hasher;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, SessionId, Zxid};
use roo_proto::knob::Knob;
use roo_proto::quorum::content::{self, LearnerInfo, LearnerRequest, Revalidate, RevalidateReply};
use roo_proto::quorum::packet::{Packet, PacketDecoder, PacketKind};
use roo_proto::quorum::snapshot_stream::SnapshotScanner;
use roo_proto::recovery::WitnessedZxids;
use roo_proto::{op_code, txn};
use roo_replica::peer_message::{
    ForwardedRequest, PeerMessage, SnapshotPart, ToLeader, ToLearner, proposal_of,
};
use roo_zab::message::TransferReason;
use roo_zab::{Message, PeerKind, Proposal};

use crate::{TranslationError, Translator, copy_data, encode_packet};

/// Translates for this server while it follows or observes an Apache leader.
///
/// A linearizable read needs a *read index*: a zxid that covers every write committed before the
/// read. Apache's leader has no request for that, so this server sends a write that always fails.
/// The leader commits the failure as an error transaction, whose zxid is the read index: a quorum
/// followed the leader after the request, and everything committed before has a lower zxid.
#[derive(Clone, Debug)]
pub struct LearnerTranslator {
    me: ServerId,
    /// Used if the leader announces no ensemble, or one that can't be read.
    ensemble: Arc<Ensemble>,
    max_packet_bytes: usize,
    packets: PacketDecoder,
    snapshot: Option<Snapshot>,
    /// Whether NEWLEADER has arrived.
    has_received_new_leader: bool,
    /// The proposals that this server hasn't acknowledged, oldest first.
    unacknowledged: VecDeque<Zxid>,
    /// The zxid of the last proposal.
    last_proposed: Zxid,
    /// The round of the last ping. Apache's pings have none, so they're numbered on arrival.
    round: u64,
    /// The round and zxid of each unanswered ping, oldest first.
    unanswered_pings: VecDeque<(u64, Zxid)>,
    /// The sessions that clients have used, with their timeouts in ms. The next answer to a ping
    /// reports them to the leader.
    touched_sessions: Vec<(SessionId, i32)>,
    reads: ReadIndexes,
}

/// A snapshot that is being received.
#[derive(Clone, Debug)]
struct Snapshot {
    scanner: SnapshotScanner,
    checksum: Hasher,
    length: u64,
}

/// Tracks the failing writes that stand in for read index requests.
#[derive(Clone, Debug)]
struct ReadIndexes {
    /// The made-up session of the failing writes. It's unique to this link, or the error
    /// transaction for an earlier link's request could be taken for the answer to a later one.
    session: SessionId,
    /// The cxid of the write that the leader hasn't proposed yet, and the id of its read index
    /// request.
    awaiting_proposal: Option<(i32, u64)>,
    next_cxid: i32,
    /// The zxid of the error transaction that isn't committed yet, and the id of its read index
    /// request.
    awaiting_commit: Option<(Zxid, u64)>,
}

impl LearnerTranslator {
    /// Creates a translator that accepts packets of up to `max_packet_bytes`. `random` must differ
    /// for each link. `ensemble` is used if the leader announces none.
    #[must_use]
    pub fn new(
        me: ServerId,
        random: u64,
        ensemble: Arc<Ensemble>,
        max_packet_bytes: usize,
    ) -> Self {
        Self {
            me,
            ensemble,
            max_packet_bytes,
            packets: PacketDecoder::new(max_packet_bytes),
            snapshot: None,
            has_received_new_leader: false,
            unacknowledged: VecDeque::new(),
            last_proposed: Zxid::ZERO,
            round: 0,
            unanswered_pings: VecDeque::new(),
            touched_sessions: Vec::new(),
            reads: ReadIndexes {
                session: SessionId((me.0 & 0xff) << 56 | (random >> 8).cast_signed()),
                awaiting_proposal: None,
                next_cxid: 1,
                awaiting_commit: None,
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
                active: None,
                proposed: None,
            },
            PacketKind::Diff => Message::Diff { upto: zxid },
            PacketKind::Trunc => Message::Trunc { to: zxid },
            PacketKind::Snap => {
                self.snapshot = Some(Snapshot {
                    scanner: SnapshotScanner::new(self.max_packet_bytes),
                    checksum: Hasher::new(),
                    length: 0,
                });
                Message::Snap { zxid }
            }
            PacketKind::Proposal => {
                self.unacknowledged.push_back(zxid);
                Message::Proposal(self.translate_proposal(zxid, copy_data(data)?).into())
            }
            PacketKind::Inform => Message::Inform(self.translate_proposal(zxid, copy_data(data)?)),
            PacketKind::Commit => Message::Commit { zxid },
            PacketKind::CommitAndActivate => {
                let (leader, _) = content::decode_activation(data)?;
                reconfiguration_commit(zxid, leader)
            }
            PacketKind::InformAndActivate => {
                let (leader, record) = content::decode_activation(data)?;
                let proposal = self.translate_proposal(zxid, copy_data(Some(&record))?);
                Message::InformAndActivate { proposal, leader }
            }
            PacketKind::NewLeader => {
                self.has_received_new_leader = true;
                let text = content::decode_config(data.map(AsRef::as_ref));
                let announced = text.and_then(|text| Ensemble::parse(&text).ok());
                Message::NewLeader {
                    epoch: zxid.epoch(),
                    ensemble: announced.map_or_else(|| Arc::clone(&self.ensemble), Arc::new),
                }
            }
            PacketKind::UpToDate => Message::UpToDate,
            PacketKind::Ping => self.translate_ping(zxid),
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
                    after: self.last_proposed,
                    notified_upto: None,
                }));
                return Ok(());
            }
            // Apache's learners ignore unknown packets, too.
            PacketKind::Unknown(_) => return Ok(()),
            PacketKind::Request
            | PacketKind::Ack
            | PacketKind::FollowerInfo
            | PacketKind::ObserverInfo
            | PacketKind::AckEpoch => return Err(TranslationError::Unexpected(packet.kind)),
        };
        messages.push(PeerMessage::Zab(message));
        self.on_possible_commit(packet.kind, zxid, messages);
        Ok(())
    }

    fn translate_proposal(&mut self, zxid: Zxid, record: Bytes) -> Proposal {
        self.last_proposed = self.last_proposed.max(zxid);
        self.reads.on_proposal(zxid, &record);
        proposal_of(zxid, record)
    }

    fn translate_ping(&mut self, zxid: Zxid) -> Message {
        self.round += 1;
        // A learner that isn't synchronised yet doesn't answer, so only the last pings matter.
        if self.unanswered_pings.len() >= MAX_PINGS.get() {
            self.unanswered_pings.pop_front();
        }
        self.unanswered_pings.push_back((self.round, zxid));
        Message::Ping {
            witnessed: WitnessedZxids::new(),
            timeout_ms: None,
            lacks_quorum: false,
            round: self.round,
            zxid,
        }
    }

    /// Forgets proposals that are committed before the learner adopts the history: the leader
    /// expects no ACK for them. Answers a request for the read index if it's committed now.
    fn on_possible_commit(
        &mut self,
        kind: PacketKind,
        zxid: Zxid,
        messages: &mut Vec<PeerMessage>,
    ) {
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
        while !self.has_received_new_leader
            && self.unacknowledged.front().is_some_and(|at| *at <= zxid)
        {
            self.unacknowledged.pop_front();
        }
        if let Some((zxid, id)) = self.reads.awaiting_commit.take_if(|(at, _)| *at <= zxid) {
            let answer = ToLearner::ReadIndexed { id, zxid };
            messages.push(PeerMessage::ToLearner(answer));
        }
    }

    /// Moves the snapshot's bytes from `received` to `messages`. Returns whether the snapshot is
    /// complete.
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
                encode_packet(kind, Zxid::new(accepted_epoch, 0), Some(info.encode()), out);
            }
            Message::AckEpoch {
                current_epoch,
                last_zxid,
            } => {
                let data = content::encode_current_epoch(current_epoch);
                encode_packet(PacketKind::AckEpoch, last_zxid, Some(data), out);
            }
            Message::Ack { zxid } if zxid.counter() == 0 => {
                encode_packet(PacketKind::Ack, zxid, None, out);
            }
            Message::Ack { zxid } => {
                while let Some(at) = self.unacknowledged.pop_front_if(|at| *at <= zxid) {
                    encode_packet(PacketKind::Ack, at, None, out);
                }
            }
            Message::Pong { round } => {
                let answered = |(it, _): &mut (u64, Zxid)| *it <= round;
                let mut zxid = self.last_proposed;
                while let Some((_, at)) = self.unanswered_pings.pop_front_if(answered) {
                    zxid = at;
                }
                let touched_sessions =
                    content::encode_touched(&core::mem::take(&mut self.touched_sessions));
                encode_packet(PacketKind::Ping, zxid, Some(touched_sessions), out);
            }
            Message::LeaderInfo { .. }
            | Message::Lineage { .. }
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
            | Message::Durable { .. }
            | Message::UpToDate
            | Message::Ping { .. } => return Err(TranslationError::Untranslatable),
        }
        Ok(())
    }

    fn send_request(&mut self, request: ToLeader, out: &mut Vec<u8>) {
        match request {
            ToLeader::Request(request) => encode_request(request, out),
            // Answers to syncs are matched by their order, so the request needs no session.
            ToLeader::Sync => encode_request(root_request(SessionId(0), 0, op_code::SYNC), out),
            ToLeader::Revalidate {
                session,
                timeout_ms,
            } => {
                let data = Revalidate {
                    session,
                    timeout_ms,
                };
                encode_packet(PacketKind::Revalidate, NO_ZXID, Some(data.encode()), out);
            }
            ToLeader::Touched { sessions } => self.touched_sessions.extend(sessions),
            // Apache's leaders grant no leases, replay no events and compare no digests.
            ToLeader::Renew { .. }
            | ToLeader::WatchesEnded { .. }
            | ToLeader::Digest { .. }
            | ToLeader::DigestMismatch => {}
            ToLeader::ReadIndex { id } => {
                let cxid = self.reads.register(id);
                encode_request(root_request(self.reads.session, cxid, op_code::DELETE), out);
            }
        }
    }
}

/// How many unanswered pings to remember.
const MAX_PINGS: Knob = Knob::new("unanswered pings", 64, 2);

/// The zxid of packets that need none.
const NO_ZXID: Zxid = Zxid(-1);

/// A request that no client has sent, with the path `/` and the version -1. As a delete it always
/// fails, because the root can't be deleted.
fn root_request(session: SessionId, cxid: i32, op: i32) -> ForwardedRequest {
    ForwardedRequest {
        session,
        is_global: false,
        cxid,
        op,
        body: Bytes::from_static(b"\0\0\0\x01/\xff\xff\xff\xff"),
        ids: [].into(),
    }
}

fn encode_request(request: ForwardedRequest, out: &mut Vec<u8>) {
    let ForwardedRequest {
        session,
        is_global: _,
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
    let mut packet = Packet::new(PacketKind::Request, NO_ZXID, Some(data.encode()));
    packet.authinfo = (!ids.is_empty()).then(|| ids.to_vec());
    packet.encode(out);
}

impl ReadIndexes {
    /// Registers the read index request `id`, in place of any older one. Returns the cxid for its
    /// write.
    const fn register(&mut self, id: u64) -> i32 {
        let cxid = self.next_cxid;
        self.next_cxid = self.next_cxid.wrapping_add(1);
        self.awaiting_proposal = Some((cxid, id));
        cxid
    }

    /// Remembers `zxid` if `record` is the error transaction for the last request.
    fn on_proposal(&mut self, zxid: Zxid, record: &[u8]) {
        let Some((cxid, id)) = self.awaiting_proposal else {
            return;
        };
        let mut header = [0; 12];
        header[..8].copy_from_slice(&self.session.0.to_be_bytes());
        header[8..].copy_from_slice(&cxid.to_be_bytes());
        if record.len() >= txn::HEADER_SIZE && record.starts_with(&header) {
            self.awaiting_proposal = None;
            self.awaiting_commit = Some((zxid, id));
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
            PeerMessage::Snapshot(_) | PeerMessage::ToLearner(_) => {
                Err(TranslationError::Untranslatable)
            }
        }
    }
}

/// Apache's leaders only name a successor in a reconfiguration.
const fn reconfiguration_commit(zxid: Zxid, leader: ServerId) -> Message {
    Message::CommitAndActivate {
        zxid,
        leader,
        reason: TransferReason::Reconfiguration,
    }
}
