//! Quotas: limits and usage counts for subtrees, stored in nodes below `/zookeeper/quota`. Java:
//! `Quotas`, `ZooKeeperServer.checkQuota`.
//!
//! The leader enforces the limits on nodes, bytes and ephemeral nodes when it prepares a write.
//! [`ServiceLimits`] are enforced by each server for its own clients, outside this crate.
//! With `enforceQuota`, all limits apply; without it, only those that their quota marks.

pub(crate) mod usage;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::acl::{PERM_ALL, PERM_READ};
use roo_proto::error_code::ErrorCode;
use roo_proto::path;
use roo_proto::quota::{BYTES, COUNT, ServiceLimits, StatsTrack, limits_path, stats_path};

use crate::id_index::AclChecker;
use crate::state::State;
use crate::tree::{NodeKind, kind_of};
use usage::{PendingUsage, Usage};

/// A write, and the sizes that matter for quotas.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QuotaOp {
    Create { bytes: usize, ephemeral: bool },
    SetData { old_bytes: usize, new_bytes: usize },
}

impl QuotaOp {
    /// The change in quota usage that the write causes.
    pub(crate) fn usage(self) -> Usage {
        match self {
            Self::Create { bytes, ephemeral } => Usage {
                nodes: 1,
                bytes: length(bytes),
                ephemerals: i64::from(ephemeral),
                cost: 0,
            },
            Self::SetData {
                old_bytes,
                new_bytes,
            } => Usage {
                bytes: length(new_bytes) - length(old_bytes),
                ..Usage::default()
            },
        }
    }
}

fn length(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// The paths that have a quota.
#[derive(Debug, Default)]
pub struct Quotas {
    prefixes: BTreeSet<Arc<str>>,
    /// The quotas with a limit that is enforced even without `enforceQuota`.
    marked: BTreeSet<Arc<str>>,
    /// The enforced request and watch limits, for the quotas that have any.
    service_limits: BTreeMap<Arc<str>, ServiceLimits>,
    changes: u64,
}

impl Quotas {
    /// The longest path with a quota at or above `path`. A quota of the root has no effect.
    fn prefix_of(&self, path: &str) -> Option<&Arc<str>> {
        if self.prefixes.is_empty() {
            return None;
        }
        if path.contains("/ ") {
            self.longest_prefix(&normalise_path(path)?)
        } else {
            self.longest_prefix(path)
        }
    }

    fn longest_prefix(&self, path: &str) -> Option<&Arc<str>> {
        let mut at = path;
        while at != "/" {
            if let Some(prefix) = self.prefixes.get(at) {
                return Some(prefix);
            }
            at = path::split(at)?.0;
        }
        None
    }

    /// A counter that changes whenever the enforced [`ServiceLimits`] do, so that callers can
    /// refresh their copies. Values from different states aren't comparable.
    #[must_use]
    pub const fn changes(&self) -> u64 {
        self.changes
    }
}

/// The path under which Apache ZooKeeper finds the quota of `target`: without blank components,
/// and always with a leading slash. `None` for the root. Java: `PathTrie.split`.
fn normalise_path(target: &str) -> Option<String> {
    let mut normalised = String::with_capacity(target.len() + 1);
    for component in target.split('/') {
        if component.chars().any(|letter| letter > ' ') {
            normalised.push('/');
            normalised.push_str(component);
        }
    }
    (!normalised.is_empty()).then_some(normalised)
}

/// The longest limits or stats text that a client can write, in bytes. The texts that Apache
/// ZooKeeper writes have less than 150.
const MAX_TEXT: usize = 1024;

/// The path that a quota node applies to: `/a` for `/zookeeper/quota/a/<name>`. `None` for other
/// nodes.
fn quota_target<'p>(path: &'p str, name: &str) -> Option<&'p str> {
    path.strip_prefix(path::QUOTA)?
        .strip_suffix(name)?
        .strip_suffix('/')
}

/// Validates the new data of a quota's limits or stats node. This happens on the leader, before the
/// write is proposed, because applying it must not fail. Java: `validateQuotaData`.
///
/// # Errors
/// BAD_ARGUMENTS if the data is malformed or too long, or if no quota can be at this path.
pub(crate) fn check_text(path: &str, data: Option<&[u8]>) -> Result<(), ErrorCode> {
    let limits_target = quota_target(path, path::QUOTA_LIMITS);
    let Some(subject) = limits_target.or_else(|| quota_target(path, path::QUOTA_STATS)) else {
        return Ok(());
    };
    let is_valid = match data {
        // Limit: the counts are parsed and written again with each change below the quota.
        // Compat: C-131 in differences.md: Apache ZooKeeper accepts any length.
        Some(text) if text.len() > MAX_TEXT => false,
        _ if subject.is_empty() => false,
        // Compat: C-260 in differences.md: limits in /zookeeper/quotaX would apply to /X.
        _ if !subject.starts_with('/') => limits_target.is_none(),
        Some(text) => StatsTrack::parse(text).is_some_and(|it| !it.values.contains_key("")),
        None => false,
    };
    is_valid.then_some(()).ok_or(ErrorCode::BAD_ARGUMENTS)
}

/// Checks a write against the quota. Only hard limits can refuse it, and only if they are enforced.
/// They include the changes that haven't been applied yet, so that neither a large multi nor many
/// requests at once can exceed them.
///
/// # Errors
/// QUOTA_EXCEEDED; MARSHALLING_ERROR if the limits or counts are malformed.
// Compat: C-225 in differences.md: Apache ZooKeeper only counts the applied changes.
pub(crate) fn check(
    state: &State,
    pending: &PendingUsage,
    path: &str,
    op: QuotaOp,
) -> Result<(), ErrorCode> {
    let Some(prefix) = state.enforced_quota(path) else {
        return Ok(());
    };
    let delta = op.usage();
    let Some(limits) = state.tree.find(&limits_path(prefix)) else {
        return Ok(());
    };
    // Compat: C-261 in differences.md: "/ /a" counts towards the quota of "/a", whose ACL doesn't
    // protect it.
    if !path::is_under(path, prefix) && (delta.nodes > 0 || delta.bytes > 0) {
        return Err(ErrorCode::QUOTA_EXCEEDED);
    }
    // Malformed limits refuse the write even if there are no counts.
    let limits = state.tree.data(limits).and_then(StatsTrack::parse);
    let limits = state.enforced_part(limits.ok_or(ErrorCode::MARSHALLING_ERROR)?);
    let pending = pending.for_quota(prefix);
    let exceeds = |limit: i64, current: i64, pending: i64, delta: i64| {
        let sum = current.saturating_add(pending).saturating_add(delta);
        limit >= 0 && delta != 0 && sum > limit
    };
    let ephemerals = state.ephemerals_in(prefix);
    if exceeds(
        limits.ephemerals(),
        ephemerals,
        pending.ephemerals,
        delta.ephemerals,
    ) {
        return Err(ErrorCode::QUOTA_EXCEEDED);
    }
    let is_limited = |delta: i64, soft: i64, hard: i64| delta != 0 && (soft > -1 || hard > -1);
    let (max_nodes, max_bytes) = (limits.count_hard_limit(), limits.bytes_hard_limit());
    if !is_limited(delta.nodes, limits.count(), max_nodes)
        && !is_limited(delta.bytes, limits.bytes(), max_bytes)
    {
        return Ok(());
    }
    let Some(stats) = state.tree.find(&stats_path(prefix)) else {
        return Ok(());
    };
    let stats = state.tree.data(stats).and_then(StatsTrack::parse);
    let stats = stats.ok_or(ErrorCode::MARSHALLING_ERROR)?;
    if exceeds(max_nodes, stats.count(), pending.nodes, delta.nodes)
        || exceeds(max_bytes, stats.bytes(), pending.bytes, delta.bytes)
    {
        return Err(ErrorCode::QUOTA_EXCEEDED);
    }
    Ok(())
}

/// The memory in bytes that [`State::granted_cost`] allows for each node, besides its data.
const GRANTED_NODE_BYTES: u64 = 1024;

/// What a client may do in a subtree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubtreeAccess {
    None,
    ReadOnly,
    Write,
}

impl State {
    /// The memory in bytes that a subtree may use according to its quota's hard limits; `None` if
    /// it has no hard limits.
    pub(crate) fn granted_cost(&self, prefix: &str) -> Option<u64> {
        let limits = self.enforced_part(self.read_quota_node(&limits_path(prefix))?);
        let nodes = u64::try_from(limits.count_hard_limit().max(limits.ephemerals())).ok();
        let bytes = u64::try_from(limits.bytes_hard_limit()).ok();
        nodes.or(bytes)?;
        Some(
            nodes
                .unwrap_or(0)
                .saturating_mul(GRANTED_NODE_BYTES)
                .saturating_add(bytes.unwrap_or(0)),
        )
    }

    /// The path of the quota that limits `path`, if it's enforced.
    #[must_use]
    pub fn enforced_quota(&self, path: &str) -> Option<&Arc<str>> {
        let (enforces_all, marked) = (self.rules.enforce_quota, &self.quotas.marked);
        if !enforces_all && marked.is_empty() {
            return None;
        }
        let prefix = self.quotas.prefix_of(path);
        prefix.filter(|it| (enforces_all || marked.contains(*it)) && !path::is_private(path))
    }

    /// Those of a quota's limits that this server enforces.
    // Compat: C-391 in differences.md: Apache ZooKeeper enforces nothing without `enforceQuota`.
    #[must_use]
    pub fn enforced_part(&self, limits: StatsTrack) -> StatsTrack {
        if self.rules.enforce_quota {
            return limits;
        }
        limits.marked_limits().unwrap_or_default()
    }

    /// The subtree that writing `data` to `path` could block although `enforceQuota` is off.
    pub(crate) fn subtree_limited_by<'p>(
        &self,
        path: &'p str,
        data: Option<&[u8]>,
    ) -> Option<&'p str> {
        if self.rules.enforce_quota {
            return None;
        }
        let top = quota_target(path, path::QUOTA_LIMITS)?;
        StatsTrack::parse(data?)?.marked_limits().map(|_| top)
    }

    /// The subtree whose marked limits could be changed or lifted through the node at `path`, although
    /// `enforceQuota` is off. A quota further down counts too, because it takes over its part.
    pub(crate) fn marked_subtree_of(&self, path: &str) -> Option<&str> {
        if self.rules.enforce_quota || self.quotas.marked.is_empty() {
            return None;
        }
        let limits = quota_target(path, path::QUOTA_LIMITS);
        let target = normalise_path(limits.or_else(|| quota_target(path, path::QUOTA_STATS))?)?;
        let prefix = self.quotas.longest_prefix(&target)?;
        self.quotas.marked.contains(prefix).then_some(prefix)
    }

    /// Whether writing `data` to `path` would mark [`ServiceLimits`] for more subtrees than a server
    /// keeps track of.
    pub(crate) fn limits_too_many_subtrees(&self, path: &str, data: Option<&[u8]>) -> bool {
        let limited = &self.quotas.service_limits;
        let marked = || StatsTrack::parse(data?)?.marked_limits();
        limited.len() >= self.rules.max_limited_subtrees
            && quota_target(path, path::QUOTA_LIMITS).is_some_and(|top| !limited.contains_key(top))
            && marked().is_some_and(|it| !it.service_limits().is_empty())
    }

    /// What a client may do on `top`, on the deepest existing node along `path`, or on that node's
    /// parent. It decides whose [`ServiceLimits`] an operation on `path` counts towards, so that neither
    /// strangers nor readers can use up those of the subtree's owner.
    #[must_use]
    pub fn subtree_access(&self, top: &str, path: &str, client: &AclChecker<'_>) -> SubtreeAccess {
        if self.permits_in_subtree(top, path, PERM_ALL & !PERM_READ, client) {
            SubtreeAccess::Write
        } else if self.permits_in_subtree(top, path, PERM_READ, client) {
            SubtreeAccess::ReadOnly
        } else {
            SubtreeAccess::None
        }
    }

    fn permits_in_subtree(
        &self,
        top: &str,
        path: &str,
        perms: i32,
        client: &AclChecker<'_>,
    ) -> bool {
        let tree = &self.tree;
        let permits = |node| client.permits(tree.acl_id(node), perms);
        let Some(top_node) = tree.find(top).filter(|node| !permits(*node)) else {
            return true;
        };
        if !path::is_under(path, top) {
            return false;
        }
        // Find the deepest existing node by binary search, because a path can have 500,000
        // components.
        let slashes = path.match_indices('/').map(|(at, _)| at);
        let ends: Vec<usize> = slashes
            .chain([path.len()])
            .filter(|end| *end > top.len())
            .collect();
        let find = |end: &usize| tree.find(path.get(..*end)?);
        let existing = ends.partition_point(|end| find(end).is_some());
        let deepest = existing.checked_sub(1).and_then(|at| find(ends.get(at)?));
        deepest.is_some_and(|node| permits(node) || permits(tree.parent(node).unwrap_or(top_node)))
    }

    pub(crate) fn on_created_for_quota(&mut self, path: &str) {
        if !path.starts_with(path::QUOTA) {
            return;
        }
        if let Some(prefix) = quota_target(path, path::QUOTA_LIMITS) {
            self.add_quota(prefix);
        } else if let Some(prefix) = quota_target(path, path::QUOTA_STATS) {
            self.recount(prefix);
        }
    }

    pub(crate) fn on_deleted_for_quota(&mut self, path: &str) {
        if let Some(prefix) = quota_target(path, path::QUOTA_LIMITS).and_then(normalise_path) {
            self.quotas.prefixes.remove(prefix.as_str());
            self.reload_limits(&prefix);
        }
    }

    pub(crate) fn on_changed_for_quota(&mut self, path: &str) {
        if let Some(prefix) = quota_target(path, path::QUOTA_LIMITS).and_then(normalise_path) {
            self.reload_limits(&prefix);
        }
    }

    fn add_quota(&mut self, subject: &str) {
        // Compat: C-60 in differences.md: limits on the root have no effect; they crash a Java
        // server.
        if let Some(prefix) = normalise_path(subject) {
            self.quotas.prefixes.insert(prefix.as_str().into());
            self.reload_limits(&prefix);
        }
    }

    /// Reloads what is cached of one quota's limits. The change counter only advances if its
    /// [`ServiceLimits`] differ, because that makes the server recount all its watches.
    fn reload_limits(&mut self, prefix: &str) {
        let key = self.quotas.prefixes.get(prefix).cloned();
        let quota = key.zip(self.read_quota_node(&limits_path(prefix)));
        match &quota {
            Some((key, limits)) if limits.marked_limits().is_some() => {
                self.quotas.marked.insert(Arc::clone(key))
            }
            _ => self.quotas.marked.remove(prefix),
        };
        let limits = quota.map(|(key, limits)| (key, self.enforced_part(limits).service_limits()));
        let limits = limits.filter(|(_, limits)| !limits.is_empty());
        let all = &mut self.quotas.service_limits;
        let is_changed = match limits {
            Some((prefix, limits)) => all.insert(prefix, limits) != Some(limits),
            None => all.remove(prefix).is_some(),
        };
        if is_changed {
            self.quotas.changes = self.quotas.changes.wrapping_add(1);
        }
    }

    /// The number of ephemeral nodes at or below a path.
    #[must_use]
    pub fn ephemerals_in(&self, path: &str) -> i64 {
        let top = self.tree.find(path);
        top.map_or(0, |top| self.tree.ephemerals_in(top).into())
    }

    pub(crate) fn is_ephemeral(&self, owner: i64) -> bool {
        matches!(kind_of(owner, &self.rules), NodeKind::Ephemeral(_))
    }

    /// Adds a change at `path` to the counts of its quota.
    pub(crate) fn count_for_quota(&mut self, path: &str, delta: Usage) {
        let Some(prefix) = self.quotas.prefix_of(path) else {
            return;
        };
        let stats = stats_path(prefix);
        let Some(node) = self.tree.find(&stats) else {
            return;
        };
        // Compat: C-05 in differences.md: malformed counts are reset to zero; they crash a Java
        // server.
        let mut counts = self
            .tree
            .data(node)
            .and_then(StatsTrack::parse)
            .unwrap_or_else(|| StatsTrack::usage(0, 0));
        counts.set(COUNT, counts.count().saturating_add(delta.nodes));
        counts.set(BYTES, counts.bytes().saturating_add(delta.bytes));
        self.tree
            .set_data(node, &stats, Some(counts.text().as_bytes()));
    }

    /// Counts a subtree and writes the result to its stats node.
    fn recount(&mut self, prefix: &str) {
        let stats = stats_path(prefix);
        let Some(node) = self.tree.find(&stats) else {
            return;
        };
        let mut counts = StatsTrack::usage(0, 0);
        if let Some(top) = self.tree.find(prefix) {
            let (nodes, bytes) = self.tree.descendant_totals(top);
            let own_bytes = self.tree.data(top).map_or(0, <[u8]>::len) as u64;
            let count = i64::try_from(nodes + 1).unwrap_or(i64::MAX);
            counts = StatsTrack::usage(count, i64::try_from(bytes + own_bytes).unwrap_or(i64::MAX));
        }
        self.tree
            .set_data(node, &stats, Some(counts.text().as_bytes()));
    }

    /// Finds all quotas and updates their counts, after loading a snapshot.
    pub(crate) fn recount_quotas(&mut self) {
        let Self { tree, quotas, .. } = self;
        quotas.prefixes.clear();
        quotas.marked.clear();
        quotas.service_limits.clear();
        let Some(top) = tree.find(path::QUOTA) else {
            return;
        };
        let limits: Vec<String> = tree
            .descendant_ids(top)
            .filter(|id| tree.name(*id) == path::QUOTA_LIMITS)
            .map(|id| tree.path_of(id))
            .collect();
        let subjects = || {
            let limits = limits.iter();
            limits.filter_map(|path| quota_target(path, path::QUOTA_LIMITS))
        };
        quotas.changes = quotas.changes.wrapping_add(1);
        for prefix in subjects() {
            self.add_quota(prefix);
            self.recount(prefix);
        }
    }

    fn read_quota_node(&self, path: &str) -> Option<StatsTrack> {
        StatsTrack::parse(self.tree.data(self.tree.find(path)?)?)
    }

    /// All paths with a quota, with their limits and counts.
    pub fn quota_usages(&self) -> impl Iterator<Item = (&str, StatsTrack, StatsTrack)> {
        self.quotas.prefixes.iter().filter_map(move |prefix| {
            Some((
                &**prefix,
                self.read_quota_node(&limits_path(prefix))?,
                self.read_quota_node(&stats_path(prefix))?,
            ))
        })
    }

    /// The limits that this server must enforce for its clients, by path.
    pub fn service_limits(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, ServiceLimits)> {
        let all = &self.quotas.service_limits;
        all.iter().map(|(path, limits)| (path, *limits))
    }

    /// The paths that have a quota.
    #[must_use]
    pub const fn quotas(&self) -> &Quotas {
        &self.quotas
    }
}

#[cfg(test)]
mod tests;
