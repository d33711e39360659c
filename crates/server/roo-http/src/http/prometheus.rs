//! Serves `/metrics` for Prometheus: on the admin port, and also on a dedicated port if
//! `metricsProvider.className` selects Prometheus. Java: `PrometheusMetricsProvider`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use hyper::{StatusCode, Uri};
use roo_gateway::http::Query;
use roo_gateway::spawn_blocking_with_permit;
use roo_server::admin::metrics::prometheus::render;

use super::response::{error_page, respond};
use super::state::{AppState, Loaded};

const PROMETHEUS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// All metrics, or those that the query names: `?name[]=a&name[]=b`.
pub(super) async fn metrics(
    State(state): State<Arc<AppState>>,
    backend: Loaded,
    uri: Uri,
) -> Response {
    let Some(backend) = backend else {
        let text = "The server is loading its data.";
        return error_page(StatusCode::SERVICE_UNAVAILABLE, text);
    };
    // This can't fail, because the semaphore is never closed.
    let permit = Arc::clone(&state.metrics_permits).acquire_owned().await;
    let mut query = Query::parse(uri.query());
    let names: Vec<String> = std::iter::from_fn(|| query.take("name[]")).collect();
    let admin = Arc::clone(&backend.admin);
    match spawn_blocking_with_permit(permit, move || render(&admin.metrics, &names)).await {
        Ok((text, _)) => respond(StatusCode::OK, PROMETHEUS_CONTENT_TYPE, text),
        Err(_) => error_page(StatusCode::INTERNAL_SERVER_ERROR, "There are no metrics."),
    }
}
