//! Turns the operations of [`roo_proto::restore`] into transactions, on the leader. They raise a
//! node's version or its counter for sequential children, so that a copied or restored node matches
//! its original. The transactions contain the resulting number, and not a difference, so Apache
//! ZooKeeper applies them in the same way.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::acl::{PERM_CREATE, PERM_DELETE, PERM_WRITE};
use roo_proto::error_code::ErrorCode;
use roo_proto::restore::COUNTER_CHILD;
use roo_proto::txn::{CreateTxn, Txn};
use roo_proto::{op_code, path};

use super::{CheckResult, Preparer, validate};
use crate::pending::PendingNode;

impl Preparer<'_> {
    /// Raising a counter needs the `permissions` of the writes that would raise it step by step.
    /// The exception is a node that this transaction has created, whatever its ACL.
    fn node_to_raise(&self, path: &str, permissions: &[i32]) -> CheckResult<PendingNode> {
        validate(path)?;
        let node = self.node(path)?;
        if node.stat.czxid != self.header.zxid.0 {
            for permission in permissions {
                self.check_permission(&node, *permission)?;
            }
        }
        if path::is_under(path, path::ZOOKEEPER) {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        Ok(node)
    }

    pub(super) fn raise_version(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
    ) -> CheckResult<Txn> {
        let node = self.node_to_raise(path, &[PERM_WRITE])?;
        // Versions wrap around to negative numbers, and skip -1.
        let is_later = version.cast_unsigned() > node.stat.version.cast_unsigned() && version != -1;
        let version = is_later.then_some(version).ok_or(ErrorCode::BAD_VERSION);
        self.write_data(path, node, data, version)
    }

    pub(super) fn raise_sequence(&mut self, path: &str, next: i32) -> CheckResult<Vec<Txn>> {
        let mut node = self.node_to_raise(path, &[PERM_CREATE, PERM_DELETE])?;
        if self.state.is_ephemeral(node.stat.ephemeral_owner) {
            return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
        }
        // A negative counter has wrapped around, so it has passed every number.
        if !(0..next).contains(&node.stat.cversion) {
            return Ok(Vec::new());
        }
        let child = path::join(path, COUNTER_CHILD);
        if self.node(&child).is_ok() {
            return Err(ErrorCode::NODE_EXISTS);
        }
        (node.stat.cversion, node.stat.pzxid) = (next, self.header.zxid.0);
        self.overlay.stage(path, Some(node));
        let create = Txn::Create {
            op: op_code::CREATE,
            node: CreateTxn {
                path: child.clone(),
                data: None,
                acl: Arc::clone(self.state.tree.acls.open_list()),
                parent_cversion: next,
            },
            ephemeral: false,
        };
        Ok([create, Txn::Delete { path: child }].into())
    }
}
