//! Finds containers and TTL nodes that have expired. The leader proposes to delete them with
//! ordinary transactions. Java: `ContainerManager`.

use alloc::string::String;
use alloc::vec::Vec;

use roo_proto::ids::WallTime;

use crate::state::State;
use crate::tree::{NodeId, NodeKind, kind_of};

/// The settings for [`candidates`].
#[derive(Clone, Copy, Debug)]
pub struct ExpiryRules {
    /// Age in ms at which a container that never had a child is deleted; 0 means never.
    pub max_never_used_ms: i64,
}

/// The maximum number of nodes that one search examines. Writes are blocked while it runs.
const MAX_VISITED: usize = 20_000;

/// A search pauses once the paths that it has found are this long in total.
const MAX_PATH_BYTES: usize = 1024 * 1024;

/// The result of [`candidates`].
#[derive(Debug, PartialEq, Eq)]
pub struct ExpiredNodes {
    /// Nodes that should be deleted now.
    pub paths: Vec<String>,
    /// Where to continue; `None` if all nodes have been looked at.
    pub next: Option<NodeId>,
}

/// Finds up to `limit` nodes that should be deleted now, starting after the node where the last
/// search ended.
#[must_use]
pub fn candidates(
    state: &State,
    now: WallTime,
    rules: &ExpiryRules,
    limit: usize,
    after: Option<NodeId>,
) -> ExpiredNodes {
    let mut paths = Vec::new();
    let (mut visited, mut bytes) = (0, 0);
    for id in state.tree.expirable_nodes(after) {
        if paths.len() == limit {
            break;
        }
        visited += 1;
        if is_expired(state, id, now, rules) {
            let path = state.tree.path_of(id);
            bytes += path.len();
            paths.push(path);
        }
        if visited == MAX_VISITED || bytes >= MAX_PATH_BYTES {
            let next = Some(id);
            return ExpiredNodes { paths, next };
        }
    }
    ExpiredNodes { paths, next: None }
}

fn is_expired(state: &State, id: NodeId, now: WallTime, rules: &ExpiryRules) -> bool {
    if state.tree.num_children(id) > 0 {
        return false;
    }
    let stat = state.tree.persisted(id);
    let age = now.0.saturating_sub(stat.mtime);
    match kind_of(stat.ephemeral_owner, &state.rules) {
        NodeKind::Container if stat.cversion != 0 => true,
        NodeKind::Container => rules.max_never_used_ms > 0 && age > rules.max_never_used_ms,
        NodeKind::Ttl(ttl) => age > ttl,
        NodeKind::Persistent | NodeKind::Ephemeral(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::Rules;
    use crate::testing;
    use alloc::string::ToString;
    use roo_proto::ids::Zxid;
    use roo_proto::txn::{CreateTxn, Txn, TxnHeader};

    const NEVER: ExpiryRules = ExpiryRules {
        max_never_used_ms: 0,
    };

    fn apply(state: &mut State, txn: Txn, time: i64) {
        let header = TxnHeader {
            zxid: Zxid(state.last_zxid().0 + 1),
            time,
            ..TxnHeader::default()
        };
        state.apply(&header, txn, &mut Vec::new());
    }

    fn node(path: &str, parent_cversion: i32) -> CreateTxn {
        CreateTxn {
            parent_cversion,
            ..testing::node(path)
        }
    }

    fn fresh() -> State {
        let rules = Rules {
            extended_types: true,
            ..Rules::default()
        };
        State::new(rules, 1)
    }

    fn due(state: &State, now: i64, rules: &ExpiryRules) -> Vec<String> {
        candidates(state, WallTime(now), rules, 10, None).paths
    }

    #[test]
    fn containers_are_deleted_after_their_last_child() {
        let mut state = fresh();
        apply(&mut state, Txn::CreateContainer(node("/c", 1)), 1_000);
        assert!(due(&state, 1_000_000, &NEVER).is_empty());
        apply(&mut state, Txn::CreateContainer(node("/c/d", 1)), 1_000);
        assert!(due(&state, 1_000_000, &NEVER).is_empty());
        let path = "/c/d".to_string();
        apply(&mut state, Txn::DeleteContainer { path }, 1_000);
        assert_eq!(due(&state, 1_000, &NEVER), ["/c"]);
        let path = "/c".to_string();
        apply(&mut state, Txn::DeleteContainer { path }, 1_000);
        assert!(due(&state, 1_000_000, &NEVER).is_empty());
    }

    #[test]
    fn unused_containers_are_deleted_only_by_their_own_rule() {
        let mut state = fresh();
        apply(&mut state, Txn::CreateContainer(node("/c", 1)), 1_000);
        let rules = ExpiryRules {
            max_never_used_ms: 50,
        };
        assert!(due(&state, 1_050, &rules).is_empty());
        assert_eq!(due(&state, 1_051, &rules), ["/c"]);
    }

    #[test]
    fn only_new_data_prolongs_a_ttl_and_children_suspend_it() {
        let mut state = fresh();
        let ttl = |path, parent_cversion| Txn::CreateTtl {
            node: node(path, parent_cversion),
            ttl: 100,
        };
        apply(&mut state, ttl("/t", 1), 1_000);
        assert!(due(&state, 1_100, &NEVER).is_empty());
        assert_eq!(due(&state, 1_101, &NEVER), ["/t"]);
        let set = Txn::SetData {
            path: "/t".to_string(),
            data: None,
            version: 1,
        };
        apply(&mut state, set, 1_080);
        assert!(due(&state, 1_180, &NEVER).is_empty());
        apply(&mut state, ttl("/t/u", 1), 1_081);
        assert_eq!(due(&state, 9_000, &NEVER), ["/t/u"]);
        let path = "/t/u".to_string();
        apply(&mut state, Txn::Delete { path }, 9_000);
        assert_eq!(due(&state, 9_000, &NEVER), ["/t"]);
    }

    #[test]
    fn at_most_the_requested_number_is_returned() {
        let mut state = fresh();
        for path in ["/a", "/b", "/c"] {
            let txn = Txn::CreateTtl {
                node: node(path, 1),
                ttl: 1,
            };
            apply(&mut state, txn, 0);
        }
        let found = candidates(&state, WallTime(9), &NEVER, 2, None);
        assert_eq!((found.paths.len(), found.next), (2, None));
    }

    #[test]
    fn long_searches_are_done_in_steps() {
        let mut state = fresh();
        let count = MAX_VISITED + 5;
        for number in 0..count {
            let path = alloc::format!("/{number}");
            apply(&mut state, Txn::CreateContainer(node(&path, -1)), 0);
        }
        let rules = ExpiryRules {
            max_never_used_ms: 5,
        };
        let search = |after| candidates(&state, WallTime(9), &rules, usize::MAX, after);
        let first = search(None);
        assert_eq!(first.paths.len(), MAX_VISITED);
        let second = search(first.next);
        assert_eq!((second.paths.len(), second.next), (5, None));
    }

    #[test]
    fn nodes_below_a_long_name_are_found_a_few_at_a_time() {
        let mut state = fresh();
        let top = alloc::format!("/{}", "n".repeat(MAX_PATH_BYTES / 2));
        testing::create(&mut state, testing::node(&top), 0);
        for child in 0..3 {
            let node = testing::node(&alloc::format!("{top}/{child}"));
            apply(&mut state, Txn::CreateTtl { node, ttl: 1 }, 0);
        }
        let first = candidates(&state, WallTime(9), &NEVER, 10, None);
        let rest = candidates(&state, WallTime(9), &NEVER, 10, first.next);
        assert_eq!(
            (first.paths.len(), rest.paths.len(), rest.next),
            (2, 1, None)
        );
    }
}
