//! The ephemeral nodes of each session.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Bound;

use roo_proto::ids::SessionId;

use super::node::NONE;
use super::{NodeId, ROOT, Tree};

impl Tree {
    pub(crate) fn ephemerals_of(&self, session: SessionId) -> impl Iterator<Item = NodeId> {
        self.ephemerals.get(&session).into_iter().flatten().copied()
    }

    /// The number of a session's ephemeral nodes.
    #[must_use]
    pub fn count_ephemerals_of(&self, session: SessionId) -> usize {
        self.ephemerals.get(&session).map_or(0, BTreeSet::len)
    }

    /// Calls `f` with the path of each of a session's ephemeral nodes whose path starts with
    /// `prefix`. Checks at most `limit` nodes after `after`, and returns the last one if there may
    /// be more. A session can own hundreds of thousands of nodes, usually in a few directories, so
    /// the path of each directory is built only once.
    pub(crate) fn each_ephemeral(
        &self,
        session: SessionId,
        prefix: &[u8],
        after: Option<NodeId>,
        limit: usize,
        mut f: impl FnMut(&[u8]),
    ) -> Option<NodeId> {
        let mut path = Vec::new();
        // The current parent's slot, the length of its path, and whether its children can match.
        let mut directory = (NONE, 0, false);
        let mut last_checked = None;
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let owned = self.ephemerals.get(&session)?;
        for (number, id) in (1..).zip(owned.range((from, Bound::Unbounded))) {
            let id = *id;
            if number > limit {
                return last_checked;
            }
            last_checked = Some(id);
            let node = self.at(id);
            if directory.0 != node.parent {
                path.clear();
                if node.parent != ROOT.0 {
                    self.put_path(NodeId(node.parent), &mut path);
                }
                path.push(b'/');
                let may_match = path.iter().zip(prefix).all(|(a, b)| a == b);
                directory = (node.parent, path.len(), may_match);
            }
            let (_, length, may_match) = directory;
            if !may_match {
                continue;
            }
            path.truncate(length);
            path.extend_from_slice(self.name_of(node));
            if path.starts_with(prefix) {
                f(&path);
            }
        }
        None
    }

    /// Removes and returns the first of a session's ephemeral nodes, like [`Self::take_ephemerals_of`].
    pub(crate) fn take_first_ephemerals_of(
        &mut self,
        session: SessionId,
        count: usize,
    ) -> BTreeSet<NodeId> {
        let Some((owned, end)) = self.ephemerals.get_mut(&session).and_then(|owned| {
            let end = *owned.iter().nth(count)?;
            Some((owned, end))
        }) else {
            return self.take_ephemerals_of(session);
        };
        self.ephemeral_count -= count;
        let rest = owned.split_off(&end);
        core::mem::replace(owned, rest)
    }

    /// Removes and returns the set of a session's ephemeral nodes, in order. The caller then
    /// removes the nodes themselves, which is faster without looking for each one in the set.
    pub(crate) fn take_ephemerals_of(&mut self, session: SessionId) -> BTreeSet<NodeId> {
        let taken = self.ephemerals.remove(&session).unwrap_or_default();
        self.ephemeral_count -= taken.len();
        taken
    }

    pub(crate) fn sessions_with_ephemerals(&self) -> impl Iterator<Item = SessionId> {
        self.ephemerals.keys().copied()
    }

    pub(crate) const fn ephemeral_count(&self) -> usize {
        self.ephemeral_count
    }
}
