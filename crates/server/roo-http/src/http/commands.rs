//! Runs admin commands, and answers as Apache's AdminServer does.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use form_urlencoded::parse;
use hyper::header::{ALLOW, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use roo_gateway::spawn_blocking_with_permit;
use roo_server::access::Right;
use roo_server::admin::command::{COMMANDS, Command};
use roo_server::admin::response::Failure;
use roo_server::admin::{Admin, json};
use roo_server::client::admin_call::Arguments;

use super::authorization::has_admin_token;
use super::caller::Caller;
use super::data_commands::{CommandError, authorize_details, authorize_paths};
use super::response::{JSON, error_page, respond};
use super::state::{AppState, Backend};

impl AppState {
    /// Runs the admin command `name`, or lists all commands if `name` is empty.
    pub(super) async fn serve_command(
        &self,
        caller: &Caller,
        name: &str,
        request: Request,
    ) -> Response {
        let method = request.method();
        if method == Method::OPTIONS {
            return [(ALLOW, "GET, HEAD, POST, TRACE, OPTIONS")].into_response();
        }
        if ![Method::GET, Method::HEAD, Method::POST].contains(method) {
            return StatusCode::METHOD_NOT_ALLOWED.into_response();
        }
        if name.is_empty() {
            return Body::from(list(&self.config.command_url)).into_response();
        }
        let name = percent_decode_str(name).decode_utf8_lossy().into_owned();
        if let Some(command) = Command::on_admin_port(&name)
            && let Some(handler) = command.http_handler()
        {
            return self
                .data_command(caller, command, handler, &name, request)
                .await;
        }
        let (head, _) = request.into_parts();
        let backend = head.extensions.get::<Backend>();
        let has_token = |it: &Backend| has_admin_token(&it.admin, &head.headers);
        if self.config.is_strict && name != "ruok" && !backend.is_some_and(has_token) {
            let text =
                "With security.strict, send Authorization: Bearer and the content of roo.token.";
            return (
                [(WWW_AUTHENTICATE, "Bearer")],
                error_page(StatusCode::UNAUTHORIZED, text),
            )
                .into_response();
        }
        let has_paths =
            Command::on_admin_port(&name).is_some_and(|it| it.word_with_paths.is_some());
        let Some(backend) = backend.filter(|it| !has_paths || it.admin.is_serving()) else {
            let failure = match Command::on_admin_port(&name) {
                Some(_) => Failure::NotServing,
                None => Failure::Unknown(name.clone()),
            };
            return respond(StatusCode::OK, JSON, json::render(&name, &Err(failure)));
        };
        self.public_command(&backend.admin, caller, name, &head)
            .await
    }

    async fn public_command(
        &self,
        admin: &Arc<Admin>,
        caller: &Caller,
        mut name: String,
        head: &Parts,
    ) -> Response {
        let command = Command::on_admin_port(&name);
        if let Some(command) = command
            && let Err(error) = authorize_details(admin, caller, &head.headers, command).await
        {
            if command.name() != "stats" {
                return error.response(command);
            }
            // Probes use `stats`, so they get its response without the list of clients.
            name = "server_stats".into();
        }
        let viewer = match command {
            Some(command) => match authorize_paths(admin, caller, &head.headers, command).await {
                Ok(viewer) => viewer.map(|it| (it, command)),
                Err(error) => return error.response(command),
            },
            None => None,
        };
        // The permit is held until memory is reserved for the response. Acquiring it can't fail,
        // because the semaphore is never closed.
        let permit = Arc::clone(&self.command_permits).acquire_owned().await;
        // As in Apache ZooKeeper, whose users probe this with `curl --fail`.
        if command.is_some_and(|it| it.name() == "monitor") && !admin.is_serving() {
            return error_page(
                StatusCode::INTERNAL_SERVER_ERROR,
                roo_server::admin::NOT_SERVING,
            );
        }
        let (runner, is_post) = (Arc::clone(admin), head.method == Method::POST);
        let arguments = arguments(head.uri.query());
        let work = spawn_blocking_with_permit(permit, move || match command {
            // `None` means that the request is rejected for using POST.
            Some(command) if is_post && (!command.needs_leader || runner.is_serving()) => None,
            _ => Some(runner.run_public_command(&name, &arguments)),
        });
        let result = work.await;
        // The response may have nodes that were protected in the meantime.
        if let Some((viewer, command)) = viewer
            && let Err(refusal) = admin.check_command(&viewer, Right::SeeAll)
        {
            return CommandError::from_refusal(refusal).response(command);
        }
        match result {
            Ok((Some(text), _permit)) => {
                respond(StatusCode::OK, JSON, self.reserve_response(text).await)
            }
            Ok((None, _)) => error_page(
                StatusCode::INTERNAL_SERVER_ERROR,
                "Use GET for this command.",
            ),
            Err(_) => error_page(StatusCode::INTERNAL_SERVER_ERROR, "The command has failed."),
        }
    }
}

pub(super) fn arguments(query: Option<&str>) -> Arguments {
    let pairs = parse(query.unwrap_or_default().as_bytes());
    Arguments(pairs.into_owned().collect())
}

/// An HTML list of links to all commands.
fn list(url: &str) -> String {
    let commands = COMMANDS.iter().filter(|it| it.is_on_admin_port());
    let link = |name| format!("<a href=\"{url}/{name}\">{name}</a>\n<br/>\n");
    commands.map(Command::name).map(link).collect()
}
