//! Checks writes to the nodes that hold a quota's limits and counts.

use core::iter::successors;

use roo_proto::acl::{PERM_ADMIN, PERM_CREATE, PERM_DELETE, PERM_WRITE};
use roo_proto::error_code::ErrorCode;

use super::{CheckResult, Preparer};
use crate::pending::parent_of;
use crate::quota;

impl Preparer<'_> {
    /// Checks new data for the node at `path`, if that is part of a quota.
    ///
    /// Without `enforceQuota`, operators have no reason to protect `/zookeeper/quota`. So a write that
    /// could block a subtree all the same, or lift its limits, needs the permission to administer it.
    pub(super) fn check_quota_node(&self, path: &str, data: Option<&[u8]>) -> CheckResult<()> {
        quota::check_text(path, data)?;
        self.check_marked_quota(path)?;
        self.check_administrator(path, self.state.subtree_limited_by(path, data))?;
        if self.state.limits_too_many_subtrees(path, data) {
            return Err(ErrorCode::QUOTA_EXCEEDED);
        }
        Ok(())
    }

    /// Checks that the client may change or delete the node at `path`, if marked limits depend on it.
    pub(super) fn check_marked_quota(&self, path: &str) -> CheckResult<()> {
        self.check_administrator(path, self.state.marked_subtree_of(path))
    }

    /// Checks the admin permission on `top`, or on its nearest ancestor that exists, unless the operator's
    /// ACLs already decide who may write the quota's node at `path`.
    fn check_administrator(&self, path: &str, top: Option<&str>) -> CheckResult<()> {
        let is_open = |path: &str| {
            let changes = PERM_CREATE | PERM_DELETE | PERM_WRITE;
            self.node(path)
                .is_ok_and(|it| it.permits(self.state, changes, &[]))
        };
        if top.is_none() || !(is_open(path) || parent_of(path).is_some_and(is_open)) {
            return Ok(());
        }
        let nearest = successors(top, |it| parent_of(it)).find_map(|it| self.node(it).ok());
        nearest.map_or(Ok(()), |node| self.check_permission(&node, PERM_ADMIN))
    }
}
