//! The immutable snapshot of a subtree that a `ConfigCache` returns, and the differences between
//! two snapshots.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::recipes::outcome::last_write;
use crate::{Node, Zxid};

/// A subtree at one moment: the nodes by their full paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    root: String,
    as_of: Zxid,
    nodes: BTreeMap<String, Node>,
}

/// A difference between two trees.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The path of the node.
    pub path: String,
    /// How the node has changed.
    pub kind: ChangeKind,
}

/// How a node has changed between two trees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The node is new.
    Added,
    /// The data was set, or the node was deleted and created again.
    Set,
    /// The node was deleted.
    Removed,
}

impl Tree {
    pub(super) fn new(root: &str, as_of: Zxid, nodes: BTreeMap<String, Node>) -> Self {
        Self {
            root: root.to_owned(),
            as_of,
            nodes,
        }
    }

    /// The path of the top node.
    #[must_use]
    pub fn root(&self) -> &str {
        &self.root
    }

    /// The zxid of the snapshot: the tree includes all transactions up to this zxid, and no later
    /// ones.
    #[must_use]
    pub const fn as_of(&self) -> Zxid {
        self.as_of
    }

    /// The number of nodes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether the tree is empty, because the top node doesn't exist.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the node at `path`.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&Node> {
        self.nodes.get(path)
    }

    /// Returns the data of the node at `path`.
    #[must_use]
    pub fn data(&self, path: &str) -> Option<&Bytes> {
        self.get(path).map(|node| &node.data)
    }

    /// Iterates over all nodes, ordered by path.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.nodes.iter().map(|(path, node)| (path.as_str(), node))
    }

    /// Iterates over the names of the children of `path`.
    pub fn children<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let prefix = format!("{}/", path.trim_end_matches('/'));
        let descendants = self.nodes.range(prefix.clone()..);
        descendants
            .map_while({
                let prefix = prefix.clone();
                move |(path, _)| path.strip_prefix(&prefix)
            })
            .filter(|name| !name.is_empty() && !name.contains('/'))
    }

    /// Returns the differences from an older tree, ordered by path.
    #[must_use]
    pub fn changes_since(&self, older: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut record = |path: &String, kind| {
            changes.push(Change {
                path: path.clone(),
                kind,
            });
        };
        for (path, node) in &self.nodes {
            match older.nodes.get(path) {
                None => record(path, ChangeKind::Added),
                Some(old) if last_write(old) != last_write(node) => record(path, ChangeKind::Set),
                Some(_) => {}
            }
        }
        for path in older.nodes.keys() {
            if !self.nodes.contains_key(path) {
                record(path, ChangeKind::Removed);
            }
        }
        changes.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Stat;

    fn tree(nodes: &[(&str, i64)]) -> Tree {
        let nodes = nodes.iter().map(|(path, mzxid)| {
            let stat = Stat {
                mzxid: *mzxid,
                ..Stat::default()
            };
            let data = Bytes::new();
            let node = Node {
                data,
                stat,
                no_data: false,
            };
            ((*path).to_owned(), node)
        });
        Tree::new("/c", Zxid(9), nodes.collect())
    }

    #[test]
    fn children_are_only_direct_children() {
        let tree = tree(&[
            ("/c", 1),
            ("/c/a", 1),
            ("/c/a/x", 1),
            ("/c/a-b", 1),
            ("/c/b", 1),
        ]);
        assert_eq!(tree.children("/c").collect::<Vec<_>>(), ["a", "a-b", "b"]);
        assert_eq!(tree.children("/c/a").collect::<Vec<_>>(), ["x"]);
        assert_eq!(tree.children("/c/b").count(), 0);
    }

    #[test]
    fn differences_are_reported_in_order() {
        let before = tree(&[("/c", 1), ("/c/a", 2), ("/c/gone", 3)]);
        let after = tree(&[("/c", 1), ("/c/a", 5), ("/c/new", 6)]);
        let changes = after.changes_since(&before);
        let found: Vec<_> = changes
            .iter()
            .map(|change| (change.path.as_str(), change.kind))
            .collect();
        assert_eq!(
            found,
            [
                ("/c/a", ChangeKind::Set),
                ("/c/gone", ChangeKind::Removed),
                ("/c/new", ChangeKind::Added)
            ]
        );
    }
}
