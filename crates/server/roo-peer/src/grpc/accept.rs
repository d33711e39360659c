//! Serves a gRPC stream that another server, the *caller*, has opened to this server's peer port:
//! authenticates the caller, and then serves or refuses the stream.
//!
//! Two processes (*instances*) may claim the same server id, for example after a machine was
//! copied. This server then *probes*: it dials the member's address to see which process answers
//! there.

use std::pin::pin;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use roo_proto::ids::ServerId;
use roo_sasl::Step;
use roo_zab::instances::Claim;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::gate::{Gate, GateStep};
use super::generated as pb;
use super::generated::frame::Kind;
use super::generated::peer_server::Peer;
use super::handshake::{self, Hello, Presence};
use super::link::OutgoingFrames;
use super::probe::probe;
use super::{BoxStream, Frames, decode, elections, encode, link, queries};
use crate::events::RefusalReason;
use crate::refusal::{Refusal, RefusedPeer};
use crate::secret::{self, Exchange, Nonce, Side};
use crate::stream::Purpose;
use crate::transport::admission::{self, Caller, Claimant};
use crate::transport::instances::key_hash;
use crate::transport::registry::{Channel, ProgressReporter};
use crate::transport::unidentified::PeerPermit;
use crate::transport::{LocalServer, Shared};

/// The response stream of the service.
type ResponseStream = BoxStream<Result<pb::Frame, Status>>;
/// Sends the frames of the handshake.
type HandshakeSender = mpsc::Sender<GateStep<Result<pb::Frame, Status>>>;

/// The gRPC service of one stream.
#[derive(Clone)]
pub(super) struct Acceptor {
    reporter: ProgressReporter,
    shared: Arc<Shared>,
    caller: Caller,
    /// Cancelled to signal that the handshake has succeeded.
    pub(super) admitted: CancellationToken,
    /// Cancelled when the stream has ended, or in order to end it.
    pub(super) ended: CancellationToken,
    /// Counts the stream towards its peer's limit, once the peer is known.
    permit: Arc<Mutex<Option<PeerPermit>>>,
    /// The peer, and whether it has proved the shared secret. Set before `admitted` is cancelled.
    peer: Arc<OnceLock<(ServerId, bool)>>,
}

#[tonic::async_trait]
impl Peer for Acceptor {
    type LinkStream = ResponseStream;

    async fn link(&self, request: Request<Frames>) -> Result<Response<ResponseStream>, Status> {
        let mut incoming = request.into_inner();
        let first = self.ended.run_until_cancelled(incoming.message()).await;
        let hello = match first.ok_or_else(|| Status::deadline_exceeded("no Hello"))?? {
            Some(pb::Frame {
                kind: Some(Kind::Hello(hello)),
            }) => decode::hello(&hello).map_err(|error| error.to_string()),
            _ => Err("no Hello".to_owned()),
        };
        let hello = hello.map_err(|what| {
            let from = self.caller.from;
            let text = format!("{from} did not identify itself as a server: {what}");
            self.shared.refusal_log.report_wrong_protocol(from, text);
            self.ended.cancel();
            Status::invalid_argument("the first frame must be a Hello")
        })?;
        if hello.purpose != Purpose::Query {
            let has_joined = self.shared.instances.has_joined();
            if self.ended.run_until_cancelled(has_joined).await != Some(true) {
                self.ended.cancel();
                return Err(Status::unavailable(
                    "it waits, because another process has its id",
                ));
            }
        }
        let uses_secret = hello.nonce.is_some() && self.shared.secret_policy.is_some();
        let uses_login = hello.login.is_some() && self.shared.parameters.logins.is_some();
        if !uses_secret && !uses_login {
            let response = self.admit(&hello, incoming, Credentials::default());
            return response.map(Response::new);
        }
        let (steps, pending) = mpsc::channel(2);
        let this = self.clone();
        self.shared.tasks.spawn(async move {
            let authenticated = this.authenticate(&hello, incoming, &steps);
            if let Some(Some(response)) = this.ended.run_until_cancelled(authenticated).await {
                let response =
                    response.unwrap_or_else(|status| Box::pin(tokio_stream::once(Err(status))));
                // The connection may be closed already.
                let _ = steps.send(GateStep::Open(response)).await;
            }
        });
        Ok(Response::new(Box::pin(Gate::new(pending))))
    }
}

/// What this server sends back to authenticate itself, after the caller has authenticated.
#[derive(Default)]
struct Credentials {
    /// MACs that prove the shared secret. Empty unless the caller has proved it first.
    proof: Vec<Vec<u8>>,
    /// The final SASL token. `None` unless the caller has logged in.
    login: Option<Bytes>,
}

impl Acceptor {
    pub(super) fn new(shared: &Arc<Shared>, caller: Caller, reporter: ProgressReporter) -> Self {
        Self {
            reporter,
            shared: Arc::clone(shared),
            caller,
            admitted: CancellationToken::new(),
            ended: CancellationToken::new(),
            permit: Arc::default(),
            peer: Arc::default(),
        }
    }

    /// Waits until a caller that was admitted no longer would be.
    pub(super) async fn wait_until_refused(&self) {
        let Some(&(peer, has_secret)) = self.peer.get() else {
            return std::future::pending().await;
        };
        admission::wait_until_refused(&self.shared, peer, has_secret, self.caller.tls.as_deref())
            .await;
    }

    /// Serves the stream or refuses it.
    fn admit(
        &self,
        their_hello: &Hello,
        incoming: Frames,
        credentials: Credentials,
    ) -> Result<ResponseStream, Status> {
        // Each field of `credentials` is only set once the caller has passed the matching check.
        let caller = Caller {
            has_secret: !credentials.proof.is_empty(),
            is_logged_in: credentials.login.is_some(),
            ..self.caller.clone()
        };
        let checked = self.check(their_hello, &caller);
        match checked.map(|()| self.check_claim(their_hello)) {
            Ok(Claim::Uncontested) => {
                self.start_stream(their_hello, &caller, incoming, credentials)
            }
            // The caller retries, and by then the probe has usually shown which process owns the
            // id.
            Ok(Claim::Contested) => {
                self.ended.cancel();
                Err(Status::unavailable(
                    "it is still connected to another process with this server's id",
                ))
            }
            Ok(Claim::Copy | Claim::Twin) => {
                let local = self.shared.local.lock().clone();
                let refused = self.refusal(RefusalReason::IdInUse, &local, their_hello);
                Ok(self.refuse(refused, their_hello, credentials))
            }
            Err(refused) => Ok(self.refuse(refused, their_hello, credentials)),
        }
    }

    /// Whether to accept the caller.
    fn check(&self, their_hello: &Hello, caller: &Caller) -> Result<(), Refusal> {
        let local = self.shared.local.lock().clone();
        let refused = |reason| self.refusal(reason, &local, their_hello);
        local.check(their_hello).map_err(refused)?;
        if their_hello.to != local.id {
            return Err(refused(RefusalReason::WrongId));
        }
        let claim = (their_hello.from, caller);
        admission::check(&self.shared, &local.ensemble, claim, refused)?;
        if let Some(policy) = &self.shared.secret_policy {
            let reported = caller
                .has_secret
                .then_some(&their_hello.members_with_secret[..]);
            policy.record(their_hello.from, reported, local.others());
        }
        Ok(())
    }

    /// Checks whether the caller's id belongs to another process. If it seems so, probes the
    /// member's address, because that may have changed.
    fn check_claim(&self, their_hello: &Hello) -> Claim {
        let (member, caller) = (their_hello.from, their_hello.caller());
        let claim = self.shared.instances.check(member, caller);
        // Probes are queries, and must not cause further probes. A query replaces no stream, and its
        // caller's address is checked later, which only a twin would pass wrongly.
        if their_hello.purpose == Purpose::Query {
            return match claim {
                Claim::Twin => Claim::Twin,
                _ => Claim::Uncontested,
            };
        }
        if claim != Claim::Uncontested {
            probe(&self.shared, member, Some(caller));
        }
        claim
    }

    /// Cancels `ended` as soon as another process answers at the caller's address.
    fn register_instance(&self, their_hello: &Hello, ended: &CancellationToken) {
        if self.shared.is_member(their_hello.from) {
            let caller = (their_hello.from, their_hello.caller());
            self.shared.instances.register(caller, None, ended);
        }
    }

    /// This server's Hello, in an answer or a refusal.
    fn our_hello(&self, their_hello: &Hello, Credentials { proof, login }: Credentials) -> Hello {
        let (local, instances) = (self.shared.local.lock().clone(), &self.shared.instances);
        let (peer, caller, own) = (their_hello.from, their_hello.caller(), instances.own());
        let presence = Presence {
            key_hash: key_hash(local.instance.key_for(peer)),
            standing: own.standing(),
            is_intact: own.is_intact(),
            knows_other: instances.holder(peer).is_some_and(|it| it.0 != caller),
            is_twin: instances.check(peer, caller) == Claim::Twin,
        };
        Hello {
            proof,
            login,
            presence: Some(presence),
            ..local.hello(peer, their_hello.purpose)
        }
    }

    fn refusal(&self, reason: RefusalReason, local: &LocalServer, their_hello: &Hello) -> Refusal {
        let text = handshake::inbound_refusal_text(
            reason,
            local,
            their_hello,
            &self.caller.from.to_string(),
        );
        Refusal { reason, text }
    }

    /// Tells the caller why it was refused.
    fn refuse(
        &self,
        refused: Refusal,
        their_hello: &Hello,
        credentials: Credentials,
    ) -> ResponseStream {
        let (id, reason) = (their_hello.from, refused.reason);
        let (refused_peer, refused) = match reason {
            // Only the caller reports `IdInUse`, which makes a server turn its clients away.
            RefusalReason::IdInUse => (
                RefusedPeer::DuplicateId(id),
                Refusal::new(RefusalReason::SameId, refused.text),
            ),
            _ => (RefusedPeer::Caller(id), refused),
        };
        if !their_hello.is_probe {
            self.shared.refusal_log.report(&refused_peer, refused);
        }
        self.ended.cancel();
        let our_hello = self.our_hello(their_hello, credentials);
        Box::pin(tokio_stream::once(Ok(encode::refusal(reason, &our_hello))))
    }

    /// Checks the caller's proof and login. `None` if the caller disconnects.
    async fn authenticate(
        &self,
        their_hello: &Hello,
        mut incoming: Frames,
        steps: &HandshakeSender,
    ) -> Option<Result<ResponseStream, Status>> {
        let mut credentials = Credentials::default();
        let checked = async {
            credentials.proof = self.check_proof(their_hello, &mut incoming, steps).await?;
            credentials.login = self.check_login(their_hello, &mut incoming, steps).await?;
            Ok(())
        };
        match checked.await {
            Ok(()) => Some(self.admit(their_hello, incoming, credentials)),
            Err(AuthError::Refused(refused)) => {
                Some(Ok(self.refuse(refused, their_hello, credentials)))
            }
            Err(AuthError::Aborted) => None,
        }
    }

    /// Challenges a caller that can prove the secret, and returns this server's own proof.
    async fn check_proof(
        &self,
        their_hello: &Hello,
        incoming: &mut Frames,
        steps: &HandshakeSender,
    ) -> Result<Vec<Vec<u8>>, AuthError> {
        let (Some(policy), Some(dialler_nonce)) = (&self.shared.secret_policy, their_hello.nonce)
        else {
            return Ok(Vec::new());
        };
        let exchange = Exchange {
            dialler: their_hello.from,
            acceptor: their_hello.to,
            purpose: their_hello.purpose,
            dialler_nonce,
            acceptor_nonce: new_nonce()?,
            binding: self.caller.tls.as_ref().map(|peer| peer.binding),
        };
        let challenge = encode::challenge(exchange.acceptor_nonce);
        let proof = match round_trip(challenge, incoming, steps).await? {
            Some(Kind::Proof(proof)) => decode::proof(&proof),
            _ => Vec::new(),
        };
        let Some(common) = exchange.matching_keys(Side::Dialler, &policy.secret, &proof) else {
            let local = self.shared.local.lock().clone();
            let refused = self.refusal(RefusalReason::WrongSecret, &local, their_hello);
            return Err(AuthError::Refused(refused));
        };
        Ok(exchange.prove(Side::Acceptor, &common))
    }

    /// Runs the SASL exchange with a caller, and returns the final token to send to it. `None` if
    /// the caller doesn't log in, or this server accepts no logins.
    async fn check_login(
        &self,
        their_hello: &Hello,
        incoming: &mut Frames,
        steps: &HandshakeSender,
    ) -> Result<Option<Bytes>, AuthError> {
        let (Some(logins), Some(first)) = (&self.shared.parameters.logins, &their_hello.login)
        else {
            return Ok(None);
        };
        let caller = format!("server {} at {}", their_hello.from.0, self.caller.from);
        let mut login = logins.begin_accept(&caller, new_nonce()?);
        let mut token = first.clone();
        loop {
            let step = login.step(&self.shared.ensemble(), &token);
            let challenge = match step.map_err(AuthError::Refused)? {
                Step::Continue(challenge) => encode::login(challenge.into()),
                Step::Done { token, .. } => return Ok(Some(token.unwrap_or_default().into())),
            };
            token = match round_trip(challenge, incoming, steps).await? {
                Some(Kind::Login(login)) => login.token,
                _ => return Err(AuthError::Aborted),
            };
        }
    }

    /// Serves the stream of an accepted caller.
    fn start_stream(
        &self,
        their_hello: &Hello,
        caller: &Caller,
        incoming: Frames,
        credentials: Credentials,
    ) -> Result<ResponseStream, Status> {
        let shared = &self.shared;
        let (peer, from) = (their_hello.from, caller.from);
        self.peer.get_or_init(|| (peer, caller.has_secret));
        let mut our_hello = self.our_hello(their_hello, credentials);
        if let Some(policy) = shared.secret_policy.as_ref().filter(|_| caller.has_secret) {
            let local = shared.local.lock().clone();
            our_hello.members_with_secret = policy.proven_among(local.others());
        }
        let Some(permit) = admission::count_connection(shared, peer) else {
            self.ended.cancel();
            return Err(Status::resource_exhausted("too many connections"));
        };
        *self.permit.lock() = Some(permit);
        self.admitted.cancel();
        if shared.is_member(peer) {
            shared.kinds.confirm_rookeeper(peer);
        }
        shared.refusal_log.forget(&RefusedPeer::Caller(peer));
        tracing::debug!(
            "server {} at {from} ({}, config {:x}) has connected: {:?}",
            peer.0,
            their_hello.software,
            their_hello.config_version,
            their_hello.purpose
        );
        let (hello, process) = (encode::hello(&our_hello), their_hello.caller());
        let claimant = caller.claimant(Some(process));
        Ok(match their_hello.purpose {
            Purpose::Election => {
                self.register_instance(their_hello, &self.ended);
                let outgoing =
                    elections::accept(shared, (peer, from), hello, incoming, &self.ended);
                Box::pin(outgoing.map(Ok))
            }
            Purpose::Follow => self.start_link(their_hello, claimant, hello, incoming),
            Purpose::Heartbeats => {
                let frames = link::accept_heartbeats(shared, their_hello, incoming, &self.ended);
                Box::pin(tokio_stream::once(hello).chain(frames).map(Ok))
            }
            Purpose::Query => {
                let responses =
                    queries::accept(shared, (peer, claimant), hello, incoming, &self.ended);
                Box::pin(responses.map(Ok))
            }
        })
    }

    /// Serves the data connection of a link, and returns the frames to send, beginning with `hello`.
    fn start_link(
        &self,
        their_hello: &Hello,
        claimant: Option<Claimant>,
        hello: pb::Frame,
        incoming: Frames,
    ) -> ResponseStream {
        let (shared, ended) = (Arc::clone(&self.shared), self.ended.clone());
        let registry = &self.shared.registry;
        let link = registry.register_accepted(their_hello.from, claimant, &shared.parameters);
        self.reporter.attach(link.id);
        registry.expect_heartbeats(&link, (their_hello.caller(), their_hello.link));
        self.register_instance(their_hello, &link.gone);
        let frames =
            tokio_stream::once(hello).chain(OutgoingFrames(Arc::clone(&link), Channel::Data));
        self.shared.tasks.spawn(async move {
            let mut served = pin!(link::serve(&shared, &link, incoming));
            // The handshake may have timed out just as it succeeded.
            if ended.run_until_cancelled(&mut served).await.is_none() {
                link.gone.cancel();
                served.await;
            }
            ended.cancel();
        });
        Box::pin(frames.map(Ok))
    }
}

/// Why a caller wasn't authenticated.
enum AuthError {
    Refused(Refusal),
    /// The handshake can't go on, and the caller has to try again.
    Aborted,
}

/// Sends a frame of the handshake, and returns the caller's next one.
async fn round_trip(
    frame: pb::Frame,
    incoming: &mut Frames,
    steps: &HandshakeSender,
) -> Result<Option<Kind>, AuthError> {
    let sent = steps.send(GateStep::Send(Box::new(Ok(frame)))).await;
    sent.map_err(|_| AuthError::Aborted)?;
    let next = incoming.message().await.ok().flatten();
    Ok(next.ok_or(AuthError::Aborted)?.kind)
}

fn new_nonce() -> Result<Nonce, AuthError> {
    secret::nonce().map_err(|error| {
        tracing::error!("cannot get random numbers: {error}");
        AuthError::Aborted
    })
}
