//! Finds the nodes that a recursive delete has removed. Clients delete a subtree from the bottom up, in
//! many transactions, so it's already empty right before its top node is deleted.

use roo_proto::acl::Acl;
use roo_proto::ids::Zxid;
use roo_proto::path::is_under;
use roo_proto::txn::TxnHeader;
use roo_store::error::StoreError;

use crate::changes::{NodeWrite, Operation, for_each_write};
use crate::history::{History, Step};
use crate::replay::Replay;

/// The longest pause within one recursive delete, in ms. It's long enough to span a leader
/// election.
const MAX_PAUSE_MS: i64 = 30_000;

/// How far before a recursive delete to count other deletions in its subtree, in ms.
const LOOKBACK_MS: i64 = 3_600_000;

/// The transactions that deleted a subtree. The log doesn't mark them as one operation, so they are
/// inferred: the deletions in the subtree that one session made in a row, without a long pause and
/// without making any other write to the subtree.
#[derive(Debug)]
pub struct RecursiveDelete<'p> {
    /// The path of the subtree's root.
    top: &'p str,
    /// The transaction that deleted the top node.
    last: TxnHeader,
    /// The first transaction of the recursive delete, judging by the writes observed so far.
    first: Zxid,
    /// The time of the session's latest write to the subtree, if that was a deletion.
    previous_ms: Option<i64>,
    /// The number of deletions in the subtree, by any session, within [`LOOKBACK_MS`] before
    /// `last`.
    recent_deletions: usize,
    /// How many of the `recent_deletions` came before `first`.
    earlier_deletions: usize,
}

/// A node as it was right before its deletion.
#[derive(Clone, Copy, Debug)]
pub struct DeletedNode<'a> {
    pub path: &'a str,
    pub data: Option<&'a [u8]>,
    pub acl: &'a [Acl],
    /// A session id, the encoding of a container or TTL node, or 0.
    pub owner: i64,
}

const fn is_deletion(write: &NodeWrite<'_>) -> bool {
    matches!(write.operation, Operation::Delete | Operation::Reap)
}

impl<'p> RecursiveDelete<'p> {
    /// Starts the search, given the transaction that deleted `top`.
    #[must_use]
    pub const fn ending_with(last: TxnHeader, top: &'p str) -> Self {
        Self {
            top,
            last,
            first: last.zxid,
            previous_ms: None,
            recent_deletions: 0,
            earlier_deletions: 0,
        }
    }

    /// Processes one write. Call this for each write in the log, oldest first.
    pub fn observe(&mut self, header: &TxnHeader, write: &NodeWrite<'_>) {
        if header.zxid > self.last.zxid || !is_under(write.path, self.top) {
            return;
        }
        let is_within = |from: i64, to: i64, ms| to.saturating_sub(from) <= ms;
        if header.client_id == self.last.client_id {
            if !self
                .previous_ms
                .is_some_and(|at| is_within(at, header.time, MAX_PAUSE_MS))
            {
                (self.first, self.earlier_deletions) = (header.zxid, self.recent_deletions);
            }
            self.previous_ms = is_deletion(write).then_some(header.time);
        }
        if is_deletion(write) && is_within(header.time, self.last.time, LOOKBACK_MS) {
            self.recent_deletions += 1;
        }
        // Deletions before this creation belong to an earlier subtree with the same path.
        if write.operation == Operation::Create && write.path == self.top {
            (self.previous_ms, self.recent_deletions) = (None, 0);
        }
    }

    /// The last transaction of the recursive delete.
    #[must_use]
    pub const fn last(&self) -> TxnHeader {
        self.last
    }

    /// The zxid just before the recursive delete began.
    #[must_use]
    pub const fn zxid_before(&self) -> Zxid {
        Zxid(self.first.0.saturating_sub(1))
    }

    /// The number of other deletions in the subtree in the hour before this recursive delete.
    #[must_use]
    pub const fn earlier_deletions(&self) -> usize {
        self.earlier_deletions
    }

    /// Passes each deleted node to `visit`, with its last content, children first. That includes
    /// nodes that others deleted meanwhile, such as containers that had become empty. `replay` must
    /// be at [`RecursiveDelete::zxid_before`].
    ///
    /// # Errors
    /// If a log is damaged, or a record is missing.
    pub fn nodes(
        &self,
        history: &History,
        replay: &mut Replay,
        visit: &mut dyn FnMut(&DeletedNode<'_>),
    ) -> Result<(), StoreError> {
        history.replay(replay, self.last.zxid, |step| {
            let Step::Before(state, _, txn) = step else {
                return Ok(());
            };
            let tree = &state.tree;
            for_each_write(txn, &mut |write| {
                if is_deletion(&write)
                    && is_under(write.path, self.top)
                    && let Some(id) = tree.find(write.path)
                {
                    visit(&DeletedNode {
                        path: write.path,
                        data: tree.data(id),
                        acl: tree.acls.list(tree.acl_id(id)),
                        owner: tree.owner(id),
                    });
                }
            });
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Operation::{Create, Delete, SetData};

    #[test]
    fn a_recursive_delete_is_one_sessions_deletions_in_a_row() {
        // Session 1 deletes /a/x at 0 s. Then comes this write, and session 1 deletes /a.
        for (session, seconds, operation, path, expected) in [
            (1, 1, Delete, "/a/y", (0, 0)),
            (2, 1, Create, "/a/y", (0, 0)),
            (1, 1, SetData, "/ab", (0, 0)),
            (1, 1, SetData, "/a", (2, 1)),
            (1, 60, Delete, "/a/y", (1, 1)),
            (1, 7200, Delete, "/a/y", (1, 0)),
            (2, 1, Create, "/a", (2, 0)),
        ] {
            let header = |zxid, client_id, seconds: i64| TxnHeader {
                zxid: Zxid(zxid),
                client_id,
                cxid: 0,
                time: seconds * 1000,
            };
            let write = |operation, path| NodeWrite {
                operation,
                path,
                data: None,
                acl: None,
            };
            let last = header(3, 1, seconds);
            let mut found = RecursiveDelete::ending_with(last, "/a");
            found.observe(&header(1, 1, 0), &write(Delete, "/a/x"));
            found.observe(&header(2, session, seconds), &write(operation, path));
            found.observe(&last, &write(Delete, "/a"));
            assert_eq!(
                (found.zxid_before().0, found.earlier_deletions()),
                expected,
                "{operation:?} {path} at {seconds} s"
            );
        }
    }
}
