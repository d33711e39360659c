//! Continuous backups in a directory or object storage: snapshots, and the committed transactions
//! between them, from which any moment can be restored.
//!
//! Like `roo-store`, this crate doesn't interpret transactions and snapshots.
//!
//! The modules, in reading order:
//!
//! - [`object`][]: snapshots and log segments, and how their names encode their metadata
//! - [`location`][]: where a backup is, and the credentials for it
//! - [`store`][]: uploading, listing, downloading and deleting objects
//! - `storage`: where the objects are: in a [`directory`], or in the `cloud` with the feature of that
//!   name
//! - [`catalogue`][]: what a backup contains
//! - [`moment`][]: the time or zxid to restore; [`plan`]: choosing the objects for a moment
//! - [`range`][]: choosing the objects for the changes between two moments
//! - [`mod@write`]: writing a data directory from a plan
//! - [`retention`][]: which objects are no longer needed
//! - [`upload`][]: saving a server's changes
//! - [`error`][]: the errors

pub mod catalogue;
#[cfg(feature = "cloud")]
mod cloud;
pub mod directory;
pub mod error;
pub mod location;
pub mod moment;
pub mod object;
pub mod plan;
pub mod range;
pub mod retention;
mod storage;
pub mod store;
pub mod upload;
pub mod write;
