//! Opens one session after another for the commands that outlast outages.

use std::mem::{Discriminant, discriminant};
use std::time::{Duration, Instant};

use roo_client::{Client, ErrorKind};

use super::ConnectArguments;
use crate::failure::{Exit, Failure, Result};
use crate::terminal;

/// The pause after the first failed attempt to open a session. It doubles after each further one
/// that a server has refused, up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The sessions of a command that waits for the servers, and goes on after a lost session.
#[derive(Debug)]
pub struct Sessions<'a> {
    arguments: &'a ConnectArguments,
    has_connected: bool,
}

/// The kind of a failure to connect; `None` if the command's own options or files are at fault.
type FailureKind = Option<Discriminant<ErrorKind>>;

impl<'a> Sessions<'a> {
    pub const fn new(arguments: &'a ConnectArguments) -> Self {
        Self {
            arguments,
            has_connected: false,
        }
    }

    /// Opens the next session, however long that takes. Prints why it waits, once for each reason.
    ///
    /// # Errors
    /// Only for the first session: if an option or the login is wrong, or if the user has set
    /// `--connect-timeout`. Later, even such errors may pass, as when a certificate is replaced.
    pub async fn open(&mut self) -> Result<Client> {
        self.open_within(None).await
    }

    /// Like [`Self::open`], but begins no further attempt after `limit`.
    pub async fn open_within(&mut self, limit: Option<Duration>) -> Result<Client> {
        let (began, mut pause) = (Instant::now(), PAUSE_MIN);
        let unreachable = Some(discriminant(&ErrorKind::Unreachable(String::new())));
        let mut reported = Vec::new();
        loop {
            let (failure, kind) = match self.attempt().await {
                Ok(client) => {
                    if !reported.is_empty() {
                        let servers = self.arguments.servers();
                        terminal::print_stderr(format_args!("roo: connected to {servers}"));
                    }
                    self.has_connected = true;
                    return Ok(client);
                }
                Err(failed) => failed,
            };
            let may_wait = self.has_connected
                || failure.exit == Exit::NoConnection && self.arguments.connect_timeout.is_none();
            if !may_wait || limit.is_some_and(|limit| began.elapsed() >= limit) {
                return Err(failure);
            }
            if !reported.contains(&kind) {
                reported.push(kind);
                terminal::print_stderr(format_args!("roo: waiting for the servers: {failure}"));
            }
            tokio::time::sleep(pause).await;
            pause = match kind == unreachable {
                true => PAUSE_MIN,
                false => (pause * 2).min(PAUSE_MAX),
            };
        }
    }

    async fn attempt(&self) -> Result<Client, (Failure, FailureKind)> {
        let (servers, options) = self
            .arguments
            .prepare()
            .map_err(|failure| (failure, None))?;
        Client::connect(&servers, options).await.map_err(|error| {
            let failure = self.arguments.connect_failure(&error, &servers);
            (failure, Some(discriminant(error.kind())))
        })
    }
}
