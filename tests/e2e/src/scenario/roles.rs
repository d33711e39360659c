//! Which server leads, and which servers follow it, while some are frozen or cut off.

use std::time::Duration;

use anyhow::{Context, Result};
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::{four_letter_word_within, value_of};
use roo_testkit::wait::Wait;

/// How long the ensemble may take to recover after the last fault. It's generous, since the machine
/// may be busy.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const RECOVERY_WAIT: Wait = Wait::at_most(RECOVERY_TIMEOUT);

/// Timeout for four-letter words. A server may be cut off or busy.
const WORD_TIMEOUT: Duration = Duration::from_secs(2);

/// The indices of the servers with a role.
#[derive(Debug)]
pub(crate) struct Roles {
    pub(crate) leader: usize,
    /// Servers that follow the leader in its epoch.
    pub(crate) followers: Vec<usize>,
}

/// Waits until there is a leader with a quorum and returns its index.
pub(crate) fn await_leader(cluster: &mut Cluster) -> Result<usize> {
    Ok(await_followers(cluster, cluster.size() / 2)?.leader)
}

/// Waits until all servers follow one leader.
pub(crate) fn await_complete(cluster: &mut Cluster) -> Result<Roles> {
    await_followers(cluster, cluster.size() - 1)
}

fn await_followers(cluster: &mut Cluster, count: usize) -> Result<Roles> {
    let roles = RECOVERY_WAIT.poll(&format!("a leader has {count} followers"), || {
        cluster.check()?;
        let is_awake = |member: &Member| member.running().is_ok_and(|it| !it.is_frozen());
        let awake = cluster
            .members
            .iter()
            .enumerate()
            .filter(|it| is_awake(it.1));
        let roles = if cluster.is_mixed() {
            reported(awake)
        } else {
            logged(awake)
        };
        Ok(match roles {
            Some(roles) if roles.followers.len() >= count => Ok(roles),
            roles => Err(format!("{roles:?}")),
        })
    });
    roles.with_context(|| cluster.log_ends())
}

/// The roles according to the servers' logs.
fn logged<'a>(servers: impl Iterator<Item = (usize, &'a Member)>) -> Option<Roles> {
    let roles: Vec<_> = servers
        .filter_map(|(index, member)| Some((index, role_of(&member.output_since_restart())?)))
        .collect();
    let leaders = roles.iter().filter(|(_, (_, leads))| *leads);
    let &(leader, (epoch, _)) = leaders.max_by_key(|(_, (epoch, _))| epoch)?;
    let followers = roles.iter().filter(|(_, role)| *role == (epoch, false));
    let followers = followers.map(|(index, _)| *index).collect();
    Some(Roles { leader, followers })
}

/// The epoch in which a server currently serves, and whether it leads.
fn role_of(log: &str) -> Option<(u64, bool)> {
    const FIRST_LEADER: &str = "elected leader (first start)";
    let is_role_change = |line: &&str| {
        [
            "elected leader for",
            FIRST_LEADER,
            "ms after starting",
            "ms without a leader",
            "no leader:",
        ]
        .iter()
        .any(|words| line.contains(words))
    };
    let line = log.lines().rfind(is_role_change)?;
    if line.contains(FIRST_LEADER) {
        return Some((1, true));
    }
    let epoch = line.split("epoch ").nth(1)?.split([' ', ',']).next()?;
    Some((epoch.trim().parse().ok()?, line.contains("elected")))
}

/// The roles that the servers report, since the logs of Apache's don't tell the epoch. Only the
/// leader knows how many followers are up to date.
fn reported<'a>(servers: impl Iterator<Item = (usize, &'a Member)>) -> Option<Roles> {
    let (mut leader, mut followers, mut synced) = (None, Vec::new(), 0);
    for (index, member) in servers {
        let response =
            four_letter_word_within(member.address(), "mntr", WORD_TIMEOUT).unwrap_or_default();
        if response.contains("zk_server_state\tfollower") {
            followers.push(index);
        } else if let Ok(Ok(count)) = value_of(&response, "zk_synced_followers\t").map(str::parse)
            && (leader.is_none() || count > synced)
        {
            (leader, synced) = (Some(index), count);
        }
    }
    followers.truncate(synced);
    leader.map(|leader| Roles { leader, followers })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_of_the_role_count() {
        let follows = "INFO following server 2 in epoch 7 after 9 ms without a leader\n";
        let warning = "WARN no leader for 3 s although 2 of 3 voting servers are reachable\n";
        let looks = "WARN no leader: server 2 stopped answering\n";
        assert_eq!(role_of(&[follows, warning].concat()), Some((7, false)));
        assert_eq!(role_of(&[follows, looks].concat()), None);
        let joins = "INFO following server 2 in epoch 1, 9 ms after starting";
        assert_eq!(role_of(joins), Some((1, false)));
        assert_eq!(
            role_of("INFO elected leader (first start)"),
            Some((1, true))
        );
    }
}
