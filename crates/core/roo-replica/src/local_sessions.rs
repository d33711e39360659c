//! Local sessions: only one server knows them, they need no transactions, and they end when their
//! server stops. If the configuration allows it, a local session becomes global when it creates an
//! ephemeral node. Without a leader, all new sessions are local. Java: `LocalSessionTracker`,
//! `UpgradeableSessionTracker`.

use roo_proto::error_code::ErrorCode;
use roo_proto::ids::SessionId;
use roo_proto::keeper::KeeperOp;
use roo_proto::op_code;
use roo_proto::request::{self, Create, MultiOp, Request};

use crate::effect::CloseReason;
use crate::event::OrderedRequest;
use crate::server::{InFlight, Server};
use crate::sessions::Owner;

impl Server {
    /// Closes a local session at its client's request. The reply is sent after those to earlier
    /// requests.
    pub(crate) fn close_local_session(&mut self, ordered: &OrderedRequest) {
        self.sessions.remove(ordered.session);
        self.in_flight.push_back(InFlight::StatusReply {
            conn: ordered.conn,
            xid: ordered.xid,
            code: ErrorCode::OK,
            close: true,
        });
    }

    pub(crate) fn end_local_session(&mut self, session: SessionId, why: CloseReason) {
        let owner = self.sessions.remove(session).and_then(|t| t.owner);
        if let Some(Owner::Connection(conn)) = owner {
            self.close(conn, why);
        }
    }
}

/// Whether a request creates an ephemeral node, alone or in a multi.
pub(crate) fn creates_ephemeral(op: i32, body: &[u8], max_field_bytes: usize) -> bool {
    match request::decode(op, body, max_field_bytes) {
        Ok(Request::Create(create) | Request::Keeper(KeeperOp::CreateIfNotExists(create))) => {
            is_ephemeral(&create)
        }
        Ok(Request::Multi(ops)) => ops.iter().any(|op| match op {
            MultiOp::Create(create) | MultiOp::Keeper(KeeperOp::CreateIfNotExists(create)) => {
                is_ephemeral(create)
            }
            MultiOp::Delete { .. }
            | MultiOp::SetData { .. }
            | MultiOp::Check { .. }
            | MultiOp::Keeper(_) => false,
        }),
        _ => false,
    }
}

/// Whether a create has the mode ephemeral (1) or ephemeral sequential (3). The opcodes for
/// containers and TTL nodes never create an ephemeral node.
fn is_ephemeral(create: &Create<'_>) -> bool {
    matches!(create.op, op_code::CREATE | op_code::CREATE2) && matches!(create.flags, 1 | 3)
}
