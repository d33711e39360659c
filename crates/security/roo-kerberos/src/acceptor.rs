//! The server's side of a Kerberos login: verifies the client's AP-REQ (RFC 4121, section 4.1).

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use der::asn1::GeneralizedTime;
use der::{Decode as _, Encode as _};
use thiserror::Error;

use crate::context::{Context, Side, SigningKey};
use crate::gss::{FrameError, Kind, frame, unframe};
use crate::key::{EncryptionType, Key, Usage, encryption_type_name};
use crate::keytab::Keytab;
use crate::messages::{
    ApRep, ApRepBody, ApReq, ApReqBody, Authenticator, AuthenticatorBody, EncApRepBody,
    EncApRepPart, EncTicketBody, EncTicketPart, EncryptedData, Flags, Ticket, TicketBody,
    TypedBytes, UInt32,
};
use crate::principal::Principal;
use crate::random::Random;
use crate::replay::{ReplayCache, Tag};
use crate::{MAX_TOKEN, Timestamp};

/// The default difference that's allowed between the clocks of clients and servers.
pub const DEFAULT_SKEW: Duration = Duration::from_secs(300);

/// The checksum type that GSS-API uses in an authenticator. Its value carries the context flags.
pub(crate) const GSS_CHECKSUM: i32 = 0x8003;
/// The GSS-API flag for mutual authentication: the client expects an AP-REP.
pub(crate) const GSS_MUTUAL: u32 = 2;

/// Lets clients log in to a service.
#[derive(Debug)]
pub struct Acceptor {
    keys: RwLock<Arc<Keytab>>,
    max_skew: Duration,
    replays: Arc<Mutex<ReplayCache>>,
}

/// A successful login.
#[derive(Debug)]
pub struct AcceptedLogin {
    /// Who has logged in.
    pub client: Principal,
    /// The AP-REP token, if the client asked for mutual authentication.
    pub reply: Option<Vec<u8>>,
    /// Signs further messages.
    pub context: Context,
}

/// Why a login failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AcceptError {
    /// The token is malformed.
    #[error("malformed token: {0}")]
    Malformed(&'static str),
    /// The client uses a feature that isn't supported.
    #[error("{0} isn't supported")]
    Unsupported(&'static str),
    /// The ticket or the session has an encryption type that isn't supported.
    #[error("{0} isn't supported: allow AES for the service and the client in the KDC")]
    WeakEncryption(String),
    /// The keytab has no key of this type.
    #[error("the keytab has no {kind} key for a ticket to {service}")]
    NoKey {
        /// The service in the ticket.
        service: Principal,
        /// The encryption type of the ticket.
        kind: EncryptionType,
    },
    /// The ticket is encrypted with another key.
    #[error(
        "the keytab's key doesn't decrypt a ticket to {service} (key version {}): either it's for \
         another service, or the service has a newer key", Version(*.version)
    )]
    WrongKey {
        /// The service in the ticket.
        service: Principal,
        /// The key's version.
        version: Option<u32>,
    },
    /// The ticket isn't valid yet.
    #[error("the ticket of {0} isn't valid yet")]
    NotYetValid(Principal),
    /// The ticket isn't valid anymore.
    #[error("the ticket of {0} has expired")]
    Expired(Principal),
    /// The clocks differ too much.
    #[error("the clock of {client} is {seconds} seconds {}", if *.is_ahead { "ahead" } else { "behind" })]
    ClockSkew {
        /// Who tried to log in.
        client: Principal,
        /// The difference.
        seconds: u64,
        /// Whether the client's clock shows a later time.
        is_ahead: bool,
    },
    /// The authenticator has been used before.
    #[error("replay detected in a login of {0}")]
    Replay(Principal),
}

struct Version(Option<u32>);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(version) => write!(f, "{version}"),
            None => f.write_str("unknown"),
        }
    }
}

impl Acceptor {
    /// Creates an acceptor for tickets that are encrypted with one of `keys`.
    #[must_use]
    pub fn new(keys: Keytab, max_skew: Duration) -> Self {
        Self {
            keys: RwLock::new(Arc::new(keys)),
            max_skew,
            replays: Arc::default(),
        }
    }

    /// Uses the replay cache of `other`, so that a login at one acceptor can't be replayed at the
    /// other. Needed for two ports that may have the same keys.
    pub fn share_replay_cache(&mut self, other: &Self) {
        self.replays = Arc::clone(&other.replays);
    }

    /// Replaces the keys, and keeps the replay cache.
    pub fn set_keys(&self, keys: Keytab) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
    }

    /// Answers a client's first token.
    ///
    /// # Errors
    /// If the client hasn't proved its identity.
    pub fn accept(
        &self,
        token: &[u8],
        now: Timestamp,
        random: &mut Random,
    ) -> Result<AcceptedLogin, AcceptError> {
        let request = parse_request(token)?;
        let (ticket, session_key) = self.decrypt_ticket(&request)?;
        let client = Principal::from_message(&ticket.cname, &ticket.crealm)
            .map_err(|_| AcceptError::Malformed("name of the client"))?;
        self.check_validity(&ticket, &client, now)?;
        let cipher = ciphertext(&request.authenticator, &session_key)?;
        let authenticator = session_key
            .decrypt(Usage::AUTHENTICATOR, cipher)
            .map_err(|_| AcceptError::Malformed("authenticator"))?;
        let Authenticator {
            body: authenticator,
        } = Authenticator::from_der(&authenticator)
            .map_err(|_| AcceptError::Malformed("authenticator"))?;
        let is_same_client = authenticator.cname.components == ticket.cname.components
            && authenticator.crealm == ticket.crealm;
        if !is_same_client {
            return Err(AcceptError::Malformed(
                "the ticket belongs to another client",
            ));
        }
        let flags = gss_flags(authenticator.cksum.as_ref())?;
        let time = self.check_time(&authenticator, &client, now)?;
        let tag = cipher.last_chunk::<{ size_of::<Tag>() }>();
        let tag = *tag.ok_or(AcceptError::Malformed("authenticator"))?;
        let mut replays = self.replays.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = replays.insert(&client, time, tag, now, self.max_skew);
        drop(replays);
        if !is_new {
            return Err(AcceptError::Replay(client));
        }
        let is_mutual = flags & GSS_MUTUAL != 0 || request.options.has(Flags::MUTUAL_REQUIRED);
        let (reply, context) = reply(&authenticator, &session_key, is_mutual, random)?;
        Ok(AcceptedLogin {
            client,
            reply,
            context,
        })
    }

    /// Decrypts the ticket, which only the KDC can have made.
    fn decrypt_ticket(&self, request: &ApReqBody) -> Result<(EncTicketBody, Key), AcceptError> {
        let malformed = |_| AcceptError::Malformed("ticket");
        let Ticket { body: ticket } = request.ticket.decode_as().map_err(malformed)?;
        let TicketBody {
            realm,
            sname,
            enc_part,
            ..
        } = ticket;
        let service = Principal::from_message(&sname, &realm)
            .map_err(|_| AcceptError::Malformed("name of the service"))?;
        let kind = EncryptionType::from_number(enc_part.etype)
            .ok_or_else(|| AcceptError::WeakEncryption(encryption_type_name(enc_part.etype)))?;
        let version = enc_part.kvno.map(|UInt32(version)| version);
        let keys = Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner));
        let Some(key) = keys.key_for(&service, kind, version) else {
            return Err(AcceptError::NoKey { service, kind });
        };
        let ticket = key
            .decrypt(Usage::TICKET, enc_part.cipher.as_bytes())
            .map_err(|_| AcceptError::WrongKey { service, version })?;
        let EncTicketPart { body: ticket } = EncTicketPart::from_der(&ticket).map_err(malformed)?;
        let key = parse_key(&ticket.key)?;
        Ok((ticket, key))
    }

    fn check_validity(
        &self,
        ticket: &EncTicketBody,
        client: &Principal,
        now: Timestamp,
    ) -> Result<(), AcceptError> {
        let start = ticket.starttime.unwrap_or(ticket.authtime);
        if ticket.flags.has(Flags::INVALID) || start.to_unix_duration() > now + self.max_skew {
            return Err(AcceptError::NotYetValid(client.clone()));
        }
        if ticket.endtime.to_unix_duration() + self.max_skew < now {
            return Err(AcceptError::Expired(client.clone()));
        }
        Ok(())
    }

    /// Checks the clock skew, and returns the authenticator's timestamp.
    fn check_time(
        &self,
        authenticator: &AuthenticatorBody,
        client: &Principal,
        now: Timestamp,
    ) -> Result<Timestamp, AcceptError> {
        let time = time(authenticator.ctime, authenticator.cusec)
            .ok_or(AcceptError::Malformed("time of the client"))?;
        let difference = time.abs_diff(now);
        if difference > self.max_skew {
            return Err(AcceptError::ClockSkew {
                client: client.clone(),
                seconds: difference.as_secs(),
                is_ahead: time > now,
            });
        }
        Ok(time)
    }
}

/// Combines Kerberos's separate seconds and microseconds into one timestamp.
pub(crate) fn time(seconds: GeneralizedTime, microseconds: i32) -> Option<Timestamp> {
    let microseconds = u64::try_from(microseconds).ok()?;
    Some(seconds.to_unix_duration() + Duration::from_micros(microseconds))
}

fn parse_request(token: &[u8]) -> Result<ApReqBody, AcceptError> {
    if token.len() > MAX_TOKEN {
        return Err(AcceptError::Malformed("it's too long"));
    }
    let (kind, request) = unframe(token).map_err(|error| match error {
        FrameError::Malformed => AcceptError::Malformed("it isn't a Kerberos token"),
        FrameError::Spnego => AcceptError::Unsupported("SPNEGO"),
    })?;
    if kind != Kind::AP_REQ {
        return Err(AcceptError::Malformed("it isn't an AP-REQ"));
    }
    let request = ApReq::from_der(request);
    let ApReq { body: request } = request.map_err(|_| AcceptError::Malformed("AP-REQ"))?;
    if request.options.has(Flags::USE_SESSION_KEY) {
        return Err(AcceptError::Unsupported("user-to-user authentication"));
    }
    Ok(request)
}

fn parse_key(key: &TypedBytes) -> Result<Key, AcceptError> {
    if EncryptionType::from_number(key.kind).is_none() {
        return Err(AcceptError::WeakEncryption(encryption_type_name(key.kind)));
    }
    Key::from_message(key).ok_or(AcceptError::Malformed("key"))
}

fn ciphertext<'m>(message: &'m EncryptedData, key: &Key) -> Result<&'m [u8], AcceptError> {
    if message.etype != key.kind().number() {
        return Err(AcceptError::Malformed("authenticator"));
    }
    Ok(message.cipher.as_bytes())
}

/// Reads the flags of a GSS-API checksum. They follow 20 bytes of channel bindings, which are
/// ignored.
fn gss_flags(checksum: Option<&TypedBytes>) -> Result<u32, AcceptError> {
    let checksum = checksum.filter(|checksum| checksum.kind == GSS_CHECKSUM);
    let flags = checksum
        .and_then(|checksum| checksum.value.as_bytes().get(20..))
        .and_then(<[u8]>::first_chunk);
    let flags = flags.ok_or(AcceptError::Malformed("GSS-API checksum"))?;
    Ok(u32::from_le_bytes(*flags))
}

/// Builds the AP-REP token, if `is_mutual`, and the security context for further messages.
fn reply(
    authenticator: &AuthenticatorBody,
    session_key: &Key,
    is_mutual: bool,
    random: &mut Random,
) -> Result<(Option<Vec<u8>>, Context), AcceptError> {
    let key = match &authenticator.subkey {
        Some(subkey) => parse_key(subkey)?,
        None => session_key.clone(),
    };
    if !is_mutual {
        // Without an AP-REP, the server can't send its own sequence number, so it uses the
        // client's.
        let sequence_number = authenticator
            .seq_number
            .map_or(0, |UInt32(sequence_number)| sequence_number);
        let context = Context::new(Side::Acceptor, SigningKey::Initiator(key), sequence_number);
        return Ok((None, context));
    }
    let subkey = key.random_of_same_type(random);
    let sequence_number = random.number();
    let reply = encode_reply(authenticator, session_key, &subkey, sequence_number, random);
    let reply = reply.map_err(|_| AcceptError::Malformed("time of the client"))?;
    let context = Context::new(
        Side::Acceptor,
        SigningKey::Acceptor(subkey),
        sequence_number,
    );
    Ok((Some(reply), context))
}

fn encode_reply(
    authenticator: &AuthenticatorBody,
    session_key: &Key,
    subkey: &Key,
    sequence_number: u32,
    random: &mut Random,
) -> der::Result<Vec<u8>> {
    let body = EncApRepBody {
        ctime: authenticator.ctime,
        cusec: authenticator.cusec,
        subkey: Some(subkey.to_message()?),
        seq_number: Some(UInt32(sequence_number)),
    };
    let proof = EncApRepPart { body };
    let enc_part = session_key.encrypt(Usage::AP_REPLY, &proof.to_der()?, random)?;
    let body = ApRepBody {
        version: 5,
        kind: 15,
        enc_part,
    };
    let reply = ApRep { body };
    frame(Kind::AP_REP, &reply.to_der()?)
}

#[cfg(test)]
mod tests;
