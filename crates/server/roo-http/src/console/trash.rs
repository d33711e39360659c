//! Keeps what the console has deleted for seven days, in files with the format of snapshots. So they
//! are encrypted if the server's other files are, and `roo snapshot` can read them.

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
use super::visibility::may_find;

/// Deletions that can be undone. Older ones are forgotten.
const CONSOLE_UNDO: usize = 100;

/// The directory in `dataDir`.
const DIRECTORY: &str = "console-undo";
/// The node in each file that describes it. No client can create it.
const LABEL: &str = "/zookeeper/deleted";
/// How long a file is kept, in ms.
const RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// A deleted subtree that can be restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TrashEntry {
    /// The server that keeps it; `None` for the one that answers.
    #[serde(default)]
    pub server: Option<i64>,
    /// About the zxid before the deletion.
    #[serde(with = "roo_status::hexadecimal")]
    pub id: i64,
    #[serde(flatten)]
    pub label: Label,
    /// Until when it's kept, in ms since 1970.
    pub until_at: i64,
}

/// What a file says about itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Label {
    pub path: String,
    pub nodes: usize,
    /// In ms since 1970.
    pub at: i64,
    /// Who has deleted it.
    pub by: Option<String>,
}

/// Nodes by their paths, each after its parent.
pub(super) type Nodes = Vec<(String, Entry)>;

/// What it takes to create a node again. `None` if its ACL isn't in the snapshot, and for an ephemeral
/// node, which its session can't get back.
pub(super) fn entry(node: &SavedNode<'_>, rules: &Rules) -> Option<(String, Entry)> {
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

/// The memory that [`entry`] takes for a node's ACL. Nodes share their ACLs, but entries don't.
pub(super) fn acl_size(node: &SavedNode<'_>) -> usize {
    let size = |acl: &Acl| size_of::<Acl>() + acl.id.scheme.len() + acl.id.id.len();
    node.acl.map_or(0, |list| list.iter().map(size).sum())
}

/// The memory that [`entry`] takes for a node.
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

    /// Writes nodes to the disk before they are deleted. Parents come before their children.
    pub(super) fn write_trash(&self, label: Label, nodes: Nodes) -> Result<i64, StoreError> {
        let settings = load_settings(&self.config);
        let mut state = State::new(settings.rules, settings.hash_seed);
        // Two deletions can happen at the same time.
        let _guard = self.trash_lock.lock();
        let mut zxid = self.shared.state.read().last_zxid();
        if let Some(latest) = self.trash_files().iter().map(|file| file.zxid).max() {
            zxid = zxid.max(Zxid(latest.0.saturating_add(1)));
        }
        let open = |data| Entry {
            data: Some(data),
            acl: vec![Acl::open()],
            ..Entry::default()
        };
        let text = serde_json::to_vec(&label).unwrap_or_default();
        create(&mut state, zxid, LABEL.into(), open(text.into()));
        let ends = label.path.match_indices('/').skip(1);
        for parent in ends.filter_map(|(end, _)| label.path.get(..end)) {
            create(&mut state, zxid, parent.into(), open(Bytes::new()));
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
        // Without a deletion, there is no directory.
        files.unwrap_or_default()
    }

    /// What any server can restore below nodes that the user may read, newest first.
    pub(crate) async fn deleted(&self, principal: &Principal) -> Vec<TrashEntry> {
        let others = self
            .query_peers::<Vec<TrashEntry>>(&PeerQuery::Deleted)
            .await;
        let others = others.into_iter().flat_map(|(server, trash)| {
            let trash = trash.into_iter().flatten();
            trash.map(move |one| TrashEntry {
                server: Some(server.0),
                ..one
            })
        });
        let mut all: Vec<TrashEntry> = self.deleted_here().into_iter().chain(others).collect();
        all.retain(|one| may_find(&self.shared.state.read(), principal, "/", &one.label.path));
        all.sort_by_key(|one| Reverse(one.label.at));
        all
    }

    /// What this server can restore. Removes what is too old.
    pub(super) fn deleted_here(&self) -> Vec<TrashEntry> {
        let now = self.shared.clock.wall();
        let mut found = Vec::new();
        for (index, file) in self.trash_files().into_iter().enumerate() {
            let is_old = |WallTime(at): WallTime| now.0.saturating_sub(at) > RETENTION_MS;
            let written = self.disk.modified(&file.path);
            if index >= CONSOLE_UNDO || written.is_ok_and(is_old) {
                self.forget(&file);
                continue;
            }
            if let Some(label) = self.label(&file) {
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

    fn label(&self, file: &SnapshotFile) -> Option<Label> {
        let mut label = None;
        let read = examine_snapshot(self.disk.as_ref(), file, &mut |node| {
            if node.path == LABEL {
                label = serde_json::from_slice(node.data.unwrap_or_default()).ok();
            }
            label.is_none()
        });
        read.ok().and(label)
    }

    fn forget(&self, file: &SnapshotFile) {
        if let Err(error) = self.disk.remove(&file.path) {
            tracing::warn!(%error, "cannot remove {}", file.path.display());
        }
    }

    /// Removes what was kept of a deletion.
    pub(super) fn remove_trash(&self, id: i64) {
        let files = self.trash_files().into_iter();
        for file in files.filter(|file| file.zxid.0 == id) {
            self.forget(&file);
        }
    }

    /// The nodes of a deletion, each after its parent; `None` if they are no longer kept.
    pub(super) fn read_trash(&self, id: i64) -> Option<(String, Nodes)> {
        let files = self.trash_files();
        let file = files.iter().find(|file| file.zxid.0 == id)?;
        let path = self.label(file)?.path;
        // If TTL nodes have been turned off since, the server must refuse them. By its own rules,
        // they would look ephemeral and be left out without a word.
        let rules = Rules {
            extended_types: true,
            ..load_settings(&self.config).rules
        };
        let mut nodes = Vec::new();
        let read = examine_snapshot(self.disk.as_ref(), file, &mut |node| {
            if roo_proto::path::is_under(node.path, &path) {
                nodes.extend(entry(node, &rules));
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
