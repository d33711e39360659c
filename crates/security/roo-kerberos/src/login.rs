//! Getting tickets from a KDC (RFC 4120, section 3).

use std::time::Duration;

use der::asn1::OctetString;
use der::{Decode as _, Encode as _};
use thiserror::Error;

use crate::Timestamp;
use crate::initiator::{Credential, ErrorCode, RequestOptions, build_ap_req};
use crate::key::{EncryptionType, Key, Usage, WrongKey};
use crate::keytab::Keytab;
use crate::messages::{
    AsRep, AsReq, EncAsRepPart, EncKdcRepBody, EncTgsRepPart, EncryptedData, Flags, KdcRepBody,
    KdcReqBody, KdcReqDetails, KerberosString, KrbError, PaData, PaEncTimestamp, TgsRep, TgsReq,
    UInt32, seconds,
};
use crate::principal::Principal;
use crate::random::Random;

/// The ticket lifetime to request. The KDC may grant less.
const LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// Maximum number of cross-realm referrals to follow.
const MAX_REALMS: usize = 8;

/// Why there's no ticket.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LoginError {
    /// No KDC answered.
    #[error("{0}")]
    NoAnswer(String),
    /// The KDC refused the request.
    #[error("the KDC has no ticket to {service} for {client}: {code}")]
    Refused {
        /// Who needs the ticket.
        client: Principal,
        /// The service that it's for.
        service: Principal,
        /// The reason.
        code: ErrorCode,
    },
    /// The KDC's reply is malformed.
    #[error("the KDC sent a malformed answer")]
    Malformed,
    /// The answer can't be decrypted.
    #[error("the KDC used another key: the client's keytab may be outdated")]
    WrongKey,
    /// There were too many referrals, probably because they form a loop.
    #[error("too many cross-realm referrals for {0}")]
    TooManyRealms(Principal),
}

impl From<der::Error> for LoginError {
    fn from(_: der::Error) -> Self {
        Self::Malformed
    }
}

impl From<WrongKey> for LoginError {
    fn from(_: WrongKey) -> Self {
        Self::WrongKey
    }
}

/// Sends a request to a KDC of a realm, and returns its reply.
pub type KdcTransport<'a> = dyn FnMut(&str, &[u8]) -> Result<Vec<u8>, LoginError> + 'a;

/// Logs in with a keytab (the AS exchange), and returns a ticket-granting ticket.
///
/// # Errors
/// If the KDC doesn't answer or refuses the key.
pub fn log_in(
    client: &Principal,
    keys: &Keytab,
    now: Timestamp,
    random: &mut Random,
    send: &mut KdcTransport<'_>,
) -> Result<Credential, LoginError> {
    let realm = client.realm();
    let service = Principal::ticket_service(realm, realm).map_err(|_| LoginError::Malformed)?;
    let keys = keys.newest_keys();
    let keys: Vec<&Key> = keys.into_iter().map(|(_, key, _)| key).collect();
    let mut result = Err(LoginError::WrongKey);
    // Try each encryption type, because the KDC may not have a key for all of them.
    for key in &keys {
        let proof = PaEncTimestamp {
            time: seconds(now)?,
            microseconds: Some(now.subsec_micros().cast_signed()),
        };
        let proof = key.encrypt(Usage::PREAUTHENTICATION, &proof.to_der()?, random)?;
        let padata = PaData {
            kind: 2, // PA-ENC-TIMESTAMP
            value: OctetString::new(proof.to_der()?)?,
        };
        let others = keys.iter().filter(|other| other.kind() != key.kind());
        let kinds = std::iter::once(key.kind()).chain(others.map(|key| key.kind()));
        let body = request_body(Some(client), &service, kinds, now, random)?;
        let nonce = body.nonce;
        let body = KdcReqBody {
            version: 5,
            kind: 10, // AS-REQ
            padata: Some(vec![padata]),
            body,
        };
        let reply = send(realm, &AsReq { body }.to_der()?)?;
        result = match parse_kdc_error(&reply, client, &service) {
            Some(error) => Err(error),
            None => {
                let AsRep { body } = AsRep::from_der(&reply)?;
                let cipher = &body.enc_part;
                let mut keys = keys.iter();
                let key = keys.find(|key| key.kind().number() == cipher.etype);
                let key = key.ok_or(LoginError::WrongKey)?;
                let decrypted = key.decrypt(Usage::AS_REPLY, cipher.cipher.as_bytes())?;
                let decrypted = match EncAsRepPart::from_der(&decrypted) {
                    Ok(EncAsRepPart { body }) => body,
                    Err(_) => EncTgsRepPart::from_der(&decrypted)?.body,
                };
                return credential(body, &decrypted, nonce);
            }
        };
        let is_key_refused = matches!(
            &result,
            Err(LoginError::Refused { code, .. }) if [
                ErrorCode::UNSUPPORTED_ENCRYPTION,
                ErrorCode::PREAUTHENTICATION_FAILED,
                ErrorCode::PREAUTHENTICATION_REQUIRED,
            ].contains(code)
        );
        if !is_key_refused {
            break;
        }
    }
    result
}

/// Uses the ticket-granting `ticket` to get a ticket for a service, following referrals to other
/// realms.
///
/// # Errors
/// If a KDC doesn't answer or has no such ticket.
pub fn service_ticket(
    mut ticket: Credential,
    service: &Principal,
    now: Timestamp,
    random: &mut Random,
    send: &mut KdcTransport<'_>,
) -> Result<Credential, LoginError> {
    for _ in 0..MAX_REALMS {
        // `ticket` is for krbtgt/REALM, so the "host" component is the realm to ask next.
        let realm = ticket
            .service
            .host()
            .ok_or(LoginError::Malformed)?
            .to_owned();
        let next = if service.realm() == realm {
            service.clone()
        } else {
            Principal::ticket_service(service.realm(), &realm).map_err(|_| LoginError::Malformed)?
        };
        ticket = tgs_exchange(&ticket, &next, &realm, now, random, send)?;
        let is_referral = ticket
            .service
            .components()
            .first()
            .is_some_and(|name| name == "krbtgt");
        if !is_referral {
            return Ok(ticket);
        }
    }
    Err(LoginError::TooManyRealms(service.clone()))
}

/// Performs one TGS exchange: presents a ticket-granting ticket to the KDC of `realm`.
fn tgs_exchange(
    ticket: &Credential,
    service: &Principal,
    realm: &str,
    now: Timestamp,
    random: &mut Random,
    send: &mut KdcTransport<'_>,
) -> Result<Credential, LoginError> {
    let body = request_body(None, service, EncryptionType::ALL, now, random)?;
    let nonce = body.nonce;
    let checksum = ticket
        .key
        .checksum_message(Usage::TGS_REQUEST_CHECKSUM, &body.to_der()?)?;
    let proof = RequestOptions {
        checksum,
        subkey: None,
        sequence_number: None,
        usage: Usage::TGS_AUTHENTICATOR,
        options: Flags(0),
    };
    let (_, proof) = build_ap_req(ticket, proof, now, random)?;
    let padata = PaData {
        kind: 1, // PA-TGS-REQ
        value: OctetString::new(proof)?,
    };
    let body = KdcReqBody {
        version: 5,
        kind: 12, // TGS-REQ
        padata: Some(vec![padata]),
        body,
    };
    let reply = send(realm, &TgsReq { body }.to_der()?)?;
    if let Some(error) = parse_kdc_error(&reply, &ticket.client, service) {
        return Err(error);
    }
    let TgsRep { body } = TgsRep::from_der(&reply)?;
    let EncryptedData { cipher, .. } = &body.enc_part;
    let decrypted = ticket.key.decrypt(Usage::TGS_REPLY, cipher.as_bytes())?;
    let EncTgsRepPart { body: decrypted } = EncTgsRepPart::from_der(&decrypted)?;
    credential(body, &decrypted, nonce)
}

fn request_body(
    client: Option<&Principal>,
    service: &Principal,
    kinds: impl IntoIterator<Item = EncryptionType>,
    now: Timestamp,
    random: &mut Random,
) -> der::Result<KdcReqDetails> {
    Ok(KdcReqDetails {
        // Allows referrals to the service's realm.
        options: client.map_or(Flags::CANONICALIZE, |_| Flags(0)),
        cname: client.map(Principal::to_message),
        realm: KerberosString(service.realm().to_owned()),
        sname: Some(service.to_message()),
        till: seconds(now + LIFETIME)?,
        nonce: UInt32(random.number()),
        etypes: kinds.into_iter().map(EncryptionType::number).collect(),
    })
}

fn parse_kdc_error(reply: &[u8], client: &Principal, service: &Principal) -> Option<LoginError> {
    let KrbError { body } = KrbError::from_der(reply).ok()?;
    Some(LoginError::Refused {
        client: client.clone(),
        service: service.clone(),
        code: ErrorCode(body.code),
    })
}

/// Builds a credential from a KDC's reply and its decrypted part, which must echo the request's
/// `nonce`.
fn credential(
    reply: KdcRepBody,
    decrypted: &EncKdcRepBody,
    nonce: UInt32,
) -> Result<Credential, LoginError> {
    if decrypted.nonce != nonce {
        return Err(LoginError::Malformed);
    }
    let name =
        |name, realm| Principal::from_message(name, realm).map_err(|_| LoginError::Malformed);
    Ok(Credential {
        client: name(&reply.cname, &reply.crealm)?,
        service: name(&decrypted.sname, &decrypted.srealm)?,
        key: Key::from_message(&decrypted.key).ok_or(LoginError::Malformed)?,
        ticket: reply.ticket.to_der()?,
        expires_at: decrypted.endtime.to_unix_duration(),
    })
}
