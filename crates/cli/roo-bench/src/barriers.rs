//! `barriers`: every client enters a number of double barriers, and then leaves them, as in section
//! 5.3 of the ZooKeeper paper. The recipe is that of its section 2.4.
//!
//! Each client is a thread with one request at a time. A barrier is the node `b<number>`; it has a
//! child for each client that is inside, and the child `ready` once all have arrived.

use std::sync::mpsc;

use anyhow::{Context as _, Result};

use super::Bench;
use super::clock::{now_ns, seconds};
use super::report::Report;
use super::setup::SetupSession;
use super::tally::{Tally, TallyOptions};
use super::wire::{Mode, NO_NODE, NODE_EXISTS, Template};
use super::workload::{Plan, Workload};

const BARRIERS_DEFAULT: u64 = 200;
const READY: &str = "ready";

impl Bench {
    /// Runs the `barriers` workload. In the report, each enter and each leave counts as one
    /// request.
    pub(super) fn measure_barriers(&self, plan: &Plan) -> Result<Report> {
        let count = self.args.requests.unwrap_or(BARRIERS_DEFAULT);
        let count = u32::try_from(count).context("too many barriers")?;
        let barriers = || (0..count).map(|i| format!("{}/b{i:08x}", plan.layout.root));
        self.create_barriers(barriers())?;
        let servers = self.targets.servers.iter().cycle();
        let clients = (0..self.args.connections).zip(servers).map(|(i, server)| {
            Ok(Client {
                session: SetupSession::connect(server)?,
                name: format!("p{i:08x}"),
                threshold: self.args.connections as usize,
            })
        });
        let mut clients = clients.collect::<Result<Vec<_>>>()?;
        let start = self.sample()?;
        let (sender, results) = mpsc::channel();
        std::thread::scope(|scope| {
            for client in &mut clients {
                let sender = sender.clone();
                // The receiver outlives the threads.
                let run = move || drop(sender.send(client.run(barriers).map(|it| (it, now_ns()))));
                std::thread::Builder::new().spawn_scoped(scope, run)?;
            }
            anyhow::Ok(())
        })?;
        let usage = self.usage(start, self.sample()?);
        let mut tally = Tally::new(TallyOptions::default(), 0)?;
        let mut total_seconds = 0.0;
        // If a client fails, the others time out later, so the first error is the cause.
        for result in results.try_iter() {
            let (client_tally, finished_ns) = result?;
            tally.add(client_tally)?;
            total_seconds += seconds(finished_ns - start.now_ns);
        }
        let mut report = Report::new(Workload::Barriers, &self.args, &tally, usage);
        let mean = total_seconds / f64::from(self.args.connections);
        report.extra.insert("seconds_per_client", mean);
        for client in clients {
            client.session.close()?;
        }
        Ok(report)
    }

    fn create_barriers(&self, barriers: impl Iterator<Item = String>) -> Result<()> {
        let mut setup = SetupSession::connect(&self.targets.servers[0])?;
        // Also delete `ready`: an earlier run below the same root may have left the barriers open.
        let requests = barriers.flat_map(|barrier| {
            let create = Template::create(&barrier, b"", Mode::Persistent);
            [create, Template::delete(&format!("{barrier}/{READY}"))].map(|it| it.frame(0, &[]))
        });
        setup.run(requests, &[NODE_EXISTS, NO_NODE])?;
        setup.close()
    }
}

struct Client {
    session: SetupSession,
    /// The name of this client's node in each barrier.
    name: String,
    /// The number of clients that a barrier waits for.
    threshold: usize,
}

impl Client {
    fn run<I: Iterator<Item = String>>(&mut self, barriers: impl Fn() -> I) -> Result<Tally> {
        let mut tally = Tally::new(TallyOptions::default(), 0)?;
        for step in [Self::enter, Self::leave] {
            for barrier in barriers() {
                let began_ns = now_ns();
                step(self, &barrier).with_context(|| format!("{} at {barrier}", self.name))?;
                tally.writes.saturating_record(now_ns() - began_ns);
            }
        }
        Ok(tally)
    }

    /// Waits until all clients have arrived. A client that sees them all creates `ready`.
    fn enter(&mut self, barrier: &str) -> Result<()> {
        let ready = format!("{barrier}/{READY}");
        self.session.watch(&ready)?;
        let own_path = format!("{barrier}/{}", self.name);
        self.send(&Template::create(&own_path, b"", Mode::Ephemeral), &[])?;
        if self.members(barrier)?.len() < self.threshold {
            return self.session.await_event();
        }
        let create_ready = Template::create(&ready, b"", Mode::Persistent);
        self.send(&create_ready, &[NODE_EXISTS])
    }

    /// Waits until all clients have left. The client with the lowest name leaves last, and the
    /// others watch only its node, so that a delete doesn't wake everybody.
    fn leave(&mut self, barrier: &str) -> Result<()> {
        let delete_own = Template::delete(&format!("{barrier}/{}", self.name));
        loop {
            let members = self.members(barrier)?;
            let (Some(lowest), Some(highest)) = (members.iter().min(), members.iter().max()) else {
                return Ok(());
            };
            let awaited = if *lowest != self.name {
                if members.contains(&self.name) {
                    self.send(&delete_own, &[])?;
                }
                lowest
            } else if *highest != self.name {
                highest
            } else {
                return self.send(&delete_own, &[]);
            };
            if self.session.watch(&format!("{barrier}/{awaited}"))? {
                self.session.await_event()?;
            }
        }
    }

    /// The clients inside a barrier.
    fn members(&mut self, barrier: &str) -> Result<Vec<String>> {
        let mut names = self.session.children(barrier)?;
        names.retain(|name| name != READY);
        Ok(names)
    }

    fn send(&mut self, request: &Template, accepted_errors: &[i32]) -> Result<()> {
        self.session.run([request.frame(0, &[])], accepted_errors)
    }
}
