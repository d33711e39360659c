//! Keys and CAs that are the same in every run, so that seeds can contain the public keys and an
//! input always has the same result. They use Ed25519, whose signatures need no random numbers.

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair};

/// The start of an Ed25519 key in PKCS#8 (RFC 8410). 32 secret bytes follow.
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The key whose secret bytes all equal `number`.
pub(crate) fn key(number: u8) -> KeyPair {
    KeyPair::try_from([PKCS8_PREFIX, &[number; 32]].concat()).expect("a valid key")
}

/// The fields of a CA with this common name.
pub(crate) fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}
