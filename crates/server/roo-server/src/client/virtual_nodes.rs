//! The paths of the nodes that ClickHouse Keeper's clients can read although they aren't in the tree.

/// The parent of the virtual nodes. If a user has created a real node with this path, ClickHouse's
/// extensions are disabled.
pub(super) const KEEPER: &str = "/keeper";

/// Whether `path` could be that of a virtual node.
pub(super) fn may_be_virtual_node(path: &str) -> bool {
    path.starts_with(KEEPER)
}
