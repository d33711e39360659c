//! `roo token`: creates, lists and revokes the tokens for `roo join`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use jiff::Timestamp;
use roo_client::{Acl, Client, ErrorKind, NodeKind, Version};
use roo_credentials::host_dir::{HostDir, OPERATOR_SUBJECT};
use roo_credentials::join::{REGISTRY_PATH, Registry, Token, hash};
use roo_credentials::random_text;
use roo_proto::acl::PERM_ALL;
use roo_proto::ensemble::host_and_port;
use roo_shell::connect::{self, ConnectArguments};
use roo_shell::failure::{Failure, Result};
use roo_shell::output::Output;
use roo_status::probe::parse_list;
use roo_units::{count, parse_duration};
use serde_json::json;

const NOT_OPERATOR: &str = "tokens need the operator's credentials: run this on a host of `roo init`, as root or as the server's user";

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
        /// Token ID: the number that the token starts with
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
    /// For the token of `roo init`, which completes an ensemble of three.
    pub(super) fn first(token_file: Option<&Path>) -> Self {
        Self {
            uses: 2,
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
            let mut tokens = read(client).await?.0.tokens;
            tokens.retain(|_, it| it.expires_at > Timestamp::now().as_millisecond());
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
            let missing =
                || Failure::failed(format!("there is no token {id}; see `roo token list`"));
            update(client, |it| it.tokens.remove(&id).ok_or_else(missing)).await?;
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

pub(super) async fn create(
    connect: &ConnectArguments,
    options: &CreateOptions,
    out: &mut Output,
) -> Result<()> {
    let now = Timestamp::now().as_millisecond();
    let expires_at = now.saturating_add(options.ttl.as_millis().try_into().unwrap_or(i64::MAX));
    let token = connect
        .with_client(async |client| {
            let ca = connect.options()?.tls().and_then(|tls| {
                fs::read_to_string(&tls.settings().trust_store.as_ref()?.path).ok()
            });
            let ca_hash = hash(&ca.ok_or_else(|| Failure::failed(NOT_OPERATOR))?);
            let ensemble = parse_list(&String::from_utf8_lossy(&client.config().await?.data))
                .unwrap_or_default();
            let addresses = ensemble.members.values().flat_map(|it| &it.addresses);
            let servers = addresses
                .filter_map(|it| Some(host_and_port(&it.host, it.election_port?)))
                .collect();
            let secret = random_text().context("cannot create a token")?;
            let id = update(client, |it| {
                Ok(it.add(&secret, options.uses.into(), now, expires_at))
            })
            .await?;
            Ok(Token {
                id,
                secret,
                ca_hash,
                servers,
            })
        })
        .await?;
    let (argument, shown) = match &options.token_file {
        Some(file) => {
            let path = std::path::absolute(file).context("--token-file")?;
            let (dir, name) = (
                path.parent().unwrap_or(&path),
                path.file_name().unwrap_or_default(),
            );
            HostDir(dir.into())
                .write(&name.to_string_lossy(), &format!("{token}\n"))
                .context("--token-file")?;
            (format!("--token-file {}", file.display()), None)
        }
        None => (token.to_string(), Some(token.to_string())),
    };
    let (hosts, expires) = (
        count(usize::from(options.uses), "more host"),
        time(expires_at),
    );
    out.result(
        format_args!(
            "Run this on {hosts} before {expires}, and keep it secret:\n  roo join {argument}"
        ),
        &json!({ "id": token.id, "token": shown, "expires": expires, "uses": options.uses }),
    )
}

fn explain(error: roo_client::Error) -> Failure {
    if *error.kind() == ErrorKind::NoAuth {
        Failure::failed(NOT_OPERATOR)
    } else {
        error.into()
    }
}

/// The registry, and its node's version if that exists.
async fn read(client: &Client) -> Result<(Registry, Option<i32>)> {
    client.sync(REGISTRY_PATH).await?;
    match client.get(REGISTRY_PATH).await {
        Ok(node) => Ok((
            serde_json::from_slice(&node.data).unwrap_or_default(),
            Some(node.stat.version),
        )),
        Err(error) if *error.kind() == ErrorKind::NoNode => Ok((Registry::default(), None)),
        Err(error) => Err(explain(error)),
    }
}

async fn update<T>(client: &Client, change: impl Fn(&mut Registry) -> Result<T>) -> Result<T> {
    loop {
        let (mut registry, version) = read(client).await?;
        let (result, data) = (change(&mut registry)?, json!(registry).to_string());
        let options = roo_client::CreateOptions::new(
            NodeKind::Persistent,
            vec![Acl::new(PERM_ALL, "x509", OPERATOR_SUBJECT)],
        );
        let written = match version {
            Some(version) => client
                .set(REGISTRY_PATH, data, Version::Exactly(version))
                .await
                .map(drop),
            None => client.create(REGISTRY_PATH, data, options).await.map(drop),
        };
        match written {
            Err(error) if matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NodeExists) => {
            }
            written => return written.map(|()| result).map_err(explain),
        }
    }
}
