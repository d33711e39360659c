//! Records what users did with the recipes and checks that it's consistent. Whatever can be
//! compared with the committed data is checked after each step, the rest at the end of the run.

use std::collections::{BTreeMap, BTreeSet};

use roo_client::Zxid;

use super::barriers::{BarrierChecker, RuleViolation};
use super::followers::CacheChecker;
use crate::oracle::Oracle;

/// How many leases the semaphore has.
pub const PERMITS: usize = 2;

/// Something that a user holds through a node, such as a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub what: ClaimKind,
    pub node: String,
    /// The zxid at which the node was created.
    pub token: Zxid,
}

/// The kind of thing that is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClaimKind {
    Lock,
    Reader,
    Writer,
    Leader,
    Lease,
    Member,
}

impl ClaimKind {
    /// Whether two of these must not be held at once.
    const fn excludes(self, other: Self) -> bool {
        matches!(
            (self, other),
            (Self::Lock, Self::Lock)
                | (Self::Member, Self::Member)
                | (Self::Leader, Self::Leader)
                | (Self::Writer, Self::Writer | Self::Reader)
                | (Self::Reader, Self::Writer)
        )
    }
}

#[derive(Debug, Default)]
pub struct Ledger {
    claims: Vec<Claim>,
    tokens: BTreeSet<(ClaimKind, Zxid)>,
    /// The highest token that an external resource has seen.
    outside: Zxid,
    /// The first violation: the rule, and how it was broken.
    broken: Option<RuleViolation>,
    /// Claims since the last check.
    fresh: Vec<Claim>,
    /// The sums that additions returned.
    sums: BTreeSet<i64>,
    /// Additions that are under way or whose outcome is unknown, including those of dead processes.
    pub unsure_additions: i64,
    /// The same for pops, each of which may have removed an item.
    pub unsure_pops: usize,
    /// How many named changes are complete.
    pub named_done: i64,
    /// The named change that each user is making.
    pub named_pending: BTreeMap<usize, u64>,
    /// Items whose `put` has succeeded.
    put: BTreeSet<String>,
    /// Items whose `put` may have taken effect.
    put_unsure: BTreeSet<String>,
    /// Items whose removal was confirmed.
    removed: BTreeSet<String>,
    /// Items that may have been removed.
    removed_unsure: BTreeSet<String>,
    ids: BTreeSet<i64>,
    /// What happened at gates, at double barriers and in the group.
    pub barriers: BarrierChecker,
    /// What the followers of the configuration saw.
    pub followers: CacheChecker,
    /// What each user is doing.
    pub doing: BTreeSet<(usize, &'static str)>,
    /// How often each thing was done.
    pub counts: BTreeMap<&'static str, u64>,
}

impl Ledger {
    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub(super) fn fail(&mut self, rule: &'static str, what: String) {
        self.broken.get_or_insert((rule, what));
    }

    /// Records that a user holds something.
    pub fn claim(&mut self, claim: Claim) {
        if !self.tokens.insert((claim.what, claim.token)) {
            self.fail("fencing tokens", format!("{claim:?} has an old token"));
        }
        self.count("claims");
        self.fresh.push(claim.clone());
        self.claims.push(claim);
    }

    /// Removes a claim whose holder has lost it or is about to give it up.
    pub fn give_up(&mut self, claim: &Claim) {
        self.claims.retain(|other| other != claim);
    }

    /// Checks new claims against what is committed.
    pub fn check(&mut self, oracle: &Oracle) -> Result<(), RuleViolation> {
        let is_there = |claim: &Claim| {
            let last = Zxid(i64::MAX);
            let is_its_own = claim.what != ClaimKind::Member
                || oracle.first_change(&claim.node, claim.token).is_none();
            is_its_own && oracle.value_at(&claim.node, last).is_some()
        };
        for claim in std::mem::take(&mut self.fresh) {
            if self.broken.is_some() || !is_there(&claim) {
                continue;
            }
            let others = self.claims.iter().filter(|other| **other != claim);
            let mut leases = 1;
            let mut conflict = None;
            for other in others.filter(|other| is_there(other)) {
                leases += usize::from(other.what == ClaimKind::Lease);
                if claim.what.excludes(other.what) {
                    conflict = Some(format!("{claim:?} beside {other:?}"));
                }
            }
            if let Some(what) = conflict {
                self.fail("mutual exclusion", what);
            } else if claim.what == ClaimKind::Lease && leases > PERMITS {
                self.fail("permits", format!("{claim:?} is one of {leases}"));
            }
        }
        if let Err((rule, what)) = self.barriers.check(oracle) {
            self.fail(rule, what);
        }
        if let Err((rule, what)) = self.followers.check(oracle) {
            self.fail(rule, what);
        }
        self.broken.clone().map_or(Ok(()), Err)
    }

    /// A holder writes to an external resource, which checks fencing tokens if `checks_token` is set.
    pub fn write_outside(&mut self, token: Zxid, checks_token: bool) {
        if token >= self.outside {
            self.outside = token;
            self.count("writes outside");
        } else if checks_token {
            self.count("late writes refused");
        } else {
            let what = format!("{token} wrote outside behind {}", self.outside);
            self.fail("fencing order", what);
        }
    }

    /// Records the sum that an addition of 1 returned.
    pub fn added(&mut self, sum: i64) {
        self.count("additions");
        if !self.sums.insert(sum) {
            self.fail("exact counts", format!("the sum {sum} was given twice"));
        }
    }

    /// Records that an item is in the queue, or may be.
    pub fn was_put(&mut self, item: String, is_sure: bool) {
        self.count("items put");
        if is_sure {
            self.put.insert(item);
        } else {
            self.put_unsure.insert(item);
        }
    }

    /// Records that an item was taken from the queue to be processed.
    pub fn was_taken(&mut self, item: &str) {
        self.count("items taken");
        if self.removed.contains(item) {
            let what = format!("{item} was given although it was removed before");
            self.fail("queue", what);
        }
    }

    /// Records that an item was removed, or may have been.
    pub fn was_removed(&mut self, item: String, is_sure: bool) {
        if !is_sure {
            self.removed_unsure.insert(item);
        } else if !self.removed.insert(item.clone()) {
            self.fail("queue", format!("{item} was removed twice"));
        }
    }

    /// Records an id that was drawn.
    pub fn drew(&mut self, id: i64) {
        self.count("ids");
        if !self.ids.insert(id) {
            self.fail("ids", format!("{id} was given twice"));
        }
    }

    /// Checks everything at the end of the run.
    pub fn check_all(&mut self, oracle: &Oracle) -> Result<(), RuleViolation> {
        self.check(oracle)?;
        self.check_fenced(oracle, "/ledger");
        self.check_fenced(oracle, "/term");
        self.check_counters(oracle);
        self.check_queue(oracle);
        self.check_leftovers(oracle);
        self.broken.clone().map_or(Ok(()), Err)
    }

    /// Checks the `token count` values that holders wrote while they were protected: tokens never
    /// decrease, and no holder has missed the previous count.
    fn check_fenced(&mut self, oracle: &Oracle, path: &'static str) {
        let mut last = (0, 0);
        // The node is created empty.
        for data in oracle.history(path).skip(1) {
            let text = String::from_utf8_lossy(data);
            let found = text.split_once(' ').and_then(|(token, count)| {
                Some((token.parse::<i64>().ok()?, count.parse::<i64>().ok()?))
            });
            let Some((token, count)) = found else {
                return self.fail("fencing order", format!("{path} holds {text}"));
            };
            if token < last.0 || count != last.1 + 1 {
                let what = format!("{path}: {token} {count} behind {} {}", last.0, last.1);
                return self.fail("fencing order", what);
            }
            last = (token, count);
        }
        *self.counts.entry("fenced writes").or_default() += u64::try_from(last.1).unwrap_or(0);
    }

    fn check_counters(&mut self, oracle: &Oracle) {
        let last = |path| {
            let data = oracle.history(path).last();
            let data = data.and_then(|data| <[u8; 8]>::try_from(data).ok());
            data.map_or(0, i64::from_be_bytes)
        };
        let (count, named) = (last("/count"), last("/named"));
        let sure = i64::try_from(self.sums.len()).unwrap_or(i64::MAX);
        if count < sure || count > sure + self.unsure_additions {
            let what = format!(
                "{count} after {sure} additions and {}",
                self.unsure_additions
            );
            self.fail("exact counts", format!("{what} that are not known"));
        }
        if self.sums.last().is_some_and(|sum| *sum > count) {
            self.fail("exact counts", format!("a sum was more than {count}"));
        }
        if named != self.named_done {
            let what = format!("{named} after {} named changes", self.named_done);
            self.fail("exact counts", what);
        }
    }

    fn check_queue(&mut self, oracle: &Oracle) {
        let mut times: BTreeMap<String, usize> = BTreeMap::new();
        for data in oracle.created_below("/q/") {
            let item = String::from_utf8_lossy(data).into_owned();
            *times.entry(item).or_default() += 1;
        }
        for (item, times) in &times {
            if *times > 1 {
                return self.fail("queue", format!("{item} was put {times} times"));
            }
            if !self.put.contains(item) && !self.put_unsure.contains(item) {
                return self.fail("queue", format!("{item} was put, and nobody says so"));
            }
        }
        let lost = self
            .put
            .iter()
            .filter(|item| !self.removed.contains(*item) && !self.removed_unsure.contains(*item));
        let lost: Vec<&String> = lost.collect();
        if lost.len() > self.unsure_pops {
            let what = format!(
                "{lost:?} never came out, with {} unsure pops",
                self.unsure_pops
            );
            self.fail("queue", what);
        }
    }

    /// Checks that finished users have left no nodes behind.
    fn check_leftovers(&mut self, oracle: &Oracle) {
        if let Some(node) = Self::leftover(oracle) {
            let what = format!("{node} is left behind");
            self.fail("leftovers", what);
        }
    }

    /// A node that is no longer needed.
    pub fn leftover(oracle: &Oracle) -> Option<&str> {
        let directories = [
            "/lock/",
            "/rw/",
            "/lead/",
            "/sem/leases/",
            "/sem/locks/",
            "/q-locks/",
            "/q/",
            "/group/",
            "/one/",
        ];
        directories
            .iter()
            .find_map(|below| oracle.present_below(below).next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(what: ClaimKind, token: i64) -> Claim {
        Claim {
            what,
            node: format!("/node-{token}"),
            token: Zxid(token),
        }
    }

    fn verdict(work: impl FnOnce(&mut Ledger)) -> Option<&'static str> {
        let mut ledger = Ledger::default();
        work(&mut ledger);
        ledger
            .check_all(&Oracle::default())
            .err()
            .map(|(rule, _)| rule)
    }

    #[test]
    fn consistent_histories_are_accepted() {
        let found = verdict(|ledger| {
            ledger.claim(claim(ClaimKind::Lock, 1));
            ledger.give_up(&claim(ClaimKind::Lock, 1));
            ledger.claim(claim(ClaimKind::Lock, 2));
            ledger.write_outside(Zxid(2), false);
            ledger.write_outside(Zxid(1), true);
            ledger.drew(1);
            ledger.drew(2);
        });
        assert_eq!(found, None);
    }

    #[test]
    fn fires_on_late_writes() {
        let found = verdict(|ledger| {
            ledger.write_outside(Zxid(2), false);
            ledger.write_outside(Zxid(1), false);
        });
        assert_eq!(found, Some("fencing order"));
    }

    #[test]
    fn fires_when_a_token_is_issued_twice() {
        let found = verdict(|ledger| {
            ledger.claim(claim(ClaimKind::Leader, 1));
            ledger.claim(claim(ClaimKind::Leader, 1));
        });
        assert_eq!(found, Some("fencing tokens"));
    }

    #[test]
    fn fires_when_an_addition_item_or_id_is_lost_or_duplicated() {
        let twice = verdict(|ledger| {
            ledger.added(1);
            ledger.added(1);
        });
        assert_eq!(twice, Some("exact counts"));
        // The counter itself is still at 0.
        assert_eq!(verdict(|ledger| ledger.added(1)), Some("exact counts"));
        assert_eq!(
            verdict(|ledger| ledger.named_done = 1),
            Some("exact counts")
        );
        assert_eq!(
            verdict(|ledger| ledger.was_put("x".into(), true)),
            Some("queue")
        );
        let again = verdict(|ledger| {
            ledger.was_removed("x".into(), true);
            ledger.was_taken("x");
        });
        assert_eq!(again, Some("queue"));
        let ids = verdict(|ledger| {
            ledger.drew(1);
            ledger.drew(1);
        });
        assert_eq!(ids, Some("ids"));
    }
}
