//! Reads that take too long for one turn and are served in parts: setWatches with long lists, and
//! getChildren and getEphemerals with very many results. Also the replies that the cache may have.

use std::sync::Arc;

use roo_base::limits;
use roo_proto::error_code::ErrorCode;
use roo_proto::feed::Status;
use roo_proto::frame;
use roo_proto::jute;
use roo_proto::reply;
use roo_proto::request::{Request, RequestHeader, SetWatches};
use roo_state::listing::{EphemeralSearch, Listing};
use roo_state::read::{self, Children, ListRequest, PendingWatches, Reader, Registration};
use roo_state::tree::NodeId;
use roo_state::watch::{Modes, WatcherId};

use crate::client::admission::is_set_watches;
use crate::client::connection::Connection;
use crate::client::limit_warnings::report_gap;
use crate::client::reply_cache::{Content, Lookup};
use crate::client::serving::Round;
use crate::client::shared_output::SharedBody;
use crate::client::work_budget;

/// Paths of a setWatches request that are registered at a time.
const SET_WATCHES_STEP: usize = 2_000;

impl Round<'_> {
    /// Serves a read of these kinds, and returns whether it's done; `None` for other reads.
    #[inline]
    pub(super) fn long_read(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        request: &Request<'_>,
    ) -> Option<bool> {
        match request {
            Request::SetWatches(again) => Some(self.set_watches(slot, conn, header, again)),
            Request::GetChildren {
                path,
                watch,
                with_stat,
            } => {
                let request = ListRequest {
                    path,
                    watch: *watch,
                    with_stat: *with_stat,
                };
                self.list(slot, conn, header, request)
            }
            Request::GetData { path, watch } => {
                let node = read::listable(self.state, &conn.ids, path)?;
                self.get_data(slot, conn, header, (path, node), *watch);
                Some(true)
            }
            Request::GetEphemerals { prefix }
                if self.state.tree.count_ephemerals_of(conn.session) > limits::LISTING_STEP =>
            {
                Some(self.search(conn, header, prefix.as_deref()))
            }
            _ => None,
        }
    }

    /// Registers watches after a reconnection, a part of a long list in each turn.
    fn set_watches(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        again: &SetWatches<'_>,
    ) -> bool {
        let mut progress = Registration::new(SET_WATCHES_STEP);
        let is_done = self.register(slot, conn, header, again, &mut progress);
        if !is_done {
            let pending = PendingWatches::new(progress, again);
            self.work += work_budget::work_of(pending.bytes, 0, 0);
            conn.budget.registration = Some(Box::new(pending));
        }
        is_done
    }

    /// Continues a setWatches, and returns whether it's done; `None` if none has begun.
    #[inline]
    pub(super) fn continue_set_watches(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
    ) -> Option<bool> {
        let pending = conn.budget.registration.take();
        let mut pending = pending.filter(|_| is_set_watches(header.op))?;
        let is_done = self.register(slot, conn, header, &pending.request, &mut pending.progress);
        conn.budget.registration = (!is_done).then_some(pending);
        Some(is_done)
    }

    /// Does one step of a setWatches, and replies after the last one.
    fn register(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        again: &SetWatches<'_>,
        registration: &mut Registration,
    ) -> bool {
        let RequestHeader { xid, op } = header;
        let ids = Arc::clone(&conn.ids);
        let reader = Reader {
            session: conn.session,
            ids: &ids,
            watcher: WatcherId(slot),
        };
        let out = conn.output(self.spare);
        let watches = &mut self.io.watches;
        let more = registration.advance(self.state, watches, reader, again, out);
        self.work += registration.work;
        let paths = again.paths().take(SET_WATCHES_STEP).count();
        self.work += paths.max(1) * work_budget::work_of(0, 0, ids.len());
        if more == Ok(true) {
            conn.budget.is_over = true;
            return false;
        }
        if registration.has_gap {
            report_gap(self.shared, conn, self.now);
        }
        let zxid = Registration::reply_zxid(self.state, again, conn.last_zxid);
        let code = more.err().unwrap_or(ErrorCode::OK);
        reply::header_only(conn.output(self.spare), xid, zxid, code);
        self.replied(conn, op, xid, zxid, reply::HEADER_SIZE);
        if code == ErrorCode::THROTTLED_OP {
            // The client believes that it has these watches. After it has reconnected, it registers
            // them again.
            conn.end();
        }
        true
    }

    /// Answers a request for the changes in a subtree. The client asks again for the next part.
    pub(super) fn feed(&mut self, conn: &mut Connection, header: RequestHeader, body: &[u8]) {
        let ids = Arc::clone(&conn.ids);
        let out = conn.output(self.spare);
        let before = out.len();
        let served = read::serve_feed(self.state, &ids, header.xid, body, out);
        let size = out.len() - before - frame::LENGTH_SIZE;
        if served.status == Some(Status::Gone) {
            report_gap(self.shared, conn, self.now);
        }
        self.work += served.work + work_budget::work_of(body.len(), size, ids.len());
        self.replied(conn, header.op, header.xid, self.state.last_zxid(), size);
    }

    /// Searches the ephemeral nodes of a session that has very many, a part of them in each turn.
    fn search(
        &mut self,
        conn: &mut Connection,
        header: RequestHeader,
        prefix: Option<&str>,
    ) -> bool {
        let (state, unfinished) = (self.state, conn.budget.search.take());
        let begin = || Box::new(EphemeralSearch::new(state, conn.session));
        let mut search = unfinished.unwrap_or_else(begin);
        self.work += limits::LISTING_STEP * LISTED_WORK;
        if search.collect(state, prefix, limits::LISTING_STEP) {
            conn.budget.search = Some(search);
            conn.budget.is_over = true;
            return false;
        }
        let out = conn.output(self.spare);
        let (zxid, size) = (state.last_zxid(), search.paths().map_or(0, <[u8]>::len));
        match search.paths() {
            Ok(paths) => read::serve_collected(state, header.xid, paths, out),
            Err(code) => reply::header_only(out, header.xid, zxid, code),
        }
        self.replied(conn, header.op, header.xid, zxid, size);
        true
    }

    /// Lists the children of a node, a part of them in each turn if there are very many; `None` if
    /// the request is refused.
    fn list(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        request: ListRequest<'_>,
    ) -> Option<bool> {
        let unfinished = conn.budget.listing.take();
        let state = self.state;
        let node = read::listable(state, &conn.ids, request.path)?;
        let content = Content::children(state, self.shared.state.generation(), node);
        let count = state.tree.num_children(node) as usize;
        let lookup = self.cache.look_up(content);
        if !matches!(lookup, Lookup::Found(_)) {
            self.work += count.min(limits::LISTING_STEP) * LISTED_WORK;
        }
        let names = match lookup {
            Lookup::Found(names) => Some(names),
            Lookup::First if count <= limits::LISTING_STEP => None,
            Lookup::First | Lookup::Repeated => {
                let mut listing = unfinished.unwrap_or_else(|| Box::new(Listing::new(state, node)));
                if listing.collect(state, node, limits::LISTING_STEP) {
                    if listing.restarts() <= limits::LISTING_RESTARTS {
                        conn.budget.listing = Some(listing);
                        conn.budget.is_over = true;
                        return Some(false);
                    }
                    listing.collect(state, node, usize::MAX);
                    self.work += count * LISTED_WORK;
                }
                Some(self.cache.keep(content, listing.names().clone()))
            }
        };
        let shared = names.clone().filter(|names| conn.shares(names.bytes()));
        let ids = Arc::clone(&conn.ids);
        let reader = Reader {
            session: conn.session,
            ids: &ids,
            watcher: WatcherId(slot),
        };
        let children = Children {
            of: node,
            collected: match shared {
                Some(_) => Some(&[]),
                None => names.as_deref().map(SharedBody::bytes),
            },
        };
        let (out, watches) = (conn.output(self.spare), &mut self.io.watches);
        let at = out.len();
        let code = read::serve_listed(state, watches, reader, header.xid, request, children, out);
        let shared = shared.filter(|_| code == ErrorCode::OK);
        self.complete(conn, header, request.path, at, shared);
        Some(true)
    }

    /// Answers a getData for a node that the client may read.
    fn get_data(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        (path, node): (&str, NodeId),
        watch: bool,
    ) {
        let (state, at) = (self.state, conn.output.len());
        let zxid = state.last_zxid();
        if watch && !self.io.watches.add(WatcherId(slot), path, Modes::DATA) {
            let out = conn.output(self.spare);
            reply::header_only(out, header.xid, zxid, ErrorCode::THROTTLED_OP);
            return self.complete(conn, header, path, at, None);
        }
        let data = state.tree.data(node);
        let mut shared = None;
        // The server changes its own nodes without a transaction.
        if conn.shares(data.unwrap_or_default()) && !path.starts_with("/zookeeper/") {
            let content = Content::data(state, self.shared.state.generation(), node);
            shared = match self.cache.look_up(content) {
                Lookup::Found(body) => Some(body),
                Lookup::First => None,
                Lookup::Repeated => {
                    let mut encoded = Vec::new();
                    jute::put_buffer(&mut encoded, data);
                    Some(self.cache.keep(content, encoded))
                }
            };
        }
        let out = conn.output(self.spare);
        let mark = reply::begin(out, header.xid);
        if shared.is_none() {
            jute::put_buffer(out, data);
        }
        state.tree.stat(node).encode(out);
        reply::finish(out, mark, zxid, ErrorCode::OK);
        self.complete(conn, header, path, at, shared);
    }

    /// Counts the reply that begins at `at` in the output. If it lacks a shared body, inserts that
    /// after its header.
    fn complete(
        &mut self,
        conn: &mut Connection,
        header: RequestHeader,
        path: &str,
        at: usize,
        shared: Option<Arc<SharedBody>>,
    ) {
        let header_at = at + frame::LENGTH_SIZE;
        let mut size = conn.output.len() - header_at;
        if let Some(body) = shared {
            size += body.bytes().len();
            let length = i32::try_from(size).unwrap_or(i32::MAX);
            conn.output[at..header_at].copy_from_slice(&length.to_be_bytes());
            conn.shared_output
                .push(header_at + reply::HEADER_SIZE, body);
        }
        self.work += work_budget::work_of(path.len(), size, conn.ids.len());
        self.replied(conn, header.op, header.xid, self.state.last_zxid(), size);
    }
}

/// Work of listing one child.
const LISTED_WORK: usize = 4;
