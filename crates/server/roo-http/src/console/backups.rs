//! Snapshots of this server, its continuous backup, and what has changed since a snapshot.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use roo_base::limits;
use roo_proto::acl::{Acl, PERM_READ};
use roo_proto::ids::WallTime;
use roo_proto::path::is_under;
use roo_server::access::Principal;
use roo_server::storage::load_settings;
use roo_state::access::permits;
use roo_state::rules::Rules;
use roo_state::snapshot::SavedNode;
use roo_state::tree::{NodeKind, kind_of};
use roo_store::error::StoreError;
use roo_store::file_name::{SnapshotFile, list_snapshots};
use roo_store::snapshot_file::looks_whole;
use serde::Serialize;

use super::point_in_time::RestoreSource;
use super::restorable::Restorable;
use super::trash::parent;
use super::{Console, ConsoleError};

/// Differences from a snapshot that the console shows.
const CONSOLE_DIFFERENCES: usize = 500;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Backups {
    /// Where changes are saved continuously.
    pub location: Option<String>,
    /// Until when everything is saved, in ms since 1970.
    pub last_at: Option<i64>,
    pub lag_ms: Option<u64>,
    /// `None` while that is being found out.
    pub restorable: Option<Restorable>,
    /// Newest first.
    pub snapshots: Vec<Snapshot>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Snapshot {
    pub name: String,
    /// In ms since 1970.
    pub at: Option<i64>,
    #[serde(with = "roo_status::hexadecimal")]
    pub zxid: i64,
    pub bytes: u64,
    /// Whether it's undamaged; `None` if nobody has read all of it.
    pub verified: Option<bool>,
}

/// How a part of the tree differs from the past.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Comparison {
    pub differences: Vec<Difference>,
    /// Whether there are more.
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
    /// It's only in the tree.
    Added,
    /// It only existed in the past.
    Removed,
    Changed,
}

impl Comparison {
    /// The nodes that no longer exist.
    pub(super) fn missing(&self) -> HashSet<String> {
        let missing = self.differences.iter();
        let missing = missing.filter(|it| it.kind == Kind::Removed);
        missing.map(|it| it.path.clone()).collect()
    }
}

/// Which snapshots were read to their end, and whether they were undamaged.
#[derive(Debug, Default)]
pub(crate) struct SnapshotChecks(Mutex<BTreeMap<i64, bool>>);

impl SnapshotChecks {
    fn add(&self, zxid: i64, is_sound: bool) {
        let mut known = self.0.lock();
        if known.len() >= limits::CONSOLE_PAGE {
            known.pop_first();
        }
        known.insert(zxid, is_sound);
    }
}

fn name(file: &SnapshotFile) -> String {
    let name = file.path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

impl Console {
    /// What this server has saved.
    ///
    /// # Errors
    /// If its files can't be listed.
    pub(crate) fn backups(&self) -> Result<Backups, ConsoleError> {
        let disk = self.disk.as_ref();
        let files = self.snapshots()?;
        let restorable = self.restorable(&files);
        let backup = self.shared.backup.as_ref();
        let clock = self.shared.clock;
        let age = backup.and_then(|backup| backup.age(clock.now()));
        let age = age.and_then(|age| u64::try_from(age.as_millis()).ok());
        let location = self.config.backup.location.as_ref();
        let checks = self.checks.0.lock();
        let snapshot = |file: &SnapshotFile| Snapshot {
            name: name(file),
            at: disk.modified(&file.path).ok().map(|WallTime(at)| at),
            zxid: file.zxid.0,
            bytes: file.len,
            verified: match looks_whole(disk, file) {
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
        let mut files = files.map_err(|_| ConsoleError::NoFiles)?;
        files.retain(|file| !file.temporary);
        Ok(files)
    }

    pub(super) fn snapshot(&self, wanted: &str) -> Result<SnapshotFile, ConsoleError> {
        let mut files = self.snapshots()?.into_iter();
        let file = files.find(|file| name(file) == wanted);
        file.ok_or(ConsoleError::NoSnapshot)
    }

    /// How the nodes at and below a path differ from those of the past. Ephemeral nodes don't count.
    ///
    /// # Errors
    /// If the snapshot is damaged.
    pub(crate) fn compare(
        &self,
        principal: &Principal,
        past: &RestoreSource,
        path: &str,
    ) -> Result<Comparison, ConsoleError> {
        let mut search = Search {
            console: self,
            principal,
            top: path,
            rules: load_settings(&self.config).rules,
            hasher: RandomState::new(),
            saved: HashSet::new(),
            listable: HashSet::new(),
            found: Comparison::default(),
            path_bytes: 0,
        };
        let examined = past.examine(self.disk.as_ref(), &mut |node| search.saved(node));
        if let RestoreSource::Snapshot(file) = past {
            self.checked(file, &examined);
        }
        if examined.map_err(|_| ConsoleError::Damaged)? {
            search.look_for_new();
        }
        search.found.differences.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(search.found)
    }

    fn checked(&self, file: &SnapshotFile, examined: &Result<bool, StoreError>) {
        match examined {
            Ok(true) => self.checks.add(file.zxid.0, true),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%error, "a snapshot is damaged");
                self.checks.add(file.zxid.0, false);
            }
        }
    }
}

struct Search<'s> {
    console: &'s Console,
    principal: &'s Principal,
    top: &'s str,
    rules: Rules,
    hasher: RandomState,
    /// Hashes of the paths that existed.
    saved: HashSet<u64>,
    /// Hashes of those that the user can find and read, then and now.
    listable: HashSet<u64>,
    found: Comparison,
    /// The total length of the paths in `found`.
    path_bytes: usize,
}

impl Search<'_> {
    fn is_wanted(&self, path: &str) -> bool {
        !path.is_empty() && is_under(path, self.top) && !is_under(path, "/zookeeper")
    }

    /// Adds a difference. Returns false if there are too many.
    fn add(&mut self, path: &str, kind: Kind) -> bool {
        self.path_bytes += path.len();
        if self.found.differences.len() >= CONSOLE_DIFFERENCES
            || self.path_bytes > limits::LISTED_PATHS_BYTES
        {
            self.found.cut = true;
            return false;
        }
        let path = path.to_owned();
        self.found.differences.push(Difference { path, kind });
        true
    }

    /// Compares a node of the past. Returns whether to go on.
    fn saved(&mut self, node: &SavedNode<'_>) -> bool {
        // Snapshots have an empty path for the root.
        let path = if node.path.is_empty() { "/" } else { node.path };
        if !self.is_wanted(path) {
            return true;
        }
        if self.saved.len() >= limits::CONSOLE_COMPARED {
            self.found.cut = true;
            return false;
        }
        let hash = self.hasher.hash_one(path);
        self.saved.insert(hash);
        let allows = |acl: &Arc<[Acl]>| permits(acl, PERM_READ, &self.principal.ids);
        let is_ephemeral = matches!(kind_of(node.owner, &self.rules), NodeKind::Ephemeral(_));
        let above = self.hasher.hash_one(parent(path));
        let is_listed = path == self.top || self.listable.contains(&above);
        if is_ephemeral || !is_listed || !node.acl.is_some_and(allows) {
            return true;
        }
        let kind = {
            let state = self.console.shared.state.read();
            match state.tree.find(path) {
                None => Some(Kind::Removed),
                Some(id) if !self.principal.may_read(&state, id) => return true,
                Some(_) if path == "/" => None,
                Some(id) => (state.tree.data(id) != node.data).then_some(Kind::Changed),
            }
        };
        self.listable.insert(hash);
        kind.is_none_or(|kind| self.add(path, kind))
    }

    /// Looks for nodes that didn't exist. Those below them aren't listed.
    fn look_for_new(&mut self) {
        let mut open = vec![self.top.to_owned()];
        while let Some(path) = open.pop() {
            for name in self.console.names_below(self.principal, &path) {
                let child = match path.as_str() {
                    "/" => format!("/{name}"),
                    path => format!("{path}/{name}"),
                };
                if !self.is_wanted(&child) {
                    continue;
                }
                if self.saved.contains(&self.hasher.hash_one(child.as_str())) {
                    open.push(child);
                } else if !self.add(&child, Kind::Added) {
                    return;
                }
            }
        }
    }
}
