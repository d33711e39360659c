//! CAs with several revocation lists.

use rcgen::{
    CertificateRevocationListParams, CrlDistributionPoint, CrlIssuingDistributionPoint, Issuer,
    KeyIdMethod, KeyPair,
};

use super::chains::{issue, refused, root};
use super::*;
use crate::Verifier;

fn verify(pki: &Pki, lists: [&str; 2], issued: &IssuedCertificate) -> Result<(), String> {
    let verifier = Verifier::load(&TlsSettings {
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
    assert_eq!(verify(&pki, [&partial, ""], &inside), Ok(()));
    for issued in [&outside, &unassigned] {
        assert_eq!(verify(&pki, [&partial, &current], issued), Ok(()));
        for other in ["", &old] {
            let result = verify(&pki, [&partial, other], issued);
            refused(result, "no current revocation list");
        }
    }
}
