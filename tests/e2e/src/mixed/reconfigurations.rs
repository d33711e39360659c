//! Servers are added and removed, change their roles, and count votes in another way, under a
//! leader of each kind. After each change, all members must agree on the new configuration, in their
//! files too.

use anyhow::Result;
use roo_testkit::cluster::Role;
use roo_testkit::session::Change;
use roo_testkit::wire::code::BAD_ARGUMENTS;
use roo_testkit::wire::op;
use roo_testkit::writers::Writers;

use super::fixture::Fixture;
use crate::reconfig::SUPER;
use crate::reconfig::members::Members;
use crate::reconfig::refusals::refused_by_members;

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

pub(super) fn scenario(fixture: &mut Fixture) -> Result<()> {
    let roles = vec![Some(Role::Participant); fixture.servers().len()];
    let mut members = Members::new(roles);
    fixture.under_load(|fixture, load| {
        for leader in fixture.candidates() {
            fixture.lead(leader)?;
            change_everything(fixture, load, &mut members, leader)?;
        }
        Ok(())
    })
}

fn change_everything(
    fixture: &mut Fixture,
    load: &Writers,
    members: &mut Members,
    leader: usize,
) -> Result<()> {
    let under = format!("under {}", fixture.name(leader));
    let all: Vec<usize> = fixture.servers().collect();
    fixture.step(&format!("refused changes {under}"), |fixture| {
        let asked = refused_by_members(&fixture.cluster)?;
        Ok(format!(", {asked} errors"))
    })?;
    for server in fixture.learners(leader) {
        let name = fixture.name(server);
        fixture.step(&format!("{name} becomes an observer {under}"), |fixture| {
            members.add(&fixture.cluster, &[server], Role::Observer)?;
            load.await_writes()?;
            members.add(&fixture.cluster, &[server], Role::Participant)
        })?;
        fixture.step(&format!("{name} leaves and joins {under}"), |fixture| {
            members.remove(&fixture.cluster, server)?;
            fixture.cluster[server].stop()?;
            fixture.cluster[server].wipe()?;
            members.join(&mut fixture.cluster, &[server])
        })?;
    }
    fixture.step(
        &format!("groups count instead of servers {under}"),
        |fixture| {
            members.replace(&fixture.cluster, &all, GROUPS)?;
            load.await_writes()?;
            refuse_single_changes(fixture)?;
            members.replace(&fixture.cluster, &all, &[])
        },
    )?;
    fixture.step(
        &format!("{} is removed as it leads", fixture.name(leader)),
        |fixture| {
            members.remove(&fixture.cluster, leader)?;
            load.await_writes()?;
            let next = fixture.cluster.await_leader()?;
            fixture.cluster[leader].stop()?;
            let joined = members.join(&mut fixture.cluster, &[leader])?;
            Ok(format!(", {} leads next{joined}", fixture.name(next)))
        },
    )
}

/// With groups, only a complete list is accepted.
fn refuse_single_changes(fixture: &Fixture) -> Result<()> {
    for server in fixture.servers() {
        let mut session = fixture.open(server)?;
        session.auth("digest", "super:test")?;
        let what = format!("a single change through {}", fixture.name(server));
        let body = Change::leaving("5").body();
        session.expect(&what, op::RECONFIG, &body, BAD_ARGUMENTS)?;
        session.close()?;
    }
    Ok(())
}
