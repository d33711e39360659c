//! A cluster with default settings whose servers have a host each. They're identified by their ids.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use roo_testkit::apache::{FAST_JVM_OPTIONS, JVM_OPTIONS};
use roo_testkit::cluster::{Cluster, Member, Profile, Role};
use roo_testkit::servers::{Kind, Server, empty_dir, four_letter_word_within};
use roo_testkit::wait::Wait;

use crate::network::Network;

/// Timeout for asking a server that may be frozen or cut off.
const WORD_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct IsolatedCluster {
    pub(super) servers: Cluster,
    /// Environment variables for the servers.
    pub(super) environment: BTreeMap<u8, Vec<(&'static str, OsString)>>,
    pub(super) network: Network,
    /// Whether JVMs have the options of the benchmarks, which take more CPU time at first.
    pub(super) has_fast_jvm: bool,
    /// The number of servers in the ensemble. The spare ones follow them.
    size: u8,
}

impl IsolatedCluster {
    /// Creates the hosts and the configurations, with additional `lines`, and starts no server.
    /// The `spares` are further servers that aren't in the ensemble's list.
    pub(super) fn prepare(
        kind: Kind,
        size: u8,
        spares: u8,
        dir: &Path,
        lines: &[&str],
    ) -> Result<Self> {
        empty_dir(dir)?;
        let hosts = size + spares;
        let network = Network::create(hosts, dir)?;
        let mut servers = Cluster::builder(&dir.join("servers"))
            .servers(kind, hosts.into())
            .hosts((1..=hosts).map(|id| network.address(id)).collect())
            .profile(Profile::Production)
            .settings(lines)
            .prepare()?;
        for member in &mut servers.members {
            member.list.truncate(size.into());
            member.create_data_dir()?;
            member.configure(&[])?;
        }
        Ok(Self {
            servers,
            environment: BTreeMap::new(),
            network,
            has_fast_jvm: false,
            size,
        })
    }

    /// Makes a server an observer. Call it before any server starts.
    pub(super) fn make_observer(&mut self, id: u8) -> Result<()> {
        let observer = self.member_mut(id);
        observer.role = Role::Observer;
        observer.settings.push("peerType=observer".into());
        let line = observer.line(Role::Observer);
        self.servers.members.iter_mut().try_for_each(|member| {
            member.list[usize::from(id - 1)].clone_from(&line);
            member.configure(&[])
        })
    }

    /// The ids of the ensemble's servers, running or not.
    pub(super) fn ids(&self) -> Vec<u8> {
        (1..=self.size).collect()
    }

    /// The ids of all servers but one.
    pub(super) fn others(&self, id: u8) -> Vec<u8> {
        self.ids().into_iter().filter(|it| *it != id).collect()
    }

    pub(super) fn member(&self, id: u8) -> &Member {
        &self.servers[usize::from(id - 1)]
    }

    pub(super) fn member_mut(&mut self, id: u8) -> &mut Member {
        &mut self.servers[usize::from(id - 1)]
    }

    /// Starts a server without waiting until it serves.
    pub(super) fn start(&mut self, id: u8) -> Result<()> {
        let usual = Server::command(self.member(id).kind(), self.member(id).data_dir())?;
        // Other tests spare Apache's servers their syncs.
        let mut omitted = vec!["-Dzookeeper.forceSync=no"];
        let mut program = Command::new(usual.get_program());
        if self.has_fast_jvm && self.member(id).kind().release().is_some() {
            omitted.extend(JVM_OPTIONS);
            program.args(FAST_JVM_OPTIONS);
        }
        let arguments = usual.get_args();
        program.args(arguments.filter(|argument| omitted.iter().all(|it| argument != it)));
        let mut command = self.network.command_on(id, &program);
        command.envs(self.environment.get(&id).cloned().unwrap_or_default());
        self.member_mut(id).spawn(command)
    }

    /// Starts all servers, waits until they serve, and returns the leader.
    pub(super) fn start_all(&mut self) -> Result<u8> {
        self.ids().into_iter().try_for_each(|id| self.start(id))?;
        if self.size == 1 {
            return self.servers.await_ready().map(|()| 1);
        }
        self.await_leader()
    }

    /// Whether a server says that it leads, or is standalone.
    pub(super) fn leads(&self, id: u8) -> bool {
        let response = four_letter_word_within(self.member(id).address(), "srvr", WORD_TIMEOUT);
        response.is_ok_and(|it| it.contains("Mode: leader") || it.contains("Mode: standalone"))
    }

    /// Waits until one of these servers leads, but no longer than `limit`.
    pub(super) fn leader_within(&self, ids: &[u8], limit: Duration) -> Option<u8> {
        let find = || Ok(ids.iter().copied().find(|id| self.leads(*id)));
        Wait::at_most(limit)
            .every_ms(50)
            .until_some("a server leads", find)
            .ok()
    }

    /// Waits until all running servers serve, and returns the leader.
    pub(super) fn await_leader(&mut self) -> Result<u8> {
        let index = self.servers.settle(Wait::DEFAULT.every_ms(100))?;
        Ok(u8::try_from(index + 1)?)
    }
}
