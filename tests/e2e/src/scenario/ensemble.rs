//! The servers of a running scenario, and the load on them.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use roo_testkit::cluster::Cluster;
use roo_testkit::random::Random;
use roo_testkit::session::Session;
use roo_testkit::wait::Wait;
use roo_testkit::writers::{OUTAGE_WAIT, SessionMode, Writers};

use super::faults::Disk;
use super::steps::{ReportDetail, step};
use super::trees::USER;
use super::{AllowedErrors, Ledger};
use crate::network::Network;
use crate::network::delay::Delay;
use crate::network::profile::Profile;

/// How long the ensemble may take to become complete. It's generous, since the machine may be busy.
pub(crate) const SETTLE_WAIT: Wait = Wait::at_most(Duration::from_secs(90));

/// A client that writes in one session after the other, and a session that must survive.
pub(crate) const USUAL_LOAD: &[SessionMode] = &[SessionMode::ShortLived, SessionMode::Idle];

/// What a script works with. Servers are identified by their index.
pub(crate) struct Ensemble {
    pub(crate) cluster: Cluster,
    pub(super) delay: Option<Delay>,
    pub(crate) network: Option<Network>,
    /// For the script's own files.
    pub(crate) dir: PathBuf,
    pub(crate) random: Random,
    pub(crate) ledger: Ledger,
    /// The servers that needn't serve. The load and the checks of the data leave them out.
    pub(crate) excused: Vec<usize>,
    pub(super) errors: AllowedErrors,
    /// Whether no fault may end a process any more.
    pub(crate) keeps_processes: bool,
    pub(super) disks: Vec<Disk>,
}

impl Ensemble {
    /// The indices of all servers.
    pub(crate) const fn servers(&self) -> Range<usize> {
        0..self.cluster.size()
    }

    /// The running servers that must serve.
    pub(crate) fn members(&self) -> Vec<usize> {
        let serves = |it: &usize| self.cluster[*it].is_running() && !self.excused.contains(it);
        self.servers().filter(serves).collect()
    }

    pub(super) fn addresses(&self, servers: &[usize]) -> Vec<SocketAddr> {
        Vec::from_iter(servers.iter().map(|it| self.cluster[*it].address()))
    }

    /// A server's kind and number, for messages.
    pub(crate) fn name(&self, server: usize) -> String {
        let member = &self.cluster[server];
        let vendor = if member.is_ours() {
            "RooKeeper"
        } else {
            "Apache"
        };
        format!("{vendor} {}", member.id)
    }

    /// Applies a profile to the packets between the hosts, until the scenario ends.
    pub(crate) fn delay_packets(&mut self, profile: Profile) -> Result<()> {
        self.delay = Some(profile.apply(self.network()?)?);
        Ok(())
    }

    pub(crate) fn network(&self) -> Result<&Network> {
        self.network.as_ref().context("the servers have no hosts")
    }

    /// Runs one step and prints how long it took.
    pub(crate) fn step<R: ReportDetail>(
        &mut self,
        what: &str,
        act: impl FnOnce(&mut Self) -> Result<R>,
    ) -> Result<()> {
        step(what, || act(self))
    }

    /// Waits until all running servers serve one leader. Returns its index.
    pub(crate) fn settle(&mut self) -> Result<usize> {
        self.cluster.settle(SETTLE_WAIT)
    }

    /// Lets `restart` restart one server after the other, the leader last, and waits until each is back.
    pub(crate) fn restart_in_turn(
        &mut self,
        load: &Writers,
        mut restart: impl FnMut(&mut Self, usize) -> Result<()>,
    ) -> Result<()> {
        let leader = self.settle()?;
        for server in self.servers().filter(|it| *it != leader).chain([leader]) {
            restart(self, server)?;
            self.settle()?;
            load.await_writes()?;
        }
        Ok(())
    }

    /// Opens a session on a server as soon as it serves.
    pub(crate) fn open(&self, server: usize) -> Result<Session> {
        let session = Session::open_soon(self.cluster[server].address());
        session.with_context(|| format!("{} serves nobody", self.name(server)))
    }

    /// Waits until a server has logged a line that contains all of `texts`, and returns that line.
    pub(crate) fn await_log(&mut self, server: usize, texts: &[&str]) -> Result<String> {
        self.cluster[server].server()?.await_line(texts)
    }

    /// Waits until a node exists, or doesn't exist any more, on every member.
    pub(crate) fn await_node(&self, path: &str, wanted: bool) -> Result<()> {
        for server in self.members() {
            let mut session = self.open(server)?;
            session.auth("digest", USER)?;
            session.sync()?;
            let what = format!("{path} exists on {}: {wanted}", self.name(server));
            SETTLE_WAIT.until(&what, || Ok(session.exists(path)? == wanted))?;
            session.close()?;
        }
        Ok(())
    }

    /// Runs `act` with a client for each of `modes`. No acknowledged write and no session may be lost.
    pub(crate) fn under_load(
        &mut self,
        modes: &[SessionMode],
        act: impl FnOnce(&mut Self, &Writers) -> Result<()>,
    ) -> Result<()> {
        let servers = Vec::from_iter(self.servers().filter(|it| !self.excused.contains(it)));
        let writes = Writers::run(&self.addresses(&servers), modes, |load| act(self, load))?;
        let members = self.addresses(&self.members());
        println!("ok {}", writes.verify(&members, self.grace())?);
        Ok(())
    }

    /// How long a server may lack a write after a `sync`, which can be stale under Apache's leader.
    fn grace(&self) -> Option<Wait> {
        self.cluster.is_mixed().then_some(OUTAGE_WAIT)
    }

    /// Tries once to write a node of the ledger through a server.
    pub(crate) fn try_write(&mut self, server: usize) -> Result<()> {
        let mut session = Session::open(self.cluster[server].address())?;
        self.ledger.write(&mut session)?;
        session.close()
    }

    /// Writes a node of the ledger through each of these servers, as soon as it serves.
    pub(crate) fn write_at(&mut self, servers: &[usize]) -> Result<()> {
        for &server in servers {
            Wait::DEFAULT.poll(&format!("{} takes a write", self.name(server)), || {
                self.cluster[server].check()?;
                Ok(self.try_write(server))
            })?;
        }
        Ok(())
    }

    /// Requires that these servers have all nodes of the ledger, as soon as they serve.
    pub(crate) fn check_writes(&self, servers: &[usize]) -> Result<()> {
        let grace = self.grace().unwrap_or(Wait::at_most(Duration::ZERO));
        for &server in servers {
            let (name, address) = (self.name(server), self.cluster[server].address());
            grace.poll(&format!("{name} has all writes"), || {
                let read = || self.ledger.lost_at(address);
                let lost = Wait::DEFAULT.until_ok(&format!("{name} serves"), read)?;
                Ok(lost
                    .is_empty()
                    .then_some(())
                    .ok_or(format!("it has lost {lost:?}")))
            })?;
        }
        Ok(())
    }

    /// Requires that each of these servers takes a write, and has all earlier ones.
    pub(crate) fn check_service(&mut self, servers: &[usize]) -> Result<()> {
        self.write_at(servers)?;
        self.check_writes(servers)
    }
}
