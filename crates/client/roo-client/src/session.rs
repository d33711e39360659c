//! The session's state machine. It makes all decisions about a session (which server to try, when
//! to ping, which calls have failed, which watches to set again) but does no I/O. A driver passes
//! [`Event`]s to it, and carries out the returned [`Effect`]s immediately and in order.
//!
//! ```text
//! AwaitAddresses --Resolved--> AwaitLink --LinkOpened--> AwaitHandshake --Received--> Connected
//!        ^                        |   ^                        |                          |
//!        |                        v   | next address           v                          |
//!        +---- AwaitBackOff <-----+---+------------------------+                          |
//!        +--------------------------------------------------------------------------------+
//! ```
//! A client with a login is in `LoggingIn` between `AwaitHandshake` and `Connected`. Any state can
//! change to `Ended`: when the session expires, authentication fails, the client is closed, or the
//! first connection takes too long.
//!
//! This module uses no clock, sockets, runtime or source of randomness: each event comes with the
//! current time, and the caller provides a seed.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fastrand::Rng;
use roo_proto::connect::PASSWORD_SIZE;
use roo_proto::ids::{SessionId, Time, Zxid};

use crate::error::ErrorKind;
use crate::event::{EventKind, WatchEnd};
use crate::options::Options;
use crate::state::SessionState;
use connecting::Connecting;
use duplicates::LastEvents;
use extensions::Extensions;
use lease::{Lease, LeaseStatus};
use login::LoginSent;
use sent::{Auth, Sent};
use watches::Watches;

pub use crate::login::Secret;

mod connecting;
mod duplicates;
mod extensions;
mod failures;
pub mod lease;
mod login;
mod replies;
mod requests;
mod sent;
pub mod watches;

#[cfg(test)]
mod tests;

/// Identifies a connection or a connection attempt. Ids are never reused, so late events of an old
/// connection are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// Identifies a call. The submitter assigns the ids, in increasing order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// Identifies a receiver of watch events. The submitter of the call assigns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatcherId(pub u64);

/// The address of a server, with its priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The address.
    pub address: SocketAddr,
    /// Servers with a lower value are tried first, as with SRV records.
    pub priority: u16,
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        let priority = 0;
        Self { address, priority }
    }
}

/// The input of a session.
#[derive(Clone, Debug)]
pub enum Event {
    /// The names of the servers have been resolved.
    Resolved {
        /// The servers' addresses, in any order.
        endpoints: Vec<Endpoint>,
        /// An error message for each name that couldn't be resolved.
        failures: Vec<String>,
    },
    /// A connection that [`Effect::OpenLink`] asked for is open.
    LinkOpened {
        /// The connection.
        link: LinkId,
    },
    /// A connection was closed, or couldn't be opened.
    LinkClosed {
        /// The connection.
        link: LinkId,
        /// The reason, in a few words.
        why: String,
    },
    /// The client can't use the server of a connection, and retrying doesn't help: for example, the
    /// server doesn't speak TLS, or its certificate isn't trusted.
    LinkRejected {
        /// The connection.
        link: LinkId,
        /// The reason, and what to do.
        why: String,
    },
    /// The next message of the login, the result of [`Effect::LogIn`].
    LoginStepped {
        /// The connection.
        link: LinkId,
        /// The message, or why there is none.
        step: LoginStep,
    },
    /// A packet arrived, without its length field.
    Received {
        /// The connection.
        link: LinkId,
        /// The packet.
        packet: Bytes,
    },
    /// A packet exceeded the size limit and was skipped.
    ReceivedTooLarge {
        /// The connection.
        link: LinkId,
        /// The first bytes of the packet.
        head: Bytes,
        /// The size of the packet.
        bytes: usize,
    },
    /// The received data isn't a valid packet.
    ReceivedGarbage {
        /// The connection.
        link: LinkId,
        /// The first bytes received.
        head: Bytes,
    },
    /// The answer to [`Effect::Probe`].
    Probed {
        /// The id of the probe.
        probe: LinkId,
        /// Whether the server has a quorum.
        read_write: bool,
    },
    /// A caller submits a request.
    Submit(Call),
    /// A caller authenticates the session.
    Authenticate {
        /// The call to complete with the server's reply.
        call: Option<CallId>,
        /// The scheme.
        scheme: String,
        /// The credentials.
        data: Secret,
    },
    /// The caller no longer waits for this call. It is dropped if it hasn't been sent.
    Cancel(CallId),
    /// The receiver of these watch events is gone.
    Unwatch(WatcherId),
    /// A caller needs renewals of the session's lease from now on.
    LeaseNeeded,
    /// A caller that has sent [`Event::LeaseNeeded`] no longer needs renewals.
    LeaseDropped,
    /// End the session.
    Close {
        /// The call to complete when the session has ended.
        call: Option<CallId>,
    },
    /// Stop this state machine, but leave the session open on the servers.
    Leave,
    /// The deadline from [`Session::next_deadline`] has been reached.
    DeadlineReached,
}

/// A step of a SASL login, from the client's side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginStep {
    /// Send this message.
    Send {
        /// The message.
        token: Secret,
        /// Whether the login is complete if the server accepts the message.
        is_last: bool,
    },
    /// The login is complete. The server has proved its identity, if the mechanism asks for that.
    Done,
    /// The login can't succeed, for example because the server couldn't prove its identity.
    Failed(String),
    /// The login failed, but may succeed later: the client's Kerberos ticket has expired, for
    /// example.
    Unavailable(String),
}

/// A request from a caller. Rarely used fields are boxed, since calls are moved often.
#[derive(Clone, Debug)]
pub struct Call {
    /// The id of the call.
    pub id: CallId,
    /// The encoded frame, with xid 0 as a placeholder.
    pub frame: Bytes,
    /// Whether the request was already sent on an earlier connection.
    pub was_sent: bool,
    /// What to do if the connection is lost before the reply arrives.
    pub on_loss: OnLoss,
    /// The watch that the call sets if it succeeds.
    pub watch: Option<Box<NewWatch>>,
    /// The kind and the server path of the watches that the call removes if it succeeds.
    pub unwatch: Option<Box<(watches::Unwatching, String)>>,
    /// Whether the call is exempt from `Options::with_request_timeout`.
    pub has_no_timeout: bool,
}

/// What to do with a call if the connection is lost before its reply arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnLoss {
    /// The call fails; it may have taken effect.
    Fail,
    /// The call is sent again; repeating it does no harm.
    Repeat,
}

/// A watch that a call sets.
#[derive(Clone, Debug)]
pub struct NewWatch {
    /// The receiver of the events.
    pub watcher: WatcherId,
    /// The operation that sets the watch.
    pub by: watches::WatchedBy,
    /// The path on the server.
    pub path: String,
}

/// An action for the driver.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Resolve the names of the servers. The result is [`Event::Resolved`].
    Resolve,
    /// Open a connection. The result is `LinkOpened` or `LinkClosed`.
    OpenLink {
        /// The id of the new connection.
        link: LinkId,
        /// The server's address.
        address: SocketAddr,
    },
    /// Send an encoded frame.
    Send {
        /// The connection.
        link: LinkId,
        /// The bytes.
        frame: Bytes,
    },
    /// Close a connection, or cancel the attempt to open it. The driver should try to send what is
    /// still buffered, and needn't report further events for the connection.
    CloseLink {
        /// The connection.
        link: LinkId,
    },
    /// Send the four-letter word `isro` ("is read-only?") to a server, to find out whether it has a
    /// quorum. The result is [`Event::Probed`]; the driver needn't report a failure.
    Probe {
        /// The id of the probe.
        probe: LinkId,
        /// The server's address.
        address: SocketAddr,
    },
    /// Calculate the next message of the SASL login. The result is [`Event::LoginStepped`]. Only
    /// sessions with `Options::with_login` need this.
    LogIn {
        /// The connection.
        link: LinkId,
        /// The server's address.
        address: SocketAddr,
        /// The server's message; `None` starts a new login.
        challenge: Option<Bytes>,
    },
    /// Pass a notice to the callers.
    Tell(Notice),
}

/// A notice for callers, usually passed on by `Hub::tell`.
#[derive(Clone, Debug)]
pub enum Notice {
    /// A call is over.
    Completed {
        /// The id of the call.
        call: CallId,
        /// The reply, or why the call failed.
        result: Result<Reply, Failure>,
        /// The zxid in the server's reply, even if that is an error; zero if there was none.
        zxid: Zxid,
        /// Whether the watch that the call requested has been set.
        is_watching: bool,
    },
    /// A watch has an event.
    Fired {
        /// The receiver of the event.
        watcher: WatcherId,
        /// What happened.
        kind: EventKind,
        /// The path on the server.
        path: String,
        /// The transaction that caused the event, if the server sends it.
        zxid: Option<Zxid>,
        /// Whether this was the watch's last event.
        is_last: bool,
    },
    /// A watch has ended.
    WatchEnded {
        /// The receiver of the watch's events.
        watcher: WatcherId,
        /// The reason.
        end: WatchEnd,
    },
    /// The session's status has changed.
    Changed(Status),
}

/// A successful reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The last transaction that the server has applied; for a write, its own transaction.
    pub zxid: Zxid,
    /// The body of the reply, without the header.
    pub body: Bytes,
}

/// Why a call failed, and whether it was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The reason.
    pub why: ErrorKind,
    /// Whether the request had been sent, and the server didn't ignore it.
    pub sent: bool,
}

/// The status of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The state.
    pub state: SessionState,
    /// The session's id; 0 before the first connection.
    pub session: SessionId,
    /// The session's password.
    pub password: [u8; PASSWORD_SIZE],
    /// The negotiated timeout; before the first connection, the requested one.
    pub timeout: Duration,
    /// The server's address, while connected.
    pub server: Option<SocketAddr>,
    /// Why the session ended, in a final state.
    pub end: Option<ErrorKind>,
    /// Until when the session surely lives.
    pub lease: LeaseStatus,
}

/// The state machine of a session.
#[derive(Debug)]
pub struct Session {
    options: Options,
    rng: Rng,
    phase: Phase,
    status: Status,
    connecting: Connecting,
    /// Whether a server with a quorum has ever confirmed the session.
    is_known_to_quorum: bool,
    next_link: u64,
    next_xid: i32,
    /// The highest zxid seen. It's sent in the handshake, so that no server with older data accepts
    /// the session.
    zxid_seen: Zxid,
    /// All watch events up to this zxid have arrived. After a reconnect, the setWatches request
    /// asks for the changes after it.
    events_received_upto: Zxid,
    /// The number of setWatches requests on this connection that have no reply yet.
    set_watches_pending: usize,
    last_events: LastEvents,
    /// The calls that wait to be sent.
    queue: VecDeque<Call>,
    /// The requests in flight, oldest first.
    sent: VecDeque<Sent>,
    auths: Vec<Auth>,
    /// Indexes into `auths` of the requests in flight, in order.
    auths_sent: VecDeque<usize>,
    watches: Watches,
    /// When each call times out, earliest first.
    deadlines: VecDeque<(Time, CallId)>,
    /// Buffer for outgoing frames.
    frames: BytesMut,
    last_received: Time,
    lease: Lease,
    /// While connected to a read-only server: when to ask another server whether it has a quorum.
    next_probe: Option<Time>,
    probe: Option<(LinkId, SocketAddr)>,
    /// The message of the login that awaits its reply.
    login_sent: Option<LoginSent>,
    extensions: Extensions,
    closing: Option<PendingClose>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    AwaitAddresses,
    AwaitBackOff {
        until: Time,
    },
    AwaitLink {
        link: LinkId,
        address: SocketAddr,
        until: Time,
    },
    AwaitHandshake {
        link: LinkId,
        address: SocketAddr,
        until: Time,
    },
    LoggingIn {
        link: LinkId,
        address: SocketAddr,
        until: Time,
        read_only: bool,
    },
    Connected {
        link: LinkId,
        address: SocketAddr,
    },
    Ended,
}

/// State of a requested close.
#[derive(Clone, Debug)]
struct PendingClose {
    calls: Vec<CallId>,
    until: Time,
    is_sent: bool,
}

impl Session {
    /// Creates a session, which starts to connect at `now`. The order of servers and the lengths of
    /// pauses depend on `seed`.
    pub fn new(options: Options, seed: u64, now: Time, effects: &mut Vec<Effect>) -> Self {
        let credentials = options.credentials;
        let status = Status {
            state: SessionState::Connecting,
            session: credentials.map_or(SessionId(0), |resumed| resumed.session),
            password: credentials.map_or([0; PASSWORD_SIZE], |resumed| resumed.password),
            timeout: options.session_timeout,
            server: None,
            end: None,
            lease: LeaseStatus::default(),
        };
        let auths = options.auth.iter();
        let auths = auths.map(|(scheme, data)| Auth::new(scheme, Secret(data.clone()), None));
        effects.push(Effect::Resolve);
        Self {
            auths: auths.collect(),
            connecting: Connecting::new(now.after(options.first_connection_timeout)),
            is_known_to_quorum: credentials.is_some(),
            options,
            rng: Rng::with_seed(seed),
            phase: Phase::AwaitAddresses,
            status,
            next_link: 0,
            next_xid: 1,
            zxid_seen: Zxid::ZERO,
            events_received_upto: Zxid::ZERO,
            set_watches_pending: 0,
            last_events: LastEvents::default(),
            queue: VecDeque::new(),
            sent: VecDeque::new(),
            auths_sent: VecDeque::new(),
            watches: Watches::default(),
            deadlines: VecDeque::new(),
            frames: BytesMut::new(),
            last_received: now,
            lease: Lease::default(),
            next_probe: None,
            probe: None,
            login_sent: None,
            extensions: Extensions::default(),
            closing: None,
        }
    }

    /// The current status.
    #[must_use]
    pub const fn status(&self) -> &Status {
        &self.status
    }

    /// Processes an event and appends the resulting actions to `effects`.
    pub fn handle(&mut self, now: Time, event: Event, effects: &mut Vec<Effect>) {
        if self.phase == Phase::Ended {
            self.handle_ended(event, effects);
            return;
        }
        match event {
            Event::Resolved {
                endpoints,
                failures,
            } => {
                self.on_resolved(now, endpoints, failures, effects);
            }
            Event::LinkOpened { link } => self.on_link_opened(link, effects),
            Event::LinkClosed { link, why } => self.on_link_closed(now, link, &why, effects),
            Event::LinkRejected { link, why } => self.on_link_rejected(now, link, why, effects),
            Event::LoginStepped { link, step } => self.on_login_step(now, link, step, effects),
            Event::Received { link, packet } => self.on_received(now, link, &packet, effects),
            Event::ReceivedTooLarge { link, head, bytes } => {
                self.on_too_large(now, link, &head, bytes, effects);
            }
            Event::ReceivedGarbage { link, head } => self.on_garbage(now, link, &head, effects),
            Event::Probed { probe, read_write } => self.on_probed(now, probe, read_write, effects),
            Event::Submit(call) => self.on_submit(now, call, effects),
            Event::Authenticate { call, scheme, data } => {
                self.on_authenticate(call, &scheme, data, effects);
            }
            Event::Cancel(call) => self.on_cancel(call, effects),
            Event::Unwatch(watcher) => self.on_unwatch(watcher, effects),
            Event::LeaseNeeded => self.on_lease_needed(),
            Event::LeaseDropped => self.on_lease_dropped(),
            Event::Close { call } => self.on_close(now, call, effects),
            Event::Leave => self.end(SessionState::Closed, ErrorKind::Closed, effects),
            Event::DeadlineReached => {}
        }
        self.handle_deadlines(now, effects);
    }

    /// When to pass in [`Event::DeadlineReached`]; `None` if no deadline is pending.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let mut next: Option<Time> = None;
        let mut consider = |time: Option<Time>| {
            next = match (next, time) {
                (Some(a), Some(b)) => Some(a.min(b)),
                (a, b) => a.or(b),
            };
        };
        match self.phase {
            Phase::Ended => return None,
            Phase::AwaitAddresses => {}
            Phase::AwaitBackOff { until }
            | Phase::AwaitLink { until, .. }
            | Phase::AwaitHandshake { until, .. }
            | Phase::LoggingIn { until, .. } => consider(Some(until)),
            Phase::Connected { .. } => {
                consider(Some(self.read_deadline()));
                consider(Some(self.ping_or_renewal_deadline()));
                consider(self.next_probe);
            }
        }
        if !matches!(self.phase, Phase::Connected { .. }) {
            consider(self.expiry_deadline());
        }
        consider(self.lease_deadline());
        consider(self.deadlines.front().map(|(until, _)| *until));
        consider(self.closing.as_ref().map(|closing| closing.until));
        next
    }

    /// Handles everything that is due.
    fn handle_deadlines(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.expire_calls(now, effects);
        self.expire_lease(now, effects);
        if self.closing.as_ref().is_some_and(|c| c.until <= now) {
            self.end(SessionState::Closed, ErrorKind::Closed, effects);
        }
        match self.phase {
            Phase::Ended | Phase::AwaitAddresses => {}
            Phase::AwaitBackOff { until } if until <= now => {
                self.phase = Phase::AwaitAddresses;
                effects.push(Effect::Resolve);
            }
            Phase::AwaitLink { link, until, .. } if until <= now => {
                self.end_attempt(now, link, "the connection attempt timed out", effects);
            }
            Phase::AwaitHandshake { link, until, .. } if until <= now => {
                self.end_attempt(now, link, "the handshake timed out", effects);
            }
            Phase::LoggingIn { link, until, .. } if until <= now => {
                self.end_attempt(now, link, "the login timed out", effects);
            }
            Phase::Connected { link, .. } => {
                if self.read_deadline() <= now {
                    self.drop_connection(now, link, effects);
                } else {
                    self.ping_and_renew(now, effects);
                    self.probe_if_due(now, effects);
                }
            }
            _ => {}
        }
        let connected = matches!(self.phase, Phase::Connected { .. } | Phase::Ended);
        if !connected && self.expiry_deadline().is_some_and(|at| at <= now) {
            self.give_up(effects);
        }
    }

    const fn new_link(&mut self) -> LinkId {
        self.next_link += 1;
        LinkId(self.next_link)
    }

    fn publish_status(&self, effects: &mut Vec<Effect>) {
        effects.push(Effect::Tell(Notice::Changed(self.status.clone())));
    }

    fn change_state(&mut self, state: SessionState, effects: &mut Vec<Effect>) {
        if self.status.state != state {
            self.status.state = state;
            self.publish_status(effects);
        }
    }
}
