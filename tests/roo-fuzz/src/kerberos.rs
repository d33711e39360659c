//! Files and tokens of Kerberos.

use std::time::Duration;

use roo_kerberos::acceptor::{Acceptor, DEFAULT_SKEW};
use roo_kerberos::credential_cache::CredentialCache;
use roo_kerberos::initiator::Initiator;
use roo_kerberos::issuer::{Issuer, forge};
use roo_kerberos::key::EncryptionType;
use roo_kerberos::keytab::Keytab;
use roo_kerberos::krb5_conf::Krb5Conf;
use roo_kerberos::principal::Principal;
use roo_kerberos::random::Random;

use crate::take;

/// A keytab, a credential cache, or `krb5.conf`.
pub fn kerberos_files(bytes: &[u8]) {
    if let Ok(keys) = Keytab::parse(bytes) {
        for name in keys.principals() {
            assert_eq!(Principal::parse(&name.to_string()).as_ref(), Ok(&name));
            // There may only be weak keys.
            let _ = keys.for_principal(&name);
        }
    }
    if let Ok(cache) = CredentialCache::parse(bytes) {
        assert!(cache.credentials.len() < bytes.len());
    }
    let text = String::from_utf8_lossy(bytes);
    let mut reads = 0;
    Krb5Conf::default().add(&text, &mut |_| {
        reads += 1;
        vec!["include again".to_owned()]
    });
    assert!(reads <= 8 * text.lines().count());
}

/// A client's first token, the encrypted part of such a token, the server's answer, and a signed
/// message. Only those who know the keys may get through.
pub fn kerberos_tokens(bytes: &[u8]) {
    let now = Duration::from_secs(1_700_000_000);
    let mut random = Random::new([1; 32]);
    let name = |text| Principal::parse(text).expect("a valid name");
    let kind = match take(&mut &*bytes, 1) {
        [byte] => EncryptionType::ALL[usize::from(*byte) % 4],
        _ => EncryptionType::Aes256Sha1,
    };
    let issuer = Issuer::new(name("zookeeper/a@X"), kind, &mut random);
    let keys = Keytab::parse(&issuer.keytab()).expect("a valid keytab");
    let acceptor = Acceptor::new(keys, DEFAULT_SKEW);
    assert!(acceptor.accept(bytes, now, &mut random).is_err());

    let alice = name("alice@X");
    let times = (now, now + DEFAULT_SKEW);
    let ticket = issuer.issue(&alice, times, &mut random).expect("a ticket");
    let token = forge(&ticket, bytes, &mut random).expect("a token");
    if let Ok(accepted) = acceptor.accept(&token, now, &mut random) {
        assert_eq!(accepted.client, alice);
    }

    let (initiator, token) = Initiator::start(&ticket, now, &mut random).expect("a token");
    assert!(initiator.finish(bytes).is_err());
    let accepted = acceptor.accept(&token, now, &mut random);
    let context = accepted.expect("a valid login").context;
    assert!(context.unwrap(bytes).is_err());
}
