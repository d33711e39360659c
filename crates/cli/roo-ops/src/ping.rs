//! `roo ping`: checks that servers are alive or ready. It's meant for health probes in container
//! images, which have no other tools.

use std::time::Duration;

use clap::Args;
use roo_command::connect::{self, ConnectArguments};
use roo_command::failure::{Exit, Failure};
use roo_command::output::Output;
use roo_status::probe::{ProbeError, ProbeErrorKind, parse_srvr};
use roo_status::status::{Role, ServerStatus};
use roo_units::parse_duration;
use serde_json::json;

use crate::servers::FourLetterClient;

/// Arguments of `roo ping`.
#[derive(Args, Debug)]
#[command(
    after_help = "A server is alive if it answers, and ready if it also has a leader, so \
that it serves all requests.

Exit codes: 0 alive or ready, 1 not ready, 2 invalid arguments, 3 no answer.

Examples:
  roo ping                           is the server at 127.0.0.1:2181 alive?
  roo ping --ready -s zk1:2181       is zk1 ready to serve?"
)]
pub struct PingArguments {
    /// Also require that the server serves all requests
    #[arg(long)]
    ready: bool,
    /// Report the server as alive if the TLS handshake fails, since a restart wouldn't fix that
    #[arg(long, hide = true, conflicts_with = "ready")]
    accept_refusal: bool,
    /// How long to wait for the answer
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    connect: ConnectArguments,
}

/// Pings each given server, and then fails for the first one that isn't alive, or with `--ready`,
/// ready.
pub fn run(
    arguments: PingArguments,
    global_options: &ConnectArguments,
    out: &mut Output,
) -> Result<(), Failure> {
    let (requires_ready, timeout) = (arguments.ready, arguments.timeout);
    let connect = arguments.connect.merge(global_options);
    connect::block_on(async move {
        let four_letter = FourLetterClient::new(&connect)?.with_timeout(timeout);
        let mut result = Ok(());
        for address in connect.addresses()? {
            let answer = if requires_ready {
                four_letter.probe(&address).await.map(|it| it.status)
            } else {
                // Unlike `ruok`, `srvr` is always allowed.
                let srvr = four_letter.ask(&address, "srvr").await;
                srvr.and_then(|reply| parse_srvr(&reply))
            };
            match answer {
                Err(error)
                    if arguments.accept_refusal && error.kind == ProbeErrorKind::Rejected => {}
                answer => result = result.and(report(&address, answer, requires_ready, out)),
            }
        }
        result
    })
}

fn report(
    address: &str,
    answer: Result<ServerStatus, ProbeError>,
    requires_ready: bool,
    out: &mut Output,
) -> Result<(), Failure> {
    let status =
        answer.map_err(|why| Failure::new(Exit::NoConnection, format!("{address}: {why}")))?;
    let not_ready_reason = match status.role {
        Role::ReadOnly => Some("it serves only reads"),
        Role::Looking => Some("it has no leader, or is stopping"),
        _ => (status.ensemble.as_ref()).and_then(|it| it.not_ready_reason.as_deref()),
    };
    let state = match (not_ready_reason, requires_ready) {
        (None, true) => "ready",
        (_, false) => "alive",
        (Some(why), true) => return Err(Failure::failed(format!("{address}: not ready: {why}"))),
    };
    let is_serving = not_ready_reason.is_none();
    let role = status.role.to_string();
    let object = json!({ "address": address, "ready": is_serving, "role": role });
    out.result(format_args!("{address}: {state} ({role})"), &object)
}
