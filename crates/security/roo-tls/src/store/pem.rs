//! PEM files: certificates and private keys in any order.

use ::pem::Pem;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{KeyEntry, Problem, Store, pkcs12};

/// Reads a PEM file. The password only matters for encrypted keys.
pub(super) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Store, Problem> {
    let sections = ::pem::parse_many(bytes)
        .map_err(|error| Problem::content(format!("it isn't valid PEM: {error}")))?;
    let mut certificates = Vec::new();
    let mut keys = Vec::new();
    for section in &sections {
        match section.tag() {
            "CERTIFICATE" | "X509 CERTIFICATE" => {
                certificates.push(CertificateDer::from(section.contents().to_vec()));
            }
            _ => keys.extend(private_key(section, password)?),
        }
    }
    if keys.is_empty() && certificates.is_empty() {
        let text = "it contains neither a certificate nor a private key in PEM, PKCS#12 or JKS";
        return Err(Problem::content(text));
    }
    let keys = keys.into_iter().map(|key| KeyEntry {
        alias: None,
        key,
        certificates: certificates.clone(),
    });
    Ok(Store {
        keys: keys.collect(),
        trusted: certificates,
    })
}

/// The private key in this section, unless the section contains something else.
fn private_key(
    section: &Pem,
    password: Option<&str>,
) -> Result<Option<PrivateKeyDer<'static>>, Problem> {
    if section.headers().get("DEK-Info").is_some() {
        return Err(Problem::content(
            "its private key uses an obsolete encryption format. Convert the key: \
             openssl pkcs8 -topk8 -in OLD.key -out NEW.key",
        ));
    }
    let contents = section.contents().to_vec();
    Ok(match section.tag() {
        "PRIVATE KEY" => Some(PrivateKeyDer::Pkcs8(contents.into())),
        "RSA PRIVATE KEY" => Some(PrivateKeyDer::Pkcs1(contents.into())),
        "EC PRIVATE KEY" => Some(PrivateKeyDer::Sec1(contents.into())),
        "ENCRYPTED PRIVATE KEY" => {
            let key = pkcs12::decrypt_key(&contents, password)?;
            Some(PrivateKeyDer::Pkcs8(key.into()))
        }
        _ => None,
    })
}
