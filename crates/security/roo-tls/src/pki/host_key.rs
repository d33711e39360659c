//! The permanent key of a host in an ensemble that was set up with `roo init`. Its servers
//! recognise each other by these keys instead of by a CA's signature, so a host keeps its identity
//! when its certificate is renewed.

use rcgen::{
    CertificateParams, Issuer, KeyPair, PublicKeyData as _, SigningKey as _, SubjectPublicKeyInfo,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Authority, IssuedCertificate, PkiError, Request, distinguished_name, new_key};
use crate::certificate::{has_signed, parse};
use crate::describe::{Description, fingerprint};
use crate::identity::MAX_CHAIN;

/// A private key that outlives its certificates.
pub struct HostKey(KeyPair);

impl HostKey {
    pub fn generate() -> Result<Self, PkiError> {
        Ok(Self(new_key()?))
    }

    /// Reads the first private key in a PEM file.
    pub fn from_pem(text: &str) -> Result<Self, PkiError> {
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes());
        let key = key.map_err(|_| PkiError("it contains no private key".into()))?;
        Ok(Self(KeyPair::try_from(&key)?))
    }

    pub fn to_pem(&self) -> String {
        self.0.serialize_pem()
    }

    /// The public key, in PEM.
    pub fn public_key(&self) -> String {
        self.0.public_key_pem()
    }

    /// The [`Description::key_id`] of this key's certificates.
    pub fn id(&self) -> String {
        fingerprint(&self.0.subject_public_key_info())
    }

    /// Signs a message; see [`is_signed_by`].
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, PkiError> {
        Ok(self.0.sign(message)?)
    }

    /// Signs another host's public key. The result is an *endorsement*: a certificate in PEM, which
    /// no CA vouches for.
    pub fn endorse(&self, public_key: &str) -> Result<String, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name("RooKeeper host")?;
        let issuer = Issuer::from_params(&params, &self.0);
        let key = SubjectPublicKeyInfo::from_pem(public_key)?;
        Ok(params.signed_by(&key, &issuer)?.pem())
    }
}

/// Whether the key in a PEM certificate has made the signature.
pub fn is_signed_by(certificate: &str, message: &[u8], signature: &[u8]) -> bool {
    super::to_der(certificate)
        .is_ok_and(|der| parse(&der).is_ok_and(|it| has_signed(&it, message, signature)))
}

/// The [`HostKey::id`] of a public key in PEM.
pub fn key_id(public_key: &str) -> Option<String> {
    Some(fingerprint(
        &SubjectPublicKeyInfo::from_pem(public_key)
            .ok()?
            .subject_public_key_info(),
    ))
}

impl Authority {
    /// Like [`Self::issue`], for an existing key.
    pub fn certify(
        &self,
        request: &Request<'_>,
        key: &HostKey,
    ) -> Result<IssuedCertificate, PkiError> {
        let names = request.names.iter().copied().map(str::to_owned).collect();
        let subject = distinguished_name(request.subject)?;
        self.sign(&key.0, subject, names, request.usage, request.validity)
    }
}

/// The id of a peer's key, followed by those of its endorser, that one's endorser, and so on, as far as the
/// signatures are valid. `chain` has the peer's certificate, and then the endorsements in that order.
/// The result is empty if the peer lacks its own, which only a server with `pki.dir` presents.
pub fn endorsed_keys(chain: &[CertificateDer<'_>]) -> Vec<String> {
    let chain = Vec::from_iter(chain.iter().take(MAX_CHAIN).map_while(|it| parse(it).ok()));
    let mut keys = Vec::from_iter(chain.first().map(|it| Description::of(it).key_id));
    keys.retain(|own| {
        chain
            .get(1)
            .is_some_and(|it| fingerprint(it.public_key().raw) == *own)
    });
    for pair in chain.windows(2).skip(1) {
        let (endorsed, endorser) = (&pair[0], &pair[1]);
        let (content, signature) = (
            endorsed.tbs_certificate.as_ref(),
            &endorsed.signature_value.data,
        );
        if keys.last() == Some(&fingerprint(endorsed.public_key().raw))
            && has_signed(endorser, content, signature)
        {
            keys.push(fingerprint(endorser.public_key().raw));
        }
    }
    keys
}
