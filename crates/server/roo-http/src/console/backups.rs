//! The console's backups page: lists this server's snapshots and the status of its continuous
//! backup, and compares the current tree with an earlier state.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use roo_base::limits;
use roo_client::subtree::{ChangedParts, EntryRef};
use roo_proto::acl::{Acl, PERM_READ};
use roo_proto::ids::WallTime;
use roo_proto::ids::Zxid;
use roo_proto::path::is_under;
use roo_proto::stat::Stat;
use roo_server::access::Principal;
use roo_server::storage::load_settings;
use roo_state::access::permits;
use roo_state::rules::Rules;
use roo_state::snapshot::SavedNode;
use roo_state::tree::{NodeKind, kind_of};
use roo_store::error::StoreError;
use roo_store::file_name::{SnapshotFile, list_snapshots};
use roo_store::snapshot_file::looks_complete;
use serde::Serialize;

use super::point_in_time::RestoreSource;
use super::restorable::Restorable;
use super::trash::parent;
use super::visibility::ProtectedDeletions;
use super::{Console, ConsoleError};

/// The maximum number of differences that a comparison reports.
const MAX_DIFFERENCES: usize = 500;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Backups {
    /// The URL of the continuous backup, if one is configured.
    pub location: Option<String>,
    /// The time up to which the continuous backup is complete, in ms since 1970.
    pub last_at: Option<i64>,
    pub lag_ms: Option<u64>,
    /// The time ranges that can be restored; `None` until the first scan has finished.
    pub restorable: Option<Restorable>,
    /// Newest first.
    pub snapshots: Vec<Snapshot>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Snapshot {
    pub name: String,
    /// The file's modification time, in ms since 1970.
    pub at: Option<i64>,
    #[serde(with = "roo_status::hexadecimal")]
    pub zxid: i64,
    pub bytes: u64,
    /// Whether the file is intact; `None` if the console hasn't read it to its end yet.
    pub verified: Option<bool>,
}

/// The differences between a subtree and an earlier state of it.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Comparison {
    pub differences: Vec<Difference>,
    /// Whether the comparison stopped at a limit, so that the list may be incomplete.
    pub cut: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Difference {
    pub path: String,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// The node exists now, but not in the earlier state.
    Added,
    /// The node existed in the earlier state, but no longer does.
    Removed,
    Changed,
}

impl Comparison {
    /// The nodes that no longer exist.
    pub(super) fn removed_paths(&self) -> HashSet<String> {
        let missing = self.differences.iter();
        let missing = missing.filter(|it| it.kind == Kind::Removed);
        missing.map(|it| it.path.clone()).collect()
    }
}

/// For each snapshot that a comparison has checked, by zxid: whether the file is intact.
#[derive(Debug, Default)]
pub(crate) struct SnapshotChecks(Mutex<BTreeMap<i64, bool>>);

impl SnapshotChecks {
    fn add(&self, zxid: i64, is_intact: bool) {
        let mut results = self.0.lock();
        if results.len() >= limits::CONSOLE_PAGE {
            results.pop_first();
        }
        results.insert(zxid, is_intact);
    }
}

fn snapshot_name(file: &SnapshotFile) -> String {
    let name = file.path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

impl Console {
    /// Lists this server's snapshots, with the status of its continuous backup.
    ///
    /// # Errors
    /// If the snapshot directory can't be listed.
    pub(crate) fn backups(&self) -> Result<Backups, ConsoleError> {
        let disk = self.disk.as_ref();
        let files = self.snapshots()?;
        let restorable = self.restorable(&files);
        let backup = self.shared.backup.as_ref();
        let clock = self.shared.clock;
        let age = backup.and_then(|backup| backup.age(clock.now()));
        let age = age.and_then(|age| u64::try_from(age.as_millis()).ok());
        let location = self.config.backup.location.as_ref();
        let checks = self.snapshot_checks.0.lock();
        let snapshot = |file: &SnapshotFile| Snapshot {
            name: snapshot_name(file),
            at: disk.modified(&file.path).ok().map(|WallTime(at)| at),
            zxid: file.zxid.0,
            bytes: file.len,
            verified: match looks_complete(disk, file) {
                Ok(false) => Some(false),
                Ok(true) | Err(_) => checks.get(&file.zxid.0).copied(),
            },
        };
        let files = files.iter().take(limits::CONSOLE_PAGE);
        Ok(Backups {
            location: location.map(ToString::to_string),
            last_at: age.map(|age| {
                clock
                    .wall()
                    .0
                    .saturating_sub(i64::try_from(age).unwrap_or(0))
            }),
            lag_ms: age,
            restorable,
            snapshots: files.map(snapshot).collect(),
        })
    }

    fn snapshots(&self) -> Result<Vec<SnapshotFile>, ConsoleError> {
        let files = list_snapshots(self.disk.as_ref(), &self.dir.snapshots);
        let mut files = files.map_err(|_| ConsoleError::DataDirUnreadable)?;
        files.retain(|file| !file.temporary);
        Ok(files)
    }

    pub(super) fn find_snapshot(&self, wanted: &str) -> Result<SnapshotFile, ConsoleError> {
        let mut files = self.snapshots()?.into_iter();
        let file = files.find(|file| snapshot_name(file) == wanted);
        file.ok_or(ConsoleError::NoSnapshot)
    }

    /// Compares the subtree at `path` with the earlier state in `source`, ignoring ephemeral nodes.
    ///
    /// # Errors
    /// If the snapshot is damaged.
    pub(crate) fn compare(
        &self,
        principal: &Principal,
        source: &RestoreSource,
        path: &str,
    ) -> Result<Comparison, ConsoleError> {
        let saved_at = match source {
            RestoreSource::Snapshot(file) => file.zxid,
            RestoreSource::Moment(state, _) => state.last_zxid(),
        };
        let protected = ProtectedDeletions::read(self, principal, |it| {
            is_under(it, path) || is_under(path, it)
        });
        let mut ancestors = path.match_indices('/').filter_map(|(at, _)| path.get(..at));
        let exists = self.shared.state.read().tree.find(path).is_some();
        if !exists {
            self.existence_and_owner(principal, path)?;
        }
        if ancestors.any(|it| protected.hides(it, saved_at)) {
            return Err(ConsoleError::NoPermission);
        }
        let mut differ = TreeDiffer {
            protected,
            saved_at,
            console: self,
            principal,
            subtree_root: path,
            rules: load_settings(&self.config).rules,
            hasher: RandomState::new(),
            saved_paths: HashSet::new(),
            listable_paths: HashSet::new(),
            comparison: Comparison::default(),
            path_bytes: 0,
        };
        let examined = source.visit_nodes(self.disk.as_ref(), &mut |node| {
            differ.compare_saved_node(node)
        });
        if let RestoreSource::Snapshot(file) = source {
            self.record_snapshot_check(file, &examined);
        }
        if examined.map_err(|_| ConsoleError::CorruptSnapshot)? {
            differ.find_added_nodes();
        }
        differ
            .comparison
            .differences
            .sort_by_cached_key(|it| super::order::path_key(&it.path));
        Ok(differ.comparison)
    }

    /// Remembers whether a snapshot is intact. `examined` is `Ok(false)` if reading stopped before
    /// the end of the file, which proves nothing.
    fn record_snapshot_check(&self, file: &SnapshotFile, examined: &Result<bool, StoreError>) {
        match examined {
            Ok(true) => self.snapshot_checks.add(file.zxid.0, true),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%error, "a snapshot is damaged");
                self.snapshot_checks.add(file.zxid.0, false);
            }
        }
    }
}

/// The working state of a comparison between the current tree and a saved state.
struct TreeDiffer<'s> {
    console: &'s Console,
    principal: &'s Principal,
    subtree_root: &'s str,
    protected: ProtectedDeletions,
    saved_at: Zxid,
    rules: Rules,
    hasher: RandomState,
    /// Hashes of the paths in the saved state.
    saved_paths: HashSet<u64>,
    /// Hashes of the saved paths that the user may list under both the saved and the current ACLs.
    listable_paths: HashSet<u64>,
    comparison: Comparison,
    /// The total length of the paths in `comparison`.
    path_bytes: usize,
}

impl TreeDiffer<'_> {
    fn is_in_scope(&self, path: &str) -> bool {
        !path.is_empty() && is_under(path, self.subtree_root) && !is_under(path, "/zookeeper")
    }

    /// Adds a difference. Returns false if there are too many.
    fn add(&mut self, path: &str, kind: Kind) -> bool {
        self.path_bytes += path.len();
        if self.comparison.differences.len() >= MAX_DIFFERENCES
            || self.path_bytes > limits::LISTED_PATHS_BYTES
        {
            self.comparison.cut = true;
            return false;
        }
        let path = path.to_owned();
        self.comparison.differences.push(Difference { path, kind });
        true
    }

    /// Compares a saved node with the current tree. Returns false once a limit is reached.
    fn compare_saved_node(&mut self, node: &SavedNode<'_>) -> bool {
        // Snapshots have an empty path for the root.
        let path = if node.path.is_empty() { "/" } else { node.path };
        if !self.is_in_scope(path) {
            return true;
        }
        if self.saved_paths.len() >= limits::CONSOLE_COMPARED_NODES {
            self.comparison.cut = true;
            return false;
        }
        let hash = self.hasher.hash_one(path);
        self.saved_paths.insert(hash);
        let allows_read = |acl: &Arc<[Acl]>| permits(acl, PERM_READ, &self.principal.ids);
        let is_ephemeral = matches!(kind_of(node.owner, &self.rules), NodeKind::Ephemeral(_));
        let parent_hash = self.hasher.hash_one(parent(path));
        let is_discoverable =
            path == self.subtree_root || self.listable_paths.contains(&parent_hash);
        if is_ephemeral
            || !is_discoverable
            || !node.acl.is_some_and(allows_read)
            || self.protected.hides(path, self.saved_at)
        {
            return true;
        }
        let kind = {
            let state = self.console.shared.state.read();
            match state.tree.find(path) {
                None => Some(Kind::Removed),
                Some(id) if !self.principal.may_read(&state, id) => return true,
                Some(_) if path == "/" => None,
                Some(id) => {
                    let (tree, entry) = (&state.tree, |data, acl| EntryRef {
                        data,
                        acl,
                        kind: None,
                        stat: Stat::default(),
                    });
                    let saved = entry(node.data, node.acl.map_or(&[], |it| it));
                    let current = entry(tree.data(id), tree.acls.list(tree.acl_id(id)));
                    (ChangedParts::between(&saved, &current) != ChangedParts::default())
                        .then_some(Kind::Changed)
                }
            }
        };
        self.listable_paths.insert(hash);
        kind.is_none_or(|kind| self.add(path, kind))
    }

    /// Reports the nodes that aren't in the saved state. Of a new subtree, only the root is
    /// reported.
    fn find_added_nodes(&mut self) {
        let mut pending = vec![self.subtree_root.to_owned()];
        while let Some(path) = pending.pop() {
            for name in self.console.readable_child_names(self.principal, &path) {
                let child = match path.as_str() {
                    "/" => format!("/{name}"),
                    path => format!("{path}/{name}"),
                };
                if !self.is_in_scope(&child) {
                    continue;
                }
                if self
                    .saved_paths
                    .contains(&self.hasher.hash_one(child.as_str()))
                {
                    pending.push(child);
                } else if !self.add(&child, Kind::Added) {
                    return;
                }
            }
        }
    }
}
