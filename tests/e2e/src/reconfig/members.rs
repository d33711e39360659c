//! Requests that change an ensemble, and what its configuration should be afterwards. After each
//! change, all members must agree on the new configuration, in their files too.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, bail, ensure};
use roo_testkit::cluster::{Cluster, Member, Role};
use roo_testkit::session::{Change, Session};
use roo_testkit::wait::Wait;
use roo_testkit::wire::code::NEW_CONFIG_NO_QUORUM;

/// The node that lists the servers of the ensemble.
const CONFIG: &str = "/zookeeper/config";

/// The members that an ensemble should have. Servers are identified by their index.
pub(crate) struct Members {
    /// The role of each server; `None` if it isn't a member.
    pub(crate) roles: Vec<Option<Role>>,
    /// What a quorum is, if it isn't half of the servers.
    groups: &'static [&'static str],
    /// The number of requests so far.
    requests: usize,
}

impl Members {
    pub(crate) const fn new(roles: Vec<Option<Role>>) -> Self {
        Self {
            roles,
            groups: &[],
            requests: 0,
        }
    }

    /// Starts a server whose own list contains the members and itself.
    pub(crate) fn launch(&self, cluster: &mut Cluster, server: usize) -> Result<()> {
        let mut list = self.list(cluster);
        if self.roles[server].is_none() {
            list.insert(cluster[server].line(Role::Participant));
        }
        cluster[server].list = list.into_iter().collect();
        cluster[server].launch(&[])
    }

    /// Starts servers and adds them.
    pub(crate) fn join(&mut self, cluster: &mut Cluster, servers: &[usize]) -> Result<String> {
        for server in servers {
            self.launch(cluster, *server)?;
        }
        self.add(cluster, servers, Role::Participant)
    }

    /// Adds running servers, or changes their role.
    pub(crate) fn add(
        &mut self,
        cluster: &Cluster,
        servers: &[usize],
        role: Role,
    ) -> Result<String> {
        let mut roles = self.roles.clone();
        for server in servers {
            roles[*server] = Some(role);
        }
        let lines = full_lines(cluster, servers, role).join(",");
        self.apply(cluster, &Change::joining(&lines), roles)
    }

    pub(crate) fn remove(&mut self, cluster: &Cluster, server: usize) -> Result<String> {
        let mut roles = self.roles.clone();
        roles[server] = None;
        let id = cluster[server].id.to_string();
        self.apply(cluster, &Change::leaving(&id), roles)
    }

    /// Sends a complete list of voters, which can also change what a quorum is.
    pub(crate) fn replace(
        &mut self,
        cluster: &Cluster,
        servers: &[usize],
        groups: &'static [&'static str],
    ) -> Result<String> {
        let role = |index| servers.contains(&index).then_some(Role::Participant);
        let roles = (0..self.roles.len()).map(role).collect();
        self.groups = groups;
        let mut lines = full_lines(cluster, servers, Role::Participant);
        lines.extend(groups.iter().map(|line| (*line).to_owned()));
        self.apply(cluster, &Change::members(&lines.join(",")), roles)
    }

    /// Sends a change to one member after the other, and waits until all members have it. Joining
    /// servers must be in sync with the leader first. `roles` are the roles after the change.
    fn apply(
        &mut self,
        cluster: &Cluster,
        change: &Change<'_>,
        roles: Vec<Option<Role>>,
    ) -> Result<String> {
        let before = std::mem::replace(&mut self.roles, roles);
        // A server that comes back has no client port until the change gives it one.
        let stays = |server: &usize| before[*server].is_some() && self.roles[*server].is_some();
        let staying: Vec<usize> = (0..before.len()).filter(stays).collect();
        ensure!(!staying.is_empty(), "no member stays after {change:?}");
        Wait::DEFAULT.until("the new configuration has a quorum", || {
            self.requests += 1;
            let member = &cluster.members[staying[self.requests % staying.len()]];
            let server = format!("server {}", member.id);
            let mut session = Session::open_soon(member.address()).context(server.clone())?;
            session.auth("digest", "super:test")?;
            let reply = match session.reconfig(change) {
                // Apache's servers close their connections when their role changes, including the
                // one for this request.
                Err(_) if !member.is_ours() => return Ok(true),
                reply => reply.with_context(|| format!("{change:?} through {server}"))?,
            };
            match reply.error {
                0 => Ok(true),
                NEW_CONFIG_NO_QUORUM => Ok(false),
                refused => bail!("{change:?} is refused: {refused}"),
            }
        })?;
        self.await_agreement(cluster)
    }

    /// The expected lines, without client addresses: a server may have been configured without one.
    fn list(&self, cluster: &Cluster) -> BTreeSet<String> {
        let members = cluster.members.iter().zip(&self.roles);
        members
            .filter_map(|(member, role)| role.map(|role| member.line(role)))
            .chain(self.groups.iter().map(|line| (*line).to_owned()))
            .collect()
    }

    /// Waits until all members have their roles and the same configuration.
    pub(crate) fn await_agreement(&self, cluster: &Cluster) -> Result<String> {
        let version = Wait::DEFAULT.until_ok("all members agree", || self.version(cluster))?;
        Ok(format!(", version {version}"))
    }

    /// The version of the configuration on which all members agree at the moment.
    fn version(&self, cluster: &Cluster) -> Result<String> {
        let expected = self.list(cluster);
        let mut leaders = 0;
        let mut versions = BTreeSet::new();
        for (member, role) in cluster.members.iter().zip(&self.roles) {
            let Some(role) = role else {
                continue;
            };
            let mode = member.mode().context("no mode")?;
            ensure!(
                (mode == "observer") == (*role == Role::Observer),
                "server {} is a {mode}",
                member.id
            );
            leaders += usize::from(mode == "leader");
            let (found, version) = current_config(member)?;
            let without_clients = found.iter().filter_map(|line| line.split(';').next());
            let without_clients: BTreeSet<&str> = without_clients.collect();
            ensure!(
                without_clients.iter().eq(&expected),
                "server {} has {found:#?} instead of {expected:#?}",
                member.id
            );
            let (written, suffix) = on_disk(member)?;
            ensure!(
                written == found && suffix == version,
                "server {} has {found:#?}, version {version}, but its file {suffix} has {written:#?}",
                member.id
            );
            versions.insert(version);
        }
        ensure!(leaders == 1, "{leaders} leaders");
        ensure!(versions.len() == 1, "different versions: {versions:?}");
        Ok(versions.into_iter().collect())
    }
}

fn full_lines(cluster: &Cluster, servers: &[usize], role: Role) -> Vec<String> {
    let line = |server: &usize| cluster[*server].full_line(role);
    servers.iter().map(line).collect()
}

/// The configuration that a server tells its clients, and its version.
fn current_config(member: &Member) -> Result<(BTreeSet<String>, String)> {
    let mut session = Session::open(member.address())?;
    session.sync()?;
    let text = String::from_utf8(session.get(CONFIG)?)?;
    session.close()?;
    let (lines, version) = text.rsplit_once("\nversion=").context("no version")?;
    let lines = lines.lines().map(str::to_owned).collect();
    Ok((lines, version.trim().to_owned()))
}

/// The file that a server's zoo.cfg names instead of listing servers, and the version in the file's
/// name.
fn on_disk(member: &Member) -> Result<(BTreeSet<String>, String)> {
    let text = fs::read_to_string(member.config_file())?;
    ensure!(
        !text.contains("\nserver."),
        "it still lists servers:\n{text}"
    );
    let mut lines = text.lines();
    let named = lines.find_map(|line| line.strip_prefix("dynamicConfigFile="));
    let named = named.with_context(|| format!("no dynamicConfigFile:\n{text}"))?;
    let (_, version) = named.rsplit_once(".dynamic.").context("no version")?;
    let list = fs::read_to_string(named).with_context(|| named.to_owned())?;
    let lines = list.lines().map(str::to_owned).collect();
    Ok((lines, version.to_owned()))
}
