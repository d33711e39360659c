//! Reads that must wait: for earlier writes of their session, for a `sync` or, in the stricter read
//! modes, for the leader's read index (the zxid that a linearizable read must see).
//!
//! One request for a read index serves all reads that are waiting at the time. Such a group is
//! called a round. Nothing is written to the log.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::acl::Id;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::Zxid;
use roo_proto::op_code;
use roo_proto::reply;
use roo_proto::request::{self, BadRequest};
use roo_proto::settings::ReadMode;
use roo_state::state::State;

use super::Replica;
use super::roles::RoleState;
use crate::effect::{CloseReason, Deliveries, Effect, OrderedRead};
use crate::event::OrderedRequest;
use crate::event::ReadIndexRequest;
use crate::rounds::NO_LEADER_ROUND;
use crate::server::InFlight;

impl Replica {
    /// Whether reads of the tree must wait for a read index. A leader's must, too, because its
    /// learners may apply a write before it does.
    #[must_use]
    pub const fn needs_read_index(&self) -> bool {
        !matches!(self.server.config.read_mode, ReadMode::Local)
            && !matches!(
                self.role_state,
                RoleState::Standalone(_) | RoleState::ReadOnly
            )
    }

    pub(crate) fn queue_read(&mut self, ordered: OrderedRequest) {
        // A `sync` on the leader waits for a quorum's confirmation. Otherwise a leader that has
        // been replaced without knowing it would serve stale reads after the `sync`.
        let is_sync =
            ordered.op == op_code::SYNC && matches!(self.role_state, RoleState::Leading(_));
        let round = if is_sync || (self.needs_read_index() && op_code::reads_tree(ordered.op)) {
            self.join_round()
        } else {
            0
        };
        let read = InFlight::Read { ordered, round };
        self.server.in_flight.push_back(read);
    }

    /// Handles a read-index request from an I/O thread. If the current role needs no read index,
    /// the request was made under an earlier role. It's confirmed at once, because the state
    /// contains everything that was committed before the role changed.
    pub(crate) fn on_read_index_requested(&mut self, request: ReadIndexRequest) {
        if self.needs_read_index() {
            let round = if self.holds_requests() {
                NO_LEADER_ROUND
            } else {
                self.join_round()
            };
            self.server
                .rounds
                .thread_requests
                .push_back((round, request));
        } else {
            self.server
                .effects
                .push(Effect::ReadIndexConfirmed(request));
        }
    }

    /// Returns the round for a new read.
    fn join_round(&mut self) -> u64 {
        match &mut self.role_state {
            RoleState::Leading(leader) => leader.join_round(&mut self.server),
            RoleState::Learning(learner) => learner.join_round(&mut self.server),
            RoleState::Standalone(_) | RoleState::Looking { .. } | RoleState::ReadOnly => {
                NO_LEADER_ROUND
            }
        }
    }

    /// Whether the state includes everything that a read of this round must see. Round 0 means that
    /// the read needs no read index.
    ///
    /// On a leader this is always true, because all transactions committed before the round began
    /// precede the read in the queue. Waiting for the latest read index there could deadlock: it
    /// may include writes that are queued after the read.
    pub(crate) fn has_reached_read_index(&self, state: &State, round: u64) -> bool {
        round == 0
            || self.role_state.proposer().is_some()
            || self.server.rounds.is_index_applied(state)
    }
}

/// Executes a queued read, or refuses a request that can't be decoded.
pub(crate) fn execute_queued_read(
    state: &State,
    ordered: &OrderedRequest,
    max_field_bytes: usize,
    deliveries: &mut dyn Deliveries,
) {
    let OrderedRequest {
        conn,
        session,
        xid,
        op,
        ..
    } = *ordered;
    match request::decode(op, &ordered.body, max_field_bytes) {
        Ok(request) => {
            let ids: &Arc<[Id]> = &ordered.ids;
            deliveries.read(
                state,
                &OrderedRead {
                    conn,
                    session,
                    xid,
                    ids,
                    request,
                },
            );
        }
        Err(bad) => {
            let zxid = if bad == BadRequest::Unknown {
                Zxid(-1)
            } else {
                state.last_zxid()
            };
            if let Some(code) = bad.code() {
                deliveries.reply(conn, &mut |out| put_bad_request(out, xid, zxid, bad, code));
            }
            if matches!(bad, BadRequest::Unknown | BadRequest::Fatal) {
                deliveries.close(conn, CloseReason::SessionClosed);
            }
        }
    }
}

/// Writes the reply to a request that can't be decoded.
pub fn put_bad_request(out: &mut Vec<u8>, xid: i32, zxid: Zxid, bad: BadRequest, code: ErrorCode) {
    let mark = reply::begin(out, xid);
    if bad == BadRequest::MalformedMultiRead {
        reply::multi_end(out);
    }
    reply::finish(out, mark, zxid, code);
}
