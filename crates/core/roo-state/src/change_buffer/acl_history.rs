//! Finds out how the ACL of a path has changed since an entry of the change buffer.

use alloc::collections::{BTreeSet, VecDeque};
use core::hash::BuildHasher as _;

use hashbrown::DefaultHashBuilder;
use roo_proto::acl::PERM_READ;
use roo_proto::feed::ChangeKind;

use super::Entry;
use crate::acl_table::AclTable;

/// The approximate memory of an indexed entry, in bytes.
const KEY_BYTES: u64 = 64;

/// The hash of an entry's path, whether it's a deletion, and its number.
type Key = (u64, bool, u64);

/// An index of the entries that end an ACL's validity: changes of ACLs, and deletions.
#[derive(Debug, Default)]
pub(crate) struct AclHistory {
    by_path: BTreeSet<Key>,
    by_age: VecDeque<Key>,
    hasher: DefaultHashBuilder,
}

impl AclHistory {
    /// Indexes a new entry. The deletion of a node that everybody could read hides nothing.
    #[inline]
    pub(super) fn record(&mut self, number: u64, entry: &Entry, path: &str, acls: &AclTable) {
        let is_deletion = entry.kind == ChangeKind::Deleted;
        if entry.kind == ChangeKind::AclChanged
            || (is_deletion && acls.world_perms(entry.acl) & PERM_READ == 0)
        {
            let key = (self.hasher.hash_one(path), is_deletion, number);
            self.by_path.insert(key);
            self.by_age.push_back(key);
        }
    }

    #[inline]
    pub(super) fn evict(&mut self, number: u64) {
        if let Some(key) = self.by_age.pop_front_if(|key| key.2 == number) {
            self.by_path.remove(&key);
        }
    }

    pub(crate) fn memory(&self) -> u64 {
        self.by_age.len() as u64 * KEY_BYTES
    }

    /// The numbers of a path's first ACL change and first deletion, from entry `from` on.
    pub(crate) fn next(&self, path: &str, from: u64) -> [Option<u64>; 2] {
        let hash = self.hasher.hash_one(path);
        [false, true].map(|is_deletion| {
            let mut later = self
                .by_path
                .range((hash, is_deletion, from)..=(hash, is_deletion, u64::MAX));
            later.next().map(|key| key.2)
        })
    }
}
