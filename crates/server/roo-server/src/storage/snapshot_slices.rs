//! Serialises the state (tree and sessions) as a snapshot, for a file or for a learner. It works in
//! *slices* of a limited number of nodes, and unlocks the state in between, so that the server
//! keeps serving. The snapshot is still consistent, because the state copies a node's old content
//! into it before changing that node.

use parking_lot::RwLockWriteGuard;
use roo_state::snapshot::SnapshotMeta;

use crate::shared::storage_context::StorageContext;

/// Nodes written to a snapshot before others may use the state.
const SNAPSHOT_SLICE_NODES: usize = 256;

/// A snapshot in progress, for a file or a learner.
pub(super) struct Slices<'a> {
    shared: &'a StorageContext,
    pub(super) meta: SnapshotMeta,
    generation: u64,
    /// Minimum size of each part except the last.
    part_bytes: usize,
    bytes: Vec<u8>,
    /// `bytes` holds the first part, which hasn't been returned yet.
    has_first_part: bool,
    done: bool,
}

/// The state was replaced during the snapshot.
pub(super) struct StateReplaced;

impl<'a> Slices<'a> {
    pub(super) fn begin(shared: &'a StorageContext, part_bytes: usize) -> Self {
        let mut bytes = Vec::new();
        let mut state = shared.state.write();
        let meta = state.begin_snapshot(&mut bytes);
        let generation = shared.state.generation();
        drop(state);
        Self {
            shared,
            meta,
            generation,
            part_bytes,
            bytes,
            has_first_part: true,
            done: false,
        }
    }

    /// The next part; `None` after the last one.
    pub(super) fn next(&mut self) -> Result<Option<&[u8]>, StateReplaced> {
        if std::mem::take(&mut self.has_first_part) {
            return Ok(Some(&self.bytes));
        }
        if self.done {
            return Ok(None);
        }
        self.bytes.clear();
        while !self.done && self.bytes.len() < self.part_bytes {
            let mut state = self.shared.state.write_any_time();
            if self.shared.state.generation() != self.generation {
                return Err(StateReplaced);
            }
            self.done = state.snapshot_slice(
                self.meta.id,
                SNAPSHOT_SLICE_NODES,
                self.part_bytes,
                &mut self.bytes,
            );
            // Lets a waiting thread go first. Otherwise the next iteration would take the lock
            // before that thread wakes up.
            RwLockWriteGuard::unlock_fair(state);
        }
        Ok(Some(&self.bytes))
    }
}

/// Aborts an unfinished snapshot, for which the state would keep copying nodes.
impl Drop for Slices<'_> {
    fn drop(&mut self) {
        let mut state = self.shared.state.write_any_time();
        if self.shared.state.generation() == self.generation {
            state.abort_snapshot(self.meta.id);
        }
    }
}
