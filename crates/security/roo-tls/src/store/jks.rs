//! Java's own format for key stores, which keytool wrote by default until Java 8.

use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{KeyEntry, Problem, Store};
use crate::der::{self, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE};

pub(super) const MAGIC: &[u8] = b"\xfe\xed\xfe\xed";

/// The length of each checksum and salt.
const DIGEST_BYTES: usize = 20;

/// The OID of JKS's key protection algorithm, 1.3.6.1.4.1.42.2.17.1.1.
const KEY_PROTECTION: &[u8] = b"\x2b\x06\x01\x04\x01\x2a\x02\x11\x01\x01";

/// What to do with private keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keys {
    Decrypt,
    /// A trust store may contain keys whose password the server doesn't have.
    Skip,
}

pub(super) fn parse(bytes: &[u8], password: Option<&str>, keys: Keys) -> Result<Store, Problem> {
    let (content, checksum) = bytes
        .split_last_chunk::<DIGEST_BYTES>()
        .ok_or_else(|| Problem::content("it's truncated"))?;
    // The checksum is a hash of the password, a phrase fixed by the format, and the content.
    // Without a password it can't be verified; Java allows that for trust stores.
    if let Some(password) = password
        && sha1(&[&utf16(password), b"Mighty Aphrodite", content]) != *checksum
    {
        let text = "the password is wrong, or the file is damaged";
        return Err(Problem::Password(text.into()));
    }
    let damaged = || Problem::content("it isn't a valid JKS store");
    let mut reader = Reader(content.get(MAGIC.len()..).unwrap_or_default());
    let version = reader.read_u32().ok_or_else(damaged)?;
    let count = reader.read_u32().ok_or_else(damaged)?;
    let mut store = Store::default();
    for _ in 0..count {
        match reader.read_u32() {
            Some(1) => {
                let entry = reader.key_entry(version).ok_or_else(damaged)?;
                store.trusted.extend(entry.certificates.first().cloned());
                if keys == Keys::Skip {
                    continue;
                }
                store.keys.push(KeyEntry {
                    alias: Some(entry.alias),
                    key: decrypt(entry.encrypted, password)?,
                    certificates: entry.certificates,
                });
            }
            Some(2) => {
                let entry = reader
                    .entry_header()
                    .and_then(|_| reader.certificate(version));
                store.trusted.push(entry.ok_or_else(damaged)?);
            }
            _ => return Err(damaged()),
        }
    }
    Ok(store)
}

/// A private key with its chain, as it's in the file.
struct RawEntry<'b> {
    alias: String,
    encrypted: &'b [u8],
    certificates: Vec<CertificateDer<'static>>,
}

struct Reader<'b>(&'b [u8]);

impl<'b> Reader<'b> {
    fn bytes(&mut self, length: usize) -> Option<&'b [u8]> {
        let (front, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(front)
    }

    fn read_u32(&mut self) -> Option<u32> {
        let (front, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u32::from_be_bytes(*front))
    }

    fn text(&mut self) -> Option<String> {
        let (length, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        let text = self.bytes(usize::from(u16::from_be_bytes(*length)))?;
        Some(String::from_utf8_lossy(text).into_owned())
    }

    fn length_prefixed_bytes(&mut self) -> Option<&'b [u8]> {
        let length = usize::try_from(self.read_u32()?).ok()?;
        self.bytes(length)
    }

    /// Reads the alias of an entry, and skips its creation time.
    fn entry_header(&mut self) -> Option<String> {
        let alias = self.text()?;
        self.bytes(8)?;
        Some(alias)
    }

    fn certificate(&mut self, version: u32) -> Option<CertificateDer<'static>> {
        // Version 1 has no field for the certificate type. Java accepts both spellings, ignoring
        // case.
        let is_x509 = |kind: String| ["X.509", "X509"].contains(&kind.to_uppercase().as_str());
        if version > 1 && !is_x509(self.text()?) {
            return None;
        }
        Some(CertificateDer::from(self.length_prefixed_bytes()?.to_vec()))
    }

    fn key_entry(&mut self, version: u32) -> Option<RawEntry<'b>> {
        let alias = self.entry_header()?;
        let encrypted = self.length_prefixed_bytes()?;
        let mut certificates = Vec::new();
        for _ in 0..self.read_u32()? {
            certificates.push(self.certificate(version)?);
        }
        Some(RawEntry {
            alias,
            encrypted,
            certificates,
        })
    }
}

/// Decrypts a private key, which is stored as salt, ciphertext and checksum. The ciphertext is
/// XORed with a key stream of SHA-1 digests, each of the password and the previous digest, starting
/// with the salt.
fn decrypt(encrypted: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, Problem> {
    let Some(password) = password else {
        return Err(Problem::Password("it needs a password".into()));
    };
    let encrypted_data = encrypted_data(encrypted)
        .ok_or_else(|| Problem::content("one of its private keys isn't protected as in JKS"))?;
    let damaged = || Problem::content("one of its private keys is truncated");
    let (salt, rest) = encrypted_data
        .split_at_checked(DIGEST_BYTES)
        .ok_or_else(damaged)?;
    let (encrypted, checksum) = rest
        .split_last_chunk::<DIGEST_BYTES>()
        .ok_or_else(damaged)?;
    let password = utf16(password);
    let mut digest = sha1(&[&password, salt]);
    let mut key = Vec::with_capacity(encrypted.len());
    for block in encrypted.chunks(DIGEST_BYTES) {
        key.extend(block.iter().zip(digest).map(|(byte, mask)| byte ^ mask));
        digest = sha1(&[&password, &digest]);
    }
    if sha1(&[&password, &key]) != *checksum {
        return Err(Problem::Password(
            "its private key has a different password from the store. Give it the same one with \
             keytool -keypasswd"
                .into(),
        ));
    }
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

/// Extracts the data of a PKCS#8 `EncryptedPrivateKeyInfo`; `None` unless it uses JKS's algorithm.
fn encrypted_data(mut encrypted: &[u8]) -> Option<&[u8]> {
    let (SEQUENCE, mut info) = der::take(&mut encrypted)? else {
        return None;
    };
    let (SEQUENCE, mut algorithm) = der::take(&mut info)? else {
        return None;
    };
    if der::take(&mut algorithm)? != (OBJECT_IDENTIFIER, KEY_PROTECTION) {
        return None;
    }
    let (OCTET_STRING, bytes) = der::take(&mut info)? else {
        return None;
    };
    Some(bytes)
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for part in parts {
        context.update(part);
    }
    let mut digest = [0; DIGEST_BYTES];
    digest.copy_from_slice(context.finish().as_ref());
    digest
}
