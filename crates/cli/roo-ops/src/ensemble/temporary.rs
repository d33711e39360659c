//! `--temporary`: runs throwaway servers for tests, and injects faults when the test asks for them.
//!
//! This process only supervises the servers. Each is an ordinary `roo server` in a child process,
//! and contains no code for fault injection.
//!
//! - `servers`: the processes, their ports and their directory.
//! - `proxy`: relays the clients' connections, and can break them.
//! - `control`: the commands on stdin.

mod control;
mod proxy;
mod servers;

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result};
use roo_command::connect;
use roo_command::failure::Failure;
use rustix::process::{Pid, getppid};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

pub use super::options::ServerOptions;
use super::options::port_of;
use control::{Controller, ShutdownReason};
use proxy::Proxy;
use servers::Servers;

/// The line on a supervised server's stdin that cuts it off from the others. Any other line ends that.
pub const PARTITION: &str = "partition";

/// Timeout for the start, and for each command.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How often to check whether the parent process has ended.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `count` temporary servers until a command, a signal or the end of the parent process stops
/// them.
///
/// # Errors
/// If they cannot start.
pub fn run(count: u16, options: &ServerOptions) -> Result<(), Failure> {
    let parent = getppid();
    options.check(Some(count))?;
    options.check_spelling()?;
    connect::block_on(async { Ok(supervise(count, options, parent).await?) })
}

async fn supervise(count: u16, options: &ServerOptions, parent: Option<Pid>) -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut stopped = pin!(async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
            () = wait_for_parent_exit(parent) => {}
        }
    });
    let mut servers = Servers::prepare(count, options)?;
    let reason = tokio::select! {
        reason = serve(&mut servers, options) => reason,
        () = &mut stopped => Ok(ShutdownReason::Implicit),
    };
    let removed = servers.remove().await;
    if reason? == ShutdownReason::Implicit {
        return removed;
    }
    tokio::select! {
        printed = control::respond(removed.map(|()| json!({}))) => printed,
        () = stopped => Ok(()),
    }
}

/// Waits until the parent process has exited, by polling the parent's id. Linux's
/// `PR_SET_PDEATHSIG` isn't portable, and also fires when only the thread that has started this
/// process ends.
async fn wait_for_parent_exit(parent: Option<Pid>) {
    while getppid() == parent {
        sleep(PARENT_POLL_INTERVAL).await;
    }
}

/// Starts the servers, prints a line of JSON with their addresses once they are ready, and then
/// executes the commands on stdin.
async fn serve(servers: &mut Servers, options: &ServerOptions) -> Result<ShutdownReason> {
    let proxy = Proxy::default();
    let (mut addresses, mut list) = (Vec::new(), Vec::<Value>::new());
    for id in servers.ids() {
        let port = port_of(id, options.client_port.unwrap_or(0))?;
        let address = proxy.listen(port, servers.address(id)?).await;
        let address = address.with_context(|| {
            format!("cannot listen on 127.0.0.1:{port}; omit --client-port to get a free port")
        })?;
        addresses.push(address.to_string());
        list.push(json!({
            "id": id,
            "address": address,
            "port": address.port(),
            "admin_url": servers.admin_url(id),
        }));
    }
    for id in servers.ids() {
        servers.start(id)?;
    }
    let started = timeout(TIMEOUT, servers.await_stable()).await;
    started.with_context(|| format!("the servers did not start within {TIMEOUT:?}"))??;
    control::print(json!({
        "connect": addresses.join(","),
        "dir": servers.dir().display().to_string(),
        "pid": std::process::id(),
        "servers": list,
    }))
    .await?;
    match (Controller { servers, proxy }).run().await? {
        Some(reason) => Ok(reason),
        None => pending().await,
    }
}
