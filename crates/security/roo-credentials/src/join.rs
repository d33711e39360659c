//! How a host joins an ensemble of `roo init`. It talks to a member's join port:
//!
//! 1. `GET /ca`, without TLS, returns the CA's certificate, which must have the hash in the [`Token`].
//! 2. `POST /join`, with TLS that trusts only this CA, exchanges a [`JoinRequest`] for a [`Grant`].
//!
//! The member counts the use in the replicated [`Registry`] before it responds.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The node with the [`Registry`] as JSON. Only superusers can create or delete its parent's children.
pub const REGISTRY_PATH: &str = "/zookeeper/config/join";
/// The highest id that fits into session ids.
const MAX_SERVER_ID: i64 = 254;

/// The SHA-256 of a CA's PEM file, or of a token's secret.
#[must_use]
pub fn hash(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

/// A join token: `roo.ID.SECRET.CA_HASH@HOST:PORT,...`.
#[derive(Clone)]
pub struct Token {
    /// The number for `roo token revoke`.
    pub id: u32,
    pub secret: String,
    /// See [`hash`].
    pub ca_hash: String,
    /// The members' join ports.
    pub servers: Vec<String>,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "roo.{}.{}.{}@{}",
            self.id,
            self.secret,
            self.ca_hash,
            self.servers.join(",")
        )
    }
}

impl FromStr for Token {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const INVALID: &str =
            "the join token is incomplete or malformed; `roo token create` on a member prints one";
        let (head, servers) = text.trim().split_once('@').ok_or(INVALID)?;
        let ["roo", id, secret, ca_hash] = Vec::from_iter(head.split('.'))[..] else {
            return Err(INVALID);
        };
        Ok(Self {
            id: id.parse().map_err(|_| INVALID)?,
            secret: secret.into(),
            ca_hash: ca_hash.into(),
            servers: servers.split(',').map(str::to_owned).collect(),
        })
    }
}

/// A host's request to join.
#[derive(Deserialize, Serialize)]
pub struct JoinRequest {
    /// [`Token::id`].
    pub token: u32,
    pub secret: String,
    /// Random, and the same when a host repeats its request, which then doesn't count again.
    pub nonce: String,
    /// Where the others reach the host. It listens there while it waits for the response.
    pub host: String,
    pub peer_port: u16,
    /// The id of the member that it replaces.
    pub replace: Option<i64>,
}

/// What a new member needs.
#[derive(Deserialize, Serialize)]
pub struct Grant {
    /// Its server id.
    pub id: i64,
    /// The CA's certificate and key, in PEM.
    pub ca: String,
    pub ca_key: String,
    /// The shared secret between servers.
    pub secret: String,
    /// The other members' `server.N` values, by their ids.
    pub members: BTreeMap<i64, String>,
    /// The responding member's port without TLS.
    pub plain_port: Option<u16>,
}

/// The tokens of an ensemble.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Registry {
    /// By their ids.
    pub tokens: BTreeMap<u32, TokenEntry>,
    last_token: u32,
    last_server: i64,
}

/// What the ensemble knows about a token.
#[derive(Debug, Deserialize, Serialize)]
pub struct TokenEntry {
    secret_hash: String,
    /// In ms since 1970.
    pub expires_at: i64,
    /// How many hosts may join with it.
    pub uses: usize,
    /// The ids that it has granted, by the hash of the host's nonce.
    pub granted: BTreeMap<String, i64>,
}

impl Registry {
    /// Adds a token and returns its id. Forgets the expired ones. Times are in ms since 1970.
    pub fn add(&mut self, secret: &str, uses: usize, now: i64, expires_at: i64) -> u32 {
        self.tokens.retain(|_, it| it.expires_at > now);
        self.last_token = self.last_token.wrapping_add(1);
        self.tokens.insert(
            self.last_token,
            TokenEntry {
                secret_hash: hash(secret),
                expires_at,
                uses,
                granted: BTreeMap::new(),
            },
        );
        self.last_token
    }

    /// Counts a use of a token, and returns the host's id. Ids aren't reused until all have been, so a
    /// replaced host that returns isn't mistaken for its successor.
    ///
    /// # Errors
    /// With the reason why the token isn't valid at `now`, in ms since 1970.
    pub fn redeem(
        &mut self,
        request: &JoinRequest,
        members: &[i64],
        now: i64,
    ) -> Result<i64, &'static str> {
        let entry = self
            .tokens
            .get_mut(&request.token)
            .filter(|it| it.secret_hash == hash(&request.secret));
        let entry = entry.ok_or("the token is wrong, revoked or expired")?;
        if entry.expires_at <= now {
            return Err("the token has expired");
        }
        let earlier = entry.granted.get(&hash(&request.nonce));
        if let Some(id) = earlier.filter(|id| !members.contains(id)) {
            return Ok(*id);
        }
        if earlier.is_some() || entry.granted.len() >= entry.uses {
            return Err("the token has no uses left");
        }
        // `roo init` has taken the first id.
        let mut ids =
            (self.last_server.clamp(1, MAX_SERVER_ID) + 1..=MAX_SERVER_ID).chain(1..=MAX_SERVER_ID);
        self.last_server = ids
            .find(|id| !members.contains(id))
            .ok_or("no server id is free")?;
        entry.granted.insert(hash(&request.nonce), self.last_server);
        Ok(self.last_server)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_admits_its_number_of_hosts_until_it_expires() {
        let mut registry = Registry::default();
        let token = registry.add("right", 2, 0, 100);
        let mut redeem = |secret: &str, nonce: &str, members: &[i64], now| {
            let request = JoinRequest {
                token,
                secret: secret.into(),
                nonce: nonce.into(),
                host: "h".into(),
                peer_port: 1,
                replace: None,
            };
            registry.redeem(&request, members, now).ok()
        };
        assert_eq!(redeem("wrong", "a", &[1], 0), None);
        assert_eq!(
            ["a", "a", "b", "c", "a"].map(|it| redeem("right", it, &[1], 99)),
            [Some(2), Some(2), Some(3), None, Some(2)]
        );
        assert_eq!(redeem("right", "a", &[1, 2], 99), None);
        assert_eq!(redeem("right", "b", &[1], 100), None);
    }
}
