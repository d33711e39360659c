//! Links, election messages, and which servers can reach each other. The network makes no decisions
//! about time: the world schedules and delivers everything.

mod stream;

use std::collections::{BTreeMap, VecDeque};

use roo_replica::peer_message::PeerMessage;
use roo_zab::message::LinkId;
use roo_zab::{Message, Notification, RecoveryStatus};

use crate::apache_link::ApacheLink;

pub use stream::{Connection, InFlight, Packet, SCALE, Stream, StreamId};

/// How far a learner has come, according to the messages that it has received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncStage {
    #[default]
    Connecting,
    Receiving,
    Synced,
}

/// What a RooKeeper link's messages have shown about its learner.
#[derive(Clone, Copy, Debug, Default)]
pub struct Learner {
    pub stage: SyncStage,
    pub is_observer: bool,
    /// Whether it has asked to resume, and has received no records since.
    pub is_resuming: bool,
    pub recovery_status: Option<RecoveryStatus>,
}

impl Learner {
    /// Notes a message that has arrived at either end.
    pub fn observe(&mut self, message: &PeerMessage) {
        match *message {
            PeerMessage::Zab(Message::FollowerInfo {
                observer,
                is_resuming,
                recovery_status,
                ..
            }) => {
                (self.is_observer, self.is_resuming) = (observer, is_resuming);
                self.recovery_status = Some(recovery_status);
            }
            PeerMessage::Zab(Message::Proposal(_) | Message::Snap { .. })
                if self.stage == SyncStage::Connecting =>
            {
                (self.stage, self.is_resuming) = (SyncStage::Receiving, false);
            }
            PeerMessage::Zab(Message::UpToDate) => self.stage = SyncStage::Synced,
            _ => {}
        }
    }
}

/// One end of a link.
#[derive(Clone, Copy, Debug)]
pub struct End {
    /// The server, counted from 0.
    pub server: usize,
    /// The run of the server's process.
    pub life: u64,
    /// The server's id for the link.
    pub id: LinkId,
}

/// A link, dialled by its end 0.
#[derive(Clone, Debug)]
pub struct Link {
    /// The second end exists once the target has accepted the link.
    pub ends: [Option<End>; 2],
    /// The server that was dialled.
    pub target: usize,
    /// The streams to each end, by connection.
    streams: [[Stream; 2]; 2],
    /// The bytes per millisecond in each direction during the storm, if they're limited.
    pub bandwidth: Option<usize>,
    pub learner: Learner,
    /// Whether an end receives nothing more.
    pub deaf: [bool; 2],
    /// The translators, if the link carries Apache's packets.
    pub apache: Option<Box<ApacheLink>>,
}

impl Link {
    /// The server at one end.
    pub fn server(&self, side: usize) -> usize {
        self.ends[side].map_or(self.target, |end| end.server)
    }

    fn is_read(&self, id: StreamId) -> bool {
        !self.deaf[id.side] && (id.connection == Connection::Data || self.apache.is_none())
    }
}

/// Election messages from one server to another.
#[derive(Clone, Debug, Default)]
pub struct Channel {
    /// The messages in flight, with their arrival times.
    pub queue: VecDeque<(u64, Notification)>,
    /// The newest message that couldn't be sent.
    pub pending: Option<Notification>,
    /// When the last message arrives.
    pub last: u64,
}

#[derive(Clone, Debug)]
pub struct Network {
    servers: usize,
    /// Links by number.
    pub links: BTreeMap<usize, Link>,
    /// How many links have been dialled.
    pub next_link: usize,
    by_end: BTreeMap<(usize, LinkId), (usize, usize)>,
    channels: Vec<Channel>,
    /// How many partitions block the path from one server to another.
    blocks: Vec<u32>,
}

impl Network {
    /// A network of `servers` servers.
    pub fn new(servers: usize) -> Self {
        Self {
            servers,
            links: BTreeMap::new(),
            next_link: 0,
            by_end: BTreeMap::new(),
            channels: vec![Channel::default(); servers * servers],
            blocks: vec![0; servers * servers],
        }
    }

    /// Whether the path from one server to another is blocked.
    pub fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.blocks[from * self.servers + to] > 0
    }

    /// Blocks the path from one server to another.
    pub fn block(&mut self, from: usize, to: usize) {
        self.blocks[from * self.servers + to] += 1;
    }

    /// Undoes one call of [`Self::block`].
    pub fn unblock(&mut self, from: usize, to: usize) {
        let blocks = &mut self.blocks[from * self.servers + to];
        *blocks = blocks.saturating_sub(1);
    }

    /// Unblocks every path and every connection.
    pub fn unblock_all(&mut self) {
        self.blocks.fill(0);
        for link in self.links.values_mut() {
            link.streams
                .iter_mut()
                .flatten()
                .for_each(|it| it.stalled_until = 0);
        }
    }

    /// The election messages from one server to another.
    pub fn channel(&mut self, from: usize, to: usize) -> &mut Channel {
        &mut self.channels[from * self.servers + to]
    }

    /// Creates a link that isn't accepted yet, and returns its number.
    pub fn dial(
        &mut self,
        end: End,
        target: usize,
        apache: Option<Box<ApacheLink>>,
        bandwidth: Option<usize>,
    ) -> usize {
        let number = self.next_link;
        self.next_link += 1;
        self.by_end.insert((end.server, end.id), (number, 0));
        self.links.insert(
            number,
            Link {
                ends: [Some(end), None],
                target,
                streams: Default::default(),
                bandwidth,
                learner: Learner::default(),
                deaf: [false, false],
                apache,
            },
        );
        number
    }

    /// Adds the target's end to a link.
    pub fn accept(&mut self, number: usize, end: End) {
        if let Some(link) = self.links.get_mut(&number) {
            link.ends[1] = Some(end);
            self.by_end.insert((end.server, end.id), (number, 1));
        }
    }

    /// The number of a server's link, and the server's side of it.
    pub fn find(&self, server: usize, id: LinkId) -> Option<(usize, usize)> {
        self.by_end.get(&(server, id)).copied()
    }

    /// A stream, unless its receiver has left.
    pub fn stream(&mut self, id: StreamId) -> Option<&mut Stream> {
        let link = self.links.get_mut(&id.link).filter(|it| it.is_read(id))?;
        Some(&mut link.streams[id.side][id.connection as usize])
    }

    /// A stream's sending server and its receiving end, unless that has left.
    pub fn ends(&self, id: StreamId) -> Option<(usize, End)> {
        let link = self.links.get(&id.link).filter(|it| it.is_read(id))?;
        Some((link.server(1 - id.side), link.ends[id.side]?))
    }

    /// All streams that have a receiver.
    pub fn stream_ids(&self) -> Vec<StreamId> {
        let ends = self.by_end.values();
        let all = ends.flat_map(|(number, side)| StreamId::both(*number, *side));
        all.filter(|id| self.ends(*id).is_some()).collect()
    }

    /// Removes an end of a link; it receives nothing more.
    pub fn forget(&mut self, server: usize, id: LinkId) {
        let Some((number, side)) = self.by_end.remove(&(server, id)) else {
            return;
        };
        let Some(link) = self.links.get_mut(&number) else {
            return;
        };
        link.deaf[side] = true;
        link.streams[side] = Default::default();
        if link.deaf == [true, true] {
            self.links.remove(&number);
        }
    }

    /// The links of a server, with its side of each.
    pub fn links_of(&self, server: usize) -> Vec<(usize, usize, LinkId)> {
        let mine = self
            .by_end
            .range((server, LinkId(0))..(server + 1, LinkId(0)));
        mine.map(|((_, id), (number, side))| (*number, *side, *id))
            .collect()
    }
}
