//! Session ids and passwords. Anyone who knows both can take over the session. Without a secret,
//! the password is computed from the id, as in Apache ZooKeeper, so the ids are random.
//!
//! ```text
//! id:  | server, 8 bits | kind, 2 bits | random, 54 bits |
//! ```
//!
//! The kind tells all servers, whatever their configuration, how to compute the password:
//!
//! | kind | password |
//! |---|---|
//! | 01 | like Apache ZooKeeper |
//! | 11 | based on the ensemble's secret |
//! | 00, 10 | like Apache ZooKeeper, whose sequential ids have these kinds |

use alloc::vec::Vec;
use core::fmt;

use ctutils::CtEq;
use hmac::{Hmac, KeyInit, Mac};
use roo_proto::connect::{PASSWORD_SIZE, session_password};
use roo_proto::ids::{ServerId, SessionId};
use sha2::Sha256;

const SERVER_SHIFT: u32 = 56;
const KIND_SHIFT: u32 = 54;
const KIND_MASK: u64 = 3 << KIND_SHIFT;
/// The kind of session whose password is computed from its id alone.
const KIND_PLAIN: u64 = 1 << KIND_SHIFT;
/// The kind of session whose password is derived from the ensemble's secret.
const KIND_SECRET: u64 = 3 << KIND_SHIFT;

/// Generates session ids, and computes and verifies their passwords.
#[derive(Clone)]
pub struct SessionKeys {
    /// This server's id, shifted into the top byte.
    server: u64,
    seed: [u8; 32],
    /// The number of ids generated so far.
    issued: u64,
    /// The secrets of the ensemble. Passwords for new sessions use the first one, but all are
    /// accepted.
    secrets: Vec<[u8; 32]>,
    /// The kind of new sessions.
    kind: u64,
    /// Whether a resumed session gets the password that Apache ZooKeeper would compute, so that it
    /// survives a rollback to Apache ZooKeeper.
    reverts: bool,
}

impl SessionKeys {
    /// Creates the keys for the sessions of the server with this id. The seed must be
    /// unpredictable, and different for each start of the server.
    #[must_use]
    pub const fn new(server: i64, seed: [u8; 32]) -> Self {
        Self {
            server: server.cast_unsigned() << SERVER_SHIFT,
            seed,
            issued: 0,
            secrets: Vec::new(),
            kind: KIND_PLAIN,
            reverts: false,
        }
    }

    /// Adds a secret of the ensemble, so that sessions with passwords based on it are accepted.
    /// `for_new` tells whether new sessions use the first secret.
    #[must_use]
    pub fn with_secret(mut self, secret: &[u8], for_new: bool) -> Self {
        self.secrets.push(hash(secret, &[b"roo session passwords"]));
        self.kind = if for_new { KIND_SECRET } else { KIND_PLAIN };
        self
    }

    /// Gives Apache's password to every session that is resumed.
    #[must_use]
    pub const fn reverting(mut self, reverts: bool) -> Self {
        self.reverts = reverts;
        self
    }

    /// Replaces the secrets; see [`Self::with_secret`].
    pub(crate) fn set_secrets(&mut self, secrets: &[Vec<u8>], for_new: bool) {
        let empty = Self {
            secrets: Vec::new(),
            kind: KIND_PLAIN,
            ..*self
        };
        *self = secrets
            .iter()
            .fold(empty, |keys, secret| keys.with_secret(secret, for_new));
    }

    /// Whether another server may accept a password that this one doesn't: this one has no secret yet,
    /// or the other one is [reverting](Self::reverting).
    pub(crate) fn may_be_valid_elsewhere(&self, session: SessionId, given: Option<&[u8]>) -> bool {
        session.0.cast_unsigned() & KIND_MASK == KIND_SECRET
            && (self.secrets.is_empty() || given == Some(&session_password(session)))
    }

    /// The id of a new session.
    // Compat: C-141 in differences.md: the id is unpredictable.
    pub(crate) fn next_id(&mut self) -> SessionId {
        self.issued += 1;
        let [a, b, c, d, e, f, g, h, ..] = hash(&self.seed, &[&self.issued.to_be_bytes()]);
        let random = u64::from_be_bytes([a, b, c, d, e, f, g, h]) & (KIND_PLAIN - 1);
        SessionId((self.server | self.kind | random).cast_signed())
    }

    /// The password of a session, or `None` if it's based on a secret that this server doesn't
    /// have.
    pub(crate) fn password(&self, session: SessionId) -> Option<[u8; PASSWORD_SIZE]> {
        self.passwords(session).next()
    }

    /// All passwords that are valid for a session. There is one for each secret if the password is
    /// based on one.
    fn passwords(&self, session: SessionId) -> impl Iterator<Item = [u8; PASSWORD_SIZE]> {
        let is_plain = session.0.cast_unsigned() & KIND_MASK != KIND_SECRET;
        let plain = (is_plain || self.reverts).then(|| session_password(session));
        let secrets = if is_plain { &[][..] } else { &self.secrets };
        let secret = secrets.iter().filter_map(move |secret| {
            let mac = hash(secret, &[&session.0.to_be_bytes()]);
            mac.first_chunk().copied()
        });
        plain.into_iter().chain(secret)
    }

    /// Whether this password is valid for the session. The comparison takes the same time for right
    /// and wrong passwords.
    pub(crate) fn is_valid_password(&self, session: SessionId, given: Option<&[u8]>) -> bool {
        let Some(given) = given else {
            return false;
        };
        let passwords = self.passwords(session);
        passwords.fold(false, |is_valid, password| {
            password.as_slice().ct_eq(given).to_bool() | is_valid
        })
    }
}

impl fmt::Debug for SessionKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionKeys")
            .field("issued", &self.issued)
            .field("secrets", &self.secrets.len())
            .finish_non_exhaustive()
    }
}

/// The part of a session's id that names its creator: the lowest byte of that server's id, with its
/// sign extended. Java: `LeaderSessionTracker.getServerIdFromSessionId`.
pub(crate) const fn creator(session: SessionId) -> ServerId {
    ServerId(session.0 >> SERVER_SHIFT)
}

fn hash(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    for part in parts {
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}
