//! Limits for clients with a certain identity: `clientLimit.NAME=LIMITS for SCHEME:ID`.

use roo_proto::acl::Id;
use roo_proto::quota::{ServiceLimits, StatsTrack};
use roo_state::access;

/// The prefix of the keys.
pub(super) const PREFIX: &str = "clientLimit.";

/// Limits that clients with the same identity share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientLimit {
    /// The NAME in `clientLimit.NAME`, which identifies the limit in metrics and in the log.
    pub name: String,
    pub client: Id,
    pub limits: ServiceLimits,
}

/// The longest name, so that metrics stay readable.
const MAX_NAME: usize = 64;

impl ClientLimit {
    /// Reads a setting. The error says what is expected.
    pub(super) fn parse(name: &str, text: &str) -> Result<Self, String> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if name.is_empty() || name.len() > MAX_NAME || !name.chars().all(is_name) {
            return Err(format!(
                "a name of letters, digits, '-', '_' and '.' after {PREFIX}"
            ));
        }
        let expected =
            "LIMIT=NUMBER,... for SCHEME:ID, such as requestsPerSecond=500 for sasl:kafka";
        let (limits, client) = text.split_once(" for ").ok_or(expected)?;
        let (scheme, id) = client.trim().split_once(':').ok_or(expected)?;
        let client = Id::new(scheme, id);
        if !is_valid_identity(&client) {
            return Err(
                "SCHEME:ID as in an ACL after `for`: ip:ADDRESS[/BITS], sasl:USER, \
                        x509:SUBJECT, digest:USER:HASH or world:anyone"
                    .into(),
            );
        }
        Ok(Self {
            name: name.into(),
            client,
            limits: parse_limits(limits)?,
        })
    }
}

fn is_valid_identity(client: &Id) -> bool {
    match client.scheme.as_str() {
        "ip" => access::is_network(&client.id),
        "world" => client.id == "anyone",
        "digest" => client.id.contains(':'),
        "sasl" | "x509" => !client.id.is_empty(),
        _ => false,
    }
}

fn parse_limits(text: &str) -> Result<ServiceLimits, String> {
    let valid_names = ServiceLimits::NAMES;
    let expected = || {
        format!(
            "limits as numbers of at least 1: {}",
            valid_names.join(", ")
        )
    };
    let compact: String = text.split_whitespace().collect();
    let limits = StatsTrack::parse(compact.as_bytes()).ok_or_else(expected)?;
    let is_valid = |key: &String| valid_names.contains(&key.as_str()) && limits.value(key) > 0;
    if !limits.values.keys().all(is_valid) || limits.service_limits().is_empty() {
        return Err(expected());
    }
    Ok(limits.service_limits())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_reads_like_a_sentence() {
        let text = "requestsPerSecond=500, watches=20000 for x509:CN=kafka, OU=data for all";
        let limit = ClientLimit::parse("kafka", text).unwrap();
        assert_eq!(limit.client, Id::new("x509", "CN=kafka, OU=data for all"));
        let limits = ServiceLimits {
            requests_per_second: Some(500),
            bytes_per_second: None,
            watches: Some(20_000),
        };
        assert_eq!((limit.name.as_str(), limit.limits), ("kafka", limits));
        for client in [
            "ip:10.1.0.0/16",
            "ip:::1",
            "sasl:a",
            "digest:a:b",
            "world:anyone",
        ] {
            let limit = ClientLimit::parse("n", &format!("watches=1 for {client}"));
            assert!(limit.is_ok(), "{client}: {limit:?}");
        }
    }

    #[test]
    fn mistakes_say_what_is_expected() {
        for (name, text, expected) in [
            ("", "watches=1 for sasl:a", "a name of letters"),
            ("/a", "watches=1 for sasl:a", "a name of letters"),
            ("a", "watches=1", "SCHEME:ID, such as"),
            ("a", "watches=1 for kafka", "SCHEME:ID, such as"),
            ("a", "watches=1 for ip:host", "as in an ACL"),
            ("a", "watches=1 for digest:user", "as in an ACL"),
            ("a", "watches=1 for super:", "as in an ACL"),
            ("a", "watches=0 for sasl:a", "at least 1"),
            ("a", "count=1 for sasl:a", "at least 1"),
            ("a", "watches=many for sasl:a", "at least 1"),
            ("a", ", for sasl:a", "at least 1"),
        ] {
            let error = ClientLimit::parse(name, text).unwrap_err();
            assert!(error.contains(expected), "{name}={text}: {error}");
        }
    }
}
