use std::time::Duration;

use roo_tls::pki::{Authority, Validity, endorsed_keys};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::*;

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
    let chain = key.endorse(&key.public_key()).unwrap() + endorsements;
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
    new.add_client(&app, 1, false, &host).unwrap();
    let mut old = new.clone();
    new.clients.get_mut(&app.fingerprint).unwrap().is_revoked = true;
    new.revoke_hosts(|_| true);
    assert_ne!(new.token_key(), old.token_key());

    let mut decoys = new.clone();
    for serial in 1..5 {
        let decoy = Client {
            serial,
            valid_from: i64::MAX,
            ..new.clients[&app.fingerprint].clone()
        };
        decoys.clients.insert(serial.to_string(), decoy);
    }
    new.merge(&decoys);
    new.merge(&old);
    old.merge(&new);
    assert_eq!(old, new);
    assert_eq!(new.check_client(&app), Err(ClientRefusal::Revoked));
    assert_eq!(
        new.check_peer(1, &present(&host, "")),
        Err(PeerRefusal::Removed)
    );
}

#[test]
fn neither_the_key_of_the_ca_nor_a_planted_registry_gives_a_login() {
    let (mut registry, ca, host) = with_ca();
    registry
        .add_client(&sign(&ca, "alice", 0), 1, true, &host)
        .unwrap();
    let forged = sign(&ca, "alice", 0);
    let (mut planted, before) = (registry.clone(), registry.clone());
    let thief = join(&mut planted, 2, None);
    planted.add_client(&forged, 1, true, &thief).unwrap();
    planted
        .clients
        .get_mut(&forged.fingerprint)
        .unwrap()
        .signature
        .signer = host.id();
    planted
        .add_ca(with_ca().1.certificate(), true, &thief)
        .unwrap();
    planted.earlier_members.insert(2, false);
    planted.revision = before.revision;
    registry.merge(&planted);
    assert_eq!(registry, before);
    assert_eq!(
        registry.check_client(&forged),
        Err(ClientRefusal::Unrecorded)
    );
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
fn renewals_do_not_fill_the_registry() {
    let (mut registry, ca, host) = with_ca();
    for year in 0..10 {
        let mut renewed = registry.clone();
        renewed
            .add_client(&sign(&ca, "app", 350 * year), 1, false, &host)
            .unwrap();
        registry.merge(&renewed);
    }
    let serials = Vec::from_iter(
        registry.clients_by_subject()["CN=app"]
            .iter()
            .map(|it| it.1.serial),
    );
    assert_eq!(serials, [9, 8, 7]);
}

#[test]
fn what_a_removed_host_tells_a_stale_server_neither_spreads_nor_stays() {
    for hides_behind_revocations in [false, true] {
        let (mut current, ca, first) = with_ca();
        let removed = join(&mut current, 2, Some(&first));
        let mut stale = current.clone();
        let [genuine, direct, indirect] = ["app", "one", "two"].map(|name| sign(&ca, name, 0));
        current.add_client(&genuine, 1, false, &removed).unwrap();
        let mut forged = current.clone();
        current.revoke_hosts(|it| it.id == 2);
        // The removed host claims that this one is an operator's.
        current.add_client(&direct, 1, false, &first).unwrap();
        let accomplice = join(&mut forged, 3, Some(&removed));
        forged.add_client(&direct, 1, true, &removed).unwrap();
        forged.add_client(&indirect, 1, true, &accomplice).unwrap();
        forged.revoke_hosts(|it| hides_behind_revocations && it.id > 1);
        stale.merge(&forged);
        assert_eq!(stale.clients.len(), 3);

        let expected = current.clone();
        current.merge(&stale);
        stale.merge(&current);
        assert_eq!([&current, &stale], [&expected; 2]);
    }
}
