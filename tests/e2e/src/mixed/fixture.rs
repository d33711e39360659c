//! A running ensemble, and how a scenario drives it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use roo_testkit::cluster::{Cluster, Role};
use roo_testkit::session::Session;
use roo_testkit::wait::Wait;
use roo_testkit::writers::{OUTAGE_WAIT, SessionMode, Writers};

use super::identities::USER;
use super::{Parameters, logs, trees};
use crate::digests;
use crate::network::Network;
use crate::scenario::{ReportDetail, step};

/// Lines of every zoo.cfg. Learners get the log unless it's larger than a snapshot.
const LINES: &[&str] = &[
    "tickTime=500",
    "maxSessionTimeout=60000",
    "extendedTypesEnabled=true",
    "snapshotSizeFactor=1",
    "znode.container.checkIntervalMs=1000",
];

/// How long the ensemble may take to become complete. It's generous, since the machine may be busy.
pub(super) const SETTLE_WAIT: Wait = Wait::at_most(Duration::from_secs(90));

/// The ensemble of a scenario. Servers are identified by their index.
pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    pub(super) dir: PathBuf,
}

impl Fixture {
    /// Starts an ensemble, runs a scenario, and checks the servers' data and logs.
    pub(super) fn run(
        parameters: &Parameters<'_>,
        scenario: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let dir = parameters.dir.join("servers");
        let builder = Cluster::builder(&dir).members(&parameters.servers);
        let builder = builder.settings(LINES).settings(parameters.lines);
        let (mut cluster, _network) = match parameters.arguments.network.profile() {
            None => (builder.prepare()?, None),
            Some(profile) => {
                let size = parameters.servers.len().try_into()?;
                let network = Network::create(size, parameters.dir)?;
                let delay = profile.apply(&network)?;
                (network.prepare(builder)?, Some((network, delay)))
            }
        };
        cluster.launch(&[])?;
        cluster.await_ready()?;
        let mut fixture = Self { cluster, dir };
        let played = scenario(&mut fixture).and_then(|()| {
            fixture.settle()?;
            fixture.check_digests()?;
            trees::await_equal(&fixture.cluster)
        });
        let logs = logs::check_logs(&fixture.cluster, parameters.faults);
        let nodes = match (played, &logs) {
            (Ok(nodes), _) => nodes,
            (Err(error), Ok(_)) => return Err(error),
            (Err(error), Err(output)) => return Err(error.context(format!("{output:#}"))),
        };
        let lost = logs?;
        println!("ok all servers have the same {nodes} nodes, sessions and digests");
        println!("ok no server has logged an error, but {lost} lost connections");
        Ok(())
    }

    /// Checks that the servers agree on the digests of new transactions. They may have disagreed for a
    /// moment when a server got a snapshot during writes, but a real difference would last.
    fn check_digests(&self) -> Result<()> {
        let before = logs::wrong_digests(&self.cluster);
        let since = self.record_digest(self.open(0)?, "/digests")?;
        digests::agree(&self.cluster.addresses(), since)?;
        let after = logs::wrong_digests(&self.cluster);
        ensure!(before == after, "more wrong digests: {before:?}, {after:?}");
        Ok(())
    }

    /// Creates a node and changes it until all servers have recorded another digest. Returns the zxid
    /// of the first change.
    pub(super) fn record_digest(&self, mut session: Session, path: &str) -> Result<i64> {
        /// Java: `DataTree.DIGEST_LOG_INTERVAL`.
        const INTERVAL: i64 = 128;
        session.create(path, b"")?;
        let first = session.set(path, b"")?;
        while session.set(path, b"")? / INTERVAL == first / INTERVAL {}
        let end = format!("{path}/end");
        session.create(&end, b"")?;
        session.close()?;
        self.await_node(&end, true)?;
        Ok(first)
    }

    /// Runs one step and prints how long it took.
    pub(super) fn step<R: ReportDetail>(
        &mut self,
        what: &str,
        act: impl FnOnce(&mut Self) -> Result<R>,
    ) -> Result<()> {
        step(what, || act(self))
    }

    /// Runs `act` while sessions write, and checks their writes afterwards.
    pub(super) fn under_load(
        &mut self,
        act: impl FnOnce(&mut Self, &Writers) -> Result<()>,
    ) -> Result<()> {
        let (servers, modes) = (self.cluster.addresses(), [SessionMode::LongLived; 3]);
        let writes = Writers::run(&servers, &modes, |load| act(self, load))?;
        self.settle()?;
        println!("ok {}", writes.verify(&servers, Some(OUTAGE_WAIT))?);
        Ok(())
    }

    /// A server's kind and number, for messages.
    pub(super) fn name(&self, server: usize) -> String {
        let member = &self.cluster[server];
        let vendor = match member.kind().release() {
            Some(_) => "Apache",
            None => "RooKeeper",
        };
        format!("{vendor} {}", member.id)
    }

    /// The indices of all servers.
    pub(super) fn servers(&self) -> std::ops::Range<usize> {
        0..self.cluster.size()
    }

    fn voters(&self) -> Vec<usize> {
        let votes = |server: &usize| self.cluster[*server].role == Role::Participant;
        self.servers().filter(votes).collect()
    }

    /// One voter of each kind.
    pub(super) fn candidates(&self) -> Vec<usize> {
        self.one_of_each_kind(self.voters())
    }

    /// One follower of each kind, and one observer of each kind.
    pub(super) fn learners(&self, leader: usize) -> Vec<usize> {
        let (voters, observers): (Vec<usize>, Vec<usize>) = self
            .servers()
            .filter(|server| *server != leader)
            .partition(|server| self.cluster[*server].role == Role::Participant);
        let mut learners = self.one_of_each_kind(voters);
        learners.extend(self.one_of_each_kind(observers));
        learners
    }

    fn one_of_each_kind(&self, servers: Vec<usize>) -> Vec<usize> {
        let mut found: Vec<usize> = Vec::new();
        for server in servers {
            let kind = self.cluster[server].kind();
            let is_new = |one: &usize| self.cluster[*one].kind() != kind;
            if found.iter().all(is_new) {
                found.push(server);
            }
        }
        found
    }

    /// Waits until all running servers serve one leader. Returns its index.
    pub(super) fn settle(&mut self) -> Result<usize> {
        self.cluster.settle(SETTLE_WAIT)
    }

    /// Makes a voter the leader. The others then lack a transaction that only it has, which decides
    /// the election whatever their numbers are.
    pub(super) fn lead(&mut self, wanted: usize) -> Result<()> {
        if self.settle()? == wanted {
            return Ok(());
        }
        let mut ahead = self.voters();
        ahead.retain(|server| *server != wanted);
        let behind = ahead.split_off(ahead.len() / 2);
        for server in &behind {
            self.cluster[*server].kill()?;
        }
        // A refused write is a transaction, too. Without it, there would be none if sessions are local.
        let mut session = self.open(wanted)?;
        session.try_create("/", b"")?;
        session.close()?;
        for server in &ahead {
            self.cluster[*server].kill()?;
        }
        for server in behind {
            self.cluster[server].restart()?;
        }
        let leader = self.settle()?;
        ensure!(
            leader == wanted,
            "{} leads, though {} has newer data",
            self.name(leader),
            self.name(wanted)
        );
        for server in ahead {
            self.cluster[server].restart()?;
        }
        self.settle()?;
        Ok(())
    }

    /// Runs a step for each server under a leader of each kind. `act` gets the indices of the leader
    /// and the server.
    pub(super) fn under_each_leader(
        &mut self,
        what: &str,
        act: impl Fn(&Self, usize, usize) -> Result<()>,
    ) -> Result<()> {
        for leader in self.candidates() {
            self.lead(leader)?;
            for server in self.servers() {
                let names = format!("{}, {} leads", self.name(server), self.name(leader));
                step(&format!("{what} {names}"), || act(self, leader, server))?;
            }
        }
        Ok(())
    }

    /// Opens a session on a server as soon as it serves.
    pub(super) fn open(&self, server: usize) -> Result<Session> {
        let session = Session::open_soon(self.cluster[server].address());
        session.with_context(|| format!("{} serves nobody", self.name(server)))
    }

    /// Waits until a node exists, or doesn't exist any more, on every server.
    pub(super) fn await_node(&self, path: &str, wanted: bool) -> Result<()> {
        for server in self.servers() {
            let mut session = self.open(server)?;
            session.auth("digest", USER)?;
            session.sync()?;
            let what = format!("{path} exists on {}: {wanted}", self.name(server));
            SETTLE_WAIT.until(&what, || Ok(session.exists(path)? == wanted))?;
            session.close()?;
        }
        Ok(())
    }
}
