//! The types that all SASL mechanisms share: the result of a step, and the errors.

use std::fmt;

use roo_kerberos::acceptor::AcceptError;
use roo_kerberos::context::UnwrapError;
use roo_kerberos::initiator::InitiateError;
use thiserror::Error;

/// The result of processing a token from the other side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this token and wait for the answer.
    Continue(Vec<u8>),
    /// Authentication has succeeded.
    Done {
        /// A final token to send, if any.
        token: Option<Vec<u8>>,
        /// The authenticated user. It never depends on a name that the client only claims.
        identity: String,
    },
}

/// Why an exchange failed. The messages are for the log on this side: the other side must not learn
/// whether a user exists.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SaslError {
    /// The server has no such user.
    #[error("unknown user {0:?}")]
    UnknownUser(String),
    /// The password is wrong.
    #[error("wrong password for user {0:?}")]
    WrongPassword(String),
    /// The server doesn't know the user's password, so it's an impostor.
    #[error("the server didn't prove that it knows the password")]
    UnprovenServer,
    /// A token doesn't follow the mechanism's rules.
    #[error("malformed token: {0}")]
    Malformed(&'static str),
    /// The mechanism can't be used with this configuration.
    #[error("{0} isn't configured")]
    Unavailable(Mechanism),
    /// The operating system returned no random numbers.
    #[error("cannot get random numbers")]
    NoRandomNumbers,
    /// A client's Kerberos ticket isn't valid.
    #[error(transparent)]
    Ticket(#[from] AcceptError),
    /// A server didn't accept a Kerberos ticket, or isn't the right one.
    #[error(transparent)]
    Kerberos(#[from] InitiateError),
    /// A message wasn't signed by the other side of a Kerberos login.
    #[error(transparent)]
    Signature(#[from] UnwrapError),
    /// The exchange has already succeeded or failed.
    #[error("the SASL exchange has already ended")]
    Over,
}

/// How a client proves its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// RFC 2831.
    DigestMd5,
    /// RFC 7677.
    ScramSha256,
    /// Kerberos, RFC 4752.
    Gssapi,
}

impl Mechanism {
    /// Detects the mechanism from the first byte of a client's first token.
    #[must_use]
    pub fn of_first_token(token: &[u8]) -> Option<Self> {
        match token {
            [] => Some(Self::DigestMd5),
            // The ASN.1 tag `[APPLICATION 0]`, with which a GSS-API token begins.
            [0x60, ..] => Some(Self::Gssapi),
            [b'n' | b'y' | b'p', ..] => Some(Self::ScramSha256),
            _ => None,
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DigestMd5 => "DIGEST-MD5",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::Gssapi => "GSSAPI",
        })
    }
}

/// A client's response to a challenge.
pub(crate) struct ClientResponse {
    pub(crate) token: Vec<u8>,
    /// The final token that the server must send to authenticate itself.
    pub(crate) expected: String,
}
