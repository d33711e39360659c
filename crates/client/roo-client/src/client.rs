//! [`Client`], the handle for a session. This file has what all calls share: connecting, converting
//! paths, and passing requests to the driver (the task that does the session's I/O). The operations
//! themselves are in the submodules.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::path;
use roo_proto::request::Request;
use tokio::sync::{mpsc, oneshot};

use crate::error::{Error, ErrorKind, Result};
use crate::event::Watcher;
use crate::hosts::Hosts;
use crate::hub::{self, Command, Hub, Outcome, PendingCall, Shared};
use crate::lease::SessionLease;
use crate::options::{Credentials, Options};
use crate::session::watches::Unwatching;
use crate::session::{Call, CallId, Event, Failure, NewWatch, OnLoss, Reply, WatcherId};
use crate::state::{STATES_MAX, SessionEvents, SessionState};

mod administration;
pub(crate) mod conditional;
mod ensemble;
mod extensions;
mod feed_pages;
mod multis;
mod operations;
mod pages;
pub(crate) mod quotas;
pub(crate) mod trees;
mod watching;

pub use administration::AdminReply;

/// A session with an ensemble. It is cheap to clone, and all clones share the session. The session
/// is closed by [`Client::close`] or when the last clone is dropped.
///
/// Calls are sent in the order in which they are first polled, and answered in that order. Up to
/// `Options::with_max_in_flight` calls are in flight at once; further calls are queued.
///
/// **Dropping a call** cancels it if it hasn't been sent. Otherwise it still takes effect on the
/// server; other calls aren't affected. **When the connection is lost**, reads wait and are
/// repeated on the next connection. A write that was in flight fails with an error whose
/// [`Error::outcome_unknown`] is true.
///
/// All paths, in arguments and in results, are relative to the [chroot](Client::chroot).
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    /// Empty for the root.
    chroot: Arc<str>,
    path_source: PathSource,
}

/// Where the paths in a client's calls come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathSource {
    /// The application supplied the paths, so the client validates them.
    Caller,
    /// The server listed the paths, so they are sent back without validation: old servers allowed
    /// more characters, and nodes with those characters may still exist.
    Server,
}

/// Initial capacity for an encoded request; enough for most.
const FRAME_CAPACITY: usize = 256;

/// Describes a call in its errors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallInfo<'a> {
    pub(crate) operation: &'static str,
    pub(crate) path: Option<&'a str>,
}

impl CallInfo<'_> {
    /// Describes a call that isn't about one node.
    const fn of(operation: &'static str) -> Self {
        let path = None;
        Self { operation, path }
    }
}

/// The effects of a call on watches.
#[derive(Debug, Default)]
pub(crate) struct WatchEffects {
    /// The watch that the call sets.
    watch: Option<(NewWatch, Watcher)>,
    /// The watches that the call removes.
    unwatch: Option<(Unwatching, String)>,
}

/// Creates a client without a driver, for simulation. The caller has to drive it: pass the events from
/// the [`Hub`] to a [`crate::session::Session`], and the session's notices back to the hub.
#[must_use]
pub fn detached(hosts: &Hosts, options: &Options) -> (Client, Hub) {
    let (shared, hub) = hub::create_pair(options);
    (
        Client {
            shared: Arc::new(shared),
            chroot: hosts.chroot.as_str().into(),
            path_source: PathSource::Caller,
        },
        hub,
    )
}

impl Client {
    /// Connects to an ensemble and starts a session, or resumes the one in `Options::with_credentials`.
    ///
    /// `hosts` is `host:port,host:port/chroot` or `dns-srv://name/chroot`. The port defaults to
    /// 2181; an IPv6 address with a port must be in brackets. The servers are tried in random
    /// order, and their names are resolved again for each round of attempts.
    ///
    /// The session runs on a task of the current tokio runtime.
    ///
    /// # Errors
    /// [`ErrorKind::BadConnectString`]; [`ErrorKind::Unreachable`], with the error for each
    /// address, if there is no connection within `Options::with_first_connection_timeout`;
    /// [`ErrorKind::NotZooKeeper`] if none of the servers speaks ZooKeeper's protocol;
    /// [`ErrorKind::Rejected`] if the client can't trust any of them, see `Options::with_tls`;
    /// [`ErrorKind::LoginFailed`] if the server rejects `Options::with_login`;
    /// [`ErrorKind::AuthFailed`] if the server rejects an entry of `Options::with_auth`;
    /// [`ErrorKind::SessionExpired`] if the session to resume has ended.
    #[cfg(feature = "driver")]
    pub async fn connect(hosts: &str, options: Options) -> Result<Self> {
        let hosts = crate::hosts::parse(hosts)?;
        let (client, hub) = detached(&hosts, &options);
        crate::driver::spawn(hosts, options, hub, None);
        client.connected().await?;
        Ok(client)
    }

    /// Connects through streams that `open` creates, one for each connection, for example to a
    /// server in the same process. `Options::with_tls` isn't used.
    ///
    /// # Errors
    /// Like [`Client::connect`].
    #[cfg(feature = "driver")]
    pub async fn connect_through(
        open: impl Fn() -> std::io::Result<Box<dyn crate::Duplex>> + Send + Sync + 'static,
        options: Options,
    ) -> Result<Self> {
        // A placeholder address: the session needs one, but `open` creates every connection.
        let hosts = Hosts {
            servers: crate::hosts::Servers::Listed(vec![crate::hosts::Host {
                name: "0.0.0.0".into(),
                port: 0,
            }]),
            chroot: String::new(),
        };
        let (client, hub) = detached(&hosts, &options);
        let opener = crate::driver::Opener(Arc::new(open));
        crate::driver::spawn(hosts, options, hub, Some(opener));
        client.connected().await?;
        Ok(client)
    }

    /// Waits for the first connection.
    ///
    /// # Errors
    /// Like [`Client::connect`], if the session ends before the first connection.
    pub async fn connected(&self) -> Result<()> {
        let mut status = self.shared.status.clone();
        let changed = status.wait_for(|status| status.state != SessionState::Connecting);
        let end = match changed.await {
            Ok(status) if !status.state.is_final() => return Ok(()),
            Ok(status) => status.end.clone(),
            Err(_) => None,
        };
        Err(Error::new(end.unwrap_or(ErrorKind::Closed), "connect"))
    }

    /// The session's id; 0 before the first connection.
    #[must_use]
    pub fn session_id(&self) -> SessionId {
        self.shared.status.borrow().session
    }

    /// Returns the credentials with which another client can resume this session.
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        let status = self.shared.status.borrow();
        Credentials {
            session: status.session,
            password: status.password,
        }
    }

    /// How long the servers keep the session without hearing from the client, as negotiated.
    #[must_use]
    pub fn session_timeout(&self) -> Duration {
        self.shared.status.borrow().timeout
    }

    /// The current state of the session.
    #[must_use]
    pub fn state(&self) -> SessionState {
        self.shared.status.borrow().state
    }

    /// Returns a stream of the changes to [`Client::state`] from now on. It ends after a final
    /// state.
    #[must_use]
    pub fn session_events(&self) -> SessionEvents {
        let (sender, receiver) = mpsc::channel(STATES_MAX);
        let subscribers = self.shared.state.subscribers.lock();
        let mut subscribers = subscribers.unwrap_or_else(PoisonError::into_inner);
        // The list must not grow with dropped streams while the state doesn't change.
        if subscribers.len() == subscribers.capacity() {
            subscribers.retain(|it| !it.is_closed());
        }
        if !self.state().is_final() {
            subscribers.push(sender);
        }
        SessionEvents(receiver)
    }

    /// Starts to keep track of the time until which the session surely lives.
    pub fn session_lease(&self) -> SessionLease {
        SessionLease::new(&self.shared)
    }

    /// The server the client is connected to.
    #[must_use]
    pub fn server(&self) -> Option<SocketAddr> {
        self.shared.status.borrow().server
    }

    /// The latest transaction whose effects the client has seen.
    #[must_use]
    pub fn last_zxid(&self) -> Zxid {
        Zxid(self.shared.state.last_zxid.load(Ordering::Relaxed))
    }

    /// The zxid up to which the watch events of all transactions have been delivered.
    pub(crate) fn last_reply_zxid(&self) -> Zxid {
        Zxid(self.shared.state.last_reply_zxid.load(Ordering::Acquire))
    }

    /// The path that all paths are relative to; empty for the root.
    #[must_use]
    pub fn chroot(&self) -> &str {
        &self.chroot
    }

    /// Returns a view of the same session, in which all paths are relative to `path`, including those of
    /// watch events. The node doesn't have to exist. Closing a view closes the session.
    ///
    /// ```no_run
    /// # async fn run(client: roo_client::Client) -> roo_client::Result<()> {
    /// let billing = client.with_chroot("/apps/billing")?;
    /// let limit = billing.get("/limit").await?; // /apps/billing/limit
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::BadArguments`] if the path is invalid.
    pub fn with_chroot(&self, path: &str) -> Result<Self> {
        let (_, server_path) = self.prepare_call("with_chroot", path)?;
        Ok(Self {
            chroot: server_path.trim_end_matches('/').into(),
            ..self.clone()
        })
    }

    /// Closes the session and waits until the servers have deleted its ephemeral nodes. Earlier
    /// calls are answered first; later calls fail with [`ErrorKind::Closed`].
    ///
    /// # Errors
    /// [`ErrorKind::ConnectionLoss`] if no server confirms the close within
    /// `Options::with_connect_timeout`. The client is closed anyway, and the servers delete the
    /// ephemeral nodes when the session times out.
    pub async fn close(&self) -> Result<()> {
        match self.submit_and_wait(|call| Event::Close { call }).await {
            Some(Err(failure)) => Err(self.failure_error(CallInfo::of("close"), failure)),
            // If the driver has ended, it has already closed the session.
            Some(Ok(_)) | None => Ok(()),
        }
    }

    /// Ends the client, but not the session: it lives until it times out, and another client can
    /// resume it with [`Client::credentials`]. Calls in progress fail.
    pub fn leave(&self) {
        // If the driver has ended, the client has already stopped.
        let _ = self.send_event(Event::Leave, None);
    }

    fn new_call(&self) -> CallId {
        CallId(self.shared.state.next_id.fetch_add(1, Ordering::Relaxed))
    }

    fn new_watcher(&self) -> WatcherId {
        WatcherId(self.shared.state.next_id.fetch_add(1, Ordering::Relaxed))
    }

    /// Builds an event with a new call id, sends it to the driver, and waits for the call's
    /// outcome. Returns `None` if the driver has ended.
    async fn submit_and_wait(
        &self,
        event: impl FnOnce(Option<CallId>) -> Event,
    ) -> Option<Outcome> {
        let (sender, receiver) = oneshot::channel();
        let watcher = None;
        let call = self.new_call();
        self.send_event(
            event(Some(call)),
            Some((call, PendingCall { sender, watcher })),
        );
        receiver.await.ok()
    }

    /// Sends an event to the driver, with the receiver of its result if it starts a call. Returns
    /// whether the driver is still running.
    fn send_event(&self, event: Event, pending: Option<(CallId, PendingCall)>) -> bool {
        let command = Command::Event(event, pending);
        self.shared.commands.send(command).is_ok()
    }

    /// Validates `root`, and returns a handle that skips path validation, for use with the paths
    /// that the server lists below `root`.
    pub(crate) fn for_descendants(&self, root: &str) -> Result<Self> {
        self.prepare_call("children", root)?;
        Ok(Self {
            path_source: PathSource::Server,
            ..self.clone()
        })
    }

    /// Converts a caller's path to the path on the server.
    fn to_server_path<'a>(&self, caller_path: &'a str) -> Result<Cow<'a, str>, ErrorKind> {
        self.to_server_path_or_prefix(caller_path, false)
    }

    /// Converts a caller's path to the path on the server. `is_prefix` is for sequential nodes,
    /// whose path gets a counter appended.
    fn to_server_path_or_prefix<'a>(
        &self,
        caller_path: &'a str,
        is_prefix: bool,
    ) -> Result<Cow<'a, str>, ErrorKind> {
        let is_valid = if is_prefix {
            path::is_valid(&path::sequential(caller_path, 0))
        } else {
            path::is_valid(caller_path)
        };
        if !is_valid && self.path_source == PathSource::Caller {
            let problem = "a path must start with / and must not contain an empty part, . or .. as a \
                        part, a / at its end, or control or private characters";
            return Err(ErrorKind::BadArguments(problem.into()));
        }
        let chroot = &self.chroot;
        Ok(if chroot.is_empty() {
            Cow::Borrowed(caller_path)
        } else if caller_path == "/" && !is_prefix {
            Cow::Owned(chroot.to_string())
        } else {
            Cow::Owned(format!("{chroot}{caller_path}"))
        })
    }

    /// Converts a path on the server to one relative to the chroot.
    fn to_client_path(&self, server_path: &str) -> String {
        hub::strip_chroot(&self.chroot, server_path).to_owned()
    }

    fn call_error(&self, call_info: CallInfo<'_>, kind: ErrorKind) -> Error {
        let error = Error::new(kind, call_info.operation).with_chroot(&self.chroot);
        match call_info.path {
            Some(path) => error.at(path),
            None => error,
        }
    }

    fn failure_error(&self, call_info: CallInfo<'_>, failure: Failure) -> Error {
        self.call_error(call_info, failure.why)
            .with_sent(failure.sent)
    }

    /// The error for a call whose driver has ended.
    fn driver_ended_error(&self, call_info: CallInfo<'_>) -> Error {
        let end = self.shared.status.borrow().end.clone();
        self.call_error(call_info, end.unwrap_or(ErrorKind::Closed))
    }

    fn encode_request(&self, call_info: CallInfo<'_>, request: &Request<'_>) -> Result<Bytes> {
        let mut frame = Vec::with_capacity(FRAME_CAPACITY);
        request.encode_frame(&mut frame, 0);
        self.check_size(call_info, frame)
    }

    /// Returns the frame unchanged, or `TooLarge` if it exceeds `Options::with_max_packet_bytes`.
    fn check_size(&self, call_info: CallInfo<'_>, frame: Vec<u8>) -> Result<Bytes> {
        let (bytes, limit) = (frame.len() - 4, self.shared.packet_bytes_max);
        if bytes > limit {
            return Err(self.call_error(call_info, ErrorKind::TooLarge { bytes, limit }));
        }
        Ok(frame.into())
    }

    /// Sends a request and waits for its reply.
    async fn call(
        &self,
        call_info: CallInfo<'_>,
        on_loss: OnLoss,
        request: &Request<'_>,
    ) -> Result<Reply> {
        self.call_with_watches(call_info, on_loss, request, WatchEffects::default())
            .await
    }

    async fn call_with_watches(
        &self,
        call_info: CallInfo<'_>,
        on_loss: OnLoss,
        request: &Request<'_>,
        watch_effects: WatchEffects,
    ) -> Result<Reply> {
        let frame = self.encode_request(call_info, request)?;
        self.call_framed(call_info, on_loss, frame, watch_effects)
            .await
    }

    /// Sends an encoded request and waits for its reply.
    async fn call_framed(
        &self,
        call_info: CallInfo<'_>,
        on_loss: OnLoss,
        frame: Bytes,
        watch_effects: WatchEffects,
    ) -> Result<Reply> {
        let outcome = self
            .submit_call(call_info, on_loss, frame, watch_effects)
            .await?;
        // Report an unknown outcome only for writes that can't be repeated safely.
        outcome.map_err(|failure| {
            let sent = failure.sent && on_loss == OnLoss::Fail;
            self.failure_error(call_info, failure).with_sent(sent)
        })
    }

    /// Passes an encoded request to the driver, and waits for the session's result. Fails if the
    /// driver has ended.
    async fn submit_call(
        &self,
        call_info: CallInfo<'_>,
        on_loss: OnLoss,
        // The frame is kept until the call is over, so that the thread that allocated the buffer
        // also frees it. Allocators are slow when another thread frees it.
        frame: Bytes,
        watch_effects: WatchEffects,
    ) -> Result<Outcome> {
        let (sender, receiver) = oneshot::channel();
        let id = self.new_call();
        let (watch, watcher) = watch_effects.watch.unzip();
        let call = Call {
            id,
            frame: frame.clone(),
            was_sent: false,
            on_loss,
            unwatch: watch_effects.unwatch.map(Box::new),
            has_no_timeout: false,
            watch: watch.map(Box::new),
        };
        let watcher = call.watch.as_ref().map(|watch| watch.watcher).zip(watcher);
        let pending = PendingCall {
            sender,
            watcher: watcher.map(|(id, watcher)| Box::new((id, watcher, Arc::clone(&self.chroot)))),
        };
        if !self.send_event(Event::Submit(call), Some((id, pending))) {
            return Err(self.driver_ended_error(call_info));
        }
        let mut cancel = CancelOnDrop {
            id,
            commands: &self.shared.commands,
            is_done: false,
        };
        let outcome = receiver.await;
        drop(frame);
        cancel.is_done = true;
        tracing::trace!(operation = call_info.operation, path = call_info.path, error = ?outcome.as_ref().ok().and_then(|it| it.as_ref().err()).map(|it| &it.why), "call completed");
        outcome.map_err(|_| {
            self.driver_ended_error(call_info)
                .with_sent(on_loss == OnLoss::Fail)
        })
    }

    /// Runs `work` in the background for as long as the session lives, for example to clean up
    /// after a dropped call. The session's driver polls it, so `work` should await only calls of
    /// this client. The session isn't closed until `work` has finished, unless [`Client::close`] is
    /// called.
    pub(crate) fn background(&self, work: impl Future<Output = ()> + Send + 'static) {
        // If the session has ended, there is nothing left to clean up.
        let work = hub::Background(Box::pin(work));
        let _ = self.shared.commands.send(Command::Background(work));
    }

    /// Returns a number for unique names. No other call returns the same one. Two clients that
    /// resume the same session get the same number with a probability of 2^-64.
    #[must_use]
    pub(crate) fn unique(&self) -> u128 {
        let number = self
            .shared
            .state
            .next_unique
            .fetch_add(1, Ordering::Relaxed);
        let session = self.session_id().0 as u64;
        u128::from(session) << 64 | u128::from(number)
    }

    /// Sends a request without waiting for the reply.
    fn send_detached(&self, request: &Request<'_>) {
        let mut frame = Vec::new();
        request.encode_frame(&mut frame, 0);
        let call = Call {
            id: self.new_call(),
            frame: frame.into(),
            was_sent: false,
            on_loss: OnLoss::Repeat,
            watch: None,
            unwatch: None,
            has_no_timeout: true,
        };
        // If the session has ended, the request has no purpose.
        let _ = self.send_event(Event::Submit(call), None);
    }
}

/// Cancels a call when its future is dropped.
struct CancelOnDrop<'a> {
    id: CallId,
    commands: &'a mpsc::UnboundedSender<Command>,
    is_done: bool,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            let cancel = Event::Cancel(self.id);
            let _ = self.commands.send(Command::Event(cancel, None));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_may_have_names_that_only_old_servers_allowed() {
        let hosts = crate::hosts::parse("localhost").unwrap();
        let (client, _hub) = detached(&hosts, &Options::default());
        let legacy = "/a/b\u{1}";
        assert!(client.to_server_path(legacy).is_err() && client.for_descendants(legacy).is_err());
        assert!(
            client
                .for_descendants("/a")
                .unwrap()
                .to_server_path(legacy)
                .is_ok()
        );
    }
}
