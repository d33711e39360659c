//! Merges two copies of the *registry*, which spreads CAs, hosts and revocations. Valid certificates of
//! clients are never merged: they only count once the ensemble has committed them.
//!
//! The other copy may be forged, because a server that has missed a removal still listens to the removed
//! host. So a new CA or host needs the signature of a trusted host. Once a host is revoked, only those of
//! its entries count that the revoking copy already had; any others are rejected or removed.

use std::collections::BTreeMap;

use super::signature::{Signature, Signed};
use super::{Host, Registry};

impl Registry {
    /// Adds what `other` knows, unless it has another id.
    pub fn merge(&mut self, other: &Self) {
        if other.id != self.id {
            return;
        }
        let cas = self.merged(
            other,
            |it| &it.cas,
            |own, theirs| {
                own.is_retired |= theirs.is_retired;
            },
        );
        let hosts = self.merged(
            other,
            |it| &it.hosts,
            |own, theirs| {
                own.member_in = own.member_in.into_iter().chain(theirs.member_in).min();
                own.ca_generation = own.ca_generation.max(theirs.ca_generation);
                own.revoked_in = own.revoked_in.max(theirs.revoked_in);
            },
        );
        (self.cas, self.hosts) = (cas, hosts);
        // A revocation only takes access away, so it also counts if a removed host has signed the record.
        for (id, theirs) in other.clients.iter().filter(|(_, it)| it.is_revoked) {
            if self.clients.contains_key(id) || self.accepts_revocation(id, theirs) {
                let own = self.clients.entry(id.clone()).or_insert(theirs.clone());
                own.last_used = own.last_used.max(theirs.last_used);
                own.is_revoked = true;
            }
        }
        let mut clients = std::mem::take(&mut self.clients);
        clients.retain(|_, it| {
            let has_signer = it.expires_at == 0 || self.hosts.contains_key(&it.signature.signer);
            has_signer && self.trusts_ca(it.ca_generation)
        });
        self.clients = clients;
        for (id, needs_key) in &mut self.earlier_members {
            *needs_key |= other.earlier_members.get(id) == Some(&true);
        }
        self.revision = self.revision.max(other.revision);
        self.saved_revision = self.saved_revision.max(other.saved_revision);
    }

    /// Merges one table. `merge` takes the later state of each field of an entry that both copies have.
    fn merged<E: Signed + Clone>(
        &self,
        other: &Self,
        table: fn(&Self) -> &BTreeMap<String, E>,
        merge: fn(&mut E, &E),
    ) -> BTreeMap<String, E> {
        let (mut merged, theirs) = (table(self).clone(), table(other));
        merged.retain(|key, entry| {
            let signer = self.signers(entry).find_map(|(id, _)| other.hosts.get(id));
            theirs.get(key).map(E::signature) == Some(entry.signature())
                || signer.is_none_or(|it| it.revoked_in.is_none())
        });
        for (key, entry) in theirs {
            if let Some(own) = merged.get_mut(key) {
                merge(own, entry);
            } else if self.accepts(key, entry, other) {
                merged.insert(key.clone(), entry.clone());
            }
        }
        merged
    }

    /// The host that has signed an entry, the one that has signed for that host, and so on.
    fn signers<'a>(
        &'a self,
        entry: &'a impl Signed,
    ) -> impl Iterator<Item = (&'a String, &'a Host)> {
        let signer_of = |it: &Signature| self.hosts.get_key_value(&it.signer);
        std::iter::successors(signer_of(entry.signature()), move |(_, it)| {
            signer_of(&it.signature)
        })
        .take(self.hosts.len())
    }

    /// Whether valid signatures lead from a new entry of `other` to a host that this copy trusts.
    fn accepts<'a>(&self, mut key: &'a str, entry: &'a impl Signed, other: &'a Self) -> bool {
        let mut signed: &dyn Signed = entry;
        for (id, claimed) in other.signers(entry) {
            if let Some(known) = self.hosts.get(id) {
                return known.revoked_in.is_none() && signed.is_signed_by(key, known);
            }
            if !signed.is_signed_by(key, claimed) {
                return false;
            }
            (key, signed) = (id, claimed);
        }
        false
    }
}
