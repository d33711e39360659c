//! A server that does nothing: it answers each request with a fixed reply and the request's xid.
//! Its throughput is the limit of the sockets and the load generator.
//!
//! Its I/O resembles a real server's: one thread, non-blocking sockets, many frames per system
//! call. It keeps no state and checks nothing.
//!
//! With a log file, the server also shows the minimum cost of durable writes: it appends each write
//! request to the file, and syncs the file once for all clients before it replies.
//!
//! It's a crate of its own because it must be optimised, unlike the rest of `tests/performance`.
//! Its tests are in `roo-bench`.

mod log;

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use roo_proto::op_code;

use self::log::Log;

const LISTENER: Token = Token(usize::MAX);
const PING_XID: i32 = -2;
const READ_BUFFER_LEN: usize = 64 * 1024;
/// Minimum free space in the buffer before a read.
const READ_SPACE_MIN: usize = 16 * 1024;
const FRAME_LEN_MAX: usize = 1 << 27;
/// An encoded node stat with all fields zero.
const STAT: [u8; 68] = [0; 68];

/// The sizes of the fixed replies.
#[derive(Clone, Copy, Debug)]
pub struct ReplySizes {
    pub value_size: usize,
    pub children: u32,
    /// The number of setData results in the reply to a multi.
    pub multi_ops: u32,
}

/// A null server with its listening socket.
pub struct NullServer {
    listener: TcpListener,
    replies: Replies,
    log: Option<Log>,
    /// The clients whose replies wait for the next sync.
    waiting: Vec<Token>,
}

impl NullServer {
    /// Binds to `address`, and creates the log.
    pub fn bind(address: SocketAddr, sizes: ReplySizes, log: Option<&Path>) -> Result<Self> {
        let listener =
            TcpListener::bind(address).with_context(|| format!("listen on {address}"))?;
        Ok(Self {
            listener,
            replies: Replies::new(sizes),
            log: log.map(Log::create).transpose()?,
            waiting: Vec::new(),
        })
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until the process is killed.
    pub fn serve(mut self) -> Result<()> {
        let mut poll = Poll::new().context("create an event queue")?;
        let mut events = Events::with_capacity(1024);
        let mut peers: HashMap<Token, Peer> = HashMap::new();
        let mut next_token = 0;
        poll.registry()
            .register(&mut self.listener, LISTENER, Interest::READABLE)
            .context("register the listener")?;
        loop {
            let timeout = (!self.waiting.is_empty()).then_some(Duration::ZERO);
            match poll.poll(&mut events, timeout) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                result => result.context("wait for events")?,
            }
            for event in &events {
                if event.token() != LISTENER {
                    if let Some(peer) = peers.get_mut(&event.token()) {
                        peer.readable = true;
                    }
                    self.serve_peer(&mut peers, event.token());
                    continue;
                }
                while let Ok((mut stream, _)) = self.listener.accept() {
                    let token = Token(next_token);
                    next_token += 1;
                    let interest = Interest::READABLE | Interest::WRITABLE;
                    stream.set_nodelay(true).context("set TCP_NODELAY")?;
                    poll.registry()
                        .register(&mut stream, token, interest)
                        .context("register")?;
                    peers.insert(token, Peer::new(stream));
                }
            }
            self.commit(&mut peers)?;
        }
    }

    /// Syncs the log, and sends the replies that have waited for that.
    fn commit(&mut self, peers: &mut HashMap<Token, Peer>) -> Result<()> {
        if let Some(log) = self.log.as_mut().filter(|_| !self.waiting.is_empty()) {
            log.sync().context("cannot write the log")?;
        }
        for token in std::mem::take(&mut self.waiting) {
            if let Some(peer) = peers.get_mut(&token) {
                peer.awaits_sync = false;
            }
            self.serve_peer(peers, token);
        }
        Ok(())
    }

    /// Serves a client. When the client has disconnected, dropping its stream deregisters it.
    fn serve_peer(&mut self, peers: &mut HashMap<Token, Peer>, token: Token) {
        let Some(peer) = peers.get_mut(&token).filter(|peer| !peer.awaits_sync) else {
            return;
        };
        if !matches!(
            peer.on_ready(&self.replies, &mut self.log),
            Ok(Progress::Open)
        ) {
            peers.remove(&token);
        } else if peer.awaits_sync {
            self.waiting.push(token);
        }
    }
}

/// Whether a connection stays open.
#[derive(PartialEq, Eq)]
enum Progress {
    Open,
    Finished,
}

/// A client's connection.
struct Peer {
    stream: TcpStream,
    input: Vec<u8>,
    /// The number of received bytes at the start of `input`.
    filled: usize,
    out: Vec<u8>,
    out_written: usize,
    /// Whether the client's connect request has been answered.
    connected: bool,
    closing: bool,
    /// The socket may have more to read.
    readable: bool,
    awaits_sync: bool,
}

impl Peer {
    fn new(stream: TcpStream) -> Self {
        Self {
            stream,
            input: vec![0; READ_BUFFER_LEN],
            filled: 0,
            out: Vec::new(),
            out_written: 0,
            connected: false,
            closing: false,
            readable: false,
            awaits_sync: false,
        }
    }

    fn on_ready(&mut self, replies: &Replies, log: &mut Option<Log>) -> io::Result<Progress> {
        while !self.awaits_sync {
            if self.flush()? == Progress::Finished {
                return Ok(Progress::Finished);
            }
            if !self.out.is_empty() || !self.readable {
                return Ok(Progress::Open);
            }
            if self.input.len() - self.filled < READ_SPACE_MIN {
                self.input.resize(self.input.len() * 2, 0);
            }
            let read = match self.stream.read(&mut self.input[self.filled..]) {
                Ok(0) => return Ok(Progress::Finished),
                Ok(read) => read,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(Progress::Open),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(e),
            };
            self.filled += read;
            self.readable = self.filled == self.input.len();
            self.reply_to_requests(replies, log)?;
        }
        Ok(Progress::Open)
    }

    fn reply_to_requests(&mut self, replies: &Replies, log: &mut Option<Log>) -> io::Result<()> {
        let mut offset = 0;
        while self.filled - offset >= 4 {
            let len = usize::try_from(int_at(&self.input, offset)).unwrap_or(usize::MAX);
            if !(8..=FRAME_LEN_MAX).contains(&len) {
                return Err(io::ErrorKind::InvalidData.into());
            }
            if self.filled - offset < 4 + len {
                break;
            }
            let xid = int_at(&self.input, offset + 4);
            let op = int_at(&self.input, offset + 8);
            if self.connected {
                if let Some(log) = log.as_mut().filter(|_| op_code::is_write(op)) {
                    log.append(&self.input[offset..offset + 4 + len]);
                    self.awaits_sync = true;
                }
                replies.push(&mut self.out, xid, op);
                self.closing |= op == op_code::CLOSE_SESSION;
            } else {
                self.connected = true;
                self.out.extend_from_slice(&replies.connected);
            }
            offset += 4 + len;
        }
        self.input.copy_within(offset..self.filled, 0);
        self.filled -= offset;
        Ok(())
    }

    fn flush(&mut self) -> io::Result<Progress> {
        while self.out_written < self.out.len() {
            match self.stream.write(&self.out[self.out_written..]) {
                Ok(written) => self.out_written += written,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(Progress::Open),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        self.out.clear();
        self.out_written = 0;
        Ok(if self.closing {
            Progress::Finished
        } else {
            Progress::Open
        })
    }
}

/// The fixed replies.
struct Replies {
    connected: Vec<u8>,
    header_only: Vec<u8>,
    created: Vec<u8>,
    stat: Vec<u8>,
    data: Vec<u8>,
    children: Vec<u8>,
    count: Vec<u8>,
    multi: Vec<u8>,
}

impl Replies {
    fn new(sizes: ReplySizes) -> Self {
        let mut connected = Vec::new();
        connected.extend_from_slice(&37_i32.to_be_bytes());
        connected.extend_from_slice(&0_i32.to_be_bytes()); // protocolVersion
        connected.extend_from_slice(&30_000_i32.to_be_bytes()); // timeOut
        connected.extend_from_slice(&1_i64.to_be_bytes()); // sessionId
        connected.extend_from_slice(&16_i32.to_be_bytes());
        connected.extend_from_slice(&[1; 16]); // passwd
        connected.push(0); // readOnly
        let string = |text: &str| [&jute_len(text.len()).to_be_bytes(), text.as_bytes()].concat();
        let data = [
            &jute_len(sizes.value_size).to_be_bytes()[..],
            &vec![7; sizes.value_size],
            &STAT,
        ]
        .concat();
        let names: Vec<u8> = (0..sizes.children)
            .flat_map(|i| string(&format!("child-{i:08x}")))
            .collect();
        let children = [&sizes.children.to_be_bytes()[..], &names].concat();
        // setData results (type, done, err, stat), then the end marker.
        let set_result = [&5_i32.to_be_bytes()[..], &[0; 5], &STAT].concat();
        let end_mark = [&(-1_i32).to_be_bytes()[..], &[1], &(-1_i32).to_be_bytes()].concat();
        Self {
            connected,
            header_only: reply(&[]),
            created: reply(&string("/bench-00000/c00000000/n00000000")),
            stat: reply(&STAT),
            data: reply(&data),
            children: reply(&children),
            count: reply(&sizes.children.to_be_bytes()),
            multi: reply(&[set_result.repeat(sizes.multi_ops as usize), end_mark].concat()),
        }
    }

    fn push(&self, out: &mut Vec<u8>, xid: i32, op: i32) {
        let frame = match op {
            op_code::CREATE => &self.created,
            op_code::EXISTS | op_code::SET_DATA => &self.stat,
            op_code::GET_DATA => &self.data,
            op_code::GET_CHILDREN => &self.children,
            op_code::GET_ALL_CHILDREN_NUMBER => &self.count,
            op_code::MULTI => &self.multi,
            _ => &self.header_only,
        };
        let xid = if op == op_code::PING { PING_XID } else { xid };
        let start = out.len();
        out.extend_from_slice(frame);
        out[start + 4..start + 8].copy_from_slice(&xid.to_be_bytes());
    }
}

/// A reply with its length, a header (xid 0, zxid 1, no error), and `body`.
fn reply(body: &[u8]) -> Vec<u8> {
    let len = jute_len(16 + body.len()).to_be_bytes();
    [&len[..], &[0; 4], &1_i64.to_be_bytes(), &[0; 4], body].concat()
}

fn jute_len(len: usize) -> i32 {
    i32::try_from(len).unwrap_or(i32::MAX)
}

/// The big-endian integer at `at`. The caller must have checked the bounds.
fn int_at(bytes: &[u8], at: usize) -> i32 {
    let mut word = [0; 4];
    word.copy_from_slice(&bytes[at..at + 4]);
    i32::from_be_bytes(word)
}
