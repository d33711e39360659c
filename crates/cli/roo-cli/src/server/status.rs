//! `roo server --status` and `--alive`: ask the server that runs with a configuration for its mode,
//! in the words of `zkServer.sh status`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use roo_config::ServerConfig;
use roo_ops::servers::FourLetterClient;
use roo_shell::connect::{self, SecurityArguments};
use roo_shell::failure::Failure;
use roo_shell::output::Output;
use roo_shell::terminal;
use roo_status::probe::parse_srvr;
use serde_json::json;

/// As in Apache's `FourLetterWordMain`. Health checks restart a server that doesn't answer in time,
/// so this is longer than the timeout of interactive commands.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Prints the mode of the server; fails if it doesn't answer, or if it must serve and doesn't.
pub(super) fn run(config: &ServerConfig, must_serve: bool, json: bool) -> Result<(), Failure> {
    let secure = config.client_tls.secure_address;
    let (address, is_secure) = match (config.client_address, secure) {
        (Some(address), _) => (address, false),
        (None, Some(address)) => (address, true),
        (None, None) => {
            let problem = "the configuration has no client port";
            return Err(Failure::failed(problem));
        }
    };
    connect::block_on(async move {
        let address = reachable(address);
        let words = match &config.client_tls.certificates {
            Some(tls) if is_secure => {
                FourLetterClient::encrypted(SecurityArguments::local_tls(tls.settings())?)
            }
            _ => FourLetterClient::plain(),
        };
        let words = words.with_timeout(TIMEOUT);
        if !json {
            terminal::print(format_args!(
                "Client port found: {}. Client address: {}. Client SSL: {is_secure}.",
                address.port(),
                address.ip()
            ))?;
        }
        let print = |text: &str, mode: Option<&str>| {
            let object = json!({ "address": address, "tls": is_secure, "mode": mode });
            Output::new(json).result(text, &object)
        };
        let answer = words.ask(&address.to_string(), "srvr").await;
        let answer = answer.map_err(|error| with_variables(&error.message));
        let answer = answer.map_err(|why| Failure::failed(format!("{address}: {why}")))?;
        let Some(mode) = answer.lines().find(|line| line.starts_with("Mode: ")) else {
            if !must_serve && parse_srvr(&answer).is_ok() {
                return print(answer.trim(), None);
            }
            return Err(Failure::failed(format!("{address}: {}", answer.trim())));
        };
        print(mode, mode.strip_prefix("Mode: "))
    })
}

/// Adapts the advice in an error to this command, which has no options for TLS.
fn with_variables(why: &str) -> String {
    let other = "its log says why. To use a different certificate, set ROO_CERT";
    why.replace("with roo: --ca FILE", "set ROO_CA")
        .replace("with roo: --cert FILE", "set ROO_CERT")
        .replace("its log says why", other)
}

/// The address under which this machine reaches a server that listens on `address`.
fn reachable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), address.port())
    } else {
        address
    }
}
