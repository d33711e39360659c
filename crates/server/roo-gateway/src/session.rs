//! The loop of a session over WebSocket or gRPC. The session lives as long as its stream, plus its
//! timeout; until then, the client can resume it on any server. Replies may come in any order.

use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{AbortHandle, AbortRegistration, Abortable, FutureExt as _};
use futures_util::stream::{self, BoxStream, FuturesUnordered, StreamExt as _};
use hyper::StatusCode;
use roo_client::internals::HeldEvent;
use roo_client::{Client, Credentials, SessionState, WatchEvent};

use crate::fair_semaphore::Permit;
use crate::feed::{FeedEvent, FeedRequest};
use crate::gateway::{RequestContext, ResponsePermit};
use crate::operation::{Operation, Outcome, Watch};
use crate::problem::Problem;
use crate::receive_budget::{MessagePermit, ReceiveBudget};

/// The session's timeout if the client doesn't ask for another one.
const DEFAULT_TIMEOUT_MS: u64 = 30_000;

/// The memory charged for the task and the queue of each watch after a session's first.
const WATCH_BYTES: usize = 4096;

/// How a protocol carries the messages of a session.
#[tonic::async_trait]
pub(crate) trait Transport: Sync {
    /// The maximum number of concurrent requests per session. Further requests wait.
    const CALLS_MAX: usize;
    /// With fewer requests than this in progress, messages below 1 KiB aren't charged to the memory
    /// budget. So a session keeps working even while others have exhausted the budget.
    const UNCHARGED_CALLS: usize;
    /// Whether clients can end a watch by the id of its request, which must then be unique.
    const CAN_UNWATCH: bool;

    /// Waits for the next request. This needn't be cancel-safe: it's only dropped when the session
    /// ends.
    async fn receive(&self) -> Result<Incoming, End>;

    /// Sends a reply after those already queued. `permit` is held until the reply has been sent.
    async fn send(&self, id: u64, reply: Reply, permit: ResponsePermit) -> Result<(), End>;

    /// Returns when the client is gone.
    async fn disconnected(&self, session_timeout: Duration);
}

/// A client's first request, which opens or resumes the session.
pub(crate) struct Open {
    pub(crate) id: u64,
    pub(crate) timeout_ms: Option<u64>,
    /// The id and password of the session to resume; `None` for a new session.
    pub(crate) credentials: Option<Credentials>,
}

/// A request in an open session.
pub(crate) enum Request {
    /// An operation, and the memory reserved for its multi operations and ACL entries.
    Operation(Operation, Option<Permit>),
    Subscribe(Subscription),
    /// Ends the watch or feed that the request with this id has started.
    Unwatch(u64),
    /// Ends the session, and deletes its ephemeral nodes.
    Close,
}

/// A request that yields a stream of events. Feeds count towards the limit on watches.
pub(crate) enum Subscription {
    Watch(Watch),
    Feed(FeedRequest),
}

/// A received request, or the error from decoding it.
pub(crate) struct Incoming {
    /// The id that the client chose. All replies and events for the request carry it.
    pub(crate) id: u64,
    pub(crate) request: Result<Request, Problem>,
    pub(crate) permit: MessagePermit,
}

/// A message to the client. The `String` in `Watching` and `WatchEnded` is the watched path.
pub(crate) enum Reply {
    /// The session is open: its credentials, and its negotiated timeout in milliseconds.
    Opened(Credentials, u64),
    Outcome(Outcome),
    Failure(Problem),
    Watching(String),
    Event(WatchEvent, Option<HeldEvent>),
    WatchEnded(String),
    /// An event of a change feed, or the error that ends the feed.
    Feed(Result<FeedEvent, Problem>, Option<HeldEvent>),
    State(SessionState),
}

impl Reply {
    /// Takes an event's memory reservation, so that it can be attached to the encoded message.
    pub(crate) fn take_event_memory(&mut self) -> Option<HeldEvent> {
        match self {
            Self::Event(_, held) | Self::Feed(_, held) => held.take(),
            _ => None,
        }
    }
}

/// How a session's stream has ended.
pub(crate) enum End {
    /// The client closed the session. Contains the id of the close request, if there was one.
    Closed(Option<u64>),
    /// The connection was lost. The client may resume the session until it times out.
    Lost,
}

/// Opens or resumes a session, and serves it until its stream ends. Fails only if it can't be opened.
pub(crate) async fn run<T: Transport>(
    transport: &T,
    context: &RequestContext,
    budget: &ReceiveBudget,
    open: Open,
) -> Result<(), Problem> {
    let timeout = Duration::from_millis(open.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS));
    let RequestContext { gateway, caller } = context;
    let _id_memory = gateway.reserve_stream_memory(caller, caller.id_bytes())?;
    let resumable = gateway
        .resumable_session(caller, timeout, open.credentials)
        .await?;
    let client = &resumable.client;
    let session = Session {
        transport,
        context,
        client,
    };
    let Err(End::Closed(id)) = session.serve(open.id, budget).await else {
        client.leave();
        return Ok(());
    };
    // If the server has no leader, the session ends when it times out.
    let closed = client.close().await.map_err(Problem::from);
    if let Some(id) = id {
        // Ignore a failure to send: the client has disconnected.
        let _ = session.acknowledge(id, closed).await;
    }
    Ok(())
}

struct Session<'a, T> {
    transport: &'a T,
    context: &'a RequestContext,
    client: &'a Client,
}

impl<T: Transport> Session<'_, T> {
    /// Receives and executes requests until the stream ends.
    ///
    /// The loop must never await a send directly. That could deadlock, because the send may be
    /// queued after another one that only this loop polls.
    async fn serve(&self, open_id: u64, budget: &ReceiveBudget) -> Result<Infallible, End> {
        let (client, timeout) = (self.client, self.client.session_timeout());
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let opened = Reply::Opened(client.credentials(), timeout_ms);
        self.send(open_id, opened).await?;
        let mut next = self.transport.receive();
        let mut disconnected = self.transport.disconnected(timeout);
        let mut states = pin!(self.forward_states());
        // Operations and watches share one queue, so that they start in the order of their
        // requests.
        let mut tasks = FuturesUnordered::new();
        // Holds at most one acknowledgement, because no request is received until it's sent.
        let mut acknowledgements = FuturesUnordered::new();
        let mut handles = WatchHandles::default();
        loop {
            // Active watches don't count as calls. A cancelled one does until its task has ended.
            let calls = tasks.len() - handles.by_key.len();
            budget.count_small_messages(calls >= T::UNCHARGED_CALLS);
            let can_receive = calls < T::CALLS_MAX && acknowledgements.is_empty();
            let incoming = tokio::select! {
                incoming = &mut next, if can_receive => incoming?,
                Some(sent) = acknowledgements.next() => {
                    sent?;
                    continue;
                }
                Some((ended_watch, sent)) = tasks.next() => {
                    handles.remove_finished(ended_watch);
                    sent?;
                    continue;
                }
                end = &mut states => return Err(end),
                () = &mut disconnected => return Err(End::Lost),
            };
            next = self.transport.receive();
            let id = incoming.id;
            let result = match incoming.request {
                Ok(Request::Operation(operation, items)) => {
                    let call = self.call(id, operation, (incoming.permit, items));
                    tasks.push(call.map(|sent| (None, sent)).left_future());
                    continue;
                }
                // The request's memory is released here, because a watch can last for days.
                Ok(Request::Subscribe(watch)) => match handles.add::<T>(self.context, id, &watch) {
                    Ok(slot) => {
                        tasks.push(self.watch(id, watch, slot).right_future());
                        continue;
                    }
                    Err(problem) => Err(problem),
                },
                Ok(Request::Unwatch(watch)) => handles.abort(watch),
                Ok(Request::Close) => return Err(End::Closed(Some(id))),
                Err(problem) => Err(problem),
            };
            // Keep the request's memory reserved, because an error may quote much of the request.
            let permit = incoming.permit;
            acknowledgements.push(self.acknowledge(id, result).inspect(|_| drop(permit)));
        }
    }

    /// Executes an operation once memory is reserved for the reply. The request's memory stays
    /// reserved until the reply has been passed to the transport.
    async fn call(
        &self,
        id: u64,
        operation: Operation,
        _request_memory: (MessagePermit, Option<Permit>),
    ) -> Result<(), End> {
        let permit = self.context.reserve_response(&operation).await;
        let outcome = operation.execute(self.client).await;
        let reply = outcome.map_or_else(Reply::Failure, Reply::Outcome);
        self.transport.send(id, reply, permit).await
    }

    /// Sends the events of a watch until it ends. Returns the key to remove from `WatchHandles`, or
    /// `None` if the client cancelled the watch, since the key may then have been reused.
    async fn watch(
        &self,
        id: u64,
        watch: Subscription,
        slot: WatchSlot,
    ) -> (Option<u64>, Result<(), End>) {
        let (key, registration, _memory) = (slot.key, slot.registration, slot.memory);
        let handle = registration.handle();
        let sent = async {
            let (first, mut replies) = match self.subscribe(watch).await {
                Ok(started) => started,
                Err(problem) => return self.send(id, Reply::Failure(problem)).await,
            };
            self.send(id, first).await?;
            let forward = async {
                while let Some(reply) = replies.next().await {
                    self.send(id, reply).await?;
                }
                Ok(())
            };
            Abortable::new(forward, registration)
                .await
                .unwrap_or(Ok(()))
        };
        let sent = sent.await;
        ((!handle.is_aborted()).then_some(key), sent)
    }

    /// Starts a watch or a feed. Returns the initial reply, and the stream of events.
    async fn subscribe(
        &self,
        subscription: Subscription,
    ) -> Result<(Reply, BoxStream<'static, Reply>), Problem> {
        match subscription {
            Subscription::Watch(watch) => {
                let events = watch.start(self.client, ()).await?;
                let events = events.map(|(event, memory)| Reply::Event(event, memory));
                let last = stream::iter([Reply::WatchEnded(watch.path.clone())]);
                Ok((Reply::Watching(watch.path), events.chain(last).boxed()))
            }
            Subscription::Feed(request) => {
                let events = self.context.feed(self.client, request, ()).await?;
                let events = events.map(|next| match next {
                    Ok((event, memory)) => Reply::Feed(Ok(event), memory),
                    Err(problem) => Reply::Feed(Err(problem), None),
                });
                Ok((Reply::Outcome(Outcome::Done), events.boxed()))
            }
        }
    }

    async fn forward_states(&self) -> End {
        let mut states = self.client.session_events();
        while let Some(state) = states.next().await {
            if let Err(end) = self.send(0, Reply::State(state)).await {
                return end;
            }
        }
        End::Lost
    }

    async fn acknowledge(&self, id: u64, result: Result<(), Problem>) -> Result<(), End> {
        let reply = result.map_or_else(Reply::Failure, |()| Reply::Outcome(Outcome::Done));
        self.send(id, reply).await
    }

    async fn send(&self, id: u64, reply: Reply) -> Result<(), End> {
        let permit = ResponsePermit::default();
        self.transport.send(id, reply, permit).await
    }
}

/// The watches of a session. Their keys are the ids of their requests if clients can end them, and
/// otherwise serial numbers.
#[derive(Default)]
struct WatchHandles {
    by_key: HashMap<u64, AbortHandle>,
    serial: u64,
}

/// The resources that a watch's task owns.
struct WatchSlot {
    key: u64,
    registration: AbortRegistration,
    memory: Permit,
}

impl WatchHandles {
    fn add<T: Transport>(
        &mut self,
        RequestContext { gateway, caller }: &RequestContext,
        id: u64,
        watch: &Subscription,
    ) -> Result<WatchSlot, Problem> {
        gateway.check_watches(caller, self.by_key.len())?;
        self.serial += 1;
        let key = if T::CAN_UNWATCH { id } else { self.serial };
        if self.by_key.contains_key(&key) {
            let why = "id is already in use by another watch";
            return Err(Problem::bad_request(why));
        }
        let task_bytes = if self.by_key.is_empty() {
            0
        } else {
            WATCH_BYTES
        };
        let path_bytes = match watch {
            Subscription::Watch(watch) => watch.path_bytes(),
            Subscription::Feed(feed) => feed.path_bytes(),
        };
        let memory = gateway.reserve_stream_memory(caller, task_bytes + path_bytes)?;
        let (handle, registration) = AbortHandle::new_pair();
        self.by_key.insert(key, handle);
        Ok(WatchSlot {
            key,
            registration,
            memory,
        })
    }

    fn abort(&mut self, key: u64) -> Result<(), Problem> {
        let handle = self.by_key.remove(&key);
        handle.map(|handle| handle.abort()).ok_or_else(|| {
            let why = "this session has no such watch";
            Problem::new(StatusCode::NOT_FOUND, "NO_WATCHER", why)
        })
    }

    fn remove_finished(&mut self, key: Option<u64>) {
        key.and_then(|key| self.by_key.remove(&key));
    }
}
