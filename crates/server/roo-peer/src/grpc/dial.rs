//! Dials (connects to) another RooKeeper server, and opens a gRPC stream. In the handshake, each
//! side identifies itself with a `Hello`, and authenticates if that is configured. The stream then
//! carries election votes, queries, or a *link*: the traffic between a learner and its leader.

use std::error::Error;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::client::conn::http2;
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use roo_proto::ensemble::Member;
use roo_proto::ids::ServerId;
use roo_zab::PeerKind;
use roo_zab::instances::{Answer, OwnClaim, ProcessId, Standing};
use roo_zab::message::LinkId;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Code, Status};

use super::gate::{Gate, GateStep};
use super::generated as pb;
use super::generated::frame::Kind;
use super::generated::peer_client::PeerClient;
use super::handshake::{self, Hello, MAJOR};
use super::preface::{PrefaceCheck, PrefaceError, PrefaceErrors};
use super::{Frames, HTTP_FRAME_BYTES, decode, encode, max_frame_bytes, probe};
use crate::events::{ClusterId, RefusalReason};
use crate::limits::{FLUSH_TIMEOUT, PING_TIMEOUT, WINDOW_BYTES};
use crate::login::{self, OwnLogin, Protocol};
use crate::refusal::{Refusal, RefusedPeer};
use crate::secret::{self, Exchange, Nonce, SecretPolicy, Side};
use crate::stream::{PeerStream, Purpose, start_monitor};
use crate::tls::{self, BoxError, TlsPeer};
use crate::transport::dial::{Connection, DialError, Target, begin_login};
use crate::transport::instances::Survey;
use crate::transport::{Shared, admission};

/// Dials a peer and performs the handshake. Sends `frames` after our Hello, and returns the frames
/// that follow the peer's Hello. After `ended` is cancelled, the connection has a moment to close
/// cleanly. `link` is the link that the stream carries, if any.
pub(super) async fn dial(
    shared: &Arc<Shared>,
    to: ServerId,
    purpose: Purpose,
    link: Option<LinkId>,
    frames: impl Stream<Item = pb::Frame> + Send + 'static,
    ended: &CancellationToken,
) -> Result<Frames, DialError> {
    if shared.instances.own().standing() == Standing::Waiting {
        return Err(DialError::Unreachable(
            "another process has this server's id".into(),
        ));
    }
    let member = shared.member(to);
    let member = member
        .ok_or_else(|| DialError::Unreachable(format!("server {} is not in the ensemble", to.0)))?;
    let call = Call::new(shared, (to, &member), purpose).await;
    let mut call = call.map_err(DialError::Unreachable)?;
    call.hello.link = link.unwrap_or(call.hello.link);
    let connected = Box::pin(probe::connect(shared, to, &member)).await;
    let (connection, resolved) = connected.map_err(DialError::Unreachable)?;
    let (target, errors) = (connection.target.clone(), PrefaceErrors::default());
    let data_link = link.filter(|_| purpose == Purpose::Follow);
    let made = call.make(shared, &member, connection, (data_link, &errors), ended);
    let opened = match timeout(shared.parameters.handshake_timeout, made).await {
        Ok(Ok((mut reply, steps))) => {
            let (has_secret, tls) = (reply.exchange.is_some(), reply.tls.take());
            let reached = (&target, resolved);
            check_reply(shared, (to, data_link), reached, tls.is_some(), reply).map(
                |(incoming, process)| {
                    end_when_refused(shared, to, has_secret, tls, ended);
                    shared
                        .instances
                        .register((to, process), Some(target), ended);
                    // Release `frames`. They are sent after the handshake frames that are already queued.
                    drop(steps.try_send(GateStep::Open(Box::pin(frames))));
                    incoming
                },
            )
        }
        Ok(Err(error)) => Err(classify_error(
            shared,
            to,
            &target.endpoint,
            error.as_ref(),
            &errors,
        )),
        Err(_) => Err(DialError::Unreachable(format!(
            "{} did not answer",
            target.endpoint
        ))),
    };
    opened.inspect_err(|_| ended.cancel())
}

/// Asks which process is at the other end of a connection. Reports no errors.
pub(super) async fn ask(
    shared: &Arc<Shared>,
    (to, member): (ServerId, &Member),
    connection: Connection,
) -> Option<Answer> {
    let mut call = Call::new(shared, (to, member), Purpose::Query).await.ok()?;
    call.hello.is_probe = true;
    let (ended, errors) = (shared.stop.child_token(), PrefaceErrors::default());
    let (_end, endpoint) = (
        ended.clone().drop_guard(),
        connection.target.endpoint.clone(),
    );
    let made = call.make(shared, member, connection, (None, &errors), &ended);
    let (reply, _) = timeout(shared.parameters.handshake_timeout, made)
        .await
        .ok()?
        .ok()?;
    let (hello, refusal) = decode_reply(reply.first)?;
    let trust = check_trust(
        shared,
        to,
        &endpoint,
        &hello,
        reply.exchange.as_ref(),
        reply.login,
    );
    Some(hello.answer(trust.is_err() || is_mismatched(to, &hello, refusal)))
}

/// Sends the frames of a handshake, and then opens the stream.
type Steps = mpsc::Sender<GateStep<pb::Frame>>;

/// A handshake that is about to begin.
struct Call {
    hello: Hello,
    login: Option<OwnLogin>,
}

impl Call {
    async fn new(
        shared: &Arc<Shared>,
        (to, member): (ServerId, &Member),
        purpose: Purpose,
    ) -> Result<Self, String> {
        let local = shared.local.lock().clone();
        let mut hello = local.hello(to, purpose);
        hello.key = Some(local.instance.key_for(to));
        if let Some(policy) = &shared.secret_policy {
            hello.nonce = Some(secret::nonce().map_err(|error| error.to_string())?);
            hello.members_with_secret = policy.proven_among(local.others());
        }
        let login = begin_login(shared, (to, login::host_of(member)), Protocol::Grpc).await?;
        hello.login = login.as_ref().map(|login| login.first_token.clone());
        Ok(Self { hello, login })
    }

    async fn make(
        self,
        shared: &Arc<Shared>,
        member: &Member,
        Connection { stream, target }: Connection,
        (data_link, errors): (Option<LinkId>, &PrefaceErrors),
        ended: &CancellationToken,
    ) -> Result<(HelloReply, Steps), BoxError> {
        let (steps, gate) = mpsc::channel(3);
        // Can't fail: the new channel has room.
        let _ = steps.try_send(GateStep::Send(Box::new(encode::hello(&self.hello))));
        let (to, endpoint) = (self.hello.to, &target.endpoint);
        let (mut stream, tls) = shared.encrypt(stream, (to, member), endpoint).await?;
        let mut reporter = shared.registry.reporter(data_link);
        let idle = shared.parameters.idle_timer();
        start_monitor(&mut stream, idle, move |bytes| reporter.on_bytes(bytes));
        let channel = channel(shared, PrefaceCheck::new(stream, errors.clone()), ended).await?;
        let incoming = open_stream(shared, channel, endpoint, Gate::new(gate)).await?;
        let handshake = Handshake {
            hello: &self.hello,
            tls,
            login: self.login,
            endpoint,
        };
        let reply = handshake.read_reply(shared, incoming, &steps).await?;
        Ok((reply, steps))
    }
}

/// Ends a stream as soon as its peer would no longer be accepted.
fn end_when_refused(
    shared: &Arc<Shared>,
    peer: ServerId,
    has_secret: bool,
    tls: Option<TlsPeer>,
    ended: &CancellationToken,
) {
    let (this, ended) = (Arc::clone(shared), ended.clone());
    shared.tasks.spawn(async move {
        let refused = admission::wait_until_refused(&this, peer, has_secret, tls.as_ref());
        ended.run_until_cancelled(refused).await;
        ended.cancel();
    });
}

/// The dialling side's state during the handshake.
struct Handshake<'d> {
    hello: &'d Hello,
    tls: Option<TlsPeer>,
    login: Option<OwnLogin>,
    endpoint: &'d str,
}

/// The peer's answer to our Hello.
struct HelloReply {
    /// The first frame after authentication, normally the peer's Hello or Refusal.
    first: pb::Frame,
    incoming: Frames,
    /// What the peer's own proof must cover; `None` if the peer didn't ask for ours.
    exchange: Option<Exchange>,
    /// `None` if this server doesn't log in.
    login: Option<OwnLogin>,
    tls: Option<TlsPeer>,
}

impl Handshake<'_> {
    /// Reads the peer's Hello or Refusal, after proving the secret and logging in if the peer asks
    /// for it.
    async fn read_reply(
        mut self,
        shared: &Shared,
        mut incoming: Frames,
        steps: &Steps,
    ) -> Result<HelloReply, BoxError> {
        let eof_error = || io::Error::from(io::ErrorKind::UnexpectedEof);
        let mut exchange = None;
        loop {
            let first = incoming.message().await?.ok_or_else(eof_error)?;
            let reply = match (&first.kind, &shared.secret_policy, self.hello.nonce) {
                (Some(Kind::Challenge(challenge)), Some(policy), Some(nonce))
                    if exchange.is_none() =>
                {
                    let it = self.exchange(nonce, decode::nonce(&challenge.nonce)?);
                    let proof = it.prove(Side::Dialler, &policy.secret);
                    exchange = Some(it);
                    Some(encode::proof(proof))
                }
                (Some(Kind::Login(peer_login)), ..) => self.log_in(&peer_login.token)?,
                _ => None,
            };
            let Some(reply) = reply else {
                return Ok(HelloReply {
                    first,
                    incoming,
                    exchange,
                    login: self.login,
                    tls: self.tls,
                });
            };
            let sent = steps.send(GateStep::Send(Box::new(reply))).await;
            sent.map_err(|_| eof_error())?;
        }
    }

    fn exchange(&self, dialler_nonce: Nonce, acceptor_nonce: Nonce) -> Exchange {
        Exchange {
            dialler: self.hello.from,
            acceptor: self.hello.to,
            purpose: self.hello.purpose,
            dialler_nonce,
            acceptor_nonce,
            binding: self.tls.as_ref().map(|it| it.binding),
        }
    }

    /// Answers a SASL token. `None` if this server doesn't log in, or has nothing more to send.
    fn log_in(&mut self, token: &[u8]) -> Result<Option<pb::Frame>, Refusal> {
        let Some(login) = &mut self.login else {
            return Ok(None);
        };
        match login.respond(token) {
            Ok(response) => Ok(response.map(encode::login)),
            Err(error) => Err(login::outbound_failure(
                self.hello.to,
                self.endpoint,
                &error,
            )),
        }
    }
}

/// Opens the gRPC stream.
async fn open_stream(
    shared: &Arc<Shared>,
    channel: Channel,
    endpoint: &str,
    frames: Gate<pb::Frame>,
) -> Result<Frames, BoxError> {
    // Proxies may route by the authority. The configured host may not be valid in a URI.
    let origin = http::Uri::try_from(format!("http://{endpoint}"));
    let origin = origin.unwrap_or_else(|_| http::Uri::from_static("http://peer"));
    let mut client = PeerClient::with_origin(channel, origin)
        .max_decoding_message_size(max_frame_bytes(shared))
        .max_encoding_message_size(usize::MAX);
    Ok(client.link(frames).await?.into_inner())
}

/// Opens an HTTP/2 connection for one stream. It closes with the stream, or soon after `ended` is
/// cancelled.
async fn channel(
    shared: &Arc<Shared>,
    stream: PrefaceCheck<PeerStream>,
    ended: &CancellationToken,
) -> Result<Channel, BoxError> {
    let tasks = Tasks::default();
    let parameters = &shared.parameters;
    let (sender, connection) = http2::Builder::new(tasks.clone())
        .timer(TokioTimer::new())
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(HTTP_FRAME_BYTES)
        .keep_alive_interval(parameters.keep_alive_interval)
        .keep_alive_timeout(parameters.keep_alive_timeout.max(PING_TIMEOUT))
        .keep_alive_while_idle(true)
        .handshake::<_, Body>(TokioIo::new(stream))
        .await?;
    let ended = ended.clone();
    tasks.execute(async {
        let _ = connection.await;
    });
    shared.tasks.spawn(async move {
        ended.cancelled().await;
        tasks.tracker.close();
        if timeout(FLUSH_TIMEOUT, tasks.tracker.wait()).await.is_err() {
            tasks.abort();
        }
    });
    Ok(Channel(sender))
}

/// The tasks that hyper spawns for a connection. One of them owns the socket while the stream
/// exists; if the peer doesn't read, the connection can be closed only by aborting that task.
#[derive(Clone, Default)]
struct Tasks {
    tracker: TaskTracker,
    handles: Arc<Mutex<Vec<AbortHandle>>>,
}

impl Tasks {
    fn abort(&self) {
        for handle in self.handles.lock().drain(..) {
            handle.abort();
        }
    }
}

impl<F> Executor<F> for Tasks
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, task: F) {
        let handle = self.tracker.spawn(task).abort_handle();
        self.handles.lock().push(handle);
    }
}

/// Adapts one HTTP/2 connection for tonic's client, in place of tonic's own transport.
struct Channel(http2::SendRequest<Body>);

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<hyper::body::Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

/// The peer's Hello, and its reason if that came in a refusal.
fn decode_reply(first: pb::Frame) -> Option<(Hello, Option<RefusalReason>)> {
    let (hello, refusal) = match first.kind? {
        Kind::Hello(hello) => (hello, None),
        Kind::Refusal(refusal) => {
            let reason = decode::refusal(&refusal);
            (refusal.hello?, Some(reason))
        }
        _ => return None,
    };
    Some((decode::hello(&hello).ok()?, refusal))
}

/// See [`Answer::is_mismatched`].
fn is_mismatched(to: ServerId, theirs: &Hello, refusal: Option<RefusalReason>) -> bool {
    use RefusalReason::{IdInUse, NotAMember, SameId};
    theirs.from != to || refusal.is_some_and(|it| !matches!(it, SameId | IdInUse | NotAMember))
}

/// Checks the peer's answer; the peer has checked our Hello in the same way.
fn check_reply(
    shared: &Arc<Shared>,
    (to, link): (ServerId, Option<LinkId>),
    (target, resolved): (&Target, Vec<SocketAddr>),
    used_tls: bool,
    HelloReply {
        first,
        incoming,
        exchange,
        login,
        ..
    }: HelloReply,
) -> Result<(Frames, ProcessId), DialError> {
    let (refused_peer, endpoint) = (RefusedPeer::Server(to), &target.endpoint);
    let Some((their_hello, refusal)) = decode_reply(first) else {
        let text = format!("server {} at {endpoint} did not identify itself", to.0);
        shared
            .refusal_log
            .report(&refused_peer, Refusal::new(RefusalReason::NotAPeer, text));
        return Err(DialError::Refused);
    };
    if let (Some(RefusalReason::WrongLogin), Some(login)) = (refusal, &login) {
        login.on_rejected();
    }
    let trust = check_trust(shared, to, endpoint, &their_hello, exchange.as_ref(), login);
    let answer = their_hello.answer(trust.is_err() || is_mismatched(to, &their_hello, refusal));
    let answers = vec![(target.clone(), answer)];
    if !shared.instances.may_use(to, &Survey { resolved, answers }) {
        let why = format!("{endpoint}: only a second process with its id answers");
        return Err(DialError::Unreachable(why));
    }
    let local = shared.local.lock().clone();
    // Only a trusted peer may report its cluster id, because a mismatch can stop this server.
    if trust.is_ok() && their_hello.from == to && their_hello.major == MAJOR {
        report_answer(shared, link, &their_hello, &answer, local.cluster_id);
    }
    let verdict = match refusal {
        Some(reason) => Err(reason),
        None => local.check(&their_hello).and(match their_hello.from == to {
            true => Ok(()),
            false => Err(RefusalReason::WrongId),
        }),
    };
    let verdict = verdict.map_err(|reason| Refusal {
        reason,
        text: if reason == RefusalReason::WrongCertificate && shared.pinned_tls().is_some() {
            tls::key_refusal_text(to, endpoint, used_tls)
        } else {
            handshake::outbound_refusal_text(reason, &local, to, &their_hello, endpoint)
        },
    });
    if let Err(refused) = verdict.and(trust) {
        shared.refusal_log.report(&refused_peer, refused);
        return Err(DialError::Refused);
    }
    if let Some(policy) = &shared.secret_policy {
        let reported = exchange
            .is_some()
            .then_some(&their_hello.members_with_secret[..]);
        policy.record(to, reported, local.others());
    }
    shared.refusal_log.forget(&refused_peer);
    Ok((incoming, answer.process))
}

/// Passes on what a trusted member has said.
fn report_answer(
    shared: &Shared,
    link: Option<LinkId>,
    theirs: &Hello,
    answer: &Answer,
    own: Option<ClusterId>,
) {
    if answer.reports_cluster_id(own) {
        let events = &shared.events;
        events.on_handshake(theirs.from, link, theirs.cluster_id, PeerKind::RooKeeper);
        events.on_client_ports(theirs.from, theirs.client_ports);
    }
    if theirs.presence.is_some_and(|it| it.is_twin) && !answer.is_foreign(own) {
        shared.instances.change_own(OwnClaim::on_refused_as_twin);
    }
}

/// Checks that the peer has proved the shared secret and completed the login, if these are
/// required.
fn check_trust(
    shared: &Shared,
    to: ServerId,
    endpoint: &str,
    their_hello: &Hello,
    exchange: Option<&Exchange>,
    login: Option<OwnLogin>,
) -> Result<(), Refusal> {
    let proves = |policy: &SecretPolicy, it: &Exchange| {
        let common = it.matching_keys(Side::Acceptor, &policy.secret, &their_hello.proof);
        common.is_some()
    };
    let is_proved = match (&shared.secret_policy, exchange) {
        (None, _) => true,
        (Some(policy), Some(it)) => proves(policy, it),
        (Some(policy), None) => !policy.requires_proof(to, true),
    };
    if !is_proved {
        return Err(Refusal {
            reason: RefusalReason::NoSecret,
            text: handshake::missing_secret_text(to, endpoint),
        });
    }
    let Some(mut login) = login else {
        return Ok(());
    };
    let last_token = their_hello.login.as_ref();
    let last_token = last_token.ok_or_else(|| login::unanswered(to, endpoint))?;
    login
        .finish(last_token)
        .map_err(|error| login::outbound_failure(to, endpoint, &error))
}

/// Classifies a failed handshake. Protocol and authentication failures go to the refusal log; a
/// broken connection is normal, and only makes the peer unreachable.
fn classify_error(
    shared: &Arc<Shared>,
    to: ServerId,
    endpoint: &str,
    error: &(dyn Error + Send + Sync + 'static),
    errors: &PrefaceErrors,
) -> DialError {
    let refused = match (error.downcast_ref::<Refusal>(), errors.first()) {
        (Some(refused), _) => refused.clone(),
        (None, Some(PrefaceError::RequiresTls)) => tls::requires_tls(to, endpoint),
        (None, Some(PrefaceError::Tls(error))) => tls::outbound_refusal(to, endpoint, &error),
        (None, None) if !is_other_protocol(error) => {
            return DialError::Unreachable(format!(
                "{endpoint}: {}",
                decode::sanitize_text(&error_chain(error))
            ));
        }
        (None, Some(PrefaceError::NotHttp2) | None) => Refusal::new(
            RefusalReason::NotAPeer,
            format!(
                "the program at {endpoint} does not speak RooKeeper's peer protocol ({}): \
             check the port in the server.{} line",
                decode::sanitize_text(&error_chain(error)),
                to.0
            ),
        ),
    };
    shared.refusal_log.report(&RefusedPeer::Server(to), refused);
    DialError::Refused
}

/// Whether the error shows that the other side doesn't speak our protocol.
pub(super) fn is_other_protocol(error: &(dyn Error + Send + Sync + 'static)) -> bool {
    if let Some(status) = error.downcast_ref::<Status>()
        && matches!(status.code(), Code::Unimplemented | Code::InvalidArgument)
    {
        return true;
    }
    let mut next: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(error) = next {
        if let Some(http2) = error.downcast_ref::<h2::Error>() {
            // Other reasons, such as a GOAWAY during shutdown, are normal.
            return matches!(
                http2.reason(),
                Some(
                    h2::Reason::PROTOCOL_ERROR
                        | h2::Reason::FRAME_SIZE_ERROR
                        | h2::Reason::COMPRESSION_ERROR
                        | h2::Reason::HTTP_1_1_REQUIRED
                )
            );
        }
        next = error.source();
    }
    false
}

/// Formats an error and its causes on one line, without causes that repeat earlier text.
pub(super) fn error_chain(error: &(dyn Error + 'static)) -> String {
    let mut line = own_message(error);
    let mut next = error.source();
    while let Some(error) = next {
        let cause = own_message(error);
        if !line.contains(&cause) {
            line = format!("{line}: {cause}");
        }
        next = error.source();
    }
    line
}

/// An error's message without its causes. `Status` would also print its cause in `Debug` format.
fn own_message(error: &(dyn Error + 'static)) -> String {
    match error.downcast_ref::<Status>() {
        Some(status) if !status.message().is_empty() => status.message().to_owned(),
        Some(status) => status.code().to_string(),
        None => error.to_string(),
    }
}
