//! Finds the nodes whose sequence numbers run out. A node's `cversion` counts the children that it ever
//! had, and numbers the next sequential one. At `i32::MAX`, the node can't get any more of those.

use super::{NodeId, Tree, sequence_counter};

/// Three quarters of the sequence numbers. At 100 creates a second, the rest lasts for two months.
const WARNING_THRESHOLD: u32 = 3 << 29;

const fn is_long(cversion: i32) -> bool {
    cversion.cast_unsigned() >= WARNING_THRESHOLD
}

impl Tree {
    /// The node that has used the most sequence numbers, and their count, if that is over three quarters of
    /// them. The count is 2^31 if none is left.
    #[must_use]
    pub fn longest_sequence(&self) -> Option<(NodeId, u32)> {
        /// Bounds the work. It takes days to exhaust one counter, but a restore can bring in any number.
        const MAX_COMPARED: usize = 1_000;
        let used = |id: &NodeId| match sequence_counter(self.persisted(*id).cversion) {
            i32::MAX => (*id, 1 << 31),
            used => (*id, used.cast_unsigned()),
        };
        let nodes = self.long_sequences.iter().take(MAX_COMPARED);
        nodes.map(used).max_by_key(|(_, used)| *used)
    }

    /// All nodes that have used over three quarters of their sequence numbers.
    pub fn long_sequences(&self) -> impl Iterator<Item = NodeId> {
        self.long_sequences.iter().copied()
    }

    /// Call this when a node's `cversion` changes. It's 0 while the node doesn't exist.
    #[inline]
    pub(super) fn track_sequence(&mut self, id: NodeId, old: i32, new: i32) {
        match (is_long(old), is_long(new)) {
            (false, true) => drop(self.long_sequences.insert(id)),
            (true, false) => drop(self.long_sequences.remove(&id)),
            _ => {}
        }
    }
}
