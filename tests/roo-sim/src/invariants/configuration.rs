//! Rules for ensembles that change. Each version is one ensemble, the same on every server, and
//! equals the zxid of the transaction that made it. No server goes back to an older ensemble while
//! it runs. Of two leaders, at most one can still commit anything, whichever ensembles they count.

use std::collections::BTreeMap;
use std::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;

use super::is_quorum;
use crate::fact::Fact;

/// A leader's epoch, and the ensembles of which it needs quorums.
type Leadership = (u32, Vec<Arc<Ensemble>>);

#[derive(Clone, Debug, Default)]
pub struct Configuration {
    /// By version, without version 0: that is each server's own configuration.
    known: BTreeMap<i64, Arc<Ensemble>>,
    /// The run of each server's process, and the version in force there.
    active: BTreeMap<ServerId, (u64, i64)>,
    leading: BTreeMap<ServerId, Leadership>,
    promised: BTreeMap<ServerId, u32>,
    /// The ensemble of the very first leader, if no transaction made it.
    first: Option<Arc<Ensemble>>,
}

impl Configuration {
    pub fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Reconfigures { entry, after, .. } => {
                if after.version == entry.zxid.0 {
                    return Ok(());
                }
                let version = after.version;
                Err(format!(
                    "{entry:?} makes an ensemble of version {version:x}"
                ))
            }
            Fact::InForce {
                server,
                life,
                ensemble,
            } => self.make_active(*server, *life, ensemble),
            Fact::Leads {
                server,
                epoch,
                ensembles,
            } => {
                if ensembles.is_empty() {
                    self.leading.remove(server);
                    return Ok(());
                }
                self.check_first(*server, ensembles)?;
                let leading = (*epoch, ensembles.clone());
                self.leading.insert(*server, leading);
                self.check_leaders()
            }
            Fact::Promised { server, epoch } => {
                let promised = self.promised.entry(*server).or_default();
                *promised = (*promised).max(*epoch);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn make_active(
        &mut self,
        server: ServerId,
        life: u64,
        ensemble: &Arc<Ensemble>,
    ) -> Result<(), String> {
        let version = ensemble.version;
        if version != 0 {
            let known = self.known.entry(version);
            let known = known.or_insert_with(|| Arc::clone(ensemble));
            if known != ensemble {
                return Err(format!(
                    "version {version:x} is {ensemble:?} at server {} and {known:?} elsewhere",
                    server.0
                ));
            }
        }
        match self.active.insert(server, (life, version)) {
            Some((same, newer)) if same == life && newer > version => Err(format!(
                "server {} goes from version {newer:x} back to {version:x}",
                server.0
            )),
            _ => Ok(()),
        }
    }

    /// Whether any server has led yet.
    pub const fn has_begun(&self) -> bool {
        self.first.is_some()
    }

    /// Whether any server has accepted an epoch yet.
    pub fn has_promises(&self) -> bool {
        self.promised.values().any(|epoch| *epoch > 0)
    }

    /// Each server has its own initial ensemble, but all leaders must lead in the same one.
    fn check_first(&mut self, server: ServerId, ensembles: &[Arc<Ensemble>]) -> Result<(), String> {
        let Some(led) = ensembles.first().filter(|led| led.version == 0) else {
            return Ok(());
        };
        let first = self.first.get_or_insert_with(|| Arc::clone(led));
        if led.has_same_quorums(first) {
            return Ok(());
        }
        Err(format!(
            "server {} leads in {led:?}, and the first ensemble was {first:?}",
            server.0
        ))
    }

    /// Of two leaders, the one with the earlier epoch must lack a quorum that would still follow
    /// it.
    fn check_leaders(&self) -> Result<(), String> {
        let mut deciding: Option<(&ServerId, u32)> = None;
        for (server, (epoch, ensembles)) in &self.leading {
            let hears = |id| {
                self.promised
                    .get(&id)
                    .is_none_or(|promised| promised <= epoch)
            };
            let mut all = ensembles.iter();
            if !all.all(|ensemble| is_quorum(ensemble, hears)) {
                continue;
            }
            if let Some((other, earlier)) = deciding {
                return Err(format!(
                    "server {} in epoch {epoch} and server {} in epoch {earlier} can both decide",
                    server.0, other.0
                ));
            }
            deciding = Some((server, *epoch));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fact::Entry;
    use crate::invariants::tests::ensemble;

    fn leads(server: i64, epoch: u32, ensembles: &[&Arc<Ensemble>]) -> Fact {
        Fact::Leads {
            server: ServerId(server),
            epoch,
            ensembles: ensembles.iter().map(|e| Arc::clone(e)).collect(),
        }
    }

    fn active(server: i64, life: u64, ensemble: Arc<Ensemble>) -> Fact {
        Fact::InForce {
            server: ServerId(server),
            life,
            ensemble,
        }
    }

    #[test]
    fn fires_when_a_version_is_ambiguous_or_differs_from_its_transaction() {
        let mut invariant = Configuration::default();
        invariant
            .observe(&active(1, 0, ensemble(5, &[1, 2])))
            .unwrap();
        let other = active(2, 0, ensemble(5, &[1, 3]));
        assert!(invariant.observe(&other).is_err());
        let change = |version| Fact::Reconfigures {
            entry: Entry::new(0, 7, 1),
            before: ensemble(0, &[1]),
            after: ensemble(version, &[1]),
        };
        assert!(invariant.observe(&change(7)).is_ok());
        assert!(invariant.observe(&change(6)).is_err());
    }

    #[test]
    fn fires_on_two_initial_ensembles() {
        let (first, other) = (ensemble(0, &[1, 2, 3]), ensemble(0, &[4]));
        let mut invariant = Configuration::default();
        invariant.observe(&leads(1, 1, &[&first])).unwrap();
        let mut sound = invariant.clone();
        assert!(sound.observe(&leads(1, 2, &[&first])).is_ok());
        let error = invariant.observe(&leads(4, 2, &[&other])).unwrap_err();
        assert!(error.contains("the first ensemble was"), "{error}");
    }

    #[test]
    fn fires_when_a_running_server_reverts_to_an_older_ensemble() {
        let mut invariant = Configuration::default();
        invariant
            .observe(&active(1, 0, ensemble(5, &[1, 2])))
            .unwrap();
        let back = |life| active(1, life, ensemble(4, &[1]));
        assert!(invariant.clone().observe(&back(0)).is_err());
        assert!(invariant.observe(&back(1)).is_ok());
    }

    #[test]
    fn fires_when_two_leaders_can_decide() {
        let (old, new) = (ensemble(0, &[1, 2, 3]), ensemble(5, &[3, 4, 5]));
        let mut invariant = Configuration::default();
        invariant.observe(&leads(1, 1, &[&old])).unwrap();
        for server in [3, 4] {
            let server = ServerId(server);
            let promised = Fact::Promised { server, epoch: 2 };
            invariant.observe(&promised).unwrap();
        }
        // Servers 1 and 2 have promised nothing.
        assert!(invariant.clone().observe(&leads(4, 2, &[&new])).is_err());
        let promised = Fact::Promised {
            server: ServerId(2),
            epoch: 2,
        };
        let mut sound = invariant.clone();
        sound.observe(&promised).unwrap();
        assert!(sound.observe(&leads(4, 2, &[&new])).is_ok());
        // A leader that needs quorums of both ensembles lacks one of them.
        invariant.observe(&leads(1, 1, &[&old, &new])).unwrap();
        assert!(invariant.observe(&leads(4, 2, &[&new])).is_ok());
    }
}
