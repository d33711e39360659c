//! Lends sessions to callers. Those with the same identities share one, which ends some seconds after
//! its last use, so that single requests don't have to create and close a session each.

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hyper::StatusCode;
use parking_lot::Mutex;
use roo_base::caller::{Denied, network};
use roo_client::{
    Client, Credentials, Duplex, Error, EventMemory, HeldEvent, Id, Options, SessionId,
};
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

/// Shared sessions that are kept at the same time. Beyond it, the one that has been idle for
/// longest ends.
const SHARED_MAX: usize = 256;

/// The timeout of shared sessions. They have no ephemeral nodes.
const SHARED_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a call may take, including the wait for a leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a caller waits for a session while the server has no leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Unread watch events of a session, after which a watch ends.
const EVENTS_MAX: usize = 4096;

/// Memory for watch events that callers haven't read yet. Slow readers lose their connection, and a
/// watch ends if its caller needs more than is left for the others.
const EVENTS_BYTES: usize = 64 * 1024 * 1024;

/// Bytes that a change or a permission takes at least in a request for the server.
const ITEM_WIRE_BYTES: usize = 12;

/// Memory that it takes until its request is done, with its part of the response.
const ITEM_BYTES: usize = 512;

/// A request with so few of them takes no memory that matters.
const FREE_ITEMS: usize = 32;

/// Memory for the responses of one connection, unless nodes can be very large. Its further requests
/// wait.
const CONNECTION_BYTES: usize = 2 * (LIST_BYTES + 1024);

/// An address gets as much as this many connections.
const ADDRESS_CONNECTIONS: usize = 4;

/// Memory that a page of children takes.
const LIST_BYTES: usize = 4 * 1024 * 1024;

/// What most responses take at most.
const SMALL_BYTES: usize = 16 * 1024;

/// A stream's permit covers buffers for messages of this size.
pub(crate) const BUFFER_BYTES: usize = 8 * 1024;

/// JSON that is longer than this is read on another thread.
const SHORT_BYTES: usize = 16 * 1024;

/// Opens a connection on behalf of a caller.
pub type Connect = Box<dyn Fn(&Caller) -> Box<dyn Duplex> + Send + Sync>;

/// The identities that `USER:PASSWORD` from this address proves.
pub type LogIn = Box<dyn Fn(IpAddr, &str) -> Result<Vec<Id>, Denied> + Send + Sync>;

/// Tells the operator that a limit has refused a caller, and which setting changes it.
pub type Warn = Box<dyn Fn(&Caller, &str) + Send + Sync>;

/// What the gateway uses of the server.
pub struct Server {
    pub connect: Connect,
    pub log_in: LogIn,
    /// The longest request that the server accepts, in bytes.
    pub request_bytes: usize,
    /// Bytes for each of these: bodies of requests, messages of sessions, decoded lists in requests,
    /// and responses that are on their way.
    pub memory_bytes: usize,
    pub warn: Warn,
    /// Streams that may be open at the same time: watches and sessions of their own.
    pub streams: usize,
    /// Watches in one of these sessions.
    pub session_watches: usize,
    /// Bytes for what these streams keep between requests: watches, logins and large buffers.
    pub stream_bytes: usize,
    /// How long a client may take for a part of a message.
    pub timeout: Duration,
}

/// The sessions of all callers.
pub struct Gateway {
    server: Arc<Server>,
    streams: Arc<FairSemaphore>,
    /// Bytes for what streams keep between requests.
    retained: Arc<FairSemaphore>,
    /// In KiB.
    responses: Arc<Semaphore>,
    /// The parts of it that a connection and an address may wait for or hold.
    connections: KeyedSemaphore<SocketAddr>,
    networks: KeyedSemaphore<IpAddr>,
    /// Memory for messages of sessions, in KiB.
    messages: Arc<Semaphore>,
    /// Memory for the bodies of single requests, in KiB.
    bodies: Arc<Semaphore>,
    /// Bytes for the decoded lists of requests.
    items: Arc<FairSemaphore>,
    shared: Mutex<HashMap<SessionKey, SharedSession>>,
    /// The users of sessions that can be resumed, with their numbers.
    resumable: Mutex<HashMap<SessionId, (u64, Client)>>,
    numbers: AtomicU64,
    timeout: OnceLock<AdaptiveTimeout>,
    /// Bytes for watch events.
    events: Arc<FairSemaphore>,
    /// Held while a long text is read.
    long_reads: Arc<Semaphore>,
}

/// The gateway, and a caller whose login the server has checked. The routers refuse a request that
/// doesn't have this among its extensions.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// Executes the request.
    pub gateway: Arc<Gateway>,
    /// Has sent it.
    pub caller: Caller,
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

/// Memory for one response, until this is dropped.
#[derive(Debug, Default)]
pub(crate) struct ResponsePermit([Option<OwnedSemaphorePermit>; 3]);

impl ResponsePermit {
    /// Gives back what the response doesn't need.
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
    /// Distinguishes the users of a session.
    number: u64,
    gateway: Arc<Gateway>,
}

impl Drop for ResumableSession {
    fn drop(&mut self) {
        let mut all = self.gateway.resumable.lock();
        let session = self.client.session_id();
        // Somebody else may have resumed it.
        if all
            .get(&session)
            .is_some_and(|(number, _)| *number == self.number)
        {
            all.remove(&session);
        }
    }
}

struct SharedSession {
    client: Arc<OnceCell<Client>>,
    used: Instant,
}

impl SharedSession {
    /// Whether the session can't be used any more.
    fn is_over(&self) -> bool {
        let client = self.client.get();
        client.is_some_and(|client| client.state().is_final())
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shared = self.shared.lock().len();
        f.debug_struct("Gateway").field("shared", &shared).finish()
    }
}

impl Gateway {
    /// A gateway to this server.
    #[must_use]
    pub fn new(server: Server) -> Arc<Self> {
        let share = (server.request_bytes / 1024 * 4 + 8).max(CONNECTION_BYTES / 1024);
        Arc::new(Self {
            connections: KeyedSemaphore::new(share),
            networks: KeyedSemaphore::new(share * ADDRESS_CONNECTIONS),
            streams: FairSemaphore::new(server.streams),
            retained: FairSemaphore::new(server.stream_bytes),
            responses: Arc::new(Semaphore::new(server.memory_bytes / 1024)),
            messages: Arc::new(Semaphore::new(server.memory_bytes / 1024)),
            bodies: Arc::new(Semaphore::new(server.memory_bytes / 1024)),
            items: FairSemaphore::new(server.memory_bytes),
            server: Arc::new(server),
            shared: Mutex::default(),
            resumable: Mutex::default(),
            numbers: AtomicU64::new(0),
            timeout: OnceLock::new(),
            events: FairSemaphore::new(EVENTS_BYTES),
            long_reads: Arc::new(Semaphore::new(1)),
        })
    }

    /// The session that callers with these identities share. It lives on while a clone of it exists,
    /// and it must not get more identities or ephemeral nodes.
    ///
    /// # Errors
    /// Like [`Client::connect`], if the server has no leader for example.
    pub async fn client(self: &Arc<Self>, caller: &Caller) -> Result<Client, Error> {
        let shared = self.share(caller.key());
        let open = || self.open(caller, self.options(caller));
        shared.get_or_try_init(open).await.cloned()
    }

    /// A session of its own, or the one with these credentials. It ends when the last clone is
    /// dropped; after [`Client::leave`], when it times out.
    ///
    /// # Errors
    /// Like [`Client::connect`].
    pub async fn session(
        &self,
        caller: &Caller,
        timeout: Duration,
        credentials: Option<Credentials>,
    ) -> Result<Client, Error> {
        let options = Options {
            session_timeout: timeout,
            credentials,
            ..self.options(caller)
        };
        self.open(caller, options).await
    }

    /// Like [`Gateway::session`], for a caller that can come back. If the session is resumed while its
    /// last user hasn't noticed yet that the caller is gone, that one has to leave it. Otherwise, both
    /// would take it from each other again and again.
    pub(crate) async fn resumable(
        self: &Arc<Self>,
        caller: &Caller,
        timeout: Duration,
        credentials: Option<Credentials>,
    ) -> Result<ResumableSession, Error> {
        if let Some(known) = credentials {
            let mut all = self.resumable.lock();
            let last = all.get(&known.session);
            // Everybody can see the ids of sessions, but mustn't end them.
            if last.is_some_and(|(_, last)| last.credentials() == known)
                && let Some((_, last)) = all.remove(&known.session)
            {
                last.leave();
            }
        }
        let client = self.session(caller, timeout, credentials).await?;
        let session = client.session_id();
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let user = (number, client.clone());
        self.resumable.lock().insert(session, user);
        Ok(ResumableSession {
            client,
            number,
            gateway: Arc::clone(self),
        })
    }

    fn options(&self, caller: &Caller) -> Options {
        Options {
            session_timeout: SHARED_TIMEOUT,
            connect_timeout: CONNECT_TIMEOUT,
            first_connection_wait: CONNECT_TIMEOUT,
            request_timeout: Some(CALL_TIMEOUT),
            max_packet_bytes: self.server.request_bytes,
            watch_buffer_max: EVENTS_MAX,
            event_memory: Some(EventMemory::new(self.take_memory(caller.address.ip()))),
            read_only: true,
            ..Options::default()
        }
    }

    /// Takes memory for the events of a caller. If it's short, clients that don't read theirs must go.
    fn take_memory(&self, address: IpAddr) -> impl Fn(usize) -> Option<HeldEvent> + use<> {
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

    /// The longest body of a request that can fit into one for the server. JSON is longer than the
    /// data in it.
    #[must_use]
    pub fn body_bytes(&self) -> usize {
        self.server.request_bytes.saturating_mul(2)
    }

    /// Makes the clients of other connections hurry, too, when memory is short. Only the first call has an
    /// effect.
    pub fn share_timeout(&self, timeout: &AdaptiveTimeout) {
        let _ = self.timeout.set(timeout.clone());
    }

    fn timeout(&self) -> &AdaptiveTimeout {
        let alone = || AdaptiveTimeout::new(self.server.timeout);
        self.timeout.get_or_init(alone)
    }

    /// Receives the whole body of a request. It occupies memory for bodies until it's dropped.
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

    /// Waits until there is memory for a response: first behind the other requests of the connection at
    /// `address`, then of its network, then of all. So a caller with many requests has only a few of them
    /// ahead of others. While several connections compete, clients that don't read their responses must go.
    pub(crate) async fn reserve_response(
        &self,
        address: SocketAddr,
        size: ResponseSize,
    ) -> ResponsePermit {
        let bytes = match size {
            // The data itself, and the JSON with it.
            ResponseSize::Node => self.body_bytes().min(self.server.memory_bytes - 1024),
            ResponseSize::List => LIST_BYTES,
            ResponseSize::Small => SMALL_BYTES,
        };
        let (kib, timeout) = (bytes / 1024 + 1, self.timeout());
        let connection = self.connections.get(address);
        let connection = connection.acquire_many_owned(u32::try_from(kib).unwrap_or(u32::MAX));
        let connection = connection.await.ok();
        let network = self.networks.get(network(address.ip()));
        let network = timeout.acquire(&network, kib).await;
        let all = timeout.acquire(&self.responses, kib).await;
        ResponsePermit([connection, network, all])
    }

    /// Refuses more changes, permissions or other items of lists than fit into a request for the server.
    pub(crate) fn check_items(&self, items: usize) -> Result<(), Problem> {
        let max = (self.server.request_bytes / ITEM_WIRE_BYTES).max(FREE_ITEMS);
        if items > max {
            let why = format!(
                "the request has {items} items in lists, but at most {max} are possible (see jute.maxbuffer)"
            );
            return Err(Problem::too_large(&why));
        }
        Ok(())
    }

    /// Takes memory for the lists of a request. It can't wait for that, because they may be decoded already.
    pub(crate) fn hold_items(
        &self,
        caller: &Caller,
        items: usize,
    ) -> Result<Option<Permit>, Problem> {
        self.check_items(items)?;
        if items <= FREE_ITEMS {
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

    /// Reads a text of this length. A long one takes many times longer than other requests, which would have
    /// to wait on this thread.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        length: usize,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        if length <= SHORT_BYTES {
            return Ok(read());
        }
        // The semaphore is never closed.
        let permit = Arc::clone(&self.long_reads).acquire_owned().await;
        let (read, _permit) = finish(permit, read).await.map_err(|_| {
            let why = "the server is stopping";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "CONNECTION_LOSS", why)
        })?;
        Ok(read)
    }

    /// Refuses another watch in a session that has too many.
    pub(crate) fn check_watches(&self, caller: &Caller, watches: usize) -> Result<(), Problem> {
        let max = self.server.session_watches;
        if watches >= max {
            let why = format!(
                "a session can have {max} watches: use recursive ones, or raise admin.api.maxWatchesPerSession"
            );
            (self.server.warn)(caller, &why);
            return Err(Problem::bad_request(&why));
        }
        Ok(())
    }

    /// A permit for a stream.
    pub(crate) fn stream_permit(&self, caller: &Caller) -> Result<Permit, Problem> {
        self.streams
            .try_acquire(caller.address.ip(), 1)
            .ok_or_else(|| {
                (self.server.warn)(caller, "its address has its share of admin.api.maxStreams");
                let why = "too many streams are open: use another server, or try again later";
                Problem::new(StatusCode::SERVICE_UNAVAILABLE, "THROTTLED_OP", why)
            })
    }

    /// Takes memory for something whose size the caller chooses, and which a stream keeps between
    /// requests. It can't wait for that, because streams last for days.
    pub(crate) fn retain(&self, caller: &Caller, bytes: usize) -> Result<Permit, Problem> {
        let permit = self.retained.try_acquire(caller.address.ip(), bytes);
        permit.ok_or_else(|| {
            let why = "the watches, feeds and sessions of this address take too much memory: end some, or \
                       raise admin.api.streamsMaxBytes";
            (self.server.warn)(caller, why);
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "THROTTLED_OP", why)
        })
    }

    /// The identities that `USER:PASSWORD` proves.
    ///
    /// # Errors
    /// If it's wrong, or comes too soon after many wrong ones.
    pub fn prove(&self, address: IpAddr, login: &str) -> Result<Vec<Id>, Denied> {
        (self.server.log_in)(address, login)
    }

    /// The caller with the identities that a login adds.
    pub(crate) fn log_in(&self, caller: &Caller, login: &str) -> Result<Caller, Problem> {
        let proved = self.prove(caller.address.ip(), login)?;
        let known = caller.ids.iter().cloned();
        Ok(Caller {
            ids: known.chain(proved).collect(),
            ..caller.clone()
        })
    }

    /// The cell for the session with this key, which may be empty.
    fn share(self: &Arc<Self>, key: SessionKey) -> Arc<OnceCell<Client>> {
        let now = Instant::now();
        let mut all = self.shared.lock();
        if all.is_empty() {
            tokio::spawn(end_idle(Arc::downgrade(self)));
        }
        if let Some(shared) = all.get_mut(&key)
            && !shared.is_over()
        {
            shared.used = now;
            return Arc::clone(&shared.client);
        }
        if all.len() >= SHARED_MAX {
            let idlest = all.iter().min_by_key(|(_, shared)| shared.used);
            let idlest = idlest.map(|(key, _)| key.clone());
            idlest.and_then(|key| all.remove(&key));
        }
        let client = Arc::default();
        let new = SharedSession {
            client: Arc::clone(&client),
            used: now,
        };
        all.insert(key, new);
        client
    }
}

/// Does long work on another thread, and returns its permit with the result. If the caller leaves, the work
/// goes on and keeps its permit.
///
/// # Errors
/// If the work panics, or the server is stopping.
pub async fn finish<T: Send + 'static, R: Send + 'static>(
    permit: T,
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<(R, T), JoinError> {
    spawn_blocking(move || (work(), permit)).await
}

/// Ends shared sessions that nobody uses, until there are none.
async fn end_idle(gateway: Weak<Gateway>) {
    loop {
        sleep(IDLE_TIMEOUT / 2).await;
        let Some(gateway) = gateway.upgrade() else {
            return;
        };
        let mut all = gateway.shared.lock();
        all.retain(|_, shared| shared.used.elapsed() < IDLE_TIMEOUT);
        if all.is_empty() {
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
            log_in: Box::new(|_, _| Err(Denied::Wrong)),
            request_bytes: 1 << 20,
            memory_bytes: 64 << 20,
            warn: Box::new(|_, _| {}),
            streams: 1,
            session_watches: 1,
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
        let hold = |address, items| gateway.hold_items(&caller(address), items);
        let all = |address| iter::from_fn(|| hold(address, 2048).ok()).collect::<Vec<_>>();
        let held = [all("10.0.0.1:1"), all("10.0.0.1:2"), all("10.0.0.2:1")];
        assert_eq!(held.each_ref().map(Vec::len), [32, 0, 16]);
        assert!(hold("10.0.0.1:1", FREE_ITEMS).is_ok());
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
    async fn long_texts_do_not_keep_others_waiting() {
        let gateway = gateway();
        let (other, done) = mpsc::channel();
        let read = move || done.recv_timeout(Duration::from_secs(60));
        let read = gateway.read(SHORT_BYTES + 1, read);
        // On the same thread.
        let (read, _) = tokio::join!(read, async { other.send(()) });
        assert_eq!(read.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn long_work_keeps_its_permit_when_the_caller_leaves() {
        let gateway = gateway();
        let (end, work) = mpsc::channel::<()>();
        let read = gateway.read(SHORT_BYTES + 1, move || work.recv());
        assert!(read.now_or_never().is_none());
        assert_eq!(gateway.long_reads.available_permits(), 0);
        drop(end);
        gateway.read(SHORT_BYTES + 1, || ()).await.unwrap();
    }

    #[tokio::test]
    async fn unread_events_leave_memory_to_other_callers() {
        let gateway = gateway();
        let mut check = pin!(gateway.timeout().next_check());
        assert!(check.as_mut().now_or_never().is_none());
        let take = |address: [u8; 4]| {
            let take = gateway.take_memory(address.into());
            iter::from_fn(move || take(EVENTS_BYTES / 8)).collect::<Vec<_>>()
        };
        let sessions = [[10, 0, 0, 1], [10, 0, 0, 1], [10, 0, 0, 2]].map(take);
        assert_eq!(sessions.each_ref().map(Vec::len), [4, 0, 2]);
        // Slow readers must go soon.
        assert!(check.await < gateway.timeout().max());
    }
}
