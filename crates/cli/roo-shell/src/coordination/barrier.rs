//! `roo barrier`: waits at a double barrier until enough processes have arrived, optionally runs a
//! program, and waits until all have left.

use std::time::Duration;

use clap::Args;
use roo_client::Client;
use roo_client::recipes::{DoubleBarrier, Lost};
use roo_command::connect::ConnectArguments;
use roo_command::failure::{Result, exit_with};
use roo_units::parse_duration;

use super::job::{Job, ProgramArguments, Stop};
use crate::signals::Signals;

#[derive(Args, Debug)]
pub struct BarrierArguments {
    /// Node of the barrier
    path: String,
    /// Number of processes to wait for
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    size: u32,
    /// How long to wait for the others
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    pub(super) program: ProgramArguments,
    #[command(flatten)]
    connect: ConnectArguments,
}

pub(super) async fn run(
    arguments: BarrierArguments,
    global_options: &ConnectArguments,
) -> Result<()> {
    let connect = arguments.connect.clone().merge(global_options);
    let work = async |client: &Client, signals: &mut Signals| {
        run_in_barrier(client, &arguments, signals).await
    };
    super::in_session(&connect, work).await
}

async fn run_in_barrier(
    client: &Client,
    arguments: &BarrierArguments,
    signals: &mut Signals,
) -> Result<()> {
    let path = &arguments.path;
    let label = format!("barrier {}", path.escape_debug());
    let job = Job::in_session(&label, &arguments.program, client)?;
    let size = usize::try_from(arguments.size).unwrap_or(usize::MAX);
    let barrier = DoubleBarrier::new(client, path, size);
    // This makes the client ping often enough for the lease to be long when the job begins.
    drop(client.session_lease());

    let entered =
        super::wait_interruptibly(&label, arguments.timeout, signals, barrier.enter()).await?;
    if arguments.program.command.is_empty() {
        return super::wait_interruptibly(&label, None, signals, entered.leave()).await;
    }
    // The others count this process as finished when its session ends.
    let lease = client.session_lease();
    super::wait_interruptibly(&label, None, signals, lease.confirmed()).await?;
    let lost = async {
        lease.expired().await;
        Stop::Lost(match client.state().is_final() {
            true => Lost::Session,
            false => Lost::InDoubt,
        })
    };
    let code = job.run(Some(&lease), lost, signals).await?;
    drop(lease);
    super::wait_interruptibly(&label, None, signals, entered.leave()).await?;
    exit_with(code)
}
