//! The messages on the election port. Java: `QuorumCnxManager`, `FastLeaderElection`.
//!
//! Two servers share one connection, which the server with the larger id has opened. It begins with
//! [`InitialMessage`]; then both sides send notifications.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Buf, Bytes, BytesMut};

use crate::ensemble::is_wildcard;
use crate::frame::{self, FrameStatus, LENGTH_SIZE};
use crate::ids::{ServerId, Zxid};
use crate::jute::{self, DecodeError, Reader, Result};

/// Maximum size of a notification in bytes, without its length. Java closes the connection if it's
/// exceeded (`PACKETMAXSIZE`).
pub const MAX_NOTIFICATION: usize = 512 * 1024;

/// Maximum size of the addresses in [`InitialMessage`] in bytes. Java: `maxBuffer`.
pub const MAX_ADDRESSES_SIZE: usize = 2048;

/// The placeholder id that old observers without an id send in their [`InitialMessage`]. Java:
/// `QuorumPeer.OBSERVER_ID`.
pub const ANONYMOUS: ServerId = ServerId(i64::MAX);

const VERSION_1: i64 = -65536;
const VERSION_2: i64 = -65535;

/// The version of an [`InitialMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialVersion {
    /// Only the id, without addresses; before Apache 3.5.
    IdOnly,
    /// With an address; since 3.5.
    V1,
    /// With one or several addresses; since 3.6, and only if `multiAddress.enabled` is set.
    V2,
}

/// The first message on an election connection, sent by the server that has opened it. Java:
/// `InitialMessage`.
///
/// Java's servers close the connection if the addresses arrive in several pieces, so write the
/// whole message at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMessage {
    /// The sender.
    pub from: ServerId,
    /// The message's version.
    pub version: InitialVersion,
    /// The sender's election addresses: hosts as configured, IPv6 addresses without brackets, and
    /// ports. Empty if and only if the version is [`InitialVersion::IdOnly`].
    pub addresses: Vec<(String, u16)>,
    /// Whether the sender is a RooKeeper server. RooKeeper identifies itself by writing each port
    /// with a leading zero, which Java's servers accept but never write.
    pub is_rookeeper: bool,
}

impl InitialMessage {
    /// Removes the message from the front of `buffer`; returns `None` if it's incomplete.
    ///
    /// Any eight bytes whose first bit is 0 decode as an [`InitialVersion::IdOnly`] message, so
    /// this doesn't reject a TLS or HTTP/2 connection.
    ///
    /// # Errors
    /// If the version is unknown, or the addresses are too long or malformed. Java closes the
    /// connection then.
    pub fn take(buffer: &mut BytesMut) -> Result<Option<Self>> {
        super::take(buffer, MAX_ADDRESSES_SIZE, Self::decode)
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self> {
        let version = match r.i64()? {
            VERSION_1 => InitialVersion::V1,
            VERSION_2 => InitialVersion::V2,
            id if id >= 0 => {
                return Ok(Self {
                    from: ServerId(id),
                    version: InitialVersion::IdOnly,
                    addresses: Vec::new(),
                    is_rookeeper: false,
                });
            }
            _ => return Err(DecodeError::Invalid("the version of an initial message")),
        };
        let from = ServerId(r.i64()?);
        let text = core::str::from_utf8(r.buffer()?.ok_or(DecodeError::Null)?);
        let text = text.map_err(|_| DecodeError::Invalid("an election address"))?;
        let addresses = parse_addresses(text);
        Ok(Self {
            from,
            version,
            addresses: addresses.ok_or(DecodeError::Invalid("an election address"))?,
            is_rookeeper: text.split('|').all(has_marked_port),
        })
    }

    /// Encodes the message. Leaves out the last addresses if they need more than
    /// [`MAX_ADDRESSES_SIZE`] bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let version = match self.version {
            InitialVersion::IdOnly => return jute::put_i64(out, self.from.0),
            InitialVersion::V1 => VERSION_1,
            InitialVersion::V2 => VERSION_2,
        };
        jute::put_i64(out, version);
        jute::put_i64(out, self.from.0);
        let mut text = String::new();
        for (host, port) in &self.addresses {
            let separator = if text.is_empty() { "" } else { "|" };
            let mark = if self.is_rookeeper { "0" } else { "" };
            let address = if host.contains(':') {
                format!("{separator}[{host}]:{mark}{port}")
            } else {
                format!("{separator}{host}:{mark}{port}")
            };
            if text.len() + address.len() > MAX_ADDRESSES_SIZE {
                break;
            }
            text.push_str(&address);
        }
        jute::put_buffer(out, Some(text.as_bytes()));
    }

    /// The addresses at which the sender may be reached: all but wildcard addresses, such as
    /// `0.0.0.0`.
    pub fn usable_addresses(&self) -> impl Iterator<Item = &(String, u16)> {
        self.addresses.iter().filter(|(host, _)| !is_wildcard(host))
    }
}

fn parse_addresses(text: &str) -> Option<Vec<(String, u16)>> {
    text.split('|').map(parse_address).collect()
}

/// Whether a RooKeeper server wrote this address.
fn has_marked_port(address: &str) -> bool {
    let port = address.rsplit(':').next().unwrap_or_default();
    port.len() > 1 && port.starts_with('0')
}

/// Parses `host:port` or `[IPv6]:port`.
fn parse_address(text: &str) -> Option<(String, u16)> {
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => rest.split_once("]:")?,
        None => text.split_once(':')?,
    };
    // Rust accepts a sign before a number, but it isn't part of a port.
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
    if host.is_empty() || host.contains(['[', ']']) || !is_port {
        return None;
    }
    Some((host.into(), port.parse().ok()?))
}

/// What a server is doing. Java: `QuorumPeer.ServerState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerState {
    /// The server is looking for a leader. Observers always send this state.
    Looking,
    /// The server is a follower.
    Following,
    /// The server is the leader.
    Leading,
    /// The server is an observer.
    Observing,
}

/// An election message. Java: `FastLeaderElection.Notification`.
///
/// Servers without a vote, such as observers, send `i64::MIN` as leader, and some of them also as
/// zxid and epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// The sender's state.
    pub state: ServerState,
    /// The proposed leader, or the result of the sender's last election.
    pub leader: ServerId,
    /// The last zxid that the proposed leader had at that election.
    pub zxid: Zxid,
    /// The round of the election. Java: `electionEpoch`, the logical clock.
    pub round: i64,
    /// The proposed leader's current epoch.
    pub peer_epoch: i64,
    /// The sender's active ensemble, in the format of
    /// [`Ensemble::parse`](crate::ensemble::Ensemble::parse). `None` from servers before Apache
    /// 3.5.
    pub config: Option<String>,
}

impl Notification {
    /// Decodes a message without its length.
    ///
    /// # Errors
    /// If the message is malformed. Java ignores it then, and keeps the connection.
    pub fn decode(message: &[u8]) -> Result<Self> {
        let mut r = Reader::new(message);
        let state = match r.i32()? {
            0 => ServerState::Looking,
            1 => ServerState::Following,
            2 => ServerState::Leading,
            3 => ServerState::Observing,
            _ => return Err(DecodeError::Invalid("a server's state")),
        };
        let leader = ServerId(r.i64()?);
        let zxid = Zxid(r.i64()?);
        let round = r.i64()?;
        // Java recognises the old formats by their sizes: 28 bytes has no epoch, and 40 bytes has
        // no configuration, whatever its version field says.
        let peer_epoch = match message.len() {
            28 => zxid.0 >> 32,
            _ => r.i64()?,
        };
        let version = match message.len() {
            28 | 40 => 0,
            _ => r.i32()?,
        };
        let config = if version > 1 {
            Some(jute::decode_utf8(r.buffer()?.ok_or(DecodeError::Null)?).into_owned())
        } else {
            None
        };
        Ok(Self {
            state,
            leader,
            zxid,
            round,
            peer_epoch,
            config,
        })
    }

    /// Encodes the message with its length: in the format of Apache 3.5 and later, or in that of
    /// 3.4 if there is no `config`.
    pub fn encode_frame(&self, out: &mut Vec<u8>) {
        let mark = frame::begin(out);
        let state = match self.state {
            ServerState::Looking => 0,
            ServerState::Following => 1,
            ServerState::Leading => 2,
            ServerState::Observing => 3,
        };
        jute::put_i32(out, state);
        jute::put_i64(out, self.leader.0);
        jute::put_i64(out, self.zxid.0);
        jute::put_i64(out, self.round);
        jute::put_i64(out, self.peer_epoch);
        jute::put_i32(out, if self.config.is_some() { 2 } else { 1 });
        if let Some(config) = &self.config {
            jute::put_buffer(out, Some(config.as_bytes()));
        }
        frame::end(out, mark);
    }
}

/// Removes a notification from the front of `buffer` and returns it without its length, for
/// [`Notification::decode`]; returns `None` if it's incomplete.
///
/// # Errors
/// If the length isn't between 1 and [`MAX_NOTIFICATION`]. Java closes the connection then.
pub fn take_notification(buffer: &mut BytesMut) -> Result<Option<Bytes>> {
    let length = match frame::front(buffer, MAX_NOTIFICATION) {
        FrameStatus::Packet([]) => return Err(DecodeError::UnreasonableLength(0)),
        FrameStatus::Packet(message) => message.len(),
        FrameStatus::Incomplete { .. } => return Ok(None),
        FrameStatus::BadLength(length) => return Err(DecodeError::UnreasonableLength(length)),
    };
    buffer.advance(LENGTH_SIZE);
    Ok(Some(buffer.split_to(length).freeze()))
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn taken(bytes: &[u8]) -> Result<Option<InitialMessage>> {
        InitialMessage::take(&mut BytesMut::from(bytes))
    }

    /// An initial message of version 1 with this text instead of an address.
    fn with_addresses(text: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        jute::put_i64(&mut bytes, VERSION_1);
        jute::put_i64(&mut bytes, 3);
        jute::put_buffer(&mut bytes, Some(text.as_bytes()));
        bytes
    }

    #[test]
    fn old_servers_send_only_their_id() {
        let initial = taken(&[0, 0, 0, 0, 0, 0, 0, 5]).unwrap().unwrap();
        assert_eq!(initial.version, InitialVersion::IdOnly);
        assert_eq!((initial.from, initial.addresses), (ServerId(5), vec![]));
    }

    #[test]
    fn ipv6_addresses_are_in_brackets() {
        let initial = InitialMessage {
            from: ServerId(3),
            version: InitialVersion::V2,
            addresses: vec![
                ("::1".into(), 3888),
                ("zk3".into(), 1),
                ("0.0.0.0".into(), 2),
            ],
            is_rookeeper: false,
        };
        let mut bytes = Vec::new();
        initial.encode(&mut bytes);
        assert_eq!(&bytes[20..], b"[::1]:3888|zk3:1|0.0.0.0:2");
        assert_eq!(taken(&bytes), Ok(Some(initial.clone())));
        let usable: Vec<_> = initial.usable_addresses().cloned().collect();
        assert_eq!(usable, initial.addresses[..2]);
    }

    #[test]
    fn servers_of_rookeeper_recognize_each_other() {
        for (host, text) in [("zk3", "zk3:03888"), ("::1", "[::1]:03888")] {
            let initial = InitialMessage {
                from: ServerId(3),
                version: InitialVersion::V1,
                addresses: vec![(host.into(), 3888)],
                is_rookeeper: true,
            };
            let mut bytes = Vec::new();
            initial.encode(&mut bytes);
            assert_eq!(&bytes[20..], text.as_bytes());
            assert_eq!(taken(&bytes), Ok(Some(initial)));
        }
        assert!(
            !taken(&with_addresses("zk3:0"))
                .unwrap()
                .unwrap()
                .is_rookeeper
        );
    }

    #[test]
    fn invalid_initial_messages_are_refused() {
        for text in [
            "",
            "|",
            "zk3",
            "zk3:",
            ":1",
            "zk3:+1",
            "zk3:65536",
            "a:1|",
            "::1:3888",
            "[::1]3888",
            "[[a]:1",
            "[::1",
        ] {
            assert!(taken(&with_addresses(text)).is_err(), "{text}");
        }
        let long = with_addresses(&format!("{}:1", "a".repeat(MAX_ADDRESSES_SIZE)));
        assert!(taken(&long[..20]).is_err());
        let mut version_3 = with_addresses("a:1");
        version_3[7] = 2;
        assert!(taken(&version_3[..8]).is_err());
    }

    #[test]
    fn addresses_beyond_the_limit_are_left_out() {
        let host: String = "a".repeat(253);
        let mut initial = InitialMessage {
            from: ServerId(3),
            version: InitialVersion::V2,
            addresses: vec![(host, 3888); 32],
            is_rookeeper: false,
        };
        let mut bytes = Vec::new();
        initial.encode(&mut bytes);
        initial.addresses.truncate(MAX_ADDRESSES_SIZE / 259);
        assert_eq!(taken(&bytes), Ok(Some(initial)));
    }

    /// A message of this many bytes, without its length.
    fn notification(size: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        jute::put_i32(&mut bytes, 2);
        jute::put_i64(&mut bytes, 3);
        jute::put_i64(&mut bytes, Zxid::new(4, 5).0);
        jute::put_i64(&mut bytes, 6);
        jute::put_i64(&mut bytes, 7);
        jute::put_i32(&mut bytes, 2);
        jute::put_buffer(&mut bytes, Some(b"version=0"));
        bytes.truncate(size);
        bytes
    }

    #[test]
    fn notifications_of_all_versions_are_understood() {
        for (size, peer_epoch, config) in [(28, 4, None), (40, 7, None), (53, 7, Some("version=0"))]
        {
            let decoded = Notification::decode(&notification(size)).unwrap();
            assert_eq!((decoded.leader, decoded.round), (ServerId(3), 6));
            assert_eq!(decoded.peer_epoch, peer_epoch, "{size}");
            assert_eq!(decoded.config.as_deref(), config, "{size}");
            let mut again = Vec::new();
            decoded.encode_frame(&mut again);
            assert_eq!(Notification::decode(&again[4..]), Ok(decoded));
        }
        for size in [0, 27, 29, 36, 41, 44, 52] {
            assert!(Notification::decode(&notification(size)).is_err(), "{size}");
        }
    }

    #[test]
    fn notifications_with_invalid_lengths_are_refused() {
        for length in [-1, 0, 524_289] {
            let mut buffer = BytesMut::from(&i32::to_be_bytes(length)[..]);
            let refused = Err(DecodeError::UnreasonableLength(length));
            assert_eq!(take_notification(&mut buffer), refused);
        }
        let mut buffer = BytesMut::from(&i32::to_be_bytes(524_288)[..]);
        assert_eq!(take_notification(&mut buffer), Ok(None));
    }
}
