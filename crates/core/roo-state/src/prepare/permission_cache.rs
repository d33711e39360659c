//! Checks each ACL only once per request. A check costs time for each identity of the client, and a
//! multi can repeat it tens of thousands of times.

use alloc::collections::BTreeMap;
use core::cell::RefCell;

use roo_proto::acl::Id;

use crate::pending::{PendingAcl, PendingNode};
use crate::state::State;

/// With so few identities, a check is as fast as a lookup.
const MAX_UNCACHED_IDS: usize = 4;

/// The permissions that one request has been granted, by the address of the ACL's list. The values
/// keep the lists alive, so that no address is used twice. A refusal ends the request.
#[derive(Default)]
pub(super) struct PermissionCache(RefCell<BTreeMap<(usize, i32), PendingAcl>>);

impl PermissionCache {
    /// See [`PendingNode::permits`]. `state` and `ids` must be the same in all calls.
    pub(super) fn permits(
        &self,
        state: &State,
        node: &PendingNode,
        perms: i32,
        ids: &[Id],
    ) -> bool {
        if ids.len() <= MAX_UNCACHED_IDS {
            return node.permits(state, perms, ids);
        }
        let key = (node.acl.list(state).as_ptr().addr(), perms);
        let mut granted = self.0.borrow_mut();
        let is_permitted = granted.contains_key(&key) || node.permits(state, perms, ids);
        if is_permitted {
            granted.entry(key).or_insert_with(|| node.acl.clone());
        }
        is_permitted
    }
}
