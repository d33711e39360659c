//! A *link* is the client's open connection to a server. It splits the input into packets, and
//! buffers the output.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf as _, Bytes, BytesMut};
use roo_proto::frame::{self, FrameStatus, LENGTH_SIZE};
use roo_proto::reply::HEADER_SIZE;
use tokio::io::AsyncReadExt as _;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use super::dial::Stream;
use super::stream::Layered;
use crate::session::{Event, LinkId};

/// Size of a read buffer.
const READ_BUFFER_BYTES: usize = 32 * 1024;
/// If less than this is free in the read buffer, a new one is allocated.
const FREE_BYTES_MIN: usize = 8 * 1024;
/// Frames are joined into writes of up to this size.
const COALESCED_BYTES_MAX: usize = 64 * 1024;

/// The first two bytes that a TLS server sends to a plain-text client: the record type "alert"
/// (0x15), and the major version (0x03).
const TLS_ALERT: i32 = 0x1503;

pub(super) struct Link {
    id: LinkId,
    socket: Socket,
    input: BytesMut,
    /// Remaining bytes to skip of a packet that exceeds the size limit.
    bytes_to_skip: usize,
    output: VecDeque<BytesMut>,
    reply_bytes_max: usize,
    /// Whether the input isn't ZooKeeper's protocol. If so, no more of it is parsed.
    is_wrong_protocol: bool,
}

enum Socket {
    Plain(OwnedReadHalf, OwnedWriteHalf),
    Layered(Layered),
}

impl From<Stream> for Socket {
    fn from(stream: Stream) -> Self {
        match stream {
            Stream::Plain(stream) => {
                let (read, write) = stream.into_split();
                Self::Plain(read, write)
            }
            Stream::Layered(stream) => Self::Layered(Layered::new(stream)),
        }
    }
}

impl Link {
    pub(super) fn new(id: LinkId, stream: Stream, reply_bytes_max: usize) -> Self {
        Self {
            id,
            socket: stream.into(),
            input: BytesMut::new(),
            bytes_to_skip: 0,
            output: VecDeque::new(),
            reply_bytes_max,
            is_wrong_protocol: false,
        }
    }

    pub(super) const fn id(&self) -> LinkId {
        self.id
    }

    /// Waits until data has been read, or until blocked output can be written. This method is
    /// cancel-safe.
    pub(super) async fn wait_for_io(&mut self) -> io::Result<()> {
        let Self {
            socket,
            input,
            output,
            ..
        } = self;
        let (read, write) = match socket {
            Socket::Plain(read, write) => (read, write),
            Socket::Layered(stream) => return stream.wait_for_io(input, output).await,
        };
        if input.capacity() - input.len() < FREE_BYTES_MIN {
            input.reserve(READ_BUFFER_BYTES);
        }
        tokio::select! {
            read = read.read_buf(input) => match read {
                Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => Ok(()),
                Err(error) => Err(error),
            },
            writable = write.writable(), if !output.is_empty() => writable,
        }
    }

    /// Returns the next packet from the input.
    pub(super) fn next_event(&mut self) -> Option<Event> {
        let skipped = self.bytes_to_skip.min(self.input.len());
        self.input.advance(skipped);
        self.bytes_to_skip -= skipped;
        if self.bytes_to_skip > 0 || self.is_wrong_protocol {
            return None;
        }
        match frame::front(&self.input, self.reply_bytes_max) {
            FrameStatus::Packet(packet) => {
                let length = packet.len();
                self.input.advance(LENGTH_SIZE);
                Some(Event::Received {
                    link: self.id,
                    packet: self.input.split_to(length).freeze(),
                })
            }
            FrameStatus::Incomplete { needed } => {
                let missing = needed.saturating_sub(self.input.len());
                self.input.reserve(missing);
                None
            }
            FrameStatus::BadLength(length) => self.on_bad_length(length),
        }
    }

    /// Handles an invalid length. A packet that is too large is skipped once its header has
    /// arrived; a negative length means that this isn't ZooKeeper's protocol.
    fn on_bad_length(&mut self, length: i32) -> Option<Event> {
        let link = self.id;
        if length >> 16 == TLS_ALERT {
            self.is_wrong_protocol = true;
            let why =
                "the server speaks TLS on this port; connect with TLS (with roo: --tls)".into();
            return Some(Event::LinkRejected { link, why });
        }
        let Ok(bytes) = usize::try_from(length) else {
            self.is_wrong_protocol = true;
            let head = self.input.split().freeze();
            return Some(Event::ReceivedGarbage { link, head });
        };
        let head = self.input.get(LENGTH_SIZE..LENGTH_SIZE + HEADER_SIZE)?;
        // ASCII here means that the peer speaks a text protocol, such as HTTP. Report the supposed
        // length field too, since it is part of that text.
        let prefix = self.input.get(..LENGTH_SIZE + HEADER_SIZE)?;
        let event = if prefix.is_ascii() {
            self.is_wrong_protocol = true;
            let head = Bytes::copy_from_slice(prefix);
            Event::ReceivedGarbage { link, head }
        } else {
            let head = Bytes::copy_from_slice(head);
            Event::ReceivedTooLarge { link, head, bytes }
        };
        self.bytes_to_skip = LENGTH_SIZE + bytes;
        Some(event)
    }

    pub(super) fn push(&mut self, frame: &[u8]) {
        match self.output.back_mut() {
            Some(last) if last.len() + frame.len() <= COALESCED_BYTES_MAX => {
                last.extend_from_slice(frame)
            }
            _ => self.output.push_back(BytesMut::from(frame)),
        }
    }

    /// Writes as much as possible without blocking.
    pub(super) fn write(&mut self) -> io::Result<()> {
        let write = match &mut self.socket {
            Socket::Plain(_, write) => write,
            Socket::Layered(stream) => return stream.write(&mut self.output),
        };
        while let Some(first) = self.output.front_mut() {
            match write.try_write(first) {
                Ok(n) => first.advance(n),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
            if first.is_empty() {
                self.output.pop_front();
            }
        }
        Ok(())
    }
}
