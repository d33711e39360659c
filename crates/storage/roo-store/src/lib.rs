//! The data directory, byte-compatible with Apache ZooKeeper's: transaction logs, snapshots,
//! epochs, and the lock.
//!
//! This crate doesn't interpret transactions and snapshots: both are bytes with a zxid.
//!
//! The modules, in reading order:
//!
//! - [`invariants`][]: what holds for the files, even after a crash
//! - [`disk`][]: the interface to the file system; [`sim_disk`]: a simulated one that loses unsynced
//!   data; [`overlay_disk`]: one that keeps all changes in memory
//! - [`unsynced_disk`][]: the file system without syncs, for temporary servers
//! - [`file_name`][]: the names of logs and snapshots
//! - [`log`] and [`snapshot_file`]: their formats; [`encryption`]: encrypting them with [`keys`]
//! - [`data_dir`][]: opening and locking the directories
//! - [`state_file`][]: `roo.state`, against which a start verifies the other files. It includes
//!   [`predecessors`] (the last zxid before each epoch) and [`health`] (recent damage)
//! - [`recovery`][]: loading and verifying the files when a server starts
//! - [`store`][]: all writes of a running server; [`scrub`]: checking its files for damage
//! - [`history_replacement`][]: moving obsolete or damaged files aside; [`replaced_files`]: the
//!   directories that keep them
//! - [`salvage`][]: rebuilding a damaged log from the records of all servers
//! - [`history`][]: reading the log for another server
//! - [`epoch_file`][]: the accepted and the current epoch
//! - [`ensemble_file`][]: the ensemble in which this server last served
//! - [`meta`][]: `roo.meta`, with the cluster id and that ensemble; `metadata_file`: what it has in
//!   common with `roo.state`
//! - [`log_location`][]: which directories belong together
//! - [`space`][]: how much free space a server needs
//! - [`retention`][]: purging old files; [`rewriting`]: encrypting or decrypting existing ones
//! - [`small_file`][]: replacing small files atomically
//! - [`mailbox`][]: messages from `roo recover`; [`retirement`]: emptying a directory for it
//! - `aligned_buffer`: memory for direct I/O
//! - [`error`][]: the errors; [`injected_bugs`][]: bugs that the simulator must find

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
pub mod injected_bugs;
pub mod invariants;
pub mod keys;
pub mod log;
pub mod log_location;
pub mod mailbox;
pub mod meta;
mod metadata_file;
pub mod overlay_disk;
pub mod predecessors;
pub mod recovery;
pub mod replaced_files;
pub mod retention;
pub mod retirement;
pub mod rewriting;
pub mod salvage;
pub mod scrub;
pub mod sim_disk;
pub mod small_file;
pub mod snapshot_file;
pub mod space;
pub mod state_file;
pub mod store;
#[cfg(test)]
mod testing;
pub mod unsynced_disk;
