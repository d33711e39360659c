//! How much work a connection may cause before others get their turn.
//!
//! Two requests of the same length can differ by a factor of a million in what they cost. So the
//! limits count work rather than bytes received, in units of about 10 ns.

use roo_base::limits;
use roo_proto::ids::Time;
use roo_proto::jute::Reader;
use roo_proto::op_code;
use roo_state::listing::{EphemeralSearch, Listing};
use roo_state::read::{PendingWatches, Registration};
use roo_state::state::State;

use crate::client::keeper;

/// A read of more children or ACL entries than this needs a full turn.
const LIGHT_ENTRIES: usize = 512;

/// Work of receiving a request and finding a node.
const REQUEST: usize = 32;

/// Bytes copied per unit of work.
const COPIED: usize = 64;

/// Work of a system call that writes to a socket.
const WRITE: usize = 600;

/// Bytes sent per unit of work.
pub const SENT: usize = 32;

/// State that a connection keeps from turn to turn.
#[derive(Debug, Default)]
pub struct WorkBudget {
    /// More of the connection's input could be served, but has to wait for a full turn.
    pub is_over: bool,
    /// Since when it has been waiting.
    pub deferred_at: Option<Time>,
    /// The socket may take more of its output, which has to wait for a full turn.
    pub is_sending: bool,
    /// It may send a large output at the end of this round.
    pub had_full_turn: bool,
    /// The progress of the setWatches at the front of its input.
    pub registration: Option<Box<PendingWatches>>,
    /// The partial result of the getChildren at the front of its input.
    pub listing: Option<Box<Listing>>,
    /// The same for a getEphemerals.
    pub search: Option<Box<EphemeralSearch>>,
    /// Bytes of its requests in flight.
    pub bytes_in_flight: usize,
    /// Bytes of memory that its thread has counted for it.
    pub counted: usize,
}

impl WorkBudget {
    /// Whether a part of the request at the front of the input is done.
    #[must_use]
    pub const fn is_within_request(&self) -> bool {
        self.registration.is_some() || self.listing.is_some() || self.search.is_some()
    }

    /// Whether a full turn serves requests, besides sending `unsent` bytes. If it can't send them all,
    /// replies could pile up faster than its turns send them. If it can, the requests must not wait:
    /// there may be new events before every turn.
    #[must_use]
    pub const fn may_serve(&self, unsent: usize) -> bool {
        !self.is_sending || unsent <= limits::WRITE_STEP_BYTES
    }

    /// Whether its unfinished request continues before those of others. Long lists are collected one
    /// after the other: each needs memory until it's complete, and the next client may want the same one.
    #[must_use]
    pub fn keeps_place(&self) -> bool {
        let replay = self.registration.as_ref().map(|it| &it.progress);
        self.is_over && (self.listing.is_some() || replay.is_some_and(Registration::is_catching_up))
    }
}

/// The work of serving a request or passing it on. Each check of an ACL compares all the identities
/// of the connection.
#[must_use]
pub const fn work_of(body: usize, reply: usize, identities: usize) -> usize {
    REQUEST + (body + reply) / COPIED + identities * 4
}

/// The work of writing to a socket in one turn, if this many bytes wait.
#[must_use]
pub fn work_of_write(unsent: usize) -> usize {
    WRITE + unsent.min(limits::WRITE_STEP_BYTES) / SENT
}

/// Whether a read needs a full turn. After a write, it also waits until the write is answered:
/// otherwise the replica thread would serve it in order, while no other thread can use the state.
#[must_use]
pub fn is_heavy(state: &State, op: i32, body: &[u8]) -> bool {
    match op {
        op_code::ADMIN
        | op_code::CHILDREN_PAGE
        | op_code::FEED
        | op_code::MULTI_READ
        | op_code::SET_WATCHES
        | op_code::SET_WATCHES2
        | op_code::GET_EPHEMERALS => true,
        _ if op_code::is_keepers(op) => !op_code::is_write(op),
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
                // Only I/O threads announce extensions.
                return keeper::is_below(&path);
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
