//! Decides whether ACLs allow a client to see a past change. That is checked when the server
//! replays the watch events that a client has missed, and when a client asks for the changes after
//! a zxid (the *change feed*).
//!
//! The client needs the permission both at the time of the change and now; for a deleted node, its
//! last ACL counts as the current one. It must also be allowed to list the node's ancestors up to
//! the path in its request or, if that is gone, up to the nearest one that exists.

use roo_proto::acl::{Id, PERM_READ};
use roo_proto::ids::Zxid;
use roo_proto::path;

use crate::state::State;

/// Limits the ancestors that are checked, because each check hashes a whole path. Only superusers
/// see a change that would need more checks.
const MAX_ANCESTORS: usize = 256;

/// Checks a client's permissions for one buffered change.
pub(super) struct PastAccess<'a> {
    pub(super) state: &'a State,
    pub(super) ids: &'a [Id],
    /// The number of the change's entry.
    pub(super) number: u64,
    pub(super) zxid: Zxid,
    /// The caller's count of work, in units of about 10 ns.
    pub(super) work: &'a mut usize,
}

impl PastAccess<'_> {
    /// Whether the client had `perms` on `path` right after the change, and still has them. If a node's
    /// deletion isn't in the ACL history and it was created again, its successor's ACL counts.
    pub(super) fn permits(&mut self, path: &str, perms: i32) -> bool {
        let (state, ids, history) = (self.state, self.ids, &self.state.change_buffer.acl_history);
        *self.work += 4 * (1 + ids.len()) + path.len() / 4;
        let [changed, deleted] = history.next(path, self.number + 1);
        let changed = changed.filter(|changed| deleted.is_none_or(|it| *changed < it));
        let permits = |(_, acl)| state.permits_in(&history.acls, acl, perms, ids);
        changed.is_none_or(permits)
            && match deleted {
                Some(deleted) => permits(deleted),
                None => state
                    .tree
                    .find(path)
                    .is_none_or(|node| state.permits(state.tree.acl_id(node), perms, ids)),
            }
    }

    /// Whether the node that `path` had at the time still exists.
    fn has_survived(&self, path: &str) -> bool {
        let tree = &self.state.tree;
        tree.find(path)
            .is_some_and(|node| tree.persisted(node).czxid <= self.zxid.0)
    }

    /// Whether `path` has been deleted, and an ancestor whose ACL has changed since denies the
    /// client READ. The old data is then hidden: an ancestor's ACL is the only way left to protect
    /// it.
    pub(super) fn is_closed_since(&mut self, path: &str) -> bool {
        let history = &self.state.change_buffer.acl_history;
        if history.is_empty() || self.has_survived(path) {
            return false;
        }
        let ancestors = path
            .match_indices('/')
            .filter_map(|(at, _)| path.get(..at.max(1)));
        ancestors.take(MAX_ANCESTORS).any(|it| {
            *self.work += it.len() / 4;
            history.next(it, self.number)[0].is_some() && !self.permits(it, PERM_READ)
        })
    }

    /// Whether a client that has requested the subtree `root` may learn that `path` existed.
    pub(super) fn may_discover(&mut self, root: &str, mut path: &str) -> bool {
        for _ in 0..MAX_ANCESTORS {
            if path.len() <= root.len() && self.has_survived(path) {
                return true;
            }
            path = path::parent(path);
            if !self.permits(path, PERM_READ) {
                return false;
            }
        }
        self.ids.iter().any(|id| id.scheme == "super")
    }
}
