//! The packets between a learner and its leader, on the quorum port. Java: `QuorumPacket`.
//!
//! [`content`](super::content) has the formats of their data.

use alloc::vec::Vec;
use core::fmt;

use bytes::{Bytes, BytesMut};

use crate::acl::Id;
use crate::ids::Zxid;
use crate::jute::{self, DecodeError, Reader, Result};

/// Defines [`PacketKind`] with Java's numbers and names.
macro_rules! kinds {
    ($($(#[doc = $doc:literal])+ $kind:ident = $code:literal, $name:literal;)+) => {
        /// What a packet is for. Java: the constants in `Leader`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum PacketKind {
            $($(#[doc = $doc])+ $kind,)+
            /// A number without a meaning. Java's servers log such packets and ignore them.
            Unknown(i32),
        }

        impl PacketKind {
            /// The kind with this number.
            #[must_use]
            pub const fn from_code(code: i32) -> Self {
                match code {
                    $($code => Self::$kind,)+
                    _ => Self::Unknown(code),
                }
            }

            /// The kind's number.
            #[must_use]
            pub const fn code(self) -> i32 {
                match self {
                    $(Self::$kind => $code,)+
                    Self::Unknown(code) => code,
                }
            }
        }

        /// Writes Java's name.
        impl fmt::Display for PacketKind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$kind => f.write_str($name),)+
                    Self::Unknown(code) => write!(f, "UNKNOWN{code}"),
                }
            }
        }
    };
}

kinds! {
    /// REQUEST, from learners: a client's request, as
    /// [`LearnerRequest`](super::content::LearnerRequest). The zxid is -1. The only packet with
    /// `authinfo`.
    Request = 1, "REQUEST";
    /// PROPOSAL, to followers: a record that the follower must log and acknowledge, with its zxid.
    Proposal = 2, "PROPOSAL";
    /// ACK, from followers: the record with this zxid is durable. With the zxid of NEWLEADER, it
    /// acknowledges the leader's whole history.
    Ack = 3, "ACK";
    /// COMMIT, to followers: the proposal with this zxid is committed.
    Commit = 4, "COMMIT";
    /// PING, to learners: the last proposed zxid. The learner answers with the same zxid, and with
    /// its clients' sessions ([`decode_touched`](super::content::decode_touched)).
    Ping = 5, "PING";
    /// REVALIDATE, from learners: [`Revalidate`](super::content::Revalidate). The leader answers
    /// with [`RevalidateReply`](super::content::RevalidateReply). The zxid is -1.
    Revalidate = 6, "REVALIDATE";
    /// SYNC, to learners: the learner's oldest `sync` is done. The zxid is 0.
    Sync = 7, "SYNC";
    /// INFORM, to observers: a committed record with its zxid.
    Inform = 8, "INFORM";
    /// COMMITANDACTIVATE, to followers: the reconfiguration with this zxid is committed. The data
    /// names the next leader ([`decode_activation`](super::content::decode_activation)).
    CommitAndActivate = 9, "COMMITANDACTIVATE";
    /// NEWLEADER, to learners: the learner now has the leader's history. The data is the leader's
    /// newest ensemble ([`decode_config`](super::content::decode_config)); the zxid is the first of
    /// the epoch.
    NewLeader = 10, "NEWLEADER";
    /// FOLLOWERINFO, the first packet from a follower: its accepted epoch as a zxid, and
    /// [`LearnerInfo`](super::content::LearnerInfo).
    FollowerInfo = 11, "FOLLOWERINFO";
    /// UPTODATE, to learners: a quorum has the leader's history, so the learner may serve clients.
    /// The zxid is -1.
    UpToDate = 12, "UPTODATE";
    /// DIFF, to learners: the records that the learner lacks follow, up to this zxid.
    Diff = 13, "DIFF";
    /// TRUNC, to learners: the learner must remove the records after this zxid.
    Trunc = 14, "TRUNC";
    /// SNAP, to learners: a [snapshot](super::snapshot_stream) of the state at this zxid follows.
    Snap = 15, "SNAP";
    /// OBSERVERINFO: like FOLLOWERINFO, from an observer.
    ObserverInfo = 16, "OBSERVERINFO";
    /// LEADERINFO, the leader's answer to FOLLOWERINFO and OBSERVERINFO: its epoch as a zxid, and
    /// the protocol's version
    /// ([`decode_protocol_version`](super::content::decode_protocol_version)).
    LeaderInfo = 17, "LEADERINFO";
    /// ACKEPOCH, from learners: the learner's last zxid and its current epoch
    /// ([`decode_current_epoch`](super::content::decode_current_epoch)).
    AckEpoch = 18, "ACKEPOCH";
    /// INFORMANDACTIVATE, to observers: like COMMITANDACTIVATE, followed by the record.
    InformAndActivate = 19, "INFORMANDACTIVATE";
}

/// A packet between a learner and its leader. Java: `QuorumPacket`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// What the packet is for.
    pub kind: PacketKind,
    /// A zxid, whose meaning depends on `kind`.
    pub zxid: Zxid,
    /// The content, in a format that depends on the kind.
    pub data: Option<Bytes>,
    /// The identities of the client whose request this is; in all other packets, `None`.
    pub authinfo: Option<Vec<Id>>,
}

impl Packet {
    /// A packet without `authinfo`.
    #[must_use]
    pub const fn new(kind: PacketKind, zxid: Zxid, data: Option<Bytes>) -> Self {
        Self {
            kind,
            zxid,
            data,
            authinfo: None,
        }
    }

    /// Encodes the packet.
    pub fn encode(&self, out: &mut Vec<u8>) {
        jute::put_i32(out, self.kind.code());
        jute::put_i64(out, self.zxid.0);
        jute::put_buffer(out, self.data.as_deref());
        let Some(ids) = &self.authinfo else {
            return jute::put_i32(out, -1);
        };
        jute::put_count(out, ids.len());
        for id in ids {
            id.encode(out);
        }
    }

    /// Decodes the only packet in `bytes`.
    fn decode(bytes: &Bytes) -> Result<Self> {
        let mut r = Reader::new(bytes);
        let kind = PacketKind::from_code(r.i32()?);
        let zxid = Zxid(r.i64()?);
        let data = r.buffer()?.map(|data| bytes.slice_ref(data));
        let count = r.count(MIN_ID_SIZE)?;
        let authinfo = count.map(|count| {
            (0..count)
                .map(|_| Id::decode(&mut r))
                .collect::<Result<_>>()
        });
        Ok(Self {
            kind,
            zxid,
            data,
            authinfo: authinfo.transpose()?,
        })
    }
}

/// The offset of the data's length prefix in a packet, after the kind and the zxid.
const DATA_LENGTH_OFFSET: usize = 12;

/// The size of a length or count.
const LENGTH_SIZE: usize = 4;

/// The size of an identity whose strings are empty.
const MIN_ID_SIZE: usize = 2 * LENGTH_SIZE;

/// Splits a stream into packets. A packet has no overall length prefix, so its end is found from
/// the lengths of its fields. The decoder keeps its progress between calls, and reads each length
/// only once, even if the packet arrives in many fragments.
#[derive(Clone, Debug)]
pub struct PacketDecoder {
    limit: usize,
    /// The offset of the next length prefix in the buffer.
    offset: usize,
    next: NextField,
}

/// The field that the next length prefix belongs to.
#[derive(Clone, Copy, Debug)]
enum NextField {
    Data,
    Authinfo,
    /// Strings of `authinfo`: how many are left, and how many bytes they may have together.
    Strings {
        count: usize,
        budget: usize,
    },
}

impl PacketDecoder {
    /// Creates a decoder that rejects packets with more than `limit` bytes of data, or more than
    /// `limit` bytes of `authinfo`.
    ///
    /// By default, Java's servers accept 2 MiB (twice `jute.maxbuffer`).
    #[must_use]
    pub const fn new(limit: usize) -> Self {
        Self {
            limit,
            offset: DATA_LENGTH_OFFSET,
            next: NextField::Data,
        }
    }

    /// How many bytes the buffer must contain before the next packet can be complete. Useful to
    /// reserve memory; it never exceeds the limits by more than a few bytes.
    #[must_use]
    pub const fn needed(&self) -> usize {
        match self.next {
            // A length for the data, and another one for `authinfo`.
            NextField::Data => self.offset + 2 * LENGTH_SIZE,
            NextField::Authinfo => self.offset + LENGTH_SIZE,
            NextField::Strings { count, .. } => self.offset + count * LENGTH_SIZE,
        }
    }

    /// Removes the first packet from `buffer`; returns `None` if it's incomplete. Between two
    /// calls, the buffer may only grow at its end.
    ///
    /// The packet's data isn't copied, and keeps the buffer's memory allocated.
    ///
    /// # Errors
    /// If a length is negative or exceeds the limit. The stream can't be decoded any further then.
    pub fn take(&mut self, buffer: &mut BytesMut) -> Result<Option<Packet>> {
        while buffer.len() >= self.needed() {
            if let NextField::Strings { count: 0, .. } = self.next {
                let packet = buffer.split_to(self.offset).freeze();
                *self = Self::new(self.limit);
                return Packet::decode(&packet).map(Some);
            }
            self.examine_length(buffer)?;
        }
        Ok(None)
    }

    /// Reads the next length prefix, and skips past its field.
    fn examine_length(&mut self, bytes: &[u8]) -> Result<()> {
        let value = Reader::new(bytes.get(self.offset..).unwrap_or_default()).i32()?;
        let unreasonable = DecodeError::UnreasonableLength(value);
        // -1 means null.
        let length = usize::try_from(value.max(0)).map_err(|_| unreasonable)?;
        if value < -1 {
            return Err(unreasonable);
        }
        self.offset += LENGTH_SIZE;
        self.next = match self.next {
            NextField::Data if length <= self.limit => {
                self.offset += length;
                NextField::Authinfo
            }
            NextField::Authinfo if length <= self.limit / MIN_ID_SIZE => NextField::Strings {
                count: 2 * length,
                budget: self.limit - MIN_ID_SIZE * length,
            },
            NextField::Strings { count, budget } if length <= budget => {
                self.offset += length;
                NextField::Strings {
                    count: count - 1,
                    budget: budget - length,
                }
            }
            NextField::Data | NextField::Authinfo | NextField::Strings { .. } => {
                return Err(unreasonable);
            }
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    const REQUEST: [u8; 12] = [0, 0, 0, 1, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF];

    /// Decodes a REQUEST whose type and zxid are followed by these numbers.
    fn request(limit: usize, numbers: &[i32]) -> Result<Option<Packet>> {
        let mut buffer = BytesMut::from(&REQUEST[..]);
        for number in numbers {
            buffer.extend_from_slice(&number.to_be_bytes());
        }
        PacketDecoder::new(limit).take(&mut buffer)
    }

    #[test]
    fn lengths_are_checked_before_the_bytes_arrive() {
        let cases: [(&[i32], i32); 6] = [
            (&[-2, 0], -2),
            (&[101, 0], 101),
            (&[-1, -2], -2),
            (&[-1, 13], 13),
            (&[-1, 1, 93, 0], 93),
            (&[-1, 1, 0, -2], -2),
        ];
        for (numbers, bad) in cases {
            let refused = Err(DecodeError::UnreasonableLength(bad));
            assert_eq!(request(100, numbers), refused, "{numbers:?}");
        }
        for numbers in [&[100, 0][..], &[-1, 12], &[-1, 1, 92, 0]] {
            assert_eq!(request(100, numbers), Ok(None), "{numbers:?}");
        }
    }

    #[test]
    fn null_and_empty_differ() {
        let mut packet = Packet::new(PacketKind::Request, Zxid(-1), None);
        assert_eq!(request(100, &[-1, -1]), Ok(Some(packet.clone())));
        packet.data = Some(Bytes::new());
        packet.authinfo = Some(vec![]);
        assert_eq!(request(100, &[0, 0]), Ok(Some(packet.clone())));
        packet.authinfo = Some(vec![Id::new("", "")]);
        assert_eq!(request(100, &[0, 1, 0, -1]), Ok(Some(packet)));
    }

    #[test]
    fn data_is_shared_with_the_buffer() {
        let packet = Packet::new(
            PacketKind::Unknown(77),
            Zxid(1),
            Some(vec![9; 1 << 20].into()),
        );
        let mut bytes = Vec::new();
        packet.encode(&mut bytes);
        let mut buffer = BytesMut::with_capacity(bytes.len());
        let mut decoder = PacketDecoder::new(1 << 20);
        buffer.extend_from_slice(&bytes[..1000]);
        assert_eq!(decoder.take(&mut buffer), Ok(None));
        assert_eq!(decoder.needed(), bytes.len());
        buffer.extend_from_slice(&bytes[1000..]);
        let start = buffer.as_ptr();
        let decoded = decoder.take(&mut buffer).unwrap().unwrap();
        assert_eq!(decoded, packet);
        assert_eq!(decoded.data.unwrap().as_ptr(), start.wrapping_add(16));
    }
}
