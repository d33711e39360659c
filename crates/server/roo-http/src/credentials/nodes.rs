//! Writes the nodes of the registry and the join tokens, which only servers may do.

use std::sync::Arc;
use std::time::Duration;

use roo_client::{Acl, Client, CreateOptions, ErrorKind, Multi, NodeKind, Result, Version};
use roo_credentials::registry::nodes::{CLIENTS, Nodes, REGISTRY, TOKENS, foreign_paths};
use roo_gateway::{Caller, Gateway};
use roo_proto::acl::Id;
use roo_proto::path;
use roo_server::access::SUPER;
use roo_server::shared::Shared;
use roo_state::access::SERVER;

/// A transaction ends once it has this many bytes, far below `jute.maxbuffer`.
const BATCH_BYTES: usize = 64 << 10;

const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A change of one node.
pub(crate) enum Write {
    Create(String, Vec<u8>),
    Set(String, Vec<u8>),
    Delete(String),
}

fn server() -> Caller {
    Caller {
        address: ([127, 0, 0, 1], 0).into(),
        ids: [Id::new(SUPER, ""), Id::new(SERVER, "")].into(),
        is_secure: true,
    }
}

/// Waits until this server has seen all earlier writes. It uses a shared session, so that a stranger's
/// request causes no write.
pub(crate) async fn sync(gateway: &Arc<Gateway>) -> Result<()> {
    gateway
        .client(&server())
        .await?
        .sync(path::PRIVATE)
        .await
        .map(drop)
}

/// Opens a session for the server itself, which has seen all earlier writes.
pub(crate) async fn connect(shared: &Shared, gateway: &Gateway) -> Result<Client> {
    let client = gateway.session(&server(), SESSION_TIMEOUT, None).await?;
    client.sync(path::PRIVATE).await?;
    let foreign = foreign_paths(&shared.state.read().tree);
    write_all(
        &client,
        &Vec::from_iter(foreign.into_iter().map(Write::Delete)),
    )
    .await?;
    for parent in [path::PRIVATE, REGISTRY, TOKENS, CLIENTS] {
        if client.exists(parent).await?.is_none() {
            match client.create(parent, [], options()).await {
                Err(error) if !is_conflict(&error) => return Err(error),
                _ => {}
            }
        }
    }
    Ok(client)
}

/// Only superusers can read the nodes.
fn options() -> CreateOptions {
    CreateOptions::new(NodeKind::Persistent, vec![Acl::new(0, "world", "anyone")])
}

/// Whether another server has changed the nodes since they were read.
pub(crate) fn is_conflict(error: &roo_client::Error) -> bool {
    use ErrorKind::{BadVersion, NoNode, NodeExists};
    matches!(error.kind(), BadVersion | NodeExists | NoNode)
}

fn with(multi: Multi, write: &Write) -> Multi {
    match write {
        Write::Create(path, data) => multi.create(path, data, options()),
        Write::Set(path, data) => multi.set(path, data, Version::Any),
        Write::Delete(path) => multi.delete(path, Version::Any),
    }
}

fn batches(writes: &[Write]) -> Vec<&[Write]> {
    let mut bytes = 0;
    let is_last = |write: &Write| {
        bytes += match write {
            Write::Create(path, data) | Write::Set(path, data) => path.len() + data.len(),
            Write::Delete(path) => path.len(),
        };
        let is_full = bytes >= BATCH_BYTES;
        bytes *= usize::from(!is_full);
        is_full
    };
    writes.split_inclusive(is_last).collect()
}

pub(crate) async fn write_all(client: &Client, writes: &[Write]) -> Result<()> {
    for batch in batches(writes) {
        client
            .multi(batch.iter().fold(Multi::default(), with))
            .await?;
    }
    Ok(())
}

/// Writes the entries in which `new` differs from `old`, unless the nodes at `parent` have changed since `old`
/// was read.
pub(crate) async fn replace(client: &Client, parent: &str, old: &Nodes, new: &Nodes) -> Result<()> {
    let path = |name| path::join(parent, name);
    let mut writes = Vec::new();
    for (name, json) in &new.entries {
        match old.entries.get(name) {
            None => writes.push(Write::Create(path(name), json.clone())),
            Some(stored) if stored != json => writes.push(Write::Set(path(name), json.clone())),
            Some(_) => {}
        }
    }
    let removed = old
        .entries
        .keys()
        .filter(|it| !new.entries.contains_key(*it));
    writes.extend(removed.map(|name| Write::Delete(path(name))));
    let mut version = old.version.unwrap_or(0);
    // Even without entries to write, there is one transaction.
    for batch in batches(&writes)
        .into_iter()
        .chain(writes.is_empty().then_some(&[][..]))
    {
        write_after(client, (parent, version), &new.header, batch).await?;
        version = version.wrapping_add(1);
    }
    Ok(())
}

/// Makes the writes in one transaction that also sets the header in `parent`, if that has this version.
pub(crate) async fn write_after(
    client: &Client,
    (parent, version): (&str, i32),
    header: &[u8],
    writes: &[Write],
) -> Result<()> {
    let header = Multi::default().set(parent, header, Version::Exactly(version));
    client
        .multi(writes.iter().fold(header, with))
        .await
        .map(drop)
}
