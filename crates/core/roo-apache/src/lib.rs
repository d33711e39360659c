//! Translates between the messages of Apache ZooKeeper servers and this server's, without sockets.
//!
//! [`vote`] translates notifications of elections. Each link between a learner and its leader has a
//! translator of its own: [`LearnerTranslator`] if this server's leader is an Apache server,
//! [`LeaderTranslator`] if this server leads an Apache server.
//!
//! Both protocols have the same steps. The differences on links:
//!
//! - Apache expects an ACK for each proposal; ours cover all earlier ones.
//! - Apache's pings have no numbers. The answer contains the sessions that clients have used.
//! - A snapshot has neither a length nor a checksum.
//! - Apache's leader has no read index for linearizable reads. See [`LearnerTranslator`].
//! - Apache's learners need their answers in the order of their requests.
//!
//! The modules, in reading order:
//!
//! - [`vote`][]: notifications of elections
//! - `learner`: the link to an Apache leader
//! - `leader`: the link to an Apache learner
//! - `order`: keeps the replies to an Apache learner in order

#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod leader;
mod learner;
mod order;
#[cfg(test)]
mod tests;
pub mod vote;

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use roo_proto::jute::DecodeError;
use roo_proto::quorum::packet::{Packet, PacketKind};
use roo_replica::peer_message::PeerMessage;

pub use leader::LeaderTranslator;
pub use learner::LearnerTranslator;

/// One side of a link with an Apache server.
pub trait Translator: Send {
    /// Translates all complete packets in `received`, and removes them from it.
    ///
    /// # Errors
    ///
    /// If the other server has violated the protocol.
    fn receive(&mut self, received: &mut BytesMut) -> Result<Vec<PeerMessage>, TranslationError>;

    /// Translates a message for the other server.
    ///
    /// # Errors
    /// If Apache's protocol has no packet for it, so that the link must end.
    fn send(&mut self, message: PeerMessage, out: &mut Vec<u8>) -> Result<(), TranslationError>;
}

/// Why a link must be closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TranslationError {
    /// The other server sent bytes that aren't a valid packet.
    #[error("an invalid packet: {0}")]
    Invalid(#[from] DecodeError),
    /// The other server sent a packet that its role doesn't allow.
    #[error("an unexpected packet ({0})")]
    Unexpected(PacketKind),
    /// The other server has left too many pings unanswered.
    #[error("no answers to pings")]
    UnansweredPings,
    /// Apache's protocol has no packet for a message.
    #[error("Apache's protocol can't express this step")]
    Untranslatable,
}

/// Copies a packet's data. Keeping a slice instead would keep the whole receive buffer alive.
fn copy_data(data: Option<&Bytes>) -> Result<Bytes, DecodeError> {
    data.map(|data| Bytes::copy_from_slice(data))
        .ok_or(DecodeError::Null)
}

fn encode_packet(
    kind: PacketKind,
    zxid: roo_proto::ids::Zxid,
    data: Option<Bytes>,
    out: &mut Vec<u8>,
) {
    Packet::new(kind, zxid, data).encode(out);
}
