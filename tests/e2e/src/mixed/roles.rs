//! Chooses leaders and learners of each kind.

use anyhow::{Result, ensure};
use roo_testkit::cluster::Role;

use crate::scenario::{Ensemble, step};

impl Ensemble {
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

    /// Makes a voter of the same kind as `wanted` the leader, and returns it. The other running
    /// voters lack a write that `wanted` has, so it wins whatever their numbers are. If it's one of
    /// ours and its connection stalls, another of ours can win, but must fetch that write.
    pub(super) fn lead(&mut self, wanted: usize) -> Result<usize> {
        if self.settle()? == wanted {
            return Ok(wanted);
        }
        let mut ahead = self.voters();
        ahead.retain(|server| *server != wanted);
        let behind = ahead.split_off(ahead.len() / 2);
        for server in &behind {
            self.cluster[*server].kill()?;
        }
        let mut session = self.open(wanted)?;
        session.set("/", b"")?;
        let written = session.stat("/")?.map(|it| it.mzxid);
        session.close()?;
        for server in &ahead {
            self.cluster[*server].kill()?;
        }
        for server in behind {
            self.cluster[server].restart()?;
        }
        let leader = self.settle()?;
        let can_fetch = self.cluster[leader].is_ours() && self.cluster[wanted].is_ours();
        ensure!(
            leader == wanted || can_fetch,
            "{} leads, though {} has newer data",
            self.name(leader),
            self.name(wanted)
        );
        let mut session = self.open(leader)?;
        let has_write = session.stat("/")?.map(|it| it.mzxid) == written;
        ensure!(has_write, "{} has lost a write", self.name(leader));
        session.close()?;
        for server in ahead {
            self.cluster[server].restart()?;
        }
        self.settle()
    }

    /// Runs a step for each server under a leader of each kind. `act` gets the indices of the leader
    /// and the server.
    pub(super) fn under_each_leader(
        &mut self,
        what: &str,
        act: impl Fn(&Self, usize, usize) -> Result<()>,
    ) -> Result<()> {
        for candidate in self.candidates() {
            let leader = self.lead(candidate)?;
            for server in self.servers() {
                let names = format!("{}, {} leads", self.name(server), self.name(leader));
                step(&format!("{what} {names}"), || act(self, leader, server))?;
            }
        }
        Ok(())
    }
}
