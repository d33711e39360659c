//! Links, election messages, and which servers can reach each other. The network makes no decisions
//! about time: the world schedules and delivers everything.

use std::collections::{BTreeMap, VecDeque};

use roo_replica::peer_message::PeerMessage;
use roo_zab::Notification;
use roo_zab::message::LinkId;

use crate::apache_link::ApacheLink;

/// What travels in one direction of a link, in order.
#[derive(Clone, Debug)]
pub enum Packet {
    /// The other side has accepted.
    Opened,
    Data(PeerMessage),
    /// Some bytes of the next message.
    Part,
    /// Bytes of Apache's packets.
    Apache(Vec<u8>),
    /// The other side is gone.
    Closed,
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
    /// The packets in flight to each end, with their arrival times.
    pub queues: [VecDeque<(u64, Packet)>; 2],
    /// When the last packet to each end arrives.
    pub last: [u64; 2],
    /// Whether an end receives nothing more.
    pub deaf: [bool; 2],
    /// Whether packets to an end are lost because earlier ones were.
    pub lossy: [bool; 2],
    /// The translators, if the link carries Apache's packets.
    pub apache: Option<Box<ApacheLink>>,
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
    /// How long each proposal or forwarded request occupies its link, in microseconds.
    pub transfer_us: u64,
    /// Links by number.
    pub links: BTreeMap<usize, Link>,
    next_link: usize,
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
            transfer_us: 0,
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

    /// Unblocks every path.
    pub fn unblock_all(&mut self) {
        self.blocks.fill(0);
    }

    /// The election messages from one server to another.
    pub fn channel(&mut self, from: usize, to: usize) -> &mut Channel {
        &mut self.channels[from * self.servers + to]
    }

    /// Creates a link that isn't accepted yet, and returns its number.
    pub fn dial(&mut self, end: End, target: usize, apache: Option<Box<ApacheLink>>) -> usize {
        let number = self.next_link;
        self.next_link += 1;
        self.by_end.insert((end.server, end.id), (number, 0));
        self.links.insert(
            number,
            Link {
                ends: [Some(end), None],
                target,
                queues: [VecDeque::new(), VecDeque::new()],
                last: [0, 0],
                deaf: [false, false],
                lossy: [false, false],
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

    /// Removes an end of a link; it receives nothing more.
    pub fn forget(&mut self, server: usize, id: LinkId) {
        let Some((number, side)) = self.by_end.remove(&(server, id)) else {
            return;
        };
        let Some(link) = self.links.get_mut(&number) else {
            return;
        };
        link.deaf[side] = true;
        link.queues[side].clear();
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
