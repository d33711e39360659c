//! Reads and changes the registry of an ensemble of `roo init`, as an operator.
//!
//! The registry lists the CAs, hosts and client certificates that the ensemble trusts.

use std::time::{Duration, Instant};

use roo_client::{Client, ErrorKind};
use roo_command::failure::{Failure, Result};
use roo_credentials::change::{CHANGE_COMMAND, Change, Changed};
use roo_credentials::registry::Registry;
use roo_credentials::trust_store::{REPORT_COMMAND, Report};
use serde::de::DeserializeOwned;

use crate::administration::link::ServerLink;
use crate::servers::NamedServer;

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Converts an error, and says how to get the missing rights.
pub(crate) fn explain(error: roo_client::Error) -> Failure {
    if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::Unimplemented) {
        return Failure::failed(
            "this needs an ensemble of `roo init`, and an operator's credentials: run it on a host, as root \
             or as the server's user",
        );
    }
    error.into()
}

/// Runs an admin command that sees every change that was complete before the call.
pub(crate) async fn ask<T: DeserializeOwned>(
    client: &Client,
    command: &str,
    arguments: &[(&str, &str)],
) -> Result<T> {
    client.sync("/").await?;
    // Whoever is about to be revoked may be filling the server's queue.
    let attempt = async || match client.admin(command, arguments).await {
        Err(error) if *error.kind() == ErrorKind::Throttled => Ok(None),
        answer => answer.map(Some).map_err(explain),
    };
    let busy = || Failure::failed("the server is too busy; try another one with --server");
    let answer = poll(attempt).await?.ok_or_else(busy)?;
    let link = ServerLink {
        server: NamedServer::from_address("the server".into()),
        client: client.clone(),
    };
    link.parse_answer(&answer.json)
}

/// The registry, without the valid certificates of clients.
pub(crate) async fn read(client: &Client) -> Result<Registry> {
    Ok(ask::<Report>(client, REPORT_COMMAND, &[]).await?.registry)
}

/// Like [`read`], with the record of the certificate with this fingerprint, if there is one.
pub(crate) async fn read_with(client: &Client, fingerprint: &str) -> Result<Registry> {
    Ok(
        ask::<Report>(client, REPORT_COMMAND, &[("client", fingerprint)])
            .await?
            .registry,
    )
}

/// The whole registry.
pub(crate) async fn read_all(client: &Client) -> Result<Registry> {
    let mut all: Report = ask(client, REPORT_COMMAND, &[("after", "")]).await?;
    while let Some(after) = all.next {
        let page: Report = ask(client, REPORT_COMMAND, &[("after", &after)]).await?;
        all.registry.add_clients(page.registry.clients);
        all.next = page.next;
    }
    Ok(all.registry)
}

/// Asks a server for a change, and returns once a quorum has it.
pub(crate) async fn change(client: &Client, change: &Change) -> Result<Changed> {
    let json = serde_json::json!(change).to_string();
    ask(client, CHANGE_COMMAND, &[("change", &json)]).await
}

/// Repeats `attempt` until it returns something; `None` after half a minute.
pub(crate) async fn poll<T>(
    mut attempt: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<Option<T>> {
    let began = Instant::now();
    loop {
        let found = attempt().await?;
        if found.is_some() || began.elapsed() > TIMEOUT {
            return Ok(found);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
