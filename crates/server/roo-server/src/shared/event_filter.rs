//! Checks whether a node's ACL lets each watching client see a watch event, and limits the time
//! that the replica thread spends on that while it applies transactions.
//!
//! These checks cost the product of events, watchers, ACL entries and identities, and a committed
//! transaction can't be refused. So when the expensive ones have used up their share of the replica
//! thread, the watchers that need more are closed. They get their missed events when they reconnect.

use roo_proto::acl::{Id, PERM_READ};
use roo_proto::ids::WallTime;
use roo_state::acl_table::AclId;
use roo_state::state::State;

use super::io_handle::ClientInfo;

/// A check with up to this many comparisons is always made.
const CHEAP_COMPARISONS: usize = 8;

/// The comparisons for expensive checks in each second. Each takes about 10 ns.
const COMPARISONS_PER_SECOND: usize = 25_000_000;

/// The budget for expensive checks.
#[derive(Debug, Default)]
pub(crate) struct EventFilter {
    second: i64,
    comparisons: usize,
}

impl EventFilter {
    /// Renews the budget in each new second.
    pub(crate) const fn advance(&mut self, now: WallTime) {
        if self.second != now.0 / 1000 {
            (self.second, self.comparisons) = (now.0 / 1000, 0);
        }
    }

    /// Whether the client may read a node with this ACL; `None` if it must be closed instead. Adds the cost
    /// to `work`.
    pub(crate) fn permits(
        &mut self,
        state: &State,
        acl: AclId,
        client: &ClientInfo,
        work: &mut usize,
    ) -> Option<bool> {
        if acl == AclId::OPEN {
            return Some(true);
        }
        let (list, ids) = (state.tree.acls.list(acl), &client.ids);
        // With an index, each item of the shorter list is looked up.
        let comparisons = (list.len() * ids.len()).min(16 * list.len().min(ids.len()));
        if comparisons > CHEAP_COMPARISONS {
            self.comparisons += comparisons;
            if self.comparisons > COMPARISONS_PER_SECOND {
                return None;
            }
        }
        *work += comparisons;
        let check = |ids: &[Id]| state.permits(acl, PERM_READ, ids);
        Some(match &client.id_index {
            Some(index) => index.permits(list, PERM_READ, ids, check),
            None => check(ids),
        })
    }
}
