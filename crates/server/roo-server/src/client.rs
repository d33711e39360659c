//! Serves clients: their sockets and packets, and the reads that I/O threads answer themselves.
//!
//! - [`connection`][]: one client's [`stream`] and buffers, with [`transport`] between them
//! - [`listener`][]: the ports for clients
//! - [`io_thread`][]: the event loop of an I/O thread
//! - [`serving`][]: handles each packet, with `login` for authentication packets
//! - [`keeper`][]: requests of ClickHouse Keeper's clients, and [`dialect`] their wire format
//! - [`administration`][]: forwards admin commands to the admin thread
//! - [`scheduler`], [`work_budget`], [`fair_share`] and [`admission`]: decide when a request must
//!   wait
//! - [`reply_cache`] and [`shared_output`]: lists and large values that many clients read
//! - `sampling`: samples requests for the web console's view of the load

pub mod administration;
pub mod admission;
pub mod connection;
pub mod dialect;
pub mod fair_share;
pub mod io_thread;
pub mod keeper;
pub mod limit_warnings;
pub mod listener;
mod login;
mod long_reads;
pub mod reply_cache;
mod sampling;
pub mod scheduler;
pub mod serving;
pub mod shared_output;
pub mod stream;
pub mod transport;
pub mod work_budget;
