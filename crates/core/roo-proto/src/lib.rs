//! The client protocol, and the records in logs and snapshots: jute records, requests, replies, and
//! transactions.
//!
//! This crate does no I/O and has no access to clocks or threads. The modules, in reading order:
//!
//! - [`ids`], [`acl`], [`stat`], [`error_code`], [`op_code`]: basic types
//! - [`jute`][]: the encoding of records; [`frame`]: the length before each packet
//! - [`connect`][]: the handshake
//! - [`request`] and [`reply`]: what clients send and receive
//! - [`keeper`][]: ClickHouse Keeper's extensions of the protocol
//! - [`pages`][]: RooKeeper's own request for a part of a node's children
//! - [`feed`][]: RooKeeper's own request for the changes in a subtree
//! - [`restore`][]: RooKeeper's own requests that keep a node's kind and counters
//! - [`admin`][]: RooKeeper's own requests for operators
//! - [`four_letter_word`][]: what operators send instead of a handshake
//! - [`txn`][]: transactions, the changes that the leader proposes
//! - [`path`][]: the rules for znode paths
//! - [`quota`][]: the nodes that hold quotas, and their text
//! - [`ensemble`][]: the servers of an ensemble
//! - [`quorum`][]: what the servers of an Apache ensemble send to each other
//! - [`recovery`][]: the state of a server that can't trust its files
//! - [`lineage`][]: whether one server's history contains another's
//! - [`properties`][]: the syntax of configuration files; [`settings`]: values in them
//! - [`chunk_pool`][]: memory for short-lived buffers
//! - [`knob`][]: limits that the simulator can make small
//! - [`feature`][]: the error for a Cargo feature that a build doesn't have

#![warn(missing_docs)]
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::indexing_slicing, clippy::wildcard_enum_match_arm)]
#![cfg_attr(test, allow(clippy::indexing_slicing))]
extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod acl;
pub mod admin;
pub mod chunk_pool;
pub mod connect;
pub mod ensemble;
pub mod error_code;
pub mod feature;
pub mod feed;
pub mod four_letter_word;
pub mod frame;
pub mod ids;
pub mod jute;
pub mod keeper;
pub mod knob;
pub mod lineage;
pub mod op_code;
pub mod pages;
pub mod path;
pub mod properties;
pub mod quorum;
pub mod quota;
pub mod recovery;
pub mod reply;
pub mod request;
pub mod restore;
pub mod settings;
pub mod stat;
pub mod txn;
