//! Adds the validation rules that the Rust types don't express to the OpenAPI document.
//!
//! Invalid combinations of fields are listed under `not`. Unlike `oneOf`, that leaves the types of
//! generated clients as plain structs.

use serde_json::{Value, json};

use crate::operation::PAGE_MAX;

/// ZooKeeper stores a TTL in 40 bits.
const TTL_MS_MAX: u64 = (1 << 40) - 1;

/// Standard base64 with padding, in which the unused bits are zero.
const BASE64: &str =
    "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";

pub(super) fn add(document: &mut Value) {
    for (pointer, keywords) in schema_rules() {
        let pointer = format!("/components/schemas/{pointer}");
        extend(document.pointer_mut(&pointer), keywords);
    }
    for (resource, method, name, keywords) in parameter_rules() {
        extend(parameter(document, resource, method, name), keywords);
    }
}

/// Additional keywords, by JSON pointer relative to the document's schemas.
fn schema_rules() -> Vec<(&'static str, Value)> {
    let two_encodings = json!({ "allOf": [has("text"), has("base64")] });
    let container_ttl = conflict("mode", &["container"], &["ttl_ms"]);
    let invalid_node = json!({ "anyOf": [two_encodings, container_ttl] });
    let invalid_change = json!({ "anyOf": [
        invalid_node,
        conflict("op", &["create"], &["version"]),
        conflict("op", &["set", "delete", "check"], &["mode", "ttl_ms", "acl"]),
        conflict("op", &["delete", "check"], &["text", "base64"]),
    ] });
    let invalid_session = json!({ "oneOf": [has("session"), has("password")] });
    let version = json!({ "minimum": i32::MIN, "maximum": i32::MAX, "not": { "enum": [-1] } });
    // Ephemeral nodes need a WebSocket session, whose requests aren't part of the document.
    let modes = ["persistent", "sequential", "container"];
    vec![
        ("Mode", json!({ "enum": modes })),
        ("NewData", json!({ "not": two_encodings })),
        ("NewData/properties/base64", json!({ "pattern": BASE64 })),
        ("NewNode", json!({ "not": invalid_node })),
        ("NewNode/properties/base64", json!({ "pattern": BASE64 })),
        ("NewNode/properties/ttl_ms", range(1, TTL_MS_MAX)),
        ("NewNode/properties/acl", json!({ "minItems": 1 })),
        ("NewAccessList/properties/acl", json!({ "minItems": 1 })),
        (
            "Permission/properties/permissions",
            json!({ "pattern": "^[cdrwa]*$" }),
        ),
        ("Change", json!({ "not": invalid_change })),
        ("Change/properties/path", json!({ "pattern": "^/" })),
        ("Change/properties/base64", json!({ "pattern": BASE64 })),
        ("Change/properties/version", version),
        ("Change/properties/ttl_ms", range(1, TTL_MS_MAX)),
        ("Change/properties/acl", json!({ "minItems": 1 })),
        ("OpenSession", json!({ "not": invalid_session })),
    ]
}

/// Additional keywords, by resource, method and parameter name.
fn parameter_rules() -> [(&'static str, &'static str, &'static str, Value); 4] {
    let cursor = json!({ "pattern": "^-[A-Za-z0-9_-]+$" });
    [
        ("nodes", "post", "ttl_ms", range(1, TTL_MS_MAX)),
        ("nodes", "delete", "limit", range(0, u32::MAX.into())),
        ("children", "get", "limit", range(1, PAGE_MAX.into())),
        ("children", "get", "after", cursor),
    ]
}

fn range(minimum: u64, maximum: u64) -> Value {
    json!({ "minimum": minimum, "maximum": maximum })
}

/// Matches objects in which `field` is present and not null.
fn has(field: &str) -> Value {
    json!({ "required": [field], "properties": { field: { "not": { "type": "null" } } } })
}

/// Matches objects in which `field` is one of `values`, and that have any of the fields `others`.
fn conflict(field: &str, values: &[&str], others: &[&str]) -> Value {
    let others: Vec<Value> = others.iter().copied().map(has).collect();
    json!({ "required": [field], "properties": { field: { "enum": values } }, "anyOf": others })
}

/// The schema of a parameter.
fn parameter<'a>(
    document: &'a mut Value,
    resource: &str,
    method: &str,
    name: &str,
) -> Option<&'a mut Value> {
    let pointer = format!("/paths/~1v1~1{resource}~1{{path}}/{method}/parameters");
    let parameters = document.pointer_mut(&pointer)?.as_array_mut()?;
    let parameter = parameters.iter_mut().find(|it| it["name"] == name)?;
    parameter.get_mut("schema")
}

fn extend(schema: Option<&mut Value>, keywords: Value) {
    if let (Some(Value::Object(schema)), Value::Object(keywords)) = (schema, keywords) {
        schema.extend(keywords);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{NewData, NewNode, Transaction, data};
    use crate::rest::openapi::description;

    /// Evaluates the JSON Schema keywords that restrict combinations of fields.
    fn allows(schema: &Value, value: &Value) -> bool {
        schema.as_object().unwrap().iter().all(|(keyword, rule)| {
            let items = || rule.as_array().unwrap().iter();
            let fields = || value.as_object().unwrap().iter();
            match keyword.as_str() {
                "not" => !allows(rule, value),
                "allOf" => items().all(|it| allows(it, value)),
                "anyOf" => items().any(|it| allows(it, value)),
                "enum" => items().any(|it| it == value),
                "type" => rule.as_str() != Some("null") || value.is_null(),
                "required" => items().all(|it| value.get(it.as_str().unwrap()).is_some()),
                "properties" => {
                    fields().all(|(name, field)| rule.get(name).is_none_or(|it| allows(it, field)))
                }
                "additionalProperties" => {
                    fields().all(|(name, _)| schema["properties"].get(name).is_some())
                }
                _ => true,
            }
        })
    }

    /// Every combination of some values for each field, including its absence.
    fn bodies() -> Vec<Value> {
        let choices = json!({
            "op": ["create", "set", "delete", "check"],
            "path": ["/a"],
            "text": ["a", null],
            "base64": ["YQ=="],
            "version": [-1, 0],
            "mode": ["sequential", "container"],
            "ttl_ms": [1, null],
            "acl": [[{ "scheme": "world", "id": "anyone", "permissions": "r" }]],
            "unknown": [1],
        });
        let mut bodies = vec![json!({})];
        for (name, values) in choices.as_object().unwrap() {
            for mut body in std::mem::take(&mut bodies) {
                bodies.push(body.clone());
                for value in values.as_array().unwrap() {
                    body[name] = value.clone();
                    bodies.push(body.clone());
                }
            }
        }
        bodies
    }

    #[test]
    fn schemas_and_parsers_accept_the_same_combinations_of_fields() {
        let schemas = &description()["components"]["schemas"];
        for body in bodies() {
            let set = serde_json::from_value::<NewData>(body.clone());
            let create = serde_json::from_value::<NewNode>(body.clone());
            let multi = serde_json::from_value::<Transaction>(json!({ "changes": [body] }));
            for (name, is_accepted) in [
                (
                    "NewData",
                    set.is_ok_and(|it| data(it.text, it.base64).is_ok()),
                ),
                (
                    "NewNode",
                    create.is_ok_and(|it| it.into_create("/a".into()).is_ok()),
                ),
                ("Change", multi.is_ok_and(|it| it.decode().is_ok())),
            ] {
                assert_eq!(allows(&schemas[name], &body), is_accepted, "{name}: {body}");
            }
        }
    }

    #[test]
    fn every_rule_has_a_target_in_the_document() {
        let mut document = description().clone();
        for (pointer, _) in schema_rules() {
            let pointer = format!("/components/schemas/{pointer}");
            assert!(document.pointer(&pointer).is_some(), "{pointer}");
        }
        for (resource, method, name, _) in parameter_rules() {
            let schema = parameter(&mut document, resource, method, name);
            assert!(schema.is_some(), "{method} {resource}: {name}");
        }
    }
}
