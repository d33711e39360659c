//! An index over a long ACL. A short list is compared entry by entry. With thousands of entries and
//! hundreds of identities that would take milliseconds per check, so a long list is indexed once,
//! and a check looks up each identity.

use alloc::collections::BTreeMap;
use core::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use roo_proto::acl::{Acl, Id};

use crate::access::{SASL_SUPER, parse_address, parse_network, prefix};

/// Lists up to this length are compared entry by entry.
const MAX_UNINDEXED_LEN: usize = 16;

/// An index over a long ACL. The list itself is stored elsewhere and passed to each check.
#[derive(Debug)]
pub(crate) struct AclIndex {
    /// Permissions of `world:anyone`.
    world: i32,
    /// The union of the permissions of all `sasl` entries, which the SASL super user gets.
    sasl: i32,
    hasher: DefaultHashBuilder,
    /// For each identity that is matched exactly: the index of its first entry in the list, and the
    /// union of the permissions of its entries.
    exact: HashTable<(u32, i32)>,
    /// The permissions of `ip` entries, by prefix length and network prefix.
    networks: BTreeMap<PrefixLength, HashMap<u128, i32>>,
}

/// Whether a network is IPv4, and its prefix length in bits.
type PrefixLength = (bool, u32);

impl AclIndex {
    /// The index of a list; `None` if the list is short.
    pub(crate) fn build(list: &[Acl]) -> Option<Self> {
        if list.len() <= MAX_UNINDEXED_LEN {
            return None;
        }
        let mut this = Self {
            world: 0,
            sasl: 0,
            hasher: DefaultHashBuilder::default(),
            exact: HashTable::new(),
            networks: BTreeMap::new(),
        };
        for (at, entry) in (0..).zip(list) {
            match entry.id.scheme.as_str() {
                "world" if entry.id.id == "anyone" => this.world |= entry.perms,
                "world" => {}
                "ip" => {
                    if let Some((address, bits)) = parse_network(&entry.id.id) {
                        let networks = this.networks.entry((address.is_ipv4(), bits));
                        let perms = networks.or_default().entry(prefix(address, bits));
                        *perms.or_default() |= entry.perms;
                    }
                }
                scheme => {
                    if scheme == "sasl" {
                        this.sasl |= entry.perms;
                    }
                    this.add(list, at, entry);
                }
            }
        }
        Some(this)
    }

    fn add(&mut self, list: &[Acl], at: u32, entry: &Acl) {
        let hasher = &self.hasher;
        let hash = hasher.hash_one(&entry.id);
        let found = self
            .exact
            .find_mut(hash, |(position, _)| has_id_at(list, *position, &entry.id));
        if let Some((_, perms)) = found {
            *perms |= entry.perms;
            return;
        }
        self.exact
            .insert_unique(hash, (at, entry.perms), |(other, _)| {
                let other = list.get(*other as usize);
                other.map_or(0, |other| hasher.hash_one(&other.id))
            });
    }

    /// Whether `list` gives one of the permissions to one of the identities. It must be the list
    /// that this index was built from.
    pub(crate) fn permits(&self, list: &[Acl], perms: i32, ids: &[Id]) -> bool {
        self.world & perms != 0
            || ids.iter().any(|id| match id.scheme.as_str() {
                "super" => true,
                "ip" => self.perms_of_address(&id.id) & perms != 0,
                "sasl" if id.id == SASL_SUPER => self.sasl & perms != 0,
                _ => {
                    let hash = self.hasher.hash_one(id);
                    let found = self.exact.find(hash, |(at, _)| has_id_at(list, *at, id));
                    found.is_some_and(|(_, granted)| granted & perms != 0)
                }
            })
    }

    fn perms_of_address(&self, address: &str) -> i32 {
        let Some(address) = parse_address(address) else {
            return 0;
        };
        let same_family = self
            .networks
            .iter()
            .filter(|((is_v4, _), _)| *is_v4 == address.is_ipv4());
        same_family.fold(0, |perms, ((_, bits), networks)| {
            perms | networks.get(&prefix(address, *bits)).copied().unwrap_or(0)
        })
    }
}

fn has_id_at(list: &[Acl], at: u32, id: &Id) -> bool {
    list.get(at as usize).is_some_and(|entry| entry.id == *id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access;
    use alloc::format;
    use alloc::vec::Vec;

    #[test]
    fn indexed_lists_permit_the_same_as_plain_ones() {
        let mut list: Vec<Acl> = (0..40)
            .map(|n| Acl::new(1 << (n % 5), "digest", &format!("user{}:x", n % 30)))
            .collect();
        assert!(AclIndex::build(&list[..MAX_UNINDEXED_LEN]).is_none());
        for (perms, network) in [
            (1, "10.0.0.0/8"),
            (2, "10.1.2.3"),
            (4, "::1/64"),
            (8, "9.9.9.9/0"),
            (16, "no address"),
        ] {
            list.push(Acl::new(perms, "ip", network));
        }
        list.push(Acl::new(2, "sasl", "bob"));
        list.push(Acl::new(8, "sasl", "eve"));
        let index = AclIndex::build(&list).unwrap();
        let ids = [
            Id::new("sasl", "bob"),
            Id::new("sasl", "super"),
            Id::new("digest", "user3:x"),
            Id::new("digest", "user29:x"),
            Id::new("digest", "stranger:x"),
            Id::new("sasl", "user3:x"),
            Id::new("ip", "10.1.2.3"),
            Id::new("ip", "10.1.2.4"),
            Id::new("ip", "0:0:0:0:0:0:0:7"),
            Id::new("ip", "no address"),
            Id::new("super", ""),
        ];
        for id in &ids {
            for perms in 0..32 {
                let id = core::slice::from_ref(id);
                let expected = access::permits(&list, perms, id);
                assert_eq!(index.permits(&list, perms, id), expected, "{id:?} {perms}");
            }
        }
        list.push(Acl::new(4, "world", "anyone"));
        let index = AclIndex::build(&list).unwrap();
        assert!(index.permits(&list, 4, &[]) && !index.permits(&list, 8, &[]));
    }
}
