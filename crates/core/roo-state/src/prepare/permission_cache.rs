//! Checks each ACL only once per request. A check costs time for each identity of the client, and a
//! multi can repeat it tens of thousands of times.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::cell::{OnceCell, RefCell};

use roo_proto::acl::Id;

use crate::id_index::{IdIndex, MAX_UNINDEXED_IDS};
use crate::pending::{PendingAcl, PendingNode};
use crate::state::State;

/// The permissions that one request has been granted, by the address of the ACL's list. The values
/// keep the lists alive, so that no address is used twice. A refusal ends the request.
#[derive(Default)]
pub(super) struct PermissionCache {
    granted: RefCell<BTreeMap<(usize, i32), PendingAcl>>,
    /// Only built when a request needs a second ACL.
    index: OnceCell<Box<IdIndex>>,
}

impl PermissionCache {
    /// See [`PendingNode::permits`]. `state` and `ids` must be the same in all calls.
    pub(super) fn permits(
        &self,
        state: &State,
        node: &PendingNode,
        perms: i32,
        ids: &[Id],
    ) -> bool {
        if ids.len() <= MAX_UNINDEXED_IDS {
            return node.permits(state, perms, ids);
        }
        let list = node.acl.list(state);
        let key = (list.as_ptr().addr(), perms);
        let mut granted = self.granted.borrow_mut();
        let check = |ids: &[Id]| node.permits(state, perms, ids);
        let index = || self.index.get_or_init(|| Box::new(IdIndex::new(ids)));
        let is_permitted = if granted.is_empty() {
            check(ids)
        } else {
            granted.contains_key(&key) || index().permits(list, perms, ids, check)
        };
        if is_permitted {
            granted.entry(key).or_insert_with(|| node.acl.clone());
        }
        is_permitted
    }
}
