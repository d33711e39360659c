//! Why enough voters to form a quorum elect no leader: some of them are recovering. The log and
//! `roo status` say it in the same words.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Zxid};
use roo_proto::recovery::Position;
use roo_units::server_list;
use serde::{Deserialize, Serialize};

use crate::hexadecimal::zxid;

/// What an ensemble waits for, as one of its servers sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Waiting {
    /// The voters that don't take part in the election.
    pub missing: Vec<i64>,
    /// The recovering voters; if none is missing, only those that had come furthest.
    pub recovering: Vec<i64>,
    /// The one to begin with: the recovering voter that has the most data left.
    pub first: i64,
    /// The last change that any of these is known to have had; `None` if they are all empty.
    #[serde(with = "zxid")]
    pub had: Option<Zxid>,
}

/// What a server knows about the voters in an election, including itself.
#[derive(Clone, Debug)]
pub struct Voters {
    /// Those that don't take part.
    pub missing: BTreeSet<ServerId>,
    /// Those that are recovering, and how far they had come.
    pub recovering: Vec<(ServerId, Position)>,
    /// How far their histories go now.
    pub positions: BTreeMap<ServerId, Position>,
    /// The position of the server's candidate, if it has one.
    pub offered: Option<Position>,
    /// Whether `roo recover` has been run on any of them.
    pub is_forced: bool,
}

impl Waiting {
    /// Returns `None` if `roo recover` wouldn't help.
    #[must_use]
    pub fn of(ensemble: &Ensemble, voters: Voters) -> Option<Self> {
        let Voters {
            missing,
            mut recovering,
            positions,
            offered,
            is_forced,
        } = voters;
        let present: BTreeSet<_> = ensemble
            .voters()
            .filter(|id| !missing.contains(id))
            .collect();
        recovering.retain(|(id, _)| present.contains(id));
        recovering.sort_unstable();
        let mut intact = present.clone();
        intact.retain(|id| recovering.iter().all(|(other, _)| other != id));
        let is_quorum = |ids| ensemble.tolerated_failures(ids).is_some();
        let (first, _) = *recovering
            .iter()
            .max_by_key(|(id, had)| (positions.get(id), *had, Reverse(*id)))?;
        // A forced server counts as intact, but doesn't vote for less than another voter has.
        let is_awaited = is_forced
            && intact
                .iter()
                .all(|id| positions.get(id) < positions.get(&first));
        if !is_quorum(&present) || (is_quorum(&intact) && !is_awaited) {
            return None;
        }
        let latest = recovering.iter().map(|(_, had)| *had).max()?;
        if missing.is_empty() {
            if latest <= offered.unwrap_or_default() {
                return None;
            }
            recovering.retain(|(_, had)| *had == latest);
        }
        Some(Self {
            first: first.0,
            missing: missing.iter().map(|id| id.0).collect(),
            recovering: recovering.iter().map(|(id, _)| id.0).collect(),
            had: (latest != Position::default()).then_some(latest.zxid),
        })
    }
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |ids: &[i64]| server_list(&Vec::from_iter(ids.iter().map(i64::to_string)));
        let (missing, recovering) = (names(&self.missing), names(&self.recovering));
        if self.missing.is_empty() {
            write!(
                f,
                "the ensemble waits for the changes up to {} that {recovering} had: all voters take \
                 part, but none can provide them. Put the lost files back, and restart {recovering}",
                self.had.unwrap_or_default()
            )?;
        } else {
            let is = if self.recovering.len() == 1 {
                "is"
            } else {
                "are"
            };
            write!(
                f,
                "the ensemble waits for {missing}, which may have writes that the others lack, \
                 because {recovering} {is} recovering. Start {missing}"
            )?;
        }
        let place = if self.missing.is_empty() || self.recovering.len() == 1 {
            names(&[self.first])
        } else {
            format!("one server at a time, first on server {}", self.first)
        };
        write!(
            f,
            ". If that is impossible, run `roo recover zoo.cfg` on {place}; with \
             --accept-data-loss, that can lose acknowledged writes"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recovering voters are pairs of an id and the counter that it had. Server N has N records left.
    fn voters(missing: &[i64], recovering: &[(i64, u32)], offered: u32) -> Voters {
        let at = |counter| Position::of(Zxid::new(1, counter));
        let recovering = recovering.iter().map(|(id, had)| (ServerId(*id), at(*had)));
        Voters {
            missing: missing.iter().copied().map(ServerId).collect(),
            recovering: recovering.collect(),
            positions: [1, 2, 3]
                .map(|id: u32| (ServerId(id.into()), at(id)))
                .into(),
            offered: Some(at(offered)),
            is_forced: false,
        }
    }

    fn ensemble() -> Ensemble {
        Ensemble::parse("server.1=a:1\nserver.2=b:1\nserver.3=c:1").unwrap()
    }

    fn waiting(missing: &[i64], recovering: &[(i64, u32)], offered: u32) -> Option<Waiting> {
        Waiting::of(&ensemble(), voters(missing, recovering, offered))
    }

    #[test]
    fn the_server_with_the_most_data_is_forced_first() {
        let text = waiting(&[3], &[(1, 9), (2, 5)], 1).unwrap().to_string();
        assert!(text.contains("at a time, first on server 2;"), "{text}");
        let text = waiting(&[], &[(2, 9), (3, 8)], 1).unwrap().to_string();
        assert!(text.contains("zoo.cfg` on server 3;"), "{text}");
        let others_forced = Voters {
            is_forced: true,
            ..voters(&[], &[(3, 9)], 0)
        };
        assert_eq!(Waiting::of(&ensemble(), others_forced).unwrap().first, 3);
    }

    #[test]
    fn recover_is_only_offered_where_it_helps() {
        assert_eq!(waiting(&[3], &[], 5), None, "nobody is recovering");
        assert_eq!(
            waiting(&[], &[(2, 9)], 5),
            None,
            "the intact ones are a quorum"
        );
        assert_eq!(
            waiting(&[1, 3], &[(2, 9)], 5),
            None,
            "there is no quorum anyway"
        );
        assert_eq!(waiting(&[], &[(2, 5), (3, 4)], 5), None, "nothing is lost");
        assert_eq!(
            waiting(&[3], &[(3, 9)], 5),
            None,
            "the recovering one has stopped"
        );
        let one_missing = waiting(&[3], &[(2, 4)], 5).unwrap();
        assert_eq!(
            (one_missing.missing, one_missing.recovering),
            (vec![3], vec![2])
        );
        let lost = waiting(&[], &[(2, 9), (3, 4)], 5).unwrap();
        assert_eq!(
            (lost.recovering, lost.had),
            (vec![2], Some(Zxid::new(1, 9)))
        );
    }
}
