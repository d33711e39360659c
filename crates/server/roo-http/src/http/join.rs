//! The join port, which gives the ensemble's credentials to a host with a valid token. The protocol is
//! described in [`roo_credentials::join`].

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Extension, Router};
use hyper::StatusCode;
use roo_client::Version;
use roo_config::auth::X509;
use roo_config::exposure::is_loopback;
use roo_credentials::host_dir::{CA, CA_KEY, HostDir, OPERATOR_SUBJECT, SECRET};
use roo_credentials::join::{Grant, JoinRequest, REGISTRY_PATH, Registry};
use roo_proto::acl::Id;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::listener::Caller;
use super::state::{AppState, Backend};
use crate::console::json;

const MAX_REQUEST_BYTES: usize = 4096;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A status and the reason. After 503, the host tries again.
type Refusal = (StatusCode, String);

fn unavailable(why: impl Display) -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, why.to_string())
}

fn refused(why: impl Display) -> Refusal {
    (StatusCode::FORBIDDEN, why.to_string())
}

pub(super) fn router(state: &Arc<AppState>) -> Router {
    let ca = async |State(state): State<Arc<AppState>>| read(backend(&state)?, CA);
    Router::new()
        .route("/ca", get(ca))
        .route("/join", post(join))
        .with_state(Arc::clone(state))
}

fn backend(state: &AppState) -> Result<&Backend, Refusal> {
    state
        .backend()
        .filter(|it| it.admin.is_serving())
        .ok_or_else(|| unavailable("it has no leader"))
}

fn read(backend: &Backend, name: &str) -> Result<String, Refusal> {
    HostDir(backend.admin.config.pki.dir.clone().unwrap_or_default())
        .read(name)
        .map_err(unavailable)
}

async fn join(
    State(state): State<Arc<AppState>>,
    Extension(caller): Extension<Arc<Caller>>,
    body: Body,
) -> Result<String, Refusal> {
    let backend = backend(&state)?;
    let body = backend
        .gateway
        .receive_body(body, MAX_REQUEST_BYTES)
        .await
        .ok()
        .filter(|_| caller.uses_tls);
    let request = body.and_then(|body| serde_json::from_slice(&body).ok());
    let request: JoinRequest =
        request.ok_or_else(|| refused("expected a request from `roo join`"))?;
    let grant = grant(backend, &request).await?;
    tracing::info!(from = %caller.address, host = request.host, token = request.token, "gave the ensemble's credentials to server {}", grant.id);
    Ok(json(&grant))
}

async fn grant(backend: &Backend, request: &JoinRequest) -> Result<Grant, Refusal> {
    let operator = roo_gateway::Caller {
        address: ([127, 0, 0, 1], 0).into(),
        ids: [Id::new(X509, OPERATOR_SUBJECT)].into(),
        is_secure: true,
    };
    let client = backend
        .gateway
        .client(&operator)
        .await
        .map_err(unavailable)?;
    client.sync(REGISTRY_PATH).await.map_err(unavailable)?;
    let node = client.get(REGISTRY_PATH).await.map_err(unavailable)?;
    let mut registry: Registry = serde_json::from_slice(&node.data).unwrap_or_default();
    let shared = &backend.admin.shared;
    let mut ensemble = Ensemble::clone(&shared.ensemble.active.lock());
    let ids: Vec<i64> = ensemble.members.keys().map(|id| id.0).collect();
    let id = registry
        .redeem(request, &ids, shared.clock.wall().0)
        .map_err(|why| refused(format!("{why}; run `roo token create` on a member")))?;
    if let Some(old) = request.replace
        && !ids.contains(&old)
    {
        return Err(refused(format!(
            "there is no server {old} to replace; see `roo status`"
        )));
    }
    if let Some(old) = request
        .replace
        .filter(|old| is_running(backend, ServerId(*old)))
    {
        return Err(unavailable(format!(
            "server {old} is still running: check the number, or stop it"
        )));
    }
    check_address(&mut ensemble, request)?;
    check_reachable(&request.host, request.peer_port).await?;
    let grant = Grant {
        id,
        ca: read(backend, CA)?,
        ca_key: read(backend, CA_KEY)?,
        secret: read(backend, SECRET)?,
        members: ensemble
            .members
            .iter()
            .map(|(id, line)| (id.0, line.to_string()))
            .collect(),
        plain_port: backend.admin.config.client_address.map(|it| it.port()),
    };
    // This fails if the token has been used or revoked meanwhile.
    client
        .set(
            REGISTRY_PATH,
            json(&registry),
            Version::Exactly(node.stat.version),
        )
        .await
        .map_err(unavailable)?;
    Ok(grant)
}

fn is_running(backend: &Backend, id: ServerId) -> bool {
    let (admin, peers) = (&backend.admin, backend.admin.shared.ensemble.peers.lock());
    admin.config.ensemble.as_ref().is_some_and(|it| it.me == id)
        || peers
            .iter()
            .any(|(peer, it)| peer == Some(id) && matches!(it.reachable, Some((true, _))))
}

/// Checks that the host's address is free. Removes the replaced member if the host takes its address.
fn check_address(ensemble: &mut Ensemble, request: &JoinRequest) -> Result<(), Refusal> {
    let (host, port) = (request.host.as_str(), request.peer_port);
    let addresses = ensemble
        .members
        .iter()
        .flat_map(|(id, line)| line.addresses.iter().map(|at| (id.0, at)));
    if addresses
        .clone()
        .any(|(_, at)| is_loopback(&at.host) != is_loopback(host))
    {
        return Err(refused(
            "loopback and non-loopback addresses can't be mixed: change --host",
        ));
    }
    let taken = addresses
        .clone()
        .find(|(_, at)| at.host.eq_ignore_ascii_case(host) && at.peer_port == port);
    match taken.map(|(id, _)| id) {
        Some(id) if request.replace == Some(id) => {
            ensemble.members.remove(&ServerId(id));
        }
        Some(id) => {
            return Err(refused(format!(
                "{host}:{port} is server {id}; if this host takes its place, add --replace {id}"
            )));
        }
        None => {}
    }
    Ok(())
}

/// A host that can only connect outwards would join, and fail when it has to lead.
async fn check_reachable(host: &str, port: u16) -> Result<(), Refusal> {
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await;
    connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map(drop).map_err(|error| refused(format!("it can't reach this host at {host}:{port} ({error}); open that port, or name the host with --host")))
}
