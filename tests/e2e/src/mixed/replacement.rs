//! Apache's servers are replaced one by one, and come back, while clients write.

use std::time::Duration;

use anyhow::Result;
use roo_testkit::cluster::Member;
use roo_testkit::servers::Kind;
use roo_testkit::writers::Writers;

use super::LOAD;
use super::kinds::ServerSpec;
use crate::scenario::Ensemble;

/// Starts with Apache's servers only. `specs` are the servers that replace them.
pub(super) fn scenario(ensemble: &mut Ensemble, specs: &[ServerSpec], rounds: u32) -> Result<()> {
    let before: Vec<Kind> = ensemble.cluster.members.iter().map(Member::kind).collect();
    let after: Vec<Kind> = specs.iter().map(|(kind, _)| *kind).collect();
    let (mut restarts, mut replacements) = (Vec::new(), Vec::new());
    ensemble.under_load(LOAD, |ensemble, load| {
        for _ in 0..rounds {
            // For comparison: the same without a change.
            restarts.push(roll(ensemble, load, "all servers restart", &before)?);
            if after != before {
                replacements.push(roll(ensemble, load, "servers are replaced", &after)?);
                replacements.push(roll(ensemble, load, "Apache's servers return", &before)?);
            }
        }
        Ok(())
    })?;
    for (what, mut pauses) in [("restarts", restarts), ("replacements", replacements)] {
        pauses.sort_unstable();
        if let (Some(longest), Some(median)) = (pauses.last(), pauses.get(pauses.len() / 2)) {
            println!(
                "ok {} {what}: longest pause {} ms, median {} ms",
                pauses.len(),
                longest.as_millis(),
                median.as_millis()
            );
        }
    }
    Ok(())
}

/// Stops the servers one after the other, the leader last, and starts these kinds on their data.
/// Returns the longest pause in a client's writes.
fn roll(ensemble: &mut Ensemble, load: &Writers, what: &str, kinds: &[Kind]) -> Result<Duration> {
    let mut pause = Duration::ZERO;
    ensemble.step(what, |ensemble| {
        ensemble.settle()?;
        load.await_writes()?;
        load.longest_pause();
        ensemble.restart_in_turn(load, |it, server| it.cluster[server].replace(kinds[server]))?;
        pause = load.longest_pause();
        let ms = pause.as_millis();
        Ok(format!(", longest pause of a client {ms} ms"))
    })?;
    Ok(pause)
}
