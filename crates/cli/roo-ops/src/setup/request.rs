//! Sends the HTTPS request with which `roo join` exchanges a join token for a server id and the
//! ensemble's credentials. The token lists the members to ask, and allows a limited number of uses,
//! which the members count. [`roo_credentials::join`] describes the protocol.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use hyper::http::request::Request;
use roo_client::Options;
use roo_command::failure::{Exit, Failure, Result};
use roo_command::terminal;
use roo_credentials::join::{Grant, JoinRequest, Token};
use roo_status::probe::ProbeErrorKind;
use roo_tls::{ClientTls, Pinning, TlsSettings};
use serde_json::json;

use super::POLL_INTERVAL;
use crate::http::HttpClient;

/// How long to try while no member can decide, and how long one request may take.
const TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Asks the token's servers in turn. Sets `may_be_counted` if a request's outcome is unknown.
pub(super) async fn send(
    token: &Token,
    request: &JoinRequest,
    may_be_counted: &mut bool,
) -> Result<Grant> {
    let settings = TlsSettings {
        pinning: Some(Pinning::Keys(token.keys.clone())),
        checks_server_names: false,
        ..TlsSettings::default()
    };
    let tls = ClientTls::load(settings).context("cannot use TLS")?.0;
    let client = HttpClient::new(Options::default().with_tls(tls), REQUEST_TIMEOUT);
    let (began, mut reported) = (Instant::now(), Vec::new());
    loop {
        let mut failures = Vec::new();
        for server in &token.servers {
            match post(&client, server, request).await {
                Ok((200, body)) => {
                    *may_be_counted = true;
                    return Ok(serde_json::from_str(&body)
                        .with_context(|| format!("cannot parse the response of {server}"))?);
                }
                Ok((403, why)) => return Err(Failure::failed(format!("{server} refuses: {why}"))),
                Ok((_, why)) => failures.push(unavailable(server, &why)),
                Err(failure) => failures.push(failure),
            }
            *may_be_counted |= failures
                .last()
                .is_some_and(|it| it.exit == Exit::NoConnection);
        }
        let text = Vec::from_iter(failures.iter().map(ToString::to_string)).join("; ");
        if failures.iter().all(|it| it.exit != Exit::NoConnection) {
            return Err(Failure::failed(text));
        }
        if began.elapsed() > TIMEOUT {
            return Err(Failure::new(Exit::NoConnection, text));
        }
        if began.elapsed() > 5 * POLL_INTERVAL && !reported.contains(&text) {
            terminal::print_stderr(format_args!("roo: still trying: {text}"));
            reported.push(text);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn unavailable(server: &str, why: &str) -> Failure {
    Failure::new(Exit::NoConnection, format!("{server}: {why}"))
}

/// Returns the status and the body.
async fn post(client: &HttpClient, server: &str, request: &JoinRequest) -> Result<(u16, String)> {
    client
        .send(server, Request::post("/join"), &json!(request).to_string())
        .await
        .map_err(|error| match error.kind {
            ProbeErrorKind::Unreachable => unavailable(server, &error.message),
            _ => Failure::failed(format!(
                "{server} doesn't belong to the ensemble that has issued the token: {error}"
            )),
        })
}
