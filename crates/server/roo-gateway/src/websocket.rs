//! Sessions over WebSocket, which give a browser tab or a device ephemeral nodes and watches. A
//! session lasts as long as its socket, plus the session timeout. Within that timeout, the client
//! can resume it with a new socket, on any server.
//!
//! Each message is a JSON object. The first one, [`OpenSession`], gets an [`OpenedSession`]; after that,
//! each [`JsonRequest`] gets a [`SessionReply`].

use std::collections::VecDeque;
use std::future::poll_fn;
use std::time::Duration;

use axum::response::Response;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use hyper::StatusCode;
use hyper::header::{
    CONNECTION, HeaderMap, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use roo_client::{Credentials, SessionId, SessionState};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha1::{Digest as _, Sha1};
use tokio::io::{AsyncRead, AsyncWrite, Join, ReadHalf, WriteHalf, join, split};
use tokio::sync::{Mutex, OwnedSemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};
use utoipa::ToSchema;

use crate::fair_semaphore::Permit;
use crate::feed::{FeedRequest, parse_position};
use crate::gateway::{BUFFER_BYTES, Gateway, RequestContext, ResponsePermit};
use crate::http::empty;
use crate::json::{
    Event, FeedEvent, Mode, NewNode, Output, Permission, Transaction, data, permissions,
};
use crate::json_errors;
use crate::operation::{self, Operation, Page, Watch, version};
use crate::problem::Problem;
use crate::receive_budget::{BudgetedReader, MessagePermit, ReceiveBudget, with_guard};
use crate::session::{self, End, Incoming, Open, Reply, Request, Subscription, Transport};

/// How long a client may take for its first message.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The initial size of a socket's read buffer, kept small because idle sockets hold it too.
const READ_BUFFER_BYTES: usize = 1024;

/// The header length of a client's ping or pong frame, including the masking key.
const CONTROL_HEAD_BYTES: usize = 6;

/// The GUID that RFC 6455 appends to `Sec-WebSocket-Key` to compute `Sec-WebSocket-Accept`.
const HANDSHAKE_GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The first message of a client. All members are optional.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct OpenSession {
    /// How long the session lives without its socket. The servers may choose another time.
    timeout_ms: Option<u64>,
    /// Resumes this session, together with its password.
    session: Option<String>,
    password: Option<String>,
    /// User and password, separated by a colon. Browsers can't send a header with them.
    login: Option<String>,
}

/// The answer to the first message.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct OpenedSession {
    session: String,
    /// With this, the session can be resumed.
    password: String,
    timeout_ms: u64,
}

/// A request in a session, without its `id`.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum JsonRequest {
    Get { path: String },
    Stat { path: String },
    Children(Page),
    Create(Create),
    Set(Set),
    Delete(Delete),
    Acl { path: String },
    SetAcl(SetAcl),
    Sync { path: String },
    Multi(Transaction),
    Watch(Watch),
    Feed { path: String, since: Option<String> },
    Unwatch { watch: u64 },
    Whoami {},
    Close {},
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Create {
    path: String,
    text: Option<String>,
    base64: Option<String>,
    #[serde(default)]
    mode: Mode,
    ttl_ms: Option<u64>,
    acl: Option<Vec<Permission>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Set {
    path: String,
    text: Option<String>,
    base64: Option<String>,
    version: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Delete {
    path: String,
    version: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetAcl {
    path: String,
    acl: Vec<Permission>,
    version: Option<i32>,
}

impl JsonRequest {
    /// Converts to a session request. `items` is the memory reserved for the request's lists.
    fn decode(self, items: Option<Permit>) -> Result<Request, Problem> {
        let operation = match self {
            Self::Get { path } => Operation::Get { path, sync: false },
            Self::Stat { path } => Operation::Exists(path),
            Self::Children(page) => Operation::Children { page, sync: false },
            Self::Create(create) => {
                let node = NewNode {
                    text: create.text,
                    base64: create.base64,
                    mode: create.mode,
                    ttl_ms: create.ttl_ms,
                    acl: create.acl,
                };
                Operation::Create(node.into_create(create.path)?)
            }
            Self::Set(set) => Operation::Set(operation::Set {
                path: set.path,
                data: data(set.text, set.base64)?.unwrap_or_default(),
                version: version(set.version)?,
            }),
            Self::Delete(node) => Operation::Delete(node.path, version(node.version)?),
            Self::Acl { path } => Operation::GetAcl(path),
            Self::SetAcl(set) => {
                Operation::SetAcl(set.path, permissions(&set.acl)?, version(set.version)?)
            }
            Self::Sync { path } => Operation::Sync(path),
            Self::Multi(transaction) => transaction.decode()?,
            Self::Whoami {} => Operation::WhoAmI,
            Self::Watch(watch) => return Ok(Request::Subscribe(Subscription::Watch(watch))),
            Self::Feed { path, since } => {
                let since = since
                    .map(|text| parse_position("since", &text))
                    .transpose()?;
                let feed = Subscription::Feed(FeedRequest { path, since });
                return Ok(Request::Subscribe(feed));
            }
            Self::Unwatch { watch } => return Ok(Request::Unwatch(watch)),
            Self::Close {} => return Ok(Request::Close),
        };
        Ok(Request::Operation(operation, items))
    }
}

/// The answer to a request: a result or an error.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SessionReply {
    id: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Problem>,
}

/// Open a session over WebSocket.
///
/// All messages are JSON. Send an `OpenSession` first, which can be `{}`, and get an `OpenedSession`.
/// Then send requests such as `{"id": 1, "op": "get", "path": "/a"}`, and get a `SessionReply` to each.
/// `Event`s of watches, `FeedEvent`s and changes of the state (`{"state": "disconnected"}`) come in
/// between.
///
/// The session ends with the operation `close`, when the socket is closed normally (code 1000), or when
/// its socket has been lost for longer than its timeout. Until then, an `OpenSession` with `session` and
/// `password` resumes it.
#[utoipa::path(
    get,
    operation_id = "open_session",
    path = "/v1/session",
    tag = "sessions",
    responses(
        (status = 101, description = "Switching to WebSocket"),
        (status = "default", body = Problem),
    )
)]
pub(crate) async fn open(
    context: RequestContext,
    mut request: axum::extract::Request,
) -> Result<Response, Problem> {
    let Some(accepted) = accept_key(request.headers()) else {
        let why = "this endpoint requires a WebSocket upgrade (version 13)";
        return Err(Problem::new(
            StatusCode::UPGRADE_REQUIRED,
            "BAD_ARGUMENTS",
            why,
        ));
    };
    let permit = context.gateway.stream_permit(&context.caller)?;
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(run(context, upgrade, permit));
    let mut response = empty(StatusCode::SWITCHING_PROTOCOLS);
    let headers = response.headers_mut();
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accepted);
    Ok(response)
}

/// The value of `Sec-WebSocket-Accept`; `None` unless the request is a valid WebSocket upgrade.
fn accept_key(headers: &HeaderMap) -> Option<HeaderValue> {
    let has_token = |name: HeaderName, word: &str| {
        let value = headers.get(name).and_then(|value| value.to_str().ok());
        let mut words = value.unwrap_or_default().split(',');
        words.any(|token| token.trim().eq_ignore_ascii_case(word))
    };
    if !has_token(CONNECTION, "upgrade")
        || !has_token(UPGRADE, "websocket")
        || !has_token(SEC_WEBSOCKET_VERSION, "13")
    {
        return None;
    }
    let key = headers.get(SEC_WEBSOCKET_KEY)?.as_bytes();
    let hash = Sha1::new()
        .chain_update(key)
        .chain_update(HANDSHAKE_GUID)
        .finalize();
    HeaderValue::from_str(&BASE64_STANDARD.encode(hash)).ok()
}

type Stream = TokioIo<Upgraded>;
type Socket = WebSocketStream<Join<BudgetedReader<ReadHalf<Stream>>, WriteHalf<Stream>>>;

async fn run(mut context: RequestContext, upgrade: OnUpgrade, _stream_permit: Permit) {
    // This fails if the client has already disconnected.
    let Ok(upgraded) = upgrade.await else {
        return;
    };
    let limit = context.gateway.max_body_bytes();
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .write_buffer_size(0)
        .max_message_size(Some(limit))
        .max_frame_size(Some(limit));
    let (source, sink) = split(TokioIo::new(upgraded));
    let budget = context.gateway.session_budget();
    let source = BudgetedReader {
        source,
        budget: budget.clone(),
    };
    let stream = join(source, sink);
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
    let first = timeout(
        OPEN_TIMEOUT,
        read_open_message(&context.gateway, &mut socket),
    )
    .await;
    let timed_out = |_| Problem::bad_request("the first message opens a session: send {}");
    let open = async { first.map_err(timed_out)??.decode(&mut context).await }.await;
    let (sink, source) = socket.split();
    let connection = Connection {
        context: &context,
        budget: &budget,
        source: Mutex::new(source),
        sink: Mutex::new((sink, VecDeque::new())),
        read_buffer: parking_lot::Mutex::default(),
        last_received: Instant::now().into(),
    };
    let reserved = connection.finish_message().map(drop);
    let served = async { session::run(&connection, &context, &budget, reserved.and(open)?).await };
    // Failures of the final writes are ignored, because the client may have disconnected.
    if let Err(problem) = served.await {
        connection.fail(&problem).await;
    }
    let _ = connection.write([Message::Close(None)]).await;
}

/// Reads the first message.
async fn read_open_message<S: AsyncRead + AsyncWrite + Unpin>(
    gateway: &Gateway,
    socket: &mut WebSocketStream<S>,
) -> Result<OpenSession, Problem> {
    loop {
        match socket.next().await {
            Some(Ok(Message::Text(text))) => {
                gateway.check_items(json_errors::count_items(text.as_bytes()))?;
                let length = text.len();
                let read = move || json_errors::read(text.as_bytes(), "the message");
                return gateway.run_parser(length, read).await?;
            }
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
            _ => return Err(Problem::bad_request("the first message must be JSON")),
        }
    }
}

impl OpenSession {
    /// Converts to a request to open a session. If the message has a login, verifies it and adds
    /// its identities to `context.caller`.
    async fn decode(self, context: &mut RequestContext) -> Result<Open, Problem> {
        if let Some(login) = &self.login {
            context.caller = context.gateway.log_in(&context.caller, login).await?;
        }
        let credentials = match (&self.session, &self.password) {
            (None, None) => None,
            (Some(session), Some(password)) => {
                Some(credentials(session, password).ok_or_else(|| {
                    Problem::bad_request(
                        "session and password must be the values returned when \
                                          the session was opened",
                    )
                })?)
            }
            _ => {
                return Err(Problem::bad_request(
                    "session and password must be given together",
                ));
            }
        };
        Ok(Open {
            id: 0,
            timeout_ms: self.timeout_ms,
            credentials,
        })
    }
}

fn credentials(session: &str, password: &str) -> Option<Credentials> {
    let session = u64::from_str_radix(session.strip_prefix("0x")?, 16).ok()?;
    Some(Credentials {
        session: SessionId(session.cast_signed()),
        password: BASE64_STANDARD.decode(password).ok()?.try_into().ok()?,
    })
}

/// Parses a message into its id and its request. The id is 0 if it's missing or invalid.
fn parse(text: &str) -> (u64, Result<JsonRequest, Problem>) {
    let mut members: Map<String, Value> = match json_errors::read(text.as_bytes(), "the message") {
        Ok(members) => members,
        Err(problem) => return (0, Err(problem)),
    };
    let Some(id) = members.remove("id").and_then(|id| id.as_u64()) else {
        let why = "id must be a non-negative integer";
        return (0, Err(Problem::bad_request(why)));
    };
    let Some(Value::String(name)) = members.remove("op") else {
        let why = "op must be the name of an operation, such as \"get\"";
        return (id, Err(Problem::bad_request(why)));
    };
    let request = [(name, Value::Object(members))].into_iter().collect();
    (id, json_errors::convert(Value::Object(request), "op"))
}

fn encode(id: u64, reply: Reply) -> serde_json::Result<String> {
    let (result, error) = match reply {
        Reply::Outcome(outcome) => (Some(json!(Output::from(outcome))), None),
        Reply::Watching(_) => (Some(json!({})), None),
        Reply::Failure(problem) => (None, Some(problem)),
        Reply::Opened(Credentials { session, password }, timeout_ms) => {
            return serde_json::to_string(&OpenedSession {
                session: session.to_string(),
                password: BASE64_STANDARD.encode(password),
                timeout_ms,
            });
        }
        Reply::Event(event, _) => {
            let Event { event, path, zxid } = event.into();
            let event = json!({ "watch": id, "event": event, "path": path, "zxid": zxid });
            return Ok(event.to_string());
        }
        Reply::Feed(event, _) => {
            let mut event = json!(FeedEvent::from(event));
            event["watch"] = id.into();
            return Ok(event.to_string());
        }
        Reply::WatchEnded(_) => return Ok(json!({ "watch": id, "event": "ended" }).to_string()),
        Reply::State(state) => return Ok(json!({ "state": state_name(state) }).to_string()),
    };
    serde_json::to_string(&SessionReply { id, result, error })
}

const fn state_name(state: SessionState) -> &'static str {
    match state {
        SessionState::Connecting | SessionState::Disconnected => "disconnected",
        SessionState::Connected => "connected",
        SessionState::ConnectedReadOnly => "read_only",
        SessionState::AuthFailed => "auth_failed",
        SessionState::Expired => "expired",
        SessionState::Closed => "closed",
    }
}

/// Splits a text into small frames, because the socket's write buffer grows to the largest frame
/// and never shrinks.
fn frames(text: String, guard: impl Send + 'static) -> impl Iterator<Item = Message> {
    let text = with_guard(text.into(), guard);
    (0..text.len()).step_by(BUFFER_BYTES).map(move |start| {
        let end = text.len().min(start + BUFFER_BYTES);
        let kind = if start == 0 {
            Data::Text
        } else {
            Data::Continue
        };
        let is_last = end == text.len();
        Message::Frame(Frame::message(
            text.slice(start..end),
            OpCode::Data(kind),
            is_last,
        ))
    })
}

struct Connection<'a> {
    context: &'a RequestContext,
    budget: &'a ReceiveBudget,
    source: Mutex<SplitStream<Socket>>,
    /// The socket's write half, and the frames still to be sent. If a write is cancelled, the next
    /// one sends its remaining frames first.
    sink: Mutex<(SplitSink<Socket, Message>, VecDeque<Message>)>,
    /// The bytes by which large messages have grown the socket's read buffer, which never shrinks,
    /// and the memory reserved for that.
    read_buffer: parking_lot::Mutex<(usize, Option<Permit>)>,
    last_received: parking_lot::Mutex<Instant>,
}

impl Connection<'_> {
    async fn write(&self, frames: impl IntoIterator<Item = Message>) -> Result<(), End> {
        let (sink, unsent) = &mut *self.sink.lock().await;
        unsent.extend(frames);
        loop {
            let ready = poll_fn(|context| sink.poll_ready_unpin(context)).await;
            ready.map_err(|_| End::Lost)?;
            let Some(frame) = unsent.pop_front() else {
                unsent.shrink_to(1);
                return Ok(());
            };
            sink.start_send_unpin(frame).map_err(|_| End::Lost)?;
            sink.flush().await.map_err(|_| End::Lost)?;
        }
    }

    /// Tells the client why its socket will be closed.
    async fn fail(&self, problem: &Problem) -> End {
        let text = json!({ "error": problem }).to_string();
        // Ignore a failure to send: the client has disconnected.
        let _ = self.write(frames(text, ())).await;
        End::Lost
    }

    /// Marks the received message as complete, and returns its memory reservation. Fails if no
    /// memory can be reserved for the growth of the read buffer.
    fn finish_message(&self) -> Result<MessagePermit, Problem> {
        let permit = self.budget.finish();
        let kib = permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        // The buffer grows by doubling.
        let bytes = 2 * (kib * 1024).saturating_sub(BUFFER_BYTES);
        let mut buffer = self.read_buffer.lock();
        if bytes > buffer.0 {
            let RequestContext { gateway, caller } = self.context;
            buffer.1 = None;
            *buffer = (bytes, Some(gateway.reserve_stream_memory(caller, bytes)?));
        }
        Ok(permit)
    }

    async fn next_text(&self) -> Result<Utf8Bytes, End> {
        let mut source = self.source.lock().await;
        while let Some(Ok(message)) = source.next().await {
            *self.last_received.lock() = Instant::now();
            match message {
                Message::Text(text) => return Ok(text),
                Message::Close(Some(frame)) if frame.code == CloseCode::Normal => {
                    return Err(End::Closed(None));
                }
                Message::Close(_) => break,
                Message::Binary(_) => {
                    let frame = CloseFrame {
                        code: CloseCode::Unsupported,
                        reason: "messages must be JSON".into(),
                    };
                    self.write([Message::Close(Some(frame))]).await?;
                    break;
                }
                // Pings and pongs can arrive between a message's fragments; don't charge them to
                // it.
                Message::Ping(content) | Message::Pong(content) => {
                    self.budget.skip(CONTROL_HEAD_BYTES + content.len());
                }
                Message::Frame(_) => {}
            }
        }
        Err(End::Lost)
    }
}

#[tonic::async_trait]
impl Transport for Connection<'_> {
    const CALLS_MAX: usize = 64;
    const UNCHARGED_CALLS: usize = usize::MAX;
    const CAN_UNWATCH: bool = true;

    async fn receive(&self) -> Result<Incoming, End> {
        let text = self.next_text().await?;
        let permit = match self.finish_message() {
            Ok(permit) => permit,
            Err(problem) => {
                drop(text);
                return Err(self.fail(&problem).await);
            }
        };
        let RequestContext { gateway, caller } = self.context;
        let items = json_errors::count_items(text.as_bytes());
        let parsed = async {
            gateway.check_items(items)?;
            gateway.run_parser(text.len(), move || parse(&text)).await
        };
        let (id, request) = parsed.await.unwrap_or_else(|problem| (0, Err(problem)));
        Ok(Incoming {
            id,
            request: request.and_then(|it| it.decode(gateway.reserve_items(caller, items)?)),
            permit,
        })
    }

    async fn send(&self, id: u64, mut reply: Reply, mut permit: ResponsePermit) -> Result<(), End> {
        let event_memory = reply.take_event_memory();
        let text = encode(id, reply).unwrap_or_default();
        permit.shrink_to(text.len());
        self.write(frames(text, (permit, event_memory))).await
    }

    async fn disconnected(&self, session_timeout: Duration) {
        let silence_max = session_timeout * 2 / 3;
        loop {
            sleep((silence_max / 2).max(Duration::from_millis(100))).await;
            let is_silent = self.last_received.lock().elapsed() > silence_max;
            if is_silent || self.write([Message::Ping(Bytes::new())]).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;

    use futures_util::FutureExt as _;
    use tokio::io::duplex;

    use super::*;
    use crate::gateway::tests::gateway;

    #[tokio::test]
    async fn a_long_first_message_is_read_on_another_thread() {
        const LENGTH: usize = 100_000;
        let (near, far) = duplex(2 * LENGTH);
        let mut client = WebSocketStream::from_raw_socket(near, Role::Client, None).await;
        let mut server = WebSocketStream::from_raw_socket(far, Role::Server, None).await;
        let open = json!({ "login": "a".repeat(LENGTH) }).to_string();
        client.send(Message::text(open)).await.unwrap();
        // Another long text comes first.
        let gateway = gateway();
        let (end, other) = mpsc::channel::<()>();
        let other = gateway.run_parser(LENGTH, move || other.recv());
        let open = async {
            let mut open = pin!(read_open_message(&gateway, &mut server));
            assert!(open.as_mut().now_or_never().is_none());
            drop(end);
            open.await.unwrap()
        };
        let (_, open) = tokio::join!(other, open);
        assert_eq!(open.login.unwrap().len(), LENGTH);
    }

    #[test]
    fn only_websockets_are_accepted() {
        // The example of RFC 6455.
        let lines = [
            ("connection", "keep-alive, Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ];
        let headers = |lines: &[(&'static str, &'static str)]| -> HeaderMap {
            let lines = lines.iter();
            lines
                .map(|(name, value)| {
                    let name = HeaderName::from_static(name);
                    (name, HeaderValue::from_static(value))
                })
                .collect()
        };
        let accepted = accept_key(&headers(&lines)).unwrap();
        assert_eq!(accepted, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        for missing in 0..lines.len() {
            let mut lines = lines.to_vec();
            lines.remove(missing);
            assert_eq!(accept_key(&headers(&lines)), None);
        }
    }

    #[test]
    fn misspelt_members_are_refused() {
        assert!(matches!(
            parse(r#"{"id":1,"op":"get","path":"/a"}"#),
            (1, Ok(_))
        ));
        assert!(matches!(parse(r#"{"id":1,"op":"whoami"}"#), (1, Ok(_))));
        for (text, id, why) in [
            (
                r#"{"id":1,"op":"get","path":"/a","watch":true}"#,
                1,
                "unknown field `watch`: use `path`",
            ),
            (
                r#"{"id":2,"op":"whoami","path":"/a"}"#,
                2,
                "unknown field `path`",
            ),
            (r#"{"id":3,"op":"get"}"#, 3, "path is missing"),
            (
                r#"{"id":4,"op":"fly"}"#,
                4,
                "op must be one of `get`, `stat`",
            ),
            (r#"{"id":5,"path":"/a"}"#, 5, "op must be the name"),
            (r#"{"op":"whoami"}"#, 0, "id must be a non-negative integer"),
            ("[]", 0, "the message must be an object, not a list"),
        ] {
            let (number, request) = parse(text);
            let problem = request.err().unwrap();
            assert_eq!(number, id, "{text}");
            assert!(problem.error.starts_with(why), "{}", problem.error);
        }
    }
}
