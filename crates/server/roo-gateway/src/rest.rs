//! The API below `/v1/`: its routes, and what the handlers share.

mod nodes;
mod openapi;
mod watch;

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::{FromRequest, FromRequestParts as _, RawPathParams, Request};
use axum::response::Response;
use axum::routing::{MethodRouter, any, get, post};
use bytes::Bytes;
use futures_util::stream;
use hyper::StatusCode;
use hyper::header::{
    ACCEPT, ALLOW, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue, LOCATION,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use roo_client::Revision;
use serde::de::DeserializeOwned;

use crate::fair_semaphore::Permit;
use crate::gateway::RequestContext;
use crate::http::{JSON, Query, empty, json};
use crate::json::Output;
use crate::operation::{Operation, Outcome};
use crate::problem::Problem;
use crate::{json_errors, websocket};

/// The type of a watch's response, which can last for days.
pub const EVENT_STREAM: &str = "text/event-stream";

const RAW: &str = "application/octet-stream";

/// What is escaped of a path in a URL.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// The routes for everything below `/v1/`. Each request needs a [`RequestContext`].
pub fn router() -> Router {
    let nodes = get(nodes::get)
        .head(nodes::exists)
        .put(nodes::put)
        .post(nodes::create)
        .delete(nodes::delete);
    let description = async || json(StatusCode::OK, openapi::description());
    let resources = [
        ("nodes", "GET, HEAD, PUT, POST, DELETE", nodes),
        ("children", "GET", get(nodes::children)),
        ("acl", "GET, PUT", get(nodes::acl).put(nodes::set_acl)),
        ("sync", "POST", post(nodes::sync)),
        ("multi", "POST", post(nodes::multi)),
        ("whoami", "GET", get(nodes::who_am_i)),
        ("watch", "GET", get(watch::watch)),
        ("feed", "GET", get(watch::feed)),
        ("session", "GET", get(websocket::open)),
        ("openapi.json", "GET", get(description)),
    ];
    let unknown = any(async || {
        let why = "there is no such operation; /v1/openapi.json describes all of them";
        Problem::new(StatusCode::NOT_FOUND, "UNIMPLEMENTED", why)
    });
    let mut router = Router::new()
        .route("/v1/", unknown.clone())
        .route("/v1/{*unknown}", unknown);
    for (name, allowed, methods) in resources {
        let methods = only(allowed, methods);
        // A wildcard doesn't match the root.
        for node in ["", "/", "/{*path}"] {
            router = router.route(&format!("/v1/{name}{node}"), methods.clone());
        }
    }
    router
}

/// Refuses all other methods, including `HEAD`, which axum would take for `GET`.
fn only(allowed: &'static str, methods: MethodRouter) -> MethodRouter {
    let refuse = move || async move {
        let why = format!("use one of the methods {allowed}");
        Problem::new(StatusCode::METHOD_NOT_ALLOWED, "UNIMPLEMENTED", &why)
            .with_header(ALLOW, HeaderValue::from_static(allowed))
    };
    if allowed.contains("HEAD") {
        methods.fallback(refuse)
    } else {
        methods.head(refuse).fallback(refuse)
    }
}

/// A request with its whole body.
struct Call {
    context: RequestContext,
    /// The node that the request is about.
    path: String,
    query: Query,
    headers: HeaderMap,
    body: Bytes,
    /// Memory for the lists in the body, once it's decoded.
    items: Option<Permit>,
}

impl FromRequest<()> for Call {
    type Rejection = Problem;

    async fn from_request(request: Request, (): &()) -> Result<Self, Problem> {
        let (mut head, body) = request.into_parts();
        let context = RequestContext::from_request_parts(&mut head, &()).await?;
        let gateway = &context.gateway;
        let body = gateway.receive_body(body, gateway.body_bytes()).await?;
        let params = RawPathParams::from_request_parts(&mut head, &()).await;
        let params = params.map_err(|_| Problem::bad_request("the path isn't valid UTF-8"))?;
        let node = params.iter().next().map_or("", |(_, node)| node);
        Ok(Self {
            context,
            // A client may encode the slashes of the path, including the first.
            path: format!("/{}", node.strip_prefix('/').unwrap_or(node)),
            query: Query::parse(head.uri.query()),
            headers: head.headers,
            body,
            items: None,
        })
    }
}

impl Call {
    async fn execute(&self, operation: Operation) -> Result<Response, Problem> {
        self.execute_with(operation, respond).await
    }

    /// Executes an operation, unless the request has parameters that the handler hasn't taken.
    async fn execute_with(
        &self,
        operation: Operation,
        respond: impl FnOnce(Outcome) -> Response,
    ) -> Result<Response, Problem> {
        self.query.finish()?;
        let advice = "open one (see /v1/session)";
        let (outcome, mut permit) = self.context.execute_shared(operation, advice).await?;
        let mut response = respond(outcome);
        permit.shrink_to(usize::try_from(response.size_hint().lower()).unwrap_or(usize::MAX));
        // With HTTP/2, the server keeps extensions until the client has read the response.
        response.extensions_mut().insert(Arc::new(permit));
        Ok(response)
    }

    /// The value of `If-Match` or `If-None-Match`.
    fn condition(&self, name: &HeaderName) -> Result<Option<Condition>, Problem> {
        let Some(value) = self.headers.get(name) else {
            return Ok(None);
        };
        let text = value.to_str().unwrap_or_default().trim();
        if text == "*" {
            return Ok(Some(Condition::Any));
        }
        let tag = text.strip_prefix("W/").unwrap_or(text).trim_matches('"');
        let revision = Revision::parse(tag).ok_or_else(|| {
            let why = format!("{name} must be * or the value of the header ETag");
            Problem::bad_request(&why)
        });
        Ok(Some(Condition::Tag(revision?)))
    }

    /// Whether the caller wants data as it is.
    fn wants_raw(&self) -> bool {
        self.names_type(&ACCEPT, RAW)
    }

    /// Whether the body is JSON; otherwise it's data as it is.
    fn has_json(&self) -> bool {
        self.names_type(&CONTENT_TYPE, JSON)
    }

    fn names_type(&self, header: &HeaderName, media_type: &str) -> bool {
        let value = self.headers.get(header).map(HeaderValue::as_bytes);
        value.is_some_and(|value| value.starts_with(media_type.as_bytes()))
    }

    /// The body as JSON, whatever its type.
    async fn read<T: DeserializeOwned + Send + 'static>(&mut self) -> Result<T, Problem> {
        let (RequestContext { gateway, caller }, body) = (&self.context, self.body.clone());
        self.items = gateway.hold_items(caller, json_errors::items(&body))?;
        let read = move || json_errors::read(&body, "the body");
        gateway.read(self.body.len(), read).await?
    }
}

/// What a conditional request compares a node with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    /// `*`, which matches if the node exists.
    Any,
    Tag(Revision),
}

/// The usual response for an outcome.
fn respond(outcome: Outcome) -> Response {
    let revision = match &outcome {
        Outcome::Node(_, node) => Some(Revision::of_data(&node.stat)),
        Outcome::Exists(stat) => stat.as_ref().map(Revision::of_data),
        Outcome::Created(_, stat) | Outcome::DataSet(_, stat) => Some(Revision::of_data(stat)),
        Outcome::Acl(_, stat) | Outcome::AclSet(_, stat) => Some(Revision::of_acl(stat)),
        _ => None,
    };
    // With a body of known length, axum would claim that the response to GET is empty.
    let head =
        |status| empty(status).map(|_| Body::from_stream(stream::empty::<io::Result<Bytes>>()));
    let response = match &outcome {
        Outcome::Done => empty(StatusCode::NO_CONTENT),
        Outcome::Exists(Some(_)) => head(StatusCode::OK),
        Outcome::Exists(None) => head(StatusCode::NOT_FOUND),
        Outcome::Created(path, _) => {
            let location = format!("/v1/nodes{}", utf8_percent_encode(path, ESCAPED));
            let mut response = json(StatusCode::CREATED, Output::from(outcome));
            if let Ok(location) = HeaderValue::from_str(&location) {
                response.headers_mut().insert(LOCATION, location);
            }
            response
        }
        _ => json(StatusCode::OK, Output::from(outcome)),
    };
    with_etag(response, revision)
}

fn with_etag(mut response: Response, revision: Option<Revision>) -> Response {
    if let Some(Ok(tag)) = revision.map(|revision| format!("\"{revision}\"").parse()) {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}
