//! `e2e leader-changes`: real clients write without a pause while the leader is transferred and
//! killed. Each library has one client at each server, which can't move to another. Only the clients
//! of a killed server may notice anything.

mod clients;

use std::net::SocketAddr;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;
use roo_testkit::random::fresh_seed;
use roo_testkit::servers::{hosts, output_of, roo_binary};

use crate::scenario::{Ensemble, Scenario};
use clients::{Clients, LIBRARIES};

/// Arguments of `e2e leader-changes`.
#[derive(Args, Debug)]
pub(crate) struct LeaderChangesArgs {
    /// How often to transfer the leader
    #[arg(long, default_value_t = 200)]
    transfers: usize,
    /// How often to kill the leader
    #[arg(long, default_value_t = 50)]
    kills: usize,
    /// Test only these clients
    #[arg(long, value_delimiter = ',', value_parser = LIBRARIES, default_values = LIBRARIES)]
    only: Vec<String>,
    /// Seed for the order of the changes and the targets of the transfers
    #[arg(long)]
    seed: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Transfer,
    Kill,
}

/// The command `roo leader transfer` for the ensemble of `servers`, with the id of the next leader.
pub(crate) fn transfer_command(servers: &[SocketAddr], to: u16) -> Command {
    let mut command = Command::new(roo_binary());
    command.args(["leader", "transfer", &to.to_string()]);
    command.args(["--server", &hosts(servers)]);
    command
}

/// Runs the test.
pub(crate) fn run(args: &LeaderChangesArgs) -> Result<()> {
    let seed = args.seed.unwrap_or_else(fresh_seed);
    let outcome = Scenario::new()
        .seed(seed)
        .run("leader-changes", |it| change_leaders(it, args));
    outcome.with_context(|| format!("--seed {seed}"))
}

fn change_leaders(ensemble: &mut Ensemble, args: &LeaderChangesArgs) -> Result<()> {
    let mut changes = vec![Change::Transfer; args.transfers];
    changes.extend(vec![Change::Kill; args.kills]);
    ensemble.random.shuffle(&mut changes);
    let mut clients = Clients::start(&args.only, &ensemble.cluster.addresses(), &ensemble.dir)?;
    clients.await_writes()?;
    let began = Instant::now();
    for (number, change) in (1..).zip(changes) {
        let outcome = apply(change, ensemble, &mut clients);
        outcome.with_context(|| format!("change {number} ({change:?})"))?;
    }
    println!(
        "{} transfers and {} kills in {:.0?}: no disconnection, error or lost latch at a surviving \
        server, and all counters are exact",
        args.transfers,
        args.kills,
        began.elapsed()
    );
    clients.print_totals();
    Ok(())
}

fn apply(change: Change, ensemble: &mut Ensemble, clients: &mut Clients) -> Result<()> {
    let (cluster, random) = (&mut ensemble.cluster, &mut ensemble.random);
    let leader = cluster.await_leader()?;
    match change {
        Change::Transfer => {
            let members = &cluster.members;
            let next = (leader + 1 + random.below(members.len() - 1)) % members.len();
            let id = members[next].id;
            output_of(&mut transfer_command(&cluster.addresses(), id))?;
            ensure!(cluster.await_leader()? == next, "server {id} doesn't lead");
        }
        Change::Kill => {
            clients.excuse(leader)?;
            cluster[leader].kill()?;
            cluster.await_leader()?;
            clients.await_writes_except_at(leader)?;
            cluster[leader].restart()?;
        }
    }
    cluster.await_ready()?;
    clients.await_writes()
}
