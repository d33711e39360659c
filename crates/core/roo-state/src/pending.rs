//! The overlay: changes that have been prepared but not applied yet. A new request is checked
//! against the applied state plus this overlay. Java: `outstandingChanges`.
//!
//! Each request first stages its changes, and they only become part of the overlay if the whole
//! request succeeds. If a multi fails halfway, its staged changes are dropped, so there is nothing
//! to roll back.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use hashbrown::hash_map::Entry;
use hashbrown::{DefaultHashBuilder, HashMap};
use roo_proto::acl::{Acl, Id};
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::knob::Knob;
use roo_proto::path;
use roo_proto::stat::StatPersisted;

use crate::access;
use crate::acl_index::AclIndex;
use crate::acl_table::AclId;
use crate::digest;
use crate::progress::Progress;
use crate::quota::usage::PendingUsage;
use crate::state::State;
use crate::tree::{NodeId, NodeKind, kind_of};

/// The ACL of a pending node.
#[derive(Clone, Debug)]
pub(crate) enum PendingAcl {
    /// The ACL of the applied node, which no pending change affects.
    Stored(AclId),
    /// An ACL from a pending change, with an index if it's long.
    New(Arc<[Acl]>, Option<Arc<AclIndex>>),
}

impl PendingAcl {
    pub(crate) fn new(list: &Arc<[Acl]>) -> Self {
        Self::New(Arc::clone(list), AclIndex::build(list).map(Arc::new))
    }

    pub(crate) fn list<'a>(&'a self, state: &'a State) -> &'a [Acl] {
        match self {
            Self::Stored(id) => state.tree.acls.list(*id),
            Self::New(list, _) => list,
        }
    }
}

/// A node with all pending changes.
#[derive(Clone, Debug)]
pub(crate) struct PendingNode {
    pub(crate) stat: StatPersisted,
    pub(crate) children: u32,
    pub(crate) acl: PendingAcl,
    /// The result of [`digest::content_crc`], or `None` if the request doesn't change path or data.
    pub(crate) content_crc: Option<u32>,
    pub(crate) data_length: usize,
    pub(crate) applied: AppliedNode,
}

/// The applied node at the path of a pending one, if it has been looked up. The first pending
/// change of a node needs the applied node's contribution to the digest.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AppliedNode {
    At(NodeId),
    Absent,
    Unknown,
}

/// The results of preparing a change of a node's data, kept so that applying the change needn't
/// compute them again.
#[derive(Clone, Copy, Debug)]
pub struct PreparedNode {
    pub(crate) id: NodeId,
    pub(crate) content_crc: u32,
}

impl PendingNode {
    /// A pending creation is never [`AppliedNode::At`], so the id is still this node's when the change is applied.
    fn prepared(&self) -> Option<PreparedNode> {
        let AppliedNode::At(id) = self.applied else {
            return None;
        };
        Some(PreparedNode {
            id,
            content_crc: self.content_crc?,
        })
    }

    fn of_tree(state: &State, id: NodeId) -> Self {
        let tree = &state.tree;
        Self {
            stat: tree.persisted(id),
            children: tree.num_children(id),
            acl: PendingAcl::Stored(tree.acl_id(id)),
            content_crc: None,
            data_length: tree.data(id).map_or(0, <[u8]>::len),
            applied: AppliedNode::At(id),
        }
    }

    pub(crate) fn permits(&self, state: &State, perms: i32, ids: &[Id]) -> bool {
        match &self.acl {
            PendingAcl::Stored(acl) => state.permits(*acl, perms, ids),
            PendingAcl::New(list, index) => state.check_with_rules(ids, |ids| match index {
                Some(index) => index.permits(list, perms, ids),
                None => access::permits(list, perms, ids),
            }),
        }
    }
}

/// The latest pending change of one node.
#[derive(Debug)]
struct Record {
    zxid: Zxid,
    /// `None` if the node is deleted.
    node: Option<PendingNode>,
    /// The node's contribution to the tree's digest.
    digest: u64,
}

impl Record {
    /// The node's `ephemeral_owner`: a session id, the encoding of a container or TTL node, or 0.
    fn owner(&self) -> i64 {
        self.node
            .as_ref()
            .map_or(0, |node| node.stat.ephemeral_owner)
    }
}

/// Updates the number of pending nodes that a session owns, after removing a record.
fn decrement_owner_count(owners: &mut HashMap<i64, u32>, record: &Record) {
    if record.owner() != 0
        && let Entry::Occupied(mut owned) = owners.entry(record.owner())
    {
        *owned.get_mut() -= 1;
        if *owned.get() == 0 {
            owned.remove();
        }
    }
}

/// A node before the current request changes it.
enum PreviousNode<'a> {
    /// The node has an earlier pending change.
    Pending(&'a Record),
    Applied(&'a State, NodeId),
    Absent,
}

impl<'a> PreviousNode<'a> {
    fn of(
        state: &'a State,
        ended: &VecDeque<(Zxid, SessionId)>,
        parents: &'a BTreeMap<NodeId, Record>,
        entry: &'a Entry<'_, Arc<str>, Record, DefaultHashBuilder>,
        node: Option<&PendingNode>,
    ) -> Self {
        let vacant = match entry {
            Entry::Occupied(occupied) => return Self::Pending(occupied.get()),
            Entry::Vacant(vacant) => vacant,
        };
        let applied = match node.map_or(AppliedNode::Unknown, |node| node.applied) {
            AppliedNode::At(id) => Some(id),
            AppliedNode::Absent => None,
            AppliedNode::Unknown => state
                .tree
                .find(vacant.key())
                .filter(|id| !has_ended(ended, state, state.tree.owner(*id))),
        };
        applied.map_or(Self::Absent, |id| Self::by_id(state, parents, id))
    }

    /// An applied node that has no record under its path.
    fn by_id(state: &'a State, parents: &'a BTreeMap<NodeId, Record>, id: NodeId) -> Self {
        parents
            .get(&id)
            .map_or(Self::Applied(state, id), Self::Pending)
    }

    /// The node's contribution to the tree's digest.
    fn digest_contribution(&self) -> u64 {
        match self {
            Self::Pending(record) => record.digest,
            Self::Applied(state, id) => state.tree.digest_of(*id),
            Self::Absent => 0,
        }
    }

    /// The node's digest after the change.
    fn digest_after(&self, node: &PendingNode) -> u32 {
        if let Some(crc) = node.content_crc {
            return digest::node_digest(crc, &node.stat);
        }
        let stat = match self {
            Self::Pending(record) => record.node.as_ref().map(|node| node.stat),
            Self::Applied(state, id) => Some(state.tree.persisted(*id)),
            Self::Absent => None,
        };
        // The contribution is a CRC-32, so the cast loses nothing. `stat` is never `None` here,
        // because a new node always has a `content_crc`.
        #[allow(clippy::cast_possible_truncation)]
        stat.map_or(0, |stat| {
            digest::after_stat_change(self.digest_contribution() as u32, &stat, &node.stat)
        })
    }
}

/// The changes of one request, in the order in which its nodes were first changed.
#[derive(Debug, Default)]
struct StagedChanges {
    changes: Vec<(Arc<str>, Option<PendingNode>)>,
    /// The position of each path in `changes`, if there are too many for a linear search. Nearly
    /// all requests change only one or two nodes, and using a map for those took a quarter of the
    /// time to prepare them.
    index: HashMap<Arc<str>, usize>,
}

impl StagedChanges {
    /// Up to this many changes, a linear search is used.
    const MAX_LINEAR_SEARCH: Knob = Knob::new("linear search", 8, 1);

    fn position(&self, path: &str) -> Option<usize> {
        if self.changes.len() > Self::MAX_LINEAR_SEARCH.get() {
            return self.index.get(path).copied();
        }
        self.changes.iter().position(|(at, _)| **at == *path)
    }

    fn get(&self, path: &str) -> Option<&Option<PendingNode>> {
        let at = self.position(path)?;
        self.changes.get(at).map(|(_, node)| node)
    }

    fn put(&mut self, path: &str, node: Option<PendingNode>) {
        let existing = self.position(path).and_then(|at| self.changes.get_mut(at));
        if let Some((_, existing)) = existing {
            *existing = node;
            return;
        }
        self.changes.push((path.into(), node));
        if self.changes.len() > Self::MAX_LINEAR_SEARCH.get() {
            let indexed = self.index.len();
            for (at, (path, _)) in self.changes.iter().enumerate().skip(indexed) {
                self.index.insert(Arc::clone(path), at);
            }
        }
    }

    fn clear(&mut self) {
        self.changes.clear();
        self.index.clear();
    }
}

/// The changes of all transactions that are prepared but not yet applied.
#[derive(Debug, Default)]
pub struct Overlay {
    nodes: HashMap<Arc<str>, Record>,
    /// The paths changed by each transaction, to remove their records once it's applied.
    /// A path is `None` if a later entry has taken it over.
    order: VecDeque<(Zxid, Option<Arc<str>>, Option<PreparedNode>)>,
    /// The number of pending nodes that each session owns.
    owners: HashMap<i64, u32>,
    staged: StagedChanges,
    /// Sessions whose end is pending. Their ephemeral nodes in the applied tree count as deleted,
    /// unless they have records of their own.
    ended: VecDeque<(Zxid, SessionId)>,
    /// The session that the current request ends, and the sum of the digests of its ephemeral nodes
    /// that have no records.
    ending: Option<(SessionId, u64)>,
    /// The records of applied nodes whose only pending change is the loss of ephemeral children at
    /// the end of a session. They are keyed by id, because no request size limits the total length
    /// of their paths.
    ///
    /// A record of the same node in `nodes` is always newer. So the node's deletion is applied, and
    /// its id reused, only after its record here has been removed.
    parents: BTreeMap<NodeId, Record>,
    /// The keys of `parents` for each transaction, to remove their records once it's applied.
    parent_order: VecDeque<(Zxid, NodeId)>,
    /// The current request's additions to `parents`, each with whether the node is part of the
    /// digest.
    staged_parents: Vec<(NodeId, PendingNode, bool)>,
    /// The tree's digest after all pending changes.
    digest: u64,
    /// The quota usage of the pending changes.
    pub(crate) usage: PendingUsage,
    /// What each transaction adds to the tree's cost, if anything.
    growths: VecDeque<(Zxid, u64)>,
    /// The sum of `growths`.
    pub(crate) growth: u64,
    /// What the current request adds to the tree's cost.
    pub(crate) staged_growth: u64,
    pub progress: Progress,
}

impl Overlay {
    /// The number of nodes with pending changes. It's bounded by the limit for pending proposals.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len() + self.parents.len()
    }

    /// Frees the capacity that large requests have left.
    pub fn shrink(&mut self) {
        self.nodes.shrink_to(2 * self.nodes.len());
        self.order.shrink_to(2 * self.order.len());
        self.parent_order.shrink_to_fit();
        self.staged = StagedChanges::default();
    }

    /// The first node that the transaction `zxid` changes, if that is the next to be applied.
    #[must_use]
    pub fn prepared_node(&self, zxid: Zxid) -> Option<PreparedNode> {
        self.order.front().filter(|it| it.0 == zxid)?.2
    }

    /// Removes all changes up to `zxid`, which has been applied.
    pub fn on_applied(&mut self, zxid: Zxid) {
        while self.ended.pop_front_if(|(at, _)| *at <= zxid).is_some() {}
        while let Some((at, id)) = self.parent_order.pop_front_if(|(at, _)| *at <= zxid) {
            self.progress.step();
            if self
                .parents
                .get(&id)
                .is_some_and(|record| record.zxid == at)
            {
                self.parents.remove(&id);
            }
        }
        self.usage.on_applied(zxid);
        while let Some((_, bytes)) = self.growths.pop_front_if(|(at, _)| *at <= zxid) {
            self.growth -= bytes;
        }
        while let Some((at, ..)) = self.order.front()
            && *at <= zxid
            && let Some((at, path, _)) = self.order.pop_front()
        {
            // Keep the record if a later change of the node is still pending.
            if let Some(path) = path
                && let Entry::Occupied(record) = self.nodes.entry(path)
                && record.get().zxid == at
            {
                decrement_owner_count(&mut self.owners, &record.remove());
            }
        }
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// Starts a request. If nothing is pending, the digest is that of the applied tree.
    pub(crate) fn begin(&mut self, state: &State) {
        self.drop_stage();
        if self.len() == 0 {
            self.digest = state.digest();
        }
    }

    /// The node at `path`, including the changes that the current request has staged.
    pub(crate) fn node(&self, state: &State, path: &str) -> Option<PendingNode> {
        match self.staged.get(path) {
            Some(node) => node.clone(),
            None => self.node_before(state, path),
        }
    }

    /// The node at `path` before the current request.
    fn node_before(&self, state: &State, path: &str) -> Option<PendingNode> {
        match self.nodes.get(path) {
            Some(record) => record.node.clone(),
            None => {
                let id = state.tree.find(path)?;
                if let Some(record) = self.parents.get(&id) {
                    return record.node.clone();
                }
                let node = PendingNode::of_tree(state, id);
                let owner = node.stat.ephemeral_owner;
                (!has_ended(&self.ended, state, owner)).then_some(node)
            }
        }
    }

    /// The nodes below `top` that exist only in changes that haven't been applied, by their
    /// parents.
    pub(crate) fn created_below<'a>(
        &'a self,
        state: &State,
        top: &str,
    ) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
        let mut created: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let staged = self.staged.changes.iter().map(|(path, _)| path);
        for path in staged.chain(self.nodes.keys()) {
            let rest = path.strip_prefix(top);
            if rest.is_some_and(|rest| rest.starts_with('/'))
                && state.tree.find(path).is_none()
                && self.node(state, path).is_some()
                && let Some(parent) = parent_of(path)
            {
                created.entry(parent).or_default().insert(path);
            }
        }
        created
    }

    /// The nodes that the current request has changed.
    pub(crate) fn staged_paths(&self) -> impl Iterator<Item = &str> {
        self.staged.changes.iter().map(|(path, _)| &**path)
    }

    /// Whether the current request has already changed the node.
    pub(crate) fn has_staged(&self, path: &str) -> bool {
        self.staged.position(path).is_some()
    }

    pub(crate) fn stage(&mut self, path: &str, node: Option<PendingNode>) {
        self.staged.put(path, node);
    }

    /// Stages the applied node `id` at `path`, which loses children because a session ends.
    pub(crate) fn stage_parent(&mut self, path: &str, id: NodeId, node: PendingNode) {
        if self.has_staged(path) || self.nodes.contains_key(path) {
            self.stage(path, Some(node));
        } else {
            self.staged_parents
                .push((id, node, digest::includes_path(path)));
        }
    }

    /// Drops the staged changes.
    pub(crate) fn drop_stage(&mut self) {
        self.staged.clear();
        self.staged_parents.clear();
        self.usage.drop_stage();
        self.ending = None;
        self.staged_growth = 0;
    }

    /// Turns the staged changes into pending changes of the transaction `zxid`.
    pub(crate) fn commit_stage(&mut self, state: &State, zxid: Zxid) {
        for (path, node) in self.staged.changes.drain(..) {
            let is_in_digest = state.rules.digest && digest::includes_path(&path);
            let entry = self.nodes.entry(path);
            let before = PreviousNode::of(state, &self.ended, &self.parents, &entry, node.as_ref());
            let digest = match &node {
                Some(node) if is_in_digest => u64::from(before.digest_after(node)),
                _ => 0,
            };
            self.digest = self
                .digest
                .wrapping_sub(before.digest_contribution())
                .wrapping_add(digest);
            // Consecutive requests often change the same parent. Take its path from a recent entry
            // of `order`, so that `on_applied` only looks it up for the last request.
            let recent = if matches!(entry, Entry::Occupied(_)) {
                3
            } else {
                0
            };
            let path = self
                .order
                .iter_mut()
                .rev()
                .take(recent)
                .find_map(|it| it.1.take_if(|path| Arc::ptr_eq(path, entry.key())));
            self.order.push_back((
                zxid,
                path.or_else(|| Some(Arc::clone(entry.key()))),
                node.as_ref().and_then(PendingNode::prepared),
            ));
            let record = Record { zxid, node, digest };
            if record.owner() != 0 {
                *self.owners.entry(record.owner()).or_default() += 1;
            }
            match entry {
                Entry::Occupied(mut entry) => {
                    decrement_owner_count(&mut self.owners, &entry.insert(record))
                }
                Entry::Vacant(entry) => {
                    entry.insert(record);
                }
            }
        }
        if let Some((session, digests)) = self.ending {
            self.digest = self.digest.wrapping_sub(digests);
            self.ended.push_back((zxid, session));
            self.commit_parents(state, zxid);
        }
        if self.staged_growth > 0 {
            self.growth += self.staged_growth;
            self.growths.push_back((zxid, self.staged_growth));
        }
        self.usage.commit_stage(zxid);
        self.drop_stage();
    }

    fn commit_parents(&mut self, state: &State, zxid: Zxid) {
        for (id, node, is_in_digest) in core::mem::take(&mut self.staged_parents) {
            self.progress.step();
            let before = PreviousNode::by_id(state, &self.parents, id);
            let digest = if state.rules.digest && is_in_digest {
                u64::from(before.digest_after(&node))
            } else {
                0
            };
            self.digest = self
                .digest
                .wrapping_sub(before.digest_contribution())
                .wrapping_add(digest);
            let node = Some(node);
            self.parents.insert(id, Record { zxid, node, digest });
            self.parent_order.push_back((zxid, id));
        }
    }

    /// A session's ephemeral nodes that have pending changes.
    pub(crate) fn pending_ephemerals(&self, session: SessionId) -> Vec<Arc<str>> {
        if !self.owners.contains_key(&session.0) {
            return Vec::new();
        }
        let owned = self.nodes.iter();
        let owned = owned.filter(|(_, record)| record.owner() == session.0);
        owned.map(|(path, _)| Arc::clone(path)).collect()
    }

    /// A session's ephemeral nodes that have no pending changes. Empty if the session's end is
    /// already pending, which happens when a client closes it twice.
    pub(crate) fn unchanged_ephemerals(&self, state: &State, session: SessionId) -> Vec<NodeId> {
        if self.ended.iter().any(|(_, ended)| *ended == session) {
            return Vec::new();
        }
        let mut path = Vec::new();
        let mut is_unchanged = |id: &NodeId| {
            path.clear();
            state.tree.put_path(*id, &mut path);
            let path = core::str::from_utf8(&path).unwrap_or_default();
            !self.nodes.contains_key(path)
        };
        let owned = state.tree.ephemerals_of(session);

        if self.nodes.len() < state.tree.count_ephemerals_of(session) {
            let changed =
                BTreeSet::from_iter(self.nodes.keys().filter_map(|path| state.tree.find(path)));
            return owned.filter(|id| !changed.contains(id)).collect();
        }
        owned.filter(|id| is_unchanged(id)).collect()
    }

    /// Stages the end of a session. Its ephemeral nodes without pending changes are deleted without
    /// separate records; `digests` is the sum of their digests.
    pub(crate) fn stage_end(&mut self, session: SessionId, digests: u64) {
        self.ending = Some((session, digests));
    }
}

/// Whether an applied node belongs to a session whose end is pending.
fn has_ended(ended: &VecDeque<(Zxid, SessionId)>, state: &State, owner: i64) -> bool {
    if ended.is_empty() || owner == 0 {
        return false;
    }
    match kind_of(owner, &state.rules) {
        NodeKind::Ephemeral(owner) => ended.iter().any(|(_, session)| *session == owner),
        NodeKind::Persistent | NodeKind::Container | NodeKind::Ttl(_) => false,
    }
}

/// The path of a node's parent; "/" for a node at the top level.
pub(crate) fn parent_of(path: &str) -> Option<&str> {
    path::split(path).map(|(parent, _)| parent)
}
