//! The validity periods of certificates and revocation lists, for warnings before they expire.

use std::path::PathBuf;

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::x509::X509Name;

use crate::certificate::{parse, to_system_time};
use crate::files::StoreFile;
use crate::subject::write_name;
use crate::validity::Validity;

const MAX_NAME_CHARS: usize = 200;

/// When a certificate or a revocation list is valid. The names are safe to log, but may be
/// shortened, so they must not be used as identities.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lifetime {
    /// For a revocation list, this is the same as `issuer`.
    pub subject: String,
    pub issuer: String,
    pub valid: Validity,
}

impl Lifetime {
    /// Reads a certificate; `None` if it's malformed.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        Some(Self::of_parsed(&parse(certificate).ok()?))
    }

    fn of_parsed(parsed: &X509Certificate<'_>) -> Self {
        Self {
            subject: printable(parsed.subject()),
            issuer: printable(parsed.issuer()),
            valid: Validity {
                from: to_system_time(parsed.validity().not_before),
                to: to_system_time(parsed.validity().not_after),
            },
        }
    }

    /// Returns `None` for a list that doesn't say when it expires.
    pub(crate) fn of_revocation_list(list: &CertificateRevocationList<'_>) -> Option<Self> {
        Some(Self {
            subject: printable(list.issuer()),
            issuer: printable(list.issuer()),
            valid: Validity {
                from: to_system_time(list.last_update()),
                to: to_system_time(list.next_update()?),
            },
        })
    }
}

fn printable(name: &X509Name<'_>) -> String {
    let is_safe = |it: char| it == ' ' || it.is_ascii_graphic() || it.is_alphanumeric();
    write_name(name)
        .chars()
        .take(MAX_NAME_CHARS)
        .map(|it| if is_safe(it) { it } else { '?' })
        .collect()
}

/// A certificate or a revocation list that a configuration has loaded.
#[derive(Clone, Debug)]
pub struct LoadedItem {
    pub kind: ItemKind,
    pub lifetime: Lifetime,
    /// The setting that names its file, without a prefix such as `ssl.`.
    pub key: &'static str,
    pub path: PathBuf,
}

/// What a [`LoadedItem`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemKind {
    /// This side's own certificate.
    Leaf,
    /// A CA in the chain of that certificate.
    Intermediate,
    /// A CA in the trust store.
    Authority,
    RevocationList,
}

impl LoadedItem {
    pub(crate) fn new(kind: ItemKind, parsed: &X509Certificate<'_>, file: &StoreFile) -> Self {
        Self {
            kind,
            lifetime: Lifetime::of_parsed(parsed),
            key: file.role.location(),
            path: file.settings.path.clone(),
        }
    }
}
