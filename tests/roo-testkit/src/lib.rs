//! The harness of the tests that run real servers. In reading order:
//!
//! - [`wait`] polls until a condition holds, and [`text`] checks output.
//! - [`process`] runs child processes.
//! - [`servers`] starts one server, and [`cluster`] several.
//! - [`wire`] is a client down to the bytes, and [`session`] a synchronous one on top of it.
//! - [`http`] sends raw HTTP requests.
//! - [`writers`] write during a scenario, and check that nothing acknowledged is lost.
//! - [`proxy`] breaks connections, and [`disk`] damages files.
//! - [`apache`] downloads releases of Apache ZooKeeper, and [`cache`] shares the downloads.
//! - [`kdc`] runs Kerberos.
//! - [`random`] generates reproducible random numbers.
//!
//! This crate uses none of our other crates, so that a test never relies on the code that it tests.

pub mod apache;
pub mod cache;
pub mod cluster;
pub mod disk;
pub mod http;
pub mod kdc;
mod ports;
pub mod process;
pub mod proxy;
pub mod random;
pub mod servers;
pub mod session;
pub mod text;
pub mod wait;
pub mod wire;
pub mod writers;
