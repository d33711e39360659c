//! Constraints on policies, subjects and email addresses.

use rcgen::{CustomExtension, DistinguishedName, DnType, GeneralSubtree, NameConstraints, SanType};

use super::chains::{as_authority, as_client, first, issue, refused, rewrite, root};
use super::*;
use crate::der::{SEQUENCE, wrap};

/// The last number of an OID below 2.5.29, and the value.
type Extension = (u64, &'static [u8]);

const A: Extension = (32, b"\x30\x06\x30\x04\x06\x02\x2a\x03");
const B: Extension = (32, b"\x30\x06\x30\x04\x06\x02\x2a\x04");
const ANY: Extension = (32, b"\x30\x08\x30\x06\x06\x04\x55\x1d\x20\x00");
const A_TO_B: Extension = (33, b"\x30\x0a\x30\x08\x06\x02\x2a\x03\x06\x02\x2a\x04");
const REQUIRE: Extension = (36, b"\x30\x03\x80\x01\x00");
const REQUIRE_LATER: Extension = (36, b"\x30\x03\x80\x01\x02");
const REQUIRE_UNMAPPED: Extension = (36, b"\x30\x06\x80\x01\x00\x81\x01\x00");
const INHIBIT_ANY: Extension = (54, b"\x02\x01\x00");

fn chain(pki: &Pki, path: &[&[Extension]], is_critical: bool) -> IssuedCertificate {
    path.iter()
        .enumerate()
        .fold(root(pki), |above, (index, extensions)| {
            issue(Some(&above), &format!("Level {index}"), |params| {
                as_authority(params);
                for (id, value) in *extensions {
                    let mut extension =
                        CustomExtension::from_oid_content(&[2, 5, 29, *id], value.to_vec());
                    extension.set_criticality(is_critical);
                    params.custom_extensions.push(extension);
                }
            })
        })
}

#[test]
fn policy_constraints_are_enforced_whether_critical_or_not() {
    let pki = Pki::new();
    let cases: &[(&[&[Extension]], bool)] = &[
        (&[&[REQUIRE, A], &[A]], true),
        (&[&[REQUIRE, A], &[B]], false),
        (&[&[REQUIRE, A], &[]], false),
        (&[&[REQUIRE], &[A]], false),
        (&[&[REQUIRE, ANY], &[B]], true),
        (&[&[REQUIRE, A], &[ANY]], true),
        (&[&[REQUIRE, A, INHIBIT_ANY], &[ANY]], false),
        (&[&[REQUIRE_LATER], &[]], true),
        (&[&[REQUIRE_LATER], &[], &[]], false),
        (&[&[REQUIRE, A, A_TO_B], &[A]], false),
        (&[&[REQUIRE, A], &[A, A_TO_B], &[B]], true),
        (&[&[REQUIRE_UNMAPPED, A], &[A, A_TO_B], &[B]], false),
        (&[&[A], &[REQUIRE, B]], false),
        (&[&[(36, b"\x05\x00")], &[]], false),
    ];
    for (path, is_accepted) in cases {
        for is_critical in [false, true] {
            let result = as_client(
                &pki,
                pki.authority.certificate(),
                &chain(&pki, path, is_critical),
            );
            assert_eq!(result.is_ok(), *is_accepted, "{path:?}: {result:?}");
            assert!(result.err().is_none_or(|it| it.contains("policy")));
        }
    }
}

#[test]
fn a_forged_copy_of_a_ca_doesnt_lift_its_constraints() {
    let pki = Pki::new();
    let real = chain(&pki, &[&[REQUIRE]], true);
    let forged = rewrite(&real, None, |fields| {
        let (_, extensions) = fields.last_mut().unwrap();
        let at = extensions
            .windows(5)
            .position(|it| it == REQUIRE.1)
            .unwrap();
        extensions[at + 4] = 9;
    });
    let leaf = first(&issue(Some(&real), "alice", |_| {}));
    for pair in [[&real, &forged], [&forged, &real]] {
        let issued = IssuedCertificate {
            certificates: leaf.clone() + &pair[0].certificates + &pair[1].certificates,
            key: String::new(),
        };
        assert!(kinds::checked(&pki, pki.authority.certificate(), &issued).is_err());
    }
}

fn name(values: &[&str]) -> DistinguishedName {
    let kinds = [
        DnType::OrganizationName,
        DnType::OrganizationalUnitName,
        DnType::CommonName,
    ];
    let mut name = DistinguishedName::new();
    for (kind, value) in kinds.into_iter().zip(values) {
        name.push(kind, *value);
    }
    name
}

#[test]
fn subject_constraints_are_enforced_for_trusted_and_intermediate_cas() {
    let pki = Pki::new();
    let root = root(&pki);
    let limited = issue(Some(&root), "Limited", |params| {
        as_authority(params);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![
                GeneralSubtree::DirectoryName(name(&["Acme"])),
                GeneralSubtree::DnsName("acme.test".into()),
            ],
            excluded_subtrees: vec![GeneralSubtree::DirectoryName(name(&["Acme", "Ops"]))],
        });
    });
    let alias = issue(Some(&limited), "", |params| {
        params.distinguished_name = name(&["Acme"]);
        let other = b"\x30\x0c\x31\x0a\x30\x08\x06\x03\x55\x04\x0a\x0c\x01X";
        let names = wrap(SEQUENCE, &[&wrap(0xa4, &[other])]);
        params.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 5, 29, 17], names)];
    });
    for trusted in [&root.certificates, &first(&limited)] {
        let connect = |subject: &[&str]| {
            let issued = issue(Some(&limited), "", |it| {
                it.distinguished_name = name(subject)
            });
            as_client(&pki, trusted, &issued)
        };
        assert_eq!(connect(&["Acme", "Apps", "a.acme.test"]), Ok(()));
        assert_eq!(connect(&[" ACME"]), Ok(()));
        refused(connect(&["Acme Two"]), "allow its subject");
        for unit in ["Ops", "OPS ", "\u{ff2f}ps"] {
            refused(connect(&["Acme", unit]), "allow its subject");
        }
        refused(connect(&["Acme", "Apps", "other.test"]), "allow its names");
        refused(as_client(&pki, trusted, &alias), "allow its subject");
    }
}

#[test]
fn subject_constraints_spare_a_new_key_of_the_same_ca_but_no_leaf() {
    let pki = Pki::new();
    let root = root(&pki);
    let limited = issue(Some(&root), "Limited", |params| {
        as_authority(params);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DirectoryName(name(&["Acme"]))],
            excluded_subtrees: Vec::new(),
        });
    });
    let renewed = issue(Some(&limited), "Limited", as_authority);
    let check = |issued: &IssuedCertificate| {
        let chain = CertificateDer::pem_slice_iter(issued.certificates.as_bytes());
        let chain = Vec::from_iter(chain.flatten());
        let verifier = crate::Verifier::load(&pki.client_settings(None)).unwrap();
        verifier.verify(&chain[0], &chain[1..], None, UNIX_EPOCH + YEAR * 60)
    };
    let below = |subject| {
        issue(Some(&renewed), "", |it| {
            it.distinguished_name = name(&[subject])
        })
    };
    assert_eq!(check(&below("Acme")), Ok(()));
    refused(check(&below("Other")), "allow its subject");
    refused(check(&renewed), "allow its subject");
}

#[test]
fn email_constraints_apply_to_alternative_names_or_else_to_the_subject() {
    let pki = Pki::new();
    let root = root(&pki);
    let subtree = |base: &str| GeneralSubtree::Rfc822Name(base.into());
    let limited = issue(Some(&root), "Limited", |params| {
        as_authority(params);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: ["acme.test", ".lab.test", "guest@other.test"]
                .map(subtree)
                .into(),
            excluded_subtrees: vec![subtree("root@acme.test")],
        });
    });
    for (address, is_accepted) in [
        ("alice@ACME.test", true),
        ("alice@a.lab.test", true),
        ("guest@other.test", true),
        ("alice@a.acme.test", false),
        ("alice@lab.test", false),
        ("alice@other.test", false),
        ("Root@acme.test", false),
        ("\"root\"@acme.test", false),
        ("a@other.test@a.lab.test", false),
        ("acme.test", false),
    ] {
        let as_alternative = issue(Some(&limited), "alice", |it| {
            it.subject_alt_names = vec![SanType::Rfc822Name(address.try_into().unwrap())];
        });
        let in_subject = issue(Some(&limited), "alice", |it| {
            let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
            it.distinguished_name.push(email, address);
            it.subject_alt_names.clear();
        });
        for trusted in [&root.certificates, &first(&limited)] {
            for issued in [&as_alternative, &in_subject] {
                let result = as_client(&pki, trusted, issued);
                assert_eq!(result.is_ok(), is_accepted, "{address}: {result:?}");
            }
        }
    }
}

#[test]
fn a_ca_with_a_malformed_email_constraint_is_refused() {
    let pki = Pki::new();
    let root = root(&pki);
    for base in [".", "root@"] {
        let limited = issue(Some(&root), "Limited", |params| {
            as_authority(params);
            params.name_constraints = Some(NameConstraints {
                permitted_subtrees: Vec::new(),
                excluded_subtrees: vec![GeneralSubtree::Rfc822Name(base.into())],
            });
        });
        let issued = issue(Some(&limited), "alice", |_| {});
        assert!(
            as_client(&pki, &root.certificates, &issued).is_err(),
            "{base}"
        );
    }
}
