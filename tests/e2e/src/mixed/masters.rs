//! Observers of each kind follow a follower of each kind instead of the leader
//! (`observerMasterPort`).

use anyhow::{Result, ensure};
use roo_testkit::cluster::Role;
use roo_testkit::servers::free_port;

use super::fixture::Fixture;
use super::{identities, operations};

pub(super) fn scenario(fixture: &mut Fixture) -> Result<()> {
    for leader in fixture.candidates() {
        fixture.lead(leader)?;
        for follower in fixture.learners(leader) {
            if fixture.cluster[follower].role == Role::Participant {
                follow(fixture, leader, follower)?;
            }
        }
    }
    Ok(())
}

/// Lets all observers follow one follower, and uses them.
fn follow(fixture: &mut Fixture, leader: usize, follower: usize) -> Result<()> {
    let names = format!("{}, {} leads", fixture.name(follower), fixture.name(leader));
    fixture.step(&format!("observers follow {names}"), |fixture| {
        // All servers have one address here, so only one of them can use the port.
        let port = free_port()?;
        let line = format!("observerMasterPort={port}");
        let is_observer = |server: &usize| fixture.cluster[*server].role == Role::Observer;
        let observers: Vec<usize> = fixture.servers().filter(is_observer).collect();
        for server in [&follower].into_iter().chain(&observers) {
            fixture.cluster[*server].stop()?;
            fixture.cluster[*server].launch(&[&line])?;
            fixture.settle()?;
        }
        check_count(fixture, leader, follower, &observers)?;
        for observer in observers {
            let top = format!("/observed-{leader}-{follower}-{observer}");
            operations::write_everything(fixture, observer, &top)?;
            identities::check(fixture, observer, &format!("{top}/protected"))?;
        }
        Ok(())
    })
}

/// Checks that an Apache server has these observers. RooKeeper servers only use it if an Apache
/// server leads.
fn check_count(
    fixture: &Fixture,
    leader: usize,
    follower: usize,
    observers: &[usize],
) -> Result<()> {
    let is_apache = |server: usize| !fixture.cluster[server].is_ours();
    if !is_apache(follower) {
        return Ok(());
    }
    let using = observers
        .iter()
        .filter(|observer| is_apache(leader) || is_apache(**observer));
    let expected = using.count().to_string();
    let counted = fixture.cluster[follower].metric("zk_synced_observers");
    ensure!(
        counted.as_ref() == Some(&expected),
        "{} has {counted:?} observers instead of {expected}",
        fixture.name(follower)
    );
    Ok(())
}
