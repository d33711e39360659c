//! The links between the servers of an ensemble: dialling, authentication, and bounded queues. This
//! crate carries the messages of `roo-zab` and `roo-replica` but doesn't interpret them.
//!
//! The modules, in reading order. Each one uses only those listed after it, except that `grpc`
//! doesn't use `apache`:
//!
//! - `links`: [`PeerLinks`], the interface for the server; it chooses the protocol
//! - `grpc`: the protocol of RooKeeper servers
//! - `apache`: the protocols of Apache ZooKeeper servers
//! - `transport`: what both protocols share: listening, dialling, admission, queues
//! - [`parameters`][]: the settings
//! - [`login`], [`secret`] and [`tls`]: how servers authenticate each other
//! - `stream`: the byte streams that protocols run on
//! - `refusal`: reports the servers that are refused
//! - [`events`] and `error`: the events and errors that are reported to the server
//! - `limits`: the constants

mod apache;
mod error;
pub mod events;
mod grpc;
mod limits;
mod links;
pub mod login;
pub mod parameters;
mod refusal;
pub mod secret;
mod stream;
#[cfg(test)]
mod tests;
pub mod tls;
mod transport;

pub use error::StartError;
pub use events::{
    Asker, ClientPortNumbers, ClusterId, LinkGone, PeerEvent, PeerEvents, Permit, RefusalReason,
};
pub use limits::BACK_OFF_MAX;
pub use links::PeerLinks;
pub use parameters::{Joiners, Parameters};
pub use tls::PeerTls;
pub use transport::unidentified::{UnidentifiedConnections, UnidentifiedPermit};
