//! Scrubs: running servers check their files, and repair them. The steps are those of
//! [`roo_persistence::scrub`], with simulated time between them.

use std::sync::Arc;

use roo_persistence::scrub::{Pass, Repair, Scrubber};
use roo_proto::ids::Zxid;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::{SnapshotFile, list_logs, list_snapshots};
use roo_store::recovery::Loader;
use roo_store::store::Store;

use super::{SimEvent, World};
use crate::storage::{LoadedHistory, WORKER_LANE};

/// How often a pass looks whether it can continue.
const POLL_US: u64 = 2_000;

/// A pass that is under way.
#[derive(Debug)]
pub struct Scrub {
    scrubber: Scrubber,
    /// The end of the log when the pass began.
    last: Zxid,
    /// [`crate::damage::DiskHealth::faults`] when the pass began.
    faults: u64,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Check(Pass),
    AwaitCommit(Repair),
    AwaitSnapshot(Repair),
}

/// Runs a step, and also returns the damage that it has recorded.
fn with_finding<T>(store: &mut Store, step: impl FnOnce(&mut Store) -> T) -> (T, Option<String>) {
    let before = store.health().findings.last().cloned();
    let result = step(store);
    let after = store.health().findings.last();
    let new = after.filter(|it| Some(*it) != before.as_ref());
    (result, new.map(|it| it.what.clone()))
}

fn verify_snapshot(disk: &dyn Disk, file: &SnapshotFile) -> Result<(), StoreError> {
    LoadedHistory::default().load_snapshot(disk, file).map(drop)
}

impl World {
    /// Begins a pass on a server, preferably a damaged one.
    pub(crate) fn begin_scrub(&mut self) {
        let is_damaged = |at: &usize| self.servers[*at].health.is_damaged;
        let damaged = (0..self.servers.len()).find(is_damaged);
        let server = damaged.unwrap_or_else(|| self.victim());
        let process = &mut self.servers[server];
        if process.paused || process.scrub.is_some() || !process.storage.keeps_log() {
            return;
        }
        let (now, life) = (process.storage.host.now, process.life);
        let Some(store) = process.storage.idle_store() else {
            return;
        };
        let (mut scrubber, last) = (Scrubber::default(), store.last());
        let (pass, finding) = with_finding(store, |store| scrubber.begin(store, now));
        self.on_finding(server, finding);
        let Ok(pass) = pass else {
            return;
        };
        self.servers[server].scrub = Some(Scrub {
            scrubber,
            last,
            faults: self.servers[server].health.faults,
            stage: Stage::Check(pass),
        });
        let us = self.rng.pick(&[0, 1_000, 100_000]);
        self.after(us, SimEvent::Scrub { server, life });
    }

    pub(super) fn continue_scrub(&mut self, server: usize, life: u64) {
        let process = &mut self.servers[server];
        if process.life != life {
            return;
        }
        let can_continue = !process.paused && process.storage.busy[WORKER_LANE].is_none();
        if let Some(scrub) = process.scrub.take_if(|_| can_continue) {
            self.servers[server].scrub = self.scrub_step(server, scrub);
        }
        if self.servers[server].scrub.is_some() {
            self.after(POLL_US, SimEvent::Scrub { server, life });
        }
    }

    /// Returns the pass, unless it has ended. A server only logs a failed repair, and tries again later.
    fn scrub_step(&mut self, server: usize, mut scrub: Scrub) -> Option<Scrub> {
        let process = &mut self.servers[server];
        let (has_leader, applied) = (process.epoch().is_some(), process.state_zxid);
        let storage = &mut process.storage;
        let disk: Arc<dyn Disk> = Arc::new(storage.host.disk.clone());
        let (dir, now, published) = (storage.host.data_dir(), storage.host.now, storage.published);
        let store = storage.idle_store()?;
        scrub.stage = match scrub.stage {
            Stage::Check(pass) => {
                let pass = pass.check(&disk, &dir, &verify_snapshot);
                let is_unchanged = store.last() == scrub.last;
                let (repair, finding) =
                    with_finding(store, |store| scrub.scrubber.begin_repair(pass, store, now));
                self.on_finding(server, finding);
                let repair = repair.ok()?;
                if repair.is_none() && is_unchanged {
                    self.check_restart(server, scrub.faults, scrub.last);
                }
                Stage::AwaitCommit(repair?)
            }
            Stage::AwaitCommit(repair) if repair.can_take_snapshot(has_leader, applied) => {
                storage.published = None;
                self.snapshot(server);
                Stage::AwaitSnapshot(repair)
            }
            Stage::AwaitSnapshot(repair) if published >= Some(repair.last_zxid()) => {
                let mut snapshots = list_snapshots(&*disk, &dir.snapshots).ok()?.into_iter();
                let snapshot = snapshots.find(|it| Some(it.zxid) == published && !it.temporary)?;
                let repair = repair.verify(&*disk, snapshot, &verify_snapshot);
                let finished = repair.finish(
                    &mut scrub.scrubber,
                    store,
                    &*disk,
                    &dir,
                    Some(crate::storage::PURGE),
                    now,
                );
                finished.ok()?;
                let last = store.last();
                self.counts.reach("repaired by a scrub");
                self.check_restart(server, scrub.faults, last);
                return None;
            }
            waiting @ (Stage::AwaitCommit(_) | Stage::AwaitSnapshot(_)) => waiting,
        };
        Some(scrub)
    }

    /// Checks that a scrub doesn't take the server's own changes to its files for damage.
    fn on_finding(&mut self, server: usize, finding: Option<String>) {
        let Some(finding) = finding else {
            return;
        };
        self.say(|_| format!("server {} scrubs: {finding}", server + 1));
        if !self.servers[server].health.was_damaged {
            let what = format!(
                "server {} has intact files, but finds: {finding}",
                server + 1
            );
            self.break_rule("scrub", what);
        }
    }

    /// Checks that a server could restart with all its data after a pass, unless there is new damage.
    /// Its history ends at `last`.
    fn check_restart(&mut self, server: usize, faults: u64, last: Zxid) {
        let process = &self.servers[server];
        if !process.health.is_damaged || process.health.faults != faults {
            return;
        }
        let mut copy = process.storage.after_kill(&self.options);
        // A failed write can leave a log without records. A scrub skips it until the history has passed
        // it, because it looks like a log that is just being created.
        let (disk, dir) = (&copy.host.disk, copy.host.data_dir());
        let mut logs = list_logs(disk, &dir.logs).unwrap_or_default();
        if let Some(newest) = logs.pop_if(|it| it.zxid > last) {
            _ = disk.remove(&newest.path);
        }
        let problem = match copy.start(process.id, &self.options, &mut self.rng) {
            Err(error) => error.to_string(),
            Ok(found) if found.node.opened.recovering.is_some() => {
                format!("{:?}", found.node.opened.recovery_reasons)
            }
            Ok(found) if !found.history().starts_with(&process.durable) => "a loss".to_owned(),
            Ok(_) => return,
        };
        let what = format!("a restart of server {} finds {problem}", server + 1);
        self.break_rule("scrub", what);
    }
}

#[cfg(test)]
mod tests {
    use crate::run::tests::run_seeds;

    #[test]
    fn scrubs_repair_damaged_files() {
        let counts = run_seeds(10, |options| {
            *options = options.clone().plain();
            (options.clients, options.rot, options.scrubs) = (0, 3_000, 20_000);
        });
        assert!(
            counts.reached.contains_key("repaired by a scrub"),
            "{counts:?}"
        );
    }
}
