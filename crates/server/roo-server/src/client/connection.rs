//! One client's stream and buffers.
//!
//! `input` holds incomplete packets and those that can't be served yet. `output` holds bytes that
//! the socket can't take yet. While the client is idle, both are empty and use no memory.
//!
//! Input may have to wait for the connection's *turn* on its I/O thread; the rate limit of a
//! *tenant* (a subtree or client identity with its own limits); a *read index* (the zxid that a
//! linearizable read must see, which the leader confirms); or a renewal of the server's *lease*
//! (the time for which it may serve clients without hearing from a leader).

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use roo_base::buffer_pool::BufferPool;
use roo_base::limits;
use roo_proto::acl::Id;
use roo_proto::ids::{SessionId, Time, Zxid};
use roo_replica::read_index::ReadIndexState;
use roo_sasl::{SaslError, ServerExchange, Step};
use roo_telemetry::audit::request::{AuditedRequest, Client};
use roo_telemetry::stats::ConnectionStats;

use crate::client::dialect::Dialect;
use crate::client::membership::Membership;
use crate::client::shared_output::SharedOutput;
use crate::client::stream::Stream;
use crate::client::transport::Transport;
use crate::client::work_budget::WorkBudget;
use crate::shared::io_handle::NO_SESSION;
use crate::shared::large_writes::Ticket;

/// The maximum number of slices in one vectored write.
const WRITE_PIECES: usize = 32;

/// The memory of an identity, with its copy in an index.
const ID_BYTES: usize = 320;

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
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub stream: Stream,
    pub transport: Transport,
    /// The client's address.
    pub peer: SocketAddr,
    /// Distinguishes this connection from others that have used the same slot.
    pub generation: u32,
    pub phase: Phase,
    /// Its session, 0 before the handshake.
    pub session: SessionId,
    /// The highest zxid in its handshake and its replies. No later reply may have a lower one.
    pub last_zxid: Zxid,
    /// The client's proven identities.
    pub ids: Arc<[Id]>,
    /// Whether the client has logged in with the admin token.
    pub has_token: bool,
    /// The use of its certificate, in an ensemble of `roo init`.
    pub certificate_login: Option<Arc<roo_credentials::trust_store::Login>>,
    /// Whether the certificate must be checked again before the first request. At the TLS
    /// handshake, the server may not have caught up yet.
    pub needs_certificate_check: bool,
    /// Requests that the replica hasn't answered yet, oldest first.
    pub in_flight: VecDeque<Pending>,
    /// Input that hasn't been served yet.
    pub input: Vec<u8>,
    /// Output. The bytes from `sent` on haven't been sent yet.
    pub output: Vec<u8>,
    /// How many bytes of `output` have been sent.
    pub sent: usize,
    /// Large reply bodies that are shared with other connections, and are sent interleaved with
    /// `output`.
    pub shared_output: SharedOutput,
    /// The socket may have more to read.
    pub readable: bool,
    /// All input has been read: the stream is at its end.
    pub at_eof: bool,
    /// The complete packets in `input` must wait for replies to earlier ones.
    pub paused: bool,
    /// How far the reads at the front of `input` may be served, if they need a read index.
    pub read_index: ReadIndexState,
    /// Since when its reads have been waiting for a read index.
    pub read_index_since: Time,
    /// The kernel has reported that the client will send no more. Earlier data may still be unread.
    pub hung_up: bool,
    /// Since when the request throttle has been holding back the first packet in `input`.
    pub throttled_since: Option<Time>,
    /// Since when `input` has been waiting for a renewal of the server's lease, or for the end of a
    /// partly applied transaction.
    pub awaiting_lease_since: Option<Time>,
    /// When its next request is served, if a tenant's limit slows it down.
    pub delayed_until: Option<Time>,
    /// From when its next renewal of the session's lease is exempt from tenants' limits.
    pub next_free_renewal: Time,
    /// The delayed request will be rejected, because it exceeds a tenant's rate limit by too much.
    pub is_over_limit: bool,
    /// The place in the queue of the large write at the front of `input`.
    pub write_ticket: Option<Ticket>,
    /// The memory for the large packet at the front of `input`, and until when to wait for it.
    pub input_ticket: Option<(Ticket, Time)>,
    pub awaits_input_memory: bool,
    /// `input` waits for the end of a partly applied transaction. Pings are still read and answered.
    pub awaits_transaction: bool,
    /// Whether the handshake has resumed an existing session.
    pub is_resumed: bool,
    /// The timeout of the session that would be left behind if the connection ended now.
    pub open_session_timeout: Option<std::time::Duration>,
    /// The cached tenants of this connection; `None` until a limit is first checked.
    pub membership: Option<Box<Membership>>,
    /// `globalOutstandingLimit` is holding back some of `input`.
    pub is_held_by_global_limit: bool,
    /// The connection is in its thread's `wait_queue` for the request throttle.
    pub is_in_wait_queue: bool,
    pub stats: Arc<ConnectionStats>,
    pub budget: WorkBudget,
    /// The client knows about the extensions of ClickHouse Keeper.
    pub speaks_keeper: bool,
    /// Whether the client has read [`roo_proto::restore::ANNOUNCEMENT`].
    pub speaks_restore: bool,
    /// The wire format, if it isn't Apache's.
    pub dialect: Option<Box<Dialect>>,
    /// The state of the client's SASL login. A connection gets only one attempt.
    pub login: Option<Box<ServerExchange>>,
    pub held_login: Option<HeldLogin>,
}

impl Connection {
    /// A new connection.
    #[must_use]
    pub(crate) fn new(
        stream: Stream,
        transport: Transport,
        peer: SocketAddr,
        generation: u32,
        ids: Arc<[Id]>,
        stats: Arc<ConnectionStats>,
    ) -> Self {
        Self {
            stream,
            transport,
            peer,
            generation,
            phase: Phase::AwaitHandshake,
            session: NO_SESSION,
            last_zxid: Zxid::ZERO,
            ids,
            has_token: false,
            certificate_login: None,
            needs_certificate_check: false,
            in_flight: VecDeque::new(),
            input: Vec::new(),
            output: Vec::new(),
            sent: 0,
            shared_output: SharedOutput::default(),
            readable: true,
            at_eof: false,
            paused: false,
            read_index: ReadIndexState::Idle,
            read_index_since: Time(0),
            hung_up: false,
            throttled_since: None,
            awaiting_lease_since: None,
            delayed_until: None,
            next_free_renewal: Time(0),
            is_over_limit: false,
            write_ticket: None,
            input_ticket: None,
            awaits_input_memory: false,
            awaits_transaction: false,
            is_resumed: false,
            open_session_timeout: None,
            membership: None,
            is_held_by_global_limit: false,
            is_in_wait_queue: false,
            stats,
            budget: WorkBudget::default(),
            speaks_keeper: false,
            speaks_restore: false,
            dialect: None,
            login: None,
            held_login: None,
        }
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
        self.last_zxid = self.last_zxid.max(zxid);
        self.stats.sent.fetch_add(1, Ordering::Relaxed);
        self.stats.record_reply(op, xid, zxid.0, now, latency_ms);
    }

    /// Memory used by its buffers and its requests in flight, in bytes.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        let listing = self.budget.listing.as_ref();
        let listing_bytes = listing.map_or(0, |listing| listing.names().capacity());
        let buffers = self.input.capacity() + self.output.capacity() + self.transport.memory();
        let stream_and_dialect =
            self.stream.memory() + self.dialect.as_ref().map_or(0, |it| it.memory());
        let set_watches_bytes = self
            .budget
            .registration
            .as_ref()
            .map_or(0, |it| it.progress.memory() + it.bytes);
        size_of::<Self>()
            + buffers
            + stream_and_dialect
            + self.budget.bytes_in_flight
            + listing_bytes
            + self
                .budget
                .search
                .as_ref()
                .map_or(0, |it| it.paths().map_or(0, <[u8]>::len))
            + self.shared_output.memory()
            + set_watches_bytes
            + self.ids.len() * ID_BYTES
    }

    /// Forgets why the input has waited, before another attempt to serve it.
    pub(crate) const fn resume(&mut self) {
        (
            self.paused,
            self.awaits_input_memory,
            self.awaits_transaction,
        ) = (false, false, false);
    }

    /// Whether the connection takes no more input or output.
    pub(crate) const fn is_closing(&self) -> bool {
        matches!(self.phase, Phase::Dead | Phase::Flushing)
    }

    /// Number of bytes that wait to be sent.
    #[must_use]
    pub(crate) const fn unsent(&self) -> usize {
        self.output.len() - self.sent + self.shared_output.unsent()
    }

    /// Whether requests must wait until the client has read more. A long list must be read completely,
    /// because its memory is only freed then.
    pub(crate) const fn has_slow_reader(&self, max_unread: usize) -> bool {
        let sends_list = self.budget.list_permit.is_some() && self.budget.listing.is_none();
        self.unsent() > if sends_list { 0 } else { max_unread }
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
        match self.read_index {
            ReadIndexState::Confirmed { .. } => now.millis_since(self.read_index_since),
            ReadIndexState::Idle | ReadIndexState::Waiting | ReadIndexState::Requested { .. } => {
                match self.budget.deferred_at {
                    Some(since) => now.millis_since(since),
                    None => 0,
                }
            }
        }
    }

    /// Whether to read from the socket. While requests wait for a read index, a limited amount of
    /// further input is accepted, so that the next read index covers more requests.
    #[must_use]
    pub(crate) fn wants_read(&self) -> bool {
        let takes_more = !self.paused
            || ((self.read_index.is_waiting() || self.awaits_transaction)
                && self.input.len() < limits::READ_STEP_BYTES);
        self.readable && takes_more && self.phase != Phase::Dead
    }

    /// Reads once from the socket and returns the number of bytes. Sets `readable` and `at_eof`.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> usize {
        loop {
            match self.stream.read(buffer) {
                Ok(0) => {
                    self.readable = false;
                    self.at_eof = true;
                    return 0;
                }
                Ok(n) => {
                    // A short read has emptied the socket, and new data will cause another event.
                    // But if the end of the input was reported together with these bytes, no
                    // further event follows.
                    self.readable = n == buffer.len() || self.hung_up;
                    return n;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.readable = false;
                    return 0;
                }
                Err(error) => {
                    tracing::debug!(peer = %self.peer, %error, "cannot read from a client");
                    self.readable = false;
                    self.phase = Phase::Dead;
                    return 0;
                }
            }
        }
    }

    /// Translates received bytes from ClickHouse's wire format, and appends them to `input`. With
    /// empty `bytes`, continues with the data that is already buffered.
    pub(crate) fn translate(&mut self, bytes: &[u8]) {
        let Some(dialect) = &mut self.dialect else {
            return;
        };
        if let Err(error) = dialect.receive(bytes, &mut self.input) {
            tracing::debug!(peer = %self.peer, %error, "closed a client");
            self.phase = Phase::Dead;
        } else if dialect.has_block() {
            // Decompress the remaining blocks first. A later read detects the end of the stream
            // again.
            self.readable = true;
            self.at_eof = false;
        }
    }

    /// Writes up to `max` bytes of output. Returns how many, and whether the socket may take more.
    fn write(&mut self, mut max: usize) -> io::Result<(usize, bool)> {
        let pieces = self.shared_output.pieces(&self.output, self.sent);
        if let Transport::Tls(tls) = &mut self.transport {
            let sent = tls.send(&mut self.stream, pieces, max)?;
            return Ok((sent.taken, sent.is_flushed));
        }
        let mut pieces = pieces.map_while(|piece| {
            let piece = piece.get(..max).unwrap_or(piece);
            max -= piece.len();
            (!piece.is_empty()).then_some(piece)
        });
        let written = if self.shared_output.unsent() > 0 {
            let mut slices = [IoSlice::new(&[]); WRITE_PIECES];
            for (slice, piece) in slices.iter_mut().zip(pieces) {
                *slice = IoSlice::new(piece);
            }
            self.stream.write_vectored(&slices)
        } else if let Some(piece) = pieces.next() {
            self.stream.write(piece)
        } else {
            return Ok((0, true));
        };
        match written {
            Ok(0) => Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => Ok((n, true)),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok((0, true)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok((0, false)),
            Err(error) => Err(error),
        }
    }

    /// Sends up to `WRITE_STEP_BYTES` of pending output. Returns whether output remains that the
    /// socket may accept. An emptied buffer is returned to the pool `spare`.
    pub(crate) fn flush(&mut self, spare: &mut BufferPool) -> bool {
        if let Some(dialect) = &mut self.dialect {
            dialect.send(&mut self.output);
        }
        let mut left = limits::WRITE_STEP_BYTES;
        loop {
            let (written, takes_more) = self.write(left).unwrap_or_else(|error| {
                tracing::debug!(peer = %self.peer, %error, "cannot write to a client");
                self.phase = Phase::Dead;
                (0, false)
            });
            self.shared_output.advance(&mut self.sent, written);
            left = left.saturating_sub(written);
            if takes_more && self.unsent() == 0 {
                break;
            }
            if !takes_more || left == 0 {
                self.drop_sent_output();
                return takes_more;
            }
        }
        self.sent = 0;
        if let Some(dialect) = &mut self.dialect {
            dialect.on_output_sent();
        }
        spare.put(std::mem::take(&mut self.output));
        if self.phase == Phase::Flushing {
            self.phase = Phase::Dead;
        }
        false
    }

    /// Frees the sent part of the output once it's large. A client that always has a reply outstanding never
    /// empties its buffer.
    fn drop_sent_output(&mut self) {
        if self.sent > limits::WRITE_STEP_BYTES.max(self.output.len() / 2) && self.dialect.is_none()
        {
            self.output = self.output.split_off(self.sent);
            self.shared_output.shift(std::mem::take(&mut self.sent));
        }
    }

    /// The output buffer. If it has no memory, takes a buffer from `spare`.
    pub(crate) fn output(&mut self, spare: &mut BufferPool) -> &mut Vec<u8> {
        if self.output.capacity() == 0 {
            self.output = spare.take();
        }
        &mut self.output
    }

    /// Appends to the output, and returns the memory that the thread must add to its total. That can't wait
    /// for the connection's turn, which may be far off.
    #[inline]
    pub(crate) fn append(&mut self, bytes: &[u8], spare: &mut BufferPool) -> usize {
        self.output(spare).extend_from_slice(bytes);
        self.budget.accounted_bytes += bytes.len();
        bytes.len()
    }

    /// Closes the connection, and drops its output at once.
    pub(crate) fn abort(&mut self) {
        self.phase = Phase::Dead;
        (self.output, self.sent, self.shared_output) = Default::default();
    }

    /// The client, as the audit log names it.
    #[must_use]
    pub(crate) fn client(&self) -> Client<'_> {
        Client {
            session: self.session,
            ids: &self.ids,
            address: self.peer.ip(),
        }
    }

    /// A request of this client, for the audit log.
    #[must_use]
    pub(crate) fn audited_request(&self, op: i32, body: Bytes) -> AuditedRequest {
        AuditedRequest {
            session: self.session,
            ids: Arc::clone(&self.ids),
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
        self.input = Vec::new();
        (self.write_ticket, self.input_ticket) = (None, None);
        self.readable = false;
        self.stats.reading.store(false, Ordering::Relaxed);
    }

    /// Closes the connection: after its output has been sent if `flush` is set, otherwise at once.
    pub(crate) fn close(&mut self, flush: bool) {
        if flush {
            self.end();
        } else {
            self.phase = Phase::Dead;
        }
    }
}

/// A throttled login. Its packet stays at the front of the input, and is served again at `until`.
#[derive(Debug)]
pub(crate) struct HeldLogin {
    pub until: Time,
    /// The result of a SASL step, which can't be repeated.
    pub step: Option<Box<Result<Step, SaslError>>>,
}
