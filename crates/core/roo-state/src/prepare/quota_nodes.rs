//! Checks writes to the nodes that hold a quota's limits and counts.

use core::iter::successors;

use roo_proto::acl::PERM_ADMIN;

use super::{CheckResult, Preparer};
use crate::pending::parent_of;
use crate::quota;

impl Preparer<'_> {
    /// Checks new data for the node at `path`, if that is part of a quota.
    ///
    /// Without `enforceQuota`, operators have no reason to protect `/zookeeper/quota`. So a write that
    /// could block a subtree all the same needs the permission to administer that subtree.
    pub(super) fn check_quota_node(&self, path: &str, data: Option<&[u8]>) -> CheckResult<()> {
        quota::check_text(path, data)?;
        let top = self.state.subtree_limited_by(path, data);
        let nearest = successors(top, |it| parent_of(it)).find_map(|it| self.node(it).ok());
        nearest.map_or(Ok(()), |node| self.check_permission(&node, PERM_ADMIN))
    }
}
