//! The memory layout of nodes. A node takes 56 bytes, plus 48 if it has children, and 32 if it has
//! an owner or has been changed since its creation (`tree::extras`).

use roo_proto::stat::StatPersisted;

use super::blobs::Blob;
use crate::acl_table::AclId;

/// The slot number that stands for "none".
pub(crate) const NONE: u32 = u32::MAX;

/// The node's data is null rather than empty.
pub(crate) const NULL_DATA: u32 = 1;
/// The node is below /zookeeper, so it isn't part of the digest.
pub(crate) const NOT_IN_DIGEST: u32 = 2;
/// The slot contains a node.
pub(crate) const LIVE: u32 = 4;
/// The node has or had children.
pub(crate) const PARENT: u32 = 8;
const FLAG_BITS: u32 = 4;

/// The maximum length of a name in bytes: the length must fit into `Node::packed` with the flags.
pub(crate) const MAX_NAME: usize = (1 << (32 - FLAG_BITS)) - 1;

/// The fields of every node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) parent: u32,
    /// The slot of the next sibling, or `NONE`.
    pub(crate) next: u32,
    /// The slot of the previous sibling, or `NONE`.
    pub(crate) prev: u32,
    /// The hash of the node's full path.
    pub(crate) hash: u32,
    /// The node's digest. It's kept even for nodes that the tree's digest excludes.
    pub(crate) digest: u32,
    pub(crate) acl: AclId,
    /// The slot of its record in `tree::extras`, or `NONE`.
    pub(crate) extras: u32,
    /// The length of the name, and the flags in the lowest bits.
    packed: u32,
    pub(crate) czxid: i64,
    pub(crate) ctime: i64,
    /// The name, followed by the data.
    pub(crate) blob: Blob,
}

impl Node {
    /// Creates a node without a blob, and without links to other nodes.
    pub(crate) fn new(name_len: usize, stat: &StatPersisted, flags: u32) -> Self {
        Self {
            parent: NONE,
            next: NONE,
            prev: NONE,
            hash: 0,
            digest: 0,
            acl: AclId::OPEN,
            extras: NONE,
            packed: (u32::try_from(name_len).unwrap_or(0) << FLAG_BITS) | flags,
            czxid: stat.czxid,
            ctime: stat.ctime,
            blob: Blob::EMPTY,
        }
    }

    pub(crate) const fn has(&self, flag: u32) -> bool {
        self.packed & flag != 0
    }

    pub(crate) const fn name_len(&self) -> usize {
        (self.packed >> FLAG_BITS) as usize
    }

    pub(crate) const fn data_len(&self) -> usize {
        self.blob.len() - self.name_len()
    }

    pub(crate) const fn mark_null(&mut self, is_null: bool) {
        self.packed = (self.packed & !NULL_DATA) | if is_null { NULL_DATA } else { 0 };
    }

    pub(crate) const fn mark_parent(&mut self) {
        self.packed |= PARENT;
    }
}

impl Default for Node {
    /// The content of a free slot. Its parent is the root, so that a walk from a deleted node ends.
    fn default() -> Self {
        let node = Self::new(0, &StatPersisted::default(), 0);
        Self { parent: 0, ..node }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_a_history_is_small() {
        assert_eq!(size_of::<Node>(), 56);
    }
}
