//! Converts messages for other servers to protobuf. Most functions are named after the message that
//! they encode. Payloads are shared, not copied.

use std::sync::Arc;

use bytes::Bytes;
use roo_proto::ensemble::{ClientAddress, Ensemble, Member, MemberRole, Voting};
use roo_proto::ids::{ServerId, Zxid};
use roo_proto::jute;
use roo_proto::lineage::{Branch, EpochStart, Lineage};
use roo_proto::recovery::Position;
use roo_replica::peer_message::{
    ForwardedRequest, PeerMessage, SnapshotPart, ToLeader, ToLearner, Verdict,
};
use roo_zab::instances::Standing;
use roo_zab::message::{PeerState, TransferReason};
use roo_zab::{Message, Notification, Proposal, RecoveryStatus};

use super::generated as pb;
use super::generated::frame::Kind as FrameKind;
use super::generated::packet::Kind;
use super::handshake::{Hello, Presence};
use crate::events::RefusalReason;
use crate::secret::Nonce;
use crate::stream::Purpose;

/// The session, xid, operation and length of a forwarded request.
const REQUEST_HEADER_BYTES: usize = 20;

fn frame(kind: FrameKind) -> pb::Frame {
    pb::Frame { kind: Some(kind) }
}

pub(super) fn hello(hello: &Hello) -> pb::Frame {
    frame(FrameKind::Hello(hello_message(hello)))
}

/// Encodes a Hello without its frame.
fn hello_message(hello: &Hello) -> pb::Hello {
    let purpose = match hello.purpose {
        Purpose::Election => pb::Purpose::Election,
        Purpose::Follow => pb::Purpose::Follow,
        Purpose::Heartbeats => pb::Purpose::Heartbeats,
        Purpose::Query => pb::Purpose::Query,
    };
    pb::Hello {
        major: hello.major,
        minor: hello.minor,
        identity: hello.identity,
        from: hello.from.0,
        instance: hello.instance,
        link: hello.link.0,
        to: hello.to.0,
        purpose: purpose.into(),
        config_version: hello.config_version,
        software: hello.software.clone(),
        client_port: hello.client_ports.plain.map_or(0, u32::from),
        secure_client_port: hello.client_ports.secure.map_or(0, u32::from),
        members_with_secret: hello.members_with_secret.iter().map(|id| id.0).collect(),
        cluster_id: hello.cluster_id.map(|cluster| pb::ClusterId {
            id: cluster.id,
            settled: cluster.is_settled,
            original: cluster.is_original,
            original_backup: cluster.original_backup,
        }),
        nonce: hello
            .nonce
            .map_or_else(Bytes::new, |nonce| Bytes::copy_from_slice(&nonce)),
        proof: (!hello.proof.is_empty()).then(|| proof_message(hello.proof.clone())),
        login: hello.login.clone().map(|token| pb::Login { token }),
        key: hello
            .key
            .map_or_else(Bytes::new, |key| Bytes::copy_from_slice(&key)),
        probe: hello.is_probe,
        presence: hello.presence.map(presence),
    }
}

fn presence(presence: Presence) -> pb::Presence {
    let standing = match presence.standing {
        Standing::Waiting => pb::Standing::Waiting,
        Standing::Starting => pb::Standing::Starting,
        Standing::Looking => pb::Standing::Leaderless,
        Standing::Serving => pb::Standing::Serving,
    };
    pb::Presence {
        key_hash: Bytes::copy_from_slice(&presence.key_hash.to_be_bytes()),
        standing: standing.into(),
        intact: presence.is_intact,
        knows_other: presence.knows_other,
        twin: presence.is_twin,
    }
}

pub(super) fn login(token: Bytes) -> pb::Frame {
    frame(FrameKind::Login(pb::Login { token }))
}

pub(super) fn challenge(nonce: Nonce) -> pb::Frame {
    let nonce = Bytes::copy_from_slice(&nonce);
    frame(FrameKind::Challenge(pb::Challenge { nonce }))
}

pub(super) fn proof(macs: Vec<Vec<u8>>) -> pb::Frame {
    frame(FrameKind::Proof(proof_message(macs)))
}

fn proof_message(macs: Vec<Vec<u8>>) -> pb::Proof {
    pb::Proof {
        macs: macs.into_iter().map(Bytes::from).collect(),
    }
}

pub(super) fn refusal(reason: RefusalReason, our_hello: &Hello) -> pb::Frame {
    let reason = match reason {
        RefusalReason::WrongId => pb::Reason::WrongId,
        RefusalReason::SameId => pb::Reason::SameId,
        RefusalReason::IdInUse => pb::Reason::IdInUse,
        RefusalReason::OtherEnsemble => pb::Reason::OtherEnsemble,
        RefusalReason::NotAMember => pb::Reason::NotAMember,
        RefusalReason::TooOld => pb::Reason::TooOld,
        RefusalReason::TooNew => pb::Reason::TooNew,
        RefusalReason::NoSecret => pb::Reason::NoSecret,
        RefusalReason::WrongSecret => pb::Reason::WrongSecret,
        RefusalReason::WrongCertificate => pb::Reason::WrongCertificate,
        RefusalReason::NoLogin => pb::Reason::NoLogin,
        RefusalReason::WrongLogin => pb::Reason::WrongLogin,
        // These reasons are never sent: without a common protocol, no frames can be exchanged, and an
        // unproven caller isn't refused.
        RefusalReason::NotAPeer | RefusalReason::NoTls | RefusalReason::Unproven => {
            pb::Reason::Unspecified
        }
    };
    frame(FrameKind::Refusal(pb::Refusal {
        reason: reason.into(),
        hello: Some(hello_message(our_hello)),
    }))
}

pub(super) fn close(why: String) -> pb::Frame {
    frame(FrameKind::Close(pb::Close { why }))
}

pub(super) fn query(text: Bytes) -> pb::Frame {
    frame(FrameKind::Question(pb::Question { text }))
}

pub(super) fn response(text: Bytes) -> pb::Frame {
    frame(FrameKind::Answer(pb::Answer { text }))
}

/// Encodes an election vote.
pub(super) fn notification(notification: &Notification) -> pb::Frame {
    let state = match notification.state {
        PeerState::Looking => pb::State::Looking,
        PeerState::Following => pb::State::Following,
        PeerState::Leading => pb::State::Leading,
        PeerState::Observing => pb::State::Observing,
    };
    frame(FrameKind::Notification(pb::Notification {
        peer_epoch: notification.vote.peer_epoch,
        zxid: notification.vote.zxid.0,
        leader: notification.vote.leader.0,
        round: notification.round,
        state: state.into(),
        ensemble: Some(ensemble(&notification.ensemble)),
        highest_known_position: notification.highest_known_position.map(position),
        report: notification.report.map(|it| pb::Report {
            position: Some(position(it.position)),
            reaches_receiver: it.reaches_receiver,
            is_cut_off: it.is_cut_off,
            is_forced: it.is_forced,
            suspicion: it.suspicion.map(|it| pb::Suspicion {
                epoch: it.epoch,
                since: it.since.0,
                confirms: it.confirms.map(|since| since.0),
            }),
            failed_epoch: it.failed_epoch,
        }),
        witnessed: notification.witnessed.0,
    }))
}

const fn position(it: Position) -> pb::Position {
    pb::Position {
        epoch: it.epoch,
        zxid: it.zxid.0,
    }
}

/// The messages of a frame that aren't encoded yet.
type Messages = std::vec::IntoIter<PeerMessage>;

pub(super) fn packets(messages: Vec<PeerMessage>) -> pb::Frame {
    let (mut rest, mut packets) = (messages.into_iter(), Vec::new());
    while let Some(message) = rest.next() {
        packets.push(pb::Packet {
            kind: Some(packet(message, &mut rest)),
        });
    }
    frame(FrameKind::Packets(pb::Packets { packets }))
}

/// Encodes a request together with those that follow it and have the same identities and the same
/// kind of session.
fn requests(first: &ForwardedRequest, rest: &mut Messages) -> Kind {
    let others = rest.as_slice().iter().map_while(|message| match message {
        PeerMessage::ToLeader(ToLeader::Request(it))
            if it.is_global == first.is_global
                && (Arc::ptr_eq(&it.ids, &first.ids) || it.ids == first.ids) =>
        {
            Some(it)
        }
        _ => None,
    });
    let all = Vec::from_iter([first].into_iter().chain(others));
    let mut out = Vec::with_capacity(
        all.iter()
            .map(|it| REQUEST_HEADER_BYTES + it.body.len())
            .sum(),
    );
    for it in &all {
        jute::put_i64(&mut out, it.session.0);
        jute::put_i32(&mut out, it.cxid);
        jute::put_i32(&mut out, it.op);
        jute::put_buffer(&mut out, Some(&it.body));
    }
    let taken = all.len() - 1;
    rest.take(taken).for_each(drop);
    let ids = first.ids.iter().map(|id| pb::Identity {
        scheme: id.scheme.clone(),
        id: id.id.clone(),
    });
    Kind::Requests(pb::Requests {
        requests: out.into(),
        ids: ids.collect(),
        are_global: first.is_global,
    })
}

fn batch((records, more): (Proposal, u32)) -> Kind {
    Kind::Batch(pb::Batch {
        records: Some(proposal(records)),
        more,
    })
}

fn packet(message: PeerMessage, rest: &mut Messages) -> Kind {
    match message {
        PeerMessage::Zab(message) => zab(message),
        PeerMessage::Snapshot(SnapshotPart::Slice(bytes)) => Kind::Slice(bytes),
        PeerMessage::Snapshot(SnapshotPart::End {
            length,
            crc32,
            digest,
        }) => Kind::SliceEnd(pb::SliceEnd {
            length,
            crc32,
            digest,
        }),
        PeerMessage::ToLeader(message) => to_leader(message, rest),
        PeerMessage::ToLearner(message) => to_learner(message),
    }
}

fn to_leader(message: ToLeader, rest: &mut Messages) -> Kind {
    match message {
        ToLeader::Request(it) => requests(&it, rest),
        ToLeader::Sync => Kind::Sync(pb::Empty {}),
        ToLeader::Revalidate {
            session,
            timeout_ms,
        } => Kind::Revalidate(pb::Revalidate {
            session: session.0,
            timeout_ms,
        }),
        ToLeader::Touched { sessions } => {
            let (sessions, timeouts_ms) = sessions.into_iter().map(|(id, ms)| (id.0, ms)).unzip();
            Kind::Touched(pb::Touched {
                sessions,
                timeouts_ms,
            })
        }
        ToLeader::WatchesEnded { session, zxid } => Kind::WatchesEnded(pb::WatchesEnded {
            session: session.0,
            zxid: zxid.0,
        }),
        ToLeader::Renew { at } => Kind::Renew(at.0),
        ToLeader::ReadIndex { id } => Kind::ReadIndex(id),
        ToLeader::Digest { zxid, digest } => Kind::Digest(pb::Digest {
            zxid: zxid.0,
            digest,
        }),
        ToLeader::DigestMismatch => Kind::DigestMismatch(pb::Empty {}),
    }
}

fn to_learner(message: ToLearner) -> Kind {
    match message {
        ToLearner::SyncDone => Kind::SyncDone(pb::Empty {}),
        ToLearner::Revalidated {
            session,
            valid,
            after,
            notified_upto,
        } => Kind::Revalidated(pb::Revalidated {
            session: session.0,
            valid,
            after: after.0,
            notified_upto: notified_upto.map(|it| it.0),
        }),
        ToLearner::Renewed { at } => Kind::Renewed(at.0),
        ToLearner::SessionEnded { session } => Kind::SessionEnded(session.0),
        ToLearner::ReadIndexed { id, zxid } => {
            Kind::ReadIndexed(pb::ReadIndexed { id, zxid: zxid.0 })
        }
        ToLearner::DigestRequest { zxid } => Kind::DigestRequest(zxid.0),
        ToLearner::DigestVerdict { zxid, verdict } => {
            let verdict = match verdict {
                Verdict::Confirmed => pb::Verdict::Confirmed,
                Verdict::Disputed => pb::Verdict::Disputed,
                Verdict::Diverged => pb::Verdict::Diverged,
            };
            Kind::DigestVerdict(pb::DigestVerdict {
                zxid: zxid.0,
                verdict: verdict.into(),
            })
        }
    }
}

fn new_leader(epoch: u32, it: &Ensemble) -> Kind {
    Kind::NewLeader(pb::NewLeader {
        epoch,
        ensemble: Some(ensemble(it)),
    })
}

const fn ack_epoch(current_epoch: Option<u32>, last_zxid: Zxid) -> Kind {
    Kind::AckEpoch(pb::AckEpoch {
        current_epoch,
        last_zxid: last_zxid.0,
    })
}

fn lineage(lineage: &Lineage, commit_mark: Zxid) -> Kind {
    let start = |it: &EpochStart| pb::EpochStart {
        epoch: it.epoch,
        token: it.token,
        predecessor: it.predecessor.0,
        branch: it.branch.map_or("", Branch::name).to_owned(),
    };
    Kind::Lineage(pb::Lineage {
        epochs: lineage.epochs().iter().map(start).collect(),
        commit_mark: commit_mark.0,
    })
}

fn leader_info(epoch: u32, active: Option<&Ensemble>, proposed: Option<&Ensemble>) -> Kind {
    Kind::LeaderInfo(pb::LeaderInfo {
        epoch,
        active: active.map(ensemble),
        proposed: proposed.map(ensemble),
    })
}

/// Encodes a Zab message.
fn zab(message: Message) -> Kind {
    match message {
        Message::FollowerInfo {
            accepted_epoch,
            config_version,
            observer,
            recovery_status,
            configured,
            kind: _,
            priority,
            is_resuming,
        } => Kind::FollowerInfo(pb::FollowerInfo {
            accepted_epoch,
            config_version,
            observer,
            configured: configured.as_deref().map(ensemble),
            is_recovering: recovery_status != RecoveryStatus::Intact,
            may_have_promised: recovery_status == RecoveryStatus::MayHavePromised,
            priority,
            is_resuming,
        }),
        Message::LeaderInfo {
            epoch,
            active,
            proposed,
            ..
        } => leader_info(epoch, active.as_deref(), proposed.as_deref()),
        Message::AckEpoch {
            current_epoch,
            last_zxid,
        } => ack_epoch(current_epoch, last_zxid),
        Message::Lineage {
            lineage: it,
            commit_mark,
        } => lineage(&it, commit_mark),
        Message::Fetch { after: Zxid(after) } => Kind::Fetch(after),
        Message::Diff { upto: Zxid(upto) } => Kind::Diff(upto),
        Message::Trunc { to: Zxid(to) } => Kind::Trunc(to),
        Message::Snap { zxid: Zxid(zxid) } => Kind::Snap(zxid),
        Message::Proposal(it) => batch(it.into_parts()),
        Message::Ack { zxid: Zxid(zxid) } => Kind::Ack(zxid),
        Message::Commit { zxid: Zxid(zxid) } => Kind::Commit(zxid),
        Message::CommitAndActivate {
            zxid,
            leader,
            reason,
        } => commit_and_activate(zxid, leader, reason),
        Message::Inform(it) => Kind::Inform(proposal(it)),
        Message::InformAndActivate { proposal, leader } => inform_and_activate(proposal, leader),
        Message::NewLeader { epoch, ensemble } => new_leader(epoch, &ensemble),
        Message::Durable { zxid } => Kind::Durable(zxid.0),
        Message::UpToDate => Kind::UpToDate(pb::Empty {}),
        Message::Ping {
            round,
            zxid,
            witnessed,
            timeout_ms,
            lacks_quorum,
        } => Kind::Ping(pb::Ping {
            round,
            lacks_quorum,
            timeout_ms,
            zxid: zxid.0,
            witnessed: witnessed.into_iter().map(witnessed_entry).collect(),
        }),
        Message::Pong { round } => Kind::Pong(round),
    }
}

fn commit_and_activate(zxid: Zxid, leader: ServerId, reason: TransferReason) -> Kind {
    let reason = match reason {
        TransferReason::Reconfiguration => pb::TransferReason::Reconfiguration,
        TransferReason::Requested => pb::TransferReason::Requested,
        TransferReason::Shutdown => pb::TransferReason::Shutdown,
        TransferReason::SlowDisk => pb::TransferReason::SlowDisk,
        TransferReason::Priority => pb::TransferReason::Priority,
    };
    Kind::CommitAndActivate(pb::CommitAndActivate {
        zxid: zxid.0,
        leader: leader.0,
        reason: reason.into(),
    })
}

fn inform_and_activate(it: Proposal, leader: ServerId) -> Kind {
    Kind::InformAndActivate(pb::InformAndActivate {
        proposal: Some(proposal(it)),
        leader: leader.0,
    })
}

/// Encodes one entry of a ping's `witnessed` list: a voter, and a committed zxid that it's known
/// to have had on disk.
const fn witnessed_entry((id, zxid): (ServerId, Zxid)) -> pb::Witnessed {
    pb::Witnessed {
        id: id.0,
        zxid: zxid.0,
    }
}

fn proposal(proposal: Proposal) -> pb::Proposal {
    pb::Proposal {
        zxid: proposal.zxid.0,
        txn: proposal.txn,
        ensemble: proposal.ensemble.as_deref().map(ensemble),
    }
}

fn ensemble(ensemble: &Ensemble) -> pb::Ensemble {
    let (hierarchical, groups, weights) = match &ensemble.voting {
        Voting::Majority => (false, Vec::new(), Vec::new()),
        Voting::Hierarchical { groups, weights } => (
            true,
            groups
                .iter()
                .map(|(id, members)| pb::Group {
                    id: *id,
                    members: members.iter().map(|member| member.0).collect(),
                })
                .collect(),
            weights
                .iter()
                .map(|(id, weight)| pb::Weight {
                    id: id.0,
                    weight: *weight,
                })
                .collect(),
        ),
    };
    pb::Ensemble {
        outdated: ensemble.outdated.fingerprints().to_vec(),
        version: ensemble.version,
        members: ensemble
            .members
            .iter()
            .map(|(id, it)| member(id.0, it))
            .collect(),
        hierarchical,
        groups,
        weights,
    }
}

fn member(id: i64, member: &Member) -> pb::Member {
    let client = |client: &ClientAddress| pb::ClientAddress {
        host: client.host.clone(),
        port: client.port.into(),
    };
    pb::Member {
        id,
        observer: member.role == MemberRole::Observer,
        addresses: member
            .addresses
            .iter()
            .map(|address| pb::Address {
                host: address.host.clone(),
                peer_port: address.peer_port.into(),
                election_port: address.election_port.map(u32::from),
            })
            .collect(),
        client: member.client.as_ref().map(client),
        secure_client: member.secure_client.as_ref().map(client),
    }
}
