//! Tests of the frames: encoding, decoding and errors.

use std::io::ErrorKind;
use std::sync::Arc;

use proptest::prelude::{Strategy, any, proptest};
use prost::Message as _;
use roo_proto::ensemble::{ClientAddress, Ensemble, Member, MemberRole, PeerAddress, Voting};
use roo_proto::ids::{ServerId, SessionId, Time, Zxid};
use roo_replica::peer_message::{ForwardedRequest, PeerMessage, ToLeader, ToLearner};
use roo_zab::instances::Standing;
use roo_zab::message::{PeerState, Report, Suspicion, Vote};
use roo_zab::{Notification, Proposal};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::sync::CancellationToken;

use super::generated::frame::Kind;
use super::handshake::{Hello, MAJOR, Presence, UNPROVEN};
use super::read_limit::ReadLimit;
use super::{decode, dial, encode, generated};
use crate::events::RefusalReason;
use crate::stream::Purpose;
use crate::tests::{ensemble, looking};
use crate::transport::instances::Instance;
use crate::transport::{LocalServer, message_size};

/// Encodes messages and decodes them again.
fn round_trip(messages: Vec<PeerMessage>) -> Result<Vec<PeerMessage>, decode::ProtocolError> {
    match encode::packets(messages).kind {
        Some(Kind::Packets(packets)) => decode::packets(packets),
        other => panic!("{other:?}"),
    }
}

fn notification_round_trip(it: &Notification) -> Result<Notification, decode::ProtocolError> {
    match encode::notification(it).kind {
        Some(Kind::Notification(wire)) => decode::notification(wire),
        other => panic!("{other:?}"),
    }
}

const INSTANCE: Instance = Instance {
    number: 7,
    seed: [0; 16],
};

#[test]
fn a_broken_connection_is_explained_without_rust_code() {
    let broken = std::io::Error::new(ErrorKind::BrokenPipe, "broken pipe");
    let mut status = tonic::Status::from_error(Box::new(broken));
    assert_eq!(dial::error_chain(&status), "broken pipe");
    status = tonic::Status::unavailable("");
    assert!(!dial::error_chain(&status).contains("code:"));
}

#[test]
fn another_major_version_is_reported_on_both_sides() {
    for (major, here, there) in [
        (MAJOR + 1, RefusalReason::TooNew, RefusalReason::TooOld),
        (MAJOR - 1, RefusalReason::TooOld, RefusalReason::TooNew),
    ] {
        let local = LocalServer {
            id: ServerId(1),
            identity: None,
            cluster_id: None,
            client_ports: crate::ClientPortNumbers::default(),
            ensemble: ensemble(&[(1, 1), (2, 2)]),
            instance: INSTANCE,
            own_member: None,
        };
        let theirs = Hello {
            major,
            ..LocalServer {
                id: ServerId(2),
                ..local.clone()
            }
            .hello(ServerId(1), Purpose::Follow)
        };
        assert_eq!(local.check(&theirs), Err(here));
        let frame = encode::refusal(here, &local.hello(ServerId(2), Purpose::Follow));
        let Some(Kind::Refusal(refusal)) = frame.kind else {
            panic!("{frame:?}");
        };
        assert_eq!(decode::refusal(&refusal), there);
    }
}

#[tokio::test]
async fn unidentified_peers_are_read_up_to_a_limit() {
    let (mut peer, stream) = tokio::io::duplex(1 << 20);
    peer.write_all(&[7; 10_000]).await.unwrap();
    let known = CancellationToken::new();
    let mut stream = ReadLimit::new(stream, 5_000, known.clone());
    let mut bytes = vec![0; 10_000];
    stream.read_exact(&mut bytes[..5_000]).await.unwrap();
    let (rest, ()) = tokio::join!(stream.read_exact(&mut bytes[5_000..]), async {
        tokio::task::yield_now().await;
        known.cancel();
    });
    rest.unwrap();
    assert_eq!(bytes, [7; 10_000]);
}

fn any_ensemble() -> impl Strategy<Value = Ensemble> {
    let member = (
        "[a-z]{1,5}",
        1..u16::MAX,
        any::<bool>(),
        any::<(bool, bool, bool)>(),
    )
        .prop_map(
            |(host, port, has_election_port, (is_voter, has_client, has_tls))| Member {
                addresses: vec![PeerAddress {
                    host: host.clone(),
                    peer_port: port,
                    election_port: has_election_port.then_some(port + 1),
                }],
                role: if is_voter {
                    MemberRole::Voter
                } else {
                    MemberRole::Observer
                },
                secure_client: has_tls.then(|| ClientAddress {
                    host: host.clone(),
                    port: port + 1,
                }),
                client: has_client.then_some(ClientAddress { host, port }),
            },
        );
    let members = proptest::collection::btree_map(any::<i64>().prop_map(ServerId), member, 1..5);
    (any::<i64>(), members, 1..u64::from(u32::MAX), any::<bool>()).prop_map(
        |(version, mut members, weight, hierarchical)| {
            if let Some(mut first) = members.first_entry() {
                first.get_mut().role = MemberRole::Voter;
            }
            let voters = members
                .iter()
                .filter(|(_, member)| member.role == MemberRole::Voter);
            let voters: Vec<_> = voters.map(|(id, _)| *id).collect();
            let groups = voters.iter().map(|id| (id.0, [*id].into())).collect();
            let weights = voters.iter().map(|id| (*id, weight)).collect();
            let voting = if hierarchical {
                Voting::Hierarchical { groups, weights }
            } else {
                Voting::Majority
            };
            Ensemble {
                version,
                members,
                voting,
                ..Ensemble::default()
            }
        },
    )
}

#[test]
fn requests_in_a_row_share_a_packet_only_if_their_identities_and_kinds_of_session_are_equal() {
    let request = |(cxid, user)| {
        PeerMessage::ToLeader(ToLeader::Request(ForwardedRequest {
            session: SessionId(7),
            is_global: cxid > 0,
            cxid,
            op: 5,
            body: vec![1; 3].into(),
            ids: [roo_proto::acl::Id::new("sasl", user)].into(),
        }))
    };
    let mut sent = Vec::from_iter((0..).zip(["a", "a", "a", "b", "b"]).map(request));
    sent.insert(4, PeerMessage::ToLearner(ToLearner::SyncDone));
    assert!(
        matches!(encode::packets(sent.clone()).kind, Some(Kind::Packets(it)) if it.packets.len() == 5)
    );
    assert_eq!(round_trip(sent.clone()), Ok(sent));
    assert!(round_trip(vec![request((1, "a")); 5000]).is_err());
}

proptest! {
    #[test]
    fn ensembles_round_trip_and_their_size_is_not_underestimated(
        ensemble in any_ensemble(),
        numbers in any::<(i64, i64, u64, u32)>(),
        txn in proptest::collection::vec(any::<u8>(), 0..50),
    ) {
        let ensemble = Arc::new(ensemble);
        let (zxid, leader, round, peer_epoch) = numbers;
        let (round, peer_epoch) = (round >> 1, peer_epoch >> 1);
        let notification = Notification {
            vote: Vote { peer_epoch, zxid: Zxid(zxid), leader: ServerId(leader) },
            state: PeerState::Observing,
            ensemble: Arc::clone(&ensemble),
            ..looking(round)
        };
        let frame = encode::notification(&notification);
        assert!(frame.encoded_len() <= message_size::of_notification(&notification));
        assert_eq!(notification_round_trip(&notification), Ok(notification));

        let proposal = Proposal {
            zxid: Zxid(zxid),
            txn: txn.into(),
            ensemble: Some(ensemble),
        };
        let leader = ServerId(leader);
        let message = PeerMessage::Zab(roo_zab::Message::InformAndActivate { proposal, leader });
        let frame = encode::packets(vec![message.clone()]);
        assert!(frame.encoded_len() <= message_size::of(&message));
        assert_eq!(round_trip(vec![message.clone()]), Ok(vec![message]));
    }

    #[test]
    fn the_size_of_touched_sessions_is_not_underestimated(
        sessions in proptest::collection::vec(any::<(i64, i32)>(), 0..50),
    ) {
        let sessions = sessions.into_iter().map(|(id, ms)| (SessionId(id), ms)).collect();
        let message = PeerMessage::ToLeader(ToLeader::Touched { sessions });
        assert!(encode::packets(vec![message.clone()]).encoded_len() <= message_size::of(&message));
    }

    #[test]
    fn arbitrary_bytes_are_decoded_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(frame) = generated::Frame::decode(bytes.as_slice()) {
            match frame.kind {
                Some(Kind::Hello(hello)) => drop(decode::hello(&hello)),
                Some(Kind::Refusal(refusal)) => drop(decode::refusal(&refusal)),
                Some(Kind::Close(close)) => drop(decode::sanitize_text(&close.why)),
                Some(Kind::Notification(it)) => drop(decode::notification(it)),
                Some(Kind::Packets(packets)) => drop(decode::packets(packets)),
                Some(Kind::Challenge(challenge)) => drop(decode::nonce(&challenge.nonce)),
                Some(Kind::Proof(proof)) => drop(decode::proof(&proof)),
                Some(Kind::Login(_) | Kind::Question(_) | Kind::Answer(_)) | None => {}
            }
        }
    }
}

#[test]
fn ensembles_that_cannot_be_written_to_a_file_are_refused_in_every_message() {
    let sound = ensemble(&[(1, 1)]);
    let notification = |ensemble, round, peer_epoch| {
        let mut notification = looking(round);
        notification.ensemble = Arc::new(ensemble);
        notification.vote.peer_epoch = peer_epoch;
        notification_round_trip(&notification)
    };
    assert!(notification(sound.clone(), 1, 1).is_ok());
    assert!(notification(sound.clone(), u64::MAX, 1).is_err());
    assert!(notification(sound, 1, u32::MAX).is_err());
    let empty = Ensemble::default();
    let error = notification(empty.clone(), 1, 1).unwrap_err().to_string();
    assert!(error.contains("at least one participant"), "{error}");
    let (empty, leader) = (Arc::new(empty), ServerId(1));
    let proposal = Proposal {
        zxid: Zxid(1),
        txn: Vec::new().into(),
        ensemble: Some(Arc::clone(&empty)),
    };
    for message in [
        roo_zab::Message::NewLeader {
            epoch: 1,
            ensemble: empty,
        },
        roo_zab::Message::Proposal(proposal.clone().into()),
        roo_zab::Message::Inform(proposal.clone()),
        roo_zab::Message::InformAndActivate { proposal, leader },
    ] {
        assert!(round_trip(vec![PeerMessage::Zab(message)]).is_err());
    }
}

#[test]
fn invalid_messages_are_refused_with_a_reason() {
    let no_kind = generated::Packets {
        packets: vec![generated::Packet { kind: None }],
    };
    let error = decode::packets(no_kind).unwrap_err();
    assert!(error.to_string().contains("newer"), "{error}");
    let no_timeouts = generated::Touched {
        sessions: vec![1],
        timeouts_ms: Vec::new(),
    };
    let packets = generated::Packets {
        packets: vec![generated::Packet {
            kind: Some(generated::packet::Kind::Touched(no_timeouts)),
        }],
    };
    assert_eq!(
        decode::packets(packets).unwrap_err().to_string(),
        "1 sessions with 0 timeouts"
    );
}

/// The frames that contain no packets, as version 0.6.0 sent them.
fn control_frames(ensemble: Ensemble) -> Vec<generated::Frame> {
    let local = LocalServer {
        id: ServerId(1),
        identity: Some(3),
        cluster_id: None,
        client_ports: crate::ClientPortNumbers {
            plain: Some(2181),
            secure: Some(2281),
        },
        ensemble,
        instance: INSTANCE,
        own_member: None,
    };
    let hello = |purpose| Hello {
        minor: 0,
        software: "RooKeeper 0.6.0".into(),
        link: roo_zab::message::LinkId(4),
        nonce: Some([5; 32]),
        proof: vec![vec![6]],
        login: Some("token".into()),
        members_with_secret: vec![ServerId(2)],
        ..local.hello(ServerId(2), purpose)
    };
    vec![
        encode::hello(&hello(Purpose::Election)),
        encode::hello(&hello(Purpose::Follow)),
        encode::hello(&hello(Purpose::Heartbeats)),
        encode::refusal(RefusalReason::IdInUse, &hello(Purpose::Query)),
        encode::login("token".into()),
        encode::challenge([5; 32]),
        encode::proof(vec![vec![6]]),
        encode::close("why".into()),
        encode::query("query".into()),
        encode::response("response".into()),
        encode::notification(&looking(5)),
    ]
}

/// Decodes a file with a frame in each line, and returns its control frames and its messages. Never
/// change these files: later versions must understand their bytes.
fn recorded_frames(file: &str) -> (Vec<generated::Frame>, Vec<PeerMessage>) {
    let (mut frames, mut messages) = (Vec::new(), Vec::new());
    for line in file.lines() {
        let frame = generated::Frame::decode(&*hex::decode(line).unwrap()).unwrap();
        match frame.kind {
            Some(Kind::Packets(it)) => messages.extend(decode::packets(it).unwrap()),
            _ => frames.push(frame),
        }
    }
    (frames, messages)
}

#[test]
fn frames_of_version_0_7_0_keep_their_meaning() {
    let Some(Kind::Hello(first)) = control_frames(ensemble(&[(1, 1), (2, 2)])).remove(0).kind
    else {
        panic!("the first frame is a Hello");
    };
    let old = decode::hello(&first).unwrap();
    let caller = Hello {
        key: Some([8; 32]),
        is_probe: true,
        ..old.clone()
    };
    let acceptor = |standing| Hello {
        presence: Some(Presence {
            key_hash: 9,
            standing,
            is_intact: standing == Standing::Starting,
            knows_other: standing == Standing::Looking,
            is_twin: standing == Standing::Serving,
        }),
        ..old.clone()
    };
    let expected = [
        encode::hello(&caller),
        encode::refusal(RefusalReason::IdInUse, &acceptor(Standing::Waiting)),
        encode::hello(&acceptor(Standing::Starting)),
        encode::hello(&acceptor(Standing::Looking)),
        encode::hello(&acceptor(Standing::Serving)),
        encode::close(UNPROVEN.into()),
    ];
    let (frames, _) = recorded_frames(include_str!("../../testdata/frames-0.7.0.txt"));
    assert_eq!(frames, expected);
}

#[test]
fn frames_of_version_0_6_0_keep_their_meaning() {
    let report = Report {
        position: roo_proto::recovery::Position::default(),
        reaches_receiver: true,
        is_cut_off: false,
        is_forced: false,
        suspicion: Some(Suspicion {
            epoch: 3,
            since: Time(4),
            confirms: Some(Time(5)),
        }),
        failed_epoch: 2,
    };
    let notification = Notification {
        report: Some(report),
        ..looking(5)
    };
    let ping = PeerMessage::Zab(roo_zab::Message::Ping {
        round: 9,
        zxid: Zxid::new(7, 8),
        witnessed: std::iter::empty().collect(),
        timeout_ms: None,
        lacks_quorum: true,
    });
    let request = PeerMessage::ToLeader(ToLeader::Request(ForwardedRequest {
        session: SessionId(7),
        is_global: true,
        cxid: 1,
        op: 5,
        body: vec![1; 3].into(),
        ids: [].into(),
    }));
    let (frames, messages) = recorded_frames(include_str!("../../testdata/frames-0.6.0.txt"));
    let members = ensemble(&[(1, 1), (2, 2)]);
    let mut expected = control_frames(members.clone());
    expected.push(encode::notification(&notification));
    assert_eq!(frames, expected);
    let mut expected = crate::tests::conformance::every_kind(members);
    expected.extend([ping, request]);
    assert_eq!(messages, expected);
}
