//! Compares source and target nodes for `roo migrate copy`, and plans the writes that make them
//! equal. Clients can't set versions or sequence counters, so these are raised by repeating writes.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use futures_util::TryStreamExt;
use roo_client::internals::next_sequence;
use roo_client::subtree::{self, Entry, Listing};
use roo_client::{Client, acls};
use roo_proto::path::{ZOOKEEPER, is_under};
use roo_shell::errors::node_failure;
use roo_shell::failure::Failure;

/// ClickHouse Keeper's system subtree, which clients can't write.
const KEEPER: &str = "/keeper";
/// A node whose existence identifies the service as ClickHouse Keeper.
const KEEPER_VERSION: &str = "/keeper/api_version";
/// The maximum number of bytes to write to one node in order to raise its data version.
const REPEATED_BYTES_MAX: u64 = 64 << 20;
/// The maximum number of writes to one node in order to raise its data version.
const DATA_WRITES_MAX: u32 = 1_000_000;
/// The maximum number of writes to one node in order to raise its ACL version.
const ACL_WRITES_MAX: u32 = 1_000;
/// The maximum number of dummy children to create and delete in order to raise a node's counter for
/// sequential names.
pub(super) const SEQUENCE_GAP_MAX: i64 = 10_000_000;

/// A compact summary of a node for comparisons, with hashes in place of its data and ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint {
    data_hash: u64,
    /// The length of the data plus that of the path: roughly the size of one write.
    bytes: u64,
    acl_hash: u64,
    version: i32,
    aversion: i32,
    /// The number that the next sequential child would get.
    sequence_counter: i64,
    children: i32,
    pub(super) is_ephemeral: bool,
    is_root: bool,
}

impl Fingerprint {
    pub(super) fn of(path: &str, node: &Entry) -> Self {
        let (data, stat) = (node.data.as_deref().unwrap_or_default(), node.stat);
        Self {
            data_hash: hash(data),
            bytes: (data.len() + path.len()) as u64,
            acl_hash: hash(&node.acl),
            version: stat.version,
            aversion: stat.aversion,
            sequence_counter: next_sequence(&stat),
            children: stat.num_children,
            is_ephemeral: stat.ephemeral_owner != 0,
            is_root: path == "/",
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The writes that make a target node (the copy) equal to its source node (the original).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CopyPlan {
    /// Whether the node must be created. If it exists, it's deleted first, because versions can't
    /// decrease.
    pub(super) create: bool,
    /// How many times the node's data must be set.
    pub(super) data_writes: u32,
    /// How many times the node's ACL must be set.
    pub(super) acl_writes: u32,
    /// Whether the node's counter for sequential names must be raised to match the original's.
    pub(super) is_sequence_behind: bool,
    /// Whether versions or the sequence counter will still differ afterwards, because matching them
    /// would take too many writes, or require deleting the root or a node with children.
    pub(super) is_inexact: bool,
}

impl CopyPlan {
    /// Plans the writes that make `copy` equal to `original`. `copy` is `None` if it doesn't exist
    /// yet.
    pub(super) fn between(original: &Fingerprint, copy: Option<&Fingerprint>) -> Self {
        let is_newer = |copy: &Fingerprint| {
            copy.version > original.version || copy.aversion > original.aversion
        };
        let is_deletable = |copy: &Fingerprint| copy.children == 0 && !copy.is_root;
        let Some(copy) = copy.filter(|copy| !(is_newer(copy) && is_deletable(copy))) else {
            return Self {
                create: true,
                ..Self::default()
            };
        };
        let steps =
            |from: i32, to: i32| u32::try_from(i64::from(to) - i64::from(from)).unwrap_or(0);
        let mut is_inexact = is_newer(copy);
        let mut data_writes = steps(copy.version, original.version);
        if data_writes > DATA_WRITES_MAX
            || u64::from(data_writes) * original.bytes > REPEATED_BYTES_MAX
        {
            (data_writes, is_inexact) = (0, true);
        }
        let mut acl_writes = steps(copy.aversion, original.aversion);
        if acl_writes > ACL_WRITES_MAX {
            (acl_writes, is_inexact) = (0, true);
        }
        let sequence_gap = original.sequence_counter - copy.sequence_counter;
        Self {
            create: false,
            data_writes: data_writes.max(u32::from(original.data_hash != copy.data_hash)),
            acl_writes: acl_writes.max(u32::from(original.acl_hash != copy.acl_hash)),
            is_sequence_behind: (1..=SEQUENCE_GAP_MAX).contains(&sequence_gap),
            is_inexact: is_inexact || sequence_gap > SEQUENCE_GAP_MAX,
        }
    }

    /// What remains to be done after the copy has been created.
    pub(super) fn after_create(original: &Fingerprint) -> Self {
        let new = Fingerprint {
            version: 0,
            aversion: 0,
            ..*original
        };
        Self::between(original, Some(&new))
    }

    pub(super) const fn is_needed(self) -> bool {
        self.create || self.data_writes > 0 || self.acl_writes > 0 || self.is_sequence_behind
    }
}

/// The nodes of the source or the target, sorted by path, so parents come before their children.
pub(super) type Nodes = BTreeMap<String, Fingerprint>;

/// Reads the fingerprints of all nodes. Without a chroot, the session also sees the system nodes
/// (`/zookeeper`, and ClickHouse's `/keeper`), which are left out.
pub(super) async fn read(client: &Client, has_no_chroot: bool) -> Result<Nodes, Failure> {
    client.sync("/").await?;
    let tree = Listing::read(client, "/", usize::MAX).await;
    let mut paths = tree.paths().map_err(node_failure)?;
    let is_keeper = has_no_chroot && tree.stat(KEEPER_VERSION).is_some();
    let is_system_node = |path: &str| {
        has_no_chroot && is_under(path, ZOOKEEPER) || is_keeper && is_under(path, KEEPER)
    };
    paths.retain(|path| !is_system_node(path));
    let nodes = subtree::entries(client, &paths).map_ok(|(path, node)| {
        let fingerprint = Fingerprint::of(&path, &node);
        (path, fingerprint)
    });
    nodes.try_collect().await.map_err(node_failure)
}

/// Fails if the server has masked part of the node's ACL, which therefore can't be copied.
pub(super) fn require_visible_acl(path: &str, node: &Entry) -> Result<(), Failure> {
    if !acls::is_hidden(&node.acl) {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "the source doesn't show the whole ACL of {path}; log in there as a superuser, for example \
         with auth=digest:super:PASSWORD in a file for --source-configuration"
    )))
}

#[cfg(test)]
mod tests {
    use roo_client::Stat;

    use super::*;

    #[test]
    fn versions_that_cannot_be_copied_are_reported() {
        let fingerprint = |version, children| {
            let stat = Stat {
                version,
                num_children: children,
                ..Stat::default()
            };
            let node = Entry {
                stat,
                ..Entry::default()
            };
            Fingerprint::of("/a", &node)
        };
        let change = |original, copy| CopyPlan::between(&original, Some(&copy));
        assert!(change(fingerprint(1, 0), fingerprint(2, 0)).create);
        let with_children = change(fingerprint(1, 1), fingerprint(2, 1));
        assert!(with_children.is_inexact && !with_children.is_needed());
        let far = change(fingerprint(i32::MAX, 0), fingerprint(0, 0));
        assert!(far.is_inexact && !far.is_needed());
        assert_eq!(change(fingerprint(9, 0), fingerprint(2, 0)).data_writes, 7);
    }
}
