//! Each kind of server leads and then fails. Writes must go on.

use anyhow::Result;
use roo_testkit::writers::Writers;

use super::fixture::Fixture;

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

pub(super) fn scenario(fixture: &mut Fixture) -> Result<()> {
    fixture.under_load(|fixture, load| {
        for leader in fixture.candidates() {
            for (what, end) in ENDS {
                lose(fixture, load, leader, what, *end)?;
            }
        }
        Ok(())
    })
}

/// Lets the leader fail and come back.
fn lose(fixture: &mut Fixture, load: &Writers, leader: usize, what: &str, end: End) -> Result<()> {
    let what = format!("{} leads and {what}", fixture.name(leader));
    fixture.step(&what, |fixture| {
        fixture.lead(leader)?;
        load.await_writes()?;
        let member = &mut fixture.cluster[leader];
        match end {
            End::Killed => member.kill()?,
            End::Stopped => member.stop()?,
            End::Frozen => member.freeze()?,
        }
        let pause = load.await_writes()?.as_millis();
        let member = &mut fixture.cluster[leader];
        match end {
            End::Killed | End::Stopped => member.restart()?,
            End::Frozen => member.thaw()?,
        }
        let next = fixture.settle()?;
        Ok(format!(
            ", writes go on after {pause} ms, {} leads next",
            fixture.name(next)
        ))
    })
}
