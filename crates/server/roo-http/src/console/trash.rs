//! The console's trash: keeps a copy of each deleted subtree for seven days, so that the deletion
//! can be undone. Each copy is a file in the snapshot format, so it's encrypted if the server's
//! other files are, and `roo snapshot` can read it.

use std::cmp::Reverse;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use roo_client::NodeKind;
use roo_client::subtree::Entry;
use roo_history::snapshot::{examine_snapshot, write_snapshot};
use roo_proto::acl::Acl;
use roo_proto::ids::{WallTime, Zxid};
use roo_proto::op_code;
use roo_proto::path::split;
use roo_proto::txn::{CreateTxn, Txn, TxnHeader};
use roo_server::access::Principal;
use roo_server::storage::load_settings;
use roo_state::rules::Rules;
use roo_state::snapshot::SavedNode;
use roo_state::state::State;
use roo_state::tree::{self, kind_of};
use roo_store::error::{IoContext, StoreError};
use roo_store::file_name::{SnapshotFile, list_snapshots};
use serde::{Deserialize, Serialize};

use super::Console;
use super::peer_query::PeerQuery;
use super::visibility::may_discover;

/// The maximum number of deletions in the trash. Older ones are removed.
const MAX_TRASH_ENTRIES: usize = 100;

/// The subdirectory of `dataDir` that holds the trash files.
const DIRECTORY: &str = "console-undo";
/// The node in each trash file that stores the file's `Label`. Clients can't create this path.
const LABEL_PATH: &str = "/zookeeper/deleted";
/// How long a file is kept, in ms.
const RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// A deleted subtree that can be restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TrashEntry {
    /// The server whose trash has the copy; `None` for this server.
    #[serde(default)]
    pub server: Option<i64>,
    /// The entry's id: the last zxid before the deletion, raised if necessary to be unique.
    #[serde(with = "roo_status::hexadecimal")]
    pub id: i64,
    #[serde(flatten)]
    pub label: Label,
    /// When the entry expires, in ms since 1970.
    pub until_at: i64,
}

/// The metadata of a deletion, stored in its trash file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Label {
    pub path: String,
    pub nodes: usize,
    /// The time of the deletion, in ms since 1970.
    pub at: i64,
    /// The name or address of the user who deleted the subtree.
    pub by: Option<String>,
}

/// Nodes by their paths, each after its parent.
pub(super) type Nodes = Vec<(String, Entry)>;

/// Returns the path and content needed to recreate a saved node. `None` if its ACL isn't in the
/// snapshot, or if it's ephemeral and so can't be recreated for its session.
pub(super) fn restorable_entry(node: &SavedNode<'_>, rules: &Rules) -> Option<(String, Entry)> {
    let kind = match kind_of(node.owner, rules) {
        tree::NodeKind::Ephemeral(_) => return None,
        tree::NodeKind::Persistent => NodeKind::Persistent,
        tree::NodeKind::Container => NodeKind::Container,
        tree::NodeKind::Ttl(ms) => {
            NodeKind::PersistentTtl(Duration::from_millis(ms.unsigned_abs()))
        }
    };
    let entry = Entry {
        data: node.data.map(Bytes::copy_from_slice),
        acl: node.acl?.to_vec(),
        kind: Some(kind),
        ..Entry::default()
    };
    Some((node.path.to_owned(), entry))
}

/// The bytes that [`restorable_entry`] allocates for a node's ACL. Nodes in the tree share their
/// ACLs, but each entry has its own copy.
pub(super) fn acl_size(node: &SavedNode<'_>) -> usize {
    let size = |acl: &Acl| size_of::<Acl>() + acl.id.scheme.len() + acl.id.id.len();
    node.acl.map_or(0, |list| list.iter().map(size).sum())
}

/// The bytes that [`restorable_entry`] allocates for a node.
pub(super) fn entry_size(node: &SavedNode<'_>) -> usize {
    size_of::<Entry>() + node.path.len() + node.data.map_or(0, <[u8]>::len) + acl_size(node)
}

fn create(state: &mut State, zxid: Zxid, path: String, entry: Entry) {
    let node = CreateTxn {
        path,
        data: entry.data,
        acl: entry.acl.into(),
        parent_cversion: -1,
    };
    let header = TxnHeader {
        zxid,
        ..TxnHeader::default()
    };
    let txn = match entry.kind {
        Some(NodeKind::Container) => Txn::CreateContainer(node),
        Some(NodeKind::PersistentTtl(ttl)) => Txn::CreateTtl {
            node,
            ttl: i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX),
        },
        _ => Txn::Create {
            op: op_code::CREATE,
            node,
            ephemeral: false,
        },
    };
    state.apply(&header, txn, &mut Vec::new());
}

impl Console {
    fn undo_directory(&self) -> PathBuf {
        self.config.data_dir.join(DIRECTORY)
    }

    /// Saves nodes in a new trash file, and returns its id. In `nodes`, parents must precede
    /// children.
    pub(super) fn write_trash(&self, label: Label, nodes: Nodes) -> Result<i64, StoreError> {
        let settings = load_settings(&self.config);
        let mut state = State::new(settings.rules, settings.hash_seed);
        // The lock prevents two concurrent deletions from choosing the same id.
        let _guard = self.trash_lock.lock();
        let mut zxid = self.shared.state.read().last_zxid();
        if let Some(latest) = self.trash_files().iter().map(|file| file.zxid).max() {
            zxid = zxid.max(Zxid(latest.0.saturating_add(1)));
        }
        let with_open_acl = |data| Entry {
            data: Some(data),
            acl: vec![Acl::open()],
            ..Entry::default()
        };
        let text = serde_json::to_vec(&label).unwrap_or_default();
        create(
            &mut state,
            zxid,
            LABEL_PATH.into(),
            with_open_acl(text.into()),
        );
        let ends = label.path.match_indices('/').skip(1);
        for parent in ends.filter_map(|(end, _)| label.path.get(..end)) {
            create(&mut state, zxid, parent.into(), with_open_acl(Bytes::new()));
        }
        for (path, entry) in nodes {
            create(&mut state, zxid, path, entry);
        }
        let dir = self.undo_directory();
        self.disk.create_dir_all(&dir).at("create", &dir)?;
        write_snapshot(
            &self.disk,
            &dir,
            &mut state,
            self.config.snapshot_compression,
        )?;
        Ok(zxid.0)
    }

    fn trash_files(&self) -> Vec<SnapshotFile> {
        let files = list_snapshots(self.disk.as_ref(), &self.undo_directory());
        // The directory doesn't exist until the first deletion.
        files.unwrap_or_default()
    }

    /// Lists the trash of all servers, newest first. An entry is only included if the user may read
    /// all ancestors of its path.
    pub(crate) async fn list_trash(&self, principal: &Principal) -> Vec<TrashEntry> {
        let others = self
            .query_peers::<Vec<TrashEntry>>(&PeerQuery::Deleted)
            .await;
        let others = others.into_iter().flat_map(|(server, trash)| {
            let trash = trash.into_iter().flatten();
            trash.map(move |item| TrashEntry {
                server: Some(server.0),
                ..item
            })
        });
        let mut all: Vec<TrashEntry> = self.list_local_trash().into_iter().chain(others).collect();
        all.retain(|item| {
            may_discover(&self.shared.state.read(), principal, "/", &item.label.path)
        });
        all.sort_by_key(|item| Reverse(item.label.at));
        all
    }

    /// Lists this server's trash, and removes expired and excess files.
    pub(super) fn list_local_trash(&self) -> Vec<TrashEntry> {
        let now = self.shared.clock.wall();
        let mut found = Vec::new();
        for (index, file) in self.trash_files().into_iter().enumerate() {
            let is_old = |WallTime(at): WallTime| now.0.saturating_sub(at) > RETENTION_MS;
            let written = self.disk.modified(&file.path);
            if index >= MAX_TRASH_ENTRIES || written.is_ok_and(is_old) {
                self.remove_trash_file(&file);
                continue;
            }
            if let Some(label) = self.read_label(&file) {
                found.push(TrashEntry {
                    server: None,
                    id: file.zxid.0,
                    until_at: label.at.saturating_add(RETENTION_MS),
                    label,
                });
            }
        }
        found
    }

    fn read_label(&self, file: &SnapshotFile) -> Option<Label> {
        let mut label = None;
        let read = examine_snapshot(self.disk.as_ref(), file, &mut |node| {
            if node.path == LABEL_PATH {
                label = serde_json::from_slice(node.data.unwrap_or_default()).ok();
            }
            label.is_none()
        });
        read.ok().and(label)
    }

    fn remove_trash_file(&self, file: &SnapshotFile) {
        if let Err(error) = self.disk.remove(&file.path) {
            tracing::warn!(%error, "cannot remove {}", file.path.display());
        }
    }

    /// Removes the trash entry with this id.
    pub(super) fn remove_trash(&self, id: i64) {
        let files = self.trash_files().into_iter();
        for file in files.filter(|file| file.zxid.0 == id) {
            self.remove_trash_file(&file);
        }
    }

    /// Reads a trash entry: the subtree's path and its nodes, parents first. `None` if the entry is
    /// missing or unreadable.
    pub(super) fn read_trash(&self, id: i64) -> Option<(String, Nodes)> {
        let files = self.trash_files();
        let file = files.iter().find(|file| file.zxid.0 == id)?;
        let path = self.read_label(file)?.path;
        // Decode TTL nodes even if they have been disabled since, so that restoring them fails with
        // an error. Otherwise they would look ephemeral and be skipped silently.
        let rules = Rules {
            extended_types: true,
            ..load_settings(&self.config).rules
        };
        let mut nodes = Vec::new();
        let read = examine_snapshot(self.disk.as_ref(), file, &mut |node| {
            if roo_proto::path::is_under(node.path, &path) {
                nodes.extend(restorable_entry(node, &rules));
            }
            true
        });
        read.ok()?;
        Some((path, nodes))
    }
}

/// The parent of a path.
pub(super) fn parent(path: &str) -> &str {
    let parent = split(path).map_or("/", |(parent, _)| parent);
    if parent.is_empty() { "/" } else { parent }
}
