//! Each kind of server leads and then fails. Writes must go on.

use anyhow::Result;
use roo_testkit::writers::Writers;

use super::LOAD;
use crate::scenario::Ensemble;

#[derive(Clone, Copy)]
enum End {
    Killed,
    Stopped,
    Frozen,
}

const ENDS: &[(&str, End)] = &[
    ("is killed", End::Killed),
    ("is shut down", End::Stopped),
    ("hangs", End::Frozen),
];

pub(super) fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    ensemble.under_load(LOAD, |ensemble, load| {
        for candidate in ensemble.candidates() {
            for (what, end) in ENDS {
                let leader = ensemble.lead(candidate)?;
                lose(ensemble, load, leader, what, *end)?;
            }
        }
        Ok(())
    })
}

/// Lets the leader fail and come back.
fn lose(
    ensemble: &mut Ensemble,
    load: &Writers,
    leader: usize,
    what: &str,
    end: End,
) -> Result<()> {
    let what = format!("{} leads and {what}", ensemble.name(leader));
    ensemble.step(&what, |ensemble| {
        load.await_writes()?;
        let member = &mut ensemble.cluster[leader];
        match end {
            End::Killed => member.kill()?,
            End::Stopped => member.stop()?,
            End::Frozen => member.freeze()?,
        }
        let pause = load.await_writes()?.as_millis();
        let member = &mut ensemble.cluster[leader];
        match end {
            End::Killed | End::Stopped => member.restart()?,
            End::Frozen => member.thaw()?,
        }
        let next = ensemble.settle()?;
        Ok(format!(
            ", writes go on after {pause} ms, {} leads next",
            ensemble.name(next)
        ))
    })
}
