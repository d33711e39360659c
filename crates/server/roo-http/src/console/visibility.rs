//! Decides which node names and past changes the console may show to a user: only those that a
//! client with the same identities could have discovered by listing and watching nodes.

use std::collections::HashMap;

use roo_base::limits;
use roo_proto::ids::Zxid;
use roo_proto::path::is_under;
use roo_server::access::Principal;
use roo_state::state::State;
use roo_state::tree::NodeId;

use super::Console;
use super::history::ChangeKind;
use super::trash::parent;

/// Whether every ancestor of `path`, up to and including `root`, exists and passes `test`. This is
/// trivially true if `path` is `root`.
pub(super) fn all_ancestors(
    state: &State,
    root: &str,
    path: &str,
    test: impl Fn(NodeId) -> bool,
) -> bool {
    let (tree, mut next) = (&state.tree, state.tree.find(parent(path)));
    let root_id = tree.find(root);
    while let Some(node) = next.filter(|node| test(*node)) {
        if Some(node) == root_id {
            return true;
        }
        next = tree.parent(node);
    }
    path == root
}

/// Whether the user can discover `path` by listing children, starting at `root`.
pub(super) fn may_discover(state: &State, principal: &Principal, root: &str, path: &str) -> bool {
    all_ancestors(state, root, path, |node| principal.may_read(state, node))
}

/// Decides which changes in the transaction logs a user may see. Only the current ACLs are known,
/// so a change is hidden if an ancestor has been deleted or had its ACL changed since.
pub(super) struct ChangeFilter<'a> {
    console: &'a Console,
    principal: &'a Principal,
    root: &'a str,
    /// The latest change of each node's ACL.
    acl_changes: HashMap<NodeId, Zxid>,
    /// The latest ACL change that didn't fit into `acl_changes`. It's assumed to affect every node.
    any_acl_change: Zxid,
}

impl<'a> ChangeFilter<'a> {
    /// Creates a filter for the changes at and below `root` since the time `since`, in ms since
    /// 1970.
    pub(super) fn new(
        console: &'a Console,
        principal: &'a Principal,
        root: &'a str,
        since: i64,
    ) -> Self {
        let (mut acl_changes, mut any_acl_change) = (HashMap::new(), Zxid::ZERO);
        console.scan_writes_since(since, &mut |header, kind, path| {
            let is_wanted = kind == ChangeKind::Acl && is_under(path, root);
            let node = is_wanted.then(|| console.shared.state.read().tree.find(path));
            let Some(node) = node.flatten() else {
                return;
            };
            let latest = if acl_changes.len() < limits::CONSOLE_EPHEMERALS {
                acl_changes.entry(node).or_insert(header.zxid)
            } else {
                &mut any_acl_change
            };
            *latest = header.zxid.max(*latest);
        });
        Self {
            console,
            principal,
            root,
            acl_changes,
            any_acl_change,
        }
    }

    pub(super) fn is_visible(&self, zxid: Zxid, kind: ChangeKind, path: &str) -> bool {
        let state = self.console.shared.state.read();
        let was_readable = |node: NodeId| {
            let acl_change = self.acl_changes.get(&node).copied().unwrap_or(Zxid::ZERO);
            acl_change.max(self.any_acl_change) < zxid
                && state.tree.persisted(node).czxid < zxid.0
                && self.principal.may_read(&state, node)
        };
        // Anybody who may list the parent can observe creations and deletions of its children.
        let is_visible_in_parent =
            path != self.root && matches!(kind, ChangeKind::Created | ChangeKind::Deleted);
        all_ancestors(&state, self.root, path, was_readable)
            && (is_visible_in_parent || state.tree.find(path).is_some_and(was_readable))
    }
}
