//! The credentials of servers and operators, in the formats that the server and the commands share.
//!
//! - [`admin_token`][]: lets users who can read a server's data directory run its admin commands
//! - [`host_dir`][]: the files that `roo init` and `roo join` create, and the renewal of certificates
//! - [`registry`][]: whom such an ensemble trusts; [`trust_store`][]: a running server's copy of that
//! - [`change`][]: what operators can change in it; [`issued`][]: the certificates that one host has issued
//! - [`join`][]: tokens and messages with which a host joins
//! - [`peer_secret`] and [`peer_tls`]: how servers authenticate each other

pub mod admin_token;
pub mod change;
pub mod host_dir;
pub mod issued;
pub mod join;
pub mod peer_secret;
pub mod peer_tls;
pub mod registry;
pub mod trust_store;

use std::io;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ctutils::CtEq as _;
use sha2::{Digest as _, Sha256};

/// Generates 144 random bits, as 24 characters that are safe in URLs and shells.
///
/// # Errors
/// If the system has no random numbers.
pub fn random_text() -> io::Result<String> {
    let mut bytes = [0; 18];
    getrandom::fill(&mut bytes)?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}

/// Compares two secrets in constant time.
#[must_use]
pub fn is_same_secret(one: &str, other: &str) -> bool {
    one.as_bytes().ct_eq(other.as_bytes()).to_bool()
}

/// The SHA-256 of a text, in characters that are safe in URLs and shells.
#[must_use]
pub fn hash(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}
