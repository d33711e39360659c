//! `roo token`: creates, lists and revokes the tokens for `roo join`.
//!
//! A token is a secret that lets a limited number of hosts join the ensemble until it expires. The
//! ensemble keeps the hashes of its tokens in its tree.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use jiff::Timestamp;
use roo_client::Client;
use roo_command::connect::{self, ConnectArguments};
use roo_command::failure::Result;
use roo_command::output::Output;
use roo_credentials::change::Change;
use roo_credentials::host_dir::{CONFIG, HostDir};
use roo_credentials::join::{Token, Tokens};
use roo_credentials::trust_store::REPORT_COMMAND;
use roo_credentials::{hash, random_text};
use roo_proto::ensemble::{host_and_port, is_wildcard};
use roo_proto::ids::ServerId;
use roo_status::probe::parse_list;
use roo_units::{count, parse_duration};
use serde_json::json;

use crate::registry;

/// Arguments of `roo token`.
#[derive(Args, Debug)]
pub struct TokenArguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a token. It gives full control of the ensemble.
    Create {
        #[command(flatten)]
        options: CreateOptions,
        #[command(flatten)]
        connect: ConnectArguments,
    },
    /// List the tokens that haven't expired.
    List(ConnectArguments),
    /// Revoke a token. Hosts that have joined with it stay.
    Revoke {
        /// Token ID: the number after "roo." in the token
        id: u32,
        #[command(flatten)]
        connect: ConnectArguments,
    },
}

#[derive(Args, Debug)]
pub(super) struct CreateOptions {
    /// How many hosts may join with it
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    uses: u8,
    /// How long it is valid
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    ttl: Duration,
    /// Write the token to this file instead of printing it
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl CreateOptions {
    /// The options for the token that `roo init` creates.
    pub(super) fn first(uses: u8, token_file: Option<&Path>) -> Self {
        Self {
            uses,
            ttl: Duration::from_secs(3600),
            token_file: token_file.map(Into::into),
        }
    }
}

/// Runs a subcommand.
pub fn run(
    arguments: TokenArguments,
    global_options: &ConnectArguments,
    out: &mut Output,
) -> Result<()> {
    match arguments.command {
        Command::Create { options, connect } => {
            connect::block_on(create(&connect.merge(global_options), &options, out))
        }
        Command::List(connect) => connect.merge(global_options).run(async |client| {
            let Tokens { tokens, .. } =
                registry::ask(client, REPORT_COMMAND, &[("tokens", "true")]).await?;
            let rows = tokens.iter().map(|(id, it)| {
                (
                    id,
                    time(it.expires_at),
                    it.uses.saturating_sub(it.granted.len()),
                )
            });
            let objects = Vec::from_iter(rows.clone().map(
                |(id, expires, left)| json!({ "id": id, "expires": expires, "uses_left": left }),
            ));
            out.table(
                ["id", "expires", "uses left"],
                rows.map(|(id, expires, left)| [id.to_string(), expires, left.to_string()]),
                &objects,
            )
        }),
        Command::Revoke { id, connect } => connect.merge(global_options).run(async |client| {
            registry::change(client, &Change::RevokeToken { id }).await?;
            out.result(format_args!("token {id}: revoked"), &json!({ "id": id }))
        }),
    }
}

/// Formats ms since 1970, to the second.
fn time(ms: i64) -> String {
    Timestamp::from_second(ms / 1000)
        .unwrap_or(Timestamp::MAX)
        .to_string()
}

/// Records a new token. Also returns whether members are waiting to be adopted.
async fn issue(client: &Client, uses: u8, expires_at: i64) -> Result<(Token, bool)> {
    let registry = registry::read(client).await?;
    let ensemble =
        parse_list(&String::from_utf8_lossy(&client.config().await?.data)).unwrap_or_default();
    let (keys, servers): (_, Vec<_>) = registry
        .trusted_hosts()
        .filter_map(|(key, host)| {
            let address = ensemble
                .members
                .get(&ServerId(host.id))?
                .addresses
                .first()?;
            let name = if is_wildcard(&address.host) {
                host.name()
            } else {
                &address.host
            };
            Some((
                key.clone(),
                host_and_port(name, address.election_port.unwrap_or(host.join_port)),
            ))
        })
        .unzip();
    let secret = random_text().context("cannot create a token")?;
    let add = Change::AddToken {
        secret_hash: hash(&secret),
        uses,
        expires_at,
    };
    let id = registry::change(client, &add).await?.token;
    Ok((
        Token {
            id,
            secret,
            keys,
            servers,
        },
        registry.keyless_members().next().is_some(),
    ))
}

pub(super) async fn create(
    connect: &ConnectArguments,
    options: &CreateOptions,
    out: &mut Output,
) -> Result<()> {
    let now = Timestamp::now().as_millisecond();
    let expires_at = now.saturating_add(options.ttl.as_millis().try_into().unwrap_or(i64::MAX));
    let (token, is_adopting) = connect
        .with_client(async |client| issue(client, options.uses, expires_at).await)
        .await?;
    let (argument, shown) = match &options.token_file {
        Some(file) => {
            let path = std::path::absolute(file).context("--token-file")?;
            crate::cert::private_file::replace(&path, format!("{token}\n").as_bytes(), None)?;
            (format!("--token-file {}", file.display()), None)
        }
        None => (token.to_string(), Some(token.to_string())),
    };
    let adopt = if is_adopting {
        let file = std::fs::read_link(HostDir::from_environment().path(CONFIG));
        format!(
            " --adopt {}",
            file.unwrap_or_else(|_| CONFIG.into()).display()
        )
    } else {
        String::new()
    };
    let (hosts, expires) = (
        count(usize::from(options.uses), "more host"),
        time(expires_at),
    );
    out.result(
        format_args!(
            "Run this on {hosts} before {expires}, and keep it secret:\n  roo join {argument}{adopt}"
        ),
        &json!({ "id": token.id, "token": shown, "expires": expires, "uses": options.uses }),
    )
}
