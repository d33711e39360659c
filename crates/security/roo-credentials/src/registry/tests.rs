use std::sync::LazyLock;
use std::time::Duration;

use proptest::prelude::*;
use roo_state::rules::Rules;
use roo_state::state::State;
use roo_tls::pki::{Authority, endorsed_keys};
use roo_tls::validity::Validity;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::nodes::Nodes;
use super::*;
use crate::host_dir::{HOST_KEY, HostDir};
use crate::join::Tokens;
use crate::trust_store::{Login, TrustStore};

fn day(number: u32) -> SystemTime {
    UNIX_EPOCH + Duration::from_hours(24) * (20_000 + number)
}

fn with_ca() -> (Registry, Authority, HostKey) {
    let ca = Authority::create("CA", Validity::days(day(0), 9999)).unwrap();
    let mut registry = Registry::default();
    let host = join(&mut registry, 1, None);
    registry.add_ca(ca.certificate(), false, &host).unwrap();
    (registry, ca, host)
}

fn sign(ca: &Authority, name: &str, from_day: u32) -> Description {
    describe(
        &ca.client(name, Validity::days(day(from_day), 365))
            .unwrap()
            .certificates,
    )
    .unwrap()
}

fn record(certificate: &Description, is_operator: bool, signer: &HostKey) -> Client {
    Client::new(certificate, (1, is_operator), signer, 0).unwrap()
}

fn join(registry: &mut Registry, id: i64, endorser: Option<&HostKey>) -> HostKey {
    let (key, host) = (
        HostKey::generate().unwrap(),
        Host {
            id,
            ..Host::default()
        },
    );
    registry
        .add_host(host, &key.public_key(), endorser.unwrap_or(&key))
        .unwrap();
    key
}

/// What another server learns in a handshake with the owner of `key`.
fn present(key: &HostKey, endorsements: &str) -> Vec<String> {
    let chain = key.endorse(&key.public_key()).unwrap().repeat(2) + endorsements;
    endorsed_keys(&Vec::from_iter(
        CertificateDer::pem_slice_iter(chain.as_bytes()).flatten(),
    ))
}

fn members(version: i64, ids: &[i64]) -> Ensemble {
    let lines: String = ids
        .iter()
        .map(|id| format!("server.{id}=host{id}:1:2\n"))
        .collect::<Vec<_>>()
        .concat();
    Ensemble {
        version,
        ..Ensemble::parse(&lines).unwrap()
    }
}

#[test]
fn an_older_copy_undoes_no_revocation() {
    let (mut new, ca, host) = with_ca();
    let app = sign(&ca, "app", 0);
    let recorded = Clients::from([(app.fingerprint.clone(), record(&app, false, &host))]);
    let mut old = new.clone();
    new.revoke("app", &recorded, &[]).unwrap();
    new.revoke_hosts(|_| true);
    assert_ne!(new.token_key(), old.token_key());

    new.merge(&old);
    old.merge(&new);
    assert_eq!(old, new);
    let record = recorded.get(&app.fingerprint);
    assert_eq!(new.check_client(&app, record), Err(ClientRefusal::Revoked));
    assert_eq!(
        new.check_peer(1, &present(&host, "")),
        Err(PeerRefusal::Removed)
    );
}

#[test]
fn neither_the_key_of_the_ca_nor_a_planted_registry_gives_a_login() {
    let (mut registry, ca, host) = with_ca();
    let forged = sign(&ca, "alice", 0);
    let (mut planted, before) = (registry.clone(), registry.clone());
    let thief = join(&mut planted, 2, None);
    let mut client = record(&forged, true, &thief);
    for signer in [thief.id(), host.id()] {
        client.signature.signer = signer;
        assert!(
            registry
                .check_new_client(
                    &State::new(Rules::default(), 0).tree,
                    &forged.fingerprint,
                    &client,
                    None
                )
                .is_err()
        );
    }
    planted.clients.insert(forged.fingerprint.clone(), client);
    planted
        .add_ca(with_ca().1.certificate(), true, &thief)
        .unwrap();
    let (id, planted_ca) = planted.trusted_cas()[1];
    assert!(registry.accept_ca(id, planted_ca).is_err());
    for (id, expires_at, length) in [("unsigned", 1, 1), ("long", 0, 60_000)] {
        let subject = "x".repeat(length);
        let revoked = Client {
            subject,
            expires_at,
            ca_generation: 1,
            is_revoked: true,
            ..Client::default()
        };
        planted.clients.insert(hash(id), revoked);
    }
    planted.earlier_members.insert(2, false);
    planted.revision = before.revision;
    registry.merge(&planted);
    assert_eq!(registry, before);
    assert_eq!(
        registry.check_client(&forged, None),
        Err(ClientRefusal::Unrecorded)
    );
}

#[test]
fn a_member_that_does_not_enforce_the_registry_is_refused() {
    let (registry, _, host) = with_ca();
    let certificate = host.endorse(&host.public_key()).unwrap();
    let chain = Vec::from_iter(CertificateDer::pem_slice_iter(certificate.as_bytes()).flatten());
    assert_eq!(
        registry.check_peer(1, &endorsed_keys(&chain)),
        Err(PeerRefusal::NotEnforcing)
    );
}

#[test]
fn only_a_trusted_hosts_tokens_count() {
    let (mut registry, _, host) = with_ca();
    let removed = join(&mut registry, 2, Some(&host));
    registry.revoke_hosts(|it| it.id == 2);
    let mut tokens = Tokens::default();
    for signer in [&removed, &host, &HostKey::generate().unwrap()] {
        tokens
            .add(&registry, &hash("secret"), 1, 2, signer)
            .unwrap();
    }
    let mut tokens: Tokens = Nodes::of(&tokens).parse().unwrap();
    tokens.prune(&registry, 1);
    assert_eq!(Vec::from_iter(tokens.tokens.keys()), [&2]);
}

#[test]
fn a_server_that_has_missed_joins_accepts_only_what_a_trusted_host_has_endorsed() {
    let (mut current, _, first) = with_ca();
    let second = join(&mut current, 2, Some(&first));
    let mut stale = current.clone();
    let third = join(&mut current, 3, Some(&second));
    let fourth = join(&mut current, 4, Some(&third));
    let endorsements = current.endorsements(&fourth.id());
    let genuine = present(&fourth, &endorsements);
    assert_eq!(stale.check_peer(4, &genuine), Ok(()));
    assert_eq!(stale.check_peer(1, &genuine), Err(PeerRefusal::WrongKey(1)));

    let thief = HostKey::generate().unwrap();
    let self_endorsed = thief.endorse(&thief.public_key()).unwrap() + &endorsements;
    for copied in [&endorsements, &self_endorsed] {
        assert_eq!(
            stale.check_peer(4, &present(&thief, copied)),
            Err(PeerRefusal::Unrecorded)
        );
    }
    stale.revoke_hosts(|it| it.id == 2);
    assert_eq!(stale.check_peer(4, &genuine), Err(PeerRefusal::Removed));
}

#[test]
fn only_a_later_ensemble_revokes_a_host() {
    let mut registry = Registry::default();
    join(&mut registry, 2, None);
    for ensemble in [
        members(0, &[1, 2]),
        members(5, &[1]),
        members(6, &[1, 2]),
        members(5, &[1]),
    ] {
        registry.follow_members(&ensemble, true);
        assert_eq!(registry.trusted_hosts().count(), 1);
    }
    registry.follow_members(&members(7, &[1]), false);
    assert!(registry.trusts_server(2));
    registry.follow_members(&members(7, &[1]), true);
    assert_eq!(registry.trusted_hosts().count(), 0);
}

#[test]
fn a_client_and_a_host_cannot_hide_behind_each_others_names() {
    let (mut registry, ca, first) = with_ca();
    let thief = join(&mut registry, 2, Some(&first));
    let decoys = ["server.1", "server.2"].map(|name| sign(&ca, name, 0));
    let recorded = decoys.map(|it| (it.fingerprint.clone(), record(&it, true, &thief)));
    let recorded = Clients::from(recorded);
    for name in ["server.1", "server.2"] {
        registry.revoke(name, &recorded, &[1]).unwrap();
    }
    assert!(registry.trusts_server(1) && !registry.trusts_server(2));
    assert!(recorded.keys().all(|id| registry.clients[id].is_revoked));
}

/// Certificates that last a year, for each of `names` clients in each of the `months`.
fn renewals(names: usize, months: std::ops::Range<u32>) -> Clients {
    let issue = |(name, month): (usize, u32)| {
        let client = Client {
            subject: format!("CN={name}"),
            ca_generation: 1,
            valid_from: millis(day(30 * month)),
            expires_at: millis(day(30 * month + 365)),
            ..Client::default()
        };
        (format!("{name}-{month}"), client)
    };
    let all = months.flat_map(|month| (0..names).map(move |name| (name, month)));
    all.map(issue).collect()
}

#[test]
fn monthly_renewals_leave_only_the_certificates_that_have_not_expired() {
    let (registry, mut clients) = (with_ca().0, renewals(5000, 0..12));
    for month in 12..16 {
        clients.extend(renewals(5000, month..month + 1));
        let obsolete = registry.obsolete(&clients, millis(day(30 * month)));
        clients.retain(|id, _| !obsolete.contains(id));
        assert_eq!(clients, renewals(5000, month - 12..month + 1));
    }
}

#[test]
fn a_client_that_is_gone_is_forgotten_but_a_wrong_clock_forgets_nobody() {
    let registry = with_ca().0;
    let mut clients = renewals(2, 0..1);
    assert!(registry.obsolete(&clients, millis(day(9000))).is_empty());
    clients.extend(renewals(1, 20..23));
    assert!(registry.obsolete(&clients, millis(day(0))).is_empty());
    for now in [day(660), day(9000)] {
        let obsolete = registry.obsolete(&clients, millis(now));
        assert_eq!(Vec::from_iter(obsolete), ["0-0", "1-0"]);
    }
}

#[test]
fn an_expired_certificate_stays_listed_while_a_connection_uses_it() {
    let (registry, mut clients) = (with_ca().0, renewals(1, 0..15));
    clients.get_mut("0-0").unwrap().last_used = Some(millis(day(419)));
    let obsolete = |now| Vec::from_iter(registry.obsolete(&clients, millis(day(now))));
    assert_eq!(obsolete(420), ["0-1"]);
    assert_eq!(obsolete(425), ["0-0", "0-1"]);
}

#[test]
fn a_connection_ends_when_the_record_of_its_expired_certificate_is_gone() {
    let (mut registry, ca, host) = with_ca();
    let (temporary, tree) = (
        tempfile::tempdir().unwrap(),
        State::new(Rules::default(), 0).tree,
    );
    let dir = HostDir(temporary.path().into());
    let alice = sign(&ca, "alice", 0);
    dir.write(HOST_KEY, &host.to_pem()).unwrap();
    for accepts_unrecorded in [false, true] {
        for ca in registry.cas.values_mut() {
            ca.accepts_unrecorded = accepts_unrecorded;
        }
        dir.write_registry(&registry).unwrap();
        let trust = TrustStore::load(dir.clone(), ServerId(1), &Ensemble::default()).unwrap();
        let login = Login::recorded(alice.clone(), record(&alice, true, &host));
        let check = |now| trust.check_login(&tree, &login, millis(day(now)));
        assert_eq!(
            [check(1), check(400)],
            [Ok(()), Err(ClientRefusal::Unrecorded)]
        );
    }
}

#[test]
fn a_join_fails_if_an_operator_is_revoked_after_its_token_was_checked() {
    let (mut registry, ca, first) = with_ca();
    let (token_key, alice) = (registry.token_key(), sign(&ca, "alice", 0));
    let join = |registry: &mut Registry, id| {
        let host = Host {
            id,
            ..Host::default()
        };
        let key = HostKey::generate().unwrap().public_key();
        registry.admit_host(&token_key, host, &key, &first)
    };
    join(&mut registry, 2).unwrap();
    let recorded = Clients::from([(alice.fingerprint.clone(), record(&alice, true, &first))]);
    registry.revoke("alice", &recorded, &[]).unwrap();
    join(&mut registry, 3).unwrap_err();
    assert!(registry.trusts_server(2) && !registry.trusts_server(3));
}

#[test]
fn what_a_removed_host_tells_a_stale_server_neither_spreads_nor_stays() {
    for hides_behind_revocations in [false, true] {
        let (mut current, _, first) = with_ca();
        let removed = join(&mut current, 2, Some(&first));
        let mut stale = current.clone();
        join(&mut current, 3, Some(&removed));
        let mut forged = current.clone();
        current.revoke_hosts(|it| it.id == 2);
        let accomplice = join(&mut forged, 4, Some(&removed));
        join(&mut forged, 5, Some(&accomplice));
        forged.revoke_hosts(|it| hides_behind_revocations && it.id > 3);
        stale.merge(&forged);
        assert_eq!(stale.hosts.len(), 5);

        let expected = current.clone();
        current.merge(&stale);
        stale.merge(&current);
        assert_eq!([&current, &stale], [&expected; 2]);
    }
}

/// The keys of six hosts, a registry with the first three, and the records of six clients.
static FOUNDED: LazyLock<(Vec<HostKey>, Registry, Clients)> = LazyLock::new(|| {
    let (mut registry, ca, first) = with_ca();
    let certificates = (0..6).map(|name| sign(&ca, &name.to_string(), 0));
    let recorded = certificates
        .map(|it| (it.fingerprint.clone(), record(&it, false, &first)))
        .collect();
    let mut keys = Vec::from([2, 3].map(|id| join(&mut registry, id, Some(&first))));
    keys.insert(0, first);
    keys.extend([(); 3].map(|()| HostKey::generate().unwrap()));
    (keys, registry, recorded)
});

/// The copies of the first three hosts, after each has made changes and has merged other copies.
fn copies() -> impl Strategy<Value = [Registry; 3]> {
    prop::collection::vec((0..3_usize, 0..6_u8, 0..6_u8), 0..16).prop_map(|steps| {
        let (keys, founded, recorded) = &*FOUNDED;
        let mut copies = [(); 3].map(|()| founded.clone());
        let mut has_joined = [true, true, true, false, false, false];
        for (at, action, number) in steps {
            let (id, index) = (i64::from(number) + 1, usize::from(number));
            let other = copies[index % 3].clone();
            let copy = &mut copies[at];
            match action {
                0 if !std::mem::replace(&mut has_joined[index], true) => {
                    let host = Host {
                        id,
                        ..Host::default()
                    };
                    copy.add_host(host, &keys[index].public_key(), &keys[at])
                        .unwrap();
                }
                1 => copy.revoke_hosts(|it| it.id == id),
                2 => drop(copy.revoke(&number.to_string(), recorded, &[])),
                3 => copy.follow_members(&members(id, &[1, 2, 3, id + 3]), false),
                _ => copy.merge(&other),
            }
        }
        copies
    })
}

fn merged(own: &Registry, other: &Registry) -> Registry {
    let mut merged = own.clone();
    merged.merge(other);
    merged
}

proptest! {
    #[test]
    fn merging_is_idempotent_and_commutative([a, b, _] in copies()) {
        let both = merged(&a, &b);
        prop_assert_eq!(&both, &merged(&b, &a));
        prop_assert_eq!(&both, &merged(&both, &both));
        prop_assert_eq!(&both, &merged(&both, &b));
    }

    #[test]
    fn merging_is_associative([a, b, c] in copies()) {
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
    }

    #[test]
    fn merging_undoes_no_revocation([a, b, _] in copies()) {
        let both = merged(&a, &b);
        for copy in [a, b] {
            let mut revoked = copy.hosts.values().filter(|it| it.revoked_in.is_some());
            prop_assert!(revoked.all(|it| !both.trusts_server(it.id)));
            prop_assert!(copy.clients.keys().all(|id| both.clients[id].is_revoked));
        }
    }

    #[test]
    fn the_nodes_hold_the_whole_registry([a, _, _] in copies()) {
        prop_assert_eq!(Nodes::of(&a).parse(), Some(a));
    }
}

#[test]
fn a_certificate_without_a_record_is_not_renewed_once_its_name_is_revoked() {
    let (mut registry, ca, host) = with_ca();
    for ca in registry.cas.values_mut() {
        ca.accepts_unrecorded = true;
    }
    let [old, new] = [0, 1].map(|day| sign(&ca, "app", day));
    let (state, record) = (State::new(Rules::default(), 0), record(&new, false, &host));
    let check = |registry: &Registry, renews| {
        let checked = registry.check_new_client(&state.tree, &new.fingerprint, &record, renews);
        checked.is_ok()
    };
    let renews = Some(old.fingerprint.as_str());
    assert!(check(&registry, renews));
    registry.revoke("app", &Clients::new(), &[]).unwrap();
    assert!(!check(&registry, renews) && check(&registry, None));
}
