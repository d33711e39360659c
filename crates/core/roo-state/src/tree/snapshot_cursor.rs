//! Writes a consistent snapshot of the nodes while the tree keeps changing. A cursor walks the
//! arena's slots, and a node that is about to change before the cursor reaches it is written first.
//!
//! The *arena* stores all nodes, each in a numbered *slot*. A snapshot is produced in parts, called
//! *slices*, between which the server applies writes.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;

use roo_proto::{frame, jute};

use super::{NodeId, ROOT, Tree};

/// Records with longer paths are deferred, and their paths built one at a time. Otherwise the end
/// of a session, which can delete any number of nodes below a long name, would buffer a copy of
/// that name for each of them.
const LONG_PATH_BYTES: usize = 512;

/// Records that are written early are kept in pieces of this size, so that none is ever copied twice.
const PIECE_BYTES: usize = 1 << 20;

/// The length of a record's data, the key of its ACL, and its stat.
const FIXED_CONTENT_BYTES: usize = 4 + 8 + 60;

/// The progress of a running snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotCursor {
    /// The next slot to visit.
    next: u32,
    /// The number of slots when the snapshot began.
    end: u32,
    /// A bitmap of the slots to skip: they are already written, or contain new nodes.
    done: Vec<u64>,
    /// Records written early because their nodes were about to change. They belong to the next
    /// slice.
    pub(crate) out: Vec<u8>,
    /// Earlier contents of `out`, oldest first.
    pieces: VecDeque<Vec<u8>>,
    /// The size of `pieces`, `deferred` and `names`.
    backlog_bytes: usize,
    /// Nodes with long paths, and the rest of their records. Ancestors still come first, because
    /// everything below a long path has a long path, too.
    deferred: VecDeque<(NodeId, Vec<u8>)>,
    /// The parents and names of nodes that have changed while records were deferred, since they may
    /// no longer be in the tree.
    names: BTreeMap<NodeId, (NodeId, Box<[u8]>)>,
}

impl SnapshotCursor {
    /// Starts a snapshot of the first `end` slots.
    pub(crate) fn new(end: u32) -> Self {
        Self {
            next: 0,
            end,
            done: vec![0; end as usize / 64 + 1],
            out: Vec::new(),
            pieces: VecDeque::new(),
            backlog_bytes: 0,
            deferred: VecDeque::new(),
            names: BTreeMap::new(),
        }
    }

    fn is_done(&self, id: NodeId) -> bool {
        id.0 >= self.end
            || self
                .done
                .get(id.0 as usize / 64)
                .is_some_and(|word| word & (1 << (id.0 % 64)) != 0)
    }

    fn set_done(&mut self, id: NodeId) {
        if let Some(word) = self.done.get_mut(id.0 as usize / 64) {
            *word |= 1 << (id.0 % 64);
        }
    }

    pub(crate) fn on_insert(&mut self, id: NodeId) {
        self.set_done(id);
    }

    pub(crate) fn before_change(&mut self, tree: &Tree, id: NodeId) {
        self.write(tree, id);
        if self.out.len() >= PIECE_BYTES {
            self.out.shrink_to_fit();
            self.backlog_bytes += self.out.len();
            self.pieces.push_back(core::mem::take(&mut self.out));
        }
        if !self.deferred.is_empty() {
            let node = tree.at(id);
            self.names.entry(id).or_insert_with(|| {
                self.backlog_bytes += node.name_len();
                (NodeId(node.parent), tree.name_of(node).into())
            });
        }
    }

    /// The size of the records that were written early, and wait for later slices.
    pub(crate) const fn backlog_bytes(&self) -> u64 {
        self.backlog_bytes as u64
    }

    /// Takes the oldest piece of records. All pieces precede `out`.
    pub(crate) fn take_piece(&mut self) -> Option<Vec<u8>> {
        self.pieces
            .pop_front()
            .inspect(|piece| self.backlog_bytes -= piece.len())
    }

    /// Whether every node has been written to `out`.
    pub(crate) fn is_finished(&self) -> bool {
        self.next == self.end && self.deferred.is_empty()
    }

    /// Writes a deferred record, or else visits the next slot.
    pub(crate) fn advance(&mut self, tree: &Tree) {
        if let Some((id, content)) = self.deferred.pop_front() {
            self.backlog_bytes -= content.capacity();
            self.put_former_path(tree, id);
            self.out.extend_from_slice(&content);
            if self.deferred.is_empty() {
                for (_, name) in core::mem::take(&mut self.names).into_values() {
                    self.backlog_bytes -= name.len();
                }
            }
        } else {
            if tree.is_live(self.next) {
                self.write(tree, NodeId(self.next));
            }
            self.next += 1;
        }
    }

    /// Writes the path that a node had at the start of the snapshot.
    fn put_former_path(&mut self, tree: &Tree, mut id: NodeId) {
        let mut names: Vec<&[u8]> = Vec::new();
        while id != ROOT {
            let (parent, name) = match self.names.get(&id) {
                Some((parent, name)) => (*parent, &**name),
                None => (NodeId(tree.at(id).parent), tree.name_of(tree.at(id))),
            };
            names.push(name);
            id = parent;
        }
        let mark = frame::begin(&mut self.out);
        for name in names.into_iter().rev() {
            self.out.push(b'/');
            self.out.extend_from_slice(name);
        }
        frame::end(&mut self.out, mark);
    }

    /// Writes a node and its ancestors, ancestors first, unless they are already written.
    fn write(&mut self, tree: &Tree, id: NodeId) {
        let mut ancestors = Vec::new();
        let mut at = Some(id);
        while let Some(node) = at
            && !self.is_done(node)
        {
            ancestors.push(node);
            at = tree.parent(node);
        }
        while let Some(node) = ancestors.pop() {
            self.set_done(node);
            if tree.path_len(node) > LONG_PATH_BYTES {
                let mut content = Vec::new();
                put_content(tree, node, &mut content);
                self.backlog_bytes += content.capacity();
                self.deferred.push_back((node, content));
            } else {
                put_node(tree, node, &mut self.out);
            }
        }
    }
}

fn put_node(tree: &Tree, id: NodeId, out: &mut Vec<u8>) {
    let mark = frame::begin(out);
    // The path of the root is empty in snapshot files.
    if id != ROOT {
        tree.put_path(id, out);
    }
    frame::end(out, mark);
    put_content(tree, id, out);
}

fn put_content(tree: &Tree, id: NodeId, out: &mut Vec<u8>) {
    let data = tree.data(id);
    // Otherwise the fields after a large value would double the buffer, which then couldn't reuse the
    // memory of a deleted node.
    out.reserve(data.map_or(0, <[u8]>::len) + FIXED_CONTENT_BYTES);
    jute::put_buffer(out, data);
    jute::put_i64(out, tree.acls.key(tree.acl_id(id)));
    tree.persisted(id).encode(out);
}
