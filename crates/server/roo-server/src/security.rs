//! Finds out who a client is. [`crate::access`] decides what it may do.
//!
//! - [`auth`][]: the identities of clients
//! - [`login_throttle`][]: slows down the guessing of passwords
//! - [`kerberos`][]: the server's keytab
//! - [`acceptor`][]: TLS handshakes, and the identities that certificates prove

pub mod acceptor;
pub mod auth;
pub mod kerberos;
pub mod login_throttle;
