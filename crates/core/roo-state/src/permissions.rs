//! Permission checks against the ACLs in a [`State`], for one node or for the whole tree.

use roo_proto::acl::{Id, PERM_ADMIN, PERM_CREATE, PERM_DELETE, PERM_READ, PERM_WRITE};
use roo_proto::path;

use crate::access::SASL;
use crate::acl_table::{AclId, AclTable};
use crate::state::State;

impl State {
    /// Whether one of the identities `ids` has one of the permissions `perms` on a node with this
    /// ACL.
    #[must_use]
    pub fn permits(&self, acl: AclId, perms: i32, ids: &[Id]) -> bool {
        self.tree.acls.world_perms(acl) & perms != 0
            || self.check_with_rules(ids, |ids| self.tree.acls.permits(acl, perms, ids))
    }

    /// [`AclId::OPEN`] if everybody may read a node with this ACL, and otherwise `acl`.
    #[must_use]
    pub fn acl_for_reading(&self, acl: AclId) -> AclId {
        if self.rules.skip_acl || self.tree.acls.world_perms(acl) & PERM_READ != 0 {
            AclId::OPEN
        } else {
            acl
        }
    }

    /// Like [`State::permits`], but `acl` refers to the table `acls`.
    pub(crate) fn permits_in(&self, acls: &AclTable, acl: AclId, perms: i32, ids: &[Id]) -> bool {
        acls.world_perms(acl) & perms != 0
            || self.check_with_rules(ids, |ids| acls.permits(acl, perms, ids))
    }

    /// Whether these identities have all permissions on every node. Then no ACL protects anything
    /// from them, and they may also administer the server.
    #[must_use]
    pub fn permits_everything(&self, ids: &[Id]) -> bool {
        let has_all = |acl| ALL_PERMS.iter().all(|perm| self.permits(acl, *perm, ids));
        let config = self
            .tree
            .find(path::CONFIG)
            .map(|node| self.tree.acl_id(node));
        // Ignore the ACL of /zookeeper/config, which is read-only by default, unless other nodes
        // share it.
        let is_config = |acl| config == Some(acl) && self.tree.acls.has_single_reference(acl);
        self.tree
            .acls
            .in_use()
            .all(|acl| has_all(acl) || is_config(acl))
    }

    /// Whether these identities may see a whole snapshot: they need all permissions on the root,
    /// READ on every node, and ADMIN where an ACL contains hashes of passwords.
    #[must_use]
    pub fn may_read_snapshot(&self, ids: &[Id]) -> bool {
        let (acls, root) = (&self.tree.acls, self.tree.acl_id(self.root()));
        let has_digest = |acl| {
            acls.list(acl)
                .iter()
                .any(|entry| entry.id.scheme == "digest")
        };
        let may_see = |acl| {
            self.permits(acl, PERM_READ, ids)
                && (!has_digest(acl) || self.permits(acl, PERM_ADMIN, ids))
        };
        ALL_PERMS.iter().all(|perm| self.permits(root, *perm, ids)) && acls.in_use().all(may_see)
    }

    /// Runs `check`, which tests an ACL against a list of identities, while honouring the settings
    /// `skip_acl` and `any_sasl_user`.
    pub(crate) fn check_with_rules(&self, ids: &[Id], check: impl Fn(&[Id]) -> bool) -> bool {
        let permits_any_sasl_user = |wildcard: &Id| {
            ids.iter().any(|id| id.scheme == SASL) && check(core::slice::from_ref(wildcard))
        };
        self.rules.skip_acl
            || check(ids)
            || self
                .rules
                .any_sasl_user
                .as_ref()
                .is_some_and(permits_any_sasl_user)
    }
}

const ALL_PERMS: [i32; 5] = [PERM_READ, PERM_WRITE, PERM_CREATE, PERM_DELETE, PERM_ADMIN];
