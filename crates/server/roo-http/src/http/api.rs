//! Serves the client API below `/v1/`. The routes come from `roo-gateway`. This module adds
//! authentication, CORS, and memory accounting for responses.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router};
use http_body_util::BodyExt as _;
use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, CONTENT_TYPE, VARY,
};
use hyper::{Method, StatusCode};
use roo_gateway::gateway::LogIn;
use roo_gateway::{Problem, RequestContext, rest};
use roo_server::access;
use roo_server::admin::Admin;

use super::authorization;
use super::caller::Caller;
use super::cross_origin::allowed_origin;
use super::slow_reader::LoginCell;
use super::state::{AppState, Backend, RouteSet};

/// The routes below `/v1/`.
pub(super) fn rest(state: &Arc<AppState>) -> Router {
    rest::router()
        .route_layer(from_fn_with_state(Arc::clone(state), serve_rest))
        .route_layer(from_fn_with_state(Arc::clone(state), cors))
}

/// Middleware that adds CORS headers for allowed origins. The CORS layer of `tower-http` isn't
/// used, because it would also answer `OPTIONS` for other origins, and with a different status.
async fn cors(State(state): State<Arc<AppState>>, request: Request, next: Next) -> Response {
    const METHODS: &str = "GET, HEAD, PUT, POST, DELETE";
    const HEADERS: &str =
        "Accept, Authorization, Content-Type, If-Match, If-None-Match, Last-Event-ID";
    let Some(origin) = allowed_origin(&state, request.headers()) else {
        return next.run(request).await;
    };
    let response = if request.method() == Method::OPTIONS {
        let preflight = [
            (ACCESS_CONTROL_ALLOW_METHODS, METHODS),
            (ACCESS_CONTROL_ALLOW_HEADERS, HEADERS),
            (ACCESS_CONTROL_MAX_AGE, "3600"),
        ];
        (StatusCode::NO_CONTENT, preflight).into_response()
    } else {
        next.run(request).await
    };
    let headers = [
        (VARY, "Origin"),
        (ACCESS_CONTROL_EXPOSE_HEADERS, "ETag, Location"),
    ];
    ([(ACCESS_CONTROL_ALLOW_ORIGIN, origin)], headers, response).into_response()
}

/// Middleware that authenticates a REST request, and reserves memory for its response. An event
/// stream may last for days, so it stops counting towards the admin port's connection limit.
async fn serve_rest(
    State(state): State<Arc<AppState>>,
    Extension(caller): Extension<Arc<Caller>>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_head = request.method() == Method::HEAD;
    let response = match authenticate(&state, &caller, &mut request).await {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    };
    if is_head {
        // A `HEAD` response has no body to account for, and buffering would add a wrong length.
        return response;
    }
    let content_type = response.headers().get(CONTENT_TYPE);
    if content_type.is_some_and(|it| it == rest::EVENT_STREAM) {
        caller.release_permit();
        return response;
    }
    // All other bodies are already in memory.
    let (head, body) = response.into_parts();
    let body = body.collect().await.unwrap_or_default().to_bytes();
    Response::from_parts(head, state.reserve_response(body).await)
}

/// Adds the [`RequestContext`] to a request, if its caller may use the API.
async fn authenticate(
    state: &AppState,
    caller: &Caller,
    request: &mut Request,
) -> Result<(), Problem> {
    let backend = request.extensions_mut().remove::<Backend>();
    let backend = backend.ok_or_else(|| {
        let why = "the server is loading its data";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "CONNECTION_LOSS", why)
    })?;
    let admin = &backend.admin;
    if state.pages != RouteSet::Api {
        access::check_api(&admin.current_config())
            .map_err(|why| Problem::new(StatusCode::NOT_FOUND, "UNIMPLEMENTED", why.to_string()))?;
    }
    let mut principal = authorization::connection_principal(admin, caller, request.headers());
    access::check_address(&principal).map_err(|why| Problem::forbidden(why.to_string()))?;
    authorization::log_in(admin, &mut principal, request.headers(), &caller.login).await?;
    // `Caller` holds a slot of the connection limit, which a long-lived WebSocket must not keep.
    request.extensions_mut().remove::<Arc<Caller>>();
    request.extensions_mut().insert(RequestContext {
        gateway: Arc::clone(&backend.gateway),
        caller: crate::gateway::caller(&principal),
        log_in: later_login(Arc::clone(admin), Arc::clone(&caller.login)),
    });
    Ok(())
}

/// Checks the login in the first message of a WebSocket, whose connection then depends on it.
fn later_login(admin: Arc<Admin>, connection: LoginCell) -> LogIn {
    Arc::new(move |address, login| {
        let (admin, connection) = (Arc::clone(&admin), Arc::clone(&connection));
        Box::pin(async move {
            let authenticator = admin.authenticator(address);
            let proof = authenticator.login_with_password(&login).await;
            let proof = proof.inspect_err(|denied| authenticator.record_failure(*denied))?;
            connection.passwords.lock().extend(proof.password);
            Ok(proof.ids)
        })
    })
}
