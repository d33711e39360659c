//! Prepares the writes that ClickHouse Keeper adds to the protocol. Each is translated into
//! standard ZooKeeper transactions, so the formats of logs, snapshots and peer messages don't
//! change.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use roo_proto::acl::{PERM_DELETE, PERM_READ};
use roo_proto::error_code::ErrorCode;
use roo_proto::keeper::{KeeperOp, Mark};
use roo_proto::request::Create;
use roo_proto::stat::Stat;
use roo_proto::txn::Txn;

use super::{CheckResult, Preparer, parent_if_deletable, require_path, validate};
use crate::pending::parent_of;
use crate::read::stat_matches;
use crate::tree::visible_stat;

/// The maximum number of nodes that a recursive deletion removes, since it blocks other requests.
/// ClickHouse never deletes more than 1,000.
const MAX_REMOVED_NODES: usize = 10_000;

/// Subtracts `count` from a budget. Fails with NOT_EMPTY, the error for a subtree that is too large
/// to delete, if the budget is exhausted.
fn spend(budget: &mut usize, count: usize) -> CheckResult<()> {
    *budget = budget.checked_sub(count).ok_or(ErrorCode::NOT_EMPTY)?;
    Ok(())
}

impl Preparer<'_> {
    /// Prepares a Keeper operation. Returns its transactions, and a final `Check` whose version
    /// encodes a [`Mark`], from which the reply to the original operation is built.
    pub(super) fn keeper_op(&mut self, op: &KeeperOp<'_>) -> CheckResult<(Vec<Txn>, Txn)> {
        let changes = match op {
            KeeperOp::CheckNotExists { path, version } => {
                self.check_not_exists(path, *version)?;
                Vec::new()
            }
            KeeperOp::CreateIfNotExists(create) => self.create_if_not_exists(create)?,
            KeeperOp::RemoveRecursive { path, limit } => self.remove_recursive(path, *limit)?,
            KeeperOp::CheckStat {
                path,
                version,
                stat,
            } => {
                self.check_stat(path, *version, stat)?;
                Vec::new()
            }
            KeeperOp::TryRemove { path, version } => self.try_remove(path, *version)?,
            KeeperOp::RaiseVersion {
                path,
                version,
                data,
            } => [self.raise_version(path, *data, *version)?].into(),
            KeeperOp::RaiseSequence { path, next } => self.raise_sequence(path, *next)?,
        };
        let mark = Mark {
            op: op.code(),
            changes: changes.len(),
        };
        let check = Txn::Check {
            path: op.path().unwrap_or_default().to_string(),
            version: mark.version().ok_or(ErrorCode::BAD_ARGUMENTS)?,
        };
        Ok((changes, check))
    }

    fn check_not_exists(&self, path: &str, version: i32) -> CheckResult<()> {
        validate(path)?;
        let Ok(node) = self.node(path) else {
            return Ok(());
        };
        self.check_permission(&node, PERM_READ)?;
        if version == -1 || version == node.stat.version {
            return Err(ErrorCode::NODE_EXISTS);
        }
        Ok(())
    }

    fn check_stat(&self, path: &str, version: i32, expected: &Stat) -> CheckResult<()> {
        validate(path)?;
        let node = self.node(path)?;
        self.check_permission(&node, PERM_READ)?;
        let rules = &self.state.rules;
        let stat = visible_stat(node.stat, node.children, node.data_length, rules);
        if stat_matches(&stat, version, expected) {
            Ok(())
        } else {
            Err(ErrorCode::BAD_VERSION)
        }
    }

    fn create_if_not_exists(&mut self, create: &Create<'_>) -> CheckResult<Vec<Txn>> {
        require_path(&create.path, ErrorCode::MARSHALLING_ERROR)?;
        if matches!(create.flags, 2 | 3 | 6) {
            // "If not exists" makes no sense for a sequential node, which always gets a new name.
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        match self.create(create, true) {
            Ok(txn) => Ok([txn].into()),
            Err(ErrorCode::NODE_EXISTS) => Ok(Vec::new()),
            Err(code) => Err(code),
        }
    }

    fn try_remove(&mut self, path: &str, version: i32) -> CheckResult<Vec<Txn>> {
        match self.delete(path, version) {
            Ok(txn) => Ok([txn].into()),
            Err(ErrorCode::NO_NODE | ErrorCode::BAD_VERSION | ErrorCode::NOT_EMPTY) => {
                Ok(Vec::new())
            }
            Err(code) => Err(code),
        }
    }

    fn remove_recursive(&mut self, path: &str, limit: u32) -> CheckResult<Vec<Txn>> {
        let parent_path = parent_if_deletable(path)?;
        let (Ok(parent), Ok(_)) = (self.node(parent_path), self.node(path)) else {
            return Ok(Vec::new());
        };
        self.check_permission(&parent, PERM_DELETE)?;
        let found = self.subtree(path, limit)?;
        let mut changes = Vec::with_capacity(found.len());
        // Children before their parents.
        for path in found.into_iter().rev() {
            let parent_path = parent_of(&path).ok_or(ErrorCode::BAD_ARGUMENTS)?;
            let parent = self.node(parent_path)?;
            self.check_marked_quota(&path)?;
            self.stage_deletion(&path, parent_path, parent);
            changes.push(Txn::Delete { path });
        }
        Ok(changes)
    }

    /// Finds a node and all below it, each parent before its children. Fails if there are more than
    /// `limit`, or if the client may not delete all of them.
    fn subtree(&mut self, top: &str, limit: u32) -> CheckResult<Vec<String>> {
        // Limit: a longer transaction would be refused anyway.
        let mut budget = self.rules.max_txn_bytes;
        let mut found = Vec::new();
        let mut add = |found: &mut Vec<String>, path: String| {
            spend(&mut budget, Txn::OVERHEAD + path.len())?;
            found.push(path);
            if u32::try_from(found.len()).is_ok_and(|count| count <= limit) {
                Ok(())
            } else {
                Err(ErrorCode::NOT_EMPTY)
            }
        };
        add(&mut found, top.to_string())?;
        let mut created = None;
        let tree = &self.state.tree;
        let mut at = 0;
        while let Some(path) = found.get(at).cloned() {
            at += 1;
            parent_if_deletable(&path)?;
            let node = self.node(&path)?;
            self.check_permission(&node, PERM_DELETE)?;
            let mut children_left = node.children;
            if children_left == 0 {
                continue;
            }
            // Don't look at the children if there are too many anyway.
            let total = found.len() + children_left as usize;
            if total > usize::try_from(limit).unwrap_or(usize::MAX) || total > MAX_REMOVED_NODES {
                return Err(ErrorCode::NOT_EMPTY);
            }
            if let Some(applied) = tree.find(&path) {
                for child in tree.child_ids(applied) {
                    spend(&mut self.scan_budget, 1)?;
                    let child = format!("{path}/{}", tree.name(child));
                    if self.overlay.node(self.state, &child).is_some() {
                        children_left = children_left.saturating_sub(1);
                        add(&mut found, child)?;
                    }
                }
            }
            if children_left == 0 {
                continue;
            }
            if created.is_none() {
                // The remaining children only exist in the overlay. Scanning it is charged at 1/16
                // per entry, because comparing a path is much cheaper than looking up a node.
                spend(&mut self.scan_budget, 1 + self.overlay.len() / 16)?;
                created = Some(self.overlay.created_below(self.state, top));
            }
            for child in created.iter().filter_map(|created| created.get(&*path)) {
                for path in child {
                    add(&mut found, (*path).to_string())?;
                }
            }
        }
        Ok(found)
    }
}
