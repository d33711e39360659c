//! Keeps this server's copy of the registry (the CAs, hosts and certificates that an ensemble of
//! `roo init` trusts) equal to the other servers' copies. This is in this crate because writing to
//! the tree takes a client of the gateway.
//!
//! Changes normally arrive through the tree. Servers also ask each other, so that a revocation reaches one that
//! is far behind or has no leader.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use roo_base::fatal::ExitOnPanic;
use roo_base::log_limiter::LogLimiter;
use roo_client::{Acl, Client, CreateOptions, ErrorKind, NodeKind, Version};
use roo_credentials::hash;
use roo_credentials::registry::{REGISTRY_PATH, Registry};
use roo_credentials::trust_store::TrustStore;
use roo_proto::acl::Id;
use roo_proto::ids::ServerId;
use roo_server::access::SUPER;
use roo_server::shared::credentials::{CA_KEYS_QUERY, REGISTRY_QUERY, enforce};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::http::Backend;

/// How often open connections and the copy in the tree are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the thread, on a host of `roo init`. It ends when the result is dropped.
pub(crate) fn start(backend: Backend) -> io::Result<Option<oneshot::Sender<()>>> {
    let Some(trust) = backend.admin.config.pki.trust.clone() else {
        return Ok(None);
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (stop, stopped) = oneshot::channel();
    let errors = LogLimiter::default();
    let run = async move || {
        let shared = &backend.admin.shared;
        let update_tree = async || {
            if backend.admin.is_serving()
                && let Err(error) = publish(&backend, &trust).await
                && *error.kind() != ErrorKind::ConnectionLoss
                && errors.is_due(shared.clock.now())
            {
                tracing::info!("cannot write {REGISTRY_PATH}, and will try again: {error}");
            }
        };
        tokio::select! {
            () = repeat(CHECK_INTERVAL, async || enforce(shared, &trust)) => {}
            () = repeat(CHECK_INTERVAL, update_tree) => {}
            () = repeat(QUERY_INTERVAL, async || query_peers(&backend, &trust).await) => {}
            _ = stopped => {}
        }
    };
    roo_base::thread::spawn("credentials", move || {
        let _guard = ExitOnPanic("credentials");
        runtime.block_on(run());
    })?;
    Ok(Some(stop))
}

async fn repeat(interval: Duration, work: impl AsyncFn()) {
    loop {
        work().await;
        sleep(interval).await;
    }
}

/// The server itself, as a client with all permissions.
pub(crate) fn superuser() -> roo_gateway::Caller {
    roo_gateway::Caller {
        address: ([127, 0, 0, 1], 0).into(),
        ids: [Id::new(SUPER, "")].into(),
        is_secure: true,
    }
}

/// Returns when the tree has everything that this server knows.
pub(crate) async fn publish(backend: &Backend, trust: &TrustStore) -> roo_client::Result<()> {
    let stored = {
        let state = backend.admin.shared.state.read();
        state
            .tree
            .find(REGISTRY_PATH)
            .and_then(|it| state.tree.data(it))
            .map(Vec::from)
    };
    if stored.is_some_and(|it| is_current(trust, &it)) {
        return Ok(());
    }
    let client = backend
        .gateway
        .session(&superuser(), Duration::from_secs(10), None)
        .await?;
    loop {
        client.sync(REGISTRY_PATH).await?;
        enforce(&backend.admin.shared, trust);
        match write_node(&client, trust).await {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::BadVersion | ErrorKind::NodeExists | ErrorKind::NoNode
                ) => {}
            written => return written,
        }
    }
}

/// Merges the node's content, and returns whether it lacks nothing.
fn is_current(trust: &TrustStore, json: &[u8]) -> bool {
    if trust.registry().to_json().as_bytes() == json {
        return true;
    }
    if !trust.merge_json(json) {
        return false;
    }
    // Servers may describe one entry differently, and mustn't overwrite each other for ever.
    serde_json::from_slice::<Registry>(json).is_ok_and(|stored| {
        let (own, mut merged) = (trust.registry(), stored.clone());
        merged.merge(&own);
        merged == stored && own.hosts.keys().all(|it| stored.hosts.contains_key(it))
    })
}

async fn write_node(client: &Client, trust: &TrustStore) -> roo_client::Result<()> {
    match client.get(REGISTRY_PATH).await {
        Ok(node) if is_current(trust, &node.data) => return Ok(()),
        Ok(node) => {
            let (own, version) = (trust.registry(), Version::Exactly(node.stat.version));
            if serde_json::from_slice::<Registry>(&node.data).is_ok_and(|it| it.id == own.id) {
                return client
                    .set(REGISTRY_PATH, own.to_json(), version)
                    .await
                    .map(drop);
            }
            // The node isn't this ensemble's registry. Create it again, because its ACL may let its
            // creator read it.
            client.delete(REGISTRY_PATH, version).await?;
        }
        Err(error) if *error.kind() == ErrorKind::NoNode => {}
        Err(error) => return Err(error),
    }
    let only_superusers =
        CreateOptions::new(NodeKind::Persistent, vec![Acl::new(0, "world", "anyone")]);
    client
        .create(REGISTRY_PATH, trust.registry().to_json(), only_superusers)
        .await
        .map(drop)
}

async fn query_peers(backend: &Backend, trust: &Arc<TrustStore>) {
    let (Some(links), Some(member)) = (&backend.admin.links, &backend.admin.config.ensemble) else {
        return;
    };
    let query = format!("{REGISTRY_QUERY}{}", hash(&trust.registry().to_json()));
    let ask = async |peer: ServerId| {
        if peer == member.me || !trust.is_authenticated(peer) {
            return Some(peer);
        }
        let theirs = links.query(peer, query.clone().into()).await.ok()?;
        (theirs.is_empty() || trust.merge_json(&theirs)).then_some(())?;
        let registry = trust.registry();
        if registry.hosts.get(&trust.key.id())?.ca_generation < registry.ca_generation() {
            let response = links.query(peer, CA_KEYS_QUERY.into()).await.ok()?;
            let (dir, keys) = (
                trust.dir.clone(),
                serde_json::from_slice::<Vec<String>>(&response).ok()?,
            );
            // `certificate_watch` reports a disk that can't be written.
            tokio::task::spawn_blocking(move || dir.write_ca_keys(&registry, &keys))
                .await
                .ok()?
                .ok()?;
        }
        Some(peer)
    };
    let ensemble = backend.admin.shared.ensemble.active.lock().clone();
    let answered = join_all(ensemble.members.keys().copied().map(&ask)).await;
    let voters = answered
        .into_iter()
        .flatten()
        .filter(|id| ensemble.is_voter(*id));
    trust.has_asked_majority.fetch_or(
        2 * voters.count() > ensemble.voters().count(),
        Ordering::SeqCst,
    );
}
