//! The loop that serves a WebSocket session after its handshake. It executes requests concurrently,
//! so replies may come in any order. It also forwards the events of watches and of *feeds* (streams
//! of every change in a subtree, with the data).

use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{AbortHandle, AbortRegistration, Abortable, FutureExt as _};
use futures_util::stream::{self, BoxStream, FuturesUnordered, StreamExt as _};
use hyper::StatusCode;
use roo_client::Client;

use super::connection::{Connection, End};
use super::messages::{Open, Reply, Request, Subscription};
use crate::fair_semaphore::Permit;
use crate::gateway::{RequestContext, ResponsePermit};
use crate::operation::{Operation, Outcome};
use crate::problem::Problem;
use crate::receive_budget::MessagePermit;

/// The session's timeout if the client doesn't ask for another one.
const DEFAULT_TIMEOUT_MS: u64 = 30_000;

/// The memory charged for the task and the queue of each watch after a session's first.
const WATCH_BYTES: usize = 4096;

/// The maximum number of concurrent requests per session. Further requests wait.
const CALLS_MAX: usize = 64;

/// Opens or resumes a session, and serves it until its socket ends. Fails only if it can't be opened.
pub(super) async fn run(
    connection: &Connection<'_>,
    context: &RequestContext,
    open: Open,
) -> Result<(), Problem> {
    let timeout = Duration::from_millis(open.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS));
    let RequestContext {
        gateway, caller, ..
    } = context;
    let _id_memory = gateway.reserve_stream_memory(caller, caller.id_bytes())?;
    let resumable = gateway
        .resumable_session(caller, timeout, open.credentials)
        .await?;
    let client = &resumable.client;
    let session = Session {
        connection,
        context,
        client,
    };
    let Err(End::Closed(id)) = session.serve().await else {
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

struct Session<'a> {
    connection: &'a Connection<'a>,
    context: &'a RequestContext,
    client: &'a Client,
}

impl Session<'_> {
    /// Receives and executes requests until the socket ends.
    ///
    /// The loop must never await a send directly. That could deadlock, because the send may be
    /// queued after another one that only this loop polls.
    async fn serve(&self) -> Result<Infallible, End> {
        let (client, timeout) = (self.client, self.client.session_timeout());
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let opened = Reply::Opened(client.credentials(), timeout_ms);
        self.send(0, opened).await?;
        let mut next = self.connection.receive().boxed();
        let mut disconnected = self.connection.disconnected(timeout).boxed();
        let mut states = pin!(self.forward_states());
        // Operations and watches share one queue, so that they start in the order of their
        // requests.
        let mut tasks = FuturesUnordered::new();
        // Holds at most one acknowledgement, because no request is received until it's sent.
        let mut acknowledgements = FuturesUnordered::new();
        let mut handles = WatchHandles::default();
        loop {
            // Active watches don't count as calls. A cancelled one does until its task has ended.
            let calls = tasks.len() - handles.by_id.len();
            let can_receive = calls < CALLS_MAX && acknowledgements.is_empty();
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
            next = self.connection.receive().boxed();
            let id = incoming.id;
            let result = match incoming.request {
                Ok(Request::Operation(operation, items)) => {
                    let call = self.call(id, operation, (incoming.permit, items));
                    tasks.push(call.map(|sent| (None, sent)).left_future());
                    continue;
                }
                // The request's memory is released here, because a watch can last for days.
                Ok(Request::Subscribe(watch)) => match handles.add(self.context, id, &watch) {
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
    /// reserved until the reply has been passed to the connection.
    async fn call(
        &self,
        id: u64,
        operation: Operation,
        _request_memory: (MessagePermit, Option<Permit>),
    ) -> Result<(), End> {
        let permit = self.context.reserve_response(&operation).await;
        let outcome = operation.execute(self.client).await;
        let reply = outcome.map_or_else(Reply::Failure, Reply::Outcome);
        self.connection.send(id, reply, permit).await
    }

    /// Sends the events of a watch until it ends. Returns the id to remove from `WatchHandles`, or
    /// `None` if the client cancelled the watch, since the id may then have been reused.
    async fn watch(
        &self,
        id: u64,
        watch: Subscription,
        slot: WatchSlot,
    ) -> (Option<u64>, Result<(), End>) {
        let (registration, _memory) = (slot.registration, slot.memory);
        let handle = registration.handle();
        let sent = async {
            let mut replies = match self.subscribe(watch).await {
                Ok(replies) => replies,
                Err(problem) => return self.send(id, Reply::Failure(problem)).await,
            };
            self.acknowledge(id, Ok(())).await?;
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
        ((!handle.is_aborted()).then_some(id), sent)
    }

    /// Starts a watch or a feed. Returns its events.
    async fn subscribe(
        &self,
        subscription: Subscription,
    ) -> Result<BoxStream<'static, Reply>, Problem> {
        match subscription {
            Subscription::Watch(watch) => {
                let events = watch.start(self.client, ()).await?;
                let events = events.map(|(event, memory)| Reply::Event(event, memory));
                let last = stream::iter([Reply::WatchEnded]);
                Ok(events.chain(last).boxed())
            }
            Subscription::Feed(request) => {
                let events = self.context.feed(self.client, request, ()).await?;
                let events = events.map(|next| match next {
                    Ok((event, memory)) => Reply::Feed(Ok(event), memory),
                    Err(problem) => Reply::Feed(Err(problem), None),
                });
                Ok(events.boxed())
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
        self.connection.send(id, reply, permit).await
    }
}

/// The watches of a session, by the ids of their requests.
#[derive(Default)]
struct WatchHandles {
    by_id: HashMap<u64, AbortHandle>,
}

/// The resources that a watch's task owns.
struct WatchSlot {
    registration: AbortRegistration,
    memory: Permit,
}

impl WatchHandles {
    fn add(
        &mut self,
        RequestContext {
            gateway, caller, ..
        }: &RequestContext,
        id: u64,
        watch: &Subscription,
    ) -> Result<WatchSlot, Problem> {
        gateway.check_watches(caller, self.by_id.len())?;
        if self.by_id.contains_key(&id) {
            let why = "id is already in use by another watch";
            return Err(Problem::bad_request(why));
        }
        let task_bytes = if self.by_id.is_empty() {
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
        self.by_id.insert(id, handle);
        Ok(WatchSlot {
            registration,
            memory,
        })
    }

    fn abort(&mut self, id: u64) -> Result<(), Problem> {
        let handle = self.by_id.remove(&id);
        handle.map(|handle| handle.abort()).ok_or_else(|| {
            let why = "this session has no such watch";
            Problem::new(StatusCode::NOT_FOUND, "NO_WATCHER", why)
        })
    }

    fn remove_finished(&mut self, id: Option<u64>) {
        id.and_then(|id| self.by_id.remove(&id));
    }
}
