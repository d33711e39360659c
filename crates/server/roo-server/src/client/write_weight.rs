//! Estimates what a write costs the ensemble, and lets a large one wait for its turn
//! ([`crate::shared::large_writes`]). A unit of weight is as much memory and work as a byte of data.

use roo_proto::acl::Id;
use roo_proto::keeper::KeeperOp;
use roo_proto::op_code;
use roo_proto::request::{self, MultiOp, Request};
use roo_state::state::State;
use roo_telemetry::counters::Counters;

use crate::client::connection::Connection;
use crate::client::context::ServeContext;
use crate::security::auth;

/// Lighter writes are only limited by their number.
const MAX_LIGHT_WEIGHT: usize = 4096;

/// Operations and ACL entries take this many times their size once they are decoded.
const LIST_FACTOR: usize = 8;

/// Identities of up to this size add little, even if an ACL repeats them.
const SMALL_IDS_BYTES: usize = 256;

/// The scheme that stands for all of the client's identities, with the last byte of its length.
const AUTH_SCHEME: &[u8] = b"\x04auth";

/// The weight of a request. No transaction is longer than `max_txn_bytes`.
#[inline]
fn weight(state: &State, op: i32, body: &[u8], ids: &[Id], max_txn_bytes: usize) -> usize {
    // A follower sends the identities with each write.
    let id_bytes = auth::bytes_of(ids);
    let plain_bytes = match op {
        op_code::MULTI | op_code::KEEPER_MULTI | op_code::SET_ACL | op_code::REMOVE_RECURSIVE => 0,
        op_code::CREATE
        | op_code::CREATE2
        | op_code::CREATE_CONTAINER
        | op_code::CREATE_TTL
        | op_code::CREATE_IF_NOT_EXISTS => {
            let mut fields = roo_proto::jute::Reader::new(body);
            let mut next_length = || fields.buffer().ok().flatten().map_or(0, <[u8]>::len);
            next_length() + next_length()
        }
        _ => return body.len() + id_bytes * LIST_FACTOR,
    };
    let mut added = 0;
    if id_bytes > SMALL_IDS_BYTES {
        added += id_bytes
            * body
                .windows(AUTH_SCHEME.len())
                .filter(|it| *it == AUTH_SCHEME)
                .count();
    }
    if matches!(op, op_code::KEEPER_MULTI | op_code::REMOVE_RECURSIVE) {
        added += removed_bytes(state, op, body, max_txn_bytes);
    }
    plain_bytes + (body.len() - plain_bytes + id_bytes + added.min(max_txn_bytes)) * LIST_FACTOR
}

/// The size of the subtrees that a request deletes recursively, without their data.
fn removed_bytes(state: &State, op: i32, body: &[u8], max_length: usize) -> usize {
    let bytes = |op: &KeeperOp<'_>| match op {
        KeeperOp::RemoveRecursive { path, .. } => state.tree.find(path).map_or(0, |top| {
            state.tree.cost_below(top) - state.tree.descendant_totals(top).1
        }),
        _ => 0,
    };
    let total = match request::decode(op, body, max_length) {
        Ok(Request::Keeper(op)) => bytes(&op),
        Ok(Request::Multi(ops)) => ops
            .iter()
            .map(|op| {
                if let MultiOp::Keeper(op) = op {
                    bytes(op)
                } else {
                    0
                }
            })
            .sum(),
        _ => 0,
    };
    usize::try_from(total).map_or(max_length, |it| it.min(max_length))
}

impl ServeContext<'_> {
    /// Whether a request for the replica must wait for other large ones. If it's large, the connection
    /// has a ticket for it afterwards.
    #[inline]
    pub(super) fn awaits_large_writes(
        &self,
        slot: u32,
        conn: &mut Connection,
        op: i32,
        body: &[u8],
    ) -> bool {
        if let Some(is_admitted) = conn.waits.tickets.is_write_admitted() {
            return !is_admitted;
        }
        let weight = weight(
            self.state,
            op,
            body,
            conn.identity.ids(),
            self.config.max_record_bytes(),
        );
        if weight <= MAX_LIGHT_WEIGHT {
            return false;
        }
        let (clients, wake) = (&self.shared.clients, self.waker(slot));
        let ticket = clients.large_writes.enter(weight, wake);
        let must_wait = conn.waits.tickets.queue_write(ticket);
        if must_wait {
            Counters::inc(&self.shared.stats.counters.large_writes);
        }
        must_wait
    }
}
