//! Storms: thousands of sessions read a list again after each change, beside a bystander.

use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use roo_testkit::servers::{hosts, pause, value_of};
use roo_testkit::wait::Wait;

use super::figures::Figures;
use super::goals::{CHANGES, READ_P99, SESSIONS_LOST, UP_TO_DATE, WRITE_P99};
use super::load::{self, Outcome};
use super::many_sessions::{LOCAL_ADDRESSES, possible};
use super::servers::{Kind, Server};
use super::{Run, streams};

/// A storm lasts at least this long, so that it has enough changes.
const MIN_SECONDS: f64 = 10.0;

/// 5,000 watchers on one server.
pub(super) fn single(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    measure(run, "storm", (1, 5_000), kind, figures)
}

/// 39,000 watchers on three servers.
pub(super) fn ensemble(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    measure(run, "ensemble-storm", (3, 13_000), kind, figures)
}

/// The same, while a follower is killed and restarted.
pub(super) fn restart(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    measure(run, RESTART_ROW, (3, 13_000), kind, figures)
}

const RESTART_ROW: &str = "ensemble-storm-restart";

/// Runs as many generators as servers, with `each` watchers.
fn measure(
    run: &Run<'_>,
    row: &'static str,
    (size, each): (usize, u32),
    kind: Kind,
    figures: &mut Figures,
) -> Result<()> {
    // Two of three servers must be able to take all watchers.
    let each = possible(run, row, each * 3 / 2, figures) * 2 / 3;
    let mut server = Server::start(run.args, kind, size, &[])?;
    streams::warm_up(run, &server)?;
    // The member and the bystander use the first server: a follower that isn't restarted.
    let mut order: Vec<usize> = (0..size).collect();
    if size > 1 {
        order.swap(size - 1, server.cluster.await_mode("leader")?);
    }
    let addresses = order.iter().map(|index| server.cluster[*index].address());
    let addresses = hosts(&addresses.collect::<Vec<_>>());
    let seconds = run.args.seconds().max(MIN_SECONDS);
    let options = format!("-c {each} -t {seconds} --root /storm --from {LOCAL_ADDRESSES}");
    let outcomes = thread::scope(|scope| {
        let mut generators = Vec::new();
        for started in 1..=size {
            let workload = if started < size {
                "storm-watchers"
            } else {
                "storm"
            };
            let options = format!("{workload} {options}");
            let command = load::without_usage(run.args, &addresses, &options);
            generators.push(scope.spawn(move || load::outcome_of(command, &options)));
            if started < size || row == RESTART_ROW {
                await_sessions(&server, started as u64 * u64::from(each), started < size)?;
            }
        }
        if row == RESTART_ROW {
            pause(Duration::from_secs_f64(seconds / 3.0));
            server.cluster[order[1]].kill()?;
            server.restart(order[1])?;
        }
        let joined = generators.into_iter().rev().map(|it| it.join());
        let outcomes = joined.map(|it| it.map_err(|_| anyhow!("a generator's thread died"))?);
        outcomes.collect::<Result<Vec<Outcome>>>()
    })?;
    record(&outcomes, row, kind, figures)
}

/// Waits until the servers have this many watches or, during a storm, connections.
fn await_sessions(server: &Server, wanted: u64, is_calm: bool) -> Result<()> {
    let name = if is_calm {
        "zk_watch_count"
    } else {
        "zk_num_alive_connections"
    };
    Wait::DEFAULT
        .every_ms(100)
        .poll("the watchers are ready", || {
            let mut sum = 0;
            for member in &server.cluster.members {
                sum += value_of(&member.running()?.word("mntr")?, name)?.parse::<u64>()?;
            }
            Ok((sum >= wanted).then_some(()).ok_or(sum))
        })
}

/// The first outcome is that of the generator with the member and the bystander.
fn record(all: &[Outcome], row: &'static str, kind: Kind, figures: &mut Figures) -> Result<()> {
    let (mut lost, mut up_to_date) = (0.0, 0.0_f64);
    for outcome in all {
        let expired = outcome.field("/extra/sessions_lost")?;
        let stale = outcome.field("/extra/not_up_to_date")?;
        ensure!(
            stale <= expired,
            "{stale} watchers never saw the last change"
        );
        lost += expired;
        up_to_date = up_to_date.max(outcome.field("/instants/up_to_date")?);
    }
    let field = |pointer| all[0].field(pointer);
    let changes = 100.0 * field("/extra/changes")? / field("/extra/changes_due")?;
    let up_to_date = up_to_date - field("/instants/last_change")?;
    figures.add(row, kind, WRITE_P99, field("/writes/p99_us")? / 1e3);
    figures.add(row, kind, READ_P99, field("/reads/p99_us")? / 1e3);
    figures.add(row, kind, CHANGES, changes);
    figures.add(row, kind, UP_TO_DATE, up_to_date);
    figures.add(row, kind, SESSIONS_LOST, lost);
    Ok(())
}
