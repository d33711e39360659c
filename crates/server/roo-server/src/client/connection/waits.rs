//! Why a connection's input waits. `backpressure` and `admission` decide that; this module only
//! remembers it from turn to turn.
//!
//! Input may have to wait for the rate limit of a *tenant* (a subtree or client identity with its
//! own limits); a *read index* (the zxid that a linearizable read must see, which the leader
//! confirms); or a renewal of the server's *lease* (the time for which it may serve clients without
//! hearing from a leader).

use std::time::Duration;

use roo_base::limits;
use roo_proto::ids::Time;
use roo_replica::read_index::ReadIndexState;
use roo_sasl::{SaslError, Step};

use crate::shared::large_writes::Ticket;

/// How long a large packet waits in its socket for memory. It's then read anyway, because the
/// connections that hold the memory may never finish their packets. If one of them only waits for a
/// slow disk, the wait begins again.
const MAX_INPUT_WAIT: Duration = Duration::from_secs(2);

/// Each attempt to serve the input begins with a new `state`. The other waits outlast it, and
/// several can apply at once: a throttled write may also have to wait for the lease.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    state: InputState,
    /// How far the reads at the front of the input may be served, if they need a read index.
    read_index: ReadIndexState,
    /// Since when these reads have been waiting for a read index.
    read_index_since: Time,
    /// Since when the input has been waiting for a renewal of the server's lease, or for the end of
    /// a partly applied transaction.
    awaiting_lease_since: Option<Time>,
    /// Since when the request throttle has been holding back the first packet.
    throttled_since: Option<Time>,
    /// The connection is in its thread's `wait_queue` for the request throttle. It can leave the
    /// queue before or after its packet has passed the throttle.
    is_in_wait_queue: bool,
    /// The connection counts among those that `globalOutstandingLimit` holds back.
    is_held_by_global_limit: bool,
    /// Boxed, because few connections ever have one.
    held_login: Option<Box<HeldLogin>>,
    pub rate_limit: RateLimit,
    pub tickets: Tickets,
}

/// How the last attempt to serve the input has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum InputState {
    /// Nothing holds the input back.
    #[default]
    Flowing,
    /// The first packet waits for a full turn, for replies to earlier ones, or for one of the other
    /// [`Waits`].
    Paused,
    /// The rest of a large packet stays in the socket until there is memory for it.
    AwaitMemory,
    /// A transaction is partly applied. Pings are still read and answered.
    AwaitTransaction,
}

impl Waits {
    pub(crate) fn is_paused(&self) -> bool {
        self.state != InputState::Flowing
    }

    /// Holds back the input. Keeps a more specific reason, if there is one.
    pub(crate) fn pause(&mut self) {
        if self.state == InputState::Flowing {
            self.state = InputState::Paused;
        }
    }

    /// Forgets why the input has waited, before another attempt to serve it.
    pub(crate) const fn resume(&mut self) {
        self.state = InputState::Flowing;
    }

    /// Whether the input is paused, and no timer or other thread is going to wake the connection.
    #[inline]
    pub(crate) fn is_paused_without_wake_up(&self) -> bool {
        self.state == InputState::Paused
            && !self.read_index.is_waiting()
            && self.awaiting_lease_since.is_none()
            && self.throttled_since.is_none()
            && self.held_login.is_none()
            && self.rate_limit.delay.is_none()
            && self.tickets.write.is_none()
    }

    /// Whether to add to an input of `bytes`. While requests wait for a read index, a limited amount
    /// is accepted, so that the next read index covers more requests.
    #[inline]
    pub(super) fn accepts_input(&self, bytes: usize) -> bool {
        !self.is_paused()
            || ((self.read_index.is_waiting() || self.awaits_transaction())
                && bytes < limits::READ_STEP_BYTES)
    }

    /// Holds back a large packet until its ticket is admitted; `enter` gets the ticket. Returns when
    /// to check again, or `None` if the packet may be read now.
    pub(crate) fn await_memory(
        &mut self,
        now: Time,
        enter: impl FnOnce() -> Ticket,
    ) -> Option<Time> {
        let (ticket, deadline) =
            (self.tickets.input).get_or_insert_with(|| (enter(), now.after(MAX_INPUT_WAIT)));
        if now >= *deadline && ticket.is_behind_blocked() {
            *deadline = now.after(MAX_INPUT_WAIT);
        }
        if now >= *deadline || ticket.is_admitted() {
            return None;
        }
        self.state = InputState::AwaitMemory;
        Some(*deadline)
    }

    pub(crate) fn await_lease(&mut self, now: Time) {
        self.pause();
        self.awaiting_lease_since.get_or_insert(now);
    }

    pub(crate) const fn awaiting_lease_since(&self) -> Option<Time> {
        self.awaiting_lease_since
    }

    pub(crate) const fn on_lease_valid(&mut self) {
        self.awaiting_lease_since = None;
    }

    /// Turns a wait for the lease into one for the end of a partly applied transaction.
    pub(crate) const fn await_transaction(&mut self) {
        self.state = InputState::AwaitTransaction;
    }

    pub(crate) fn awaits_transaction(&self) -> bool {
        self.state == InputState::AwaitTransaction
    }

    pub(crate) const fn read_index(&self) -> ReadIndexState {
        self.read_index
    }

    /// Returns whether the wait has just begun, so that the next request must include the connection.
    pub(crate) const fn await_read_index(&mut self, now: Time) -> bool {
        if self.read_index.is_waiting() {
            return false;
        }
        (self.read_index, self.read_index_since) = (ReadIndexState::Waiting, now);
        true
    }

    /// The request for a read index covers the first `bytes` of the input.
    pub(crate) const fn on_read_index_requested(&mut self, bytes: usize) {
        self.read_index.request(bytes);
    }

    pub(crate) const fn on_read_index_confirmed(&mut self) {
        self.read_index.confirm();
    }

    /// If a read index is confirmed: since when its reads have waited.
    pub(super) const fn confirmed_reads_since(&self) -> Option<Time> {
        match self.read_index {
            ReadIndexState::Confirmed { .. } => Some(self.read_index_since),
            ReadIndexState::Idle | ReadIndexState::Waiting | ReadIndexState::Requested { .. } => {
                None
            }
        }
    }

    /// The first `bytes` of the input have been served.
    pub(crate) const fn on_served(&mut self, bytes: usize) {
        self.read_index.consume(bytes);
    }

    /// Returns whether the connection must be added to its thread's `wait_queue`.
    pub(crate) fn await_throttle(&mut self, now: Time) -> bool {
        self.throttled_since.get_or_insert(now);
        !std::mem::replace(&mut self.is_in_wait_queue, true)
    }

    pub(crate) const fn throttled_since(&self) -> Option<Time> {
        self.throttled_since
    }

    /// Ends the wait for the request throttle, and returns when it began.
    pub(crate) const fn leave_throttle(&mut self) -> Option<Time> {
        self.throttled_since.take()
    }

    pub(crate) const fn leave_wait_queue(&mut self) {
        self.is_in_wait_queue = false;
    }

    pub(crate) const fn await_global_limit(&mut self) {
        self.is_held_by_global_limit = true;
    }

    pub(crate) const fn is_held_by_global_limit(&self) -> bool {
        self.is_held_by_global_limit
    }

    /// Returns whether `globalOutstandingLimit` has held the connection back.
    pub(crate) const fn leave_global_limit(&mut self) -> bool {
        std::mem::replace(&mut self.is_held_by_global_limit, false)
    }

    pub(crate) fn hold_login(&mut self, login: HeldLogin) {
        self.held_login = Some(Box::new(login));
    }

    pub(crate) fn login_held_until(&self) -> Option<Time> {
        self.held_login.as_ref().map(|login| login.until)
    }

    pub(crate) fn take_held_login(&mut self) -> Option<HeldLogin> {
        self.held_login.take().map(|login| *login)
    }
}

/// A throttled login. Its packet stays at the front of the input, and is served again at `until`.
#[derive(Debug)]
pub(crate) struct HeldLogin {
    pub until: Time,
    /// The result of a SASL step, which can't be repeated.
    pub step: Option<Result<Step, SaslError>>,
}

/// How the rate limits of its tenants affect a connection.
#[derive(Debug, Default)]
pub(crate) struct RateLimit {
    delay: Option<Delay>,
    /// From when the next renewal of the session's lease is exempt from the limits.
    next_free_renewal: Time,
}

/// The delay of the first request, which has already been charged to its tenants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delay {
    pub until: Time,
    /// The request will then be rejected, because it exceeds a rate by too much.
    pub is_over_limit: bool,
}

impl RateLimit {
    pub(crate) const fn begin_delay(&mut self, delay: Delay) {
        self.delay = Some(delay);
    }

    pub(crate) fn is_delayed(&self, now: Time) -> bool {
        self.delay.is_some_and(|delay| now < delay.until)
    }

    pub(crate) const fn end_delay(&mut self) -> Option<Delay> {
        self.delay.take()
    }

    pub(crate) fn has_free_renewal(&self, now: Time) -> bool {
        self.delay.is_none() && self.next_free_renewal <= now
    }

    pub(crate) fn use_free_renewal(&mut self, now: Time, session_timeout_ms: u32) {
        // A holder renews eight times per session timeout. Twice that leaves room for jitter.
        let interval = Duration::from_millis(u64::from(session_timeout_ms / 16));
        self.next_free_renewal = now.after(interval);
    }
}

/// The places of a large first packet in the server's queues. It can have both at once.
#[derive(Debug, Default)]
pub(crate) struct Tickets {
    /// Its place among the large writes.
    write: Option<Ticket>,
    /// The memory to receive it, and until when to wait for that.
    input: Option<(Ticket, Time)>,
}

impl Tickets {
    /// Whether the write may proceed; `None` if it has no ticket.
    #[inline]
    pub(crate) fn is_write_admitted(&self) -> Option<bool> {
        self.write.as_ref().map(Ticket::is_admitted)
    }

    /// Keeps the ticket of a large write, and returns whether the write must wait.
    pub(crate) fn queue_write(&mut self, ticket: Ticket) -> bool {
        let must_wait = !self.write.insert(ticket).is_admitted();
        if must_wait && let Some((input, _)) = &mut self.input {
            input.mark_blocked();
        }
        must_wait
    }

    pub(crate) const fn take_write(&mut self) -> Option<Ticket> {
        self.write.take()
    }

    pub(crate) fn release_write(&mut self) {
        self.write = None;
    }

    #[inline]
    pub(crate) fn release(&mut self) {
        // This runs after every packet, and few have a ticket.
        if self.write.is_some() || self.input.is_some() {
            self.release_both();
        }
    }

    #[cold]
    #[inline(never)]
    fn release_both(&mut self) {
        (self.write, self.input) = (None, None);
    }
}
