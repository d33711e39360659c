//! Side tables for the fields that most nodes don't need, which keeps `Node` small. A node only
//! gets a `ParentInfo` once it has children, and an `ExtraStat` once it has an owner or is
//! modified.

use roo_proto::stat::StatPersisted;

use super::node::{NONE, Node, PARENT};
use crate::slab::Slab;

/// The fields of a node that has or had children.
#[derive(Debug, Default)]
pub(super) struct ParentInfo {
    pzxid: i64,
    /// The total data size of the node's descendants in bytes.
    pub(super) bytes_below: u64,
    /// The length of the descendants' paths, plus the cost of each one's ACL.
    pub(super) overhead_below: u64,
    cversion: i32,
    pub(super) first_child: u32,
    pub(super) num_children: u32,
    /// The number of descendants.
    pub(super) descendants: u32,
    /// The number of ephemeral descendants.
    pub(super) ephemerals_below: u32,
    /// The slot of the node's [`ExtraStat`], or `NONE`.
    extra_stat: u32,
}

/// The stat fields of a node that has an owner, or whose data or ACL has been changed.
#[derive(Debug, Default, PartialEq)]
struct ExtraStat {
    mzxid: i64,
    mtime: i64,
    owner: i64,
    version: i32,
    aversion: i32,
}

impl ExtraStat {
    const fn of(stat: &StatPersisted) -> Self {
        Self {
            mzxid: stat.mzxid,
            mtime: stat.mtime,
            owner: stat.ephemeral_owner,
            version: stat.version,
            aversion: stat.aversion,
        }
    }
}

/// The stat of a persistent node that has never been modified and never had children.
fn plain_stat(czxid: i64, ctime: i64) -> StatPersisted {
    StatPersisted {
        czxid,
        mzxid: czxid,
        ctime,
        mtime: ctime,
        pzxid: czxid,
        ..StatPersisted::default()
    }
}

/// The side tables of a tree. `Node::extras` is a slot in `parent_infos` if the node has the flag
/// `PARENT`, and otherwise a slot in `extra_stats`, or `NONE`.
#[derive(Debug, Default)]
pub(super) struct Extras {
    parent_infos: Slab<ParentInfo>,
    extra_stats: Slab<ExtraStat>,
}

impl Extras {
    /// A node's [`ParentInfo`]; `None` if it never had children.
    pub(super) fn parent_info(&self, node: &Node) -> Option<&ParentInfo> {
        node.has(PARENT).then(|| self.parent_infos.at(node.extras))
    }

    /// A node's [`ParentInfo`], which is created if necessary.
    pub(super) fn parent_info_mut(&mut self, node: &mut Node) -> &mut ParentInfo {
        if !node.has(PARENT) {
            let parent_info = ParentInfo {
                pzxid: node.czxid,
                bytes_below: 0,
                overhead_below: 0,
                cversion: 0,
                first_child: NONE,
                num_children: 0,
                descendants: 0,
                ephemerals_below: 0,
                extra_stat: node.extras,
            };
            node.extras = self.parent_infos.insert(parent_info);
            node.mark_parent();
        }
        self.parent_infos.at_mut(node.extras)
    }

    pub(super) fn stat(&self, node: &Node) -> StatPersisted {
        let mut stat = plain_stat(node.czxid, node.ctime);
        let mut extra_stat = node.extras;
        if let Some(parent_info) = self.parent_info(node) {
            (stat.pzxid, stat.cversion) = (parent_info.pzxid, parent_info.cversion);
            extra_stat = parent_info.extra_stat;
        }
        if extra_stat != NONE {
            let extra_stat = self.extra_stats.at(extra_stat);
            (stat.mzxid, stat.mtime) = (extra_stat.mzxid, extra_stat.mtime);
            (stat.version, stat.aversion) = (extra_stat.version, extra_stat.aversion);
            stat.ephemeral_owner = extra_stat.owner;
        }
        stat
    }

    pub(super) fn set_stat(&mut self, node: &mut Node, stat: &StatPersisted) {
        (node.czxid, node.ctime) = (stat.czxid, stat.ctime);
        if node.has(PARENT) || (stat.pzxid, stat.cversion) != (stat.czxid, 0) {
            let parent_info = self.parent_info_mut(node);
            (parent_info.pzxid, parent_info.cversion) = (stat.pzxid, stat.cversion);
        }
        let slot = if node.has(PARENT) {
            &mut self.parent_infos.at_mut(node.extras).extra_stat
        } else {
            &mut node.extras
        };
        let extra_stat = ExtraStat::of(stat);
        if *slot != NONE {
            *self.extra_stats.at_mut(*slot) = extra_stat;
        } else if extra_stat != ExtraStat::of(&plain_stat(stat.czxid, stat.ctime)) {
            *slot = self.extra_stats.insert(extra_stat);
        }
    }

    /// The number of nodes that have or had children.
    pub(super) const fn parents(&self) -> usize {
        self.parent_infos.len()
    }

    /// Frees the records of a node.
    pub(super) fn release(&mut self, node: &Node) {
        let mut extra_stat = node.extras;
        if let Some(parent_info) = self.parent_info(node) {
            extra_stat = parent_info.extra_stat;
            self.parent_infos.release(node.extras);
        }
        if extra_stat != NONE {
            self.extra_stats.release(extra_stat);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_small() {
        assert_eq!((size_of::<ParentInfo>(), size_of::<ExtraStat>()), (48, 32));
    }
}
