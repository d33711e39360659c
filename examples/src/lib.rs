//! What all examples share: how to connect. Each program in `src/bin` plays every part of its case
//! itself, with a session for each. The book shows the programs.

use std::time::Duration;

use roo_client::{Client, Options, Result};

/// Opens a new session with the servers in `ROO_SERVERS`, or with 127.0.0.1:2181.
///
/// # Errors
/// Those of [`Client::connect`].
pub async fn connect() -> Result<Client> {
    let servers = std::env::var("ROO_SERVERS").unwrap_or_else(|_| "127.0.0.1:2181".into());
    let options = Options::default().with_session_timeout(Duration::from_secs(10));
    Client::connect(&servers, options).await
}
