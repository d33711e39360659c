//! Merges two copies of the *registry*: the list of CAs, hosts and client certificates that an
//! ensemble of `roo init` trusts. Each host has a copy in a file, and another one is in the tree.
//! Merging them spreads new entries and revocations.
//!
//! The other copy may be forged: an operator can write the one in the tree, and a server that has
//! missed a removal still listens to the removed host. So the host that adds an entry signs it.
//! Once a host is revoked, only those of its entries count that the revoking copy already had; any
//! others are rejected or removed.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roo_tls::pki::{HostKey, PkiError, is_signed_by};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Ca, Client, Host, Registry};

/// Who has added an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Signature {
    /// A [`HostKey::id`].
    pub signer: String,
    value: String,
}

pub(super) trait Entry: Clone {
    /// The entry's key, and its fields that never change.
    fn signed_content(&self, key: &str) -> Value;
    fn signature(&self) -> &Signature;
    /// Takes the later state of each other field.
    fn merge(&mut self, other: &Self);
    /// Whether it only takes access away, and so needs no signature.
    fn is_revocation(&self) -> bool {
        false
    }

    fn sign(&self, key: &str, signer: &HostKey) -> Result<Signature, PkiError> {
        let value = signer.sign(self.signed_content(key).to_string().as_bytes())?;
        Ok(Signature {
            signer: signer.id(),
            value: BASE64_STANDARD.encode(value),
        })
    }

    fn is_signed_by(&self, key: &str, signer: &Host) -> bool {
        let (content, value) = (
            self.signed_content(key).to_string(),
            BASE64_STANDARD.decode(&self.signature().value),
        );
        value.is_ok_and(|value| is_signed_by(&signer.endorsement, content.as_bytes(), &value))
    }
}

impl Entry for Ca {
    fn signed_content(&self, key: &str) -> Value {
        json!([
            "ca",
            key,
            self.generation,
            self.certificates,
            self.accepts_unrecorded
        ])
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn merge(&mut self, other: &Self) {
        self.is_retired |= other.is_retired;
    }
}

impl Entry for Host {
    fn signed_content(&self, key: &str) -> Value {
        json!([
            "host",
            key,
            self.id,
            self.names,
            self.join_port,
            self.endorsement
        ])
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn merge(&mut self, other: &Self) {
        self.member_in = self.member_in.into_iter().chain(other.member_in).min();
        self.ca_generation = self.ca_generation.max(other.ca_generation);
        self.revoked_in = self.revoked_in.max(other.revoked_in);
    }
}

impl Entry for Client {
    fn signed_content(&self, key: &str) -> Value {
        json!([
            "client",
            key,
            self.subject,
            self.is_operator,
            self.ca_generation,
            self.serial,
            self.valid_from,
            self.expires_at
        ])
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn merge(&mut self, other: &Self) {
        self.last_used = self.last_used.max(other.last_used);
        self.is_revoked |= other.is_revoked;
    }

    fn is_revocation(&self) -> bool {
        self.is_revoked
    }
}

impl Registry {
    /// Adds what `other` knows, unless it has another id.
    pub fn merge(&mut self, other: &Self) {
        if other.id != self.id {
            return;
        }
        (self.cas, self.hosts, self.clients) = (
            self.merged(other, |it| &it.cas),
            self.merged(other, |it| &it.hosts),
            self.merged(other, |it| &it.clients),
        );
        for (id, needs_key) in &mut self.earlier_members {
            *needs_key |= other.earlier_members.get(id) == Some(&true);
        }
        self.revision = self.revision.max(other.revision);
        self.saved_revision = self.saved_revision.max(other.saved_revision);
        self.prune();
    }

    fn merged<E: Entry>(
        &self,
        other: &Self,
        table: fn(&Self) -> &BTreeMap<String, E>,
    ) -> BTreeMap<String, E> {
        let (mut merged, theirs) = (table(self).clone(), table(other));
        merged.retain(|key, entry| {
            theirs
                .get(key)
                .is_some_and(|it| it.signature() == entry.signature())
                || entry.is_revocation()
                || self
                    .signers(entry)
                    .find_map(|(id, _)| other.hosts.get(id))
                    .is_none_or(|it| it.revoked_in.is_none())
        });
        for (key, entry) in theirs {
            if let Some(own) = merged.get_mut(key) {
                own.merge(entry);
            } else if entry.is_revocation() || self.accepts(key, entry, other) {
                merged.insert(key.clone(), entry.clone());
            }
        }
        merged
    }

    /// The host that has signed an entry, the one that has signed for that host, and so on.
    fn signers<'a>(
        &'a self,
        entry: &'a impl Entry,
    ) -> impl Iterator<Item = (&'a String, &'a Host)> {
        let signer_of = |it: &Signature| self.hosts.get_key_value(&it.signer);
        std::iter::successors(signer_of(entry.signature()), move |(_, it)| {
            signer_of(&it.signature)
        })
        .take(self.hosts.len())
    }

    /// Whether valid signatures lead from a new entry of `other` to a host that this copy trusts.
    fn accepts(&self, key: &str, entry: &impl Entry, other: &Self) -> bool {
        let mut previous: Option<(&str, &Host)> = None;
        for (id, claimed) in other.signers(entry) {
            let known = self.hosts.get(id);
            let signer = known.unwrap_or(claimed);
            if !previous.map_or_else(
                || entry.is_signed_by(key, signer),
                |(id, it)| it.is_signed_by(id, signer),
            ) {
                return false;
            }
            // After an upgrade from 0.4.0, each member signs for itself.
            if known.is_some()
                || (!self.is_adopted && self.keyless_members().any(|it| it == signer.id))
            {
                return known.is_none_or(|it| it.revoked_in.is_none());
            }
            previous = Some((id, signer));
        }
        false
    }
}
