//! SCRAM-SHA-256 (RFC 5802 and 7677), without channel binding. ZooKeeper's C client can use it
//! through Cyrus SASL.
//!
//! Names and passwords are used as they are, without SASLprep, which changes nothing in ASCII text.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use roo_kerberos::constant_time_eq;
use sha2::{Digest as _, Sha256};

use crate::Random;
use crate::mechanism::{ClientResponse, SaslError, Step};
use crate::users::{Credentials, Users};

/// The PBKDF2 iteration count. RFC 7677 requires at least this number.
const ITERATIONS: u32 = 4096;
/// Limits the work that a server can ask of a client.
const MAX_ITERATIONS: u32 = 1_000_000;
/// Maximum size of a client's first token, which the server keeps until the second.
const MAX_CLIENT_FIRST_BYTES: usize = 1024;
/// The GS2 header for no channel binding and no authorization id.
const GS2_HEADER: &str = "n,,";

type Hash = [u8; 32];

/// What a server derives from the passwords of all users.
pub(crate) struct Keys {
    pub(crate) secret: Random,
    /// Computed for all users at once: otherwise the time of an answer would show whether a user
    /// exists.
    users: OnceLock<BTreeMap<String, UserKeys>>,
}

#[derive(Clone, Copy)]
pub(crate) struct UserKeys {
    stored: Hash,
    server: Hash,
}

impl UserKeys {
    fn from_salted_password(salted: &Hash) -> Self {
        Self {
            stored: Sha256::digest(mac(salted, b"Client Key")).into(),
            server: mac(salted, b"Server Key"),
        }
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(..)")
    }
}

/// What a server remembers of a client's first token, and its answer.
#[derive(Debug)]
pub(crate) struct Challenge {
    user: String,
    /// The client's first token without the header.
    client_first: String,
    header: String,
    nonce: String,
    server_first: String,
}

impl Challenge {
    pub(crate) fn text(&self) -> &str {
        &self.server_first
    }
}

impl Keys {
    pub(crate) fn new(secret: Random) -> Self {
        Self {
            secret,
            users: OnceLock::new(),
        }
    }

    /// Derives a user's salt. Unknown users get one too, so that it doesn't reveal which users
    /// exist.
    fn salt(&self, user: &str) -> Hash {
        mac(&self.secret, user.as_bytes())
    }

    /// Computes the keys of all users if that hasn't been done yet.
    pub(crate) fn prepare(&self, users: &Users) -> &BTreeMap<String, UserKeys> {
        self.users.get_or_init(|| {
            let keys_of = |(name, password): (&str, &str)| {
                let salted = salt_password(password, &self.salt(name), ITERATIONS);
                (name.to_owned(), UserKeys::from_salted_password(&salted))
            };
            users.iter().map(keys_of).collect()
        })
    }

    /// Answers a client's first token.
    pub(crate) fn challenge(&self, random: &Random, token: &[u8]) -> Result<Challenge, SaslError> {
        if token.len() > MAX_CLIENT_FIRST_BYTES {
            return Err(SaslError::Malformed("it is too long"));
        }
        let token = text(token)?;
        let mut parts = token.splitn(3, ',');
        let (binding, authzid, client_first) = (parts.next(), parts.next(), parts.next());
        let client_first = client_first.ok_or(SaslError::Malformed("it has no name"))?;
        if !matches!(binding, Some("n" | "y")) {
            return Err(SaslError::Malformed("it requires channel binding"));
        }
        let authzid = authzid.unwrap_or_default();
        let mut fields = client_first.split(',');
        let user = unescape_name(field(fields.next(), "n=")?)?;
        if !authzid.is_empty() && unescape_name(field(Some(authzid), "a=")?)? != user {
            return Err(SaslError::Malformed("it asks to act as another user"));
        }
        let client_nonce = field(fields.next(), "r=")?;
        let nonce = format!("{client_nonce}{}", BASE64_STANDARD.encode(random));
        let salt = BASE64_STANDARD.encode(self.salt(&user));
        Ok(Challenge {
            header: format!("{},{authzid},", binding.unwrap_or_default()),
            server_first: format!("r={nonce},s={salt},i={ITERATIONS}"),
            client_first: client_first.to_owned(),
            user,
            nonce,
        })
    }

    /// Checks a client's answer to a challenge.
    pub(crate) fn verify(
        &self,
        users: &Users,
        challenge: &Challenge,
        token: &[u8],
    ) -> Result<Step, SaslError> {
        let token = text(token)?;
        let (signed, proof) = token
            .rsplit_once(",p=")
            .ok_or(SaslError::Malformed("it has no proof"))?;
        let mut fields = signed.split(',');
        let header = decode(field(fields.next(), "c=")?)?;
        if header != challenge.header.as_bytes() || field(fields.next(), "r=")? != challenge.nonce {
            return Err(SaslError::Malformed("it belongs to another exchange"));
        }
        let proof = decode(proof)?;
        let proof = Hash::try_from(proof.as_slice());
        let proof = proof.map_err(|_| SaslError::Malformed("the proof has the wrong length"))?;
        let user_keys = self.prepare(users).get(&challenge.user).copied();
        let keys = user_keys.unwrap_or(UserKeys {
            stored: self.secret,
            server: self.secret,
        });
        let message = format!(
            "{},{},{signed}",
            challenge.client_first, challenge.server_first
        );
        let client_key = xor(proof, mac(&keys.stored, message.as_bytes()));
        let is_valid = constant_time_eq(&Sha256::digest(client_key), &keys.stored);
        let user = challenge.user.clone();
        match (user_keys, is_valid) {
            (None, _) => Err(SaslError::UnknownUser(user)),
            (Some(_), false) => Err(SaslError::WrongPassword(user)),
            (Some(_), true) => Ok(Step::Done {
                token: Some(server_final(&keys, &message).into_bytes()),
                identity: user,
            }),
        }
    }
}

/// The client's first token.
pub(crate) fn client_first(credentials: &Credentials, random: &Random) -> String {
    format!("{GS2_HEADER}{}", bare_client_first(credentials, random))
}

fn bare_client_first(credentials: &Credentials, random: &Random) -> String {
    let user = credentials.user.replace('=', "=3D").replace(',', "=2C");
    format!("n={user},r={}", BASE64_STANDARD.encode(random))
}

/// Answers a server's challenge.
pub(crate) fn respond(
    credentials: &Credentials,
    random: &Random,
    token: &[u8],
) -> Result<ClientResponse, SaslError> {
    let server_first = text(token)?;
    let mut fields = server_first.split(',');
    let nonce = field(fields.next(), "r=")?;
    let salt = decode(field(fields.next(), "s=")?)?;
    let iterations: Option<u32> = field(fields.next(), "i=")?.parse().ok();
    let iterations = iterations.filter(|n| (ITERATIONS..=MAX_ITERATIONS).contains(n));
    let iterations = iterations.ok_or(SaslError::Malformed("iterations are out of range"))?;
    if !nonce.starts_with(&BASE64_STANDARD.encode(random)) {
        return Err(SaslError::Malformed("the nonce isn't the client's"));
    }
    let salted = salt_password(&credentials.password, &salt, iterations);
    let client_key = mac(&salted, b"Client Key");
    let keys = UserKeys::from_salted_password(&salted);
    let signed = format!("c={},r={nonce}", BASE64_STANDARD.encode(GS2_HEADER));
    let client_first = bare_client_first(credentials, random);
    let message = format!("{client_first},{server_first},{signed}");
    let proof = xor(client_key, mac(&keys.stored, message.as_bytes()));
    Ok(ClientResponse {
        token: format!("{signed},p={}", BASE64_STANDARD.encode(proof)).into_bytes(),
        expected: server_final(&keys, &message),
    })
}

fn server_final(keys: &UserKeys, message: &str) -> String {
    let signature = mac(&keys.server, message.as_bytes());
    format!("v={}", BASE64_STANDARD.encode(signature))
}

fn text(token: &[u8]) -> Result<&str, SaslError> {
    std::str::from_utf8(token).map_err(|_| SaslError::Malformed("it isn't UTF-8"))
}

fn decode(text: &str) -> Result<Vec<u8>, SaslError> {
    let bytes = BASE64_STANDARD.decode(text);
    bytes.map_err(|_| SaslError::Malformed("a value isn't Base64"))
}

fn field<'t>(field: Option<&'t str>, prefix: &str) -> Result<&'t str, SaslError> {
    let value = field.and_then(|field| field.strip_prefix(prefix));
    value.ok_or(SaslError::Malformed("a field is missing"))
}

/// Reads a name, in which commas and equals signs are escaped.
fn unescape_name(text: &str) -> Result<String, SaslError> {
    let mut parts = text.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (escaped, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            (None, None) => return Err(SaslError::Malformed("a name has a bad escape")),
        };
        name.push(escaped);
        name.push_str(rest);
    }
    Ok(name)
}

fn mac(key: &[u8], message: &[u8]) -> Hash {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.chain_update(message).finalize().into_bytes().into()
}

fn salt_password(password: &str, salt: &[u8], iterations: u32) -> Hash {
    pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password.as_bytes(), salt, iterations)
}

fn xor(mut a: Hash, b: Hash) -> Hash {
    a.iter_mut().zip(b).for_each(|(a, b)| *a ^= b);
    a
}

#[cfg(test)]
mod tests;
