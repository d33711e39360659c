//! The identities of clients. Java: `DigestAuthenticationProvider`, `IPAuthenticationProvider`,
//! `EnsembleAuthenticationProvider`.
//!
//! Passwords are hashed here and never kept or logged.

use std::net::IpAddr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::Md5;
use roo_base::java_text::address_text;
use roo_config::auth::{AuthSettings, DigestAlgorithm, ENSEMBLE, SASL};
use roo_proto::acl::Id;
use roo_proto::jute;
use sha1::Sha1;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

/// The identity that every connection has from the start.
#[must_use]
pub fn address_id(address: IpAddr) -> Id {
    Id::new("ip", &address_text(address))
}

/// Adds an identity at the position where a Java server lists it. Java keeps the identities of a
/// connection in a hash table, and clients see its order in whoAmI and in ACLs created with the
/// scheme `auth`.
pub fn add_id(ids: &mut Vec<Id>, id: Id) {
    if ids.contains(&id) {
        return;
    }
    ids.push(id);
    // Java's table starts with 16 buckets, and doubles whenever it's three quarters full.
    let mut buckets = 16;
    while ids.len() >= buckets / 4 * 3 {
        buckets *= 2;
    }
    ids.sort_by_cached_key(|id| bucket_index(id, buckets));
}

/// Bytes of all the identities of a connection.
#[must_use]
pub fn bytes_of(ids: &[Id]) -> usize {
    ids.iter().map(|id| id.scheme.len() + id.id.len()).sum()
}

/// The bucket of `id` in Java's hash table. Java: `Id.hashCode` and `ConcurrentHashMap.spread`.
fn bucket_index(id: &Id, buckets: usize) -> usize {
    let text = |text: &str| {
        let next = |hash: u32, unit: u16| hash.wrapping_mul(31).wrapping_add(u32::from(unit));
        text.encode_utf16().fold(0u32, next)
    };
    let hash = [&id.scheme, &id.id].iter().fold(17u32, |hash, field| {
        hash.wrapping_mul(37).wrapping_add(text(field))
    });
    (hash ^ (hash >> 16)) as usize & (buckets - 1)
}

/// The identities that an auth packet proves; `None` if the authentication fails.
#[must_use]
pub fn authenticate(
    scheme: Option<&str>,
    data: Option<&[u8]>,
    address: IpAddr,
    settings: &AuthSettings,
) -> Option<Vec<Id>> {
    match scheme? {
        "ip" => Some(vec![address_id(address)]),
        "digest" if settings.digest_enabled => {
            let text = jute::decode_utf8(data?);
            let id = digest_id(&text, settings.algorithm);
            let is_super = settings.super_digest.as_deref() == Some(id.as_str());
            let mut ids = Vec::new();
            if is_super {
                ids.push(Id::new("super", ""));
            }
            ids.push(Id::new("digest", &id));
            Some(ids)
        }
        ENSEMBLE if settings.has_scheme(ENSEMBLE) => Some(Vec::new()),
        _ => None,
    }
}

/// Whether a client has reached the ensemble that it expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EnsembleCheck {
    /// The client or the server has no name for the ensemble.
    Skipped,
    Match,
    Mismatch,
}

/// Compares the ensemble name that a client has sent with the configured names.
pub(crate) fn check_ensemble_name(name: Option<&[u8]>, settings: &AuthSettings) -> EnsembleCheck {
    let names = &settings.ensemble_names;
    let Some(name) = name.filter(|name| !name.is_empty() && !names.is_empty()) else {
        return EnsembleCheck::Skipped;
    };
    let name = jute::decode_utf8(name);
    if names.iter().any(|configured| *configured == name) {
        EnsembleCheck::Match
    } else {
        EnsembleCheck::Mismatch
    }
}

/// The identities of a client that has logged in with SASL.
#[must_use]
pub fn sasl_ids(name: &str, settings: &AuthSettings) -> Vec<Id> {
    // If the SASL provider isn't enabled, the name is dropped so that it grants no access.
    let effective_name = if settings.has_scheme(SASL) { name } else { "" };
    let mut ids = vec![Id::new(SASL, effective_name)];
    if settings.super_users.contains(name) {
        ids.push(Id::new("super", ""));
    }
    ids
}

/// `user:base64(hash(user:password))`; the user is the part before the first colon.
#[must_use]
pub fn digest_id(user_and_password: &str, algorithm: DigestAlgorithm) -> String {
    let user = user_and_password.split(':').next().unwrap_or_default();
    let hash = BASE64_STANDARD.encode(hash(algorithm, user_and_password.as_bytes()));
    format!("{user}:{hash}")
}

fn hash(algorithm: DigestAlgorithm, bytes: &[u8]) -> Vec<u8> {
    match algorithm {
        DigestAlgorithm::Md5 => Md5::digest(bytes).to_vec(),
        DigestAlgorithm::Sha1 => Sha1::digest(bytes).to_vec(),
        DigestAlgorithm::Sha224 => Sha224::digest(bytes).to_vec(),
        DigestAlgorithm::Sha256 => Sha256::digest(bytes).to_vec(),
        DigestAlgorithm::Sha384 => Sha384::digest(bytes).to_vec(),
        DigestAlgorithm::Sha512 => Sha512::digest(bytes).to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn digests_equal_apaches() {
        let id = digest_id("super:test", DigestAlgorithm::Sha1);
        assert_eq!(id, "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
    }

    #[test]
    fn identities_are_listed_in_the_order_of_javas_table() {
        // The order in whoAmI of a genuine server. Identities with the same position are in order
        // of arrival.
        let listed = |passwords: &[&str]| {
            let mut ids = vec![address_id(HERE)];
            for password in passwords {
                let id = digest_id(password, DigestAlgorithm::Sha1);
                add_id(&mut ids, Id::new("digest", &id));
            }
            let user = |id: &Id| id.id.split(':').next().unwrap_or_default().to_owned();
            ids.iter().map(user).collect::<Vec<_>>()
        };
        let forwards = listed(&["u:p", "v:q", "w:", ":", "w:"]);
        assert_eq!(forwards, ["w", "127.0.0.1", "u", "v", ""]);
        let backwards = listed(&[":", "w:", "v:q", "u:p"]);
        assert_eq!(backwards, ["w", "127.0.0.1", "", "v", "u"]);
    }

    #[test]
    fn addresses_are_written_as_java_does() {
        let text = |address: &str| address_id(address.parse().unwrap()).id;
        assert_eq!(text("::1"), "0:0:0:0:0:0:0:1");
        assert_eq!(text("fe80::a0B"), "fe80:0:0:0:0:0:0:a0b");
        assert_eq!(text("::ffff:1.2.3.4"), "1.2.3.4");
    }

    #[test]
    fn the_super_digest_grants_super() {
        let settings = AuthSettings {
            super_digest: Some("super:D/InIHSb7yEEbrWz8b9l71RjZJU=".into()),
            ..AuthSettings::default()
        };
        let ids = authenticate(Some("digest"), Some(b"super:test"), HERE, &settings).unwrap();
        assert!(ids.contains(&Id::new("super", "")));
        let ids = authenticate(Some("digest"), Some(b"super:wrong"), HERE, &settings).unwrap();
        assert!(!ids.contains(&Id::new("super", "")));
        assert!(!format!("{settings:?}").contains("D/InIH"));
    }

    #[test]
    fn unknown_schemes_fail() {
        let settings = AuthSettings::default();
        for scheme in [
            None,
            Some("world"),
            Some("auth"),
            Some("super"),
            Some(""),
            Some("Digest"),
        ] {
            assert_eq!(
                authenticate(scheme, Some(b"a:b"), HERE, &settings),
                None,
                "{scheme:?}"
            );
        }
        assert_eq!(authenticate(Some("digest"), None, HERE, &settings), None);
        let ip = authenticate(Some("ip"), None, HERE, &settings);
        assert_eq!(ip, Some(vec![Id::new("ip", "127.0.0.1")]));
    }
}
