//! A minimal certificate authority, for users who don't have one and for tests.

mod host_key;
mod renewal;

use std::net::IpAddr;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SerialNumber,
};
use rustls::pki_types::CertificateDer;

use crate::certificate::parse;
use crate::der::{BIT_STRING, SEQUENCE, take, wrap};
use crate::error::TlsError;
use crate::validity::Validity;

pub use host_key::{HostKey, endorsed_keys, is_signed_by, key_id};
pub use renewal::Verified;
use rustls::pki_types::pem::PemObject;

/// Why no certificate was created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PkiError(String);

impl From<rcgen::Error> for PkiError {
    fn from(error: rcgen::Error) -> Self {
        Self(error.to_string())
    }
}

impl From<TlsError> for PkiError {
    fn from(error: TlsError) -> Self {
        Self(error.to_string())
    }
}

/// What a certificate may be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// Accepting connections, and connecting to other servers.
    Server,
    /// Only connecting.
    Client,
}

/// A certificate to be issued.
#[derive(Clone, Copy, Debug)]
pub struct Request<'r> {
    /// A distinguished name such as `CN=alice,OU=ops`, or only a common name.
    pub subject: &'r str,
    /// Host names and addresses for `subjectAltName`.
    pub names: &'r [&'r str],
    pub usage: Usage,
    pub validity: Validity,
}

/// A certificate with its private key.
#[derive(Clone)]
pub struct IssuedCertificate {
    /// The certificate, followed by those of the intermediate CAs, in PEM.
    pub certificates: String,
    /// The private key in PKCS#8.
    pub key: String,
}

impl IssuedCertificate {
    /// A PKCS#12 file that is both the key store and, with the PEM certificates `ca`, the trust store.
    pub fn pkcs12(&self, ca: &str, password: &str) -> Result<Vec<u8>, PkiError> {
        use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
        let (key, own) = (KeyPair::from_pem(&self.key)?, to_der(&self.certificates)?);
        let write = || {
            let chain = PrivateKeyChain::new(
                "1",
                PrivateKey::from_der(key.serialized_der())?,
                [Certificate::from_der(&own)?],
            );
            let mut store = KeyStore::new();
            store.add_entry("client", KeyStoreEntry::PrivateKeyChain(chain));
            for (number, ca) in CertificateDer::pem_slice_iter(ca.as_bytes())
                .flatten()
                .enumerate()
            {
                store.add_entry(
                    &format!("ca-{number}"),
                    KeyStoreEntry::Certificate(Certificate::from_der(&ca)?),
                );
            }
            store.writer(password).write()
        };
        write().map_err(|error| PkiError(error.to_string()))
    }

    /// The content of a PEM key store.
    pub fn key_store(&self) -> String {
        format!("{}{}", self.key, self.certificates)
    }
}

/// An authority that issues certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
    /// The intermediate CA certificates, in PEM, to append to each issued certificate.
    chain: String,
}

impl Authority {
    /// Creates a self-signed root CA.
    pub fn create(subject: &str, validity: Validity) -> Result<Self, PkiError> {
        let key = new_key()?;
        let params = authority_params(subject, validity)?;
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self {
            issuer: Issuer::new(params, key),
            certificate,
            chain: String::new(),
        })
    }

    /// Reads the authority's certificate and private key.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, PkiError> {
        let key = KeyPair::from_pem(key)?;
        let der = to_der(certificate)?;
        if *parse(&der)
            .map_err(PkiError)?
            .public_key()
            .subject_public_key
            .data
            != *key.public_key_raw()
        {
            return Err(PkiError(
                "the key doesn't match the CA's certificate".into(),
            ));
        }
        Ok(Self {
            issuer: Issuer::from_ca_cert_pem(certificate, key)?,
            certificate: certificate.to_owned(),
            chain: String::new(),
        })
    }

    /// Creates an intermediate CA that is signed by this one.
    pub fn intermediate(&self, subject: &str, validity: Validity) -> Result<Self, PkiError> {
        let key = new_key()?;
        let params = authority_params(subject, validity)?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Self {
            issuer: Issuer::new(params, key),
            chain: format!("{certificate}{}", self.chain),
            certificate,
        })
    }

    /// The certificate of the authority, which is the content of a PEM trust store.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The private key in PKCS#8.
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate for a server with these names and addresses.
    pub fn server(
        &self,
        names: &[&str],
        validity: Validity,
    ) -> Result<IssuedCertificate, PkiError> {
        let is_valid = |name: &str| is_host(name.trim_prefix("*."));
        // The first name becomes the subject, so it must not be read as a distinguished name.
        if let Some(name) = names.iter().find(|name| !is_valid(name)) {
            return Err(PkiError(format!(
                "{name:?} isn't a host name or an IP address"
            )));
        }
        let subject = names.first().copied();
        self.issue(&Request {
            subject: subject.ok_or_else(|| PkiError("a server needs a name".into()))?,
            names,
            usage: Usage::Server,
            validity,
        })
    }

    /// Issues a client certificate. Its subject is the client's identity.
    pub fn client(&self, subject: &str, validity: Validity) -> Result<IssuedCertificate, PkiError> {
        self.issue(&Request {
            subject,
            names: &[],
            usage: Usage::Client,
            validity,
        })
    }

    /// Issues a certificate as described by `request`, with a new private key.
    pub fn issue(&self, request: &Request<'_>) -> Result<IssuedCertificate, PkiError> {
        self.certify(request, &HostKey::generate()?)
    }

    fn sign(
        &self,
        key: &KeyPair,
        subject: DistinguishedName,
        names: Vec<String>,
        usage: Usage,
        validity: Validity,
    ) -> Result<IssuedCertificate, PkiError> {
        let mut params = CertificateParams::new(names)?;
        set_common_fields(&mut params, subject, validity);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match usage {
            Usage::Server => vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ],
            Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        // rcgen would derive it from the key, which several certificates may share.
        let mut serial = [0; 16];
        aws_lc_rs::rand::fill(&mut serial).map_err(|error| PkiError(error.to_string()))?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        let certificate = self.with_exact_issuer(&params.signed_by(key, &self.issuer)?)?;
        Ok(IssuedCertificate {
            certificates: format!("{certificate}{}", self.chain),
            key: key.serialize_pem(),
        })
    }

    /// The certificate in PEM. rcgen drops repeated attributes of the issuer, as in `DC=example,DC=com`. In that
    /// case, this restores them and signs again.
    fn with_exact_issuer(&self, certificate: &rcgen::Certificate) -> Result<String, PkiError> {
        let own = to_der(&self.certificate)?;
        let (own, new) = (
            parse(&own).map_err(PkiError)?,
            parse(certificate.der()).map_err(PkiError)?,
        );
        if new.issuer().as_raw() == own.subject().as_raw() {
            return Ok(certificate.pem());
        }
        let malformed = || PkiError("the new certificate is malformed".into());
        let (_, mut rest) = take(&mut new.tbs_certificate.as_ref()).ok_or_else(malformed)?;
        let fields = [(); 4].map(|()| take(&mut rest).map(|(tag, it)| wrap(tag, &[it])));
        let [Some(version), Some(serial), Some(algorithm), Some(_issuer)] = fields else {
            return Err(malformed());
        };
        let content = wrap(
            SEQUENCE,
            &[&version, &serial, &algorithm, own.subject().as_raw(), rest],
        );
        let signature = wrap(
            BIT_STRING,
            &[&[0], &rcgen::SigningKey::sign(self.issuer.key(), &content)?],
        );
        Ok(pem::encode(&pem::Pem::new(
            "CERTIFICATE",
            wrap(SEQUENCE, &[&content, &algorithm, &signature]),
        )))
    }

    /// Lists revoked certificates that this authority has issued, in PEM. The list must be replaced
    /// before its validity ends.
    pub fn revoke(
        &self,
        revoked: &[&IssuedCertificate],
        validity: Validity,
    ) -> Result<String, PkiError> {
        let mut revoked_certs = Vec::new();
        for issued in revoked {
            let certificate = to_der(&issued.certificates)?;
            let parsed = parse(&certificate).map_err(PkiError)?;
            revoked_certs.push(RevokedCertParams {
                serial_number: SerialNumber::from_slice(parsed.raw_serial()),
                revocation_time: validity.from.into(),
                reason_code: None,
                invalidity_date: None,
            });
        }
        let list = CertificateRevocationListParams {
            this_update: validity.from.into(),
            next_update: validity.to.into(),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(list.signed_by(&self.issuer)?.pem()?)
    }
}

/// Whether this is a host name or an IP address.
pub fn is_host(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    (!name.is_empty() && name.chars().all(is_plain)) || name.parse::<IpAddr>().is_ok()
}

fn to_der(certificate: &str) -> Result<CertificateDer<'static>, PkiError> {
    CertificateDer::from_pem_slice(certificate.as_bytes())
        .map_err(|error| PkiError(error.to_string()))
}

/// Generates a P-256 key, which makes handshakes several times cheaper than P-384.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

fn authority_params(subject: &str, validity: Validity) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::default();
    set_common_fields(&mut params, distinguished_name(subject)?, validity);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn set_common_fields(
    params: &mut CertificateParams,
    subject: DistinguishedName,
    validity: Validity,
) {
    params.distinguished_name = subject;
    params.not_before = validity.from.into();
    params.not_after = validity.to.into();
    params.use_authority_key_identifier_extension = true;
}

/// Reads a name as Java writes it: the most specific attribute comes first.
fn distinguished_name(subject: &str) -> Result<DistinguishedName, PkiError> {
    let mut name = DistinguishedName::new();
    if !subject.contains('=') {
        name.push(DnType::CommonName, subject);
        return Ok(name);
    }
    for part in subject.rsplit(',') {
        let error = |problem| PkiError(format!("invalid subject {subject:?}: {problem}"));
        let (keyword, value) = part
            .split_once('=')
            .ok_or_else(|| error(format!("{part:?} isn't an attribute such as CN=alice")))?;
        let kind = match keyword.trim().to_ascii_uppercase().as_str() {
            "CN" => DnType::CommonName,
            "C" => DnType::CountryName,
            "L" => DnType::LocalityName,
            "ST" => DnType::StateOrProvinceName,
            "O" => DnType::OrganizationName,
            "OU" => DnType::OrganizationalUnitName,
            other => {
                return Err(error(format!(
                    "{other} isn't one of CN, OU, O, L, ST and C"
                )));
            }
        };
        if name.get(&kind).is_some() {
            return Err(error(format!("{keyword} is repeated")));
        }
        name.push(kind, value.trim());
    }
    Ok(name)
}
