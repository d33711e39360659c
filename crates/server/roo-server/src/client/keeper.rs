//! Supports the protocol extensions of ClickHouse Keeper.
//!
//! A ClickHouse client first reads a node below `/keeper`, to learn which requests the server
//! supports. These nodes are virtual here: they aren't in the tree, so other clients never see
//! them. After reading one, the connection may send all requests of
//! [`roo_proto::op_code::is_keeper_extension`], and its multi and multiRead requests use
//! ClickHouse's format.

use roo_config::ServerConfig;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::Zxid;
use roo_proto::request::{BadRequest, RequestHeader};
use roo_proto::stat::Stat;
use roo_proto::{feed, frame, jute, pages, reply, restore};
use roo_replica::replica::read_path::put_bad_request;
use roo_state::state::State;

use crate::client::connection::Connection;
use crate::client::context::ServeContext;
use crate::client::virtual_nodes::{KEEPER, may_be_virtual_node};
use crate::shared::Shared;

/// The version of the protocol for clients that are too old for feature flags. It stands for flags 0
/// to 2.
pub(crate) const API_VERSION: &str = "3";

/// Flags 0 to 14. In ClickHouse's order, the first one is the highest bit.
const FLAGS: u16 = 0xFFFE;
const CREATE_TTL_FLAG: u16 = 0x8000 >> 12;

/// What to do with a packet.
pub(super) enum Translation {
    /// Serve it as this operation.
    Request(i32),
    /// The request has already been answered with an error.
    Answered,
    /// Wait for the replies to earlier requests.
    Later,
}

/// The feature flags that clients get: none if there are no extensions.
#[must_use]
pub(crate) fn offered_flags(shared: &Shared, config: &ServerConfig, state: &State) -> u16 {
    if config.keeper_extensions && state.tree.find(KEEPER).is_none() {
        supported_flags(shared, config)
    } else {
        0
    }
}

/// The feature flags that work with the current leader.
fn supported_flags(shared: &Shared, config: &ServerConfig) -> u16 {
    match (
        shared.ensemble.has_extensions(),
        config.extended_types_enabled,
    ) {
        (false, _) => 0,
        (true, false) => FLAGS & !CREATE_TTL_FLAG,
        (true, true) => FLAGS,
    }
}

impl ServeContext<'_> {
    /// Maps a request's opcode to the operation to serve, and rejects ClickHouse's opcodes from
    /// other clients. Only needed for ClickHouse clients and for the opcodes of extensions.
    pub(super) fn translate(
        &mut self,
        conn: &mut Connection,
        header: RequestHeader,
    ) -> Translation {
        if let Some(op) = conn.extensions.translate(header.op) {
            Translation::Request(op)
        } else if conn.in_flight.is_empty() {
            self.refuse_unknown(conn, header);
            Translation::Answered
        } else {
            Translation::Later
        }
    }

    /// If `path` is a virtual node, replaces the "no node" reply to a getData with the node's
    /// content. The reply begins at offset `at` in the output.
    pub(super) fn reply_with_virtual_node(
        &self,
        conn: &mut Connection,
        xid: i32,
        path: &str,
        at: usize,
    ) {
        if !may_be_virtual_node(path) {
            return;
        }
        let Some(data) = self.virtual_node_data(conn, path) else {
            return;
        };
        conn.extensions.on_virtual_node_read(path);
        let (out, zxid) = (conn.output.replace_reply(at), self.state.last_zxid());
        let mark = reply::begin(out, xid);
        jute::put_buffer(out, Some(&data));
        let stat = Stat {
            data_length: i32::try_from(data.len()).unwrap_or(i32::MAX),
            ..Stat::default()
        };
        stat.encode(out);
        reply::finish(out, mark, zxid, ErrorCode::OK);
    }

    /// The content of the virtual node at `path`, if there is one.
    // Compat: C-220 in differences.md: Apache has none of the nodes that announce ClickHouse's
    // extensions.
    fn virtual_node_data(&self, conn: &Connection, path: &str) -> Option<Vec<u8>> {
        // Compat: C-227 in differences.md: announces paginated lists of children, which Apache
        // lacks.
        if path == pages::ANNOUNCEMENT {
            return Some(pages::EXTENSIONS.into());
        }
        // Compat: C-331 in differences.md: announces the feed of changes, which Apache lacks.
        if path == feed::ANNOUNCEMENT {
            return self.state.change_buffer().is_enabled().then(Vec::new);
        }
        // Compat: C-354 in differences.md: announces the operations that restore a node's counters,
        // which Apache lacks.
        if path == restore::ANNOUNCEMENT {
            return self.shared.ensemble.has_extensions().then(Vec::new);
        }
        // The HTTP API and the console need the extensions to make conditional writes atomic.
        let flags = if conn.socket.stream().is_local() {
            supported_flags(self.shared, self.config)
        } else {
            offered_flags(self.shared, self.config, self.state)
        };
        let data = match path {
            "/keeper/feature_flags" => flags.to_be_bytes().into(),
            "/keeper/api_version" => API_VERSION.into(),
            "/keeper/max_request_size" => self.config.jute_max_buffer.to_string().into(),
            _ => return None,
        };
        (flags != 0).then_some(data)
    }

    /// Refuses a request as Apache's server refuses unknown ones.
    fn refuse_unknown(&mut self, conn: &mut Connection, header: RequestHeader) {
        let (xid, zxid, bad) = (header.xid, Zxid(-1), BadRequest::Unknown);
        self.count_received(conn);
        let out = conn.output(self.buffer_pool);
        let before = out.len();
        put_bad_request(out, xid, zxid, bad, ErrorCode::UNIMPLEMENTED);
        let size = out.len() - before - frame::LENGTH_SIZE;
        self.record_reply(conn, header.op, xid, zxid, size);
        conn.end();
    }
}
