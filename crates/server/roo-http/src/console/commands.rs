//! Runs the admin commands `events` and `undo`, which share their code with the console's pages, and
//! `credentials_change`, which needs a session. They have threads of their own, because a server may have no admin port.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use roo_credentials::change::CHANGE_COMMAND;
use roo_credentials::trust_store::Login;
use roo_proto::ids::Zxid;
use roo_server::access::{Location, Port, Principal};
use roo_server::shared::ConsoleCommand;
use roo_server::shared::local::Origin;
use roo_status::hexadecimal;
use tokio::runtime::{self, Handle};
use tokio::sync::mpsc;

use super::{Console, ConsoleError, json};
use crate::credentials::changes;

const MAX_WAITING_COMMANDS: usize = 8;
const MAX_WAITING_CHANGES: usize = 1024;
const MAX_WAITING_CHANGES_PER_CERTIFICATE: usize = 16;

/// The thread ends when this is dropped.
type Queue = mpsc::Sender<(Arc<Console>, ConsoleCommand)>;

/// Nobody may block the revocation of their own certificate. So changes of credentials have a queue of their
/// own, of which each certificate only gets a small part.
#[derive(Debug, Default)]
pub(super) struct CommandQueues {
    changes: OnceLock<io::Result<Queue>>,
    others: OnceLock<io::Result<Queue>>,
    /// The fingerprints of the callers in `changes`, once for each command.
    callers: Mutex<Vec<Weak<String>>>,
}

impl CommandQueues {
    /// Counts a command until its reply is sent or dropped. Returns false if the caller has too many.
    fn admit(&self, command: &mut ConsoleCommand) -> bool {
        let certificate = command.certificate.as_ref();
        let caller = Arc::new(
            certificate
                .map(|it| it.certificate.fingerprint.clone())
                .unwrap_or_default(),
        );
        let mut callers = self.callers.lock();
        callers.retain(|it| it.strong_count() > 0);
        let own = callers
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|it| *it == caller)
            .count();
        callers.push(Arc::downgrade(&caller));
        let reply = std::mem::replace(&mut command.reply, Box::new(drop));
        command.reply = Box::new(move |result| {
            drop(caller);
            reply(result);
        });
        own < MAX_WAITING_CHANGES_PER_CERTIFICATE
    }
}

fn start_thread(capacity: usize) -> io::Result<Queue> {
    let (queue, mut commands): (Queue, _) = mpsc::channel(capacity);
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let serve = async move {
        while let Some((console, command)) = commands.recv().await {
            // Reading logs blocks, and the runtime must keep the gateway's sessions alive meanwhile.
            let run = move || {
                let user = principal_of(command.caller);
                let result = Handle::current().block_on(console.execute(
                    &command.name,
                    &command.arguments,
                    &user,
                    command.certificate.as_deref(),
                ));
                (command.reply)(result.map_err(|error| error.to_string()));
            };
            // A panic has been reported already.
            let _ = tokio::task::spawn_blocking(run).await;
        }
    };
    roo_base::thread::spawn("commands", move || runtime.block_on(serve))?;
    Ok(queue)
}

/// A user whose request has reached the console through the client port.
fn principal_of(caller: Origin) -> Principal {
    Principal {
        port: Port::Admin,
        address: caller.address,
        location: Location::Remote,
        has_token: false,
        is_secure: caller.is_secure,
        ids: caller.ids.into(),
    }
}

impl Console {
    pub(super) fn queue_command(
        self: &Arc<Self>,
        mut command: ConsoleCommand,
    ) -> Result<(), String> {
        let (queues, is_change) = (&self.commands, command.name == CHANGE_COMMAND);
        let queue = match is_change {
            true => queues
                .changes
                .get_or_init(|| start_thread(MAX_WAITING_CHANGES)),
            false => queues
                .others
                .get_or_init(|| start_thread(MAX_WAITING_COMMANDS)),
        };
        let queue = queue
            .as_ref()
            .map_err(|error| format!("cannot start a thread: {error}"))?;
        let is_queued = (!is_change || queues.admit(&mut command))
            && queue.try_send((Arc::clone(self), command)).is_ok();
        is_queued
            .then_some(())
            .ok_or_else(|| "too many commands are waiting: try again".into())
    }

    async fn execute(
        &self,
        name: &str,
        arguments: &BTreeMap<String, String>,
        user: &Principal,
        certificate: Option<&Login>,
    ) -> Result<String, ConsoleError> {
        let invalid = |name| {
            ConsoleError::Invalid(format!("the argument {name} is missing or invalid").into())
        };
        if name == CHANGE_COMMAND {
            let change = arguments
                .get("change")
                .and_then(|it| serde_json::from_str(it).ok());
            let (change, trust) = change
                .zip(self.config.pki.trust.as_ref())
                .ok_or_else(|| invalid("change"))?;
            let changed = changes::run(
                (&self.shared, &self.gateway),
                trust,
                &change,
                (user, certificate),
            )
            .await;
            return Ok(json(
                &changed.map_err(|it| ConsoleError::Failed(it.to_string().into()))?,
            ));
        }
        if name == "events" {
            let filter = arguments
                .get("filter")
                .and_then(|it| serde_json::from_str(it).ok());
            return Ok(json(
                &self.events(filter.ok_or_else(|| invalid("filter"))?).await,
            ));
        }
        let path = arguments
            .get("path")
            .filter(|it| roo_proto::path::is_valid(it))
            .ok_or_else(|| invalid("path"))?;
        let zxid = arguments.get("zxid").map(|it| {
            hexadecimal::parse(it)
                .map(Zxid)
                .ok_or_else(|| invalid("zxid"))
        });
        Ok(json(
            &self
                .undo_deletion(
                    user,
                    path,
                    zxid.transpose()?,
                    arguments.contains_key("apply"),
                )
                .await?,
        ))
    }
}
