//! The *registry*: the list of CAs, hosts and client certificates that an ensemble trusts, if it
//! was set up with `roo init`. A CA's signature alone gives no access to such an ensemble.
//!
//! When a member lets a host join, it signs the host's public key. With this *endorsement*, the
//! host can connect to servers whose copy of the registry doesn't list it yet.
//!
//! The tree has all of it ([`nodes`]). Each host's directory has a copy without the valid certificates of
//! clients. Every fact in that copy only moves in one direction, such as from valid to revoked, and
//! [`Registry::merge`] keeps the later state. So copies can be merged in any order, and an old one can't undo
//! a revocation. ADR 0062 has the design.
//!
//! Times are in ms since 1970.

pub mod expiry;
mod merge;
pub mod nodes;
pub(crate) mod signature;

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use roo_tls::pki::{HostKey, PkiError};
use roo_tls::{Description, describe};
use serde::{Deserialize, Serialize};

pub use self::signature::Signature;
use self::signature::Signed as _;
use crate::hash;

/// Certificates of clients by [`Description::fingerprint`].
pub type Clients = BTreeMap<String, Client>;

/// How many endorsements a host presents.
const MAX_ENDORSEMENTS: usize = 8;

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Registry {
    /// Random and secret. A registry with another id is forged, or belongs to another ensemble.
    pub id: String,
    /// By [`Description::key_id`].
    pub cas: BTreeMap<String, Ca>,
    /// By [`HostKey::id`].
    pub hosts: BTreeMap<String, Host>,
    /// A server's own copy only has the revoked ones, and those that it has yet to write to the tree.
    pub clients: Clients,
    /// The servers that were members before the registry existed, each with whether it must now
    /// present a recorded key.
    pub earlier_members: BTreeMap<i64, bool>,
    /// Whether the ensemble ran before it got a registry. Otherwise, `earlier_members` has no effect.
    pub is_adopted: bool,
    /// Counts the changes that a disaster must not undo: revocations of clients, and changes of the CA.
    pub revision: u64,
    /// The last revision that `roo cert save` has written.
    pub saved_revision: u64,
}

/// A certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Ca {
    /// 1 for the ensemble's first CA, 2 for its successor, and so on.
    pub generation: u32,
    /// Its certificate and those above it, in PEM.
    pub certificates: String,
    /// Whether it has issued certificates before there was a registry. They are recorded at their first use.
    pub accepts_unrecorded: bool,
    pub is_retired: bool,
    pub signature: Signature,
}

/// A host that has received the ensemble's credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Host {
    /// Its server id.
    pub id: i64,
    /// The values of `--host`.
    pub names: Vec<String>,
    pub join_port: u16,
    /// The signature of the host that has let this one join; the first host signs for itself.
    pub signature: Signature,
    /// This host's public key, signed by the host that has let it join; see [`HostKey::endorse`].
    pub endorsement: String,
    /// The version of an ensemble in which it was a member.
    pub member_in: Option<i64>,
    /// The latest [`Ca::generation`] whose key it has stored.
    pub ca_generation: u32,
    /// If it's revoked, the latest [`Ca::generation`] at that time.
    pub revoked_in: Option<u32>,
}

/// The certificate of an application or an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Client {
    pub subject: String,
    pub is_operator: bool,
    /// The [`Ca::generation`] of its issuer.
    pub ca_generation: u32,
    /// Orders certificates with the same `valid_from`.
    pub serial: u32,
    pub valid_from: i64,
    pub expires_at: i64,
    /// The tree has the first use of the latest day.
    pub last_used: Option<i64>,
    pub is_revoked: bool,
    pub signature: Signature,
}

/// Why a client's certificate is refused, although a trusted CA has signed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientRefusal {
    #[error("its certificate is revoked")]
    Revoked,
    #[error("its certificate belongs to a host that was removed")]
    RemovedHost,
    #[error("its certificate is from a CA that was replaced; issue another with `roo cert client`")]
    RetiredCa,
    #[error(
        "this ensemble has no record of its certificate, or has replaced its CA; issue one with `roo cert client`"
    )]
    Unrecorded,
}

/// Why another server is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRefusal {
    #[error("it was removed from the ensemble; stop it and erase its disk")]
    Removed,
    #[error(
        "it doesn't have the key of server {0}. If that host was wiped, stop its server, delete the \
         directory of `roo init` there, and run `roo join TOKEN --replace {0}` with a token from \
         `roo token create`"
    )]
    WrongKey(i64),
    #[error(
        "it doesn't enforce the list of credentials; check that its zoo.cfg has pki.dir. During an adoption, this is normal for a moment"
    )]
    NotEnforcing,
    #[error("it hasn't joined this ensemble; `roo token create` prints the command for that")]
    Unrecorded,
}

/// Converts a time to ms since 1970.
#[must_use]
pub fn millis(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(i64::MAX)
}

impl Host {
    #[must_use]
    pub fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }
}

impl Client {
    /// The record of a certificate, which `signer` vouches for at the time `now`.
    ///
    /// # Errors
    /// If signing fails.
    pub fn new(
        certificate: &Description,
        (ca_generation, is_operator): (u32, bool),
        signer: &HostKey,
        now: i64,
    ) -> Result<Self, PkiError> {
        let valid_from = millis(certificate.valid.from);
        let mut client = Self {
            subject: certificate.subject.clone(),
            is_operator,
            ca_generation,
            serial: now.saturating_sub(valid_from).try_into().unwrap_or(0),
            valid_from,
            expires_at: millis(certificate.valid.to),
            ..Self::default()
        };
        client.signature = client.sign(&certificate.fingerprint, signer)?;
        Ok(client)
    }

    /// The content of its node.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// The argument of `roo cert client` that gives this subject.
    #[must_use]
    pub fn name(&self) -> &str {
        let common_name = self.subject.strip_prefix("CN=");
        common_name
            .filter(|it| !it.contains('='))
            .unwrap_or(&self.subject)
    }
}

impl Registry {
    /// The part that servers exchange and merge: everything but the valid certificates of clients.
    #[must_use]
    pub fn shared(mut self) -> Self {
        self.clients.retain(|_, it| it.is_revoked);
        self
    }

    /// Adds records from the tree or another copy, unless they are revoked here, their CA isn't trusted, or
    /// they belong to another ensemble. Their signatures are only checked when they are used.
    pub fn add_clients(&mut self, clients: Clients) {
        for (id, client) in clients {
            if self.trusts_ca(client.ca_generation)
                && self.hosts.contains_key(&client.signature.signer)
            {
                let last_used = client.last_used;
                let own = self.clients.entry(id).or_insert(client);
                own.last_used = own.last_used.max(last_used);
            }
        }
    }

    /// Each subject's certificates with their fingerprints, the latest first.
    #[must_use]
    pub fn clients_by_subject(&self) -> BTreeMap<&str, Vec<(&str, &Client)>> {
        let mut subjects = BTreeMap::<_, Vec<_>>::new();
        for (id, client) in &self.clients {
            subjects
                .entry(client.subject.as_str())
                .or_default()
                .push((id.as_str(), client));
        }
        for certificates in subjects.values_mut() {
            certificates.sort_by_key(|(_, it)| std::cmp::Reverse((it.valid_from, it.serial)));
        }
        subjects
    }

    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys of its maps are strings or numbers")
    }

    /// The trusted CAs with their key ids, the oldest first. Servers have certificates from the oldest,
    /// which all clients trust. New clients get them from the latest.
    #[must_use]
    pub fn trusted_cas(&self) -> Vec<(&str, &Ca)> {
        let trusted = self.cas.iter().filter(|(_, it)| !it.is_retired);
        let mut trusted = Vec::from_iter(trusted.map(|(id, it)| (id.as_str(), it)));
        trusted.sort_by_key(|(_, it)| it.generation);
        trusted
    }

    /// The content of `ca.pem`.
    #[must_use]
    pub fn ca_bundle(&self) -> String {
        self.trusted_cas()
            .iter()
            .map(|(_, it)| it.certificates.as_str())
            .collect()
    }

    /// The latest [`Ca::generation`].
    #[must_use]
    pub fn ca_generation(&self) -> u32 {
        self.cas.values().map(|it| it.generation).max().unwrap_or(0)
    }

    /// Adds a CA as the latest one, unless its key is known.
    ///
    /// # Errors
    /// If `certificates` isn't PEM, or signing fails.
    pub fn add_ca(
        &mut self,
        certificates: &str,
        accepts_unrecorded: bool,
        signer: &HostKey,
    ) -> Result<(), PkiError> {
        let mut ca = Ca {
            generation: self.ca_generation().saturating_add(1),
            certificates: format!("{}\n", certificates.trim_end()),
            accepts_unrecorded,
            is_retired: false,
            signature: Signature::default(),
        };
        let id = describe(certificates)?.key_id;
        ca.signature = ca.sign(&id, signer)?;
        self.cas.entry(id).or_insert(ca);
        self.next_revision();
        Ok(())
    }

    /// Counts a change in [`Self::revision`].
    pub const fn next_revision(&mut self) {
        self.revision = self.revision.saturating_add(1);
    }

    /// Ends the trust in all CAs before this generation, and in their certificates.
    pub fn retire_cas_before(&mut self, generation: u32) {
        for ca in self
            .cas
            .values_mut()
            .filter(|it| it.generation < generation && !it.is_retired)
        {
            ca.is_retired = true;
        }
        self.next_revision();
    }

    /// The trusted CA whose certificates may have no record.
    #[must_use]
    pub fn ca_without_records(&self) -> Option<&Ca> {
        self.cas
            .values()
            .find(|it| it.accepts_unrecorded && !it.is_retired)
    }

    /// The revoked hosts that may have the key of the CA of this generation.
    pub fn former_key_holders(&self, generation: u32) -> impl Iterator<Item = &Host> {
        self.hosts
            .values()
            .filter(move |it| it.revoked_in >= Some(generation))
    }

    /// The hosts that aren't revoked, with their key ids.
    pub fn trusted_hosts(&self) -> impl Iterator<Item = (&String, &Host)> {
        self.hosts.iter().filter(|(_, it)| it.revoked_in.is_none())
    }

    /// Whether a host with this server id is recorded, and not revoked.
    #[must_use]
    pub fn trusts_server(&self, id: i64) -> bool {
        self.trusted_hosts().any(|(_, it)| it.id == id)
    }

    /// Records a host with the endorsement of `endorser`, and revokes any other key for its id.
    ///
    /// # Errors
    /// If the key is malformed, or was recorded for another purpose.
    pub fn add_host(
        &mut self,
        mut host: Host,
        public_key: &str,
        endorser: &HostKey,
    ) -> Result<(), String> {
        host.endorsement = endorser.endorse(public_key).map_err(|it| it.to_string())?;
        let key = describe(&host.endorsement)
            .map_err(|it| it.to_string())?
            .key_id;
        match self.hosts.get(&key) {
            Some(known) if known.id == host.id && known.revoked_in.is_none() => {}
            Some(_) => {
                return Err(
                    "this host's key is revoked; move its directory aside, and join again".into(),
                );
            }
            None => {
                host.signature = host.sign(&key, endorser).map_err(|it| it.to_string())?;
                self.revoke_hosts(|it| it.id == host.id);
                self.hosts.insert(key, host);
            }
        }
        Ok(())
    }

    /// Like [`Self::add_host`], for a host whose token was checked while [`Self::token_key`] was `token_key`.
    ///
    /// # Errors
    /// Also if a revocation has ended the token since.
    pub fn admit_host(
        &mut self,
        token_key: &str,
        host: Host,
        public_key: &str,
        endorser: &HostKey,
    ) -> Result<(), String> {
        if self.token_key() != token_key {
            return Err(
                "the token has just been revoked; run `roo token create` on a member".into(),
            );
        }
        self.add_host(host, public_key, endorser)
    }

    /// Revokes the hosts that `select` returns true for.
    pub fn revoke_hosts(&mut self, select: impl Fn(&Host) -> bool) {
        let generation = self.ca_generation();
        for host in self.hosts.values_mut().filter(|it| select(it)) {
            host.revoked_in.get_or_insert(generation);
        }
    }

    /// Revokes the hosts that a committed `ensemble` has lost. An ensemble from before a host
    /// became a member doesn't revoke that host.
    ///
    /// Hosts are only revoked if this copy `is_current`, because entries that a revoked host has
    /// signed are no longer accepted from other copies.
    pub fn follow_members(&mut self, ensemble: &Ensemble, is_current: bool) {
        let is_member = |id| ensemble.members.contains_key(&ServerId(id));
        // Version 0 is only the list in a zoo.cfg, which was never committed.
        if ensemble.version == 0 {
            return;
        }
        self.revoke_hosts(|it| {
            is_current
                && !is_member(it.id)
                && it
                    .member_in
                    .is_some_and(|version| version < ensemble.version)
        });
        for host in self.hosts.values_mut().filter(|it| is_member(it.id)) {
            host.member_in.get_or_insert(ensemble.version);
        }
        for (id, needs_key) in &mut self.earlier_members {
            *needs_key |= !is_member(*id);
        }
    }

    /// The members that wait to be adopted, and until then are accepted without TLS.
    pub fn keyless_members(&self) -> impl Iterator<Item = i64> {
        self.earlier_members
            .iter()
            .filter(|(_, needs_key)| self.is_adopted && !**needs_key)
            .map(|(id, _)| *id)
    }

    /// Whether a server may connect as `id`. `keys` is from [`roo_tls::pki::endorsed_keys`], and empty without `pki.dir`.
    ///
    /// # Errors
    /// With the reason why not.
    pub fn check_peer(&self, id: i64, keys: &[String]) -> Result<(), PeerRefusal> {
        if self.keyless_members().any(|it| it == id) {
            return Ok(());
        }
        let mut known = keys
            .iter()
            .enumerate()
            .filter_map(|(at, key)| Some((at, self.hosts.get(key)?)));
        match known.next() {
            None if keys.is_empty() => Err(PeerRefusal::NotEnforcing),
            Some((_, host)) if host.revoked_in.is_some() => Err(PeerRefusal::Removed),
            Some((0, host)) if host.id == id => Ok(()),
            _ if self.trusts_server(id) => Err(PeerRefusal::WrongKey(id)),
            // The key is unknown, but a trusted host has endorsed it. This server has missed the
            // join, and may need the new host for a quorum.
            Some((1.., _)) => Ok(()),
            _ => Err(PeerRefusal::Unrecorded),
        }
    }

    /// The chain of endorsements that the host with this key presents after its certificate, in
    /// PEM.
    #[must_use]
    pub fn endorsements(&self, key: &str) -> String {
        let chain = std::iter::successors(self.hosts.get_key_value(key), |(key, host)| {
            self.hosts
                .get_key_value(&host.signature.signer)
                .filter(|(next, _)| next != key)
        });
        chain
            .take(MAX_ENDORSEMENTS)
            .map(|(_, it)| it.endorsement.as_str())
            .collect()
    }

    /// Why a recorded certificate is no longer accepted, apart from its expiry.
    #[must_use]
    pub fn refusal_of(&self, client: &Client) -> Option<ClientRefusal> {
        if client.is_revoked {
            return Some(ClientRefusal::Revoked);
        }
        (!self.trusts_ca(client.ca_generation)).then_some(ClientRefusal::RetiredCa)
    }

    pub(crate) fn trusts_ca(&self, generation: u32) -> bool {
        self.cas
            .values()
            .any(|it| it.generation == generation && !it.is_retired)
    }

    /// Checks a certificate that TLS has accepted, and returns whether it's a superuser's. `record` is
    /// the tree's entry for it, with a valid signature.
    ///
    /// # Errors
    /// With the reason for a refusal.
    pub fn check_client(
        &self,
        certificate: &Description,
        record: Option<&Client>,
    ) -> Result<bool, ClientRefusal> {
        if let Some(host) = self.hosts.get(&certificate.key_id) {
            return host
                .revoked_in
                .map_or(Ok(true), |_| Err(ClientRefusal::RemovedHost));
        }
        if let Some(client) = self.clients.get(&certificate.fingerprint).or(record) {
            return self.refusal_of(client).map_or(Ok(client.is_operator), Err);
        }
        self.ca_without_records().ok_or(ClientRefusal::Unrecorded)?;
        if self
            .clients
            .values()
            .any(|it| it.is_revoked && it.subject == certificate.subject)
        {
            return Err(ClientRefusal::Revoked);
        }
        Ok(false)
    }

    /// Join tokens are only valid while this stays the same. It changes whenever a host or an operator is
    /// revoked, because they may have seen a token, and when a CA is retired.
    #[must_use]
    pub fn token_key(&self) -> String {
        let hosts = self.hosts.iter().filter(|(_, it)| it.revoked_in.is_some());
        let operators = self
            .clients
            .iter()
            .filter(|(_, it)| it.is_revoked && it.is_operator);
        let cas = self.cas.iter().filter(|(_, it)| it.is_retired);
        let revoked = hosts
            .map(|it| it.0)
            .chain(operators.map(|it| it.0))
            .chain(cas.map(|it| it.0));
        hash(
            &revoked
                .chain([&self.id])
                .map(String::as_str)
                .collect::<String>(),
        )
    }
}

#[cfg(test)]
mod tests;
