//! One direction of a connection: its packets, in order, from the sender's queue to the receiver.

use std::collections::VecDeque;

use roo_proto::recovery::ClusterId;
use roo_replica::peer_message::{PeerMessage, SnapshotPart, ToLeader};
use roo_zab::Message;

/// Simulated records are tiny, so each of their bytes counts as this many on the wire.
pub const SCALE: usize = 256;
/// The same for snapshots and Apache's packets.
const BULK_SCALE: usize = 16;
const HEADER_BYTES: usize = 32;

/// A link between RooKeeper servers has both connections; one with Apache's packets only has the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    Data,
    Heartbeats,
}

/// Names the stream to the end `side` of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamId {
    pub link: usize,
    pub side: usize,
    pub connection: Connection,
}

impl StreamId {
    /// The streams of data and of heartbeats to one end.
    pub fn both(link: usize, side: usize) -> [Self; 2] {
        [Connection::Data, Connection::Heartbeats].map(|connection| Self {
            link,
            side,
            connection,
        })
    }

    /// The other direction of the same connection.
    pub const fn reverse(self) -> Self {
        Self {
            side: 1 - self.side,
            ..self
        }
    }
}

/// What travels in a stream.
#[derive(Clone, Debug)]
pub enum Packet {
    /// The other side has accepted, and had this cluster id.
    Opened(Option<ClusterId>),
    Data(PeerMessage),
    /// Bytes of Apache's packets.
    Apache(Vec<u8>),
    /// The connection has ended.
    Closed,
}

impl Packet {
    fn bytes(&self) -> usize {
        HEADER_BYTES
            + match self {
                Self::Data(PeerMessage::Zab(message)) => record_bytes(message),
                Self::Data(PeerMessage::ToLeader(ToLeader::Request(it))) => it.body.len() * SCALE,
                Self::Data(PeerMessage::Snapshot(SnapshotPart::Slice(it))) => it.len() * BULK_SCALE,
                Self::Apache(bytes) => bytes.len() * BULK_SCALE,
                _ => 0,
            }
    }
}

fn record_bytes(message: &Message) -> usize {
    SCALE
        * match message {
            Message::Proposal(batch) => batch.bytes(),
            Message::Inform(proposal) | Message::InformAndActivate { proposal, .. } => {
                proposal.txn.len()
            }
            _ => 0,
        }
}

/// A packet that hasn't arrived completely.
#[derive(Clone, Debug)]
pub struct InFlight {
    packet: Packet,
    /// Nothing more of it arrives before this time.
    at: u64,
    /// The size of the part that arrives at `at`.
    part_bytes: usize,
    /// The size of the later parts.
    remaining_bytes: usize,
}

impl InFlight {
    /// A packet that begins to arrive at `at`, unless earlier ones hold it up.
    pub fn new(at: u64, packet: Packet) -> Self {
        Self {
            remaining_bytes: packet.bytes(),
            packet,
            at,
            part_bytes: 0,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Stream {
    pub queue: VecDeque<InFlight>,
    /// The size of the packets in `queue`.
    pub bytes: usize,
    /// What `bytes` was when the sender last found room.
    pub bytes_at_grant: usize,
    /// The size of the largest packet so far.
    pub largest_bytes: usize,
    /// Whether the sender wants to know when the queue is short.
    pub awaits_space: bool,
    /// Whether new packets are lost because earlier ones were.
    pub is_lossy: bool,
    /// Nothing arrives before this time.
    pub stalled_until: u64,
    /// How many of the receiver's probes in a row have found the stream silent.
    pub idle_probes: u64,
}

impl Stream {
    pub fn push(&mut self, packet: InFlight) {
        self.bytes += packet.remaining_bytes;
        self.largest_bytes = self.largest_bytes.max(packet.remaining_bytes);
        self.queue.push_back(packet);
    }

    /// When [`Self::advance`] is due.
    pub fn next_at(&self) -> Option<u64> {
        Some(self.queue.front()?.at.max(self.stalled_until))
    }

    /// Returns how many bytes have arrived, and their packet if it's complete; `None` if nothing is
    /// due. With a bandwidth, in bytes per millisecond, a part takes at most `step_ms`.
    pub fn advance(
        &mut self,
        now: u64,
        bandwidth: Option<usize>,
        step_ms: u64,
    ) -> Option<(usize, Option<Packet>)> {
        self.next_at().filter(|at| *at <= now)?;
        self.idle_probes = 0;
        let first = self.queue.front_mut()?;
        let arrived = first.part_bytes;
        if let Some(bandwidth) = bandwidth.filter(|_| first.remaining_bytes > 0) {
            first.part_bytes = first
                .remaining_bytes
                .min(bandwidth * usize::try_from(step_ms).ok()?);
            first.remaining_bytes -= first.part_bytes;
            first.at = now + (first.part_bytes * 1000 / bandwidth) as u64;
            return Some((arrived, None));
        }
        let first = self.queue.pop_front()?;
        self.bytes -= first.packet.bytes();
        Some((arrived + first.remaining_bytes, Some(first.packet)))
    }

    /// Loses all packets after the first `kept`, including future ones.
    pub fn lose_after(&mut self, kept: usize) {
        self.bytes -= self
            .queue
            .drain(kept..)
            .map(|it| it.packet.bytes())
            .sum::<usize>();
        self.is_lossy = true;
    }

    /// The size of the queued records, except the uncommitted ones that must precede NEWLEADER.
    pub fn paced_bytes(&self) -> usize {
        // NEWLEADER may be among the lost packets.
        let (mut bytes, mut is_exempt) = (0, self.is_lossy);
        for queued in self.queue.iter().rev() {
            match &queued.packet {
                Packet::Data(PeerMessage::Zab(Message::Proposal(_))) if is_exempt => {}
                Packet::Data(PeerMessage::Zab(message)) => {
                    is_exempt = matches!(message, Message::NewLeader { .. });
                    bytes += record_bytes(message);
                }
                _ => {}
            }
        }
        bytes
    }
}
