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

/// The characters allowed in a node's name, except for the dot. They are literal, because regex
/// dialects have different Unicode escapes.
const NAME_CHARACTERS: &str = " -,0-~\u{A0}-\u{D7FF}\u{F900}-\u{FFEF}-";

/// Matches a node's name: anything but `.` and `..`. Avoids lookahead, which Go doesn't support.
fn name_pattern() -> String {
    format!("([.]{{0,2}}[{NAME_CHARACTERS}]|[.]{{3}})[.{NAME_CHARACTERS}]*")
}

/// Matches a path that starts with `root`: a slash in bodies, and nothing in URLs.
fn path(root: &str) -> Value {
    let name = name_pattern();
    json!({ "pattern": format!("^{root}({name}(/{name})*)?$") })
}

/// Like [`path`], but for a sequential node, whose last name is completed by a counter.
fn path_prefix(root: &str) -> Value {
    let name = name_pattern();
    json!({ "pattern": format!("^{root}({name}/)*[.{NAME_CHARACTERS}]*$") })
}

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
    let incomplete_path = json!({
        "required": ["path"],
        "properties": { "path": { "not": path("/") }, "mode": { "not": { "enum": ["sequential"] } } },
    });
    let invalid_change = json!({ "anyOf": [
        invalid_node,
        incomplete_path,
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
        ("Change/properties/path", path_prefix("/")),
        ("Change/properties/base64", json!({ "pattern": BASE64 })),
        ("Change/properties/version", version),
        ("Change/properties/ttl_ms", range(1, TTL_MS_MAX)),
        ("Change/properties/acl", json!({ "minItems": 1 })),
        ("OpenSession", json!({ "not": invalid_session })),
    ]
}

/// Additional keywords, by resource, method and parameter name.
fn parameter_rules() -> Vec<(&'static str, &'static str, &'static str, Value)> {
    let cursor = json!({ "pattern": "^-[A-Za-z0-9_-]+$" });
    let wildcard = json!({ "pattern": "^[*]$" });
    vec![
        ("nodes", "get", "path", path("")),
        ("nodes", "head", "path", path("")),
        ("nodes", "put", "path", path("")),
        ("nodes", "delete", "path", path("")),
        ("acl", "get", "path", path("")),
        ("acl", "put", "path", path("")),
        ("children", "get", "path", path("")),
        ("sync", "post", "path", path("")),
        ("watch", "get", "path", path("")),
        ("feed", "get", "path", path("")),
        ("nodes", "post", "path", path_prefix("")),
        ("nodes", "put", "If-None-Match", wildcard),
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
    use std::collections::BTreeMap;

    use fancy_regex::Regex;
    use parking_lot::Mutex;

    use super::*;
    use crate::json::{NewData, NewNode, Transaction, data};
    use crate::rest::openapi::description;

    fn is_match(pattern: &str, text: &str) -> bool {
        static COMPILED: Mutex<BTreeMap<String, Regex>> = Mutex::new(BTreeMap::new());
        COMPILED
            .lock()
            .entry(pattern.to_owned())
            .or_insert_with(|| Regex::new(pattern).unwrap())
            .is_match(text)
            .unwrap()
    }

    /// Evaluates the JSON Schema keywords that restrict strings and combinations of fields.
    fn allows(schema: &Value, value: &Value) -> bool {
        schema.as_object().unwrap().iter().all(|(keyword, rule)| {
            let items = || rule.as_array().unwrap().iter();
            let fields = || value.as_object().unwrap().iter();
            match keyword.as_str() {
                "not" => !allows(rule, value),
                "allOf" => items().all(|it| allows(it, value)),
                "anyOf" => items().any(|it| allows(it, value)),
                "pattern" => value
                    .as_str()
                    .is_none_or(|it| is_match(rule.as_str().unwrap(), it)),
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
    fn schemas_reject_invalid_paths() {
        let mut document = description().clone();
        let in_url = parameter(&mut document, "nodes", "get", "path").unwrap();
        let change = &description()["components"]["schemas"]["Change"];
        for (paths, is_path, is_prefix) in [
            (["", "a/b-c d", ".a/..b", "...", "\u{4E2D}"], true, true),
            (["a/", ".", "..", "a/.", "a/.."], false, true),
            (
                ["a//b", "../a", "\u{7F}", "\u{E000}", "\u{10000}"],
                false,
                false,
            ),
        ] {
            for path in paths {
                assert_eq!(allows(in_url, &json!(path)), is_path, "{path:?}");
                let mut body = json!({ "op": "create", "path": format!("/{path}") });
                assert_eq!(allows(change, &body), is_path, "{body}");
                body["mode"] = json!("sequential");
                assert_eq!(allows(change, &body), is_prefix, "{body}");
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
