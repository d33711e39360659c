//! Whatever is delivered anywhere survives a crash of every server: a quorum of the voters has it
//! on disk. Violations are the "bad acks" of the specifications. A change of the ensemble, and
//! whatever puts it in force, needs quorums of both the old and the new ensemble.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Zxid};

use super::is_quorum;
use crate::fact::{Entry, EntryMap, Fact};

#[derive(Clone, Debug, Default)]
pub struct Durability {
    /// The ensemble in force after the last transaction that was checked.
    active: Arc<Ensemble>,
    /// Each change of the ensemble: the old one and the new one.
    changes: EntryMap<(Arc<Ensemble>, Arc<Ensemble>)>,
    /// Changes that have been in force somewhere. Servers that had them on disk may lose those
    /// disks, because others have them by then.
    settled: BTreeSet<Zxid>,
    disks: BTreeMap<ServerId, Vec<Entry>>,
    /// Transactions that were on a lost disk, and hadn't been delivered then. The server's
    /// acknowledgement still counts, because a leader can't know about the loss, but only up to
    /// the epoch that the server had accepted.
    lost: Vec<(ServerId, Entry)>,
    /// The highest epoch that each server has accepted.
    promised: BTreeMap<ServerId, u32>,
    checked: usize,
    delivered: BTreeMap<ServerId, usize>,
}

impl Durability {
    /// A checker for runs that begin with this ensemble.
    pub fn new(first: &Arc<Ensemble>) -> Self {
        Self {
            active: Arc::clone(first),
            ..Self::default()
        }
    }

    /// The ensemble in force after the last committed transaction.
    pub const fn active(&self) -> &Arc<Ensemble> {
        &self.active
    }

    pub fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        match fact {
            // The first leader decides which ensemble is the initial one: operators may have
            // changed every configuration before any server served.
            Fact::Leads { ensembles, .. } if self.checked == 0 && self.changes.is_empty() => {
                if let Some(first) = ensembles.first().filter(|first| first.version == 0) {
                    self.active = Arc::clone(first);
                }
                Ok(())
            }
            Fact::DurableIs { server, history } => {
                self.disks.insert(*server, history.clone());
                Ok(())
            }
            Fact::Promised { server, epoch } => {
                let promised = self.promised.entry(*server).or_default();
                *promised = (*promised).max(*epoch);
                Ok(())
            }
            Fact::DiskLost { server } => {
                let disk = self.disks.remove(server).unwrap_or_default();
                let undelivered = disk.into_iter().skip(self.checked);
                self.lost.extend(undelivered.map(|entry| (*server, entry)));
                Ok(())
            }
            Fact::Durable { server, entry } => {
                self.disks.entry(*server).or_default().push(*entry);
                Ok(())
            }
            Fact::Serving {
                server,
                epoch,
                history,
            } => {
                let has_accepted = |id| self.promised.get(&id).is_some_and(|it| it >= epoch);
                self.lost.retain(|(id, _)| has_accepted(*id));
                self.delivered.insert(*server, 0);
                history
                    .iter()
                    .try_for_each(|entry| self.deliver(*server, *entry))
            }
            Fact::Delivered { server, entry, .. } => self.deliver(*server, *entry),
            Fact::Reconfigures {
                entry,
                before,
                after,
            } => {
                let pair = (Arc::clone(before), Arc::clone(after));
                self.changes.insert(*entry, pair);
                Ok(())
            }
            Fact::InForce {
                server, ensemble, ..
            } => self.make_active(*server, ensemble),
            _ => Ok(()),
        }
    }

    fn deliver(&mut self, server: ServerId, entry: Entry) -> Result<(), String> {
        let delivered = self.delivered.entry(server).or_default();
        let place = *delivered;
        *delivered += 1;
        if place < self.checked {
            return Ok(());
        }
        self.checked = place + 1;
        let has = |id| {
            let disk = self.disks.get(&id);
            disk.is_some_and(|disk| disk.get(place) == Some(&entry))
                || self.lost.contains(&(id, entry))
        };
        require(&self.active, has)
            .and_then(|()| match self.changes.get(&entry) {
                None => Ok(()),
                Some((_, after)) => {
                    self.active = Arc::clone(after);
                    require(after, has)
                }
            })
            .map_err(|few| format!("server {} delivered {entry:?}, which only {few}", server.0))
    }

    /// Checks an ensemble that has come into force, if a transaction made it.
    fn make_active(&mut self, server: ServerId, ensemble: &Ensemble) -> Result<(), String> {
        let zxid = Zxid(ensemble.version);
        if zxid.counter() == 0 || self.settled.contains(&zxid) {
            return Ok(());
        }
        let holds = |entry: Entry| {
            let (disks, lost) = (&self.disks, &self.lost);
            move |id| {
                let place = |disk: &Vec<Entry>| disk.binary_search_by_key(&zxid, |e| e.zxid);
                let disk = disks.get(&id);
                disk.is_some_and(|disk| place(disk).is_ok_and(|at| disk[at] == entry))
                    || lost.contains(&(id, entry))
            }
        };
        let made = self.changes.iter().filter(|(entry, _)| entry.zxid == zxid);
        let mut outcome = Err("nobody proposed".to_owned());
        for (entry, (before, after)) in made {
            let has = holds(*entry);
            outcome = require(before, has).and_then(|()| require(after, has));
            if outcome.is_ok() {
                break;
            }
        }
        outcome.map_err(|few| {
            format!(
                "at server {} the ensemble of {zxid} is in force, which only {few}",
                server.0
            )
        })?;
        self.settled.insert(zxid);
        Ok(())
    }
}

/// Requires that a quorum has something on disk. The error lists the voters that do.
fn require(ensemble: &Ensemble, has: impl Fn(ServerId) -> bool) -> Result<(), String> {
    if is_quorum(ensemble, &has) {
        return Ok(());
    }
    let holders: Vec<i64> = ensemble
        .voters()
        .filter(|id| has(*id))
        .map(|id| id.0)
        .collect();
    let voters: Vec<i64> = ensemble.voters().map(|id| id.0).collect();
    Err(format!("{holders:?} of the voters {voters:?} have on disk"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::tests::{delivered, ensemble, serving};

    const A: Entry = Entry::new(1, 1, 1);

    fn durable(server: i64, entry: Entry) -> Fact {
        let server = ServerId(server);
        Fact::Durable { server, entry }
    }

    #[test]
    fn fires_when_only_a_minority_has_a_delivered_transaction() {
        let mut invariant = Durability::new(&ensemble(0, &[1, 2, 3]));
        invariant.observe(&durable(1, A)).unwrap();
        assert!(invariant.clone().observe(&delivered(1, A)).is_err());
        invariant.observe(&durable(3, A)).unwrap();
        assert!(invariant.clone().observe(&delivered(1, A)).is_ok());
        let lost = Fact::DurableIs {
            server: ServerId(3),
            history: Vec::new(),
        };
        invariant.observe(&lost).unwrap();
        assert!(invariant.observe(&delivered(1, A)).is_err());
    }

    #[test]
    fn a_lost_disk_counts_only_for_what_was_on_it() {
        let later = Entry::new(1, 2, 2);
        let lost = Fact::DiskLost {
            server: ServerId(3),
        };
        let mut invariant = Durability::new(&ensemble(0, &[1, 2, 3]));
        for fact in [durable(1, A), durable(1, later), durable(3, A), lost] {
            invariant.observe(&fact).unwrap();
        }
        let in_a_later_epoch = serving(1, 2, &[A]);
        assert!(invariant.clone().observe(&in_a_later_epoch).is_err());
        assert!(invariant.observe(&delivered(1, A)).is_ok());
        assert!(invariant.observe(&delivered(1, later)).is_err());
    }

    #[test]
    fn fires_when_a_reconfiguration_lacks_a_majority_of_the_old_or_new_ensemble() {
        let (old, new) = (ensemble(0, &[1, 2, 3]), ensemble(A.zxid.0, &[3, 4, 5]));
        let mut invariant = Durability::new(&old);
        let change = Fact::Reconfigures {
            entry: A,
            before: old,
            after: Arc::clone(&new),
        };
        invariant.observe(&change).unwrap();
        let shown = [
            delivered(1, A),
            Fact::InForce {
                server: ServerId(1),
                life: 0,
                ensemble: new,
            },
        ];
        let fires = |invariant: &Durability| {
            let fired = |fact| invariant.clone().observe(fact).is_err();
            assert_eq!(fired(&shown[0]), fired(&shown[1]));
            fired(&shown[0])
        };
        for server in [1, 3] {
            invariant.observe(&durable(server, A)).unwrap();
        }
        assert!(fires(&invariant), "of the new one only 3 has it");
        invariant.observe(&durable(5, A)).unwrap();
        assert!(!fires(&invariant));
        let lost = Fact::DurableIs {
            server: ServerId(1),
            history: Vec::new(),
        };
        invariant.observe(&lost).unwrap();
        assert!(fires(&invariant), "of the old one only 3 has it");
    }
}
