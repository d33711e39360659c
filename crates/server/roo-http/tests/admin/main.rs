//! Tests the admin server of a whole server, over HTTP.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod access;
mod api;
mod client;
mod commands;
mod console;
mod data_commands;
mod gateway;
mod https;
mod https_settings;
mod limits;
mod probes;
mod prometheus;
