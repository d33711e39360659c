//! Forwards admin requests from the client port to the admin thread. The connection's later
//! requests wait for the reply, so that replies stay in order.

use std::sync::atomic::Ordering;

use roo_config::ServerConfig;
use roo_proto::admin::AdminRequest;
use roo_proto::error_code::ErrorCode;
use roo_proto::four_letter_word::FourLetterWord;
use roo_proto::ids::SessionId;
use roo_proto::request::RequestHeader;
use roo_proto::{op_code, reply};
use roo_telemetry::counters::Counters;

use crate::access::{Location, Port, Principal, server_user};
use crate::client::connection::Connection;
use crate::client::serving::Round;
use crate::client::work_budget;
use crate::shared::io_handle::ConnectionKey;

/// The maximum size of an admin request.
const ADMIN_REQUEST_BYTES: usize = 64 * 1024;

impl Connection {
    /// Whether an admin request is in flight. If so, it's the connection's only request in flight.
    pub(super) fn awaits_administration(&self) -> bool {
        let first = self.in_flight.front();
        first.is_some_and(|pending| pending.op == op_code::ADMIN)
    }

    /// Whether the client process runs as the same operating system user as the server.
    pub(super) fn is_server_user(&self, config: &ServerConfig) -> bool {
        let socket = self.stream.socket();
        socket.is_some_and(|socket| server_user::is_server_user(&config.admin, socket, self.peer))
    }

    fn principal(&self, config: &ServerConfig) -> Principal {
        let is_server_user = self.is_server_user(config);
        let ids = self.ids.iter().cloned();
        Principal {
            port: Port::Client,
            address: self.peer,
            // An in-process stream comes from the HTTP gateway, whose caller may be remote.
            location: if self.stream.is_local() {
                Location::Remote
            } else {
                Location::of(self.peer)
            },
            is_secure: self.stats.is_secure.load(Ordering::Relaxed),
            is_server_user,
            ids: ids.chain(is_server_user.then(server_user::id)).collect(),
        }
    }
}

impl Round<'_> {
    /// Queues an admin request. The connection must have no other requests in flight.
    pub(super) fn queue_admin_request(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        body: &[u8],
    ) {
        self.work += work_budget::work_of(body.len(), 0, conn.ids.len());
        let error_code = match AdminRequest::decode(body) {
            Ok(_) if body.len() > ADMIN_REQUEST_BYTES => {
                Counters::inc(&self.shared.stats.counters.admin_request_size);
                ErrorCode::BAD_ARGUMENTS
            }
            Ok(request) => {
                let arguments = request.arguments.into_iter();
                let arguments = arguments.map(|(a, b)| (a.into_owned(), b.into_owned()));
                let call = Call {
                    key: self.key(slot, conn),
                    xid: header.xid,
                    session: conn.session,
                    principal: conn.principal(self.config),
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

/// A four-letter word that a client has sent.
#[derive(Clone, Copy, Debug)]
pub struct WordRequest {
    pub key: ConnectionKey,
    pub word: FourLetterWord,
    /// The trace mask that follows the word `stmk`.
    pub argument: Option<i64>,
}

/// A client's request for a command.
#[derive(Debug)]
pub struct Call {
    pub key: ConnectionKey,
    /// The xid for the reply.
    pub xid: i32,
    pub session: SessionId,
    pub principal: Principal,
    pub command: String,
    pub arguments: Arguments,
}

impl Call {
    /// The value of an argument.
    ///
    /// # Errors
    /// If it's missing.
    pub(crate) fn required(&self, name: &str) -> Result<&str, String> {
        let missing = || format!("{}: the argument {name} is missing", self.command);
        self.arguments.get(name).ok_or_else(missing)
    }
}

/// The arguments of a command, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments(pub Vec<(String, String)>);

impl Arguments {
    /// The first value with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut pairs = self.0.iter();
        pairs.find_map(|(key, value)| (key == name).then_some(value.as_str()))
    }
}
