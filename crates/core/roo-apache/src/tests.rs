use std::sync::Arc;
use std::vec;
use std::vec::Vec;

use bytes::{Bytes, BytesMut};
use roo_proto::acl::Id;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, SessionId, Zxid};
use roo_proto::op_code;
use roo_proto::quorum::packet::PacketKind;
use roo_proto::recovery::WitnessedZxids;
use roo_replica::peer_message::{
    ForwardedRequest, PeerMessage, SnapshotPart, ToLeader, ToLearner, proposal_of,
};
use roo_zab::{Message, PeerKind, RecoveryStatus};

use crate::{LeaderTranslator, LearnerTranslator, TranslationError, Translator, encode_packet};

const LIMIT: usize = 1 << 20;

fn ensemble() -> Arc<Ensemble> {
    let text = "server.1=a:2888:3888:participant;a:2181\nserver.2=b:2888:3888:participant;b:2181\n\
                version=0";
    Arc::new(Ensemble::parse(text).unwrap())
}

/// A learner's and its leader's translators, as if each talked to an Apache server.
struct Pair {
    learner: LearnerTranslator,
    leader: LeaderTranslator,
}

impl Pair {
    fn new() -> Self {
        Self::of_link(7 << 8)
    }

    fn of_link(random: u64) -> Self {
        Self {
            learner: LearnerTranslator::new(ServerId(1), random, ensemble(), LIMIT),
            leader: LeaderTranslator::new(LIMIT),
        }
    }

    /// Sends a message to the leader, byte by byte.
    fn tell_leader(&mut self, message: PeerMessage) -> Vec<PeerMessage> {
        transfer(message, &mut self.learner, &mut self.leader)
    }

    /// Sends a message to the learner, byte by byte.
    fn tell_learner(&mut self, message: PeerMessage) -> Vec<PeerMessage> {
        transfer(message, &mut self.leader, &mut self.learner)
    }

    /// Sends messages that must arrive unchanged.
    fn keeps(&mut self, messages: impl IntoIterator<Item = Message>) {
        for message in messages {
            let sent = PeerMessage::Zab(message);
            assert_eq!(self.tell_learner(sent.clone()), [sent]);
        }
    }
}

fn transfer(
    message: PeerMessage,
    from: &mut impl Translator,
    to: &mut impl Translator,
) -> Vec<PeerMessage> {
    let mut bytes = Vec::new();
    from.send(message, &mut bytes).unwrap();
    let mut received = BytesMut::new();
    let mut messages = Vec::new();
    for byte in bytes {
        received.extend_from_slice(&[byte]);
        messages.extend(to.receive(&mut received).unwrap());
    }
    assert!(received.is_empty());
    messages
}

/// A record of a client's request.
fn record(zxid: Zxid, session: SessionId, cxid: i32) -> Bytes {
    let mut record = session.0.to_be_bytes().to_vec();
    record.extend(cxid.to_be_bytes());
    record.extend(zxid.0.to_be_bytes());
    record.extend(0_i64.to_be_bytes());
    record.extend((-1_i32).to_be_bytes());
    record.extend((-112_i32).to_be_bytes());
    record.into()
}

fn propose(zxid: Zxid) -> Message {
    Message::Proposal(proposal_of(zxid, record(zxid, SessionId(7), 1)).into())
}

#[test]
fn a_learner_synchronises() {
    let mut pair = Pair::new();
    let info = Message::FollowerInfo {
        accepted_epoch: 1,
        config_version: -1,
        observer: false,
        recovery_status: RecoveryStatus::MayHavePromised,
        kind: PeerKind::Apache,
        priority: 1,
        is_resuming: false,
        configured: Some(ensemble()),
    };
    let heard = Message::FollowerInfo {
        accepted_epoch: 1,
        config_version: 0,
        observer: false,
        recovery_status: RecoveryStatus::Intact,
        kind: PeerKind::Apache,
        priority: 1,
        is_resuming: false,
        configured: None,
    };
    assert_eq!(
        pair.tell_leader(PeerMessage::Zab(info)),
        [PeerMessage::Zab(heard)]
    );
    let last = Zxid::new(1, 4);
    let promise = PeerMessage::Zab(Message::AckEpoch {
        current_epoch: None,
        last_zxid: last,
    });
    assert_eq!(pair.tell_leader(promise.clone()), [promise]);
    let next = Zxid::new(1, 5);
    pair.keeps([
        Message::LeaderInfo {
            epoch: 2,
            active: None,
            proposed: None,
            kind: PeerKind::Apache,
        },
        Message::Diff { upto: next },
        propose(next),
        Message::Commit { zxid: next },
        Message::NewLeader {
            epoch: 2,
            ensemble: ensemble(),
        },
        Message::UpToDate,
    ]);
    let adopted = PeerMessage::Zab(Message::Ack {
        zxid: Zxid::new(2, 0),
    });
    assert_eq!(pair.tell_leader(adopted.clone()), [adopted]);
}

#[test]
fn each_proposal_is_acknowledged() {
    let mut pair = Pair::new();
    let zxids = [1, 2, 3].map(|counter| Zxid::new(2, counter));
    pair.keeps([Message::NewLeader {
        epoch: 2,
        ensemble: ensemble(),
    }]);
    let adopted = PeerMessage::Zab(Message::Ack {
        zxid: Zxid::new(2, 0),
    });
    assert_eq!(pair.tell_leader(adopted.clone()), [adopted]);
    pair.keeps(zxids.map(propose));
    // The first proposal can be committed before this server has acknowledged it.
    pair.keeps([Message::Commit { zxid: zxids[0] }]);
    let all = PeerMessage::Zab(Message::Ack { zxid: zxids[2] });
    let each = zxids.map(|zxid| PeerMessage::Zab(Message::Ack { zxid }));
    assert_eq!(pair.tell_leader(all.clone()), each);
    assert_eq!(pair.tell_leader(all), [], "once");
}

#[test]
fn the_epoch_is_acknowledged_before_proposals() {
    let mut leader = LeaderTranslator::new(LIMIT);
    let mut acknowledge = |zxid| {
        let mut bytes = Vec::new();
        encode_packet(PacketKind::Ack, zxid, None, &mut bytes);
        leader.receive(&mut BytesMut::from(&bytes[..])).unwrap()
    };
    let ack = |zxid| PeerMessage::Zab(Message::Ack { zxid });
    let (epoch, first, second) = (Zxid::new(2, 0), Zxid::new(1, 8), Zxid::new(1, 9));
    assert_eq!(acknowledge(first), []);
    assert_eq!(acknowledge(second), []);
    assert_eq!(acknowledge(epoch), [ack(epoch), ack(second)]);
    assert_eq!(acknowledge(epoch), [ack(epoch)]);
    let third = Zxid::new(2, 1);
    assert_eq!(acknowledge(third), [ack(third)]);
}

#[test]
fn a_snapshot_ends_with_its_checksum() {
    let mut pair = Pair::new();
    let zxid = Zxid::new(1, 9);
    pair.keeps([Message::Snap { zxid }]);
    // No sessions, no ACLs, and only the end of the nodes.
    let body = b"\0\0\0\0\0\0\0\0\0\0\0\x01/";
    let slice = SnapshotPart::Slice(Bytes::from_static(body));
    let slices = pair.tell_learner(PeerMessage::Snapshot(slice));
    let arrived: Vec<u8> = slices
        .iter()
        .flat_map(|part| {
            let PeerMessage::Snapshot(SnapshotPart::Slice(bytes)) = part else {
                panic!("{part:?}");
            };
            bytes.to_vec()
        })
        .collect();
    assert_eq!(arrived, body);
    let end = PeerMessage::Snapshot(SnapshotPart::End {
        length: body.len() as u64,
        crc32: crc32fast::hash(body),
        digest: None,
    });
    assert_eq!(pair.tell_learner(end.clone()), [end]);
    pair.keeps([Message::UpToDate]);
}

#[test]
fn only_pings_after_the_synchronisation_are_answered() {
    let mut pair = Pair::new();
    let zxid = Zxid::new(2, 0);
    let ping = |round| {
        PeerMessage::Zab(Message::Ping {
            round,
            zxid,
            witnessed: WitnessedZxids::new(),
            timeout_ms: None,
            lacks_quorum: false,
        })
    };
    // The leader's third ping is the first that counts.
    assert_eq!(pair.tell_learner(ping(1)).len(), 1);
    assert_eq!(pair.tell_learner(ping(2)).len(), 1);
    pair.keeps([Message::UpToDate]);
    let heard = pair.tell_learner(ping(3));
    let [PeerMessage::Zab(Message::Ping { round, .. })] = heard[..] else {
        panic!("{heard:?}");
    };
    let touched = PeerMessage::ToLeader(ToLeader::Touched {
        sessions: vec![(SessionId(7), 4000)],
    });
    assert_eq!(pair.tell_leader(touched.clone()), [], "until the answer");
    let pong = PeerMessage::Zab(Message::Pong { round });
    let answer = PeerMessage::Zab(Message::Pong { round: 3 });
    assert_eq!(pair.tell_leader(pong), [touched, answer]);
}

#[test]
fn requests_keep_their_identities() {
    let mut pair = Pair::new();
    let request = |ids: &[Id]| {
        PeerMessage::ToLeader(ToLeader::Request(ForwardedRequest {
            session: SessionId(7),
            is_global: false,
            cxid: 3,
            op: op_code::DELETE,
            body: Bytes::from_static(b"\0\0\0\x02/a\0\0\0\0"),
            ids: ids.into(),
        }))
    };
    for request in [request(&[]), request(&[Id::new("ip", "127.0.0.1")])] {
        assert_eq!(pair.tell_leader(request.clone()), [request]);
    }
    let sync = PeerMessage::ToLeader(ToLeader::Sync);
    assert_eq!(pair.tell_leader(sync.clone()), [sync]);
    let done = PeerMessage::ToLearner(ToLearner::SyncDone);
    assert_eq!(pair.tell_learner(done.clone()), [done]);
}

#[test]
fn a_commit_waits_for_the_answer_to_an_earlier_sync() {
    let mut pair = Pair::new();
    let session = SessionId(7);
    let write = |cxid| {
        PeerMessage::ToLeader(ToLeader::Request(ForwardedRequest {
            session,
            is_global: false,
            cxid,
            op: op_code::DELETE,
            body: Bytes::from_static(b"\0\0\0\x02/a\0\0\0\0"),
            ids: [].into(),
        }))
    };
    for request in [write(1), PeerMessage::ToLeader(ToLeader::Sync), write(3)] {
        assert_eq!(pair.tell_leader(request.clone()), [request]);
    }
    let zxids = [1, 2, 3, 4].map(|counter| Zxid::new(2, counter));
    let origins = [
        (session, 1),
        (SessionId(8), 1),
        (session, 3),
        (SessionId(8), 2),
    ];
    for (zxid, (session, cxid)) in zxids.into_iter().zip(origins) {
        let proposal = proposal_of(zxid, record(zxid, session, cxid));
        pair.keeps([Message::Proposal(proposal.into())]);
    }
    let commit = |zxid| PeerMessage::Zab(Message::Commit { zxid });
    pair.keeps([zxids[0], zxids[1]].map(|zxid| Message::Commit { zxid }));
    assert_eq!(pair.tell_learner(commit(zxids[2])), []);
    assert_eq!(
        pair.tell_learner(commit(zxids[3])),
        [],
        "commits stay in order"
    );
    let done = PeerMessage::ToLearner(ToLearner::SyncDone);
    assert_eq!(
        pair.tell_learner(done.clone()),
        [done, commit(zxids[2]), commit(zxids[3])]
    );
}

#[test]
fn a_moved_session_begins_after_the_last_proposal() {
    let mut pair = Pair::new();
    let last = Zxid::new(2, 1);
    pair.keeps([propose(last)]);
    let answer = |after| {
        PeerMessage::ToLearner(ToLearner::Revalidated {
            session: SessionId(7),
            valid: true,
            after,
            notified_upto: None,
        })
    };
    assert_eq!(pair.tell_learner(answer(Zxid::ZERO)), [answer(last)]);
}

#[test]
fn a_refused_write_returns_the_read_index() {
    let mut pair = Pair::new();
    let asked = pair.tell_leader(PeerMessage::ToLeader(ToLeader::ReadIndex { id: 5 }));
    let [PeerMessage::ToLeader(ToLeader::Request(request))] = &asked[..] else {
        panic!("{asked:?}");
    };
    let (other, own) = (Zxid::new(2, 1), Zxid::new(2, 2));
    let refusal = proposal_of(own, record(own, request.session, request.cxid));
    pair.keeps([
        propose(other),
        Message::Proposal(refusal.into()),
        Message::Commit { zxid: other },
    ]);
    let commit = PeerMessage::Zab(Message::Commit { zxid: own });
    let answer = PeerMessage::ToLearner(ToLearner::ReadIndexed { id: 5, zxid: own });
    assert_eq!(pair.tell_learner(commit.clone()), [commit, answer]);
}

#[test]
fn a_refusal_answers_no_request_of_a_later_link() {
    let [mut earlier, mut later] = [1 << 8, 2 << 8].map(Pair::of_link);
    let ask = || PeerMessage::ToLeader(ToLeader::ReadIndex { id: 1 });
    let asked = earlier.tell_leader(ask());
    let [PeerMessage::ToLeader(ToLeader::Request(request))] = &asked[..] else {
        panic!("{asked:?}");
    };
    later.tell_leader(ask());
    let zxid = Zxid::new(2, 1);
    let refusal = proposal_of(zxid, record(zxid, request.session, request.cxid));
    later.keeps([Message::Proposal(refusal.into()), Message::Commit { zxid }]);
}

#[test]
fn each_side_accepts_only_the_other_sides_packets() {
    let mut pair = Pair::new();
    let mut bytes = Vec::new();
    let up_to_date = PeerMessage::Zab(Message::UpToDate);
    pair.leader.send(up_to_date, &mut bytes).unwrap();
    let received = pair.leader.receive(&mut BytesMut::from(&bytes[..]));
    let unexpected = TranslationError::Unexpected(PacketKind::UpToDate);
    assert_eq!(received, Err(unexpected));
    // Apache's servers can't transfer the leadership, so their link closes.
    let transfer = PeerMessage::Zab(Message::CommitAndActivate {
        zxid: Zxid::ZERO,
        leader: ServerId(2),
        reason: roo_zab::message::TransferReason::Requested,
    });
    let sent = pair.leader.send(transfer, &mut bytes);
    assert_eq!(sent, Err(TranslationError::Untranslatable));
}

#[test]
fn a_batch_becomes_single_proposals() {
    let (zxids, mut batch) = (
        [Zxid::new(2, 1), Zxid::new(2, 2)],
        roo_zab::batch::BatchBuilder::default(),
    );
    for zxid in zxids {
        batch.push(zxid, None, |out| out.extend(record(zxid, SessionId(7), 1)));
    }
    let message = PeerMessage::Zab(Message::Proposal(batch.finish().unwrap()));
    assert_eq!(
        Pair::new().tell_learner(message),
        zxids.map(|it| PeerMessage::Zab(propose(it)))
    );
}
