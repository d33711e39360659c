//! The small files that describe the logs and snapshots.
//!
//! - [`state_file`][]: `roo.state`, against which a start verifies the other files. It includes
//!   `predecessors` (the last zxid before each epoch) and [`health`] (recent damage)
//! - [`meta_file`][]: `roo.meta`, with the cluster id; `syntax`: what it has in common with `roo.state`
//! - [`ensemble_file`][]: the ensemble in which this server last served
//! - [`epoch_file`][]: the accepted and the current epoch
//! - [`log_location`][]: which directories belong together

pub mod ensemble_file;
pub mod epoch_file;
pub mod health;
pub mod log_location;
pub mod meta_file;
pub(crate) mod predecessors;
pub mod state_file;
pub(crate) mod syntax;
