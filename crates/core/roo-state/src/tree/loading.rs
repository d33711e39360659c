//! Bulk-loads the nodes of a snapshot into a tree.
//!
//! Inserting nodes one by one would be dominated by cache misses, because a node's index entry,
//! parent and siblings are far apart in memory. So nodes are only stored at first. At the end they
//! are indexed, one shard at a time, and linked to their siblings.

use alloc::vec::Vec;

use super::index::is_same_shard;
use super::node::{LIVE, NONE};
use super::{NewNode, NodeHashes, NodeId, ROOT, Tree};

/// The loaded nodes that aren't in the index yet. Each entry has the path hash in its upper 32
/// bits, and the slot in the lower 32.
#[derive(Debug, Default)]
pub(crate) struct UnindexedNodes(Vec<u64>);

#[allow(clippy::cast_possible_truncation)] // Both halves are kept.
const fn split(entry: u64) -> (u32, u32) {
    ((entry >> 32) as u32, entry as u32)
}

impl Tree {
    /// Loads a node. If a path occurs twice in a file, the later record wins, and the children are
    /// kept.
    pub(crate) fn load(
        &mut self,
        parent: NodeId,
        new: &NewNode<'_>,
        hashes: NodeHashes,
        unindexed: &mut UnindexedNodes,
    ) {
        let id = self.store(parent, new, hashes);
        if new.stat.cversion != 0 {
            // The node probably has children, which must find it by its path, so index it now.
            self.index_or_merge(hashes.hash, id.0);
            return;
        }
        unindexed
            .0
            .push((u64::from(hashes.hash) << 32) | u64::from(id.0));
    }

    /// The node at a path, among all nodes loaded so far.
    pub(crate) fn find_loaded(
        &mut self,
        path: &str,
        unindexed: &mut UnindexedNodes,
    ) -> Option<NodeId> {
        self.find(path).or_else(|| {
            self.index_all(unindexed);
            self.find(path)
        })
    }

    /// Adds all unindexed nodes to the index. Sorting them by hash groups them by shard.
    fn index_all(&mut self, unindexed: &mut UnindexedNodes) {
        let mut entries = core::mem::take(&mut unindexed.0);
        entries.sort_unstable();
        // Set aside the nodes whose hashes collide, since only they can be duplicates. Do so before
        // the bulk insert, while lookups in the index are still cheap.
        let (mut collisions, mut previous) = (Vec::new(), None);
        entries.retain(|entry| {
            let (hash, _) = split(*entry);
            let has_hash = |other| self.nodes.at(other).hash == hash;
            let collides =
                previous.replace(hash) == Some(hash) || self.index.find(hash, has_hash).is_some();
            collisions.extend(collides.then_some(*entry));
            !collides
        });
        let hash_of = |entry: &u64| split(*entry).0;
        for shard in entries.chunk_by(|a, b| is_same_shard(hash_of(a), hash_of(b))) {
            let entries = shard.iter().copied().map(split);
            self.index.extend(entries, &self.nodes);
        }
        for (hash, slot) in collisions.into_iter().map(split) {
            self.index_or_merge(hash, slot);
        }
    }

    fn index_or_merge(&mut self, hash: u32, slot: u32) {
        let is_duplicate = |other| self.have_same_path(other, slot);
        match self.index.find(hash, is_duplicate) {
            Some(duplicate) => self.merge(NodeId(duplicate), NodeId(slot)),
            None => self.index.insert(hash, slot, &self.nodes),
        }
    }

    fn have_same_path(&self, a: u32, b: u32) -> bool {
        let (mut a, mut b) = (self.nodes.at(a), self.nodes.at(b));
        if a.hash != b.hash {
            return false;
        }
        while a.parent != NONE && b.parent != NONE && self.name_of(a) == self.name_of(b) {
            if a.parent == b.parent {
                return true;
            }
            (a, b) = (self.nodes.at(a.parent), self.nodes.at(b.parent));
        }
        false
    }

    /// Merges two nodes with the same path into `kept`, which is in the index. The content of the
    /// one that came later in the file wins. The slot of `dropped` isn't reused, because loading
    /// relies on slots being in file order.
    fn merge(&mut self, kept: NodeId, dropped: NodeId) {
        if dropped > kept {
            let path = self.path_of(dropped);
            let data = self.data(dropped).map(<[u8]>::to_vec);
            let new = NewNode {
                path: &path,
                data: data.as_deref(),
                acl: self.acl_id(dropped),
                stat: self.persisted(dropped),
            };
            self.acls.retain(new.acl);
            self.overwrite(kept, &new);
        }
        self.clear(dropped, self.path_len(dropped));
    }

    /// Replaces everything but a node's children.
    pub(crate) fn overwrite(&mut self, id: NodeId, new: &NewNode<'_>) {
        self.unregister_kind(id, self.owner(id));
        self.replace(id, new.path, new.data, None, |stat| *stat = new.stat);
        self.register_kind(id, new.stat.ephemeral_owner);
        let old = core::mem::replace(&mut self.at_mut(id).acl, new.acl);
        self.acls.release(old);
    }

    /// Indexes and links the loaded nodes, and computes their descendant counts. Call this after
    /// loading, before any other change.
    pub(crate) fn finish_loading(&mut self, mut unindexed: UnindexedNodes) {
        self.index_all(&mut unindexed);
        // A path that occurs twice may have changed its slot.
        self.private = self.find(roo_proto::path::PRIVATE);
        let slots = ROOT.0 + 1..self.slots();
        for slot in slots.clone() {
            if self.is_live(slot) && self.private != Some(NodeId(slot)) {
                self.link(NodeId(slot));
            }
        }
        // Each node has a higher slot than its parent, so this visits children before their
        // parents.
        for slot in slots.rev() {
            let node = self.nodes.at(slot);
            if node.has(LIVE) {
                let parent = NodeId(node.parent);
                let (mut node_count, mut bytes) = (1, node.data_len() as u64);
                let mut overhead = node.name_len() as u64 + 1 + self.acls.cost(node.acl);
                if self.extras.parent_info(node).is_some() {
                    // The children have only added their own names.
                    let path_len = self.path_len(NodeId(slot)) as u64;
                    let parent_info = self.parent_info_mut(NodeId(slot));
                    parent_info.overhead_below += u64::from(parent_info.num_children) * path_len;
                    overhead += parent_info.overhead_below;
                    node_count += parent_info.descendants;
                    bytes += parent_info.bytes_below;
                }
                let ephemerals = self.ephemerals_in(NodeId(slot));
                let parent_info = self.parent_info_mut(parent);
                parent_info.ephemerals_below += ephemerals;
                parent_info.descendants += node_count;
                parent_info.bytes_below += bytes;
                parent_info.overhead_below += overhead;
                self.order_if_large(NodeId(slot));
            }
        }
        self.order_if_large(ROOT);
    }
}
