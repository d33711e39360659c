//! Checks certificate policies (RFC 5280, section 6.1), which webpki doesn't.
//!
//! No setting asks for a particular policy, so it only matters whether any is valid. That takes
//! only the lowest level of the RFC's policy tree, which is a set.

use std::collections::BTreeSet;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, PolicyMapping};

const CERTIFICATE_POLICIES: &[u8] = b"\x55\x1d\x20";
const ANY_POLICY: &[u8] = b"\x55\x1d\x20\x00";

/// `certificatePolicies`, `policyMappings`, `policyConstraints` and `inhibitAnyPolicy`.
pub(crate) const EXTENSIONS: [&[u8]; 4] = [
    CERTIFICATE_POLICIES,
    b"\x55\x1d\x21",
    b"\x55\x1d\x24",
    b"\x55\x1d\x36",
];

const MALFORMED: &str = "its chain has a malformed policy extension; issue the certificate again";
const QUALIFIED: &str =
    "its chain has critical policies with qualifiers; don't mark them as critical";
const MISSING: &str = "its chain requires a policy; issue one with a policy that all its CAs allow";

/// Checks a path that ends with the leaf. As in Java, the trusted CA isn't part of it.
pub(crate) fn check(path: &[&X509Certificate<'_>]) -> Result<(), &'static str> {
    let mut valid = BTreeSet::from([ANY_POLICY]);
    // How many more certificates may lack a policy, map policies, and use `anyPolicy`.
    let [mut optional, mut mapping, mut any] = [u32::MAX; 3];
    for (index, certificate) in path.iter().enumerate() {
        let own = Policies::read(certificate).ok_or(MALFORMED)?;
        if own.has_critical_qualifiers && !valid.is_empty() {
            return Err(QUALIFIED);
        }
        let is_leaf = index + 1 == path.len();
        let counts = is_leaf || certificate.subject().as_raw() != certificate.issuer().as_raw();
        let mut next = own.ids;
        let inherits = next.remove(ANY_POLICY) && (any > 0 || !counts);
        next.retain(|id| valid.contains(id) || valid.contains(ANY_POLICY));
        if inherits {
            next.append(&mut valid);
        }
        valid.clone_from(&next);
        if !is_leaf {
            for (from, to) in own.mappings.iter().map(mapped_ids) {
                if from == ANY_POLICY || to == ANY_POLICY {
                    return Err(MALFORMED);
                }
                valid.remove(from);
            }
            for (from, to) in own.mappings.iter().map(mapped_ids) {
                if mapping > 0 && next.contains(from) {
                    valid.insert(to);
                }
            }
        }
        let count_down = |left: u32, limit: Option<u32>| {
            left.saturating_sub(u32::from(counts))
                .min(limit.unwrap_or(u32::MAX))
        };
        optional = count_down(optional, own.require_explicit);
        mapping = count_down(mapping, own.inhibit_mapping);
        any = count_down(any, own.inhibit_any);
    }
    if optional == 0 && valid.is_empty() {
        return Err(MISSING);
    }
    Ok(())
}

fn mapped_ids<'c>(mapping: &'c PolicyMapping<'_>) -> (&'c [u8], &'c [u8]) {
    (
        mapping.issuer_domain_policy.as_bytes(),
        mapping.subject_domain_policy.as_bytes(),
    )
}

/// The policy extensions of one certificate.
#[derive(Default)]
struct Policies<'c> {
    ids: BTreeSet<&'c [u8]>,
    has_critical_qualifiers: bool,
    mappings: &'c [PolicyMapping<'c>],
    require_explicit: Option<u32>,
    inhibit_mapping: Option<u32>,
    inhibit_any: Option<u32>,
}

impl<'c> Policies<'c> {
    /// `None` if an extension is malformed or repeated.
    fn read(certificate: &'c X509Certificate<'_>) -> Option<Self> {
        let (mut own, mut seen) = (Self::default(), BTreeSet::new());
        for extension in certificate.extensions() {
            let id = extension.oid.as_bytes();
            match extension.parsed_extension() {
                _ if !EXTENSIONS.contains(&id) => {}
                _ if !seen.insert(id) => return None,
                ParsedExtension::CertificatePolicies(all) => {
                    own.ids = all.iter().map(|it| it.policy_id.as_bytes()).collect();
                    let mut named = all
                        .iter()
                        .filter(|it| it.policy_id.as_bytes() != ANY_POLICY);
                    own.has_critical_qualifiers =
                        extension.critical && named.any(|it| it.policy_qualifiers.is_some());
                }
                ParsedExtension::PolicyMappings(it) => own.mappings = &it.mappings,
                ParsedExtension::PolicyConstraints(it) => {
                    own.require_explicit = it.require_explicit_policy;
                    own.inhibit_mapping = it.inhibit_policy_mapping;
                }
                ParsedExtension::InhibitAnyPolicy(it) => own.inhibit_any = Some(it.skip_certs),
                // An unreadable list grants no policy.
                _ if id == CERTIFICATE_POLICIES && !extension.critical => {}
                _ => return None,
            }
        }
        Some(own)
    }
}
