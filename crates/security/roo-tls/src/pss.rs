//! RSA-PSS keys (RFC 4055), which rustls doesn't know. They make the same signatures as ordinary RSA
//! keys, under other names. Handshakes that are signed with them need TLS 1.3, because rustls
//! doesn't offer unknown signature schemes with TLS 1.2.

use std::sync::{Arc, LazyLock};

use aws_lc_rs::signature::{self, RsaParameters, UnparsedPublicKey};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, alg_id,
};
use rustls::sign::{Signer, SigningKey};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureAlgorithm, SignatureScheme};
use x509_parser::oid_registry::OID_PKCS1_RSASSAPSS;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::algorithms::{Algorithms, RSA_BITS};
use crate::der::take;

/// `id-RSASSA-PSS` without parameters.
const UNRESTRICTED_KEY: AlgorithmIdentifier =
    AlgorithmIdentifier::from_slice(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a");
const MGF1: &str = "1.2.840.113549.1.1.8";

struct Scheme {
    code: u16,
    /// The scheme that makes the same signatures with an ordinary RSA key.
    for_rsa_keys: SignatureScheme,
    /// What certificates call these signatures.
    id: AlgorithmIdentifier,
    hash: &'static str,
    salt_bytes: u32,
    algorithm: &'static RsaParameters,
}

/// `rsa_pss_pss_sha256`, `rsa_pss_pss_sha384` and `rsa_pss_pss_sha512` of RFC 8446.
static SCHEMES: [Scheme; 3] = [
    Scheme {
        code: 0x0809,
        for_rsa_keys: SignatureScheme::RSA_PSS_SHA256,
        id: alg_id::RSA_PSS_SHA256,
        hash: "2.16.840.1.101.3.4.2.1",
        salt_bytes: 32,
        algorithm: &signature::RSA_PSS_2048_8192_SHA256,
    },
    Scheme {
        code: 0x080a,
        for_rsa_keys: SignatureScheme::RSA_PSS_SHA384,
        id: alg_id::RSA_PSS_SHA384,
        hash: "2.16.840.1.101.3.4.2.2",
        salt_bytes: 48,
        algorithm: &signature::RSA_PSS_2048_8192_SHA384,
    },
    Scheme {
        code: 0x080b,
        for_rsa_keys: SignatureScheme::RSA_PSS_SHA512,
        id: alg_id::RSA_PSS_SHA512,
        hash: "2.16.840.1.101.3.4.2.3",
        salt_bytes: 64,
        algorithm: &signature::RSA_PSS_2048_8192_SHA512,
    },
];

impl Scheme {
    /// Whether this is an RSA-PSS key whose parameters, if any, allow the scheme.
    fn fits(&self, key: &SubjectPublicKeyInfo<'_>) -> bool {
        let parameters = key.algorithm.parameters.as_ref();
        is_pss(key)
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

pub(crate) fn is_pss(key: &SubjectPublicKeyInfo<'_>) -> bool {
    key.algorithm.algorithm == OID_PKCS1_RSASSAPSS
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

/// A way in which a CA with an RSA-PSS key signs certificates and revocation lists.
#[derive(Debug)]
struct CaAlgorithm {
    key_id: AlgorithmIdentifier,
    signature_id: AlgorithmIdentifier,
    algorithm: &'static RsaParameters,
}

impl SignatureVerificationAlgorithm for CaAlgorithm {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key = UnparsedPublicKey::new(self.algorithm, key);
        key.verify(message, signature).or(Err(InvalidSignature))
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key_id
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature_id
    }
}

/// Adds the algorithms of CAs with RSA-PSS keys. webpki compares identifiers byte by byte, so each
/// scheme has two: for unrestricted keys, and for keys that are restricted to that scheme.
pub(crate) fn with_ca_algorithms(
    others: Algorithms,
) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
    static ALL: LazyLock<Vec<CaAlgorithm>> = LazyLock::new(|| {
        let both = |scheme: &Scheme| {
            [UNRESTRICTED_KEY, scheme.id].map(|key_id| CaAlgorithm {
                key_id,
                signature_id: scheme.id,
                algorithm: scheme.algorithm,
            })
        };
        SCHEMES.iter().flat_map(both).collect()
    });
    let own = ALL
        .iter()
        .map(|it| it as &dyn SignatureVerificationAlgorithm);
    others.iter().copied().chain(own)
}

/// Whether a certificate is signed with RSA-PSS, but with parameters that fit none of the schemes.
pub(crate) fn has_unsupported_signature(mut certificate: &[u8]) -> bool {
    let algorithm = take(&mut certificate).and_then(|(_, mut fields)| {
        let _signed_part = take(&mut fields)?;
        take(&mut fields)
    });
    algorithm.is_some_and(|(_, id)| {
        id.starts_with(&UNRESTRICTED_KEY) && !SCHEMES.iter().any(|it| *it.id == *id)
    })
}

/// The ordinary RSA key inside an RSA-PSS private key; `None` for other types.
pub(crate) fn inner_key(key: &PrivateKeyDer<'_>) -> Option<PrivateKeyDer<'static>> {
    let (_, mut fields) = take(&mut key.secret_der())?;
    let _version = take(&mut fields)?;
    let ((_, kind), (_, inner)) = (take(&mut fields)?, take(&mut fields)?);
    let is_pss = kind.starts_with(&UNRESTRICTED_KEY);
    is_pss.then(|| PrivateKeyDer::Pkcs1(inner.to_vec().into()))
}

/// Adapts a private key to its certificate's public key, if that is an RSA-PSS key.
pub(crate) fn adapt(
    key: Arc<dyn SigningKey>,
    public: &SubjectPublicKeyInfo<'_>,
) -> Result<Arc<dyn SigningKey>, &'static str> {
    if !is_pss(public) {
        return Ok(key);
    }
    if !is_usable(public) {
        return Err("its RSA-PSS key has restrictions that TLS can't meet; create one without any");
    }
    let signers = SCHEMES
        .iter()
        .filter(|it| it.fits(public))
        .filter_map(|it| {
            Some(PssSigner {
                signer: key.choose_scheme(&[it.for_rsa_keys])?.into(),
                scheme: it.code.into(),
            })
        });
    Ok(Arc::new(PssKey(signers.collect())))
}

/// A private key, with a signer for each scheme that it allows.
#[derive(Debug)]
pub(crate) struct PssKey(pub(crate) Vec<PssSigner>);

impl SigningKey for PssKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let signer = self.0.iter().find(|it| offered.contains(&it.scheme))?;
        Some(Box::new(signer.clone()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

/// Signs with an ordinary RSA key, but names the scheme for RSA-PSS keys.
#[derive(Clone, Debug)]
pub(crate) struct PssSigner {
    pub(crate) signer: Arc<dyn Signer>,
    pub(crate) scheme: SignatureScheme,
}

impl Signer for PssSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.signer.sign(message)
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
