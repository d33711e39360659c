//! Liveness and readiness probes for supervisors such as Kubernetes.
//!
//! `/livez` succeeds unless the process hangs, because that is the only problem that a restart
//! fixes. `/readyz` reports whether clients should be sent to this server, with the reason in the
//! body.

use std::sync::atomic::Ordering;

use hyper::StatusCode;
use roo_replica::Role;

use super::state::{Backend, Loaded};

pub(super) async fn live() -> &'static str {
    "ok\n"
}

pub(super) async fn ready(backend: Loaded) -> (StatusCode, String) {
    match readiness(backend.as_deref()) {
        Ok(text) => (StatusCode::OK, format!("ready: {text}\n")),
        Err(text) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not ready: {text}\n"),
        ),
    }
}

/// `Ok` if the server is ready for clients. Both variants contain an explanation.
fn readiness(backend: Option<&Backend>) -> Result<&'static str, &'static str> {
    let backend = backend.ok_or("loading the data")?;
    let admin = &backend.admin;
    if admin
        .shared
        .clients
        .is_shutting_down
        .load(Ordering::Relaxed)
    {
        return Err("this server is stopping");
    }
    if admin.shared.is_blocked_by_revocation_list() {
        return Err("a revocation list in ssl.crl.files has expired, so clients are refused");
    }
    if let Some(reason) = admin.shared.ensemble.not_ready_reason() {
        return Err(reason);
    }
    // A read-only server isn't ready: it rejects most clients, which should be routed elsewhere.
    match admin.shared.ensemble.role.lock().0 {
        Role::Standalone => Ok("this server is standalone"),
        Role::Leading { .. } => Ok("this server leads its ensemble"),
        Role::Learning { observer: true, .. } => Ok("this server observes its leader"),
        Role::Learning { .. } => Ok("this server follows its leader"),
        Role::ReadOnly if admin.config.ensemble.is_none() => {
            Err("the disk is full, so this server only serves reads")
        }
        Role::ReadOnly => Err("there is no leader, so this server only serves reads"),
        Role::Looking if admin.is_disk_full() => {
            Err("the disk is full, so this server can't join its ensemble")
        }
        Role::Looking => Err("there is no leader, or this server is still catching up"),
    }
}
