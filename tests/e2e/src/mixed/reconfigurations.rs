//! Servers are added and removed, change their roles, and count votes in another way, under a
//! leader of each kind. After each change, all members must agree on the new configuration, in their
//! files too.

use anyhow::Result;
use roo_testkit::cluster::Role;
use roo_testkit::session::Change;
use roo_testkit::wire::code::BAD_ARGUMENTS;
use roo_testkit::wire::op;
use roo_testkit::writers::Writers;

use super::LOAD;
use crate::reconfig::SUPER;
use crate::reconfig::members::Members;
use crate::reconfig::refusals::refused_by_members;
use crate::scenario::Ensemble;

/// Additional lines of every zoo.cfg.
pub(super) const LINES: &[&str] = &[SUPER, "reconfigEnabled=true", "standaloneEnabled=false"];

/// A quorum needs both groups.
const GROUPS: &[&str] = &[
    "group.1=1:2:3",
    "group.2=4:5",
    "weight.1=1",
    "weight.2=1",
    "weight.3=1",
    "weight.4=1",
    "weight.5=1",
];

pub(super) fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    let roles = vec![Some(Role::Participant); ensemble.servers().len()];
    let mut members = Members::new(roles);
    ensemble.under_load(LOAD, |ensemble, load| {
        for candidate in ensemble.candidates() {
            let leader = ensemble.lead(candidate)?;
            change_everything(ensemble, load, &mut members, leader)?;
        }
        Ok(())
    })
}

fn change_everything(
    ensemble: &mut Ensemble,
    load: &Writers,
    members: &mut Members,
    leader: usize,
) -> Result<()> {
    let under = format!("under {}", ensemble.name(leader));
    let all: Vec<usize> = ensemble.servers().collect();
    ensemble.step(&format!("refused changes {under}"), |ensemble| {
        let asked = refused_by_members(&ensemble.cluster)?;
        Ok(format!(", {asked} errors"))
    })?;
    for server in ensemble.learners(leader) {
        let name = ensemble.name(server);
        ensemble.step(&format!("{name} becomes an observer {under}"), |ensemble| {
            members.add(&ensemble.cluster, &[server], Role::Observer)?;
            load.await_writes()?;
            members.add(&ensemble.cluster, &[server], Role::Participant)
        })?;
        ensemble.step(&format!("{name} leaves and joins {under}"), |ensemble| {
            members.remove(&ensemble.cluster, server)?;
            ensemble.cluster[server].stop()?;
            ensemble.cluster[server].wipe()?;
            members.join(&mut ensemble.cluster, &[server])
        })?;
    }
    ensemble.step(
        &format!("groups count instead of servers {under}"),
        |ensemble| {
            members.replace(&ensemble.cluster, &all, GROUPS)?;
            load.await_writes()?;
            refuse_single_changes(ensemble)?;
            members.replace(&ensemble.cluster, &all, &[])
        },
    )?;
    ensemble.step(
        &format!("{} is removed as it leads", ensemble.name(leader)),
        |ensemble| {
            members.remove(&ensemble.cluster, leader)?;
            load.await_writes()?;
            let next = ensemble.cluster.await_leader()?;
            ensemble.cluster[leader].stop()?;
            // Apache's server can't start again if it was just saving its successor's snapshot.
            if !ensemble.cluster[leader].is_ours() {
                ensemble.cluster[leader].wipe()?;
            }
            let joined = members.join(&mut ensemble.cluster, &[leader])?;
            Ok(format!(", {} leads next{joined}", ensemble.name(next)))
        },
    )
}

/// With groups, only a complete list is accepted.
fn refuse_single_changes(ensemble: &Ensemble) -> Result<()> {
    for server in ensemble.servers() {
        let mut session = ensemble.open(server)?;
        session.auth("digest", "super:test")?;
        let what = format!("a single change through {}", ensemble.name(server));
        let body = Change::leaving("5").body();
        session.expect(&what, op::RECONFIG, &body, BAD_ARGUMENTS)?;
        session.close()?;
    }
    Ok(())
}
