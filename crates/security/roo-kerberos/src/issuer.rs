//! Issues tickets and keytabs without a KDC, for tests of services.

use der::Encode as _;
use der::asn1::{Any, Null};

use crate::Timestamp;
use crate::gss::{Kind, frame};
use crate::initiator::{Credential, encode_request};
use crate::key::{EncryptionType, Key, Usage};
use crate::keytab::Keytab;
use crate::messages::{
    EncTicketBody, EncTicketPart, Flags, KerberosString, Ticket, TicketBody, UInt32, seconds,
};
use crate::principal::Principal;
use crate::random::Random;

/// Acts as the KDC for one service: it has the service's key, and issues tickets with it.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// The name of the service.
    pub service: Principal,
    /// Its key.
    pub key: Key,
    /// The key's version.
    pub version: u32,
}

impl Issuer {
    /// Makes a new key for a service.
    #[must_use]
    pub fn new(service: Principal, kind: EncryptionType, random: &mut Random) -> Self {
        Self {
            service,
            key: Key::random(kind, random),
            version: 1,
        }
    }

    /// Uses the newest key in a keytab.
    #[must_use]
    pub fn with_key_of(keys: &Keytab) -> Option<Self> {
        let (service, key, version) = keys.newest_keys().into_iter().next()?;
        Some(Self {
            service: service.clone(),
            key: key.clone(),
            version,
        })
    }

    /// Issues a ticket to `client` that's valid from `start` to `end`.
    ///
    /// # Errors
    /// If a time is before 1970 or after 9999.
    pub fn issue(
        &self,
        client: &Principal,
        (start, end): (Timestamp, Timestamp),
        random: &mut Random,
    ) -> der::Result<Credential> {
        let key = self.key.random_of_same_type(random);
        let body = EncTicketBody {
            flags: Flags(0),
            key: key.to_message()?,
            crealm: KerberosString(client.realm().to_owned()),
            cname: client.to_message(),
            transited: Any::encode_from(&Null)?,
            authtime: seconds(start)?,
            starttime: None,
            endtime: seconds(end)?,
            renew_till: None,
            caddr: None,
            authorization_data: None,
        };
        let part = EncTicketPart { body }.to_der()?;
        let mut enc_part = self.key.encrypt(Usage::TICKET, &part, random)?;
        enc_part.kvno = Some(UInt32(self.version));
        let body = TicketBody {
            version: 5,
            realm: KerberosString(self.service.realm().to_owned()),
            sname: self.service.to_message(),
            enc_part,
        };
        Ok(Credential {
            client: client.clone(),
            service: self.service.clone(),
            key,
            ticket: Ticket { body }.to_der()?,
            expires_at: end,
        })
    }

    /// The content of a keytab with which the service can accept this issuer's tickets.
    #[must_use]
    pub fn keytab(&self) -> Vec<u8> {
        let length_prefixed = |bytes: &[u8]| {
            let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
            [&length.to_be_bytes(), bytes].concat()
        };
        let components = self.service.components();
        let count = u16::try_from(components.len()).unwrap_or(u16::MAX);
        let mut entry = count.to_be_bytes().to_vec();
        entry.extend(length_prefixed(self.service.realm().as_bytes()));
        for component in components {
            entry.extend(length_prefixed(component.as_bytes()));
        }
        // The type of the name, a time, and the lowest byte of the version.
        let [.., low] = self.version.to_be_bytes();
        entry.extend([0, 0, 0, 1, 0, 0, 0, 0, low]);
        let kind = u16::try_from(self.key.kind().number()).unwrap_or_default();
        entry.extend(kind.to_be_bytes());
        entry.extend(length_prefixed(self.key.bytes()));
        entry.extend(self.version.to_be_bytes());
        let length = u32::try_from(entry.len()).unwrap_or(u32::MAX);
        [&[5, 2][..], &length.to_be_bytes(), &entry].concat()
    }
}

/// Builds an AP-REQ token with a valid ticket, and arbitrary bytes as its encrypted authenticator.
///
/// # Errors
/// If the token can't be encoded.
pub fn forge(
    credential: &Credential,
    authenticator: &[u8],
    random: &mut Random,
) -> der::Result<Vec<u8>> {
    let key = &credential.key;
    let authenticator = key.encrypt(Usage::AUTHENTICATOR, authenticator, random)?;
    let request = encode_request(credential, Flags(0), authenticator)?;
    frame(Kind::AP_REQ, &request)
}
