//! One client's connection: its phase, and the operations that involve several of its parts.
//!
//! - `socket`: the stream, and whether it has input
//! - `buffers`: the input that isn't served yet, and the output that isn't sent yet
//! - `session`, `identity` and `extensions`: who the client is, and what it understands
//! - `waits`: why the input waits

mod buffers;
mod extensions;
mod identity;
mod session;
mod socket;
mod waits;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use roo_base::buffer_pool::BufferPool;
use roo_base::limits;
use roo_proto::acl::Id;
use roo_proto::ids::{SessionId, Time, Zxid};
use roo_telemetry::audit::request::{AuditedRequest, Client};
use roo_telemetry::stats::ConnectionStats;

use self::buffers::{Input, Output};
use self::extensions::Extensions;
use self::identity::Identity;
use self::session::Session;
pub(crate) use self::socket::Socket;
use self::waits::Waits;
pub(crate) use self::waits::{Delay, HeldLogin};
use crate::client::dialect::Dialect;
use crate::client::namespaces::QuotaNamespaces;
use crate::client::shared_output::SharedBody;
use crate::client::work_budget::WorkBudget;

/// The phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Waiting for a handshake or a four-letter word.
    AwaitHandshake,
    /// Waiting for the response to a handshake, a four-letter word or closeSession.
    AwaitAnswer,
    /// Serving a session.
    Serving,
    /// No longer reading. The connection closes when all output is sent.
    Flushing,
    /// About to be closed.
    Dead,
}

/// A request that the replica hasn't answered yet.
#[derive(Debug)]
pub(crate) struct Pending {
    pub op: i32,
    pub xid: i32,
    /// When it arrived.
    pub arrived: Time,
    /// When the request arrived, in microseconds (`Clock::now_us`).
    pub arrived_us: u64,
    /// Its size if it counts as a large request, otherwise 0.
    pub large_bytes: usize,
    pub bytes: usize,
    /// The request itself, if the audit log needs it.
    pub audited: Option<Box<AuditedRequest>>,
    pub namespaces: Option<QuotaNamespaces>,
}

#[derive(Debug)]
pub(crate) struct Connection {
    /// The client's address.
    pub peer: SocketAddr,
    /// Distinguishes this connection from others that have used the same slot.
    pub generation: u32,
    phase: Phase,
    pub socket: Socket,
    /// The wire format, if it isn't Apache's.
    dialect: Option<Box<Dialect>>,
    pub session: Session,
    pub identity: Identity,
    pub extensions: Extensions,
    /// Requests that the replica hasn't answered yet, oldest first.
    pub in_flight: VecDeque<Pending>,
    pub input: Input,
    pub output: Output,
    pub waits: Waits,
    pub stats: Arc<ConnectionStats>,
    pub budget: WorkBudget,
}

impl Connection {
    /// A new connection.
    #[must_use]
    pub(crate) fn new(
        socket: Socket,
        peer: SocketAddr,
        generation: u32,
        ids: Arc<[Id]>,
        stats: Arc<ConnectionStats>,
    ) -> Self {
        Self {
            peer,
            generation,
            phase: Phase::AwaitHandshake,
            socket,
            dialect: None,
            session: Session::NONE,
            identity: Identity::new(ids),
            extensions: Extensions::default(),
            in_flight: VecDeque::new(),
            input: Input::default(),
            output: Output::default(),
            waits: Waits::default(),
            stats,
            budget: WorkBudget::default(),
        }
    }

    pub(crate) const fn phase(&self) -> Phase {
        self.phase
    }

    /// Serves no further packets for now.
    pub(crate) const fn await_answer(&mut self) {
        self.phase = Phase::AwaitAnswer;
    }

    /// Records that the replica has accepted the handshake.
    pub(crate) fn begin_session(&mut self, id: SessionId, timeout_ms: i32) {
        if self.phase == Phase::AwaitAnswer {
            self.phase = Phase::Serving;
        }
        self.session.on_established(id);
        self.stats.session.store(id.0, Ordering::Relaxed);
        self.stats.timeout_ms.store(timeout_ms, Ordering::Relaxed);
    }

    /// Switches to the wire format that the handshake has selected.
    pub(crate) fn use_dialect(&mut self, dialect: Dialect) {
        self.dialect = Some(Box::new(dialect));
    }

    pub(crate) fn dialect(&self) -> Option<&Dialect> {
        self.dialect.as_deref()
    }

    /// Records a reply that has been added to the output.
    #[inline]
    pub(crate) fn record_reply(
        &mut self,
        op: i32,
        xid: i32,
        zxid: Zxid,
        now: Time,
        latency_ms: u64,
    ) {
        self.session.on_reply(zxid);
        self.stats.sent.fetch_add(1, Ordering::Relaxed);
        self.stats.record_reply(op, xid, zxid.0, now, latency_ms);
    }

    /// Memory used by its buffers and its requests in flight, in bytes.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        let listing = self.budget.listing.as_ref();
        let listing_bytes = listing.map_or(0, |listing| listing.names().capacity());
        let buffers = self.input.buffer.capacity() + self.output.memory();
        let socket_and_dialect = self.socket.memory() + self.dialect().map_or(0, Dialect::memory);
        let set_watches_bytes = self
            .budget
            .registration
            .as_ref()
            .map_or(0, |it| it.progress.memory() + it.bytes);
        size_of::<Self>()
            + buffers
            + socket_and_dialect
            + self.budget.bytes_in_flight
            + listing_bytes
            + self
                .budget
                .search
                .as_ref()
                .map_or(0, |it| it.paths().map_or(0, <[u8]>::len))
            + set_watches_bytes
            + self.identity.memory()
    }

    /// Whether the connection takes no more input or output.
    pub(crate) const fn is_closing(&self) -> bool {
        matches!(self.phase, Phase::Dead | Phase::Flushing)
    }

    /// Whether requests must wait until the client has read more. A long list must be read completely,
    /// because its memory is only freed then.
    pub(crate) const fn has_slow_reader(&self, max_unread: usize) -> bool {
        let sends_list = self.budget.list_permit.is_some() && self.budget.listing.is_none();
        self.output.unsent() > if sends_list { 0 } else { max_unread }
    }

    /// Whether to send `bytes` from a shared body instead of copying them. That isn't possible with
    /// ClickHouse's wire format, which rewrites the output.
    #[must_use]
    pub(crate) const fn should_share_body(&self, bytes: &[u8]) -> bool {
        bytes.len() > limits::LIGHT_DATA_BYTES && self.dialect.is_none()
    }

    /// How long the reads that can now be served have waited for a read index or for the scheduler.
    #[must_use]
    pub(crate) const fn waited_ms(&self, now: Time) -> u64 {
        match (self.waits.confirmed_reads_since(), self.budget.deferred_at) {
            (Some(since), _) | (None, Some(since)) => now.millis_since(since),
            (None, None) => 0,
        }
    }

    /// Whether to read from the socket.
    #[must_use]
    pub(crate) fn wants_read(&self) -> bool {
        self.socket.is_readable()
            && self.waits.accepts_input(self.input.len())
            && self.phase != Phase::Dead
    }

    /// Reads once from the socket, without decrypting, and returns the number of bytes.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> usize {
        self.socket.read(buffer).unwrap_or_else(|error| {
            self.on_read_error(&error);
            0
        })
    }

    #[cold]
    fn on_read_error(&mut self, error: &io::Error) {
        tracing::debug!(peer = %self.peer, %error, "cannot read from a client");
        self.phase = Phase::Dead;
    }

    /// Translates received bytes from ClickHouse's wire format, and appends them to `input`. With
    /// empty `bytes`, continues with the data that is already buffered.
    pub(crate) fn translate(&mut self, bytes: &[u8]) {
        let Some(dialect) = &mut self.dialect else {
            return;
        };
        if let Err(error) = dialect.receive(bytes, &mut self.input.buffer) {
            tracing::debug!(peer = %self.peer, %error, "closed a client");
            self.phase = Phase::Dead;
        } else if dialect.has_block() {
            // Decompress the remaining blocks first.
            self.socket.postpone_eof();
        }
    }

    /// Sends up to `WRITE_STEP_BYTES` of pending output. Returns whether output remains that the
    /// socket may accept. An emptied buffer is returned to the pool `spare`.
    pub(crate) fn flush(&mut self, spare: &mut BufferPool) -> bool {
        if let Some(dialect) = &mut self.dialect {
            dialect.send(&mut self.output.buffer);
        }
        let mut left = limits::WRITE_STEP_BYTES;
        loop {
            let result = self.socket.write(&self.output, left);
            let (written, takes_more) = result.unwrap_or_else(|error| {
                tracing::debug!(peer = %self.peer, %error, "cannot write to a client");
                self.phase = Phase::Dead;
                (0, false)
            });
            self.output.advance(written);
            left = left.saturating_sub(written);
            if takes_more && self.output.unsent() == 0 {
                break;
            }
            if !takes_more || left == 0 {
                // A dialect has its own offset in the buffer.
                if self.dialect.is_none() {
                    self.output.drop_sent();
                }
                return takes_more;
            }
        }
        if let Some(dialect) = &mut self.dialect {
            dialect.on_output_sent();
        }
        self.output.release(spare);
        if self.phase == Phase::Flushing {
            self.phase = Phase::Dead;
        }
        false
    }

    /// The output buffer. If it has no memory, takes a buffer from `spare`.
    pub(crate) fn output(&mut self, spare: &mut BufferPool) -> &mut Vec<u8> {
        self.output.writable(spare)
    }

    /// Appends to the output, and returns the memory that the thread must add to its total. That can't wait
    /// for the connection's turn, which may be far off.
    #[inline]
    pub(crate) fn append(&mut self, bytes: &[u8], spare: &mut BufferPool) -> usize {
        self.output(spare).extend_from_slice(bytes);
        self.budget.accounted_bytes += bytes.len();
        bytes.len()
    }

    /// Appends packets that other connections send, too; if possible without a copy.
    pub(crate) fn append_shared(&mut self, packets: &Arc<SharedBody>) {
        if self.dialect.is_none() {
            self.output.push_shared(Arc::clone(packets));
        } else {
            self.output.buffer.extend_from_slice(packets.bytes());
        }
    }

    /// The client, as the audit log names it.
    #[must_use]
    pub(crate) fn client(&self) -> Client<'_> {
        Client {
            session: self.session.id(),
            ids: self.identity.ids(),
            address: self.peer.ip(),
        }
    }

    /// A request of this client, for the audit log.
    #[must_use]
    pub(crate) fn audited_request(&self, op: i32, body: Bytes) -> AuditedRequest {
        AuditedRequest {
            session: self.session.id(),
            ids: Arc::clone(self.identity.ids()),
            address: self.peer.ip(),
            op,
            body,
        }
    }

    /// Keeps the newest request in flight for the audit log.
    pub(crate) fn audit(&mut self, op: i32, body: &Bytes) {
        let audited = Box::new(self.audited_request(op, body.clone()));
        if let Some(pending) = self.in_flight.back_mut() {
            pending.audited = Some(audited);
        }
    }

    /// Stops serving the connection. Pending output is still sent.
    pub(crate) fn end(&mut self) {
        if self.phase != Phase::Dead {
            self.phase = Phase::Flushing;
        }
        self.input = Input::default();
        self.waits.tickets.release();
        self.socket.stop_reading();
        self.stats.reading.store(false, Ordering::Relaxed);
    }

    /// Closes the connection at the end of its round, whether or not its output has been sent.
    pub(crate) const fn kill(&mut self) {
        self.phase = Phase::Dead;
    }

    /// Closes the connection, and drops its output at once.
    pub(crate) fn abort(&mut self) {
        self.kill();
        self.output = Output::default();
    }

    /// Closes the connection: after its output has been sent if `flush` is set, otherwise at once.
    pub(crate) fn close(&mut self, flush: bool) {
        if flush {
            self.end();
        } else {
            self.kill();
        }
    }

    /// Prepares the socket for closing, so that the client still gets what has been sent.
    pub(crate) fn shut_down(&mut self, scratch: &mut [u8]) {
        if let Err(error) = self.socket.shut_down(scratch) {
            self.on_read_error(&error);
        }
    }
}
