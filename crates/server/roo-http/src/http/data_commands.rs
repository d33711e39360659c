//! Authorises, audits and runs the privileged admin commands: those that read or replace all data,
//! such as `snapshot` and `restore`, or that affect clients' connections. They require a login.

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::header::{AUTHORIZATION, HeaderMap, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};
use roo_base::caller::Denied;
use roo_gateway::Problem;
use roo_proto::acl::Id;
use roo_proto::ids::SessionId;
use roo_server::access::{Principal, Refusal, Right, check_details};
use roo_server::admin::command::{AuthorizeError, Command, HttpHandler};
use roo_server::admin::response::{Failure, Pairs};
use roo_server::admin::{Admin, json};
use roo_telemetry::audit::line::Outcome;
use serde_json::{Value, json};

use super::authorization;
use super::caller::Caller;
use super::commands::arguments;
use super::response::{JSON, error_page, respond};
use super::state::{AppState, Backend};

/// The maximum size of the JSON arguments in the body of an admin command.
const ADMIN_ARGUMENT_BYTES: usize = 64 * 1024;

/// Writes the audit line about a use of a command.
pub(super) fn audit(admin: &Admin, principal: &Principal, command: &Command, outcome: Outcome) {
    principal.audit(&admin.shared, SessionId(0), command.name(), outcome);
}

const NOT_AUTHENTICATED: &str = "Not authenticated";

const LOGIN_HELP: &str = "the header Authorization must have one of these: `digest USER:PASSWORD`; \
    `Basic` with the right password of a user in the JAAS file; `x509`, with a certificate that the \
    client port accepts; `ip`, without an untrusted proxy in between; `Bearer`, with the content of \
    roo.token in dataDir";

/// The error response of a privileged admin command.
pub(super) struct CommandError {
    status: StatusCode,
    error: String,
    /// If access was denied: why, and how to get access.
    reason: Option<String>,
}

impl CommandError {
    pub(super) fn new(status: StatusCode, error: &str) -> Self {
        Self {
            status,
            error: error.into(),
            reason: None,
        }
    }

    /// An access error with Apache ZooKeeper's status and text, plus a `reason` that explains it.
    // Compat: C-242 in differences.md: Apache's AdminServer gives no reason.
    fn unauthorized(status: StatusCode, error: &str, reason: &str) -> Self {
        Self {
            reason: Some(reason.into()),
            ..Self::new(status, error)
        }
    }

    pub(super) fn from_refusal(refusal: Refusal) -> Self {
        let reason = format!(
            "{refusal}; or send `Authorization: Bearer` with the content of roo.token in dataDir"
        );
        match refusal {
            Refusal::RootProtected | Refusal::NodesProtected | Refusal::SuperuserRequired => {
                Self::unauthorized(StatusCode::FORBIDDEN, "Not authorized", &reason)
            }
            _ => Self::unauthorized(StatusCode::UNAUTHORIZED, NOT_AUTHENTICATED, &reason),
        }
    }

    fn from_failed_login(denied: Denied) -> Self {
        match denied {
            Denied::WrongCredentials => {
                Self::unauthorized(StatusCode::UNAUTHORIZED, NOT_AUTHENTICATED, LOGIN_HELP)
            }
            Denied::TooLong => {
                let why = "the user and the password are longer than 16 KiB";
                Self::unauthorized(StatusCode::UNAUTHORIZED, NOT_AUTHENTICATED, why)
            }
        }
    }

    pub(super) fn response(self, command: &Command) -> Response {
        let mut fields = vec![("error", self.error)];
        fields.extend(self.reason.map(|reason| ("reason", reason)));
        fields.push(("command", command.name().into()));
        let response = respond(self.status, JSON, json::text(&Pairs(fields)));
        let challenge = (self.status == StatusCode::UNAUTHORIZED)
            .then_some([(WWW_AUTHENTICATE, Problem::CHALLENGE)]);
        (challenge, response).into_response()
    }
}

/// The JSON for a command that has succeeded.
pub(super) fn success(command: &Command, mut fields: Vec<(&'static str, Value)>) -> String {
    fields.extend([("command", json!(command.name())), ("error", Value::Null)]);
    json::text(&Pairs(fields))
}

impl AppState {
    /// Authorises the caller and runs a privileged command. `alias` is the name that the request
    /// used.
    pub(super) async fn data_command(
        &self,
        caller: &Caller,
        command: &'static Command,
        handler: HttpHandler,
        alias: &str,
        request: Request,
    ) -> Response {
        let backend = request.extensions().get::<Backend>().cloned();
        let Some(backend) = backend.as_ref().filter(|it| it.admin.is_serving()) else {
            let error = Failure::NotServing.to_string();
            let fields = Pairs(vec![("command", alias), ("error", &error)]);
            return respond(StatusCode::OK, JSON, json::text(&fields));
        };
        let (admin, headers) = (&*backend.admin, request.headers());
        let mut principal = authorization::connection_principal(admin, caller, headers);
        if let Err(error) = authorize(admin, caller, &mut principal, headers, command).await {
            let status = error.status;
            tracing::warn!(from = %caller.address, command = alias, %status, "admin command refused");
            return error.response(command);
        }
        let method = match handler {
            HttpHandler::Snapshot => Method::GET,
            HttpHandler::Restore | HttpHandler::Post(_) => Method::POST,
        };
        let is_head = request.method() == Method::HEAD && method == Method::GET;
        if *request.method() != method && !is_head {
            let text = format!("Use {method} for this command.");
            return error_page(StatusCode::INTERNAL_SERVER_ERROR, &text);
        }
        let user = user(&principal.ids);
        tracing::info!(from = %caller.address, user, "admin command {}", command.name());
        let response = match handler {
            HttpHandler::Snapshot => {
                let arguments = arguments(request.uri().query());
                self.snapshot(backend, command, &principal, &arguments)
                    .await
            }
            HttpHandler::Restore => {
                self.restore(backend, command, &principal, request.into_body())
                    .await
            }
            HttpHandler::Post(run) => {
                let body = self.json_body(request.into_body()).await;
                let result = body.and_then(|body| run(admin, &body));
                let status = match result {
                    Ok(_) => StatusCode::OK,
                    Err(_) => StatusCode::BAD_REQUEST,
                };
                Ok(respond(status, JSON, json::render(command.name(), &result)))
            }
        };
        let response = response.unwrap_or_else(|error| error.response(command));
        match (response.status().is_success(), handler) {
            (false, _) => audit(admin, &principal, command, Outcome::Failure),
            // `restore` audits its own success, because it completes even if the caller
            // disconnects.
            (true, HttpHandler::Restore) => {}
            (true, _) => audit(admin, &principal, command, Outcome::Success),
        }
        response
    }

    async fn json_body(&self, body: Body) -> Result<Value, Failure> {
        const INVALID: &str = "Invalid JSON or failed to read request body";
        let body = Limited::new(body, ADMIN_ARGUMENT_BYTES).collect();
        let body = self.timeout.limit(body).await;
        if matches!(&body, Ok(Err(error)) if error.is::<LengthLimitError>()) {
            self.count(|it| &it.admin_request_size);
        }
        let Ok(Ok(body)) = body else {
            return Err(Failure::Failed(INVALID.into()));
        };
        let body = serde_json::from_slice(&body.to_bytes());
        body.map_err(|error| Failure::Failed(format!("{INVALID}: {error}")))
    }
}

/// Adds the caller's login, and checks that it may use the command.
async fn authorize(
    admin: &Admin,
    caller: &Caller,
    principal: &mut Principal,
    headers: &HeaderMap,
    command: &Command,
) -> Result<(), CommandError> {
    // Require the header even with a client certificate: a malicious site can make a browser
    // present its certificate, but can't make it send `Authorization`.
    let login = if authorization::has_admin_token(admin, headers) {
        principal.add_token();
        Ok(())
    } else if headers.contains_key(AUTHORIZATION) {
        authorization::log_in(admin, principal, headers, &caller.login)
            .await
            .map_err(CommandError::from_failed_login)
    } else {
        let error = "Auth info is missing for the command";
        Err(CommandError::unauthorized(
            StatusCode::UNAUTHORIZED,
            error,
            LOGIN_HELP,
        ))
    };
    login.inspect_err(|_| audit(admin, principal, command, Outcome::Failure))?;
    let checked = admin.authorize(command, principal, SessionId(0), command.name());
    checked.map_err(|error| match error {
        AuthorizeError::Refused(refusal) => CommandError::from_refusal(refusal),
        AuthorizeError::AuditStuck => {
            let why = "the audit log can't be written: see the server's log";
            CommandError::new(StatusCode::SERVICE_UNAVAILABLE, why)
        }
    })
}

/// Checks that the caller may see the paths that a public command lists. Returns the caller if the
/// ACLs have decided that.
// Compat: C-211 in differences.md: Apache's AdminServer shows these paths to everybody.
pub(super) async fn authorize_paths(
    admin: &Admin,
    caller: &Caller,
    headers: &HeaderMap,
    command: &Command,
) -> Result<Option<Principal>, CommandError> {
    let is_needed = |word: &&str| !admin.current_config().allows_word(word);
    let Some(word) = command.word_with_paths.filter(is_needed) else {
        return Ok(None);
    };
    let mut principal = authorization::connection_principal(admin, caller, headers);
    if authorization::has_admin_token(admin, headers) {
        principal.add_token();
    } else if admin.check_command(&principal, Right::SeeAll).is_err() {
        let login = authorization::log_in(admin, &mut principal, headers, &caller.login).await;
        login.map_err(CommandError::from_failed_login)?;
    }
    let Err(refusal) = admin.check_command(&principal, Right::SeeAll) else {
        return Ok(Some(principal));
    };
    audit(admin, &principal, command, Outcome::Failure);
    Err(refusal_without_word(refusal, word))
}

/// Checks that the caller may see the settings or clients that a public command shows.
// Compat: C-211 in differences.md: Apache's AdminServer shows them to everybody.
pub(super) async fn authorize_details(
    admin: &Admin,
    caller: &Caller,
    headers: &HeaderMap,
    command: &Command,
) -> Result<(), CommandError> {
    let config = admin.current_config();
    let Some(word) = command
        .word_with_details
        .filter(|it| !config.allows_word(it))
    else {
        return Ok(());
    };
    let mut principal = authorization::connection_principal(admin, caller, headers);
    if authorization::has_admin_token(admin, headers) {
        principal.add_token();
    } else if check_details(&config, &principal).is_err() {
        let login = authorization::log_in(admin, &mut principal, headers, &caller.login).await;
        login.map_err(CommandError::from_failed_login)?;
    }
    check_details(&config, &principal).map_err(|refusal| match word {
        "*" => CommandError::from_refusal(refusal),
        word => refusal_without_word(refusal, word),
    })
}

/// The refusal of a command that everybody could use if the four-letter `word` were enabled.
fn refusal_without_word(refusal: Refusal, word: &str) -> CommandError {
    let mut error = CommandError::from_refusal(refusal);
    error.reason = error.reason.map(|reason| {
        format!("{reason}; to show this to everybody, add {word} to 4lw.commands.whitelist")
    });
    error
}

/// The name of a caller in the log.
fn user(ids: &[Id]) -> String {
    let names = ids.iter().map(roo_state::access::user_name);
    names
        .filter(|name| !name.is_empty())
        .collect::<Vec<_>>()
        .join(",")
}
