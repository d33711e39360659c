//! The wire format of Apache ZooKeeper's server-to-server protocol.
//!
//! ```text
//! election port, both directions:   Initial (from the server that connects)
//!                                   [authentication]
//!                                   notifications, each with a length prefix
//!
//! quorum port, learner and leader:  [authentication]
//!                                   packets without a length prefix
//!                                   after SNAP: a snapshot stream, also without a length prefix
//! ```
//!
//! In reading order: [`election`], [`packet`], [`content`] for the data of packets,
//! [`snapshot_stream`], and [`auth`]. Decoders take complete messages from the front of a buffer.
//! They don't know which message may follow which; that's up to their callers.

pub mod auth;
pub mod content;
pub mod election;
pub mod packet;
pub mod snapshot_stream;

use bytes::{Buf, BytesMut};

use crate::jute::{DecodeError, Reader, Result};

/// Decodes a message at the front of `buffer` and removes it; `None` if it's incomplete. Rejects
/// strings and buffers longer than `max_length`.
fn take<T>(
    buffer: &mut BytesMut,
    max_length: usize,
    decode: impl FnOnce(&mut Reader<'_>) -> Result<T>,
) -> Result<Option<T>> {
    let mut reader = Reader::with_limit(buffer, max_length);
    match decode(&mut reader) {
        Ok(message) => {
            let size = buffer.len() - reader.remaining().len();
            buffer.advance(size);
            Ok(Some(message))
        }
        Err(DecodeError::Truncated) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests;
