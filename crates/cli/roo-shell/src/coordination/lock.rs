//! `roo lock`: runs a program while holding a distributed lock, or lists the lock's contenders.

use roo_client::Client;
use roo_client::recipes::{ContenderOptions, Lock, LockGuard};

use super::contender::{self, ContenderArguments};
use super::program;
use super::supervisor::{self, Supervisor};
use crate::connect::ConnectArguments;
use crate::failure::{Exit, Failure, Result, exit_with};
use crate::signals::Signals;

pub(super) async fn run(
    arguments: ContenderArguments,
    global_options: &ConnectArguments,
) -> Result<()> {
    if arguments.program.command.is_empty() && !arguments.list {
        return Err(Failure::usage("lock: no program given; write it after --"));
    }
    let connect = arguments.connect.clone().merge(global_options);
    let work = async |client: &Client, signals: &mut Signals| {
        run_with_lock(client, &arguments, signals).await
    };
    super::in_session(&connect, work).await
}

async fn run_with_lock(
    client: &Client,
    arguments: &ContenderArguments,
    signals: &mut Signals,
) -> Result<()> {
    let path = &arguments.path;
    let options = ContenderOptions {
        identifier: arguments.id.clone().into(),
        ..ContenderOptions::default()
    };
    let lock = Lock::with_options(client, path, options);
    if arguments.list {
        return contender::list(client, path, arguments.json).await;
    }
    let guard = acquire(&lock, arguments, signals).await?;
    let node = &guard.path();
    let environment =
        supervisor::fencing_environment(arguments.fencing_env.as_ref(), guard.fencing_token());
    let supervisor = Supervisor { client, node };
    let (name, lost) = (("lock", path.as_str()), guard.lost());
    let status = supervisor.run_irrevocable(name, &arguments.program, &environment, signals, lost);
    let status = status.await?;
    supervisor::release(&format!("lock {path}"), client, guard.release()).await;
    exit_with(program::exit_code(status))
}

async fn acquire(
    lock: &Lock,
    arguments: &ContenderArguments,
    signals: &mut Signals,
) -> Result<LockGuard> {
    let label = format!("lock {}", arguments.path.escape_debug());
    if supervisor::is_zero_timeout(arguments.timeout) {
        let acquired = super::wait_interruptibly(&label, None, signals, lock.try_acquire()).await?;
        let text = format!("{label}: another client holds the lock");
        return acquired.ok_or_else(|| Failure::new(Exit::TimedOut, text));
    }

    super::wait_interruptibly(&label, arguments.timeout, signals, lock.acquire()).await
}
