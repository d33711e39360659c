//! The deterministic state machine: applies transactions to the znode tree, and executes reads.
//!
//! This crate has no access to clocks, files, sockets or threads.
//!
//! Suggested reading order:
//! - [`rules`][]: the settings
//! - [`tree`] and [`acl_table`]: the znodes and their ACLs; `slab`: the arena for both
//! - [`state`][]: the tree and the sessions
//! - [`access`], `permissions`, `acl_index`, [`id_index`] and `distinguished_name`: access control
//! - [`prepare`] and [`pending`]: turning requests into transactions
//! - [`apply`][]: applying transactions
//! - [`cost`][]: what data costs in memory; [`progress`][]: signs of life during long work
//! - [`quota`] and [`expiry`]: quotas, containers and TTL nodes
//! - [`read`] and [`listing`]: read requests
//! - [`watch`][]: watches
//! - [`change_buffer`][]: the latest changes, for clients that have missed them
//! - `digest` and [`snapshot`]: checksums and snapshot files
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod access;
mod acl_index;
pub mod acl_table;
pub mod apply;
pub mod change_buffer;
pub mod cost;
mod digest;
mod distinguished_name;
pub mod expiry;
pub mod id_index;
pub mod listing;
pub mod pending;
mod permissions;
pub mod prepare;
pub mod progress;
pub mod quota;
pub mod read;
pub mod rules;
mod slab;
pub mod snapshot;
pub mod state;
#[cfg(test)]
mod testing;
pub mod tree;
pub mod watch;
