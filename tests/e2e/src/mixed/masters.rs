//! Observers of each kind follow a follower of each kind instead of the leader
//! (`observerMasterPort`).

use anyhow::{Result, ensure};
use roo_testkit::cluster::Role;
use roo_testkit::servers::free_port;

use super::{identities, operations};
use crate::scenario::Ensemble;

pub(super) fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    for candidate in ensemble.candidates() {
        let leader = ensemble.lead(candidate)?;
        for follower in ensemble.learners(leader) {
            if ensemble.cluster[follower].role == Role::Participant {
                follow(ensemble, leader, follower)?;
            }
        }
    }
    Ok(())
}

/// Lets all observers follow one follower, and uses them.
fn follow(ensemble: &mut Ensemble, leader: usize, follower: usize) -> Result<()> {
    let names = format!(
        "{}, {} leads",
        ensemble.name(follower),
        ensemble.name(leader)
    );
    ensemble.step(&format!("observers follow {names}"), |ensemble| {
        // All servers have one address here, so only one of them can use the port.
        let port = free_port()?;
        let line = format!("observerMasterPort={port}");
        let is_observer = |server: &usize| ensemble.cluster[*server].role == Role::Observer;
        let observers: Vec<usize> = ensemble.servers().filter(is_observer).collect();
        for server in [&follower].into_iter().chain(&observers) {
            ensemble.cluster[*server].stop()?;
            ensemble.cluster[*server].launch(&[&line])?;
            ensemble.settle()?;
        }
        check_count(ensemble, leader, follower, &observers)?;
        for observer in observers {
            let top = format!("/observed-{leader}-{follower}-{observer}");
            operations::write_everything(ensemble, observer, &top)?;
            identities::check(ensemble, observer, &format!("{top}/protected"))?;
        }
        Ok(())
    })
}

/// Checks that an Apache server has these observers. RooKeeper servers only use it if an Apache
/// server leads.
fn check_count(
    ensemble: &Ensemble,
    leader: usize,
    follower: usize,
    observers: &[usize],
) -> Result<()> {
    let is_apache = |server: usize| !ensemble.cluster[server].is_ours();
    if !is_apache(follower) {
        return Ok(());
    }
    let using = observers
        .iter()
        .filter(|observer| is_apache(leader) || is_apache(**observer));
    let expected = using.count().to_string();
    let counted = ensemble.cluster[follower].metric("zk_synced_observers");
    ensure!(
        counted.as_ref() == Some(&expected),
        "{} has {counted:?} observers instead of {expected}",
        ensemble.name(follower)
    );
    Ok(())
}
