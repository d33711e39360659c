//! Decides for each client request whether the I/O thread that has received it serves it, or passes
//! it to the *replica*: the state machine, on another thread, that puts writes in order.
//!
//! The *read index* is the zxid that a linearizable read must see.

use roo_proto::op_code;

use crate::read_index::ReadIndexState;

/// What an I/O thread does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Serve it from the applied state at once.
    Serve,
    /// Leave it in the connection's input until the leader has confirmed a read index.
    AwaitReadIndex,
    /// Pass it to the replica, which orders it.
    Replica,
}

/// The facts about a server that determine the routes of its requests.
#[derive(Clone, Copy, Debug)]
pub struct Router {
    /// Whether the server is part of an ensemble, where a `sync` must go through the leader.
    pub is_member: bool,
    /// Whether the leader must confirm reads of the tree.
    pub needs_read_index: bool,
    /// See [`crate::Replica::is_stale`]. Only pings take their route then.
    pub is_stale: bool,
}

impl Router {
    /// The route of a request that ends at the offset `end` in its connection's input.
    ///
    /// While the connection has requests `in_flight` at the replica, reads follow them there.
    /// Otherwise a read could overtake an earlier write of the same client.
    #[inline]
    #[must_use]
    pub const fn route(
        self,
        op: i32,
        in_flight: usize,
        read_index: ReadIndexState,
        end: usize,
    ) -> Route {
        if in_flight > 0 || op_code::is_write(op) || (op == op_code::SYNC && self.is_member) {
            Route::Replica
        } else if self.needs_read_index && op_code::reads_tree(op) && !read_index.covers(end) {
            Route::AwaitReadIndex
        } else {
            Route::Serve
        }
    }
}
