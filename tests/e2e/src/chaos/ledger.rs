//! Records requests and replies, and checks that they're consistent.
//!
//! A register is a node that several sessions set, each time to a unique value. Its versions give
//! the order of the writes, so checking a history needs no search:
//! - Each version has one value and one zxid, whichever server returns it, and zxids grow with
//!   versions.
//! - Each value has one version: no write is applied twice.
//! - A write gets a higher version than all writes acknowledged before it was sent, and a read
//!   after a sync returns at least that version: no acknowledged write is lost, and writes are
//!   linearizable.
//! - Versions that no reply contains are at most as many as there are writes with an unknown
//!   outcome.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Result, ensure};

use crate::scenario::trees::Tree;

/// A node that is set repeatedly.
#[derive(Debug, Default)]
struct Register {
    versions: BTreeMap<i32, (i64, String)>,
    values: HashMap<String, i32>,
    sent: HashSet<String>,
    acknowledged: i32,
    unknown: usize,
}

/// What is known about a node that is created and deleted once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeState {
    Present,
    Absent,
    /// The last request got no reply, and the outcome hasn't been looked up.
    Unknown,
}

#[derive(Debug, Default)]
struct Records {
    registers: BTreeMap<String, Register>,
    nodes: BTreeMap<String, NodeState>,
    /// By parent: the largest acknowledged counter of a sequential node.
    counters: HashMap<String, i64>,
    /// Session and czxid of the current lock holder.
    holder: Option<(i64, i64)>,
    /// The largest czxid of any lock holder so far.
    fence: i64,
    grants: u64,
    violations: Vec<String>,
    writes: u64,
    unknown: u64,
    replays: u64,
    feed_changes: u64,
}

/// Shared by all workers.
#[derive(Debug, Default)]
pub(super) struct Ledger(Mutex<Records>);

impl Ledger {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a violation.
    pub(super) fn record_violation(&self, violation: String) {
        self.records().violations.push(violation);
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.records().violations.clone()
    }

    pub(super) fn summary(&self) -> String {
        let records = self.records();
        let (writes, unknown, locks) = (records.writes, records.unknown, records.grants);
        format!(
            "{writes} writes acknowledged, {unknown} without a reply, {locks} locks, {} replays of \
             events, {} changes from the feed",
            records.replays, records.feed_changes
        )
    }

    /// Counts a reconnection after which no event may be missing.
    pub(super) fn count_replay(&self) {
        self.records().replays += 1;
    }

    /// Counts a change that the feed has delivered.
    pub(super) fn count_feed_change(&self) {
        self.records().feed_changes += 1;
    }

    /// Counts an acknowledged write of any kind.
    pub(super) fn count_write(&self) {
        self.records().writes += 1;
    }

    /// Counts a write of any kind with an unknown outcome.
    pub(super) fn count_unknown(&self) {
        self.records().unknown += 1;
    }

    /// Records that a value is about to be written. Returns the largest version acknowledged so
    /// far.
    pub(super) fn about_to_set(&self, path: &str, value: &str) -> i32 {
        let mut records = self.records();
        let register = records.registers.entry(path.into()).or_default();
        register.sent.insert(value.into());
        register.acknowledged
    }

    /// The lowest version that a read may return if it's preceded by a sync that starts after this
    /// call.
    pub(super) fn floor(&self, path: &str) -> i32 {
        let records = self.records();
        records.registers.get(path).map_or(0, |r| r.acknowledged)
    }

    /// Records an acknowledged write. `floor` is what [`Ledger::about_to_set`] returned for it.
    pub(super) fn was_set(
        &self,
        path: &str,
        value: &str,
        version: i32,
        mzxid: i64,
        floor: i32,
    ) -> Result<()> {
        let mut records = self.records();
        records.writes += 1;
        let register = records.registers.entry(path.into()).or_default();
        ensure!(
            version > floor,
            "{path}: {value} has version {version}, though {floor} was acknowledged before"
        );
        register.observe(path, version, mzxid, value)?;
        register.acknowledged = register.acknowledged.max(version);
        Ok(())
    }

    /// Records a write with an unknown outcome.
    pub(super) fn may_be_set(&self, path: &str) {
        let mut records = self.records();
        records.unknown += 1;
        records.registers.entry(path.into()).or_default().unknown += 1;
    }

    /// Records a read, which must not be older than `floor`.
    pub(super) fn was_read(
        &self,
        path: &str,
        value: &str,
        version: i32,
        mzxid: i64,
        floor: i32,
    ) -> Result<()> {
        ensure!(
            version >= floor,
            "{path}: read version {version}, though {floor} was acknowledged or read before"
        );
        let mut records = self.records();
        let register = records.registers.entry(path.into()).or_default();
        register.observe(path, version, mzxid, value)
    }

    pub(super) fn set_state(&self, path: &str, state: NodeState) {
        self.records().nodes.insert(path.into(), state);
    }

    /// The largest acknowledged counter below a parent.
    pub(super) fn counter(&self, parent: &str) -> i64 {
        self.records().counters.get(parent).copied().unwrap_or(-1)
    }

    /// Records an acknowledged sequential node. `floor` is the largest counter before the request
    /// was sent.
    pub(super) fn was_counted(&self, parent: &str, counter: i64, floor: i64) -> Result<()> {
        let mut records = self.records();
        records.writes += 1;
        let largest = records.counters.entry(parent.into()).or_insert(-1);
        ensure!(
            counter > floor,
            "{parent}: counter {counter}, though {floor} was acknowledged before"
        );
        *largest = counter.max(*largest);
        Ok(())
    }

    /// Records that a session has acquired the lock.
    pub(super) fn lock(&self, session: i64, czxid: i64) -> Result<()> {
        let mut records = self.records();
        if let Some((other, fence)) = records.holder {
            anyhow::bail!(
                "sessions {other:x} (czxid {fence:x}) and {session:x} ({czxid:x}) hold one lock"
            );
        }
        ensure!(
            czxid > records.fence,
            "the lock passes from czxid {:x} to {czxid:x}",
            records.fence
        );
        records.holder = Some((session, czxid));
        records.fence = czxid;
        records.grants += 1;
        Ok(())
    }

    /// Records that the holder is about to release the lock.
    pub(super) fn unlock(&self) {
        self.records().holder = None;
    }

    /// Checks the final tree of one server.
    pub(super) fn verify(&self, tree: &Tree) -> Result<()> {
        let mut records = self.records();
        for (path, state) in &records.nodes {
            let there = tree.contains_key(path);
            let expected = match state {
                NodeState::Present => true,
                NodeState::Absent => false,
                NodeState::Unknown => there,
            };
            ensure!(there == expected, "{path} should be {state:?}");
        }
        for (path, register) in &mut records.registers {
            let found = tree.get(path);
            let found = found.ok_or_else(|| anyhow::anyhow!("{path} is gone"))?;
            ensure!(
                found.version >= register.acknowledged,
                "{path}: version {} at the end, though {} was acknowledged",
                found.version,
                register.acknowledged
            );
            register.observe(path, found.version, found.mzxid, &found.data)?;
            let seen = register.versions.range(1..=found.version).count();
            let unseen = usize::try_from(found.version)?.saturating_sub(seen);
            ensure!(
                unseen <= register.unknown,
                "{path}: {unseen} versions that nobody has seen, {} writes of unknown end",
                register.unknown
            );
            let fences = register
                .versions
                .values()
                .filter_map(|(_, value)| fence_of(value));
            ensure!(
                fences.is_sorted(),
                "{path}: who lost the lock wrote after the next holder"
            );
        }
        Ok(())
    }
}

/// The value that a lock holder writes: its czxid and a unique tag.
pub(super) fn fenced(czxid: i64, tag: &str) -> String {
    format!("fence {czxid:016x} {tag}")
}

fn fence_of(value: &str) -> Option<&str> {
    value.strip_prefix("fence ")?.get(..16)
}

impl Register {
    fn observe(&mut self, path: &str, version: i32, mzxid: i64, value: &str) -> Result<()> {
        if version == 0 {
            return Ok(());
        }
        ensure!(
            self.sent.contains(value),
            "{path}: {value} was never written"
        );
        let known = self.values.entry(value.into()).or_insert(version);
        ensure!(
            *known == version,
            "{path}: {value} was written as version {known} and again as {version}"
        );
        if let Some((zxid, other)) = self.versions.get(&version) {
            ensure!(
                *zxid == mzxid && other == value,
                "{path}: version {version} is {other} of {zxid:x} and {value} of {mzxid:x}"
            );
            return Ok(());
        }
        let before = self.versions.range(..version).next_back();
        let after = self.versions.range(version..).next();
        ensure!(
            before.is_none_or(|(_, (zxid, _))| *zxid < mzxid)
                && after.is_none_or(|(_, (zxid, _))| mzxid < *zxid),
            "{path}: version {version} of {mzxid:x} is between {before:?} and {after:?}"
        );
        self.versions.insert(version, (mzxid, value.into()));
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::scenario::trees::Node;

    fn ledger(values: &[&str]) -> Ledger {
        let ledger = Ledger::default();
        for value in values {
            ledger.about_to_set("/r", value);
        }
        ledger
    }

    fn found(data: &str, version: i32, mzxid: i64) -> Tree {
        let found = Node {
            data: data.into(),
            version,
            mzxid,
            ..Node::default()
        };
        BTreeMap::from([("/r".to_owned(), found)])
    }

    /// Asserts that a check has failed with a message containing `what`.
    pub(crate) fn assert_fails<T: std::fmt::Debug>(outcome: Result<T>, what: &str) {
        let error = outcome.unwrap_err().to_string();
        assert!(error.contains(what), "{error}");
    }

    #[test]
    fn a_lost_write_is_found_by_the_next_write_read_or_at_the_end() {
        let records = ledger(&["a", "b"]);
        records.was_set("/r", "a", 1, 10, 0).unwrap();
        assert_fails(records.was_set("/r", "b", 1, 11, 1), "acknowledged before");
        assert_fails(
            records.was_read("/r", "b", 1, 11, 0),
            "version 1 is a of a and b of b",
        );
        assert_fails(
            records.was_read("/r", "", 0, 5, 1),
            "acknowledged or read before",
        );
        assert_fails(
            records.verify(&found("", 0, 5)),
            "though 1 was acknowledged",
        );
        assert_fails(records.verify(&BTreeMap::new()), "is gone");
        records.verify(&found("a", 1, 10)).unwrap();
    }

    #[test]
    fn a_value_that_is_written_twice_or_never_is_found() {
        let records = ledger(&["a", "b"]);
        records.may_be_set("/r");
        records.was_read("/r", "a", 1, 10, 0).unwrap();
        assert_fails(records.was_read("/r", "a", 2, 12, 1), "and again as 2");
        assert_fails(records.was_read("/r", "c", 2, 12, 1), "never written");
        assert_fails(records.was_read("/r", "b", 2, 9, 1), "is between");
    }

    #[test]
    fn no_more_versions_are_unseen_than_writes_of_unknown_end() {
        let records = ledger(&["a", "b"]);
        records.may_be_set("/r");
        records.was_read("/r", "a", 1, 10, 0).unwrap();
        assert_fails(
            records.verify(&found("b", 4, 14)),
            "2 versions that nobody has seen",
        );
    }

    #[test]
    fn nodes_must_match_acknowledged_writes() {
        let records = Ledger::default();
        records.set_state("/r", NodeState::Unknown);
        records.verify(&BTreeMap::new()).unwrap();
        records.set_state("/r", NodeState::Present);
        assert_fails(records.verify(&BTreeMap::new()), "should be Present");
        records.set_state("/r", NodeState::Absent);
        assert_fails(records.verify(&found("", 0, 1)), "should be Absent");
    }

    #[test]
    fn locks_pass_to_later_nodes_only_and_one_at_a_time() {
        let records = ledger(&[]);
        records.lock(1, 10).unwrap();
        assert_fails(records.lock(2, 11), "hold one lock");
        records.unlock();
        assert_fails(records.lock(2, 9), "passes from");
        let values = [fenced(10, "x"), fenced(8, "y")];
        for (version, value) in (1..).zip(&values) {
            records.about_to_set("/r", value);
            records
                .was_set("/r", value, version, i64::from(version), 0)
                .unwrap();
        }
        assert_fails(
            records.verify(&found(&values[1], 2, 2)),
            "who lost the lock",
        );
    }

    #[test]
    fn counters_follow_real_time() {
        let records = Ledger::default();
        records.was_counted("/s", 5, -1).unwrap();
        let floor = records.counter("/s");
        assert_fails(
            records.was_counted("/s", 5, floor),
            "5 was acknowledged before",
        );
    }
}
