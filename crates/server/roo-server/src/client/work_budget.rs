//! Estimates the cost of requests, so that the scheduler can limit each connection's turn. Cheap
//! requests are served at once, in a *light turn*; expensive ones wait for a *full turn*.
//!
//! Two requests of the same length can differ by a factor of a million in what they cost. So the
//! limits count work rather than bytes received, in units of about 10 ns.

use roo_base::limits;
use roo_base::memory::ListPermit;
use roo_proto::ids::Time;
use roo_proto::jute::Reader;
use roo_proto::op_code;
use roo_state::listing::{EphemeralSearch, Listing};
use roo_state::read::{PendingWatches, Registration};
use roo_state::state::State;
use roo_state::tree::NodeId;

use crate::client::virtual_nodes::may_be_virtual_node;

/// A read of more children or ACL entries than this needs a full turn.
const LIGHT_ENTRIES: usize = 512;

/// Work of receiving a request and finding a node.
const REQUEST_WORK: usize = 32;

/// Work of a read that is refused when its reply has grown too large: more than any turn has.
pub(crate) const REFUSED_READ_WORK: usize = 1_000_000;

/// Bytes copied per unit of work.
const COPIED_BYTES_PER_UNIT: usize = 64;

/// Work of a system call that writes to a socket.
const SOCKET_WRITE_WORK: usize = 600;

/// Bytes sent per unit of work.
pub(crate) const SENT_BYTES_PER_UNIT: usize = 32;

/// State that a connection keeps from turn to turn.
#[derive(Debug, Default)]
pub(crate) struct WorkBudget {
    /// More of the connection's input could be served, but has to wait for a full turn.
    pub is_exhausted: bool,
    /// Since when the connection has been waiting for a full turn.
    pub deferred_at: Option<Time>,
    /// The socket may take more of its output, which has to wait for a full turn.
    pub is_sending: bool,
    /// The connection has had a full turn, so it may send a large output at the end of this round.
    pub had_full_turn: bool,
    /// The progress of the setWatches at the front of its input.
    pub registration: Option<Box<PendingWatches>>,
    /// The partial result of the getChildren at the front of its input.
    pub listing: Option<Box<Listing>>,
    /// Held while a long list of children is collected and sent.
    pub list_permit: Option<ListPermit>,
    /// The partial result of the getEphemerals at the front of the connection's input.
    pub search: Option<Box<EphemeralSearch>>,
    /// Bytes of its requests in flight.
    pub bytes_in_flight: usize,
    /// The connection's memory usage in bytes, as last added to its thread's total.
    pub accounted_bytes: usize,
}

impl WorkBudget {
    /// Whether the request at the front of the input has been partly served.
    #[must_use]
    pub(crate) const fn has_partial_request(&self) -> bool {
        self.registration.is_some() || self.listing.is_some() || self.search.is_some()
    }

    /// Whether a full turn may serve requests in addition to sending the `unsent` bytes. It may not
    /// if the backlog is too large for one turn, because replies would pile up. A smaller backlog
    /// must not block requests, or a steady stream of watch events would starve them.
    #[must_use]
    pub(crate) const fn may_serve(&self, unsent: usize) -> bool {
        !self.is_sending || unsent <= limits::WRITE_STEP_BYTES
    }

    /// Whether the connection keeps its position in the scheduler's queue, to finish its partly
    /// served request first. Long lists are collected one at a time, because each needs memory
    /// until it's complete, and the next client may be able to reuse it.
    #[must_use]
    pub(crate) fn keeps_queue_position(&self) -> bool {
        let replay = self.registration.as_ref().map(|it| &it.progress);
        self.is_exhausted
            && (self.listing.is_some() || replay.is_some_and(Registration::is_catching_up))
    }
}

/// The work of serving or forwarding a request, given the sizes of its `body` and `reply` in bytes.
/// The number of `identities` matters because each ACL check compares them all.
#[must_use]
pub(crate) const fn work_of(body: usize, reply: usize, identities: usize) -> usize {
    REQUEST_WORK + (body + reply) / COPIED_BYTES_PER_UNIT + identities * 4
}

/// The work of writing to a socket in one turn, if this many bytes wait.
#[must_use]
pub(crate) fn work_of_write(unsent: usize) -> usize {
    SOCKET_WRITE_WORK + unsent.min(limits::WRITE_STEP_BYTES) / SENT_BYTES_PER_UNIT
}

/// Whether the names of a node's children take more than `max_bytes`.
pub(crate) fn has_longer_list(state: &State, node: NodeId, max_bytes: usize) -> bool {
    let (tree, mut bytes) = (&state.tree, 0);
    tree.cost_below(node) > max_bytes as u64
        && tree.children(node).any(|name| {
            bytes += 4 + name.len();
            bytes > max_bytes
        })
}

/// Whether a read is expensive enough to need a full turn. An expensive read that follows a write
/// also waits for the write's reply. Otherwise, the replica thread would serve it while holding the
/// state's write lock.
#[must_use]
pub(crate) fn is_heavy(state: &State, op: i32, body: &[u8]) -> bool {
    match op {
        op_code::ADMIN
        | op_code::CHILDREN_PAGE
        | op_code::FEED
        | op_code::MULTI_READ
        | op_code::SET_WATCHES
        | op_code::SET_WATCHES2
        | op_code::GET_EPHEMERALS => true,
        _ if op_code::is_keeper_extension(op) => !op_code::is_write(op),
        op_code::GET_DATA
        | op_code::GET_ACL
        | op_code::GET_CHILDREN
        | op_code::GET_CHILDREN2
        | op_code::EXISTS => {
            let path = Reader::new(body).string().ok().flatten();
            let Some(path) = path else {
                return false;
            };
            let Some(node) = state.tree.find(&path) else {
                // Only I/O threads can serve the virtual nodes below `/keeper`.
                return may_be_virtual_node(&path);
            };
            let tree = &state.tree;
            let entries = tree.acls.list(tree.acl_id(node)).len();
            entries > LIGHT_ENTRIES
                || match op {
                    op_code::GET_DATA => {
                        tree.data(node).map_or(0, <[u8]>::len) > limits::LIGHT_DATA_BYTES
                    }
                    op_code::GET_CHILDREN | op_code::GET_CHILDREN2 => {
                        tree.num_children(node) as usize > LIGHT_ENTRIES
                            || has_longer_list(state, node, limits::LIGHT_OUTPUT_BYTES)
                    }
                    _ => false,
                }
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_only_wait_for_more_output_than_a_turn_sends() {
        let budget = WorkBudget {
            is_sending: true,
            ..WorkBudget::default()
        };
        assert!(budget.may_serve(limits::LIGHT_OUTPUT_BYTES + 1));
        assert!(!budget.may_serve(limits::WRITE_STEP_BYTES + 1));
    }
}
