//! How a host joins an ensemble of `roo init`. It connects to a member's join port, with TLS that only
//! trusts the host keys in the [`Token`]. `POST /join` then exchanges a [`JoinRequest`] for a [`Grant`].
//!
//! Before it responds, the member counts the use in [`Tokens`], and records the host in the [`Registry`].

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use roo_proto::ids::Zxid;
use roo_proto::path;
use roo_state::state::State;
use roo_tls::pki::HostKey;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::hash;
use crate::registry::nodes::{Nodes, TOKENS};
use crate::registry::signature::Signed;
use crate::registry::{Host, Registry, Signature};

/// The most tokens that can be valid at once.
const MAX_TOKENS: usize = 1000;

/// Every restore and every forced recovery skips at least this many epochs.
pub const RESTORE_EPOCHS: u32 = 1000;

/// The highest id that fits into session ids.
const MAX_SERVER_ID: i64 = 254;

/// A join token: `roo.ID.SECRET.KEY.KEY...@HOST:PORT,...`.
#[derive(Clone)]
pub struct Token {
    /// The number for `roo token revoke`.
    pub id: u32,
    pub secret: String,
    /// The ids of the members' keys.
    pub keys: Vec<String>,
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
            self.keys.join("."),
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
        let ["roo", id, secret, keys] = Vec::from_iter(head.splitn(4, '.'))[..] else {
            return Err(INVALID);
        };
        Ok(Self {
            id: id.parse().map_err(|_| INVALID)?,
            secret: secret.into(),
            keys: keys.split('.').map(str::to_owned).collect(),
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
    /// The host's key, in PEM. A repeated request with the same key doesn't count again.
    pub public_key: String,
    /// The others reach the host by the first name. It listens there while it waits for the response.
    pub names: Vec<String>,
    pub peer_port: u16,
    pub join_port: u16,
    /// The id of the member that already runs on the host.
    pub adopt: Option<i64>,
    /// The id of the member that it replaces.
    pub replace: Option<i64>,
}

impl JoinRequest {
    /// The registry's record of this host as server `id`. It still lacks the endorsement: the
    /// signature on the host's public key by the member that lets it join.
    #[must_use]
    pub fn host(&self, id: i64) -> Host {
        Host {
            id,
            names: self.names.clone(),
            join_port: self.join_port,
            member_in: self.adopt.map(|_| 0),
            ..Host::default()
        }
    }
}

/// What a new member needs.
#[derive(Default, Deserialize, Serialize)]
pub struct Grant {
    /// Its server id.
    pub id: i64,
    pub registry: Registry,
    /// The private keys of the trusted CAs, in PEM.
    pub ca_keys: Vec<String>,
    /// The shared secret between servers. An adopted ensemble may have none.
    pub secret: Option<String>,
    /// The other members' `server.N` values, by their ids.
    pub members: BTreeMap<i64, String>,
    pub settings: SharedSettings,
}

/// A member's settings, without those that belong to its host.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct SharedSettings {
    /// The member's `pki.dir`, which the new host replaces by its own in all values.
    pub dir: String,
    pub values: BTreeMap<String, String>,
    /// The revocation lists that the values name, by their paths.
    pub crls: BTreeMap<String, Vec<u8>>,
}

impl SharedSettings {
    /// Reads the current revocation lists.
    #[must_use]
    pub fn with_crls(mut self) -> Self {
        let paths = self
            .values
            .get("ssl.crl.files")
            .into_iter()
            .flat_map(|it| it.split(','))
            .map(str::trim);
        self.crls = paths
            .filter_map(|path| Some((path.to_owned(), std::fs::read(path).ok()?)))
            .collect();
        self
    }
}

/// Hides the values, which may be passwords.
impl fmt::Debug for SharedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

/// The tokens of an ensemble.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Tokens {
    /// By their ids.
    pub tokens: BTreeMap<u32, TokenEntry>,
    last_token: u32,
    last_server: i64,
}

/// What the ensemble knows about a token.
#[derive(Debug, Deserialize, Serialize)]
pub struct TokenEntry {
    /// The hash of the secret.
    secret_hash: String,
    /// The hash of the [`Registry::token_key`] at its creation.
    key_hash: String,
    /// In ms since 1970.
    pub expires_at: i64,
    /// How many hosts may join with it.
    pub uses: usize,
    /// The ids that it has granted, by the hash of the host's key.
    pub granted: BTreeMap<String, i64>,
    signature: Signature,
}

impl Signed for TokenEntry {
    fn signed_content(&self, id: &str) -> Value {
        json!([
            "token",
            id,
            self.secret_hash,
            self.key_hash,
            self.expires_at,
            self.uses
        ])
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }
}

impl TokenEntry {
    /// Whether a host has created the token, and nobody who may have seen it was revoked since.
    fn is_current(&self, id: u32, registry: &Registry) -> bool {
        let signer = || self.signer(&id.to_string(), registry);
        self.key_hash == hash(&registry.token_key())
            && signer().is_some_and(|it| it.revoked_in.is_none())
    }
}

impl Tokens {
    /// Reads the tokens, and returns them with all their nodes. Those from before a restore are left
    /// out, because it may have undone their revocation or their use.
    #[must_use]
    pub fn read(state: &State) -> (Self, Nodes) {
        let (tree, stored) = (&state.tree, Nodes::read(&state.tree, TOKENS));
        let mut current = stored.clone();
        current.entries.retain(|name, _| {
            tree.find(&path::join(TOKENS, name)).is_some_and(|node| {
                let created = Zxid(tree.stat(node).czxid).epoch();
                state.last_zxid().epoch().saturating_sub(created) < RESTORE_EPOCHS
            })
        });
        (current.parse().unwrap_or_default(), stored)
    }

    /// Forgets the tokens that are no longer valid at `now`, in ms since 1970.
    pub fn prune(&mut self, registry: &Registry, now: i64) {
        self.tokens
            .retain(|id, it| it.expires_at > now && it.is_current(*id, registry));
    }

    /// Adds a token with the [`hash`] of its secret, and returns its id.
    ///
    /// # Errors
    /// If there are too many, or signing fails.
    pub fn add(
        &mut self,
        registry: &Registry,
        secret_hash: &str,
        uses: usize,
        expires_at: i64,
        signer: &HostKey,
    ) -> Result<u32, String> {
        if secret_hash.len() != hash("").len() {
            return Err("the hash of the token's secret is malformed".into());
        }
        if self.tokens.len() >= MAX_TOKENS {
            return Err(format!(
                "there are {MAX_TOKENS} valid tokens; revoke some with `roo token revoke`"
            ));
        }
        let id = self.last_token.wrapping_add(1);
        let mut entry = TokenEntry {
            secret_hash: secret_hash.into(),
            key_hash: hash(&registry.token_key()),
            expires_at,
            uses,
            granted: BTreeMap::new(),
            signature: Signature::default(),
        };
        entry.signature = entry
            .sign(&id.to_string(), signer)
            .map_err(|it| it.to_string())?;
        self.tokens.insert(id, entry);
        self.last_token = id;
        Ok(id)
    }

    /// Counts a use of a token, and returns the host's id. Ids aren't reused until all have been, so a
    /// replaced host that returns isn't mistaken for its successor.
    ///
    /// # Errors
    /// With the reason why the token isn't valid at `now`, in ms since 1970.
    pub fn redeem(
        &mut self,
        registry: &Registry,
        request: &JoinRequest,
        members: &[i64],
        now: i64,
    ) -> Result<i64, &'static str> {
        let entry = self.tokens.get_mut(&request.token).filter(|it| {
            it.secret_hash == hash(&request.secret) && it.is_current(request.token, registry)
        });
        let entry = entry.ok_or("the token is wrong, revoked or expired, or since its creation, a host or an operator was removed or the ensemble was restored")?;
        if entry.expires_at <= now {
            return Err("the token has expired");
        }
        let (key, is_used_up) = (hash(&request.public_key), entry.granted.len() >= entry.uses);
        if is_used_up && !entry.granted.contains_key(&key) {
            return Err("the token has no uses left");
        }
        let earlier =
            roo_tls::pki::key_id(&request.public_key).and_then(|it| registry.hosts.get(&it));
        let id = if let Some(id) = request.adopt.or(earlier.map(|it| it.id)) {
            id
        } else {
            let known = registry.trusted_hosts().map(|(_, it)| it.id);
            let taken = Vec::from_iter(known.chain(members.iter().copied()));
            let last = registry
                .hosts
                .values()
                .map(|it| it.id)
                .max()
                .unwrap_or(1)
                .max(self.last_server);
            let mut ids =
                (last.clamp(1, MAX_SERVER_ID) + 1..=MAX_SERVER_ID).chain(1..=MAX_SERVER_ID);
            self.last_server = ids
                .find(|id| !taken.contains(id))
                .ok_or("no server id is free")?;
            self.last_server
        };
        if request.adopt.is_none() && members.contains(&id) {
            return Err("a member already has this host's key");
        }
        entry.granted.insert(key, id);
        Ok(id)
    }
}
