//! The data directory, byte-compatible with Apache ZooKeeper's: transaction logs, snapshots,
//! epochs, and the lock.
//!
//! This crate doesn't interpret transactions and snapshots: both are bytes with a zxid.
//!
//! The modules, in reading order:
//!
//! - [`invariants`][]: what holds for the files, even after a crash
//! - [`disk`][]: the interface to the file system, and its simulated variants
//! - [`file_name`][]: the names of logs and snapshots
//! - [`log`] and [`snapshot_file`]: their formats; [`history`]: the part of the log that a learner lacks
//! - [`encryption`][]: encrypts them with [`keys`]; [`rewriting`]: changes the key of existing files
//! - [`metadata`][]: the small files beside them
//! - [`data_dir`][]: opening and locking the directories
//! - [`recovery`][]: loading and verifying the files when a server starts
//! - [`store`][]: all writes of a running server
//! - [`repair`][]: finding damage, and replacing files; [`replaced_files`]: where the old ones stay
//! - [`purge`][]: deleting old files; [`space`]: how much free space a server needs
//! - [`error`][]: the errors; [`injected_bugs`][]: bugs that the simulator must find

pub mod data_dir;
pub mod disk;
pub mod encryption;
pub mod error;
pub mod file_name;
pub mod history;
pub mod injected_bugs;
pub mod invariants;
pub mod keys;
pub mod log;
pub mod metadata;
pub mod purge;
pub mod recovery;
pub mod repair;
pub mod replaced_files;
pub mod rewriting;
pub mod snapshot_file;
pub mod space;
pub mod store;
#[cfg(test)]
mod testing;
