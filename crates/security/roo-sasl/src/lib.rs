//! SASL authentication, of clients to a server and between the servers of an ensemble.
//!
//! This crate does no I/O: it takes a received token and returns the token to send back. Random
//! numbers and the time are arguments. The modules, in reading order:
//!
//! - [`exchange`][]: both sides of an exchange, whatever the mechanism
//! - `mechanism`: the steps and errors of all mechanisms
//! - [`users`][]: names and passwords
//! - `digest_md5` and `scram`: the mechanisms DIGEST-MD5 and SCRAM-SHA-256
//! - [`gssapi`][]: the mechanism GSSAPI, which is Kerberos
//! - [`jaas`][]: parses Java's JAAS configuration files
//! - [`principal`][]: maps Kerberos principals to user names

#![warn(missing_docs)]
#![forbid(unsafe_code)]
#![deny(clippy::indexing_slicing)]
#![cfg_attr(test, allow(clippy::indexing_slicing))]

mod digest_md5;
pub mod exchange;
pub mod gssapi;
pub mod jaas;
mod mechanism;
pub mod principal;
mod scram;
pub mod users;

pub use exchange::{ClientExchange, SaslServer, ServerExchange};
pub use gssapi::Kerberos;
pub use mechanism::{Mechanism, SaslError, Step};
pub use users::{Credentials, Users};

/// What a login is for. Both sides of DIGEST-MD5 must name the same service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Service {
    /// The name of the protocol.
    pub protocol: &'static str,
    /// The name of the server, which is also the realm.
    pub realm: &'static str,
}

impl Service {
    /// Clients that log in to a server.
    pub const CLIENTS: Self = Self {
        protocol: "zookeeper",
        realm: "zk-sasl-md5",
    };
    /// Servers of an ensemble that log in to each other.
    pub const SERVERS: Self = Self {
        protocol: "zookeeper-quorum",
        realm: "zk-quorum-sasl-md5",
    };
}

/// Random bytes for one exchange. They must come from the operating system and be used only once.
pub type Random = [u8; 32];
