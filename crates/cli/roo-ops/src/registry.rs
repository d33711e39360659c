//! Reads and changes the registry of an ensemble of `roo init`, as an operator.
//!
//! The registry lists the CAs, hosts and client certificates that the ensemble trusts.

use std::time::{Duration, Instant};

use roo_client::{Client, ErrorKind, Version};
use roo_credentials::registry::{REGISTRY_PATH, Registry};
use roo_credentials::trust_store::{REPORT_COMMAND, Report};
use roo_shell::failure::{Failure, Result};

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

/// The registry, with every change that was complete before the call.
pub(crate) async fn read(client: &Client) -> Result<Registry> {
    client.sync(REGISTRY_PATH).await?;
    let answer = client.admin(REPORT_COMMAND, &[]).await.map_err(explain)?;
    let server = NamedServer::from_address("the server".into());
    let link = ServerLink {
        server,
        client: client.clone(),
    };
    Ok(link.parse_answer::<Report>(&answer.json)?.registry)
}

/// Changes the registry, and returns the result once a quorum has it. `change` may be called several times.
pub(crate) async fn update(
    client: &Client,
    mut change: impl FnMut(&mut Registry) -> Result<()>,
) -> Result<Registry> {
    let written = poll(async || {
        // At its first start, and after a restore, a server may still have to write the node.
        let node = match client.get(REGISTRY_PATH).await {
            Err(error) if *error.kind() == ErrorKind::NoNode => None,
            node => Some(node.map_err(explain)?),
        };
        let mut registry = read(client).await?;
        let is_ours = |data: &[u8]| {
            serde_json::from_slice::<Registry>(data).is_ok_and(|it| it.id == registry.id)
        };
        let Some(node) = node.filter(|it| is_ours(&it.data)) else {
            return Ok(None);
        };
        change(&mut registry)?;
        match client
            .set(
                REGISTRY_PATH,
                registry.to_json(),
                Version::Exactly(node.stat.version),
            )
            .await
        {
            Err(error) if *error.kind() == ErrorKind::BadVersion => Ok(None),
            written => written.map(|_| Some(registry)).map_err(explain),
        }
    });
    written.await?.ok_or_else(|| {
        Failure::failed(format!(
            "cannot write {REGISTRY_PATH}; see the server's log"
        ))
    })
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
