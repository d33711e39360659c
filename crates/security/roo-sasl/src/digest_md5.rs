//! DIGEST-MD5 (RFC 2831) with `qop=auth`: the connection itself isn't protected, so it needs TLS.
//!
//! MD5 is broken, and the RFC is obsolete, but every ZooKeeper client has this mechanism. Like
//! Apache ZooKeeper, the server doesn't support "subsequent authentication" (`nc=00000002`).

mod directives;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest as _, Md5};
use roo_kerberos::constant_time_eq;

use crate::mechanism::{ClientResponse, SaslError, Step};
use crate::users::{Credentials, Users};
use crate::{Random, Service};
use directives::{Directives, quoted};

const NONCE_COUNT: &str = "00000001";
/// A dummy password for unknown users, so that timing doesn't reveal which users exist.
const DUMMY_PASSWORD: &str = "no password";

/// Random bytes as text.
pub(crate) fn nonce(random: &Random) -> String {
    BASE64_STANDARD.encode(random)
}

/// The server's first token, as Java writes it.
pub(crate) fn challenge(service: Service, nonce: &str) -> String {
    let realm = service.realm;
    format!("realm=\"{realm}\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess")
}

/// Everything that both sides hash.
struct DigestInput<'a> {
    user: &'a str,
    password: &'a str,
    /// In bytes, because its encoding depends on the client.
    realm: &'a [u8],
    nonce: &'a [u8],
    cnonce: &'a [u8],
    /// The user as whom the client wants to act.
    authzid: Option<&'a [u8]>,
    uri: &'a [u8],
}

/// The values that prove that each side knows the password, in hexadecimal digits.
struct Digests {
    client: String,
    server: String,
}

impl DigestInput<'_> {
    fn digests(&self) -> Digests {
        let (user, password) = (encode_for_hash(self.user), encode_for_hash(self.password));
        let secret = Md5::digest(join_with_colons(&[&user, self.realm, &password]));
        let mut session = vec![secret.as_slice(), self.nonce, self.cnonce];
        session.extend(self.authzid);
        let session = hex::encode(Md5::digest(join_with_colons(&session)));
        let value = |method: &[u8]| {
            let request = hex::encode(Md5::digest(join_with_colons(&[method, self.uri])));
            let parts = [
                session.as_bytes(),
                self.nonce,
                NONCE_COUNT.as_bytes(),
                self.cnonce,
                b"auth",
                request.as_bytes(),
            ];
            hex::encode(Md5::digest(join_with_colons(&parts)))
        };
        Digests {
            client: value(b"AUTHENTICATE"),
            server: value(b""),
        }
    }
}

/// Checks a client's answer to the challenge with this nonce.
pub(crate) fn verify(
    service: Service,
    users: &Users,
    nonce: &str,
    token: &[u8],
) -> Result<Step, SaslError> {
    let received = Directives::parse(token)?;
    let is_utf8 = match received.get("charset")? {
        None => false,
        Some(charset) => {
            charset.eq_ignore_ascii_case(b"utf-8") || malformed("charset isn't utf-8")?
        }
    };
    let user = decode(received.require("username")?, is_utf8)?;
    let realm = received.require("realm")?;
    let uri = received.require("digest-uri")?;
    let expected = format!("{}/{}", service.protocol, service.realm);
    let conditions = [
        (realm == service.realm.as_bytes(), "unknown realm"),
        (
            uri.eq_ignore_ascii_case(expected.as_bytes()),
            "digest-uri names another service",
        ),
        (
            received.require("nonce")? == nonce.as_bytes(),
            "nonce isn't the server's",
        ),
        (
            received.require("nc")? == NONCE_COUNT.as_bytes(),
            "nc isn't 00000001",
        ),
        (
            received.get("qop")?.is_none_or(|qop| qop == b"auth"),
            "qop isn't auth",
        ),
    ];
    if let Some((_, problem)) = conditions.iter().find(|(holds, _)| !holds) {
        return Err(SaslError::Malformed(problem));
    }
    let password = users.password(&user);
    let values = DigestInput {
        user: &user,
        password: password.unwrap_or(DUMMY_PASSWORD),
        realm,
        nonce: nonce.as_bytes(),
        cnonce: received.require("cnonce")?,
        authzid: received.get("authzid")?.filter(|name| !name.is_empty()),
        uri,
    }
    .digests();
    let is_valid = constant_time_eq(values.client.as_bytes(), received.require("response")?);
    match (password, is_valid) {
        (None, _) => Err(SaslError::UnknownUser(user)),
        (Some(_), false) => Err(SaslError::WrongPassword(user)),
        (Some(_), true) => Ok(Step::Done {
            token: Some(format!("rspauth={}", values.server).into_bytes()),
            identity: user,
        }),
    }
}

/// Answers a server's challenge.
pub(crate) fn respond(
    service: Service,
    credentials: &Credentials,
    cnonce: &str,
    challenge: &[u8],
) -> Result<ClientResponse, SaslError> {
    let received = Directives::parse(challenge)?;
    if received.require("algorithm")? != b"md5-sess" {
        return malformed("algorithm isn't md5-sess");
    }
    let offers_auth = |qop: &[u8]| {
        let mut offers = qop.split(|byte| *byte == b',');
        offers.any(|offer| offer.trim_ascii() == b"auth")
    };
    if !received.get("qop")?.is_none_or(offers_auth) {
        return malformed("the server doesn't offer qop=auth");
    }
    // Without the `charset` directive, the server expects ISO 8859-1 and not UTF-8.
    if received.get("charset")?.is_none() && !credentials.user.is_ascii() {
        return malformed("the server doesn't support UTF-8");
    }
    let (nonce, realm) = (
        received.require("nonce")?,
        received.first("realm").unwrap_or(b""),
    );
    let uri = format!("{}/{}", service.protocol, service.realm);
    let values = DigestInput {
        user: &credentials.user,
        password: &credentials.password,
        realm,
        nonce,
        cnonce: cnonce.as_bytes(),
        authzid: None,
        uri: uri.as_bytes(),
    }
    .digests();
    let mut token = Vec::new();
    if received.get("charset")?.is_some() {
        token.extend(b"charset=utf-8,");
    }
    token.extend(b"username=");
    token.extend(quoted(credentials.user.as_bytes()));
    token.extend(b",realm=");
    token.extend(quoted(realm));
    token.extend(b",nonce=");
    token.extend(quoted(nonce));
    let rest = format!(
        ",nc={NONCE_COUNT},cnonce=\"{cnonce}\",digest-uri=\"{uri}\",maxbuf=65536,response={},qop=auth",
        values.client
    );
    token.extend(rest.into_bytes());
    Ok(ClientResponse {
        token,
        expected: format!("rspauth={}", values.server),
    })
}

fn malformed<T>(problem: &'static str) -> Result<T, SaslError> {
    Err(SaslError::Malformed(problem))
}

/// Reads a name. Clients that don't name a character set use ISO 8859-1.
fn decode(name: &[u8], is_utf8: bool) -> Result<String, SaslError> {
    if !is_utf8 {
        return Ok(name.iter().map(|byte| char::from(*byte)).collect());
    }
    let name = std::str::from_utf8(name).map_err(|_| SaslError::Malformed("a name isn't UTF-8"))?;
    Ok(name.to_owned())
}

/// Encodes a name or password for hashing: in ISO 8859-1 if possible, otherwise in UTF-8.
fn encode_for_hash(text: &str) -> Vec<u8> {
    let bytes = text.chars().map(|c| u8::try_from(u32::from(c)));
    let bytes: Result<Vec<u8>, _> = bytes.collect();
    bytes.unwrap_or_else(|_| text.as_bytes().to_vec())
}

fn join_with_colons(parts: &[&[u8]]) -> Vec<u8> {
    parts.join(&b':')
}

#[cfg(test)]
mod tests;
