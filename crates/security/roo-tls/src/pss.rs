//! Verifies the handshake signatures of clients with RSA-PSS keys (RFC 4055), which rustls doesn't
//! know. Servers and CAs can't have such keys. They need TLS 1.3, because rustls doesn't offer
//! unknown signature schemes with TLS 1.2.

use aws_lc_rs::signature::{self, RsaParameters, UnparsedPublicKey};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use x509_parser::oid_registry::OID_PKCS1_RSASSAPSS;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::refusal::RSA_BITS;

const MGF1: &str = "1.2.840.113549.1.1.8";

struct Scheme {
    code: u16,
    hash: &'static str,
    salt_bytes: u32,
    algorithm: &'static RsaParameters,
}

/// `rsa_pss_pss_sha256`, `rsa_pss_pss_sha384` and `rsa_pss_pss_sha512` of RFC 8446.
static SCHEMES: [Scheme; 3] = [
    Scheme {
        code: 0x0809,
        hash: "2.16.840.1.101.3.4.2.1",
        salt_bytes: 32,
        algorithm: &signature::RSA_PSS_2048_8192_SHA256,
    },
    Scheme {
        code: 0x080a,
        hash: "2.16.840.1.101.3.4.2.2",
        salt_bytes: 48,
        algorithm: &signature::RSA_PSS_2048_8192_SHA384,
    },
    Scheme {
        code: 0x080b,
        hash: "2.16.840.1.101.3.4.2.3",
        salt_bytes: 64,
        algorithm: &signature::RSA_PSS_2048_8192_SHA512,
    },
];

impl Scheme {
    /// Whether this is an RSA-PSS key whose parameters, if any, allow the scheme.
    fn fits(&self, key: &SubjectPublicKeyInfo<'_>) -> bool {
        let parameters = key.algorithm.parameters.as_ref();
        key.algorithm.algorithm == OID_PKCS1_RSASSAPSS
            && parameters
                .is_none_or(|it| RsaSsaPssParams::try_from(it).is_ok_and(|it| self.meets(&it)))
    }

    fn meets(&self, limits: &RsaSsaPssParams<'_>) -> bool {
        let mask = limits.mask_gen_algorithm();
        mask.is_ok_and(|it| it.mgf.to_id_string() == MGF1 && it.hash.to_id_string() == self.hash)
            && limits.hash_algorithm_oid().to_id_string() == self.hash
            && limits.salt_length() <= self.salt_bytes
            && limits.trailer_field() == 1
    }
}

pub(crate) fn schemes() -> impl Iterator<Item = SignatureScheme> {
    SCHEMES.iter().map(|it| SignatureScheme::from(it.code))
}

/// Whether this is an RSA-PSS key that can sign a handshake.
pub(crate) fn is_usable(key: &SubjectPublicKeyInfo<'_>) -> bool {
    SCHEMES.iter().any(|it| it.fits(key))
        && RSAPublicKey::from_der(&key.subject_public_key.data)
            .is_ok_and(|(_, it)| RSA_BITS.contains(&it.key_size()))
}

/// Verifies a handshake signature; `None` if its scheme isn't for RSA-PSS keys.
pub(crate) fn verify(
    message: &[u8],
    key: &[u8],
    signed: &DigitallySignedStruct,
) -> Option<Result<HandshakeSignatureValid, Error>> {
    let scheme = SCHEMES
        .iter()
        .find(|it| it.code == u16::from(signed.scheme))?;
    let is_valid = SubjectPublicKeyInfo::from_der(key).is_ok_and(|(_, key)| {
        let verifier = UnparsedPublicKey::new(scheme.algorithm, &key.subject_public_key.data);
        scheme.fits(&key) && verifier.verify(message, signed.signature()).is_ok()
    });
    Some(if is_valid {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    })
}
