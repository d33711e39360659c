//! The subject of a certificate, which is the id of its owner in ACLs.

use rustls::pki_types::CertificateDer;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use crate::certificate::parse;
use crate::der;
use crate::error::TlsError;

/// The names that RFC 2253 defines. Other attributes are written as object identifiers.
const KEYWORDS: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The ASN.1 tags that Java prints as text, always decoding them as UTF-8: UTF8String,
/// PrintableString, T61String, IA5String, GeneralString and BMPString.
const STRING_TAGS: &[u32] = &[12, 19, 20, 22, 27, 30];

/// The subject as Java writes it (`X500Principal.getName`), byte for byte: access control lists
/// contain this text.
pub fn subject(certificate: &CertificateDer<'_>) -> Result<String, TlsError> {
    let parsed = parse(certificate).map_err(|problem| TlsError::new("clientAuth", problem))?;
    Ok(write_name(parsed.subject()))
}

pub(crate) fn write_name(name: &X509Name<'_>) -> String {
    let mut text = String::new();
    let mut names: Vec<_> = name.iter_rdn().collect();
    names.reverse();
    for (at, name) in names.into_iter().enumerate() {
        if at > 0 {
            text.push(',');
        }
        for (at, attribute) in name.iter().enumerate() {
            if at > 0 {
                text.push('+');
            }
            write_attribute(attribute, &mut text);
        }
    }
    text
}

fn write_attribute(attribute: &AttributeTypeAndValue<'_>, text: &mut String) {
    let id = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let keyword = KEYWORDS.iter().find(|(oid, _)| *oid == id);
    text.push_str(keyword.map_or(&id, |(_, keyword)| keyword));
    text.push('=');
    if keyword.is_some() && STRING_TAGS.contains(&value.tag().0) {
        write_escaped(&String::from_utf8_lossy(value.data), text);
        return;
    }
    text.push('#');
    let tag = value.header.raw_tag().and_then(<[u8]>::first);
    text.push_str(&hex::encode(der::wrap(
        tag.copied().unwrap_or_default(),
        &[value.data],
    )));
}

fn write_escaped(value: &str, text: &mut String) {
    // Java escapes these characters at the start and at the end of a value.
    let blank = [' ', '\r'];
    let trimmed = value.trim_matches(blank);
    let start = value.find(trimmed).unwrap_or(0);
    let end = start + trimmed.len();
    for (at, character) in value.char_indices() {
        if character == '\0' {
            text.push_str("\\00");
            continue;
        }
        if at < start || at >= end || ",=+<>#;\"\\".contains(character) {
            text.push('\\');
        }
        text.push(character);
    }
}
