//! The server: sockets, threads and files around the replica. It serves no HTTP.
//!
//! The modules are layers, and each uses only those after it:
//!
//! - [`server`][]: starts and stops everything
//! - [`admin`][]: admin commands, four-letter words, and the export of metrics
//! - [`replication`][]: the replica's loop, and the other servers
//! - `start_error`: why a server can't start
//! - [`storage`][]: the log, snapshots and backups
//! - [`client`][]: I/O threads and connections
//! - [`access`][]: who may do what, on every port
//! - [`shared`][]: the data that the threads share, and the messages between them
//! - [`security`][]: identities, from passwords, Kerberos and certificates
//!
//! `roo-http` builds on this crate. It uses [`server::BoundServer`] and [`server::RunningServer`]
//! to start and stop the server, [`admin`] to run commands, [`access`] to authorise callers,
//! [`shared::Shared`] to read the state, [`shared::ConsoleHooks`] for callbacks, [`shared::local`]
//! for the gateway's sessions, and [`storage`] to request and read snapshots.

pub mod access;
pub mod admin;
pub mod client;
pub mod replication;
pub mod security;
pub mod server;
pub mod shared;
mod start_error;
pub mod storage;
pub mod testing;
