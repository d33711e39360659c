//! The server buffers its latest changes for clients that have missed them. This module remembers
//! the ACLs that each path has had since such a change, so that the change isn't shown to a client
//! that has lost its access in the meantime.

use alloc::collections::BTreeMap;
use core::hash::BuildHasher as _;

use hashbrown::DefaultHashBuilder;
use roo_proto::feed::ChangeKind;

use crate::acl_table::{AclId, AclTable};

/// The approximate memory of an indexed entry, in bytes.
const KEY_BYTES: u64 = 80;

/// The hash of an entry's path, and whether it's a deletion.
type Key = (u64, bool);

/// An index of the entries that end an ACL's validity: changes of ACLs, and deletions.
#[derive(Debug, Default)]
pub(crate) struct AclHistory {
    /// The ACL that ends, by key and entry number.
    by_path: BTreeMap<(Key, u64), AclId>,
    by_number: BTreeMap<u64, Key>,
    pub(crate) acls: AclTable,
    hasher: DefaultHashBuilder,
}

impl AclHistory {
    /// Indexes the entry `number`, which ends the ACL `ended` in the table `acls`.
    pub(super) fn record(
        &mut self,
        number: u64,
        kind: ChangeKind,
        path: &str,
        acls: &AclTable,
        ended: AclId,
    ) {
        let key = (self.hasher.hash_one(path), kind == ChangeKind::Deleted);
        self.by_path
            .insert((key, number), self.acls.acquire_copy(acls, ended));
        self.by_number.insert(number, key);
    }

    pub(super) fn evict_before(&mut self, end: u64) {
        for (number, key) in self.by_number.extract_if(..end, |_, _| true) {
            if let Some(acl) = self.by_path.remove(&(key, number)) {
                self.acls.release(acl);
            }
        }
        self.acls.sweep();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    pub(crate) fn memory(&self) -> u64 {
        self.by_number.len() as u64 * KEY_BYTES + self.acls.memory()
    }

    /// A path's first ACL change and first deletion from entry `from` on: the number of each, and the ACL that it ends.
    pub(crate) fn next(&self, path: &str, from: u64) -> [Option<(u64, AclId)>; 2] {
        let hash = self.hasher.hash_one(path);
        [(hash, false), (hash, true)].map(|key| {
            let ((_, number), acl) = self.by_path.range((key, from)..=(key, u64::MAX)).next()?;
            Some((*number, *acl))
        })
    }
}
