//! The data directory, byte-compatible with Apache ZooKeeper's: transaction logs, snapshots,
//! epochs, and the lock.
//!
//! This crate doesn't interpret transactions and snapshots: both are bytes with a zxid.
//!
//! The modules, in reading order:
//!
//! - [`disk`][]: the interface to the file system; [`sim_disk`]: a simulated one that loses unsynced
//!   data; [`overlay_disk`]: one that changes nothing
//! - [`unsynced_disk`][]: the file system without syncs, for temporary servers
//! - [`file_name`][]: the names of logs and snapshots
//! - [`log`] and [`snapshot_file`]: their formats; [`encryption`]: both encrypted, with [`keys`]
//! - [`data_dir`][]: opening and locking the directories
//! - [`state_file`][]: what the other files must contain, with [`predecessors`] and [`health`]
//! - [`recovery`][]: what a server starts from, and whether it can trust that
//! - [`store`][]: the changes of a running server; [`scrub`]: checking its files
//! - [`history_replacement`][]: giving up a part of the history; [`replaced_files`]: keeping its
//!   files
//! - [`history`][]: reading the log for another server
//! - [`epoch_file`][]: the accepted and the current epoch
//! - [`ensemble_file`][]: the ensemble in which this server last served
//! - [`identity`][]: which history a directory holds, and which directories belong together
//! - [`retention`][]: purging old files; [`rewriting`]: encrypting or decrypting existing ones
//! - [`small_file`][]: replacing small files atomically
//! - `aligned_buffer`: memory for direct I/O
//! - [`error`][]: the errors; [`rebreak`][]: known bugs, for the simulator

mod aligned_buffer;
pub mod data_dir;
pub mod disk;
pub mod encryption;
pub mod ensemble_file;
pub mod epoch_file;
pub mod error;
pub mod file_name;
pub mod health;
pub mod history;
pub mod history_replacement;
pub mod identity;
pub mod keys;
pub mod log;
pub mod overlay_disk;
pub mod predecessors;
pub mod rebreak;
pub mod recovery;
pub mod replaced_files;
pub mod retention;
pub mod rewriting;
pub mod scrub;
pub mod sim_disk;
pub mod small_file;
pub mod snapshot_file;
pub mod state_file;
pub mod store;
#[cfg(test)]
mod testing;
pub mod unsynced_disk;
