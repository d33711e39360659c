//! A server's metrics, audit log and traces. This crate records them; `roo-server` exports the
//! metrics.
//!
//! - [`stats`][]: sums, histograms, and the statistics of a connection
//! - [`counters`][]: everything that the whole server counts and measures
//! - [`disk_monitor`][]: notices a stalled disk
//! - [`recent_problems`][]: the latest warnings and errors
//! - [`audit`][]: the audit log
//! - [`traces`][]: OpenTelemetry traces of writes

pub mod audit;
pub mod counters;
pub mod disk_monitor;
pub mod recent_problems;
pub mod stats;
pub mod traces;
