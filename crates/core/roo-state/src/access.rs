//! Access control: checks ACLs against the identities of a connection, and resolves the ACLs in
//! requests. Java: `ZooKeeperServer.checkACL`, `PrepRequestProcessor.fixupACL`.
//!
//! Authentication happens elsewhere.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;

use hashbrown::HashSet;
use roo_proto::acl::{Acl, Id};
use roo_proto::error_code::ErrorCode;
use roo_proto::request::RequestAcl;

use crate::distinguished_name;

/// The schemes that ACLs can use besides `world` and `auth`: those with a configured provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Providers {
    pub digest: bool,
    pub ip: bool,
    pub sasl: bool,
    pub x509: bool,
}

impl Default for Providers {
    fn default() -> Self {
        Self {
            digest: true,
            ip: true,
            sasl: false,
            x509: false,
        }
    }
}

pub(crate) const SASL: &str = "sasl";
/// The SASL user that matches every ACL entry of the scheme `sasl`.
pub(crate) const SASL_SUPER: &str = "super";
/// The scheme with which a server writes below [`roo_proto::path::PRIVATE`]. No login gives it to a client.
pub const SERVER: &str = "roo-server";

/// Whether `acl` grants any of `perms` to any of `ids`, by a linear scan. An empty ACL permits
/// everything.
#[must_use]
pub fn permits(acl: &[Acl], perms: i32, ids: &[Id]) -> bool {
    acl.is_empty()
        || ids.iter().any(|id| id.scheme == "super")
        || acl
            .iter()
            .any(|entry| entry.perms & perms != 0 && matches_any_id(&entry.id, ids))
}

fn matches_any_id(expected: &Id, ids: &[Id]) -> bool {
    if expected.scheme == "world" {
        return expected.id == "anyone";
    }
    ids.iter()
        .filter(|id| id.scheme == expected.scheme)
        .any(|id| match id.scheme.as_str() {
            "ip" => address_matches(&id.id, &expected.id),
            SASL => id.id == SASL_SUPER || id.id == expected.id,
            _ => id.id == expected.id,
        })
}

/// Parses `address[/bits]`; returns `None` if it's malformed.
pub(crate) fn parse_network(text: &str) -> Option<(IpAddr, u32)> {
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(bits)),
        None => (text, None),
    };
    let address = parse_address(address)?;
    let width = if address.is_ipv4() { 32 } else { 128 };
    let bits = match bits {
        // Java parses a signed number, so "+8" and "-0" are valid.
        Some(bits) => u32::try_from(bits.parse::<i32>().ok()?).ok()?,
        None => width,
    };
    (bits <= width).then_some((address, bits))
}

/// Parses an address like Apache ZooKeeper does, which differs from the standards. Java:
/// `IPAuthenticationProvider.addr2Bytes`.
pub(crate) fn parse_address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        parse_v6(text)
    } else {
        parse_v4(text)
    }
}

/// Parses four decimal parts. A leading zero doesn't mean octal.
fn parse_v4(text: &str) -> Option<IpAddr> {
    let mut octets = [0u8; 4];
    let mut parts = text.split('.');
    for octet in &mut octets {
        *octet = u8::try_from(parts.next()?.parse::<i32>().ok()?).ok()?;
    }
    parts.next().is_none().then(|| IpAddr::from(octets))
}

/// Parses up to eight hexadecimal parts with at most four characters each, including a sign. An
/// embedded IPv4 address isn't allowed. "::" must replace at least one part.
fn parse_v6(text: &str) -> Option<IpAddr> {
    fn segments(text: &str) -> impl Iterator<Item = &str> + Clone {
        text.split(':').filter(move |_| !text.is_empty())
    }
    let mut halves = text.split("::");
    let (head, tail) = (segments(halves.next()?), halves.next().map(segments));
    if halves.next().is_some() {
        return None;
    }
    let group_count = head.clone().count() + tail.clone().map_or(0, Iterator::count);
    if (tail.is_some() && group_count >= 8) || (tail.is_none() && group_count != 8) {
        return None;
    }
    let mut address = [0u16; 8];
    let (from, to) = address.split_at_mut_checked(head.clone().count())?;
    let skipped = 8 - group_count;
    let groups = from.iter_mut().chain(to.iter_mut().skip(skipped));
    for (group, segment) in groups.zip(head.chain(tail.into_iter().flatten())) {
        if segment.encode_utf16().count() > 4 {
            return None;
        }
        let value = i32::from_str_radix(segment, 16).ok()?;
        // For a negative number, only the lower 16 bits count.
        *group = u16::try_from(value & 0xFFFF).ok()?;
    }
    Some(IpAddr::from(address))
}

/// Whether a text is an address or a network in the form `address/bits`.
#[must_use]
pub fn is_network(text: &str) -> bool {
    parse_network(text).is_some()
}

/// Whether an address is in a network, both written as in an ACL.
#[must_use]
pub fn address_matches(address: &str, network: &str) -> bool {
    let (Some((network, bits)), Some(address)) = (parse_network(network), parse_address(address))
    else {
        return false;
    };
    network.is_ipv4() == address.is_ipv4() && prefix(network, bits) == prefix(address, bits)
}

/// The first `bits` bits of an address.
pub(crate) fn prefix(address: IpAddr, bits: u32) -> u128 {
    let (address, width) = match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    };
    address.checked_shr(width - bits).unwrap_or(0)
}

fn is_valid_id(scheme: &str, id: &str, providers: Providers) -> bool {
    match scheme {
        "digest" => providers.digest && is_valid_digest(id),
        "ip" => providers.ip && parse_network(id).is_some(),
        SASL => providers.sasl && is_valid_principal(id),
        "x509" => providers.x509 && distinguished_name::is_valid(id),
        _ => false,
    }
}

/// Whether `id` has exactly two parts separated by ":". Java's `split` ignores trailing empty
/// parts.
fn is_valid_digest(id: &str) -> bool {
    let parts = id.trim_end_matches(':');
    parts.bytes().filter(|byte| *byte == b':').count() == 1
}

/// Whether `id` is a name, or a Kerberos principal with at most two components.
fn is_valid_principal(id: &str) -> bool {
    let Some((name, realm)) = id.split_once('@') else {
        return true;
    };
    name.matches('/').count() <= 1 && !realm.contains(['/', '@'])
}

/// Whether `auth` in an ACL includes identities of this scheme.
fn is_authenticated(scheme: &str, providers: Providers) -> bool {
    match scheme {
        SASL => providers.sasl,
        _ => matches!(scheme, "digest" | "x509" | "key"),
    }
}

/// The entries without duplicates. Long lists use a hash set instead of comparing all pairs.
fn distinct<'a, 'r>(
    requested: &'a [RequestAcl<'r>],
) -> impl Iterator<Item = &'a RequestAcl<'r>> + use<'a, 'r> {
    const MAX_LINEAR_SEARCH: usize = 8;
    let mut seen = HashSet::new();
    requested.iter().enumerate().filter_map(move |(at, entry)| {
        let is_new = if requested.len() <= MAX_LINEAR_SEARCH {
            !requested.iter().take(at).any(|earlier| earlier == entry)
        } else {
            seen.insert(entry)
        };
        is_new.then_some(entry)
    })
}

/// The size of an identity in a stored list, in bytes.
fn entry_bytes(id: &Id) -> usize {
    12 + id.scheme.len() + id.id.len()
}

/// Converts the ACL in a request to the one that is stored: removes duplicates, and replaces `auth`
/// with the client's identities. `max_bytes` limits the size of the result.
///
/// # Errors
/// INVALID_ACL; MARSHALLING_ERROR if a required id is null; BAD_ARGUMENTS if the list becomes too
/// long.
pub fn resolve(
    requested: Option<&[RequestAcl<'_>]>,
    ids: &[Id],
    providers: Providers,
    max_bytes: usize,
) -> Result<Vec<Acl>, ErrorCode> {
    let requested = requested.unwrap_or_default();
    if requested.is_empty() {
        return Err(ErrorCode::INVALID_ACL);
    }
    let client_ids = || {
        ids.iter()
            .filter(|id| is_authenticated(&id.scheme, providers))
    };
    let mut client_ids_bytes = None;
    let mut budget = max_bytes;
    let mut list = Vec::with_capacity(requested.len());
    for entry in distinct(requested) {
        let scheme = entry.scheme.as_deref().ok_or(ErrorCode::INVALID_ACL)?;
        if scheme == "auth" {
            // Limit: each `auth` entry adds all of the client's identities, so the size is checked
            // before the list grows.
            let bytes =
                *client_ids_bytes.get_or_insert_with(|| client_ids().map(entry_bytes).sum());
            if bytes == 0 {
                return Err(ErrorCode::INVALID_ACL);
            }
            budget = budget.checked_sub(bytes).ok_or(ErrorCode::BAD_ARGUMENTS)?;
            list.extend(client_ids().map(|id| Acl {
                perms: entry.perms,
                id: id.clone(),
            }));
            continue;
        }
        let id = entry.id.as_deref();
        let requires_id = match scheme {
            "world" | "ip" => true,
            "digest" => providers.digest,
            SASL => providers.sasl,
            _ => false,
        };
        if requires_id && id.is_none() {
            return Err(ErrorCode::MARSHALLING_ERROR);
        }
        let id = id.unwrap_or_default();
        let valid = if scheme == "world" {
            id == "anyone"
        } else {
            is_valid_id(scheme, id, providers)
        };
        if !valid {
            return Err(ErrorCode::INVALID_ACL);
        }
        list.push(Acl::new(entry.perms, scheme, id));
    }
    Ok(list)
}

/// The user name of an identity in whoAmI and the audit log.
#[must_use]
pub fn user_name(id: &Id) -> String {
    match id.scheme.as_str() {
        "digest" => id.id.split(':').next().unwrap_or_default().into(),
        "super" => String::new(),
        _ => id.id.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use roo_proto::acl::{PERM_ALL, PERM_READ, PERM_WRITE};

    use crate::state::State;

    fn asked<'a>(perms: i32, scheme: &'a str, id: &'a str) -> RequestAcl<'a> {
        RequestAcl {
            perms,
            scheme: Some(scheme.into()),
            id: Some(id.into()),
        }
    }

    fn resolved(entry: RequestAcl<'_>) -> Result<Vec<Acl>, ErrorCode> {
        resolve(
            Some(&[entry]),
            &[Id::new("ip", "127.0.0.1")],
            Providers::default(),
            1 << 20,
        )
    }

    #[test]
    fn digest_ids_have_two_parts() {
        for id in ["a:b", ":b", "a:b:"] {
            assert!(is_valid_digest(id), "{id}");
        }
        for id in ["a", "a:", ":", "::", "a:b:c", ""] {
            assert!(!is_valid_digest(id), "{id}");
        }
    }

    #[test]
    fn ip_ids_are_addresses_or_networks() {
        for id in [
            "1.2.3.4",
            "1.2.3.4/0",
            "1.2.3.4/32",
            "::1",
            "fe80::/10",
            "::1/128",
        ] {
            assert!(parse_network(id).is_some(), "{id}");
        }
        for id in [
            "1.2.3",
            "host",
            "",
            "1.2.3.4/33",
            "1.2.3.4/-1",
            "1.2.3.4/8/9",
            "::1/129",
        ] {
            assert!(parse_network(id).is_none(), "{id}");
        }
    }

    #[test]
    fn addresses_are_parsed_like_apaches_even_against_the_standards() {
        for id in [
            "127.0.0.1/+8",
            "127.0.0.1/-0",
            "127.0.0.+1",
            "127.0.0.-0",
            "127.000.0.0001",
            "fe80::-1",
            "fe80::+1",
            "::",
            "1:2:3:4:5:6:7::",
            "::2:3:4:5:6:7:8",
            "1:2:3:4:5:6:7:8",
        ] {
            assert!(parse_network(id).is_some(), "{id}");
        }
        for id in [
            "127.0.0.256",
            "127.0.0.1.",
            "::ffff:127.0.0.1",
            "::00001",
            "1:2:3:4:5:6:7",
            "1:2:3:4:5:6:7:8:9",
            "1::2:3:4:5:6:7:8",
            "1::2::3",
            ":::",
            "fe80::1%lo",
            "::g",
        ] {
            assert!(parse_network(id).is_none(), "{id}");
        }
        assert_eq!(parse_address("fe80::-1"), "fe80::ffff".parse().ok());
        assert_eq!(parse_address("1::7:8"), "1::7:8".parse().ok());
    }

    #[test]
    fn both_addresses_are_masked() {
        assert!(address_matches("127.0.0.1", "127.1.1.1/8"));
        assert!(address_matches("127.0.0.1", "9.9.9.9/0"));
        assert!(!address_matches("127.0.0.1", "127.1.1.1/16"));
        assert!(!address_matches("127.0.0.1", "::1"));
        assert!(address_matches("0:0:0:0:0:0:0:1", "::/64"));
    }

    #[test]
    fn lists_are_resolved_as_apache_does() {
        assert_eq!(
            resolve(None, &[], Providers::default(), 99),
            Err(ErrorCode::INVALID_ACL)
        );
        assert_eq!(
            resolve(Some(&[]), &[], Providers::default(), 99),
            Err(ErrorCode::INVALID_ACL)
        );
        assert_eq!(
            resolved(asked(31, "world", "bob")),
            Err(ErrorCode::INVALID_ACL)
        );
        assert_eq!(
            resolved(asked(31, "super", "")),
            Err(ErrorCode::INVALID_ACL)
        );
        assert_eq!(resolved(asked(31, "auth", "")), Err(ErrorCode::INVALID_ACL));
        assert_eq!(
            resolved(asked(1024, "ip", "1.2.3.4")),
            Ok(vec![Acl::new(1024, "ip", "1.2.3.4")])
        );
        let null_id = RequestAcl {
            perms: 1,
            scheme: Some("world".into()),
            id: None,
        };
        assert_eq!(resolved(null_id), Err(ErrorCode::MARSHALLING_ERROR));
        let null_scheme = RequestAcl {
            perms: 1,
            scheme: None,
            id: None,
        };
        assert_eq!(resolved(null_scheme), Err(ErrorCode::INVALID_ACL));
    }

    #[test]
    fn sasl_ids_are_names_or_principals() {
        for id in [
            "bob",
            "a b",
            "",
            "a/b/c",
            "bob@C",
            "bob/host@EXAMPLE.COM",
            "@",
        ] {
            assert!(is_valid_principal(id), "{id}");
        }
        for id in ["a/b/c@D", "a@b@c", "a@b/c"] {
            assert!(!is_valid_principal(id), "{id}");
        }
    }

    #[test]
    fn sasl_users_need_a_provider_to_appear_in_lists() {
        let ids = [Id::new("ip", "::1"), Id::new("sasl", "bob")];
        let resolve = |scheme, sasl| {
            let providers = Providers {
                sasl,
                ..Providers::default()
            };
            resolve(Some(&[asked(31, scheme, "bob")]), &ids, providers, 1 << 20)
        };
        for scheme in ["sasl", "auth"] {
            assert_eq!(resolve(scheme, true), Ok(vec![Acl::new(31, "sasl", "bob")]));
            assert_eq!(resolve(scheme, false), Err(ErrorCode::INVALID_ACL));
        }
    }

    #[test]
    fn the_sasl_user_super_has_the_permissions_of_all_others() {
        let acl = [
            Acl::new(PERM_READ, "sasl", "bob"),
            Acl::new(PERM_WRITE, "digest", "u:h"),
        ];
        let root = [Id::new("sasl", "super")];
        assert!(permits(&acl, PERM_READ, &root));
        assert!(!permits(&acl, PERM_WRITE, &root));
        assert!(!permits(&acl, PERM_READ, &[Id::new("digest", "super")]));
    }

    #[test]
    fn an_id_can_stand_for_every_sasl_user() {
        let mut state = State::new(crate::rules::Rules::default(), 0);
        let acl = [Acl::new(PERM_READ, "sasl", "any")];
        let (bob, eve) = ([Id::new("sasl", "bob")], [Id::new("digest", "any")]);
        let admits = |state: &State, ids: &[Id]| {
            state.check_with_rules(ids, |ids| permits(&acl, PERM_READ, ids))
        };
        assert!(!admits(&state, &bob));
        state.rules.any_sasl_user = Some(Id::new("sasl", "any"));
        assert!(admits(&state, &bob));
        assert!(!admits(&state, &eve));
    }

    #[test]
    fn a_protected_node_keeps_others_from_administering_and_from_the_whole_tree() {
        let mut state = State::new(crate::rules::Rules::default(), 0);
        let (stranger, owner) = ([Id::new("ip", "::1")], [Id::new("digest", "u:h")]);
        let root = [Id::new("super", "")];
        let may = |state: &State, ids: &[Id]| {
            (state.permits_everything(ids), state.may_read_snapshot(ids))
        };
        assert_eq!(may(&state, &stranger), (true, true));
        let mut add = |path: &str, acl: &[Acl]| {
            let node = crate::tree::NewNode {
                path,
                data: None,
                acl: state.tree.acls.acquire(&acl.into()),
                stat: roo_proto::stat::StatPersisted::default(),
            };
            state.tree.insert(state.tree.find("/").unwrap(), &node);
            [&stranger[..], &owner, &root].map(|ids| may(&state, ids))
        };
        let everyone = Acl::new(PERM_READ, "world", "anyone");
        // Everybody may read the node, but only its owner may see the hash in its ACL.
        let seen = add(
            "/a",
            &[Acl::new(PERM_ALL, "digest", "u:h"), everyone.clone()],
        );
        assert_eq!(seen, [(false, false), (true, true), (true, true)]);
        // The configuration of the ensemble has the same ACL, which doesn't matter while it's the
        // only one.
        let seen = add("/b", &[everyone]);
        assert_eq!(seen, [(false, false), (false, true), (true, true)]);
        let seen = add("/c", &[Acl::new(PERM_ALL, "digest", "v:h")]);
        assert_eq!(seen, [(false, false), (false, false), (true, true)]);
    }

    #[test]
    fn duplicates_are_removed_before_auth_is_expanded() {
        let ids = [
            Id::new("ip", "::1"),
            Id::new("digest", "u:h"),
            Id::new("digest", "v:h"),
        ];
        let list = [
            asked(1, "auth", ""),
            asked(1, "auth", "x"),
            asked(1, "auth", ""),
        ];
        let resolved = resolve(Some(&list), &ids, Providers::default(), 1 << 20).unwrap();
        let expected = ["u:h", "v:h", "u:h", "v:h"].map(|id| Acl::new(1, "digest", id));
        assert_eq!(resolved, expected);
    }

    #[test]
    fn an_expansion_of_auth_ends_where_it_becomes_too_long() {
        let ids: Vec<Id> = (0..1_000)
            .map(|n| Id::new("digest", &alloc::format!("u{n}:h")))
            .collect();
        let list: Vec<_> = (0..50_000).map(|perms| asked(perms, "auth", "")).collect();
        let resolve = |count: usize| {
            let list = list.get(..count);
            resolve(list, &ids, Providers::default(), 1 << 20).map(|acl| acl.len())
        };
        assert_eq!(resolve(3), Ok(3_000));
        assert_eq!(resolve(50_000), Err(ErrorCode::BAD_ARGUMENTS));
    }

    #[test]
    fn a_long_list_loses_its_duplicates_too() {
        let text = |n: usize| alloc::format!("10.0.{}.{}", n / 256, n % 256);
        let ids: Vec<String> = (0..30_000).map(|n| text(n % 20_000)).collect();
        let list: Vec<_> = ids.iter().map(|id| asked(1, "ip", id)).collect();
        let acl = resolve(Some(&list), &[], Providers::default(), 1 << 20).unwrap();
        assert_eq!(acl.len(), 20_000);
        assert_eq!(acl.last(), Some(&Acl::new(1, "ip", &text(19_999))));
    }

    #[test]
    fn super_may_do_everything_and_others_only_what_an_entry_permits() {
        let acl = [Acl::new(PERM_READ, "digest", "u:h")];
        assert!(permits(&acl, PERM_READ, &[Id::new("digest", "u:h")]));
        assert!(!permits(&acl, PERM_WRITE, &[Id::new("digest", "u:h")]));
        assert!(!permits(&acl, PERM_READ, &[Id::new("digest", "v:h")]));
        assert!(permits(&acl, PERM_ALL, &[Id::new("super", "")]));
        assert!(permits(&[], PERM_ALL, &[]));
    }
}
