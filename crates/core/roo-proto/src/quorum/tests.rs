//! Messages recorded between genuine servers, in `testdata/quorum`: one of each form. `fields` is
//! what another program decoded, `hex` has the bytes.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use std::{eprintln, fs};

use bytes::{BufMut, Bytes, BytesMut};
use serde_json::{Map, Value, json};

use super::auth::{AuthPacket, AuthStatus};
use super::content::*;
use super::election::{
    InitialMessage, InitialVersion, Notification, ServerState, take_notification,
};
use super::packet::{Packet, PacketDecoder, PacketKind};
use super::snapshot_stream::{SIGNATURE, SnapshotScanner};
use crate::jute::Result;
use crate::txn;

/// Twice Java's `jute.maxbuffer`.
const LIMIT: usize = 2 << 20;

#[test]
fn recorded_messages_are_decoded_and_encoded_as_by_apache() {
    let mut count = 0;
    for file in fs::read_dir("testdata/quorum").unwrap() {
        for line in fs::read_to_string(file.unwrap().path()).unwrap().lines() {
            let line: Value = serde_json::from_str(line).unwrap();
            if let Some(hex) = line["hex"].as_str() {
                eprintln!("message {} from {}", line["n"], line["from"]);
                check(&line, &unhex(hex));
                count += 1;
            }
        }
    }
    assert!(count >= 80, "only {count} messages");
}

fn unhex(text: &str) -> Vec<u8> {
    let digit = |byte: u8| (byte as char).to_digit(16).unwrap();
    let pairs = text.as_bytes().as_chunks::<2>().0.iter();
    pairs
        .map(|pair| u8::try_from(digit(pair[0]) << 4 | digit(pair[1])).unwrap())
        .collect()
}

fn hex(value: i64) -> Value {
    json!(format!("0x{value:x}"))
}

fn check(line: &Value, bytes: &[u8]) {
    let (fields, again) = match line["type"].as_str().unwrap() {
        "INITIAL" => initial(&fed(bytes, InitialMessage::take)),
        "NOTIFICATION" => notification(&fed(bytes, take_notification)),
        "AUTH" => auth(&fed(bytes, AuthPacket::take)),
        "SNAPSHOT" => return snapshot(bytes),
        name => {
            let mut decoder = PacketDecoder::new(LIMIT);
            let decoded = fed(bytes, |buffer| decoder.take(buffer));
            assert_eq!(decoded.kind.to_string(), name);
            packet(&decoded, line["from"] == line["dialer"])
        }
    };
    assert_eq!(again, bytes);
    for (name, value) in line["fields"].as_object().unwrap() {
        // `txn` decodes these.
        if !["hdr", "txn", "digest", "op"].contains(&name.as_str()) {
            assert_eq!(&fields[name], value, "{name}");
        }
    }
}

/// Decodes a message that arrives byte by byte, and again together with the next one.
fn fed<T: PartialEq + core::fmt::Debug>(
    bytes: &[u8],
    mut take: impl FnMut(&mut BytesMut) -> Result<Option<T>>,
) -> T {
    let mut buffer = BytesMut::new();
    let (last, front) = bytes.split_last().unwrap();
    for byte in front {
        buffer.put_u8(*byte);
        assert_eq!(take(&mut buffer), Ok(None));
    }
    buffer.put_u8(*last);
    let message = take(&mut buffer).unwrap().unwrap();
    assert!(buffer.is_empty());

    buffer.put(bytes);
    buffer.put(&bytes[..7]);
    assert_eq!(take(&mut buffer).unwrap().as_ref(), Some(&message));
    assert_eq!(buffer, bytes[..7]);
    message
}

fn initial(message: &InitialMessage) -> (Value, Vec<u8>) {
    let addresses: Vec<String> = message
        .addresses
        .iter()
        .map(|(host, port)| format!("{host}:{port}"))
        .collect();
    let fields = json!({
        "protocolVersion": if message.version == InitialVersion::V2 { -65535 } else { -65536 },
        "sid": message.from.0,
        "addr": addresses.join("|"),
    });
    let mut again = Vec::new();
    message.encode(&mut again);
    (fields, again)
}

fn notification(message: &[u8]) -> (Value, Vec<u8>) {
    let decoded = Notification::decode(message).unwrap();
    let fields = json!({
        "state": match decoded.state {
            ServerState::Looking => "LOOKING",
            ServerState::Following => "FOLLOWING",
            ServerState::Leading => "LEADING",
            ServerState::Observing => "OBSERVING",
        },
        "leader": decoded.leader.0,
        "zxid": hex(decoded.zxid.0),
        "electionEpoch": hex(decoded.round),
        "peerEpoch": hex(decoded.peer_epoch),
        "length": message.len(),
        "version": 2,
        "config": decoded.config,
    });
    let mut again = Vec::new();
    decoded.encode_frame(&mut again);
    (fields, again)
}

fn auth(packet: &AuthPacket) -> (Value, Vec<u8>) {
    let fields = json!({
        "status": match packet.status {
            AuthStatus::InProgress => "IN_PROGRESS",
            AuthStatus::Success => "SUCCESS",
            AuthStatus::Error => "ERROR",
        },
        "token": core::str::from_utf8(&packet.token).unwrap(),
    });
    let mut again = Vec::new();
    packet.encode(&mut again);
    assert_eq!(AuthPacket::starts_with_magic(&again), Some(true));
    (fields, again)
}

fn snapshot(bytes: &[u8]) {
    let body = bytes.len() - SIGNATURE.len();
    assert_eq!(&bytes[body..], SIGNATURE);
    for size in [1, 3, 64, usize::MAX] {
        let mut scanner = SnapshotScanner::new(LIMIT);
        let mut stream = bytes.to_vec();
        stream.extend([0, 0, 0, 10]); // The next packet.
        let (mut found, mut at) = (0, 0);
        let next_packet = stream.chunks(size).find_map(|chunk| {
            let scanned = scanner.scan(chunk).unwrap();
            found += scanned.body;
            let next = scanned.next_packet.map(|next| at + next);
            at += chunk.len();
            next
        });
        assert_eq!((found, next_packet), (body, Some(bytes.len())), "{size}");
    }
}

fn packet(packet: &Packet, from_learner: bool) -> (Value, Vec<u8>) {
    let (mut fields, data) = content(packet, from_learner);
    assert_eq!(data, packet.data);
    fields.insert("zxid".into(), hex(packet.zxid.0));
    fields.insert("data".into(), json!(packet.data.as_ref().map(Bytes::len)));
    let ids = packet.authinfo.as_ref().map(|ids| {
        let ids = ids.iter();
        ids.map(|id| json!({"scheme": id.scheme, "id": id.id}))
            .collect::<Vec<_>>()
    });
    fields.insert("authinfo".into(), json!(ids));
    let mut again = Vec::new();
    packet.encode(&mut again);
    (fields.into(), again)
}

/// The decoded data, and the data encoded again.
fn content(packet: &Packet, from_learner: bool) -> (Map<String, Value>, Option<Bytes>) {
    let data = packet.data.as_deref();
    let (fields, again) = match packet.kind {
        PacketKind::FollowerInfo | PacketKind::ObserverInfo => {
            let info = LearnerInfo::decode(data).unwrap().unwrap();
            let fields = json!({ "learnerInfo": {
                "serverid": info.server.0,
                "protocolVersion": hex(info.protocol_version.into()),
                "configVersion": hex(info.config_version),
            }});
            (fields, info.encode())
        }
        PacketKind::LeaderInfo => {
            let version = decode_protocol_version(data).unwrap();
            assert_eq!(version, PROTOCOL_VERSION);
            let fields = json!({ "protocolVersion": hex(version.into()) });
            (fields, encode_protocol_version(version))
        }
        PacketKind::AckEpoch => {
            let epoch = decode_current_epoch(data).unwrap();
            let fields = json!({ "currentEpoch": epoch.map_or(-1, i64::from) });
            (fields, encode_current_epoch(epoch))
        }
        PacketKind::Request => {
            let request = LearnerRequest::decode(packet.data.as_ref()).unwrap();
            let fields = json!({
                "session": hex(request.session.0),
                "cxid": request.cxid,
                "body": request.body.len(),
            });
            (fields, request.encode())
        }
        PacketKind::Ping if !from_learner => return (Map::new(), None),
        PacketKind::Ping => touched(data),
        PacketKind::Revalidate if from_learner => revalidate(data),
        PacketKind::Revalidate => revalidated(data),
        PacketKind::CommitAndActivate | PacketKind::InformAndActivate => {
            let (leader, record) = decode_activation(packet.data.as_ref()).unwrap();
            if packet.kind == PacketKind::InformAndActivate {
                assert_eq!(txn::decode_record(&record).unwrap().0.zxid, packet.zxid);
            }
            let fields = json!({ "designatedLeader": leader.0 });
            (fields, encode_activation(leader, &record))
        }
        PacketKind::NewLeader => {
            let config = decode_config(data).unwrap().into_owned();
            (json!({ "config": config }), config.into())
        }
        PacketKind::Proposal | PacketKind::Inform => {
            let record = packet.data.clone().unwrap();
            assert_eq!(txn::decode_record(&record).unwrap().0.zxid, packet.zxid);
            (json!({}), record)
        }
        PacketKind::Ack
        | PacketKind::Commit
        | PacketKind::Sync
        | PacketKind::UpToDate
        | PacketKind::Diff
        | PacketKind::Trunc
        | PacketKind::Snap => return (Map::new(), None),
        PacketKind::Unknown(code) => panic!("unknown kind {code}"),
    };
    let Value::Object(fields) = fields else {
        panic!("no object");
    };
    (fields, Some(again))
}

fn touched(data: Option<&[u8]>) -> (Value, Bytes) {
    let touched = decode_touched(data).unwrap();
    let sessions = touched.iter();
    let sessions = sessions.map(|(id, ms)| json!({ "session": hex(id.0), "timeout": ms }));
    let fields = json!({ "touched": sessions.collect::<Vec<_>>() });
    (fields, encode_touched(&touched))
}

fn revalidate(data: Option<&[u8]>) -> (Value, Bytes) {
    let request = Revalidate::decode(data).unwrap();
    let fields = json!({ "session": hex(request.session.0), "timeout": request.timeout_ms });
    (fields, request.encode())
}

fn revalidated(data: Option<&[u8]>) -> (Value, Bytes) {
    let reply = RevalidateReply::decode(data).unwrap();
    let fields = json!({ "session": hex(reply.session.0), "valid": reply.valid });
    (fields, reply.encode())
}
