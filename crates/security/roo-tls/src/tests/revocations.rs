//! CAs with several revocation lists.

use rcgen::{
    CertificateRevocationListParams, CrlDistributionPoint, CrlIssuingDistributionPoint, Issuer,
    KeyIdMethod, KeyPair,
};

use super::chains::{issue, refused, root};
use super::*;
use crate::Verifier;

fn verify(pki: &Pki, lists: [&str; 2], issued: &IssuedCertificate) -> Result<(), String> {
    verify_with(pki, pki.authority.certificate(), lists, issued)
}

fn verify_with(
    pki: &Pki,
    roots: &str,
    lists: [&str; 2],
    issued: &IssuedCertificate,
) -> Result<(), String> {
    let verifier = Verifier::load(&TlsSettings {
        trust_store: pki.store("roots.pem", roots),
        crl: true,
        crl_files: vec![pki.write("ca.crl", lists.concat())],
        ..pki.client_settings(None)
    });
    let (leaf, now) = (certificate(&issued.certificates), UNIX_EPOCH + YEAR * 60);
    verifier.unwrap().verify(&leaf, &[], None, now)
}

fn distribution_point(uri: &str) -> CrlDistributionPoint {
    CrlDistributionPoint {
        uris: vec![uri.into()],
    }
}

/// An empty list that only covers the certificates that name this distribution point.
fn partial_list(pki: &Pki, uri: &str) -> String {
    let key = KeyPair::from_pem(&pki.authority.key()).unwrap();
    let issuer = Issuer::from_ca_cert_pem(pki.authority.certificate(), key).unwrap();
    let list = CertificateRevocationListParams {
        this_update: valid().from.into(),
        next_update: valid().to.into(),
        crl_number: 1.into(),
        issuing_distribution_point: Some(CrlIssuingDistributionPoint {
            distribution_point: distribution_point(uri),
            scope: None,
        }),
        revoked_certs: Vec::new(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(&issuer).unwrap().pem().unwrap()
}

#[test]
fn a_revocation_counts_in_any_list_of_the_ca() {
    let pki = Pki::new();
    let [good, bad] = ["good", "bad"].map(|name| pki.client(name));
    let old = pki.authority.revoke(&[], valid()).unwrap();
    let new = pki.authority.revoke(&[&bad], valid()).unwrap();
    for lists in [[&*old, &new], [&new, &old]] {
        assert_eq!(verify(&pki, lists, &good), Ok(()));
        refused(verify(&pki, lists, &bad), "revoked");
    }
}

#[test]
fn a_partial_list_only_covers_the_certificates_that_name_it() {
    let pki = Pki::new();
    let partial = partial_list(&pki, "http://ca.test/1");
    let [inside, outside] = ["http://ca.test/1", "http://ca.test/2"].map(|uri| {
        issue(Some(&root(&pki)), "alice", |it| {
            it.crl_distribution_points = vec![distribution_point(uri)];
        })
    });
    let unassigned = pki.client("bob");
    let [current, old] = [valid(), expired()].map(|it| pki.authority.revoke(&[], it).unwrap());
    for lists in [[&*partial, ""], [&partial, &old], [&old, &partial]] {
        assert_eq!(verify(&pki, lists, &inside), Ok(()));
    }
    for issued in [&outside, &unassigned] {
        assert_eq!(verify(&pki, [&partial, &current], issued), Ok(()));
        for other in ["", &old] {
            let result = verify(&pki, [&partial, other], issued);
            refused(result, "no current revocation list");
        }
    }
}

#[test]
fn an_expired_list_revokes_but_does_not_hide_a_current_one() {
    let pki = Pki::new();
    let [good, bad] = ["good", "bad"].map(|name| pki.client(name));
    let old = pki.authority.revoke(&[&bad], expired()).unwrap();
    let new = pki.authority.revoke(&[], valid()).unwrap();
    for lists in [[&*old, &new], [&new, &old]] {
        assert_eq!(verify(&pki, lists, &good), Ok(()));
        refused(verify(&pki, lists, &bad), "revoked");
    }
}

#[test]
fn a_ca_that_has_changed_its_key_needs_a_list_for_each_key() {
    let keys = [Pki::new(), Pki::new()];
    let roots = keys
        .each_ref()
        .map(|it| it.authority.certificate())
        .concat();
    for (pki, other) in [(&keys[0], &keys[1]), (&keys[1], &keys[0])] {
        let [good, bad] = ["good", "bad"].map(|name| pki.client(name));
        let own = pki.authority.revoke(&[&bad], valid()).unwrap();
        let others = other.authority.revoke(&[], valid()).unwrap();
        for lists in [[&*own, &others], [&others, &own]] {
            assert_eq!(verify_with(pki, &roots, lists, &good), Ok(()));
            refused(verify_with(pki, &roots, lists, &bad), "revoked");
        }
        let old = pki.authority.revoke(&[], expired()).unwrap();
        for own in ["", &old, &partial_list(pki, "http://ca.test/1")] {
            assert!(verify_with(pki, &roots, [own, &others], &good).is_err());
        }
    }
}
