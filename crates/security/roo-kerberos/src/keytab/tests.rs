use super::*;
use crate::issuer::Issuer;
use crate::random::Random;

fn name(text: &str) -> Principal {
    Principal::parse(text).unwrap()
}

fn issuer(service: &str, version: u32) -> Issuer {
    let mut random = Random::new([u8::try_from(version).unwrap_or(255); 32]);
    let mut issuer = Issuer::new(name(service), EncryptionType::Aes256Sha1, &mut random);
    issuer.version = version;
    issuer
}

fn join(issuers: &[&Issuer]) -> Vec<u8> {
    let entries = issuers
        .iter()
        .flat_map(|issuer| issuer.keytab().split_off(2));
    [5, 2].into_iter().chain(entries).collect()
}

#[test]
fn the_key_of_the_service_and_version_is_chosen() {
    let kind = EncryptionType::Aes256Sha1;
    let (old, new) = (issuer("zookeeper/a@X", 1), issuer("zookeeper/a@X", 300));
    let other = issuer("HTTP/a@X", 400);
    let mut file = join(&[&old, &new, &other]);
    // A deleted entry, and zeros at the end.
    file.extend([0xff, 0xff, 0xff, 0xfe, 1, 2, 0, 0, 0, 0]);
    let all = Keytab::parse(&file).unwrap();
    assert_eq!(all.principals(), [name("HTTP/a@X"), name("zookeeper/a@X")]);
    let keys = all.for_principal(&name("zookeeper/a")).unwrap();
    assert_eq!(keys.principals(), [name("zookeeper/a@X")]);
    let key = |service, version| keys.key_for(&name(service), kind, version).unwrap();
    assert_eq!(key("zookeeper/a@X", Some(1)), &old.key);
    assert_eq!(key("zookeeper/a@X", Some(300)), &new.key);
    assert_eq!(key("zookeeper/a@X", Some(7)), &new.key);
    assert_eq!(key("zookeeper/a@X", None), &new.key);
    // The service can have other names.
    assert_eq!(key("zookeeper/alias@X", Some(1)), &old.key);
    assert_eq!(
        keys.key_for(&name("zookeeper/a@X"), EncryptionType::Aes128Sha1, None),
        None
    );
    assert_eq!(
        keys.newest_keys(),
        [(&name("zookeeper/a@X"), &new.key, 300)]
    );
}

#[test]
fn missing_and_weak_keys_are_explained() {
    let mut file = issuer("zookeeper/a@X", 1).keytab();
    let keys = Keytab::parse(&file).unwrap();
    let error = keys.for_principal(&name("zookeeper/b@X")).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the keytab has no key of zookeeper/b@X, only of zookeeper/a@X"
    );
    // The encryption type comes before the key, which is before the version.
    let kind = file.len() - 4 - 32 - 2 - 2;
    file[kind + 1] = 23;
    let keys = Keytab::parse(&file).unwrap();
    let error = keys.for_principal(&name("zookeeper/a@X")).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("the keytab has only arcfour-hmac keys of zookeeper/a@X"),
        "{error}"
    );
}

#[test]
fn damaged_files_are_refused() {
    let file = issuer("zookeeper/a@X", 1).keytab();
    assert_eq!(Keytab::parse(b"").unwrap_err(), KeytabError::Malformed(0));
    assert_eq!(
        Keytab::parse(b"\x05\x01").unwrap_err(),
        KeytabError::Malformed(0)
    );
    assert!(Keytab::parse(&file[..2]).unwrap().principals().is_empty());
    for end in 3..file.len() {
        assert_eq!(
            Keytab::parse(&file[..end]).unwrap_err(),
            KeytabError::Malformed(2)
        );
    }
}
