//! The protocol of RooKeeper servers: a gRPC service with bidirectional streams.
//!
//! Each server dials all others to send them notifications, and a learner dials its leader twice for a
//! link; all use the same port. Each stream gets its own connection, so that a slow one never blocks
//! another, but a proxy may combine them. docs/internals/peer-wire.md describes the frames.
//!
//! In reading order: `connection` serves incoming connections; `accept` and `dial` open streams, with
//! the checks in `handshake`; `probe`, `elections`, `link` and `queries` use them; `encode` and `decode` convert
//! to and from protobuf.

mod accept;
pub(crate) mod connection;
mod decode;
mod dial;
pub(crate) mod elections;
mod encode;
mod gate;
#[rustfmt::skip]
#[allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub, unnameable_types, unused_qualifications)]
mod generated;
pub(crate) mod handshake;
pub(crate) mod link;
mod preface;
pub(crate) mod probe;
pub(crate) mod queries;
mod read_limit;
#[cfg(test)]
mod tests;

use std::pin::Pin;

use tokio_stream::Stream;

use crate::limits::BATCH_BYTES;
use crate::transport::Shared;

/// Maximum size of an HTTP/2 frame. The keep-alive timeout is only reset by complete frames,
/// so a frame must be small enough to arrive quickly on a slow network.
const HTTP_FRAME_BYTES: u32 = 16 << 10;

/// The frames that the other side sends.
pub(crate) type Frames = tonic::Streaming<generated::Frame>;
type BoxStream<T> = Pin<Box<dyn Stream<Item = T> + Send>>;

/// Maximum size of a gRPC message: a batch, or a single large message.
fn max_frame_bytes(shared: &Shared) -> usize {
    shared.parameters.max_message_bytes.max(BATCH_BYTES) + 1024
}
