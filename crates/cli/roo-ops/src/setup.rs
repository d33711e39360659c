//! `roo init` and `roo join`, except for running the server.
//!
//! Both prepare the host's directory, whose last file is `zoo.cfg`. Once the server runs, [`finish`]
//! does what the file `pending.json` still lists. Each step can be interrupted and repeated.
//!
//! - `files`: the directory's content
//! - `request`: asks a member for the ensemble's credentials
//! - [`tokens`]: `roo token`

mod files;
mod request;
pub mod tokens;

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use roo_credentials::host_dir::{CA, HostDir};
use roo_credentials::join::{Grant, JoinRequest, Token, hash};
use roo_credentials::peer_secret::Secret;
use roo_credentials::random_text;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use roo_shell::connect::{self, ConnectArguments};
use roo_shell::failure::Failure;
use roo_shell::output::Output;
use roo_shell::terminal;
use roo_status::status::Role;
use roo_tls::pki::{Authority, Validity};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cert::now;
use crate::ensemble::members;
use crate::servers::FourLetterClient;

const PENDING_FILE: &str = "pending.json";
const CA_DAYS: u32 = 30 * 365;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The options that `roo init` and `roo join` share. They only matter the first time.
#[derive(Args, Debug)]
pub struct HostArguments {
    /// Name or address by which others reach this host; repeat it for more names in the certificate
    /// [default: the host name]
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    /// Directory for configuration, credentials and data [default: $ROO_DIR,
    /// /var/lib/rookeeper/ensemble, or ~/.rookeeper]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Start the server with the systemd unit, and not in the foreground
    #[arg(long)]
    pub service: bool,
    /// Port for clients, with TLS
    #[arg(long, value_name = "PORT", default_value = "2281")]
    client_port: std::num::NonZeroU16,
    /// Port for the other servers
    #[arg(long, value_name = "PORT", default_value = "2888")]
    peer_port: std::num::NonZeroU16,
    /// Port for hosts that join
    #[arg(long, value_name = "PORT", default_value = "3888")]
    join_port: std::num::NonZeroU16,
    /// Also serve old clients on this port, without TLS or a login; hosts that join inherit it
    #[arg(long, value_name = "PORT")]
    plain_port: Option<u16>,
    /// Add a line to this host's zoo.cfg
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    define: Vec<String>,
}

/// Arguments of `roo init`.
#[derive(Args, Debug)]
pub struct InitArguments {
    /// Write the token to this file instead of printing it
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    #[command(flatten)]
    pub host: HostArguments,
}

/// Arguments of `roo join`.
#[derive(Args, Debug)]
pub struct JoinArguments {
    /// Join token from `roo init` or `roo token create`. Other users of this machine can see
    /// arguments [default: $ROO_JOIN_TOKEN]
    pub token: Option<String>,
    /// Read the token from this file
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// Replace the server with this ID; the new server gets a different ID
    #[arg(long, value_name = "N")]
    replace: Option<i64>,
    #[command(flatten)]
    pub host: HostArguments,
}

/// What remains to be done.
#[derive(Default, Deserialize, Serialize)]
struct Pending {
    /// See [`JoinRequest::nonce`].
    nonce: String,
    /// This server as `ID=SPEC`; `None` for the first one, which creates a token instead.
    add: Option<String>,
    remove: Option<i64>,
}

impl Pending {
    fn read(dir: &HostDir) -> Option<Self> {
        serde_json::from_str(&dir.read(PENDING_FILE).ok()?).ok()
    }

    async fn complete(
        &self,
        connect: &ConnectArguments,
        token_file: Option<&Path>,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let Some(add) = &self.add else {
            return tokens::create(connect, &tokens::CreateOptions::first(token_file), out).await;
        };
        let (servers, _) = members::change(self.remove, Some(add), connect).await?;
        let (id, count) = (
            add.split('=').next().unwrap_or_default(),
            servers.lines().count(),
        );
        let advice = if count < 3 {
            " It needs three to survive a failure."
        } else {
            ""
        };
        out.result(
            format_args!("Joined as server {id}. The ensemble has {count} servers.{advice}"),
            &json!({ "id": id, "servers": Vec::from_iter(servers.lines()) }),
        )
    }

    fn write(&self, dir: &HostDir) -> Result<()> {
        Ok(dir.write(PENDING_FILE, &serde_json::to_string(self)?)?)
    }
}

impl HostArguments {
    /// The host's directory, as an absolute path.
    #[must_use]
    pub fn dir(&self) -> HostDir {
        let dir = self
            .dir
            .clone()
            .unwrap_or_else(|| HostDir::from_environment().0);
        HostDir(std::path::absolute(&dir).unwrap_or(dir))
    }

    /// Creates and locks the directory, which must be empty or from an interrupted attempt.
    fn claim_dir(&self) -> Result<(File, Pending)> {
        let dir = self.dir();
        let name = dir.0.display();
        let lock = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir.0)
            .and_then(|()| File::open(&dir.0));
        let lock = lock.with_context(|| format!("cannot create {name}; choose another --dir"))?;
        ensure!(
            lock.try_lock().is_ok() && !dir.is_complete(),
            "another command is setting up {name}"
        );
        if let Some(Pending { nonce, .. }) = Pending::read(&dir) {
            return Ok((
                lock,
                Pending {
                    nonce,
                    ..Pending::default()
                },
            ));
        }
        let mut names = fs::read_dir(&dir.0)?.flatten().map(|it| it.file_name());
        ensure!(
            names.all(|it| it == "lost+found" || it.as_encoded_bytes().starts_with(b".")),
            Failure::usage(format!("{name} isn't empty; choose another --dir"))
        );
        let pending = Pending {
            nonce: random_text()?,
            ..Pending::default()
        };
        pending.write(&dir)?;
        Ok((lock, pending))
    }
}

/// Prepares the first host of a new ensemble, unless that is done.
pub fn init(host: &HostArguments) -> Result<()> {
    if host.dir().is_complete() {
        return host.warn_of_ignored_options();
    }
    host.check()?;
    let (_lock, pending) = host.claim_dir()?;
    pending.write(&host.dir())?;
    let authority = Authority::create(
        &format!("RooKeeper {}", random_text()?),
        Validity::days(now(), CA_DAYS),
    )?;
    host.write_files(&Grant {
        id: 1,
        ca: authority.certificate().to_owned(),
        ca_key: authority.key(),
        secret: Secret::generate()?,
        members: [].into(),
        plain_port: None,
    })
}

impl JoinArguments {
    fn token(&self) -> Result<Token> {
        let text = match &self.token_file {
            Some(file) => Some(
                fs::read_to_string(file)
                    .with_context(|| format!("cannot read {}", file.display()))?,
            ),
            None => self
                .token
                .clone()
                .or_else(|| std::env::var("ROO_JOIN_TOKEN").ok()),
        };
        let text = text.ok_or("a token is needed: `roo init` or `roo token create` prints one");
        Ok(text.and_then(|it| it.parse()).map_err(Failure::usage)?)
    }
}

/// Prepares a further host, unless that is done.
pub fn join(arguments: &JoinArguments) -> Result<()> {
    let (host, dir, token) = (&arguments.host, arguments.host.dir(), arguments.token());
    if dir.is_complete() {
        let own = hash(&dir.read(CA)?);
        ensure!(
            token.ok().is_none_or(|it| it.ca_hash == own),
            Failure::usage(format!(
                "{} belongs to another ensemble; delete it if you don't need its data, or choose another --dir",
                dir.0.display()
            ))
        );
        return host.warn_of_ignored_options();
    }
    let (token, _ports) = (token?, host.check()?);
    let (is_new, is_first_attempt) = (!dir.0.exists(), Pending::read(&dir).is_none());
    let (_lock, mut pending) = host.claim_dir()?;
    let request = JoinRequest {
        token: token.id,
        secret: token.secret.clone(),
        nonce: pending.nonce.clone(),
        host: host.name(),
        peer_port: host.peer_port.get(),
        replace: arguments.replace,
    };
    let mut may_be_counted = !is_first_attempt;
    let grant = connect::block_on(request::send(&token, &request, &dir, &mut may_be_counted));
    if grant.is_err() && !may_be_counted {
        fs::remove_file(dir.path(PENDING_FILE))?;
        if is_new {
            fs::remove_dir(&dir.0)?;
        }
    }
    let grant = grant?;
    (pending.add, pending.remove) = (
        Some(format!("{}={}", grant.id, host.spec())),
        arguments.replace,
    );
    pending.write(&dir)?;
    host.write_files(&grant)
}

/// Waits until the host's server has caught up. Then gives it its vote or, on the first host, prints
/// a token. Keeps trying, because a server that may already vote must not stop.
pub fn finish(dir: &HostDir, token_file: Option<&Path>, out: &mut Output) -> Result<(), Failure> {
    let pending = Pending::read(dir);
    let connect = ConnectArguments::for_operator(dir);
    let words = FourLetterClient::new(&connect)?;
    let mut attempt = async || {
        let ensemble = await_service(&words, &connect.servers()).await;
        let (has, name) = (
            |id| ensemble.members.contains_key(&ServerId(id)),
            dir.0.display(),
        );
        let is_member = dir
            .read("data/myid")
            .ok()
            .and_then(|it| it.trim().parse().ok())
            .is_none_or(has);
        let start_over = format!(
            "this server has no vote; to join, stop it, delete {name}, and use a new token"
        );
        let pending = match &pending {
            None if is_member => return Ok(Ok(())),
            None => return Ok(Err(format!("since its removal, {start_over}"))),
            Some(Pending {
                remove: Some(old), ..
            }) if !is_member && !has(*old) => {
                return Ok(Err(format!(
                    "server {old} was already removed, so {start_over}"
                )));
            }
            Some(pending) => pending,
        };
        pending.complete(&connect, token_file, out).await?;
        Ok::<_, Failure>(
            fs::remove_file(dir.path(PENDING_FILE))
                .map_err(|error| format!("cannot record that the setup is complete: {error}")),
        )
    };
    connect::block_on(async {
        let mut reported = String::new();
        loop {
            match attempt().await {
                Ok(outcome) => return outcome.map_err(Failure::failed),
                Err(failure) if reported == failure.text => {}
                Err(failure) => {
                    terminal::print_stderr(format_args!("roo: still trying: {failure}"));
                    reported = failure.text;
                }
            }
            tokio::time::sleep(5 * POLL_INTERVAL).await;
        }
    })
}

/// Waits until a server has caught up with a leader, and returns its ensemble.
async fn await_service(words: &FourLetterClient, address: &str) -> Ensemble {
    loop {
        if let Ok(probed) = words.probe(address).await
            && !matches!(probed.status.role, Role::Looking | Role::ReadOnly)
            && let Some(ensemble) = probed.ensemble
        {
            return ensemble;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
