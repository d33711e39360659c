//! The faults, and what is true while each of them lasts. [`Site::heal`] ends them.

use std::fs;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use roo_testkit::servers::{pause, value_of};
use serde_json::Value;

use super::answers::State;
use super::site::Site;
use crate::scenario::faults::LinkFault;
use crate::scenario::roles::{RECOVERY_WAIT, Roles};

/// A fault's name, and the function that begins it.
type Fault = (&'static str, fn(&mut Site) -> Result<Truth>);

pub(super) const FAULTS: &[Fault] = &[
    ("no fault", await_backup),
    ("clients write nothing", stay_quiet),
    ("kill the leader", |it| at(it, Victims::Leader, kill)),
    ("kill a follower", |it| at(it, Victims::Follower, kill)),
    ("kill the observer", |it| at(it, Victims::Observer, kill)),
    ("kill most voters", |it| at(it, Victims::Majority, kill)),
    ("kill all", |it| at(it, Victims::All, kill)),
    ("freeze the leader", |it| at(it, Victims::Leader, freeze)),
    ("freeze a follower", |it| at(it, Victims::Follower, freeze)),
    ("freeze the observer", |it| {
        at(it, Victims::Observer, freeze)
    }),
    ("freeze most voters", |it| at(it, Victims::Majority, freeze)),
    ("cut the leader off", |it| at(it, Victims::Leader, cut_off)),
    ("cut a follower off", |it| {
        at(it, Victims::Follower, cut_off)
    }),
    ("cut the observer off", |it| {
        at(it, Victims::Observer, cut_off)
    }),
    ("cut most voters off", |it| {
        at(it, Victims::Majority, cut_off)
    }),
    ("stall the leader's disk", |it| {
        at(it, Victims::Leader, stall_disk)
    }),
    ("stall a follower's disk", |it| {
        at(it, Victims::Follower, stall_disk)
    }),
    ("stall most voters' disks", |it| {
        at(it, Victims::Majority, stall_disk)
    }),
    ("slow link to a follower", slow_link),
    ("storage: refuses writes", |it| fail_storage(it, "full")),
    ("storage: refuses deletes", |it| fail_storage(it, "delete")),
    ("storage: hangs", hang_storage),
    ("storage: is gone", remove_storage),
    ("storage: is gone, and all restart", |it| {
        let truth = remove_storage(it)?;
        it.ensemble.cluster.kill_all()?;
        it.ensemble.cluster.restart_all()?;
        it.ensemble.await_complete().map(|_| truth)
    }),
];

/// How long clients write nothing: longer than any server takes to look at the backup again.
const QUIET_TIME: Duration = Duration::from_secs(70);

/// No operation fails on a storage that hangs. This is how long a server lets one take.
const STORAGE_PATIENCE: Duration = Duration::from_secs(30);

/// A slow link needs over two minutes for the burst, and two seconds for each later write.
const BURST: [usize; 8] = [900_000; 8];
const LARGE_WRITE_BYTES: usize = 100_000;

/// What the test knows about the ensemble.
#[derive(Debug)]
pub(super) struct Truth {
    /// When the fault began.
    pub(super) since: Instant,
    /// The servers that couldn't take part in a quorum at once.
    pub(super) impaired: Vec<usize>,
    pub(super) is_backup_broken: bool,
    /// The size of the values that the client writes, unless it writes nothing.
    write_bytes: Option<usize>,
}

impl Truth {
    pub(super) fn healthy() -> Self {
        Self {
            since: Instant::now(),
            impaired: Vec::new(),
            is_backup_broken: false,
            write_bytes: Some(10),
        }
    }

    pub(super) fn state(&self, site: &Site) -> State {
        match self.spare_voters(site) {
            None => State::NotServing,
            Some(_) if self.is_backup_broken || !self.impaired.is_empty() => State::Degraded,
            Some(_) => State::Healthy,
        }
    }

    /// How many more voters may fail; `None` without a quorum.
    pub(super) fn spare_voters(&self, site: &Site) -> Option<usize> {
        let intact = site.voters().filter(|it| !self.impaired.contains(it));
        intact.count().checked_sub(site.voters().len() / 2 + 1)
    }

    /// Whether the ensemble can't do without this server's vote.
    pub(super) fn needs(&self, site: &Site, server: usize) -> bool {
        let counts = site.voters().contains(&server) && !self.impaired.contains(&server);
        counts && self.spare_voters(site).unwrap_or(0) == 0
    }

    pub(super) fn intact(&self, site: &Site) -> Vec<usize> {
        let all = 0..site.ensemble.cluster.size();
        all.filter(|it| !self.impaired.contains(it)).collect()
    }

    /// Any intact server, or else the first.
    pub(super) fn pick_intact(&self, site: &mut Site) -> usize {
        let intact = self.intact(site);
        let index = site.ensemble.random.below(intact.len());
        intact.get(index).copied().unwrap_or(0)
    }

    /// Lets the client try one write, if the ensemble has a quorum.
    pub(super) fn keep_writing(&self, site: &mut Site) {
        if let (Some(bytes), Some(_)) = (self.write_bytes, self.spare_voters(site)) {
            let server = self.pick_intact(site);
            // An election may be in progress.
            let _ = site.write(server, bytes);
        }
    }
}

#[derive(Clone, Copy)]
enum Victims {
    Leader,
    Follower,
    Observer,
    /// Just enough voters to end the quorum, perhaps with the leader.
    Majority,
    All,
}

impl Victims {
    fn choose(self, site: &mut Site) -> Result<Vec<usize>> {
        let Roles { leader, .. } = site.ensemble.await_complete()?;
        let mut voters = Vec::from_iter(site.voters());
        site.ensemble.random.shuffle(&mut voters);
        Ok(match self {
            Self::Leader => vec![leader],
            Self::Follower => voters
                .into_iter()
                .filter(|it| *it != leader)
                .take(1)
                .collect(),
            Self::Observer => vec![voters.len()],
            Self::Majority => voters[..voters.len().div_ceil(2)].to_vec(),
            Self::All => (0..=voters.len()).collect(),
        })
    }
}

type ServerFault = fn(&mut Site, &[usize]) -> Result<()>;

fn at(site: &mut Site, victims: Victims, fault: ServerFault) -> Result<Truth> {
    let impaired = victims.choose(site)?;
    fault(site, &impaired)?;
    Ok(Truth {
        impaired,
        ..Truth::healthy()
    })
}

fn kill(site: &mut Site, servers: &[usize]) -> Result<()> {
    servers
        .iter()
        .try_for_each(|it| site.ensemble.cluster[*it].kill())
}

fn freeze(site: &mut Site, servers: &[usize]) -> Result<()> {
    servers
        .iter()
        .try_for_each(|it| site.ensemble.cluster[*it].freeze())
}

fn cut_off(site: &mut Site, servers: &[usize]) -> Result<()> {
    servers
        .iter()
        .try_for_each(|it| site.ensemble.isolate(*it, LinkFault::Cut))
}

fn stall_disk(site: &mut Site, servers: &[usize]) -> Result<()> {
    servers
        .iter()
        .try_for_each(|it| site.fail(*it, "stall logs"))?;
    // A server only notices when it has something to write. The write may not succeed.
    let _ = site.write(site.voters().end, 10);
    Ok(())
}

fn slow_link(site: &mut Site) -> Result<Truth> {
    let impaired = Victims::Follower.choose(site)?;
    let leader = site.ensemble.await_complete()?.leader;
    let hosts = site.network()?.servers();
    site.network()?.throttle(&hosts, &[hosts[impaired[0]]])?;
    for bytes in BURST {
        RECOVERY_WAIT.until_ok("a large write succeeds", || site.write(leader, bytes))?;
    }
    Ok(Truth {
        impaired,
        write_bytes: Some(LARGE_WRITE_BYTES),
        ..Truth::healthy()
    })
}

/// Waits until a new write is called saved.
fn await_backup(site: &mut Site) -> Result<Truth> {
    let began_ms = u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    let wait = RECOVERY_WAIT.every_ms(1_000);
    wait.until_ok("the backup has a new write", || {
        site.write(0, 10)?;
        let status: Value = serde_json::from_str(&site.run_ok(0, "roo status --json")?)?;
        let backup = &status["backup"];
        ensure!(
            backup["saved_at"].as_u64() >= Some(began_ms),
            "it's {backup}"
        );
        Ok(Truth::healthy())
    })
}

fn stay_quiet(_: &mut Site) -> Result<Truth> {
    pause(QUIET_TIME);
    Ok(Truth {
        write_bytes: None,
        ..Truth::healthy()
    })
}

fn broken_backup(since: Instant) -> Truth {
    Truth {
        since,
        is_backup_broken: true,
        ..Truth::healthy()
    }
}

/// Gives the storage a fault, which begins with the first operation that meets it.
fn fail_storage(site: &mut Site, fault: &str) -> Result<Truth> {
    let met = site.fault_met();
    if met.exists() {
        fs::remove_file(&met)?;
    }
    (0..site.ensemble.cluster.size()).try_for_each(|server| site.fail(server, fault))?;
    let wait = RECOVERY_WAIT.every_ms(1_000);
    wait.until("a server meets the fault", || {
        Truth::healthy().keep_writing(site);
        Ok(met.exists())
    })?;
    let age = met.metadata()?.modified()?.elapsed().unwrap_or_default();
    Ok(broken_backup(Instant::now() - age))
}

fn hang_storage(site: &mut Site) -> Result<Truth> {
    let since = fail_storage(site, "stall writes")?.since;
    Ok(broken_backup(since + STORAGE_PATIENCE))
}

/// Takes the storage away. Only the servers' counters tell when an operation first fails.
fn remove_storage(site: &mut Site) -> Result<Truth> {
    let before = backup_errors(site)?;
    fs::rename(site.storage(), site.unmounted_storage())?;
    let wait = RECOVERY_WAIT.every_ms(1_000);
    wait.until("a server misses the storage", || {
        Truth::healthy().keep_writing(site);
        Ok(backup_errors(site)? > before)
    })?;
    Ok(broken_backup(Instant::now()))
}

fn backup_errors(site: &Site) -> Result<f64> {
    let errors_of = |server| {
        let metrics = site.metrics(server)?;
        let errors = value_of(&metrics, "roo_backup_errors ")?.parse::<f64>();
        errors.context("roo_backup_errors")
    };
    site.awake().into_iter().map(errors_of).sum()
}
