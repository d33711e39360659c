//! ClickHouse's variants of the client wire format: compression, 64-bit xids (request ids), and
//! tracing data after each request.
//!
//! A [`Dialect`] translates a connection's input and output to and from Apache ZooKeeper's format,
//! so the rest of the server only sees that format.

use roo_base::limits;
use roo_proto::frame::LENGTH_SIZE;
use thiserror::Error;

/// The size of a compressed block's header: the hash, the compression method, and the compressed
/// and uncompressed sizes.
const BLOCK_HEADER: usize = HASH_BYTES + 9;
const HASH_BYTES: usize = 16;
const LZ4: u8 = 0x82;

/// The size from which ClickHouse begins a new block.
const BLOCK_BYTES: usize = 1024 * 1024;

/// The number of lines of tracing data that follow a request.
const TRACE_LINES: usize = 4;
const TRACE_BYTES: usize = 4096;

/// The bits of a 64-bit xid that are kept in its 32-bit form. The sign bit is excluded, because
/// negative xids have special meanings.
const XID_MASK: i64 = i32::MAX as i64;

/// A client's violation of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Violation {
    #[error("a compressed block is damaged, or exceeds ClickHouse's maximum block size")]
    Block,
    #[error("a request is too short or too long")]
    Length,
    #[error("the tracing data after a request is invalid")]
    Trace,
}

/// A complete frame and the bytes after it; `None` if the frame is incomplete.
type Split<'a> = Option<(&'a [u8], &'a [u8])>;

/// The format options that a client has selected in its first packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selection {
    version: i32,
    is_compressed: bool,
    has_long_xids: bool,
    has_traces: bool,
}

impl Selection {
    /// Reads a client's first packet; `None` if the client speaks Apache's format.
    #[must_use]
    pub fn of(packet: &[u8]) -> Option<Self> {
        let (version, rest) = packet.split_first_chunk::<4>()?;
        let version = i32::from_be_bytes(*version);
        let is_set = |at| rest.get(at).is_some_and(|flag| *flag != 0);
        let (has_long_xids, is_compressed) = match version {
            10 => (false, true),
            11 => (true, is_set(0)),
            12 => (is_set(0), is_set(1)),
            _ => return None,
        };
        Some(Self {
            version,
            is_compressed,
            has_long_xids,
            has_traces: version == 12,
        })
    }

    /// The number of flag bytes that follow the version. The packet's length prefix doesn't include
    /// them.
    #[must_use]
    pub const fn flag_bytes(self) -> usize {
        match self.version {
            11 => 1,
            12 => 2,
            _ => 0,
        }
    }
}

/// The state of a connection that doesn't use Apache's format.
#[derive(Debug)]
pub struct Dialect {
    selection: Selection,
    /// The maximum length of a request.
    max_request_bytes: usize,
    /// Received blocks that haven't been decompressed yet.
    blocks: Vec<u8>,
    /// The bytes of a request that has only partly arrived.
    request: Vec<u8>,
    last_xid: i64,
    /// The client has sent the xid `i64::MAX`, with which it closes its session.
    is_closing: bool,
    /// The response to the handshake has been translated.
    is_handshake_done: bool,
    /// How much of the connection's output has been translated.
    translated: usize,
}

impl Dialect {
    #[must_use]
    pub const fn new(selection: Selection, max_request_bytes: usize) -> Self {
        Self {
            selection,
            max_request_bytes,
            blocks: Vec::new(),
            request: Vec::new(),
            last_xid: 0,
            is_closing: false,
            is_handshake_done: false,
            translated: 0,
        }
    }

    /// Memory that it uses, in bytes.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.blocks.capacity() + self.request.capacity()
    }

    /// Translates received bytes, and appends them to `input`. Stops after decompressing about
    /// `READ_STEP_BYTES`; [`Dialect::has_block`] says whether to call this again.
    ///
    /// # Errors
    /// When the client violates the format. The connection can't go on.
    pub fn receive(&mut self, bytes: &[u8], input: &mut Vec<u8>) -> Result<(), Violation> {
        if !self.selection.is_compressed {
            return self.translate(bytes, input);
        }
        self.blocks.extend_from_slice(bytes);
        let blocks = std::mem::take(&mut self.blocks);
        let (mut rest, mut budget) = (blocks.as_slice(), limits::READ_STEP_BYTES);
        while budget > 0
            && let Some((block, after)) = split_block(rest)?
        {
            let plain = decompress(block)?;
            self.translate(&plain, input)?;
            budget = budget.saturating_sub(plain.len());
            rest = after;
        }
        let unread = rest.len();
        self.blocks = keep_tail(blocks, unread);
        Ok(())
    }

    /// Whether a whole block is waiting to be decompressed.
    #[must_use]
    pub fn has_block(&self) -> bool {
        matches!(split_block(&self.blocks), Ok(Some(_)))
    }

    fn translate(&mut self, bytes: &[u8], input: &mut Vec<u8>) -> Result<(), Violation> {
        let Selection {
            has_long_xids,
            has_traces,
            ..
        } = self.selection;
        if !has_long_xids && !has_traces {
            input.extend_from_slice(bytes);
            return Ok(());
        }
        let mut requests = std::mem::take(&mut self.request);
        requests.extend_from_slice(bytes);
        let mut rest = requests.as_slice();
        while let Some((request, after)) = self.split_request(rest)? {
            if has_long_xids {
                self.shorten_xid(request, input)?;
            } else {
                put_frame(input, &[], request);
            }
            rest = after;
        }
        let unread = rest.len();
        self.request = keep_tail(requests, unread);
        Ok(())
    }

    /// Splits off a whole request, without its length and tracing data.
    fn split_request<'a>(&self, bytes: &'a [u8]) -> Result<Split<'a>, Violation> {
        let Some((length, rest)) = bytes.split_first_chunk::<LENGTH_SIZE>() else {
            return Ok(None);
        };
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let length = length.filter(|length| *length <= self.max_request_bytes);
        let length = length.ok_or(Violation::Length)?;
        let Some((request, rest)) = rest.split_at_checked(length) else {
            return Ok(None);
        };
        if !self.selection.has_traces {
            return Ok(Some((request, rest)));
        }
        match rest.split_first() {
            None => Ok(None),
            Some((0, rest)) => Ok(Some((request, rest))),
            Some((1, rest)) => {
                let traced = rest.get(..TRACE_BYTES).unwrap_or(rest);
                let ends = traced
                    .iter()
                    .enumerate()
                    .filter(|(_, byte)| **byte == b'\n');
                match ends.map(|(at, _)| at).nth(TRACE_LINES - 1) {
                    Some(end) => Ok(Some((request, rest.get(end + 1..).unwrap_or_default()))),
                    None if traced.len() < TRACE_BYTES => Ok(None),
                    None => Err(Violation::Trace),
                }
            }
            Some(_) => Err(Violation::Trace),
        }
    }

    fn shorten_xid(&mut self, request: &[u8], input: &mut Vec<u8>) -> Result<(), Violation> {
        let (xid, rest) = request.split_first_chunk::<8>().ok_or(Violation::Length)?;
        let xid = i64::from_be_bytes(*xid);
        if xid == i64::MAX {
            self.is_closing = true;
        } else if xid >= 0 {
            self.last_xid = xid;
        }
        let short = match i32::try_from(xid) {
            Ok(xid) => xid,
            Err(_) => i32::try_from(xid & XID_MASK).unwrap_or_default(),
        };
        put_frame(input, &short.to_be_bytes(), rest);
        Ok(())
    }

    /// Restores the 64-bit xid for a reply, assuming that its request is among the last 2^31.
    const fn lengthen_xid(&self, short: i32) -> i64 {
        let short = short as i64;
        if short < 0 {
            short
        } else if self.is_closing && short == XID_MASK {
            i64::MAX
        } else {
            self.last_xid - ((self.last_xid - short) & XID_MASK)
        }
    }

    /// Translates what has been appended to the connection's output since the last call: whole frames.
    pub fn send(&mut self, output: &mut Vec<u8>) {
        if output.len() <= self.translated {
            return;
        }
        let frames = output.split_off(self.translated);
        let mut frames = frames.as_slice();
        if !self.is_handshake_done
            && let Some((response, rest)) = split_frame(frames)
        {
            let (_, fields) = response.split_at_checked(4).unwrap_or_default();
            put_frame(output, &self.selection.version.to_be_bytes(), fields);
            self.is_handshake_done = true;
            frames = rest;
        }
        let mut long = Vec::new();
        if self.selection.has_long_xids {
            while let Some((reply, rest)) = split_frame(frames) {
                if let Some((xid, reply)) = reply.split_first_chunk::<4>() {
                    let xid = self.lengthen_xid(i32::from_be_bytes(*xid));
                    put_frame(&mut long, &xid.to_be_bytes(), reply);
                }
                frames = rest;
            }
            frames = &long;
        }
        if self.selection.is_compressed {
            for part in frames.chunks(BLOCK_BYTES) {
                compress(part, output);
            }
        } else {
            output.extend_from_slice(frames);
        }
        self.translated = output.len();
    }

    /// Must be called when the connection's output buffer has been sent and cleared.
    pub const fn on_output_sent(&mut self) {
        self.translated = 0;
    }
}

/// Keeps only the last `unread` bytes.
fn keep_tail(mut bytes: Vec<u8>, unread: usize) -> Vec<u8> {
    if unread == 0 {
        return Vec::new();
    }
    bytes.drain(..bytes.len() - unread);
    bytes
}

fn put_frame(out: &mut Vec<u8>, first: &[u8], rest: &[u8]) {
    let length = u32::try_from(first.len() + rest.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(first);
    out.extend_from_slice(rest);
}

/// Splits off one of the server's own frames, without its length.
fn split_frame(frames: &[u8]) -> Split<'_> {
    let (length, rest) = frames.split_first_chunk::<LENGTH_SIZE>()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}

struct Block<'a> {
    hash: [u8; HASH_BYTES],
    /// Everything after the hash.
    hashed: &'a [u8],
    plain_size: usize,
}

/// Splits off a whole block. Checks its sizes as soon as its header is there.
fn split_block(bytes: &[u8]) -> Result<Option<(Block<'_>, &[u8])>, Violation> {
    let Some(([hash @ .., method, a, b, c, d, e, f, g, h], _)) =
        bytes.split_first_chunk::<BLOCK_HEADER>()
    else {
        return Ok(None);
    };
    let size = |bytes| usize::try_from(u32::from_le_bytes(bytes)).unwrap_or(usize::MAX);
    let (size, plain_size) = (size([*a, *b, *c, *d]), size([*e, *f, *g, *h]));
    let max_plain_size = BLOCK_BYTES;
    if *method != LZ4
        || plain_size > max_plain_size
        || size < BLOCK_HEADER - HASH_BYTES
        || size > lz4_flex::block::get_maximum_output_size(max_plain_size) + BLOCK_HEADER
    {
        return Err(Violation::Block);
    }
    let block = bytes.get(HASH_BYTES..).unwrap_or_default();
    let Some((hashed, rest)) = block.split_at_checked(size) else {
        return Ok(None);
    };
    let block = Block {
        hash: *hash,
        hashed,
        plain_size,
    };
    Ok(Some((block, rest)))
}

fn hash_of(bytes: &[u8]) -> [u8; HASH_BYTES] {
    // ClickHouse writes the lower half first.
    let hash = cityhash_rs::cityhash_102_128(bytes);
    hash.rotate_left(64).to_le_bytes()
}

fn decompress(block: Block<'_>) -> Result<Vec<u8>, Violation> {
    let compressed = block.hashed.get(BLOCK_HEADER - HASH_BYTES..);
    let mut plain = vec![0; block.plain_size];
    let size = lz4_flex::block::decompress_into(compressed.unwrap_or_default(), &mut plain);
    if hash_of(block.hashed) == block.hash && size.is_ok_and(|size| size == block.plain_size) {
        Ok(plain)
    } else {
        Err(Violation::Block)
    }
}

fn compress(plain: &[u8], out: &mut Vec<u8>) {
    let compressed = lz4_flex::block::compress(plain);
    let size = |size| u32::try_from(size).unwrap_or(u32::MAX).to_le_bytes();
    let start = out.len();
    out.extend_from_slice(&[0; HASH_BYTES]);
    out.push(LZ4);
    out.extend_from_slice(&size(compressed.len() + BLOCK_HEADER - HASH_BYTES));
    out.extend_from_slice(&size(plain.len()));
    out.extend_from_slice(&compressed);
    if let Some((hash_field, hashed)) = out
        .get_mut(start..)
        .and_then(|block| block.split_first_chunk_mut::<HASH_BYTES>())
    {
        *hash_field = hash_of(hashed);
    }
}

#[cfg(test)]
mod tests;
