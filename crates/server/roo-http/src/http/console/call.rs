//! What all requests for the console's API need: a session, a body, and a thread for longer work.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::response::Response;
use hyper::StatusCode;
use hyper::http::request::Parts;
use roo_base::limits;
use roo_gateway::{Problem, finish};
use roo_server::access::{Principal, Refusal};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::sessions::{ConsoleSession, ConsoleSessions};
use crate::console::overview::OverviewCache;
use crate::console::{Console, ConsoleError, json};
use crate::http::listener::Caller;
use crate::http::response::{JSON, respond};
use crate::http::state::{AppState, Backend};

/// Pages of the console that are told what changes. Others are refused.
const CONSOLE_STREAMS: usize = 32;

pub(super) type Router = axum::Router<Arc<ConsoleState>>;
pub(super) type Route = axum::routing::MethodRouter<Arc<ConsoleState>>;

/// What the requests of the console share.
pub(super) struct ConsoleState {
    pub(super) app: Arc<AppState>,
    pub(super) sessions: ConsoleSessions,
    overviews: OverviewCache,
    /// Requests that may be worked on at the same time. The other permits for commands stay free.
    command_permits: Arc<Semaphore>,
    /// The same for those that read many files.
    pub(super) searches: Arc<Semaphore>,
    pub(super) streams: Arc<Semaphore>,
}

impl ConsoleState {
    pub(super) fn new(app: &Arc<AppState>) -> Self {
        Self {
            app: Arc::clone(app),
            sessions: ConsoleSessions::new(app.address.port(), app.config.console_login),
            overviews: OverviewCache::default(),
            command_permits: Arc::new(Semaphore::new(limits::ADMIN_COMMANDS / 2)),
            searches: Arc::new(Semaphore::new(1)),
            streams: Arc::new(Semaphore::new(CONSOLE_STREAMS)),
        }
    }
}

/// A request for the console's API. Unless its method only reads, it has the token of its session.
pub(super) struct Call {
    pub(super) state: Arc<ConsoleState>,
    pub(super) backend: Backend,
    pub(super) caller: Arc<Caller>,
    pub(super) session: ConsoleSession,
    /// Without `/console/api`.
    pub(super) uri: hyper::Uri,
}

impl FromRequestParts<Arc<ConsoleState>> for Call {
    type Rejection = Problem;

    async fn from_request_parts(
        head: &mut Parts,
        state: &Arc<ConsoleState>,
    ) -> Result<Self, Problem> {
        let caller = head.extensions.remove::<Arc<Caller>>();
        let Some((backend, caller)) = state.app.backend().cloned().zip(caller) else {
            let text = "The server is still loading its data. Try again in a moment.";
            return Err(ConsoleError::Failed(text.into()).into());
        };
        let session = state.sessions.find(&backend.admin, &caller, &head.headers);
        if !head.method.is_safe() && !state.sessions.has_token(&session, &head.headers) {
            let text =
                "This request doesn't come from the console, or its page is too old: reload it.";
            return Err(Problem::forbidden(text));
        }
        Ok(Self {
            state: Arc::clone(state),
            backend,
            caller,
            session,
            uri: head.uri.clone(),
        })
    }
}

impl Call {
    /// Refuses users who must log in to see nodes.
    pub(super) fn check_login(&self) -> Result<(), Problem> {
        // The console never works as the superuser, so it has remedies of its own.
        let text = match self.session.refusal {
            None => return Ok(()),
            Some(Refusal::LoginRequired) => {
                "Log in to see nodes: this server requires one of the schemes in enforce.auth.schemes."
            }
            Some(Refusal::CertificateRequired) => {
                "This server's clients need a certificate. To see nodes, use HTTPS with one that the \
             client port accepts. If everybody who reaches this port may see them, set \
             admin.api.enabled=true."
            }
            Some(Refusal::UnknownProxy) => {
                "Your address is unknown behind this proxy. Log in to see nodes, as a user of the \
             server's JAAS file, or set IPAuthenticationProvider.usexforwardedfor=true."
            }
            Some(_) => {
                "Log in to see nodes, as a user of the server's JAAS file or with a client certificate. \
             If everybody who reaches this port may see them, set admin.api.enabled=true."
            }
        };
        Err(Problem::new(StatusCode::UNAUTHORIZED, "NO_AUTH", text))
    }

    /// The first page as JSON. Users who must log in get no findings.
    pub(super) async fn overview(&self) -> Arc<str> {
        let (console, needs_login) = (&self.backend.console, self.session.refusal.is_some());
        self.state.overviews.get(console, needs_login).await
    }

    /// The JSON in a body of at most `max` bytes.
    pub(super) async fn read<T: DeserializeOwned>(
        &self,
        body: Body,
        max: usize,
    ) -> Result<T, Problem> {
        let invalid = |why: &str| Problem::bad_request(&format!("Invalid request: {why}."));
        let body = self.backend.gateway.receive_body(body, max).await;
        let body = body.map_err(|problem| match problem.status() {
            StatusCode::PAYLOAD_TOO_LARGE => {
                self.state.app.count(|it| &it.admin_request_size);
                invalid("it's too long")
            }
            _ => invalid("it hasn't arrived in time"),
        })?;
        serde_json::from_slice(&body).map_err(|error| invalid(&error.to_string()))
    }

    /// Runs something longer on another thread, and responds with its result.
    pub(super) async fn run_blocking<T: Serialize>(
        self,
        work: impl AsyncFnOnce(&Console, &Principal) -> Result<T, ConsoleError> + Send + 'static,
    ) -> Result<Response, Problem> {
        let (console, principal) = (self.backend.console, self.session.principal);
        // Held until the response has its share of the memory. The semaphores are never closed.
        let own = Arc::clone(&self.state.command_permits).acquire_owned();
        let shared = Arc::clone(&self.state.app.command_permits).acquire_owned();
        let work = finish((own.await, shared.await), move || {
            let result = Handle::current().block_on(work(&console, &principal));
            result.map(|value| json(&value))
        });
        let failed = |_| Problem::internal("Internal error: see the server's log.");
        let (text, _permits) = work.await.map_err(failed)?;
        let body = self.state.app.reserve_response(text?).await;
        Ok(respond(StatusCode::OK, JSON, body))
    }
}

/// The response with a small value.
pub(super) fn object(value: &impl Serialize) -> Response {
    respond(StatusCode::OK, JSON, json(value))
}

impl From<ConsoleError> for Problem {
    fn from(error: ConsoleError) -> Self {
        let text = &error.to_string();
        match error {
            ConsoleError::NoNode
            | ConsoleError::NoSnapshot
            | ConsoleError::NoSession
            | ConsoleError::NotInTrash => Self::new(StatusCode::NOT_FOUND, "NO_NODE", text),
            ConsoleError::NoPermission | ConsoleError::MayNotChange | ConsoleError::Command(_) => {
                Self::forbidden(text)
            }
            ConsoleError::Exists => Self::new(StatusCode::CONFLICT, "NODE_EXISTS", text),
            ConsoleError::Changed => Self::new(StatusCode::CONFLICT, "BAD_VERSION", text),
            ConsoleError::LockOut => {
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, "INVALID_ACL", text)
            }
            ConsoleError::Invalid(_) => Self::bad_request(text),
            ConsoleError::Failed(_) => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "CONNECTION_LOSS", text)
            }
            ConsoleError::NoFiles | ConsoleError::Damaged => Self::internal(text),
        }
    }
}
