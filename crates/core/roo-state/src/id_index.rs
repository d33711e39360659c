//! An index over the identities of a client that has very many. With it, checking an ACL takes time for
//! each of the ACL's entries, and not also for each identity.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cell::{Cell, OnceCell};

use hashbrown::HashSet;
use roo_proto::acl::{Acl, Id};

use crate::access::SASL;
use crate::acl_table::AclId;
use crate::state::State;

/// With so few identities, comparing all of them is as fast as a lookup.
pub const MAX_UNINDEXED_IDS: usize = 8;

/// A client's identities, divided by how they match the entries of an ACL.
#[derive(Debug)]
pub struct IdIndex {
    /// Those that only match an equal entry.
    exact: HashSet<Id>,
    /// Those that can match others too, such as an address. A client has only a few.
    others: Vec<Id>,
}

impl IdIndex {
    #[must_use]
    pub fn new(ids: &[Id]) -> Self {
        let is_exact = |id: &&Id| !matches!(id.scheme.as_str(), "ip" | "super" | "world" | SASL);
        Self {
            exact: ids.iter().filter(is_exact).cloned().collect(),
            others: ids.iter().filter(|id| !is_exact(id)).cloned().collect(),
        }
    }

    /// Whether `list` gives one of the permissions to one of the identities, which must be `ids`.
    /// `check` answers the same for any identities without this index.
    pub fn permits(
        &self,
        list: &[Acl],
        perms: i32,
        ids: &[Id],
        check: impl Fn(&[Id]) -> bool,
    ) -> bool {
        if list.len() > ids.len() {
            return check(ids);
        }
        let grants = |entry: &Acl| entry.perms & perms != 0 && self.exact.contains(&entry.id);
        list.iter().any(grants) || check(&self.others)
    }
}

/// Checks any number of ACLs for one request. It only builds an index after several checks, because
/// a few are faster without one.
#[derive(Debug)]
pub struct AclChecker<'a> {
    state: &'a State,
    ids: &'a [Id],
    checks: Cell<usize>,
    index: OnceCell<Box<IdIndex>>,
}

impl<'a> AclChecker<'a> {
    #[must_use]
    pub const fn new(state: &'a State, ids: &'a [Id]) -> Self {
        Self {
            state,
            ids,
            checks: Cell::new(0),
            index: OnceCell::new(),
        }
    }

    /// See [`State::permits`].
    #[inline]
    pub fn permits(&self, acl: AclId, perms: i32) -> bool {
        /// Building the index takes about as long as this many checks.
        const UNINDEXED_CHECKS: usize = 4;
        let (acls, ids) = (&self.state.tree.acls, self.ids);
        let check = |ids: &[Id]| self.state.permits(acl, perms, ids);
        if ids.len() <= MAX_UNINDEXED_IDS
            || acls.world_perms(acl) & perms != 0
            || self.checks.replace(self.checks.get() + 1) < UNINDEXED_CHECKS
        {
            return check(ids);
        }
        let index = self.index.get_or_init(|| Box::new(IdIndex::new(ids)));
        index.permits(acls.list(acl), perms, ids, check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access;

    #[test]
    fn the_index_agrees_with_a_linear_scan() {
        let all = [
            ("digest", "a:1"),
            ("digest", "b:1"),
            ("x509", "a:1"),
            ("ip", "10.0.0.1"),
            ("ip", "10.0.0.0/8"),
            ("sasl", "a"),
            ("sasl", "super"),
            ("super", ""),
            ("world", "anyone"),
        ];
        for (scheme, id) in all {
            let list = [Acl::new(1, scheme, id)];
            for (own, perms) in all.iter().flat_map(|it| [(it, 1), (it, 2)]) {
                let ids = [Id::new(own.0, own.1), Id::new("digest", "c:1")];
                let scan = |ids: &[Id]| access::permits(&list, perms, ids);
                assert_eq!(
                    IdIndex::new(&ids).permits(&list, perms, &ids, scan),
                    scan(&ids),
                    "{list:?} {own:?}"
                );
            }
        }
    }
}
