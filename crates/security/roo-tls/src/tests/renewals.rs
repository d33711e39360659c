//! What an authority renews, and what it refuses.

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};

use super::{expired, valid};
use crate::describe;
use crate::pki::Authority;

fn authority() -> Authority {
    Authority::create("CA", valid()).unwrap()
}

#[test]
fn an_expired_certificate_gets_a_new_key_and_keeps_its_exact_identity() {
    let ca = authority();
    let subjects = ["CN=alice,OU=ops", "operator\t", " operator", "a,b", "a+b"];
    let clients = subjects.map(|it| ca.client(it, expired()));
    let server = ca.server(&["zk1", "10.0.0.1"], expired());
    for old in clients.into_iter().chain([server]).map(Result::unwrap) {
        let verified = ca.verify(&(old.key_store() + ca.certificate())).unwrap();
        let new = ca.renew(&verified, valid()).unwrap();
        let mut expected = describe(&old.certificates).unwrap();
        expected.valid = valid();
        let found = describe(&new.certificates).unwrap();
        (expected.key_id, expected.fingerprint) = (found.key_id.clone(), found.fingerprint.clone());
        assert_eq!(found, expected);
        assert_ne!(new.key, old.key);
    }
}

#[test]
fn forged_and_incomplete_key_stores_are_refused() {
    let (ca, namesake) = (authority(), authority());
    let [app, operator] = ["app", "operator"].map(|it| ca.client(it, valid()).unwrap());
    let by_app = Authority::from_pem(&app.certificates, &app.key).unwrap();
    let forge = |forger: &Authority| forger.client("operator", valid()).unwrap().key_store();
    let below = ca.intermediate("Below", valid()).unwrap();
    for (key_store, reason) in [
        (forge(&namesake), "didn't issue"),
        (forge(&by_app), "didn't issue"),
        (forge(&namesake) + ca.certificate(), "didn't issue"),
        (operator.certificates.clone(), "no private key"),
        (app.key.clone() + &operator.certificates, "doesn't match"),
        (app.key.clone(), "no certificate"),
        (app.key_store() + &operator.certificates, "more than one"),
        (operator.certificates + &app.key_store(), "more than one"),
        (app.key_store() + &operator.key, "more than one"),
        (ca.key() + ca.certificate(), "belongs to a CA"),
        (below.key() + below.certificate(), "belongs to a CA"),
    ] {
        let error = ca.verify(&key_store).unwrap_err().to_string();
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn a_key_with_a_copy_of_the_right_public_key_proves_nothing() {
    let ca = authority();
    let [app, operator] = ["app", "operator"].map(|it| ca.client(it, valid()).unwrap());
    let [own, wanted] = [&app, &operator].map(|it| KeyPair::from_pem(&it.key).unwrap());
    let private = own.serialized_der().strip_suffix(own.public_key_raw());
    let key = [private.unwrap(), wanted.public_key_raw()].concat();
    let key = pem::encode(&pem::Pem::new("PRIVATE KEY", key));
    assert!(ca.verify(&(key + &operator.certificates)).is_err());
}

#[test]
fn a_certificate_that_another_tool_has_issued_gains_nothing() {
    let ca = authority();
    let renew = |params: CertificateParams| {
        let issuer = KeyPair::from_pem(&ca.key()).unwrap();
        let issuer = Issuer::from_ca_cert_pem(ca.certificate(), issuer).unwrap();
        let key = KeyPair::generate().unwrap();
        let old = key.serialize_pem() + &params.signed_by(&key, &issuer).unwrap().pem();
        let renewed = ca.verify(&old).and_then(|it| ca.renew(&it, valid()));
        renewed.err().unwrap().to_string()
    };
    let mut for_code = CertificateParams::default();
    for_code.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
    assert!(renew(for_code).contains("lacks clientAuth"));
    let mut two_names = CertificateParams::default();
    let common_name = DnType::CustomDnType(vec![2, 5, 4, 3]);
    two_names.distinguished_name.push(common_name, "operator");
    assert!(renew(two_names).contains("can't be copied"));
}

#[test]
fn a_servers_name_cannot_choose_its_subject() {
    for name in ["CN=operator", "zk1,OU=ops", "zk 1", "*", ""] {
        assert!(authority().server(&[name], valid()).is_err(), "{name}");
    }
    let names = ["*.example.com", "zk_1", "::1"];
    assert!(authority().server(&names, valid()).is_ok());
}

#[test]
fn a_ca_may_repeat_an_attribute_in_its_subject() {
    // rcgen keeps both, because it doesn't know that these two types are the same.
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params
        .distinguished_name
        .push(DnType::OrganizationalUnitName, "one");
    params
        .distinguished_name
        .push(DnType::CustomDnType(vec![2, 5, 4, 11]), "two");
    let ca = Authority::from_pem(
        &params.self_signed(&key).unwrap().pem(),
        &key.serialize_pem(),
    )
    .unwrap();
    let issued = ca
        .verify(&ca.client("app", valid()).unwrap().key_store())
        .unwrap();
    assert_eq!(
        issued.description().issuer,
        describe(ca.certificate()).unwrap().subject
    );
}
