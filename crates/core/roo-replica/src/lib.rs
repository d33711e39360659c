//! One server without its sockets and files: it orders requests, tracks sessions, and applies
//! and answers writes once they're safe on disk.
//!
//! This crate has no access to clocks, files, sockets or threads. The caller (the server or the
//! simulator) passes [`event::Event`]s to [`Replica::handle`] and executes the resulting
//! [`effect::Effect`]s immediately and in order. When there is something to apply, it calls
//! [`Replica::commit`] with write access to the state.
//!
//! Suggested reading order:
//!
//! - [`event`] and [`effect`]: the interface; [`peer_message`]: the messages between servers;
//!   [`config`]: the settings
//! - [`replica`]: passes each event to the server's role. Below it, `roles` contains the roles and
//!   their transitions, `handshake` creates and resumes sessions, `write_path` and `commit` take a
//!   write from the request to the log and on to the reply, and `read_path` handles reads that must
//!   wait. `keeper_reply` answers writes of ClickHouse Keeper's clients.
//! - `server`: the state that all roles share; `proposer`: turns writes into transactions
//! - `leader` and `learner`: the two ends of a link; `requests`: limits for learners
//! - [`lease`]: how long a server may serve its clients without hearing from a leader;
//!   `replica::elections`: keeps clients connected during an election; `replica::staleness`: keeps
//!   them from reading old data
//! - `digests`: detects which server's tree has diverged
//! - [`routing`]: which requests the I/O threads serve themselves
//! - [`read_index`]: linearizable reads on the I/O threads; `rounds`: combines their requests
//! - [`sessions`]: session expiry; [`session_keys`]: session ids and passwords; `local_sessions`:
//!   sessions that only one server knows
//! - `snapshotting`: when to take a snapshot; [`durable_log`]: when to publish it; [`reaper`]: when
//!   to delete expired nodes; [`backlog`]: when to make the leader wait for the disk
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]
extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod backlog;
pub mod config;
mod digests;
pub mod durable_log;
pub mod effect;
pub mod event;
mod keeper_reply;
mod leader;
mod learner;
pub mod lease;
mod local_sessions;
pub mod peer_message;
mod proposer;
pub mod read_index;
pub mod reaper;
pub mod replica;
mod requests;
mod rounds;
pub mod routing;
mod server;
pub mod session_keys;
pub mod sessions;
mod snapshotting;

pub use config::{Config, LocalSessions};
pub use effect::Role;
pub use replica::Replica;

#[cfg(test)]
mod tests;
