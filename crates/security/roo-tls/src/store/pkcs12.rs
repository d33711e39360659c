//! PKCS#12 stores of keytool and openssl, and the encryption of private keys in PEM files.

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{KeyEntry, Problem, Store};
use crate::der::{self, CONTEXT_0, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE, wrap};

/// Limits the total key derivation iterations of a file. keytool derives three keys per store with
/// 10,000 each, and 600,000 is a common recommendation.
const MAX_ITERATIONS: u64 = 5_000_000;

/// The OID of scrypt, 1.3.6.1.4.1.11591.4.11. It's rejected, because a file could make it use any
/// amount of memory.
const SCRYPT: &[u8] = b"\x2b\x06\x01\x04\x01\xda\x47\x04\x0b";

pub(super) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Store, Problem> {
    let archive = open(bytes, password)?;
    let der = |certificate: &p12_keystore::Certificate| {
        CertificateDer::from(certificate.as_der().to_vec())
    };
    let certificates: Vec<_> = archive.certs.iter().map(|bag| der(&bag.cert)).collect();
    let trusted: Vec<_> = archive
        .certs
        .iter()
        .filter(|bag| {
            let matches_key_id =
                |id: &p12_keystore::LocalKeyId| Some(&id.0) == bag.local_key_id.as_ref();
            let mut keys = archive.keys.iter();
            bag.trusted || keys.any(|key| key.local_key_id.as_ref().is_some_and(matches_key_id))
        })
        .map(|bag| der(&bag.cert))
        .collect();
    let keys: Vec<_> = archive
        .keys
        .into_iter()
        .map(|bag| KeyEntry {
            alias: bag.friendly_name,
            key: PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into()),
            certificates: certificates.clone(),
        })
        .collect();
    // Compat: C-160 in differences.md: openssl doesn't mark certificates as trusted, so trust all
    // of them in a store that has neither keys nor marked certificates.
    let unmarked = keys.is_empty() && trusted.is_empty();
    let trusted = if unmarked { certificates } else { trusted };
    Ok(Store { keys, trusted })
}

/// Decrypts an `ENCRYPTED PRIVATE KEY` (PKCS#8).
///
/// PKCS#12 holds keys in the same structure, so this wraps the key in a minimal store and opens
/// that.
pub(super) fn decrypt_key(encrypted: &[u8], password: Option<&str>) -> Result<Vec<u8>, Problem> {
    // The OID 1.2.840.113549.1.7.1: PKCS#7 data.
    let data = wrap(
        OBJECT_IDENTIFIER,
        &[b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01"],
    );
    // The OID 1.2.840.113549.1.12.10.1.2: a bag with an encrypted PKCS#8 key.
    let kind = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
    let kind = wrap(OBJECT_IDENTIFIER, &[kind]);
    let content = |bytes: &[u8]| {
        let bytes = wrap(SEQUENCE, &[bytes]);
        let bytes = wrap(CONTEXT_0, &[&wrap(OCTET_STRING, &[&bytes])]);
        wrap(SEQUENCE, &[&data, &bytes])
    };
    let bag = wrap(SEQUENCE, &[&kind, &wrap(CONTEXT_0, &[encrypted])]);
    let version = [der::INTEGER, 1, 3];
    let store = wrap(SEQUENCE, &[&version, &content(&content(&bag))]);
    let archive = open(&store, password)?;
    let key = archive.keys.first();
    let key = key.ok_or_else(|| Problem::content("its private key isn't valid"))?;
    Ok(key.key.as_der().to_vec())
}

fn open(bytes: &[u8], password: Option<&str>) -> Result<Pkcs12Archive, Problem> {
    let iterations = der::iterations(bytes);
    if iterations > MAX_ITERATIONS {
        return Err(Problem::Content(format!(
            "its encryption takes {iterations} iterations, and the limit is {MAX_ITERATIONS}"
        )));
    }
    if bytes.windows(SCRYPT.len()).any(|window| window == SCRYPT) {
        return Err(Problem::content(
            "it's encrypted with scrypt, which isn't supported. Use PBKDF2, openssl's default",
        ));
    }
    Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default()).map_err(|error| match error {
        Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError => match password {
            Some(_) => Problem::Password("the password is wrong".into()),
            None => Problem::Password("it needs a password".into()),
        },
        // One wrong password in 256 happens to give valid padding.
        Error::InvalidPrivateKey if password.is_some() => {
            Problem::Password("the password is wrong".into())
        }
        error => Problem::Content(format!("it isn't a valid store: {error}")),
    })
}
