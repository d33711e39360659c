//! Converts the protobuf messages that other servers send into this server's own types. Most
//! functions are named after the message that they decode. Never panics: invalid input results in
//! an error that says what is wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roo_proto::acl::Id;
use roo_proto::ensemble::{
    ClientAddress, Ensemble, MAX_MEMBERS, Member, MemberRole, PeerAddress, Voting,
};
use roo_proto::ids::{ServerId, SessionId, Time, Zxid};
use roo_proto::jute::Reader;
use roo_proto::lineage::{Branch, EpochStart, MAX_EPOCHS};
use roo_proto::recovery::Position;
use roo_replica::peer_message::{
    ForwardedRequest, PeerMessage, SnapshotPart, ToLeader, ToLearner, Verdict,
};
use roo_zab::instances::Standing;
use roo_zab::message::{PeerKind, PeerState, Report, Suspicion, TransferReason, Vote};
use roo_zab::{Batch, Message, Notification, Proposal, RecoveryStatus};

use super::generated as pb;
use super::generated::packet::Kind;
use super::handshake::{Hello, MAJOR, Presence};
use crate::events::{ClientPortNumbers, ClusterId, RefusalReason};
use crate::limits::BATCH_BYTES;
use crate::secret::Nonce;
use crate::stream::Purpose;
use crate::transport::message_size;

/// Describes invalid data from a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct ProtocolError(pub(super) String);

type Result<T> = std::result::Result<T, ProtocolError>;

fn protocol_error<T>(what: impl Into<String>) -> Result<T> {
    Err(ProtocolError(what.into()))
}

/// Java uses signed numbers for epochs and rounds, and so do the epoch files.
const MAX_EPOCH: u32 = i32::MAX.unsigned_abs();
const MAX_ROUND: u64 = i64::MAX.unsigned_abs();
/// Maximum length of a peer's text, in characters.
const MAX_TEXT: usize = 200;

/// Makes a peer's text fit for a single log line.
pub(super) fn sanitize_text(text: &str) -> String {
    text.chars()
        .filter(|c| !c.is_control())
        .take(MAX_TEXT)
        .collect()
}

/// Decodes a Hello.
pub(super) fn hello(hello: &pb::Hello) -> Result<Hello> {
    let purpose = match hello.purpose() {
        pb::Purpose::Election => Purpose::Election,
        pb::Purpose::Follow => Purpose::Follow,
        pb::Purpose::Heartbeats => Purpose::Heartbeats,
        pb::Purpose::Query => Purpose::Query,
        // The purpose doesn't matter if the major version differs.
        pb::Purpose::Unspecified if hello.major != MAJOR => Purpose::Election,
        pb::Purpose::Unspecified => {
            return protocol_error(format!("purpose {} of a Hello", hello.purpose));
        }
    };
    // Limit: the sender isn't authenticated yet, so cap its list of the members with the shared
    // secret.
    let with_secret = hello.members_with_secret.iter().take(MAX_MEMBERS);
    let port = |number| u16::try_from(number).ok().filter(|port| *port != 0);
    Ok(Hello {
        major: hello.major,
        minor: hello.minor,
        identity: hello.identity,
        from: ServerId(hello.from),
        instance: hello.instance,
        link: roo_zab::message::LinkId(hello.link),
        to: ServerId(hello.to),
        purpose,
        config_version: hello.config_version,
        software: sanitize_text(&hello.software),
        client_ports: ClientPortNumbers {
            plain: port(hello.client_port),
            secure: port(hello.secure_client_port),
        },
        members_with_secret: with_secret.map(|id| ServerId(*id)).collect(),
        cluster_id: hello.cluster_id.map(|cluster| ClusterId {
            id: cluster.id,
            is_settled: cluster.settled,
            is_original: cluster.original,
            original_backup: cluster.original_backup,
        }),
        nonce: match hello.nonce.is_empty() {
            true => None,
            false => Some(nonce(&hello.nonce)?),
        },
        proof: hello.proof.as_ref().map_or_else(Vec::new, proof),
        login: hello.login.as_ref().map(|login| login.token.clone()),
        key: hello.key[..].try_into().ok(),
        is_probe: hello.probe && purpose == Purpose::Query,
        presence: hello.presence.as_ref().map(presence).transpose()?,
    })
}

fn presence(presence: &pb::Presence) -> Result<Presence> {
    let Ok(key_hash) = presence.key_hash[..].try_into() else {
        return protocol_error(format!("a hash of {} bytes", presence.key_hash.len()));
    };
    Ok(Presence {
        key_hash: u128::from_be_bytes(key_hash),
        standing: match presence.standing() {
            pb::Standing::Waiting => Standing::Waiting,
            pb::Standing::Starting => Standing::Starting,
            pb::Standing::Leaderless | pb::Standing::Unspecified => Standing::Looking,
            pb::Standing::Serving => Standing::Serving,
        },
        is_intact: presence.intact,
        knows_other: presence.knows_other,
        is_twin: presence.twin,
    })
}

pub(super) fn nonce(bytes: &[u8]) -> Result<Nonce> {
    Nonce::try_from(bytes).or_else(|_| protocol_error(format!("a nonce of {} bytes", bytes.len())))
}

pub(super) fn proof(proof: &pb::Proof) -> Vec<Vec<u8>> {
    proof.macs.iter().map(|mac| mac.to_vec()).collect()
}

pub(super) fn refusal(refusal: &pb::Refusal) -> RefusalReason {
    match refusal.reason() {
        pb::Reason::WrongId => RefusalReason::WrongId,
        pb::Reason::SameId => RefusalReason::SameId,
        pb::Reason::IdInUse => RefusalReason::IdInUse,
        pb::Reason::OtherEnsemble => RefusalReason::OtherEnsemble,
        pb::Reason::NotAMember => RefusalReason::NotAMember,
        // The reason is from the peer's point of view, so swap old and new.
        pb::Reason::TooOld => RefusalReason::TooNew,
        pb::Reason::TooNew => RefusalReason::TooOld,
        pb::Reason::NoSecret => RefusalReason::NoSecret,
        pb::Reason::WrongSecret => RefusalReason::WrongSecret,
        pb::Reason::WrongCertificate => RefusalReason::WrongCertificate,
        pb::Reason::NoLogin => RefusalReason::NoLogin,
        pb::Reason::WrongLogin => RefusalReason::WrongLogin,
        pb::Reason::Unspecified => RefusalReason::NotAPeer,
    }
}

/// Decodes an election vote.
pub(super) fn notification(notification: pb::Notification) -> Result<Notification> {
    let state = match notification.state() {
        pb::State::Looking => PeerState::Looking,
        pb::State::Following => PeerState::Following,
        pb::State::Leading => PeerState::Leading,
        pb::State::Observing => PeerState::Observing,
        pb::State::Unspecified => {
            return protocol_error(format!("state {} of a notification", notification.state));
        }
    };
    if notification.peer_epoch > MAX_EPOCH || notification.round > MAX_ROUND {
        return protocol_error(format!(
            "epoch {} and round {} in a notification",
            notification.peer_epoch, notification.round
        ));
    }
    Ok(Notification {
        vote: Vote {
            peer_epoch: notification.peer_epoch,
            zxid: Zxid(notification.zxid),
            leader: ServerId(notification.leader),
        },
        round: notification.round,
        state,
        highest_known_position: notification.highest_known_position.map(position),
        report: notification.report.map(|it| Report {
            position: it.position.map(position).unwrap_or_default(),
            reaches_receiver: it.reaches_receiver,
            is_cut_off: it.is_cut_off,
            is_forced: it.is_forced,
            suspicion: it.suspicion.map(|it| Suspicion {
                epoch: it.epoch,
                since: Time(it.since),
                confirms: it.confirms.map(Time),
            }),
            failed_epoch: it.failed_epoch,
        }),
        witnessed: Zxid(notification.witnessed),
        ensemble: Arc::new(required_ensemble(notification.ensemble)?),
    })
}

const fn position(it: pb::Position) -> Position {
    Position {
        epoch: it.epoch,
        zxid: Zxid(it.zxid),
    }
}

pub(super) fn packets(packets: pb::Packets) -> Result<Vec<PeerMessage>> {
    let mut messages = Vec::with_capacity(packets.packets.len());
    for pb::Packet { kind } in packets.packets {
        match kind {
            Some(Kind::Requests(it)) => requests(it, &mut messages)
                .ok_or_else(|| ProtocolError("malformed requests".into()))?,
            Some(kind) => messages.push(packet(kind)?),
            None => {
                return protocol_error("a packet of an unknown kind: the peer's software is newer");
            }
        }
    }
    Ok(messages)
}

fn requests(it: pb::Requests, messages: &mut Vec<PeerMessage>) -> Option<()> {
    let ids = Arc::from_iter(it.ids.into_iter().map(|it| Id {
        scheme: it.scheme,
        id: it.id,
    }));
    let (mut r, mut bytes) = (Reader::new(&it.requests), 0);
    // Limit: no sender puts more into a frame. Each request costs as much as its identities.
    while !r.remaining().is_empty() && bytes <= BATCH_BYTES {
        let message = PeerMessage::ToLeader(ToLeader::Request(ForwardedRequest {
            session: SessionId(r.i64().ok()?),
            is_global: it.are_global,
            cxid: r.i32().ok()?,
            op: r.i32().ok()?,
            body: it.requests.slice_ref(r.buffer().ok()??),
            ids: Arc::clone(&ids),
        }));
        bytes += message_size::of(&message);
        messages.push(message);
    }
    r.remaining().is_empty().then_some(())
}

fn batch(it: pb::Batch) -> Result<Batch> {
    let records = it.records.map(proposal).transpose()?;
    records
        .and_then(|records| Batch::from_parts(records, it.more))
        .ok_or_else(|| ProtocolError("a malformed batch".into()))
}

fn packet(kind: Kind) -> Result<PeerMessage> {
    let zab = match kind {
        Kind::FollowerInfo(it) => follower_info(it)?,
        Kind::LeaderInfo(it) => leader_info(it)?,
        Kind::AckEpoch(it) => Message::AckEpoch {
            current_epoch: it.current_epoch,
            last_zxid: Zxid(it.last_zxid),
        },
        Kind::Lineage(it) => lineage(&it),
        Kind::Fetch(after) => Message::Fetch { after: Zxid(after) },
        Kind::Diff(upto) => Message::Diff { upto: Zxid(upto) },
        Kind::Trunc(to) => Message::Trunc { to: Zxid(to) },
        Kind::Snap(zxid) => Message::Snap { zxid: Zxid(zxid) },
        Kind::Batch(it) => Message::Proposal(batch(it)?),
        Kind::Ack(zxid) => Message::Ack { zxid: Zxid(zxid) },
        Kind::Commit(zxid) => Message::Commit { zxid: Zxid(zxid) },
        Kind::CommitAndActivate(it) => Message::CommitAndActivate {
            zxid: Zxid(it.zxid),
            leader: ServerId(it.leader),
            reason: transfer_reason(it.reason),
        },
        Kind::Inform(it) => Message::Inform(proposal(it)?),
        Kind::InformAndActivate(it) => {
            let Some(inner) = it.proposal else {
                return protocol_error("an InformAndActivate without proposal");
            };
            Message::InformAndActivate {
                proposal: proposal(inner)?,
                leader: ServerId(it.leader),
            }
        }
        Kind::NewLeader(it) => Message::NewLeader {
            epoch: it.epoch,
            ensemble: Arc::new(required_ensemble(it.ensemble)?),
        },
        Kind::Durable(zxid) => Message::Durable { zxid: Zxid(zxid) },
        Kind::UpToDate(_) => Message::UpToDate,
        Kind::Ping(it) => Message::Ping {
            round: it.round,
            timeout_ms: it.timeout_ms,
            lacks_quorum: it.lacks_quorum,
            zxid: Zxid(it.zxid),
            witnessed: it
                .witnessed
                .iter()
                .map(|it| (ServerId(it.id), Zxid(it.zxid)))
                .collect(),
        },
        Kind::Pong(round) => Message::Pong { round },
        other => return replica_message(other),
    };
    Ok(PeerMessage::Zab(zab))
}

fn transfer_reason(number: i32) -> TransferReason {
    match pb::TransferReason::try_from(number) {
        Ok(pb::TransferReason::Reconfiguration) => TransferReason::Reconfiguration,
        Ok(pb::TransferReason::Requested) | Err(_) => TransferReason::Requested,
        Ok(pb::TransferReason::Shutdown) => TransferReason::Shutdown,
        Ok(pb::TransferReason::SlowDisk) => TransferReason::SlowDisk,
        Ok(pb::TransferReason::Priority) => TransferReason::Priority,
    }
}

fn lineage(it: &pb::Lineage) -> Message {
    let start = |it: &pb::EpochStart| EpochStart {
        epoch: it.epoch,
        token: it.token,
        predecessor: Zxid(it.predecessor),
        branch: Branch::from_name(&it.branch),
    };
    let latest = it
        .epochs
        .iter()
        .skip(it.epochs.len().saturating_sub(MAX_EPOCHS));
    Message::Lineage {
        lineage: latest.map(start).collect(),
        commit_mark: Zxid(it.commit_mark),
    }
}

fn leader_info(it: pb::LeaderInfo) -> Result<Message> {
    Ok(Message::LeaderInfo {
        epoch: it.epoch,
        active: it.active.map(ensemble).transpose()?.map(Arc::new),
        proposed: it.proposed.map(ensemble).transpose()?.map(Arc::new),
        kind: PeerKind::RooKeeper,
    })
}

/// Decodes a learner's first message.
fn follower_info(it: pb::FollowerInfo) -> Result<Message> {
    Ok(Message::FollowerInfo {
        accepted_epoch: it.accepted_epoch,
        config_version: it.config_version,
        observer: it.observer,
        recovery_status: match (it.is_recovering, it.may_have_promised) {
            (false, _) => RecoveryStatus::Intact,
            (true, false) => RecoveryStatus::Recovering,
            (true, true) => RecoveryStatus::MayHavePromised,
        },
        kind: PeerKind::RooKeeper,
        priority: it.priority,
        is_resuming: it.is_resuming,
        configured: it.configured.map(ensemble).transpose()?.map(Arc::new),
    })
}

/// Decodes the messages that don't belong to Zab.
fn replica_message(kind: Kind) -> Result<PeerMessage> {
    Ok(match kind {
        Kind::Slice(bytes) => PeerMessage::Snapshot(SnapshotPart::Slice(bytes)),
        Kind::SliceEnd(it) => PeerMessage::Snapshot(SnapshotPart::End {
            length: it.length,
            crc32: it.crc32,
            digest: it.digest,
        }),
        Kind::Sync(_) => PeerMessage::ToLeader(ToLeader::Sync),
        Kind::SyncDone(_) => PeerMessage::ToLearner(ToLearner::SyncDone),
        Kind::Revalidate(it) => PeerMessage::ToLeader(ToLeader::Revalidate {
            session: SessionId(it.session),
            timeout_ms: it.timeout_ms,
        }),
        Kind::Revalidated(it) => PeerMessage::ToLearner(ToLearner::Revalidated {
            session: SessionId(it.session),
            valid: it.valid,
            after: Zxid(it.after),
            notified_upto: it.notified_upto.map(Zxid),
        }),
        Kind::WatchesEnded(it) => PeerMessage::ToLeader(ToLeader::WatchesEnded {
            session: SessionId(it.session),
            zxid: Zxid(it.zxid),
        }),
        Kind::Touched(it) => {
            let (sessions, timeouts) = (it.sessions, it.timeouts_ms);
            if sessions.len() != timeouts.len() {
                return protocol_error(format!(
                    "{} sessions with {} timeouts",
                    sessions.len(),
                    timeouts.len()
                ));
            }
            let sessions = sessions.into_iter().map(SessionId).zip(timeouts).collect();
            PeerMessage::ToLeader(ToLeader::Touched { sessions })
        }
        Kind::Renew(at) => PeerMessage::ToLeader(ToLeader::Renew { at: Time(at) }),
        Kind::Renewed(at) => PeerMessage::ToLearner(ToLearner::Renewed { at: Time(at) }),
        Kind::SessionEnded(id) => PeerMessage::ToLearner(ToLearner::SessionEnded {
            session: SessionId(id),
        }),
        Kind::ReadIndex(id) => PeerMessage::ToLeader(ToLeader::ReadIndex { id }),
        Kind::ReadIndexed(it) => PeerMessage::ToLearner(ToLearner::ReadIndexed {
            id: it.id,
            zxid: Zxid(it.zxid),
        }),
        Kind::DigestRequest(zxid) => {
            PeerMessage::ToLearner(ToLearner::DigestRequest { zxid: Zxid(zxid) })
        }
        Kind::Digest(it) => PeerMessage::ToLeader(ToLeader::Digest {
            zxid: Zxid(it.zxid),
            digest: it.digest,
        }),
        Kind::DigestMismatch(_) => PeerMessage::ToLeader(ToLeader::DigestMismatch),
        Kind::DigestVerdict(it) => PeerMessage::ToLearner(digest_verdict(it)?),
        other => return protocol_error(format!("{other:?} is Zab's")),
    })
}

fn digest_verdict(it: pb::DigestVerdict) -> Result<ToLearner> {
    let verdict = match it.verdict() {
        pb::Verdict::Confirmed => Verdict::Confirmed,
        pb::Verdict::Disputed => Verdict::Disputed,
        pb::Verdict::Diverged => Verdict::Diverged,
        pb::Verdict::Unspecified => {
            return protocol_error(format!("verdict {} on a digest", it.verdict));
        }
    };
    let zxid = Zxid(it.zxid);
    Ok(ToLearner::DigestVerdict { zxid, verdict })
}

fn proposal(proposal: pb::Proposal) -> Result<Proposal> {
    Ok(Proposal {
        zxid: Zxid(proposal.zxid),
        txn: proposal.txn,
        ensemble: proposal.ensemble.map(ensemble).transpose()?.map(Arc::new),
    })
}

fn required_ensemble(it: Option<pb::Ensemble>) -> Result<Ensemble> {
    match it {
        Some(it) => ensemble(it),
        None => protocol_error("a message without the required ensemble"),
    }
}

fn ensemble(it: pb::Ensemble) -> Result<Ensemble> {
    // Limit: check the sizes before building anything.
    if it.members.len() > MAX_MEMBERS
        || it.groups.len() > MAX_MEMBERS
        || it.weights.len() > MAX_MEMBERS
    {
        return protocol_error(format!("an ensemble of more than {MAX_MEMBERS} servers"));
    }
    let mut members = BTreeMap::new();
    for encoded in it.members {
        let id = ServerId(encoded.id);
        if members.insert(id, member(encoded)?).is_some() {
            return protocol_error(format!("an ensemble with the duplicate server ID {}", id.0));
        }
    }
    let voting = if it.hierarchical {
        let group_count = it.groups.len();
        let groups = it.groups.into_iter().map(|group| {
            let members: BTreeSet<_> = group.members.into_iter().map(ServerId).collect();
            (group.id, members)
        });
        let weights = it
            .weights
            .into_iter()
            .map(|weight| (ServerId(weight.id), weight.weight));
        let groups: BTreeMap<_, _> = groups.collect();
        if groups.len() != group_count {
            return protocol_error("an ensemble with a group that is listed twice");
        }
        Voting::Hierarchical {
            groups,
            weights: weights.collect(),
        }
    } else {
        Voting::Majority
    };
    let ensemble = Ensemble {
        version: it.version,
        members,
        voting,
        outdated: it.outdated.into_iter().collect(),
    };
    match ensemble.check() {
        Ok(()) => Ok(ensemble),
        Err(error) => protocol_error(format!(
            "an invalid ensemble: {}",
            sanitize_text(&error.to_string())
        )),
    }
}

fn member(member: pb::Member) -> Result<Member> {
    if member.addresses.is_empty() {
        return protocol_error(format!("server {} without an address", member.id));
    }
    let role = if member.observer {
        MemberRole::Observer
    } else {
        MemberRole::Voter
    };
    let addresses = member.addresses.into_iter().map(|address| {
        Ok(PeerAddress {
            host: address.host,
            peer_port: port(address.peer_port)?,
            election_port: address.election_port.map(port).transpose()?,
        })
    });
    let client = |client: pb::ClientAddress| {
        Ok(ClientAddress {
            host: client.host,
            port: port(client.port)?,
        })
    };
    Ok(Member {
        addresses: addresses.collect::<Result<_>>()?,
        role,
        client: member.client.map(client).transpose()?,
        secure_client: member.secure_client.map(client).transpose()?,
    })
}

fn port(port: u32) -> Result<u16> {
    u16::try_from(port).or_else(|_| protocol_error(format!("port {port}")))
}
