//! Records what the recipes returned to their users, and checks that it's consistent.
//!
//! A single lock protects all records, so their order fits real time, but a thread may be blocked
//! between a reply and its record. The checks must not depend on how soon something is recorded:
//! - *Holding* is checked with two records of the holder: it acquired the lock, and later it asked
//!   whether it still held the lock, and it did. It certainly held the lock between these two
//!   records.
//! - *Order* is checked with versions and zxids.
//! - *Removal* is checked against calls that started after it was acknowledged.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use anyhow::{Context, Result, ensure};

/// All holds of a lock.
#[derive(Debug, Default)]
pub(super) struct LockHistory {
    /// The token of each hold, in the order in which they were recorded.
    holds: Vec<i64>,
    tokens: HashSet<i64>,
    /// The highest token that the external resource has seen.
    outside: i64,
    pub(super) refused: u64,
}

/// The index of a hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct HoldId(usize);

impl LockHistory {
    pub(super) fn count(&self) -> usize {
        self.holds.len()
    }

    /// Records that a user has acquired the lock.
    pub(super) fn acquired(&mut self, token: i64) -> Result<HoldId> {
        ensure!(
            self.tokens.insert(token),
            "token {token:x} was given to two holders"
        );
        self.holds.push(token);
        Ok(HoldId(self.holds.len() - 1))
    }

    /// The current time, as a number of holds. Get it before asking whether a lock is still held.
    pub(super) fn moment(&self) -> usize {
        self.holds.len()
    }

    /// Records that a user still held the lock at `moment` or later.
    pub(super) fn held(&self, hold: HoldId, moment: usize) -> Result<()> {
        let token = self.holds[hold.0];
        for other in &self.holds[hold.0 + 1..moment] {
            // A lower token belongs to a user that had lost the lock earlier without noticing.
            ensure!(
                *other < token,
                "token {other:x} was given while the holder with {token:x} held"
            );
        }
        Ok(())
    }

    /// Simulates a write to an external resource that refuses lower tokens than the highest one it
    /// has seen. Returns whether the write was accepted.
    pub(super) fn write_outside(&mut self, token: i64) -> bool {
        let takes = token >= self.outside;
        self.outside = self.outside.max(token);
        self.refused += u64::from(!takes);
        takes
    }
}

/// A node that only lock holders set, each time to `token count`, where the count is one more than
/// the previous one. The node's versions give the order of the writes.
#[derive(Debug, Default)]
pub(super) struct FencedNode {
    versions: BTreeMap<i32, (i64, i32)>,
}

impl FencedNode {
    /// The data that a holder writes after reading `read`.
    pub(super) fn next(token: i64, read: &str) -> Result<String> {
        let count = if read.is_empty() { 0 } else { parse(read)?.1 };
        Ok(format!("{token} {}", count + 1))
    }

    /// Records a version of the node that was read or written.
    pub(super) fn observe(&mut self, version: i32, data: &str) -> Result<()> {
        if version == 0 {
            return Ok(());
        }
        let found = parse(data)?;
        ensure!(
            found.1 == version,
            "write {version} counts {}: a holder has not seen the write before its own",
            found.1
        );
        let known = self.versions.entry(version).or_insert(found);
        ensure!(
            *known == found,
            "write {version} is {known:?} and {found:?}"
        );
        let before = self.versions.range(..version).next_back();
        let after = self.versions.range(version + 1..).next();
        ensure!(
            before.is_none_or(|(_, (token, _))| *token <= found.0)
                && after.is_none_or(|(_, (token, _))| found.0 <= *token),
            "write {version} with token {:x} is between {before:x?} and {after:x?}",
            found.0
        );
        Ok(())
    }
}

fn parse(data: &str) -> Result<(i64, i32)> {
    let found = data
        .split_once(' ')
        .and_then(|(token, count)| Some((token.parse().ok()?, count.parse().ok()?)));
    found.with_context(|| format!("no holder has written {data:?}"))
}

/// Increments of a counter.
#[derive(Debug, Default)]
pub(super) struct Additions {
    sums: BTreeSet<i64>,
    /// Increments that are in progress or have an unknown outcome.
    unsure: i64,
}

impl Additions {
    pub(super) fn count(&self) -> usize {
        self.sums.len()
    }

    pub(super) fn begin(&mut self) {
        self.unsure += 1;
    }

    /// Records that an increment has definitely failed.
    pub(super) fn failed(&mut self) {
        self.unsure -= 1;
    }

    /// Records the result of an increment.
    pub(super) fn done(&mut self, sum: i64) -> Result<()> {
        self.unsure -= 1;
        ensure!(self.sums.insert(sum), "two additions have given {sum}");
        Ok(())
    }

    /// Checks the final value of the counter.
    pub(super) fn verify(&self, last: i64) -> Result<()> {
        let sure = i64::try_from(self.sums.len())?;
        ensure!(
            (sure..=sure + self.unsure).contains(&last),
            "the number is {last} after {sure} additions and {} of unknown outcome",
            self.unsure
        );
        let largest = self.sums.last().copied().unwrap_or(0);
        ensure!(
            largest <= last,
            "an addition has given {largest}, but the number is {last}"
        );
        Ok(())
    }
}

/// The items of a queue.
#[derive(Debug, Default)]
pub(super) struct Items {
    put: HashSet<String>,
    may_be_put: HashSet<String>,
    /// Removed items, each with the number of removals before it.
    removed: HashMap<String, usize>,
    may_be_removed: HashSet<String>,
    /// Pops that are in progress or have an unknown outcome: each may have removed an item.
    unsure_pops: usize,
}

impl Items {
    pub(super) fn count(&self) -> usize {
        self.put.len()
    }

    pub(super) fn about_to_put(&mut self, item: &str) {
        self.may_be_put.insert(item.into());
    }

    pub(super) fn was_put(&mut self, item: &str) {
        self.put.insert(item.into());
    }

    /// The current time, as a number of removals. Get it before asking for an item.
    pub(super) fn moment(&self) -> usize {
        self.removed.len()
    }

    /// Records that an item was returned to a call that started at `moment`.
    pub(super) fn was_taken(&self, item: &str, moment: usize) -> Result<()> {
        ensure!(self.may_be_put.contains(item), "nobody has put {item:?}");
        ensure!(
            self.removed
                .get(item)
                .is_none_or(|removal| *removal >= moment),
            "{item} came out although it had been removed"
        );
        Ok(())
    }

    pub(super) fn about_to_remove(&mut self, item: &str) {
        self.may_be_removed.insert(item.into());
    }

    pub(super) fn was_removed(&mut self, item: &str) -> Result<()> {
        let before = self.removed.insert(item.into(), self.removed.len());
        ensure!(before.is_none(), "{item} was removed twice");
        Ok(())
    }

    pub(super) fn about_to_pop(&mut self) {
        self.unsure_pops += 1;
    }

    /// Records the item returned by a pop that started at `moment`.
    pub(super) fn was_popped(&mut self, item: &str, moment: usize) -> Result<()> {
        self.unsure_pops -= 1;
        self.was_taken(item, moment)?;
        self.was_removed(item)
    }

    /// Checks that no item is lost. The queue must be empty.
    pub(super) fn verify(&self) -> Result<()> {
        let is_lost = |item: &&String| {
            !self.removed.contains_key(*item) && !self.may_be_removed.contains(*item)
        };
        let lost: Vec<&String> = self.put.iter().filter(is_lost).collect();
        ensure!(
            lost.len() <= self.unsure_pops,
            "{lost:?} were put and never came out, with {} pops of unknown outcome",
            self.unsure_pops
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::ledger::tests::assert_fails;

    #[test]
    fn a_certain_holder_cannot_be_overtaken() {
        let mut line = LockHistory::default();
        let first = line.acquired(10).unwrap();
        line.held(first, line.moment()).unwrap();
        let second = line.acquired(20).unwrap();
        // This user lost the lock long ago without noticing.
        line.acquired(15).unwrap();
        line.held(second, line.moment()).unwrap();
        assert_fails(line.held(first, line.moment()), "token 14 was given while");
    }

    #[test]
    fn tokens_are_issued_once() {
        let mut line = LockHistory::default();
        line.acquired(10).unwrap();
        assert_fails(line.acquired(10), "to two holders");
    }

    #[test]
    fn an_external_resource_refuses_older_tokens() {
        let mut line = LockHistory::default();
        assert!(line.write_outside(10));
        assert!(line.write_outside(20));
        assert!(!line.write_outside(10));
        assert!(line.write_outside(20));
        assert_eq!(line.refused, 1);
    }

    #[test]
    fn holders_write_in_the_order_of_their_tokens_and_see_each_other() {
        let mut node = FencedNode::default();
        let write = FencedNode::next(10, "").unwrap();
        node.observe(1, &write).unwrap();
        node.observe(3, &FencedNode::next(12, "10 2").unwrap())
            .unwrap();
        assert_fails(node.observe(2, "13 2"), "write 2 with token d is between");
        assert_fails(node.observe(4, "14 3"), "has not seen the write before");
        assert_fails(node.observe(1, "9 1"), "write 1 is (10, 1) and (9, 1)");
        assert_fails(node.observe(5, "by hand"), "no holder has written");
    }

    #[test]
    fn tokens_do_not_take_turns() {
        let mut node = FencedNode::default();
        node.observe(1, "10 1").unwrap();
        node.observe(2, "20 2").unwrap();
        assert_fails(node.observe(3, "10 3"), "write 3 with token a is between");
    }

    #[test]
    fn a_number_is_the_sum_of_its_additions() {
        let mut sums = Additions::default();
        for _ in 0..4 {
            sums.begin();
        }
        sums.done(1).unwrap();
        sums.failed();
        assert_fails(sums.done(1), "two additions have given 1");
        sums.verify(1).unwrap();
        sums.verify(2).unwrap();
        assert_fails(sums.verify(3), "3 after 1 additions and 1 of unknown");
        assert_fails(sums.verify(0), "0 after 1 additions");

        let mut sums = Additions::default();
        sums.begin();
        sums.done(7).unwrap();
        assert_fails(sums.verify(1), "an addition has given 7");
    }

    fn items(put: &[&str]) -> Items {
        let mut items = Items::default();
        for item in put {
            items.about_to_put(item);
            items.was_put(item);
        }
        items
    }

    #[test]
    fn items_that_are_lost_are_missed() {
        let mut queue = items(&["a", "b"]);
        queue.about_to_remove("a");
        assert_fails(queue.verify(), "[\"b\"] were put and never came out");
        queue.about_to_pop();
        queue.verify().unwrap();
    }

    #[test]
    fn items_come_out_once_and_only_those_that_were_put() {
        let mut queue = items(&["a", "b"]);
        let before = queue.moment();
        queue.was_taken("a", before).unwrap();
        queue.was_removed("a").unwrap();
        // The session of another user had expired while it had the item.
        queue.was_taken("a", before).unwrap();
        assert_fails(queue.was_taken("a", queue.moment()), "had been removed");
        assert_fails(queue.was_removed("a"), "removed twice");
        assert_fails(queue.was_taken("x", before), "nobody has put");
        queue.about_to_pop();
        assert_fails(queue.was_popped("a", before), "removed twice");
    }
}
