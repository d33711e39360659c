//! The hosts that a certificate is valid for.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, DnsName};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::certificate::{is_usable_by, parse};
use crate::error::TlsError;
use crate::settings::Side;

/// Host names and addresses from `subjectAltName`, or the common name if there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    hosts: Vec<String>,
    addresses: Vec<IpAddr>,
}

/// Reads the names in a certificate.
pub fn names(certificate: &CertificateDer<'_>) -> Result<Names, TlsError> {
    let error = |problem| TlsError::new("hostnameVerification", problem);
    let parsed = parse(certificate).map_err(error)?;
    let mut names = alternative_names(&parsed).map_err(error)?;
    match common_name_as_host(&parsed) {
        Some(Host::Name(name)) => names.hosts.push(name),
        Some(Host::Address(address)) => names.addresses.push(address),
        None => {}
    }
    Ok(names)
}

/// Like [`names`], for a certificate that claims to belong to a server. If it's only valid for clients,
/// its common name is that of a user, who must not pass for a host of the same name.
// Compat: C-393 in differences.md: Apache ZooKeeper takes that name for a host.
pub fn server_names(certificate: &CertificateDer<'_>) -> Result<Names, TlsError> {
    let error = |problem| TlsError::new("hostnameVerification", problem);
    let parsed = parse(certificate).map_err(error)?;
    if is_usable_by(&parsed, Side::Server) {
        return names(certificate);
    }
    alternative_names(&parsed).map_err(error)
}

/// A certificate's common name, interpreted as a host.
pub(crate) enum Host {
    Name(String),
    Address(IpAddr),
}

/// The subject's common name as a host, if `subjectAltName` has no hosts. This is the only part of
/// the subject that is checked against a CA's name constraints, so no other part may be used as a
/// host.
fn common_name_as_host(parsed: &X509Certificate<'_>) -> Option<Host> {
    if alternative_names(parsed).ok()? != Names::default() {
        return None;
    }
    host_in_common_name(parsed)
}

/// The common name as a host, if name constraints apply to it: as in Java, unless `subjectAltName` has
/// a name of the same kind.
pub(crate) fn constrained_common_name(parsed: &X509Certificate<'_>) -> Option<Host> {
    let names = alternative_names(parsed).ok()?;
    host_in_common_name(parsed).filter(|host| match host {
        Host::Name(_) => names.hosts.is_empty(),
        Host::Address(_) => names.addresses.is_empty(),
    })
}

pub(crate) fn common_name<'c>(parsed: &'c X509Certificate<'_>) -> Option<&'c str> {
    // Of several common names, the last one is the most specific.
    parsed.subject().iter_common_name().last()?.as_str().ok()
}

fn host_in_common_name(parsed: &X509Certificate<'_>) -> Option<Host> {
    let name = common_name(parsed)?;
    if let Ok(address) = name.parse() {
        return Some(Host::Address(address));
    }
    let name = name.trim_end_matches('.');
    DnsName::try_from(name.trim_prefix("*.")).ok()?;
    Some(Host::Name(name.to_owned()))
}

fn alternative_names(parsed: &X509Certificate<'_>) -> Result<Names, String> {
    let mut names = Names::default();
    let alternatives = parsed
        .subject_alternative_name()
        .map_err(|problem| format!("its subjectAltName can't be read: {problem}"))?;
    for name in alternatives
        .iter()
        .flat_map(|found| &found.value.general_names)
    {
        match name {
            GeneralName::DNSName(host) => names.hosts.push((*host).to_owned()),
            GeneralName::IPAddress(bytes) => names.addresses.extend(address(bytes)),
            _ => {}
        }
    }
    Ok(names)
}

impl Names {
    /// Whether the certificate is valid for this host, a name or an address.
    pub fn matches(&self, host: &str) -> bool {
        if let Ok(address) = host.parse::<IpAddr>() {
            // Don't canonicalise the certificate's addresses: an IPv4-mapped IPv6 address there
            // would evade a CA's name constraints for IPv4.
            return self.addresses.contains(&address.to_canonical());
        }
        let host = host.trim_end_matches('.');
        let mut hosts = self.hosts.iter();
        hosts.any(|pattern| matches_host(pattern.trim_end_matches('.'), host))
    }

    /// All names as text.
    pub fn iter(&self) -> impl Iterator<Item = String> + '_ {
        let addresses = self.addresses.iter().map(IpAddr::to_string);
        self.hosts.iter().cloned().chain(addresses)
    }
}

/// Whether some host matches both of these names or addresses from certificates.
pub fn hosts_overlap(one: &str, other: &str) -> bool {
    if let (Ok(one), Ok(other)) = (one.parse::<IpAddr>(), other.parse::<IpAddr>()) {
        return one.to_canonical() == other.to_canonical();
    }
    let (one, other) = (one.trim_end_matches('.'), other.trim_end_matches('.'));
    matches_host(one, other) || matches_host(other, one)
}

/// Compares a host with a name that may begin with `*.`, which replaces one label.
fn matches_host(name: &str, host: &str) -> bool {
    match name.strip_prefix("*.") {
        Some(domain) => host
            .split_once('.')
            .is_some_and(|(label, rest)| !label.is_empty() && rest.eq_ignore_ascii_case(domain)),
        None => !name.is_empty() && name.eq_ignore_ascii_case(host),
    }
}

pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
        16 => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
        _ => None,
    }
}
