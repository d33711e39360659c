//! Kerberos 5 in pure Rust, as far as clients and servers of ZooKeeper need it: GSS-API's mechanism
//! `krb5` (RFC 4121) with AES keys, and logins at a KDC.
//!
//! Only [`system`] does I/O. Everywhere else, the time, random seeds and the content of files are
//! arguments. Not supported on purpose: DES and RC4, passwords, SPNEGO, delegation, and
//! encryption of the data that follows a login. The modules, in reading order:
//!
//! - [`principal`][]: names
//! - [`key`][]: encryption and checksums; [`random`]: random numbers from a seed
//! - [`keytab`][]: files with the keys of services
//! - [`acceptor`][]: the server's side of a login; [`replay`] detects repeated ones
//! - [`context`][]: signed messages after a login
//! - [`initiator`][]: the client's side of a login
//! - [`credential_cache`][]: files with the tickets that `kinit` gets
//! - [`login`][]: getting tickets from a KDC; [`krb5_conf`]: where the KDCs are
//! - [`system`][]: this machine's files, and connections to KDCs
//! - [`issuer`][]: tickets and keytabs for tests
//! - `messages`, `gss` and `cursor`: the encodings of messages, tokens and files

#![warn(missing_docs)]
#![forbid(unsafe_code)]
#![deny(clippy::indexing_slicing, clippy::wildcard_enum_match_arm)]
#![cfg_attr(test, allow(clippy::indexing_slicing))]

pub mod acceptor;
pub mod context;
pub mod credential_cache;
mod cursor;
mod gss;
pub mod initiator;
pub mod issuer;
pub mod key;
pub mod keytab;
pub mod krb5_conf;
pub mod login;
mod messages;
pub mod principal;
pub mod random;
pub mod replay;
pub mod system;

use std::time::Duration;

/// The largest token that is decoded. Tickets with the group memberships of Active Directory have
/// up to 48,000 bytes.
pub const MAX_TOKEN: usize = 64 * 1024;

/// The time since the Unix epoch.
pub type Timestamp = Duration;

/// Compares two secrets in constant time.
#[must_use]
pub fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    use ctutils::CtEq as _;
    a.len() == b.len() && a.ct_eq(b).to_bool()
}
