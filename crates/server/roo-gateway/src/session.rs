//! The loop of a session over WebSocket or gRPC. The session lives as long as its stream, plus its
//! timeout; until then, the client can resume it on any server. Replies may come in any order.

use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{AbortHandle, AbortRegistration, Abortable, FutureExt as _};
use futures_util::stream::{self, BoxStream, FuturesUnordered, StreamExt as _};
use hyper::StatusCode;
use roo_client::{Client, Credentials, HeldEvent, SessionState, WatchEvent};

use crate::fair_semaphore::Permit;
use crate::feed::{FeedEvent, FeedRequest};
use crate::gateway::{RequestContext, ResponsePermit};
use crate::operation::{Operation, Outcome, Watch};
use crate::problem::Problem;
use crate::receive_budget::{MessagePermit, ReceiveBudget};

/// The session's timeout if the client doesn't ask for another one.
const TIMEOUT_MS: u64 = 30_000;

/// Memory for the task and the queue of a watch. The stream's permit covers those of the first one.
const WATCH_BYTES: usize = 4096;

/// How a protocol carries the messages of a session.
#[tonic::async_trait]
pub(crate) trait Transport: Sync {
    /// Requests of a session that are in progress. The others wait.
    const CALLS_MAX: usize;
    /// With this many requests in progress, small ones need memory too. With fewer, a session keeps
    /// working while others occupy all memory.
    const FREE_CALLS: usize;
    /// Whether clients can end a watch by the id of its request, which must then be unique.
    const CAN_UNWATCH: bool;

    /// Waits for the next request. It's only cancelled when the session ends.
    async fn receive(&self) -> Result<Incoming, End>;

    /// Sends a reply behind those that are already waiting, and keeps its memory until then.
    async fn send(&self, id: u64, reply: Reply, permit: ResponsePermit) -> Result<(), End>;

    /// Returns when the client is gone.
    async fn disconnected(&self, session_timeout: Duration);
}

/// The first request of a client.
pub(crate) struct Open {
    pub(crate) id: u64,
    pub(crate) timeout_ms: Option<u64>,
    /// Of the session to resume.
    pub(crate) credentials: Option<Credentials>,
}

/// Any later request.
pub(crate) enum Request {
    /// With the memory for its lists.
    Operation(Operation, Option<Permit>),
    Subscribe(Subscription),
    /// Ends the watch or feed that the request with this id has started.
    Unwatch(u64),
    /// Ends the session, and deletes its ephemeral nodes.
    Close,
}

/// A request whose replies go on until it's ended. Feeds count as watches.
pub(crate) enum Subscription {
    Watch(Watch),
    Feed(FeedRequest),
}

/// A request as it has arrived.
pub(crate) struct Incoming {
    /// Its replies and events repeat this.
    pub(crate) id: u64,
    pub(crate) request: Result<Request, Problem>,
    pub(crate) permit: MessagePermit,
}

/// A message for the client. A string is the path of a watch.
pub(crate) enum Reply {
    /// With the session's timeout in milliseconds.
    Opened(Credentials, u64),
    Outcome(Outcome),
    Failure(Problem),
    Watching(String),
    Event(WatchEvent, Option<HeldEvent>),
    WatchEnded(String),
    /// An error ends the feed.
    Feed(Result<FeedEvent, Problem>, Option<HeldEvent>),
    State(SessionState),
}

impl Reply {
    /// Takes out the memory of an event, which its encoded form must keep.
    pub(crate) fn take_held(&mut self) -> Option<HeldEvent> {
        match self {
            Self::Event(_, held) | Self::Feed(_, held) => held.take(),
            _ => None,
        }
    }
}

/// How a session's stream has ended.
pub(crate) enum End {
    /// The client ends the session, perhaps with a request that has this id.
    Closed(Option<u64>),
    /// The client may resume the session.
    Lost,
}

/// Opens or resumes a session, and serves it until its stream ends. Fails only if it can't be opened.
pub(crate) async fn run<T: Transport>(
    transport: &T,
    context: &RequestContext,
    budget: &ReceiveBudget,
    open: Open,
) -> Result<(), Problem> {
    let timeout = Duration::from_millis(open.timeout_ms.unwrap_or(TIMEOUT_MS));
    let RequestContext { gateway, caller } = context;
    let _ids = gateway.retain(caller, caller.id_bytes())?;
    let resumable = gateway.resumable(caller, timeout, open.credentials).await?;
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
        // The client may have left.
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
    /// Everything that sends is a future which this loop keeps polling. If it waited for one of them,
    /// it could wait for ever behind another one in the transport's queue.
    async fn serve(&self, open_id: u64, budget: &ReceiveBudget) -> Result<Infallible, End> {
        let (client, timeout) = (self.client, self.client.session_timeout());
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let opened = Reply::Opened(client.credentials(), timeout_ms);
        self.send(open_id, opened).await?;
        let mut next = self.transport.receive();
        let mut disconnected = self.transport.disconnected(timeout);
        let mut states = pin!(self.forward_states());
        // Operations and watches. In one queue, they start in the order of their requests.
        let mut tasks = FuturesUnordered::new();
        // At most one, because the next request waits for it.
        let mut acknowledgements = FuturesUnordered::new();
        let mut handles = WatchHandles::default();
        loop {
            // A watch that the client has ended counts as a call until it's gone.
            let calls = tasks.len() - handles.by_key.len();
            budget.count_small_messages(calls >= T::FREE_CALLS);
            let can_receive = calls < T::CALLS_MAX && acknowledgements.is_empty();
            let incoming = tokio::select! {
                incoming = &mut next, if can_receive => incoming?,
                Some(sent) = acknowledgements.next() => {
                    sent?;
                    continue;
                }
                Some((ended_watch, sent)) = tasks.next() => {
                    handles.forget(ended_watch);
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
                // It doesn't keep the memory of its request, because it can last for days.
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
            // An error can repeat much of its request.
            let permit = incoming.permit;
            acknowledgements.push(self.acknowledge(id, result).inspect(|_| drop(permit)));
        }
    }

    /// Executes an operation once there is memory for the reply, and keeps the request's until then.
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

    /// Sends the events of a watch until it ends. Returns its key, unless the client has ended it: then
    /// the key may already be that of another watch.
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

    /// Starts a watch or a feed. Returns the reply to its request, and the later ones.
    async fn subscribe(
        &self,
        subscription: Subscription,
    ) -> Result<(Reply, BoxStream<'static, Reply>), Problem> {
        match subscription {
            Subscription::Watch(watch) => {
                let events = watch.start(self.client, ()).await?;
                let events = events.map(|(event, held)| Reply::Event(event, held));
                let last = stream::iter([Reply::WatchEnded(watch.path.clone())]);
                Ok((Reply::Watching(watch.path), events.chain(last).boxed()))
            }
            Subscription::Feed(request) => {
                let events = self.context.feed(self.client, request, ()).await?;
                let events = events.map(|next| match next {
                    Ok((event, held)) => Reply::Feed(Ok(event), held),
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

/// What the task of a watch holds.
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
            let why = "id is the number of another watch: use a new one";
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
        let memory = gateway.retain(caller, task_bytes + path_bytes)?;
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

    fn forget(&mut self, key: Option<u64>) {
        key.and_then(|key| self.by_key.remove(&key));
    }
}
