//! Runs admin commands, and answers as Apache's AdminServer does.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use form_urlencoded::parse;
use hyper::header::{ALLOW, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use roo_gateway::spawn_blocking_with_permit;
use roo_server::admin::command::{COMMANDS, Command};
use roo_server::admin::json;
use roo_server::admin::response::Failure;
use roo_server::client::admin_call::Arguments;

use super::authorization::has_admin_token;
use super::caller::Caller;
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
        let has_token = |it: &Backend| has_admin_token(&it.admin, request.headers());
        if self.config.is_strict && name != "ruok" && !self.backend().is_some_and(has_token) {
            let text =
                "With security.strict, send Authorization: Bearer and the content of roo.token.";
            return (
                [(WWW_AUTHENTICATE, "Bearer")],
                error_page(StatusCode::UNAUTHORIZED, text),
            )
                .into_response();
        }
        let is_post = method == Method::POST;
        let uri = request.uri().clone();
        let Some(backend) = self.backend() else {
            let failure = match Command::on_admin_port(&name) {
                Some(_) => Failure::NotServing,
                None => Failure::Unknown(name.clone()),
            };
            return respond(StatusCode::OK, JSON, json::render(&name, &Err(failure)));
        };
        // The permit is held until memory is reserved for the response. Acquiring it can't fail,
        // because the semaphore is never closed.
        let permit = Arc::clone(&self.command_permits).acquire_owned().await;
        // As in Apache ZooKeeper, whose users probe this with `curl --fail`.
        if Command::on_admin_port(&name).is_some_and(|it| it.name() == "monitor")
            && !backend.admin.is_serving()
        {
            return error_page(
                StatusCode::INTERNAL_SERVER_ERROR,
                roo_server::admin::NOT_SERVING,
            );
        }
        let admin = Arc::clone(&backend.admin);
        let work =
            spawn_blocking_with_permit(permit, move || match Command::on_admin_port(&name) {
                // `None` means that the request is rejected for using POST.
                Some(command) if is_post && (!command.needs_leader || admin.is_serving()) => None,
                _ => Some(admin.run_public_command(&name, &arguments(uri.query()))),
            });
        match work.await {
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
