//! Forwards admin requests from the client port to the admin thread. The connection's later
//! requests wait for the reply, so that replies stay in order.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use roo_credentials::admin_token::{LOGIN_COMMAND, TOKEN_FILE};
use roo_proto::admin::{AdminRequest, AdminResponse};
use roo_proto::error_code::ErrorCode;
use roo_proto::request::RequestHeader;
use roo_proto::{op_code, reply};
use roo_telemetry::counters::Counters;

use crate::access::{Location, Port, Principal};
use crate::client::admin_call::{Arguments, Call};
use crate::client::connection::Connection;
use crate::client::context::ServeContext;
use crate::client::work_budget;

/// The maximum size of an admin request.
const ADMIN_REQUEST_BYTES: usize = 64 * 1024;

impl Connection {
    /// Whether an admin request is in flight. If so, it's the connection's only request in flight.
    pub(super) fn awaits_administration(&self) -> bool {
        let first = self.in_flight.front();
        first.is_some_and(|pending| pending.op == op_code::ADMIN)
    }

    fn principal(&self) -> Principal {
        let mut principal = Principal {
            port: Port::Client,
            address: self.peer,
            location: Location::of(self.peer),
            is_secure: self.stats.is_secure.load(Ordering::Relaxed),
            has_token: false,
            ids: Arc::clone(self.identity.ids()),
        };
        if self.identity.has_token() {
            principal.add_token();
        }
        principal
    }
}

/// Whether a request logs in with the admin token, which needs no other login.
#[cold]
pub(super) fn is_token_login(op: i32, body: &[u8]) -> bool {
    op == op_code::ADMIN
        && body.len() <= ADMIN_REQUEST_BYTES
        && AdminRequest::decode(body).is_ok_and(|it| it.command == LOGIN_COMMAND)
}

impl ServeContext<'_> {
    /// Checks the proof of the admin token, if there is one, and says where the token is.
    fn log_in_with_token(
        &mut self,
        conn: &mut Connection,
        header: RequestHeader,
        request: &AdminRequest<'_>,
    ) {
        let socket = conn.socket.stream().socket();
        let local = socket.and_then(|it| it.local_addr().ok());
        let proof = request.arguments.iter().find(|(name, _)| name == "proof");
        if let (Some(token), Some(local), Some((_, proof))) =
            (&self.shared.admin_token, local, proof)
        {
            let is_accepted = token.accepts_proof(proof, local, conn.session.id().0);
            conn.identity.on_token_proof(is_accepted);
        }
        let file = std::path::absolute(self.config.data_dir.join(TOKEN_FILE)).unwrap_or_default();
        let json = serde_json::json!({ "file": file.to_str() }).to_string();
        let (zxid, out) = (self.state.last_zxid(), conn.output(self.buffer_pool));
        let mark = reply::begin(out, header.xid);
        AdminResponse {
            json: &json,
            data: &[],
        }
        .encode(out);
        reply::finish(out, mark, zxid, ErrorCode::OK);
        self.record_reply(
            conn,
            header.op,
            header.xid,
            zxid,
            reply::HEADER_SIZE + json.len(),
        );
    }

    /// Queues an admin request. The connection must have no other requests in flight.
    pub(super) fn queue_admin_request(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        body: &[u8],
    ) {
        self.work += work_budget::work_of(body.len(), 0, conn.identity.ids().len());
        let error_code = match AdminRequest::decode(body) {
            Ok(_) if body.len() > ADMIN_REQUEST_BYTES => {
                Counters::inc(&self.shared.stats.counters.admin_request_size);
                ErrorCode::BAD_ARGUMENTS
            }
            // Strangers can send this, so it mustn't fill the admin thread's queue.
            Ok(request) if request.command == LOGIN_COMMAND => {
                return self.log_in_with_token(conn, header, &request);
            }
            Ok(request) => {
                let arguments = request.arguments.into_iter();
                let arguments = arguments.map(|(a, b)| (a.into_owned(), b.into_owned()));
                let call = Call {
                    key: self.key(slot, conn),
                    xid: header.xid,
                    session: conn.session.id(),
                    principal: conn.principal(),
                    certificate: conn.identity.certificate_login().cloned(),
                    command: request.command.into_owned(),
                    arguments: Arguments(arguments.collect()),
                };
                // It's safe to record the request after sending it: the admin thread can't reply
                // while this thread holds the lock on its outbox.
                if self.admin_calls.try_send(call).is_ok() {
                    self.record_in_flight(conn, header.op, header.xid, body.len(), 0);
                    return;
                }
                Counters::inc(&self.shared.stats.counters.admin_queue);
                ErrorCode::THROTTLED_OP
            }
            Err(_) => ErrorCode::MARSHALLING_ERROR,
        };
        let zxid = self.state.last_zxid();
        let out = conn.output(self.buffer_pool);
        reply::header_only(out, header.xid, zxid, error_code);
        self.record_reply(conn, header.op, header.xid, zxid, reply::HEADER_SIZE);
    }
}
