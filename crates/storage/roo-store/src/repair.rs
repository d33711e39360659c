//! Finds damage, and replaces files that are damaged or obsolete.
//!
//! - [`scrub`][]: checks the files of a running server
//! - [`salvage`][]: rebuilds a damaged log from the records of all servers
//! - [`history_replacement`][]: moves files aside
//! - [`mailbox`][]: messages from `roo recover`; [`rejoin`]: empties a directory for it

pub mod history_replacement;
pub mod mailbox;
pub mod rejoin;
pub mod salvage;
pub mod scrub;
