//! Checks name constraints on subjects (`dirName`) and email addresses, and leaves all other kinds to webpki.
//!
//! Unicode isn't normalized. If it's unclear whether two names match, the certificate is refused.

use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::x509::{AttributeTypeAndValue, RelativeDistinguishedName, X509Name};

use crate::der::{SEQUENCE, take, wrap};

pub(crate) const NAME_CONSTRAINTS: &[u8] = b"\x55\x1d\x1e";
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const EMAIL_ADDRESS: u8 = 0x81;
const DIRECTORY_NAME: u8 = 0xa4;

/// Limits the work for one certificate and one CA.
const MAX_COMPARISONS: usize = 1000;

const OUTSIDE: &str = "the name constraints of its CA don't allow its subject or email address";

/// Checks a path that ends with the leaf, below a trusted CA with the constraints `anchor`.
pub(crate) fn check(anchor: &[u8], path: &[&X509Certificate<'_>]) -> Result<(), &'static str> {
    let mut inherited = vec![Subtrees::read(anchor)];
    for (index, certificate) in path.iter().enumerate() {
        // RFC 5280, section 6.1.3: a CA may certify its own next key, whatever its name.
        let is_exempt = index + 1 < path.len()
            && certificate.subject().as_raw() == certificate.issuer().as_raw();
        let allows = |it: &Option<Subtrees<'_>>| {
            it.as_ref()
                .is_some_and(|it| is_exempt || it.allow(certificate))
        };
        if !inherited.iter().all(allows) {
            return Err(OUTSIDE);
        }
        let own = certificate.extensions().iter();
        let own = own.filter(|it| it.oid.as_bytes() == NAME_CONSTRAINTS);
        inherited.extend(own.map(|it| Subtrees::from_extension(it.value)));
    }
    Ok(())
}

/// The name constraints of one CA.
#[derive(Default)]
pub(crate) struct Subtrees<'c> {
    permitted: Vec<X509Name<'c>>,
    excluded: Vec<X509Name<'c>>,
    permitted_email: Vec<&'c str>,
    excluded_email: Vec<&'c str>,
    /// The encoded constraints without those on subjects and email addresses.
    pub(crate) others: Vec<u8>,
}

impl<'c> Subtrees<'c> {
    pub(crate) fn from_extension(mut value: &'c [u8]) -> Option<Self> {
        let (tag, content) = take(&mut value)?;
        Self::read(content).filter(|_| tag == SEQUENCE && value.is_empty())
    }

    /// Reads the content of the extension's sequence; `None` if it's malformed.
    pub(crate) fn read(mut bytes: &'c [u8]) -> Option<Self> {
        let mut all = Self::default();
        for (tag, names, addresses) in [
            (PERMITTED, &mut all.permitted, &mut all.permitted_email),
            (EXCLUDED, &mut all.excluded, &mut all.excluded_email),
        ] {
            if bytes.first() != Some(&tag) {
                continue;
            }
            let (_, mut list) = take(&mut bytes)?;
            let mut others = Vec::new();
            while !list.is_empty() {
                let (_, subtree) = take(&mut list).filter(|(tag, _)| *tag == SEQUENCE)?;
                let mut rest = subtree;
                let (kind, base) = take(&mut rest).filter(|_| rest.is_empty())?;
                if kind == EMAIL_ADDRESS {
                    let has_host = |it: &&str| !it.is_empty() && !it.ends_with(['.', '@']);
                    addresses.push(str::from_utf8(base).ok().filter(has_host)?);
                } else if kind == DIRECTORY_NAME {
                    names.push(
                        X509Name::from_der(base)
                            .ok()
                            .map(|(_, name)| name)
                            .filter(is_complete)?,
                    );
                } else {
                    others.extend(wrap(SEQUENCE, &[subtree]));
                }
            }
            if !others.is_empty() {
                all.others.extend(wrap(tag, &[&others]));
            }
        }
        bytes.is_empty().then_some(all)
    }

    fn allow(&self, certificate: &X509Certificate<'_>) -> bool {
        if self.subject_count() + self.email_count() == 0 {
            return true;
        }
        let Ok(alternatives) = certificate.subject_alternative_name() else {
            return false;
        };
        let (mut subjects, mut addresses) = (vec![certificate.subject()], Vec::new());
        for name in alternatives.iter().flat_map(|it| &it.value.general_names) {
            match name {
                GeneralName::DirectoryName(name) => subjects.push(name),
                GeneralName::RFC822Name(address) => addresses.push(*address),
                GeneralName::Invalid(..) => return false,
                _ => {}
            }
        }
        // RFC 5280, section 4.2.1.10: the subject's addresses count if there are no alternative names.
        if alternatives.is_none_or(|it| it.value.general_names.is_empty()) {
            let in_subject = certificate.subject().iter_email();
            addresses.extend(in_subject.map(|it| it.as_str().unwrap_or_default()));
        }
        subjects.len() * self.subject_count() + addresses.len() * self.email_count()
            <= MAX_COMPARISONS
            && subjects
                .iter()
                .all(|it| is_complete(it) && self.allow_subject(it))
            && addresses.iter().all(|it| self.allow_email(it))
    }

    fn subject_count(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    fn email_count(&self) -> usize {
        self.permitted_email.len() + self.excluded_email.len()
    }

    fn allow_subject(&self, name: &X509Name<'_>) -> bool {
        is_allowed(&self.permitted, &self.excluded, |base| {
            starts_with(name, base)
        })
    }

    fn allow_email(&self, address: &str) -> bool {
        is_allowed(&self.permitted_email, &self.excluded_email, |base| {
            email_matches(address, base)
        })
    }
}

fn is_allowed<T>(permitted: &[T], excluded: &[T], matches: impl Fn(&T) -> Match) -> bool {
    (permitted.is_empty() || permitted.iter().any(|it| matches(it) == Match::Yes))
        && excluded.iter().all(|it| matches(it) == Match::No)
}

/// `base` is a mailbox, a host, or a domain with a leading dot. Case is ignored, as in Java.
fn email_matches(address: &str, base: &str) -> Match {
    let (address, base) = (address.to_ascii_lowercase(), base.to_ascii_lowercase());
    let is_plain = address
        .bytes()
        .all(|it| it.is_ascii_graphic() && it != b'"');
    let host = address.split_once('@').map(|(_, host)| host);
    match host.filter(|it| is_plain && !it.contains('@') && !it.ends_with('.')) {
        None => Match::Unclear,
        Some(host) if base.starts_with('.') && host.ends_with(&base) => Match::Yes,
        Some(host) if base == host || base == address => Match::Yes,
        Some(_) => Match::No,
    }
}

/// Whether the parser has read all components: it stops silently at a malformed one.
fn is_complete(name: &X509Name<'_>) -> bool {
    take(&mut name.as_raw()).is_some_and(|(_, mut rest)| {
        name.iter().all(|_| take(&mut rest).is_some()) && rest.is_empty()
    })
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    No,
    Unclear,
    Yes,
}

fn starts_with<'c>(name: &X509Name<'c>, base: &X509Name<'c>) -> Match {
    let mut components = name.iter();
    let matches = base
        .iter()
        .map(|base| components.next().map_or(Match::No, |it| compare(it, base)));
    matches.min().unwrap_or(Match::Yes)
}

fn compare<'c>(
    left: &RelativeDistinguishedName<'c>,
    right: &RelativeDistinguishedName<'c>,
) -> Match {
    if left == right {
        return Match::Yes;
    }
    let attributes: Vec<_> = left.iter().chain(right.iter()).collect();
    let [left, right] = attributes[..] else {
        return Match::Unclear;
    };
    if left.attr_type() != right.attr_type() {
        return Match::No;
    }
    match folded(left).zip(folded(right)) {
        Some((left, right)) if left != right => Match::No,
        Some(_) if is_text(left) && is_text(right) => Match::Yes,
        _ => Match::Unclear,
    }
}

/// The words of a value in lower case, if it's printable ASCII.
fn folded(attribute: &AttributeTypeAndValue<'_>) -> Option<Vec<String>> {
    let text = attribute.as_str().ok()?;
    let is_printable = text.bytes().all(|it| matches!(it, b' '..=b'~'));
    // Java escapes a `#` only at the very start, so spaces before it count.
    (is_printable && !text.trim_start().starts_with('#'))
        .then(|| text.split_whitespace().map(str::to_lowercase).collect())
}

/// Whether Java ignores case and spacing in this value, as it does for CN, C, L, ST, STREET, O and
/// OU.
fn is_text(attribute: &AttributeTypeAndValue<'_>) -> bool {
    matches!(attribute.attr_type().as_bytes(), [0x55, 4, 3 | 6..=11])
        && [Tag::PrintableString, Tag::Utf8String].contains(&attribute.attr_value().tag())
}
