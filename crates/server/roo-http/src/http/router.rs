//! Builds the router of the admin port or of a metrics port, with the cross-origin checks for each
//! group of routes.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Extension, Router};
use hyper::header::STRICT_TRANSPORT_SECURITY;
use hyper::{Method, StatusCode};
use tower::ServiceExt as _;

use super::caller::Caller;
use super::cross_origin::{Exemption, guard};
use super::prometheus::metrics;
use super::response::error_page;
use super::state::{AppState, RouteSet};
use super::{api, console, probes};

/// All routes of a port. Requests must come through [`serve`].
pub(super) fn router(state: &Arc<AppState>) -> Router {
    let guard = |exemption| from_fn_with_state((Arc::clone(state), exemption), guard);
    let console = || {
        console::files(state)
            .route_layer(guard(Exemption::AnyOrigin))
            .merge(console::api(state).route_layer(guard(Exemption::None)))
    };
    if state.pages == RouteSet::Join {
        return super::join::router();
    }
    let api = || api::rest(state).route_layer(guard(Exemption::AllowedOrigins));
    if state.pages == RouteSet::Api {
        return api()
            .fallback(async || error_page(StatusCode::NOT_FOUND, "The API is below /v1/."));
    }
    if state.pages == RouteSet::Console {
        return console();
    }
    let monitoring = Router::new().route("/metrics", get(metrics).post(metrics));
    if state.pages == RouteSet::Metrics {
        return monitoring
            .fallback(async || error_page(StatusCode::NOT_FOUND, "The metrics are at /metrics."))
            .layer(guard(Exemption::AnyHost))
            .with_state(Arc::clone(state));
    }
    let monitoring = monitoring
        .route("/livez", get(probes::live))
        .route("/readyz", get(probes::ready));
    if state.config.is_strict {
        let commands = Router::new()
            .fallback(commands)
            .layer(guard(Exemption::None));
        return commands
            .merge(monitoring.route_layer(guard(Exemption::AnyHost)))
            .with_state(Arc::clone(state));
    }
    Router::new()
        .fallback(commands)
        .layer(guard(Exemption::None))
        .layer(from_fn_with_state(
            Arc::clone(state),
            console::redirect_browsers,
        ))
        .merge(monitoring.route_layer(guard(Exemption::AnyHost)))
        .with_state(Arc::clone(state))
        // Compat: C-229 in differences.md: Apache's AdminServer has no REST API for clients.
        .merge(api())
        // Compat: C-222 in differences.md: Apache's AdminServer has no web console.
        .merge(console())
}

/// Handles a request. Handlers find its sender in the extension `Arc<Caller>`.
pub(super) async fn serve(router: Router, caller: Arc<Caller>, mut request: Request) -> Response {
    // `roo console` puts its key into the path, and has checked it.
    if caller.principal.is_some()
        && let Some(target) = request.uri().path_and_query()
        && let Some((_, rest)) = target
            .as_str()
            .strip_prefix("/console/~")
            .and_then(|it| it.split_once('/'))
    {
        *request.uri_mut() = format!("/console/{rest}").parse().unwrap_or_default();
    }
    let hsts = [(
        STRICT_TRANSPORT_SECURITY,
        "max-age=86400; includeSubDomains",
    )];
    let hsts = caller.uses_tls.then_some(hsts);
    if request.method() == Method::TRACE {
        return (hsts, StatusCode::FORBIDDEN).into_response();
    }
    request.extensions_mut().insert(caller);
    (hsts, router.oneshot(request).await).into_response()
}

/// The fallback handler, which serves the admin commands. `admin.commandURL` can't be a normal
/// route, because axum panics if a route overlaps with another one or looks like a pattern.
async fn commands(
    State(state): State<Arc<AppState>>,
    Extension(caller): Extension<Arc<Caller>>,
    request: Request,
) -> Response {
    let rest = request.uri().path().strip_prefix(&state.config.command_url);
    let name = rest.and_then(|rest| rest.strip_prefix('/').or(rest.is_empty().then_some("")));
    match name.map(str::to_owned) {
        Some(name) => state.serve_command(&caller, &name, request).await,
        None if state.config.is_strict => error_page(
            StatusCode::NOT_FOUND,
            "There is no such page. For the console, run: roo console. For the API, set admin.api.securePort.",
        ),
        None => error_page(StatusCode::NOT_FOUND, "There is no such page."),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use roo_server::testing::{FREE, TestServer};

    use super::*;
    use crate::console::Console;
    use crate::http::state::Backend;

    /// The listener can't check a certificate while the server loads its data.
    #[test]
    fn a_request_that_arrived_while_the_server_was_loading_gets_no_data() {
        let server = TestServer::start(|config| config.admin.address = Some(FREE));
        let (admin, config) = (server.admin(), &server.admin().config);
        let state = AppState::new(config.admin.clone(), config.memory, RouteSet::All, FREE);
        let gateway = crate::gateway::new(&admin.shared, config);
        state.attach_backend(Backend {
            admin: Arc::clone(admin),
            console: Console::attach(admin, Arc::clone(&gateway)),
            gateway,
            snapshots: server.snapshots(),
        });
        let router = router(&Arc::new(state));
        let caller = Arc::new(Caller {
            address: FREE,
            uses_tls: false,
            principal: None,
            chain: Vec::new(),
            certificate_ids: std::sync::OnceLock::new(),
            login: Arc::default(),
            permit: parking_lot::Mutex::default(),
        });
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        for (target, expected) in [
            ("/commands/dump", "not currently serving"),
            ("/commands/snapshot", "not currently serving"),
            ("/console/api/tree", "loading its data"),
            ("/v1/nodes/", "loading its data"),
            ("/metrics", "loading its data"),
        ] {
            let request = Request::get(target).body(Body::empty()).unwrap();
            let body = runtime.block_on(async {
                let response = serve(router.clone(), Arc::clone(&caller), request).await;
                to_bytes(response.into_body(), usize::MAX).await.unwrap()
            });
            let text = String::from_utf8_lossy(&body);
            assert!(text.contains(expected), "{target}: {text}");
        }
    }
}
