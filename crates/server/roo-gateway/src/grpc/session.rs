//! The gRPC transport for sessions: the bidirectional streaming call `Session`. The
//! protocol-independent request loop is in `crate::session`.

use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt as _;
use prost::Message as _;
use roo_client::{Credentials, SessionId, SessionState};
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::generated::session_reply::Reply as Kind;
use super::generated::{self, EventKind, Failure, SessionReply, SessionRequest, State};
use super::messages::{self, Messages, Shape};
use super::{Call, convert, error_response};
use crate::gateway::{RequestContext, ResponsePermit};
use crate::problem::Problem;
use crate::receive_budget::ReceiveBudget;
use crate::session::{self, End, Incoming, Open, Reply, Request, Subscription, Transport};

struct Connection {
    context: RequestContext,
    budget: ReceiveBudget,
    requests: Mutex<Messages>,
    replies: mpsc::Sender<Result<Bytes, Status>>,
}

pub(super) async fn open(context: RequestContext, request: axum::extract::Request) -> Response {
    let gateway = &context.gateway;
    let permit = match gateway.stream_permit(&context.caller) {
        Ok(permit) => permit,
        Err(problem) => return error_response(problem),
    };
    let budget = gateway.session_budget();
    let requests = Messages::new(request.into_body(), Some(Shape::Session), gateway, &budget);
    // Buffer only one reply, because each can be as large as a node's data.
    let (replies, receiver) = mpsc::channel(1);
    let connection = Connection {
        context,
        budget,
        requests: Mutex::new(requests),
        replies,
    };
    tokio::spawn(async move {
        if let Err(status) = connection.run().await {
            connection.fail(status).await;
        }
        drop(permit);
    });
    messages::respond(ReceiverStream::new(receiver).boxed())
}

impl Connection {
    async fn run(&self) -> Result<(), Status> {
        let open = decode_open(self.next().await?)?;
        drop(self.budget.finish());
        Ok(session::run(self, &self.context, &self.budget, open).await?)
    }

    async fn next(&self) -> Result<Option<SessionRequest>, Problem> {
        let message = self.requests.lock().await.next().await?;
        message.as_ref().map(messages::decode).transpose()
    }

    /// Ends the call with an error.
    async fn fail(&self, status: Status) -> End {
        // Ignore a failure to send: the client has disconnected.
        let _ = self.replies.send(Err(status)).await;
        End::Lost
    }

    fn decode(&self, call: Option<Call>) -> Result<Request, Problem> {
        match call {
            Some(Call::Close(_)) => Ok(Request::Close),
            Some(Call::Watch(watch)) => Ok(Request::Subscribe(Subscription::Watch(watch.into()))),
            Some(Call::Feed(feed)) => {
                convert::feed_request(feed).map(|it| Request::Subscribe(Subscription::Feed(it)))
            }
            Some(call) => {
                let RequestContext { gateway, caller } = &self.context;
                let items = gateway.reserve_items(caller, convert::count_items(&call))?;
                Ok(Request::Operation(convert::operation(call)?, items))
            }
            None => Err(Problem::bad_request(
                "the request is empty or has an unknown type",
            )),
        }
    }
}

#[tonic::async_trait]
impl Transport for Connection {
    const CALLS_MAX: usize = 1000;
    const UNCHARGED_CALLS: usize = 16;
    const CAN_UNWATCH: bool = false;

    async fn receive(&self) -> Result<Incoming, End> {
        let SessionRequest { id, request } = match self.next().await {
            Ok(message) => message.ok_or(End::Lost)?,
            Err(problem) => return Err(self.fail(problem.into()).await),
        };
        Ok(Incoming {
            id,
            request: self.decode(request),
            permit: self.budget.finish(),
        })
    }

    async fn send(&self, id: u64, mut reply: Reply, mut permit: ResponsePermit) -> Result<(), End> {
        let event_memory = reply.take_event_memory();
        let reply = Some(encode(reply));
        let reply = SessionReply { id, reply };
        permit.shrink_to(reply.encoded_len());
        let encoded = messages::encode(&reply, (permit, event_memory));
        drop(reply);
        self.replies.send(Ok(encoded)).await.map_err(|_| End::Lost)
    }

    async fn disconnected(&self, _: Duration) {
        self.replies.closed().await;
    }
}

fn decode_open(first: Option<SessionRequest>) -> Result<Open, Status> {
    let Some((id, Some(Call::Open(open)))) = first.map(|first| (first.id, first.request)) else {
        let why = "the first request must have `open`";
        return Err(Status::invalid_argument(why));
    };
    let credentials = match (open.session, open.password.as_ref().try_into()) {
        (0, _) => None,
        (session, Ok(password)) => Some(Credentials {
            session: SessionId(session),
            password,
        }),
        (_, Err(_)) => {
            return Err(Status::invalid_argument(
                "the password has the wrong length",
            ));
        }
    };
    Ok(Open {
        id,
        timeout_ms: Some(open.timeout_ms).filter(|timeout_ms| *timeout_ms > 0),
        credentials,
    })
}

fn encode(reply: Reply) -> Kind {
    match reply {
        Reply::Opened(credentials, timeout_ms) => Kind::Opened(generated::Open {
            timeout_ms,
            session: credentials.session.0,
            password: Bytes::copy_from_slice(&credentials.password),
        }),
        Reply::Outcome(outcome) => outcome.into(),
        Reply::Feed(Ok(event), _) => Kind::Feed(convert::feed_event(event)),
        Reply::Failure(problem) | Reply::Feed(Err(problem), _) => Kind::Failure(Failure {
            code: problem.code.into(),
            error: problem.error,
            outcome_unknown: problem.outcome_unknown,
        }),
        Reply::Watching(path) => {
            Kind::Event(convert::watch_lifecycle_event(EventKind::Watching, path))
        }
        Reply::Event(event, _) => Kind::Event(convert::event(event)),
        Reply::WatchEnded(path) => {
            Kind::Event(convert::watch_lifecycle_event(EventKind::Ended, path))
        }
        Reply::State(state) => Kind::State(i32::from(match state {
            SessionState::Connected | SessionState::ConnectedReadOnly => State::Connected,
            SessionState::Connecting | SessionState::Disconnected => State::Disconnected,
            SessionState::AuthFailed | SessionState::Expired | SessionState::Closed => {
                State::Expired
            }
        })),
    }
}
