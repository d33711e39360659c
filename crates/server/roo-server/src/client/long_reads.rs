//! Serves expensive reads in steps, one per scheduler turn, so that other connections aren't
//! delayed: setWatches with long lists, and getChildren and getEphemerals with very many results.
//! Also serves getData and getChildren through the reply cache.

use std::sync::Arc;

use roo_base::limits;
use roo_proto::error_code::ErrorCode;
use roo_proto::feed::Status;
use roo_proto::request::{Request, RequestHeader, SetWatches};
use roo_proto::stat::Stat;
use roo_proto::{frame, jute, reply};
use roo_state::listing::{EphemeralSearch, Listing};
use roo_state::read::{self, Children, ListRequest, PendingWatches, Reader, Registration};
use roo_state::tree::NodeId;
use roo_state::watch::{Modes, WatcherId};

use crate::client::admission::is_set_watches;
use crate::client::connection::Connection;
use crate::client::context::ServeContext;
use crate::client::limit_warnings::{report_gap, report_list};
use crate::client::namespaces::{count_read, name_bytes};
use crate::client::reply_cache::{CacheKey, Lookup};
use crate::client::shared_output::SharedBody;
use crate::client::work_budget;

/// Paths of a setWatches request that are registered at a time.
const SET_WATCHES_STEP: usize = 2_000;

/// A longer list wouldn't fit into a packet, whose length has 31 bits.
const MAX_LIST_BYTES: usize = 2000 << 20;

/// The result of one step of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadProgress {
    /// The caller must serve the request as an ordinary read.
    NotApplicable,
    /// The read continues in the connection's next turn.
    Pending,
    /// The reply has been written.
    Done,
}

impl ServeContext<'_> {
    /// Serves a read that may need several steps or may use the reply cache.
    #[inline]
    pub(super) fn long_read(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        request: &Request<'_>,
    ) -> ReadProgress {
        match request {
            Request::SetWatches(set_watches) => self.set_watches(slot, conn, header, set_watches),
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
                self.get_children_step(slot, conn, header, request)
            }
            // ClickHouse sends this in place of getChildren2, and the reply is the same.
            Request::FilteredList(list) if list.is_plain() => {
                let request = ListRequest {
                    path: &list.path,
                    watch: list.watch,
                    with_stat: true,
                };
                self.get_children_step(slot, conn, header, request)
            }
            Request::GetData { path, watch } => {
                let Some(node) = read::find_listable(self.state, conn.identity.ids(), path) else {
                    return ReadProgress::NotApplicable;
                };
                self.get_data(slot, conn, header, (path, node), *watch);
                ReadProgress::Done
            }
            Request::GetEphemerals { prefix }
                if self.state.tree.count_ephemerals_of(conn.session.id())
                    > limits::LISTING_STEP =>
            {
                self.get_ephemerals_step(conn, header, prefix.as_deref())
            }
            _ => ReadProgress::NotApplicable,
        }
    }

    /// Registers watches after a reconnection, a part of a long list in each turn.
    fn set_watches(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        request: &SetWatches<'_>,
    ) -> ReadProgress {
        let mut progress = Registration::new(SET_WATCHES_STEP, self.shared.clock.wall())
            .without_duplicates(header.xid, &self.io.watches, WatcherId(slot));
        let step = self.set_watches_step(slot, conn, header, request, &mut progress);
        if step == ReadProgress::Pending {
            let pending = PendingWatches::new(progress, request);
            self.work += work_budget::work_of(pending.bytes, 0, 0);
            conn.budget.registration = Some(Box::new(pending));
        }
        step
    }

    /// Any request other than setWatches shows that the client has restored all its watches.
    #[inline]
    pub(super) fn end_restoration(&mut self, slot: u32, header: RequestHeader) {
        if !is_set_watches(header.op) {
            self.io.watches.restorations.end(WatcherId(slot));
        }
    }

    /// Continues a setWatches, if one has begun.
    #[inline]
    pub(super) fn continue_set_watches(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
    ) -> ReadProgress {
        if conn.budget.registration.is_none() {
            return ReadProgress::NotApplicable;
        }
        let pending = conn.budget.registration.take();
        let Some(mut pending) = pending.filter(|_| is_set_watches(header.op)) else {
            return ReadProgress::NotApplicable;
        };
        let step =
            self.set_watches_step(slot, conn, header, &pending.request, &mut pending.progress);
        conn.budget.registration = (step == ReadProgress::Pending).then_some(pending);
        step
    }

    /// Does one step of a setWatches, and replies after the last one.
    fn set_watches_step(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        request: &SetWatches<'_>,
        registration: &mut Registration,
    ) -> ReadProgress {
        let RequestHeader { xid, op } = header;
        let ids = Arc::clone(conn.identity.ids());
        let reader = Reader {
            session: conn.session.id(),
            ids: &ids,
            watcher: WatcherId(slot),
        };
        let out = conn.output(self.buffer_pool);
        let watches = &mut self.io.watches;
        let mut more = registration.advance(self.state, watches, reader, request, out);
        if self.has_restored_too_many(slot, conn) {
            more = Err(ErrorCode::SYSTEM_ERROR);
        }
        self.work += registration.work;
        let paths = request.paths().take(SET_WATCHES_STEP).count();
        self.work += paths.max(1) * work_budget::work_of(0, 0, ids.len());
        if more == Ok(true) {
            conn.budget.is_exhausted = true;
            return ReadProgress::Pending;
        }
        if registration.has_gap {
            report_gap(self.shared, conn, self.now);
        }
        let zxid = Registration::reply_zxid(self.state, request, conn.session.last_zxid());
        let code = more.err().unwrap_or(ErrorCode::OK);
        reply::header_only(conn.output(self.buffer_pool), xid, zxid, code);
        self.record_reply(conn, op, xid, zxid, reply::HEADER_SIZE);
        if code == ErrorCode::SYSTEM_ERROR {
            // The client assumes that its watches are registered. Disconnect it, so that it
            // reconnects and sends them again.
            self.io.watches.remove_watcher(WatcherId(slot));
            conn.end();
        }
        ReadProgress::Done
    }

    /// Answers a request for the changes in a subtree. The client asks again for the next part.
    pub(super) fn serve_feed(&mut self, conn: &mut Connection, header: RequestHeader, body: &[u8]) {
        let (ids, now) = (Arc::clone(conn.identity.ids()), self.shared.clock.wall());
        let out = conn.output(self.buffer_pool);
        let before = out.len();
        let served = read::serve_feed(self.state, &ids, header.xid, body, now, out);
        let size = out.len() - before - frame::LENGTH_SIZE;
        if served.status == Some(Status::Gone) {
            report_gap(self.shared, conn, self.now);
        }
        self.work += served.work + work_budget::work_of(body.len(), size, ids.len());
        self.record_reply(conn, header.op, header.xid, self.state.last_zxid(), size);
    }

    /// Serves one step of a getEphemerals for a session with very many ephemeral nodes.
    fn get_ephemerals_step(
        &mut self,
        conn: &mut Connection,
        header: RequestHeader,
        prefix: Option<&str>,
    ) -> ReadProgress {
        let (state, unfinished) = (self.state, conn.budget.search.take());
        let begin = || Box::new(EphemeralSearch::new(state, conn.session.id()));
        let mut search = unfinished.unwrap_or_else(begin);
        self.work += limits::LISTING_STEP * WORK_PER_CHILD;
        if search.collect(state, prefix, limits::LISTING_STEP) {
            conn.budget.search = Some(search);
            conn.budget.is_exhausted = true;
            return ReadProgress::Pending;
        }
        let out = conn.output(self.buffer_pool);
        let (zxid, size) = (state.last_zxid(), search.paths().map_or(0, <[u8]>::len));
        match search.paths() {
            Ok(paths) => read::serve_collected(state, header.xid, paths, out),
            Err(code) => reply::header_only(out, header.xid, zxid, code),
        }
        self.record_reply(conn, header.op, header.xid, zxid, size);
        ReadProgress::Done
    }

    /// Serves a getChildren, or one step of it if there are very many children. Doesn't apply if
    /// the node is missing or the client may not read it.
    fn get_children_step(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        request: ListRequest<'_>,
    ) -> ReadProgress {
        let mut unfinished = conn.budget.listing.take();
        let state = self.state;
        let Some(node) = read::find_listable(state, conn.identity.ids(), request.path) else {
            return ReadProgress::NotApplicable;
        };
        let content = CacheKey::children(state, self.shared.state.generation(), node);
        let count = state.tree.num_children(node) as usize;
        let lookup = self.cache.look_up(content);
        if !matches!(lookup, Lookup::Found(_)) {
            self.work += count.min(limits::LISTING_STEP) * WORK_PER_CHILD;
            if unfinished.is_none()
                && work_budget::has_longer_list(state, node, self.config.memory.reply)
            {
                unfinished = self.begin_long_list(conn, node);
                if unfinished.is_none() {
                    report_list(self.shared, conn, request.path, self.now);
                    return self.refuse_list(conn, header);
                }
            }
        }
        let names = match lookup {
            Lookup::Found(names) => Some(names),
            Lookup::First if count <= limits::LISTING_STEP && unfinished.is_none() => None,
            Lookup::First | Lookup::Repeated => {
                let mut listing = unfinished.unwrap_or_else(|| Box::new(Listing::new(state, node)));
                if listing.collect(state, node, limits::LISTING_STEP) {
                    if listing.restarts() <= limits::LISTING_RESTARTS {
                        conn.budget.listing = Some(listing);
                        conn.budget.is_exhausted = true;
                        return ReadProgress::Pending;
                    }
                    listing.collect(state, node, usize::MAX);
                    self.work += count * WORK_PER_CHILD;
                }
                Some(self.cache.insert(content, listing.into_names()))
            }
        };
        let shared = names
            .clone()
            .filter(|names| conn.should_share_body(names.bytes()));
        let reader = Reader {
            session: conn.session.id(),
            ids: conn.identity.ids(),
            watcher: WatcherId(slot),
        };
        let children = Children {
            parent: node,
            collected: match shared {
                Some(_) => Some(&[]),
                None => names.as_deref().map(SharedBody::bytes),
            },
        };
        let (out, watches) = (conn.output.writable(self.buffer_pool), &mut self.io.watches);
        let at = out.len();
        let code = read::serve_children(state, watches, reader, header.xid, request, children, out);
        let shared = shared.filter(|_| code == ErrorCode::OK);
        let size = self.finish_reply(conn, header, request.path, at, shared);
        if code == ErrorCode::OK {
            let bytes = name_bytes(size - reply::HEADER_SIZE, count, request.with_stat);
            count_read(&mut self.io.reads, request.path, bytes);
        }
        ReadProgress::Done
    }

    /// Reserves the memory for a long list; `None` if there isn't enough.
    // Compat: C-352 in differences.md: Apache ZooKeeper builds any number of long lists at once.
    fn begin_long_list(&mut self, conn: &mut Connection, node: NodeId) -> Option<Box<Listing>> {
        self.work += self.state.tree.num_children(node) as usize * WORK_PER_CHILD;
        let bytes = Some(Listing::size(self.state, node)).filter(|it| *it < MAX_LIST_BYTES)?;
        // ClickHouse's wire format rewrites the reply, which takes copies.
        let copies = if conn.dialect().is_some() { 4 } else { 1 };
        conn.budget.list_permit = Some(self.shared.memory.admit_list(copies * bytes)?);
        Some(Box::new(Listing::with_capacity(self.state, node, bytes)))
    }

    fn refuse_list(&mut self, conn: &mut Connection, header: RequestHeader) -> ReadProgress {
        let (zxid, code) = (self.state.last_zxid(), ErrorCode::MARSHALLING_ERROR);
        reply::header_only(conn.output(self.buffer_pool), header.xid, zxid, code);
        self.record_reply(conn, header.op, header.xid, zxid, reply::HEADER_SIZE);
        self.work += self.config.memory.reply / work_budget::SENT_BYTES_PER_UNIT;
        ReadProgress::Done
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
        let (state, at) = (self.state, conn.output.end());
        let zxid = state.last_zxid();
        if watch && !self.io.watches.add(WatcherId(slot), path, Modes::DATA) {
            let out = conn.output(self.buffer_pool);
            reply::header_only(out, header.xid, zxid, ErrorCode::SYSTEM_ERROR);
            self.finish_reply(conn, header, path, at, None);
            return;
        }
        let data = state.tree.data(node);
        count_read(&mut self.io.reads, path, data.map_or(0, <[u8]>::len));
        let mut shared = None;
        // Nodes below `/zookeeper` can change without a new zxid, so they can't be cached.
        if conn.should_share_body(data.unwrap_or_default()) && !path.starts_with("/zookeeper/") {
            let content = CacheKey::data(state, self.shared.state.generation(), node);
            shared = match self.cache.look_up(content) {
                Lookup::Found(body) => Some(body),
                Lookup::First => None,
                Lookup::Repeated => {
                    let mut encoded = Vec::new();
                    jute::put_buffer(&mut encoded, data);
                    Some(self.cache.insert(content, encoded))
                }
            };
        }
        let out = conn.output(self.buffer_pool);
        let mark = reply::begin(out, header.xid);
        if shared.is_none() {
            // Otherwise the stat would double the buffer of a large value, and with it what the client is charged.
            out.reserve(frame::LENGTH_SIZE + data.map_or(0, <[u8]>::len) + size_of::<Stat>());
            jute::put_buffer(out, data);
        }
        state.tree.stat(node).encode(out);
        reply::finish(out, mark, zxid, ErrorCode::OK);
        self.finish_reply(conn, header, path, at, shared);
    }

    /// Finishes the reply that begins at offset `at` in the output: inserts the `shared` body, if
    /// any, after its header, and records the reply's statistics. Returns the reply's size.
    #[inline(always)] // Short, and runs for every getData and getChildren.
    fn finish_reply(
        &mut self,
        conn: &mut Connection,
        header: RequestHeader,
        path: &str,
        at: usize,
        shared: Option<Arc<SharedBody>>,
    ) -> usize {
        let mut size = conn.output.end() - (at + frame::LENGTH_SIZE);
        if let Some(body) = shared {
            size += body.bytes().len();
            conn.output.insert_body(at, size, body);
        }
        self.work += work_budget::work_of(path.len(), size, conn.identity.ids().len());
        self.record_reply(conn, header.op, header.xid, self.state.last_zxid(), size);
        size
    }
}

/// The cost of listing one child, in work units of about 10 ns.
const WORK_PER_CHILD: usize = 4;
