//! Keeps this server listening for other servers: retries while a port can't be bound. Only Apache
//! ZooKeeper servers need the election port, so a failure to bind that one is just a warning.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use roo_proto::settings::BindAttempts;
use tokio::time::sleep;

use super::accept::handle_connection;
use super::dial::dial_members;
use super::own_id;
use crate::error::StartError;
use crate::events::PeerEvent;
use crate::parameters::{Joiners, Parameters};
use crate::transport::Shared;
use crate::transport::listen::{BIND_RETRY_PAUSE, Port, listen};

/// How many attempts to make between two log lines.
const ATTEMPTS_PER_LOG_LINE: u32 = 30;
/// The default number of attempts for a port that is in use.
const PORT_ATTEMPTS: u32 = 10;

/// Starts listening. If binding fails with a temporary error, retries in the background. Until it
/// succeeds, this server doesn't dial the others, because a leader that can't be dialled is
/// useless. A server that hasn't been added to the ensemble has no address to bind; it only dials.
pub(super) async fn start_listening(shared: &Arc<Shared>) -> Result<(), StartError> {
    let Parameters { id, joiners, .. } = shared.parameters;
    if joiners == Joiners::Refused && !shared.is_member(id) {
        return Err(StartError::NotAMember(id.0));
    }
    match listen(shared, Port::Peer, handle_connection).await {
        Ok(()) => on_listening(shared),
        Err(error) if should_give_up(shared, &error, 1) => return Err(error),
        Err(error) => retry_in_background(shared, error),
    }
    if shared.parameters.allows_apache {
        let bound = if shared.is_listening.load(Ordering::SeqCst) {
            listen(shared, Port::Election, handle_connection).await
        } else {
            // The peer port isn't bound yet, perhaps because of DNS, so bind this port in the
            // background too.
            shared.addresses_changed.notify_one();
            Ok(())
        };
        let task = maintain_election_port(Arc::clone(shared), bound);
        shared.tasks.spawn(task);
    }
    Ok(())
}

fn on_listening(shared: &Arc<Shared>) {
    if !shared.is_listening.swap(true, Ordering::SeqCst) {
        own_id::watch(shared);
    }
}

/// Moves the listeners to this server's addresses in the active ensemble, after it has changed.
pub(super) fn rebind(shared: &Arc<Shared>) {
    shared.addresses_changed.notify_one();
    if !shared.is_listening.load(Ordering::SeqCst) {
        return;
    }
    let shared = Arc::clone(shared);
    shared.tasks.clone().spawn(async move {
        if let Err(error) = listen(&shared, Port::Peer, handle_connection).await {
            retry_in_background(&shared, error);
        }
    });
}

/// Retries binding the peer port every second, with the addresses in the active ensemble.
fn retry_in_background(shared: &Arc<Shared>, first_error: StartError) {
    let shared = Arc::clone(shared);
    shared.tasks.clone().spawn(async move {
        let (mut error, mut attempt) = (first_error, 1);
        let began = Instant::now();
        loop {
            if attempt == 1 {
                tracing::warn!("{error}; trying again each second");
            } else if attempt % ATTEMPTS_PER_LOG_LINE == 0 {
                let elapsed_secs = began.elapsed().as_secs();
                tracing::warn!("{error}; still trying after {elapsed_secs} s");
            }
            tokio::select! {
                () = shared.stop.cancelled() => return,
                () = sleep(BIND_RETRY_PAUSE) => attempt += 1,
            }
            match listen(&shared, Port::Peer, handle_connection).await {
                Ok(()) => break,
                Err(new_error) => error = new_error,
            }
            if should_give_up(&shared, &error, attempt) {
                // If the server was already listening, it continues at its old address.
                if shared.is_listening.load(Ordering::SeqCst) {
                    tracing::error!("{error}");
                } else {
                    shared.events.deliver(PeerEvent::ListenFailed { error });
                }
                return;
            }
        }
        tracing::info!("listening for other servers");
        on_listening(&shared);
        dial_members(&shared, &shared.ensemble());
    });
}

/// Retries every second while the election port can't be bound, and moves to a new one when the
/// ensemble changes.
async fn maintain_election_port(shared: Arc<Shared>, mut bound: Result<(), StartError>) {
    let mut is_reported = false;
    loop {
        match &bound {
            Err(error) if !is_reported => {
                tracing::warn!(
                    "{error}; until then, Apache ZooKeeper servers can't vote with this one"
                );
                is_reported = true;
            }
            Ok(()) if is_reported => {
                tracing::info!("listening on the election port");
                is_reported = false;
            }
            _ => {}
        }
        tokio::select! {
            () = shared.stop.cancelled() => return,
            () = shared.addresses_changed.notified() => {}
            () = sleep(BIND_RETRY_PAUSE), if bound.is_err() => {}
        }
        bound = listen(&shared, Port::Election, handle_connection).await;
    }
}

// Compat: C-122 in differences.md: (by default, waits without a limit for its name to resolve)
/// Whether to stop retrying. A name may appear in DNS, or start to resolve to this host, at any
/// time. But if the port is in use, it belongs either to the old process of this server, which will
/// end soon, or to another program, which will not.
fn should_give_up(shared: &Shared, error: &StartError, attempt: u32) -> bool {
    let StartError::Bind { source, .. } = error else {
        return true;
    };
    let max_attempts = match shared.parameters.bind_attempts {
        BindAttempts::Exactly(max_attempts) => max_attempts,
        BindAttempts::Unlimited => return false,
        BindAttempts::Auto if source.kind() == io::ErrorKind::AddrInUse => PORT_ATTEMPTS,
        BindAttempts::Auto if source.kind() == io::ErrorKind::PermissionDenied => 1,
        BindAttempts::Auto => return false,
    };
    attempt >= max_attempts
}
