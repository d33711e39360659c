//! Runs the real `roo` binary with real servers, as people and scripts do.
#![allow(clippy::unwrap_used)]

mod administration;
mod backup;
mod bench;
mod console;
mod conventions;
mod coordination;
mod doctor;
mod ensemble;
mod faults;
mod features;
mod feed;
mod incidents;
mod members;
mod migrate;
mod mirror;
mod observe;
mod old_files;
mod output;
mod quota;
mod reconnections;
mod repair;
mod restored_readers;
mod scripts;
mod security;
mod server;
mod session_keys;
mod setup;
mod shell;
mod signing;
mod slow_link;
mod status;
mod subtrees;
mod support;
mod temporary;
mod test_crate;
