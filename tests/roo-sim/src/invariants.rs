//! What must hold in every run. There is one file per property, named as in the Zab paper
//! (Junqueira, Reed, Serafini, DSN 2011) and the specifications of Ouyang et al. (EuroSys 2025).
//! Each has a test that violates it.

pub mod agreement;
pub mod commit_consistency;
pub mod conduct;
pub mod configuration;
pub mod durability;
pub mod global_primary_order;
pub mod history_consistency;
pub mod initial_history;
pub mod integrity;
pub mod local_primary_order;
pub mod primary_integrity;
pub mod primary_uniqueness;
pub mod total_order;

use std::collections::BTreeMap;
use std::sync::Arc;

use roo_proto::ensemble::{Ensemble, Voting};
use roo_proto::ids::ServerId;

use crate::fact::{Entry, Fact};

/// A property that was broken, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Its name.
    pub invariant: &'static str,
    /// How it was broken.
    pub what: String,
}

/// All checkers.
#[derive(Clone, Debug, Default)]
pub struct Invariants {
    pub primary_uniqueness: primary_uniqueness::PrimaryUniqueness,
    pub integrity: integrity::Integrity,
    pub agreement: agreement::Agreement,
    pub total_order: total_order::TotalOrder,
    pub local_primary_order: local_primary_order::LocalPrimaryOrder,
    pub global_primary_order: global_primary_order::GlobalPrimaryOrder,
    pub primary_integrity: primary_integrity::PrimaryIntegrity,
    pub initial_history: initial_history::InitialHistory,
    pub commit_consistency: commit_consistency::CommitConsistency,
    pub history_consistency: history_consistency::HistoryConsistency,
    pub durability: durability::Durability,
    pub configuration: configuration::Configuration,
    /// What each server has delivered since it last began to serve.
    delivered: BTreeMap<ServerId, Vec<Entry>>,
}

impl Invariants {
    /// All checkers, for runs that begin with this ensemble.
    pub fn new(first: &Arc<Ensemble>) -> Self {
        Self {
            durability: durability::Durability::new(first),
            ..Self::default()
        }
    }

    /// Passes a fact to every checker.
    pub fn observe(&mut self, fact: &Fact) -> Result<(), Violation> {
        named(
            "primary uniqueness (I-1)",
            self.primary_uniqueness.observe(fact),
        )?;
        match self.continuation(fact) {
            Some(facts) => facts.iter().try_for_each(|it| self.observe_order(it))?,
            None => self.observe_order(fact)?,
        }
        named("agreement (I-3)", self.agreement.observe(fact))?;
        named("initial history (I-8)", self.initial_history.observe(fact))?;
        named(
            "commit consistency (I-9)",
            self.commit_consistency.observe(fact),
        )?;
        named(
            "history consistency (I-10)",
            self.history_consistency.observe(fact),
        )?;
        named("durability", self.durability.observe(fact))?;
        named("configuration", self.configuration.observe(fact))
    }

    /// Passes a fact to the checkers that need no epochs. A standalone server has none, and uses the
    /// zxids of unacknowledged transactions again after a crash.
    pub fn observe_standalone(&mut self, fact: &Fact) -> Result<(), Violation> {
        named(
            "commit consistency (I-9)",
            self.commit_consistency.observe(fact),
        )?;
        named("durability", self.durability.observe(fact))
    }

    /// Passes a fact to the checkers that go through a server's history one transaction at a time.
    fn observe_order(&mut self, fact: &Fact) -> Result<(), Violation> {
        named("integrity (I-2)", self.integrity.observe(fact))?;
        named("total order (I-4)", self.total_order.observe(fact))?;
        named(
            "local primary order (I-5)",
            self.local_primary_order.observe(fact),
        )?;
        named(
            "global primary order (I-6)",
            self.global_primary_order.observe(fact),
        )?;
        named(
            "primary integrity (I-7)",
            self.primary_integrity.observe(fact),
        )
    }

    /// If a server begins to serve with all that it had delivered before, only the rest of its
    /// history has to be checked. Returns that as deliveries.
    fn continuation(&mut self, fact: &Fact) -> Option<Vec<Fact>> {
        match *fact {
            Fact::Delivered { server, entry, .. } => {
                self.delivered.entry(server).or_default().push(entry);
                None
            }
            Fact::Serving {
                server,
                epoch,
                ref history,
            } => {
                let before = self.delivered.insert(server, history.clone())?;
                let delivery = |entry: &Entry| Fact::Delivered {
                    server,
                    epoch,
                    entry: *entry,
                };
                let rest = history.strip_prefix(before.as_slice())?;
                Some(rest.iter().map(delivery).collect())
            }
            _ => None,
        }
    }
}

/// A checker that goes through each server's history one transaction at a time.
trait DeliveryChecker {
    /// Forgets what a server has delivered, because its whole history follows.
    fn reset(&mut self, server: ServerId);

    /// Checks the next transaction of a server.
    fn deliver(&mut self, server: ServerId, entry: Entry) -> Result<(), String>;

    /// Handles a fact that isn't a delivery.
    fn observe_other(&mut self, _: &Fact) -> Result<(), String> {
        Ok(())
    }

    fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Serving {
                server, history, ..
            } => {
                self.reset(*server);
                history
                    .iter()
                    .try_for_each(|entry| self.deliver(*server, *entry))
            }
            Fact::Delivered { server, entry, .. } => self.deliver(*server, *entry),
            _ => self.observe_other(fact),
        }
    }
}

fn named(invariant: &'static str, outcome: Result<(), String>) -> Result<(), Violation> {
    outcome.map_err(|what| Violation { invariant, what })
}

/// Whether a condition holds for a quorum: for more than half of the voters, or with groups, for
/// more than half of the weight in more than half of the groups that have any weight. This isn't
/// roo-zab's own function, because that one is under test.
pub(crate) fn is_quorum(ensemble: &Ensemble, has: impl Fn(ServerId) -> bool) -> bool {
    let Voting::Hierarchical { groups, weights } = &ensemble.voting else {
        let voters = ensemble.voters().count();
        return ensemble.voters().filter(|id| has(*id)).count() * 2 > voters;
    };
    let weight = |id: &ServerId| weights.get(id).copied().unwrap_or(1);
    let (mut lost, mut won) = (0, 0);
    for group in groups.values() {
        let all: u64 = group.iter().map(weight).sum();
        let held: u64 = group.iter().filter(|id| has(**id)).map(weight).sum();
        match held * 2 > all {
            true => won += 1,
            false => lost += u64::from(all > 0),
        }
    }
    won > lost
}

/// The first position where two histories differ; `None` if one is a prefix of the other.
pub(crate) fn fork(a: &[Entry], b: &[Entry]) -> Option<usize> {
    a.iter().zip(b).position(|(a, b)| a != b)
}

#[cfg(test)]
pub(crate) mod tests {
    use roo_proto::ensemble::{Member, MemberRole};

    use super::*;

    pub(crate) fn established(server: i64, epoch: u32, history: &[Entry]) -> Fact {
        Fact::Established {
            server: ServerId(server),
            epoch,
            history: history.to_vec(),
        }
    }

    pub(crate) fn serving(server: i64, epoch: u32, history: &[Entry]) -> Fact {
        Fact::Serving {
            server: ServerId(server),
            epoch,
            history: history.to_vec(),
        }
    }

    /// Server 1 broadcasts a transaction in that transaction's epoch.
    pub(crate) fn broadcast(entry: Entry) -> Fact {
        Fact::Broadcast {
            server: ServerId(1),
            epoch: entry.zxid.epoch(),
            entry,
        }
    }

    /// A server delivers a transaction in epoch 1.
    pub(crate) fn delivered(server: i64, entry: Entry) -> Fact {
        Fact::Delivered {
            server: ServerId(server),
            epoch: 1,
            entry,
        }
    }

    /// An ensemble with these voters.
    pub(crate) fn ensemble(version: i64, voters: &[i64]) -> Arc<Ensemble> {
        let member = Member {
            addresses: Vec::new(),
            role: MemberRole::Voter,
            client: None,
            secure_client: None,
        };
        let members = voters.iter().map(|id| (ServerId(*id), member.clone()));
        Arc::new(Ensemble {
            version,
            members: members.collect(),
            ..Ensemble::default()
        })
    }

    #[test]
    fn quorums_need_most_groups_and_ignore_groups_without_weight() {
        let mut grouped = Ensemble::clone(&ensemble(0, &[1, 2, 3, 4, 5, 6, 7]));
        let group = |ids: &[i64]| ids.iter().map(|id| ServerId(*id)).collect();
        grouped.voting = Voting::Hierarchical {
            groups: [
                (1, group(&[1, 4])),
                (2, group(&[2, 5])),
                (3, group(&[3, 6])),
                (4, group(&[7])),
            ]
            .into(),
            weights: [(ServerId(1), 2), (ServerId(7), 0)].into(),
        };
        let has = |ids: &[i64]| is_quorum(&grouped, |id| ids.contains(&id.0));
        assert!(has(&[1, 2, 5]));
        assert!(!has(&[1, 4, 2, 3]), "half of two groups is none of them");
        assert!(
            !has(&[4, 2, 5, 7]),
            "4 is a third of its group, 7 weighs nothing"
        );
    }
}
