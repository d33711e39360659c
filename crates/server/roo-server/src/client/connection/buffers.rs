//! A connection's input and output. While the client is idle, both are empty and use no memory.

use std::sync::Arc;

use roo_base::buffer_pool::BufferPool;
use roo_base::limits;
use roo_proto::frame::{self, FrameStatus};
use roo_proto::request::RequestHeader;
use roo_proto::{op_code, reply};

use crate::client::shared_output::{SharedBody, SharedOutput};

/// Incomplete packets, and those that can't be served yet.
#[derive(Debug, Default)]
pub(crate) struct Input {
    pub(super) buffer: Vec<u8>,
}

impl Input {
    pub(crate) const fn len(&self) -> usize {
        self.buffer.len()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    #[inline]
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Takes the input in order to serve it, followed by the newly `received` bytes.
    #[inline]
    pub(crate) fn take_with(&mut self, received: &[u8]) -> Vec<u8> {
        let mut bytes = std::mem::take(&mut self.buffer);
        bytes.extend_from_slice(received);
        bytes
    }

    /// Keeps what is left of the taken `bytes` after the first `served`.
    #[inline]
    pub(crate) fn put_back(&mut self, mut bytes: Vec<u8>, served: usize) {
        if served < bytes.len() {
            bytes.drain(..served);
            if served > limits::READ_STEP_BYTES {
                bytes.shrink_to_fit();
            }
            self.buffer = bytes;
        }
    }

    /// Removes the first ping, even if other packets come before it.
    pub(crate) fn remove_ping(&mut self, max_packet_bytes: usize) -> Option<RequestHeader> {
        let mut at = 0;
        while let FrameStatus::Packet(packet) =
            frame::front(self.buffer.get(at..)?, max_packet_bytes)
        {
            let end = at + frame::LENGTH_SIZE + packet.len();
            if let Some((header, _)) = RequestHeader::split(packet)
                && header.op == op_code::PING
            {
                self.buffer.drain(at..end);
                return Some(header);
            }
            at = end;
        }
        None
    }
}

/// The bytes that the socket hasn't taken yet.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(super) buffer: Vec<u8>,
    /// How many bytes of `buffer` have been sent.
    sent: usize,
    /// Large reply bodies that are shared with other connections, and are sent interleaved with
    /// `buffer`.
    shared: SharedOutput,
}

impl Output {
    /// The offset at which the next reply begins.
    pub(crate) const fn end(&self) -> usize {
        self.buffer.len()
    }

    /// The buffer. If it has no memory, takes a buffer from `spare`.
    #[inline]
    pub(crate) fn writable(&mut self, spare: &mut BufferPool) -> &mut Vec<u8> {
        if self.buffer.capacity() == 0 {
            self.buffer = spare.take();
        }
        &mut self.buffer
    }

    /// What has been written from offset `at` on, without shared bodies.
    pub(crate) fn written_since(&self, at: usize) -> &[u8] {
        self.buffer.get(at..).unwrap_or_default()
    }

    /// Number of bytes that wait to be sent.
    pub(crate) const fn unsent(&self) -> usize {
        self.buffer.len() - self.sent + self.shared.unsent()
    }

    /// The part of [`Self::unsent`] that is shared with other connections.
    pub(crate) const fn unsent_shared(&self) -> usize {
        self.shared.unsent()
    }

    pub(super) fn memory(&self) -> usize {
        self.buffer.capacity() + self.shared.memory()
    }

    /// Discards the last reply, which begins at offset `at`. Returns the buffer for another one.
    pub(crate) fn replace_reply(&mut self, at: usize) -> &mut Vec<u8> {
        self.buffer.truncate(at);
        &mut self.buffer
    }

    /// Inserts `body` after the header of the last reply, which begins at offset `at`. `size` is
    /// that of the reply with the body.
    pub(crate) fn insert_body(&mut self, at: usize, size: usize, body: Arc<SharedBody>) {
        let header_at = at + frame::LENGTH_SIZE;
        let length = i32::try_from(size).unwrap_or(i32::MAX);
        self.buffer[at..header_at].copy_from_slice(&length.to_be_bytes());
        self.shared.push(header_at + reply::HEADER_SIZE, body);
    }

    pub(super) fn push_shared(&mut self, packets: Arc<SharedBody>) {
        self.shared.push(self.buffer.len(), packets);
    }

    /// The unsent bytes, as non-empty slices.
    pub(super) fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        self.shared.pieces(&self.buffer, self.sent)
    }

    /// Skips `count` bytes that have been sent.
    pub(super) fn advance(&mut self, count: usize) {
        self.shared.advance(&mut self.sent, count);
    }

    /// Frees the sent part once it's large. A client that always has a reply outstanding never
    /// empties its buffer.
    pub(super) fn drop_sent(&mut self) {
        if self.sent > limits::WRITE_STEP_BYTES.max(self.buffer.len() / 2) {
            self.buffer = self.buffer.split_off(self.sent);
            self.shared.shift(std::mem::take(&mut self.sent));
        }
    }

    /// Returns the buffer to the pool `spare`, once everything is sent.
    pub(super) fn release(&mut self, spare: &mut BufferPool) {
        self.sent = 0;
        spare.put(std::mem::take(&mut self.buffer));
    }
}
