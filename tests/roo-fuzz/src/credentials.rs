//! What an ensemble of `roo init` reads from others: requests to join, and copies of its registry.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use roo_credentials::hash;
use roo_credentials::join::{JoinRequest, Token, Tokens};
use roo_credentials::registry::{Client, Host, Registry};
use roo_tls::pki::{HostKey, key_id};
use roo_tls::{Description, describe};
use serde_json::Value;

use crate::keys::{authority, key};
use crate::{take, take_chunk};

const SECRET: &str = "secret";
const NOW: i64 = 1_700_000_000_000;
const USES: usize = 2;
/// Server 3 has been removed.
const MEMBERS: [i64; 2] = [1, 2];
/// Each input takes a few signatures for each of its parts.
const MAX_PARTS: usize = 4;

struct World {
    /// The keys of the hosts 1 to 5, and of a stranger.
    keys: [HostKey; 6],
    /// The key ids of the hosts, of the stranger, and of the three CAs.
    ids: Vec<String>,
    /// A server's copy. Host 3 and the client `revoked` are revoked.
    own: Registry,
    /// A copy from before these revocations.
    earlier: Registry,
    /// Everything that trusted hosts have signed: also host 4, a second CA and another client.
    later: Registry,
    /// What the removed host and the stranger have added to `earlier`.
    forged: Registry,
}

static WORLD: LazyLock<World> = LazyLock::new(|| {
    let keys =
        [1, 2, 3, 4, 5, 6].map(|it| HostKey::from_pem(&key(it).serialize_pem()).expect("a key"));
    let cas = [7, 8, 9].map(|it| authority("CA").self_signed(&key(it)).expect("a CA").pem());
    let add_host = |registry: &mut Registry, at: usize, signer: usize| {
        let host = Host {
            id: i64::try_from(at + 1).expect("a small number"),
            ..Host::default()
        };
        let added = registry.add_host(host, &keys[at].public_key(), &keys[signer]);
        added.expect("a new host");
    };
    let add_client = |registry: &mut Registry, name: &str, signer: usize| {
        let certificate = Description {
            subject: format!("CN={name}"),
            fingerprint: name.into(),
            ..describe(&cas[0]).expect("a certificate")
        };
        let client = Client::new(&certificate, (1, name != "app"), &keys[signer], NOW);
        registry
            .clients
            .insert(name.into(), client.expect("a signature"));
    };
    let mut earlier = Registry::default();
    for (at, signer) in [(0, 0), (1, 0), (2, 1)] {
        add_host(&mut earlier, at, signer);
    }
    earlier.add_ca(&cas[0], false, &keys[0]).expect("a CA");
    add_client(&mut earlier, "app", 2);
    add_client(&mut earlier, "revoked", 1);

    let mut own = earlier.clone();
    own.revoke_hosts(|it| it.id == 3);
    own.clients
        .entry("revoked".into())
        .and_modify(|it| it.is_revoked = true);

    let mut later = own.clone();
    add_host(&mut later, 3, 1);
    later.add_ca(&cas[1], false, &keys[3]).expect("a CA");
    add_client(&mut later, "new", 3);

    let mut forged = earlier.clone();
    add_host(&mut forged, 4, 2);
    add_host(&mut forged, 5, 5);
    forged.add_ca(&cas[2], true, &keys[4]).expect("a CA");
    for (name, signer) in [("by_removed", 2), ("by_accomplice", 4), ("by_stranger", 5)] {
        add_client(&mut forged, name, signer);
    }
    let ca_ids = cas.iter().map(|it| describe(it).expect("a CA").key_id);
    World {
        ids: keys.iter().map(HostKey::id).chain(ca_ids).collect(),
        keys,
        own,
        earlier,
        later,
        forged,
    }
});

/// Bodies of `POST /join`, each as a chunk, followed by a chunk that replaces an empty `public_key`,
/// in DER. Token 1 is valid, and token 2 has expired.
///
/// Only the right secret gets an id, no more often than the token allows, and never a member's.
pub fn join_request(bytes: &[u8]) {
    joined(bytes);
}

/// Runs the target, and returns how many hosts have joined.
pub(crate) fn joined(mut bytes: &[u8]) -> usize {
    if let Ok(token) = String::from_utf8_lossy(bytes).parse::<Token>() {
        let text = token.to_string();
        assert_eq!(text.parse::<Token>().map(|it| it.to_string()), Ok(text));
    }
    let (mut registry, mut tokens) = (WORLD.own.clone(), Tokens::default());
    for expires_at in [NOW + 1, NOW] {
        let added = tokens.add(&registry, &hash(SECRET), USES, expires_at, &WORLD.keys[0]);
        added.expect("a token");
    }
    let mut joined = BTreeMap::new();
    for _ in 0..MAX_PARTS {
        let (body, key) = (take_chunk(&mut bytes), take_chunk(&mut bytes));
        let Ok(mut request) = serde_json::from_slice::<JoinRequest>(body) else {
            continue;
        };
        if request.public_key.is_empty() {
            request.public_key = pem::encode(&pem::Pem::new("PUBLIC KEY", key));
        }
        let Ok(id) = tokens.redeem(&registry, &request, &MEMBERS, NOW) else {
            continue;
        };
        assert!(request.token == 1 && request.secret == SECRET);
        // The server refuses an adoption here, because all members have a recorded key.
        if request.adopt.is_some() {
            continue;
        }
        assert!((1..=254).contains(&id) && !MEMBERS.contains(&id));
        let mut granted = registry.clone();
        if granted
            .add_host(request.host(id), &request.public_key, &WORLD.keys[0])
            .is_ok()
        {
            registry.merge(&round_trip(&granted));
            let key = key_id(&request.public_key).expect("recorded a malformed key");
            assert_eq!(registry.check_peer(id, std::slice::from_ref(&key)), Ok(()));
            assert_eq!(*joined.entry(key).or_insert(id), id, "a key has two ids");
        }
    }
    assert!(joined.len() <= USES);
    for (key, host) in &WORLD.own.hosts {
        assert_eq!(
            registry.hosts.get(key),
            Some(host),
            "a join has changed a host"
        );
    }
    joined.len()
}

/// Copies of the registry, which a server merges into its own. Each is a byte that selects one of
/// the `World`'s copies, then a chunk with a JSON merge patch (RFC 7396) for it. In the patch,
/// `$1` to `$9` stand for key ids. A fuzzer could produce neither these nor signatures.
///
/// No copy gives access that no trusted host has signed, and none undoes a revocation.
pub fn registry(bytes: &[u8]) {
    merged(bytes);
}

/// Runs the target, and returns the server's registry afterwards.
pub(crate) fn merged(mut bytes: &[u8]) -> Registry {
    let world = &*WORLD;
    let mut own = world.own.clone();
    for _ in 0..MAX_PARTS {
        let (base, patch) = (take(&mut bytes, 1), take_chunk(&mut bytes));
        let base = match base {
            b"e" => &world.earlier,
            b"l" => &world.later,
            b"f" => &world.forged,
            _ => &world.own,
        };
        let mut patch = String::from_utf8_lossy(patch).into_owned();
        for (number, id) in (1..).zip(&world.ids) {
            patch = patch.replace(&format!("${number}"), id);
        }
        let Ok(patch) = serde_json::from_str(&patch) else {
            continue;
        };
        let mut json = serde_json::to_value(base).expect("JSON");
        apply(&mut json, patch);
        if let Ok(other) = serde_json::from_value::<Registry>(json) {
            query(&other);
            let before = own.clone();
            own.merge(&other);
            query(&own);
            check_access(&before, &own);
        }
    }
    own
}

fn apply(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Object(target), Value::Object(patch)) => {
            for (name, value) in patch {
                if value.is_null() {
                    target.remove(&name);
                } else {
                    apply(target.entry(name).or_insert(Value::Null), value);
                }
            }
        }
        (target, patch) => *target = patch,
    }
}

fn round_trip(registry: &Registry) -> Registry {
    let copy = serde_json::from_str(&registry.to_json()).expect("valid JSON");
    assert_eq!(*registry, copy);
    copy
}

fn query(registry: &Registry) {
    round_trip(registry);
    let _ = (registry.ca_bundle(), registry.token_key());
    for key in registry.hosts.keys() {
        let _ = registry.endorsements(key);
    }
}

/// Checks that everything with access `after` a merge is genuine, and wasn't revoked `before`.
fn check_access(before: &Registry, after: &Registry) {
    let genuine = &WORLD.later;
    assert_eq!((&after.id, after.is_adopted), (&genuine.id, false));
    assert_eq!(after.keyless_members().count(), 0);
    for (key, host) in after.trusted_hosts() {
        let signed = |it: &Host| {
            (
                it.id,
                it.names.clone(),
                it.join_port,
                it.endorsement.clone(),
            )
        };
        assert_eq!(Some(signed(host)), genuine.hosts.get(key).map(signed));
        assert!(
            host.id != 3
                && before
                    .hosts
                    .get(key)
                    .is_none_or(|it| it.revoked_in.is_none())
        );
    }
    for (key, client) in after.clients.iter().filter(|(_, it)| !it.is_revoked) {
        let signed = |it: &Client| Client {
            last_used: None,
            ..it.clone()
        };
        assert_eq!(Some(signed(client)), genuine.clients.get(key).map(signed));
        assert!(before.clients.get(key).is_none_or(|it| !it.is_revoked));
    }
    for (key, ca) in after.trusted_cas() {
        assert_eq!(Some(ca), genuine.cas.get(key));
        assert!(before.cas.get(key).is_none_or(|it| !it.is_retired));
    }
}
