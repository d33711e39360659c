//! Encodes and decodes the `data` field of Apache ZooKeeper's quorum [packets](super::packet). Its
//! format depends on the packet's kind, which each comment below names in capitals.
//!
//! Like Java's servers, the decoders ignore bytes after the fields that they know.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::ids::{ServerId, SessionId};
use crate::jute::{self, DecodeError, Reader, Result};

/// The version of the protocol since Apache 3.4, in FOLLOWERINFO, OBSERVERINFO and LEADERINFO.
pub const PROTOCOL_VERSION: i32 = 0x10000;

fn required(data: Option<&[u8]>) -> Result<Reader<'_>> {
    data.map(Reader::new).ok_or(DecodeError::Null)
}

/// FOLLOWERINFO and OBSERVERINFO: who the learner is. Java: `LearnerInfo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LearnerInfo {
    /// The learner.
    pub server: ServerId,
    /// The learner's version of the protocol. Below [`PROTOCOL_VERSION`], it expects neither
    /// LEADERINFO nor data in NEWLEADER.
    pub protocol_version: i32,
    /// The version of the learner's active ensemble; 0 if the learner doesn't know. The
    /// leader must refuse learners with a later version than its own.
    pub config_version: i64,
}

impl LearnerInfo {
    /// Decodes the data. Learners before Apache 3.5 omit the last field or two, and those before
    /// 3.3 send null: `None`.
    pub fn decode(data: Option<&[u8]>) -> Result<Option<Self>> {
        let Some(data) = data else {
            return Ok(None);
        };
        let mut r = Reader::new(data);
        Ok(Some(Self {
            server: ServerId(r.i64()?),
            protocol_version: r.i32().unwrap_or(1),
            config_version: r.i64().unwrap_or(0),
        }))
    }

    /// Encodes the data.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(20);
        jute::put_i64(&mut out, self.server.0);
        jute::put_i32(&mut out, self.protocol_version);
        jute::put_i64(&mut out, self.config_version);
        out.into()
    }
}

/// LEADERINFO: decodes the leader's version of the protocol.
pub fn decode_protocol_version(data: Option<&[u8]>) -> Result<i32> {
    required(data)?.i32()
}

/// LEADERINFO: encodes a version of the protocol, usually [`PROTOCOL_VERSION`].
#[must_use]
pub fn encode_protocol_version(version: i32) -> Bytes {
    Bytes::copy_from_slice(&version.to_be_bytes())
}

/// ACKEPOCH: decodes the learner's current epoch. `None` if the learner had accepted the leader's
/// epoch before, so that this acknowledgement doesn't count.
pub fn decode_current_epoch(data: Option<&[u8]>) -> Result<Option<u32>> {
    let epoch = required(data)?.i32()?;
    Ok((epoch != -1).then_some(epoch as u32))
}

/// ACKEPOCH: encodes the learner's current epoch.
#[must_use]
pub fn encode_current_epoch(epoch: Option<u32>) -> Bytes {
    Bytes::copy_from_slice(&epoch.unwrap_or(u32::MAX).to_be_bytes())
}

/// REQUEST: a client's request that a learner forwards to the leader. The client's identities are
/// in the packet's `authinfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LearnerRequest {
    /// The client's session.
    pub session: SessionId,
    /// The client's number for the request; 0 in a request to create a session.
    pub cxid: i32,
    /// The operation; see [`op_code`](crate::op_code).
    pub op: i32,
    /// The request without its header. To create a session: the negotiated timeout (i32, in ms).
    pub body: Bytes,
}

impl LearnerRequest {
    /// Decodes the data; the body shares its memory.
    pub fn decode(data: Option<&Bytes>) -> Result<Self> {
        let data = data.ok_or(DecodeError::Null)?;
        let mut r = Reader::new(data);
        Ok(Self {
            session: SessionId(r.i64()?),
            cxid: r.i32()?,
            op: r.i32()?,
            body: data.slice_ref(r.remaining()),
        })
    }

    /// Encodes the data.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(16 + self.body.len());
        jute::put_i64(&mut out, self.session.0);
        jute::put_i32(&mut out, self.cxid);
        jute::put_i32(&mut out, self.op);
        out.extend_from_slice(&self.body);
        out.into()
    }
}

/// REVALIDATE from a learner: a client wants to continue its session there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revalidate {
    /// The session, whose password the learner has checked.
    pub session: SessionId,
    /// The timeout negotiated with the client, in ms.
    pub timeout_ms: i32,
}

impl Revalidate {
    /// Decodes the data.
    pub fn decode(data: Option<&[u8]>) -> Result<Self> {
        let mut r = required(data)?;
        Ok(Self {
            session: SessionId(r.i64()?),
            timeout_ms: r.i32()?,
        })
    }

    /// Encodes the data.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode_touched(&[(self.session, self.timeout_ms)])
    }
}

/// REVALIDATE from the leader: the answer to [`Revalidate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevalidateReply {
    /// The session.
    pub session: SessionId,
    /// Whether the session is alive. If so, the learner now owns it.
    pub valid: bool,
}

impl RevalidateReply {
    /// Decodes the data.
    pub fn decode(data: Option<&[u8]>) -> Result<Self> {
        let mut r = required(data)?;
        Ok(Self {
            session: SessionId(r.i64()?),
            valid: r.bool()?,
        })
    }

    /// Encodes the data.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(9);
        jute::put_i64(&mut out, self.session.0);
        jute::put_bool(&mut out, self.valid);
        out.into()
    }
}

/// The size in bytes of one entry in a learner's PING: a session id and its timeout.
const TOUCHED_SESSION_SIZE: usize = 12;

/// PING from a learner: decodes the sessions whose clients have sent something since the last ping,
/// with their timeouts in ms. The leader's pings have no data.
///
/// # Errors
/// If the data is null, or its size isn't a multiple of 12. Java closes the link then.
pub fn decode_touched(data: Option<&[u8]>) -> Result<Vec<(SessionId, i32)>> {
    let mut r = required(data)?;
    let mut sessions = Vec::with_capacity(r.remaining().len() / TOUCHED_SESSION_SIZE);
    while !r.remaining().is_empty() {
        sessions.push((SessionId(r.i64()?), r.i32()?));
    }
    Ok(sessions)
}

/// PING from a learner: encodes the sessions that were active since the last ping, with their
/// timeouts in ms. If there are none, the data is empty but not null.
#[must_use]
pub fn encode_touched(sessions: &[(SessionId, i32)]) -> Bytes {
    let mut out = Vec::with_capacity(TOUCHED_SESSION_SIZE * sessions.len());
    for (session, timeout_ms) in sessions {
        jute::put_i64(&mut out, session.0);
        jute::put_i32(&mut out, *timeout_ms);
    }
    out.into()
}

/// COMMITANDACTIVATE and INFORMANDACTIVATE: decodes the leader after the reconfiguration, and the
/// record, which is empty in COMMITANDACTIVATE and otherwise shares the data's memory.
pub fn decode_activation(data: Option<&Bytes>) -> Result<(ServerId, Bytes)> {
    let data = data.ok_or(DecodeError::Null)?;
    let mut r = Reader::new(data);
    let leader = ServerId(r.i64()?);
    Ok((leader, data.slice_ref(r.remaining())))
}

/// COMMITANDACTIVATE and INFORMANDACTIVATE: encodes the leader after the reconfiguration, and the
/// record, which must be empty in COMMITANDACTIVATE.
#[must_use]
pub fn encode_activation(leader: ServerId, record: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(8 + record.len());
    jute::put_i64(&mut out, leader.0);
    out.extend_from_slice(record);
    out.into()
}

/// NEWLEADER: decodes the leader's newest ensemble, in the format of
/// [`Ensemble::parse`](crate::ensemble::Ensemble::parse). `None` if the leader sends none; like
/// Java, this treats one byte of data as none. There is no encoder, because the data is just the
/// text.
#[must_use]
pub fn decode_config(data: Option<&[u8]>) -> Option<Cow<'_, str>> {
    data.filter(|data| data.len() > 1).map(jute::decode_utf8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_learners_send_less_about_themselves() {
        let mut info = LearnerInfo {
            server: ServerId(3),
            protocol_version: PROTOCOL_VERSION,
            config_version: 5,
        };
        let bytes = info.encode();
        assert_eq!(LearnerInfo::decode(Some(&bytes)), Ok(Some(info)));
        info.config_version = 0;
        assert_eq!(LearnerInfo::decode(Some(&bytes[..12])), Ok(Some(info)));
        info.protocol_version = 1;
        assert_eq!(LearnerInfo::decode(Some(&bytes[..8])), Ok(Some(info)));
        assert_eq!(LearnerInfo::decode(None), Ok(None));
        assert!(LearnerInfo::decode(Some(&bytes[..7])).is_err());
    }

    #[test]
    fn the_answer_to_a_ping_has_whole_entries() {
        let sessions = [(SessionId(1), 2), (SessionId(3), 4)];
        let bytes = encode_touched(&sessions);
        assert_eq!(decode_touched(Some(&bytes)).unwrap(), sessions);
        assert!(decode_touched(Some(&bytes[..13])).is_err());
        assert!(decode_touched(None).is_err());
    }

    #[test]
    fn a_new_leader_without_ensemble_is_accepted() {
        assert_eq!(decode_config(None), None);
        assert_eq!(decode_config(Some(&[0])), None);
    }
}
