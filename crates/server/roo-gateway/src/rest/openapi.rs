//! The OpenAPI document at `/v1/openapi.json`, generated from the `utoipa` attributes of the
//! handlers.

mod constraints;

use std::sync::OnceLock;

use serde_json::{Value, json};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::{Modify, OpenApi};

use super::{nodes, watch};
use crate::{json as types, problem, websocket};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "RooKeeper",
        description = "ZooKeeper's nodes over HTTP. Basic authentication is optional; the nodes' \
                       ACLs determine what anonymous requests may do.",
        version = "1",
    ),
    paths(
        nodes::get,
        nodes::exists,
        nodes::put,
        nodes::create,
        nodes::delete,
        nodes::acl,
        nodes::set_acl,
        nodes::who_am_i,
        nodes::children,
        nodes::sync,
        nodes::multi,
        watch::watch,
        watch::feed,
        websocket::open,
    ),
    components(schemas(
        types::Event,
        types::FeedEvent,
        problem::Problem,
        websocket::OpenSession,
        websocket::OpenedSession,
        websocket::SessionReply,
    )),
    modifiers(&Logins),
    security((), ("basic" = [])),
)]
struct Api;

/// Adds the security scheme for HTTP Basic authentication to the document.
struct Logins;

impl Modify for Logins {
    fn modify(&self, api: &mut utoipa::openapi::OpenApi) {
        let basic = SecurityScheme::Http(Http::new(HttpAuthScheme::Basic));
        if let Some(components) = &mut api.components {
            components.add_security_scheme("basic", basic);
        }
    }
}

/// The OpenAPI document as JSON.
pub(super) fn description() -> &'static Value {
    static DESCRIPTION: OnceLock<Value> = OnceLock::new();
    DESCRIPTION.get_or_init(|| {
        let mut description = serde_json::to_value(Api::openapi()).unwrap_or_default();
        fill_in_defaults(&mut description);
        constraints::add(&mut description);
        description
    })
}

/// Adds what client generators need but `utoipa` leaves out: the schema of binary request bodies,
/// and a description for every response.
fn fill_in_defaults(description: &mut Value) {
    let paths = description.get_mut("paths").and_then(Value::as_object_mut);
    let operations = paths
        .into_iter()
        .flat_map(serde_json::Map::values_mut)
        .filter_map(Value::as_object_mut)
        .flat_map(serde_json::Map::values_mut);
    for operation in operations {
        let body = operation.pointer_mut("/requestBody/content/application~1octet-stream/schema");
        if let Some(schema) = body {
            *schema = json!({ "type": "string", "format": "binary" });
        }
        let responses = operation.get_mut("responses");
        for (status, response) in responses
            .and_then(Value::as_object_mut)
            .into_iter()
            .flatten()
        {
            let text = match status.as_str() {
                "default" => "The request failed",
                _ => "Done",
            };
            if let Some(response) = response.as_object_mut() {
                response.entry("description").or_insert_with(|| text.into());
            }
        }
    }
}
