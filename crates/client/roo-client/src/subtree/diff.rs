//! Compares two trees of znodes, such as a server's and a backup's, and lists the nodes that
//! differ. This module does no I/O.

use std::borrow::Cow;

use roo_proto::acl::Acl;
use roo_proto::path::is_under;

use super::{Entry, EntryRef, Subtree};
use crate::acls::is_hidden;

/// A tree that can be compared, such as a [`Subtree`] from a server or the state in a backup.
pub trait Source {
    /// The paths of `root` and everything below it, sorted. Empty if `root` doesn't exist.
    fn paths(&self, root: &str) -> Vec<Cow<'_, str>>;

    /// The node at `path`, if there is one.
    fn entry(&self, path: &str) -> Option<EntryRef<'_>>;
}

impl Source for Subtree {
    fn paths(&self, root: &str) -> Vec<Cow<'_, str>> {
        let paths = self.keys().filter(|path| is_under(path, root));
        paths.map(Cow::from).collect()
    }

    fn entry(&self, path: &str) -> Option<EntryRef<'_>> {
        self.get(path).map(Entry::view)
    }
}

/// A node that differs between two trees.
#[derive(Clone, Debug)]
pub struct Difference<'a> {
    /// The node's path.
    pub path: Cow<'a, str>,
    /// The node in the first tree.
    pub before: Option<EntryRef<'a>>,
    /// The node in the second tree.
    pub after: Option<EntryRef<'a>>,
}

/// Finds the nodes at and below `root` that differ, sorted by path. Versions and times don't count.
pub fn diff<'a>(from: &'a dyn Source, to: &'a dyn Source, root: &str) -> Vec<Difference<'a>> {
    let mut paths = from.paths(root);
    paths.extend(to.paths(root));
    paths.sort_unstable();
    paths.dedup();
    let differences = paths.into_iter().filter_map(|path| {
        let (before, after) = (from.entry(&path), to.entry(&path));
        let parts = before
            .zip(after)
            .map(|(a, b)| ChangedParts::between(&a, &b));
        (parts != Some(ChangedParts::default())).then_some(Difference {
            path,
            before,
            after,
        })
    });
    differences.collect()
}

/// Which parts of a node differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangedParts {
    /// Whether the data differs. No data (null) differs from empty data.
    pub data: bool,
    /// Whether the ACLs differ. If the server has masked the password hashes of `digest` ids, only
    /// the user names are compared.
    pub acl: bool,
    /// Whether the kinds of node differ. If either kind is unknown, only being ephemeral is
    /// compared.
    pub kind: bool,
}

impl ChangedParts {
    /// Compares two nodes.
    #[must_use]
    pub fn between(a: &EntryRef<'_>, b: &EntryRef<'_>) -> Self {
        Self {
            data: a.data != b.data,
            acl: !is_same_acl(a.acl, b.acl),
            kind: match (a.kind, b.kind) {
                (Some(a), Some(b)) => a != b,
                _ => a.is_ephemeral() != b.is_ephemeral(),
            },
        }
    }
}

fn is_same_acl(a: &[Acl], b: &[Acl]) -> bool {
    fn without_hash(acl: &Acl) -> (i32, &str, Option<&str>) {
        (acl.perms, &acl.id.scheme, acl.id.id.split(':').next())
    }
    if is_hidden(a) || is_hidden(b) {
        return a.iter().map(without_hash).eq(b.iter().map(without_hash));
    }
    a == b
}
