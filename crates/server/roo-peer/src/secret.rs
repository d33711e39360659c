//! The secret that the servers of an ensemble share, and which servers must prove that they know
//! it.
//!
//! Both sides of a new stream prove the secret without sending it. Each side sends a nonce, then a
//! MAC over both nonces, both ids, the purpose of the stream, and its own side. So a proof can't be
//! reused for another stream or server, or reflected back.
//!
//! The secret can be introduced one server at a time. A server that has proved it once must always
//! prove it. Once all members have proved it, it's required of every server. Authenticated servers
//! also tell each other which members have proved it. ADR 0026 has the reasons.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use hmac::{Hmac, KeyInit as _, Mac as _};
use parking_lot::Mutex;
use roo_credentials::peer_secret::{MAX_KEYS, Secret};
use roo_proto::ids::ServerId;
use sha2::Sha256;
use tokio::sync::Notify;

use crate::stream::Purpose;
use crate::tls::Binding;

const LABEL: &[u8] = b"RooKeeper peer 1";

/// A random number that is used only once.
pub(crate) type Nonce = [u8; 32];

/// Random bytes.
pub(crate) fn nonce() -> std::io::Result<Nonce> {
    let mut nonce = Nonce::default();
    getrandom::fill(&mut nonce).map_err(std::io::Error::other)?;
    Ok(nonce)
}

/// The side that proves the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Dialler,
    Acceptor,
}

/// The data covered by the proofs of a stream, which both sides know.
#[derive(Clone, Debug)]
pub(crate) struct Exchange {
    pub(crate) dialler: ServerId,
    pub(crate) acceptor: ServerId,
    pub(crate) purpose: Purpose,
    pub(crate) dialler_nonce: Nonce,
    pub(crate) acceptor_nonce: Nonce,
    /// The TLS channel binding, which makes a proof valid for one connection only. `None` without
    /// TLS.
    pub(crate) binding: Option<Binding>,
}

impl Exchange {
    fn compute_mac(&self, key: &[u8], side: Side) -> Option<Hmac<Sha256>> {
        let mut mac = Hmac::<Sha256>::new_from_slice(key).ok()?;
        let side = match side {
            Side::Dialler => 1,
            Side::Acceptor => 2,
        };
        let purpose = match self.purpose {
            Purpose::Election => 1,
            Purpose::Follow => 2,
            Purpose::Heartbeats => 4,
            Purpose::Query => 3,
        };
        // This is unambiguous: the label is constant, all other parts have a fixed length, and only
        // the last one is optional.
        mac.update(LABEL);
        mac.update(&[side, purpose]);
        mac.update(&self.dialler.0.to_be_bytes());
        mac.update(&self.acceptor.0.to_be_bytes());
        mac.update(&self.dialler_nonce);
        mac.update(&self.acceptor_nonce);
        if let Some(binding) = &self.binding {
            mac.update(binding);
        }
        Some(mac)
    }

    /// Returns a proof for each secret in the file.
    pub(crate) fn prove(&self, side: Side, secret: &Secret) -> Vec<Vec<u8>> {
        let macs = secret.keys().filter_map(|key| self.compute_mac(key, side));
        macs.map(|mac| mac.finalize().into_bytes().to_vec())
            .collect()
    }

    /// Returns the secrets that the other side has proved too; `None` if there are none.
    pub(crate) fn matching_keys(
        &self,
        side: Side,
        secret: &Secret,
        proof: &[Vec<u8>],
    ) -> Option<Secret> {
        secret.filter(|key| {
            proof.iter().take(MAX_KEYS).any(|proof| {
                let mac = self.compute_mac(key, side);
                // Compares in constant time.
                mac.is_some_and(|mac| mac.verify_slice(proof).is_ok())
            })
        })
    }
}

// Compat: C-121 in differences.md: (Apache ZooKeeper has no shared secret)
/// The servers that have proved the secret so far. This is stored on disk; otherwise, after a
/// restart, anyone could pretend to be one of them without the secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProvenServers {
    /// Whether all members have proved the secret, so that it's required of every server.
    pub all: bool,
    /// The servers that have proved the secret, and are no longer accepted without it.
    pub servers: BTreeSet<ServerId>,
}

impl ProvenServers {
    /// Parses the text of a file. Only an intact list of servers admits others without the secret.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let ids = text.lines().filter_map(|id| id.parse().ok().map(ServerId));
        let mut proven = Self {
            all: false,
            servers: ids.collect(),
        };
        proven.all = proven.to_text() != text;
        proven
    }

    /// Formats the state for the `roo.proven` file, which ends with a checksum.
    #[must_use]
    pub fn to_text(&self) -> String {
        let all = self.all.then(|| "all\n".to_owned());
        let servers = self.servers.iter().map(|id| format!("{}\n", id.0));
        let lines: String = all.into_iter().chain(servers).collect();
        format!("{lines}crc32 {:08x}\n", crc32fast::hash(lines.as_bytes()))
    }
}

/// Writes a [`ProvenServers`] to disk.
pub type PersistProven = Arc<dyn Fn(&ProvenServers) + Send + Sync>;

/// Configuration of a server that has a secret.
#[derive(Clone)]
pub struct SecretConfig {
    pub secret: Secret,
    /// The servers that had proved the secret before this start, as read from disk.
    pub proven: ProvenServers,
    /// Called after each change, on a thread that may block.
    pub persist: PersistProven,
}

impl fmt::Debug for SecretConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretConfig")
            .field("proven", &self.proven)
            .finish_non_exhaustive()
    }
}

/// Tracks which servers have proved the secret; see the module's documentation.
pub(crate) struct SecretPolicy {
    pub(crate) secret: Secret,
    proven: Arc<Mutex<ProvenServers>>,
    /// Members that this server has only learned about from other servers' votes.
    unconfirmed_members: Mutex<BTreeSet<ServerId>>,
    /// Has its own lock, held while the state is written, so that a slow disk delays no handshake.
    persist: Arc<Mutex<PersistProven>>,
    /// The servers without the secret for which a warning has been logged.
    warned_about: Mutex<BTreeSet<ServerId>>,
    /// Notified when more servers may have to prove the secret.
    pub(crate) changed: Notify,
}

impl SecretPolicy {
    pub(crate) fn new(config: &SecretConfig) -> Self {
        Self {
            secret: config.secret.clone(),
            proven: Arc::new(Mutex::new(config.proven.clone())),
            unconfirmed_members: Mutex::default(),
            persist: Arc::new(Mutex::new(Arc::clone(&config.persist))),
            warned_about: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Whether a server must prove the secret.
    pub(crate) fn requires_proof(&self, peer: ServerId, is_member: bool) -> bool {
        let is_confirmed_member = is_member && !self.unconfirmed_members.lock().contains(&peer);
        let proven = self.proven.lock();
        !is_confirmed_member || proven.all || proven.servers.contains(&peer)
    }

    /// Sets the members that this server has only learned about from votes. An attacker who
    /// impersonates a server without the secret could forge such a vote, so these members must
    /// always prove the secret, like non-members.
    pub(crate) fn set_unconfirmed_members(&self, unconfirmed_members: BTreeSet<ServerId>) {
        *self.unconfirmed_members.lock() = unconfirmed_members;
    }

    /// Those of `members` that are known to have the secret.
    pub(crate) fn proven_among(&self, members: impl Iterator<Item = ServerId>) -> Vec<ServerId> {
        let proven = self.proven.lock();
        members.filter(|id| proven.servers.contains(id)).collect()
    }

    /// Records the outcome of a handshake. `reported` lists the servers that have the secret
    /// according to `peer`, and is `None` if `peer` itself hasn't proved it. `others` are all
    /// members except this server.
    pub(crate) fn record(
        &self,
        peer: ServerId,
        reported: Option<&[ServerId]>,
        others: impl Iterator<Item = ServerId>,
    ) {
        match reported {
            Some(reported) => self.record_proof(peer, reported, others),
            None => self.warn_unproven(peer),
        }
    }

    /// Records that `peer` has proved the secret, and that according to `peer` the `reported`
    /// servers have too. `others` are all members except this server.
    fn record_proof(
        &self,
        peer: ServerId,
        reported: &[ServerId],
        others: impl Iterator<Item = ServerId>,
    ) {
        self.warned_about.lock().remove(&peer);
        let others: Vec<ServerId> = others.collect();
        {
            let mut proven = self.proven.lock();
            let mut is_new = false;
            for id in others
                .iter()
                .filter(|id| reported.contains(id))
                .chain([&peer])
            {
                is_new |= proven.servers.len() < MAX_PROVEN && proven.servers.insert(*id);
            }
            let all = proven.all || others.iter().all(|id| proven.servers.contains(id));
            if !is_new && all == proven.all {
                return;
            }
            if all && !proven.all {
                tracing::info!(
                    "all servers of the ensemble have authenticated with the shared secret: from \
                     now on no server is accepted without it"
                );
            }
            proven.all = all;
        }
        self.changed.notify_waiters();
        let (proven, persist) = (Arc::clone(&self.proven), Arc::clone(&self.persist));
        tokio::task::spawn_blocking(move || {
            let persist = persist.lock();
            // Each task writes the latest state, so their order doesn't matter.
            let latest = proven.lock().clone();
            persist(&latest);
        });
    }

    /// Reports, once, a member that hasn't proved the secret and doesn't have to yet.
    fn warn_unproven(&self, peer: ServerId) {
        if self.warned_about.lock().insert(peer) {
            tracing::warn!(
                "server {} has no shared secret yet, so anyone who reaches the peer port can \
                 pretend to be that server: copy roo.secret next to its myid file and restart it",
                peer.0
            );
        }
    }
}

/// Limit: the number of servers to remember individually.
const MAX_PROVEN: usize = 4096;

#[cfg(test)]
mod tests;
