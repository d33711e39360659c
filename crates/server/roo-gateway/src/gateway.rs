//! Provides the client sessions in which API requests run, and enforces the API's memory limits.
//!
//! Callers with the same address and identities use one *shared session*, which is closed a few
//! seconds after its last use, so that single requests don't each create and close a session.
//!
//! A *stream* is a long-lived response: a watch, a feed, or a WebSocket session. An *item*
//! is an element of a list in a request, such as an operation of a multi or an ACL entry.

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use parking_lot::Mutex;
use roo_base::caller::{Denied, network};
use roo_client::internals::{EventMemory, HeldEvent};
use roo_client::{Client, Credentials, Duplex, Error, Id, Options, SessionId};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{Instant, sleep};

use crate::caller::{Caller, SessionKey};
use crate::fair_semaphore::{FairSemaphore, Permit};
use crate::keyed_semaphore::KeyedSemaphore;
use crate::problem::Problem;
use crate::receive_budget::ReceiveBudget;
use crate::timeout::AdaptiveTimeout;

/// How long a shared session is kept after its last use.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of shared sessions. Beyond it, the least recently used one is evicted.
const SHARED_SESSIONS_MAX: usize = 256;

/// The timeout of shared sessions. They have no ephemeral nodes.
const SHARED_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a call may take, including the wait for a leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a caller waits for a session while the server has no leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of unread watch events per session. A watch that exceeds it is ended.
const EVENTS_MAX: usize = 4096;

/// The minimum encoded size of a multi operation or an ACL entry in the client protocol.
const ITEM_WIRE_BYTES: usize = 12;

/// The memory charged per multi operation or ACL entry, including its part of the response.
const ITEM_BYTES: usize = 512;

/// Requests with at most this many operations or ACL entries aren't charged to the memory budget.
const UNCHARGED_ITEMS: usize = 32;

/// The response memory that one connection may hold before its further requests wait. The limit is
/// higher if `jute.maxbuffer` allows very large nodes.
const CONNECTION_BYTES: usize = 2 * (LIST_BYTES + 1024);

/// One client address may hold as much response memory as this many connections.
const ADDRESS_CONNECTIONS: usize = 4;

/// The memory reserved for a response with a page of children.
const LIST_BYTES: usize = 4 * 1024 * 1024;

/// The memory reserved for a response without node data, ACLs or children.
const SMALL_RESPONSE_BYTES: usize = 16 * 1024;

/// A stream's message buffers up to this size aren't charged to the memory budget.
pub(crate) const BUFFER_BYTES: usize = 8 * 1024;

/// JSON that is longer than this is parsed on a blocking thread.
const INLINE_PARSE_BYTES: usize = 16 * 1024;

/// Opens a connection on behalf of a caller.
pub type Connect = Box<dyn Fn(&Caller) -> Box<dyn Duplex> + Send + Sync>;

/// Verifies a `USER:PASSWORD` login from an address, and returns the user's identities.
pub type LogIn =
    Arc<dyn Fn(IpAddr, String) -> BoxFuture<'static, Result<Vec<Id>, Denied>> + Send + Sync>;

/// Logs a warning that a caller has hit a limit. The text names the setting that changes it.
pub type Warn = Box<dyn Fn(&Caller, &str) + Send + Sync>;

/// The callbacks and limits that the server provides to the gateway.
pub struct Server {
    pub connect: Connect,
    /// The longest request that the server accepts, in bytes.
    pub request_bytes: usize,
    /// The size of each of four separate memory budgets: for request bodies, for incoming session
    /// messages, for decoded lists in requests, and for unread responses.
    pub memory_bytes: usize,
    /// The total memory for unread watch events. If a caller exceeds its fair share, its watch is
    /// ended, and slow readers are disconnected.
    pub event_bytes: usize,
    pub warn: Warn,
    /// The maximum number of open streams: watches, feeds, and WebSocket sessions.
    pub max_streams: usize,
    /// The maximum number of watches in one WebSocket session.
    pub max_session_watches: usize,
    /// The total memory that streams may keep between requests, for watches, identities and
    /// buffers.
    pub stream_bytes: usize,
    /// How long a client may take to send the next part of a message.
    pub timeout: Duration,
}

/// Manages the sessions and memory budgets of all API clients.
pub struct Gateway {
    server: Arc<Server>,
    streams: Arc<FairSemaphore>,
    /// Memory that streams keep between requests, in bytes.
    retained: Arc<FairSemaphore>,
    /// Memory for unread responses, in KiB.
    responses: Arc<Semaphore>,
    /// Each connection's share of `responses`.
    responses_per_connection: KeyedSemaphore<SocketAddr>,
    /// Each client network's share of `responses`.
    responses_per_network: KeyedSemaphore<IpAddr>,
    /// Memory for messages of sessions, in KiB.
    messages: Arc<Semaphore>,
    /// Memory for the bodies of single requests, in KiB.
    bodies: Arc<Semaphore>,
    /// Bytes for the decoded lists of requests.
    items: Arc<FairSemaphore>,
    shared_sessions: Mutex<HashMap<SessionKey, SharedSession>>,
    /// For each resumable session, the `attachment_id` and client of the stream that now serves it.
    resumable: Mutex<HashMap<SessionId, (u64, Client)>>,
    next_attachment_id: AtomicU64,
    timeout: OnceLock<AdaptiveTimeout>,
    /// Bytes for watch events.
    events: Arc<FairSemaphore>,
    /// Allows only one large JSON body to be parsed at a time.
    large_parse_permit: Arc<Semaphore>,
}

/// The gateway, and a caller whose login the server has checked. The router refuses a request that
/// doesn't have this among its extensions.
#[derive(Clone)]
pub struct RequestContext {
    /// The gateway that executes the request.
    pub gateway: Arc<Gateway>,
    /// The client that sent the request.
    pub caller: Caller,
    /// Verifies a login that the client sends later.
    pub log_in: LogIn,
}

impl fmt::Debug for RequestContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.caller.fmt(f)
    }
}

/// How large a response can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseSize {
    /// As large as the data or the ACL of a node.
    Node,
    /// As large as a list of children.
    List,
    Small,
}

/// The memory reserved for one response, released on drop. It has permits from the connection's
/// share, the network's share, and the total.
#[derive(Debug, Default)]
pub(crate) struct ResponsePermit([Option<OwnedSemaphorePermit>; 3]);

impl ResponsePermit {
    /// Releases the part of the reservation that exceeds `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        for permits in self.0.iter_mut().flatten() {
            let rest = permits.num_permits().saturating_sub(bytes / 1024 + 1);
            drop(permits.split(rest));
        }
    }
}

/// A session that can be resumed.
pub(crate) struct ResumableSession {
    pub(crate) client: Client,
    /// Distinguishes this stream from others that resume the same session.
    attachment_id: u64,
    gateway: Arc<Gateway>,
}

impl Drop for ResumableSession {
    fn drop(&mut self) {
        let mut sessions = self.gateway.resumable.lock();
        let session = self.client.session_id();
        // Keep the entry if another stream has resumed the session since.
        if sessions
            .get(&session)
            .is_some_and(|(id, _)| *id == self.attachment_id)
        {
            sessions.remove(&session);
        }
    }
}

struct SharedSession {
    client: Arc<OnceCell<Client>>,
    last_used: Instant,
}

impl SharedSession {
    /// Whether the session can't be used any more.
    fn has_ended(&self) -> bool {
        let client = self.client.get();
        client.is_some_and(|client| client.state().is_final())
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shared = self.shared_sessions.lock().len();
        f.debug_struct("Gateway").field("shared", &shared).finish()
    }
}

impl Gateway {
    /// Creates a gateway to `server`.
    #[must_use]
    pub fn new(server: Server) -> Arc<Self> {
        let share = (server.request_bytes / 1024 * 4 + 8).max(CONNECTION_BYTES / 1024);
        Arc::new(Self {
            responses_per_connection: KeyedSemaphore::new(share),
            responses_per_network: KeyedSemaphore::new(share * ADDRESS_CONNECTIONS),
            streams: FairSemaphore::new(server.max_streams),
            retained: FairSemaphore::new(server.stream_bytes),
            responses: Arc::new(Semaphore::new(server.memory_bytes / 1024)),
            messages: Arc::new(Semaphore::new(server.memory_bytes / 1024)),
            bodies: Arc::new(Semaphore::new(server.memory_bytes / 1024)),
            items: FairSemaphore::new(server.memory_bytes),
            events: FairSemaphore::new(server.event_bytes),
            server: Arc::new(server),
            shared_sessions: Mutex::default(),
            resumable: Mutex::default(),
            next_attachment_id: AtomicU64::new(0),
            timeout: OnceLock::new(),

            large_parse_permit: Arc::new(Semaphore::new(1)),
        })
    }

    /// The session shared by all callers with this address and these identities. It stays open
    /// while a clone of the client exists. Don't add identities to it or create ephemeral nodes in
    /// it.
    ///
    /// # Errors
    /// Like [`Client::connect`], if the server has no leader for example.
    pub async fn client(self: &Arc<Self>, caller: &Caller) -> Result<Client, Error> {
        let shared = self.shared_session_cell(caller.session_key());
        let open = || self.open(caller, self.options(caller));
        shared.get_or_try_init(open).await.cloned()
    }

    /// Opens a dedicated session, or resumes the one with `credentials`. The session is closed when
    /// the last clone of the client is dropped or, after [`Client::leave`], when it times out.
    ///
    /// # Errors
    /// Like [`Client::connect`].
    pub async fn session(
        &self,
        caller: &Caller,
        timeout: Duration,
        credentials: Option<Credentials>,
    ) -> Result<Client, Error> {
        let mut options = self.options(caller).with_session_timeout(timeout);
        if let Some(credentials) = credentials {
            options = options.with_credentials(credentials);
        }
        self.open(caller, options).await
    }

    /// Like [`Gateway::session`], for a client that may reconnect and resume its session.
    ///
    /// The previous stream may not have noticed the disconnect yet, so it's detached here.
    /// Otherwise the two connections would keep taking the session from each other.
    pub(crate) async fn resumable_session(
        self: &Arc<Self>,
        caller: &Caller,
        timeout: Duration,
        credentials: Option<Credentials>,
    ) -> Result<ResumableSession, Error> {
        if let Some(presented) = credentials {
            let mut sessions = self.resumable.lock();
            let previous = sessions.get(&presented.session);
            // Check the password, so that knowing a session's id isn't enough to detach it.
            if previous.is_some_and(|(_, previous)| previous.credentials() == presented)
                && let Some((_, previous)) = sessions.remove(&presented.session)
            {
                previous.leave();
            }
        }
        let client = self.session(caller, timeout, credentials).await?;
        let session = client.session_id();
        let number = self.next_attachment_id.fetch_add(1, Ordering::Relaxed);
        let attachment = (number, client.clone());
        self.resumable.lock().insert(session, attachment);
        Ok(ResumableSession {
            client,
            attachment_id: number,
            gateway: Arc::clone(self),
        })
    }

    fn options(&self, caller: &Caller) -> Options {
        Options::default()
            .with_session_timeout(SHARED_TIMEOUT)
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_first_connection_timeout(CONNECT_TIMEOUT)
            .with_request_timeout(CALL_TIMEOUT)
            .with_max_packet_bytes(self.server.request_bytes)
            .with_max_buffered_events(EVENTS_MAX)
            .with_event_memory(EventMemory::new(
                self.event_memory_reserver(caller.address.ip()),
            ))
            .with_read_only(true)
    }

    /// Returns a function that reserves memory for a watch event of the caller at `address`. If it
    /// fails, it shortens the timeout to evict clients that don't read their events.
    fn event_memory_reserver(
        &self,
        address: IpAddr,
    ) -> impl Fn(usize) -> Option<HeldEvent> + use<> {
        let (events, timeout) = (Arc::clone(&self.events), self.timeout().clone());
        move |bytes| {
            let held = events.try_acquire(address, bytes);
            if held.is_none() {
                timeout.shorten();
            }
            Some(Box::new(held?))
        }
    }

    async fn open(&self, caller: &Caller, options: Options) -> Result<Client, Error> {
        let (server, caller) = (Arc::clone(&self.server), caller.clone());
        Client::connect_through(move || Ok((server.connect)(&caller)), options).await
    }

    /// The maximum size of a request body: twice the server's limit, to allow for JSON's overhead.
    #[must_use]
    pub fn max_body_bytes(&self) -> usize {
        self.server.request_bytes.saturating_mul(2)
    }

    /// Makes the gateway use the HTTP listener's timeout, so that a memory shortage also evicts the
    /// listener's slow clients. Only the first call has an effect.
    pub fn share_timeout(&self, timeout: &AdaptiveTimeout) {
        let _ = self.timeout.set(timeout.clone());
    }

    fn timeout(&self) -> &AdaptiveTimeout {
        let fallback = || AdaptiveTimeout::new(self.server.timeout);
        self.timeout.get_or_init(fallback)
    }

    /// Receives a whole request body, which is charged to the memory budget until it's dropped.
    ///
    /// # Errors
    /// If it's longer than `max` bytes, incomplete, or too slow.
    pub async fn receive_body(&self, body: Body, max: usize) -> Result<Bytes, Problem> {
        let budget = ReceiveBudget::new(&self.bodies, self.timeout());
        budget.receive_all(body, max).await
    }

    /// The budget for the messages of a new session.
    pub(crate) fn session_budget(&self) -> ReceiveBudget {
        ReceiveBudget::new(&self.messages, self.timeout())
    }

    /// Waits until memory is reserved for a response.
    ///
    /// The request queues for its connection's share, then for its network's, and then for the
    /// total, so one busy caller can't fill the global queue. Waiting for either of the last two
    /// evicts clients that don't read their responses.
    pub(crate) async fn reserve_response(
        &self,
        address: SocketAddr,
        size: ResponseSize,
    ) -> ResponsePermit {
        let bytes = match size {
            // The data itself, and the JSON with it.
            ResponseSize::Node => self.max_body_bytes().min(self.server.memory_bytes - 1024),
            ResponseSize::List => LIST_BYTES,
            ResponseSize::Small => SMALL_RESPONSE_BYTES,
        };
        let (kib, timeout) = (bytes / 1024 + 1, self.timeout());
        let connection = self.responses_per_connection.get(address);
        let connection = connection.acquire_many_owned(u32::try_from(kib).unwrap_or(u32::MAX));
        let connection = connection.await.ok();
        let network = self.responses_per_network.get(network(address.ip()));
        let network = timeout.acquire(&network, kib).await;
        let all = timeout.acquire(&self.responses, kib).await;
        ResponsePermit([connection, network, all])
    }

    /// Rejects a request with more list items than could fit into the server's maximum request
    /// size.
    pub(crate) fn check_items(&self, items: usize) -> Result<(), Problem> {
        let max = (self.server.request_bytes / ITEM_WIRE_BYTES).max(UNCHARGED_ITEMS);
        if items > max {
            let why = format!(
                "the request has {items} items in lists, but the limit is {max} \
                 (see jute.maxbuffer)"
            );
            return Err(Problem::too_large(&why));
        }
        Ok(())
    }

    /// Reserves memory for the list items of a request. It fails instead of waiting, because the
    /// items may already be decoded and occupy the memory.
    pub(crate) fn reserve_items(
        &self,
        caller: &Caller,
        items: usize,
    ) -> Result<Option<Permit>, Problem> {
        self.check_items(items)?;
        if items <= UNCHARGED_ITEMS {
            return Ok(None);
        }
        let bytes = (items * ITEM_BYTES).min(self.server.memory_bytes / 3);
        let permit = self
            .items
            .try_acquire(caller.address.ip(), bytes)
            .ok_or_else(|| {
                (self.server.warn)(
                    caller,
                    "its requests with long lists take too much of memoryLimitBytes",
                );
                let why = "too many requests with long lists are in progress: try again later";
                Problem::new(StatusCode::TOO_MANY_REQUESTS, "THROTTLED_OP", why)
            })?;
        Ok(Some(permit))
    }

    /// Runs `parser` for an input of `length` bytes. Large inputs are parsed on a blocking thread,
    /// so that they don't delay other requests.
    pub(crate) async fn run_parser<T: Send + 'static>(
        &self,
        length: usize,
        parser: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        if length <= INLINE_PARSE_BYTES {
            return Ok(parser());
        }
        // The semaphore is never closed.
        let permit = Arc::clone(&self.large_parse_permit).acquire_owned().await;
        let (parsed, _permit) = spawn_blocking_with_permit(permit, parser)
            .await
            .map_err(|_| {
                let why = "the server is stopping";
                Problem::new(StatusCode::SERVICE_UNAVAILABLE, "CONNECTION_LOSS", why)
            })?;
        Ok(parsed)
    }

    /// Refuses another watch in a session that has too many.
    pub(crate) fn check_watches(&self, caller: &Caller, watches: usize) -> Result<(), Problem> {
        let max = self.server.max_session_watches;
        if watches >= max {
            let why = format!(
                "a session can have {max} watches: use recursive ones, or raise admin.api.maxWatchesPerSession"
            );
            (self.server.warn)(caller, &why);
            return Err(Problem::bad_request(&why));
        }
        Ok(())
    }

    /// Takes a slot in the limit on open streams.
    pub(crate) fn stream_permit(&self, caller: &Caller) -> Result<Permit, Problem> {
        self.streams
            .try_acquire(caller.address.ip(), 1)
            .ok_or_else(|| {
                (self.server.warn)(
                    caller,
                    "its address has reached its share of admin.api.maxStreams",
                );
                let why = "too many streams are open: use another server, or try again later";
                Problem::new(StatusCode::SERVICE_UNAVAILABLE, "THROTTLED_OP", why)
            })
    }

    /// Reserves memory that a stream keeps between requests, such as the path of a watch. It fails
    /// instead of waiting, because other streams may hold their memory for days.
    pub(crate) fn reserve_stream_memory(
        &self,
        caller: &Caller,
        bytes: usize,
    ) -> Result<Permit, Problem> {
        let permit = self.retained.try_acquire(caller.address.ip(), bytes);
        permit.ok_or_else(|| {
            let why = "the watches, feeds and sessions of this address take too much memory: end some, or \
                       raise memoryLimitBytes";
            (self.server.warn)(caller, why);
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "THROTTLED_OP", why)
        })
    }

    /// Finds or inserts the cell for a shared session. The cell is empty until the session is open.
    fn shared_session_cell(self: &Arc<Self>, key: SessionKey) -> Arc<OnceCell<Client>> {
        let now = Instant::now();
        let mut sessions = self.shared_sessions.lock();
        if sessions.is_empty() {
            tokio::spawn(evict_idle_sessions(Arc::downgrade(self)));
        }
        if let Some(shared) = sessions.get_mut(&key)
            && !shared.has_ended()
        {
            shared.last_used = now;
            return Arc::clone(&shared.client);
        }
        if sessions.len() >= SHARED_SESSIONS_MAX {
            let oldest = sessions.iter().min_by_key(|(_, shared)| shared.last_used);
            let oldest = oldest.map(|(key, _)| key.clone());
            oldest.and_then(|key| sessions.remove(&key));
        }
        let client = Arc::default();
        let new = SharedSession {
            client: Arc::clone(&client),
            last_used: now,
        };
        sessions.insert(key, new);
        client
    }
}

/// Runs `work` on a blocking thread, and returns its result together with `permit`. If the future
/// is dropped, the work continues and holds the permit until it's done.
///
/// # Errors
/// If the work panics, or the server is stopping.
pub async fn spawn_blocking_with_permit<T: Send + 'static, R: Send + 'static>(
    permit: T,
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<(R, T), JoinError> {
    spawn_blocking(move || (work(), permit)).await
}

/// Periodically drops idle shared sessions. Returns once no shared session is left.
async fn evict_idle_sessions(gateway: Weak<Gateway>) {
    loop {
        sleep(IDLE_TIMEOUT / 2).await;
        let Some(gateway) = gateway.upgrade() else {
            return;
        };
        let mut sessions = gateway.shared_sessions.lock();
        sessions.retain(|_, shared| shared.last_used.elapsed() < IDLE_TIMEOUT);
        if sessions.is_empty() {
            return;
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::iter;
    use std::pin::pin;
    use std::sync::mpsc;

    use futures_util::FutureExt as _;
    use tokio::io::duplex;

    use super::*;

    pub(crate) fn gateway() -> Arc<Gateway> {
        Gateway::new(Server {
            connect: Box::new(|_| Box::new(duplex(1).0)),
            request_bytes: 1 << 20,
            memory_bytes: 64 << 20,
            event_bytes: 64 << 20,
            warn: Box::new(|_, _| {}),
            max_streams: 1,
            max_session_watches: 1,
            stream_bytes: 1 << 20,
            timeout: Duration::from_secs(60),
        })
    }

    fn caller(address: &str) -> Caller {
        Caller {
            address: address.parse().unwrap(),
            ids: Arc::from([]),
            is_secure: false,
        }
    }

    #[test]
    fn long_lists_take_limited_memory_and_leave_some_to_other_callers() {
        let gateway = gateway();
        let hold = |address, items| gateway.reserve_items(&caller(address), items);
        let all = |address| iter::from_fn(|| hold(address, 2048).ok()).collect::<Vec<_>>();
        let held = [all("10.0.0.1:1"), all("10.0.0.1:2"), all("10.0.0.2:1")];
        assert_eq!(held.each_ref().map(Vec::len), [32, 0, 16]);
        assert!(hold("10.0.0.1:1", UNCHARGED_ITEMS).is_ok());
        drop(held);
        let max = (1 << 20) / ITEM_WIRE_BYTES;
        assert!(hold("10.0.0.1:1", max).is_ok());
        assert!(hold("10.0.0.1:1", max + 1).is_err());
    }

    #[tokio::test]
    async fn neither_a_connection_nor_an_address_gets_all_memory_for_responses() {
        let gateway = gateway();
        let all = |address: [u8; 4], port: u16| -> Vec<ResponsePermit> {
            let reserve = || gateway.reserve_response((address, port).into(), ResponseSize::List);
            iter::from_fn(|| reserve().now_or_never()).collect()
        };
        let greedy = [1, 2, 3, 4, 5].map(|port| all([10, 0, 0, 1], port));
        assert_eq!(greedy.each_ref().map(Vec::len), [2, 2, 2, 2, 0]);
        assert_eq!(all([10, 0, 0, 2], 1).len(), 2);
    }

    #[tokio::test]
    async fn beyond_the_limit_a_new_caller_replaces_a_shared_session() {
        let gateway = gateway();
        let cell = |nth: usize| {
            let caller = caller(&format!("10.0.{}.{}:1", nth / 200, nth % 200));
            gateway.shared_session_cell(caller.session_key())
        };
        let cells: Vec<_> = (0..=SHARED_SESSIONS_MAX).map(cell).collect();
        let is_dropped = |it: &&Arc<_>| Arc::strong_count(it) == 1;
        assert_eq!(cells.iter().filter(is_dropped).count(), 1);
        assert!(Arc::ptr_eq(
            &cell(SHARED_SESSIONS_MAX),
            &cells[SHARED_SESSIONS_MAX]
        ));
    }

    #[tokio::test]
    async fn long_texts_do_not_keep_others_waiting() {
        let gateway = gateway();
        let (other, done) = mpsc::channel();
        let read = move || done.recv_timeout(Duration::from_secs(60));
        let read = gateway.run_parser(INLINE_PARSE_BYTES + 1, read);
        // On the same thread.
        let (read, _) = tokio::join!(read, async { other.send(()) });
        assert_eq!(read.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn long_work_keeps_its_permit_when_the_caller_leaves() {
        let gateway = gateway();
        let (end, work) = mpsc::channel::<()>();
        let read = gateway.run_parser(INLINE_PARSE_BYTES + 1, move || work.recv());
        assert!(read.now_or_never().is_none());
        assert_eq!(gateway.large_parse_permit.available_permits(), 0);
        drop(end);
        gateway
            .run_parser(INLINE_PARSE_BYTES + 1, || ())
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn unread_events_leave_memory_to_other_callers() {
        let gateway = gateway();
        let mut deadline = pin!(gateway.timeout().deadline());
        assert!(deadline.as_mut().now_or_never().is_none());
        let take = |address: [u8; 4]| {
            let take = gateway.event_memory_reserver(address.into());
            iter::from_fn(move || take(8 << 20)).collect::<Vec<_>>()
        };
        let sessions = [[10, 0, 0, 1], [10, 0, 0, 1], [10, 0, 0, 2]].map(take);
        assert_eq!(sessions.each_ref().map(Vec::len), [4, 0, 2]);
        // Slow readers must go soon.
        let soon = gateway.timeout().max() / 2;
        assert!(tokio::time::timeout(soon, deadline).await.is_ok());
    }
}
