//! Small utilities that the server's crates share.
//!
//! - [`limits`][]: the fixed limits that several modules share
//! - [`memory`][]: the memory budget of the process
//! - [`buffer_pool`][]: empty buffers for reuse
//! - [`clock`], [`random`], [`thread`] and [`queue`]: time, random numbers, threads, batch queues
//! - [`fatal`][]: ends the process
//! - [`log_limiter`][]: limits how often a message is logged
//! - [`caller`][]: groups client addresses for limits; the reasons for failed logins
//! - [`ownership`][]: advice about the permissions of files
//! - [`java_text`][]: Java's notation for numbers, dates and addresses

pub mod buffer_pool;
pub mod caller;
pub mod clock;
pub mod fatal;
pub mod java_text;
pub mod limits;
pub mod log_limiter;
pub mod memory;
pub mod ownership;
pub mod queue;
pub mod random;
pub mod thread;
