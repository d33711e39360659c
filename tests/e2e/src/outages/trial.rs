//! One scenario with one kind of server: starts an ensemble, runs the script, watches, and repairs.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use roo_testkit::servers::{Kind, pause, roo_binary, status_of};
use roo_testkit::session::Session;
use roo_testkit::wait::{WAIT_TIMEOUT, wait_until};
use roo_testkit::wire::{self, op};

use super::cluster::IsolatedCluster;
use super::load::{Failure, Load, Role};
use super::scenarios::Scenario;
use super::slowdown::disk_environment;
use super::verdict::{Impact, Outcome, Usage};
use crate::network::delay::{self, Delay};

/// The number of sessions that must stay alive.
const APPLICATIONS: usize = 12;

/// The time between two writes of an application.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// The writes at each server that let a JVM compile its code: usually, and for a precise scenario.
const WARM_UP_WRITES: usize = 300;
const PRECISE_WARM_UP_WRITES: usize = 5_000;

/// How long the clients run before the measurement.
const LEAD_TIME: Duration = Duration::from_secs(2);

/// How long the measurement goes on after the script and after a long pause, so that clients have
/// time to reconnect, and servers to overreact.
const AFTERMATH: Duration = Duration::from_secs(4);
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// A pause of this length counts as endless. It's twice `initLimit`.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(40);

/// Keeps a busy machine from causing elections in the sample.
const PATIENT_HEARTBEATS: &str = "peer.heartbeatTimeoutMs=5000";

/// The requests that [`pipeline`] has in progress.
const WINDOW: usize = 100;

/// What a scenario's script works with.
pub(super) struct Trial {
    pub(super) scenario: Scenario,
    pub(super) cluster: IsolatedCluster,
    /// The servers that fail or are cut off. The others are the survivors.
    pub(super) victims: Vec<u8>,
    pub(super) outcome: Outcome,
    /// The figures of Apache ZooKeeper's latest run of this scenario.
    pub(super) apaches_usage: Option<Usage>,
    /// The connections that the script's own clients have lost.
    pub(super) dropped: usize,
    pub(super) load: Load,
    /// The time and the epoch at which the measurement began.
    start: Option<(Instant, i64)>,
    delay: Option<Delay>,
}

impl Trial {
    /// Runs a scenario. `preload` has the libraries that control the disks.
    pub(super) fn run(
        scenario: &Scenario,
        kind: Kind,
        dir: &Path,
        preload: &str,
        apaches_usage: Option<Usage>,
    ) -> Result<Outcome> {
        let (size, spares) = (scenario.servers, scenario.spares);
        let mut lines = scenario.settings.to_vec();
        lines.extend(scenario.is_sample.then_some(PATIENT_HEARTBEATS));
        let mut cluster = IsolatedCluster::prepare(kind, size, spares, dir, &lines)?;
        if scenario.has_observer {
            cluster.make_observer(size)?;
        }
        cluster.has_fast_jvm = scenario.is_precise;
        for id in cluster.ids() {
            let variables = disk_environment(cluster.member(id), preload);
            cluster.environment.insert(id, variables);
        }
        cluster.start_all()?;
        let mut trial = Self {
            scenario: *scenario,
            cluster,
            victims: Vec::new(),
            outcome: Outcome::default(),
            apaches_usage,
            dropped: 0,
            load: Load::new(scenario.session_ms),
            start: None,
            delay: None,
        };
        (scenario.script)(&mut trial)?;
        trial.end()?;
        Ok(trial.outcome)
    }

    /// Warms the servers up, starts the clients, and begins to measure. Returns the leader.
    pub(super) fn begin(&mut self) -> Result<u8> {
        let mut running = self.cluster.ids();
        running.retain(|id| self.cluster.member(*id).is_running());
        self.begin_at(&running)
    }

    /// Like [`Trial::begin`], with clients at only these servers.
    pub(super) fn begin_at(&mut self, servers: &[u8]) -> Result<u8> {
        servers.iter().try_for_each(|id| self.warm_up(*id))?;
        for (number, server) in servers.iter().cycle().take(APPLICATIONS).enumerate() {
            let role = if number < APPLICATIONS / 2 {
                Role::Writer(WRITE_INTERVAL)
            } else {
                Role::Idle
            };
            self.load.add(&self.cluster, *server, role)?;
        }
        for &server in servers {
            self.load.add(&self.cluster, server, Role::Probe)?;
        }
        pause(LEAD_TIME);
        let has_written = || Ok(!self.load.observations().acknowledgements.is_empty());
        wait_until("clients write", has_written)?;
        let leader = match self.scenario.servers {
            1 => 1,
            _ => self.cluster.await_leader()?,
        };
        let mut seen = self.load.observations();
        seen.failures.clear();
        seen.latencies.clear();
        self.start = Some((Instant::now(), seen.epoch));
        Ok(leader)
    }

    /// Like [`Trial::begin`], for a scenario in which the leader fails. Also returns the followers.
    pub(super) fn begin_leader_failure(&mut self) -> Result<(u8, Vec<u8>)> {
        let leader = self.begin()?;
        self.victims = vec![leader];
        Ok((leader, self.cluster.others(leader)))
    }

    fn warm_up(&self, id: u8) -> Result<()> {
        let count = if self.scenario.is_precise {
            PRECISE_WARM_UP_WRITES
        } else {
            WARM_UP_WRITES
        };
        let mut session = self.session(id)?;
        session.ensure_node("/warm-up")?;
        pipeline(
            &mut session,
            op::SET_DATA,
            &vec![wire::set("/warm-up", b""); count],
        )?;
        session.close()
    }

    /// How long to wait for something that must happen within `limit`. The sample only requires
    /// that it happens.
    pub(super) const fn timeout(&self, limit: Duration) -> Duration {
        if self.scenario.is_sample {
            WAIT_TIMEOUT
        } else {
            limit
        }
    }

    pub(super) fn is_ours(&self) -> bool {
        self.cluster.member(1).is_ours()
    }

    pub(super) fn address(&self, id: u8) -> SocketAddr {
        self.cluster.member(id).address()
    }

    /// Opens a session for the script itself.
    pub(super) fn session(&self, id: u8) -> Result<Session> {
        Session::open_soon(self.address(id))
    }

    /// Delays the packets between the servers, in each direction.
    pub(super) fn delay_packets(&mut self, ms: u64) -> Result<()> {
        match &self.delay {
            Some(delay) => delay.change(ms),
            None => self.delay = Some(delay::start(&self.cluster.network, ms)?),
        }
        Ok(())
    }

    /// The most memory that a server has used, in MB.
    pub(super) fn peak_memory(&self, id: u8) -> Result<u64> {
        let status = status_of(self.cluster.member(id).running()?.pid())?;
        Ok(status.peak_resident_bytes / 1_000_000)
    }

    /// Notes the p99 of the probes' writes so far.
    pub(super) fn note_latency(&mut self) {
        let mut latencies = self.load.observations().latencies.clone();
        latencies.sort_unstable();
        if let Some(p99) = latencies.get(latencies.len() * 99 / 100) {
            self.note(format!("p99 {} ms", p99.as_millis()));
        }
    }

    /// Runs `roo status` for these servers. Returns whether it has succeeded, and its output.
    pub(super) fn status(&self, ids: &[u8], options: &[&str]) -> Result<(bool, String)> {
        let addresses: Vec<_> = ids.iter().map(|id| self.address(*id)).collect();
        let mut status = Command::new(roo_binary());
        status.args([
            "status",
            "--server",
            &roo_testkit::servers::hosts(&addresses),
        ]);
        let output = status.args(options).output().context("cannot start roo")?;
        Ok((output.status.success(), String::from_utf8(output.stdout)?))
    }

    /// Adds a remark to the row.
    pub(super) fn note(&mut self, text: impl Into<String>) {
        self.outcome.notes.push(text.into());
    }

    /// Records a problem unless the condition holds. Only RooKeeper's problems fail the scenario.
    pub(super) fn require(&mut self, holds: bool, problem: impl Into<String>) {
        self.outcome
            .problems
            .extend((!holds).then(|| problem.into()));
    }

    /// Lets the faults last. Returns the longest pause, and whether it has ended.
    fn watch(&self, began: Instant) -> (Duration, bool) {
        pause(AFTERMATH.max(self.scenario.length.saturating_sub(began.elapsed())));
        loop {
            let now = Instant::now();
            let (longest, end) = self.load.observations().longest_pause(began, now);
            let is_over = now - end >= AFTERMATH || (end < now && longest < LONG_PAUSE);
            if is_over || longest >= self.timeout(MAX_PAUSE) {
                return (longest, end < now);
            }
            pause(Duration::from_millis(200));
        }
    }

    /// Ends the measurement, if there is one: watches the clients, repairs the faults, and stops
    /// the clients. A script only calls this to go on with checks that would disturb them.
    pub(super) fn end(&mut self) -> Result<()> {
        let Some((began, epoch)) = self.start.take() else {
            return Ok(());
        };
        let (longest, has_resumed) = self.watch(began);
        let all_run = self.cluster.servers.check().is_ok();
        self.require(all_run, "a server exits");
        self.cluster.heal()?;
        let seen = self.load.finish()?;
        let all = self.cluster.ids();
        let at_survivors = seen
            .failures
            .iter()
            .filter(|(id, _)| !self.victims.contains(id));
        self.outcome.clients = Some(Impact {
            pause_ms: longest.as_millis().try_into()?,
            dropped: self.dropped + seen.count(Failure::Disconnection, &all),
            expired: seen.expired,
            elections: seen.epoch - epoch,
            errors: seen.count(Failure::Error, &all),
            at_survivors: self.dropped + at_survivors.count(),
        });
        self.outcome.lost_writes += seen.lost_writes;
        self.outcome.is_unavailable |= !has_resumed || seen.is_unavailable;
        Ok(())
    }
}

/// Sends requests without waiting for each reply, and returns their error codes.
pub(super) fn pipeline(session: &mut Session, op: i32, bodies: &[Vec<u8>]) -> Result<Vec<i32>> {
    let mut codes = Vec::new();
    for window in bodies.chunks(WINDOW) {
        for (xid, body) in (1..).zip(window) {
            session.send(xid, op, body)?;
        }
        for xid in (1..).take(window.len()) {
            codes.push(session.receive(xid)?.error);
        }
    }
    Ok(codes)
}
