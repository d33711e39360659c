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
//!
//! A standalone server also [switches](SessionKeys::switching) the sessions of the other kinds to a
//! secret password. A member can't, because the other members may not accept that.

use alloc::collections::BTreeSet;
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
    /// The sessions that began with Apache's password, and whose clients have received a secret one.
    /// `None` if such sessions keep Apache's.
    switched: Option<BTreeSet<SessionId>>,
    /// The additions to `switched` that the caller has yet to save.
    unsaved: Vec<SessionId>,
    /// A secret that anybody may know, and the only sessions that it opens.
    retired: Option<([u8; 32], BTreeSet<SessionId>)>,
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
            switched: None,
            unsaved: Vec::new(),
            retired: None,
        }
    }

    /// Adds a secret of the ensemble, so that sessions with passwords based on it are accepted.
    /// `for_new` tells whether new sessions use the first secret.
    #[must_use]
    pub fn with_secret(mut self, secret: &[u8], for_new: bool) -> Self {
        self.secrets.push(key_of(secret));
        self.kind = if for_new { KIND_SECRET } else { KIND_PLAIN };
        self
    }

    /// Gives Apache's password to every session that is resumed.
    #[must_use]
    pub const fn reverting(mut self, reverts: bool) -> Self {
        self.reverts = reverts;
        self
    }

    /// Gives a secret password to every session that is resumed, and stops accepting Apache's once
    /// the client has it. The clients of `switched` already do.
    #[must_use]
    pub fn switching(mut self, switched: BTreeSet<SessionId>) -> Self {
        self.switched = Some(switched);
        self
    }

    /// Notes that a client has received the reply to its handshake. Until then, it may have to
    /// repeat the handshake with its previous password.
    pub(crate) fn on_received(&mut self, session: SessionId) {
        if !is_secret_kind(session) && self.switched.as_mut().is_some_and(|it| it.insert(session)) {
            self.unsaved.push(session);
        }
    }

    /// The sessions that have switched since the last call. Pass them to [`Self::switching`] at the
    /// next start.
    pub fn take_switched(&mut self) -> Vec<SessionId> {
        core::mem::take(&mut self.unsaved)
    }

    /// Replaces the secrets; see [`Self::with_secret`].
    pub fn set_secrets(&mut self, secrets: &[Vec<u8>], for_new: bool) {
        self.secrets = secrets.iter().map(|secret| key_of(secret)).collect();
        let is_secret = for_new && !secrets.is_empty();
        self.kind = if is_secret { KIND_SECRET } else { KIND_PLAIN };
    }

    /// Accepts the passwords that are based on `secret` for these sessions only. They get another
    /// one when they are resumed.
    pub fn set_retired_secret(&mut self, secret: &[u8], sessions: BTreeSet<SessionId>) {
        self.retired = Some((key_of(secret), sessions));
    }

    /// Whether another server may accept a password that this one doesn't: this one has no secret yet,
    /// or the other one is [reverting](Self::reverting), or has issued it with the retired secret.
    pub(crate) fn may_be_valid_elsewhere(&self, session: SessionId, given: Option<&[u8]>) -> bool {
        let retired = self.retired.iter().map(|(key, _)| derive(key, session));
        let mut others = retired.chain([session_password(session)]);
        is_secret_kind(session) && (self.secrets.is_empty() || others.any(|it| given == Some(&it)))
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
    #[must_use]
    pub fn password(&self, session: SessionId) -> Option<[u8; PASSWORD_SIZE]> {
        self.passwords(session).next()
    }

    /// All passwords that are valid for a session, beginning with the one for its client.
    fn passwords(&self, session: SessionId) -> impl Iterator<Item = [u8; PASSWORD_SIZE]> {
        let is_plain = !is_secret_kind(session);
        let (keeps_plain, may_have_plain) = match &self.switched {
            Some(switched) if is_plain => (false, !switched.contains(&session)),
            _ => (is_plain || self.reverts, false),
        };
        let plain = |is_valid: bool| is_valid.then(|| session_password(session));
        let retired = self
            .retired
            .iter()
            .filter(move |(_, it)| !is_plain && it.contains(&session));
        let keys = self.secrets.iter().chain(retired.map(|(key, _)| key));
        let secret = keys.map(move |key| derive(key, session));
        plain(keeps_plain)
            .into_iter()
            .chain(secret)
            .chain(plain(may_have_plain))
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

const fn is_secret_kind(session: SessionId) -> bool {
    session.0.cast_unsigned() & KIND_MASK == KIND_SECRET
}

fn key_of(secret: &[u8]) -> [u8; 32] {
    hash(secret, &[b"roo session passwords"])
}

fn derive(key: &[u8; 32], session: SessionId) -> [u8; PASSWORD_SIZE] {
    let mac = hash(key, &[&session.0.to_be_bytes()]);
    core::array::from_fn(|at| mac[at])
}

fn hash(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    for part in parts {
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}
